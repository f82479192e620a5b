//! Applies the results of the owner's list changes: ledgers open and close, or waiting callers learn that no ledger is available.

use futures::FutureExt;
use geminga_ledger::{BookieShortage, LedgerWriter, Sealed};
use tokio::time::Instant;

use super::{jobs::Done, owner::SegmentTask, publish::DISKS_FULL};
use crate::{
    change::{ChangeError, Current, OpenError},
    error::{ProducerError, PublishError, SettleError},
    list::{Counts, Log},
};

impl SegmentTask {
    pub(super) fn finish(&mut self, done: Done) {
        match done {
            Done::Opened(log, Ok((current, writer))) => {
                self.changes.made(current);
                self.opened(log, writer);
            }
            Done::OpenedForMarkers(current, writer) => {
                let refusal = PublishError::NotEnoughBookies(DISKS_FULL.to_owned());
                self.publishing.drop_batches(self.changes.list().closed_end(), &refusal);
                self.changes.made(current);
                self.opened(Log::Data, writer);
                self.publishing.reserve_for_markers();
            }
            Done::Opened(log, Err(error)) => {
                match log {
                    Log::Data => self.publishing.lane.not_opened(),
                    Log::Cursor => {
                        self.settling.lane.not_opened();
                        self.settling.drop_leases();
                    }
                }
                match error {
                    OpenError::Bookies(shortage) => self.lacks_bookies(log, shortage),
                    OpenError::Change(ChangeError::Fenced(why)) => self.life.fence(&why),
                    OpenError::Change(ChangeError::NotNow(why)) => self.changes.no_ledger(why),
                }
            }
            Done::Sealed { log, open_next, sealed: Ok(sealed) } => {
                self.sealed(log, open_next, sealed)
            }
            Done::Sealed { sealed: Err(error), .. } => self.life.fence(&error.to_string()),
            Done::Closed(log, Ok((current, next))) => self.closed(log, current, next),
            Done::Trimmed(Ok(current), covered) => {
                self.changes.made(current);
                if let Some((bytes, next)) = covered {
                    self.replay.inline(next, bytes);
                }
                self.show();
            }
            Done::OldLedgers(changed) => self.old_ledgers_changed(changed),
            Done::Bound(result) => self.bound(result),
            Done::View(changed) => self.view_changed(changed),
            Done::Split(result) => self.split_done(result),
            // Nothing changed, and nothing depends on it. The next snapshot or idle close tries again.
            Done::Trimmed(Err(ChangeError::NotNow(why)), covered) => {
                tracing::info!(topic = self.shared.segment.topic.0, why, "cursor log not trimmed");
                // The last step of an idle close reports what it covers. If another trim failed, the idle close still has ledgers
                // to close.
                if covered.is_some() {
                    self.life.rested();
                }
            }
            Done::Closed(_, Err(error)) | Done::Trimmed(Err(error), _) => {
                self.life.fence(&error.to_string())
            }
        }
    }

    fn opened(&mut self, log: Log, writer: LedgerWriter) {
        self.changes.has_ledger();
        match log {
            Log::Data => self.publishing.open(writer),
            Log::Cursor => self.settling.open(writer),
        }
        self.show();
    }

    /// The ledger ends here. Every append is answered by now; what was acknowledged is counted before the list says so.
    fn sealed(&mut self, log: Log, open_next: bool, sealed: Sealed) {
        let entries = sealed.last.map_or(0, |last| last.0 + 1);
        let counts = match log {
            Log::Data => {
                while let Some(outcome) = self.publishing.lane.appended() {
                    self.data_appended(outcome);
                }
                let counts = self.publishing.counts();
                Counts { bytes: counts.staged.with_payloads(sealed.length), ..counts }
            }
            Log::Cursor => {
                while let Some(outcome) = self.settling.lane.appended() {
                    self.log_appended(outcome);
                }
                Counts { entries, bytes: sealed.length, ..Counts::default() }
            }
        };
        if self.life.fenced().is_some() {
            return;
        }
        debug_assert_eq!(counts.entries, entries, "every acknowledged entry is counted");
        let (changer, current) = (self.changer(), self.changes.current());
        let close = async move {
            Done::Closed(log, changer.close(current, log, sealed, counts, open_next).await)
        };
        self.changes.start(Some(close.boxed()));
    }

    fn closed(&mut self, log: Log, current: Current, next: Option<LedgerWriter>) {
        self.changes.made(current);
        self.old_ledgers.look_again();
        match log {
            Log::Data => self.publishing.lane.idle(),
            Log::Cursor => self.settling.lane.idle(),
        }
        match next {
            Some(writer) => {
                self.shared.metrics().rolls.inc();
                self.opened(log, writer);
            }
            None => self.show(),
        }
        // A load replays from here, unless all ledgers are being closed for idleness (DD2, C5).
        if log == Log::Data && !self.life.is_to_rest() && self.replay.bytes() > 0 {
            self.replay.want();
        }
    }

    /// Publishes the current list and open ledger to readers.
    pub(super) fn show(&self) {
        self.shared.view.update(self.changes.list(), self.publishing.lane.writer().cloned());
    }

    // ---- without a ledger ----

    /// Publishers do not wait for disk space: it rarely comes in time, and many would time out before they hear the cause.
    fn lacks_bookies(&mut self, log: Log, shortage: BookieShortage) {
        let why = shortage.to_string();
        if log == Log::Data && shortage.is_of_disk_space() {
            if self.changes.refusal() != why {
                let segment = self.shared.segment;
                tracing::warn!(
                    topic = segment.topic.0,
                    segment = segment.segment,
                    why,
                    "publishes are refused"
                );
            }
            self.refuse_waiting_entries(why.clone());
        }
        self.changes.no_ledger(why);
    }

    fn refuse_waiting_entries(&mut self, why: String) {
        let closed_end = self.changes.list().closed_end();
        self.publishing.forget_pending(closed_end, &PublishError::NotEnoughBookies(why));
    }

    /// Remembers since when each log has something to write and no ledger for it.
    pub(super) fn note_waiting(&mut self) {
        let data = &mut self.publishing.lane;
        data.note_waiting(!data.is_empty());
        // No caller waits for leases, so they do not start the timeout that applies to awaited changes.
        let awaited = self.settling.is_awaited() || self.replay.is_wanted();
        let log = &mut self.settling.lane;
        log.note_waiting(awaited || !log.is_empty());
    }

    pub(super) fn timeout_at(&self) -> Option<Instant> {
        let lanes = [self.publishing.lane.waiting_since(), self.settling.lane.waiting_since()];
        let since = lanes.into_iter().flatten().min()?;
        Some(since + self.shared.config().create_timeout)
    }

    /// Fails the waiting callers, because no ledger could be created in time. Their entries are certainly not stored: they were
    /// never sent, or their ledger was closed without them.
    pub(super) fn timed_out(&mut self) {
        let timeout = self.shared.config().create_timeout;
        let over = |since: Option<Instant>| since.is_some_and(|since| since.elapsed() >= timeout);
        let why = self.changes.refusal();
        let segment = self.shared.segment;
        tracing::warn!(
            topic = segment.topic.0,
            segment = segment.segment,
            why,
            "no ledger is available for the waiting entries"
        );
        if over(self.publishing.lane.waiting_since()) {
            self.refuse_waiting_entries(why.clone());
        }
        if over(self.settling.lane.waiting_since()) {
            self.replay.give_up();
            self.publishing.keep_names(&ProducerError::NotEnoughBookies(why.clone()));
            self.fail_settles(&SettleError::NotEnoughBookies(why));
        }
    }
}
