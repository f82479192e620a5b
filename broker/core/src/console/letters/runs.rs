//! Sets of offsets as ascending, disjoint, inclusive runs. Pure.

use geminga_proto::v1::OffsetRange;

/// The set of all offsets in these ranges, which may overlap and come in any order.
pub(super) fn joined(ranges: impl IntoIterator<Item = OffsetRange>) -> Vec<OffsetRange> {
    let mut runs: Vec<_> = ranges.into_iter().filter(|range| range.first <= range.last).collect();
    runs.sort_unstable_by_key(|range| range.first);
    runs.dedup_by(|next, before| {
        let touches = next.first <= before.last.saturating_add(1);
        if touches {
            before.last = before.last.max(next.last);
        }
        touches
    });
    runs
}

/// The set of these offsets.
pub(super) fn of(offsets: impl IntoIterator<Item = u64>) -> Vec<OffsetRange> {
    joined(offsets.into_iter().map(|offset| OffsetRange { first: offset, last: offset }))
}

/// The offsets from `first` up to, but without, `end`; none if there are none.
pub(super) fn between(first: u64, end: u64) -> Option<OffsetRange> {
    (first < end).then(|| OffsetRange { first, last: end - 1 })
}

/// The runs from the first one that ends at or after this offset.
pub(super) fn from(runs: &[OffsetRange], offset: u64) -> &[OffsetRange] {
    &runs[runs.partition_point(|run| run.last < offset)..]
}

pub(super) fn contains(runs: &[OffsetRange], offset: u64) -> bool {
    from(runs, offset).first().is_some_and(|run| run.first <= offset)
}

/// The offsets that are in both sets.
pub(super) fn common(one: &[OffsetRange], other: &[OffsetRange]) -> Vec<OffsetRange> {
    let mut both = Vec::new();
    for a in one {
        for b in from(other, a.first).iter().take_while(|b| b.first <= a.last) {
            both.push(OffsetRange { first: a.first.max(b.first), last: a.last.min(b.last) });
        }
    }
    both
}

pub(super) fn count(runs: &[OffsetRange]) -> u64 {
    runs.iter().map(|run| run.last - run.first + 1).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_behave_as_the_sets_of_their_offsets() {
        let members = |bits: u64| (0..6).filter(move |offset| bits & (1 << offset) != 0);
        for (a, b) in (0..64).flat_map(|a| (0..64).map(move |b| (a, b))) {
            let (one, other) = (of(members(a)), of(members(b).rev()));
            assert_eq!(common(&one, &other), of(members(a & b)));
            assert_eq!(joined([&one[..], &other[..]].concat()), of(members(a | b)));
            assert_eq!(count(&one), u64::from(a.count_ones()));
            assert!((0..7).filter(|offset| contains(&one, *offset)).eq(members(a)));
        }
    }
}
