//! The write cache: copies of synced groups, which stay until their file is sorted or their space is needed. Pure.
//!
//! The journal bypasses the page cache. So a sort, or a broker that follows a segment from another zone, would otherwise read from
//! the device what was just in memory.

use std::{collections::VecDeque, ops::Range};

use bytes::Bytes;
use geminga_runtime::disk::{Buffer, Buffers};

use crate::validity::Place;

/// Synced groups with their places, oldest first. No place is used twice (T47).
#[derive(Debug, Default)]
pub(crate) struct Groups(VecDeque<(Place, Bytes)>);

impl Groups {
    /// The group that has these bytes, and their range in it.
    fn find(&self, place: Place, length: usize) -> Option<(&Bytes, Range<usize>)> {
        let after = self.0.partition_point(|(start, _)| *start <= place);
        let (start, group) =
            self.0.get(after.checked_sub(1)?).filter(|(start, _)| start.0 == place.0)?;
        let from = (place.1 - start.1) as usize;
        (from + length <= group.len()).then_some((group, from..from + length))
    }

    /// The bytes at a place, without a copy. They keep their whole group in the cache's memory.
    pub(crate) fn slice(&self, place: Place, length: usize) -> Option<Bytes> {
        self.find(place, length).map(|(group, range)| group.slice(range))
    }

    /// The indexes of a file's groups.
    fn of_file(&self, file: u64) -> Range<usize> {
        let start = self.0.partition_point(|(place, _)| place.0 < file);
        start..self.0.partition_point(|(place, _)| place.0 <= file)
    }
}

/// The write cache of one disk. All copies are in one pool, which therefore also bounds those that a sort still holds.
#[derive(Debug)]
pub(crate) struct RecentGroups {
    pool: Buffers,
    bytes_max: usize,
    groups: Groups,
    bytes: usize,
    /// The newest file that has lost a group for lack of space.
    evicted: u64,
}

impl RecentGroups {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let pool = Buffers::in_small_pages(bytes_max);
        Self { pool, bytes_max, groups: Groups::default(), bytes: 0, evicted: 0 }
    }

    /// Memory for the copy of a group, in place of the oldest ones if need be.
    pub(crate) fn make_space(&mut self, length: usize) -> Option<Buffer> {
        if length > self.bytes_max {
            return None;
        }
        loop {
            if let Some(buffer) = self.pool.take_pooled(length) {
                return Some(buffer);
            }
            let (place, oldest) = self.groups.0.pop_front()?;
            self.evicted = place.0;
            self.bytes -= oldest.len();
        }
    }

    /// Keeps the copy of the newest synced group.
    pub(crate) fn push(&mut self, place: Place, copy: Bytes) {
        self.bytes += copy.len();
        self.groups.0.push_back((place, copy));
    }

    /// The bytes of all kept groups.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The bytes at a place, if they are in a kept group.
    pub(crate) fn get(&self, place: Place, length: usize) -> Option<&[u8]> {
        self.groups.find(place, length).map(|(group, range)| &group[range])
    }

    /// The files that have groups here, oldest first.
    pub(crate) fn files(&self) -> Vec<u64> {
        let (mut files, mut index) = (Vec::new(), 0);
        while let Some((place, _)) = self.groups.0.get(index) {
            files.push(place.0);
            index = self.groups.of_file(place.0).end;
        }
        files
    }

    /// Whether the file has groups here, and has lost none.
    pub(crate) fn holds(&self, file: u64) -> bool {
        file > self.evicted && !self.groups.of_file(file).is_empty()
    }

    /// Shares the groups of a file, so that they can be read without the cache's lock.
    pub(crate) fn share(&self, file: u64) -> Groups {
        Groups(self.groups.0.range(self.groups.of_file(file)).cloned().collect())
    }

    /// Takes out the groups of a file. Returns them, so that the caller drops them outside the lock.
    pub(crate) fn remove(&mut self, file: u64) -> Groups {
        let indexes = self.groups.of_file(file);
        let removed = Groups(self.groups.0.drain(indexes).collect());
        self.bytes -= removed.0.iter().map(|(_, group)| group.len()).sum::<usize>();
        removed
    }
}

#[cfg(test)]
mod tests {
    use geminga_runtime::disk::BLOCK_BYTES;
    use proptest::prelude::*;

    use super::*;

    /// Returns whether a group of this many blocks was kept.
    fn keep(recent: &mut RecentGroups, place: Place, blocks: usize, byte: u8) -> bool {
        let Some(mut copy) = recent.make_space(blocks * BLOCK_BYTES) else { return false };
        copy.fill(byte);
        recent.push(place, copy.freeze());
        true
    }

    #[test]
    fn only_bytes_of_a_kept_group_are_found() {
        let mut recent = RecentGroups::new(2 * BLOCK_BYTES);
        assert!(keep(&mut recent, (1, 0), 1, 1) && keep(&mut recent, (1, 4_096), 1, 2));
        assert!(!keep(&mut recent, (1, 8_192), 3, 3) && recent.holds(1));
        assert!(keep(&mut recent, (3, 0), 1, 4));
        assert_eq!(recent.get((1, 4_097), 2), Some(&[2u8, 2][..]));
        assert_eq!(recent.get((3, 0), 2), Some(&[4u8, 4][..]));
        for place in [(1, 0), (1, 8_191), (1, 8_193), (2, 5), (4, 0)] {
            assert_eq!(recent.get(place, 2), None, "{place:?}");
        }
        assert_eq!(recent.files(), [1, 3]);
        assert_eq!([1, 2, 3].map(|file| recent.holds(file)), [false, false, true]);
    }

    #[test]
    fn groups_that_a_sort_holds_stay_unchanged_and_count_against_the_limit() {
        let mut recent = RecentGroups::new(2 * BLOCK_BYTES);
        assert!(keep(&mut recent, (1, 0), 2, 1));
        let shared = recent.share(1);
        assert!(!keep(&mut recent, (2, 0), 1, 2));
        assert_eq!(shared.slice((1, 7), 1), Some(Bytes::from_static(&[1])));
        drop(shared);
        assert!(keep(&mut recent, (2, 4_096), 2, 3));
    }

    proptest! {
        #[test]
        fn a_file_that_is_held_has_all_its_groups_as_they_were_written(
            steps in prop::collection::vec((0..6u8, 1..5usize), 1..100)
        ) {
            let mut recent = RecentGroups::new(16 * BLOCK_BYTES);
            let (mut next, mut written): (Place, Vec<(Place, usize, u8)>) = ((1, 0), Vec::new());
            for (byte, (step, blocks)) in (0u8..).zip(steps) {
                if step == 0 {
                    next = (next.0 + 1, 0);
                } else if step == 1 {
                    recent.remove(next.0.saturating_sub(blocks as u64));
                } else {
                    prop_assert!(keep(&mut recent, next, blocks, byte));
                    written.push((next, blocks * BLOCK_BYTES, byte));
                    next.1 += (blocks * BLOCK_BYTES) as u64;
                }
                let mut bytes = 0;
                for &(place, length, byte) in &written {
                    let found = recent.get(place, length);
                    prop_assert!(found.is_some() || !recent.holds(place.0));
                    prop_assert!(found.is_none_or(|found| found == vec![byte; length].as_slice()));
                    bytes += found.map_or(0, <[u8]>::len);
                }
                prop_assert!(bytes == recent.bytes() && bytes <= 16 * BLOCK_BYTES);
            }
        }
    }
}
