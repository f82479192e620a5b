//! `Mirror`.

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ClusterRef, Condition, topic::public_default};

/// A mirror. Promotion is no field, because a sync could undo it.
#[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "geminga.io",
    version = "v1alpha1",
    kind = "Mirror",
    plural = "mirrors",
    namespaced,
    status = "MirrorStatus",
    shortname = "gmirror",
    category = "geminga",
    doc = "Copies topics into a Geminga cluster, at the same offsets. Deleting the object deletes nothing, and the copying goes on.",
    derive = "PartialEq",
    printcolumn(name = "Lag", type_ = "integer", json_path = ".status.lagSeconds"),
    printcolumn(name = "Standby", type_ = "integer", json_path = ".status.standbyTopics"),
    printcolumn(name = "Promoted", type_ = "integer", json_path = ".status.promotedTopics")
)]
#[serde(rename_all = "camelCase")]
pub struct MirrorSpec {
    /// The cluster that gets the copy. It cannot be changed.
    #[x_kube(validation = Rule::new("self == oldSelf").message("it cannot move to another cluster"))]
    pub cluster_ref: ClusterRef,
    /// The namespace on the server, tenant/namespace, that gets the topics. It cannot be changed.
    #[serde(default = "public_default")]
    #[schemars(
        length(min = 3, max = 401),
        regex(pattern = r"^[A-Za-z0-9._~-]+/[A-Za-z0-9._~-]+$")
    )]
    #[x_kube(validation = Rule::new("self == oldSelf").message("it cannot move to another namespace"))]
    pub namespace: String,
    /// The source.
    pub kafka: KafkaSourceSpec,
    /// The bandwidth limit for all brokers together; absent: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1_024))]
    pub bytes_per_second: Option<i64>,
}

/// A Kafka cluster, and the topics to copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KafkaSourceSpec {
    /// Each is HOST:PORT.
    #[schemars(length(min = 1))]
    pub bootstrap_servers: Vec<String>,
    /// Names, or prefixes that end with *; absent: all. A name that begins with _ matches only a pattern that does too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub topics: Vec<String>,
    /// Names or prefixes to leave out. A topic that is already being copied stays.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exclude_topics: Vec<String>,
    /// Whether the source's brokers are reached with TLS.
    #[serde(default)]
    pub tls: bool,
    /// ConfigMap whose ca.crt has the CAs of the source's brokers and schema registry; absent: the system's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), regex(pattern = r"^[a-z0-9][-.a-z0-9]*$"))]
    pub ca_config_map: Option<String>,
    /// PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512; absent: no SASL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^(PLAIN|SCRAM-SHA-256|SCRAM-SHA-512)$"))]
    pub sasl_mechanism: Option<String>,
    /// Secret with any of username, password, tls.crt, tls.key, schema-registry-username and schema-registry-password. Its
    /// annotation geminga.io/mirror must name this object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), regex(pattern = r"^[a-z0-9][-.a-z0-9]*$"))]
    pub credentials_secret: Option<String>,
    /// The URL of a registry with Confluent's API, without a login; absent: no schemas are copied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https?://[^@?]+$"))]
    pub schema_registry_url: Option<String>,
    /// Whether the source's ACLs are left out. Otherwise they become grants.
    #[serde(default)]
    pub skip_acls: bool,
}

/// The observed state of a mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MirrorStatus {
    /// The generation of the spec that this status is about.
    #[serde(default)]
    pub observed_generation: i64,
    /// At the last reconciliation, the copy had all that the source had this long before; absent: unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_seconds: Option<i64>,
    /// Topics that are being copied.
    #[serde(default)]
    pub standby_topics: i64,
    /// Topics that are writable here.
    #[serde(default)]
    pub promoted_topics: i64,
    /// The resourceVersion of the Secret whose credentials the server has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_version: Option<String>,
    /// With geminga.io/dry-run: what would be done, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub plan: Vec<String>,
    /// Ready, Reconciling and Stalled.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}
