//! Feeds: offers, takes, order, resumption and poison messages. Also the division of bursts.

use std::collections::{BTreeMap, BTreeSet};

use geminga_proto::txn::TxnOutcome;
use proptest::prelude::*;

use super::{
    log::{Log, ReadBatch, txn_id},
    *,
};

const ORDERED: [DispatchKind; 3] =
    [DispatchKind::KeyShared, DispatchKind::Exclusive, DispatchKind::Failover];

#[derive(Clone, Copy, Debug)]
struct Job {
    by: u64,
    attempt: u32,
    after: Option<u64>,
    reduced_prefetch: u32,
    is_alone: bool,
    expires_in_ms: u64,
}

/// A dispatcher, and what the brokers of its workers know.
struct Workers {
    core: Dispatcher<ReadBatch>,
    log: Log,
    offers: BTreeMap<u64, FeedOffer>,
    taking: BTreeSet<u64>,
    jobs: BTreeMap<u64, Job>,
    settled: crate::RangeSet,
    dead: Vec<u64>,
    deliveries: usize,
}

impl Workers {
    fn new(kind: DispatchKind, attempts_max: u32, feeds: u64) -> Self {
        let policy = DeliveryPolicy { kind, attempts_max, ..with_one(0).1 };
        let limits = DispatcherLimits {
            unacked_messages_max: 9_000,
            unacked_per_consumer_max: 9_000,
            ..LIMITS
        };
        let mut workers = Self {
            core: Dispatcher::new(
                policy,
                limits,
                OWNER,
                RestoredSubscription::default(),
                DispatcherStart { end: 0, now_ms: 1 },
            ),
            log: Log::default(),
            offers: BTreeMap::new(),
            taking: BTreeSet::new(),
            jobs: BTreeMap::new(),
            settled: crate::RangeSet::default(),
            dead: Vec::new(),
            deliveries: 0,
        };
        (1..=feeds).for_each(|id| workers.open(id, 1, false).expect("free"));
        workers
    }

    fn open(&mut self, id: u64, stream_number: u64, earlier: bool) -> Result<(), AttachRefused> {
        let claim = |at: u64| ClaimedMessages {
            presented: PresentedHandle { earlier, ..self.who(at) },
            runs: vec![(at, at + 1)],
        };
        let claims: Vec<ClaimedMessages> = self.held(id).into_iter().map(claim).collect();
        let open = FeedOpen { stream_number, is_serial: true, resumes: stream_number > 1 };
        let granted = self
            .core
            .attach_feed(id, &format!("w{id}"), &claims, open, ConsumerPolicy::default())?
            .granted;
        let kept: Vec<u64> =
            granted.iter().flat_map(|of| &of.1).flat_map(|run| run.0..run.1).collect();
        self.jobs.retain(|at, job| job.by != id || kept.contains(at));
        self.offers.remove(&id);
        self.run();
        Ok(())
    }

    fn run(&mut self) {
        self.log.report_to(&mut self.core);
        while let Some(action) = self.log.step(&mut self.core) {
            match action {
                DispatcherAction::Read { of, generation, from, .. } => {
                    let batches = self.log.read(self.core.kind(), from).take(2);
                    self.core.reads_mut().on_read(of, generation, batches);
                }
                DispatcherAction::Deliver(delivery) => self.delivered(delivery),
                DispatcherAction::Offer { consumer, offer } => {
                    _ = self.offers.insert(consumer, offer)
                }
                DispatcherAction::Taken { consumer, offer } => {
                    assert!(self.taking.remove(&consumer));
                    self.offers.remove(&consumer);
                    self.offers.extend(offer.map(|offer| (consumer, offer)));
                }
                DispatcherAction::Revoke { runs, .. } => {
                    self.jobs.retain(|at, _| !runs.iter().any(|run| (run.0..run.1).contains(at)));
                }
                DispatcherAction::Record { id, change } => {
                    match change {
                        RecordedChange::Accept(runs) => {
                            runs.iter().for_each(|run| self.settled.insert(run.0, run.1))
                        }
                        RecordedChange::DeadLetter(all) => {
                            self.dead.extend(all.iter().map(|one| one.offset))
                        }
                        _ => {}
                    }
                    self.core.on_recorded(id, Ok(self.settled.next_outside(0)));
                }
                _ => {}
            }
        }
        assert!(self.taking.is_empty(), "each take is answered");
    }

    fn delivered(&mut self, delivery: BatchDelivery<ReadBatch>) {
        let is_alone = self.core.consumers().isolation_ms(&delivery).is_some();
        let BatchDelivery { consumer: by, attempt, runs, jobs, expires_in_ms, .. } = delivery;
        assert_eq!(jobs.is_some(), self.taking.contains(&by));
        let jobs = jobs.unwrap_or_default();
        self.deliveries += 1;
        for (n, at) in runs.iter().flat_map(|run| run.0..run.1).enumerate() {
            let after = jobs.follows.get(n).filter(|back| **back > 0).map(|back| at - back);
            let mut earlier = self.jobs.range(..at).rev().map(|of| *of.0);
            assert_eq!(after, earlier.find(|other| self.precedes(*other, at)));
            let expires_in_ms = expires_in_ms.get(n).copied().unwrap_or(0);
            let job = Job {
                by,
                attempt,
                after,
                reduced_prefetch: jobs.reduced_prefetch,
                is_alone,
                expires_in_ms,
            };
            assert!(self.jobs.insert(at, job).is_none(), "{at} has two holders");
        }
    }

    fn precedes(&self, earlier: u64, later: u64) -> bool {
        match self.core.kind() {
            DispatchKind::Shared => false,
            DispatchKind::KeyShared => key_of(earlier) == key_of(later),
            DispatchKind::Exclusive | DispatchKind::Failover => true,
        }
    }

    fn publish(&mut self, count: u32) {
        self.log.published.insert(self.log.end(), self.core.tracker.terms.now());
        self.log.append(count, 10, Vec::new(), None);
        self.run();
    }

    fn wait(&mut self, ms: u64) {
        self.core.on_time(self.core.tracker.terms.now() + ms);
        self.run();
    }

    fn take(&mut self, id: u64, messages: u64, followers: u64) -> Vec<u64> {
        let before = self.held(id);
        assert!(self.core.on_take(id, FeedTake { messages, followers, bytes: u64::MAX }));
        self.taking.extend((messages > 0).then_some(id));
        self.run();
        let got: Vec<u64> = self.held(id).into_iter().filter(|at| !before.contains(at)).collect();
        assert!(got.len() as u64 <= messages);
        assert!(got.iter().filter(|at| self.jobs[at].after.is_some()).count() as u64 <= followers);
        got
    }

    fn held(&self, id: u64) -> Vec<u64> {
        self.jobs.iter().filter(|of| of.1.by == id).map(|of| *of.0).collect()
    }

    fn woken(&self) -> Vec<u64> {
        self.offers.keys().copied().collect()
    }

    fn who(&self, at: u64) -> PresentedHandle {
        PresentedHandle {
            consumer: self.jobs[&at].by,
            attempt: self.jobs[&at].attempt,
            earlier: false,
        }
    }

    fn settle(&mut self, offsets: &[u64], accepts: bool) {
        let (who, runs, reason) = (self.who(offsets[0]), runs_of(offsets), String::new());
        let verb = match accepts {
            true => SettleVerb::Accept { runs },
            false => {
                SettleVerb::Release { runs, delay_ms: None, counts: true, reason, backs_off: false }
            }
        };
        self.jobs.retain(|at, _| !offsets.contains(at));
        self.core.settle_unawaited(who, verb).expect("held");
        self.run();
    }

    /// The stream breaks for good. With `elsewhere`, its worker is reported lost with so many jobs of other segments.
    fn lose(&mut self, id: u64, elsewhere: Option<u32>) {
        let held = self.held(id);
        if let Some(others) = elsewhere {
            self.core.on_worker_lost(id, &runs_of(&held), held.len() as u32 + others);
        }
        self.jobs.retain(|_, job| job.by != id);
        self.core.detach(id, false);
        self.wait(LIMITS.grace_ms);
        self.open(id, 1, false).expect("free");
    }
}

fn runs_of(offsets: &[u64]) -> Vec<(u64, u64)> {
    offsets.iter().map(|at| (*at, at + 1)).collect()
}

#[test]
fn one_feed_is_woken_for_a_message_the_next_if_it_is_busy_and_all_if_it_is_silent() {
    let mut workers = Workers::new(DispatchKind::Shared, 0, 4);
    workers.publish(1);
    assert_eq!(workers.woken(), [1]);
    workers.take(1, 0, 0);
    assert_eq!(workers.woken(), [1, 2]);
    workers.wait(100);
    assert_eq!(workers.woken(), [1, 2, 3, 4]);
    assert_eq!(workers.take(4, 5, 0), [0]);
    assert_eq!(workers.woken(), [1, 2, 3]);
}

#[test]
fn a_stalled_feed_gets_work_only_while_no_other_can() {
    use DispatchKind::{Failover, KeyShared, Shared};
    for (kind, keeps_active) in
        [(Failover, false), (Failover, true), (KeyShared, false), (Shared, false), (Shared, true)]
    {
        let mut workers = Workers::new(kind, 0, 2);
        workers.core.on_rules(SubscriptionRules { keeps_active, ..SubscriptionRules::default() });
        let mut finished = |stalled: [bool; 2]| {
            (1..).zip(stalled).for_each(|(id, is_stalled)| workers.core.on_stalled(id, is_stalled));
            workers.wait(LIMITS.grace_ms);
            workers.publish(64);
            [1, 2].map(|id| {
                let jobs = workers.take(id, 64, 64);
                jobs.iter().for_each(|at| workers.settle(&[*at], true));
                workers.core.flush();
                jobs.len()
            })
        };
        assert_eq!(finished([true, false]), [0, 64], "{kind:?}");
        assert_eq!(finished([false, true]), [64, 0], "{kind:?}");
        assert_eq!(finished([true, true]).iter().sum::<usize>(), 64, "{kind:?}");
        assert_eq!(finished([true, false]), [0, 64], "{kind:?}");
    }
}

impl Workers {
    /// The worker fails at all that it gets, for so many seconds. Returns the number of its jobs in the last one.
    fn fails_for(&mut self, id: u64, seconds: u64, aborts: bool) -> usize {
        let mut jobs = Vec::new();
        for _ in 0..seconds {
            self.wait(1_000);
            jobs = self.take(id, 1, 0);
            let Some(&at) = jobs.first() else { continue };
            let (who, runs, txn) = (self.who(at), vec![(at, at + 1)], txn_id(at));
            self.jobs.remove(&at);
            if aborts {
                let accept = SettleVerb::Accept { runs };
                self.core.transactions_mut().settle(txn, who, &accept).expect("held");
                self.run();
                let mark_delete = self.settled.next_outside(0);
                self.core.transactions_mut().on_outcome(txn, TxnOutcome::Aborted, mark_delete);
            } else {
                let (delay_ms, reason) = (Some(0), "no database".to_owned());
                let release =
                    SettleVerb::Release { runs, delay_ms, counts: true, reason, backs_off: true };
                self.core.settle(who, release).expect("held");
            }
            self.run();
        }
        jobs.len()
    }

    /// The number of jobs that the worker gets and accepts.
    fn finishes(&mut self, id: u64) -> usize {
        self.wait(LIMITS.grace_ms);
        let jobs = self.take(id, 128, 128);
        jobs.iter().for_each(|at| self.settle(&[*at], true));
        self.core.flush();
        jobs.len()
    }
}

#[test]
fn a_worker_that_fails_at_every_job_loses_its_keys_or_its_segment_to_another() {
    for kind in [DispatchKind::Failover, DispatchKind::KeyShared] {
        for aborts in [false, true] {
            let mut workers = Workers::new(kind, 0, 2);
            workers.wait(LIMITS.grace_ms);
            workers.publish(64);
            let of_second = workers.finishes(2);
            let (broken, healthy) = if of_second == 64 { (2, 1) } else { (1, 2) };
            workers.publish(if of_second == 64 { 64 } else { 0 } + 1);
            let left = workers.log.end() as usize - of_second;
            assert_eq!(workers.fails_for(broken, 20, aborts), 0, "{kind:?} {aborts}");
            workers.wait(10_000);
            assert_eq!(workers.finishes(healthy), left, "{kind:?} {aborts}");
        }
    }
}

#[test]
fn a_stall_by_failures_is_counted_once_unless_the_worker_hangs() {
    for (aborts, hangs) in [(false, false), (true, false), (false, true)] {
        let mut workers = Workers::new(DispatchKind::Failover, 0, 1);
        workers.wait(LIMITS.grace_ms);
        workers.publish(64);
        workers.core.on_stalled(1, hangs);
        workers.fails_for(1, 5, aborts);
        assert_eq!(workers.core.take_tally().worker_stalls, 0);
        workers.fails_for(1, 25, aborts);
        assert_eq!(workers.core.take_tally().worker_stalls, u64::from(!hangs), "{aborts} {hangs}");
        assert_eq!(workers.core.consumers().failing_workers().len(), usize::from(!hangs));
    }
}

#[test]
fn a_worker_keeps_its_keys_while_some_jobs_succeed_and_gets_them_back_after_a_pause() {
    let mut workers = Workers::new(DispatchKind::KeyShared, 0, 2);
    workers.wait(LIMITS.grace_ms);
    for _ in 0..4 {
        workers.publish(64);
        assert_eq!(workers.fails_for(1, 5, false), 1);
        assert!(workers.finishes(1) > 0 && workers.finishes(2) > 0);
    }
    workers.publish(64);
    assert_eq!(workers.fails_for(1, 12, false), 0);
    assert_eq!(workers.finishes(2), 64);
    workers.wait(30_000);
    workers.publish(64);
    assert!(workers.finishes(1) > 0);
}

#[test]
fn a_message_that_failed_in_a_batch_is_not_taken_for_the_cause() {
    let mut workers = Workers::new(DispatchKind::Shared, 0, 1);
    workers.publish(3);
    for size in [3, 1] {
        let batch = workers.take(1, size, 0);
        workers.core.on_batch_failed(1, size as u32);
        workers.settle(&batch, false);
        let message = workers.core.explainer().explain_message(0, 0).expect("unsettled");
        assert_eq!(message.failed_with_others, size > 1);
        workers.wait(10_000);
    }
}

#[test]
fn a_newcomer_replaces_only_a_stalled_feed_of_an_exclusive_subscription() {
    let mut workers = Workers::new(DispatchKind::Exclusive, 0, 1);
    workers.publish(1);
    assert_eq!(workers.open(2, 1, false), Err(AttachRefused::Taken("w1".into())));
    workers.core.on_stalled(1, true);
    workers.open(2, 1, false).expect("it takes the place");
    assert_eq!(workers.take(2, 1, 0), [0]);
    assert_eq!(workers.open(1, 2, false), Err(AttachRefused::Taken("w2".into())));
}

#[test]
fn a_silent_worker_gets_no_grace_period() {
    let mut workers = Workers::new(DispatchKind::Shared, 0, 2);
    workers.publish(1);
    assert_eq!(workers.take(1, 1, 0), [0]);
    workers.jobs.clear();
    workers.core.on_worker_lost(1, &[(0, 1)], 1);
    workers.core.on_worker_silent(1);
    workers.core.detach(1, false);
    workers.wait(1);
    assert_eq!((workers.take(2, 1, 0), workers.jobs[&0].attempt), (vec![0], 2));
}

#[test]
fn a_release_and_a_loss_follow_one_default_backoff() {
    let mut workers = Workers::new(DispatchKind::Shared, 0, 0);
    let policy = DeliveryPolicy { backoff_ms: 0, backoff_ms_max: 600_000, ..workers.core.policy() };
    workers.core.configure(DispatcherSettings { policy: Some(policy), ..Default::default() });
    let native =
        ConsumerPolicy { backoff: RetryBackoff::StoredOrDefault, ..ConsumerPolicy::default() };
    let open = FeedOpen { stream_number: 1, is_serial: true, resumes: false };
    for id in [1, 2] {
        workers.core.attach_feed(id, &format!("w{id}"), &[], open, native).expect("free");
    }
    let comes_after = |workers: &mut Workers, id: u64, pause_ms: u64| {
        workers.wait(pause_ms);
        assert_eq!(workers.take(id, 1, 0), [0_u64; 0], "before {pause_ms} ms");
        workers.wait(1);
        assert_eq!(workers.take(id, 1, 0), [0]);
    };
    workers.publish(1);
    workers.take(1, 1, 0);
    workers.settle(&[0], false);
    comes_after(&mut workers, 1, 100);
    workers.lose(1, Some(0));
    comes_after(&mut workers, 2, 200);
}

#[test]
fn woken_feeds_share_a_burst() {
    let mut workers = Workers::new(DispatchKind::Shared, 0, 4);
    workers.publish(100);
    assert_eq!([1, 2, 3, 4].map(|id| workers.take(id, 100, 0).len()), [25; 4]);
}

#[test]
fn consumers_with_credit_share_a_burst_and_get_a_backlog_in_whole_batches() {
    for priority_max in [0, 3] {
        let mut workers = Workers::new(DispatchKind::Shared, 0, 0);
        workers.core.on_rules(SubscriptionRules { priority_max, ..SubscriptionRules::default() });
        for id in 1..=4 {
            workers
                .core
                .attach(id, &format!("c{id}"), &[], ConsumerPolicy::default())
                .expect("free");
            workers.core.on_credit(id, 5_000, u64::MAX);
        }
        workers.log.append(1, 10, Vec::new(), None);
        workers.publish(119);
        let is_near =
            |workers: &Workers, id, even: usize| workers.held(id).len().abs_diff(even) <= 3;
        assert!((1..=4).all(|id| is_near(&workers, id, 30)));
        workers.jobs.retain(|_, job| job.by != 4);
        workers.core.detach(4, true);
        workers.run();
        assert!((1..=3).all(|id| is_near(&workers, id, 40)), "redeliveries are divided too");
        workers.deliveries = 0;
        (0..30).for_each(|_| workers.log.append(50, 10, Vec::new(), None));
        workers.run();
        assert!(priority_max > 0 || workers.deliveries == 30);
    }
}

#[test]
fn prefetch_credit_waits_for_woken_feeds_and_takes_turns_with_them_while_it_holds_nothing() {
    let mut workers = Workers::new(DispatchKind::Shared, 0, 1);
    workers.core.attach(2, "released", &[], ConsumerPolicy::default()).expect("free");
    workers.core.on_credit(2, 1_000, u64::MAX);
    for (offset, is_for_feed) in (0..).zip([true, false, true, true]) {
        workers.publish(1);
        assert_eq!(workers.offers.contains_key(&1), is_for_feed);
        assert_eq!(workers.take(1, 4, 0).contains(&offset), is_for_feed);
    }
    workers.publish(10);
    assert_eq!(workers.take(1, 100, 0).len(), 5, "a burst is divided");
    workers.publish(1);
    assert_eq!(workers.held(2).len(), 6);
    workers.wait(100);
    workers.publish(1);
    assert_eq!(workers.held(2).len(), 8, "a silent feed is awaited once");
}

#[test]
fn takes_change_states_by_runs_as_prefetch_credit_does_and_scan_no_further() {
    const BATCHES: u64 = 12;
    for kind in ORDERED.into_iter().chain([DispatchKind::Shared]) {
        let mut workers = Workers::new(kind, 0, 1);
        (0..BATCHES).for_each(|_| workers.log.append(400, 10, Vec::new(), None));
        workers.run();
        for _ in 0..5 {
            assert_eq!(workers.take(1, 900, 900).len(), 900, "{kind:?}");
            assert!(workers.core.tracker.offsets.ready() < 400, "only the rest of a batch waits");
        }
        // Prefetch credit needs one for each batch, and two more where it ends inside one.
        assert!(workers.core.tracker.members.changes() <= BATCHES + 2 * 5 + 2, "{kind:?}");
    }
}

#[test]
fn a_feed_learns_that_the_transaction_of_its_accept_has_ended() {
    for (outcome, mark_delete) in [(TxnOutcome::Committed, 1), (TxnOutcome::Aborted, 0)] {
        let mut workers = Workers::new(DispatchKind::Shared, 0, 1);
        workers.publish(2);
        workers.take(1, 2, 0);
        let accept = SettleVerb::Accept { runs: runs_of(&[0]) };
        let who = workers.who(0);
        workers.core.transactions_mut().settle(txn_id(1), who, &accept).expect("held");
        workers.run();
        assert_eq!(workers.held(1), [0, 1]);
        workers.core.transactions_mut().on_outcome(txn_id(1), outcome, mark_delete);
        workers.run();
        assert_eq!(workers.held(1), [1]);
    }
}

#[test]
fn a_busy_feed_learns_of_a_higher_priority_and_a_take_ends_where_that_falls() {
    let mut workers = Workers::new(DispatchKind::Shared, 0, 1);
    workers.core.on_rules(SubscriptionRules { priority_max: 3, ..SubscriptionRules::default() });
    workers.publish(1);
    workers.take(1, 0, 0);
    workers.publish(6);
    assert_eq!(workers.offers[&1].priority, 3);
    assert_eq!(workers.take(1, 9, 0), [3, 6]);
    assert_eq!(workers.offers[&1].priority, 2);
    workers.settle(&[3], false);
    assert_eq!(workers.offers[&1].priority, 3);
}

#[test]
fn a_waiting_feed_counts_as_free_for_a_ttl_of_zero_and_a_length_limit() {
    let brief = SubscriptionRules { ttl_ms: Some(0), ..SubscriptionRules::default() };
    for rules in
        [brief, SubscriptionRules { messages_max: Some(0), ..SubscriptionRules::default() }]
    {
        for kind in [DispatchKind::Shared, DispatchKind::KeyShared, DispatchKind::Exclusive] {
            let mut workers = Workers::new(kind, 0, 1);
            workers.core.on_rules(rules.clone());
            workers.publish(1);
            workers.wait(10);
            assert_eq!(workers.take(1, 1, 1), [0], "{kind:?} {rules:?}");
            workers.publish(1);
            workers.take(1, 0, 0);
            workers.wait(100);
            assert!(workers.take(1, 1, 1).is_empty(), "{kind:?} {rules:?}");
        }
    }
}

#[test]
fn a_job_has_the_rest_of_its_ttl_and_a_return_costs_no_attempt() {
    let mut workers = Workers::new(DispatchKind::Shared, 1, 1);
    workers.log.ttls.insert(1, 500);
    workers.publish(2);
    workers.take(1, 2, 0);
    workers.wait(200);
    assert_eq!(workers.core.on_returned(1, &[(0, u64::MAX)]), (2, 10), "no lease has ended");
    workers.jobs.clear();
    workers.take(1, 2, 0);
    let of = |at: u64| (workers.jobs[&at].attempt, workers.jobs[&at].expires_in_ms);
    assert_eq!([0, 1].map(of), [(1, 0), (1, 300)]);
}

#[test]
fn a_feed_is_woken_when_a_rate_limit_or_the_barrier_of_a_split_opens() {
    for kind in ORDERED {
        let mut workers = Workers::new(kind, 0, 1);
        workers
            .core
            .configure(DispatcherSettings { is_barrier_open: Some(false), ..Default::default() });
        workers.publish(1);
        workers.core.on_rate_wait(Some(7));
        workers.core.split_mut().on_parent_answer(0, true);
        workers.run();
        assert_eq!((workers.offers.len(), workers.core.progress().next_rate_ms()), (0, Some(7)));
        workers.core.on_rate_time(7);
        workers.run();
        assert_eq!(workers.woken(), [1]);
    }
}

#[test]
fn a_follower_waits_for_an_accept_but_not_for_its_record_and_for_a_commit() {
    for kind in ORDERED {
        let mut workers = Workers::new(kind, 0, 1);
        workers.publish(20);
        let keys = workers.take(1, 20, 0).len() as u64;
        assert_eq!(keys, if kind == DispatchKind::KeyShared { 5 } else { 1 });
        assert!(workers.offers[&1].only_followers);
        workers.settle(&[0], true);
        assert!(!workers.offers[&1].only_followers);
        assert_eq!(workers.take(1, 20, 0), [keys]);
        let accept = SettleVerb::Accept { runs: runs_of(&[keys]) };
        let who = workers.who(keys);
        workers.core.transactions_mut().settle(txn_id(1), who, &accept).expect("held");
        workers.jobs.remove(&keys);
        assert!(!workers.take(1, 20, 20).contains(&(2 * keys)));
        assert!(workers.offers.is_empty());
        workers.core.transactions_mut().on_outcome(txn_id(1), TxnOutcome::Committed, 1);
        workers.run();
        assert_eq!(workers.woken(), [1]);
        assert_eq!(workers.take(1, 20, 1), [2 * keys, 3 * keys]);
    }
}

#[test]
fn a_resumed_feed_keeps_its_claims_and_handles_also_at_the_next_owner() {
    for kind in ORDERED.into_iter().chain([DispatchKind::Shared]) {
        let mut workers = Workers::new(kind, 1, 1);
        workers.publish(3);
        workers.take(1, 3, 3);
        workers.core.on_worker_lost(1, &[(0, 3)], 3);
        workers.core.detach(1, false);
        workers.jobs.remove(&2);
        workers.open(1, 3, false).expect("later");
        assert_eq!(workers.open(1, 2, false), Err(AttachRefused::Outdated));
        workers.wait(1_000);
        assert_eq!(workers.take(1, 3, 3), [2]);
        assert_eq!((workers.jobs[&2].attempt, workers.jobs[&2].reduced_prefetch), (1, 0));
        let restored =
            RestoredSubscription { leases: workers.core.stop(), ..RestoredSubscription::default() };
        workers.core = Dispatcher::new(
            workers.core.policy(),
            LIMITS,
            OWNER,
            restored,
            DispatcherStart { end: 3, now_ms: 1 },
        );
        workers.open(1, 3, true).expect("free");
        let who = PresentedHandle { earlier: true, ..workers.who(0) };
        workers
            .core
            .settle(who, SettleVerb::Extend { runs: vec![(0, 3)], lease_ms: 0 })
            .expect("held");
        workers.wait(1_000);
        workers.core.settle(who, SettleVerb::Accept { runs: vec![(0, 3)] }).expect("held");
    }
}

#[test]
fn only_a_reported_loss_makes_messages_suspected_and_their_prefetch_follows_the_total() {
    let mut workers = Workers::new(DispatchKind::Shared, 1, 1);
    workers.publish(1);
    for (elsewhere, reduced_prefetch) in
        [(None, 0), (Some(39), 0), (Some(39), u32::MAX), (None, 10), (None, 10)]
    {
        workers.take(1, 1, 0);
        assert_eq!(
            (workers.jobs[&0].reduced_prefetch, workers.jobs[&0].is_alone),
            (reduced_prefetch, false)
        );
        workers.lose(1, elsewhere);
    }
}

#[test]
fn a_poison_message_in_a_batch_is_the_only_dead_letter() {
    for kind in ORDERED.into_iter().chain([DispatchKind::Shared]) {
        for crashes in [true, false] {
            let (mut workers, mut sizes) = (Workers::new(kind, 2, 1), Vec::new());
            workers.publish(100);
            while !workers.offers.is_empty() {
                let batch = workers.take(1, 100, 100);
                if !batch.contains(&0) {
                    workers.settle(&batch, true);
                    continue;
                }
                sizes.push(batch.len());
                assert!(sizes.len() < 9, "{kind:?} {sizes:?}");
                if workers.jobs[&0].is_alone {
                    let start = SettleVerb::Start { runs: vec![(0, 1)], is_isolated: true };
                    workers.core.settle(workers.who(0), start).expect("held");
                }
                if crashes {
                    workers.lose(1, Some(0));
                } else {
                    workers.core.on_batch_failed(1, batch.len() as u32);
                    workers.settle(&batch, false);
                }
            }
            assert_eq!(sizes, [100, 100, 25, 7, 2, 1], "{kind:?}");
            assert_eq!((workers.dead, workers.settled.len()), (vec![0], 99), "{kind:?}");
        }
    }
}

proptest! {
    #[test]
    fn workers_that_follow_offers_get_every_message_in_order_without_any_timer(
        kind in prop::sample::select(vec![DispatchKind::Shared, DispatchKind::KeyShared, DispatchKind::Exclusive, DispatchKind::Failover]),
        priority_max in prop::sample::select(vec![0u8, 3]),
        events in prop::collection::vec((0..12u8, 0..3u64, 0..6u64, 0..4u64), 0..80),
    ) {
        let feeds = if kind == DispatchKind::Exclusive { 1 } else { 3 };
        let (mut workers, mut done) = (Workers::new(kind, 1_000, feeds), BTreeSet::new());
        workers.core.on_rules(SubscriptionRules { priority_max, ..SubscriptionRules::default() });
        for (what, id, n, followers) in events {
            let id = 1 + id % feeds;
            let held = workers.held(id);
            let (kept, rest) = held.split_at(held.len().min(n as usize));
            match what {
                0 | 1 => workers.publish(1 + n as u32),
                2..=5 => _ = workers.take(id, n, followers),
                6 if !kept.is_empty() => {
                    let at = kept[0];
                    let is_next = (0..at).all(|other| done.contains(&other) || !workers.precedes(other, at));
                    prop_assert!(is_next && done.insert(at));
                    workers.settle(&[at], true);
                }
                7 if !held.is_empty() => {
                    workers.core.on_returned(id, &runs_of(&held[1..]));
                    workers.jobs.retain(|at, _| !held[1..].contains(at));
                    workers.settle(&held[..1], false);
                }
                8 => {
                    workers.jobs.retain(|at, _| !rest.contains(at));
                    workers.open(id, 2, false).expect("not lower");
                }
                9 => workers.lose(id, (n > 0).then_some(n as u32)),
                10 => workers.wait(n * 30),
                _ => {}
            }
        }
        for _ in 0..10_000 {
            if let Some(&at) = workers.jobs.keys().next() {
                prop_assert!(done.insert(at));
                workers.settle(&[at], true);
            } else if let Some(&id) = workers.offers.keys().next() {
                workers.take(id, 2, 0);
            } else {
                break;
            }
        }
        prop_assert_eq!((done.len() as u64, workers.offers.len()), (workers.log.end(), 0));
    }
}

#[test]
fn rivals_wait_briefly_for_a_worker_that_changes_its_streams() {
    for (kind, feeds) in [(DispatchKind::Exclusive, 1), (DispatchKind::Failover, 2)] {
        for next in ["work", "consume", "none"] {
            let mut workers = Workers::new(kind, 0, feeds);
            let name = workers.core.consumers().active_name().expect("one is active").to_owned();
            let (id, rival) = if name == "w1" { (1, 2) } else { (2, 1) };
            workers.core.on_worker_lost(id, &[], 0);
            workers.core.detach(id, false);
            workers.wait(LIMITS.grace_ms / 10 - 1);
            assert_eq!(workers.open(rival, 1, false).is_ok(), kind == DispatchKind::Failover);
            assert_eq!(workers.core.consumers().active_name(), None, "{kind:?}");
            match next {
                "work" => workers.open(id, 2, false).expect("its place"),
                "consume" => drop(
                    workers
                        .core
                        .attach(9, &name, &[], ConsumerPolicy::default())
                        .expect("its place"),
                ),
                _ => {}
            }
            workers.wait(1);
            let _refused = workers.open(rival, 1, false);
            let expected = if next == "none" { format!("w{rival}") } else { name };
            assert_eq!(
                workers.core.consumers().active_name(),
                Some(expected.as_str()),
                "{kind:?}, {next}"
            );
        }
    }
}
