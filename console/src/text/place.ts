// A place in a topic, written in a link as on the command line: earliest, latest, an offset, a time, or a time ago.
import { invalid } from '../api/failure';
import type { ReadFrom } from '../api/types';
import { parseAmount } from './amounts';

export type PlaceKind = 'earliest' | 'latest' | 'offset' | 'ago' | 'time';

export function kindOf(place: string): PlaceKind {
  if (place === 'earliest' || place === 'latest') return place;
  if (/^\d+$/.test(place)) return 'offset';
  return place.endsWith('-ago') ? 'ago' : 'time';
}

export function readFrom(place: string, nowMs = Date.now()): ReadFrom {
  switch (kindOf(place)) {
    case 'earliest':
      return { at: 'SUBSCRIPTION_START_EARLIEST' };
    case 'latest':
      return { at: 'SUBSCRIPTION_START_LATEST' };
    case 'offset':
      return { offset: parseAmount(place, 'count') };
    case 'ago':
      return { time_ms: Math.max(0, nowMs - parseAmount(place.slice(0, -4), 'time')) };
    case 'time': {
      const ms = /^\d{4}-\d\d-\d\dT/.test(place) ? Date.parse(place) : NaN;
      if (Number.isNaN(ms))
        throw invalid(
          `“${place}” is not a position in a topic`,
          'Use earliest, latest, an offset, 2026-01-31T12:00:00Z or 15m-ago.',
        );
      return { time_ms: Math.max(0, ms) };
    }
  }
}
