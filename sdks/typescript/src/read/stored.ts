import type { ReadMessage, Message as WireMessage } from "../gen/geminga/v1/messages.js";
import { Content } from "../message.js";

/** A message that was read without a subscription. There is nothing to settle. */
export class Stored extends Content {
  /** The segment (partition). */
  readonly segment: number;
  /** The position in its segment. */
  readonly offset: number;
  /** The time at which it was stored. */
  readonly publishTimeMs: number;

  /** @internal */
  constructor(wire: WireMessage, place: Pick<ReadMessage, "segment" | "offset" | "publishTimeMs">) {
    super(wire);
    this.segment = place.segment;
    this.offset = Number(place.offset);
    this.publishTimeMs = Number(place.publishTimeMs);
  }
}
