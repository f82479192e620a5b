//! Backoff for failed operations: each pause is longer than the one before, until an operation succeeds.

use std::{pin::Pin, time::Duration};

use tokio::time::{Sleep, sleep};

/// The first pause, and the longest: a recovery is noticed soon, and a lasting failure costs next to nothing.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The pause for operations of one kind.
#[derive(Default)]
pub(super) struct Again {
    timer: Option<Pin<Box<Sleep>>>,
    failures: u32,
}

impl Again {
    /// An operation failed.
    pub(super) fn failed(&mut self) {
        if self.timer.is_none() {
            let pause = PAUSE_MIN * 2u32.saturating_pow(self.failures.min(8));
            self.timer = Some(Box::pin(sleep(pause.min(PAUSE_MAX))));
            self.failures += 1;
        }
    }

    /// An operation of this kind succeeded.
    pub(super) fn worked(&mut self) {
        self.failures = 0;
    }

    /// Resolves when it is time to try again, if an operation failed. Cancel-safe.
    pub(super) async fn due(&mut self) {
        match &mut self.timer {
            Some(timer) => timer.as_mut().await,
            None => std::future::pending().await,
        }
        self.timer = None;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn pauses_grow_until_something_works() {
        let mut again = Again::default();
        let mut pauses = Vec::new();
        for _ in 0..7 {
            let began = Instant::now();
            again.failed();
            again.failed(); // at the same time: one pause for all
            again.due().await;
            pauses.push(began.elapsed().as_millis());
        }
        assert_eq!(pauses, [250, 500, 1_000, 2_000, 4_000, 5_000, 5_000]);
        again.worked();
        let began = Instant::now();
        again.failed();
        again.due().await;
        assert_eq!(began.elapsed(), PAUSE_MIN);
    }
}
