//! Keeps every ledger at its full number of copies (A1-A4), and lets bookies go (DC1).
//!
//! ```text
//! auditor (one, elected)      view.rs    who is registered, lost, revoked, draining
//!                             absences.rs, drain.rs   what follows from it (pure)
//!                             scan.rs    all ledgers at one revision, seldom: for a beginning, and for proofs
//!                             news.rs    their changes since then; picture.rs has both
//!                             candidates.rs (pure), listing.rs   who needs another holder -> underreplicated/
//!                             forget.rs  records of deleted ledgers go
//! replicator (every bookie)   plan.rs    which slots lack what (pure)
//!                             repair.rs  survey, copy, swap one slot, survey again, unlist
//! ```
//! Auto-recovery runs in the process of a bookie, but reaches every bookie, its own too, through the ledger client's interface.
//! Locks and the election only save work. Two auditors or replicators at once do no harm, because every change of a ledger
//! compares what was read (A2).

mod absences;
mod auditor;
mod candidates;
mod config;
mod copy;
mod drain;
mod forget;
mod listing;
mod news;
mod picture;
mod plan;
mod repair;
mod replicator;
mod scan;
mod view;

use geminga_ledger::{
    LedgerClient, LedgerMetadata, Versioned, bookie_rpc::SharedBookies, ensemble::LimboBound,
};
use geminga_metadata::{Election, LeaseKeeper, Revision, SharedStore, StoreError};
use geminga_proto::{
    ids::{Incarnation, LedgerId},
    storage::v1 as wire,
};
use geminga_runtime::{clock::SharedClock, random::Random, tasks::Tasks};
use prost::Message;

pub use self::config::AutoRecoveryConfig;
use crate::{journal::format::Bound, metrics::AutoRecoveryMetrics};

/// What auto-recovery is made of.
#[derive(Clone, Debug)]
pub struct AutoRecoveryParts {
    pub store: SharedStore,
    /// Recovers ledgers that nobody owns (A3).
    pub client: LedgerClient,
    /// The way to all bookies; the same as the client's.
    pub bookies: SharedBookies,
    pub clock: SharedClock,
    pub random: Random,
    /// Owner of the auto-recovery tasks: they end with it.
    pub tasks: Tasks,
    /// Election and locks live under this lease: that of the bookie's registration.
    pub keeper: LeaseKeeper,
    /// The bookie this process runs.
    pub bookie_id: String,
    /// A uuid of this process: what an earlier process won in the election is not its own.
    pub instance: [u8; 16],
    pub config: AutoRecoveryConfig,
    pub metrics: AutoRecoveryMetrics,
}

/// The role in the election.
const AUDITOR: &str = "auditor";

impl AutoRecoveryParts {
    /// Starts auditor and replicator as tasks of `tasks`; they end with that owner.
    pub fn start(self) {
        let election = Election::start(
            self.store.clone(),
            AUDITOR,
            &self.bookie_id,
            self.instance,
            self.keeper.clone(),
            &self.tasks,
        );
        let auditor = auditor::Auditor::new(self.clone(), election);
        let replicator = replicator::Replicator::new(self.clone());
        self.tasks.spawn("auditor", auditor.run());
        self.tasks.spawn("replicator", replicator.run());
    }
}

/// Whether every ledger that names this incarnation and was created below its bound is Closed: then nobody's recovery waits for what a
/// bookie in limbo cannot tell (D8). It stays so, since the incarnation gets no slot of older ledgers.
///
/// `open` keeps some that were not Closed for the next call: while one of them stays so, no others are read.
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

/// What a wish's `blocked` begins with while its drain has not started; that long the bookie stays in service (DC1).
pub const WAITS: &str = "waits: ";

/// Whether a bookie with this value of `draining/bookies/<id>` leaves service: its drain neither waits nor is done.
pub(crate) fn is_draining(value: &[u8]) -> bool {
    wire::Draining::decode(value).is_ok_and(|wish| in_progress(&wish))
}

fn in_progress(wish: &wire::Draining) -> bool {
    wish.proof_revision == 0 && !wish.blocked.starts_with(WAITS)
}
