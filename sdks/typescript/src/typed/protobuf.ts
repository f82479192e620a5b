/**
 * Values as Protobuf, by `@bufbuild/protobuf` and the code that `protoc-gen-es` generates.
 * @module geminga/protobuf
 */
import {
  create,
  type DescFile,
  type DescMessage,
  fromBinary,
  type MessageInitShape,
  type MessageShape,
  toBinary,
} from "@bufbuild/protobuf";
import { type FileDescriptorProto, FileDescriptorProtoSchema } from "@bufbuild/protobuf/wkt";
import { unexpected } from "../arguments.js";
import type { Schema } from "../schemas/schema.js";
import { expectType, type Serde } from "./serde.js";

/** The imports that a registry has built in. */
const BUILT_IN = /^(google\/protobuf\/|google\/type\/|confluent\/meta\.proto|confluent\/type\/)/;

/**
 * Values of a generated message type, such as `OrderSchema`. The schema is its file, and each import gets the subject of its path.
 * It also reads values that name no schema, and refuses those of another message type.
 */
export function protobuf<Desc extends DescMessage>(type: Desc): Serde<MessageShape<Desc>, MessageInitShape<Desc>> {
  if (type?.kind !== "message") throw unexpected("the type", type, "the schema of a generated message, such as OrderSchema");
  return {
    definition() {
      const imports = new Map<string, Schema>();
      return { schema: schemaOf(type.file, imports), imports, messageIndexes: indexesOf(type) };
    },
    encode(value) {
      if (typeof value !== "object" || value === null) throw new Error(`it is no ${type.typeName}`);
      return toBinary(type, create(type, value));
    },
    decoder(written) {
      if (written) {
        expectType(written, "PROTOBUF");
        const name = nameAt(
          fromBinary(FileDescriptorProtoSchema, written.descriptor ?? new Uint8Array()),
          written.messageIndexes,
        );
        if (name !== type.typeName) throw new Error(`its type is ${name}, not ${type.typeName}`);
      }
      return (data) => fromBinary(type, data);
    },
  };
}

/** Adds the file's imports, each once and after its own. */
function schemaOf(file: DescFile, imports: Map<string, Schema>): Schema {
  const own = file.dependencies.filter(({ proto }) => !BUILT_IN.test(proto.name));
  for (const one of own) if (!imports.has(one.proto.name)) imports.set(one.proto.name, schemaOf(one, imports));
  const text = Buffer.from(toBinary(FileDescriptorProtoSchema, file.proto)).toString("base64");
  return { type: "protobuf", text, references: own.map(({ proto }) => ({ name: proto.name, subject: proto.name })) };
}

function indexesOf({ file, parent, proto }: DescMessage): number[] {
  return parent ? [...indexesOf(parent), parent.proto.nestedType.indexOf(proto)] : [file.proto.messageType.indexOf(proto)];
}

/** The full name of the message type at these indexes. */
function nameAt(file: FileDescriptorProto, indexes: number[]): string {
  const names = file.package ? [file.package] : [];
  let messages = file.messageType;
  for (const index of indexes) {
    // The entry of a map is a nested message in a descriptor, but not for a serializer that counts the messages of a text.
    const [counted, declared] = [messages[index], messages.filter(({ options }) => !options?.mapEntry)];
    const message = counted && declared.includes(counted) ? counted : declared[index];
    if (!message) throw new Error(`its schema has no message at the indexes ${indexes.join(", ")}`);
    names.push(message.name);
    messages = message.nestedType;
  }
  return names.join(".");
}
