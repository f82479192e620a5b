import {
  type ChannelCredentials,
  type ChannelOptions,
  Client,
  type ClientUnaryCall,
  connectivityState,
  status,
} from "@grpc/grpc-js";
import { UnavailableError } from "./errors.js";
import { Silence } from "./time.js";

const PROBE_AFTER_MS = 1500;
const SILENCE_MS_MAX = 5000;
/** The usual limit of proxies for the streams of one connection. One is left for the probe. */
const CALLS_MAX = 99;

/**
 * One connection to one server. It begins with a health check, so a call that fails before that was certainly not sent. Further
 * checks find a frozen server; gRPC's keepalive would also end the connection of a process whose event loop was blocked.
 */
export class Connection {
  readonly grpc: Client;
  readonly ready = Promise.withResolvers<void>();
  /** The calls that have reserved it. */
  users = 0;
  /** It gets no new calls, and closes after its last. */
  isRetired = false;
  #isReady = false;
  readonly #calls = new Set<ClientUnaryCall>();
  readonly #silence = new Silence((ms) => {
    if (this.users === 0) this.heard();
    else if (ms >= SILENCE_MS_MAX) this.close();
    else if (ms === PROBE_AFTER_MS && this.#isReady) this.#probe();
  });

  constructor(
    readonly address: string,
    credentials: ChannelCredentials,
    options: ChannelOptions,
  ) {
    this.grpc = new Client(`dns:${address}`, credentials, options);
    this.#probe();
  }

  get isBroken(): boolean {
    return this.#isReady && this.grpc.getChannel().getConnectivityState(false) !== connectivityState.READY;
  }

  get takesCalls(): boolean {
    return !this.isRetired && this.users < CALLS_MAX;
  }

  heard(): void {
    this.#silence.ms = 0;
  }

  /** Makes the call end with the connection. */
  track<Call extends ClientUnaryCall>(call: Call): Call {
    this.#calls.add(call);
    call.on("status", () => this.#calls.delete(call));
    return call;
  }

  close(): void {
    this.isRetired = true;
    this.#silence.stop();
    for (const call of this.#calls) call.cancel();
    this.grpc.close();
  }

  #probe(): void {
    const same = (bytes: Buffer): Buffer => bytes;
    const call = this.grpc.makeUnaryRequest("/grpc.health.v1.Health/Check", same, same, Buffer.alloc(0), (error) => {
      if (error && [status.UNAVAILABLE, status.CANCELLED, status.INTERNAL].includes(error.code)) {
        const cause = error.code === status.CANCELLED ? "no answer" : error.details;
        return this.ready.reject(new UnavailableError(`cannot reach ${this.address}; check its address and TLS: ${cause}`));
      }
      this.#isReady = true;
      this.heard();
      this.ready.resolve();
    });
    this.track(call);
  }
}
