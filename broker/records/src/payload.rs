//! The interface to the payload of a batch in any stored format.

use bytes::Bytes;
use geminga_proto::{
    records::Damaged,
    storage::v1::EntryHeader,
    v1::{self, PayloadFormat},
};

use crate::{damaged, kafka, native, pulsar};

/// A payload whose format and codec are known. Nothing of it is inflated or copied yet.
#[derive(Clone, Copy, Debug)]
pub enum Payload<'a> {
    Native(native::Batch<'a>),
    Kafka(kafka::Batch<'a>),
    Pulsar(pulsar::Batch<'a>),
}

impl<'a> Payload<'a> {
    /// The payload of an entry with this header.
    ///
    /// # Errors
    /// [`Damaged`] if the format or the codec is unknown, or the bytes are not of that format.
    #[inline]
    pub fn of(header: &'a EntryHeader, bytes: &'a Bytes) -> Result<Self, Damaged> {
        match header.format() {
            PayloadFormat::Native => native::Batch::stored(header, bytes).map(Self::Native),
            PayloadFormat::KafkaV2 => kafka::Batch::of(bytes).map(Self::Kafka),
            PayloadFormat::Pulsar => Ok(Self::Pulsar(pulsar::Batch::stored(header, bytes))),
            PayloadFormat::Unspecified => Err(damaged("its format is unknown")),
        }
    }

    /// The payload of a batch that came by a publish stream or call. It has no publish time yet.
    ///
    /// # Errors
    /// [`Damaged`] if the format, the codec, the declared size or the index does not fit.
    #[inline]
    pub fn sent(batch: &'a v1::Batch) -> Result<Self, Damaged> {
        match batch.format() {
            PayloadFormat::Pulsar => pulsar::Batch::sent(batch).map(Self::Pulsar),
            _ => native::Batch::sent(batch).map(Self::Native),
        }
    }

    /// Checks as much as the format's publish path does. A native or Pulsar payload is not inflated.
    ///
    /// # Errors
    /// [`Damaged`].
    #[inline]
    pub fn check(self) -> Result<(), Damaged> {
        match self {
            Self::Native(batch) => batch.check(),
            Self::Kafka(batch) => batch.inflate()?.iter().try_for_each(|record| record.map(drop)),
            Self::Pulsar(batch) => batch.check(),
        }
    }

    /// Whether the broker cannot see a whole value in it, because it is encrypted or a chunk.
    #[must_use]
    pub fn is_opaque(self) -> bool {
        matches!(self, Self::Pulsar(batch) if batch.is_opaque())
    }

    /// Inflates the payload, in bounded memory (S5).
    ///
    /// # Errors
    /// [`Damaged`].
    pub fn records(self) -> Result<Records, Damaged> {
        Ok(Records(match self {
            Self::Native(batch) => Reader::Native(batch.reader()?),
            Self::Kafka(batch) => Reader::Kafka(batch.inflate()?, kafka::Position::default()),
            Self::Pulsar(batch) => Reader::Pulsar(Box::new(batch.reader()?)),
        }))
    }

    /// The payload with only the records whose place is set in `kept`. Format, codec and offsets stay. `inflated` is
    /// the result of its [`Self::records`], read or not.
    ///
    /// # Errors
    /// [`Damaged`].
    pub fn retain(self, inflated: &Records, kept: &[bool]) -> Result<Retained, Damaged> {
        match (self, &inflated.0) {
            (Self::Native(batch), Reader::Native(reader)) => batch.retain(reader.all(), kept),
            (Self::Kafka(batch), Reader::Kafka(records, _)) => {
                let payload = batch.retain_inflated(records, kept)?;
                Ok(Retained { uncompressed_size: payload.len() as u32, payload })
            }
            (Self::Pulsar(batch), Reader::Pulsar(reader)) => batch.retain(reader, kept),
            _ => Err(damaged("its records are of another format")),
        }
    }

    /// The largest [`Record::time_ms`], if it can be found without inflating the payload.
    #[inline]
    #[must_use]
    pub fn max_time_ms(self) -> Option<i64> {
        match self {
            Self::Native(batch) => batch.max_time_ms(),
            // Some producers leave it at -1.
            Self::Kafka(batch) => Some(batch.max_time_ms()).filter(|time_ms| *time_ms >= 0),
            Self::Pulsar(batch) => batch.max_time_ms(),
        }
    }
}

/// Whether [`with_append_time`] changes the payload.
#[inline]
#[must_use]
pub fn has_append_time(format: i32, payload: &Bytes) -> bool {
    format == i32::from(PayloadFormat::KafkaV2) && kafka::has_append_time(payload)
}

/// Writes the publish time into a payload that asks for the broker's timestamp. Any other payload is returned as it is.
#[inline]
#[must_use]
pub fn with_append_time(format: i32, payload: Bytes, publish_time_ms: u64) -> Bytes {
    match PayloadFormat::try_from(format) {
        Ok(PayloadFormat::KafkaV2) => kafka::with_append_time(payload, publish_time_ms),
        _ => payload,
    }
}

/// The result of [`Payload::retain`].
#[derive(Debug)]
pub struct Retained {
    pub payload: Bytes,
    /// The value for the entry's header.
    pub uncompressed_size: u32,
}

/// Reads the records of an inflated payload in the order of their offsets. A clone shares the payload.
#[derive(Clone, Debug)]
pub struct Records(Reader);

#[derive(Clone, Debug)]
enum Reader {
    Native(native::Reader),
    Kafka(kafka::Records, kafka::Position),
    Pulsar(Box<pulsar::Reader>),
}

impl Records {
    /// The next record, or `None` after the last. Reading goes on after a damaged record if the format shows where the next begins.
    #[inline]
    pub fn read(&mut self) -> Option<Result<Record<'_>, Damaged>> {
        match &mut self.0 {
            Reader::Native(reader) => reader.read(),
            Reader::Kafka(records, position) => records.read(position),
            Reader::Pulsar(reader) => reader.read(),
        }
    }

    /// For a conversion: the records will name their schemas as readers of this format expect it.
    pub(crate) fn for_format(mut self, format: PayloadFormat) -> Self {
        if let Reader::Pulsar(reader) = &mut self.0 {
            reader.format = Some(format);
        }
        self
    }

    /// The inflated size of all records.
    pub(crate) fn bytes(&self) -> usize {
        match &self.0 {
            Reader::Native(reader) => reader.bytes(),
            Reader::Kafka(records, _) => records.bytes(),
            Reader::Pulsar(reader) => reader.bytes(),
        }
    }
}

/// A header's name and value.
pub(crate) type Header<'a> = (&'a [u8], Option<&'a [u8]>);

/// A record, borrowed from its payload.
#[derive(Clone, Copy, Debug)]
pub struct Record<'a> {
    /// Its offset, less that of the batch.
    pub place: u32,
    /// The producer's timestamp; for a native or Pulsar record without one, the publish time. Negative: the record has none.
    pub time_ms: i64,
    /// The publish time stands in for a missing timestamp.
    pub(crate) is_publish_time: bool,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub(crate) headers: EncodedHeaders<'a>,
    /// The record as it is encoded.
    pub(crate) whole: &'a [u8],
}

/// Valid bytes from which the format's reader decodes a record's headers.
#[derive(Clone, Copy, Debug)]
pub(crate) enum EncodedHeaders<'a> {
    Native(&'a [u8]),
    Kafka(&'a [u8]),
    Pulsar(&'a [u8], &'a pulsar::headers::Shared),
}

impl<'a> Record<'a> {
    /// Names and values, in their order.
    #[inline]
    pub fn headers(&self) -> impl Iterator<Item = Header<'a>> + use<'a> {
        match self.headers {
            EncodedHeaders::Native(bytes) => Headers::Native(native::headers(bytes).into_iter()),
            EncodedHeaders::Kafka(bytes) => Headers::Kafka(bytes),
            EncodedHeaders::Pulsar(bytes, shared) => {
                Headers::Pulsar(pulsar::headers::Headers::new(bytes, shared))
            }
        }
    }

    /// The value of the first of [`Self::headers`] with this name; a null value is an empty one. Allocates nothing.
    #[must_use]
    pub fn header(&self, name: &[u8]) -> Option<&'a [u8]> {
        let found = match self.headers {
            EncodedHeaders::Native(bytes) => native::first_header(bytes, name),
            _ => self.headers().find(|header| header.0 == name),
        };
        found.map(|(_, value)| value.unwrap_or_default())
    }

    /// Whether the record deletes its key in a compacted topic. An empty value does so except in Kafka's format, which is why
    /// compaction keeps a batch's format.
    #[must_use]
    pub fn is_tombstone(&self) -> bool {
        match self.headers {
            EncodedHeaders::Native(_) | EncodedHeaders::Pulsar(..) => {
                self.value.is_none_or(<[u8]>::is_empty)
            }
            EncodedHeaders::Kafka(_) => self.value.is_none(),
        }
    }
}

enum Headers<'a> {
    Native(std::vec::IntoIter<Header<'a>>),
    Kafka(&'a [u8]),
    Pulsar(pulsar::headers::Headers<'a>),
}

impl<'a> Iterator for Headers<'a> {
    type Item = Header<'a>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        match self {
            Self::Native(headers) => headers.next(),
            Self::Kafka(rest) => kafka::header(rest),
            Self::Pulsar(headers) => headers.next(),
        }
    }
}

/// Writes the records of a stored batch in one format, at the same offsets.
pub(crate) trait Writer {
    type Output;

    /// Whether damaged records are left out, because readers of this format would stop at them for good. Otherwise the
    /// conversion fails.
    const SKIPS_DAMAGED: bool;

    /// Appends a record. Places rise, may have gaps, and lie within the source.
    fn write(&mut self, record: &Record<'_>);

    fn finish(self) -> Self::Output;
}
