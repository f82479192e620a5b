//! The requests that a segment's owner serves for other brokers and for itself: the other end of [`crate::relay::ask`].

use std::time::Duration;

use futures::{
    FutureExt, StreamExt, TryStreamExt,
    future::BoxFuture,
    stream::{BoxStream, MapErr},
};
use geminga_proto::{
    admin::v1::SegmentState,
    ids::{SegmentId, SubscriptionId, TopicId},
    internal::v1::{
        AwaitTopologyReply, AwaitTopologyRequest, PresenceReply, PresenceRequest, ReportReply,
        ReportRequest, SegmentReply, SegmentRequest,
        segment_request::{EnsureCursor, Verb},
        segments_server::Segments,
    },
    names::SubscriptionName,
    reason::Reason,
};
use tokio::time::{Instant, timeout};
use tonic::{Request, Response, Status};

use crate::{
    admin::{describe, splits},
    amqp,
    balancer::Balancer,
    catalog::State,
    console::{Tracker, preview_here, read_producers_here, take_off_here, unsettled_here},
    context::SharedContext,
    errors::Refusal,
    limits::Tenant,
    listener::Connection,
    ownership::make_cursor,
    publish,
    relay::{Steps, in_steps, walk_here},
    schemas, storage_errors, subscription, tier,
};

/// A move waits this long for the next owner to prepare; the old owner serves meanwhile.
const PREPARE_MAX: Duration = Duration::from_millis(100);

/// Carries out a request about a segment that this broker owns.
///
/// # Errors
/// NOT_OWNER with the owner; other errors depend on the verb.
pub(crate) fn perform<'a>(
    context: &'a SharedContext,
    id: SegmentId,
    verb: &'a Verb,
) -> BoxFuture<'a, Result<SegmentReply, Refusal>> {
    performed(context, id, verb).boxed()
}

async fn performed(
    context: &SharedContext,
    id: SegmentId,
    verb: &Verb,
) -> Result<SegmentReply, Refusal> {
    let ownership = &context.ownership;
    let mut reply = SegmentReply::default();
    match verb {
        Verb::Expect(expect) => {
            ownership.expect(id, Duration::from_millis(u64::from(expect.within_ms)))?;
            ownership.managed().prepare(Instant::now() + PREPARE_MAX).await;
        }
        Verb::Take(_) => ownership.take(id),
        Verb::Transaction(call) => {
            reply.transaction =
                Some(Box::pin(crate::transactions::serve(context, id, call)).await?);
        }
        Verb::Half(call) => {
            let segment = ownership.segment(id).await?;
            reply.half = Some(Box::pin(crate::half::serve(context, &segment, call)).await?);
        }
        Verb::ReadSchemas(asked) => {
            let segment = ownership.segment(id).await?;
            reply.schemas =
                Some(Box::pin(schemas::read_here(context, &segment, asked.from)).await?);
        }
        Verb::AppendSchemas(asked) => {
            let segment = ownership.segment(id).await?;
            Box::pin(schemas::append_here(context, &segment, asked)).await?;
        }
        Verb::FindNativeKeys(asked) => {
            let segment = ownership.segment(id).await?;
            let found = Box::pin(publish::search_keys(context, &segment, asked.layout_epoch));
            reply.found_keys = Some(found.await?);
        }
        Verb::Describe(_) => {
            reply.state = Some(match ownership.loaded(id) {
                Some(segment) => describe::segment_state(&segment),
                None => SegmentState { segment: id.segment, ..SegmentState::default() },
            });
        }
        Verb::DescribeCursor(asked) => {
            let segment = ownership.segment(id).await?;
            reply.cursor = describe::cursor(&segment, SubscriptionId(asked.subscription));
            reply.kafka_group =
                segment.dispatchers().external_group(SubscriptionId(asked.subscription));
            let idle = segment.dispatchers().idle_for(SubscriptionId(asked.subscription));
            reply.idle_ms = idle.as_millis() as u64;
        }
        Verb::EnsureCursor(asked) => reply.stands = ensure_cursor(context, id, asked).await?,
        Verb::RemoveCursor(asked) => {
            // The cursor is removed first: a consumer that arrives in between finds none, or is ended with the others.
            let (segment, subscription) =
                (ownership.segment(id).await?, SubscriptionId(asked.subscription));
            let removed = segment.ledger().remove_cursor(subscription).await;
            removed.map_err(|error| storage_errors::of_settle(&error))?;
            segment.forget_subscription(subscription);
        }
        Verb::Cover(asked) => {
            let segment = ownership.segment(id).await?;
            subscription::cover_here(context, &segment, asked).await?;
        }
        Verb::Uncover(asked) => {
            let segment = ownership.segment(id).await?;
            subscription::uncover_here(context, &segment, asked).await?;
        }
        Verb::Seek(asked) => {
            let segment = ownership.segment(id).await?;
            let sought = subscription::seek_here(context, &segment, &asked.name, asked.to).await?;
            (reply.mark_delete_next, reply.split_epoch) = (sought, segment.split_epoch_max());
        }
        Verb::SkipOffsets(asked) => {
            let segment = ownership.segment(id).await?;
            reply.mark_delete_next =
                Box::pin(subscription::skip_here(context, &segment, asked)).await?;
        }
        Verb::CommitOffset(asked) => {
            let segment = ownership.segment(id).await?;
            return subscription::commit_here(context, &segment, asked).await;
        }
        Verb::ReadCommit(asked) => {
            let segment = ownership.segment(id).await?;
            return subscription::read_commit_here(context, &segment, asked).await;
        }
        Verb::Attend(asked) => {
            let segment = ownership.segment(id).await?;
            reply.stands = segment.dispatchers().attend(asked);
            if !asked.member.is_empty() {
                let time = std::time::Duration::from_millis(asked.for_ms.into());
                segment.ledger().attend_external(asked.subscription.into(), time);
                subscription::note_group_start(context, &segment, asked).await;
            }
        }
        Verb::PreviewSeek(asked) => {
            let segment = ownership.segment(id).await?;
            reply.seek_effect = Some(Box::pin(preview_here(&segment, *asked)).await?);
        }
        Verb::Explain(asked) => {
            let segment = ownership.segment(id).await?;
            let explained = subscription::explain_here(context, &segment, &asked.name).await?;
            reply.explained = Some(explained);
        }
        Verb::CountDue(asked) => {
            let segment = ownership.segment(id).await?;
            reply.due_messages =
                Box::pin(subscription::count_due_here(context, &segment, &asked.name)).await?;
        }
        Verb::Purge(asked) => {
            let segment = ownership.segment(id).await?;
            reply.purged =
                Box::pin(subscription::purge_here(context, &segment, &asked.name)).await?;
        }
        Verb::AwaitCut(asked) => {
            let segment = ownership.segment(id).await?;
            return Box::pin(subscription::await_cut_here(context, &segment, asked)).await;
        }
        Verb::OpenBarrier(asked) => {
            let segment = ownership.segment(id).await?;
            reply.stands =
                Box::pin(subscription::skip_barrier_here(context, &segment, &asked.name)).await?;
        }
        Verb::CountWaiting(asked) => {
            let segment = ownership.segment(id).await?;
            let counted = Box::pin(subscription::count_waiting_here(context, &segment, asked));
            reply.waiting = Some(counted.await?);
        }
        Verb::DeleteIfUnused(asked) => {
            Box::pin(subscription::delete_unused_here(context, id.topic, asked)).await?;
        }
        Verb::AwaitMessages(asked) => {
            let segment = ownership.segment(id).await?;
            reply.stands = subscription::await_messages_here(context, &segment, asked).await?;
        }
        Verb::PullForKafka(asked) => {
            let segment = ownership.segment(id).await?;
            (reply.leased, reply.kafka_batches) =
                subscription::pull_leased_here(context, &segment, asked).await?;
        }
        Verb::ListDelayed(asked) => {
            let segment = ownership.segment(id).await?;
            let listed = subscription::list_delayed_here(context, &segment, asked).await?;
            reply.delayed = Some(listed);
        }
        Verb::CancelDelayed(asked) => {
            let segment = ownership.segment(id).await?;
            let (name, ranges) = (&asked.name, &asked.ranges);
            reply.cancelled =
                subscription::cancel_delayed_here(context, &segment, name, ranges).await?;
        }
        Verb::Recall(asked) => {
            let segment = ownership.segment(id).await?;
            Box::pin(subscription::recall_here(context, &segment, *asked)).await?;
        }
        Verb::TakeOffLetters(asked) => {
            let segment = ownership.segment(id).await?;
            reply.letters = Some(take_off_here(context, &segment, asked).await?);
        }
        Verb::ReadProducers(asked) => {
            let segment = ownership.segment(id).await?;
            reply.producers = read_producers_here(&segment, &asked.names).await?;
        }
        Verb::StoreReplayed(asked) => {
            let segment = ownership.segment(id).await?;
            Box::pin(publish::store_replayed(context, &segment, asked.clone())).await?;
        }
        Verb::StoreRouted(asked) => {
            let segment = ownership.segment(id).await?;
            Box::pin(publish::store_routed(context, &segment, asked.clone())).await?;
        }
        // The request is a hint: the settings themselves are read from the store (MD2).
        Verb::SettingsChanged(asked) => {
            if let Some(segment) = ownership.loaded(id)
                && let Some(name) = segment.subscription_name(SubscriptionId(asked.subscription))
            {
                let key = (id.topic, name);
                let cached = context.metadata_cache.subscription_revision(&key);
                if asked.revision == 0 || cached.is_none_or(|cached| cached.0 < asked.revision) {
                    subscription::reread_settings(context, &segment, &key.1).await?;
                }
            }
        }
        Verb::Statistics(_) => {
            let (segment, now_ms) = (ownership.segment(id).await?, context.catalog.now_ms());
            reply.statistics = Some(context.attached::<Tracker>().statistics(&segment, now_ms));
        }
        Verb::ListUnsettled(asked) => {
            let segment = ownership.segment(id).await?;
            reply.unsettled = unsettled_here(&segment, asked.subscription)?;
        }
        Verb::SplitAt(asked) => {
            let segment = ownership.segment(id).await?;
            reply.unordered = Box::pin(splits::split_here(context, &segment, *asked)).await?;
        }
        Verb::CheckRetention(asked) => {
            let segment = ownership.segment(id).await?;
            reply.retention = Some(tier::check::check_here(context, &segment, asked).await?);
        }
        Verb::Unload(_) => ownership.unload(id).await?,
        Verb::TierStatus(_) => {
            let segment = ownership.segment(id).await?;
            reply.tier = Some(describe::tier(&segment));
        }
        Verb::OffloadTier(_) | Verb::VerifyTier(_) | Verb::Compact(_) => {
            return Err(Refusal::request("this verb reports progress: send it as a stream"));
        }
        Verb::Delete(asked) => {
            let topic = context.catalog.topic_to_load(id.topic).await?;
            if id.topic == TopicId::TRANSACTIONS || topic.is_some_and(|topic| !topic.deleting) {
                return Err(Refusal::request(
                    "a segment can be deleted only while its topic is being deleted",
                ));
            }
            let message = format!("topic {} was deleted", asked.name);
            ownership.delete_segment(id, Refusal::new(Reason::TopicNotFound, message)).await?;
        }
    }
    Ok(reply)
}

/// The owner reads the subscription's key, creates the cursor, and reads the key again: otherwise a late request would leave a
/// cursor without a subscription (C6).
async fn ensure_cursor(
    context: &SharedContext,
    id: SegmentId,
    asked: &EnsureCursor,
) -> Result<bool, Refusal> {
    let name = SubscriptionName::parse(&asked.name)?;
    let segment = context.ownership.segment(id).await?;
    let found = context.catalog.find_subscription(id.topic, &name).await?;
    let stands = found.filter(|found| {
        found.id == SubscriptionId(asked.subscription) && found.state != State::Deleting
    });
    let Some(subscription) = stands else { return Ok(false) };
    let stands = make_cursor(&context.catalog, &segment, &subscription).await?;
    Box::pin(subscription::follow_settings(context, &segment, &subscription)).await?;
    Ok(stands)
}

/// The gRPC service that other brokers call.
#[derive(Clone, Debug)]
pub(crate) struct SegmentsService(pub SharedContext, pub Tracker);

#[tonic::async_trait]
impl Segments for SegmentsService {
    type PresenceStream = BoxStream<'static, Result<PresenceReply, Status>>;

    async fn presence(
        &self,
        request: Request<PresenceRequest>,
    ) -> Result<Response<Self::PresenceStream>, Status> {
        let shared = &self.0;
        let connection = Connection::of(&request, &shared.config.limits);
        // A broker that drains or has stepped aside still lives.
        let allowed = shared.authorizer.check(connection.pass(), request.get_ref());
        let admitted = allowed.and_then(|()| connection.count_for(Tenant::default()));
        admitted.map_err(|refusal| shared.refused(refusal))?;
        Ok(Response::new(shared.ownership.failure_detector().heartbeats().map(Ok).boxed()))
    }

    async fn report(
        &self,
        request: Request<ReportRequest>,
    ) -> Result<Response<ReportReply>, Status> {
        let shared = &self.0;
        let connection = Connection::of(&request, &shared.config.limits);
        shared.admit(&connection, request.get_ref()).map_err(|refusal| shared.refused(refusal))?;
        let of_load = shared.attached::<Balancer>().report(shared, request.get_ref()).await;
        match of_load.map_err(|refusal| shared.refused(refusal))? {
            Some(reply) => Ok(Response::new(reply)),
            None => Ok(Response::new(self.1.report(shared, request.get_ref()).await)),
        }
    }

    async fn await_topology(
        &self,
        request: Request<AwaitTopologyRequest>,
    ) -> Result<Response<AwaitTopologyReply>, Status> {
        let shared = &self.0;
        let connection = Connection::of(&request, &shared.config.limits);
        let seen = async {
            // A broker that drains still routes, so it answers too.
            shared.authorizer.check(connection.pass(), request.get_ref())?;
            connection.count_for(Tenant::default())?;
            amqp::serve_await(shared, request.get_ref()).await
        };
        seen.await.map_err(|refusal| shared.refused(refusal))?;
        Ok(Response::new(AwaitTopologyReply {}))
    }

    type WalkStream = MapErr<Steps, fn(Refusal) -> Status>;

    async fn walk(
        &self,
        request: Request<SegmentRequest>,
    ) -> Result<Response<Self::WalkStream>, Status> {
        let shared = &self.0;
        let connection = Connection::of(&request, &shared.config.limits);
        let begin = || {
            let request = request.into_inner();
            shared.admit(&connection, &request)?;
            let verb = request.verb.ok_or_else(|| Refusal::request("verb is missing"))?;
            let id = SegmentId { topic: TopicId(request.topic), segment: request.segment };
            let slot = shared.stream_slot(&connection)?;
            let here = shared.clone();
            Ok(in_steps(shared, slot, |to| async move { walk_here(&here, id, &verb, &to).await }))
        };
        let steps = begin().map_err(|refusal| shared.refused(refusal))?;
        Ok(Response::new(steps.map_err(Status::from)))
    }

    async fn ask(
        &self,
        request: Request<SegmentRequest>,
    ) -> Result<Response<SegmentReply>, Status> {
        let shared = &self.0;
        let connection = Connection::of(&request, &shared.config.limits);
        let reply = async {
            let request = request.into_inner();
            shared.admit(&connection, &request)?;
            let verb = request.verb.ok_or_else(|| Refusal::request("verb is missing"))?;
            let id = SegmentId { topic: TopicId(request.topic), segment: request.segment };
            match timeout(shared.config.limits.unary_deadline, perform(shared, id, &verb)).await {
                Ok(reply) => reply,
                Err(_) => {
                    let message = "the call timed out; it is safe to retry";
                    Err(Refusal::new(Reason::DeadlineExceeded, message))
                }
            }
        };
        reply.await.map(Response::new).map_err(|refusal| shared.refused(refusal))
    }
}
