//! Futures that are woken together are polled together, in one turn of one task.
//!
//! ```text
//! a thread wakes   a b c d      only a's task is scheduled; b, c and d follow it
//! a's task polls   b c d a      a future that is woken from now on begins the next turn, which another thread may run
//! ```
//! Each future still has its own task, which drops it on an abort. No future is bound to a thread, and no lock is common to all.

use std::{
    cell::RefCell,
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{task::coop::has_budget_remaining, time::Instant};

use super::{Owner, Tasks};
use crate::waits::waker_of;

/// After this time a turn gives its remaining futures to two other tasks. A future that alone took as long has its next turn alone.
const TURN_MAX: Duration = Duration::from_millis(1);
const FOLLOWERS_MAX: usize = 127;

type Boxed = Pin<Box<dyn Future<Output = ()> + Send>>;

thread_local! {
    /// The leader of the last turn that this thread has scheduled.
    static LEADER: RefCell<Weak<Member>> = const { RefCell::new(Weak::new()) };
}

impl Tasks {
    /// As [`Self::spawn`], for one of many futures that a single event wakes. They share one wake-up of a task.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn spawn_in_turns(
        &self,
        name: &'static str,
        future: impl Future<Output = ()> + Send + 'static,
    ) {
        let host = Host::new(Arc::clone(&self.0), name, Box::pin(future));
        self.spawn(name, poll_fn(move |context| host.poll(context)));
    }
}

struct Member {
    owner: Arc<Owner>,
    name: &'static str,
    /// No other lock is taken, and no future is polled or dropped, while this one is held.
    state: Mutex<State>,
}

struct State {
    phase: Phase,
    /// With its waker. None while it is polled, and after its end.
    future: Option<(Boxed, Waker)>,
    /// Some while its own task is scheduled for a turn.
    followers: Option<Vec<Arc<Member>>>,
    task: Option<Waker>,
    was_slow: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Asleep,
    /// It is in exactly one turn.
    Queued,
    Polled,
    WokenWhilePolled,
    Ended,
}

/// A member's own task.
struct Host(Arc<Member>);

impl Host {
    fn new(owner: Arc<Owner>, name: &'static str, future: Boxed) -> Self {
        let state = State {
            phase: Phase::Queued,
            future: None,
            followers: Some(Vec::new()),
            task: None,
            was_slow: false,
        };
        let member = Arc::new(Member { owner, name, state: Mutex::new(state) });
        member.state.lock().future = Some((future, waker_of(Arc::clone(&member))));
        Self(member)
    }

    fn poll(&self, context: &Context<'_>) -> Poll<()> {
        let mut state = self.0.state.lock();
        if state.phase == Phase::Ended {
            return Poll::Ready(());
        }
        state.task.get_or_insert_with(|| context.waker().clone());
        let followers = state.followers.take();
        drop(state);
        if let Some(followers) = followers {
            self.run_turn(followers);
        }
        Poll::Pending
    }

    /// The leader goes last. Until then it stays queued, so no further turn waits for this task.
    fn run_turn(&self, followers: Vec<Arc<Member>>) {
        let mut now = Instant::now();
        let (end, mut followers) = (now + TURN_MAX, followers.into_iter());
        while let Some(member) = followers.next() {
            now = member.run(now);
            if now >= end || !has_budget_remaining() {
                let mut first = vec![Arc::clone(&self.0)];
                first.extend(followers);
                let second = first.split_off(first.len() / 2);
                schedule(first);
                schedule(second);
                return;
            }
        }
        self.0.run(now);
    }
}

impl Drop for Host {
    /// A task with followers ends only by an abort, which ends those too: they have the same owner.
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.phase = Phase::Ended;
        let held = (state.future.take(), state.followers.take(), state.task.take());
        drop(state);
        drop(held);
    }
}

/// Schedules a turn of these queued members.
fn schedule(mut members: Vec<Arc<Member>>) {
    if let Some(last) = members.pop() {
        last.lead(members);
    }
}

impl Member {
    /// Schedules its task for a turn.
    fn lead(&self, followers: Vec<Arc<Self>>) {
        let mut state = self.state.lock();
        let Some(task) = state.task.clone() else { return };
        state.followers = Some(followers);
        drop(state);
        task.wake();
    }

    /// Joins the leader's turn, unless that has begun or is full.
    fn follow(self: &Arc<Self>, leader: &Self) -> bool {
        let mut state = leader.state.lock();
        let is_open = !state.was_slow && Arc::ptr_eq(&self.owner, &leader.owner);
        match &mut state.followers {
            Some(followers) if is_open && followers.len() < FOLLOWERS_MAX => {
                followers.push(Arc::clone(self));
                true
            }
            _ => false,
        }
    }

    /// Polls the future once, and returns the time afterwards.
    fn run(&self, began: Instant) -> Instant {
        let mut state = self.state.lock();
        let Some((mut future, waker)) = state.future.take() else { return began };
        state.phase = Phase::Polled;
        drop(state);
        let polled = catch_unwind(AssertUnwindSafe(move || {
            let is_pending = future.as_mut().poll(&mut Context::from_waker(&waker)).is_pending();
            is_pending.then_some((future, waker))
        }));
        let mut pending = polled.unwrap_or_else(|panic| {
            self.owner.note_panic(self.name, &*panic);
            None
        });
        let now = Instant::now();
        let mut state = self.state.lock();
        let phase = match state.phase {
            Phase::Polled if pending.is_some() => Phase::Asleep,
            Phase::WokenWhilePolled if pending.is_some() => Phase::Queued,
            _ => Phase::Ended,
        };
        state.phase = phase;
        state.was_slow = now - began >= TURN_MAX;
        state.future = pending.take_if(|_| phase != Phase::Ended);
        let ended_task = state.task.take_if(|_| phase == Phase::Ended);
        drop(state);
        if let Some(task) = ended_task {
            task.wake();
        } else if phase == Phase::Queued {
            self.lead(Vec::new());
        }
        now
    }
}

impl Wake for Member {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if state.phase == Phase::Polled {
            state.phase = Phase::WokenWhilePolled;
        }
        if state.phase != Phase::Asleep {
            return;
        }
        state.phase = Phase::Queued;
        let was_slow = state.was_slow;
        drop(state);
        if !was_slow {
            let leader = LEADER.try_with(|leader| leader.borrow().upgrade()).ok().flatten();
            if leader.is_some_and(|leader| self.follow(&leader)) {
                return;
            }
            let _or_thread_ends = LEADER.try_with(|leader| leader.replace(Arc::downgrade(self)));
        }
        self.lead(Vec::new());
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use tokio::{
        sync::{mpsc, oneshot},
        task::{coop::consume_budget, id},
        time::{sleep, timeout},
    };

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    /// Wakes this many sleeping futures at once. Each then runs `work`. Returns the tasks in which they finished.
    async fn wake_all<F: Future<Output = ()> + Send + 'static>(
        tasks: &Tasks,
        count: usize,
        work: impl Fn(usize) -> F,
    ) -> Vec<String> {
        let (done, mut finished) = mpsc::channel(count);
        let mut starts = Vec::new();
        for n in 0..count {
            let ((start, started), done, work) = (oneshot::channel::<()>(), done.clone(), work(n));
            starts.push(start);
            tasks.spawn_in_turns("member", async move {
                let _dropped = started.await;
                work.await;
                done.try_send(id().to_string()).expect("capacity");
            });
        }
        sleep(MINUTE).await;
        drop(starts);
        timeout(MINUTE, tasks.idle()).await.expect("all end");
        std::iter::from_fn(|| finished.try_recv().ok()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_hundred_futures_share_one_wake_up_and_a_panic_ends_only_one() {
        let tasks = Tasks::new("owner");
        let finished = wake_all(&tasks, 100, |n| async move { assert_ne!(n, 7) }).await;
        assert_eq!((finished.len(), tasks.panicked()), (99, 1));
        assert_eq!(BTreeSet::from_iter(finished).len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_future_that_always_has_work_lets_the_others_finish() {
        let left = Arc::new(Mutex::new(297_u32));
        let work = |n: usize| {
            let left = Arc::clone(&left);
            async move {
                *left.lock() -= u32::from(n >= 3);
                while n < 3 && *left.lock() > 0 {
                    consume_budget().await;
                }
            }
        };
        assert_eq!(wake_all(&Tasks::new("owner"), 300, work).await.len(), 300);
    }

    #[tokio::test(start_paused = true)]
    async fn an_abort_drops_queued_futures_unpolled_and_spares_other_owners() {
        let (aborted, other) = (Tasks::new("aborted"), Tasks::new("other"));
        let (mut starts, ran) = (Vec::new(), Arc::new(Mutex::new(Vec::new())));
        for (n, tasks) in [&aborted, &aborted, &other].into_iter().enumerate() {
            let ((start, started), ran) = (oneshot::channel::<()>(), Arc::clone(&ran));
            starts.push(start);
            tasks.spawn_in_turns("member", async move {
                let _dropped = started.await;
                ran.lock().push(n);
            });
        }
        sleep(MINUTE).await;
        drop(starts);
        aborted.abort();
        sleep(MINUTE).await;
        assert_eq!((ran.lock().clone(), Arc::strong_count(&ran)), (vec![2], 1));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn no_wake_up_is_lost_between_threads() {
        let tasks = Tasks::new("owner");
        let (first, mut last) = mpsc::channel::<u32>(1);
        for _ in 0..50 {
            let (to, next) = mpsc::channel::<u32>(1);
            let mut from = std::mem::replace(&mut last, next);
            tasks.spawn_in_turns("member", async move {
                while let Some(n) = from.recv().await {
                    to.send(n).await.expect("open");
                }
            });
        }
        tasks.spawn("source", async move {
            for n in 0..1_000 {
                first.send(n).await.expect("open");
            }
        });
        for n in 0..1_000 {
            assert_eq!(timeout(MINUTE, last.recv()).await, Ok(Some(n)));
        }
    }
}
