//! Pins the ledgers that a restore has found on the bookies, since its backup lacks the newer pins (DL4).

use geminga_managed_ledger::list::{List, Listed, ListedState, Stage};
use geminga_metadata::{SharedStore, StoreError, TXN_OPS_MAX, TxnOutcome, keys};

use super::scan::Pages;
use crate::pins::{StoredState, put_pin};

/// Gives every ledger from before `base` that may hold references a pin at the backup's lower bound, which no lost pin was below.
pub(super) async fn pin_ledgers(
    store: &SharedStore,
    stored: &StoredState,
    base: u64,
) -> Result<(), StoreError> {
    let mut pages = Pages::of(store, keys::segment_lists());
    while let Some(page) = pages.next().await? {
        let mut pins = Vec::new();
        for found in page {
            let list = List::decode(&found.value)
                .map_err(|error| StoreError::Refused(format!("{}: {error}", found.key)))?;
            let rows = list.data.iter().filter(|row| row.id.0 < base && may_hold_references(row));
            pins.extend(rows.map(|row| put_pin(row.id, stored.state.lower_bound)));
        }
        for pins in pins.chunks(TXN_OPS_MAX) {
            let mut txn = stored.unchanged();
            txn.changes.extend_from_slice(pins);
            if let TxnOutcome::Conflict { .. } = store.txn(txn).await? {
                return Err(StoreError::Unavailable("another collector is at work".to_owned()));
            }
        }
    }
    Ok(())
}

fn may_hold_references(row: &Listed) -> bool {
    let is_on_bookies = row.stage() != Some(Stage::LedgerDeleted);
    row.state != ListedState::Closed || (row.staged_bytes() > 0 && is_on_bookies)
}
