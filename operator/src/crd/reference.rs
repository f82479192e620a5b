//! Types that several resources share.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Condition;

/// Whether the cluster runs in Kubernetes under this operator, or elsewhere.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ClusterKind {
    /// A GemingaCluster of the same namespace.
    #[default]
    GemingaCluster,
    /// A GemingaConnection of the same namespace.
    GemingaConnection,
}

/// The cluster that a resource belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterRef {
    /// GemingaCluster, or GemingaConnection for a cluster outside Kubernetes.
    #[serde(default)]
    pub kind: ClusterKind,
    /// Its name in the same namespace.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

/// One value of a Secret in the same namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SecretKeyRef {
    /// The Secret's name.
    #[schemars(length(max = 253), regex(pattern = r"^[a-z0-9][-.a-z0-9]*$"))]
    pub name: String,
    /// The key in the Secret.
    #[schemars(length(max = 253), regex(pattern = r"^[-._A-Za-z0-9]+$"))]
    pub key: String,
}

/// The effect on the server of deleting an object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DeletionPolicy {
    /// The resource stays on the server, with its data.
    #[default]
    Retain,
    /// The resource is deleted from the server, with its data, unless another object declares it or a part of it.
    Delete,
}

/// When the image is pulled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum PullPolicy {
    /// Each time a pod starts.
    Always,
    /// When the node does not have it.
    #[default]
    IfNotPresent,
    /// Never: it is on the node.
    Never,
}

/// Requests and limits of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Resources {
    /// The resources that the scheduler reserves, such as cpu: 500m, memory: 1Gi.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub requests: BTreeMap<String, String>,
    /// The maximum resources that the container may use.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub limits: BTreeMap<String, String>,
}

/// The observed state of a resource on the server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ResourceStatus {
    /// The generation of the spec that this status is about.
    #[serde(default)]
    pub observed_generation: i64,
    /// The full name of the resource that this object owns on the server; empty while it owns none.
    #[serde(default)]
    pub server_name: String,
    /// The id of the cluster that accepted this object. Its ownership holds only there; absent: not known yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// The policies that this object has set. A policy that is removed from the spec is unset on the server. The entries
    /// spec.partitioner and spec.type record that those fields have been applied.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "set"))]
    pub managed_policies: Vec<String>,
    /// When each policy left the spec, in Unix ms. It is unset 5 minutes later.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub removed_policies: BTreeMap<String, i64>,
    /// With geminga.io/dry-run: what would be done, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub plan: Vec<String>,
    /// Ready, Reconciling and Stalled.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}
