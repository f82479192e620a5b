// Writes an invoice for each order, exactly once.
import type { Client, Received, Transaction, TypedProducer } from "geminga";
import { json } from "geminga/json";
import { z } from "zod";

export const Order = z.object({ id: z.int64(), customer: z.string(), items: z.array(z.string()), total: z.number() });
export const Invoice = z.object({ order: z.int64(), amount: z.number() });
export type Order = z.infer<typeof Order>;
export type Invoice = z.infer<typeof Invoice>;

/** Bills orders until the signal aborts, and then finishes those that it has begun. */
export async function serve(client: Client, signal: AbortSignal): Promise<void> {
  await using invoices = await client.typed("invoices", json(Invoice)).producer();
  await using consumer = await client.consumer("orders", "billing", { start: "earliest", type: "key_shared" });
  const orders = client.typed("orders", json(Order));
  await consumer.run(orders.handler(biller(client, invoices)), { signal });
}

/** If the transaction fails, so does the handler, and the order comes again. */
export function biller(client: Client, invoices: TypedProducer<Invoice>): (order: Order, message: Received) => Promise<void> {
  return async (order, message) => {
    if (order.total < 0) return message.reject("the total is negative");
    const bill = (transaction: Transaction): Promise<unknown> => {
      transaction.accept(message);
      return transaction.send(invoices, { order: order.id, amount: order.total }, { key: order.customer });
    };
    // If the service and the server die together, the customer's next orders wait for this timeout.
    await client.transaction(bill, { timeoutMs: 10_000 });
  };
}
