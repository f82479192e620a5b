//! The owner of a segment's state: one task with one loop, which applies every event at once. The state is divided into parts, each
//! in its own file. Decisions that span several parts are made here and in `publish.rs`, `settle.rs`, `jobs.rs` and `offload.rs`.

use std::{
    future::poll_fn,
    pin::pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::FutureExt;
use geminga_ledger::{LedgerWriter, Poison};
use geminga_proto::ids::LedgerId;
use geminga_runtime::{
    waits::{Alarm, Changed, PollFilter, PollOnWake},
    watch,
};
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

use super::{
    Command, Loaded, Shared,
    arrivals::Arrivals,
    changes::Changes,
    compaction::{Compacting, CompactionEvent},
    expiry::Expiry,
    lane::{Lane, LaneEvent},
    life::Life,
    log_start::LogStart,
    old_ledgers::{OldLedgers, OldLedgersEvent},
    publishing::Publishing,
    quota::Quota,
    replay::Replay,
    settling::Settling,
    sleep::{Sleep, whole_ticks},
    split::Split,
    unload::Unloading,
    zones,
};
use crate::{
    error::{ProducerError, PublishError, SettleError},
    list::Log,
    policy::TierPolicy,
    types::Status,
};

/// A ledger is small if it holds less than its size limit divided by this.
const SMALL_PART: u64 = 64;
/// A small ledger may span the age of the log divided by this.
const REACH_PART: u32 = 16;

pub(super) struct SegmentTask {
    pub(super) shared: Arc<Shared>,
    pub(super) arrivals: Option<Box<Arrivals>>,
    pub(super) publishing: Publishing,
    pub(super) settling: Settling,
    pub(super) replay: Replay,
    pub(super) changes: Changes,
    pub(super) old_ledgers: OldLedgers,
    pub(super) compaction: Compacting,
    pub(super) quota: Quota,
    pub(super) expiry: Expiry,
    pub(super) log_start: LogStart,
    /// The split in progress. No batch is accepted meanwhile (SP1).
    pub(super) split: Option<Box<Split>>,
    pub(super) unloading: Unloading,
    /// The last field, so that the status which it reports on drop follows the end of everything else.
    pub(super) life: Life,
}

/// The sources of events that belong to no part of the owner.
struct Waits {
    commands: mpsc::Receiver<Command>,
    commands_filter: PollFilter,
    stopped: PollOnWake<'static, ()>,
    lease_status: PollOnWake<'static, ()>,
    policy: Changed<Option<TierPolicy>>,
    alarm: Alarm,
    ticked_at: Instant,
    /// Only the last tick's own work has happened since it.
    is_idle: bool,
    sleep: Option<Sleep>,
    due: (Instant, Due),
    /// An event was applied since the last [`SegmentTask::progress`].
    has_changed: bool,
}

/// Time-driven work. If two are due at the same time, the one declared first runs first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Due {
    Held,
    Probe,
    Retry,
    Timeout,
    Tick,
}

impl SegmentTask {
    pub(super) fn new(shared: Arc<Shared>, loaded: Loaded) -> Self {
        shared.metrics().segments.inc();
        let Loaded { current, window, dues, replayed_bytes, dedup_next, lost, copied, .. } = loaded;
        Self {
            arrivals: None,
            publishing: Publishing::new(Arc::clone(&shared), &current.list, window),
            settling: Settling::new(Arc::clone(&shared), lost, copied),
            replay: Replay::new(dedup_next, replayed_bytes),
            old_ledgers: OldLedgers::new(&shared, &current.list),
            changes: Changes::new(current),
            compaction: Compacting::new(),
            quota: Quota::new(Arc::clone(&shared)),
            expiry: Expiry::new(Arc::clone(&shared), dues),
            log_start: LogStart::default(),
            split: None,
            unloading: Unloading::default(),
            life: Life::new(Arc::clone(&shared)),
            shared,
        }
    }

    /// Serves until the segment is fenced or closed, or nobody holds it any more.
    pub(super) async fn run(
        mut self: Box<Self>,
        commands: mpsc::Receiver<Command>,
        policy: watch::Receiver<Option<TierPolicy>>,
    ) {
        let ticked_at = Instant::now();
        let mut waits = Waits {
            commands,
            commands_filter: PollFilter::default(),
            stopped: PollOnWake::new(self.shared.resources.tasks.token().cancelled_owned()),
            lease_status: self.lease_status_changes(),
            policy: Changed::new(policy),
            alarm: Alarm::default(),
            ticked_at,
            is_idle: false,
            sleep: None,
            due: (ticked_at, Due::Tick),
            has_changed: true,
        };
        poll_fn(|context| self.poll(&mut waits, context)).await;
        if self.unloading.role.is_some() {
            self.store_role().await;
        }
        self.end(waits.commands);
    }

    /// Applies events until none is ready. An event of any kind is followed by [`Self::progress`], and then every wait is polled
    /// again, so that nothing which was started is left without a waker.
    fn poll(&mut self, waits: &mut Waits, context: &mut Context<'_>) -> Poll<()> {
        if waits.stopped.poll_unpin(context).is_ready() {
            self.life.fence("the broker is stopping");
        }
        self.read_clock();
        let mut has_commands = true;
        while self.life.fenced().is_none() {
            if has_commands && self.takes_commands() {
                has_commands = self.take_commands(waits, context);
            }
            if std::mem::take(&mut waits.has_changed) {
                if !waits.is_idle && waits.sleep.is_some() {
                    self.resume_ticks(waits);
                }
                self.progress();
                if self.is_closed() {
                    break;
                }
                waits.due = self.next_due(waits);
            }
            let has_lane_event = self.poll_lanes(context);
            waits.is_idle &= !has_lane_event;
            waits.has_changed = has_lane_event || self.poll_seldom(waits, context);
            let has_more = waits.has_changed || (has_commands && self.takes_commands());
            if !has_more {
                return Poll::Pending;
            }
        }
        Poll::Ready(())
    }

    fn read_clock(&mut self) {
        let now = Instant::now();
        self.publishing.lane.set_time(now);
        self.settling.lane.set_time(now);
    }

    /// Applies the waiting commands. Returns whether some are left, because too much work waits here already.
    fn take_commands(&mut self, waits: &mut Waits, context: &mut Context<'_>) -> bool {
        while self.takes_commands() {
            let next =
                waits.commands_filter.poll(context, |context| waits.commands.poll_recv(context));
            let Poll::Ready(command) = next else { return false };
            (waits.has_changed, waits.is_idle) = (true, false);
            let Some(command) = command else {
                self.life.abandon();
                self.begin_close(None);
                return false;
            };
            self.apply(command);
            // These take nothing from the task's budget, which the timers of this turn need too.
            while self.takes_commands()
                && !waits.commands.is_empty()
                && let Ok(command) = waits.commands.try_recv()
            {
                self.apply(command);
            }
        }
        true
    }

    /// Lets both writers and the uploads work. Returns whether a lane had an event.
    fn poll_lanes(&mut self, context: &mut Context<'_>) -> bool {
        let mut any = self.poll_arrivals(context) | self.publishing.poll_uploads(context);
        for log in [Log::Data, Log::Cursor] {
            let event = match log {
                Log::Data => self.publishing.lane.poll(context),
                Log::Cursor => self.settling.lane.poll(context),
            };
            let Poll::Ready(event) = event else { continue };
            any = true;
            match (event, log) {
                (LaneEvent::Poisoned(poison), _) => self.poisoned(log, poison),
                (LaneEvent::Appended(outcome), Log::Data) => self.data_appended(outcome),
                (LaneEvent::Appended(outcome), Log::Cursor) => self.log_appended(outcome),
                (LaneEvent::Capacity, _) => {}
            }
        }
        any
    }

    /// Applies one event that no single message causes, and returns whether there was one. A wait for work that is not running
    /// costs one comparison.
    fn poll_seldom(&mut self, waits: &mut Waits, context: &mut Context<'_>) -> bool {
        let mut stays_idle = false;
        if let Some(done) = ready_now(self.changes.finished(), context) {
            self.finish(done);
        } else if ready_now(waits.policy.next(), context).is_some() {
            self.old_ledgers_event(OldLedgersEvent::PolicySet);
        } else if let Some(event) = ready_now(self.old_ledgers.next(), context) {
            self.old_ledgers_event(event);
        } else if let Some(event) = ready_now(self.compaction.next(), context) {
            if let CompactionEvent::Ended(result) = event {
                self.compaction_ended(result);
            }
        } else if let Some(found) = ready_now(self.expiry.searched(), context) {
            self.searched(found);
        } else if let Some(found) = ready_now(self.log_start.searched(), context) {
            stays_idle = waits.is_idle && found.is_ok();
            self.log_start_searched(found);
        } else if let Some(found) = ready_now(self.publishing.names.searched(), context) {
            self.publishing.names_found(found);
        } else if waits.lease_status.poll_unpin(context).is_ready() {
            self.life.forget_probes();
            waits.lease_status = self.lease_status_changes();
        } else if waits.sleep.as_mut().is_some_and(|it| it.outdated.poll_unpin(context).is_ready())
        {
            waits.sleep = None; // the skipped tick is due now
        } else {
            let (due_at, due) = waits.due;
            if waits.alarm.poll_until(context, Some(due_at)).is_pending() {
                return false;
            }
            match due {
                Due::Held => self.refuse_held(),
                Due::Probe => self.probe(),
                Due::Retry => {}
                Due::Timeout => self.timed_out(),
                Due::Tick => {
                    waits.ticked_at = Instant::now();
                    waits.sleep = if waits.is_idle { self.plan_sleep() } else { None };
                    stays_idle = true;
                    self.on_tick();
                }
            }
        }
        waits.is_idle = stays_idle;
        self.read_clock(); // such an event may take long
        true
    }

    /// The work that is due first, and its time.
    fn next_due(&self, waits: &Waits) -> (Instant, Due) {
        let others = [
            (self.quota.hold_ends(), Due::Held),
            (self.probe_at(), Due::Probe),
            (self.changes.retry_at(), Due::Retry),
            (self.timeout_at(), Due::Timeout),
        ];
        let others = others.into_iter().filter_map(|(at, due)| Some((at?, due)));
        let pause = waits.sleep.as_ref().map_or(self.shared.config().tick, |sleep| sleep.pause);
        others.fold((waits.ticked_at + pause, Due::Tick), Ord::min)
    }

    /// Ends a sleep as if no tick had been skipped.
    fn resume_ticks(&mut self, waits: &mut Waits) {
        waits.sleep = None;
        waits.ticked_at += whole_ticks(waits.ticked_at.elapsed(), self.shared.config().tick);
        // A snapshot must not show connected producers as last seen before the sleep.
        self.publishing.watch_names();
    }

    /// Whether more batches and changes may wait here. Beyond the limit the command queue fills up, and callers get `Busy`.
    fn takes_commands(&self) -> bool {
        let waiting_max = self.shared.config().commands_max;
        !self.life.is_abandoned()
            && self.settling.waiting() < waiting_max
            && self.publishing.lane.waiting() + self.arriving() < waiting_max
    }

    fn apply(&mut self, command: Command) {
        match command {
            Command::Publish(batch, answer) => self.batch_arrives(batch, answer),
            Command::OpenProducer(open, answer) => self.open_arrives(*open, answer),
            Command::Copy(copy, answer) => self.copy(*copy, answer),
            Command::AcceptedEnd(answer) => drop(answer.send(self.publishing.next_offset())),
            Command::EndTransaction(ending) => self.end_transaction(*ending),
            Command::ProducerStored(id, answer) => drop(answer.send(self.publishing.stored(&id))),
            Command::WrappingProducers(answer) => drop(answer.send(self.publishing.wrapping())),
            Command::Cursor(change, answer) => self.change_cursor(change, answer),
            Command::Leases(id, leases) => self.log_leases(id, &leases),
            Command::Offload(roll, watcher) => self.begin_offload(roll, watcher),
            Command::Compact(watcher) => self.compact_now(watcher),
            Command::State(answer) => drop(answer.send(self.log_state())),
            Command::LookForDelays(id) => self.look_for_delays(Some(id)),
            Command::Copied(command) => self.state_command(*command),
            Command::FreeSpace => self.roll_if_drained(),
            Command::Wake => {}
            Command::ChangeRole(request) => {
                self.unloading.role.get_or_insert(request);
                self.begin_close(None);
            }
            Command::Roll(ledger) => {
                roll(&mut self.publishing.lane, ledger);
                roll(&mut self.settling.lane, ledger);
            }
            Command::Spread(available) => {
                zones::spread(&mut self.publishing.lane, &available);
                zones::spread(&mut self.settling.lane, &available);
            }
            Command::SetOrigin(origin) => self.set_origin(*origin),
            Command::Split(split) => self.begin_split(split),
            Command::Close(answer) => self.begin_close(Some(answer)),
            Command::DoDueWork(answer) => {
                self.unloading.prepared = Some(answer);
                self.check_ages_and_sizes();
            }
            Command::Unload(answer) => {
                self.unloading.closed = Some(answer);
                self.begin_close(None);
            }
        }
    }

    fn poisoned(&mut self, log: Log, poison: Poison) {
        if poison != Poison::WriteFailure {
            return self.life.fence(&poison.to_string());
        }
        let writer = match log {
            Log::Data => {
                self.publishing.lane.want_roll();
                self.publishing.lane.writer()
            }
            Log::Cursor => {
                self.settling.lane.want_roll();
                self.settling.lane.writer()
            }
        };
        // If a ledger failed before it stored any entry, the next one may fail too. Without a pause each would cost a round trip.
        if writer.is_some_and(|writer| writer.lac().is_none()) {
            self.changes.pause();
        }
    }

    /// Starts whatever can be started; level-triggered.
    fn progress(&mut self) {
        self.check_waiting_split();
        self.let_names_go();
        self.form_group();
        self.publishing.send();
        self.settling.send();
        self.changes.end_pause();
        if self.change_is_urgent() {
            self.changes.make_way();
        }
        if self.changes.is_free() && self.may_change() {
            let wanted = self.replay.is_wanted();
            let job = self.next_job();
            self.changes.start(job);
            // The plan asked for a snapshot. An idle segment has no event that would start it before the next tick.
            if !wanted && self.replay.is_wanted() {
                return self.progress();
            }
        }
        self.start_compaction();
        self.note_waiting();
        self.answer_if_prepared();
    }

    /// Whether nothing is waiting or in flight.
    pub(super) fn is_quiet(&self) -> bool {
        self.arrivals.is_none()
            && self.publishing.lane.is_empty()
            && self.settling.is_quiet()
            && !self.replay.is_wanted()
    }

    /// Old ledgers or compaction may have become due.
    pub(super) fn look_again(&mut self) {
        self.old_ledgers.look_again();
        self.compaction.look_again();
    }

    fn on_tick(&mut self) {
        self.shared.metrics().ticks.inc();
        // A ledger for markers is rolled to find out whether the disks take messages again.
        if self.publishing.is_open_for(self.roll_age())
            || self.publishing.has_old_pin(Duration::ZERO)
            || self.publishing.is_full()
            || self.has_waste_in_open_ledger(Duration::ZERO, self.shared.resources.moment())
            || self.publishing.takes_only_markers()
        {
            self.publishing.lane.want_roll();
        }
        self.check_idleness();
        self.check_ages_and_sizes();
    }

    /// Begins the work that policies and timeouts have made due.
    fn check_ages_and_sizes(&mut self) {
        self.look_again();
        self.shared.view.expire_caches();
        self.maintain_due_index();
        self.watch_backlog();
        self.look_for_log_start(false);
        self.publishing.note_ended_streams();
        self.publishing.watch_names();
        self.publishing.expire_sessions();
    }

    /// The age at which the open ledger is rolled. A small ledger may grow older if the log reaches far back, so that a slow topic
    /// does not accumulate ever more ledgers. Retention then keeps data at most a sixteenth too long.
    pub(super) fn roll_age(&self) -> Duration {
        let config = self.shared.config();
        let is_small = self.publishing.counts().bytes < config.roll_bytes / SMALL_PART;
        let oldest = self.changes.list().data.first().map(|row| row.counts.first_publish_ms);
        let Some(oldest) = oldest.filter(|at_ms| is_small && *at_ms > 0) else {
            return config.roll_age;
        };
        let reach = Duration::from_millis(self.shared.now_ms().saturating_sub(oldest));
        config.roll_age.max(reach / REACH_PART)
    }

    fn begin_close(&mut self, answer: Option<oneshot::Sender<()>>) {
        self.life.close(answer);
        // No batch may be stored ahead of a held one, which is refused here.
        if self.holds_batches() {
            self.refuse_arrivals();
        }
        self.quota.fail_held(&PublishError::Closed);
        self.compaction.stop();
    }

    fn is_closed(&self) -> bool {
        self.life.is_closing()
            && !self.life.is_to_rest()
            && !self.changes.is_running()
            && self.is_quiet()
    }

    fn end(mut self, mut commands: mpsc::Receiver<Command>) {
        let metrics = self.shared.metrics();
        metrics.segments.dec();
        let segment = self.shared.segment;
        let status = match self.life.fenced() {
            Some(why) => {
                metrics.fenced.inc();
                tracing::warn!(
                    topic = segment.topic.0,
                    segment = segment.segment,
                    why,
                    "segment fenced"
                );
                Status::Fenced(why.to_owned())
            }
            None => Status::Closed,
        };
        self.shared.status.send_replace(status);
        commands.close();
        while let Ok(command) = commands.try_recv() {
            match command {
                Command::Publish(_, answer) => drop(answer.send(Err(PublishError::Fenced))),
                Command::OpenProducer(_, answer) => drop(answer.send(Err(ProducerError::Fenced))),
                Command::Cursor(_, answer) => drop(answer.send(Err(SettleError::Fenced))),
                Command::Offload(_, watcher) | Command::Compact(watcher) => drop(watcher),
                Command::Roll(_)
                | Command::Spread(_)
                | Command::SetOrigin(_)
                | Command::Split(_)
                | Command::Leases(..)
                | Command::Copy(..)
                | Command::AcceptedEnd(_)
                | Command::State(_)
                | Command::Copied(_)
                | Command::DoDueWork(_)
                | Command::Unload(_)
                | Command::LookForDelays(_)
                | Command::FreeSpace
                | Command::Wake
                | Command::ChangeRole(_)
                | Command::EndTransaction(_)
                | Command::WrappingProducers(_)
                | Command::ProducerStored(..) => {}
                Command::Close(answer) => drop(answer.send(())),
            }
        }
        self.publishing.fail_openings(&ProducerError::Fenced);
        self.quota.fail_held(&PublishError::Fenced);
        self.publishing.fail(&PublishError::Fenced);
        self.fail_settles(&SettleError::Fenced);
        self.answer_if_closed();
        self.life.ended();
    }
}

/// Polls a cancel-safe wait once.
fn ready_now<T>(wait: impl Future<Output = T>, context: &mut Context<'_>) -> Option<T> {
    match pin!(wait).poll(context) {
        Poll::Ready(event) => Some(event),
        Poll::Pending => None,
    }
}

/// Requests a roll of the lane's ledger, if it is this one.
fn roll<T>(lane: &mut Lane<T>, ledger: LedgerId) {
    if lane.writer().map(LedgerWriter::id) == Some(ledger) {
        lane.want_roll();
    }
}
