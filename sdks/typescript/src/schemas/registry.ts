import { integer, known, text, unexpected } from "../arguments.js";
import type { Message as WireMessage } from "../gen/geminga/v1/messages.js";
import * as wire from "../gen/geminga/v1/schemas.js";
import { Content } from "../message.js";
import type { Method, Transport } from "../transport.js";
import { type Framed, framedIn, HEADERS, lastHeader, type Name, SchemaWriter, splitIndexes, splitName } from "./framing.js";
import { getRequest } from "./held.js";
import {
  type Compatibility,
  type RegisteredSchema,
  registeredOf,
  type Schema,
  type SchemaVersion,
  schemaToWire,
  versionOf,
} from "./schema.js";

/** Marks a message of a Pulsar producer, and one that a processor made from it. */
const PULSAR_HEADER = "pulsar-schema-version";
/** Beside a header, a higher id is taken for the beginning of a value, as many have one. */
const RIVAL_ID_MAX = 2 ** 17 - 1;
/** The cache starts anew when it has this many schemas. */
const CACHED_MAX = 1000;
/** The size of a header up to its message indexes. */
const GUID_HEADER_BYTES = 17;

/** A key or value for your decoder. */
export interface Payload {
  /** The schema that it was written with. */
  schema: RegisteredSchema;
  /** For Protobuf its message type, as in `WriterOptions`; otherwise empty. */
  messageIndexes: number[];
  /** The encoded data, without a prefix. */
  data: Buffer;
}

/** The options of a writer. */
export interface WriterOptions {
  /** For Protobuf the message type: `[1]` is the file's second message, and `[1, 0]` the first one in that. Default: `[0]`. */
  message?: readonly number[];
}

/** The schema registry of one namespace. You encode and decode, and it adds and removes the schema's id. */
export class Schemas {
  /** `tenant/namespace`. */
  readonly namespace: string;
  readonly #transport: Transport;
  readonly #cache = new Map<Name, Promise<RegisteredSchema>>();

  /** @internal */
  constructor(transport: Transport, namespace: string) {
    this.namespace = namespace;
    this.#transport = transport;
  }

  /** Registers a schema, and returns a writer that keeps its id. */
  async writer(subject: string, schema: Schema, options: WriterOptions = {}): Promise<SchemaWriter> {
    const { message = [0] } = known("the options", options, ["message"]);
    if (!Array.isArray(message)) throw unexpected("message", message, "a list of indexes");
    const { registered } = await this.register(subject, schema);
    return new SchemaWriter(registered.id, hasIndexes(registered) ? message : undefined);
  }

  /** Adds a version to a subject, or returns the version that has this schema. */
  async register(subject: string, schema: Schema): Promise<SchemaVersion> {
    return this.#hold(wire.SchemasService.register, wire.RegisterSchemaRequest.create(this.#about(subject, schema)));
  }

  /** The version of a subject that has this schema. It registers nothing. */
  async find(subject: string, schema: Schema): Promise<SchemaVersion> {
    return this.#hold(wire.SchemasService.find, wire.FindSchemaRequest.create(this.#about(subject, schema)));
  }

  /** Says whether a schema could be registered. */
  async check(subject: string, schema: Schema): Promise<Compatibility> {
    return this.#transport.idempotent(wire.SchemasService.check, wire.CheckSchemaRequest.create(this.#about(subject, schema)));
  }

  /** The latest version of a subject, or the given one, even if that is deleted. */
  async version(subject: string, version?: number): Promise<SchemaVersion> {
    const numbered = version === undefined ? {} : { version: integer("version", version, 1), includeDeleted: true };
    const request = { namespace: this.namespace, subject: text("the subject", subject), ...numbered };
    return this.#hold(wire.SchemasService.getVersion, wire.GetSchemaVersionRequest.create(request));
  }

  /** The schema with this id, from the cache if it is there. */
  async get(id: number): Promise<RegisteredSchema> {
    return this.#named(integer("id", id, 1));
  }

  /** A message's value with its schema, which its header or else its prefix names. Undefined if it is null or names none. */
  async valueIn(message: Content): Promise<Payload | undefined> {
    const parts = wireOf(message);
    const framed = framedIn(parts, "value");
    const rival = parts.value && lastHeader(parts, PULSAR_HEADER) && splitName(parts.value, false);
    return this.#payload(parts.value, rival && (await this.#prefixHolds(parts, rival)) ? rival : framed);
  }

  /** Like `valueIn`, for the key. */
  async keyIn(message: Content): Promise<Payload | undefined> {
    return this.#payload(wireOf(message).key, framedIn(message.wire, "key"));
  }

  /** @internal */
  async descriptorOf(id: number): Promise<Buffer> {
    const request = { ...getRequest(this.namespace, id), form: wire.SchemaForm.SERIALIZED };
    return Buffer.from(registeredOf(await this.#transport.idempotent(wire.SchemasService.get, request)).text, "base64");
  }

  #about(subject: string, schema: Schema): Pick<wire.RegisterSchemaRequest, "namespace" | "subject" | "schema"> {
    return { namespace: this.namespace, subject: text("the subject", subject), schema: schemaToWire(schema) };
  }

  /** The client remembers the version, since the application may put its id into messages. */
  #hold<Request>(method: Method<Request, wire.SchemaVersion>, request: Request): Promise<SchemaVersion> {
    const transport = this.#transport;
    return transport.retry(transport.openTimeoutMs, async (leftMs) => {
      const terms: string[] = [];
      const version = await transport.unary(method, request, Math.min(leftMs, 10_000), {
        onTerm: (term) => void terms.push(term),
      });
      transport.heldSchemas.note(this.namespace, version, terms[0]);
      return versionOf(version);
    });
  }

  /** A processor may have copied the header of a Pulsar message to an output with a prefix of its own. The server can tell. */
  async #prefixHolds(message: WireMessage, { name }: Framed): Promise<boolean> {
    const header = lastHeader(message, HEADERS.value);
    if (!header || Number(name) > RIVAL_ID_MAX) return false;
    const records = [{ value: message.value, moreHeaders: [{ name: HEADERS.value, value: header }] }];
    const request = wire.DecodeRequest.create({ topic: `${this.namespace}/any`, records });
    return (await this.#transport.idempotent(wire.SchemasService.decode, request)).records[0]?.value?.schemaId === name;
  }

  async #payload(bytes: Buffer | undefined, framed: Framed | undefined): Promise<Payload | undefined> {
    if (!bytes || !framed) return undefined;
    const schema = await this.#named(framed.name);
    let [messageIndexes, rest]: [number[], Buffer] = [[], framed.rest];
    if (hasIndexes(schema))
      [messageIndexes, rest] = framed.isInHeader && rest.length === 0 ? [[0], rest] : splitIndexes(rest, schema.id);
    return { schema, messageIndexes, data: framed.isInHeader ? bytes : rest };
  }

  #named(name: Name): Promise<RegisteredSchema> {
    if (this.#cache.size >= CACHED_MAX) this.#cache.clear();
    return this.#cache.getOrInsertComputed(name, () =>
      this.#transport.idempotent(wire.SchemasService.get, getRequest(this.namespace, name)).then(registeredOf, (error) => {
        this.#cache.delete(name);
        throw error;
      }),
    );
  }
}

function hasIndexes({ header }: RegisteredSchema): boolean {
  return header.length > GUID_HEADER_BYTES;
}

function wireOf(message: Content): WireMessage {
  if (message instanceof Content) return message.wire;
  throw unexpected("the message", message, "one that was received or read");
}
