//! The one timer for expiry, and the messages that have just appeared.

use super::members::PHASE_MS;
use crate::RangeSet;

/// The core's knowledge of the first message that waits for a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum First {
    /// No message waits.
    Nothing,
    /// Its batch must be read.
    Unread,
    /// This offset expires at this time, or never.
    Known(u64, Option<u64>),
    /// This offset's TTL is over, but it is new.
    New(u64),
}

/// A message is *new* from its publication, its commit or its due time until the core has nothing more to deliver or to wait for. Until
/// then it neither expires, nor counts against a length limit while there is credit.
#[derive(Debug)]
pub(crate) struct Expiry {
    pub(crate) first: First,
    /// The end of the log, and the time, when the core last had nothing to deliver.
    new_from: u64,
    new_after_ms: u64,
    /// The next values of these two, while a woken feed is awaited.
    postponed: Option<(u64, u64)>,
    /// Earlier messages whose transactions have ended since.
    decided: RangeSet,
    /// The number of messages that have come due since, for a length limit, and the time of the last.
    came_due: (u64, u64),
    /// The messages that have expired or were parked since the last read for the first one began, and the time of that read.
    pub(crate) expired: u64,
    pub(crate) read_ms: u64,
}

impl Expiry {
    pub(crate) fn new(end: u64, now_ms: u64) -> Self {
        Self {
            first: First::Nothing,
            new_from: end,
            new_after_ms: now_ms,
            postponed: None,
            decided: RangeSet::default(),
            came_due: (0, 0),
            expired: 0,
            read_ms: 0,
        }
    }

    pub(crate) fn count_new(&self, end: u64) -> u64 {
        end.saturating_sub(self.new_from) + self.came_due.0
    }

    pub(crate) fn note_due(&mut self, messages: u64, now_ms: u64) {
        if messages > 0 {
            self.came_due = (self.came_due.0 + messages, now_ms);
        }
    }

    pub(crate) fn is_new(&self, offset: u64, due_ms: u64) -> bool {
        offset >= self.new_from || due_ms > self.new_after_ms || self.decided.contains(offset)
    }

    pub(crate) fn note_decided(&mut self, start: u64, end: u64) {
        self.decided.insert(start, end);
    }

    /// No message that has appeared so far is new any more.
    pub(crate) fn age(&mut self, end: u64, now_ms: u64) {
        (self.new_from, self.new_after_ms) = (end, now_ms);
        self.postponed = None;
        if self.came_due.1 <= now_ms {
            self.came_due.0 = 0;
        }
        if !self.decided.is_empty() {
            self.decided = RangeSet::default();
        }
        if let First::New(_) = self.first {
            self.first = First::Unread;
        }
    }

    /// As [`Self::age`], once woken feeds have had their time to take the messages.
    pub(crate) fn age_later(&mut self, end: u64, now_ms: u64) {
        let (until, since_ms) = *self.postponed.get_or_insert((end, now_ms));
        if now_ms.abs_diff(since_ms) >= PHASE_MS {
            self.age(until, since_ms.min(now_ms));
            self.postponed = Some((end, now_ms));
        }
    }

    /// Whether this first message is known not to have expired.
    pub(crate) fn is_alive(&self, offset: u64, now_ms: u64) -> bool {
        match self.first {
            First::Known(known, at) => known == offset && at.is_none_or(|at| now_ms < at),
            First::New(known) => known == offset,
            First::Nothing | First::Unread => false,
        }
    }
}
