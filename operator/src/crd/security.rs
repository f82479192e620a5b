//! The TLS and authentication settings of a `GemingaCluster`.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Fields, SecretKeyRef};

/// The audience of service-account tokens where a cluster names none, and of all that go through a connection.
pub const AUDIENCE: &str = "geminga";
/// The service account, in a cluster's own namespace, that the operator uses for that cluster. Anyone who chooses the cluster's
/// image can see its tokens, so it must be valid in no other namespace, and have no permissions in Kubernetes.
pub const CLUSTER_ACCOUNT: &str = "geminga-cluster-admin";
/// The key of CA certificates in Secrets and ConfigMaps.
pub const CA_KEY: &str = "ca.crt";

/// TLS certificates. Renewed certificates are loaded without a restart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct TlsSpec {
    /// TLS between brokers and bookies: prefer (plaintext is also accepted) or require. The operator takes a running cluster through prefer.
    #[serde(default)]
    pub internal: TlsMode,
    /// TLS for clients and metrics: prefer or require.
    #[serde(default)]
    pub clients: TlsMode,
    /// Secret with tls.crt and tls.key, for geminga://NAME.NAMESPACE/broker and NAME-broker.NAMESPACE.svc.
    #[schemars(length(min = 1, max = 253))]
    pub broker_secret: String,
    /// Secret with tls.crt and tls.key, for geminga://NAME.NAMESPACE/bookie.
    #[schemars(length(min = 1, max = 253))]
    pub bookie_secret: String,
    /// ConfigMap with ca.crt: the CAs that brokers, bookies and the operator trust.
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[a-z0-9][-.a-z0-9]*$"))]
    pub ca_config_map: String,
    /// Secret with ca.crt, for mTLS authentication of clients as cert:NAME.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_ca_secret: Option<String>,
    /// Secret with tls.crt and tls.key from any CA, for clients that connect to its DNS names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub public_secret: Option<String>,
}

/// The security that pods get now. It differs from the spec's while a change is staged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SecurityStatus {
    /// As spec.tls. It is kept until no pod has TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<Fields>")]
    pub tls: Option<TlsSpec>,
    /// As spec.auth. It is kept until no broker authenticates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<Fields>")]
    pub auth: Option<AuthSpec>,
    /// The audiences of all brokers. A token that every broker must accept needs them all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub audiences: Vec<String>,
}

/// Whether plaintext is accepted in addition to TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum TlsMode {
    /// Plaintext is accepted.
    Prefer,
    /// Plaintext is refused.
    #[default]
    Require,
}

/// Authentication and authorization. Service accounts of this Kubernetes cluster authenticate as k8s:NAMESPACE:ACCOUNT.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuthSpec {
    /// open, observe (allows everything, and logs what would be denied) or "on", which needs quotes in YAML.
    #[serde(default)]
    pub mode: AuthMode,
    /// Superusers: principals that are admins regardless of stored grants, in addition to the operator.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(regex(pattern = r"^(user|k8s|oidc|group|cert):[^\s,]+$")))]
    pub admins: Vec<String>,
    /// The audience that tokens must have.
    #[serde(default = "audience")]
    #[schemars(length(max = 253), regex(pattern = r"^[^\s,]+$"))]
    pub audience: String,
    /// OIDC issuers whose tokens are accepted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub issuers: Vec<IssuerSpec>,
    /// Secret whose entry `keys` encrypts users' RocketMQ secret keys; absent or empty: none. If it does not exist when it is first
    /// named, the operator generates it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), regex(pattern = r"^([a-z0-9][-.a-z0-9]*)?$"))]
    pub encryption_key_secret: Option<String>,
    /// Pulsar's tokenSecretKey files. A JWT that one of them signed logs in as the user that its subject names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub pulsar_secret_keys: Vec<SecretKeyRef>,
    /// The same for Pulsar's tokenPublicKey.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub pulsar_public_keys: Vec<SecretKeyRef>,
    /// Fair-share weights of tenants, 1 to 16; other tenants have 1.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("additionalProperties" = {"type": "integer", "minimum": 1, "maximum": 16}))]
    pub weights: BTreeMap<String, i32>,
}

impl AuthSpec {
    /// The entry of the encryption key's Secret.
    pub(crate) const KEYS: &str = "keys";

    pub(crate) fn key_secret(&self) -> Option<&str> {
        self.encryption_key_secret.as_deref().filter(|name| !name.is_empty())
    }
}

fn audience() -> String {
    AUDIENCE.to_owned()
}

/// The handling of a request that no grant allows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum AuthMode {
    /// The request is allowed.
    Open,
    /// The request is allowed, but counted and logged.
    Observe,
    /// The request is denied.
    #[default]
    On,
}

/// An issuer of tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct IssuerSpec {
    /// ISSUER in oidc:ISSUER:SUBJECT and group:ISSUER:NAME.
    #[schemars(regex(pattern = r"^[A-Za-z0-9._~-]+$"))]
    pub name: String,
    /// The issuer URL, as it appears in its tokens.
    #[schemars(regex(pattern = r"^https://[^\s,]+$"))]
    pub url: String,
    /// The audience of its tokens; absent: that of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[^\s,]+$"))]
    pub audience: Option<String>,
    /// ConfigMap with ca.crt of its server; absent: the CAs of the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_config_map: Option<String>,
    /// The claim that names the subject.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[^\s,]+$"))]
    pub subject_claim: Option<String>,
    /// The claim that names its groups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[^\s,]+$"))]
    pub groups_claim: Option<String>,
    /// The public client id with which the console logs users in at this issuer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[^\s,]+$"))]
    pub client_id: Option<String>,
    /// Origin of its token endpoint, where that is not the origin of `url`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https://[^\s,]+$"))]
    pub token_origin: Option<String>,
    /// Scopes that the console asks for beside openid.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(regex(pattern = r"^[^\s,+]+$")))]
    pub scopes: Vec<String>,
    /// More parameters of the console's authorization request, as a query string.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[^\s,]+$"))]
    pub login_params: Option<String>,
}
