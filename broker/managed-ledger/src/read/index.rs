//! Finds the entry that holds an offset. The position of every entry that was written or read is remembered, in about a byte. The
//! others are found by a search.

use std::ops::Range;

use geminga_ledger::{bookie_rpc::EntryRange, entry::Entry};
use geminga_proto::{
    ids::{EntryId, LedgerId, Offset},
    storage::v1::EntryHeader,
};
use prost::encoding::{decode_varint, encode_varint};

use super::{Place, View, undecodable};
use crate::{
    cache::scaled,
    entry_header::{self, HeaderError},
    error::ReadError,
};

/// The most entries in one span. A look-up goes through them one by one.
const SPAN_ENTRIES: u64 = 256;
/// A search begins with this many interpolations. After them every second step halves the range, which bounds the steps if the
/// sizes of batches are very uneven.
const INTERPOLATIONS: u32 = 4;

/// A boundary in a ledger: the messages of earlier entries are below the offset, and those from this entry on are not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) offset: Offset,
    pub(super) entry: EntryId,
}

/// Two positions around an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Around {
    pub(super) low: Position,
    pub(super) high: Position,
}

impl Around {
    /// A whole ledger. The end of its offsets serves only for estimates.
    pub(super) fn ledger(offsets: Range<Offset>, last: EntryId) -> Self {
        let low = Position { offset: offsets.start, entry: EntryId(0) };
        Self { low, high: Position { offset: offsets.end, entry: last.next() } }
    }

    pub(super) fn entries(&self) -> u64 {
        self.high.entry.0.saturating_sub(self.low.entry.0)
    }

    /// The entry that holds the offset if all batches are alike.
    pub(super) fn interpolate(&self, offset: Offset) -> EntryId {
        let beyond_low = |offset: Offset| offset.0.saturating_sub(self.low.offset.0);
        let entries = scaled(self.entries(), beyond_low(offset), beyond_low(self.high.offset));
        EntryId(self.low.entry.0 + entries.min(self.entries().saturating_sub(1)))
    }
}

/// The known positions of one ledger, in order.
#[derive(Debug, Default)]
pub(super) struct LedgerIndex(Vec<Span>);

/// The positions of consecutive entries.
#[derive(Debug)]
struct Span {
    first: Position,
    last: Position,
    /// The offsets from each position to the next, as varints.
    steps: Vec<u8>,
}

impl LedgerIndex {
    /// With `skips`, the entries since the last position are known to have no messages.
    fn insert(&mut self, position: Position, skips: bool) {
        let is_newest = self.0.last().is_none_or(|span| span.first.entry <= position.entry);
        let at = match is_newest {
            true => self.0.len(),
            false => self.0.partition_point(|span| span.first.entry <= position.entry),
        };
        if let Some(span) = self.0[..at].last_mut() {
            let Some(skipped) = position.entry.0.checked_sub(span.last.entry.0 + 1) else { return };
            if (skips || skipped == 0) && position.entry.0 - span.first.entry.0 < SPAN_ENTRIES {
                span.steps.extend(std::iter::repeat_n(0, skipped as usize));
                let step = position.offset.0.saturating_sub(span.last.offset.0);
                encode_varint(step, &mut span.steps);
                span.last = Position { offset: span.last.offset.advance(step), ..position };
                return;
            }
        }
        self.0.insert(at, Span { first: position, last: position, steps: Vec::new() });
    }

    /// Moves both positions as close to the offset as the index allows.
    fn narrow(&self, around: &mut Around, offset: Offset) {
        let at = self.0.partition_point(|span| span.first.offset <= offset);
        let mut high = self.0.get(at).map(|span| span.first);
        if let Some(span) = self.0[..at].last() {
            let (mut low, mut next, mut steps) = (span.first, span.first, &span.steps[..]);
            while !steps.is_empty()
                && let Ok(step) = decode_varint(&mut steps)
            {
                next = Position { offset: next.offset.advance(step), entry: next.entry.next() };
                if next.offset > offset {
                    high = Some(next);
                    break;
                }
                // After a step of 0, the batch may be in the earlier entry.
                if step > 0 {
                    low = next;
                }
            }
            around.low = low;
        }
        around.high = high.filter(|high| high.entry <= around.high.entry).unwrap_or(around.high);
    }
}

impl View {
    /// Indexes a batch of the ledger that is being written. It is called for each one, in order.
    pub(crate) fn place(&self, ledger: LedgerId, base: Offset, entry: EntryId) {
        self.index.lock().entry(ledger).or_default().insert(Position { offset: base, entry }, true);
    }

    /// Indexes an entry that was read. Returns the position after it.
    pub(super) fn index(&self, ledger: LedgerId, entry: EntryId, header: &EntryHeader) -> Position {
        let base = Offset(header.base_offset);
        self.index_offsets(ledger, entry, base..base.advance(header.count.into()))
    }

    /// As [`Self::index`], for an entry with these offsets.
    pub(super) fn index_offsets(
        &self,
        ledger: LedgerId,
        entry: EntryId,
        offsets: Range<Offset>,
    ) -> Position {
        let after = Position { offset: offsets.end, entry: entry.next() };
        let mut all = self.index.lock();
        let index = all.entry(ledger).or_default();
        index.insert(Position { offset: offsets.start, entry }, false);
        index.insert(after, false);
        after
    }

    /// The closest known positions around an offset.
    pub(super) fn around(&self, ledger: LedgerId, mut whole: Around, offset: Offset) -> Around {
        if let Some(index) = self.index.lock().get(&ledger) {
            index.narrow(&mut whole, offset);
        }
        whole
    }

    /// The entry that holds `offset`, or one shortly before it; and that entry itself if the search has read it.
    pub(super) async fn locate(
        &self,
        place: &Place,
        whole: Around,
        offset: Offset,
    ) -> Result<(EntryId, Option<Entry>), ReadError> {
        if offset <= whole.low.offset {
            return Ok((EntryId(0), None));
        }
        let mut around = self.around(place.id, whole, offset);
        let is_open = |around: &Around| around.low.offset < offset && around.entries() > 1;
        if is_open(&around)
            && let Some(found) = self.locate_in_objects(place, offset).await
        {
            return Ok((found?.max(around.low.entry), None));
        }
        let mut steps = 0;
        while is_open(&around) {
            steps += 1;
            let halves = offset >= around.high.offset || (steps > INTERPOLATIONS && steps % 2 == 1);
            let at = match halves {
                true => EntryId(around.low.entry.0 + around.entries() / 2),
                false => around.interpolate(offset),
            };
            let Some((entry, header)) = self.entry_from(place, at, around.high.entry).await? else {
                around.high.entry = at;
                continue;
            };
            let after = self.index(place.id, entry.id, &header);
            if header.base_offset > offset.0 {
                around.high = Position { offset: Offset(header.base_offset), entry: at };
            } else if after.offset <= offset {
                around.low = after;
            } else {
                return Ok((entry.id, Some(entry)));
            }
        }
        Ok((around.low.entry, None))
    }

    /// The first readable header from `first` on, below `end`.
    pub(super) async fn header_from(
        &self,
        place: &Place,
        first: EntryId,
        end: EntryId,
    ) -> Result<Option<(EntryId, EntryHeader)>, ReadError> {
        Ok(self.entry_from(place, first, end).await?.map(|(entry, header)| (entry.id, header)))
    }

    async fn entry_from(
        &self,
        place: &Place,
        mut first: EntryId,
        end: EntryId,
    ) -> Result<Option<(Entry, EntryHeader)>, ReadError> {
        while first < end {
            let entries = match self.entries(place, EntryRange { first, last: first }, 1).await {
                Err(ReadError::Damaged(_)) => {
                    first = first.next();
                    continue;
                }
                entries => entries?,
            };
            let entry = entries.into_iter().next();
            let entry =
                entry.ok_or_else(|| ReadError::Unavailable("an empty answer".to_owned()))?;
            match entry_header::header_of(&entry.payload) {
                Ok(header) => return Ok(Some((entry, header))),
                Err(HeaderError::Damaged(_)) => first = first.next(),
                Err(error) => return Err(undecodable(error)),
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_index_leads_to_the_entry_of_every_offset_that_was_written_or_read(
            counts in prop::collection::vec(prop_oneof![0..3u64, 100..1_000u64], 1..600),
            first_read in any::<prop::sample::Index>(),
        ) {
            let mut starts = vec![Position { offset: Offset(1_000), entry: EntryId(0) }];
            for (n, count) in counts.iter().enumerate() {
                let Position { offset, entry } = starts[n];
                starts.push(Position { offset: offset.advance(*count), entry: entry.next() });
            }
            let (mut written, mut read) = (LedgerIndex::default(), LedgerIndex::default());
            let batches = || starts.iter().zip(&counts).filter(|(_, count)| **count > 0);
            batches().for_each(|(start, _)| written.insert(*start, true));
            for position in starts[first_read.index(counts.len())..].iter().chain(&starts) {
                read.insert(*position, false);
            }
            let whole = Around { low: starts[0], high: starts[counts.len()] };
            for (start, count) in batches() {
                for index in [&written, &read] {
                    let mut around = whole;
                    index.narrow(&mut around, start.offset.advance(count - 1));
                    prop_assert_eq!(around.low.offset, start.offset);
                    prop_assert!(around.low.entry <= start.entry && start.entry < around.high.entry);
                }
            }
            prop_assert!(read.0.len() <= 2 + counts.len() / 256);
        }
    }
}
