//! The custom resources of `geminga.io/v1alpha1`. `cargo crds` writes their definitions into the operator's chart.
//!
//! A field exists only if something acts on it. Defaults are in the schema, so that `kubectl get -o yaml` shows the effective
//! values. The name of a numeric field ends with its unit.

#![allow(unreachable_pub, reason = "the schema derive repeats each struct where nobody reaches it")]
#![allow(clippy::duplicated_attributes, reason = "printer columns share their types")]

mod access;
mod amqp;
mod client_access;
mod cluster;
mod conditions;
mod connection;
mod fields;
mod listeners;
mod maintenance;
mod mirror;
mod namespace;
mod network;
mod policies;
mod pool;
mod reference;
mod schema;
mod security;
mod subscription;
mod tenant;
mod topic;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceColumnDefinition, CustomResourceDefinition, JSON,
};
use kube::CustomResourceExt;

pub use access::{
    AccessStatus, Grant, GrantSpec, Principal, PrincipalSpec, SecretSpec, SecretStatus,
};
pub use amqp::{
    AmqpBinding, AmqpBindingSpec, AmqpExchange, AmqpExchangeSpec, AmqpPolicy, AmqpPolicySpec,
    AmqpQueue, AmqpQueueSpec,
};
pub use client_access::{
    AccessClusterRef, AccessGrant, AccessSecretSpec, ClientNamespace, GemingaAccess,
    GemingaAccessSpec,
};
pub use cluster::{
    BackupSpec, BrokerSpec, BrokerStatus, EtcdSpec, GemingaCluster, GemingaClusterSpec,
    GemingaClusterStatus, LedgerSpec, ServiceSpec, ServiceType, TieringSpec, ZoneStatus,
};
pub use conditions::{Condition, ConditionStatus, ConditionType, Reason, StatusReport};
pub use connection::{GemingaConnection, GemingaConnectionSpec, GemingaConnectionStatus};
pub use fields::Fields;
pub use listeners::{Addressing, GrpcListenerSpec, ListenerSpec, ListenersSpec};
pub(crate) use maintenance::OPERATOR_VERSION;
pub use maintenance::{
    DeletedPool, ImageLevel, MaintenanceSpec, REPLACE, RESTART, ReplaceRequest, Replacement,
    ReplacementState, UpgradeStatus,
};
pub use mirror::{GemingaSourceSpec, KafkaSourceSpec, Mirror, MirrorSpec, MirrorStatus};
pub use namespace::{TopicNamespace, TopicNamespaceSpec};
pub use network::{IpFamily, TrafficPolicy};
pub(crate) use policies::own_values;
pub use policies::{
    BacklogActionSpec, PolicySpec, PolicyValues, SchemaValidationSpec, on_the_wire, policy_in_spec,
};
pub use pool::{BookiePool, BookiePoolSpec, BookiePoolStatus, DrainNote, StorageSpec};
pub use reference::{
    ClusterKind, ClusterRef, DeletionPolicy, PullPolicy, ResourceStatus, Resources, SecretKeyRef,
};
pub use schema::{
    Compatibility, Schema, SchemaKind, SchemaReferenceSpec, SchemaSpec, SchemaStatus,
};
pub use security::{
    AUDIENCE, AuthMode, AuthSpec, CA_KEY, CLUSTER_ACCOUNT, IssuerSpec, SecurityStatus, TlsMode,
    TlsSpec,
};
pub use subscription::{
    OnExpiry, OnOverflow, StartAt, Subscription, SubscriptionKind, SubscriptionSpec,
};
pub use tenant::{Tenant, TenantSpec};
pub use topic::{Partitioner, Topic, TopicSpec};

/// The rule of every kind whose object may have another name on the server.
const NAME_STAYS: &str =
    "has(self.name) == has(oldSelf.name) && (!has(self.name) || self.name == oldSelf.name)";

/// The API group of every resource, and the prefix of our annotations and labels.
pub const GROUP: &str = "geminga.io";
/// Set to `"true"`: the object is left alone, its status says so.
pub const PAUSED: &str = "geminga.io/paused";
/// Set to `"true"`: what would be done goes to `status.plan`, nothing is done.
pub const DRY_RUN: &str = "geminga.io/dry-run";
/// Present only where the deletion of the object deletes something on the server.
pub const FINALIZER: &str = "geminga.io/server-object";

/// Every definition, in the order of the documentation.
#[must_use]
pub fn definitions() -> Vec<CustomResourceDefinition> {
    let mut all = vec![
        GemingaCluster::crd(),
        BookiePool::crd(),
        GemingaConnection::crd(),
        Tenant::crd(),
        TopicNamespace::crd(),
        Topic::crd(),
        Subscription::crd(),
        Schema::crd(),
        Grant::crd(),
        Principal::crd(),
        GemingaAccess::crd(),
        AmqpPolicy::crd(),
        AmqpExchange::crd(),
        AmqpQueue::crd(),
        AmqpBinding::crd(),
        Mirror::crd(),
    ];
    for version in all.iter_mut().flat_map(|crd| &mut crd.spec.versions) {
        version.additional_printer_columns.get_or_insert_default().extend(common_columns());
        // Helm and Flux take an object without a status for ready. This one is older than every generation.
        let schema = version.schema.as_mut().and_then(|schema| schema.open_api_v3_schema.as_mut());
        if let Some(status) = schema.and_then(|root| root.properties.as_mut()?.get_mut("status")) {
            status.default = Some(JSON(serde_json::json!({"observedGeneration": -1})));
        }
    }
    all
}

/// Columns of `kubectl get` that every kind has behind its own.
fn common_columns() -> [CustomResourceColumnDefinition; 3] {
    let of =
        |type_: &str, field: &str| format!(".status.conditions[?(@.type==\"{type_}\")].{field}");
    let column = |name: &str, type_: &str, json_path: String| CustomResourceColumnDefinition {
        name: name.into(),
        type_: type_.into(),
        json_path,
        ..CustomResourceColumnDefinition::default()
    };
    [
        column("Ready", "string", of("Ready", "status")),
        // All conditions have the same reason, and a stopped object has no Ready.
        column("Reason", "string", of("Reconciling", "reason")),
        column("Age", "date", ".metadata.creationTimestamp".into()),
    ]
}
