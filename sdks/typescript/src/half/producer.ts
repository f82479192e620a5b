import { callable, fullTopic, integer, known } from "../arguments.js";
import { ClosedError } from "../errors.js";
import { type Message, toWire } from "../message.js";
import type { Receipt } from "../outbox.js";
import type { Transport } from "../transport.js";
import { HalfCalls } from "./calls.js";
import { type Check, Checker } from "./checker.js";

/** The options of a producer of transactional messages. */
export interface HalfProducerOptions {
  /** The time from a prepare to its first check, at most a day. Default: 6,000. */
  checkAfterMs?: number;
  /** The time between two checks of a message, at most an hour. Default: 30,000. */
  checkIntervalMs?: number;
  /** The checks after which an undecided message becomes a dead letter, at most 1,000. Default: 15. */
  checksMax?: number;
  /** The time after which a check is cancelled, and counts as unknown. Default: 30,000. */
  checkTimeoutMs?: number;
}

/** Publishes transactional (half) messages. Its checker runs up to 16 checks at a time, until it is closed. */
export class HalfProducer {
  /** The topic's full name. */
  readonly topic: string;
  /** @internal */
  readonly ended = Promise.withResolvers<void>();
  readonly #calls: HalfCalls;
  readonly #checker: Checker;
  readonly #checkAfterMs: bigint;
  #isClosed = false;

  /** @internal */
  constructor(transport: Transport, topic: string, check: Check, options: HalfProducerOptions) {
    known("the options", options, ["checkAfterMs", "checkIntervalMs", "checksMax", "checkTimeoutMs"]);
    const { checkAfterMs = 0, checkIntervalMs = 0, checksMax = 0, checkTimeoutMs = 30_000 } = options;
    this.topic = fullTopic(topic);
    this.#checkAfterMs = BigInt(integer("checkAfterMs", checkAfterMs, 0, 86_400_000));
    this.#calls = new HalfCalls(transport, this.topic);
    this.#checker = new Checker(this.#calls, callable("check", check), integer("checkTimeoutMs", checkTimeoutMs, 1));
    const request = {
      topic: this.topic,
      checkIntervalMs: BigInt(integer("checkIntervalMs", checkIntervalMs, 0, 3_600_000)),
      checksMax: integer("checksMax", checksMax, 0, 1000),
    };
    void this.#checker.run(request).then(this.ended.resolve);
  }

  /** Stores a message that no consumer sees yet, and returns its id. Store that id in your local transaction. */
  async prepare(message: Message): Promise<string> {
    if (this.#isClosed) throw new ClosedError("half producer");
    return this.#calls.prepare(toWire(message), this.#checkAfterMs);
  }

  /** Publishes the message, exactly once however often it is called. After `IndeterminateError`, a checker finishes the work. */
  commit(id: string): Promise<Receipt> {
    return this.#calls.commit(id);
  }

  /** Discards the message. Call it only if the local transaction certainly has not committed. */
  rollback(id: string): Promise<void> {
    return this.#calls.rollback(id);
  }

  /** Stops the checker, and cancels its running checks. Prepared messages can still be committed and rolled back. */
  close(): Promise<void> {
    this.#isClosed = true;
    this.#checker.stop();
    return this.ended.promise;
  }

  /** Closes it. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
