//! Runs several futures in one task. One that wakes another costs no trip through the scheduler, and no other thread.

use std::{
    collections::VecDeque,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures::future::BoxFuture;
use geminga_runtime::waits::waker_of;
use parking_lot::Mutex;

/// Polls of members in one poll of the task. Then other tasks get their turn.
const POLLS_MAX: usize = 128;
/// The index of the first member.
const LEADER: usize = 0;

/// Polls its members in the order in which they were woken. It ends with its first member, and drops the others then. A member that
/// panics ends alone.
#[derive(Default)]
pub(crate) struct Group {
    members: Vec<Option<Member>>,
    free: Vec<usize>,
    queue: Arc<Mutex<Queue>>,
}

/// Lets a member add others.
#[derive(Clone)]
pub(crate) struct GroupHandle(Arc<Mutex<Queue>>);

#[derive(Default)]
struct Queue {
    woken: VecDeque<usize>,
    added: Vec<BoxFuture<'static, ()>>,
    /// None while the task runs or is scheduled.
    task: Option<Waker>,
}

struct Member {
    future: BoxFuture<'static, ()>,
    bell: Arc<Bell>,
    waker: Waker,
}

struct Bell {
    index: usize,
    is_queued: AtomicBool,
    queue: Arc<Mutex<Queue>>,
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.is_queued.swap(true, Ordering::AcqRel) {
            return;
        }
        let mut queue = self.queue.lock();
        queue.woken.push_back(self.index);
        if let Some(task) = queue.task.take() {
            drop(queue);
            task.wake();
        }
    }
}

impl GroupHandle {
    /// Only to be called while a member is polled: it does not wake the task.
    pub(crate) fn add(&self, future: BoxFuture<'static, ()>) {
        self.0.lock().added.push(future);
    }
}

impl Group {
    pub(crate) fn handle(&self) -> GroupHandle {
        GroupHandle(Arc::clone(&self.queue))
    }

    pub(crate) fn add(&mut self, future: BoxFuture<'static, ()>) {
        let index = self.free.pop().unwrap_or_else(|| {
            self.members.push(None);
            self.members.len() - 1
        });
        let queue = Arc::clone(&self.queue);
        let bell = Arc::new(Bell { index, is_queued: false.into(), queue });
        let waker = waker_of(Arc::clone(&bell));
        waker.wake_by_ref();
        self.members[index] = Some(Member { future, bell, waker });
    }

    /// The next member to poll. Without one, `task` is woken as soon as there is one.
    fn next_woken(&mut self, task: &Waker) -> Option<usize> {
        let mut queue = self.queue.lock();
        if !queue.added.is_empty() {
            let added = std::mem::take(&mut queue.added);
            drop(queue);
            added.into_iter().for_each(|future| self.add(future));
            queue = self.queue.lock();
        }
        let next = queue.woken.pop_front();
        queue.task = next.is_none().then(|| task.clone());
        next
    }
}

impl Future for Group {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        for _ in 0..POLLS_MAX {
            // Without a budget, sockets and channels would only answer that they are pending.
            if !tokio::task::coop::has_budget_remaining() {
                break;
            }
            let Some(index) = self.next_woken(context.waker()) else { return Poll::Pending };
            let Some(Member { future, bell, waker }) = &mut self.members[index] else { continue };
            bell.is_queued.swap(false, Ordering::AcqRel);
            let poll = || future.as_mut().poll(&mut Context::from_waker(waker));
            match catch_unwind(AssertUnwindSafe(poll)) {
                Ok(Poll::Pending) => continue,
                Ok(Poll::Ready(())) => {}
                Err(_) => tracing::error!("a stream or its connection panicked"),
            }
            if index == LEADER {
                return Poll::Ready(());
            }
            self.members[index] = None;
            self.free.push(index);
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

impl Drop for Group {
    /// A future that was never polled may hold a handle, and so keep itself alive.
    fn drop(&mut self) {
        let added = std::mem::take(&mut self.queue.lock().added);
        drop(added);
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, poll_fn};

    use futures::{FutureExt, channel::oneshot};

    use super::*;

    fn poll(group: &mut Group) -> Poll<()> {
        group.poll_unpin(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn members_answer_each_other_in_one_poll_and_a_panic_ends_only_one() {
        let mut group = Group::default();
        let ((ask, question), (answer, answered)) = (oneshot::channel(), oneshot::channel());
        let handle = group.handle();
        group.add(Box::pin(async move {
            handle.add(Box::pin(async { panic!("a broken stream") }));
            handle.add(Box::pin(async { answer.send(question.await).expect("awaited") }));
            ask.send(7).expect("awaited");
            assert_eq!(answered.await, Ok(Ok(7)));
            pending::<()>().await;
        }));
        assert!(poll(&mut group).is_pending());
        assert_eq!(group.members.iter().flatten().count(), 1);
    }

    #[test]
    fn a_member_that_never_rests_holds_up_neither_the_others_nor_the_thread() {
        let (mut group, (end, ended)) = (Group::default(), oneshot::channel::<()>());
        let (held, mut dropped) = oneshot::channel::<()>();
        group.add(Box::pin(ended.map(drop)));
        group.add(Box::pin(poll_fn(move |context| {
            let _held = &held;
            context.waker().wake_by_ref();
            Poll::Pending
        })));
        assert!(poll(&mut group).is_pending());
        drop(end);
        assert!(poll(&mut group).is_ready());
        drop(group);
        assert!(dropped.try_recv().is_err(), "the others end with the first");
    }
}
