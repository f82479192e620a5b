//! ListOffsets: a partition's first and next offset, or that of a time. For `read_committed` the log ends at the last stable offset.
//! Streams and Connect rely on `read_uncommitted` for the true end, up to which they restore their state.

use std::{collections::BTreeMap, time::Duration};

use geminga_core::{
    ExternalRead, RouteToOwner, Topic,
    config::KAFKA,
    kafka_acl::{DESCRIBE, KafkaResource},
};
use geminga_groups::{ReadVisibility, TimestampSought};
use geminga_kafka_protocol::{
    Code, RequestHeader,
    messages::{
        ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
        ListedOffset, ListedOffsetsTopic,
    },
};
use tokio::time::{Instant, timeout_at};

use super::{
    client::Client, configs::Kept, distinct, failure::Failure, fetch::isolation, in_turns, relay,
};

/// Timestamps with a special meaning.
pub(super) const LATEST: i64 = -1;
pub(super) const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
/// The time for an owner's answer to arrive.
const RELAY_MARGIN: Duration = Duration::from_secs(1);

pub(super) async fn list_offsets(
    client: &Client,
    request: ListOffsetsRequest,
    header: &RequestHeader,
) -> ListOffsetsResponse {
    let deadline = Instant::now() + client.session.config().limits.load_deadline;
    let (mut response, level) = (ListOffsetsResponse::default(), request.isolation_level);
    let mut remote = BTreeMap::<String, Relayed>::new();
    for ListOffsetsTopic { name, partitions } in
        distinct(request.topics, |topic| topic.name.clone())
    {
        let partitions = distinct(partitions, |wanted| wanted.partition_index);
        let lent = client.name_of(&name).ok().filter(|_| partitions.iter().any(is_by_time));
        let lent = lent.map(|topic| client.lent(KafkaResource::Topic(&topic), DESCRIBE));
        let client = lent.as_deref().unwrap_or(client);
        let topic = &visible(client, &name, &partitions).await;
        let all = partitions.iter().map(|wanted| async move {
            let listed = async {
                here(client, topic.as_ref().map_err(Clone::clone)?, (wanted, level), header).await
            };
            timeout_at(deadline, Box::pin(listed)).await.unwrap_or_else(|_| Err(late()))
        });
        let found = in_turns(all.collect()).await;
        let mut listed = Vec::with_capacity(found.len());
        for (wanted, found) in partitions.iter().zip(found) {
            let mut one =
                ListedOffset { partition_index: wanted.partition_index, ..Default::default() };
            match found {
                Ok(RouteToOwner::Local(found)) => one = found,
                Ok(RouteToOwner::Remote(owner)) => {
                    let place = (response.topics.len(), listed.len());
                    remote.entry(owner.address).or_default().add(&name, wanted.clone(), place);
                }
                Err(failure) => one.error_code = client.tell(failure.of_read()).0,
            }
            listed.push(one);
        }
        response.topics.push(ListedOffsetsTopic { name, partitions: listed });
    }
    // An owner that waits in vain for one partition still answers for the others.
    let deadline = Instant::now() + client.session.config().limits.load_deadline + RELAY_MARGIN;
    let mut calls = Vec::new();
    for (address, Relayed { topics, places }) in remote {
        calls.push(async move {
            let asked = Box::pin(at_owner(client, &address, (topics, level), header));
            (places, timeout_at(deadline, asked).await.unwrap_or_else(|_| Err(late())))
        });
    }
    for (places, answer) in in_turns(calls).await {
        for (n, (t, p)) in places.into_iter().enumerate() {
            let one = &mut response.topics[t].partitions[p];
            match &answer {
                Ok(listed) => *one = listed[n].clone(),
                Err(failure) => one.error_code = client.tell(failure.clone().of_read()).0,
            }
        }
    }
    response
}

/// The partitions of one call to another broker, and their places in the response.
#[derive(Default)]
struct Relayed {
    topics: Vec<ListOffsetsTopic>,
    places: Vec<(usize, usize)>,
}

impl Relayed {
    fn add(&mut self, name: &str, wanted: ListOffsetsPartition, place: (usize, usize)) {
        match self.topics.last_mut().filter(|topic| topic.name == name) {
            Some(topic) => topic.partitions.push(wanted),
            None => {
                self.topics.push(ListOffsetsTopic { name: name.into(), partitions: vec![wanted] })
            }
        }
        self.places.push(place);
    }
}

fn late() -> Failure {
    Failure::new(Code::NOT_LEADER_OR_FOLLOWER, "the offset was not found in time")
}

fn is_by_time(wanted: &ListOffsetsPartition) -> bool {
    !matches!(wanted.timestamp, LATEST | EARLIEST)
}

/// The right to look a topic up is enough for its first and next offset. A search by time needs the right to read, or Kafka's Describe.
async fn visible(
    client: &Client,
    name: &str,
    partitions: &[ListOffsetsPartition],
) -> Result<Topic, Failure> {
    let highest = partitions.iter().map(|wanted| wanted.partition_index).max().unwrap_or(0);
    if partitions.iter().any(is_by_time) {
        client.check_not_hidden(&client.name_of(name)?)?;
        return Ok(client.readable(name, highest).await?.topic().clone());
    }
    Ok(client.topic(&client.name_of(name)?, highest).await?)
}

/// Gets the offset from the partition's owner.
pub(super) async fn one(
    client: &Client,
    topic: &Topic,
    (wanted, isolation_level): (&ListOffsetsPartition, i8),
    header: &RequestHeader,
) -> Result<ListedOffset, Failure> {
    let owner = match here(client, topic, (wanted, isolation_level), header).await? {
        RouteToOwner::Local(listed) => return Ok(listed),
        RouteToOwner::Remote(owner) => owner,
    };
    let topics =
        vec![ListOffsetsTopic { name: topic.name.to_string(), partitions: vec![wanted.clone()] }];
    Ok(at_owner(client, &owner.address, (topics, isolation_level), header).await?.remove(0))
}

/// Another broker's answer for each of the partitions, in order.
async fn at_owner(
    client: &Client,
    address: &str,
    (topics, isolation_level): (Vec<ListOffsetsTopic>, i8),
    header: &RequestHeader,
) -> Result<Vec<ListedOffset>, Failure> {
    let count: usize = topics.iter().map(|topic| topic.partitions.len()).sum();
    let request = ListOffsetsRequest { replica_id: -1, isolation_level, topics };
    let response = relay::call(client, address, &request, header).await?;
    let listed: Vec<_> = response.topics.into_iter().flat_map(|topic| topic.partitions).collect();
    if listed.len() != count {
        let words = "the owner did not answer for every partition";
        return Err(Failure::new(Code::UNKNOWN_SERVER_ERROR, words));
    }
    Ok(listed)
}

/// The answer, if this broker owns the partition.
async fn here(
    client: &Client,
    topic: &Topic,
    (wanted, isolation_level): (&ListOffsetsPartition, i8),
    header: &RequestHeader,
) -> Result<RouteToOwner<ListedOffset>, Failure> {
    let partition_index = wanted.partition_index;
    Ok(find(client, topic, wanted, isolation_level).await?.map(|found| {
        if let Some((end, _)) = found.filter(|_| wanted.timestamp == LATEST) {
            let (segment, read) = (partition_index.cast_unsigned(), ExternalRead::EndAt(end));
            let reader = client.reader_hash(header);
            client.kafka.services.groups.note_external_read(topic, segment, reader, read);
        }
        let (offset, timestamp) = found.map_or((-1, -1), |(at, time)| (at.cast_signed(), time));
        ListedOffset { partition_index, offset, timestamp, ..Default::default() }
    }))
}

/// The offset and its timestamp, if this broker owns the partition.
async fn find(
    client: &Client,
    topic: &Topic,
    wanted: &ListOffsetsPartition,
    isolation_level: i8,
) -> Result<RouteToOwner<Option<(u64, i64)>>, Failure> {
    let segment = wanted.partition_index.cast_unsigned();
    let view =
        ReadVisibility { view: Kept::of(topic).view(), isolation: isolation(isolation_level) };
    let sought = match wanted.timestamp {
        LATEST | EARLIEST => {
            let groups = &client.kafka.services.groups;
            let range = groups.offset_range(&client.session, KAFKA, topic, segment, view).await?;
            let is_latest = wanted.timestamp == LATEST;
            return Ok(range.map(|(start, end)| Some((if is_latest { end } else { start }, -1))));
        }
        MAX_TIMESTAMP => TimestampSought::Largest,
        time @ 0.. => TimestampSought::AtLeast(time),
        other => {
            let message = format!("timestamp {other} has no known meaning");
            return Err(Failure::new(Code::UNSUPPORTED_VERSION, message));
        }
    };
    let groups = &client.kafka.services.groups;
    Ok(groups.find_by_time(&client.session, KAFKA, topic, segment, view, sought).await?)
}
