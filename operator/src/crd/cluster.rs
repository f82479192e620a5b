//! `GemingaCluster`: the brokers, the etcd connection, and the settings that all bookie pools of the cluster share.

use std::collections::BTreeMap;

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    AuthSpec, Condition, DeletedPool, Fields, ListenerSpec, ListenersSpec, MaintenanceSpec,
    PolicySpec, PullPolicy, Resources, SecurityStatus, TlsSpec, UpgradeStatus,
};

/// A cluster: brokers under a Deployment; its bookies are BookiePools that name it.
#[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "geminga.io",
    version = "v1alpha1",
    kind = "GemingaCluster",
    namespaced,
    status = "GemingaClusterStatus",
    shortname = "gc",
    category = "geminga",
    doc = "A Geminga cluster: its brokers, its metadata store and its defaults. BookiePools refer to it by name.",
    derive = "PartialEq",
    scale(
        spec_replicas_path = ".spec.brokers.replicas",
        status_replicas_path = ".status.brokers.replicas",
        label_selector_path = ".status.brokers.selector"
    ),
    printcolumn(name = "Brokers", type_ = "integer", json_path = ".status.brokers.ready", description = "Ready brokers"),
    printcolumn(name = "Bookies", type_ = "integer", json_path = ".status.bookies", description = "Registered bookies"),
    printcolumn(name = "Image", type_ = "string", json_path = ".spec.image", priority = 1),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.conditions[?(@.type==\"Reconciling\")].message", priority = 1),
    validation = Rule::new("size(self.metadata.name) <= 40").message("a cluster's name has at most 40 characters")
)]
#[serde(rename_all = "camelCase")]
pub struct GemingaClusterSpec {
    /// The image of brokers and bookies. A change replaces bookies one at a time, then brokers.
    #[schemars(length(min = 1, max = 1_024))]
    pub image: String,
    /// The image pull policy.
    #[serde(default)]
    pub image_pull_policy: PullPolicy,
    /// Secrets with the credentials of the image's registry.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 10))]
    pub image_pull_secrets: Vec<String>,
    /// Whether pods leave their user and group ids to the platform, as OpenShift requires; absent: true if the API server serves
    /// security.openshift.io.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub openshift: Option<bool>,
    /// The metadata store.
    pub etcd: EtcdSpec,
    /// The brokers.
    #[serde(default)]
    pub brokers: BrokerSpec,
    /// Ledger replication: ensemble size, write quorum and ack quorum.
    #[serde(default)]
    pub ledgers: LedgerSpec,
    /// The brokers' listeners, by protocol.
    #[serde(default, skip_serializing_if = "ListenersSpec::is_empty")]
    pub listeners: ListenersSpec,
    /// The IP versions of pods and Services, with that of the pods' main address first: IPv6, or both for dual stack; absent: IPv4.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 2))]
    #[x_kube(validation = Rule::new("size(self) < 2 || self[0] != self[1]").message("name each IP version once"))]
    pub ip_families: Vec<super::IpFamily>,
    /// Whether a Service may become a LoadBalancer or a NodePort while authentication is not on; absent: true. With false, one that is already exposed stays so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expose_without_authentication: Option<bool>,
    /// Another spelling of listeners.grpc.service.
    #[serde(default)]
    pub service: ServiceSpec,
    /// Another spelling of listeners.kafka.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kafka: Option<ListenerSpec>,
    /// Keeps the cluster's feature level from rising above this number, so that an upgrade can be rolled back; absent: the operator holds it after each change of image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub feature_level_max: Option<i32>,
    /// Upgrades and node drains.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<MaintenanceSpec>,
    /// Object storage for cold data; absent: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tiering: Option<TieringSpec>,
    /// Backups of the metadata store; absent: every 5 minutes to the object storage of `tiering`, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupSpec>,
    /// Cluster-level policies, which apply unless a tenant, namespace or topic overrides them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policies: Option<PolicySpec>,
    /// TLS on every connection; absent: plaintext.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsSpec>,
    /// Authentication and authorization; absent: everybody may do everything.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth: Option<AuthSpec>,
    /// Stops the brokers and then the bookies, and keeps their volumes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stopped: bool,
    /// The Kubernetes namespaces in which a GemingaAccess may name this cluster, each with the most that it may be granted.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub client_namespaces: BTreeMap<String, super::ClientNamespace>,
}

/// The connection to etcd.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.prefix == oldSelf.prefix").message("the prefix of a cluster's keys cannot be changed")
)]
pub struct EtcdSpec {
    /// Client URLs, such as http://etcd:2379.
    #[schemars(length(min = 1, max = 16), inner(regex(pattern = r"^https?://[^\s,]+$")))]
    pub endpoints: Vec<String>,
    /// Prefix of every key; empty: /geminga/NAMESPACE/NAME/. It cannot be changed.
    #[serde(default)]
    #[schemars(length(max = 512))]
    pub prefix: String,
    /// Secret with username and password for etcd.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials_secret: Option<String>,
    /// Secret with ca.crt, which verifies etcd. Turns on TLS to etcd, without a client certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_secret: Option<String>,
    /// Secret with the client certificate in tls.crt and tls.key, and with ca.crt unless caSecret is set. Turns on mTLS to etcd.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls_secret: Option<String>,
}

/// The brokers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct BrokerSpec {
    /// The number of brokers. They are stateless, so any number may be added or removed.
    #[serde(default = "one")]
    #[schemars(range(min = 0, max = 1_000))]
    pub replicas: i32,
    /// Resource requests and limits of each broker.
    #[serde(default)]
    pub resources: Resources,
    /// Whether missing topics are created on first use where their namespace allows it.
    #[serde(default)]
    pub auto_create_topics: bool,
    /// Graceful shutdown timeout: time after SIGTERM to hand topics to other brokers and finish accepted requests.
    #[serde(default = "half_a_minute")]
    #[schemars(range(min = 1_000, max = 3_600_000))]
    pub drain_grace_ms: i64,
    /// Host names under which browsers may reach the brokers, such as an ingress's. Requests from pages of other sites are refused.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub http_hosts: Vec<String>,
    /// Labels of nodes that brokers may run on.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub node_selector: BTreeMap<String, String>,
    /// Zones that the brokers must be spread over evenly: values of the node label topology.kubernetes.io/zone. Empty: any zones,
    /// evenly where possible.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub zones: Vec<String>,
    /// Whether the listeners' Services send a client to a broker of its own zone, if that has one. It keeps the payloads of diskless
    /// topics in their zone, and needs Kubernetes 1.31. Brokers are then loaded as unevenly as the clients are spread.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub prefer_client_zone: bool,
    /// Settings of the brokers by key, such as log.level. Settings that another field sets are refused.
    #[serde(default, skip_serializing_if = "Fields::is_empty")]
    pub config: Fields,
    /// The metadata and spec of a pod, merged into the brokers' pods. Their container is named broker.
    #[serde(default, skip_serializing_if = "Fields::is_empty")]
    pub pod_template: Fields,
}

impl Default for BrokerSpec {
    fn default() -> Self {
        Self {
            replicas: one(),
            resources: Resources::default(),
            auto_create_topics: false,
            drain_grace_ms: half_a_minute(),
            http_hosts: Vec::new(),
            node_selector: BTreeMap::new(),
            zones: Vec::new(),
            prefer_client_zone: false,
            config: Fields::default(),
            pod_template: Fields::default(),
        }
    }
}

fn one() -> i32 {
    1
}

fn half_a_minute() -> i64 {
    30_000
}

/// The replication of new ledgers. A change applies to ledgers that are created after it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.ensemble >= self.writeQuorum && self.writeQuorum >= self.ackQuorum")
        .message("ensemble >= writeQuorum >= ackQuorum must hold")
)]
pub struct LedgerSpec {
    /// Ensemble size: the number of bookies that a ledger is striped over.
    #[serde(default = "three")]
    #[schemars(range(min = 2, max = 100))]
    pub ensemble: i32,
    /// Write quorum (replication factor): the number of copies of each entry.
    #[serde(default = "three")]
    #[schemars(range(min = 2, max = 100))]
    pub write_quorum: i32,
    /// Ack quorum: the number of copies that must be synced to disk before the producer gets a receipt.
    #[serde(default = "two")]
    #[schemars(range(min = 2, max = 100))]
    pub ack_quorum: i32,
}

impl Default for LedgerSpec {
    fn default() -> Self {
        Self { ensemble: three(), write_quorum: three(), ack_quorum: two() }
    }
}

fn three() -> i32 {
    3
}

fn two() -> i32 {
    2
}

/// The Service type through which clients reach the brokers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ServiceType {
    /// Inside the Kubernetes cluster.
    #[default]
    ClusterIP,
    /// On a port of every node.
    NodePort,
    /// Behind the cloud's load balancer.
    LoadBalancer,
}

/// A Service in front of the brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.type == 'LoadBalancer' || !(has(self.loadBalancerClass) || has(self.loadBalancerSourceRanges))")
        .message("loadBalancerClass and loadBalancerSourceRanges need the type LoadBalancer"),
    validation = Rule::new("self.type != 'ClusterIP' || !(has(self.externalTrafficPolicy) || has(self.nodePort))")
        .message("externalTrafficPolicy and nodePort need the type NodePort or LoadBalancer")
)]
pub struct ServiceSpec {
    /// ClusterIP, NodePort or LoadBalancer.
    #[serde(default, rename = "type")]
    pub type_: ServiceType,
    /// Annotations of the Service, for load balancers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// The implementation of the load balancer; absent: the cloud's default. Kubernetes cannot change it on a load balancer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 317))]
    pub load_balancer_class: Option<String>,
    /// The client addresses that the load balancer accepts, such as 192.0.2.0/24; absent: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), inner(regex(pattern = r"^[0-9A-Fa-f:.]+/[0-9]{1,3}$")))]
    pub load_balancer_source_ranges: Vec<String>,
    /// Cluster, or Local, with which brokers see their clients' addresses; absent: Cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_traffic_policy: Option<super::TrafficPolicy>,
    /// The port on every node; absent: Kubernetes chooses one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_535))]
    pub node_port: Option<i32>,
}

/// Object storage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct TieringSpec {
    /// s3://bucket/prefix, gs://bucket/prefix or az://container/prefix.
    #[schemars(regex(pattern = r"^(s3|gs|az)://\S+$"), length(max = 1_024))]
    pub url: String,
    /// Secret with the provider's credentials and endpoint, under keys such as AWS_ACCESS_KEY_ID. Changes apply without a restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credential_files_secret: Option<String>,
    /// ConfigMap with ca.crt, a private CA that verifies the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_config_map: Option<String>,
    /// The older form of credentialFilesSecret: its keys become environment variables, which tiering and backups share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials_secret: Option<String>,
}

/// Backups of the metadata store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupSpec {
    /// s3://bucket/prefix, gs://bucket/prefix or az://container/prefix; absent: that of `tiering`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^(s3|gs|az)://\S+$"), length(max = 1_024))]
    pub url: Option<String>,
    /// The interval between backups; 0: no backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 86_400_000))]
    pub interval_ms: Option<i64>,
    /// Secret with the provider's credentials and endpoint; absent: that of `tiering`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credential_files_secret: Option<String>,
    /// ConfigMap with ca.crt, a private CA that verifies the store; absent: that of `tiering`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_config_map: Option<String>,
    /// The older form of credentialFilesSecret: its keys become environment variables, which tiering and backups share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials_secret: Option<String>,
}

/// The observed state of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GemingaClusterStatus {
    /// The generation of the spec that this status is about.
    #[serde(default)]
    pub observed_generation: i64,
    /// The id in the cluster's record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// The brokers.
    #[serde(default)]
    pub brokers: BrokerStatus,
    /// The number of registered bookies in all pools.
    #[serde(default)]
    pub bookies: i32,
    /// The number of under-replicated ledgers.
    #[serde(default)]
    pub under_replicated_ledgers: i64,
    /// The reason why a node drain cannot evict a bookie now, if any.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub evictions_blocked: String,
    /// The feature level, and the state of upgrades.
    #[serde(default)]
    pub upgrade: UpgradeStatus,
    /// Deleted pools whose bookies are being drained.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deleted_pools: Vec<DeletedPool>,
    /// Whether the copies of new messages lie in different zones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zones: Option<ZoneStatus>,
    /// Every broker has its certificate: clients can use https.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tls_throughout: bool,
    /// The TLS and authentication that pods get now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub security: Option<SecurityStatus>,
    /// The cluster-level policies that this object has set.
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

/// The spread of copies over zones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ZoneStatus {
    /// Every copy of a new entry lies in another zone, and writes continue without any one zone.
    #[serde(default)]
    pub redundant: bool,
    /// The reason, as a sentence.
    #[serde(default)]
    pub message: String,
}

/// The observed state of the brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BrokerStatus {
    /// The number of pods.
    #[serde(default)]
    pub replicas: i32,
    /// The number of ready pods.
    #[serde(default)]
    pub ready: i32,
    /// The number of pods with the current template.
    #[serde(default)]
    pub updated: i32,
    /// Labels that select the pods.
    #[serde(default)]
    pub selector: String,
}
