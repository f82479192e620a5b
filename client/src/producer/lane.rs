//! The state that senders share with one segment's task. A sender encodes its message into the open batch itself, and wakes the
//! task only when a batch begins or is full.

use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::{Notify, Semaphore, SemaphorePermit, oneshot},
    time::Instant,
};

use super::{
    answer::Ticket,
    batcher::{Batcher, Queued, Waiters},
};
use crate::{error::Error, signal::Signal};

#[derive(Debug)]
pub(super) struct Lane {
    state: Mutex<State>,
    /// Wakes the task.
    pub(super) wake: Signal,
    /// Held by the first of the senders that wait for the batcher to drain, so that they keep their order.
    turn: Semaphore,
    /// Wakes that sender.
    drained: Notify,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) batcher: Batcher,
    /// Each flush: a message number, and the caller that waits until all earlier messages are answered.
    flushes: Vec<(u64, oneshot::Sender<()>)>,
    /// No more messages are taken.
    closed: bool,
    /// The task is to end: no other lane has messages left that it could pass on to this one.
    ends: bool,
    /// The task has ended.
    over: bool,
    /// The reason why nothing can be sent any more: a newer producer of this name exists, or a number would be skipped.
    pub(super) ended: Option<Error>,
    /// Messages have sequences of their own.
    pub(super) numbered: bool,
    /// A copy of the last refusal or stream failure since the last receipt.
    pub(super) trouble: Option<String>,
    sender_waits: bool,
}

/// The messages that are not in the chain yet, as of the end of the task's turn.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Unsent {
    /// The first one's deadline; none if there is no message.
    pub(super) deadline: Option<Instant>,
    /// The end of the open batch's linger time.
    pub(super) due: Option<Instant>,
    /// Messages have sequences of their own.
    pub(super) numbered: bool,
    /// The lane is to end, and every message is answered.
    pub(super) finished: bool,
}

impl State {
    /// Whether the open batch is to be sent without lingering.
    pub(super) fn is_flushed(&self) -> bool {
        !self.flushes.is_empty()
    }

    /// Fails later messages with this error, and returns the queued ones.
    pub(super) fn end(&mut self, error: &Error) -> Vec<Waiters> {
        self.ended = Some(error.clone());
        self.batcher.drain()
    }
}

impl Lane {
    pub(super) fn new(batcher: Batcher) -> Self {
        let state = State {
            batcher,
            flushes: Vec::new(),
            closed: false,
            ends: false,
            over: false,
            ended: None,
            numbered: false,
            trouble: None,
            sender_waits: false,
        };
        let (wake, turn, drained) = (Signal::default(), Semaphore::new(1), Notify::new());
        Self { state: Mutex::new(state), wake, turn, drained }
    }

    /// The lock is never held while a batch is compressed or answered.
    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// The locked state, if a message may be queued without waiting.
    pub(super) fn try_enter(&self) -> Option<MutexGuard<'_, State>> {
        let state = (self.turn.available_permits() > 0).then(|| self.lock())?;
        (!state.batcher.is_crowded()).then_some(state)
    }

    /// Waits until the batcher has drained. No other sender enters while the result is held. Cancel-safe.
    pub(super) async fn await_space(&self) -> SemaphorePermit<'_> {
        let turn = self.turn.acquire().await.expect("the semaphore is never closed");
        loop {
            {
                let mut state = self.lock();
                if state.closed || !state.batcher.is_crowded() {
                    return turn;
                }
                state.sender_waits = true;
            }
            self.drained.notified().await;
        }
    }

    /// Queues a message.
    ///
    /// # Errors
    /// [`Error::Closed`].
    pub(super) fn push(
        &self,
        state: MutexGuard<'_, State>,
        queued: Queued,
        now: Instant,
    ) -> Result<Ticket, Error> {
        if state.closed {
            return Err(Error::Closed);
        }
        Ok(self.put(state, queued, now))
    }

    /// Queues a message that the producer took earlier, even if the lane is full or closed.
    pub(super) fn requeue(&self, queued: Queued, now: Instant) -> Ticket {
        let state = self.lock();
        if state.over {
            return Ticket::failed(Error::Closed);
        }
        self.put(state, queued, now)
    }

    fn put(&self, mut state: MutexGuard<'_, State>, queued: Queued, now: Instant) -> Ticket {
        if let Some(error) = &state.ended {
            state.batcher.count_failure(error);
            return Ticket::failed(error.clone());
        }
        state.numbered |= queued.asks.sequence.is_some();
        let before = state.batcher.stage();
        let ticket = state.batcher.push(queued, now);
        let changed = state.batcher.stage() != before;
        drop(state);
        if changed {
            self.wake.notify();
        }
        ticket
    }

    /// Resolves once every message queued so far is answered; none if the task has ended. `closes`: no more messages are taken.
    pub(super) fn flush(&self, closes: bool) -> Option<oneshot::Receiver<()>> {
        let mut state = self.lock();
        if state.over {
            return None;
        }
        let ((done, flushed), before) = (oneshot::channel(), state.batcher.count());
        state.flushes.push((before, done));
        state.closed |= closes;
        drop(state);
        self.wake.notify();
        Some(flushed)
    }

    /// Lets the task end once every message is answered.
    pub(super) fn finish(&self) {
        self.lock().ends = true;
        self.wake.notify();
    }

    /// Sends the open batch as soon as the stream takes it.
    pub(super) fn stop_lingering(&self) {
        let mut state = self.lock();
        if !state.batcher.is_empty() {
            state.batcher.close();
            drop(state);
            self.wake.notify();
        }
    }

    /// Ends a turn of the task: answers flushes and lets senders continue. `oldest` is the number of the chain's first message.
    pub(super) fn end_turn(&self, oldest: Option<u64>) -> Unsent {
        let mut state = self.lock();
        let oldest = oldest.or(state.batcher.oldest());
        let is_done = |(before, _): &mut (u64, _)| oldest.is_none_or(|oldest| oldest >= *before);
        for (_, done) in state.flushes.extract_if(.., is_done) {
            let _ = done.send(()); // the caller may have stopped waiting
        }
        if state.sender_waits && (state.closed || state.batcher.has_drained()) {
            state.sender_waits = false;
            self.drained.notify_one();
        }
        state.over = state.ends && oldest.is_none();
        Unsent {
            deadline: state.batcher.deadline(),
            due: state.batcher.due(),
            numbered: state.numbered,
            finished: state.over,
        }
    }

    /// The task is gone, perhaps aborted: no caller is left waiting.
    pub(super) fn abandon(&self) {
        let mut state = self.lock();
        (state.closed, state.over) = (true, true);
        let left = (state.batcher.drain(), std::mem::take(&mut state.flushes));
        drop(state);
        drop(left);
        self.drained.notify_one();
    }
}
