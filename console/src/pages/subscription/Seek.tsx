import { useMemo } from 'preact/hooks';
import { post } from '../../api/call';
import { subscriptionPath } from '../../api/paths';
import { useAsk } from '../../api/poll';
import type { SeekEffect, Subscription } from '../../api/types';
import type { Rights } from '../../session/rights';
import { command } from '../../text/command';
import { count, plural, sum } from '../../text/format';
import { readFrom } from '../../text/place';
import { Change } from '../../ui/Change';
import { CopyAs } from '../../ui/Copy';
import { submitted } from '../../ui/Field';
import { Stats } from '../../ui/stats';
import { Section } from '../../ui/Page';
import { PlaceFields, placeOf, SegmentField } from '../../ui/PlaceFields';
import { Empty, Shown } from '../../ui/Problem';
import { useQuery } from '../../ui/query';
import { type Columns, Table } from '../../ui/Table';

const COLUMNS: Columns<SeekEffect> = [
  { title: 'Segment', cell: (s) => s.segment },
  { title: 'First unacked', cell: (s) => `${s.from_offset} → ${s.to_offset}` },
  { title: 'Skipped', look: 'number', cell: (s) => count(s.skipped_messages) },
  { title: 'Again', look: 'number', cell: (s) => count(s.repeated_messages) },
  { title: 'Backlog afterwards', look: 'number minor', cell: (s) => count(s.backlog_messages_after) },
];

export function Seek({ sub, rights }: { sub: Subscription; rights: Rights }) {
  const query = useQuery();
  const [place, segment] = [query.text('to'), query.text('segment')];
  const path = `${subscriptionPath(sub.topic, sub.name)}/seek`;
  // A relative time is resolved once, so that the seek matches its preview.
  const nowMs = useMemo(Date.now, [place]);
  const request = () => ({ to: readFrom(place, nowMs), segment: segment ? Number(segment) : undefined });
  const preview = useAsk(
    place && `${place} ${segment}`,
    async (signal) => (await post<{ segments: SeekEffect[] }>(`${path}/preview`, request(), signal)).segments,
  );
  const skipped = sum(preview.data ?? [], (s) => s.skipped_messages);
  const repeated = sum(preview.data ?? [], (s) => s.repeated_messages);
  const actions = preview.data && (
    <>
      <CopyAs small of={() => ({ 'Move it': command('sub seek', [sub.topic, sub.name], { to: place, segment }) })} />
      {rights.mayChange('consume') && (
        <Change
          label="Move"
          title="Move the subscription"
          small
          danger
          run={async () => (await post(path, request()), `Moved ${sub.name} to ${place}.`)}
        >
          <p>
            <code>{sub.name}</code> goes to <code>{place}</code>
            {segment && ` on segment ${segment}`}. Messages that its consumers hold are revoked.
          </p>
          <p>
            <strong>{plural(skipped, 'message is', 'messages are')} never delivered</strong>, and{' '}
            <strong>{count(repeated)} delivered again</strong>.
          </p>
        </Change>
      )}
    </>
  );
  return (
    <>
      <form class="card fields" onSubmit={submitted((form) => query.go({ to: placeOf(form), segment: form.text('segment') }))}>
        <PlaceFields label="Move to" place={place || 'earliest'} />
        <SegmentField segments={sub.cursors.map((cursor) => cursor.segment)} chosen={segment} />
        <button class="primary">Preview</button>
      </form>
      {!place ? (
        <Empty>A preview shows what would be skipped or delivered again. It changes nothing.</Empty>
      ) : (
        <Section title={`Preview of a seek to ${place}`} actions={actions}>
          <Shown of={preview}>
            {(segments) => (
              <>
                <Stats
                  of={[
                    { label: 'Skipped', value: count(skipped), note: 'unacknowledged, and never delivered' },
                    { label: 'Delivered again', value: count(repeated), note: 'already acknowledged' },
                    {
                      label: 'Backlog afterwards',
                      value: count(sum(segments, (s) => s.backlog_messages_after)),
                      note: segment ? `on segment ${segment}` : 'messages',
                    },
                  ]}
                />
                <Table label="Effect by segment" rows={segments} id={(s) => s.segment} columns={COLUMNS} />
              </>
            )}
          </Shown>
        </Section>
      )}
    </>
  );
}
