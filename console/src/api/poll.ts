import { useEffect, useRef, useState } from 'preact/hooks';
import { get } from './call';
import { type Failure, failure } from './failure';
import { store } from './store';

export type Polled<T> = { data?: T; failure?: Failure };
type Options = {
  /** 0: until there is one answer. */
  everyMs?: number;
  /** Show the answer to the former key until the new one is there. */
  keep?: boolean;
};

const EVERY_MS = 3000;
const askers = new Set<() => void>();

/** Data that is still shown although its last poll failed, with the time of the last response. */
export const stale = store<{ by: object; sinceMs: number; failure: Failure }[]>([]);

/** Refetches everything that is shown, after a change. */
export const refresh = () => askers.forEach((ask) => ask());

/** Polls while the component is mounted and its tab is visible, one call at a time. Paused while `key` is false. */
export function useAsk<T>(
  key: string | false | undefined,
  ask: (signal: AbortSignal) => Promise<T>,
  options: Options = {},
): Polled<T> {
  const { everyMs = EVERY_MS, keep = false } = options;
  const [state, setState] = useState<Polled<T> & { key?: string }>({});
  const answeredAt = useRef(0);

  useEffect(() => {
    if (!key) return;
    const by = {};
    let timer = 0;
    let done = false;
    let running: AbortController | undefined;
    if (!keep) answeredAt.current = 0;
    const others = () => stale.get().filter((one) => one.by !== by);
    const fresh = () => others().length < stale.get().length && stale.set(others());

    async function run() {
      clearTimeout(timer);
      running?.abort();
      if (document.hidden || done || !key) return;
      const { signal } = (running = new AbortController());
      try {
        const data = await ask(signal);
        if (signal.aborted) return;
        answeredAt.current = Date.now();
        done = everyMs === 0;
        setState({ key, data });
        fresh();
      } catch (error) {
        if (signal.aborted) return;
        const failed = failure(error);
        if (failed.passes && answeredAt.current) {
          stale.set([...others(), { by, sinceMs: answeredAt.current, failure: failed }]);
        } else {
          answeredAt.current = 0;
          done = everyMs === 0 && !failed.passes;
          setState({ key, failure: failed });
          fresh();
        }
        timer = window.setTimeout(run, EVERY_MS);
        return;
      }
      timer = window.setTimeout(run, everyMs);
    }

    askers.add(run);
    document.addEventListener('visibilitychange', run);
    void run();
    return () => {
      askers.delete(run);
      document.removeEventListener('visibilitychange', run);
      clearTimeout(timer);
      running?.abort();
      fresh();
    };
  }, [key]);

  return key && (keep || state.key === key) ? state : {};
}

export const usePoll = <T>(path: string | false | undefined, options?: Options) =>
  useAsk<T>(path, (signal) => get<T>(path || '', signal), options);
