// Times, sizes and counts as the command line takes them.
import { invalid } from '../api/failure';

const UNITS = {
  time: { d: 86_400_000, h: 3_600_000, m: 60_000, s: 1000, ms: 1 },
  size: { TiB: 2 ** 40, GiB: 2 ** 30, MiB: 2 ** 20, KiB: 1024, TB: 1e12, GB: 1e9, MB: 1e6, kB: 1000, B: 1 },
  count: { '': 1 },
};
export type Kind = keyof typeof UNITS;
export const EXAMPLES = {
  time: 'Such as 30s, 15m, 12h or 7d.',
  size: 'Such as 512KiB, 10MiB or 2GiB.',
  count: 'A whole number.',
};

export function parseAmount(text: string, kind: Kind): number {
  const [, digits, unit] = /^(\d+(?:\.\d+)?)\s*([a-zA-Z]*)$/.exec(text.trim()) ?? [];
  const factor = unit ? Object.entries(UNITS[kind]).find(([name]) => name === (unit === 'min' ? 'm' : unit))?.[1] : 1;
  const amount = Number(digits) * (factor ?? NaN);
  const whole = unit ? Math.round(amount) : amount;
  if (!Number.isSafeInteger(whole)) throw invalid(`“${text}” is not a valid ${kind}`, EXAMPLES[kind]);
  return whole;
}

/** Exactly, in the largest unit that divides it. */
export function writeAmount(amount: number, kind: Kind): string {
  const [unit, factor] = Object.entries(UNITS[kind]).find(([, factor]) => amount > 0 && amount % factor === 0) ?? ['', 1];
  return `${amount / factor}${unit}`;
}
