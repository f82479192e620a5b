//! Deletes the staging objects that no ledger can refer to (DL3). One broker does so in rounds:
//!
//! ```text
//! read the state ─► read all pins, drop those of deleted ledgers ─► write the next state ─► delete below its lower bound
//! ```
//! The choice of that broker only avoids duplicate work. A lower bound that was once stored stays true, so a collector may be frozen
//! at any step.

mod bucket;
mod restored;
mod scan;
#[cfg(test)]
mod tests;

use std::time::Duration;

use geminga_core::context::SharedContext;
use geminga_managed_ledger::{
    ColdStorage, TierError,
    marker::{self, Purpose},
};
use geminga_metadata::{Cluster, SharedStore, TxnOutcome, keys};
use geminga_proto::ids::{SegmentId, TopicId};
use tokio::time::sleep;

use self::scan::OldestPin;
use crate::{
    metrics::DisklessMetrics,
    pins::{self, StagingState, StoredState},
};

/// The broker at which this segment would be placed collects.
const CLAIM: SegmentId = SegmentId { topic: TopicId(0), segment: 0 };
/// A pin of this age is logged in every round.
const PIN_AGE_WARNING: Duration = Duration::from_secs(3_600);
/// The high bits of a generation hold the number of restores (DL4).
const RESTORE_SHIFT: u32 = 56;

/// Starts this broker's collector, if it has an object store.
pub(crate) fn start(core: &SharedContext, metrics: DisklessMetrics) {
    let Some(cold) = core.ownership.managed().cold_storage().cloned() else { return };
    let (store, interval) =
        (core.catalog.store().clone(), core.config.diskless.generation_interval);
    let base = core.catalog.cluster().generation_base_64();
    let collector = Collector { store, cold, base, interval, metrics, is_bucket_unused: base == 0 };
    core.tasks.spawn("staging collector", run(core.clone(), collector));
}

async fn run(core: SharedContext, mut collector: Collector) {
    loop {
        sleep(collector.interval).await;
        if !core.ownership.is_placed_here(CLAIM) {
            collector.metrics.pin_age.set(0);
        } else if let Err(error) = Box::pin(collector.round()).await {
            collector.metrics.collection_failures.inc();
            tracing::info!(%error, "failed to delete staging objects; will retry");
        }
    }
}

#[derive(Clone, Debug)]
struct Collector {
    store: SharedStore,
    cold: ColdStorage,
    /// The first generation since the last restore.
    base: u64,
    interval: Duration,
    metrics: DisklessMetrics,
    /// Whether a missing state means that no staging object exists. A restored backup may be older than the first one.
    is_bucket_unused: bool,
}

impl Collector {
    async fn round(&mut self) -> Result<(), TierError> {
        let read = [keys::staging_state(), keys::cluster(), keys::backup()];
        let (_, found) = self.store.get_many(&read).await?;
        let [state, cluster, backup] = [0, 1, 2].map(|at| found.get(at).and_then(Option::as_ref));
        let cluster = cluster.and_then(|found| Cluster::decode(&found.value).ok());
        if (state.is_none() && self.is_bucket_unused) || !self.may_delete(cluster.as_ref()) {
            return Ok(());
        }
        if state.is_some() {
            // A round that fails keeps all objects for another interval, and the generation does not rise.
            self.metrics.pin_age.inc_by(self.interval.as_secs().cast_signed());
        }
        marker::check(&self.store, Purpose::Tier, Some(&self.cold)).await?;
        let generations = bucket::generations(&self.cold, &self.metrics).await?;
        if state.is_none() && generations.is_empty() {
            self.is_bucket_unused = true;
            return Ok(());
        }
        let stored = StoredState::read(state, self.base)?;
        if stored.state.pinned_base != self.base {
            restored::pin_ledgers(&self.store, &stored, self.base).await?;
        }
        let oldest = scan::drop_ended_pins(&self.store, pins::backed_up_to(backup)).await?;
        self.report(stored.state, oldest.as_ref());
        // Objects of a restore that this cluster's history lacks are out of the generation's reach.
        let is_reachable = |of: &u64| of >> RESTORE_SHIFT <= self.base >> RESTORE_SHIFT;
        let newest = generations.iter().copied().filter(is_reachable).max();
        let next = stored.state.next(oldest.map(|pin| pin.generation), newest);
        let next = StagingState { pinned_base: self.base, ..next };
        if next != stored.state
            && let TxnOutcome::Conflict { .. } = self.store.txn(stored.replace(next)).await?
        {
            return Ok(()); // another collector has done this round
        }
        bucket::delete_leftovers(&self.cold, next.lower_bound).await?;
        for generation in generations.into_iter().filter(|of| *of < next.lower_bound) {
            bucket::delete(&self.cold, generation, &self.metrics).await?;
        }
        Ok(())
    }

    /// After a restore nothing is deleted until an operator has confirmed that the bookies' ledgers are accounted for (G3).
    fn may_delete(&self, cluster: Option<&Cluster>) -> bool {
        cluster.is_some_and(|cluster| {
            cluster.generation_base_64() == self.base && cluster.confirmed == cluster.generation
        })
    }

    /// The generation rises in every round while there is a pin, so it measures the pin's age.
    fn report(&self, state: StagingState, oldest: Option<&OldestPin>) {
        let since = oldest.map_or(u64::MAX, |pin| pin.generation.max(self.base));
        let rounds = u32::try_from(state.oldest_accepted().saturating_sub(since));
        let age = self.interval.saturating_mul(rounds.unwrap_or(u32::MAX));
        self.metrics.pin_age.set(i64::try_from(age.as_secs()).unwrap_or(i64::MAX));
        if let Some(OldestPin { ledger, owner, .. }) = oldest.filter(|_| age >= PIN_AGE_WARNING) {
            let (topic, segment, age_s) = (owner.topic, owner.segment, age.as_secs());
            tracing::warn!(%ledger, topic, segment, age_s, "a ledger keeps staging objects from being deleted");
        }
    }
}
