// The driver of the shared suite: see tests/sdks/README.md.
import { AsyncResource } from "node:async_hooks";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { context, propagation, ROOT_CONTEXT } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import { CompositePropagator, W3CBaggagePropagator, W3CTraceContextPropagator } from "@opentelemetry/core";
import * as sdk from "../src/index.js";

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

function optionsOf({ start, type, queue = {}, ...r }: Request): sdk.ConsumerOptions {
  const settings = { start, type, leaseMs: r.lease_ms, attemptsMax: r.attempts_max };
  const create = start && { ...settings, filter: queue.filter, priorityMax: queue.priority_max, ttlMs: queue.ttl_ms };
  return { create, name: r.name, processingMsMax: r.processing_time_max_ms };
}

function show(m: sdk.Content & Partial<sdk.Received>): object {
  const headers = m.rawHeaders.map(([name, value]) => [name, value.toString("base64")]);
  const times = { event_time_ms: m.eventTimeMs, deliver_at_ms: m.deliverAtMs, ttl_ms: m.ttlMs, publish_time_ms: m.publishTimeMs };
  const content = { key: m.key?.toString("base64"), value: m.value?.toString("base64"), headers, priority: m.priority };
  return { segment: m.segment, offset: m.offset, attempt: m.attempt, ...content, ...times };
}

const operations: Record<string, (r: Request) => unknown> = {
  connect(r) {
    const tls = { caFile: r.ca_file, certFile: r.cert_file, keyFile: r.key_file };
    client = new sdk.Client(r.servers, { token: r.token, tokenFile: r.token_file, tls, openTimeoutMs: r.open_timeout_ms });
  },
  disconnect: () => client.close(),
  usage: () => ({ tasks: 0 }),
  close: (r) => get<sdk.Producer | sdk.Consumer | Pool>(r.object).close(),
  async producer(r) {
    keep(r, await client.producer(r.topic, { messageTimeoutMs: r.message_timeout_ms, memoryBytes: r.memory_bytes }));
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
    const message = await get<sdk.Consumer>(r.source).receive();
    keep(r, [message]);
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
    if (r.txn) return get<sdk.Transaction>(r.txn).accept(message);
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
};

async function answer(request: Request): Promise<object> {
  const operation = operations[request.op];
  if (!operation) throw new Error(`there is no operation ${request.op}`);
  try {
    return { ok: (await operation(request)) ?? {} };
  } catch (error) {
    if (!(error instanceof sdk.GemingaError)) throw error;
    const kind = error.name
      .replace("Error", "")
      .replace(/\B[A-Z]/g, "_$&")
      .toLowerCase();
    return { error: { kind, reason: error.reason, retry: error.retry, text: error.message } };
  }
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
    const request: Request = JSON.parse(line, (_, value) => value ?? undefined);
    console.log(JSON.stringify({ id: request.id, ...(await answer(request)) }, (_, value) => value ?? null));
  })
  .on("close", () => process.exit());
