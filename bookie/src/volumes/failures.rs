//! Decides when a disk has failed for long enough to be given up (D17). Pure.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

/// The recent failures of a bookie's disks. A disk is due when it is seen to fail again, `after` its first failure or later. So
/// one error costs no disk, however long the bookie waits afterwards.
#[derive(Debug)]
pub(super) struct Failures {
    after: Duration,
    disks: BTreeMap<usize, Failing>,
}

#[derive(Debug)]
struct Failing {
    since: Instant,
    /// It has ended a run or a start, so passing an examination does not clear it.
    has_failed_run: bool,
    /// The cause of a failure that made it due.
    due: Option<String>,
}

impl Failures {
    pub(super) fn new(after: Duration) -> Self {
        Self { after, disks: BTreeMap::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.disks.is_empty()
    }

    /// All disks have served for this long without a fault.
    pub(super) fn on_served(&mut self, time: Duration) {
        if time >= self.after {
            self.disks.clear();
        }
    }

    /// A fault that began at `since` has ended a run or a start.
    pub(super) fn on_failed_run(
        &mut self,
        disk: usize,
        cause: String,
        since: Instant,
        now: Instant,
    ) {
        self.note(disk, cause, since, now).has_failed_run = true;
    }

    pub(super) fn on_examined(&mut self, disk: usize, fault: Option<String>, now: Instant) {
        if let Some(cause) = fault {
            self.note(disk, cause, now, now);
        } else if self.disks.get(&disk).is_some_and(|failing| !failing.has_failed_run) {
            self.forget(disk);
        }
    }

    /// The disks that have become due since the last call, each with its cause.
    pub(super) fn take_due(&mut self) -> BTreeMap<usize, String> {
        let due = self.disks.iter_mut();
        due.filter_map(|(disk, failing)| Some((*disk, failing.due.take()?))).collect()
    }

    pub(super) fn forget(&mut self, disk: usize) {
        self.disks.remove(&disk);
    }

    fn note(&mut self, disk: usize, cause: String, since: Instant, now: Instant) -> &mut Failing {
        let new = Failing { since, has_failed_run: false, due: None };
        let failing = self.disks.entry(disk).or_insert(new);
        failing.due = (now.duration_since(failing.since) >= self.after).then_some(cause);
        failing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn neither_one_error_nor_two_faults_with_a_recovery_between_them_cost_a_disk() {
        let (mut failures, start) = (Failures::new(Duration::from_secs(120)), Instant::now());
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        failures.on_failed_run(0, "EIO".to_owned(), at(0), at(0));
        failures.on_examined(1, Some("timeout".to_owned()), at(0));
        failures.on_examined(0, None, at(500));
        failures.on_examined(1, None, at(500));
        failures.on_examined(1, Some("timeout".to_owned()), at(600));
        assert!(failures.take_due().is_empty());
        failures.on_examined(1, Some("timeout".to_owned()), at(720));
        assert_eq!(failures.take_due(), BTreeMap::from([(1, "timeout".to_owned())]));
    }
}
