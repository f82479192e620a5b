import { deepEqual, equal, match, ok } from "node:assert/strict";
import { test } from "node:test";
import { SubscriptionSettings, SubscriptionType } from "../../src/gen/geminga/v1/common.js";
import { Jobs, OpenWork } from "../../src/gen/geminga/v1/workers.js";
import type { Transport } from "../../src/transport.js";
import { type HandlerSlot, Handlers, SWEEP_MS } from "../../src/work/handlers.js";
import { type Job, JobTable, rangesOf } from "../../src/work/jobs.js";
import { Session } from "../../src/work/session.js";
import { ACCEPT, type Verb } from "../../src/work/settles.js";
import { SettingWarnings } from "../../src/work/warnings.js";

/** Two handlers, which are overdue after 1 s and hung 2 s later. */
class Pool {
  readonly jobs = new JobTable(true);
  readonly handlers = new Handlers(this, 1000, { count: 2, stopTimeoutMs: 2000 });
  readonly stopped = undefined;
  readonly settles: string[] = [];
  readonly log: string[] = [];
  now = 0;
  #numbers = 0n;

  settle(job: Job, { fields }: Verb): void {
    this.settles.push(`${job.offset}: ${fields?.reason}`);
  }

  warn(text: string): void {
    this.log.push(text);
  }

  /** Returns the handler that the job gets, if any. */
  arrive(offset: number, key = "k", segment = 0): HandlerSlot | undefined {
    const run = {
      firstNumber: ++this.#numbers,
      segment,
      delivery: { deliver: rangesOf([offset]) },
      messages: [{ key: Buffer.from(key) }],
    };
    this.jobs.add(Jobs.create({ runs: [run], waitMs: 300 }), this.now);
    this.handlers.onJobs();
    return this.startNext();
  }

  startNext(): HandlerSlot | undefined {
    const [job, slot] = [this.jobs.peek(this.now), this.handlers.slots.find(({ state }) => state === "idle")];
    if (!job || !slot) return undefined;
    this.jobs.start(job, this.now);
    this.handlers.onStart(slot, [job], this.now);
    return slot;
  }

  pass(ms: number): void {
    for (const end = this.now + ms; this.now < end; this.handlers.sweep(this.now)) this.now += SWEEP_MS;
  }
}

test("an overdue handler's message is released, reported, and started again only after it has returned", () => {
  const it = new Pool();
  const slot = it.arrive(7) as HandlerSlot;
  it.pass(1000);
  deepEqual(it.settles, ["7: the handler did not finish within 1 s"]);
  match(it.log.join(), /segment 0, offset 7.*processingTimeMaxMs/);
  equal(it.arrive(7), undefined);
  it.handlers.onEnd(slot);
  equal(it.handlers.overdue, 1);
  it.handlers.onReported();
  equal(it.handlers.overdue, 0);
  ok(it.startNext());
});

test("a revoked message does not start beside its running handler, and starts when that returns", () => {
  const it = new Pool();
  const slot = it.arrive(7) as HandlerSlot;
  it.jobs.revoke([...slot.jobs]);
  deepEqual([it.arrive(7), it.jobs.blocked.size], [undefined, 1]);
  it.handlers.onEnd(slot);
  ok(it.startNext());
  deepEqual(it.settles, []);
});

test("a message without an order waits only for its own handler, whatever its segment and offset", () => {
  const places = [0, 1, 4095, 4096].flatMap((segment) => [0, 1, 2 ** 52].map((offset) => ({ segment, offset })));
  for (const running of places) {
    for (const next of places) {
      const it = new Pool();
      it.arrive(running.offset, "k", running.segment);
      equal(it.arrive(next.offset, "k", next.segment) === undefined, next === running, JSON.stringify([running, next]));
    }
  }
});

test("extend lets the time begin again", () => {
  const it = new Pool();
  const slot = it.arrive(7) as HandlerSlot;
  it.pass(900);
  it.handlers.onExtend(slot.jobs[0] as Job, 0, it.now);
  it.pass(900);
  equal(slot.state, "running");
  it.pass(100);
  equal(slot.state, "overdue");
});

test("a pause of the process makes no handler hung", () => {
  const it = new Pool();
  const slot = it.arrive(7);
  for (const now of [60_000, 120_000]) it.handlers.sweep(now);
  equal(slot?.state, "overdue");
});

test("on a shared subscription a hung message fails without running, and the pool ends with its last handler", () => {
  const it = new Pool();
  it.arrive(7);
  it.pass(3000);
  deepEqual([it.arrive(7), it.settles.at(-1)], [undefined, "7: the handler of an earlier attempt still hangs"]);
  ok(it.arrive(8) && !it.handlers.failure && !it.handlers.isDrained);
  it.pass(3000);
  match(`${it.handlers.failure}`, /offset 7.*offset 8.*restart/);
  ok(it.handlers.isDrained);
});

test("on an ordered subscription the pool ends when a job must wait for a hung handler", () => {
  const it = new Pool();
  it.jobs.type = SubscriptionType.KEY_SHARED;
  it.arrive(7);
  it.pass(3000);
  ok(it.arrive(8, "other") && !it.handlers.failure);
  it.arrive(9);
  match(`${it.handlers.failure}`, /offset 7.*restart/);
});

test("each setting without effect is warned of once, with the command that helps", () => {
  const commands = (settings: SubscriptionSettings): string[] => {
    const log: string[] = [];
    const warnings = new SettingWarnings({ topic: "t", subscription: "s" }, 2, (text) => log.push(text));
    for (const attempt of [10, 11, 12]) {
      warnings.onOpened(settings);
      warnings.onJobs(Jobs.create({ runs: [{ delivery: { attempt }, messages: [{ deliverAtMs: 2n }] }] }), 1);
    }
    return log.map((text) => text.replace(/.*geminga sub update t s /, ""));
  };
  const failover = SubscriptionSettings.create({ type: SubscriptionType.FAILOVER });
  deepEqual(commands(failover), ["--type key-shared", "--type key-shared", "--attempts-max 10"]);
  deepEqual(commands(SubscriptionSettings.create({ type: SubscriptionType.SHARED, retry: { attemptsMax: 20 } })), []);
});

test("a slow abort after the handler has returned does not make it hung", () => {
  const it = new Pool();
  const slot = it.arrive(7) as HandlerSlot;
  it.pass(1000);
  slot.hasReturned = true;
  it.pass(10_000);
  equal(slot.state, "overdue");
});

test("a receive that waits for its own settles is warned of once", async () => {
  const warnings = async (endsBatch: boolean, settles: boolean, size: { waitMs?: number } = {}): Promise<number> => {
    const log: string[] = [];
    const session = new Session({ warn: (text: string) => log.push(text) } as unknown as Transport, OpenWork.create(), "receive");
    const run = { firstNumber: 1n, delivery: { deliver: rangesOf([0]) }, messages: [{}] };
    session.jobs.add(Jobs.create({ runs: [run], endsBatch }), Infinity);
    const [job] = await new Promise<Job[]>((deliver, fail) => session.take({ max: 1, deliver, fail }));
    if (settles) session.settle(job as Job, ACCEPT);
    for (const max of [1, 1]) session.take({ max, ...size, deliver: () => {}, fail: () => {} });
    session.settles.report(session.demand(), 0);
    return log.filter((text) => text.includes("receiveBatch")).length;
  };
  equal(await warnings(true, false), 1);
  equal(await warnings(false, false), 0);
  equal(await warnings(true, true), 0);
  equal(await warnings(true, false, { waitMs: 0 }), 0);
});

test("the heartbeats of workers are due together and within a second", (t) => {
  t.mock.timers.enable({ apis: ["setTimeout", "Date"] });
  t.mock.method(performance, "now", () => Date.now());
  const beats = (openedAt: number): number[] => {
    const [session, times] = [new Session({} as Transport, OpenWork.create(), "receive"), [] as number[]];
    t.mock.method(session.stream, "open", async () => {});
    t.mock.method(session, "reportSoon", () => times.push(Date.now()));
    t.mock.timers.setTime(openedAt);
    void session.open();
    while (times.length < 2) t.mock.timers.tick(1);
    session.stream.ended.resolve(undefined);
    return times.slice();
  };
  deepEqual([10_000, 20_249, 30_250].flatMap(beats), [11_000, 12_000, 21_000, 22_000, 31_250, 32_250]);
});
