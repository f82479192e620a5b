import { context, ROOT_CONTEXT } from "@opentelemetry/api";
import { integer, unexpected } from "./arguments.js";
import { JOBS_MAX } from "./consumer.js";
import { describe, IndeterminateError } from "./errors.js";
import { Received } from "./received.js";
import { now, until } from "./time.js";
import type { Transport } from "./transport.js";
import type { HandlerSlot } from "./work/handlers.js";
import { type Job, nameOf } from "./work/jobs.js";
import { type ConsumerOptions, openFrame } from "./work/options.js";
import { Session, type Taker } from "./work/session.js";
import { ACCEPT, ACCEPT_UNAWAITED, failedAttempt, type Verb } from "./work/settles.js";

/** Returning accepts the messages that it has not settled itself. Throwing releases them, with a backoff. */
export type Handler<Input> = (input: Input) => unknown;

export interface WorkerOptions extends ConsumerOptions {
  /** The most handlers that run at once. Default: 1. */
  concurrency?: number;
  /** The time that running handlers get after `close`, and overdue ones before they count as hung. Default: 30,000. */
  stopTimeoutMs?: number;
}

export interface BatchWorkerOptions extends Omit<WorkerOptions, "concurrency"> {
  /** The most messages of a batch. */
  max: number;
  /** The wait for a batch to fill, from its first message. At most half of `processingMsMax` or of a remaining TTL is used. */
  waitMs: number;
}

type Target = [transport: Transport, topic: string, subscription: string];

/** Calls a handler for the messages of a subscription, concurrently as far as their order allows. */
export class Worker {
  /** Resolves after `close`, and rejects if an error ends the worker. Unless you handle that rejection, Node ends the process. */
  readonly closed: Promise<void>;
  /** @internal */
  readonly ended = Promise.withResolvers<void>();
  readonly #stopping = Promise.withResolvers<undefined>();
  readonly #session: Session;
  readonly #handler: Handler<Received[]>;

  private constructor(
    session: Session,
    handler: Handler<Received[]>,
    size: Pick<Taker, "max" | "waitMs">,
    stopTimeoutMs: number,
  ) {
    this.#session = session;
    this.#handler = handler;
    this.closed = this.#supervise(stopTimeoutMs).finally(this.ended.resolve);
    for (const slot of session.handlers.slots) {
      const taker: Taker = { ...size, deliver: (jobs) => void this.#handle(slot, taker, jobs), fail: () => {} };
      session.take(taker);
    }
  }

  /** @internal */
  static async pool(target: Target, handler: Handler<Received>, { concurrency = 1, ...options }: WorkerOptions): Promise<Worker> {
    if (typeof handler !== "function") throw unexpected("the handler", handler, "a function");
    const traced = ([message]: Received[]): unknown => message && context.with(message.context, handler, undefined, message);
    return Worker.#open(target, traced, { max: 1, count: integer("concurrency", concurrency, 1, JOBS_MAX) }, options);
  }

  /** @internal */
  static async batches(target: Target, handler: Handler<Received[]>, given: BatchWorkerOptions): Promise<Worker> {
    if (typeof handler !== "function") throw unexpected("the handler", handler, "a function");
    const { max, waitMs, ...options } = { ...given };
    const size = { max: integer("max", max, 1, JOBS_MAX), waitMs: integer("waitMs", waitMs, 0), count: 1 };
    return Worker.#open(target, (messages) => context.with(ROOT_CONTEXT, handler, undefined, messages), size, options);
  }

  static async #open(
    [transport, topic, subscription]: Target,
    handler: Handler<Received[]>,
    { count, ...size }: { max: number; waitMs?: number; count: number },
    { stopTimeoutMs = 30_000, ...options }: WorkerOptions,
  ): Promise<Worker> {
    integer("stopTimeoutMs", stopTimeoutMs, 0);
    const session = new Session(
      transport,
      openFrame(topic, subscription, options),
      size.waitMs === undefined ? "pool" : "batches",
      { count, stopTimeoutMs },
    );
    await session.open();
    return new Worker(session, handler, size, stopTimeoutMs);
  }

  /** Shuts down gracefully: no handler starts, and the running ones finish and settle. So a handler must not await this. */
  close(): Promise<void> {
    this.#session.stop();
    this.#stopping.resolve(undefined);
    return this.closed;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #supervise(stopTimeoutMs: number): Promise<void> {
    const { stream, handlers } = this.#session;
    await Promise.race([this.#stopping.promise, stream.ended.promise, handlers.failed.promise]);
    this.#session.stop();
    if (handlers.failure) this.#session.warn(handlers.failure.message);
    const hasFinished = await until(stopTimeoutMs, () => handlers.isDrained);
    await stream.leave().catch((error) => Promise.reject(handlers.failure ?? error));
    const error = handlers.failure ?? (await stream.ended.promise);
    if (error) throw error;
    if (!hasFinished)
      throw new IndeterminateError(`handlers outlasted stopTimeoutMs (${stopTimeoutMs}): their messages are redelivered`);
  }

  async #handle(slot: HandlerSlot, taker: Taker, jobs: Job[]): Promise<void> {
    const session = this.#session;
    // The broker waits for the settle of a suspect.
    let verb: Verb = jobs.some(({ delivery }) => delivery.lot || delivery.isolationMs) ? ACCEPT : ACCEPT_UNAWAITED;
    session.handlers.onStart(slot, jobs, now());
    try {
      await this.#handler(jobs.map((job) => new Received(session, job)));
    } catch (error) {
      const text = (error instanceof Error && error.stack) || describe(error);
      if (slot.state === "running") session.warn(`the handler failed at ${nameOf(jobs)}: ${text}`);
      verb = failedAttempt(describe(error));
    }
    slot.hasReturned = true;
    while (slot.postponedAborts.length > 0)
      await Promise.all(slot.postponedAborts.splice(0).map((abort) => abort(verb.fields?.reason)));
    if (slot.state === "running" && verb.name === "accept" && jobs.some((job) => job.stage === "revoked"))
      session.warn("a handler's message was revoked, as after an abort or a lost connection, and may come again");
    session.handlers.onEnd(slot);
    for (const job of jobs) if (job.stage === "started") session.settle(job, verb, session.logFailure);
    session.take(taker);
  }
}
