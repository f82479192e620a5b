// Decides which job starts next, without I/O. docs/clients/workers.md has the rules.
import { NotHeldError } from "../errors.js";
import { SubscriptionType } from "../gen/geminga/v1/common.js";
import type { Message } from "../gen/geminga/v1/messages.js";
import type { Delivery, OffsetRange } from "../gen/geminga/v1/subscriber.js";
import type { HeldJobs, Jobs } from "../gen/geminga/v1/workers.js";
import type { HandlerSlot } from "./handlers.js";

/** Equal for jobs whose handlers must not overlap; empty: none. */
type Lane = string | number;

const NUMBERED_SEGMENTS = 4096;

export interface Job {
  /** Unlike on the wire, it keeps rising over the streams. */
  readonly number: number;
  readonly segment: number;
  readonly offset: number;
  readonly delivery: Delivery;
  /** The segment and the handle, as a key. */
  readonly holder: string;
  readonly lane: Lane;
  readonly message: Message;
  readonly expiresAt: number;
  readonly returnAt: number;
  /** `pending`: its ack is stored, and its transaction is open. */
  stage: "waiting" | "started" | "settling" | "pending" | "ended" | "revoked";
  /** Its followers wait while it is `open`, and are returned once it has `failed`. */
  order: "open" | "done" | "failed";
  /** Numbers, since references would let one kept message keep all later ones. */
  followers: number[];
  startedAt: number;
  /** Set while a pool's handler has it. */
  handler: HandlerSlot | undefined;
  revocation?: AbortController;
  /** The reason of its failure, once its handler has outlasted the processing time. */
  overdue?: string;
  /** Set if a transaction has accepted it while a handler has it. */
  abortTransaction?: (reason: string) => void;
}

/** The jobs that a worker holds. */
export class JobTable {
  readonly held = new Map<number, Job>();
  /** The stream's job numbers for the next report. */
  started: number[] = [];
  returned: number[] = [];
  endsBatch = false;
  type = SubscriptionType.SHARED;
  /** The waiting jobs whose lane has a handler that goes on after its own job was settled or revoked. */
  readonly blocked = new Set<Job>();
  /** The lanes with a running handler, each with its blocked jobs. */
  readonly #busy = new Map<Lane, Job[]>();
  /** The waiting jobs that may start, by number. Some may have ended since. */
  #ready: Job[] = [];
  readonly #waiting = new Set<Job>();
  /** Failed jobs whose followers may be on their way, each with the count of `Flow` frames that reported it. */
  readonly #failed = new Map<number, number>();
  #unreported: number[] = [];
  /** These two are of the stream's previous delivery, and the server does not send them again. */
  #handle: Buffer = Buffer.alloc(0);
  #producerName = "";
  #base = 0;
  #last = 0;

  /** @param waitsForAccept A follower waits for the accept of the job before it, not only for its start. */
  constructor(private readonly waitsForAccept: boolean) {}

  get hasWaiting(): boolean {
    return this.#waiting.size > 0;
  }

  /** No job comes until the application settles a message that it has. */
  get waitsForSettles(): boolean {
    return this.endsBatch && !this.hasWaiting && this.held.values().some(({ stage }) => stage === "started");
  }

  add({ runs, waitMs, endsBatch, flowsApplied }: Jobs, now: number): void {
    this.endsBatch = endsBatch;
    for (const { firstNumber, segment, delivery, messages, after, expiresAtMs } of runs) {
      if (!delivery) continue;
      this.#restore(delivery);
      const [holder, offsets, first] = [holderOf(segment, delivery.handle), offsetsOf(delivery.deliver), Number(firstNumber)];
      messages.forEach((message, index) => {
        const [number, offset] = [this.#base + first + index, offsets.next().value ?? 0];
        const expiresAt = Number(expiresAtMs[index] ?? 0) || Infinity;
        const returnAt = Math.min(now + waitMs, expiresAt);
        const job: Job = {
          number,
          segment,
          offset,
          delivery,
          holder,
          lane: this.#laneOf(segment, offset, message),
          message,
          expiresAt,
          returnAt,
          stage: "waiting",
          order: "open",
          followers: [],
          startedAt: 0,
          handler: undefined,
        };
        this.#add(job, after[index] ? this.#base + Number(after[index]) : 0);
      });
    }
    for (const [number, flows] of this.#failed) if (flows <= flowsApplied) this.#failed.delete(number);
  }

  /** The job to start next. */
  peek(now: number): Job | undefined {
    for (let job = this.#ready[0]; job; job = this.#ready[0]) {
      if (job.stage === "waiting" && now >= job.returnAt) this.fail(job);
      if (job.stage === "waiting") {
        const others = this.#busy.get(job.lane);
        if (!others) return job;
        this.#busy.set(job.lane, [...others.filter((other) => this.blocked.has(other)), job]);
        this.blocked.add(job);
      }
      this.#ready.shift();
    }
    return undefined;
  }

  /** The waiting jobs that cannot start before the overdue handler of these has returned. */
  waitingFor(running: readonly Job[]): Job[] {
    return [...this.#waiting].filter((job) => running.some(({ lane }) => lane !== "" && lane === job.lane));
  }

  start(job: Job, now: number): void {
    job.stage = "started";
    job.startedAt = now;
    this.#waiting.delete(job);
    this.started.push(job.number - this.#base);
    if (!this.waitsForAccept) this.succeed(job);
  }

  onHandlerStart({ lane }: Job): void {
    if (lane !== "") this.#busy.set(lane, []);
  }

  onHandlerEnd({ lane }: Job): void {
    for (const job of this.#busy.get(lane) ?? []) if (this.blocked.delete(job)) this.#makeReady(job);
    this.#busy.delete(lane);
  }

  /** Lets the job's followers start. */
  succeed(job: Job): void {
    if (job.order !== "open") return;
    job.order = "done";
    for (const follower of this.#followersOf(job)) this.#makeReady(follower);
  }

  /** Returns the job if it waits, and all that wait behind it. */
  fail(first: Job): void {
    const failing = [first];
    for (const job of failing) {
      if (job.order === "failed") continue;
      job.order = "failed";
      this.#failed.set(job.number, Infinity);
      this.#unreported.push(job.number);
      failing.push(...this.#followersOf(job));
      if (job.stage !== "waiting") continue;
      this.returned.push(job.number - this.#base);
      this.end(job);
    }
  }

  end(job: Job): void {
    if (job.stage === "waiting") this.#waiting.delete(job);
    if (job.stage !== "revoked") job.stage = "ended";
    this.blocked.delete(job);
    this.held.delete(job.number);
  }

  returnOverdue(now: number): void {
    for (const job of this.#waiting) if (job.returnAt <= now) this.fail(job);
    this.peek(now);
  }

  onRevoked({ segment, handle, ranges }: HeldJobs): void {
    const holder = holderOf(segment, handle);
    const isNamed = (job: Job): boolean => ranges.some(({ first, last }) => first <= job.offset && job.offset <= last);
    this.revoke([...this.held.values()].filter((job) => job.holder === holder && isNamed(job)));
  }

  revoke(jobs: Job[]): void {
    for (const job of jobs) {
      this.end(job);
      job.stage = "revoked";
    }
    for (const job of jobs) this.fail(job);
    for (const job of jobs) job.revocation?.abort(new NotHeldError());
  }

  /** Notes that the stream's first `flows` frames have reported every failure so far. */
  onReported(flows: number): void {
    for (const number of this.#unreported.splice(0)) this.#failed.set(number, flows);
  }

  /** Forgets the stream, with the jobs that have not started. */
  onBreak(): void {
    for (const job of this.#waiting) this.end(job);
    [this.started, this.returned, this.#ready, this.#unreported, this.#base] = [[], [], [], [], this.#last];
    this.#failed.clear();
    this.endsBatch = false;
  }

  /** The jobs to keep on a new stream. */
  claims(): HeldJobs[] {
    const claims = new Map<string, { segment: number; handle: Buffer; offsets: number[] }>();
    for (const { stage, holder, segment, delivery, offset } of this.held.values()) {
      if (stage === "pending") continue;
      const claim = claims.get(holder) ?? { segment, handle: delivery.handle, offsets: [] };
      claims.set(holder, claim);
      claim.offsets.push(offset);
    }
    return [...claims.values()].map(({ offsets, ...claim }) => ({ ...claim, ranges: rangesOf(offsets) }));
  }

  /** The first delivery of a stream leaves nothing out. */
  #restore(delivery: Delivery): void {
    if (delivery.sameHandle) delivery.handle = this.#handle;
    else this.#handle = delivery.handle;
    if (delivery.sameProducer) delivery.producerName = this.#producerName;
    else this.#producerName = delivery.producerName;
  }

  #add(job: Job, after: number): void {
    this.#last = job.number;
    this.held.set(job.number, job);
    this.#waiting.add(job);
    const earlier = this.held.get(after);
    earlier?.followers.push(job.number);
    if (this.#failed.has(after) || earlier?.order === "failed") this.fail(job);
    else if (earlier?.order !== "open") this.#ready.push(job);
  }

  /** A message without an order is its own lane, since it may come again while its handler runs. */
  #laneOf(segment: number, offset: number, { key }: Message): Lane {
    if (!this.waitsForAccept) return "";
    const isByKey = this.type === SubscriptionType.KEY_SHARED;
    if (!isByKey && this.type !== SubscriptionType.SHARED) return `${segment}`;
    return isByKey && key ? `/${key.toString("latin1")}` : ownLane(segment, offset);
  }

  #makeReady(job: Job): void {
    const place = this.#ready.findIndex((other) => other.number > job.number);
    this.#ready.splice(place < 0 ? this.#ready.length : place, 0, job);
  }

  #followersOf(job: Job): Job[] {
    return job.followers.map((number) => this.held.get(number)).filter((follower) => follower !== undefined);
  }
}

export function rangesOf(numbers: number[]): OffsetRange[] {
  const runs: [number, number][] = [];
  for (const number of numbers.toSorted((a, b) => a - b)) {
    const run = runs.at(-1);
    if (run && number <= run[1] + 1) run[1] = number;
    else runs.push([number, number]);
  }
  return runs.map(([first, last]) => ({ first: BigInt(first), last: BigInt(last) }));
}

export function* offsetsOf(ranges: OffsetRange[]): Generator<number, undefined> {
  for (const { first, last } of ranges)
    for (let offset = Number(first), end = Number(last); offset <= end; offset++) yield offset;
  return undefined;
}

/** Names a handler call in logs and errors, by its first job. */
export function nameOf(jobs: readonly Job[]): string {
  const { segment, offset, delivery } = jobs[0] as Job;
  return `segment ${segment}, offset ${offset}, attempt ${delivery.attempt}${jobs.length > 1 ? ` (a batch of ${jobs.length})` : ""}`;
}

/** A number where that is exact, since a map takes much longer for a new string. */
function ownLane(segment: number, offset: number): Lane {
  const number = offset * NUMBERED_SEGMENTS + segment;
  return segment < NUMBERED_SEGMENTS && Number.isSafeInteger(number) ? number : `${segment}:${offset}`;
}

function holderOf(segment: number, handle: Buffer): string {
  return `${segment}/${handle.toString("hex")}`;
}
