//! The parts of the log that may hold messages that are not due yet. They are few, so each deduplication snapshot has them, and a new
//! cursor finds such messages without a read of the whole log (C8). Pure.

use geminga_proto::{offset_set::OffsetSet, storage::v1::dedup_snapshot::DelayedSpan};

/// Few enough for an inline snapshot.
const SPANS_MAX: usize = 16;

/// Ordered by first offset. They may overlap.
#[derive(Clone, Debug, Default)]
pub(crate) struct DelayedSpans(Vec<DelayedSpan>);

impl DelayedSpans {
    pub(crate) fn restore(spans: &[DelayedSpan]) -> Self {
        Self(spans.to_vec())
    }

    /// Adds a span. If there are too many, it joins the two neighbours that then cover the fewest further offsets for the shortest time.
    pub(crate) fn add(&mut self, span: DelayedSpan, now_ms: u64) {
        let spans = &mut self.0;
        spans.retain(|other| other.due_ms > now_ms);
        spans.insert(spans.partition_point(|other| other.first_offset <= span.first_offset), span);
        if spans.len() <= SPANS_MAX {
            return;
        }
        let area = |span: DelayedSpan| {
            let offsets = span.end_offset.saturating_sub(span.first_offset);
            u128::from(offsets) * u128::from(span.due_ms.saturating_sub(now_ms))
        };
        let growth = |at: &usize| {
            let (one, next) = (spans[*at - 1], spans[*at]);
            area(joined(one, next)).saturating_sub(area(one)).saturating_sub(area(next))
        };
        if let Some(at) = (1..spans.len()).min_by_key(growth) {
            let next = spans.remove(at);
            spans[at - 1] = joined(spans[at - 1], next);
        }
    }

    /// The spans that are not due at this time.
    pub(crate) fn not_due(&self, now_ms: u64) -> Vec<DelayedSpan> {
        self.0.iter().filter(|span| span.due_ms > now_ms).copied().collect()
    }

    /// The offsets of those spans.
    pub(crate) fn offsets(&self, now_ms: u64) -> OffsetSet {
        let mut offsets = OffsetSet::default();
        for span in self.not_due(now_ms) {
            offsets.insert(span.first_offset, span.end_offset);
        }
        offsets
    }
}

fn joined(one: DelayedSpan, next: DelayedSpan) -> DelayedSpan {
    let (end_offset, due_ms) = (one.end_offset.max(next.end_offset), one.due_ms.max(next.due_ms));
    DelayedSpan { end_offset, due_ms, ..one }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn message(offset: u64, due_ms: u64) -> DelayedSpan {
        DelayedSpan { first_offset: offset, end_offset: offset + 1, due_ms }
    }

    #[test]
    fn one_message_for_the_far_future_does_not_keep_the_log_behind_it_covered() {
        let mut spans = DelayedSpans::default();
        spans.add(message(0, u64::MAX / 2), 0);
        for now_ms in 1..100_000 {
            spans.add(message(now_ms * 10, now_ms + 1_000), now_ms);
        }
        let covered = spans.offsets(100_000);
        assert!(covered.contains(0) && covered.len() < 12_000, "{spans:?}");
    }

    proptest! {
        #[test]
        fn every_message_that_is_not_due_is_covered(
            messages in prop::collection::vec((0u64..500, 1u64..200), 1..150),
            later_ms in 0u64..100,
        ) {
            // Message n is noted at time n, at any offset.
            let mut spans = DelayedSpans::default();
            for (now_ms, (offset, delay_ms)) in (0..).zip(&messages) {
                spans.add(message(*offset, now_ms + delay_ms), now_ms);
                spans = DelayedSpans::restore(&spans.not_due(now_ms));
                prop_assert!(spans.0.len() <= SPANS_MAX);
            }
            let now_ms = messages.len() as u64 + later_ms;
            let covered = spans.offsets(now_ms);
            for (noted_ms, (offset, delay_ms)) in (0u64..).zip(&messages) {
                prop_assert!(noted_ms + delay_ms <= now_ms || covered.contains(*offset));
            }
        }
    }
}
