//! Pauses and resumes the reading of a consumer's frames. A consumer that does not read its answers, or has too many settles in
//! flight, is paused, and so blocks only itself.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use futures::{Stream, StreamExt};
use geminga_proto::v1::ConsumeFrame;
use parking_lot::Mutex;

use crate::{dispatchers::Frames, errors::Refusal};

/// The switch with which the dispatcher pauses and resumes one consumer's frames.
#[derive(Clone, Debug, Default)]
pub(super) struct Valve(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    closed: bool,
    ended: bool,
    waker: Option<Waker>,
}

impl Valve {
    pub(super) fn set(&self, open: bool) {
        let mut state = self.0.lock();
        state.closed = !open;
        if open && let Some(waker) = state.waker.take() {
            drop(state);
            waker.wake();
        }
    }
}

impl Valve {
    /// Ends the frames: the dispatcher wants no more.
    pub(super) fn end(&self) {
        self.0.lock().ended = true;
        self.set(true);
    }
}

/// The frames of one consumer, each with the consumer's number; none at the end.
pub(super) struct Valved {
    consumer: u64,
    valve: Valve,
    frames: Frames,
    ended: bool,
}

impl Valved {
    pub(super) fn new(consumer: u64, valve: Valve, frames: Frames) -> Self {
        Self { consumer, valve, frames, ended: false }
    }
}

/// One frame of one consumer, or its end.
pub(super) type Framed = (u64, Option<Result<ConsumeFrame, Refusal>>);

impl Stream for Valved {
    type Item = Framed;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Framed>> {
        if self.ended {
            return Poll::Ready(None);
        }
        {
            let mut state = self.valve.0.lock();
            if state.ended {
                drop(state);
                self.ended = true;
                return Poll::Ready(None);
            }
            if !state.waker.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
                state.waker = Some(context.waker().clone());
            }
            if state.closed {
                return Poll::Pending;
            }
        }
        let next = self.frames.poll_next_unpin(context);
        next.map(|frame| {
            self.ended = !matches!(frame, Some(Ok(_)));
            Some((self.consumer, frame))
        })
    }
}

#[cfg(test)]
mod tests {
    use futures::poll;

    use super::*;

    #[tokio::test]
    async fn no_frame_passes_while_paused_and_the_end_is_reported_once() {
        let valve = Valve::default();
        let frames = futures::stream::iter([Ok(ConsumeFrame::default())]).boxed();
        let mut valved = Valved::new(7, valve.clone(), frames);
        valve.set(false);
        let mut next = Box::pin(valved.next());
        assert!(poll!(&mut next).is_pending());
        valve.set(true);
        assert!(matches!(next.await, Some((7, Some(Ok(_))))));
        assert!(matches!(valved.next().await, Some((7, None))));
        assert!(valved.next().await.is_none());
    }
}
