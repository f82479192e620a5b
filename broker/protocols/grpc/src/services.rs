//! The public gRPC services. Each RPC calls one method of a feature, and passes it the caller's session.

use std::sync::Arc;

use futures::{
    StreamExt, TryStreamExt,
    stream::{BoxStream, MapErr},
};
use geminga_admin::{AccessControl, KafkaTopicConfigurator};
use geminga_core::{
    CoreHandle, InboundFrames, OutboxStream, ReferencePeer, Refusal, RpcAnswer, Session,
    TierProgressStream, grpc_service, traceparent_of, unreadable,
};
use geminga_inspect::Inspector;
use geminga_proto::{
    admin::v1::{
        self as admin, access_server::Access, admin_server::Admin, console_server::Console,
    },
    v1::{
        self, discovery_server::Discovery, half_messages_server::HalfMessages,
        messages_server::Messages, publisher_server::Publisher, schemas_server::Schemas,
        subscriber_server::Subscriber, transactions_server::Transactions, workers_server::Workers,
    },
};
use geminga_publish::Publishing;
use geminga_registry::SchemaRegistry;
use geminga_subscriptions::Subscriptions;
use tonic::{Request, Response, Status, Streaming};

/// The features that the gRPC services use.
#[derive(Clone)]
pub struct GrpcServices {
    pub transactions: Arc<geminga_transactions::Transactions>,
    pub registry: Arc<SchemaRegistry>,
    pub publishing: Arc<Publishing>,
    pub subscriptions: Arc<Subscriptions>,
    pub messages: Arc<geminga_messages::Messages>,
    pub workers: Arc<geminga_workers::Workers>,
    pub half_messages: Arc<geminga_half_messages::HalfMessages>,
    pub inspector: Arc<Inspector>,
    pub admin: Arc<geminga_admin::Admin>,
    pub access: Arc<AccessControl>,
    pub kafka_topics: Arc<dyn KafkaTopicConfigurator>,
}

/// A feature's stream, with its refusal as a status.
type Replies<S> = MapErr<S, fn(Refusal) -> Status>;

/// Implements every service of this crate.
pub(crate) struct Services {
    pub(crate) core: CoreHandle,
    pub(crate) features: GrpcServices,
}

impl Services {
    /// As `CoreHandle::split_rpc`, for a call in which a relaying broker may use references.
    fn split_relayed<T>(
        &self,
        request: Request<T>,
    ) -> Result<(Session, Option<ReferencePeer>, T), Refusal> {
        let session = self.core.session_of(request.extensions());
        let peer = session.reference_peer(request.metadata())?;
        Ok((session, peer, request.into_inner()))
    }
}

fn replies<T, S>(opened: Result<S, Refusal>) -> RpcAnswer<Replies<S>>
where
    S: futures::Stream<Item = Result<T, Refusal>>,
{
    Ok(Response::new(opened?.map_err(Status::from)))
}

fn inbound<F: 'static>(frames: Streaming<F>) -> InboundFrames<F> {
    frames.map_err(|status| unreadable(&status)).boxed()
}

grpc_service! {
    Publisher for Services in v1;
    and {
        async fn publish(&self, request: Request<v1::PublishRequest>) -> RpcAnswer<v1::PublishResponse> {
            let (session, peer, mut request) = self.split_relayed(request)?;
            if let Some(peer) = peer {
                Box::pin(peer.resolve_request(&mut request)).await?;
            }
            Ok(Response::new(self.features.subscriptions.publish(&session, request).await?))
        }

        type PublishStreamStream = Replies<OutboxStream<v1::PublishReply>>;

        async fn publish_stream(
            &self,
            request: Request<Streaming<v1::PublishFrame>>,
        ) -> RpcAnswer<Self::PublishStreamStream> {
            let (session, peer, frames) = self.split_relayed(request)?;
            let frames = session.resolve_frames(peer, inbound(frames));
            replies(self.features.publishing.publish_stream(&session, frames))
        }
    }
}

grpc_service! {
    Subscriber for Services in v1;
    by (features.subscriptions) {
        settle(SettleRequest) -> SettleResponse;
        seek(SeekRequest) -> SeekResponse;
        explain(ExplainRequest) -> ExplainResponse;
    }
    and {
        async fn peek(&self, request: Request<v1::PeekRequest>) -> RpcAnswer<v1::PeekResponse> {
            let (session, peer, request) = self.split_relayed(request)?;
            let response = self.features.subscriptions.peek(&session, request).await?;
            Ok(Response::new(ReferencePeer::refer(peer.as_ref(), response)))
        }

        async fn pull(&self, request: Request<v1::PullRequest>) -> RpcAnswer<v1::PullResponse> {
            let (session, peer, request) = self.split_relayed(request)?;
            let response = self.features.messages.pull(&session, request).await?;
            Ok(Response::new(ReferencePeer::refer(peer.as_ref(), response)))
        }

        type ConsumeStream = Replies<BoxStream<'static, Result<v1::ConsumeReply, Refusal>>>;

        async fn consume(
            &self,
            request: Request<Streaming<v1::ConsumeFrame>>,
        ) -> RpcAnswer<Self::ConsumeStream> {
            let (session, peer, frames) = self.split_relayed(request)?;
            let opened = self.features.subscriptions.consume(&session, inbound(frames))?;
            replies(Ok(opened.map_ok(move |reply| ReferencePeer::refer(peer.as_ref(), reply)).boxed()))
        }
    }
}

grpc_service! {
    Workers for Services in v1;
    and {
        type WorkStream = Replies<OutboxStream<v1::WorkReply>>;

        async fn work(
            &self,
            request: Request<Streaming<v1::WorkFrame>>,
        ) -> RpcAnswer<Self::WorkStream> {
            let (session, frames) = self.core.split_rpc(request);
            replies(self.features.workers.work(&session, inbound(frames)))
        }
    }
}

grpc_service! {
    Messages for Services in v1;
    by (features.messages) {
        send(SendRequest) -> SendResponse;
        receive(ReceiveRequest) -> ReceiveResponse;
        done(DoneRequest) -> DoneResponse;
        request(RequestCall) -> RequestReply;
        read(ReadRequest) -> ReadResponse;
    }
}

grpc_service! {
    HalfMessages for Services in v1;
    by (features.half_messages) {
        prepare = prepare_half(PrepareHalfRequest) -> PrepareHalfResponse;
        commit = commit_half(CommitHalfRequest) -> CommitHalfResponse;
        rollback = rollback_half(RollbackHalfRequest) -> RollbackHalfResponse;
        check = check_half(CheckHalfRequest) -> CheckHalfResponse;
        list = list_half(ListHalfRequest) -> ListHalfResponse;
    }
}

grpc_service! {
    Transactions for Services in v1;
    by (features.transactions) {
        begin = begin_transaction(BeginTransactionRequest) -> BeginTransactionResponse;
        list = list_transactions(ListTransactionsRequest) -> ListTransactionsResponse;
        describe = describe_transaction(DescribeTransactionRequest) -> Transaction;
        recover = recover_transactions(RecoverTransactionsRequest) -> RecoverTransactionsResponse;
    }
    and {
        type HoldStream = Replies<OutboxStream<v1::HoldTransactionReply>>;

        async fn hold(
            &self,
            request: Request<v1::HoldTransactionRequest>,
        ) -> RpcAnswer<Self::HoldStream> {
            let (session, request) = self.core.split_rpc(request);
            replies(self.features.transactions.hold(&session, request).await)
        }

        async fn end(
            &self,
            request: Request<v1::EndTransactionRequest>,
        ) -> RpcAnswer<v1::EndTransactionResponse> {
            let (headers, extensions, request) = request.into_parts();
            let (session, parent) = (self.core.session_of(&extensions), traceparent_of(&headers));
            Ok(Response::new(self.features.transactions.end_transaction(&session, request, parent).await?))
        }
    }
}

grpc_service! {
    Schemas for Services in v1;
    by (traced "schemas", features.registry) {
        register = register_schema(RegisterSchemaRequest) -> SchemaVersion;
        find = find_schema(FindSchemaRequest) -> SchemaVersion;
        check = check_schema(CheckSchemaRequest) -> CheckSchemaResponse;
        get = get_schema(GetSchemaRequest) -> RegisteredSchema;
        get_version = get_schema_version(GetSchemaVersionRequest) -> SchemaVersion;
        list = list_schema_versions(ListSchemaVersionsRequest) -> ListSchemaVersionsResponse;
        delete = delete_schema_versions(DeleteSchemaVersionsRequest) -> DeleteSchemaVersionsResponse;
        get_settings = get_schema_settings(GetSchemaSettingsRequest) -> SchemaSettingsResponse;
        set_settings = set_schema_settings(SetSchemaSettingsRequest) -> SchemaSettingsResponse;
        decode(DecodeRequest) -> DecodeResponse;
    }
}

grpc_service! {
    Discovery for Services in v1;
    and {
        type WatchStream = Replies<OutboxStream<v1::WatchReply>>;

        async fn watch(
            &self,
            request: Request<v1::WatchRequest>,
        ) -> RpcAnswer<Self::WatchStream> {
            let (session, request) = self.core.split_rpc(request);
            replies(session.watch(request).await)
        }

        type WatchTopicsStream = Replies<OutboxStream<v1::WatchTopicsReply>>;

        async fn watch_topics(
            &self,
            request: Request<v1::WatchTopicsRequest>,
        ) -> RpcAnswer<Self::WatchTopicsStream> {
            let (session, request) = self.core.split_rpc(request);
            replies(session.watch_topics(request).await)
        }
    }
}

grpc_service! {
    Admin for Services in admin;
    by (features.admin) {
        create_tenant(CreateTenantRequest) -> Tenant;
        list_tenants(ListTenantsRequest) -> ListTenantsResponse;
        describe_tenant(DescribeTenantRequest) -> Tenant;
        delete_tenant(DeleteTenantRequest) -> DeleteTenantResponse;
        create_namespace(CreateNamespaceRequest) -> Namespace;
        list_namespaces(ListNamespacesRequest) -> ListNamespacesResponse;
        describe_namespace(DescribeNamespaceRequest) -> Namespace;
        delete_namespace(DeleteNamespaceRequest) -> DeleteNamespaceResponse;
        create_topic(CreateTopicRequest) -> Topic;
        update_topic(UpdateTopicRequest) -> Topic;
        split_segment(SplitSegmentRequest) -> SplitSegmentResponse;
        list_topics(ListTopicsRequest) -> ListTopicsResponse;
        describe_topic(DescribeTopicRequest) -> Topic;
        delete_topic(DeleteTopicRequest) -> DeleteTopicResponse;
        create_subscription(CreateSubscriptionRequest) -> Subscription;
        list_subscriptions(ListSubscriptionsRequest) -> ListSubscriptionsResponse;
        describe_subscription(DescribeSubscriptionRequest) -> Subscription;
        delete_subscription(DeleteSubscriptionRequest) -> DeleteSubscriptionResponse;
        describe_cluster(DescribeClusterRequest) -> Cluster;
        list_brokers(ListBrokersRequest) -> ListBrokersResponse;
        drain_broker(DrainBrokerRequest) -> DrainBrokerResponse;
        list_bookies(ListBookiesRequest) -> ListBookiesResponse;
        drain_bookie(DrainBookieRequest) -> DrainBookieResponse;
        locate_topic(LocateTopicRequest) -> LocateTopicResponse;
        list_ledgers(ListLedgersRequest) -> ListLedgersResponse;
        describe_ledger(DescribeLedgerRequest) -> Ledger;
        get_policies(GetPoliciesRequest) -> PoliciesResponse;
        set_policies(SetPoliciesRequest) -> PoliciesResponse;
        check_policies(CheckPoliciesRequest) -> CheckPoliciesResponse;
        tier_status(TierStatusRequest) -> TierStatusResponse;
        update_subscription(UpdateSubscriptionRequest) -> Subscription;
        purge_subscription(PurgeSubscriptionRequest) -> PurgeSubscriptionResponse;
        skip_barrier(SkipBarrierRequest) -> SkipBarrierResponse;
        count_due_messages(CountDueMessagesRequest) -> CountDueMessagesResponse;
        list_delayed(ListDelayedRequest) -> ListDelayedResponse;
        cancel_delayed(CancelDelayedRequest) -> CancelDelayedResponse;
    }
    by (features.kafka_topics) {
        configure_kafka_topic(ConfigureKafkaTopicRequest) -> ConfigureKafkaTopicResponse;
    }
    and {
        type OffloadTopicStream = Replies<TierProgressStream>;

        async fn offload_topic(
            &self,
            request: Request<admin::OffloadTopicRequest>,
        ) -> RpcAnswer<Self::OffloadTopicStream> {
            let (session, request) = self.core.split_rpc(request);
            replies(self.features.admin.offload_topic(&session, request).await)
        }

        type VerifyTierStream = Replies<TierProgressStream>;

        async fn verify_tier(
            &self,
            request: Request<admin::VerifyTierRequest>,
        ) -> RpcAnswer<Self::VerifyTierStream> {
            let (session, request) = self.core.split_rpc(request);
            replies(self.features.admin.verify_tier(&session, request).await)
        }

        type CompactTopicStream = Replies<TierProgressStream>;

        async fn compact_topic(
            &self,
            request: Request<admin::CompactTopicRequest>,
        ) -> RpcAnswer<Self::CompactTopicStream> {
            let (session, request) = self.core.split_rpc(request);
            replies(self.features.admin.compact_topic(&session, request).await)
        }
    }
}

grpc_service! {
    Access for Services in admin;
    by (features.access) {
        add_grant(AddGrantRequest) -> Grant;
        remove_grant(RemoveGrantRequest) -> RemoveGrantResponse;
        set_amqp_permissions(SetAmqpPermissionsRequest) -> SetAmqpPermissionsResponse;
        list_amqp_permissions(ListAmqpPermissionsRequest) -> ListAmqpPermissionsResponse;
        delete_amqp_permissions(DeleteAmqpPermissionsRequest) -> DeleteAmqpPermissionsResponse;
        list_grants(ListGrantsRequest) -> ListGrantsResponse;
        create_token(CreateTokenRequest) -> CreateTokenResponse;
        set_user(SetUserRequest) -> SetUserResponse;
        revoke_token(RevokeTokenRequest) -> RevokeTokenResponse;
        update_principal(UpdatePrincipalRequest) -> Principal;
        delete_principal(DeletePrincipalRequest) -> DeletePrincipalResponse;
        list_principals(ListPrincipalsRequest) -> ListPrincipalsResponse;
        who_am_i(WhoAmIRequest) -> WhoAmIResponse;
        can(CanRequest) -> CanResponse;
    }
}

grpc_service! {
    Console for Services in admin;
    by (features.inspector) {
        list_actions(ListActionsRequest) -> ListActionsResponse;
        list_topic_activity(ListTopicActivityRequest) -> ListTopicActivityResponse;
        list_lag(ListLagRequest) -> ListLagResponse;
        list_clients(ListClientsRequest) -> ListClientsResponse;
        disconnect_client(DisconnectClientRequest) -> DisconnectClientResponse;
        list_disk_usage(ListDiskUsageRequest) -> ListDiskUsageResponse;
        list_memory_usage(ListMemoryUsageRequest) -> ListMemoryUsageResponse;
        search_messages(SearchMessagesRequest) -> SearchMessagesResponse;
        find_messages(FindMessagesRequest) -> FindMessagesResponse;
        describe_message(DescribeMessageRequest) -> DescribeMessageResponse;
        unblock_message(UnblockMessageRequest) -> UnblockMessageResponse;
        preview_seek(PreviewSeekRequest) -> PreviewSeekResponse;
        list_dead_letters(ListDeadLettersRequest) -> ListDeadLettersResponse;
        discard_dead_letters(DiscardDeadLettersRequest) -> DiscardDeadLettersResponse;
        replay_dead_letters(ReplayDeadLettersRequest) -> ReplayDeadLettersResponse;
    }
    by (features.admin) {
        diagnose(DiagnoseRequest) -> DiagnoseResponse;
    }
}
