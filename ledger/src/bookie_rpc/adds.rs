//! Adds in flight, whose answers come back through one mailbox. An add needs no future, channel or timer of its own.
//!
//! ```text
//! Adds::send --request, AddReply--> bookie --AddReply::send--> mailbox --Adds::poll_next--> tag, answer
//! ```

use std::{
    collections::VecDeque,
    fmt,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use futures::{StreamExt, stream::FuturesUnordered};
use geminga_runtime::waits::Alarm;
use parking_lot::Mutex;
use tokio::{sync::oneshot, time::Instant};

use super::{AddAnswer, AddRequest, Answer, BookieRpc, Unknown};

/// The number of adds for which memory is kept after a burst.
const IDLE_CAPACITY: usize = 32;

/// The adds of one task, to any bookies. Each is answered exactly once, by its deadline, under the tag that it was sent with.
pub struct Adds<T>(Option<Box<InFlight<T>>>);

struct InFlight<T> {
    mailbox: Arc<Mutex<Mailbox>>,
    /// The tag and deadline of add number `first` and of all later ones. None once an add is answered.
    waiting: VecDeque<Option<(T, Instant)>>,
    first: u64,
    /// No later than the earliest deadline. It stays when that add is answered.
    due_at: Instant,
    alarm: Alarm,
    /// The futures that [`BookieRpc::submit`] returned.
    driven: FuturesUnordered<Answer<()>>,
}

#[derive(Debug, Default)]
struct Mailbox {
    answers: VecDeque<(u64, AddAnswer)>,
    waker: Option<Waker>,
    /// Fewer answers than this do not wake, if they are all OK.
    awaited: usize,
}

impl<T> Adds<T> {
    /// Sends an add through [`BookieRpc::submit`], so the caller must have sealed or verified the entry. Call [`Self::poll_next`]
    /// afterwards.
    pub fn send(&mut self, bookie: &dyn BookieRpc, request: AddRequest, tag: T) {
        let reply = self.expect(request.deadline, tag);
        if let Some(future) = bookie.submit(request, reply) {
            self.drive(future);
        }
    }

    /// Polls a future that [`BookieRpc::submit`] returned.
    pub(super) fn drive(&mut self, future: Answer<()>) {
        if let Some(adds) = &mut self.0 {
            adds.driven.push(future);
        }
    }

    /// Registers an add that the caller submits.
    pub(super) fn expect(&mut self, deadline: Instant, tag: T) -> AddReply {
        let adds = self.0.get_or_insert_with(|| {
            Box::new(InFlight {
                mailbox: Arc::default(),
                waiting: VecDeque::new(),
                first: 0,
                due_at: deadline,
                alarm: Alarm::default(),
                driven: FuturesUnordered::new(),
            })
        });
        adds.due_at = adds.due_at.min(deadline);
        let number = adds.first + adds.waiting.len() as u64;
        adds.waiting.push_back(Some((tag, deadline)));
        AddReply(Some(Route::Mailbox(Arc::clone(&adds.mailbox), number)))
    }

    /// The next answer. Pending while there is none, also if nothing is in flight.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<(T, AddAnswer)> {
        self.poll_after(1, context)
    }

    /// As [`Self::poll_next`], but the task is woken only by this many answers, or by one that is not OK.
    pub(crate) fn poll_after(
        &mut self,
        answers: usize,
        context: &mut Context<'_>,
    ) -> Poll<(T, AddAnswer)> {
        let Some(adds) = &mut self.0 else { return Poll::Pending };
        while !adds.driven.is_empty() && adds.driven.poll_next_unpin(context).is_ready() {}
        while !adds.waiting.is_empty() {
            if let Some((number, answer)) = adds.next_answer(answers, context) {
                let Some(tag) = adds.remove(number) else { continue }; // it has timed out
                return Poll::Ready((tag, answer));
            }
            std::task::ready!(adds.alarm.poll_until(context, Some(adds.due_at)));
            adds.expire();
        }
        Poll::Pending
    }

    /// Whether every add was answered.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.as_ref().is_none_or(|adds| adds.waiting.is_empty())
    }
}

impl<T> InFlight<T> {
    /// Takes an answer, or else asks to be woken.
    fn next_answer(&self, awaited: usize, context: &Context<'_>) -> Option<(u64, AddAnswer)> {
        let mut mailbox = self.mailbox.lock();
        mailbox.awaited = awaited;
        let answer = mailbox.answers.pop_front();
        if answer.is_none() && !mailbox.waker.as_ref().is_some_and(|w| w.will_wake(context.waker()))
        {
            mailbox.waker = Some(context.waker().clone());
        }
        answer
    }

    fn remove(&mut self, number: u64) -> Option<T> {
        let at = usize::try_from(number.checked_sub(self.first)?).ok()?;
        let (tag, _) = self.waiting.get_mut(at)?.take()?;
        while let Some(None) = self.waiting.front() {
            self.waiting.pop_front();
            self.first += 1;
        }
        if self.waiting.is_empty() && self.waiting.capacity() > IDLE_CAPACITY {
            self.waiting.shrink_to(IDLE_CAPACITY);
            self.mailbox.lock().answers.shrink_to(IDLE_CAPACITY);
        }
        Some(tag)
    }

    /// Answers the adds whose deadline has passed, and sets the timer for the others.
    fn expire(&mut self) {
        let (now, mut next) = (Instant::now(), None::<Instant>);
        let mut mailbox = self.mailbox.lock();
        for (number, add) in (self.first..).zip(&self.waiting) {
            match add {
                Some((_, deadline)) if *deadline <= now => {
                    mailbox.answers.push_back((number, AddAnswer::Unknown(Unknown::Timeout)));
                }
                Some((_, deadline)) => next = Some(next.map_or(*deadline, |at| at.min(*deadline))),
                None => {}
            }
        }
        drop(mailbox);
        self.due_at = next.unwrap_or(now);
    }
}

impl<T> Default for Adds<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T> fmt::Debug for Adds<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Adds").finish_non_exhaustive()
    }
}

/// Carries the answer to one add back to its sender. Dropping it answers `Unknown(Disconnected)`.
#[derive(Debug)]
pub struct AddReply(Option<Route>);

#[derive(Debug)]
enum Route {
    Mailbox(Arc<Mutex<Mailbox>>, u64),
    Channel(oneshot::Sender<AddAnswer>),
}

impl AddReply {
    /// Answers, and wakes the sender.
    pub fn send(mut self, answer: AddAnswer) {
        self.leave(answer).into_iter().for_each(Waker::wake);
    }

    /// Answers, but leaves it to the caller to wake the sender. Of several answers to one sender, only one returns a waker.
    #[must_use]
    pub fn leave(&mut self, answer: AddAnswer) -> Option<Waker> {
        self.0.take()?.deliver(answer)
    }
}

impl Route {
    fn deliver(self, answer: AddAnswer) -> Option<Waker> {
        match self {
            Self::Mailbox(mailbox, number) => {
                let mut mailbox = mailbox.lock();
                let is_ok = matches!(answer, AddAnswer::Ok);
                mailbox.answers.push_back((number, answer));
                if is_ok && mailbox.answers.len() < mailbox.awaited {
                    return None;
                }
                mailbox.waker.take()
            }
            Self::Channel(sender) => {
                let _gone = sender.send(answer);
                None
            }
        }
    }
}

impl From<oneshot::Sender<AddAnswer>> for AddReply {
    fn from(sender: oneshot::Sender<AddAnswer>) -> Self {
        Self(Some(Route::Channel(sender)))
    }
}

impl Drop for AddReply {
    fn drop(&mut self) {
        let gone = |route: Route| route.deliver(AddAnswer::Unknown(Unknown::Disconnected));
        self.0.take().and_then(gone).into_iter().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_sender_is_woken_by_the_acks_that_it_awaits_or_by_any_refusal() {
        let deadline = Instant::now() + Duration::from_secs(5);
        for (first, wakes) in [(AddAnswer::Ok, false), (AddAnswer::Fenced, true)] {
            let mut adds: Adds<()> = Adds::default();
            let (mut one, mut other) = (adds.expect(deadline, ()), adds.expect(deadline, ()));
            assert!(adds.poll_after(2, &mut Context::from_waker(Waker::noop())).is_pending());
            assert_eq!(one.leave(first).is_some(), wakes);
            assert_eq!(other.leave(AddAnswer::Ok).is_some(), !wakes);
        }
    }
}
