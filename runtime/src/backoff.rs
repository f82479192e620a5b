//! Exponential backoff. Pure.

use std::time::Duration;

/// Pauses between attempts, each twice as long as the one before, up to a limit.
#[derive(Clone, Debug)]
pub struct Backoff {
    first: Duration,
    limit: Duration,
    pauses: u32,
}

impl Backoff {
    #[must_use]
    pub const fn new(first: Duration, limit: Duration) -> Self {
        Self { first, limit, pauses: 0 }
    }

    #[must_use]
    pub const fn from_millis(first: u64, limit: u64) -> Self {
        Self::new(Duration::from_millis(first), Duration::from_millis(limit))
    }

    pub fn next_pause(&mut self) -> Duration {
        let pause = self.nth_pause(self.pauses);
        self.pauses = self.pauses.saturating_add(1);
        pause
    }

    /// For a caller that counts the failures itself. The first pause is number 0.
    #[must_use]
    pub fn nth_pause(&self, number: u32) -> Duration {
        self.first.saturating_mul(2u32.saturating_pow(number)).min(self.limit)
    }

    /// Starts again with the first pause, after a success.
    pub fn reset(&mut self) {
        self.pauses = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_limit_and_start_again_after_a_reset() {
        let mut backoff = Backoff::from_millis(10, 50);
        assert_eq!([(); 5].map(|()| backoff.next_pause().as_millis()), [10, 20, 40, 50, 50]);
        assert_eq!(backoff.nth_pause(u32::MAX).as_millis(), 50);
        backoff.reset();
        assert_eq!(backoff.next_pause().as_millis(), 10);
    }
}
