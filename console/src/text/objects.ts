// Objects for the operator, as YAML.
import type { Grant, PolicyValues, Subscription } from '../api/types';
import { sentence, typeOf, word } from './format';
import { deadLettersExpired, rejectsWhenFull } from './queue';

type Tree = { [name: string]: string | number | boolean | undefined | Tree };

const camel = (name: string) => name.replace(/[_-](.)/g, (_, letter: string) => letter.toUpperCase());
const pascal = (name: string) => sentence(camel(name));

/** Unquoted only if every YAML parser reads it as a string. */
const scalar = (value: string | number | boolean) =>
  typeof value === 'string' && /^[a-z][\w./~-]*$/i.test(value) && !/^(y|n|yes|no|on|off|true|false|null)$/i.test(value)
    ? value
    : JSON.stringify(value);

function lines(tree: Tree): string[] {
  return Object.entries(tree).flatMap(([name, value]) => {
    if (value === undefined) return [];
    if (typeof value !== 'object') return [`${name}: ${scalar(value)}`];
    const inner = lines(value);
    return inner.length ? [`${name}:`, ...inner.map((line) => `  ${line}`)] : [];
  });
}

/** A valid Kubernetes name. A hash of the full name distinguishes names that differ only in dropped characters. */
function objectName(readable: string, full: string): string {
  const name = readable
    .toLowerCase()
    .replace(/[^a-z0-9]+/g, '-')
    .slice(0, 50)
    .replace(/^-|-$/g, '');
  if (`public/default/${name}` === full) return name;
  const hash = [...full].reduce((hash, letter) => Math.imul(hash ^ letter.charCodeAt(0), 16777619) >>> 0, 2166136261);
  return `${name || 'x'}-${hash.toString(36)}`;
}

function object(kind: string, name: string, spec: Tree): string {
  const all = lines({
    apiVersion: 'geminga.io/v1alpha1',
    kind,
    metadata: { name },
    spec: { clusterRef: { name: 'CLUSTER' }, ...spec },
  });
  return `${all.join('\n').replace('    name: CLUSTER', '    name: demo # the name of your GemingaCluster')}\n`;
}

function policy(name: string, value: PolicyValues[string]) {
  if (/^(deduplication|delete_acknowledged|diskless|retention_expires_groups|validation_needs_schema)$|_per_segment$/.test(name))
    return value === 1;
  if (value === 'SCHEMA_VALIDATION_UNSPECIFIED') return 'Disabled';
  return typeof value === 'string' ? pascal(word(value)) : value;
}

export function topicObject(topic: string, segments: number, own: PolicyValues = {}, partitioner?: string): string {
  const at = topic.lastIndexOf('/');
  const name = topic.slice(at + 1);
  const policies = Object.entries(own).map(([name, value]) => [camel(name), policy(name, value)]);
  return object('Topic', objectName(name, topic), {
    namespace: topic.slice(0, at),
    name,
    segments,
    partitioner: partitioner && pascal(partitioner),
    policies: Object.fromEntries(policies),
  });
}

export function subscriptionObject({ topic, name, start, settings, queue }: Subscription): string {
  const retry = settings?.retry;
  return object('Subscription', objectName(`${topic.split('/')[2]}-${name}`, `${topic}:${name}`), {
    topic,
    name,
    type: pascal(typeOf(settings?.type)),
    start: word(start) === 'earliest' ? 'Earliest' : 'Latest',
    attemptsMax: retry?.attempts_max || undefined,
    backoffMs: retry?.backoff_ms || undefined,
    backoffMaxMs: retry?.backoff_ms ? retry.backoff_ms_max : undefined,
    leaseMs: settings?.lease_ms || undefined,
    deadLetterTopic: retry?.dead_letter_topic || undefined,
    filter: queue?.filter || undefined,
    priorityMax: queue?.priority_max || undefined,
    ttlMs: queue?.ttl_ms ?? undefined,
    expired: deadLettersExpired(queue) ? 'DeadLetter' : undefined,
    backlogMaxMessages: queue?.backlog_max_messages ?? undefined,
    backlogMaxBytes: queue?.backlog_max_bytes ?? undefined,
    overflow: rejectsWhenFull(queue) ? 'Reject' : undefined,
    expiresMs: queue?.expires_ms || undefined,
    keepsActive: queue?.keeps_active || undefined,
  });
}

export const grantObject = ({ principal, role, scope }: Grant) =>
  object('Grant', objectName(`${principal}-${role}`, `${principal} ${role} ${scope}`), { principal, role, scope });
