//! Reads by offset: finds the ledger and the entry, and reads from memory, or else from bookies or objects (`read/place.rs`). Runs
//! outside the owner task, on a view of the confirmed entries (RD2).

mod ahead;
mod cached;
mod chapters;
pub(crate) mod chunks;
pub(crate) mod compacted;
mod fetch;
mod index;
mod outcomes;
mod place;
mod plain;
mod replay;
mod runs;
mod staged;
mod time;
mod timestamps;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use geminga_ledger::{LedgerMetadata, LedgerWriter};
use geminga_proto::{
    ids::{EntryId, LedgerId, Offset, SegmentId},
    storage::v1::{EntryHeader, SegmentRole},
};
use parking_lot::Mutex;

pub(crate) use compacted::Wanted;
pub(crate) use place::Place;
pub use plain::{LogRead, PlainRun};
pub(crate) use staged::{ordinary_entry, resolve};

use self::{
    index::{Around, LedgerIndex},
    outcomes::Scans,
    timestamps::FoundBounds,
};
use crate::{
    aborts::Aborts,
    cache::Tail,
    dues::{self, Due},
    entry_header::HeaderError,
    error::ReadError,
    list::{List, Stage, Staged, cut_at, cuts},
    moment::Moment,
    resources::Resources,
    types::{CompactedRead, StoredBatch},
};

/// Bytes asked for at a time while scanning.
const SCAN_BYTES: usize = 4 << 20;

/// The open data ledger as readers see it.
#[derive(Debug)]
struct OpenLedger {
    writer: LedgerWriter,
    /// The last entry that the owner confirmed (RD2).
    last: Option<EntryId>,
    /// The references up to that entry.
    staged: Staged,
}

/// A segment as readers see it.
#[derive(Debug)]
pub(crate) struct View {
    resources: Arc<Resources>,
    segment: SegmentId,
    /// Identifies this view in the caches.
    number: u64,
    pub(crate) is_unthrottled: AtomicBool,
    tail: Tail,
    list: Mutex<Arc<List>>,
    /// That of the list, without its lock.
    role: SegmentRole,
    /// Everything below this offset counts as gone, because a trim of it is under way (M3). 0: none is.
    floor: AtomicU64,
    /// Everything below this offset has expired or was deleted (M7).
    log_start: AtomicU64,
    /// The largest payload of the last fetch into the catch-up cache, in bytes.
    fetched_batch_bytes: AtomicU64,
    bounds: Mutex<FoundBounds>,
    open: Mutex<Option<OpenLedger>>,
    closed: Mutex<BTreeMap<LedgerId, Arc<LedgerMetadata>>>,
    index: Mutex<BTreeMap<LedgerId, LedgerIndex>>,
    aborts: Mutex<Aborts>,
    scans: tokio::sync::Mutex<Scans>,
}

impl View {
    pub(crate) fn new(resources: Arc<Resources>, segment: SegmentId, list: List) -> Self {
        let number = resources.views.fetch_add(1, Ordering::Relaxed);
        Self {
            number,
            tail: Tail::new(Arc::clone(&resources.tails), number),
            segment,
            // A restore may have lost the end of the log.
            log_start: AtomicU64::new(list.log_start.min(list.closed_end()).0),
            fetched_batch_bytes: AtomicU64::new(0),
            bounds: Mutex::default(),
            role: list.role.clone(),
            list: Mutex::new(Arc::new(list)),
            floor: AtomicU64::new(0),
            is_unthrottled: AtomicBool::new(false),
            open: Mutex::default(),
            closed: Mutex::default(),
            index: Mutex::default(),
            aborts: Mutex::new(Aborts::new(resources.config.aborts_kept)),
            scans: tokio::sync::Mutex::default(),
            resources,
        }
    }

    /// The owner changed the list or the open ledger.
    pub(crate) fn update(&self, list: &List, writer: Option<LedgerWriter>) {
        {
            let mut open = self.open.lock();
            let id = writer.as_ref().map(LedgerWriter::id);
            if let Some(old) = open.take_if(|old| Some(old.writer.id()) != id) {
                self.locate_written(list, &old.writer);
            }
            let staged = Staged::default();
            *open = open.take().or(writer.map(|writer| OpenLedger { writer, last: None, staged }));
        }
        // Metadata of ledgers that left the bookies is forgotten: their objects are read from now on (X3).
        let stages: BTreeMap<LedgerId, Option<Stage>> =
            list.all_ledgers().map(|listed| (listed.id, listed.stage())).collect();
        let deleted = Some(Stage::LedgerDeleted);
        self.closed.lock().retain(|id, _| stages.get(id).is_some_and(|stage| *stage < deleted));
        self.index.lock().retain(|id, _| stages.contains_key(id));
        self.bounds.lock().keep_listed(list);
        *self.list.lock() = Arc::new(list.clone());
        self.aborts.lock().forget_below(list.first_offset);
    }

    pub(crate) fn segment(&self) -> SegmentId {
        self.segment
    }

    pub(crate) fn role(&self) -> &SegmentRole {
        &self.role
    }

    /// The end of a read that begins outside cuts: no read continues into one.
    pub(crate) fn before_cut(&self, from: Offset, end: Offset) -> Offset {
        let next = cuts(&self.role).find(|cut| cut.offset > from.0);
        next.map_or(end, |cut| end.min(Offset(cut.offset)))
    }

    /// The result of a read that begins in a cut, whatever is stored there (SB8).
    fn gaps_of_cut(&self, from: Offset, end: Offset) -> Option<Vec<StoredBatch>> {
        let next = Offset(cut_at(&self.role, from)?.next_offset).min(end);
        Some(CompactedRead { batches: Vec::new(), next }.with_gaps(from))
    }

    pub(crate) fn moment(&self) -> Moment {
        self.resources.moment()
    }

    pub(crate) fn list(&self) -> Arc<List> {
        self.list.lock().clone()
    }

    /// The first offset that is certain to be retained. Nothing opens, seeks or plans below it (M3).
    pub(crate) fn first_offset(&self) -> Offset {
        self.kept_from().max(Offset(self.floor.load(Ordering::SeqCst)))
    }

    /// The first offset of the log that can be read.
    pub(crate) fn kept_from(&self) -> Offset {
        self.list.lock().first_offset.max(self.log_start())
    }

    /// See [`crate::ManagedLedger::log_start`].
    pub(crate) fn log_start(&self) -> Offset {
        Offset(self.log_start.load(Ordering::SeqCst))
    }

    pub(crate) fn raise_log_start(&self, start: Offset) {
        self.log_start.fetch_max(start.0, Ordering::SeqCst);
    }

    /// Sets the offset up to which a trim is in flight; 0 when the trim has finished.
    pub(crate) fn set_floor(&self, floor: Offset) {
        self.floor.store(floor.0, Ordering::SeqCst);
    }

    /// The open data ledger's size, bytes.
    pub(crate) fn open_bytes(&self) -> u64 {
        self.open.lock().as_ref().map_or(0, |open| open.staged.with_payloads(open.writer.length()))
    }

    /// The part of [`Self::open_bytes`] that is in staging objects.
    pub(crate) fn open_staged_bytes(&self) -> u64 {
        self.open.lock().as_ref().map_or(0, |open| open.staged.bytes)
    }

    /// Records that the owner confirmed the open ledger up to this entry, so that readers may read that far.
    pub(crate) fn confirmed(&self, last: EntryId, staged: Staged) {
        if let Some(open) = &mut *self.open.lock() {
            (open.last, open.staged) = (Some(last), staged);
        }
    }

    /// The batches from `from` on that have delayed messages, within one read, and the end of that read. `end` is a stable offset.
    pub(crate) async fn dues(
        &self,
        from: Offset,
        end: Offset,
    ) -> Result<(Offset, Vec<Due>), ReadError> {
        let (mut batches, sizes) = match self.read_headers(from, end).await {
            Err(ReadError::Lost { next }) => return Ok((next.min(end), Vec::new())),
            Err(ReadError::Damaged(_)) => {
                let next = self.behind_lost(from, end).await?;
                return Ok((next, vec![dues::lost(from, next)]));
            }
            batches => batches?,
        };
        self.apply_outcomes(&mut batches, |_| false).await?;
        let next = batches.last().map(StoredBatch::end).filter(|next| *next > from);
        let next = next.ok_or_else(|| ReadError::Unavailable("an empty answer".to_owned()))?;
        let found = batches.iter().zip(sizes);
        Ok((next, found.filter_map(|(batch, bytes)| dues::of(&batch.header, bytes)).collect()))
    }

    /// The start of the next readable batch after an offset of which no copy is left.
    async fn behind_lost(&self, from: Offset, end: Offset) -> Result<Offset, ReadError> {
        let nowhere = || ReadError::Unavailable(format!("offset {from} is in no ledger"));
        let listed = &self.holding(&self.list(), from).await?.ok_or_else(nowhere)?;
        let place = self.place_of(listed).await?;
        let ledger_end = if listed.is_open() { end } else { listed.end().min(end) };
        let Some(last) = place.last() else { return Ok(ledger_end) };
        let whole = Around::ledger(listed.base_offset..ledger_end, last);
        let (mut next, _) = self.locate(&place, whole, from).await?;
        while let Some((at, header)) = self.header_from(&place, next, last.next()).await? {
            if header.base_offset > from.0 {
                return Ok(Offset(header.base_offset).min(ledger_end));
            }
            next = at.next();
        }
        Ok(ledger_end)
    }

    /// Counts and logs an unreadable entry. Readers skip it.
    fn note_unreadable(&self, ledger: LedgerId, entry: EntryId, why: &str) {
        self.resources.metrics.unreadable_entries.inc();
        tracing::error!(
            topic = self.segment.topic.0,
            segment = self.segment.segment,
            ledger = ledger.0,
            entry = entry.0,
            why,
            "entry skipped"
        );
    }
}

fn damaged(ledger: LedgerId, why: impl std::fmt::Display) -> ReadError {
    ReadError::Damaged(format!("ledger {ledger}: {why}"))
}

fn undecodable(error: HeaderError) -> ReadError {
    match error {
        HeaderError::Newer(newer) => newer.into(),
        HeaderError::Damaged(why) => ReadError::Damaged(why),
        HeaderError::Reference => ReadError::Unavailable(error.to_string()),
    }
}

/// A data entry as a batch; none for a control entry.
fn batch(header: EntryHeader, payload: Bytes) -> Option<StoredBatch> {
    let base_offset = Offset(header.base_offset);
    (header.count > 0).then_some(StoredBatch { base_offset, header, payload })
}
