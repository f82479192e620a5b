//! Applies a reader's filter to stored batches.

use std::sync::Arc;

use geminga_core::context::BrokerContext;
use geminga_proto::{ids::Offset, v1::OffsetRange};
use geminga_publish::{INFLATE_INLINE_BYTES_MAX, inflate_elsewhere};
use geminga_records::{StoredBatch, filter::Filter};

use crate::conversion::decoded_bytes_at_most;

/// A reader's filter.
pub(super) struct ReaderFilter {
    filter: Arc<Filter>,
    /// The result for the last batch, by its offset: a reader with little credit reads a batch many times.
    last: Option<(Offset, Vec<bool>)>,
}

impl ReaderFilter {
    pub(crate) fn new(filter: Filter) -> Self {
        Self { filter: Arc::new(filter), last: None }
    }

    pub(super) fn text(&self) -> &str {
        self.filter.text()
    }

    /// The matching messages among these ranges of a batch.
    pub(super) async fn matching(
        &mut self,
        context: &BrokerContext,
        stored: &StoredBatch,
        ranges: &[OffsetRange],
    ) -> Vec<OffsetRange> {
        let (base, count) = (stored.base_offset, stored.header.count as usize);
        let wanted = match self.last.take() {
            Some((offset, wanted)) if offset == base && wanted.len() == count => wanted,
            _ => match decoded_bytes_at_most(stored) {
                ..=INFLATE_INLINE_BYTES_MAX => self.filter.wanted(stored),
                bytes => {
                    let _decoding = context.large_reads.turn_to_decode(bytes as u64).await;
                    let (filter, stored) = (Arc::clone(&self.filter), stored.clone());
                    inflate_elsewhere(move || filter.wanted(&stored)).await
                }
            },
        };
        let matching = only_wanted(ranges, base.0, &wanted);
        self.last = Some((base, wanted));
        matching
    }
}

fn only_wanted(ranges: &[OffsetRange], base: u64, wanted: &[bool]) -> Vec<OffsetRange> {
    let offsets = ranges.iter().flat_map(|range| range.first..=range.last);
    let mut kept: Vec<OffsetRange> = Vec::new();
    for offset in offsets.filter(|offset| wanted.get((offset - base) as usize) == Some(&true)) {
        match kept.last_mut() {
            Some(range) if range.last + 1 == offset => range.last = offset,
            _ => kept.push(OffsetRange { first: offset, last: offset }),
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_match_that_a_compacted_view_left_out_stays_out() {
        let range = |first, last| OffsetRange { first, last };
        let wanted = [true, true, true, false, true, true];
        let kept = only_wanted(&[range(10, 11), range(13, 15)], 10, &wanted);
        assert_eq!(kept, [range(10, 11), range(14, 15)]);
    }
}
