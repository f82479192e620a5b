//! Reports a compaction's progress to watchers.

use geminga_proto::ids::LedgerId;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::types::TierProgress;

/// The watchers and the progress; shared with the owner.
#[derive(Debug, Default)]
pub(crate) struct Progress(Mutex<Steps>);

#[derive(Debug, Default)]
struct Steps {
    watchers: Vec<mpsc::Sender<TierProgress>>,
    bytes_done: u64,
    bytes_total: u64,
}

impl Progress {
    pub(crate) fn watch(&self, watcher: mpsc::Sender<TierProgress>) {
        let watchers = &mut self.0.lock().watchers;
        watchers.retain(|one| !one.is_closed());
        watchers.push(watcher);
    }

    pub(crate) fn is_watched(&self) -> bool {
        !self.0.lock().watchers.is_empty()
    }

    /// Adds this many bytes to the total that is to be read.
    pub(super) fn expect(&self, bytes: u64) {
        let mut steps = self.0.lock();
        steps.bytes_total = steps.bytes_done + bytes;
    }

    pub(super) fn read(&self, bytes: u64) {
        let mut steps = self.0.lock();
        steps.bytes_done += bytes;
        steps.bytes_total = steps.bytes_total.max(steps.bytes_done);
        steps.tell("");
    }

    /// Ends the progress reports, with or without a problem, and releases the listeners.
    pub(crate) fn end(&self, problem: &str) {
        let mut steps = self.0.lock();
        if problem.is_empty() {
            steps.bytes_total = steps.bytes_done;
        }
        if steps.bytes_done > 0 || !problem.is_empty() {
            steps.tell(problem);
        }
        *steps = Steps::default();
    }
}

impl Steps {
    fn tell(&self, problem: &str) {
        for watcher in &self.watchers {
            // A slow watcher misses a progress step. Closing the channel signals the end.
            let _ = watcher.try_send(TierProgress {
                ledger: LedgerId(0),
                bytes_done: self.bytes_done,
                bytes_total: self.bytes_total,
                problem: problem.to_owned(),
            });
        }
    }
}
