// Small parts that show one statistic or fact.
import type { ComponentChildren } from 'preact';
import type { SegmentCounts } from '../api/types';
import { count, rate, time } from '../text/format';
import { type Tone, unreported } from '../text/health';

export const Unknown = ({ why = 'not reported yet' }: { why?: string }) => (
  <span class="quiet" title={`Unknown: ${why}`}>
    <span aria-hidden="true">–</span>
    <span class="unseen">unknown</span>
  </span>
);

/** A statistic of the reported segments: unknown if none is, and a lower bound if some are not. */
export function known(of: SegmentCounts, value: number | undefined, write: (n: number) => string = count) {
  const missing = unreported(of);
  if (value === undefined || (missing > 0 && missing === of.segments)) return <Unknown />;
  if (missing > 0)
    return (
      <span title={`Not reported yet: ${count(missing)} of ${count(of.segments)} segments`}>
        <span class="bound">≥</span> {write(value)}
      </span>
    );
  return value === 0 ? <span class="quiet">{write(0)}</span> : write(value);
}

export const flow = (of: SegmentCounts, value: number, write = (n: number) => `${rate(n)}/s`) => known(of, value, write);

type Stat = { label: string; value: ComponentChildren; note?: ComponentChildren };

export const Stats = ({ of }: { of: (Stat | false | undefined)[] }) => (
  <dl class="stats">
    {of.map(
      (one) =>
        one && (
          <div key={one.label}>
            <dt>{one.label}</dt>
            <dd>{one.value}</dd>
            {one.note && <dd class="note">{one.note}</dd>}
          </div>
        ),
    )}
  </dl>
);

export const Facts = ({ of }: { of: Record<string, ComponentChildren> }) => (
  <dl class="facts">
    {Object.entries(of).map(
      ([name, value]) =>
        value !== undefined &&
        value !== false && (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ),
    )}
  </dl>
);

export const Badge = ({ tone, children }: { tone?: Tone; children: ComponentChildren }) => (
  <span class={`badge ${tone ?? ''}`}>{children}</span>
);

export function Time({ ms }: { ms: number }) {
  const utc = new Date(ms).toJSON() ?? undefined;
  return (
    <time dateTime={utc} title={utc}>
      {time(ms)}
    </time>
  );
}

export const Progress = ({ label, done, children }: { label: string; done: number; children: ComponentChildren }) => (
  <span class="progress">
    <progress aria-label={label} value={Math.min(1, Math.max(0, done || 0))} />
    <span>{children}</span>
  </span>
);

/** The last part stands out; when space is short, the namespace is truncated first. */
export function TopicName({ name }: { name: string }) {
  const at = name.lastIndexOf('/') + 1;
  return (
    <span class="name" title={name}>
      {at > 0 && <span class="quiet">{name.slice(0, at)}</span>}
      <span>{name.slice(at)}</span>
    </span>
  );
}

export const Silent = ({ brokers }: { brokers: string[] }) =>
  brokers.length > 0 ? (
    <p class="callout warn">No statistics from {brokers.join(', ')}: the values below are incomplete.</p>
  ) : null;
