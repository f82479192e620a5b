import { deepEqual, equal, ok, rejects } from "node:assert/strict";
import { metrics } from "@opentelemetry/api";
import { type DataPoint, type Histogram, MeterProvider, MetricReader } from "@opentelemetry/sdk-metrics";
import { Client } from "../src/index.js";
import { standalone } from "../src/testing/index.js";
import { useServer, withTopicOf } from "./server.js";

class OnDemand extends MetricReader {
  protected override async onShutdown(): Promise<void> {}
  protected override async onForceFlush(): Promise<void> {}
}

const reader = new OnDemand();
metrics.setGlobalMeterProvider(new MeterProvider({ readers: [reader] }));

/** The sums and the counts of histograms, by instrument, operation and error. */
async function collect(topic: string): Promise<Record<string, number>> {
  const found: Record<string, number> = {};
  const [scope] = (await reader.collect()).resourceMetrics.scopeMetrics;
  equal(scope?.scope.name, "geminga");
  for (const { descriptor, dataPoints } of scope.metrics) {
    for (const { attributes, value } of dataPoints as DataPoint<number | Histogram>[]) {
      deepEqual([attributes["messaging.system"], attributes["messaging.destination.name"]], ["geminga", topic]);
      const parts = ["messaging.operation.type", "messaging.destination.subscription.name", "error.type"].map(
        (name) => attributes[name],
      );
      found[[descriptor.name, ...parts].filter(Boolean).join(" ")] = typeof value === "number" ? value : value.count;
    }
  }
  return found;
}

withTopicOf(useServer())("sends, deliveries, handlers, settles and buffers are measured", async ({ client, producer, topic }) => {
  await client.producer(topic, { memoryBytes: 7 });
  const sends = ["a", "b"].map((value) => producer.send({ value }));
  const buffered = await collect(topic);
  ok(buffered["geminga.client.buffer.usage"]);
  await Promise.all(sends);
  await rejects(producer.send({ value: "", priority: 99 }));
  const consumer = await client.consumer(topic, "s", { start: "earliest" });
  await consumer.run(async (message) => {
    if (message.text() === "a") return message.accept();
    if (message.attempt === 1) throw new RangeError("not yet");
    consumer.stop();
  });
  deepEqual(await collect(topic), {
    "messaging.client.sent.messages send": 2,
    "messaging.client.sent.messages send INVALID_REQUEST": 1,
    "messaging.client.consumed.messages receive s": 3,
    "messaging.client.operation.duration send": 1,
    "messaging.client.operation.duration settle s": 1,
    "messaging.process.duration process s": 2,
    "messaging.process.duration process s RangeError": 1,
    "geminga.client.buffer.usage": 0,
    "geminga.client.buffer.limit": 100_007,
  });

  await using server = await standalone();
  await using other = new Client(server.address);
  const stranded = await other.producer(topic, { messageTimeoutMs: 1000 });
  await server.close();
  await rejects(stranded.send({ value: "c" }));
  ok(Object.entries(await collect(topic)).some(([name, sum]) => name.startsWith("geminga.client.retries send ") && sum > 0));
});
