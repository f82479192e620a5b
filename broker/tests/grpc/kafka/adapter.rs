//! Kafka's adapter for the suite in `protocols`.

use std::collections::BTreeSet;

use geminga_proto::key_hash::kafka_segment;

use super::{across::edited, configs::retention_ms, front::front, *};
use crate::{
    harness::Cluster,
    protocols::{Adapter, Message, Refused, Segment, application::*},
};

/// The timestamp by which ListOffsets asks for the log start.
const EARLIEST: i64 = -2;

pub(crate) struct Kafka {
    wire: Wire,
    /// The consumer's next offset, by partition.
    positions: Vec<i64>,
}

fn check(code: Code) -> Result<(), Refused> {
    Err(match code {
        Code::NONE => return Ok(()),
        Code::SASL_AUTHENTICATION_FAILED => Refused::Unauthenticated,
        Code::TOPIC_AUTHORIZATION_FAILED => Refused::Denied,
        Code::MESSAGE_TOO_LARGE => Refused::TooLarge,
        Code::NOT_LEADER_OR_FOLLOWER
        | Code::NOT_ENOUGH_REPLICAS
        | Code::LEADER_NOT_AVAILABLE
        | Code::COORDINATOR_LOAD_IN_PROGRESS
        | Code::COORDINATOR_NOT_AVAILABLE
        | Code::NOT_COORDINATOR => Refused::Retriable,
        other => Refused::Other(format!("{other:?}")),
    })
}

impl Kafka {
    async fn ask<R: Request>(&mut self, request: R) -> Result<R::Response, Refused> {
        self.wire.send(&request).await;
        self.wire.receive::<R>().await.ok_or(Refused::Closed)
    }

    /// Sets or deletes one configuration of a topic.
    pub(crate) async fn alter(
        &mut self,
        topic: &str,
        name: &str,
        value: Option<&str>,
    ) -> Result<(), Refused> {
        let (config_operation, value) = (value.is_none().into(), value.map(Into::into));
        let configs = vec![ChangedConfig { name: name.into(), config_operation, value }];
        let resources =
            vec![ChangedConfigs { resource_type: 2, resource_name: topic.into(), configs }];
        let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
        check(self.ask(request).await?.responses[0].error_code)
    }

    pub(crate) async fn grow(&mut self, topic: &str, count: i32) -> Result<(), Refused> {
        let topics = vec![MorePartitions { name: topic.into(), count, assignments: None }];
        let request = CreatePartitionsRequest { topics, ..Default::default() };
        check(self.ask(request).await?.results[0].error_code)
    }

    /// On partition 0.
    pub(crate) async fn delete_records(&mut self, topic: &str, below: u64) -> Result<(), Refused> {
        let partitions =
            vec![DeleteRecordsPartition { partition_index: 0, offset: below.cast_signed() }];
        let topics = vec![DeleteRecordsTopic { name: topic.into(), partitions }];
        let answer = self.ask(DeleteRecordsRequest { topics, timeout_ms: 0 }).await?;
        check(answer.topics[0].partitions[0].error_code)
    }

    async fn partitions(&mut self, topic: &str) -> Result<u32, Refused> {
        let topics = Some(vec![MetadataTopic { name: Some(topic.into()), topic_id: 0 }]);
        let found =
            self.ask(MetadataRequest { topics, ..Default::default() }).await?.topics.remove(0);
        check(found.error_code).map(|()| found.partitions.len() as u32)
    }

    async fn log_start(&mut self, topic: &str, partition_index: i32) -> Result<i64, Refused> {
        let partitions = vec![ListOffsetsPartition {
            partition_index,
            timestamp: EARLIEST,
            ..Default::default()
        }];
        let topics = vec![ListOffsetsTopic { name: topic.into(), partitions }];
        let listed = self.ask(ListOffsetsRequest { topics, ..Default::default() }).await?;
        let found = &listed.topics[0].partitions[0];
        check(found.error_code).map(|()| found.offset)
    }

    /// Starts each at its committed offset, or else commits the log start.
    async fn assign_new_partitions(&mut self, of: &Subscription) -> Result<(), Refused> {
        for index in self.positions.len() as i32..self.partitions(of.topic).await?.cast_signed() {
            let (code, mut offset) = self.wire.committed(&of.name, of.topic, index).await;
            check(code)?;
            if offset < 0 {
                offset = self.log_start(of.topic, index).await?;
                check(self.wire.commit(&of.name, of.topic, index, offset).await)?;
            }
            self.positions.push(offset);
        }
        Ok(())
    }

    /// Begins a transaction on one partition; returns the producer's id and epoch.
    async fn begin(&mut self, id: &str, topic: &str, index: i32) -> Result<(i64, i16), Refused> {
        let (transactional_id, transaction_timeout_ms) = (Some(id.into()), LONG_MS.cast_signed());
        let init = InitProducerIdRequest {
            transactional_id,
            transaction_timeout_ms,
            ..Default::default()
        };
        let producer = self.ask(init).await?;
        check(producer.error_code)?;
        let add = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: id.into(),
            v3_and_below_producer_id: producer.producer_id,
            v3_and_below_producer_epoch: producer.producer_epoch,
            v3_and_below_topics: vec![AddedTopic { name: topic.into(), partitions: vec![index] }],
        };
        let added = self.ask(add).await?.results_by_topic_v3_and_below;
        check(added[0].results_by_partition[0].partition_error_code)?;
        Ok((producer.producer_id, producer.producer_epoch))
    }
}

/// The records that a `read_committed` consumer returns from this position on, which it advances.
fn committed_records(
    fetched: FetchedPartition,
    position: &mut i64,
) -> Result<Vec<Record>, Refused> {
    let mut aborted = fetched.aborted_transactions.unwrap_or_default();
    let (mut batches, mut aborting) = (Bytes::from(fetched.records.0.concat()), BTreeSet::new());
    let (from, mut all) = (*position, Vec::new());
    while !batches.is_empty() {
        let base_offset = i64::from_be_bytes(batches[..8].try_into().expect("8 bytes"));
        let last_delta = i32::from_be_bytes(batches[23..27].try_into().expect("4 bytes"));
        *position = base_offset + i64::from(last_delta) + 1;
        let records = RecordBatchDecoder::decode(&mut batches).expect("a batch").records;
        if records.is_empty() {
            return Err(Refused::Other(format!(
                "kafka-go cannot pass the empty batch at {base_offset}"
            )));
        }
        for record in records {
            let begun = aborted.extract_if(.., |one| one.first_offset <= record.offset);
            aborting.extend(begun.map(|one| one.producer_id));
            if record.control {
                aborting.remove(&record.producer_id);
            } else if record.offset >= from
                && !(record.transactional && aborting.contains(&record.producer_id))
            {
                all.push(record);
            }
        }
    }
    Ok(all)
}

/// Some deserializers know only the prefix. Others prefer the header, which stream processors copy to their output.
fn deserialized(record: &Record, raw: &str) -> String {
    match without_prefix(raw) {
        _ if record.headers.keys().any(|name| name.as_str() == SCHEMA_HEADER) => {
            undecodable("a header", raw)
        }
        Some(encoded) => decoded(encoded),
        None => undecodable("no prefix", raw),
    }
}

impl Adapter for Kafka {
    fn configure(config: &mut BrokerConfig) {
        front(config);
        config.kafka.message_bytes = config.limits.message_bytes_max;
    }

    async fn connect(broker: &Broker, token: Option<&str>) -> Result<Self, Refused> {
        let wire = Wire::to(broker).await;
        wire.0.set_nodelay(true).map_err(|_| Refused::Closed)?;
        let mut kafka = Self { wire, positions: Vec::new() };
        if let Some(token) = token {
            let handshake = SaslHandshakeRequest { mechanism: "PLAIN".into() };
            check(kafka.ask(handshake).await?.error_code)?;
            let auth_bytes = format!("\0app\0{token}").into();
            check(kafka.ask(SaslAuthenticateRequest { auth_bytes }).await?.error_code)?;
        }
        Ok(kafka)
    }

    async fn create_topic(&mut self, topic: &str) -> Result<(), Refused> {
        check(self.wire.create(topic, 1, &[]).await)
    }

    async fn send(&mut self, to: Segment, message: Message<'_>) -> Result<(), Refused> {
        let mut batch = plain(&[message.value]);
        if let Some(traceparent) = message.traceparent {
            batch = edited(batch, |_, record| {
                record.headers.insert("traceparent".into(), Some(traceparent.to_owned().into()));
            });
        }
        self.wire.send(&produce(to.topic, to.number.cast_signed(), batch)).await;
        Ok(())
    }

    async fn receipt(&mut self) -> Result<u64, Refused> {
        let response = self.wire.receive::<ProduceRequest>().await.ok_or(Refused::Closed)?;
        let partition = &response.responses[0].partition_responses[0];
        check(partition.error_code).map(|()| partition.base_offset.cast_unsigned())
    }

    async fn read(&mut self, from: Segment, offset: u64) -> Result<String, Refused> {
        let wanted = [(from.number.cast_signed(), offset.cast_signed())];
        let response = self.ask(fetch(from.topic, &wanted, 10_000)).await?;
        let partition = &response.responses[0].partitions[0];
        check(partition.error_code).map(|()| values(partition).remove(0).1)
    }
}

impl Application for Kafka {
    const DEFAULT_RETENTION_MS: u64 = WEEK_MS;
    const HAS_GROUPS: bool = true;
    const HAS_RETENTION_API: bool = true;

    async fn create_partitioned(
        &mut self,
        _: &Cluster,
        topic: &str,
        partitions: u32,
    ) -> Result<(), Refused> {
        check(self.wire.create(topic, partitions.cast_signed(), &[]).await)
    }

    async fn write(&mut self, topic: &str, sent: &Sent) -> Result<(), Refused> {
        let spread_by = sent.key.as_ref().unwrap_or(&sent.text).as_bytes();
        let index = kafka_segment(spread_by, self.partitions(topic).await?).cast_signed();
        let transactional_id =
            sent.commits.map(|_| format!("{topic} {:.40}", sent.text).replace(['/', ' '], "-"));
        let (producer_id, producer_epoch) = match &transactional_id {
            Some(id) => self.begin(id, topic, index).await?,
            None => (-1, -1),
        };
        let records = batch(sent.commits.map(|_| 0), &[&sent.value()], Compression::None);
        let records = edited(records, |_, record| {
            record.key = sent.key.clone().map(Into::into);
            record.transactional = sent.commits.is_some();
            (record.producer_id, record.producer_epoch) = (producer_id, producer_epoch);
        });
        let request = ProduceRequest {
            transactional_id: transactional_id.clone(),
            ..produce(topic, index, records)
        };
        self.wire.send(&request).await;
        self.receipt().await?;
        let (Some(transactional_id), Some(committed)) = (transactional_id, sent.commits) else {
            return Ok(());
        };
        let end = EndTxnRequest { transactional_id, producer_id, producer_epoch, committed };
        check(self.ask(end).await?.error_code)
    }

    async fn stall(&mut self, _: &Cluster, on: &Subscription) -> Result<(), Refused> {
        for offset in 0..3 {
            self.wire.send(&fetch(on.topic, &[(0, offset)], 10_000)).await;
        }
        Ok(())
    }

    async fn subscribe(&mut self, _: &Cluster, to: &Subscription) -> Result<(), Refused> {
        self.assign_new_partitions(to).await?;
        // A consumer fetches at once.
        self.wire.fetch(to.topic, 0, self.positions[0]).await;
        Ok(())
    }

    async fn receive(&mut self, from: &Subscription) -> Result<Vec<Seen>, Refused> {
        self.assign_new_partitions(from).await?;
        let wanted = Vec::from_iter((0..).zip(self.positions.iter().copied()));
        let request = FetchRequest {
            isolation_level: 1,
            ..fetch(from.topic, &wanted, POLL_MS.cast_signed())
        };
        let (answer, mut all) = (self.ask(request).await?, Vec::new());
        for fetched in answer.responses.into_iter().flat_map(|topic| topic.partitions) {
            let index = fetched.partition_index;
            if fetched.error_code == Code::OFFSET_OUT_OF_RANGE {
                self.positions[index as usize] = self.log_start(from.topic, index).await?;
                continue;
            }
            match check(fetched.error_code) {
                Err(Refused::Retriable) => continue,
                other => other?,
            }
            for record in committed_records(fetched, &mut self.positions[index as usize])? {
                let raw = text(record.value.as_deref().unwrap_or_default());
                let value = if from.is_typed { deserialized(&record, &raw) } else { raw };
                let key = record.key.as_deref().map(text);
                let (id, handle) = (record.offset.cast_unsigned(), Bytes::new());
                all.push(Seen { id, handle, partition: Some(index.cast_unsigned()), key, value });
            }
        }
        Ok(all)
    }

    async fn acknowledge(&mut self, from: &Subscription, seen: &Seen) -> Result<(), Refused> {
        let (index, next) = (seen.partition.unwrap_or(0).cast_signed(), seen.id.cast_signed() + 1);
        check(self.wire.commit(&from.name, from.topic, index, next).await)
    }

    async fn retention_ms(&mut self, _: &Cluster, topic: &str) -> Result<u64, Refused> {
        let shown: i64 = retention_ms(&mut self.wire, topic).await.parse().expect("a number");
        Ok(shown.cast_unsigned())
    }

    /// Deleting the configuration would not unset a policy that another API has set.
    async fn set_retention(
        &mut self,
        _: &Cluster,
        scope: &str,
        ms: Option<u64>,
    ) -> Result<(), Refused> {
        let ms = ms.filter(|_| scope.matches('/').count() == 2).ok_or(Refused::Unsupported)?;
        self.alter(scope, "retention.ms", Some(&ms.cast_signed().to_string())).await
    }
}
