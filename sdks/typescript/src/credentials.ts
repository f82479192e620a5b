import { X509Certificate } from "node:crypto";
import { closeSync, openSync, readSync } from "node:fs";
import { type ChannelCredentials, credentials } from "@grpc/grpc-js";
import { known } from "./arguments.js";
import { describe, invalid, RefusedError, UnavailableError } from "./errors.js";
import { now } from "./time.js";

const FILE_BYTES_MAX = 1 << 20;

/** The files and names for TLS. */
export interface TlsOptions {
  /** The CAs to trust instead of Node's. */
  caFile?: string;
  /** The client's certificate, with `keyFile`. */
  certFile?: string;
  /** The key of the client's certificate. */
  keyFile?: string;
  /** The name in the servers' certificates, if it is not the host of their address. */
  serverName?: string;
}

export type Token = string | (() => string | Promise<string>);

/** Gives the credentials for a new connection. */
export function tlsSource(isTls: boolean, options: TlsOptions): () => ChannelCredentials {
  const { caFile, certFile, keyFile } = known("tls", options, ["caFile", "certFile", "keyFile", "serverName"]);
  if (!isTls && Object.values(options).some(Boolean)) throw invalid("tls is set: begin the server addresses with https://");
  if (!isTls) return credentials.createInsecure;
  return reloading("the TLS files", () => {
    const [ca, key, cert] = [caFile, keyFile, certFile].map((path) => (path ? readPem(path) : null));
    if (ca) new X509Certificate(ca); // TLS would ignore a file without certificates
    return credentials.createSsl(ca, key, cert);
  });
}

/** Gives the token for a new call. */
export function tokenSource(token?: Token, file?: string): (() => string | Promise<string>) | undefined {
  if (token !== undefined && file !== undefined) throw invalid("token and tokenFile are both set: keep one");
  if (file !== undefined) return reloading(`the token file ${file}`, () => cleanToken(readText(file)));
  if (typeof token !== "function") return token === undefined ? undefined : reloading("the token", () => cleanToken(token));
  return async () => {
    try {
      return cleanToken(await token());
    } catch (cause) {
      throw new UnavailableError(`the token function failed: ${describe(cause)}`, { cause });
    }
  };
}

/** Loads now, and again at most once a second. It keeps the last good value, since a file may be empty while it is replaced. */
function reloading<T>(subject: string, load: () => T): () => T {
  let value: T;
  let nextAt = 0;
  const current = (): T => {
    if (now() < nextAt) return value;
    nextAt = now() + 1000;
    try {
      value = load();
    } catch (cause) {
      if (!value) throw new RefusedError("UNAUTHENTICATED", `correct ${subject}: ${describe(cause)}`, { cause });
    }
    return value;
  };
  current();
  return current;
}

function cleanToken(text: string): string {
  if (!/^[!-~]{1,12288}$/.test(text.trim())) throw new Error("a token is 1 to 12,288 visible ASCII characters");
  return text.trim();
}

/** Accepts any line ends, indented lines, and files that were joined without a line end. */
function readPem(path: string): Buffer {
  const lines = readText(path)
    .replaceAll("----------", "-----\n-----")
    .split(/[\r\n]+/);
  return Buffer.from(lines.map((line) => `${line.trim()}\n`).join(""));
}

/** Reads UTF-8, or UTF-16 with a byte order mark. */
function readText(path: string): string {
  const [file, buffer] = [openSync(path, "r"), Buffer.allocUnsafe(FILE_BYTES_MAX + 1)];
  let length = 0;
  try {
    for (let read = 1; read > 0; length += read) read = readSync(file, buffer, length, buffer.length - length, null);
  } finally {
    closeSync(file);
  }
  if (length > FILE_BYTES_MAX) throw new Error(`${path} has more than 1 MiB`);
  const bytes = buffer.subarray(0, length);
  if (bytes[0] === 0xfe && bytes[1] === 0xff) bytes.swap16();
  return bytes.toString(bytes[0] === 0xff && bytes[1] === 0xfe ? "utf16le" : "utf8").replaceAll("\ufeff", "");
}
