//! Rewrites a batch with fewer records or another compression. Pure.

use std::io::{self, Write as _};

use bytes::{BufMut, Bytes, BytesMut};
use geminga_proto::records::Damaged;
use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};

use super::{
    ATTRIBUTES_AT, Batch, CODEC, COUNT_AT, MAX_TIME_AT, RECORDS_AT, Records, damaged,
    inflate::{self, XERIAL},
    sealed, set,
};

/// The block size of Java's snappy streams.
const SNAPPY_BLOCK_BYTES: usize = 32 << 10;

impl Batch<'_> {
    /// The same records, compressed with this codec (Kafka's number; 0 is none). Gzip and zstd take a level.
    ///
    /// # Errors
    /// [`Damaged`] if the batch cannot be inflated, or the codec is unknown.
    pub fn recompressed(self, codec: u16, level: Option<i32>) -> Result<Bytes, Damaged> {
        let plain = inflate::inflate(self.codec(), self.0.slice(RECORDS_AT..))?;
        self.with_records(codec, level, &plain.ok_or_else(inflate::too_large)?).map(sealed)
    }

    /// The batch with only the records whose place has a flag, as Kafka's own compaction leaves it. The codec stays, since it may be
    /// the only one that the topic's consumers have; so do the producer, the timestamps and their type.
    pub(crate) fn retain(self, kept: &[bool]) -> Result<Bytes, Damaged> {
        self.retain_inflated(&self.inflate()?, kept)
    }

    pub(crate) fn retain_inflated(
        self,
        records: &Records,
        kept: &[bool],
    ) -> Result<Bytes, Damaged> {
        let (mut plain, mut count, mut max_time_ms) = (Vec::new(), 0u32, -1);
        for record in records.iter() {
            let record = record?;
            if kept.get(record.place as usize) == Some(&true) {
                plain.extend_from_slice(record.whole);
                (count, max_time_ms) = (count + 1, record.time_ms.max(max_time_ms));
            }
        }
        let mut batch = self.with_records(self.codec(), None, &plain)?;
        set(&mut batch, MAX_TIME_AT, max_time_ms.to_be_bytes());
        set(&mut batch, COUNT_AT, count.to_be_bytes());
        Ok(sealed(batch))
    }

    /// This batch's head in front of other records; length and checksum are still to be set.
    fn with_records(
        self,
        codec: u16,
        level: Option<i32>,
        plain: &[u8],
    ) -> Result<BytesMut, Damaged> {
        let mut batch = BytesMut::from(&self.0[..RECORDS_AT]);
        set(&mut batch, ATTRIBUTES_AT, (self.attributes() & !CODEC | codec).to_be_bytes());
        deflate(codec, level, plain, &mut batch).map_err(damaged)?;
        Ok(batch)
    }
}

/// Appends the records in the framing of Java's client, which all clients read.
fn deflate(codec: u16, level: Option<i32>, plain: &[u8], to: &mut BytesMut) -> io::Result<()> {
    match codec {
        0 => to.put_slice(plain),
        1 => {
            let level = level.and_then(|level| u32::try_from(level.min(9)).ok());
            let level = level.map(flate2::Compression::new).unwrap_or_default();
            let mut encoder = flate2::write::GzEncoder::new(to.writer(), level);
            encoder.write_all(plain)?;
            encoder.finish()?;
        }
        2 => {
            to.put_slice(XERIAL);
            to.put_slice(&[0, 0, 0, 1, 0, 0, 0, 1]); // the version, and the oldest that reads it
            let mut encoder = snap::raw::Encoder::new();
            for block in plain.chunks(SNAPPY_BLOCK_BYTES) {
                let block = encoder.compress_vec(block)?;
                to.put_u32(block.len() as u32);
                to.put_slice(&block);
            }
        }
        3 => to.put_slice(&lz4_frame(plain)?),
        4 => {
            let level = level.unwrap_or(zstd::DEFAULT_COMPRESSION_LEVEL);
            to.put_slice(&zstd::bulk::compress(plain, level)?);
        }
        _ => return Err(io::Error::other("its compression is unknown")),
    }
    Ok(())
}

/// One frame of independent blocks: Java's client reads no others.
pub(crate) fn lz4_frame(plain: &[u8]) -> io::Result<Vec<u8>> {
    let info = FrameInfo::new().block_size(BlockSize::Max64KB);
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
    encoder.write_all(plain)?;
    Ok(encoder.finish()?)
}
