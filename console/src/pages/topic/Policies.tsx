import { useState } from 'preact/hooks';
import { call } from '../../api/call';
import { withQuery } from '../../api/paths';
import { useAsk, usePoll } from '../../api/poll';
import type { Policies } from '../../api/types';
import { type Rights, useRights } from '../../session/rights';
import { EXAMPLES, type Kind, parseAmount, writeAmount } from '../../text/amounts';
import { bytes, count, span, word } from '../../text/format';
import { Change } from '../../ui/Change';
import { Field, type Form, options } from '../../ui/Field';
import { Badge } from '../../ui/stats';
import { Section } from '../../ui/Page';
import { Shown } from '../../ui/Problem';
import { type Columns, Table } from '../../ui/Table';
import { losses, type PolicyChange, RetentionCheck } from './Retention';

const GROUPS: Record<string, Record<string, string>> = {
  Retention: {
    retention_ms: 'Retention time for acknowledged messages',
    retention_bytes: 'Retention size for acknowledged messages',
    delete_acknowledged: 'Delete acknowledged messages while no retention applies',
    retention_expires_groups: 'Kafka groups lose the messages that the retention no longer covers',
    ttl_ms: 'Time to live: older messages are treated as acknowledged',
    backlog_quota_bytes: 'Maximum backlog size of the slowest subscription',
    backlog_quota_ms: 'Maximum age of the oldest message in the backlog',
    backlog_action: 'Action when a backlog quota is exceeded',
    offload_after_ms: 'Closed ledgers are offloaded to object storage at this age',
    offload_above_bytes: 'Ledgers are offloaded while bookies hold more than this',
    delete_lag_ms: 'An offloaded ledger stays on bookies this long',
    diskless: 'Payloads go straight to object storage: less cost, more latency',
    compact_after_bytes: 'A segment is compacted after this much new data',
  },
  Limits: {
    publish_messages_per_s: 'Publish rate limit, in messages per second',
    publish_bytes_per_s: 'Publish rate limit, in bytes per second',
    deliver_messages_per_s: 'Dispatch rate limit per subscription, in messages per second',
    deliver_bytes_per_s: 'Dispatch rate limit per subscription, in bytes per second',
    publish_rates_per_segment: 'The publish rates of the same level count once for each segment',
    deliver_rates_per_segment: 'The dispatch rates of the same level count once for each segment',
    producers_max: 'Maximum producers per segment',
    consumers_max: 'Maximum consumers per subscription and segment',
    subscriptions_max: 'Maximum subscriptions on the topic',
  },
  Publishing: {
    schema_validation: 'Each value must name a version of the topic’s subject (id), and also match it (payload)',
    validation_needs_schema: 'The schema validation of the same level spares a topic that has no schema',
    deduplication: 'A Pulsar producer’s message is stored only once for each sequence id',
  },
  Transactions: {
    transaction_timeout_ms_max: 'Maximum timeout of a transaction in the namespace',
    transactions_max: 'Maximum open transactions of the tenant',
  },
};
/** Policies that a topic cannot have are set on the nearest level that can. */
const LEVELS: Record<string, 'tenant' | 'namespace'> = { transaction_timeout_ms_max: 'namespace', transactions_max: 'tenant' };
const scopeOf = (topic: string, name: string) =>
  topic.split('/', { tenant: 1, namespace: 2, topic: 3 }[LEVELS[name] ?? 'topic']).join('/');
/** Policies that have one of a few values. */
const CHOICES: Record<string, Record<string, string>> = {
  backlog_action: { BACKLOG_ACTION_REJECT: 'reject', BACKLOG_ACTION_HOLD: 'hold', BACKLOG_ACTION_EVICT_OLDEST: 'evict-oldest' },
  schema_validation: { SCHEMA_VALIDATION_UNSPECIFIED: 'off', SCHEMA_VALIDATION_ID: 'id', SCHEMA_VALIDATION_PAYLOAD: 'payload' },
  diskless: { '0': 'off', '1': 'on' },
  deduplication: { '0': 'off', '1': 'on' },
  delete_acknowledged: { '0': 'off', '1': 'on' },
  retention_expires_groups: { '0': 'off', '1': 'on' },
  publish_rates_per_segment: { '0': 'off', '1': 'on' },
  deliver_rates_per_segment: { '0': 'off', '1': 'on' },
  validation_needs_schema: { '0': 'off', '1': 'on' },
};

/** The largest time of a policy. */
const FOREVER_MS = 10 * 366 * 86_400_000;

const kindOf = (name: string): Kind => (/_ms(_max)?$/.test(name) ? 'time' : name.includes('_bytes') ? 'size' : 'count');
/** Tenants cannot raise their own limits: these need the permission on the cluster. */
const isLimit = (name: string) => /_(per_s|max)$/.test(name);

function written(name: string, value: number | string | undefined) {
  if (value === undefined) return <span class="quiet">{name.endsWith('_max') ? 'server default' : 'none'}</span>;
  if (typeof value === 'string' || name in CHOICES) return CHOICES[name]?.[value] ?? word(String(value));
  if (kindOf(name) === 'time' && value === FOREVER_MS) return 'forever';
  return (
    <span title={count(value)}>
      {{ time: span, size: bytes, count }[kindOf(name)](value)}
      {name.endsWith('_per_s') && '/s'}
    </span>
  );
}

export function PoliciesPart({ topic, rights }: { topic: string; rights: Rights }) {
  const policies = usePoll<Policies>(withQuery('/policies', { scope: topic }));
  const cluster = useRights('/');
  const columns = ({ own, effective, sources }: Policies): Columns<[string, string]> => [
    { title: 'Policy', look: 'words', cell: ([name]) => <code>{name.split(/(?<=_)/).map((part) => [part, <wbr />])}</code> },
    { title: 'Value', cell: ([name]) => written(name, effective?.[name]) },
    {
      title: 'Source',
      cell: ([name]) =>
        (sources[name] ?? 'default') === 'default' ? <span class="quiet">default</span> : <Badge>{sources[name]}</Badge>,
    },
    { title: 'Meaning', look: 'least', cell: ([, meaning]) => <span class="quiet">{meaning}</span> },
    rights.mayChange('configure') && {
      title: 'Change',
      look: 'buttons',
      cell: ([name, meaning]) =>
        (!isLimit(name) || cluster.may('configure')) && (
          <SetPolicy
            scope={scopeOf(topic, name)}
            name={name}
            meaning={meaning}
            own={(name in LEVELS && sources[name] === LEVELS[name] ? effective : own)?.[name]}
          />
        ),
    },
  ];
  return (
    <Shown of={policies}>
      {(policies) => (
        <>
          <RetentionCheck scope={topic} />
          {Object.entries(GROUPS).map(([title, group]) => (
            <Section key={title} title={title}>
              <div class="policies">
                <Table label={title} rows={Object.entries(group)} id={([name]) => name} columns={columns(policies)} />
              </div>
            </Section>
          ))}
        </>
      )}
    </Shown>
  );
}

type Policy = { scope: string; name: string; meaning: string; own?: number | string };

const mayDelete = (name: string) => /^(retention|ttl|backlog|delete_acknowledged)/.test(name);

/** Throws for a text that is no value of the policy. */
function changeOf({ scope, name }: Policy, typed: string): PolicyChange {
  const text = typed.trim();
  if (!text) return { scope, unset: [name] };
  const amount = () => (kindOf(name) === 'time' && text === 'forever' ? FOREVER_MS : parseAmount(text, kindOf(name)));
  return { scope, policies: { [name]: name in CHOICES ? text : amount() } };
}

function SetPolicy(policy: Policy) {
  const { scope, name, meaning } = policy;
  async function set(form: Form) {
    const change = changeOf(policy, form.text('value'));
    await call('PATCH', '/policies', { body: change });
    return change.policies ? `Set ${name}.` : `${name} is inherited again.`;
  }
  return (
    <Change label="Set" title={`Set ${name}`} small run={set}>
      <p>
        {meaning}
        {name in LEVELS && (
          <>
            {' '}
            <code>{scope}</code>
          </>
        )}
        . It is in force within seconds
        {mayDelete(name) && ', and messages that it deletes cannot be recovered'}.
      </p>
      <ValueField {...policy} />
    </Change>
  );
}

/** The new value, and what it would delete. */
function ValueField(policy: Policy) {
  const { name, own } = policy;
  const [kind, choices] = [kindOf(name), CHOICES[name]];
  const [typed, setTyped] = useState<string>();
  const effect = useAsk(
    mayDelete(name) && typed !== undefined && `${name} ${typed}`,
    async (signal) => losses(changeOf(policy, typed ?? ''), signal),
    { everyMs: 0 },
  );
  const onInput = (event: Event) => setTyped((event.currentTarget as HTMLInputElement).value);
  const present = typeof own !== 'number' ? '' : kind === 'time' && own === FOREVER_MS ? 'forever' : writeAmount(own, kind);
  return (
    <>
      {choices ? (
        <Field label="Value">
          <select name="value" onInput={onInput}>
            {options({ '': 'inherited', ...choices }, String(own ?? ''))}
          </select>
        </Field>
      ) : (
        <Field label="Value" hint={`${EXAMPLES[kind]} Leave empty to inherit.`}>
          <input name="value" defaultValue={present} onInput={onInput} />
        </Field>
      )}
      {mayDelete(name) && (
        <p aria-live="polite">
          <strong>{effect.data}</strong>&nbsp;
        </p>
      )}
    </>
  );
}
