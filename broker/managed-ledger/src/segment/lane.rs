//! One of a segment's two logs, as its owner drives it: the open ledger, and the entries that wait for an acknowledgement in it.
//!
//! ```text
//! pending   a b c | d e        a b c are sent to the open ledger, in order; d e wait (no ledger, no capacity, a roll or an upload)
//!           `sent`
//! ```
//! After a write failure everything not acknowledged is sent again to the next ledger, once the old one is closed (M2).

use std::{
    collections::VecDeque,
    task::{Context, Poll},
    time::Duration,
};

use futures::FutureExt;
use geminga_ledger::{AppendError, Appender, LedgerWriter, Poison, entry::Payload};
use geminga_proto::ids::EntryId;
use geminga_runtime::waits::PollOnWake;
use tokio::time::Instant;

/// An idle lane keeps space for this many entries.
const PENDING_KEPT: usize = 16;

/// The write queue of a log. The first `sent` of `pending` are in flight, in order. Everything in `pending` is stored once and in
/// this order, whatever happens to a ledger.
pub(super) struct Lane<T> {
    phase: Phase,
    pending: VecDeque<T>,
    sent: usize,
    /// The open ledger is to be closed, and the next one to take its place.
    roll: bool,
    /// A ledger is to be opened although no entry waits.
    opens_ahead: bool,
    /// The entries that the writer owes an outcome, a header entry included.
    in_flight: usize,
    header: HeaderState,
    /// The writer is full; this resolves when it has capacity again.
    blocked: Option<PollOnWake<'static, ()>>,
    /// The writer can never take the next entry.
    is_stuck: bool,
    has_reported_poison: bool,
    /// The time since which entries have been waiting without an open ledger.
    waiting_since: Option<Instant>,
    /// The time since which no entry in flight was answered; none while no entry is in flight.
    silent_since: Option<Instant>,
    /// The time of the owner's turn.
    now: Instant,
}

/// The state of the open ledger's header entry (M5).
#[derive(Clone, Copy, PartialEq, Eq)]
enum HeaderState {
    /// It is to be sent before the next entry.
    Due,
    /// Its answer comes before all others.
    Sent,
    Done,
}

/// The state of the lane's ledger.
#[derive(Debug)]
enum Phase {
    /// No ledger is open.
    Idle,
    /// A list change that will open one runs.
    Opening,
    /// Entries are sent.
    Open(Appender),
    /// No more entries: it is being sealed, then closed by a list change.
    Closing(Appender),
}

/// The decision about the oldest entry that is not sent yet. No later one overtakes it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Turn {
    Send,
    Wait,
    /// It starts a roll, and waits for it.
    NextLedger,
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
            opens_ahead: false,
            in_flight: 0,
            header: HeaderState::Done,
            blocked: None,
            is_stuck: false,
            has_reported_poison: false,
            waiting_since: None,
            silent_since: None,
            now: Instant::now(),
        }
    }

    /// Begins a turn of the owner, which reads the clock once for all.
    pub(super) fn set_time(&mut self, now: Instant) {
        self.now = now;
    }

    pub(super) fn now(&self) -> Instant {
        self.now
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

    /// A ledger is open from now on. Its writer works in [`Self::poll`].
    pub(super) fn open(&mut self, writer: LedgerWriter) {
        (self.phase, self.has_reported_poison) = (Phase::Open(writer.appender()), false);
        (self.blocked, self.roll, self.header) = (None, false, HeaderState::Due);
    }

    /// Requests a ledger ahead of the first entry, or withdraws the request.
    pub(super) fn want_open(&mut self, is_wanted: bool) {
        self.opens_ahead = is_wanted;
    }

    /// Whether such a ledger is to be opened, for the caller that opens it now.
    pub(super) fn take_open(&mut self) -> bool {
        std::mem::take(&mut self.opens_ahead) && self.is_idle()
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
        let writer = self.writer().filter(|_| self.is_open())?.clone();
        if let Phase::Open(appender) = std::mem::replace(&mut self.phase, Phase::Idle) {
            (self.phase, self.blocked) = (Phase::Closing(appender), None);
        }
        Some(writer)
    }

    /// No ledger: whatever was sent and not acknowledged is to be sent again.
    pub(super) fn idle(&mut self) {
        debug_assert!(self.in_flight == 0);
        (self.phase, self.sent, self.blocked) = (Phase::Idle, 0, None);
        self.silent_since = None;
    }

    /// The open ledger's writer.
    pub(super) fn writer(&self) -> Option<&LedgerWriter> {
        self.appender().map(Appender::writer)
    }

    fn appender(&self) -> Option<&Appender> {
        match &self.phase {
            Phase::Open(appender) | Phase::Closing(appender) => Some(appender),
            Phase::Idle | Phase::Opening => None,
        }
    }

    /// Bytes in the writer's ledger; 0 without one.
    pub(super) fn length(&self) -> u64 {
        self.appender().map_or(0, Appender::length)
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
        let oldest = self.pending.pop_front();
        if self.pending.is_empty() {
            self.pending.shrink_to(PENDING_KEPT);
        }
        oldest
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
    /// precedes the next entry. `encode` is called again for an entry that the writer has refused.
    pub(super) fn send(
        &mut self,
        birth: impl Fn(&T) -> Option<Payload>,
        turn_of: impl Fn(&T) -> Turn,
        mut encode: impl FnMut(&mut T) -> Payload,
    ) {
        let Phase::Open(appender) = &mut self.phase else { return };
        while self.blocked.is_none() && !self.is_stuck && self.sent < self.pending.len() {
            let next = &mut self.pending[self.sent];
            let turn = turn_of(next);
            if turn != Turn::Send {
                self.roll |= turn == Turn::NextLedger;
                return;
            }
            let first = if self.header == HeaderState::Due { birth(next) } else { None };
            let begins = first.is_some();
            let payload = first.unwrap_or_else(|| encode(next));
            let bytes = payload.len();
            // A later entry must not overtake a refused one.
            match appender.append(payload, self.now) {
                Ok(()) => {
                    self.in_flight += 1;
                    if self.header == HeaderState::Due {
                        self.header = if begins { HeaderState::Sent } else { HeaderState::Done };
                    }
                    self.sent += usize::from(!begins);
                    self.silent_since.get_or_insert(self.now);
                }
                Err(AppendError::Full) => {
                    let writer = appender.writer().clone();
                    self.blocked = Some(PollOnWake::new(async move { writer.ready(bytes).await }));
                }
                Err(AppendError::TooLarge) => self.is_stuck = true,
                Err(_) => return, // the poison tells why
            }
        }
    }

    /// Lets the writer work, and returns the lane's next event. It must follow every [`Self::send`].
    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> Poll<LaneEvent> {
        let (Phase::Open(appender) | Phase::Closing(appender)) = &mut self.phase else {
            return Poll::Pending;
        };
        appender.poll(context, self.now);
        if !self.has_reported_poison
            && let Some(poison) = appender.poison()
        {
            self.has_reported_poison = true;
            return Poll::Ready(LaneEvent::Poisoned(poison));
        }
        if let Some(appended) = self.appended() {
            return Poll::Ready(LaneEvent::Appended(appended));
        }
        let freed = self.blocked.take_if(|blocked| blocked.poll_unpin(context).is_ready());
        freed.map_or(Poll::Pending, |_| Poll::Ready(LaneEvent::Capacity))
    }

    /// The outcome of the oldest entry sent, if it is there already. After a seal every entry has one.
    pub(super) fn appended(&mut self) -> Option<Appended> {
        if self.in_flight == 0 {
            return std::mem::take(&mut self.is_stuck).then_some(Appended::Indeterminate);
        }
        let (Phase::Open(appender) | Phase::Closing(appender)) = &mut self.phase else {
            return None;
        };
        let answer = appender.outcome()?;
        self.in_flight -= 1;
        self.silent_since = (self.in_flight > 0).then_some(self.now);
        let begins = self.header == HeaderState::Sent;
        if begins {
            self.header = HeaderState::Done;
        }
        Some(match answer {
            Ok(entry) if begins => Appended::Begun(entry),
            Ok(entry) => {
                self.sent -= 1;
                Appended::Stored(entry)
            }
            Err(AppendError::NotAcknowledged | AppendError::Ended | AppendError::Full) => {
                Appended::NotStored
            }
            Err(AppendError::Indeterminate | AppendError::TooLarge) => Appended::Indeterminate,
        })
    }
}
