use SubscriptionType::{Exclusive, KeyShared, Shared};

use super::*;
use crate::harness::application::events::{Marks, Rules};

const RELEASE: Outcome = Outcome::Release { delay_ms: None };

/// A history of two subscriptions of one type, with two attempts allowed. Worker 0 of each is connected.
struct Story {
    checks: ApplicationChecks,
    now_ms: u64,
    deliveries: u64,
    broken: Option<&'static str>,
}

impl Story {
    fn new(kind: SubscriptionType) -> Self {
        Self::with_rules(kind, Rules::default())
    }

    fn with_rules(kind: SubscriptionType, rules: Rules) -> Self {
        let checks = ApplicationChecks::default();
        let mut story = Self { checks, now_ms: 0, deliveries: 0, broken: None };
        let terms = Terms {
            kind,
            attempts_max: 2,
            backoff_ms_max: 0,
            expires_ms: None,
            interval_ms: 1_000,
            reports_starts: false,
            rules,
        };
        for subscription in 0..2 {
            story.tell(AppEvent::Subscribed(terms));
            story.tell(AppEvent::Worker(subscription, 0, WorkerEvent::Connected));
        }
        story
    }

    fn tell(&mut self, event: AppEvent) {
        let broken = self.checks.observe(self.now_ms, &event).err();
        self.broken = self.broken.or(broken.map(|violation| violation.invariant));
    }

    /// All messages have one key.
    fn send(&mut self, message: u64, due_ms: u64) {
        self.tell(AppEvent::Sent { message, offset: message, key: Some(0), due_ms });
    }

    fn receive(&mut self, subscription: usize, message: u64) -> u64 {
        self.deliveries += 1;
        let received = WorkerEvent::Received { delivery: self.deliveries, message, attempt: 1 };
        self.tell(AppEvent::Worker(subscription, 0, received));
        self.deliveries
    }

    fn finish(&mut self, subscription: usize, delivery: u64, outcome: Outcome) {
        let last = match outcome {
            Outcome::Crash => WorkerEvent::Exited(Exit::Crashed),
            _ => WorkerEvent::Confirmed { delivery },
        };
        for event in
            [WorkerEvent::Began { delivery }, WorkerEvent::Ended { delivery, outcome }, last]
        {
            self.tell(AppEvent::Worker(subscription, 0, event));
        }
    }

    fn handle(&mut self, subscription: usize, message: u64, outcome: Outcome) {
        let delivery = self.receive(subscription, message);
        self.finish(subscription, delivery, outcome);
    }

    fn inspect_at(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        self.tell(AppEvent::Inspected);
    }
}

#[test]
fn a_message_that_was_prefetched_beside_a_poison_message_is_no_dead_letter() {
    let mut story = Story::new(Shared);
    (0..2).for_each(|message| story.send(message, 0));
    for _ in 0..2 {
        let poison = story.receive(0, 0);
        story.receive(0, 1);
        story.finish(0, poison, Outcome::Crash);
    }
    story.tell(AppEvent::Dead { subscription: 0, message: 0 });
    assert_eq!(story.broken, None);
    story.tell(AppEvent::Dead { subscription: 0, message: 1 });
    assert_eq!(story.broken, Some("innocent"));
}

#[test]
fn a_failing_message_is_not_tried_without_end() {
    for (outcome, allowed) in [(RELEASE, 2), (Outcome::Crash, 2 + SEARCH_CRASHES_MAX)] {
        let mut story = Story::new(Exclusive);
        story.send(0, 0);
        (0..allowed).for_each(|_| story.handle(0, 0, outcome));
        assert_eq!(story.broken, None);
        story.handle(0, 0, outcome);
        assert_eq!(story.broken, Some("poison"));
    }
}

#[test]
fn a_replay_is_for_its_own_subscription_alone() {
    let mut story = Story::new(Shared);
    story.send(0, 0);
    story.handle(0, 0, Outcome::Reject);
    story.handle(1, 0, Outcome::Accept);
    story.tell(AppEvent::Dead { subscription: 0, message: 0 });
    story.tell(AppEvent::ReplayBegun { subscription: 0 });
    story.tell(AppEvent::ReplayEnded { subscription: 0, whole: true });
    story.receive(0, 0);
    assert_eq!(story.broken, None);
    story.receive(1, 0);
    assert_eq!(story.broken, Some("isolation"));
}

#[test]
fn a_table_has_the_last_message_of_each_key() {
    let mut story = Story::new(Shared);
    (0..2).for_each(|message| story.send(message, 0));
    story.tell(AppEvent::TableRead { messages: vec![0, 1] });
    assert_eq!(story.broken, None);
    story.tell(AppEvent::TableRead { messages: vec![0, 1, 0] });
    assert_eq!(story.broken, Some("isolation"));
}

#[test]
fn a_message_comes_neither_early_nor_behind_one_that_is_not_due() {
    let mut story = Story::new(KeyShared);
    story.send(0, 60_000);
    story.inspect_at(10_000);
    story.send(1, 0);
    story.inspect_at(11_000);
    assert_eq!(story.broken, None);
    story.inspect_at(20_000);
    assert_eq!(story.broken.take(), Some("due"));
    story.receive(0, 0);
    assert_eq!(story.broken, Some("due"));
}

#[test]
fn a_release_takes_back_the_later_messages_of_its_key() {
    for (kind, broken) in [(KeyShared, Some("release")), (Shared, None)] {
        let mut story = Story::new(kind);
        (0..2).for_each(|message| story.send(message, 0));
        let first = story.receive(0, 0);
        story.receive(0, 1);
        story.finish(0, first, RELEASE);
        assert_eq!(story.broken, broken);
    }
}

#[test]
fn a_message_is_overtaken_in_its_key_only_before_it_is_due() {
    let overtaken = |due_ms| {
        let mut story = Story::new(KeyShared);
        story.send(0, due_ms);
        story.now_ms = 10_000;
        story.send(1, 0);
        story.now_ms = 30_000;
        [1, 0].into_iter().for_each(|message| story.handle(0, message, Outcome::Accept));
        story.broken
    };
    assert_eq!([0, 5_000, 20_000].map(overtaken), [Some("key order"), Some("key order"), None]);
}

#[test]
fn a_second_worker_is_not_idle_behind_a_prefetched_backlog() {
    let mut story = Story::new(Shared);
    for message in 0..100 {
        story.send(message, 0);
        story.receive(0, message);
        story.handle(1, message, Outcome::Accept);
    }
    story.inspect_at(10_000);
    assert_eq!(story.broken, None);
    story.tell(AppEvent::Worker(0, 1, WorkerEvent::Connected));
    story.inspect_at(20_000);
    assert_eq!(story.broken, Some("spread"));
}

#[test]
fn in_the_end_every_subscription_has_handled_what_it_did_not_skip() {
    let mut story = Story::new(Exclusive);
    story.send(0, 0);
    story.handle(0, 0, Outcome::Accept);
    story.tell(AppEvent::Drained);
    assert_eq!(story.broken.take(), Some("lost"));
    story.tell(AppEvent::Sought { subscription: 1, offset: 1 });
    story.tell(AppEvent::Drained);
    assert_eq!(story.broken, None);
}

#[test]
fn no_message_comes_against_its_filter_its_ttl_or_a_higher_priority() {
    let rules = Rules { without_region: Some(2), priority_max: 5, ..Rules::default() };
    let urgent = Marks { priority: 9, ttl_ms: None };
    let brief = Marks { priority: 0, ttl_ms: Some(500) };
    for (marks, received, broken) in [
        (urgent, 1, None),
        (urgent, 0, Some("priority")),
        (brief, 0, None),
        (brief, 1, Some("expiry")),
        (brief, 2, Some("filter")),
    ] {
        let mut story = Story::with_rules(Shared, rules);
        (0..3).for_each(|message| story.send(message, 0));
        story.tell(AppEvent::Marked { message: 1, marks });
        story.now_ms = 1_000;
        story.receive(0, received);
        story.inspect_at(2_000);
        assert_eq!(story.broken, broken, "{marks:?}, {received}");
    }
}

#[test]
fn no_message_is_dead_lettered_or_withheld_before_its_ttl_is_over() {
    for (now_ms, is_early) in [(30_000, true), (60_000, false)] {
        let rules = Rules { ttl_ms: Some(60_000), dead_letters: true, ..Rules::default() };
        let mut story = Story::with_rules(Shared, rules);
        story.send(0, 0);
        story.inspect_at(now_ms);
        assert_eq!(story.broken.take(), is_early.then_some("due"));
        story.tell(AppEvent::Dead { subscription: 0, message: 0 });
        assert_eq!(story.broken, is_early.then_some("innocent"));
    }
}

#[test]
fn a_length_limit_holds_and_excuses_only_a_backlog_that_exceeded_it() {
    let rules = Rules { length_max: Some(2), dead_letters: true, ..Rules::default() };
    for (messages, broken) in [(2, Some("innocent")), (3, None)] {
        let mut story = Story::with_rules(Shared, rules);
        (0..messages).for_each(|message| story.send(message, 0));
        story.tell(AppEvent::Dead { subscription: 0, message: 0 });
        assert_eq!(story.broken, broken);
    }
    let mut story = Story::with_rules(Shared, rules);
    (0..3).for_each(|_| story.tell(AppEvent::Waiting { subscription: 0, messages: 3 }));
    assert_eq!(story.broken, Some("length"));
}
