// Merges and repeats settles, and builds the `Flow` frames, without I/O.
import { type GemingaError, IndeterminateError, NotHeldError, RefusedError } from "../errors.js";
import { Settle } from "../gen/geminga/v1/subscriber.js";
import type { Flow, SegmentSettle, SettleOutcomes } from "../gen/geminga/v1/workers.js";
import { type Job, type JobTable, rangesOf } from "./jobs.js";

/** The most jobs of a settle, and the most ranges of each list in a frame. */
const RANGES_MAX = 1000;
const RETRY_MS = 100;

/** A settle without its jobs. Consecutive settles with the same object are merged. */
export interface Verb {
  name: "accept" | "acceptUpTo" | "release" | "reject" | "extend" | "started";
  unawaited?: boolean;
  txn?: string;
  fields?: { counts?: boolean; backsOff?: boolean; reason?: string; delayMs?: bigint; leaseMs?: bigint; isolated?: boolean };
}

export const ACCEPT: Verb = { name: "accept" };
export const ACCEPT_UNAWAITED: Verb = { name: "accept", unawaited: true };
export const GIVE_BACK: Verb = { name: "release" };

export type OnOutcome = (error?: GemingaError) => void;
export type Demand = Pick<Flow, "free" | "batch" | "stopping" | "flush" | "overdueHandlers">;

interface Group {
  verb: Verb;
  parts: { job: Job; onOutcome: OnOutcome | undefined }[];
  dueAt: number;
  /** An earlier stream may have applied it. */
  isInDoubt: boolean;
}

export class Settles {
  /** By token, in their order. */
  readonly #unanswered = new Map<number, Group>();
  #unsent = new Map<number, Group>();
  /** By segment and handle: the groups that the next settle may join if it has the last one's verb. */
  readonly #growing = new Map<string, Group>();
  #lastVerb: Verb | undefined;
  #token = 0;
  #flows = 0;

  constructor(
    private readonly jobs: JobTable,
    private readonly isSerial: boolean,
  ) {}

  get unanswered(): number {
    return this.#unanswered.size;
  }

  get unsent(): number {
    return this.#unsent.size;
  }

  add(job: Job, verb: Verb, onOutcome?: OnOutcome): void {
    if (job.stage !== "started" && !isAbortReport(verb)) {
      onOutcome?.(new NotHeldError());
      return;
    }
    if (endsJob(verb)) {
      job.stage = "settling";
      if (verb.name === "release" || (this.isSerial && (verb.name === "reject" || verb.txn))) this.jobs.fail(job);
      else this.jobs.succeed(job);
    }
    if (verb.name === "acceptUpTo") {
      this.#addUpTo(job, verb, onOutcome);
      return;
    }
    if (verb !== this.#lastVerb) this.#growing.clear();
    this.#lastVerb = verb;
    let group = this.#growing.get(job.holder);
    if (!group || group.parts.length === RANGES_MAX) {
      group = { verb, parts: [], dueAt: 0, isInDoubt: false };
      this.#growing.set(job.holder, group);
      this.#unanswered.set(++this.#token, group);
      this.#unsent.set(this.#token, group);
    }
    group.parts.push({ job, onOutcome });
  }

  /** One frame or more with all that there is to report. No settle precedes the start of its job. */
  report(demand: Demand, now: number): Flow[] {
    const [started, returned] = [rangesOf(this.jobs.started.splice(0)), rangesOf(this.jobs.returned.splice(0))];
    const flows: Flow[] = [];
    const nextFlow = (): Flow => {
      const lists = { started: started.splice(0, RANGES_MAX), returned: returned.splice(0, RANGES_MAX), settles: [] };
      const flow = { ...demand, ...lists, free: 0, clockMs: BigInt(Math.floor(now) || 1) };
      flows.push(flow);
      return flow;
    };
    let [flow, size] = [nextFlow(), 0];
    while (started.length + returned.length > 0) flow = nextFlow();
    this.#growing.clear();
    for (const [token, group] of this.#unsent) {
      const settle = group.dueAt <= now && this.#encode(token, group);
      if (!settle) continue;
      if (size >= RANGES_MAX) [flow, size] = [nextFlow(), 0];
      flow.settles.push(settle);
      size += group.parts.length;
    }
    flow.free = demand.free;
    this.#flows += flows.length;
    this.jobs.onReported(this.#flows);
    return flows;
  }

  onOutcomes({ settled, refused }: SettleOutcomes, now: number): void {
    for (const { token } of settled) this.#conclude(Number(token));
    for (const { token, reason, message, retrySafe } of refused) {
      const group = this.#unanswered.get(Number(token));
      if (group && retrySafe) this.#unsent.set(Number(token), Object.assign(group, { dueAt: now + RETRY_MS }));
      else this.#conclude(Number(token), reason === "INVALID_HANDLE" ? new NotHeldError() : new RefusedError(reason, message));
    }
  }

  onBreak(): void {
    for (const [token, group] of this.#unanswered) {
      group.isInDoubt ||= !this.#unsent.has(token);
      group.dueAt = 0;
    }
    [this.#unsent, this.#flows] = [new Map(this.#unanswered), 0];
  }

  failAll(error: GemingaError): void {
    this.onBreak();
    for (const token of this.#unanswered.keys()) this.#conclude(token, error);
  }

  /** One settle ends the job, and the earlier ones of its segment that the application has. */
  #addUpTo(last: Job, verb: Verb, onOutcome: OnOutcome | undefined): void {
    const group: Group = { verb, parts: [{ job: last, onOutcome }], dueAt: 0, isInDoubt: false };
    for (const job of this.jobs.held.values()) {
      if (job.stage !== "started" || job.segment !== last.segment || job.offset > last.offset) continue;
      job.stage = "settling";
      this.jobs.succeed(job);
      group.parts.push({ job, onOutcome: undefined });
    }
    this.#lastVerb = verb;
    this.#unanswered.set(++this.#token, group);
    this.#unsent.set(this.#token, group);
  }

  /** Leaves revoked jobs out, since their messages may have come again with the same handle. */
  #encode(token: number, group: Group): SegmentSettle | undefined {
    this.#unsent.delete(token);
    if (group.verb.name === "acceptUpTo" && group.parts[0]?.job.stage === "revoked") {
      // Its handle is gone. The earlier jobs that are still held have handles of their own.
      for (const { job } of group.parts.splice(1)) {
        if (job.stage !== "settling") continue;
        job.stage = "started";
        this.add(job, ACCEPT);
      }
    }
    for (const { job, onOutcome } of group.parts) if (job.stage === "revoked") onOutcome?.(failure(group, new NotHeldError()));
    group.parts = group.parts.filter(({ job }) => job.stage !== "revoked");
    const [first, { name, fields, unawaited, txn }] = [group.parts[0]?.job, group.verb];
    if (!first) return void this.#unanswered.delete(token);
    this.#growing.clear(); // no job may join a settle that is sent
    const ranges = rangesOf(group.parts.map(({ job }) => job.offset));
    const verb = {
      ...fields,
      handle: first.delivery.handle,
      ...(name === "acceptUpTo" ? { offset: BigInt(first.offset) } : { ranges }),
    };
    return { segment: first.segment, settle: Settle.create({ token: BigInt(token), unawaited, txn, [name]: verb }) };
  }

  #conclude(token: number, refusal?: GemingaError): void {
    const group = this.#unanswered.get(token);
    if (!group) return;
    this.#unanswered.delete(token);
    this.#unsent.delete(token);
    const [{ verb, parts }, ofAll] = [group, refusal && failure(group, refusal)];
    for (const { job, onOutcome } of parts) {
      // The ack of a revoked job may have hit the message's next delivery, so its transaction must abort.
      const error = ofAll ?? (verb.txn && job.stage === "revoked" ? new NotHeldError() : undefined);
      if (endsJob(verb) && job.stage === "settling") {
        if (error) this.jobs.fail(job);
        if (refusal?.reason === "INVALID_REQUEST")
          job.stage = "started"; // the broker waits for a valid settle
        else if (verb.txn && !error) job.stage = "pending";
        else this.jobs.end(job);
      }
      onOutcome?.(error);
    }
  }
}

/** The release after a handler's failure. */
export function failedAttempt(reason: string): Verb {
  return { name: "release", fields: { counts: true, backsOff: true, reason: shortened(reason) } };
}

/** The first 256 bytes of a reason, in whole characters. */
export function shortened(reason: string): string {
  const text = String(reason);
  return text.slice(0, new TextEncoder().encodeInto(text, new Uint8Array(256)).read);
}

function failure({ isInDoubt }: Group, cause: GemingaError): GemingaError {
  return isInDoubt ? new IndeterminateError(`the settle's answer was lost: ${cause.message}`, { cause }) : cause;
}

function isAbortReport(verb: Verb): boolean {
  return verb.name === "release" && verb.txn !== undefined;
}

function endsJob(verb: Verb): boolean {
  return verb.name !== "extend" && verb.name !== "started" && !isAbortReport(verb);
}
