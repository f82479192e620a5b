//! The requests that a segment's owner serves for other brokers and for itself: the other end of [`geminga_core::relay::ask`].

use std::{sync::Arc, time::Duration};

use futures::{
    FutureExt, StreamExt, TryStreamExt,
    future::{BoxFuture, join_all},
    stream::{BoxStream, MapErr},
};
use geminga_admin::{describe, doctor, splits};
use geminga_amqp::Amqp;
use geminga_base::{errors::Refusal, storage_errors};
use geminga_connections::{limits::TenantAccount, listener::Connection};
use geminga_core::{
    context::{SegmentOwner, SharedContext},
    relay::{
        OwnerCall, REQUESTS_AT_ONCE, TierProgressStream, calls, ends, in_steps,
        references::ReferencePeer, walk_here, write_outcome,
    },
};
use geminga_inspect::{connected, preview_here, read_producers_here, unsettled_here};
use geminga_maintenance::{tier, unloading};
use geminga_ownership::{UnorderedClientKind, make_cursor};
use geminga_proto::{
    admin::v1::{CursorState, SegmentState},
    ids::{SegmentId, SubscriptionId, TopicId},
    internal::v1::{
        AwaitTopologyReply, AwaitTopologyRequest, PresenceReply, PresenceRequest, ReportReply,
        ReportRequest, SegmentOutcome, SegmentReply, SegmentRequest, Waiting, WatchEndsReply,
        WatchEndsRequest,
        segment_request::{EnsureCursor, Verb},
        segments_server::{Segments, SegmentsServer},
    },
    names::SubscriptionName,
    reason::Reason,
    storage::v1::segment_summary::Cursor,
    v1::PullRequest,
};
use geminga_pulsar::Pulsar;
use geminga_subscriptions::replay_cursor::take_off_here;
use tokio::time::{Instant, timeout};
use tonic::{Request, Response, Status, Streaming, service::Routes};

use crate::features::Features;

/// A move waits this long for the next owner to prepare; the old owner serves meanwhile.
const PREPARE_MAX: Duration = Duration::from_millis(100);

impl SegmentOwner for Features {
    fn perform(
        self: Arc<Self>,
        id: SegmentId,
        verb: &Verb,
    ) -> BoxFuture<'_, Result<SegmentReply, Refusal>> {
        async move { performed(&self, id, verb).await }.boxed()
    }
}

async fn performed(
    features: &Features,
    id: SegmentId,
    verb: &Verb,
) -> Result<SegmentReply, Refusal> {
    let (context, ownership) = (&features.core, &features.core.ownership);
    let mut reply = SegmentReply::default();
    if answer_unloaded(context, id, verb, &mut reply).is_some() {
        return Ok(reply);
    }
    // Each handler gives the type of reply that `relay::calls` pairs with its request. The second group loads the segment first.
    macro_rules! handlers {
        (|$call:ident| $($direct:ident => $plain:expr,)* |_, $segment:ident| $($loaded:ident => $handler:expr,)*) => {
            match verb {
                $(Verb::$direct($call) => $call.write_reply($plain, &mut reply),)*
                $(Verb::$loaded(_))|* => {
                    let $segment = &ownership.segment(id).await?;
                    match verb {
                        $(Verb::$loaded($call) => $call.write_reply($handler, &mut reply),)*
                        _ => unreachable!("the outer arm lists the same verbs"),
                    }
                }
                Verb::OffloadTier(_) | Verb::VerifyTier(_) | Verb::Compact(_) => {
                    return Err(Refusal::request("this verb reports progress: send it as a stream"));
                }
            }
        };
    }
    handlers! {
        |call|
        Expect => {
            ownership.expect(id, Duration::from_millis(u64::from(call.within_ms)))?;
            ownership.managed().prepare(Instant::now() + PREPARE_MAX).await;
        },
        Tail => geminga_standby::tails::serve(&features.standby, id, call).await?,
        CommitForward => geminga_subscriptions::commit_forward_here(&features.subscriptions, id.topic, call).await?,
        Take => ownership.take(id),
        Unload => ownership.unload(id).await?,
        Transaction => Box::pin(geminga_transactions::serve(&features.transactions, id, call)).await?,
        AwaitPairings => geminga_transactions::await_pairings(context, call).await?,
        Align => geminga_standby::align::here(&features.standby, id, call.phase).await?,
        Follow => geminga_standby::follow::here(context, call).await,
        ReadState => geminga_standby::states::read_here(context, id, call).await?,
        StoreState => geminga_standby::states::store_here(context, id, call).await?,
        Describe => Some(match ownership.loaded(id) {
            Some(segment) => describe::segment_state(&segment),
            None => SegmentState { segment: id.segment, ..SegmentState::default() },
        }),
        EnsureCursor => calls::EnsureCursorReply { exists: ensure_cursor(features, id, call).await? },
        DeleteIfUnused => Box::pin(geminga_subscriptions::delete_unused_here(context, id.topic, call)).await?,
        // The request is a hint: the settings themselves are read from the store (MD2).
        SettingsChanged => {
            if let Some(segment) = ownership.loaded(id)
                && let Some(name) = segment.subscription_name(SubscriptionId(call.subscription))
            {
                let key = (id.topic, name);
                let cached = context.metadata_cache.subscription_revision(&key);
                if call.revision == 0 || cached.is_none_or(|cached| cached.0 < call.revision) {
                    geminga_subscriptions::reread_settings(&features.subscriptions, &segment, &key.1).await?;
                    // A pull follows, which could start a dispatcher of the cached type.
                    if let Some(asked) = call.settings.as_ref().filter(|_| call.revision != 0)
                        && let Some(cached) = context.metadata_cache.subscription(id.topic, &key.1)
                        && cached.settings.r#type != asked.r#type
                    {
                        return Err(geminga_base::errors::loading(id));
                    }
                }
            }
        },
        Delete => {
            let topic = context.catalog.topic_to_load(id.topic).await?;
            if id.topic == TopicId::TRANSACTIONS || topic.is_some_and(|topic| !topic.deleting) {
                return Err(Refusal::request(
                    "a segment can be deleted only while its topic is being deleted",
                ));
            }
            let message = format!("topic {} was deleted", call.name);
            ownership.delete_segment(id, Refusal::new(Reason::TopicNotFound, message)).await?;
        },

        |_, segment|
        Half => Box::pin(geminga_half_messages::serve(&features.half_messages, segment, call)).await?,
        ReadSchemas => Box::pin(geminga_registry::read_here(context, segment, call.from)).await?,
        AppendSchemas => Box::pin(geminga_registry::append_here(context, segment, call)).await?,
        FindNativeKeys => Box::pin(geminga_publish::search_keys(context, segment, call.layout_epoch)).await?,
        DescribeCursor => calls::DescribeCursorReply {
            cursor: describe::cursor(segment, SubscriptionId(call.subscription)),
            kafka_group: segment.dispatchers().external_group(SubscriptionId(call.subscription)),
            idle_ms: segment.dispatchers().idle_for(SubscriptionId(call.subscription)).as_millis() as u64,
        },
        RemoveCursor => {
            // The cursor is removed first: a consumer that arrives in between finds none, or is ended with the others.
            let removed = segment.ledger().remove_cursor(SubscriptionId(call.subscription)).await;
            removed.map_err(|error| storage_errors::of_settle(&error))?;
            segment.forget_subscription(SubscriptionId(call.subscription));
        },
        Cover => geminga_subscriptions::cover_here(&features.subscriptions, segment, call).await?,
        Uncover => geminga_subscriptions::uncover_here(context, segment, call).await?,
        Seek => calls::SeekReply {
            mark_delete_next: geminga_subscriptions::seek_here(&features.subscriptions, segment, &call.name, call.to).await?,
            split_epoch: segment.split_epoch_max(),
        },
        SkipOffsets => Box::pin(geminga_subscriptions::skip_here(&features.subscriptions, segment, call)).await?,
        Unblock => calls::UnblockReply {
            is_applied: Box::pin(geminga_subscriptions::unblock_here(&features.subscriptions, segment, call)).await?,
        },
        CommitOffset => geminga_subscriptions::commit_here(&features.subscriptions, segment, call).await?,
        ReadLog => geminga_subscriptions::read_log_here(context, segment, call).await?,
        CountLetter => geminga_subscriptions::count_letter_here(segment, SubscriptionId(call.subscription)).await?,
        ReadCommit => geminga_subscriptions::read_commit_here(context, segment, call).await?,
        ReadEnd => {
            if call.is_promoted {
                ownership.end_copies(segment).await?;
            }
            segment.ledger().next_offset().0
        },
        Attend => {
            let has_no_native_consumer = segment.dispatchers().attend(call);
            if !call.member.is_empty() {
                let time = Duration::from_millis(call.for_ms.into());
                segment.ledger().attend_external(call.subscription.into(), time);
                geminga_subscriptions::note_group_start(context, segment, call).await;
            }
            calls::HeartbeatReply { has_no_native_consumer }
        },
        PreviewSeek => Box::pin(preview_here(segment, *call)).await?,
        Explain => Some(geminga_subscriptions::explain_here(&features.subscriptions, segment, &call.name).await?),
        InspectMessage => Box::pin(geminga_subscriptions::inspect_here(&features.subscriptions, segment, call)).await?,
        CountDue => Box::pin(geminga_subscriptions::count_due_here(context, segment, &call.name)).await?,
        Purge => Box::pin(geminga_subscriptions::purge_here(&features.subscriptions, segment, &call.name)).await?,
        AwaitCut => Box::pin(geminga_subscriptions::await_cut_here(&features.subscriptions, segment, call)).await?,
        OpenBarrier => calls::OpenBarrierReply {
            was_skipped: Box::pin(geminga_subscriptions::skip_barrier_here(&features.subscriptions, segment, &call.name)).await?,
        },
        CountWaiting => Some(Box::pin(geminga_subscriptions::count_waiting_here(&features.subscriptions, segment, call)).await?),
        AwaitMessages => calls::AwaitMessagesReply {
            has_messages: geminga_subscriptions::await_messages_here(&features.subscriptions, segment, call).await?,
        },
        PullForKafka => {
            let (deliveries, batches) = geminga_subscriptions::pull_leased_here(&features.subscriptions, segment, call).await?;
            calls::LeasedPullReply { deliveries, batches }
        },
        ListDelayed => geminga_subscriptions::list_delayed_here(&features.subscriptions, segment, call).await?,
        CancelDelayed => geminga_subscriptions::cancel_delayed_here(&features.subscriptions, segment, &call.name, &call.ranges).await?,
        Recall => Box::pin(geminga_subscriptions::recall_here(&features.subscriptions, segment, *call)).await?,
        NoteChosen => segment.unordered_clients().note(UnorderedClientKind::Choosing),
        Scheduled => Box::pin(geminga_publish::serve_scheduled(&features.publishing, segment, call)).await?,
        TakeOffLetters => take_off_here(context, segment, call).await?,
        ReadProducers => read_producers_here(segment, &call.names).await?,
        StoreReplayed => Box::pin(geminga_publish::store_replayed(&features.publishing, segment, call.clone())).await?,
        StoreRouted => Box::pin(geminga_publish::store_routed(&features.publishing, segment, call.clone())).await?,
        Statistics => Some(features.inspector.statistics_here(segment)),
        ListUnsettled => unsettled_here(segment, call.subscription)?,
        SplitAt => Box::pin(splits::split_here(&features.admin, segment, *call)).await?,
        CheckRetention => tier::check::check_here(context, segment, call).await?,
        TierStatus => Some(describe::tier(segment)),
    }
    Ok(reply)
}

/// Answers a request for statistics from the segment's summary, so that a list of all queues loads none.
fn answer_unloaded(
    context: &SharedContext,
    id: SegmentId,
    verb: &Verb,
    reply: &mut SegmentReply,
) -> Option<()> {
    match verb {
        Verb::DescribeCursor(call) => {
            let found =
                unloading::current_cursor(context, id, |it| it.subscription == call.subscription)?;
            let cursor = Some(CursorState {
                segment: id.segment,
                mark_delete_next: found.mark_delete_next,
                backlog_messages: found.messages,
                holes: found.holes,
                dead_letters: found.dead_letters,
                ..CursorState::default()
            });
            call.write_reply(
                calls::DescribeCursorReply { cursor, kafka_group: None, idle_ms: found.idle_ms() },
                reply,
            );
        }
        Verb::CountWaiting(call) => {
            // A use must reach a subscription that expires.
            let is_it =
                |it: &Cursor| it.name == call.name && !(call.is_use && it.idle_ms.is_some());
            let messages = unloading::current_cursor(context, id, is_it)?.waiting_messages?;
            call.write_reply(Some(Waiting { messages, held: 0, consumers: 0 }), reply);
        }
        _ => return None,
    }
    Some(())
}

/// The owner reads the subscription's key, creates the cursor, and reads the key again: otherwise a late request would leave a
/// cursor without a subscription (C6).
async fn ensure_cursor(
    features: &Features,
    id: SegmentId,
    asked: &EnsureCursor,
) -> Result<bool, Refusal> {
    let (context, name) = (&features.core, SubscriptionName::parse(&asked.name)?);
    let segment = context.ownership.segment(id).await?;
    let found = context.catalog.find_subscription(id.topic, &name).await?;
    let current = found.filter(|found| found.is_still(SubscriptionId(asked.subscription)));
    let Some(subscription) = current else { return Ok(false) };
    let exists = make_cursor(&context.catalog, &segment, &subscription).await?;
    Box::pin(geminga_subscriptions::follow_settings(
        &features.subscriptions,
        &segment,
        &subscription,
    ))
    .await?;
    Ok(exists)
}

/// The gRPC service that other brokers call.
#[derive(Clone)]
pub(crate) struct SegmentsService(Arc<Features>, Arc<Pulsar>, Arc<Amqp>);

impl SegmentsService {
    pub(crate) fn routes(features: Arc<Features>, pulsar: Arc<Pulsar>, amqp: Arc<Amqp>) -> Routes {
        let limits = &features.core.config.limits;
        let bytes_max = limits.settle_frame_bytes_max().max(limits.frame_bytes_max());
        Routes::new(
            SegmentsServer::new(Self(features, pulsar, amqp)).max_decoding_message_size(bytes_max),
        )
    }
}

#[tonic::async_trait]
impl Segments for SegmentsService {
    type PresenceStream = BoxStream<'static, Result<PresenceReply, Status>>;

    async fn presence(
        &self,
        request: Request<PresenceRequest>,
    ) -> Result<Response<Self::PresenceStream>, Status> {
        let shared = &self.0.core;
        let connection = Connection::of(&request, &shared.config.limits);
        // A broker that drains or has stepped aside still lives.
        let allowed = shared.authorizer.check(connection.pass(), request.get_ref());
        let admitted = allowed.and_then(|()| connection.count_for(TenantAccount::default()));
        admitted.map_err(|refusal| shared.refused(refusal))?;
        Ok(Response::new(shared.ownership.failure_detector().heartbeats().map(Ok).boxed()))
    }

    async fn report(
        &self,
        request: Request<ReportRequest>,
    ) -> Result<Response<ReportReply>, Status> {
        let shared = &self.0.core;
        let connection = Connection::of(&request, &shared.config.limits);
        shared.admit(&connection, request.get_ref()).map_err(|refusal| shared.refused(refusal))?;
        if request.get_ref().setup {
            return Ok(Response::new(doctor::own_report(shared)));
        }
        if request.get_ref().usage {
            let usage = Some(shared.totals.report.lock().clone());
            return Ok(Response::new(ReportReply { usage, ..ReportReply::default() }));
        }
        if let Some(query) = &request.get_ref().connected {
            let answer = connected::answer(&self.0.inspector, query).await;
            let connected = Some(answer.map_err(|refusal| shared.refused(refusal))?);
            return Ok(Response::new(ReportReply { connected, ..ReportReply::default() }));
        }
        if let Some(query) = &request.get_ref().amqp {
            let amqp = Some(self.2.report(query).await);
            return Ok(Response::new(ReportReply { amqp, ..ReportReply::default() }));
        }
        if request.get_ref().disk_usage {
            let disk_usage = Some(geminga_inspect::disk_usage::of_loaded(shared).await);
            return Ok(Response::new(ReportReply { disk_usage, ..ReportReply::default() }));
        }
        if let Some(query) = &request.get_ref().topic_polls {
            let topic_polls = Some(self.1.topic_polls(query));
            return Ok(Response::new(ReportReply { topic_polls, ..ReportReply::default() }));
        }
        let of_load = self.0.maintenance.report(request.get_ref()).await;
        match of_load.map_err(|refusal| shared.refused(refusal))? {
            Some(reply) => Ok(Response::new(reply)),
            None => Ok(Response::new(self.0.inspector.report(request.get_ref()).await)),
        }
    }

    async fn await_topology(
        &self,
        request: Request<AwaitTopologyRequest>,
    ) -> Result<Response<AwaitTopologyReply>, Status> {
        let shared = &self.0.core;
        let connection = Connection::of(&request, &shared.config.limits);
        let seen = async {
            // A broker that drains still routes, so it answers too.
            shared.authorizer.check(connection.pass(), request.get_ref())?;
            connection.count_for(TenantAccount::default())?;
            let extension = shared.extension()?;
            extension.await_topology(request.get_ref()).await
        };
        seen.await.map_err(|refusal| shared.refused(refusal))?;
        Ok(Response::new(AwaitTopologyReply {}))
    }

    type WatchEndsStream = BoxStream<'static, Result<WatchEndsReply, Status>>;

    async fn watch_ends(
        &self,
        request: Request<Streaming<WatchEndsRequest>>,
    ) -> Result<Response<Self::WatchEndsStream>, Status> {
        let shared = &self.0.core;
        let connection = Connection::of(&request, &shared.config.limits);
        let admitted = shared.admit(&connection, &WatchEndsRequest::default());
        admitted.map_err(|refusal| shared.refused(refusal))?;
        Ok(Response::new(ends::report(shared.clone(), request.into_inner()).map(Ok).boxed()))
    }

    type WalkStream = MapErr<TierProgressStream, fn(Refusal) -> Status>;

    async fn walk(
        &self,
        request: Request<SegmentRequest>,
    ) -> Result<Response<Self::WalkStream>, Status> {
        let shared = &self.0.core;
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
        let shared = &self.0.core;
        let connection = Connection::of(&request, &shared.config.limits);
        let reply = async {
            let peer = ReferencePeer::of(shared, &connection, request.metadata())?;
            let mut request = request.into_inner();
            match &request.verb {
                // The only verb that is relayed for a client (S2).
                Some(Verb::ReadLog(read))
                    if connection.is_relayed() && request.batch.is_empty() =>
                {
                    let id = SegmentId { topic: TopicId(request.topic), segment: request.segment };
                    let segment = Box::pin(shared.ownership.segment(id)).await?;
                    let (topic, subscription) = (segment.topic().to_string(), read.group.clone());
                    let pull = PullRequest { topic, subscription, ..PullRequest::default() };
                    shared.admit(&connection, &pull)?;
                }
                _ => shared.admit(&connection, &request)?,
            }
            shared.metrics.owner_calls.inc();
            if let Some(peer) = &peer {
                Box::pin(peer.resolve_request(&mut request)).await?;
            }
            match request.batch.len() {
                0 => Ok(ReferencePeer::refer(peer.as_ref(), serve(&self.0, &request).await?)),
                1..=REQUESTS_AT_ONCE => Ok(serve_batch(&self.0, &request.batch).await),
                _ => Err(Refusal::request(format!(
                    "a batch may have at most {REQUESTS_AT_ONCE} requests"
                ))),
            }
        };
        reply.await.map(Response::new).map_err(|refusal| shared.refused(refusal))
    }
}

async fn serve(
    features: &Arc<Features>,
    request: &SegmentRequest,
) -> Result<SegmentReply, Refusal> {
    let verb = request.verb.as_ref().ok_or_else(|| Refusal::request("verb is missing"))?;
    let id = SegmentId { topic: TopicId(request.topic), segment: request.segment };
    match timeout(
        features.core.config.limits.unary_deadline,
        Arc::clone(features).perform(id, verb),
    )
    .await
    {
        Ok(reply) => reply,
        Err(_) => {
            Err(Refusal::new(Reason::DeadlineExceeded, "the call timed out; it is safe to retry"))
        }
    }
}

async fn serve_batch(features: &Arc<Features>, batch: &[SegmentRequest]) -> SegmentReply {
    let mut outcomes = vec![SegmentOutcome::default(); batch.len()];
    let mut served = Vec::with_capacity(batch.len());
    for (request, outcome) in batch.iter().zip(&mut outcomes) {
        served.push(async move {
            let reply = serve(features, request).await;
            *outcome = write_outcome(reply.map_err(|refusal| features.core.refused(refusal)));
        });
    }
    join_all(served).await;
    SegmentReply { outcomes, ..SegmentReply::default() }
}
