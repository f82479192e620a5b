import { expect, test } from 'vitest';
import type { Bookie, Cluster, Stuck, SubscriptionLag, TopicActivity } from '../api/types';
import { type Facts, findings, verdict } from './health';

const cluster = { brokers: 2, bookies: 3, bookies_writable: 3, ledgers_under_replicated: 0, advice: [] as string[] } as Cluster;
const well: Facts = { activity: { topics: [], total: 1, silent_brokers: [] }, oldest: [], dead: [], cluster };
const bookie = (more: Partial<Bookie>) =>
  ({ id: 'b', registered: true, writable: true, disk_total_bytes: 100, disk_free_bytes: 50, ...more }) as Bookie;
const sub = (age_ms: number, consumers: number, settled_messages_per_s = 0) =>
  ({ topic: 'a/b/c', name: 's', lag: { messages: 2, bytes: 9, age_ms }, consumers, settled_messages_per_s }) as SubscriptionLag;
const said = (more: Partial<Facts>) => verdict(findings({ ...well, ...more }), { ...well, ...more }).text;

test('a user with a partial view does not get "all is well"', () => {
  expect(said({})).toBe('All is well: 2 brokers and 3 bookies serve 1 topic.');
  expect(said({ cluster: undefined })).toBe('No issues in the 1 topic that you can view.');
});

test('all is not called well while subscriptions may wait on segments that are not reported', () => {
  const activity = (subscriptions: number, segments_reported?: number) => ({
    ...well.activity,
    sum: { segments: 5, segments_loaded: 1, segments_reported, subscriptions } as TopicActivity,
  });
  expect(said({ activity: activity(1, 3) })).toMatch(
    /2 segments are not reported yet: backlog and dead letters there are unknown/,
  );
  expect(said({ activity: activity(1) })).toMatch(/4 segments are not reported yet/);
  expect(said({ activity: activity(1, 5) })).toMatch(/^All is well/);
  expect(said({ activity: activity(0, 3) })).toMatch(/^All is well/);
});

test('the worst comes first', () => {
  expect(said({ bookies: [bookie({ writable: false, disk_stalled: true })] })).toBe('Bookie b is stalled.');
  expect(said({ bookies: [bookie({ disk_free_bytes: 10 }), bookie({ id: 'c', registered: false })] })).toBe(
    'Bookie c is down, and 1 more issue needs attention.',
  );
  expect(said({ activity: { ...well.activity, silent_brokers: ['b2'] } })).toBe('Broker b2 does not answer.');
});

test('messages that are not due are no lag', () => {
  const delayed = (delayed_messages: number) => ({
    ...sub(0, 0),
    lag: { messages: 25, bytes: 9, age_ms: 60_000, delayed_messages },
  });
  expect(said({ oldest: [delayed(25)] })).toMatch(/^All is well/);
  expect(said({ oldest: [delayed(24)] })).toMatch(/where 1 has waited/);
});

test('a backlog needs a look once it is old, and sooner if nobody consumes', () => {
  for (const fine of [sub(59_000, 0), sub(299_000, 1), sub(299_000, 0, 5)])
    expect(said({ oldest: [fine] })).toMatch(/^All is well/);
  expect(said({ oldest: [sub(60_000, 0)] })).toMatch(/^Nobody consumes a\/b\/c:s/);
  expect(said({ oldest: [sub(300_000, 1)] })).toBe('Subscription a/b/c:s is 5 min behind.');
});

test('a drain needs a look only when it is blocked', () => {
  const draining = (blocked: string) => [
    bookie({ draining: true, drain: { blocked, proven: false, bytes_left: 1, bytes_total: 1, ledgers_left: 1 } }),
  ];
  expect(said({ bookies: draining('') })).toMatch(/^All is well/);
  expect(said({ bookies: draining('no free space') })).toBe('The drain of bookie b is blocked: no free space.');
});

test('a stuck subscription is named at once, and not also as behind', () => {
  const stuck = (age_ms: number) => ({ ...sub(age_ms, 1), stuck: { summary: 'Message 0:1 has failed 5 times.' } as Stuck });
  for (const one of [stuck(1), stuck(300_000)])
    expect(said({ oldest: [one], stuck: [one] })).toBe('Subscription a/b/c:s is stuck. Message 0:1 has failed 5 times.');
  expect(said({ stuck: [sub(1, 1)] })).toMatch(/^All is well/);
});
