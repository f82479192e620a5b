import { randomBytes } from "node:crypto";
import { fullTopic, integer, known, millis, nameIn, oneOf, text } from "../arguments.js";
import { invalid } from "../errors.js";
import {
  ExpiredAction,
  Overflow,
  QueueSettings,
  SubscriptionType,
  type SubscriptionSettings as WireSettings,
} from "../gen/geminga/v1/common.js";
import { SubscriptionStart } from "../gen/geminga/v1/subscriber.js";
import { type DeepPartial, OpenWork } from "../gen/geminga/v1/workers.js";
import { numberOf } from "../message.js";

export const STARTS = { earliest: SubscriptionStart.EARLIEST, latest: SubscriptionStart.LATEST };
const TYPES = {
  exclusive: SubscriptionType.EXCLUSIVE,
  failover: SubscriptionType.FAILOVER,
  shared: SubscriptionType.SHARED,
  key_shared: SubscriptionType.KEY_SHARED,
  "key-shared": SubscriptionType.KEY_SHARED,
};
const EXPIRED = { drop: ExpiredAction.UNSPECIFIED, dead_letter: ExpiredAction.DEAD_LETTER };
const OVERFLOWS = { drop_oldest: Overflow.UNSPECIFIED, reject: Overflow.REJECT };

/** The path of each setting in an update. */
export const PATHS: Record<keyof SubscriptionSettings, string> = {
  type: "settings.type",
  attemptsMax: "settings.retry.attempts_max",
  backoffMs: "settings.retry.backoff_ms",
  backoffMaxMs: "settings.retry.backoff_ms_max",
  deadLetterTopic: "settings.retry.dead_letter_topic",
  leaseMs: "settings.lease_ms",
  filter: "queue.filter",
  priorityMax: "queue.priority_max",
  ttlMs: "queue.ttl_ms",
  expired: "queue.expired",
  backlogMaxMessages: "queue.backlog_max_messages",
  backlogMaxBytes: "queue.backlog_max_bytes",
  overflow: "queue.overflow",
  expiresMs: "queue.expires_ms",
  keepsActive: "queue.keeps_active",
};
export const SETTINGS = Object.keys(PATHS) as (keyof SubscriptionSettings)[];

/** An existing subscription keeps its settings: another type is refused, and other differences are logged. */
export interface NewSubscription {
  /** Its first message. */
  start: keyof typeof STARTS;
  /** Default: `exclusive`. */
  type?: keyof typeof TYPES;
  /** A message becomes a dead letter after so many failed attempts. Default: no limit. */
  attemptsMax?: number;
  /** The pause before the second attempt. It doubles up to `backoffMaxMs`. */
  backoffMs?: number;
  /** The longest pause between two attempts. */
  backoffMaxMs?: number;
  /** The former name of `backoffMaxMs`. */
  backoffMsMax?: number;
  /** Default: `TOPIC~SUBSCRIPTION~dlq`. */
  deadLetterTopic?: string;
  /** The silence after which a consumer is lost, from 5 to 30 s. A slow handler has `processingTimeMaxMs` instead. */
  leaseMs?: number;
  /** Only messages for which this condition is true are delivered. */
  filter?: string;
  /** Enables priorities up to this one. */
  priorityMax?: number;
  /** The time to live of every message, unless its own is shorter. */
  ttlMs?: number;
  /** The action for messages that expire, or that a length limit removes. Default: `drop`. */
  expired?: "drop" | "dead_letter";
  /** The most messages that wait for a consumer in each segment. */
  backlogMaxMessages?: number;
  /** The same limit in bytes. */
  backlogMaxBytes?: number;
  /** The action at a length limit. Default: `drop_oldest`. */
  overflow?: "drop_oldest" | "reject";
  /** The subscription is deleted after this long without a consumer or a pull. Default: never. */
  expiresMs?: number;
  /** On failover and shared subscriptions, only the longest connected consumer gets messages. */
  keepsActive?: boolean;
}

/** The settings of a subscription. An absent one has its default. */
export type SubscriptionSettings = Omit<NewSubscription, "start" | "backoffMsMax">;

/** The options of a consumer. The settings are for a subscription that `start` creates. */
export interface ConsumerOptions extends SubscriptionSettings {
  /** Creates the subscription and its topic if they are missing, and chooses its first message. Default: both must exist. */
  start?: keyof typeof STARTS;
  /** The former place of `start` and the settings. */
  create?: NewSubscription;
  /** It replaces a consumer of the same name. Default: random. */
  name?: string;
  /** A message that is unsettled this long after its start has failed. 0: no limit. Default: 300,000. */
  processingTimeMaxMs?: number;
  /** The former name of `processingTimeMaxMs`. */
  processingMsMax?: number;
}

export function openFrame(topic: string, subscription: string, options: ConsumerOptions): OpenWork {
  const names = ["start", ...SETTINGS, "name", "processingTimeMaxMs", "create", "processingMsMax"] as const;
  const { name, processingTimeMaxMs, processingMsMax } = known("the options", options, names);
  if (processingTimeMaxMs !== undefined && processingMsMax !== undefined)
    throw invalid("processingTimeMaxMs and processingMsMax are both set: keep the first");
  const timeName = processingMsMax === undefined ? "processingTimeMaxMs" : "processingMsMax";
  return OpenWork.create({
    topic: fullTopic(topic),
    subscription,
    consumerName: name ?? `consumer-${randomBytes(8).toString("hex")}`,
    instance: newInstance(),
    processingMsMax: millis(timeName, options[timeName] ?? 300_000),
    shortDeliveries: true,
    ...creation(options),
  });
}

export function newInstance(): bigint {
  return randomBytes(8).readBigUInt64LE() | 1n;
}

function creation(options: ConsumerOptions): DeepPartial<OpenWork> {
  const given = (["start", ...SETTINGS] as const).find((name) => options[name] !== undefined);
  if (given && options.create) throw invalid(`${given} and create are both set: move the fields of create into the options`);
  if (!given && !options.create) return {};
  const { start, ...settings } = options.create ? withPresentNames(options.create) : options;
  if (start === undefined)
    throw invalid('start is missing: the settings are for a subscription that it creates, so set it to "earliest" or "latest"');
  return { createTopic: true, createAt: oneOf("start", start, STARTS), ...settingsToWire(settings) };
}

function withPresentNames(create: NewSubscription): NewSubscription {
  const { backoffMsMax, ...others } = known("create", create, ["start", ...SETTINGS, "backoffMsMax"]);
  if (backoffMsMax === undefined) return others;
  if (others.backoffMaxMs !== undefined) throw invalid("backoffMaxMs and backoffMsMax are both set: keep the first");
  return { ...others, backoffMaxMs: backoffMsMax };
}

export function settingsToWire(given: SubscriptionSettings): Pick<DeepPartial<OpenWork>, "settings" | "queue"> {
  const choice = <T>(name: string, value: string | undefined, choices: Record<string, T>): T | undefined =>
    value === undefined ? undefined : oneOf(name, value, choices);
  const retry = ifAny({
    attemptsMax: integer("attemptsMax", given.attemptsMax ?? 0, 0) || undefined,
    backoffMs: millis("backoffMs", given.backoffMs),
    backoffMsMax: millis("backoffMaxMs", given.backoffMaxMs),
    deadLetterTopic: given.deadLetterTopic && fullTopic(given.deadLetterTopic),
  });
  const queue = ifAny({
    filter: given.filter && text("filter", given.filter),
    priorityMax: integer("priorityMax", given.priorityMax ?? 0, 0, 31) || undefined,
    ttlMs: millis("ttlMs", given.ttlMs),
    expired: choice("expired", given.expired, EXPIRED),
    backlogMaxMessages: millis("backlogMaxMessages", given.backlogMaxMessages),
    backlogMaxBytes: millis("backlogMaxBytes", given.backlogMaxBytes),
    overflow: choice("overflow", given.overflow, OVERFLOWS),
    expiresMs: millis("expiresMs", given.expiresMs),
    keepsActive: given.keepsActive,
  });
  return {
    settings: ifAny({ type: choice("type", given.type, TYPES), retry, leaseMs: millis("leaseMs", given.leaseMs) }),
    queue,
  };
}

/** It leaves out the settings that are off. */
export function settingsOf(settings: WireSettings | undefined, queue = QueueSettings.create()): SubscriptionSettings {
  const all: SubscriptionSettings = {
    type: nameIn(TYPES, settings?.type),
    attemptsMax: settings?.retry?.attemptsMax || undefined,
    backoffMs: numberOf(settings?.retry?.backoffMs || undefined),
    backoffMaxMs: numberOf(settings?.retry?.backoffMsMax || undefined),
    deadLetterTopic: settings?.retry?.deadLetterTopic || undefined,
    leaseMs: numberOf(settings?.leaseMs || undefined),
    filter: queue.filter || undefined,
    priorityMax: queue.priorityMax || undefined,
    ttlMs: numberOf(queue.ttlMs),
    expired: queue.expired === ExpiredAction.DEAD_LETTER ? "dead_letter" : undefined,
    backlogMaxMessages: numberOf(queue.backlogMaxMessages),
    backlogMaxBytes: numberOf(queue.backlogMaxBytes),
    overflow: queue.overflow === Overflow.REJECT ? "reject" : undefined,
    expiresMs: numberOf(queue.expiresMs || undefined),
    keepsActive: queue.keepsActive || undefined,
  };
  return Object.fromEntries(Object.entries(all).filter(([, value]) => value !== undefined));
}

/** Absent settings are not compared with the stored ones. */
function ifAny<T extends object>(fields: T): T | undefined {
  return Object.values(fields).some((value) => value !== undefined) ? fields : undefined;
}
