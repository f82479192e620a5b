//! Finds out whether other bookies have a bookie's entries, before it gives up its copies (D17).

use futures::future::join_all;
use geminga_ledger::{LedgerMetadata, Versioned, bookie_rpc::SharedBookies, metadata::LedgerState};
use geminga_metadata::{SharedStore, StoreError};
use geminga_proto::ids::{Incarnation, LedgerId, Slot};

use super::{AutoRecoveryConfig, plan, repair, scan, view::View};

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
    Ok(None)
}

/// Whether another working bookie has each acknowledged entry that the ledger assigns to `own`.
async fn is_copied(
    bookies: &SharedBookies,
    view: &View,
    own: Incarnation,
    ledger: &Versioned<LedgerMetadata>,
) -> bool {
    let metadata = &ledger.value;
    let is_peer = |holder: Incarnation| holder != own && view.is_working(holder);
    let is_open = matches!(metadata.state, LedgerState::Open | LedgerState::InRecovery(_));
    if is_open && metadata.last_fragment().names(own) {
        // The fragment's end is unknown. But each acknowledged entry is on a second bookie, which has it unless it is in limbo.
        let is_in_limbo = |holder: Incarnation| {
            let bound = view.registered.get(&holder).and_then(|found| found.available.limbo);
            bound.is_some_and(|bound| scan::is_in_limbo(ledger, holder, &bound))
        };
        let mut others = metadata.last_fragment().holders().filter(|(_, holder)| *holder != own);
        if metadata.quorum.ack() < 2
            || !others.all(|(_, holder)| is_peer(holder) && !is_in_limbo(holder))
        {
            return false;
        }
    }
    let (finals, timeout) = (plan::parts(metadata), AutoRecoveryConfig::default().rpc_timeout);
    let lists = repair::survey(bookies, timeout, metadata.id, &finals, is_peer).await;
    finals.iter().enumerate().all(|(at, part)| {
        let Some(slot) = part.slots.iter().position(|holder| *holder == Some(own)) else {
            return true;
        };
        let mut entries = part.assigned(metadata.quorum, Slot(slot));
        entries.all(|entry| !plan::sources(metadata.quorum, (at, part), &lists, entry).is_empty())
    })
}
