//! Removes the records of deleted ledgers a day after their deletion, so that the metadata store holds only existing ledgers (MD4),
//! and retires their ids.

use std::{collections::BTreeSet, time::Duration};

use geminga_ledger::metadata::{LedgerMetadata, LedgerState, Versioned};
use geminga_metadata::{
    Compare, Op, RetiredIds, Revision, SharedStore, StoreError, Txn, TxnOutcome, keys,
};
use geminga_proto::ids::{Incarnation, LedgerId};
use tokio::time::Instant;

use super::scan::{self, LEDGERS_AT_ONCE};

/// A record is removed after this multiple of the usual delay, even if a bookie that it names is still absent.
const AWAY_TIMES: u64 = 30;

/// The record of a deleted ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Record {
    ledger: LedgerId,
    revision: Revision,
    /// The deletion time, or 0 if the deleter did not record it.
    at_ms: u64,
    /// Whether a bookie that the record names is offline, and may return with the ledger.
    is_awaited: bool,
}

impl Record {
    /// The ledger's record, if it was deleted.
    fn of(ledger: &Versioned<LedgerMetadata>, away: &BTreeSet<Incarnation>) -> Option<Self> {
        let LedgerState::Deleted { at_ms, .. } = ledger.value.state else { return None };
        let is_awaited = ledger
            .value
            .fragments
            .iter()
            .flat_map(|fragment| fragment.slots.iter().flatten())
            .any(|incarnation| away.contains(incarnation));
        let (ledger, revision) = (ledger.value.id, ledger.mod_revision);
        Some(Self { ledger, revision, at_ms, is_awaited })
    }
}

/// An earlier scan. The ledgers that it found deleted have been deleted at least since then.
#[derive(Clone, Copy, Debug)]
struct Scanned {
    revision: Revision,
    at: Instant,
}

/// Remembered scans, for records that do not say when the ledger was deleted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scans {
    older: Scanned,
    newer: Scanned,
}

impl Scans {
    /// Adds this scan to the earlier ones. Only some scans are remembered.
    pub(crate) fn with(before: Option<Self>, revision: Revision, after: Duration) -> Self {
        let now = Scanned { revision, at: Instant::now() };
        match before {
            None => Self { older: now, newer: now },
            Some(scans) if scans.newer.at.elapsed() < after => scans,
            Some(scans) => Self { older: scans.newer, newer: now },
        }
    }
}

/// The time from which the record is no longer needed, or none if only a later scan can tell. A wrong clock only removes the record
/// early or late, and a bookie that finds a key absent waits longer (G1).
fn due_ms(record: &Record, scans: &Scans, after: Duration) -> Option<u64> {
    let after = match record.is_awaited {
        true => after.saturating_mul(AWAY_TIMES as u32),
        false => after,
    };
    match record.at_ms {
        0 => (record.revision <= scans.older.revision && scans.older.at.elapsed() >= after)
            .then_some(0),
        at_ms => Some(at_ms.saturating_add(after.as_millis() as u64)),
    }
}

fn is_over(record: &Record, scans: &Scans, now_ms: u64, after: Duration) -> bool {
    due_ms(record, scans, after).is_some_and(|due_ms| due_ms <= now_ms)
}

/// The records to be removed next, ordered by due time. Each is read again before it is removed (MD2).
#[derive(Debug)]
pub(crate) struct Dues {
    pub(crate) scans: Scans,
    /// Incarnations that are absent and may come back.
    pub(crate) away: BTreeSet<Incarnation>,
    after: Duration,
    kept: BTreeSet<(u64, LedgerId)>,
    kept_max: usize,
    /// The earliest due time among the records that exceeded the capacity.
    beyond_ms: u64,
}

impl Dues {
    pub(crate) fn new(
        scans: Scans,
        away: BTreeSet<Incarnation>,
        after: Duration,
        kept_max: usize,
    ) -> Self {
        Self { scans, away, after, kept: BTreeSet::new(), kept_max, beyond_ms: u64::MAX }
    }

    /// Remembers the ledger if it was deleted.
    pub(crate) fn note(&mut self, ledger: &Versioned<LedgerMetadata>) {
        if let Some(record) = Record::of(ledger, &self.away) {
            self.keep(&record);
        }
    }

    fn keep(&mut self, record: &Record) {
        self.kept.extend(due_ms(record, &self.scans, self.after).map(|due| (due, record.ledger)));
        if self.kept.len() > self.kept_max
            && let Some((due_ms, _)) = self.kept.pop_last()
        {
            self.beyond_ms = self.beyond_ms.min(due_ms);
        }
    }

    /// Whether a record is due for removal that only a scan can find.
    pub(crate) fn wants_more(&self, now_ms: u64) -> bool {
        self.beyond_ms <= now_ms
    }

    /// Removes some due records, on condition that neither they nor the cluster's record have changed (G3). Returns the number
    /// removed, or none if nothing more can be done now.
    pub(crate) async fn remove_some(
        &mut self,
        store: &SharedStore,
        cluster: Revision,
        now_ms: u64,
    ) -> Result<Option<u64>, StoreError> {
        let due = self.kept.range(..=(now_ms, LedgerId(u64::MAX))).take(LEDGERS_AT_ONCE);
        let mut ledgers: Vec<LedgerId> = due.map(|(_, ledger)| *ledger).collect();
        let taken = ledgers.len();
        if taken == 0 {
            return Ok(None);
        }
        // A ledger may be due twice, and a transaction may change a key only once.
        ledgers.sort_unstable();
        ledgers.dedup();
        let found = scan::some(store, &ledgers).await?;
        let (over, later): (Vec<Record>, Vec<Record>) = found
            .iter()
            .flatten()
            .filter_map(|ledger| Record::of(ledger, &self.away))
            .partition(|record| is_over(record, &self.scans, now_ms, self.after));
        let mut txn = Txn::new().when(Compare::ModRevision(keys::cluster(), cluster));
        if let Some(highest) = over.last() {
            let retired = RetiredIds::new(store.get(&RetiredIds::key()).await?.1);
            txn = txn.and(retired.retire(highest.ledger));
        }
        for record in &over {
            let key = keys::ledger(record.ledger);
            txn =
                txn.when(Compare::ModRevision(key.clone(), record.revision)).then(Op::Delete(key));
        }
        // A late removal is harmless, because ledger ids are never reused (MD3).
        if !over.is_empty() && !matches!(store.txn(txn).await?, TxnOutcome::Done(_)) {
            return Ok(None);
        }
        for _ in 0..taken {
            self.kept.pop_first();
        }
        later.iter().for_each(|record| self.keep(record));
        Ok(Some(over.len() as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_record_goes_after_its_time_and_later_while_a_bookie_is_away() {
        const DAY: Duration = Duration::from_secs(86_400);
        let record = |at_ms, is_awaited| Record {
            ledger: LedgerId(1),
            revision: Revision(5),
            at_ms,
            is_awaited,
        };
        let mut scans = Scans::with(None, Revision(4), DAY);
        let over =
            |record: Record, days: u64| is_over(&record, &scans, 1_000 + days * 86_400_000, DAY);
        assert_eq!((over(record(1_000, false), 0), over(record(1_000, false), 1)), (false, true));
        assert_eq!((over(record(1_000, true), 29), over(record(1_000, true), 30)), (false, true));
        assert!(!over(record(1 << 50, false), 9), "a clock that was ahead");
        // A record from the first release has no deletion time.
        assert!(!over(record(0, false), 9));
        for days in 0..3 {
            assert!(!is_over(&record(0, false), &scans, 0, DAY), "{days}");
            scans = Scans::with(Some(scans), Revision(5 + days), DAY);
            tokio::time::sleep(DAY).await;
        }
        assert!(is_over(&record(0, false), &scans, 0, DAY), "two scans found it, a day apart");
    }
}
