//! A jump forward of a clock, and the doubt about ages that follows it. It is the value of the key `clock`. Pure.

use geminga_proto::storage::v1::ClockJump;
use prost::Message;

use super::DIFFERENCE_MS_MAX;

const FORMAT: u32 = 1;
/// Two readings of one jump differ by less in their gain.
const SAME_MS_MAX: u64 = 1_000;

/// One jump, or several that were merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Jump {
    /// Times from before the jump may look older than they are by this much.
    pub(crate) gained_ms: u64,
    /// The time just after the jump, and how long after it the clock is trusted again.
    pub(super) at_ms: u64,
    pub(super) doubt_ms: u64,
}

impl Jump {
    /// None for a value that is damaged or of another format.
    pub(crate) fn decode(value: &[u8]) -> Option<Self> {
        let ClockJump { format, gained_ms, at_ms, doubt_ms } = ClockJump::decode(value).ok()?;
        (format == FORMAT).then_some(Self { gained_ms, at_ms, doubt_ms })
    }

    pub(crate) fn encode(self) -> Vec<u8> {
        let Self { gained_ms, at_ms, doubt_ms } = self;
        ClockJump { format: FORMAT, gained_ms, at_ms, doubt_ms }.encode_to_vec()
    }

    /// The value that replaces a stored one.
    pub(crate) fn merged_into(self, stored: Option<Self>) -> Self {
        let stored = stored.filter(|stored| !stored.is_over(self.start_ms()));
        stored.map_or(self, |stored| self.and(stored))
    }

    /// As [`Self::merged_into`], for a process that has stored `own` before. Each of its jumps includes the earlier ones, so only the
    /// gain beyond that is added.
    pub(crate) fn merged_after(self, own: Option<Self>, stored: Option<Self>) -> Self {
        let in_doubt = |jump: Option<Self>| jump.filter(|jump| !jump.is_over(self.start_ms()));
        let merged = self.merged_into(stored);
        let (Some(own), Some(stored)) = (in_doubt(own), in_doubt(stored)) else { return merged };
        let sum_ms = stored.gained_ms.saturating_add(self.gained_ms.saturating_sub(own.gained_ms));
        Self { gained_ms: merged.gained_ms.min(sum_ms).max(self.gained_ms), ..merged }
    }

    /// Whether the same process's `later` jump adds no doubt. `has_stamped`: a message has got its time since this one was stored.
    pub(crate) fn covers(self, later: Self, has_stamped: bool) -> bool {
        later.gained_ms < self.gained_ms.saturating_add(SAME_MS_MAX)
            && !self.is_over(later.at_ms)
            && (!has_stamped || later.at_ms <= self.at_ms.saturating_add(DIFFERENCE_MS_MAX))
    }

    /// Both jumps. Time that both have skipped counts once, so brokers that are corrected together do not add up.
    pub(super) fn and(self, other: Self) -> Self {
        let at_ms = self.at_ms.max(other.at_ms);
        let span_ms = at_ms - self.start_ms().min(other.start_ms());
        let gained_ms = self.gained_ms.saturating_add(other.gained_ms).min(span_ms);
        Self { gained_ms, at_ms, doubt_ms: self.doubt_ms.max(other.doubt_ms) }
    }

    /// The part of the jump that matters to a clock which shows `now_ms` after it. A clock that is still before its end has not gained
    /// the rest. So a broker that jumps far ahead by mistake does not stop the others' TTLs.
    pub(super) fn seen_at(self, now_ms: u64) -> Option<Self> {
        let at_ms = self.at_ms.min(now_ms);
        let gained_ms = self.gained_ms.saturating_sub(self.at_ms - at_ms);
        let matters = gained_ms > DIFFERENCE_MS_MAX && !self.is_over(now_ms);
        matters.then_some(Self { gained_ms, at_ms, ..self })
    }

    /// A clock that is far before the end of the jump counts the time of the doubt from its start. So a long jump is over in between, and
    /// in doubt again around its end, where it looks like a correction.
    pub(super) fn is_over(self, now_ms: u64) -> bool {
        let is_far_before = now_ms.saturating_add(self.doubt_ms) < self.at_ms;
        let since_ms = if is_far_before { self.start_ms() } else { self.at_ms };
        now_ms >= since_ms.saturating_add(self.doubt_ms)
    }

    /// The time from which this age is certain for everything that shows it.
    pub(super) fn certain_at_ms(self, age_ms: u64) -> u64 {
        self.at_ms.saturating_add(age_ms.min(self.doubt_ms))
    }

    /// The part of a shown age that may not have passed.
    pub(super) fn doubted_ms(self, now_ms: u64, age_ms: u64) -> u64 {
        if now_ms >= self.certain_at_ms(age_ms) { 0 } else { self.gained_ms }
    }

    /// The time just before the jump.
    fn start_ms(self) -> u64 {
        self.at_ms.saturating_sub(self.gained_ms)
    }
}
