//! Cuts a delivery down to its messages, so that it costs what it delivers. Pure.
//!
//! A part goes from its first message to its last. Each message between them that is not delivered is an empty record without a
//! schedule, so a part ends where such a gap would cost more than the next part's header. A sparse part has nothing for
//! those messages, so it needs no such end.

use bytes::Bytes;
use geminga_dispatcher::{CutTerms, DeliveryForm};
use geminga_ownership::dispatchers::offset_ranges;
use geminga_proto::{
    index::NO_TTL,
    records::{self, Index},
    v1::{Codec, Delivery, OffsetRange, PayloadFormat, RecordIndex},
};
use geminga_records::StoredBatch;

/// About the size of a delivery without messages and without a trace.
const HEADER_BYTES: usize = 128;
/// A smaller part of a compressed batch is not compressed.
const COMPRESSED_BYTES_MIN: usize = 256;

/// Half-open offsets.
type Run = (u64, u64);

/// A delivery of these messages of a stored batch, without payload, schedules, handle and attempt.
pub(crate) fn header_of(stored: &StoredBatch, deliver: Vec<OffsetRange>) -> Delivery {
    let header = &stored.header;
    let producer = header.producer.as_ref();
    Delivery {
        base_offset: stored.base_offset.0,
        count: header.count,
        format: header.format,
        codec: header.codec,
        uncompressed_size: header.uncompressed_size,
        publish_time_ms: header.publish_time_ms,
        producer_name: producer.map(|p| p.name.clone()).unwrap_or_default(),
        lo_sequence: producer.map_or(0, |p| p.lo_sequence),
        hi_sequence: producer.map_or(0, |p| p.hi_sequence),
        deliver,
        traceparent: header.traceparent.clone(),
        ..Delivery::default()
    }
}

/// Whether the runs are at most half of a native batch that is larger than a header.
pub(crate) fn is_worth_cutting(stored: &StoredBatch, runs: &[Run]) -> bool {
    let header = &stored.header;
    let messages: u64 = runs.iter().map(|(start, end)| end - start).sum();
    messages * 2 <= u64::from(header.count)
        && header.format() == PayloadFormat::Native
        && Codec::try_from(header.codec).is_ok()
        && content_bytes(stored) >= HEADER_BYTES
}

/// The part for one run, of a batch that is cut only once. A compressed one has none.
pub(crate) fn single_part(stored: &StoredBatch, run: Run) -> Option<Delivery> {
    if stored.header.codec() != Codec::Unspecified || !is_worth_cutting(stored, &[run]) {
        return None;
    }
    Cutter { stored, plain: &stored.payload, index: &Index::default() }.part(&[run], false)
}

/// A batch that [is worth cutting](is_worth_cutting).
pub(crate) struct Cutter<'a> {
    pub(crate) stored: &'a StoredBatch,
    /// Its payload, uncompressed.
    pub(crate) plain: &'a Bytes,
    pub(crate) index: &'a Index,
}

impl Cutter<'_> {
    /// The deliveries of these ascending runs, without handle and attempt. None if the whole batch is smaller, or if it is damaged:
    /// the consumer's decoder will say so.
    pub(crate) fn parts(&self, runs: &[Run], terms: CutTerms) -> Option<Vec<Delivery>> {
        let is_sparse = terms.form == DeliveryForm::Sparse;
        let gap_max = if is_sparse { u64::MAX } else { self.gap_max() };
        let is_near = |before: &Run, next: &Run| next.0.saturating_sub(before.1) <= gap_max;
        let mut parts = Vec::with_capacity(runs.chunk_by(is_near).count());
        let (mut rest, mut sent, mut bytes) = (runs, 0_u64, 0_usize);
        while let Some(mut taken) = rest.chunk_by(is_near).next() {
            let mut part = self.part(taken, is_sparse)?;
            // A client refuses a delivery that comes after its credit is used up.
            if taken.len() < rest.len() && sent + part.payload.len() as u64 >= terms.credit_bytes {
                (taken, part) = (rest, self.part(rest, is_sparse)?);
            }
            sent += part.payload.len() as u64;
            bytes += HEADER_BYTES + part.payload.len() + part.schedule_bytes();
            rest = &rest[taken.len()..];
            parts.push(part);
        }
        (bytes <= HEADER_BYTES + content_bytes(self.stored)).then_some(parts)
    }

    /// The most messages that a part leaves out in a row. Each takes a byte for each kind of schedule, and two for its empty record
    /// unless that is compressed.
    fn gap_max(&self) -> u64 {
        let header = &self.stored.header;
        let kinds = header.index.as_ref().map_or(0, |index| {
            let lengths = [index.deliver_at_ms.len(), index.priority.len(), index.ttl_ms.len()];
            lengths.into_iter().filter(|length| *length > 0).count()
        });
        let each = kinds + if header.codec() == Codec::Unspecified { 2 } else { 0 };
        let messages = (HEADER_BYTES + header.traceparent.len()).checked_div(each);
        messages.map_or(u64::MAX, |messages| messages as u64)
    }

    fn part(&self, runs: &[Run], is_sparse: bool) -> Option<Delivery> {
        let (header, base) = (&self.stored.header, self.stored.base_offset.0);
        let (first, end) = (runs.first()?.0, runs.last()?.1);
        let numbers = runs.iter().map(|run| (run.0 - base) as u32..(run.1 - base) as u32);
        let plain = records::cut_runs(self.plain, self.index, numbers, is_sparse).ok()?;
        let uncompressed_size = plain.len() as u32;
        let (codec, payload) = packed(header.codec(), plain);
        let mut part = Delivery {
            base_offset: first,
            count: (end - first) as u32,
            codec: codec.into(),
            uncompressed_size,
            payload,
            sparse: is_sparse && runs.len() > 1,
            ..header_of(self.stored, offset_ranges(runs.iter().copied()))
        };
        if let Some(index) = &header.index {
            part.deliver_at_ms = column(&part, &index.deliver_at_ms, base, 0);
            part.priority = column(&part, &index.priority, base, 0);
            part.ttl_ms = column(&part, &index.ttl_ms, base, NO_TTL);
        }
        Some(part)
    }
}

/// The memory of a batch's payload and schedules.
fn content_bytes(stored: &StoredBatch) -> usize {
    stored.payload.len() + stored.header.index.as_ref().map_or(0, RecordIndex::schedule_bytes)
}

/// A part keeps the codec of its batch, if that saves anything.
fn packed(codec: Codec, plain: Bytes) -> (Codec, Bytes) {
    if codec == Codec::Unspecified {
        return (codec, plain);
    }
    if plain.len() >= COMPRESSED_BYTES_MIN
        && let Some(packed) = records::compress(codec, &plain)
    {
        return (codec, packed);
    }
    // A slice would keep the whole inflated batch in memory, outside the budget.
    (Codec::Unspecified, Bytes::copy_from_slice(&plain))
}

/// The values for a part's records, of those for a batch that begins at `base`. Empty if no delivered message has one.
fn column<T: Copy + PartialEq>(part: &Delivery, whole: &[T], base: u64, unset: T) -> Vec<T> {
    let values = |range: &OffsetRange| {
        whole.get((range.first - base) as usize..=(range.last - base) as usize).unwrap_or_default()
    };
    if part.deliver.iter().flat_map(values).all(|value| *value == unset) {
        return Vec::new();
    }
    let mut column = Vec::with_capacity(part.record_count() as usize);
    for range in &part.deliver {
        if !part.sparse {
            column.resize((range.first - part.base_offset) as usize, unset);
        }
        column.extend_from_slice(values(range));
    }
    column
}

#[cfg(test)]
mod tests {
    use geminga_proto::{
        ids::Offset,
        index::Schedule,
        records::Records,
        storage::v1::EntryHeader,
        v1::{Record, RecordBatch},
    };
    use proptest::prelude::*;
    use prost::Message as _;

    use super::*;

    const BASE: u64 = 1_000;
    const PLENTY: CutTerms = CutTerms { credit_bytes: u64::MAX, form: DeliveryForm::Dense };

    /// A message's offset, record and schedule.
    type Seen = (u64, Record, Schedule);

    fn message(offset: u64, has_schedule: bool) -> Seen {
        let hash = offset.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let value = hash.to_be_bytes().repeat(1 + offset as usize % 4);
        let schedule = Schedule {
            deliver_at_ms: offset % 5 * offset,
            priority: offset as u32 % 3,
            ttl_ms: (offset % 7 < 2).then_some(offset % 7),
        };
        let record = Record { value: Some(value.into()), ..Record::default() };
        (offset, record, if has_schedule { schedule } else { Schedule::default() })
    }

    /// With its uncompressed payload.
    fn batch(count: u32, codec: Codec, has_schedules: bool) -> (StoredBatch, Bytes) {
        let all = (BASE..BASE + u64::from(count)).map(|offset| message(offset, has_schedules));
        let mut index = RecordIndex::default();
        index.set_schedules(all.clone().map(|one| one.2));
        let records = all.map(|one| one.1).collect();
        let plain = Bytes::from(RecordBatch { records }.encode_to_vec());
        let (codec, payload) = packed(codec, plain.clone());
        let header = EntryHeader {
            base_offset: BASE,
            count,
            format: PayloadFormat::Native.into(),
            codec: codec.into(),
            uncompressed_size: plain.len() as u32,
            index: Some(index),
            ..EntryHeader::default()
        };
        (StoredBatch { base_offset: Offset(BASE), header, payload }, plain)
    }

    fn cut(of: &(StoredBatch, Bytes), runs: &[Run], terms: CutTerms) -> Option<Vec<Delivery>> {
        Cutter { stored: &of.0, plain: &of.1, index: &Index::of(&of.1) }.parts(runs, terms)
    }

    /// The messages as a client reads them.
    fn read(part: &Delivery) -> Vec<Seen> {
        let (size, payload) = (part.uncompressed_size, part.payload.clone());
        let mut records =
            Records::open(part.codec(), size, part.record_count(), payload).expect("whole");
        let records: Vec<Record> = std::iter::from_fn(|| records.read().expect("whole")).collect();
        for length in [part.deliver_at_ms.len(), part.priority.len(), part.ttl_ms.len()] {
            assert!(length == 0 || length == records.len());
        }
        let record = |offset: u64| records[part.place_of(offset)].clone();
        let offsets = part.deliver.iter().flat_map(|range| range.first..=range.last);
        offsets.map(|offset| (offset, record(offset), part.schedule(offset))).collect()
    }

    fn spans(parts: &[Delivery]) -> Vec<(u64, u32)> {
        parts.iter().map(|part| (part.base_offset, part.count)).collect()
    }

    #[test]
    fn a_part_ends_at_a_wide_gap_unless_it_uses_up_the_credit() {
        let whole = batch(4_000, Codec::Unspecified, true);
        let runs = [(1_011, 1_012), (1_021, 1_022), (2_001, 2_002), (2_501, 2_502)];
        let parts = cut(&whole, &runs, PLENTY).expect("smaller");
        assert_eq!(spans(&parts), [(1_011, 11), (2_001, 1), (2_501, 1)]);
        assert_eq!(parts[0].deliver_at_ms[1..10], [0_u64; 9]);
        let credit_bytes = parts[0].payload.len() as u64 + 1;
        let parts = cut(&whole, &runs, CutTerms { credit_bytes, ..PLENTY }).expect("smaller");
        assert_eq!(spans(&parts), [(1_011, 11), (2_001, 501)]);
    }

    #[test]
    fn the_gaps_of_a_compressed_batch_are_compressed_too() {
        let whole = batch(4_000, Codec::Zstd, false);
        let parts = cut(&whole, &[(1_000, 1_001), (4_000, 4_001)], PLENTY).expect("smaller");
        assert_eq!(spans(&parts), [(1_000, 3_001)]);
        assert!(parts[0].payload.len() < 200, "{}", parts[0].payload.len());
    }

    #[test]
    fn a_sparse_part_has_only_its_messages() {
        let whole = batch(4_000, Codec::Unspecified, true);
        let terms = CutTerms { form: DeliveryForm::Sparse, ..PLENTY };
        let parts = cut(&whole, &[(1_011, 1_013), (2_001, 2_002)], terms).expect("smaller");
        assert_eq!(spans(&parts), [(1_011, 991)]);
        assert_eq!(parts[0].deliver_at_ms, [1_011, 2 * 1_012, 2_001]);
        let records = [1_011, 1_012, 2_001].map(|offset| message(offset, true).1).to_vec();
        assert_eq!(parts[0].payload, RecordBatch { records }.encode_to_vec());
    }

    #[test]
    fn a_damaged_batch_is_not_cut() {
        let (stored, plain) = batch(100, Codec::Unspecified, false);
        assert_eq!(cut(&(stored, plain.slice(..500)), &[(1_099, 1_100)], PLENTY), None);
    }

    proptest! {
        #[test]
        fn the_parts_have_the_messages_of_their_runs_and_only_the_last_uses_up_the_credit(
            steps in prop::collection::vec((prop_oneof![0..4_u64, 0..150_u64], 1..4_u64), 1..12),
            codec in prop::sample::select(vec![Codec::Unspecified, Codec::Lz4, Codec::Zstd]),
            form in prop::sample::select(vec![DeliveryForm::Dense, DeliveryForm::Sparse]),
            has_schedules in any::<bool>(),
            credit_bytes in prop_oneof![1..400_u64, Just(u64::MAX)],
        ) {
            let (mut runs, mut end) = (Vec::<Run>::new(), BASE);
            for (gap, length) in steps {
                runs.push((end + gap, end + gap + length));
                end += gap + length;
            }
            let whole = batch(2_000, codec, has_schedules);
            prop_assert!(is_worth_cutting(&whole.0, &runs));
            let terms = CutTerms { credit_bytes, form };
            let parts = cut(&whole, &runs, terms).expect("smaller");
            let offsets = runs.iter().flat_map(|run| run.0..run.1);
            let wanted: Vec<Seen> = offsets.map(|offset| message(offset, has_schedules)).collect();
            prop_assert_eq!(parts.iter().flat_map(read).collect::<Vec<_>>(), wanted);
            let before_last = parts.iter().rev().skip(1).map(|part| part.payload.len() as u64);
            prop_assert!(before_last.sum::<u64>() < credit_bytes);
        }
    }
}
