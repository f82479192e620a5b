//! `Mirror`.

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ClusterRef, Condition, topic::public_default};

/// A mirror. No field says which side is writable, because a sync could undo a promotion or a switch.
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
    validation = Rule::new("has(self.spec.kafka) != has(self.spec.geminga)").message("set either spec.kafka or spec.geminga"),
    validation = Rule::new("has(self.spec.kafka) == has(oldSelf.spec.kafka)").message("the kind of source cannot be changed"),
    printcolumn(name = "State", type_ = "string", json_path = ".status.state"),
    printcolumn(name = "Lag", type_ = "integer", json_path = ".status.lagSeconds"),
    printcolumn(name = "Standby", type_ = "integer", json_path = ".status.standbyTopics"),
    printcolumn(name = "Promoted", type_ = "integer", json_path = ".status.promotedTopics")
)]
#[serde(rename_all = "camelCase")]
pub struct MirrorSpec {
    /// The cluster that gets the copy. It cannot be changed.
    #[x_kube(validation = Rule::new("self == oldSelf").message("it cannot move to another cluster"))]
    pub cluster_ref: ClusterRef,
    /// The namespace on the server, tenant/namespace, that gets Kafka's topics. It cannot be changed.
    #[serde(default = "public_default")]
    #[schemars(
        length(min = 3, max = 401),
        regex(pattern = r"^[A-Za-z0-9._~-]+/[A-Za-z0-9._~-]+$")
    )]
    #[x_kube(validation = Rule::new("self == oldSelf").message("it cannot move to another namespace"))]
    pub namespace: String,
    /// A Kafka cluster to move in from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kafka: Option<KafkaSourceSpec>,
    /// Another Geminga cluster, which has a mirror that names this one. The cluster that gets its mirror first is the standby.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub geminga: Option<GemingaSourceSpec>,
    /// The bandwidth limit for all brokers together; absent: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1_024))]
    pub bytes_per_second: Option<i64>,
}

impl MirrorSpec {
    pub(crate) fn ca_config_map(&self) -> Option<&String> {
        match &self.geminga {
            Some(source) => source.ca_config_map.as_ref(),
            None => self.kafka.as_ref()?.ca_config_map.as_ref(),
        }
    }

    pub(crate) fn credentials_secret(&self) -> Option<&String> {
        match &self.geminga {
            Some(source) => source.credentials_secret.as_ref(),
            None => self.kafka.as_ref()?.credentials_secret.as_ref(),
        }
    }
}

/// The other Geminga cluster, and the namespaces that both have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GemingaSourceSpec {
    /// The other cluster's own addresses, each a URL with http or https. They are tried in turn.
    #[schemars(length(min = 1))]
    pub urls: Vec<String>,
    /// Each is tenant/namespace. They switch together, and cannot be changed.
    #[schemars(length(min = 1, max = 16))]
    pub namespaces: Vec<String>,
    /// ConfigMap whose ca.crt has the other cluster's CAs; absent: the system's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), regex(pattern = r"^[a-z0-9][-.a-z0-9]*$"))]
    pub ca_config_map: Option<String>,
    /// Secret with token, or tls.crt and tls.key, of a principal with the role mirror in the other cluster. Its annotation
    /// geminga.io/mirror must name this object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), regex(pattern = r"^[a-z0-9][-.a-z0-9]*$"))]
    pub credentials_secret: Option<String>,
    /// The source keeps uncopied messages until they are this old, whatever its retention; absent: a day.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub hold_ms: Option<i64>,
    /// The pause between two copies of acks and settings; absent: 5,000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 10, max = 60_000))]
    pub round_ms: Option<i32>,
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
    /// The last state that the server reported, such as copying or writable; absent: it does not have the mirror yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// The id of the cluster that accepted this object. Its ownership holds only there; absent: not known yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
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
