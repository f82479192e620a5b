//! The volumes and settings that `spec.tls` and `spec.auth` add to pods. Volumes are mounted whole, because a file under `subPath`
//! is never updated.

use serde_json::{Value, json};

use super::{CLIENT_PORT, Owner, Parts, broker_host, plain};
use crate::{
    crd::{AuthSpec, CA_KEY, CLUSTER_ACCOUNT, IssuerSpec, SecretKeyRef, TlsSpec},
    manifest::Manifest,
};

const CA_FILE: &str = "/etc/geminga/ca/ca.crt";
const ADMIN_TOKEN_FILE: &str = "/run/geminga/admin.token";

/// The account as which the operator acts. It has no owner, since the clusters of a namespace share it.
#[must_use]
pub fn cluster_account(namespace: &str) -> Manifest {
    Manifest::new(json!({
        "apiVersion": "v1", "kind": "ServiceAccount",
        "metadata": {
            "name": CLUSTER_ACCOUNT, "namespace": namespace,
            "labels": {"app.kubernetes.io/managed-by": "geminga-operator"},
        },
        "automountServiceAccountToken": false,
    }))
}

pub(super) fn member_tls(tls: &TlsSpec, secret: &str, parts: &mut Parts) -> Vec<Value> {
    parts.secret("tls", secret, &[]);
    // Not the Secret's: that has one CA, and a change needs two at a time.
    parts.read_only("ca", "configMap", &json!({"name": tls.ca_config_map}));
    vec![
        plain("GEMINGA_TLS_CERT_FILE", "/etc/geminga/tls/tls.crt"),
        plain("GEMINGA_TLS_KEY_FILE", "/etc/geminga/tls/tls.key"),
        plain("GEMINGA_TLS_CA_FILE", CA_FILE),
        json!({"name": "GEMINGA_TLS_INTERNAL", "value": tls.internal}),
        json!({"name": "GEMINGA_TLS_CLIENTS", "value": tls.clients}),
    ]
}

pub(super) fn broker_tls(owner: &Owner, tls: &TlsSpec, parts: &mut Parts) -> Vec<Value> {
    let mut env = member_tls(tls, &tls.broker_secret, parts);
    if let Some(secret) = &tls.client_ca_secret {
        // The CA's key may lie beside it.
        parts.secret("client-ca", secret, &[CA_KEY]);
        env.push(plain("GEMINGA_TLS_CLIENT_CA_FILE", "/etc/geminga/client-ca/ca.crt"));
    }
    if let Some(secret) = &tls.public_secret {
        parts.secret("public-tls", secret, &["tls.crt", "tls.key"]);
        env.extend([
            plain("GEMINGA_TLS_PUBLIC_CERT_FILE", "/etc/geminga/public-tls/tls.crt"),
            plain("GEMINGA_TLS_PUBLIC_KEY_FILE", "/etc/geminga/public-tls/tls.key"),
        ]);
    }
    // For the command line under `kubectl exec`.
    env.extend([
        plain("GEMINGA_SERVER", format!("https://127.0.0.1:{CLIENT_PORT}")),
        plain("GEMINGA_SERVER_NAME", broker_host(&owner.namespace, &owner.name)),
        plain("GEMINGA_CA_FILE", CA_FILE),
    ]);
    env
}

pub(super) fn broker_auth(owner: &Owner, auth: &AuthSpec, parts: &mut Parts) -> Vec<Value> {
    // Every account may read the keys by which tokens are signed.
    let sources = json!([
        {"serviceAccountToken": {"path": "token", "expirationSeconds": 3_600}},
        {"configMap": {"name": "kube-root-ca.crt"}},
    ]);
    parts.read_only("kubernetes", "projected", &json!({"defaultMode": 0o440, "sources": sources}));
    parts
        .volumes
        .push(json!({"name": "run", "emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}}));
    parts.mounts.push(json!({"name": "run", "mountPath": "/run/geminga"}));
    let mut admins = vec![format!("k8s:{}:{CLUSTER_ACCOUNT}", owner.namespace)];
    admins.extend_from_slice(&auth.admins);
    let mut env = vec![
        json!({"name": "GEMINGA_AUTH_MODE", "value": auth.mode}),
        plain("GEMINGA_AUTH_ADMINS", admins.join(",")),
        plain("GEMINGA_AUTH_AUDIENCE", &auth.audience),
        plain("GEMINGA_AUTH_KUBERNETES_URL", "https://kubernetes.default.svc"),
        plain("GEMINGA_AUTH_KUBERNETES_CA_FILE", "/etc/geminga/kubernetes/ca.crt"),
        plain("GEMINGA_AUTH_KUBERNETES_TOKEN_FILE", "/etc/geminga/kubernetes/token"),
        plain("GEMINGA_AUTH_ADMIN_TOKEN_FILE", ADMIN_TOKEN_FILE),
        // For the command line under `kubectl exec`.
        plain("GEMINGA_TOKEN_FILE", ADMIN_TOKEN_FILE),
    ];
    let issuers: Vec<_> =
        auth.issuers.iter().enumerate().map(|(number, one)| issuer(number, one, parts)).collect();
    let weights =
        auth.weights.iter().map(|(tenant, weight)| format!("{tenant}={weight}")).collect();
    if let Some(secret) = auth.key_secret() {
        let file = secret_file("encryption", secret, AuthSpec::KEYS, parts);
        env.push(plain("GEMINGA_AUTH_ENCRYPTION_KEY_FILE", file));
    }
    let mut files = |volume: &str, keys: &[SecretKeyRef]| -> Vec<String> {
        let numbered = keys.iter().enumerate();
        numbered
            .map(|(at, one)| secret_file(&format!("{volume}-{at}"), &one.name, &one.key, parts))
            .collect()
    };
    for (name, list) in [
        ("GEMINGA_AUTH_ISSUERS", issuers),
        ("GEMINGA_SHARES_WEIGHTS", weights),
        ("GEMINGA_AUTH_PULSAR_SECRET_KEY_FILES", files("pulsar-secret", &auth.pulsar_secret_keys)),
        ("GEMINGA_AUTH_PULSAR_PUBLIC_KEY_FILES", files("pulsar-public", &auth.pulsar_public_keys)),
    ] {
        env.extend((!list.is_empty()).then(|| plain(name, list.join(","))));
    }
    env
}

/// Mounts one value of a Secret, and returns its path.
fn secret_file(volume: &str, secret: &str, key: &str, parts: &mut Parts) -> String {
    parts.secret(volume, secret, &[key]);
    format!("/etc/geminga/{volume}/{key}")
}

/// As the setting `auth.issuers` has one.
fn issuer(number: usize, issuer: &IssuerSpec, parts: &mut Parts) -> String {
    let ca_file = issuer.ca_config_map.as_ref().map(|map| {
        parts.read_only(&format!("issuer-{number}"), "configMap", &json!({"name": map}));
        format!("/etc/geminga/issuer-{number}/{CA_KEY}")
    });
    let scopes = (!issuer.scopes.is_empty()).then(|| issuer.scopes.join("+"));
    let fields = [
        ("name", Some(&issuer.name)),
        ("url", Some(&issuer.url)),
        ("audience", issuer.audience.as_ref()),
        ("ca_file", ca_file.as_ref()),
        ("subject_claim", issuer.subject_claim.as_ref()),
        ("groups_claim", issuer.groups_claim.as_ref()),
        ("client_id", issuer.client_id.as_ref()),
        ("token_origin", issuer.token_origin.as_ref()),
        ("scopes", scopes.as_ref()),
        ("login_params", issuer.login_params.as_ref()),
    ];
    let words = fields.into_iter().filter_map(|(key, value)| Some(format!("{key}={}", value?)));
    words.collect::<Vec<_>>().join(" ")
}
