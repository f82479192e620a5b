//! Opens a producer's publish stream, at first and again.

use std::{collections::BTreeMap, sync::Arc};

use geminga_core::Refusal;
use geminga_proto::{
    FEATURE_LEVEL,
    admin::v1::CreateSubscriptionRequest,
    internal::v1::AttachedClient,
    reason::Reason,
    v1::{AccessMode, OpenPublish, PublishOpened, Route, SubscriptionStart, publish_reply::Reply},
};
use geminga_subscriptions::LocalPublish;

use super::{Producer, sends::Sends};
use crate::{
    client::Client,
    codec::{
        Kind,
        pb::{self, ServerError, producer::Access},
    },
    failure::Failure,
    incoming::Held,
    names, schemas,
    spelling::native,
    topics::Partition,
};

pub(super) type PublishStream = LocalPublish<Held>;

/// Returns the producer, and the answer to its request.
pub(super) async fn open(
    client: &Arc<Client>,
    request: &pb::Producer,
) -> Result<(Producer, pb::ProducerSuccess), Failure> {
    let partition = client.retrying(|| Partition::find(client, &request.topic, true)).await?;
    if partition.is_terminated {
        return Err(Refusal::terminated().into());
    }
    let (session, topic) = (client.session(), &partition.name.topic);
    let schema = schemas::registered(client, topic, request.schema.as_ref()).await?;
    let mut framings = BTreeMap::new();
    if let Some(schema) = &schema {
        let framing = client
            .retrying(|| {
                client.services().registry.pulsar_schema_framing(&session, topic, schema.clone())
            })
            .await?;
        framings.insert(schema.version, framing);
    }
    if !request.initial_subscription().is_empty() && names::is_persistent(topic) {
        let create = CreateSubscriptionRequest {
            topic: topic.to_string(),
            name: native(request.initial_subscription()),
            start: SubscriptionStart::Earliest.into(),
            settings: None,
            queue: None,
        };
        let segment = Some(partition.segment.segment);
        client
            .retrying(|| {
                client.services().subscriptions.create_untyped_subscription(
                    &session,
                    create.clone(),
                    segment,
                )
            })
            .await?;
    }
    let name = match request.name() {
        "" => format!("geminga-{:016x}", client.pulsar.core.random().u64()),
        name => name.to_owned(),
    };
    let is_shared = request.access() == Access::Shared;
    let access = match request.access() {
        Access::Shared => AccessMode::Shared,
        Access::Exclusive => AccessMode::Exclusive,
        Access::WaitForExclusive => AccessMode::WaitForExclusive,
        Access::ExclusiveWithFencing => AccessMode::ExclusiveWithFencing,
    };
    let first = OpenPublish {
        topic: topic.to_string(),
        segment: partition.segment.segment,
        unique_name: native(&name),
        access: access.into(),
        // Go's client sends one for a shared producer too.
        held_epoch: request.topic_epoch.filter(|_| !is_shared),
        route: Route::Relay.into(),
        feature_level: FEATURE_LEVEL,
        topic_must_exist: true,
        ..OpenPublish::default()
    };
    let mut success = pb::ProducerSuccess {
        request_id: request.request_id,
        name,
        last_sequence_id: -1,
        schema_version: schema
            .as_ref()
            .map(|one| schemas::version_bytes(one.version))
            .unwrap_or_default(),
        topic_epoch: None,
        is_ready: false,
    };
    let while_waiting = (access == AccessMode::WaitForExclusive).then_some(&success);
    let opened = client.retrying(|| open_stream(client, &first, while_waiting)).await;
    let (stream, opened) = opened.map_err(|refusal| failure_of(refusal, is_shared))?;
    let sends = Sends::new(&opened);
    (success.is_ready, success.last_sequence_id) = (true, sends.last_sequence_id);
    success.topic_epoch = (!is_shared).then_some(opened.producer_epoch);
    let access = if is_shared { AccessMode::Shared } else { AccessMode::Exclusive };
    // Under the same stream number the epoch stays, so the client's `topic_epoch` remains valid.
    let again = OpenPublish {
        access: access.into(),
        stream_number: opened.stream_number,
        held_epoch: opened.resume_token.is_empty().then_some(opened.producer_epoch),
        resume_token: opened.resume_token,
        ..first
    };
    let attached =
        AttachedClient { is_producer: true, ..client.attached(&success.name, &request.properties) };
    let producer = Producer {
        client: Arc::clone(client),
        id: request.producer_id,
        announced: client.services().inspector.announce_client(partition.segment, attached),
        partition,
        again,
        stream,
        sends,
        framings,
        is_leaving: false,
        ending: None,
    };
    Ok((producer, success))
}

/// The client gets `while_waiting` if the stream waits for exclusive access, so that its request does not time out.
pub(super) async fn open_stream(
    client: &Client,
    open: &OpenPublish,
    mut while_waiting: Option<&pb::ProducerSuccess>,
) -> Result<(PublishStream, PublishOpened), Refusal> {
    let mut stream =
        PublishStream::open_publish(&client.services().publishing, &client.session(), open)?;
    loop {
        if let Some(Reply::Opened(opened)) = stream.next().await?.reply {
            return Ok((stream, opened));
        }
        if let Some(not_ready) = while_waiting.take() {
            client.out.reply(Kind::ProducerSuccess, not_ready);
        }
    }
}

/// As in Pulsar, a producer that cannot get exclusive access is fenced, and one whose name is in use is busy.
fn failure_of(refusal: Refusal, is_shared: bool) -> Failure {
    let is_of_name = refusal.facts.iter().any(|(name, _)| name == "unique_name");
    let is_fenced = refusal.reason == Reason::ProducerExists && !is_shared && !is_of_name;
    let failure = Failure::from(refusal);
    if is_fenced { Failure { code: ServerError::ProducerFenced, ..failure } } else { failure }
}
