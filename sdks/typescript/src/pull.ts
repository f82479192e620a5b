// Leases messages with `Messages.Receive`, and settles them with `Messages.Done`.
import { setImmediate as nextTurn } from "node:timers/promises";
import { fullTopic, integer, known, millis, text } from "./arguments.js";
import { type GemingaError, IndeterminateError, invalid, NotHeldError, RefusedError, typed } from "./errors.js";
import { DoneRequest, MessagesService, ReceiveRequest, Message as WireMessage } from "./gen/geminga/v1/messages.js";
import { type Operation, operation } from "./metrics.js";
import { type Holder, Received } from "./received.js";
import { sendReply } from "./request.js";
import { now } from "./time.js";
import type { Transport } from "./transport.js";
import type { OnOutcome, Verb } from "./work/settles.js";

const ATTEMPT_MS = 10_000;
/** The most ids of a call. */
const IDS_MAX = 1000;

/** The options of a pull. */
export interface PullOptions {
  /** At most 1,000. Default: 100. */
  messagesMax?: number;
  /** The wait for a first message, after which none are returned. At most 30,000. Default: 0. */
  waitMs?: number;
  /** The time for which the caller holds the messages. Default: the subscription's lease. */
  leaseMs?: number;
  /** Sequential pulls with one name are one consumer, which exclusive and failover subscriptions need. */
  name?: string;
}

interface Asked {
  id: string;
  verb: Verb;
  onOutcome: OnOutcome;
}

export async function pull(transport: Transport, topic: string, subscription: string, options: PullOptions): Promise<Received[]> {
  const { messagesMax = 100, waitMs = 0, ...rest } = known("the options", options, ["messagesMax", "waitMs", "leaseMs", "name"]);
  const request = ReceiveRequest.create({
    topic: fullTopic(topic),
    subscription: text("the subscription", subscription),
    messagesMax: integer("messagesMax", messagesMax, 1, IDS_MAX),
    waitMs: millis("waitMs", waitMs, 30_000),
    leaseMs: millis("leaseMs", rest.leaseMs),
    consumerName: text("name", rest.name ?? ""),
  });
  const [metrics, began] = [operation("receive", request.topic, subscription), now()];
  const { messages } = await transport
    .retry(waitMs + transport.openTimeoutMs, (leftMs) => {
      const waitLeftMs = Math.ceil(Math.max(began + waitMs - now(), 0));
      const call = { ...request, waitMs: BigInt(waitLeftMs) };
      return transport.unary(MessagesService.receive, call, Math.min(leftMs, waitLeftMs + ATTEMPT_MS));
    })
    .catch((error) => {
      metrics?.time(began, error);
      throw error;
    });
  metrics?.time(began);
  metrics?.count(messages.length);
  const settler = new Settler(transport, request.topic, subscription);
  return messages.map((one) => {
    const place = { segment: one.segment, offset: Number(one.offset) };
    return new Received(settler.holderOf(one.id), one.message ?? WireMessage.create(), place, one);
  });
}

/** Settles the messages of one pull, in the order of the requests. Those of one turn of the event loop share a call. */
class Settler {
  readonly #queue: Asked[] = [];
  readonly #metrics: Operation | undefined;
  #isRunning = false;

  constructor(
    private readonly transport: Transport,
    private readonly topic: string,
    private readonly subscription: string,
  ) {
    this.#metrics = operation("settle", topic, subscription);
  }

  holderOf(id: string): Holder {
    let signal: AbortSignal | undefined;
    return {
      transport: this.transport,
      // No stream reports the end of the lease.
      get signal(): AbortSignal {
        signal ??= new AbortController().signal;
        return signal;
      },
      settle: (verb) => this.#settle(id, verb),
      reply: (request, message) => sendReply(this.transport, this.topic, request, message),
    };
  }

  #settle(id: string, verb: Verb): Promise<void> {
    const began = now();
    const outcome = new Promise<void>((resolve, reject) => {
      if (verb.name === "acceptUpTo") throw invalid("acceptUpTo needs a consumer: accept each pulled message");
      const onOutcome: OnOutcome = (error) => {
        this.#metrics?.time(began, error);
        error ? reject(error) : resolve();
      };
      this.#queue.push({ id, verb, onOutcome });
    });
    if (!this.#isRunning) {
      const running = this.#run().finally(() => this.transport.settling.delete(running));
      this.transport.settling.add(running);
    }
    // A transaction reports its own failure.
    if (!verb.txn) outcome.catch((error) => this.transport.warn(`a settle on ${this.topic} failed: ${error.message}`));
    return outcome;
  }

  async #run(): Promise<void> {
    this.#isRunning = true;
    await nextTurn();
    for (let first = this.#queue[0]; first; first = this.#queue[0]) {
      // A call has one transaction, and each id once.
      const [asked, { txn }] = [new Map<string, Asked>(), first.verb];
      for (const one of this.#queue) {
        if (one.verb.txn !== txn || asked.has(one.id)) break;
        asked.set(one.id, one);
      }
      this.#queue.splice(0, asked.size);
      await this.#call(asked, txn);
    }
    this.#isRunning = false;
  }

  async #call(asked: Map<string, Asked>, txn: string | undefined): Promise<void> {
    let isInDoubt = false;
    const conclude = (id: string, cause?: GemingaError): void => {
      const isLost = cause && isInDoubt;
      asked
        .get(id)
        ?.onOutcome(isLost ? new IndeterminateError(`the settle's answer was lost: ${cause.message}`, { cause }) : cause);
      asked.delete(id);
    };
    const attempt = async (leftMs: number): Promise<void> => {
      const request = this.#requestOf(asked.values(), txn);
      const { outcomes } = await this.transport
        .unary(MessagesService.done, request, Math.min(leftMs, ATTEMPT_MS))
        .catch((error) => {
          isInDoubt ||= typed(error).retry === "same_sequence";
          throw error;
        });
      let obstacle: GemingaError | undefined;
      for (const { id, reason, message, retrySafe } of outcomes) {
        if (!reason) conclude(id);
        else if (retrySafe) obstacle = new RefusedError(reason, message, { retry: "safe" });
        else conclude(id, reason === "INVALID_HANDLE" ? new NotHeldError() : new RefusedError(reason, message));
      }
      if (asked.size > 0) throw obstacle ?? new IndeterminateError("outcomes are missing");
    };
    // After a lost answer, a transaction has to abort.
    const mayRepeat = (error: GemingaError): boolean => error.retry !== "never" && !(txn && isInDoubt);
    await this.transport.retry(this.transport.openTimeoutMs, attempt, mayRepeat).catch((error) => {
      for (const id of asked.keys()) conclude(id, typed(error));
    });
  }

  #requestOf(asked: Iterable<Asked>, txn: string | undefined): DoneRequest {
    const request = DoneRequest.create({ topic: this.topic, subscription: this.subscription, txn });
    for (const { id, verb } of asked) {
      const { counts, delayMs, leaseMs = 0n, reason = "" } = verb.fields ?? {};
      if (verb.name === "release") request.release.push({ id, delayMs, giveBack: !counts, reason });
      else if (verb.name === "reject") request.reject.push({ id, reason });
      else if (verb.name === "extend") request.extend.push({ id, leaseMs });
      else request.accept.push(id);
    }
    return request;
  }
}
