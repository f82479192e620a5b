import { ClosedError, type GemingaError } from "../errors.js";
import type { OpenWork } from "../gen/geminga/v1/workers.js";
import { type Operation, operation } from "../metrics.js";
import { now } from "../time.js";
import type { Transport } from "../transport.js";
import { Handlers, type PoolLimits, SWEEP_MS } from "./handlers.js";
import { isolation } from "./isolation.js";
import { type Job, JobTable } from "./jobs.js";
import { type Demand, GIVE_BACK, type OnOutcome, Settles, type Verb } from "./settles.js";
import { WorkStream } from "./stream.js";
import { SettingWarnings } from "./warnings.js";

/** A cancelled `receive` still asks for a job for this long, so that polling works. */
const POLL_MS = 5000;
/** Handlers that never wait for I/O yield to the event loop after this time. */
const TURN_MS = 5;
const TICK_MS = 50;
const HEARTBEAT_MS = 1000;
/** Heartbeats are due at multiples of this, so that those of a process's workers share a write. */
const HEARTBEAT_STEP_MS = 250;

/** An idle handler, or a waiting `receive` call. */
export interface Taker {
  readonly max: number;
  /** Set for a batch. */
  readonly waitMs?: number;
  deliver(jobs: Job[]): void;
  fail(error: unknown): void;
}

/** Gives a subscription's jobs to takers, in their order. */
export class Session {
  readonly jobs: JobTable;
  readonly settles: Settles;
  readonly stream: WorkStream;
  readonly handlers: Handlers;
  readonly warnings: SettingWarnings;
  readonly metrics: Record<"receive" | "process" | "settle", Operation | undefined>;
  /** Set once no job starts any more. */
  stopped: GemingaError | undefined;
  readonly #takers: Taker[] = [];
  /** Takers that wait for a suspect's turn. */
  readonly #reserved = new Map<Taker, Job>();
  /** The jobs for the first taker. */
  #batch: Job[] = [];
  #batchTimer: NodeJS.Timeout | undefined;
  #batchEndsAt = Infinity;
  #tick: NodeJS.Timeout | undefined;
  #heartbeat: NodeJS.Timeout | undefined;
  #pollUntil = 0;
  /** Finite while a report is scheduled. */
  #yieldAt = Infinity;
  #isDispatching = false;
  /** The jobs that takers have got since the last report. */
  #delivered = 0;
  #lastFailure: GemingaError | undefined;

  constructor(
    readonly transport: Transport,
    readonly frame: OpenWork,
    private readonly mode: "receive" | "pool" | "batches",
    pool: PoolLimits = { count: 0, stopTimeoutMs: 0 },
  ) {
    frame.serial = mode !== "receive";
    // One batch runs at a time, so a started and unsettled job is in the batch that its follower joins.
    this.jobs = new JobTable(mode === "pool");
    this.settles = new Settles(this.jobs, frame.serial);
    this.handlers = new Handlers(this, Number(frame.processingMsMax), pool);
    this.warnings = new SettingWarnings(frame, pool.count, (text) => this.warn(text));
    const measured = (name: keyof Session["metrics"]): Operation | undefined => operation(name, frame.topic, frame.subscription);
    this.metrics = { receive: measured("receive"), process: measured("process"), settle: measured("settle") };
    this.stream = new WorkStream(transport, frame, this);
  }

  open(): Promise<void> {
    this.#scheduleHeartbeat(now());
    const sweeps = this.mode === "receive" ? undefined : setInterval(() => this.handlers.sweep(now()), SWEEP_MS);
    isolation.sessions.add(this);
    void this.stream.ended.promise.then((error) => {
      clearTimeout(this.#heartbeat);
      clearInterval(sweeps);
      isolation.sessions.delete(this);
      this.stop(error);
    });
    return this.stream.open();
  }

  take(taker: Taker): void {
    if (this.stopped) taker.fail(this.stopped);
    else this.#takers.push(taker);
    this.reportSoon();
    this.dispatch();
  }

  /** Ends a taker's wait. It gets the jobs that it has gathered, or else fails with the reason. */
  cancel(taker: Taker, reason: unknown): void {
    if (this.#takers[0] === taker) this.#deliverBatch();
    const [place, suspect] = [this.#takers.indexOf(taker), this.#reserved.get(taker)];
    if (place < 0 && !suspect) return;
    if (place >= 0) this.#takers.splice(place, 1);
    if (suspect) this.settle(suspect, GIVE_BACK);
    this.#reserved.delete(taker);
    this.#pollUntil = now() + POLL_MS;
    this.reportSoon();
    taker.fail(reason);
  }

  settle(job: Job, verb: Verb, onOutcome?: OnOutcome): void {
    this.settles.add(job, verb, onOutcome);
    this.reportSoon();
  }

  /** Starts no more jobs. The application can still settle those that it has. */
  stop(cause: GemingaError = new ClosedError("consumer")): void {
    this.stopped ??= cause;
    for (const job of this.#batch) this.settle(job, GIVE_BACK);
    for (const taker of [...this.#takers, ...this.#reserved.keys()]) this.cancel(taker, this.stopped);
    this.reportSoon();
  }

  demand(): Demand {
    const places = this.#takers.reduce((sum, taker) => sum + taker.max, -this.#batch.length);
    const isHalted = this.stopped !== undefined || isolation.isPaused;
    return {
      // The broker believes that blocked jobs fill handlers.
      free: isHalted ? 0 : (places && places + this.jobs.blocked.size) || Number(now() < this.#pollUntil),
      batch: this.mode === "batches" || this.#takers[0]?.waitMs !== undefined,
      stopping: this.stopped !== undefined,
      flush: isHalted,
      overdueHandlers: this.handlers.overdue,
    };
  }

  /** The changes of one turn of the event loop share a report. */
  reportSoon(): void {
    if (this.#yieldAt < Infinity) return;
    this.#yieldAt = now() + TURN_MS;
    setImmediate(() => {
      this.#yieldAt = Infinity;
      if (this.stopped) this.jobs.returnOverdue(Infinity);
      this.metrics.receive?.count(this.#delivered);
      this.#delivered = 0;
      this.stream.report();
      this.dispatch();
    });
  }

  dispatch(): void {
    if (this.#isDispatching) return;
    this.#isDispatching = true;
    const blocked = this.jobs.blocked.size;
    while (this.#takers[0] && !isolation.isPaused && this.#serve(this.#takers[0], now()));
    this.#isDispatching = false;
    const isReceiving = this.mode === "receive" && this.#takers[0] && this.#takers[0].waitMs === undefined;
    if (isReceiving && this.#reserved.size === 0 && this.jobs.waitsForSettles) this.warnings.onReceiveStalled();
    if (this.jobs.blocked.size > blocked) this.reportSoon();
    if (this.#tick || !(this.jobs.hasWaiting || this.#hasNews)) return;
    this.#tick = setTimeout(() => {
      this.#tick = undefined;
      this.jobs.returnOverdue(this.stopped ? Infinity : now());
      if (this.#hasNews) this.reportSoon();
      else this.dispatch();
    }, TICK_MS).unref();
  }

  warn(text: string): void {
    this.transport.warn(`subscription ${this.frame.subscription} of ${this.frame.topic}: ${text}`);
  }

  /** Logs a failure once, also if it is that of many merged settles. */
  readonly logFailure: OnOutcome = (error) => {
    if (error && error !== this.#lastFailure) this.warn(`a settle failed: ${error.message}`);
    this.#lastFailure = error;
  };

  get #hasNews(): boolean {
    return this.jobs.returned.length + this.settles.unsent > 0;
  }

  #scheduleHeartbeat(lastAt: number): void {
    const dueAt = lastAt - (lastAt % HEARTBEAT_STEP_MS) + HEARTBEAT_MS;
    this.#heartbeat = setTimeout(() => {
      this.reportSoon();
      // A timer can fire a little early.
      this.#scheduleHeartbeat(Math.max(dueAt, now()));
    }, dueAt - now());
  }

  /** Takes one step for the first taker. False: it has to wait. */
  #serve(taker: Taker, time: number): boolean {
    if (time >= this.#yieldAt && this.#batch.length === 0) return false;
    const job = this.jobs.peek(time);
    if (this.#batch.length > 0 && (job ? job.delivery.isolationMs > 0 : this.jobs.endsBatch)) {
      this.#deliverBatch();
      return true;
    }
    if (!job) return false;
    this.jobs.start(job, time);
    this.#pollUntil = 0;
    this.reportSoon();
    if (job.delivery.isolationMs > 0) this.#isolate(taker, job);
    else if (this.#batch.push(job) === taker.max) this.#deliverBatch();
    else this.#limitWait(taker, job, time);
    return true;
  }

  /** A batch's wait uses at most half of the time that a job has left, to be processed or to live. */
  #limitWait({ waitMs = 0 }: Taker, job: Job, time: number): void {
    const ms = Math.min(waitMs, (Number(this.frame.processingMsMax) || Infinity) / 2, (job.expiresAt - time) / 2);
    if (time + ms >= this.#batchEndsAt) return;
    clearTimeout(this.#batchTimer);
    [this.#batchTimer, this.#batchEndsAt] = [setTimeout(() => this.#deliverBatch(), ms), time + ms];
  }

  #deliverBatch(): void {
    clearTimeout(this.#batchTimer);
    const jobs = this.#stillValid(this.#batch);
    [this.#batch, this.#batchEndsAt] = [[], Infinity];
    this.reportSoon();
    this.#delivered += jobs.length;
    if (jobs.length > 0) this.#takers.shift()?.deliver(jobs);
  }

  /** Gives back the jobs that have expired since their start, or that follow a failed one. */
  #stillValid(jobs: Job[]): Job[] {
    return jobs.filter((job) => {
      if (job.order === "failed" || (job.expiresAt < Infinity && job.expiresAt <= now())) this.settle(job, GIVE_BACK);
      return job.stage === "started";
    });
  }

  #isolate(taker: Taker, job: Job): void {
    this.#takers.shift();
    this.#reserved.set(taker, job);
    isolation.run(job, async (isolated) => {
      const refusal = await new Promise((resolve) => this.settle(job, { name: "started", fields: { isolated } }, resolve));
      if (!this.#reserved.delete(taker)) return;
      if (refusal) this.settle(job, GIVE_BACK);
      if (this.#stillValid([job]).length === 0) return this.take(taker);
      this.#delivered++;
      taker.deliver([job]);
    });
  }
}
