//! The confirmed end of a segment, and the two ways to wait for it to move.

use std::{
    sync::{Arc, Weak},
    task::Waker,
};

use geminga_proto::ids::Offset;
use geminga_runtime::watch;

use super::{ManagedLedger, Shared};

impl ManagedLedger {
    /// The confirmed end: the offset after the last acknowledged message. Wakes the readers that wait for more.
    #[must_use]
    pub fn end(&self) -> watch::Receiver<Offset> {
        self.shared.end.subscribe()
    }

    /// The current value of [`Self::end`].
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        *self.shared.end.borrow()
    }

    /// Wakes `waker` after each move of the end and after each marker, until the returned value is dropped. For a task that follows
    /// every append, this costs much less than a wait on [`Self::end`].
    #[must_use]
    pub fn wake_on_end(&self, waker: Waker) -> Arc<Waker> {
        let (waker, mut wakers) = (Arc::new(waker), self.shared.end_wakers.lock());
        wakers.retain(|known| known.strong_count() > 0);
        wakers.push(Arc::downgrade(&waker));
        waker
    }
}

impl Shared {
    /// Wakes the tasks that wait for the end. It has already moved, so a receiver that subscribes from now on sees the new value.
    pub(super) fn announce_end(&self) {
        if self.end.receiver_count() > 0 {
            self.end.send_modify(|_| {});
        }
        if self.stable_watch.receiver_count() > 0 {
            self.announce_stable();
        }
        self.end_wakers
            .lock()
            .retain(|waker| Weak::upgrade(waker).inspect(|waker| waker.wake_by_ref()).is_some());
    }
}
