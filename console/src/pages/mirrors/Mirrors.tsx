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
};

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
              There are no mirrors. <code>geminga mirror create</code> copies topics from Kafka at the same offsets.
            </>
          }
          columns={[
            { title: 'Mirror', look: 'words', cell: (m) => <Link href={mirrorPath(m.name)}>{m.name}</Link> },
            { title: 'State', cell: (m) => <State of={m.state} /> },
            { title: 'Source', look: 'least words', cell: (m) => m.spec.kafka?.bootstrap_servers.join(', ') },
            { title: 'Namespace', look: 'minor words', cell: (m) => m.spec.kafka?.namespace },
            { title: 'Standby topics', look: 'number minor', cell: (m) => count(m.standby_topics) },
            { title: 'Promoted topics', look: 'number least', cell: (m) => count(m.promoted_topics) },
            { title: 'Problems', look: 'number minor', cell: (m) => count(m.problems.length) },
            { title: 'Lag', look: 'number', cell: (m) => span(m.lag_ms) },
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
