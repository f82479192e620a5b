//! The owner's state for old ledgers, besides the list: whether work is due, the upload and the check in progress, and requests to
//! offload now.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use geminga_proto::ids::{LedgerId, Offset};
use geminga_runtime::backoff::Backoff;
use tokio::{sync::mpsc, task::JoinHandle, time::Instant};

use super::{Shared, object_checks::ObjectChecks};
use crate::{
    list::{List, Listed, ListedState, Object, Stage},
    offload::{check::Verdict, plan::waits, upload::UploadError},
    policy_keys::PolicyKeys,
    types::TierProgress,
};

/// Longest pause after failed uploads.
const RETRY_MAX: Duration = Duration::from_secs(30);
/// The ticks after a takeover in which readers may reconnect: by default two minutes, twice the longest pause of Pulsar's clients.
const READER_TICKS: u32 = 12;

/// One ledger at a time is uploaded, and pauses between uploads that fail grow.
pub(super) struct OldLedgers {
    /// Something may be due.
    due: bool,
    upload: Option<Running>,
    /// Read back whole, and not listed as such yet.
    uploaded: Option<Uploaded>,
    failures: u32,
    not_before: Option<Instant>,
    forced: Forced,
    pub(super) checks: ObjectChecks,
    /// By the end of a planned trim, the end of the chunked messages that begin before it.
    pub(super) cut_messages: BTreeMap<Offset, Offset>,
    /// The policy that was found to be the stored one since the last plan.
    pub(super) checked_policy: Option<PolicyKeys>,
    /// Until then, readers of the previous owner may come back.
    readers_until: Option<Instant>,
}

/// An upload that runs in parallel with the owner, and stops with it.
struct Running {
    ledger: LedgerId,
    uuid: [u8; 16],
    begun: Instant,
    task: JoinHandle<Result<Vec<Object>, UploadError>>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The objects of an upload.
pub(super) struct Uploaded {
    pub(super) ledger: LedgerId,
    pub(super) uuid: [u8; 16],
    pub(super) objects: Vec<Object>,
}

pub(super) enum OldLedgersEvent {
    PolicySet,
    /// The duration of the ledger's upload, or its error.
    UploadEnded(LedgerId, Result<Duration, UploadError>),
    Checked(LedgerId, Verdict),
}

/// A request to upload now.
#[derive(Default)]
struct Forced {
    ledgers: BTreeSet<LedgerId>,
    /// Uploaded ledgers whose objects are read back; those with damage join `ledgers`.
    checks: BTreeSet<LedgerId>,
    /// The ledger that must be closed first.
    after_roll: Option<LedgerId>,
    watchers: Vec<mpsc::Sender<TierProgress>>,
    bytes_done: u64,
    bytes_total: u64,
}

impl OldLedgers {
    pub(super) fn new(shared: &Shared, list: &List) -> Self {
        // A segment with a summary was unloaded because nobody used it.
        let may_have_readers =
            shared.summary_at_load.is_none() && list.closed_end() > list.first_offset;
        let until = Instant::now() + shared.config().tick * READER_TICKS;
        Self {
            readers_until: may_have_readers.then_some(until),
            due: true,
            upload: None,
            uploaded: None,
            failures: 0,
            not_before: None,
            forced: Forced::default(),
            checks: ObjectChecks::default(),
            cut_messages: BTreeMap::new(),
            checked_policy: None,
        }
    }

    /// The time that readers of the previous owner still have to come back.
    pub(super) fn time_for_readers(&self) -> Option<Duration> {
        self.readers_until?.checked_duration_since(Instant::now())
    }

    /// Requests a check, because work may have become due.
    pub(super) fn look_again(&mut self) {
        self.due = true;
    }

    /// Returns whether work may be due, and clears that flag.
    pub(super) fn take_due(&mut self) -> bool {
        std::mem::take(&mut self.due)
    }

    /// Waits for the next event. Cancel-safe; pending forever if none can occur.
    pub(super) async fn next(&mut self) -> OldLedgersEvent {
        let upload = async {
            let Some(running) = &mut self.upload else { return std::future::pending().await };
            (&mut running.task).await
        };
        let result = tokio::select! {
            biased;
            result = upload => result,
            (ledger, verdict) = self.checks.next() => return OldLedgersEvent::Checked(ledger, verdict),
        };
        let Some(running) = self.upload.take() else { return std::future::pending().await };
        let (ledger, uuid) = (running.ledger, running.uuid);
        let result = match result {
            Ok(Ok(objects)) => {
                self.uploaded = Some(Uploaded { ledger, uuid, objects });
                Ok(running.begun.elapsed())
            }
            Ok(Err(error)) => Err(error),
            Err(_) => Err(UploadError::Ended),
        };
        OldLedgersEvent::UploadEnded(ledger, result)
    }

    /// Whether an upload or a check of objects runs, or an operator waits for one.
    pub(super) fn is_busy(&self) -> bool {
        self.upload.is_some() || self.checks.is_running() || !self.forced.watchers.is_empty()
    }

    // ---- uploads ----

    /// Whether an upload may be begun now.
    pub(super) fn may_upload(&self) -> bool {
        self.upload.is_none() && self.not_before.is_none_or(|at| Instant::now() >= at)
    }

    pub(super) fn begin_upload(
        &mut self,
        ledger: LedgerId,
        uuid: [u8; 16],
        task: JoinHandle<Result<Vec<Object>, UploadError>>,
    ) {
        self.upload = Some(Running { ledger, uuid, begun: Instant::now(), task });
    }

    /// An upload that is to be listed as ended.
    pub(super) fn take_uploaded(&mut self) -> Option<Uploaded> {
        self.uploaded.take()
    }

    /// Records that the list names the objects of this ledger, which holds `bytes` bytes.
    pub(super) fn upload_listed(&mut self, ledger: LedgerId, bytes: u64) {
        (self.failures, self.not_before) = (0, None);
        self.forced.ended(ledger, bytes, "");
    }

    /// The next upload waits for `pause`, doubled for each failure before this one.
    pub(super) fn upload_failed(&mut self, ledger: LedgerId, why: &str, pause: Duration) {
        let pause = Backoff::new(pause, RETRY_MAX).nth_pause(self.failures);
        self.failures += 1;
        self.not_before = Some(Instant::now() + pause);
        self.forced.ended(ledger, 0, why);
        // Other ledgers that somebody wants uploaded need not wait for a tick.
        if !self.forced.ledgers.is_empty() {
            (self.due, self.not_before) = (true, None);
        }
    }

    /// Handles a trim. The upload of a trimmed ledger is useless, and its objects are left to the janitor.
    pub(super) fn trimmed(&mut self, list: &List) {
        self.cut_messages.retain(|cut, _| *cut > list.first_offset);
        let gone = |ledger: LedgerId| list.data.iter().all(|one| one.id != ledger);
        self.upload.take_if(|running| gone(running.ledger));
        self.uploaded.take_if(|uploaded| gone(uploaded.ledger));
        let forced: Vec<LedgerId> =
            self.forced.ledgers.iter().copied().filter(|l| gone(*l)).collect();
        for ledger in forced {
            self.forced.ended(ledger, 0, "");
        }
    }

    // ---- checks ----

    /// The ledger whose objects are to be read back now; `due` may leave the bookies.
    pub(super) fn to_check(&self, due: &[LedgerId]) -> Option<LedgerId> {
        self.checks.to_check(&self.forced.checks, due)
    }

    /// A check has ended; `pause` follows one that failed.
    pub(super) fn checked(&mut self, listed: &Listed, verdict: &Verdict, pause: Duration) {
        self.checks.record(listed.id, verdict, pause);
        self.due = true;
        if !self.forced.checks.remove(&listed.id) {
            return;
        }
        match verdict {
            Verdict::Intact => {}
            Verdict::Damaged(_) => {
                self.forced.upload(listed);
                self.not_before = None;
            }
            Verdict::BothIncomplete(why) | Verdict::Unavailable(why) => {
                self.forced.report(listed.id, why);
            }
        }
        self.forced.end_if_done();
    }

    /// Checks end for ledgers that were trimmed, have left the bookies, or are uploaded again.
    pub(super) fn list_changed(&mut self, list: &List) {
        let uploaded: BTreeSet<LedgerId> = uploaded(list).map(|one| one.id).collect();
        self.checks.retain(|ledger| uploaded.contains(&ledger));
        self.forced.checks.retain(|ledger| uploaded.contains(ledger));
        self.forced.end_if_done();
    }

    // ---- on demand ----

    /// Ledgers that are to be uploaded whatever the policy says.
    pub(super) fn forced(&self) -> &BTreeSet<LedgerId> {
        &self.forced.ledgers
    }

    /// The watchers of this ledger's upload, the bytes uploaded before it, and the total bytes.
    pub(super) fn watchers(&self, ledger: LedgerId) -> (Vec<mpsc::Sender<TierProgress>>, u64, u64) {
        let Forced { ledgers, watchers, bytes_done, bytes_total, .. } = &self.forced;
        let watchers = if ledgers.contains(&ledger) { watchers.clone() } else { Vec::new() };
        (watchers, *bytes_done, *bytes_total)
    }

    /// Offloads the open ledger too, once it is closed.
    pub(super) fn force_after_roll(&mut self, open: Option<LedgerId>) {
        self.forced.after_roll = open;
    }

    /// An index ledger was expanded, so a request to upload it now applies to its rows.
    pub(super) fn unbound(&mut self, chapter: LedgerId, rows: &[Listed]) {
        if self.forced.ledgers.remove(&chapter) {
            let bytes: u64 = rows.iter().map(Listed::bytes_to_offload).sum();
            self.forced.bytes_total = self.forced.bytes_total.saturating_sub(bytes);
            self.force(rows);
        }
    }

    /// Offloads every closed ledger of the list now, including any whose objects turn out to be damaged.
    pub(super) fn force_all(&mut self, list: &List, watcher: mpsc::Sender<TierProgress>) {
        self.forced.watchers.push(watcher);
        for listed in uploaded(list) {
            if self.checks.is_damaged(listed.id) {
                self.forced.upload(listed);
            } else {
                self.forced.checks.insert(listed.id);
            }
        }
        self.force(&list.data);
    }

    /// The ledger that was to be closed first may be closed by now.
    pub(super) fn note_roll(&mut self, list: &List) {
        let Some(id) = self.forced.after_roll else { return };
        let listed = list.data.iter().find(|listed| listed.id == id);
        if listed.is_none_or(|listed| listed.state == ListedState::Closed) {
            self.forced.after_roll = None;
            self.force(listed);
        }
    }

    fn force<'a>(&mut self, listed: impl IntoIterator<Item = &'a Listed>) {
        listed.into_iter().filter(|one| waits(one)).for_each(|one| self.forced.upload(one));
        self.forced.end_if_done();
        (self.due, self.not_before) = (true, None);
    }
}

/// The ledgers that are both on bookies and in objects.
fn uploaded(list: &List) -> impl Iterator<Item = &Listed> {
    list.data.iter().filter(|one| one.stage() == Some(Stage::Uploaded))
}

impl Forced {
    fn upload(&mut self, listed: &Listed) {
        if self.ledgers.insert(listed.id) {
            self.bytes_total += listed.bytes_to_offload();
        }
    }

    /// Records that one ledger is finished, successfully or not.
    fn ended(&mut self, ledger: LedgerId, bytes: u64, problem: &str) {
        if !self.ledgers.remove(&ledger) {
            return;
        }
        self.bytes_done += bytes;
        self.report(ledger, problem);
        self.end_if_done();
    }

    fn report(&self, ledger: LedgerId, problem: &str) {
        for watcher in &self.watchers {
            let _ = watcher.try_send(TierProgress {
                ledger,
                bytes_done: self.bytes_done,
                bytes_total: self.bytes_total,
                problem: problem.to_owned(),
            });
        }
    }

    /// Releases the watchers once no work is left.
    fn end_if_done(&mut self) {
        if self.ledgers.is_empty() && self.checks.is_empty() && self.after_roll.is_none() {
            *self = Self::default();
        }
    }
}
