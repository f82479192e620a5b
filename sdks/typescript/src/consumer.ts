import { addAbortListener } from "node:events";
import { integer, known } from "./arguments.js";
import { ClosedError, invalid } from "./errors.js";
import type { OpenWork } from "./gen/geminga/v1/workers.js";
import type { Received } from "./received.js";
import { receivedOf } from "./work/held.js";
import type { Job } from "./work/jobs.js";
import { newInstance } from "./work/options.js";
import type { Session, Taker } from "./work/session.js";
import { batchPlan, type Handler, JOBS_MAX, type Plan, poolPlan, type Worker } from "./worker.js";

/** The options of a wait for messages. */
export interface ReceiveOptions {
  /** Ends the wait with its reason, and loses no message. For a timeout, use `AbortSignal.timeout`. */
  signal?: AbortSignal;
}

/** The options of a pool of handlers. */
export interface RunOptions {
  /** The most handlers that run at once. Default: 16. */
  concurrency?: number;
  /** The time that running handlers get after a stop, and overdue ones before they count as hung. Default: 30,000. */
  stopTimeoutMs?: number;
  /** Stops the consumer. */
  signal?: AbortSignal;
}

/** The options of a handler for batches. */
export interface RunBatchesOptions extends Omit<RunOptions, "concurrency"> {
  /** The most messages of a batch. */
  max: number;
  /** The wait for a batch to fill, from its first message. */
  waitMs: number;
}

/** Receives the messages of a subscription. The application settles each, or lets `run` do so. */
export class Consumer implements AsyncIterable<Received> {
  readonly #session: Session;
  readonly #openWorker: (frame: OpenWork, plan: Plan) => Promise<Worker>;
  #closing: Promise<void> | undefined;
  #running: Promise<void> | undefined;
  readonly #stopping = Promise.withResolvers<void>();
  #isStopped = false;

  /** @internal */
  constructor(session: Session, openWorker: (frame: OpenWork, plan: Plan) => Promise<Worker>) {
    this.#session = session;
    this.#openWorker = openWorker;
  }

  /**
   * Runs a pool of handlers until the consumer is stopped, and closes it. Each runs in the OpenTelemetry context of its message.
   * Messages that `receive` has returned and that are not settled come again.
   */
  async run(handler: Handler<Received>, options: RunOptions = {}): Promise<void> {
    const { concurrency = 16, stopTimeoutMs, signal } = known("the options", options, ["concurrency", "stopTimeoutMs", "signal"]);
    return this.#run(poolPlan(handler, concurrency, stopTimeoutMs), signal);
  }

  /** Like `run`, with one batch at a time. */
  async runBatches(handler: Handler<Received[]>, options: RunBatchesOptions): Promise<void> {
    const { max, waitMs, stopTimeoutMs, signal } = known("the options", options, ["max", "waitMs", "stopTimeoutMs", "signal"]);
    return this.#run(batchPlan(handler, max, waitMs, stopTimeoutMs), signal);
  }

  /** Waits for the next message. */
  async receive(options: ReceiveOptions = {}): Promise<Received> {
    const [job] = await this.#take({ max: 1 }, options);
    return receivedOf(this.#session, job as Job);
  }

  /** Waits for a message, and then up to `waitMs` for more. If the signal aborts meanwhile, it returns those that it has. */
  async receiveBatch(max: number, waitMs: number, options: ReceiveOptions = {}): Promise<Received[]> {
    const jobs = await this.#take({ max: integer("max", max, 1, JOBS_MAX), waitMs: integer("waitMs", waitMs, 0) }, options);
    return jobs.map((job) => receivedOf(this.#session, job));
  }

  /** Receives until `stop` or `close`. */
  async *[Symbol.asyncIterator](): AsyncGenerator<Received, void> {
    try {
      for (;;) yield await this.receive();
    } catch (error) {
      if (!(error instanceof ClosedError)) throw error;
    }
  }

  /** Ends a loop after its current message, which can still be settled, or shuts `run` down gracefully. `receive` fails with `ClosedError` from now on. */
  stop(): void {
    this.#isStopped = true;
    this.#stopping.resolve();
    this.#session.stop();
  }

  /** Waits for the settles so far, and for the handlers of `run`. Unsettled messages are redelivered without counting an attempt. */
  close(): Promise<void> {
    this.stop();
    this.#closing ??= this.#running?.catch(() => {}) ?? this.#session.stream.leave(); // `run` reports its own error
    return this.#closing;
  }

  /** Closes it. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #run(plan: Plan, signal: AbortSignal | undefined): Promise<void> {
    if (this.#running) throw invalid("run was called before: open another consumer");
    using _listener = signal && addAbortListener(signal, () => this.stop());
    if (this.#isStopped) return await this.close();
    this.#running = this.#work(plan);
    await this.#running;
  }

  /** The broker orders the jobs of a pool otherwise than those of a loop, so the pool needs a stream of its own. */
  async #work(plan: Plan): Promise<void> {
    const session = this.#session;
    session.stop(invalid("this consumer runs handlers: open another one to receive"));
    await session.stream.leave();
    const error = await session.stream.ended.promise;
    if (error) throw error;
    if (this.#isStopped) return;
    const worker = await this.#openWorker({ ...session.frame, instance: newInstance(), streamNumber: 0n }, plan).catch(
      (thrown) => {
        if (!(thrown instanceof ClosedError)) throw thrown;
      },
    );
    void this.#stopping.promise.then(() => worker?.close()).catch(() => {}); // the same error follows
    await worker?.closed;
  }

  #take(size: Pick<Taker, "max" | "waitMs">, options: ReceiveOptions): Promise<Job[]> {
    const { signal } = known("the options", options, ["signal"]);
    let cancel = (): void => {};
    const taken = new Promise<Job[]>((deliver, fail) => {
      const taker = { ...size, deliver, fail };
      cancel = () => this.#session.cancel(taker, signal?.reason);
      signal?.throwIfAborted();
      signal?.addEventListener("abort", cancel);
      this.#session.take(taker);
    });
    return signal ? taken.finally(() => signal.removeEventListener("abort", cancel)) : taken;
  }
}
