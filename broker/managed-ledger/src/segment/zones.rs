//! Rolls open ledgers that span fewer zones, or fewer nodes, than a new one would (A3).
//!
//! While a zone is down its slots are filled from the others. If a zone with two of three slots is lost next, the ledger cannot
//! be fenced, and entries that only that zone acknowledged are gone. A closed ledger has a copy in the other zone. The same holds
//! for nodes.

use std::sync::Arc;

use geminga_ledger::ensemble::{
    Available,
    zones::{has_failure_domains, is_too_narrow},
};
use geminga_metadata::StoreError;
use geminga_runtime::boxed;

use super::{Command, ManagedLedger, lane::Lane};
use crate::ManagedLedgers;

impl ManagedLedgers {
    /// Asks these segments to roll the open ledgers that could span more zones or nodes. The caller repeats it periodically.
    ///
    /// # Errors
    /// [`StoreError`].
    #[boxed]
    pub async fn spread_over_zones(&self, segments: &[&ManagedLedger]) -> Result<(), StoreError> {
        if segments.is_empty() {
            return Ok(());
        }
        let available = Arc::new(self.0.client.available().await?);
        if has_failure_domains(&available) {
            for segment in segments {
                let command = Command::Spread(Arc::clone(&available));
                let _asked_again_later = segment.commands.try_send(command);
            }
        }
        Ok(())
    }
}

pub(super) fn spread<T>(lane: &mut Lane<T>, available: &[Available]) {
    let Some(ledger) = lane.writer().map(|writer| writer.metadata().value) else { return };
    if is_too_narrow(ledger.quorum, &ledger.last_fragment().slots, available) {
        tracing::info!(ledger_id = ledger.id.0, "rolling a ledger to span more zones or nodes");
        lane.want_roll();
    }
}
