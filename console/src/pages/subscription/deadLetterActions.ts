// Picks dead letters, and takes them off the list by a replay or a discard.
import { invalid } from '../../api/failure';
import type { TakenOff } from '../../api/types';
import { count, plural } from '../../text/format';
import { readFrom } from '../../text/place';

export type Filter = {
  ids?: string[];
  key?: string;
  header?: string;
  header_value?: string;
  reason?: string;
  since_ms?: number;
  until_ms?: number;
};

/** The filter of what was typed. A span back, such as 15m-ago, counts from `nowMs`, so that a replay takes what the list shows. */
export function filterOf(typed: (name: string) => string, nowMs = Date.now()): Filter {
  const time = (name: string) => {
    const text = typed(name).trim();
    if (!text) return undefined;
    const place = /-ago$|T/.test(text) ? readFrom(text, nowMs) : undefined;
    if (place && 'time_ms' in place) return place.time_ms;
    throw invalid(`“${text}” is not a time`, 'Use 2026-01-31T12:00:00Z or 15m-ago.');
  };
  const ids = typed('ids').match(/[^\s,]+/g) ?? undefined;
  const [header, ...value] = typed('header').split('=');
  if (!header && value.length > 0) throw invalid('the header has no name', 'Write NAME or NAME=VALUE.');
  const filter: Filter = {
    ids,
    key: typed('key') || undefined,
    header: header || undefined,
    header_value: value.length > 0 ? value.join('=') : undefined,
    reason: typed('reason') || undefined,
    since_ms: time('since'),
    until_ms: time('until'),
  };
  return Object.fromEntries(Object.entries(filter).filter(([, condition]) => condition !== undefined));
}

/** The flags of `geminga sub dlq` for a filter; its ids are arguments. */
export function flagsOf({ key, header, header_value, reason, since_ms, until_ms }: Filter): Record<string, string | undefined> {
  const time = (ms?: number) => (ms === undefined ? undefined : new Date(ms).toISOString());
  return {
    key,
    header: header_value === undefined ? header : `${header}=${header_value}`,
    reason,
    since: time(since_ms),
    until: time(until_ms),
  };
}

export type SoFar = { taken: number; passedOver: number; left: number };

/** Calls until the server has processed all dead letters, or until it is `stopped`. Returns the success message. */
export async function removeDeadLetters(
  verb: 'Replayed' | 'Discarded',
  step: (page_token: string) => Promise<TakenOff>,
  tell: (soFar: SoFar) => void,
  stopped: AbortSignal,
): Promise<string> {
  let [taken, passedOver, token] = [0, 0, ''];
  for (;;) {
    const done = await step(token);
    taken += done.replayed ?? done.discarded ?? 0;
    passedOver += done.passed_over ?? 0;
    token = done.next_page_token;
    tell({ taken, passedOver, left: done.left });
    if (token && !stopped.aborted) continue;
    const passed = passedOver ? `; ${count(passedOver)} more were only removed, because an earlier replay had handled them` : '';
    return `${verb} ${plural(taken, 'dead letter')}${passed}${token ? `; stopped with ${count(done.left)} left` : ''}.`;
  }
}
