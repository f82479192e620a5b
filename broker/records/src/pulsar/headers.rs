//! The headers of a Pulsar message for readers of other formats: its properties, and those fields that their formats lack.

use bytes::Bytes;

use super::{
    Frame, Metadata, codec,
    metadata::{self, Layout, Value},
};
use crate::payload::Header;

/// The schema of the value, as Confluent's deserializers read it.
pub const SCHEMA_ID: &str = "__value_schema_id";
/// Pulsar's `schema_version`, in decimal.
pub const SCHEMA_VERSION: &str = "pulsar-schema-version";
pub const ORDERING_KEY: &str = "pulsar-ordering-key";
/// The same in all chunks of a message.
pub const CHUNK_UUID: &str = "pulsar-chunk-uuid";
/// A chunk's number, from 0.
pub const CHUNK_ID: &str = "pulsar-chunk-id";
pub const CHUNK_COUNT: &str = "pulsar-chunk-count";
/// The codec and the inflated size of the value that the chunks make together, if it is compressed.
pub const COMPRESSION: &str = "pulsar-compression";
pub const UNCOMPRESSED_SIZE: &str = "pulsar-uncompressed-size";

/// The headers that all messages of a frame have.
#[derive(Clone, Debug)]
pub(crate) struct Shared {
    layout: Layout,
    added: Vec<(&'static str, Bytes)>,
}

impl Shared {
    pub(super) fn new(frame: Frame<'_>, layout: Layout, schema_id: Option<&Bytes>) -> Self {
        let Metadata { uuid, chunk_id, chunks, compression, uncompressed_size, .. } =
            frame.metadata;
        let decimal = |number: u64| Bytes::from(number.to_string());
        let mut added = Vec::new();
        if chunks > 1 {
            added.extend([
                (CHUNK_UUID, Bytes::copy_from_slice(uuid)),
                (CHUNK_ID, decimal(chunk_id.into())),
                (CHUNK_COUNT, decimal(chunks.into())),
            ]);
            if let Some(name) = codec::name(compression).filter(|_| compression != codec::NONE) {
                added.push((COMPRESSION, Bytes::from_static(name.as_bytes())));
                added.push((UNCOMPRESSED_SIZE, decimal(uncompressed_size.into())));
            }
        } else if let Some(version) = frame.metadata.schema_version_number() {
            added.push((SCHEMA_VERSION, decimal(version)));
            added.extend(schema_id.filter(|id| !id.is_empty()).map(|id| (SCHEMA_ID, id.clone())));
        }
        Self { layout, added }
    }
}

/// The headers of one message.
#[derive(Debug)]
pub(crate) struct Headers<'a> {
    /// The unread part of its valid metadata.
    rest: &'a [u8],
    layout: &'a Layout,
    added: std::slice::Iter<'a, (&'static str, Bytes)>,
}

impl<'a> Headers<'a> {
    pub(crate) fn new(metadata: &'a [u8], shared: &'a Shared) -> Self {
        Self { rest: metadata, layout: &shared.layout, added: shared.added.iter() }
    }
}

impl<'a> Iterator for Headers<'a> {
    type Item = Header<'a>;

    /// The added headers come first, so that no property takes their names in a map.
    fn next(&mut self) -> Option<Header<'a>> {
        if let Some((name, value)) = self.added.next() {
            return Some((name.as_bytes(), Some(&value[..])));
        }
        loop {
            match metadata::field(&mut self.rest)? {
                (number, Value::Bytes(pair)) if number == self.layout.properties => {
                    return metadata::property(pair).map(|(name, value)| (name, Some(value)));
                }
                (number, Value::Bytes(key)) if number == self.layout.ordering_key => {
                    return Some((ORDERING_KEY.as_bytes(), Some(key)));
                }
                _ => {}
            }
        }
    }
}
