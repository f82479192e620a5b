//! The owner of a segment's state: one task with one loop, which applies every event at once. The state is divided into parts, each
//! in its own file. Decisions that span several parts are made here and in `publish.rs`, `settle.rs`, `jobs.rs` and `offload.rs`.

use std::{sync::Arc, time::Duration};

use geminga_ledger::{LedgerWriter, Poison};
use geminga_proto::ids::LedgerId;
use geminga_runtime::waits::{Alarm, Changed, Seldom};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::Instant,
};

use super::{
    Command, Loaded, Shared,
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
};
use crate::{
    error::{ProducerError, PublishError, SettleError},
    list::Log,
    policy::TierPolicy,
    types::Status,
};

/// The interval between checks of time-driven work.
const TICK: Duration = Duration::from_secs(10);
/// A ledger is small if it holds less than its size limit divided by this.
const SMALL_PART: u64 = 64;
/// A small ledger may span the age of the log divided by this.
const REACH_PART: u32 = 16;

pub(super) struct Owner {
    pub(super) shared: Arc<Shared>,
    pub(super) publishing: Publishing,
    pub(super) settling: Settling,
    pub(super) replay: Replay,
    pub(super) changes: Changes,
    pub(super) old_ledgers: OldLedgers,
    pub(super) compaction: Compacting,
    pub(super) quota: Quota,
    pub(super) expiry: Expiry,
    pub(super) log_start: LogStart,
    /// The last field, so that the status which it reports on drop follows the end of everything else.
    pub(super) life: Life,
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

impl Owner {
    pub(super) fn new(shared: Arc<Shared>, loaded: Loaded) -> Self {
        shared.metrics().segments.inc();
        let Loaded { current, window, dues, replayed_bytes, dedup_next, lost } = loaded;
        Self {
            publishing: Publishing::new(Arc::clone(&shared), &current.list, window),
            settling: Settling::new(Arc::clone(&shared), lost),
            replay: Replay::new(dedup_next, replayed_bytes),
            changes: Changes::new(current),
            old_ledgers: OldLedgers::new(),
            compaction: Compacting::new(),
            quota: Quota::new(Arc::clone(&shared)),
            expiry: Expiry::new(Arc::clone(&shared), dues),
            log_start: LogStart::default(),
            life: Life::new(Arc::clone(&shared)),
            shared,
        }
    }

    /// Serves until the segment is fenced or closed, or nobody holds it any more.
    pub(super) async fn run(
        mut self: Box<Self>,
        mut commands: mpsc::Receiver<Command>,
        policy: watch::Receiver<Option<TierPolicy>>,
    ) {
        let mut stopped = Seldom::new(self.shared.resources.tasks.token().cancelled_owned());
        let mut lease_status_changes = self.lease_status_changes();
        let mut policy = Changed::new(policy);
        let (mut alarm, mut tick_at) = (Alarm::default(), Instant::now() + TICK);
        while self.life.fenced().is_none() {
            self.progress();
            if self.is_closed() {
                break;
            }
            let (due_at, due) = self.next_due(tick_at);
            tokio::select! {
                biased;
                () = &mut stopped => self.life.fence("the broker is stopping"),
                done = self.changes.finished() => Box::pin(self.finish(done)).await,
                event = self.publishing.lane.next() => match event {
                    LaneEvent::Poisoned(poison) => self.poisoned(Log::Data, poison),
                    LaneEvent::Appended(outcome) => self.data_appended(outcome),
                    LaneEvent::Capacity => {}
                },
                event = self.settling.lane.next() => match event {
                    LaneEvent::Poisoned(poison) => self.poisoned(Log::Cursor, poison),
                    LaneEvent::Appended(outcome) => self.log_appended(outcome),
                    LaneEvent::Capacity => {}
                },
                command = commands.recv(), if self.takes_commands() => match command {
                    Some(command) => {
                        self.apply(command);
                        while self.takes_commands() && let Ok(command) = commands.try_recv() {
                            self.apply(command);
                        }
                    }
                    None => {
                        self.life.abandon();
                        self.begin_close(None);
                    }
                },
                () = policy.next() => self.old_ledgers_event(OldLedgersEvent::PolicySet),
                event = self.old_ledgers.next() => self.old_ledgers_event(event),
                event = self.compaction.next() => match event {
                    CompactionEvent::Asked => {}
                    CompactionEvent::Ended(result) => self.compaction_ended(result),
                },
                found = self.expiry.searched() => self.searched(found),
                found = self.log_start.searched() => self.log_start_searched(found),
                found = self.publishing.names.searched() => self.publishing.names_found(found),
                () = &mut lease_status_changes => {
                    self.life.forget_probes();
                    lease_status_changes = self.lease_status_changes();
                }
                () = alarm.until(Some(due_at)) => match due {
                    Due::Held => self.refuse_held(),
                    Due::Probe => self.probe(),
                    Due::Retry => {}
                    Due::Timeout => self.timed_out(),
                    Due::Tick => {
                        tick_at = Instant::now() + TICK;
                        self.on_tick();
                    }
                },
            }
        }
        self.end(commands);
    }

    /// The work that is due first, and its time.
    fn next_due(&self, tick_at: Instant) -> (Instant, Due) {
        let others = [
            (self.quota.hold_ends(), Due::Held),
            (self.probe_at(), Due::Probe),
            (self.changes.retry_at(), Due::Retry),
            (self.timeout_at(), Due::Timeout),
        ];
        let others = others.into_iter().filter_map(|(at, due)| Some((at?, due)));
        others.fold((tick_at, Due::Tick), Ord::min)
    }

    /// Whether more batches and changes may wait here. Beyond the limit the command queue fills up, and callers get `Busy`.
    fn takes_commands(&self) -> bool {
        let waiting_max = self.shared.config().commands_max;
        !self.life.is_abandoned()
            && self.settling.waiting() < waiting_max
            && self.publishing.lane.waiting() < waiting_max
    }

    fn apply(&mut self, command: Command) {
        match command {
            Command::Publish(batch, answer) => self.publish(*batch, answer),
            Command::OpenProducer(open, answer) => self.open_producer(*open, answer),
            Command::ProducerStored(id, answer) => drop(answer.send(self.publishing.stored(&id))),
            Command::Cursor(change, answer) => self.change_cursor(change, answer),
            Command::Leases(id, leases) => self.log_leases(id, &leases),
            Command::Offload(roll, watcher) => self.begin_offload(roll, watcher),
            Command::Compact(watcher) => self.compact_now(watcher),
            Command::State(answer) => drop(answer.send(self.log_state())),
            Command::LookForDelays(id) => self.look_for_delays(Some(id)),
            Command::Roll(ledger) => {
                roll(&mut self.publishing.lane, ledger);
                roll(&mut self.settling.lane, ledger);
            }
            Command::SetOrigin(origin) => self.set_origin(*origin),
            Command::Close(answer) => self.begin_close(Some(answer)),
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
    }

    /// Whether nothing is waiting or in flight.
    pub(super) fn is_quiet(&self) -> bool {
        self.publishing.lane.is_empty() && self.settling.is_quiet() && !self.replay.is_wanted()
    }

    /// Old ledgers or compaction may have become due.
    pub(super) fn look_again(&mut self) {
        self.old_ledgers.look_again();
        self.compaction.look_again();
    }

    fn on_tick(&mut self) {
        let config = self.shared.config();
        if self.publishing.is_open_for(self.roll_age()) || self.has_waste_in_open_ledger() {
            self.publishing.lane.want_roll();
        }
        let some_open = self.publishing.lane.is_open() || self.settling.lane.is_open();
        if some_open && self.life.is_idle_for(config.idle_after) {
            self.life.go_to_rest();
        }
        self.look_again();
        self.shared.view.expire_caches();
        self.watch_backlog();
        self.look_for_log_start(false);
        self.publishing.note_ended_streams();
        self.publishing.watch_names();
        self.publishing.expire_sessions();
    }

    /// The age at which the open ledger is rolled. A small ledger may grow older if the log reaches far back, so that a slow topic
    /// does not accumulate ever more ledgers. Retention then keeps data at most a sixteenth too long.
    fn roll_age(&self) -> Duration {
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
                | Command::SetOrigin(_)
                | Command::Leases(..)
                | Command::State(_)
                | Command::LookForDelays(_)
                | Command::ProducerStored(..) => {}
                Command::Close(answer) => drop(answer.send(())),
            }
        }
        self.publishing.fail_openings(&ProducerError::Fenced);
        self.quota.fail_held(&PublishError::Fenced);
        self.publishing.fail(&PublishError::Fenced);
        self.fail_settles(&SettleError::Fenced);
        self.life.ended();
    }
}

/// Requests a roll of the lane's ledger, if it is this one.
fn roll<T>(lane: &mut Lane<T>, ledger: LedgerId) {
    if lane.writer().map(LedgerWriter::id) == Some(ledger) {
        lane.want_roll();
    }
}
