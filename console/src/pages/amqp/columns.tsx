import { Link } from 'wouter-preact';
import { amqpPage, type Query } from '../../api/paths';
import { count } from '../../text/format';
import type { Exchange, Queue } from './api';

export const Arguments = ({ of }: { of: string }) => (of && of !== '{}' ? <code>{of}</code> : null);

export const flags = (of: Exchange | Queue) =>
  [
    of.durable && 'durable',
    of.auto_delete && 'auto-delete',
    'internal' in of ? of.internal && 'internal' : of.exclusive && 'exclusive',
  ]
    .filter(Boolean)
    .join(', ');

export const BindingCount = ({ namespace, of, filter }: { namespace: string; of: number; filter: Query }) =>
  of > 0 ? <Link href={amqpPage(namespace, 'bindings', filter)}>{count(of)}</Link> : <>0</>;
