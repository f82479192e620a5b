import { Link } from 'wouter-preact';
import { mirrorPath } from '../../api/paths';
import { usePoll } from '../../api/poll';
import { useRights } from '../../session/rights';
import { command } from '../../text/command';
import { count, span, word } from '../../text/format';
import type { Tone } from '../../text/health';
import { CopyAs } from '../../ui/Copy';
import { Page } from '../../ui/Page';
import { NotGranted, Shown } from '../../ui/Problem';
import { Badge } from '../../ui/stats';
import { Table } from '../../ui/Table';
import { TABS } from '../cluster/Cluster';
import type { Mirror, MirrorState } from './api';

const TONES: Partial<Record<MirrorState, Tone>> = {
  MIRROR_STATE_COPYING: 'good',
  MIRROR_STATE_FAILING: 'warn',
  MIRROR_STATE_DIVERGED: 'bad',
  MIRROR_STATE_WRITABLE: 'good',
  MIRROR_STATE_SWITCHING: 'warn',
  MIRROR_STATE_FORCED: 'bad',
  MIRROR_STATE_NEEDS_FAIL_BACK: 'bad',
  MIRROR_STATE_FAILING_BACK: 'warn',
};

/** A cluster that follows no source reports a lag of 0, which must not look caught up. */
export const hasLag = (m: Mirror) => !m.spec.geminga || m.lag_ms > 0 || m.state === 'MIRROR_STATE_COPYING';

export const State = ({ of }: { of: MirrorState }) => <Badge tone={TONES[of]}>{word(of)}</Badge>;

export function Mirrors() {
  const rights = useRights('/');
  const operates = rights.may('operate');
  const commands = () => ({ 'List them': command('mirror ls') });
  return (
    <Page title="Cluster" tabs={rights.may('list') ? TABS : []} actions={operates && <CopyAs of={commands} />}>
      <Shown of={rights}>{() => (operates ? <List /> : <NotGranted role="admin" scope="/" />)}</Shown>
    </Page>
  );
}

function List() {
  const list = usePoll<{ mirrors: Mirror[] }>('/mirrors');
  return (
    <Shown of={list}>
      {({ mirrors }) => (
        <Table
          label="Mirrors"
          rows={mirrors}
          id={(m) => m.name}
          empty={
            <>
              There are no mirrors. <code>geminga mirror create</code> keeps a standby of another cluster, or copies topics from
              Kafka.
            </>
          }
          columns={[
            { title: 'Mirror', look: 'words', cell: (m) => <Link href={mirrorPath(m.name)}>{m.name}</Link> },
            { title: 'State', cell: (m) => <State of={m.state} /> },
            {
              title: 'Source',
              look: 'least words',
              cell: (m) => (m.spec.geminga?.urls ?? m.spec.kafka?.bootstrap_servers)?.join(', '),
            },
            {
              title: 'Namespace',
              look: 'minor words',
              cell: (m) => m.spec.geminga?.namespaces.join(', ') ?? m.spec.kafka?.namespace,
            },
            { title: 'Standby topics', look: 'number minor', cell: (m) => count(m.standby_topics) },
            { title: 'Promoted topics', look: 'number least', cell: (m) => m.spec.kafka && count(m.promoted_topics) },
            { title: 'Problems', look: 'number minor', cell: (m) => count(m.problems.length) },
            { title: 'Lag', look: 'number', cell: (m) => hasLag(m) && span(m.lag_ms) },
          ]}
        />
      )}
    </Shown>
  );
}

/** The notice on the pages of a standby topic. */
export function Standby({ mirror }: { mirror: string }) {
  const operates = useRights('/').may('operate');
  return (
    <p class="callout warn">
      The mirror {operates ? <Link href={mirrorPath(mirror)}>{mirror}</Link> : <code>{mirror}</code>} copies this topic. Publishes
      and edits are refused until it is promoted.
    </p>
  );
}
