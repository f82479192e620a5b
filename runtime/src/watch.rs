//! A value whose changes tasks wait for. It has the interface of tokio's `watch`, but wakes the tasks in the order in which they began
//! to wait. Tokio's order is random, and only an unstable build of it takes a seed, so one seed of the simulation would give many runs.

use std::{
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst},
    },
};

use parking_lot::{RwLock, RwLockReadGuard};
use tokio::{sync::Notify, task::coop::cooperative};

/// A sender, and a receiver that has seen the first value.
pub fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let sender = Sender::new(value);
    let receiver = sender.subscribe();
    (sender, receiver)
}

/// Changes the value. The channel closes when the last clone is dropped.
#[derive(Debug)]
pub struct Sender<T>(Arc<Shared<T>>);

/// Reads the value, and remembers the last change that it has seen.
#[derive(Debug)]
pub struct Receiver<T> {
    shared: Arc<Shared<T>>,
    seen: u64,
}

/// The value, locked against changes. Do not hold it across an `await`.
#[derive(Debug)]
pub struct Ref<'a, T>(RwLockReadGuard<'a, T>);

/// The other end of the channel is gone.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the channel is closed")]
pub struct Closed;

#[derive(Debug)]
struct Shared<T> {
    value: RwLock<T>,
    /// The number of changes. It grows only under the value's lock.
    version: AtomicU64,
    senders: AtomicUsize,
    receivers: AtomicUsize,
    /// The value has changed, or the last sender is gone.
    news: Notify,
    last_receiver_gone: Notify,
}

impl<T> Shared<T> {
    fn read(&self, seen: &mut u64) -> Ref<'_, T> {
        let value = self.value.read();
        *seen = self.version.load(SeqCst);
        Ref(value)
    }

    async fn changed(&self, seen: &mut u64) -> Result<(), Closed> {
        loop {
            // In this order, neither a change before the wait nor the last one before the end is missed.
            let news = self.news.notified();
            let is_closed = self.senders.load(SeqCst) == 0;
            let version = self.version.load(SeqCst);
            if std::mem::replace(seen, version) != version {
                return Ok(());
            }
            if is_closed {
                return Err(Closed);
            }
            news.await;
        }
    }

    async fn wait_for(
        &self,
        seen: &mut u64,
        mut holds: impl FnMut(&T) -> bool,
    ) -> Result<Ref<'_, T>, Closed> {
        loop {
            {
                let value = self.read(seen);
                if holds(&value) {
                    return Ok(value);
                }
            }
            self.changed(seen).await?;
        }
    }

    fn receiver(self: &Arc<Self>, seen: u64) -> Receiver<T> {
        self.receivers.fetch_add(1, SeqCst);
        Receiver { shared: Arc::clone(self), seen }
    }
}

impl<T> Sender<T> {
    /// A channel without receivers.
    pub fn new(value: T) -> Self {
        Self(Arc::new(Shared {
            value: RwLock::new(value),
            version: AtomicU64::new(0),
            senders: AtomicUsize::new(1),
            receivers: AtomicUsize::new(0),
            news: Notify::new(),
            last_receiver_gone: Notify::new(),
        }))
    }

    /// A receiver that has seen the current value.
    pub fn subscribe(&self) -> Receiver<T> {
        self.0.receiver(self.0.version.load(SeqCst))
    }

    /// The current value.
    pub fn borrow(&self) -> Ref<'_, T> {
        Ref(self.0.value.read())
    }

    /// Replaces the value, if there is a receiver.
    ///
    /// # Errors
    /// There is none.
    pub fn send(&self, value: T) -> Result<(), Closed> {
        if self.receiver_count() == 0 {
            return Err(Closed);
        }
        self.send_replace(value);
        Ok(())
    }

    /// Replaces the value, and returns the old one.
    pub fn send_replace(&self, mut value: T) -> T {
        self.send_modify(|old| std::mem::swap(old, &mut value));
        value
    }

    /// Changes the value in place.
    pub fn send_modify(&self, modify: impl FnOnce(&mut T)) {
        self.send_if_modified(|value| {
            modify(value);
            true
        });
    }

    /// As [`Self::send_modify`], but it counts as a change only if `modify` returns true. Returns that result.
    pub fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) -> bool {
        let mut value = self.0.value.write();
        if !modify(&mut value) {
            return false;
        }
        self.0.version.fetch_add(1, SeqCst);
        drop(value);
        self.0.news.notify_waiters();
        true
    }

    /// The number of receivers.
    pub fn receiver_count(&self) -> usize {
        self.0.receivers.load(SeqCst)
    }

    /// Resolves when there is no receiver. Cancel-safe.
    pub async fn closed(&self) {
        loop {
            let gone = self.0.last_receiver_gone.notified();
            if self.receiver_count() == 0 {
                return;
            }
            gone.await;
        }
    }
}

impl<T> Receiver<T> {
    /// The current value. It does not count as seen.
    pub fn borrow(&self) -> Ref<'_, T> {
        Ref(self.shared.value.read())
    }

    /// The current value, which counts as seen.
    pub fn borrow_and_update(&mut self) -> Ref<'_, T> {
        self.shared.read(&mut self.seen)
    }

    /// Whether the current value has not been seen.
    ///
    /// # Errors
    /// The last sender is gone.
    pub fn has_changed(&self) -> Result<bool, Closed> {
        if self.shared.senders.load(SeqCst) == 0 {
            return Err(Closed);
        }
        Ok(self.shared.version.load(SeqCst) != self.seen)
    }

    /// Lets the current value count as not seen.
    pub fn mark_changed(&mut self) {
        self.seen = u64::MAX;
    }

    /// Lets the current value count as seen.
    pub fn mark_unchanged(&mut self) {
        self.seen = self.shared.version.load(SeqCst);
    }

    /// Waits for a value that has not been seen, which then counts as seen. Cancel-safe.
    ///
    /// # Errors
    /// The last sender is gone, and its last value has been seen.
    pub async fn changed(&mut self) -> Result<(), Closed> {
        cooperative(self.shared.changed(&mut self.seen)).await
    }

    /// Waits until the condition holds, which it may do at once. Cancel-safe.
    ///
    /// # Errors
    /// The last sender is gone, and the condition does not hold.
    pub async fn wait_for(&mut self, holds: impl FnMut(&T) -> bool) -> Result<Ref<'_, T>, Closed> {
        cooperative(self.shared.wait_for(&mut self.seen, holds)).await
    }
}

impl<T: Default> Default for Sender<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.senders.fetch_add(1, SeqCst);
        Self(Arc::clone(&self.0))
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        if self.0.senders.fetch_sub(1, SeqCst) == 1 {
            self.0.news.notify_waiters();
        }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        self.shared.receiver(self.seen)
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        if self.shared.receivers.fetch_sub(1, SeqCst) == 1 {
            self.shared.last_receiver_gone.notify_waiters();
        }
    }
}

impl<T> Deref for Ref<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;
    use crate::tasks::Tasks;

    #[tokio::test]
    async fn tasks_wake_in_the_order_in_which_they_began_to_wait() {
        let (sender, tasks) = (Sender::new(()), Tasks::new("test"));
        let woken: Arc<Mutex<Vec<u32>>> = Arc::default();
        for number in 0..20 {
            let (mut receiver, woken) = (sender.subscribe(), Arc::clone(&woken));
            tasks.spawn("waiter", async move {
                receiver.changed().await.expect("it changes");
                woken.lock().push(number);
            });
            tokio::task::yield_now().await;
        }
        sender.send_replace(());
        tasks.idle().await;
        assert_eq!(*woken.lock(), Vec::from_iter(0..20));
    }

    #[test]
    fn the_last_change_is_seen_before_the_end_of_the_channel() {
        let (sender, mut receiver) = channel(0);
        let (second, mut other) = (sender.clone(), receiver.clone());
        assert!(!sender.send_if_modified(|_| false));
        drop(sender);
        assert_eq!(now(receiver.changed()), None);
        assert_eq!(second.send_replace(7), 0);
        drop(second);
        assert_eq!(now(receiver.changed()), Some(Ok(())));
        assert_eq!(now(receiver.changed()), Some(Err(Closed)));
        assert!(now(other.wait_for(|value| *value == 8)).is_some_and(|found| found.is_err()));
        assert!(now(other.wait_for(|value| *value == 7)).is_some_and(|found| found.is_ok()));
    }

    #[tokio::test]
    async fn a_sender_learns_that_its_last_receiver_is_gone() {
        let (sender, receiver) = channel(0);
        drop(receiver.clone());
        assert_eq!((now(sender.closed()), sender.send(1)), (None, Ok(())));
        tokio::join!(sender.closed(), async { drop(receiver) });
        assert_eq!(sender.send(2), Err(Closed));
        assert_eq!(*sender.borrow(), 1);
    }

    fn now<T>(future: impl Future<Output = T>) -> Option<T> {
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        match std::pin::pin!(future).poll(&mut context) {
            std::task::Poll::Ready(value) => Some(value),
            std::task::Poll::Pending => None,
        }
    }
}
