use std::sync::Arc;

use geminga_metadata::{Revision, keys};
use geminga_runtime::clock::{Clock, ManualClock, Timestamp};
use parking_lot::Mutex;
use proptest::prelude::*;

use super::*;

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;
const PROVEN: Duration = Duration::from_millis(HOUR);

async fn pass(ms: u64) {
    tokio::time::advance(Duration::from_millis(ms)).await;
}

/// A clock at `START`, and who watches it.
fn watched() -> (ManualClock, Timekeeper) {
    let clock = ManualClock::new(Timestamp(START));
    (clock.clone(), Timekeeper::new(Arc::new(clock), PROVEN))
}

const START: u64 = 1_000 * DAY;

#[test]
fn nothing_reaches_the_largest_age() {
    let now = Moment::certain(3 * TIME_MAX_MS);
    assert!(now.has_passed(0, TIME_MAX_MS - 1) && !now.has_passed(0, TIME_MAX_MS));
    assert_eq!(now.before(TIME_MAX_MS), None);
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_is_wrong_for_a_while_changes_nothing_in_either_direction() {
    let (clock, time) = watched();
    pass(HOUR).await;
    for jump in [DAY as i64, -(DAY as i64)] {
        let before = time.moment();
        assert_eq!(before.certain_ms, u64::MAX, "proven");
        clock.jump(jump);
        for _ in 0..50 {
            pass(60_000).await;
            let now_ms = clock.now().0.saturating_add_signed(-jump);
            assert_eq!(time.moment(), Moment { now_ms, ..before });
        }
        clock.jump(-jump);
        pass(HOUR).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_stays_where_it_was_set_is_followed_after_an_hour_and_believed_after_a_day() {
    let (clock, time) = watched();
    pass(HOUR).await;
    clock.jump(30 * DAY as i64);
    assert_eq!(time.moment().now_ms, START + HOUR);
    pass(HOUR).await;
    let now = time.moment();
    assert_eq!((now.now_ms, now.certain_ms), (START + 30 * DAY + 2 * HOUR, 0));
    pass(12 * HOUR).await;
    let now = time.moment();
    assert!(now.has_passed(START, 12 * HOUR) && !now.has_passed(START, 12 * HOUR + 1));
    assert_eq!((now.before(12 * HOUR).is_some(), now.before(13 * HOUR)), (true, None));
    pass(12 * HOUR).await;
    assert!(time.moment().has_passed(START, 29 * DAY));
}

#[tokio::test(start_paused = true)]
async fn a_process_that_starts_with_a_wrong_clock_decides_nothing_by_it_and_gets_the_right_one_at_once()
 {
    let (clock, time) = watched();
    pass(600_000).await;
    assert!(!time.moment().has_passed(START - 2 * DAY, DAY), "ten minutes are not enough evidence");
    assert!(time.moment().has_passed(START, 600_000), "but so much has passed");
    clock.jump(-(DAY as i64));
    assert_eq!(time.moment().now_ms, START - DAY + 600_000);
}

#[tokio::test(start_paused = true)]
async fn a_ttl_is_exact_from_the_start_and_counts_no_jump() {
    const TTL: u64 = 600_000;
    let (clock, time) = watched();
    let first = time.reading();
    assert!(first.is_plain() && first.has_age(START - TTL, TTL), "it ran out in an outage");
    assert!(!first.has_age(START - TTL + 1, TTL));
    pass(60_000).await;
    for jump in [10_000, DAY] {
        clock.jump(jump.cast_signed());
        let ahead = time.reading();
        assert_eq!(ahead.time_of_age(START, TTL), START + TTL + jump);
        for from_ms in [ahead.now_ms - 1_000, ahead.now_ms] {
            assert_eq!(ahead.time_of_age(from_ms, TTL), ahead.now_ms + TTL);
        }
        assert_eq!((ahead.earliest_now_ms(), ahead.set_back_since(&first)), (START + 60_000, 0));
        clock.jump(-jump.cast_signed());
        let right = time.reading();
        assert!(right.is_plain() && right.changes > ahead.changes);
        assert_eq!(
            (right.time_of_age(START, TTL), right.set_back_since(&ahead)),
            (START + TTL, jump)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_ttl_goes_by_the_publish_times_while_they_ignore_the_wall_clock() {
    for jump in [DAY.cast_signed(), -DAY.cast_signed()] {
        let (clock, time) = watched();
        pass(HOUR).await;
        clock.jump(jump);
        let (stamp_ms, ignoring) = (time.now_ms(), time.reading());
        let expiry_ms = ignoring.on_wall(ignoring.time_of_age(stamp_ms, 1_000));
        assert_eq!((stamp_ms, expiry_ms), (START + HOUR, clock.now().0 + 1_000));
        assert!(ignoring.no_later_than_wall(expiry_ms) <= expiry_ms.min(stamp_ms + 1_000));
        pass(HOUR).await;
        assert_eq!(time.now_ms(), clock.now().0);
        assert!(time.changes() > ignoring.changes, "the wall clock does not show this change");
    }
}

/// The time of a machine, with what it slept.
#[derive(Debug)]
struct Machine(ManualClock, Mutex<Duration>);

impl Clock for Machine {
    fn now(&self) -> Timestamp {
        self.0.now().plus(*self.1.lock())
    }

    fn passed(&self) -> Option<Duration> {
        Some(Duration::from_millis(self.0.now().0 - START) + *self.1.lock())
    }
}

#[tokio::test(start_paused = true)]
async fn a_machine_that_was_suspended_goes_on_with_the_time_it_has() {
    let machine = Arc::new(Machine(ManualClock::new(Timestamp(START)), Mutex::default()));
    let time = Timekeeper::new(machine.clone(), PROVEN);
    pass(HOUR).await;
    *machine.1.lock() = Duration::from_millis(9 * HOUR);
    let now = time.moment();
    assert_eq!(now, Moment::certain(START + 10 * HOUR));
}

const MINUTE: u64 = 60_000;
const SLOW: u64 = 15 * MINUTE;

fn stored(jump: Jump, revision: i64) -> KeyValue {
    KeyValue {
        key: keys::clock(),
        value: jump.encode().into(),
        create_revision: Revision(1),
        mod_revision: Revision(revision),
        lease: None,
    }
}

fn stamp(time: &Timekeeper) -> u64 {
    let now_ms = time.now_ms();
    time.note_stamp(now_ms);
    now_ms
}

fn jump(gained_ms: u64, at_ms: u64) -> Jump {
    Jump { gained_ms, at_ms, doubt_ms: DAY }
}

#[tokio::test(start_paused = true)]
async fn only_the_time_gained_since_a_stamp_is_stored_and_only_for_a_day() {
    let (clock, time) = watched();
    clock.jump(DAY.cast_signed());
    assert_eq!(time.shown_jump(), None, "a machine sets its clock after it starts");
    stamp(&time);
    clock.jump(-SLOW.cast_signed());
    assert_eq!(time.shown_jump(), None, "a jump back makes nothing older");
    clock.jump(SLOW.cast_signed());
    assert_eq!(time.shown_jump(), None, "no message has the slow time");
    clock.jump(SLOW.cast_signed());
    assert_eq!(time.shown_jump(), Some(jump(SLOW, START + DAY + SLOW)));
    assert_eq!(time.followed_jump(), time.shown_jump());
    pass(DAY).await;
    assert_eq!(time.shown_jump(), None);
}

#[tokio::test(start_paused = true)]
async fn a_jump_that_publish_times_ignore_is_stored_only_for_a_next_owner() {
    let (clock, time) = watched();
    pass(HOUR).await;
    clock.jump(SLOW.cast_signed());
    stamp(&time);
    pass(20 * MINUTE).await;
    stamp(&time);
    assert_eq!((time.shown_jump(), time.followed_jump()), (Some(jump(SLOW, clock.now().0)), None));
    clock.jump(-SLOW.cast_signed());
    assert_eq!(time.shown_jump(), None);
}

#[tokio::test(start_paused = true)]
async fn a_stored_jump_delays_ttls_and_policies_by_its_size_until_its_day_is_over() {
    let (clock, time) = watched();
    pass(HOUR).await;
    let (at_ms, before) = (clock.now().0, time.changes());
    time.learn(&stored(jump(SLOW, at_ms), 2));
    time.learn(&stored(jump(0, 0), 1));
    let (reading, now) = (time.reading(), time.moment());
    assert_eq!(reading.changes, before + 1);
    assert_eq!(reading.time_of_age(at_ms - SLOW, 10 * MINUTE), at_ms + 10 * MINUTE);
    assert_eq!(reading.time_of_age(at_ms + 1, 10 * MINUTE), at_ms + 1 + 10 * MINUTE);
    assert!(!now.has_passed(at_ms - SLOW, MINUTE) && now.has_passed(at_ms - SLOW - MINUTE, MINUTE));
    assert_eq!(now.before(7 * DAY), Some(at_ms - 7 * DAY - SLOW), "retention goes on");
    pass(DAY).await;
    assert!(time.reading().is_plain());
    assert_eq!(time.moment(), Moment::certain(at_ms + DAY));
}

#[tokio::test(start_paused = true)]
async fn a_jump_into_the_future_leaves_a_right_clock_alone() {
    let wrong = jump(365 * DAY, START + 365 * DAY);
    let (_, running) = watched();
    pass(1_000).await;
    running.learn(&stored(wrong, 1));
    pass(HOUR).await;
    running.learn(&stored(wrong, 1));
    assert!(running.reading().is_plain() && running.changes() == 0);
    assert_eq!(wrong.seen_at(START + HOUR), Some(jump(HOUR, START + HOUR)));
    assert_eq!(wrong.seen_at(START + DAY), None);
    assert_eq!(jump(SLOW, START + 2 * DAY).merged_into(Some(wrong)), jump(SLOW, START + 2 * DAY));
}

#[test]
fn jumps_add_up_unless_they_skip_the_same_time() {
    let first = jump(SLOW, START);
    assert_eq!(first.merged_into(Some(first)), first);
    assert_eq!(jump(SLOW, START + 7).merged_into(Some(first)), jump(SLOW + 7, START + 7));
    assert_eq!(jump(SLOW, START + HOUR).merged_into(Some(first)), jump(2 * SLOW, START + HOUR));
    assert_eq!(jump(SLOW, START + 2 * DAY).merged_into(Some(first)).gained_ms, SLOW);
    assert_eq!((Jump::decode(&first.encode()), Jump::decode(&[8, 2])), (Some(first), None));
}

#[test]
fn a_jump_that_its_process_stores_again_counts_once_and_ends_later() {
    let (mut own, mut key) = (None, Some(jump(SLOW, START - HOUR)));
    for close in 0..360 {
        let shown = jump(10_000, START + close * 10_000);
        (key, own) = (Some(shown.merged_after(own, key)), Some(shown.merged_after(own, own)));
    }
    assert_eq!(key, Some(jump(SLOW + 10_000, START + 3_590_000)));
    assert_eq!(jump(30_000, START + 2 * HOUR).merged_after(own, key).gained_ms, SLOW + 30_000);
}

#[tokio::test(start_paused = true)]
async fn a_jump_is_written_again_only_if_it_has_grown_or_messages_were_stamped_later() {
    let (first, later) = (jump(SLOW, START), jump(SLOW, START + MINUTE));
    assert!(first.covers(later, false) && !first.covers(later, true));
    assert!(first.covers(jump(SLOW, START + 2_000), true) && later.covers(first, true));
    assert!(!first.covers(jump(2 * SLOW, START), false));
    assert!(!first.covers(jump(SLOW, START + 2 * DAY), false));
    let (_, time) = watched();
    stamp(&time);
    let round = time.stamp_round();
    assert_eq!(time.stamp_round(), round);
    stamp(&time);
    assert_ne!(time.stamp_round(), round);
}

#[test]
fn a_broker_that_starts_near_either_end_of_a_mistaken_jump_doubts_it() {
    let wrong = jump(3 * DAY, START + 3 * DAY);
    let doubts = [12, 36, 60, 84, 108].map(|hours| wrong.seen_at(START + hours * HOUR).is_some());
    assert_eq!(doubts, [true, false, true, true, false]);
}

proptest! {
    /// A slow clock is corrected in steps. Each step may end with a graceful restart.
    #[test]
    fn no_restart_makes_a_message_older_than_it_is(
        steps in prop::collection::vec((1u64..2 * HOUR, 0u64..40, any::<bool>()), 1..10),
        ages in prop::collection::vec(1u64..DAY, 8),
    ) {
        let (mut passed, mut wall_ms) = (Duration::ZERO, START);
        let mut history = History::new(START as i64, passed);
        let (mut key, mut stamped) = (None::<Jump>, Vec::<(u64, Duration)>::new());
        for (step, minutes, restarts) in steps {
            let now_ms = history.at(wall_ms, passed, PROVEN).now_ms;
            history.note_stamp(lead_ms(now_ms, passed));
            stamped.push((now_ms, passed));
            passed += Duration::from_millis(step);
            wall_ms += step + minutes * MINUTE;
            history.at(wall_ms, passed, PROVEN);
            if restarts {
                key = history.shown_jump(passed, PROVEN).map(|jump| jump.merged_into(key)).or(key);
                history = History::new(lead_ms(wall_ms, passed), passed);
                history.learn(1, key, passed);
            }
            let now = history.at(wall_ms, passed, PROVEN);
            let reading = history.reading(now, wall_ms, 0, PROVEN);
            for (at_ms, at) in &stamped {
                let real = (passed - *at).as_millis() as u64;
                for age in ages.iter().copied().chain([real + 1]) {
                    let has_age = now.has_passed(*at_ms, age) || reading.has_age(*at_ms, age);
                    prop_assert!(!has_age || real >= age);
                }
            }
        }
    }

    #[test]
    fn a_reported_age_is_real_up_to_a_day(
        steps in prop::collection::vec((1u64..5 * HOUR, prop::option::of(-40i64..40)), 1..60),
        ages in prop::collection::vec(1u64..3 * DAY, 4),
    ) {
        let (mut passed, mut wall_ms) = (Duration::ZERO, START);
        let mut history = History::new(START as i64, passed);
        let mut stamped: Vec<(u64, Duration)> = Vec::new();
        for (step, jump) in steps {
            passed += Duration::from_millis(step);
            wall_ms = (wall_ms + step).saturating_add_signed(jump.unwrap_or(0) * HOUR as i64);
            let now = history.at(wall_ms, passed, PROVEN);
            let reading = history.reading(now, wall_ms, 0, PROVEN);
            for (at_ms, at) in &stamped {
                let real = (passed - *at).as_millis() as u64;
                for age in &ages {
                    let has_age = now.has_passed(*at_ms, *age) || reading.has_age(*at_ms, *age);
                    prop_assert!(!has_age || real + DIFFERENCE_MS_MAX >= (*age).min(DAY));
                }
            }
            stamped.push((now.now_ms, passed));
        }
    }
}
