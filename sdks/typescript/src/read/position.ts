// Positions in a topic, and moving a subscription to one.
import { fullTopic, integer, known, millis, text, unexpected } from "../arguments.js";
import { SubscriberService, SubscriptionStart } from "../gen/geminga/v1/subscriber.js";
import type { Transport } from "../transport.js";

/** A place in each segment: an end, an offset, or the first message that was published at or after a time. */
export type Position = "earliest" | "latest" | Record<"offset", number> | Record<"timeMs", number>;

/** The options of a seek. */
export interface SeekOptions {
  /** Default: all. */
  segment?: number;
}

/** The start of a read. The earliest one has no field. */
export function startOf(position: Position): { latest?: boolean; offset?: bigint; timeMs?: bigint } {
  if (position === "earliest") return {};
  if (position === "latest") return { latest: true };
  const [[name, value] = [], ...others] = Object.entries(position ?? {});
  if ((name === "offset" || name === "timeMs") && value !== undefined && others.length === 0)
    return { [name]: millis(name, value) };
  throw unexpected("the position", position, '"earliest", "latest", { offset } or { timeMs }');
}

export async function seek(
  transport: Transport,
  topic: string,
  subscription: string,
  position: Position,
  options: SeekOptions,
): Promise<Map<number, number>> {
  const { segment } = known("the options", options, ["segment"]);
  const { latest, ...place } = startOf(position);
  const { segments } = await transport.idempotent(SubscriberService.seek, {
    topic: fullTopic(topic),
    subscription: text("the subscription", subscription),
    segment: segment === undefined ? undefined : integer("segment", segment, 0),
    to: typeof position === "object" ? place : { at: latest ? SubscriptionStart.LATEST : SubscriptionStart.EARLIEST },
  });
  return new Map(segments.map((one) => [one.segment, Number(one.markDeleteNext)]));
}
