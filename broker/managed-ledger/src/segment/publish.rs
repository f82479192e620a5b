//! The owner's part in publishing: it admits or refuses a batch, and handles the effects of durable batches. Offsets and answers
//! are assigned in `publishing.rs`.

use geminga_proto::{
    ids::Offset,
    storage::v1::entry_header::{Probe, control::Kind},
};

use super::{
    lane::Appended,
    owner::SegmentTask,
    publishing::{Answer, News},
};
use crate::{
    error::{ProducerError, PublishError},
    staging::Reference,
    types::{Origin, ProducerOpen, ProducerOpened, PublishBatch, Stored},
};

/// The reason why a ledger for markers takes no batch.
pub(super) const DISKS_FULL: &str = "the bookies' disks are too full for messages: free disk space (`geminga du` shows which retention or subscription keeps messages)";
/// For each this many producers, the deduplication snapshot waits for as much data again, so that it stays a small part of the
/// writes.
const SNAPSHOT_PRODUCERS: usize = 4_096;
/// The approximate size of a marker, which a load replays like a batch.
const MARKER_BYTES: u64 = 64;

impl SegmentTask {
    /// Answers now, or when the batches of the producer's earlier streams have an outcome.
    pub(super) fn open_producer(
        &mut self,
        open: ProducerOpen,
        answer: Answer<ProducerOpened, ProducerError>,
    ) {
        if self.life.is_closing() {
            return drop(answer.send(Err(ProducerError::Closed)));
        }
        if self.shared.is_standby() {
            return drop(answer.send(Err(ProducerError::Standby)));
        }
        // On a terminated segment a producer opens, learns what was stored, and gets the final refusal with its next batch.
        if open.checks_quota && self.quota.rejects() && !self.shared.is_terminated() {
            return drop(answer.send(Err(ProducerError::BacklogQuota)));
        }
        let may_write = !self.refuses_batches();
        if self.publishing.open_producer(open, answer, may_write) {
            self.life.note_activity(self.publishing.lane.now());
        }
    }

    /// Whether batches must wait, or others are already held.
    pub(super) fn holds_batches(&self) -> bool {
        self.quota.holds_next() || self.split.is_some()
    }

    /// Holds, accepts or refuses a batch that came before any close, and waits for no upload.
    /// A closing segment holds nothing, so its caller refuses a batch that would be held then.
    pub(super) fn publish(
        &mut self,
        batch: Box<PublishBatch>,
        reference: Option<Reference>,
        answer: Answer<Stored, PublishError>,
    ) {
        match self.holds_batches() {
            true => self.quota.hold(batch, reference, answer),
            false => self.take_up_or_refuse(batch, reference, answer),
        }
    }

    /// Accepts a batch that follows its producer's previous one (DD5), unless there is a reason to refuse it.
    pub(super) fn take_up_or_refuse(
        &mut self,
        mut batch: Box<PublishBatch>,
        reference: Option<Reference>,
        answer: Answer<Stored, PublishError>,
    ) {
        if batch.count == 0 {
            let refusal = PublishError::Invalid("a batch has at least one message");
            return drop(answer.send(Err(refusal)));
        }
        let now_ms = self.shared.now_ms();
        let Some(answer) = self.publishing.judge(&mut batch, answer, now_ms) else { return };
        if let Some(refusal) = self.refusal_of_new(&batch) {
            self.publishing.take_back(&batch);
            if matches!(refusal, PublishError::BacklogQuota { .. }) {
                self.shared.metrics().refuse(self.quota.exceeded());
            }
            let _ = answer.send(Err(refusal));
        } else if self.publishing.take_up(*batch, reference, answer, now_ms) {
            self.life.note_activity(self.publishing.lane.now());
        }
    }

    /// The reason to refuse a batch that is in sequence, if any.
    fn refusal_of_new(&self, batch: &PublishBatch) -> Option<PublishError> {
        if self.shared.is_standby() {
            return Some(PublishError::Standby);
        }
        if self.shared.is_terminated() {
            return Some(PublishError::Terminated);
        }
        self.refusal_of_entry(batch.expected_offset)
            .or_else(|| self.quota.refusal())
            .or_else(|| self.refusal_by_length(batch))
    }

    /// The reason why the log takes no entry now, or none at the offset that it expects.
    pub(super) fn refusal_of_entry(&self, expected: Option<Offset>) -> Option<PublishError> {
        let next = self.publishing.next_offset();
        // A batch gets here during a split only after it was held for too long.
        if self.refuses_batches() || self.split.is_some() {
            Some(PublishError::MetadataUnavailable)
        } else if self.publishing.takes_only_markers() {
            Some(PublishError::NotEnoughBookies(DISKS_FULL.to_owned()))
        } else if expected.is_some_and(|expected| expected != next) {
            Some(PublishError::UnexpectedOffset { next })
        } else {
            None
        }
    }

    /// Records a switch of the partitioner in the first entry of a new ledger. A ledger gets that entry only with its next one, so a
    /// probe follows.
    pub(super) fn set_origin(&mut self, origin: Origin) {
        if self.life.is_closing() || !self.shared.lineage.lock().is_outdated_by(&origin) {
            return;
        }
        self.shared.lineage.lock().set_origin(origin);
        self.publishing.end_ledger();
        self.publishing.push_control(Kind::Probe(Probe {}), None);
    }

    pub(super) fn data_appended(&mut self, outcome: Appended) {
        let News { bytes, dues, markers, indeterminate } = self.publishing.appended(outcome);
        if indeterminate {
            self.life.fence("an append of unknown outcome");
        }
        self.expiry.note(dues);
        self.shared.resources.note_traffic(bytes);
        self.note_stored(bytes);
        if markers > 0 {
            self.note_stable();
        }
        let config = self.shared.config();
        if self.publishing.is_full() {
            self.publishing.lane.want_roll();
        }
        let large = (self.publishing.producers() / SNAPSHOT_PRODUCERS) as u64;
        let bytes_max = config.dedup_snapshot_bytes.saturating_mul(1 + large);
        self.replay.stored(bytes + markers * MARKER_BYTES, bytes_max);
    }

    /// Forgets the names that left the window once that is durable, and marks further names for removal.
    pub(super) fn let_names_go(&mut self) {
        if self.replay.take_written() {
            self.old_ledgers.look_again(); // a trim may have waited for it
            for (open, answer) in self.publishing.forget_names() {
                self.open_producer(open, answer);
            }
        }
        // The state that becomes durable next is formed after this, and so leaves them out.
        let nothing_on_its_way = self.settling.lane.is_empty() && !self.changes.is_running();
        if nothing_on_its_way && self.publishing.let_names_go() {
            self.replay.want();
        }
    }
}
