import { useState } from 'preact/hooks';
import type { Lags, SubscriptionLag } from '../api/types';
import { HEIGHT, paths, peak, stretches, type Values, WIDTH, xOf } from '../text/chart';
import { bytes, clock, count, span } from '../text/format';
import { dueMessages } from '../text/health';

export const MEASURES = {
  messages: { title: 'Messages', write: count },
  bytes: { title: 'Bytes', write: bytes },
  age_ms: { title: 'Age of the oldest', write: span },
};
export const SPANS = { '1h': 3_600_000, '15m': 900_000, '4h': 14_400_000 };

export type Measure = keyof typeof MEASURES;
type Props = { of: SubscriptionLag; lags: Lags; measure: Measure };

function series({ of, lags, measure }: Props) {
  const values: Values = of.course.map(({ lag }) => (measure === 'messages' ? dueMessages(lag) : lag?.[measure]));
  const timeOf = (at: number) => clock(lags.course_from_ms + at * lags.course_step_ms);
  const { title, write } = MEASURES[measure];
  const gaps = stretches(values, false).map(([first, last]) => `; gap from ${timeOf(first)} to ${timeOf(last)}`);
  const last = values.findLast((value) => value !== undefined);
  const words =
    last === undefined
      ? `${title}: no data yet`
      : `${title}: last ${write(last)}, at most ${write(peak(values))}${gaps.slice(-3).join('')}`;
  return { values, timeOf, title, write, words, hasStats: last !== undefined };
}

function Drawing({ values, words, mark }: { values: Values; words: string; mark?: number }) {
  const { line, area, known, now } = paths(values);
  return (
    <svg class="plot" role="img" aria-label={words} viewBox={`0 0 ${WIDTH} ${HEIGHT}`} preserveAspectRatio="none">
      <path class="known" d={known} />
      <path class="area" d={area} />
      <path class="line" d={line} />
      <path class="line now" d={now} />
      {mark !== undefined && <path class="mark" d={`M${xOf(values, mark)} 0V${HEIGHT}`} />}
    </svg>
  );
}

export const Spark = (props: Props) => <Drawing {...series(props)} />;

/** A chart whose points can be inspected with the pointer or the arrow keys. */
export function Chart(props: Props) {
  const { values, timeOf, title, write, words, hasStats } = series(props);
  const [mark, setMark] = useState<number>();
  const last = Math.max(0, values.length - 1);
  const within = (at: number) => Math.min(last, Math.max(0, at));
  const describe = (at: number) => `${timeOf(at)} · ${values[at] === undefined ? 'gap' : write(values[at])}`;
  function pointed(event: PointerEvent) {
    const { left, width } = (event.currentTarget as HTMLElement).getBoundingClientRect();
    setMark(within(Math.round(((event.clientX - left) / width) * last)));
  }
  function pressed(event: KeyboardEvent) {
    const step = { ArrowLeft: -1, ArrowRight: 1, Home: -last, End: last }[event.key];
    if (step === undefined) return;
    event.preventDefault();
    setMark(within((mark ?? last) + step));
  }
  const leave = () => setMark(undefined);
  return (
    <figure class="chart">
      <figcaption>
        <span>{title}</span>
        <span class="quiet">
          {mark !== undefined ? describe(mark) : hasStats ? `at most ${write(peak(values))}` : 'no data yet'}
        </span>
      </figcaption>
      <div
        role="slider"
        tabIndex={0}
        aria-label={words}
        aria-valuemin={0}
        aria-valuemax={last}
        aria-valuenow={mark ?? last}
        aria-valuetext={describe(mark ?? last)}
        onPointerMove={pointed}
        onPointerLeave={leave}
        onKeyDown={pressed}
        onBlur={leave}
      >
        <Drawing values={values} words={words} mark={mark} />
      </div>
      <div class="axis" aria-hidden="true">
        {[0, last / 2, last].map((at) => (
          <span>{timeOf(at).slice(0, 5)}</span>
        ))}
      </div>
    </figure>
  );
}
