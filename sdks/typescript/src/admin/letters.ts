// Dead letters, and the conditions that select them.
import { known, millis, text, unexpected } from "../arguments.js";
import { invalid } from "../errors.js";
import * as wire from "../gen/geminga/admin/v1/console.js";
import { Message as WireMessage } from "../gen/geminga/v1/messages.js";
import { addHeaders } from "../message.js";
import { Stored } from "../read/stored.js";

/** Selects the dead letters that meet all of its conditions. */
export interface DeadLetterFilter {
  /** From 1 to 1,000 ids: `SEGMENT:OFFSET`, or `SEGMENT:FIRST-LAST`. */
  ids?: readonly string[];
  /** The key is this text. */
  key?: string;
  /** It has a header of this name. */
  header?: string;
  /** That header has this value. */
  headerValue?: string;
  /** The reason contains this text. */
  reason?: string;
  /** It became a dead letter at or after this time. */
  sinceMs?: number;
  /** It became a dead letter before this time. */
  untilMs?: number;
}

/** A dead letter that was neither replayed nor discarded. */
export interface DeadLetter {
  /** Its `SEGMENT:OFFSET` in the dead-letter topic. */
  id: string;
  /** Its key, value and headers are cut to 4,096 bytes each. */
  message: Stored;
  /** Something of the message was cut. A reader of the dead-letter topic gets all of it. */
  isCut: boolean;
  /** Its `SEGMENT:OFFSET` in the topic that it came from. */
  origin: string;
  /** Its deliveries that counted as attempts. */
  attempts: number;
  /** The reason of its reject, or the error of its last attempt. */
  reason: string;
  /** It belongs to another subscription that shares the dead-letter topic. Replay and discard leave it alone. */
  isForeign: boolean;
}

/** Undefined if it has no condition. A condition that is empty is refused, since the server would take it for all. */
export function filterToWire(filter: DeadLetterFilter): wire.DeadLetterFilter | undefined {
  known("the filter", filter, ["ids", "key", "header", "headerValue", "reason", "sinceMs", "untilMs"]);
  if (Object.keys(filter).length === 0) return undefined;
  const { ids, sinceMs, untilMs, ...texts } = filter;
  if (ids !== undefined && !Array.isArray(ids)) throw unexpected("ids", ids, "a list");
  for (const [name, value] of Object.entries(texts)) if (value !== undefined) text(name, value);
  const times = { sinceMs: millis("sinceMs", sinceMs), untilMs: millis("untilMs", untilMs) };
  const made = wire.DeadLetterFilter.create({ ...texts, ...times, ids: ids?.map((id) => text("an id", id)) });
  if (ids?.length === 0 || wire.DeadLetterFilter.encode(made).finish().length === 0)
    throw invalid("the filter has an empty condition: give it a value, or leave the filter out for all dead letters");
  return made;
}

export function letterOf(letter: wire.DeadLetter): DeadLetter {
  const { segment, origin, attempts, reason, foreign, message: found = wire.FoundMessage.create() } = letter;
  const content = WireMessage.create({ ...found, headers: undefined });
  addHeaders(
    content,
    found.headers.map(({ name, value }) => [name, value]),
  );
  const message = new Stored(content, { ...found, segment });
  return { id: `${segment}:${found.offset}`, message, isCut: found.cut, origin, attempts, reason, isForeign: foreign };
}
