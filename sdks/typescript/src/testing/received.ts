// A message without a server, which records what a handler does with it.
import { integer, known, unexpected } from "../arguments.js";
import { Content, type Message, numberOf, toWire } from "../message.js";
import { type Holder, Received } from "../received.js";
import type { Verb } from "../work/settles.js";

/** The facts of a delivery. */
export interface ReceivedOptions {
  /** Default: 1. */
  attempt?: number;
  /** Default: 0. */
  segment?: number;
  /** Default: 0. */
  offset?: number;
  /** Default: now. */
  publishTimeMs?: number;
  /** The message's signal. Default: one that is never aborted. */
  signal?: AbortSignal;
}

/** The way in which a message was settled. */
export interface Outcome {
  /** `accepted` is also the outcome of `acceptUpTo`. */
  kind: "accepted" | "released" | "given_back" | "rejected";
  /** The reason of a release or reject, if one was given. */
  reason?: string;
  /** The delay of a release or a message that was given back, if one was given. */
  delayMs?: number;
}

class Recording implements Holder {
  readonly transport = undefined;
  readonly replies: Content[] = [];
  outcome: Outcome | undefined;

  constructor(readonly signal: AbortSignal) {}

  async settle({ name, fields = {} }: Verb): Promise<void> {
    if (name === "extend") return;
    const { counts, reason, delayMs } = fields;
    const kind = name === "reject" ? "rejected" : name !== "release" ? "accepted" : counts ? "released" : "given_back";
    this.outcome ??= { kind, ...(reason && { reason }), ...(delayMs !== undefined && { delayMs: numberOf(delayMs) }) };
  }

  async reply(_: Content, message: Message): Promise<boolean> {
    this.replies.push(new Content(toWire(message)));
    return true;
  }
}

/** A message as a consumer would receive it. Its settles and replies succeed. It belongs to no client, so no transaction takes it. */
export function received(message: Message, options: ReceivedOptions = {}): Received {
  known("the options", options, ["attempt", "segment", "offset", "publishTimeMs", "signal"]);
  const { attempt = 1, segment = 0, offset = 0, publishTimeMs = Date.now(), signal = new AbortController().signal } = options;
  const place = { segment: integer("segment", segment, 0), offset: integer("offset", offset, 0, Number.MAX_SAFE_INTEGER) };
  const time = BigInt(integer("publishTimeMs", publishTimeMs, 0, Number.MAX_SAFE_INTEGER));
  return new Received(new Recording(signal), toWire(message), place, {
    attempt: integer("attempt", attempt, 1),
    publishTimeMs: time,
  });
}

/** The first settle of a message from `received`, which is the one that a server would apply. Undefined if there was none. */
export function outcome(message: Received): Outcome | undefined {
  return recordingOf(message).outcome;
}

/** The replies to a message from `received`, in their order. */
export function replies(message: Received): Content[] {
  return [...recordingOf(message).replies];
}

function recordingOf(message: Received): Recording {
  if (message?.holder instanceof Recording) return message.holder;
  throw unexpected("the message", message, "one from received() of geminga/testing");
}
