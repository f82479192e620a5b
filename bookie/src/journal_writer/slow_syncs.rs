//! Decides when a slow group of the journal is logged. Pure.

use std::time::Duration;

use tokio::time::Instant;

/// Publishers notice a group that takes this long.
const SLOW_FROM: Duration = Duration::from_millis(100);
const LOG_EVERY: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct SlowSyncs {
    logged_at: Option<Instant>,
    unlogged: u64,
}

impl SlowSyncs {
    /// Counts a group. If it is to be logged, returns the number of slow ones since the last line, including itself.
    pub(super) fn note(&mut self, took: Duration, now: Instant) -> Option<u64> {
        if took < SLOW_FROM {
            return None;
        }
        self.unlogged += 1;
        if self.logged_at.is_some_and(|at| now < at + LOG_EVERY) {
            return None;
        }
        self.logged_at = Some(now);
        Some(std::mem::take(&mut self.unlogged))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_slow_group_is_logged_at_once_and_the_others_are_counted() {
        let (mut syncs, start) = (SlowSyncs::default(), Instant::now());
        let lines =
            [(0, 99), (1, 100), (2, 400), (10, 400), (11, 5), (12, 300)].map(|(second, ms)| {
                syncs.note(Duration::from_millis(ms), start + Duration::from_secs(second))
            });
        assert_eq!(lines, [None, Some(1), None, None, None, Some(3)]);
    }
}
