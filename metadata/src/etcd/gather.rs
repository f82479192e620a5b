//! Batches concurrent reads into one call, in which equal reads share their answer. etcd's cost is per call, and a takeover of
//! hundreds of segments makes thousands of reads. A call is sent after the last read has joined it, so each read stays linearizable
//! (MD2).

use std::{fmt, sync::Arc, time::Duration};

use futures::{
    FutureExt,
    future::{BoxFuture, Shared, WeakShared},
};
use parking_lot::Mutex;
use tokio::{sync::Semaphore, time::timeout};

/// The maximum number of reads in one call.
const QUESTIONS_MAX: usize = 32;
/// So many calls are sent at once: a few reads must not wait for each other.
const CALLS_MAX: usize = 4;
/// Another call waits no longer than this for one of them.
const TURN_MAX: Duration = Duration::from_millis(20);

type Call<A> = BoxFuture<'static, Arc<A>>;
/// None once they were sent.
type Questions<Q> = Arc<Mutex<Option<Vec<Q>>>>;

pub(super) struct Gather<Q, A> {
    next: Mutex<Option<Next<Q, A>>>,
    turn: Arc<Semaphore>,
}

/// The next call. Its waiters drive it, and it is dropped when none is left.
struct Next<Q, A> {
    questions: Questions<Q>,
    call: WeakShared<Call<A>>,
}

impl<Q, A> fmt::Debug for Gather<Q, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gather").finish_non_exhaustive()
    }
}

impl<Q: PartialEq + Send + 'static, A: Send + Sync + 'static> Gather<Q, A> {
    pub(super) fn new() -> Self {
        Self { next: Mutex::new(None), turn: Arc::new(Semaphore::new(CALLS_MAX)) }
    }

    /// The call that has this question, and its place there. `send` is used if the question is the first one.
    pub(super) fn join<F: Future<Output = A> + Send>(
        &self,
        question: Q,
        send: impl FnOnce(Vec<Q>) -> F + Send + 'static,
    ) -> (Shared<Call<A>>, usize) {
        let mut next = self.next.lock();
        if let Some(next) = &*next
            && let Some(call) = next.call.upgrade()
            && let Some(questions) = &mut *next.questions.lock()
        {
            if let Some(place) = questions.iter().position(|other| *other == question) {
                return (call, place);
            }
            if questions.len() < QUESTIONS_MAX {
                questions.push(question);
                return (call, questions.len() - 1);
            }
        }
        let questions = Arc::new(Mutex::new(Some(vec![question])));
        let (turn, asked) = (Arc::clone(&self.turn), Arc::clone(&questions));
        let call = async move {
            let _turn = timeout(TURN_MAX, turn.acquire()).await;
            let asked = asked.lock().take().unwrap_or_default();
            Arc::new(send(asked).await)
        };
        let call = call.boxed().shared();
        *next = call.downgrade().map(|call| Next { questions, call });
        (call, 0)
    }
}

#[cfg(test)]
mod tests {
    use futures::poll;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_question_joins_only_a_call_that_was_not_sent_and_outlives_who_began_it() {
        let gather = Gather::new();
        let mut sent = Vec::new();
        for _ in 0..CALLS_MAX {
            let (mut hangs, _) = gather.join('a', |_| std::future::pending());
            assert!(poll!(&mut hangs).is_pending());
            sent.push(hangs);
        }
        let [mut first, second, third] =
            ['a', 'b', 'a'].map(|question| gather.join(question, std::future::ready));
        assert!(poll!(&mut first.0).is_pending());
        drop(first);
        assert_eq!((second.1, third.1), (1, 0));
        assert_eq!(*third.0.await, ['a', 'b']);
    }
}
