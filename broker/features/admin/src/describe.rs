//! Converts the state of the catalog and of segments to admin API messages.

use std::time::Duration;

use geminga_catalog::{PolicyLimit, Start, half};
use geminga_connections::limits::SegmentLimits;
use geminga_core::{context::SharedContext, relay};
use geminga_managed_ledger::{BacklogAction, StoredSummary, TierPolicy};
use geminga_metadata::TXN_OPS_MAX;
use geminga_ownership::Segment;
use geminga_proto::{
    admin::v1::{
        CursorState, KafkaGroup, Namespace, SegmentState, SegmentTier, Subscription, Tenant, Topic,
    },
    ids::{SegmentId, SubscriptionId},
    internal::v1::segment_request::{Describe, DescribeCursor},
    storage::v1::SegmentSummary,
    v1 as pb,
    v1::{Policies, SubscriptionStart},
};

pub(crate) fn tenant(tenant: &geminga_catalog::Tenant, namespaces: Option<usize>) -> Tenant {
    Tenant {
        totals: Vec::new(),
        name: tenant.name.to_string(),
        created_at_ms: tenant.created_at_ms,
        namespaces: namespaces.map(bounded),
    }
}

pub(crate) fn namespace(
    namespace: &geminga_catalog::Namespace,
    topics: Option<usize>,
) -> Namespace {
    Namespace {
        name: namespace.name.to_string(),
        created_at_ms: namespace.created_at_ms,
        auto_create_topics: namespace.auto_create_topics,
        topics: topics.map(bounded),
    }
}

fn bounded(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

pub(crate) fn topic(topic: &geminga_catalog::Topic) -> Topic {
    Topic {
        name: topic.name.to_string(),
        id: topic.id.0,
        layout: Some(topic.layout()),
        created_at_ms: topic.created_at_ms,
        segments: Vec::new(),
        strict_publish: topic.kafka.strict_publish,
        scheduled_messages: None,
        standby_namespace: false,
        custom_key_placement: topic.has_custom_placement(),
        standby_mirror: topic.standby.as_ref().map(|of| of.mirror.clone()).unwrap_or_default(),
    }
}

/// The topic with the state of every segment, from its owner or its stored summary. No segment is loaded for this.
pub(crate) async fn topic_with_segments(
    context: &SharedContext,
    found: &geminga_catalog::Topic,
) -> Topic {
    let states = found.segment_ids().map(|id| async move {
        let reply = relay::ask_if_claimed(context, id, Describe {}).await;
        let unknown = SegmentState { segment: id.segment, ..SegmentState::default() };
        reply.flatten().unwrap_or(unknown)
    });
    let mut segments = futures::future::join_all(states).await;
    let mut unloaded: Vec<_> = segments.iter_mut().filter(|state| !state.loaded).collect();
    for some in unloaded.chunks_mut(TXN_OPS_MAX) {
        let ids: Vec<_> =
            some.iter().map(|it| SegmentId { topic: found.id, segment: it.segment }).collect();
        let Ok(stored) = context.catalog.read(context.ownership.managed().summaries(&ids)).await
        else {
            break;
        };
        for (state, stored) in some.iter_mut().zip(stored) {
            if let StoredSummary::Unloaded(summary) | StoredSummary::Empty(summary) = stored {
                **state = summarized(state.segment, &summary);
            }
        }
    }
    Topic {
        segments,
        standby_namespace: context.catalog.pairings().is_standby(found.name.namespace()),
        scheduled_messages: scheduled(context, found).await,
        ..topic(found)
    }
}

/// The number of scheduled messages. Their log is loaded only if it has no current summary, and then it would be anyway.
async fn scheduled(context: &SharedContext, topic: &geminga_catalog::Topic) -> Option<u64> {
    if !context.metadata_cache.has_scheduled_log(topic.id) {
        return None;
    }
    let call = DescribeCursor { subscription: half::CHECK_ID.0 };
    let asked = relay::ask(context, half::scheduled_log(topic.id), call);
    let reply = tokio::time::timeout(context.config.limits.busy_after, asked).await.ok()?.ok()?;
    Some(reply.cursor?.backlog_messages)
}

pub fn segment_state(segment: &Segment) -> SegmentState {
    let stable_offset = Some(segment.ledger().stable_offset().0);
    let state = summarized(segment.id().segment, &segment.log_summary());
    SegmentState { loaded: true, summarized: false, stable_offset, ..state }
}

fn summarized(segment: u32, summary: &SegmentSummary) -> SegmentState {
    SegmentState {
        segment,
        loaded: false,
        summarized: true,
        epoch: summary.epoch,
        next_offset: summary.next_offset,
        first_offset: summary.first_offset,
        stored_bytes: summary.stored_bytes,
        staged_bytes: summary.staged_bytes,
        ledgers: summary.ledgers,
        compacted_to: summary.compacted_to,
        compacted_messages: summary.compacted_messages,
        compacted_bytes: summary.compacted_bytes,
        skipped_offsets: summary.skipped_offsets,
        retained_skipped_offsets: summary.retained_skipped_offsets,
        stable_offset: Some(summary.next_offset),
    }
}

pub(crate) fn subscription(
    topic: &geminga_catalog::Topic,
    subscription: &geminga_catalog::Subscription,
) -> Subscription {
    let start = match subscription.start {
        Start::Earliest => SubscriptionStart::Earliest,
        Start::Latest | Start::Unspecified => SubscriptionStart::Latest,
    };
    Subscription {
        topic: topic.name.to_string(),
        name: subscription.name.to_string(),
        id: subscription.id.0,
        created_at_ms: subscription.created_at_ms,
        start: start.into(),
        cursors: Vec::new(),
        settings: Some(subscription.settings.clone()),
        kafka_group: None,
        queue: geminga_catalog::queue_settings::if_set(&subscription.queue),
        covered_segments: subscription.coverage.listed(),
    }
}

/// The Kafka group of a subscription whose segments know of no members.
pub(crate) fn empty_group(subscription: &geminga_catalog::Subscription) -> Option<KafkaGroup> {
    let empty = || KafkaGroup { state: "Empty".to_owned(), ..KafkaGroup::default() };
    subscription.has_external_offsets().then(empty)
}

/// The storage tiers of a loaded segment's closed ledgers.
pub fn tier(segment: &Segment) -> SegmentTier {
    let status = segment.ledger().tier_status();
    SegmentTier {
        segment: segment.id().segment,
        ledgers: status.ledgers,
        ledgers_uploading: status.ledgers_uploading,
        ledgers_uploaded: status.ledgers_uploaded,
        ledgers_object_only: status.ledgers_object_only,
        bytes_bookies: status.bytes_bookies,
        bytes_objects: status.bytes_objects,
        bytes_staged: segment.ledger().stats().staged_bytes,
        first_offset: status.first_offset.0,
        next_offset: status.next_offset.0,
        last_error: status.last_error,
        in_force: in_force(segment.ledger().policy().as_ref(), &segment.limits().borrow()),
    }
}

/// The policies that apply to a segment, if any.
fn in_force(policy: Option<&TierPolicy>, limits: &SegmentLimits) -> Option<Policies> {
    let most = |limit: Option<PolicyLimit>| limit.map(|limit| limit.most);
    let in_force = Policies {
        publish_messages_per_s: limits.publish.messages,
        publish_bytes_per_s: limits.publish.bytes,
        deliver_messages_per_s: limits.deliver.messages,
        deliver_bytes_per_s: limits.deliver.bytes,
        tenant_publish_messages_per_s: limits.tenant_publish.messages,
        tenant_publish_bytes_per_s: limits.tenant_publish.bytes,
        tenant_deliver_messages_per_s: limits.tenant_deliver.messages,
        tenant_deliver_bytes_per_s: limits.tenant_deliver.bytes,
        producers_max: most(limits.producers_max),
        consumers_max: most(limits.consumers_max),
        ..policy.map(of_tier).unwrap_or_default()
    };
    (in_force != Policies::default()).then_some(in_force)
}

fn of_tier(policy: &TierPolicy) -> Policies {
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    Policies {
        offload_after_ms: policy.offload_after.map(millis),
        offload_above_bytes: policy.offload_above_bytes,
        delete_lag_ms: Some(millis(policy.delete_lag)),
        retention_ms: policy.retention_ms,
        retention_bytes: policy.retention_bytes,
        retention_expires_groups: policy.expires_groups().then_some(1),
        ttl_ms: policy.ttl_ms,
        backlog_quota_bytes: policy.backlog_quota_bytes,
        backlog_quota_ms: policy.backlog_quota_ms,
        backlog_action: Some(backlog_action(policy.backlog_action).into()),
        compact_after_bytes: policy.compact_after_bytes,
        diskless: policy.diskless.then_some(1),
        ..Policies::default()
    }
}

fn backlog_action(action: BacklogAction) -> pb::BacklogAction {
    match action {
        BacklogAction::Reject => pb::BacklogAction::Reject,
        BacklogAction::Hold => pb::BacklogAction::Hold,
        BacklogAction::EvictOldest => pb::BacklogAction::EvictOldest,
    }
}

/// The cursor of a subscription on a loaded segment.
pub fn cursor(segment: &Segment, subscription: SubscriptionId) -> Option<CursorState> {
    let (next, settled) = segment.ledger().settled(subscription)?;
    let backlog = segment.ledger().backlog_of(subscription)?;
    let seen = segment.dispatchers().seen(subscription).unwrap_or_default();
    Some(CursorState {
        segment: segment.id().segment,
        mark_delete_next: next.0,
        backlog_messages: backlog.messages,
        holes: u32::try_from(settled.runs()).unwrap_or(u32::MAX),
        consumer: seen.consumer,
        consumers: seen.consumers,
        dead_letters: geminga_subscriptions::dead_letters(segment, subscription),
    })
}
