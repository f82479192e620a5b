//! The time on which decisions about messages are based: expiry, trimming, offload and forgetting.
//!
//! Wall time alone decides none of these, because it may be wrong. It is compared with a monotonic clock:
//!
//! ```text
//! shown   10:00  10:01 | 10:02+1d  10:03+1d | 10:04      the wall clock, set wrong for two minutes
//! now     10:00  10:01 | 10:02     10:03    | 10:04      continues as before, unless the other time is shown for an hour
//! ```
//! In addition, a rule about an age acts only after the clock has run steadily for that long, or for an hour (a day after the clock
//! was set). So data that a wrong clock makes look old enough for a rule really *is* that old when it is deleted, up to an age of a
//! day. docs/operate/tiering.md describes the effect of each kind of wrong clock.

use std::{
    sync::atomic::{AtomicI64, Ordering::Relaxed},
    time::Duration,
};

use geminga_proto::policies::TIME_MAX_MS;
use geminga_runtime::{clock::SharedClock, counts::GlobalMutex};
use tokio::time::Instant;

/// Two clocks that differ by no more than this are considered to agree.
const DIFFERENCE_MS_MAX: u64 = 5_000;
/// After a clock jump, a rule waits this many times as long as after a start.
const AFTER_A_JUMP: u32 = 24;

/// The time, and how much of the past is certain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Moment {
    /// Wall time, ms.
    pub(crate) now_ms: u64,
    /// Ages up to this many milliseconds can be determined reliably; all ages once the clock is trusted.
    pub(crate) certain_ms: u64,
}

impl Moment {
    /// A moment from a clock that is fully trusted.
    #[cfg(test)]
    pub(crate) fn certain(now_ms: u64) -> Self {
        Self { now_ms, certain_ms: u64::MAX }
    }

    /// The moment after this time, if the clock runs steadily and is trusted once it has done so for `proven`.
    pub(crate) fn after(self, time: Duration, proven: Duration) -> Self {
        let time_ms = time.as_millis() as u64;
        let steady_ms = self.certain_ms.saturating_add(time_ms);
        let certain_ms =
            if u128::from(steady_ms) < proven.as_millis() { steady_ms } else { u64::MAX };
        Self { now_ms: self.now_ms.saturating_add(time_ms), certain_ms }
    }

    /// Anything before the returned time is older than `age_ms`; none while that cannot be determined.
    pub(crate) fn before(&self, age_ms: u64) -> Option<u64> {
        self.can_tell(age_ms).then(|| self.now_ms.saturating_sub(age_ms))
    }

    /// Whether something from `at_ms` has certainly reached this age.
    pub(crate) fn has_passed(&self, at_ms: u64, age_ms: u64) -> bool {
        self.can_tell(age_ms) && self.now_ms >= at_ms.saturating_add(age_ms)
    }

    /// The largest time of a policy means for ever, so nothing reaches that age.
    fn can_tell(&self, age_ms: u64) -> bool {
        age_ms <= self.certain_ms && age_ms < TIME_MAX_MS
    }
}

/// A process's wall clock, monitored for jumps.
#[derive(Debug)]
pub(crate) struct Timekeeper {
    clock: SharedClock,
    began: Instant,
    proven: Duration,
    history: GlobalMutex<History>,
    /// The history's `lead_ms` while the clock shows no other; else the lowest number.
    steady_lead_ms: AtomicI64,
}

/// The offset of wall time from elapsed time, the time since which it has held, and whether it was different before.
#[derive(Clone, Copy, Debug)]
struct History {
    lead_ms: i64,
    since: Duration,
    was_set: bool,
    /// A different offset that the clock has shown recently, and since when.
    other: Option<(i64, Duration)>,
}

impl Timekeeper {
    /// The clock is trusted once it has run steadily for `proven`.
    pub(crate) fn new(clock: SharedClock, proven: Duration) -> Self {
        let began = Instant::now();
        let since = clock.passed().unwrap_or_default();
        let lead_ms = lead_ms(clock.now().0, since);
        let history = History { lead_ms, since, was_set: false, other: None };
        Self {
            clock,
            began,
            proven,
            history: GlobalMutex::new(history),
            steady_lead_ms: AtomicI64::new(lead_ms),
        }
    }

    /// Now.
    pub(crate) fn moment(&self) -> Moment {
        let (wall_ms, passed) = (self.clock.now().0, self.passed());
        let mut history = self.history.lock();
        let moment = history.at(wall_ms, passed, self.proven);
        self.steady_lead_ms.store(history.other.map_or(history.lead_ms, |_| i64::MIN), Relaxed);
        moment
    }

    /// The time of [`Self::moment`]. It takes no lock while the clock runs steadily.
    pub(crate) fn now_ms(&self) -> u64 {
        let wall_ms = self.wall_ms();
        let jump_ms = lead_ms(wall_ms, self.passed()).abs_diff(self.steady_lead_ms.load(Relaxed));
        if jump_ms <= DIFFERENCE_MS_MAX { wall_ms } else { self.moment().now_ms }
    }

    /// The wall clock as it is, even after a jump. Deliveries follow it.
    pub(crate) fn wall_ms(&self) -> u64 {
        self.clock.now().0
    }

    fn passed(&self) -> Duration {
        self.clock.passed().unwrap_or_else(|| self.began.elapsed())
    }
}

fn lead_ms(wall_ms: u64, passed: Duration) -> i64 {
    wall_ms.cast_signed().saturating_sub_unsigned(passed.as_millis() as u64)
}

impl History {
    fn at(&mut self, wall_ms: u64, passed: Duration, proven: Duration) -> Moment {
        let lead_ms = lead_ms(wall_ms, passed);
        let same = |one: i64| one.abs_diff(lead_ms) <= DIFFERENCE_MS_MAX;
        let held = |since: Duration| passed.saturating_sub(since);
        if same(self.lead_ms) {
            self.other = None;
        } else {
            let since = self.other.filter(|(other, _)| same(*other)).map_or(passed, |(_, at)| at);
            // A clock that was not trusted yet is followed at once, because a machine sets its time soon after it starts.
            let follow = held(self.since) < proven || held(since) >= proven;
            self.other = (!follow).then_some((lead_ms, since));
            if follow {
                *self = Self { lead_ms, since: passed, was_set: true, other: None };
            }
        }
        let now_ms = match self.other {
            None => wall_ms,
            Some(_) => {
                self.lead_ms.saturating_add_unsigned(passed.as_millis() as u64).max(0) as u64
            }
        };
        let wait = proven * if self.was_set { AFTER_A_JUMP } else { 1 };
        let certain_ms =
            if held(self.since) >= wait { u64::MAX } else { held(self.since).as_millis() as u64 };
        Moment { now_ms, certain_ms }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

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
    async fn a_clock_that_stays_where_it_was_set_is_followed_after_an_hour_and_believed_after_a_day()
     {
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
        assert!(
            !time.moment().has_passed(START - 2 * DAY, DAY),
            "ten minutes are not enough evidence"
        );
        assert!(time.moment().has_passed(START, 600_000), "but so much has passed");
        clock.jump(-(DAY as i64));
        assert_eq!(time.moment().now_ms, START - DAY + 600_000);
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
        assert_eq!(now, Moment { now_ms: START + 10 * HOUR, certain_ms: u64::MAX });
    }

    proptest! {
        #[test]
        fn a_reported_age_is_real_up_to_a_day(
            steps in prop::collection::vec((1u64..5 * HOUR, prop::option::of(-40i64..40)), 1..60),
            ages in prop::collection::vec(1u64..3 * DAY, 4),
        ) {
            let (mut passed, mut wall_ms) = (Duration::ZERO, START);
            let mut history = History { lead_ms: START as i64, since: passed, was_set: false, other: None };
            let mut stamped: Vec<(u64, Duration)> = Vec::new();
            for (step, jump) in steps {
                passed += Duration::from_millis(step);
                wall_ms = (wall_ms + step).saturating_add_signed(jump.unwrap_or(0) * HOUR as i64);
                let now = history.at(wall_ms, passed, PROVEN);
                for (at_ms, at) in &stamped {
                    let real = (passed - *at).as_millis() as u64;
                    for age in &ages {
                        prop_assert!(!now.has_passed(*at_ms, *age) || real + DIFFERENCE_MS_MAX >= (*age).min(DAY));
                    }
                }
                stamped.push((now.now_ms, passed));
            }
        }
    }
}
