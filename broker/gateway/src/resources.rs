//! The table of paths: each is one unary call, whose request is built from path, query and body.

use std::pin::Pin;

use axum::{
    Json, Router,
    extract::{FromRequestParts, RawPathParams, Request},
    http::{Method, request::Parts},
    routing::{MethodFilter, MethodRouter, on},
};
use geminga_core::{Refusal, Session};
use geminga_proto::v1::{EndTransactionRequest, EndTransactionResponse};
use prost_reflect::MessageDescriptor;
use serde_json::{Map, Value};

use crate::{
    Gateway,
    answer::Refused,
    guard::{self, Taken},
    json, percent,
    written::{self, Fields},
};

/// A field of the request that the path gives, and the parts of the path that make it, joined by `/`.
type PathField = (&'static str, &'static [&'static str]);

const TENANT: PathField = ("name", &["tenant"]);
const OF_TENANT: PathField = ("tenant", &["tenant"]);
const NAMESPACE: PathField = ("name", &["tenant", "namespace"]);
const OF_NAMESPACE: PathField = ("namespace", &["tenant", "namespace"]);
const TOPIC: PathField = ("name", &["tenant", "namespace", "topic"]);
const OF_TOPIC: PathField = ("topic", &["tenant", "namespace", "topic"]);
const SUBSCRIPTION: PathField = ("name", &["subscription"]);
const OF_SUBSCRIPTION: PathField = ("subscription", &["subscription"]);
const ID: PathField = ("id", &["id"]);
const MIRROR: PathField = ("name", &["mirror"]);
const TXN: PathField = ("txn", &["txn"]);
const COORDINATOR: PathField = ("coordinator", &["id"]);

/// The two paths of the call `End`. The path gives the outcome, so that a forgotten field cannot abort a transaction.
trait Ends {
    async fn commit_transaction(&self, end: EndTransactionRequest) -> Ended;
    async fn abort_transaction(&self, end: EndTransactionRequest) -> Ended;
}

type Ended = Result<EndTransactionResponse, Refusal>;

impl Ends for Session {
    async fn commit_transaction(&self, end: EndTransactionRequest) -> Ended {
        self.end_transaction(EndTransactionRequest { commit: true, ..end }, "").await
    }

    async fn abort_transaction(&self, end: EndTransactionRequest) -> Ended {
        self.end_transaction(EndTransactionRequest { commit: false, ..end }, "").await
    }
}

/// A row calls a method of the session, or with `in exchanges` or `in mirrors` one of their admin API.
macro_rules! resources {
    ($($method:ident $path:literal $call:ident ( $package:literal $request:ident ) -> $answer:ident [$($field:ident),*] $(in $part:ident)?;)*) => {
        /// Every path of the table.
        pub(crate) fn routes(gateway: &Gateway) -> Router {
            let mut router = Router::new();
            $({
                let row = Row {
                    request: concat!($package, ".", stringify!($request)),
                    answer: concat!($package, ".", stringify!($answer)),
                    fields: &[$($field),*],
                    call: |_gateway, session, (asked, fields), answer| Box::pin(async move {
                        let request = json::read(asked, fields)?;
                        $(let session = _gateway.$part.admin(session.clone());)?
                        Ok(json::write(answer, &session.$call(request).await?))
                    }),
                };
                router = router.route($path, row.route(MethodFilter::$method, gateway.clone()));
            })*
            router
        }

        /// The table for the documentation: method, path, request and answer message.
        const TABLE: &[(Method, &str, &str, &str)] = &[
            $((Method::$method, $path, concat!($package, ".", stringify!($request)), concat!($package, ".", stringify!($answer))),)*
        ];
    };
}

resources! {
    GET "/v1/tenants" list_tenants("geminga.admin.v1" ListTenantsRequest) -> ListTenantsResponse [];
    POST "/v1/tenants" create_tenant("geminga.admin.v1" CreateTenantRequest) -> Tenant [];
    GET "/v1/tenants/{tenant}" describe_tenant("geminga.admin.v1" DescribeTenantRequest) -> Tenant [TENANT];
    DELETE "/v1/tenants/{tenant}" delete_tenant("geminga.admin.v1" DeleteTenantRequest) -> DeleteTenantResponse [TENANT];
    GET "/v1/tenants/{tenant}/namespaces" list_namespaces("geminga.admin.v1" ListNamespacesRequest) -> ListNamespacesResponse [OF_TENANT];
    POST "/v1/namespaces" create_namespace("geminga.admin.v1" CreateNamespaceRequest) -> Namespace [];
    GET "/v1/namespaces/{tenant}/{namespace}" describe_namespace("geminga.admin.v1" DescribeNamespaceRequest) -> Namespace [NAMESPACE];
    DELETE "/v1/namespaces/{tenant}/{namespace}" delete_namespace("geminga.admin.v1" DeleteNamespaceRequest) -> DeleteNamespaceResponse [NAMESPACE];
    GET "/v1/namespaces/{tenant}/{namespace}/topics" list_topics("geminga.admin.v1" ListTopicsRequest) -> ListTopicsResponse [OF_NAMESPACE];
    POST "/v1/topics" create_topic("geminga.admin.v1" CreateTopicRequest) -> Topic [];
    GET "/v1/topics/{tenant}/{namespace}/{topic}" describe_topic("geminga.admin.v1" DescribeTopicRequest) -> Topic [TOPIC];
    PATCH "/v1/topics/{tenant}/{namespace}/{topic}" update_topic("geminga.admin.v1" UpdateTopicRequest) -> Topic [TOPIC];
    PATCH "/v1/topics/{tenant}/{namespace}/{topic}/kafka-config" configure_kafka_topic("geminga.admin.v1" ConfigureKafkaTopicRequest) -> ConfigureKafkaTopicResponse [TOPIC];
    POST "/v1/topics/{tenant}/{namespace}/{topic}/split" split_segment("geminga.admin.v1" SplitSegmentRequest) -> SplitSegmentResponse [TOPIC];
    DELETE "/v1/topics/{tenant}/{namespace}/{topic}" delete_topic("geminga.admin.v1" DeleteTopicRequest) -> DeleteTopicResponse [TOPIC];
    GET "/v1/topics/{tenant}/{namespace}/{topic}/location" locate_topic("geminga.admin.v1" LocateTopicRequest) -> LocateTopicResponse [TOPIC];
    GET "/v1/topics/{tenant}/{namespace}/{topic}/tier" tier_status("geminga.admin.v1" TierStatusRequest) -> TierStatusResponse [OF_TOPIC];
    GET "/v1/topics/{tenant}/{namespace}/{topic}/subscriptions" list_subscriptions("geminga.admin.v1" ListSubscriptionsRequest) -> ListSubscriptionsResponse [OF_TOPIC];
    POST "/v1/topics/{tenant}/{namespace}/{topic}/subscriptions" create_subscription("geminga.admin.v1" CreateSubscriptionRequest) -> Subscription [OF_TOPIC];
    GET "/v1/topics/{tenant}/{namespace}/{topic}/subscriptions/{subscription}" describe_subscription("geminga.admin.v1" DescribeSubscriptionRequest) -> Subscription [OF_TOPIC, SUBSCRIPTION];
    PATCH "/v1/topics/{tenant}/{namespace}/{topic}/subscriptions/{subscription}" update_subscription("geminga.admin.v1" UpdateSubscriptionRequest) -> Subscription [OF_TOPIC, SUBSCRIPTION];
    DELETE "/v1/topics/{tenant}/{namespace}/{topic}/subscriptions/{subscription}" delete_subscription("geminga.admin.v1" DeleteSubscriptionRequest) -> DeleteSubscriptionResponse [OF_TOPIC, SUBSCRIPTION];
    GET "/v1/topics/{tenant}/{namespace}/{topic}/subscriptions/{subscription}/explain" explain("geminga.v1" ExplainRequest) -> ExplainResponse [OF_TOPIC, OF_SUBSCRIPTION];
    POST "/v1/topics/{tenant}/{namespace}/{topic}/subscriptions/{subscription}/settle" settle("geminga.v1" SettleRequest) -> SettleResponse [OF_TOPIC, OF_SUBSCRIPTION];
    POST "/v1/topics/{tenant}/{namespace}/{topic}/subscriptions/{subscription}/done" done("geminga.v1" DoneRequest) -> DoneResponse [OF_TOPIC, OF_SUBSCRIPTION];
    POST "/v1/topics/{tenant}/{namespace}/{topic}/subscriptions/{subscription}/seek" seek("geminga.v1" SeekRequest) -> SeekResponse [OF_TOPIC, OF_SUBSCRIPTION];
    POST "/v1/topics/{tenant}/{namespace}/{topic}/subscriptions/{subscription}/purge" purge_subscription("geminga.admin.v1" PurgeSubscriptionRequest) -> PurgeSubscriptionResponse [OF_TOPIC, SUBSCRIPTION];
    POST "/v1/topics/{tenant}/{namespace}/{topic}/subscriptions/{subscription}/skip-barrier" skip_barrier("geminga.admin.v1" SkipBarrierRequest) -> SkipBarrierResponse [OF_TOPIC, SUBSCRIPTION];
    GET "/v1/topics/{tenant}/{namespace}/{topic}/subscriptions/{subscription}/due" count_due_messages("geminga.admin.v1" CountDueMessagesRequest) -> CountDueMessagesResponse [OF_TOPIC, OF_SUBSCRIPTION];
    GET "/v1/topics/{tenant}/{namespace}/{topic}/subscriptions/{subscription}/delayed" list_delayed("geminga.admin.v1" ListDelayedRequest) -> ListDelayedResponse [OF_TOPIC, OF_SUBSCRIPTION];
    POST "/v1/topics/{tenant}/{namespace}/{topic}/subscriptions/{subscription}/delayed/cancel" cancel_delayed("geminga.admin.v1" CancelDelayedRequest) -> CancelDelayedResponse [OF_TOPIC, OF_SUBSCRIPTION];
    GET "/v1/topics/{tenant}/{namespace}/{topic}/half-messages" list_half("geminga.v1" ListHalfRequest) -> ListHalfResponse [OF_TOPIC];
    POST "/v1/topics/{tenant}/{namespace}/{topic}/half-messages" prepare_half("geminga.v1" PrepareHalfRequest) -> PrepareHalfResponse [OF_TOPIC];
    POST "/v1/topics/{tenant}/{namespace}/{topic}/half-messages/check" check_half("geminga.v1" CheckHalfRequest) -> CheckHalfResponse [OF_TOPIC];
    POST "/v1/topics/{tenant}/{namespace}/{topic}/half-messages/{id}/commit" commit_half("geminga.v1" CommitHalfRequest) -> CommitHalfResponse [OF_TOPIC, ID];
    POST "/v1/topics/{tenant}/{namespace}/{topic}/half-messages/{id}/rollback" rollback_half("geminga.v1" RollbackHalfRequest) -> RollbackHalfResponse [OF_TOPIC, ID];
    GET "/v1/transactions" list_transactions("geminga.v1" ListTransactionsRequest) -> ListTransactionsResponse [];
    POST "/v1/transactions" begin_transaction("geminga.v1" BeginTransactionRequest) -> BeginTransactionResponse [];
    GET "/v1/transactions/{txn}" describe_transaction("geminga.v1" DescribeTransactionRequest) -> Transaction [TXN];
    POST "/v1/transactions/{txn}/commit" commit_transaction("geminga.v1" EndTransactionRequest) -> EndTransactionResponse [TXN];
    POST "/v1/transactions/{txn}/abort" abort_transaction("geminga.v1" EndTransactionRequest) -> EndTransactionResponse [TXN];
    GET "/v1/namespaces/{tenant}/{namespace}/transaction" describe_transaction("geminga.v1" DescribeTransactionRequest) -> Transaction [OF_NAMESPACE];
    POST "/v1/transaction-coordinators/{id}/recover" recover_transactions("geminga.v1" RecoverTransactionsRequest) -> RecoverTransactionsResponse [COORDINATOR];
    GET "/v1/namespaces/{tenant}/{namespace}/schemas" list_schema_versions("geminga.v1" ListSchemaVersionsRequest) -> ListSchemaVersionsResponse [OF_NAMESPACE];
    POST "/v1/namespaces/{tenant}/{namespace}/schemas" register_schema("geminga.v1" RegisterSchemaRequest) -> SchemaVersion [OF_NAMESPACE];
    DELETE "/v1/namespaces/{tenant}/{namespace}/schemas" delete_schema_versions("geminga.v1" DeleteSchemaVersionsRequest) -> DeleteSchemaVersionsResponse [OF_NAMESPACE];
    GET "/v1/namespaces/{tenant}/{namespace}/schemas/version" get_schema_version("geminga.v1" GetSchemaVersionRequest) -> SchemaVersion [OF_NAMESPACE];
    POST "/v1/namespaces/{tenant}/{namespace}/schemas/find" find_schema("geminga.v1" FindSchemaRequest) -> SchemaVersion [OF_NAMESPACE];
    POST "/v1/namespaces/{tenant}/{namespace}/schemas/check" check_schema("geminga.v1" CheckSchemaRequest) -> CheckSchemaResponse [OF_NAMESPACE];
    GET "/v1/namespaces/{tenant}/{namespace}/schemas/settings" get_schema_settings("geminga.v1" GetSchemaSettingsRequest) -> SchemaSettingsResponse [OF_NAMESPACE];
    PATCH "/v1/namespaces/{tenant}/{namespace}/schemas/settings" set_schema_settings("geminga.v1" SetSchemaSettingsRequest) -> SchemaSettingsResponse [OF_NAMESPACE];
    GET "/v1/namespaces/{tenant}/{namespace}/schema" get_schema("geminga.v1" GetSchemaRequest) -> RegisteredSchema [OF_NAMESPACE];
    POST "/v1/topics/{tenant}/{namespace}/{topic}/decode" decode("geminga.v1" DecodeRequest) -> DecodeResponse [OF_TOPIC];
    GET "/v1/namespaces/{tenant}/{namespace}/amqp/exchanges" list_exchanges("geminga.admin.v1" ListExchangesRequest) -> ListExchangesResponse [OF_NAMESPACE] in exchanges;
    POST "/v1/namespaces/{tenant}/{namespace}/amqp/exchanges" declare_exchange("geminga.admin.v1" DeclareExchangeRequest) -> DeclareResponse [OF_NAMESPACE] in exchanges;
    DELETE "/v1/namespaces/{tenant}/{namespace}/amqp/exchanges" delete_exchange("geminga.admin.v1" DeleteExchangeRequest) -> DeleteResponse [OF_NAMESPACE] in exchanges;
    GET "/v1/namespaces/{tenant}/{namespace}/amqp/queues" list_queues("geminga.admin.v1" ListQueuesRequest) -> ListQueuesResponse [OF_NAMESPACE] in exchanges;
    POST "/v1/namespaces/{tenant}/{namespace}/amqp/queues" declare_queue("geminga.admin.v1" DeclareQueueRequest) -> DeclareResponse [OF_NAMESPACE] in exchanges;
    DELETE "/v1/namespaces/{tenant}/{namespace}/amqp/queues" delete_queue("geminga.admin.v1" DeleteQueueRequest) -> DeleteResponse [OF_NAMESPACE] in exchanges;
    GET "/v1/namespaces/{tenant}/{namespace}/amqp/bindings" list_bindings("geminga.admin.v1" ListBindingsRequest) -> ListBindingsResponse [OF_NAMESPACE] in exchanges;
    POST "/v1/namespaces/{tenant}/{namespace}/amqp/bindings" declare_binding("geminga.admin.v1" DeclareBindingRequest) -> DeclareResponse [OF_NAMESPACE] in exchanges;
    DELETE "/v1/namespaces/{tenant}/{namespace}/amqp/bindings" delete_binding("geminga.admin.v1" DeleteBindingRequest) -> DeleteResponse [OF_NAMESPACE] in exchanges;
    GET "/v1/namespaces/{tenant}/{namespace}/amqp/exchange" describe_exchange("geminga.admin.v1" DescribeExchangeRequest) -> Exchange [OF_NAMESPACE] in exchanges;
    GET "/v1/namespaces/{tenant}/{namespace}/amqp/queue" describe_queue("geminga.admin.v1" DescribeQueueRequest) -> Queue [OF_NAMESPACE] in exchanges;
    GET "/v1/namespaces/{tenant}/{namespace}/amqp/policies" list_amqp_policies("geminga.admin.v1" ListAmqpPoliciesRequest) -> ListAmqpPoliciesResponse [OF_NAMESPACE] in exchanges;
    POST "/v1/namespaces/{tenant}/{namespace}/amqp/policies" set_amqp_policy("geminga.admin.v1" SetAmqpPolicyRequest) -> SetAmqpPolicyResponse [OF_NAMESPACE] in exchanges;
    DELETE "/v1/namespaces/{tenant}/{namespace}/amqp/policies" delete_amqp_policy("geminga.admin.v1" DeleteAmqpPolicyRequest) -> DeleteResponse [OF_NAMESPACE] in exchanges;
    GET "/v1/namespaces/{tenant}/{namespace}/amqp/settings" get_virtual_host_settings("geminga.admin.v1" GetVirtualHostSettingsRequest) -> VirtualHostSettings [OF_NAMESPACE] in exchanges;
    POST "/v1/namespaces/{tenant}/{namespace}/amqp/settings" set_virtual_host_settings("geminga.admin.v1" SetVirtualHostSettingsRequest) -> VirtualHostSettings [OF_NAMESPACE] in exchanges;
    GET "/v1/amqp/virtual-host" describe_virtual_host("geminga.admin.v1" DescribeVirtualHostRequest) -> VirtualHost [] in exchanges;
    GET "/v1/policies" get_policies("geminga.admin.v1" GetPoliciesRequest) -> PoliciesResponse [];
    PATCH "/v1/policies" set_policies("geminga.admin.v1" SetPoliciesRequest) -> PoliciesResponse [];
    POST "/v1/policies/check" check_policies("geminga.admin.v1" CheckPoliciesRequest) -> CheckPoliciesResponse [];
    GET "/v1/mirrors" list_mirrors("geminga.admin.v1" ListMirrorsRequest) -> ListMirrorsResponse [] in mirrors;
    POST "/v1/mirrors" create_mirror("geminga.admin.v1" CreateMirrorRequest) -> Mirror [] in mirrors;
    GET "/v1/mirrors/{mirror}" describe_mirror("geminga.admin.v1" DescribeMirrorRequest) -> Mirror [MIRROR] in mirrors;
    PUT "/v1/mirrors/{mirror}" update_mirror("geminga.admin.v1" UpdateMirrorRequest) -> Mirror [MIRROR] in mirrors;
    DELETE "/v1/mirrors/{mirror}" delete_mirror("geminga.admin.v1" DeleteMirrorRequest) -> DeleteMirrorResponse [MIRROR] in mirrors;
    POST "/v1/mirrors/{mirror}/check" check_mirror("geminga.admin.v1" CheckMirrorRequest) -> CheckMirrorResponse [MIRROR] in mirrors;
    POST "/v1/mirrors/{mirror}/release" release_group("geminga.admin.v1" ReleaseGroupRequest) -> ReleaseGroupResponse [MIRROR] in mirrors;
    POST "/v1/mirrors/{mirror}/promote" promote_mirror("geminga.admin.v1" PromoteMirrorRequest) -> PromoteMirrorResponse [MIRROR] in mirrors;
    POST "/v1/mirrors/{mirror}/switch" switch_mirror("geminga.admin.v1" SwitchMirrorRequest) -> SwitchMirrorResponse [MIRROR] in mirrors;
    POST "/v1/mirrors/{mirror}/failback" fail_back_mirror("geminga.admin.v1" FailBackMirrorRequest) -> FailBackMirrorResponse [MIRROR] in mirrors;
    POST "/v1/mirrors/{mirror}/tail" mirror_tail("geminga.admin.v1" MirrorTailRequest) -> MirrorTailResponse [MIRROR] in mirrors;
    GET "/v1/cluster" describe_cluster("geminga.admin.v1" DescribeClusterRequest) -> Cluster [];
    GET "/v1/brokers" list_brokers("geminga.admin.v1" ListBrokersRequest) -> ListBrokersResponse [];
    POST "/v1/brokers/{id}/drain" drain_broker("geminga.admin.v1" DrainBrokerRequest) -> DrainBrokerResponse [ID];
    GET "/v1/bookies" list_bookies("geminga.admin.v1" ListBookiesRequest) -> ListBookiesResponse [];
    POST "/v1/bookies/{id}/drain" drain_bookie("geminga.admin.v1" DrainBookieRequest) -> DrainBookieResponse [ID];
    GET "/v1/ledgers" list_ledgers("geminga.admin.v1" ListLedgersRequest) -> ListLedgersResponse [];
    GET "/v1/ledgers/{id}" describe_ledger("geminga.admin.v1" DescribeLedgerRequest) -> Ledger [ID];
    GET "/v1/console/doctor" diagnose("geminga.admin.v1" DiagnoseRequest) -> DiagnoseResponse [];
    GET "/v1/console/actions" list_actions("geminga.admin.v1" ListActionsRequest) -> ListActionsResponse [];
    GET "/v1/console/topics" list_topic_activity("geminga.admin.v1" ListTopicActivityRequest) -> ListTopicActivityResponse [];
    GET "/v1/console/lag" list_lag("geminga.admin.v1" ListLagRequest) -> ListLagResponse [];
    GET "/v1/console/clients" list_clients("geminga.admin.v1" ListClientsRequest) -> ListClientsResponse [];
    POST "/v1/console/clients/disconnect" disconnect_client("geminga.admin.v1" DisconnectClientRequest) -> DisconnectClientResponse [];
    GET "/v1/console/disk" list_disk_usage("geminga.admin.v1" ListDiskUsageRequest) -> ListDiskUsageResponse [];
    GET "/v1/console/memory" list_memory_usage("geminga.admin.v1" ListMemoryUsageRequest) -> ListMemoryUsageResponse [];
    POST "/v1/topics/{tenant}/{namespace}/{topic}/search" search_messages("geminga.admin.v1" SearchMessagesRequest) -> SearchMessagesResponse [OF_TOPIC];
    POST "/v1/namespaces/{tenant}/{namespace}/search" find_messages("geminga.admin.v1" FindMessagesRequest) -> FindMessagesResponse [OF_NAMESPACE];
    GET "/v1/topics/{tenant}/{namespace}/{topic}/message" describe_message("geminga.admin.v1" DescribeMessageRequest) -> DescribeMessageResponse [OF_TOPIC];
    POST "/v1/topics/{tenant}/{namespace}/{topic}/subscriptions/{subscription}/seek/preview" preview_seek("geminga.admin.v1" PreviewSeekRequest) -> PreviewSeekResponse [OF_TOPIC, OF_SUBSCRIPTION];
    POST "/v1/topics/{tenant}/{namespace}/{topic}/subscriptions/{subscription}/replay" replay_dead_letters("geminga.admin.v1" ReplayDeadLettersRequest) -> ReplayDeadLettersResponse [OF_TOPIC, OF_SUBSCRIPTION];
    POST "/v1/topics/{tenant}/{namespace}/{topic}/subscriptions/{subscription}/dead-letters/search" list_dead_letters("geminga.admin.v1" ListDeadLettersRequest) -> ListDeadLettersResponse [OF_TOPIC, OF_SUBSCRIPTION];
    POST "/v1/topics/{tenant}/{namespace}/{topic}/subscriptions/{subscription}/dead-letters/discard" discard_dead_letters("geminga.admin.v1" DiscardDeadLettersRequest) -> DiscardDeadLettersResponse [OF_TOPIC, OF_SUBSCRIPTION];
    GET "/v1/amqp-permissions" list_amqp_permissions("geminga.admin.v1" ListAmqpPermissionsRequest) -> ListAmqpPermissionsResponse [];
    POST "/v1/amqp-permissions" set_amqp_permissions("geminga.admin.v1" SetAmqpPermissionsRequest) -> SetAmqpPermissionsResponse [];
    DELETE "/v1/amqp-permissions" delete_amqp_permissions("geminga.admin.v1" DeleteAmqpPermissionsRequest) -> DeleteAmqpPermissionsResponse [];
    GET "/v1/grants" list_grants("geminga.admin.v1" ListGrantsRequest) -> ListGrantsResponse [];
    POST "/v1/grants" add_grant("geminga.admin.v1" AddGrantRequest) -> Grant [];
    DELETE "/v1/grants" remove_grant("geminga.admin.v1" RemoveGrantRequest) -> RemoveGrantResponse [];
    POST "/v1/tokens" create_token("geminga.admin.v1" CreateTokenRequest) -> CreateTokenResponse [];
    DELETE "/v1/tokens" revoke_token("geminga.admin.v1" RevokeTokenRequest) -> RevokeTokenResponse [];
    POST "/v1/users" set_user("geminga.admin.v1" SetUserRequest) -> SetUserResponse [];
    GET "/v1/principals" list_principals("geminga.admin.v1" ListPrincipalsRequest) -> ListPrincipalsResponse [];
    PATCH "/v1/principals" update_principal("geminga.admin.v1" UpdatePrincipalRequest) -> Principal [];
    DELETE "/v1/principals" delete_principal("geminga.admin.v1" DeletePrincipalRequest) -> DeletePrincipalResponse [];
    GET "/v1/auth/whoami" who_am_i("geminga.admin.v1" WhoAmIRequest) -> WhoAmIResponse [];
    GET "/v1/auth/can" can("geminga.admin.v1" CanRequest) -> CanResponse [];
}

/// Reads a request from its fields, calls the session, and writes the response. Only this is compiled once for each path.
type Call = for<'a> fn(
    &'a Gateway,
    &'a Session,
    (MessageDescriptor, Map<String, Value>),
    MessageDescriptor,
) -> Pin<Box<dyn Future<Output = Result<Value, Refused>> + Send + 'a>>;

/// One path, as its handler needs it.
#[derive(Clone, Copy)]
struct Row {
    request: &'static str,
    answer: &'static str,
    fields: &'static [PathField],
    call: Call,
}

impl Row {
    fn route(self, method: MethodFilter, gateway: Gateway) -> MethodRouter {
        on(method, async move |request: Request| self.serve(&gateway, request).await)
    }

    async fn serve(self, gateway: &Gateway, request: Request) -> Result<Json<Value>, Refused> {
        let mut taken = guard::take(gateway, request).await?;
        let of = json::descriptor(self.request);
        let mut fields = asked_fields(&taken, &of)?;
        for (field, text) in path_fields(&mut taken.parts, self.fields).await? {
            fields.insert(field.to_owned(), text.into());
        }
        // An unset shell variable must not acknowledge outside the transaction.
        if fields.get("txn").is_some_and(|txn| txn.is_null() || txn == "") {
            return Err(Refused::request("txn is empty"));
        }
        if self.request == "geminga.admin.v1.UpdateSubscriptionRequest" {
            name_changes(&of, &mut fields);
        }
        if self.request == "geminga.v1.PrepareHalfRequest"
            && let Some(Value::Object(message)) = fields.get_mut("message")
        {
            crate::messages::trace::propagate_to_json(&taken.parts.headers, message);
        }
        let answer =
            (self.call)(gateway, &taken.session, (of, fields), json::descriptor(self.answer));
        answer.await.map(Json)
    }
}

/// Makes a PATCH of a subscription change only the fields in its body, unless it names them itself.
fn name_changes(of: &MessageDescriptor, request: &mut Map<String, Value>) {
    if request
        .get("fields")
        .is_some_and(|own| !own.is_null() && own.as_array().is_none_or(|own| !own.is_empty()))
    {
        return;
    }
    // An empty list would replace all settings. The type stays if it is left out.
    let mut paths = vec!["settings.type".to_owned()];
    add_paths(of, "", request, &mut paths);
    paths.retain(|path| path.starts_with("settings.") || path.starts_with("queue"));
    request.insert("fields".to_owned(), paths.into());
}

/// Adds the path of each value that is not an object. Unknown fields are refused later, when the request is read.
fn add_paths(
    of: &MessageDescriptor,
    prefix: &str,
    object: &Map<String, Value>,
    paths: &mut Vec<String>,
) {
    for (name, value) in object {
        let field = of.get_field_by_name(name).or_else(|| of.get_field_by_json_name(name));
        let Some(field) = field else { continue };
        let (path, kind) = (format!("{prefix}{}", field.name()), field.kind());
        match kind.as_message().zip(value.as_object()) {
            Some((of, inner)) => add_paths(of, &format!("{path}."), inner, paths),
            None => paths.push(path),
        }
    }
}

/// The fields that the path gives.
///
/// # Errors
/// INVALID_REQUEST for a path that is not valid text.
async fn path_fields(
    parts: &mut Parts,
    fields: &[PathField],
) -> Result<Vec<(&'static str, String)>, Refused> {
    let params = RawPathParams::from_request_parts(parts, &())
        .await
        .map_err(|error| Refused::request(format!("the path cannot be read: {error}")))?;
    // A percent-encoded slash would move a part into another name (S3).
    if let Some((part, _)) = params.iter().find(|(_, value)| value.contains('/')) {
        return Err(Refused::request(format!("the {part} in the path contains a slash")));
    }
    let value = |wanted: &str| {
        params.iter().find(|(name, _)| *name == wanted).map_or("", |(_, value)| value)
    };
    let text = |parts: &[&str]| Vec::from_iter(parts.iter().map(|part| value(part))).join("/");
    Ok(fields.iter().map(|(field, parts)| (*field, text(parts))).collect())
}

/// The topic that a path names.
pub(crate) async fn topic(parts: &mut Parts) -> Result<String, Refused> {
    let mut fields = path_fields(parts, &[OF_TOPIC]).await?;
    Ok(fields.remove(0).1)
}

/// The topic and the subscription that a path names.
pub(crate) async fn subscription(parts: &mut Parts) -> Result<(String, String), Refused> {
    let mut fields = path_fields(parts, &[OF_TOPIC, OF_SUBSCRIPTION]).await?;
    let subscription = fields.remove(1).1;
    Ok((fields.remove(0).1, subscription))
}

/// The fields that body and query give.
///
/// # Errors
/// INVALID_REQUEST.
pub(crate) fn asked_fields(
    taken: &Taken,
    of: &MessageDescriptor,
) -> Result<Map<String, Value>, Refused> {
    let mut fields = Map::new();
    for (name, value) in Fields::of_body(&taken.parts.headers, &taken.body)? {
        let value = written::read(value).map_err(|wrong| wrong.at(&name))?;
        fields.insert(name, value);
    }
    for (name, text) in query(taken.parts.uri.query().unwrap_or_default())? {
        json::put(&mut fields, of, &name, &text)?;
    }
    Ok(fields)
}

/// The pairs of a query, decoded.
///
/// # Errors
/// INVALID_REQUEST for a pair that is not valid text.
pub(crate) fn query(text: &str) -> Result<Vec<(String, String)>, Refused> {
    let decode = |text: &str| percent::decode(text.replace('+', " ").as_bytes());
    let pairs = text.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let name = decode(name).map_err(|wrong| wrong.at("the query"))?;
        let value = decode(value).map_err(|wrong| wrong.at(&name))?;
        Ok((name, value))
    });
    pairs.collect()
}

/// The table of paths for the documentation.
pub(crate) fn markdown() -> String {
    let mut page = String::from("| method | path | request | answer |\n|---|---|---|---|\n");
    for (method, path, request, answer) in TABLE {
        page += &format!("| {method} | `{path}` | `{request}` | `{answer}` |\n");
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_names_messages_and_fields_of_the_api() {
        for (_, path, request, answer) in TABLE {
            json::descriptor(answer);
            let of = json::descriptor(request);
            assert!(of.fields().count() > 0 || !path.contains('{'), "{path}");
        }
        for field in [OF_TOPIC.0, OF_SUBSCRIPTION.0] {
            let explain = json::descriptor("geminga.v1.ExplainRequest");
            assert!(explain.get_field_by_name(field).is_some());
        }
    }

    #[test]
    fn a_query_is_decoded() {
        let pairs = query("a=1&b=x%20y+z%2B&&c").expect("text");
        let expected = [("a", "1"), ("b", "x y z+"), ("c", "")];
        let expected: Vec<_> =
            expected.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        assert_eq!(pairs, expected);
        assert!(query("key=%FF").is_err(), "nothing takes the place of what is no text");
    }
}
