//! Limbo (D8): point reads of ledger keys tell whether a ledger was created above the bound; a scan tells when nobody waits any more for
//! what the bookie lost.

use std::{
    io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use geminga_ledger::metadata::{LedgerMetadata, LedgerState};
use geminga_metadata::keys;
use geminga_proto::ids::LedgerId;
use tokio::time::Instant;

use crate::{auto_recovery::is_settled, state::BookieState};

/// Pause between two looks, at least; they take a tenth of the time at most.
const SETTLED_EVERY: Duration = Duration::from_secs(60);

/// Looks whether the limbo is settled, until it is.
pub(crate) async fn run(shared: Arc<BookieState>) -> io::Result<()> {
    let cancelled = shared.tasks.token();
    let (mut took, own) = (Duration::ZERO, shared.identity.incarnation);
    let mut open = Vec::new();
    loop {
        let Some(bound) = shared.core().ledgers.limbo() else { return Ok(()) };
        let pause = SETTLED_EVERY.max(10 * took);
        if cancelled.run_until_cancelled(tokio::time::sleep(pause)).await.is_none() {
            return Ok(());
        }
        let begun = Instant::now();
        if is_settled(&shared.store, own, bound, &mut open).await.unwrap_or(false) {
            tracing::info!(
                bookie_id = shared.config.id,
                "limbo is settled: no open ledger is older"
            );
            shared.limbo_settled.store(true, Ordering::Relaxed);
            shared.status_wake.notify_one();
            return Ok(());
        }
        took = begun.elapsed();
    }
}

/// What a point read said.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Judged {
    /// It is known on which side of the bound the ledger is.
    Known,
    /// The key is absent: as long as that is so the ledger is in limbo.
    Absent,
    /// The key could not be read.
    Unreadable,
}

/// Reads the ledger's key linearizably and tells the core when it was created.
pub(crate) async fn judge(
    shared: &Arc<BookieState>,
    ledger: LedgerId,
    deadline: Instant,
) -> Judged {
    let key = keys::ledger(ledger);
    match tokio::time::timeout_at(deadline, shared.store.get(&key)).await {
        Ok(Ok((_, Some(found)))) => {
            let created = found.create_revision.0;
            let deleted = LedgerMetadata::from_key_value(&found)
                .is_ok_and(|ledger| matches!(ledger.value.state, LedgerState::Deleted { .. }));
            if deleted && crate::gc::drop_deleted(shared, ledger, deadline).await {
                return Judged::Known;
            }
            shared.core().ledgers.judge(ledger, created);
            Judged::Known
        }
        Ok(Ok((_, None))) => Judged::Absent,
        Ok(Err(_)) | Err(_) => Judged::Unreadable,
    }
}
