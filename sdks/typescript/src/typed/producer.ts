import { unexpected } from "../arguments.js";
import { causeOf, invalid } from "../errors.js";
import type { Message as WireMessage } from "../gen/geminga/v1/messages.js";
import { type Message, removeHeader, toWire } from "../message.js";
import type { Receipt } from "../outbox.js";
import type { Producer } from "../producer.js";
import { HEADERS, type SchemaWriter } from "../schemas/framing.js";
import type { Serde } from "./serde.js";

/** The key, headers, delay and all else of a message except its value. A received message passes its own on. */
export type Details = Omit<Message, "value">;

/** Publishes values to one topic. */
export class TypedProducer<Value> {
  /** The producer that sends the encoded messages. */
  readonly untyped: Producer;
  readonly #serde: Serde<unknown, Value>;
  readonly #writer: SchemaWriter;

  /** @internal */
  constructor(untyped: Producer, serde: Serde<unknown, Value>, writer: SchemaWriter) {
    this.untyped = untyped;
    this.#serde = serde;
    this.#writer = writer;
  }

  /** As `Producer.send`. A value that does not fit its schema fails with `INVALID_REQUEST`. */
  send(value: Value, details: Details = {}): Promise<Receipt> {
    return this.untyped.enqueue(value, (one) => this.wireOf(one, details));
  }

  /** Backpressure: resolves once the buffer is at most half full. */
  ready(): Promise<void> {
    return this.untyped.ready();
  }

  /** As `Producer.flush`. */
  flush(): Promise<void> {
    return this.untyped.flush();
  }

  /** Refuses further sends, and flushes. */
  close(): Promise<void> {
    return this.untyped.close();
  }

  /** Closes it. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** @internal */
  wireOf(value: Value, details: Details = {}): WireMessage {
    if (typeof details !== "object") throw unexpected("the details", details, "an object such as { key }");
    const wire = toWire(details as Message, framed(this.#serde, this.#writer, value));
    // A header that was copied from a received message would name the old value's schema, and readers prefer it to the prefix.
    removeHeader(wire, HEADERS.value);
    return wire;
  }
}

/** @internal */
export function framed<Value>(serde: Serde<unknown, Value>, writer: SchemaWriter, value: Value): Buffer | null {
  try {
    const encoded = serde.encode(value);
    return encoded === null ? null : writer.frame(encoded);
  } catch (error) {
    throw invalid(`the value cannot be encoded: ${causeOf(error)}`);
  }
}
