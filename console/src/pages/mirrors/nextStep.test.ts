import { expect, test } from 'vitest';
import type { Mirror, MirrorGroup, MirrorTopic } from './api';
import { nextStep, nextStepOfPair } from './nextStep';

const group = (name: string, active = false, released_at_ms = 0): MirrorGroup => ({ name, active, released_at_ms });
const problem = { kind: 'schema', name: 'orders-value', message: 'its id is taken' };
const diverged: MirrorTopic = { name: 'orders', state: 'MIRROR_STATE_DIVERGED', error: '', partitions: [], lag_offsets: 0 };

test.each<[string, Partial<Mirror>, string]>([
  ['no topics', { standby_topics: 0 }, 'check old'],
  ['a failure', { state: 'MIRROR_STATE_FAILING', groups: [group('a')] }, 'check old'],
  ['a blocking problem', { problems: [{ ...problem, blocking: true }] }, 'check old'],
  ['a warning', { problems: [{ ...problem, blocking: false }] }, 'promote old --dry-run'],
  ['a diverged topic', { state: diverged.state, topics: [diverged] }, 'promote old --topics orders --dry-run'],
  ['an active group', { groups: [group('a', true)] }, 'release old a'],
  ['a stopped group', { groups: [group('a', true), group('b c')] }, "release old 'b c'"],
  ['only released groups', { groups: [group('a', false, 1)] }, 'promote old --dry-run'],
  ['only promoted topics', { state: 'MIRROR_STATE_PROMOTED', standby_topics: 0 }, 'delete old'],
])('the next command of a mirror with %s', (_, changes, expected) => {
  const step = nextStep(
    { name: 'old', state: 'MIRROR_STATE_COPYING', standby_topics: 1, problems: [], topics: [], groups: [], ...changes },
    'http://h',
  );
  expect(step.command).toBe(`geminga mirror ${expected} --server http://h`);
});

test.each<[Mirror['state'], string]>([
  ['MIRROR_STATE_COPYING', 'switch dr'],
  ['MIRROR_STATE_WRITABLE', 'check dr'],
  ['MIRROR_STATE_FAILING', 'promote dr --force --dry-run'],
  ['MIRROR_STATE_DIVERGED', 'promote dr --force --dry-run'],
  ['MIRROR_STATE_FORCED', 'status dr'],
  ['MIRROR_STATE_NEEDS_FAIL_BACK', 'failback dr --dry-run'],
])('the next command between two clusters in %s loses nothing', (state, expected) => {
  expect(nextStepOfPair({ name: 'dr', state }, 'http://h').command).toBe(`geminga mirror ${expected} --server http://h`);
});
