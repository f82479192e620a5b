//! Closes an idle segment, and finds the time until which its policy has no work (O11). That time comes from the rules that act on
//! a loaded segment, asked about the future.

use std::{sync::atomic::Ordering, time::Duration};

use geminga_metadata::{Compare, Op, StoreError, Txn, keys};
use geminga_proto::{
    Feature, offset_set::OffsetSet, policies::TIME_MAX_MS, storage::v1::SegmentSummary,
};
use geminga_runtime::boxed;
use tokio::sync::oneshot;

use super::{Command, ManagedLedger, owner::SegmentTask, roles::RoleRequest};
use crate::{
    change::Current,
    limits,
    moment::Moment,
    offload::plan::{self, Plan, Situation},
    policy::TierPolicy,
};

/// A segment that was closed cleanly.
#[derive(Debug)]
pub struct ClosedSegment {
    current: Current,
    /// The time until its policy may have work, or a delayed message comes due; none: never.
    pub maintenance_in: Option<Duration>,
}

/// The caller that waits for each step.
#[derive(Default)]
pub(super) struct Unloading {
    pub(super) prepared: Option<oneshot::Sender<()>>,
    pub(super) closed: Option<oneshot::Sender<ClosedSegment>>,
    pub(super) role: Option<RoleRequest>,
}

impl ManagedLedger {
    /// Does the work that is due. False if some of it takes long. Cancel-safe.
    #[boxed]
    pub async fn do_due_work(&self) -> bool {
        let (answer, prepared) = oneshot::channel();
        self.commands.send(Command::DoDueWork(answer)).await.is_ok() && prepared.await.is_ok()
    }

    /// As [`Self::close`]. None if the segment was fenced.
    #[boxed]
    pub async fn unload(&self) -> Option<ClosedSegment> {
        let (answer, closed) = oneshot::channel();
        self.commands.send(Command::Unload(answer)).await.ok()?;
        closed.await.ok()
    }

    /// Adds the summary to the ledger list, unless that has changed since the close, or the summary does not fit.
    ///
    /// # Errors
    /// The store's error.
    #[boxed]
    pub async fn store_summary(
        &self,
        closed: ClosedSegment,
        summary: SegmentSummary,
    ) -> Result<(), StoreError> {
        let (resources, key) = (&self.shared.resources, keys::segment_list(self.shared.segment));
        if resources.feature_level.load(Ordering::Relaxed) >= Feature::SegmentSummaries.level()
            && let Some(value) = closed.current.list.encode_with(summary)
        {
            let is_unchanged = Compare::ModRevision(key.clone(), closed.current.revision);
            resources.store.txn(Txn::new().when(is_unchanged).then(Op::put(key, value))).await?;
        }
        Ok(())
    }

    /// The summary that the last owner has stored, if it unloaded the segment.
    #[must_use]
    pub fn summary_at_load(&self) -> Option<&SegmentSummary> {
        self.shared.summary_at_load.as_deref()
    }
}

impl SegmentTask {
    pub(super) fn answer_if_prepared(&mut self) {
        if self.unloading.prepared.is_none() {
            return;
        }
        if self.compaction.is_running() || self.old_ledgers.is_busy() || self.split.is_some() {
            self.unloading.prepared = None;
        } else if self.is_quiet()
            && self.changes.is_free()
            && self.expiry.is_quiet()
            && !self.log_start.is_searching()
            && let Some(answer) = self.unloading.prepared.take()
        {
            let _or_gone = answer.send(());
        }
    }

    pub(super) fn answer_if_closed(&mut self) {
        let Some(answer) = self.unloading.closed.take() else { return };
        if self.life.fenced().is_some() {
            return;
        }
        let (now, proven) = (self.shared.resources.moment(), self.shared.config().clock_proven);
        let not_due = self.not_due_at(now);
        let maintenance_in = first_time(Duration::from_millis(TIME_MAX_MS), |time| {
            let then = now.after(time, proven);
            self.policy_has_work(then) || (not_due > 0 && self.not_due_at(then) < not_due)
        });
        // A ledger with references keeps the staging objects of all topics, whatever the policy says (DL7).
        let latest = self.has_references().then_some(self.shared.config().staged_ledger_age);
        let maintenance_in = maintenance_in.into_iter().chain(latest).min();
        drop(answer.send(ClosedSegment { current: self.changes.current(), maintenance_in }));
    }

    /// The delayed messages from the slowest cursor on.
    fn not_due_at(&self, now: Moment) -> u64 {
        let end = self.shared.end.borrow().0;
        let backlog = self.settling.slowest_cursor().map_or(end, |slowest| slowest.0)..end;
        self.shared.dues.lock().not_due_of(&OffsetSet::default(), backlog, now.now_ms)
    }

    /// A later moment never turns a yes into a no.
    pub(super) fn policy_has_work(&self, now: Moment) -> bool {
        let Some(policy) = self.shared.policy.borrow().clone() else {
            return self.has_references() && self.plan_has_work(None, now);
        };
        let (list, end) = (self.changes.list(), self.shared.stable_offset());
        let start = self.shared.view.log_start().max(list.external_log_start);
        let open = *self.shared.open_counts.lock();
        let expires = |cutoff_ms| self.may_have_expired(&open, end, cutoff_ms);
        limits::expires_before(&policy, now).is_some_and(expires)
            || self.cutoff_to_search(self.start_rule(&policy), start, now).is_some()
            || self.may_be_due(&policy, now)
            || self.plan_has_work(Some(policy), now)
    }

    fn plan_has_work(&self, policy: Option<TierPolicy>, now: Moment) -> bool {
        self.decide_by(policy, |present| {
            let plan = plan::plan(&Situation { now, ..present.clone() });
            Plan { upload: plan.upload.filter(|_| present.cold), ..plan } != Plan::default()
        })
    }

    /// Whether a closed ledger with references is on bookies.
    fn has_references(&self) -> bool {
        self.changes.list().data.iter().any(|row| row.staged_bytes() > 0)
    }
}

/// The first whole second from which a condition holds, up to `longest`.
pub(super) fn first_time(longest: Duration, holds: impl Fn(Duration) -> bool) -> Option<Duration> {
    let (mut low, mut high) = (0, longest.as_secs());
    if !holds(Duration::from_secs(high)) {
        return None;
    }
    while low < high {
        let middle = low + (high - low) / 2;
        match holds(Duration::from_secs(middle)) {
            true => high = middle,
            false => low = middle + 1,
        }
    }
    Some(Duration::from_secs(low))
}
