// The driver of the shared suite: see tests/sdks/README.md.
import { AsyncResource } from "node:async_hooks";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { context, propagation, ROOT_CONTEXT } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import { CompositePropagator, W3CBaggagePropagator, W3CTraceContextPropagator } from "@opentelemetry/core";
import { kindOf } from "../src/errors.js";
import * as sdk from "../src/index.js";
import type { Order } from "./orders.js";

// biome-ignore lint/suspicious/noExplicitAny: each operation has its own fields
type Request = Record<string, any>;

/** A call of a handler. */
interface Job {
  messages: sdk.Received[];
  trace: Record<string, string>;
  scope: AsyncResource;
  /** Resolves with the `finish` request. */
  end: PromiseWithResolvers<Request>;
}

/** The sends whose rejection must not end the driver. */
const unobserved = new WeakSet<Promise<unknown>>();

const pulled = new WeakSet<sdk.Received>();

function cancellation({ messages }: Job): Promise<unknown> {
  return Promise.race(messages.map(({ signal }) => (signal.aborted ? undefined : once(signal, "abort"))));
}

class Pool {
  worker!: sdk.Worker;
  readonly #unreported: Job[] = [];
  readonly #waiting: PromiseWithResolvers<Job>[] = [];

  constructor(private readonly isCancellable: boolean) {}

  readonly handle = async (input: sdk.Received | sdk.Received[]): Promise<void> => {
    const job = { messages: [input].flat(), trace: {}, scope: new AsyncResource("job"), end: Promise.withResolvers<Request>() };
    propagation.inject(context.active(), job.trace);
    const waiting = this.#waiting.shift();
    if (waiting) waiting.resolve(job);
    else this.#unreported.push(job);
    if (this.isCancellable) void cancellation(job).then(() => job.end.resolve({ error: "cancelled" }));
    const { how, error } = await job.end.promise;
    if (how === "release") {
      for (const message of job.messages) void message.release({ reason: error });
    } else if (how === "abort") {
      await client.transaction((transaction) => {
        for (const message of job.messages) transaction.accept(message);
        throw error;
      });
    } else if (error !== undefined) {
      throw error;
    }
  };

  async next(): Promise<Job> {
    const [job, waiting] = [this.#unreported.shift(), Promise.withResolvers<Job>()];
    if (job) return job;
    this.#waiting.push(waiting);
    this.worker.closed.then(() => waiting.reject(new sdk.ClosedError("worker")), waiting.reject);
    return waiting.promise;
  }

  close(): Promise<void> {
    return this.worker.close();
  }
}

let client: sdk.Client;
const objects = new Map<number, unknown>();
const get = <T>(id: number): T => objects.get(id) as T;
const keep = (r: Request, object: unknown): void => void objects.set(r.id, object);
const bytes = (text?: string): Buffer | null => (text === undefined ? null : Buffer.from(text, "base64"));
const receivedOf = (r: Request): sdk.Received => get<sdk.Received[]>(r.message)[r.index ?? 0] as sdk.Received;

function messageOf(r: Request): sdk.Message {
  const headers = r.headers?.map(([name, value]: string[]) => [name, bytes(value)]);
  const times = { eventTimeMs: r.event_time_ms, deliverAtMs: r.deliver_at_ms, ttlMs: r.ttl_ms };
  return { key: bytes(r.key), value: bytes(r.value), headers, subject: r.subject, priority: r.priority, ...times };
}

function queueOf(queue: Request = {}): sdk.SubscriptionSettings {
  const { filter, expired, overflow, backlog_max_messages: backlogMaxMessages, backlog_max_bytes: backlogMaxBytes } = queue;
  const times = { ttlMs: queue.ttl_ms, expiresMs: queue.expires_ms };
  return { filter, priorityMax: queue.priority_max, expired, overflow, backlogMaxMessages, backlogMaxBytes, ...times };
}

function settingsOf(r: Request): sdk.SubscriptionSettings {
  return { type: r.type, leaseMs: r.lease_ms, attemptsMax: r.attempts_max, backoffMs: r.backoff_ms, ...queueOf(r.queue) };
}

function optionsOf(r: Request): sdk.ConsumerOptions {
  const creation = r.start && { start: r.start, ...settingsOf(r) };
  return { ...creation, name: r.name, processingTimeMaxMs: r.processing_time_max_ms };
}

function positionOf(place: sdk.Position | Request | undefined): sdk.Position {
  return typeof place === "object" && "time_ms" in place ? { timeMs: place.time_ms } : ((place ?? "earliest") as sdk.Position);
}

function schemaOf({ type, text, references = [] }: Request): sdk.Schema {
  return { type, text, references: references.map(([name, subject, version]: unknown[]) => ({ name, subject, version })) };
}

async function check({ key, signal }: sdk.HalfMessage): Promise<sdk.Decision> {
  const word = `${key}`;
  if (word === "error" || word === "panic") throw new Error(word);
  if (word === "hang") await once(signal, "abort");
  return word === "commit" || word === "rollback" ? word : "unknown";
}

/** The libraries are loaded only for the rows that need them. */
async function ordersOf(r: Request): Promise<sdk.Typed<Order>> {
  const { FORMATS } = await import("./orders.js");
  return client.typed(r.topic, FORMATS[r.format as keyof typeof FORMATS]);
}

function showVersion({ version, registered }: sdk.SchemaVersion): object {
  return { version, schema_id: registered.id, text: registered.text };
}

function showPayload(payload: sdk.Payload | undefined): object | undefined {
  return payload && { schema_id: payload.schema.id, indexes: payload.messageIndexes, data: payload.data.toString("base64") };
}

function show(m: sdk.Content & Partial<sdk.Received>): object {
  const headers = m.rawHeaders.map(([name, value]) => [name, value.toString("base64")]);
  const times = { event_time_ms: m.eventTimeMs, deliver_at_ms: m.deliverAtMs, ttl_ms: m.ttlMs, publish_time_ms: m.publishTimeMs };
  const content = { key: m.key?.toString("base64"), value: m.value?.toString("base64"), headers, priority: m.priority };
  return { segment: m.segment, offset: m.offset, attempt: m.attempt ?? 0, ...content, ...times };
}

const operations: Record<string, (r: Request) => unknown> = {
  connect(r) {
    const tls = { caFile: r.ca_file, certFile: r.cert_file, keyFile: r.key_file };
    client = new sdk.Client(r.servers, { token: r.token, tokenFile: r.token_file, tls, openTimeoutMs: r.open_timeout_ms });
  },
  disconnect: () => client.close(),
  usage: () => ({ tasks: 0 }),
  close: (r) => get<{ close(): Promise<void> }>(r.object).close(),
  async producer(r) {
    keep(
      r,
      await client.producer(r.topic, {
        name: r.name,
        compression: r.compression,
        messageTimeoutMs: r.message_timeout_ms,
        memoryBytes: r.memory_bytes,
      }),
    );
  },
  send(r) {
    const [producer, message] = [get<sdk.Producer>(r.producer), messageOf(r)];
    const send = (): Promise<sdk.Receipt> =>
      r.txn ? get<sdk.Transaction>(r.txn).send(producer, message) : producer.send(message);
    if (r.unobserved) return void unobserved.add(send());
    if (r.job) return get<Job>(r.job).scope.runInAsyncScope(send);
    return r.trace ? context.with(propagation.extract(ROOT_CONTEXT, r.trace), send) : send();
  },
  flush: (r) => get<sdk.Transaction | sdk.Producer>(r.txn ?? r.producer).flush(),
  consumer: async (r) => keep(r, await client.consumer(r.topic, r.subscription, optionsOf(r))),
  async receive(r) {
    const message = await get<sdk.Consumer | sdk.Reader>(r.source).receive();
    if ("attempt" in message) keep(r, [message]);
    return show(message);
  },
  async receive_batch(r) {
    const messages = await get<sdk.Consumer>(r.source).receiveBatch(r.messages_max, r.wait_ms);
    keep(r, messages);
    return { messages: messages.map(show) };
  },
  settle(r) {
    const message = receivedOf(r);
    if (r.verb === "extend") return message.extend(r.ms);
    if (r.index === undefined) objects.delete(r.message);
    if (r.txn) {
      get<sdk.Transaction>(r.txn).accept(message);
      return pulled.has(message) ? get<sdk.Transaction>(r.txn).flush() : undefined;
    }
    if (r.verb === "accept_up_to") return message.acceptUpTo();
    if (r.verb === "release") return message.release({ delayMs: r.ms, reason: r.reason });
    if (r.verb === "give_back") return message.giveBack(r.ms);
    return r.verb === "reject" ? message.reject(r.reason) : message.accept();
  },
  async worker(r) {
    const [pool, options] = [new Pool(r.cancellable), { ...optionsOf(r), stopTimeoutMs: r.stop_timeout_ms ?? 3_600_000 }];
    pool.worker = await (r.batch_max
      ? client.batchWorker(r.topic, r.subscription, pool.handle, { ...options, max: r.batch_max, waitMs: r.batch_wait_ms })
      : client.worker(r.topic, r.subscription, pool.handle, { ...options, concurrency: r.handlers }));
    pool.worker.closed.catch(() => {});
    keep(r, pool);
  },
  async job(r) {
    const job = await get<Pool>(r.worker).next();
    keep(r, job);
    return { messages: job.messages.map(show), trace: Object.keys(job.trace).length > 0 ? job.trace : null };
  },
  finish(r) {
    const { end } = get<Job>(r.job);
    objects.delete(r.job);
    end.resolve(r);
  },
  cancelled: async (r) => void (await cancellation(get<Job>(r.job))),
  request: async (r) => show(await client.request(r.topic, messageOf(r), { timeoutMs: r.timeout_ms })),
  reply: async (r) => ({ taken: await receivedOf(r).reply(messageOf(r)) }),
  async transaction(r) {
    keep(
      r,
      await client.beginTransaction({ namespace: r.namespace, timeoutMs: r.timeout_ms, transactionalId: r.transactional_id }),
    );
  },
  commit: (r) => get<sdk.Transaction>(r.txn).commit(),
  abort: (r) => get<sdk.Transaction>(r.txn).abort(),

  reader: async (r) => keep(r, await client.reader(r.topic, { start: positionOf(r.from), filter: r.filter })),
  async pull(r) {
    const options = { messagesMax: r.messages_max, waitMs: r.wait_ms, leaseMs: r.lease_ms };
    const messages = await client.pull(r.topic, r.subscription, options);
    for (const message of messages) pulled.add(message);
    keep(r, messages);
    return { messages: messages.map(show) };
  },
  async peek(r) {
    const { messages, stableOffset } = await client.peek(r.topic, { start: positionOf(r.from), messagesMax: r.messages_max });
    return { messages: messages.map(show), stable_offset: stableOffset };
  },
  seek: async (r) => void (await client.seek(r.topic, r.subscription, positionOf(r.to))),

  async half_producer(r) {
    const times = { checkAfterMs: r.check_after_ms, checkIntervalMs: r.check_interval_ms, checkTimeoutMs: r.check_timeout_ms };
    keep(r, await client.halfProducer(r.topic, check, { ...times, checksMax: r.checks_max }));
  },
  prepare: async (r) => ({ half_id: await get<sdk.HalfProducer>(r.half).prepare(messageOf(r)) }),
  commit_half: (r) => get<sdk.HalfProducer>(r.half).commit(r.half_id),
  rollback_half: (r) => get<sdk.HalfProducer>(r.half).rollback(r.half_id),

  create_topic: (r) => client.admin.createTopic(r.topic, { segments: r.segments, partitioner: r.partitioner }),
  grow_topic: (r) => client.admin.growTopic(r.topic, r.segments),
  split_segment: async (r) => void (await client.admin.splitSegment(r.topic, r.segment)),
  skip_barrier: async (r) => void (await client.admin.skipBarrier(r.topic, r.subscription)),
  delete_topic: (r) => client.admin.deleteTopic(r.topic),
  list_topics: async (r) => ({ topics: (await client.admin.listTopics(r.namespace)).map(({ name }) => name) }),
  create_subscription: (r) => client.admin.createSubscription(r.topic, r.subscription, { start: r.start, ...settingsOf(r) }),
  update_subscription(r) {
    // A `queue` replaces all of its settings.
    const queue = r.queue && Object.fromEntries(Object.entries(queueOf(r.queue)).map(([name, value]) => [name, value ?? null]));
    return client.admin.updateSubscription(r.topic, r.subscription, { ...settingsOf(r), ...queue });
  },
  purge: async (r) => ({ messages: await client.admin.purgeSubscription(r.topic, r.subscription) }),
  backlog: async (r) => ({ messages: await client.admin.backlog(r.topic, r.subscription) }),

  schemas: (r) => keep(r, client.schemas(r.namespace)),
  async frame(r) {
    const writer = await get<sdk.Schemas>(r.registry).writer(r.subject, schemaOf(r), { message: r.indexes });
    return { schema_id: writer.id, value: writer.frame(bytes(r.value) ?? "").toString("base64") };
  },
  async unframe(r) {
    const [registry, message] = [get<sdk.Schemas>(r.registry), receivedOf(r)];
    return { key: showPayload(await registry.keyIn(message)), value: showPayload(await registry.valueIn(message)) };
  },
  find_schema: async (r) => showVersion(await get<sdk.Schemas>(r.registry).find(r.subject, schemaOf(r))),
  latest_schema: async (r) => showVersion(await get<sdk.Schemas>(r.registry).version(r.subject)),
  async check_schema(r) {
    const { compatible, problems } = await get<sdk.Schemas>(r.registry).check(r.subject, schemaOf(r));
    return { compatible, problems: problems.length };
  },
  async send_typed(r) {
    await using producer = await (await ordersOf(r)).producer();
    return await producer.send({ ...r.order, id: BigInt(r.order.id) }, { key: bytes(r.key) });
  },
  async receive_typed(r) {
    const [typed, orders] = [await ordersOf(r), [] as Order[]];
    const consumer = await client.consumer(r.topic, r.subscription, { start: "earliest", type: "shared" });
    const handle = ({ id, customer, items, total }: Order): void => {
      if (orders.push({ id, customer, items, total }) >= r.count) consumer.stop();
    };
    await consumer.run(typed.handler(handle), { concurrency: 1 });
    return { orders };
  },
};

async function answer(request: Request): Promise<object> {
  const operation = operations[request.op];
  if (!operation) throw new Error(`there is no operation ${request.op}`);
  try {
    return { ok: (await operation(request)) ?? {} };
  } catch (error) {
    if (!(error instanceof sdk.GemingaError)) throw error;
    return { error: { kind: kindOf(error), reason: error.reason, retry: error.retry, text: error.message } };
  }
}

/** The id of an order has 64 bits. */
function revive(name: string, value: unknown, context?: { source?: string }): unknown {
  return name === "id" && !Number.isSafeInteger(value) ? BigInt(context?.source ?? "") : (value ?? undefined);
}

function replace(_: string, value: unknown): unknown {
  return typeof value === "bigint" ? JSON.rawJSON(`${value}`) : (value ?? null);
}

process.on("unhandledRejection", (error, promise) => {
  if (!unobserved.has(promise)) throw error;
});
context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
propagation.setGlobalPropagator(
  new CompositePropagator({ propagators: [new W3CTraceContextPropagator(), new W3CBaggagePropagator()] }),
);
createInterface({ input: process.stdin })
  .on("line", async (line) => {
    const request: Request = JSON.parse(line, revive);
    console.log(JSON.stringify({ id: request.id, ...(await answer(request)) }, replace));
  })
  .on("close", () => process.exit());
