//! Counts the bytes of all topics. Owners report their loaded segments, and the others are read from their ledger lists.

use std::{cmp::Reverse, collections::BTreeMap};

use futures::StreamExt;
use geminga_base::errors::Refusal;
use geminga_catalog::TOPICS_PER_READ;
use geminga_core::{context::BrokerContext, relay::reports::ask_others};
use geminga_maintenance::tier::policy_of;
use geminga_managed_ledger::list::{List, ListedState};
use geminga_metadata::keys;
use geminga_proto::{
    admin::v1::{DiskUsage, Keeper, KeeperKind},
    ids::{SegmentId, SubscriptionId, TopicId},
    internal::v1::{LoadedUsage, ReportRequest, loaded_usage},
    names::TopicName,
};
use geminga_runtime::boxed;
use tokio::task::{coop::consume_budget, yield_now};

use super::keepers::{Log, keeper};

const KEEPERS_MAX: usize = 10;

#[derive(Debug, Default)]
pub(super) struct Count {
    /// Those that store something, by name.
    pub(super) topics: Vec<(TopicName, DiskUsage)>,
    pub(super) silent_brokers: Vec<String>,
    pub(super) at_ms: u64,
}

/// This broker's report.
#[boxed]
pub async fn of_loaded(context: &BrokerContext) -> LoadedUsage {
    let mut segments = Vec::new();
    for segment in context.ownership.served() {
        consume_budget().await;
        let (ledger, mut cursors) = (segment.ledger(), segment.backlogs());
        let list = ledger.list_with_open_counts();
        for cursor in &mut cursors {
            let next = ledger.mark_delete_next(SubscriptionId(cursor.subscription));
            cursor.mark_delete_next = next.map_or(u64::MAX, |next| next.0);
        }
        let unstable_from = ledger.open_transactions().iter().map(|txn| txn.first_offset).min();
        let log =
            Log { list: &list, policy: ledger.policy(), cursors: Some(&cursors), unstable_from };
        segments.push(loaded_usage::Segment {
            topic: segment.id().topic.0,
            segment: segment.id().segment,
            usage: Some(log.usage(context.catalog.now_ms())),
        });
    }
    LoadedUsage { segments }
}

/// # Errors
/// An error of the metadata store.
#[boxed]
pub(super) async fn count(context: &BrokerContext) -> Result<Count, Refusal> {
    let mut count = Count { at_ms: context.catalog.now_ms(), ..Count::default() };
    let mut reported = of_loaded(context).await.segments;
    let request = ReportRequest { disk_usage: true, ..ReportRequest::default() };
    let mut others = ask_others(context, request, None);
    while let Some((broker, reply)) = others.next().await {
        match reply.disk_usage {
            Some(loaded) => reported.extend(loaded.segments),
            None => count.silent_brokers.push(broker),
        }
    }
    // During a move two brokers may report the same segment.
    let mut loaded: BTreeMap<(u64, u32), Option<DiskUsage>> =
        reported.into_iter().map(|one| ((one.topic, one.segment), one.usage)).collect();
    let cache = &context.metadata_cache;
    let is_restored = !geminga_catalog::is_confirmed(&context.catalog).await;
    for ids in cache.topic_ids().chunks(TOPICS_PER_READ) {
        let (mut parts, mut unloaded) = (Vec::new(), Vec::new());
        for id in ids.iter().flat_map(|topic| cache.segment_ids(*topic)) {
            match loaded.remove(&(id.topic.0, id.segment)).flatten() {
                Some(usage) => parts.push((id.topic, usage)),
                None => unloaded.push(id),
            }
        }
        for some in unloaded.chunks(TOPICS_PER_READ) {
            parts.extend(of_unloaded(context, some).await?);
        }
        for id in ids {
            let usage = of_topic(*id, &parts, is_restored);
            if !usage.keepers.is_empty() {
                count.topics.extend(name_of(context, *id).map(|name| (name, usage)));
            }
        }
        yield_now().await;
    }
    count.topics.sort_unstable_by(|a, b| a.0.cmp(&b.0));
    Ok(count)
}

fn name_of(context: &BrokerContext, id: TopicId) -> Option<TopicName> {
    context.metadata_cache.with_topic(id.visible(), |topic| topic.name.clone())
}

/// Takes at most [`TOPICS_PER_READ`] segments, and leaves out the empty ones.
async fn of_unloaded(
    context: &BrokerContext,
    ids: &[SegmentId],
) -> Result<Vec<(TopicId, DiskUsage)>, Refusal> {
    let catalog = &context.catalog;
    let keys: Vec<_> = ids.iter().copied().map(keys::segment_list).collect();
    let (_, found) = catalog.read(catalog.store().get_many(&keys)).await?;
    let (mut names, mut stored) = (Vec::new(), Vec::new());
    for (id, found) in ids.iter().zip(found) {
        let (Some(found), Some(name)) = (found, name_of(context, id.topic)) else { continue };
        let (list, summary) = match List::decode(&found.value) {
            Ok(list) if is_empty(&list) => continue,
            Ok(list) => (list, List::summary_in(&found.value)),
            // It is listed as unknown, and does not hide the other topics.
            Err(_) => (List::empty(), None),
        };
        names.push((id.topic.visible(), name));
        stored.push((id, list, summary));
    }
    let mut parts = Vec::new();
    if names.is_empty() {
        return Ok(parts);
    }
    let policies = catalog.configured_policies_of(&names).await?;
    for ((id, list, summary), set) in stored.into_iter().zip(policies) {
        let log = Log {
            list: &list,
            policy: set.and_then(|set| policy_of(&set, id.segment)),
            cursors: summary.as_ref().map(|summary| summary.cursors.as_slice()),
            unstable_from: None,
        };
        parts.push((id.topic, log.usage(catalog.now_ms())));
    }
    Ok(parts)
}

fn is_empty(list: &List) -> bool {
    let mut ledgers = list.data.iter().chain(&list.compacted);
    ledgers.all(|row| row.state == ListedState::Closed && row.counts.records == 0)
}

/// The sum of those parts that are the topic's segments or its logs of half messages.
fn of_topic(id: TopicId, parts: &[(TopicId, DiskUsage)], is_restored: bool) -> DiskUsage {
    let (mut sum, mut kept) = (DiskUsage::default(), BTreeMap::<(KeeperKind, &str), u64>::new());
    for (of, part) in parts.iter().filter(|(of, _)| of.visible() == id) {
        sum.bookie_bytes += part.bookie_bytes;
        sum.object_bytes += part.object_bytes;
        sum.staged_bytes += part.staged_bytes;
        if *of == id {
            for one in &part.keepers {
                let kind = match one.kind() {
                    KeeperKind::NoRetention | KeeperKind::PendingDeletion if is_restored => {
                        KeeperKind::Restore
                    }
                    kind => kind,
                };
                *kept.entry((kind, one.subscription.as_str())).or_default() += one.bytes;
            }
        } else if !part.keepers.is_empty() {
            let bytes = part.bookie_bytes + part.object_bytes;
            *kept.entry((KeeperKind::HalfMessages, "")).or_default() += bytes;
        }
    }
    let mut kept = Vec::from_iter(kept);
    kept.sort_by_key(|(_, bytes)| Reverse(*bytes));
    for ((kind, name), bytes) in kept.into_iter().take(KEEPERS_MAX) {
        sum.keepers.push(Keeper { subscription: name.to_owned(), ..keeper(kind, bytes) });
    }
    sum.keepers.shrink_to_fit();
    sum
}
