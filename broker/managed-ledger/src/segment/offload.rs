//! The owner's work on old ledgers. Each offload step, each trim, and each creation or expansion of an index ledger is a list
//! change of the lowest priority. Uploads and object checks run outside the owner's task.

use std::{
    collections::BTreeSet,
    ops::Range,
    sync::{Arc, atomic::Ordering},
};

use futures::FutureExt;
use geminga_ledger::LedgerWriter;
use geminga_proto::{
    Feature,
    ids::{LedgerId, Offset, SegmentId},
};
use geminga_runtime::clock::Timestamp;
use tokio::sync::mpsc;

use super::{
    changes::Job,
    jobs::Done,
    old_ledgers::{OldLedgersEvent, Uploaded},
    owner::SegmentTask,
    trims::PREEMPTED,
};
use crate::{
    change::{Bound, ChangeError, Current},
    list::{List, Listed, Stage},
    offload::{
        check::{Verdict, check},
        merge::WHOLE_OBJECTS_MAX,
        plan,
        plan::{CROWDED, Plan, Situation, StagedTimes},
        upload::{Upload, UploadError},
    },
    policy::TierPolicy,
    policy_keys::PolicyKeys,
    resources::{read_memory_bytes, upload_memory_bytes},
    staging::ResolveError,
    types::TierProgress,
};

const NO_COLD_STORAGE: &str = "no cold storage is configured";

/// Why the last steps failed; empty for those that did not.
#[derive(Debug, Default)]
pub(super) struct StepErrors {
    pub(super) upload: String,
    /// Why a ledger stays on bookies although it was uploaded.
    pub(super) check: String,
    /// Why the last trim or deletion failed.
    pub(super) change: String,
    pub(super) compaction: String,
    /// The ledgers whose upload has met a missing or damaged staging object, until they are uploaded or trimmed.
    pub(super) damaged_staging: BTreeSet<LedgerId>,
}

impl StepErrors {
    /// An error ends with its ledger. One whose upload has failed stays listed as uploading.
    fn trimmed(&mut self, list: &List) {
        self.change.clear();
        self.damaged_staging.retain(|ledger| list.data.iter().any(|row| row.id == *ledger));
        if list.data.iter().all(|row| row.stage() != Some(Stage::Uploading)) {
            self.upload.clear();
        }
    }
}

/// The result of a list change that concerns old ledgers.
pub(super) struct OldLedgersChanged {
    pub(super) step: Step,
    pub(super) result: Result<Current, ChangeError>,
}

/// The purpose of the list change.
pub(super) enum Step {
    BeginUpload(LedgerId, [u8; 16]),
    ListUpload(LedgerId),
    Delete(LedgerId),
    /// Trims this many ledgers from the front.
    Trim(usize),
    /// Nothing has changed: the chunks after the end of a planned trim were examined.
    FindCut(Range<Offset>),
    /// Nothing has changed: the policy of a planned trim is the stored one.
    CheckPolicy(PolicyKeys),
    /// Messages below this offset have expired (M7).
    LogStart(Offset),
    /// An index ledger was expanded into the list.
    Unbind(LedgerId, Arc<Vec<Listed>>),
}

impl SegmentTask {
    /// The next list change about old ledgers, if one is due.
    pub(super) fn next_old_ledgers_job(&mut self) -> Option<Job> {
        // Nothing is started while the claim is provisional (O3).
        if self.life.is_closing() || !self.may_change() {
            return None;
        }
        if let Some(uploaded) = self.old_ledgers.take_uploaded() {
            return Some(self.list_upload(uploaded));
        }
        if let Some(job) = self.next_log_start_job() {
            return Some(job);
        }
        self.old_ledgers.note_roll(self.changes.list());
        if !self.old_ledgers.take_due() {
            return None;
        }
        let policy = self.shared.policy.borrow().clone();
        let planned_by = policy.as_ref().map(|policy| policy.read_from.clone()).unwrap_or_default();
        let Plan { snapshot, trim, follow, unbind, delete, upload, bind } =
            self.decide_by(policy, plan::plan);
        // Without settles, nothing else has triggered a snapshot.
        if snapshot {
            self.replay.want();
        }
        if let Some(listed) = self.old_ledgers.to_check(&delete).and_then(|id| self.listed(id)) {
            self.start_check(listed);
        }
        let is_policy_checked =
            self.old_ledgers.checked_policy.take().as_ref() == Some(&planned_by);
        // Reserved cursors move first, and likewise only by a checked policy.
        let trim = if trim > 0 && is_policy_checked { self.move_reserved(trim) } else { trim };
        if trim > 0 {
            return Some(self.find_cut(trim).unwrap_or_else(|| match is_policy_checked {
                true => self.trim_data(trim, planned_by),
                false => self.check_policy(planned_by),
            }));
        }
        if follow && self.publishing.lane.is_idle() {
            return Some(self.follow_last());
        }
        if let Some(ledger) = self.old_ledgers.checks.to_delete(&delete) {
            return Some(self.delete_offloaded(ledger));
        }
        if let Some(chapter) = unbind.and_then(|id| self.listed(id)) {
            return Some(self.unbind(chapter));
        }
        let upload = self.old_ledgers.checks.to_upload().or(upload);
        let upload = upload.filter(|_| self.old_ledgers.may_upload());
        let upload = upload.and_then(|ledger| self.begin_upload(ledger));
        upload.or_else(|| self.bind(bind?))
    }

    fn listed(&self, id: LedgerId) -> Option<Listed> {
        self.changes.list().data.iter().find(|listed| listed.id == id).cloned()
    }

    /// Whether the list is so long that its old rows go into index ledgers before any other work.
    pub(super) fn is_crowded(&self) -> bool {
        let rows = self.shared.chapter_rows();
        rows.is_some_and(|rows| self.changes.list().data.len() > CROWDED * rows)
    }

    /// Moves these rows into an index ledger.
    fn bind(&self, rows: Range<usize>) -> Option<Job> {
        let lineage = self.shared.lineage()?;
        let (changer, current) = (self.changer(), self.changes.current());
        Some(async move { Done::Bound(changer.bind(current, rows, &lineage).await) }.boxed())
    }

    pub(super) fn bound(&mut self, result: Result<Bound, ChangeError>) {
        let why = match result {
            Ok((current, problem)) => {
                self.changes.made(current);
                self.show();
                self.look_again(); // what was not finished is deleted by the next compaction
                problem
            }
            Err(ChangeError::Fenced(why)) => return self.life.fence(&why),
            Err(ChangeError::NotNow(why)) => Some(why),
        };
        match why {
            Some(why) => {
                tracing::info!(
                    topic = self.shared.segment.topic.0,
                    why,
                    "index ledger not created"
                );
                self.changes.pause();
            }
            None => drop(self.shared.metrics().chapters.inc()),
        }
    }

    /// Expands an index ledger into the list, because its oldest ledger is due.
    fn unbind(&mut self, chapter: Listed) -> Job {
        let preempt = self.changes.preemptible();
        let (changer, current) = (self.changer(), self.changes.current());
        let view = Arc::clone(&self.shared.view);
        async move {
            let read = preempt.run_until_cancelled(view.rows(&chapter)).await;
            let (rows, result) = match read {
                Some(Ok(rows)) => {
                    let result = changer.unbind(current, chapter.id, &rows).await;
                    (rows, result)
                }
                Some(Err(error)) => (Arc::default(), Err(ChangeError::NotNow(error.to_string()))),
                None => (Arc::default(), Err(ChangeError::NotNow(PREEMPTED.to_owned()))),
            };
            Done::OldLedgers(OldLedgersChanged { step: Step::Unbind(chapter.id, rows), result })
        }
        .boxed()
    }

    /// Asks a function of [`plan`] about the segment as it is now.
    pub(super) fn decide_by<T>(
        &self,
        mut policy: Option<TierPolicy>,
        decide: impl FnOnce(&Situation<'_>) -> T,
    ) -> T {
        if self.shared.role().is_standby {
            policy = Some(self.policy_of_copy(policy));
        } else if let Some(policy) = &mut policy {
            // Expired messages are trimmed like deleted ones, regardless of the current retention.
            policy.deleted_below = self.shared.view.log_start();
            // Under `compact,delete` an older broker hides the keys below the first offset of the log.
            let level = self.shared.resources.feature_level.load(Ordering::Relaxed);
            policy.compaction.lag_max_ms.take_if(|_| level < Feature::LogStart.level());
        }
        let now = self.shared.resources.moment();
        let waits = policy.as_ref().is_some_and(|policy| policy.waits_for_readers);
        let left = self.old_ledgers.time_for_readers().filter(|_| waits);
        decide(&Situation {
            list: self.changes.list(),
            now,
            kept_until_ms: left.map_or(0, |left| now.now_ms + left.as_millis() as u64),
            policy: policy.as_ref(),
            slowest: self.slowest_with_chunks(),
            dedup_next: self.replay.next(),
            stable: self.shared.stable_offset(),
            copied_to: Offset(self.shared.copied_to.load(Ordering::Relaxed)),
            compacting: self.compaction.is_running() || self.owed_horizon().is_some(),
            open_bytes: self.shared.view.open_bytes(),
            forced: self.old_ledgers.forced(),
            cold: self.shared.resources.cold.is_some(),
            chapter_rows: self.shared.chapter_rows(),
            staged: StagedTimes::of(self.shared.config()),
        })
    }

    /// The list names the upload before its first object is written (X1).
    fn begin_upload(&mut self, ledger: LedgerId) -> Option<Job> {
        let listed = self.listed(ledger)?;
        let Some(cold) = self.shared.resources.cold_storage() else {
            self.upload_failed(ledger, NO_COLD_STORAGE.to_owned());
            return None;
        };
        let objects = listed.counts.bytes / cold.config().object_bytes.max(1);
        let least = if listed.staged_bytes() > 0 { WHOLE_OBJECTS_MAX } else { 0 };
        let objects = objects.max(least) as usize + 2;
        let uuid = self.shared.resources.random.uuid();
        let (changer, current) = (self.changer(), self.changes.current());
        let at_ms = self.shared.now_ms();
        let begin = async move {
            let result = changer.begin_upload(current, ledger, uuid, at_ms, objects).await;
            Done::OldLedgers(OldLedgersChanged { step: Step::BeginUpload(ledger, uuid), result })
        };
        Some(begin.boxed())
    }

    fn start_upload(&mut self, ledger: LedgerId, uuid: [u8; 16]) {
        let cold = self.shared.resources.cold_storage();
        let (Some(listed), Some(cold)) = (self.listed(ledger), cold) else {
            return;
        };
        let (watchers, bytes_before, bytes_total) = self.old_ledgers.watchers(ledger);
        let budget = self.shared.resources.offload_bytes.clone();
        let upload = Upload {
            view: Arc::clone(&self.shared.view),
            cold: cold.clone(),
            segment: self.shared.segment,
            listed,
            uuid,
            budget_bytes: budget.total(),
            block_bytes: cold.config().block_bytes,
            object_bytes: cold.config().object_bytes,
            watchers,
            bytes_before,
            bytes_total,
        };
        let bytes = upload_memory_bytes(&upload.cold, self.shared.config());
        let resources = &self.shared.resources;
        let task = if upload.listed.staged_bytes() > 0 {
            resources.tasks.spawn_returning("offload", upload.consolidate(Arc::clone(resources)))
        } else {
            resources.tasks.spawn_returning("offload", async move {
                // An upload that would exceed the budget waits. A single upload always fits.
                let _permit = budget.acquire(bytes).await;
                upload.run().await
            })
        };
        self.old_ledgers.begin_upload(ledger, uuid, task);
    }

    fn start_check(&mut self, listed: Listed) {
        let (ledger, resources) = (listed.id, &self.shared.resources);
        let (view, shared) = (Arc::clone(&self.shared.view), Arc::clone(resources));
        let cold = resources.cold_storage().cloned();
        let bytes = read_memory_bytes(self.shared.config());
        let run = async move {
            let Some(cold) = cold else { return Verdict::Unavailable(NO_COLD_STORAGE.to_owned()) };
            let _permit = shared.offload_bytes.acquire(bytes).await;
            check(&view, &shared, &cold, listed).await
        };
        self.old_ledgers.checks.begin(ledger, resources.tasks.spawn_returning("object check", run));
    }

    fn checked(&mut self, ledger: LedgerId, verdict: &Verdict) {
        let Some(listed) = self.listed(ledger) else { return };
        self.old_ledgers.checked(&listed, verdict, self.shared.config().offload_retry);
        let (topic, segment) = (self.shared.segment.topic.0, self.shared.segment.segment);
        let ledger = ledger.0;
        match verdict {
            Verdict::Intact => {}
            Verdict::Damaged(why) => {
                self.shared.metrics().object_damage.inc();
                tracing::error!(topic, segment, ledger, why, "object damaged: uploading it again");
                self.shared.errors.lock().upload.clone_from(why);
            }
            Verdict::BothIncomplete(why) => {
                self.shared.metrics().object_damage.inc();
                tracing::error!(topic, segment, ledger, why, "object damaged: both copies stay");
                self.shared.errors.lock().check.clone_from(why);
            }
            Verdict::Unavailable(why) => {
                tracing::warn!(
                    topic,
                    segment,
                    ledger,
                    why,
                    "objects not checked: bookies keep the ledger"
                );
                self.shared.errors.lock().check.clone_from(why);
            }
        }
        self.clear_check_error();
    }

    fn clear_check_error(&self) {
        if !self.old_ledgers.checks.has_failures() {
            self.shared.errors.lock().check.clear();
        }
    }

    pub(super) fn old_ledgers_event(&mut self, event: OldLedgersEvent) {
        match event {
            OldLedgersEvent::PolicySet => {
                self.shared.errors.lock().change.clear();
                self.look_again();
                self.watch_backlog();
                self.look_for_log_start(true);
            }
            OldLedgersEvent::UploadEnded(_, Ok(time)) => {
                self.shared.metrics().upload_duration.observe(time.as_secs_f64());
            }
            OldLedgersEvent::UploadEnded(ledger, Err(error)) => {
                self.shared.metrics().upload_failures.inc();
                if let UploadError::Staged(ResolveError::Damaged(why)) = &error {
                    self.shared.metrics().object_damage.inc();
                    self.shared.errors.lock().damaged_staging.insert(ledger);
                    let SegmentId { topic, segment } = self.shared.segment;
                    let (topic, ledger) = (topic.0, ledger.0);
                    tracing::error!(
                        topic,
                        segment,
                        ledger,
                        why,
                        "staging object damaged: `geminga doctor` names the topic and the next step"
                    );
                }
                self.upload_failed(ledger, error.to_string());
            }
            OldLedgersEvent::Checked(ledger, verdict) => self.checked(ledger, &verdict),
        }
    }

    /// The ledger stays listed as uploading; its upload is begun again under another uuid after a pause (X1, X4).
    fn upload_failed(&mut self, ledger: LedgerId, why: String) {
        tracing::warn!(
            topic = self.shared.segment.topic.0,
            segment = self.shared.segment.segment,
            ledger = ledger.0,
            why,
            "ledger not offloaded"
        );
        self.old_ledgers.upload_failed(ledger, &why, self.shared.config().offload_retry);
        self.shared.errors.lock().upload = why;
    }

    /// The objects were read back (X2).
    fn list_upload(&mut self, Uploaded { ledger, uuid, objects }: Uploaded) -> Job {
        let (changer, current) = (self.changer(), self.changes.current());
        let at_ms = self.shared.now_ms();
        let (policy, times) =
            (self.shared.policy.borrow().clone(), StagedTimes::of(self.shared.config()));
        let lag = self.listed(ledger).and_then(|it| plan::delete_lag(&it, policy.as_ref(), times));
        let lag = lag.unwrap_or_default();
        async move {
            let result = changer.uploaded(current, ledger, uuid, at_ms, &objects).await;
            if result.is_ok() {
                changer.announce_departure(ledger, Timestamp(at_ms).plus(lag)).await;
            }
            Done::OldLedgers(OldLedgersChanged { step: Step::ListUpload(ledger), result })
        }
        .boxed()
    }

    /// Deletes the ledger from bookies once the lag is over and its objects are intact. The objects are then the only copy (X3).
    fn delete_offloaded(&mut self, ledger: LedgerId) -> Job {
        let (changer, current) = (self.changer(), self.changes.current());
        let at_ms = self.shared.now_ms();
        async move {
            let result = changer.delete_offloaded(current, &[ledger], at_ms).await;
            Done::OldLedgers(OldLedgersChanged { step: Step::Delete(ledger), result })
        }
        .boxed()
    }

    pub(super) fn old_ledgers_changed(
        &mut self,
        OldLedgersChanged { step, result }: OldLedgersChanged,
    ) {
        match result {
            Ok(current) => {
                self.changes.made(current);
                self.show();
                self.old_ledgers.look_again();
                self.old_ledgers.list_changed(self.changes.list());
                self.clear_check_error();
                self.note_step(step);
            }
            Err(ChangeError::Fenced(why)) => self.life.fence(&why),
            Err(ChangeError::NotNow(why)) => match step {
                Step::BeginUpload(ledger, _) | Step::ListUpload(ledger) => {
                    self.upload_failed(ledger, why);
                }
                // Nothing happened, and nothing depends on it: the next tick plans anew.
                Step::Delete(_)
                | Step::Trim(_)
                | Step::FindCut(_)
                | Step::CheckPolicy(_)
                | Step::LogStart(_)
                | Step::Unbind(..) => {
                    tracing::info!(topic = self.shared.segment.topic.0, why, "nothing trimmed");
                    self.shared.errors.lock().change = why;
                }
            },
        }
        // The list now shows what was deleted. After a refusal, nothing was.
        self.shared.view.set_floor(Offset(0));
    }

    fn note_step(&mut self, step: Step) {
        let (topic, segment) = (self.shared.segment.topic.0, self.shared.segment.segment);
        match step {
            Step::BeginUpload(ledger, uuid) => self.start_upload(ledger, uuid),
            Step::ListUpload(ledger) => {
                self.shared.errors.lock().upload.clear();
                self.shared.errors.lock().damaged_staging.remove(&ledger);
                let listed = self.listed(ledger);
                let (bytes, object_bytes) =
                    listed.map_or((0, 0), |one| (one.counts.bytes, one.object_bytes()));
                let metrics = self.shared.metrics();
                metrics.uploads.inc();
                metrics.upload_bytes.inc_by(object_bytes);
                self.old_ledgers.upload_listed(ledger, bytes);
                let ledger = ledger.0;
                tracing::info!(topic, segment, ledger, bytes, object_bytes, "ledger offloaded");
            }
            Step::Delete(LedgerId(ledger)) => {
                self.shared.errors.lock().change.clear();
                self.shared.metrics().offloaded_deletes.inc();
                tracing::info!(topic, segment, ledger, "offloaded ledgers deleted on bookies");
            }
            Step::FindCut(Range { start, end }) => {
                self.old_ledgers.cut_messages.insert(start, end);
            }
            Step::CheckPolicy(keys) => self.old_ledgers.checked_policy = Some(keys),
            Step::LogStart(start) => self.log_start_stored(start),
            Step::Unbind(chapter, rows) => self.old_ledgers.unbound(chapter, &rows),
            Step::Trim(ledgers) => {
                self.shared.metrics().trimmed_ledgers.inc_by(ledgers as u64);
                let list = self.changes.list();
                self.shared.errors.lock().trimmed(list);
                self.expiry.trimmed(list.first_offset);
                self.old_ledgers.trimmed(list);
                let first_offset = list.first_offset.0;
                tracing::info!(topic, segment, ledgers, first_offset, "ledgers trimmed");
            }
        }
    }

    /// Offloads every closed ledger now. With `roll`, the open one is closed first.
    pub(super) fn begin_offload(&mut self, roll: bool, watcher: mpsc::Sender<TierProgress>) {
        let publishing = &mut self.publishing;
        let has_some = publishing.counts().entries > 0 || !publishing.lane.is_empty();
        if roll && has_some && !self.life.is_closing() {
            publishing.lane.want_roll();
            self.old_ledgers.force_after_roll(publishing.lane.writer().map(LedgerWriter::id));
        }
        self.old_ledgers.force_all(self.changes.list(), watcher);
    }
}
