//! Wakes the one task that owns a stream. Unlike `Notify`, a wait takes no lock and registers nothing that must be removed.

use std::{
    future::poll_fn,
    sync::atomic::{AtomicBool, Ordering},
    task::Poll,
};

use futures::task::AtomicWaker;

#[derive(Debug, Default)]
pub(crate) struct Signal {
    is_set: AtomicBool,
    task: AtomicWaker,
}

impl Signal {
    /// Ends the task's present wait, or else its next one.
    pub(crate) fn notify(&self) {
        if !self.is_set.swap(true, Ordering::AcqRel) {
            self.task.wake();
        }
    }

    /// Resolves if there was a notification since the last wait. Cancel-safe.
    pub(crate) fn notified(&self) -> impl Future<Output = ()> {
        poll_fn(|context| {
            self.task.register(context.waker());
            if self.is_set.swap(false, Ordering::AcqRel) { Poll::Ready(()) } else { Poll::Pending }
        })
    }
}
