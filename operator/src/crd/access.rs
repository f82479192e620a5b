//! `Grant` and `Principal`.

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ClusterRef, Condition};

/// A principal's role on a scope.
#[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "geminga.io",
    version = "v1alpha1",
    kind = "Grant",
    namespaced,
    status = "AccessStatus",
    shortname = "ggrant",
    category = "geminga",
    doc = "Grants a principal a role on a scope of a Geminga cluster, until this object is changed or deleted.",
    derive = "PartialEq",
    printcolumn(name = "Principal", type_ = "string", json_path = ".spec.principal"),
    printcolumn(name = "Role", type_ = "string", json_path = ".spec.role"),
    printcolumn(name = "Scope", type_ = "string", json_path = ".spec.scope")
)]
#[serde(rename_all = "camelCase")]
pub struct GrantSpec {
    /// The cluster it belongs to. It cannot be changed.
    #[x_kube(validation = Rule::new("self == oldSelf").message("it cannot move to another cluster"))]
    pub cluster_ref: ClusterRef,
    /// k8s:NAMESPACE:ACCOUNT, user:NAME, oidc:ISSUER:SUBJECT, group:ISSUER:NAME, cert:NAME or anonymous.
    #[schemars(length(max = 512), regex(pattern = r"^(anonymous|(user|k8s|oidc|group|cert):.+)$"))]
    pub principal: String,
    /// view, publish, consume, manage or admin.
    #[schemars(extend("enum" = ["view", "publish", "consume", "manage", "admin"]))]
    pub role: String,
    /// / (the cluster), TENANT, TENANT/NS, TENANT/NS/TOPIC, TENANT/NS/PREFIX* or TENANT/NS/TOPIC:SUBSCRIPTION.
    #[schemars(length(min = 1, max = 1_024))]
    pub scope: String,
}

/// A user's tokens, or the disabling of any principal.
#[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "geminga.io",
    version = "v1alpha1",
    kind = "Principal",
    namespaced,
    status = "AccessStatus",
    shortname = "gprincipal",
    category = "geminga",
    doc = "Registers static tokens for a user of a Geminga cluster, or disables a principal of any kind.",
    derive = "PartialEq",
    printcolumn(name = "Principal", type_ = "string", json_path = ".spec.name"),
    printcolumn(name = "Disabled", type_ = "boolean", json_path = ".spec.disabled")
)]
#[x_kube(
    validation = Rule::new(super::NAME_STAYS).message("the name on the server cannot be changed")
)]
#[serde(rename_all = "camelCase")]
pub struct PrincipalSpec {
    /// The cluster it belongs to. It cannot be changed.
    #[x_kube(validation = Rule::new("self == oldSelf").message("it cannot move to another cluster"))]
    pub cluster_ref: ClusterRef,
    /// Its name on the server, such as user:billing. It cannot be changed.
    #[schemars(length(max = 512), regex(pattern = r"^(user|k8s|oidc|group|cert):.+$"))]
    pub name: String,
    /// SHA-256 of each of the user's tokens; the hashes are not secret. Removing a hash revokes its token, and deleting this object
    /// revokes them all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(regex(pattern = r"^[0-9a-fA-F]{64}$")))]
    pub token_hashes: Vec<String>,
    /// Refuse the principal regardless of its grants. It stays disabled when this object is deleted.
    #[serde(default)]
    pub disabled: bool,
}

/// The observed state of a grant or a principal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccessStatus {
    /// The generation of the spec that this status is about.
    #[serde(default)]
    pub observed_generation: i64,
    /// The rules that this object maintains on the server. Rules that are removed from the spec are revoked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub held: Vec<String>,
    /// With geminga.io/dry-run: what would be done, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub plan: Vec<String>,
    /// Ready, Reconciling and Stalled.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}
