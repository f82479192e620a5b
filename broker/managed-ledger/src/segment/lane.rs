//! One of a segment's two logs, as its owner drives it: the open ledger, and the entries that wait for an acknowledgement in it.
//!
//! ```text
//! pending   a b c | d e        a b c are sent to the open ledger, in order; d e wait (no ledger, no capacity, or a roll)
//!           `sent`
//! ```
//! After a write failure everything not acknowledged is sent again to the next ledger, once the old one is closed (M2).

use std::{
    collections::VecDeque,
    future::poll_fn,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::FutureExt;
use geminga_ledger::{AppendError, AppendFuture, LedgerWriter, Poison, entry::Payload};
use geminga_proto::ids::EntryId;
use geminga_runtime::waits::Seldom;
use tokio::time::Instant;

/// The write queue of a log. The first `sent` of `pending` are in flight, in order. Everything in `pending` is stored once and in
/// this order, whatever happens to a ledger.
pub(super) struct Lane<T> {
    phase: Phase,
    pending: VecDeque<T>,
    sent: usize,
    /// The open ledger is to be closed, and the next one to take its place.
    roll: bool,
    in_flight: VecDeque<AppendFuture>,
    birth: Birth,
    /// The writer is full; this resolves when it has capacity again.
    blocked: Option<Seldom<'static, ()>>,
    poisoned: Option<Seldom<'static, Poison>>,
    /// The time since which entries have been waiting without an open ledger.
    waiting_since: Option<Instant>,
    /// The time since which no entry in flight was answered; none while no entry is in flight.
    silent_since: Option<Instant>,
}

/// The state of the open ledger's header entry (M5).
#[derive(Clone, Copy, PartialEq, Eq)]
enum Birth {
    /// It is to be sent before the next entry.
    Due,
    /// Its answer comes before all others.
    Sent,
    Done,
}

/// The state of the lane's ledger.
#[derive(Clone, Debug)]
enum Phase {
    /// No ledger is open.
    Idle,
    /// A list change that will open one runs.
    Opening,
    /// Entries are sent.
    Open(LedgerWriter),
    /// No more entries: it is being sealed, then closed by a list change.
    Closing(LedgerWriter),
}

/// An event in a lane.
pub(super) enum LaneEvent {
    /// The open ledger's writer acknowledges nothing any more.
    Poisoned(Poison),
    /// The outcome of the oldest entry sent.
    Appended(Appended),
    /// The writer has capacity for the entry that it refused.
    Capacity,
}

/// The outcome of the oldest entry sent.
pub(super) enum Appended {
    Stored(EntryId),
    /// The ledger's own first entry is stored.
    Begun(EntryId),
    /// The entry is not acknowledged, and is certain not to be stored once we have closed the ledger (M2).
    NotStored,
    /// The entry may or may not be stored (W6).
    Indeterminate,
}

impl<T> Lane<T> {
    pub(super) fn new() -> Self {
        Self {
            phase: Phase::Idle,
            pending: VecDeque::new(),
            sent: 0,
            roll: false,
            in_flight: VecDeque::new(),
            birth: Birth::Done,
            blocked: None,
            poisoned: None,
            waiting_since: None,
            silent_since: None,
        }
    }

    // ---- the ledger ----

    /// A list change that will open a ledger runs.
    pub(super) fn begin_opening(&mut self) {
        self.phase = Phase::Opening;
    }

    /// The list change did not happen: there is no ledger.
    pub(super) fn not_opened(&mut self) {
        self.phase = Phase::Idle;
    }

    /// A ledger is open from now on.
    pub(super) fn open(&mut self, writer: LedgerWriter) {
        let watched = writer.clone();
        self.poisoned = Some(Seldom::new(async move { watched.poisoned().await }));
        self.phase = Phase::Open(writer);
        (self.blocked, self.roll, self.birth) = (None, false, Birth::Due);
    }

    /// Requests a roll of the open ledger, if there is one.
    pub(super) fn want_roll(&mut self) {
        self.roll |= self.is_open();
    }

    /// Whether the open ledger is to be rolled.
    pub(super) fn is_to_roll(&self) -> bool {
        self.roll && self.is_open()
    }

    /// Like [`Self::is_to_roll`], for the caller that performs the roll now.
    pub(super) fn take_roll(&mut self) -> bool {
        std::mem::take(&mut self.roll) && self.is_open()
    }

    /// The open ledger takes no more entries.
    pub(super) fn begin_closing(&mut self) -> Option<LedgerWriter> {
        let Phase::Open(writer) = &self.phase else { return None };
        let writer = writer.clone();
        self.phase = Phase::Closing(writer.clone());
        self.blocked = None;
        Some(writer)
    }

    /// No ledger: whatever was sent and not acknowledged is to be sent again.
    pub(super) fn idle(&mut self) {
        debug_assert!(self.in_flight.is_empty());
        (self.phase, self.sent, self.poisoned, self.blocked) = (Phase::Idle, 0, None, None);
        self.silent_since = None;
    }

    /// The open ledger's writer.
    pub(super) fn writer(&self) -> Option<&LedgerWriter> {
        match &self.phase {
            Phase::Open(writer) | Phase::Closing(writer) => Some(writer),
            Phase::Idle | Phase::Opening => None,
        }
    }

    /// Bytes in the writer's ledger; 0 without one.
    pub(super) fn length(&self) -> u64 {
        self.writer().map_or(0, LedgerWriter::length)
    }

    pub(super) fn is_open(&self) -> bool {
        matches!(self.phase, Phase::Open(_))
    }

    /// No ledger is open, and none is about to be.
    pub(super) fn is_idle(&self) -> bool {
        matches!(self.phase, Phase::Idle)
    }

    // ---- entries ----

    /// Appends the entry to the queue.
    pub(super) fn push(&mut self, entry: T) {
        self.pending.push_back(entry);
    }

    /// The oldest entry, once it is stored.
    pub(super) fn pop(&mut self) -> Option<T> {
        self.pending.pop_front()
    }

    /// Everything that is not acknowledged; the lane is empty then.
    pub(super) fn take_pending(&mut self) -> VecDeque<T> {
        std::mem::take(&mut self.pending)
    }

    pub(super) fn pending(&self) -> impl Iterator<Item = &T> {
        self.pending.iter()
    }

    pub(super) fn pending_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.pending.iter_mut()
    }

    /// Nothing waits in this lane.
    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// The number of entries not yet sent to the open ledger.
    pub(super) fn waiting(&self) -> usize {
        self.pending.len() - self.sent
    }

    /// Records since when entries have waited for a ledger. Time during a close is excluded, because it is then unknown what is
    /// stored (MD3).
    pub(super) fn note_waiting(&mut self, something: bool) {
        let waits = something && matches!(self.phase, Phase::Idle | Phase::Opening);
        self.waiting_since = waits.then(|| self.waiting_since.unwrap_or_else(Instant::now));
    }

    /// Whether entries are in flight and none was answered for this long.
    pub(super) fn overdue(&self, timeout: Duration) -> bool {
        self.silent_since.is_some_and(|since| since.elapsed() > timeout)
    }

    pub(super) fn waiting_since(&self) -> Option<Instant> {
        self.waiting_since
    }

    /// Sends the waiting entries in order, as far as the writer has capacity (W5). `birth` gives a ledger's header entry, which
    /// precedes the next entry. An entry for which `needs_next_ledger` holds starts a roll and waits for it.
    pub(super) fn send(
        &mut self,
        birth: impl Fn(&T) -> Option<Payload>,
        needs_next_ledger: impl Fn(&T) -> bool,
        mut encode: impl FnMut(&mut T) -> Payload,
    ) {
        let Phase::Open(writer) = &self.phase else { return };
        while self.blocked.is_none() && self.sent < self.pending.len() {
            let next = &mut self.pending[self.sent];
            if needs_next_ledger(next) {
                self.roll = true;
                return;
            }
            let first = if self.birth == Birth::Due { birth(next) } else { None };
            let begins = first.is_some();
            let payload = first.unwrap_or_else(|| encode(next));
            let bytes = payload.len();
            let append = writer.append(payload);
            // A refusal is known at once, and a later entry must not overtake a refused one. An accepted entry may already be
            // answered if this thread was delayed, but its answer is still processed in order.
            match append.refused() {
                Some(AppendError::Full) => {
                    let writer = writer.clone();
                    self.blocked = Some(Seldom::new(async move { writer.ready(bytes).await }));
                }
                Some(AppendError::Ended) => return, // `poisoned` tells why
                // An entry that is too large counts as sent. Its answer reports the error in order.
                Some(_) | None => {
                    self.in_flight.push_back(append);
                    if self.birth == Birth::Due {
                        self.birth = if begins { Birth::Sent } else { Birth::Done };
                    }
                    self.sent += usize::from(!begins);
                    self.silent_since.get_or_insert_with(Instant::now);
                }
            }
        }
    }

    /// Waits for the lane's next event. Cancel-safe; pending forever if none can occur.
    pub(super) fn next(&mut self) -> impl Future<Output = LaneEvent> {
        poll_fn(|context| {
            if let Poll::Ready(poison) = poll_once(&mut self.poisoned, context) {
                return Poll::Ready(LaneEvent::Poisoned(poison));
            }
            if let Poll::Ready(Some(appended)) = self.poll_appended(context) {
                return Poll::Ready(LaneEvent::Appended(appended));
            }
            poll_once(&mut self.blocked, context).map(|()| LaneEvent::Capacity)
        })
    }

    /// The outcome of the oldest entry sent, if it is there already.
    pub(super) fn appended_now(&mut self) -> Option<Appended> {
        self.appended_or_empty().now_or_never().flatten()
    }

    /// All outcomes, after a seal: every append is answered by then.
    pub(super) async fn appended_or_empty(&mut self) -> Option<Appended> {
        poll_fn(|context| self.poll_appended(context)).await
    }

    fn poll_appended(&mut self, context: &mut Context<'_>) -> Poll<Option<Appended>> {
        let Some(oldest) = self.in_flight.front_mut() else { return Poll::Ready(None) };
        let answer = ready!(oldest.poll_unpin(context));
        self.in_flight.pop_front();
        Poll::Ready(Some(self.judge(answer)))
    }

    fn judge(&mut self, answer: Result<EntryId, AppendError>) -> Appended {
        self.silent_since = (!self.in_flight.is_empty()).then(Instant::now);
        let begins = self.birth == Birth::Sent;
        if begins {
            self.birth = Birth::Done;
        }
        match answer {
            Ok(entry) if begins => Appended::Begun(entry),
            Ok(entry) => {
                self.sent -= 1;
                Appended::Stored(entry)
            }
            Err(AppendError::NotAcknowledged | AppendError::Ended | AppendError::Full) => {
                Appended::NotStored
            }
            Err(AppendError::Indeterminate | AppendError::TooLarge) => Appended::Indeterminate,
        }
    }
}

/// Polls a wait, which is gone once it has resolved.
fn poll_once<T>(wait: &mut Option<Seldom<'static, T>>, context: &mut Context<'_>) -> Poll<T> {
    let Some(future) = wait else { return Poll::Pending };
    let outcome = ready!(future.poll_unpin(context));
    *wait = None;
    Poll::Ready(outcome)
}
