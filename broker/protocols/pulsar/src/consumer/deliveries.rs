//! Permits, and the messages that they allow.

use geminga_core::Refusal;
use geminga_proto::v1::{Credit, Delivery, PayloadFormat, consume_frame::Frame};
use geminga_records::pulsar::{self, Entry, split_entries};
use geminga_subscriptions::conversion::{LargeReadTurn, outgrows_turn};

use super::{Consumer, positions::Log};
use crate::{codec::pb, incoming::Held};

impl Consumer {
    pub(super) fn on_flow(&mut self, flow: pb::Flow, held: Held) {
        let repaid = self.permits_owed.min(flow.permits.into());
        self.permits_owed -= repaid;
        self.grant(i64::from(flow.permits) - repaid, Some(held));
    }

    /// The bytes that the stream may send ahead. They fit into a relay's outbox: beyond that they would wait in the connection to the
    /// owner, and a client that does not read would stop the streams of all others there.
    fn window_bytes(&self) -> u64 {
        self.log.client.pulsar.core.config().limits.outbox_bytes_max.div_ceil(4) as u64 * 3
    }

    /// Adds to the stream's credit, and renews its window.
    pub(super) fn grant(&mut self, permits: i64, held: Option<Held>) {
        self.granted = self.granted.saturating_add(permits);
        self.permits = self.permits.saturating_add(permits);
        let messages = u64::try_from(self.granted).unwrap_or(0);
        self.granted_bytes = self.received_bytes + self.window_bytes();
        self.send(Frame::Credit(Credit { messages, bytes: self.granted_bytes }), held);
    }

    /// The size of a delivery's messages, if they may be decompressed for this consumer.
    fn bytes_to_open(&self, delivery: &Delivery) -> u64 {
        if delivery.format() != PayloadFormat::Pulsar {
            return delivery.uncompressed_size.into();
        }
        let is_partial = !pulsar::ack_set(delivery).is_empty();
        if !is_partial && !self.has_schema {
            return 0;
        }
        let Ok(frame) = pulsar::Frame::of(&delivery.payload) else { return 0 };
        let is_opened = is_partial || frame.metadata().schema_version_number().is_none();
        if is_opened && frame.metadata().chunks <= 1 { frame.decoded_bytes() as u64 } else { 0 }
    }

    async fn turn_to_open(log: &Log, bytes: u64) -> LargeReadTurn {
        log.client.services().subscriptions.turn_to_open(&log.partition.name.topic, bytes).await
    }

    pub(super) async fn deliver(&mut self, delivery: &Delivery) -> Result<(), Refusal> {
        let messages: u64 = delivery.deliver.iter().map(|range| range.last + 1 - range.first).sum();
        self.permits -= messages.cast_signed();
        self.received_bytes += delivery.payload.len() as u64;
        if self.received_bytes + self.window_bytes() / 2 >= self.granted_bytes {
            self.grant(0, None);
        }
        if self.revocations > 0 {
            // These messages are about to come again.
            self.grant(messages.cast_signed(), None);
            return Ok(());
        }
        let bytes_max = self.log.client.pulsar.message_bytes;
        let joined = match self.chunks.note(delivery) {
            Some(last) => Box::pin(self.in_place_of(last, delivery.base_offset)).await?,
            None => None,
        };
        let opened_bytes = self.bytes_to_open(delivery);
        let turn = match outgrows_turn(delivery.payload.len() as u64, opened_bytes) {
            true => Some(Box::pin(Self::turn_to_open(&self.log, opened_bytes)).await),
            false => None,
        };
        let mut found = match joined {
            Some(entries) => entries,
            None => self.schemas.entries(delivery, bytes_max).await?,
        };
        if delivery.format() == PayloadFormat::Pulsar
            && let Some(entry) = found.first_mut()
            && let Ok(stored) = pulsar::Frame::of(&entry.frame)
            && let Some(frame) = stored.published_by(delivery.publish_time_ms)
        {
            entry.frame = frame;
        }
        let is_partial = found.first().is_some_and(|entry| !entry.ack_set.is_empty());
        let form = if is_partial {
            Box::pin(self.log.partial_form(delivery)).await
        } else {
            Default::default()
        };
        if is_partial
            && (form.splits || self.log.starts_within(delivery.base_offset, delivery.count))
            && let Some(split) = split_entries(
                &Delivery { payload: found[0].frame.clone(), ..delivery.clone() },
                bytes_max,
            )
        {
            found = split;
        }
        let redelivery_count = delivery.attempt.checked_sub(1).filter(|count| *count > 0);
        for Entry { offset, count, ack_set, mut frame, is_extra_chunk } in found {
            self.delivered_below = offset + u64::from(count);
            if offset < self.rewound_from && self.unacked.count_of(offset).is_none() {
                self.grant(if is_extra_chunk { 0 } else { count.into() }, None);
                continue;
            }
            if let Some(slots) = &self.filter
                && pulsar::Frame::of(&frame).is_ok_and(|frame| !slots.contains(frame.key_hash()))
            {
                self.grant(if is_extra_chunk { 0 } else { count.into() }, None);
                self.pass(offset, count);
                continue;
            }
            let mut message = pb::Message {
                consumer_id: self.id,
                id: Some(self.log.partition.id(offset.cast_signed())),
                redelivery_count,
                ack_set: ack_set.into_iter().map(i64::cast_unsigned).collect(),
                epoch: self.epoch,
            };
            self.permits_owed += i64::from(is_extra_chunk);
            self.unacked.insert(offset, count, &message.ack_set);
            if !message.ack_set.is_empty() && form.shows_settled {
                message.ack_set.clear();
                self.permits_owed += i64::from(count) - messages.cast_signed();
            }
            if let Some(turn) = &turn {
                turn.attach(&mut frame);
            }
            self.log.client.out.message(&message, frame);
        }
        let now_ms = self.log.client.pulsar.core.now_ms();
        self.announced.traffic.count(messages, delivery.payload.len() as u64, now_ms);
        if !self.is_persistent {
            self.accept(&delivery.deliver);
        }
        Ok(())
    }
}
