//! Lets a task with many sources of events poll only those that woke it.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use parking_lot::Mutex;

use super::waker_of;

/// The names of one task's sources that were woken, each at most once. Clones share the queue.
#[derive(Clone)]
pub struct WakeQueue<N>(Arc<Mutex<Woken<N>>>);

struct Woken<N> {
    names: VecDeque<N>,
    /// None while the task runs or is scheduled.
    task: Option<Waker>,
}

impl<N> Default for WakeQueue<N> {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Woken { names: VecDeque::new(), task: None })))
    }
}

impl<N: Copy + Send + Sync + 'static> WakeQueue<N> {
    /// The waker of a new source, which takes turns with the others. The source is queued, so that it is polled once.
    #[must_use]
    pub fn source(&self, name: N) -> SourceWaker<N> {
        self.add(name, false)
    }

    /// As [`Self::source`], for a source that goes to the front of the queue.
    #[must_use]
    pub fn urgent_source(&self, name: N) -> SourceWaker<N> {
        self.add(name, true)
    }

    fn add(&self, name: N, is_urgent: bool) -> SourceWaker<N> {
        let source =
            Arc::new(Source { name, is_urgent, is_queued: false.into(), queue: self.clone() });
        source.wake_by_ref();
        SourceWaker { waker: waker_of(Arc::clone(&source)), source }
    }

    /// The next source to poll. Without one, `task` is woken as soon as there is one.
    #[inline]
    #[must_use]
    pub fn next(&self, task: &Waker) -> Option<N> {
        let mut woken = self.0.lock();
        let name = woken.names.pop_front();
        woken.task = name.is_none().then(|| task.clone());
        name
    }

    /// Notes that the task runs although no source woke it. Until the next call of [`Self::next`], sources do not wake it.
    pub fn task_is_awake(&self) {
        self.0.lock().task = None;
    }
}

struct Source<N> {
    name: N,
    is_urgent: bool,
    is_queued: AtomicBool,
    queue: WakeQueue<N>,
}

impl<N: Copy> Wake for Source<N> {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.is_queued.swap(true, Ordering::AcqRel) {
            return;
        }
        let mut woken = self.queue.0.lock();
        if self.is_urgent {
            woken.names.push_front(self.name);
        } else {
            woken.names.push_back(self.name);
        }
        if let Some(task) = woken.task.take() {
            drop(woken);
            task.wake();
        }
    }
}

/// The waker of one source of a [`WakeQueue`].
pub struct SourceWaker<N> {
    source: Arc<Source<N>>,
    waker: Waker,
}

impl<N: Copy> SourceWaker<N> {
    /// Queues the source.
    pub fn wake(&self) {
        self.source.wake_by_ref();
    }

    /// A waker that queues the source.
    #[must_use]
    pub fn waker(&self) -> &Waker {
        &self.waker
    }

    /// Lets the source be queued again. Call it when the queue has named the source, before examining the source.
    pub fn reset(&self) {
        self.source.is_queued.swap(false, Ordering::AcqRel);
    }

    /// Polls the source that the queue has named. A source that had an event queues again, because it may have another.
    pub fn poll<T>(&self, poll: impl FnOnce(&mut Context<'_>) -> Poll<T>) -> Option<T> {
        self.reset();
        let Poll::Ready(event) = poll(&mut Context::from_waker(&self.waker)) else { return None };
        self.wake();
        Some(event)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_wake_up_after_an_empty_queue_reaches_the_task() {
        let (outer, queue) = (WakeQueue::default(), WakeQueue::default());
        let (task, first, second) = (outer.source(()), queue.source(1), queue.source(2));
        let was_woken = || outer.next(Waker::noop()).inspect(|()| task.reset()).is_some();
        let names = || std::iter::from_fn(|| queue.next(task.waker())).collect::<Vec<_>>();
        assert!(was_woken());
        assert_eq!(names(), [1, 2]);
        first.reset();
        second.reset();
        assert!(!was_woken());
        second.wake();
        assert!(was_woken());
        first.wake();
        second.wake();
        assert!(!was_woken());
        assert_eq!(names(), [2, 1]);
    }
}
