//! Reads the partitions of other owners: behind one address, as their follower, and for diskless topics. An owner is asked only for partitions that are due,
//! and answers at once. The waiting is done here, on the ends that it reports.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::future::BoxFuture;
use geminga_core::{ActivityName, LogEnds, RESOLVE_MAX, ReportedEnds};
use geminga_kafka_protocol::{
    Code, RequestHeader,
    messages::{FetchPartition, FetchRequest, FetchTopic, FetchedPartition},
};
use geminga_proto::ids::{SegmentId, TopicId};
use geminga_publish::OmittedRun;
use geminga_records::kafka::Batch;
use geminga_runtime::budget::Permit;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::{
    Fetch, Key, PLACING_MAX, PartitionAnswer, READ_MAX, READ_UNCOMMITTED,
    format::{KafkaFormat, SharedBuffer, pieces},
    late,
};
use crate::{client::Client, failure::Failure, in_turns, relay};

/// The shortest pause after an owner has held records back, as for the delivery rate.
const HELD_BACK_MIN: Duration = Duration::from_millis(20);

/// The place from which this broker takes the batches that an owner has chosen.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum BatchSource {
    #[default]
    Owner,
    /// As a follower (RD7). After a failure the client returns to the owner.
    Bookies,
    /// For a diskless topic, whose entries lead to staging objects (DL6). After a failure the client stays in its zone.
    BookiesOrOwner,
}

/// With the owner's address.
type OwnerRoute = (String, BatchSource);

pub(super) struct RemotePart {
    pub(super) id: SegmentId,
    pub(super) owner: OwnerRoute,
    pub(super) ends: ReportedEnds,
}

struct OwnerAnswer {
    /// In the order of the request, with the number of their messages.
    partitions: Vec<Result<(FetchedPartition, u64), Failure>>,
    pause: Duration,
    held: Option<Permit>,
}

impl Fetch<'_> {
    pub(super) fn owner_count(&self) -> usize {
        self.unasked.values().map(|part| &part.owner).collect::<BTreeSet<_>>().len()
    }

    /// Beyond `deadline` it waits only for owners that send heartbeats: theirs may be a slow read, which a retry would not speed up.
    pub(super) async fn ask_owners(&mut self, deadline: Instant) {
        if !self.is_due && self.wait_for_more().is_some() {
            return;
        }
        let mut by_owner = BTreeMap::<OwnerRoute, Vec<(Key, RemotePart)>>::new();
        for (key, mut part) in std::mem::take(&mut self.unasked) {
            if self.client.session.uses_references(part.id.topic) {
                part.owner.1 = BatchSource::BookiesOrOwner;
            }
            by_owner.entry(std::mem::take(&mut part.owner)).or_default().push((key, part));
        }
        let free = self.client.kafka.services.groups.delivery_bytes_free() as usize;
        let share = self.bytes_max().saturating_sub(self.bytes).min(free) / by_owner.len().max(1);
        let mut asked = Vec::new();
        for (owner, parts) in &mut by_owner {
            parts.sort_by_cached_key(|(key, _)| self.state.partitions.get(key).map(|it| it.turn));
            let topics = match owner.1 {
                BatchSource::BookiesOrOwner => {
                    parts.iter().map(|(_, part)| part.id.topic).collect()
                }
                BatchSource::Owner | BatchSource::Bookies => Vec::new(),
            };
            let request = (self.request_for(parts, share), topics);
            let answer = ask(self.client, owner.clone(), request, self.header);
            let answer = unless_silent(self.client, owner.0.clone(), deadline, Box::pin(answer));
            asked.push(timeout(PLACING_MAX + READ_MAX, answer));
        }
        let answers = in_turns(asked).await;
        for (parts, answer) in by_owner.into_values().zip(answers) {
            let OwnerAnswer { partitions, pause, held } =
                answer.unwrap_or_else(|_| Err(late())).unwrap_or_else(|failure| OwnerAnswer {
                    partitions: vec![Err(failure); parts.len()],
                    pause: Duration::ZERO,
                    held: None,
                });
            self.held.extend(held);
            let mut partitions = partitions.into_iter();
            for (key, part) in parts {
                match partitions.next().unwrap_or_else(|| Err(late())) {
                    Ok(read) => self.take_relayed(key, part, read, pause),
                    Err(failure) => self.fail(key, Some(part.id), failure),
                }
            }
        }
    }

    /// Leaves the owners unasked, if their new messages are known to be too few for `min_bytes` at the size of the last ones.
    fn wait_for_more(&mut self) -> Option<()> {
        let (mut bytes, mut seen) = (self.bytes as u64, Vec::new());
        for (key, part) in &self.unasked {
            let (partition, ends) = (self.state.partitions.get(key)?, part.ends.latest()?);
            let messages = self.end_of(ends).checked_sub(u64::try_from(partition.offset).ok()?)?;
            let expected = messages.saturating_mul(partition.message_bytes);
            bytes = bytes.saturating_add(expected);
            (expected > 0 && bytes < self.bytes_min() as u64).then_some(())?;
            seen.push(ends);
        }
        for ((key, part), ends) in self.unasked.iter().zip(seen) {
            self.state.wake_after(key, part.ends.clone().moved(ends));
        }
        Some(())
    }

    fn end_of(&self, ends: LogEnds) -> u64 {
        if self.request.isolation_level == READ_UNCOMMITTED {
            ends.log_end
        } else {
            ends.stable_offset
        }
    }

    fn request_for(&self, parts: &[(Key, RemotePart)], bytes_max: usize) -> FetchRequest {
        let mut topics = Vec::<FetchTopic>::new();
        for (key, _) in parts {
            let partition =
                self.state.partitions.get(key).expect("only a request removes partitions");
            let wanted = FetchPartition {
                partition: key.1,
                fetch_offset: partition.offset,
                partition_max_bytes: partition.bytes_max,
                ..FetchPartition::default()
            };
            match topics.last_mut().filter(|last| last.topic == *key.0) {
                Some(last) => last.partitions.push(wanted),
                None => {
                    topics.push(FetchTopic { topic: key.0.to_string(), partitions: vec![wanted] })
                }
            }
        }
        let isolation_level = self.request.isolation_level;
        FetchRequest {
            max_bytes: bytes_max.max(1) as i32,
            isolation_level,
            topics,
            ..FetchRequest::default()
        }
    }

    fn take_relayed(
        &mut self,
        key: Key,
        part: RemotePart,
        (fetched, messages): (FetchedPartition, u64),
        pause: Duration,
    ) {
        let bytes = fetched.records.bytes();
        let ends = LogEnds {
            stable_offset: fetched.last_stable_offset.cast_unsigned(),
            log_end: fetched.high_watermark.cast_unsigned(),
        };
        let end = self.end_of(ends);
        if fetched.error_code == Code::NONE
            && let Some(partition) = self.state.partitions.get_mut(&key)
        {
            partition.message_bytes =
                (bytes as u64).checked_div(messages).unwrap_or(partition.message_bytes);
            if bytes == 0 && partition.offset.cast_unsigned() < end {
                self.state.wake_after(&key, sleep(pause.max(HELD_BACK_MIN)));
            } else {
                self.state.wake_after(&key, part.ends.moved(ends));
            }
        }
        // The client's connection is here, so it is counted here.
        if bytes > 0
            && let Ok(topic) = self.client.name_of(&key.0)
        {
            self.client.session.note_activity(ActivityName::reader(&topic), messages, bytes as u64);
        }
        self.bytes += bytes;
        self.is_due |= bytes > 0;
        self.answer(
            key,
            Some(part.id),
            PartitionAnswer { fetched, omitted: Vec::new(), pause: Some(pause) },
        );
    }
}

async fn unless_silent(
    client: &Client,
    address: String,
    deadline: Instant,
    answer: BoxFuture<'_, Result<OwnerAnswer, Failure>>,
) -> Result<OwnerAnswer, Failure> {
    let silent = async {
        sleep_until(deadline).await;
        client.kafka.brokers.silent(&address).await;
    };
    tokio::select! {
        biased;
        answer = answer => answer,
        () = silent => Err(late()),
    }
}

/// `topics` has the topic of each partition, if they are diskless.
async fn ask(
    client: &Client,
    (address, source): OwnerRoute,
    (request, topics): (FetchRequest, Vec<TopicId>),
    header: &RequestHeader,
) -> Result<OwnerAnswer, Failure> {
    let answer = ask_once(client, (&address, source), &request, header).await?;
    if source != BatchSource::BookiesOrOwner || answer.partitions.iter().all(Result::is_ok) {
        return Ok(answer);
    }
    for (partition, topic) in answer.partitions.iter().zip(topics) {
        if partition.is_err() {
            client.session.suspend_references(topic);
        }
    }
    drop(answer);
    Box::pin(ask_once(client, (&address, BatchSource::Owner), &request, header)).await
}

async fn ask_once(
    client: &Client,
    (address, source): (&str, BatchSource),
    request: &FetchRequest,
    header: &RequestHeader,
) -> Result<OwnerAnswer, Failure> {
    let reads_bookies = source != BatchSource::Owner;
    let (response, omitted) =
        relay::call_omitting(client, address, request, header, reads_bookies).await?;
    let within =
        if source == BatchSource::BookiesOrOwner { RESOLVE_MAX } else { PLACING_MAX + READ_MAX };
    let deadline = Instant::now() + within;
    let mut bytes: u64 = omitted.iter().map(|run| run.bytes).sum();
    let (mut rest, mut filled) = (&omitted[..], Vec::new());
    for topic in response.responses {
        for fetched in topic.partitions {
            let (own, others) =
                rest.split_at(rest.partition_point(|run| run.partition as usize <= filled.len()));
            (bytes, rest) = (bytes + fetched.records.bytes() as u64, others);
            filled.push(fill_by(deadline, client, fetched, own));
        }
    }
    let held = client.kafka.services.subscriptions.hold_delivery_bytes(bytes);
    let pause = Duration::from_millis(response.throttle_time_ms.max(0) as u64);
    Ok(OwnerAnswer { partitions: in_turns(filled).await, pause, held })
}

async fn fill_by(
    deadline: Instant,
    client: &Client,
    fetched: FetchedPartition,
    omitted: &[OmittedRun],
) -> Result<(FetchedPartition, u64), Failure> {
    timeout_at(deadline, fill(client, fetched, omitted)).await.unwrap_or_else(|_| Err(late()))
}

/// Puts the omitted batches into a partition's records, and counts its messages.
async fn fill(
    client: &Client,
    mut fetched: FetchedPartition,
    omitted: &[OmittedRun],
) -> Result<(FetchedPartition, u64), Failure> {
    let (records, metrics) = (&mut fetched.records.0, &client.kafka.metrics);
    // A run has no aborted records.
    let format =
        KafkaFormat { metrics, has_markers: false, buffers: None, shared: SharedBuffer::default() };
    // Decoded records are in one piece.
    let mut sent = records.pop().unwrap_or_default();
    let (mut messages, mut taken) = (Batch::count_all(sent.clone()), 0);
    for omitted in omitted {
        let before = (omitted.position as usize).checked_sub(taken).filter(|it| *it <= sent.len());
        let (before, run) = before.zip(omitted.run.as_ref()).ok_or_else(late)?;
        taken += before;
        records.push(sent.split_to(before));
        let caller = (&client.session, &client.namespace);
        for read in client.kafka.services.groups.read_run(caller, &format, run).await? {
            messages += u64::from(read.batch.messages());
            records.extend(pieces(read));
        }
        metrics.follower_bytes.inc_by(omitted.bytes);
    }
    records.extend((!sent.is_empty()).then_some(sent));
    Ok((fetched, messages))
}
