//! The owners' part in a mirror between clusters. Any broker takes a call about many segments, and asks their owners. An idle segment
//! is neither loaded nor kept in memory by it.
//!
//! ```text
//! follow          waits for new entries, and reads them (SB3, SB4)
//! subscriptions   finds those that entries wait for (SB4)
//! states          reads ends and cursors, and stores the copied ones (SB5, SB6)
//! align           waits until segments are in the phase of their namespace (SB2)
//! ```
//!
//! [`StandbyService`] has the mirror's calls: `copier` appends batches at their own offsets, `topics` and `pairing` put topics and
//! namespaces on standby, `access` copies users and grants, and `failback` with `tails/` saves what was not copied. Each may be repeated.
//! The crate does not know what to copy, or when: `geminga-mirror` decides that.

mod access;
pub mod align;
mod copier;
mod failback;
pub mod follow;
mod metrics;
mod owners;
mod pairing;
mod remote;
pub mod states;
pub(crate) mod subscriptions;
pub mod tails;
mod topics;

use std::sync::Arc;

use geminga_base::errors::Refusal;
use geminga_catalog::CatalogRecord;
use geminga_core::context::{BrokerContext, SharedContext};
use geminga_groups::ConsumerGroups;
use geminga_metadata::{TXN_OPS_MAX, keys};
use geminga_ownership::Segment;
use geminga_proto::{
    ids::{SegmentId, TopicId},
    names::NamespaceName,
    reason::Reason,
    storage::v1::ListValue,
};
use geminga_publish::Publishing;
use geminga_registry::SchemaRegistry;
use geminga_runtime::boxed;
use geminga_subscriptions::Subscriptions;
use geminga_transactions::Transactions;

pub use self::{
    copier::{EntryCopier, SegmentCopier},
    metrics::StandbyMetrics,
    remote::OtherCluster,
    topics::{CopiedCommit, GroupCopy},
};

/// The bound of a request's `bytes_max`.
const REPLY_BYTES_MAX: usize = 16 << 20;

geminga_runtime::thread_safe! {
    /// The calls of a mirror. They authorize nothing: the mirror checks its callers first.
    #[derive(Debug)]
    pub struct StandbyService {
        core: SharedContext,
        transactions: Arc<Transactions>,
        registry: Arc<SchemaRegistry>,
        publishing: Arc<Publishing>,
        subscriptions: Arc<Subscriptions>,
        groups: Arc<ConsumerGroups>,
        metrics: StandbyMetrics,
    }
}

impl StandbyService {
    #[must_use]
    pub fn new(
        core: &SharedContext,
        transactions: &Arc<Transactions>,
        registry: &Arc<SchemaRegistry>,
        publishing: &Arc<Publishing>,
        subscriptions: &Arc<Subscriptions>,
        groups: &Arc<ConsumerGroups>,
        metrics: StandbyMetrics,
    ) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
            groups: Arc::clone(groups),
            transactions: Arc::clone(transactions),
            registry: Arc::clone(registry),
            publishing: Arc::clone(publishing),
            subscriptions: Arc::clone(subscriptions),
            metrics,
        })
    }
}

/// The facts of a stored ledger list that tell who may have the segment.
#[derive(Clone, Copy)]
struct Head {
    epoch: u64,
    /// Otherwise nobody serves the segment before the list changes.
    may_be_loaded: bool,
    /// The end of an unloaded segment (O11).
    idle_end: Option<u64>,
}

/// None for a segment without a list.
#[boxed]
async fn read_heads(
    context: &BrokerContext,
    ids: &[SegmentId],
) -> Result<Vec<Option<Head>>, Refusal> {
    let (catalog, mut heads) = (&context.catalog, Vec::with_capacity(ids.len()));
    for some in ids.chunks(TXN_OPS_MAX) {
        let lists: Vec<_> = some.iter().copied().map(keys::segment_list).collect();
        let (_, found) = catalog.read(catalog.store().get_many(&lists)).await?;
        for item in found {
            let list = item.map(|item| ListValue::decode_value(&item)).transpose()?;
            heads.push(list.map(|list| Head {
                epoch: list.epoch,
                may_be_loaded: list.epoch > 0 && list.summary.is_none(),
                idle_end: list.summary.as_ref().map(|summary| summary.next_offset),
            }));
        }
    }
    Ok(heads)
}

/// From the numbers in a request or a reply.
#[must_use]
pub fn segment_id(topic: u64, segment: u32) -> SegmentId {
    SegmentId { topic: TopicId(topic), segment }
}

fn deleted(topic: TopicId) -> Refusal {
    Refusal::new(Reason::TopicNotFound, format!("topic {topic} does not exist"))
}

/// The place of the topic's namespace among these; none if the topic does not exist.
///
/// # Errors
/// PERMISSION_DENIED for a topic of another namespace.
async fn place_of(
    context: &BrokerContext,
    namespaces: &[NamespaceName],
    topic: TopicId,
) -> Result<Option<usize>, Refusal> {
    let is_registry = |name: &NamespaceName| context.metadata_cache.schema_log(name) == Some(topic);
    if let Some(place) = namespaces.iter().position(is_registry) {
        return Ok(Some(place));
    }
    let Some(found) = context.catalog.namespace_of(topic).await? else { return Ok(None) };
    let place = namespaces.iter().position(|name| *name == found);
    if place.is_none() {
        let message = format!("topic {topic} is in none of the mirror's namespaces");
        return Err(Refusal::new(Reason::PermissionDenied, message));
    }
    Ok(place)
}

/// # Errors
/// TOPIC_NOT_FOUND, SEGMENT_NOT_FOUND.
#[boxed]
async fn check_exists(context: &BrokerContext, id: SegmentId) -> Result<(), Refusal> {
    let topic = context.catalog.topic_to_load(id.topic).await?.filter(|topic| !topic.deleting);
    topic.ok_or_else(|| deleted(id.topic))?.segment(id.segment).map(drop)
}

/// The segment, loaded if need be. This is no use that delays its unloading.
#[boxed]
async fn observe(context: &BrokerContext, id: SegmentId) -> Result<Arc<Segment>, Refusal> {
    if let Some(segment) = context.ownership.loaded(id) {
        return Ok(segment);
    }
    // A load would create a list for any number.
    check_exists(context, id).await?;
    context.ownership.segment(id).await
}
