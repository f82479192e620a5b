import { deepEqual, equal, ok } from "node:assert/strict";
import { test } from "node:test";
import { Flow, Jobs, SettleOutcomes } from "../../src/gen/geminga/v1/workers.js";
import { type Job, JobTable, offsetsOf, rangesOf } from "../../src/work/jobs.js";
import { openFrame } from "../../src/work/options.js";
import { ACCEPT, GIVE_BACK, Settles, shortened, type Verb } from "../../src/work/settles.js";
import { randomBelow } from "./random.js";

const handle = Buffer.from("h");

/** A job's offset is its number on the stream. Jobs arrive at time 0, and may wait until 300. */
class Model {
  readonly jobs: JobTable;
  readonly settles: Settles;
  readonly outcomes: string[] = [];

  constructor(isSerial: boolean) {
    this.jobs = new JobTable(isSerial);
    this.settles = new Settles(this.jobs, isSerial);
  }

  arrive(first: number, after: number[], { flowsApplied = 0n, expiresAtMs = [] as bigint[] } = {}): this {
    const delivery = { handle, deliver: rangesOf(after.map((_, n) => first + n)) };
    const run = { firstNumber: BigInt(first), delivery, messages: after.map(() => ({})), after: after.map(BigInt), expiresAtMs };
    this.jobs.add(Jobs.create({ runs: [run], waitMs: 300, flowsApplied }), 0);
    return this;
  }

  start(most = Infinity, now = 0): number[] {
    const offsets = [];
    for (let job = this.jobs.peek(now); job && offsets.length < most; job = this.jobs.peek(now)) {
      this.jobs.start(job, now);
      offsets.push(job.offset);
    }
    return offsets;
  }

  settle(number: number, verb: Verb): void {
    this.settles.add(this.jobs.held.get(number) as Job, verb, (error) => this.outcomes.push(`${number} ${error?.name ?? "ok"}`));
  }

  report(now = 0): Flow[] {
    return this.settles.report({ free: 1, batch: false, stopping: false, flush: false, overdueHandlers: 0 }, now);
  }

  accepts(now = 0): number[][] {
    return this.report(now).flatMap((flow) => flow.settles.map(({ settle }) => [...offsetsOf(settle?.accept?.ranges ?? [])]));
  }

  answer(token: bigint, reason?: string): void {
    const outcomes = reason ? { refused: [{ token, reason, retrySafe: reason === "BUSY" }] } : { settled: [{ token }] };
    this.settles.onOutcomes(SettleOutcomes.create(outcomes), 0);
  }

  revoke(...offsets: number[]): void {
    this.jobs.onRevoked({ segment: 0, handle, ranges: rangesOf(offsets) });
  }
}

test("a follower starts only after an accept, and each job is reported once", () => {
  for (let seed = 1; seed <= 200; seed++) {
    const [below, it, accepted] = [randomBelow(seed), new Model(true), new Set([0])];
    const [after, running, reported]: [number[], number[], number[]] = [[0], [], []];
    while (after.length <= 30 || it.jobs.held.size > 0) {
      if (after.length <= 30 && below(2)) {
        after.push(below(5) ? Math.max(after.length - 3, 0) : 0);
        it.arrive(after.length - 1, after.slice(-1));
      }
      running.push(...it.start(below(2)));
      ok(
        running.every((number) => accepted.has(after[number] ?? 0)),
        `seed ${seed}`,
      );
      for (const number of running.splice(below(4), 1)) it.settle(number, below(5) && accepted.add(number) ? ACCEPT : GIVE_BACK);
      for (const { started, returned, settles } of it.report()) {
        reported.push(...offsetsOf([...started, ...returned]));
        for (const { settle } of settles) it.answer(settle?.token ?? 0n);
      }
    }
    deepEqual([reported.length, new Set(reported).size], [30, 30], `seed ${seed}`);
  }
});

test("a worker asks for short deliveries, and takes their missing fields from the previous one of any segment", () => {
  ok(openFrame("t", "s", {}).shortDeliveries);
  const { jobs } = new Model(true);
  const deliveries = [
    { handle: Buffer.from("first"), producerName: "shop" },
    { handle, sameProducer: true },
    { sameHandle: true, sameProducer: true },
  ];
  for (const [segment, delivery] of deliveries.entries())
    jobs.add(Jobs.create({ runs: [{ firstNumber: BigInt(segment + 1), segment, delivery, messages: [{}] }] }), 0);
  const { delivery, holder } = jobs.held.get(3) as Job;
  deepEqual([delivery.handle, delivery.producerName, holder], [handle, "shop", `2/${handle.toString("hex")}`]);
});

test("a blocked follower is passed over, and then starts before later jobs", () => {
  const it = new Model(true).arrive(1, [0, 1, 0, 0]);
  deepEqual(it.start(2), [1, 3]);
  it.settle(1, ACCEPT);
  deepEqual(it.start(), [2, 4]);
});

test("in a receive loop a release returns the jobs behind started followers too", () => {
  const it = new Model(false).arrive(1, [0, 1, 2]);
  deepEqual(it.start(2), [1, 2]);
  it.settle(1, GIVE_BACK);
  deepEqual([it.start(), it.jobs.returned], [[], [3]]);
});

test("expired and overdue jobs are returned with their followers", () => {
  const it = new Model(true).arrive(1, [0, 1, 0, 3], { expiresAtMs: [100n, 0n, 0n, 0n] });
  deepEqual(it.start(9, 100), [3]);
  it.jobs.returnOverdue(300);
  deepEqual(it.jobs.returned, [1, 2, 4]);
});

test("a failure is remembered until the broker has applied its report", () => {
  const it = new Model(true).arrive(1, [0]);
  it.start(1, 300);
  it.report();
  deepEqual(it.arrive(2, [1]).arrive(3, [1], { flowsApplied: 1n }).arrive(4, [1]).start(), [4]);
});

test("a new stream claims the started jobs, repeats the settles, and has its own numbers", () => {
  const it = new Model(true).arrive(1, [0, 0, 0, 0]);
  it.start(3);
  it.settle(2, ACCEPT);
  it.report();
  it.jobs.onBreak();
  it.settles.onBreak();
  it.settle(3, ACCEPT);
  deepEqual([it.jobs.claims()[0]?.ranges, it.accepts()], [rangesOf([1, 2, 3]), [[2], [3]]]);
  for (const token of [1n, 2n]) it.answer(token, "INVALID_HANDLE");
  deepEqual(it.outcomes, ["2 IndeterminateError", "3 NotHeldError"]);
  it.arrive(1, [0, 1]).settle(1, ACCEPT);
  deepEqual([it.start(), it.jobs.started], [[1], [1]]);
});

test("accepts are merged, and repeated after a pause without the revoked jobs", () => {
  const it = new Model(true).arrive(1, [0, 0, 0]);
  for (const number of it.start(2)) it.settle(number, ACCEPT);
  deepEqual(it.accepts(), [[1, 2]]);
  it.answer(1n, "BUSY");
  it.revoke(2, 3);
  deepEqual([it.jobs.returned.length, it.accepts(99), it.accepts(100), it.outcomes], [0, [], [[1]], ["2 NotHeldError"]]);
});

test("an ack in a transaction fails if its job is revoked before the answer", () => {
  const it = new Model(false).arrive(1, [0]);
  it.start();
  it.settle(1, { name: "accept", txn: "x" });
  it.report();
  it.revoke(1);
  it.answer(1n);
  deepEqual(it.outcomes, ["1 NotHeldError"]);
});

test("a large report is divided into frames that the broker takes", () => {
  const [it, reason] = [new Model(true).arrive(1, Array(3000).fill(0)), shortened(`x${"é".repeat(200)}`)];
  for (const number of it.start()) it.settle(number, { name: "release", fields: { reason } });
  const flows = it.report();
  ok(flows.every((flow) => flow.settles.length <= 1000 && Flow.encode(flow).finish().length < 512 << 10));
  equal(flows.flatMap((flow) => flow.settles).length, 3000);
  equal(Buffer.byteLength(reason), 255);
});
