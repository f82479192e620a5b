//! Chooses the next delivery: first redeliveries and messages that have come due, then fresh messages.

use super::{Action, Batch, Core, Delivery, Kind, State};

/// The most runs in one delivery, which must fit into a frame together with its payload.
pub(super) const RUNS_MAX: usize = 8_192;

impl<B: Batch> Core<B> {
    /// The next delivery, or the next read that one needs.
    pub(super) fn dispatch(&mut self) -> Option<Action<B>> {
        loop {
            self.skip_settled();
            self.scout.is_awaited = false;
            self.awaits_record = false;
            if self.records.resetting() || self.terms.stopping() {
                return None;
            }
            self.reading.set_missing(None);
            self.chunks.is_blocked = false;
            if self.held_by_rate() || (self.terms.has_rules() && self.waits_for_rules()) {
                return None;
            }
            if self.waits_for_parent() {
                return None;
            }
            self.pass_distant();
            if !self.offsets.deferred().offsets().is_empty() {
                self.take_up_cached();
            }
            if self.terms.kind() == Kind::Shared && self.members.feeds().waiting() > 0 {
                self.wake_before_prefetch_credit();
            }
            let before = (self.offsets.frontier(), self.offsets.dropped());
            if let Some(delivery) = self.next_delivery() {
                return Some(Action::Deliver(delivery));
            }
            // The scan by key goes on for as long as a feed waits.
            if self.terms.by_key() && self.members.feeds().waiting() > 0 {
                self.wake_feeds();
            }
            // Messages that the frontier has passed may be ready, and so may those behind dropped ones.
            if !self.out.is_empty() || (self.offsets.frontier(), self.offsets.dropped()) == before {
                return self.out.next().or_else(|| self.read());
            }
        }
    }

    fn next_delivery(&mut self) -> Option<Delivery<B>> {
        // The scan by key cannot wait for the bound of a single batch.
        if self.awaits_returns() || (self.terms.by_key() && self.awaits_bound(self.offsets.end())) {
            return None;
        }
        match self.terms.kind() {
            Kind::KeyShared => {
                self.deliver_ready_keys().or_else(|| self.deliver_waiting_chunk()).or_else(|| {
                    self.scan_keys();
                    None
                })
            }
            Kind::Shared if !self.keeps_order() => {
                self.deliver_ready().or_else(|| self.deliver_fresh())
            }
            Kind::Shared if self.terms.priority_max() > 0 => self.deliver_by_priority(),
            Kind::Shared if self.offsets.ready() > 0 => self.deliver_ready(),
            Kind::Shared => self.deliver_fresh(),
            Kind::Exclusive | Kind::Failover => self.deliver_in_order(),
        }
    }

    /// Whether a shared subscription delivers in a strict order now. At the limits of the cursor and of unacknowledged messages it
    /// does not, because only the oldest messages free any capacity.
    pub(super) fn keeps_order(&self) -> bool {
        let limits = self.terms.limits();
        self.terms.keeps_order()
            && self.offsets.unacked() < limits.unacked_messages_max
            && self.offsets.cursor_has_space_for(self.offsets.unacked() + self.offsets.dropped())
            && !self.offsets.full(limits.parked_messages_max)
    }

    /// The offset from which ready messages wait for the frontier.
    fn ready_until(&self) -> u64 {
        if self.keeps_order() { u64::MAX } else { self.offsets.frontier() }
    }

    /// Whether the rate limit blocks all deliveries now. Records whether any message is waiting for it.
    fn held_by_rate(&mut self) -> bool {
        let holds = self.rate.holds();
        let deliverable = || self.has_next() && !self.offsets.barrier_comes_first();
        let has_taker = || self.taker().is_some() || !self.members.feeds().is_empty();
        let waits = holds && deliverable() && has_taker();
        self.rate.set_waits(waits);
        holds
    }

    /// The consumer that gets the next messages, and how many it may get.
    pub(super) fn taker(&self) -> Option<(u64, u64)> {
        let next = match self.terms.kind() {
            Kind::Failover => self.assignment.taker()?,
            Kind::Exclusive => self.members.free().next()?,
            Kind::Shared => self.next_beside_feeds()?,
            Kind::KeyShared => self.members.next_free()?,
        };
        let capacity = self.capacity(self.members.get(next)?);
        let is_in_order = self.terms.is_shared() || self.capacity_in_order(next) > 0;
        (capacity > 0 && is_in_order).then_some((next, capacity))
    }

    /// Advances the frontier past offsets that are not fresh, and drops the batches below it from the queue.
    pub(super) fn skip_settled(&mut self) {
        if self.terms.by_key() {
            self.offsets.skip_dropped(); // the keys of the others must be read first
        } else {
            self.offsets.skip_known();
        }
        self.reading.drop_below(self.offsets.frontier());
    }

    /// The offset from which no fresh message is delivered.
    pub(super) fn fresh_until(&self) -> u64 {
        self.offsets.fresh_until(self.terms.limits().parked_messages_max, &self.cuts)
    }

    /// A redelivery precedes all later messages, even while it is being read or is waiting.
    fn deliver_in_order(&mut self) -> Option<Delivery<B>> {
        match self.offsets.first_ready() {
            Some(first) if first < self.offsets.barrier() => self.deliver_ready(),
            Some(_) => None,
            None => self.deliver_fresh(),
        }
    }

    fn deliver_ready(&mut self) -> Option<Delivery<B>> {
        let in_order = !self.terms.is_shared() || self.keeps_order();
        let (consumer, batch, step, first, end) = loop {
            let (step, first) = self.next_of_ready()?;
            let (consumer, _) = self.taker()?;
            let Some(batch) = self.reading.at_hand(first) else {
                self.reading.set_missing(Some(first));
                return None;
            };
            // A batch that does not stay in memory delivers all its due messages at once. Otherwise each of them would cost a read.
            let step = step.filter(|step| *step == 0 || self.reading.timed().at(first).is_some());
            let first =
                if step.is_some() { first } else { self.offsets.next_ready(batch.base())? };
            let end = batch.end().min(self.ready_until()).min(self.offsets.barrier());
            if first >= end {
                return None;
            }
            if let Some(end) = self.admit(consumer, first, end) {
                break (consumer, batch, step, first, end.min(self.next_edge(first)));
            }
        };
        let capacity =
            self.capacity(self.members.get(consumer)?).min(self.share_of(consumer, &batch));
        let State::Ready { attempt } = self.offsets.state(first)? else { return None };
        let next_run = |at: u64| match step {
            Some(step) => self.offsets.due_order().next_run(step, at),
            None => self.offsets.next_ready(at).map(|start| (start, u64::MAX)),
        };
        let (mut runs, mut messages, mut at) = (Vec::new(), 0, first);
        while messages < capacity
            && runs.len() < RUNS_MAX
            && let Some((start, step_end)) = next_run(at).filter(|run| run.0 < end)
            && let Some((_, until, state)) = self.offsets.at(start)
        {
            at = until.min(step_end);
            if state == (State::Ready { attempt }) {
                let until = at.min(end).min(start.saturating_add(capacity - messages));
                messages += until - start;
                runs.push((start, until));
            } else if in_order {
                break; // it is delivered separately, under its own attempt
            }
        }
        let consumer = self.taker_of(&batch, consumer)?;
        self.give(consumer, batch, runs, attempt)
    }

    /// The next ready message to deliver, and its step if messages are ordered by due time. At the limit of unacknowledged
    /// messages, only the first unsettled one may be delivered.
    fn next_of_ready(&self) -> Option<(Option<u64>, u64)> {
        let at_limit = self.offsets.unacked() >= self.terms.limits().unacked_messages_max;
        if self.terms.kind() != Kind::Shared || at_limit {
            return Some((None, self.offsets.first_ready()?));
        }
        let (step, first) = self.offsets.due_order().first(self.ready_until())?;
        Some((Some(step), first))
    }

    pub(super) fn deliver_fresh(&mut self) -> Option<Delivery<B>> {
        let in_order = !self.terms.is_shared();
        loop {
            let batch = self.reading.front()?;
            let (consumer, capacity) = self.taker()?;
            let end = batch.end().min(self.fresh_until());
            let from = self.offsets.frontier().max(batch.base());
            if from >= end {
                return None;
            }
            if let Some(txn) = batch.open_txn() {
                if self.cannot_park_next() {
                    return None;
                }
                self.park_undecided(txn, &batch, (from, end));
                continue;
            }
            if self.follows_redelivery(&batch) {
                return None;
            }
            let consumer = self.taker_of(&batch, consumer)?;
            let capacity = capacity.min(self.share_of(consumer, &batch));
            let end = end.min(self.next_edge(from));
            let (runs, messages, looked_until) = self.fresh_runs(&batch, (from, end), capacity);
            let moved = looked_until > self.offsets.frontier();
            self.offsets.looked_until(looked_until);
            if messages > 0 {
                let delivery = self.give(consumer, batch, runs, 1);
                self.skip_settled();
                return delivery;
            }
            if !moved {
                return None;
            }
            self.skip_settled();
            if in_order && self.offsets.first_ready().is_some() {
                return self.deliver_in_order();
            }
        }
    }

    /// The fresh runs of `[at, end)` that are due, up to `capacity` messages; those that are not due wait from now on. Also returns
    /// the number of messages in the runs, and the offset at which the next scan begins.
    fn fresh_runs(
        &mut self,
        batch: &B,
        (mut at, end): (u64, u64),
        capacity: u64,
    ) -> (Vec<(u64, u64)>, u64, u64) {
        let in_order = !self.terms.is_shared();
        let delays = !in_order && batch.has_delays();
        let (mut runs, mut messages): (Vec<(u64, u64)>, u64) = (Vec::new(), 0);
        while messages < capacity && runs.len() < RUNS_MAX {
            let Some((start, fresh_end)) = self.offsets.next_fresh(at, end) else {
                at = end;
                break;
            };
            let ready_first = self.offsets.next_ready(at).is_some_and(|ready| ready < start);
            at = start;
            if ready_first && in_order {
                break;
            }
            let until = fresh_end.min(start.saturating_add(capacity - messages));
            if !delays {
                runs.push((start, until));
                (messages, at) = (messages + until - start, until);
                continue;
            }
            let due = batch.deliver_at((start - batch.base()) as u32);
            if due <= self.terms.now() {
                match runs.last_mut() {
                    Some((_, last)) if *last == start => *last += 1,
                    _ => runs.push((start, start + 1)),
                }
                (messages, at) = (messages + 1, start + 1);
            } else {
                at = self.park_from(batch, start, fresh_end);
            }
        }
        (runs, messages, at)
    }

    /// Delivers runs of a batch to a consumer. This needs no read or write, because the end of any earlier attempt is already
    /// durable (L3). None: all of them were dropped instead.
    pub(super) fn give(
        &mut self,
        consumer: u64,
        batch: B,
        runs: Vec<(u64, u64)>,
        attempt: u32,
    ) -> Option<Delivery<B>> {
        let runs = self.sift(&batch, runs, attempt);
        if runs.is_empty() {
            return None;
        }
        let (runs, attempt) = self.with_rest_of(&batch, runs, attempt);
        let runs = if self.goes_whole(&batch) { self.sift(&batch, runs, attempt) } else { runs };
        self.note_chunk(&batch);
        let (lease_ms, until) = (self.lease_of(consumer), self.lease_until(consumer));
        if !self.terms.is_shared() && attempt == 1 && batch.has_delays() {
            let early = self.count_not_due(&batch, &runs);
            self.out.count(|tally| tally.delays_ignored += early);
        }
        let mut messages = 0;
        for (start, end) in &runs {
            self.put(*start, *end, Some(State::Held { by: consumer, attempt, until }));
            messages += end - start;
        }
        self.burst.count(consumer, messages);
        let jobs = self.note_jobs(consumer, &runs);
        let expires_in_ms = self.expires_in_ms(consumer, &batch, &runs, attempt);
        let batch = batch.cut(&runs);
        // The caller cuts a compressed batch for a feed.
        let bytes = if jobs.is_some() { batch.feed_bytes(&runs) } else { batch.bytes() };
        self.change_consumer(consumer, |known| known.use_credit(messages, bytes));
        self.size_window(consumer);
        self.members.was_served(consumer);
        let waited = self.rate.on_delivery();
        self.out.count(|tally| {
            tally.throttled_bytes += if waited { bytes } else { 0 };
            tally.redelivered += if attempt > 1 { messages } else { 0 };
        });
        if self.terms.has_leases() {
            self.log_lease(consumer, &runs, attempt, lease_ms);
        }
        Some(Delivery { consumer, batch, runs, messages, attempt, lease_ms, expires_in_ms, jobs })
    }
}
