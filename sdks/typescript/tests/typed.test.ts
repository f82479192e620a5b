import { deepEqual, equal, match, ok, rejects } from "node:assert/strict";
import { Type } from "avsc";
import { z } from "zod";
import { Client, type NewSubscription, optional } from "../src/index.js";
import { outcome, received } from "../src/testing/index.js";
import { avro } from "../src/typed/avro.js";
import { json } from "../src/typed/json.js";
import { protobuf } from "../src/typed/protobuf.js";
import { OrderSchema } from "./gen/shop/order_pb.js";
import { LabelSchema, Shipment_ParcelSchema } from "./gen/shop/parcel_pb.js";
import { FORMATS, ORDER_AVRO, type Order, plain } from "./orders.js";
import { useServer, withTopicOf } from "./server.js";

const server = useServer();
const withTopic = withTopicOf(server);
const create: NewSubscription = { start: "earliest", type: "key_shared" };
const order: Order = { id: 2n ** 63n - 1n, customer: "Zoë", items: ["tea", ""], total: 1e20 };
const subjectOf = (topic: string): string => `${topic.split("/")[2]}-value`;

for (const [format, serde] of Object.entries(FORMATS)) {
  withTopic(
    `${format}: a value that cannot be decoded fails alone, also in a batch of its key`,
    async ({ client, producer, topic }) => {
      const orders = client.typed(topic, serde);
      const [typed, key, good] = [await orders.producer(), "k", (await orders.encode(order)) as Buffer];
      const deadLetterTopic = `${topic}-dead`;
      const letters = await client.consumer(deadLetterTopic, "s", { create: { start: "earliest" } });
      await typed.send(order, { key, headers: { n: "1" } });
      for (const value of [good.subarray(0, -3), null, Buffer.from([0, 0, 9, 9, 9, 1])]) await producer.send({ key, value });
      await client.transaction((transaction) => transaction.send(typed, { ...order, id: -1n }, { key, headers: { n: "2" } }));

      const [consumer, seen] = [await client.consumer(topic, "s", { create: { ...create, deadLetterTopic } }), [] as unknown[]];
      const handle = orders.batchHandler((batch) => {
        if (seen.push(...batch.map(({ value, message }) => [plain(value), message.headers.n])) >= 2) consumer.stop();
      });
      await consumer.runBatches(handle, { max: 5, waitMs: 1000 });
      deepEqual(seen, [
        [order, "1"],
        [{ ...order, id: -1n }, "2"],
      ]);
      const reasons = (await letters.receiveBatch(3, 60_000)).map(({ headers }) => headers["geminga-reason"]);
      equal(reasons.filter((reason) => reason?.includes("the value cannot be decoded")).length, 3);
      match(reasons.join(), /tombstone/);
      match(reasons.join(), /SCHEMA_NOT_FOUND/);

      await rejects(typed.send({ ...order, id: "x" } as never), { reason: "INVALID_REQUEST", message: /cannot be encoded/ });
      equal((await client.schemas().version(subjectOf(topic))).version, 1);
      const other = format === "json" ? FORMATS.avro : FORMATS.json;
      await rejects(client.typed(topic, other).decode(received({ value: good })), {
        name: "UndecodableError",
        message: /it is \w+, not/,
      });
    },
  );
}

withTopic("an incompatible schema fails the producer, and an optional type has tombstones", async ({ client, topic }) => {
  const names = client.typed(topic, optional(json(z.string())));
  await (await names.producer()).send(null, { key: "k" });
  equal(await names.decode(await (await client.reader(topic)).receive()), null);
  await rejects(client.typed(topic, json(z.number())).producer(), { reason: "INCOMPATIBLE_SCHEMA" });
  await rejects(client.typed(topic, json(z.date())).producer(), { reason: "INVALID_SCHEMA" });
});

withTopic("Avro resolves a writer's references and older fields, from a prefix or a header", async ({ client, topic }) => {
  const size = { type: "enum", name: "Size", symbols: ["S", "L"] };
  const box = (type: unknown, ...more: object[]): object => ({
    type: "record",
    name: "Box",
    fields: [{ name: "size", type }, ...more],
  });
  const [registry, dropped] = [client.schemas(), { name: "old", type: { type: "map", values: ["null", "long"] } }];
  await registry.register("size", { type: "avro", text: JSON.stringify(size) });
  const written = {
    type: "avro",
    text: JSON.stringify(box("Size", dropped)),
    references: [{ name: "Size", subject: "size" }],
  } as const;
  const data = Type.forSchema(box(size, dropped) as never).toBuffer({ size: "L", old: { a: 1, b: null } });
  const { header } = (await registry.register(subjectOf(topic), written)).registered;
  const boxes = client.typed(topic, avro<object>(box(size, { name: "n", type: "long", default: 7 }), { bigints: true }));
  const prefixed = (await registry.writer(subjectOf(topic), written)).frame(data);
  for (const message of [{ value: prefixed }, { value: data, headers: { __value_schema_id: header } }])
    deepEqual({ ...(await boxes.decode(received(message))) }, { size: "L", n: 7n });
  await rejects(boxes.decode(received({ value: data })), /names no schema/);
  await rejects(client.typed(topic, FORMATS.avro).decode(received({ value: prefixed })), { name: "UndecodableError" });
});

withTopic("an Avro value that announces a billion items is refused at once", async ({ client, topic }) => {
  const writer = await client.schemas().writer(subjectOf(topic), { type: "avro", text: JSON.stringify(ORDER_AVRO) });
  const value = writer.frame(Buffer.concat([Buffer.from([2, 0]), Type.forSchema("long").toBuffer(2 ** 30)]));
  await rejects(client.typed(topic, FORMATS.avro).decode(received({ value })), /more items than it has/);
});

withTopic("Protobuf registers imports, names a nested type, and refuses another one", async ({ client, topic }) => {
  const parcels = client.typed(topic, protobuf(Shipment_ParcelSchema));
  await (await parcels.producer()).send({ order, sentAt: { seconds: 9n } });
  const stored = await (await client.reader(topic)).receive();
  equal((await parcels.decode(stored)).order?.id, order.id);
  const { references } = (await client.schemas().version(subjectOf(topic))).registered;
  deepEqual(references, [{ name: "shop/order.proto", subject: "shop/order.proto", version: 1 }]);
  await rejects(client.typed(topic, protobuf(LabelSchema)).decode(stored), /its type is shop.Shipment.Parcel, not shop.Label/);
  equal((await client.typed(topic, protobuf(OrderSchema)).decode(received({ value: Buffer.from([8, 5]) }))).id, 5n);
});

withTopic("a value is given back, and not rejected, while the registry does not answer", async ({ client, topic }) => {
  const message = received({ value: await client.typed(topic, FORMATS.json).encode(order) });
  const log: string[] = [];
  const closed = new Client(server.url, { logger: { warn: (line) => log.push(line) } });
  await closed.close();
  const handle = closed.typed(topic, FORMATS.json).handler(() => ok(false));
  await Promise.all([handle(message), handle(message)]);
  deepEqual(outcome(message), { kind: "given_back", delayMs: 1000 });
  match(log.join(), /the registry gives no schema/);
  equal(log.length, 1);
});
