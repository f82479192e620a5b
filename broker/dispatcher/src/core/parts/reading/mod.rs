//! Batches in memory, and the reads that load them.

mod replay;
mod timed;

use std::collections::VecDeque;

pub(crate) use self::timed::READ_AHEAD_MS;
use self::{replay::Replay, timed::Timed};
use super::Offsets;
use crate::{Action, Batch, ReadOf, looked::look};

/// Messages that one read for a redelivery asks for.
const REPLAY_MESSAGES: u64 = 1_024;
/// A fresh read asks for this many extra messages for each delayed one that was skipped since the previous read.
const PER_DELAYED: u64 = 4;

/// Fresh batches are in a queue, in log order. Batches for redelivery are kept beside it, each as long as any of its messages is
/// ready. At most one read of each kind is in flight. Reads for timers count as the second kind.
#[derive(Debug)]
pub(crate) struct Reading<B> {
    queue: VecDeque<B>,
    queued_bytes: u64,
    queued_messages: u64,
    /// Delayed messages that were passed since the last fresh read began. They used no credit, and more are likely to follow.
    passed: u64,
    /// Absent and undecided messages that were passed since the last read began. The next read asks for twice as many more, so that
    /// a long run of them takes few reads however small the credit is.
    unseen: u64,
    /// The earliest start of the next fresh read: the end of the queue.
    next: u64,
    replay: Replay<B>,
    timed: Timed<B>,
    /// The batches of the last reads for expiry and priority levels.
    sought: Replay<B>,
    /// A ready offset whose batch is not in memory.
    missing: Option<u64>,
    /// The start of the fresh read in flight.
    fresh_from: Option<u64>,
    /// The start of the redelivery read in flight.
    replay_from: Option<u64>,
    /// The start of the last redelivery read.
    replayed_from: Option<u64>,
    /// The starts of the other two kinds of reads in flight.
    scout_from: Option<u64>,
    sought_from: Option<u64>,
    /// A read failed: none begins until the pause after it is over.
    failed: bool,
}

impl<B: Batch> Reading<B> {
    pub(crate) fn new(next: u64) -> Self {
        Self {
            queue: VecDeque::new(),
            queued_bytes: 0,
            queued_messages: 0,
            passed: 0,
            unseen: 0,
            next,
            replay: Replay::new(),
            timed: Timed::new(),
            sought: Replay::new(),
            missing: None,
            fresh_from: None,
            replay_from: None,
            replayed_from: None,
            scout_from: None,
            sought_from: None,
            failed: false,
        }
    }

    pub(crate) fn queue(&self) -> impl Iterator<Item = &B> + '_ {
        self.queue.iter()
    }

    pub(crate) fn timed(&self) -> &Timed<B> {
        &self.timed
    }

    pub(crate) fn timed_mut(&mut self) -> &mut Timed<B> {
        &mut self.timed
    }

    /// The next fresh batch.
    pub(crate) fn front(&self) -> Option<B> {
        self.queue.front().cloned()
    }

    pub(crate) fn pop(&mut self) {
        if let Some(batch) = self.queue.pop_front() {
            self.queued_bytes -= batch.bytes();
            self.queued_messages -= u64::from(batch.count());
        }
    }

    /// Drops fresh batches that end at or before this offset.
    pub(crate) fn drop_below(&mut self, frontier: u64) {
        while self.queue.front().is_some_and(|batch| batch.end() <= frontier) {
            self.pop();
        }
    }

    /// A batch in memory that holds this offset, which is to be delivered again.
    pub(crate) fn at_hand(&self, offset: u64) -> Option<B> {
        look();
        let holds = |batch: &&B| batch.base() <= offset && offset < batch.end();
        let replayed = self.replay.at(offset).filter(holds).or_else(|| self.timed.at(offset));
        // The others are read again, which settles them if they are aborted.
        let has_messages = |batch: &&B| {
            batch.open_txn().is_none() && batch.absent() != [(batch.base(), batch.end())]
        };
        replayed.or_else(|| self.queue.iter().take(2).find(holds).filter(has_messages)).cloned()
    }

    /// Any batch in memory that has the message of this offset, as it may be delivered.
    pub(crate) fn any_at(&self, offset: u64) -> Option<B> {
        let queued = self.queue.get(self.queue.partition_point(|batch| batch.end() <= offset));
        let found = [self.sought.at(offset), self.replay.at(offset), self.timed.at(offset), queued];
        let has_it = |batch: &&B| {
            (batch.base()..batch.end()).contains(&offset)
                && batch.open_txn().is_none()
                && batch.absent().iter().all(|run| !(run.0..run.1).contains(&offset))
        };
        found.into_iter().flatten().find(has_it).cloned()
    }

    /// Whether the next batch of a fresh read is the one of this offset, which is at the frontier.
    pub(crate) fn begins_fresh_at(&self, frontier: u64) -> bool {
        self.queue.is_empty() && self.next <= frontier
    }

    /// Begins a read of the scout, or of a sought message. Returns its share of the budget; none: it cannot begin now.
    pub(crate) fn begin_aside(&mut self, of: ReadOf, from: u64, budget: u64) -> Option<u64> {
        let is_scout = of == ReadOf::Scout;
        let in_flight = if is_scout { &mut self.scout_from } else { &mut self.sought_from };
        if self.failed || in_flight.is_some() {
            return None;
        }
        *in_flight = Some(from);
        if !is_scout && self.sought.bytes() > budget / 2 {
            self.sought.clear();
        }
        Some(budget.div_ceil(if is_scout { 2 } else { 4 }))
    }

    /// Whether a read of the scout is in flight, and whether one of a sought message is.
    pub(crate) fn aside(&self) -> (bool, bool) {
        (self.scout_from.is_some(), self.sought_from.is_some())
    }

    pub(crate) fn forget_sought(&mut self) {
        self.sought.clear();
    }

    /// The batch of this offset is to be read; none: there is no such offset.
    pub(crate) fn set_missing(&mut self, offset: Option<u64>) {
        self.missing = offset;
    }

    /// Keeps a batch if any of its messages is ready and there is space.
    pub(crate) fn keep(&mut self, batch: B, offsets: &Offsets, bytes_max: u64) {
        let capacity = bytes_max.saturating_sub(self.replay.bytes());
        if has_ready(&batch, offsets) && batch.bytes() <= capacity {
            self.replay.put(batch.detached());
        }
    }

    /// Some of these offsets are no longer ready: drops the batches that hold no other ready message.
    pub(crate) fn drop_replayed(&mut self, run: (u64, u64), offsets: &Offsets) {
        self.replay.drop_unwanted(run, |batch| has_ready(batch, offsets));
    }

    /// Whether a batch is missing, and no read for it is on its way.
    pub(crate) fn misses_batch(&self) -> bool {
        self.missing.is_some() && self.replay_from.is_none()
    }

    /// Begins the read for a redelivery, if a batch is missing and consumers would take something.
    pub(crate) fn read_missing(
        &mut self,
        offsets: &Offsets,
        (messages, bytes): (u64, u64),
        bytes_max: u64,
        generation: u64,
    ) -> Option<Action<B>> {
        let from = self.missing.filter(|_| self.replay_from.is_none())?;
        if messages == 0 || bytes == 0 {
            return None;
        }
        let messages = messages.saturating_add(2 * std::mem::take(&mut self.unseen));
        // Batches behind the last ready message would be dropped unused.
        let until = offsets.ready_end_below(from + messages.min(REPLAY_MESSAGES));
        let half = (bytes_max / 2).max(1);
        if self.replay.bytes() > half {
            self.replay.clear(); // free the batches that are not needed first; they are read again
        }
        (self.replay_from, self.replayed_from) = (Some(from), Some(from));
        Some(Action::Read {
            of: ReadOf::Replay,
            generation,
            from,
            bytes_max: bytes.min(half),
            messages_max: until.saturating_sub(from).max(1),
        })
    }

    /// Begins a read of `[from, until)` for messages that wait for a time. No read for a redelivery is on its way.
    pub(crate) fn read_for_timers(
        &mut self,
        (from, until): (u64, u64),
        bytes_max: u64,
        generation: u64,
    ) -> Action<B> {
        let half = (bytes_max / 2).max(1);
        if self.replay.bytes() > half {
            self.replay.clear();
        }
        self.replay_from = Some(from);
        let messages_max = until.saturating_sub(from).max(1);
        Action::Read { of: ReadOf::Replay, generation, from, bytes_max: half, messages_max }
    }

    /// Whether the queue has space for another fresh read, and none is in flight.
    pub(crate) fn may_read_fresh(&self, bytes_max: u64) -> bool {
        self.fresh_from.is_none() && self.queued_bytes * 2 <= bytes_max
    }

    /// No fresh read begins before this offset. Returns where the next one begins.
    pub(crate) fn skip_to(&mut self, offset: u64) -> u64 {
        self.next = self.next.max(offset);
        self.next
    }

    pub(crate) fn pass_delayed(&mut self, messages: u64) {
        self.passed += messages;
    }

    pub(crate) fn pass_unseen(&mut self, messages: u64) {
        self.unseen += messages;
    }

    /// Begins a fresh read, if consumers would take more than the queue has.
    pub(crate) fn read_fresh(
        &mut self,
        (messages, bytes): (u64, u64),
        (most, bytes_max): (u64, u64),
        generation: u64,
    ) -> Option<Action<B>> {
        let messages_max = messages.saturating_sub(self.queued_messages);
        let bytes_max = bytes.min(bytes_max).saturating_sub(self.queued_bytes);
        if messages_max == 0 || bytes_max == 0 {
            return None;
        }
        let messages_max = messages_max
            .saturating_add(PER_DELAYED * std::mem::take(&mut self.passed))
            .saturating_add(2 * std::mem::take(&mut self.unseen))
            .min(most);
        self.fresh_from = Some(self.next);
        Some(Action::Read {
            of: ReadOf::Fresh,
            generation,
            from: self.next,
            bytes_max,
            messages_max,
        })
    }

    /// Ends a read that was answered. Returns the offset at which it began.
    pub(crate) fn end(&mut self, of: ReadOf) -> Option<u64> {
        match of {
            ReadOf::Fresh => self.fresh_from.take(),
            ReadOf::Replay => self.replay_from.take(),
            ReadOf::Scout => self.scout_from.take(),
            ReadOf::Sought => self.sought_from.take(),
        }
    }

    /// Adds a batch that was read. It is kept if it is the next fresh one, or has a ready message.
    pub(crate) fn add(&mut self, of: ReadOf, batch: B, offsets: &Offsets) {
        match of {
            ReadOf::Replay if has_ready(&batch, offsets) => self.replay.put(batch),
            ReadOf::Sought => self.sought.put(batch),
            ReadOf::Fresh if batch.end() > self.next => {
                self.next = batch.end();
                self.queued_bytes += batch.bytes();
                self.queued_messages += u64::from(batch.count());
                self.queue.push_back(batch);
            }
            _ => {}
        }
    }

    pub(crate) fn has_failed(&mut self) {
        self.failed = true;
    }

    pub(crate) fn retry(&mut self) {
        self.failed = false;
    }

    pub(crate) fn failed(&self) -> bool {
        self.failed
    }

    /// The start of the last redelivery read.
    pub(crate) fn replayed_from(&self) -> Option<u64> {
        self.replayed_from
    }

    /// Whether any read is on its way, apart from the scout's.
    pub(crate) fn under_way(&self) -> bool {
        self.fresh_from.is_some() || self.replay_from.is_some() || self.sought_from.is_some()
    }

    /// Whether a read for a redelivery is on its way.
    pub(crate) fn replaying(&self) -> bool {
        self.replay_from.is_some()
    }

    /// Handles a seek to this offset. The results of reads in flight are ignored, but a failure still applies.
    pub(crate) fn was_reset(&mut self, next: u64) {
        let mut timed = std::mem::replace(&mut self.timed, Timed::new());
        timed.clear();
        *self = Self { failed: self.failed, timed, ..Self::new(next) };
    }
}

fn has_ready<B: Batch>(batch: &B, offsets: &Offsets) -> bool {
    offsets.next_ready(batch.base()).is_some_and(|at| at < batch.end())
}
