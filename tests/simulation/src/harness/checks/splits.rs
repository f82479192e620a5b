//! Checks of a topic that is split under load: I25 and I26, and I12 and I13 across its segments.
//!
//! A *round* is the time between two seeks of a subscription to its earliest message.

use std::collections::{BTreeMap, BTreeSet};

use geminga_proto::v1::Layout;

use super::{Verdict, must};

struct Sent {
    producer: u64,
    key: u64,
    /// It is acknowledged, and not delayed. The others may come in any order, or never.
    is_promised: bool,
}

/// Messages are numbered in the order in which they are sent.
#[derive(Default)]
pub(crate) struct SplitChecks {
    sent: Vec<Sent>,
    /// The segment and offset of each delivered message.
    places: BTreeMap<u64, (u32, u64)>,
    /// The deliveries of each subscription and round, in order.
    rounds: BTreeMap<(usize, u64), Vec<u64>>,
    /// By subscription, round and segment: the offset at which the round began, if it may have a second seek.
    starts: BTreeMap<(usize, u64, u32), u64>,
    /// As (subscription, message).
    delivered: BTreeSet<(usize, u64)>,
}

impl SplitChecks {
    /// Returns the number of a new message.
    pub(crate) fn sending(&mut self, producer: u64, key: u64) -> u64 {
        self.sent.push(Sent { producer, key, is_promised: false });
        self.sent.len() as u64 - 1
    }

    pub(crate) fn acknowledged(&mut self, message: u64) {
        self.sent[message as usize].is_promised = true;
    }

    pub(crate) fn delivered(
        &mut self,
        (subscription, round): (usize, u64),
        message: u64,
        place: (u32, u64),
    ) -> Verdict {
        self.rounds.entry((subscription, round)).or_default().push(message);
        self.delivered.insert((subscription, message));
        let first = *self.places.entry(message).or_insert(place);
        must!("I13", first == place, "message {message} is stored at {first:?} and at {place:?}");
        Ok(())
    }

    /// The seek before this round was repeated, so its first attempt may still arrive. That one can go further back: a seek lands
    /// behind a trim that is in progress, and the trim may be given up (M3).
    pub(crate) fn sought_twice(&mut self, (subscription, round): (usize, u64), start: (u32, u64)) {
        self.starts.insert((subscription, round, start.0), start.1);
    }

    /// An acknowledged message that the subscription never got.
    pub(crate) fn missing(&self, subscription: usize) -> Option<u64> {
        let is_missing = |message: &u64| {
            self.sent[*message as usize].is_promised
                && !self.delivered.contains(&(subscription, *message))
        };
        (0..self.sent.len() as u64).find(is_missing)
    }

    /// Judges the order at the end, because a delivery may come before its receipt.
    pub(crate) fn check_order(&self) -> Verdict {
        for ((subscription, round), messages) in &self.rounds {
            let (mut seen, mut last) = (BTreeSet::new(), BTreeMap::new());
            for &message in messages {
                let Sent { producer, key, is_promised } = self.sent[message as usize];
                let (segment, offset) = self.places[&message];
                let start = self.starts.get(&(*subscription, *round, segment));
                let is_of_late_seek = start.is_some_and(|start| offset < *start);
                if !is_promised || is_of_late_seek || !seen.insert(message) {
                    continue;
                }
                let Some(before) = last.insert((producer, key), message) else { continue };
                must!(
                    "I25",
                    before < message,
                    "in round {round} of subscription {subscription}, message {before} at {:?} overtakes {message} at {:?}, of key {key}",
                    self.places[&before],
                    self.places[&message]
                );
            }
        }
        Ok(())
    }
}

/// The ranges cover every hash once, the numbers are dense, and each parent has a lower number than its child.
pub(crate) fn check_layout(layout: &Layout) -> Verdict {
    let (mut next, mut numbers) = (0, BTreeSet::new());
    for info in &layout.segments {
        let keys = info.keys.unwrap_or_default();
        let follows = u64::from(keys.first) == next && keys.first <= keys.last;
        must!("I26", follows, "the ranges overlap or have a gap: {layout:?}");
        let is_later = info.split.is_none_or(|split| split.parent < info.segment);
        must!("I26", is_later, "a child comes before its parent: {layout:?}");
        next = u64::from(keys.last) + 1;
        numbers.insert(info.segment);
    }
    must!("I26", next == 1 << 32, "the last hashes have no segment: {layout:?}");
    let is_dense = numbers.into_iter().eq(0..layout.segments.len() as u32);
    must!("I26", is_dense, "the numbers are not dense: {layout:?}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use geminga_proto::v1::{KeyRange, SegmentInfo};

    use super::*;

    fn broken(verdict: Verdict) -> Option<&'static str> {
        verdict.err().map(|violation| violation.invariant)
    }

    #[test]
    fn a_missing_an_overtaken_and_a_doubled_message_are_found() {
        let mut checks = SplitChecks::default();
        for _ in 0..2 {
            let message = checks.sending(1, 7);
            checks.acknowledged(message);
        }
        assert_eq!(checks.missing(0), Some(0));
        for message in [0, 1, 0] {
            assert_eq!(broken(checks.delivered((0, 0), message, (0, message))), None);
        }
        assert_eq!((checks.missing(0), broken(checks.check_order())), (None, None));
        for message in [1, 0] {
            assert_eq!(broken(checks.delivered((0, 1), message, (0, message))), None);
        }
        assert_eq!(broken(checks.check_order()), Some("I25"));
        assert_eq!(broken(checks.delivered((1, 0), 1, (1, 0))), Some("I13"));
    }

    #[test]
    fn only_a_repeated_seek_excuses_a_message_from_before_its_position() {
        let mut checks = SplitChecks::default();
        for _ in 0..3 {
            let message = checks.sending(1, 7);
            checks.acknowledged(message);
        }
        for message in [2, 0] {
            assert_eq!(broken(checks.delivered((0, 2), message, (0, message))), None);
        }
        assert_eq!(broken(checks.check_order()), Some("I25"));
        checks.sought_twice((0, 2), (0, 1));
        assert_eq!(broken(checks.check_order()), None);
        assert_eq!(broken(checks.delivered((0, 2), 1, (0, 1))), None);
        assert_eq!(broken(checks.check_order()), Some("I25"));
    }

    #[test]
    fn a_layout_with_a_gap_in_its_ranges_or_its_numbers_is_found() {
        let check = |segments: [(u32, u32, u32); 2]| {
            let info = |(segment, first, last)| SegmentInfo {
                segment,
                keys: Some(KeyRange { first, last }),
                split: None,
            };
            broken(check_layout(&Layout {
                segments: segments.map(info).into(),
                ..Layout::default()
            }))
        };
        assert_eq!(check([(0, 0, 4), (1, 5, u32::MAX)]), None);
        assert_eq!(check([(0, 0, 4), (1, 6, u32::MAX)]), Some("I26"));
        assert_eq!(check([(0, 0, 4), (1, 5, 9)]), Some("I26"));
        assert_eq!(check([(0, 0, 4), (2, 5, u32::MAX)]), Some("I26"));
    }
}
