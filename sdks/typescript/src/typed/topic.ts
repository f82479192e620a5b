import { callable, fullTopic, unexpected } from "../arguments.js";
import type { Client } from "../client.js";
import { causeOf, describe, RefusedError, UndecodableError } from "../errors.js";
import type { Content } from "../message.js";
import type { Producer, ProducerOptions } from "../producer.js";
import type { Received } from "../received.js";
import type { SchemaWriter } from "../schemas/framing.js";
import type { Schemas } from "../schemas/registry.js";
import type { Schema } from "../schemas/schema.js";
import { now } from "../time.js";
import type { Transport } from "../transport.js";
import { Decoding } from "./decoding.js";
import { framed, TypedProducer } from "./producer.js";
import type { Definition, Serde } from "./serde.js";

/** The time after which a message comes again if the registry has not given its schema. */
const ASK_AGAIN_MS = 1000;
/** The wait for the registry is no part of a handler's processing time, which begins again this often. */
const EXTEND_EVERY_MS = 500;
const WARN_EVERY_MS = 10_000;

/** A value with its message. */
export interface Decoded<Value> {
  /** The decoded value. */
  value: Value;
  /** The message, with its key, headers and settles. */
  message: Received;
}

/** The values of one topic. Their schema is registered under the subject `TOPIC-value`, once, before the first is sent. */
export class Typed<Value, Input = Value> {
  /** The topic's full name. */
  readonly topic: string;
  readonly #client: Client;
  readonly #transport: Transport;
  readonly #serde: Serde<Value, Input>;
  readonly #registry: Schemas;
  readonly #decoding: Decoding<Value>;
  #writer: Promise<SchemaWriter> | undefined;
  #warnedAt = -Infinity;

  /** @internal */
  constructor(client: Client, transport: Transport, topic: string, serde: Serde<Value, Input>) {
    if (typeof serde?.decoder !== "function") throw unexpected("the serde", serde, "one such as json(Order) of geminga/json");
    this.topic = fullTopic(topic);
    this.#client = client;
    this.#transport = transport;
    this.#serde = serde;
    this.#registry = client.schemas(this.topic.slice(0, this.topic.lastIndexOf("/")));
    this.#decoding = new Decoding(this.#registry, serde);
  }

  /** Opens a producer of values. It fails with the registry's reason if that refuses the schema. */
  async producer(options: ProducerOptions = {}): Promise<TypedProducer<Input>> {
    const producer: Producer = await this.#client.producer(this.topic, options);
    try {
      return new TypedProducer(producer, this.#serde, await this.#registered());
    } catch (error) {
      await producer.close();
      throw error;
    }
  }

  /** The bytes of a value with their prefix, for any call that takes a message. */
  async encode(value: Input): Promise<Buffer | null> {
    return framed(this.#serde, await this.#registered(), value);
  }

  /** The value of a message. Nothing is settled. `UndecodableError`: the value is at fault. Any other error is the registry's. */
  async decode(message: Content): Promise<Value> {
    return (await this.#decoding.prepare(message))();
  }

  /**
   * A handler for `run` or `worker`, which calls yours with the value and its message. A message whose value cannot be decoded is
   * rejected instead. If the registry does not give its schema, it is given back, which counts as no attempt.
   */
  handler(handle: (value: Value, message: Received) => unknown): (message: Received) => Promise<void> {
    callable("the handler", handle);
    return async (message) => {
      const [decoded] = await this.#decoded([message]);
      if (decoded) await handle(decoded.value, message);
    };
  }

  /** Like `handler`, for `runBatches` or `batchWorker`. Yours gets the rest of a batch with rejected messages, and never none. */
  batchHandler(handle: (batch: Decoded<Value>[]) => unknown): (messages: Received[]) => Promise<void> {
    callable("the handler", handle);
    return async (messages) => {
      const decoded = await this.#decoded(messages);
      if (decoded.length > 0) await handle(decoded);
    };
  }

  /** The messages with their values. It settles those that it leaves out. */
  async #decoded(messages: Received[]): Promise<Decoded<Value>[]> {
    const decoded: Decoded<Value>[] = [];
    for (const [message, decode] of await this.#prepared(messages)) {
      try {
        decoded.push({ value: await decode(), message });
      } catch (error) {
        void message.reject(causeOf(error));
      }
    }
    return decoded;
  }

  /** The messages with their decoders, or none if it gives them back. A decoder runs later, since it may hang as a handler may. */
  async #prepared(messages: Received[]): Promise<[Received, () => Promise<Value>][]> {
    const prepared: [Received, () => Promise<Value>][] = [];
    using _timer = setInterval(() => {
      for (const message of messages) if (!message.signal.aborted) void message.extend();
    }, EXTEND_EVERY_MS);
    for (const message of messages) {
      try {
        prepared.push([message, await this.#decoding.prepare(message)]);
      } catch (error) {
        if (!(error instanceof UndecodableError)) {
          this.#warnOfRegistry(error);
          // All of them, so that none overtakes another.
          for (const one of messages) void one.giveBack(ASK_AGAIN_MS);
          return [];
        }
        prepared.push([message, () => Promise.reject(error)]);
      }
    }
    return prepared;
  }

  #warnOfRegistry(error: unknown): void {
    if (now() < this.#warnedAt + WARN_EVERY_MS) return;
    this.#warnedAt = now();
    this.#transport.warn(`the registry gives no schema, so messages of ${this.topic} wait for it: ${describe(error)}`);
  }

  #registered(): Promise<SchemaWriter> {
    this.#writer ??= this.#register().catch((error) => {
      this.#writer = undefined;
      throw error;
    });
    return this.#writer;
  }

  async #register(): Promise<SchemaWriter> {
    const { schema, imports = [], messageIndexes } = this.#definition();
    const versions = new Map<string, number>();
    const pinned = ({ references = [], ...rest }: Schema): Schema => ({
      ...rest,
      references: references.map((one) => ({ ...one, version: versions.get(one.subject) ?? one.version })),
    });
    for (const [subject, one] of imports) versions.set(subject, (await this.#registry.register(subject, pinned(one))).version);
    const subject = `${this.topic.slice(this.topic.lastIndexOf("/") + 1)}-value`;
    return this.#registry.writer(subject, pinned(schema), { message: messageIndexes });
  }

  #definition(): Definition {
    try {
      return this.#serde.definition();
    } catch (cause) {
      throw new RefusedError("INVALID_SCHEMA", `the type has no schema to register: ${causeOf(cause)}`, { cause });
    }
  }
}
