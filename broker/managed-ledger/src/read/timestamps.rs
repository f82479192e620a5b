//! Search by timestamp, through the index of `time_index.rs`: the list identifies the ledger, and a binary search finds the entry.
//!
//! A ledger without that index is read once, in blocks. The bound of each block is kept in memory, so a cancelled search resumes
//! where it stopped, and the owner stores the bound of the whole ledger in the ledger list.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
    sync::Arc,
};

use futures::{FutureExt, future::BoxFuture};
use geminga_proto::ids::{EntryId, LedgerId, Offset};

use super::{Place, SCAN_BYTES, View};
use crate::{
    error::ReadError,
    list::{Counts, List, Listed, cut_at},
    time_index::{self, LOWEST, UNKNOWN},
    types::TimestampSought,
};

/// The number of attempts at a search, if ledgers are trimmed or a view is replaced during it.
const TRIES_MAX: u32 = 8;
/// The size of the first read at the entry that the index names, bytes. That entry nearly always has the record.
const FIRST_READ_BYTES: usize = 1;

/// An offset and its timestamp.
type Found = Option<(Offset, i64)>;

/// Time bounds that searches have found, by ledger or index ledger.
#[derive(Debug, Default)]
pub(super) struct FoundBounds(BTreeMap<LedgerId, Bounds>);

#[derive(Debug)]
struct Bounds {
    base_offset: Offset,
    /// For each block that was read: the entry after it, and the bound of the ledger up to there.
    blocks: Vec<(EntryId, u64)>,
    /// The bound of the whole row, once it is closed.
    whole: Option<u64>,
}

impl FoundBounds {
    fn of(&mut self, row: &Listed) -> &mut Bounds {
        let base_offset = row.base_offset;
        self.0.entry(row.id).or_insert_with(|| Bounds {
            base_offset,
            blocks: Vec::new(),
            whole: None,
        })
    }

    /// Forgets the ledgers that are gone.
    pub(super) fn keep_listed(&mut self, list: &List) {
        self.0.retain(|id, bounds| {
            list.holding(bounds.base_offset).is_some_and(|row| row.chapter.is_some())
                || list.all_ledgers().any(|row| row.id == *id)
        });
    }
}

impl Bounds {
    /// The first entry that was not read, and the bound before it.
    fn read_until(&self) -> (EntryId, u64) {
        self.blocks.last().copied().unwrap_or((EntryId(0), LOWEST))
    }
}

/// A ledger or an index ledger, and the first relevant offset in it.
#[derive(Clone)]
struct Part {
    row: Listed,
    from: Offset,
}

impl Part {
    /// The rows of the log that have messages at or after `from`.
    fn of_log(rows: impl Iterator<Item = Listed>, from: Offset) -> impl Iterator<Item = Self> {
        let has_some = move |row: &Listed| row.end() > from.max(row.base_offset) && !row.is_lost();
        rows.filter(has_some).map(move |row| Self { row, from })
    }
}

impl View {
    /// See [`crate::ManagedLedger::offset_of_timestamp`]. `end` is the confirmed end.
    pub(crate) async fn offset_of_timestamp(
        &self,
        sought: TimestampSought,
        compacted: bool,
        end: Offset,
    ) -> Result<Found, ReadError> {
        let mut tries = 1;
        loop {
            let list = self.list();
            let parts = self.parts(&list, end, compacted);
            let found = match sought {
                TimestampSought::AtLeast(time_ms) => self.first_at(parts, time_ms.max(0)).await,
                TimestampSought::Largest => self.largest(parts).await,
            };
            if found.is_ok() || tries == TRIES_MAX || Arc::ptr_eq(&list, &self.list()) {
                return found;
            }
            tries += 1;
        }
    }

    /// Rows of the list without a time bound, for which a search has found one.
    pub(crate) fn found_bounds(&self, list: &List) -> BTreeMap<LedgerId, u64> {
        let found = self.bounds.lock();
        let rows = list.data.iter().chain(&list.compacted);
        rows.filter(|row| row.counts.time_bound_ms == UNKNOWN)
            .filter_map(|row| Some((row.id, found.0.get(&row.id)?.whole?)))
            .collect()
    }

    /// The rows to search, in offset order.
    fn parts(&self, list: &List, end: Offset, compacted: bool) -> Vec<Part> {
        let (view, horizon) = match compacted {
            true => (&list.compacted[..], list.compacted_to),
            false => (&[][..], Offset(0)),
        };
        let view = view.iter().map(|row| Part { row: row.clone(), from: self.log_start() });
        let log = list.data.iter().map(|row| match row.is_open() {
            true => {
                let records = end.0.saturating_sub(row.base_offset.0);
                Listed { counts: Counts { records, ..row.counts }, ..row.clone() }
            }
            false => row.clone(),
        });
        view.chain(Part::of_log(log, self.first_offset().max(horizon))).collect()
    }

    async fn parts_of(&self, chapter: &Part) -> Result<Vec<Part>, ReadError> {
        Ok(Part::of_log(self.rows(&chapter.row).await?.iter().cloned(), chapter.from).collect())
    }

    async fn first_at(&self, mut left: Vec<Part>, time_ms: i64) -> Result<Found, ReadError> {
        left.reverse();
        while let Some(part) = left.pop() {
            if self.bound_of(&part.row).await? <= time_ms.cast_unsigned() {
                continue;
            }
            if part.row.chapter.is_some() {
                left.extend(self.parts_of(&part).await?.into_iter().rev());
            } else if let Some(found) = self.scan(&part, time_ms, time_ms).await? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Searches the rows with the highest bounds first. A bound may come from a record that was deleted since.
    async fn largest(&self, mut parts: Vec<Part>) -> Result<Found, ReadError> {
        let rank = |found: Found| found.map(|(offset, time_ms)| (time_ms, Reverse(offset)));
        let (mut queue, mut queued, mut best) = (BinaryHeap::new(), 0, None);
        loop {
            for (at, part) in parts.iter().enumerate().skip(queued) {
                let most = i64::try_from(self.bound_of(&part.row).await? - 1).unwrap_or(i64::MAX);
                queue.push(((most, Reverse(part.row.base_offset)), at));
            }
            queued = parts.len();
            let next = queue.pop().filter(|(at_best, _)| Some(*at_best) > rank(best));
            let Some(((most, _), at)) = next else { return Ok(best) };
            let part = parts[at].clone();
            if part.row.chapter.is_some() {
                parts.extend(self.parts_of(&part).await?);
                continue;
            }
            let found = match self.scan(&part, most, most).await? {
                None => self.scan(&part, best.map_or(0, |(_, time_ms)| time_ms), most).await?,
                found => found,
            };
            best = std::cmp::max_by_key(best, found, |found| rank(*found));
        }
    }

    /// The ledger's first record with a timestamp of `enough` or more; without one, its first record with the largest timestamp
    /// that is `least` or more.
    async fn scan(&self, part: &Part, least: i64, enough: i64) -> Result<Found, ReadError> {
        let place = self.place_of(&part.row).await?;
        let Some(last) = place.last() else { return Ok(None) };
        let indexed = self.entry_at(&part.row, &place, last, least.cast_unsigned()).await?;
        let whole = super::Around::ledger(part.row.base_offset..part.row.end(), last);
        let mut next = indexed.max(self.locate(&place, whole, part.from).await?.0);
        let (mut found, mut least, mut bytes) = (None, least, FIRST_READ_BYTES);
        while let Some((batches, after)) = self.batches(&part.row, next, bytes).await? {
            (next, bytes) = (after, SCAN_BYTES);
            for batch in batches {
                tokio::task::coop::consume_budget().await;
                if time_index::of_batch(&batch) <= least.cast_unsigned()
                    || cut_at(&self.role, batch.base_offset).is_some()
                {
                    continue;
                }
                for (offset, time_ms) in batch.timestamps() {
                    if offset >= part.from && time_ms >= least {
                        found = Some((offset, time_ms));
                        if time_ms >= enough {
                            return Ok(found);
                        }
                        least = time_ms + 1;
                    }
                }
            }
        }
        Ok(found)
    }

    /// An entry before which no record of the ledger has this timestamp or a later one.
    async fn entry_at(
        &self,
        row: &Listed,
        place: &Place,
        last: EntryId,
        time_ms: u64,
    ) -> Result<EntryId, ReadError> {
        if self.bound_in_header(place, last).await? == UNKNOWN {
            self.read_bounds(row, time_ms).await?;
            let mut bounds = self.bounds.lock();
            let earlier = bounds.of(row).blocks.iter().take_while(|(_, bound)| *bound <= time_ms);
            return Ok(earlier.last().map_or(EntryId(0), |(after, _)| *after));
        }
        let (mut low, mut high) = (EntryId(0), last.next());
        while low < high {
            let middle = EntryId(low.0 + (high.0 - low.0) / 2);
            match self.header_from(place, middle, high).await? {
                // An entry that a restore put in place of lost ones has no bound, and rules nothing out.
                Some((at, header)) if (LOWEST..=time_ms).contains(&header.time_bound_ms) => {
                    low = at.next();
                }
                _ => high = middle,
            }
        }
        Ok(low)
    }

    async fn bound_in_header(&self, place: &Place, entry: EntryId) -> Result<u64, ReadError> {
        let found = self.header_from(place, entry, entry.next()).await?;
        Ok(found.map_or(UNKNOWN, |(_, header)| header.time_bound_ms))
    }

    /// The time bound of a ledger or an index ledger; never [`UNKNOWN`].
    fn bound_of<'a>(&'a self, row: &'a Listed) -> BoxFuture<'a, Result<u64, ReadError>> {
        async move {
            if row.counts.time_bound_ms != UNKNOWN {
                return Ok(row.counts.time_bound_ms);
            }
            let found = self.bounds.lock().of(row).whole;
            if let Some(bound) = found {
                return Ok(bound);
            }
            let mut bound = LOWEST;
            if row.chapter.is_some() {
                for part in self.parts_of(&Part { row: row.clone(), from: Offset(0) }).await? {
                    bound = bound.max(self.bound_of(&part.row).await?);
                }
            } else {
                let place = self.place_of(row).await?;
                let Some(last) = place.last() else { return Ok(bound) };
                bound = match self.bound_in_header(&place, last).await? {
                    UNKNOWN => self.read_bounds(row, u64::MAX).await?,
                    bound => bound,
                };
            }
            self.bounds.lock().of(row).whole = (!row.is_open()).then_some(bound);
            Ok(bound)
        }
        .boxed()
    }

    /// Reads the blocks of a ledger that no search has read yet, until its bound is above `time_ms`; returns the bound.
    async fn read_bounds(&self, row: &Listed, time_ms: u64) -> Result<u64, ReadError> {
        loop {
            let (next, mut bound) = self.bounds.lock().of(row).read_until();
            if bound > time_ms {
                return Ok(bound);
            }
            let Some((batches, after)) = self.batches(row, next, SCAN_BYTES).await? else {
                return Ok(bound);
            };
            for batch in batches {
                tokio::task::coop::consume_budget().await;
                bound = bound.max(time_index::of_batch(&batch));
                self.resources.metrics.time_index_read_bytes.inc_by(batch.payload.len() as u64);
            }
            let mut bounds = self.bounds.lock();
            let bounds = bounds.of(row);
            // Another search may have read the block meanwhile.
            if bounds.read_until().0 == next {
                bounds.blocks.push((after, bound));
            }
        }
    }
}
