// The geometry of a lag chart. A value that is absent is a gap: no line crosses it.

export type Values = (number | undefined)[];
export const WIDTH = 600;
export const HEIGHT = 100;

/** Runs of present or absent values, as first and last index. */
export function stretches(values: Values, present: boolean): [number, number][] {
  const found: [number, number][] = [];
  values.forEach((value, at) => {
    if ((value !== undefined) !== present) return;
    const last = found.at(-1);
    if (last && last[1] === at - 1) last[1] = at;
    else found.push([at, at]);
  });
  return found;
}

export const peak = (values: Values) => Math.max(0, ...values.map((value) => value ?? 0));
export const xOf = (values: Values, at: number) =>
  Math.round((Math.min(Math.max(at, 0), values.length - 1) / Math.max(1, values.length - 1)) * WIDTH * 10) / 10;

export function paths(values: Values): { line: string; area: string; known: string; now: string } {
  const top = peak(values) || 1;
  const x = (at: number) => xOf(values, at);
  const point = (at: number) => `${x(at)} ${Math.round((HEIGHT - (values[at]! / top) * HEIGHT) * 10) / 10}`;
  const runs = stretches(values, true).map(([first, last]) => ({
    first,
    last,
    points: Array.from({ length: last - first + 1 }, (_, n) => point(first + n)).join('L'),
  }));
  return {
    now: runs.length ? `M${point(runs.at(-1)!.last)}h0` : '',
    // `h0` draws a lone point as a dot.
    line: runs.map((run) => `M${run.points}h0`).join(''),
    area: runs.map((run) => `M${x(run.first)} ${HEIGHT}L${run.points}L${x(run.last)} ${HEIGHT}Z`).join(''),
    // Covers the chart's hatched background, so that the hatching shows only in gaps.
    known: stretches(values, true)
      .map(([first, last]) => `M${x(first - 0.5)} 0H${x(last + 0.5)}V${HEIGHT}H${x(first - 0.5)}Z`)
      .join(''),
  };
}
