import { Link } from 'wouter-preact';
import { usePoll } from '../../api/poll';
import type { Bookie, Broker, Cluster } from '../../api/types';
import { type Rights, useRights } from '../../session/rights';
import { command } from '../../text/command';
import { bytes, count, plural, sentence, span } from '../../text/format';
import { CopyAs } from '../../ui/Copy';
import { Stats } from '../../ui/stats';
import { Page, Section } from '../../ui/Page';
import { Empty, NotGranted, Shown } from '../../ui/Problem';
import { RetentionCheck } from '../topic/Retention';
import { LoadBalance } from './LoadBalance';
import { Bookies, Brokers, Countdown } from './nodes';

export const TABS = [
  { label: 'Brokers and bookies', href: '/cluster' },
  { label: 'Ledgers', href: '/ledgers' },
  { label: 'Mirrors', href: '/mirrors' },
  { label: 'Doctor', href: '/cluster/doctor' },
];

export function ClusterPage() {
  const rights = useRights('/');
  const commands = () => ({
    'Cluster status': command('cluster status'),
    Brokers: command('broker ls'),
    Bookies: command('bookie ls'),
    'Load and planned moves': command('cluster balance --dry-run'),
  });
  return (
    <Page title="Cluster" tabs={rights.may('list') ? TABS : []} actions={rights.may('list') && <CopyAs of={commands} />}>
      <Shown of={rights}>{() => (rights.may('list') ? <Members rights={rights} /> : <NotGranted role="view" scope="/" />)}</Shown>
    </Page>
  );
}

function Members({ rights }: { rights: Rights }) {
  const cluster = usePoll<Cluster>('/cluster');
  const brokers = usePoll<{ brokers: Broker[] }>('/brokers');
  const bookies = usePoll<{ bookies: Bookie[] }>('/bookies');
  const operates = rights.mayChange('operate');
  const lacking = cluster.data?.ledgers_under_replicated;
  return (
    <>
      <Shown of={cluster}>{(cluster) => <Status {...cluster} />}</Shown>
      <Section title="Brokers">
        <Shown of={brokers}>{({ brokers }) => <Brokers brokers={brokers} operates={operates} />}</Shown>
      </Section>
      {cluster.data?.balance && cluster.data.brokers > 1 && <LoadBalance balance={cluster.data.balance} />}
      <Section title="Bookies">
        <Shown of={bookies}>{({ bookies }) => <Bookies bookies={bookies} operates={operates} />}</Shown>
      </Section>
      {lacking !== undefined && (
        <Section title="Repair">
          {lacking === 0 ? (
            <Empty>No under-replicated ledgers.</Empty>
          ) : (
            <div class="card stack">
              <Countdown label="Repair" left={lacking}>
                <Link href="/ledgers?lacking=true">{plural(lacking, 'ledger is', 'ledgers are')} under-replicated</Link>
              </Countdown>
              <p class="quiet">A ledger is re-replicated once it is closed and a bookie without a copy is available.</p>
            </div>
          )}
        </Section>
      )}
      <RetentionCheck scope="" />
    </>
  );
}

const Status = (c: Cluster) => (
  <>
    {c.advice.map((advice) => (
      <p class="callout warn">{sentence(advice)}</p>
    ))}
    <Stats
      of={[
        { label: 'Brokers', value: count(c.brokers), note: `feature level ${c.feature_level}` },
        { label: 'Bookies', value: count(c.bookies), note: `${count(c.bookies_writable)} writable` },
        { label: 'Under-replicated', value: count(c.ledgers_under_replicated), note: 'ledgers' },
        c.metadata_quota_bytes > 0 && {
          label: 'Metadata',
          value: bytes(c.metadata_bytes),
          note: `of ${bytes(c.metadata_quota_bytes)}`,
        },
        {
          label: 'Backup',
          value: c.backup_at_ms ? `${span(Math.max(0, Date.now() - c.backup_at_ms))} ago` : 'none',
          note: 'of the metadata',
        },
      ]}
    />
  </>
);
