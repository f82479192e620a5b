//! The state that the application shares with a worker's task, and the wake-ups between the two.

use std::{collections::BTreeSet, task::Waker};

use geminga_proto::v1::SubscriptionSettings;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{jobs::Order, state::WorkState};
use crate::{
    consumer::{
        asked::{At, Request},
        suspects::Turn,
    },
    error::Error,
    signal::Signal,
};

pub(in crate::consumer) struct SharedWork {
    pub(super) inner: Mutex<Inner>,
    /// Wakes the task.
    pub(super) wake: Signal,
}

pub(super) struct Inner {
    pub(super) state: WorkState,
    pub(super) order: Order,
    pub(super) processing_ms_max: u64,
    /// The stream was opened with other values of these two, so the task opens a new one.
    pub(super) is_outdated: bool,
    /// The application waits for a job.
    pub(super) waker: Option<Waker>,
    /// The task looks for a frame by this time, without a wake-up.
    pub(super) looks_at: Instant,
    pub(super) settings: SubscriptionSettings,
    pub(super) is_open: bool,
    /// The segments of a failover subscription that this worker gets.
    pub(super) assigned: BTreeSet<u32>,
    /// The job that runs alone, with its segment.
    pub(super) turn: Option<(u32, At, Turn)>,
    pub(super) closing: bool,
    pub(super) ended: bool,
    /// Reported to the application once.
    pub(super) failure: Option<Error>,
}

impl std::fmt::Debug for SharedWork {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SharedWork(..)")
    }
}

impl SharedWork {
    pub(super) fn new(processing_ms_max: u64, now: Instant) -> Self {
        let inner = Inner {
            state: WorkState::new(now),
            order: Order::Receive,
            processing_ms_max,
            is_outdated: false,
            waker: None,
            looks_at: now,
            settings: SubscriptionSettings::default(),
            is_open: false,
            assigned: BTreeSet::new(),
            turn: None,
            closing: false,
            ended: false,
            failure: None,
        };
        Self { inner: Mutex::new(inner), wake: Signal::default() }
    }

    /// Makes a change for the application, and wakes those whom it concerns.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut Inner) -> T) -> T {
        let mut inner = self.inner.lock();
        let result = change(&mut inner);
        self.unlock(inner);
        result
    }

    fn unlock(&self, mut inner: parking_lot::MutexGuard<'_, Inner>) {
        let due = inner.state.flow_at().filter(|at| *at < inner.looks_at);
        inner.looks_at = due.unwrap_or(inner.looks_at);
        let has_job = inner.state.jobs.has_ready() && !inner.is_outdated;
        let waker = inner.waker.take_if(|_| has_job);
        drop(inner);
        if due.is_some() {
            self.wake.notify();
        }
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    pub(in crate::consumer) fn request(&self, segment: u32, request: Request) {
        self.change(|inner| {
            if inner.ended {
                return request.waiter.send(Err(Error::Closed));
            }
            inner.state.request(segment, request);
            // An isolation lasts until its job's settle is answered.
            if inner.turn.is_some() {
                inner.state.on_awaited();
            }
        });
    }

    pub(in crate::consumer) fn on_awaited(&self) {
        self.change(|inner| inner.state.on_awaited());
    }

    pub(in crate::consumer) fn on_decided(&self, segment: u32, at: At, commits: bool) {
        self.change(|inner| inner.state.jobs.on_decided(segment, at, commits));
    }

    pub(in crate::consumer) fn is_held(&self, segment: u32, at: At) -> bool {
        self.inner.lock().state.is_held(segment, at)
    }
}
