//! A client's connection to whichever broker runs. It speaks the latest version of each request, and may break before an answer.

use std::{sync::Arc, time::Duration};

use bytes::{BufMut, Bytes};
use geminga_kafka_protocol::{Code, Request, messages::*};
use geminga_runtime::random::Random;
use kafka_protocol::records::RecordBatchDecoder;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream},
    time::timeout,
};

use super::{
    Scene, TOPIC,
    events::{KafkaEvent, Place},
};
use crate::harness::{coverage::Seen, history::EventNumber};

/// As `request.timeout.ms`.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Every client sends a request again after these.
pub(crate) const RETRIABLE: [Code; 7] = [
    Code::LEADER_NOT_AVAILABLE,
    Code::NOT_LEADER_OR_FOLLOWER,
    Code::REQUEST_TIMED_OUT,
    Code::NOT_ENOUGH_REPLICAS,
    Code::COORDINATOR_LOAD_IN_PROGRESS,
    Code::COORDINATOR_NOT_AVAILABLE,
    Code::NOT_COORDINATOR,
];
/// A commit with one of these is not from a current member, and is not stored.
const OUTDATED: [Code; 5] = [
    Code::ILLEGAL_GENERATION,
    Code::UNKNOWN_MEMBER_ID,
    Code::REBALANCE_IN_PROGRESS,
    Code::STALE_MEMBER_EPOCH,
    Code::FENCED_MEMBER_EPOCH,
];

pub(super) struct Link {
    pub(super) scene: Arc<Scene>,
    pub(super) random: Random,
    /// The client's number, and its turn.
    pub(super) slot: u64,
    stream: Option<DuplexStream>,
}

impl Link {
    pub(super) fn new(scene: &Arc<Scene>, slot: u64, random: Random) -> Self {
        Self { scene: Arc::clone(scene), random, slot, stream: None }
    }

    /// Waits for the client's first turn after this time.
    pub(super) async fn pause(&self, ms: u64) {
        self.scene.turn(self.slot, ms).await;
    }

    /// Sends the requests at once. Returns the answers that came before the connection broke.
    pub(super) async fn ask_all<R: Request>(&mut self, requests: &[R]) -> Vec<R::Response> {
        self.pause(0).await;
        let mut answers = Vec::new();
        let Some(mut stream) = self.stream.take().or_else(|| self.scene.connect()) else {
            return answers;
        };
        let breaks = !self.scene.is_calm() && self.random.chance(self.scene.plan.breaks);
        let awaited = if breaks { self.random.below(requests.len() as u64) } else { u64::MAX };
        let exchange = async {
            for request in requests {
                send(&mut stream, request).await?;
            }
            for _ in (0..awaited).take(requests.len()) {
                answers.push(receive::<R>(&mut stream).await?);
            }
            Some(())
        };
        let is_whole = matches!(timeout(REQUEST_TIMEOUT, exchange).await, Ok(Some(())));
        self.stream = (is_whole && !breaks).then_some(stream);
        self.pause(0).await; // answers to several clients come at once, in an order that no seed decides
        answers
    }

    pub(super) async fn ask<R: Request>(&mut self, request: R) -> Option<R::Response> {
        self.ask_all(&[request]).await.pop()
    }

    /// Whether the code is a success. The run fails at one that an application would get as an exception.
    pub(super) fn is_ok(&self, request: &str, code: Code) -> bool {
        if code != Code::NONE && !RETRIABLE.contains(&code) {
            let what = format!("client {} gets {} for {request}", self.slot, code.name());
            self.scene.history.fail("error", what);
        }
        code == Code::NONE
    }

    /// Fetches once, and returns the next position. Below the log's start that is the start, as with `auto.offset.reset=earliest`.
    pub(super) async fn fetch(
        &mut self,
        partition: i32,
        from: i64,
        by_member: bool,
    ) -> Option<i64> {
        let partition_max_bytes = if by_member { 600 } else { 1 << 20 };
        let wanted = FetchPartition {
            partition,
            fetch_offset: from,
            partition_max_bytes,
            ..Default::default()
        };
        let topics = vec![FetchTopic { topic: TOPIC.into(), partitions: vec![wanted] }];
        let request = FetchRequest { max_bytes: 1 << 20, topics, ..Default::default() };
        let fetched = self.ask(request).await?.responses.pop()?.partitions.pop()?;
        if fetched.error_code == Code::OFFSET_OUT_OF_RANGE {
            let start = self.list_offset(partition, EARLIEST).await?;
            if start <= from {
                let what = format!("offset {from} is out of range, and the log starts at {start}");
                self.scene.history.fail("error", what);
            }
            self.scene.history.saw_if(by_member, Seen::KafkaOutOfRange);
            return Some(start);
        }
        self.is_ok("Fetch", fetched.error_code).then_some(())?;
        let batches = RecordBatchDecoder::decode_all(&mut Bytes::from(fetched.records.0.concat()));
        let mut next = from;
        for found in batches.expect("whole batches").into_iter().flat_map(|batch| batch.records) {
            if found.offset >= from {
                let value = found.value.unwrap_or_default()[..].try_into();
                let (offset, record) = (found.offset, u64::from_be_bytes(value.expect("a number")));
                self.scene.record(KafkaEvent::Fetched { partition, offset, record, by_member });
                next = offset + 1;
            }
        }
        Some(next)
    }

    /// The offset for [`EARLIEST`] or [`LATEST`].
    pub(super) async fn list_offset(
        &mut self,
        partition_index: i32,
        timestamp: i64,
    ) -> Option<i64> {
        let wanted = ListOffsetsPartition { partition_index, timestamp, ..Default::default() };
        let topics = vec![ListOffsetsTopic { name: TOPIC.into(), partitions: vec![wanted] }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        let listed = self.ask(request).await?.topics.pop()?.partitions.pop()?;
        self.is_ok("ListOffsets", listed.error_code).then_some(listed.offset)
    }

    /// Commits under a member's id and generation. Returns whether the commit is stored; none if that is not known.
    pub(super) async fn commit(
        &mut self,
        (member_id, generation): (&str, i32),
        place: Place,
        offset: i64,
        tenure: EventNumber,
    ) -> Option<bool> {
        let commit = self.scene.record(KafkaEvent::Committing { place, offset, tenure });
        let partitions = vec![CommitPartition {
            partition_index: place.1,
            committed_offset: offset,
            committed_metadata: Some(commit.to_string().into()),
            ..Default::default()
        }];
        let request = OffsetCommitRequest {
            group_id: place.0.into(),
            generation_id_or_member_epoch: generation,
            member_id: member_id.into(),
            topics: vec![CommitTopic { name: TOPIC.into(), partitions }],
            ..Default::default()
        };
        let code = self.ask(request).await?.topics.pop()?.partitions.pop()?.error_code;
        let is_stored = !self.scene.history.saw_if(OUTDATED.contains(&code), Seen::KafkaFenced);
        (!is_stored || self.is_ok("OffsetCommit", code)).then_some(())?;
        self.scene.record(KafkaEvent::Answered { commit, is_stored });
        Some(is_stored)
    }

    /// The committed offset, or -1.
    pub(super) async fn committed(&mut self, place: Place) -> Option<i64> {
        let asked = self.scene.record(KafkaEvent::Asking);
        let topics = vec![TopicIndexes { name: TOPIC.into(), partition_indexes: vec![place.1] }];
        let (group_id, topics) = (place.0.into(), Some(topics));
        let groups = vec![OffsetFetchGroup { group_id, topics, ..Default::default() }];
        let request = OffsetFetchRequest { groups, ..Default::default() };
        let mut group = self.ask(request).await?.groups.pop()?;
        self.is_ok("OffsetFetch", group.error_code).then_some(())?;
        let found = group.topics.pop()?.partitions.pop()?;
        self.is_ok("OffsetFetch", found.error_code).then_some(())?;
        let (offset, commit) =
            (found.committed_offset, found.metadata.and_then(|n| n.parse().ok()));
        self.scene.record(KafkaEvent::ReadBack { place, asked, offset, commit });
        Some(offset)
    }
}

/// Sends a request in its latest version. None if the connection broke.
pub(crate) async fn send<R: Request>(stream: &mut DuplexStream, request: &R) -> Option<()> {
    send_in(stream, request, *R::KIND.versions().end()).await
}

/// Sends a request in a version that has tagged fields.
pub(crate) async fn send_in<R: Request>(
    stream: &mut DuplexStream,
    request: &R,
    version: i16,
) -> Option<()> {
    let body = R::KIND.encode(request, version).into_bytes();
    let mut frame = (11 + body.len() as u32).to_be_bytes().to_vec();
    // Key, version, correlation id, no client id, no tagged fields.
    [R::KIND as i16, version, 0, 0, -1].into_iter().for_each(|n| frame.put_i16(n));
    frame.put_u8(0);
    frame.put(body);
    stream.write_all(&frame).await.ok()
}

/// The answer to the oldest request of [`send`] that has none yet.
pub(crate) async fn receive<R: Request>(stream: &mut DuplexStream) -> Option<R::Response> {
    receive_in::<R>(stream, *R::KIND.versions().end()).await
}

pub(crate) async fn receive_in<R: Request>(
    stream: &mut DuplexStream,
    version: i16,
) -> Option<R::Response> {
    let mut frame = vec![0; stream.read_u32().await.ok()? as usize];
    stream.read_exact(&mut frame).await.ok()?;
    let answer = R::KIND.decode(Bytes::from(frame).slice(5..), version);
    Some(answer.expect("an answer of its kind"))
}

const EARLIEST: i64 = -2;
pub(crate) const LATEST: i64 = -1;
