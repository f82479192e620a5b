//! Catches the signals that end a benchmark, so that it can delete its topics and files.

use std::io;

use geminga_cli::{Failure, StopSignals};
use geminga_runtime::tasks::Tasks;
use tokio_util::sync::CancellationToken;

/// Ctrl-C, SIGTERM and SIGHUP alike.
pub(super) struct Interrupts {
    /// Stop and clean up.
    pub(super) first: CancellationToken,
    /// Do not wait for that either.
    pub(super) second: CancellationToken,
    tasks: Tasks,
}

impl Interrupts {
    pub(super) fn catch() -> io::Result<Self> {
        let mut signals = StopSignals::catch()?.with_hangup()?;
        let tokens = [CancellationToken::new(), CancellationToken::new()];
        let [first, second] = tokens.clone();
        let tasks = Tasks::new("bench");
        tasks.spawn("signals", async move {
            for token in tokens {
                signals.recv().await;
                token.cancel();
            }
        });
        Ok(Self { first, second, tasks })
    }

    /// Drops `work` at the first signal.
    pub(super) async fn end<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let done = self.first.run_until_cancelled(work).await;
        done.unwrap_or_else(|| Err(Failure::failed("interrupted")))
    }
}

impl Drop for Interrupts {
    fn drop(&mut self) {
        self.tasks.abort();
    }
}
