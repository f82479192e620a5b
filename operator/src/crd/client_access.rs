//! `GemingaAccess`: an application's credentials, from its own namespace.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// The most that the applications of a Kubernetes namespace may be granted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientNamespace {
    /// The tenants (TENANT) and namespaces (TENANT/NS) within which their grants must lie.
    #[schemars(
        length(min = 1, max = 64),
        inner(regex(pattern = r"^[A-Za-z0-9._~-]{1,200}(/[A-Za-z0-9._~-]{1,200})?$"))
    )]
    pub scopes: Vec<String>,
    /// The roles that they may have; absent: view, publish, consume and declare.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 8),
        inner(regex(pattern = r"^(view|publish|consume|declare|manage)$"))
    )]
    pub roles: Vec<String>,
}
