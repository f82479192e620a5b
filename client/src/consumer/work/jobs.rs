//! The jobs of one stream, and the order in which they may start (docs/clients/workers.md). Pure.
//!
//! ```text
//! waiting ─► started ─► done: forgotten, and its follower may start
//!    └──────────┴─────► failed: remembered until the server knows, and its followers are returned
//! ```

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use geminga_proto::v1::{HeldJobs, OffsetRange};
use tokio::time::Instant;

use super::run::Run;
use crate::consumer::asked::Ask;

/// A message that the server has sent to this worker.
#[derive(Clone)]
pub(super) struct Job {
    pub(super) run: Arc<Run>,
    /// Its position in the run.
    pub(super) index: usize,
    pub(super) offset: u64,
    pub(super) return_at: Instant,
    pub(super) expires_at: Option<Instant>,
}

struct Entry {
    job: Job,
    stage: Stage,
    /// The key of its delivery, once it has started.
    key: u64,
    /// The number of the next job of its key; 0: none.
    follower: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Waiting,
    Started,
    InTransaction,
}

/// The point from which a job's follower may start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Order {
    /// The job's start: the application keeps the order itself.
    #[default]
    Receive,
    /// Its accept.
    Pool,
    /// Its start, because only one batch is gathered or handled at a time.
    Batches,
}

#[derive(Default)]
pub(super) struct JobTable {
    order: Order,
    entries: BTreeMap<u64, Entry>,
    /// Job numbers by segment and offset.
    numbers: BTreeMap<(u32, u64), u64>,
    waiting: BTreeSet<u64>,
    /// The waiting jobs that wait for no other.
    ready: BTreeSet<u64>,
    /// The waiting jobs that wait for the handler of a job that has ended.
    blocked: BTreeSet<u64>,
    /// Failed jobs, each with the count of frames that has reported it.
    failed: BTreeMap<u64, u64>,
    unreported: Vec<u64>,
    /// Job numbers for the next frame.
    pub(super) started: Vec<OffsetRange>,
    pub(super) returned: Vec<OffsetRange>,
}

fn append(ranges: &mut Vec<OffsetRange>, number: u64) {
    match ranges.last_mut() {
        Some(range) if range.last + 1 == number => range.last = number,
        _ => ranges.push(OffsetRange { first: number, last: number }),
    }
}

impl JobTable {
    pub(super) fn new(order: Order) -> Self {
        Self { order, ..Self::default() }
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Adds a job that follows the one with the number `after`.
    pub(super) fn add(&mut self, number: u64, after: u64, job: Job) {
        let place = (job.run.segment, job.offset);
        if let Some(earlier) = self.numbers.get(&place).copied() {
            self.revoke(earlier);
        }
        let is_ready = match self.entries.get_mut(&after) {
            Some(before) => {
                before.follower = number;
                match before.stage {
                    Stage::Waiting => false,
                    Stage::Started => self.order != Order::Pool,
                    Stage::InTransaction => self.order == Order::Receive,
                }
            }
            None => true,
        };
        self.numbers.insert(place, number);
        self.entries.insert(number, Entry { job, stage: Stage::Waiting, key: 0, follower: 0 });
        self.waiting.insert(number);
        if self.failed.contains_key(&after) {
            self.fail(number);
        } else if is_ready {
            self.ready.insert(number);
        }
    }

    /// The job that starts next, with its number. Late and expired ones before it are returned.
    pub(super) fn peek(&mut self, now: Instant) -> Option<(u64, Job)> {
        loop {
            let number = *self.ready.first()?;
            let job = &self.entries.get(&number)?.job;
            if now < job.return_at && job.expires_at.is_none_or(|at| now < at) {
                return Some((number, job.clone()));
            }
            self.fail(number);
        }
    }

    pub(super) fn start(&mut self, number: u64, key: u64) {
        let Some(entry) = self.entries.get_mut(&number) else { return };
        (entry.stage, entry.key) = (Stage::Started, key);
        let follower = entry.follower;
        self.waiting.remove(&number);
        self.ready.remove(&number);
        append(&mut self.started, number);
        if self.order != Order::Pool {
            self.unblock(follower);
        }
    }

    pub(super) fn blocked(&self) -> &BTreeSet<u64> {
        &self.blocked
    }

    /// Passes over a ready job until [`Self::unblock`].
    pub(super) fn block(&mut self, number: u64) {
        self.ready.remove(&number);
        self.blocked.insert(number);
    }

    pub(super) fn unblock(&mut self, number: u64) {
        if number > 0 && self.waiting.contains(&number) {
            self.blocked.remove(&number);
            self.ready.insert(number);
        }
    }

    /// The number and the stage of a started job of this stream.
    fn find(&self, segment: u32, offset: u64, key: u64) -> Option<(u64, Stage)> {
        let number = *self.numbers.get(&(segment, offset))?;
        let entry = self.entries.get(&number).filter(|entry| entry.key == key)?;
        Some((number, entry.stage))
    }

    fn within(&self, segment: u32, first: u64, last: u64) -> Vec<u64> {
        let places = self.numbers.range((segment, first)..=(segment, last.max(first)));
        places.map(|(_, number)| *number).collect()
    }

    /// Applies a request of the application.
    pub(super) fn on_ask(&mut self, segment: u32, (offset, key): (u64, u64), ask: &Ask) {
        let Some((number, Stage::Started)) = self.find(segment, offset, key) else { return };
        match ask {
            Ask::Extend(_) | Ask::Start { .. } => {}
            Ask::Accept => self.finish(number),
            Ask::AcceptUpTo => {
                for number in self.within(segment, 0, offset) {
                    if self.entries.get(&number).is_some_and(|of| of.stage == Stage::Started) {
                        self.finish(number);
                    }
                }
            }
            Ask::AcceptIn(_) => {
                let Some(entry) = self.entries.get_mut(&number) else { return };
                entry.stage = Stage::InTransaction;
                if self.order != Order::Receive {
                    self.ready.remove(&entry.follower);
                }
            }
            Ask::Reject(_) if self.order == Order::Receive => self.finish(number),
            Ask::Reject(_) | Ask::Release { .. } | Ask::Fail(_) => self.fail(number),
        }
    }

    /// Applies the end of the transaction that has accepted a job.
    pub(super) fn on_decided(&mut self, segment: u32, (offset, key): (u64, u64), commits: bool) {
        match self.find(segment, offset, key) {
            Some((number, Stage::InTransaction)) if commits => self.finish(number),
            Some((number, Stage::InTransaction)) => self.fail(number),
            _ => {}
        }
    }

    pub(super) fn on_revoked(&mut self, revoked: &HeldJobs) {
        // Followers go first, so that they are not reported as returned.
        for range in revoked.ranges.iter().rev() {
            for number in self.within(revoked.segment, range.first, range.last).into_iter().rev() {
                if self.entries.get(&number).is_some_and(|of| of.job.run.handle == revoked.handle) {
                    self.revoke(number);
                }
            }
        }
    }

    fn revoke(&mut self, number: u64) {
        self.waiting.remove(&number);
        self.fail(number);
    }

    fn remove(&mut self, number: u64) -> Option<Entry> {
        let entry = self.entries.remove(&number)?;
        self.numbers.remove(&(entry.job.run.segment, entry.job.offset));
        Some(entry)
    }

    fn finish(&mut self, number: u64) {
        if let Some(entry) = self.remove(number) {
            self.unblock(entry.follower);
        }
    }

    /// Ends a job and all that follow it. Those that have not started are returned.
    fn fail(&mut self, mut number: u64) {
        while let Some(entry) = self.remove(number) {
            self.ready.remove(&number);
            self.blocked.remove(&number);
            if self.waiting.remove(&number) {
                append(&mut self.returned, number);
            }
            self.failed.insert(number, u64::MAX);
            self.unreported.push(number);
            number = entry.follower;
        }
    }

    /// The time at which the oldest waiting job is returned.
    pub(super) fn return_at(&self) -> Option<Instant> {
        Some(self.entries.get(self.waiting.first()?)?.job.return_at)
    }

    pub(super) fn return_oldest(&mut self) {
        if let Some(number) = self.waiting.first().copied() {
            self.fail(number);
        }
    }

    /// All failures so far are in this many frames.
    pub(super) fn on_reported(&mut self, flows: u64) {
        for number in self.unreported.drain(..) {
            self.failed.insert(number, flows);
        }
    }

    /// The server has applied this many frames, so it sends no more followers of the failures in them.
    pub(super) fn on_applied(&mut self, flows: u64) {
        self.failed.retain(|_, reported| *reported > flows);
    }
}
