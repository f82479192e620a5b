//! The rows of one journal file that are only in memory.
//!
//! A ledger's entries come in order, so its rows are appended to vectors. Each vector is for a page of ids, which bounds the cost of
//! a row that comes out of order.

use std::collections::BTreeMap;

use geminga_proto::ids::{EntryId, LedgerId};

use super::Row;

/// The ids of one page.
const PAGE_ENTRIES: u64 = 256;

type Key = (LedgerId, EntryId);

/// Rows in the order of their ledgers and entries.
#[derive(Clone, Debug, Default)]
pub struct FileRows {
    pages: BTreeMap<(LedgerId, u64), Vec<(EntryId, Row)>>,
    count: usize,
}

fn page_of((ledger, entry): Key) -> (LedgerId, u64) {
    (ledger, entry.0 / PAGE_ENTRIES)
}

impl FileRows {
    /// Adds a row, in place of an earlier one of the same entry.
    pub(super) fn insert(&mut self, key: Key, row: Row) {
        // Of many slow ledgers, each has one row in a file.
        let page = self.pages.entry(page_of(key)).or_insert_with(|| Vec::with_capacity(1));
        let found = if page.last().is_none_or(|(last, _)| *last < key.1) {
            Err(page.len())
        } else {
            page.binary_search_by_key(&key.1, |(entry, _)| *entry)
        };
        match found {
            Ok(index) => page[index].1 = row,
            Err(index) => {
                page.insert(index, (key.1, row));
                self.count += 1;
            }
        }
    }

    pub(super) fn get(&self, key: Key) -> Option<Row> {
        let page = self.pages.get(&page_of(key))?;
        let index = page.binary_search_by_key(&key.1, |(entry, _)| *entry).ok()?;
        Some(page[index].1)
    }

    pub(super) fn remove_ledger(&mut self, ledger: LedgerId) {
        let pages = self.pages.range((ledger, 0)..=(ledger, u64::MAX));
        let pages: Vec<(LedgerId, u64)> = pages.map(|(page, _)| *page).collect();
        for page in pages {
            self.count -= self.pages.remove(&page).map_or(0, |rows| rows.len());
        }
    }

    /// The number of rows.
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// All rows, ascending.
    pub(crate) fn rows(&self) -> impl Iterator<Item = (Key, Row)> + '_ {
        self.rows_from((LedgerId(0), EntryId(0)))
    }

    /// The rows from this key on, ascending.
    pub(crate) fn rows_from(&self, from: Key) -> impl Iterator<Item = (Key, Row)> + '_ {
        self.pages.range(page_of(from)..).flat_map(move |(&(ledger, _), page)| {
            let skipped = page.partition_point(|(entry, _)| (ledger, *entry) < from);
            page[skipped..].iter().map(move |&(entry, row)| ((ledger, entry), row))
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_rows_are_those_of_a_map_in_any_order(
            steps in prop::collection::vec((0..20u8, 0..3u64, 0..24u64), 0..200)
        ) {
            let (mut rows, mut map) = (FileRows::default(), BTreeMap::<Key, Row>::new());
            for (position, (step, ledger, entry)) in (0u64..).zip(steps) {
                let key = (LedgerId(ledger), EntryId(entry * PAGE_ENTRIES / 8));
                prop_assert_eq!(rows.get(key), map.get(&key).copied());
                let expected = map.range(key..).map(|(key, row)| (*key, *row));
                prop_assert!(rows.rows_from(key).eq(expected));
                if step == 0 {
                    rows.remove_ledger(key.0);
                    map.retain(|known, _| known.0 != key.0);
                } else {
                    let row = Row { file: 1, position, length: 40, digest: 0 };
                    rows.insert(key, row);
                    map.insert(key, row);
                }
                prop_assert_eq!(rows.count(), map.len());
            }
            prop_assert!(rows.rows().eq(map));
        }
    }
}
