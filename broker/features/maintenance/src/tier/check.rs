//! Reports what policies keep, and what a change of them would delete. Any broker answers; each segment's owner does the counting.

use std::time::Duration;

use futures::{StreamExt, stream};
use geminga_base::{errors::Refusal, storage_errors};
use geminga_catalog::{
    ConfiguredPolicies, PolicyChange, PolicyScope, TOPICS_PER_READ, Topic, bad_token,
};
use geminga_core::{
    context::{BrokerContext, SharedContext},
    relay,
};
use geminga_managed_ledger::{KeptBy, TierPolicy};
use geminga_metadata::TXN_OPS_MAX;
use geminga_ownership::Segment;
use geminga_proto::{
    admin::v1::{CheckPoliciesRequest, CheckPoliciesResponse, SetPoliciesRequest, TopicRetention},
    ids::{SegmentId, TopicId},
    internal::v1::segment_request::CheckRetention,
    reason::Reason,
    v1::Policies,
};
use geminga_runtime::boxed;
use tokio::{
    task::coop::consume_budget,
    time::{Instant, timeout_at},
};

use super::{notes::notes, policies::policy_of};

/// Topics that are checked at a time, and the same for the segments of each.
const AT_ONCE: usize = 4;
/// The most entries of `kept_by`.
const REASONS_MAX: usize = 10;

/// One page of the report.
///
/// # Errors
/// As for a change of the policies; INVALID_REQUEST for a foreign page token.
#[boxed]
pub async fn check(
    shared: &SharedContext,
    request: CheckPoliciesRequest,
) -> Result<CheckPoliciesResponse, Refusal> {
    let CheckPoliciesRequest { scope: name, policies, unset, page_token } = request;
    let scope = PolicyScope::parse(&name)?;
    let has_change = policies.unwrap_or_default() != Policies::default() || !unset.is_empty();
    let asked =
        Vec::from_iter(has_change.then_some(SetPoliciesRequest { scope: name, policies, unset }));
    let changes = parse_changes(&asked)?;
    shared.check_diskless_store(&policies.unwrap_or_default())?;
    let (topics, next_page_token) = page(shared, &scope, &page_token).await?;

    let names = Vec::from_iter(topics.iter().map(|topic| (topic.id, topic.name.clone())));
    let present = shared.catalog.configured_policies_of(&names).await?;
    let changed = shared.catalog.policies_after(&names, &changes).await?;
    // An owner that does not answer becomes a problem of its topics, before the call times out.
    let deadline = Instant::now() + shared.config.limits.unary_deadline / 2;
    let call = CheckRetention { changes: asked };
    let mut reports = Vec::new();
    for ((topic, present), changed) in topics.iter().zip(present).zip(changed) {
        let (Some(present), Some(changed)) = (present, changed) else { continue };
        let is_unsubscribed = shared.metadata_cache.subscriptions_of(topic.id) == Some(0);
        let notes = if has_change { Vec::new() } else { notes(topic, &present, is_unsubscribed) };
        let is_listed = match has_change {
            true => deletion_rules(&present, 0) != deletion_rules(&changed, 0),
            false => !notes.is_empty() || matches!(scope, PolicyScope::Topic(_)),
        };
        if is_listed {
            let report =
                TopicRetention { topic: topic.name.to_string(), notes, ..Default::default() };
            reports.push(count(shared, topic, &call, deadline, report));
        }
    }
    let mut topics: Vec<TopicRetention> = stream::iter(reports).buffered(AT_ONCE).collect().await;
    topics.retain(|topic| {
        !has_change
            || topic.deleted_messages + topic.unacknowledged_messages > 0
            || !topic.problem.is_empty()
    });
    Ok(CheckPoliciesResponse { topics, next_page_token })
}

fn parse_changes(
    requests: &[SetPoliciesRequest],
) -> Result<Vec<(PolicyScope, PolicyChange)>, Refusal> {
    let parse = |request: &SetPoliciesRequest| {
        let scope = PolicyScope::parse(&request.scope)?;
        let change = PolicyChange::new(request.policies.unwrap_or_default(), &request.unset)?;
        change.check_scope(&scope)?;
        Ok((scope, change))
    };
    requests.iter().map(parse).collect()
}

/// The scope's next topics in the order of their creation, and the token of the next page.
async fn page(
    context: &BrokerContext,
    scope: &PolicyScope,
    token: &str,
) -> Result<(Vec<Topic>, String), Refusal> {
    if let PolicyScope::Topic(name) = scope {
        return Ok((vec![context.catalog.topic(name).await?], String::new()));
    }
    context.catalog.policies(scope).await?; // refuses a scope that does not exist
    let last = (!token.is_empty()).then(|| token.parse().map(TopicId));
    let (mut last, mut topics) = (last.transpose().map_err(|_| bad_token())?, Vec::new());
    while let Some(topic) = context.metadata_cache.topic_after(last) {
        consume_budget().await;
        let id = topic.id;
        if scope.contains(&topic.name) {
            topics.push(topic);
        }
        if topics.len() == TOPICS_PER_READ {
            return Ok((topics, id.0.to_string()));
        }
        last = Some(id);
    }
    Ok((topics, String::new()))
}

/// A segment's policy without its rules for offloading.
fn deletion_rules(set: &ConfiguredPolicies, segment: u32) -> TierPolicy {
    TierPolicy {
        offload_after: None,
        diskless: false,
        offload_above_bytes: None,
        delete_lag: Duration::ZERO,
        ..policy_of(set, segment).unwrap_or_else(|| TierPolicy::default().keeping_all())
    }
}

/// Adds the numbers of the topic's segments to its report.
#[boxed]
async fn count(
    shared: &SharedContext,
    topic: &Topic,
    call: &CheckRetention,
    deadline: Instant,
    mut report: TopicRetention,
) -> TopicRetention {
    let counted = timeout_at(deadline, async {
        let ids = Vec::from_iter(topic.segment_ids());
        let mut asked = Vec::new();
        for some in ids.chunks(TXN_OPS_MAX) {
            // An empty segment is not loaded for this.
            let has_messages = shared.ownership.managed().keep_messages(some).await?;
            for (id, has_messages) in some.iter().zip(has_messages) {
                if has_messages {
                    asked.push(relay::ask(shared, *id, call.clone()));
                }
            }
        }
        let mut replies = stream::iter(asked).buffer_unordered(AT_ONCE);
        while let Some(reply) = replies.next().await {
            add(&mut report, reply?);
        }
        Ok::<(), Refusal>(())
    });
    report.problem = match counted.await {
        Ok(Ok(())) => String::new(),
        Ok(Err(refusal)) => refusal.to_string(),
        Err(_) => "its segments were not checked in time; try again".to_owned(),
    };
    report
}

fn add(report: &mut TopicRetention, segment: TopicRetention) {
    report.stored_messages += segment.stored_messages;
    report.stored_bytes += segment.stored_bytes;
    report.deleted_messages += segment.deleted_messages;
    report.deleted_bytes += segment.deleted_bytes;
    report.unacknowledged_messages += segment.unacknowledged_messages;
    report.keeps_latest_values |= segment.keeps_latest_values;
    report.kept_by.extend(segment.kept_by);
    report.kept_by.sort();
    report.kept_by.dedup();
    report.kept_by.truncate(REASONS_MAX);
}

/// The owner's part.
///
/// # Errors
/// TOPIC_NOT_FOUND; an error of the metadata store or of a read.
#[boxed]
pub async fn check_here(
    context: &BrokerContext,
    segment: &Segment,
    request: &CheckRetention,
) -> Result<TopicRetention, Refusal> {
    let SegmentId { topic, segment: number } = segment.id();
    let (names, mut outcomes) = ([(topic, segment.topic().clone())], Vec::new());
    // The present policies come last, so that what ages in between does not count as an effect of the change.
    for changes in [parse_changes(&request.changes)?, Vec::new()] {
        let set = context.catalog.policies_after(&names, &changes).await?.pop().flatten();
        let set =
            set.ok_or_else(|| Refusal::new(Reason::TopicNotFound, "the topic was deleted"))?;
        let rules = deletion_rules(&set, number);
        let keeps_latest_values = rules.compact_after_bytes.is_some() && !rules.compaction.expires;
        let retained = segment.ledger().retained_under(rules).await;
        outcomes.push((
            retained.map_err(|error| storage_errors::of_read(&error))?,
            keeps_latest_values,
        ));
    }
    let ((changed, keeps_latest_values), (present, _)) = (outcomes[0], outcomes[1]);
    // Messages that were published in between are at the end, so the numbers of those that go are compared.
    let [after, before] = [changed, present]
        .map(|one| (one.stored.messages - one.kept.messages, one.stored.bytes - one.kept.bytes));
    let kept_by = present.oldest_kept_by.map(|by| match by {
        KeptBy::Retention => "retention".to_owned(),
        KeptBy::Subscription(id) => {
            let name = segment.subscription_name(id);
            format!(
                "subscription {}",
                name.map_or_else(|| id.0.to_string(), |name| name.to_string())
            )
        }
        KeptBy::Transaction => "transaction".to_owned(),
        KeptBy::Compaction => "compaction".to_owned(),
        KeptBy::Ledger => "ledger".to_owned(),
    });
    Ok(TopicRetention {
        stored_messages: present.stored.messages,
        stored_bytes: present.stored.bytes,
        kept_by: Vec::from_iter(kept_by),
        deleted_messages: after.0.saturating_sub(before.0),
        deleted_bytes: after.1.saturating_sub(before.1),
        unacknowledged_messages: changed.expired_messages.saturating_sub(present.expired_messages),
        keeps_latest_values,
        ..TopicRetention::default()
    })
}
