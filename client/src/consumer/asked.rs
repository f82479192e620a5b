//! The application's requests for its messages, by offset: those waiting to be sent, and those in flight. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use geminga_proto::{txn::TxnId, v1::OffsetRange};
use tokio::{sync::oneshot, time::Instant};

use super::holds::RANGES_MAX;
use crate::error::Error;

/// The most waiting settles that are examined for one frame.
const LOOKED_AT_MAX: usize = 4_096;

/// The channel on which a caller waits for the answer; none if it has no use for one.
#[derive(Debug)]
pub(crate) struct Waiter(pub(crate) Option<oneshot::Sender<Result<(), Error>>>);

impl Waiter {
    pub(crate) fn send(self, result: Result<(), Error>) {
        if let Some(channel) = self.0 {
            let _ = channel.send(result); // the caller may have stopped waiting
        }
    }
}

/// The action that the application requests for a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Ask {
    Accept,
    /// Accepts this message and all before it.
    AcceptUpTo,
    /// An ack that is pending until this transaction ends. The consumer holds the message no more once it is recorded.
    AcceptIn(TxnId),
    Release {
        delay_ms: Option<u64>,
        counts: bool,
        reason: Option<Arc<str>>,
    },
    /// A counted release after a handler's failure, with a backoff even if the subscription has none.
    Fail(Arc<str>),
    Reject(Arc<str>),
    /// Measured from when the server receives it; 0: the subscription's lease.
    Extend(u64),
    /// The application is about to get this suspect.
    Start {
        isolated: bool,
    },
}

impl Ask {
    pub(crate) const GIVE_BACK: Self =
        Self::Release { delay_ms: None, counts: false, reason: None };

    pub(crate) fn releases(&self) -> bool {
        matches!(self, Self::Release { .. } | Self::Fail(_))
    }

    pub(crate) fn accepts(&self) -> bool {
        matches!(self, Self::Accept | Self::AcceptUpTo)
    }

    pub(crate) fn txn(&self) -> Option<TxnId> {
        if let Self::AcceptIn(txn) = self { Some(*txn) } else { None }
    }
}

/// One request of the application for a message: a settle, or more time.
#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) offset: u64,
    /// The key of the delivery that is meant.
    pub(crate) key: u64,
    pub(crate) ask: Ask,
    pub(crate) deadline: Instant,
    pub(crate) waiter: Waiter,
}

/// A message's offset and the key of the delivery in question. A redelivered message may get a new request while the answer for its
/// earlier delivery is still in flight.
pub(super) type At = (u64, u64);

#[derive(Debug, Default)]
pub(super) struct Table {
    pub(super) entries: BTreeMap<At, Entry>,
    /// The requests that are not sent yet.
    pub(super) waiting: BTreeSet<At>,
}

#[derive(Debug)]
pub(super) struct Entry {
    pub(super) ask: Ask,
    pub(super) handle: Bytes,
    /// The token of the frame that carries the request.
    pub(super) sent: Option<u64>,
    /// The request was in a frame whose answer was lost.
    pub(super) uncertain: bool,
    /// The message was revoked while the request was in flight, which may then have settled its redelivery.
    pub(super) is_revoked: bool,
    /// The maximum number of messages in a frame with this one, because a frame is refused as a whole.
    pub(super) together_max: usize,
    pub(super) deadline: Instant,
    pub(super) waiters: Waiters,
}

/// The callers of one request. There is seldom more than one, which needs no allocation.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    first: Option<Waiter>,
    more: Vec<Waiter>,
}

impl Waiters {
    pub(super) fn is_empty(&self) -> bool {
        self.first.is_none()
    }

    pub(super) fn answer(self, result: &Result<(), Error>) {
        for waiter in self.first.into_iter().chain(self.more) {
            waiter.send(result.clone());
        }
    }
}

impl Entry {
    pub(super) fn new(ask: Ask, handle: Bytes, deadline: Instant, first: Option<Waiter>) -> Self {
        let (together_max, waiters) = (usize::MAX, Waiters { first, more: Vec::new() });
        let (uncertain, is_revoked) = (false, false);
        Self { ask, handle, sent: None, uncertain, is_revoked, together_max, deadline, waiters }
    }

    /// Adds another waiting caller. The first caller's deadline applies.
    pub(super) fn join(&mut self, waiter: Waiter, deadline: Instant) {
        if self.waiters.is_empty() {
            (self.deadline, self.waiters.first) = (deadline, Some(waiter));
        } else {
            self.waiters.more.push(waiter);
        }
    }

    pub(super) fn answer(self, result: &Result<(), Error>) {
        self.waiters.answer(result);
    }

    /// Answers that the message is not held any more. For an ack in a transaction that is certain: the failure aborts the transaction.
    pub(super) fn not_held(self) {
        let error = if self.uncertain && self.ask.txn().is_none() {
            Error::Indeterminate(
                "the stream broke before the answer, and the message is not held any more".into(),
            )
        } else {
            Error::not_held()
        };
        self.answer(&Err(error));
    }

    fn goes_with(&self, other: &(Bytes, Ask, usize)) -> bool {
        self.handle == other.0 && self.ask == other.1 && self.together_max == other.2
    }
}

impl Table {
    pub(super) fn wait(&mut self, at: At) {
        if let Some(entry) = self.entries.get_mut(&at) {
            entry.sent = None;
            self.waiting.insert(at);
        }
    }

    /// Removes and returns the matching requests.
    pub(super) fn extract(&mut self, matches: impl Fn(At, &Entry) -> bool) -> Vec<(At, Entry)> {
        self.extract_within(0, u64::MAX, matches)
    }

    /// Takes out the matching requests for these messages.
    pub(super) fn extract_within(
        &mut self,
        first: u64,
        last: u64,
        matches: impl Fn(At, &Entry) -> bool,
    ) -> Vec<(At, Entry)> {
        if self.entries.last_key_value().is_none_or(|(at, _)| at.0 < first) {
            return Vec::new(); // a new message needs no search
        }
        let within = (first, 0)..=(last.max(first), u64::MAX);
        let found = self.entries.extract_if(within, |at, entry| matches(*at, entry));
        found.inspect(|(at, _)| _ = self.waiting.remove(at)).collect()
    }

    /// The requests for these messages, whichever delivery is meant.
    pub(super) fn within(&self, first: u64, last: u64) -> impl Iterator<Item = (&At, &Entry)> {
        self.entries.range((first, 0)..=(last.max(first), u64::MAX))
    }

    /// The requests in the frame with this token, which are within `ranges`.
    pub(super) fn in_frame(&self, token: u64, ranges: &[OffsetRange]) -> Vec<At> {
        let inside = ranges.iter().flat_map(|range| self.within(range.first, range.last));
        inside.filter(|(_, entry)| entry.sent == Some(token)).map(|(at, _)| *at).collect()
    }

    /// Removes the requests in the frame with this token, which are within `ranges`.
    pub(super) fn take_frame(
        &mut self,
        token: u64,
        ranges: &[OffsetRange],
        mut each: impl FnMut(At, Entry),
    ) {
        for range in ranges {
            let within = (range.first, 0)..=(range.last, u64::MAX);
            let sent = self.entries.extract_if(within, |_, entry| entry.sent == Some(token));
            sent.for_each(|(at, entry)| each(at, entry));
        }
    }

    /// The ranges of the next frame: the first waiting request, and those that may be sent with it.
    pub(super) fn gather(&mut self, token: u64) -> Option<(Bytes, Ask, Vec<OffsetRange>)> {
        let first = *self.waiting.first()?;
        let entry = self.entries.get(&first)?;
        let like = (entry.handle.clone(), entry.ask.clone(), entry.together_max);
        let mut ranges: Vec<OffsetRange> = Vec::new();
        let mut gathered = Vec::new();
        let mut entries = self.entries.range_mut(first..).peekable();
        for at in self.waiting.iter().take(LOOKED_AT_MAX) {
            if gathered.len() >= like.2 {
                break;
            }
            // The waiting requests are mostly neighbours, which needs no search.
            if entries.peek().is_none_or(|(key, _)| *key != at) {
                entries = self.entries.range_mut(at..).peekable();
            }
            let Some((_, entry)) = entries.next_if(|(key, _)| *key == at) else { continue };
            if !entry.goes_with(&like) {
                continue;
            }
            let (offset, full) = (at.0, ranges.len() == RANGES_MAX);
            match ranges.last_mut() {
                Some(range) if range.last == offset => {}
                Some(range) if range.last + 1 == offset => range.last = offset,
                _ if full => break,
                _ => ranges.push(OffsetRange { first: offset, last: offset }),
            }
            entry.sent = Some(token);
            gathered.push(*at);
        }
        let sent = first..=gathered.last().copied().unwrap_or(first);
        let mut gathered = gathered.iter().peekable();
        self.waiting.extract_if(sent, |at| gathered.next_if_eq(&at).is_some()).for_each(drop);
        Some((like.0, like.1, ranges))
    }
}
