//! Fetches batches from bookies or objects. A fetch begins at the entry that holds its first offset, asks for no more entries than
//! it needs, and returns all that it got.

use std::ops::Range;

use bytes::Bytes;
use geminga_ledger::{Entries, bookie_rpc::EntryRange, entry::Entry};
use geminga_proto::{
    ids::{EntryId, Offset},
    storage::v1::EntryHeader,
};
use geminga_runtime::boxed;

use super::{Place, SCAN_BYTES, View, batch, damaged, index::Around, undecodable};
use crate::{
    cache::{RunBatch, scaled},
    entry_header::{self, HeaderError, PlainHeader},
    error::ReadError,
    list::Listed,
    types::StoredBatch,
};

/// The number of lost entries that a search for an offset skips. If more are lost, an operator must investigate first.
const LOST_ENTRIES_MAX: u32 = 100;
/// The most batches of one fetch, which bounds the memory for their headers.
const BATCHES_MAX: u64 = 2_048;

/// The extent of a fetch. It brings at least one batch, if there is any.
#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    pub(super) from: Offset,
    /// No batch from here on is needed.
    pub(super) until: Offset,
    pub(super) bytes: usize,
    /// The confirmed end of the log, or the end of the compacted view's ledger.
    pub(super) end: Offset,
}

/// The state of a fetch.
pub(super) struct Fetched {
    batches: Vec<RunBatch>,
    bytes: u64,
    next: Offset,
    /// Entries without a wanted batch.
    skipped: u64,
    /// Why an entry since the last batch is lost.
    lost: Option<String>,
    /// The bytes of an entry since the last batch whose header is damaged.
    unreadable: Option<Bytes>,
    /// A compacted view has gaps, and no placeholders.
    is_compacted: bool,
}

impl View {
    /// Batches of the log from the one that contains `from` on, all below `end`, without the caches: at least one, and about so
    /// many bytes.
    pub(crate) async fn read_stored(
        &self,
        from: Offset,
        end: Offset,
        bytes: usize,
    ) -> Result<Vec<StoredBatch>, ReadError> {
        if let Some(gaps) = self.gaps_of_cut(from, end) {
            return Ok(gaps);
        }
        let end = self.before_cut(from, end);
        let mut batches = self.fetch_batches(None, Plan { from, until: end, bytes, end }).await?;
        batches.retain(|batch| batch.base_offset < end);
        batches.into_iter().map(|batch| batch.into_stored().map_err(undecodable)).collect()
    }

    /// Batches of a ledger of the compacted view, which may be none; or else batches of the log.
    #[boxed]
    pub(super) async fn fetch_batches(
        &self,
        compacted: Option<&Listed>,
        plan: Plan,
    ) -> Result<Vec<RunBatch>, ReadError> {
        let from = plan.from;
        let mut fetched = Fetched::new(from, compacted.is_some());
        let result = match compacted {
            Some(listed) => self.fetch_from(listed, plan, &mut fetched).await,
            None => self.fetch_from_log(plan, &mut fetched).await,
        };
        // After an error the batches so far are good, and the next fetch gets the error.
        if !fetched.batches.is_empty() {
            return Ok(fetched.batches);
        }
        let first = self.list().first_offset;
        match result {
            result if compacted.is_some() => result.map(|()| Vec::new()),
            Err(_) if from < first => Err(ReadError::Trimmed { first }),
            Err(error) => Err(error),
            Ok(()) => Err(ReadError::Unavailable(format!(
                "offset {from} is in no ledger that can be read yet"
            ))),
        }
    }

    async fn fetch_from_log(&self, plan: Plan, fetched: &mut Fetched) -> Result<(), ReadError> {
        match self.holding(&self.list(), plan.from).await? {
            Some(listed) if listed.is_lost() => Err(ReadError::Lost { next: listed.end() }),
            Some(listed) => {
                let end = if listed.is_open() { plan.end } else { listed.end() };
                self.fetch_from(&listed, Plan { end, ..plan }, fetched).await
            }
            None => Ok(()),
        }
    }

    /// `plan.end` is the end of the ledger.
    async fn fetch_from(
        &self,
        listed: &Listed,
        plan: Plan,
        fetched: &mut Fetched,
    ) -> Result<(), ReadError> {
        let place = self.place_of(listed).await?;
        let Some(last) = place.last() else { return Ok(()) };
        let whole = Around::ledger(listed.base_offset..plan.end, last);
        let (mut next, mut found) = self.locate(&place, whole, plan.from).await?;
        let average = self.stored_bytes(listed) / whole.entries();
        let mut lost_entries = 0;
        while next <= last {
            let Some(count) = fetched.entries_wanted(&plan, average) else { return Ok(()) };
            let entries = match found.take() {
                Some(entry) => Ok(Entries::from(vec![entry])),
                None => {
                    let until = Offset(plan.until.0.saturating_sub(1));
                    let around = self.around(listed.id, whole, until);
                    let by_ledger = around.interpolate(until).next().0.saturating_sub(next.0);
                    let at_most = around.high.entry.0.saturating_sub(next.0);
                    let by_fetch = fetched.batches_until(plan.until).min(at_most);
                    let count = count.min(by_ledger.max(by_fetch));
                    // A long row of control entries is passed in growing steps.
                    let count = count.max(1 + fetched.skipped / 4);
                    self.some_entries(&place, next, count, fetched.bytes_left(&plan), average).await
                }
            };
            let entries = match entries {
                // The lost entry may precede the wanted offset. The next readable entry shows whether it does.
                Err(ReadError::Damaged(why)) if lost_entries < LOST_ENTRIES_MAX => {
                    fetched.lost.get_or_insert(why);
                    (next, lost_entries) = (next.next(), lost_entries + 1);
                    continue;
                }
                entries => entries?,
            };
            fetched.reserve(entries.len());
            for entry in entries.each() {
                next = entry.id.next();
                if !self.add_entry(fetched, &entry)? {
                    return Ok(());
                }
            }
        }
        fetched.reach(plan.end)
    }

    /// About `count` entries. Objects are read in whole blocks, of which nothing is dropped.
    async fn some_entries(
        &self,
        place: &Place,
        first: EntryId,
        count: u64,
        bytes_max: u64,
        average: u64,
    ) -> Result<Entries, ReadError> {
        let last = place.last().unwrap_or(first);
        let (last, bytes) = match place.is_on_bookies() {
            true => (last.min(EntryId(first.0 + count - 1)), bytes_max),
            false => (last, bytes_max.min(count * average)),
        };
        self.entry_run(place, EntryRange { first, last }, bytes.max(1) as usize).await
    }

    /// The bytes of a ledger's entries.
    pub(super) fn stored_bytes(&self, listed: &Listed) -> u64 {
        if listed.is_open() { self.open_bytes() } else { listed.counts.bytes }
    }

    /// False: the entry does not continue the log.
    pub(super) fn add_entry(
        &self,
        fetched: &mut Fetched,
        entry: &Entry,
    ) -> Result<bool, ReadError> {
        let stored = entry.payload.to_bytes();
        let batch = match PlainHeader::of(&stored) {
            Some(header) => {
                self.index_offsets(entry.ledger, entry.id, header.base_offset..header.end);
                Some(RunBatch::plain(header, stored))
            }
            None => self.decode_entry(fetched, entry, stored)?.map(RunBatch::from),
        };
        let Some(batch) = batch else { return Ok(true) };
        fetched.reach(batch.base_offset)?;
        if batch.base_offset > fetched.next && !fetched.is_compacted {
            return Ok(false);
        }
        if batch.end > fetched.next {
            fetched.push(batch, entry.payload.len());
        }
        Ok(true)
    }

    /// None for a control entry, and for one whose header is damaged. `stored` is the entry's payload.
    fn decode_entry(
        &self,
        fetched: &mut Fetched,
        entry: &Entry,
        stored: Bytes,
    ) -> Result<Option<StoredBatch>, ReadError> {
        let (header, payload) = match entry_header::decode(&stored.into()) {
            Ok(decoded) => decoded,
            Err(HeaderError::Newer(newer)) => return Err(newer.into()),
            Err(HeaderError::Damaged(why)) if fetched.is_compacted => {
                return Err(damaged(entry.ledger, why));
            }
            Err(HeaderError::Damaged(why)) => {
                self.note_unreadable(entry.ledger, entry.id, &why);
                fetched.unreadable.get_or_insert_with(|| entry.payload.to_bytes());
                return Ok(None);
            }
        };
        self.index(entry.ledger, entry.id, &header);
        let found = batch(header, payload);
        fetched.skipped += u64::from(found.is_none());
        Ok(found)
    }
}

impl Fetched {
    pub(super) fn new(next: Offset, is_compacted: bool) -> Self {
        let (batches, lost, unreadable) = (Vec::new(), None, None);
        Self { batches, bytes: 0, next, skipped: 0, lost, unreadable, is_compacted }
    }

    /// Takes the batches so far.
    pub(super) fn take(&mut self) -> Vec<RunBatch> {
        self.bytes = 0;
        std::mem::take(&mut self.batches)
    }

    /// Allocates for the batches of so many entries.
    pub(super) fn reserve(&mut self, entries: usize) {
        self.batches.reserve(entries);
    }

    fn bytes_left(&self, plan: &Plan) -> u64 {
        (plan.bytes.min(SCAN_BYTES) as u64).saturating_sub(self.bytes)
    }

    /// The number of entries that probably still fit; none if the fetch is complete.
    fn entries_wanted(&self, plan: &Plan, average: u64) -> Option<u64> {
        let batches = self.batches.len() as u64;
        let average = self.bytes.checked_div(batches).unwrap_or(average).max(1);
        let count = (self.bytes_left(plan) / average).min(BATCHES_MAX.saturating_sub(batches));
        let goes_on = batches == 0 || (count > 0 && self.next < plan.until && self.lost.is_none());
        goes_on.then_some(count.max(1))
    }

    /// The number of batches up to the offset if they are like those so far, which may be far smaller than the ledger's average. A
    /// few batches say little, so the estimate grows in steps.
    fn batches_until(&self, until: Offset) -> u64 {
        let Some(first) = self.batches.first() else { return 0 };
        let (batches, offsets) = (self.batches.len() as u64, self.next.0 - first.base_offset.0);
        scaled(batches, until.0.saturating_sub(self.next.0), offsets).min(3 * batches)
    }

    fn push(&mut self, batch: RunBatch, bytes: usize) {
        (self.next, self.bytes) = (batch.end, self.bytes + bytes as u64);
        self.batches.push(batch);
    }

    /// The next readable batch begins at this offset, so any messages before it were in lost or unreadable entries.
    fn reach(&mut self, offset: Offset) -> Result<(), ReadError> {
        let is_missing = self.next < offset;
        if let Some(why) = self.lost.take().filter(|_| is_missing) {
            let why = format!("{why}; to skip the damage, seek to offset {offset}");
            return Err(ReadError::Damaged(why));
        }
        if let Some(stored) = self.unreadable.take().filter(|_| is_missing) {
            let bytes = stored.len();
            self.push(in_place_of(self.next..offset, stored).into(), bytes);
        }
        Ok(())
    }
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
