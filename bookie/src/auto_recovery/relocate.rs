//! Moves copies of a fully replicated ledger off a node that has two (A5).
//!
//! ```text
//! read ledger -> a better holder? -> LIST shows every copy -> copy, all durable -> CAS of the one slot -> LIST again
//! ```
//! The ledger is not listed, because it lacks nothing at any moment. Its lock takes the listing's place: the target's GC keeps the
//! copies while the lock exists, and the CAS compares the lock's creation (G1).

use std::collections::BTreeSet;

use geminga_ledger::{
    LedgerMetadata,
    bookie_rpc::EntrySet,
    ensemble::{Available, LedgerAge, zones::better_holder},
};
use geminga_metadata::{Revision, StoreError, keys};
use geminga_proto::ids::{LedgerId, Slot};

use super::{
    AutoRecoveryParts,
    copy::{Copied, Copy, copy},
    listing,
    plan::{self, Lists, Part, Plan, Task},
    repair::{Done, survey, swap},
    scan,
};
use crate::throttle::Throttle;

/// Moves one copy of each final fragment that this improves, under the lock that was created at `lock`. True if a copy has moved.
///
/// # Errors
/// [`StoreError`]; each slot has its old or its new holder. A new one may be unchecked, so the caller must [`list`] the ledger
/// before it gives up the lock.
pub(crate) async fn relocate(
    parts: &AutoRecoveryParts,
    throttle: &mut Throttle,
    id: LedgerId,
    lock: Revision,
    bookies: &[Available],
) -> Result<bool, StoreError> {
    let Some(mut ledger) = scan::some(&parts.store, &[id]).await?.pop().flatten() else {
        return Ok(false);
    };
    let (metadata, age) = (ledger.value.clone(), LedgerAge::new(id, Some(ledger.create_revision)));
    let finals = plan::parts(&metadata);
    let better = |(at, part): (usize, &Part)| {
        let (slot, to) = better_holder(metadata.quorum, &part.slots, bookies, age, &parts.random)?;
        Some((Task { part: at, slot: Slot(slot), holder: part.slots[slot], replace: true }, to))
    };
    let moves: Vec<_> = finals.iter().enumerate().filter_map(better).collect();
    if moves.is_empty() {
        return Ok(false);
    }
    let (lists, lacking) = check(parts, &metadata).await;
    if !lacking.tasks.is_empty() {
        list(parts, id, "a copy was found short before a move").await?;
    }
    if !lacking.is_complete() {
        return Ok(false);
    }
    let (guard, held) = ((keys::replication_lock(id), lock), &EntrySet::default());
    let (mut may_have_moved, mut has_moved) = (false, false);
    for (task, to) in moves {
        let part = &finals[task.part];
        let source = (task.part, part);
        let work =
            Copy { metadata: &metadata, part: source, slot: task.slot, lists: &lists, held, to };
        let copied = copy(parts, throttle, work).await;
        if copied != Copied::All {
            tracing::info!(
                ledger_id = id.0,
                incarnation = to.0,
                ?copied,
                "cannot move a copy; will retry"
            );
            break;
        }
        may_have_moved = true; // whatever the CAS returns, an unanswered attempt may have committed
        if !matches!(swap(parts, &mut ledger, &guard, part, task, to).await?, Done::Yes) {
            break;
        }
        tracing::info!(ledger_id = id.0, incarnation = to.0, "copy was moved to another node");
        parts.metrics.moved.inc();
        has_moved = true;
    }
    // A target that lost data before the CAS was not yet named when the auditor looked for its ledgers (D8).
    if may_have_moved
        && let Some(now) = scan::some(&parts.store, &[id]).await?.pop().flatten()
        && !check(parts, &now.value).await.1.is_complete()
    {
        list(parts, id, "a copy was not shown complete after a move").await?;
    }
    Ok(has_moved)
}

/// The holders' entries of all final fragments, and what they lack.
async fn check(parts: &AutoRecoveryParts, metadata: &LedgerMetadata) -> (Lists, Plan) {
    let finals = plan::parts(metadata);
    let lists =
        survey(&parts.bookies, parts.config.rpc_timeout, metadata.id, &finals, |_| true).await;
    let plan = plan::plan(metadata.quorum, &finals, &lists, &BTreeSet::new());
    (lists, plan)
}

/// Lists the ledger, so that a repair checks and completes its copies (A2).
pub(super) async fn list(
    parts: &AutoRecoveryParts,
    id: LedgerId,
    reason: &str,
) -> Result<(), StoreError> {
    let AutoRecoveryParts { store, clock, config, metrics, .. } = parts;
    let listed = listing::list(store, clock, &[id], reason, config.listing_pause).await?;
    metrics.listed_by_audit.inc_by(listed);
    Ok(())
}
