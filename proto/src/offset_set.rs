//! A set of offsets as packed runs, for sets with millions of them: a run takes two bytes where it and the gap before it are
//! shorter than 128 offsets, and four where they are shorter than 16,384.

use std::collections::BTreeMap;

use prost::encoding::{decode_varint, encode_varint};

/// Runs in one leaf. A look-up or a change unpacks one leaf as far as it must.
const LEAF_RUNS_MAX: usize = 64;
/// A leaf with fewer runs is merged with the one before it.
const LEAF_RUNS_MIN: usize = LEAF_RUNS_MAX / 4;
/// The spare capacity that a leaf gets when it grows, bytes.
const LEAF_SPARE_BYTES: usize = 16;

/// Offsets, kept as half-open runs `[start, end)` that neither overlap nor touch.
#[derive(Clone, Debug, Default)]
pub struct OffsetSet {
    /// Packed runs, by the start of the first one.
    leaves: BTreeMap<u64, Vec<u8>>,
    len: u64,
    runs: usize,
}

impl OffsetSet {
    /// The number of offsets.
    #[must_use]
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Whether the set holds no offset.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.runs == 0
    }

    /// The number of runs.
    #[must_use]
    pub fn runs(&self) -> usize {
        self.runs
    }

    /// Whether the offset is in the set.
    #[must_use]
    pub fn contains(&self, offset: u64) -> bool {
        self.next_inside(offset) == Some(offset)
    }

    /// The first offset at or after `from` that is not in the set.
    #[must_use]
    pub fn next_outside(&self, from: u64) -> u64 {
        self.first_from(from).filter(|run| run.0 == from).map_or(from, |run| run.1)
    }

    /// The first offset at or after `from` that is in the set.
    #[must_use]
    pub fn next_inside(&self, from: u64) -> Option<u64> {
        self.first_from(from).map(|run| run.0)
    }

    /// The first run that ends after `from`, clipped to begin there. Most sets are empty most of the time.
    fn first_from(&self, from: u64) -> Option<(u64, u64)> {
        if self.is_empty() { None } else { self.within(from, u64::MAX).next() }
    }

    /// The last run.
    #[must_use]
    pub fn last(&self) -> Option<(u64, u64)> {
        self.leaves.last_key_value().and_then(|(first, leaf)| unpack(*first, leaf).last())
    }

    /// All runs, in order.
    pub fn iter(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        self.within(0, u64::MAX)
    }

    /// The runs within `[start, end)`, clipped to that range.
    pub fn within(&self, start: u64, end: u64) -> impl Iterator<Item = (u64, u64)> + '_ {
        let first = self.leaves.range(..=start).next_back().map_or(start, |(first, _)| *first);
        self.leaves
            .range(first..)
            .flat_map(|(first, leaf)| unpack(*first, leaf))
            .skip_while(move |run| run.1 <= start)
            .map(move |run| (run.0.max(start), run.1.min(end)))
            .take_while(|run| run.0 < run.1)
    }

    /// The runs of `[start, end)` that are not in the set.
    pub fn gaps(&self, start: u64, end: u64) -> impl Iterator<Item = (u64, u64)> + '_ {
        let runs = self.within(start, end).chain([(end, end)]);
        runs.scan(start, |at, run| Some((std::mem::replace(at, run.1), run.0)))
            .filter(|gap| gap.0 < gap.1)
    }

    /// Adds `[start, end)`.
    pub fn insert(&mut self, start: u64, end: u64) {
        if start < end && !self.edit_leaf(start, end, true) {
            self.replace(start, end, Some((start, end)));
        }
    }

    /// Removes `[start, end)`.
    pub fn remove(&mut self, start: u64, end: u64) {
        if self.next_inside(start).is_some_and(|first| first < end)
            && !self.edit_leaf(start, end, false)
        {
            self.replace(start, end, None);
        }
    }

    /// Adds or removes `[start, end)` by rewriting only the runs that it touches. Returns false, and changes nothing, if that
    /// would change a leaf's first offset, involve a second leaf, or leave too few or too many runs in the leaf.
    fn edit_leaf(&mut self, start: u64, end: u64, adds: bool) -> bool {
        let runs_min = if self.leaves.len() == 1 { 1 } else { LEAF_RUNS_MIN };
        let found = self.leaves.range_mut(..=end).next_back();
        let Some((&first, leaf)) = found.filter(|(first, _)| **first < start) else { return false };
        // The first `kept` bytes stay. Their last run ends at `from`.
        let (mut rest, mut kept, mut from) = (&leaf[..], 0, first);
        let mut next = next_run(from, &mut rest);
        while let Some(run) = next.filter(|run| run.1 < start) {
            (kept, from) = (leaf.len() - rest.len(), run.1);
            next = next_run(from, &mut rest);
        }
        let (mut left, mut right, mut old_runs, mut old_len) = (start, end, 0, 0);
        while let Some(run) = next.filter(|run| run.0 <= end) {
            (left, right) = (left.min(run.0), right.max(run.1));
            (old_runs, old_len) = (old_runs + 1, old_len + (run.1 - run.0));
            next = next_run(run.1, &mut rest);
        }
        let new = if adds { [(left, right), (0, 0)] } else { [(left, start), (end, right)] };
        let new = || new.into_iter().filter(|run| run.0 < run.1);
        // A run is two varints, and each of them has one byte without the high bit.
        let runs = leaf.iter().filter(|byte| **byte < 0x80).count() / 2 - old_runs + new().count();
        if !(runs_min..=LEAF_RUNS_MAX).contains(&runs) {
            return false;
        }
        // The next run is written again too, because its gap changes.
        let (old, packed) = (kept..leaf.len() - rest.len(), pack_all(from, new().chain(next), 8));
        let growth = packed.len().saturating_sub(old.len());
        if leaf.len() + growth > leaf.capacity() {
            leaf.reserve_exact(growth + LEAF_SPARE_BYTES);
        }
        drop(leaf.splice(old, packed));
        self.runs = self.runs - old_runs + new().count();
        self.len = self.len - old_len + new().map(|run| run.1 - run.0).sum::<u64>();
        true
    }

    /// Replaces the offsets of `[start, end)` by the `new` run, if there is one.
    fn replace(&mut self, start: u64, end: u64, mut new: Option<(u64, u64)>) {
        let near = self.leaves.range(..=start).next_back().or_else(|| self.leaves.iter().next());
        let first = near.map_or(start, |(first, _)| *first);
        let mut runs: Vec<(u64, u64)> = Vec::new();
        let mut push = |run: (u64, u64)| match runs.last_mut() {
            Some(last) if last.1 == run.0 => last.1 = run.1,
            _ => runs.push(run),
        };
        while let Some((&leaf, _)) = self.leaves.range(first..=end.max(first)).next() {
            for old in self.take_leaf(leaf) {
                if old.0 < start {
                    push((old.0, old.1.min(start)));
                }
                if old.1 > end {
                    new.take().into_iter().for_each(&mut push);
                    push((old.0.max(end), old.1));
                }
            }
        }
        new.into_iter().for_each(push);
        if runs.is_empty() {
            return;
        }
        if runs.len() < LEAF_RUNS_MIN
            && let Some((&before, _)) = self.leaves.range(..first).next_back()
        {
            runs = [self.take_leaf(before), runs].concat();
        }
        let leaves = runs.len().div_ceil(LEAF_RUNS_MAX);
        runs.chunks(runs.len().div_ceil(leaves)).for_each(|leaf| self.put_leaf(leaf));
    }

    fn take_leaf(&mut self, first: u64) -> Vec<(u64, u64)> {
        let leaf = self.leaves.remove(&first).unwrap_or_default();
        let mut runs = Vec::with_capacity(leaf.len() / 2);
        runs.extend(unpack(first, &leaf));
        self.runs -= runs.len();
        self.len -= runs.iter().map(|run| run.1 - run.0).sum::<u64>();
        runs
    }

    fn put_leaf(&mut self, runs: &[(u64, u64)]) {
        let Some(&(first, _)) = runs.first() else { return };
        self.runs += runs.len();
        self.len += runs.iter().map(|run| run.1 - run.0).sum::<u64>();
        let mut leaf = pack(first, runs);
        leaf.shrink_to_fit();
        self.leaves.insert(first, leaf);
    }
}

impl PartialEq for OffsetSet {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for OffsetSet {}

/// Adds runs. Many runs in order behind the last one of the set take linear time.
impl Extend<(u64, u64)> for OffsetSet {
    fn extend<I: IntoIterator<Item = (u64, u64)>>(&mut self, runs: I) {
        let mut leaf: Vec<(u64, u64)> = Vec::new();
        let mut last_end = self.last().map(|run| run.1);
        for (start, end) in runs.into_iter().filter(|run| run.0 < run.1) {
            let follows = last_end.is_none_or(|last_end| last_end < start);
            last_end = last_end.max(Some(end));
            leaf.push((start, end));
            if !follows {
                leaf.drain(..).for_each(|run| self.insert(run.0, run.1));
            } else if leaf.len() == LEAF_RUNS_MAX {
                self.put_leaf(&std::mem::take(&mut leaf));
            }
        }
        leaf.into_iter().for_each(|run| self.insert(run.0, run.1));
    }
}

/// Sorts half-open runs, and merges those that overlap or touch.
pub fn merge_runs(runs: &mut Vec<(u64, u64)>) {
    runs.sort_unstable();
    runs.dedup_by(|next, run| {
        let touches = next.0 <= run.1;
        if touches {
            run.1 = run.1.max(next.1);
        }
        touches
    });
}

/// Ascending runs as varints: gap, length, gap, length ... from the offset `from` on.
#[must_use]
pub fn pack(from: u64, runs: &[(u64, u64)]) -> Vec<u8> {
    pack_all(from, runs.iter().copied(), runs.len() * 2)
}

fn pack_all(mut from: u64, runs: impl Iterator<Item = (u64, u64)>, capacity: usize) -> Vec<u8> {
    let mut packed = Vec::with_capacity(capacity);
    for (start, end) in runs {
        for number in [start - from, end - start] {
            match number {
                0..0x80 => packed.push(number as u8),
                _ => encode_varint(number, &mut packed),
            }
        }
        from = end;
    }
    packed
}

/// Reads what [`pack`] wrote. The runs end at damaged bytes, or at a number that overflows.
pub fn unpack(mut from: u64, mut packed: &[u8]) -> impl Iterator<Item = (u64, u64)> + '_ {
    std::iter::from_fn(move || next_run(from, &mut packed).inspect(|run| from = run.1)).fuse()
}

/// Takes the next run from `packed`. The run before it ended at `from`.
#[inline]
fn next_run(from: u64, packed: &mut &[u8]) -> Option<(u64, u64)> {
    let (gap, len, rest) = match *packed {
        [gap @ 0..0x80, len @ 0..0x80, rest @ ..] => (u64::from(*gap), u64::from(*len), rest),
        long => long_run(long)?,
    };
    *packed = rest;
    let start = from.checked_add(gap)?;
    Some((start, start.checked_add(len)?))
}

/// The gap and the length of a run, and the bytes after it. It is a separate function so that [`next_run`] can be inlined.
#[inline(never)]
fn long_run(mut packed: &[u8]) -> Option<(u64, u64, &[u8])> {
    if packed.is_empty() {
        return None; // a failed decode would allocate its error
    }
    Some((decode_varint(&mut packed).ok()?, decode_varint(&mut packed).ok()?, packed))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const OFFSETS: u64 = 1_200;

    fn runs_of(model: &[bool], inside: bool, start: u64, end: u64) -> Vec<(u64, u64)> {
        let mut runs: Vec<(u64, u64)> = Vec::new();
        for offset in (start..end).filter(|offset| model[*offset as usize] == inside) {
            match runs.last_mut() {
                Some(last) if last.1 == offset => last.1 += 1,
                _ => runs.push((offset, offset + 1)),
            }
        }
        runs
    }

    proptest! {
        #[test]
        fn it_holds_the_same_offsets_as_a_plain_set(
            stride in 1u64..9,
            changes in prop::collection::vec(
                (any::<bool>(), 0u64..900, prop_oneof![9 => 0u64..4, 1 => 0u64..300]), 0..100,
            ),
        ) {
            let mut model: Vec<bool> = (0..OFFSETS).map(|at| at < 900 && at % stride == 0).collect();
            let mut set = OffsetSet::default();
            set.extend((0..900).filter(|at| at % stride == 0).map(|at| (at, at + 1)));
            for (add, start, len) in changes {
                if add { set.insert(start, start + len) } else { set.remove(start, start + len) }
                model[start as usize..(start + len) as usize].fill(add);
                let all = runs_of(&model, true, 0, OFFSETS);
                prop_assert_eq!(&set.iter().collect::<Vec<_>>(), &all);
                prop_assert_eq!((set.runs(), set.last()), (all.len(), all.last().copied()));
                prop_assert_eq!(set.len(), all.iter().map(|run| run.1 - run.0).sum::<u64>());
                let (from, to) = (start / 2, start + 5);
                prop_assert_eq!(set.within(from, to).collect::<Vec<_>>(), runs_of(&model, true, from, to));
                prop_assert_eq!(set.gaps(from, to).collect::<Vec<_>>(), runs_of(&model, false, from, to));
                let next = |inside: bool| (from..OFFSETS).find(|at| model[*at as usize] == inside);
                prop_assert_eq!(set.next_inside(from), next(true));
                prop_assert_eq!(Some(set.next_outside(from)), next(false));
                prop_assert_eq!(set.contains(from), model[from as usize]);
            }
        }

        #[test]
        fn foreign_bytes_unpack_without_a_panic(from: u64, bytes: Vec<u8>) {
            let mut set = OffsetSet::default();
            set.extend(unpack(from, &bytes));
            prop_assert!(set.iter().all(|run| from <= run.0 && run.0 < run.1));
        }
    }

    #[test]
    fn few_changes_in_random_order_pack_a_whole_leaf_again() {
        const CHANGES: u64 = 20_000;
        // With the larger width, gaps and lengths take several bytes.
        for width in [1, 1_000] {
            let (mut set, mut packed_again) = (OffsetSet::default(), 0);
            for n in 0..CHANGES {
                let start = n * 7_919 % CHANGES * width;
                if !set.edit_leaf(start, start + width, true) {
                    packed_again += 1;
                    set.insert(start, start + width);
                }
                assert_eq!(set.len(), (n + 1) * width);
            }
            assert_eq!(set.iter().collect::<Vec<_>>(), [(0, CHANGES * width)]);
            assert!(packed_again < CHANGES / 5, "{packed_again} of {CHANGES}");
        }
    }

    #[test]
    fn leaves_stay_full_and_small_when_most_gaps_close() {
        let mut set = OffsetSet::default();
        for offset in (0..100_000).step_by(2) {
            set.insert(offset, offset + 1);
        }
        let bytes = |set: &OffsetSet| set.leaves.values().map(Vec::len).sum::<usize>();
        assert_eq!((set.runs(), bytes(&set)), (50_000, 100_000));
        for offset in (1..100_000).step_by(2).filter(|offset| offset % 100 != 99) {
            set.insert(offset, offset + 1);
        }
        assert_eq!((set.runs(), bytes(&set)), (1_000, 2_000));
        assert!(set.leaves.len() <= 1 + 1_000 / LEAF_RUNS_MIN, "{} leaves", set.leaves.len());
    }
}
