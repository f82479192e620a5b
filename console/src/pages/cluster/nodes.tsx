import type { ComponentChildren } from 'preact';
import { useRef } from 'preact/hooks';
import { post } from '../../api/call';
import type { Bookie, Broker } from '../../api/types';
import { bytes, count, plural, span } from '../../text/format';
import { bookieState, diskUsed } from '../../text/health';
import { Change } from '../../ui/Change';
import { Badge, Progress, Unknown } from '../../ui/stats';
import { Table } from '../../ui/Table';

/** A progress bar for when the server reports only the remainder, relative to the maximum that this page has seen. */
export function Countdown({
  label,
  left,
  most = 0,
  children,
}: {
  label: string;
  left: number;
  most?: number;
  children: ComponentChildren;
}) {
  const seen = useRef(most);
  seen.current = Math.max(seen.current, left);
  return (
    <Progress label={label} done={left ? 1 - left / seen.current : 1}>
      {children}
    </Progress>
  );
}

const WORDS = {
  broker: 'The broker hands its topics over to the other brokers. Clients see no errors.',
  bookie:
    'The bookie accepts no new ledgers, and its replicas move to the other bookies. Keep its volume until the drain is proven complete.',
};

function Drain({ kind, id, draining }: { kind: keyof typeof WORDS; id: string; draining: boolean }) {
  async function run() {
    await post(`/${kind}s/${encodeURIComponent(id)}/drain`, { cancel: draining });
    return draining ? `The drain of ${id} was cancelled.` : `${id} is being drained.`;
  }
  return draining ? (
    <Change key="back" label="Cancel drain" dismiss="Keep draining" title={`Cancel drain of ${id}`} small run={run}>
      <p>The node receives its share of the load again.</p>
    </Change>
  ) : (
    <Change key="drain" label="Drain" title={`Drain ${id}`} small danger run={run}>
      <p>{WORDS[kind]}</p>
    </Change>
  );
}

export function Brokers({ brokers, operates }: { brokers: Broker[]; operates: boolean }) {
  const another = (b: Broker) => brokers.some((other) => other !== b && !other.draining);
  return (
    <Table
      label="Brokers"
      rows={brokers}
      id={(b) => b.id}
      columns={[
        { title: 'Broker', cell: (b) => b.id },
        {
          title: 'State',
          cell: (b) => (
            <Badge tone={b.draining ? 'warn' : 'good'}>{!b.draining ? 'serving' : b.bundles ? 'draining' : 'drained'}</Badge>
          ),
        },
        {
          title: 'Bundles',
          cell: (b) =>
            b.draining ? (
              <Countdown label={`Drain of ${b.id}`} left={b.bundles}>
                {count(b.bundles)} left
              </Countdown>
            ) : (
              count(b.bundles)
            ),
        },
        { title: 'Address', look: 'minor', cell: (b) => b.address },
        { title: 'Uptime', look: 'minor', cell: (b) => span(Math.max(0, Date.now() - b.started_at_ms)) },
        { title: 'Version', look: 'least', cell: (b) => b.version },
        operates && {
          title: 'Change',
          look: 'buttons',
          cell: (b) => (b.draining || another(b)) && <Drain kind="broker" id={b.id} draining={b.draining} />,
        },
      ]}
    />
  );
}

function drainOf({ id, drain }: Bookie) {
  if (!drain) return null;
  if (drain.proven)
    return (
      <Progress label={`Drain of ${id}`} done={1}>
        proven: its volume may go
      </Progress>
    );
  // No ledger is left also before the first scan has counted them.
  const uncounted = drain.ledgers_left === 0 && drain.bytes_total === 0;
  const words = drain.ledgers_left
    ? `${plural(drain.ledgers_left, 'ledger')}, ${bytes(drain.bytes_left)} left`
    : uncounted
      ? 'waiting for a scan'
      : 'waiting for verification';
  return (
    <>
      <Countdown label={`Drain of ${id}`} left={uncounted ? 1 : drain.bytes_left + drain.ledgers_left} most={drain.bytes_total}>
        {words}
      </Countdown>
      {drain.blocked && <p>Blocked: {drain.blocked}</p>}
    </>
  );
}

export function Bookies({ bookies, operates }: { bookies: Bookie[]; operates: boolean }) {
  const disk = (b: Bookie) =>
    b.disk_total_bytes ? (
      <Progress label={`Disk of ${b.id}`} done={diskUsed(b)}>
        {bytes(b.disk_free_bytes)} free
      </Progress>
    ) : (
      <Unknown why="it does not answer" />
    );
  return (
    <Table
      label="Bookies"
      rows={bookies}
      id={(b) => `${b.id} ${b.incarnation}`}
      columns={[
        { title: 'Bookie', cell: (b) => b.id },
        { title: 'State', cell: (b) => <Badge tone={bookieState(b).tone}>{bookieState(b).word}</Badge> },
        bookies.some((b) => b.drain) && { title: 'Drain', look: 'words', cell: drainOf },
        { title: 'Disk', look: 'minor', cell: disk },
        { title: 'Address', look: 'least', cell: (b) => b.address },
        bookies.some((b) => b.zone) && { title: 'Zone', look: 'minor', cell: (b) => b.zone },
        { title: 'Version', look: 'least', cell: (b) => b.version },
        operates && {
          title: 'Change',
          look: 'buttons',
          cell: (b) => bookies.length > 1 && !b.drain?.proven && <Drain kind="bookie" id={b.id} draining={b.draining} />,
        },
      ]}
    />
  );
}
