//! The steps of scheduled messages on the owners of their segments (SM2, SM3).

use std::sync::Arc;

use geminga_base::errors::Refusal;
use geminga_connections::listener::Connection;
use geminga_ownership::Segment;
use geminga_proto::{
    ids::TopicId,
    internal::v1::segment_request::{Scheduled, scheduled::Step},
    names::ProducerName,
    reason::Reason,
    v1::Batch,
};

use crate::{OverloadPolicy, Publishing, batch, batch::Of, unary};

/// The producer name under which due messages enter their topic. A restore or a forced promotion may rewind their numbers, and
/// under the old name they would be dropped as repeats.
pub fn producer(topic: TopicId, numbering: u64) -> String {
    format!("scheduled.{numbering}~{}~0", topic.0)
}

/// Returns the offset of the batch, if the step stores it.
///
/// # Errors
/// Any refusal of an ordinary batch.
pub async fn serve(
    shared: &Arc<Publishing>,
    segment: &Arc<Segment>,
    asked: &Scheduled,
) -> Result<u64, Refusal> {
    let step = asked.step.as_ref().ok_or_else(|| Refusal::request("step is missing"))?;
    let (Step::Admit(batch) | Step::Keep(batch) | Step::Publish(batch)) = step;
    batch::check(batch, Of::Broker, &shared.core.config.limits)?;
    let name = match step {
        Step::Admit(_) => return admit(shared, segment, batch).await.map(|()| 0),
        Step::Keep(_) => None,
        Step::Publish(_) => {
            Some(ProducerName::parse(&producer(segment.id().topic, asked.numbering))?)
        }
    };
    let (own, has_gaps) = (Connection::internal(&shared.core.config.limits), name.is_some());
    let stored = unary::store(shared, &own, segment, batch.clone(), name, has_gaps).await?;
    Ok(stored.receipt.unwrap_or_default().base_offset)
}

async fn admit(
    shared: &Arc<Publishing>,
    segment: &Arc<Segment>,
    batch: &Batch,
) -> Result<(), Refusal> {
    segment.note_producer_call();
    if segment.ledger().is_terminated() {
        return Err(Refusal::terminated());
    }
    unary::validate(shared, segment, batch).await?;
    if segment.ledger().is_over_quota() {
        let message = format!(
            "topic {} is over its backlog quota: consume its backlog, or raise the quota",
            segment.topic()
        );
        return Err(Refusal::new(Reason::BacklogQuota, message));
    }
    batch::admission(batch)
        .admit(&shared.core, segment, None, OverloadPolicy::Refuse)
        .await
        .map(drop)
}
