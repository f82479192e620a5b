//! Runs several futures in one task. One that wakes another costs no trip through the scheduler, and no other thread.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use parking_lot::Mutex;

use crate::waits::{SourceWaker, WakeQueue};

type Boxed = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Polls of members in one poll of the task. Then other tasks get their turn.
const POLLS_MAX: usize = 128;
/// The index of the first member.
const LEADER: usize = 0;

/// Polls its members in the order in which they were woken. It ends with its first member, and drops the others then. A member that
/// panics ends alone.
#[derive(Default)]
pub struct Group {
    members: Vec<Option<Member>>,
    free: Vec<usize>,
    woken: WakeQueue<usize>,
    added: GroupHandle,
}

/// Adds members to a group that runs.
#[derive(Clone, Default)]
pub struct GroupHandle(Arc<Mutex<Vec<Boxed>>>);

struct Member {
    future: Boxed,
    source: SourceWaker<usize>,
}

impl GroupHandle {
    /// The future starts when a poll of the first member returns. This does not wake that member.
    pub fn add(&self, future: Boxed) {
        self.0.lock().push(future);
    }

    fn take(&self) -> Vec<Boxed> {
        std::mem::take(&mut *self.0.lock())
    }
}

impl Group {
    pub fn handle(&self) -> GroupHandle {
        self.added.clone()
    }

    pub fn add(&mut self, future: Boxed) {
        let index = self.free.pop().unwrap_or_else(|| {
            self.members.push(None);
            self.members.len() - 1
        });
        self.members[index] = Some(Member { future, source: self.woken.source(index) });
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
            let Some(index) = self.woken.next(context.waker()) else { return Poll::Pending };
            let Some(Member { future, source }) = &mut self.members[index] else { continue };
            source.reset();
            let poll = || future.as_mut().poll(&mut Context::from_waker(source.waker()));
            match catch_unwind(AssertUnwindSafe(poll)) {
                Ok(Poll::Pending) => {
                    if index == LEADER {
                        self.added.take().into_iter().for_each(|future| self.add(future));
                    }
                    continue;
                }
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
        drop(self.added.take());
    }
}

#[cfg(test)]
mod tests {
    use std::{
        future::{pending, poll_fn},
        task::Waker,
    };

    use tokio::sync::oneshot;

    use super::*;

    fn poll(group: &mut Group) -> Poll<()> {
        Pin::new(group).poll(&mut Context::from_waker(Waker::noop()))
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
        group.add(Box::pin(async { ended.await.unwrap_or_default() }));
        group.add(Box::pin(poll_fn(move |context| {
            let _held = &held;
            context.waker().wake_by_ref();
            Poll::Pending
        })));
        assert!(poll(&mut group).is_pending());
        drop(end);
        assert!(poll(&mut group).is_ready());
        drop(group);
        assert_eq!(
            dropped.try_recv(),
            Err(oneshot::error::TryRecvError::Closed),
            "the others end with the first"
        );
    }
}
