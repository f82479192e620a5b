import { performance } from "node:perf_hooks";
import { setTimeout as sleep } from "node:timers/promises";
import { TIMER_MS_MAX } from "./arguments.js";

/** Milliseconds on a monotonic clock. */
export function now(): number {
  return performance.now();
}

/** Pauses before a retry, for up to a second or as the server suggests. The signal ends the pause early. */
export async function backOff(failures: number, suggestedMs: number, signal: AbortSignal): Promise<void> {
  const ownMs = Math.min(20 * 2 ** failures, 1000) * (0.5 + Math.random() / 2);
  await sleep(Math.max(ownMs, Math.min(suggestedMs, 5000)), undefined, { signal }).catch(() => {});
}

/** Whether the promise is fulfilled in time. */
export function within(ms: number, promise: Promise<unknown>): Promise<boolean> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(resolve, Math.min(Math.max(ms, 0), TIMER_MS_MAX), false);
    promise.then(() => resolve(true), reject).finally(() => clearTimeout(timer));
  });
}

/** Whether the condition becomes true in time. It polls, so it is for rare events. */
export async function until(ms: number, condition: () => boolean): Promise<boolean> {
  for (const end = now() + ms; !condition(); await sleep(5)) if (now() >= end) return false;
  return true;
}

/** Measures a peer's silence in timer ticks, so that a blocked event loop is not blamed on the peer. */
export class Silence {
  ms = 0;
  readonly #timer: NodeJS.Timeout;

  constructor(onTick: (ms: number) => void) {
    this.#timer = setInterval(() => {
      onTick(this.ms);
      this.ms += 500;
    }, 500).unref();
  }

  stop(): void {
    clearInterval(this.#timer);
  }
}
