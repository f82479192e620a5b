//! `AmqpExchange`, `AmqpQueue`, `AmqpBinding` and `AmqpPolicy`.

use kube::{CustomResource, KubeSchema};
use serde::{Deserialize, Serialize};

use super::{ClusterRef, DeletionPolicy, Fields, ResourceStatus, topic::public_default};

/// An AMQP exchange.
#[derive(CustomResource, Clone, Debug, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "geminga.io",
    version = "v1alpha1",
    kind = "AmqpExchange",
    plural = "amqpexchanges",
    namespaced,
    status = "ResourceStatus",
    shortname = "gexchange",
    category = "geminga",
    doc = "An AMQP exchange. An equivalent one is adopted; a different one is left unchanged.",
    printcolumn(name = "Exchange", type_ = "string", json_path = ".status.serverName"),
    printcolumn(name = "Type", type_ = "string", json_path = ".spec.type")
)]
#[x_kube(
    validation = Rule::new(super::NAME_STAYS).message("the name on the server cannot be changed")
)]
#[serde(rename_all = "camelCase")]
pub struct AmqpExchangeSpec {
    /// The cluster it belongs to. It cannot be changed.
    #[x_kube(validation = Rule::new("self == oldSelf").message("it cannot move to another cluster"))]
    pub cluster_ref: ClusterRef,
    /// The virtual host's namespace on the server, tenant/namespace. It cannot be changed.
    #[serde(default = "public_default")]
    #[schemars(length(max = 401), regex(pattern = r"^[A-Za-z0-9._~-]+/[A-Za-z0-9._~-]+$"))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("it cannot move to another namespace"))]
    pub namespace: String,
    /// Its name on the server; absent: this object's name. It cannot be changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub name: Option<String>,
    /// direct, fanout, topic, headers, x-modulus-hash or x-delayed-message.
    #[serde(rename = "type")]
    #[schemars(length(min = 1, max = 255))]
    pub type_: String,
    /// Whether only other exchanges may publish to it.
    #[serde(default)]
    pub internal: bool,
    /// The durable flag, which clients' declarations must repeat.
    #[serde(default = "yes")]
    pub durable: bool,
    /// Whether the server deletes it after its last binding. The operator then creates it again.
    #[serde(default)]
    pub auto_delete: bool,
    /// The arguments of its declaration, such as alternate-exchange.
    #[serde(default)]
    pub arguments: Fields,
    /// The effect on the server of deleting this object. Delete also deletes its bindings.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
}

/// An AMQP queue.
#[derive(CustomResource, Clone, Debug, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "geminga.io",
    version = "v1alpha1",
    kind = "AmqpQueue",
    plural = "amqpqueues",
    namespaced,
    status = "ResourceStatus",
    shortname = "gqueue",
    category = "geminga",
    doc = "An AMQP queue. An equivalent one is adopted; a different one is left unchanged.",
    printcolumn(name = "Queue", type_ = "string", json_path = ".status.serverName")
)]
#[x_kube(
    validation = Rule::new(super::NAME_STAYS).message("the name on the server cannot be changed")
)]
#[serde(rename_all = "camelCase")]
pub struct AmqpQueueSpec {
    /// The cluster it belongs to. It cannot be changed.
    #[x_kube(validation = Rule::new("self == oldSelf").message("it cannot move to another cluster"))]
    pub cluster_ref: ClusterRef,
    /// The virtual host's namespace on the server, tenant/namespace. It cannot be changed.
    #[serde(default = "public_default")]
    #[schemars(length(max = 401), regex(pattern = r"^[A-Za-z0-9._~-]+/[A-Za-z0-9._~-]+$"))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("it cannot move to another namespace"))]
    pub namespace: String,
    /// Its name on the server; absent: this object's name. It cannot be changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub name: Option<String>,
    /// The durable flag, which clients' declarations must repeat.
    #[serde(default = "yes")]
    pub durable: bool,
    /// Whether the server deletes it after its last consumer. The operator then creates it again.
    #[serde(default)]
    pub auto_delete: bool,
    /// The arguments of its declaration, such as x-queue-type.
    #[serde(default)]
    pub arguments: Fields,
    /// The effect on the server of deleting this object. Retain keeps the queue with its messages.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
}

/// A binding from an AMQP exchange to a queue or another exchange.
#[derive(CustomResource, Clone, Debug, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "geminga.io",
    version = "v1alpha1",
    kind = "AmqpBinding",
    plural = "amqpbindings",
    namespaced,
    status = "ResourceStatus",
    shortname = "gbinding",
    category = "geminga",
    doc = "A binding from an AMQP exchange to a queue or another exchange. Only its deletionPolicy can be changed.",
    printcolumn(name = "Source", type_ = "string", json_path = ".spec.source"),
    printcolumn(name = "Destination", type_ = "string", json_path = ".spec.destination"),
    printcolumn(name = "Key", type_ = "string", json_path = ".spec.routingKey")
)]
#[serde(rename_all = "camelCase")]
pub struct AmqpBindingSpec {
    /// The cluster it belongs to. It cannot be changed.
    #[x_kube(validation = Rule::new("self == oldSelf").message("it cannot move to another cluster"))]
    pub cluster_ref: ClusterRef,
    /// The virtual host's namespace on the server, tenant/namespace. It cannot be changed.
    #[serde(default = "public_default")]
    #[schemars(length(max = 401), regex(pattern = r"^[A-Za-z0-9._~-]+/[A-Za-z0-9._~-]+$"))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("it cannot move to another namespace"))]
    pub namespace: String,
    /// The exchange's name on the server.
    #[schemars(length(min = 1, max = 255))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("a binding cannot be changed: create another, and delete this one"))]
    pub source: String,
    /// The destination's name on the server.
    #[schemars(length(min = 1, max = 255))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("a binding cannot be changed: create another, and delete this one"))]
    pub destination: String,
    /// queue or exchange.
    #[serde(default = "queue")]
    #[schemars(extend("enum" = ["queue", "exchange"]))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("a binding cannot be changed: create another, and delete this one"))]
    pub destination_type: String,
    /// The routing key or pattern.
    #[serde(default)]
    #[schemars(length(max = 255))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("a binding cannot be changed: create another, and delete this one"))]
    pub routing_key: String,
    /// Its arguments, such as x-match and the headers to match.
    #[serde(default)]
    #[x_kube(validation = Rule::new("self == oldSelf").message("a binding cannot be changed: create another, and delete this one"))]
    pub arguments: Fields,
    /// The effect on the server of deleting this object. With Retain the binding keeps routing.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
}

/// A policy for the AMQP queues and exchanges whose names match a pattern.
#[derive(CustomResource, Clone, Debug, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "geminga.io",
    version = "v1alpha1",
    kind = "AmqpPolicy",
    plural = "amqppolicies",
    namespaced,
    status = "ResourceStatus",
    shortname = "gpolicy",
    category = "geminga",
    doc = "A policy for the AMQP queues and exchanges whose names match a pattern. It replaces a policy of the same name.",
    printcolumn(name = "Policy", type_ = "string", json_path = ".status.serverName"),
    printcolumn(name = "Pattern", type_ = "string", json_path = ".spec.pattern")
)]
#[x_kube(
    validation = Rule::new(super::NAME_STAYS).message("the name on the server cannot be changed")
)]
#[serde(rename_all = "camelCase")]
pub struct AmqpPolicySpec {
    /// The cluster it belongs to. It cannot be changed.
    #[x_kube(validation = Rule::new("self == oldSelf").message("it cannot move to another cluster"))]
    pub cluster_ref: ClusterRef,
    /// The virtual host's namespace on the server, tenant/namespace. It cannot be changed.
    #[serde(default = "public_default")]
    #[schemars(length(max = 401), regex(pattern = r"^[A-Za-z0-9._~-]+/[A-Za-z0-9._~-]+$"))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("it cannot move to another namespace"))]
    pub namespace: String,
    /// Its name on the server; absent: this object's name. It cannot be changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub name: Option<String>,
    /// Whether it is an operator policy, which limits the other policies. It cannot be changed.
    #[serde(default)]
    #[x_kube(validation = Rule::new("self == oldSelf").message("operator policies have names of their own: create another object"))]
    pub operator_policy: bool,
    /// A regular expression, which may match any part of a name.
    pub pattern: String,
    /// all, exchanges, queues, classic_queues or quorum_queues; absent: all, or queues for an operator policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub apply_to: Option<String>,
    /// Of the policies that match, the one with the highest priority applies.
    #[serde(default)]
    pub priority: i32,
    /// RabbitMQ's keys, such as max-length. Limits also apply to the messages that are already queued.
    pub definition: Fields,
    /// The effect on the server of deleting this object. With Retain the policy stays in force.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
}

pub(super) fn yes() -> bool {
    true
}

fn queue() -> String {
    "queue".into()
}
