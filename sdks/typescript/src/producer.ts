import { randomUUID } from "node:crypto";
import { setImmediate as nextTurn } from "node:timers/promises";
import { fullTopic, integer, known } from "./arguments.js";
import { ClosedError, type GemingaError, NotSentError, tooOld, typed } from "./errors.js";
import { MessagesService, SendRequest } from "./gen/geminga/v1/messages.js";
import { type Message, sizeOf, toWire } from "./message.js";
import { type Origin, Outbox, type Receipt } from "./outbox.js";
import { backOff, now } from "./time.js";
import type { Transport } from "./transport.js";
import { SendResult, UnobservedFailures } from "./unobserved.js";

/** Charged for a buffered message's objects. */
const OVERHEAD_BYTES = 256;
/** Longer than the 10 s for which a backlog quota may hold a batch. */
const ATTEMPT_MS_MAX = 15_000;

export interface ProducerOptions {
  /** A send fails after this time, with its retries. Default: 60,000. */
  messageTimeoutMs?: number;
  /** The buffer for messages without a receipt. Default: 64 MiB. */
  memoryBytes?: number;
}

/** Publishes to one topic. It batches concurrent sends, and retries without duplicates. */
export class Producer {
  readonly topic: string;
  /** @internal */
  readonly transport: Transport;
  /** @internal */
  readonly ended = Promise.withResolvers<void>();
  readonly #options: Required<ProducerOptions>;
  readonly #outbox: Outbox;
  readonly #unobserved: UnobservedFailures;
  readonly #isInTransaction: boolean;
  readonly #signal: AbortSignal;
  /** Set while calls are made, and resolved after each. */
  #progress: PromiseWithResolvers<void> | undefined;
  #isClosed = false;

  private constructor(transport: Transport, origin: Origin, options: Required<ProducerOptions>, signal: AbortSignal) {
    this.topic = origin.topic;
    this.transport = transport;
    this.#options = options;
    this.#outbox = new Outbox(origin);
    this.#unobserved = new UnobservedFailures(origin.topic);
    this.#isInTransaction = origin.txn !== "";
    this.#signal = signal;
  }

  /** @internal */
  get obstacle(): GemingaError | undefined {
    return this.#outbox.obstacle;
  }

  /** @internal */
  static async open(transport: Transport, name: string, options: ProducerOptions): Promise<Producer> {
    known("the producer's options", options, ["messageTimeoutMs", "memoryBytes"]);
    const messageTimeoutMs = integer("messageTimeoutMs", options.messageTimeoutMs ?? 60_000, 1);
    const memoryBytes = integer("memoryBytes", options.memoryBytes ?? 64 << 20, 1, Number.MAX_SAFE_INTEGER);
    const topic = fullTopic(name);
    const request = SendRequest.create({ topic, layoutEpoch: 1n });
    const { layoutEpoch } = await transport.idempotent(MessagesService.send, request).catch((error: GemingaError) => {
      throw error.reason === "INVALID_REQUEST" && !error.details.feature_level ? tooOld(error.message) : error;
    });
    const origin = { topic, layoutEpoch, producerName: randomUUID(), txn: "" };
    return new Producer(transport, origin, { messageTimeoutMs, memoryBytes }, transport.closed);
  }

  /** @internal */
  inTransaction(txn: string, signal: AbortSignal): Producer {
    if (this.#isClosed) throw new ClosedError("producer");
    return new Producer(this.transport, { topic: this.topic, layoutEpoch: 0n, producerName: "", txn }, this.#options, signal);
  }

  /** Buffers a copy of the message at once, and resolves when it is stored. With a full buffer it fails with `NotSentError`. */
  send(message: Message): Promise<Receipt> {
    let resolve!: (receipt: Receipt) => void;
    let fail!: (error: unknown) => void;
    const result = new SendResult((onStored, onFailed) => {
      resolve = onStored;
      fail = onFailed;
    });
    const reject = (error: unknown): void => {
      this.#unobserved.add(result, typed(error));
      fail(error);
    };
    try {
      if (this.#isClosed) throw new ClosedError("producer");
      if (this.#outbox.bytes >= this.#options.memoryBytes) throw this.#bufferIsFull();
      const [wire, deadline] = [toWire(message), now() + this.#options.messageTimeoutMs];
      this.#outbox.add({ message: wire, bytes: sizeOf(wire) + OVERHEAD_BYTES, deadline, resolve, reject });
      if (!this.#progress) void this.#run();
    } catch (error) {
      reject(error);
    }
    return result;
  }

  /** Backpressure: resolves once the buffer is at most half full. */
  async ready(): Promise<void> {
    while (this.#outbox.bytes > this.#options.memoryBytes / 2) await this.#progress?.promise;
  }

  /** Waits for all earlier sends. If some have failed whose promise nobody used, it rejects once, with the first error. */
  flush(): Promise<void> {
    return this.#unobserved.reportAfter(this.#outcomes());
  }

  /** Refuses further sends, and flushes. */
  async close(): Promise<void> {
    this.#isClosed = true;
    await this.flush().finally(this.ended.resolve);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #outcomes(): Promise<void> {
    const latest = now() + this.#options.messageTimeoutMs;
    while ((this.#outbox.oldest?.deadline ?? Infinity) <= latest) await this.#progress?.promise;
  }

  /** A send cannot wait instead: nothing would stop a loop that does not await it, so the buffer would have no bound. */
  #bufferIsFull(): NotSentError {
    const cause = this.obstacle;
    const step = this.#isInTransaction ? "await transaction.flush() between sends" : "await producer.ready() before each send";
    const text = `the producer's buffer is full, so the message was not sent: ${step}, or raise memoryBytes`;
    return new NotSentError(cause ? `${text}. Earlier sends are being retried: ${cause.message}` : text, { cause });
  }

  async #run(): Promise<void> {
    for (let failures = 0; this.#outbox.oldest; this.#progress.resolve()) {
      this.#progress = Promise.withResolvers<void>();
      await nextTurn(); // the sends of this turn of the event loop share the call
      const request = this.#outbox.next(this.#signal.aborted ? Infinity : now());
      if (!request) continue;
      const timeoutMs = Math.min(Math.max(this.#outbox.oldest.deadline - now(), 1000), ATTEMPT_MS_MAX * (failures + 1));
      const error = await this.transport.unary(MessagesService.send, request, timeoutMs).then(
        (response) => this.#outbox.onResponse(response),
        (thrown) => this.#outbox.onError(typed(thrown)),
      );
      failures = error ? failures + 1 : 0;
      if (failures === 6) this.transport.warn(`sends to ${this.topic} are being retried: ${error?.message}`);
      if (error) await backOff(failures, error.retryAfterMs, this.#signal);
    }
    this.#progress = undefined;
  }
}
