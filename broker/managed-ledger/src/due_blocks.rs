//! The log's side of the index of due times (L6): the batches that enter it, its records in the cursor log, and the messages that it
//! takes out of a subscription's lag. Pure.

use std::collections::BTreeMap;

use geminga_proto::{
    due_index::{BLOCK_OFFSETS, DueBlock, DueIndex, NEAR_MS, PAGE_OFFSETS, blocks_of},
    offset_set::{OffsetSet, merge_runs},
    storage::v1::DueBlocks,
};
use geminga_records::StoredBatch;

/// The blocks in one record.
pub(crate) const RECORD_BLOCKS_MAX: usize = 16_384;
/// This many changed blocks are written without waiting for another record. A load may have to read the messages of fewer.
pub(crate) const UNSAVED_BLOCKS_MAX: u64 = 256;

/// Adds a stored batch, unless each subscription must see it first: in a transaction, with an addressee, or as a chunk.
pub(crate) fn note(index: &DueIndex, batch: &StoredBatch, now_ms: u64) {
    let header = &batch.header;
    let times_ms = header.index.as_ref().map_or(&[][..], |index| &index.deliver_at_ms[..]);
    if !times_ms.is_empty()
        && header.txn.is_empty()
        && header.addressee == 0
        && batch.chunk().is_none()
    {
        let offsets = batch.base_offset.0..batch.end().0;
        index.note(offsets.zip(times_ms.iter().copied()), now_ms.saturating_add(NEAR_MS));
    }
}

/// Blocks, by number, as records.
pub(crate) fn records(blocks: BTreeMap<u64, DueBlock>) -> impl Iterator<Item = DueBlocks> {
    let mut blocks = blocks.into_iter();
    std::iter::from_fn(move || {
        let (mut record, mut before) = (DueBlocks::default(), 0);
        for (number, block) in blocks.by_ref().take(RECORD_BLOCKS_MAX) {
            record.number_steps.push(number - std::mem::replace(&mut before, number));
            record.unknown_offsets.push(!block.offsets);
            record.due_ms.push(block.due_ms);
        }
        (!record.due_ms.is_empty()).then_some(record)
    })
}

pub(crate) fn apply(blocks: &mut BTreeMap<u64, DueBlock>, record: &DueBlocks) {
    let numbers = record.number_steps.iter().scan(0_u64, |number, step| {
        *number = number.checked_add(*step).filter(|sum| *sum < u64::MAX / PAGE_OFFSETS)?;
        Some(*number)
    });
    let values = record.unknown_offsets.iter().zip(&record.due_ms);
    let values = values.map(|(&unknown, &due_ms)| DueBlock { offsets: !unknown, due_ms });
    blocks.extend(numbers.zip(values));
}

/// The offset after the last one that the blocks know.
pub(crate) fn end(blocks: &BTreeMap<u64, DueBlock>) -> u64 {
    blocks.last_key_value().map_or(0, |(number, block)| {
        (number + 1) * BLOCK_OFFSETS - u64::from(block.offsets.leading_zeros())
    })
}

/// Ascending ranges of `start..end` with all its unsettled messages that may be due at this time, and with no other unsettled one.
pub(crate) fn near_ranges(
    index: DueIndex,
    settled: &OffsetSet,
    (mut start, end): (u64, u64),
    now_ms: u64,
) -> impl Iterator<Item = (u64, u64)> + '_ {
    let pages = std::iter::from_fn(move || {
        let from = Some(start).filter(|from| *from < end)?;
        let Some(page) = index.page(from) else {
            start = index.next_in_page(from).map_or(end, |next| next.min(end));
            return Some(vec![(from, start)]);
        };
        start = (from + 1).next_multiple_of(PAGE_OFFSETS).min(end);
        let mut runs = Vec::new();
        for (first, bits) in blocks_of(from, start) {
            let mut near = bits & !page.distant(first, now_ms);
            if near != 0 {
                near &= !settled.word(first);
            }
            while near != 0 {
                let low = near.trailing_zeros();
                let high = low + (near >> low).trailing_ones();
                runs.push((first + u64::from(low), first + u64::from(high)));
                near &= u64::MAX.checked_shl(high).unwrap_or(0);
            }
        }
        merge_runs(&mut runs);
        Some(runs)
    });
    pages.flatten()
}

#[cfg(test)]
mod tests {
    use geminga_proto::due_index::DueIndexBudget;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn a_stored_index_leaves_out_only_settled_messages_and_those_that_are_not_due(
            delayed in prop::collection::vec((0u64..13_000, 1u64..200, 1u64..100), 0..12),
            acked in prop::collection::vec((0u64..13_000, 1u64..100), 0..80),
            (start, until, now_ms) in (0u64..6_000, 6_000u64..14_000, 0u64..100),
        ) {
            let messages = |&(first, count, due_ms): &(u64, u64, u64)| (first..first + count).map(move |at| (at, due_ms));
            let dues: BTreeMap<u64, u64> = delayed.iter().flat_map(messages).collect();
            let (mut stored, mut settled) = (BTreeMap::new(), OffsetSet::default());
            let index = DueIndex::new(DueIndexBudget::new(1 << 20), &stored, 0);
            index.note(dues.clone().into_iter(), 0);
            while index.unsaved() > 0 {
                records(index.take_unsaved(5)).for_each(|record| apply(&mut stored, &record));
            }
            prop_assert_eq!(&stored, &index.blocks(0));
            prop_assert_eq!(end(&stored), dues.keys().next_back().map_or(0, |last| last + 1));
            settled.extend(acked.iter().map(|run| (run.0, run.0 + run.1)));
            let is_distant = |at: &u64| {
                dues.contains_key(at) && dues.range(at / 64 * 64..at / 64 * 64 + 64).all(|(_, due_ms)| *due_ms > now_ms)
            };
            let expected = settled.gaps(start, until).flat_map(|run| run.0..run.1).filter(|at| !is_distant(at));
            let near = near_ranges(index, &settled, (start, until), now_ms).flat_map(|range| settled.gaps(range.0, range.1));
            prop_assert!(near.flat_map(|run| run.0..run.1).eq(expected));
        }
    }
}
