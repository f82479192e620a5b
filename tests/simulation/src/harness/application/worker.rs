//! A worker: a consumer with a prefetch buffer and a pool of handlers, whose process is replaced whenever it ends.
//!
//! It speaks the protocol of the first release, with or without reports of starts and short deliveries, and relies on what the docs promise: it goes on with a key as soon as the broker
//! has answered a release. Settles leave one turn after their handler ended, so a crash loses the last ones.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use geminga_proto::v1::{
    Accept, Claim, Credit, Delivery, Extend, Leave, OffsetRange, OpenConsume, Reject, Release,
    Settle, Started, SubscriptionType, consume_frame::Frame, consume_reply::Reply, settle::Verb,
};
use tokio::time::sleep_until;
use tonic::Code;

use super::{
    Scene, TOPIC,
    events::{AppEvent, Exit, Outcome, WorkerEvent},
    plan::{FIXED_MS, SubscriptionPlan, WORKERS_MAX},
    stream::{self, Stream},
    subscription_name,
};
use crate::harness::coverage::Seen;

/// The pause before a stream is opened again.
const RECONNECT_MS: u64 = 200;
/// The longest sleep of a worker that has nothing to do.
const SLEEP_MS_MAX: u64 = 600_000;
/// The token of extensions. That of any other settle is the number of its delivery, from 1.
const EXTENSION: u64 = 0;
/// Added to the token of a start report.
const REPORT: u64 = 1 << 63;

/// Runs one process after the other, until the task is aborted.
pub(super) async fn run(scene: Arc<Scene>, subscription: usize, number: usize) {
    let plan = &scene.plan.subscriptions[subscription];
    let slot = super::FIRST_WORKER_SLOT + (subscription * WORKERS_MAX + number) as u64;
    let mut start_ms = plan.workers[number].start_ms;
    for generation in 0..=u64::MAX {
        scene.turn(slot, start_ms).await;
        let generation = if plan.stable_names { 0 } else { generation };
        let stops = &plan.workers[number].stops;
        let mut process = Process {
            scene: &scene,
            plan,
            subscription,
            number,
            slot,
            name: format!("worker-{number}-{generation}"),
            stop: stops.iter().copied().find(|(at_ms, _)| *at_ms > scene.now_ms()),
            connection: None,
            resumes: false,
            connect_ms: 0,
            extend_ms: 0,
            deliveries: 0,
            held: BTreeMap::new(),
            turn: None,
        };
        let exit = process.run().await;
        let prefetched = process.count(|state| state == State::Prefetched) > 0;
        let seen = match exit {
            Exit::Graceful => Seen::AppLeft,
            Exit::Killed => Seen::AppKilled,
            Exit::Crashed => Seen::AppCrashed,
        };
        scene.history.saw_if(prefetched, seen);
        process.record(WorkerEvent::Exited(exit));
        start_ms = scene.now_ms() + plan.restart_ms;
    }
}

struct Process<'a> {
    scene: &'a Scene,
    plan: &'a SubscriptionPlan,
    subscription: usize,
    number: usize,
    slot: u64,
    name: String,
    /// The next deploy.
    stop: Option<(u64, Exit)>,
    connection: Option<Connection>,
    /// Whether this process had a stream before.
    resumes: bool,
    connect_ms: u64,
    extend_ms: u64,
    deliveries: u64,
    /// By the number of the delivery.
    held: BTreeMap<u64, Held>,
    /// The delivery that is isolated, and the end of its isolation.
    turn: Option<(u64, u64)>,
}

struct Connection {
    stream: Stream,
    opened: bool,
    received: u64,
    credit: u64,
}

struct Held {
    offset: u64,
    message: u64,
    attempt: u32,
    handle: Bytes,
    state: State,
    /// The length of its isolation; 0: it has none, or none any more.
    isolation_ms: u64,
    report: Report,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Report {
    Needed,
    Sent,
    /// It is answered, or the message is no suspect.
    Done,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Prefetched,
    Running {
        until_ms: u64,
        outcome: Outcome,
    },
    /// The settle is still to be sent.
    Handled(Outcome),
    Settling(Outcome),
}

impl Held {
    fn ranges(&self) -> Vec<OffsetRange> {
        vec![OffsetRange { first: self.offset, last: self.offset }]
    }
}

impl Process<'_> {
    async fn run(&mut self) -> Exit {
        loop {
            let now_ms = self.scene.now_ms();
            self.read();
            if self.connection.is_none() && now_ms >= self.connect_ms {
                self.connect().await;
            }
            let handled = self.deliveries_where(|held| matches!(held.state, State::Handled(_)));
            if self.end_handlers(now_ms) {
                return Exit::Crashed;
            }
            let stop = self.stop.filter(|(at_ms, _)| *at_ms <= now_ms).map(|(_, exit)| exit);
            if stop != Some(Exit::Graceful) {
                self.begin_handlers(now_ms);
            }
            if stop == Some(Exit::Killed) {
                return Exit::Killed;
            }
            if self.is_open() {
                handled.into_iter().for_each(|delivery| self.settle(delivery));
                if stop.is_some() && self.count(|state| state != State::Prefetched) == 0 {
                    self.send(Frame::Leave(Leave {}));
                    self.scene.turn(self.slot, 0).await;
                    return Exit::Graceful;
                }
                self.extend(now_ms);
                self.grant_credit();
            }
            self.wait(now_ms).await;
        }
    }

    /// Waits for the first turn in which there is something to do.
    async fn wait(&mut self, now_ms: u64) {
        let of_messages = self.held.values().filter_map(|held| match held.state {
            State::Running { until_ms, .. } => Some(until_ms),
            State::Handled(_) if self.is_open() => Some(now_ms),
            _ => None,
        });
        let extends = self.plan.extends && self.is_open() && !self.held.is_empty();
        let others = [
            self.stop.map(|(at_ms, _)| at_ms).filter(|at_ms| *at_ms > now_ms),
            extends.then_some(self.extend_ms),
            self.turn.map(|(_, until_ms)| until_ms).filter(|until_ms| *until_ms > now_ms),
            self.connection.is_none().then_some(self.connect_ms),
        ];
        let next_ms = of_messages.chain(others.into_iter().flatten()).min();
        let next = self.scene.next_turn(self.slot, next_ms.unwrap_or(now_ms + SLEEP_MS_MAX));
        let Some(connection) = &mut self.connection else { return sleep_until(next).await };
        tokio::select! {
            biased;
            () = sleep_until(next) => {}
            () = connection.stream.readable() => self.scene.turn(self.slot, 0).await,
        }
    }

    async fn connect(&mut self) {
        let claim = |held: &Held| Claim { handle: held.handle.clone(), ranges: held.ranges() };
        let open = OpenConsume {
            topic: TOPIC.to_owned(),
            subscription: subscription_name(self.subscription),
            consumer_name: self.name.clone(),
            claims: self.held.values().map(claim).collect(),
            resumes: self.resumes,
            reports_starts: self.plan.reports_starts,
            short_deliveries: self.slot.is_multiple_of(2),
            ..OpenConsume::default()
        };
        self.connect_ms = self.scene.now_ms() + RECONNECT_MS;
        let Some(services) = self.scene.services() else { return };
        let stream = Stream::open(services, open).await.ok();
        self.connection =
            stream.map(|stream| Connection { stream, opened: false, received: 0, credit: 0 });
    }

    /// Takes in all replies that have arrived.
    fn read(&mut self) {
        while let Some(reply) = self.connection.as_mut().and_then(|known| known.stream.take()) {
            match reply {
                Ok(Reply::Opened(opened)) => self.opened(&opened.granted),
                Ok(Reply::Delivery(delivery)) => self.receive(&delivery),
                Ok(Reply::Revoked(revoked)) => {
                    let offsets: Vec<u64> = stream::offsets(&revoked.ranges).collect();
                    let lost = self.deliveries_where(|held| {
                        held.handle == revoked.handle && offsets.contains(&held.offset)
                    });
                    self.scene.history.saw_if(!lost.is_empty(), Seen::AppRevoked);
                    lost.into_iter().for_each(|delivery| self.give_up(delivery));
                }
                Ok(Reply::Settled(settled)) if settled.token >= REPORT => {
                    if let Some(held) = self.held.get_mut(&(settled.token - REPORT)) {
                        held.report = Report::Done;
                    }
                }
                Ok(Reply::Settled(settled)) => {
                    if self.held.remove(&settled.token).is_some() {
                        self.record(WorkerEvent::Confirmed { delivery: settled.token });
                    }
                }
                Ok(Reply::SettleRefused(refused)) => self.give_up(refused.token % REPORT),
                Ok(Reply::GoAway(_)) => self.disconnect(),
                Ok(_) => {}
                Err(status) => {
                    if status.code() == Code::Internal {
                        self.scene.history.fail("panic", format!("a stream ended with {status}"));
                    }
                    self.disconnect();
                }
            }
        }
    }

    /// The stream is open: the worker keeps the messages whose claims were granted.
    fn opened(&mut self, granted: &[Claim]) {
        let mut handles = BTreeMap::new();
        for claim in granted {
            handles.extend(stream::offsets(&claim.ranges).map(|offset| (offset, &claim.handle)));
        }
        for delivery in self.deliveries_where(|held| !handles.contains_key(&held.offset)) {
            self.give_up(delivery);
        }
        for held in self.held.values_mut() {
            held.handle = handles[&held.offset].clone();
            if held.report == Report::Sent {
                held.report = Report::Needed;
            }
            if let State::Settling(outcome) = held.state {
                held.state = State::Handled(outcome);
            }
        }
        self.scene.history.saw_if(!self.held.is_empty(), Seen::AppResumed);
        self.connection.as_mut().expect("it has answered").opened = true;
        (self.resumes, self.extend_ms) = (true, 0);
        self.record(WorkerEvent::Connected);
    }

    fn disconnect(&mut self) {
        if self.connection.take().is_some_and(|connection| connection.opened) {
            self.record(WorkerEvent::Disconnected);
        }
        self.connect_ms = self.scene.now_ms() + RECONNECT_MS;
    }

    fn receive(&mut self, delivery: &Delivery) {
        for (offset, message) in stream::messages(delivery) {
            self.deliveries += 1;
            self.connection.as_mut().expect("it has delivered").received += 1;
            let (attempt, handle) = (delivery.attempt, delivery.handle.clone());
            let (state, isolation_ms) = (State::Prefetched, delivery.isolation_ms.into());
            let report = if delivery.suspect { Report::Needed } else { Report::Done };
            let held = Held { offset, message, attempt, handle, state, isolation_ms, report };
            self.held.insert(self.deliveries, held);
            self.record(WorkerEvent::Received { delivery: self.deliveries, message, attempt });
        }
    }

    /// The message is no longer this worker's. A handler that has it is cancelled.
    fn give_up(&mut self, delivery: u64) {
        if self.held.remove(&delivery).is_some() {
            self.record(WorkerEvent::TakenBack { delivery });
        }
    }

    /// Ends the handlers whose time is over. True if one of them has crashed the process.
    fn end_handlers(&mut self, now_ms: u64) -> bool {
        for delivery in self.deliveries_where(|held| held.state != State::Prefetched) {
            let held = self.held.get_mut(&delivery).expect("it is held");
            if let State::Running { until_ms, outcome } = held.state
                && until_ms <= now_ms
            {
                held.state = State::Handled(outcome);
                self.record(WorkerEvent::Ended { delivery, outcome });
                if outcome == Outcome::Crash {
                    return true;
                }
            }
        }
        false
    }

    /// Gives prefetched messages to free handlers. On key-shared a key is with one handler at a time.
    fn begin_handlers(&mut self, now_ms: u64) {
        if let Some((delivery, _)) = self.turn.take_if(|(delivery, until_ms)| {
            *until_ms <= now_ms || !self.held.contains_key(delivery)
        }) && let Some(held) = self.held.get_mut(&delivery)
        {
            held.isolation_ms = 0;
        }
        let running = self.count(|state| matches!(state, State::Running { .. }));
        let mut free = self.plan.handlers - running;
        let mut busy_keys = Vec::new();
        for delivery in self.deliveries_where(|_| true) {
            if free == 0 {
                break;
            }
            let Held { message, attempt, state, .. } = self.held[&delivery];
            let key = self.scene.keys[message as usize];
            let waits = self.plan.kind == SubscriptionType::KeyShared && busy_keys.contains(&key);
            let has_turn = self.turn.is_none_or(|(isolated, _)| isolated == delivery);
            if state == State::Prefetched && !waits && has_turn {
                if !self.is_admitted(delivery, now_ms) {
                    break;
                }
                let (takes_ms, outcome) = (self.plan.troubles.get(&message))
                    .filter(|trouble| now_ms < FIXED_MS && attempt <= trouble.attempts)
                    .map_or((self.plan.work_ms, Outcome::Accept), |t| (t.takes_ms, t.outcome));
                self.held.get_mut(&delivery).expect("it is held").state =
                    State::Running { until_ms: now_ms + takes_ms, outcome };
                self.record(WorkerEvent::Began { delivery });
                free -= 1;
            }
            if !matches!(state, State::Handled(Outcome::Accept) | State::Settling(Outcome::Accept))
            {
                busy_keys.push(key);
            }
        }
    }

    /// Whether a handler may get the message now. A suspect is reported first; if it is isolated, once no handler runs.
    fn is_admitted(&mut self, delivery: u64, now_ms: u64) -> bool {
        let Held { isolation_ms, report, .. } = self.held[&delivery];
        let isolated = isolation_ms > 0;
        let is_busy = self.count(|state| matches!(state, State::Running { .. })) > 0;
        if isolated && (self.turn.is_none() || !is_busy) {
            self.turn = Some((delivery, now_ms + isolation_ms));
        }
        if report == Report::Needed && self.is_open() && !(isolated && is_busy) {
            let held = self.held.get_mut(&delivery).expect("it is held");
            held.report = Report::Sent;
            let started = Started { ranges: held.ranges(), handle: held.handle.clone(), isolated };
            let verb = Some(Verb::Started(started));
            self.send(Frame::Settle(Settle {
                token: REPORT + delivery,
                verb,
                ..Settle::default()
            }));
            self.record(WorkerEvent::Reported { delivery });
            self.scene.history.saw_if(isolated, Seen::AppIsolated);
        }
        report == Report::Done
    }

    fn settle(&mut self, delivery: u64) {
        let held = self.held.get_mut(&delivery).expect("it is held");
        let State::Handled(outcome) = held.state else { return };
        held.state = State::Settling(outcome);
        let (ranges, handle) = (held.ranges(), held.handle.clone());
        let verb = match outcome {
            Outcome::Accept => Verb::Accept(Accept { ranges, handle }),
            Outcome::Release { delay_ms } => Verb::Release(Release {
                ranges,
                handle,
                delay_ms,
                counts: true,
                ..Release::default()
            }),
            Outcome::Reject => {
                Verb::Reject(Reject { ranges, handle, reason: "the handler refuses".to_owned() })
            }
            Outcome::Crash => unreachable!("a crashed process settles nothing"),
        };
        // Every second worker does not wait for its accepts, so the broker holds their records back.
        let unawaited = (self.subscription + self.number).is_multiple_of(2);
        self.send(Frame::Settle(Settle {
            token: delivery,
            unawaited,
            verb: Some(verb),
            txn: String::new(),
        }));
    }

    /// Extends all leases, three times in each lease time.
    fn extend(&mut self, now_ms: u64) {
        if !self.plan.extends || now_ms < self.extend_ms {
            return;
        }
        self.extend_ms = now_ms + self.plan.lease_ms / 3;
        // One by one: a release on its way may take some back, and a settle is refused as a whole.
        for held in self.held.values().filter(|held| !matches!(held.state, State::Settling(_))) {
            let extend = Extend { ranges: held.ranges(), handle: held.handle.clone(), lease_ms: 0 };
            self.send(Frame::Settle(Settle {
                token: EXTENSION,
                unawaited: false,
                txn: String::new(),
                verb: Some(Verb::Extend(extend)),
            }));
        }
    }

    /// Asks for as many messages as fit in the prefetch buffer.
    fn grant_credit(&mut self) {
        let prefetched = self.count(|state| state == State::Prefetched) as u64;
        let Some(connection) = &mut self.connection else { return };
        let messages = connection.received + self.plan.prefetch.saturating_sub(prefetched);
        if messages > connection.credit {
            connection.credit = messages;
            connection.stream.send(Frame::Credit(Credit { messages, bytes: 1 << 40 }));
        }
    }

    fn is_open(&self) -> bool {
        self.connection.as_ref().is_some_and(|connection| connection.opened)
    }

    fn send(&self, frame: Frame) {
        if let Some(connection) = &self.connection {
            connection.stream.send(frame);
        }
    }

    fn deliveries_where(&self, wanted: impl Fn(&Held) -> bool) -> Vec<u64> {
        self.held.iter().filter(|(_, held)| wanted(held)).map(|(delivery, _)| *delivery).collect()
    }

    fn count(&self, wanted: impl Fn(State) -> bool) -> usize {
        self.held.values().filter(|held| wanted(held.state)).count()
    }

    fn record(&self, event: WorkerEvent) {
        self.scene.record(AppEvent::Worker(self.subscription, self.number, event));
    }
}
