import { context, ROOT_CONTEXT } from "@opentelemetry/api";
import { callable, integer } from "./arguments.js";
import { describe, IndeterminateError } from "./errors.js";
import type { OpenWork } from "./gen/geminga/v1/workers.js";
import type { Received } from "./received.js";
import { now, until } from "./time.js";
import type { Transport } from "./transport.js";
import type { HandlerSlot } from "./work/handlers.js";
import { receivedOf } from "./work/held.js";
import { type Job, nameOf } from "./work/jobs.js";
import type { ConsumerOptions } from "./work/options.js";
import { Session, type Taker } from "./work/session.js";
import { ACCEPT, ACCEPT_UNAWAITED, failedAttempt, type Verb } from "./work/settles.js";

/** The most messages of a batch, and the most handlers of a worker. */
export const JOBS_MAX = 10_000;

/** Returning accepts the messages that it has not settled itself. Throwing releases them, with a backoff. */
export type Handler<Input> = (input: Input) => unknown;

/** The options of a worker. */
export interface WorkerOptions extends ConsumerOptions {
  /** The most handlers that run at once. Default: 1. */
  concurrency?: number;
  /** The time that running handlers get after `close`, and overdue ones before they count as hung. Default: 30,000. */
  stopTimeoutMs?: number;
}

/** The options of a worker for batches. */
export interface BatchWorkerOptions extends Omit<WorkerOptions, "concurrency"> {
  /** The most messages of a batch. */
  max: number;
  /** The wait for a batch to fill, from its first message. At most half of `processingTimeMaxMs` or of a remaining TTL is used. */
  waitMs: number;
}

/**
 * The checked arguments of a worker.
 * @internal
 */
export interface Plan {
  handler: Handler<Received[]>;
  size: Pick<Taker, "max" | "waitMs">;
  count: number;
  stopTimeoutMs: number;
}

/** @internal */
export function poolPlan(handler: Handler<Received>, concurrency: number, stopTimeoutMs = 30_000): Plan {
  callable("the handler", handler);
  return {
    handler: ([message]) => message && context.with(message.context, handler, undefined, message),
    size: { max: 1 },
    count: integer("concurrency", concurrency, 1, JOBS_MAX),
    stopTimeoutMs: integer("stopTimeoutMs", stopTimeoutMs, 0),
  };
}

/** @internal */
export function batchPlan(handler: Handler<Received[]>, max: number, waitMs: number, stopTimeoutMs = 30_000): Plan {
  callable("the handler", handler);
  return {
    handler: (messages) => context.with(ROOT_CONTEXT, handler, undefined, messages),
    size: { max: integer("max", max, 1, JOBS_MAX), waitMs: integer("waitMs", waitMs, 0) },
    count: 1,
    stopTimeoutMs: integer("stopTimeoutMs", stopTimeoutMs, 0),
  };
}

/** Calls a handler for the messages of a subscription, concurrently as far as their order allows. */
export class Worker {
  /** Resolves after `close`, and rejects if an error ends the worker. Unless you handle that rejection, Node ends the process. */
  readonly closed: Promise<void>;
  /** @internal */
  readonly ended = Promise.withResolvers<void>();
  readonly #stopping = Promise.withResolvers<undefined>();
  readonly #session: Session;
  readonly #handler: Handler<Received[]>;

  private constructor(session: Session, { handler, size, stopTimeoutMs }: Plan) {
    this.#session = session;
    this.#handler = handler;
    this.closed = this.#supervise(stopTimeoutMs).finally(this.ended.resolve);
    for (const slot of session.handlers.slots) {
      const taker: Taker = { ...size, deliver: (jobs) => void this.#handle(slot, taker, jobs), fail: () => {} };
      session.take(taker);
    }
  }

  /** @internal */
  static async open(transport: Transport, frame: OpenWork, plan: Plan): Promise<Worker> {
    const session = new Session(transport, frame, plan.size.waitMs === undefined ? "pool" : "batches", plan);
    await session.open();
    return new Worker(session, plan);
  }

  /** Shuts down gracefully: no handler starts, and the running ones finish and settle. So a handler must not await this. */
  close(): Promise<void> {
    this.#session.stop();
    this.#stopping.resolve(undefined);
    return this.closed;
  }

  /** Closes it. */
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
    const began = now();
    session.handlers.onStart(slot, jobs, began);
    try {
      await this.#handler(jobs.map((job) => receivedOf(session, job)));
      session.metrics.process?.time(began);
    } catch (error) {
      session.metrics.process?.time(began, error instanceof Error ? error : "_OTHER");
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
