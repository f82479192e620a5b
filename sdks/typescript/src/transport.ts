import { setMaxListeners } from "node:events";
import { type ChannelOptions, type ClientDuplexStream, Metadata, type StatusObject, status } from "@grpc/grpc-js";
import { integer, known, parseServers } from "./arguments.js";
import { Connection } from "./connection.js";
import { type TlsOptions, type Token, tlsSource, tokenSource } from "./credentials.js";
import {
  ClosedError,
  describe,
  type GemingaError,
  IndeterminateError,
  invalid,
  isTransient,
  RefusedError,
  typed,
  UnavailableError,
  withLastRefusal,
} from "./errors.js";
import { HeldSchemas } from "./schemas/held.js";
import { errorOf } from "./status.js";
import { backOff, now, Silence, within } from "./time.js";

/** Refusals of a server that cannot work, while another one may. */
const OF_SERVER = ["SHUTTING_DOWN", "METADATA_UNAVAILABLE", "NEWER_VERSION", "STANDBY"];
/** All servers may refuse, so each is left at most this often. */
const LEFT_EVERY_MS = 1000;

/** Gets the SDK's warnings. */
export interface Logger {
  /** Logs one line. */
  warn(message: string): void;
}

/** The options of a client. */
export interface ClientOptions {
  /** A function is asked before each call, so it should cache its token. */
  token?: Token;
  /** It is read again when it changes, like the files of `tls`. */
  tokenFile?: string;
  /** For `https://` servers. */
  tls?: TlsOptions;
  /** The time for opening or closing a producer, consumer or transaction, with retries. Default: 30,000. */
  openTimeoutMs?: number;
  /** Default: `console`. */
  logger?: Logger;
}

/** A method of a generated service, such as `AdminService.createTopic`. */
export interface Method<Request, Reply> {
  /** Its path in gRPC. */
  path: string;
  /** Encodes a request. */
  requestSerialize: (request: Request) => Buffer;
  /** Decodes a reply. */
  responseDeserialize: (bytes: Buffer) => Reply;
}

export interface CallOptions {
  /** Cancels the call, which then fails with `ClosedError`. */
  signal?: AbortSignal;
  /** Gets the term of a cluster that has a standby. */
  onTerm?(term: string): void;
}

interface StreamEvents<Request, Reply> {
  silenceMsMax: number;
  signal: AbortSignal;
  /** `avoid` moves the client's later calls to the next server. */
  onStart(call: ClientDuplexStream<Request, Reply>, avoid: () => void): void;
  onReply(reply: Reply): void;
}

/** Makes a client's calls, at one server until that fails. */
export class Transport {
  readonly openTimeoutMs: number;
  readonly #closing = new AbortController();
  readonly closed: AbortSignal = this.#closing.signal;
  readonly heldSchemas = new HeldSchemas(this);
  /** The settles of pulled messages that have no answer yet. */
  readonly settling = new Set<Promise<void>>();
  readonly #addresses: string[];
  readonly #connections = new Set<Connection>();
  /** By address: the time at which a refusal last made the client leave it. */
  readonly #leftAt = new Map<string, number>();
  readonly #credentials: ReturnType<typeof tlsSource>;
  readonly #token: ReturnType<typeof tokenSource>;
  readonly #logger: Logger;
  readonly #channel: ChannelOptions = {
    "grpc.max_receive_message_length": 18 * 1024 * 1024,
    "grpc-node.flow_control_window": 4 << 20,
    "grpc.use_local_subchannel_pool": 1,
    "grpc.enable_retries": 0,
    "grpc.enable_channelz": 0,
    "grpc.service_config_disable_resolution": 1,
    "grpc.primary_user_agent": "geminga-typescript",
  };

  constructor(servers: string | readonly string[], options: ClientOptions) {
    known("the client's options", options, ["token", "tokenFile", "tls", "openTimeoutMs", "logger"]);
    const { addresses, isTls } = parseServers(servers);
    this.#addresses = addresses;
    this.#credentials = tlsSource(isTls, options.tls ?? {});
    this.#token = tokenSource(options.token, options.tokenFile);
    this.#logger = options.logger ?? console;
    this.openTimeoutMs = integer("openTimeoutMs", options.openTimeoutMs ?? 30_000, 1);
    if (options.tls?.serverName) this.#channel["grpc.ssl_target_name_override"] = options.tls.serverName;
    setMaxListeners(0, this.closed);
  }

  /** Logs one line: the text may come from a server or a message. */
  warn(text: string): void {
    this.#logger.warn(`geminga: ${text.slice(0, 2000).replace(/\p{Cc}+/gu, " ")}`);
  }

  /** Makes one attempt. After `UnavailableError` nothing was sent. */
  async unary<Request, Reply>(
    method: Method<Request, Reply>,
    request: Request,
    timeoutMs: number,
    { signal, onTerm }: CallOptions = {},
  ): Promise<Reply> {
    const [bytes, deadline] = [serialize(method, request), Date.now() + Math.ceil(timeoutMs)];
    return this.#use(
      timeoutMs,
      (connection, metadata) =>
        new Promise((resolve, reject) => {
          if (signal?.aborted) return reject(new ClosedError("call"));
          const { path, responseDeserialize } = method;
          const cancel = (): void => call.cancel();
          const call = connection.grpc.makeUnaryRequest(
            path,
            () => bytes,
            responseDeserialize,
            request,
            metadata,
            { deadline },
            (error, reply) => {
              signal?.removeEventListener("abort", cancel);
              if (error) return reject(signal?.aborted ? new ClosedError("call") : errorOf(error));
              connection.heard();
              resolve(reply as Reply);
            },
          );
          connection.track(call);
          signal?.addEventListener("abort", cancel);
          if (onTerm) call.on("metadata", (headers: Metadata) => headers.get("geminga-term").map(String).forEach(onTerm));
        }),
    );
  }

  /** Runs a stream until it ends well or the signal cancels it. No reply is reported after that. */
  stream<Request, Reply>(method: Method<Request, Reply>, events: StreamEvents<Request, Reply>): Promise<void> {
    return this.#use(
      this.openTimeoutMs,
      (connection, metadata) =>
        new Promise((resolve, reject) => {
          if (events.signal.aborted) return resolve();
          const call = connection.grpc.makeBidiStreamRequest(
            method.path,
            method.requestSerialize,
            method.responseDeserialize,
            metadata,
          );
          const end = (error?: GemingaError): void => {
            silence.stop();
            events.signal.removeEventListener("abort", cancel);
            call.removeAllListeners("data").cancel();
            error ? reject(error) : resolve();
          };
          const cancel = (): void => end();
          const silence = new Silence((ms) => {
            if (ms >= events.silenceMsMax) end(new IndeterminateError(`${connection.address} was silent for ${ms} ms`));
          });
          events.signal.addEventListener("abort", cancel);
          connection.track(call).on("error", () => {});
          // The last replies may still be in the stream's buffer.
          call.on("status", (last: StatusObject) => setImmediate(end, last.code === status.OK ? undefined : errorOf(last)));
          call.on("data", (reply: Reply) => {
            silence.ms = 0;
            connection.heard();
            events.onReply(reply);
          });
          events.onStart(call, () => this.#avoid(connection));
        }),
    );
  }

  /** Repeats an attempt, which gets the time that is left. */
  async retry<T>(timeoutMs: number, attempt: (leftMs: number) => Promise<T>, mayRepeat = isTransient): Promise<T> {
    let error: GemingaError | undefined;
    for (let failures = 0, end = now() + timeoutMs; ; failures++) {
      try {
        return await attempt(end - now());
      } catch (thrown) {
        error = withLastRefusal(typed(thrown), error);
        if (!mayRepeat(error)) throw error;
        await within(end - now(), backOff(failures, error.retryAfterMs, this.closed));
        // A last attempt without time would only hide this error behind a timeout.
        if (end - now() < 100) throw error;
      }
    }
  }

  /** Makes a call that may be repeated. Attempts are short, since a broker may be waiting for a frozen one. */
  idempotent<Request, Reply>(method: Method<Request, Reply>, request: Request, timeoutMs = this.openTimeoutMs): Promise<Reply> {
    return this.retry(timeoutMs, (leftMs) => this.unary(method, request, Math.min(leftMs, 10_000)));
  }

  /** Makes a call that is repeated only while it has certainly had no effect. */
  once<Request, Reply>(method: Method<Request, Reply>, request: Request, timeoutMs = this.openTimeoutMs): Promise<Reply> {
    const mayRepeat = (error: GemingaError): boolean => error.retry === "safe" && isTransient(error);
    return this.retry(timeoutMs, (leftMs) => this.unary(method, request, leftMs), mayRepeat);
  }

  close(): void {
    this.#closing.abort();
    for (const connection of this.#connections) connection.close();
  }

  async #use<T>(connectMs: number, call: (connection: Connection, metadata: Metadata) => Promise<T>): Promise<T> {
    const metadata = await this.#metadata(connectMs);
    const connection = this.#connection();
    connection.users++;
    try {
      if (!(await within(connectMs, connection.ready.promise)) || connection.isBroken) {
        throw new UnavailableError(`cannot reach ${connection.address}; check its address and TLS: no answer`);
      }
      return await call(connection, metadata);
    } catch (error) {
      if (error instanceof ClosedError) throw error;
      if (!(error instanceof RefusedError)) this.#avoid(connection);
      else if (OF_SERVER.includes(error.reason) || error.details.feature_level) this.#leave(connection);
      throw error;
    } finally {
      connection.users--;
      this.#closeUnused();
    }
  }

  async #metadata(timeoutMs: number): Promise<Metadata> {
    const [metadata, token] = [new Metadata(), this.#token?.()];
    if (token instanceof Promise && !(await within(timeoutMs, token)))
      throw new UnavailableError("the token function has not returned");
    if (token) metadata.set("authorization", `Bearer ${await token}`);
    return metadata;
  }

  #connection(): Connection {
    if (this.closed.aborted) throw new ClosedError("client");
    for (const connection of this.#connections) {
      connection.isRetired ||= connection.isBroken;
      if (connection.takesCalls) return connection;
    }
    const connection = new Connection(this.#addresses[0] as string, this.#credentials(), this.#channel);
    this.#connections.add(connection);
    return connection;
  }

  /** With one address, the next call still gets a new connection, which a load balancer may lead elsewhere. */
  #avoid(connection: Connection): void {
    connection.isRetired = true;
    if (this.#addresses[0] === connection.address) this.#addresses.push(...this.#addresses.splice(0, 1));
  }

  #leave(connection: Connection): void {
    if (now() < (this.#leftAt.get(connection.address) ?? -Infinity) + LEFT_EVERY_MS) return;
    this.#leftAt.set(connection.address, now());
    this.#avoid(connection);
  }

  /** Keeps one unused connection. */
  #closeUnused(): void {
    let unused = 0;
    for (const connection of this.#connections) {
      if (connection.users > 0 || (!connection.isRetired && ++unused === 1)) continue;
      connection.close();
      this.#connections.delete(connection);
    }
  }
}

/** gRPC would report a failure here as one of the transport. */
function serialize<Request>(method: Method<Request, unknown>, request: Request): Buffer {
  try {
    return method.requestSerialize(request);
  } catch (error) {
    throw invalid(`the request cannot be encoded; build it with its type's create(): ${describe(error)}`);
  }
}
