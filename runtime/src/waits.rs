//! Cheap waits for loops that iterate once per message. A `select!` creates and polls all its branches in every iteration, and a
//! branch that waits for a timer, a token or a `watch` takes a lock each time, often one that all tasks share. These types are kept
//! across iterations instead.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use tokio::{
    sync::watch,
    time::{Instant, Sleep, sleep_until},
};

/// A future that is polled only after it asked for that, however often its task is woken for other reasons.
pub struct Seldom<'a, T> {
    future: Pin<Box<dyn Future<Output = T> + Send + 'a>>,
    bell: Option<Arc<Bell>>,
}

struct Bell {
    rang: AtomicBool,
    task: Waker,
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.rang.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

impl<'a, T> Seldom<'a, T> {
    /// Like the future itself, it must not be polled after it has resolved.
    pub fn new(future: impl Future<Output = T> + Send + 'a) -> Self {
        Self { future: Box::pin(future), bell: None }
    }
}

impl<T> Future for Seldom<'_, T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let Self { future, bell } = self.get_mut();
        let bell = match bell {
            Some(bell) if bell.task.will_wake(context.waker()) => {
                if !bell.rang.load(Ordering::Relaxed) || !bell.rang.swap(false, Ordering::Acquire) {
                    return Poll::Pending;
                }
                bell
            }
            _ => bell.insert(Arc::new(Bell { rang: false.into(), task: context.waker().clone() })),
        };
        future.as_mut().poll(&mut Context::from_waker(&Waker::from(Arc::clone(bell))))
    }
}

/// The changes of a `watch` that seldom changes.
pub struct Changed<T>(Seldom<'static, watch::Receiver<T>>);

impl<T: Send + Sync + 'static> Changed<T> {
    /// Begins with what this receiver has not seen.
    #[must_use]
    pub fn new(mut receiver: watch::Receiver<T>) -> Self {
        Self(Seldom::new(async move {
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

/// One timer for a deadline that moves.
#[derive(Debug, Default)]
pub struct Alarm(Option<Pin<Box<Sleep>>>);

impl Alarm {
    /// Resolves at this time; never without one. Cancel-safe.
    pub fn until(&mut self, at: Option<Instant>) -> impl Future<Output = ()> {
        poll_fn(move |context| {
            let Some(at) = at else { return Poll::Pending };
            let timer = self.0.get_or_insert_with(|| Box::pin(sleep_until(at)));
            if timer.deadline() != at {
                timer.as_mut().reset(at);
            }
            timer.as_mut().poll(context)
        })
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
        let mut seldom = Seldom::new(poll_fn(|context| {
            polls.fetch_add(1, Ordering::Relaxed);
            Pin::new(&mut receiver).poll(context)
        }));
        assert!(Pin::new(&mut seldom).poll(&mut Context::from_waker(Waker::noop())).is_pending());
        for _ in 0..100 {
            assert!(timeout(SECOND, &mut seldom).await.is_err());
        }
        assert_eq!(polls.load(Ordering::Relaxed), 2);
        let (heard, _) = tokio::join!(timeout(SECOND, seldom), async { sender.send(7) });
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
