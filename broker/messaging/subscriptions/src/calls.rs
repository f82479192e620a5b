//! The unary calls on a subscription: settle, seek, explain and peek. The segment's owner carries them out.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::future::Either;
use geminga_base::errors::Refusal;
use geminga_catalog::{State, Subscription, Topic};
use geminga_connections::{limits::ResourcePool, listener::Connection};
use geminga_core::{
    context::{BrokerContext, SharedContext},
    lifecycle, relay,
};
use geminga_ownership::{
    Segment, SegmentLocation, dispatchers,
    dispatchers::{CommandReply, DispatcherCommand, SettleCommand, TxnAck, deleted},
    open_cursor,
};
use geminga_proto::{
    access::{Action, Scope},
    ids::SegmentId,
    internal::v1::segment_request::{ExplainSegment, SeekSegment, SkipOffsets},
    names::{SubscriptionName, TopicName},
    reason::Reason,
    v1::{
        ExplainRequest, ExplainResponse, PeekRequest, PeekResponse, ReadFrom, SeekRequest,
        SeekResponse, SegmentExplained, SettleRequest, SettleResponse, Settled, SubscriptionStart,
        read_from::From, seek_response::Place,
    },
};
use geminga_publish::elsewhere;
use geminga_runtime::boxed;
use tokio::{sync::oneshot, time::timeout};

use crate::{
    Subscriptions,
    answer_memory::{AnswerMemory, AnswerWithMemory, reserve_read},
    barrier::{ParentLink, name_blocker},
    peek::peek_here,
    reader, start,
    stuck::{describe_stuck, read_key},
};

/// A subscription with its topic.
#[derive(Clone, Copy, Debug)]
pub struct TopicSubscription<'a> {
    pub topic: &'a Topic,
    pub subscription: &'a Subscription,
}

/// The topic and the subscription of a call.
pub async fn subscription_of(
    context: &BrokerContext,
    topic: &str,
    name: &str,
) -> Result<(Topic, Subscription), Refusal> {
    let topic = context.catalog.topic(&TopicName::parse(topic)?).await?;
    let name = SubscriptionName::parse(name)?;
    let subscription = context.catalog.subscription(&topic, &name).await?;
    Ok((topic, subscription))
}

/// As [`subscription_of`], within the lookup limit of the caller's tenant.
#[boxed]
pub(super) async fn subscription_for(
    context: &BrokerContext,
    connection: &Connection,
    topic: &str,
    name: &str,
) -> Result<(Topic, Subscription), Refusal> {
    let _turn = connection.tenant().take(ResourcePool::Lookups, 1).await;
    subscription_of(context, topic, name).await
}

/// As [`subscription_for`], for a pull or a settle on these segments, or on all if none is given. A subscription in use needs no read of
/// the store.
pub async fn subscription_on(
    context: &BrokerContext,
    connection: &Connection,
    topic: &str,
    name: &str,
    segments: &[u32],
) -> Result<(Topic, Subscription), Refusal> {
    match in_use(context, topic, name, segments) {
        Some(cached) => Ok(cached),
        None => subscription_for(context, connection, topic, name).await,
    }
}

/// The cached subscription, if a stale cache can do no harm. A dispatcher that runs here shows that the subscription exists, and has its
/// own settings. For a segment of another broker the cache only finds the owner, which decides for itself.
fn in_use(
    context: &BrokerContext,
    topic: &str,
    name: &str,
    segments: &[u32],
) -> Option<(Topic, Subscription)> {
    let topic = context.metadata_cache.topic_named(&TopicName::parse(topic).ok()?)?;
    let found =
        context.metadata_cache.subscription(topic.id, &SubscriptionName::parse(name).ok()?)?;
    let is_served = |id: SegmentId| match context.ownership.loaded(id) {
        Some(segment) => segment.dispatchers().is_serving(found.id),
        None => context.ownership.claimed_elsewhere(id).is_some(),
    };
    let are_served = match segments {
        [] => topic.segment_ids().all(is_served),
        _ => segments.iter().all(|segment| topic.segment(*segment).is_ok_and(is_served)),
    };
    (are_served && found.state == State::Ready).then(|| (Arc::unwrap_or_clone(topic), found))
}

/// Hands a command to the dispatcher and waits for its answer.
pub(super) async fn ask<T>(
    shared: &Arc<Subscriptions>,
    segment: &Arc<Segment>,
    subscription: &Subscription,
    command: impl FnOnce(CommandReply<T>) -> DispatcherCommand,
    deadline: Duration,
) -> Result<T, Refusal> {
    let (answer, mut answered) = oneshot::channel();
    send_and_await(shared, segment, subscription, || command(answer), &mut answered, deadline).await
}

/// As [`ask`], for a caller that keeps the receiver of the answer.
pub(super) async fn send_and_await<T>(
    shared: &Arc<Subscriptions>,
    segment: &Arc<Segment>,
    subscription: &Subscription,
    command: impl FnOnce() -> DispatcherCommand,
    answered: &mut oneshot::Receiver<Result<T, Refusal>>,
    deadline: Duration,
) -> Result<T, Refusal> {
    let asked = async {
        open_cursor(&shared.core.catalog, segment, subscription).await?;
        start::send(shared, segment, subscription, command()).await?;
        match answered.await {
            Ok(result) => result,
            Err(_) => Err(segment.fenced().await),
        }
    };
    match timeout(deadline, asked).await {
        Ok(result) => result,
        Err(_) => Err(Refusal::new(Reason::DeadlineExceeded, "the call timed out")),
    }
}

/// A settle outside a stream, with a handle that a delivery carried.
pub(crate) async fn settle(
    shared: &Arc<Subscriptions>,
    connection: &Connection,
    request: SettleRequest,
) -> Result<SettleResponse, Refusal> {
    shared.core.admit(connection, &request)?;
    let segments = [request.segment];
    let of =
        subscription_on(&shared.core, connection, &request.topic, &request.subscription, &segments)
            .await?;
    let of = TopicSubscription { topic: &of.0, subscription: &of.1 };
    settle_admitted(shared, connection, of, request).await
}

/// A settle that passed the permission check, of this topic and subscription.
#[boxed]
pub async fn settle_admitted<'a>(
    shared: &'a Arc<Subscriptions>,
    connection: &'a Connection,
    TopicSubscription { topic, subscription }: TopicSubscription<'a>,
    request: SettleRequest,
) -> Result<SettleResponse, Refusal> {
    let settle = request.settle.as_ref().ok_or_else(|| Refusal::request("settle is missing"))?;
    let token = settle.token;
    let ranges_max = shared.core.config.limits.settle_ranges_max;
    let parse = || -> Result<Either<SettleCommand, Box<TxnAck>>, Refusal> {
        if settle.txn.is_empty() {
            return Ok(Either::Left(SettleCommand::parse(settle.clone(), ranges_max)?));
        }
        let principal = connection.pass().caller.principal.as_str();
        Ok(Either::Right(Box::new(TxnAck::parse(settle.clone(), principal, ranges_max)?)))
    };
    let mut next = parse()?;
    let id = topic.segment(request.segment)?;
    let segment = match shared.core.ownership.find(id).await? {
        SegmentLocation::Here(segment) => segment,
        SegmentLocation::Elsewhere(owner) => {
            let remote = relay::RemoteSegment { id, owner };
            return relay::settle(&shared.core, connection, remote, request).await;
        }
    };
    let deadline = shared.core.config.limits.unary_deadline;
    let mut changed: Option<Box<Subscription>> = None;
    let mark_delete_next = loop {
        let command = move |answer| match next {
            Either::Left(wanted) => DispatcherCommand::Settle(wanted, answer),
            Either::Right(ack) => DispatcherCommand::SettleIn(ack, answer),
        };
        let current = changed.as_deref().unwrap_or(subscription);
        match ask(shared, &segment, current, command, deadline).await {
            // Leases outlast the dispatcher of the earlier type.
            Err(why) if changed.is_none() && why.is_type_change() => {}
            settled => break settled?,
        }
        changed =
            Some(Box::new(shared.core.catalog.subscription(topic, &subscription.name).await?));
        next = parse()?;
    };
    Ok(SettleResponse { settled: Some(Settled { token, mark_delete_next }) })
}

/// Moves a subscription, segment by segment. Some may be moved when the call fails; it may be repeated.
pub(crate) async fn seek(
    shared: &SharedContext,
    connection: &Connection,
    request: SeekRequest,
) -> Result<SeekResponse, Refusal> {
    shared.admit(connection, &request)?;
    shared
        .authorizer
        .change(connection.pass(), &request)
        .ended(admitted_seek(shared, connection, request).await)
        .await
}

async fn admitted_seek(
    shared: &SharedContext,
    connection: &Connection,
    request: SeekRequest,
) -> Result<SeekResponse, Refusal> {
    let to = request.to.ok_or_else(|| Refusal::request("the position to seek to is missing"))?;
    if to.from.is_none() {
        return Err(Refusal::request("the position to seek to is missing"));
    }
    let (topic, subscription) =
        subscription_for(shared, connection, &request.topic, &request.subscription).await?;
    let mut ids = subscription.segments_named(&topic, request.segment)?;
    for reset in &subscription.batch_resets {
        let is_moved = ids.iter().any(|id| id.segment == reset.segment);
        if is_moved && to.from != Some(From::Offset(reset.offset)) {
            // A note that stays can only hide settled messages, so a seek does not fail for it.
            let _or_later =
                shared.catalog.take_batch_reset(topic.id, &subscription.name, *reset).await;
        }
    }
    // Parents first: a child that was moved before its parent could get a yes for the parent's old position (SP6).
    ids.sort_by_key(|id| id.segment);
    let mut ids = VecDeque::from(ids);
    let mut response = SeekResponse::default();
    let mut beyond = Vec::new();
    // The latest split that the owners of the moved segments have begun.
    let split_epoch = AtomicU64::new(0);
    let seek = async |id: SegmentId, to| {
        let name = subscription.name.to_string();
        let call = SeekSegment { name, to: Some(to) };
        let reply = relay::ask(shared, id, call).await?;
        split_epoch.fetch_max(reply.split_epoch, Relaxed);
        Ok::<_, Refusal>(Place { segment: id.segment, mark_delete_next: reply.mark_delete_next })
    };
    let end = ReadFrom { from: Some(From::At(SubscriptionStart::Latest.into())) };
    while let Some(id) = ids.pop_front() {
        match seek(id, to).await {
            Err(refusal) if refusal.facts.iter().any(|fact| fact.0 == reader::NEXT_OFFSET) => {
                beyond.push((id, refusal));
            }
            place => response.segments.push(place?),
        }
        // An offset beyond the end of some segments means their end; beyond the end of all, it is an error. So such a segment is
        // moved once any segment has accepted the offset. If that one is its child, the parent is moved late, but to its end, where
        // it has nothing that the child must wait for.
        if !response.segments.is_empty() {
            for (id, _) in std::mem::take(&mut beyond) {
                response.segments.push(seek(id, end).await?);
            }
        }
        // A child that was split off meanwhile may have got its yes before its parent was moved.
        if ids.is_empty() && request.segment.is_none() {
            let mut now = shared.catalog.topic(&topic.name).await?;
            // That may have come from the cache. A split that the store itself does not show is committed after the move, or never.
            if now.id == topic.id && now.layout_epoch < split_epoch.load(Relaxed) {
                let message = "a segment may have been split, and this broker cannot read the layout from the metadata store; repeat the seek";
                let stored = shared.catalog.topic_by_id(topic.id).await;
                let stored = stored.map_err(|_| Refusal::new(Reason::MetadataUnavailable, message));
                now = stored?.unwrap_or(now);
            }
            let count = if now.id == topic.id { now.segments.len() as u32 } else { 0 };
            let added = (id.segment + 1..count).filter(|new| subscription.coverage.covers(*new));
            ids.extend(added.map(|segment| SegmentId { segment, ..id }));
        }
    }
    if let Some((_, refusal)) = beyond.pop() {
        return Err(refusal);
    }
    response.segments.sort_by_key(|place| place.segment);
    Ok(response)
}

/// As [`seek`], on a local segment.
///
/// # Errors
/// The reason why the seek failed.
pub async fn seek_here(
    shared: &Arc<Subscriptions>,
    segment: &Arc<Segment>,
    name: &str,
    to: Option<ReadFrom>,
) -> Result<u64, Refusal> {
    let subscription = here(&shared.core, segment, name).await?;
    let to = reader::sought(segment, to).await?;
    let deadline = shared.core.config.limits.unary_deadline;
    ask(shared, segment, &subscription, |answer| DispatcherCommand::Seek(to, answer), deadline)
        .await
}

/// Settles messages of a local segment without their handles. Returns the first offset that is not settled.
///
/// # Errors
/// INVALID_REQUEST for the ranges; CONSUMER_EXISTS while a Kafka group has members.
pub async fn skip_here(
    shared: &Arc<Subscriptions>,
    segment: &Arc<Segment>,
    request: &SkipOffsets,
) -> Result<u64, Refusal> {
    let limits = &shared.core.config.limits;
    let runs = dispatchers::runs(request.ranges.clone(), limits.settle_ranges_max)?;
    let subscription = here(&shared.core, segment, &request.name).await?;
    let skip = |answer| DispatcherCommand::Skip(runs, answer);
    ask(shared, segment, &subscription, skip, limits.unary_deadline).await
}

/// The subscription of a loaded segment.
pub(super) async fn here(
    shared: &SharedContext,
    segment: &Arc<Segment>,
    name: &str,
) -> Result<Subscription, Refusal> {
    let name = SubscriptionName::parse(name)?;
    let found = shared.catalog.subscription_of(segment.id().topic, &name).await?;
    found.ok_or_else(deleted)
}

/// Explains why messages are not delivered, on all segments or one.
pub(crate) async fn explain(
    shared: &SharedContext,
    connection: &Connection,
    request: ExplainRequest,
) -> Result<ExplainResponse, Refusal> {
    shared.admit(connection, &request)?;
    let (topic, subscription) =
        subscription_for(shared, connection, &request.topic, &request.subscription).await?;
    shared.catalog.pairings().check_writable(topic.name.namespace())?;
    let ids = subscription.segments_named(&topic, request.segment)?;
    let time_limit = shared.config.limits.busy_after;
    let asked = ids.into_iter().map(|id| {
        let call = ExplainSegment { name: subscription.name.to_string() };
        async move {
            match timeout(time_limit, relay::ask(shared, id, call)).await {
                Ok(Ok(Some(explained))) => explained,
                _ => explain_moving(id),
            }
        }
    });
    let mut segments: Vec<SegmentExplained> = futures::future::join_all(asked).await;
    // A handler's error may quote its message (S1).
    let its = Scope::Subscription(topic.name.clone(), subscription.name.clone());
    let readable = shared.authorizer.scopes(&connection.pass().caller, Action::Consume);
    let may_consume = readable.iter().any(|scope| scope.contains(&its))
        && !shared.authorizer.hides(&connection.pass().caller, Action::Consume, &its);
    for segment in &mut segments {
        if !may_consume {
            segment.held.iter_mut().for_each(|held| held.last_error.clear());
        }
        if let Some(stuck) = &mut segment.stuck {
            describe_stuck(stuck, may_consume);
            segment.summary.clone_from(&stuck.summary);
        }
    }
    Ok(ExplainResponse { segments })
}

/// The explanation while no broker serves the segment.
pub(crate) fn explain_moving(id: SegmentId) -> SegmentExplained {
    SegmentExplained {
        segment: id.segment,
        summary: "the segment is moving: nobody serves it at this moment".to_owned(),
        ..SegmentExplained::default()
    }
}

/// As [`explain`], on a local segment.
///
/// # Errors
/// The reason why the subscription cannot be inspected.
pub async fn explain_here(
    shared: &Arc<Subscriptions>,
    segment: &Arc<Segment>,
    name: &str,
) -> Result<SegmentExplained, Refusal> {
    let subscription = here(&shared.core, segment, name).await?;
    let deadline = shared.core.config.limits.unary_deadline;
    let mut explained =
        ask(shared, segment, &subscription, DispatcherCommand::Explain, deadline).await?;
    if let Some(stuck) = &mut explained.stuck {
        Box::pin(read_key(&shared.core, segment, stuck, shared.core.config.limits.busy_after / 4))
            .await;
    } else if let Some(link) = ParentLink::of(segment, &subscription.name, subscription.id) {
        Box::pin(name_blocker(&shared.core, link, &mut explained)).await;
    }
    Ok(explained)
}

/// Reads messages as they are stored.
pub(crate) async fn peek(
    shared: &SharedContext,
    connection: &Connection,
    request: PeekRequest,
) -> Result<AnswerWithMemory<PeekResponse>, Refusal> {
    shared.admit(connection, &request)?;
    peek_admitted(shared, connection, request).await
}

/// A peek that passed the permission check.
#[boxed]
pub async fn peek_admitted(
    shared: &SharedContext,
    connection: &Connection,
    request: PeekRequest,
) -> Result<AnswerWithMemory<PeekResponse>, Refusal> {
    let topic =
        lifecycle::topic_for(shared, connection, &TopicName::parse(&request.topic)?, false).await?;
    let id = shared.metadata_cache.segment_or_scheduled(&topic, request.segment)?;
    match shared.ownership.find(id).await? {
        SegmentLocation::Here(segment) => {
            let peeked = peek_here(shared, connection, &segment, request);
            match timeout(shared.config.limits.unary_deadline, peeked).await {
                Ok(peeked) => peeked,
                Err(_) => Err(Refusal::new(Reason::DeadlineExceeded, "the read timed out")),
            }
        }
        SegmentLocation::Elsewhere(owner) if connection.is_relayed() => {
            Err(elsewhere(&topic, id, owner))
        }
        SegmentLocation::Elsewhere(owner) => {
            let (limits, mut reading) = (&shared.config.limits, None);
            if request.locate.is_none() {
                // Only the owner knows the size of the batch.
                let (pool, bytes) = (ResourcePool::RelayedPeekBytes, limits.batch_bytes_max);
                reading = Some(reserve_read(shared, connection, pool, bytes).await?);
            }
            let remote = relay::RemoteSegment { id, owner };
            let mut relayed = std::pin::pin!(relay::peek(shared, connection, remote, request));
            let peeked = match timeout(limits.busy_after, &mut relayed).await {
                Ok(peeked) => peeked?,
                Err(_) => {
                    // A slow owner must not hold up the peeks at others.
                    reading = None;
                    relayed.await?
                }
            };
            let memory =
                AnswerMemory::for_peek(shared, connection, &peeked.deliveries, reading).await?;
            Ok(memory.holding(peeked))
        }
    }
}
