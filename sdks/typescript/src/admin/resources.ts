// Topics, subscriptions and policies, as the SDK presents them.
import { known, millis, nameIn, oneOf } from "../arguments.js";
import type * as wire from "../gen/geminga/admin/v1/admin.js";
import { BacklogAction, Partitioner, SchemaValidation, Policies as WirePolicies } from "../gen/geminga/v1/common.js";
import { type SubscriptionSettings, settingsOf } from "../work/options.js";

export const PARTITIONERS = { ranges: Partitioner.UNSPECIFIED, kafka: Partitioner.KAFKA, pulsar: Partitioner.PULSAR };
const CHOICES: Partial<Record<string, Record<string, number>>> = {
  backlogAction: { reject: BacklogAction.REJECT, hold: BacklogAction.HOLD, evict_oldest: BacklogAction.EVICT_OLDEST },
  schemaValidation: { off: SchemaValidation.UNSPECIFIED, id: SchemaValidation.ID, payload: SchemaValidation.PAYLOAD },
};

/** The options of a new topic. */
export interface TopicOptions {
  /** The number of segments (partitions). Default: 1. */
  segments?: number;
  /** `kafka` and `pulsar` place keys as those Java clients do. Default: `ranges`. */
  partitioner?: "ranges" | "kafka" | "pulsar";
}

/** A topic. */
export interface TopicInfo extends Required<TopicOptions> {
  /** `tenant/namespace/topic`. */
  name: string;
  /** The time of its creation. */
  createdAtMs: number;
}

/** A subscription. */
export interface SubscriptionInfo {
  /** The topic's full name. */
  topic: string;
  /** Its name within the topic. */
  name: string;
  /** The time of its creation. */
  createdAtMs: number;
  /** Those that are off are absent. */
  settings: SubscriptionSettings;
}

/** The settings to change. Null gives one its default again. */
export type SubscriptionChanges = { [Name in keyof SubscriptionSettings]?: SubscriptionSettings[Name] | null };

/** Policies by their names in the manual, such as `retentionMs`. */
export type Policies = Partial<
  Record<Exclude<keyof WirePolicies, "backlogAction" | "schemaValidation">, number> &
    Record<"backlogAction", "reject" | "hold" | "evict_oldest"> &
    Record<"schemaValidation", "off" | "id" | "payload">
>;

/** The policies to change. Null lets one be inherited again. */
export type PolicyChanges = { [Name in keyof Policies]?: Policies[Name] | null };

/** The policies of a topic, a namespace, a tenant or the cluster. */
export interface ScopePolicies {
  /** Those that are set on it. */
  own: Policies;
  /** Those that apply, with the inherited ones. */
  effective: Policies;
}

export function topicOf({ name, layout, createdAtMs }: wire.Topic): TopicInfo {
  const partitioner = nameIn(PARTITIONERS, layout?.partitioner);
  return { name, segments: layout?.segments.length ?? 0, partitioner, createdAtMs: Number(createdAtMs) };
}

export function subscriptionOf({ topic, name, createdAtMs, settings, queue }: wire.Subscription): SubscriptionInfo {
  return { topic, name, createdAtMs: Number(createdAtMs), settings: settingsOf(settings, queue) };
}

export function policiesToWire(changes: PolicyChanges): Pick<wire.SetPoliciesRequest, "policies" | "unset"> {
  known("the policies", changes, Object.keys(WirePolicies.create()) as (keyof Policies)[]);
  const [policies, unset]: [Record<string, unknown>, string[]] = [{}, []];
  for (const [name, value] of Object.entries(changes)) {
    const choices = CHOICES[name];
    if (value === null) unset.push(name.replace(/[A-Z]/g, (capital) => `_${capital.toLowerCase()}`));
    else if (choices && value !== undefined) policies[name] = oneOf(name, value as string, choices);
    else policies[name] = millis(name, value as number);
  }
  return { policies, unset };
}

export function policiesOf({ own, effective }: wire.PoliciesResponse): ScopePolicies {
  const shown = (policies: WirePolicies = {}): Policies => {
    const present = Object.entries(policies).filter(([, value]) => value !== undefined);
    return Object.fromEntries(
      present.map(([name, value]) => {
        const choices = CHOICES[name];
        return [name, choices ? nameIn(choices, value) : Number(value)];
      }),
    );
  };
  return { own: shown(own), effective: shown(effective) };
}
