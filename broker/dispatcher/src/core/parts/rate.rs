//! The delivery rate limit that a policy sets.

use crate::{Rates, Throttle};

/// The rate limit, and the deliveries that waited for it. Deliveries take tokens from a bucket, and none is considered while the
/// bucket is in debt. It uses milliseconds of a monotonic clock instead of the core's time, so that setting the wall clock delays
/// no delivery.
#[derive(Debug, Default)]
pub(crate) struct Throttled {
    throttle: Throttle,
    now_ms: u64,
    /// Set while a deliverable message waits for the rate limit: the time up to which that wait was counted.
    holds_since: Option<u64>,
    /// The next delivery waited for the rate.
    waited: bool,
}

impl Throttled {
    pub(crate) fn set(&mut self, rates: Rates) {
        self.throttle.set(rates, self.now_ms);
    }

    /// Returns how long a message has waited since the wait was last counted.
    pub(crate) fn time_goes_on(&mut self, now_ms: u64) -> u64 {
        self.now_ms = self.now_ms.max(now_ms);
        match &mut self.holds_since {
            Some(since) => self.now_ms - std::mem::replace(since, self.now_ms),
            None => 0,
        }
    }

    /// Milliseconds until the rate limit allows a delivery; none: never.
    pub(crate) fn wait_ms(&self) -> Option<u64> {
        self.throttle.wait_ms(self.now_ms)
    }

    /// As [`Self::wait_ms`], if something waits for it.
    pub(crate) fn next_ms(&self) -> Option<u64> {
        self.holds_since?;
        self.wait_ms()
    }

    /// Whether the rate limit blocks all deliveries now.
    pub(crate) fn holds(&self) -> bool {
        self.wait_ms() != Some(0)
    }

    /// Whether something deliverable waits for the rate from now on.
    pub(crate) fn set_waits(&mut self, waits: bool) {
        self.waited |= waits;
        self.holds_since = waits.then(|| self.holds_since.unwrap_or(self.now_ms));
    }

    /// Charges a delivery to the rate limit. Returns whether it had waited.
    pub(crate) fn charge(&mut self, messages: u64, bytes: u64) -> bool {
        self.throttle.take(messages, bytes, self.now_ms);
        std::mem::take(&mut self.waited)
    }

    /// Whether nothing is owed.
    pub(crate) fn owes_nothing(&self) -> bool {
        self.throttle.is_fresh(self.now_ms)
    }
}
