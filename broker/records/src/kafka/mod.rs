//! Kafka's record batch, magic 2, as the payload of an entry. Pure.
//!
//! ```text
//! 0            8        12             16      17       21                                       61
//! | baseOffset | length | leader epoch | magic | crc32c | attributes .. producer .. count ..  | records
//!   ^ written anew for each reader ^                      the checksum covers only this
//! ```
//! It is checked once and stored as it came. A fetch does not inflate it; a native reader, compaction and a search by time do.

mod append_time;
mod copy;
mod deflate;
mod fetched;
mod inflate;
#[cfg(test)]
pub(crate) mod other_side;
mod reader;
mod run;
mod stream;
#[cfg(test)]
mod tests;
mod writer;

use bytes::{Bytes, BytesMut};
use crc_fast::CrcAlgorithm;
use geminga_proto::records::{BATCH_BYTES_MAX, Damaged};

pub(crate) use self::{
    append_time::{has_append_time, with_append_time},
    deflate::lz4_frame,
    reader::{Position, header},
    writer::{BatchWriter, undecodable},
};
pub use self::{
    copy::as_copy,
    fetched::{FetchedBatch, Fingerprint},
    inflate::{INFLATED_BYTES_MAX, inflate_within},
    reader::Records,
    run::write_run,
    writer::{Served, abort_marker, skip},
};
#[cfg(test)]
use crate::StoredBatch;
pub use crate::{Record, convert::as_kafka};
use crate::{damaged, native};

/// A batch that may inflate to more is checked one record at a time.
const INFLATED_WHOLE_BYTES_MAX: usize = 1 << 20;
const MAGIC: u8 = 2;
/// Byte positions of the fields.
const LENGTH_AT: usize = 8;
const MAGIC_AT: usize = 16;
const CRC_AT: usize = 17;
const ATTRIBUTES_AT: usize = 21;
const LAST_DELTA_AT: usize = 23;
const FIRST_TIME_AT: usize = 27;
const MAX_TIME_AT: usize = 35;
const PRODUCER_AT: usize = 43;
const EPOCH_AT: usize = 51;
const SEQUENCE_AT: usize = 53;
const COUNT_AT: usize = 57;
const RECORDS_AT: usize = 61;
/// `length` counts what follows it.
const UNCOUNTED_BYTES: usize = 12;

/// Bits of the attributes.
const CODEC: u16 = 0x07;
const CODEC_LAST: u16 = 4;
const LOG_APPEND_TIME: u16 = 0x08;
const TRANSACTIONAL: u16 = 0x10;
const CONTROL: u16 = 0x20;

/// The largest batch of a producer, bytes: 10.5 MiB. An entry holds it, with the header that compaction may give it.
pub const BYTES_MAX: usize = 21 << 19;

/// The maximum number of records in a batch, because a compacted view lists the kept ones in the entry's header.
pub const RECORDS_MAX: u32 = 500_000;

/// Why a producer's batch is not stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unfit {
    /// It may have been harmed on its way.
    #[error("the batch is cut short, or its checksum is wrong")]
    Corrupt,
    #[error("the batch has more than {RECORDS_MAX} records")]
    TooMany,
    #[error("the batch inflates to more than {INFLATED_BYTES_MAX} bytes; send smaller batches")]
    InflatesTooFar,
    #[error(
        "record {0} inflates to more than {BATCH_BYTES_MAX} bytes, which native consumers cannot receive; send smaller records"
    )]
    RecordTooLarge(u32),
    #[error("the batch is not valid: {0}")]
    Invalid(String),
}

impl Unfit {
    pub(crate) fn invalid(why: Damaged) -> Self {
        Self::Invalid(why.0)
    }
}

/// A batch whose head is there.
#[derive(Clone, Copy, Debug)]
pub struct Batch<'a>(&'a Bytes);

impl<'a> Batch<'a> {
    /// A stored batch.
    ///
    /// # Errors
    /// [`Damaged`].
    pub fn of(bytes: &'a Bytes) -> Result<Self, Damaged> {
        match bytes.len() >= RECORDS_AT && bytes[MAGIC_AT] == MAGIC {
            true => Ok(Self(bytes)),
            false => Err(damaged("it is no Kafka batch of magic 2")),
        }
    }

    /// Checks what a producer sent for one partition, shows `each` every record, and returns their inflated size. Readers of both
    /// protocols can read a batch that passes.
    ///
    /// # Errors
    /// [`Unfit`]; [`Unfit::InflatesTooFar`] beyond `bytes_max`.
    pub fn inspect_within(
        bytes: &'a Bytes,
        bytes_max: usize,
        mut each: impl FnMut(&Record<'_>),
    ) -> Result<usize, Unfit> {
        let batch = Self::with_valid_head(bytes)?;
        let mut visit = |record: Record<'_>| match native::fits_batch(&record) {
            true => {
                each(&record);
                Ok(())
            }
            false => Err(Unfit::RecordTooLarge(record.place)),
        };
        if batch.codec() != 0 && bytes_max > INFLATED_WHOLE_BYTES_MAX {
            return batch.for_each_record(bytes_max, visit);
        }
        let records = batch.inflate_if_bounded(bytes_max).map_err(Unfit::invalid)?;
        let records = records.ok_or(Unfit::InflatesTooFar)?;
        records.iter().try_for_each(|record| visit(record.map_err(Unfit::invalid)?))?;
        Ok(records.bytes())
    }

    #[cfg(test)]
    pub(crate) fn checked(bytes: &'a Bytes) -> Result<Self, Unfit> {
        Self::inspect_within(bytes, INFLATED_BYTES_MAX, |_| ()).map(|_| Self(bytes))
    }

    /// Exactly one batch, with the right checksum.
    fn intact(bytes: &'a Bytes) -> Result<Self, Unfit> {
        let invalid = |why: &str| Unfit::Invalid(why.to_owned());
        if bytes.get(MAGIC_AT).is_some_and(|magic| *magic != MAGIC) {
            return Err(invalid("only magic 2 is stored, which clients write since Kafka 0.11"));
        }
        let batch = Self::of(bytes).map_err(|_| Unfit::Corrupt)?;
        let length =
            (u32::from_be_bytes(batch.field(LENGTH_AT)) as usize).saturating_add(UNCOUNTED_BYTES);
        if (RECORDS_AT..bytes.len()).contains(&length) {
            return Err(invalid("a request has one batch for each partition"));
        }
        if length != bytes.len() || u32::from_be_bytes(batch.field(CRC_AT)) != checksum(bytes) {
            return Err(Unfit::Corrupt);
        }
        Ok(batch)
    }

    fn with_valid_head(bytes: &'a Bytes) -> Result<Self, Unfit> {
        let batch = Self::intact(bytes)?;
        let (attributes, count) = (batch.attributes(), batch.count());
        let is_numbered = i64::from_be_bytes(batch.field(PRODUCER_AT)) >= 0;
        let flaws = [
            (attributes & CONTROL != 0, "clients cannot write control batches"),
            (batch.is_transactional() && !is_numbered, "it is transactional without a producer id"),
            (attributes & LOG_APPEND_TIME != 0, "timestamps are the producer's"),
            (attributes & CODEC > CODEC_LAST, "its compression is unknown"),
            (count == 0 || u64::from(count) != batch.span(), "its offsets are not dense"),
            (
                is_numbered && batch.producer().is_none(),
                "its producer's epoch or sequence is below 0",
            ),
        ];
        if let Some((_, why)) = flaws.iter().find(|(has_it, _)| *has_it) {
            return Err(Unfit::Invalid((*why).to_owned()));
        }
        if count > RECORDS_MAX {
            return Err(Unfit::TooMany);
        }
        Ok(batch)
    }

    fn field<const N: usize>(self, at: usize) -> [u8; N] {
        self.0[at..at + N].try_into().expect("so many bytes")
    }

    fn attributes(self) -> u16 {
        u16::from_be_bytes(self.field(ATTRIBUTES_AT))
    }

    /// Kafka's number of its compression, at most 7; 0 is none.
    #[must_use]
    pub fn codec(self) -> u16 {
        self.attributes() & CODEC
    }

    /// Whether its producer sent it in a transaction.
    #[must_use]
    pub fn is_transactional(self) -> bool {
        self.attributes() & TRANSACTIONAL != 0
    }

    /// The records in it: fewer than its offsets once it is compacted.
    #[must_use]
    pub fn count(self) -> u32 {
        u32::from_be_bytes(self.field(COUNT_AT))
    }

    /// The records in consecutive batches.
    #[must_use]
    pub fn count_all(mut batches: Bytes) -> u64 {
        let mut count = 0;
        while let Ok(batch) = Batch::of(&batches) {
            count += u64::from(batch.count());
            let length = u32::from_be_bytes(batch.field(LENGTH_AT)) as usize;
            batches = batches.slice(length.saturating_add(UNCOUNTED_BYTES).min(batches.len())..);
        }
        count
    }

    /// Its offsets.
    fn span(self) -> u64 {
        u64::from(u32::from_be_bytes(self.field(LAST_DELTA_AT))) + 1
    }

    /// The latest timestamp; some producers leave it at -1.
    #[must_use]
    pub fn max_time_ms(self) -> i64 {
        i64::from_be_bytes(self.field(MAX_TIME_AT))
    }

    /// The id, the epoch and the first sequence of an idempotent producer.
    #[must_use]
    pub fn producer(self) -> Option<(u64, u16, u32)> {
        Some((
            i64::from_be_bytes(self.field(PRODUCER_AT)).try_into().ok()?,
            i16::from_be_bytes(self.field(EPOCH_AT)).try_into().ok()?,
            i32::from_be_bytes(self.field(SEQUENCE_AT)).try_into().ok()?,
        ))
    }

    /// Its records, within a bound (S5).
    ///
    /// # Errors
    /// [`Damaged`].
    pub fn inflate(self) -> Result<Records, Damaged> {
        self.inflate_if_bounded(INFLATED_BYTES_MAX)?.ok_or_else(inflate::too_large)
    }

    /// See [`crate::StoredBatch::decoded_bytes`]. It stops at `bytes_max`.
    pub(crate) fn decoded_bytes(self, bytes_max: usize) -> usize {
        inflate::measure(self.codec(), &self.0[RECORDS_AT..], bytes_max)
    }

    /// The same batch without compression; none if it is damaged, or its records have more than `bytes_max`.
    pub(crate) fn decompressed_within(self, bytes_max: usize) -> Option<Bytes> {
        let plain = inflate_within(self.codec(), self.0.slice(RECORDS_AT..), bytes_max).ok()??;
        let mut batch = BytesMut::with_capacity(RECORDS_AT + plain.len());
        batch.extend_from_slice(&self.0[..RECORDS_AT]);
        batch.extend_from_slice(&plain);
        let attributes = u16::from_be_bytes(self.field(ATTRIBUTES_AT)) & !CODEC;
        set(&mut batch, ATTRIBUTES_AT, attributes.to_be_bytes());
        Some(sealed(batch))
    }

    fn inflate_if_bounded(self, bytes_max: usize) -> Result<Option<Records>, Damaged> {
        let plain = inflate::inflate_within(self.codec(), self.0.slice(RECORDS_AT..), bytes_max)?;
        Ok(plain.map(|plain| self.records_in(plain)))
    }

    fn records_in(self, plain: Bytes) -> Records {
        let first_time_ms = i64::from_be_bytes(self.field(FIRST_TIME_AT));
        Records::new(plain, (self.count(), self.span()), (first_time_ms, self.append_time_ms()))
    }
}

fn set<const N: usize>(batch: &mut [u8], at: usize, field: [u8; N]) {
    batch[at..at + N].copy_from_slice(&field);
}

fn checksum(batch: &[u8]) -> u32 {
    crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, &batch[ATTRIBUTES_AT..]) as u32
}

/// The batch with its length and its checksum.
fn sealed(mut batch: BytesMut) -> Bytes {
    let (length, crc) = ((batch.len() - UNCOUNTED_BYTES) as u32, checksum(&batch));
    set(&mut batch, LENGTH_AT, length.to_be_bytes());
    set(&mut batch, CRC_AT, crc.to_be_bytes());
    batch.freeze()
}
