//! Reads the native payload format, with bounded allocation even for hostile input (S5).

use std::{
    io::{Read, Write},
    ops::Range,
};

use bytes::{Buf, Bytes};
use prost::{
    Message as _,
    encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field},
};

use crate::v1::{Codec, Record};

/// Largest uncompressed batch that is decoded, bytes. Above 6 MiB it is one record of a Kafka producer, or its dead letter.
pub const BATCH_BYTES_MAX: usize = 11 * 1024 * 1024;
/// The largest payload that is decoded. Only an AMQP message and its copies exceed [`BATCH_BYTES_MAX`], after `amqp.message_bytes` was raised.
pub const PAYLOAD_BYTES_MAX: usize = 17 * 1024 * 1024;

/// A record without key, value and headers, in a payload: field 1, no bytes.
const EMPTY_RECORD: [u8; 2] = [0x0a, 0];
/// The number of records between two positions of an [`Index`].
const INDEX_STRIDE: u32 = 16;

/// A payload that does not match its declared size, count or format.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Damaged(pub String);

/// The records of a delivered payload, decoded one by one as they are asked for: a batch of many small records does not
/// become as many large values at once.
#[derive(Clone, Debug)]
pub struct Records(Bytes);

impl Records {
    /// Allocates at most the declared size, which is at most [`PAYLOAD_BYTES_MAX`], and refuses a payload that turns out
    /// longer, or does not hold `count` records.
    ///
    /// # Errors
    /// [`Damaged`], which says what is wrong with it.
    pub fn open(codec: Codec, declared: u32, count: u32, payload: Bytes) -> Result<Self, Damaged> {
        let declared = declared as usize;
        if declared > PAYLOAD_BYTES_MAX || payload.len() > PAYLOAD_BYTES_MAX {
            let bytes = declared.max(payload.len());
            return Err(Damaged(format!("{bytes} bytes are more than a batch may have")));
        }
        let plain = match codec {
            Codec::Unspecified if payload.len() == declared => payload,
            Codec::Unspecified => return Err(undeclared(declared)),
            Codec::Lz4 => read_all(lz4_flex::frame::FrameDecoder::new(&payload[..]), declared)?,
            Codec::Zstd => {
                let mut decoder =
                    zstd::stream::read::Decoder::with_buffer(&payload[..]).map_err(damaged)?;
                // 8 MiB: no honest batch needs a larger window, and a hostile one cannot ask for more memory.
                decoder.window_log_max(23).map_err(damaged)?;
                read_all(decoder, declared)?
            }
        };
        let found = skip_records(&mut &plain[..], u32::MAX)?;
        if found != count {
            return Err(Damaged(format!("a batch of {count} messages holds {found}")));
        }
        Ok(Self(plain))
    }

    /// The records that were not read, as an uncompressed payload.
    #[must_use]
    pub fn into_payload(self) -> Bytes {
        self.0
    }

    /// The next record; `None` after the last one.
    ///
    /// # Errors
    /// [`Damaged`].
    pub fn read(&mut self) -> Result<Option<Record>, Damaged> {
        let bytes = self.read_bytes()?;
        bytes.map(Record::decode).transpose().map_err(damaged)
    }

    /// The next record as it is encoded; `None` after the last one.
    ///
    /// # Errors
    /// [`Damaged`].
    pub fn read_bytes(&mut self) -> Result<Option<Bytes>, Damaged> {
        let Some(len) = next_record(&mut self.0)? else { return Ok(None) };
        Ok(Some(self.0.split_to(len)))
    }

    /// Skips one record.
    ///
    /// # Errors
    /// [`Damaged`].
    pub fn skip(&mut self) -> Result<(), Damaged> {
        self.skip_many(1)
    }

    /// Skips this many records, or all that are left.
    ///
    /// # Errors
    /// [`Damaged`].
    pub fn skip_many(&mut self, records: u32) -> Result<(), Damaged> {
        let mut rest = &self.0[..];
        skip_records(&mut rest, records)?;
        let skipped_bytes = self.0.len() - rest.len();
        self.0.advance(skipped_bytes);
        Ok(())
    }
}

/// Positions of records in an uncompressed payload, so that a cut need not read the records before those that it keeps. The default
/// index has none, and suits any payload.
#[derive(Debug, Default)]
pub struct Index(Vec<usize>);

impl Index {
    /// The position after every few records, up to any damage.
    #[must_use]
    pub fn of(payload: &[u8]) -> Self {
        let (mut rest, mut positions) = (payload, Vec::new());
        while skip_records(&mut rest, INDEX_STRIDE) == Ok(INDEX_STRIDE) {
            positions.push(payload.len() - rest.len());
        }
        Self(positions)
    }

    /// The position of record `number`. The search begins at a `known` earlier record, as (number, position), or at a nearer one.
    fn find(&self, payload: &[u8], known: (u32, usize), number: u32) -> Result<usize, Damaged> {
        let strides = self.0.len().min((number / INDEX_STRIDE) as usize);
        let indexed = self.0[..strides].last().map(|at| (strides as u32 * INDEX_STRIDE, *at));
        let (from, at) = indexed.unwrap_or_default().max(known);
        let mut rest = payload.get(at..).unwrap_or_default();
        let reached = from + skip_records(&mut rest, number.saturating_sub(from))?;
        if reached != number {
            return Err(Damaged(format!("message {reached} of a batch is not there")));
        }
        Ok(payload.len() - rest.len())
    }
}

/// The records of an uncompressed payload that lie in these runs of numbers (rising, not empty, not touching), as a payload
/// from the first of them to the last; those between the runs become empty records, so that numbers stay what they are. One
/// run costs no copy.
///
/// # Errors
/// [`Damaged`]: it holds fewer records, or is none.
pub fn cut(payload: &Bytes, runs: &[Range<u32>]) -> Result<Bytes, Damaged> {
    cut_indexed(payload, &Index::default(), runs)
}

/// As [`cut`], with the payload's index.
///
/// # Errors
/// As [`cut`].
pub fn cut_indexed(payload: &Bytes, index: &Index, runs: &[Range<u32>]) -> Result<Bytes, Damaged> {
    cut_runs(payload, index, runs.iter().cloned(), false)
}

/// As [`cut_indexed`]. If the cut `is_sparse`, it has nothing between the runs. One run costs no allocation either.
///
/// # Errors
/// As [`cut`].
pub fn cut_runs(
    payload: &Bytes,
    index: &Index,
    runs: impl ExactSizeIterator<Item = Range<u32>>,
    is_sparse: bool,
) -> Result<Bytes, Damaged> {
    let count = runs.len();
    // For each run, the empty records before it and its bytes.
    let mut found = Vec::with_capacity(if count > 1 { count } else { 0 });
    let (mut known, mut size) = ((0_u32, 0_usize), 0_usize);
    for run in runs {
        let gap = if is_sparse || found.is_empty() { 0 } else { run.start.saturating_sub(known.0) };
        let begins = index.find(payload, known, run.start)?;
        known = (run.end, index.find(payload, (run.start, begins), run.end)?);
        if count == 1 {
            return Ok(payload.slice(begins..known.1));
        }
        size += EMPTY_RECORD.len() * gap as usize + (known.1 - begins);
        found.push((gap, begins..known.1));
    }
    let mut cut = Vec::with_capacity(size);
    for (gap, bytes) in found {
        (0..gap).for_each(|_| cut.extend_from_slice(&EMPTY_RECORD));
        cut.extend_from_slice(&payload[bytes]);
    }
    Ok(cut.into())
}

/// Moves past at most `most` records, and returns their number. A delivery may hold thousands of empty or small records, so those
/// are recognized without the general decoder.
fn skip_records(payload: &mut &[u8], most: u32) -> Result<u32, Damaged> {
    let (mut rest, mut skipped) = (*payload, 0);
    while skipped < most {
        rest = match rest {
            [0x0a, 0, after @ ..] => after,
            [0x0a, len @ 1..0x80, after @ ..] if usize::from(*len) <= after.len() => {
                &after[usize::from(*len)..]
            }
            mut other => match next_record(&mut other)? {
                Some(len) => &other[len..],
                None => break,
            },
        };
        skipped += 1;
    }
    *payload = rest;
    Ok(skipped)
}

/// Moves to the next record and returns its length, which `rest` is sure to have. `None` at the end.
fn next_record(rest: &mut impl Buf) -> Result<Option<usize>, Damaged> {
    while rest.has_remaining() {
        let (tag, wire_type) = decode_key(rest).map_err(damaged)?;
        if tag != 1 || wire_type != WireType::LengthDelimited {
            skip_field(wire_type, tag, rest, DecodeContext::default()).map_err(damaged)?;
            continue;
        }
        let len = decode_varint(rest).map_err(damaged)?;
        return match usize::try_from(len) {
            Ok(len) if len <= rest.remaining() => Ok(Some(len)),
            _ => Err(Damaged("a record is longer than its batch".into())),
        };
    }
    Ok(None)
}

/// A payload in a frame of this codec. None if that would be no smaller.
#[must_use]
pub fn compress(codec: Codec, plain: &[u8]) -> Option<Bytes> {
    let packed = match codec {
        Codec::Unspecified => return None,
        Codec::Lz4 => {
            let mut encoder =
                lz4_flex::frame::FrameEncoder::new(Vec::with_capacity(plain.len() / 2));
            encoder.write_all(plain).ok()?;
            encoder.finish().ok()?
        }
        Codec::Zstd => zstd::bulk::compress(plain, 1).ok()?,
    };
    // The buffer's spare capacity would stay in the cache with the batch.
    (packed.len() < plain.len()).then(|| Bytes::copy_from_slice(&packed))
}

fn read_all(from: impl Read, declared: usize) -> Result<Bytes, Damaged> {
    let mut plain = Vec::with_capacity(declared);
    from.take(declared as u64 + 1).read_to_end(&mut plain).map_err(damaged)?;
    if plain.len() != declared {
        return Err(undeclared(declared));
    }
    Ok(plain.into())
}

fn undeclared(declared: usize) -> Damaged {
    Damaged(format!("the batch does not have the {declared} bytes it declares"))
}

fn damaged(error: impl std::fmt::Display) -> Damaged {
    Damaged(error.to_string())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::v1::RecordBatch;

    fn decode(
        codec: Codec,
        declared: u32,
        count: u32,
        payload: Bytes,
    ) -> Result<Vec<Record>, Damaged> {
        let mut records = Records::open(codec, declared, count, payload)?;
        let mut all = Vec::new();
        while let Some(record) = records.read()? {
            all.push(record);
        }
        Ok(all)
    }

    fn batch(count: usize) -> Bytes {
        let record = Record { value: Some("v".into()), key: Some("k".into()), ..Record::default() };
        RecordBatch { records: vec![record; count] }.encode_to_vec().into()
    }

    fn zstd(plain: &[u8]) -> Bytes {
        zstd::bulk::compress(plain, 1).expect("memory").into()
    }

    fn lz4(plain: &[u8]) -> Bytes {
        use std::io::Write;
        let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
        encoder.write_all(plain).expect("memory");
        encoder.finish().expect("memory").into()
    }

    #[test]
    fn a_batch_gives_its_records_back() {
        let plain = batch(3);
        let declared = plain.len() as u32;
        for (codec, payload) in [
            (Codec::Unspecified, plain.clone()),
            (Codec::Lz4, lz4(&plain)),
            (Codec::Zstd, zstd(&plain)),
        ] {
            assert_eq!(decode(codec, declared, 3, payload).expect("good").len(), 3);
        }
        for (declared, count) in
            [(declared, 2), (declared, 4), (declared - 1, 3), (declared + 1, 3)]
        {
            assert!(decode(Codec::Unspecified, declared, count, plain.clone()).is_err());
        }
    }

    #[test]
    fn the_records_of_a_batch_are_as_many_as_it_says() {
        // Two bytes each: a batch can hold millions.
        let plain: Bytes =
            RecordBatch { records: vec![Record::default(); 3] }.encode_to_vec().into();
        assert_eq!(plain.len(), 6);
        assert_eq!(decode(Codec::Unspecified, 6, 3, plain.clone()).expect("good").len(), 3);
        for (declared, count) in [(6, 2), (6, 4), (5, 3), (7, 3)] {
            assert!(decode(Codec::Unspecified, declared, count, plain.clone()).is_err());
        }
        assert!(decode(Codec::Unspecified, 5, 3, plain.slice(..5)).is_err());
    }

    #[test]
    fn a_cut_with_an_index_reads_only_the_records_near_its_runs() {
        let (plain, one) = (batch(4_000), batch(1));
        let (index, runs) = (Index::of(&plain), [2_005..2_006, 3_999..4_000]);
        // All other records are overwritten, so reading one of them fails.
        let mut spoiled = plain.to_vec();
        spoiled[..2_000 * one.len()].fill(0xff);
        spoiled[2_006 * one.len()..3_984 * one.len()].fill(0xff);
        let spoiled = Bytes::from(spoiled);
        assert!(cut(&spoiled, &runs).is_err());
        let cut = cut_indexed(&spoiled, &index, &runs).expect("they are not read");
        assert_eq!(cut, [&one[..], &EMPTY_RECORD.repeat(1_993)[..], &one[..]].concat());
    }

    #[test]
    fn a_bomb_is_refused_at_its_declared_size() {
        let bomb = vec![0u8; 5_000_000];
        for (codec, packed) in [(Codec::Lz4, lz4(&bomb)), (Codec::Zstd, zstd(&bomb))] {
            assert!(packed.len() < 50_000);
            assert!(decode(codec, 100, 1, packed.clone()).is_err(), "more than it declares");
            assert!(decode(codec, 6_000_000, 1, packed.clone()).is_err(), "less than it declares");
            assert!(decode(codec, u32::MAX, 1, packed).is_err(), "more than a batch may have");
        }
    }

    proptest! {
        #[test]
        fn foreign_bytes_are_an_error_never_a_panic(
            bytes in prop::collection::vec(any::<u8>(), 0..200),
            declared in 0u32..10_000,
            codec in 0i32..3,
        ) {
            let codec = Codec::try_from(codec).expect("a codec");
            for count in 0..4 {
                if let Ok(records) = decode(codec, declared, count, bytes.clone().into()) {
                    prop_assert_eq!(records.len(), count as usize);
                }
            }
        }
    }

    proptest! {
        #[test]
        fn a_cut_batch_has_the_records_of_its_runs_under_their_numbers_and_nothing_else(
            values in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..150), 1..60),
            chosen in prop::collection::vec(any::<bool>(), 60),
        ) {
            let records: Vec<Record> = values
                .iter()
                .map(|value| Record { value: Some(value.clone().into()), ..Record::default() })
                .collect();
            let payload: Bytes = RecordBatch { records: records.clone() }.encode_to_vec().into();
            let mut runs: Vec<Range<u32>> = Vec::new();
            for number in (0..).take(records.len()).filter(|n| chosen[*n as usize]) {
                match runs.last_mut() {
                    Some(run) if run.end == number => run.end += 1,
                    _ => runs.push(number..number + 1),
                }
            }
            let index = Index::of(&payload);
            let cut = cut_indexed(&payload, &index, &runs).expect("whole");
            prop_assert_eq!(&cut, &super::cut(&payload, &runs).expect("whole"));
            prop_assert!(cut.len() <= payload.len());
            let first = runs.first().map_or(0, |run| run.start) as usize;
            let last = runs.last().map_or(0, |run| run.end) as usize;
            let kept = (last - first) as u32;
            let found = decode(Codec::Unspecified, cut.len() as u32, kept, cut).expect("whole");
            for (number, record) in (first..).zip(found) {
                let wanted = if chosen[number] { records[number].clone() } else { Record::default() };
                prop_assert_eq!(record, wanted);
            }
            let beyond = records.len() as u32..records.len() as u32 + 1;
            prop_assert!(cut_indexed(&payload, &index, &[beyond]).is_err());
        }
    }
}
