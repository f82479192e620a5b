//! A worker's process: a pool of handlers, a batch handler or a `receive` loop. It is replaced whenever it ends.
//!
//! It reads, works and writes once in each turn, so a crash loses the starts and the settles of its last turn.

use std::sync::Arc;

use geminga_proto::{
    reason::{Reason, Retry},
    v1::{
        Accept, Flow, Leave, OpenWork, Release, Started, SubscriptionType, settle::Verb,
        work_frame::Frame, work_reply::Reply,
    },
};
use geminga_runtime::random::Random;
use tonic::Status;
use tonic_types::StatusExt;

use super::{
    Client, INPUT, Run, SUBSCRIPTION, Signal, full_name,
    jobs::{JobId, JobTable, Stage},
    judge,
    link::Link,
    one_of,
};
use crate::harness::{
    application::stream,
    checks::workers::{Delivered, Effect, HANG_MS, PROCESSING_MS},
    coverage::Seen,
};

const LONG_MS: u64 = 300;
const SLOW_MS: u64 = 3_000;
const BATCH_WAIT_MS: u64 = 200;
const HEARTBEAT_MS: u64 = 900;
const REOPEN_MS_MAX: u64 = 200;
/// A worker that has unanswered settles gets some answer within this time.
const ANSWER_MS_MAX: u64 = 60_000;

#[derive(Clone, Copy, Debug)]
pub(super) struct Style {
    handlers: usize,
    /// 1: no batches.
    batch_max: usize,
    is_serial: bool,
    /// The usual time of a handler.
    work_ms: u64,
    decodes_batches: bool,
    /// A new process takes the name of the one that it replaces.
    keeps_name: bool,
}

impl Style {
    pub(super) fn draw(random: &Random, kind: SubscriptionType, is_pool: bool) -> Self {
        let shapes =
            [(1, 1, false), (1, 1, true), (4, 1, true), (4, 1, true), (1, 30, true), (1, 8, false)];
        let (handlers, batch_max, is_serial) =
            if is_pool { (4, 1, true) } else { one_of(random, &shapes) };
        Self {
            handlers,
            batch_max,
            is_serial,
            work_ms: one_of(random, &[0, 0, 10, 100]),
            decodes_batches: random.chance(0.5),
            keeps_name: kind == SubscriptionType::Exclusive || random.chance(0.5),
        }
    }
}

/// Runs one process after the other, until it is dropped.
pub(super) async fn run(mut client: Client, run: Arc<Run>, style: Style) {
    client.is_steady = true;
    for generation in 0..=u64::MAX {
        let open = OpenWork {
            topic: full_name(INPUT),
            subscription: SUBSCRIPTION.to_owned(),
            consumer_name: format!(
                "worker-{}-{}",
                client.slot,
                if style.keeps_name { 0 } else { generation }
            ),
            instance: client.random.u64() | 1,
            serial: style.is_serial,
            decodes_batches: style.decodes_batches,
            short_deliveries: generation.is_multiple_of(2),
            processing_ms_max: PROCESSING_MS,
            ..OpenWork::default()
        };
        let mut process =
            Process { client: &mut client, run: &run, style, open, state: State::default() };
        let exit = loop {
            process.client.pause(0).await;
            if let Err(exit) = process.turn() {
                break exit;
            }
        };
        if exit != Seen::WorkLeft {
            let table = &process.state.table;
            run.state().checks.worker_lost(table.jobs.len() - table.at(Stage::Settling).len());
        }
        process.saw(exit);
        process.set_idle(false);
        drop(process);
        client.pause_up_to(1_000).await;
    }
}

struct Process<'a> {
    client: &'a mut Client,
    run: &'a Run,
    style: Style,
    open: OpenWork,
    state: State,
}

#[derive(Default)]
struct State {
    now_ms: u64,
    link: Option<Link>,
    /// An abandoned attempt to open, and the time from which it reaches its broker.
    late_link: Option<(u64, Link)>,
    reopen_ms: u64,
    table: JobTable,
    calls: Vec<Call>,
    batch_end_ms: u64,
    ends_batch: bool,
    /// The last `Flow.free`, and the time by which the next frame is due.
    reported: (usize, u64),
    answered_ms: u64,
    is_stopping: bool,
    has_left: bool,
    frozen_until_ms: u64,
}

/// A handler that runs.
struct Call {
    ids: Vec<JobId>,
    batch: Vec<Delivered>,
    effect: Effect,
    until_ms: u64,
    /// The end of its processing time; none once that has passed.
    deadline_ms: Option<u64>,
}

impl State {
    fn overdue_handlers(&self) -> u32 {
        self.calls.iter().filter(|call| call.deadline_ms.is_none()).count() as u32
    }
}

impl Process<'_> {
    /// The error is the way in which the process ends.
    fn turn(&mut self) -> Result<(), Seen> {
        self.state.now_ms = self.client.scene.now_ms();
        if self.state.now_ms < self.state.frozen_until_ms {
            return Ok(());
        }
        self.read();
        if self.state.has_left && self.state.link.is_none() && !self.state.table.has_unanswered() {
            return Err(Seen::WorkLeft);
        }
        self.obey_signal()?;
        loop {
            self.fail_overdue();
            self.end_calls()?;
            let State { table, is_stopping, now_ms, .. } = &mut self.state;
            table.return_jobs(if *is_stopping { u64::MAX } else { *now_ms });
            if !self.start_next() {
                break;
            }
            self.set_idle(false);
        }
        self.set_idle(self.free() > 0);
        if self.state.link.is_none() && self.state.now_ms >= self.state.reopen_ms {
            self.state.link = Some(self.connect());
        }
        self.write();
        Ok(())
    }

    fn obey_signal(&mut self) -> Result<(), Seen> {
        let Some(signal) = self.run.state().signals.remove(&self.client.slot) else {
            return Ok(());
        };
        self.note(&format!("{signal:?}"));
        match signal {
            Signal::Stop => (self.state.is_stopping, self.state.reported) = (true, (0, 0)),
            Signal::Break => {
                self.disconnect();
                let arrival_ms = self.state.now_ms + self.client.random.below(1_000);
                self.state.late_link = Some((arrival_ms, self.connect()));
            }
            Signal::Kill => {
                for job in self.state.table.jobs.values() {
                    self.run.state().checks.failed(job.delivered.message);
                }
                return Err(Seen::WorkKilled);
            }
        }
        Ok(())
    }

    fn connect(&mut self) -> Link {
        self.client.change_broker();
        self.state.table.stream_number += 1;
        (self.state.reported, self.state.has_left) = ((0, 0), false);
        let (stream_number, held) = (self.state.table.stream_number, self.state.table.held());
        self.client.scene.history.saw_if(!held.is_empty(), Seen::WorkResumed);
        let messages: Vec<u64> =
            self.state.table.jobs.values().map(|job| job.delivered.message).collect();
        self.note(&format!(
            "opens stream {stream_number} at broker {} with {messages:?}",
            self.client.broker
        ));
        let overdue_handlers = self.state.overdue_handlers();
        Link::open(
            self.client,
            OpenWork { stream_number, held, overdue_handlers, ..self.open.clone() },
        )
    }

    fn disconnect(&mut self) {
        self.state.link = None;
        self.state.table.end_stream();
        self.state.reopen_ms = self.state.now_ms + self.client.random.below(REOPEN_MS_MAX);
    }

    fn read(&mut self) {
        let now_ms = self.state.now_ms;
        self.state
            .late_link
            .take_if(|(from_ms, link)| now_ms >= *from_ms && link.take(now_ms).is_some());
        while let Some(reply) = self.state.link.as_mut().and_then(|link| link.take(now_ms)) {
            match reply {
                Ok(reply) => self.apply(reply),
                Err(status) => self.broken(&status),
            }
        }
        if !self.state.table.has_unanswered() {
            self.state.answered_ms = now_ms;
        } else if now_ms > self.state.answered_ms + ANSWER_MS_MAX {
            self.client
                .scene
                .history
                .fail("stuck", format!("a settle of worker {} has no answer", self.client.slot));
        }
    }

    fn apply(&mut self, reply: Reply) {
        let now_ms = self.state.now_ms;
        match reply {
            Reply::Jobs(jobs) => {
                self.state.ends_batch = jobs.ends_batch;
                let received = self.state.table.receive(now_ms, &jobs).join(", ");
                self.note(&format!("gets [{received}], ends a batch: {}", jobs.ends_batch));
            }
            Reply::Outcomes(outcomes) => {
                self.state.answered_ms = now_ms;
                for settled in outcomes.settled {
                    if let Some(alone) = self.state.table.settled(settled.token) {
                        self.saw(Seen::WorkAlone);
                        let verdict = self
                            .run
                            .state()
                            .checks
                            .runs_alone(self.state.table.jobs[&alone].delivered);
                        judge(&self.client.scene, verdict);
                        self.call(vec![alone]);
                    }
                }
                for refused in outcomes.refused {
                    self.note(&format!("{refused:?}"));
                    self.state.table.refused(now_ms, refused.token, refused.retry_safe);
                }
            }
            Reply::Revoked(revoked) => {
                let offsets: Vec<u64> = stream::offsets(&revoked.ranges).collect();
                self.note(&format!("loses {offsets:?} of segment {}", revoked.segment));
                self.state.table.revoke(&revoked);
            }
            Reply::GoAway(_) => {
                self.saw(Seen::WorkSentAway);
                self.disconnect();
            }
            Reply::Assigned(assigned) => self.note(&format!("{assigned:?}")),
            Reply::Opened(_) => self.note("is open"),
            Reply::Ping(_) => {}
        }
    }

    /// An SDK would end its pool for a refusal that allows no retry.
    fn broken(&mut self, status: &Status) {
        let reason = status.get_details_error_info().and_then(|info| Reason::parse(&info.reason));
        let what = format!("its stream ends: {reason:?} {}", status.message());
        self.note(&what);
        if reason.is_some_and(|reason| reason.retry() == Retry::Never) {
            self.client.scene.history.fail("error", format!("worker {}: {what}", self.client.slot));
        }
        self.disconnect();
    }

    fn free(&self) -> usize {
        let State { table, calls, is_stopping, .. } = &self.state;
        let idle = self.style.handlers - calls.len() - table.at(Stage::Announced).len();
        if *is_stopping { 0 } else { idle * self.style.batch_max - table.at(Stage::Gathered).len() }
    }

    /// Starts a job, or calls a handler with the gathered ones. False: neither is possible now.
    fn start_next(&mut self) -> bool {
        let gathered = self.state.table.at(Stage::Gathered);
        let is_full = gathered.len() == self.style.batch_max;
        let has_place = !is_full && self.free() > 0;
        let State { table, calls, now_ms, batch_end_ms, ends_batch, .. } = &mut self.state;
        // The model knows no keys, so on ordered subscriptions a whole segment waits for an overdue handler.
        let is_ordered = self.run.kind != SubscriptionType::Shared;
        let is_blocked = |job: &Delivered| {
            let mut overdue =
                calls.iter().filter(|call| call.deadline_ms.is_none()).flat_map(|call| &call.batch);
            overdue.any(|other| other.at == job.at || (is_ordered && other.at.0 == job.at.0))
        };
        match table.next(is_blocked).filter(|_| has_place) {
            Some(id) if !table.jobs[&id].is_alone => {
                if gathered.is_empty() {
                    *batch_end_ms = *now_ms + BATCH_WAIT_MS;
                }
                table.advance(id, Stage::Gathered);
            }
            Some(id) if gathered.is_empty() => {
                table.settle(&[id], |ranges, handle| {
                    Verb::Started(Started { ranges, handle, isolated: true })
                });
            }
            _ if !gathered.is_empty() && (is_full || *ends_batch || *now_ms >= *batch_end_ms) => {
                self.call(gathered)
            }
            _ => return false,
        }
        true
    }

    fn call(&mut self, mut ids: Vec<JobId>) {
        let (now_ms, table) = (self.state.now_ms, &mut self.state.table);
        ids.retain(|id| {
            table.advance(*id, Stage::Running);
            let is_void = table.is_void(now_ms, *id);
            if is_void {
                table.settle(&[*id], |ranges, handle| {
                    Verb::Release(Release { ranges, handle, ..Release::default() })
                });
            }
            !is_void
        });
        let batch: Vec<Delivered> = ids.iter().map(|id| table.jobs[id].delivered).collect();
        let effect = batch.iter().map(|one| self.run.state().checks.effect(one.message)).max();
        let Some(effect) = effect else { return };
        let shown: Vec<(u64, u32)> = batch.iter().map(|one| (one.message, one.attempt)).collect();
        self.note(&format!("starts {shown:?}: {effect:?}"));
        self.client.scene.history.saw_if(batch.len() > 1, Seen::WorkBatch);
        let verdict = self.run.state().checks.started(now_ms, &batch);
        judge(&self.client.scene, verdict);
        let until_ms = now_ms
            + match effect {
                Effect::Long => LONG_MS,
                Effect::Slow => SLOW_MS,
                Effect::HangsOnce | Effect::FreezesOnce => HANG_MS,
                _ => self.style.work_ms,
            };
        if effect == Effect::FreezesOnce {
            self.saw(Seen::WorkFrozen);
            (self.state.frozen_until_ms, self.state.answered_ms) = (until_ms, until_ms);
            let jobs = self.state.table.jobs.values();
            jobs.for_each(|job| self.run.state().checks.failed(job.delivered.message));
        }
        let deadline_ms = Some(now_ms + PROCESSING_MS);
        self.state.calls.push(Call { ids, batch, effect, until_ms, deadline_ms });
    }

    /// Releases the jobs of handlers that have outlasted their processing time. The handlers go on.
    fn fail_overdue(&mut self) {
        let State { table, calls, now_ms, reported, .. } = &mut self.state;
        for call in calls {
            if call.deadline_ms.take_if(|at_ms| *at_ms <= *now_ms).is_some() {
                self.client.scene.history.saw(Seen::WorkOverdue);
                call.batch.iter().for_each(|one| self.run.state().checks.failed(one.message));
                fail(table, &call.ids);
                reported.1 = 0;
            }
        }
    }

    fn end_calls(&mut self) -> Result<(), Seen> {
        let State { table, calls, now_ms, .. } = &mut self.state;
        while let Some(index) = calls.iter().position(|call| call.until_ms <= *now_ms) {
            let Call { ids, batch, effect, .. } = calls.remove(index);
            let mut shared = self.run.state();
            let (checks, mut messages) = (&mut shared.checks, batch.iter().map(|one| one.message));
            match effect {
                Effect::Usual | Effect::Long | Effect::Slow => {
                    messages.for_each(|message| checks.succeeded(*now_ms, message));
                    table.settle(&ids, |ranges, handle| Verb::Accept(Accept { ranges, handle }));
                }
                Effect::FailsOnce | Effect::Fails => {
                    messages.for_each(|message| checks.failed(message));
                    fail(table, &ids);
                }
                Effect::HangsOnce | Effect::FreezesOnce => {}
                Effect::Crashes => {
                    let poison = messages.find(|message| checks.effect(*message) == effect);
                    checks.failed(poison.expect("the effect is that of a job"));
                    return Err(Seen::WorkCrashed);
                }
            }
        }
        Ok(())
    }

    fn write(&mut self) {
        if self.state.link.is_none() || self.state.has_left {
            return;
        }
        let (free, now_ms, stopping) = (self.free(), self.state.now_ms, self.state.is_stopping);
        let has_changed = free != self.state.reported.0;
        if let Some(flow) =
            self.state.table.flow(now_ms, has_changed || now_ms >= self.state.reported.1)
        {
            if has_changed || flow != Flow::default() {
                let returned: Vec<u64> = stream::offsets(&flow.returned).collect();
                self.client.scene.history.saw_if(!returned.is_empty(), Seen::WorkReturned);
                self.note(&format!(
                    "has {free} free, {} settles, returns {returned:?}",
                    flow.settles.len()
                ));
            }
            self.state.reported = (free, now_ms + HEARTBEAT_MS);
            let batch = self.style.batch_max > 1;
            self.send(Frame::Flow(Flow {
                free: free as u32,
                clock_ms: now_ms,
                batch,
                stopping,
                overdue_handlers: self.state.overdue_handlers(),
                ..flow
            }));
        }
        let State { table, calls, .. } = &self.state;
        if stopping && calls.is_empty() && table.at(Stage::Settling).len() == table.jobs.len() {
            self.send(Frame::Leave(Leave {}));
            self.state.has_left = true;
        }
    }

    fn send(&self, frame: Frame) {
        self.state.link.as_ref().expect("it has a stream").send(frame);
    }

    fn set_idle(&self, is_idle: bool) {
        self.run.state().checks.set_idle(self.state.now_ms, self.client.slot, is_idle);
    }

    fn saw(&self, kind: Seen) {
        self.client.scene.history.saw(kind);
        self.note(kind.name());
    }

    fn note(&self, what: &str) {
        self.client.scene.history.note(format!("worker {}: {what}", self.client.slot));
    }
}

fn fail(table: &mut JobTable, ids: &[JobId]) {
    let failure = Release { counts: true, backs_off: true, ..Release::default() };
    table
        .settle(ids, |ranges, handle| Verb::Release(Release { ranges, handle, ..failure.clone() }));
}
