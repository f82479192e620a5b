// The interface between typed values and a library that encodes them.
import type { Bytes } from "../message.js";
import type { RegisteredSchema, Schema } from "../schemas/schema.js";

/** Joins a type, its schema and its library. Handlers get a `Value`, and producers take an `Input`. Implement it for another library. */
export interface Serde<Value, Input = Value> {
  /** The schema to register before the first value is sent. */
  definition(): Definition;
  /** The bytes of a value, without a prefix. Null sends a null value. It throws if the value does not fit the schema. */
  encode(value: Input): Bytes | null;
  /** A decoder for the values of this schema, or for those that name none. It throws if no such value can be read. */
  decoder(written: Written | undefined): Decoder<Value>;
  /** The value that a null value stands for. Without it, such a message cannot be decoded. */
  tombstone?(): Value;
  /** Whether `decoder` needs `Written.references`. */
  needsReferences?: boolean;
}

/** Decodes the values of one writer's schema. It gets them without their prefix, and throws for an invalid one. */
export type Decoder<Value> = (data: Buffer) => Value | Promise<Value>;

/** A schema to register. */
export interface Definition {
  /** The schema of the values. */
  schema: Schema;
  /** Subjects and their schemas, which are registered first and in this order. A reference to one of them gets its version. */
  imports?: ReadonlyMap<string, Schema>;
  /** For Protobuf the message type. Default: the file's first one. */
  messageIndexes?: readonly number[];
}

/** The schema with which a value was written. */
export interface Written {
  /** The schema, as the registry has it. */
  schema: RegisteredSchema;
  /** The schemas that it refers to, also indirectly, each after its own references. Empty unless the serde `needsReferences`. */
  references: RegisteredSchema[];
  /** For Protobuf the message type; otherwise empty. */
  messageIndexes: number[];
  /** For Protobuf the schema as an encoded `FileDescriptorProto`. */
  descriptor: Buffer | undefined;
}

/** Makes a serde's type optional: `null` is a null value (a tombstone). */
export function optional<Value, Input>(serde: Serde<Value, Input>): Serde<Value | null, Input | null> {
  return {
    definition: () => serde.definition(),
    encode: (value) => (value === null ? null : serde.encode(value)),
    decoder: (written) => serde.decoder(written),
    tombstone: () => null,
    needsReferences: serde.needsReferences,
  };
}

/** Pulsar's `PULSAR_PROTOBUF_NATIVE` is also `PROTOBUF`. */
export function hasType(schema: RegisteredSchema, typeName: string): boolean {
  return schema.typeName === typeName || (schema.typeName === "PULSAR_PROTOBUF_NATIVE" && typeName === "PROTOBUF");
}

export function expectType({ schema }: Written, typeName: string): void {
  if (!hasType(schema, typeName)) throw new Error(`it is ${schema.typeName}, not ${typeName}`);
}
