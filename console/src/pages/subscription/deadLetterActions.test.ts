import { expect, test } from 'vitest';
import type { TakenOff } from '../../api/types';
import { filterOf, flagsOf, removeDeadLetters } from './deadLetterActions';

/** The token of each answer is the number of the next one. */
const run = (answers: Omit<TakenOff, 'next_page_token'>[], stopped = new AbortController().signal) =>
  removeDeadLetters(
    'Replayed',
    async (token) => {
      const next = Number(token) + 1;
      return { ...answers[next - 1]!, next_page_token: next < answers.length ? String(next) : '' };
    },
    () => {},
    stopped,
  );

test('a replay follows its page tokens, also through pages without a match, and tells what was passed over', async () => {
  const answers = [
    { replayed: 0, left: 9 },
    { replayed: 0, passed_over: 4, left: 1 },
    { replayed: 1, left: 0 },
  ];
  expect(await run(answers)).toMatch(/^Replayed 1 dead letter; 4 more were only removed/);
});

test('a replay ends when its dialog is closed', async () => {
  const answers = [
    { replayed: 1, left: 9 },
    { replayed: 9, left: 0 },
  ];
  expect(await run(answers, AbortSignal.abort())).toBe('Replayed 1 dead letter; stopped with 9 left.');
});

test('a filter has only the conditions that were typed', () => {
  const of = (typed: Record<string, string>) => filterOf((name) => typed[name] ?? '', 120_000);
  expect(Object.keys(of({}))).toEqual([]);
  const filter = of({ ids: '0:1, 0:5-9', header: 'kind=a=b', since: '1m-ago' });
  expect(filter).toEqual({ ids: ['0:1', '0:5-9'], header: 'kind', header_value: 'a=b', since_ms: 60_000 });
  expect(flagsOf(filter)).toMatchObject({ header: 'kind=a=b', since: '1970-01-01T00:01:00.000Z' });
  expect(() => of({ until: '17' })).toThrow('is not a time');
});
