use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::list::Log;

const SIZE: usize = 4;

/// A segment's list as its owner keeps it, with the contents of its index ledgers.
#[derive(Default)]
struct Shelf {
    list: Option<List>,
    stored: BTreeMap<u64, Bytes>,
    next: u64,
    /// Ledgers that are kept, oldest first.
    kept: Vec<Listed>,
    /// The number of times that a row went into an index ledger.
    bound: u64,
    rows_max: usize,
}

impl Shelf {
    fn list(&mut self) -> &mut List {
        self.list.get_or_insert_with(List::empty)
    }

    fn roll(&mut self, records: u64) {
        self.next += 1;
        let (id, at_ms) = (LedgerId(self.next), self.next * 10);
        let counts = Counts {
            entries: records,
            records,
            bytes: records * 7,
            first_publish_ms: at_ms,
            last_publish_ms: at_ms + 9,
            time_bound_ms: at_ms + 10,
            ..Counts::default()
        };
        let list = self.list();
        list.open(Log::Data, id).expect("capacity");
        list.close(id, counts);
        let listed = list.data.last().expect("it was opened").clone();
        self.kept.push(listed);
        while let Some(rows) = self.list().to_bind(SIZE, |_| true) {
            self.next += 1;
            let id = LedgerId(self.next);
            let bytes = encode_rows(&self.list().data[rows.clone()]);
            self.stored.insert(id.0, bytes);
            self.bound += rows.len() as u64;
            self.list().begin_chapter(id, Offset(0));
            self.list().bind(id, rows);
        }
        self.rows_max = self.rows_max.max(self.list().data.len());
    }

    fn trim(&mut self) {
        while let Some(chapter) = self.list().data.first().filter(|row| row.chapter.is_some()) {
            let id = chapter.id;
            let rows = decode_rows(&self.stored.remove(&id.0).expect("stored")).expect("sound");
            self.list().unbind(id, &rows).expect("its rows");
        }
        let first = self.list().data.first().expect("one is left").id;
        assert_eq!(first, self.kept.remove(0).id, "the oldest");
        self.list().drop_ledgers(&[first]);
    }

    /// All ledgers, found by expanding every index ledger.
    fn ledgers(&mut self) -> Vec<Listed> {
        let mut left: Vec<Listed> = self.list().data.iter().rev().cloned().collect();
        let mut found = Vec::new();
        while let Some(row) = left.pop() {
            match row.chapter {
                None => found.push(row),
                Some(_) => {
                    let rows = decode_rows(&self.stored[&row.id.0]).expect("sound");
                    assert_eq!(row, Listed::chapter_of(row.id, &rows));
                    left.extend(rows.into_iter().rev());
                }
            }
        }
        found
    }
}

proptest! {
    #[test]
    fn index_ledgers_lose_no_ledger_whatever_is_added_and_trimmed(steps in prop::collection::vec((0u64..4, 0usize..3), 1..200)) {
        let mut shelf = Shelf::default();
        for (records, trims) in steps {
            shelf.roll(records);
            for _ in 0..trims.min(shelf.kept.len() - 1) {
                shelf.trim();
            }
            let list = shelf.list().clone();
            prop_assert_eq!(List::decode(&list.encode().expect("fits")), Ok(list));
        }
        let kept = shelf.kept.clone();
        prop_assert_eq!(shelf.ledgers(), kept.clone());
        let sum = |rows: &[Listed]| rows.iter().map(Listed::ledgers).sum::<u64>();
        prop_assert_eq!(sum(&shelf.list().data), kept.len() as u64);
    }
}

#[test]
fn a_list_of_ten_thousand_ledgers_is_as_long_as_one_of_a_hundred() {
    let mut shelf = Shelf::default();
    for _ in 0..10_000 {
        shelf.roll(1);
    }
    assert!(shelf.rows_max <= 8 * 3 * SIZE, "{} rows", shelf.rows_max);
    // With this retention each row is written once, plus a little for the higher index ledgers.
    assert!(shelf.bound < 10_000 * 4 / 3 + 100, "{}", shelf.bound);
    for _ in 0..10_000 {
        shelf.roll(1);
        shelf.trim();
    }
    assert!(shelf.rows_max <= 8 * 4 * SIZE, "{} rows", shelf.rows_max);
    assert!(shelf.bound < 20_000 * 3 / 2, "what came out does not go in again: {}", shelf.bound);
    assert_eq!(shelf.ledgers().len(), 10_000);
}

#[test]
fn rows_of_another_index_ledger_are_refused() {
    let mut shelf = Shelf::default();
    for _ in 0..5 * SIZE {
        shelf.roll(2);
    }
    let chapter = shelf.list().data.iter().find(|row| row.chapter.is_some()).expect("one").clone();
    let rows = decode_rows(&shelf.stored[&chapter.id.0]).expect("sound");
    let before = shelf.list().clone();
    assert!(shelf.list().unbind(chapter.id, &rows[1..]).is_err());
    assert!(shelf.list().unbind(LedgerId(999), &rows).is_err());
    assert_eq!(*shelf.list(), before);
    shelf.list().unbind(chapter.id, &rows).expect("its own");
    let newer = wire::ChapterRows { format: FORMAT + 1, rows: Vec::new() }.encode_to_vec();
    assert!(matches!(decode_rows(&newer), Err(ListError::Newer(_))));
}
