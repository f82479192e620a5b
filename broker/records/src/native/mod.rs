//! The native format: an encoded `v1::RecordBatch`, uncompressed or compressed as a whole with LZ4 or zstd.
//!
//! The payload's framing, inflation and checks are those of the SDK, in `geminga_proto`.

mod reader;
mod writer;

use bytes::Bytes;
use geminga_proto::{
    payload,
    records::{self, Damaged},
    storage::v1::EntryHeader,
    v1::{self, Codec, PayloadFormat},
};

pub(crate) use self::{
    reader::{Reader, delimited, first_header, headers, record, signed, skip},
    writer::{Parts, RECORDS_MAX, fits_batch},
};
use crate::{Retained, damaged, kafka::lz4_frame};

/// Fast, and far from the window that readers allow.
const ZSTD_LEVEL: i32 = 1;

/// A native payload, and the fields beside it that a reader needs.
#[derive(Clone, Copy, Debug)]
pub struct Batch<'a> {
    codec: Codec,
    uncompressed_size: u32,
    count: u32,
    publish_time_ms: u64,
    payload: &'a Bytes,
}

impl<'a> Batch<'a> {
    /// The payload of a batch that a producer sent. It has no publish time yet.
    ///
    /// # Errors
    /// [`Damaged`] if the format, the codec or the declared size does not fit.
    #[inline]
    pub fn sent(batch: &'a v1::Batch) -> Result<Self, Damaged> {
        let v1::Batch { format, codec, uncompressed_size, count, ref payload, .. } = *batch;
        if PayloadFormat::try_from(format) != Ok(PayloadFormat::Native) {
            return Err(damaged(format_args!("format {format} is unknown")));
        }
        let codec = known(codec)?;
        if codec == Codec::Unspecified && uncompressed_size as usize != payload.len() {
            return Err(damaged(format_args!(
                "uncompressed_size is {uncompressed_size} for {} bytes without compression",
                payload.len()
            )));
        }
        Ok(Self { codec, uncompressed_size, count, publish_time_ms: 0, payload })
    }

    #[inline]
    pub(crate) fn stored(header: &EntryHeader, payload: &'a Bytes) -> Result<Self, Damaged> {
        let EntryHeader { codec, uncompressed_size, count, publish_time_ms, .. } = *header;
        Ok(Self { codec: known(codec)?, uncompressed_size, count, publish_time_ms, payload })
    }

    /// Checks every record of an uncompressed payload, and the frames of a compressed one. Allocates nothing.
    ///
    /// # Errors
    /// [`Damaged`].
    #[inline]
    pub fn check(self) -> Result<(), Damaged> {
        payload::check(self.codec, self.uncompressed_size, self.count, self.payload)
    }

    /// Inflates the payload and checks every record.
    ///
    /// # Errors
    /// [`Damaged`].
    pub fn check_inflated(self) -> Result<(), Damaged> {
        payload::check_inflated(self.codec, self.uncompressed_size, self.count, self.payload)
    }

    /// The records as they are encoded, also those that cannot be decoded.
    ///
    /// # Errors
    /// [`Damaged`].
    pub fn encoded_records(self) -> Result<records::Records, Damaged> {
        records::Records::open(self.codec, self.uncompressed_size, self.count, self.payload.clone())
    }

    pub(crate) fn reader(self) -> Result<Reader, Damaged> {
        let records = self.encoded_records()?;
        Ok(Reader::new(records, self.uncompressed_size as usize, self.publish_time_ms))
    }

    /// An empty record takes the place of each that is not kept, since a record's offset follows from its position.
    pub(crate) fn retain(
        self,
        mut records: records::Records,
        kept: &[bool],
    ) -> Result<Retained, Damaged> {
        let (mut kept, mut plain) = (kept.iter(), Vec::new());
        while let Some(record) = records.read_bytes()? {
            let bytes: &[u8] = if kept.next() == Some(&true) { &record } else { &[] };
            writer::put_field(&mut plain, writer::RECORD, bytes);
        }
        let uncompressed_size = plain.len() as u32;
        let payload = match self.codec {
            Codec::Unspecified => Ok(plain),
            Codec::Lz4 => lz4_frame(&plain),
            Codec::Zstd => zstd::bulk::compress(&plain, ZSTD_LEVEL),
        };
        Ok(Retained { payload: payload.map_err(damaged)?.into(), uncompressed_size })
    }

    #[inline]
    pub(crate) fn max_time_ms(self) -> Option<i64> {
        let is_plain = self.codec == Codec::Unspecified;
        is_plain.then(|| reader::max_time_ms(self.payload, self.publish_time_ms))?
    }
}

#[inline]
fn known(codec: i32) -> Result<Codec, Damaged> {
    Codec::try_from(codec).map_err(|_| damaged(format_args!("codec {codec} is unknown")))
}
