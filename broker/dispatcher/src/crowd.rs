//! Which consumers of a crowd roam. Each has one segment as its home; a few of every home consume the other segments too. So no
//! segment is without consumers while any home has some, and no owner needs to know of another.

use std::collections::BTreeSet;

/// Roamers of all homes together, about.
const ROAMERS: usize = 64;
/// How long the place of a roamer stays free: longer than a client pauses before it comes back.
const VACANCY_MS: u64 = 3_000;

/// The consumers whose home this segment is. Times are milliseconds of a clock that nobody sets.
#[derive(Debug, Default)]
pub struct Crowd {
    places: usize,
    roamers: BTreeSet<u64>,
    at_home: BTreeSet<u64>,
    fill_at_ms: Option<u64>,
}

impl Crowd {
    /// A consumer of a topic with so many segments comes. True: it roams. One that `stayed` at home until now waits for its turn.
    pub fn join(&mut self, consumer: u64, segments: u32, stayed: bool) -> bool {
        self.places = ROAMERS.div_ceil(segments.max(1) as usize);
        let roams = !stayed && self.roamers.len() < self.places;
        if roams { &mut self.roamers } else { &mut self.at_home }.insert(consumer);
        roams
    }

    /// A consumer's stream has ended.
    pub fn leave(&mut self, consumer: u64) {
        self.roamers.remove(&consumer);
        self.at_home.remove(&consumer);
    }

    /// A consumer that roams from now on. To be asked after every change, until there is none.
    pub fn next_roamer(&mut self, now_ms: u64) -> Option<u64> {
        if self.roamers.len() >= self.places || self.at_home.is_empty() {
            self.fill_at_ms = None;
            return None;
        }
        if now_ms < *self.fill_at_ms.get_or_insert(now_ms + VACANCY_MS) {
            return None;
        }
        let consumer = self.at_home.pop_first()?;
        self.roamers.insert(consumer);
        Some(consumer)
    }

    /// When [`Self::next_roamer`] is to be asked at the latest.
    #[must_use]
    pub fn next_time(&self) -> Option<u64> {
        self.fill_at_ms
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn after_a_move_roamers_keep_their_places_unless_they_are_late() {
        let mut crowd = Crowd::default();
        assert!(!crowd.join(1, 32, true) && !crowd.join(2, 32, true));
        assert_eq!(crowd.next_roamer(0), None);
        assert!(crowd.join(3, 32, false));
        assert_eq!(crowd.next_time(), Some(VACANCY_MS));
        assert_eq!([crowd.next_roamer(VACANCY_MS), crowd.next_roamer(VACANCY_MS)], [Some(1), None]);
        assert!(!crowd.join(4, 32, false), "or every move would make more roamers");
    }

    proptest! {
        #[test]
        fn a_home_has_its_share_of_roamers_soon_and_never_more(
            segments in 8..=100u32,
            steps in prop::collection::vec((0..30u64, any::<bool>(), 0..700u64), 0..200),
        ) {
            let (mut crowd, mut now_ms) = (Crowd::default(), 0);
            let (mut there, mut roaming) = (BTreeSet::new(), BTreeSet::new());
            let share = ROAMERS.div_ceil(segments as usize);
            for (consumer, stayed, passed_ms) in steps {
                now_ms += passed_ms;
                if there.insert(consumer) {
                    roaming.extend(crowd.join(consumer, segments, stayed).then_some(consumer));
                } else {
                    there.remove(&consumer);
                    roaming.remove(&consumer);
                    crowd.leave(consumer);
                }
                roaming.extend(std::iter::from_fn(|| crowd.next_roamer(now_ms)));
                prop_assert!(roaming.len() <= share && roaming.is_subset(&there));
                let soon = now_ms + 1..=now_ms + VACANCY_MS;
                let is_filled_soon = crowd.next_time().is_some_and(|at| soon.contains(&at));
                prop_assert_eq!(is_filled_soon, roaming.len() < share.min(there.len()));
            }
        }
    }
}
