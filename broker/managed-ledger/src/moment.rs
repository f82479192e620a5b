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
//! day. docs/internals/policies.md describes the effect of each kind of wrong clock.
//!
//! A policy may act late, so it asks a [`Moment`]. A queue's TTL may not: a message that expired during an outage must not be delivered
//! after it. It asks a [`ClockReading`], which believes the clock from the start, and doubts only the time that it has gained by jumps.
//!
//! Messages outlast the process that stamped them, so both also doubt the [`Jump`] in the metadata store, which any broker may have seen.

mod history;
mod jump;
#[cfg(test)]
mod tests;

use std::{
    sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use geminga_metadata::KeyValue;
use geminga_proto::policies::TIME_MAX_MS;
use geminga_runtime::{clock::SharedClock, counts::GlobalMutex};
use tokio::time::Instant;

use self::history::{History, lead_ms};
pub(crate) use self::jump::Jump;

/// Two clocks that differ by no more than this are considered to agree.
const DIFFERENCE_MS_MAX: u64 = 5_000;

/// The time, and how much of the past is certain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Moment {
    /// Wall time, ms.
    pub(crate) now_ms: u64,
    /// Ages up to this many milliseconds can be determined reliably; all ages once the clock is trusted.
    pub(crate) certain_ms: u64,
    /// The stored jump, while it is in doubt.
    jump: Option<Jump>,
}

impl Moment {
    /// A moment from a clock that is fully trusted.
    #[cfg(test)]
    pub(crate) fn certain(now_ms: u64) -> Self {
        Self::steady(now_ms, u64::MAX)
    }

    /// A moment from a clock that has run steadily for this long.
    #[cfg(test)]
    pub(crate) fn steady(now_ms: u64, certain_ms: u64) -> Self {
        Self { now_ms, certain_ms, jump: None }
    }

    /// The moment after this time, if the clock runs steadily and is trusted once it has done so for `proven`.
    pub(crate) fn after(self, time: Duration, proven: Duration) -> Self {
        let time_ms = time.as_millis() as u64;
        let steady_ms = self.certain_ms.saturating_add(time_ms);
        let certain_ms =
            if u128::from(steady_ms) < proven.as_millis() { steady_ms } else { u64::MAX };
        Self { now_ms: self.now_ms.saturating_add(time_ms), certain_ms, ..self }
    }

    /// Anything before the returned time is older than `age_ms`; none while that cannot be determined.
    pub(crate) fn before(&self, age_ms: u64) -> Option<u64> {
        self.can_tell(age_ms).then(|| self.now_ms.saturating_sub(self.shown_ms(age_ms)))
    }

    /// Whether something from `at_ms` has certainly reached this age.
    pub(crate) fn has_passed(&self, at_ms: u64, age_ms: u64) -> bool {
        self.can_tell(age_ms) && self.now_ms >= at_ms.saturating_add(self.shown_ms(age_ms))
    }

    /// The age that something must show in order to have this one.
    fn shown_ms(&self, age_ms: u64) -> u64 {
        age_ms.saturating_add(self.jump.map_or(0, |jump| jump.doubted_ms(self.now_ms, age_ms)))
    }

    /// The largest time of a policy means for ever, so nothing reaches that age.
    fn can_tell(&self, age_ms: u64) -> bool {
        age_ms <= self.certain_ms && age_ms < TIME_MAX_MS
    }
}

/// The time of publish times, and its relation to the wall clock. That relation holds until the wall clock jumps, or
/// [`Timekeeper::changes`] does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockReading {
    /// The time that a message gets now.
    pub now_ms: u64,
    /// The wall clock as it is.
    pub wall_ms: u64,
    /// As [`Timekeeper::changes`].
    pub changes: u64,
    lead_ms: i64,
    /// The jumps of this clock, with the stored one.
    jump: Jump,
}

impl ClockReading {
    /// Whether the wall clock alone tells all ages.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.now_ms == self.wall_ms && self.jump.gained_ms == 0
    }

    /// The time at which something from `from_ms` certainly has this age.
    #[must_use]
    pub fn time_of_age(&self, from_ms: u64, age_ms: u64) -> u64 {
        let shown_ms = from_ms.saturating_add(age_ms);
        let steady_ms = self.jump.certain_at_ms(age_ms);
        steady_ms.clamp(shown_ms, shown_ms.saturating_add(self.jump.gained_ms))
    }

    /// Whether something from `from_ms` certainly has this age.
    #[must_use]
    pub fn has_age(&self, from_ms: u64, age_ms: u64) -> bool {
        self.now_ms >= self.time_of_age(from_ms, age_ms)
    }

    /// The time without the jumps that are still in doubt.
    #[must_use]
    pub fn earliest_now_ms(&self) -> u64 {
        self.now_ms.saturating_sub(self.jump.doubted_ms(self.now_ms, u64::MAX))
    }

    /// The reading of the wall clock at this time.
    #[must_use]
    pub fn on_wall(&self, at_ms: u64) -> u64 {
        at_ms.saturating_add(self.wall_ms).saturating_sub(self.now_ms)
    }

    /// A time that is not after the wall clock shows `wall_ms`, even if that clock is corrected meanwhile.
    #[must_use]
    pub fn no_later_than_wall(&self, wall_ms: u64) -> u64 {
        wall_ms.saturating_sub(self.wall_ms.saturating_sub(self.now_ms))
    }

    /// The time by which the clock was set back since an earlier reading.
    #[must_use]
    pub fn set_back_since(&self, earlier: &Self) -> u64 {
        earlier.lead_ms.saturating_sub(self.lead_ms).max(0).cast_unsigned()
    }
}

/// A process's wall clock, monitored for jumps. It stamps messages, and tells their age to all that delete by it.
#[derive(Debug)]
pub struct Timekeeper {
    clock: SharedClock,
    began: Instant,
    proven: Duration,
    history: GlobalMutex<History>,
    /// The history's `lead_ms` while the clock shows no other; else the lowest number.
    steady_lead_ms: AtomicI64,
    /// The history knows of a message that was stamped since the last change.
    has_stamped: AtomicBool,
    /// Grows with the first message that is stamped after each reading of it.
    stamp_rounds: AtomicU64,
    changes: AtomicU64,
}

impl Timekeeper {
    /// The clock is trusted once it has run steadily for `proven`.
    pub(crate) fn new(clock: SharedClock, proven: Duration) -> Self {
        let began = Instant::now();
        let since = clock.passed().unwrap_or_default();
        let lead_ms = lead_ms(clock.now().0, since);
        Self {
            clock,
            began,
            proven,
            history: GlobalMutex::new(History::new(lead_ms, since)),
            steady_lead_ms: AtomicI64::new(lead_ms),
            has_stamped: AtomicBool::new(false),
            stamp_rounds: AtomicU64::new(0),
            changes: AtomicU64::new(0),
        }
    }

    /// Now.
    pub(crate) fn moment(&self) -> Moment {
        self.observe().0
    }

    /// Now, for rules that must not act late.
    pub fn reading(&self) -> ClockReading {
        self.observe().1
    }

    fn observe(&self) -> (Moment, ClockReading) {
        // The clocks are read under the lock, so that an earlier look cannot undo a jump that a later one has found.
        let mut history = self.history.lock();
        let (wall_ms, passed) = (self.wall_ms(), self.passed());
        let (before, lead_before_ms) = (history.state(), history.lead_ms);
        let moment = history.at(wall_ms, passed, self.proven);
        self.steady_lead_ms.store(history.steady_lead_ms().unwrap_or(i64::MIN), Relaxed);
        if history.state() != before {
            self.changes.fetch_add(1, Relaxed);
        }
        if history.lead_ms != lead_before_ms {
            self.has_stamped.store(false, Relaxed);
            let by_ms = history.lead_ms.saturating_sub(lead_before_ms);
            tracing::warn!(by_ms, "the clock has jumped, and publish times follow it");
        }
        (moment, history.reading(moment, wall_ms, self.changes(), self.proven))
    }

    /// Notes that a message has got this time. Only the jumps of a clock that has stamped messages concern other brokers.
    #[inline]
    pub(crate) fn note_stamp(&self, now_ms: u64) {
        if !self.has_stamped.load(Relaxed) {
            let mut history = self.history.lock();
            history.note_stamp(lead_ms(now_ms, self.passed()));
            self.has_stamped.store(true, Relaxed);
            self.stamp_rounds.fetch_add(1, Relaxed);
        }
    }

    /// Two calls return the same number unless a message was stamped between them.
    pub(crate) fn stamp_round(&self) -> u64 {
        let _history = self.history.lock();
        self.has_stamped.store(false, Relaxed);
        self.stamp_rounds.load(Relaxed)
    }

    /// The jump that makes this process's messages look too old, while it is in doubt.
    pub(crate) fn followed_jump(&self) -> Option<Jump> {
        self.history.lock().followed_jump(self.passed(), self.proven)
    }

    /// The same for a process that goes by the wall clock as it is now.
    pub(crate) fn shown_jump(&self) -> Option<Jump> {
        self.observe();
        self.history.lock().shown_jump(self.passed(), self.proven)
    }

    /// Doubts ages by this value of the key `clock`, unless a later one is known.
    pub fn learn(&self, stored: &KeyValue) {
        // A jump of this clock before now must not look like one after it.
        self.observe();
        let mut history = self.history.lock();
        let (passed, jump) = (self.passed(), Jump::decode(&stored.value));
        let before = history.stored_jump(passed, self.proven);
        if !history.learn(stored.mod_revision.0, jump, passed) {
            return;
        }
        let after = history.stored_jump(passed, self.proven);
        if after != before {
            self.changes.fetch_add(1, Relaxed);
        }
        if jump.is_none() {
            tracing::warn!("the stored jump of a clock cannot be read, and is ignored");
        } else if let Some(Jump { gained_ms, at_ms, doubt_ms }) = after {
            let until_ms = at_ms.saturating_add(doubt_ms);
            tracing::warn!(
                gained_ms,
                until_ms,
                "a broker's clock has jumped ahead: older messages may expire late"
            );
        }
    }

    /// The number of times that a jump was found, followed, undone or learned. It reads no clock.
    #[inline]
    pub fn changes(&self) -> u64 {
        self.changes.load(Relaxed)
    }

    /// The time that a message gets now. It takes no lock while the clock runs steadily.
    pub fn now_ms(&self) -> u64 {
        let wall_ms = self.wall_ms();
        let jump_ms = lead_ms(wall_ms, self.passed()).abs_diff(self.steady_lead_ms.load(Relaxed));
        if jump_ms <= DIFFERENCE_MS_MAX { wall_ms } else { self.moment().now_ms }
    }

    /// The wall clock as it is, even after a jump. Deliveries follow it.
    #[inline]
    pub fn wall_ms(&self) -> u64 {
        self.clock.now().0
    }

    fn passed(&self) -> Duration {
        self.clock.passed().unwrap_or_else(|| self.began.elapsed())
    }
}
