// Small parts that show one statistic or fact.
import type { ComponentChildren } from 'preact';
import type { Loaded } from '../api/types';
import { count, rate, time } from '../text/format';
import type { Tone } from '../text/health';

export const Unknown = ({ why = 'not loaded' }: { why?: string }) => (
  <span class="quiet" title={`Unknown: ${why}`}>
    <span aria-hidden="true">–</span>
    <span class="unseen">unknown</span>
  </span>
);

/** A statistic of the loaded segments: unknown if none is, and a lower bound if some are not. */
export function known({ segments, segments_loaded }: Loaded, value: number | undefined, write: (n: number) => string = count) {
  if (value === undefined || (segments > 0 && segments_loaded === 0)) return <Unknown />;
  if (segments_loaded < segments)
    return (
      <span title={`Of ${count(segments_loaded)} loaded segments; ${count(segments - segments_loaded)} more are unknown`}>
        <span class="bound">≥</span> {write(value)}
      </span>
    );
  return value === 0 ? <span class="quiet">{write(0)}</span> : write(value);
}

/** A rate needs no bound: nothing flows through a segment that is not loaded. */
export const flow = (of: Loaded, value: number, write = (n: number) => `${rate(n)}/s`) =>
  known(of.segments_loaded ? { ...of, segments: of.segments_loaded } : of, value, write);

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
    <p class="callout warn">No statistics from {brokers.join(', ')}: its segments are shown as not loaded.</p>
  ) : null;
