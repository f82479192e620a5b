import { integer, known } from "./arguments.js";
import { ClosedError } from "./errors.js";
import { Received } from "./received.js";
import type { Job } from "./work/jobs.js";
import type { Session, Taker } from "./work/session.js";

/** The most messages of a batch, and the most handlers of a worker. */
export const JOBS_MAX = 10_000;

export interface ReceiveOptions {
  /** Ends the wait with its reason, and loses no message. For a timeout, use `AbortSignal.timeout`. */
  signal?: AbortSignal;
}

/** Receives the messages of a subscription. The application settles each. */
export class Consumer implements AsyncIterable<Received> {
  readonly #session: Session;
  #closing: Promise<void> | undefined;

  /** @internal */
  constructor(session: Session) {
    this.#session = session;
  }

  async receive(options: ReceiveOptions = {}): Promise<Received> {
    const [job] = await this.#take({ max: 1 }, options);
    return new Received(this.#session, job as Job);
  }

  /** Waits for a message, and then up to `waitMs` for more. If the signal aborts meanwhile, it returns those that it has. */
  async receiveBatch(max: number, waitMs: number, options: ReceiveOptions = {}): Promise<Received[]> {
    const jobs = await this.#take({ max: integer("max", max, 1, JOBS_MAX), waitMs: integer("waitMs", waitMs, 0) }, options);
    return jobs.map((job) => new Received(this.#session, job));
  }

  /** Receives until `stop` or `close`. */
  async *[Symbol.asyncIterator](): AsyncGenerator<Received, void> {
    try {
      for (;;) yield await this.receive();
    } catch (error) {
      if (!(error instanceof ClosedError)) throw error;
    }
  }

  /** Ends a loop after its current message, which can still be settled. `receive` fails with `ClosedError` from now on. */
  stop(): void {
    this.#session.stop();
  }

  /** Waits for the settles so far. Unsettled messages are redelivered without counting an attempt. */
  close(): Promise<void> {
    this.stop();
    this.#closing ??= this.#session.stream.leave();
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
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
