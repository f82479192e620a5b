//! The replicator: goes through the listed ledgers and repairs them (A2-A4). Each bookie repairs one at a time, under a lock that
//! only avoids duplicate work.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use geminga_ledger::metadata::LedgerMetadata;
use geminga_metadata::{
    Compare, Op, RangeRequest, Revision, StoreError, Txn, TxnOutcome,
    keys::{self, ParsedKey},
};
use geminga_proto::ids::{Epoch, LedgerId};
use tokio::time::{Instant, sleep};

use super::{
    AutoRecoveryParts,
    repair::{Bookies, Repaired, repair},
    view::View,
};
use crate::throttle::Throttle;

/// Listed ledgers per page. The cluster view is reread for each page.
const PAGE: usize = 100;
/// The longest pause before a ledger is retried.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The maximum number of listed ledgers for which state is kept.
const REMEMBERED_MAX: usize = 100_000;

/// State of the replicator's task. It may be lost with the process.
pub(crate) struct Replicator {
    parts: AutoRecoveryParts,
    throttle: Throttle,
    /// For each ledger that is not Closed, the time since which its bundle has been seen unclaimed (A3).
    unclaimed: BTreeMap<LedgerId, Instant>,
    /// Ledgers with entries that no peer returned at this bookie's last attempt (A4). The alarm is logged once.
    alarmed: BTreeSet<LedgerId>,
    /// Ledgers that could not be repaired, and are skipped for a while.
    later: BTreeMap<LedgerId, Later>,
}

/// The time of a ledger's next retry, and the pause before it, which doubles each time.
#[derive(Clone, Copy)]
struct Later {
    at: Instant,
    pause: Duration,
}

impl Replicator {
    pub(crate) fn new(parts: AutoRecoveryParts) -> Self {
        let throttle = Throttle::new(parts.config.bytes_per_second);
        Self {
            parts,
            throttle,
            unclaimed: BTreeMap::new(),
            alarmed: BTreeSet::new(),
            later: BTreeMap::new(),
        }
    }

    /// Checks for work at each interval, until cancelled.
    pub(crate) async fn run(mut self) {
        let cancelled = self.parts.tasks.token();
        while cancelled
            .run_until_cancelled(sleep(self.parts.config.repair_interval))
            .await
            .is_some()
        {
            if let Some(Err(error)) = cancelled.run_until_cancelled(self.walk()).await {
                tracing::debug!(%error, "replication ended early");
            }
        }
    }

    /// One pass over all listed ledgers, page by page. Pages are shuffled, so that bookies rarely contend for the same ledger.
    async fn walk(&mut self) -> Result<(), StoreError> {
        let (mut after, mut listed) = (None, BTreeSet::new());
        loop {
            let view = View::read(&self.parts.store).await?;
            let prefix = keys::under_replicateds();
            let request = RangeRequest { prefix, after: after.take(), limit: PAGE, at: None };
            let page = self.parts.store.range(request).await?;
            let mut ledgers: Vec<_> = page
                .items
                .iter()
                .filter_map(|item| match keys::parse(&item.key) {
                    Some(ParsedKey::UnderReplicated(ledger)) => Some(ledger),
                    _ => None,
                })
                .collect();
            listed.extend(ledgers.iter().copied());
            let now = Instant::now();
            ledgers.retain(|ledger| self.later.get(ledger).is_none_or(|later| later.at <= now));
            self.parts.metrics.listed.set(listed.len() as i64);
            if view.paused {
                return Ok(());
            }
            let bookies = Bookies { condemned: view.condemned(), candidates: view.candidates() };
            self.parts.random.shuffle(&mut ledgers);
            for ledger in ledgers {
                let done = match self.locked(ledger, &bookies, view.bundles).await {
                    Ok(done) => done,
                    Err(error) => {
                        tracing::info!(ledger_id = ledger.0, %error, "ledger repair failed; will retry");
                        false
                    }
                };
                self.note(ledger, done);
            }
            after = page.items.last().map(|last| last.key.clone());
            if !page.more || after.is_none() || listed.len() >= REMEMBERED_MAX {
                break;
            }
        }
        self.unclaimed.retain(|ledger, _| listed.contains(ledger));
        self.alarmed.retain(|ledger| listed.contains(ledger));
        self.later.retain(|ledger, _| listed.contains(ledger));
        self.parts.metrics.unreadable.set(self.alarmed.len() as i64);
        Ok(())
    }

    /// Backs off from an unfinished ledger, because each attempt sends LIST to every holder.
    fn note(&mut self, ledger: LedgerId, done: bool) {
        if done {
            self.later.remove(&ledger);
            return;
        }
        let first = self.parts.config.repair_interval;
        let pause = self.later.get(&ledger).map_or(first, |later| later.pause * 2);
        let pause = pause.min(PAUSE_MAX.max(first));
        self.later.insert(ledger, Later { at: Instant::now() + pause, pause });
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
        let key = keys::replication_lock(ledger);
        let ours = Compare::ModRevision(key.clone(), lock);
        self.parts.store.txn(Txn::new().when(ours).then(Op::Delete(key))).await?;
        result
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
