//! The order of a feed's messages. A message *follows* the previous one of its key (of the segment, with ordered delivery) that the feed
//! holds and has not begun to settle. A serial feed gets only as many followers as it asks for, and none of a pending ack.

use super::{Batch, Core, Jobs, State};

/// The place of a message in its key, for a serial feed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    First,
    Follower,
    Blocked,
}

impl Place {
    fn fits(self, followers: &mut u64) -> bool {
        let follows = self == Self::Follower && *followers > 0;
        *followers -= u64::from(follows);
        follows || self == Self::First
    }
}

impl<B: Batch> Core<B> {
    fn previous_held(&self, consumer: u64, offset: u64) -> Option<u64> {
        if self.terms.by_key() {
            let is_held = |at: &u64| self.offsets.state(*at).is_some_and(State::is_held);
            return self.keys.held_before(offset).find(is_held);
        }
        let (held, mut below) = (self.members.get(consumer)?.held(), offset);
        loop {
            let last = held.end_below(below).checked_sub(1)?;
            let (start, _, state) = self.offsets.at(last)?;
            if state.is_held() {
                return Some(last);
            }
            below = start;
        }
    }

    pub(super) fn place_of(&self, consumer: u64, offset: u64) -> Place {
        if self.connected_feed(consumer).is_none_or(|feed| !feed.is_serial) {
            return Place::First;
        }
        let is_blocked = match () {
            () if !self.has_pending_acks() => false,
            () if self.terms.by_key() => self.keys.has_pending_ack(offset),
            () => self.pending_acks.transactions_of(consumer).next().is_some(),
        };
        match () {
            () if is_blocked => Place::Blocked,
            () if self.previous_held(consumer, offset).is_some() => Place::Follower,
            () => Place::First,
        }
    }

    /// With ordered delivery, the place of the segment's next message.
    pub(super) fn place_of_next(&self, consumer: u64) -> Place {
        let fresh = || self.offsets.next_fresh(self.offsets.frontier(), u64::MAX).map(|run| run.0);
        self.place_of(consumer, self.offsets.first_ready().or_else(fresh).unwrap_or(u64::MAX))
    }

    /// The best place among the next messages of a feed's keys. It passes only keys of which the feed has a message.
    pub(super) fn best_place(&self, consumer: u64) -> Place {
        let mut best = Place::Blocked;
        for offset in self.keys.heads(consumer, 0, u64::MAX) {
            match self.place_of(consumer, offset) {
                Place::First => return Place::First,
                Place::Follower => best = Place::Follower,
                Place::Blocked => {}
            }
        }
        best
    }

    /// The followers that a consumer may still get. None: the places of its messages do not matter now.
    pub(super) fn followers_left(&self, consumer: u64) -> Option<u64> {
        let feed = self.connected_feed(consumer).filter(|feed| feed.is_serial)?;
        let credit = self.members.get(consumer)?.credit();
        (feed.followers < credit || self.has_pending_acks()).then_some(feed.followers)
    }

    /// Whether a consumer may get this message. A follower is deducted from `followers`.
    pub(super) fn fits(&self, consumer: u64, offset: u64, followers: &mut Option<u64>) -> bool {
        followers.as_mut().is_none_or(|left| self.place_of(consumer, offset).fits(left))
    }

    /// As [`Self::fits`]. With `is_begun`, the same delivery has an earlier message of the key.
    pub(super) fn fits_after(
        &self,
        consumer: u64,
        offset: u64,
        is_begun: bool,
        followers: &mut Option<u64>,
    ) -> bool {
        match followers {
            Some(left) if is_begun => Place::Follower.fits(left),
            _ => self.fits(consumer, offset, followers),
        }
    }

    /// With ordered delivery, the most messages that a consumer's limit on followers allows.
    pub(super) fn capacity_in_order(&self, consumer: u64) -> u64 {
        let Some(followers) = self.followers_left(consumer) else { return u64::MAX };
        match self.place_of_next(consumer) {
            Place::First => followers.saturating_add(1),
            Place::Follower => followers,
            Place::Blocked => 0,
        }
    }

    /// If the consumer is a feed: counts the runs that it has just been given against its take, and describes them.
    pub(super) fn note_jobs(&mut self, consumer: u64, runs: &[(u64, u64)]) -> Option<Box<Jobs>> {
        self.connected_feed(consumer)?;
        let mut jobs = Jobs { lot: self.lot_for_feed(runs.first()?.0), ..Jobs::default() };
        let mut followers = 0;
        for &(start, end) in runs {
            if self.terms.by_key() {
                followers += self.keys.distances((start, end), &self.offsets, &mut jobs.follows);
            } else if !self.terms.is_shared() {
                let previous = self.previous_held(consumer, start);
                jobs.follows.push(previous.map_or(0, |previous| start - previous));
                jobs.follows.extend([1_u64].repeat((end - start - 1) as usize));
                followers += end - start - u64::from(previous.is_none());
            }
        }
        if followers == 0 {
            jobs.follows.clear();
        }
        self.change_feed(consumer, |feed| {
            feed.taken += runs.iter().map(|run| run.1 - run.0).sum::<u64>();
            feed.followers = feed.followers.saturating_sub(followers);
        });
        Some(Box::new(jobs))
    }
}
