// The versions whose ids an application may put into messages. A forced promotion can lose them, so a client registers them again,
// with their ids, before it publishes in another term. Only a cluster with a standby names a term. If the cluster lacks a version
// and refuses it, the messages that name it fail.
import { ClosedError, type GemingaError, RefusedError, typed, UnavailableError } from "../errors.js";
import type { Message } from "../gen/geminga/v1/messages.js";
import { GetSchemaRequest, type RegisterSchemaRequest, SchemasService, type SchemaVersion } from "../gen/geminga/v1/schemas.js";
import { now } from "../time.js";
import type { Method, Transport } from "../transport.js";
import { framedIn, type Name } from "./framing.js";

const HEALTH: Method<undefined, unknown> = {
  path: "/grpc.health.v1.Health/Check",
  requestSerialize: () => Buffer.alloc(0),
  responseDeserialize: (bytes) => bytes,
};

interface Held {
  request: RegisterSchemaRequest;
  names: Name[];
  /** The last term that has answered for it; undefined if the cluster is to be asked again. */
  term: string | undefined;
}

interface Namespace {
  /** By id and subject. */
  versions: Map<string, Held>;
  /** The names that the cluster lacks and refuses, each with its version and the text of the error. */
  lost: Map<Name, [Held, string]>;
}

export function getRequest(namespace: string, name: Name): GetSchemaRequest {
  return GetSchemaRequest.create({ namespace, ...(typeof name === "number" ? { id: name } : { guid: name }) });
}

export class HeldSchemas {
  readonly #namespaces = new Map<string, Namespace>();

  constructor(private readonly transport: Transport) {}

  note(namespace: string, { subject, registered, deleted }: SchemaVersion, term: string | undefined): void {
    if (!registered) return;
    const { id, guid, schema } = registered;
    for (const name of [id, guid]) this.#namespaces.get(namespace)?.lost.delete(name);
    if (term === undefined || deleted) return;
    const { versions } = this.#namespaces.getOrInsertComputed(namespace, () => ({ versions: new Map(), lost: new Map() }));
    versions.set(`${id}/${subject}`, { request: { namespace, subject, schema, id, version: 0 }, names: [id, guid], term });
  }

  hasAny(topic: string): boolean {
    return this.#of(topic) !== undefined;
  }

  /** Precedes a call that publishes this message. */
  async admit(topic: string, message: Message, timeoutMs: number): Promise<void> {
    if (!this.hasAny(topic)) return;
    await this.confirm(topic, timeoutMs);
    const refusal = this.refusalOf(topic, message);
    if (refusal) throw refusal;
  }

  /** Registers the versions that the present term has not answered for, and records those that are lost. Nothing is published. */
  async confirm(topic: string, timeoutMs: number): Promise<void> {
    const [held, deadline] = [this.#of(topic), now() + timeoutMs];
    try {
      const term = await this.#termAfter(HEALTH, undefined, deadline);
      if (!held || term === undefined) return;
      // In the order of their ids, a schema follows those that it refers to.
      const due = [...held.versions.values()].filter((one) => one.term !== term).sort((a, b) => a.request.id - b.request.id);
      for (const one of due) await this.#register(held, one, term, deadline);
    } catch (thrown) {
      const cause = typed(thrown);
      if (cause instanceof ClosedError) throw cause;
      throw new UnavailableError(`the schemas of ${topic} are not confirmed: ${cause.message}`, { cause });
    }
  }

  /** The error of a message that names a lost schema. The next `confirm` then asks the cluster again. */
  refusalOf(topic: string, message: Message): GemingaError | undefined {
    const lost = this.#of(topic)?.lost;
    if (!lost?.size) return undefined;
    const [found] = (["key", "value"] as const).flatMap((part) => lost.get(framedIn(message, part)?.name ?? "")?.[1] ?? []);
    if (!found) return undefined;
    // All of them, since it may refer to the others.
    for (const [held] of lost.values()) held.term = undefined;
    return new RefusedError("SCHEMA_NOT_FOUND", found, { details: { topic } });
  }

  #of(topic: string): Namespace | undefined {
    return this.#namespaces.size === 0 ? undefined : this.#namespaces.get(topic.slice(0, topic.lastIndexOf("/")));
  }

  async #register({ lost }: Namespace, held: Held, term: string, deadline: number): Promise<void> {
    const { namespace, subject, id } = held.request;
    const refusal = await this.#refusalOf(SchemasService.register, held.request, term, deadline);
    for (const name of held.names) {
      // The cluster may have a schema that this client may not register.
      if (refusal && (await this.#refusalOf(SchemasService.get, getRequest(namespace, name), term, deadline))) {
        const fact = `the message names schema ${id} of the subject ${subject}, which this cluster lacks and refuses`;
        lost.set(name, [held, `${fact} (${refusal.message}): remove that cause or import the schema, then get a new writer`]);
      } else {
        lost.delete(name);
      }
    }
    held.term = term;
  }

  /** The registry's final refusal, or undefined if it agrees. It throws if the call is to be repeated. */
  async #refusalOf<Request>(
    method: Method<Request, unknown>,
    request: Request,
    term: string,
    deadline: number,
  ): Promise<GemingaError | undefined> {
    const answer = await this.#termAfter(method, request, deadline).catch(typed);
    if (answer === term) return undefined;
    if (!(answer instanceof Error)) throw new UnavailableError("the cluster is changing sides");
    if (answer instanceof RefusedError && answer.retry === "never" && answer.reason !== "UNAUTHENTICATED") return answer;
    throw answer;
  }

  async #termAfter<Request>(method: Method<Request, unknown>, request: Request, deadline: number): Promise<string | undefined> {
    const terms: string[] = [];
    await this.transport.unary(method, request, Math.max(deadline - now(), 1), { onTerm: (term) => void terms.push(term) });
    return terms[0];
  }
}
