//! The rows of a range of one ledger, ascending in one array. A map would allocate for every few rows of a read. Pure.

use geminga_proto::ids::EntryId;

use super::Row;

/// Sorts the rows by entry, and keeps the last one of each.
pub(crate) fn keep_last(rows: &mut Vec<(EntryId, Row)>) {
    // A stable sort allocates, even if nothing moves.
    if !rows.is_sorted_by_key(|(entry, _)| *entry) {
        rows.sort_by_key(|(entry, _)| *entry);
    }
    rows.dedup_by(|later, earlier| {
        let is_same = later.0 == earlier.0;
        if is_same {
            *earlier = *later;
        }
        is_same
    });
}

/// An entry's row among ascending ones.
pub(crate) fn row_of(rows: &[(EntryId, Row)], entry: EntryId) -> Option<Row> {
    rows.binary_search_by_key(&entry, |(entry, _)| *entry).ok().map(|at| rows[at].1)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn rows_replace_each_other_as_in_a_map(ids in prop::collection::vec(0..20_u64, 0..60)) {
            let row = |file: u64| Row { file, position: 0, length: 0, digest: 0 };
            let mut rows: Vec<(EntryId, Row)> =
                ids.into_iter().zip(0_u64..).map(|(id, file)| (EntryId(id), row(file))).collect();
            let mut model = BTreeMap::new();
            for (entry, row) in &rows {
                model.insert(*entry, *row);
            }
            keep_last(&mut rows);
            for entry in (0..20).map(EntryId) {
                prop_assert_eq!(row_of(&rows, entry), model.get(&entry).copied());
            }
            prop_assert_eq!(rows, model.into_iter().collect::<Vec<_>>());
        }
    }
}
