//! Wakes the one task that owns a stream. Unlike `Notify`, a wait takes no lock and registers nothing that must be removed.

use std::{
    future::poll_fn,
    sync::atomic::{AtomicBool, Ordering},
    task::Poll,
};

use futures::task::AtomicWaker;

#[derive(Debug, Default)]
pub(crate) struct Bell {
    rang: AtomicBool,
    task: AtomicWaker,
}

impl Bell {
    /// Ends the task's present wait, or else its next one.
    pub(crate) fn ring(&self) {
        if !self.rang.swap(true, Ordering::AcqRel) {
            self.task.wake();
        }
    }

    /// Resolves if the bell has rung since the last wait. Cancel-safe.
    pub(crate) fn rung(&self) -> impl Future<Output = ()> {
        poll_fn(|context| {
            self.task.register(context.waker());
            if self.rang.swap(false, Ordering::AcqRel) { Poll::Ready(()) } else { Poll::Pending }
        })
    }
}
