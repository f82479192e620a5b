//! Share groups: the group `s` on the topic `t`.

mod groups;
mod isolation;
pub(super) mod records;

use std::time::Duration;

use geminga_kafka_protocol::wire::Uuid;

use super::*;
use crate::harness::{Cluster, eventually};

const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;
const LEASE: &str = "share.record.lock.duration.ms";
const LIMIT: &str = "share.delivery.count.limit";
const EARLIEST: (&str, &str) = ("share.auto.offset.reset", "earliest");

/// A record as a member gets it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Got {
    partition: i32,
    offset: i64,
    value: String,
    count: i16,
}

fn counts(all: &[Got]) -> Vec<(&str, i16)> {
    all.iter().map(|got| (&*got.value, got.count)).collect()
}

fn beat(member: &str, member_epoch: i32) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest {
        group_id: "s".into(),
        member_id: member.into(),
        member_epoch,
        rack_id: None,
        subscribed_topic_names: Some(vec!["t".into()]),
    }
}

struct Member {
    wire: Wire,
    id: String,
    topic_id: Uuid,
    partitions: Vec<i32>,
    epoch: i32,
}

impl Member {
    async fn join(broker: &Broker, id: &str) -> Self {
        Self::join_by(Wire::to(broker).await, id, 0).await
    }

    async fn join_by(mut wire: Wire, id: &str, epoch: i32) -> Self {
        let answer = wire.ask(beat(id, epoch)).await;
        assert_eq!(answer.error_code, Code::NONE, "{answer:?}");
        let TopicPartitions { topic_id, partitions } =
            answer.assignment.0.expect("assigned").topic_partitions.remove(0);
        Self { wire, id: id.into(), topic_id, partitions, epoch: -1 }
    }

    fn fetching(&mut self, max_records: i32) -> ShareFetchRequest {
        self.epoch += 1;
        let named = |&partition_index| SharePartition { partition_index, ..Default::default() };
        let partitions = self.partitions.iter().filter(|_| self.epoch == 0).map(named).collect();
        ShareFetchRequest {
            group_id: Some("s".into()),
            member_id: Some(self.id.clone()),
            share_session_epoch: self.epoch,
            max_wait_ms: 100,
            max_records,
            topics: vec![ShareTopic { topic_id: self.topic_id, partitions }],
            ..Default::default()
        }
    }

    async fn fetch(&mut self, max_records: i32) -> Vec<ShareFetchedPartition> {
        let request = self.fetching(max_records);
        let answer = self.wire.ask(request).await;
        assert_eq!(answer.error_code, Code::NONE, "{answer:?}");
        answer.responses.into_iter().flat_map(|topic| topic.partitions).collect()
    }

    /// The next answer that has records.
    async fn some(&mut self, max_records: i32) -> Vec<Got> {
        let fetches = async {
            loop {
                let all: Vec<Got> = self.fetch(max_records).await.iter().flat_map(got).collect();
                if !all.is_empty() {
                    return all;
                }
            }
        };
        timeout(TIMEOUT, fetches).await.expect("records come")
    }

    async fn take(&mut self, count: usize) -> Vec<Got> {
        let mut all = Vec::new();
        while all.len() < count {
            all.extend(self.some((count - all.len()) as i32).await);
        }
        all
    }

    fn acknowledging(&mut self, records: &[Got], types: &[i8]) -> ShareAcknowledgeRequest {
        self.epoch += 1;
        let of = |(got, kind): (&Got, &i8)| SharePartition {
            partition_index: got.partition,
            acknowledgement_batches: vec![AcknowledgementBatch {
                first_offset: got.offset,
                last_offset: got.offset,
                acknowledge_types: vec![*kind],
            }],
        };
        let partitions = records.iter().zip(types.iter().cycle()).map(of).collect();
        ShareAcknowledgeRequest {
            group_id: Some("s".into()),
            member_id: Some(self.id.clone()),
            share_session_epoch: self.epoch,
            is_renew_ack: types.contains(&RENEW),
            topics: vec![ShareTopic { topic_id: self.topic_id, partitions }],
        }
    }

    /// The highest code of the answer. The types repeat.
    async fn acknowledge(&mut self, records: &[Got], types: &[i8]) -> Code {
        let request = self.acknowledging(records, types);
        let answer = self.wire.ask(request).await;
        let partitions = answer.responses.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|one| one.error_code).fold(answer.error_code, Code::max)
    }

    async fn leave(mut self) {
        let closing =
            ShareAcknowledgeRequest { share_session_epoch: -1, ..self.acknowledging(&[], &[]) };
        assert_eq!(self.wire.ask(closing).await.error_code, Code::NONE);
        assert_eq!(self.wire.ask(beat(&self.id, -1)).await.member_epoch, -1);
    }
}

/// The records of a partition's answer, which must be exactly the acquired ones.
fn got(fetched: &ShareFetchedPartition) -> Vec<Got> {
    let records =
        values(&FetchedPartition { records: fetched.records.clone(), ..Default::default() });
    let acquired: Vec<(i64, i16)> = fetched
        .acquired_records
        .iter()
        .flat_map(|one| {
            (one.first_offset..=one.last_offset).map(|offset| (offset, one.delivery_count))
        })
        .collect();
    assert!(records.iter().map(|one| one.0).eq(acquired.iter().map(|one| one.0)), "{fetched:?}");
    let partition = fetched.partition_index;
    let all = records.into_iter().zip(acquired);
    all.map(|((offset, value), (_, count))| Got { partition, offset, value, count }).collect()
}

impl Wire {
    async fn configure_share_group(&mut self, configs: &[(&str, &str)]) -> Code {
        let set = |(name, value): &(&str, &str)| ChangedConfig {
            name: (*name).into(),
            config_operation: 0,
            value: Some((*value).into()),
        };
        let configs = configs.iter().map(set).collect();
        let resources =
            vec![ChangedConfigs { resource_type: 32, resource_name: "s".into(), configs }];
        let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
        self.ask(request).await.responses[0].error_code
    }

    /// Start offset and lag of each partition.
    async fn share_offsets(&mut self) -> Vec<(i64, i64)> {
        let groups = vec![ShareOffsetsWanted { group_id: "s".into(), topics: None }];
        let group = self.ask(DescribeShareGroupOffsetsRequest { groups }).await.groups.remove(0);
        let partitions = group.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|one| (one.start_offset, one.lag)).collect()
    }

    async fn share_groups(&mut self) -> Vec<(String, String)> {
        let request =
            ListGroupsRequest { types_filter: vec!["Share".into()], ..Default::default() };
        let groups = self.ask(request).await.groups;
        groups.into_iter().map(|group| (group.group_id, group.group_state)).collect()
    }

    async fn start_share_group_at(&mut self, start_offset: i64) -> Code {
        let partitions = vec![ShareStart { partition_index: 0, start_offset }];
        let topics = vec![ShareStartsOfTopic { topic_name: "t".into(), partitions }];
        let answer = self.ask(AlterShareGroupOffsetsRequest { group_id: "s".into(), topics }).await;
        answer.responses.first().map_or(answer.error_code, |topic| topic.partitions[0].error_code)
    }

    async fn delete_share_offsets(&mut self) -> Code {
        let topics = vec![ShareTopicName { topic_name: "t".into() }];
        let answer =
            self.ask(DeleteShareGroupOffsetsRequest { group_id: "s".into(), topics }).await;
        answer.responses.first().map_or(answer.error_code, |topic| topic.error_code)
    }

    async fn delete_share_group(&mut self) -> Code {
        self.ask(DeleteGroupsRequest { groups_names: vec!["s".into()] }).await.results[0].error_code
    }
}

fn short_grace(config: &mut BrokerConfig) {
    listens(config);
    config.limits.consumer_grace = Duration::from_millis(100);
}

/// One partition with these records, which the group will read from the first.
async fn filled(records: &[&str], configs: &[(&str, &str)]) -> (Cluster, Wire) {
    let cluster = Cluster::start_with(short_grace).await;
    let mut wire = Wire::to(cluster.broker()).await;
    assert_eq!(wire.create("t", 1, &[]).await, Code::NONE);
    assert_eq!(wire.produce("t", 0, plain(records)).await.0, Code::NONE);
    assert_eq!(wire.configure_share_group(&[&[EARLIEST], configs].concat()).await, Code::NONE);
    (cluster, wire)
}

/// The dead letters, once everything is settled.
async fn letters(broker: &Broker) -> Vec<String> {
    let is_done =
        async || Wire::to(broker).await.share_offsets().await.iter().all(|one| one.1 == 0);
    eventually("the group has no lag", is_done).await;
    let fetched = Wire::to(broker).await.fetch("t~s~dlq", 0, 0).await;
    values(&fetched).into_iter().map(|(_, value)| value).collect()
}
