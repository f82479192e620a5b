//! An I/O throttle: limits bytes per second by pausing between chunks.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// The throttle of one task.
#[derive(Debug)]
pub(crate) struct Throttle {
    bytes_per_second: u64,
    free_at: Instant,
}

impl Throttle {
    pub(crate) fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second: bytes_per_second.max(1), free_at: Instant::now() }
    }

    /// Sets the rate in bytes per second.
    pub(crate) fn set(&mut self, bytes_per_second: u64) {
        self.bytes_per_second = bytes_per_second.max(1);
    }

    /// Charges bytes that were just spent; returns when the next may be spent.
    fn take(&mut self, bytes: u64, now: Instant) -> Instant {
        let cost = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
        self.free_at = self.free_at.max(now) + cost;
        self.free_at
    }

    /// Charges bytes, and waits until the throttle allows more. Cancel-safe: the bytes stay charged.
    pub(crate) async fn spend(&mut self, bytes: u64) {
        let until = self.take(bytes, Instant::now());
        sleep_until(until).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_budget_is_kept_over_time_and_not_saved_up() {
        let mut throttle = Throttle::new(100);
        let start = Instant::now();
        for _ in 0..10 {
            throttle.spend(50).await;
        }
        assert_eq!(start.elapsed(), Duration::from_secs(5));
        tokio::time::sleep(Duration::from_secs(100)).await;
        let again = Instant::now();
        throttle.spend(200).await;
        assert_eq!(again.elapsed(), Duration::from_secs(2));
    }
}
