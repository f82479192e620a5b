//! Cheap waits for loops that iterate once per message. A `select!` creates and polls all its branches in every iteration, and a
//! branch that waits for a timer, a token or a `watch` takes a lock each time, often one that all tasks share. These types are kept
//! across iterations instead. A [`WakeQueue`] names the sources that woke a task.

mod queue;

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use tokio::time::{Instant, Sleep, sleep_until};

pub use self::queue::{SourceWaker, WakeQueue};

use crate::watch;

/// Skips the polls of a future or stream that is pending and has not woken its task since.
#[derive(Debug, Default)]
pub struct PollFilter(Option<(Arc<WakeFlag>, Waker)>);

#[derive(Debug)]
struct WakeFlag {
    is_set: AtomicBool,
    task: Waker,
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_set.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

/// A waker that its clones recognize in [`Waker::will_wake`]. The compiler may give the first one a table of functions of its own.
#[must_use]
pub fn waker_of(wake: Arc<impl Wake + Send + Sync + 'static>) -> Waker {
    Waker::clone(&Waker::from(wake))
}

impl PollFilter {
    /// Calls `poll`, unless its last call was pending, came from the same task, and has not woken that task since.
    #[inline]
    pub fn poll<T>(
        &mut self,
        context: &Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        let (flag, waker) = match &self.0 {
            Some(known @ (flag, _)) if flag.task.will_wake(context.waker()) => {
                if !flag.is_set.load(Ordering::Relaxed)
                    || !flag.is_set.swap(false, Ordering::Acquire)
                {
                    return Poll::Pending;
                }
                known
            }
            _ => self.attach(context.waker()),
        };
        let polled = poll(&mut Context::from_waker(waker));
        if polled.is_ready() {
            flag.is_set.store(true, Ordering::Relaxed);
        }
        polled
    }

    /// Lets the next poll through.
    pub fn pass_next(&mut self) {
        if let Some((flag, _)) = &self.0 {
            flag.is_set.store(true, Ordering::Relaxed);
        }
    }

    #[cold]
    fn attach(&mut self, task: &Waker) -> &(Arc<WakeFlag>, Waker) {
        let flag = Arc::new(WakeFlag { is_set: false.into(), task: task.clone() });
        self.0.insert((Arc::clone(&flag), waker_of(flag)))
    }
}

/// A future that is polled only after it asked for that, however often its task is woken for other reasons.
pub struct PollOnWake<'a, T> {
    future: Pin<Box<dyn Future<Output = T> + Send + 'a>>,
    filter: PollFilter,
}

impl<'a, T> PollOnWake<'a, T> {
    /// It may be polled after it has resolved only if the future itself may.
    pub fn new(future: impl Future<Output = T> + Send + 'a) -> Self {
        Self { future: Box::pin(future), filter: PollFilter::default() }
    }
}

impl<T> Future for PollOnWake<'_, T> {
    type Output = T;

    #[inline]
    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let Self { future, filter } = self.get_mut();
        filter.poll(context, |context| future.as_mut().poll(context))
    }
}

/// Polls again at once if a poll has woken itself. The runtime would requeue the task, and wake another thread for it.
pub async fn without_self_wakes<T>(mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>) -> T {
    /// The task yields to others after this many polls.
    const PASSES_MAX: usize = 16;
    let queue = WakeQueue::default();
    let source = queue.source(());
    poll_fn(|task| {
        for _ in 0..PASSES_MAX {
            if queue.next(task.waker()).is_none() {
                return Poll::Pending;
            }
            if let Some(ended) = source.poll(&mut poll) {
                return Poll::Ready(ended);
            }
        }
        task.waker().wake_by_ref();
        Poll::Pending
    })
    .await
}

/// The changes of a `watch` that seldom changes.
pub struct Changed<T>(PollOnWake<'static, watch::Receiver<T>>);

impl<T: Send + Sync + 'static> Changed<T> {
    /// Begins with what this receiver has not seen.
    #[must_use]
    pub fn new(mut receiver: watch::Receiver<T>) -> Self {
        Self(PollOnWake::new(async move {
            if receiver.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
            receiver
        }))
    }

    /// Resolves after the next change; never once the sender is gone. Cancel-safe.
    pub async fn next(&mut self) {
        *self = Self::new((&mut self.0).await);
    }
}

/// One timer for a deadline that moves. A move to a later time takes no lock.
#[derive(Debug, Default)]
pub struct Alarm {
    /// The timer, and a copy of its deadline that is cheaper to read.
    timer: Option<(Pin<Box<Sleep>>, Instant)>,
    filter: PollFilter,
}

impl Alarm {
    /// Resolves at this time; never without one. Cancel-safe.
    pub fn until(&mut self, at: Option<Instant>) -> impl Future<Output = ()> {
        poll_fn(move |context| self.poll_until(context, at))
    }

    /// Resolves at this time or before: a running timer is only moved nearer. For a loop that checks its deadlines itself, and
    /// would otherwise move the timer away and back for each message. Cancel-safe.
    pub fn no_later_than(&mut self, at: Instant, now: Instant) -> impl Future<Output = ()> {
        let at = match &self.timer {
            Some((_, running)) if *running > now => at.min(*running),
            _ => at,
        };
        self.until(Some(at))
    }

    /// One poll of [`Self::until`].
    #[inline]
    pub fn poll_until(&mut self, context: &mut Context<'_>, at: Option<Instant>) -> Poll<()> {
        let Some(at) = at else { return Poll::Pending };
        match &mut self.timer {
            Some((timer, deadline)) if *deadline == at => {
                self.filter.poll(context, |context| timer.as_mut().poll(context))
            }
            _ => self.poll_moved(context, at),
        }
    }

    #[inline(never)]
    fn poll_moved(&mut self, context: &mut Context<'_>, at: Instant) -> Poll<()> {
        let (timer, deadline) = self.timer.get_or_insert_with(|| (Box::pin(sleep_until(at)), at));
        if std::mem::replace(deadline, at) != at {
            timer.as_mut().reset(at);
            self.filter.pass_next();
        }
        self.filter.poll(context, |context| timer.as_mut().poll(context))
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::atomic::AtomicU32, time::Duration};

    use tokio::{sync::oneshot, time::timeout};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_rare_future_is_polled_when_it_wakes_and_when_another_task_waits_for_it() {
        let (polls, (sender, mut receiver)) = (AtomicU32::new(0), oneshot::channel());
        let mut future = PollOnWake::new(poll_fn(|context| {
            polls.fetch_add(1, Ordering::Relaxed);
            Pin::new(&mut receiver).poll(context)
        }));
        assert!(Pin::new(&mut future).poll(&mut Context::from_waker(Waker::noop())).is_pending());
        for _ in 0..100 {
            assert!(timeout(SECOND, &mut future).await.is_err());
        }
        assert_eq!(polls.load(Ordering::Relaxed), 2);
        let (heard, _) = tokio::join!(timeout(SECOND, future), async { sender.send(7) });
        assert_eq!(heard, Ok(Ok(7)));
    }

    #[tokio::test(start_paused = true)]
    async fn no_change_is_missed_between_two_waits() {
        let (sender, receiver) = watch::channel(0);
        let mut changed = Changed::new(receiver);
        for value in 1..3 {
            sender.send_replace(value);
            timeout(SECOND, changed.next()).await.expect("it changed");
        }
        drop(sender);
        assert!(timeout(SECOND, changed.next()).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_running_timer_is_only_moved_nearer() {
        let (mut alarm, began) = (Alarm::default(), Instant::now());
        for seconds in [9, 5, 7] {
            let wait = alarm.no_later_than(began + seconds * SECOND, Instant::now());
            assert!(timeout(SECOND, wait).await.is_err());
        }
        for seconds in [5, 20] {
            alarm.no_later_than(began + 20 * SECOND, Instant::now()).await;
            assert_eq!(began.elapsed(), seconds * SECOND);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_alarm_follows_its_deadline_both_ways() {
        let (mut alarm, began) = (Alarm::default(), Instant::now());
        assert!(timeout(SECOND, alarm.until(Some(began + 9 * SECOND))).await.is_err());
        for seconds in [2, 2, 20] {
            alarm.until(Some(began + seconds * SECOND)).await;
            assert_eq!(began.elapsed(), seconds * SECOND);
        }
        assert!(timeout(SECOND, alarm.until(None)).await.is_err());
    }
}
