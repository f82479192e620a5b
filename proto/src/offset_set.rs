//! A set of offsets as packed runs, for sets with millions of them: a run takes two bytes where it and the gap before it are
//! shorter than 128 offsets, and four where they are shorter than 16,384. Where runs are dense the set is a bitmap, so no
//! pattern of acks takes much more than a bit for each offset.

mod bitmap;

use std::collections::BTreeMap;

use bytes::BufMut;
use prost::encoding::{decode_varint, encode_varint};

use self::bitmap::{BITS_MAX, Bitmap};

/// Runs in one packed leaf. A look-up or a change unpacks one leaf as far as it must.
const LEAF_RUNS_MAX: usize = 64;
/// A leaf with fewer runs is merged with the one before it.
const LEAF_RUNS_MIN: usize = LEAF_RUNS_MAX / 4;
/// The spare capacity that a leaf gets when it grows, bytes.
const LEAF_SPARE_BYTES: usize = 16;
/// A bitmap with fewer runs is packed again.
const BITMAP_RUNS_MIN: usize = LEAF_RUNS_MAX * 3 / 4;
/// The estimated memory of a leaf apart from its content: its entry in a tree whose nodes are half full, and its allocation.
const LEAF_BYTES: usize = 80;
/// An edit of a packed leaf writes at most three runs, each as two varints of up to ten bytes.
const EDIT_BYTES_MAX: usize = 60;

/// Offsets, kept as half-open runs `[start, end)` that neither overlap nor touch.
#[derive(Clone, Debug, Default)]
pub struct OffsetSet {
    /// No leaf is empty. Its key is at or before its first run, and beyond the end of all earlier runs.
    leaves: BTreeMap<u64, Leaf>,
    len: u64,
    runs: usize,
    /// The sum of [`Leaf::bytes`].
    bytes: usize,
}

#[derive(Clone, Debug)]
enum Leaf {
    /// The first gap counts from the key.
    Packed(Vec<u8>),
    Dense(Bitmap),
}

impl Leaf {
    /// Whether this many runs from `first` to `end` fit into one leaf.
    fn holds(runs: usize, first: u64, end: u64) -> bool {
        runs <= LEAF_RUNS_MAX || end - first <= BITS_MAX
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Packed(packed) => LEAF_BYTES + packed.len(),
            Self::Dense(bitmap) => LEAF_BYTES + bitmap.bytes(),
        }
    }

    fn count_runs(&self) -> usize {
        match self {
            Self::Packed(packed) => count_packed(packed),
            Self::Dense(bitmap) => bitmap.runs(),
        }
    }

    fn last(&self, key: u64) -> Option<(u64, u64)> {
        match self {
            Self::Packed(packed) => unpack(key, packed).last(),
            Self::Dense(bitmap) => bitmap.last_run().map(|run| (key + run.0, key + run.1)),
        }
    }

    /// The runs of the leaf with this key. Offsets below `from` may be left out.
    fn runs(&self, key: u64, from: u64) -> impl Iterator<Item = (u64, u64)> + '_ {
        let (mut at, mut rest): (u64, &[u8]) = match self {
            Self::Packed(packed) => (key, packed.as_slice()),
            Self::Dense(_) => (key.max(from), Default::default()),
        };
        std::iter::from_fn(move || {
            let run = match self {
                Self::Packed(_) => next_run(at, &mut rest)?,
                Self::Dense(bitmap) => {
                    bitmap.next_run(at - key).map(|run| (key + run.0, key + run.1))?
                }
            };
            at = run.1;
            Some(run)
        })
    }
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

    /// An estimate of the memory in use.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes as u64
    }

    /// The number of offsets within `[start, end)`. Dense runs are not visited one by one.
    #[must_use]
    pub fn count(&self, start: u64, end: u64) -> u64 {
        let count = |(key, leaf): (&u64, &Leaf)| match leaf {
            Leaf::Packed(packed) => unpack(*key, packed)
                .map(|run| run.1.min(end).saturating_sub(run.0.max(start)))
                .sum::<u64>(),
            Leaf::Dense(bitmap) => bitmap.count(start.saturating_sub(*key), end - *key),
        };
        self.leaves_from(start).take_while(|(key, _)| **key < end).map(count).sum()
    }

    /// One bit for each of the 64 offsets from `start` on, the lowest first. Dense runs are not visited one by one.
    #[must_use]
    pub fn word(&self, start: u64) -> u64 {
        let (end, mut word) = (start.saturating_add(64), 0_u64);
        for (&key, leaf) in self.leaves.range(..end).rev() {
            word |= match leaf {
                Leaf::Packed(packed) => unpack(key, packed)
                    .take_while(|run| run.0 < end)
                    .filter(|run| run.1 > start)
                    .map(|run| (run.0.max(start) - start, run.1.min(end) - start))
                    .map(|(low, high)| (u64::MAX << low) & (u64::MAX >> (64 - high)))
                    .sum::<u64>(),
                Leaf::Dense(bitmap) => {
                    bitmap.word(start.saturating_sub(key)) << key.saturating_sub(start)
                }
            };
            if key <= start {
                break;
            }
        }
        word
    }

    /// The leaves that may have offsets at or after this one.
    fn leaves_from(&self, start: u64) -> impl Iterator<Item = (&u64, &Leaf)> + '_ {
        let first = self.leaves.range(..=start).next_back().map_or(start, |(first, _)| *first);
        self.leaves.range(first..)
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
        self.leaves.last_key_value().and_then(|(key, leaf)| leaf.last(*key))
    }

    /// All runs, in order.
    pub fn iter(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        self.within(0, u64::MAX)
    }

    /// The runs within `[start, end)`, clipped to that range.
    pub fn within(&self, start: u64, end: u64) -> impl Iterator<Item = (u64, u64)> + '_ {
        self.leaves_from(start)
            .flat_map(move |(key, leaf)| leaf.runs(*key, start))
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
        if let Some(start) = self.next_inside(start).filter(|first| *first < end)
            && !self.edit_leaf(start, end, false)
        {
            self.replace(start, end, None);
        }
    }

    /// Adds or removes `[start, end)` by rewriting only the runs that it touches. Returns false if [`Self::replace`] must follow,
    /// because the change moves a leaf's key, involves a second leaf, or leaves too few or too many runs in the leaf.
    fn edit_leaf(&mut self, start: u64, end: u64, adds: bool) -> bool {
        let lowest = self.leaves.first_key_value().map(|(key, _)| *key);
        let Some((&first, leaf)) = self.leaves.range_mut(..=end).next_back() else { return false };
        // The lowest leaf has none before it to be merged with.
        let runs_min = if lowest == Some(first) { 1 } else { LEAF_RUNS_MIN };
        let leaf = match leaf {
            Leaf::Packed(packed) if first <= start => packed,
            Leaf::Dense(bitmap) if first <= start && (!adds || end - first <= BITS_MAX) => {
                let (start, end) = (start - first, end - first);
                self.len -= bitmap.count(start, end);
                self.bytes -= bitmap.bytes();
                let before = bitmap.runs_around(start, end);
                bitmap.fill(start, end, adds);
                let after = bitmap.runs_around(start, end);
                self.len += if adds { end - start } else { 0 };
                self.runs = self.runs - before + after;
                self.bytes += bitmap.bytes();
                return after >= before || bitmap.runs() >= BITMAP_RUNS_MIN;
            }
            _ => return false,
        };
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
        let runs = count_packed(leaf) - old_runs + new().count();
        if !(runs_min..=LEAF_RUNS_MAX).contains(&runs) {
            return false;
        }
        // The next run is written again too, because its gap changes.
        let mut buffer = [0_u8; EDIT_BYTES_MAX];
        let mut unused = &mut buffer[..];
        pack_into(from, new().chain(next), &mut unused);
        let used = EDIT_BYTES_MAX - unused.len();
        let (old, packed) = (kept..leaf.len() - rest.len(), &buffer[..used]);
        let growth = packed.len().saturating_sub(old.len());
        if leaf.len() + growth > leaf.capacity() {
            leaf.reserve_exact(growth + LEAF_SPARE_BYTES);
        }
        self.bytes = self.bytes - old.len() + packed.len();
        drop(leaf.splice(old, packed.iter().copied()));
        self.runs = self.runs - old_runs + new().count();
        self.len = self.len - old_len + new().map(|run| run.1 - run.0).sum::<u64>();
        true
    }

    /// Replaces the offsets of `[start, end)` by the `new` run, if there is one.
    fn replace(&mut self, start: u64, end: u64, mut new: Option<(u64, u64)>) {
        let near = self.leaves.range(..=start).next_back().or_else(|| self.leaves.iter().next());
        let first = near.map_or(start, |(first, _)| *first);
        let touched = self.leaves.range(first..=end.max(first));
        // Leaves between the first and the last one keep none of their runs.
        let mut counts = touched.map(|(_, leaf)| leaf.count_runs());
        let runs_max = counts.next().unwrap_or(0) + counts.next_back().unwrap_or(0) + 2;
        let mut runs: Vec<(u64, u64)> = Vec::with_capacity(runs_max);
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
        self.put_leaves(&runs);
        self.join_leaves(runs[0].0, runs[runs.len() - 1].1);
    }

    /// Joins the neighbours around `[start, end)` that one bitmap covers.
    fn join_leaves(&mut self, start: u64, end: u64) {
        let mut key = self.leaves.range(..start).next_back().map_or(start, |(key, _)| *key);
        while key < end
            && let Some((&next, leaf)) = self.leaves.range(key + 1..).next()
        {
            if next - key < BITS_MAX && leaf.last(next).is_some_and(|run| run.1 - key <= BITS_MAX) {
                let joined = [self.take_leaf(key), self.take_leaf(next)].concat();
                self.put_leaf(&joined);
                key = joined[0].0;
            } else {
                key = next;
            }
        }
    }

    /// Halves the runs until they fit into leaves.
    fn put_leaves(&mut self, runs: &[(u64, u64)]) {
        let (Some(&(first, _)), Some(&(_, end))) = (runs.first(), runs.last()) else { return };
        if Leaf::holds(runs.len(), first, end) {
            self.put_leaf(runs);
        } else {
            runs.chunks(runs.len().div_ceil(2)).for_each(|half| self.put_leaves(half));
        }
    }

    fn take_leaf(&mut self, first: u64) -> Vec<(u64, u64)> {
        let Some(leaf) = self.leaves.remove(&first) else { return Vec::new() };
        let mut runs = Vec::with_capacity(leaf.count_runs());
        runs.extend(leaf.runs(first, first));
        self.runs -= runs.len();
        self.len -= runs.iter().map(|run| run.1 - run.0).sum::<u64>();
        self.bytes -= leaf.bytes();
        runs
    }

    fn put_leaf(&mut self, runs: &[(u64, u64)]) {
        let Some(&(first, _)) = runs.first() else { return };
        let leaf = if runs.len() > LEAF_RUNS_MAX {
            Leaf::Dense(Bitmap::of(first, runs))
        } else {
            let mut packed = pack(first, runs);
            packed.shrink_to_fit();
            Leaf::Packed(packed)
        };
        self.runs += runs.len();
        self.len += runs.iter().map(|run| run.1 - run.0).sum::<u64>();
        self.bytes += leaf.bytes();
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
            if follows && leaf.first().is_some_and(|run| !Leaf::holds(leaf.len() + 1, run.0, end)) {
                self.put_leaf(&leaf);
                leaf.clear();
            }
            leaf.push((start, end));
            if !follows {
                leaf.drain(..).for_each(|run| self.insert(run.0, run.1));
            }
        }
        if leaf.len() > LEAF_RUNS_MAX {
            self.put_leaf(&leaf);
            return self.join_leaves(leaf[0].0, leaf[0].1);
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
    let mut packed: Vec<u8> = Vec::with_capacity(runs.len() * 2);
    pack_into(from, runs.iter().copied(), &mut packed);
    packed
}

fn pack_into(mut from: u64, runs: impl Iterator<Item = (u64, u64)>, packed: &mut impl BufMut) {
    for (start, end) in runs {
        for number in [start - from, end - start] {
            match number {
                0..0x80 => packed.put_u8(number as u8),
                _ => encode_varint(number, packed),
            }
        }
        from = end;
    }
}

/// A run is two varints, and each of them has one byte without the high bit.
fn count_packed(packed: &[u8]) -> usize {
    packed.iter().filter(|byte| **byte < 0x80).count() / 2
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
mod tests;
