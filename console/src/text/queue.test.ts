import { expect, test } from 'vitest';
import { Failure } from '../api/failure';
import { command } from './command';
import { queueFacts, queueFlags, queueOf, withPosition } from './queue';

test('an empty field removes a limit, and 0 is one', () => {
  const typed: Record<string, string> = { ttl: '0', backlog_max_bytes: '1MiB', expired: 'DEAD_LETTER', overflow: 'UNSPECIFIED' };
  const queue = queueOf((name) => typed[name] ?? '');
  expect(queue).toMatchObject({ ttl_ms: 0, backlog_max_messages: null, backlog_max_bytes: 2 ** 20, expires_ms: 0 });
  expect(command('sub create', [], queueFlags(queue), 'http://h')).toBe(
    'geminga sub create --ttl 0 --expired dead-letter --backlog-max-bytes 1MiB --server http://h',
  );
  expect(queueFacts(queue)).toMatchObject({ TTL: '0 s', Priorities: false });
});

test('a syntax error is marked at its character, also at the end and behind an emoji', () => {
  const marked = (filter: string, position: string) =>
    (withPosition(new Failure('INVALID_FILTER', '', '', 400, { position }), filter) as Failure).marked;
  expect(marked("a = '🙂' ! b", '9')).toEqual(["a = '🙂' ", '!', ' b']);
  expect(marked('a =', '4')).toEqual(['a =', ' ', '']);
});
