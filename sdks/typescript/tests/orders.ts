// The type `Order` of the shared suite, in each format.
import { z } from "zod";
import type { Serde } from "../src/index.js";
import { avro } from "../src/typed/avro.js";
import { json } from "../src/typed/json.js";
import { protobuf } from "../src/typed/protobuf.js";
import { OrderSchema } from "./gen/shop/order_pb.js";

export const Order = z.object({ id: z.coerce.bigint(), customer: z.string(), items: z.array(z.string()), total: z.number() });
export type Order = z.infer<typeof Order>;

export const ORDER_AVRO = {
  type: "record",
  name: "Order",
  namespace: "shop",
  fields: [
    { name: "id", type: "long" },
    { name: "customer", type: "string" },
    { name: "items", type: { type: "array", items: "string" } },
    { name: "total", type: "double" },
  ],
};

export const FORMATS: Record<"json" | "avro" | "protobuf", Serde<Order>> = {
  json: json(Order),
  avro: avro<Order>(ORDER_AVRO, { bigints: true }),
  protobuf: protobuf(OrderSchema),
};

/** Without what a library adds. */
export function plain({ id, customer, items, total }: Order): Order {
  return { id, customer, items, total };
}
