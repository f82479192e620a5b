import { useState } from 'preact/hooks';
import { time } from '../text/format';
import { kindOf, type PlaceKind } from '../text/place';
import { Field, type Form, options } from './Field';

const KINDS = { latest: 'the latest', earliest: 'the earliest', ago: 'a time ago', time: 'a time', offset: 'an offset' };

/** Form fields for a position in a topic; `placeOf` reads their value. */
export function PlaceFields({ label, place }: { label: string; place: string }) {
  const given = kindOf(place);
  const [kind, setKind] = useState(given);
  const ms = (given === 'time' && Date.parse(place)) || Date.now() - 3_600_000;
  return (
    <>
      <Field label={label}>
        <select name="kind" onChange={(event) => setKind(event.currentTarget.value as PlaceKind)}>
          {options(KINDS, given)}
        </select>
      </Field>
      {kind === 'offset' && (
        <Field label="Offset">
          <input name="place" inputMode="numeric" pattern="\d+" required defaultValue={given === kind ? place : ''} />
        </Field>
      )}
      {kind === 'ago' && (
        <Field label="Span">
          <input name="place" required defaultValue={given === kind ? place.slice(0, -4) : '15m'} />
        </Field>
      )}
      {kind === 'time' && (
        <Field label="Local time">
          <input name="place" type="datetime-local" step={1} required defaultValue={time(ms).replace(' ', 'T')} />
        </Field>
      )}
    </>
  );
}

export function placeOf(form: Form): string {
  const [kind, text] = [form.text('kind'), form.text('place').trim()];
  // In UTC, so that the link means the same in another zone.
  if (kind === 'time') return new Date(text).toISOString().replace('.000', '');
  if (kind === 'ago') return `${text.replace(/\s/g, '').replace('min', 'm')}-ago`;
  return kind === 'offset' ? text : kind;
}

export const SegmentField = ({ segments, chosen }: { segments: number[]; chosen: string }) =>
  segments.length > 1 ? (
    <Field label="Segment">
      <select name="segment">
        <option value="">all</option>
        {options(segments.map(String), chosen)}
      </select>
    </Field>
  ) : null;
