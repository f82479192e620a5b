//! Checks what the users of a topic expect, from what they see. It knows the documented rules, and nothing of the dispatcher.
//!
//! | name | expectation |
//! |---|---|
//! | `innocent` | a message is a dead letter only if its handler rejected it, or failed on it `attempts_max` times |
//! | `poison` | a message that always fails becomes one dead letter, after a bounded number of tries |
//! | `isolation` | a subscription gets a message again only after its own failure, seek or replay; a table never does |
//! | `due` | no message comes early, and a due message waits only for a worker or for its key |
//! | `release` | a release on key-shared takes back the later messages of its key |
//! | `key order` | on key-shared no message is overtaken by one of its key that was sent after it was due |
//! | `spread` | no worker of a shared subscription is idle while another one has prefetched a backlog |
//! | `lost` | in the end every message was handled, is a dead letter, has expired or was skipped by a seek |
//! | `filter`, `expiry` | no message is delivered that the filter does not match, or whose TTL has run out |
//! | `priority` | no message is delivered for the first time while one of a higher priority waits |
//! | `length` | no more messages wait than the length limit allows |

#[path = "application_queues.rs"]
mod queues;

use std::collections::{BTreeMap, BTreeSet};

use geminga_proto::v1::SubscriptionType;

use super::{Verdict, must};
use crate::harness::application::{
    TICK_MS,
    events::{AppEvent, Exit, Outcome, Terms, WorkerEvent, region},
};

/// The time for which a message may wait although nothing blocks it.
const TIMEOUT_MS: u64 = 3_000;
/// The time that a lost consumer has to come back.
const GRACE_MS: u64 = 5_000;
/// Prefetched work of this length is a backlog.
const BACKLOG_MS: u64 = 15_000;
/// A consumer that acks nothing for this long may be collecting a batch, so the broker gives it more (L8).
const SILENCE_MS: u64 = 1_000;
/// Crashes beyond `attempts_max` that the broker may need to find the poison message among the prefetched ones.
const SEARCH_CRASHES_MAX: u32 = 20;
/// The same for workers that report starts. One is for a restart of the broker.
const REPORTED_CRASHES_MAX: u32 = 5;
/// A message that becomes due has its place in its key after this time.
const PLACE_MS: u64 = 1_000;

#[derive(Default)]
pub(crate) struct ApplicationChecks {
    /// The key of each stored message.
    keys: BTreeMap<u64, Option<u64>>,
    subscriptions: Vec<Subscription>,
}

struct Subscription {
    number: usize,
    terms: Terms,
    messages: BTreeMap<u64, Message>,
    workers: BTreeMap<usize, Worker>,
    /// Dead letters that no replay has reached, and those that one may have reached.
    letters: Vec<u64>,
    replayed_letters: Vec<u64>,
    is_replaying: bool,
    /// The broker has restarted, and the grace period begins when a worker starts the dispatcher.
    awaits_grace: bool,
    /// By key: the last accepted message that has neither a delay nor a replay, and when it was sent.
    accepted: BTreeMap<u64, (u64, u64)>,
    sought_ms: Option<u64>,
    /// Until then the broker may wait for a lost worker.
    calm_ms: u64,
    /// The inspections in a row that found more messages waiting than the length limit allows.
    long_inspections: u32,
}

/// A message, as one subscription knows it.
#[derive(Debug, Default)]
struct Message {
    offset: u64,
    key: Option<u64>,
    sent_ms: u64,
    /// 0 if it has no delay, or the type of subscription ignores delays.
    due_ms: u64,
    /// When it was sent, became due or was replayed: its place in its key, and the start of its age.
    place_ms: u64,
    /// It need not be delivered before this time, after a failure or a seek.
    retry_ms: u64,
    /// It was lost alone, so it comes again after pauses of random length (L7).
    is_on_trial: bool,
    /// The number of further times that it may be accepted or dead-lettered.
    open: u32,
    /// Whether a handler still has to get it.
    owed: bool,
    replays: u32,
    /// Handlers that failed on it or were interrupted, and those that rejected it. A dead letter uses them up.
    failures: u32,
    rejects: u32,
    /// Crashes of other handlers after its start was reported. They count too, but only together with a failure of its own.
    started_in_crashes: u32,
    /// Since the last seek.
    releases: u32,
    crashes: u32,
    queued: queues::Queued,
}

#[derive(Default)]
struct Worker {
    is_connected: bool,
    /// When it last connected, got work after having none, or let go of a message.
    active_ms: u64,
    held: BTreeMap<u64, Held>,
}

#[derive(Debug, Default)]
struct Held {
    message: u64,
    /// It came while the worker had acked nothing for a while.
    came_in_silence: bool,
    /// A handler has it, or its start was reported.
    has_begun: bool,
    is_reported: bool,
    outcome: Option<Outcome>,
    /// The deliveries of its key that the worker had prefetched when the handler released it.
    followers: Vec<u64>,
}

impl ApplicationChecks {
    pub(super) fn observe(&mut self, now_ms: u64, event: &AppEvent) -> Verdict {
        let all = &mut self.subscriptions;
        match *event {
            AppEvent::Subscribed(terms) => all.push(Subscription::new(all.len(), terms)),
            AppEvent::Sent { message, offset, key, due_ms } => {
                self.keys.insert(message, key);
                all.iter_mut().for_each(|one| one.sent(now_ms, message, (offset, key, due_ms)));
            }
            AppEvent::Marked { message, marks } => {
                all.iter_mut().for_each(|one| one.marked(message, marks));
            }
            AppEvent::Waiting { subscription, messages } => {
                return all[subscription].waiting(messages);
            }
            AppEvent::Worker(subscription, worker, event) => {
                return all[subscription].of_worker(now_ms, worker, event);
            }
            AppEvent::Dead { subscription, message } => {
                return all[subscription].dead(now_ms, message);
            }
            AppEvent::Sought { subscription, offset } => all[subscription].sought(now_ms, offset),
            AppEvent::ReplayBegun { subscription } => all[subscription].replay_begun(),
            AppEvent::ReplayEnded { subscription, whole } => {
                all[subscription].replay_ended(now_ms, whole);
            }
            AppEvent::BrokerRestarted => all.iter_mut().for_each(|one| {
                one.awaits_grace = true;
                one.disturbed(now_ms);
            }),
            AppEvent::Inspected => return all.iter().try_for_each(|one| one.inspect(now_ms)),
            AppEvent::Drained => return all.iter().try_for_each(|one| one.drained(now_ms)),
            AppEvent::TableRead { ref messages } => return self.table(messages),
        }
        Ok(())
    }

    /// A table has the last message of each key, whatever was done on the subscriptions.
    fn table(&self, read: &[u64]) -> Verdict {
        let table = |messages: &mut dyn Iterator<Item = &u64>| -> BTreeMap<u64, u64> {
            messages.filter_map(|message| Some(((*self.keys.get(message)?)?, *message))).collect()
        };
        let (found, expected) = (table(&mut read.iter()), table(&mut self.keys.keys()));
        must!("isolation", found == expected, "a table has {found:?} instead of {expected:?}");
        Ok(())
    }
}

impl Subscription {
    fn new(number: usize, terms: Terms) -> Self {
        Self {
            number,
            terms,
            awaits_grace: false,
            messages: BTreeMap::new(),
            workers: BTreeMap::new(),
            letters: Vec::new(),
            replayed_letters: Vec::new(),
            is_replaying: false,
            accepted: BTreeMap::new(),
            sought_ms: None,
            calm_ms: 0,
            long_inspections: 0,
        }
    }

    fn is_in_order(&self) -> bool {
        matches!(self.terms.kind, SubscriptionType::Exclusive | SubscriptionType::Failover)
    }

    fn message(&mut self, number: u64) -> &mut Message {
        self.messages.entry(number).or_default()
    }

    fn sent(&mut self, now_ms: u64, number: u64, (offset, key, due_ms): (u64, Option<u64>, u64)) {
        let (queued, is_wanted) = (queues::Queued::new(now_ms.max(due_ms)), self.wants(number));
        let due_ms = if self.is_in_order() { 0 } else { due_ms };
        *self.message(number) = Message {
            offset,
            key,
            sent_ms: now_ms,
            due_ms,
            place_ms: now_ms.max(due_ms),
            open: u32::from(is_wanted),
            owed: is_wanted,
            queued,
            ..Message::default()
        };
        self.grew();
    }

    /// Whether something seen now may have happened before the last seek, since it is seen up to `lag_ms` late.
    fn may_precede_seek(&self, now_ms: u64, lag_ms: u64) -> bool {
        self.sought_ms.is_some_and(|sought_ms| now_ms <= sought_ms + lag_ms)
    }

    fn disturbed(&mut self, now_ms: u64) {
        self.calm_ms = now_ms + GRACE_MS + self.terms.backoff_ms_max;
        self.messages.values_mut().for_each(|message| message.queued.is_fresh = false);
    }

    fn of_worker(&mut self, now_ms: u64, number: usize, event: WorkerEvent) -> Verdict {
        let worker = self.workers.entry(number).or_default();
        match event {
            WorkerEvent::Connected => {
                (worker.is_connected, worker.active_ms) = (true, now_ms);
                if std::mem::take(&mut self.awaits_grace) {
                    self.disturbed(now_ms);
                }
            }
            WorkerEvent::Disconnected => worker.is_connected = false,
            WorkerEvent::Received { delivery, message, attempt } => {
                if worker.held.is_empty() {
                    worker.active_ms = now_ms;
                }
                let came_in_silence = now_ms + TICK_MS >= worker.active_ms + SILENCE_MS;
                worker.held.insert(delivery, Held { message, came_in_silence, ..Held::default() });
                return self.received(now_ms, message, attempt);
            }
            WorkerEvent::Reported { delivery } => {
                let held = worker.held(delivery);
                (held.has_begun, held.is_reported) = (true, true);
            }
            WorkerEvent::Began { delivery } => worker.held(delivery).has_begun = true,
            WorkerEvent::Ended { delivery, outcome } => {
                return self.ended(number, delivery, outcome);
            }
            WorkerEvent::Confirmed { delivery } => return self.confirmed(now_ms, number, delivery),
            WorkerEvent::TakenBack { delivery } => {
                let held = worker.let_go(now_ms, delivery);
                self.comes_again(now_ms, &held, true);
            }
            WorkerEvent::Exited(exit) => {
                let held = std::mem::take(&mut worker.held);
                self.workers.remove(&number);
                // The messages beside a poison message are not to blame for the crash.
                held.values().for_each(|held| self.comes_again(now_ms, held, exit == Exit::Killed));
                self.allow_trial(&held);
                self.disturbed(now_ms);
            }
        }
        Ok(())
    }

    /// A worker has ended with these messages. If the broker may have seen only one of them held, that one is on trial.
    fn allow_trial(&mut self, held: &BTreeMap<u64, Held>) {
        let is_open = |held: &Held| matches!(held.outcome, None | Some(Outcome::Crash));
        let open = held.values().filter(|held| is_open(held)).count();
        for held in held.values().filter(|held| open == usize::from(is_open(held))) {
            self.message(held.message).is_on_trial =
                self.terms.attempts_max > 0 && !self.terms.reports_starts;
        }
    }

    fn received(&mut self, now_ms: u64, number: u64, attempt: u32) -> Verdict {
        self.may_deliver(now_ms, number)?;
        let subscription = self.number;
        let may_be_old = self.may_precede_seek(now_ms, TICK_MS) || self.is_replaying;
        let message = self.message(number);
        must!(
            "isolation",
            message.open > 0 || may_be_old,
            "subscription {subscription} gets message {number} as attempt {attempt}, though it was done with it"
        );
        let due_ms = message.due_ms;
        // A length limit also removes delayed messages, and a replay has no delay.
        must!(
            "due",
            now_ms >= due_ms || message.replays > 0,
            "subscription {subscription} gets message {number} before it is due at {due_ms}"
        );
        Ok(())
    }

    fn ended(&mut self, worker: usize, delivery: u64, outcome: Outcome) -> Verdict {
        let (subscription, terms) = (self.number, self.terms);
        let worker = self.workers.entry(worker).or_default();
        let number = worker.held(delivery).message;
        worker.held(delivery).outcome = Some(outcome);
        let key = self.messages[&number].key;
        if terms.kind == SubscriptionType::KeyShared && key.is_some() {
            let later = worker.held.range(delivery + 1..);
            let later = later.filter(|(_, held)| self.messages[&held.message].key == key);
            worker.held(delivery).followers = later.map(|(delivery, _)| *delivery).collect();
        }
        let message = self.message(number);
        match outcome {
            Outcome::Accept => message.owed = false,
            Outcome::Reject => message.rejects += 1,
            Outcome::Release { .. } => message.failures += 1,
            Outcome::Crash => {
                message.failures += 1;
                message.crashes += 1;
            }
        }
        let crashes = message.crashes;
        let search = if terms.reports_starts { REPORTED_CRASHES_MAX } else { SEARCH_CRASHES_MAX };
        must!(
            "poison",
            terms.attempts_max == 0
                || crashes <= (terms.attempts_max + search) * (1 + message.replays),
            "message {number} has crashed {crashes} workers of subscription {subscription}"
        );
        Ok(())
    }

    fn confirmed(&mut self, now_ms: u64, worker: usize, delivery: u64) -> Verdict {
        let (subscription, attempts_max) = (self.number, self.terms.attempts_max);
        let is_old = self.may_precede_seek(now_ms, TICK_MS);
        let worker = self.workers.entry(worker).or_default();
        let held = worker.let_go(now_ms, delivery);
        let number = held.message;
        match held.outcome {
            Some(Outcome::Accept) if !is_old => self.accepted(number),
            Some(Outcome::Release { .. }) if !is_old => {
                let kept = held.followers.iter().filter_map(|later| worker.held.get(later));
                let kept: Vec<u64> = kept.map(|later| later.message).collect();
                must!(
                    "release",
                    kept.is_empty(),
                    "subscription {subscription} released message {number}, and the worker keeps {kept:?} of its key"
                );
                self.comes_again(now_ms, &held, false);
                let message = self.message(number);
                message.releases += 1;
                let releases = message.releases;
                must!(
                    "poison",
                    attempts_max == 0 || releases <= attempts_max * (1 + message.replays),
                    "subscription {subscription} has released message {number} {releases} times"
                );
                Ok(())
            }
            _ => {
                self.comes_again(now_ms, &held, false);
                Ok(())
            }
        }
    }

    fn accepted(&mut self, number: u64) -> Verdict {
        let (subscription, kind) = (self.number, self.terms.kind);
        let message = self.messages.entry(number).or_default();
        message.open = message.open.saturating_sub(1);
        let Some(key) = message.key.filter(|_| kind == SubscriptionType::KeyShared) else {
            return Ok(());
        };
        let is_plain = message.due_ms == 0 && message.replays == 0;
        // A seek brings a message and its replayed copies back, and the worker cannot tell them apart.
        let is_ambiguous = message.replays > 0 && (self.sought_ms.is_some() || self.is_replaying);
        if let Some((last, sent_ms)) = self.accepted.get(&key).filter(|_| !is_ambiguous) {
            must!(
                "key order",
                if is_plain { *last < number } else { *sent_ms <= message.place_ms + PLACE_MS },
                "subscription {subscription} accepts message {number} after message {last} of its key"
            );
        }
        if is_plain {
            self.accepted.insert(key, (number, message.sent_ms));
        }
        Ok(())
    }

    /// A worker has let go of a message that is not accepted. `interrupts`: a handler that had begun has not come to its end.
    fn comes_again(&mut self, now_ms: u64, held: &Held, interrupts: bool) {
        let pause_ms = match held.outcome {
            Some(Outcome::Release { delay_ms: Some(delay_ms) }) => delay_ms,
            _ => 0,
        };
        let pause_ms = pause_ms.max(self.terms.backoff_ms_max);
        let is_counted = matches!(held.outcome, Some(Outcome::Release { .. } | Outcome::Crash));
        let message = self.message(held.message);
        message.retry_ms = now_ms + pause_ms;
        message.failures += u32::from(interrupts && held.has_begun && !is_counted);
        message.started_in_crashes += u32::from(!interrupts && held.is_reported && !is_counted);
    }

    fn dead(&mut self, now_ms: u64, number: u64) -> Verdict {
        let (subscription, attempts_max) = (self.number, self.terms.attempts_max);
        let is_old = self.may_precede_seek(now_ms, TIMEOUT_MS) || self.is_replaying;
        let is_removed = |message: &Message| self.may_be_removed(message, now_ms);
        let needs_no_failure =
            self.terms.rules.dead_letters && self.messages.get(&number).is_some_and(is_removed);
        let message = self.message(number);
        let failures = message.failures;
        if needs_no_failure {
            // Its failures stay: they may explain a later dead letter.
        } else if message.rejects > 0 {
            message.rejects -= 1;
        } else {
            must!(
                "innocent",
                attempts_max > 0
                    && failures > 0
                    && failures + message.started_in_crashes >= attempts_max,
                "message {number} is a dead letter of subscription {subscription} after {failures} failures of its handler; {attempts_max} attempts are allowed"
            );
            message.failures = failures.saturating_sub(attempts_max);
        }
        must!(
            "poison",
            message.open > 0 || is_old,
            "message {number} is a dead letter of subscription {subscription}, which was done with it"
        );
        message.open -= u32::from(!is_old);
        message.owed = false;
        self.letters.push(number);
        if self.is_replaying {
            // The replay may have reached it already.
            self.message(number).open += 1;
            self.message(number).replays += 1;
            self.grew();
        }
        Ok(())
    }

    fn sought(&mut self, now_ms: u64, offset: u64) {
        let unwanted = self.terms.rules.without_region;
        for (number, message) in &mut self.messages {
            message.owed = message.offset >= offset && unwanted != Some(region(*number));
            message.queued.is_fresh = false;
            message.open = u32::from(message.owed) + message.replays;
            message.place_ms = message.sent_ms.max(message.due_ms);
            (message.retry_ms, message.releases, message.crashes) = (now_ms, 0, 0);
        }
        self.accepted.clear();
        self.sought_ms = Some(now_ms);
        self.grew();
    }

    fn replay_begun(&mut self) {
        self.is_replaying = true;
        for number in std::mem::take(&mut self.letters) {
            let message = self.message(number);
            (message.open, message.replays) = (message.open + 1, message.replays + 1);
            message.owed = true;
            message.queued.is_fresh = false;
            self.replayed_letters.push(number);
        }
        self.grew();
    }

    fn replay_ended(&mut self, now_ms: u64, whole: bool) {
        self.is_replaying = false;
        for number in std::mem::take(&mut self.replayed_letters) {
            let message = self.message(number);
            message.place_ms = now_ms;
            message.owed &= whole;
            if !whole {
                // It may come now, with the next replay, or never.
                message.place_ms = u64::MAX / 2;
            }
        }
    }

    /// The messages that a handler must get, and that cannot have expired.
    fn owed(&self, now_ms: u64) -> impl Iterator<Item = (&u64, &Message)> {
        let lives_ms = self.terms.expires_ms.unwrap_or(u64::MAX);
        self.messages.iter().filter(move |(_, message)| {
            message.owed && now_ms < message.place_ms.saturating_add(lives_ms)
        })
    }

    fn inspect(&self, now_ms: u64) -> Verdict {
        self.none_was_overtaken(now_ms)?;
        let all_connected = self.workers.values().all(|worker| worker.is_connected);
        if now_ms < self.calm_ms + TIMEOUT_MS || !all_connected {
            return Ok(());
        }
        let is_idle =
            |worker: &&Worker| worker.held.is_empty() && worker.active_ms + TIMEOUT_MS <= now_ms;
        let idle = self.workers.values().filter(is_idle).count();
        // On the other types only the broker knows which worker a message is for.
        let is_shared = self.terms.kind == SubscriptionType::Shared;
        if idle == 0 || !is_shared && idle < self.workers.len() {
            return Ok(());
        }
        self.none_prefetched_a_backlog()?;
        self.none_waits(now_ms)
    }

    fn none_prefetched_a_backlog(&self) -> Verdict {
        for (number, worker) in &self.workers {
            let counts = |held: &&Held| !held.has_begun && !held.came_in_silence;
            let prefetched = worker.held.values().filter(counts).count() as u64;
            must!(
                "spread",
                prefetched * self.terms.interval_ms < BACKLOG_MS,
                "a worker of subscription {} is idle, while worker {number} has prefetched {prefetched} messages",
                self.number
            );
        }
        Ok(())
    }

    fn none_waits(&self, now_ms: u64) -> Verdict {
        let held = self.workers.values().flat_map(|worker| worker.held.values());
        let held: BTreeSet<u64> = held.map(|held| held.message).collect();
        let is_recent = |at_ms: u64| at_ms + TIMEOUT_MS > now_ms;
        let may_pause = |message: &Message| message.owed && message.is_on_trial;
        let is_retried = |message: &&Message| is_recent(message.retry_ms) || may_pause(message);
        let retried: Vec<&Message> = self.messages.values().filter(is_retried).collect();
        for (number, message) in self.owed(now_ms) {
            let is_behind = |other: &&Message| match self.terms.kind {
                SubscriptionType::Shared => false,
                SubscriptionType::KeyShared => other.key == message.key,
                _ => true,
            };
            must!(
                "due",
                held.contains(number)
                    || self.may_be_removed(message, now_ms)
                    || is_recent(message.place_ms.max(message.retry_ms))
                    || may_pause(message)
                    || retried.iter().any(is_behind),
                "message {number} waits, though a worker of subscription {} is idle: {message:?}",
                self.number
            );
        }
        Ok(())
    }

    fn drained(&self, now_ms: u64) -> Verdict {
        let is_dropped = |message: &Message| {
            !self.terms.rules.dead_letters && self.may_be_removed(message, now_ms)
        };
        let lost = self.owed(now_ms).filter(|(_, message)| !is_dropped(message));
        let lost: Vec<u64> = lost.map(|(number, _)| *number).collect();
        must!("lost", lost.is_empty(), "subscription {} never handled {lost:?}", self.number);
        Ok(())
    }
}

impl Worker {
    fn held(&mut self, delivery: u64) -> &mut Held {
        self.held.get_mut(&delivery).expect("the worker has received it")
    }

    fn let_go(&mut self, now_ms: u64, delivery: u64) -> Held {
        self.active_ms = now_ms;
        self.held.remove(&delivery).expect("the worker has received it")
    }
}

#[cfg(test)]
#[path = "application_tests.rs"]
mod tests;
