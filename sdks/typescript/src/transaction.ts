import { setMaxListeners } from "node:events";
import { known, millis } from "./arguments.js";
import { ClosedError, describe, type GemingaError, IndeterminateError, invalid, RefusedError, typed } from "./errors.js";
import { BeginTransactionRequest, type BeginTransactionResponse, TransactionsService } from "./gen/geminga/v1/transactions.js";
import { type Message, toWire } from "./message.js";
import type { Receipt } from "./outbox.js";
import type { Producer } from "./producer.js";
import type { Received } from "./received.js";
import { backOff, now, within } from "./time.js";
import type { Transport } from "./transport.js";
import { type Details, TypedProducer } from "./typed/producer.js";
import { HeldJob } from "./work/held.js";
import { shortened, type Verb } from "./work/settles.js";

/** Coordinators forget an outcome after 15 minutes. */
const COMMIT_MS_MAX = 600_000;
/** The longest wait for the subscriptions to get an abort's reason. Without it, a dead letter lacks the handler's error. */
const REPORT_MS = 5000;
/** The longest wait of a disposed transaction for its handler's error. */
const HANDLER_END_MS = 1000;
/** After these, the same work may succeed in a new transaction. */
const REPEATABLE = ["INVALID_HANDLE", "TXN_CONFLICT", "TXN_NOT_OPEN", "TXN_UNKNOWN"];

/** The options of a transaction. */
export interface TransactionOptions {
  /** A namespace of the topics' tenant. Default: `public/default`. */
  namespace?: string;
  /** The broker aborts the transaction after this time. Default: one minute. */
  timeoutMs?: number;
  /** Fences the last client with this id. An id has one transaction at a time. */
  transactionalId?: string;
  /** The broker aborts the transaction a few seconds after this process has gone. Default: true. */
  held?: boolean;
}

/** A client's use of a transactional id. The epoch is kept after fencing, so that the client stays fenced. */
export interface HeldId {
  epoch?: bigint;
  /** The end of the transactions so far, since the next `Begin` would abort an open one. */
  turn: Promise<unknown>;
}

/** Sends and acks that all take effect, or none. */
export class Transaction {
  /** The id for `geminga txn describe`. */
  readonly id: string;
  /** @internal */
  readonly ended: PromiseWithResolvers<void>;
  readonly #transport: Transport;
  readonly #timeoutAt: number;
  readonly #ack: Verb;
  readonly #producers = new Map<Producer, Producer>();
  readonly #accepted: HeldJob[] = [];
  readonly #unanswered = new Set<Promise<unknown>>();
  readonly #failed = Promise.withResolvers<void>();
  readonly #stopping = new AbortController();
  #failure: GemingaError | undefined;
  /** Set by the first `commit` or `abort`. */
  #ending: Promise<void> | undefined;
  #isCommit = false;

  private constructor(transport: Transport, { txn, timeoutMs }: BeginTransactionResponse, ended: PromiseWithResolvers<void>) {
    this.id = txn;
    this.ended = ended;
    this.#transport = transport;
    this.#timeoutAt = now() + Number(timeoutMs);
    this.#ack = { name: "accept", txn };
    setMaxListeners(0, this.#stopping.signal);
  }

  /** @internal */
  static async begin(transport: Transport, ids: Map<string, HeldId>, options: TransactionOptions): Promise<Transaction> {
    known("the transaction's options", options, ["namespace", "timeoutMs", "transactionalId", "held"]);
    const { namespace = "public/default", transactionalId, held = true } = options;
    const request = BeginTransactionRequest.create({
      namespace,
      transactionalId,
      held,
      timeoutMs: millis("timeoutMs", options.timeoutMs),
    });
    const [key, ended] = [`${namespace}/${transactionalId ?? ""}`, Promise.withResolvers<void>()];
    const id = ids.get(key) ?? { turn: Promise.resolve() };
    if (transactionalId) ids.set(key, id);
    const { turn } = id;
    id.turn = turn.then(() => ended.promise);
    try {
      if (!(await within(transport.openTimeoutMs, turn))) {
        throw new RefusedError(
          "BUSY",
          `this client has another open transaction with the transactional id ${transactionalId}: end it, or use another id`,
        );
      }
      const begun = await transport.idempotent(TransactionsService.begin, { ...request, heldEpoch: id.epoch });
      id.epoch = begun.epoch;
      const transaction = new Transaction(transport, begun, ended);
      // The application may block the event loop next, so the call must be open by then.
      if (begun.held) await new Promise<void>((onAnswer) => void transaction.#hold(onAnswer));
      return transaction;
    } catch (error) {
      ended.resolve();
      throw error;
    }
  }

  /** Sends to the producer's topic. The promise need not be awaited: `commit` waits for it, and reports its failure. */
  send(producer: Producer, message: Message): Promise<Receipt>;
  /** Sends a typed value in the same way. */
  send<Value>(producer: TypedProducer<Value>, value: NoInfer<Value>, details?: Details): Promise<Receipt>;
  send(given: Producer | TypedProducer<unknown>, input: unknown, details?: Details): Promise<Receipt> {
    const producer = given instanceof TypedProducer ? given.untyped : given;
    return this.#track(producer?.transport, () => {
      if (this.#failure) throw this.#failure;
      const own = this.#producers.get(producer) ?? producer.inTransaction(this.id, this.#stopping.signal);
      this.#producers.set(producer, own);
      return own.enqueue(input, (one) => (given instanceof TypedProducer ? given.wireOf(one, details) : toWire(one as Message)));
    });
  }

  /** Acknowledges a message. Call it before the work that may fail: an abort redelivers the message, and counts an attempt. */
  accept(message: Received): void {
    const holder = message?.holder;
    void this.#track(holder?.transport, () => {
      if (holder instanceof HeldJob && holder.job.stage === "started") {
        this.#accepted.push(holder);
        if (holder.job.handler) holder.job.abortTransaction = (reason) => this.#onOverdue(reason);
      }
      return holder.settle(this.#ack);
    });
  }

  /** Waits until the sends and acks so far are stored. */
  async flush(): Promise<void> {
    const answered = Promise.race([Promise.all(this.#unanswered), this.#failed.promise]);
    if (!(await within(this.#timeoutAt - now(), answered))) {
      const cause = this.#producers.values().find((producer) => producer.obstacle)?.obstacle;
      this.#fail(new RefusedError("TXN_NOT_OPEN", `it has timed out${cause ? `: ${cause.message}` : ""}`, { cause }));
    }
    if (this.#failure) throw this.#failure;
  }

  /** After `TXN_ABORTED`, repeat the work. After `IndeterminateError` the outcome is unknown; after any other error it is aborted. */
  async commit(): Promise<void> {
    if (!this.#ending) [this.#isCommit, this.#ending] = [true, this.#commit()];
    if (!this.#isCommit) throw this.#failure;
    return this.#ending;
  }

  /** The reason goes into the dead letter of a message whose last attempt this was. */
  async abort(reason = ""): Promise<void> {
    this.#ending ??= this.#abort(reason);
    if (!this.#isCommit) return this.#ending;
    const error = await this.#ending.then(() => new RefusedError("TXN_COMMITTED", `transaction ${this.id} is committed`), typed);
    if (error.reason === "TXN_COMMITTED" || error instanceof IndeterminateError) throw error;
  }

  /** Aborts, unless the transaction has been ended. If it has a handler's message, the abort gets that handler's error. */
  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#ending) return this.#ending.catch(() => {});
    const handler = this.#accepted.find(({ job }) => job.handler && job.stage !== "revoked")?.job.handler;
    if (!handler) return this.abort();
    // The error is thrown on only after this returns.
    const reason = Promise.withResolvers<string | undefined>();
    const timer = setTimeout(() => reason.resolve(undefined), HANDLER_END_MS);
    this.#ending = this.#abort(reason.promise);
    const ended = this.#ending.catch(() => {}); // or else the broker aborts it
    handler.postponedAborts.push((error) => {
      clearTimeout(timer);
      reason.resolve(error);
      return ended;
    });
  }

  /** A commit that is already requested goes on. */
  #onOverdue(reason: string): void {
    this.#fail(new RefusedError("TXN_ABORTED", `transaction ${this.id} is aborted: ${reason}`));
    this.#ending ??= this.#abort(reason);
    this.#ending.catch(() => {}); // or else the broker aborts it
  }

  #track<T>(transport: Transport | undefined, start: () => Promise<T>): Promise<T> {
    if (this.#ending) throw new ClosedError("transaction");
    // In another client's cluster the id may mean another transaction.
    if (transport !== this.#transport) throw this.#fail(invalid("pass a producer or a message of the transaction's own client"));
    const outcome = Promise.try(start).catch((error) => Promise.reject(this.#fail(typed(error))));
    const forget = (): boolean => this.#unanswered.delete(answered);
    const answered = outcome.then(forget, forget);
    this.#unanswered.add(answered);
    return outcome;
  }

  /** The transaction can only abort from now on. The first cause counts. */
  #fail(cause: GemingaError): GemingaError {
    const isFinal = cause.retry === "never" && !REPEATABLE.includes(cause.reason ?? "");
    const text = `transaction ${this.id} cannot commit; repeat its work: ${cause.message}`;
    this.#failure ??= isFinal ? cause : new RefusedError("TXN_ABORTED", text, { cause });
    this.#failed.resolve();
    return this.#failure;
  }

  async #commit(): Promise<void> {
    await this.flush().catch(async (error) => {
      await this.#abort(describe(error)).catch(() => {}); // or else the broker aborts it
      throw error;
    });
    const timeoutMs = this.#transport.openTimeoutMs + Math.min(Math.max(this.#timeoutAt - now(), 0), COMMIT_MS_MAX);
    const cause = await this.#end(true, timeoutMs);
    if (cause?.reason === "TXN_ABORTED" || cause?.reason === "TXN_FENCED") throw cause;
    if (cause)
      throw new IndeterminateError(`the outcome is unknown; see geminga txn describe ${this.id}: ${cause.message}`, { cause });
  }

  async #abort(given: string | Promise<string | undefined>): Promise<void> {
    this.#fail(new RefusedError("TXN_ABORTED", `transaction ${this.id} was aborted by its caller`));
    for (const { session, job } of this.#accepted) session.jobs.fail(job);
    // An overdue handler's own error only says that it was cancelled.
    const reason = this.#accepted.find(({ job }) => job.overdue)?.job.overdue ?? (await given) ?? "";
    const report: Verb = {
      name: "release",
      txn: this.id,
      fields: { counts: this.#accepted.length === 1, reason: shortened(reason) },
    };
    const segments = new Map(this.#accepted.map((one) => [`${one.session.frame.instance}/${one.job.segment}`, one]));
    const reports = [...segments.values()].map(
      ({ session, job }) => new Promise((resolve) => session.settle(job, report, resolve)),
    );
    await within(REPORT_MS, Promise.all(reports));
    const error = await this.#end(false, this.#transport.openTimeoutMs);
    if (error && error.reason !== "TXN_UNKNOWN" && error.reason !== "TXN_FENCED") throw error;
  }

  async #end(commit: boolean, timeoutMs: number): Promise<GemingaError | undefined> {
    const error = await this.#transport
      .idempotent(TransactionsService.end, { txn: this.id, commit }, timeoutMs)
      .then(() => undefined, typed);
    this.#stopping.abort();
    this.#forget(commit && !error);
    return error;
  }

  #forget(isCommitted: boolean): void {
    for (const { session, job } of this.#accepted.splice(0)) {
      if (!isCommitted) session.jobs.fail(job);
      session.jobs.end(job);
    }
    this.ended.resolve();
  }

  async #hold(onReply: () => void): Promise<void> {
    const { signal } = this.#stopping;
    while (!signal.aborted && now() < this.#timeoutAt) {
      const held = this.#transport.stream(TransactionsService.hold, {
        silenceMsMax: 3000,
        signal,
        onReply,
        onStart: (call) => call.end({ txn: this.id }),
      });
      const error = await held.then(() => undefined, typed);
      onReply();
      if (error?.reason?.startsWith("TXN_")) break;
      if (error?.retry === "never" && error.reason !== "UNAUTHENTICATED") return;
      if (!signal.aborted) await backOff(3, 0, signal);
    }
    onReply();
    if (!this.#ending) this.#forget(false); // the broker has ended it, and the application may never do so
  }
}
