//! The owner's checks of uploaded ledgers (X3). One check runs at a time, in parallel with the owner. Its result decides whether
//! the ledger is deleted from the bookies, uploaded again, or checked again later.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use geminga_proto::ids::LedgerId;
use tokio::{task::JoinHandle, time::Instant};

use crate::offload::check::Verdict;

/// A ledger may be deleted for this long after its objects were found intact. A refused deletion is tried again without a new check.
const INTACT_FOR: Duration = Duration::from_secs(60);
/// The longest pause before a ledger whose check failed is checked again.
const RETRY_MAX: Duration = Duration::from_secs(3_600);
/// The same if the store did not answer. Such a check reads little, and a ledger with references holds all staging objects (DL3).
const UNAVAILABLE_RETRY_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct ObjectChecks {
    running: Option<Running>,
    /// The ledger that was last found intact, and when.
    intact: Option<(LedgerId, Instant)>,
    /// Ledgers that are to be uploaded again.
    damaged: BTreeSet<LedgerId>,
    /// Ledgers whose last check failed: when to try again, and the pause before that.
    failed: BTreeMap<LedgerId, (Instant, Duration)>,
    /// The store did not answer, so no ledger is checked before this.
    not_before: Option<Instant>,
}

/// A check ends with its owner.
struct Running {
    ledger: LedgerId,
    task: JoinHandle<Verdict>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl ObjectChecks {
    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// The ledger to check now: one of those that an operator `asked` for, else the first of those `due` for deletion.
    pub(super) fn to_check(
        &self,
        asked: &BTreeSet<LedgerId>,
        due: &[LedgerId],
    ) -> Option<LedgerId> {
        if self.running.is_some() {
            return None;
        }
        let now = Instant::now();
        let waits = self.to_delete(due).is_some() || self.not_before.is_some_and(|at| now < at);
        let is_ready = |ledger: &&LedgerId| {
            !waits
                && !self.damaged.contains(*ledger)
                && self.failed.get(*ledger).is_none_or(|(at, _)| *at <= now)
        };
        asked.first().or_else(|| due.iter().find(is_ready)).copied()
    }

    /// The one of the ledgers `due` for deletion whose objects were just found intact.
    pub(super) fn to_delete(&self, due: &[LedgerId]) -> Option<LedgerId> {
        let (ledger, at) = self.intact?;
        (at.elapsed() < INTACT_FOR && due.contains(&ledger)).then_some(ledger)
    }

    /// A ledger whose objects are damaged.
    pub(super) fn to_upload(&self) -> Option<LedgerId> {
        self.damaged.first().copied()
    }

    pub(super) fn is_damaged(&self, ledger: LedgerId) -> bool {
        self.damaged.contains(&ledger)
    }

    pub(super) fn has_failures(&self) -> bool {
        !self.failed.is_empty()
    }

    /// Starts a check. An earlier result of intact no longer applies to the ledger.
    pub(super) fn begin(&mut self, ledger: LedgerId, task: JoinHandle<Verdict>) {
        self.intact.take_if(|(intact, _)| *intact == ledger);
        self.running = Some(Running { ledger, task });
    }

    /// The verdict of the running check. Cancel-safe; pending for ever without one.
    pub(super) async fn next(&mut self) -> (LedgerId, Verdict) {
        let Some(running) = &mut self.running else { return std::future::pending().await };
        let ended = |_| Verdict::Unavailable("the check's task ended".to_owned());
        let checked = (running.ledger, (&mut running.task).await.unwrap_or_else(ended));
        self.running = None;
        checked
    }

    /// Records a verdict. `pause` follows a failed check, doubled for each failure of this ledger.
    pub(super) fn record(&mut self, ledger: LedgerId, verdict: &Verdict, pause: Duration) {
        let (now, before) = (Instant::now(), self.failed.remove(&ledger));
        self.not_before = matches!(verdict, Verdict::Unavailable(_)).then(|| now + pause);
        match verdict {
            Verdict::Intact => self.intact = Some((ledger, now)),
            Verdict::Damaged(_) => drop(self.damaged.insert(ledger)),
            Verdict::BothIncomplete(_) | Verdict::Unavailable(_) => {
                let is_unavailable = matches!(verdict, Verdict::Unavailable(_));
                let pause_max = if is_unavailable { UNAVAILABLE_RETRY_MAX } else { RETRY_MAX };
                let pause = (2 * before.map_or(pause, |(_, before)| before)).min(pause_max);
                self.failed.insert(ledger, (now + pause, pause));
            }
        }
    }

    /// Forgets every ledger that has left the stage `Uploaded`, so that no verdict outlives the objects it is about.
    pub(super) fn retain(&mut self, is_uploaded: impl Fn(LedgerId) -> bool) {
        self.running.take_if(|running| !is_uploaded(running.ledger));
        self.intact.take_if(|(ledger, _)| !is_uploaded(*ledger));
        self.damaged.retain(|ledger| is_uploaded(*ledger));
        self.failed.retain(|ledger, _| is_uploaded(*ledger));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_ledger_is_checked_again_within_a_minute_however_long_the_store_was_down() {
        let (mut checks, ledger) = (ObjectChecks::default(), LedgerId(1));
        for _ in 0..20 {
            checks.record(ledger, &Verdict::Unavailable(String::new()), Duration::from_secs(10));
            assert_eq!(checks.to_check(&BTreeSet::new(), &[ledger]), None);
            tokio::time::advance(UNAVAILABLE_RETRY_MAX).await;
            assert_eq!(checks.to_check(&BTreeSet::new(), &[ledger]), Some(ledger));
        }
    }
}
