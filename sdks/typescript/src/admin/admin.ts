import { fullTopic, integer, known, oneOf, text } from "../arguments.js";
import { UnavailableError } from "../errors.js";
import * as wire from "../gen/geminga/admin/v1/admin.js";
import { ConsoleService, type DiscardDeadLettersRequest } from "../gen/geminga/admin/v1/console.js";
import type { Transport } from "../transport.js";
import { type NewSubscription, PATHS, SETTINGS, STARTS, settingsToWire } from "../work/options.js";
import { type DeadLetter, type DeadLetterFilter, filterToWire, letterOf } from "./letters.js";
import { pages } from "./pages.js";
import {
  PARTITIONERS,
  type PolicyChanges,
  policiesOf,
  policiesToWire,
  type ScopePolicies,
  type SubscriptionChanges,
  type SubscriptionInfo,
  subscriptionOf,
  type TopicInfo,
  type TopicOptions,
  topicOf,
} from "./resources.js";

const service = wire.AdminService;
const FIRST_PAGE = { pageSize: 500, pageToken: "" };
/** The largest page of dead letters that the server gives. */
const PAGE_LETTERS = 200;

/** The options of a change of a topic's segments. */
export interface GrowOptions {
  /** Goes ahead although some client may see the messages of a key out of order. Otherwise that is `ORDER_AT_RISK`. */
  unordered?: boolean;
}

/** The options of a split. */
export interface SplitOptions extends GrowOptions {
  /** The first hash of the new segment. Default: the middle of the range. */
  at?: number;
}

/** The options of a listing of dead letters. */
export interface DeadLetterListing extends DeadLetterFilter {
  /** The most that are returned. Default: 100. */
  max?: number;
}

/** Everyday administration. Calls are retried for `openTimeoutMs`, and every create may be repeated with equal arguments. */
export class Admin {
  readonly #transport: Transport;

  /** @internal */
  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** Creates a tenant. */
  async createTenant(tenant: string): Promise<void> {
    await this.#transport.idempotent(service.createTenant, { name: text("the tenant", tenant) });
  }

  /** The names of the tenants. */
  async listTenants(): Promise<string[]> {
    const all = await Array.fromAsync(pages(this.#transport, service.listTenants, FIRST_PAGE));
    return all.flatMap(({ tenants }) => tenants.map(({ name }) => name));
  }

  /** Deletes a tenant that has no namespaces. */
  async deleteTenant(tenant: string): Promise<void> {
    await this.#transport.once(service.deleteTenant, { name: text("the tenant", tenant) });
  }

  /** Creates `tenant/namespace`. With `autoCreateTopics`, producers and consumers create its missing topics. */
  async createNamespace(namespace: string, options: Partial<Record<"autoCreateTopics", boolean>> = {}): Promise<void> {
    const { autoCreateTopics } = known("the options", options, ["autoCreateTopics"]);
    await this.#transport.idempotent(service.createNamespace, { name: text("the namespace", namespace), autoCreateTopics });
  }

  /** The full names of a tenant's namespaces. */
  async listNamespaces(tenant = "public"): Promise<string[]> {
    const request = { ...FIRST_PAGE, tenant: text("the tenant", tenant) };
    const all = await Array.fromAsync(pages(this.#transport, service.listNamespaces, request));
    return all.flatMap(({ namespaces }) => namespaces.map(({ name }) => name));
  }

  /** Deletes a namespace that has no topics. */
  async deleteNamespace(namespace: string): Promise<void> {
    await this.#transport.once(service.deleteNamespace, { name: text("the namespace", namespace) });
  }

  /** Creates a topic. */
  async createTopic(topic: string, options: TopicOptions = {}): Promise<TopicInfo> {
    const { segments = 1, partitioner = "ranges" } = known("the options", options, ["segments", "partitioner"]);
    const request = {
      name: fullTopic(topic),
      segments: integer("segments", segments, 1),
      partitioner: oneOf("partitioner", partitioner, PARTITIONERS),
    };
    return topicOf(await this.#transport.idempotent(service.createTopic, request));
  }

  /** The topics of a namespace. */
  async listTopics(namespace = "public/default"): Promise<TopicInfo[]> {
    const request = { ...FIRST_PAGE, namespace: text("the namespace", namespace) };
    return (await Array.fromAsync(pages(this.#transport, service.listTopics, request))).flatMap(({ topics }) =>
      topics.map(topicOf),
    );
  }

  /** One topic. */
  async describeTopic(topic: string): Promise<TopicInfo> {
    return topicOf(await this.#transport.idempotent(service.describeTopic, { name: fullTopic(topic) }));
  }

  /** Gives a topic more segments, up to this total. With Kafka's or Pulsar's partitioner keys move, and lose their order. */
  async growTopic(topic: string, segments: number, options: GrowOptions = {}): Promise<TopicInfo> {
    known("the options", options, ["unordered"]);
    const request = wire.UpdateTopicRequest.create({
      ...options,
      name: fullTopic(topic),
      segments: integer("segments", segments, 1),
    });
    return topicOf(await this.#transport.idempotent(service.updateTopic, request));
  }

  /** Gives the upper part of a segment's keys to a new segment, and returns its number. Each key keeps its order. */
  async splitSegment(topic: string, segment: number, options: SplitOptions = {}): Promise<number> {
    const { at } = known("the options", options, ["at", "unordered"]);
    if (at !== undefined) integer("at", at, 0, 2 ** 32 - 1);
    const request = wire.SplitSegmentRequest.create({
      ...options,
      name: fullTopic(topic),
      segment: integer("segment", segment, 0),
    });
    const transport = this.#transport;
    // Even a refused split may have happened, and without `at` a second one would halve the segment again.
    const split =
      at === undefined
        ? transport.retry(
            transport.openTimeoutMs,
            (ms) => transport.unary(service.splitSegment, request, ms),
            (error) => error instanceof UnavailableError,
          )
        : transport.idempotent(service.splitSegment, request);
    return (await split).child;
  }

  /** Deletes a topic with its messages and subscriptions. Its dead-letter topics are kept. */
  async deleteTopic(topic: string): Promise<void> {
    await this.#transport.once(service.deleteTopic, { name: fullTopic(topic) });
  }

  /** Creates a subscription. Its default `start` is `latest`. */
  async createSubscription(
    topic: string,
    subscription: string,
    options: Partial<Omit<NewSubscription, "backoffMsMax">> = {},
  ): Promise<SubscriptionInfo> {
    const { start = "latest" } = known("the options", options, ["start", ...SETTINGS]);
    const fields = { ...named(topic, subscription), start: oneOf("start", start, STARTS), ...settingsToWire(options) };
    return subscriptionOf(
      await this.#transport.idempotent(service.createSubscription, wire.CreateSubscriptionRequest.create(fields)),
    );
  }

  /** The subscriptions of a topic. */
  async listSubscriptions(topic: string): Promise<SubscriptionInfo[]> {
    const all = await Array.fromAsync(
      pages(this.#transport, service.listSubscriptions, { ...FIRST_PAGE, topic: fullTopic(topic) }),
    );
    return all.flatMap(({ subscriptions }) => subscriptions.map(subscriptionOf));
  }

  /** One subscription. */
  async describeSubscription(topic: string, subscription: string): Promise<SubscriptionInfo> {
    return subscriptionOf(await this.#transport.idempotent(service.describeSubscription, named(topic, subscription)));
  }

  /** Changes the given settings, and keeps all others. `type` can change only while there are no consumers. */
  async updateSubscription(topic: string, subscription: string, changes: SubscriptionChanges): Promise<SubscriptionInfo> {
    known("the changes", changes, SETTINGS);
    const names = SETTINGS.filter((name) => changes[name] !== undefined);
    if (names.length === 0) return this.describeSubscription(topic, subscription);
    const values = settingsToWire(Object.fromEntries(names.map((name) => [name, changes[name] ?? undefined])));
    const request = wire.UpdateSubscriptionRequest.create({
      ...named(topic, subscription),
      ...values,
      fields: names.map((name) => PATHS[name]),
    });
    return subscriptionOf(await this.#transport.idempotent(service.updateSubscription, request));
  }

  /** Deletes a subscription. */
  async deleteSubscription(topic: string, subscription: string): Promise<void> {
    await this.#transport.once(service.deleteSubscription, named(topic, subscription));
  }

  /** The number of unsettled messages in all segments. */
  async backlog(topic: string, subscription: string): Promise<number> {
    const { cursors } = await this.#transport.idempotent(service.describeSubscription, named(topic, subscription));
    return cursors.reduce((sum, cursor) => sum + Number(cursor.backlogMessages), 0);
  }

  /** Settles every message that no consumer holds, and returns their number. */
  async purgeSubscription(topic: string, subscription: string): Promise<number> {
    return Number((await this.#transport.once(service.purgeSubscription, named(topic, subscription))).purged);
  }

  /** Lets the children of splits deliver before their parents are settled, which gives up the order of keys. Returns those that waited. */
  async skipBarrier(topic: string, subscription: string): Promise<number[]> {
    return (await this.#transport.idempotent(service.skipBarrier, named(topic, subscription))).segments;
  }

  /** The dead letters of a subscription that were neither replayed nor discarded: by segment, the oldest first. */
  async listDeadLetters(topic: string, subscription: string, options: DeadLetterListing = {}): Promise<DeadLetter[]> {
    const { max = 100, ...filter } = { ...options };
    const request = { ...selected(topic, subscription, filter), pageSize: Math.min(integer("max", max, 1), PAGE_LETTERS) };
    const letters: DeadLetter[] = [];
    for await (const page of pages(this.#transport, ConsoleService.listDeadLetters, request))
      if (letters.push(...page.letters.map(letterOf)) >= max) break;
    return letters.slice(0, max);
  }

  /** Redelivers dead letters to their subscription, each once, and returns their number. After an error, repeat the call. */
  async replayDeadLetters(topic: string, subscription: string, filter: DeadLetterFilter = {}): Promise<number> {
    const request = { ...selected(topic, subscription, filter), allSubscriptions: false };
    const all = await Array.fromAsync(pages(this.#transport, ConsoleService.replayDeadLetters, request));
    return all.reduce((sum, page) => sum + Number(page.replayed), 0);
  }

  /** Removes dead letters without a delivery, and returns their number. After an error, repeat the call. */
  async discardDeadLetters(topic: string, subscription: string, filter: DeadLetterFilter = {}): Promise<number> {
    const request = selected(topic, subscription, filter);
    const all = await Array.fromAsync(
      pages(this.#transport, ConsoleService.discardDeadLetters, { ...request, all: !request.filter }),
    );
    return all.reduce((sum, page) => sum + Number(page.discarded), 0);
  }

  /** The scope is empty for the cluster, or `tenant`, `tenant/namespace` or `tenant/namespace/topic`. */
  async getPolicies(scope: string): Promise<ScopePolicies> {
    return policiesOf(await this.#transport.idempotent(service.getPolicies, { scope: text("the scope", scope) }));
  }

  /** Changes the given policies of a scope, and keeps all others. */
  async setPolicies(scope: string, changes: PolicyChanges): Promise<ScopePolicies> {
    const request = { scope: text("the scope", scope), ...policiesToWire(changes) };
    return policiesOf(await this.#transport.idempotent(service.setPolicies, request));
  }
}

function named(topic: string, subscription: string): wire.DescribeSubscriptionRequest {
  return { topic: fullTopic(topic), name: text("the subscription", subscription) };
}

function selected(topic: string, subscription: string, filter: DeadLetterFilter): Omit<DiscardDeadLettersRequest, "all"> {
  return {
    topic: fullTopic(topic),
    subscription: text("the subscription", subscription),
    filter: filterToWire(filter),
    pageToken: "",
  };
}
