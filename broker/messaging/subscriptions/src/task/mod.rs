//! The task of one subscription on one segment. It owns the pure [`Dispatcher`] and the consumers, carries out the dispatcher's
//! actions, and reports their results to it.
//!
//! - `inbox`, `events`: the event for the next turn; `unawaited`: the time limit for held accepts;
//! - `members`: the consumers' streams; `frames`: their frames; `lives`: their heartbeats and endings; `pulls`: calls that wait for
//!   messages; `watchers`: callers that wait on all segments at once;
//! - `feeds`: the frames of consumers that take jobs for workers;
//! - `modes`: consumers that take whole batches, or read the compacted view;
//! - `queue`: the subscription's rules, and the requests of queues; `queued`: a batch with the results of the filter;
//!   `inflated`: a compressed one that is cut;
//! - `carry_out`: the dispatcher's actions; `reads`: batches into memory, within the broker's budget; `again`: pauses after failures;
//! - `copies`: dead letters and scheduled messages on their way to other topics;
//! - `explain`: why messages are not delivered; `unblock`: an operator's action on one;
//! - `always_on`: the reports of a dispatcher that runs without clients;
//! - `delays`: memory for timers and for messages that are due soon, and delays that are ignored;
//! - `clock`: the time of each turn, and jumps of the wall clock;
//! - `bound`: the stored offset that a queue's deliveries have not reached;
//! - `transactions`: acks in transactions, and their outcomes;
//! - `splits`: a child's question to its parent, and a parent's answers;
//! - `external`: the commits of an external consumer, which excludes native ones.

mod always_on;
mod bound;
mod carry_out;
mod clock;
mod copies;
mod delays;
mod events;
mod explain;
mod external;
mod feeds;
mod frames;
mod inbox;
mod inflated;
mod isolation;
mod lives;
mod members;
mod modes;
mod pulls;
mod queue;
mod queued;
mod reads;
mod retry_timer;
mod splits;
mod transactions;
mod unawaited;
mod unblock;
mod watchers;
mod withheld;

use std::{
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    sync::Arc,
    time::Duration,
};

use geminga_base::{config::BrokerLimits, errors::Refusal, storage_errors, traffic::TrafficMeter};
use geminga_catalog::{EarlierTtls, PolicyLimit, Subscription, queue_settings::is_always_on};
use geminga_connections::limits::{DeliveryThrottle, RECHECK_MS};
use geminga_core::context::shutting_down;
use geminga_dispatcher::{
    DispatchKind, Dispatcher, DispatcherLimits, DispatcherSettings, DispatcherStart, OwnedSegment,
    RecordFailed, SegmentAffinity,
};
use geminga_managed_ledger::{ClockReading, ManagedLedger, SettleError, list};
use geminga_ownership::{
    MemoryCharge, Segment,
    dispatchers::{
        CommandReply, DispatcherCommand, DispatcherSnapshot, SettingsRead, deleted, policy, rules,
    },
};
use geminga_proto::{
    ids::{Offset, SubscriptionId},
    internal::v1::Waiting,
    names::SubscriptionName,
    reason::Reason,
    storage::v1::DueStart,
    v1::{QueueSettings, SubscriptionSettings},
};
use geminga_runtime::{budget::ByteBudget, watch};
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot},
    task::coop::consume_budget,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

use self::{
    bound::BoundWriter,
    carry_out::AnswerTo,
    delays::Timers,
    events::{Event, Over},
    inbox::{InFlight, Inbox, Source},
    lives::Ending,
    members::Member,
    modes::Mode,
    pulls::Pull,
    reads::ReadDone,
    retry_timer::RetryTimer,
    splits::Splits,
    watchers::Watchers,
};
pub(super) use self::{
    frames::refusal,
    queued::{Marks, Queued, queued},
    reads::ReadRequest,
};
use crate::{Subscriptions, consumers::Consumers, dead_letters::DeadLetters, durable};

/// Most time for the exact lease table to become durable before a segment is closed.
const STOP_MAX: Duration = Duration::from_secs(3);
/// The time for which an idle dispatcher keeps running.
const IDLE_MAX: Duration = Duration::from_secs(5);
/// The most that deferred messages may be late, in milliseconds. They have no timer of their own (L6).
const RUN_PAUSE_MS: u64 = 1_000;
/// The interval between checks of the cursor for messages that policies have settled.
const CURSOR_EVERY: Duration = Duration::from_secs(5);
/// Longest sleep, so that a change of the wall clock is noticed in time.
const SLEEP_MAX: Duration = Duration::from_secs(10);

/// The outcome of a record, or an answer that waits for earlier records.
enum Done {
    Record {
        id: u64,
        result: Result<Offset, SettleError>,
    },
    Answer {
        to: AnswerTo,
        result: Result<u64, Refusal>,
    },
    Bound {
        bound: u64,
        result: Result<Offset, SettleError>,
    },
    Ack(Box<transactions::Waited>),
    UpTo(Box<transactions::WaitedUpTo>),
    /// A commit that went forward, or is pending.
    Committed {
        to: AnswerTo,
        result: Result<Offset, SettleError>,
        is_pending: bool,
    },
}

/// A dispatcher, before it runs.
pub(super) struct DispatcherTask {
    shared: Arc<Subscriptions>,
    segment: Arc<Segment>,
    id: SubscriptionId,
    name: SubscriptionName,
    settings: SubscriptionSettings,
    queue: QueueSettings,
    earlier_ttls: EarlierTtls,
    /// Its expiries and dead letters are delayed messages that have come due.
    releases_delayed: bool,
    /// It delivers the messages of open and of aborted transactions (`isolation`).
    reads_uncommitted: bool,
    marks: Marks,
    /// Limits the batches that are kept inflated to be cut.
    inflated: Option<ByteBudget>,
    dispatcher: Dispatcher<Queued>,
    mode: Mode,
    /// As `since` of [`ManagedLedger::read_compacted`].
    view_since: Option<Offset>,
    /// [`ManagedLedger::due_start`] at the last read. Once it is none, it stays so.
    due_start: Option<DueStart>,
    seen: Arc<Mutex<DispatcherSnapshot>>,
    traffic: TrafficMeter,
    deleted: CancellationToken,
    settings_updates: watch::Receiver<SettingsRead>,
    consumers_max: PolicyLimit,
    throttle: DeliveryThrottle,
    /// The start of the clock for delivery rates and segment affinity.
    began: Instant,
    /// The start of this turn, on both clocks. A turn reads them once.
    now: Instant,
    now_ms: u64,
    /// The time from `began` until `now`.
    passed_ms: u64,
    /// The clock of the publish times, at the start or the last jump.
    clock: ClockReading,
    members: Consumers<Member>,
    affinity: SegmentAffinity,
    /// Consumers whose streams must end.
    leavers: BTreeSet<u64>,
    /// The time of the next check of each consumer's stream.
    lives: BTreeSet<(Instant, u64)>,
    pulls: BTreeMap<u64, Pull>,
    watchers: Watchers,
    timers: Timers,
    memory: MemoryCharge,
    /// The requests for the number of waiting messages, with their deadlines.
    counts: Vec<(Instant, CommandReply<Waiting>)>,
    splits: Splits,
    bound: BoundWriter,
    /// The recipients of answers, by the record that they wait for.
    answers: BTreeMap<u64, AnswerTo>,
    commits: external::Commits,
    inbox: Inbox,
    /// Their outcomes are handled in order.
    records: InFlight<Done>,
    /// Acks that wait for coordinators of transactions.
    joins: InFlight<Done>,
    /// [`ManagedLedger::acks_ended`] at the last look; none if the next look is due anyway.
    acks_ended: Option<u64>,
    /// The time at which the records that the dispatcher holds back are written.
    flush_at: Option<Instant>,
    /// A random shift of those times.
    flush_shift_ms: u64,
    reads: InFlight<ReadDone>,
    dead_letters: DeadLetters,
    /// The copies of dead letters that are being stored.
    copies: InFlight<copies::CopiesStored>,
    /// Limits the segments whose scheduled messages are retried at once.
    retry_turns: Option<Arc<tokio::sync::Semaphore>>,
    reads_again: RetryTimer,
    /// The reason why a message cannot be read, until that read is repeated.
    unreadable: Option<Refusal>,
    records_again: RetryTimer,
    /// The earliest time of the next check of the cursor.
    cursor_due: Instant,
    idle_since: Option<Instant>,
    /// It is idle and has forgotten its consumers, but stays for its filter, expiry or length limit.
    is_resting: bool,
    /// The last logged reason for a failed record of the dispatcher itself.
    reported_failure: Option<Reason>,
    /// The dispatcher has logged that this subscription ignores delays.
    reported_ignored_delays: bool,
    /// The earliest time of the next check for the cause that blocks the next message.
    look_due: Instant,
    stuck: explain::StuckReport,
    /// Answered once everything in flight is durable.
    stopping: Option<oneshot::Sender<()>>,
}

impl DispatcherTask {
    /// # Errors
    /// SUBSCRIPTION_NOT_FOUND when it has no cursor here.
    pub(crate) fn new(
        shared: Arc<Subscriptions>,
        segment: Arc<Segment>,
        subscription: &Subscription,
        seen: Arc<Mutex<DispatcherSnapshot>>,
        token: CancellationToken,
        settings_updates: watch::Receiver<SettingsRead>,
    ) -> Result<Self, Refusal> {
        let limits = &shared.core.config.limits;
        let ledger = segment.ledger();
        let restored = durable::restored(ledger, subscription.id).ok_or_else(deleted)?;
        let owner = OwnedSegment {
            epoch: segment.ledger().client_epoch().0,
            segment: segment.id().segment,
            segments: 1,
        };
        let clock = ledger.time().reading();
        let (end, now) = (ledger.next_offset().0, clock.wall_ms);
        let policy = policy(&subscription.settings)?;
        let mut dispatcher = Dispatcher::new(
            policy,
            dispatcher_limits(limits),
            owner,
            restored,
            DispatcherStart { end, now_ms: now },
        );
        let is_stopped = segment.has_stopped_deliveries();
        let delivered = segment.delivered_runs(subscription.id);
        dispatcher.configure(DispatcherSettings {
            seeks_before: Some(segment.dispatchers().take_seeks(subscription.id)),
            topic: Some(&segment.topic().to_string()),
            is_barrier_open: segment
                .split()
                .is_some()
                .then(|| ledger.is_barrier_open(subscription.id)),
            delivered_before: Some(&delivered.before_load),
            due_index: Some(ledger.due_index()),
            prefetch_windows: Some(true),
            timer_gathering_us: u64::try_from(limits.timer_gathering.as_micros()).ok(),
            delivery_bound: delivered.bound,
            ..Default::default()
        });
        dispatcher.on_publish_clock(clock::publish_clock(clock));
        if is_stopped {
            dispatcher.stop();
        }
        dispatcher.on_rules(rules(
            &subscription.queue,
            &subscription.earlier_ttls,
            segment.id().segment,
            subscription.filters_on_demand(),
        ));
        dispatcher
            .on_cuts(list::cuts(ledger.role()).map(|cut| (cut.offset, cut.next_offset)).collect());
        look_at_runs(&mut dispatcher, ledger, subscription.id);
        seen.lock().idle_before = segment.take_idle_time(subscription.id);
        let (inbox, began) = (Inbox::default(), Instant::now());
        Ok(Self {
            members: Consumers::new(&ledger.handle_key(), ledger.client_epoch(), subscription.id),
            id: subscription.id,
            name: subscription.name.clone(),
            settings: subscription.settings.clone(),
            queue: subscription.queue.clone(),
            earlier_ttls: subscription.earlier_ttls.clone(),
            releases_delayed: segment.id().topic.is_scheduled_log()
                || subscription.is_of_delay_topic(),
            reads_uncommitted: isolation::reads_uncommitted(
                ledger,
                subscription.id,
                dispatcher.kind(),
            ),
            marks: Marks::of(&subscription.queue)?,
            dead_letters: DeadLetters::new(&segment, subscription),
            dispatcher,
            inflated: None,
            mode: Mode::default(),
            view_since: None,
            due_start: ledger.due_start(subscription.id),
            seen,
            traffic: segment.dispatchers().meter_deliveries(subscription.id),
            deleted: token,
            settings_updates,
            consumers_max: PolicyLimit::of_server(limits.consumers_max),
            throttle: DeliveryThrottle::default(),
            began,
            now: began,
            now_ms: now,
            passed_ms: 0,
            clock,
            lives: BTreeSet::new(),
            affinity: SegmentAffinity::default(),
            leavers: BTreeSet::new(),
            pulls: BTreeMap::new(),
            watchers: Watchers::default(),
            memory: shared.core.ownership.memory().charge(segment.topic().namespace().tenant()),
            timers: Timers::new(&shared, &segment, began),
            counts: Vec::new(),
            bound: BoundWriter::new(subscription, delivered.end()),
            splits: Splits::new(inbox.source(Source::Parent)),
            answers: BTreeMap::new(),
            commits: external::Commits::new(subscription),
            records: InFlight::new(inbox.source(Source::Records)),
            joins: InFlight::new(inbox.source(Source::Joins)),
            acks_ended: None,
            flush_at: None,
            flush_shift_ms: shared.core.random.below(1 << 48),
            reads: InFlight::new(inbox.source(Source::Reads)),
            copies: InFlight::new(inbox.source(Source::Copies)),
            retry_turns: None,
            inbox,
            reads_again: RetryTimer::default(),
            unreadable: None,
            records_again: RetryTimer::default(),
            cursor_due: began + CURSOR_EVERY,
            idle_since: None,
            is_resting: false,
            reported_failure: None,
            reported_ignored_delays: false,
            look_due: began,
            stuck: explain::StuckReport::default(),
            stopping: None,
            shared,
            segment,
        })
    }

    /// Runs until there is nothing to do, the segment or the subscription ends, or the broker stops. `leave` removes the
    /// dispatcher from the registry, unless a command still waits.
    pub(super) async fn run(
        mut self: Box<Self>,
        mut commands: mpsc::Receiver<DispatcherCommand>,
        leave: impl Fn(&mut mpsc::Receiver<DispatcherCommand>) -> bool,
    ) {
        let why = self.serve(&mut commands, leave).await;
        commands.close();
        if let Some(why) = why {
            self.end(&why);
            while let Ok(command) = commands.try_recv() {
                refuse(command, &why);
            }
        }
        self.segment.dispatchers().forget(self.id);
    }

    /// Serves until there is a reason to end; none: there is nothing to do.
    async fn serve(
        &mut self,
        commands: &mut mpsc::Receiver<DispatcherCommand>,
        leave: impl Fn(&mut mpsc::Receiver<DispatcherCommand>) -> bool,
    ) -> Option<Refusal> {
        Box::pin(self.read_inherited_keys()).await;
        let mut sources = self.sources(commands);
        self.take_limits();
        loop {
            if self.has_other_isolation() {
                return Some(Box::pin(self.wind_up(Over::OtherType)).await);
            }
            self.look_at_lives();
            self.retry_if_due();
            self.dispatcher.on_end(self.segment.ledger().next_offset().0);
            let decided_end = self.decided_end();
            self.dispatcher.transactions_mut().on_stable(decided_end);
            // Deleted messages that were read ahead are not delivered.
            self.dispatcher.on_cursor(self.segment.ledger().log_start().0);
            self.look_at_cursor();
            self.take_overdue();
            self.look_at_outcomes();
            if let Err(refusal) = self.check_rules() {
                return Some(refusal);
            }
            self.step();
            if self.has_been_idle() {
                if !self.is_resting {
                    Box::pin(self.forget_consumers(None)).await;
                }
                self.is_resting = is_always_on(&self.queue);
                if !self.is_resting && leave(sources.commands) {
                    return None;
                }
            }
            consume_budget().await; // a consumer that always has a frame must not keep the thread
            let event = poll_fn(|context| self.poll_event(&mut sources, context)).await;
            // Time may have passed while waiting for the event, so the dispatcher gets the current time first.
            self.tell_time();
            if let Some(over) = self.apply(event) {
                return Some(Box::pin(self.wind_up(over)).await);
            }
        }
    }

    /// Does the last work, and returns the reason that ends the remaining streams.
    async fn wind_up(&mut self, over: Over) -> Refusal {
        match over {
            Over::Ended(why) => why,
            // The next dispatcher starts from the cursor, so everything must be durable before it.
            Over::OtherType => {
                self.write_leases().await;
                let next = policy(&self.settings_updates.borrow().1).ok().map(|next| next.kind);
                self.segment.dispatchers().leave_seeks(self.id, self.dispatcher.seeks());
                self.forget_consumers(next).await;
                modes::other_type()
            }
            // As in a move, consumers get no time to finish: they come back with their claims, and all other clients would wait.
            Over::AskedToLeave(go_away) => {
                self.send_all_away(&go_away);
                self.write_leases().await;
                self.step();
                shutting_down()
            }
        }
    }

    /// Policies may settle messages without the dispatcher, so the cursor is checked from time to time.
    fn look_at_cursor(&mut self) {
        if !self.records.is_empty() || self.now < self.cursor_due {
            return;
        }
        self.cursor_due = self.now + CURSOR_EVERY;
        if let Some(next) = self.segment.ledger().mark_delete_next(self.id) {
            self.dispatcher.on_cursor(next.0);
        }
    }

    fn apply(&mut self, event: Event) -> Option<Over> {
        match event {
            Event::Woken => {}
            Event::Command(command) => self.command(command),
            Event::Done(done) => return self.done(done).err().map(Over::Ended),
            Event::Read(done) => return self.read_done(done).err().map(Over::Ended),
            Event::Frame(consumer, frame) => self.frame(consumer, frame),
            Event::Outbox(consumer) => self.look_at_outbox(consumer),
            Event::Settings => return self.take_settings(),
            Event::Limits => self.take_limits(),
            Event::Published(stored) => self.copies_stored(stored),
            Event::Parent(answer) => self.parent_answered(answer),
            Event::Over(over) => return Some(over),
        }
        None
    }

    fn retry_if_due(&mut self) {
        if self.reads_again.take_due(self.now) {
            self.unreadable = None;
            self.dispatcher.reads_mut().on_retry();
        }
        if self.records_again.take_due(self.now) {
            self.dispatcher.on_retry_records();
        }
    }

    fn take_settings(&mut self) -> Option<Over> {
        let (revision, settings, queue, filters_on_demand, earlier_ttls) =
            self.settings_updates.borrow().clone();
        if settings.r#type != self.settings.r#type {
            return Some(Over::OtherType);
        }
        if let Ok(policy) = policy(&settings) {
            self.dispatcher
                .configure(DispatcherSettings { policy: Some(policy), ..Default::default() });
        }
        self.dead_letters.settings(&settings, revision);
        self.settings = settings;
        self.take_rules(queue, earlier_ttls, filters_on_demand).err().map(Over::Ended)
    }

    fn take_limits(&mut self) {
        let set = *self.segment.limits().borrow();
        let consumers_max = set.consumers_max;
        self.dispatcher.limit_whole_batches(
            set.unacked_per_consumer_max.unwrap_or(u64::MAX),
            set.unacked_per_subscription_max.unwrap_or(u64::MAX),
        );
        let of_server = PolicyLimit::of_server(self.shared.core.config.limits.consumers_max);
        self.consumers_max = consumers_max.unwrap_or(of_server);
        let limit = usize::try_from(self.consumers_max.most).unwrap_or(usize::MAX);
        self.dispatcher
            .configure(DispatcherSettings { consumers_max: Some(limit), ..Default::default() });
        self.throttle = self.segment.rates().delivery(Some(self.id));
        self.dispatcher.on_rate_wait(self.throttle.wait_ms());
    }

    /// Carries out all actions of the dispatcher, and answers pulls.
    fn step(&mut self) {
        self.limit_timer_bytes();
        // Before the dispatcher's first step, so that a turn that only flushes needs no second one.
        if self.flush_at.take_if(|at| *at <= self.now).is_some() {
            self.dispatcher.flush();
        }
        loop {
            self.carry_out_all();
            self.flush_if_due();
            let served = self.members.streams().len() + self.pulls.len();
            self.answer_pulls();
            self.answer_waiters();
            self.let_leavers_go();
            // A consumer that has just left may have freed messages for the others.
            if self.members.streams().len() + self.pulls.len() == served {
                break;
            }
        }
        self.raise_bound();
        self.answer_children();
        self.ask_parent();
        self.send_floating();
        self.ask_hoarders_to_resume();
        self.count();
        if self.records.is_empty()
            && let Some(done) = self.stopping.take()
        {
            let _nobody_waits = done.send(());
        }
    }

    fn done(&mut self, done: Done) -> Result<(), Refusal> {
        match done {
            Done::Answer { to, result } => self.answer(to, result),
            Done::Committed { to, result, is_pending } => self.committed(to, result, is_pending),
            Done::Bound { bound, result } => self.bound_written(bound, result),
            Done::Ack(waited) => self.decide(*waited),
            Done::UpTo(waited) => self.decide_up_to(*waited),
            Done::Record { id, result } => {
                let txn = self.dispatcher.transactions().of_record(id);
                let outcome = match &result {
                    Ok(mark_delete) => Ok(mark_delete.0),
                    Err(SettleError::UnknownCursor) => return Err(deleted()),
                    Err(SettleError::Fenced | SettleError::Closed) => {
                        // The end of the segment also ends its streams, with a better reason.
                        let refusal = result.as_ref().map_err(storage_errors::of_settle);
                        if let (Some(to), Err(refusal)) = (self.answers.remove(&id), refusal) {
                            self.answer(to, Err(refusal));
                        }
                        return Ok(());
                    }
                    Err(SettleError::TxnNotOpen) => {
                        // The consumer learns of the revocations before the refusal.
                        self.dispatcher.transactions_mut().on_ack_record_refused(id);
                        self.carry_out_all();
                        Err(RecordFailed)
                    }
                    Err(_) => Err(RecordFailed),
                };
                self.dispatcher.on_recorded(id, outcome);
                // The dispatcher has ignored outcomes while an ack of their transaction, or a seek, was being recorded.
                if let Some(txn) = txn {
                    self.apply_outcomes(vec![txn]);
                }
                if result.is_err() || self.commits.is_of_group {
                    self.acks_ended = None;
                }
                let answer = result.map(|mark_delete| mark_delete.0);
                let answer = answer.map_err(|error| storage_errors::of_settle(&error));
                if answer.is_ok() {
                    self.records_again.worked();
                    look_at_runs(&mut self.dispatcher, self.segment.ledger(), self.id);
                }
                match (self.answers.remove(&id), answer) {
                    (Some(to), answer) => {
                        // The dispatcher repeats the record of a skip or a purge after a pause.
                        if answer.is_err() {
                            self.records_again.failed();
                        }
                        self.answer(to, answer);
                    }
                    (None, Ok(_)) => self.reported_failure = None,
                    (None, Err(refusal)) => self.own_record_failed(&refusal),
                }
            }
        }
        Ok(())
    }

    /// A record of the dispatcher itself failed; it is tried again after a pause.
    fn own_record_failed(&mut self, refusal: &Refusal) {
        self.records_again.failed();
        if self.reported_failure != Some(refusal.reason) {
            self.reported_failure = Some(refusal.reason);
            let id = self.segment.id();
            tracing::warn!(
                topic = %id.topic, segment = id.segment, subscription = %self.name, %refusal,
                "failed to write a dispatcher's cursor record; will retry"
            );
        }
    }

    /// The time of the next turn, unless an event comes first.
    fn next_time(&self) -> Instant {
        let time_ms =
            self.dispatcher.progress().next_time().map(|at| at.saturating_sub(self.now_ms));
        let rate_ms = self.dispatcher.progress().next_rate_ms().map(|wait| wait.min(RECHECK_MS));
        let wait_ms = time_ms.into_iter().chain(rate_ms).min();
        let mut next = self.now + wait_ms.map_or(SLEEP_MAX, Duration::from_millis).min(SLEEP_MAX);
        let mut at_latest = |at: Option<Instant>| next = at.map_or(next, |at| at.min(next));
        at_latest(self.pulls.values().map(|pull| pull.next(self.now)).min());
        at_latest(self.watchers.next_time());
        at_latest(self.lives.first().map(|(at, _)| *at));
        at_latest(self.affinity.next_time().map(|at| self.began + Duration::from_millis(at)));
        at_latest(self.waiters_due());
        at_latest(self.splits.next_time());
        at_latest(self.flush_at);
        at_latest(self.timers.next_time());
        at_latest(self.reads_again.due_at());
        at_latest(self.records_again.due_at());
        next
    }

    /// Whether the dispatcher has been idle for some time. Until then it keeps running, to serve consecutive calls.
    fn has_been_idle(&mut self) -> bool {
        if !self.is_deserted() || !self.dispatcher.progress().is_idle() {
            (self.idle_since, self.is_resting) = (None, false);
            return false;
        }
        *self.idle_since.get_or_insert(self.now) + IDLE_MAX <= self.now
            || self.commits.may_go_direct
    }

    fn is_deserted(&self) -> bool {
        self.members.is_empty()
            && self.pulls.is_empty()
            && self.answers.is_empty()
            && self.counts.is_empty()
            && !self.splits.has_children()
            && self.records.is_empty()
            && self.copies.is_empty()
            && self.joins.is_empty()
            && self.stopping.is_none()
    }

    async fn forget_consumers(&mut self, next: Option<DispatchKind>) {
        let written = durable::forget_consumers(self.segment.ledger(), self.id, next);
        let _at_worst_they_are_waited_for = timeout(STOP_MAX, written).await;
    }

    /// As [`Self::stop`], and waits until it is done.
    async fn write_leases(&mut self) {
        let (done, mut written) = oneshot::channel();
        self.stop(done);
        let write = async {
            while written.try_recv().is_err() {
                let Some(done) = self.records.oldest().await else { break };
                if self.done(done).is_err() {
                    break;
                }
                self.step();
            }
        };
        let _late = timeout(STOP_MAX, write).await;
    }

    /// Writes the exact lease table after every record in flight (L4), and the idle time.
    fn stop(&mut self, done: oneshot::Sender<()>) {
        if self.segment.is_moving() {
            for consumer in self.members.ids() {
                self.members.take_back_unsent(&mut self.dispatcher, consumer);
                self.ends(consumer, Ending::Moved);
            }
        }
        let leases = self.dispatcher.stop();
        self.carry_out_all();
        let leases = durable::exact_leases(leases, self.dispatcher.kind());
        for settlement in leases.into_iter().chain(self.idle_record()) {
            let settled = self.segment.ledger().settle(self.id, settlement);
            self.records.push(Box::pin(async move {
                let written = timeout(STOP_MAX, settled).await;
                let result = match written {
                    Ok(written) => written.map(|_| 0).map_err(|e| storage_errors::of_settle(&e)),
                    Err(_) => Ok(0),
                };
                Done::Answer { to: AnswerTo::Nobody, result }
            }));
        }
        self.stopping = Some(done);
    }
}

pub(super) fn dispatcher_limits(limits: &BrokerLimits) -> DispatcherLimits {
    DispatcherLimits {
        unacked_messages_max: limits.unacked_messages_max,
        unacked_per_consumer_max: limits.unacked_per_consumer_max,
        consumers_max: limits.consumers_max,
        read_ahead_bytes_max: limits.read_ahead_bytes_max,
        parked_messages_max: limits.delayed_messages_max,
        run_pause_ms: RUN_PAUSE_MS,
        dead_letters_max: limits.dead_letters_max,
        grace_ms: u64::try_from(limits.consumer_grace.as_millis()).unwrap_or(u64::MAX),
    }
}

/// Answers a command that no dispatcher will carry out.
pub(super) fn refuse(command: DispatcherCommand, why: &Refusal) {
    match command {
        DispatcherCommand::Attach(attach) => {
            attach.outbox.finish(Err(why.clone()));
            let _gone = attach.ended.send(Err(why.clone()));
        }
        DispatcherCommand::Settle(_, answer)
        | DispatcherCommand::SettleIn(_, answer)
        | DispatcherCommand::Seek(_, answer)
        | DispatcherCommand::Skip(_, answer)
        | DispatcherCommand::Unblock(_, answer)
        | DispatcherCommand::Purge(answer)
        | DispatcherCommand::SkipBarrier(answer)
        | DispatcherCommand::Commit(_, answer)
        | DispatcherCommand::Cancel(_, _, answer) => {
            let _gone = answer.send(Err(why.clone()));
        }
        DispatcherCommand::Pull(_, answer) => drop(answer.send(Err(why.clone()))),
        DispatcherCommand::Await(_, answer) => drop(answer.send(Err(why.clone()))),
        DispatcherCommand::CountWaiting(answer) => drop(answer.send(Err(why.clone()))),
        DispatcherCommand::AwaitCut(_, _, answer) => drop(answer.send(Err(why.clone()))),
        DispatcherCommand::Explain(answer) => drop(answer.send(Err(why.clone()))),
        DispatcherCommand::Inspect(_, _, answer) => drop(answer.send(Err(why.clone()))),
        DispatcherCommand::Delayed(_, answer) => drop(answer.send(Err(why.clone()))),
        DispatcherCommand::Stop(done) => drop(done.send(())),
        DispatcherCommand::Resume | DispatcherCommand::NoteUse => {}
    }
}

/// Tells the dispatcher how many runs the cursor has, and may have.
fn look_at_runs(dispatcher: &mut Dispatcher<Queued>, ledger: &ManagedLedger, id: SubscriptionId) {
    if let Some((pending, limit)) = ledger.cursor_runs(id) {
        dispatcher.configure(DispatcherSettings {
            pending_runs: Some(pending),
            holes_max: Some(limit),
            ..Default::default()
        });
    }
}
