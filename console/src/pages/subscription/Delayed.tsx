import { Link } from 'wouter-preact';
import { get, post } from '../../api/call';
import { messagePath, subscriptionPath, withQuery } from '../../api/paths';
import { useAsk } from '../../api/poll';
import type { Delayed, Subscription } from '../../api/types';
import type { Rights } from '../../session/rights';
import { command } from '../../text/command';
import { SCHEDULED, segmentName, span } from '../../text/format';
import { Change } from '../../ui/Change';
import { CopyAs } from '../../ui/Copy';
import { Time } from '../../ui/stats';
import { Choice, Onward } from '../../ui/lists';
import { Section } from '../../ui/Page';
import { Shown } from '../../ui/Problem';
import { useQuery } from '../../ui/query';
import { Table } from '../../ui/Table';

type Row = Delayed & { segment: number };
const SIZE = 100;
const SEGMENTS_MAX = 16;
// The server may have to read the log for it.
const EVERY_MS = 15_000;

/** A page of each of these segments. `next` is the token of one that has more. */
async function nextDue(path: string, segments: number[], page_token: string, signal: AbortSignal) {
  const page_size = Math.ceil(SIZE / segments.length);
  const pages = await Promise.all(
    segments.map((segment) =>
      get<{ messages: Delayed[]; next_page_token: string }>(
        withQuery(`${path}/delayed`, { segment, page_size, page_token }),
        signal,
      ),
    ),
  );
  const rows = pages.flatMap((page, n) => page.messages.map((message): Row => ({ ...message, segment: segments[n]! })));
  return {
    rows: rows.sort((a, b) => a.due_ms - b.due_ms),
    next: pages.find((page) => page.next_page_token)?.next_page_token ?? '',
  };
}

export function DelayedPart({ sub, rights, reads }: { sub: Subscription; rights: Rights; reads: boolean }) {
  const path = subscriptionPath(sub.topic, sub.name);
  const query = useQuery();
  const first = useAsk(path, (signal) => nextDue(path, [SCHEDULED], '', signal), { everyMs: EVERY_MS });
  const scheduled = first.data?.rows.length || first.data?.next ? [SCHEDULED] : [];
  const all = [...scheduled, ...sub.cursors.map((cursor) => cursor.segment)];
  const chosen = all.length === 1 ? all[0] : all.find((segment) => String(segment) === query.text('segment'));
  const withBacklog = sub.cursors.filter((cursor) => cursor.backlog_messages > 0).map((cursor) => cursor.segment);
  const waiting = chosen === undefined ? [...scheduled, ...withBacklog] : [chosen];
  const segments = waiting.slice(0, SEGMENTS_MAX);
  const after = chosen === undefined ? '' : query.text('after');
  const delayed = useAsk(`${segments} ${after}`, (signal) => nextDue(path, segments, after, signal), {
    everyMs: EVERY_MS,
    keep: true,
  });
  const id = (row: Row) => `${segmentName(row.segment)}:${row.offset}`;
  async function cancel(row: Row) {
    const { cancelled } = await post<{ cancelled: number }>(`${path}/delayed/cancel`, {
      segment: row.segment,
      ranges: [{ first: row.offset, last: row.offset }],
    });
    return cancelled ? `Cancelled ${id(row)}.` : `${id(row)} was no longer delayed; nothing was changed.`;
  }
  const button = (row: Row) => (
    <Change
      label="Cancel"
      title={`Cancel message ${id(row)}`}
      verb="Never deliver it"
      dismiss="Keep it"
      small
      danger
      run={() => cancel(row)}
    >
      {row.segment === SCHEDULED ? (
        <p>The message never enters the topic, so no subscription gets it.</p>
      ) : (
        <p>
          The message is treated as acknowledged for <code>{sub.name}</code>. Other subscriptions still get it.
        </p>
      )}
    </Change>
  );
  return (
    <Section
      title="Scheduled messages"
      actions={<CopyAs small of={() => ({ 'List them': command('sub delayed ls', [sub.topic, sub.name]) })} />}
    >
      {all.length > 1 && (
        <Choice
          label="Segment"
          name="segment"
          now={String(chosen ?? '')}
          choices={[['', 'All segments'], ...all.map((one): [string, string] => [String(one), segmentName(one)])]}
        />
      )}
      <Shown of={delayed}>
        {({ rows, next }) => (
          <>
            <Table
              label="Delayed messages"
              rows={rows}
              id={id}
              empty="No messages are delayed or waiting for a retry."
              columns={[
                {
                  title: 'Message',
                  cell: (row) =>
                    reads ? <Link href={messagePath(sub.topic, row.segment, row.offset)}>{id(row)}</Link> : id(row),
                },
                { title: 'Due', look: 'minor', cell: (row) => <Time ms={row.due_ms} /> },
                { title: 'In', look: 'number', cell: (row) => span(Math.max(0, row.due_ms - Date.now())) },
                { title: 'Attempt', look: 'number', cell: (row) => row.attempt },
                rights.mayChange('consume') && { title: 'Change', look: 'buttons', cell: button },
              ]}
            />
            {chosen !== undefined ? (
              <Onward next={next} />
            ) : (
              (next || waiting.length > segments.length) && <p class="quiet">There may be more: choose a segment.</p>
            )}
          </>
        )}
      </Shown>
    </Section>
  );
}
