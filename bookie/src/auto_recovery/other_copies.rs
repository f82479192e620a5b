//! Finds out whether other bookies have a bookie's entries, before it gives up its copies (D17, G2).

use std::collections::BTreeSet;

use futures::future::join_all;
use geminga_ledger::{LedgerMetadata, Versioned, bookie_rpc::SharedBookies, metadata::LedgerState};
use geminga_metadata::{SharedStore, StoreError};
use geminga_proto::ids::{EntryId, Incarnation, LedgerId, Slot};

use super::{AutoRecoveryConfig, plan, repair, scan, view::View};
use crate::gc_judge::has_left;

/// Those of `ledgers` that are Closed without naming `own`, and whose holders all show every entry of their slots (G2). `highest`
/// gives the last entry that `own` has. If that is beyond a ledger's end, the record may be from an older store.
pub(crate) async fn held_elsewhere(
    store: &SharedStore,
    bookies: &SharedBookies,
    own: Incarnation,
    ledgers: &[LedgerId],
    highest: impl Fn(LedgerId) -> Option<EntryId>,
) -> Result<Vec<LedgerId>, StoreError> {
    let found = scan::some(store, ledgers).await?;
    let mut checks = Vec::new();
    for ledger in found.iter().flatten() {
        let metadata = &ledger.value;
        if has_left(metadata, own) && highest(metadata.id) <= metadata.last() {
            checks.push(async move { is_whole(bookies, metadata).await.then_some(metadata.id) });
        }
    }
    Ok(join_all(checks).await.into_iter().flatten().collect())
}

async fn is_whole(bookies: &SharedBookies, metadata: &LedgerMetadata) -> bool {
    let (finals, timeout) = (plan::parts(metadata), AutoRecoveryConfig::default().rpc_timeout);
    let lists = repair::survey(bookies, timeout, metadata.id, &finals, |_| true).await;
    plan::plan(metadata.quorum, &finals, &lists, &BTreeSet::new()).is_complete()
}

/// The reason for `own` to keep its copies of the ledgers that `is_affected` selects. None if working bookies have every entry.
///
/// Only a bookie that is stopped or stalled may ask. So two that ask at once cannot rely on each other.
pub(crate) async fn reason_to_keep(
    store: &SharedStore,
    bookies: &SharedBookies,
    own: Incarnation,
    is_affected: impl Fn(LedgerId) -> bool,
) -> Result<Option<String>, StoreError> {
    let view = View::read(store).await?;
    if view.paused {
        return Ok(Some("auto-recovery is paused".to_owned()));
    }
    if !view.confirmed {
        return Ok(Some("a restore is not confirmed".to_owned()));
    }
    let mut affected: Vec<LedgerId> = Vec::new();
    let each = |ledger: &Versioned<LedgerMetadata>| {
        let LedgerMetadata { id, fragments, .. } = &ledger.value;
        if is_affected(*id) && fragments.iter().any(|fragment| fragment.names(own)) {
            affected.push(*id);
        }
    };
    if scan::all(store, each).await?.unreadable > 0 {
        return Ok(Some("the metadata of a ledger is damaged".to_owned()));
    }
    for some in affected.chunks(scan::LEDGERS_AT_ONCE) {
        let ledgers = scan::some(store, some).await?;
        let checks = ledgers.iter().flatten().map(async |ledger| {
            let is_copied = is_copied(bookies, &view, own, ledger).await;
            (!is_copied).then_some(ledger.value.id)
        });
        if let Some(LedgerId(id)) = join_all(checks).await.into_iter().flatten().next() {
            return Ok(Some(format!("no working bookie shows all its entries of ledger {id}")));
        }
    }
    // A bookie that has answered may have started in limbo since the view was read.
    let now = View::read(store).await?;
    let has_new_limbo = now.registered.iter().any(|(incarnation, found)| {
        let before = view.registered.get(incarnation);
        before.is_some_and(|before| before.available.limbo != found.available.limbo)
    });
    Ok(has_new_limbo.then(|| "another bookie has just lost data".to_owned()))
}

/// Whether another working bookie has each acknowledged entry that the ledger assigns to `own`.
async fn is_copied(
    bookies: &SharedBookies,
    view: &View,
    own: Incarnation,
    ledger: &Versioned<LedgerMetadata>,
) -> bool {
    let (metadata, timeout) = (&ledger.value, AutoRecoveryConfig::default().rpc_timeout);
    let is_peer = |holder: Incarnation| holder != own && view.is_working(holder);
    let is_open = matches!(metadata.state, LedgerState::Open | LedgerState::InRecovery(_));
    if is_open && metadata.last_fragment().names(own) {
        // The fragment's end is unknown. But each acknowledged entry is on a second bookie, which has it unless it is in limbo.
        let is_in_limbo = |holder: Incarnation| {
            let bound = view.registered.get(&holder).and_then(|found| found.available.limbo);
            bound.is_some_and(|bound| scan::is_in_limbo(ledger, holder, &bound))
        };
        let last = metadata.last_fragment();
        let others = last.holders().filter(|(_, holder)| *holder != own).count();
        // The registration of a bookie that has stopped lasts as long as its lease, so each must answer.
        let (first, slots) = (last.first_entry, last.slots.clone());
        let part = plan::Part { first, end: first.next(), nonce: last.nonce, slots };
        let is_sound = |holder: Incarnation| is_peer(holder) && !is_in_limbo(holder);
        let answers = repair::survey(bookies, timeout, metadata.id, &[part], is_sound).await;
        if metadata.quorum.ack() < 2 || answers.values().flatten().count() < others {
            return false;
        }
    }
    let finals = plan::parts(metadata);
    let lists = repair::survey(bookies, timeout, metadata.id, &finals, is_peer).await;
    finals.iter().enumerate().all(|(at, part)| {
        let Some(slot) = part.slots.iter().position(|holder| *holder == Some(own)) else {
            return true;
        };
        plan::without_source(metadata.quorum, (at, part), &lists, Slot(slot)).next().is_none()
    })
}
