import { addAbortListener } from "node:events";
import { fullTopic, integer, known, text, unexpected } from "../arguments.js";
import type { ReceiveOptions } from "../consumer.js";
import { ClosedError, DamagedError, type GemingaError, lacking, typed } from "../errors.js";
import { MessagesService, type ReadMessage, ReadRequest, type ReadResponse } from "../gen/geminga/v1/messages.js";
import { type Operation, operation } from "../metrics.js";
import { backOff, now } from "../time.js";
import type { Transport } from "../transport.js";
import { type Position, startOf } from "./position.js";
import { Stored } from "./stored.js";

const WAIT_MS = 10_000;
/** A call may take this much longer than its wait. */
const MARGIN_MS = 10_000;
/** A broker that is stopping answers at once, so empty answers are at least this far apart. */
const IDLE_MS = 100;

/** The options of a reader. */
export interface ReaderOptions {
  /** Default: `earliest`. */
  start?: Position;
  /** Only messages for which this condition is true are read. */
  filter?: string;
  /** The compacted part of the log yields only each key's latest message. */
  compacted?: boolean;
  /** Default: all, also those that are added. */
  segments?: readonly number[];
}

/** Reads a topic without a subscription. After a failure it goes on at its position, at any broker. */
export class Reader implements AsyncIterable<Stored> {
  /** The topic's full name. */
  readonly topic: string;
  /** @internal */
  readonly ended = Promise.withResolvers<void>();
  readonly #transport: Transport;
  /** Without a start. */
  readonly #request: ReadRequest;
  readonly #metrics: Operation | undefined;
  readonly #closing = new AbortController();
  readonly #waiting = new Set<PromiseWithResolvers<Stored>>();
  #page: ReadResponse = { messages: [], position: Buffer.alloc(0), atEnd: false };
  /** The messages of the page that were handed out. */
  #taken = 0;
  /** Set while the next page is fetched, which it cancels. */
  #fetching: AbortController | undefined;
  /** The end of the seeks so far. */
  #seeks: Promise<unknown> = Promise.resolve();
  #seeking = 0;

  private constructor(transport: Transport, request: ReadRequest) {
    this.topic = request.topic;
    this.#transport = transport;
    this.#request = request;
    this.#metrics = operation("receive", request.topic);
  }

  /** @internal */
  static async open(transport: Transport, topic: string, options: ReaderOptions): Promise<Reader> {
    known("the reader's options", options, ["start", "filter", "compacted", "segments"]);
    const { start = "earliest", filter = "", compacted, segments } = options;
    if (segments !== undefined && (!Array.isArray(segments) || segments.length === 0))
      throw unexpected("segments", segments, "a list of at least one segment");
    const request = ReadRequest.create({
      topic: fullTopic(topic),
      filter: text("filter", filter),
      compacted: Boolean(compacted),
      segments: segments?.map((segment) => integer("a segment", segment, 0)),
      messagesMax: 1000,
    });
    const reader = new Reader(transport, request);
    await reader.seek(start);
    return reader;
  }

  /** Waits for the next message. `DamagedError` stands for one that cannot be decoded, and the next call goes on behind it. */
  async receive(options: ReceiveOptions = {}): Promise<Stored> {
    const { signal } = known("the options", options, ["signal"]);
    if (this.#closing.signal.aborted) throw new ClosedError("reader");
    signal?.throwIfAborted();
    const waiter = Promise.withResolvers<Stored>();
    using _listener = signal && addAbortListener(signal, () => this.#waiting.delete(waiter) && waiter.reject(signal.reason));
    this.#waiting.add(waiter);
    this.#serve();
    return await waiter.promise;
  }

  /** Receives until `close`. */
  async *[Symbol.asyncIterator](): AsyncGenerator<Stored, void> {
    try {
      for (;;) yield await this.receive();
    } catch (error) {
      if (!(error instanceof ClosedError)) throw error;
    }
  }

  /** Continues at another position. If that fails, the reader stays where it was. */
  async seek(to: Position): Promise<void> {
    const request = { ...this.#request, ...startOf(to) };
    if (this.#closing.signal.aborted) throw new ClosedError("reader");
    this.#seeking++;
    this.#fetching?.abort();
    const moved = this.#seeks.then(async () => this.#adopt(await this.#transport.idempotent(MessagesService.read, request)));
    this.#seeks = moved.catch(() => {});
    try {
      await moved;
    } catch (error) {
      throw lacking("readers", 18, typed(error));
    } finally {
      this.#seeking--;
      this.#serve();
    }
  }

  /** Ends a loop. `receive` fails with `ClosedError` from now on. */
  async close(): Promise<void> {
    this.#closing.abort();
    this.#fetching?.abort();
    this.#fail(new ClosedError("reader"));
    this.ended.resolve();
  }

  /** Closes it. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #adopt(page: ReadResponse): void {
    [this.#page, this.#taken] = [page, 0];
  }

  #serve(): void {
    if (this.#seeking > 0) return;
    for (const waiter of this.#waiting) {
      const next = this.#page.messages[this.#taken];
      if (!next) break;
      this.#taken++;
      this.#waiting.delete(waiter);
      if (next.message) waiter.resolve(new Stored(next.message, next));
      else waiter.reject(this.#damageOf(next));
      if (next.message) this.#metrics?.count(1);
    }
    if (this.#waiting.size > 0 && !this.#fetching) void this.#fetch();
  }

  /** Fetches one page. A call that is in flight goes on without a waiting `receive`, so that polling works. */
  async #fetch(): Promise<void> {
    this.#fetching = new AbortController();
    const { signal } = this.#fetching;
    const request = { ...this.#request, position: this.#page.position, waitMs: BigInt(WAIT_MS) };
    for (let failures = 1; !signal.aborted && this.#waiting.size > 0; failures++) {
      const began = now();
      const page = await this.#transport.unary(MessagesService.read, request, WAIT_MS + MARGIN_MS, { signal }).catch(typed);
      if (signal.aborted) break;
      if (!(page instanceof Error)) {
        this.#adopt(page);
        if (page.messages.length === 0 && page.atEnd && now() - began < IDLE_MS) await backOff(0, IDLE_MS, signal);
        break;
      }
      if (page.retry === "never" && !page.details.feature_level) {
        this.#fail(page);
        break;
      }
      this.#metrics?.onRetry(page);
      if (failures === 6) this.#transport.warn(`reads of ${this.topic} are being retried: ${page.message}`);
      await backOff(failures, page.retryAfterMs, signal);
    }
    this.#fetching = undefined;
    this.#serve();
  }

  #fail(error: GemingaError): void {
    for (const waiter of this.#waiting) waiter.reject(error);
    this.#waiting.clear();
  }

  #damageOf({ segment, offset, damage }: ReadMessage): DamagedError {
    return new DamagedError(`the message at segment ${segment}, offset ${offset} of ${this.topic} cannot be decoded: ${damage}`);
  }
}
