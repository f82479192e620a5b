//! The cursor log's entries (C1, C5, C6): state = last complete snapshot + all later records. Pure.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use geminga_proto::{
    due_index::DueBlock,
    ids::{Offset, SubscriptionId},
    offset_set::OffsetSet,
    storage::v1::{
        Birth, Copied, CursorLogEntry, CursorRecord, DedupSnapshot, Removed, SnapshotBegin,
        SnapshotEnd, cursor_record::Record,
    },
};
use prost::{
    Message,
    encoding::{WireType, encode_key, encode_varint},
};

use crate::{
    cursor::{self, Cursor},
    due_blocks, recalls,
};

const FORMAT: u32 = 1;
/// Bytes after which a snapshot goes on in another entry.
const SNAPSHOT_ENTRY_BYTES: usize = 1 << 20;

/// Producers, and open transactions, in one record of a snapshot.
const DEDUP_PART_PRODUCERS: usize = 1_000;

/// The state in the log: every subscription's cursor, the recalls, the index of due times, and the deduplication state.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct LogState {
    pub(crate) cursors: BTreeMap<SubscriptionId, Cursor>,
    pub(crate) recalled: OffsetSet,
    pub(crate) due_blocks: BTreeMap<u64, DueBlock>,
    pub(crate) dedup: DedupSnapshot,
    /// Only on standby (SB5).
    pub(crate) copied: Option<Copied>,
    /// Entries lost to damage since the last complete snapshot.
    pub(crate) lost: u64,
}

impl LogState {
    /// The offset after the last one that a cursor has settled or may settle, that is recalled or indexed, or that the deduplication state covers.
    /// The segment reached at least this offset.
    pub(crate) fn offsets_used(&self) -> Offset {
        let used = self.cursors.values().map(|cursor| {
            let last_run = cursor.settled_above().last();
            let settled = last_run.map_or(cursor.mark_delete_next(), |(_, end)| Offset(end));
            let began_at = cursor.due_start().map_or(0, |start| start.end_offset);
            settled.max(cursor.pending_acks().end()).max(Offset(began_at))
        });
        let recalled = self.recalled.last().map(|(_, end)| Offset(end));
        let indexed = Offset(due_blocks::end(&self.due_blocks));
        used.chain(recalled).chain([indexed]).fold(Offset(self.dedup.next_offset), Offset::max)
    }
}

/// Why nothing of an entry was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LogError {
    /// The entry is damaged, so a snapshot that it may have been part of is invalid (C4).
    #[error("a cursor-log entry is damaged")]
    Damaged,
    /// The entry contains something that this version does not know and must not ignore: settled messages would be delivered again,
    /// or others never. A later version can load it.
    #[error("a cursor-log entry is of a later version")]
    Newer,
}

/// Encodes one log entry.
pub(crate) fn encode(records: Vec<Record>) -> Bytes {
    let records = records.into_iter().map(|record| CursorRecord { record: Some(record) }).collect();
    CursorLogEntry { format: FORMAT, records }.encode_to_vec().into()
}

/// Writes the same bytes as [`encode`], record by record. A small entry needs no allocation once the one before it was dropped.
#[derive(Debug, Default)]
pub(crate) struct EntryEncoder(BytesMut);

impl EntryEncoder {
    /// The fields of [`CursorLogEntry`].
    const FORMAT_FIELD: u32 = 1;
    const RECORDS_FIELD: u32 = 2;
    /// At least the bytes of the format, and of a record's key and length.
    const FRAMING_BYTES: usize = 16;
    /// The buffer of a larger entry is not used again.
    const REUSED_BYTES_MAX: usize = 256;

    pub(crate) fn push(&mut self, record: &Record) {
        let length = record.encoded_len();
        self.0.reserve(Self::FRAMING_BYTES + length);
        self.begin();
        encode_key(Self::RECORDS_FIELD, WireType::LengthDelimited, &mut self.0);
        encode_varint(length as u64, &mut self.0);
        record.encode(&mut self.0);
    }

    /// The size of the entry so far; 0 without a record.
    pub(crate) fn bytes(&self) -> usize {
        self.0.len()
    }

    /// Returns the entry, and begins the next one.
    pub(crate) fn finish(&mut self) -> Bytes {
        self.begin();
        if self.0.len() <= Self::REUSED_BYTES_MAX {
            self.0.split().freeze()
        } else {
            // The buffer may have grown beyond the entry, for whose length alone the writer is charged.
            Bytes::copy_from_slice(&std::mem::take(&mut self.0))
        }
    }

    fn begin(&mut self) {
        if self.0.is_empty() {
            encode_key(Self::FORMAT_FIELD, WireType::Varint, &mut self.0);
            encode_varint(u64::from(FORMAT), &mut self.0);
        }
    }
}

fn decode(entry: &[u8]) -> Result<Vec<Record>, LogError> {
    let entry = CursorLogEntry::decode(entry).map_err(|_| LogError::Damaged)?;
    match entry.format {
        0 => return Err(LogError::Damaged),
        FORMAT => {}
        _ => return Err(LogError::Newer),
    }
    // Protobuf leaves nothing of a record whose kind is unknown here.
    entry.records.into_iter().map(|record| record.record.ok_or(LogError::Newer)).collect()
}

/// The ledger's identity, if this is its header entry.
pub(crate) fn birth(entry: &[u8]) -> Option<Birth> {
    match decode(entry).ok()?.into_iter().next()? {
        Record::Birth(birth) => Some(birth),
        _ => None,
    }
}

/// A full snapshot as log entries: begin, every cursor, the due times, the recalls and the deduplication state (all in parts), end.
/// Each entry is encoded when it is asked for, because ack holes take several times as much space there as in memory.
pub(crate) fn snapshot_entries(
    id: u64,
    state: LogState,
) -> impl Iterator<Item = Bytes> + Send + Sync {
    let end = Record::End(SnapshotEnd { snapshot: id, subscriptions: state.cursors.len() as u32 });
    let recalled = recalls::records(&state.recalled).map(Record::Recalled);
    let dedup = dedup_parts(&state.dedup).map(Record::Dedup);
    let rest: Vec<Record> = recalled.chain(dedup).chain(state.copied.map(Record::Copied)).collect();
    let cursors = state.cursors.into_iter().flat_map(|(id, cursor)| cursor.encode(id));
    let begin = Record::Begin(SnapshotBegin { snapshot: id });
    let blocks = due_blocks::records(state.due_blocks).map(Record::DueBlocks);
    let mut records = [begin].into_iter().chain(cursors).chain(blocks).chain(rest).chain([end]);
    std::iter::from_fn(move || {
        let (mut entry, mut bytes) = (Vec::new(), 0);
        while bytes < SNAPSHOT_ENTRY_BYTES
            && let Some(record) = records.next()
        {
            bytes += record.encoded_len();
            entry.push(record);
        }
        (!entry.is_empty()).then(|| encode(entry))
    })
}

/// The snapshot, if it is one entry.
pub(crate) fn snapshot_in_one_entry(state: LogState) -> Option<Bytes> {
    let mut entries = snapshot_entries(0, state);
    entries.next().filter(|_| entries.next().is_none())
}

#[cfg(test)]
pub(crate) fn snapshot(id: u64, state: &LogState) -> Vec<Bytes> {
    snapshot_entries(id, state.clone()).collect()
}

/// There is at least one part, which says how far the state goes. The last one has the aborts and the delayed spans.
fn dedup_parts(whole: &DedupSnapshot) -> impl Iterator<Item = DedupSnapshot> {
    fn part<T: Clone>(all: &[T], n: usize) -> Vec<T> {
        all.chunks(DEDUP_PART_PRODUCERS).nth(n).unwrap_or_default().to_vec()
    }
    let last = whole.producers.len().max(whole.open.len()).saturating_sub(1) / DEDUP_PART_PRODUCERS;
    (0..=last).map(move |n| DedupSnapshot {
        producers: part(&whole.producers, n),
        open: part(&whole.open, n),
        aborts: if n == last { whole.aborts.clone() } else { None },
        delayed: if n == last { whole.delayed.clone() } else { Vec::new() },
        ..*whole
    })
}

/// Folds log entries, in order, into the state they describe.
#[derive(Debug, Default)]
pub(crate) struct Fold {
    state: LogState,
    /// A snapshot that has begun and not ended: it counts only once it is complete.
    staged: Option<(u64, LogState)>,
    /// An entry was lost, perhaps with the beginning of a snapshot: until the next begin or end it is not known whether a
    /// deduplication record is the whole state or a part.
    torn: bool,
    complete: u64,
}

impl Fold {
    /// Applies one entry.
    ///
    /// # Errors
    /// [`LogError`].
    pub(crate) fn apply(&mut self, entry: &[u8]) -> Result<(), LogError> {
        let records = decode(entry).inspect_err(|_| self.skip())?;
        records.into_iter().for_each(|record| self.apply_record(record));
        Ok(())
    }

    /// An entry could not be read at all.
    pub(crate) fn skip(&mut self) {
        (self.staged, self.torn) = (None, true);
        self.state.lost += 1;
        self.state.cursors.values_mut().for_each(Cursor::skip_numbers);
    }

    fn apply_record(&mut self, record: Record) {
        let target = self.staged.as_mut().map_or(&mut self.state, |(_, staged)| staged);
        match record {
            Record::Begin(begin) => {
                self.staged = Some((begin.snapshot, LogState::default()));
                self.torn = false;
            }
            Record::End(end) => {
                self.torn = false;
                if let Some((id, staged)) = self.staged.take()
                    && id == end.snapshot
                    && staged.cursors.len() == end.subscriptions as usize
                {
                    self.state = staged;
                    self.complete += 1;
                }
            }
            Record::State(state) => {
                target.cursors.insert(SubscriptionId(state.subscription), Cursor::decode(&state));
            }
            Record::Removed(Removed { subscription }) => {
                drop(target.cursors.remove(&SubscriptionId(subscription)))
            }
            Record::Copied(copied) => target.copied = Some(copied),
            Record::Recalled(record) => recalls::apply(&mut target.recalled, &record),
            Record::DueBlocks(record) => due_blocks::apply(&mut target.due_blocks, &record),
            Record::Dedup(dedup) => match &mut self.staged {
                Some((_, staged)) => {
                    let mut producers = std::mem::take(&mut staged.dedup.producers);
                    producers.extend(dedup.producers);
                    let mut open = std::mem::take(&mut staged.dedup.open);
                    open.extend(dedup.open);
                    staged.dedup = DedupSnapshot { producers, open, ..dedup };
                }
                // An older state only makes the replay longer (DD2); a part of one would forget what is stored.
                None if self.torn => {}
                None => self.state.dedup = dedup,
            },
            // A record of a cursor that was lost to damage is ignored: the cursor will be recreated and will redeliver (C4).
            record => {
                let of = cursor::subscription_of(&record);
                if let Some(cursor) = of.and_then(|id| target.cursors.get_mut(&id)) {
                    cursor.apply(&record);
                }
            }
        }
    }

    /// Complete snapshots seen.
    pub(crate) fn complete(&self) -> u64 {
        self.complete
    }

    /// The state after all entries.
    pub(crate) fn into_state(self) -> LogState {
        self.state
    }
}

#[cfg(test)]
mod tests {
    use geminga_proto::storage::v1::{
        Acked, DueStart,
        dedup_snapshot::{DelayedSpan, ProducerState},
    };

    use super::*;

    fn acked(subscription: u64, up_to: u64) -> Bytes {
        encode(vec![Record::Acked(Acked { subscription, up_to: Some(up_to), ..Acked::default() })])
    }

    proptest::proptest! {
        #[test]
        fn an_encoder_writes_each_entry_as_it_is_encoded_whole(
            entries in proptest::collection::vec(proptest::collection::vec(0..300_u64, 0..4), 1..6),
        ) {
            let record = |subscription: u64| {
                let ranges = (0..subscription).collect();
                Record::Acked(Acked { subscription, ranges, ..Acked::default() })
            };
            let (mut encoder, mut written, mut expected) =
                (EntryEncoder::default(), Vec::new(), Vec::new());
            for sizes in entries {
                let records: Vec<Record> = sizes.into_iter().map(record).collect();
                records.iter().for_each(|record| encoder.push(record));
                written.push(encoder.finish());
                expected.push(encode(records));
            }
            proptest::prop_assert_eq!(written, expected);
        }
    }

    fn two_cursors() -> LogState {
        let mut state = LogState::default();
        for id in [1, 2] {
            state.cursors.insert(SubscriptionId(id), Cursor::starting_at(Offset(id * 10), 0));
        }
        state.recalled.insert(40, 42);
        state.due_blocks.insert(0, DueBlock { offsets: 3 << 40, due_ms: 7 });
        state.dedup.next_offset = 99;
        state.dedup.delayed.push(DelayedSpan { first_offset: 40, end_offset: 50, due_ms: 7 });
        state
    }

    fn fold<'a>(entries: impl IntoIterator<Item = &'a Bytes>) -> Fold {
        let mut fold = Fold::default();
        for entry in entries {
            fold.apply(entry).expect("valid");
        }
        fold
    }

    #[test]
    fn a_snapshot_and_its_deltas_give_the_state_back() {
        let mut expected = two_cursors();
        let mut entries = snapshot(1, &expected);
        entries.push(acked(1, 14));
        expected.cursors.insert(SubscriptionId(1), Cursor::starting_at(Offset(15), 0));
        assert_eq!(fold(&entries).into_state(), expected);
    }

    #[test]
    fn no_new_message_gets_an_offset_that_the_index_of_due_times_has() {
        let mut state = two_cursors();
        state.due_blocks.insert(10, DueBlock { offsets: 0b101, due_ms: 7 });
        assert_eq!(state.offsets_used(), Offset(643));
    }

    #[test]
    fn no_new_message_gets_a_recalled_offset_or_one_below_the_start_of_a_cursor() {
        let mut state = two_cursors();
        state.recalled.insert(120, 121);
        assert_eq!(state.offsets_used(), Offset(121));
        let start = DueStart { end_offset: 200, time_ms: 1 };
        let mut delayed = OffsetSet::default();
        delayed.insert(150, 200);
        let cursor = Cursor::starting_at(Offset(0), 0).with_delayed(start, &delayed);
        state.cursors.insert(SubscriptionId(3), cursor);
        assert_eq!(state.offsets_used(), Offset(200));
    }

    #[test]
    fn an_incomplete_snapshot_is_ignored() {
        let mut large = two_cursors();
        for n in 0..120_000 {
            let hole = Acked { ranges: vec![100 + n * 3, 100 + n * 3], ..Acked::default() };
            large.cursors.get_mut(&SubscriptionId(2)).expect("there").apply(&Record::Acked(hole));
            large.cursors.insert(SubscriptionId(10 + n), Cursor::starting_at(Offset(n), 0));
        }
        let new = snapshot(2, &large);
        assert!(new.len() > 1, "it takes several entries");
        let old = snapshot(1, &two_cursors());
        let cut: Vec<&Bytes> = old.iter().chain(&new[..new.len() - 1]).collect();
        let folded = fold(cut);
        assert_eq!(folded.complete(), 1);
        assert_eq!(folded.into_state(), two_cursors());
        let whole: Vec<&Bytes> = old.iter().chain(&new).collect();
        assert_eq!(fold(whole).into_state(), large);
    }

    #[test]
    fn damage_costs_redelivery_and_never_skips() {
        let mut damaged = Fold::default();
        for entry in snapshot(1, &two_cursors()) {
            damaged.apply(&entry).expect("valid");
        }
        assert_eq!(damaged.apply(b"\xff\xff"), Err(LogError::Damaged));
        damaged.apply(&acked(2, 30)).expect("valid");
        let state = damaged.into_state();
        assert_eq!(state.cursors[&SubscriptionId(1)].mark_delete_next(), Offset(10));
        assert_eq!(state.cursors[&SubscriptionId(2)].mark_delete_next(), Offset(31));
    }

    #[test]
    fn data_of_a_later_version_is_distinguished_from_damage() {
        let unknown = [0xfa, 0x03, 0x02, 0x08, 0x07]; // field 63
        let known = CursorRecord { record: Some(Record::Removed(Removed { subscription: 1 })) };
        let mut entry =
            CursorLogEntry { format: FORMAT, records: vec![known.clone()] }.encode_to_vec();
        entry.extend([0x12, unknown.len() as u8]);
        entry.extend(unknown);
        let format = CursorLogEntry { format: FORMAT + 1, records: vec![known] }.encode_to_vec();
        for later in [entry, format] {
            let mut fold = fold(&snapshot(1, &two_cursors()));
            assert_eq!(fold.apply(&later), Err(LogError::Newer));
            assert_eq!(fold.into_state().cursors.len(), 2, "nothing of it was applied");
        }
    }

    #[test]
    fn a_part_of_the_deduplication_state_never_stands_for_all_of_it() {
        let mut large = two_cursors();
        for n in 0..8_000 {
            let name = format!("{n:0200}");
            large.dedup.producers.push(ProducerState {
                name,
                persisted: n,
                ..ProducerState::default()
            });
        }
        let old = snapshot(1, &two_cursors());
        let new = snapshot(2, &large);
        assert!(new.len() > 1, "it takes several entries");
        assert_eq!(fold(old.iter().chain(&new)).into_state(), large);
        for lost in 0..new.len() {
            let mut folded = fold(&old);
            for (n, entry) in new.iter().enumerate() {
                if n == lost { folded.skip() } else { folded.apply(entry).expect("valid") }
            }
            assert_eq!(folded.into_state().dedup, two_cursors().dedup, "entry {lost}");
        }
    }
}
