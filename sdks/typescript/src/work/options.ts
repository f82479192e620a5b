import { randomBytes } from "node:crypto";
import { fullTopic, integer, known, millis, oneOf } from "../arguments.js";
import { SubscriptionType } from "../gen/geminga/v1/common.js";
import { SubscriptionStart } from "../gen/geminga/v1/subscriber.js";
import { type DeepPartial, OpenWork } from "../gen/geminga/v1/workers.js";

const STARTS = { earliest: SubscriptionStart.EARLIEST, latest: SubscriptionStart.LATEST };
const TYPES = {
  exclusive: SubscriptionType.EXCLUSIVE,
  failover: SubscriptionType.FAILOVER,
  shared: SubscriptionType.SHARED,
  key_shared: SubscriptionType.KEY_SHARED,
};

/** An existing subscription keeps its settings: another type is refused, and other differences are logged. */
export interface NewSubscription {
  start: keyof typeof STARTS;
  /** Default: `exclusive`. */
  type?: keyof typeof TYPES;
  /** A message becomes a dead letter after so many failed attempts. Default: no limit. */
  attemptsMax?: number;
  /** The pause before the second attempt. It doubles up to `backoffMsMax`. */
  backoffMs?: number;
  backoffMsMax?: number;
  deadLetterTopic?: string;
  /** The silence after which a consumer is lost, from 5 to 30 s. A slow handler has `processingMsMax` instead. */
  leaseMs?: number;
  filter?: string;
  /** Enables priorities up to this one. */
  priorityMax?: number;
  ttlMs?: number;
}

export interface ConsumerOptions {
  /** Creates the subscription and its topic if they are missing. */
  create?: NewSubscription;
  /** It replaces a consumer of the same name. Default: random. */
  name?: string;
  /** A message that is unsettled this long after its start has failed. 0: no limit. Default: 300,000. */
  processingMsMax?: number;
}

export function openFrame(topic: string, subscription: string, options: ConsumerOptions): OpenWork {
  const { create, name, processingMsMax = 300_000 } = known("the options", options, ["create", "name", "processingMsMax"]);
  return OpenWork.create({
    topic: fullTopic(topic),
    subscription,
    consumerName: name ?? `consumer-${randomBytes(8).toString("hex")}`,
    instance: randomBytes(8).readBigUInt64LE() | 1n,
    processingMsMax: millis("processingMsMax", processingMsMax),
    ...(create && creation(create)),
  });
}

function creation(create: NewSubscription): DeepPartial<OpenWork> {
  known("create", create, [
    "start",
    "type",
    "attemptsMax",
    "backoffMs",
    "backoffMsMax",
    "deadLetterTopic",
    "leaseMs",
    "filter",
    "priorityMax",
    "ttlMs",
  ]);
  const retry = ifAny({
    attemptsMax: integer("attemptsMax", create.attemptsMax ?? 0, 0) || undefined,
    backoffMs: millis("backoffMs", create.backoffMs),
    backoffMsMax: millis("backoffMsMax", create.backoffMsMax),
    deadLetterTopic: create.deadLetterTopic && fullTopic(create.deadLetterTopic),
  });
  const type = create.type === undefined ? undefined : oneOf("type", create.type, TYPES);
  const priorityMax = integer("priorityMax", create.priorityMax ?? 0, 0, 31) || undefined;
  return {
    createTopic: true,
    createAt: oneOf("start", create.start, STARTS),
    settings: ifAny({ type, retry, leaseMs: millis("leaseMs", create.leaseMs) }),
    queue: ifAny({ filter: create.filter, priorityMax, ttlMs: millis("ttlMs", create.ttlMs) }),
  };
}

/** Absent settings are not compared with the stored ones. */
function ifAny<T extends object>(fields: T): T | undefined {
  return Object.values(fields).some((value) => value !== undefined) ? fields : undefined;
}
