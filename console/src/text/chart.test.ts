import { expect, test } from 'vitest';
import { paths } from './chart';

test('no line crosses a gap, and a lag of 0 is no gap', () => {
  const { line, known } = paths([0, 4, undefined, undefined, 2, undefined, 4]);
  expect(line).toBe('M0 100L100 0h0M400 50h0M600 0h0');
  expect(known).toBe('M0 0H150V100H0ZM350 0H450V100H350ZM550 0H600V100H550Z');
});

test('a chart without points, or with only zeros, is drawn with numbers', () => {
  for (const values of [[], [0], [undefined], [0, 0]]) expect(JSON.stringify(paths(values))).not.toMatch(/NaN|Infinity/);
});
