//! Gathers messages into a batch. They stay with the consumer until the batch is complete, so a cancelled call loses none.

use std::{
    collections::{BTreeSet, VecDeque},
    future::poll_fn,
    task::{Context, Poll, ready},
    time::Duration,
};

use geminga_proto::reason::Reason;
use geminga_runtime::waits::Alarm;
use tokio::time::Instant;

use super::{Consumer, Demand, Next, Received, received::OrderKey, settles::NEVER, work::Order};
use crate::error::Error;

/// The most messages in a batch, and the most handlers in a pool.
const COUNT_MAX: usize = 100_000;

/// The batch that is being gathered.
#[derive(Default)]
pub(super) struct Gathered {
    pub(super) messages: VecDeque<Received>,
    /// The arrival of the first message.
    since: Option<Instant>,
    /// The first time at which a message has waited for half of its remaining TTL.
    due: Option<Instant>,
}

pub(super) fn check_count(what: &str, count: usize) -> Result<(), Error> {
    if (1..=COUNT_MAX).contains(&count) {
        return Ok(());
    }
    let words = format!("{what} is {count}: expected 1 to {COUNT_MAX}");
    Err(Error::refused(Reason::InvalidRequest, words))
}

impl Consumer {
    /// Waits for a message, and then for at most `wait` for more. Returns 1 to `max` messages, which the caller settles. The batch
    /// ends early if no message can follow before these are settled, and after half of their processing time or remaining TTL.
    ///
    /// Cancel-safe: the next call gets the messages that were gathered so far.
    ///
    /// # Errors
    /// `INVALID_REQUEST` unless `max` is 1 to 100,000. The error that has ended the consumer, and after that [`Error::Closed`].
    pub async fn receive_batch(
        &mut self,
        max: usize,
        wait: Duration,
    ) -> Result<Vec<Received>, Error> {
        check_count("the size of a batch", max)?;
        self.feed.use_worker(Order::Receive);
        let mut alarm = Alarm::default();
        poll_fn(|context| self.poll_batch(max, wait, &mut alarm, context)).await
    }

    pub(super) fn poll_batch(
        &mut self,
        max: usize,
        wait: Duration,
        alarm: &mut Alarm,
        context: &mut Context<'_>,
    ) -> Poll<Result<Vec<Received>, Error>> {
        let limit = self.processing_limit;
        let wait = wait.min(if limit.is_zero() { NEVER } else { limit / 2 });
        loop {
            ready!(self.poll_gathered(max, wait, alarm, context))?;
            if let Some(worker) = self.feed.worker() {
                worker.pause();
            }
            self.drop_stale();
            let count = self.gathered.messages.len().min(max);
            if count > 0 {
                return Poll::Ready(Ok(self.gathered.messages.drain(..count).collect()));
            }
        }
    }

    fn poll_gathered(
        &mut self,
        max: usize,
        wait: Duration,
        alarm: &mut Alarm,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), Error>> {
        let Gathered { messages, since, due } = &mut self.gathered;
        while messages.len() < max && messages.back().is_none_or(|last| !last.is_alone) {
            let has_any = !messages.is_empty();
            let demand = Demand { batch: true, has_any, ..Demand::of(max - messages.len()) };
            match self.feed.poll(demand, context) {
                Poll::Ready(Next::Message(received)) => {
                    if !has_any {
                        (*since, *due) = (Some(Instant::now()), None);
                    }
                    let halfway = received.expires_at.map(|at| at - (at - Instant::now()) / 2);
                    *due = [*due, halfway].into_iter().flatten().min();
                    messages.push_back(received);
                }
                Poll::Ready(Next::EndOfBatch) => break,
                Poll::Ready(Next::Failed(error)) => return Poll::Ready(Err(error)),
                Poll::Ready(Next::End) => return Poll::Ready(Err(Error::Closed)),
                Poll::Pending => {
                    let ends = [since.map(|since| since + wait), *due];
                    let until = ends.into_iter().flatten().min().filter(|_| has_any);
                    if until.is_none_or(|until| Instant::now() < until) {
                        ready!(alarm.poll_until(context, until));
                    }
                    break;
                }
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Removes the gathered messages that were revoked, and returns the expired ones with those that follow them.
    pub(super) fn drop_stale(&mut self) {
        let (now, kind) = (Instant::now(), self.stored.r#type());
        let mut returned: BTreeSet<OrderKey> = BTreeSet::new();
        self.gathered.messages.retain(|message| {
            if !message.settler.may_be_held() {
                return false;
            }
            let follows = !returned.is_empty()
                && message.order_key(kind).is_some_and(|key| returned.contains(&key));
            if !follows && message.expires_at.is_none_or(|at| now < at) {
                return true;
            }
            returned.extend(message.order_key(kind));
            drop(message.give_back(Duration::ZERO));
            false
        });
    }
}
