//! Opens a consume stream: checks its first frame, and hands it to a dispatcher, a reader or the relay.

use std::sync::Arc;

use futures::StreamExt;
use geminga_base::{config::BrokerLimits, errors::Refusal};
use geminga_catalog::{
    NewSubscriptionOptions, State, Subscription, SubscriptionFlags, Topic,
    queue_settings::parse_filter, start_of,
};
use geminga_connections::{
    limits::ResourcePool,
    listener::{
        ActivityName, Connection, StreamOutbox, check_heartbeat, first_frame, known_frames,
        not_opened,
    },
};
use geminga_core::{context::SharedContext, default_retention, lifecycle, relay};
use geminga_ownership::{
    SegmentLocation, UnorderedStream,
    dispatchers::{
        AckStyle, AttachRequest, ConsumeFrames, ConsumerSpec, DispatcherCommand,
        IfSubscriptionMissing,
    },
    open_cursor,
};
use geminga_proto::{
    Feature,
    admin::v1::CreateSubscriptionRequest,
    ids::SegmentId,
    names::{ConsumerName, SubscriptionName, TopicName},
    reason::Reason,
    v1::{
        Claim, ConsumeFrame, ConsumeReply, OpenConsume, PayloadFormat, SubscriptionType,
        consume_frame::Frame,
    },
};
use geminga_publish::{check_layout, check_route, elsewhere, relays};
use geminga_records::filter::Filter;
use tokio::{sync::oneshot, time::timeout};
use tracing::Instrument;

use crate::{
    Subscriptions, coverage,
    local_stream::{is_local_feed, with_feed_pings},
    reader,
    reader::Reader,
    reader_filter::ReaderFilter,
    reader_throttle::ReaderThrottle,
    splits, start, sticky, takeover, unused,
};

/// Runs a stream until it has ended and its outbox is finished.
pub(crate) async fn serve(
    shared: &Arc<Subscriptions>,
    connection: &Connection,
    mut inbound: ConsumeFrames,
    outbox: StreamOutbox<ConsumeReply>,
) -> Result<(), Refusal> {
    let mut outbox = Some(outbox);
    let served = shared.core.until_over(
        connection,
        Box::pin(async {
            let deadline = shared.core.config.limits.open_deadline;
            let Some(first) = first_frame(&mut inbound, deadline).await? else { return Ok(()) };
            let ConsumeFrame { frame: Some(Frame::Open(open)) } = first else {
                return Err(not_opened());
            };
            let span = tracing::info_span!(
                "consume",
                topic = open.topic,
                segment = open.segment,
                subscription = open.subscription
            );
            // Boxed, so that the stream's future does not keep space for this one-time step.
            let opening = Box::pin(open_stream(shared, connection, open, inbound, &mut outbox));
            let Some((end, _unordered)) = opening.instrument(span).await? else { return Ok(()) };
            end.await.map_err(|_| Refusal::new(Reason::Internal, "the dispatcher ended early"))?
        }),
    );
    let result = served.await;
    if let Some(outbox) = outbox {
        outbox.finish(result.clone());
    }
    result
}

/// Receives the result of a stream that a dispatcher serves.
type End = oneshot::Receiver<Result<(), Refusal>>;

/// The source of a stream on a topic.
enum Source {
    Reader { filter: Option<Filter>, whole_batches: PayloadFormat },
    Subscription(SubscriptionName, ConsumerSpec),
}

/// None: the stream was served here, to its end.
async fn open_stream(
    shared: &Arc<Subscriptions>,
    connection: &Connection,
    open: OpenConsume,
    inbound: ConsumeFrames,
    outbox: &mut Option<StreamOutbox<ConsumeReply>>,
) -> Result<Option<(End, Option<UnorderedStream>)>, Refusal> {
    if crate::inboxes::is_for_inbox(&open) {
        let inbound = with_feed_pings(connection, inbound);
        return Box::pin(crate::inboxes::serve(shared, connection, open, inbound, outbox))
            .await
            .map(|()| None);
    }
    shared.core.admit(connection, &open)?;
    shared.core.check_stream(connection)?;
    let turn = connection.tenant().take(ResourcePool::Lookups, 1).await;
    let (topic, id, source) = parse(&shared.core, &open).await?;
    drop(turn);
    if let Some(outbox) = outbox.as_ref() {
        let activity = ActivityName::consumer(&topic.name, &open.subscription, &open.consumer_name);
        outbox.count_in(connection.client().stream(activity));
    }
    if let Source::Subscription(..) = source {
        default_retention::note_use_by(&shared.core, connection, &topic).await;
    }
    let inbound = known_frames(inbound, open.feature_level).boxed();
    let segment = match shared.core.ownership.find(id).await? {
        SegmentLocation::Here(segment) => segment,
        SegmentLocation::Elsewhere(owner)
            if relays(&shared.core, connection, &topic, open.route) =>
        {
            let Some(outbox) = outbox else { return Ok(None) };
            drop(source); // the owner parses the original frame
            let remote = relay::RemoteSegment { id, owner };
            let inbound = with_feed_pings(connection, inbound);
            return relay::consume(&shared.core, connection, remote, open, inbound, outbox)
                .await
                .map(|()| None);
        }
        SegmentLocation::Elsewhere(owner) => return Err(elsewhere(&topic, id, owner)),
    };
    let is_pulsar = match &source {
        Source::Reader { whole_batches, .. } => *whole_batches == PayloadFormat::Pulsar,
        Source::Subscription(_, spec) => matches!(spec.acks, AckStyle::ByBatch { .. }),
    };
    let unordered = splits::list_if_unordered(connection, &topic, &segment, &open, is_pulsar);
    let (name, mut spec) = match source {
        Source::Subscription(name, spec) => (name, spec),
        Source::Reader { filter, whole_batches } => {
            let _named = sticky::take_name(&segment, &open)?;
            let (next, compacted) = reader::begin(&segment, &open).await?;
            let (shared, layout_epoch) = (shared.clone(), topic.layout_epoch);
            let reader_throttle =
                ReaderThrottle::new(&segment, shared.core.life(connection, open.heartbeat_ms));
            let _counted = segment.count_reader();
            let reader = Reader {
                shared: Arc::clone(&shared),
                segment,
                layout_epoch,
                next,
                compacted,
                whole_batches,
                granted: (0, 0),
                used: (0, 0),
                skipped: 0,
                filter: filter.map(ReaderFilter::new),
                reader_throttle,
            };
            let Some(outbox) = outbox else { return Ok(None) };
            return reader.run(inbound, outbox).await.map(|()| None);
        }
    };
    if is_pulsar
        && open.create_at.is_some()
        && !open.temporary
        && segment.reader_names.contains(name.as_str())
    {
        let message = format!(
            "NonDurable subscription with the same name already exists: a reader uses the name {name}"
        );
        return Err(Refusal::new(Reason::AlreadyExists, message));
    }
    let subscription = subscription(&shared.core, connection, &topic, name, &spec, &open).await?;
    let warning = match &mut spec.if_missing {
        IfSubscriptionMissing::Create { settings, .. } => {
            *settings = settings.as_ref().map(|asked| subscription.meant_by(asked));
            subscription.admits(&topic, settings.as_ref(), open.queue.as_ref())?
        }
        IfSubscriptionMissing::Refuse => String::new(),
    };
    check_fit(&subscription, &spec, open.temporary)?;
    let followed = Box::pin(segment.dispatchers().follow_type(&subscription));
    let _or_the_dispatcher_refuses =
        timeout(shared.core.config.limits.unary_deadline, followed).await;
    coverage::widen_for(shared, &segment, &subscription, &open, &spec.acks).await?;
    open_cursor(&shared.core.catalog, &segment, &subscription).await?;
    takeover::place(shared, &segment, &subscription, open.create_at()).await?;
    let Some(outbox) = outbox.take() else { return Ok(None) };
    let (ended, end) = oneshot::channel();
    let mut life = shared.core.life(connection, open.heartbeat_ms);
    if is_local_feed(connection) {
        life.stop_beats();
    }
    let attach = AttachRequest {
        principal: connection.pass().caller.principal.as_str().to_owned(),
        life,
        spec: ConsumerSpec { caller: Some(connection.pass().address), warning, ..spec },
        layout_epoch: topic.layout_epoch,
        segments: u32::try_from(topic.segments.len()).unwrap_or(u32::MAX),
        frames: inbound,
        outbox,
        ended,
    };
    start::send(shared, &segment, &subscription, DispatcherCommand::Attach(Box::new(attach)))
        .await?;
    Ok(Some((end, unordered)))
}

/// Parses an open frame before anything is loaded or relayed. The order of the checks decides which refusal a client gets.
async fn parse(
    shared: &SharedContext,
    open: &OpenConsume,
) -> Result<(Topic, SegmentId, Source), Refusal> {
    let topic_name = TopicName::parse(&open.topic)?;
    check_heartbeat(open.heartbeat_ms)?;
    check_route(open.route)?;
    if !open.consumer_name.is_empty() {
        ConsumerName::parse(&open.consumer_name)?;
    }
    check_claims(&open.claims, &shared.config.limits)?;
    let settings = open.settings.as_ref().map(geminga_catalog::settings).transpose()?;
    let (acks, filter) = (parse_acks(open)?, parse_filter(&open.filter)?);
    Box::pin(check_queue(shared, open)).await?;
    let key_slots = Box::pin(sticky::parse(shared, open)).await?;
    let reads_view = open.compacted && open.reader.is_none();
    let is_pulsar = matches!(acks, AckStyle::ByBatch { .. });
    if is_pulsar || open.priority != 0 || open.temporary || reads_view {
        shared.require(Feature::Pulsar).await?;
    }
    let topic = shared.catalog.topic(&topic_name).await?;
    check_layout(&topic, open.layout_epoch)?;
    splits::check_client(&topic, open, is_pulsar)?;
    let id = topic.segment(open.segment)?;
    if open.reader.is_some() {
        if !open.subscription.is_empty() || open.create_at.is_some() || !open.claims.is_empty() {
            return Err(Refusal::request("a reader has no subscription, and claims nothing"));
        }
        return Ok((topic, id, Source::Reader { filter, whole_batches: open.whole_batches() }));
    }
    check_compacted(open.compacted, settings.as_ref().map(|it| it.r#type()).unwrap_or_default())?;
    let name = SubscriptionName::parse(&open.subscription)?;
    let if_missing = match open.create_at {
        Some(start) => {
            start_of(start).map(|_| IfSubscriptionMissing::Create { start, settings })?
        }
        None => shared
            .catalog
            .subscription(&topic, &name)
            .await
            .map(|_| IfSubscriptionMissing::Refuse)?,
    };
    let spec = ConsumerSpec { key_slots, ..consumer_spec(open, acks, if_missing) };
    Ok((topic, id, Source::Subscription(name, spec)))
}

pub(super) fn consumer_spec(
    open: &OpenConsume,
    acks: AckStyle,
    if_missing: IfSubscriptionMissing,
) -> ConsumerSpec {
    ConsumerSpec {
        name: open.consumer_name.clone(),
        caller: None,
        acks,
        if_missing,
        warning: String::new(),
        priority: open.priority,
        home: open.home(),
        compacted: open.compacted,
        reports_starts: open.reports_starts,
        alone: open.alone,
        stopped: open.stopped,
        as_queue: open.as_queue,
        waits_for_active: open.waits_for_active,
        refunds_releases: open.refunds_releases,
        short_deliveries: open.short_deliveries,
        feed: open.feed,
        key_slots: None,
    }
}

/// Checks the fields that need feature level 14.
async fn check_queue(shared: &SharedContext, open: &OpenConsume) -> Result<(), Refusal> {
    let has_filter = !open.filter.is_empty();
    if has_filter && open.reader.is_none() {
        let message = "filter is for readers: a subscription's filter is among its queue settings";
        return Err(Refusal::request(message));
    }
    if has_filter || open.alone || open.stopped || open.as_queue {
        shared.require(Feature::Queues).await?;
    }
    // Shared subscriptions allow every setting. The real type is checked if the subscription is created.
    lifecycle::check_queue(shared, open.queue.as_ref(), SubscriptionType::Shared).await
}

fn parse_acks(open: &OpenConsume) -> Result<AckStyle, Refusal> {
    let is_other = open.reader.is_some() || open.whole_batches != 0;
    if open.feed.is_some_and(|feed| feed.instance == 0 || is_other) {
        let message = "a feed needs an instance other than 0, and neither reader nor whole_batches";
        return Err(Refusal::request(message));
    }
    let (claims, resumes) = (open.claims.clone(), open.resumes);
    let replaces = (open.replaces != 0).then_some(open.replaces);
    match PayloadFormat::try_from(open.whole_batches) {
        Ok(PayloadFormat::Unspecified) if replaces.is_none() => {
            Ok(AckStyle::ByHandle { claims, resumes })
        }
        Ok(PayloadFormat::Unspecified) => Err(Refusal::request("replaces needs whole_batches")),
        Ok(PayloadFormat::Pulsar) if claims.is_empty() && !resumes => {
            Ok(AckStyle::ByBatch { replaces })
        }
        Ok(PayloadFormat::Pulsar) => Err(Refusal::request(
            "a consumer of whole batches continues with replaces: leave out claims and resumes",
        )),
        _ => Err(Refusal::request("whole_batches must be PAYLOAD_FORMAT_PULSAR, or be left out")),
    }
}

fn check_compacted(compacted: bool, kind: SubscriptionType) -> Result<(), Refusal> {
    if compacted && matches!(kind, SubscriptionType::Shared | SubscriptionType::KeyShared) {
        let message =
            "only readers and exclusive or failover subscriptions can read the compacted view";
        return Err(Refusal::request(message));
    }
    Ok(())
}

/// Checks that the subscription is of the kind that the consumer relies on.
fn check_fit(found: &Subscription, spec: &ConsumerSpec, temporary: bool) -> Result<(), Refusal> {
    check_compacted(spec.compacted, found.settings.r#type())?;
    let is_temporary = found.flags.is_temporary;
    if (temporary || matches!(spec.acks, AckStyle::ByBatch { .. })) && temporary != is_temporary {
        let is = if is_temporary { "temporary (non-durable)" } else { "durable" };
        let message =
            format!("subscription {} is {is}: ask for the same, or use another name", found.name);
        return Err(Refusal::new(Reason::AlreadyExists, message));
    }
    Ok(())
}

pub(super) fn check_claims(claims: &[Claim], limits: &BrokerLimits) -> Result<(), Refusal> {
    let bytes = claims.iter().map(prost::Message::encoded_len).sum();
    for (name, is, limit) in [
        ("claims_max", claims.len(), limits.claims_max),
        ("claims_bytes_max", bytes, limits.claims_bytes_max),
    ] {
        if is > limit {
            let message = format!("the claims have {is}, {name} is {limit}: leave some out");
            return Err(Refusal::request(message).with(name, limit));
        }
    }
    Ok(())
}

/// The subscription of an open frame; created if it is missing and the frame asks for that. An existing one needs no write, so it
/// opens even while the store is unavailable.
async fn subscription(
    shared: &SharedContext,
    connection: &Connection,
    topic: &Topic,
    name: SubscriptionName,
    spec: &ConsumerSpec,
    open: &OpenConsume,
) -> Result<Subscription, Refusal> {
    let found = shared.catalog.subscription(topic, &name).await;
    let IfSubscriptionMissing::Create { start, settings } = spec.if_missing.clone() else {
        return found;
    };
    match found {
        Ok(found)
            if found.flags.is_placeholder
                && (found.agrees(topic, settings.as_ref()).is_err() || open.queue.is_some()) => {}
        Ok(mut found) if found.state == State::Ready => {
            if let Some(asked) = &settings {
                found = Box::pin(unused::with_type(shared, topic, found, asked.r#type())).await?;
            }
            return Ok(found);
        }
        Err(refusal) if refusal.reason != Reason::SubscriptionNotFound => return Err(refusal),
        _ => {}
    }
    let kind = settings.as_ref().map(|settings| settings.r#type()).unwrap_or_default();
    lifecycle::check_queue(shared, open.queue.as_ref(), kind).await?;
    let _turn = connection.tenant().take(ResourcePool::Changes, 1).await;
    lifecycle::check_refusing_limit(shared, connection.pass(), topic, &name, open.queue.as_ref())
        .await?;
    let letters_by = match &settings {
        Some(settings) => {
            lifecycle::check_dead_letter_topic(shared, connection.pass(), topic, &name, settings)
                .await?
        }
        None => Vec::new(),
    };
    let asked = CreateSubscriptionRequest {
        topic: open.topic.clone(),
        name: name.to_string(),
        start,
        settings,
        queue: open.queue.clone(),
    };
    let change = shared.authorizer.change(connection.pass(), &asked);
    let flags = SubscriptionFlags {
        is_untyped: matches!(spec.acks, AckStyle::ByBatch { .. }),
        is_temporary: open.temporary,
        reads_view: spec.compacted,
        ..SubscriptionFlags::default()
    };
    let coverage =
        coverage::first_coverage(shared, topic, coverage::segment_named_by(open, &spec.acks));
    let start = NewSubscriptionOptions {
        any_settings: true,
        flags,
        coverage,
        queue: open.queue.clone(),
        ..NewSubscriptionOptions::new(start_of(start)?, true)
    };
    let settings = asked.settings.as_ref();
    let created =
        lifecycle::create_subscription(shared, topic, &name, start, settings, &letters_by).await;
    change.ended(created).await
}

#[cfg(test)]
mod tests {
    use super::{AckStyle, OpenConsume, PayloadFormat, parse_acks};

    #[test]
    fn a_consumer_resumes_by_handle_or_replaces_by_batch() {
        let acks = |whole_batches: i32, resumes: bool, replaces: u64| {
            let open = OpenConsume { whole_batches, resumes, replaces, ..OpenConsume::default() };
            parse_acks(&open).ok()
        };
        let pulsar = i32::from(PayloadFormat::Pulsar);
        assert_eq!(
            acks(0, true, 0),
            Some(AckStyle::ByHandle { claims: Vec::new(), resumes: true })
        );
        assert_eq!(acks(pulsar, false, 0), Some(AckStyle::ByBatch { replaces: None }));
        assert_eq!(acks(pulsar, false, 7), Some(AckStyle::ByBatch { replaces: Some(7) }));
        assert_eq!(acks(0, false, 7), None);
        assert_eq!(acks(pulsar, true, 0), None);
        assert_eq!(acks(99, false, 0), None);
    }
}
