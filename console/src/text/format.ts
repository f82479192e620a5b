// Formats numbers and times for display.

const WHOLE = new Intl.NumberFormat('en-US', { maximumFractionDigits: 0 });

export const count = (n: number) => WHOLE.format(n);
export const plural = (n: number, one: string, many = `${one}s`) => `${count(n)} ${n === 1 ? one : many}`;
export const sum = <T>(all: T[], of: (one: T) => number) => all.reduce((total, one) => total + of(one), 0);

/** The segment of the messages that enter their topic when they are due. */
export const SCHEDULED = 2 ** 32 - 1;
export const segmentName = (segment: number) => (segment === SCHEDULED ? 'scheduled' : String(segment));

/** A very low rate is not shown as 0. */
export function rate(n: number): string {
  if (n > 0 && n < 0.1) return '<0.1';
  return n < 10 ? String(Number(n.toFixed(1))) : count(n);
}

export function bytes(n: number): string {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];
  let unit = 0;
  for (; Math.round(n) >= 1024 && unit < units.length - 1; unit++) n /= 1024;
  return `${unit > 0 && n < 100 ? Number(n.toFixed(1)) : Math.round(n)} ${units[unit]}`;
}

export const SPANS = { d: 86_400_000, h: 3_600_000, min: 60_000, s: 1000, ms: 1 };

/** In its two largest units; seconds have no milliseconds. */
export function span(ms: number): string {
  const units = Object.entries(SPANS);
  const at = units.findIndex(([, size]) => ms >= size);
  if (at < 0) return '0 s';
  const [[unit, size], next] = [units[at]!, units[at + 1]];
  const rest = next && size > 1000 ? Math.floor((ms % size) / next[1]) : 0;
  return `${Math.floor(ms / size)} ${unit}${rest ? ` ${rest} ${next![0]}` : ''}`;
}

/** In the browser's zone. */
export function time(ms: number): string {
  const local = new Date(ms - new Date(ms).getTimezoneOffset() * 60_000);
  // A producer may set any event time.
  return Number.isNaN(local.getTime()) ? `${ms} ms` : local.toISOString().slice(0, -5).replace('T', ' ');
}
export const clock = (ms: number) => time(ms).slice(-8);

/** `HELD_BY_NO_CREDIT` becomes `no credit`, as on the command line. */
export const heldBy = (name: string) => name.replace('HELD_BY_', '').toLowerCase().replaceAll('_', ' ');

/** `SUBSCRIPTION_TYPE_KEY_SHARED` becomes `key-shared`. */
export const word = (name: string) =>
  name
    .replace(
      /^(SUBSCRIPTION_(TYPE|START)|BACKLOG_ACTION|(TRANSACTION|MIRROR)_STATE|SCHEMA_(VALIDATION|MODE)|COMPATIBILITY|PARTITIONER)_/,
      '',
    )
    .toLowerCase()
    .replaceAll('_', '-');
export const typeOf = (name = 'UNSPECIFIED') => word(name.replace('UNSPECIFIED', 'EXCLUSIVE'));

export const withTime = (summary: string) => summary.replace(/(\d+) ms since the epoch$/, (_, ms) => time(Number(ms)));
export const sentence = (text: string) => text.charAt(0).toUpperCase() + text.slice(1);
