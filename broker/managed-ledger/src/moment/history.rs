//! The jumps that a process has seen of its clock, or has learned from the metadata store. Pure.

use std::time::Duration;

use super::{ClockReading, DIFFERENCE_MS_MAX, Jump, Moment};

/// After a clock jump, a rule waits this many times as long as after a start.
const AFTER_A_JUMP: u32 = 24;

/// The offset of wall time from elapsed time, the time since which it has held, and whether it was different before.
#[derive(Clone, Copy, Debug)]
pub(super) struct History {
    pub(super) lead_ms: i64,
    since: Duration,
    was_set: bool,
    /// The lowest offset that was followed since the clock was last trusted.
    lowest_lead_ms: i64,
    /// A different offset that the clock has shown recently, and since when.
    other: Option<(i64, Duration)>,
    /// Whether a message was stamped with `lead_ms`.
    has_stamped: bool,
    /// As `lowest_lead_ms`, of the offsets with which messages were stamped.
    stamped_lead_ms: Option<i64>,
    /// The revision of the key `clock`.
    revision: i64,
    /// Its value, and when it was learned.
    stored: Option<(Jump, Duration)>,
}

fn time_ms(lead_ms: i64, passed: Duration) -> u64 {
    lead_ms.saturating_add_unsigned(passed.as_millis() as u64).max(0).cast_unsigned()
}

pub(super) fn lead_ms(wall_ms: u64, passed: Duration) -> i64 {
    wall_ms.cast_signed().saturating_sub_unsigned(passed.as_millis() as u64)
}

impl History {
    pub(super) fn new(lead_ms: i64, since: Duration) -> Self {
        Self {
            lead_ms,
            since,
            was_set: false,
            lowest_lead_ms: lead_ms,
            other: None,
            has_stamped: false,
            stamped_lead_ms: None,
            revision: 0,
            stored: None,
        }
    }

    /// It changes with each jump.
    pub(super) fn state(&self) -> (i64, Option<Duration>) {
        (self.lead_ms, self.other.map(|(_, since)| since))
    }

    /// None while the clock shows another offset.
    pub(super) fn steady_lead_ms(&self) -> Option<i64> {
        self.other.is_none().then_some(self.lead_ms)
    }

    pub(super) fn at(&mut self, wall_ms: u64, passed: Duration, proven: Duration) -> Moment {
        let lead_ms = lead_ms(wall_ms, passed);
        let same = |one: i64| one.abs_diff(lead_ms) <= DIFFERENCE_MS_MAX;
        let held = |since: Duration| passed.saturating_sub(since);
        if same(self.lead_ms) {
            self.other = None;
        } else {
            let since = self.other.filter(|(other, _)| same(*other)).map_or(passed, |(_, at)| at);
            self.other = Some((lead_ms, since));
            // A clock that was not trusted yet is followed at once, because a machine sets its time soon after it starts.
            if held(self.since) < proven || held(since) >= proven {
                *self = self.following(lead_ms, passed, proven);
            }
        }
        let now_ms = match self.other {
            None => wall_ms,
            Some(_) => time_ms(self.lead_ms, passed),
        };
        let is_trusted = self.is_trusted(passed, proven);
        let certain_ms = if is_trusted { u64::MAX } else { held(self.since).as_millis() as u64 };
        Moment { now_ms, certain_ms, jump: self.stored_jump(passed, proven) }
    }

    pub(super) fn reading(
        &self,
        now: Moment,
        wall_ms: u64,
        changes: u64,
        proven: Duration,
    ) -> ClockReading {
        let own = self.jump_from(self.lowest_lead_ms, proven);
        let jump = match now.jump {
            None => own,
            Some(stored) if own.gained_ms == 0 || own.is_over(now.now_ms) => stored,
            Some(stored) => stored.and(own),
        };
        ClockReading { now_ms: now.now_ms, wall_ms, changes, lead_ms: self.lead_ms, jump }
    }

    /// Notes that a message was stamped with this offset.
    pub(super) fn note_stamp(&mut self, lead_ms: i64) {
        // It is another one only if the clock has jumped since the message got its time.
        let is_current = lead_ms.abs_diff(self.lead_ms) <= DIFFERENCE_MS_MAX;
        let lead_ms = if is_current { self.lead_ms } else { lead_ms.min(self.lead_ms) };
        self.stamped_lead_ms = Some(self.stamped_lead_ms.map_or(lead_ms, |low| low.min(lead_ms)));
        self.has_stamped = true;
    }

    /// The jump from the slowest clock that has stamped messages, while it is in doubt.
    pub(super) fn followed_jump(&self, passed: Duration, proven: Duration) -> Option<Jump> {
        let jump = self.jump_from(self.stamped_lead_ms?, proven);
        (jump.gained_ms > DIFFERENCE_MS_MAX && !self.is_trusted(passed, proven)).then_some(jump)
    }

    /// The same, as if a clock that is ahead of the publish times were followed now.
    pub(super) fn shown_jump(&self, passed: Duration, proven: Duration) -> Option<Jump> {
        let ahead = self.other.filter(|(lead_ms, _)| *lead_ms > self.lead_ms);
        let then = ahead.map_or(*self, |(lead_ms, _)| self.following(lead_ms, passed, proven));
        then.followed_jump(passed, proven)
    }

    /// Takes a value of the key `clock`, and returns whether it is new. One that cannot be read ends no doubt.
    pub(super) fn learn(&mut self, revision: i64, jump: Option<Jump>, passed: Duration) -> bool {
        let is_new = revision > self.revision;
        if is_new {
            self.revision = revision;
            self.stored = jump.map(|jump| (jump, passed)).or(self.stored);
        }
        is_new
    }

    /// The stored jump as this clock sees it, while it is in doubt. A jump of this clock does not end that doubt.
    pub(super) fn stored_jump(&self, passed: Duration, proven: Duration) -> Option<Jump> {
        let (jump, learned) = self.stored?;
        let is_trusted = self.is_trusted(passed, proven);
        let lowest_ms = if is_trusted { self.lead_ms } else { self.lowest_lead_ms };
        let seen_with = |lead_ms: i64| {
            let seen = jump.seen_at(time_ms(lead_ms, learned));
            seen.filter(|seen| !seen.is_over(time_ms(lead_ms, passed)))
        };
        seen_with(self.lead_ms).or_else(|| seen_with(lowest_ms))
    }

    fn following(&self, lead_ms: i64, passed: Duration, proven: Duration) -> Self {
        let (lowest_ms, stamped_lead_ms) = if self.is_trusted(passed, proven) {
            (self.lead_ms, self.has_stamped.then_some(self.lead_ms))
        } else {
            (self.lowest_lead_ms, self.stamped_lead_ms)
        };
        Self {
            was_set: true,
            lowest_lead_ms: lowest_ms.min(lead_ms),
            stamped_lead_ms,
            revision: self.revision,
            stored: self.stored,
            ..Self::new(lead_ms, passed)
        }
    }

    fn jump_from(&self, lead_ms: i64, proven: Duration) -> Jump {
        Jump {
            gained_ms: self.lead_ms.saturating_sub(lead_ms).max(0).cast_unsigned(),
            at_ms: time_ms(self.lead_ms, self.since),
            doubt_ms: self.wait(proven).as_millis() as u64,
        }
    }

    fn is_trusted(&self, passed: Duration, proven: Duration) -> bool {
        passed.saturating_sub(self.since) >= self.wait(proven)
    }

    /// The time for which the clock must run steadily to be trusted.
    fn wait(&self, proven: Duration) -> Duration {
        proven * if self.was_set { AFTER_A_JUMP } else { 1 }
    }
}
