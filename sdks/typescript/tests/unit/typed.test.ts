import { deepEqual, equal, rejects } from "node:assert/strict";
import { test } from "node:test";
import { z } from "zod";
import { Client } from "../../src/index.js";
import { Schemas } from "../../src/schemas/registry.js";
import { received } from "../../src/testing/index.js";
import { json } from "../../src/typed/json.js";

/** It never connects, since the values name no schema. */
const client = new Client("127.0.0.1:1");

function decode(schema: z.ZodType, value: string): Promise<unknown> {
  return client.typed("t", json(schema)).decode(received({ value }));
}

test("a JSON integer of any size is read as the bigint that its schema wants", async () => {
  const ids = z.object({ ids: z.array(z.int64().nullable()), count: z.int() });
  deepEqual(await decode(ids, '{"ids": [5, null, 4611686018427387904, 4611686018427387905], "count": 4}'), {
    ids: [5n, null, 2n ** 62n, 2n ** 62n + 1n],
    count: 4,
  });
  equal(await decode(z.bigint(), "0"), 0n);
  await rejects(decode(ids, '{"ids": [1.5], "count": 1}'), /ids\.0: .*expected bigint/);
  await rejects(decode(z.int64(), "9223372036854775809"), /Too big/);
});

test("a large JSON number does not round the integer beside it", async () => {
  const order = z.object({ id: z.coerce.bigint(), total: z.number(), note: z.union([z.string(), z.array(z.number())]) });
  const large = 1.2345678901234568e20;
  deepEqual(await decode(order, `{"id": 4611686018427387905, "total": ${large}, "note": [${large}]}`), {
    id: 2n ** 62n + 1n,
    total: large,
    note: [large],
  });
});

test("the processing time is extended while the registry is asked, and not for a decoder that hangs", async (t) => {
  const [answer, decoding] = [Promise.withResolvers<undefined>(), Promise.withResolvers<void>()];
  const hanging = z.number().refine(() => new Promise(() => decoding.resolve()));
  const message = received({ value: "1" });
  const extend = t.mock.method(message, "extend");
  t.mock.method(Schemas.prototype, "valueIn", () => answer.promise);
  t.mock.timers.enable({ apis: ["setInterval"] });
  void client.typed("t", json(hanging)).handler(() => {})(message);
  t.mock.timers.tick(500);
  equal(extend.mock.callCount(), 1);
  answer.resolve(undefined);
  await decoding.promise;
  t.mock.timers.tick(500);
  equal(extend.mock.callCount(), 1);
});
