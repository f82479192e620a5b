//! ListOffsets: a partition's first and next offset, or that of a time.

use geminga_kafka_protocol::{
    Code, RequestHeader,
    messages::{
        ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
        ListedOffset, ListedOffsetsTopic,
    },
};
use geminga_managed_ledger::TimestampSought;
use geminga_proto::admin::v1::LocateTopicRequest;
use tokio::time::{Instant, timeout_at};

use super::{
    client::{Client, partition},
    distinct,
    failure::Failure,
    in_turns,
    log::{self, Log},
    nodes::Place,
    relay,
};
use geminga_core::catalog::Topic;

/// Timestamps that stand for something else.
pub(super) const LATEST: i64 = -1;
pub(super) const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;

pub(super) async fn list_offsets(
    client: &Client,
    request: ListOffsetsRequest,
    header: &RequestHeader,
) -> ListOffsetsResponse {
    let deadline = Instant::now() + client.shared().config.limits.load_deadline;
    let mut response = ListOffsetsResponse::default();
    for ListOffsetsTopic { name, partitions } in
        distinct(request.topics, |topic| topic.name.clone())
    {
        let partitions = distinct(partitions, |wanted| wanted.partition_index);
        let topic = &visible(client, &name, &partitions).await;
        let all = partitions.iter().map(|wanted| async move {
            let listed =
                async { one(client, topic.as_ref().map_err(Clone::clone)?, wanted, header).await };
            let late = |_| {
                Err(Failure::new(Code::NOT_LEADER_OR_FOLLOWER, "the offset was not found in time"))
            };
            timeout_at(deadline, Box::pin(listed)).await.unwrap_or_else(late).unwrap_or_else(
                |failure| ListedOffset {
                    partition_index: wanted.partition_index,
                    error_code: client.tell(failure.of_read()).0,
                    ..ListedOffset::default()
                },
            )
        });
        let partitions = in_turns(all.collect()).await;
        response.topics.push(ListedOffsetsTopic { name, partitions });
    }
    response
}

/// Who may look a topic up sees its ends; a time is looked for among its messages.
async fn visible(
    client: &Client,
    name: &str,
    partitions: &[ListOffsetsPartition],
) -> Result<Topic, Failure> {
    let highest = partitions.iter().map(|wanted| wanted.partition_index).max().unwrap_or(0);
    if partitions.iter().any(|wanted| !matches!(wanted.timestamp, LATEST | EARLIEST)) {
        return log::readable(client, name, highest).await;
    }
    let name = client.name_of(name)?;
    // A producer learns the end from every receipt.
    client.check(&LocateTopicRequest { name: name.to_string() })?;
    Ok(client.topic(&name, highest).await?)
}

/// From the partition's owner.
pub(super) async fn one(
    client: &Client,
    topic: &Topic,
    wanted: &ListOffsetsPartition,
    header: &RequestHeader,
) -> Result<ListedOffset, Failure> {
    let log = match client.place(partition(topic, wanted.partition_index)?).await? {
        Place::Here(segment) => Log::of(topic, segment),
        Place::Behind(owner) => {
            let topics = vec![ListOffsetsTopic {
                name: topic.name.to_string(),
                partitions: vec![wanted.clone()],
            }];
            let response = relay::call(
                client,
                &owner,
                &ListOffsetsRequest { replica_id: -1, isolation_level: 0, topics },
                header,
            )
            .await?;
            let listed = response.topics.into_iter().flat_map(|topic| topic.partitions).next();
            return listed.ok_or_else(|| {
                Failure::new(
                    Code::UNKNOWN_SERVER_ERROR,
                    "the owner did not answer for the partition",
                )
            });
        }
    };
    let found = match wanted.timestamp {
        LATEST => Some((log.end(), -1)),
        EARLIEST => Some((log.start(), -1)),
        MAX_TIMESTAMP => log.find(TimestampSought::Largest).await?,
        time @ 0.. => log.find(TimestampSought::AtLeast(time)).await?,
        other => {
            return Err(Failure::new(
                Code::UNSUPPORTED_VERSION,
                format!("timestamp {other} stands for nothing"),
            ));
        }
    };
    let (offset, timestamp) = found.map_or((-1, -1), |(offset, time)| (offset.cast_signed(), time));
    Ok(ListedOffset {
        partition_index: wanted.partition_index,
        offset,
        timestamp,
        ..ListedOffset::default()
    })
}
