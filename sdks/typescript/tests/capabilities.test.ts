// Readers, pulls, pools, named and compressing producers, and administration, as far as the shared suite does not reach them.
import { deepEqual, equal, match, ok, rejects } from "node:assert/strict";
import { test } from "node:test";
import { Codec } from "../src/gen/geminga/v1/common.js";
import { PeekRequest, SubscriberService } from "../src/gen/geminga/v1/subscriber.js";
import { Client, type NewSubscription, type Producer, type Received } from "../src/index.js";
import { useServer, withTopicOf } from "./server.js";

const server = useServer();
const withTopic = withTopicOf(server);
const create: NewSubscription = { start: "earliest", type: "shared" };
const invalid = { name: "RefusedError", reason: "INVALID_REQUEST" };

function publish(producer: Producer, count: number): Promise<unknown> {
  return Promise.all(Array.from({ length: count }, (_, n) => producer.send({ value: `${n}` })));
}

withTopic(
  "a reader polls without loss, seeks while it waits, and ends its loop when it closes",
  async ({ client, producer, topic }) => {
    const reader = await client.reader(topic, { start: "latest" });
    await rejects(reader.receive({ signal: AbortSignal.timeout(1) }), { name: "TimeoutError" });
    await publish(producer, 3);
    deepEqual(
      (await Promise.all([0, 1, 2].map(() => reader.receive()))).map((one) => one.text()),
      ["0", "1", "2"],
    );
    const waiting = reader.receive();
    await reader.seek({ offset: 1 });
    equal((await waiting).offset, 1);
    await rejects(reader.seek({ offset: 1, timeMs: 1 }), invalid);
    const rest: number[] = [];
    for await (const { offset } of reader) if (rest.push(offset)) setImmediate(() => reader.close());
    deepEqual(rest, [2]);
    await rejects(client.reader(topic, { segments: [9] }), { reason: "SEGMENT_NOT_FOUND" });
  },
);

withTopic("a peek passes aborted messages, and stops at an open transaction", async ({ client, producer, topic }) => {
  const [aborted, open] = [await client.beginTransaction(), await client.beginTransaction()];
  await aborted.send(producer, { value: "aborted" });
  await aborted.abort();
  await producer.send({ value: "kept" });
  await open.send(producer, { value: "open" });
  await (await client.reader(topic)).receive(); // the segment knows of the abort
  const { messages, ...bounds } = await client.peek(topic, { messagesMax: 9 });
  deepEqual(
    messages.map((one) => one.text()),
    ["kept"],
  );
  deepEqual(bounds, { damaged: [], firstOffset: 0, stableOffset: 2, nextOffset: 3 });
});

withTopic("batches are stored with the producer's codec, also in a transaction", async ({ client, topic }) => {
  const [reader, value] = [await client.reader(topic), "long ".repeat(1000)];
  for (const [compression, codec] of [
    ["lz4", Codec.LZ4],
    ["zstd", Codec.ZSTD],
  ] as const) {
    const producer = await client.producer(topic, { compression });
    for (const { offset } of [await producer.send({ value }), await client.transaction((txn) => txn.send(producer, { value }))]) {
      equal((await reader.receive()).text(), value);
      const stored = await client.call(
        SubscriberService.peek,
        PeekRequest.create({ topic, from: { offset: BigInt(offset ?? -1) } }),
      );
      equal(stored.deliveries[0]?.codec, codec);
    }
  }
  await rejects(client.producer(topic, { compression: "gzip" as "lz4" }), invalid);
});

withTopic("a named producer ends once a newer one of its name has stored", async ({ client, topic }) => {
  const older = await client.producer(topic, { name: "shop" });
  await older.send({ value: "older" });
  const newer = await client.producer(topic, { name: "shop" });
  deepEqual(await newer.send({ value: "newer" }), { segment: 0, offset: 1, duplicate: false });
  for (const _ of [1, 2]) await rejects(older.send({ value: "late" }), { reason: "PRODUCER_FENCED" });
  equal((await newer.send({ value: "next" })).offset, 2);
  await rejects(
    client.transaction((txn) => txn.send(newer, { value: "" })),
    /named producer cannot send in a transaction/,
  );
});

withTopic("acceptUpTo settles the earlier messages, and needs an ordered subscription", async ({ client, producer, topic }) => {
  await publish(producer, 4);
  const consumer = await client.consumer(topic, "s", { create: { start: "earliest" } });
  const [first, , third] = [await consumer.receive(), await consumer.receive(), await consumer.receive()];
  await third.acceptUpTo();
  equal(await client.admin.backlog(topic, "s"), 1);
  await rejects(first.accept(), { name: "NotHeldError" });
  const shared = await (await client.consumer(topic, "shared", { create })).receive();
  await rejects(shared.acceptUpTo(), invalid);
  await shared.accept();
});

withTopic("closing the client waits for the settles of pulled messages", async ({ client, producer, topic }) => {
  await client.admin.createSubscription(topic, "s", create);
  await publish(producer, 5);
  const other = new Client(server.url, { logger: { warn: () => {} } });
  const messages = await other.pull(topic, "s", { waitMs: 30_000 });
  equal(messages.length, 5);
  for (const message of messages.slice(1)) void message.accept();
  void messages[0]?.giveBack();
  await other.close();
  deepEqual(
    (await client.pull(topic, "s", { waitMs: 30_000 })).map(({ offset, attempt }) => [offset, attempt]),
    [[0, 1]],
  );
  equal(await client.admin.backlog(topic, "s"), 1);
});

withTopic("run has 16 handlers, and its signal lets them finish", async ({ client, producer, topic }) => {
  await publish(producer, 20);
  const [stopping, started] = [new AbortController(), [] as number[]];
  const consumer = await client.consumer(topic, "s", {
    start: "earliest",
    type: "shared",
    processingTimeMaxMs: 60_000,
  });
  const full = Promise.withResolvers<void>();
  const handle = async ({ offset }: Received): Promise<void> => {
    if (started.push(offset) === 16) {
      stopping.abort();
      setImmediate(full.resolve);
    }
    await full.promise;
  };
  await consumer.run(handle, { signal: stopping.signal });
  equal(started.length, 16);
  equal(await client.admin.backlog(topic, "s"), 4);
  await rejects(consumer.run(handle), invalid);
});

withTopic("run ends with the error of its subscription, or quietly with its client", async ({ client, producer, topic }) => {
  await publish(producer, 1);
  const other = new Client(server.url);
  await (await other.consumer(topic, "a", { create })).run(() => void other.close());
  const exclusive = await client.consumer(topic, "b", { create: { start: "earliest" } });
  await rejects(
    exclusive.run(() => client.admin.deleteTopic(topic)),
    /_NOT_FOUND/,
  );
});

withTopic("subscriptions are described, changed field by field, listed and deleted", async ({ client: { admin }, topic }) => {
  await admin.createSubscription(topic, "s", { type: "key-shared", attemptsMax: 3, ttlMs: 0, filter: "a = 1" });
  const { settings } = await admin.updateSubscription(topic, "s", { ttlMs: null, backoffMs: 50 });
  deepEqual(settings, {
    type: "key_shared",
    attemptsMax: 3,
    backoffMs: 50,
    backoffMaxMs: 600_000,
    leaseMs: 300_000,
    filter: "a = 1",
  });
  deepEqual(await admin.listSubscriptions(topic), [await admin.describeSubscription(topic, "s")]);
  await rejects(admin.updateSubscription(topic, "s", { ttl: 1 } as object), invalid);
  await admin.deleteSubscription(topic, "s");
  deepEqual(await admin.listSubscriptions(topic), []);
});

withTopic("dead letters are listed, and replayed or discarded by a filter", async ({ client, producer, topic }) => {
  const { admin } = client;
  const copies = await client.consumer(`${topic}-dead`, "s", { create });
  await admin.createSubscription(topic, "d", { ...create, deadLetterTopic: `${topic}-dead` });
  await publish(producer, 3);
  for (const message of await client.pull(topic, "d", { waitMs: 30_000 })) await message.reject(`bad ${message.text()}`);
  for (const _ of [1, 2, 3]) await copies.receive();
  const letters = await admin.listDeadLetters(topic, "d");
  deepEqual(letters.map(({ message, origin }) => `${message.text()} ${origin}`).sort(), ["0 0:0", "1 0:1", "2 0:2"]);
  match((await admin.listDeadLetters(topic, "d", { reason: "bad 1", max: 1 }))[0]?.reason ?? "", /bad 1/);
  for (const empty of [{ ids: [] }, { reason: "" }, { key: undefined }])
    await rejects(admin.discardDeadLetters(topic, "d", empty), invalid);
  equal(await admin.replayDeadLetters(topic, "d", { reason: "bad 1" }), 1);
  equal((await client.pull(topic, "d", { waitMs: 30_000 }))[0]?.text(), "1");
  equal(await admin.discardDeadLetters(topic, "d"), 2);
  deepEqual(await admin.listDeadLetters(topic, "d"), []);
});

test("tenants, namespaces, topics and policies are administered", async () => {
  await using client = new Client(server.url);
  const { admin } = client;
  await admin.createTenant("acme");
  await admin.createNamespace("acme/shop", { autoCreateTopics: false });
  ok((await admin.listTenants()).includes("acme"));
  deepEqual(await admin.listNamespaces("acme"), ["acme/shop"]);
  await admin.createTopic("acme/shop/t", { segments: 2 });
  equal(await admin.splitSegment("acme/shop/t", 0), 2);
  equal((await admin.describeTopic("acme/shop/t")).segments, 3);
  await admin.setPolicies("acme/shop", { retentionMs: 86_400_000, backlogAction: "hold", ttlMs: 60_000 });
  deepEqual((await admin.setPolicies("acme/shop", { ttlMs: null })).own, { retentionMs: 86_400_000, backlogAction: "hold" });
  equal((await admin.getPolicies("acme/shop/t")).effective.backlogAction, "hold");
  await admin.deleteTopic("acme/shop/t");
  await admin.deleteNamespace("acme/shop");
  await admin.deleteTenant("acme");
  deepEqual(await admin.listTenants(), ["public"]);
});
