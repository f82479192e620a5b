//! The records of a Kafka batch, read in place.
//!
//! ```text
//! | length | attributes | timestamp delta | offset delta | key | value | headers: count, then name and value of each
//! ```
//! All numbers but the attributes are zigzag varints; a length of -1 is null.

use bytes::Bytes;
use geminga_proto::records::Damaged;
use prost::encoding::decode_varint;

use crate::{
    Record, damaged,
    payload::{EncodedHeaders, Header},
};

/// The inflated records of a batch.
#[derive(Clone, Debug)]
pub struct Records {
    plain: Bytes,
    count: u32,
    span: u64,
    first_time_ms: i64,
    /// Stands in for the timestamp of each record.
    append_time_ms: Option<i64>,
}

/// A reader's progress through [`Records`].
#[derive(Clone, Debug, Default)]
pub(crate) struct Position {
    /// The next record's first byte; beyond the end after the last item.
    at: usize,
    read: u32,
    /// The lowest place that the next record may have.
    least: u64,
}

impl Records {
    pub(super) fn new(
        plain: Bytes,
        (count, span): (u32, u64),
        (first_time_ms, append_time_ms): (i64, Option<i64>),
    ) -> Self {
        Self { plain, count, span, first_time_ms, append_time_ms }
    }

    /// Their size, inflated.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.plain.len()
    }

    /// Yields as many records as the batch declares, at rising positions and with no trailing bytes; otherwise the last item is an
    /// error.
    pub fn iter(&self) -> impl Iterator<Item = Result<Record<'_>, Damaged>> {
        let mut position = Position::default();
        std::iter::from_fn(move || self.read(&mut position))
    }

    #[inline]
    pub(crate) fn read(&self, position: &mut Position) -> Option<Result<Record<'_>, Damaged>> {
        self.read_first(self.plain.get(position.at..)?, position)
    }

    /// The record at the start of `bytes`, which stand for those at the position.
    #[inline]
    pub(super) fn read_first<'a>(
        &self,
        mut bytes: &'a [u8],
        position: &mut Position,
    ) -> Option<Result<Record<'a>, Damaged>> {
        let Position { at, read, least } = *position;
        position.at = usize::MAX;
        if read == self.count {
            return (!bytes.is_empty()).then(|| Err(damaged("it holds more records than it says")));
        }
        let found = record(&mut bytes, self.first_time_ms);
        let Some(found) = found.filter(|found| (least..self.span).contains(&found.place.into()))
        else {
            return Some(Err(damaged(format_args!("record {read} of it cannot be read"))));
        };
        let (at, least) = (at + found.whole.len(), u64::from(found.place) + 1);
        *position = Position { at, read: read + 1, least };
        Some(Ok(Record { time_ms: self.append_time_ms.unwrap_or(found.time_ms), ..found }))
    }
}

fn record<'a>(rest: &mut &'a [u8], first_time_ms: i64) -> Option<Record<'a>> {
    let before = *rest;
    let mut fields = nullable(rest)??.get(1..)?;
    let time_ms = first_time_ms.wrapping_add(varint(&mut fields)?);
    let place = varint(&mut fields)?.try_into().ok()?;
    let (key, value) = (nullable(&mut fields)?, nullable(&mut fields)?);
    let count = u32::try_from(varint(&mut fields)?).ok()?;
    let headers = EncodedHeaders::Kafka(fields);
    (0..count).try_for_each(|_| header(&mut fields).map(drop))?;
    let whole = &before[..before.len() - rest.len()];
    let is_publish_time = false;
    fields.is_empty().then_some(Record {
        place,
        time_ms,
        is_publish_time,
        key,
        value,
        headers,
        whole,
    })
}

pub(crate) fn header<'a>(rest: &mut &'a [u8]) -> Option<Header<'a>> {
    (!rest.is_empty()).then_some(())?;
    Some((nullable(rest)??, nullable(rest)?))
}

fn nullable<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match varint(rest)? {
        -1 => Some(None),
        length => rest.split_off(..usize::try_from(length).ok()?).map(Some),
    }
}

pub(super) fn varint(rest: &mut &[u8]) -> Option<i64> {
    let zigzag = decode_varint(rest).ok()?;
    Some((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed())
}
