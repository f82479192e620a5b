//! Chooses the next delivery: first redeliveries and messages that have come due, then fresh messages.

use smallvec::SmallVec;

use super::{
    parts::{Demand, MessageState, chunks::follows_redelivery, levels::DeliveryBounds},
    reads::FEED_READ_AHEAD,
};
use crate::{BatchDelivery, DispatchBatch, DispatchKind, Dispatcher, DispatcherAction};

/// The maximum number of runs in one delivery, which must fit into a frame together with its payload.
pub(super) const DELIVERY_RUNS_MAX: usize = 8_192;
/// A list with space for more runs is not used again.
const SPARE_RUNS_MAX: usize = 16;

impl<B: DispatchBatch> Dispatcher<B> {
    /// Takes back the list of a delivery's runs, so that the next delivery of ready messages needs no new one.
    pub fn reuse_runs(&mut self, mut runs: Vec<(u64, u64)>) {
        if runs.capacity() <= SPARE_RUNS_MAX {
            runs.clear();
            self.spare_runs = runs;
        }
    }

    /// The next delivery, or the next read that one needs.
    pub(super) fn dispatch(&mut self) -> Option<DispatcherAction<B>> {
        loop {
            self.tracker.skip_settled();
            self.look_ahead.stop_awaiting();
            self.delivery_hold.begin_round();
            if self.effects.records.resetting() || self.tracker.terms.stopping() {
                return None;
            }
            self.tracker.reading.set_missing(None);
            self.chunks.unblock();
            self.allow_for_begun_chunks();
            if self.rate.held_by_rate(&self.tracker)
                || (self.tracker.terms.has_rules() && self.waits_for_rules())
            {
                return None;
            }
            if self.split_barrier.waits_for_parent(&self.tracker.terms) {
                return None;
            }
            self.timers.pass_distant(&mut self.tracker);
            if !self.tracker.offsets.deferred().offsets().is_empty() {
                self.timers.adopt_cached(&mut self.tracker);
            }
            if self.tracker.terms.kind() == DispatchKind::Shared
                && self.tracker.members.feeds().waiting() > 0
            {
                self.feed_scheduler().wake_before_prefetch_credit();
            }
            let before = (self.tracker.offsets.frontier(), self.tracker.offsets.dropped());
            if let Some(delivery) = self.next_delivery() {
                return Some(DispatcherAction::Deliver(delivery));
            }
            // The scan by key goes on for as long as a feed waits.
            if self.tracker.terms.by_key() && self.tracker.members.feeds().waiting() > 0 {
                self.feed_scheduler().wake_feeds();
            }
            // Messages that the frontier has passed may be ready, and so may those behind dropped ones.
            if !self.effects.out.is_empty()
                || (self.tracker.offsets.frontier(), self.tracker.offsets.dropped()) == before
            {
                return self.effects.out.next().or_else(|| self.reads_mut().next_read());
            }
        }
    }

    fn next_delivery(&mut self) -> Option<BatchDelivery<B>> {
        // The scan by key cannot wait for the bound of a single batch.
        if self.delivery_hold.awaits_returns(
            &self.tracker.offsets,
            &self.tracker.members,
            &self.effects.records,
        ) || (self.tracker.terms.by_key()
            && self.delivery_hold.awaits_bound(self.tracker.offsets.end()))
        {
            return None;
        }
        match self.tracker.terms.kind() {
            DispatchKind::KeyShared => {
                self.deliver_ready_keys().or_else(|| self.deliver_waiting_chunk()).or_else(|| {
                    self.scan_keys();
                    None
                })
            }
            DispatchKind::Shared if !self.tracker.keeps_order() => {
                self.deliver_ready().or_else(|| self.deliver_fresh())
            }
            DispatchKind::Shared if self.tracker.terms.priority_max() > 0 => {
                self.deliver_by_priority()
            }
            DispatchKind::Shared if self.tracker.offsets.ready() > 0 => self.deliver_ready(),
            DispatchKind::Shared => self.deliver_fresh(),
            DispatchKind::Exclusive | DispatchKind::Failover => self.deliver_in_order(),
        }
    }

    /// A redelivery precedes all later messages, even while it is being read or is waiting.
    fn deliver_in_order(&mut self) -> Option<BatchDelivery<B>> {
        match self.tracker.offsets.first_ready() {
            Some(first) if first < self.tracker.offsets.barrier() => self.deliver_ready(),
            Some(_) => None,
            None => self.deliver_fresh(),
        }
    }

    fn deliver_ready(&mut self) -> Option<BatchDelivery<B>> {
        let in_order = !self.tracker.terms.is_shared() || self.tracker.keeps_order();
        let (consumer, batch, step, first, end) = loop {
            let (step, first) = self.tracker.next_of_ready()?;
            let (consumer, _) = self.tracker.taker()?;
            let Some(batch) = self.tracker.reading.at_hand(first) else {
                self.tracker.reading.set_missing(Some(first));
                return None;
            };
            // A batch that does not stay in memory delivers all its due messages at once. Otherwise each of them would cost a read.
            let step =
                step.filter(|step| *step == 0 || self.tracker.reading.timed().at(first).is_some());
            let first = if step.is_some() {
                first
            } else {
                self.tracker.offsets.next_ready(batch.base())?
            };
            let end =
                batch.end().min(self.tracker.ready_until()).min(self.tracker.offsets.barrier());
            if first >= end {
                return None;
            }
            if let Some(end) = self.tracker.admit(consumer, first, end) {
                break (
                    consumer,
                    batch,
                    step,
                    first,
                    end.min(self.delivery_hold.next_edge(first, &self.tracker.terms)),
                );
            }
        };
        let capacity = self
            .tracker
            .capacity(self.tracker.members.get(consumer)?)
            .min(self.burst.share_of(consumer, &batch, &self.tracker));
        let MessageState::Ready { attempt } = self.tracker.offsets.state(first)? else {
            return None;
        };
        let next_run = |at: u64| match step {
            Some(step) => self.tracker.offsets.due_order().next_run(step, at),
            None => self.tracker.offsets.next_ready(at).map(|start| (start, u64::MAX)),
        };
        // A vector would grow several times for scattered messages.
        let mut runs: SmallVec<(u64, u64), 32> = SmallVec::new();
        let (mut messages, mut at) = (0, first);
        while messages < capacity
            && runs.len() < DELIVERY_RUNS_MAX
            && let Some((start, step_end)) = next_run(at).filter(|run| run.0 < end)
            && let Some((_, until, state)) = self.tracker.offsets.at(start)
        {
            at = until.min(step_end);
            if state == (MessageState::Ready { attempt }) {
                let until = at.min(end).min(start.saturating_add(capacity - messages));
                messages += until - start;
                runs.push((start, until));
            } else if in_order {
                break; // it is delivered separately, under its own attempt
            }
        }
        let consumer =
            self.chunks.taker_of(&batch, consumer, &self.tracker, &mut self.delivery_hold)?;
        let mut list = std::mem::take(&mut self.spare_runs);
        list.extend_from_slice(&runs);
        self.give(consumer, batch, list, attempt)
    }

    fn deliver_fresh(&mut self) -> Option<BatchDelivery<B>> {
        let in_order = !self.tracker.terms.is_shared();
        loop {
            let batch = self.tracker.reading.front()?;
            let (consumer, capacity) = self.tracker.taker()?;
            let end = batch.end().min(self.tracker.fresh_until());
            let from = self.tracker.offsets.frontier().max(batch.base());
            if from >= end {
                return None;
            }
            if let Some(txn) = batch.open_txn() {
                if self.tracker.cannot_park_next() {
                    return None;
                }
                self.tracker.park_undecided(txn, &batch, from..end);
                continue;
            }
            if follows_redelivery(&batch, &self.tracker.terms, &self.tracker.offsets) {
                return None;
            }
            let consumer =
                self.chunks.taker_of(&batch, consumer, &self.tracker, &mut self.delivery_hold)?;
            let capacity = capacity.min(self.burst.share_of(consumer, &batch, &self.tracker));
            let end = end.min(self.delivery_hold.next_edge(from, &self.tracker.terms));
            let (runs, messages, advance_frontier) =
                self.timers.fresh_runs(&batch, from..end, capacity, &mut self.tracker);
            let moved = advance_frontier > self.tracker.offsets.frontier();
            self.tracker.offsets.advance_frontier(advance_frontier);
            if messages > 0 {
                let delivery = self.give(consumer, batch, runs, 1);
                self.tracker.skip_settled();
                return delivery;
            }
            if !moved {
                return None;
            }
            self.tracker.skip_settled();
            if in_order && self.tracker.offsets.first_ready().is_some() {
                return self.deliver_in_order();
            }
        }
    }

    /// Delivers runs of a batch to a consumer. This needs no read or write, because the end of any earlier attempt is already
    /// durable (L3). None: all of them were dropped instead.
    pub(super) fn give(
        &mut self,
        consumer: u64,
        batch: B,
        runs: Vec<(u64, u64)>,
        attempt: u32,
    ) -> Option<BatchDelivery<B>> {
        let runs = self.expiry.sift(
            &batch,
            runs,
            attempt,
            &mut self.tracker,
            &mut self.effects,
            &self.chunks,
        );
        if runs.is_empty() {
            return None;
        }
        let (runs, attempt) = self.effects.with_rest_of(&batch, runs, attempt, &mut self.tracker);
        let runs = if self.tracker.terms.goes_whole(&batch) {
            self.expiry.sift(
                &batch,
                runs,
                attempt,
                &mut self.tracker,
                &mut self.effects,
                &self.chunks,
            )
        } else {
            runs
        };
        self.chunks.note_chunk(&batch, &self.tracker);
        let (lease_ms, until) = (
            self.tracker.members.lease_of(consumer, &self.tracker.terms),
            self.tracker.members.lease_until(consumer, &self.tracker.terms),
        );
        if !self.tracker.terms.is_shared() && attempt == 1 && batch.has_delays() {
            let early = self.tracker.terms.count_not_due(&batch, &runs);
            self.effects.out.count(|tally| tally.delays_ignored += early);
        }
        let mut messages = 0;
        for (start, end) in &runs {
            self.tracker.put(
                *start,
                *end,
                Some(MessageState::Held { by: consumer, attempt, until }),
            );
            messages += end - start;
        }
        self.burst.count(consumer, messages);
        let jobs = self.tracker.note_jobs(consumer, &runs);
        let expires_in_ms = self.expiry.expires_in_ms(
            consumer,
            &batch,
            &runs,
            attempt,
            &self.tracker,
            &self.chunks,
        );
        let terms = self.tracker.members.get(consumer).map(|known| known.cut_terms());
        let batch = batch.cut(&runs, terms.unwrap_or_default());
        let bytes = batch.bytes();
        self.tracker.change_consumer(consumer, |known| known.use_credit(messages, bytes));
        self.tracker.size_window(consumer);
        self.tracker.members.was_served(consumer);
        let waited = self.rate.on_delivery();
        self.effects.out.count(|tally| {
            tally.throttled_bytes += if waited { bytes } else { 0 };
            tally.redelivered += if attempt > 1 { messages } else { 0 };
        });
        if self.tracker.terms.has_leases() {
            self.effects.log_lease(consumer, &runs, attempt, lease_ms, &self.tracker.members);
        }
        Some(BatchDelivery {
            consumer,
            batch,
            runs,
            messages,
            attempt,
            lease_ms,
            expires_in_ms,
            jobs,
        })
    }

    fn deliver_by_priority(&mut self) -> Option<BatchDelivery<B>> {
        loop {
            let (consumer, _) = self.tracker.taker()?;
            if !self.tracker.levels.sort_ready(
                &self.tracker.terms,
                &self.tracker.offsets,
                &mut self.tracker.reading,
            ) {
                return None;
            }
            let next = self.tracker.next_by_priority();
            if !self.tracker.members.feeds().is_empty()
                && !self.feed_scheduler().takes_priority(consumer, next.map_or(0, |next| next.0))
            {
                continue;
            }
            let Some((level, run)) = next else { return self.deliver_fresh() };
            let (first, _, attempt) = run;
            let Some(batch) = self.tracker.reading.any_at(first) else {
                self.tracker.levels.read_level(
                    level,
                    run,
                    &self.tracker.terms,
                    &self.tracker.offsets,
                    &mut self.tracker.reading,
                    &mut self.effects,
                );
                return None;
            };
            let end = match attempt {
                Some(_) => self.tracker.admit(consumer, first, batch.end()),
                None => self.timers.park_unless_due(level, first, &batch, &mut self.tracker),
            };
            let Some(end) = end else { continue };
            let end = end.min(self.delivery_hold.next_edge(first, &self.tracker.terms));
            let capacity = self
                .tracker
                .capacity(self.tracker.members.get(consumer)?)
                .min(self.burst.share_of(consumer, &batch, &self.tracker));
            let consumer =
                self.chunks.taker_of(&batch, consumer, &self.tracker, &mut self.delivery_hold)?;
            let runs = self.tracker.levels.take_of_level(
                level,
                run,
                DeliveryBounds { batch: &batch, end, capacity },
                &self.tracker.terms,
                &self.tracker.offsets,
            );
            return self.give(consumer, batch, runs, attempt.unwrap_or(1));
        }
    }

    /// Finds the levels of ready messages without credit, because a busy worker chooses its next segment by them.
    pub(super) fn sort_for_offers(&mut self) {
        let may_read = !self.tracker.reading.failed()
            && !self.effects.records.resetting()
            && !self.tracker.terms.stopping();
        if self.tracker.terms.priority_max() == 0 || !may_read || self.tracker.reading.replaying() {
            return;
        }
        self.tracker.levels.sort_ready(
            &self.tracker.terms,
            &self.tracker.offsets,
            &mut self.tracker.reading,
        );
        let demand = Demand { messages: FEED_READ_AHEAD, bytes: u64::MAX };
        let generation = self.effects.records.generation();
        let bytes_max = self.tracker.terms.limits().read_ahead_bytes_max;
        if let Some(read) =
            self.tracker.reading.read_missing(&self.tracker.offsets, demand, bytes_max, generation)
        {
            self.effects.out.push(read);
        }
    }
}
