//! The outcomes of ended transactions, for readers: from the abort index, or else from a scan of the log for the marker (TX11).
//!
//! A scan notes the outcome of every transaction that it passes, so it serves a reader's next batches too. A cancelled read leaves
//! its progress to the next.

use std::collections::{BTreeMap, VecDeque};

use geminga_ledger::bookie_rpc::EntryRange;
use geminga_proto::{
    ids::{EntryId, LedgerId, Offset},
    storage::v1::{DedupSnapshot, EntryHeader, dedup_snapshot, entry_header::control::Kind},
    txn::{TxnId, TxnOutcome},
};
use geminga_runtime::boxed;

use super::{SCAN_BYTES, View, index::Around, undecodable};
use crate::{
    entry_header::{self, HeaderError},
    error::ReadError,
    types::StoredBatch,
};

/// The scans that a segment keeps, for readers at different offsets.
const SCANS_MAX: usize = 8;
/// The transactions that one scan tracks. Later batches need a scan of their own.
const TRACKED_MAX: usize = 16_384;
/// The size of a scan's first read. Each further read is twice as large.
const FIRST_READ_BYTES: usize = 64 << 10;

/// The scans of a segment, the most recently used first.
#[derive(Debug, Default)]
pub(super) struct Scans {
    all: VecDeque<Scan>,
    was_used: bool,
}

/// A pass over the log that began at a batch.
#[derive(Debug)]
struct Scan {
    from: Offset,
    /// The scan has seen every batch of `from..seen_until`, and tracks their transactions.
    seen_until: Offset,
    /// The transactions that are not known to be committed: aborted ones, and those whose marker lies ahead.
    tracked: BTreeMap<TxnId, Option<TxnOutcome>>,
    /// The next entry to read, and an offset from the start to the end of its ledger.
    ledger: LedgerId,
    entry: EntryId,
    offset: Offset,
    read_bytes: usize,
    /// The first damaged entry that was passed. It may have been a marker.
    damage: Option<String>,
}

impl Scan {
    fn covers(&self, offset: Offset) -> bool {
        (self.from..self.seen_until).contains(&offset)
    }

    /// The outcome of a transaction with a batch that the scan [covers](Self::covers); none until its marker is read.
    fn outcome(&self, txn: TxnId) -> Option<TxnOutcome> {
        self.tracked.get(&txn).copied().unwrap_or(Some(TxnOutcome::Committed))
    }

    fn pass(&mut self, header: &EntryHeader) {
        let base = Offset(header.base_offset);
        let end = base.advance(header.count.into());
        self.offset = self.offset.max(end);
        if let Some(Kind::Marker(marker)) = header.control.as_ref().and_then(|c| c.kind.as_ref()) {
            // Only the first marker after a batch counts (TX9).
            let is_open = |txn: &TxnId| base > self.from && self.outcome(*txn).is_none();
            match TxnId::from_bytes(&marker.txn).ok().filter(is_open) {
                Some(txn) if marker.committed => _ = self.tracked.remove(&txn),
                Some(txn) => _ = self.tracked.insert(txn, Some(TxnOutcome::Aborted)),
                None => {}
            }
        } else if base == self.seen_until && self.tracked.len() < TRACKED_MAX {
            self.seen_until = end;
            if let Ok(txn) = TxnId::from_bytes(&header.txn) {
                self.tracked.entry(txn).or_default();
            }
        }
    }
}

impl View {
    /// Records that a marker has ended a transaction whose messages lie from `first` to `last`. The marker must be
    /// [confirmed](Self::confirmed) and noted here before any reader can see that the transaction is no longer open.
    pub(crate) fn note_outcome(
        &self,
        txn: TxnId,
        outcome: TxnOutcome,
        first: Offset,
        last: Offset,
    ) {
        self.aborts.lock().note(txn, outcome, first, last);
    }

    /// The abort index for a snapshot; none if no transaction has ended here.
    pub(crate) fn aborts_snapshot(&self) -> Option<dedup_snapshot::Aborts> {
        self.aborts.lock().snapshot()
    }

    /// Loads the abort index, before the replay.
    pub(crate) fn restore_aborts(&self, snapshot: &DedupSnapshot) {
        let first = self.list().first_offset;
        let mut aborts = self.aborts.lock();
        aborts.restore(snapshot);
        aborts.forget_below(first);
    }

    /// Whether the log may have aborted batches.
    pub(crate) fn has_aborts(&self) -> bool {
        self.aborts.lock().has_any()
    }

    /// The outcome of an ended transaction with a batch at this offset, if it is known without a read.
    pub(crate) fn indexed_outcome(&self, txn: TxnId, at: Offset) -> Option<TxnOutcome> {
        self.aborts.lock().outcome(txn, at)
    }

    /// Replaces aborted batches by their stand-ins, and removes the transaction's id from committed ones. A batch is left as it is
    /// if its transaction `is_open`. The batches are cut short before one whose outcome cannot be read. Cancel-safe.
    ///
    /// # Errors
    /// [`ReadError`] if that is the first one.
    pub(crate) async fn apply_outcomes(
        &self,
        batches: &mut Vec<StoredBatch>,
        is_open: impl Fn(TxnId) -> bool,
    ) -> Result<(), ReadError> {
        for at in 0..batches.len() {
            let batch = &mut batches[at];
            let Some(txn) = batch.txn().filter(|txn| !is_open(*txn)) else { continue };
            let outcome = match self.indexed_outcome(txn, batch.base_offset) {
                Some(outcome) => Ok(outcome),
                None => self.scanned_outcome(txn, batch).await,
            };
            match outcome {
                Ok(TxnOutcome::Committed) => batch.header.txn.clear(),
                Ok(TxnOutcome::Aborted) => *batch = batch.as_aborted(),
                Err(error) if at == 0 => return Err(error),
                Err(_) => {
                    batches.truncate(at);
                    break;
                }
            }
        }
        Ok(())
    }

    /// Frees the scans if no reader has used one since the last call.
    pub(super) fn expire_scans(&self) {
        if let Ok(mut scans) = self.scans.try_lock()
            && !std::mem::take(&mut scans.was_used)
        {
            *scans = Scans::default();
        }
    }

    #[boxed]
    async fn scanned_outcome(
        &self,
        txn: TxnId,
        batch: &StoredBatch,
    ) -> Result<TxnOutcome, ReadError> {
        let mut scans = self.scans.lock().await;
        scans.was_used = true;
        let known = scans.all.iter().position(|scan| scan.covers(batch.base_offset));
        let scan = match known.and_then(|at| scans.all.remove(at)) {
            Some(scan) => scan,
            None => self.begin_scan(txn, batch).await?,
        };
        scans.all.truncate(SCANS_MAX - 1);
        scans.all.push_front(scan);
        let scan = &mut scans.all[0];
        loop {
            if let Some(outcome) = scan.outcome(txn) {
                return Ok(outcome);
            }
            match self.scan_on(scan).await {
                Ok(true) => {}
                Ok(false) => break,
                Err(error) => {
                    let first = self.list().first_offset;
                    let is_trimmed = batch.base_offset < first;
                    return Err(if is_trimmed { ReadError::Trimmed { first } } else { error });
                }
            }
        }
        if let Some(why) = scan.damage.clone() {
            // The entry may be repaired before the next attempt.
            scans.all.pop_front();
            return Err(ReadError::Damaged(format!(
                "the outcome of transaction {txn} cannot be read: {why}; to skip its batch, seek to offset {}",
                batch.end()
            )));
        }
        let (topic, segment) = (self.segment.topic.0, self.segment.segment);
        tracing::error!(topic, segment, %txn, "the marker of a transaction is lost: it counts as aborted");
        scan.tracked.insert(txn, Some(TxnOutcome::Aborted));
        Ok(TxnOutcome::Aborted)
    }

    async fn begin_scan(&self, txn: TxnId, batch: &StoredBatch) -> Result<Scan, ReadError> {
        let (list, from, end) = (self.list(), batch.base_offset, batch.end());
        let trimmed = ReadError::Trimmed { first: list.first_offset };
        let row = self.holding(&list, from).await?.ok_or(trimmed)?;
        let place = self.place_of(&row).await?;
        let whole =
            Around::ledger(row.base_offset..row.end().max(end), place.last().unwrap_or(EntryId(0)));
        Ok(Scan {
            from,
            seen_until: end,
            tracked: BTreeMap::from([(txn, None)]),
            ledger: row.id,
            entry: self.locate(&place, whole, from).await?.0,
            offset: end,
            read_bytes: FIRST_READ_BYTES,
            damage: None,
        })
    }

    /// Reads the next entries, or moves to the next ledger. Returns false at the end of the log.
    async fn scan_on(&self, scan: &mut Scan) -> Result<bool, ReadError> {
        let (list, offset) = (self.list(), scan.offset);
        // Ledgers that hold only markers share their offset with both neighbours.
        let rows = self.ledgers(&list, move |row| {
            row.base_offset <= offset && (row.is_open() || row.end() >= offset)
        });
        let rows = rows.await?;
        let mut rows = rows.iter().skip_while(|row| row.id != scan.ledger);
        let gone = || ReadError::Unavailable(format!("offset {offset} is in no ledger"));
        let (row, next_row) = (rows.next().ok_or_else(gone)?, rows.next());
        let place = self.place_of(row).await?;
        let Some(last) = place.last().filter(|last| scan.entry <= *last) else {
            match next_row {
                Some(next) => (scan.ledger, scan.entry) = (next.id, EntryId(0)),
                // The last messages of the ledger are lost.
                None if row.end() > offset => scan.offset = row.end(),
                None => return Ok(false),
            }
            return Ok(true);
        };
        let range = EntryRange { first: scan.entry, last };
        let entries = match self.entries(&place, range, scan.read_bytes).await {
            Err(ReadError::Damaged(why)) => {
                scan.damage.get_or_insert(why);
                scan.entry = scan.entry.next();
                return Ok(true);
            }
            entries => entries?,
        };
        scan.read_bytes = SCAN_BYTES.min(2 * scan.read_bytes);
        for entry in entries {
            match entry_header::header_of(&entry.payload) {
                Ok(header) => {
                    self.index(row.id, entry.id, &header);
                    scan.pass(&header);
                }
                Err(HeaderError::Damaged(why)) => _ = scan.damage.get_or_insert(why),
                Err(error) => return Err(undecodable(error)),
            }
            scan.entry = entry.id.next();
        }
        Ok(true)
    }
}
