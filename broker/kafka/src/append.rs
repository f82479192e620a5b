//! One batch of a Kafka producer goes into a segment that is here, as it came.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use geminga_kafka_protocol::Code;
use geminga_managed_ledger::{KafkaSequence, PublishBatch, PublishError, kafka::Batch};
use geminga_proto::{
    internal::v1::KafkaAppended,
    v1::{Codec, PayloadFormat, RecordIndex},
};
use tokio::time::timeout;

use super::{
    client::Client,
    configs::{self, Kept},
    failure::Failure,
    keys,
    records::{self, Checked},
};
use geminga_core::{
    catalog::Topic,
    errors::Refusal,
    limits::Pool,
    ownership::Segment,
    publish::{Admission, Overload},
    storage_errors,
};

/// The outcome of a batch that was handed over.
pub(super) type Appending = BoxFuture<'static, Result<KafkaAppended, Failure>>;

/// Refuses a batch for its size, before it is passed on or looked into.
pub(super) fn check_size(client: &Client, topic: &Topic, batch: &Bytes) -> Result<(), Failure> {
    let most = Kept::of(topic).batch_bytes_max(&client.shared().config);
    match batch.len() as u64 > most {
        true => Err(Failure::new(
            Code::MESSAGE_TOO_LARGE,
            format!("the batch has {} bytes, max.message.bytes is {most}", batch.len()),
        )),
        false => Ok(()),
    }
}

/// Returns once the batch has its place in the order, with the pause that the topic's rate asks of its producer. `follows`: an
/// earlier batch of that producer has no receipt.
pub(super) async fn hand_over(
    client: &Client,
    (topic, segment): (&Topic, Arc<Segment>),
    payload: Bytes,
    follows: bool,
) -> Result<(Appending, Duration), Failure> {
    let shared = Arc::clone(client.shared());
    shared.knows_kafka().await?;
    let configure = |payload, records| configs::admit(client, topic, payload, records);
    let Checked { payload, traceparent, has_key_out_of_range } =
        records::check(topic, segment.id().segment, payload, configure).await?;
    if has_key_out_of_range {
        Box::pin(keys::switch_or_refuse(client, topic)).await?;
    }
    let batch = Batch::of(&payload).map_err(Refusal::internal)?;
    let (count, bytes) = (batch.count(), payload.len() as u64);
    let KafkaSequence { producer, prev, lo, hi } =
        KafkaSequence::new(batch.producer(), count, follows);
    let slot = segment.producer_slot(Some(producer.clone()))?;
    // The request holds its connection's and its tenant's bytes on the broker that read it. A relayed batch counts here too, but
    // must not wait for the share: the requests that hold it may be waiting for that broker's.
    let relayed = Some(&client.connection).filter(|connection| connection.is_relayed());
    let share = relayed.and_then(|sender| sender.tenant().try_take(Pool::PublishBytes, bytes));
    let admission = Admission::new(count, bytes, 0);
    let reserved = admission.admit(&shared, &segment, None, Overload::Throttle).await?;
    let throttle = reserved.throttle;
    let (permit, publishing) = reserved.begin(&segment, &traceparent);
    let stored = segment.ledger().publish(PublishBatch {
        producer,
        stream_number: 0,
        prev,
        lo,
        hi,
        count,
        format: PayloadFormat::KafkaV2.into(),
        codec: Codec::Unspecified.into(),
        uncompressed_size: bytes as u32,
        index: RecordIndex::default(),
        payload,
        expected_offset: None,
        addressee: None,
        checkpoint: Bytes::new(),
        traceparent,
        trace: publishing.trace(),
        permit,
    });
    let (kept, deadline) =
        (Kept::of(topic).start_rule(segment.id().segment), shared.config.limits.unary_deadline);
    let has_append_time = Kept::of(topic).has_append_time();
    let outcome = async move {
        let late = |_| {
            Failure::new(
                Code::REQUEST_TIMED_OUT,
                "the batch was not stored in time; it may still be",
            )
        };
        let stored = timeout(deadline, stored).await.map_err(late);
        let stored = stored.and_then(|stored| stored.map_err(|error| refusal(&error)));
        drop((slot, share));
        publishing.finish(&shared.metrics, stored.as_ref().map_err(|failure| &failure.message));
        let stored = stored?;
        let append_time_ms = match has_append_time {
            true => configs::append_time_ms(&segment, &stored).await,
            false => None,
        };
        let at = stored.base_offset.ok_or_else(|| refusal(&PublishError::SequenceConflict))?;
        Ok(KafkaAppended {
            base_offset: at.0.cast_signed(),
            log_start: kept.start(&segment).cast_signed(),
            throttle_ms: throttle.as_millis() as u32,
            append_time_ms,
            ..KafkaAppended::default()
        })
    };
    Ok((outcome.boxed(), throttle))
}

fn refusal(error: &PublishError) -> Failure {
    match error {
        PublishError::OutOfSequence { .. } | PublishError::SequenceConflict => Failure::new(
            Code::OUT_OF_ORDER_SEQUENCE_NUMBER,
            "the batch does not follow the last one of its producer",
        ),
        PublishError::StaleStream => {
            Failure::new(Code::INVALID_PRODUCER_EPOCH, "the producer has a later epoch")
        }
        PublishError::UnknownProducer => Failure::new(
            Code::NOT_ENOUGH_REPLICAS,
            "the partition remembers as many producers as it may",
        ),
        other => storage_errors::of_publish(other).into(),
    }
}
