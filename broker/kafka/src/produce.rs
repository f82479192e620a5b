//! Produce. A connection's batches are handed over in order, locally or to their owners, and their receipts are awaited later.

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{
    FutureExt,
    future::{BoxFuture, ready},
};
use geminga_kafka_protocol::{
    Code,
    messages::{
        ProducePartition, ProduceRequest, ProduceResponse, ProducedPartition, ProducedTopic,
        RecordError,
    },
};
use geminga_proto::KAFKA_APPLICATIONS_SINCE;
use geminga_records::kafka::Batch;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use super::{
    append::{self, Appending},
    client::Client,
    configs::Kept,
    failure::Failure,
    in_turns, records, relay,
    transactions::Added,
};
use geminga_core::{Activity, BatchRelay, Holder, Publisher, RelayedBatch, Routed, config::KAFKA};

/// Older versions carry older formats of batches.
const VERSION_MIN: i16 = 3;
/// The first version whose clients know TRANSACTION_ABORTABLE, and the first that adds its partitions to their transaction.
const ABORTABLE_SINCE: i16 = 11;
const ADDS_SINCE: i16 = 12;
/// Partitions of which a connection remembers a batch without a receipt.
const UNANSWERED_MAX: usize = 10_000;
/// The time for which such a batch is remembered: its producer may have stored it through another connection, and the segment may
/// have forgotten the producer since.
const UNANSWERED_KEPT: Duration = Duration::from_secs(300);
/// A batch that is less than half of its request is copied: in the caches it would keep all of that alive.
const SHARED_PARTS: usize = 2;

/// For this long after a throttle, a connection that relays has one request in flight: it learns of the next throttle only by the answer.
const THROTTLE_REMEMBERED: Duration = Duration::from_secs(1);

/// A producer's id, epoch and sequence.
type Numbers = (u64, u16, u32);
type Unanswered = BTreeMap<(String, i32), (Numbers, Instant)>;

/// A connection's state for producing.
#[derive(Default)]
pub(super) struct Producing {
    /// By topic and partition, the oldest batch of an idempotent producer that has no receipt. A segment takes any sequence from a
    /// producer that it does not know, but not one that would overtake this.
    unanswered: Arc<Mutex<Unanswered>>,
    /// The end of the latest throttle.
    throttled_until: Arc<Mutex<Option<Instant>>>,
    relay: BatchRelay,
    added: Added,
}

impl Producing {
    /// Hands all batches over. The future has the answer, if one is wanted.
    pub(super) async fn begin(
        &mut self,
        client: &Client,
        request: ProduceRequest,
        (version, bytes): (i16, usize),
    ) -> BoxFuture<'static, io::Result<Option<ProduceResponse>>> {
        let (refused, wants_answer) = (check(&request, version), request.acks != 0);
        let mut topics = Vec::with_capacity(request.topic_data.len());
        let transactional_id = request.transactional_id.as_deref();
        let adds_to = transactional_id.filter(|_| version >= ADDS_SINCE && refused.is_ok());
        let not_added = match adds_to {
            Some(id) => Box::pin(self.added.add(client, id, &request.topic_data)).await.err(),
            None => None,
        };
        let added = adds_to.map(|_| self.added.clone());
        for data in request.topic_data {
            let highest = data.partition_data.iter().map(|data| data.index).max().unwrap_or(0);
            let topic = match &refused {
                Ok(()) => publisher(client, &data.name, highest).await,
                Err(failure) => Err(failure.clone()),
            };
            let mut joins = match (&topic, transactional_id, &not_added) {
                (_, _, Some(failure)) => vec![Err(failure.clone()); data.partition_data.len()],
                (Ok(topic), Some(id), None) if data.partition_data.len() > 1 => {
                    Box::pin(join_all(client, topic, id, &data.partition_data)).await
                }
                _ => Vec::new(),
            }
            .into_iter();
            let mut partitions = Vec::with_capacity(data.partition_data.len());
            for ProducePartition { index, mut records } in data.partition_data {
                let batch = records.0.pop().unwrap_or_default();
                let batch = if batch.len() * SHARED_PARTS < bytes {
                    Bytes::copy_from_slice(&batch)
                } else {
                    batch
                };
                let follows = topic.as_ref().is_ok_and(|_| self.note(&data.name, index, &batch));
                let appending = match (&topic, joins.next()) {
                    (Ok(_), Some(Err(failure))) => Err(failure),
                    (Ok(topic), _) => {
                        self.send(client, (topic, index), batch, (follows, transactional_id)).await
                    }
                    (Err(failure), _) => Err(failure.clone()),
                };
                partitions
                    .push((index, appending.unwrap_or_else(|failure| ready(Err(failure)).boxed())));
            }
            topics.push((data.name, partitions));
        }
        let (client, unanswered) = (client.clone(), Arc::clone(&self.unanswered));
        let relayed_throttle = (!self.relay.is_empty()).then(|| Arc::clone(&self.throttled_until));
        let answer = async move {
            let (mut response, mut has_failed) = (ProduceResponse::default(), false);
            for (name, partitions) in topics {
                let mut produced = ProducedTopic {
                    name,
                    partition_responses: Vec::with_capacity(partitions.len()),
                };
                for (index, appending) in partitions {
                    let mut answer = ProducedPartition {
                        index,
                        base_offset: -1,
                        ..ProducedPartition::default()
                    };
                    match appending.await {
                        Ok(stored) => {
                            (answer.base_offset, answer.log_start_offset) =
                                (stored.base_offset, stored.log_start);
                            answer.log_append_time_ms = stored.append_time_ms.unwrap_or(-1);
                            response.throttle_time_ms =
                                response.throttle_time_ms.max(stored.throttle_ms.cast_signed());
                            unanswered.lock().remove(&(produced.name.clone(), index));
                        }
                        Err(mut failure) => {
                            if failure.code == Code::INVALID_TXN_STATE {
                                failure.code = outside_transaction(version, added.as_ref());
                            }
                            let named = |&batch_index| RecordError {
                                batch_index,
                                batch_index_error_message: None,
                            };
                            answer.record_errors = failure.records.iter().map(named).collect();
                            ((answer.error_code, answer.error_message), has_failed) =
                                (client.tell(failure), true)
                        }
                    }
                    produced.partition_responses.push(answer);
                }
                response.responses.push(produced);
            }
            if let Some(until) = relayed_throttle {
                throttle(&until, Duration::from_millis(response.throttle_time_ms as u64));
            }
            // Closing the connection is the only way to make a client that wants no response look up the owner again.
            if has_failed && !wants_answer {
                return Err(io::Error::other("a batch with acks=0 was not stored"));
            }
            Ok(wants_answer.then_some(response))
        };
        answer.boxed()
    }

    /// Waits before the connection's next request is read: until a throttle ends, as Kafka mutes a channel, and for the responses
    /// in flight while the tenant has more than its fair share in the bookies' queues (S8).
    pub(super) async fn pause(&self, client: &Client, is_produce: bool) {
        let until = || *self.throttled_until.lock();
        let is_throttled_elsewhere = !self.relay.is_empty()
            && until().is_some_and(|until| Instant::now() < until + THROTTLE_REMEMBERED);
        if is_produce && (is_throttled_elsewhere || client.session.exceeds_fair_share()) {
            client.session.until_idle().await;
        }
        if let Some(until) = until().filter(|until| *until > Instant::now()) {
            sleep_until(until).await;
        }
    }

    /// Batches that are relayed from now on use the client's new credentials.
    pub(super) fn close_relay(&mut self) {
        self.relay = BatchRelay::default();
    }

    /// Notes a batch as without a receipt, and says whether an earlier one of its producer is.
    fn note(&self, topic: &str, index: i32, batch: &Bytes) -> bool {
        let Some(numbers @ (id, epoch, _)) = Batch::of(batch).ok().and_then(Batch::producer) else {
            return false;
        };
        let mut unanswered = self.unanswered.lock();
        if unanswered.len() >= UNANSWERED_MAX {
            unanswered.pop_first();
        }
        let now = Instant::now();
        let (oldest, since) = unanswered.entry((topic.to_owned(), index)).or_insert((numbers, now));
        if (oldest.0, oldest.1) != (id, epoch) || now - *since > UNANSWERED_KEPT {
            (*oldest, *since) = (numbers, now);
        }
        *oldest != numbers
    }

    async fn send(
        &mut self,
        client: &Client,
        (publisher, index): (&Publisher<'_>, i32),
        batch: Bytes,
        (follows, transactional_id): (bool, Option<&str>),
    ) -> Result<Appending, Failure> {
        let (topic, segment) = (publisher.topic(), index.cast_unsigned());
        let kept = Kept::of(topic);
        append::check_size(client, kept, &batch)?;
        let holder = append::holder_of(&client.namespace, transactional_id, &batch)?;
        let messages = Batch::of(&batch).map_or(0, Batch::count).into();
        client.session.note_activity(Activity::producer(&topic.name), messages, batch.len() as u64);
        match publisher.producer(KAFKA, segment).await? {
            Routed::Local(producer) => {
                let (appending, pause) =
                    append::send(client, (topic, producer), batch, (follows, holder)).await?;
                throttle(&self.throttled_until, pause);
                Ok(appending)
            }
            Routed::Remote(owner) => {
                // An older owner does not check the records of a relayed batch.
                if client.kafka.core.feature_level() < KAFKA_APPLICATIONS_SINCE {
                    let checked = Box::pin(records::check(publisher.rule_check(segment), &batch));
                    checked.await?.rules.verdict().map_err(append::not_sent)?;
                }
                let Holder { namespace, transactional_id, .. } = holder.unwrap_or_default();
                let topic = topic.name.to_string();
                let batch =
                    RelayedBatch { topic, segment, batch, follows, transactional_id, namespace };
                let relaying = Box::pin(self.relay.send(&client.session, owner, batch)).await?;
                Ok(async move { relay::outcome(relaying.receipt().await?) }.boxed())
            }
        }
    }
}

/// Lets the partitions that this broker owns join the transaction at the same time. Batches are sent one by one, and each would
/// wait for its own round trip to the coordinator.
async fn join_all(
    client: &Client,
    publisher: &Publisher<'_>,
    transactional_id: &str,
    partitions: &[ProducePartition],
) -> Vec<Result<(), Failure>> {
    let joins = partitions.iter().map(|ProducePartition { index, records }| async move {
        let batch = records.0.last().cloned().unwrap_or_default();
        if let Some(holder) = append::holder_of(&client.namespace, Some(transactional_id), &batch)?
            && let Routed::Local(producer) =
                publisher.producer(KAFKA, index.cast_unsigned()).await?
        {
            producer.join(&holder).await?;
        }
        Ok(())
    });
    in_turns(joins.collect()).await
}

/// The code for a batch whose partition is in no open transaction. A request that adds its partitions is worth repeating: the last
/// transaction may have ended without raising the epoch.
fn outside_transaction(version: i16, added: Option<&Added>) -> Code {
    match added {
        Some(added) => {
            added.forget();
            Code::NOT_ENOUGH_REPLICAS
        }
        None if version >= ABORTABLE_SINCE => Code::TRANSACTION_ABORTABLE,
        None => Code::INVALID_TXN_STATE,
    }
}

fn throttle(until: &Mutex<Option<Instant>>, pause: Duration) {
    if !pause.is_zero() {
        let mut until = until.lock();
        *until = until.max(Some(Instant::now() + pause));
    }
}

fn check(request: &ProduceRequest, version: i16) -> Result<(), Failure> {
    if version < VERSION_MIN {
        Err(Failure::new(Code::UNSUPPORTED_VERSION, "Produce is supported from version 3 on"))
    } else if !(-1..=1).contains(&request.acks) {
        Err(Failure::new(Code::INVALID_REQUIRED_ACKS, "acks must be 0, 1 or all"))
    } else {
        Ok(())
    }
}

async fn publisher<'a>(
    client: &'a Client,
    name: &str,
    highest: i32,
) -> Result<Publisher<'a>, Failure> {
    Ok(client.session.publisher(&client.name_of(name)?, highest.max(0).cast_unsigned()).await?)
}
