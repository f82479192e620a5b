//! The waits of a connection's partitions. Only one that was woken is polled, and the next wait of a partition takes over the memory
//! of the last.

use std::{
    collections::BTreeMap,
    pin::pin,
    task::{Context, Waker},
};

use geminga_runtime::waits::{SourceWaker, WakeQueue};
use tokio::task::coop::unconstrained;
use tokio_util::sync::ReusableBoxFuture;

use super::partitions::Key;

#[derive(Default)]
pub(super) struct Waits {
    numbers: BTreeMap<Key, u64>,
    by_number: BTreeMap<u64, Wait>,
    last_number: u64,
    woken: WakeQueue<u64>,
}

struct Wait {
    key: Key,
    future: ReusableBoxFuture<'static, ()>,
    /// The future has not resolved.
    is_pending: bool,
    waker: SourceWaker<u64>,
}

impl Waits {
    /// Replaces any earlier wait of the partition.
    pub(super) fn set(&mut self, key: &Key, future: impl Future<Output = ()> + Send + 'static) {
        if let Some(number) = self.numbers.get(key)
            && let Some(wait) = self.by_number.get_mut(number)
        {
            wait.future.set(future);
            wait.is_pending = true;
            wait.waker.wake();
            return;
        }
        self.last_number += 1;
        let (future, waker) = (ReusableBoxFuture::new(future), self.woken.source(self.last_number));
        self.numbers.insert(key.clone(), self.last_number);
        let wait = Wait { key: key.clone(), future, is_pending: true, waker };
        self.by_number.insert(self.last_number, wait);
    }

    pub(super) fn remove(&mut self, key: &Key) {
        if let Some(number) = self.numbers.remove(key) {
            self.by_number.remove(&number);
        }
    }

    /// A partition whose wait has resolved. Without one, `task` is woken as soon as there may be one.
    pub(super) fn next_ended(&mut self, task: &Waker) -> Option<Key> {
        while let Some(number) = self.woken.next(task) {
            let Some(wait) = self.by_number.get_mut(&number) else { continue };
            wait.waker.reset();
            let mut context = Context::from_waker(wait.waker.waker());
            if wait.is_pending
                && pin!(unconstrained(wait.future.get_pin())).poll(&mut context).is_ready()
            {
                wait.is_pending = false;
                return Some(wait.key.clone());
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use std::{future::ready, sync::Arc};

    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn only_the_latest_wait_of_a_partition_counts_and_only_once() {
        let (mut waits, key): (Waits, Key) = (Waits::default(), (Arc::from("t"), 0));
        let (sender, receiver) = oneshot::channel::<()>();
        waits.set(&key, ready(()));
        waits.set(&key, async { receiver.await.expect("sent") });
        assert_eq!(waits.next_ended(Waker::noop()), None);
        sender.send(()).expect("it waits");
        assert_eq!(waits.next_ended(Waker::noop()), Some(key.clone()));
        assert_eq!(waits.next_ended(Waker::noop()), None);
        waits.set(&key, ready(()));
        waits.remove(&key);
        assert_eq!(waits.next_ended(Waker::noop()), None);
        waits.set(&key, ready(()));
        assert_eq!(waits.next_ended(Waker::noop()), Some(key));
    }
}
