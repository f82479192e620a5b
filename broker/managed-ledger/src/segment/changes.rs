//! The current list, and the one change of it that may be in progress (M1).

use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{jobs::Done, under_way::take_outcome};
use crate::{change::Current, list::List};

/// Pause before a list change that did not happen is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Every so many jobs that read first, one comes to its end whatever waits: what it frees is wanted, too.
const UNDISTURBED: u32 = 4;

/// A piece of work beside the owner's loop, which ends with a change of the list.
pub(super) type Job = BoxFuture<'static, Done>;

/// At most one job runs at a time, and it began with `current`. No other node changes the list in our epoch, so the job's result
/// replaces `current`.
pub(super) struct Changes {
    current: Current,
    job: Option<Job>,
    /// Ends what a job still reads before its list change.
    preempt: CancellationToken,
    /// Jobs that read first, so far.
    reads_begun: u32,
    /// No job is started before this, after one that did not happen.
    retry_at: Option<Instant>,
    /// Why the last ledger could not be made.
    refusal: String,
}

impl Changes {
    pub(super) fn new(current: Current) -> Self {
        Self {
            current,
            job: None,
            preempt: CancellationToken::new(),
            reads_begun: 0,
            retry_at: None,
            refusal: String::new(),
        }
    }

    pub(super) fn list(&self) -> &List {
        &self.current.list
    }

    /// The list that the next job begins with.
    pub(super) fn current(&self) -> Current {
        self.current.clone()
    }

    /// A job has changed the list.
    pub(super) fn made(&mut self, current: Current) {
        self.current = current;
    }

    // ---- the job ----

    pub(super) fn is_running(&self) -> bool {
        self.job.is_some()
    }

    /// Whether a job may be started.
    pub(super) fn is_free(&self) -> bool {
        self.job.is_none() && self.retry_at.is_none()
    }

    pub(super) fn start(&mut self, job: Option<Job>) {
        debug_assert!(self.job.is_none(), "one change at a time");
        self.job = job;
    }

    /// The job has an end. Cancel-safe; pending for ever without a job.
    pub(super) async fn finished(&mut self) -> Done {
        take_outcome(&mut self.job).await
    }

    /// Ends the reading of a job that reads before it changes the list, when a more urgent change waits.
    pub(super) fn preemptible(&mut self) -> CancellationToken {
        self.preempt = CancellationToken::new();
        self.reads_begun = self.reads_begun.wrapping_add(1);
        self.preempt.clone()
    }

    /// A more urgent change waits: a job that still reads ends.
    pub(super) fn make_way(&mut self) {
        if self.job.is_some() && !self.reads_begun.is_multiple_of(UNDISTURBED) {
            self.preempt.cancel();
        }
    }

    // ---- what did not happen ----

    /// The next job waits a little.
    pub(super) fn pause(&mut self) {
        self.retry_at = Some(Instant::now() + RETRY_PAUSE);
    }

    /// When the pause ends; none: there is none.
    pub(super) fn retry_at(&self) -> Option<Instant> {
        self.retry_at
    }

    /// Ends the pause if its time is over.
    pub(super) fn end_pause(&mut self) {
        self.retry_at.take_if(|at| *at <= Instant::now());
    }

    /// No ledger could be made.
    pub(super) fn no_ledger(&mut self, why: String) {
        self.refusal = why;
        self.pause();
    }

    /// A ledger was made.
    pub(super) fn has_ledger(&mut self) {
        self.refusal.clear();
    }

    /// Why there is no ledger for what waits.
    pub(super) fn refusal(&self) -> String {
        match &self.refusal[..] {
            "" => "the metadata store does not answer".to_owned(),
            why => why.to_owned(),
        }
    }
}
