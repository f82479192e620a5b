//! Copies of the newest short groups. The journal bypasses the page cache, so a broker that follows a segment from another zone would
//! otherwise cost a device read for each entry. Pure.

use std::collections::VecDeque;

use crate::validity::Place;

/// Longer groups are not worth their copy.
const GROUP_BYTES_MAX: usize = 256 << 10;

/// Synced groups with their places, oldest first. No place is used twice (T47).
#[derive(Debug, Default)]
pub(crate) struct RecentGroups {
    groups: VecDeque<(Place, Vec<u8>)>,
    bytes: usize,
}

impl RecentGroups {
    /// Keeps a group if it is short, in place of the oldest ones. Returns the bytes that are kept.
    pub(crate) fn push(&mut self, place: Place, group: &[u8], bytes_max: usize) -> usize {
        if group.len() <= GROUP_BYTES_MAX.min(bytes_max) {
            self.bytes += group.len();
            while self.bytes > bytes_max
                && let Some((_, oldest)) = self.groups.pop_front()
            {
                self.bytes -= oldest.len();
            }
            self.groups.push_back((place, group.to_vec()));
        }
        self.bytes
    }

    /// The bytes at a place, if they are in a kept group.
    pub(crate) fn get(&self, place: Place, length: usize) -> Option<&[u8]> {
        let after = self.groups.partition_point(|(start, _)| *start <= place);
        let (start, group) = self.groups.get(after.checked_sub(1)?)?;
        if start.0 != place.0 {
            return None;
        }
        group.get((place.1 - start.1) as usize..)?.get(..length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bytes_of_a_kept_group_are_found() {
        let mut recent = RecentGroups::default();
        for (place, group) in
            [((1, 0), "abcd"), ((1, 4), "efgh"), ((1, 8), "too long!"), ((3, 0), "ijkl")]
        {
            assert!(recent.push(place, group.as_bytes(), 8) <= 8);
        }
        assert_eq!(recent.get((1, 5), 2), Some(&b"fg"[..]));
        assert_eq!(recent.get((3, 0), 2), Some(&b"ij"[..]));
        for place in [(1, 0), (1, 7), (1, 9), (2, 5), (4, 0)] {
            assert_eq!(recent.get(place, 2), None, "{place:?}");
        }
    }
}
