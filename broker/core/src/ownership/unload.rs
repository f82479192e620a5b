//! Unloads a segment on request, or when it has been unused for a long time and has no pending work. Its claim stays, and the next
//! request loads it as after a move.

use geminga_proto::{ids::SegmentId, reason::Reason};
use tokio::{
    sync::oneshot,
    time::{sleep, timeout},
};

use super::{Ownership, Segment, loading, moves::CLOSE_MAX, registry::Turn};
use crate::errors::Refusal;

impl Ownership {
    /// Finishes what was accepted, closes the ledgers and ends the streams. Cancel-safe: the work goes on.
    ///
    /// # Errors
    /// NOT_OWNER, SEGMENT_LOADING, METADATA_UNAVAILABLE.
    pub(crate) async fn unload(&self, id: SegmentId) -> Result<(), Refusal> {
        self.segment(id).await?;
        // Without the store it could not be loaded again (O3).
        if !self.inner.parts.lease_status.confirmed() {
            let words = "nothing is unloaded while the metadata store is unavailable; try again";
            return Err(Refusal::new(Reason::MetadataUnavailable, words));
        }
        let Some(segment) = self.inner.registry.remove(id) else { return Ok(()) };
        self.inner.parts.metrics.segments.dec();
        let (done, closed) = oneshot::channel::<()>();
        self.inner.parts.tasks.spawn("unload", async move {
            let _or_recovered_later = timeout(CLOSE_MAX, segment.dispatchers().stop()).await;
            // Streams must end with this reason, not with that of a closed log.
            segment.end(loading(id));
            let _or_recovered_later = timeout(CLOSE_MAX, segment.ledger().close()).await;
            tracing::info!(topic = %id.topic, segment = id.segment, "segment unloaded on request");
            drop(done);
        });
        let _dropped = closed.await;
        Ok(())
    }

    /// Runs `mark` only if the segment is not loaded, and holds loads back meanwhile. True if it has marked the topic as being deleted.
    /// Not cancel-safe.
    ///
    /// # Errors
    /// NOT_OWNER, METADATA_UNAVAILABLE; an error of `mark`.
    pub(crate) async fn end_unloaded(
        &self,
        id: SegmentId,
        mark: impl Future<Output = Result<bool, Refusal>>,
    ) -> Result<bool, Refusal> {
        self.claim(id).await?;
        if self.leaving(id).is_some() || !matches!(self.inner.registry.ask(id), Turn::Load(_)) {
            return Ok(false);
        }
        let marked = mark.await;
        if matches!(marked, Ok(true)) {
            let gone =
                Refusal::new(Reason::TopicNotFound, format!("topic {} was deleted", id.topic));
            self.inner.registry.loaded_with(id, Err(gone));
        } else {
            self.inner.parts.tasks.spawn("segment load", self.clone().load(id));
        }
        marked
    }

    /// Runs until it is dropped.
    pub(super) async fn unload_unused(self) {
        let (inner, unused_for) = (&self.inner, self.inner.parts.config.unload_after);
        if unused_for.is_zero() {
            return;
        }
        loop {
            sleep(unused_for / 4).await;
            let served: Vec<_> = self.served().iter().map(|segment| segment.id()).collect();
            for id in served {
                tokio::task::coop::consume_budget().await;
                if inner.active_topics.lock().contains(&id.topic) {
                    continue;
                }
                // Without the store it could not be loaded again (O3).
                let may = |segment: &Segment| {
                    inner.parts.lease_status.confirmed() && has_no_duties(segment)
                };
                if let Some(segment) = inner.registry.remove_unused(id, unused_for, may) {
                    inner.parts.metrics.segments.dec();
                    segment.end(loading(id));
                    let _or_recovered_later = timeout(CLOSE_MAX, segment.ledger().close()).await;
                    tracing::debug!(topic = %id.topic, segment = id.segment, "segment unloaded");
                }
            }
        }
    }
}

/// Policies act on loaded segments only, and only these report a backlog and resolve their transactions.
fn has_no_duties(segment: &Segment) -> bool {
    let ledger = segment.ledger();
    // Includes messages below the log start, which wait for a trim.
    let keeps_messages = ledger.backlog(0.into()).messages > 0;
    let waits = |id| {
        ledger.backlog_of(id).is_some_and(|backlog| backlog.messages > 0)
            || ledger.redelivery(id).is_some_and(|view| !view.dead.is_empty())
    };
    !(segment.is_used()
        || !ledger.unresolved_transactions().is_empty()
        || (keeps_messages && ledger.policy().is_some())
        || segment.subscriptions().into_iter().any(|(id, _)| waits(id)))
}
