import { call } from '../../api/call';
import { amqpPath, type Query, withQuery } from '../../api/paths';
import { usePoll } from '../../api/poll';
import { useQuery } from '../../ui/query';

/** `arguments`, `policy` and `effective_definition` are JSON objects as text, or empty. */
type Declared = {
  name: string;
  durable: boolean;
  auto_delete: boolean;
  arguments: string;
  policy: string;
  effective_definition: string;
  bindings: number;
};
export type Exchange = Declared & { type: string; internal: boolean; built_in: boolean };
export type Queue = Declared & { topic: string; exclusive: boolean; ready?: number | null; unacked: number; consumers: number };
export type Binding = { source: string; destination: string; to_exchange: boolean; routing_key: string; arguments: string };
type Lists = { exchanges: Exchange[]; queues: Queue[]; bindings: Binding[] };

const PAGE_SIZE = 50;

/** The page of a list that the query string names. */
export function useList<K extends keyof Lists>(namespace: string, kind: K, filter: Query = {}) {
  const page = { page_size: PAGE_SIZE, page_token: useQuery().text('after') };
  return usePoll<Pick<Lists, K> & { next_page_token: string }>(withQuery(amqpPath(namespace, kind), { ...filter, ...page }));
}

export const remove = (namespace: string, kind: keyof Lists, which: Query) =>
  call('DELETE', withQuery(amqpPath(namespace, kind), which));
