import { deepEqual, equal, match, ok } from "node:assert/strict";
import { test } from "node:test";
import { type GemingaError, IndeterminateError, RefusedError, UnavailableError } from "../../src/errors.js";
import { Message, SendResponse, type Sent } from "../../src/gen/geminga/v1/messages.js";
import { Outbox } from "../../src/outbox.js";
import { randomBelow } from "./random.js";

/** Message `n` has the value `n`, and the deadline `n + 1`. */
function filled(count: number, { txn = "", bytes = 1, key = "k" } = {}, nextSequence?: bigint): [Outbox, string[]] {
  const [outbox, outcomes] = [
    new Outbox({ topic: "t", producerName: "p", layoutEpoch: 1n, txn }, nextSequence),
    Array(count).fill(""),
  ];
  for (let n = 0; n < count; n++) {
    const message = Message.create({ key: key ? Buffer.from(key) : undefined, value: Buffer.from(`${n}`) });
    const note = (outcome: string): void => {
      outcomes[n] += outcome;
    };
    outbox.add({
      message,
      bytes,
      deadline: n + 1,
      resolve: () => note("stored"),
      reject: (error) => note(error.reason ?? error.name),
    });
  }
  return [outbox, outcomes];
}

const response = (...receipts: Partial<Sent>[]): SendResponse => SendResponse.create({ receipts, layoutEpoch: 2n });
const valuesOf = (outbox: Outbox, now = 0): string => `${outbox.next(now)?.messages.map(({ value }) => value) ?? ""}`;

test("through lost answers, refusals and new layouts, each valid message is stored once and in order", () => {
  for (let seed = 1; seed <= 200; seed++) {
    const [below, [outbox, outcomes]] = [randomBelow(seed), filled(40, { bytes: 300_000 })];
    const [log, batches, isInvalid] = [[] as number[], new Set<string>(), (n: number) => n % 13 === 5];
    let layoutEpoch = 1n;
    for (let call = outbox.next(0); call; call = outbox.next(0)) {
      const [values, receipts] = [call.messages.map(({ value }) => Number(value)), new Map<number, Partial<Sent>>()];
      for (const segment of [0, 1]) {
        if (below(8) === 0) layoutEpoch++;
        const [own, id] = [values.filter((n) => n % 2 === segment), `${segment}/${call.firstSequence}/${call.layoutEpoch}`];
        const [bad, isBusy, isStale] = [own.find(isInvalid), below(4) === 0, call.layoutEpoch < layoutEpoch];
        if (!isBusy && !isStale && bad === undefined && !batches.has(id) && batches.add(id)) log.push(...own);
        for (const n of own) {
          const refusal = { reason: isStale ? "LAYOUT_CHANGED" : "SCHEMA_VIOLATION", resend: isStale || n !== bad };
          receipts.set(n, isBusy ? { reason: "BUSY", repeat: true, retrySafe: true } : batches.has(id) ? {} : refusal);
        }
      }
      if (below(3) === 0) outbox.onError(new IndeterminateError("lost"));
      else outbox.onResponse(SendResponse.create({ receipts: values.map((n) => receipts.get(n) ?? {}), layoutEpoch }));
    }
    const bySegment = (numbers: number[]): number[] => numbers.toSorted((a, b) => (a % 2) - (b % 2));
    deepEqual(bySegment(log), bySegment([...outcomes.keys()].filter((n) => !isInvalid(n))), `seed ${seed}`);
    ok(
      outcomes.every((outcome, n) => outcome === (isInvalid(n) ? "SCHEMA_VIOLATION" : "stored")),
      `seed ${seed}`,
    );
    equal(outbox.bytes, 0);
  }
});

test("a message that is reported as not sent is in no later call", () => {
  const [outbox, outcomes] = filled(2);
  outbox.next(0);
  outbox.onError(new UnavailableError("down"));
  deepEqual([valuesOf(outbox, 1), outcomes, outbox.next(1)?.firstSequence], ["1", ["NotSentError", ""], 3n]);
});

test("after a lost answer the call stays whole, and its failures are indeterminate", () => {
  const [outbox, outcomes] = filled(2);
  const call = outbox.next(0);
  outbox.onError(new IndeterminateError("lost"));
  equal(outbox.next(1), call);
  outbox.onError(new RefusedError("PERMISSION_DENIED", ""));
  deepEqual(outcomes, ["IndeterminateError", "IndeterminateError"]);
});

test("a send that times out carries the last refusal, and not that of an earlier outage", () => {
  const [outbox] = filled(0);
  const timeOut = (...errors: GemingaError[]): string => {
    let text = "";
    const reject = (error: GemingaError): void => {
      text = `${error}`;
    };
    outbox.add({ message: Message.create(), bytes: 1, deadline: 1, resolve: () => {}, reject });
    for (const error of errors) if (outbox.next(0)) outbox.onError(error);
    outbox.next(1);
    return text;
  };
  const [refusal, lost] = [new RefusedError("NOT_ENOUGH_BOOKIES", "the disk is full"), new IndeterminateError("deadline")];
  match(timeOut(refusal, lost, new UnavailableError("down"), lost), /^IndeterminateError.*NOT_ENOUGH_BOOKIES: the disk is full/);
  match(timeOut(lost), /: deadline$/);
});

test("a message that is too large fails alone", () => {
  const [outbox, outcomes] = filled(3);
  outbox.next(0);
  outbox.onError(new RefusedError("MESSAGE_TOO_LARGE", "", { details: { record: "1" } }));
  deepEqual([valuesOf(outbox), outcomes[1]], ["0,2", "MESSAGE_TOO_LARGE"]);
});

test("a transaction repeats only what was certainly not stored", () => {
  const [outbox, outcomes] = filled(2, { txn: "x" });
  equal(outbox.next(0)?.producerName, "");
  outbox.onResponse(response({}, { reason: "BUSY", retrySafe: true }));
  equal(valuesOf(outbox), "1");
  outbox.onError(new IndeterminateError("lost"));
  deepEqual([valuesOf(outbox), outcomes], ["", ["stored", "IndeterminateError"]]);
});

test("only calls without keys change their name", () => {
  for (const key of ["", "k"]) {
    const [outbox] = filled(2, { key, bytes: 3 << 20 });
    const first = outbox.next(0)?.producerName;
    outbox.onResponse(response({}));
    equal(outbox.next(0)?.producerName === first, key !== "");
  }
});

test("a named producer keeps its name, and after a conflict fails all that it has", () => {
  for (const [isInDoubt, ofCall] of [
    [false, "PRODUCER_FENCED"],
    [true, "IndeterminateError"],
  ] as const) {
    const [outbox, outcomes] = filled(3, { bytes: 1 << 20, key: "" }, 2n ** 61n);
    const call = outbox.next(0);
    deepEqual([call?.producerName, call?.firstSequence], ["p", 2n ** 61n]);
    if (isInDoubt) outbox.onError(new IndeterminateError("lost"));
    outbox.onResponse(response({}, { reason: "SEQUENCE_CONFLICT" }));
    deepEqual([outcomes, outbox.bytes, outbox.oldest], [["stored", ofCall, "PRODUCER_FENCED"], 0, undefined]);
  }
});

test("a withheld message fails alone, unless its call may be stored", () => {
  const errorOf = ({ value }: Message): GemingaError | undefined =>
    `${value}` === "1" ? new RefusedError("SCHEMA_NOT_FOUND", "") : undefined;
  const [outbox, outcomes] = filled(3);
  outbox.next(0);
  ok(outbox.withhold(errorOf));
  deepEqual([valuesOf(outbox), outcomes, outbox.withhold(errorOf)], ["0,2", ["", "SCHEMA_NOT_FOUND", ""], false]);
  const [unsure, unknown] = filled(2);
  unsure.next(0);
  unsure.onError(new IndeterminateError("lost"));
  ok(unsure.withhold(errorOf));
  deepEqual(unknown, ["IndeterminateError", "IndeterminateError"]);
});
