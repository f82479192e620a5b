//! Opens the consume stream of a subscription's consumer, or of a reader.

use std::{collections::BTreeMap, sync::Arc};

use geminga_core::{
    Refusal, Session,
    config::{ListenerAddressing, PULSAR},
};
use geminga_proto::{
    FEATURE_LEVEL,
    internal::v1::AttachedClient,
    key_hash::key_hash,
    names::{SubscriptionName, TopicName},
    reason::Reason,
    v1::{
        ConsumeOpened, OpenConsume, PayloadFormat, ReadFrom, ReaderName, Route, SeekRequest,
        SubscriptionSettings, SubscriptionStart, SubscriptionType, read_from::From as Place,
    },
};
use geminga_subscriptions::{KEY_SLOTS, LocalConsume};
use tokio::time::timeout;

use super::{
    Consumer,
    chunks::Chunks,
    hash_ranges::{self, HashRanges},
    positions::{Log, at},
    unacked::Unacked,
};
use crate::{
    Pulsar,
    client::{Client, END_MAX, is_cpp},
    codec::pb::{self, ServerError, subscribe::Sharing},
    discovered,
    failure::Failure,
    incoming::Held,
    names, schemas,
    spelling::native,
    topics::Partition,
};

/// Attempts to store a reader's position.
const LEAVE_TRIES_MAX: u32 = 8;

pub(super) type ConsumeStream = LocalConsume<Held>;

/// `sought` is the position of a reader that reconnects after a seek. Its request still has its old start.
pub(super) async fn open(
    client: &Arc<Client>,
    request: &pb::Subscribe,
    sought: Option<ReadFrom>,
) -> Result<Consumer, Failure> {
    let HashRanges { sticky, filter } = hash_ranges::parse(request)?;
    let find = || Partition::find(client, &request.topic, request.creates_topic());
    let partition = client.retrying(find).await?;
    partition.check_readable()?;
    let (session, topic) = (client.session(), partition.name.topic.clone());
    // On a non-persistent topic, consumers and readers alike have a non-durable subscription that starts at the next message.
    let is_persistent = names::is_persistent(&topic);
    let non_durable = (!is_persistent).then(|| pb::Subscribe {
        durable: Some(false),
        start: None,
        ..request.clone()
    });
    let request = non_durable.as_ref().unwrap_or(request);
    if let Some(schema) = schemas::of_client(request.schema.as_ref()) {
        client
            .retrying(|| {
                client.services().registry.check_pulsar_reader_schema(
                    &session,
                    &topic,
                    schema.clone(),
                )
            })
            .await?;
    }
    let (subscription, segment) = (native(&request.subscription), partition.segment.segment);
    // A non-durable consumer names a start only when it reconnects, and then its subscription usually still exists.
    let mut start = request.start.as_ref().filter(|_| !request.durable() && sought.is_none());
    let mut continues = false;
    if start.is_some()
        && let Ok(name) = SubscriptionName::parse(&subscription)
        && client
            .retrying(|| {
                client.services().subscriptions.has_subscription(&session, &topic, &name, segment)
            })
            .await?
    {
        (start, continues) = (None, true);
    }
    let is_reader =
        sought.is_some() || (start.is_some() && request.sharing() == Sharing::Exclusive);
    let (Pulsar { core, discovered: polls, .. }, host) =
        (&*client.pulsar, session.client_address());
    let (created, now_ms) = ((partition.segment.topic, partition.created_at_ms), core.now_ms());
    let mut from_earliest = is_persistent
        && (request.from_earliest()
            || polls.is_new_to((host, request.creates_topic), created, now_ms));
    // C++'s pattern consumer subscribes like any other.
    let may_have_pattern = is_cpp(&client.version) || request.creates_topic == Some(false);
    let may_skip = may_have_pattern
        && request.durable()
        && !from_earliest
        && !is_cached(&session, &topic, &subscription, segment);
    if may_skip {
        let host = (host, topic.namespace());
        from_earliest = Box::pin(polls.is_new_in_cluster(core, host, created)).await;
    }
    // Its polls may come from another address, or their broker may have stopped.
    let may_miss_messages =
        may_skip && !from_earliest && discovered::is_young(partition.created_at_ms, now_ms);
    let mut log = Log {
        client: Arc::clone(client),
        partition,
        subscription: if is_reader { String::new() } else { subscription.clone() },
        compacted: request.read_compacted(),
        had_queue_settings: false,
        batch_index_clients: None,
        batch_reset: None,
        start_entry: None,
    };
    let from = match (start, request.rollback_s()) {
        (None, _) => sought,
        (Some(id), 0) => Some(log.position_of(id).await?),
        (Some(_), back_s) => {
            let time_ms = now_ms.saturating_sub(back_s.saturating_mul(1_000));
            Some(log.fixed(at(Place::TimeMs(time_ms))).await?)
        }
    };
    let named_entry = request.start.as_ref().and_then(|id| u64::try_from(id.entry).ok());
    log.start_entry =
        named_entry.filter(|entry| is_reader && from == Some(at(Place::Offset(*entry))));
    let reader_name = (is_reader && !subscription.is_empty()).then(|| {
        // A reader that reconnects has the same three, and need not wait for its earlier stream to end.
        let instance = format!("{host} {} {}", request.consumer_id, request.name());
        ReaderName { name: subscription.clone(), instance: key_hash(instance.as_bytes()).into() }
    });
    let attached = AttachedClient {
        subscription: log.subscription.clone(),
        reader_name: if is_reader { subscription.clone() } else { String::new() },
        key_slots: sticky.iter().flat_map(|range| [range.first, range.last]).collect(),
        ..client.attached(request.name(), &request.properties)
    };
    let again = OpenConsume {
        key_slots: sticky,
        reader_name,
        topic: topic.to_string(),
        segment,
        subscription: log.subscription.clone(),
        consumer_name: if is_reader { String::new() } else { native(request.name()) },
        compacted: log.compacted,
        whole_batches: PayloadFormat::Pulsar.into(),
        priority: u32::try_from(request.priority()).unwrap_or(0),
        route: Route::Relay.into(),
        feature_level: FEATURE_LEVEL,
        ..OpenConsume::default()
    };
    let first = match is_reader {
        true => OpenConsume { reader: from, ..again.clone() },
        // If it is deleted meanwhile, the next attempt begins at the client's position instead of the initial one.
        false if continues => {
            OpenConsume { create_at: None, ..creating(request, from_earliest, again.clone()) }
        }
        false => creating(request, from_earliest, again.clone()),
    };
    if sought.is_some() && may_reconnect_elsewhere(&log) {
        Box::pin(delete_if_unused(&log, &subscription)).await; // see `leave_position`
    }
    if !is_reader && let Some(from) = from {
        Box::pin(create_at(&log, &first, from)).await?;
    }
    let opened = client.retrying(|| open_stream(client, &first)).await;
    let (stream, opened) = opened.map_err(|refusal| failure_of(client, &first, refusal))?;
    if may_miss_messages && opened.mark_delete_next > 0 {
        tracing::warn!(%topic, segment, subscription, skipped = opened.mark_delete_next, "a new Pulsar subscription starts behind the first messages of a new topic; if it is that of a C++ or Python pattern consumer, give that the initial position Earliest, and run: geminga sub seek {topic} {subscription} --to earliest");
    }
    log.had_queue_settings = opened.queue.as_ref().is_some_and(names::splits_batches);
    let attached = AttachedClient { reader_offset: opened.mark_delete_next, ..attached };
    Ok(Consumer {
        announced: client.services().inspector.announce_client(log.partition.segment, attached),
        schemas: client.services().registry.pulsar_reader(
            &session,
            &topic,
            schemas::as_sent(request.schema.as_ref()),
        )?,
        log,
        id: request.consumer_id,
        named: subscription,
        sharing: request.sharing(),
        is_durable: request.durable(),
        is_persistent,
        from_earliest: request.from_earliest(),
        again: OpenConsume { replaces: opened.instance, ..again },
        stream,
        successor: None,
        is_leaving: false,
        granted: 0,
        permits: 0,
        granted_bytes: 0,
        received_bytes: 0,
        permits_owed: 0,
        epoch: request.epoch,
        revocations: 0,
        settled_below: opened.mark_delete_next,
        delivered_below: opened.mark_delete_next,
        rewound_from: 0,
        unreadable_at: None,
        unacked: Unacked::default(),
        chunks: Chunks::default(),
        filter,
        has_schema: request.schema.as_ref().is_some_and(|schema| schema.kind > 0),
        last_token: 0,
        answered_token: 0,
        awaited: BTreeMap::new(),
    })
}

fn is_cached(session: &Session, topic: &TopicName, subscription: &str, segment: u32) -> bool {
    let found = session.cached_topic(topic).zip(SubscriptionName::parse(subscription).ok());
    let found = found.and_then(|(topic, name)| session.cached_subscription(&topic, &name));
    found.is_some_and(|found| found.coverage.covers(segment))
}

/// A consumer that reconnects may find its own earlier stream, until that one's connection times out. Go's client would close it for
/// good after ConsumerBusy, or if its subscription is being deleted.
fn failure_of(client: &Client, open: &OpenConsume, refusal: Refusal) -> Failure {
    let has_own_name = refusal.reason == Reason::ConsumerExists
        && refusal
            .facts
            .iter()
            .any(|(fact, name)| fact == "consumer" && *name == open.consumer_name);
    // A reader that reconnects from another address is not recognised.
    let has_own_name =
        has_own_name || (refusal.reason == Reason::ConsumerExists && open.reader_name.is_some());
    let is_deleted = refusal.reason == Reason::SubscriptionNotFound;
    if let Some((_, rival)) = refusal.facts.iter().find(|(fact, _)| fact == KEY_SLOTS) {
        let is_own = client.is_go() && *rival == open.consumer_name;
        let code =
            if is_own { ServerError::ServiceNotReady } else { ServerError::ConsumerAssignError };
        return Failure::new(code, refusal.message.clone());
    }
    let mut failure = Failure::from(refusal);
    if is_deleted || (has_own_name && client.is_go()) {
        failure.code = ServerError::ServiceNotReady;
    }
    failure
}

/// The frame that also creates a missing subscription.
fn creating(request: &pb::Subscribe, from_earliest: bool, open: OpenConsume) -> OpenConsume {
    let start = match from_earliest {
        true => SubscriptionStart::Earliest,
        false => SubscriptionStart::Latest,
    };
    let kind = match request.sharing() {
        Sharing::Exclusive => SubscriptionType::Exclusive,
        Sharing::Shared => SubscriptionType::Shared,
        Sharing::Failover => SubscriptionType::Failover,
        Sharing::KeyShared => SubscriptionType::KeyShared,
    };
    OpenConsume {
        create_at: Some(start.into()),
        settings: Some(SubscriptionSettings { r#type: kind.into(), ..Default::default() }),
        temporary: !request.durable(),
        ..open
    }
}

fn may_reconnect_elsewhere(log: &Log) -> bool {
    let core = &log.client.pulsar.core;
    let brokers = core.brokers(PULSAR);
    let is_front = core.config().addressing(PULSAR) == ListenerAddressing::Front;
    (is_front || brokers.all_serve(log.partition.segment.topic)) && brokers.list().len() > 1
}

/// A reader reconnects after a seek, and does not name a time again. In case it reaches another broker, its position waits in the
/// non-durable subscription that it names, which it then continues as a consumer.
pub(super) async fn leave_position(reader: &Consumer, to: ReadFrom) -> Result<(), Refusal> {
    if !may_reconnect_elsewhere(&reader.log) || SubscriptionName::parse(&reader.named).is_err() {
        return Ok(());
    }
    let kind = SubscriptionType::Exclusive.into();
    let open = OpenConsume {
        subscription: reader.named.clone(),
        create_at: Some(SubscriptionStart::Earliest.into()),
        settings: Some(SubscriptionSettings { r#type: kind, ..Default::default() }),
        temporary: true,
        replaces: 0,
        reader_name: None,
        ..reader.again.clone()
    };
    // The reader of another partition may have reconnected already, and deleted the subscription that they share.
    let is_deleted = |refusal: &Refusal| {
        refusal.reason == Reason::SubscriptionNotFound
            || refusal.facts.iter().any(|(fact, _)| fact == "deleting")
    };
    for _ in 1..LEAVE_TRIES_MAX {
        match Box::pin(create_at(&reader.log, &open, to)).await {
            Err(refusal) if is_deleted(&refusal) => {}
            done => return done,
        }
    }
    Box::pin(create_at(&reader.log, &open, to)).await
}

/// Deletes a non-durable subscription on this partition, unless it has consumers. After a failure the broker does that later.
pub(super) async fn delete_if_unused(log: &Log, subscription: &str) {
    let Ok(name) = SubscriptionName::parse(subscription) else { return };
    let (session, topic) = (log.client.session(), &log.partition.name.topic);
    let segment = log.partition.segment.segment;
    if let Ok(false) = log
        .client
        .services()
        .subscriptions
        .delete_cursor_if_unused(&session, topic, &name, segment)
        .await
    {
        let _or_by_the_broker =
            log.client.services().subscriptions.delete_if_unused(&session, topic, &name).await;
    }
}

/// Creates a non-durable subscription at the position that its consumer had reached.
async fn create_at(log: &Log, open: &OpenConsume, from: ReadFrom) -> Result<(), Refusal> {
    let (mut stream, _) = log.client.retrying(|| open_stream(&log.client, open)).await?;
    stream.close();
    let _or_dropped = timeout(END_MAX, async { while stream.next().await.is_ok() {} }).await;
    seek(log, &open.subscription, from).await
}

/// Moves the subscription on this partition. That ends the streams of all its consumers there.
pub(super) async fn seek(log: &Log, subscription: &str, to: ReadFrom) -> Result<(), Refusal> {
    let request = SeekRequest {
        topic: log.partition.name.topic.to_string(),
        segment: Some(log.partition.segment.segment),
        subscription: subscription.to_owned(),
        to: Some(to),
    };
    let session = log.client.session();
    log.client
        .retrying(|| log.client.services().subscriptions.seek(&session, request.clone()))
        .await
        .map(drop)
}

pub(super) async fn open_stream(
    client: &Client,
    open: &OpenConsume,
) -> Result<(ConsumeStream, ConsumeOpened), Refusal> {
    ConsumeStream::open_consume(&client.services().subscriptions, &client.session(), open).await
}
