// The registry's types, as the SDK presents them.
import { integer, known, oneOf, text } from "../arguments.js";
import * as wire from "../gen/geminga/v1/schemas.js";

const TYPES = { avro: wire.SchemaType.AVRO, protobuf: wire.SchemaType.PROTOBUF, json: wire.SchemaType.JSON };

/** A schema to register, find or check. */
export interface Schema {
  /** `json` is JSON Schema. */
  type: "avro" | "protobuf" | "json";
  /** For Protobuf the text of a .proto file, or its `FileDescriptorProto` in base64. */
  text: string;
  /** The schemas that it uses. */
  references?: readonly SchemaReference[];
}

/** Another schema that a schema uses. */
export interface SchemaReference {
  /** For Avro the type's full name, for Protobuf the import's path, and for JSON Schema the value of `$ref`. */
  name: string;
  /** The subject that has it. */
  subject: string;
  /** Default: the latest. */
  version?: number;
}

/** A schema that the registry has. */
export interface RegisteredSchema {
  /** Unique within the namespace. */
  id: number;
  /** The hash of its normal form. */
  guid: string;
  /** `AVRO`, `PROTOBUF` or `JSON`; for Pulsar's own types `PULSAR_JSON`, `PULSAR_STRING` and so on. */
  typeName: string;
  /** The text that was registered first. */
  text: string;
  /** The schemas that it uses. */
  references: SchemaReference[];
  /** The value of the header `__value_schema_id` or `__key_schema_id`, for data without a prefix. */
  header: Buffer;
}

/** A version of a subject. */
export interface SchemaVersion {
  /** A topic's subjects are `TOPIC-key` and `TOPIC-value`, with the last part of its name. */
  subject: string;
  /** From 1. */
  version: number;
  /** Its schema. */
  registered: RegisteredSchema;
  /** It is deleted, but its messages can still be read. */
  deleted: boolean;
}

/** The result of a compatibility check. */
export interface Compatibility {
  /** Whether the schema could be registered. */
  compatible: boolean;
  /** Each says which change breaks which reader. */
  problems: string[];
}

export function schemaToWire(schema: Schema): wire.Schema {
  known("the schema", schema, ["type", "text", "references"]);
  const references = Array.from(schema.references ?? [], (reference) => {
    const { name, subject, version = 0 } = known("a reference", reference, ["name", "subject", "version"]);
    return { name: text("name", name), subject: text("subject", subject), version: integer("version", version, 0) };
  });
  return wire.Schema.create({ type: oneOf("type", schema.type, TYPES), text: text("text", schema.text), references });
}

export function registeredOf({ id, guid, typeName, schema, header } = wire.RegisteredSchema.create()): RegisteredSchema {
  return { id, guid, typeName, text: schema?.text ?? "", references: schema?.references ?? [], header };
}

export function versionOf({ subject, version, registered, deleted }: wire.SchemaVersion): SchemaVersion {
  return { subject, version, registered: registeredOf(registered), deleted };
}
