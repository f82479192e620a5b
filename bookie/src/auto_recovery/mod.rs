//! Auto-recovery: keeps every ledger fully replicated (A1-A4) and spread over nodes (A5), and decommissions bookies (DC1).
//!
//! ```text
//! auditor (one, elected)      view.rs    bookies that are registered, lost, revoked or draining
//!                             absences.rs, drain.rs   decisions based on the view (pure)
//!                             scan.rs    all ledgers at one revision; rare: at the start, and for evidence
//!                             news.rs    ledger changes since the scan; picture.rs combines both
//!                             candidates.rs (pure), listing.rs   ledgers that need a replacement -> underreplicated/
//!                             misplaced.rs (pure), spreading.rs   ledgers with two copies on one node -> a count, and moves
//!                             forget.rs  removes the records of deleted ledgers
//! replicator (every bookie)   shares.rs  which listed ledgers are this bookie's, and how often it may start a repair (pure)
//!                             plan.rs    finds the missing entries of each slot (pure)
//!                             repair.rs  survey, copy, swap one slot, survey again, unlist
//!                             relocate.rs  the same for a move that the auditor of its own process offers
//! ```
//! Auto-recovery runs in a bookie's process, but reaches every bookie, including its own, through the ledger client's interface.
//! Locks and the election only avoid duplicate work. Two auditors or replicators at once are harmless, because every ledger change
//! is a CAS on what was read (A2).

mod absences;
mod auditor;
mod candidates;
mod config;
mod copy;
mod drain;
mod forget;
mod listing;
mod misplaced;
mod news;
mod other_copies;
mod picture;
mod plan;
mod relocate;
mod repair;
mod replicator;
mod scan;
mod shares;
mod spreading;
mod view;

use std::collections::BTreeMap;

use geminga_ledger::{
    LedgerClient, LedgerMetadata, Versioned, bookie_rpc::SharedBookies, ensemble::LimboBound,
};
use geminga_metadata::{Election, LeaseKeeper, Listings, Revision, SharedStore, StoreError};
use geminga_proto::{
    ids::{EntryId, Incarnation, LedgerId},
    storage::v1 as wire,
};
use geminga_runtime::{clock::SharedClock, random::Random, tasks::Tasks};
use prost::Message;

pub(crate) use self::other_copies::{held_elsewhere, reason_to_keep};
pub use self::{config::AutoRecoveryConfig, spreading::MisplacedCount};
use crate::{journal::format::Bound, metrics::AutoRecoveryMetrics};

/// The dependencies and settings of auto-recovery.
#[derive(Clone, Debug)]
pub struct AutoRecoveryParts {
    pub store: SharedStore,
    /// Recovers ledgers that have no owner (A3).
    pub client: LedgerClient,
    /// The connections to all bookies, shared with the client.
    pub bookies: SharedBookies,
    pub clock: SharedClock,
    pub random: Random,
    /// Owner of the auto-recovery tasks: they end with it.
    pub tasks: Tasks,
    /// The lease of the bookie's registration, which also holds the election key and the locks.
    pub keeper: LeaseKeeper,
    /// The id of the bookie that this process runs.
    pub bookie_id: String,
    /// The uuid of this process, so that it does not inherit an election that an earlier process won.
    pub instance: [u8; 16],
    pub config: AutoRecoveryConfig,
    pub metrics: AutoRecoveryMetrics,
}

/// The role in the election.
const AUDITOR: &str = "auditor";

impl AutoRecoveryParts {
    /// Starts auditor and replicator as tasks of `tasks`; they end with that owner.
    pub fn start(self) {
        self.start_counting(MisplacedCount::default());
    }

    /// As [`Self::start`], for a bookie that publishes `misplaced` in its registration (A5).
    pub fn start_counting(self, misplaced: MisplacedCount) {
        let election = Election::start(
            self.store.clone(),
            AUDITOR,
            &self.bookie_id,
            self.instance,
            self.keeper.clone(),
            &self.tasks,
        );
        let moves = spreading::OfferedMoves::default();
        let spreading = spreading::Spreading::new(misplaced, moves.clone());
        let auditor = auditor::Auditor::new(self.clone(), election, spreading);
        let listings = Listings::default();
        let replicator = replicator::Replicator::new(self.clone(), listings.clone(), moves);
        let (cancelled, store) = (self.tasks.token(), self.store.clone());
        self.tasks.spawn("listings", async move {
            cancelled.run_until_cancelled(listings.follow(store)).await;
        });
        self.tasks.spawn("auditor", auditor.run());
        self.tasks.spawn("replicator", replicator.run());
    }
}

/// Whether every ledger that names this incarnation and was created below its bound is Closed. Then no recovery waits for an answer
/// that a bookie in limbo cannot give (D8). The result stays true, since the incarnation gets no slots of older ledgers.
///
/// `open` carries some ledgers that were not Closed over to the next call. While one of them is still not Closed, no others are
/// read.
pub(crate) async fn is_settled(
    store: &SharedStore,
    incarnation: Incarnation,
    bound: Bound,
    open: &mut Vec<LedgerId>,
) -> Result<bool, StoreError> {
    let bound =
        LimboBound { generation: bound.generation.into(), revision: Revision(bound.revision) };
    let is_open = |ledger: &Versioned<LedgerMetadata>| {
        !ledger.value.is_closed() && scan::is_in_limbo(ledger, incarnation, &bound)
    };
    if scan::some(store, open).await?.iter().flatten().any(is_open) {
        return Ok(false);
    }
    open.clear();
    let each = |ledger: &Versioned<LedgerMetadata>| {
        if is_open(ledger) {
            open.truncate(scan::LEDGERS_AT_ONCE - 1); // with the newest, which tends to close last
            open.push(ledger.value.id);
        }
    };
    let scan = scan::all(store, each).await?;
    Ok(scan.unreadable == 0 && open.is_empty())
}

/// The ledgers that assign one of the given entries to this incarnation, and those whose metadata cannot be found. No replicator
/// would copy the other entries.
pub(crate) async fn assigned_ledgers(
    store: &SharedStore,
    incarnation: Incarnation,
    entries: &BTreeMap<LedgerId, Vec<EntryId>>,
) -> Result<Vec<LedgerId>, StoreError> {
    let (all, mut assigned): (Vec<LedgerId>, _) = (entries.keys().copied().collect(), Vec::new());
    for some in all.chunks(scan::LEDGERS_AT_ONCE) {
        for (ledger, found) in some.iter().zip(scan::some(store, some).await?) {
            if found.is_none_or(|found| {
                entries[ledger].iter().any(|entry| plan::assigns(&found.value, *entry, incarnation))
            }) {
                assigned.push(*ledger);
            }
        }
    }
    Ok(assigned)
}

/// Lists ledgers for repair (A1).
pub(crate) async fn list_ledgers(
    store: &SharedStore,
    clock: &SharedClock,
    ledgers: &[LedgerId],
    reason: &str,
) -> Result<u64, StoreError> {
    let pause = AutoRecoveryConfig::default().listing_pause;
    listing::list(store, clock, ledgers, reason, pause).await
}

/// The prefix of a drain request's `blocked` field while the drain has not started. Until it starts, the bookie stays in service
/// (DC1).
pub const WAITS: &str = "waits: ";

/// Whether a bookie with this value of `draining/bookies/<id>` is leaving service: its drain is neither waiting nor done.
pub(crate) fn is_draining(value: &[u8]) -> bool {
    wire::Draining::decode(value).is_ok_and(|wish| in_progress(&wish))
}

fn in_progress(wish: &wire::Draining) -> bool {
    wish.proof_revision == 0 && !wish.blocked.starts_with(WAITS)
}
