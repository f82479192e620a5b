// A subscription's filter, priorities, expiry and length limits: from a form, as flags, and for display.
import { Failure } from '../api/failure';
import type { Queue } from '../api/types';
import { type Kind, parseAmount, writeAmount } from './amounts';
import { bytes, plural, span } from './format';

export const deadLettersExpired = (queue?: Queue) => queue?.expired === 'EXPIRED_ACTION_DEAD_LETTER';
export const rejectsWhenFull = (queue?: Queue) => queue?.overflow === 'OVERFLOW_REJECT';

/** An empty field is null, which removes the setting: 0 is a real TTL or limit. */
export const optionalAmount = (text: string, kind: Kind) => (text.trim() ? parseAmount(text, kind) : null);
export const writeOptional = (amount: number | null | undefined, kind: Kind) =>
  typeof amount === 'number' ? writeAmount(amount, kind) : '';

export function queueOf(text: (name: string) => string): Queue {
  return {
    filter: text('filter').replaceAll('\r\n', '\n').trim(),
    priority_max: optionalAmount(text('priority_max'), 'count') ?? 0,
    ttl_ms: optionalAmount(text('ttl'), 'time'),
    expired: `EXPIRED_ACTION_${text('expired')}`,
    backlog_max_messages: optionalAmount(text('backlog_max_messages'), 'count'),
    backlog_max_bytes: optionalAmount(text('backlog_max_bytes'), 'size'),
    overflow: `OVERFLOW_${text('overflow')}`,
    expires_ms: optionalAmount(text('expires'), 'time') ?? 0,
    keeps_active: text('keeps_active') === 'true',
  };
}

/** Adds the place of a syntax error to its failure. The broker counts characters, from 1. */
export function withPosition(error: unknown, filter: string): unknown {
  if (!(error instanceof Failure) || error.reason !== 'INVALID_FILTER' || !error.details.position) return error;
  const [letters, at] = [[...filter], Number(error.details.position) - 1];
  const [before, after] = [letters.slice(0, at).join(''), letters.slice(at + 1).join('')];
  return new Failure(error.reason, error.message, error.advice, error.status, error.details, [before, letters[at] ?? ' ', after]);
}

/** The flags of `geminga sub create`. */
export const queueFlags = (queue?: Queue) => ({
  filter: queue?.filter,
  'priority-max': queue?.priority_max || undefined,
  ttl: writeOptional(queue?.ttl_ms, 'time'),
  expired: deadLettersExpired(queue) && 'dead-letter',
  'backlog-max-messages': writeOptional(queue?.backlog_max_messages, 'count'),
  'backlog-max-bytes': writeOptional(queue?.backlog_max_bytes, 'size'),
  overflow: rejectsWhenFull(queue) && 'reject',
  expires: writeOptional(queue?.expires_ms || null, 'time'),
  'keeps-active': !!queue?.keeps_active && 'true',
});

/** The settings that are in use, but for the filter. */
export function queueFacts(queue?: Queue): Record<string, string | false> {
  if (!queue) return {};
  const { priority_max, ttl_ms, backlog_max_messages, backlog_max_bytes, expires_ms } = queue;
  const limits = [
    typeof backlog_max_messages === 'number' && plural(backlog_max_messages, 'message'),
    typeof backlog_max_bytes === 'number' && bytes(backlog_max_bytes),
  ].filter(Boolean);
  const overflow = rejectsWhenFull(queue) ? 'producers are refused' : 'the oldest are removed';
  return {
    Priorities: priority_max > 0 && `0 to ${priority_max}`,
    TTL: typeof ttl_ms === 'number' && span(ttl_ms),
    'Length limit': limits.length > 0 && `${limits.join(' and ')} per segment, then ${overflow}`,
    'Expired messages': deadLettersExpired(queue) ? 'become dead letters' : 'are dropped',
    'Deleted when idle for': expires_ms > 0 && span(expires_ms),
    'Active consumer': queue.keeps_active && 'the longest connected',
  };
}
