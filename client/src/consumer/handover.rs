//! The state shared between the application and one segment's task: deliveries that are not handed out yet, and requests.

use std::{
    collections::VecDeque,
    future::Future,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use geminga_proto::v1::{ConsumeOpened, SubscriptionSettings};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, oneshot},
    time::Instant,
};

use super::{
    asked::{Ask, At, Request, Waiter},
    recording::Recording,
    segment_stream::Inbound,
    suspects::{self, Turn},
    work::SharedWork,
};
use crate::{
    calls::Origin,
    error::Error,
    metrics::{Operation, type_of},
    request::Replier,
    signal::Signal,
};

/// Time from a request to its confirmation, after which it fails as indeterminate.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Bits of [`Handover::seen`] that count messages; the others are the stream's number.
const COUNT_BITS: u32 = 40;

/// The shared state of one segment. The lock is held for a few instructions, never over an await, and taken per delivery,
/// not per message.
#[derive(Debug, Default)]
pub(super) struct Handover {
    state: Mutex<State>,
    /// The current stream's number, and the count of its messages that the application has seen. They share one atomic, so that the
    /// claims after leaving a stream match exactly the messages that were handed out.
    seen: AtomicU64,
    /// Whether `revoked` is non-empty; written under the lock.
    any_revoked: AtomicBool,
    /// This consumer gets the segment's messages.
    active: AtomicBool,
    /// Counts the revocations and the broken streams.
    losses: AtomicU64,
    /// The worker that takes the requests, if the segment has no task of its own.
    pub(super) worker: Option<Arc<SharedWork>>,
    wake: Signal,
    over: Notify,
    pub(super) client_id: usize,
    pub(super) origin: Origin,
    pub(super) replier: Option<Replier>,
    settles: Option<Operation>,
    /// Takes the requests and replies of a message that was made for a test.
    pub(super) recording: Option<Box<Recording>>,
}

#[derive(Debug, Default)]
struct State {
    /// Deliveries of the present stream, bounded by its credit.
    queue: VecDeque<Inbound>,
    /// The application waits for a delivery.
    waker: Option<Waker>,
    /// An error for the application, reported once, after the queued deliveries.
    failure: Option<Error>,
    taken_messages: u64,
    taken_bytes: u64,
    /// The totals of messages and bytes from which the task has credit to grant.
    grant_at: (u64, u64),
    /// Bounded by what was handed out: the server stops at its limit of unsettled messages.
    requests: Vec<Request>,
    /// A caller has begun to wait for a request.
    awaits: bool,
    /// The task has set its timer for earlier requests, so an accept need not wake it.
    lingers: bool,
    /// Revoked before they were handed out; bounded by the credit.
    revoked: Vec<Revoked>,
    /// The server's answer to the last open.
    opened: ConsumeOpened,
    /// The application wants to know how far the server has read.
    asks_reached: bool,
    reported_reached: Option<Reported>,
    /// The isolated suspect, if it is of this segment.
    turn: Option<(At, Turn)>,
    closing: bool,
    ended: bool,
}

impl State {
    fn is_grant_due(&self) -> bool {
        self.taken_messages >= self.grant_at.0 || self.taken_bytes >= self.grant_at.1
    }
}

#[derive(Debug)]
struct Revoked {
    first: u64,
    last: u64,
    /// Deliveries with a higher key are not affected.
    key_max: u64,
    /// The entry is obsolete once the application has seen this many messages.
    until: u64,
}

/// The server's read position after it had delivered this many messages on the current stream.
#[derive(Clone, Copy, Debug)]
struct Reported {
    delivered: u64,
    next_offset: Option<u64>,
}

/// A reader's progress: everything below the offset was handed out or omitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reached {
    /// Not answered yet, or not everything that came before the answer is handed out.
    Unknown,
    /// The server does not report its position.
    NotReported,
    /// Everything below this offset is done.
    Upto(u64),
}

/// A snapshot of the shared state, taken by the task.
pub(super) struct Seen {
    /// Handed out on the present stream, in total.
    pub(super) taken_messages: u64,
    pub(super) taken_bytes: u64,
    /// A caller has begun to wait for a request.
    pub(super) awaits: bool,
    pub(super) closing: bool,
    /// The server is to be asked how far it has read.
    pub(super) asks_reached: bool,
}

impl Handover {
    pub(super) fn new(client_id: usize, origin: Origin, replier: Replier) -> Self {
        let settles = Some(Operation::settle(&origin.topic, &origin.subscription));
        Self { client_id, origin, replier: Some(replier), settles, ..Self::default() }
    }

    pub(super) fn recording() -> Self {
        Self { recording: Some(Box::default()), ..Self::default() }
    }

    /// For the task: resolves when something has changed since the last call. Cancel-safe.
    pub(super) fn changed(&self) -> impl Future<Output = ()> {
        self.wake.notified()
    }

    /// Exchanges the empty `requests` for the new ones.
    pub(super) fn look(&self, requests: &mut Vec<Request>) -> Seen {
        let mut state = self.state.lock();
        if !state.requests.is_empty() {
            std::mem::swap(&mut state.requests, requests);
        }
        Seen {
            taken_messages: state.taken_messages,
            taken_bytes: state.taken_bytes,
            // An isolation lasts until its message's settle is answered.
            awaits: std::mem::take(&mut state.awaits) || state.turn.is_some(),
            closing: state.closing,
            asks_reached: std::mem::take(&mut state.asks_reached),
        }
    }

    /// From now on, deliveries that are handed out wake the task only once they amount to these totals.
    pub(super) fn set_grant_at(&self, totals: (u64, u64)) {
        let mut state = self.state.lock();
        state.grant_at = totals;
        if state.is_grant_due() {
            self.wake.notify();
        }
    }

    /// Says whether the task will look for accepts by itself within the linger time.
    pub(super) fn set_lingers(&self, lingers: bool) {
        let mut state = self.state.lock();
        state.lingers = lingers;
        if !lingers && !state.requests.is_empty() {
            self.wake.notify();
        }
    }

    /// Leaves the stream. Deliveries that the application has not seen are dropped, and will be redelivered. Returns the number of
    /// messages that it has seen.
    pub(super) fn cut(&self, next_stream: u64) -> u64 {
        self.losses.fetch_add(1, Ordering::AcqRel);
        let mut state = self.state.lock();
        let before = self.seen.swap(next_stream << COUNT_BITS, Ordering::AcqRel);
        state.queue.clear();
        state.revoked.clear();
        state.taken_messages = 0;
        state.taken_bytes = 0;
        state.grant_at = (0, 0);
        state.reported_reached = None;
        self.any_revoked.store(false, Ordering::Release);
        self.active.store(false, Ordering::Release);
        before & ((1 << COUNT_BITS) - 1)
    }

    /// The number of messages of the current stream that the application has seen.
    pub(super) fn seen(&self) -> u64 {
        self.seen.load(Ordering::Acquire) & ((1 << COUNT_BITS) - 1)
    }

    /// A delivery of the present stream, for the application.
    pub(super) fn deliver(&self, inbound: Inbound) {
        let mut state = self.state.lock();
        state.queue.push_back(inbound);
        let waker = state.waker.take();
        drop(state);
        wake(waker);
    }

    /// Marks these messages, as far as they were delivered, so that they are not handed out. `delivered` is the number of messages
    /// that arrived on this stream.
    pub(super) fn revoke(&self, ranges: &[(u64, u64)], key_max: u64, delivered: u64) {
        self.losses.fetch_add(1, Ordering::AcqRel);
        let seen = self.seen();
        let mut state = self.state.lock();
        state.revoked.retain(|revoked| revoked.until > seen);
        if seen < delivered {
            state.revoked.extend(ranges.iter().map(|(first, last)| Revoked {
                first: *first,
                last: *last,
                key_max,
                until: delivered,
            }));
        }
        self.any_revoked.store(!state.revoked.is_empty(), Ordering::Release);
    }

    pub(super) fn set_opened(&self, opened: ConsumeOpened) {
        let mut state = self.state.lock();
        state.opened = opened;
        wake(state.waker.take()); // a reader's start position may release another segment
    }

    /// The requested settings that differed from the stored ones at the last open.
    pub(super) fn warning(&self) -> String {
        self.state.lock().opened.warning.clone()
    }

    /// A number that changes whenever a held message may have been lost.
    pub(super) fn losses(&self) -> u64 {
        self.losses.load(Ordering::Acquire)
    }

    /// The settings of the subscription.
    pub(super) fn settings(&self) -> Option<SubscriptionSettings> {
        self.state.lock().opened.settings.clone()
    }

    /// For a compacted reader: messages below this offset came from the compacted view.
    pub(super) fn compacted_to(&self) -> u64 {
        self.state.lock().opened.compacted_to
    }

    /// The first offset that was not settled when the stream was opened.
    pub(super) fn opened_at(&self) -> u64 {
        self.state.lock().opened.mark_delete_next
    }

    /// Whether the server supports reconnecting consumers (`OpenConsume.resumes`), according to the last open reply.
    pub(super) fn hears_resumes(&self) -> bool {
        self.state.lock().opened.feature_level > 1
    }

    /// Whether later messages of an ordered subscription wait behind one that is in backoff. Servers of the first release let them
    /// overtake it.
    pub(super) fn keeps_order(&self) -> bool {
        let opened = &self.state.lock().opened;
        let retry = opened.settings.as_ref().and_then(|settings| settings.retry.as_ref());
        opened.feature_level > 1 || retry.is_none_or(|retry| retry.backoff_ms == 0)
    }

    /// Asks the server for its read position, which [`Self::reached`] then returns. The request is repeated after a reconnect.
    pub(super) fn ask_reached(&self) {
        self.state.lock().asks_reached = true;
        self.wake.notify();
    }

    /// Records the server's read position after it had delivered this many messages.
    pub(super) fn set_reached(&self, delivered: u64, next_offset: Option<u64>) {
        let mut state = self.state.lock();
        state.reported_reached = Some(Reported { delivered, next_offset });
        wake(state.waker.take());
    }

    /// The reader's progress, according to the server's last answer.
    pub(super) fn reached(&self) -> Reached {
        let seen = self.seen();
        match self.state.lock().reported_reached {
            Some(reported) if seen >= reported.delivered => {
                reported.next_offset.map_or(Reached::NotReported, Reached::Upto)
            }
            _ => Reached::Unknown,
        }
    }

    pub(super) fn set_active(&self, active: bool) {
        self.active.store(active, Ordering::Release);
    }

    /// Whether this consumer gets the segment's messages.
    pub(super) fn is_active(&self) -> bool {
        self.active.load(Ordering::Acquire)
    }

    /// Records a permanent error, which the application receives after the queued deliveries.
    pub(super) fn fail(&self, error: Error) {
        self.state.lock().failure = Some(error); // the task ends, and wakes the application then
    }

    /// The task ends: later requests fail, pending ones are returned.
    pub(super) fn end(&self) -> Vec<Request> {
        let mut state = self.state.lock();
        state.ended = true;
        state.turn = None;
        self.active.store(false, Ordering::Release);
        self.over.notify_waiters();
        wake(state.waker.take());
        std::mem::take(&mut state.requests)
    }

    pub(super) fn has_ended(&self) -> bool {
        self.state.lock().ended
    }

    /// Resolves when the task has ended. Cancel-safe.
    pub(super) async fn ended(&self) {
        let over = self.over.notified();
        tokio::pin!(over);
        over.as_mut().enable();
        if !self.state.lock().ended {
            over.await;
        }
    }

    /// For the application: the next delivery, or the reason why there are no more.
    pub(super) fn poll_delivery(
        &self,
        context: &Context<'_>,
    ) -> Poll<Option<Result<Inbound, Error>>> {
        let mut state = self.state.lock();
        if let Some(inbound) = state.queue.pop_front() {
            return Poll::Ready(Some(Ok(inbound)));
        }
        if state.ended {
            return Poll::Ready(state.failure.take().map(Err));
        }
        match &mut state.waker {
            Some(waker) => waker.clone_from(context.waker()),
            none => *none = Some(context.waker().clone()),
        }
        Poll::Pending
    }

    /// Marks the next message of this stream as seen, so that it is claimed after a reconnect. Returns false if the stream was
    /// left, and the message must not be handed out.
    pub(super) fn see(&self, stream: u64) -> bool {
        let mut before = self.seen.load(Ordering::Acquire);
        while before >> COUNT_BITS == stream {
            let seen = self.seen.compare_exchange_weak(
                before,
                before + 1,
                Ordering::AcqRel,
                Ordering::Acquire,
            );
            match seen {
                Ok(_) => return true,
                Err(now) => before = now,
            }
        }
        false
    }

    /// Whether this stream was not left yet.
    pub(super) fn is_current(&self, stream: u64) -> bool {
        self.seen.load(Ordering::Acquire) >> COUNT_BITS == stream
    }

    /// Keeps the turn of an isolated suspect for as long as the message is held.
    pub(super) fn keep_turn(&self, at: At, turn: Turn) {
        let mut state = self.state.lock();
        state.turn = (!state.ended).then_some((at, turn));
        drop(state);
        self.wake.notify(); // the message may be lost already
    }

    /// Ends an isolation once its message is held no more. Only then does the server know that a later crash is not its fault.
    pub(super) fn end_turn_unless(&self, is_held: impl FnOnce(At) -> bool) {
        if suspects::is_any_isolated() {
            self.state.lock().turn.take_if(|(at, _)| !is_held(*at));
        }
    }

    /// Whether this message, about to be handed out, was revoked meanwhile.
    pub(super) fn is_revoked(&self, offset: u64, key: u64) -> bool {
        if !self.any_revoked.load(Ordering::Acquire) {
            return false;
        }
        let state = self.state.lock();
        let names = |revoked: &Revoked| {
            (revoked.first..=revoked.last).contains(&offset) && key <= revoked.key_max
        };
        state.revoked.iter().any(names)
    }

    /// A delivery was handed out: its credit can be granted again.
    pub(super) fn taken(&self, stream: u64, messages: u64, bytes: u64) {
        let mut state = self.state.lock();
        if self.is_current(stream) {
            state.taken_messages += messages;
            state.taken_bytes += bytes;
            if state.is_grant_due() {
                drop(state);
                self.wake.notify();
            }
        }
    }

    /// Queues a request at once for a message that was handed out under `key`.
    pub(super) fn ask(self: &Arc<Self>, offset: u64, key: u64, ask: Ask) -> Settling {
        self.ask_within(SETTLE_TIMEOUT, offset, key, ask)
    }

    /// As [`Self::ask`], with this timeout.
    pub(super) fn ask_within(
        self: &Arc<Self>,
        time: Duration,
        offset: u64,
        key: u64,
        ask: Ask,
    ) -> Settling {
        if let Some(recording) = &self.recording {
            recording.asks.lock().push(ask);
            return Settling::answered(Ok(()));
        }
        let (waiter, answer) = oneshot::channel();
        let now = Instant::now();
        let deadline = now + time;
        let asked_at = (!matches!(ask, Ask::Extend(_) | Ask::Start { .. })).then_some(now);
        if !self.queue(Request { offset, key, ask, deadline, waiter: Waiter(Some(waiter)) }) {
            return Settling::failed(Error::Closed);
        }
        Settling { answer, handover: Some(Arc::clone(self)), is_awaited: false, asked_at }
    }

    /// As [`Self::ask`], for a pool that has no use for the answer.
    pub(super) fn tell(&self, offset: u64, key: u64, ask: Ask) {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        self.queue(Request { offset, key, ask, deadline, waiter: Waiter(None) });
    }

    /// Returns false if the segment's task has ended.
    fn queue(&self, request: Request) -> bool {
        if let Some(worker) = &self.worker {
            worker.request(self.origin.segment, request);
            return true;
        }
        let mut state = self.state.lock();
        if state.ended {
            return false;
        }
        let wakes = !(state.lingers && request.ask.accepts());
        state.requests.push(request);
        drop(state);
        if wakes {
            self.wake.notify();
        }
        true
    }

    /// No more messages are wanted; pending settles are answered first.
    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        state.closing = true;
        state.queue.clear();
        drop(state);
        self.wake.notify();
    }
}

fn wake(waker: Option<Waker>) {
    if let Some(waker) = waker {
        waker.wake();
    }
}

/// A future for the confirmation that a settle is durable. Dropping it discards the confirmation, but does not cancel the settle.
///
/// The server may need up to a second longer to make an accept durable, until this is polled or the consumer is closed.
#[must_use = "a settle is durable only once it is confirmed; drop this to skip the wait"]
pub struct Settling {
    answer: oneshot::Receiver<Result<(), Error>>,
    /// None if it was answered at once.
    handover: Option<Arc<Handover>>,
    /// The segment's task knows that a caller waits.
    is_awaited: bool,
    /// None unless the request settles a message.
    asked_at: Option<Instant>,
}

impl std::fmt::Debug for Settling {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Settling").field(&self.answer).finish()
    }
}

impl Settling {
    pub(super) fn failed(error: Error) -> Self {
        Self::answered(Err(error))
    }

    fn answered(result: Result<(), Error>) -> Self {
        let (waiter, answer) = oneshot::channel();
        let _ = waiter.send(result); // the answer is held below
        Self { answer, handover: None, is_awaited: false, asked_at: None }
    }
}

impl Future for Settling {
    type Output = Result<(), Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let answer = Pin::new(&mut self.answer).poll(context);
        if answer.is_pending()
            && !std::mem::replace(&mut self.is_awaited, true)
            && let Some(handover) = &self.handover
        {
            if let Some(worker) = &handover.worker {
                worker.on_awaited();
            } else {
                handover.state.lock().awaits = true;
                handover.wake.notify();
            }
        }
        let result = ready!(answer)
            .unwrap_or_else(|_| Err(Error::Indeterminate("the consumer was dropped".into())));
        if let Some(since) = self.asked_at
            && let Some(settles) = self.handover.as_ref().and_then(|it| it.settles.as_ref())
        {
            settles.time(since, result.as_ref().err().map(type_of));
        }
        Poll::Ready(result)
    }
}

#[cfg(test)]
mod tests {
    use geminga_proto::v1::Delivery;

    use super::*;

    fn inbound(stream: u64) -> Inbound {
        Inbound {
            stream,
            key: 1,
            life: 0,
            delivery: Delivery::default(),
            offsets: vec![(0, 0)],
            messages: 1,
            bytes: 10,
            arrived_at: Instant::now(),
        }
    }

    #[test]
    fn an_old_streams_deliveries_are_freed_when_the_next_stream_begins() {
        let handover = Handover::default();
        handover.cut(1);
        handover.deliver(inbound(1));
        handover.cut(2);
        assert!(handover.poll_delivery(&Context::from_waker(Waker::noop())).is_pending());
        handover.deliver(inbound(2));
        assert!(handover.poll_delivery(&Context::from_waker(Waker::noop())).is_ready());
    }

    #[test]
    fn seen_messages_are_counted_until_the_stream_is_left_and_none_are_seen_afterwards() {
        let handover = Handover::default();
        handover.cut(1);
        assert!(handover.see(1) && handover.see(1));
        assert_eq!(handover.cut(2), 2);
        assert!(!handover.see(1), "it comes again");
        assert!(handover.see(2));
        assert_eq!(handover.seen(), 1);
    }

    #[test]
    fn a_revoked_message_is_passed_by_and_its_next_delivery_is_not() {
        let handover = Handover::default();
        handover.cut(1);
        handover.revoke(&[(5, 9)], 3, 10);
        assert!(handover.is_revoked(5, 3) && handover.is_revoked(9, 1));
        assert!(!handover.is_revoked(4, 3) && !handover.is_revoked(5, 4));
        for _ in 0..10 {
            handover.see(1);
        }
        handover.revoke(&[(5, 9)], 3, 10);
        assert!(!handover.is_revoked(5, 3), "everything before was seen");
    }
}
