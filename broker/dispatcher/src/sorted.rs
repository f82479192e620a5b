//! An ordered map and an ordered set of small values, as sorted vectors of bounded length.
//!
//! A message that differs from its neighbours passes through several of them. A B-tree would allocate a node for every few entries,
//! and search twice for each neighbour.

use std::fmt;

use smallvec::SmallVec;

/// The most entries of a chunk, and so the most that an insertion or a removal moves.
const CHUNK_ENTRIES_MAX: usize = 128;
/// After a removal, two neighbours with no more entries than this become one chunk.
const MERGED_ENTRIES_MAX: usize = CHUNK_ENTRIES_MAX / 8 * 7;
/// An empty map keeps the memory for this many entries.
const SPARE_ENTRIES_MAX: usize = 16;

/// Entries in the order of their keys.
#[derive(Clone)]
pub(crate) struct SortedMap<K, V> {
    /// A chunk is empty only if it is the only one.
    chunks: SmallVec<Chunk<K, V>, 1>,
    len: usize,
}

#[derive(Clone)]
struct Chunk<K, V> {
    /// The keys from this one on belong to this chunk or a later one. The first chunk also has all lower keys.
    from: K,
    entries: Vec<(K, V)>,
}

/// Keys in order.
#[derive(Debug)]
pub(crate) struct SortedSet<K>(SortedMap<K, ()>);

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> Self {
        Self { chunks: SmallVec::new(), len: 0 }
    }
}

impl<K, V> SortedMap<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &(K, V)> {
        self.chunks.iter().flat_map(|chunk| &chunk.entries)
    }

    pub(crate) fn first(&self) -> Option<&(K, V)> {
        self.entries(0).first()
    }

    pub(crate) fn last(&self) -> Option<&(K, V)> {
        self.chunks.last()?.entries.last()
    }

    pub(crate) fn last_value_mut(&mut self) -> Option<&mut V> {
        self.chunks.last_mut()?.entries.last_mut().map(|entry| &mut entry.1)
    }

    /// Empty if there is no such chunk.
    fn entries(&self, chunk: usize) -> &[(K, V)] {
        self.chunks.get(chunk).map(|chunk| chunk.entries.as_slice()).unwrap_or_default()
    }
}

impl<K: Copy + Ord, V> SortedMap<K, V> {
    /// The chunk to which the key belongs, and the number of its entries up to and including the key.
    fn place(&self, key: K) -> (usize, usize) {
        let later = self.chunks.get(1..).unwrap_or_default();
        let chunk = later.partition_point(|chunk| chunk.from <= key);
        (chunk, self.entries(chunk).partition_point(|entry| entry.0 <= key))
    }

    /// The chunk and the index of the last entry at or before the key.
    fn place_up_to(&self, key: K) -> Option<(usize, usize)> {
        match self.place(key) {
            (0, 0) => None,
            (chunk, 0) => Some((chunk - 1, self.entries(chunk - 1).len() - 1)),
            (chunk, after) => Some((chunk, after - 1)),
        }
    }

    /// The chunk to which the key belongs, and the index of its entry there; or else the index at which it would be inserted.
    fn find(&self, key: K) -> (usize, Result<usize, usize>) {
        let (chunk, after) = self.place(key);
        let found = after.checked_sub(1).filter(|at| self.entries(chunk)[*at].0 == key);
        (chunk, found.ok_or(after))
    }

    /// The last entry at or before the key.
    pub(crate) fn up_to(&self, key: K) -> Option<&(K, V)> {
        let (chunk, at) = self.place_up_to(key)?;
        Some(&self.entries(chunk)[at])
    }

    /// As [`Self::up_to`].
    pub(crate) fn up_to_mut(&mut self, key: K) -> Option<(K, &mut V)> {
        let (chunk, at) = self.place_up_to(key)?;
        let entry = &mut self.chunks[chunk].entries[at];
        Some((entry.0, &mut entry.1))
    }

    /// The entries at or after the key, ascending.
    pub(crate) fn iter_from(&self, key: K) -> impl Iterator<Item = &(K, V)> {
        let (chunk, Ok(at) | Err(at)) = self.find(key);
        let later = self.chunks.iter().skip(chunk + 1).flat_map(|chunk| &chunk.entries);
        self.entries(chunk)[at..].iter().chain(later)
    }

    /// The entries at or before the key, descending.
    pub(crate) fn down_from_mut(&mut self, key: K) -> impl Iterator<Item = (K, &mut V)> {
        let (chunk, after) = self.place(key);
        let (earlier, rest) = self.chunks.split_at_mut(chunk);
        let own = rest.first_mut().map(|chunk| &mut chunk.entries[..after]).unwrap_or_default();
        let earlier = earlier.iter_mut().flat_map(|chunk| &mut chunk.entries);
        earlier.chain(own).rev().map(|entry| (entry.0, &mut entry.1))
    }

    /// Adds an entry, or replaces the value of its key.
    pub(crate) fn insert(&mut self, key: K, value: V) {
        if self.chunks.is_empty() {
            self.chunks.push(Chunk { from: key, entries: Vec::new() });
        }
        let (chunk, found) = self.find(key);
        let is_last = chunk + 1 == self.chunks.len();
        let entries = &mut self.chunks[chunk].entries;
        let at = match found {
            Ok(at) => {
                entries[at].1 = value;
                return;
            }
            Err(at) => at,
        };
        self.len += 1;
        if entries.len() < CHUNK_ENTRIES_MAX {
            entries.insert(at, (key, value));
            return;
        }
        // Ascending keys leave full chunks behind them.
        let kept = if is_last && at == entries.len() { at } else { CHUNK_ENTRIES_MAX / 2 };
        let mut moved: Vec<(K, V)> = Vec::with_capacity(CHUNK_ENTRIES_MAX);
        moved.extend(entries.drain(kept..));
        if at < kept {
            entries.insert(at, (key, value));
        } else {
            moved.insert(at - kept, (key, value));
        }
        let from = moved[0].0;
        self.chunks.insert(chunk + 1, Chunk { from, entries: moved });
    }

    /// Removes the entry of the key, if there is one.
    pub(crate) fn remove(&mut self, key: K) {
        let (chunk, Ok(at)) = self.find(key) else { return };
        self.len -= 1;
        let entries = &mut self.chunks[chunk].entries;
        entries.remove(at);
        if self.len == 0 && entries.capacity() > SPARE_ENTRIES_MAX {
            *entries = Vec::new();
        }
        if self.chunks.len() > 1 {
            self.merge_around(chunk);
        }
    }

    /// Drops this chunk if it is empty, or merges it with a neighbour if both fit into one.
    fn merge_around(&mut self, chunk: usize) {
        let own = self.entries(chunk).len();
        let fits = |other: usize| own + self.entries(other).len() <= MERGED_ENTRIES_MAX;
        let dropped = if own == 0 || (chunk > 0 && fits(chunk - 1)) {
            chunk
        } else if chunk + 1 < self.chunks.len() && fits(chunk + 1) {
            chunk + 1
        } else {
            return;
        };
        let mut moved = self.chunks.remove(dropped).entries;
        if dropped > 0 {
            self.chunks[dropped - 1].entries.append(&mut moved);
        }
        if self.chunks.len() * 4 <= self.chunks.capacity() {
            self.chunks.shrink_to_fit();
        }
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for SortedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<K: Eq, V: Eq> Eq for SortedMap<K, V> {}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SortedMap<K, V> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.iter()).finish()
    }
}

impl<K> Default for SortedSet<K> {
    fn default() -> Self {
        Self(SortedMap::default())
    }
}

impl<K: Copy + Ord> SortedSet<K> {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn first(&self) -> Option<K> {
        self.0.first().map(|entry| entry.0)
    }

    pub(crate) fn last(&self) -> Option<K> {
        self.0.last().map(|entry| entry.0)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = K> {
        self.0.iter().map(|entry| entry.0)
    }

    /// The keys at or after this one, ascending.
    pub(crate) fn iter_from(&self, key: K) -> impl Iterator<Item = K> {
        self.0.iter_from(key).map(|entry| entry.0)
    }

    pub(crate) fn insert(&mut self, key: K) {
        self.0.insert(key, ());
    }

    pub(crate) fn remove(&mut self, key: K) {
        self.0.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    const KEYS: u64 = 1_500;

    fn copy((key, value): (&u64, &u64)) -> (u64, u64) {
        (*key, *value)
    }

    proptest! {
        /// Each change is of many keys, so that chunks are split and merged.
        #[test]
        fn it_is_a_b_tree_whose_chunks_stay_filled(
            changes in prop::collection::vec((any::<bool>(), 0..KEYS, 0u64..700, 1..KEYS), 0..20),
        ) {
            let (mut map, mut model) = (SortedMap::<u64, u64>::default(), BTreeMap::<u64, u64>::new());
            for (adds, first, count, stride) in changes {
                let stride = if stride.is_multiple_of(3) { 1 } else { stride };
                for key in (0..count).map(|n| (first + n * stride) % KEYS) {
                    if adds {
                        map.insert(key, count);
                        model.insert(key, count);
                    } else {
                        map.remove(key);
                        model.remove(&key);
                    }
                }
                prop_assert!(map.iter().copied().eq(model.iter().map(copy)));
                prop_assert_eq!((map.len(), map.is_empty()), (model.len(), model.is_empty()));
                prop_assert_eq!(map.first().copied(), model.first_key_value().map(copy));
                prop_assert_eq!(map.last().copied(), model.last_key_value().map(copy));
                let edges: Vec<u64> = map.chunks.iter().map(|chunk| chunk.from).collect();
                for key in edges.into_iter().flat_map(|edge| [edge.saturating_sub(1), edge, first]) {
                    let before = model.range(..=key).next_back().map(copy);
                    prop_assert_eq!(map.up_to(key).copied(), before);
                    prop_assert_eq!(map.up_to_mut(key).map(|(key, value)| (key, *value)), before);
                    let later = model.range(key..).map(copy).take(3);
                    prop_assert!(map.iter_from(key).copied().take(3).eq(later));
                    let earlier = model.range(..=key).rev().map(copy).take(3);
                    prop_assert!(map.down_from_mut(key).map(|(key, value)| (key, *value)).take(3).eq(earlier));
                }
                for pair in map.chunks.windows(2) {
                    let (left, right) = (pair[0].entries.len(), pair[1].entries.len());
                    prop_assert!(left.min(right) > 0 && left.max(right) <= CHUNK_ENTRIES_MAX);
                    prop_assert!(left + right > CHUNK_ENTRIES_MAX / 2);
                }
            }
        }
    }

    #[test]
    fn memory_follows_the_entries_while_they_leave_in_random_order() {
        const COUNT: u64 = 20_000;
        let capacity = |map: &SortedMap<u64, ()>| -> usize {
            map.chunks.iter().map(|chunk| chunk.entries.capacity()).sum()
        };
        let mut map: SortedMap<u64, ()> = SortedMap::default();
        (0..COUNT).for_each(|key| map.insert(key, ()));
        assert!(capacity(&map) < map.len() + CHUNK_ENTRIES_MAX);
        for n in 0..COUNT {
            map.remove(n * 7_919 % COUNT);
            assert!(capacity(&map) <= map.len() * 5 / 2 + 2 * CHUNK_ENTRIES_MAX, "after {n}");
        }
        assert!(map.is_empty() && capacity(&map) == 0 && map.chunks.capacity() < 4);
    }
}
