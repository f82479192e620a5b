//! A topic's statistics under Pulsar's names. Fields that Geminga does not measure are left out.

use std::collections::BTreeMap;

use geminga_core::Topic;
use geminga_http::HttpError;
use geminga_proto::{
    admin::v1::{GetPoliciesRequest, Lag, Subscription},
    internal::v1::{
        AttachedClient, Traffic,
        report_reply::{Cursor, Segment},
    },
    policies::{BYTES_MAX, TIME_MAX_MS},
    v1::{ConsumerState, ExplainRequest, Policies, SegmentExplained, SubscriptionType},
};
use geminga_runtime::boxed;
use serde_json::{Map, Value, json};

use super::{Answer, Asked, date, found, subscriptions, topics::Target};
use crate::{
    names::{PulsarTopic, ledger_of, partitions_of},
    spelling,
};

/// Partitions times subscriptions in one answer with `perPartition`.
const CURSORS_MAX: usize = 20_000;
/// The field with a consumer's sticky hash ranges.
const HASH_RANGES: &str = "keyHashRangeArrays";

/// The parts of a topic's statistics that its segments do not report.
struct Facts {
    /// Each with the segments' lists of consumers, if it has any.
    subscriptions: Vec<(Subscription, Vec<SegmentExplained>)>,
    clients: Vec<AttachedClient>,
    policies: Policies,
    created_at_ms: u64,
}

#[boxed]
pub(super) async fn describe(asked: &Asked<'_>, target: &Target, per_partition: bool) -> Answer {
    let (session, topic) = (asked.session, &target.topic);
    let segments =
        asked.services.inspector.segment_statistics(session, topic, target.partition).await?;
    let listed = subscriptions::list(asked, target).await?;
    if per_partition {
        check_size(&segments, &listed)?;
    }
    let policies = asked
        .services
        .admin
        .get_policies(session, GetPoliciesRequest { scope: topic.name.to_string() })
        .await?;
    let mut facts = Facts {
        subscriptions: Vec::new(),
        clients: asked.services.inspector.clients_of(session, topic).await?,
        policies: policies.effective.unwrap_or_default(),
        created_at_ms: topic.created_at_ms,
    };
    for subscription in listed {
        let has_consumers =
            facts.clients.iter().any(|client| client.subscription == subscription.name)
                || cursors(&segments, subscription.id).iter().any(|cursor| cursor.consumers > 0);
        let request = ExplainRequest {
            topic: topic.name.to_string(),
            subscription: subscription.name.clone(),
            segment: target.partition,
        };
        let explained = if has_consumers {
            asked.services.subscriptions.explain(session, request).await?.segments
        } else {
            Vec::new()
        };
        facts.subscriptions.push((subscription, explained));
    }
    let mut stats = facts.topic(&segments);
    if target.partition.is_none() && partitions_of(topic) > 0 {
        let partitions = segments.chunks(1).filter(|_| per_partition).map(|one| {
            let name = PulsarTopic { topic: topic.name.clone(), partition: Some(one[0].segment) };
            (name.to_string(), facts.topic(one))
        });
        stats["partitions"] = Value::Object(partitions.collect());
        stats["metadata"] = json!({"partitions": partitions_of(topic)});
    }
    found(stats)
}

fn check_size(segments: &[Segment], subscriptions: &[Subscription]) -> Result<(), HttpError> {
    if segments.len() * subscriptions.len() > CURSORS_MAX {
        let message = format!(
            "the partitions have more than {CURSORS_MAX} subscriptions together: ask for one partition"
        );
        return Err(HttpError::request(message));
    }
    Ok(())
}

/// The log of one partition or of each, in the terms of message ids: one open ledger, with an entry for each offset.
#[boxed]
pub(super) async fn internal(asked: &Asked<'_>, target: &Target) -> Answer {
    let topic = &target.topic;
    let segments =
        asked.services.inspector.segment_statistics(asked.session, topic, target.partition).await?;
    let listed = subscriptions::list(asked, target).await?;
    check_size(&segments, &listed)?;
    if segments.iter().any(|one| one.published.is_none()) {
        return Err(HttpError::request(
            "internal statistics are not available until every broker is upgraded",
        ));
    }
    let clients = asked.services.inspector.clients_of(asked.session, topic).await?;
    if let [one] = segments.as_slice()
        && target.segment().is_ok()
    {
        return found(log(topic, one, &listed, &clients));
    }
    let partition = |one: &Segment| {
        let name = PulsarTopic { topic: topic.name.clone(), partition: Some(one.segment) };
        (name.to_string(), log(topic, one, &listed, &clients))
    };
    let partitions: Value = segments.iter().map(partition).collect();
    found(json!({"metadata": {"partitions": partitions_of(topic)}, "partitions": partitions}))
}

fn log(
    topic: &Topic,
    segment: &Segment,
    subscriptions: &[Subscription],
    clients: &[AttachedClient],
) -> Value {
    let ledger = ledger_of(topic);
    let state = if topic.is_terminated(segment.segment) { "Terminated" } else { "LedgerOpened" };
    let before = |offset: u64| format!("{ledger}:{}", offset.cast_signed() - 1);
    let position = |subscription: &Subscription| {
        let cursor = cursors(std::slice::from_ref(segment), subscription.id).pop()?;
        let is_active = cursor.consumers > 0;
        let stats = json!({
            "markDeletePosition": before(cursor.mark_delete_next), "totalNonContiguousDeletedMessagesRange": cursor.holes,
            "active": is_active, "properties": {},
        });
        Some((spelling::shown(&subscription.name), stats))
    };
    let readers = readers(clients, std::slice::from_ref(segment)).into_iter().map(|(name, all)| {
        let offset = all.iter().map(|of| of.0.reader_offset).max().unwrap_or(0);
        (name, json!({"markDeletePosition": before(offset), "state": "Open", "active": true, "properties": {}}))
    });
    let positions: Value = readers.chain(subscriptions.iter().filter_map(position)).collect();
    let Segment { next_offset, stored_messages, stored_bytes, .. } = *segment;
    json!({
        "entriesAddedCounter": segment.published.unwrap_or_default().messages, "numberOfEntries": stored_messages, "totalSize": stored_bytes,
        "currentLedgerEntries": next_offset, "currentLedgerSize": stored_bytes, "lastConfirmedEntry": before(next_offset),
        "ledgers": [{"ledgerId": ledger, "entries": next_offset, "size": stored_bytes}], "cursors": positions, "state": state,
    })
}

fn cursors(segments: &[Segment], subscription: u64) -> Vec<&Cursor> {
    let all = segments.iter().filter_map(|segment| {
        let at = segment.cursors.binary_search_by_key(&subscription, |cursor| cursor.subscription);
        segment.cursors.get(at.ok()?)
    });
    all.collect()
}

/// The readers of these segments by the subscription that they have named, each with its backlog.
fn readers<'a>(
    clients: &'a [AttachedClient],
    segments: &[Segment],
) -> BTreeMap<String, Vec<(&'a AttachedClient, u64)>> {
    let mut all = BTreeMap::<String, Vec<_>>::new();
    for reader in clients.iter().filter(|client| !client.reader_name.is_empty()) {
        if let Some(segment) = segments.iter().find(|one| one.segment == reader.segment) {
            let backlog = segment.next_offset.saturating_sub(reader.reader_offset);
            let entry = (reader, backlog.min(segment.stored_messages));
            all.entry(spelling::shown(&reader.reader_name)).or_default().push(entry);
        }
    }
    all
}

/// In Pulsar a reader has an exclusive subscription that is not durable.
fn reader_subscription(readers: &[(&AttachedClient, u64)]) -> Value {
    let backlog: u64 = readers.iter().map(|of| of.1).sum();
    let consumers = readers.iter().map(|of| described(json!({"consumerName": of.0.name}), of.0));
    let active = readers.first().filter(|_| readers.len() == 1).map(|of| &of.0.name);
    let stats = json!({
        "type": "Exclusive", "msgBacklog": backlog, "msgBacklogNoDelayed": backlog, "isDurable": false, "durable": false,
        "isReplicated": false, "activeConsumerName": active, "consumers": consumers.collect::<Vec<_>>(),
    });
    with_consumption(stats, total(&mut readers.iter().filter_map(|of| of.0.traffic)))
}

fn has(segments: &[Segment], number: u32) -> bool {
    segments.iter().any(|segment| segment.segment == number)
}

fn lag(cursor: &Cursor) -> Lag {
    cursor.lag.unwrap_or_default()
}

impl Facts {
    /// The sum over these segments.
    fn topic(&self, segments: &[Segment]) -> Value {
        let published = total(&mut segments.iter().map(published));
        let all = || segments.iter().flat_map(|one| &one.cursors);
        let holes: u64 = all().map(|cursor| u64::from(cursor.holes)).sum();
        let oldest_ms = all().map(lag).filter(|lag| lag.messages > 0).map(|lag| lag.age_ms).max();
        let slowest = |one: &Segment| one.cursors.iter().map(|cursor| lag(cursor).bytes).max();
        let backlog: u64 = segments.iter().filter_map(slowest).sum();
        let stored: u64 = segments.iter().map(|one| one.stored_bytes).sum();
        let producers = self
            .clients
            .iter()
            .filter(|client| client.is_producer && has(segments, client.segment));
        let publishers: Vec<Value> = producers
            .map(|client| described(json!({"producerName": client.name}), client))
            .collect();
        let here = self.subscriptions.iter().filter(|(subscription, _)| {
            segments.iter().any(|one| subscriptions::covers(subscription, one.segment))
        });
        let subscriptions = here.map(|(subscription, explained)| {
            (
                spelling::shown(&subscription.name),
                self.subscription(subscription, explained, segments),
            )
        });
        let readers = readers(&self.clients, segments);
        let read = total(&mut readers.values().flatten().filter_map(|of| of.0.traffic));
        let readers = readers.into_iter().map(|(name, all)| (name, reader_subscription(&all)));
        let subscriptions: Map<String, Value> = readers.chain(subscriptions).collect();
        let deduplication =
            if self.policies.deduplication == Some(1) { "Enabled" } else { "Disabled" };
        let quota_bytes = self.policies.backlog_quota_bytes.filter(|bytes| *bytes < BYTES_MAX);
        let quota_ms = self.policies.backlog_quota_ms.filter(|ms| *ms < TIME_MAX_MS);
        let seconds = |ms: Option<u64>| ms.map_or(-1, |ms| (ms / 1_000).cast_signed());
        let stats = json!({
            "msgInCounter": published.messages, "bytesInCounter": published.bytes,
            "storageSize": stored, "backlogSize": backlog, "publishers": publishers, "subscriptions": subscriptions,
            "backlogQuotaLimitSize": quota_bytes.map_or(-1, u64::cast_signed), "backlogQuotaLimitTime": seconds(quota_ms),
            "oldestBacklogMessageAgeSeconds": seconds(oldest_ms), "nonContiguousDeletedMessagesRanges": holes,
            "replication": {}, "deduplicationStatus": deduplication, "topicCreationTimeStamp": self.created_at_ms,
        });
        with_outgoing(
            with_incoming(stats, published),
            total(&mut all().map(delivered).chain([read])),
        )
    }

    fn subscription(
        &self,
        subscription: &Subscription,
        explained: &[SegmentExplained],
        segments: &[Segment],
    ) -> Value {
        let cursors = cursors(segments, subscription.id);
        let sum =
            |part: fn(Lag) -> u64| cursors.iter().map(|cursor| part(lag(cursor))).sum::<u64>();
        let (backlog, delayed) = (sum(|lag| lag.messages), sum(|lag| lag.delayed_messages));
        let bytes = sum(|lag| lag.bytes);
        let settled: f64 = cursors.iter().map(|cursor| cursor.settled_messages_per_s).sum();
        let kind = match subscription.settings.as_ref().map(|settings| settings.r#type()) {
            Some(SubscriptionType::Failover) => "Failover",
            Some(SubscriptionType::Shared) => "Shared",
            Some(SubscriptionType::KeyShared) => "Key_Shared",
            _ => "Exclusive",
        };
        let has_one_active = segments.len() == 1 && matches!(kind, "Exclusive" | "Failover");
        let (mut consumers, mut active, mut held) = (Vec::new(), None, 0);
        for segment in explained.iter().filter(|one| has(segments, one.segment)) {
            let clients = self.clients.iter().filter(|client| {
                client.subscription == subscription.name && client.segment == segment.segment
            });
            let mut clients: Vec<&AttachedClient> = clients.collect();
            for state in segment.consumers.iter().filter(|state| state.connected) {
                let consumer = consumer(state, &mut clients);
                if state.active && has_one_active {
                    active = Some(consumer["consumerName"].clone());
                }
                held += state.held_messages;
                consumers.push(consumer);
            }
        }
        let is_durable = cursors.iter().all(|cursor| !cursor.is_temporary);
        let expired: u64 = cursors.iter().map(|cursor| cursor.expired).sum();
        let holes: u64 = cursors.iter().map(|cursor| u64::from(cursor.holes)).sum();
        let is_sticky = consumers.iter().any(|one| one.get(HASH_RANGES).is_some());
        let mode =
            (kind == "Key_Shared").then_some(if is_sticky { "STICKY" } else { "AUTO_SPLIT" });
        let stats = json!({
            "keySharedMode": mode, "type": kind, "msgBacklog": backlog, "msgDelayed": delayed, "msgBacklogNoDelayed": backlog.saturating_sub(delayed),
            "backlogSize": bytes, "unackedMessages": held, "messageAckRate": settled, "totalMsgExpired": expired,
            "isDurable": is_durable, "durable": is_durable, "isReplicated": false, "nonContiguousDeletedMessagesRanges": holes,
            "activeConsumerName": active, "consumers": consumers,
        });
        with_consumption(stats, total(&mut cursors.iter().copied().map(delivered)))
    }
}

/// Takes the consumer's own description out of `clients`. The segment's owner may have added a suffix to its name.
fn consumer(state: &ConsumerState, clients: &mut Vec<&AttachedClient>) -> Value {
    let name = spelling::shown(&state.name);
    let fitting = (0..clients.len()).filter(|at| name.starts_with(&clients[*at].name));
    let best = fitting.max_by_key(|at| clients[*at].name.len());
    let client = best.map(|at| clients.swap_remove(at));
    let shown = client
        .map(|client| client.name.as_str())
        .filter(|given| !given.is_empty())
        .unwrap_or(name.as_str());
    let stats = json!({
        "consumerName": shown,
        "availablePermits": state.credit_messages.min(i32::MAX as u64),
        "unackedMessages": state.held_messages,
    });
    match client {
        Some(client) => described(stats, client),
        None => stats,
    }
}

fn described(mut stats: Value, client: &AttachedClient) -> Value {
    stats["clientVersion"] = json!(client.version);
    stats["address"] = json!(client.address);
    stats["connectedSince"] = json!(date(client.since_ms));
    stats["metadata"] = json!(client.properties);
    if !client.key_slots.is_empty() {
        stats[HASH_RANGES] = json!(client.key_slots.chunks(2).collect::<Vec<_>>());
    }
    let traffic = client.traffic.unwrap_or_default();
    if client.is_producer {
        with_incoming(stats, traffic)
    } else {
        with_consumption(stats, traffic)
    }
}

/// An owner of an earlier version reports only the rates.
fn published(segment: &Segment) -> Traffic {
    let (messages_per_s, bytes_per_s) =
        (segment.published_messages_per_s, segment.published_bytes_per_s);
    segment.published.unwrap_or(Traffic { messages_per_s, bytes_per_s, ..Traffic::default() })
}

/// Kafka's groups fetch without a dispatcher, so their rate is that of their commits.
fn delivered(cursor: &Cursor) -> Traffic {
    let committed = Traffic { messages_per_s: cursor.settled_messages_per_s, ..Traffic::default() };
    cursor.delivered.filter(|traffic| traffic.messages > 0).unwrap_or(committed)
}

fn total(parts: &mut dyn Iterator<Item = Traffic>) -> Traffic {
    parts.fold(Traffic::default(), |sum, part| Traffic {
        messages: sum.messages + part.messages,
        bytes: sum.bytes + part.bytes,
        messages_per_s: sum.messages_per_s + part.messages_per_s,
        bytes_per_s: sum.bytes_per_s + part.bytes_per_s,
        last_message_ms: sum.last_message_ms.max(part.last_message_ms),
        last_ack_ms: sum.last_ack_ms.max(part.last_ack_ms),
    })
}

fn with_incoming(mut stats: Value, traffic: Traffic) -> Value {
    let Traffic { messages_per_s, bytes_per_s, .. } = traffic;
    let average = if messages_per_s > 0.0 { bytes_per_s / messages_per_s } else { 0.0 };
    stats["msgRateIn"] = messages_per_s.into();
    stats["msgThroughputIn"] = bytes_per_s.into();
    stats["averageMsgSize"] = average.into();
    stats
}

fn with_outgoing(mut stats: Value, traffic: Traffic) -> Value {
    stats["msgRateOut"] = traffic.messages_per_s.into();
    stats["msgThroughputOut"] = traffic.bytes_per_s.into();
    stats["msgOutCounter"] = traffic.messages.into();
    stats["bytesOutCounter"] = traffic.bytes.into();
    stats
}

fn with_consumption(mut stats: Value, traffic: Traffic) -> Value {
    stats["lastConsumedTimestamp"] = traffic.last_message_ms.into();
    stats["lastAckedTimestamp"] = traffic.last_ack_ms.into();
    with_outgoing(stats, traffic)
}
