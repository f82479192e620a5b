//! The entries that a standby cluster copies, and the check that its copy is a prefix of this log (SB3).

use std::sync::atomic::Ordering;

use bytes::Bytes;
use geminga_ledger::entry::ENTRY_PAYLOAD_BYTES_MAX;
use geminga_metadata::keys;
use geminga_proto::{
    ids::Offset,
    internal::v1::{FollowPosition, FollowedEntries, followed_entries::Entry},
    key_hash::key_hash,
    storage::v1::{EntryHeader, segment_role::Cut},
    v1::PayloadFormat,
};
use geminga_runtime::boxed;
use prost::Message;

use super::{Command, ManagedLedger};
use crate::{
    entry_header::PREFIX_BYTES,
    error::{PublishError, ReadError},
    list,
    read::{LogRead, PlainRun, Wanted},
    takeover::carries,
    types::{CompactedRead, StoredBatch},
};

/// Decodes an entry of [`ManagedLedger::export`], for [`ManagedLedger::copy`].
///
/// # Errors
/// [`PublishError::Invalid`] or [`PublishError::TooLarge`].
pub fn copied_batch(entry: Entry) -> Result<StoredBatch, PublishError> {
    let header = EntryHeader::decode(entry.header).ok().filter(|header| {
        let has_offsets = header.count > 0 && header.base_offset < 1 << 63;
        has_offsets && header.control.is_none() && header.txn.is_empty()
    });
    let mut header = header.ok_or(PublishError::Invalid("the source sent an invalid header"))?;
    header.time_bound_ms = u64::MAX; // the longest, for the check of the size
    let bytes = PREFIX_BYTES + header.encoded_len() + entry.payload.len();
    if bytes > ENTRY_PAYLOAD_BYTES_MAX {
        return Err(PublishError::TooLarge { bytes });
    }
    Ok(StoredBatch { base_offset: Offset(header.base_offset), header, payload: entry.payload })
}

/// Identifies a batch in both clusters, also if it was aborted. Empty for other gaps and for compacted batches, which may differ.
#[must_use]
pub fn last_batch_id(batch: &StoredBatch) -> Bytes {
    let header = &batch.header;
    if !header.kept_runs.is_empty() || (batch.is_stand_in() && header.producer.is_none()) {
        return Bytes::new();
    }
    let producer = header.producer.as_ref();
    let (name, sequence) =
        producer.map_or((0, 0), |one| (u64::from(key_hash(one.name.as_bytes())), one.hi_sequence));
    let parts = [header.base_offset, batch.end().0, header.publish_time_ms, name, sequence];
    parts.into_iter().flat_map(u64::to_le_bytes).collect()
}

/// A cut travels as the payload of a gap, which is never stored.
pub(super) fn cut_in(batch: &StoredBatch) -> Option<Cut> {
    if !batch.is_stand_in() || batch.payload.is_empty() {
        return None;
    }
    Cut::decode(&batch.payload[..]).ok().filter(|cut| cut.offset < cut.next_offset)
}

impl ManagedLedger {
    /// The entries that continue a copy, below the last stable offset: at least one if there is any, and about `bytes_max`. It
    /// waits for no message. Cancel-safe.
    ///
    /// # Errors
    /// [`ReadError`]; may be repeated.
    #[boxed]
    pub async fn export(
        &self,
        position: &FollowPosition,
        bytes_max: usize,
    ) -> Result<FollowedEntries, ReadError> {
        let (from, end) = (Offset(position.from), self.stable_offset());
        let (topic, segment) = (self.shared.segment.topic.0, self.shared.segment.segment);
        let mut reply = FollowedEntries { topic, segment, end: end.0, ..Default::default() };
        if let Some(why) = self.divergence(from, &position.last_batch).await? {
            return self.diverged(reply, from, why).await;
        }
        self.note_copied(from);
        if from >= end {
            return Ok(reply);
        }
        self.follow();
        let mut batches = match self.exported(from, end, bytes_max.max(1)).await? {
            LogRead::Plain(run) if run.offsets().start == from => {
                reply.entries = self.entries_of_run(&run, bytes_max);
                return Ok(reply);
            }
            read => read.into_batches()?,
        };
        if let Some(first) = batches.first_mut().filter(|first| first.base_offset < from) {
            if !first.is_stand_in() {
                return self.diverged(reply, from, "is inside a batch of the source").await;
            }
            *first = StoredBatch::gap(from, (first.end().0 - from.0) as u32);
        }
        let mut bytes = 0;
        let fits = |batch: &&StoredBatch| {
            // Gaps are not divided, so that a deleted part is reported once.
            let is_plain_gap = batch.is_stand_in() && batch.header.producer.is_none();
            let has_space = bytes == 0 || bytes < bytes_max || is_plain_gap;
            bytes += batch.header.encoded_len() + batch.payload.len();
            has_space
        };
        let count = batches.iter().take_while(fits).count();
        batches.truncate(count);
        if let Some(last) = batches.last() {
            reply.missed = self.missed(position, &batches);
            *self.shared.known_batch.lock() = last_batch_id(last);
        }
        reply.entries.extend(batches.into_iter().map(|batch| Entry {
            header: batch.header.encode_to_vec().into(),
            payload: batch.payload,
        }));
        Ok(reply)
    }

    /// The first entries of a run, about `bytes_max` with their headers. Only the last header is decoded.
    fn entries_of_run(&self, run: &PlainRun, bytes_max: usize) -> Vec<Entry> {
        let (mut entries, mut bytes) = (Vec::with_capacity(run.count()), 0_usize);
        for (header, payload) in run.encoded() {
            bytes += header.len() + payload.len();
            entries.push(Entry { header, payload });
            if bytes >= bytes_max {
                break;
            }
        }
        if let Some(Ok(last)) = entries.last().cloned().map(copied_batch) {
            *self.shared.known_batch.lock() = last_batch_id(&last);
        }
        entries
    }

    /// The batches that a copy would get from this offset on, [converted](Self::convert) to the native format, and the offset for
    /// the next read (SB9).
    ///
    /// # Errors
    /// [`ReadError`]; may be repeated.
    #[boxed]
    pub async fn read_uncopied(
        &self,
        from: Offset,
        bytes_max: usize,
    ) -> Result<(Vec<StoredBatch>, Offset), ReadError> {
        if let Some(cut) = list::cut_at(self.role(), from) {
            return Ok((Vec::new(), Offset(cut.next_offset)));
        }
        let stored = self.exported(from, self.stable_offset(), bytes_max).await?.into_batches()?;
        let end = stored.last().map(StoredBatch::end);
        let (batches, is_all) =
            self.convert(stored, PayloadFormat::Native, from, bytes_max).await?;
        let next = if is_all { end } else { batches.last().map(StoredBatch::end) };
        let empty = || ReadError::Unavailable("an empty answer".into());
        Ok((batches, next.filter(|next| *next > from).ok_or_else(empty)?))
    }

    /// Notes that the standby has everything below this offset, for [`crate::TierPolicy::mirror_hold_ms`]. It is not stored.
    pub fn note_copied(&self, end: Offset) {
        if self.shared.copied_to.swap(end.0, Ordering::Relaxed) < end.0 {
            let _awake_if_full = self.commands.try_send(Command::Wake);
        }
    }

    /// The durable end of this copy.
    ///
    /// # Errors
    /// [`ReadError`]; may be repeated.
    #[boxed]
    pub async fn position_of_copy(&self) -> Result<FollowPosition, ReadError> {
        let (end, id) = (self.next_offset(), self.shared.segment);
        let last_batch = self.id_before(end).await?;
        Ok(FollowPosition { topic: id.topic.0, segment: id.segment, from: end.0, last_batch })
    }

    /// The id of the batch with the offset before `end`; empty if that is gone.
    async fn id_before(&self, end: Offset) -> Result<Bytes, ReadError> {
        if end <= self.shared.view.list().first_offset {
            return Ok(Bytes::new());
        }
        match self.read_held(Offset(end.0 - 1), end, 1).await.and_then(LogRead::into_batches) {
            Ok(batches) => Ok(batches.first().map(last_batch_id).unwrap_or_default()),
            Err(ReadError::Trimmed { .. } | ReadError::Lost { .. } | ReadError::Damaged(_)) => {
                Ok(Bytes::new())
            }
            Err(error) => Err(error),
        }
    }

    /// Why a copy with this end and last batch is no prefix of the log.
    async fn divergence(
        &self,
        from: Offset,
        last_batch: &Bytes,
    ) -> Result<Option<&'static str>, ReadError> {
        if from > self.next_offset() {
            return Ok(Some("is beyond the source's end"));
        }
        if list::cut_at(self.role(), from).is_some_and(|cut| cut.offset < from.0) {
            return Ok(Some("was skipped by a forced promotion: fail back first"));
        }
        if last_batch.is_empty() || *self.shared.known_batch.lock() == *last_batch {
            return Ok(None);
        }
        let own = self.id_before(from).await?;
        if !own.is_empty() && own != *last_batch {
            return Ok(Some("follows another batch at the source"));
        }
        *self.shared.known_batch.lock() = Bytes::copy_from_slice(last_batch);
        Ok(None)
    }

    /// An owner that was replaced lacks the newest entries, so it must not stop a mirror.
    #[boxed]
    async fn diverged(
        &self,
        reply: FollowedEntries,
        from: Offset,
        why: &'static str,
    ) -> Result<FollowedEntries, ReadError> {
        let key = keys::segment_list(self.shared.segment);
        let found = self.shared.resources.store.get(&key).await;
        let (_, found) = found.map_err(|error| ReadError::Unavailable(error.to_string()))?;
        if !found.is_some_and(|found| carries(&found, &self.shared.view.list().epoch_nonce)) {
            return Err(ReadError::Fenced);
        }
        let error = format!("the copy ends at offset {from}, which {why}");
        Ok(FollowedEntries { error, is_diverged: true, ..reply })
    }

    /// The offsets that a copy gets as gaps because of a trim. A compacted view lacks only its old tombstones.
    fn missed(&self, position: &FollowPosition, batches: &[StoredBatch]) -> u64 {
        let (stored, from) = (self.shared.view.list(), position.from);
        let has_missed = from >= stored.compacted_to.0
            || (from < stored.tombstones.from.0 && !position.last_batch.is_empty());
        let trimmed = batches.iter().filter(|one| has_missed && one.end() <= stored.first_offset);
        let gaps = trimmed.filter(|one| one.is_stand_in() && one.payload.is_empty());
        gaps.map(|gap| u64::from(gap.header.count)).sum()
    }

    /// Stored batches, also below the log start: the standby's cursors may not have passed them.
    #[boxed]
    async fn read_held(
        &self,
        from: Offset,
        end: Offset,
        bytes_max: usize,
    ) -> Result<LogRead, ReadError> {
        match self.shared.view.read_run(from, end, bytes_max, usize::MAX).await {
            Err(ReadError::Trimmed { .. }) => {
                self.shared.view.read_stored(from, end, bytes_max).await.map(LogRead::Batches)
            }
            read => read,
        }
    }

    /// Batches without a hole, from the one that contains `from` on.
    #[boxed]
    async fn exported(
        &self,
        from: Offset,
        end: Offset,
        bytes_max: usize,
    ) -> Result<LogRead, ReadError> {
        let view = &self.shared.view;
        if let Some(cut) = list::cut_at(self.role(), from) {
            let payload = cut.encode_to_vec().into();
            return Ok(LogRead::Batches(vec![StoredBatch {
                payload,
                ..StoredBatch::gap(from, 1)
            }]));
        }
        let first = view.list().first_offset;
        if from < first {
            let end = view.before_cut(from, first);
            return self.exported_view(from, end, bytes_max).await.map(LogRead::Batches);
        }
        let mut batches = match self.read_held(from, end, bytes_max).await {
            Err(ReadError::Lost { next }) => {
                let next = view.before_cut(from, next);
                let gaps = CompactedRead { batches: Vec::new(), next }.with_gaps(from);
                return Ok(LogRead::Batches(gaps));
            }
            Ok(LogRead::Batches(batches)) => batches,
            plain_or_failed => return plain_or_failed,
        };
        // The producer of an aborted batch continues after its sequences.
        let producers = Vec::from_iter(batches.iter().map(|batch| {
            batch.txn().map(|_| (batch.header.producer.clone(), batch.header.checkpoint.clone()))
        }));
        view.apply_outcomes(&mut batches, |_| false).await?;
        for (batch, producer) in batches.iter_mut().zip(producers) {
            if let Some(producer) = producer.filter(|_| batch.is_aborted()) {
                *batch = batch.clone().into_gap();
                (batch.header.producer, batch.header.checkpoint) = producer;
            }
        }
        Ok(LogRead::Batches(batches))
    }

    /// For trimmed offsets: the batches of the compacted view, and gaps with the time of the next message.
    #[boxed]
    async fn exported_view(
        &self,
        from: Offset,
        end: Offset,
        bytes_max: usize,
    ) -> Result<Vec<StoredBatch>, ReadError> {
        let (since, is_committed, messages_max) = (None, false, usize::MAX);
        let wanted = Wanted { from, since, end, is_committed, bytes_max, messages_max };
        let CompactedRead { mut batches, next } = self.shared.view.read_compacted(wanted).await?;
        batches.retain(|batch| batch.base_offset < end);
        let mut batches = CompactedRead { batches, next: next.min(end) }.with_gaps(from);
        let (stored, open) = (self.shared.view.list(), *self.shared.open_counts.lock());
        let mut times = stored.data.iter().map(|row| row.counts.first_publish_ms);
        let mut next_ms = times.find(|time_ms| *time_ms > 0).unwrap_or(open.first_publish_ms);
        for batch in batches.iter_mut().rev() {
            match batch.is_stand_in() {
                true => batch.header.publish_time_ms = next_ms,
                false => next_ms = batch.header.publish_time_ms,
            }
        }
        Ok(batches)
    }
}
