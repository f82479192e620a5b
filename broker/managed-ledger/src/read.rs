//! Reads by offset: finds the ledger and the entry, and reads from memory, or else from bookies or objects (`read/place.rs`). Runs
//! outside the owner task, on a view of the confirmed entries (RD2).

mod cached;
mod catch_up;
mod chapters;
pub(crate) mod compacted;
mod entry_cache;
mod index;
mod place;
mod replay;
mod time;
mod timestamps;

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use geminga_ledger::{LedgerMetadata, LedgerWriter, bookie_rpc::EntryRange};
use geminga_proto::{
    ids::{EntryId, LedgerId, Offset, SegmentId},
    storage::v1::EntryHeader,
};
use parking_lot::Mutex;

pub(crate) use compacted::Wanted;
pub(crate) use place::Place;

use self::{
    catch_up::CatchUp,
    entry_cache::{Collected, EntryCache},
    index::LedgerIndex,
    timestamps::FoundBounds,
};
use crate::{
    dues::{self, Due},
    entry_header::{self, HeaderError},
    error::ReadError,
    list::{List, Listed, Stage},
    moment::Moment,
    resources::Resources,
    types::StoredBatch,
};

/// Bytes asked for at a time while scanning.
const SCAN_BYTES: usize = 4 << 20;
/// The number of lost entries that a search for an offset skips. If more are lost, an operator must investigate first.
const LOST_ENTRIES_MAX: u32 = 100;

/// The open data ledger as readers see it.
#[derive(Debug)]
struct OpenLedger {
    writer: LedgerWriter,
    /// The last entry that the owner confirmed (RD2).
    last: Option<EntryId>,
}

/// A segment as readers see it.
#[derive(Debug)]
pub(crate) struct View {
    resources: Arc<Resources>,
    segment: SegmentId,
    cache: EntryCache,
    catch_up: CatchUp,
    list: Mutex<Arc<List>>,
    /// Everything below this offset counts as gone, because a trim of it is under way (M3). 0: none is.
    floor: AtomicU64,
    /// Everything below this offset has expired or was deleted (M7).
    log_start: AtomicU64,
    bounds: Mutex<FoundBounds>,
    open: Mutex<Option<OpenLedger>>,
    closed: Mutex<BTreeMap<LedgerId, Arc<LedgerMetadata>>>,
    index: Mutex<BTreeMap<LedgerId, LedgerIndex>>,
}

impl View {
    pub(crate) fn new(resources: Arc<Resources>, segment: SegmentId, list: List) -> Self {
        let bytes_max = resources.config.segment_cache_bytes;
        Self {
            cache: EntryCache::new(resources.cache_bytes.clone(), bytes_max),
            catch_up: CatchUp::new(resources.catch_up_bytes.clone(), bytes_max),
            segment,
            // A restore may have lost the end of the log.
            log_start: AtomicU64::new(list.log_start.min(list.closed_end()).0),
            bounds: Mutex::default(),
            list: Mutex::new(Arc::new(list)),
            floor: AtomicU64::new(0),
            open: Mutex::default(),
            closed: Mutex::default(),
            index: Mutex::default(),
            resources,
        }
    }

    /// The owner changed the list or the open ledger.
    pub(crate) fn update(&self, list: &List, writer: Option<LedgerWriter>) {
        {
            let mut open = self.open.lock();
            let same = open
                .take()
                .filter(|old| writer.as_ref().is_some_and(|new| new.id() == old.writer.id()));
            *open = same.or(writer.map(|writer| OpenLedger { writer, last: None }));
        }
        // Metadata of ledgers that left the bookies is forgotten: their objects are read from now on (X3).
        let stages: BTreeMap<LedgerId, Option<Stage>> =
            list.all_ledgers().map(|listed| (listed.id, listed.stage())).collect();
        let deleted = Some(Stage::LedgerDeleted);
        self.closed.lock().retain(|id, _| stages.get(id).is_some_and(|stage| *stage < deleted));
        self.index.lock().retain(|id, _| stages.contains_key(id));
        self.bounds.lock().keep_listed(list);
        *self.list.lock() = Arc::new(list.clone());
    }

    pub(crate) fn segment(&self) -> SegmentId {
        self.segment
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
        self.list().first_offset.max(self.log_start())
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
        self.open.lock().as_ref().map_or(0, |open| open.writer.length())
    }

    /// Records that the owner confirmed the open ledger up to this entry, so that readers may read that far.
    pub(crate) fn confirmed(&self, last: EntryId) {
        if let Some(open) = &mut *self.open.lock() {
            open.last = Some(last);
        }
    }

    /// Batches from the one that contains `from` on, all below `end`, from bookies or objects.
    pub(crate) async fn read_stored(
        &self,
        from: Offset,
        end: Offset,
        bytes_max: usize,
        messages_max: usize,
    ) -> Result<Vec<StoredBatch>, ReadError> {
        let mut collected = Collected::new(from, bytes_max, messages_max);
        while collected.next() < end && !collected.is_full() {
            let before = collected.batches.len();
            match self.read_next(&mut collected, end, bytes_max).await {
                Ok(()) if collected.batches.len() > before => {}
                // The batches read so far are good; the next read from there gets the error.
                Err(error) if collected.batches.is_empty() => {
                    // Trimmed while it was read.
                    let first = self.list().first_offset;
                    return Err(if from < first { ReadError::Trimmed { first } } else { error });
                }
                Ok(()) | Err(_) => break,
            }
        }
        if collected.batches.is_empty() {
            return Err(ReadError::Unavailable(format!(
                "offset {from} is in no ledger that can be read yet"
            )));
        }
        Ok(collected.batches)
    }

    /// Reads on in the ledger that holds the next offset, if there is one.
    async fn read_next(
        &self,
        collected: &mut Collected,
        end: Offset,
        bytes_max: usize,
    ) -> Result<(), ReadError> {
        match self.holding(&self.list(), collected.next()).await? {
            Some(listed) if listed.is_lost() => Err(ReadError::Lost { next: listed.end() }),
            Some(listed) => self.read_ledger(&listed, collected, end, bytes_max).await,
            None => Ok(()),
        }
    }

    async fn read_ledger(
        &self,
        listed: &Listed,
        collected: &mut Collected,
        end: Offset,
        bytes_max: usize,
    ) -> Result<(), ReadError> {
        let place = self.place_of(listed).await?;
        let Some(last) = place.last() else { return Ok(()) };
        let mut next = self.locate(&place, listed, last, collected.next()).await?;
        let (mut unreadable, mut lost, mut lost_entries) = (None, None, 0);
        while next <= last && !collected.is_full() {
            let range = EntryRange { first: next, last };
            let budget = bytes_max.clamp(1, SCAN_BYTES);
            let entries = match self.entries(&place, range, budget).await {
                // The lost entry may precede the wanted offset. The next readable entry shows whether it does.
                Err(ReadError::Damaged(why)) if lost_entries < LOST_ENTRIES_MAX => {
                    lost.get_or_insert(why);
                    (next, lost_entries) = (next.next(), lost_entries + 1);
                    continue;
                }
                entries => entries?,
            };
            for entry in entries {
                next = entry.id.next();
                let batch = match entry_header::decode(&entry.payload) {
                    Ok((header, payload)) => match batch(header, payload) {
                        Some(batch) => batch,
                        None => continue,
                    },
                    Err(HeaderError::Newer(newer)) => return Err(newer.into()),
                    Err(HeaderError::Damaged(why)) => {
                        self.note_unreadable(listed.id, entry.id, &why);
                        unreadable.get_or_insert_with(|| entry.payload.to_bytes());
                        continue;
                    }
                };
                self.index(listed.id, batch.base_offset, entry.id);
                if let Some(why) = lost.take()
                    && collected.next() < batch.base_offset
                {
                    return Err(unreadable_until(&why, batch.base_offset));
                }
                if let Some(bytes) = unreadable.take()
                    && collected.next() < batch.base_offset
                    && !collected.add(&in_place_of(collected.next()..batch.base_offset, bytes))
                {
                    return Ok(());
                }
                let over = batch.base_offset >= end;
                let before =
                    batch.base_offset.advance(u64::from(batch.header.count)) <= collected.next();
                if before {
                    continue;
                }
                if over || !collected.add(&batch) {
                    return Ok(());
                }
            }
        }
        let ledger_end = if listed.is_open() { end } else { listed.end().min(end) };
        if let Some(why) = lost.filter(|_| next > last) {
            return Err(unreadable_until(&why, ledger_end));
        }
        if let Some(bytes) = unreadable.filter(|_| next > last && collected.next() < ledger_end) {
            collected.add(&in_place_of(collected.next()..ledger_end, bytes));
        }
        Ok(())
    }

    /// The batches from `from` on that have delayed messages, within one read, and the end of that read.
    pub(crate) async fn dues(
        &self,
        from: Offset,
        end: Offset,
    ) -> Result<(Offset, Vec<Due>), ReadError> {
        let batches = match self.read_stored(from, end, SCAN_BYTES, usize::MAX).await {
            Err(ReadError::Lost { next }) => return Ok((next.min(end), Vec::new())),
            // The due times of lost messages are unknown.
            Err(ReadError::Damaged(_)) => {
                return Ok((self.behind_lost(from, end).await?, Vec::new()));
            }
            batches => batches?,
        };
        let next = batches.last().map(StoredBatch::end).filter(|next| *next > from);
        let next = next.ok_or_else(|| ReadError::Unavailable("an empty answer".to_owned()))?;
        Ok((
            next,
            batches
                .iter()
                .filter_map(|batch| dues::of(&batch.header, batch.payload.len()))
                .collect(),
        ))
    }

    /// The start of the next readable batch after an offset of which no copy is left.
    async fn behind_lost(&self, from: Offset, end: Offset) -> Result<Offset, ReadError> {
        let nowhere = || ReadError::Unavailable(format!("offset {from} is in no ledger"));
        let listed = &self.holding(&self.list(), from).await?.ok_or_else(nowhere)?;
        let place = self.place_of(listed).await?;
        let ledger_end = if listed.is_open() { end } else { listed.end().min(end) };
        let Some(last) = place.last() else { return Ok(ledger_end) };
        let mut next = self.locate(&place, listed, last, from).await?;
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

/// Damage, with the offset at which reading can go on.
fn unreadable_until(why: &str, next: Offset) -> ReadError {
    ReadError::Damaged(format!("{why}; to skip the damage, seek to offset {next}"))
}

/// A data entry as a batch; none for a control entry.
fn batch(header: EntryHeader, payload: Bytes) -> Option<StoredBatch> {
    let base_offset = Offset(header.base_offset);
    (header.count > 0).then_some(StoredBatch { base_offset, header, payload })
}

/// A placeholder for the messages of an unreadable entry, so that offsets stay dense. It marks none of its messages as kept, and
/// its payload is the stored bytes, in no known format.
fn in_place_of(offsets: Range<Offset>, stored: Bytes) -> StoredBatch {
    let (first, count) = (offsets.start, offsets.end.0 - offsets.start.0);
    let count = u32::try_from(count).unwrap_or(u32::MAX);
    let header = EntryHeader {
        base_offset: first.0,
        count,
        uncompressed_size: stored.len() as u32,
        kept_runs: vec![count],
        ..EntryHeader::default()
    };
    StoredBatch { base_offset: first, header, payload: stored }
}
