//! Chooses the next delivery on key-shared subscriptions.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Action, Batch, Core, Delivery, State,
    deliver::RUNS_MAX,
    parts::{Keys, Offsets},
};

/// The runs that each consumer is to get.
type RunsOf = BTreeMap<u64, Vec<(u64, u64)>>;

impl<B: Batch> Core<B> {
    /// Delivers the next messages of keys that were blocked to a consumer with capacity.
    pub(super) fn deliver_ready_keys(&mut self) -> Option<Delivery<B>> {
        if self.unacked_left() == 0 {
            return None;
        }
        let any = self.offsets.unacked() < self.terms.limits().unacked_messages_max;
        let known_end = self.unknown_key().unwrap_or(u64::MAX);
        let (consumer, first, batch, end) = loop {
            // A caller that is not admitted is no longer free.
            self.seat_caller();
            let (consumer, first, batch) =
                if any { self.next_turn(known_end)? } else { self.owed_turn()? };
            if let Some(end) = self.admit(consumer, first, batch.end().min(known_end)) {
                break (consumer, first, batch, end);
            }
        };
        let State::Ready { attempt } = self.offsets.state(first)? else { return None };
        let capacity = self.capacity(self.members.get(consumer)?);
        let mut followers = self.followers_left(consumer);
        let mut fits = |offset: u64, is_begun: bool| {
            self.fits_after(consumer, offset, is_begun, &mut followers)
        };
        let ready = ReadyKeys { keys: &self.keys, offsets: &self.offsets, consumer, attempt };
        let runs = ready.runs((first, end), capacity, &mut fits);
        self.give(consumer, batch, runs, attempt)
    }

    /// The next consumer whose first message is below `until` and in memory, that message and its batch. If there is none, a batch may be missing.
    fn next_turn(&mut self, until: u64) -> Option<(u64, u64, B)> {
        while let Some((consumer, first)) = self.keys.turns().next(self.members.served(), until) {
            let mut followers = self.followers_left(consumer);
            if !self.fits(consumer, first, &mut followers) {
                let fits = |offset: &u64| self.fits(consumer, *offset, &mut followers);
                let next = self.keys.heads(consumer, first, u64::MAX).find(fits);
                self.keys.turns().set(consumer, next);
                continue;
            }
            match self.reading.at_hand(first) {
                Some(batch) => return Some((consumer, first, batch)),
                None => self.keys.turns().step_aside(consumer),
            }
        }
        self.reading.set_missing(self.keys.turns().to_read(self.reading.replayed_from()));
        None
    }

    /// Like [`Self::next_turn`], for when only the first unsettled message may be delivered.
    fn owed_turn(&mut self) -> Option<(u64, u64, B)> {
        let first = self.offsets.mark_delete();
        let consumer = self.keys.head_taker(first).filter(|id| self.members.is_free(*id))?;
        let batch = self.reading.at_hand(first);
        self.reading.set_missing(batch.is_none().then_some(first));
        Some((consumer, first, batch?))
    }

    /// Scans the next batches until one has a message for some consumer.
    pub(super) fn scan_keys(&mut self) {
        while self.out.is_empty() && !self.drops.blocks_deliveries && self.scan_batch() {}
    }

    /// Scans the next batch: each message goes to the consumer that has its hash, or waits for it. Returns false if there is no
    /// batch, or no consumer to scan for.
    fn scan_batch(&mut self) -> bool {
        let left = self.unacked_left();
        if left == 0 || !self.members.any_waits() || !self.may_scan() {
            return false;
        }
        let Some(batch) = self.reading.front() else { return false };
        let (given, claimed) = self.sort_by_key(&batch, left);
        self.offsets.looked_until(batch.end());
        self.reading.pop();
        // The first delivery of a whole batch takes all of it.
        let deliveries_max = if self.goes_whole(&batch) { 1 } else { usize::MAX };
        for (consumer, runs) in given.into_iter().take(deliveries_max) {
            for (n, runs) in runs.chunks(RUNS_MAX).take(deliveries_max).enumerate() {
                let credit = self.members.get(consumer).map_or(0, |known| known.credit());
                if n > 0 && credit == 0 {
                    for (start, end) in runs {
                        self.put(*start, *end, Some(State::Ready { attempt: 1 }));
                    }
                    continue;
                }
                if let Some(delivery) = self.give(consumer, batch.clone(), runs.to_vec(), 1) {
                    self.out.push(Action::Deliver(delivery));
                }
            }
        }
        claimed.into_iter().for_each(|offset| self.revoke_too_early(offset, offset + 1));
        let bytes_max = self.terms.limits().read_ahead_bytes_max;
        self.reading.keep(batch, &self.offsets, bytes_max);
        true
    }

    /// Splits the batch into the runs for each consumer, at most `left` messages in total; the other messages wait from now on.
    /// Also returns the messages that were held before their key was known, because they were claimed with a handle of an earlier
    /// owner.
    fn sort_by_key(&mut self, batch: &B, mut left: u64) -> (RunsOf, Vec<u64>) {
        // The messages and followers that each consumer may still get, and the keys given to those with a limit on followers.
        let mut rooms: BTreeMap<u64, (u64, Option<u64>)> = BTreeMap::new();
        let mut begun: BTreeSet<u32> = BTreeSet::new();
        let mut given = RunsOf::new();
        let mut claimed: Vec<u64> = Vec::new();
        // Limits only fall during the scan, so the later messages of a passed key are passed too.
        let mut passed: Vec<(u64, u64)> = Vec::new();
        let mut next = self.offsets.frontier().max(batch.base());
        // A message's chunks stay together even if its key has moved since the first one.
        let holder =
            self.chunk_holder(batch).and_then(|(holder, is_open)| is_open.then_some(holder));
        rooms.extend(holder.map(|holder| (holder, (1, None))));
        let is_gap = batch.absent() == [(batch.base(), batch.end())];
        loop {
            let offset = self.offsets.next_unsettled(next);
            if offset >= batch.end() {
                break;
            }
            // A gap in a compacted view may have billions of offsets.
            if is_gap && let Some((_, end, State::Gone)) = self.offsets.at(offset) {
                next = end;
                continue;
            }
            next = offset + 1;
            let at = (offset - batch.base()) as u32;
            let hash = batch.key_hash(at);
            let state = self.offsets.state(offset);
            if state.is_none() && batch.deliver_at(at) > self.terms.now() {
                let fresh =
                    self.offsets.next_fresh(offset, batch.end()).filter(|run| run.0 == offset);
                next = self.park_from(batch, offset, fresh.map_or(next, |run| run.1));
                continue;
            }
            let orphaned = state.is_some_and(|state| self.is_orphaned(state));
            self.keys.learn(offset, hash, state, orphaned);
            if let Some(state) = state {
                claimed.extend(state.is_held().then_some(offset));
                continue;
            }
            let taker = holder.or_else(|| self.keys.taker(hash)).filter(|_| left > 0);
            let capacity = taker.and_then(|taker| {
                let (capacity, followers) = rooms.entry(taker).or_insert_with(|| {
                    let capacity = self.members.get(taker).map_or(0, |known| self.capacity(known));
                    (capacity, self.followers_left(taker))
                });
                let is_counted = followers.is_some();
                let fits = *capacity > 0
                    && (!is_counted
                        || self.fits_after(taker, offset, begun.contains(&hash), followers));
                if fits && is_counted {
                    begun.insert(hash);
                }
                fits.then_some((taker, capacity))
            });
            let Some((taker, capacity)) = capacity else {
                append(&mut passed, offset);
                continue;
            };
            *capacity -= 1;
            left -= 1;
            append(given.entry(taker).or_default(), offset);
        }
        for (start, end) in passed {
            self.put(start, end, Some(State::Ready { attempt: 1 }));
        }
        (given, claimed)
    }

    fn may_scan(&self) -> bool {
        !self.keys.table_is_empty() && !self.looked_too_far() && self.unknown_key().is_none()
    }

    /// Whether credit would make the scan go on.
    pub(super) fn has_unscanned(&self) -> bool {
        let next = self.offsets.next_fresh(self.offsets.frontier(), self.readable_end());
        next.is_some() && self.may_scan() && !self.reading.failed()
    }

    /// Whether the scan by key has reached its limit.
    pub(super) fn looked_too_far(&self) -> bool {
        self.keys.looked_too_far() || self.offsets.frontier() >= self.fresh_until()
    }
}

/// The ready messages of a consumer's keys that have one attempt.
struct ReadyKeys<'a> {
    keys: &'a Keys,
    offsets: &'a Offsets,
    consumer: u64,
    attempt: u32,
}

impl ReadyKeys<'_> {
    /// Those of `[first, end)` that one delivery may have. `fits` also learns whether it has an earlier message of the key.
    fn runs(
        &self,
        (first, end): (u64, u64),
        mut capacity: u64,
        fits: &mut dyn FnMut(u64, bool) -> bool,
    ) -> Vec<(u64, u64)> {
        let ready = State::Ready { attempt: self.attempt };
        let (mut runs, mut ready_until) = (Vec::new(), first);
        let mut heads = self.keys.heads(self.consumer, first, end).peekable();
        // The next message of each key that is in the runs.
        let mut behind: BTreeSet<u64> = BTreeSet::new();
        while capacity > 0 && runs.len() < RUNS_MAX {
            let head = heads.next_if(|head| behind.first().is_none_or(|next| head < next));
            let Some(offset) = head.or_else(|| behind.pop_first()) else { break };
            if offset >= ready_until {
                let Some(run) = self.offsets.at(offset).filter(|run| run.2 == ready) else {
                    continue;
                };
                ready_until = run.1;
            }
            if fits(offset, head.is_none()) {
                append(&mut runs, offset);
                capacity -= 1;
                behind.extend(self.keys.waiting_behind(offset, end));
            }
        }
        runs
    }
}

fn append(runs: &mut Vec<(u64, u64)>, offset: u64) {
    match runs.last_mut() {
        Some((_, end)) if *end == offset => *end += 1,
        _ => runs.push((offset, offset + 1)),
    }
}
