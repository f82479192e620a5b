//! A segment as a Kafka client reads it: from its log start on, through the compacted view where the topic says so, in Kafka's format.

use std::sync::Arc;

use geminga_kafka_protocol::Code;
use geminga_managed_ledger::{
    CompactedRead, CompactedReadError, ReadError, StoredBatch, TimestampSought,
    kafka::{Served, as_kafka, gap},
};
use geminga_metadata::keys;
use geminga_proto::{
    ids::Offset,
    storage::v1::ListValue,
    v1::{PayloadFormat, PeekRequest},
};

use super::{
    client::{Client, partition},
    configs::{Kept, StartRule},
    failure::Failure,
};
use geminga_core::{
    catalog::{Record, Topic},
    errors::Refusal,
    ownership::Segment,
    storage_errors,
};

pub(super) struct Log {
    pub(super) segment: Arc<Segment>,
    start: StartRule,
    compacts: bool,
}

/// A batch that was read, and its offsets.
pub(super) struct Read {
    pub(super) base: Offset,
    pub(super) end: Offset,
    pub(super) served: Served,
}

/// The topic of this name, if the client may read it.
pub(super) async fn readable(client: &Client, name: &str, highest: i32) -> Result<Topic, Failure> {
    let name = client.name_of(name)?;
    client.check(&PeekRequest { topic: name.to_string(), ..PeekRequest::default() })?;
    Ok(client.topic(&name, highest).await?)
}

impl Log {
    /// Of a partition that is to be here.
    pub(super) async fn open(client: &Client, topic: &Topic, index: i32) -> Result<Self, Failure> {
        Ok(Self::of(topic, client.here(partition(topic, index)?).await?))
    }

    pub(super) fn of(topic: &Topic, segment: Arc<Segment>) -> Self {
        let kept = Kept::of(topic);
        Self { start: kept.start_rule(segment.id().segment), compacts: kept.reads_view(), segment }
    }

    pub(super) fn start(&self) -> u64 {
        self.start.start(&self.segment)
    }

    /// The high watermark.
    pub(super) fn end(&self) -> u64 {
        self.segment.ledger().end().borrow().0
    }

    /// The first record with such a timestamp: its offset and its timestamp.
    pub(super) async fn find(
        &self,
        sought: TimestampSought,
    ) -> Result<Option<(u64, i64)>, Failure> {
        let found = self.segment.ledger().offset_of_timestamp(sought, self.compacts).await;
        let found = found.map_err(|error| storage_errors::of_read(&error))?;
        Ok(found.map(|(offset, time_ms)| (offset.0, time_ms)))
    }

    /// The offset, if it lies in the log. `OFFSET_OUT_OF_RANGE` resets a consumer's position, so ownership is confirmed before an
    /// offset is called too high: the client may have read further at the next owner.
    pub(super) async fn within(&self, client: &Client, offset: i64) -> Result<u64, Failure> {
        let (start, end) = (self.start(), self.end());
        if let Some(offset) =
            u64::try_from(offset).ok().filter(|offset| (start..=end).contains(offset))
        {
            return Ok(offset);
        }
        if offset > end.cast_signed() {
            let list = client
                .shared()
                .catalog
                .store()
                .get(&keys::segment_list(self.segment.id()))
                .await
                .map_err(Refusal::from)?
                .1;
            if list
                .map(|list| ListValue::decode_value(&list))
                .transpose()?
                .is_none_or(|list| list.epoch != self.segment.epoch().0)
            {
                return Err(Failure::new(
                    Code::NOT_LEADER_OR_FOLLOWER,
                    "the partition has another owner",
                ));
            }
        }
        Err(Failure::new(
            Code::OFFSET_OUT_OF_RANGE,
            format!("offset {offset} is not within {start} to {end}"),
        ))
    }

    /// Batches from the one that contains `from` on, which lies before the end: at least one, and about so many bytes.
    pub(super) async fn read(
        &self,
        client: &Client,
        from: u64,
        bytes_max: usize,
    ) -> Result<Vec<Read>, Failure> {
        let (ledger, from) = (self.segment.ledger(), Offset(from));
        let read = match self.compacts {
            true => ledger.read_compacted_as_stored(from, None, bytes_max, usize::MAX).await,
            false => ledger
                .read_as_stored(from, bytes_max, usize::MAX)
                .await
                .map(|batches| CompactedRead { batches, next: from })
                .map_err(Into::into),
        };
        let CompactedRead { batches, next } = match read {
            Ok(read) => read,
            Err(CompactedReadError::Read(ReadError::Lost { next })) => {
                CompactedRead { batches: Vec::new(), next }
            }
            Err(CompactedReadError::Read(ReadError::Trimmed { first })) => {
                return Err(Failure::new(
                    Code::OFFSET_OUT_OF_RANGE,
                    format!("the log begins at {first}"),
                ));
            }
            Err(CompactedReadError::Read(error)) => {
                return Err(storage_errors::of_read(&error).into());
            }
            Err(error @ CompactedReadError::Superseded) => {
                return Err(Failure::new(Code::NOT_LEADER_OR_FOLLOWER, error.to_string()));
            }
        };
        if batches.is_empty() && next > from {
            let offsets = (next.0 - from.0).min(i32::MAX as u64);
            return Ok(vec![Read { base: from, end: from.advance(offsets), served: gap(offsets) }]);
        }
        let (mut all, mut bytes) = (Vec::with_capacity(batches.len()), 0);
        // A native batch is larger once it is inflated.
        for stored in &batches {
            if !all.is_empty() && bytes >= bytes_max {
                break;
            }
            match self.serve(client, stored) {
                Ok(read) => {
                    bytes += read.served.bytes();
                    all.push(read);
                }
                Err(failure) if all.is_empty() => return Err(failure),
                Err(_) => break,
            }
        }
        Ok(all)
    }

    fn serve(&self, client: &Client, stored: &StoredBatch) -> Result<Read, Failure> {
        let (base, end) = (stored.base_offset, stored.end());
        client
            .shared()
            .metrics
            .kafka
            .conversions
            .inc_by((stored.header.format() == PayloadFormat::Native).into());
        let served = as_kafka(stored).map_err(|why| {
            let (topic, partition) = (self.segment.topic(), self.segment.id().segment);
            tracing::warn!(%topic, partition, %base, next = %end, %why, "a Kafka client cannot read a batch: seek behind it");
            Failure::new(Code::CORRUPT_MESSAGE, format!("the batch from {base} to {end} cannot be read: {why}"))
        })?;
        let count = served.batch().count();
        if stored.is_for(None) && u64::from(count) < stored.messages() {
            let (topic, partition) = (self.segment.topic(), self.segment.id().segment);
            tracing::warn!(%topic, partition, %base, next = %end, "a Kafka client skips messages that cannot be decoded");
        }
        drop(geminga_core::spans::deliver(&stored.header.traceparent, &self.segment, count));
        Ok(Read { base, end, served })
    }
}
