//! The chain of one producer's batches on one segment (DD5). Pure: it takes events, and returns the batches to send.
//!
//! ```text
//!      base        in flight            not sent
//!  ------|--[lo hi][lo hi][lo hi]--|--[lo hi][lo hi]---->     a batch's prev is the hi of the one before it, or base
//! ```
//! A batch's bounds [lo, hi] change only if a refusal divides it (DD3); its `prev` is the sequence that precedes it when it is sent. After a refusal,
//! every batch pipelined behind it is refused too, so nothing is sent until all of those are answered. Sending then restarts at the
//! first batch that is not stored. After a broken stream, everything at or below `persisted` is stored, and the rest is resent in
//! order.

use std::collections::VecDeque;

use tokio::time::Instant;

/// One batch in the chain; `T` is what is sent.
#[derive(Debug)]
pub(crate) struct Link<T> {
    pub(crate) lo: u64,
    pub(crate) hi: u64,
    pub(crate) deadline: Instant,
    pub(crate) content: T,
    /// Sent on the present stream and not answered.
    in_flight: bool,
    /// It was in flight when a stream broke, or when it was taken out: it may be stored. Never true of a batch that was
    /// not sent, or was refused each time.
    pub(crate) uncertain: bool,
}

/// The sequence chain, which outlives each stream.
#[derive(Debug)]
pub(crate) struct Chain<T> {
    /// The highest sequence known to precede the first link.
    base: u64,
    /// The highest stored sequence, according to the last open reply.
    persisted: u64,
    /// The highest sequence ever given to a batch; unknown until the first open is answered.
    last: Option<u64>,
    links: VecDeque<Link<T>>,
    in_flight: usize,
    /// A batch was refused: wait for the answers to all later batches.
    refused: bool,
    /// In flight, but given up by the caller: their answers are awaited too.
    abandoned: Vec<u64>,
}

/// The result of adding a batch with explicit sequences.
#[derive(Debug)]
pub(crate) enum Placed<T> {
    /// The batch is in the chain.
    Waits,
    /// The server had stored the batch before this stream was opened.
    Stored(T),
    /// A higher sequence was given out before.
    Behind(T),
}

/// The handling of a refused batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// Resend the batch at its position in the chain.
    Again,
    /// The batch will never be accepted, so it leaves the chain.
    Drop,
}

/// The batch that an answer refers to.
enum Answered {
    /// The link at this index.
    Link(usize),
    /// A batch that timed out before its answer arrived.
    GivenUp,
}

impl<T> Default for Chain<T> {
    fn default() -> Self {
        Self {
            base: 0,
            persisted: 0,
            last: None,
            links: VecDeque::new(),
            in_flight: 0,
            refused: false,
            abandoned: Vec::new(),
        }
    }
}

impl<T> Chain<T> {
    /// A stream is open; the server has everything up to `persisted`. Returns what is thereby known to be stored.
    pub(crate) fn on_opened(&mut self, persisted: u64) -> Vec<Link<T>> {
        self.on_broken();
        let stored = self.links.partition_point(|link| link.hi <= persisted);
        self.base = persisted;
        self.persisted = persisted;
        self.last = Some(self.last.unwrap_or_default().max(persisted));
        self.links.drain(..stored).collect()
    }

    /// The stream is gone: nothing is in flight any more.
    pub(crate) fn on_broken(&mut self) {
        for link in &mut self.links {
            link.uncertain |= link.in_flight;
            link.in_flight = false;
        }
        self.in_flight = 0;
        self.abandoned.clear();
        self.refused = false;
    }

    /// Starts a new session in place of one that the server forgot. Batches that were certainly not stored stay, to be sent there.
    /// Returns those that may have been stored.
    pub(crate) fn restart(&mut self) -> Vec<Link<T>> {
        self.on_broken();
        let (gone, kept) =
            std::mem::take(&mut self.links).into_iter().partition(|link| link.uncertain);
        self.links = kept;
        Vec::from(gone)
    }

    /// Removes every batch. Their sequences are never reused: a named producer's batches may still be on their way to the log, and
    /// another batch with the same sequences would get their receipt (DD1, DD5).
    pub(crate) fn drain(&mut self) -> Vec<Link<T>> {
        self.on_broken();
        std::mem::take(&mut self.links).into()
    }

    /// Removes the batches that are not in flight.
    pub(crate) fn take_unsent(&mut self) -> Vec<Link<T>> {
        let links = std::mem::take(&mut self.links).into_iter();
        let (in_flight, unsent): (VecDeque<_>, VecDeque<_>) =
            links.partition(|link| link.in_flight);
        self.links = in_flight;
        unsent.into()
    }

    /// Appends a batch with explicit sequences, given its first and last. It is not sent if the server already has it, or if it is
    /// not above all earlier batches.
    ///
    /// # Panics
    /// The first open has not been answered yet.
    pub(crate) fn push_at(
        &mut self,
        (lo, hi): (u64, u64),
        deadline: Instant,
        content: T,
    ) -> Placed<T> {
        let before = self.last.expect("a stream was opened before batches are cut");
        if hi <= self.persisted {
            return Placed::Stored(content);
        }
        if lo <= before {
            return Placed::Behind(content);
        }
        self.put(lo, hi, deadline, content);
        Placed::Waits
    }

    /// Appends a batch of `count` messages. Only valid after the first open was answered, since a named producer continues where it
    /// stopped.
    ///
    /// # Panics
    /// The first open has not been answered yet, or the batch is empty.
    pub(crate) fn push(&mut self, count: u64, deadline: Instant, content: T) {
        assert!(count > 0, "a batch has messages");
        let before = self.last.expect("a stream was opened before batches are cut");
        self.put(before + 1, before + count, deadline, content);
    }

    fn put(&mut self, lo: u64, hi: u64, deadline: Instant, content: T) {
        self.last = Some(hi);
        self.links.push_back(Link {
            lo,
            hi,
            deadline,
            content,
            in_flight: false,
            uncertain: false,
        });
    }

    /// The next batch to send, if any may be sent now.
    pub(crate) fn sendable(&self) -> Option<&Link<T>> {
        if self.refused {
            return None;
        }
        self.links.get(self.first_unsent())
    }

    /// The batch that [`Self::sendable`] has returned.
    pub(crate) fn sendable_mut(&mut self) -> Option<&mut Link<T>> {
        let at = self.first_unsent();
        self.links.get_mut(at)
    }

    /// Removes the batch that [`Self::sendable`] returns. Its sequences are skipped.
    pub(crate) fn skip(&mut self) -> Option<Link<T>> {
        self.links.remove(self.first_unsent())
    }

    /// Marks the next batch as sent; returns its `prev` and the batch.
    pub(crate) fn send(&mut self) -> Option<(u64, &Link<T>)> {
        if self.refused {
            return None;
        }
        let at = self.first_unsent();
        let prev = match at.checked_sub(1) {
            Some(before) => self.links.get(before)?.hi,
            // Batches that were abandoned in flight still precede it.
            None => self.abandoned.iter().copied().fold(self.base, u64::max),
        };
        let link = self.links.get_mut(at)?;
        link.in_flight = true;
        self.in_flight += 1;
        Some((prev, link))
    }

    /// While nothing is refused, the batches in flight are at the front of the chain, and the rest follow them.
    fn first_unsent(&self) -> usize {
        self.links.partition_point(|link| link.in_flight)
    }

    /// The batch up to `hi` is stored. None if it was given up meanwhile, or no batch ends there.
    pub(crate) fn on_stored(&mut self, hi: u64) -> Option<Link<T>> {
        let link = match self.answered(hi)? {
            Answered::Link(at) => self.links.remove(at),
            Answered::GivenUp => None,
        };
        self.base = self.base.max(hi);
        self.settle_refusals();
        link
    }

    /// The batch up to `hi` was refused while `pushed` was the highest sequence accepted. Returns the batch if it leaves
    /// the chain.
    pub(crate) fn on_refused(&mut self, hi: u64, pushed: u64, refusal: Refusal) -> Option<Link<T>> {
        let answered = self.answered(hi)?;
        self.refused = true;
        self.base = pushed;
        let dropped = match (refusal, answered) {
            (Refusal::Drop, Answered::Link(at)) => self.links.remove(at),
            _ => None,
        };
        self.settle_refusals();
        dropped
    }

    /// The batch up to `hi` was refused as routed by an old layout, so it was never stored (SP2). If it is the first, no later
    /// batch is stored either, and none can be: each is chained behind it.
    pub(crate) fn on_stale(&mut self, hi: u64) {
        if self.links.front().is_some_and(|link| link.hi == hi) {
            self.links.iter_mut().for_each(|link| link.uncertain = false);
        }
    }

    /// The batch in flight that ends at `hi`, and whether it is the first of the chain.
    pub(crate) fn in_flight_mut(&mut self, hi: u64) -> Option<(&mut Link<T>, bool)> {
        let at = self.links.partition_point(|link| link.hi < hi);
        let link = self.links.get_mut(at)?;
        (link.hi == hi && link.in_flight).then_some((link, at == 0))
    }

    /// Divides the first batch, whose refusal is about to be applied. `first` has its messages up to the sequence `hi`, and the
    /// others begin at `next`.
    pub(crate) fn divide_first(&mut self, first: T, hi: u64, next: u64) {
        let Some(rest) = self.links.front_mut() else { return };
        let (lo, deadline, uncertain) = (rest.lo, rest.deadline, rest.uncertain);
        rest.lo = next;
        self.links.push_front(Link {
            lo,
            hi,
            deadline,
            content: first,
            in_flight: false,
            uncertain,
        });
    }

    /// Whether it is certain that none of the batches is stored.
    pub(crate) fn is_unstored(&self) -> bool {
        self.in_flight == 0 && !self.links.iter().any(|link| link.uncertain)
    }

    /// Finds the batch and takes it out of flight. None for an answer to nothing that was asked on this stream.
    fn answered(&mut self, hi: u64) -> Option<Answered> {
        if let Some(at) = self.abandoned.iter().position(|given_up| *given_up == hi) {
            self.abandoned.swap_remove(at);
            self.in_flight -= 1;
            return Some(Answered::GivenUp);
        }
        let at = self.links.partition_point(|link| link.hi < hi);
        let link = self.links.get_mut(at).filter(|link| link.hi == hi && link.in_flight)?;
        link.in_flight = false;
        self.in_flight -= 1;
        Some(Answered::Link(at))
    }

    fn settle_refusals(&mut self) {
        if self.in_flight == 0 {
            self.refused = false;
        }
    }

    /// Removes every batch whose deadline has passed at `now`. The server's answers reconnect the later ones to the chain.
    pub(crate) fn expire(&mut self, now: Instant) -> Vec<Link<T>> {
        let mut expired = Vec::new();
        while self.links.front().is_some_and(|link| link.deadline <= now) {
            let mut link = self.links.pop_front().expect("there is a front");
            if link.in_flight {
                link.uncertain = true;
                self.abandoned.push(link.hi);
            }
            expired.push(link);
        }
        expired
    }

    /// The content of the first unanswered batch.
    pub(crate) fn front(&self) -> Option<&T> {
        self.links.front().map(|link| &link.content)
    }

    /// The deadline of the first batch.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.links.front().map(|link| link.deadline)
    }

    pub(crate) fn nothing_in_flight(&self) -> bool {
        self.in_flight == 0
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.links.is_empty()
    }

    /// Batches that wait to be sent, now or after a refusal.
    pub(crate) fn unsent(&self) -> usize {
        self.links.len() - (self.in_flight - self.abandoned.len())
    }
}

#[cfg(test)]
#[path = "chain_tests.rs"]
mod tests;
