//! Finds offsets in a ledger: some positions are remembered, and the others are found by binary search.

use std::collections::BTreeMap;

use geminga_ledger::bookie_rpc::EntryRange;
use geminga_proto::{
    ids::{EntryId, LedgerId, Offset},
    storage::v1::EntryHeader,
};

use super::{Place, View};
use crate::{
    entry_header::{self, HeaderError},
    error::ReadError,
    list::Listed,
};

/// The offset of one in this many entries of a ledger is indexed.
const INDEX_EVERY: u64 = 16;

/// A sparse index of one ledger: base offset -> entry. Both increase.
#[derive(Debug, Default)]
pub(super) struct LedgerIndex(BTreeMap<u64, u64>);

impl LedgerIndex {
    /// Indexes a position, unless one nearby is already indexed.
    fn insert(&mut self, base: Offset, entry: EntryId) {
        let before = self.0.range(..=base.0).next_back();
        let after = self.0.range(base.0..).next();
        let far = |place: Option<(&u64, &u64)>| {
            place.is_none_or(|(_, at)| at.abs_diff(entry.0) >= INDEX_EVERY)
        };
        if far(before) && far(after) {
            self.0.insert(base.0, entry.0);
        }
    }

    /// The closest entry known to start at or below the offset.
    fn at_or_below(&self, offset: Offset) -> Option<EntryId> {
        self.0.range(..=offset.0).next_back().map(|(_, entry)| EntryId(*entry))
    }
}

impl View {
    /// Indexes the position of an offset in a ledger being written. Only a sample of the entries is kept.
    pub(crate) fn place(&self, ledger: LedgerId, base: Offset, entry: EntryId) {
        if entry.0.is_multiple_of(INDEX_EVERY) {
            self.index(ledger, base, entry);
        }
    }

    pub(super) fn index(&self, ledger: LedgerId, base: Offset, entry: EntryId) {
        self.index.lock().entry(ledger).or_default().insert(base, entry);
    }

    /// An entry at or before the one that holds `offset`, found through the index or else by binary search.
    pub(super) async fn locate(
        &self,
        place: &Place,
        listed: &Listed,
        last: EntryId,
        offset: Offset,
    ) -> Result<EntryId, ReadError> {
        if offset <= listed.base_offset {
            return Ok(EntryId(0));
        }
        if let Some(found) = self.locate_in_objects(place, offset).await {
            return found;
        }
        let known = self.index.lock().get(&listed.id).and_then(|index| index.at_or_below(offset));
        let (mut low, mut high) = (known.unwrap_or(EntryId(0)).0, last.0);
        if known.is_some() && self.is_fully_indexed(listed.id, last) {
            return Ok(EntryId(low));
        }
        // A sequential reader is one step away from a known position, so check there first.
        let mut near = known.is_some();
        while high - low > INDEX_EVERY {
            let middle = EntryId(if std::mem::take(&mut near) {
                low + INDEX_EVERY
            } else {
                low + (high - low) / 2
            });
            match self.header_from(place, middle, EntryId(high)).await? {
                Some((at, header)) if header.base_offset <= offset.0 => low = at.0,
                _ => high = middle.0,
            }
        }
        Ok(EntryId(low))
    }

    /// The first readable header from `first` on, below `end`.
    pub(super) async fn header_from(
        &self,
        place: &Place,
        mut first: EntryId,
        end: EntryId,
    ) -> Result<Option<(EntryId, EntryHeader)>, ReadError> {
        while first < end {
            let entries = match self.entries(place, EntryRange { first, last: first }, 1).await {
                Err(ReadError::Damaged(_)) => {
                    first = first.next();
                    continue;
                }
                entries => entries?,
            };
            let entry = entries
                .first()
                .ok_or_else(|| ReadError::Unavailable("an empty answer".to_owned()))?;
            match entry_header::decode(&entry.payload) {
                Ok((header, _)) => return Ok(Some((first, header))),
                Err(HeaderError::Newer(newer)) => return Err(newer.into()),
                Err(HeaderError::Damaged(_)) => first = first.next(),
            }
        }
        Ok(None)
    }

    /// The index was kept while all of the ledger was written or replayed: the next place is at most a step away.
    fn is_fully_indexed(&self, ledger: LedgerId, last: EntryId) -> bool {
        self.index
            .lock()
            .get(&ledger)
            .is_some_and(|index| index.0.len() as u64 * INDEX_EVERY > last.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_leads_to_an_entry_at_or_before_the_offset() {
        let mut index = LedgerIndex::default();
        // First the tail, then all of it: whoever comes first.
        for entry in (80..100u64).chain(0..100) {
            index.insert(Offset(1000 + entry * 7), EntryId(entry));
        }
        assert!(index.0.len() < 10, "it is sparse");
        assert_eq!(index.at_or_below(Offset(999)), None);
        for entry in 0..100u64 {
            let found = index.at_or_below(Offset(1000 + entry * 7 + 3)).expect("known").0;
            assert!(found <= entry && entry - found < 2 * INDEX_EVERY, "{entry}: {found}");
        }
    }
}
