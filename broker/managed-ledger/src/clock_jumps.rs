//! Stores the jumps forward of this broker's clock in the key `clock`, so that they outlast the process and reach the next owner.

use std::{sync::atomic::Ordering, time::Duration};

use geminga_metadata::{Compare, Op, SharedStore, StoreError, Txn, TxnOutcome, keys};
use geminga_proto::Feature;
use geminga_runtime::boxed;
use tokio::time::{sleep, timeout};

use crate::{moment::Jump, resources::Resources};

/// A crash within this time after a jump loses it.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The longest wait for the store.
const STORE_WITHIN: Duration = Duration::from_secs(2);

/// Stores each jump that the clock is followed through, and retries until that succeeds or the doubt is over.
pub(crate) async fn run(resources: &Resources) {
    loop {
        sleep(CHECK_EVERY).await;
        let reading = resources.time.reading();
        let doubt_ms = reading.now_ms - reading.earliest_now_ms();
        resources.metrics.clock_doubt.set((doubt_ms / 1_000).cast_signed());
        if let Some(jump) = resources.time.followed_jump()
            && let Err(error) = store(resources, jump).await
        {
            tracing::debug!(%error, "failed to store a jump of the clock; will retry");
        }
    }
}

/// Also stores a jump that the publish times still ignore, because the next owner may go by the new time.
pub(crate) async fn hand_over(resources: &Resources) {
    if let Some(jump) = resources.time.shown_jump()
        && let Err(error) = store(resources, jump).await
    {
        tracing::warn!(%error, gained_ms = jump.gained_ms, "failed to store a jump of the clock: the next owner may expire messages early");
    }
}

#[boxed]
async fn store(resources: &Resources, jump: Jump) -> Result<(), StoreError> {
    if resources.feature_level.load(Ordering::Relaxed) < Feature::ClockJumps.level() {
        return Ok(());
    }
    let once = async {
        let mut stored = resources.stored_jump.lock().await;
        let (own, round) = (stored.map(|(own, _)| own), resources.time.stamp_round());
        if !stored.is_some_and(|(own, then)| own.covers(jump, round != then)) {
            merge(&resources.store, jump, own).await?;
            *stored = Some((jump.merged_after(own, own), round));
            tracing::info!(gained_ms = jump.gained_ms, "jump of the clock stored for all brokers");
        }
        Ok(())
    };
    let late = |_| Err(StoreError::Unknown("no answer in time".to_owned()));
    timeout(STORE_WITHIN, once).await.unwrap_or_else(late)
}

/// An attempt without an answer may be repeated, since a merge only adds doubt.
async fn merge(store: &SharedStore, jump: Jump, own: Option<Jump>) -> Result<(), StoreError> {
    loop {
        let (_, found) = store.get(&keys::clock()).await?;
        let stored = found.as_ref().and_then(|found| Jump::decode(&found.value));
        let merged = jump.merged_after(own, stored);
        let unchanged = match found {
            Some(found) => Compare::ModRevision(found.key, found.mod_revision),
            None => Compare::Absent(keys::clock()),
        };
        let txn = Txn::new().when(unchanged).then(Op::put(keys::clock(), merged.encode()));
        if let TxnOutcome::Done(_) = store.txn(txn).await? {
            return Ok(());
        }
    }
}
