//! The memory that decoding a batch takes, found before it is decoded, so that a reader can be charged first. Pure.

use geminga_proto::{
    records::{BATCH_BYTES_MAX, Damaged, PAYLOAD_BYTES_MAX},
    v1::{Delivery, PayloadFormat},
};

use crate::{StoredBatch, damaged, kafka, pulsar::Frame};

impl StoredBatch {
    /// The size of its records without compression. The last chunk of a message that is [joined](crate::Joiner) counts for all chunks.
    ///
    /// A compressed Kafka batch declares no size, so it is decompressed for this, and the output is not kept.
    #[must_use]
    pub fn decoded_bytes(&self) -> usize {
        let stored = self.payload.len();
        match self.header.format() {
            PayloadFormat::Native => {
                stored.max(PAYLOAD_BYTES_MAX.min(self.header.uncompressed_size as usize))
            }
            PayloadFormat::KafkaV2 => kafka::Batch::of(&self.payload)
                .map_or(stored, |batch| batch.decoded_bytes(kafka::INFLATED_BYTES_MAX)),
            PayloadFormat::Pulsar => Frame::of(&self.payload).map_or(stored, Frame::decoded_bytes),
            PayloadFormat::Unspecified => stored,
        }
    }

    /// Its [size](Self::decoded_bytes), unless finding that takes decompressing more than `work_bytes_max`.
    #[must_use]
    pub fn decoded_bytes_within(&self, work_bytes_max: usize) -> Option<usize> {
        let Some(batch) = self.compressed_kafka() else { return Some(self.decoded_bytes()) };
        Some(batch.decoded_bytes(work_bytes_max + 1)).filter(|bytes| *bytes <= work_bytes_max)
    }

    /// Whether its [size](Self::decoded_bytes) is known without decompressing it.
    #[must_use]
    pub fn declares_size(&self) -> bool {
        self.compressed_kafka().is_none()
    }

    /// A batch that [declares no size](Self::declares_size), without its compression; none beyond `bytes_max`, or if it is damaged.
    #[must_use]
    pub fn decompressed_within(&self, bytes_max: usize) -> Option<Self> {
        let payload = self.compressed_kafka()?.decompressed_within(bytes_max)?;
        Some(Self { base_offset: self.base_offset, header: self.header.clone(), payload })
    }

    pub(crate) fn compressed_kafka(&self) -> Option<kafka::Batch<'_>> {
        (self.header.format() == PayloadFormat::KafkaV2).then_some(())?;
        kafka::Batch::of(&self.payload).ok().filter(|batch| batch.codec() != 0)
    }

    /// Whether [`kafka::as_kafka`] decodes it.
    #[inline]
    #[must_use]
    pub fn needs_conversion_to_kafka(&self) -> bool {
        let has_all = |batch: kafka::Batch<'_>| self.messages() == u64::from(batch.count());
        let is_unchanged = self.header.format() == PayloadFormat::KafkaV2
            && (self.header.kept_runs.is_empty()
                || kafka::Batch::of(&self.payload).is_ok_and(has_all));
        !is_unchanged && self.is_for(None)
    }
}

/// The reason why a delivery for a native reader still has another format. The Rust SDK has the same texts for Pulsar's.
#[must_use]
pub fn why_unconverted(delivery: &Delivery) -> Damaged {
    match delivery.format() {
        PayloadFormat::KafkaV2 => damaged(format_args!(
            "a Kafka batch that is not valid, or has a record of more than {BATCH_BYTES_MAX} bytes once decompressed; read it with a Kafka client"
        )),
        PayloadFormat::Pulsar => match Frame::of(&delivery.payload).map(Frame::metadata) {
            Ok(head) if head.is_encrypted => damaged(
                "a Pulsar batch that is encrypted; read it with a Pulsar client that has the key",
            ),
            Ok(head) if head.chunks > 1 => damaged(
                "a chunk of a Pulsar message whose other chunks were not found; publish the message again",
            ),
            Ok(head) if head.uncompressed_size as usize > BATCH_BYTES_MAX => damaged(format_args!(
                "a Pulsar message that is too large: its batch has {} bytes once decompressed, and a message may have {BATCH_BYTES_MAX} here; read it with a Pulsar or Kafka client, or publish smaller messages",
                head.uncompressed_size
            )),
            _ => damaged("a Pulsar batch that is not valid"),
        },
        _ => damaged(format_args!("the payload's format {} is unknown", delivery.format)),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use bytes::Bytes;
    use geminga_proto::{ids::Offset, storage::v1::EntryHeader};

    use super::*;
    use crate::{
        as_native,
        kafka::as_kafka,
        pulsar::{
            accept,
            other_side::{MessageMetadata, chunk, encrypted, framed},
        },
    };

    fn stored(format: PayloadFormat, payload: Bytes) -> StoredBatch {
        let (format, uncompressed_size) = (format.into(), payload.len() as u32);
        let header = EntryHeader { count: 1, format, uncompressed_size, ..EntryHeader::default() };
        StoredBatch { base_offset: Offset(0), header, payload }
    }

    fn of_pulsar(metadata: &MessageMetadata, body: &[u8]) -> StoredBatch {
        stored(PayloadFormat::Pulsar, accept(framed(metadata, body)).expect("valid").batch.payload)
    }

    fn compressed(bytes: usize) -> StoredBatch {
        let (compression, uncompressed_size) = (Some(3), Some(bytes as u32));
        let metadata = MessageMetadata { compression, uncompressed_size, ..Default::default() };
        of_pulsar(&metadata, &zstd::bulk::compress(&vec![7; bytes], 1).expect("memory"))
    }

    #[test]
    fn a_compressed_pulsar_message_counts_with_the_size_that_its_readers_get() {
        let batch = compressed(1 << 20);
        assert!(batch.payload.len() < 1_000);
        assert!(batch.needs_conversion_to_kafka());
        assert_eq!(batch.decoded_bytes_within(0), Some(1 << 20));
        assert!(as_kafka(&batch).expect("converted").bytes().abs_diff(1 << 20) < 100);
    }

    #[test]
    fn the_last_chunk_counts_for_its_whole_message() {
        let sizes = [0, 1, 2].map(|id| {
            let whole = MessageMetadata { uncompressed_size: Some(9_000), ..chunk("k", "a", id) };
            of_pulsar(&whole, &[0; 3_000]).decoded_bytes()
        });
        assert_eq!(sizes, [0, 0, 9_000]);
    }

    #[test]
    fn a_kafka_batch_is_measured_in_every_codec_and_not_for_its_own_readers() {
        let plain = vec![7; 300_000];
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(&plain).expect("memory");
        let block = |plain| snap::raw::Encoder::new().compress_vec(plain).expect("memory");
        let half = block(&plain[..150_000]);
        let sized = [&(half.len() as u32).to_be_bytes()[..], &half].concat();
        for (codec, packed) in [
            (0, plain.clone()),
            (1, gzip.finish().expect("memory")),
            (2, block(&plain)),
            (2, [&b"\x82SNAPPY\0"[..], &[0; 8], &sized, &sized].concat()),
            (3, kafka::lz4_frame(&plain).expect("memory")),
            (4, zstd::bulk::compress(&plain, 1).expect("memory")),
        ] {
            let mut head = vec![0; 61];
            (head[16], head[22]) = (2, codec);
            let batch = stored(PayloadFormat::KafkaV2, [head, packed].concat().into());
            assert_eq!(batch.decoded_bytes(), 300_000, "{codec}");
            assert!(!batch.needs_conversion_to_kafka());
            assert_eq!(batch.decoded_bytes_within(300_000), Some(300_000));
            if codec != 0 {
                assert_eq!(batch.decoded_bytes_within(299_999), None);
                assert_eq!(batch.decompressed_within(299_999), None);
                let kept = batch.decompressed_within(300_000).expect("it fits");
                assert!(kept.declares_size() && kept.payload[61..] == plain[..]);
            }
        }
    }

    #[test]
    fn a_pulsar_message_that_stays_unconverted_names_its_cause() {
        let why = |batch: StoredBatch| {
            let (mut all, _) = as_native(vec![batch], PayloadFormat::Native, Offset(0), 1, || ());
            let StoredBatch { header, payload, .. } = all.remove(0);
            why_unconverted(&Delivery { format: header.format, payload, ..Delivery::default() }).0
        };
        let large = why(compressed(12 << 20));
        assert!(large.contains("12582912 bytes") && !large.contains("encrypted"), "{large}");
        let secret = of_pulsar(&encrypted(MessageMetadata::default()), b"ciphertext");
        assert!(why(secret).contains("is encrypted"));
        assert!(why(of_pulsar(&chunk("k", "a", 2), b"end")).contains("other chunks"));
        assert!(why(stored(PayloadFormat::Pulsar, "junk".into())).ends_with("not valid"));
    }
}
