import { deepEqual, equal } from "node:assert/strict";
import { after, test } from "node:test";
import { json } from "geminga/json";
import { outcome, received, standalone } from "geminga/testing";
import { biller, Invoice, Order, serve } from "./billing.ts";

const server = await standalone();
after(() => server.close());
const { client } = server;
const invoices = client.typed("invoices", json(Invoice));
const order: Order = { id: 2n ** 62n + 1n, customer: "ada", items: ["tea"], total: 4.5 };

test("an order with a negative total is rejected", async () => {
  const message = received({ value: "" });
  await biller(client, await invoices.producer())({ ...order, total: -1 }, message);
  deepEqual(outcome(message), { kind: "rejected", reason: "the total is negative" });
});

test("an order gets its invoice, also behind a value that is no order", async () => {
  const orders = await client.typed("orders", json(Order)).producer();
  await orders.untyped.send({ key: order.customer, value: "no order" });
  await orders.send(order, { key: order.customer });
  const mail = await client.consumer("invoices", "mail", { start: "earliest" });

  const stopping = new AbortController();
  const [invoice] = await Promise.all([mail.receive().finally(() => stopping.abort()), serve(client, stopping.signal)]);
  deepEqual(await invoices.decode(invoice), { order: order.id, amount: 4.5 });
  equal(await client.admin.backlog("invoices", "mail"), 1);
});
