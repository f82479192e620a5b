//! `BookiePool`: identically configured bookies, each with its own volume.

use std::collections::BTreeMap;

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Condition, Fields, Replacement, Resources};

/// Bookies of one kind: a StatefulSet with a volume each.
#[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "geminga.io",
    version = "v1alpha1",
    kind = "BookiePool",
    namespaced,
    status = "BookiePoolStatus",
    shortname = "bp",
    category = "geminga",
    doc = "A pool of identically configured bookies of a GemingaCluster, each with its own volume. Scaling down drains bookies before their volumes are deleted.",
    derive = "PartialEq",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "Desired", type_ = "integer", json_path = ".spec.replicas", description = "Desired bookies"),
    printcolumn(name = "Bookies", type_ = "integer", json_path = ".status.ready", description = "Ready bookies"),
    printcolumn(name = "Zone", type_ = "string", json_path = ".spec.zone", priority = 1),
    validation = Rule::new("size(self.metadata.name) <= 40").message("a pool's name has at most 40 characters")
)]
#[serde(rename_all = "camelCase")]
pub struct BookiePoolSpec {
    /// The GemingaCluster of the same namespace that these bookies belong to. It cannot be changed.
    #[schemars(length(min = 1, max = 253))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("a pool cannot move to another cluster"))]
    pub cluster: String,
    /// The number of bookies. Lowering it drains the bookies with the highest ordinals, one at a time, and removes each once no
    /// ledger references it. Raising it again before that cancels the drain.
    #[serde(default = "three")]
    #[schemars(range(min = 0, max = 1_000))]
    pub replicas: i32,
    /// The failure domain of these bookies. Copies are spread over zones first. Empty: unknown.
    #[serde(default)]
    #[schemars(length(max = 200), regex(pattern = r"^[A-Za-z0-9._~-]*$"))]
    pub zone: String,
    /// The volume of each bookie.
    pub storage: StorageSpec,
    /// Resource requests and limits of each bookie.
    #[serde(default)]
    pub resources: Resources,
    /// Labels of nodes that bookies may run on.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub node_selector: BTreeMap<String, String>,
    /// Settings of the bookies by key, such as bookie.lost_after_ms. Settings that another field sets are refused.
    #[serde(default, skip_serializing_if = "Fields::is_empty")]
    pub config: Fields,
    /// The metadata and spec of a pod, merged into the pool's pods. Their container is named bookie.
    #[serde(default, skip_serializing_if = "Fields::is_empty")]
    pub pod_template: Fields,
}

fn three() -> i32 {
    3
}

/// The volume of each bookie.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.storageClass) == has(oldSelf.storageClass) && (!has(self.storageClass) || self.storageClass == oldSelf.storageClass)")
        .message("the storage class of a pool cannot be changed: make another pool"),
    validation = Rule::new("(has(self.disks) ? self.disks : 1) == (has(oldSelf.disks) ? oldSelf.disks : 1)")
        .message("the number of disks of a pool cannot be changed: make another pool, and scale this one to 0")
)]
pub struct StorageSpec {
    /// Size of each volume, such as 100Gi. It may grow where the storage class allows that; it never shrinks.
    #[schemars(
        length(min = 1, max = 32),
        regex(pattern = r"^[0-9]+(\.[0-9]+)?(k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$")
    )]
    pub size: String,
    /// Storage class; absent: the default one. It cannot be changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub storage_class: Option<String>,
    /// The number of volumes of each bookie, each with its own journal; absent: 1. It cannot be changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 16))]
    pub disks: Option<i32>,
}

impl StorageSpec {
    pub(crate) fn disk_count(&self) -> i32 {
        self.disks.unwrap_or(1).max(1)
    }
}

/// The observed state of a pool.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BookiePoolStatus {
    /// The generation of the spec that this status is about.
    #[serde(default)]
    pub observed_generation: i64,
    /// The number of bookies, including those being drained.
    #[serde(default)]
    pub replicas: i32,
    /// Bookies whose pod is ready.
    #[serde(default)]
    pub ready: i32,
    /// The number of bookies with the current template.
    #[serde(default)]
    pub updated: i32,
    /// The image that every bookie of the pool runs; empty while they differ, or one is missing or not ready.
    #[serde(default)]
    pub image: String,
    /// The cluster's image, if a bookie did not start with it because it is below the feature level.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub refused_image: String,
    /// Labels that select the pods.
    #[serde(default)]
    pub selector: String,
    /// The cluster that these bookies joined. Answers from any other cluster never confirm a drain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// The bookies that the operator is draining. Each is listed from before the drain is requested until its volume is deleted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["bookie"]))]
    pub drains: Vec<DrainNote>,
    /// The answer to the last request to replace a lost disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replacement: Option<Replacement>,
    /// The operator version whose pod template `updated` refers to.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub operator_version: String,
    /// With geminga.io/dry-run: what would be done, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub plan: Vec<String>,
    /// Ready, Reconciling and Stalled.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

/// A drain that the operator asked for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrainNote {
    /// The bookie's id: the name of its pod.
    pub bookie: String,
    /// The drain has confirmed that no ledger references the bookie. It can no longer be cancelled: the pod is deleted, then its
    /// volume.
    #[serde(default)]
    pub proven: bool,
    /// Bytes that are still to be moved, as last seen.
    #[serde(default)]
    pub bytes_left: i64,
    /// Ledgers that still reference the bookie, as last seen.
    #[serde(default)]
    pub ledgers_left: i64,
    /// The reason why the drain is blocked, as the server reports it; empty: not blocked.
    #[serde(default)]
    pub blocked: String,
}
