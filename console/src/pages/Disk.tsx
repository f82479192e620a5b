import { Link } from 'wouter-preact';
import { type Query, subscriptionPath, topicPath, withQuery } from '../api/paths';
import { type Polled, usePoll } from '../api/poll';
import { command } from '../text/command';
import { bytes, clock, count, sentence } from '../text/format';
import { CopyAs } from '../ui/Copy';
import { Filter, Pager } from '../ui/lists';
import { Page, Section } from '../ui/Page';
import { Shown } from '../ui/Problem';
import { useQuery } from '../ui/query';
import { Silent, Stats, TopicName } from '../ui/stats';
import { type Columns, Table } from '../ui/Table';
import { TABS } from './Tenants';

type Keeper = { kind: string; subscription: string; bytes: number; advice: string; command: string };
type Usage = { name: string; bookie_bytes: number; staged_bytes: number; object_bytes: number; keepers: Keeper[] };
type Usages = { topics: Usage[]; total: number; tenants: Usage[]; sum?: Usage; silent_brokers: string[]; counted_at_ms: number };

const SIZE = 25;
const KEEPERS = 2;

/** It polls less often than other pages, since a count reads the metadata store. */
export const useDiskUsage = (request: Query): Polled<Usages> =>
  usePoll<Usages>(withQuery('/console/disk', request), { keep: true, everyMs: 10_000 });

/** Only diskless topics have such bytes. */
export const stagedStat = (staged: number) =>
  staged > 0 ? [{ label: 'In staging objects', value: bytes(staged), note: 'diskless' }] : [];

export function Disk() {
  const query = useQuery();
  const [contains, scope, objects] = [query.text('q').trim(), query.text('scope'), query.text('by') === 'objects'];
  const usage = useDiskUsage({ contains, scope, by_object_bytes: objects, skip: query.number('at'), page_size: SIZE });
  const sort = (by: string, now: boolean) => ({ href: query.link({ by, at: '' }), now });
  const staged: Columns<Usage> = usage.data?.sum?.staged_bytes
    ? [{ title: 'Staged', look: 'number', cell: (u) => bytes(u.staged_bytes) }]
    : [];
  const sizes: Columns<Usage> = [
    { title: 'On bookies', look: 'number', cell: (u) => bytes(u.bookie_bytes), sort: sort('', !objects) },
    ...staged,
    { title: 'In objects', look: 'number', cell: (u) => bytes(u.object_bytes), sort: sort('objects', objects) },
  ];
  const byTopic: Columns<Usage> = [
    {
      title: 'Topic',
      cell: (u) => (
        <Link href={`${topicPath(u.name)}/storage`}>
          <TopicName name={u.name} />
        </Link>
      ),
    },
    {
      title: 'Kept by',
      look: 'minor',
      cell: ({ name, keepers }) => (
        <>
          {keepers.slice(0, KEEPERS).map((keeper) => (
            <div>
              <KeeperName topic={name} keeper={keeper} /> <span class="quiet">{bytes(keeper.bytes)}</span>
            </div>
          ))}
          {keepers.length > KEEPERS && <div class="quiet">and others</div>}
        </>
      ),
    },
    { title: 'Next step', look: 'least words', cell: (u) => <Advice text={u.keepers[0]?.advice ?? ''} /> },
    ...sizes,
  ];
  const byTenant: Columns<Usage> = [
    { title: 'Tenant', cell: (u) => <Link href={query.link({ scope: u.name, at: '' })}>{u.name}</Link> },
    ...sizes,
  ];
  const commands = () => ({ 'Show the disk usage': command('du', scope ? [scope] : [], { objects }) });
  return (
    <Page title="Tenants" tabs={TABS} actions={<CopyAs of={commands} />}>
      {scope && (
        <p>
          Only {scope}. <Link href={query.link({ scope: '', at: '' })}>Show all tenants</Link>
        </p>
      )}
      <div class="toolbar">
        <Filter label="Filter by topic" />
      </div>
      <Shown of={usage}>
        {({ topics, total, tenants, sum, silent_brokers, counted_at_ms }) => (
          <>
            <Silent brokers={silent_brokers} />
            {sum && (
              <Stats
                of={[
                  { label: 'On bookies', value: bytes(sum.bookie_bytes), note: 'one copy' },
                  ...stagedStat(sum.staged_bytes),
                  { label: 'In object storage', value: bytes(sum.object_bytes) },
                  { label: 'Topics', value: count(total), note: `counted at ${clock(counted_at_ms)}` },
                ]}
              />
            )}
            <Section title="By topic">
              <Table
                label="Disk usage by topic"
                columns={byTopic}
                rows={topics}
                id={(u) => u.name}
                empty="No matching topic that you can view stores messages."
              />
              <Pager total={total} size={SIZE} />
            </Section>
            {tenants.length > 0 && (
              <Section title="By tenant">
                <Table label="Disk usage by tenant" columns={byTenant} rows={tenants} id={(u) => u.name} />
              </Section>
            )}
          </>
        )}
      </Shown>
    </Page>
  );
}

/** The reasons why a topic's messages are stored, each with its next step. */
export const Keepers = ({ of }: { of: Usage }) => (
  <Section title="Kept by">
    <Table
      label="Kept by"
      rows={of.keepers}
      id={(k) => `${k.kind} ${k.subscription}`}
      columns={[
        { title: 'Reason', cell: (k) => <KeeperName topic={of.name} keeper={k} /> },
        { title: 'Keeps', look: 'number', cell: (k) => bytes(k.bytes) },
        { title: 'Next step', look: 'minor words', cell: (k) => <Advice text={k.advice} /> },
        { title: 'Command', look: 'least words', cell: (k) => k.command && <code>{k.command}</code> },
      ]}
    />
    <p class="quiet">The reasons overlap: a message is deleted once none of them keeps it.</p>
  </Section>
);

const Advice = ({ text }: { text: string }) => <>{text.split('`').map((part, n) => (n % 2 ? <code>{part}</code> : part))}</>;

function KeeperName({ topic, keeper }: { topic: string; keeper: Keeper }) {
  const kind = String(keeper.kind).replace('KEEPER_KIND_', '');
  if (kind === 'SUBSCRIPTION')
    return <Link href={subscriptionPath(topic, keeper.subscription)}>Subscription {keeper.subscription}</Link>;
  const policies = `${topicPath(topic)}/policies`;
  const pages: Record<string, string> = {
    DEAD_LETTERS: `${topicPath(topic)}/messages`,
    HALF_MESSAGES: `${topicPath(topic)}/half-messages`,
    TRANSACTION: '/transactions',
    NO_RETENTION: policies,
    RETENTION: policies,
    COMPACTION: policies,
    OFFLOADED_COPY: policies,
  };
  const [href, name] = [pages[kind], sentence(kind.replace('UNSPECIFIED', 'UNKNOWN').toLowerCase().replaceAll('_', ' '))];
  return href ? <Link href={href}>{name}</Link> : <>{name}</>;
}
