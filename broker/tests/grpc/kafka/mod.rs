//! Kafka's listener, request by request. What real clients see is in the conformance rows and `scripts/kafka`.

mod access;
mod acls;
mod across;
pub(crate) mod adapter;
mod bad_input;
mod chunks;
mod commits;
mod compaction;
pub(crate) mod configs;
mod conversions;
mod data;
pub(crate) mod denials;
mod epochs;
pub(crate) mod front;
pub(crate) mod groups;
mod keys;
mod late_requests;
mod limits;
mod listener;
pub(crate) mod mirrors;
mod outage;
mod provisioning;
mod replay;
mod retention;
mod schemas;
mod sessions;
mod share;
pub(crate) mod standby;
mod tables;
mod transactions;
mod uncommitted;
mod view;
mod zones;

use std::net::SocketAddr;

use bytes::{BufMut, Bytes, BytesMut};
use geminga_broker::{
    Broker, BrokerConfig,
    config::{KAFKA, ListenerConfig},
};
use geminga_kafka_protocol::{Code, Request, messages::*, wire::Records};
use kafka_protocol::records::{
    Compression, Record, RecordBatchDecoder, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use crate::harness::TIMEOUT;

fn listener() -> ListenerConfig {
    ListenerConfig::new(KAFKA, SocketAddr::from(([127, 0, 0, 1], 0)))
}

pub(crate) fn listens(config: &mut BrokerConfig) {
    config.set_listener(listener());
}

/// A connection that speaks the latest version of each kind.
pub(crate) struct Wire(TcpStream);

impl Wire {
    pub(crate) async fn to(broker: &Broker) -> Self {
        Self(
            TcpStream::connect(broker.kafka_address().expect("it listens"))
                .await
                .expect("connected"),
        )
    }

    async fn frame(&mut self, key: i16, version: i16, rest: &[u8]) {
        self.frame_of(None, key, version, rest).await;
    }

    async fn frame_of(&mut self, client_id: Option<&str>, key: i16, version: i16, rest: &[u8]) {
        let id_length = client_id.map_or(-1, |id| id.len() as i16);
        let (mut frame, client_id) = (BytesMut::new(), client_id.unwrap_or_default());
        frame.put_u32((10 + client_id.len() + rest.len()) as u32);
        [key, version, 0, 7, id_length].into_iter().for_each(|number| frame.put_i16(number));
        frame.put_slice(client_id.as_bytes());
        frame.put_slice(rest);
        let _or_closed = self.0.write_all(&frame).await;
    }

    /// An answer behind its correlation id; none once the connection has ended.
    async fn answer(&mut self) -> Option<Bytes> {
        let read = async {
            let mut frame = vec![0; self.0.read_u32().await.ok()? as usize];
            self.0.read_exact(&mut frame).await.ok()?;
            assert_eq!(frame[..4], [0, 0, 0, 7]);
            Some(Bytes::from(frame).slice(4..))
        };
        timeout(TIMEOUT, read).await.expect("an answer or an end")
    }

    /// Whether the latest version has tagged fields in its headers.
    fn has_tags<R: Request>() -> usize {
        usize::from(!matches!(R::KIND.name(), "SaslHandshake" | "OffsetDelete"))
    }

    pub(crate) async fn send<R: Request>(&mut self, request: &R) {
        self.send_in(*R::KIND.versions().end(), request).await;
    }

    async fn send_in<R: Request>(&mut self, version: i16, request: &R) {
        let body = R::KIND.encode(request, version).into_bytes();
        self.frame(R::KIND as i16, version, &[&[0][..Self::has_tags::<R>()], &body].concat()).await;
    }

    pub(crate) async fn receive<R: Request>(&mut self) -> Option<R::Response> {
        self.receive_in::<R>(*R::KIND.versions().end()).await
    }

    async fn receive_in<R: Request>(&mut self, version: i16) -> Option<R::Response> {
        let body = self.answer().await?.slice(Self::has_tags::<R>()..);
        Some(R::KIND.decode(body, version).expect("an answer of its kind"))
    }

    pub(crate) async fn ask<R: Request>(&mut self, request: R) -> R::Response {
        self.send(&request).await;
        self.receive::<R>().await.expect("it is answered")
    }

    pub(crate) async fn ask_as<R: Request>(&mut self, client_id: &str, request: R) -> R::Response {
        let version = *R::KIND.versions().end();
        let body = R::KIND.encode(&request, version).into_bytes();
        let rest = [&[0][..Self::has_tags::<R>()], &body].concat();
        self.frame_of(Some(client_id), R::KIND as i16, version, &rest).await;
        self.receive::<R>().await.expect("it is answered")
    }

    /// Asks in an earlier version that has the headers of the latest.
    async fn ask_in<R: Request>(&mut self, version: i16, request: R) -> R::Response {
        self.send_in(version, &request).await;
        self.receive_in::<R>(version).await.expect("it is answered")
    }

    async fn create(&mut self, name: &str, num_partitions: i32, configs: &[(&str, &str)]) -> Code {
        let configs = configs
            .iter()
            .map(|(name, value)| NamedValue { name: (*name).into(), value: Some((*value).into()) })
            .collect();
        let topics = vec![NewTopic {
            name: name.into(),
            num_partitions,
            replication_factor: 3,
            assignments: Vec::new(),
            configs,
        }];
        self.ask(CreateTopicsRequest { topics, ..Default::default() }).await.topics[0].error_code
    }

    async fn produced(&mut self) -> (Code, i64) {
        let answer = &self.receive::<ProduceRequest>().await.expect("answered").responses[0]
            .partition_responses[0];
        (answer.error_code, answer.base_offset)
    }

    pub(crate) async fn produce(&mut self, topic: &str, index: i32, batch: Bytes) -> (Code, i64) {
        self.send(&produce(topic, index, batch)).await;
        self.produced().await
    }

    pub(crate) async fn fetch(
        &mut self,
        topic: &str,
        partition: i32,
        offset: i64,
    ) -> FetchedPartition {
        self.ask(fetch(topic, &[(partition, offset)], 0))
            .await
            .responses
            .remove(0)
            .partitions
            .remove(0)
    }

    pub(crate) async fn commit(
        &mut self,
        group: &str,
        topic: &str,
        partition_index: i32,
        committed_offset: i64,
    ) -> Code {
        let partitions =
            vec![CommitPartition { partition_index, committed_offset, ..Default::default() }];
        let topics = vec![CommitTopic { name: topic.into(), partitions }];
        let request = OffsetCommitRequest {
            group_id: group.into(),
            generation_id_or_member_epoch: -1,
            topics,
            ..Default::default()
        };
        self.ask(request).await.topics[0].partitions[0].error_code
    }

    pub(crate) async fn committed(&mut self, group: &str, topic: &str, index: i32) -> (Code, i64) {
        let topics =
            Some(vec![TopicIndexes { name: topic.into(), partition_indexes: vec![index] }]);
        let groups =
            vec![OffsetFetchGroup { group_id: group.into(), topics, ..Default::default() }];
        let group =
            self.ask(OffsetFetchRequest { groups, ..Default::default() }).await.groups.remove(0);
        (group.error_code, group.topics[0].partitions[0].committed_offset)
    }
}

fn produce(topic: &str, index: i32, batch: Bytes) -> ProduceRequest {
    let partition_data = vec![ProducePartition { index, records: Records::of(batch) }];
    ProduceRequest {
        acks: -1,
        topic_data: vec![ProduceTopic { name: topic.into(), partition_data }],
        ..Default::default()
    }
}

pub(crate) fn fetch(topic: &str, from: &[(i32, i64)], max_wait_ms: i32) -> FetchRequest {
    let wanted = |&(partition, fetch_offset): &(i32, i64)| FetchPartition {
        partition,
        fetch_offset,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    };
    let topics =
        vec![FetchTopic { topic: topic.into(), partitions: from.iter().map(wanted).collect() }];
    FetchRequest { max_wait_ms, min_bytes: 1, max_bytes: 8 << 20, topics, ..Default::default() }
}

/// A batch by another implementation, without keys; with a sequence, of producer 5.
fn batch(sequence: Option<i32>, values: &[&str], compression: Compression) -> Bytes {
    let records = values.iter().zip(0..).map(|(value, n)| Record {
        transactional: false,
        control: false,
        delete_horizon: false,
        partition_leader_epoch: -1,
        producer_id: sequence.map_or(-1, |_| 5),
        producer_epoch: sequence.map_or(-1, |_| 0),
        timestamp_type: TimestampType::Creation,
        offset: n.into(),
        sequence: sequence.unwrap_or(-1) + n,
        timestamp: 1_000 + i64::from(n),
        key: None,
        value: Some(Bytes::copy_from_slice(value.as_bytes())),
        headers: Default::default(),
    });
    let mut bytes = BytesMut::new();
    RecordBatchEncoder::encode(
        &mut bytes,
        &records.collect::<Vec<_>>(),
        &RecordEncodeOptions { version: 2, compression },
    )
    .expect("encoded");
    bytes.freeze()
}

pub(crate) fn plain(values: &[&str]) -> Bytes {
    batch(None, values, Compression::None)
}

/// Offsets and values, as that implementation reads them.
pub(crate) fn values(fetched: &FetchedPartition) -> Vec<(i64, String)> {
    let sets = RecordBatchDecoder::decode_all(&mut Bytes::from(fetched.records.0.concat()))
        .expect("batches");
    let text =
        |value: Option<Bytes>| String::from_utf8_lossy(&value.unwrap_or_default()).into_owned();
    sets.into_iter()
        .flat_map(|set| set.records)
        .map(|record| (record.offset, text(record.value)))
        .collect()
}
