//! The batches in another broker's answer to a Fetch. Pure.

use std::ops::Range;

use bytes::Bytes;
use crc_fast::CrcAlgorithm;

use super::{
    Batch, CONTROL, CRC_AT, LENGTH_AT, MAGIC, MAGIC_AT, PRODUCER_AT, RECORDS_AT, RECORDS_MAX,
    UNCOUNTED_BYTES, Unfit, checksum,
};

/// The attribute of a batch whose records compaction has rewritten, with other timestamp deltas.
const HAS_DELETE_HORIZON: u16 = 0x40;
const LEADER_EPOCH_AT: usize = 12;

/// A whole batch with its offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchedBatch(Bytes);

/// Identifies a batch, also after compaction has thinned it.
#[derive(Clone, Debug)]
pub struct Fingerprint {
    pub offsets: Range<i64>,
    leader_epoch: [u8; 4],
    count: u32,
    max_time_ms: i64,
    /// None if they were rewritten.
    records_crc: Option<u64>,
}

impl FetchedBatch {
    /// Takes the first batch. None if only a part of it is there, as at the end of a response.
    ///
    /// # Errors
    /// [`Unfit`].
    pub fn take(rest: &mut Bytes) -> Result<Option<Self>, Unfit> {
        if rest.get(MAGIC_AT).is_some_and(|magic| *magic != MAGIC) {
            return Err(Unfit::Invalid("it has the format of Kafka 0.10 or earlier".to_owned()));
        }
        let Ok(head) = Batch::of(rest) else { return Ok(None) };
        let length =
            (u32::from_be_bytes(head.field(LENGTH_AT)) as usize).saturating_add(UNCOUNTED_BYTES);
        if length > rest.len() {
            return Ok(None);
        }
        if length < RECORDS_AT
            || u32::from_be_bytes(head.field(CRC_AT)) != checksum(&rest[..length])
        {
            return Err(Unfit::Corrupt);
        }
        Ok(Some(Self(rest.split_to(length))))
    }

    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        self.0
    }

    #[must_use]
    pub fn offsets(&self) -> Range<i64> {
        offsets(Batch(&self.0))
    }

    /// The number of its records for applications.
    #[must_use]
    pub fn messages(&self) -> u32 {
        if self.is_marker() { 0 } else { Batch(&self.0).count() }
    }

    #[must_use]
    pub fn is_marker(&self) -> bool {
        Batch(&self.0).attributes() & CONTROL != 0
    }

    /// The producer whose transaction it belongs to, or ends.
    #[must_use]
    pub fn transaction_of(&self) -> Option<i64> {
        let batch = Batch(&self.0);
        batch.is_transactional().then(|| i64::from_be_bytes(batch.field(PRODUCER_AT)))
    }

    /// A marker's key is a version and a type, where 0 is an abort.
    #[must_use]
    pub fn is_abort_marker(&self) -> bool {
        self.is_marker()
            && Batch(&self.0).inflate().is_ok_and(|records| {
                records.iter().flatten().any(|record| matches!(record.key, Some([_, _, 0, 0, ..])))
            })
    }

    /// Whether the batch begins below this offset, and has no record from there on.
    #[must_use]
    pub fn lies_below(&self, offset: i64) -> bool {
        let places = offset.saturating_sub(self.offsets().start);
        places > 0
            && Batch(&self.0).inflate().is_ok_and(|records| {
                records.iter().all(|record| record.is_ok_and(|it| i64::from(it.place) < places))
            })
    }

    /// The batch without its records below this offset. One that cannot be read stays as it is.
    #[must_use]
    pub fn without_below(self, offset: i64) -> Self {
        let (batch, offsets) = (Batch(&self.0), self.offsets());
        if offset <= offsets.start || batch.span() > u64::from(RECORDS_MAX) {
            return self;
        }
        let kept: Vec<bool> = offsets.map(|one| one >= offset).collect();
        let thinned = batch.retain(&kept);
        thinned.map_or(self, Self)
    }
}

fn offsets(batch: Batch<'_>) -> Range<i64> {
    let base = i64::from_be_bytes(batch.field(0));
    base..base.saturating_add_unsigned(batch.span())
}

impl Fingerprint {
    #[must_use]
    pub fn of(batch: Batch<'_>) -> Self {
        let crc = || crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, &batch.0[RECORDS_AT..]);
        let is_rewritten = batch.attributes() & HAS_DELETE_HORIZON != 0
            || (batch.is_thinned() && batch.codec() != 0);
        Self {
            offsets: offsets(batch),
            leader_epoch: batch.field(LEADER_EPOCH_AT),
            count: batch.count(),
            max_time_ms: batch.max_time_ms(),
            records_crc: (!is_rewritten).then(crc),
        }
    }

    /// Whether one leader wrote both batches. No truncation then lies between them.
    #[must_use]
    pub fn has_leader_of(&self, batch: &FetchedBatch) -> bool {
        self.leader_epoch == Batch(&batch.0).field::<4>(LEADER_EPOCH_AT)
    }

    #[must_use]
    pub fn matches(&self, batch: &FetchedBatch) -> bool {
        let other = Self::of(Batch(&batch.0));
        let has_same_records = self.max_time_ms == other.max_time_ms
            && self.records_crc.zip(other.records_crc).is_none_or(|(own, its)| own == its);
        !batch.is_marker()
            && self.offsets == other.offsets
            && (self.count != other.count || has_same_records)
    }
}
