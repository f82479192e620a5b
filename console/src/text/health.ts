// Issues that need attention, worst first, and a one-sentence summary.
import { subscriptionPath } from '../api/paths';
import type { Activities, Bookie, Cluster, Lag, SegmentCounts, SubscriptionLag } from '../api/types';
import { visible } from './body';
import { count, plural, sentence, span } from './format';

export type Tone = 'good' | 'warn' | 'bad';
export type Finding = { tone: Tone; text: string; link?: string };
export type Facts = {
  activity: Activities;
  oldest: SubscriptionLag[];
  dead: SubscriptionLag[];
  stuck?: SubscriptionLag[];
  cluster?: Cluster;
  bookies?: Bookie[];
};

const DISK_FULL = 0.85;
const UNATTENDED_MS = 60_000;
const BEHIND_MS = 300_000;

/** Consumer lag in messages: the backlog without the messages that are not due. */
export const dueMessages = (lag?: Lag): number | undefined => lag && lag.messages - (lag.delayed_messages ?? 0);

/** The segments that statistics do not cover. */
export const unreported = (of: SegmentCounts) => Math.max(0, of.segments - (of.segments_reported ?? of.segments_loaded));

export const diskUsed = (bookie: Bookie) => (bookie.disk_total_bytes ? 1 - bookie.disk_free_bytes / bookie.disk_total_bytes : 0);

export function bookieState(bookie: Bookie): { tone: Tone; word: string } {
  if (bookie.drain?.proven) return { tone: 'good', word: 'drained' };
  if (bookie.lost) return { tone: 'bad', word: 'lost' };
  if (!bookie.registered) return { tone: 'bad', word: 'down' };
  if (bookie.disk_stalled) return { tone: 'bad', word: 'stalled' };
  if (bookie.draining) return { tone: 'warn', word: 'draining' };
  if (bookie.limbo) return { tone: 'warn', word: 'in limbo' };
  return bookie.writable ? { tone: 'good', word: 'writable' } : { tone: 'warn', word: 'read-only' };
}

export function findings({ activity, oldest, dead, stuck = [], cluster, bookies = [] }: Facts): Finding[] {
  const all: Finding[] = [];
  const add = (tone: Tone, text: string, link?: string) => all.push({ tone, text, link });
  if (cluster?.bookies_writable === 0) add('bad', 'no bookie accepts new messages', '/cluster');
  for (const id of activity.silent_brokers) add('bad', `broker ${id} does not answer`, cluster && '/cluster');
  for (const bookie of bookies) {
    const { tone, word } = bookieState(bookie);
    if (bookie.drain?.blocked) add('warn', `the drain of bookie ${bookie.id} is blocked: ${bookie.drain.blocked}`, '/cluster');
    else if (tone !== 'good' && !bookie.draining) add(tone, `bookie ${bookie.id} is ${word}`, '/cluster');
    if (diskUsed(bookie) >= DISK_FULL)
      add('warn', `the disk of bookie ${bookie.id} is ${Math.floor(diskUsed(bookie) * 100)} % full`, '/disk');
  }
  // An older broker ignores `only_stuck`, so a row may have no such message.
  const stuckLinks = new Set<string>();
  for (const { topic, name, stuck: message } of stuck) {
    if (!message) continue;
    const link = subscriptionPath(topic, name);
    stuckLinks.add(link);
    add('bad', `subscription ${topic}:${name} is stuck. ${visible(message.summary).replace(/\.$/, '')}`, link);
  }
  const lacking = cluster?.ledgers_under_replicated;
  if (lacking) add('warn', `${plural(lacking, 'ledger is', 'ledgers are')} under-replicated`, '/ledgers?lacking=true');
  for (const advice of cluster?.advice ?? []) add('warn', advice.replace(/\.$/, ''), '/cluster');
  for (const { topic, name, lag, consumers, settled_messages_per_s } of oldest) {
    const due = dueMessages(lag);
    // A dead-letter topic's own subscription is counted as dead letters.
    if (!lag || !due || (name === 'replay' && dead.some((one) => one.dead_letter_topic === topic))) continue;
    const link = subscriptionPath(topic, name);
    if (stuckLinks.has(link)) continue;
    if (consumers === 0 && settled_messages_per_s === 0 && lag.age_ms >= UNATTENDED_MS) {
      add(
        'warn',
        `nobody consumes ${topic}:${name}, where ${count(due)} ${due === 1 ? 'has' : 'have'} waited up to ${span(lag.age_ms)}`,
        link,
      );
    } else if (lag.age_ms >= BEHIND_MS) add('warn', `subscription ${topic}:${name} is ${span(lag.age_ms)} behind`, link);
  }
  for (const { topic, name, dead_letters } of dead) {
    if (dead_letters)
      add(
        'warn',
        `subscription ${topic}:${name} has ${plural(dead_letters, 'dead letter')}`,
        `${subscriptionPath(topic, name)}/dead-letters`,
      );
  }
  return all.sort((a, b) => Number(b.tone === 'bad') - Number(a.tone === 'bad'));
}

/** The summary has no tone if statistics are missing. */
export function verdict(all: Finding[], { cluster, activity }: Facts): Omit<Finding, 'tone'> & { tone?: Tone } {
  const [worst] = all;
  if (worst)
    return {
      ...worst,
      text: `${sentence(worst.text)}${all.length > 1 ? `, and ${plural(all.length - 1, 'more issue needs', 'more issues need')} attention` : ''}.`,
    };
  const missing = activity.sum?.subscriptions ? unreported(activity.sum) : 0;
  if (missing)
    return {
      text: `No known issues, but ${plural(missing, 'segment is', 'segments are')} not reported yet: backlog and dead letters there are unknown.`,
      link: '/subscriptions',
    };
  const topics = plural(activity.total, 'topic');
  if (!cluster) return { tone: 'good', text: `No issues in the ${topics} that you can view.` };
  return {
    tone: 'good',
    text: `All is well: ${plural(cluster.brokers, 'broker')} and ${plural(cluster.bookies, 'bookie')} serve ${topics}.`,
  };
}
