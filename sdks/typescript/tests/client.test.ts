// The behaviour that is particular to Node. The shared suite has the rest.
import { deepEqual, equal, match, ok, rejects } from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { promisify } from "node:util";
import { type handleUnaryCall, Server, ServerCredentials, status } from "@grpc/grpc-js";
import { AdminService } from "../src/gen/geminga/admin/v1/admin.js";
import { Client, type ConsumerOptions, type NewSubscription, type Received } from "../src/index.js";
import { useServer, withTopicOf } from "./server.js";

const server = useServer();
const create: NewSubscription = { start: "earliest", type: "shared" };
const withTopic = withTopicOf(server);

withTopic("polling with short timeouts gets every message once", async ({ client, producer, topic }) => {
  const [consumer, offsets] = [await client.consumer(topic, "s", { create: { start: "earliest" } }), [] as number[]];
  for (let n = 0; n < 50; n++) void producer.send({ value: "" });
  while (offsets.length < 50) {
    const batch = await consumer
      .receiveBatch(7, 60_000, { signal: AbortSignal.timeout(1) })
      .catch((error) => equal(error.name, "TimeoutError"));
    for (const message of batch ?? []) offsets.push(await message.accept().then(() => message.offset));
  }
  deepEqual(offsets, [...offsets.keys()]);
});

withTopic("a full buffer refuses a send, and ready waits for space", async ({ producer }) => {
  void producer.send({ value: Buffer.alloc(100_000) });
  await rejects(producer.send({ value: "" }), { name: "NotSentError" });
  await producer.ready();
  equal((await producer.send({ value: "" })).offset, 1);
});

withTopic("flush and close report the failed sends that nobody observed, once", async ({ producer }) => {
  void producer.send({ value: Buffer.alloc(100_000) });
  const [observedLater] = [1, 2, 3].map(() => producer.send({ value: "" }));
  await rejects(observedLater as Promise<unknown>);
  await rejects(producer.flush(), { name: "NotSentError", retry: "safe", message: /producer\.ready\(\).*2 of the sends/ });
  await producer.flush();
  const client = new Client(server.url);
  void (await client.producer(producer.topic)).send({ value: "", priority: 99 });
  await rejects(client.close(), { name: "RefusedError", reason: "INVALID_REQUEST" });
});

withTopic("a handler's error is the reason of its disposed transaction's dead letter", async ({ client, producer, topic }) => {
  const handle = async (message: Received): Promise<void> => {
    await using transaction = await client.beginTransaction();
    transaction.accept(message);
    await transaction.flush();
    throw new Error("no such customer");
  };
  const deadLetterTopic = `${topic}-dead`;
  const letters = await client.consumer(deadLetterTopic, "s", { create });
  await client.worker(topic, "s", handle, { create: { ...create, attemptsMax: 1, deadLetterTopic } });
  await producer.send({ value: "" });
  match((await letters.receive()).headers["geminga-reason"] ?? "", /no such customer/);
});

withTopic("an overdue handler's transaction is aborted while the handler hangs", async ({ client, producer, topic }) => {
  const over = Promise.withResolvers<void>();
  const transaction = await client.beginTransaction();
  const handle = async (message: Received): Promise<void> => {
    transaction.accept(message);
    await over.promise;
  };
  const deadLetterTopic = `${topic}-dead`;
  const letters = await client.consumer(deadLetterTopic, "s", { create });
  const options = { create: { ...create, attemptsMax: 1, deadLetterTopic }, concurrency: 2, processingMsMax: 1000 };
  await client.worker(topic, "s", handle, options);
  await producer.send({ value: "" });
  const letter = await letters.receive().finally(over.resolve);
  match(letter.headers["geminga-reason"] ?? "", /did not finish within 1 s/);
  await rejects(transaction.commit(), { reason: "TXN_ABORTED" });
});

withTopic("a handler that hangs is signalled, and then ends its worker", async ({ client, producer, topic }) => {
  const messages: Received[] = [];
  const hang = (message: Received): Promise<never> => new Promise(() => messages.push(message));
  await producer.send({ value: "" });
  const worker = await client.worker(topic, "s", hang, { create, processingMsMax: 100, stopTimeoutMs: 0 });
  await rejects(worker.closed, /offset 0.*restart/);
  ok(messages[0]?.signal.aborted);
});

withTopic("a blocked event loop keeps its message and its transaction", async ({ client, producer, topic }) => {
  await producer.send({ value: "" });
  const message = await (await client.consumer(topic, "s", { create })).receive();
  await client.transaction((transaction) => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 8000);
    transaction.accept(message);
  });
});

withTopic("a handler that outlasts the shutdown is signalled, and costs no attempt", async ({ client, producer, topic }) => {
  const started = Promise.withResolvers<Received>();
  const hang = (message: Received): Promise<unknown> => {
    started.resolve(message);
    return once(message.signal, "abort");
  };
  const worker = await client.worker(topic, "s", hang, { create, stopTimeoutMs: 10 });
  await producer.send({ value: "" });
  const { signal } = await started.promise;
  await rejects(worker.close(), /stopTimeoutMs/);
  ok(signal.aborted);
  equal((await (await client.consumer(topic, "s")).receive()).attempt, 1);
});

withTopic("a handler can publish while its client closes", async ({ client, producer, topic, log }) => {
  const handle = async (): Promise<void> => {
    void client.close();
    await client.transaction((transaction) => transaction.send(producer, { value: "" }));
    await producer.send({ value: "" });
  };
  await producer.send({ value: "" });
  await (await client.worker(topic, "s", handle, { create })).closed;
  deepEqual(log, []);
});

withTopic("a worker ends with the error of its subscription", async ({ client, topic }) => {
  const ended = rejects((await client.worker(topic, "s", () => {}, { create })).closed, /_NOT_FOUND/);
  await client.call(AdminService.deleteTopic, { name: topic });
  await ended;
});

withTopic("a send that nobody awaits fails its commit, and is the dead letter's reason", async ({ client, producer, topic }) => {
  const handle = (message: Received): Promise<void> =>
    client.transaction((transaction) => {
      transaction.accept(message);
      void transaction.send(producer, { value: "", priority: 99 });
    });
  const deadLetterTopic = `${topic}-dead`;
  const letters = await client.consumer(deadLetterTopic, "s", { create });
  await client.worker(topic, "s", handle, { create: { ...create, attemptsMax: 2, deadLetterTopic } });
  await producer.send({ value: "" });
  match((await letters.receive()).headers["geminga-reason"] ?? "", /priority is 99/);
});

withTopic("a batch ends before its messages expire or time out", async ({ client, producer, topic }) => {
  const gather = async (name: string, options: ConsumerOptions): Promise<void> => {
    const [message] = await (await client.consumer(topic, name, options)).receiveBatch(9, 3_600_000);
    equal(message?.attempt, 1);
  };
  await producer.send({ value: "" });
  await Promise.all([gather("a", { create: { ...create, ttlMs: 10_000 } }), gather("b", { create, processingMsMax: 10_000 })]);
});

withTopic("a handler that accepts early keeps its key until it returns", async ({ client, producer, topic }) => {
  const [steps, otherKey, done] = [[] as string[], Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const handle = async (message: Received): Promise<void> => {
    if (message.text() === "first") {
      await message.accept();
      await producer.send({ key: "a", value: "second" });
      await producer.send({ key: "b", value: "other" });
      await otherKey.promise;
    }
    otherKey.resolve();
    if (steps.push(message.text()) === 3) done.resolve();
  };
  await producer.send({ key: "a", value: "first" });
  await client.worker(topic, "s", handle, { concurrency: 2, create: { ...create, type: "key_shared" } });
  await done.promise;
  deepEqual(steps, ["other", "first", "second"]);
});

withTopic("a request to a topic without subscriptions fails at once", async ({ client, topic }) => {
  await rejects(client.request(topic, { value: "" }), { reason: "SUBSCRIPTION_NOT_FOUND" });
});

test("an older server is refused with the version that the SDK needs", async (t) => {
  const old = new Server();
  t.after(() => old.forceShutdown());
  await using client = new Client(
    `127.0.0.1:${await promisify(old.bindAsync.bind(old))("127.0.0.1:0", ServerCredentials.createInsecure())}`,
  );
  await rejects(client.consumer("t", "s"), /needs Geminga 0\.4\.0/);
});

test("a server that cannot work gets one new connection a second", async (t) => {
  const [old, peers] = [new Server(), new Set<string>()];
  t.after(() => old.forceShutdown());
  const deleteTopic: handleUnaryCall<unknown, unknown> = (call, answer) => {
    peers.add(call.getPeer());
    answer({ code: status.UNIMPLEMENTED });
  };
  old.addService({ deleteTopic: AdminService.deleteTopic }, { deleteTopic });
  await using client = new Client(
    `127.0.0.1:${await promisify(old.bindAsync.bind(old))("127.0.0.1:0", ServerCredentials.createInsecure())}`,
  );
  const clock = t.mock.method(performance, "now", () => 0);
  for (const [timeMs, connections] of [
    [0, 2],
    [999, 2],
    [1000, 3],
  ] as const) {
    clock.mock.mockImplementation(() => timeMs);
    for (let n = 0; n < 5; n++) await rejects(client.admin.deleteTopic("t"), /upgrade the cluster/);
    equal(peers.size, connections);
  }
});
