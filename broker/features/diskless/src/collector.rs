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

use std::{sync::Arc, time::Duration};

use geminga_core::context::SharedContext;
use geminga_managed_ledger::{
    ColdStorage, TierError,
    marker::{self, Purpose},
    staging::OldPin,
};
use geminga_metadata::{Cluster, SharedStore, TxnOutcome, keys};
use geminga_proto::ids::{SegmentId, TopicId};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use self::scan::OldestPin;
use crate::{
    metrics::DisklessMetrics,
    pins::{self, StagingState, StoredState},
};

/// The broker at which this segment would be placed collects.
const CLAIM: SegmentId = SegmentId { topic: TopicId(0), segment: 0 };
/// A pin of this age is logged in every round, and `geminga doctor` shows it.
const PIN_AGE_WARNING: Duration = Duration::from_secs(3_600);
/// The high bits of a generation hold the number of restores (DL4).
const RESTORE_SHIFT: u32 = 56;

/// The collector's finding for `geminga doctor`.
pub(crate) type SharedOldPin = Arc<Mutex<Option<OldPin>>>;

/// Starts this broker's collector, if it has an object store.
pub(crate) fn start(core: &SharedContext, metrics: DisklessMetrics, old_pin: SharedOldPin) {
    let Some(cold) = core.ownership.managed().cold_storage().cloned() else { return };
    let (store, interval) =
        (core.catalog.store().clone(), core.config.diskless.generation_interval);
    let base = core.catalog.cluster().generation_base_64();
    let collector = Collector {
        store,
        cold,
        base,
        interval,
        metrics,
        is_bucket_unused: base == 0,
        oldest: None,
        old_pin,
    };
    core.tasks.spawn("staging collector", run(core.clone(), collector));
}

async fn run(core: SharedContext, mut collector: Collector) {
    loop {
        sleep(collector.interval).await;
        if !core.ownership.is_placed_here(CLAIM) {
            collector.oldest = None;
            collector.report();
        } else if let Err(error) = Box::pin(collector.round()).await {
            collector.metrics.collection_failures.inc();
            tracing::info!(%error, "failed to delete staging objects; will retry");
        }
        let old_pin = *collector.old_pin.lock();
        if let Some(OldPin { ledger, segment, age }) = old_pin {
            let cache = &core.metadata_cache;
            let name = cache.with_topic(segment.topic.visible(), |topic| topic.name.to_string());
            let topic = name.unwrap_or_else(|| segment.topic.0.to_string());
            let (segment, age_s) = (segment.segment, age.as_secs());
            tracing::warn!(%ledger, topic, segment, age_s, "a ledger keeps staging objects from being deleted: run `geminga doctor`");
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
    /// The result of the last scan of the pins.
    oldest: Option<DatedPin>,
    old_pin: SharedOldPin,
}

/// A pin, and the age that it had at a known time.
#[derive(Clone, Debug)]
struct DatedPin {
    pin: OldestPin,
    age_then: Duration,
    then: Instant,
}

impl DatedPin {
    fn age(&self) -> Duration {
        self.age_then.saturating_add(self.then.elapsed())
    }
}

impl Collector {
    async fn round(&mut self) -> Result<(), TierError> {
        let result = Box::pin(self.collect()).await;
        self.report();
        result
    }

    async fn collect(&mut self) -> Result<(), TierError> {
        let read = [keys::staging_state(), keys::cluster(), keys::backup()];
        let (_, found) = self.store.get_many(&read).await?;
        let [state, cluster, backup] = [0, 1, 2].map(|at| found.get(at).and_then(Option::as_ref));
        let cluster = cluster.and_then(|found| Cluster::decode(&found.value).ok());
        if (state.is_none() && self.is_bucket_unused) || !self.may_delete(cluster.as_ref()) {
            return Ok(());
        }
        if state.is_none() && self.generations().await?.is_empty() {
            self.is_bucket_unused = true;
            return Ok(());
        }
        let stored = StoredState::read(state, self.base)?;
        if stored.state.pinned_base != self.base {
            restored::pin_ledgers(&self.store, &stored, self.base).await?;
        }
        let oldest = scan::drop_ended_pins(&self.store, pins::backed_up_to(backup)).await?;
        self.oldest = oldest.clone().map(|pin| self.dated(pin, stored.state));
        // The object store comes after the scan, so that the oldest pin is known while that store fails.
        let generations = self.generations().await?;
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

    /// The generations that have objects in the cluster's store.
    async fn generations(&self) -> Result<Vec<u64>, TierError> {
        marker::check(&self.store, Purpose::Tier, Some(&self.cold)).await?;
        Ok(bucket::generations(&self.cold, &self.metrics).await?)
    }

    /// After a restore nothing is deleted until an operator has confirmed that the bookies' ledgers are accounted for (G3).
    fn may_delete(&self, cluster: Option<&Cluster>) -> bool {
        cluster.is_some_and(|cluster| {
            cluster.generation_base_64() == self.base && cluster.confirmed == cluster.generation
        })
    }

    /// No time is stored with a pin. The generation rises in every round that succeeds while there is a pin, so it gives the least age.
    fn dated(&self, pin: OldestPin, state: StagingState) -> DatedPin {
        let rounds = state.oldest_accepted().saturating_sub(pin.generation.max(self.base));
        let least = self.interval.saturating_mul(u32::try_from(rounds).unwrap_or(u32::MAX));
        let known = self.oldest.as_ref().filter(|known| known.pin.generation == pin.generation);
        let age_then = known.map_or(least, |known| known.age().max(least));
        DatedPin { pin, age_then, then: Instant::now() }
    }

    fn report(&self) {
        let age = self.oldest.as_ref().map_or(Duration::ZERO, DatedPin::age);
        self.metrics.pin_age.set(i64::try_from(age.as_secs()).unwrap_or(i64::MAX));
        let old = self.oldest.as_ref().filter(|_| age >= PIN_AGE_WARNING);
        *self.old_pin.lock() = old.map(|DatedPin { pin, .. }| {
            let segment = SegmentId { topic: TopicId(pin.owner.topic), segment: pin.owner.segment };
            OldPin { ledger: pin.ledger, segment, age }
        });
    }
}
