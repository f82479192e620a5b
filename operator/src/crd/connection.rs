//! `GemingaConnection`: a cluster that this operator does not run.

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Condition;

/// The connection to a cluster that runs outside Kubernetes, or under another operator.
#[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "geminga.io",
    version = "v1alpha1",
    kind = "GemingaConnection",
    namespaced,
    status = "GemingaConnectionStatus",
    shortname = "gconn",
    category = "geminga",
    doc = "A Geminga cluster that this operator does not run. Tenants, TopicNamespaces, Topics, Subscriptions, Grants and Principals can refer to it.",
    derive = "PartialEq",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".status.clusterId")
)]
#[x_kube(
    validation = Rule::new("!has(self.serviceAccount) || self.servers.all(server, server.startsWith('https://'))")
        .message("a service account's token goes only to servers with https://")
)]
#[serde(rename_all = "camelCase")]
pub struct GemingaConnectionSpec {
    /// Addresses of brokers, such as http://geminga.example:8650; any one of them is enough.
    #[schemars(length(min = 1, max = 16), inner(regex(pattern = r"^https?://[^\s,]+$")))]
    pub servers: Vec<String>,
    /// ConfigMap with ca.crt, for addresses with https; absent: the CAs of the operator's image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), regex(pattern = r"^[a-z0-9][-.a-z0-9]*$"))]
    pub ca_config_map: Option<String>,
    /// The service account in this namespace whose token, with the audience geminga, the operator presents to that cluster; absent:
    /// anonymous. It must be listed in connectionAccounts of the operator's chart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), regex(pattern = r"^[a-z0-9][-.a-z0-9]*$"))]
    pub service_account: Option<String>,
}

/// The observed state of a connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GemingaConnectionStatus {
    /// The generation of the spec that this status is about.
    #[serde(default)]
    pub observed_generation: i64,
    /// The id of the cluster that answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// Ready, Reconciling and Stalled.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}
