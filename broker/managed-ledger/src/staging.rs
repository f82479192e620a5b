//! The seam for diskless topics: a reference to a staging object may stand for a payload, on bookies and between brokers. In a
//! broker's memory a batch always has its payload, so nothing else knows of references.

use std::{any::Any, fmt::Debug, ops::Range, sync::Arc, time::Duration};

use bytes::{Buf, BufMut, Bytes};
use crc_fast::CrcAlgorithm;
use futures::future::BoxFuture;
use geminga_proto::ids::{LedgerId, SegmentId, TopicId};

/// The folder of all staging objects in the cluster's object store.
pub const FOLDER: &str = "staging";

/// A smaller payload stays in its entry: its reference would save too little.
pub const PAYLOAD_BYTES_MIN: usize = 256;

/// The name of a staging object. Within one uploader, the order is that of the uploads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectId {
    /// The cluster's staging generation when the object was begun.
    pub generation: u64,
    /// The uploader's wall clock then. It only orders reads, and decides nothing.
    pub time_ms: u64,
    /// Random for each attempt, so that no name is written twice.
    pub nonce: u64,
}

/// The place of a payload in a staging object whose upload has succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Reference {
    pub object: ObjectId,
    /// The size of the whole object.
    pub object_bytes: u32,
    pub offset: u32,
    pub length: u32,
    pub crc32c: u32,
    /// The topic for which the payload was staged.
    pub topic: TopicId,
}

impl Reference {
    /// The size of the encoded form: the fields in their order, little-endian.
    pub const BYTES: usize = 48;

    #[must_use]
    pub fn encode(&self) -> [u8; Self::BYTES] {
        let mut encoded = [0; Self::BYTES];
        let mut rest = &mut encoded[..];
        let ObjectId { generation, time_ms, nonce } = self.object;
        [generation, time_ms, nonce].into_iter().for_each(|field| rest.put_u64_le(field));
        let fields = [self.object_bytes, self.offset, self.length, self.crc32c];
        fields.into_iter().for_each(|field| rest.put_u32_le(field));
        rest.put_u64_le(self.topic.0);
        encoded
    }

    /// None unless these are exactly the bytes of a reference to a range within its object.
    #[must_use]
    pub fn decode(mut encoded: &[u8]) -> Option<Self> {
        if encoded.len() != Self::BYTES {
            return None;
        }
        let [generation, time_ms, nonce] = [(); 3].map(|()| encoded.get_u64_le());
        let [object_bytes, offset, length, crc32c] = [(); 4].map(|()| encoded.get_u32_le());
        let object = ObjectId { generation, time_ms, nonce };
        let topic = TopicId(encoded.get_u64_le());
        let reference = Self { object, object_bytes, offset, length, crc32c, topic };
        (reference.range().end <= object_bytes.into()).then_some(reference)
    }

    /// The reference to a range of this one's payload.
    #[must_use]
    pub fn part(self, payload: &[u8], range: Range<usize>) -> Self {
        let (offset, length) = (self.offset + range.start as u32, range.len() as u32);
        let crc32c = crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, &payload[range]) as u32;
        Self { offset, length, crc32c, ..self }
    }

    #[must_use]
    pub fn range(&self) -> Range<u64> {
        u64::from(self.offset)..u64::from(self.offset) + u64::from(self.length)
    }
}

/// The purpose of a read, which decides what else is fetched and kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose<'a> {
    /// The broker at this address has just sent the references. It is asked if the object store fails or is slow.
    Relay(&'a str),
    /// A read of a ledger for a consumer.
    Consumer,
    /// Consolidation or a check. It reads each payload once and from the store, and nothing is kept.
    Offload,
}

/// Why payloads cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResolveError {
    /// A later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The object is missing, or its bytes fail their checksum.
    #[error("{0}")]
    Damaged(String),
}

/// The pin that keeps staging objects from being deleted, once it is older than it should get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OldPin {
    pub ledger: LedgerId,
    pub segment: SegmentId,
    pub age: Duration,
}

/// A broker's staging objects.
pub trait Staging: Any + Debug + Send + Sync {
    /// Queues the payload at once. The upload runs whether or not the future is polled. That resolves when the object is durable, or
    /// in bounded time with none: the payload then goes to the bookies.
    fn stage(&self, segment: SegmentId, payload: Bytes) -> BoxFuture<'static, Option<Reference>>;

    /// The newest reference to exactly these bytes among those of this topic that this broker has in memory. A hit makes a publish
    /// faster, so one in another topic would tell its publisher what others have sent.
    fn find(&self, topic: TopicId, payload: &[u8]) -> Option<Reference>;

    /// The payloads in the order of the references, each checked against its checksum. No payload holds memory beyond its own
    /// bytes. It ends in bounded time.
    fn resolve<'a>(
        &'a self,
        references: &'a [Reference],
        purpose: Purpose<'a>,
    ) -> BoxFuture<'a, Result<Vec<Bytes>, ResolveError>>;

    /// Keeps all objects of the returned generation and of later ones for as long as this ledger's metadata exists. The ledger may
    /// then refer to those, and to no others. It ends in bounded time; with none, payloads go to the bookies.
    fn pin(&self, ledger: LedgerId) -> BoxFuture<'static, Option<u64>>;

    /// Only the broker that deletes staging objects knows it.
    fn old_pin(&self) -> Option<OldPin> {
        None
    }

    /// The result of a [`Self::pin`] now, as far as this broker knows; 0 if it knows nothing. None of its ledgers has a newer pin.
    fn oldest_accepted(&self) -> u64;

    /// Counts a payload that stays in its entry because of its ledger's pin. [`Self::stage`] counts those that it gives no reference.
    fn count_fallback(&self, bytes: u64);
}

pub type SharedStaging = Arc<dyn Staging>;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_reference_decodes_only_if_it_lies_within_its_object(id: [u64; 4], fields: [u32; 4]) {
            let ([generation, time_ms, nonce, topic], [object_bytes, offset, length, crc32c]) = (id, fields);
            let object = ObjectId { generation, time_ms, nonce };
            let reference = Reference { object, object_bytes, offset, length, crc32c, topic: TopicId(topic) };
            let fits = offset.checked_add(length).is_some_and(|end| end <= object_bytes);
            prop_assert_eq!(Reference::decode(&reference.encode()), fits.then_some(reference));
            prop_assert_eq!(Reference::decode(&reference.encode()[1..]), None);
        }
    }
}
