// The bytes that tie a key or value to its schema, as Confluent's serializers write them.
//   prefix   key or value: 0, id (4 bytes, big-endian), [message indexes], payload
//   header   0, id or 1, GUID (16 bytes), then [message indexes]; the key or value is the payload alone
// Only Protobuf has message indexes: their count, then each, as zigzag varints. A single 0 stands for the file's first message.
import { isUint8Array } from "node:util/types";
import { BinaryReader, BinaryWriter } from "@bufbuild/protobuf/wire";
import { integer, unexpected } from "../arguments.js";
import { DamagedError } from "../errors.js";
import type { Message } from "../gen/geminga/v1/messages.js";
import type { Bytes } from "../message.js";

export const HEADERS = { key: "__key_schema_id", value: "__value_schema_id" } as const;
/** The deepest nesting of message types that is read. */
const INDEXES_MAX = 100;

/** A schema as a message names it: its id, or its GUID. */
export type Name = number | string;

/** A key or value that names a schema. */
export interface Framed {
  name: Name;
  /** The bytes behind the name. */
  rest: Buffer;
  isInHeader: boolean;
}

/** Writes the prefix that names one schema. */
export class SchemaWriter {
  /** The schema's id. */
  readonly id: number;
  readonly #prefix: Buffer;

  /** @internal */
  constructor(id: number, indexes: readonly number[] | undefined) {
    const writer = new BinaryWriter();
    const written = indexes?.length === 1 && indexes[0] === 0 ? [] : indexes;
    for (const number of written ? [written.length, ...written] : []) writer.sint32(integer("a message index", number, 0));
    this.id = id;
    this.#prefix = Buffer.concat([Buffer.alloc(5), writer.finish()]);
    this.#prefix.writeUInt32BE(id, 1);
  }

  /** The key or value to publish for the output of your encoder, which is not checked. */
  frame(encoded: Bytes): Buffer {
    if (typeof encoded !== "string" && !isUint8Array(encoded)) throw unexpected("the data", encoded, "a string or a Uint8Array");
    return Buffer.concat([this.#prefix, typeof encoded === "string" ? Buffer.from(encoded) : encoded]);
  }
}

/** A message that was serialized twice has two headers of this name, and the last one holds. */
export function lastHeader({ headers, otherHeaders }: Message, name: string): Buffer | undefined {
  const [other, first] = [otherHeaders.findLast((header) => header.name === name), headers.get(name)];
  return other?.value ?? (first === undefined ? undefined : Buffer.from(first));
}

/** The name in the part's header, or else in its prefix. */
export function framedIn(message: Message, part: keyof typeof HEADERS): Framed | undefined {
  const bytes = message[part];
  const header = bytes && lastHeader(message, HEADERS[part]);
  return bytes && splitName(header ?? bytes, header !== undefined);
}

export function splitName(bytes: Buffer, isInHeader: boolean): Framed | undefined {
  if (bytes[0] === 0 && bytes.length >= 5 && bytes.readInt32BE(1) > 0)
    return { name: bytes.readInt32BE(1), rest: bytes.subarray(5), isInHeader };
  if (!isInHeader || bytes[0] !== 1 || bytes.length < 17) return undefined;
  const name = bytes.toString("hex", 1, 17).replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
  return { name, rest: bytes.subarray(17), isInHeader };
}

/** The message indexes, and the bytes behind them. */
export function splitIndexes(bytes: Buffer, id: number): [number[], Buffer] {
  const reader = new BinaryReader(bytes);
  const next = (max?: number): number => integer("an index", Number(reader.sint64()), 0, max);
  try {
    const count = next(INDEXES_MAX);
    return [count === 0 ? [0] : Array.from({ length: count }, () => next()), bytes.subarray(reader.pos)];
  } catch {
    throw new DamagedError(`the message indexes of schema ${id} are malformed`);
  }
}
