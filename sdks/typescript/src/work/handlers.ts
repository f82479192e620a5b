// Finds a pool's overdue and hung handlers, without I/O. docs/clients/workers.md has the rules.
import { type GemingaError, IndeterminateError, NotHeldError } from "../errors.js";
import { SubscriptionType } from "../gen/geminga/v1/common.js";
import { type Job, type JobTable, nameOf } from "./jobs.js";
import { failedAttempt, type Verb } from "./settles.js";

export const SWEEP_MS = 100;
/** Even with a shorter stop timeout, a cancelled handler needs time to end. */
const HUNG_MS_MIN = 1000;
const STILL_HANGS = failedAttempt("the handler of an earlier attempt still hangs");
const NO_JOBS: readonly Job[] = [];

/** One handler of a pool. All its calls reuse it. */
export class HandlerSlot {
  state: "idle" | "running" | "overdue" | "hung" = "idle";
  jobs = NO_JOBS;
  dueAt = Infinity;
  /** The broker counts from the first job's start, which for a batch is before the handler's. */
  brokerDueAt = Infinity;
  overdueMs = 0;
  /** The handler has returned, and the pool ends its transactions. That time is not the handler's. */
  hasReturned = false;
  /** The aborts of disposed transactions, which wait for the handler's error as their reason. */
  readonly postponedAborts: ((reason?: string) => Promise<void>)[] = [];
}

interface Owner {
  readonly jobs: JobTable;
  readonly stopped: GemingaError | undefined;
  settle(job: Job, verb: Verb): void;
  warn(text: string): void;
}

export interface PoolLimits {
  count: number;
  stopTimeoutMs: number;
}

export class Handlers {
  readonly slots: readonly HandlerSlot[];
  /** Resolves when hung handlers leave the pool no way to go on. */
  readonly failed = Promise.withResolvers<void>();
  failure: GemingaError | undefined;
  /** Also those whose job is settled or revoked. */
  running = 0;
  readonly #limitMs: number;
  readonly #hungMs: number;
  readonly #hung = new Set<HandlerSlot>();
  #overdue = 0;
  #overdueSinceReport = 0;
  #sweptAt = 0;

  constructor(
    private readonly owner: Owner,
    processingMsMax: number,
    { count, stopTimeoutMs }: PoolLimits,
  ) {
    this.slots = Array.from({ length: count }, () => new HandlerSlot());
    this.#limitMs = processingMsMax || Infinity;
    this.#hungMs = Math.max(stopTimeoutMs, HUNG_MS_MIN);
  }

  /** The handlers that are overdue, or have been since the last report. */
  get overdue(): number {
    return this.#overdueSinceReport;
  }

  /** No handler runs that is worth waiting for. */
  get isDrained(): boolean {
    return this.running === this.#hung.size;
  }

  onReported(): void {
    this.#overdueSinceReport = this.#overdue;
  }

  onStart(slot: HandlerSlot, jobs: readonly Job[], now: number): void {
    this.running++;
    slot.state = "running";
    slot.hasReturned = false;
    slot.jobs = jobs;
    slot.dueAt = now + this.#limitMs;
    slot.brokerDueAt = (jobs[0]?.startedAt ?? now) + this.#limitMs;
    for (const job of jobs) {
      job.handler = slot;
      this.owner.jobs.onHandlerStart(job);
    }
  }

  onEnd(slot: HandlerSlot): void {
    this.running--;
    if (slot.state !== "running") {
      this.#overdue--;
      this.#hung.delete(slot);
    }
    for (const job of slot.jobs) {
      job.handler = undefined;
      this.owner.jobs.onHandlerEnd(job);
    }
    slot.state = "idle";
    slot.jobs = NO_JOBS;
  }

  /** A batch's handler has as long as the message that has the most time. */
  onExtend({ handler: slot, stage }: Job, ms: number, now: number): void {
    if (!slot || stage !== "started") return;
    slot.dueAt = Math.max(now + Math.max(this.#limitMs, ms), slot.jobs.length > 1 ? slot.dueAt : 0);
    slot.brokerDueAt = Infinity;
  }

  sweep(now: number): void {
    // A pause of the whole process is not held against an overdue handler.
    const elapsedMs = Math.min(now - this.#sweptAt, 5 * SWEEP_MS);
    this.#sweptAt = now;
    for (const slot of this.slots) {
      if (slot.hasReturned) continue;
      if (slot.state === "overdue") {
        slot.overdueMs += elapsedMs;
        if (slot.overdueMs >= this.#hungMs) this.#onHung(slot);
      } else if (slot.state === "running" && now >= (slot.jobs[0]?.stage === "revoked" ? slot.brokerDueAt : slot.dueAt)) {
        this.#onOverdue(slot);
      }
    }
  }

  /** Deals with the new jobs that would wait for a hung handler. */
  onJobs(): void {
    if (this.#hung.size === 0 || this.owner.stopped) return;
    const table = this.owner.jobs;
    for (const slot of this.#hung) {
      for (const job of table.waitingFor(slot.jobs)) {
        if (table.type !== SubscriptionType.SHARED) {
          this.#fail("a hung handler blocks messages that no other worker takes");
        } else {
          table.start(job, this.#sweptAt);
          this.owner.settle(job, STILL_HANGS);
        }
      }
    }
  }

  #onOverdue(slot: HandlerSlot): void {
    slot.state = "overdue";
    slot.overdueMs = 0;
    this.#overdue++;
    this.#overdueSinceReport++;
    const reason = `the handler did not finish within ${this.#limitMs / 1000} s`;
    const release = failedAttempt(reason);
    for (const job of slot.jobs) {
      job.overdue = reason;
      this.owner.settle(job, release);
    }
    this.owner.warn(`${reason} at ${nameOf(slot.jobs)}, so its signal is aborted: raise processingTimeMaxMs if it needs longer`);
    for (const job of slot.jobs) job.abortTransaction?.(reason);
    for (const job of slot.jobs) job.revocation?.abort(new NotHeldError());
  }

  #onHung(slot: HandlerSlot): void {
    slot.state = "hung";
    this.#hung.add(slot);
    this.owner.warn(`the handler at ${nameOf(slot.jobs)} hangs: pass message.signal to the calls that it waits for`);
    if (this.#hung.size === this.slots.length) this.#fail("all handlers hang");
  }

  #fail(cause: string): void {
    if (this.owner.stopped) return;
    const names = [...this.#hung].slice(0, 10).map((slot) => nameOf(slot.jobs));
    this.failure ??= new IndeterminateError(`the worker has ended because ${cause} (${names.join("; ")}): restart the process`);
    this.failed.resolve();
  }
}
