//! Message TTLs. Each delivery tests its messages, and one timer runs for the first message that waits for a consumer. So nothing
//! expired is delivered, but behind a message that lives longer it leaves the backlog late. Held messages do not expire, nor do new ones
//! on their way to a consumer that was ready for them. A message that is not due holds back no other.

use super::{Batch, Cause, Core, ReadOf, parts::First, priorities::place};

/// While consumers take the first messages, the batch of the next one is read at most this often.
const READ_PAUSE_MS: u64 = 100;
/// A chunk whose message a consumer has begun is tested again after this time.
const CHUNK_PAUSE_MS: u64 = 1_000;
/// A new message whose TTL is over may wait this long in a window, like any job at a worker.
const NEW_WAIT_MS: u64 = 300;

impl<B: Batch> Core<B> {
    /// The expiry of a message that would be delivered under this attempt.
    fn expiry_of(&self, batch: &B, offset: u64, attempt: u32) -> First {
        let at = place(batch, offset);
        let ttl_ms = batch.ttl_ms(at).into_iter().chain(self.terms.rules().ttl_ms).min();
        let due_ms = batch.deliver_at(at);
        let appears_ms = if self.terms.is_shared() { due_ms } else { 0 };
        let time_ms = match ttl_ms {
            None => return First::Known(offset, None),
            Some(_) if self.chunk_holder(batch).is_some() => self.terms.now() + CHUNK_PAUSE_MS,
            Some(0) if appears_ms > self.terms.now() => appears_ms,
            Some(0) => 0,
            Some(ttl_ms) => batch.published_ms().max(due_ms).saturating_add(ttl_ms),
        };
        if time_ms <= self.terms.now() && attempt == 1 && self.expiry.is_new(offset, appears_ms) {
            return First::New(offset);
        }
        First::Known(offset, Some(time_ms))
    }

    pub(super) fn has_expired(&self, batch: &B, offset: u64, attempt: u32) -> bool {
        let expiry = self.expiry_of(batch, offset, attempt);
        matches!(expiry, First::Known(_, Some(time_ms)) if time_ms <= self.terms.now())
    }

    /// The rest of the TTL of each message in a delivery, for a consumer that returns those that it cannot start in time; 0: it does
    /// not expire. That is a feed, or an SDK's window on an exclusive or failover subscription.
    pub(super) fn expires_in_ms(
        &self,
        consumer: u64,
        batch: &B,
        runs: &[(u64, u64)],
        attempt: u32,
    ) -> Vec<u64> {
        if !batch.has_ttls() && self.terms.rules().ttl_ms.is_none() {
            return Vec::new();
        }
        let is_feed = self.connected_feed(consumer).is_some();
        let is_window = !self.terms.is_shared()
            && self.members.get(consumer).is_some_and(|known| known.reports_starts());
        if !is_feed && !is_window {
            return Vec::new();
        }
        let left_ms = |offset| match self.expiry_of(batch, offset, attempt) {
            First::Known(_, Some(time_ms)) => time_ms.saturating_sub(self.terms.now()).max(1),
            First::New(_) if !is_feed => NEW_WAIT_MS,
            _ => 0,
        };
        let all: Vec<u64> = runs.iter().flat_map(|run| run.0..run.1).map(left_ms).collect();
        if all.iter().any(|left_ms| *left_ms > 0) { all } else { Vec::new() }
    }

    /// The first run that waits for a consumer, with the attempt of its next delivery.
    fn first_to_expire(&self) -> Option<(u64, u64, u32)> {
        let (from, end) = (self.offsets.mark_delete(), self.offsets.end());
        match self.offsets.first_undelayed(from, end)? {
            (start, end, Some(attempt)) => Some((start, end, attempt)),
            (start, end, None) => {
                (start < self.stable_end()).then_some((start, end.min(self.stable_end()), 1))
            }
        }
    }

    /// Removes expired messages from the front, as far as their batches are in memory.
    pub(super) fn expire_first(&mut self) {
        while self.terms.expires() {
            let Some((first, end, attempt)) = self.first_to_expire() else {
                self.expiry.first = First::Nothing;
                return;
            };
            if self.expiry.is_alive(first, self.terms.now()) {
                return;
            }
            self.expiry.first = First::Unread;
            let capacity = self.drop_capacity();
            let Some(batch) = self.reading.any_at(first).filter(|_| capacity > 0) else { return };
            let end = end.min(batch.end()).min(first + capacity);
            if self.park_first(&batch, first, end) {
                continue;
            }
            let alive = (first..end).find(|offset| !self.has_expired(&batch, *offset, attempt));
            if alive == Some(first) {
                self.expiry.first = self.expiry_of(&batch, first, attempt);
                return;
            }
            let end = alive.unwrap_or(end);
            self.expiry.expired += end - first;
            self.remove((first, end), attempt, Cause::Expired);
            self.skip_settled();
        }
    }

    /// Moves the frontier past the first message if that is not due, as a delivery would. Returns whether it did.
    fn park_first(&mut self, batch: &B, first: u64, end: u64) -> bool {
        let parks = self.terms.is_shared()
            && batch.deliver_at(place(batch, first)) > self.terms.now()
            && first == self.offsets.frontier()
            && first < self.fresh_until()
            && self.offsets.state(first).is_none();
        if parks {
            let next = self.park_from(batch, first, end.min(self.fresh_until()));
            self.expiry.expired += next - first;
            self.offsets.looked_until(next);
            self.skip_settled();
        }
        parks
    }

    /// Reads the batch of the first message, if its expiry is unknown. The reads double while everything in them has expired or is not due.
    pub(super) fn read_first(&mut self) {
        if self.expiry.first != First::Unread || self.read_pause_end().is_some() {
            return;
        }
        let messages = (2 * self.expiry.expired).max(1).min(self.drop_capacity());
        if let Some((first, ..)) = self.first_to_expire().filter(|_| messages > 0)
            && self.read_aside(ReadOf::Sought, first, messages)
        {
            (self.expiry.expired, self.expiry.read_ms) = (0, self.terms.now());
        }
    }

    fn read_pause_end(&self) -> Option<u64> {
        let end = self.expiry.read_ms + READ_PAUSE_MS;
        let pauses = self.expiry.expired == 0 && self.members.len() > 0;
        (pauses && self.terms.now() < end).then_some(end)
    }

    /// The time at which the first message expires, or is to be read.
    pub(super) fn next_expiry(&self) -> Option<u64> {
        match self.expiry.first {
            First::Known(_, time_ms) => time_ms.filter(|at| *at > self.terms.now()),
            First::Unread => self.read_pause_end(),
            First::Nothing | First::New(_) => None,
        }
    }
}
