//! Opens a publish stream: checks its first frame, and serves or relays it.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use geminga_base::{errors::Refusal, storage_errors};
use geminga_catalog::Topic;
use geminga_connections::{
    limits::{MessageAmount, limits_of},
    listener::{
        ActivityMeter, ActivityName, Connection, InboundFrames, StreamOutbox, check_heartbeat,
        first_frame, known_frames, not_opened,
    },
};
use geminga_core::{context::SharedContext, default_retention, lifecycle, relay};
use geminga_managed_ledger::{Access, ProducerIdentity, ProducerOpen};
use geminga_ownership::{Segment, SegmentLocation, UnorderedClients};
use geminga_proto::{
    Feature,
    names::{ProducerName, TopicName},
    v1::{
        AccessMode, OpenPublish, PublishFrame, PublishOpened, PublishReply, publish_frame::Frame,
        publish_reply::Reply,
    },
};
use tokio::time::{Instant, timeout};
use tracing::Instrument;

use crate::{
    Publishing,
    admission::needs_narrow_window,
    check_layout, check_route, elsewhere,
    exclusive::{Waiting, check_none_waits},
    order::Window,
    relays,
    rules::RuleWatch,
    stream::{KeyPlacement, PublishStream, reply},
};

/// Longest resume token that is accepted; the broker gives shorter ones.
const TOKEN_BYTES_MAX: usize = 256;
/// The time that the store has to return the policies. After it, those that the segment has seen last apply.
const POLICIES_WITHIN: Duration = Duration::from_secs(1);

/// Runs a stream until it has ended.
pub(crate) async fn serve(
    shared: &Arc<Publishing>,
    connection: Connection,
    mut inbound: InboundFrames<PublishFrame>,
    outbox: &StreamOutbox<PublishReply>,
) -> Result<(), Refusal> {
    let deadline = shared.core.config.limits.open_deadline;
    let Some(first) = first_frame(&mut inbound, deadline).await? else { return Ok(()) };
    let PublishFrame { frame: Some(Frame::Open(open)) } = first else { return Err(not_opened()) };
    let span = tracing::info_span!("publish", topic = open.topic, segment = open.segment);
    // Boxed, so that the stream's future does not keep space for this one-time step.
    let opening = Box::pin(async {
        shared.core.admit(&connection, &open)?;
        let (identity, access) = (identity(&open)?, access(&open)?);
        check_heartbeat(open.heartbeat_ms)?;
        check_route(open.route)?;
        if !open.unique_name.is_empty() || open.access() == AccessMode::WaitForExclusive {
            shared.core.require(Feature::Pulsar).await?;
        }
        let name = TopicName::parse(&open.topic)?;
        let topic =
            lifecycle::topic_for(&shared.core, &connection, &name, !open.topic_must_exist).await?;
        check_layout(&topic, open.layout_epoch)?;
        let id = topic.segment(open.segment)?;
        let meter = connection.client().stream(ActivityName::producer(&name));
        let inbound = metered(inbound, open.feature_level, meter);
        default_retention::note_use_by(&shared.core, &connection, &topic).await;
        let keys = match (open.feature_level >= Feature::Kafka.level(), topic.is_placed_by_ranges())
        {
            (true, _) => KeyPlacement::Right,
            (false, true) => KeyPlacement::RightWhileRanges,
            (false, false) => KeyPlacement::Wrong,
        };
        match shared.core.ownership.find(id).await? {
            SegmentLocation::Here(segment) => {
                // A stream without a number gets the next one, so that two streams of one name are not mistaken for each other.
                let stream_number = match open.stream_number {
                    0 => ProducerOpen::NEXT_STREAM,
                    number => number,
                };
                let held_epoch = open.held_epoch;
                let producer = ProducerOpen {
                    identity,
                    stream_number,
                    access,
                    held_epoch,
                    checks_quota: false,
                };
                let opening = Opening { topic, frame: open, open: producer, keys };
                let stream =
                    open_stream(shared, connection, segment, opening, inbound, outbox).await?;
                Ok(stream.map(Box::new))
            }
            SegmentLocation::Elsewhere(owner)
                if relays(&shared.core, &connection, &topic, open.route) =>
            {
                let remote = relay::RemoteSegment { id, owner };
                relay::publish(&shared.core, &connection, remote, open, inbound, outbox).await?;
                Ok(None)
            }
            SegmentLocation::Elsewhere(owner) => Err(elsewhere(&topic, id, owner)),
        }
    });
    let Some(stream) = opening.instrument(span).await? else { return Ok(()) };
    stream.run(outbox).await
}

/// The frames after the open one, whose batches count for their client.
fn metered(
    inbound: InboundFrames<PublishFrame>,
    feature_level: u32,
    meter: Option<ActivityMeter>,
) -> impl Stream<Item = Result<PublishFrame, Refusal>> + Send + Unpin {
    known_frames(inbound, feature_level).map(move |frame| {
        if let (Some(meter), Ok(PublishFrame { frame: Some(Frame::Batch(batch)) })) =
            (&meter, &frame)
        {
            meter.count(MessageAmount::new(batch.count.into(), batch.payload.len() as u64));
        }
        frame
    })
}

/// The content of a validated open frame.
struct Opening {
    topic: Topic,
    frame: OpenPublish,
    open: ProducerOpen,
    keys: KeyPlacement,
}

/// None: the client left while it waited for exclusive access.
async fn open_stream<I: Stream<Item = Result<PublishFrame, Refusal>> + Unpin>(
    shared: &Arc<Publishing>,
    connection: Connection,
    segment: Arc<Segment>,
    opening: Opening,
    mut inbound: I,
    outbox: &StreamOutbox<PublishReply>,
) -> Result<Option<PublishStream<I>>, Refusal> {
    let Opening { topic, frame, mut open, keys } = opening;
    let knows_splits = frame.feature_level >= Feature::Splits.level();
    let is_old_and_named = !knows_splits && matches!(open.identity, ProducerIdentity::Named(_));
    let has_unique_name = !frame.unique_name.is_empty();
    let resumes = open.held_epoch.is_some() || !frame.resume_token.is_empty();
    let mut deduplicates = false;
    if has_unique_name {
        let is_on = deduplication_is_on(&shared.core, &topic, &segment).await;
        let is_named = is_on || resumes || open.access != Access::Shared;
        if is_named && frame.resume_token.is_empty() {
            open.identity = ProducerIdentity::Named(ProducerName::parse(&frame.unique_name)?);
            deduplicates = is_on;
        }
        if open.access == Access::Exclusive && !resumes {
            open.access = Access::ExclusiveAfterOthers;
        }
        open.checks_quota = !resumes;
        if open.checks_quota {
            crate::admission::check_storage(&shared.core, &segment)?;
        }
    }
    // The count of producers is checked before anything is granted or fenced for this one.
    let mut slot = segment.producer_slot(match &open.identity {
        ProducerIdentity::Named(name) => Some(Bytes::from(name.as_str().to_owned())),
        ProducerIdentity::Resume(token) => Some(token.clone()),
        ProducerIdentity::Session => None,
    })?;
    if has_unique_name {
        slot.reserve(&frame.unique_name, resumes || open.access == Access::ExclusiveWithFencing)?;
    }
    let producer = if frame.access() == AccessMode::WaitForExclusive {
        let (inbound, next_pong) = (&mut inbound, Instant::now());
        let fenced = segment.waiting_producers.subscribe();
        let waiting = Waiting {
            shared: &shared.core,
            segment: &segment,
            inbound,
            outbox,
            next_pong,
            fenced,
            has_unique_name,
        };
        let Some(producer) = Box::pin(waiting.open(open)).await? else { return Ok(None) };
        producer
    } else {
        let fences = open.access == Access::ExclusiveWithFencing;
        if has_unique_name && !resumes && !fences {
            check_none_waits(&segment)?;
        }
        let opened = segment.ledger().open_producer(open).await;
        let opened = opened.map_err(|error| storage_errors::of_producer(&error))?;
        if fences && !resumes {
            segment.waiting_producers.send_replace(());
        }
        opened
    };
    slot.named(&producer.id);
    let limits = &shared.core.config.limits;
    let is_narrow = needs_narrow_window(&segment, &connection);
    let window = Window::new(limits.publish_window_batches, limits.publish_window_bytes, is_narrow);
    let granted = window.granted();
    let greeting = PublishOpened {
        producer_name: producer.name.clone(),
        resume_token: producer.token.clone(),
        producer_epoch: producer.epoch,
        last_persisted_sequence: producer.persisted,
        layout_epoch: topic.layout_epoch,
        max_batch_bytes: u32::try_from(limits.batch_bytes_max).unwrap_or(u32::MAX),
        max_message_bytes: u32::try_from(limits.message_bytes_max).unwrap_or(u32::MAX),
        granted_batches: granted.granted_batches,
        granted_bytes: granted.granted_bytes,
        feature_level: shared.core.feature_level.get(),
        stream_number: producer.stream_number,
        deduplicates,
        checkpoint: if deduplicates { producer.checkpoint.clone() } else { Bytes::new() },
    };
    outbox.push(reply(Reply::Opened(greeting)), 0);
    let unordered = (!knows_splits).then(|| {
        let client = connection.describe("producer", &producer.name);
        let cause = match is_old_and_named {
            true => "its SDK does not know splits, so key order may not hold, and the new segment refuses it once its sequence numbers have a gap",
            false => UnorderedClients::OLD_SDK,
        };
        segment.unordered_clients().add(client, cause)
    });
    Ok(Some(PublishStream {
        unordered,
        refuses_gaps: is_old_and_named && segment.split().is_some(),
        shared: shared.clone(),
        life: shared.core.life(&connection, frame.heartbeat_ms),
        tenant: connection.tenant(),
        connection,
        segment,
        pushed: producer.persisted,
        stream_number: producer.stream_number,
        producer,
        _slot: slot,
        inbound,
        window,
        keys,
        rules: RuleWatch::new(&shared.core, &topic),
        has_unique_name,
    }))
}

/// Reads the store, so that a producer that connects right after a change of the policy follows it.
async fn deduplication_is_on(shared: &SharedContext, topic: &Topic, segment: &Segment) -> bool {
    match timeout(POLICIES_WITHIN, shared.catalog.configured_policies(topic)).await {
        Ok(Ok(set)) => limits_of(&set).deduplicates,
        _ => segment.limits().borrow().deduplicates,
    }
}

fn identity(open: &OpenPublish) -> Result<ProducerIdentity, Refusal> {
    if !open.unique_name.is_empty() {
        ProducerName::parse(&open.unique_name)?;
        if !open.producer_name.is_empty() {
            return Err(Refusal::request("give either producer_name or unique_name, not both"));
        }
    }
    match (open.producer_name.as_str(), open.resume_token.is_empty()) {
        (_, false) if open.resume_token.len() > TOKEN_BYTES_MAX => {
            Err(Refusal::request("the resume token is invalid"))
        }
        (_, false) => Ok(ProducerIdentity::Resume(open.resume_token.clone())),
        ("", true) => Ok(ProducerIdentity::Session),
        (name, true) => Ok(ProducerIdentity::Named(ProducerName::parse(name)?)),
    }
}

fn access(open: &OpenPublish) -> Result<Access, Refusal> {
    match AccessMode::try_from(open.access) {
        Ok(AccessMode::Unspecified | AccessMode::Shared) => Ok(Access::Shared),
        Ok(AccessMode::Exclusive | AccessMode::WaitForExclusive) => Ok(Access::Exclusive),
        Ok(AccessMode::ExclusiveWithFencing) => Ok(Access::ExclusiveWithFencing),
        Err(_) => Err(Refusal::request(format!("access mode {} is unknown", open.access))),
    }
}
