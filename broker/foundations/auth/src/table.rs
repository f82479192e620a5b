//! The permission table: request type -> (action, resource). A request type without a row has no [`RequiresPermissions`], so a handler that
//! passes it to the authorizer does not compile.

use geminga_base::errors::Refusal;
use geminga_proto::{
    access::{Action, Grant, Principal, Role, Scope, TokenHash},
    admin::v1::{
        AddGrantRequest, CanRequest, CancelDelayedRequest, CheckPoliciesRequest,
        CompactTopicRequest, ConfigureKafkaTopicRequest, CountDueMessagesRequest,
        CreateNamespaceRequest, CreateSubscriptionRequest, CreateTenantRequest, CreateTokenRequest,
        CreateTopicRequest, DeleteAmqpPermissionsRequest, DeleteNamespaceRequest,
        DeletePrincipalRequest, DeleteSubscriptionRequest, DeleteTenantRequest, DeleteTopicRequest,
        DescribeClusterRequest, DescribeLedgerRequest, DescribeMessageRequest,
        DescribeNamespaceRequest, DescribeSubscriptionRequest, DescribeTenantRequest,
        DescribeTopicRequest, DiagnoseRequest, DiscardDeadLettersRequest, DisconnectClientRequest,
        DrainBookieRequest, DrainBrokerRequest, GetPoliciesRequest, ListActionsRequest,
        ListAmqpPermissionsRequest, ListBookiesRequest, ListBrokersRequest, ListClientsRequest,
        ListDeadLettersRequest, ListDelayedRequest, ListDiskUsageRequest, ListGrantsRequest,
        ListLagRequest, ListLedgersRequest, ListMemoryUsageRequest, ListNamespacesRequest,
        ListPrincipalsRequest, ListSubscriptionsRequest, ListTenantsRequest,
        ListTopicActivityRequest, ListTopicsRequest, LocateTopicRequest, OffloadTopicRequest,
        PreviewSeekRequest, PurgeSubscriptionRequest, RemoveGrantRequest, ReplayDeadLettersRequest,
        RevokeTokenRequest, SearchMessagesRequest, SetAmqpPermissionsRequest, SetPoliciesRequest,
        SetUserRequest, SkipBarrierRequest, SplitSegmentRequest, TierStatusRequest,
        UnblockMessageRequest, UpdatePrincipalRequest, UpdateSubscriptionRequest,
        UpdateTopicRequest, VerifyTierRequest, WhoAmIRequest,
    },
    internal::v1::{
        AwaitTopologyRequest, PresenceRequest, ReadStagedRequest, ReportRequest, SegmentRequest,
        WatchEndsRequest,
    },
    names::{NamespaceName, SubscriptionName, TenantName, TopicName},
    v1::{
        CheckHalfRequest, CommitHalfRequest, DoneRequest, ExpiredAction, ExplainRequest,
        ListHalfRequest, OpenConsume, OpenPublish, PeekRequest, PrepareHalfRequest, PublishRequest,
        PullRequest, ReadRequest, ReceiveRequest, RecoverTransactionsRequest, RollbackHalfRequest,
        SeekRequest, SendRequest, SettleRequest, WatchRequest, WatchTopicsRequest,
    },
};

/// The permissions that a request needs. A bulk call needs those of all its parts.
pub trait RequiresPermissions: std::fmt::Debug {
    /// Whether the request is audited, with all its fields.
    fn is_change(&self) -> bool {
        false
    }

    /// Whether the request opens a stream or reads messages, so that `audit.access` records its first permission.
    fn is_access(&self) -> bool {
        false
    }

    /// Whether its permission to publish or to consume marks a producer or a consumer. A change or a lookup can need these too.
    fn marks_client(&self) -> bool {
        !self.is_change()
    }

    /// A role that allows this one call, though it lacks the call's action. No stream stays open by it.
    fn also_allowed_by(&self) -> Option<Role> {
        None
    }

    /// Every (action, resource) pair.
    ///
    /// # Errors
    /// INVALID_NAME when a name cannot exist: there is nothing to permit.
    fn needs(&self) -> Result<Vec<(Action, Scope)>, Refusal>;
}

macro_rules! table {
    ($flag:ident: $value:literal; $($request:ty => |$r:ident| $action:ident, $resource:expr;)*) => {
        $(impl RequiresPermissions for $request {
            fn $flag(&self) -> bool {
                $value
            }

            fn needs(&self) -> Result<Vec<(Action, Scope)>, Refusal> {
                let $r = self;
                Ok(vec![(Action::$action, $resource)])
            }
        })*
    };
}

fn cluster() -> Scope {
    Scope::Cluster
}

fn tenant(name: &str) -> Result<Scope, Refusal> {
    Ok(Scope::Tenant(TenantName::parse(name)?))
}

fn namespace(name: &str) -> Result<Scope, Refusal> {
    Ok(Scope::Namespace(NamespaceName::parse(name)?))
}

fn topic(name: &str) -> Result<Scope, Refusal> {
    Ok(Scope::Topic(TopicName::parse(name)?))
}

/// The resource that a name stands for: empty, tenant, tenant/namespace, or tenant/namespace/topic.
fn scope(name: &str) -> Result<Scope, Refusal> {
    match name.matches('/').count() {
        0 if name.is_empty() => Ok(cluster()),
        0 => tenant(name),
        2 => topic(name),
        _ => namespace(name),
    }
}

fn subscription(topic: &str, name: &str) -> Result<Scope, Refusal> {
    Ok(Scope::Subscription(TopicName::parse(topic)?, SubscriptionName::parse(name)?))
}

/// A position shows no message, so the consumer of one subscription may ask for it.
fn peeked(request: &PeekRequest) -> Result<Scope, Refusal> {
    match request.locate.as_ref().filter(|locate| !locate.subscription.is_empty()) {
        Some(locate) => subscription(&request.topic, &locate.subscription),
        None => topic(&request.topic),
    }
}

/// A scheduled message is cancelled for every subscription.
fn cancelled(request: &CancelDelayedRequest) -> Result<Scope, Refusal> {
    match request.segment {
        geminga_proto::SCHEDULED_SEGMENT => topic(&request.topic),
        _ => subscription(&request.topic, &request.subscription),
    }
}

/// A tenant's user belongs to that tenant, every other principal to the cluster. A token in the place of its hash is refused
/// here, before the audit sees it.
fn principal<'a>(
    name: &str,
    hashes: impl IntoIterator<Item = &'a String>,
) -> Result<Scope, Refusal> {
    let name = Principal::parse(name)?;
    hashes.into_iter().try_for_each(|hash| TokenHash::parse(hash).map(drop))?;
    name.tenant().map_or(Ok(cluster()), tenant)
}

pub fn scope_or_cluster(text: &str) -> Result<Scope, Refusal> {
    Ok(if text.is_empty() { cluster() } else { Scope::parse(text)? })
}

/// `GET /metrics`, which names topics (S17).
#[derive(Debug)]
pub struct ReadMetrics;

table! {
    is_access: true;
    OpenPublish                 => |r| Publish,  topic(&r.topic)?;
    PullRequest                 => |r| Consume,  subscription(&r.topic, &r.subscription)?;
    ReceiveRequest              => |r| Consume,  subscription(&r.topic, &r.subscription)?;
    ReadRequest                 => |r| Consume,  topic(&r.topic)?;
    PeekRequest                 => |r| Consume,  peeked(r)?;
    SearchMessagesRequest       => |r| Consume,  topic(&r.topic)?;
    DescribeMessageRequest      => |r| Consume,  topic(&r.topic)?;
    CheckHalfRequest            => |r| Publish,  topic(&r.topic)?;
    ListHalfRequest             => |r| Publish,  topic(&r.topic)?;
}

table! {
    is_change: false;
    PublishRequest              => |r| Publish,  topic(&r.topic)?;
    SettleRequest               => |r| Consume,  subscription(&r.topic, &r.subscription)?;
    SendRequest                 => |r| Publish,  topic(&r.topic)?;
    PrepareHalfRequest          => |r| Publish,  topic(&r.topic)?;
    CommitHalfRequest           => |r| Publish,  topic(&r.topic)?;
    RollbackHalfRequest         => |r| Publish,  topic(&r.topic)?;
    DoneRequest                 => |r| Consume,  subscription(&r.topic, &r.subscription)?;
    PreviewSeekRequest          => |r| Consume,  subscription(&r.topic, &r.subscription)?;
    ExplainRequest              => |r| Describe, subscription(&r.topic, &r.subscription)?;
    ListDelayedRequest          => |r| Describe, subscription(&r.topic, &r.subscription)?;
    CountDueMessagesRequest     => |r| Describe, subscription(&r.topic, &r.subscription)?;
    ListDeadLettersRequest      => |r| Describe, subscription(&r.topic, &r.subscription)?; // and consuming its dead-letter topic
    ListTenantsRequest          => |_r| List,    cluster();
    DescribeTenantRequest       => |r| Describe, tenant(&r.name)?;
    ListNamespacesRequest       => |r| List,     tenant(&r.tenant)?;
    DescribeNamespaceRequest    => |r| Describe, namespace(&r.name)?;
    ListTopicsRequest           => |r| List,     namespace(&r.namespace)?;
    WatchTopicsRequest          => |r| List,     Scope::prefix(NamespaceName::parse(&r.namespace)?, &r.prefix)?;
    DescribeTopicRequest        => |r| Describe, topic(&r.name)?;
    ListSubscriptionsRequest    => |r| List,     topic(&r.topic)?;
    DescribeSubscriptionRequest => |r| Describe, subscription(&r.topic, &r.name)?;
    DescribeClusterRequest      => |_r| Describe, cluster();
    DiagnoseRequest             => |_r| List,    cluster();
    ListBrokersRequest          => |_r| List,    cluster();
    ListBookiesRequest          => |_r| List,    cluster();
    LocateTopicRequest          => |r| Lookup,   topic(&r.name)?;
    ListLedgersRequest          => |r| List,     if r.topic.is_empty() { cluster() } else { topic(&r.topic)? };
    DescribeLedgerRequest       => |_r| Describe, cluster();
    GetPoliciesRequest          => |r| Describe, scope(&r.scope)?;
    CheckPoliciesRequest        => |r| Describe, scope(&r.scope)?;
    ConfigureKafkaTopicRequest  => |r| Configure, topic(&r.name)?; // a change is audited as SetPolicies
    TierStatusRequest           => |r| Describe, topic(&r.topic)?;
    VerifyTierRequest           => |r| Operate,  topic(&r.topic)?;
    PresenceRequest             => |_r| Serve,   cluster();
    AwaitTopologyRequest        => |_r| Serve,   cluster();
    WatchEndsRequest            => |_r| Serve,   cluster();
    ReadStagedRequest           => |_r| Serve,   cluster();
    ReportRequest               => |_r| Serve,   cluster();
    SegmentRequest              => |_r| Serve,   cluster();
    ReadMetrics                 => |_r| List,     cluster();
    ListGrantsRequest           => |r| Grant,    scope_or_cluster(&r.scope)?;
    ListPrincipalsRequest       => |r| Grant,    if !r.tenant.is_empty() { tenant(&r.tenant)? } else if r.name.is_empty() { cluster() } else { principal(&r.name, [])? };
}

table! {
    is_change: true;
    SeekRequest                 => |r| Consume,  subscription(&r.topic, &r.subscription)?;
    UpdateSubscriptionRequest   => |r| Configure, subscription(&r.topic, &r.name)?;
    PurgeSubscriptionRequest    => |r| Consume,  subscription(&r.topic, &r.name)?;
    SkipBarrierRequest          => |r| Consume,  subscription(&r.topic, &r.name)?;
    UnblockMessageRequest       => |r| Consume,  subscription(&r.topic, &r.subscription)?;
    CancelDelayedRequest        => |r| Consume,  cancelled(r)?;
    ReplayDeadLettersRequest    => |r| Publish,  topic(&r.topic)?; // and the permissions to consume its dead letters
    DiscardDeadLettersRequest   => |r| Consume,  subscription(&r.topic, &r.subscription)?; // the same
    CreateTenantRequest         => |_r| Create,  cluster();
    DeleteTenantRequest         => |_r| Delete,  cluster();
    CreateNamespaceRequest      => |r| Create,   Scope::Tenant(NamespaceName::parse(&r.name)?.tenant().clone());
    DeleteNamespaceRequest      => |r| Delete,   Scope::Tenant(NamespaceName::parse(&r.name)?.tenant().clone());
    CreateTopicRequest          => |r| Create,   topic(&r.name)?;
    UpdateTopicRequest          => |r| Configure, topic(&r.name)?;
    SplitSegmentRequest         => |r| Configure, topic(&r.name)?;
    DeleteTopicRequest          => |r| Delete,   topic(&r.name)?;
    CreateQueue                 => |r| Subscribe, subscription(&r.0.topic, &r.0.name)?;
    DeleteSubscriptionRequest   => |r| Delete,   subscription(&r.topic, &r.name)?;
    DrainBrokerRequest          => |_r| Operate, cluster();
    DrainBookieRequest          => |_r| Operate, cluster();
    RecoverTransactionsRequest  => |_r| Operate, cluster();
    OffloadTopicRequest         => |r| Operate,  topic(&r.topic)?;
    CompactTopicRequest         => |r| Operate,  topic(&r.topic)?;
    DeleteAmqpPermissionsRequest => |r| Grant,   namespace(&r.namespace)?;
    CreateTokenRequest          => |r| Grant,    principal(&r.principal, [])?;
    RevokeTokenRequest          => |r| Grant,    principal(&r.principal, [&r.hash])?;
    DeletePrincipalRequest      => |r| Grant,    principal(&r.name, [])?;
}

/// Kafka's DeleteRecords. Other Kafka requests need the same permissions as the equivalent calls above.
#[derive(Debug)]
pub struct DeleteRecords {
    pub topic: String,
    pub segment: u32,
    pub below: i64,
}

/// Adds or removes a Kafka ACL entry that has no equivalent grant.
#[derive(Debug)]
pub struct SetKafkaAcl {
    pub namespace: String,
    pub acl: geminga_proto::storage::v1::KafkaAcl,
    pub is_denial: bool,
    pub is_wanted: bool,
}

table! { is_change: true;
    DeleteRecords               => |r| Delete,   topic(&r.topic)?;
}

impl RequiresPermissions for SetKafkaAcl {
    fn is_change(&self) -> bool {
        true
    }

    /// An ALLOW entry for `anonymous` lets unauthenticated clients connect, as a grant does.
    fn needs(&self) -> Result<Vec<(Action, Scope)>, Refusal> {
        let is_anonymous = self.acl.principal == crate::kafka_acl::ANONYMOUS;
        Ok(granting(namespace(&self.namespace)?, self.is_wanted && is_anonymous && !self.is_denial))
    }
}

/// A request that lists its permissions, which may depend on the caller's grants. It is not audited as a change.
#[derive(Debug)]
pub struct Needs(pub Vec<(Action, Scope)>);

impl RequiresPermissions for Needs {
    fn needs(&self) -> Result<Vec<(Action, Scope)>, Refusal> {
        Ok(self.0.clone())
    }
}

/// Ends a transaction of another principal. Its permissions depend on the transaction's participants.
#[derive(Debug)]
pub struct EndForeignTransaction {
    pub txn: String,
    pub owner: String,
    pub commit: bool,
    pub needs: Vec<(Action, Scope)>,
}

impl RequiresPermissions for EndForeignTransaction {
    fn is_change(&self) -> bool {
        true
    }

    fn needs(&self) -> Result<Vec<(Action, Scope)>, Refusal> {
        Ok(self.needs.clone())
    }
}

/// Changes a schema registry. Its permission depends on the subject, and on the subject's settings.
#[derive(Debug)]
pub struct ChangeSchemas {
    pub subject: String,
    /// In words, and without a schema's text.
    pub change: String,
    pub needs: (Action, Scope),
}

impl RequiresPermissions for ChangeSchemas {
    fn is_change(&self) -> bool {
        true
    }

    fn needs(&self) -> Result<Vec<(Action, Scope)>, Refusal> {
        Ok(vec![self.needs.clone()])
    }
}

/// The subscription of an AMQP queue. The exchanges check the route of its dead letters.
#[derive(Debug)]
pub struct CreateQueue(pub CreateSubscriptionRequest);

impl RequiresPermissions for CreateSubscriptionRequest {
    fn is_change(&self) -> bool {
        true
    }

    /// Dead letters would move messages to a reader of another topic, and a filter's counts would reveal their content.
    fn needs(&self) -> Result<Vec<(Action, Scope)>, Refusal> {
        let retry = self.settings.as_ref().and_then(|settings| settings.retry.as_ref());
        let reads = retry.is_some_and(|retry| !retry.dead_letter_topic.is_empty())
            || self.queue.as_ref().is_some_and(|queue| {
                !queue.filter.is_empty() || queue.expired() == ExpiredAction::DeadLetter
            });
        let scope = subscription(&self.topic, &self.name)?;
        let actions = reads.then_some(Action::Consume).into_iter().chain([Action::Subscribe]);
        Ok(actions.map(|action| (action, scope.clone())).collect())
    }
}

impl RequiresPermissions for SetAmqpPermissionsRequest {
    fn is_change(&self) -> bool {
        !self.validate_only
    }

    fn needs(&self) -> Result<Vec<(Action, Scope)>, Refusal> {
        let scope = namespace(&self.namespace)?;
        let any = Grant::parse(&self.principal, "view", &scope.to_string())?;
        if self.validate_only {
            return Ok(vec![(Action::Describe, scope)]);
        }
        Ok(granting(scope, any.principal.is_anonymous()))
    }
}

impl RequiresPermissions for ListAmqpPermissionsRequest {
    /// Without a namespace, the answer has only those that the caller administers.
    fn needs(&self) -> Result<Vec<(Action, Scope)>, Refusal> {
        Ok(match self.namespace.as_str() {
            "" => Vec::new(),
            name => vec![(Action::Grant, namespace(name)?)],
        })
    }
}

impl RequiresPermissions for OpenConsume {
    fn is_access(&self) -> bool {
        true
    }

    /// Consuming needs permission on the subscription; creating it implicitly needs the permissions of `CreateSubscription`.
    fn needs(&self) -> Result<Vec<(Action, Scope)>, Refusal> {
        if self.reader.is_some() {
            return Ok(vec![(Action::Consume, topic(&self.topic)?)]);
        }
        let mut needs = vec![(Action::Consume, subscription(&self.topic, &self.subscription)?)];
        if self.create_at.is_some() {
            needs.push((Action::Subscribe, subscription(&self.topic, &self.subscription)?));
        }
        Ok(needs)
    }
}

impl RequiresPermissions for WatchRequest {
    fn marks_client(&self) -> bool {
        false
    }

    /// A lookup that states its purpose is checked for that purpose, so that the first refusal names the missing grant.
    fn needs(&self) -> Result<Vec<(Action, Scope)>, Refusal> {
        Ok(vec![match (self.action.as_str(), self.subscription.as_str()) {
            ("publish", _) => (Action::Publish, topic(&self.topic)?),
            ("consume", "") => (Action::Consume, topic(&self.topic)?),
            ("consume", name) => (Action::Consume, subscription(&self.topic, name)?),
            _ => (Action::Lookup, topic(&self.topic)?),
        }])
    }
}

/// The action `grant` on a scope, and on the cluster too if the change reaches beyond that scope.
fn granting(scope: Scope, affects_cluster: bool) -> Vec<(Action, Scope)> {
    let scopes = affects_cluster.then(cluster).into_iter().chain([scope]);
    scopes.map(|scope| (Action::Grant, scope)).collect()
}

impl RequiresPermissions for AddGrantRequest {
    fn is_change(&self) -> bool {
        true
    }

    /// Any grant to `anonymous` lets unauthenticated clients past the auth layer of every broker (S4). The role `mirror` reads the
    /// password hashes of every user that is granted anything in its scope (SB11).
    fn needs(&self) -> Result<Vec<(Action, Scope)>, Refusal> {
        let grant = Grant::parse(&self.principal, &self.role, &self.scope)?;
        Ok(granting(grant.scope, grant.principal.is_anonymous() || grant.role == Role::Mirror))
    }
}

impl RequiresPermissions for RemoveGrantRequest {
    fn is_change(&self) -> bool {
        true
    }

    /// Without the role `mirror` a standby stops, so only a caller that could give it back may remove it.
    fn needs(&self) -> Result<Vec<(Action, Scope)>, Refusal> {
        let grant = Grant::parse(&self.principal, &self.role, &self.scope)?;
        Ok(granting(grant.scope, grant.role == Role::Mirror))
    }
}

impl RequiresPermissions for UpdatePrincipalRequest {
    fn is_change(&self) -> bool {
        true
    }

    /// Hashes are public and unique in the cluster: a tenant that could add any would take over other tenants' tokens.
    fn needs(&self) -> Result<Vec<(Action, Scope)>, Refusal> {
        let hashes = &self.add_token_hashes;
        Ok(granting(principal(&self.name, hashes)?, !hashes.is_empty()))
    }
}

impl RequiresPermissions for SetUserRequest {
    fn is_change(&self) -> bool {
        true
    }

    /// Login names are unique in the cluster: a tenant that could take any would receive the passwords and grants meant for others.
    fn needs(&self) -> Result<Vec<(Action, Scope)>, Refusal> {
        Ok(granting(
            principal(&self.name, &self.remove_credentials)?,
            !self.login_name().is_empty(),
        ))
    }
}

impl RequiresPermissions for SetPoliciesRequest {
    fn is_change(&self) -> bool {
        true
    }

    /// A lower level overrides a higher one, so a tenant that could set its own limits would have none.
    fn needs(&self) -> Result<Vec<(Action, Scope)>, Refusal> {
        let set = self.policies.unwrap_or_default();
        let limits = [
            ("publish_messages_per_s", set.publish_messages_per_s),
            ("publish_bytes_per_s", set.publish_bytes_per_s),
            ("deliver_messages_per_s", set.deliver_messages_per_s),
            ("deliver_bytes_per_s", set.deliver_bytes_per_s),
            ("publish_rates_per_segment", set.publish_rates_per_segment),
            ("deliver_rates_per_segment", set.deliver_rates_per_segment),
            ("producers_max", set.producers_max),
            ("consumers_max", set.consumers_max),
            ("subscriptions_max", set.subscriptions_max),
            ("topics_max", set.topics_max),
            ("transaction_timeout_ms_max", set.transaction_timeout_ms_max),
            ("transactions_max", set.transactions_max),
        ];
        let totals = geminga_proto::policies::totals().map(|field| (field.name, (field.get)(&set)));
        let is_limit = limits
            .into_iter()
            .chain(totals)
            .any(|(name, value)| value.is_some() || self.unset.iter().any(|unset| unset == name));
        Ok(is_limit
            .then(cluster)
            .into_iter()
            .chain([scope(&self.scope)?])
            .map(|scope| (Action::Configure, scope))
            .collect())
    }
}

/// Open to all callers: the answer contains only items that the caller owns or may describe.
macro_rules! own {
    ($($request:ty),*) => {
        $(impl RequiresPermissions for $request {
            fn needs(&self) -> Result<Vec<(Action, Scope)>, Refusal> {
                Ok(Vec::new())
            }
        })*
    };
}

own!(
    WhoAmIRequest,
    ListClientsRequest,
    DisconnectClientRequest, // finds the client; closing it is a `DisconnectClient`
    ListDiskUsageRequest,
    ListActionsRequest,
    ListTopicActivityRequest,
    ListLagRequest,
    ListMemoryUsageRequest
);

impl RequiresPermissions for CanRequest {
    /// Every caller may ask about itself.
    fn needs(&self) -> Result<Vec<(Action, Scope)>, Refusal> {
        let scope = Scope::parse(&self.scope)?;
        Ok(if self.principal.is_empty() { Vec::new() } else { vec![(Action::Grant, scope)] })
    }
}
