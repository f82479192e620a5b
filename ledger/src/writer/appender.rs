//! A writer inside its caller's task: appends and outcomes are plain calls, without a channel or a wake-up between two tasks.

use std::{collections::VecDeque, task::Context};

use geminga_runtime::waits::PollFilter;
use tokio::time::Instant;

use super::{
    AppendError, LedgerWriter, Poison,
    owner::{Answer, Owner},
};
use crate::entry::Payload;

/// Takes the place of a writer's task; see [`LedgerWriter::appender`]. The writer makes progress only in [`Self::poll`], and that
/// includes a [`LedgerWriter::seal`]. Dropping the appender stops the writer.
pub struct Appender {
    writer: LedgerWriter,
    /// None once the writer has ended.
    owner: Option<Box<Owner>>,
    /// Skips the polls of an owner that has neither woken the task nor got an entry since its last poll.
    filter: PollFilter,
    /// The outcomes that an ended writer left.
    left: VecDeque<Answer>,
}

impl Appender {
    pub(super) fn new(writer: LedgerWriter, owner: Option<Box<Owner>>) -> Self {
        Self { writer, owner, filter: PollFilter::default(), left: VecDeque::new() }
    }

    /// Sends an entry (W1). [`Self::poll`] must follow before the task sleeps.
    ///
    /// # Errors
    /// [`AppendError::Full`], [`AppendError::TooLarge`] or [`AppendError::Ended`]: nothing was sent, and no outcome follows.
    pub fn append(&mut self, payload: Payload, now: Instant) -> Result<(), AppendError> {
        let owner = self.owner.as_mut().ok_or(AppendError::Ended)?;
        drop(self.writer.handle.shared.admit(&payload)?);
        owner.push(payload, None, (now, now));
        self.filter.pass_next();
        Ok(())
    }

    /// Does the writer's work, and has the task woken when there is more. Outcomes and the poison change only here.
    #[inline]
    pub fn poll(&mut self, context: &mut Context<'_>, now: Instant) {
        let has_ended = |owner: &mut Box<Owner>| {
            self.filter.poll(context, |context| owner.poll(context, now)).is_ready()
        };
        if let Some(mut ended) = self.owner.take_if(has_ended) {
            self.left = std::mem::take(&mut ended.outcomes);
        }
    }

    /// The outcome of the oldest entry whose outcome was not taken yet, if it has one.
    pub fn outcome(&mut self) -> Option<Answer> {
        match &mut self.owner {
            Some(owner) => owner.outcome(),
            None => self.left.pop_front(),
        }
    }

    /// As [`LedgerWriter::poison`], without a lock.
    #[inline]
    #[must_use]
    pub fn poison(&self) -> Option<Poison> {
        self.owner.as_ref().map_or_else(|| self.writer.poison(), |owner| owner.core.poison())
    }

    /// As [`LedgerWriter::length`], without a lock.
    #[must_use]
    pub fn length(&self) -> u64 {
        self.owner.as_ref().map_or_else(|| self.writer.length(), |owner| owner.core.length())
    }

    #[must_use]
    pub fn writer(&self) -> &LedgerWriter {
        &self.writer
    }
}

impl std::fmt::Debug for Appender {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Appender").field(&self.writer.id()).finish()
    }
}
