//! The data log's part in diskless topics: it chooses the payloads that are staged, and counts the open ledger's references.

use std::{sync::atomic::Ordering, task::Context, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use geminga_ledger::entry::ENTRY_PAYLOAD_BYTES_MAX;
use geminga_proto::{
    Feature,
    ids::{Offset, TopicId},
    storage::v1::EntryHeader,
};
use prost::Message;
use tokio::time::Instant;

use super::{Batch, Publishing, uploads::Uploads};
use crate::{
    entry_header::PREFIX_BYTES,
    list::Staged,
    staging::{PAYLOAD_BYTES_MIN, Reference},
};

/// The most that the totals add to a header, in bytes.
const TOTALS_BYTES_MAX: usize = 25;

/// The references that were sent to the open ledger.
#[derive(Clone, Copy, Default)]
pub(super) struct SentReferences {
    pub(super) totals: Staged,
    /// The offset of the last one.
    last: Option<Offset>,
}

impl SentReferences {
    /// Counts a batch once, however often the writer refuses it.
    pub(super) fn with(self, offset: Offset, reference: &Reference) -> Self {
        if self.last == Some(offset) {
            return self;
        }
        let bytes = self.totals.bytes + u64::from(reference.length);
        Self {
            totals: Staged { bytes, references: self.totals.references + 1 },
            last: Some(offset),
        }
    }

    /// Whether an entry can hold the batch with its payload and the totals. Its size was checked without them.
    pub(super) fn fit_into(self, batch: &Batch) -> bool {
        self.last.is_none()
            || PREFIX_BYTES + batch.header.encoded_len() + TOTALS_BYTES_MAX + batch.payload.len()
                <= ENTRY_PAYLOAD_BYTES_MAX
    }
}

impl Publishing {
    /// Whether the policy asks for a reference in place of this payload.
    pub(in crate::segment) fn is_to_stage(&self, payload: &Bytes) -> bool {
        let shared = &self.shared;
        shared.resources.staging().is_some()
            && payload.len() >= PAYLOAD_BYTES_MIN
            && shared.policy.borrow().as_ref().is_some_and(|policy| policy.diskless)
            && shared.resources.feature_level.load(Ordering::Relaxed) >= Feature::Diskless.level()
            && is_of_users(shared.segment.topic)
    }

    fn uploads(&mut self) -> Option<&mut Uploads> {
        let (staging, segment) = (self.shared.resources.staging()?, self.shared.segment);
        let first = || Box::new(Uploads::new(staging.clone(), segment, self.lane.now()));
        Some(self.uploads.get_or_insert_with(first).as_mut())
    }

    /// See [`Uploads::seek`].
    pub(in crate::segment) fn seek(
        &mut self,
        payload: &Bytes,
    ) -> Option<BoxFuture<'static, Option<Reference>>> {
        let now = self.lane.now();
        self.uploads()?.seek(payload, now)
    }

    /// The batch that is accepted now has this reference.
    pub(super) fn refer(&mut self, offset: Offset, reference: Reference) {
        if let Some(uploads) = self.uploads() {
            uploads.refer(offset, reference);
        }
    }

    /// Seeks a reference for a batch that has its offset already: a copy, or one whose payload holds its publish time. All later
    /// entries wait for it.
    pub(super) fn stage(&mut self, offset: Offset, payload: &Bytes) {
        let now = self.lane.now();
        if self.is_to_stage(payload)
            && let Some(uploads) = self.uploads()
        {
            uploads.add(offset, payload, now);
        }
    }

    pub(super) fn ask_for_pin(&mut self) {
        if let Some(uploads) = &mut self.uploads
            && let Some(writer) = self.lane.writer().filter(|_| self.lane.is_open())
        {
            uploads.ask_for_pin(writer.id());
        }
    }

    /// Returns whether a pin or an upload has ended. It must follow every [`Self::send`].
    pub(in crate::segment) fn poll_uploads(&mut self, context: &mut Context<'_>) -> bool {
        let now = self.lane.now();
        self.uploads.as_mut().is_some_and(|uploads| uploads.poll(context, now))
    }

    /// A batch is durable. Its header is an ordinary one from now on.
    pub(super) fn confirm_references(&mut self, header: &mut EntryHeader, payload: &Bytes) {
        let Some(uploads) = &mut self.uploads else { return };
        let before = std::mem::replace(&mut self.counts.staged, Staged::of(header));
        let is_reference = self.counts.staged.references > before.references;
        let stored_bytes = if is_reference { 0 } else { payload.len() as u64 };
        uploads.remove(Offset(header.base_offset), stored_bytes);
        header.staged = None;
        // The pin of an open ledger keeps staging objects, also if the ledger took no reference.
        if uploads.may_have_pin() && self.staged_until.is_none() {
            // Ledgers that share staging objects close together, so that their offloads read each object once.
            let age_ms = (self.shared.config().staged_ledger_age.as_millis() as u64).max(1);
            let left = Duration::from_millis(age_ms - self.shared.now_ms() % age_ms);
            self.staged_until = Some(self.lane.now() + left);
        }
    }

    /// Whether the open ledger is to be rolled for the age of its pin, or will be after `ahead` (DL7).
    pub(in crate::segment) fn has_old_pin(&self, ahead: Duration) -> bool {
        self.staged_until.is_some_and(|at| at.saturating_duration_since(Instant::now()) <= ahead)
    }
}

/// The broker's own logs must be readable without the object store.
fn is_of_users(topic: TopicId) -> bool {
    topic != TopicId::TRANSACTIONS && !topic.hidden_logs().contains(&topic)
}
