// Metrics by OpenTelemetry's conventions for messaging, through the global meter provider at the time an operation is prepared.
import { type Attributes, type Counter, createNoopMeter, type Histogram, type Meter, metrics } from "@opentelemetry/api";
import { GemingaError, kindOf } from "./errors.js";
import { now } from "./time.js";

const BUCKETS_S = [0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1, 2.5, 5, 7.5, 10];
const COUNTERS: Partial<Record<Name, string>> = {
  send: "messaging.client.sent.messages",
  receive: "messaging.client.consumed.messages",
};

type Name = "send" | "receive" | "process" | "settle";
/** An error, or the value of `error.type`. */
type Failure = Error | string | undefined;

interface ObservedBuffer {
  topic: string;
  used: { readonly bytes: number };
  limit: number;
}

const buffersOfMeters = new WeakMap<Meter, Set<ObservedBuffer>>();

/** Undefined without a provider. A reader has no subscription. */
export function operation(name: Name, topic: string, subscription = ""): Operation | undefined {
  // The API has metrics since 1.3.
  const meter = metrics?.getMeter("geminga");
  return meter && meter !== createNoopMeter() ? new Operation(meter, name, topic, subscription) : undefined;
}

/** The instruments and attributes of one kind of operation on a topic. */
export class Operation {
  readonly #attributes: Attributes;
  readonly #messages: Counter | undefined;
  readonly #duration: Histogram;
  readonly #retries: Counter;

  constructor(
    private readonly meter: Meter,
    name: Name,
    private readonly topic: string,
    subscription: string,
  ) {
    this.#attributes = { ...attributesOf(topic), "messaging.operation.name": name, "messaging.operation.type": name };
    if (subscription) this.#attributes["messaging.destination.subscription.name"] = subscription;
    const counter = COUNTERS[name];
    this.#messages = counter ? meter.createCounter(counter, { unit: "{message}" }) : undefined;
    const histogram = name === "process" ? "messaging.process.duration" : "messaging.client.operation.duration";
    this.#duration = meter.createHistogram(histogram, { unit: "s", advice: { explicitBucketBoundaries: BUCKETS_S } });
    this.#retries = meter.createCounter("geminga.client.retries", { unit: "{retry}" });
  }

  count(messages: number, failure?: Failure): void {
    if (messages > 0) this.#messages?.add(messages, this.#with(failure));
  }

  /** Records an operation that ends now. */
  time(began: number, failure?: Failure): void {
    this.#duration.record((now() - began) / 1000, this.#with(failure));
  }

  onRetry(cause: GemingaError): void {
    this.#retries.add(1, this.#with(cause));
  }

  /** Reports a producer's buffer until the result is called. */
  observe(used: ObservedBuffer["used"], limit: number): () => void {
    const [buffers, buffer] = [
      buffersOfMeters.getOrInsertComputed(this.meter, observeBuffers),
      { topic: this.topic, used, limit },
    ];
    buffers.add(buffer);
    return () => void buffers.delete(buffer);
  }

  #with(failure: Failure): Attributes {
    if (!failure) return this.#attributes;
    const type = failure instanceof GemingaError ? (failure.reason ?? kindOf(failure)) : failure;
    return { ...this.#attributes, "error.type": typeof type === "string" ? type : type.name };
  }
}

/** The producers of a topic are added up, since they have the same attributes. */
function observeBuffers(meter: Meter): Set<ObservedBuffer> {
  const buffers = new Set<ObservedBuffer>();
  const observe = (name: string, bytesOf: (buffer: ObservedBuffer) => number): void =>
    meter.createObservableUpDownCounter(name, { unit: "By" }).addCallback((result) => {
      for (const [topic, all] of Map.groupBy(buffers, (buffer) => buffer.topic))
        result.observe(
          all.reduce((sum, one) => sum + bytesOf(one), 0),
          attributesOf(topic),
        );
    });
  observe("geminga.client.buffer.usage", ({ used }) => used.bytes);
  observe("geminga.client.buffer.limit", ({ limit }) => limit);
  return buffers;
}

function attributesOf(topic: string): Attributes {
  return { "messaging.system": "geminga", "messaging.destination.name": topic };
}
