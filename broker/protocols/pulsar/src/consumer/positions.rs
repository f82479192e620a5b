//! Translates between message ids and offsets, where that needs the log.

use std::sync::Arc;

use geminga_core::Refusal;
use geminga_proto::v1::{
    Locate, Located, PayloadFormat, PeekRequest, PeekResponse, ReadFrom, SubscriptionStart,
    read_from::From as Place,
};

use super::unacked::first_left_out;
use crate::{
    client::Client,
    codec::pb,
    names::{means_next_batch, position_of},
    topics::Partition,
};

/// A partition, as one consumer or reader sees it.
pub(super) struct Log {
    pub client: Arc<Client>,
    pub partition: Partition,
    /// Empty for a reader.
    pub subscription: String,
    pub compacted: bool,
    /// The subscription had queue settings when the consumer opened it.
    pub had_queue_settings: bool,
    /// The libraries that acknowledge parts of batches on the subscription; none until that is needed.
    pub batch_index_clients: Option<u32>,
    /// The offset inside a batch to which the subscription had been reset when those libraries were read.
    pub batch_reset: Option<u64>,
    /// The offset at which a reader starts, if that is also the entry of the id that it has named.
    pub start_entry: Option<u64>,
}

pub(super) fn at(place: Place) -> ReadFrom {
    ReadFrom { from: Some(place) }
}

impl Log {
    /// The first message at or after a position; without one, the last message.
    async fn locate(&self, from: Option<ReadFrom>) -> Result<PeekResponse, Refusal> {
        let (last, subscription) = (from.is_none(), self.subscription.clone());
        let request = PeekRequest {
            topic: self.partition.name.topic.to_string(),
            segment: self.partition.segment.segment,
            from,
            stored_format: PayloadFormat::Pulsar.into(),
            locate: Some(Locate { last, compacted: self.compacted, subscription }),
            ..PeekRequest::default()
        };
        let session = self.client.session();
        self.client
            .retrying(|| self.client.services().subscriptions.peek(&session, request.clone()))
            .await
    }

    /// Whether the topic has the setting `exact_seeks`.
    pub(super) async fn has_exact_seeks(&self) -> Result<bool, Refusal> {
        let session = self.client.session();
        let topic = Box::pin(session.lookup(&self.partition.name.topic, 0)).await?;
        Ok(topic.kafka.exact_seeks)
    }

    /// The entry that contains this offset, and the end of the log.
    pub(super) async fn entry_around(
        &self,
        offset: u64,
    ) -> Result<(Option<Located>, u64), Refusal> {
        let found = self.locate(Some(at(Place::Offset(offset)))).await?;
        let contains = |entry: &Located| {
            (entry.base_offset..entry.base_offset + u64::from(entry.count)).contains(&offset)
        };
        Ok((found.located.filter(contains), found.next_offset))
    }

    /// Whether a reader at `from` gets no further message below `end`, not even from an open transaction.
    pub(super) async fn has_none_between(&self, from: u64, end: u64) -> Result<bool, Refusal> {
        if from >= end {
            return Ok(true);
        }
        let found = self.locate(Some(at(Place::Offset(from)))).await?;
        Ok(found.located.is_none() && found.stable_offset.is_some_and(|stable| stable >= end))
    }

    /// The position of a seek or a start: the id's entry, or see [`means_next_batch`]. The client drops what it does not want of that entry.
    pub(super) async fn position_of(&self, id: &pb::MessageId) -> Result<ReadFrom, Refusal> {
        let from = position_of(self.partition.ledger.cast_unsigned(), (id.ledger, id.entry));
        let Some(Place::Offset(offset)) = from.from else { return Ok(from) };
        Ok(at(match self.entry_around(offset).await? {
            (Some(entry), _) if entry.base_offset < offset && self.splits_batches() => {
                Place::Offset(offset)
            }
            (Some(entry), _) if entry.base_offset < offset => {
                let has_index =
                    id.batch_index.is_some_and(|index| index >= 0) || !id.ack_set.is_empty();
                let (core, topic) = (&self.client.pulsar.core, self.partition.segment.topic);
                Place::Offset(match means_next_batch(core, topic, &entry, (offset, has_index)) {
                    true => entry.base_offset + u64::from(entry.count),
                    false if self.subscription.is_empty() => offset,
                    false => entry.base_offset,
                })
            }
            (Some(entry), _) => {
                let skipped = first_left_out(&id.ack_set, entry.count).unwrap_or(0);
                Place::Offset(offset + u64::from(skipped))
            }
            (None, end) if offset > end => Place::At(SubscriptionStart::Latest.into()),
            (None, _) => Place::Offset(offset),
        }))
    }

    /// Whether a reader has started at the id of a message that was split off this batch. It gets the rest as single messages too,
    /// because clients compare ids with their start: Go's drops all lower entries.
    pub(super) fn starts_within(&self, base: u64, count: u32) -> bool {
        self.start_entry.is_some_and(|start| base < start && start < base + u64::from(count))
    }

    /// The position as it is now, so that a reader that reconnects to it misses nothing that is published meanwhile. A time
    /// means the publish time that consumers see.
    pub(super) async fn fixed(&self, from: ReadFrom) -> Result<ReadFrom, Refusal> {
        let is_latest = from == at(Place::At(SubscriptionStart::Latest.into()));
        if !is_latest && !matches!(from.from, Some(Place::TimeMs(_))) {
            return Ok(from);
        }
        let found = self.locate(Some(from)).await?;
        let end = found.stable_offset.unwrap_or(found.next_offset);
        Ok(at(Place::Offset(found.located.map_or(end, |entry| entry.base_offset))))
    }

    /// The id of the last message that the consumer can get, and its mark-delete position if it has settled everything below `next`.
    /// Clients compare the two to learn whether a message is available.
    pub(super) async fn last_ids(&self, next: u64) -> Result<[pb::MessageId; 2], Refusal> {
        let Some(mut last) = self.locate(None).await?.located else {
            return Ok([-1, -1].map(|entry| self.partition.id(entry)));
        };
        if self.starts_within(last.base_offset, last.count) {
            last.base_offset = last.offset;
        }
        let entry = last.base_offset.cast_signed();
        let batch_index = last.is_batch.then(|| (last.offset - last.base_offset) as i32);
        let settled = if next > last.offset { entry } else { next.cast_signed().min(entry) - 1 };
        Ok([pb::MessageId { batch_index, ..self.partition.id(entry) }, self.partition.id(settled)])
    }
}
