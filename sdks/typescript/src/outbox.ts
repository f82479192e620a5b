// A producer's decisions, without I/O. docs/clients/grpc.md has the rules.
import { type GemingaError, IndeterminateError, NotSentError, RefusedError, withLastRefusal } from "./errors.js";
import type { Message, SendRequest, SendResponse, Sent } from "./gen/geminga/v1/messages.js";
import { numberOf } from "./message.js";

const CALL_MESSAGES_MAX = 1000;
const CALL_BYTES_MAX = 2 << 20;
/** A name's messages without a key go to one segment, so calls without keys rotate over several names. */
const KEYLESS_NAMES = 16;
const BYTES_PER_NAME = 1 << 20;

/** The position of a stored message. */
export interface Receipt {
  /** The segment (partition). */
  segment: number;
  /** Undefined for a duplicate whose offset the server has forgotten. */
  offset: number | undefined;
  /** An earlier attempt had stored it. It is stored once. */
  duplicate: boolean;
}

export interface PendingSend {
  message: Message;
  bytes: number;
  deadline: number;
  resolve(receipt: Receipt): void;
  reject(error: GemingaError): void;
}

/** A transaction sends without a name and an epoch. */
export type Origin = Pick<SendRequest, "topic" | "producerName" | "layoutEpoch" | "txn">;

/** The messages without an outcome. One call is in flight, so each segment stores them in their order. */
export class Outbox {
  bytes = 0;
  /** The messages that were stored so far. */
  stored = 0;
  /** Set once a newer producer has taken the name over. */
  fenced: GemingaError | undefined;
  #queue: PendingSend[] = [];
  #request: SendRequest | undefined;
  /** The call's messages without an outcome, by their index in it. */
  readonly #open = new Map<number, PendingSend>();
  /** An attempt may have stored them. */
  #isInDoubt = false;
  #sequence: bigint;
  readonly #isNamed: boolean;
  #keylessBytes = 0;
  #lastError: GemingaError | undefined;

  /** @param nextSequence Set if the application has chosen the name. */
  constructor(
    private readonly origin: Origin,
    nextSequence?: bigint,
  ) {
    this.#sequence = nextSequence ?? 1n;
    this.#isNamed = nextSequence !== undefined;
  }

  get oldest(): PendingSend | undefined {
    return this.#open.values().next().value ?? this.#queue[0];
  }

  /** The cause for which the messages wait. */
  get obstacle(): GemingaError | undefined {
    return this.oldest && this.#lastError;
  }

  add(send: PendingSend): void {
    if (this.bytes === 0) this.#lastError = undefined; // it may be hours old
    this.#queue.push(send);
    this.bytes += send.bytes;
  }

  /** The call to make: the last one unchanged while an outcome is open. */
  next(now: number): SendRequest | undefined {
    this.expire(now);
    if (this.#open.size > 0) return this.#request;
    let bytes = 0;
    for (const send of this.#queue) {
      if (this.#open.size === CALL_MESSAGES_MAX || (this.#open.size > 0 && bytes + send.bytes > CALL_BYTES_MAX)) break;
      bytes += send.bytes;
      this.#open.set(this.#open.size, send);
    }
    const messages = this.#queue.splice(0, this.#open.size).map((send) => send.message);
    this.#isInDoubt = false;
    this.#request = messages.length > 0 ? { ...this.origin, messages, ...this.#number(messages, bytes) } : undefined;
    return this.#request;
  }

  /** Returns the refusal for which the next call should wait. */
  onResponse({ receipts, layoutEpoch }: SendResponse): GemingaError | undefined {
    if (receipts.length !== this.#request?.messages.length) return this.onError(new IndeterminateError("receipts are missing"));
    const refused: [number, Sent][] = [];
    for (const index of this.#open.keys()) {
      const sent = receipts[index] as Sent;
      if (sent.reason) {
        refused.push([index, sent]);
      } else {
        this.stored++;
        this.#take(index).resolve({ segment: sent.segment, offset: numberOf(sent.offset), duplicate: sent.duplicate });
      }
    }
    if (this.#isNamed && refused.some(([, sent]) => sent.reason === "SEQUENCE_CONFLICT")) {
      this.#isInDoubt ||= refused.some(([, sent]) => sent.repeat && !sent.retrySafe);
      return this.#onFenced();
    }
    const mustWait = (sent: Sent): boolean => (this.origin.txn ? sent.retrySafe : sent.repeat);
    const waiting = refused.find(([, sent]) => mustWait(sent));
    this.#lastError = waiting && refusalOf(waiting[1]);
    if (waiting && !this.origin.txn) {
      this.#isInDoubt ||= refused.some(([, sent]) => sent.repeat && !sent.retrySafe);
    } else {
      for (const [index, sent] of refused) if (!sent.resend && !mustWait(sent)) this.#take(index).reject(refusalOf(sent));
      this.origin.layoutEpoch = layoutEpoch;
      this.#requeue();
    }
    return this.#lastError;
  }

  /** Returns the error if the next call should wait. */
  onError(ofAttempt: GemingaError): GemingaError | undefined {
    if (this.#isNamed && ofAttempt.reason === "SEQUENCE_CONFLICT") return this.#onFenced();
    const error = withLastRefusal(ofAttempt, this.#lastError);
    this.#lastError = error;
    this.#isInDoubt ||= error.retry === "same_sequence";
    if (this.origin.txn ? error.retry === "safe" : error.retry !== "never") return error;
    this.#lastError = undefined;
    const record = Number(error.details.record);
    for (const index of this.#open.has(record) && !this.#isInDoubt ? [record] : this.#open.keys()) {
      this.#take(index).reject(this.#isInDoubt ? unknownOutcome(error) : error);
    }
    this.#requeue();
    return undefined;
  }

  /** Fails the messages of the call that have an error. True: the call must not be made. No attempt may be in flight. */
  withhold(errorOf: (message: Message) => GemingaError | undefined): boolean {
    const errors = (this.#request?.messages ?? []).map(errorOf);
    const first = errors.find(Boolean);
    if (!first) return false;
    for (const index of this.#open.keys()) {
      // A call in doubt can only be repeated whole.
      const error = this.#isInDoubt ? unknownOutcome(first) : errors[index];
      if (error) this.#take(index).reject(error);
    }
    this.#requeue();
    return true;
  }

  /** Fails the messages whose time is over. No attempt may be in flight. */
  expire(now: number): void {
    if (!this.oldest || this.oldest.deadline > now) return;
    if (!this.#isInDoubt) this.#requeue();
    const cause = this.#lastError;
    for (const [index, send] of this.#open) if (send.deadline <= now) this.#take(index).reject(unknownOutcome(cause));
    const error = new NotSentError(`the message was not stored in time: ${cause?.message ?? "others were ahead"}`, { cause });
    for (const send of this.#queue.splice(0, this.#queue.findLastIndex((send) => send.deadline <= now) + 1)) {
      this.bytes -= send.bytes;
      send.reject(error);
    }
  }

  #number(messages: Message[], bytes: number): Pick<SendRequest, "producerName" | "firstSequence"> {
    if (this.origin.txn) return { producerName: "", firstSequence: 0n };
    const [firstSequence, isKeyless] = [this.#sequence, messages.every((message) => !message.key)];
    this.#sequence += BigInt(messages.length);
    if (this.#isNamed) return { producerName: this.origin.producerName, firstSequence };
    const turn = isKeyless ? Math.floor(this.#keylessBytes / BYTES_PER_NAME) % KEYLESS_NAMES : 0;
    if (isKeyless) this.#keylessBytes += Math.min(bytes, BYTES_PER_NAME);
    return { producerName: `${this.origin.producerName}-${turn}`, firstSequence };
  }

  #onFenced(): undefined {
    const text = `a newer producer has the name ${this.origin.producerName}: close this one, and give each producer its own name`;
    const error = new RefusedError("PRODUCER_FENCED", text);
    [this.fenced, this.#lastError] = [error, undefined];
    for (const index of this.#open.keys()) this.#take(index).reject(this.#isInDoubt ? unknownOutcome(error) : error);
    for (const send of this.#queue.splice(0)) send.reject(error);
    this.bytes = 0;
    return undefined;
  }

  #take(index: number): PendingSend {
    const send = this.#open.get(index) as PendingSend;
    this.#open.delete(index);
    this.bytes -= send.bytes;
    return send;
  }

  #requeue(): void {
    this.#queue.unshift(...this.#open.values());
    this.#open.clear();
  }
}

function refusalOf({ reason, message, retrySafe, retryAfterMs, details }: Sent): RefusedError {
  const facts = { retryAfterMs: Number(retryAfterMs), details: Object.fromEntries(details) };
  return new RefusedError(reason, message, { ...facts, retry: retrySafe ? "safe" : "never" });
}

function unknownOutcome(cause: GemingaError | undefined): IndeterminateError {
  return new IndeterminateError(`the message may be stored, so sending it again may duplicate it: ${cause?.message}`, { cause });
}
