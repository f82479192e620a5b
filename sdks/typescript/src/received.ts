import { known, millis } from "./arguments.js";
import type { Message as WireMessage } from "./gen/geminga/v1/messages.js";
import { Content, type Message } from "./message.js";
import type { Transport } from "./transport.js";
import { ACCEPT, shortened, type Verb } from "./work/settles.js";

/**
 * The place of one message, which settles it: a consumer's stream, a pull or a test.
 * @internal
 */
export interface Holder {
  readonly transport: Transport | undefined;
  readonly signal: AbortSignal;
  /** The result need not be awaited. */
  settle(verb: Verb): Promise<void>;
  reply(request: Content, message: Message): Promise<boolean>;
}

/** The options of a release. */
export interface ReleaseOptions {
  /** The pause before the next delivery. Default: the subscription's backoff. */
  delayMs?: number;
  /** After the last attempt, the dead letter has its first 256 bytes. */
  reason?: string;
}

/** A delivered message. Its settles resolve once they are durable. They need not be awaited: a failure is also logged. */
export class Received extends Content {
  /** The segment (partition). */
  readonly segment: number;
  /** The position in its segment. */
  readonly offset: number;
  /** From 1. */
  readonly attempt: number;
  /** The time at which it was stored. */
  readonly publishTimeMs: number;
  readonly #holder: Holder;

  /** @internal */
  constructor(
    holder: Holder,
    wire: WireMessage,
    place: { segment: number; offset: number },
    delivery: { attempt: number; publishTimeMs: bigint },
  ) {
    super(wire);
    this.#holder = holder;
    this.segment = place.segment;
    this.offset = place.offset;
    this.attempt = delivery.attempt;
    this.publishTimeMs = Number(delivery.publishTimeMs);
  }

  /** @internal */
  get holder(): Holder {
    return this.#holder;
  }

  /** Aborted when the message is taken from this consumer, or its handler outlasts `processingTimeMaxMs`. Pass it to your calls. */
  get signal(): AbortSignal {
    return this.#holder.signal;
  }

  /** Acknowledges the message (ack). */
  accept(): Promise<void> {
    return this.#holder.settle(ACCEPT);
  }

  /** Acknowledges it and all earlier messages of its segment. Only for a consumer of an exclusive or failover subscription. */
  acceptUpTo(): Promise<void> {
    return this.#holder.settle({ name: "acceptUpTo" });
  }

  /** Fails this attempt (nack), so the message is redelivered. */
  release(options: ReleaseOptions = {}): Promise<void> {
    const { delayMs, reason = "" } = known("the release's options", options, ["delayMs", "reason"]);
    return this.#holder.settle({
      name: "release",
      fields: { counts: true, delayMs: millis("delayMs", delayMs), reason: shortened(reason) },
    });
  }

  /** Has the message redelivered without counting an attempt. */
  giveBack(delayMs?: number): Promise<void> {
    return this.#holder.settle({ name: "release", fields: { delayMs: millis("delayMs", delayMs) } });
  }

  /** Moves the message to the dead-letter topic now. */
  reject(reason = ""): Promise<void> {
    return this.#holder.settle({ name: "reject", fields: { reason: shortened(reason) } });
  }

  /** Lets `processingTimeMaxMs` begin again, or `ms` if that is longer. A pulled message gets a lease of `ms`, or its last one again. */
  extend(ms?: number): Promise<void> {
    return this.#holder.settle({ name: "extend", fields: { leaseMs: millis("ms", ms) } });
  }

  /** Answers a request, without settling it. False: the caller has stopped waiting. */
  reply(message: Message): Promise<boolean> {
    return this.#holder.reply(this, message);
  }
}
