//! A segment's lifecycle: whether it is served here, and how its service ends.

use std::{sync::Arc, time::Duration};

use tokio::{sync::oneshot, time::Instant};

use super::Shared;
use crate::types::Status;

/// A segment closes its ledgers after this long without use, no matter how often it had to reopen them.
const IDLE_MAX: Duration = Duration::from_secs(24 * 3600);

/// A segment is served until it is fenced, or until a close was requested and its ledgers are closed. Both are final.
pub(super) struct Life {
    last_activity: Instant,
    /// The ledgers are to be closed, because the segment is idle or a close was requested.
    to_rest: bool,
    /// The ledgers were closed, and nobody has used the segment since.
    rests: bool,
    /// The number of times that it was woken. Each time costs new ledgers, so it stays awake longer afterwards.
    wakes: u32,
    /// The callers that wait for the close; none if no close was requested.
    closing: Option<Vec<oneshot::Sender<()>>>,
    fenced: Option<String>,
    /// The last handle is gone.
    abandoned: bool,
    /// The time at which ledgers were last probed while the metadata store did not answer.
    probed_at: Option<Instant>,
    _serving: Serving,
}

impl Life {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self {
            last_activity: Instant::now(),
            to_rest: false,
            rests: false,
            wakes: 0,
            closing: None,
            fenced: None,
            abandoned: false,
            probed_at: None,
            _serving: Serving(shared),
        }
    }

    // ---- idle close ----

    /// Records use of the segment. Its ledgers stay open, unless a close was requested.
    pub(super) fn note_activity(&mut self, now: Instant) {
        self.last_activity = now;
        self.to_rest &= self.is_closing();
        self.wakes += u32::from(std::mem::take(&mut self.rests));
    }

    /// Whether the segment has been unused for this long, or will have been after `ahead`. The time is multiplied by four each time the
    /// segment had to reopen its ledgers.
    pub(super) fn is_idle_for(&self, time: Duration, ahead: Duration) -> bool {
        let longer = time.saturating_mul(4u32.saturating_pow(self.wakes));
        self.last_activity.elapsed() + ahead >= longer.min(IDLE_MAX.max(time))
    }

    pub(super) fn go_to_rest(&mut self) {
        self.to_rest = true;
    }

    /// The ledgers are to be closed, and are not yet.
    pub(super) fn is_to_rest(&self) -> bool {
        self.to_rest
    }

    /// Records that everything that should be closed is closed.
    pub(super) fn rested(&mut self) {
        (self.to_rest, self.rests) = (false, true);
    }

    // ---- shutdown ----

    /// Requests a close. The caller waits for it if there is an `answer`.
    pub(super) fn close(&mut self, answer: Option<oneshot::Sender<()>>) {
        self.closing.get_or_insert_with(Vec::new).extend(answer);
        self.to_rest = true;
    }

    pub(super) fn is_closing(&self) -> bool {
        self.closing.is_some()
    }

    /// The last handle is gone: no command comes any more.
    pub(super) fn abandon(&mut self) {
        self.abandoned = true;
    }

    pub(super) fn is_abandoned(&self) -> bool {
        self.abandoned
    }

    /// Marks the segment as fenced. Only the first reason is kept.
    pub(super) fn fence(&mut self, why: &str) {
        self.fenced.get_or_insert_with(|| why.to_owned());
    }

    pub(super) fn fenced(&self) -> Option<&str> {
        self.fenced.as_deref()
    }

    /// The segment has closed: notifies the waiting callers.
    pub(super) fn ended(&mut self) {
        for answer in self.closing.take().into_iter().flatten() {
            let _ = answer.send(());
        }
    }

    // ---- while the metadata store does not answer ----

    /// The time of the next probe of the ledgers.
    pub(super) fn next_probe(&self, interval: Duration) -> Instant {
        self.probed_at.map_or_else(Instant::now, |at| at + interval)
    }

    /// Records a probe of the ledgers. Returns whether it is the first.
    pub(super) fn note_probe(&mut self) -> bool {
        self.probed_at.replace(Instant::now()).is_none()
    }

    /// Resets the probes, when the store answers again or has just stopped answering.
    pub(super) fn forget_probes(&mut self) {
        self.probed_at = None;
    }
}

/// Signals the segment's holders to reload it if its owner ends unexpectedly: by a panic, or by an abort before its task ever ran.
struct Serving(Arc<Shared>);

impl Drop for Serving {
    fn drop(&mut self) {
        self.0.status.send_if_modified(|status| {
            let unsaid = matches!(status, Status::Serving);
            if unsaid {
                *status = Status::Fenced("its owner's task ended".to_owned());
            }
            unsaid
        });
    }
}
