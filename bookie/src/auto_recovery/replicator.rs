//! The replicator: repairs this bookie's share of the listed ledgers (A2-A4). Each bookie repairs one at a time, under a lock that
//! only avoids duplicate work. While no repair is under way, the auditor's replicator moves copies off nodes that have two (A5).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use geminga_ledger::{ensemble::Available, metadata::LedgerMetadata};
use geminga_metadata::{
    Compare, Listing, Listings, Op, Revision, StoreError, Txn, TxnOutcome, keys,
};
use geminga_proto::ids::{Epoch, LedgerId};
use geminga_runtime::backoff::Backoff;
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    AutoRecoveryParts,
    relocate::{list, relocate},
    repair::{Bookies, Repaired, repair},
    shares::Share,
    spreading::OfferedMoves,
    view::View,
};
use crate::throttle::Throttle;

/// A second bookie works on a ledger that has been listed for this many intervals.
const TAKEOVER_INTERVALS: u32 = 3;
/// The longest pause before a ledger is retried.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A ledger that waits for absent bookies is retried after this many more intervals, even if no bookie has changed.
const ABSENCE_INTERVALS: u32 = 60;
/// The pause after a move.
const MOVE_PAUSE: Duration = Duration::from_millis(50);
/// The pause after a ledger's failed move doubles, from one scan interval up to this many.
const MOVE_RETRY_INTERVALS: u32 = 10;
/// Listed ledgers stop holding up moves when none has come or gone for this many scan intervals.
const STUCK_INTERVALS: u32 = 10;

/// State of the replicator's task. It may be lost with the process.
pub(crate) struct Replicator {
    parts: AutoRecoveryParts,
    listings: Listings,
    /// The bookies as of the last pass that found a listing.
    view: View,
    throttle: Throttle,
    /// The earliest start of the next attempt.
    free_at: Instant,
    /// For each ledger that is not Closed, the time since which its bundle has been seen unclaimed (A3).
    unclaimed: BTreeMap<LedgerId, Instant>,
    /// Ledgers with entries that no peer returned at this bookie's last attempt (A4). The alarm is logged once.
    alarmed: BTreeSet<LedgerId>,
    /// Ledgers that could not be repaired, and are skipped for a while.
    later: BTreeMap<LedgerId, Later>,
    /// Ledgers whose last attempt could only wait for absent holders to return or to be declared lost.
    waiting: BTreeSet<LedgerId>,
    moves: OfferedMoves,
    /// Ledgers that could not be moved, and are skipped for a while.
    unmoved: BTreeMap<LedgerId, Later>,
    /// The ledger whose lock a failed move may have left behind. That lock would keep other bookies from repairing it.
    maybe_locked: Option<LedgerId>,
    /// The ledger whose move failed, and may have left a new holder unchecked. It stays locked until it is listed.
    unchecked: Option<LedgerId>,
    /// The number of listings and the time of the newest, which show any change, and the time since which they are the same.
    backlog: ((usize, Option<Instant>), Instant),
}

/// The time of a ledger's next retry, and the number of its retries so far.
#[derive(Clone, Copy)]
struct Later {
    at: Instant,
    retries: u32,
}

impl Replicator {
    pub(crate) fn new(parts: AutoRecoveryParts, listings: Listings, moves: OfferedMoves) -> Self {
        let throttle = Throttle::new(parts.config.bytes_per_second);
        Self {
            parts,
            listings,
            view: View::default(),
            throttle,
            free_at: Instant::now(),
            unclaimed: BTreeMap::new(),
            alarmed: BTreeSet::new(),
            later: BTreeMap::new(),
            waiting: BTreeSet::new(),
            moves,
            unmoved: BTreeMap::new(),
            maybe_locked: None,
            unchecked: None,
            backlog: ((0, None), Instant::now()),
        }
    }

    /// Checks for work at each interval, until cancelled.
    pub(crate) async fn run(mut self) {
        let cancelled = self.parts.tasks.token();
        let interval = self.parts.config.repair_interval;
        let mut next = Instant::now() + interval;
        while cancelled.run_until_cancelled(sleep_until(next)).await.is_some() {
            next = Instant::now() + interval;
            if let Some(Err(error)) = cancelled.run_until_cancelled(self.pass(next)).await {
                tracing::debug!(%error, "replication ended early");
            }
            cancelled.run_until_cancelled(self.move_copies(next)).await;
        }
    }

    /// Carries out offered moves until `until`, unless ledgers are being repaired.
    async fn move_copies(&mut self, until: Instant) {
        let first_pause = self.parts.config.scan_interval;
        let longest_pause = first_pause * MOVE_RETRY_INTERVALS;
        // A ledger that has been due for this long is no longer offered.
        self.unmoved.retain(|_, later| Instant::now() < later.at + longest_pause);
        let may_move = !self.is_repair_under_way();
        while self.release_leftover().await.is_ok()
            && may_move
            && Instant::now() < until
            && let Some((ledger, bookies)) = self.moves.take()
        {
            let later = self.unmoved.get(&ledger).copied();
            if later.is_some_and(|later| Instant::now() < later.at) || self.listings.has(ledger) {
                continue;
            }
            let moved = self.move_locked(ledger, &bookies).await.inspect_err(|error| {
                self.maybe_locked = Some(ledger);
                tracing::info!(ledger_id = ledger.0, %error, "moving a copy failed; will retry");
            });
            if moved.unwrap_or(false) {
                self.unmoved.remove(&ledger);
            } else {
                let retries = later.map_or(0, |later| later.retries.saturating_add(1));
                let pause = Backoff::new(first_pause, longest_pause).nth_pause(retries);
                self.unmoved.insert(ledger, Later { at: Instant::now() + pause, retries });
            }
            sleep(MOVE_PAUSE).await;
        }
    }

    /// Whether ledgers are listed, and one has lately been listed or repaired by any bookie. Others may stay listed for ever (A4).
    fn is_repair_under_way(&mut self) -> bool {
        let listed = self.listings.all();
        let summary = (listed.len(), listed.iter().map(|listing| listing.since).max());
        if summary != self.backlog.0 {
            self.backlog = (summary, Instant::now());
        }
        let stuck_after = self.parts.config.scan_interval * STUCK_INTERVALS;
        !listed.is_empty() && self.backlog.1.elapsed() < stuck_after
    }

    /// Lists and then unlocks the ledger of a failed move.
    async fn release_leftover(&mut self) -> Result<(), StoreError> {
        if let Some(ledger) = self.unchecked {
            list(&self.parts, ledger, "a move has failed").await?;
            self.unchecked = None;
        }
        if let Some(ledger) = self.maybe_locked
            && let Some(lock) = self.lock(ledger).await?
        {
            self.unlock(ledger, lock).await?;
        }
        self.maybe_locked = None;
        Ok(())
    }

    /// True if a copy of the ledger has moved.
    async fn move_locked(
        &mut self,
        ledger: LedgerId,
        bookies: &[Available],
    ) -> Result<bool, StoreError> {
        let Some(lock) = self.lock(ledger).await? else { return Ok(false) };
        let result = relocate(&self.parts, &mut self.throttle, ledger, lock, bookies).await;
        let has_moved = result.inspect_err(|_| self.unchecked = Some(ledger))?;
        self.unlock(ledger, lock).await?;
        Ok(has_moved)
    }

    /// Works on the ledgers that are due. It stops at `until`, after one attempt at least, so that the next pass sees new
    /// listings and losses.
    async fn pass(&mut self, until: Instant) -> Result<(), StoreError> {
        let listed = self.listings.all();
        self.parts.metrics.listed.set(listed.len() as i64);
        if !listed.is_empty() {
            let view = self.view.refreshed(&self.parts.store).await?;
            if !view.has_same_bookies(&self.view) {
                self.waiting.clear();
            }
            self.view = view;
        }
        let Some(share) = Share::of(&self.parts.bookie_id, &self.view.ids) else {
            // Not registered, as far as the view knows.
            self.view = View::default();
            self.alarmed.clear();
            self.parts.metrics.unreadable.set(0);
            return Ok(());
        };
        let (due, bundles) = (self.due(&listed, share), self.view.bundles);
        let bookies =
            Bookies { condemned: self.view.condemned(), candidates: self.view.candidates() };
        for ledger in due {
            sleep_until(self.free_at).await;
            if !self.listings.has(ledger) {
                continue; // another bookie has repaired it
            }
            self.free_at = Instant::now() + share.pause();
            self.waiting.remove(&ledger);
            let done = match self.locked(ledger, &bookies, bundles).await {
                Ok(done) => done,
                Err(error) => {
                    tracing::info!(ledger_id = ledger.0, %error, "ledger repair failed; will retry");
                    false
                }
            };
            self.note(ledger, done);
            self.parts.metrics.unreadable.set(self.alarmed.len() as i64);
            if Instant::now() >= until {
                break;
            }
        }
        Ok(())
    }

    /// The ledgers to work on, in order: new ones, this bookie's own first, then the retries that have waited longest. Ties are
    /// shuffled, so that bookies rarely contend for a ledger. Forgets the ledgers that are no longer in this bookie's share.
    fn due(&mut self, listed: &[Listing], share: Share) -> Vec<LedgerId> {
        let (now, wait) = (Instant::now(), self.parts.config.repair_interval * TAKEOVER_INTERVALS);
        let ranked = |listing: &Listing| {
            let age = now.saturating_duration_since(listing.since);
            Some((listing.ledger, share.rank(listing.ledger, age, wait)?))
        };
        let ranks: BTreeMap<LedgerId, u64> = listed.iter().filter_map(ranked).collect();
        self.unclaimed.retain(|ledger, _| ranks.contains_key(ledger));
        self.alarmed.retain(|ledger| ranks.contains_key(ledger));
        self.later.retain(|ledger, _| ranks.contains_key(ledger));
        self.waiting.retain(|ledger| ranks.contains_key(ledger));
        self.parts.metrics.unreadable.set(self.alarmed.len() as i64);
        let absence = self.parts.config.repair_interval * ABSENCE_INTERVALS;
        let retry_at = |ledger: &LedgerId| {
            let at = self.later.get(ledger)?.at;
            Some(if self.waiting.contains(ledger) { at + absence } else { at })
        };
        let mut due: Vec<_> = ranks.keys().copied().collect();
        due.retain(|ledger| !self.view.paused && retry_at(ledger).is_none_or(|at| at <= now));
        self.parts.random.shuffle(&mut due);
        due.sort_by_cached_key(|ledger| (retry_at(ledger), ranks[ledger]));
        due
    }

    /// Backs off from an unfinished ledger, because each attempt sends LIST to every holder.
    fn note(&mut self, ledger: LedgerId, done: bool) {
        if done {
            self.later.remove(&ledger);
            return;
        }
        let first = self.parts.config.repair_interval;
        let retries = self.later.get(&ledger).map_or(0, |later| later.retries.saturating_add(1));
        let pause = Backoff::new(first, PAUSE_MAX.max(first)).nth_pause(retries);
        self.later.insert(ledger, Later { at: Instant::now() + pause, retries });
    }

    /// Works on a ledger under its lock, unless another bookie does. True if nothing is left to be done for it.
    async fn locked(
        &mut self,
        ledger: LedgerId,
        bookies: &Bookies,
        bundles: u32,
    ) -> Result<bool, StoreError> {
        let Some(lock) = self.lock(ledger).await? else { return Ok(false) };
        let result = self.one(ledger, bookies, bundles).await;
        self.unlock(ledger, lock).await?;
        result
    }

    async fn unlock(&self, ledger: LedgerId, lock: Revision) -> Result<(), StoreError> {
        let key = keys::replication_lock(ledger);
        let ours = Compare::ModRevision(key.clone(), lock);
        self.parts.store.txn(Txn::new().when(ours).then(Op::Delete(key))).await.map(drop)
    }

    /// Takes a ledger's lock and returns its revision, or none if another bookie holds it. A lock under this process's own lease,
    /// left by an unanswered attempt or a failed unlock, is adopted, because it would otherwise last as long as the process.
    async fn lock(&self, ledger: LedgerId) -> Result<Option<Revision>, StoreError> {
        let lease = self.parts.keeper.current();
        if lease.is_none() {
            return Ok(None);
        }
        let key = keys::replication_lock(ledger);
        let value = self.parts.bookie_id.clone().into_bytes().into();
        let put = Op::Put { key: key.clone(), value, lease };
        let txn = Txn::new().when(Compare::Absent(key)).then(put);
        match self.parts.store.txn(txn).await? {
            TxnOutcome::Done(revision) => Ok(Some(revision)),
            TxnOutcome::Conflict { found, .. } => {
                let found = found.into_iter().flatten().find(|found| found.lease == lease);
                Ok(found.map(|found| found.mod_revision))
            }
        }
    }

    async fn one(
        &mut self,
        ledger: LedgerId,
        bookies: &Bookies,
        bundles: u32,
    ) -> Result<bool, StoreError> {
        let repaired = repair(&self.parts, &mut self.throttle, ledger, bookies).await?;
        if !matches!(repaired, Repaired::Short { lost: 1.. }) {
            self.alarmed.remove(&ledger);
        }
        match repaired {
            Repaired::Whole => {
                tracing::info!(ledger_id = ledger.0, "ledger is fully replicated again");
                Ok(true)
            }
            Repaired::Gone => Ok(true),
            Repaired::Open(metadata) => {
                self.close_if_unclaimed(&metadata, bundles).await?;
                Ok(false)
            }
            Repaired::Unanswered(holders) => {
                if !holders.iter().any(|holder| self.view.is_working(*holder)) {
                    self.waiting.insert(ledger);
                }
                Ok(false)
            }
            Repaired::Short { lost: 0 } => {
                // Final fragments that wait for a bookie must not prevent an ownerless ledger from being closed (A3).
                let (_, found) = self.parts.store.get(&keys::ledger(ledger)).await?;
                let metadata = found.and_then(|f| LedgerMetadata::from_key_value(&f).ok());
                if let Some(found) = metadata.filter(|found| !found.value.is_closed()) {
                    self.close_if_unclaimed(&found.value, bundles).await?;
                }
                Ok(false)
            }
            Repaired::Short { lost } => {
                if self.alarmed.insert(ledger) {
                    tracing::error!(
                        ledger_id = ledger.0,
                        entries = lost,
                        "no bookie can return some entries: the ledger stays under-replicated"
                    );
                }
                Ok(false)
            }
        }
    }

    /// Recovers a ledger whose bundle has had no live claim for long enough, which fences and closes it. A ledger whose bundle is
    /// claimed is left to its owner, which reads the same listing and registrations (A3).
    async fn close_if_unclaimed(
        &mut self,
        metadata: &LedgerMetadata,
        bundles: u32,
    ) -> Result<(), StoreError> {
        let claim = keys::owner(metadata.owner.segment.bundle(bundles));
        if self.parts.store.get(&claim).await?.1.is_some() {
            self.unclaimed.remove(&metadata.id);
            return Ok(());
        }
        let since = *self.unclaimed.entry(metadata.id).or_insert_with(Instant::now);
        if since.elapsed() < self.parts.config.unclaimed_for {
            return Ok(());
        }
        // Restart the unclaimed timer before the next attempt, since an owner may have come and gone in between.
        self.unclaimed.remove(&metadata.id);
        match self.parts.client.recover_and_close(metadata.id, Epoch(0)).await {
            Ok(closed) => {
                tracing::info!(
                    ledger_id = closed.id.0,
                    "ledger without an owner is closed for repair"
                );
            }
            Err(error) => {
                tracing::info!(ledger_id = metadata.id.0, %error, "ledger recovery failed; will retry");
            }
        }
        Ok(())
    }
}
