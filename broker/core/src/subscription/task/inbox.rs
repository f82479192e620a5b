//! The task's one inbox. Each source of events has a waker of its own, which puts the source's name here, so a turn polls only the
//! source that asked for it.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures::future::BoxFuture;
use geminga_runtime::waits::waker_of;
use parking_lot::Mutex;

/// A source of events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// The end of the segment, the subscription or the broker, and changed settings or limits.
    Rare,
    /// A consumer's outbox opened, or its client left.
    Outbox(u64),
    Commands,
    End,
    Records,
    Reads,
    Copies,
    Frames(u64),
}

/// The sources that were woken. They take turns, but those that can end the service of others come first.
#[derive(Clone, Default)]
pub(super) struct Inbox(Arc<Mutex<Woken>>);

#[derive(Default)]
struct Woken {
    sources: VecDeque<Source>,
    /// Set while the task sleeps.
    task: Option<Waker>,
}

impl Inbox {
    /// The bell of a new source. It has rung, so that the source is polled once.
    pub(super) fn bell(&self, source: Source) -> Bell {
        let ringer = Arc::new(Ringer { source, is_queued: false.into(), inbox: self.clone() });
        ringer.wake_by_ref();
        Bell { waker: waker_of(Arc::clone(&ringer)), ringer }
    }

    /// The next source to poll. If there is none, the next bell wakes `task`.
    pub(super) fn next(&self, task: &Waker) -> Option<Source> {
        let mut woken = self.0.lock();
        let source = woken.sources.pop_front();
        woken.task = source.is_none().then(|| task.clone());
        source
    }
}

struct Ringer {
    source: Source,
    is_queued: AtomicBool,
    inbox: Inbox,
}

impl Wake for Ringer {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.is_queued.swap(true, Ordering::AcqRel) {
            return;
        }
        let mut woken = self.inbox.0.lock();
        match self.source {
            Source::Rare | Source::Outbox(_) => woken.sources.push_front(self.source),
            _ => woken.sources.push_back(self.source),
        }
        if let Some(task) = woken.task.take() {
            drop(woken);
            task.wake();
        }
    }
}

/// The waker of one source. The source is in the inbox at most once.
pub(super) struct Bell {
    ringer: Arc<Ringer>,
    waker: Waker,
}

impl Bell {
    pub(super) fn ring(&self) {
        self.ringer.wake_by_ref();
    }

    pub(super) fn waker(&self) -> Waker {
        self.waker.clone()
    }

    /// Lets the bell ring again. Call it when the inbox has named the source, before examining the source.
    pub(super) fn reset(&self) {
        self.ringer.is_queued.swap(false, Ordering::AcqRel);
    }

    /// Polls the source that the inbox has named. A source that had an event queues again, because it may have another.
    pub(super) fn poll<T>(&self, poll: impl FnOnce(&mut Context<'_>) -> Poll<T>) -> Option<T> {
        self.reset();
        let Poll::Ready(event) = poll(&mut Context::from_waker(&self.waker)) else { return None };
        self.ring();
        Some(event)
    }
}

/// Operations in flight that are one source.
pub(super) struct InFlight<T> {
    futures: VecDeque<BoxFuture<'static, T>>,
    bell: Bell,
}

impl<T> InFlight<T> {
    pub(super) fn new(bell: Bell) -> Self {
        Self { futures: VecDeque::new(), bell }
    }

    pub(super) fn push(&mut self, future: BoxFuture<'static, T>) {
        self.futures.push_back(future);
        self.bell.ring();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.futures.is_empty()
    }

    /// The result of the oldest operation, if it has ended.
    pub(super) fn poll_oldest(&mut self) -> Option<T> {
        self.poll_among(1)
    }

    /// The result of any operation that has ended. This polls them all, so they must be few.
    pub(super) fn poll_any(&mut self) -> Option<T> {
        self.poll_among(usize::MAX)
    }

    fn poll_among(&mut self, oldest: usize) -> Option<T> {
        let Self { futures, bell } = self;
        bell.poll(|context| {
            for at in 0..futures.len().min(oldest) {
                if let Poll::Ready(result) = futures[at].as_mut().poll(context) {
                    futures.remove(at);
                    return Poll::Ready(result);
                }
            }
            Poll::Pending
        })
    }

    /// Waits for the oldest operation without the inbox, when the task takes no other events any more.
    pub(super) async fn oldest(&mut self) -> Option<T> {
        Some(self.futures.pop_front()?.await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn woken(inbox: &Inbox) -> Vec<Source> {
        std::iter::from_fn(|| inbox.next(Waker::noop())).collect()
    }

    #[test]
    fn a_busy_source_takes_turns_with_the_others_and_a_rare_one_comes_first() {
        let inbox = Inbox::default();
        let (busy, quiet) = (inbox.bell(Source::Frames(1)), inbox.bell(Source::Frames(2)));
        quiet.ring();
        assert_eq!(inbox.next(Waker::noop()), Some(Source::Frames(1)));
        assert_eq!(busy.poll(|_| Poll::Ready(7)), Some(7));
        let _rare = inbox.bell(Source::Rare);
        assert_eq!(woken(&inbox), [Source::Rare, Source::Frames(2), Source::Frames(1)]);
    }

    #[test]
    fn a_source_without_an_event_is_named_again_only_after_it_wakes() {
        let inbox = Inbox::default();
        let mut records = InFlight::new(inbox.bell(Source::Records));
        let (first, waiting) = futures::channel::oneshot::channel::<u8>();
        records.push(Box::pin(waiting));
        records.push(Box::pin(async { Ok(2) }));
        assert_eq!((woken(&inbox), records.poll_oldest()), (vec![Source::Records], None));
        assert_eq!(woken(&inbox), []);
        first.send(1).expect("awaited");
        for expected in [1, 2] {
            assert_eq!(woken(&inbox), [Source::Records]);
            assert_eq!(records.poll_oldest(), Some(Ok(expected)));
        }
    }
}
