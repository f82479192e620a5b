import { isUtf8 } from "node:buffer";
import { isUint8Array } from "node:util/types";
import { type Context, context, propagation, ROOT_CONTEXT, type TextMapGetter } from "@opentelemetry/api";
import { integer, known, millis, unexpected } from "./arguments.js";
import { RefusedError } from "./errors.js";
import type { Message as WireMessage } from "./gen/geminga/v1/messages.js";

const SUBJECT = "geminga-subject";
const BYTES_MAX = 5 << 20;
const YEAR_9999_MS = 253_402_300_799_999;
const CENTURY_MS = 100 * 365 * 86_400_000;
const FIELDS = ["value", "key", "headers", "subject", "eventTimeMs", "deliverAtMs", "priority", "ttlMs"] as const;
const FROM_MAP: TextMapGetter<Map<string, string>> = { get: (map, name) => map.get(name), keys: (map) => [...map.keys()] };

/** A string is sent as UTF-8. */
export type Bytes = string | Uint8Array;

/** A message to send. Times are milliseconds since the Unix epoch. */
export interface Message {
  /** Null is not the same as empty. */
  value: Bytes | null;
  /** Messages with the same key keep their order. */
  key?: Bytes | null;
  /** Pairs may repeat a name. */
  headers?: Readonly<Record<string, Bytes>> | Iterable<readonly [string, Bytes]>;
  /** For the filters of subscriptions. */
  subject?: string;
  /** The time of the event, as the application sees it. */
  eventTimeMs?: number;
  /** Shared and key-shared subscriptions do not get the message earlier. */
  deliverAtMs?: number;
  /** From 0 to 31; the highest is delivered first. */
  priority?: number;
  /** The time to live. */
  ttlMs?: number;
}

/** The content of a received message or reply. */
export class Content {
  /** Null: it has none. */
  readonly key: Buffer | null;
  /** Null is not the same as empty. */
  readonly value: Buffer | null;
  /** The first value of each name, if that is text. */
  readonly headers: Readonly<Record<string, string>>;
  /** For the filters of subscriptions. */
  readonly subject: string | undefined;
  /** The time of the event, as the application sees it. */
  readonly eventTimeMs: number | undefined;
  /** The earliest delivery on shared and key-shared subscriptions. */
  readonly deliverAtMs: number | undefined;
  /** From 0 to 31. */
  readonly priority: number;
  /** The time to live. */
  readonly ttlMs: number | undefined;
  readonly #wire: WireMessage;

  /** @internal */
  constructor(wire: WireMessage) {
    this.#wire = wire;
    this.key = wire.key ?? null;
    this.value = wire.value ?? null;
    this.headers = wire.headers.size > 0 ? Object.fromEntries(wire.headers) : {};
    this.subject = wire.headers.get(SUBJECT);
    this.eventTimeMs = numberOf(wire.eventTimeMs);
    this.deliverAtMs = numberOf(wire.deliverAtMs);
    this.priority = wire.priority ?? 0;
    this.ttlMs = numberOf(wire.ttlMs);
  }

  /** @internal */
  get wire(): WireMessage {
    return this.#wire;
  }

  /** The value as UTF-8; empty for null. */
  text(): string {
    return this.value?.toString() ?? "";
  }

  /** All headers, with repeated names and binary values. */
  get rawHeaders(): [string, Buffer][] {
    const texts = [...this.#wire.headers].map(([name, text]) => ({ name, value: Buffer.from(text) }));
    return [...texts, ...this.#wire.otherHeaders].map(({ name, value }) => [name, value]);
  }

  /** The publisher's OpenTelemetry context and baggage. */
  get context(): Context {
    return this.#wire.headers.size > 0 ? propagation.extract(ROOT_CONTEXT, this.#wire.headers, FROM_MAP) : ROOT_CONTEXT;
  }
}

export function numberOf(value: bigint | undefined): number | undefined {
  return value === undefined ? undefined : Number(value);
}

/** Checks and copies a message, and adds the active OpenTelemetry context. `encoded` replaces its value, and is not copied. */
export function toWire(message: Message, encoded?: Buffer | null): WireMessage {
  if (isUint8Array(message)) throw unexpected("the message", message, "an object such as { value }");
  const isReceived = message instanceof Content;
  const { key, value, headers, subject, priority } = isReceived ? message : known("the message", message, FIELDS);
  const wire: WireMessage = {
    key: key === undefined || key === null ? undefined : copy("key", key),
    value: encoded !== undefined ? (encoded ?? undefined) : value === null ? undefined : copy("value", value),
    headers: new Map(),
    otherHeaders: [],
    eventTimeMs: millis("eventTimeMs", message.eventTimeMs),
    deliverAtMs: millis("deliverAtMs", message.deliverAtMs, YEAR_9999_MS),
    priority: integer("priority", priority ?? 0, 0, 31) || undefined,
    ttlMs: millis("ttlMs", message.ttlMs, CENTURY_MS),
  };
  if (headers) addHeaders(wire, isReceived ? message.rawHeaders : headers);
  if (subject !== undefined) wire.headers.set(SUBJECT, copy("subject", subject).toString());
  const hasTrace = wire.headers.has("traceparent");
  propagation.inject(context.active(), wire.headers, {
    set: (map, name, text) => map.has(name) || (hasTrace && name === "tracestate") || map.set(name, text),
  });
  checkSize(sizeOf(wire));
  return wire;
}

export function addHeaders(wire: WireMessage, headers: NonNullable<Message["headers"]>): void {
  if (typeof headers !== "object") throw unexpected("headers", headers, "an object, or pairs of name and value");
  const names = new Set<string>();
  for (const pair of Symbol.iterator in headers ? headers : Object.entries(headers)) {
    if (!Array.isArray(pair) || typeof pair[0] !== "string") throw unexpected("a header", pair, "[name, value]");
    const [name, value] = [pair[0], copy(`the header ${pair[0].slice(0, 80)}`, pair[1])];
    if (!names.has(name) && isUtf8(value)) wire.headers.set(name, value.toString());
    else wire.otherHeaders.push({ name, value });
    names.add(name);
  }
}

export function removeHeader(wire: WireMessage, name: string): void {
  wire.headers.delete(name);
  if (wire.otherHeaders.length > 0) wire.otherHeaders = wire.otherHeaders.filter((other) => other.name !== name);
}

/** A little less than the encoded size. The server applies the exact limit. */
export function sizeOf({ key, value, headers, otherHeaders }: WireMessage): number {
  let bytes = (key?.length ?? 0) + (value?.length ?? 0);
  for (const [name, text] of headers) bytes += 4 + Buffer.byteLength(name) + Buffer.byteLength(text);
  for (const other of otherHeaders) bytes += 4 + Buffer.byteLength(other.name) + other.value.length;
  return bytes;
}

function copy(name: string, bytes: Bytes): Buffer {
  if (typeof bytes !== "string" && !isUint8Array(bytes)) throw unexpected(name, bytes, "a string or a Uint8Array");
  checkSize(bytes.length);
  return Buffer.from(bytes);
}

function checkSize(bytes: number): void {
  if (bytes <= BYTES_MAX) return;
  throw new RefusedError(
    "MESSAGE_TOO_LARGE",
    `the message has ${bytes} bytes or more: send at most ${BYTES_MAX}, or a reference`,
  );
}
