//! A batch from another cluster's log, which keeps its offsets here (MR2). Pure.

use bytes::{Bytes, BytesMut};
use geminga_proto::{ids::Offset, records::Damaged, storage::v1::EntryHeader, v1::PayloadFormat};

use super::{
    ATTRIBUTES_AT, Batch, CODEC_LAST, CONTROL, INFLATED_BYTES_MAX, RECORDS_MAX, TRANSACTIONAL,
    Unfit, sealed, set,
};
use crate::{StoredBatch, kept_runs};

impl Batch<'_> {
    /// Whether compaction has taken records from it. [`as_copy`] inflates only such a batch.
    #[must_use]
    pub fn is_thinned(self) -> bool {
        u64::from(self.count()) != self.span()
    }

    fn kept_runs(self) -> Result<Vec<u32>, Unfit> {
        let invalid = |why: Damaged| Unfit::Invalid(why.0);
        let records = self.inflate_if_bounded(INFLATED_BYTES_MAX).map_err(invalid)?;
        let records = records.ok_or(Unfit::InflatesTooFar)?;
        let mut kept = vec![false; self.span() as usize];
        for record in records.iter() {
            kept[record.map_err(invalid)?.place as usize] = true;
        }
        Ok(kept_runs::encode(&kept))
    }
}

/// The entry for a fetched batch whose transaction, if any, has committed. A marker or an empty batch becomes a gap. The publish time
/// is the batch's latest timestamp, or 0 without one.
///
/// # Errors
/// [`Unfit`].
pub fn as_copy(bytes: &Bytes) -> Result<StoredBatch, Unfit> {
    let batch = Batch::intact(bytes)?;
    let base = i64::from_be_bytes(batch.field(0));
    let span = i32::try_from(batch.span()).ok();
    let Some(span) = span.filter(|span| base >= 0 && base.checked_add((*span).into()).is_some())
    else {
        return Err(Unfit::Invalid("its offsets are out of range".to_owned()));
    };
    let (base_offset, count) = (Offset(base.cast_unsigned()), span.cast_unsigned());
    if batch.count() == 0 || batch.attributes() & CONTROL != 0 {
        return Ok(StoredBatch::gap(base_offset, count));
    }
    if count > RECORDS_MAX {
        return Err(Unfit::TooMany);
    }
    if batch.codec() > CODEC_LAST {
        return Err(Unfit::Invalid("its compression is unknown".to_owned()));
    }
    let header = EntryHeader {
        base_offset: base_offset.0,
        count,
        publish_time_ms: batch.max_time_ms().max(0).cast_unsigned(),
        format: PayloadFormat::KafkaV2.into(),
        uncompressed_size: bytes.len() as u32,
        kept_runs: if batch.is_thinned() { batch.kept_runs()? } else { Vec::new() },
        ..EntryHeader::default()
    };
    // In a cache, a slice would keep its whole response in memory.
    let mut own = BytesMut::from(&bytes[..]);
    set(&mut own, ATTRIBUTES_AT, (batch.attributes() & !TRANSACTIONAL).to_be_bytes());
    let payload = if batch.is_transactional() { sealed(own) } else { own.freeze() };
    Ok(StoredBatch { base_offset, header, payload })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{
        as_native,
        kafka::{
            abort_marker, as_kafka,
            other_side::{Compression, consumed, fetched, produced, said},
        },
    };

    /// A transactional batch, of which compaction has left these records.
    fn at_source(base: u64, kept: &[bool], compression: Compression) -> Bytes {
        let whole = produced(&vec![said("k", Some("v")); kept.len()], compression, Some((7, 0, 0)));
        let whole = Batch::of(&whole).expect("a batch");
        let mut batch = BytesMut::from(&whole.retain(kept).expect("thinned")[..]);
        set(&mut batch, 0, base.to_be_bytes());
        set(&mut batch, ATTRIBUTES_AT, (whole.attributes() | TRANSACTIONAL).to_be_bytes());
        sealed(batch)
    }

    proptest! {
        #[test]
        fn both_formats_show_the_records_of_a_copy_at_their_offsets(
            base in 0u64..1 << 62,
            kept in prop::collection::vec(any::<bool>(), 1..12),
            is_packed in any::<bool>(),
        ) {
            let compression = if is_packed { Compression::Zstd } else { Compression::None };
            let copy = as_copy(&at_source(base, &kept, compression)).expect("fit");
            let expected: Vec<u64> = (base..).zip(&kept).filter(|it| *it.1).map(|it| it.0).collect();
            prop_assert_eq!(copy.end(), Offset(base + kept.len() as u64));
            prop_assert_eq!(copy.is_stand_in(), expected.is_empty());
            if !expected.is_empty() {
                let served = as_kafka(&copy).expect("readable");
                prop_assert!(!served.batch().is_transactional());
                let offsets: Vec<u64> = fetched(served, Offset(base)).iter().map(|it| it.0).collect();
                prop_assert_eq!(&offsets, &expected);
                let (parts, _) = as_native(vec![copy], PayloadFormat::Native, Offset(0), usize::MAX, || ());
                let offsets: Vec<u64> = parts.iter().flat_map(consumed).map(|it| it.0).collect();
                prop_assert_eq!(&offsets, &expected);
            }
        }

        #[test]
        fn a_changed_batch_is_corrupt_and_with_a_new_checksum_causes_no_panic(
            at in ATTRIBUTES_AT..70,
            bits in 1u8..=255,
        ) {
            let mut batch = BytesMut::from(&at_source(5, &[true, false, true], Compression::None)[..]);
            batch[at] ^= bits;
            prop_assert_eq!(as_copy(&batch.clone().freeze()), Err(Unfit::Corrupt));
            drop(as_copy(&sealed(batch)));
        }
    }

    #[test]
    fn a_marker_is_a_gap_and_a_negative_offset_is_refused() {
        let marker = |at| as_copy(&Bytes::from(abort_marker().at(Offset(at)).concat()));
        assert_eq!(marker(9), Ok(StoredBatch::gap(Offset(9), 1)));
        assert!(matches!(marker(u64::MAX), Err(Unfit::Invalid(_))));
    }
}
