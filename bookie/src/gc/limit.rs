//! Limits what one pass drops without a record of deletion (G2).
//!
//! Moves may take a third of a bookie's ledgers at once (A5), and in the store that looks like a rollback. Only the other bookies
//! can show the difference.

use std::{collections::BTreeSet, sync::Weak, time::Duration};

use geminga_metadata::StoreError;
use geminga_proto::ids::LedgerId;
use tokio::time::Instant;

use crate::{
    auto_recovery::held_elsewhere,
    gc_judge::{Memory, Verdict, is_modest},
    state::BookieState,
};

/// Ledgers whose holders are asked at the same time.
const SURVEYS_AT_ONCE: usize = 8;
/// A pass starts no more surveys after this time.
const SURVEYS_FOR: Duration = Duration::from_secs(10);

/// Those of the `ripe` ledgers that this pass may drop. Raises the alarm if too many are in doubt.
pub(super) async fn permitted(
    shared: &BookieState,
    ripe: Vec<(LedgerId, Verdict)>,
    share_max: f64,
    memory: &mut Memory,
) -> Result<Vec<(LedgerId, Verdict)>, StoreError> {
    let mut doubtful: BTreeSet<LedgerId> = ripe.iter().map(|(ledger, _)| *ledger).collect();
    if excess(shared, &doubtful, share_max).is_none() {
        return Ok(ripe);
    }
    let moved = ripe.iter().filter(|(_, verdict)| *verdict == Verdict::MovedAway);
    let mut moved: Vec<LedgerId> = moved.map(|(ledger, _)| *ledger).collect();
    moved.sort_by_key(|ledger| (Some(*ledger) <= memory.surveyed, *ledger));
    let (shown, unasked) = survey(shared, &moved, memory).await?;
    doubtful.retain(|ledger| !shown.contains(ledger));
    if excess(shared, &doubtful, share_max).is_none() {
        return Ok(ripe);
    }
    // While surveys succeed, the ledgers that wait for theirs are kept, but are no reason for an alarm.
    if !shown.is_empty() {
        for ledger in unasked {
            doubtful.remove(ledger);
        }
    }
    if let Some(bytes) = excess(shared, &doubtful, share_max) {
        shared.metrics.gc_refused.inc();
        tracing::error!(
            bookie_id = shared.config.id,
            ledgers = doubtful.len(),
            bytes,
            "gc stops: too much of what is stored would be dropped at once"
        );
    }
    Ok(shown.into_iter().map(|ledger| (ledger, Verdict::MovedAway)).collect())
}

/// The bytes of these ledgers, if they are too large a share of the disk's ledgers or bytes.
fn excess(shared: &BookieState, ledgers: &BTreeSet<LedgerId>, share_max: f64) -> Option<u64> {
    if ledgers.is_empty() {
        return None;
    }
    let core = shared.core();
    let add = |sum: (usize, u64), ledger: LedgerId| (sum.0 + 1, sum.1 + core.ledgers.bytes(ledger));
    let going = ledgers.iter().copied().fold((0, 0), add);
    (!is_modest(going, core.ledgers.ids().fold((0, 0), add), share_max)).then_some(going.1)
}

/// Asks the holders of the first ledgers. Returns the ledgers that they hold in full, and those that are left for later passes.
async fn survey<'a>(
    shared: &BookieState,
    moved: &'a [LedgerId],
    memory: &mut Memory,
) -> Result<(BTreeSet<LedgerId>, &'a [LedgerId]), StoreError> {
    let (mut shown, mut asked) = (BTreeSet::new(), 0);
    let Some(peers) = shared.common.peers.get().and_then(Weak::upgrade) else {
        return Ok((shown, moved));
    };
    let (own, until) = (shared.identity.incarnation, Instant::now() + SURVEYS_FOR);
    for some in moved[..moved.len().min(shared.config.gc_surveys_max)].chunks(SURVEYS_AT_ONCE) {
        let highest = |ledger| shared.core().ledgers.highest(ledger);
        shown.extend(held_elsewhere(&shared.store, &peers, own, some, highest).await?);
        asked += some.len();
        memory.surveyed = some.last().copied();
        if Instant::now() >= until {
            break;
        }
    }
    Ok((shown, &moved[asked..]))
}
