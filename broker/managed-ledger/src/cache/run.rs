//! The batches of one fetch, as one array that the cache and its readers share. A plain batch stays in the buffer in which it came, and
//! is decoded only for a reader that needs its header.

use std::{
    ops::{Deref, Range},
    sync::Arc,
};

use bytes::Bytes;
use geminga_proto::{ids::Offset, v1::PayloadFormat};
use prost::Message;

use super::{OVERHEAD_BYTES, size};
use crate::{
    entry_header::{self, HeaderError, PREFIX_BYTES, PlainHeader},
    types::StoredBatch,
};

/// One batch of a run.
#[derive(Debug)]
pub(crate) struct RunBatch {
    pub(crate) base_offset: Offset,
    pub(crate) end: Offset,
    /// The bytes for which the cache is charged.
    pub(crate) memory: u64,
    form: Form,
}

#[derive(Debug)]
enum Form {
    Plain { entry: Bytes, payload_at: usize, format: PayloadFormat },
    Decoded(Box<StoredBatch>),
}

/// Consecutive batches of a run. Clones and parts share them.
#[derive(Clone, Debug)]
pub(crate) struct RunSlice {
    all: Arc<Vec<RunBatch>>,
    range: Range<usize>,
}

impl RunBatch {
    /// `header` was read from `entry`.
    pub(crate) fn plain(header: PlainHeader, entry: Bytes) -> Self {
        let PlainHeader { base_offset, end, format, key_hash_bytes, payload_at } = header;
        let memory = (entry.len() - payload_at + key_hash_bytes) as u64 + OVERHEAD_BYTES;
        Self { base_offset, end, memory, form: Form::Plain { entry, payload_at, format } }
    }

    pub(crate) fn payload(&self) -> &[u8] {
        match &self.form {
            Form::Plain { entry, payload_at, .. } => &entry[*payload_at..],
            Form::Decoded(batch) => &batch.payload[..],
        }
    }

    /// Its format, if it is plain.
    pub(crate) fn plain_format(&self) -> Option<PayloadFormat> {
        match &self.form {
            Form::Plain { format, .. } => Some(*format),
            Form::Decoded(batch) => plain_format(batch),
        }
    }

    /// Its encoded header, and its payload. Those of a plain batch stay in their buffer.
    pub(crate) fn encoded(&self) -> (Bytes, Bytes) {
        match &self.form {
            Form::Plain { entry, payload_at, .. } => {
                (entry.slice(PREFIX_BYTES..*payload_at), entry.slice(*payload_at..))
            }
            Form::Decoded(batch) => encoded(batch),
        }
    }

    pub(crate) fn to_stored(&self) -> Result<StoredBatch, HeaderError> {
        match &self.form {
            Form::Plain { entry, .. } => {
                let (header, payload) = entry_header::decode(&entry.clone().into())?;
                Ok(StoredBatch { base_offset: self.base_offset, header, payload })
            }
            Form::Decoded(batch) => Ok(StoredBatch::clone(batch)),
        }
    }

    pub(crate) fn into_stored(self) -> Result<StoredBatch, HeaderError> {
        match self.form {
            Form::Plain { .. } => self.to_stored(),
            Form::Decoded(batch) => Ok(*batch),
        }
    }
}

/// The encoded header of a batch, and its payload.
pub(crate) fn encoded(batch: &StoredBatch) -> (Bytes, Bytes) {
    (Bytes::from(batch.header.encode_to_vec()), batch.payload.clone())
}

/// The format of a batch, if it is plain.
pub(crate) fn plain_format(batch: &StoredBatch) -> Option<PayloadFormat> {
    entry_header::is_plain(&batch.header).then(|| batch.header.format())
}

impl From<StoredBatch> for RunBatch {
    fn from(batch: StoredBatch) -> Self {
        let (base_offset, end, memory) = (batch.base_offset, batch.end(), size(&batch));
        Self { base_offset, end, memory, form: Form::Decoded(Box::new(batch)) }
    }
}

impl RunSlice {
    /// The batches at these places.
    pub(crate) fn part(&self, places: Range<usize>) -> Self {
        assert!(places.start <= places.end && places.end <= self.range.len());
        let range = self.range.start + places.start..self.range.start + places.end;
        Self { all: Arc::clone(&self.all), range }
    }

    /// The place of the first batch that ends above the offset.
    pub(crate) fn place_of(&self, offset: Offset) -> usize {
        self.partition_point(|batch| batch.end <= offset)
    }

    /// The bytes for which the cache is charged.
    pub(crate) fn memory(&self) -> u64 {
        self.iter().map(|batch| batch.memory).sum()
    }
}

impl From<Vec<RunBatch>> for RunSlice {
    fn from(all: Vec<RunBatch>) -> Self {
        Self { range: 0..all.len(), all: Arc::new(all) }
    }
}

impl Deref for RunSlice {
    type Target = [RunBatch];

    fn deref(&self) -> &[RunBatch] {
        &self.all[self.range.clone()]
    }
}
