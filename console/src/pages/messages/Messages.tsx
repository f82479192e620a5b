import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import type { Rights } from '../../session/rights';
import { command } from '../../text/command';
import { bytes, count, plural } from '../../text/format';
import { readFrom } from '../../text/place';
import { CopyAs } from '../../ui/Copy';
import { Field, type Form, options, submitted } from '../../ui/Field';
import { Choice } from '../../ui/lists';
import { PlaceFields, placeOf, SegmentField } from '../../ui/PlaceFields';
import { Empty, Problem } from '../../ui/Problem';
import { useQuery } from '../../ui/query';
import { MessageList } from './MessageList';
import { left, more, unread } from './reader';
import { type Selection, Tail } from './Tail';
import { type Plan, useReading } from './useReading';

const CONDITIONS = ['text', 'key', 'header', 'header_value', 'json_path', 'json_value'];
const BUDGETS = { '8': '8 MiB', '1': '1 MiB', '64': '64 MiB' };
const VIEWS: [string, string][] = [
  ['', 'Stored'],
  ['1', 'Live tail'],
];

export function Messages({ topic, segments, rights }: { topic: string; segments: number[]; rights: Rights }) {
  const query = useQuery();
  const [again, setAgain] = useState(0);
  const conditions = Object.fromEntries(CONDITIONS.map((name) => [name, query.text(name)]).filter(([, value]) => value));
  const filtered = Object.keys(conditions).length > 0;
  const segment = query.text('segment');
  const place = query.text('from') || (filtered ? 'earliest' : 'latest');
  const backwards = place === 'latest' && !filtered;
  const budget = query.oneOf('budget', ['8', '1', '64']);
  const key = JSON.stringify([conditions, segment, place, budget]);
  const live = query.text('live') === '1';
  const chosen = segment ? [Number(segment)] : segments;
  const shown = { topic, segments: chosen, conditions, budget: Number(budget) * 2 ** 20, rights };

  // The form is made anew for each address, so that it follows the browser's history; the focus stays where it was.
  const element = useRef<HTMLFormElement>(null);
  const focused = useRef<string | null>();
  useLayoutEffect(
    () => void (focused.current && element.current?.querySelector<HTMLElement>(`[name="${focused.current}"]`)?.focus()),
    [again],
  );

  function search(form: Form) {
    focused.current = document.activeElement?.getAttribute('name');
    const given = Object.fromEntries(CONDITIONS.map((name) => [name, form.text(name)]));
    // A search goes forwards, and from the latest there is nothing to find.
    const from = placeOf(form) === 'latest' && Object.values(given).some(Boolean) ? 'earliest' : placeOf(form);
    query.go({ ...given, from, segment: form.text('segment'), budget: form.text('budget') === '8' ? '' : form.text('budget') });
    setAgain(again + 1);
  }
  const input = (name: string, label: string, placeholder?: string) => (
    <Field label={label} wide>
      <input name={name} placeholder={placeholder} defaultValue={query.text(name)} />
    </Field>
  );
  const commands = () => ({
    [filtered ? 'Peek from here, without the filters' : 'Peek']: command('topic peek', [topic], {
      from: backwards ? 'earliest' : place,
      segment,
      count: 50,
    }),
    'Follow new messages': command('consume', [topic], { reader: true, from: 'latest' }),
  });
  return (
    <>
      <form key={key} ref={element} class="card stack" role="search" aria-label="Messages" onSubmit={submitted(search)}>
        <Choice label="Show" name="live" now={live ? '1' : ''} choices={VIEWS} />
        <div class="fields">
          {!live && <PlaceFields label="From" place={place} />}
          <SegmentField segments={segments} chosen={segment} />
          {input('text', 'Text', 'anywhere')}
          {input('key', 'Key')}
          <button class="primary" name="search">
            Search
          </button>
          <CopyAs of={commands} />
        </div>
        <details open={CONDITIONS.slice(2).some((name) => name in conditions) || budget !== '8'}>
          <summary>Header, JSON path, budget</summary>
          <div class="fields">
            {input('header', 'Header')}
            {input('header_value', 'Header value', 'any')}
            {input('json_path', 'JSON path', '$.order.items[0].sku')}
            {input('json_value', 'JSON value', 'any')}
            <Field label="Scan budget per step">
              <select name="budget">{options(BUDGETS, budget)}</select>
            </Field>
          </div>
        </details>
      </form>
      {live ? (
        <Tail key={`${key} ${again}`} {...shown} />
      ) : (
        <Stored key={`${key} ${again}`} {...shown} place={place} backwards={backwards} />
      )}
    </>
  );
}

/** Messages that are there already, a step at a time. It needs a new `key` for other props. */
function Stored({
  topic,
  segments,
  conditions,
  budget,
  rights,
  place,
  backwards,
}: Selection & { place: string; backwards: boolean }) {
  const starts: Plan['starts'] = async () => segments.map((one) => [one, readFrom(place)]);
  const { reading, busy, failure, goOn } = useReading('stored', { topic, starts, conditions, budget, backwards });
  const filtered = Object.keys(conditions).length > 0;
  const goesOn = reading && more(reading, backwards);
  return (
    <>
      <p class="sums" aria-live="polite">
        {reading ? (
          <>
            <strong>{plural(reading.messages.length, filtered ? 'match' : 'message', filtered ? 'matches' : 'messages')}</strong>
            <span>{backwards ? 'newest first' : 'oldest first'}</span>
            {filtered && (
              <span>
                looked at {count(reading.searchedMessages)} ({bytes(reading.searchedBytes)})
              </span>
            )}
            {!backwards && <span>{goesOn ? `${count(left(reading))} to go` : 'at the end'}</span>}
            {unread(reading) > 0 && <span>{plural(unread(reading), 'segment')} not read yet</span>}
          </>
        ) : (
          busy && 'Searching…'
        )}
      </p>
      {reading?.messages.length === 0 && (
        <Empty>{goesOn ? 'Nothing so far.' : filtered ? 'No message matches.' : 'No messages here.'}</Empty>
      )}
      {reading && (
        <MessageList topic={topic} messages={backwards ? reading.messages.toReversed() : reading.messages} rights={rights} />
      )}
      <Problem failure={failure} />
      {(failure || (reading && (goesOn || !backwards))) && (
        <div class="more">
          <button aria-busy={busy} onClick={goOn}>
            {failure ? 'Try again' : backwards ? 'Earlier messages' : goesOn ? 'Continue' : 'Check for new messages'}
          </button>
        </div>
      )}
    </>
  );
}
