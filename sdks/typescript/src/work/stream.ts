import {
  ClosedError,
  type GemingaError,
  IndeterminateError,
  isTransient,
  typed,
  UnavailableError,
  withLastRefusal,
} from "../errors.js";
import { type OpenWork, WorkersService, type WorkFrame, type WorkReply } from "../gen/geminga/v1/workers.js";
import type { Operation } from "../metrics.js";
import { backOff, now, within } from "../time.js";
import type { Transport } from "../transport.js";
import type { Handlers } from "./handlers.js";
import type { JobTable } from "./jobs.js";
import type { Demand, Settles } from "./settles.js";
import type { SettingWarnings } from "./warnings.js";

const SILENCE_MS = 3000;
/** The broker may still keep the place of a crashed predecessor. */
const EXISTING_CONSUMER_WAIT_MS = 2000;

interface Owner {
  readonly jobs: JobTable;
  readonly settles: Settles;
  readonly handlers: Handlers;
  readonly warnings: SettingWarnings;
  readonly metrics: { receive: Operation | undefined };
  demand(): Demand;
  /** The jobs or settles have changed. */
  dispatch(): void;
  warn(text: string): void;
}

/** Keeps a `Work` stream open, at any broker. */
export class WorkStream {
  /** Resolves with the error, if one has ended it. */
  readonly ended = Promise.withResolvers<GemingaError | undefined>();
  readonly #opened = Promise.withResolvers<void>();
  readonly #ending = new AbortController();
  #attempt = new AbortController();
  #write: ((frame: WorkFrame) => void) | undefined;
  #hasOpened = false;
  #isLeaving = false;
  #openedAt = Infinity;
  #failures = 0;
  #lastError: GemingaError | undefined;
  #silenceMsMax = SILENCE_MS;

  constructor(
    private readonly transport: Transport,
    private readonly frame: OpenWork,
    private readonly owner: Owner,
  ) {}

  async open(): Promise<void> {
    void this.#run();
    if (await within(this.transport.openTimeoutMs, this.#opened.promise)) return;
    const error = this.#lastError ?? new UnavailableError("the subscription was not opened in time: check the server's address");
    this.#end(error);
    throw error;
  }

  report(): void {
    if (!this.#write) return;
    for (const flow of this.owner.settles.report(this.owner.demand(), now())) this.#write({ flow });
    this.owner.handlers.onReported();
    if (!this.#isLeaving || this.owner.settles.unanswered > 0) return;
    this.#write({ leave: {} });
    this.#write = undefined;
  }

  /** Waits for the answers to all settles, and then gives the other jobs back. */
  async leave(): Promise<void> {
    this.#isLeaving = true;
    if (!this.#write && this.owner.jobs.held.size === 0) this.#end();
    this.report();
    if (await within(this.transport.openTimeoutMs, this.ended.promise)) return;
    const cause = this.#lastError;
    this.#end();
    throw new IndeterminateError("no broker confirmed the close, so settled messages may be redelivered", { cause });
  }

  async #run(): Promise<void> {
    const waitsUntil = now() + EXISTING_CONSUMER_WAIT_MS;
    const mayOpen = (error: GemingaError): boolean =>
      error.reason === "CONSUMER_EXISTS" ? now() < waitsUntil : isTransient(error);
    while (!this.#ending.signal.aborted) {
      const error = await this.#stream().then(() => undefined, typed);
      const hasLeft = this.#isLeaving && ((!error && !this.#write) || this.owner.jobs.held.size === 0);
      // A stream that breaks right after each open is reopened with pauses.
      if (now() - this.#openedAt > 1000) this.#failures = 0;
      [this.#write, this.#openedAt, this.#lastError] = [undefined, Infinity, error && withLastRefusal(error, this.#lastError)];
      this.owner.jobs.onBreak();
      this.owner.settles.onBreak();
      if (hasLeft) return this.#end();
      if (error && !(this.#hasOpened ? error.retry !== "never" || error.details.feature_level : mayOpen(error)))
        return this.#end(error);
      if (error) this.owner.metrics.receive?.onRetry(error);
      if (this.#failures === 6 && this.#hasOpened) this.owner.warn(`reconnecting: ${error?.message ?? "the stream has ended"}`);
      if (this.#failures++ > 0) await backOff(this.#failures, 0, this.#ending.signal);
    }
  }

  async #stream(): Promise<void> {
    this.#attempt = new AbortController();
    let [avoidServer, heardAt] = [(): void => {}, Infinity];
    try {
      await this.transport.stream(WorkersService.work, {
        silenceMsMax: this.#silenceMsMax,
        signal: this.#attempt.signal,
        onStart: (call, avoid) => {
          [this.#write, avoidServer] = [(frame) => call.write(frame), avoid];
          const state = { held: this.owner.jobs.claims(), overdueHandlers: this.owner.handlers.overdue };
          call.write({ open: { ...this.frame, ...state, streamNumber: ++this.frame.streamNumber } });
          this.report();
        },
        onReply: (reply) => {
          heardAt = now();
          if (reply.goAway) avoidServer();
          this.#onReply(reply);
        },
      });
    } finally {
      // On a slow link one large frame looks like silence, and would do so on every stream.
      if (now() - heardAt >= this.#silenceMsMax) this.#silenceMsMax = Math.min(2 * this.#silenceMsMax, 8 * SILENCE_MS);
    }
  }

  #onReply({ opened, jobs, outcomes, revoked, goAway }: WorkReply): void {
    if (opened) {
      if (opened.warning && !this.#hasOpened) this.owner.warn(opened.warning);
      [this.#hasOpened, this.frame.createAt, this.frame.createTopic] = [true, undefined, false];
      if (opened.settings) {
        this.owner.jobs.type = opened.settings.type;
        this.owner.warnings.onOpened(opened.settings);
      }
      this.#lastError = undefined;
      this.#opened.resolve();
      this.#openedAt = now();
    }
    if (jobs) {
      this.#silenceMsMax = SILENCE_MS;
      this.owner.jobs.add(jobs, now());
      this.owner.handlers.onJobs();
      this.owner.warnings.onJobs(jobs, Date.now());
    }
    if (outcomes) this.owner.settles.onOutcomes(outcomes, now());
    if (revoked) {
      this.owner.jobs.onRevoked(revoked);
      // If the broker's timer was first, the message must not come again before its handler counts as overdue.
      this.owner.handlers.sweep(now());
    }
    if (goAway) this.#attempt.abort();
    this.owner.dispatch();
    if (this.#isLeaving && outcomes) this.report();
  }

  #end(error?: GemingaError): void {
    this.#ending.abort();
    this.#attempt.abort();
    this.#write = undefined;
    this.#opened.reject(error);
    this.ended.resolve(error);
    this.owner.settles.failAll(error ?? new ClosedError("consumer"));
    this.owner.jobs.revoke([...this.owner.jobs.held.values()]);
  }
}
