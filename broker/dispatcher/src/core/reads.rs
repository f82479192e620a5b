//! Plans the reads that consumers need, within their credit, and handles the results.

use super::{Action, Batch, Core, Kind, ReadOf, State, parts::READ_AHEAD_MS};
use crate::RangeSet;

/// The most runs that one read for redeliveries and timers looks for.
const NEEDED_RUNS_MAX: usize = 1_024;
/// The messages that are read beyond the takes of feeds, which may ask for one at a time.
pub(super) const FEED_READ_AHEAD: u64 = 256;

impl<B: Batch> Core<B> {
    /// Messages and bytes that consumers would take now. A feed that is not known to be busy counts for one message.
    pub(super) fn wanted(&self) -> (u64, u64) {
        let of_one = |(id, capacity)| Some((capacity, self.members.get(id)?.credit_bytes()));
        let (messages, bytes) = match self.terms.kind() {
            Kind::Exclusive | Kind::Failover => self.taker().and_then(of_one).unwrap_or_default(),
            Kind::Shared | Kind::KeyShared => self.members.wanted(),
        };
        let feeds = self.members.feeds().waiting() + self.members.feeds().expected();
        let bytes = if feeds > 0 { u64::MAX } else { bytes };
        (messages.saturating_add(feeds).min(self.unacked_left()), bytes)
    }

    fn wanted_of_read(&self) -> (u64, u64) {
        let (messages, bytes) = self.wanted();
        let reads_ahead = messages > 0 && !self.members.feeds().is_empty();
        (messages.saturating_add(if reads_ahead { FEED_READ_AHEAD } else { 0 }), bytes)
    }

    /// The next read: for a redelivery if one needs it, else what is fresh.
    pub(super) fn read(&mut self) -> Option<Action<B>> {
        if self.reading.failed() {
            return None;
        }
        let (bytes_max, generation) =
            (self.terms.limits().read_ahead_bytes_max, self.records.generation());
        if self.reading.misses_batch() {
            let replay = self.reading.read_missing(
                &self.offsets,
                self.wanted_of_read(),
                bytes_max,
                generation,
            );
            if replay.is_some() {
                return replay;
            }
        }
        if let Some(read) = self.read_for_delays() {
            return Some(read);
        }
        let all_looked_past =
            || self.terms.by_key() && (self.looked_too_far() || self.keys.table_is_empty());
        if !self.reading.may_read_fresh(bytes_max) || all_looked_past() {
            return None;
        }
        let (from, end) = (self.reading.skip_to(self.offsets.frontier()), self.readable_end());
        let next = if self.terms.by_key() {
            self.offsets.next_unsettled(from)
        } else {
            self.offsets.next_fresh(from, end)?.0
        };
        if self.reading.skip_to(next) >= end.min(self.fresh_until()) {
            return None;
        }
        let messages_max = self.fresh_messages_max(next);
        self.reading.read_fresh(self.wanted_of_read(), (messages_max, bytes_max), generation)
    }

    /// The runs of `[from, until)` that a read for redeliveries and timers is about, in order. The read may leave out batches that
    /// hold none of them, apart from its first.
    #[must_use]
    pub fn needed(&self, from: u64, until: u64) -> Vec<(u64, u64)> {
        let soon = self.terms.now().saturating_add(READ_AHEAD_MS);
        let parked = self.offsets.within(from, until).filter(|run| match run.2 {
            State::Waiting { due, given, .. } => given && due <= soon,
            state => state.is_ready(),
        });
        let mut runs: Vec<_> = parked.map(|run| (run.0, run.1)).take(NEEDED_RUNS_MAX).collect();
        runs.extend(self.offsets.deferred().unread(from, until).take(NEEDED_RUNS_MAX));
        runs.sort_unstable();
        runs.truncate(NEEDED_RUNS_MAX);
        runs
    }

    /// Handles the result of a read: batches in order, starting with the one that contains the offset.
    pub fn on_read(&mut self, of: ReadOf, generation: u64, batches: impl IntoIterator<Item = B>) {
        if generation != self.records.generation() {
            return;
        }
        let (from, mut batches) = (self.reading.end(of), batches.into_iter().peekable());
        match batches.peek().map(Batch::base) {
            Some(first) if from.is_some_and(|from| first > from) => self.gone_below(of, first), // it was trimmed
            Some(_) => {}
            None => self.reading.has_failed(), // the read should have returned something; avoid a busy loop
        }
        let mut gone = RangeSet::default();
        for batch in batches {
            let is_distant = of == ReadOf::Fresh && batch.has_delays() && self.is_distant(&batch);
            if is_distant {
                self.timers.note_read(batch.count());
            } else if batch.has_delays() && self.terms.is_shared() {
                self.note_delays(&batch);
            }
            if batch.open_txn().is_some() {
                // Its transaction may have ended since, so nothing but the parking of fresh messages may use it.
                if of == ReadOf::Fresh {
                    self.reading.add(of, batch, &self.offsets);
                }
                continue;
            }
            self.keys.turns().were_read(batch.base(), batch.end());
            let absent = batch.absent();
            if self.records.resetting() && (!absent.is_empty() || batch.has_unwanted()) {
                break; // nothing can be settled now: if the seek fails, it is read again
            }
            self.keep_chunk(&batch);
            // A read of the compacted view also leaves out the messages of a batch before its start.
            let is_whole = absent == [(batch.base(), batch.end())];
            let first = from.filter(|_| !is_whole).unwrap_or(0);
            for (start, end) in absent.into_iter().filter(|run| run.1 > first) {
                self.pass_absent((start.max(first), end), &mut gone);
            }
            if batch.has_unwanted() && self.filters_read(of) {
                self.drop_unwanted(&batch);
            }
            if batch.has_ttls() {
                self.terms.expect_ttls();
            }
            if self.terms.scouts() {
                self.scout_batch(&batch);
            }
            if matches!(of, ReadOf::Fresh | ReadOf::Replay) && !is_distant {
                self.take_up_delays(&batch);
            }
            self.reading.add(of, batch, &self.offsets);
        }
        if !gone.is_empty() {
            self.reading.pass_unseen(gone.len());
            self.record_gone(gone.iter().collect());
        }
    }

    /// Whether the filter applies to a read at once. Otherwise it applies to each delivery.
    fn filters_read(&self, of: ReadOf) -> bool {
        !self.terms.rules().filters_on_demand || (of == ReadOf::Fresh && self.wanted().0 > 0)
    }

    /// Marks the messages of an absent run that no consumer holds, and adds them to those that one record will settle.
    fn pass_absent(&mut self, (start, end): (u64, u64), gone: &mut RangeSet) {
        let mut runs = self.waiting_between(start, end);
        runs.extend(self.offsets.fresh(start.max(self.offsets.frontier()), end));
        for (start, end) in runs {
            self.put(start, end, Some(State::Gone));
            gone.insert(start, end);
        }
    }

    /// The read found that everything below `first` was trimmed. Those messages count as settled, since they can never be
    /// delivered.
    pub fn on_trimmed(&mut self, of: ReadOf, generation: u64, first: u64) {
        if generation == self.records.generation() {
            self.reading.end(of);
            self.gone_below(of, first);
        }
    }

    /// Handles a read that found everything from its start up to `next` lost. That range is settled, but nothing before it.
    pub fn on_lost(&mut self, of: ReadOf, generation: u64, next: u64) {
        if generation == self.records.generation()
            && let Some(from) = self.reading.end(of)
        {
            self.gone_between(of, from.max(self.offsets.mark_delete()), next);
        }
    }

    fn gone_below(&mut self, of: ReadOf, first: u64) {
        self.gone_between(of, self.offsets.mark_delete(), first);
    }

    /// The runs of messages that were looked at, and that no consumer holds.
    fn waiting_between(&self, from: u64, end: u64) -> Vec<(u64, u64)> {
        let with_nobody = |state: State| {
            state.is_parked() || matches!(state, State::Kept { .. } | State::Undecided)
        };
        let found = self.offsets.runs_where(from, end, with_nobody);
        let deferred = self.offsets.deferred().offsets().within(from, end);
        found.iter().map(|run| (run.0, run.1)).chain(deferred).collect()
    }

    fn gone_between(&mut self, of: ReadOf, from: u64, first: u64) {
        let (first, frontier) = (first.min(self.offsets.end()), self.offsets.frontier());
        let mut gone = self.waiting_between(from, first);
        gone.extend(self.offsets.fresh(from.max(frontier), first));
        // A read may have begun far ahead of the frontier. The fresh messages before it are still there.
        if from <= frontier {
            self.offsets.looked_until(first);
        }
        if from <= frontier || of == ReadOf::Fresh {
            self.reading.skip_to(first);
        }
        if from <= self.next_to_scout() {
            self.scout.pass(first);
        }
        self.record_gone(gone);
        self.skip_settled();
    }

    /// The read failed. Nothing is read before [`Self::on_retry`].
    pub fn on_read_failed(&mut self, of: ReadOf, generation: u64) {
        if generation == self.records.generation() {
            self.reading.end(of);
            self.reading.has_failed();
        }
    }

    /// Resumes work after the pause that follows a failure.
    pub fn on_retry(&mut self) {
        self.on_retry_reads();
        self.on_retry_records();
    }

    /// Like [`Self::on_retry`], for reads only.
    pub fn on_retry_reads(&mut self) {
        self.reading.retry();
    }

    /// Like [`Self::on_retry`], for records only.
    pub fn on_retry_records(&mut self) {
        self.records.retry();
    }
}
