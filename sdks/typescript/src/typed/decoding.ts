// Decodes a message's value, and keeps its own faults apart from the registry's.
import { DamagedError, typed, UndecodableError } from "../errors.js";
import type { Content } from "../message.js";
import type { Payload, Schemas } from "../schemas/registry.js";
import type { RegisteredSchema } from "../schemas/schema.js";
import { type Decoder, hasType, type Serde, type Written } from "./serde.js";

/** The cache starts anew when it has this many decoders. */
const CACHED_MAX = 1000;

export class Decoding<Value> {
  /** By the id of a writer's schema and its message indexes. The empty key is for values that name no schema. */
  readonly #decoders = new Map<string, Decoder<Value>>();

  constructor(
    private readonly registry: Schemas,
    private readonly serde: Serde<Value, never>,
  ) {}

  /** Gets all that the value needs from the registry. The result decodes it, and fails only with `UndecodableError`. */
  async prepare(message: Content): Promise<() => Promise<Value>> {
    const payload = await this.registry.valueIn(message).catch(blame);
    const data = payload?.data ?? message.value;
    if (data === null) return () => attempt(() => this.#tombstone());
    const key = payload ? `${payload.schema.id}/${payload.messageIndexes}` : "";
    const decoder = this.#decoders.get(key) ?? (await this.#addDecoder(key, payload));
    return () => attempt(() => decoder(data));
  }

  #tombstone(): Value {
    if (!this.serde.tombstone) throw new Error("it is null (a tombstone)");
    return this.serde.tombstone();
  }

  async #addDecoder(key: string, payload: Payload | undefined): Promise<Decoder<Value>> {
    const written = payload && (await this.#writtenOf(payload).catch(blame));
    const decoder = await attempt(() => this.serde.decoder(written));
    if (this.#decoders.size >= CACHED_MAX) this.#decoders.clear();
    this.#decoders.set(key, decoder);
    return decoder;
  }

  async #writtenOf({ schema, messageIndexes }: Payload): Promise<Written> {
    const references = new Map<number, RegisteredSchema>();
    if (this.serde.needsReferences) await this.#addReferences(schema, references);
    const descriptor = hasType(schema, "PROTOBUF") ? await this.registry.descriptorOf(schema.id) : undefined;
    return { schema, references: [...references.values()], messageIndexes, descriptor };
  }

  /** Adds each once, and after its own references. A registered schema refers only to earlier ones. */
  async #addReferences(schema: RegisteredSchema, found: Map<number, RegisteredSchema>): Promise<void> {
    for (const { subject, version } of schema.references) {
      const { registered } = await this.registry.version(subject, version || undefined);
      if (found.has(registered.id)) continue;
      await this.#addReferences(registered, found);
      found.set(registered.id, registered);
    }
  }
}

/** Any error of a serde is the value's fault. */
async function attempt<T>(step: () => T | Promise<T>): Promise<T> {
  try {
    return await step();
  } catch (error) {
    throw new UndecodableError(error);
  }
}

/** A schema that does not exist is the value's fault. Any other error of the registry is not. */
function blame(thrown: unknown): never {
  const error = typed(thrown);
  const isOfValue = error instanceof DamagedError || error.reason === "SCHEMA_NOT_FOUND" || error.reason === "SUBJECT_NOT_FOUND";
  throw isOfValue ? new UndecodableError(error) : error;
}
