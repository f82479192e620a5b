use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use geminga_proto::{
    reason::Reason,
    v1::{
        Delivery, Flow, HeldJobs, JobRun, Jobs, OffsetRange, SettleOutcomes, SettleRefused,
        Settled, SubscriptionType,
    },
};
use proptest::prelude::*;
use tokio::{sync::oneshot, time::Instant};

use super::{Order, state::WorkState};
use crate::{
    consumer::{
        Demand,
        asked::{Ask, Request, Waiter},
        received::OrderKey,
    },
    error::Error,
};

const SEGMENT: u32 = 3;
const HANDLE: Bytes = Bytes::from_static(b"h");
const WAIT_MS: u64 = 300;

/// A worker whose job numbers are also their offsets.
struct Bench {
    state: WorkState,
    now: Instant,
    keys: BTreeMap<u64, u64>,
}

fn run(number: u64, after: u64) -> JobRun {
    let deliver = vec![OffsetRange { first: number, last: number }];
    let delivery =
        Delivery { base_offset: number, count: 1, deliver, handle: HANDLE, ..Delivery::default() };
    JobRun {
        first_number: number,
        segment: SEGMENT,
        delivery: Some(delivery),
        after: vec![after],
        ..JobRun::default()
    }
}

fn numbers(ranges: &[OffsetRange]) -> Vec<u64> {
    ranges.iter().flat_map(|range| range.first..=range.last).collect()
}

fn held(first: u64, last: u64) -> HeldJobs {
    HeldJobs { segment: SEGMENT, handle: HANDLE, ranges: vec![OffsetRange { first, last }] }
}

fn token(flow: &Flow) -> u64 {
    flow.settles[0].settle.as_ref().expect("a settle").token
}

impl Bench {
    fn new(order: Order) -> Self {
        let now = Instant::now();
        let mut bench = Self { state: WorkState::new(now), now, keys: BTreeMap::new() };
        bench.state.on_broken(order);
        bench.flow();
        bench
    }

    fn deliver(&mut self, runs: Vec<JobRun>) {
        let jobs = Jobs { runs, wait_ms: WAIT_MS as u32, ..Jobs::default() };
        self.state.on_jobs(jobs, self.now).expect("they are valid");
    }

    fn start(&mut self) -> Option<u64> {
        self.state.on_demand(Demand::of(1), self.now);
        let (number, job) = self.state.peek(SubscriptionType::Exclusive, self.now)?;
        self.keys.insert(number, self.state.start(number, &job, self.now));
        Some(number)
    }

    fn ask(&mut self, offset: u64, ask: Ask) -> oneshot::Receiver<Result<(), Error>> {
        let ((waiter, answer), key) = (oneshot::channel(), self.keys[&offset]);
        let waiter = Waiter(Some(waiter));
        self.state.request(SEGMENT, Request { offset, key, ask, deadline: self.now, waiter });
        answer
    }

    fn pass(&mut self, ms: u64) {
        self.now += Duration::from_millis(ms);
        self.state.on_time(self.now);
    }

    fn flow(&mut self) -> Flow {
        self.state.flow(self.now)
    }
}

#[test]
fn a_loop_that_waits_for_more_than_the_broker_allows_is_warned_once() {
    for settles_each in [false, true] {
        let mut bench = Bench::new(Order::Receive);
        bench.deliver(vec![run(1, 0)]);
        bench.start();
        assert!(!bench.state.take_loop_warning());
        bench.state.ends_batch = true;
        let _answer = settles_each.then(|| bench.ask(1, Ask::Accept));
        assert_eq!([(); 2].map(|()| bench.state.take_loop_warning()), [!settles_each, false]);
    }
}

#[test]
fn a_late_or_expired_job_is_returned_with_followers_that_arrive_later() {
    let mut bench = Bench::new(Order::Receive);
    bench.deliver(vec![run(1, 0)]);
    bench.pass(WAIT_MS);
    let expired = JobRun { expires_at_ms: vec![WAIT_MS + 1], ..run(3, 0) };
    let alive = JobRun { expires_at_ms: vec![WAIT_MS + 2], ..run(5, 0) };
    bench.deliver(vec![run(2, 1), expired, run(4, 3), alive]);
    assert_eq!(bench.start(), Some(5));
    let flow = bench.flow();
    assert_eq!((numbers(&flow.returned), flow.clock_ms), (vec![1, 2, 3, 4], WAIT_MS + 1));
}

#[test]
fn a_follower_waits_for_the_commit_and_is_returned_after_an_abort() {
    for commits in [true, false] {
        let mut bench = Bench::new(Order::Pool);
        bench.deliver(vec![run(1, 0), run(2, 1)]);
        bench.start();
        drop(bench.ask(1, Ask::AcceptIn("3-0-1-42".parse().expect("an id"))));
        assert_eq!(bench.start(), None);
        bench.state.jobs.on_decided(SEGMENT, (1, bench.keys[&1]), commits);
        assert_eq!(bench.start(), commits.then_some(2));
        assert_eq!(bench.flow().returned.is_empty(), commits);
    }
}

#[test]
fn a_handler_blocks_its_key_beyond_an_early_accept_a_timeout_and_its_stream() {
    for cause in ["accept", "timeout", "stream"] {
        let mut bench = Bench::new(Order::Pool);
        bench.deliver(vec![run(1, 0)]);
        bench.start();
        bench.state.on_busy(OrderKey::Segment(SEGMENT));
        match cause {
            "accept" => drop(bench.ask(1, Ask::Accept)),
            "timeout" => bench.state.on_revoked(&held(1, 1)),
            _ => bench.state.on_broken(Order::Pool),
        }
        bench.deliver(vec![run(2, 0), JobRun { segment: SEGMENT + 1, ..run(3, 0) }]);
        assert_eq!([bench.start(), bench.start()], [Some(3), None], "{cause}");
        assert_eq!(bench.flow().free, 2, "the idle handler, and the blocked job");
        bench.state.on_idle(&OrderKey::Segment(SEGMENT));
        assert_eq!([bench.start(), bench.start()], [Some(2), None], "{cause}");
        assert_eq!(bench.flow().free, 1);
    }
}

#[test]
fn the_frame_with_an_overdue_release_counts_its_handler_even_if_that_has_ended() {
    let mut bench = Bench::new(Order::Pool);
    bench.deliver(vec![run(1, 0)]);
    bench.start();
    bench.state.is_corked = true;
    bench.state.set_overdue(1);
    drop(bench.ask(1, Ask::Fail("late".into())));
    bench.state.set_overdue(0);
    assert!(bench.flow().settles.is_empty());
    bench.state.is_corked = false;
    let flow = bench.flow();
    assert_eq!((flow.settles.len(), flow.overdue_handlers), (1, 1));
    assert_eq!(bench.flow().overdue_handlers, 0);
}

#[test]
fn a_new_stream_keeps_the_started_jobs_and_repeats_their_settles() {
    let mut bench = Bench::new(Order::Pool);
    bench.deliver(vec![run(1, 0), run(2, 0), run(3, 0)]);
    assert_eq!([bench.start(), bench.start()], [Some(1), Some(2)]);
    let mut accept = bench.ask(1, Ask::Accept);
    bench.flow();
    bench.state.on_broken(Order::Pool);
    assert_eq!((bench.state.held(), bench.start()), (vec![held(1, 2)], None));
    let settled = vec![Settled { token: token(&bench.flow()), mark_delete_next: 0 }];
    bench.state.on_outcomes(SettleOutcomes { settled, refused: Vec::new() }, bench.now);
    assert_eq!(accept.try_recv(), Ok(Ok(())));
    bench.state.on_revoked(&held(2, 2));
    assert_eq!(bench.ask(2, Ask::Accept).try_recv(), Ok(Err(Error::not_held())));
    assert!(bench.flow().settles.is_empty() && bench.state.is_settled());
}

#[test]
fn an_accept_is_flushed_when_it_is_awaited_and_repeated_after_a_pause() {
    let mut bench = Bench::new(Order::Receive);
    bench.deliver(vec![run(1, 0)]);
    bench.start();
    drop(bench.ask(1, Ask::Accept));
    let first = bench.flow();
    assert!(!first.flush && bench.state.flow_at().is_none());
    bench.state.on_awaited();
    assert!(bench.flow().flush);
    let refused =
        vec![SettleRefused { token: token(&first), retry_safe: true, ..Default::default() }];
    bench.state.on_outcomes(SettleOutcomes { settled: Vec::new(), refused }, bench.now);
    assert!(bench.flow().settles.is_empty());
    bench.pass(100);
    assert!(bench.state.flow_at().is_some() && bench.flow().settles.len() == 1);
}

#[test]
fn the_demand_of_a_cancelled_receive_ends_but_outlasts_the_pauses_of_a_poller() {
    let mut bench = Bench::new(Order::Receive);
    for (number, free) in [(1, 0), (2, 1)] {
        assert_eq!(bench.start(), None);
        bench.deliver(vec![run(number, 0)]);
        bench.pass(20_000);
        assert_eq!(bench.flow().free, free);
    }
}

#[test]
fn jobs_beyond_any_demand_are_refused() {
    let mut bench = Bench::new(Order::Pool);
    let deliver = vec![OffsetRange { first: 0, last: 1 << 30 }];
    let delivery = Some(Delivery { count: u32::MAX, deliver, ..Delivery::default() });
    let jobs = Jobs { runs: vec![JobRun { delivery, ..run(1, 0) }], ..Jobs::default() };
    let refused = bench.state.on_jobs(jobs, bench.now).expect_err("too many");
    assert_eq!(refused.reason(), Some(Reason::CreditExceeded));
}

proptest! {
    #[test]
    fn each_job_starts_after_the_one_before_it_or_is_returned(
        order in prop::sample::select(vec![Order::Receive, Order::Pool, Order::Batches]),
        steps in prop::collection::vec((0u8..10, 0usize..4), 1..120),
    ) {
        let mut bench = Bench::new(order);
        let (mut last, mut after) = ([0; 4], vec![0]);
        let (mut running, mut accepted) = (Vec::new(), vec![0]);
        for (step, which) in steps {
            match step {
                0..=2 => {
                    let number = after.len() as u64;
                    bench.deliver(vec![run(number, last[which])]);
                    after.push(std::mem::replace(&mut last[which], number));
                }
                3..=5 => {
                    let Some(number) = bench.start() else { continue };
                    let before = after[number as usize];
                    let shares = order != Order::Pool && running.contains(&before);
                    prop_assert!(shares || accepted.contains(&before));
                    running.push(number);
                }
                6..=8 if !running.is_empty() => {
                    let number = running.remove(which % running.len());
                    drop(bench.ask(number, if step < 8 { Ask::Accept } else { Ask::GIVE_BACK }));
                    accepted.extend((step < 8).then_some(number));
                }
                _ => bench.pass(WAIT_MS / 4),
            }
        }
        bench.state.stop();
        bench.pass(0);
        let flow = bench.flow();
        let mut reported = [numbers(&flow.started), numbers(&flow.returned)].concat();
        reported.sort_unstable();
        prop_assert_eq!(reported, Vec::from_iter(1..after.len() as u64));
    }
}
