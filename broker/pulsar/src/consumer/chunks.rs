//! A client drops a last chunk whose first one it has not got. A Kafka group's commit, a cumulative ack or a seek can leave the position
//! between the two, so the consumer then gets the message as other protocols do: joined, at the offset of its last chunk.

use std::collections::VecDeque;

use geminga_core::Refusal;
use geminga_proto::{
    key_hash::key_hash,
    reason::Reason,
    v1::{Delivery, PayloadFormat, PeekRequest, read_from::From as Place},
};
use geminga_records::{kafka::BYTES_MAX, pulsar::Frame};

use super::positions::{Log, at};

/// Clients keep far fewer incomplete messages.
const BEGUN_MAX: usize = 1_000;

/// The messages of which a consumer has got the first chunk and not the last, by the hashes of their ids.
#[derive(Default)]
pub(super) struct BegunMessages(VecDeque<u32>);

impl BegunMessages {
    /// Notes a delivery. True if it is a last chunk without its first, of a message that the broker can join.
    pub(super) fn lacks_beginning(&mut self, delivery: &Delivery) -> bool {
        if delivery.format() != PayloadFormat::Pulsar || delivery.count > 1 {
            return false;
        }
        let metadata = Frame::of(&delivery.payload).ok().map(Frame::metadata);
        let Some(chunk) = metadata.filter(|it| it.chunks > 1) else { return false };
        let message = key_hash(chunk.uuid);
        let begun = self.0.iter().position(|begun| *begun == message);
        if chunk.chunk_id == 0 && begun.is_none() {
            self.0.truncate(BEGUN_MAX - 1);
            self.0.push_front(message);
        }
        chunk.chunk_id.saturating_add(1) == chunk.chunks
            && begun.and_then(|place| self.0.remove(place)).is_none()
            && !chunk.is_encrypted
            && chunk.chunked_bytes.max(chunk.uncompressed_size) as usize <= BYTES_MAX
    }
}

impl Log {
    /// The message whose last chunk has this offset. None if an earlier chunk is gone, or if the client may read only its subscription.
    pub(super) async fn joined(&self, offset: u64) -> Result<Option<Delivery>, Refusal> {
        let request = PeekRequest {
            topic: self.partition.name.topic.to_string(),
            segment: self.partition.segment.segment,
            from: Some(at(Place::Offset(offset))),
            ..PeekRequest::default()
        };
        let session = self.client.session();
        let found = match self.client.retrying(|| session.peek(request.clone())).await {
            Err(refusal) if refusal.reason == Reason::PermissionDenied => return Ok(None),
            found => found?.deliveries.into_iter().next(),
        };
        Ok(found.filter(|it| it.base_offset == offset && it.format() == PayloadFormat::Native))
    }
}
