//! The answer that the messages of a batch share, so that a message needs no allocation of its own.

use std::{
    sync::{Arc, OnceLock},
    task::{Context, Poll, Waker, ready},
};

use parking_lot::Mutex;

use crate::{
    error::Error,
    message::{MessageId, Receipt},
};

#[derive(Debug)]
enum Outcome {
    /// The receipt is that of the first message.
    Given(Result<Receipt, Error>),
    /// The messages were routed again, and each has another ticket.
    Forwarded(Vec<Ticket>),
}

#[derive(Debug, Default)]
struct Shared {
    result: OnceLock<Outcome>,
    /// At most one for each ticket.
    wakers: Mutex<Vec<Waker>>,
}

/// The side that answers. If it is dropped without an answer, the outcome is unknown.
#[derive(Debug, Default)]
pub(crate) struct Answer(Arc<Shared>);

impl Answer {
    /// The ticket of the message at this index of the batch.
    pub(crate) fn ticket(&self, index: usize) -> Ticket {
        Ticket { shared: Arc::clone(&self.0), index: index as u32, waker_at: None }
    }

    /// Whether any message has a ticket for this answer.
    pub(crate) fn has_tickets(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    /// Only the first answer counts.
    pub(crate) fn give(&self, result: Result<Receipt, Error>) {
        self.end(Outcome::Given(result));
    }

    /// Leaves the answer of each message to the ticket at its index.
    pub(crate) fn forward(&self, tickets: Vec<Ticket>) {
        self.end(Outcome::Forwarded(tickets));
    }

    fn end(&self, outcome: Outcome) {
        if self.0.result.set(outcome).is_ok() {
            let wakers = std::mem::take(&mut *self.0.wakers.lock());
            wakers.into_iter().for_each(Waker::wake);
        }
    }
}

impl Drop for Answer {
    fn drop(&mut self) {
        if self.0.result.get().is_none() {
            self.give(Err(Error::Indeterminate("the producer was dropped".into())));
        }
    }
}

/// The result of the message at this index, given that of the batch's first message.
pub(crate) fn result_at(first: &Result<Receipt, Error>, index: u32) -> Result<Receipt, Error> {
    let first = first.clone()?;
    let later = |id: MessageId| MessageId { offset: id.offset.saturating_add(index.into()), ..id };
    Ok(Receipt { id: first.id.map(later), ..first })
}

/// One message's share of an [`Answer`].
#[derive(Debug)]
pub(crate) struct Ticket {
    shared: Arc<Shared>,
    index: u32,
    waker_at: Option<u32>,
}

impl Ticket {
    pub(crate) fn failed(error: Error) -> Self {
        let answer = Answer::default();
        answer.give(Err(error));
        answer.ticket(0)
    }

    /// Another ticket for the same message.
    pub(crate) fn copy(&self) -> Self {
        Self { shared: Arc::clone(&self.shared), index: self.index, waker_at: None }
    }

    /// Whether the message was stored, if it has its answer.
    pub(crate) fn result(&self) -> Option<Result<(), &Error>> {
        let mut ticket = self;
        loop {
            match ticket.shared.result.get()? {
                Outcome::Given(first) => return Some(first.as_ref().map(|_| ())),
                Outcome::Forwarded(tickets) => ticket = &tickets[ticket.index as usize],
            }
        }
    }

    pub(crate) fn poll(&mut self, context: &Context<'_>) -> Poll<Result<Receipt, Error>> {
        loop {
            let index = self.index;
            let next = match ready!(self.poll_outcome(context)) {
                Outcome::Given(first) => return Poll::Ready(result_at(first, index)),
                Outcome::Forwarded(tickets) => tickets[index as usize].copy(),
            };
            *self = next;
        }
    }

    fn poll_outcome(&mut self, context: &Context<'_>) -> Poll<&Outcome> {
        let Shared { result, wakers } = &*self.shared;
        if let Some(outcome) = result.get() {
            return Poll::Ready(outcome);
        }
        let mut wakers = wakers.lock();
        // The answer is set before its wakers are taken, so it is either seen here or wakes this one.
        if let Some(outcome) = result.get() {
            return Poll::Ready(outcome);
        }
        match self.waker_at {
            Some(at) => wakers[at as usize].clone_from(context.waker()),
            None => {
                self.waker_at = Some(wakers.len() as u32);
                wakers.push(context.waker().clone());
            }
        }
        Poll::Pending
    }
}
