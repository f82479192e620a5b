//! Rewrites one batch for a compacted view: decides which records to keep, and encodes the batch without the others. Pure.

use geminga_proto::{ids::Offset, storage::v1::EntryHeader, v1::PayloadFormat};
use geminga_records::{Envelope, Payload, Records, Retained, kept_runs};
use prost::Message;

use super::keys::{KeyHash, KeyTable};
use crate::{
    entry_header::{BYTES_MAX_BEFORE, HEADER_BYTES_MAX, PREFIX_BYTES},
    types::StoredBatch,
};

/// The parts of a record that compaction examines.
#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    key: Option<KeyHash>,
    is_tombstone: bool,
    /// Its value is empty, and not null.
    is_empty: bool,
    /// For a chunk: its message, and whether it is the last chunk of that.
    chunk: Option<(KeyHash, bool)>,
}

/// The inflated batch and one item for each of its offsets, or none if the batch cannot be decoded. Such a batch is kept unchanged, because it may
/// contain anything. A chunk or one encrypted message shows its key without being inflated.
fn records(batch: &StoredBatch) -> Option<(Option<Records>, Vec<Seen>)> {
    if let Some(Envelope { key, is_tombstone, chunk }) = batch.envelope() {
        let chunk = chunk.map(|(id, chunk)| (KeyHash::of_chunked(id), chunk.is_last()));
        let seen =
            Seen { key: key.as_deref().map(KeyHash::of), is_tombstone, is_empty: false, chunk };
        return Some((None, vec![seen]));
    }
    let mut records = batch.records().ok()?;
    let mut all = vec![Seen::default(); batch.header.count as usize];
    while let Some(record) = records.read() {
        let record = record.ok()?;
        let (key, is_tombstone) = (record.key.map(KeyHash::of), record.is_tombstone());
        let is_empty = record.value.is_some_and(<[u8]>::is_empty);
        *all.get_mut(record.place as usize)? = Seen { key, is_tombstone, is_empty, chunk: None };
    }
    Some((Some(records), all))
}

/// Notes the keys of a batch of the log in the table: the first pass.
pub(crate) fn observe(table: &mut KeyTable, batch: &StoredBatch) {
    if !batch.is_for(None) {
        return; // a replayed old value must not replace a newer one
    }
    for (n, seen) in records(batch).into_iter().flat_map(|(_, all)| all).enumerate() {
        let offset = batch.base_offset.advance(n as u64);
        match (seen.key, seen.chunk) {
            (None, _) | (_, Some((_, false))) => {}
            (Some(key), None) => table.observe(key, offset),
            (Some(key), Some((message, true))) => {
                table.observe(key, offset);
                table.observe(message, offset);
            }
        }
    }
}

/// The part of a batch that goes into the next view.
#[derive(Debug)]
pub(crate) struct Rewritten {
    pub(crate) batch: StoredBatch,
    /// Messages that a reader who begins with that view gets.
    pub(crate) messages: u64,
}

/// The lowest offsets that the next view keeps, and its rule for deletions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeptFrom {
    /// Messages below this offset have expired or were deleted.
    pub(crate) messages: Offset,
    /// Messages that delete a key are left out below this offset.
    pub(crate) tombstones: Offset,
    /// As in [`crate::CompactionPolicy`].
    pub(crate) only_null_deletes: bool,
}

/// The batch with nothing but the latest message of each key, in the second pass; none if nothing is left.
/// `of_view`: it comes from the view before.
pub(crate) fn rewrite(
    table: &KeyTable,
    batch: StoredBatch,
    of_view: bool,
    from: KeptFrom,
) -> Option<Rewritten> {
    let count = batch.header.count;
    if batch.kept().is_empty() {
        return None; // it is a placeholder for an unreadable entry
    }
    if !batch.is_for(None) || batch.end() <= from.messages {
        return None;
    }
    let Some((inflated, seen)) = records(&batch) else {
        let kept_runs = vec![0, count];
        let header = EntryHeader { kept_runs, ..batch.header };
        let batch = fitting(StoredBatch { header, ..batch });
        return Some(Rewritten { batch, messages: u64::from(count) });
    };
    // The log of a copy has the batches of its source's view.
    let before = match of_view || !batch.header.kept_runs.is_empty() {
        true => kept_runs::flags(&batch.header.kept_runs, count),
        false => vec![true; count as usize],
    };
    let keeps_keyless = from.only_null_deletes && batch.header.format() == PayloadFormat::Native;
    let (mut kept, mut tombstones) = (Vec::new(), Vec::new());
    for (n, (seen, was_kept)) in seen.iter().zip(&before).enumerate() {
        let offset = batch.base_offset.advance(n as u64);
        let latest = seen.key.map_or(keeps_keyless, |key| match seen.chunk {
            Some((message, false)) => table.keeps_chunk(key, message, of_view),
            _ => table.is_latest(key, offset, of_view),
        });
        let is_tombstone =
            seen.is_tombstone && seen.key.is_some() && !(seen.is_empty && from.only_null_deletes);
        let is_over = offset < from.messages || (is_tombstone && offset < from.tombstones);
        let keep = *was_kept && latest && !is_over;
        kept.push(keep);
        tombstones.push(keep && is_tombstone);
    }
    let of = |flags: &[bool]| flags.iter().filter(|flag| **flag).count() as u64;
    let (all, deleted) = (of(&kept), of(&tombstones));
    if all == 0 {
        return None;
    }
    let kept_runs = kept_runs::encode(&kept);
    let changed = kept != before;
    let header =
        EntryHeader { kept_runs, tombstone_runs: kept_runs::encode(&tombstones), ..batch.header };
    let batch = StoredBatch { header, ..batch };
    let batch = match inflated {
        Some(inflated) if changed => retained(batch, &inflated, &kept),
        _ => batch,
    };
    Some(Rewritten { batch: fitting(batch), messages: all - deleted })
}

/// The batch with only the kept records in its payload. The new payload may be larger, since the producer may have compressed
/// harder. It is taken anyway, so that deleted values leave the view, unless it would not fit into an entry: then `kept_runs` alone
/// hides them.
fn retained(batch: StoredBatch, inflated: &Records, kept: &[bool]) -> StoredBatch {
    let bytes_max = batch.payload.len().max(BYTES_MAX_BEFORE - PREFIX_BYTES - HEADER_BYTES_MAX);
    match Payload::of(&batch.header, &batch.payload).and_then(|whole| whole.retain(inflated, kept))
    {
        Ok(Retained { payload, uncompressed_size }) if payload.len() <= bytes_max => {
            let header = EntryHeader { uncompressed_size, ..batch.header };
            StoredBatch { header, payload, ..batch }
        }
        _ => batch,
    }
}

/// A batch that would not fit into an entry loses its index, which is not needed in a view.
fn fitting(mut batch: StoredBatch) -> StoredBatch {
    let header = batch.header.encoded_len();
    if header > HEADER_BYTES_MAX || PREFIX_BYTES + header + batch.payload.len() > BYTES_MAX_BEFORE {
        batch.header.index = None;
    }
    batch
}
