import { topicPath } from '../../api/paths';
import { usePoll } from '../../api/poll';
import type { SegmentTier, Topic } from '../../api/types';
import type { Rights } from '../../session/rights';
import { command } from '../../text/command';
import { bytes, count, sum } from '../../text/format';
import { CopyAs } from '../../ui/Copy';
import { Stats, known, Unknown } from '../../ui/stats';
import { Section } from '../../ui/Page';
import { Shown } from '../../ui/Problem';
import { type Columns, Table } from '../../ui/Table';
import { LedgerList } from '../cluster/Ledgers';
import { Keepers, stagedStat, useDiskUsage } from '../Disk';
import { useActivity } from './useActivity';

const COLUMNS: Columns<SegmentTier> = [
  { title: 'Segment', cell: (s) => s.segment },
  { title: 'Ledgers', look: 'number', cell: (s) => count(s.ledgers) },
  { title: 'Uploading', look: 'number minor', cell: (s) => count(s.ledgers_uploading) },
  { title: 'In both tiers', look: 'number minor', cell: (s) => count(s.ledgers_uploaded) },
  { title: 'Objects only', look: 'number minor', cell: (s) => count(s.ledgers_object_only) },
  { title: 'Closed, on bookies', look: 'number', cell: (s) => bytes(s.bytes_bookies) },
  { title: 'In objects', look: 'number', cell: (s) => bytes(s.bytes_objects) },
];

export function Storage({ found, rights }: { found: Topic; rights: Rights }) {
  const topic = found.name;
  const activity = useActivity(topic);
  const stored = activity ? known(activity, activity.stored_bytes, bytes) : <Unknown />;
  const tier = usePoll<{ segments: SegmentTier[] }>(`${topicPath(topic)}/tier`);
  const usage = useDiskUsage({ scope: topic }).data;
  const commands = () => ({
    'Show the storage tiers': command('tier status', [topic]),
    'List the ledgers': command('ledger ls', [], { topic }),
  });
  return (
    <>
      <Shown of={tier}>
        {({ segments }) => (
          <>
            <Stats
              of={[
                { label: 'Stored', value: stored, note: 'in either tier' },
                { label: 'On bookies', value: usage?.sum ? bytes(usage.sum.bookie_bytes) : <Unknown />, note: 'one copy' },
                ...stagedStat(sum(segments, (s) => s.bytes_staged)),
                {
                  label: 'In object storage',
                  value: bytes(sum(segments, (s) => s.bytes_objects)),
                  note: `${count(sum(segments, (s) => s.ledgers_uploaded + s.ledgers_object_only))} of ${count(sum(segments, (s) => s.ledgers))} ledgers`,
                },
              ]}
            />
            {segments.map(
              (s) =>
                s.last_error && (
                  <p class="callout warn">
                    The last offload of segment {s.segment} failed: {s.last_error}
                  </p>
                ),
            )}
            {usage?.topics[0] && <Keepers of={usage.topics[0]} />}
            <Section title="Tiers by segment" actions={<CopyAs of={commands} small />}>
              <Table label="Tiers by segment" rows={segments} id={(s) => s.segment} columns={COLUMNS} />
            </Section>
          </>
        )}
      </Shown>
      {rights.may('list') && (
        <Section title="Ledgers">
          <LedgerList topic={topic} />
        </Section>
      )}
    </>
  );
}
