//! Mark-delete and the runs settled above it. The size depends on the number of holes, not on the backlog (C1, C2).

use geminga_proto::offset_set::{OffsetSet, pack};
use prost::encoding::encoded_len_varint;

/// Bytes of runs in a cursor's state record. The 200,000 runs that a cursor may have below feature level 10 always fit.
const STATE_BYTES_MAX: usize = 2 << 20;
/// Runs in each record that continues the state.
const PART_RUNS: usize = 65_536;

/// Settled offsets: everything below `next`, and runs above it that do not touch it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MarkDelete {
    next: u64,
    above: OffsetSet,
}

impl MarkDelete {
    /// Everything below `next` is settled, nothing else.
    #[must_use]
    pub(crate) fn new(next: u64) -> Self {
        Self { next, ..Self::default() }
    }

    /// The first offset that is not settled.
    #[must_use]
    pub(crate) fn next(&self) -> u64 {
        self.next
    }

    /// Offsets settled above mark-delete.
    #[must_use]
    pub(crate) fn above(&self) -> &OffsetSet {
        &self.above
    }

    /// The number of runs that settling `first..end` would merge into one.
    #[must_use]
    pub(crate) fn joined_by(&self, first: u64, end: u64) -> usize {
        self.above.within(first.saturating_sub(1), end.saturating_add(1)).count()
    }

    /// Settles everything below `end`. Mark-delete never falls (C2).
    pub(crate) fn settle_below(&mut self, end: u64) {
        self.next = self.above.next_outside(self.next.max(end));
        self.above.remove(0, self.next);
    }

    /// Settles `first..end`.
    pub(crate) fn settle(&mut self, first: u64, end: u64) {
        if first <= self.next {
            self.settle_below(end);
        } else {
            self.above.insert(first, end);
        }
    }

    /// Settles many ascending runs.
    pub(crate) fn settle_all(&mut self, runs: impl Iterator<Item = (u64, u64)>) {
        self.above.extend(runs);
        self.settle_below(self.next);
    }

    /// The parts of `first..end` that are not settled, ascending.
    pub(crate) fn open(&self, first: u64, end: u64) -> impl Iterator<Item = (u64, u64)> + '_ {
        self.above.gaps(first.max(self.next), end)
    }

    /// As [`Self::open`], collected.
    #[must_use]
    pub(crate) fn open_within(&self, first: u64, end: u64) -> Vec<(u64, u64)> {
        self.open(first, end).collect()
    }

    /// The stored form: gap, length, gap, length ... from mark-delete on, as far as they fit into the state record; and the other
    /// runs in packed parts, each with the offset that it counts from.
    #[must_use]
    pub(crate) fn encode_runs(&self) -> (Vec<u64>, Vec<(u64, Vec<u8>)>) {
        let (mut runs, mut at) = (self.above.iter(), self.next);
        let (mut in_state, mut bytes, mut parts) = (Vec::new(), 0, Vec::new());
        while bytes < STATE_BYTES_MAX
            && let Some((first, end)) = runs.next()
        {
            bytes += encoded_len_varint(first - at) + encoded_len_varint(end - first);
            in_state.extend([first - at, end - first]);
            at = end;
        }
        loop {
            let part: Vec<(u64, u64)> = runs.by_ref().take(PART_RUNS).collect();
            let Some(&(from, _)) = part.first() else { return (in_state, parts) };
            parts.push((from, pack(from, &part)));
        }
    }

    /// Decodes the runs of a state record. It stops at a number that overflows, so that undecodable offsets are treated as not
    /// settled.
    #[must_use]
    pub(crate) fn decode(next: u64, encoded: &[u64]) -> Self {
        let mut decoded = Self::new(next);
        decoded.settle_all(encoded.as_chunks::<2>().0.iter().scan(next, |at, pair| {
            let first = at.checked_add(pair[0])?;
            *at = first.checked_add(pair[1])?;
            Some((first, *at))
        }));
        decoded
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_settles_exactly_what_a_naive_set_settles(
            steps in prop::collection::vec((any::<bool>(), 0u64..80, 0u64..12), 0..60)
        ) {
            let (mut marks, mut naive) = (MarkDelete::default(), BTreeSet::new());
            for (below, first, length) in steps {
                let (before, runs) = (marks.next(), marks.above().runs());
                let joined = marks.joined_by(first, first + length);
                if below {
                    marks.settle_below(first);
                    naive.extend(0..first);
                } else {
                    marks.settle(first, first + length);
                    naive.extend(first..first + length);
                    if length > 0 && first > before {
                        prop_assert_eq!(marks.above().runs(), runs + 1 - joined);
                    }
                }
                prop_assert!(marks.next() >= before, "mark-delete fell (C2)");
                let next = (0..).find(|offset| !naive.contains(offset)).expect("finite");
                prop_assert_eq!(marks.next(), next);
                for offset in 0..100 {
                    let settled = offset < marks.next() || marks.above().contains(offset);
                    prop_assert_eq!(settled, naive.contains(&offset), "{}", offset);
                }
                prop_assert_eq!(marks.above().len(), naive.range(next..).count() as u64);
                let mut at = marks.next();
                for (first, end) in marks.above().iter() {
                    prop_assert!(at < first && first < end, "runs touch");
                    at = end;
                }
                let decoded = MarkDelete::decode(marks.next(), &marks.encode_runs().0);
                prop_assert_eq!(&decoded, &marks);
                let open: Vec<u64> =
                    marks.open_within(first, first + length).into_iter().flat_map(|(f, e)| f..e).collect();
                let expected: Vec<u64> = (first..first + length).filter(|o| !naive.contains(o)).collect();
                prop_assert_eq!(open, expected);
            }
        }

        #[test]
        fn foreign_runs_never_panic(next: u64, runs: Vec<u64>) {
            prop_assert!(MarkDelete::decode(next, &runs).next() >= next);
        }
    }
}
