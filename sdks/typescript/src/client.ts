import { Admin } from "./admin/admin.js";
import { integer, text } from "./arguments.js";
import { Consumer } from "./consumer.js";
import { ClosedError, describe } from "./errors.js";
import type { OpenWork } from "./gen/geminga/v1/workers.js";
import type { Check } from "./half/checker.js";
import { HalfProducer, type HalfProducerOptions } from "./half/producer.js";
import type { Content, Message } from "./message.js";
import { Producer, type ProducerOptions } from "./producer.js";
import { type PullOptions, pull } from "./pull.js";
import { type Peeked, type PeekOptions, peek } from "./read/peek.js";
import { type Position, type SeekOptions, seek } from "./read/position.js";
import { Reader, type ReaderOptions } from "./read/reader.js";
import type { Received } from "./received.js";
import { type RequestOptions, sendRequest } from "./request.js";
import { Schemas } from "./schemas/registry.js";
import { type HeldId, Transaction, type TransactionOptions } from "./transaction.js";
import { type ClientOptions, type Method, Transport } from "./transport.js";
import type { Serde } from "./typed/serde.js";
import { Typed } from "./typed/topic.js";
import { type ConsumerOptions, openFrame } from "./work/options.js";
import { Session } from "./work/session.js";
import { type BatchWorkerOptions, batchPlan, type Handler, type Plan, poolPlan, Worker, type WorkerOptions } from "./worker.js";

/** Handlers may still use the later ones. */
const CLOSING_ORDER: readonly unknown[] = [Worker, HalfProducer, Transaction, Reader, Consumer, Producer];

/** The client of one cluster. A topic is `tenant/namespace/topic`, or a bare name in `public/default`. */
export class Client {
  /** Administers topics, subscriptions and dead letters. */
  readonly admin: Admin;
  readonly #transport: Transport;
  readonly #children = new Set<AsyncDisposable>();
  readonly #closedKinds = new Set<unknown>();
  readonly #transactionalIds = new Map<string, HeldId>();
  #closing: Promise<void> | undefined;

  /** Connects at its first call. `servers` are addresses such as `http://127.0.0.1:8650`, in a list or with commas. */
  constructor(servers: string | readonly string[], options: ClientOptions = {}) {
    this.#transport = new Transport(servers ?? "", options);
    this.admin = new Admin(this.#transport);
  }

  /** Creates a missing topic if its namespace allows that. */
  async producer(topic: string, options: ProducerOptions = {}): Promise<Producer> {
    const producer = await Producer.open(this.#transport, topic, options);
    return this.#adopt(producer, producer.ended.promise);
  }

  /** Publishes a message if and only if a local transaction commits. While it is open, `check` decides the topic's undecided messages. */
  async halfProducer(topic: string, check: Check, options: HalfProducerOptions = {}): Promise<HalfProducer> {
    const producer = new HalfProducer(this.#transport, topic, check, options);
    return this.#adopt(producer, producer.ended.promise);
  }

  /** Sends and receives the values of a topic as one type. Keep the result, since it caches schemas and decoders. */
  typed<Value, Input = Value>(topic: string, serde: Serde<Value, Input>): Typed<Value, Input> {
    return new Typed(this, this.#transport, topic, serde);
  }

  /** The schema registry of a namespace. Keep the result, since it caches the schemas that it has read. */
  schemas(namespace = "public/default"): Schemas {
    return new Schemas(this.#transport, text("the namespace", namespace));
  }

  /** Starts a pool of handlers. Each runs in the OpenTelemetry context of its message. */
  async worker(topic: string, subscription: string, handler: Handler<Received>, options: WorkerOptions = {}): Promise<Worker> {
    const { concurrency = 1, stopTimeoutMs, ...others } = { ...options };
    const plan = poolPlan(handler, concurrency, stopTimeoutMs);
    return this.#openWorker(openFrame(topic, subscription, others), plan);
  }

  /** Starts a handler that gets one batch at a time. */
  async batchWorker(
    topic: string,
    subscription: string,
    handler: Handler<Received[]>,
    options: BatchWorkerOptions,
  ): Promise<Worker> {
    const { max, waitMs, stopTimeoutMs, ...others } = { ...options };
    const plan = batchPlan(handler, max, waitMs, stopTimeoutMs);
    return this.#openWorker(openFrame(topic, subscription, others), plan);
  }

  /** Opens a subscription, for `run` or your own receive loop. */
  async consumer(topic: string, subscription: string, options: ConsumerOptions = {}): Promise<Consumer> {
    const session = new Session(this.#transport, openFrame(topic, subscription, options), "receive");
    await session.open();
    return this.#adopt(new Consumer(session, (frame, plan) => this.#openWorker(frame, plan)), session.stream.ended.promise);
  }

  /** Leases messages without a stream. Their lease is not extended for you. */
  pull(topic: string, subscription: string, options: PullOptions = {}): Promise<Received[]> {
    return pull(this.#transport, topic, subscription, options);
  }

  /** Reads a topic's committed messages without a subscription, each key in order. */
  async reader(topic: string, options: ReaderOptions = {}): Promise<Reader> {
    const reader = await Reader.open(this.#transport, topic, options);
    return this.#adopt(reader, reader.ended.promise);
  }

  /** Returns messages of one segment without waiting. No subscription is affected. */
  peek(topic: string, options: PeekOptions = {}): Promise<Peeked> {
    return peek(this.#transport, topic, options);
  }

  /** Moves a subscription, and revokes its unsettled deliveries. Returns each segment's first unsettled offset. */
  seek(topic: string, subscription: string, to: Position, options: SeekOptions = {}): Promise<Map<number, number>> {
    return seek(this.#transport, topic, subscription, to, options);
  }

  /** Returns the first reply. After `NO_REPLY` or `IndeterminateError`, a consumer may have processed the request. */
  request(topic: string, message: Message, options: RequestOptions = {}): Promise<Content> {
    return sendRequest(this.#transport, topic, message, options);
  }

  /** Commits when `work` returns, and aborts when it throws. It does not repeat the work. */
  async transaction<T>(work: (transaction: Transaction) => T | Promise<T>, options: TransactionOptions = {}): Promise<T> {
    const transaction = await this.beginTransaction(options);
    try {
      const result = await work(transaction);
      await transaction.commit();
      return result;
    } catch (error) {
      await transaction.abort(describe(error)).catch(() => {}); // or else the broker aborts it
      throw error;
    }
  }

  /** Begins a transaction that you commit or abort. */
  async beginTransaction(options: TransactionOptions = {}): Promise<Transaction> {
    const transaction = await Transaction.begin(this.#transport, this.#transactionalIds, options);
    return this.#adopt(transaction, transaction.ended.promise);
  }

  /** Calls a unary method of a generated service. It is repeated only while it has certainly had no effect. */
  async call<Request, Reply>(
    method: Method<Request, Reply> & { responseStream: false },
    request: Request,
    timeoutMs: number = this.#transport.openTimeoutMs,
  ): Promise<Reply> {
    return this.#transport.once(method, request, integer("timeoutMs", timeoutMs, 1));
  }

  /** Shuts the workers down gracefully, aborts open transactions, and closes the consumers and producers, with their errors. */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  /** Closes it. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #close(): Promise<void> {
    const errors: unknown[] = [];
    for (const kind of CLOSING_ORDER) {
      this.#closedKinds.add(kind);
      const children = [...this.#children].filter((child) => child.constructor === kind);
      await Promise.all(children.map((child) => child[Symbol.asyncDispose]().then(undefined, (error) => errors.push(error))));
    }
    await Promise.all(this.#transport.settling);
    this.#transport.close();
    if (errors.length > 0) throw errors[0];
  }

  async #openWorker(frame: OpenWork, plan: Plan): Promise<Worker> {
    const worker = await Worker.open(this.#transport, frame, plan);
    return this.#adopt(worker, worker.ended.promise);
  }

  async #adopt<Child extends AsyncDisposable>(child: Child, ended: Promise<unknown>): Promise<Child> {
    if (this.#closedKinds.has(child.constructor)) {
      await child[Symbol.asyncDispose]();
      throw new ClosedError("client");
    }
    this.#children.add(child);
    void ended.then(() => this.#children.delete(child));
    return child;
  }
}
