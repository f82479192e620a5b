//! Detects a rollback of the metadata store that undid only changes which the change counter did not cover yet (G6).
//!
//! A writer sends entries only to bookies that the ledger's record names. So the entries on this bookie are evidence of that
//! record, and they are durable before any receipt. A ledger is *unconfirmed* from its first plain add until this bookie has saved
//! a count that is newer than the record. Until then the bookie checks the record every second. After a start, the unconfirmed
//! ledgers are those written since the last checkpoint, and those that were unconfirmed at that checkpoint.

use std::{
    io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::BufMut;
use geminga_ledger::{LedgerMetadata, LedgerState};
use geminga_metadata::{Cluster, Compare, RetiredIds, StoreError, StoreState, keys};
use geminga_proto::{
    Feature,
    ids::{EntryId, Incarnation, LedgerId, generation_base_64},
};
use geminga_runtime::disk::Disk;

use crate::{
    small_file::{self, Found},
    state::BookieState,
    store_changes,
};

/// Ledger ids, and a checksum.
const NAME: &str = "store-unconfirmed";
const LOOK_EVERY: Duration = Duration::from_secs(1);
const LEDGERS_PER_READ: usize = 100;

/// The unconfirmed ledgers, each with its local LAC. Empty if changes are not counted, as in a standalone.
fn unconfirmed(shared: &BookieState) -> Vec<(LedgerId, Option<EntryId>)> {
    let is_counted = shared.changes_seen.load(Ordering::Relaxed) > 0
        && shared.feature_level.load(Ordering::Relaxed) >= Feature::ConfirmedChanges.level();
    let first = generation_base_64(shared.identity.generation);
    shared.core().ledgers.unconfirmed(|ledger| is_counted && ledger.0 >= first)
}

/// Saves the unconfirmed ledgers, before a checkpoint hides which ledgers were written recently. Blocking.
pub(crate) fn save(shared: &BookieState) -> io::Result<()> {
    let mut bytes = Vec::new();
    unconfirmed(shared).iter().for_each(|(ledger, _)| bytes.put_u64_le(ledger.0));
    if bytes.is_empty() {
        return Ok(()); // an older list costs one check after a start
    }
    small_file::write(&*shared.disk, NAME, &bytes)
}

/// The saved unconfirmed ledgers, or none if the file is damaged. Blocking.
pub(crate) fn saved(disk: &dyn Disk) -> io::Result<Vec<LedgerId>> {
    let Found::Whole(bytes) = small_file::read::<Vec<u8>>(disk, NAME)? else {
        return Ok(Vec::new());
    };
    let ids = bytes.as_chunks().0;
    Ok(ids.iter().map(|id| LedgerId(u64::from_le_bytes(*id))).collect())
}

/// Checks the unconfirmed ledgers until cancelled.
pub(crate) async fn run(shared: Arc<BookieState>) -> io::Result<()> {
    let keep_looking = async {
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            if let Err(error) = is_rolled_back(&shared).await {
                tracing::debug!(%error, "new ledgers are not confirmed yet");
            }
        }
    };
    shared.tasks.token().run_until_cancelled(keep_looking).await;
    Ok(())
}

/// Compares the unconfirmed ledgers with the store. Marks a store that is older, and confirms the ledgers that the change counter
/// covers.
pub(crate) async fn is_rolled_back(shared: &Arc<BookieState>) -> Result<bool, StoreError> {
    let (store, counter, ledgers) = (&*shared.store, &shared.counter, unconfirmed(shared));
    if ledgers.is_empty() {
        return Ok(false);
    }
    let count = match counter.verify(store, shared.changes_seen.load(Ordering::Relaxed)).await? {
        StoreState::Current(count) => count,
        other => return Ok(other == StoreState::RolledBack),
    };
    let covered_below = store_changes::save(shared, count.value).await.then_some(count.raised_at);
    for some in ledgers.chunks(LEDGERS_PER_READ) {
        let records = some.iter().map(|(ledger, _)| keys::ledger(*ledger));
        let keys: Vec<_> = records.chain([RetiredIds::key(), keys::cluster()]).collect();
        let mut found = store.get_many(&keys).await?.1;
        // A restore writes its own ledgers before their records, and retires their ids at its end.
        let cluster = found.pop().flatten().and_then(|found| Cluster::decode(&found.value).ok());
        if cluster.is_none_or(|cluster| cluster.restoring) {
            return Ok(false);
        }
        let retired = RetiredIds::new(found.pop().flatten()).highest();
        for (&(ledger, lac), record) in some.iter().zip(found) {
            let evidence = match record {
                None if ledger > retired => Compare::Absent(keys::ledger(ledger)),
                Some(record) if lacks_slot(&record.value, shared.identity.incarnation, lac) => {
                    Compare::ModRevision(record.key, record.mod_revision)
                }
                Some(record) if covered_below.flatten() <= Some(record.mod_revision) => continue,
                _ => {
                    shared.core().ledgers.confirm(ledger);
                    continue;
                }
            };
            counter.mark_rolled_back(store, evidence).await?;
            tracing::error!(
                ledger = ledger.0,
                "the metadata store has lost a change of this ledger"
            );
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the record lacks the ensemble change that added this bookie. A bookie that was replaced, or has copies of earlier
/// fragments, knows no LAC within the last fragment (EC3, A3).
fn lacks_slot(record: &[u8], own: Incarnation, lac: Option<EntryId>) -> bool {
    LedgerMetadata::decode(record).is_ok_and(|ledger| {
        let last = ledger.fragments.last().filter(|_| ledger.state == LedgerState::Open);
        last.is_some_and(|last| !last.names(own) && lac >= Some(last.first_entry))
    })
}
