//! `Topic`.

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ClusterRef, DeletionPolicy, Fields, PolicySpec, ResourceStatus};

/// A topic.
#[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "geminga.io",
    version = "v1alpha1",
    kind = "Topic",
    namespaced,
    status = "ResourceStatus",
    shortname = "gtopic",
    category = "geminga",
    doc = "A topic of a Geminga cluster. An existing topic is adopted; a topic that is deleted directly on the server is recreated.",
    derive = "PartialEq",
    printcolumn(name = "Topic", type_ = "string", json_path = ".status.serverName"),
    printcolumn(name = "Segments", type_ = "integer", json_path = ".spec.segments")
)]
#[x_kube(
    validation = Rule::new(super::NAME_STAYS).message("the name on the server cannot be changed"),
    validation = Rule::new("!has(self.segments) || !has(oldSelf.segments) || self.segments >= oldSelf.segments").message("the number of segments never falls")
)]
#[serde(rename_all = "camelCase")]
pub struct TopicSpec {
    /// The cluster it belongs to. It cannot be changed.
    #[x_kube(validation = Rule::new("self == oldSelf").message("it cannot move to another cluster"))]
    pub cluster_ref: ClusterRef,
    /// The namespace on the server, tenant/namespace. It cannot be changed.
    #[serde(default = "public_default")]
    #[schemars(
        length(min = 3, max = 401),
        regex(pattern = r"^[A-Za-z0-9._~-]+/[A-Za-z0-9._~-]+$")
    )]
    #[x_kube(validation = Rule::new("self == oldSelf").message("it cannot move to another namespace"))]
    pub namespace: String,
    /// Its name on the server; absent: this object's name. It cannot be changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 200), regex(pattern = r"^[A-Za-z0-9._~-]+$"))]
    pub name: Option<String>,
    /// The number of segments (partitions); absent: one for a new topic, and an existing topic keeps its own. It may be
    /// raised. A topic with Ranges splits its widest ranges, and keeps the order of each key. With partitioner Kafka or Pulsar, which
    /// the spec must then name, that order does not hold across the change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 4000))]
    pub segments: Option<i32>,
    /// Whether ranges are split although some clients may see the messages of a key out of order; absent: the topic does not grow
    /// while it has such clients, and the status names them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unordered: Option<bool>,
    /// The mapping from keys to segments; absent: Ranges for a new topic, and an existing topic keeps its own. Adding Kafka, or
    /// changing Ranges to it, switches an existing topic for good: keys then move, and every producer must follow that partitioner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = Rule::new("self == oldSelf || (oldSelf == 'Ranges' && self == 'Kafka')").message("the partitioner is chosen when the topic is created, and only Ranges can change, to Kafka"))]
    pub partitioner: Option<Partitioner>,
    /// Whether the topic's rules bind every protocol; absent: it keeps its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub strict_publish: Option<bool>,
    /// Topic-level policies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = Rule::new("!has(self.topicsMax)").message("topicsMax is a policy of namespaces, not of a topic"))]
    #[x_kube(validation = Rule::new("!has(self.transactionTimeoutMsMax)").message("transactionTimeoutMsMax is a policy of namespaces, not of a topic"))]
    #[x_kube(validation = Rule::new("!has(self.transactionsMax)").message("transactionsMax is a policy of tenants"))]
    #[x_kube(validation = Rule::new(super::policies::has_no_totals()).message("totals are policies of tenants"))]
    pub policies: Option<PolicySpec>,
    /// Kafka's topic configuration, such as cleanup.policy: compact. A name that is removed returns to its default, like a policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kafka_config: Option<Fields>,
    /// The effect on the server of deleting this object. Retain keeps the topic with its messages and subscriptions.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
}

/// The mapping from keys to segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Partitioner {
    /// By the segments' ranges of hashes.
    #[default]
    Ranges,
    /// Like Kafka's Java client.
    Kafka,
    /// Like Pulsar's Java client.
    Pulsar,
}

pub(super) fn public_default() -> String {
    "public/default".into()
}
