//! The timers of delayed messages (L6): their limit in memory, and the work on them since the last break.

mod delays;
mod distant;

use std::ops::Range;

use geminga_proto::{due_index::DueIndex, offset_set::OffsetSet};

/// The estimated memory of a timer with its index entries, before or after it has fired.
pub const TIMER_BYTES: u64 = 200;
/// Messages of batches with delays that one read requests, and after which the caller lets other tasks run.
pub(crate) const TURN_MESSAGES: u64 = 8_192;
/// The longest time for which timers gather.
const GATHERING_MS_MAX: u64 = 40;

#[derive(Debug)]
pub(crate) struct DelayTimers {
    share: u64,
    index: DueIndex,
    /// The delayed chunks that were read, which stay out of the index.
    chunks: OffsetSet,
    /// A batch had delayed messages, so more are likely to follow.
    are_expected: bool,
    /// Messages of such batches that were read since the last break.
    read: u64,
    /// Messages and blocks of the index that were examined without a read, since the last break or tick of the clock.
    examined: u64,
    /// Delayed messages that were read ahead of the frontier and are not parked yet, and an offset after all of them.
    coming: u64,
    coming_until: u64,
    /// See [`DispatcherSettings::timer_gathering_us`](crate::DispatcherSettings::timer_gathering_us).
    gathering_us: u64,
    /// No timer fires before this time.
    gathers_until: u64,
}

impl DelayTimers {
    pub(crate) fn new(share: u64) -> Self {
        Self {
            share,
            index: DueIndex::default(),
            chunks: OffsetSet::default(),
            examined: 0,
            are_expected: false,
            read: 0,
            coming: 0,
            coming_until: 0,
            gathering_us: 0,
            gathers_until: 0,
        }
    }

    /// At least one, so that deferred messages that are due can always be read.
    pub(crate) fn max(&self) -> u64 {
        self.share.max(1)
    }

    pub(crate) fn set_share(&mut self, share: u64) {
        self.share = share;
    }

    pub(crate) fn set_gathering_us(&mut self, gathering_us: u64) {
        self.gathering_us = gathering_us;
    }

    pub(crate) fn gathers_until(&self) -> u64 {
        self.gathers_until
    }

    /// This many timers of delivery times have just fired.
    fn gather_after(&mut self, timers: u64, now_ms: u64) {
        let pause_ms = timers.saturating_mul(self.gathering_us).div_ceil(1_000);
        self.gathers_until = now_ms.saturating_add(pause_ms.min(GATHERING_MS_MAX));
    }

    pub(crate) fn stop_gathering(&mut self) {
        self.gathers_until = 0;
    }

    /// Whether more may be examined without a read. Only a read lets other tasks run.
    pub(crate) fn may_go_on(&self) -> bool {
        self.examined < TURN_MESSAGES
    }

    pub(crate) fn note_examined(&mut self, count: u64) {
        self.are_expected = true;
        self.examined += count;
    }

    pub(crate) fn on_time(&mut self) {
        self.examined = 0;
    }

    pub(crate) fn are_expected(&self) -> bool {
        self.are_expected
    }

    /// A batch with delays was read.
    pub(crate) fn note_read(&mut self, messages: u32) {
        self.are_expected = true;
        self.read += u64::from(messages);
    }

    /// The delayed messages that are known to lie ahead of the frontier. One that was read twice may count twice.
    pub(crate) fn coming(&self, frontier: u64) -> u64 {
        if frontier < self.coming_until { self.coming } else { 0 }
    }

    pub(crate) fn note_coming(
        &mut self,
        messages: u64,
        Range { start: frontier, end: until }: Range<u64>,
    ) {
        self.coming = self.coming(frontier) + messages;
        self.coming_until = self.coming_until.max(until);
    }

    pub(crate) fn note_parked(&mut self, messages: u64) {
        self.coming = self.coming.saturating_sub(messages);
    }

    /// Whether a break is due. If so, it counts as taken.
    pub(crate) fn take_break(&mut self) -> bool {
        let is_due = self.read >= TURN_MESSAGES || !self.may_go_on();
        if is_due {
            (self.read, self.examined) = (0, 0);
        }
        is_due
    }
}
