import { Client } from "../client.js";

/** An error quotes this many lines from the end of a server's log. */
const QUOTED_LINES = 20;

/** A running server for a test. */
export class TestServer {
  /** Its address, for `new Client` or `GEMINGA_SERVER`. */
  readonly address: string;
  /** A client of this server. */
  readonly client: Client;
  readonly #stop: () => Promise<unknown>;
  #closing: Promise<void> | undefined;

  /** @internal */
  constructor(address: string, stop: () => Promise<unknown>) {
    this.address = address;
    this.client = new Client(address);
    this.#stop = stop;
  }

  /** Closes the client, stops the server and deletes its data. */
  close(): Promise<void> {
    this.#closing ??= this.client.close().finally(this.#stop);
    return this.#closing;
  }

  /** Closes it. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

export function endOfLog(log: string): string {
  return `its log ends with:\n${log.trimEnd().split("\n").slice(-QUOTED_LINES).join("\n")}`;
}
