//! Opens a publish stream: checks its first frame, and serves or relays it.

use std::sync::Arc;

use bytes::Bytes;
use geminga_managed_ledger::{Access, ProducerIdentity, ProducerOpen};
use geminga_proto::{
    KAFKA_SINCE,
    names::{ProducerName, TopicName},
    v1::{
        AccessMode, OpenPublish, PublishFrame, PublishOpened, PublishReply, publish_frame::Frame,
        publish_reply::Reply,
    },
};
use tracing::Instrument;

use super::{
    check_layout, check_route, elsewhere,
    order::Window,
    relays,
    stream::{KeyPlacement, PublishStream, reply},
};
use crate::{
    catalog::Topic,
    context::SharedContext,
    errors::Refusal,
    lifecycle,
    listener::{
        Connection, Inbound, Outbox, check_heartbeat, first_frame, known_frames, not_opened,
    },
    ownership::{Found, Segment},
    relay, storage_errors,
};

/// Longest resume token that is accepted; the broker gives shorter ones.
const TOKEN_BYTES_MAX: usize = 256;

/// Runs a stream until it has ended.
pub(crate) async fn serve(
    shared: &SharedContext,
    connection: Connection,
    mut inbound: Inbound<PublishFrame>,
    outbox: &Outbox<PublishReply>,
) -> Result<(), Refusal> {
    let deadline = shared.config.limits.open_deadline;
    let Some(first) = first_frame(&mut inbound, deadline).await? else { return Ok(()) };
    let PublishFrame { frame: Some(Frame::Open(open)) } = first else { return Err(not_opened()) };
    let span = tracing::info_span!("publish", topic = open.topic, segment = open.segment);
    // Boxed, so that the stream's future does not keep space for this one-time step.
    let opening = Box::pin(async {
        shared.admit(&connection, &open)?;
        let (identity, access) = (identity(&open)?, access(&open)?);
        check_heartbeat(open.heartbeat_ms)?;
        check_route(open.route)?;
        let inbound = known_frames(inbound, open.feature_level);
        let name = TopicName::parse(&open.topic)?;
        let topic =
            lifecycle::topic_for(shared, &connection, &name, !open.topic_must_exist).await?;
        check_layout(&topic, open.layout_epoch)?;
        let id = topic.segment(open.segment)?;
        let keys = match (open.feature_level >= KAFKA_SINCE, topic.is_placed_by_ranges()) {
            (true, _) => KeyPlacement::Right,
            (false, true) => KeyPlacement::RightWhileRanges,
            (false, false) => KeyPlacement::Wrong,
        };
        match shared.ownership.find(id).await? {
            Found::Here(segment) => {
                // A stream without a number gets the next one, so that two streams of one name are not mistaken for each other.
                let stream_number = match open.stream_number {
                    0 => ProducerOpen::NEXT_STREAM,
                    number => number,
                };
                let (held_epoch, heartbeat_ms) = (open.held_epoch, open.heartbeat_ms);
                let open = ProducerOpen { identity, stream_number, access, held_epoch };
                let opening = Opening { topic, open, heartbeat_ms, keys };
                let stream =
                    open_stream(shared, connection, segment, opening, inbound, outbox).await?;
                Ok(Some(Box::new(stream)))
            }
            Found::Elsewhere(owner) if relays(&connection, open.route) => {
                relay::publish(shared, &connection, (id, owner), open, inbound, outbox).await?;
                Ok(None)
            }
            Found::Elsewhere(owner) => Err(elsewhere(&topic, id, owner)),
        }
    });
    let Some(stream) = opening.instrument(span).await? else { return Ok(()) };
    stream.run(outbox).await
}

/// The content of a validated open frame.
struct Opening {
    topic: Topic,
    open: ProducerOpen,
    heartbeat_ms: u32,
    keys: KeyPlacement,
}

async fn open_stream<I>(
    shared: &SharedContext,
    connection: Connection,
    segment: Arc<Segment>,
    opening: Opening,
    inbound: I,
    outbox: &Outbox<PublishReply>,
) -> Result<PublishStream<I>, Refusal> {
    let Opening { topic, open, heartbeat_ms, keys } = opening;
    // The count of producers is checked before anything is granted or fenced for this one.
    let mut slot = segment.producer_slot(match &open.identity {
        ProducerIdentity::Named(name) => Some(Bytes::from(name.as_str().to_owned())),
        ProducerIdentity::Resume(token) => Some(token.clone()),
        ProducerIdentity::Session => None,
    })?;
    let opened = segment.ledger().open_producer(open).await;
    let producer = opened.map_err(|error| storage_errors::of_producer(&error))?;
    slot.named(&producer.id);
    let limits = &shared.config.limits;
    let window = Window::new(limits.publish_window_batches, limits.publish_window_bytes);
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
        feature_level: shared.feature_level.get(),
    };
    outbox.push(reply(Reply::Opened(greeting)), 0);
    Ok(PublishStream {
        shared: shared.clone(),
        life: shared.life(&connection, heartbeat_ms),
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
    })
}

fn identity(open: &OpenPublish) -> Result<ProducerIdentity, Refusal> {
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
        Ok(AccessMode::Exclusive) => Ok(Access::Exclusive),
        Ok(AccessMode::ExclusiveWithFencing) => Ok(Access::ExclusiveWithFencing),
        Err(_) => Err(Refusal::request(format!("access mode {} is unknown", open.access))),
    }
}
