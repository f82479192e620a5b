//! Read latencies per bookie, from which a reader decides when to send a speculative read (RD5).

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use geminga_proto::ids::Incarnation;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Reads that are remembered of each bookie.
const WINDOW: usize = 64;
/// With fewer reads than this the p95 of a bookie is unknown.
const NEEDED: usize = 20;
/// Bookies remembered; past that it starts afresh.
const BOOKIES_MAX: usize = 1_024;
/// The number of reads that pay for one speculative read.
const SPECULATION_COST: u32 = 20;
/// The speculative reads that may be sent before they are paid for.
const SPECULATION_BURST: u32 = 2;

/// Large reads are timed apart, because the p95 of mostly small reads would have each large one sent twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ReadSize {
    Small,
    Large,
}

impl ReadSize {
    pub(crate) fn of(bytes_max: usize) -> Self {
        if bytes_max < 256 << 10 { Self::Small } else { Self::Large }
    }
}

/// Reads whose times are comparable.
pub(crate) type ReadKind = (Incarnation, ReadSize);

/// The last read times of one bookie. Pure.
#[derive(Debug, Default)]
struct Window {
    times: Vec<Duration>,
    next: usize,
    /// The reads that must still end to pay for the speculative ones so far.
    debt: u32,
    /// The ends and durations of the last reads that were answered.
    answers: VecDeque<(Instant, Duration)>,
}

impl Window {
    fn note(&mut self, time: Duration) {
        self.debt = self.debt.saturating_sub(1);
        if self.times.len() < WINDOW {
            self.times.push(time);
        } else {
            self.times[self.next] = time;
            self.next = (self.next + 1) % WINDOW;
        }
    }

    /// The time that 95 of 100 reads do not exceed; none with too few reads.
    fn p95(&self) -> Option<Duration> {
        if self.times.len() < NEEDED {
            return None;
        }
        let mut sorted = self.times.clone();
        let at = (sorted.len() * 95).div_ceil(100) - 1;
        Some(*sorted.select_nth_unstable(at).1)
    }
}

/// Read times of all bookies, shared by the readers of a client.
#[derive(Debug, Default)]
pub(crate) struct ReadTimes(Mutex<BTreeMap<ReadKind, Window>>);

impl ReadTimes {
    /// Records a read that was still unanswered after `time`, when another bookie's answer was used. It counts as twice that time.
    /// Omitting it, or treating it as an answer, would make the bookie seem faster with each speculative read, until all reads are
    /// sent twice.
    pub(crate) fn note_unanswered(&self, kind: ReadKind, time: Duration) {
        self.update(kind, |window| window.note(time * 2));
    }

    /// A read was answered after so long.
    pub(crate) fn note(&self, kind: ReadKind, time: Duration) {
        self.update(kind, |window| {
            window.note(time);
            window.answers.truncate(WINDOW - 1);
            window.answers.push_front((Instant::now(), time));
        });
    }

    /// Counts a speculative read for a slow read of this kind; false if too many were sent.
    pub(crate) fn try_speculate(&self, kind: ReadKind) -> bool {
        self.update(kind, |window| {
            let is_allowed = window.debt + SPECULATION_COST <= SPECULATION_BURST * SPECULATION_COST;
            window.debt += if is_allowed { SPECULATION_COST } else { 0 };
            is_allowed
        })
    }

    /// The time of the bookie's last answer to a read that was sent by `asked_at`, and at least `asked_at`. Later reads do not
    /// count, because they may be on another of its disks.
    pub(crate) fn quiet_since(&self, bookie: Incarnation, asked_at: Instant) -> Instant {
        let windows = self.0.lock();
        let of_bookie = windows.range((bookie, ReadSize::Small)..=(bookie, ReadSize::Large));
        let answers = of_bookie.flat_map(|(_, window)| &window.answers);
        let earlier = answers.filter(|(at, time)| *at <= asked_at + *time);
        earlier.map(|(at, _)| *at).fold(asked_at, Instant::max)
    }

    fn update<T>(&self, kind: ReadKind, change: impl FnOnce(&mut Window) -> T) -> T {
        let mut windows = self.0.lock();
        if windows.len() >= BOOKIES_MAX && !windows.contains_key(&kind) {
            windows.clear();
        }
        change(windows.entry(kind).or_default())
    }

    /// The delay before a second bookie is asked: this bookie's p95, at least `floor`, or `unknown` while it has none (RD5).
    pub(crate) fn timeout(&self, kind: ReadKind, floor: Duration, unknown: Duration) -> Duration {
        let p95 = self.0.lock().get(&kind).and_then(Window::p95);
        p95.map_or(unknown, |p95| p95.max(floor))
    }
}

#[cfg(test)]
mod tests {
    use geminga_runtime::random::Random;
    use proptest::prelude::*;

    use super::*;

    const BOOKIE: ReadKind = (Incarnation(1), ReadSize::Small);
    const FLOOR: Duration = Duration::from_millis(5);
    const UNKNOWN: Duration = Duration::from_millis(200);

    fn timeout(times: &ReadTimes) -> Duration {
        times.timeout(BOOKIE, FLOOR, UNKNOWN)
    }

    proptest! {
        #[test]
        fn one_read_in_twenty_takes_longer_than_the_speculative_read_delay(ms in prop::collection::vec(6u64..1_000, 1..200)) {
            let times = ReadTimes::default();
            for ms in &ms {
                times.note(BOOKIE, Duration::from_millis(*ms));
            }
            let last = &ms[ms.len().saturating_sub(WINDOW)..];
            let timeout = timeout(&times);
            if last.len() < NEEDED {
                prop_assert_eq!(timeout, UNKNOWN);
            } else {
                let longer = last.iter().filter(|ms| u128::from(**ms) > timeout.as_millis()).count();
                prop_assert!(longer * 20 <= last.len(), "{} of {}", longer, last.len());
                prop_assert!(last.iter().any(|ms| u128::from(*ms) == timeout.as_millis()));
            }
        }
    }

    #[test]
    fn a_fast_bookie_gets_the_minimum_delay_and_a_slow_one_its_own_p95() {
        let times = ReadTimes::default();
        for _ in 0..WINDOW {
            times.note(BOOKIE, Duration::from_micros(100));
        }
        assert_eq!(timeout(&times), FLOOR);
        for _ in 0..WINDOW {
            times.note(BOOKIE, Duration::from_millis(700));
        }
        assert_eq!(timeout(&times), Duration::from_millis(700), "asking twice would not help it");
    }

    #[tokio::test(start_paused = true)]
    async fn only_answers_to_earlier_reads_show_that_a_read_is_advancing_in_a_queue() {
        let (times, asked_at) = (ReadTimes::default(), Instant::now());
        tokio::time::sleep(UNKNOWN).await;
        times.note(BOOKIE, FLOOR);
        assert_eq!(times.quiet_since(BOOKIE.0, asked_at), asked_at);
        times.note(BOOKIE, UNKNOWN + FLOOR);
        assert_eq!(times.quiet_since(BOOKIE.0, asked_at), Instant::now());
    }

    /// Reads whose answers were not waited for count too: else more and more reads would be sent twice.
    #[test]
    fn second_reads_do_not_lead_to_more_second_reads() {
        let (times, random) = (ReadTimes::default(), Random::from_seed(1));
        let mut twice = 0;
        for _ in 0..10_000 {
            let (time, limit) = (Duration::from_millis(10 + random.below(101)), timeout(&times));
            if time > limit {
                times.note_unanswered(BOOKIE, limit);
                twice += 1;
            } else {
                times.note(BOOKIE, time);
            }
        }
        assert!(twice < 1_000, "{twice} of 10,000");
    }
}
