/**
 * Values as JSON, by any library with Standard Schema and Standard JSON Schema, such as zod.
 * @module geminga/json
 */
import { unexpected } from "../arguments.js";
import type { Serde } from "./serde.js";

/** Only such a text can have an integer that a `number` does not hold exactly. */
const LONG_DIGITS = /\d{16}/;
const UTF8 = new TextDecoder("utf-8", { fatal: true });
/** JSON has integers of any size, but zod leaves the schema of a `bigint` to its caller. */
const ZOD_OPTIONS = {
  unrepresentable: ({ zodSchema }: { zodSchema: { _zod: { def: { type: string } } } }): object | undefined =>
    zodSchema._zod.def.type === "bigint" ? { type: "integer" } : undefined,
};

type Issue = { readonly message: string; readonly path?: ReadonlyArray<PropertyKey | { readonly key: PropertyKey }> | undefined };
type Result<Value> = { readonly value: Value; readonly issues?: undefined } | { readonly issues: ReadonlyArray<Issue> };

interface Standard<Value, Input> {
  readonly vendor: string;
  readonly types?: { readonly input: Input; readonly output: Value } | undefined;
  readonly validate: (value: unknown) => Result<Value> | Promise<Result<Value>>;
  readonly jsonSchema: { readonly input: (options: { target: string; libraryOptions?: Record<string, unknown> }) => object };
}

/** A schema that validates values and has a JSON Schema, such as `z.object({ id: z.int() })`. */
export interface StandardSchema<Value, Input = Value> {
  /** The properties of Standard Schema and Standard JSON Schema. */
  readonly "~standard": Standard<Value, Input>;
}

/**
 * Values as JSON, which the schema validates in both directions. It also reads values that name no schema.
 * A `bigint` is written as an integer, and `z.int64()` or `z.bigint()` reads one exactly.
 */
export function json<Value, Input = Value>(schema: StandardSchema<Value, Input>): Serde<Value, Input> {
  const standard = schema?.["~standard"];
  if (!standard?.jsonSchema)
    throw unexpected("the schema", schema, "one with Standard JSON Schema, such as z.object({}) of zod 4.2 or later");
  const decode = async (data: Buffer): Promise<Value> => {
    const text = UTF8.decode(data);
    let value: unknown = JSON.parse(text, LONG_DIGITS.test(text) ? keepingDigits : undefined);
    const result = await standard.validate(value);
    if (!result.issues) return result.value;
    // JSON has one kind of integer and JavaScript two, so an integer that the schema objects to may be of the other kind.
    for (const issue of result.issues) value = retyped(value, pathOf(issue), isAboutBigint(issue));
    return checked(await standard.validate(value));
  };
  return {
    definition() {
      const libraryOptions = standard.vendor === "zod" ? ZOD_OPTIONS : undefined;
      return {
        schema: { type: "json", text: JSON.stringify(standard.jsonSchema.input({ target: "draft-2020-12", libraryOptions })) },
      };
    },
    encode(value) {
      const result = standard.validate(value);
      if (result instanceof Promise) {
        result.catch(() => {});
        throw new Error("its schema validates asynchronously, and a send cannot wait: give the producer one that does not");
      }
      checked(result);
      return JSON.stringify(value, (_, part) => (typeof part === "bigint" ? JSON.rawJSON(`${part}`) : part));
    },
    decoder(written) {
      // Pulsar's JSON and string types are JSON too.
      const isBinary = written?.schema.typeName === "AVRO" || written?.descriptor !== undefined;
      if (isBinary) throw new Error(`it is ${written?.schema.typeName}, not JSON`);
      return decode;
    },
  };
}

function keepingDigits(_: string, value: unknown, context?: { source?: string }): unknown {
  const source = context?.source ?? "";
  if (!Number.isInteger(value) || Number.isSafeInteger(value) || !/^-?\d+$/.test(source)) return value;
  return BigInt(source) === BigInt(value as number) ? value : BigInt(source);
}

/** Makes the integer at the path a `bigint`, or else each one at or below it the nearest `number`. It changes objects in place. */
function retyped(value: unknown, path: PropertyKey[], toBigint: boolean): unknown {
  if (typeof value === "bigint") return toBigint ? value : Number(value);
  if (toBigint && path.length === 0) return Number.isInteger(value) ? BigInt(value as number) : value;
  if (typeof value !== "object" || value === null) return value;
  const parts = value as Record<PropertyKey, unknown>;
  for (const key of path.length > 0 ? path.slice(0, 1) : Object.keys(parts))
    if (Object.hasOwn(parts, key)) parts[key] = retyped(parts[key], path.slice(1), toBigint);
  return parts;
}

/** The standard has no field for the type that is wanted. zod has these two, and other libraries have the first. */
function isAboutBigint(issue: Issue): boolean {
  const { expected, origin } = issue as { expected?: unknown; origin?: unknown };
  return (expected ?? origin) === "bigint";
}

function pathOf({ path = [] }: Issue): PropertyKey[] {
  return Array.from(path, (step) => (typeof step === "object" ? step.key : step));
}

function checked<Value>(result: Result<Value>): Value {
  if (!result.issues) return result.value;
  const texts = result.issues.slice(0, 10).map((issue) => {
    const place = pathOf(issue).map(String).join(".");
    return place ? `${place}: ${issue.message}` : issue.message;
  });
  throw new Error(texts.join("; "));
}
