//! Feeds: the consumers through which a broker takes a worker's jobs.
//!
//! A feed keeps its number on all its streams and at every owner, so its handles stay valid. It has no leases, and has credit only
//! during a take (`takes.rs`).

use super::{
    AttachRefused, Attached, Batch, Claimed, Core, FeedOpen, State,
    parts::{Feed, Link, StateRun},
};
use crate::RangeSet;

impl<B: Batch> Core<B> {
    /// Attaches a feed, or continues it on a new stream: the caller must then end the earlier one. It keeps the messages that it claims.
    /// Its others are redelivered, and no attempt ends.
    ///
    /// # Errors
    /// [`AttachRefused`].
    pub fn attach_feed(
        &mut self,
        consumer: u64,
        name: &str,
        claims: &[Claimed],
        open: FeedOpen,
    ) -> Result<Attached, AttachRefused> {
        let feed = Feed::new(open.stream_number, open.is_serial);
        let Some(before) = self.feed(consumer) else {
            self.check_place(name, false)?;
            let earlier = self.members.named(name);
            self.enter_consumer(consumer, name, Link::Stream);
            self.change_consumer(consumer, |known| known.open_feed(feed));
            self.block_keys_of(consumer); // the keys of its pending acks are its own again
            return Ok(self.succeed((consumer, name), earlier, claims, open.resumes));
        };
        if before.stream_number > open.stream_number {
            return Err(AttachRefused::Outdated);
        }
        self.flush(); // the settles of two streams must not share a record
        self.change_consumer(consumer, |known| known.open_feed(feed));
        self.grant(consumer, Some(consumer), claims);
        self.keep_claimed(consumer, claims);
        if self.assignment.active() == Some(consumer) {
            self.say_active(consumer);
        } else {
            self.say_standby(consumer);
        }
        let mut granted: Vec<(u32, Vec<(u64, u64)>)> = Vec::new();
        for (start, end, state) in self.held_within(consumer, &[(0, u64::MAX)]) {
            let Some(attempt) = attempt_of(state) else { continue };
            match granted.iter_mut().find(|alike| alike.0 == attempt) {
                Some(alike) => alike.1.push((start, end)),
                None => granted.push((attempt, vec![(start, end)])),
            }
        }
        Ok(Attached { granted })
    }

    fn keep_claimed(&mut self, consumer: u64, claims: &[Claimed]) {
        let mut kept = Vec::new();
        for claim in claims {
            let held = self.held_within(consumer, &claim.runs).into_iter();
            let valid = held.filter(|run| attempt_of(run.2) == Some(claim.presented.attempt));
            kept.extend(valid.map(|run| (run.0, run.1)));
        }
        let others = self.held_outside(consumer, &kept);
        self.free_runs(consumer, &others);
        // Nobody would repeat a settle of these whose record fails.
        for (start, end) in others {
            self.change_consumer(consumer, |known| known.hold_no_more(start, end));
        }
    }

    /// Takes back the messages of these runs that a feed holds, because no handler has started them. Returns the messages and the
    /// approximate bytes that it no longer holds, which a rate limit should not count.
    pub fn on_returned(&mut self, consumer: u64, runs: &[(u64, u64)]) -> (u64, u64) {
        let unacked = self.offsets.unacked();
        self.free_runs(consumer, runs);
        let messages = unacked.saturating_sub(self.offsets.unacked());
        let bytes = self.members.get(consumer).map_or(0, |known| known.mean_bytes());
        (messages, messages.saturating_mul(bytes))
    }

    /// Notes that a feed's worker is lost. It was `sent` these runs, and `total` messages of all segments. The loss applies when the feed
    /// loses its place, unless it has resumed.
    pub fn on_worker_lost(&mut self, consumer: u64, sent: &[(u64, u64)], total: u32) {
        self.change_feed(consumer, |feed| feed.lost_with = Some(total));
        let unsent = self.held_outside(consumer, sent);
        self.free_runs(consumer, &unsent);
    }

    fn free_runs(&mut self, consumer: u64, runs: &[(u64, u64)]) {
        let mut held = self.held_within(consumer, runs);
        held.retain(|run| run.2.is_held());
        self.give_back(&held);
    }

    fn held_within(&self, consumer: u64, runs: &[(u64, u64)]) -> Vec<StateRun> {
        let Some(known) = self.members.get(consumer) else { return Vec::new() };
        self.states_of(runs.iter().flat_map(|run| known.held().within(run.0, run.1)))
    }

    fn held_outside(&self, consumer: u64, runs: &[(u64, u64)]) -> Vec<(u64, u64)> {
        let mut rest: RangeSet =
            self.members.get(consumer).map(|known| known.held().clone()).unwrap_or_default();
        runs.iter().for_each(|run| rest.remove(run.0, run.1));
        rest.iter().collect()
    }

    #[must_use]
    pub fn is_feed(&self, consumer: u64) -> bool {
        self.feed(consumer).is_some()
    }

    pub(super) fn feed(&self, consumer: u64) -> Option<&Feed> {
        self.members.get(consumer)?.feed.as_deref()
    }

    /// As [`Self::feed`], at no cost on a subscription without feeds.
    pub(super) fn connected_feed(&self, consumer: u64) -> Option<&Feed> {
        if self.members.feeds().is_empty() { None } else { self.feed(consumer) }
    }

    pub(super) fn change_feed(&mut self, consumer: u64, change: impl FnOnce(&mut Feed)) {
        if let Some(feed) = self.members.feed_mut(consumer) {
            change(feed);
            self.look_at(consumer);
        }
    }
}

fn attempt_of(state: State) -> Option<u32> {
    match state {
        State::Held { attempt, .. } | State::Settling { attempt, .. } => Some(attempt),
        _ => None,
    }
}
