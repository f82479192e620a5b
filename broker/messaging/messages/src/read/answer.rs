//! Gathers the messages of one response of `Read`, within its limits. Pure.

use geminga_proto::{
    index::Schedule,
    v1::{Delivery, ReadMessage},
};
use prost::Message;

use super::POSITION_BYTES_MAX;
use crate::{DecodedMessage, DeliveredMessages, OutgoingMessage};

/// With its position, a response stays below the default limit of gRPC clients.
const BYTES_MAX: usize = 4 * 1024 * 1024 - POSITION_BYTES_MAX;
/// The largest framing overhead of a message in the response.
const FRAMING_BYTES: usize = 6;
/// A message keeps its whole batch in memory. No further batch is opened after this many bytes.
const OPENED_BYTES_MAX: usize = 8 * 1024 * 1024;

pub(super) struct Answer {
    pub(super) messages: Vec<ReadMessage>,
    /// The messages that it may still take.
    pub(super) free: u32,
    bytes: usize,
    opened_bytes: usize,
}

impl Answer {
    pub(super) fn new(messages_max: u32) -> Self {
        Self { messages: Vec::new(), free: messages_max, bytes: 0, opened_bytes: 0 }
    }

    /// Returns the offset of the first message that does not fit, if there is one. The answer is full then.
    pub(super) fn add(&mut self, segment: u32, deliveries: &[Delivery]) -> Option<u64> {
        for delivery in deliveries {
            if let Some(range) = delivery.deliver.first()
                && self.opened_bytes >= OPENED_BYTES_MAX
            {
                self.free = 0;
                return Some(range.first);
            }
            self.opened_bytes += delivery.uncompressed_size as usize;
            for message in DeliveredMessages::of(segment, delivery).map(on_the_wire) {
                self.bytes += message.encoded_len() + FRAMING_BYTES;
                if self.free == 0 || (self.bytes > BYTES_MAX && !self.messages.is_empty()) {
                    self.free = 0;
                    return Some(message.offset);
                }
                self.free -= 1;
                self.messages.push(message);
            }
        }
        None
    }
}

fn on_the_wire(seen: DecodedMessage<'_>) -> ReadMessage {
    let Schedule { deliver_at_ms, priority, ttl_ms } = seen.schedule();
    let DecodedMessage { segment, offset, delivery, content } = seen;
    let publish_time_ms = delivery.publish_time_ms;
    let mut read = ReadMessage { segment, offset, publish_time_ms, ..ReadMessage::default() };
    match content {
        Ok(record) => {
            read.message = Some(OutgoingMessage { record, deliver_at_ms, priority, ttl_ms }.into());
        }
        Err(undecodable) => read.damage = undecodable.why,
    }
    read
}
