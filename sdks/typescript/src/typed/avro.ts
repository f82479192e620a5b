/**
 * Values as Avro, by the package `avsc`.
 * @module geminga/avro
 */
import { type ForSchemaOptions, type Schema, Type, types } from "avsc";
import { known } from "../arguments.js";
import { causeOf, RefusedError } from "../errors.js";
import { checkBounds } from "./avro-bounds.js";
import { expectType, type Serde } from "./serde.js";

const BIGINT = types.LongType.__with({
  fromBuffer: (bytes: Buffer): bigint => bytes.readBigInt64LE(),
  toBuffer: (value: bigint): Buffer => Buffer.from(BigInt64Array.of(value).buffer),
  fromJSON: BigInt,
  toJSON: Number,
  isValid: (value: unknown): boolean => typeof value === "bigint" && BigInt.asIntN(64, value) === value,
  compare: (a: bigint, b: bigint): number => Number(a > b) - Number(a < b),
});

/** The representation of Avro's types. */
export interface AvroOptions {
  /** A `long` is a `bigint`. Otherwise it is a `number`, and one beyond 2^53 cannot be decoded. */
  bigints?: boolean;
  /** As in `avsc`. */
  logicalTypes?: ForSchemaOptions["logicalTypes"];
  /** As in `avsc`. */
  wrapUnions?: ForSchemaOptions["wrapUnions"];
}

/** Values as Avro. The schema is an object, or the text of an `.avsc` file. The schema that a value was written with is resolved to it. */
export function avro<Value>(schema: string | object, options: AvroOptions = {}): Serde<Value> {
  const { bigints, ...others } = known("the options", options, ["bigints", "logicalTypes", "wrapUnions"]);
  const typeHook = (part: unknown): Type | undefined => {
    const { type = part, logicalType = "" } = Object(part);
    return bigints && type === "long" && !others.logicalTypes?.[logicalType] ? BIGINT : undefined;
  };
  const parse = (text: string, registry: Record<string, Type> = {}): Type =>
    Type.forSchema(JSON.parse(text) as Schema, { ...others, typeHook, registry, omitRecordMethods: true });
  const text =
    typeof schema === "string" ? schema : JSON.stringify(schema instanceof Type ? schema.schema({ exportAttrs: true }) : schema);
  let reader: Type;
  try {
    reader = parse(text);
  } catch (cause) {
    throw new RefusedError("INVALID_SCHEMA", `the Avro schema is invalid: ${causeOf(cause)}`, { cause });
  }
  return {
    needsReferences: true,
    definition: () => ({ schema: { type: "avro", text } }),
    encode: (value) => reader.toBuffer(value),
    decoder(written) {
      if (!written) throw new Error("it names no schema, which Avro needs");
      expectType(written, "AVRO");
      const named: Record<string, Type> = {};
      for (const reference of written.references) parse(reference.text, named);
      const writer = parse(written.schema.text, named);
      const resolver = reader.createResolver(writer, { ignoreNamespaces: true });
      return (data) => {
        checkBounds(writer, data);
        return reader.fromBuffer(data, resolver);
      };
    },
  };
}
