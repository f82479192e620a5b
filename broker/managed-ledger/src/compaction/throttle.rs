//! Throttles compaction in favour of traffic. Both share a byte rate: compaction gets what publishing and reading leave, and always
//! a small minimum.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use crate::resources::Resources;

/// However busy the broker is, compaction gets this part of its rate.
const ALWAYS: u64 = 16;

/// The rate that compaction may use beside this much traffic, in bytes per second.
fn left(bytes_per_s: u64, traffic_per_s: u64) -> u64 {
    bytes_per_s.saturating_sub(traffic_per_s).max(bytes_per_s / ALWAYS).max(1)
}

/// The minimum duration of the work on `bytes`.
fn time_of(bytes: u64, rate: u64) -> Duration {
    Duration::from_secs_f64(bytes as f64 / rate as f64)
}

/// The throttle of one run.
#[derive(Debug)]
pub(crate) struct Throttle {
    resources: Arc<Resources>,
    /// Traffic so far, and when that was.
    seen: (u64, Instant),
    /// When the present step's work began.
    began: Instant,
}

impl Throttle {
    pub(crate) fn new(resources: Arc<Resources>) -> Self {
        let now = Instant::now();
        let seen = (resources.traffic_bytes(), now);
        Self { resources, seen, began: now }
    }

    /// Accounts for the bytes processed since the last step, and waits until they have taken the time that the rate requires.
    /// Cancel-safe.
    pub(crate) async fn step(&mut self, bytes: u64) {
        let most = self.resources.config.compaction_bytes_per_s;
        let (before, since) = self.seen;
        let traffic = self.resources.traffic_bytes();
        // Measure over a minimum interval, because a burst within a millisecond is not a meaningful rate.
        let over = since.elapsed().max(time_of(bytes, most.max(1))).max(Duration::from_millis(1));
        let per_s = (traffic.wrapping_sub(before) as f64 / over.as_secs_f64()) as u64;
        self.seen = (traffic, Instant::now());
        let pause = time_of(bytes, left(most, per_s)).saturating_sub(self.began.elapsed());
        if pause.is_zero() {
            tokio::task::yield_now().await;
        } else {
            sleep(pause).await;
        }
        self.began = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compaction_takes_what_traffic_leaves_and_a_sixteenth_always() {
        assert_eq!(left(1_600, 0), 1_600);
        assert_eq!(left(1_600, 1_000), 600);
        assert_eq!(left(1_600, 1_599), 100);
        assert_eq!(left(1_600, 9_999), 100);
        assert_eq!(left(0, 5), 1, "it never stands still");
        assert_eq!(time_of(800, left(1_600, 0)), Duration::from_millis(500));
    }
}
