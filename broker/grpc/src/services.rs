//! The public gRPC services. Each RPC calls the method of the same name, of `Session`, `ExchangesAdmin` or `MirrorsAdmin`.

use futures::{StreamExt, TryStreamExt, stream::MapErr};
use geminga_core::{
    CoreHandle, Inbound, OutboxStream, Refusal, Session, Steps, trace_call, unreadable,
};
use geminga_exchanges::{Exchanges, ExchangesAdmin};
use geminga_proto::{
    admin::v1::{
        self as admin, access_server::Access, admin_server::Admin, amqp_server::Amqp,
        console_server::Console, mirrors_server::Mirrors,
    },
    internal::v1::{SourceReply, SourceRequest, mirror_source_server::MirrorSource},
    v1::{
        self, discovery_server::Discovery, half_messages_server::HalfMessages,
        messages_server::Messages, publisher_server::Publisher, schemas_server::Schemas,
        subscriber_server::Subscriber, transactions_server::Transactions, workers_server::Workers,
    },
};
use tonic::{Request, Response, Status, Streaming};

type Answer<T> = Result<Response<T>, Status>;
/// A stream of the core's, with its refusal as a status.
type Replies<S> = MapErr<S, fn(Refusal) -> Status>;

/// Implements the services of the core.
#[derive(Clone, Debug)]
pub(crate) struct Services(pub(crate) CoreHandle);

impl Services {
    fn split<T>(&self, request: Request<T>) -> (Session, T) {
        (self.0.session_of(request.extensions()), request.into_inner())
    }
}

/// Implements the service of the exchanges.
#[derive(Debug)]
pub(crate) struct AmqpService(pub(crate) Services, pub(crate) Exchanges);

impl AmqpService {
    fn split<T>(&self, request: Request<T>) -> (ExchangesAdmin, T) {
        let (session, request) = self.0.split(request);
        (self.1.admin(session), request)
    }
}

fn replies<T, S>(opened: Result<S, Refusal>) -> Answer<Replies<S>>
where
    S: futures::Stream<Item = Result<T, Refusal>>,
{
    Ok(Response::new(opened?.map_err(Status::from)))
}

fn inbound<F: 'static>(frames: Streaming<F>) -> Inbound<F> {
    frames.map_err(|status| unreadable(&status)).boxed()
}

/// Implements a service: first its unary RPCs, then those whose method has another name, then those that answer with a stream,
/// then any other items.
macro_rules! service {
    ($service:ident in $($rest:tt)*) => {
        service! { $service for Services in $($rest)* }
    };
    (
        $service:ident for $server:ident in $package:ident {
            $($call:ident($request:ident) -> $response:ident;)*
        }
        $(renamed {
            $($rpc:ident = $method:ident($rpc_request:ident) -> $rpc_response:ident;)*
        })?
        $(streams {
            $($open:ident($open_request:ident) -> $name:ident = $stream:ty;)*
        })?
        $(and { $($item:tt)* })?
    ) => {
        #[tonic::async_trait]
        impl $service for $server {
            $(async fn $call(&self, request: Request<$package::$request>) -> Answer<$package::$response> {
                let (session, request) = self.split(request);
                Ok(Response::new(session.$call(request).await?))
            })*

            $($(async fn $rpc(&self, request: Request<$package::$rpc_request>) -> Answer<$package::$rpc_response> {
                let (session, request) = self.split(request);
                Ok(Response::new(session.$method(request).await?))
            })*)?

            $($(
                type $name = Replies<$stream>;

                async fn $open(&self, request: Request<$package::$open_request>) -> Answer<Self::$name> {
                    let (session, request) = self.split(request);
                    replies(session.$open(request).await)
                }
            )*)?

            $($($item)*)?
        }
    };
}

service! {
    Publisher in v1 {
        publish(PublishRequest) -> PublishResponse;
    }
    and {
        type PublishStreamStream = Replies<OutboxStream<v1::PublishReply>>;

        async fn publish_stream(
            &self,
            request: Request<Streaming<v1::PublishFrame>>,
        ) -> Answer<Self::PublishStreamStream> {
            let (session, frames) = self.split(request);
            replies(session.publish_stream(inbound(frames)))
        }
    }
}

service! {
    Subscriber in v1 {
        settle(SettleRequest) -> SettleResponse;
        pull(PullRequest) -> PullResponse;
        seek(SeekRequest) -> SeekResponse;
        explain(ExplainRequest) -> ExplainResponse;
        peek(PeekRequest) -> PeekResponse;
    }
    and {
        type ConsumeStream = Replies<OutboxStream<v1::ConsumeReply>>;

        async fn consume(
            &self,
            request: Request<Streaming<v1::ConsumeFrame>>,
        ) -> Answer<Self::ConsumeStream> {
            let (session, frames) = self.split(request);
            replies(session.consume(inbound(frames)))
        }
    }
}

service! {
    Workers in v1 {}
    and {
        type WorkStream = Replies<OutboxStream<v1::WorkReply>>;

        async fn work(&self, request: Request<Streaming<v1::WorkFrame>>) -> Answer<Self::WorkStream> {
            let (session, frames) = self.split(request);
            replies(session.work(inbound(frames)))
        }
    }
}

service! {
    Messages in v1 {
        send(SendRequest) -> SendResponse;
        receive(ReceiveRequest) -> ReceiveResponse;
        done(DoneRequest) -> DoneResponse;
        request(RequestCall) -> RequestReply;
    }
}

service! {
    HalfMessages in v1 {}
    renamed {
        prepare = prepare_half(PrepareHalfRequest) -> PrepareHalfResponse;
        commit = commit_half(CommitHalfRequest) -> CommitHalfResponse;
        rollback = rollback_half(RollbackHalfRequest) -> RollbackHalfResponse;
        check = check_half(CheckHalfRequest) -> CheckHalfResponse;
        list = list_half(ListHalfRequest) -> ListHalfResponse;
    }
}

service! {
    Transactions in v1 {}
    renamed {
        begin = begin_transaction(BeginTransactionRequest) -> BeginTransactionResponse;
        list = list_transactions(ListTransactionsRequest) -> ListTransactionsResponse;
        describe = describe_transaction(DescribeTransactionRequest) -> Transaction;
        recover = recover_transactions(RecoverTransactionsRequest) -> RecoverTransactionsResponse;
    }
    streams {
        hold(HoldTransactionRequest) -> HoldStream = OutboxStream<v1::HoldTransactionReply>;
    }
    and {
        async fn end(
            &self,
            request: Request<v1::EndTransactionRequest>,
        ) -> Answer<v1::EndTransactionResponse> {
            let (headers, extensions, request) = request.into_parts();
            let traceparent = headers.get("traceparent").and_then(|value| value.to_str().ok());
            let session = self.0.session_of(&extensions);
            Ok(Response::new(session.end_transaction(request, traceparent.unwrap_or_default()).await?))
        }
    }
}

/// Implements `Schemas`, whose RPCs have shorter names than the session's methods, and a span each.
macro_rules! schemas {
    ($($rpc:ident = $call:ident($request:ident) -> $response:ident;)*) => {
        #[tonic::async_trait]
        impl Schemas for Services {
            $(async fn $rpc(&self, request: Request<v1::$request>) -> Answer<v1::$response> {
                let (headers, extensions, request) = request.into_parts();
                let traceparent = headers.get("traceparent").and_then(|value| value.to_str().ok());
                let (session, name) = (self.0.session_of(&extensions), concat!("schemas.", stringify!($rpc)));
                let answer = trace_call(name, traceparent.unwrap_or_default(), session.$call(request)).await;
                Ok(Response::new(answer?))
            })*
        }
    };
}

schemas! {
    register = register_schema(RegisterSchemaRequest) -> SchemaVersion;
    find = find_schema(FindSchemaRequest) -> SchemaVersion;
    check = check_schema(CheckSchemaRequest) -> CheckSchemaResponse;
    get = get_schema(GetSchemaRequest) -> RegisteredSchema;
    get_version = get_schema_version(GetSchemaVersionRequest) -> SchemaVersion;
    list = list_schema_versions(ListSchemaVersionsRequest) -> ListSchemaVersionsResponse;
    delete = delete_schema_versions(DeleteSchemaVersionsRequest) -> DeleteSchemaVersionsResponse;
    get_settings = get_schema_settings(GetSchemaSettingsRequest) -> SchemaSettingsResponse;
    set_settings = set_schema_settings(SetSchemaSettingsRequest) -> SchemaSettingsResponse;
    decode = decode(DecodeRequest) -> DecodeResponse;
}

service! {
    Discovery in v1 {}
    streams {
        watch(WatchRequest) -> WatchStream = OutboxStream<v1::WatchReply>;
        watch_topics(WatchTopicsRequest) -> WatchTopicsStream = OutboxStream<v1::WatchTopicsReply>;
    }
}

service! {
    Admin in admin {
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
        configure_kafka_topic(ConfigureKafkaTopicRequest) -> ConfigureKafkaTopicResponse;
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
    streams {
        offload_topic(OffloadTopicRequest) -> OffloadTopicStream = Steps;
        verify_tier(VerifyTierRequest) -> VerifyTierStream = Steps;
        compact_topic(CompactTopicRequest) -> CompactTopicStream = Steps;
    }
}

service! {
    Access in admin {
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

service! {
    Amqp for AmqpService in admin {
        describe_virtual_host(DescribeVirtualHostRequest) -> VirtualHost;
        list_exchanges(ListExchangesRequest) -> ListExchangesResponse;
        declare_exchange(DeclareExchangeRequest) -> DeclareResponse;
        delete_exchange(DeleteExchangeRequest) -> DeleteResponse;
        list_queues(ListQueuesRequest) -> ListQueuesResponse;
        declare_queue(DeclareQueueRequest) -> DeclareResponse;
        delete_queue(DeleteQueueRequest) -> DeleteResponse;
        list_bindings(ListBindingsRequest) -> ListBindingsResponse;
        declare_binding(DeclareBindingRequest) -> DeclareResponse;
        delete_binding(DeleteBindingRequest) -> DeleteResponse;
        describe_exchange(DescribeExchangeRequest) -> Exchange;
        describe_queue(DescribeQueueRequest) -> Queue;
        list_amqp_policies(ListAmqpPoliciesRequest) -> ListAmqpPoliciesResponse;
        set_amqp_policy(SetAmqpPolicyRequest) -> SetAmqpPolicyResponse;
        delete_amqp_policy(DeleteAmqpPolicyRequest) -> DeleteResponse;
        get_virtual_host_settings(GetVirtualHostSettingsRequest) -> VirtualHostSettings;
        set_virtual_host_settings(SetVirtualHostSettingsRequest) -> VirtualHostSettings;
    }
}

service! {
    Console in admin {
        list_actions(ListActionsRequest) -> ListActionsResponse;
        diagnose(DiagnoseRequest) -> DiagnoseResponse;
        list_topic_activity(ListTopicActivityRequest) -> ListTopicActivityResponse;
        list_lag(ListLagRequest) -> ListLagResponse;
        list_clients(ListClientsRequest) -> ListClientsResponse;
        disconnect_client(DisconnectClientRequest) -> DisconnectClientResponse;
        list_disk_usage(ListDiskUsageRequest) -> ListDiskUsageResponse;
        list_memory_usage(ListMemoryUsageRequest) -> ListMemoryUsageResponse;
        search_messages(SearchMessagesRequest) -> SearchMessagesResponse;
        find_messages(FindMessagesRequest) -> FindMessagesResponse;
        describe_message(DescribeMessageRequest) -> DescribeMessageResponse;
        preview_seek(PreviewSeekRequest) -> PreviewSeekResponse;
        list_dead_letters(ListDeadLettersRequest) -> ListDeadLettersResponse;
        discard_dead_letters(DiscardDeadLettersRequest) -> DiscardDeadLettersResponse;
        replay_dead_letters(ReplayDeadLettersRequest) -> ReplayDeadLettersResponse;
    }
}

/// Implements the services of the mirrors.
#[derive(Debug)]
pub(crate) struct MirrorsService(pub(crate) CoreHandle, pub(crate) geminga_mirror::Mirrors);

#[tonic::async_trait]
impl MirrorSource for MirrorsService {
    async fn ask(&self, request: Request<SourceRequest>) -> Answer<SourceReply> {
        let session = self.0.session_of(request.extensions());
        Ok(Response::new(self.1.answer(session, request.into_inner()).await?))
    }
}

/// Implements `Mirrors`, with a span for each RPC.
macro_rules! mirrors {
    ($($rpc:ident($request:ident) -> $response:ident;)*) => {
        #[tonic::async_trait]
        impl Mirrors for MirrorsService {
            $(async fn $rpc(&self, request: Request<admin::$request>) -> Answer<admin::$response> {
                let (headers, extensions, request) = request.into_parts();
                let traceparent = headers.get("traceparent").and_then(|value| value.to_str().ok());
                let (calls, name) = (self.1.admin(self.0.session_of(&extensions)), concat!("mirrors.", stringify!($rpc)));
                let answer = trace_call(name, traceparent.unwrap_or_default(), calls.$rpc(request)).await;
                Ok(Response::new(answer?))
            })*
        }
    };
}

mirrors! {
    list_mirrors(ListMirrorsRequest) -> ListMirrorsResponse;
    create_mirror(CreateMirrorRequest) -> Mirror;
    describe_mirror(DescribeMirrorRequest) -> Mirror;
    update_mirror(UpdateMirrorRequest) -> Mirror;
    delete_mirror(DeleteMirrorRequest) -> DeleteMirrorResponse;
    check_mirror(CheckMirrorRequest) -> CheckMirrorResponse;
    release_group(ReleaseGroupRequest) -> ReleaseGroupResponse;
    promote_mirror(PromoteMirrorRequest) -> PromoteMirrorResponse;
    switch_mirror(SwitchMirrorRequest) -> SwitchMirrorResponse;
    fail_back_mirror(FailBackMirrorRequest) -> FailBackMirrorResponse;
    mirror_tail(MirrorTailRequest) -> MirrorTailResponse;
}
