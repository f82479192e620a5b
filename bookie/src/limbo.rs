//! Limbo (D8). Point reads of ledger keys show whether a ledger was created above the bound. A scan shows when no recovery can
//! depend on the bookie's lost entries any more.
//!
//! The bound is a revision, which has no meaning in a restored store. The bookie therefore records in the store that its limbo is
//! resolved. In a store restored with that record, every ledger in which the bookie may have lost entries is Closed.

use std::{
    io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use geminga_ledger::metadata::{LedgerMetadata, LedgerState};
use geminga_metadata::{Op, RangeRequest, StoreError, Txn, keys};
use geminga_proto::{ids::LedgerId, storage::v1 as wire};
use prost::Message;
use tokio::time::Instant;

use crate::{auto_recovery::is_settled, journal::format::Bound, state::BookieState};

/// The minimum pause between two checks. Checks take at most a tenth of the time.
const SETTLED_EVERY: Duration = Duration::from_secs(60);

/// Checks repeatedly until the limbo is settled. A bookie that has lost a disk also waits for its refill, since whoever sees it
/// settled may give up another bookie's copies (D17).
pub(crate) async fn run(shared: Arc<BookieState>, has_lost_disk: bool) -> io::Result<()> {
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
        if is_settled(&shared.store, own, bound, &mut open).await.unwrap_or(false)
            && record_settled(&shared, bound).await.is_ok()
            && (!has_lost_disk || is_nothing_listed(&shared).await)
        {
            tracing::info!(
                bookie_id = shared.config.id,
                "limbo is settled: no open ledger is older"
            );
            shared.limbo_settled.store(true, Ordering::Relaxed);
            shared.common.status_wake.notify_one();
            return Ok(());
        }
        took = begun.elapsed();
    }
}

async fn is_nothing_listed(shared: &BookieState) -> bool {
    let first = RangeRequest { prefix: keys::under_replicateds(), after: None, limit: 1, at: None };
    shared.store.range(first).await.is_ok_and(|page| page.items.is_empty())
}

fn encode(bound: Bound) -> Vec<u8> {
    wire::Bound { generation: bound.generation.into(), revision: bound.revision }.encode_to_vec()
}

/// The scan is valid only in the store that the bound's revision comes from.
async fn record_settled(shared: &BookieState, bound: Bound) -> Result<(), StoreError> {
    if bound.generation == shared.identity.generation {
        let put = Op::put(keys::settled_limbo(shared.identity.incarnation), encode(bound));
        shared.store.txn(Txn::new().then(put)).await?;
    }
    Ok(())
}

/// The result of a point read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Judged {
    /// The ledger's creation is known to be above or below the bound.
    Known,
    /// The key is absent, or its age cannot be determined. The ledger is in limbo for as long as that lasts.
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
    let bound = shared.core().ledgers.limbo();
    if let Some(bound) = bound.filter(|bound| bound.generation < shared.identity.generation) {
        return judge_restored(shared, ledger, bound, deadline).await;
    }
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

/// Decides limbo for a ledger of the bound's generation, in a store of a later generation. If the limbo was settled, a ledger that
/// the store lacks or has not closed is newer than the damage, or had no entries here.
async fn judge_restored(
    shared: &BookieState,
    ledger: LedgerId,
    bound: Bound,
    deadline: Instant,
) -> Judged {
    // A restore writes keys in key order, so all ledgers exist before the record does.
    let keys = [keys::settled_limbo(shared.identity.incarnation), keys::ledger(ledger)];
    let Ok(Ok((_, found))) = tokio::time::timeout_at(deadline, shared.store.get_many(&keys)).await
    else {
        return Judged::Unreadable;
    };
    let [settled, stored] = [0, 1].map(|at| found.get(at).and_then(Option::as_ref));
    if settled.is_none_or(|settled| settled.value != encode(bound)) {
        return Judged::Absent;
    }
    let is_newer = stored.map(LedgerMetadata::from_key_value).is_none_or(|stored| {
        stored.is_ok_and(|stored| {
            matches!(stored.value.state, LedgerState::Open | LedgerState::InRecovery(_))
        })
    });
    shared.core().ledgers.judge(ledger, bound.revision + i64::from(is_newer));
    Judged::Known
}
