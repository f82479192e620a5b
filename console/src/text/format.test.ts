import { expect, test } from 'vitest';
import { parseAmount, writeAmount } from './amounts';
import { bytes, rate, span, time, typeOf, withTime } from './format';
import { readFrom } from './place';

test('a size takes the next unit rather than showing 1024', () => {
  expect([0, 1023, 1024, 1536, 2 ** 20 - 1, 5 * 2 ** 20, 200_000].map(bytes)).toEqual([
    '0 B',
    '1023 B',
    '1 KiB',
    '1.5 KiB',
    '1 MiB',
    '5 MiB',
    '195 KiB',
  ]);
});

test('a span has its two largest units, and a trickle is not shown as nothing', () => {
  expect([0, 999, 1999, 61_000, 3_600_000, 90_000_000].map(span)).toEqual([
    '0 s',
    '999 ms',
    '1 s',
    '1 min 1 s',
    '1 h',
    '1 d 1 h',
  ]);
  expect([0, 0.01, 2.54, 12345.6].map(rate)).toEqual(['0', '<0.1', '2.5', '12,346']);
});

test('an event time that no date can hold is shown as its number', () => {
  expect(time(2 ** 63)).toBe(`${2 ** 63} ms`);
});

test('the server’s words become the command line’s', () => {
  expect([undefined, 'SUBSCRIPTION_TYPE_UNSPECIFIED', 'SUBSCRIPTION_TYPE_KEY_SHARED'].map(typeOf)).toEqual([
    'exclusive',
    'exclusive',
    'key-shared',
  ]);
  expect(withTime('waits until 86400000 ms since the epoch')).toBe(`waits until ${time(86_400_000)}`);
});

test('an amount that is written is read as the same', () => {
  for (const kind of ['time', 'size', 'count'] as const) {
    for (const amount of [0, 1, 1000, 1024, 90_000, 86_400_000, 2 ** 40 + 1])
      expect(parseAmount(writeAmount(amount, kind), kind)).toBe(amount);
  }
  expect(parseAmount(' 1.5 GiB', 'size')).toBe(1.5 * 2 ** 30);
});

test.each(['', '-1', '1.5', '7 days', '1MiB', '1e3', '1constructor', '9'.repeat(20)])('“%s” is not a valid time', (text) => {
  expect(() => parseAmount(text, 'time')).toThrow('is not a valid time');
});

test('places are read as the command line reads them', () => {
  expect(['latest', '17', '15m-ago', '1970-01-02T00:00:00Z'].map((place) => readFrom(place, 1_000_000))).toEqual([
    { at: 'SUBSCRIPTION_START_LATEST' },
    { offset: 17 },
    { time_ms: 100_000 },
    { time_ms: 86_400_000 },
  ]);
  expect(() => readFrom('-5')).toThrow('not a position');
});
