//! A stored batch as the dispatcher sees it, with the results of the subscription's filter.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use geminga_base::errors::Refusal;
use geminga_catalog::queue_settings::parse_filter;
use geminga_connections::limits::is_large;
use geminga_dispatcher::{ChunkPosition, CutTerms, DispatchBatch};
use geminga_proto::{
    ids::{Offset, SubscriptionId},
    index::Schedule,
    records::Index,
    txn::TxnId,
    v1::{Codec, Delivery, PayloadFormat, QueueSettings},
};
use geminga_records::{StoredBatch, filter::Filter};
use geminga_runtime::budget::{ByteBudget, Permit};

use super::{
    inflated::{Inflated, inflate},
    withheld::{Withheld, Withholding},
};
use crate::{
    conversion::decoded_bytes_at_most,
    parts::{Cutter, is_worth_cutting},
};

/// A smaller batch is copied if it is kept for long, because its payload is a slice of an answer of up to 4 MiB.
const COPIED_BELOW_BYTES: usize = 1 << 20;
/// A batch with more messages gets an index of its records when it is first cut.
const INDEXED_ABOVE: u32 = 64;
/// Negative on a message that the broker delayed on its way to the topic.
const DELAY_HEADER: &[u8] = b"x-delay";

/// A stored batch, holding its share of the read-ahead budget until every connection it goes to has taken it.
#[derive(Clone, Debug)]
pub(crate) struct Queued {
    pub(crate) stored: Arc<StoredBatch>,
    pub(crate) held: Option<Arc<Permit>>,
    index: Option<Arc<OnceLock<Index>>>,
    inflated: Option<Arc<Inflated>>,
    /// Only in the result of a cut: the deliveries that are sent in place of the whole batch.
    pub(crate) parts: Vec<Delivery>,
    marked: Option<Arc<Marked>>,
    withheld: Option<Arc<Withheld>>,
    delays: bool,
    ttls: bool,
    /// The batch is addressed to another subscription, or aborted.
    for_others: bool,
    open_txn: Option<TxnId>,
    /// The chunk that is stored at its offset, if it was converted.
    chunk: Option<geminga_records::Chunk>,
}

impl Queued {
    pub(super) fn stored_as(self, chunk: Option<geminga_records::Chunk>) -> Self {
        Self { chunk, ..self }
    }

    pub(super) fn withholding(self, rules: Option<Withholding<'_>>) -> Self {
        let Some(rules) = rules else { return self };
        Self { withheld: rules.of(&self.stored, self.delays).map(Arc::new), ..self }
    }

    /// A compressed batch is then inflated once for all of its cuts, within the dispatcher's `own` budget and the broker's.
    pub(super) fn inflating_within(mut self, own: &ByteBudget, shared: &ByteBudget) -> Self {
        if is_packed(&self.stored) && self.count() > 1 {
            self.inflated = Some(Arc::new(Inflated::new(own, shared)));
        }
        self
    }

    /// None: the whole batch is delivered.
    fn cut_parts(&self, runs: &[(u64, u64)], terms: CutTerms) -> Option<Vec<Delivery>> {
        if !is_worth_cutting(&self.stored, runs) {
            return None;
        }
        let (plain, no_index) = (self.plain()?, Index::default());
        let index = self.index.as_ref().map(|index| index.get_or_init(|| Index::of(&plain)));
        Cutter { stored: &self.stored, plain: &plain, index: index.unwrap_or(&no_index) }
            .parts(runs, terms)
    }

    /// The uncompressed payload. Without the memory to keep it, a small batch is inflated for each cut. So is one with a filter, since
    /// its rest is of no use to any consumer.
    fn plain(&self) -> Option<Bytes> {
        if !is_packed(&self.stored) {
            return Some(self.stored.payload.clone());
        }
        let kept = self.inflated.as_ref().and_then(|inflated| inflated.payload(&self.stored));
        let is_small = !is_large(self.stored.header.uncompressed_size.into());
        if kept.is_none() && (is_small || self.has_unwanted()) {
            inflate(&self.stored)
        } else {
            kept
        }
    }

    fn withholds(&self, first: u64, end: u64) -> bool {
        self.withheld.as_ref().is_some_and(|withheld| withheld.any_in(first, end))
    }

    fn schedule(&self, at: u32) -> Schedule {
        self.stored
            .header
            .index
            .as_ref()
            .map(|index| index.schedule(at as usize))
            .unwrap_or_default()
    }
}

impl DispatchBatch for Queued {
    fn base(&self) -> u64 {
        self.stored.base_offset.0
    }

    fn count(&self) -> u32 {
        self.stored.header.count
    }

    fn bytes(&self) -> u64 {
        if self.parts.is_empty() {
            return self.stored.payload.len() as u64;
        }
        self.parts.iter().map(|part| part.payload.len() as u64).sum()
    }

    fn key_hash(&self, at: u32) -> u32 {
        let index = self.stored.header.index.as_ref();
        index.and_then(|index| index.key_hash.get(at as usize)).copied().unwrap_or(0)
    }

    fn deliver_at(&self, at: u32) -> u64 {
        let index = self.stored.header.index.as_ref();
        index.and_then(|index| index.deliver_at_ms.get(at as usize)).copied().unwrap_or(0)
    }

    fn has_delays(&self) -> bool {
        self.delays
    }

    fn counted_once_due(&self) -> Vec<u32> {
        let (header, mut places) = (&self.stored.header, Vec::new());
        // The broker writes only such batches, so nothing is inflated here.
        if header.format() == PayloadFormat::Native
            && header.codec() == Codec::Unspecified
            && let Ok(mut records) = self.stored.records()
        {
            while let Some(Ok(record)) = records.read() {
                if record.header(DELAY_HEADER).is_some_and(|ms| ms.starts_with(b"-")) {
                    places.push(record.place);
                }
            }
        }
        places
    }

    fn is_wanted(&self, at: u32) -> bool {
        let offset = self.base() + u64::from(at);
        self.marked.as_ref().is_none_or(|marked| marked.wanted.get(at as usize) != Some(&false))
            && !self.withholds(offset, offset + 1)
    }

    fn has_unwanted(&self) -> bool {
        self.marked.as_ref().is_some_and(|marked| !marked.wanted.is_empty())
            || self.withholds(self.base(), self.end())
    }

    fn priority(&self, at: u32) -> u8 {
        u8::try_from(self.schedule(at).priority).unwrap_or(u8::MAX)
    }

    fn ttl_ms(&self, at: u32) -> Option<u64> {
        self.schedule(at).ttl_ms
    }

    fn has_ttls(&self) -> bool {
        self.ttls
    }

    fn published_ms(&self) -> u64 {
        self.stored.header.publish_time_ms
    }

    fn message_bytes(&self, at: u32) -> u64 {
        let size = self.marked.as_ref().and_then(|marked| marked.sizes.get(at as usize));
        size.map_or_else(|| self.bytes() / u64::from(self.count().max(1)), |size| u64::from(*size))
    }

    fn absent(&self) -> Vec<(u64, u64)> {
        match &self.withheld {
            _ if self.for_others => vec![(self.base(), self.end())],
            Some(withheld) => {
                let mut absent = withheld.at_read.clone();
                absent.extend(self.stored.left_out());
                absent.iter().collect()
            }
            None => self.stored.left_out(),
        }
    }

    fn open_txn(&self) -> Option<TxnId> {
        self.open_txn
    }

    fn is_indivisible(&self) -> bool {
        self.stored.is_indivisible()
    }

    fn chunk(&self) -> Option<ChunkPosition> {
        let chunk = self.chunk.or_else(|| self.stored.chunk())?;
        Some(ChunkPosition {
            message: chunk.message,
            is_first: chunk.index == 0,
            is_last: chunk.is_last(),
        })
    }

    fn can_be_cut(&self) -> bool {
        !is_packed(&self.stored)
    }

    fn detached(&self) -> Self {
        if self.stored.payload.len() >= COPIED_BELOW_BYTES {
            return self.clone();
        }
        let mut stored = StoredBatch::clone(&self.stored);
        (stored.payload, stored.header.checkpoint) = (stored.payload.to_vec().into(), Bytes::new());
        Self { stored: Arc::new(stored), ..self.clone() }
    }

    fn cut(&self, runs: &[(u64, u64)], terms: CutTerms) -> Self {
        Self { parts: self.cut_parts(runs, terms).unwrap_or_default(), ..self.clone() }
    }
}

/// `stable` is the last stable offset before the read began.
pub(crate) fn queued(
    stored: Arc<StoredBatch>,
    reader: SubscriptionId,
    stable: Offset,
    held: Option<Permit>,
) -> Queued {
    let open_txn = if stored.base_offset < stable { None } else { stored.txn() };
    let index = stored.header.index.as_ref();
    let delays = index.is_some_and(|index| index.deliver_at_ms.iter().any(|at| *at != 0));
    let ttls = index.is_some_and(|index| !index.ttl_ms.is_empty());
    let for_others = !stored.is_for(Some(reader));
    let index = (stored.header.count > INDEXED_ABOVE).then(Arc::default);
    Queued {
        stored,
        inflated: None,
        parts: Vec::new(),
        held: held.map(Arc::new),
        index,
        marked: None,
        withheld: None,
        delays,
        ttls,
        for_others,
        open_txn,
        chunk: None,
    }
}

/// The work on each batch that needs its records: a subscription's filter, and the sizes for its limit on bytes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Marks {
    filter: Option<Arc<Filter>>,
    weighs: bool,
}

/// The results of [`Marks`], for each offset of a batch.
#[derive(Debug)]
struct Marked {
    /// Empty: all match.
    wanted: Vec<bool>,
    /// The sizes of the values. Empty: they are not needed.
    sizes: Vec<u32>,
}

impl Marks {
    /// # Errors
    /// INVALID_FILTER.
    pub(crate) fn of(queue: &QueueSettings) -> Result<Self, Refusal> {
        let filter = parse_filter(&queue.filter)?.map(Arc::new);
        Ok(Self { filter, weighs: queue.backlog_max_bytes.is_some() })
    }

    /// The bytes that [`Self::apply`] goes through.
    pub(super) fn work(&self, stored: &StoredBatch) -> usize {
        if self.is_empty() { 0 } else { decoded_bytes_at_most(stored) }
    }

    fn is_empty(&self) -> bool {
        self.filter.is_none() && !self.weighs
    }

    /// A message that cannot be decoded matches, so that it is never settled unseen.
    pub(crate) fn apply(&self, batch: Queued) -> Queued {
        if self.is_empty() || batch.for_others || batch.open_txn.is_some() {
            return batch;
        }
        let Ok(mut records) = batch.stored.records() else { return batch };
        let (count, base) = (batch.count(), batch.base());
        let tested = self.filter.as_ref().map(|filter| filter.wanted_of(records.clone(), count));
        let mut wanted = tested.unwrap_or_default();
        // Their records are empty, although another read may find them.
        for offset in batch.stored.left_out().into_iter().flat_map(|run| run.0..run.1) {
            if let Some(flag) = wanted.get_mut((offset - base) as usize) {
                *flag = true;
            }
        }
        if !wanted.contains(&false) {
            wanted = Vec::new();
        }
        let mut sizes: Vec<u32> = vec![0; if self.weighs { count as usize } else { 0 }];
        while self.weighs
            && let Some(record) = records.read()
        {
            if let Ok(record) = record
                && let Some(size) = sizes.get_mut(record.place as usize)
            {
                *size = record.value.map_or(0, |value| value.len() as u32);
            }
        }
        Queued { marked: Some(Arc::new(Marked { wanted, sizes })), ..batch }
    }
}

fn is_packed(stored: &StoredBatch) -> bool {
    stored.header.codec() != Codec::Unspecified && stored.header.format() == PayloadFormat::Native
}

#[cfg(test)]
mod tests {
    use geminga_dispatcher::DeliveryForm;
    use geminga_managed_ledger::Recalls;
    use geminga_proto::{
        offset_set::OffsetSet,
        records,
        storage::v1::{DueStart, EntryHeader},
        v1::{Record, RecordBatch, RecordIndex},
    };
    use prost::Message as _;

    use super::*;

    const PLENTY: CutTerms = CutTerms { credit_bytes: u64::MAX, form: DeliveryForm::Dense };

    fn batch(codec: Codec) -> Queued {
        let record = |n: u8| Record { value: Some(vec![n; 200].into()), ..Record::default() };
        let records = (0..100).map(record).collect();
        let payload: Bytes = RecordBatch { records }.encode_to_vec().into();
        let header = EntryHeader {
            base_offset: 1_000,
            count: 100,
            format: PayloadFormat::Native.into(),
            codec: codec.into(),
            uncompressed_size: payload.len() as u32,
            ..EntryHeader::default()
        };
        let stored = Arc::new(StoredBatch { base_offset: Offset(1_000), header, payload });
        queued(stored, SubscriptionId(1), Offset(1_100), None)
    }

    #[test]
    fn all_cuts_of_a_batch_share_one_index_of_its_records() {
        let read = batch(Codec::Unspecified);
        let is_indexed = || read.index.as_ref().is_some_and(|index| index.get().is_some());
        assert!(!is_indexed(), "a batch that is delivered whole needs none");
        assert_eq!(read.detached().cut(&[(1_090, 1_091)], PLENTY).parts[0].count, 1);
        assert!(is_indexed());
    }

    #[test]
    fn a_delivery_of_a_few_messages_carries_little_more_than_them() {
        let whole = batch(Codec::Unspecified);
        let cut = whole.cut(&[(1_010, 1_012), (1_020, 1_021)], PLENTY);
        let [part] = &cut.parts[..] else { panic!("one part: {cut:?}") };
        assert_eq!((part.base_offset, part.count), (1_010, 11));
        assert!(cut.bytes() < 3 * 210 + 8 * 2, "{}", cut.bytes());
        let payload = part.payload.clone();
        let mut records =
            records::Records::open(Codec::Unspecified, part.uncompressed_size, 11, payload)
                .expect("whole");
        let mut values = Vec::new();
        while let Some(record) = records.read().expect("whole") {
            values.push(record.value.and_then(|value| value.first().copied()));
        }
        let none = [None; 8];
        assert_eq!(values, [&[Some(10), Some(11)][..], &none, &[Some(20)]].concat());
    }

    #[test]
    fn a_batch_that_is_kept_frees_the_answer_that_it_was_read_with() {
        let read = batch(Codec::Unspecified);
        let (kept, answer) = (read.detached(), read.stored.payload.clone());
        assert_eq!(kept.stored, read.stored);
        drop(read);
        assert!(answer.is_unique());
    }

    #[test]
    fn a_filter_marks_a_compressed_batch_and_its_deliveries_carry_only_the_matches() {
        let record = |n: u32| Record {
            value: Some(
                (0..50 + n)
                    .flat_map(|at| (at * 7_919 + n).wrapping_mul(0x9e37_79b9).to_be_bytes())
                    .collect(),
            ),
            headers: [("n".to_owned(), n.to_string())].into(),
            ..Record::default()
        };
        let plain = RecordBatch { records: (0..100).map(record).collect() }.encode_to_vec();
        let mut stored = StoredBatch::clone(&batch(Codec::Zstd).stored);
        stored.header.uncompressed_size = plain.len() as u32;
        stored.payload = zstd::encode_all(&plain[..], 1).expect("in memory").into();
        let filter = "n = 7".to_owned();
        let queue =
            QueueSettings { filter, backlog_max_bytes: Some(1), ..QueueSettings::default() };
        let read = queued(Arc::new(stored), SubscriptionId(1), Offset(1_100), None);
        let read = Marks::of(&queue).expect("valid").apply(read);
        assert_eq!((0..100).filter(|at| read.is_wanted(*at)).collect::<Vec<_>>(), [7]);
        assert_eq!(read.message_bytes(7), 4 * 57);
        let cut = read.cut(&[(1_007, 1_008)], PLENTY);
        assert_eq!((cut.parts[0].base_offset, cut.parts[0].count), (1_007, 1));
        assert_eq!(cut.parts[0].payload, RecordBatch { records: vec![record(7)] }.encode_to_vec());
    }

    /// 100 values of this size.
    fn compressed(value_bytes: usize) -> Queued {
        let value =
            |n: u64| n.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes().repeat(value_bytes / 8);
        let record = |n: u64| Record { value: Some(value(n).into()), ..Record::default() };
        let plain = RecordBatch { records: (0..100).map(record).collect() }.encode_to_vec();
        let mut stored = StoredBatch::clone(&batch(Codec::Zstd).stored);
        stored.header.uncompressed_size = plain.len() as u32;
        stored.payload = zstd::encode_all(&plain[..], 1).expect("in memory").into();
        queued(Arc::new(stored), SubscriptionId(1), Offset(1_100), None)
    }

    #[test]
    fn a_compressed_batch_is_inflated_once_for_all_cuts_and_no_part_keeps_that_memory() {
        let (own, shared) = (ByteBudget::new(1 << 20), ByteBudget::new(1 << 30));
        let read = compressed(2_000).inflating_within(&own, &shared);
        assert_eq!(shared.in_use(), 0, "a batch that is delivered whole needs none");
        let mut parts = Vec::new();
        for offset in [1_003, 1_090] {
            parts.extend(read.detached().cut(&[(offset, offset + 1)], PLENTY).parts);
            assert_eq!(shared.in_use(), u64::from(read.stored.header.uncompressed_size));
        }
        drop(read);
        assert_eq!((parts.len(), own.in_use(), shared.in_use()), (2, 0, 0));
    }

    #[test]
    fn without_memory_only_a_small_compressed_batch_is_cut() {
        let (own, shared) = (ByteBudget::new(1 << 20), ByteBudget::new(1 << 30));
        let _all = own.try_acquire(own.total()).expect("free");
        for (value_bytes, parts) in [(200, 1), (2_000, 0)] {
            let read = compressed(value_bytes).inflating_within(&own, &shared);
            assert_eq!(read.cut(&[(1_003, 1_004)], PLENTY).parts.len(), parts);
            assert_eq!(shared.in_use(), 0);
        }
    }

    #[test]
    fn messages_from_before_the_start_are_absent_and_a_recall_after_the_read_stops_a_delivery() {
        let recalls = |offsets: &[u64]| {
            let mut set = OffsetSet::default();
            set.extend(offsets.iter().map(|offset| (*offset, offset + 1)));
            Recalls::new(set)
        };
        let mut stored = StoredBatch::clone(&batch(Codec::Unspecified).stored);
        let deliver_at_ms = (0..100).map(|n| [0, 500, 501].get(n).map_or(900, |at| *at)).collect();
        stored.header.index = Some(RecordIndex { deliver_at_ms, ..RecordIndex::default() });
        let start = Some(DueStart { end_offset: 1_050, time_ms: 500 });
        let rules = Withholding { recalls: &recalls(&[1_007]), start };
        let mut read = queued(Arc::new(stored), SubscriptionId(1), Offset(1_100), None)
            .withholding(Some(rules));
        assert_eq!(read.absent(), [(1_000, 1_002), (1_007, 1_008)]);
        assert!(read.has_unwanted(), "a read settles nothing before the offset that it asked for");
        let withheld = read.withheld.as_mut().and_then(Arc::get_mut).expect("it has delays");
        withheld.recalls = recalls(&[1_007, 1_009]);
        assert_eq!((0..100).filter(|at| !read.is_wanted(*at)).collect::<Vec<_>>(), [0, 1, 7, 9]);
    }

    #[test]
    fn most_of_a_batch_and_a_damaged_one_go_as_they_are() {
        for (whole, end) in [(batch(Codec::Unspecified), 1_060), (batch(Codec::Zstd), 1_001)] {
            let cut = whole.cut(&[(1_000, end)], PLENTY);
            assert_eq!((cut.parts.len(), cut.bytes()), (0, whole.bytes()));
        }
    }
}
