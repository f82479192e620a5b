// A suspected poison message runs alone in its process, so that a crash is blamed on the right message.
import { until } from "../time.js";
import type { Job } from "./jobs.js";
import type { Session } from "./session.js";

class Isolation {
  readonly sessions = new Set<Session>();
  /** No job starts while this is set. */
  isPaused = false;
  /** The suspects that the application has not got yet. */
  readonly #reserved = new Set<Job>();
  #turns: Promise<void> = Promise.resolve();

  /** Calls `start` in the job's turn, with whether all other work has ended. */
  run(job: Job, start: (isAlone: boolean) => Promise<void>): void {
    this.#reserved.add(job);
    this.#turns = this.#turns.then(async () => {
      const timeoutMs = job.delivery.isolationMs;
      this.#pause(true);
      const isAlone = await until(
        timeoutMs,
        () => job.stage !== "started" || [...this.sessions].every((one) => this.#isIdle(one)),
      );
      // Without a broker the start is not answered, and must not hold up the workers of other clients for good.
      let hasStarted = false;
      void start(isAlone).then(() => {
        hasStarted = true;
        this.#reserved.delete(job);
      });
      await until(timeoutMs, () => hasStarted);
      await until(timeoutMs, () => job.stage === "ended" || job.stage === "revoked");
      this.#pause(false);
    });
  }

  #isIdle({ jobs, handlers }: Session): boolean {
    return handlers.running === 0 && jobs.held.values().every((job) => job.stage === "waiting" || this.#reserved.has(job));
  }

  #pause(isPaused: boolean): void {
    this.isPaused = isPaused;
    for (const session of this.sessions) session.reportSoon();
  }
}

export const isolation = new Isolation();
