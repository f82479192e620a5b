//! Fetches batches from bookies or objects. A fetch begins at the entry that holds its first offset, asks for no more entries than
//! it needs, and returns all that it got.

use std::{collections::BTreeMap, ops::Range};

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
    entry_header::{self, Body, HeaderError, PlainHeader},
    error::ReadError,
    list::Listed,
    staging::Purpose,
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
    /// Set if only headers are needed. References are then not resolved, and these are the sizes of their payloads.
    left_out: Option<BTreeMap<Offset, usize>>,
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
        self.read_into(from, end, bytes, &mut Fetched::new(from, false)).await
    }

    /// As [`Self::read_stored`], with the size of each payload. It needs no staging object, so a batch may lack its payload.
    pub(super) async fn read_headers(
        &self,
        from: Offset,
        end: Offset,
    ) -> Result<(Vec<StoredBatch>, Vec<usize>), ReadError> {
        let mut fetched = Fetched { left_out: Some(BTreeMap::new()), ..Fetched::new(from, false) };
        let batches = self.read_into(from, end, SCAN_BYTES, &mut fetched).await?;
        let left_out = fetched.left_out.unwrap_or_default();
        let size = |batch: &StoredBatch| {
            left_out.get(&batch.base_offset).copied().unwrap_or(batch.payload.len())
        };
        let sizes = batches.iter().map(size).collect();
        Ok((batches, sizes))
    }

    #[boxed]
    async fn read_into(
        &self,
        from: Offset,
        end: Offset,
        bytes: usize,
        fetched: &mut Fetched,
    ) -> Result<Vec<StoredBatch>, ReadError> {
        if let Some(gaps) = self.gaps_of_cut(from, end) {
            return Ok(gaps);
        }
        let end = self.before_cut(from, end);
        let plan = Plan { from, until: end, bytes, end };
        let mut batches = self.fetch_into(None, plan, fetched).await?;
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
        self.fetch_into(compacted, plan, &mut Fetched::new(plan.from, compacted.is_some())).await
    }

    async fn fetch_into(
        &self,
        compacted: Option<&Listed>,
        plan: Plan,
        fetched: &mut Fetched,
    ) -> Result<Vec<RunBatch>, ReadError> {
        let from = plan.from;
        let result = match compacted {
            Some(listed) => self.fetch_from(listed, plan, fetched).await,
            None => self.fetch_from_log(plan, fetched).await,
        };
        // After an error the batches so far are good, and the next fetch gets the error.
        if !fetched.batches.is_empty() {
            return Ok(fetched.take());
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
        // A reference is resolved together with those after it.
        found.take_if(|entry| entry_header::has_reference(&entry.payload));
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
                    let bytes = fetched.bytes_left(&plan);
                    let (range, bytes) = extent(&place, next, count, bytes, average);
                    match fetched.left_out.is_some() {
                        true => self.entry_run(&place, range, bytes).await,
                        false => self.payload_run(&place, range, bytes, Purpose::Consumer).await,
                    }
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
        let (mut header, body) = match entry_header::decode_stored(&stored.into()) {
            Ok(decoded) => decoded,
            Err(HeaderError::Damaged(why)) if fetched.is_compacted => {
                return Err(damaged(entry.ledger, why));
            }
            Err(HeaderError::Damaged(why)) => {
                self.note_unreadable(entry.ledger, entry.id, &why);
                fetched.unreadable.get_or_insert_with(|| entry.payload.to_bytes());
                return Ok(None);
            }
            Err(error) => return Err(undecodable(error)),
        };
        header.staged = None;
        let payload = match (body, &mut fetched.left_out) {
            (Body::Payload(payload), _) => payload,
            (Body::Reference(reference), Some(left_out)) => {
                left_out.insert(Offset(header.base_offset), reference.length as usize);
                Bytes::new()
            }
            (Body::Reference(_), None) => return Err(undecodable(HeaderError::Reference)),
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
        Self { batches, bytes: 0, next, skipped: 0, lost, unreadable, is_compacted, left_out: None }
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

/// The range and the bytes of a read of about `count` entries. Objects are read in whole blocks, of which nothing is dropped.
fn extent(
    place: &Place,
    first: EntryId,
    count: u64,
    bytes_max: u64,
    average: u64,
) -> (EntryRange, usize) {
    let last = place.last().unwrap_or(first);
    let (last, bytes) = match place.is_on_bookies() {
        true => (last.min(EntryId(first.0 + count - 1)), bytes_max),
        false => (last, bytes_max.min(count * average)),
    };
    (EntryRange { first, last }, bytes.max(1) as usize)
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
