//! Delayed messages harm no other: order by key and by due time, and what they cost in reads and memory.

use proptest::prelude::*;

use super::{super::super::visits::visits_of, *};

const MANY: u64 = 1 << 40;
const DAY_MS: u64 = 86_400_000;

/// A log of equal batches, and a dispatcher with one consumer. Reads and records are carried out at once.
pub(super) struct Run {
    pub(super) core: Dispatcher<Stored>,
    log: Vec<Stored>,
    /// The number of reads of each batch.
    reads: Vec<u32>,
    records_fail: bool,
}

impl Run {
    pub(super) fn new(
        kind: DispatchKind,
        timers_max: u64,
        batches: u64,
        count: u32,
        due_of: impl Fn(u64) -> u64,
    ) -> Self {
        let batch = |base: u64| {
            let delays = (base..base + u64::from(count)).map(&due_of).collect();
            Stored { base, count, bytes: 100, delays }
        };
        let log: Vec<Stored> = (0..batches).map(|n| batch(n * u64::from(count))).collect();
        let policy = DeliveryPolicy {
            kind,
            attempts_max: 0,
            backoff_ms: 0,
            backoff_ms_max: 0,
            lease_ms: MANY,
        };
        let limits = DispatcherLimits {
            unacked_messages_max: MANY,
            unacked_per_consumer_max: MANY,
            parked_messages_max: timers_max,
            ..LIMITS
        };
        let end = batches * u64::from(count);
        let mut core = Dispatcher::new(
            policy,
            limits,
            OWNER,
            RestoredSubscription::default(),
            DispatcherStart { end, now_ms: 1 },
        );
        core.configure(DispatcherSettings { timer_bytes_max: Some(MANY), ..Default::default() });
        core.attach(1, "one", &[], ConsumerPolicy::default()).expect("free");
        core.on_credit(1, MANY, MANY);
        Self { core, reads: vec![0; log.len()], log, records_fail: false }
    }

    /// The offsets that are delivered now.
    pub(super) fn take(&mut self) -> Vec<u64> {
        let mut given = Vec::new();
        while let Some(action) = self.core.step() {
            match action {
                DispatcherAction::Read { of, generation, from, .. } => {
                    let at = self.log.partition_point(|batch| batch.end() <= from);
                    self.reads[at] += 1;
                    self.core.reads_mut().on_read(of, generation, vec![self.log[at].clone()]);
                }
                DispatcherAction::Deliver(delivery) => {
                    given.extend(delivery.runs.iter().flat_map(|run| run.0..run.1));
                }
                DispatcherAction::Record { id, .. } if self.records_fail => {
                    self.core.on_recorded(id, Err(RecordFailed));
                }
                DispatcherAction::Record { id, .. } => {
                    self.core.on_recorded(id, Ok(self.core.backlog().mark_delete()))
                }
                _ => {}
            }
        }
        given
    }

    /// As [`Self::take`], by a consumer that accepts each message at once.
    fn take_and_accept(&mut self) -> Vec<u64> {
        let mut all = Vec::new();
        loop {
            let given = self.take();
            if given.is_empty() {
                return all;
            }
            given.iter().for_each(|offset| accept(&mut self.core, *offset));
            all.extend(given);
        }
    }

    fn take_at(&mut self, now_ms: u64) -> Vec<u64> {
        self.core.on_time(now_ms);
        self.take()
    }

    /// Lets timers gather, and wakes the dispatcher only when it requests it. Returns the number of turns that deliver something,
    /// and the longest time by which a message is late.
    fn gather_all(&mut self) -> (u64, u64) {
        let settings = DispatcherSettings { timer_gathering_us: Some(100), ..Default::default() };
        self.core.configure(settings);
        assert!(self.take().is_empty());
        let times: Vec<u64> = self.log.iter().flat_map(|batch| batch.delays.clone()).collect();
        let (mut all, mut turns, mut late_ms) = (Vec::new(), 0_u64, 0_u64);
        while let Some(now) = self.core.progress().next_time().filter(|time| *time < DAY_MS) {
            assert!(now > self.core.tracker.terms.now(), "a busy loop at {now}");
            self.core.on_time(now);
            let given = self.take_and_accept();
            turns += u64::from(!given.is_empty());
            for offset in given {
                late_ms = late_ms.max(now.checked_sub(times[offset as usize]).expect("not early"));
                all.push(offset);
            }
        }
        all.sort_unstable();
        assert!(all.into_iter().eq(0..times.len() as u64), "each message comes once");
        (turns, late_ms)
    }

    fn held(&self) -> Vec<(HeldBy, u64)> {
        self.core.explainer().explain().held.iter().map(|held| (held.by, held.messages)).collect()
    }
}

/// A time within 30 s from the 10th second on, in no order of offsets.
fn scattered(offset: u64) -> u64 {
    10_000 + offset.wrapping_mul(0x9e37_79b9) % 30_000
}

#[test]
fn a_delayed_message_holds_its_key_only_once_it_is_due() {
    // The offsets 0, 5, 10 and 15 have one key.
    let mut run =
        Run::new(DispatchKind::KeyShared, MANY, 11, 1, |at| if at == 0 { DAY_MS } else { 0 });
    assert_eq!(run.take(), (1..11).collect::<Vec<_>>());
    assert_eq!(run.held(), [(HeldBy::Lease, 10), (HeldBy::Delay, 1)]);
    accept(&mut run.core, 5);
    assert!(run.take_at(DAY_MS).is_empty(), "10 is still with the consumer");
    accept(&mut run.core, 10);
    assert_eq!(run.take(), [0]);
    run.log.extend((11..16).map(|base| Stored { base, count: 1, bytes: 1, delays: Vec::new() }));
    run.reads.resize(16, 0);
    run.core.on_end(16);
    let who = PresentedHandle { consumer: 1, attempt: 1, earlier: false };
    let (delay_ms, reason) = (Some(1_000), String::new());
    let release = SettleVerb::Release {
        runs: vec![(0, 1)],
        delay_ms,
        counts: true,
        reason,
        backs_off: false,
    };
    run.core.settle(who, release).expect("held");
    assert_eq!(run.take(), [11, 12, 13, 14], "in backoff it holds its key");
    assert_eq!(run.take_at(DAY_MS + 1_001), [0, 15]);
}

#[test]
fn delayed_messages_whose_cancellation_failed_are_delivered_at_their_time() {
    for kind in [DispatchKind::Shared, DispatchKind::KeyShared] {
        // Two have a timer, the others are deferred.
        let mut run = Run::new(kind, 2, 1, 6, |_| 1_000);
        assert!(run.take().is_empty());
        run.records_fail = true;
        assert_eq!(run.core.cancel_delayed(&[(0, 6)], &[(0, 6)]).expect("no seek").0, 6);
        assert!(run.take().is_empty() && run.take_at(999).is_empty(), "{kind:?}: never early");
        run.records_fail = false;
        run.core.on_time(1_010);
        let mut given = run.take_and_accept();
        given.sort_unstable();
        assert_eq!(given, [0, 1, 2, 3, 4, 5], "{kind:?}");
    }
}

#[test]
fn any_number_of_delays_between_acknowledged_messages_keeps_a_subscription_moving() {
    for kind in [DispatchKind::Shared, DispatchKind::KeyShared] {
        let due_of = |offset: u64| if offset.is_multiple_of(2) { DAY_MS } else { 0 };
        let mut run = Run::new(kind, 100, 40, 500, due_of);
        let given = run.take();
        assert_eq!(given, (1..20_000).step_by(2).collect::<Vec<_>>(), "{kind:?}");
        given.into_iter().for_each(|offset| accept(&mut run.core, offset));
        assert!(run.take().is_empty());
        assert_eq!(run.held(), [(HeldBy::Delay, 10_000)]);
        assert_eq!(run.core.tracker.offsets.all().count(), 100, "a deferred message has no state");
        run.core.on_time(DAY_MS);
        let mut given = run.take_and_accept();
        given.sort_unstable();
        assert_eq!(given, (0..20_000).step_by(2).collect::<Vec<_>>(), "{kind:?}");
    }
}

#[test]
fn the_nearest_messages_have_the_timers_and_a_lower_limit_defers_the_most_distant() {
    for kind in [DispatchKind::Shared, DispatchKind::KeyShared] {
        let mut run = Run::new(kind, MANY, 100, 1, |offset| DAY_MS - offset * 1_000);
        let timed = |run: &Run| -> Vec<u64> {
            run.core
                .timers()
                .delayed(TimerPosition { due: 0, start: 0 }, usize::MAX)
                .iter()
                .map(|timer| timer.1)
                .collect()
        };
        run.core.configure(DispatcherSettings { timers_max: Some(4), ..Default::default() });
        assert!(run.take().is_empty());
        assert_eq!(timed(&run), [99, 98, 97, 96], "{kind:?}");
        run.core.configure(DispatcherSettings { timers_max: Some(2), ..Default::default() });
        assert!(run.take().is_empty());
        assert_eq!(
            (timed(&run), run.core.timers().waiting_messages()),
            (vec![99, 98], 100),
            "{kind:?}"
        );
    }
}

#[test]
fn with_few_timers_every_message_comes_once_and_on_time_while_the_limit_changes() {
    // 100 ms apart, in no order of offsets.
    let due_of = |offset: u64| 10_000 + offset * 617 % 1_000 * 100;
    for kind in [DispatchKind::Shared, DispatchKind::KeyShared] {
        let mut run = Run::new(kind, MANY, 20, 50, due_of);
        run.core.configure(DispatcherSettings { timers_max: Some(30), ..Default::default() });
        assert!(run.take().is_empty());
        let mut all = Vec::new();
        while let Some(now) = run.core.progress().next_time().filter(|time| *time < DAY_MS) {
            let timers_max = [30, 3, 100, 1][(now / 7_000 % 4) as usize];
            run.core.configure(DispatcherSettings {
                timers_max: Some(timers_max),
                ..Default::default()
            });
            run.core.on_time(now);
            let given = run.take_and_accept();
            assert!(given.iter().all(|offset| due_of(*offset) == now), "{kind:?} at {now}");
            assert!(run.core.timers().in_use() <= timers_max, "{kind:?} at {now}");
            all.extend(given);
        }
        all.sort_unstable();
        assert_eq!(all, (0..1_000).collect::<Vec<_>>(), "{kind:?}");
    }
}

#[test]
fn free_timers_go_to_the_nearest_deferred_messages_at_once() {
    // Each batch has one message for each second.
    let due_of = |offset: u64| 10_000 + offset % 100 * 1_000 + offset / 100;
    let mut run = Run::new(DispatchKind::Shared, MANY, 10, 100, due_of);
    run.core.configure(DispatcherSettings { timers_max: Some(1), ..Default::default() });
    assert!(run.take().is_empty());
    run.core.configure(DispatcherSettings { timers_max: Some(101), ..Default::default() });
    let before = run.core.tracker.members.changes();
    assert!(run.take_at(9_999).is_empty());
    let timers = run.core.timers().delayed(TimerPosition::default(), usize::MAX);
    assert_eq!((timers.len(), timers.last().map(|timer| timer.0)), (101, Some(20_000)));
    assert_eq!(run.core.tracker.members.changes() - before, 100, "no timer was taken back");
}

#[test]
fn due_messages_that_no_consumer_takes_stay_in_the_log() {
    for kind in [DispatchKind::Shared, DispatchKind::KeyShared] {
        let mut run = Run::new(kind, MANY, 100, 20, scattered);
        run.core.configure(DispatcherSettings { timers_max: Some(50), ..Default::default() });
        assert!(run.take().is_empty());
        run.core.set_credit(1, 0, MANY);
        assert!(run.take_at(50_000).is_empty());
        assert!(run.core.timers().in_use() <= 50 + 20, "{kind:?}: at most one batch more");
        run.core.set_credit(1, MANY, MANY);
        let mut given = run.take_and_accept();
        given.sort_unstable();
        assert_eq!(given, (0..2_000).collect::<Vec<_>>(), "{kind:?}");
    }
}

#[test]
fn messages_that_wait_for_their_key_keep_no_deferred_message_of_another_key_out() {
    // The offsets 0, 5, 10 and so on have one key, and come due after the last of them was delivered.
    let due_of = |offset: u64| match offset {
        49 => 2_000,
        0..45 if offset.is_multiple_of(5) => 1_000,
        _ => 0,
    };
    let mut run = Run::new(DispatchKind::KeyShared, MANY, 50, 1, due_of);
    run.core.configure(DispatcherSettings { timers_max: Some(2), ..Default::default() });
    assert_eq!(run.take().len(), 40);
    assert!(run.take_at(1_000).is_empty(), "45 is still with the consumer");
    assert_eq!(run.take_at(2_000), [49]);
}

#[test]
fn a_deferred_message_that_is_due_precedes_the_later_ones_of_its_key() {
    // The later a message, the earlier it is due, so the last ones have the timers. The consumer comes back when all are due.
    let mut run = Run::new(DispatchKind::KeyShared, MANY, 30, 1, |offset| 5_000 - offset * 100);
    run.core.configure(DispatcherSettings { timers_max: Some(3), ..Default::default() });
    assert!(run.take().is_empty());
    run.core.set_credit(1, 0, MANY);
    run.log.push(Stored { base: 30, count: 1, bytes: 1, delays: Vec::new() });
    run.reads.push(0);
    run.core.on_end(31);
    assert!(run.take_at(5_000).is_empty());
    run.core.set_credit(1, MANY, MANY);
    let given = run.take_and_accept();
    assert_eq!(given.len(), 31);
    for key in 0..5 {
        assert!(given.iter().filter(|offset| **offset % 5 == key).is_sorted(), "{given:?}");
    }
}

#[test]
fn a_subscription_wants_timers_for_its_delayed_messages_and_not_for_its_backlog() {
    let due_of = |offset: u64| if offset < 3 { DAY_MS + offset } else { 0 };
    let mut run = Run::new(DispatchKind::Shared, MANY, 100, 100, due_of);
    run.core.set_credit(1, 1, MANY);
    let is_read =
        |action: &DispatcherAction<Stored>| matches!(action, DispatcherAction::Read { .. });
    let read = std::iter::from_fn(|| run.core.step()).find(is_read);
    let Some(DispatcherAction::Read { of, generation, .. }) = read else { panic!("no read") };
    run.core.reads_mut().on_read(of, generation, vec![run.log[0].clone()]);
    assert_eq!(run.core.timers().wanted(), Some(3), "before they are parked");
    assert_eq!((run.take(), run.core.timers().wanted()), (vec![3], Some(3)));
    run.core.on_cursor(4);
    assert_eq!(run.core.timers().wanted(), Some(0));
}

#[test]
fn delayed_messages_are_loaded_in_turns_with_a_break_after_each() {
    let Run { mut core, log, .. } = Run::new(DispatchKind::Shared, 100, 64, 1_024, |_| DAY_MS);
    let mut breaks = 0;
    while let Some(action) = core.step() {
        let DispatcherAction::Read { of, generation, from, messages_max, .. } = action else {
            continue;
        };
        breaks += u32::from(core.reads_mut().take_break());
        // Nothing is known of the delays before the first batch.
        let end = if from == 0 { 1 } else { from + messages_max };
        let wanted = |batch: &&Stored| from < batch.end() && batch.base < end;
        core.reads_mut().on_read(of, generation, log.iter().filter(wanted).cloned());
    }
    assert_eq!((breaks, core.timers().waiting_messages()), (7, 64 * 1_024));
}

#[test]
fn a_consumer_of_one_message_gets_past_many_delayed_ones_in_few_reads() {
    for kind in [DispatchKind::Shared, DispatchKind::KeyShared] {
        let Run { mut core, log, .. } = Run::new(kind, MANY, 8, 100, |_| DAY_MS);
        core.set_credit(1, 1, MANY);
        let mut reads = 0;
        while let Some(action) = core.step() {
            match action {
                DispatcherAction::Read { of, generation, from, messages_max, .. } => {
                    let wanted =
                        |batch: &&Stored| from < batch.end() && batch.base < from + messages_max;
                    core.reads_mut().on_read(of, generation, log.iter().filter(wanted).cloned());
                    reads += 1;
                }
                DispatcherAction::Record { id, .. } => core.on_recorded(id, Ok(0)),
                _ => {}
            }
        }
        assert_eq!((reads, core.timers().waiting_messages()), (3, 800), "{kind:?}");
    }
}

#[test]
fn a_consumer_that_is_behind_gets_messages_by_due_time() {
    let mut run = Run::new(DispatchKind::Shared, MANY, 20, 100, scattered);
    assert!(run.take().is_empty());
    let given = run.take_at(50_000);
    assert_eq!(given.len(), 2_000);
    assert!(given.is_sorted_by_key(|offset| scattered(*offset) / 200));
    assert_eq!(run.reads, [2; 20], "once for its times, once for its messages");
}

#[test]
fn a_batch_is_read_once_before_its_messages_come_due_one_by_one() {
    for kind in [DispatchKind::Shared, DispatchKind::KeyShared] {
        let mut run = Run::new(kind, MANY, 50, 200, scattered);
        assert!(run.take().is_empty());
        let mut delivered = 0;
        // Only the times that the dispatcher requests.
        while let Some(now) = run.core.progress().next_time().filter(|time| *time < DAY_MS) {
            run.core.on_time(now);
            let given = run.take_and_accept();
            assert!(given.iter().all(|offset| scattered(*offset) == now), "{kind:?}: on time");
            if now == 10_000 {
                assert_eq!(run.reads, [2; 50], "{kind:?}: read ahead of the first message");
            }
            delivered += given.len();
        }
        assert_eq!((delivered, &run.reads[..]), (10_000, &[2; 50][..]), "{kind:?}");
        assert!(
            (0..10_000).all(|offset| run.core.tracker.reading.at_hand(offset).is_none()),
            "freed"
        );
    }
}

#[test]
fn reading_ahead_looks_up_no_timer_whose_batch_is_in_memory() {
    let mut run = Run::new(DispatchKind::Shared, MANY, 50, 200, scattered);
    assert!(run.take().is_empty() && run.take_at(9_000).is_empty());
    let visits = visits_of(|| assert!(run.take_at(9_999).is_empty()));
    assert!(visits < 100, "{visits} looked at for about 333 timers");
}

#[test]
fn a_batch_that_does_not_fit_in_memory_delivers_all_due_messages_with_one_read() {
    let mut run = Run::new(DispatchKind::Shared, MANY, 20, 100, scattered);
    run.core.configure(DispatcherSettings { timer_bytes_max: Some(0), ..Default::default() });
    assert!(run.take().is_empty());
    assert_eq!(run.take_at(50_000).len(), 2_000);
    assert_eq!(run.reads, [2; 20]);
}

#[test]
fn delays_that_a_type_of_subscription_ignores_are_counted() {
    for (kind, ignored) in
        [(DispatchKind::Exclusive, 3), (DispatchKind::Failover, 3), (DispatchKind::Shared, 0)]
    {
        let mut run = Run::new(kind, MANY, 1, 5, |offset| offset.saturating_sub(1) * DAY_MS);
        run.take();
        assert_eq!(run.core.take_tally().delays_ignored, ignored, "{kind:?}");
    }
}

#[test]
fn a_failure_gets_the_default_backoff_only_if_the_subscription_has_none() {
    let none = DeliveryPolicy {
        kind: DispatchKind::Shared,
        attempts_max: 0,
        backoff_ms: 0,
        backoff_ms_max: DAY_MS,
        lease_ms: MANY,
    };
    let pauses = [1, 2, 7, 8, u32::MAX]
        .map(|attempt| none.with_backoff(RetryBackoff::StoredOrDefault).backoff(attempt));
    assert_eq!(pauses, [100, 200, 6_400, 10_000, 10_000]);
    let own = DeliveryPolicy { backoff_ms: 5, ..none };
    assert_eq!(own.with_backoff(RetryBackoff::StoredOrDefault), own);
}

/// A time within `spread_ms` from the 10th second on, in no order of offsets.
fn dense(offset: u64, spread_ms: u64) -> u64 {
    10_000 + offset.wrapping_mul(0x9e37_79b9) % spread_ms
}

#[test]
fn dense_timers_of_a_shared_subscription_gather_and_cost_no_further_read() {
    for (batches, count, spread_ms) in [(6, 1_000, 200), (1_500, 1, 50)] {
        let mut run =
            Run::new(DispatchKind::Shared, MANY, batches, count, |at| dense(at, spread_ms));
        let (turns, late_ms) = run.gather_all();
        assert!(turns <= 10 && late_ms < 40, "{turns} turns, {late_ms} ms late");
        assert!(run.reads.iter().all(|reads| *reads == 2), "batches of {count}");
    }
}

#[test]
fn timers_do_not_gather_if_they_are_sparse_or_by_key() {
    let mut run = Run::new(DispatchKind::Shared, MANY, 1, 1_000, |at| dense(at, 200));
    assert_eq!(run.gather_all(), (200, 0));
    let mut run = Run::new(DispatchKind::KeyShared, MANY, 1, 1_000, |at| dense(at, 20));
    assert_eq!(run.gather_all(), (20, 0));
}

#[test]
fn timers_do_not_gather_across_a_change_of_the_clock() {
    let due_of = |offset: u64| if offset < 1_000 { dense(offset, 2) } else { 10_002 };
    let mut run = Run::new(DispatchKind::Shared, MANY, 1, 1_001, due_of);
    run.core.configure(DispatcherSettings { timer_gathering_us: Some(100), ..Default::default() });
    assert!(run.take().is_empty());
    assert_eq!(run.take_at(10_001).len(), 1_000);
    assert!(run.take_at(10_002).is_empty(), "it waits for others");
    run.core.on_clock_set(-5_000);
    assert_eq!(run.take_at(10_002), [1_000]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn gathered_messages_come_once_and_a_pause_late_at_most_however_few_timers_there_are(
        count in 1u32..300,
        spread_ms in 1u64..300,
        timers_max in prop_oneof![50u64..2_000, Just(MANY)],
    ) {
        let batches = 2_000 / u64::from(count);
        let mut run = Run::new(DispatchKind::Shared, MANY, batches, count, |at| dense(at, spread_ms));
        run.core.configure(DispatcherSettings { timers_max: Some(timers_max), ..Default::default() });
        let (_, late_ms) = run.gather_all();
        prop_assert!(late_ms <= 40 + LIMITS.run_pause_ms, "{late_ms} ms late");
    }
}
