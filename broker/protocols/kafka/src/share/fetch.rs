//! ShareFetch. An answer has the records of one partition, like that of a native pull: the dispatcher's search for a poison message
//! relies on that (L7). Partitions are served round robin.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use geminga_kafka_protocol::{
    Code,
    messages::{
        AcquiredRecords, ShareFetchRequest, ShareFetchResponse, ShareFetchedPartition,
        ShareFetchedTopic, ShareTopic,
    },
    share::{CLOSING_EPOCH, Lease, Partition, Settle},
    wire::{Records, Uuid},
};
use geminga_proto::ids::SegmentId;
use geminga_runtime::budget::Permit;
use geminga_subscriptions::{LeaseRequest, LeasedBatches, TopicSubscription};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::{
    Group,
    members::check_member_id,
    queues::Queue,
    session::{Open, by_topic},
};
use crate::{
    client::{Client, partition},
    failure::Failure,
    in_turns,
};

/// Time for segments to be loaded. Those that are late do not hold up the others: the client asks again.
const PLACING_MAX: Duration = Duration::from_secs(3);
/// The longest wait for records, and the time for pulls beyond it. Clients give up after 30 s.
const WAIT_MAX: Duration = Duration::from_secs(10);
const PULLS_MAX: Duration = Duration::from_secs(10);
/// A fetch that waits pulls again after this long: it is not woken when a delivery rate has refilled.
const TURN: Duration = Duration::from_secs(1);
/// The wait of a fetch that has an error to report. Clients ask again without a pause.
const AFTER_ERROR: Duration = Duration::from_millis(100);

/// A partition that can be pulled from.
struct Source {
    partition: Partition,
    id: SegmentId,
    queue: Arc<Queue>,
}

/// A response that is being built.
struct Fetch<'a> {
    group: &'a Group<'a>,
    open: &'a mut Open,
    answers: BTreeMap<Partition, ShareFetchedPartition>,
    has_failed: bool,
}

/// The answer, and its bytes in the broker's budget.
pub(crate) async fn fetch(
    client: &Client,
    request: ShareFetchRequest,
) -> (ShareFetchResponse, Vec<Permit>) {
    match Box::pin(fetched(client, request)).await {
        Ok(response) => {
            let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
            let bytes: u64 = partitions.map(|one| one.records.bytes() as u64).sum();
            let subscriptions = &client.kafka.services.subscriptions;
            (response, subscriptions.hold_delivery_bytes(bytes).into_iter().collect())
        }
        Err(failure) => {
            sleep(AFTER_ERROR).await;
            let (error_code, error_message) = client.tell(failure.of_read());
            (ShareFetchResponse { error_code, error_message, ..Default::default() }, Vec::new())
        }
    }
}

async fn fetched(
    client: &Client,
    request: ShareFetchRequest,
) -> Result<ShareFetchResponse, Failure> {
    let group = Group::of_member(client, request.group_id.as_deref().unwrap_or_default())?;
    let mut slot = client.share.lock().await;
    let open = session(&group, &mut slot, &request).await?;
    let outcomes = open.acknowledge(&group, &request.topics).await;
    let mut fetch = Fetch { group: &group, open, answers: BTreeMap::new(), has_failed: false };
    for (partition, outcome) in outcomes {
        let answer = fetch.answer(partition);
        (answer.acknowledge_error_code, answer.acknowledge_error_message) = client.outcome(outcome);
    }
    let closes = request.share_session_epoch == CLOSING_EPOCH;
    if !closes && !request.is_renew_ack && request.max_records > 0 && request.max_bytes > 0 {
        fetch.acquire(&request).await;
    }
    let acquisition_lock_timeout_ms = fetch.open.lease_ms;
    let responses = by_topic(fetch.answers)
        .into_iter()
        .map(|(topic_id, partitions)| ShareFetchedTopic { topic_id, partitions })
        .collect();
    if closes {
        Open::close(&mut slot).await;
    }
    Ok(ShareFetchResponse { acquisition_lock_timeout_ms, responses, ..Default::default() })
}

/// The session that a request opens or continues, with its partitions changed.
async fn session<'a>(
    group: &Group<'_>,
    slot: &'a mut Option<Open>,
    request: &ShareFetchRequest,
) -> Result<&'a mut Open, Failure> {
    let (client, member) = (group.client, request.member_id.as_deref().unwrap_or_default());
    let open = if request.share_session_epoch == 0 {
        check_member_id(member)?;
        let acknowledges = |topic: &ShareTopic| {
            topic.partitions.iter().any(|one| !one.acknowledgement_batches.is_empty())
        };
        if request.topics.iter().any(acknowledges) {
            let words = "the first request of a share session must have no acknowledgements";
            return Err(Failure::new(Code::INVALID_REQUEST, words));
        }
        group.check_upgraded().await?;
        slot.take_if(|open| !open.is_of(group.id(), member));
        let open = slot.get_or_insert_with(|| Open::new(client, group.id(), member));
        open.session.reopen();
        open
    } else {
        Open::continued(slot, client, (group.id(), member), request.share_session_epoch)?
    };
    let added = request
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|one| (topic.topic_id, one.partition_index)));
    let removed = request
        .forgotten_topics_data
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index)));
    open.session
        .change(&added.collect::<Vec<_>>(), &removed.collect::<Vec<_>>())
        .map_err(|code| Failure::new(code, "the share session is at its limit of partitions"))?;
    Ok(open)
}

fn late() -> Failure {
    Failure::new(Code::NOT_LEADER_OR_FOLLOWER, "the partition cannot be read at this moment")
}

impl Group<'_> {
    /// The subscription of a topic that a member fetches. The member's heartbeat has created it.
    async fn queue(&self, uuid: Uuid) -> Result<Arc<Queue>, Failure> {
        let topic = self.client.topic_of(uuid).await?;
        self.check_consumer(&topic.name)?;
        let subscription = self.seen(&topic).ok_or_else(|| {
            let words = format!("{} has no shared subscription {}", topic.name, self.subscription);
            Failure::new(Code::UNKNOWN_TOPIC_OR_PARTITION, words)
        })?;
        Ok(Arc::new((topic, subscription)))
    }
}

impl Fetch<'_> {
    fn answer(&mut self, partition: Partition) -> &mut ShareFetchedPartition {
        let empty = || ShareFetchedPartition { partition_index: partition.1, ..Default::default() };
        self.answers.entry(partition).or_insert_with(empty)
    }

    fn fail(&mut self, partition: Partition, failure: Failure) {
        let reported = self.group.client.tell(failure.of_read());
        let answer = self.answer(partition);
        (answer.error_code, answer.error_message) = reported;
        self.has_failed = true;
    }

    /// The session's partitions that are served through this broker, in round-robin order.
    async fn sources(&mut self) -> Vec<Source> {
        let (group, deadline) = (self.group, Instant::now() + PLACING_MAX);
        let (mut queues, mut placed) = (BTreeMap::new(), Vec::new());
        let partitions = self.open.session.in_turn();
        for &(uuid, index) in &partitions {
            let queue = match queues.get(&uuid) {
                Some(known) => Result::clone(known),
                None => {
                    let found = timeout_at(deadline, Box::pin(group.queue(uuid))).await;
                    queues.entry(uuid).or_insert(found.unwrap_or_else(|_| Err(late()))).clone()
                }
            };
            placed.push(async move {
                let queue: Arc<Queue> = queue?;
                let id = partition(&queue.0, index)?;
                timeout_at(deadline, Box::pin(group.client.relay_target(id)))
                    .await
                    .map_err(|_| late())??;
                Ok::<_, Failure>(Source { partition: (uuid, index), id, queue })
            });
        }
        let mut sources = Vec::new();
        for (placed, partition) in in_turns(placed).await.into_iter().zip(partitions) {
            match placed {
                Ok(source) => sources.push(source),
                Err(failure) => self.fail(partition, failure),
            }
        }
        sources
    }

    /// Pulls from one partition after the other until one has records, and waits on all of them in between.
    async fn acquire(&mut self, request: &ShareFetchRequest) {
        let (began, group) = (Instant::now(), self.group);
        let wait = Duration::from_millis(request.max_wait_ms.max(0) as u64).min(WAIT_MAX);
        let messages_max = self.open.session.capacity().min(request.max_records as u64) as u32;
        let mut sources = if messages_max > 0 { self.sources().await } else { Vec::new() };
        let pulls_end = Instant::now() + wait + PULLS_MAX;
        loop {
            for source in std::mem::take(&mut sources) {
                let pull = self.pull(&source, messages_max, request.max_bytes as u64);
                match timeout_at(pulls_end, pull).await {
                    Ok(Ok(reply)) if reply.deliveries.is_empty() => sources.push(source),
                    Ok(Ok(reply)) => return self.hand_out(source, reply),
                    Ok(Err(failure)) => self.fail(source.partition, failure),
                    Err(_) => {
                        self.open.session.had_turn(source.partition);
                        return self.fail(source.partition, late());
                    }
                }
            }
            let deadline = began + if self.has_failed { wait.min(AFTER_ERROR) } else { wait };
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() || sources.is_empty() {
                return sleep_until(deadline).await;
            }
            let segments: Vec<_> =
                sources.iter().map(|source| (&source.queue.0, source.id)).collect();
            let woken = group.client.kafka.services.subscriptions.await_leasable(
                &group.client.session,
                &segments,
                &group.subscription,
                left.min(TURN),
            );
            let woken = tokio::select! {
                biased;
                () = group.client.kafka.core.drain_started() => return,
                woken = Box::pin(woken) => woken,
            };
            match woken {
                Some(first) => sources.rotate_left(first),
                None if Instant::now() >= deadline => return,
                None => {}
            }
        }
    }

    async fn pull(
        &self,
        Source { id, queue, .. }: &Source,
        messages_max: u32,
        bytes_max: u64,
    ) -> Result<LeasedBatches, Failure> {
        // No native consumer can have a name with a colon.
        let consumer = format!("kafka:{}", self.open.member);
        let Client { kafka, session, .. } = self.group.client;
        let subscriptions = &kafka.services.subscriptions;
        let of = TopicSubscription { topic: &queue.0, subscription: &queue.1 };
        let request = LeaseRequest { of, segment: id.segment, consumer, messages_max, bytes_max };
        Ok(subscriptions.lease(session, request).await?)
    }

    fn hand_out(&mut self, Source { partition, queue, .. }: Source, reply: LeasedBatches) {
        let (open, now_ms) = (&mut *self.open, self.group.client.kafka.share_groups.now_ms());
        if open.session.is_empty() {
            open.queues.clear();
        }
        open.queues.insert(partition.0, queue);
        open.session.had_turn(partition);
        let mut acquired = Vec::new();
        for delivery in reply.deliveries {
            acquired.extend(delivery.deliver.iter().map(|range| AcquiredRecords {
                first_offset: range.first.cast_signed(),
                last_offset: range.last.cast_signed(),
                delivery_count: i16::try_from(delivery.attempt).unwrap_or(i16::MAX),
            }));
            let runs = delivery.deliver.iter().map(|range| (range.first, range.last + 1)).collect();
            // A copy: the reply may be in a receive buffer, which the session would keep alive.
            let lease = Lease { handle: delivery.handle.to_vec().into(), ms: delivery.lease_ms };
            open.lease_ms = i32::try_from(lease.ms).unwrap_or(i32::MAX);
            open.session.hold(partition, &Settle { lease, runs }, now_ms);
        }
        acquired.sort_unstable_by_key(|range| range.first_offset);
        let answer = self.answer(partition);
        (answer.records, answer.acquired_records) =
            (Records(reply.batches.into_iter().collect()), acquired);
    }
}
