// Publishes N messages to one fresh partition and waits for all acks, then consumes and acknowledges them. Prints one JSON line for
// each phase, with the CPU time of this process in it. `scripts/sdks/typescript bench` builds it, with the SDK's lock file.
import { equal, ok } from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { EventEmitter, once } from "node:events";
import { parseArgs } from "node:util";
import { Client } from "geminga";
import { AdminService, CreateSubscriptionRequest, CreateTopicRequest } from "geminga/admin/v1/admin";
import { SubscriptionType } from "geminga/v1/common";
import { Kafka, logLevel, Partitioners } from "kafkajs";

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: { count: { type: "string" }, size: { type: "string" } },
});
const [system = "", address = ""] = positionals;
const [count, size] = [Number(values.count ?? 200_000), Number(values.size ?? 1024)];
ok(
  ["geminga", "worker", "kafka"].includes(system) && address,
  "usage: bench geminga|worker|kafka ADDRESS --count N --size BYTES",
);
ok(
  [count, size].every((number) => Number.isInteger(number) && number > 0),
  "count and size are integers from 1",
);
const [value, name] = [randomBytes(size), `bench-${randomBytes(6).toString("hex")}`];
const events = new EventEmitter();
const allHandled = once(events, "done");
let left = count;

function handle(message: { value: Buffer | null }): void {
  equal(message.value?.length, size);
  if (--left === 0) events.emit("done");
}

async function phase(name: string, work: () => Promise<void>): Promise<void> {
  const [began, before] = [performance.now(), process.cpuUsage()];
  await work();
  const [seconds, cpu] = [(performance.now() - began) / 1e3, process.cpuUsage(before)];
  console.log(JSON.stringify({ system, phase: name, messages: count, seconds, cpu_s: (cpu.user + cpu.system) / 1e6 }));
}

/** Its defaults. A failed send or settle ends the process. */
async function withGeminga(): Promise<void> {
  const [client, topic] = [new Client(address, { logger: { warn: (text) => ok(false, text) } }), `public/default/${name}`];
  const settings = { type: system === "worker" ? SubscriptionType.SHARED : SubscriptionType.EXCLUSIVE };
  await client.call(AdminService.createTopic, CreateTopicRequest.create({ name: topic }));
  await client.call(AdminService.createSubscription, CreateSubscriptionRequest.create({ topic, name, settings }));
  const producer = await client.producer(topic);
  await phase("publish", async () => {
    for (let n = 0; n < count; n++) {
      await producer.ready();
      void producer.send({ value });
    }
    await producer.flush();
  });
  await phase("consume", async () => {
    if (system === "worker") {
      const worker = await client.worker(topic, name, handle, { concurrency: 16 });
      await allHandled;
      return worker.close();
    }
    const consumer = await client.consumer(topic, name);
    while (left > 0) {
      const message = await consumer.receive();
      handle(message);
      void message.accept();
    }
    return consumer.close();
  });
  await client.call(AdminService.deleteTopic, { name: topic });
  await client.close();
}

/** KafkaJS does not batch sends, so each call has as many messages as a broker takes. Offsets are committed after each fetch. */
async function withKafka(): Promise<void> {
  const kafka = new Kafka({ brokers: [address], logLevel: logLevel.NOTHING, retry: { retries: 10 } });
  const producer = kafka.producer({ idempotent: true, createPartitioner: Partitioners.DefaultPartitioner });
  // `stop` waits for the fetch in flight.
  const [admin, consumer] = [kafka.admin(), kafka.consumer({ groupId: name, maxWaitTimeInMs: 20 })];
  await admin.createTopics({ topics: [{ topic: name, numPartitions: 1, replicationFactor: 1 }], waitForLeaders: false });
  await producer.connect();
  // The first message waits for a leader, and a new group for its rebalance: neither is throughput.
  await producer.send({ topic: name, messages: [{ value: "warm" }] });
  await phase("publish", async () => {
    const most = Math.max(Math.floor(1_000_000 / (size + 20)), 1);
    for (let sent = 0; sent < count; sent += most) {
      await producer.send({ topic: name, messages: Array.from({ length: Math.min(most, count - sent) }, () => ({ value })) });
    }
  });
  await consumer.subscribe({ topic: name, fromBeginning: true });
  await consumer.run({ eachMessage: async ({ message }) => (message.offset === "0" ? undefined : handle(message)) });
  await phase("consume", async () => {
    await allHandled;
    await consumer.stop();
  });
  await admin.deleteTopics({ topics: [name] });
  await Promise.all([admin, producer, consumer].map((one) => one.disconnect()));
}

void (system === "kafka" ? withKafka() : withGeminga());
