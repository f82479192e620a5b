import { fullTopic, integer, known } from "../arguments.js";
import { lacking } from "../errors.js";
import { MessagesService, ReadRequest } from "../gen/geminga/v1/messages.js";
import { PeekRequest, SubscriberService, SubscriptionStart } from "../gen/geminga/v1/subscriber.js";
import type { Transport } from "../transport.js";
import { type Position, startOf } from "./position.js";
import { Stored } from "./stored.js";

/** The options of a peek. */
export interface PeekOptions {
  /** Default: 0. */
  segment?: number;
  /** Default: `earliest`. */
  start?: Position;
  /** At most 1,000. Fewer are returned if they are large. Default: 1. */
  messagesMax?: number;
}

/** The result of a peek. */
export interface Peeked {
  /** In the order of their offsets. */
  messages: Stored[];
  /** The offsets of the messages that cannot be decoded. */
  damaged: number[];
  /** The oldest offset that is kept. */
  firstOffset: number;
  /** The offset that the next published message gets. */
  nextOffset: number;
  /** The first offset of the oldest open transaction, else `nextOffset`. Nothing from there on is returned. */
  stableOffset: number;
}

/** The messages come from `Read`, for which the broker decompresses them, and only the bounds from `Peek`. */
export async function peek(transport: Transport, name: string, options: PeekOptions): Promise<Peeked> {
  const { segment = 0, start = "earliest", messagesMax = 1 } = known("the options", options, ["segment", "start", "messagesMax"]);
  const [topic, segments] = [fullTopic(name), [integer("segment", segment, 0)]];
  const request = { topic, segments, messagesMax: integer("messagesMax", messagesMax, 1, 1000) };
  let page = await transport
    .idempotent(MessagesService.read, ReadRequest.create({ ...request, ...startOf(start) }))
    .catch((error) => {
      throw lacking("peeks", 18, error);
    });
  // A long run of aborted messages takes several calls.
  while (page.messages.length === 0 && !page.atEnd)
    page = await transport.idempotent(MessagesService.read, ReadRequest.create({ ...request, position: page.position }));
  const atEnd = PeekRequest.create({ topic, segment, from: { at: SubscriptionStart.LATEST } });
  const { firstOffset, nextOffset, stableOffset = nextOffset } = await transport.idempotent(SubscriberService.peek, atEnd);
  return {
    messages: page.messages.flatMap((one) => (one.message ? [new Stored(one.message, one)] : [])),
    damaged: page.messages.filter((one) => !one.message).map((one) => Number(one.offset)),
    firstOffset: Number(firstOffset),
    nextOffset: Number(nextOffset),
    stableOffset: Number(stableOffset),
  };
}
