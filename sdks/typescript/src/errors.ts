import { inspect } from "node:util";
import { REASONS } from "./gen/reasons.js";

/** The reason of a refusal. A newer server may name one that is not listed. */
export type Reason = keyof typeof REASONS | (string & {});

/** `safe`: nothing happened. `never`: the same call fails again. `same_sequence`: it may have taken effect. */
export type Retry = "safe" | "never" | "same_sequence";

/** The base class of the SDK's errors. */
export class GemingaError extends Error {
  /** The name of its class. */
  override readonly name: string = this.constructor.name;
  /** Whether the call may be repeated. */
  readonly retry: Retry = "never";
  /** The reason of a refusal. */
  readonly reason?: Reason;
  /** The pause that the server suggests. */
  readonly retryAfterMs: number = 0;
  /** Further facts about a refusal. */
  readonly details: Readonly<Record<string, string>> = {};
}

/** The server refused the call, or the SDK its arguments. */
export class RefusedError extends GemingaError {
  override readonly retry: Retry;
  override readonly retryAfterMs: number;
  override readonly details: Readonly<Record<string, string>>;

  /** `facts.retry` applies to a reason that this version does not know. */
  constructor(
    override readonly reason: Reason,
    message: string,
    facts: { retry?: Retry; retryAfterMs?: number; details?: Record<string, string> } & ErrorOptions = {},
  ) {
    super(`${reason}: ${message}`, facts);
    this.retry = Object.hasOwn(REASONS, reason) ? REASONS[reason as keyof typeof REASONS] : (facts.retry ?? "never");
    this.retryAfterMs = facts.retryAfterMs ?? 0;
    this.details = facts.details ?? {};
  }
}

/** No server was reached. */
export class UnavailableError extends GemingaError {
  override readonly retry = "safe";
}

/** The message is not stored. */
export class NotSentError extends GemingaError {
  override readonly retry = "safe";
}

/** The call may or may not have taken effect. */
export class IndeterminateError extends GemingaError {
  override readonly retry = "same_sequence";
}

/** The consumer no longer holds the message. */
export class NotHeldError extends GemingaError {
  override readonly reason = "INVALID_HANDLE";

  constructor() {
    super("the message was settled or revoked: if it is unsettled, it is redelivered");
  }
}

/** The client, producer, consumer or transaction has ended. */
export class ClosedError extends GemingaError {
  constructor(subject: string) {
    super(`the ${subject} has ended: open a new one`);
  }
}

/** A stored message cannot be read. */
export class DamagedError extends GemingaError {}

/** A value is no valid one of its type, and another attempt would fail too. Reject its message. */
export class UndecodableError extends DamagedError {
  constructor(cause: unknown) {
    super(`the value cannot be decoded: ${causeOf(cause)}`, { cause });
  }
}

/** The kind of an error, as the manual names it. */
export function kindOf(error: GemingaError): string {
  const name = error instanceof DamagedError ? "Damaged" : error.name.replace(/Error$/, "");
  return name.replace(/\B[A-Z]/g, "_$&").toLowerCase();
}

export function invalid(message: string): RefusedError {
  return new RefusedError("INVALID_REQUEST", message);
}

export function tooOld(answer: string): RefusedError {
  const message = `this SDK needs Geminga 0.4.0 at feature level 17: upgrade the cluster, or check the address (${answer})`;
  return new RefusedError("INVALID_REQUEST", message, { details: { feature_level: "17" } });
}

/** Replaces the error of a server that lacks a call, which a later version than `tooOld` names has brought. */
export function lacking(feature: string, level: number, error: GemingaError): GemingaError {
  if (!error.details.feature_level || !error.message.endsWith("(UNIMPLEMENTED)")) return error;
  const message = `the server does not support ${feature}: upgrade it to feature level ${level}`;
  return new RefusedError("INVALID_REQUEST", message, { details: { feature_level: `${level}` } });
}

/** Whether a pause alone may help. A limit or another consumer needs somebody to act. */
export function isTransient(error: GemingaError): boolean {
  return error.retry !== "never" && !/^(CONSUMER_EXISTS|TENANT_LIMIT|TOO_MANY_)/.test(error.reason ?? "");
}

/** The error of the latest attempt. One without an answer does not hide the refusal of an earlier one. */
export function withLastRefusal(error: GemingaError, previous: GemingaError | undefined): GemingaError {
  const cause = refusalIn(previous);
  if (!cause || refusalIn(error)) return error;
  if (error instanceof UnavailableError) {
    return new UnavailableError(`${cause.message} (after this refusal, no server could be reached)`, { cause });
  }
  if (!(error instanceof IndeterminateError)) return error;
  return new IndeterminateError(`${cause.message} (after this refusal, an attempt got no answer)`, { cause });
}

function refusalIn(error: GemingaError | undefined): RefusedError | undefined {
  return [error, error?.cause].find((one) => one instanceof RefusedError);
}

/** A copy with the same class and fields, and a longer message. */
export function withNote(error: GemingaError, note: string): GemingaError {
  const copy = new GemingaError(`${error.message} (${note})`, { cause: error });
  return Object.assign(Object.setPrototypeOf(copy, Object.getPrototypeOf(error)), error);
}

export function typed(error: unknown): GemingaError {
  return error instanceof GemingaError ? error : new GemingaError(describe(error), { cause: error });
}

/** The text of a library's error, without its class. */
export function causeOf(error: unknown): string {
  return error instanceof Error ? error.message : describe(error);
}

/** The text of any thrown value. */
export function describe(error: unknown): string {
  return error instanceof Error ? `${error.name}: ${error.message}` : typeof error === "string" ? error : inspect(error);
}
