import { randomUUID } from "node:crypto";
import { setImmediate as nextTurn } from "node:timers/promises";
import { fullTopic, integer, known, unexpected } from "./arguments.js";
import { type Compression, Compressor } from "./compression.js";
import { ClosedError, type GemingaError, invalid, NotSentError, tooOld, typed, withNote } from "./errors.js";
import { MessagesService, SendRequest, type Message as WireMessage } from "./gen/geminga/v1/messages.js";
import { type Message, sizeOf, toWire } from "./message.js";
import { type Operation, operation } from "./metrics.js";
import { type Origin, Outbox, type Receipt } from "./outbox.js";
import { backOff, now } from "./time.js";
import type { Transport } from "./transport.js";
import { SendResult, UnobservedFailures } from "./unobserved.js";

/** Charged for a buffered message's objects. */
const OVERHEAD_BYTES = 256;
/** Longer than the 10 s for which a backlog quota may hold a batch. */
const ATTEMPT_MS_MAX = 15_000;

/** The options of a producer. */
export interface ProducerOptions {
  /** A send fails after this time, with its retries. Default: 120,000. */
  messageTimeoutMs?: number;
  /** The buffer for messages without a receipt. Default: 64 MiB. */
  memoryBytes?: number;
  /** Once this producer has stored in a segment, that one refuses earlier producers of the name. Not for transactions. */
  name?: string;
  /** `lz4` needs the package `lz4-napi`. Default: none. */
  compression?: Compression;
}

/** A producer shares them with those of its transactions. */
interface Settings {
  messageTimeoutMs: number;
  memoryBytes: number;
  name: string | undefined;
  compressor: Compressor | undefined;
  metrics: Operation | undefined;
}

/** Publishes to one topic. It batches concurrent sends, and retries without duplicates. */
export class Producer {
  /** The topic's full name. */
  readonly topic: string;
  /** @internal */
  readonly transport: Transport;
  /** @internal */
  readonly ended = Promise.withResolvers<void>();
  readonly #options: Settings;
  readonly #outbox: Outbox;
  readonly #unobserved: UnobservedFailures;
  readonly #isInTransaction: boolean;
  readonly #signal: AbortSignal;
  /** Set while calls are made, and resolved after each. */
  #progress: PromiseWithResolvers<void> | undefined;
  #isClosed = false;

  private constructor(transport: Transport, origin: Origin, options: Settings, signal: AbortSignal, nextSequence?: bigint) {
    this.topic = origin.topic;
    this.transport = transport;
    this.#options = options;
    this.#outbox = new Outbox(origin, nextSequence);
    this.#unobserved = new UnobservedFailures(origin.topic);
    this.#isInTransaction = origin.txn !== "";
    this.#signal = signal;
  }

  /** @internal */
  get obstacle(): GemingaError | undefined {
    return this.#outbox.obstacle;
  }

  /** @internal */
  static async open(transport: Transport, topicName: string, options: ProducerOptions): Promise<Producer> {
    const { name, compression } = known("the producer's options", options, [
      "messageTimeoutMs",
      "memoryBytes",
      "name",
      "compression",
    ]);
    const messageTimeoutMs = integer("messageTimeoutMs", options.messageTimeoutMs ?? 120_000, 1);
    const memoryBytes = integer("memoryBytes", options.memoryBytes ?? 64 << 20, 1, Number.MAX_SAFE_INTEGER);
    if (name !== undefined && (typeof name !== "string" || !name)) throw unexpected("name", name, "a string that is not empty");
    const topic = fullTopic(topicName);
    const compressor = compression === undefined ? undefined : await Compressor.load(compression);
    const request = SendRequest.create({ topic, layoutEpoch: 1n, producerName: name });
    const opened = await transport.idempotent(MessagesService.send, request).catch((error: GemingaError) => {
      if (error.reason !== "INVALID_REQUEST" || error.details.feature_level) throw error;
      throw name ? withNote(error, "a named producer needs Geminga 0.5.0") : tooOld(error.message);
    });
    compressor?.onResponse(opened);
    const origin = { topic, layoutEpoch: opened.layoutEpoch, producerName: name ?? randomUUID(), txn: "" };
    const settings = { messageTimeoutMs, memoryBytes, name, compressor, metrics: operation("send", topic) };
    const producer = new Producer(transport, origin, settings, transport.closed, name ? opened.nextSequence : undefined);
    void producer.ended.promise.then(settings.metrics?.observe(producer.#outbox, memoryBytes));
    return producer;
  }

  /** @internal */
  inTransaction(txn: string, signal: AbortSignal): Producer {
    if (this.#isClosed) throw new ClosedError("producer");
    if (this.#options.name) throw invalid("a named producer cannot send in a transaction: use one without a name");
    return new Producer(this.transport, { topic: this.topic, layoutEpoch: 0n, producerName: "", txn }, this.#options, signal);
  }

  /** Buffers a copy of the message at once, and resolves when it is stored. With a full buffer it fails with `NotSentError`. */
  send(message: Message): Promise<Receipt> {
    return this.enqueue(message, toWire);
  }

  /** @internal */
  enqueue<Input>(input: Input, encode: (input: Input) => WireMessage): Promise<Receipt> {
    let resolve!: (receipt: Receipt) => void;
    let fail!: (error: unknown) => void;
    const result = new SendResult((onStored, onFailed) => {
      resolve = onStored;
      fail = onFailed;
    });
    const reject = (error: unknown): void => {
      this.#options.metrics?.count(1, typed(error));
      this.#unobserved.add(result, typed(error));
      fail(error);
    };
    try {
      if (this.#isClosed) throw new ClosedError("producer");
      if (this.#outbox.fenced) throw this.#outbox.fenced;
      if (this.#outbox.bytes >= this.#options.memoryBytes) throw this.#bufferIsFull();
      const [wire, deadline] = [encode(input), now() + this.#options.messageTimeoutMs];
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

  /** Closes it. */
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
    const { metrics } = this.#options;
    const stopObserving = this.#isInTransaction ? metrics?.observe(this.#outbox, 0) : undefined;
    for (let failures = 0; this.#outbox.oldest; this.#progress.resolve()) {
      this.#progress = Promise.withResolvers<void>();
      await nextTurn(); // the sends of this turn of the event loop share the call
      const request = this.#outbox.next(this.#signal.aborted ? Infinity : now());
      if (!request) continue;
      const timeoutMs = Math.min(Math.max(this.#outbox.oldest.deadline - now(), 1000), ATTEMPT_MS_MAX * (failures + 1));
      const error = await this.#attempt(request, timeoutMs);
      failures = error ? failures + 1 : 0;
      if (!error) continue;
      metrics?.onRetry(error);
      if (failures === 6) this.transport.warn(`sends to ${this.topic} are being retried: ${error.message}`);
      await backOff(failures, error.retryAfterMs, this.#signal);
    }
    stopObserving?.();
    this.#progress = undefined;
  }

  /** Returns the error if the next call should wait. */
  async #attempt(request: SendRequest, timeoutMs: number): Promise<GemingaError | undefined> {
    const [{ compressor, metrics }, { heldSchemas }] = [this.#options, this.transport];
    const [began, stored] = [now(), this.#outbox.stored];
    let call = request;
    try {
      if (heldSchemas.hasAny(this.topic)) {
        await heldSchemas.confirm(this.topic, timeoutMs);
        if (this.#outbox.withhold((message) => heldSchemas.refusalOf(this.topic, message))) return undefined;
      }
      if (compressor) call = await compressor.pack(request);
      const response = await this.transport.unary(MessagesService.send, call, timeoutMs);
      compressor?.onResponse(response);
      // A broker that takes no compressed messages has stored nothing, so the same call follows plain.
      if (call.compressed && !response.takesCompressed && response.receipts.length === 0) return undefined;
      const error = this.#outbox.onResponse(response);
      metrics?.count(this.#outbox.stored - stored);
      metrics?.time(began, response.receipts.find(({ reason }) => reason)?.reason);
      return error;
    } catch (thrown) {
      const error = typed(thrown);
      metrics?.time(began, error);
      if (!call.compressed || !error.details.feature_level) return this.#outbox.onError(error);
      compressor?.onResponse({ takesCompressed: false });
      return undefined;
    }
  }
}
