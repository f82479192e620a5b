//! The Kubernetes objects that make up a cluster: pure functions from specs to manifests.
//!
//! Every pod passes the restricted Pod Security level: not root, a read-only root, no capabilities, no privilege escalation,
//! seccomp. Settings travel as environment variables of the roles' own table; nothing is templated into files.

mod config;
mod listeners;
mod network;
mod pod_template;
mod security;
pub(crate) mod stores;
mod zones;

use serde_json::{Value, json};

pub(crate) use self::zones::ZONE_LABEL;
pub(crate) use self::{
    listeners::listener_service_names, network::check_exposure, pod_template::Overrides,
};
pub use self::{listeners::listener_services, security::cluster_account};
use crate::{
    crd::{BookiePoolSpec, CLUSTER_ACCOUNT, GemingaClusterSpec, Resources},
    manifest::{IMAGE, Manifest, TEMPLATE, hash, without_nulls},
};

/// gRPC, REST.
pub const CLIENT_PORT: u16 = 8650;
/// Metrics and health.
pub const HEALTH_PORT: u16 = 8651;
/// Bookies.
const BOOKIE_PORT: u16 = 8660;
/// The user and group of the image.
pub(crate) const USER: i64 = 65_532;
/// The volume for the messages that do not fit into the memory of AMQP's exclusive queues. The root file system is read-only.
const SPILL_DIRECTORY: &str = "/var/lib/geminga-spill";
/// The time that a bookie gets to finish accepted requests.
const BOOKIE_GRACE_S: i64 = 45;
/// Tells a bookie its node.
pub(crate) const NODE_VARIABLE: &str = "GEMINGA_BOOKIE_NODE";
/// Beyond a broker's own drain grace: to close its last ledgers.
const BROKER_GRACE_MARGIN_S: i64 = 15;
/// The time that Kubernetes nodes need to learn that a broker was added or removed. A new broker is ready for this long before an
/// old one is stopped, and the old one keeps serving for this long, so no new connection reaches a broker that is gone.
const BROKER_NEWS_S: i64 = 5;

/// Label of every object of a cluster: its name.
pub const CLUSTER_LABEL: &str = "geminga.io/cluster";
/// Label of a pool's objects: its name.
pub(crate) const POOL_LABEL: &str = "geminga.io/pool";
/// Label that tells brokers from bookies.
pub const COMPONENT_LABEL: &str = "app.kubernetes.io/component";

/// The custom resource that owns these objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The kind of the custom resource.
    pub kind: &'static str,
    /// Its name.
    pub name: String,
    /// Its namespace.
    pub namespace: String,
    /// Its uid.
    pub uid: String,
}

impl Owner {
    fn reference(&self) -> Value {
        json!([{
            "apiVersion": "geminga.io/v1alpha1", "kind": self.kind, "name": self.name, "uid": self.uid,
            "controller": true, "blockOwnerDeletion": true,
        }])
    }

    fn metadata(&self, name: &str, labels: &Value) -> Value {
        json!({
            "name": name, "namespace": self.namespace, "labels": labels,
            "ownerReferences": self.reference(), "annotations": {},
        })
    }
}

fn labels(cluster: &str, component: &str, pool: Option<&str>) -> Value {
    without_nulls(json!({
        "app.kubernetes.io/name": "geminga",
        "app.kubernetes.io/instance": cluster,
        COMPONENT_LABEL: component,
        "app.kubernetes.io/managed-by": "geminga-operator",
        CLUSTER_LABEL: cluster,
        POOL_LABEL: pool,
    }))
}

fn selector(cluster: &str, component: &str, pool: Option<&str>) -> Value {
    without_nulls(json!({COMPONENT_LABEL: component, CLUSTER_LABEL: cluster, POOL_LABEL: pool}))
}

/// A selector as `kubectl -l` and the scale subresource take it.
fn selector_text(selector: &Value) -> String {
    let pairs = selector.as_object().into_iter().flatten();
    let pairs = pairs.map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()));
    let mut pairs: Vec<String> = pairs.collect();
    pairs.sort();
    pairs.join(",")
}

/// The label selector for a cluster's brokers.
pub(crate) fn broker_selector(cluster: &str) -> String {
    selector_text(&selector(cluster, "broker", None))
}

/// The label selector for a pool's bookies.
pub(crate) fn pool_selector(cluster: &str, pool: &str) -> String {
    selector_text(&selector(cluster, "bookie", Some(pool)))
}

/// The label selector for all bookies of a cluster.
pub(crate) fn bookie_selector(cluster: &str) -> String {
    selector_text(&selector(cluster, "bookie", None))
}

/// The StatefulSet and the Service of a pool.
pub fn set_name(pool: &str) -> String {
    format!("{pool}-bookie")
}

/// The pod that a bookie's claim belongs to. The first disk's claim is `data-POD`, and the others are `data1-POD` and so on.
#[must_use]
pub fn pod_of_claim(claim: &str) -> Option<&str> {
    claim.strip_prefix("data")?.trim_start_matches(|c: char| c.is_ascii_digit()).strip_prefix('-')
}

/// The Deployment and the Service of the brokers.
pub(crate) fn broker_name(cluster: &str) -> String {
    format!("{cluster}-broker")
}

/// The brokers' address for the operator and other clients inside Kubernetes.
#[must_use]
pub fn broker_address(namespace: &str, cluster: &str) -> String {
    format!("http://{}:{CLIENT_PORT}", broker_host(namespace, cluster))
}

/// The name that the brokers' certificate must have.
pub(crate) fn broker_host(namespace: &str, cluster: &str) -> String {
    format!("{}.{namespace}.svc", broker_name(cluster))
}

fn field(name: &str, path: &str) -> Value {
    json!({"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}})
}

fn plain(name: &str, value: impl ToString) -> Value {
    json!({"name": name, "value": value.to_string()})
}

/// Settings that brokers and bookies share, and the volumes that they come from.
fn common(namespace: &str, cluster: &str, spec: &GemingaClusterSpec) -> (Vec<Value>, Parts) {
    let etcd = &spec.etcd;
    let prefix = match etcd.prefix.as_str() {
        "" => format!("/geminga/{namespace}/{cluster}/"),
        prefix => prefix.to_owned(),
    };
    let mut env = vec![
        field("POD_NAME", "metadata.name"),
        field("POD_IP", "status.podIP"),
        plain("GEMINGA_METADATA_ENDPOINTS", etcd.endpoints.join(",")),
        plain("GEMINGA_METADATA_PREFIX", prefix),
        plain("GEMINGA_LEDGER_ENSEMBLE", spec.ledgers.ensemble),
        plain("GEMINGA_LEDGER_WRITE_QUORUM", spec.ledgers.write_quorum),
        plain("GEMINGA_LEDGER_ACK_QUORUM", spec.ledgers.ack_quorum),
        plain("GEMINGA_LOG_FORMAT", "json"),
    ];
    let mut parts = Parts::default();
    if let Some(secret) = &etcd.credentials_secret {
        env.push(json!({
            "name": "GEMINGA_METADATA_USER",
            "valueFrom": {"secretKeyRef": {"name": secret, "key": "username"}},
        }));
        env.push(plain("GEMINGA_METADATA_PASSWORD_FILE", "/etc/geminga/etcd-user/password"));
        parts.secret("etcd-user", secret, &["password"]);
    }
    if let Some(secret) = &etcd.ca_secret {
        env.push(plain("GEMINGA_METADATA_CA_FILE", "/etc/geminga/etcd-ca/ca.crt"));
        // The CA's key may lie beside it.
        parts.secret("etcd-ca", secret, &["ca.crt"]);
    } else if etcd.tls_secret.is_some() {
        env.push(plain("GEMINGA_METADATA_CA_FILE", "/etc/geminga/etcd-tls/ca.crt"));
    }
    if let Some(secret) = &etcd.tls_secret {
        env.push(plain("GEMINGA_METADATA_CERT_FILE", "/etc/geminga/etcd-tls/tls.crt"));
        env.push(plain("GEMINGA_METADATA_KEY_FILE", "/etc/geminga/etcd-tls/tls.key"));
        parts.secret("etcd-tls", secret, &[]);
    }
    (env, parts)
}

/// Volumes of a pod and where its container has them.
#[derive(Default)]
struct Parts {
    volumes: Vec<Value>,
    mounts: Vec<Value>,
}

impl Parts {
    /// All keys of a secret, or only these, under /etc/geminga/NAME.
    fn secret(&mut self, name: &str, secret: &str, keys: &[&str]) {
        let items: Vec<Value> = keys.iter().map(|key| json!({"key": key, "path": key})).collect();
        let mut source = json!({"secretName": secret, "defaultMode": 0o440});
        if !items.is_empty() {
            source["items"] = json!(items);
        }
        self.read_only(name, "secret", &source);
    }

    /// A volume of any kind under /etc/geminga/NAME.
    fn read_only(&mut self, name: &str, kind: &str, source: &Value) {
        self.volumes.push(json!({"name": name, kind: source}));
        self.mounts.push(
            json!({"name": name, "mountPath": format!("/etc/geminga/{name}"), "readOnly": true}),
        );
    }
}

fn probes(container: &mut Value) {
    // The last words of a container that failed, for the condition that names it.
    container["terminationMessagePolicy"] = json!("FallbackToLogsOnError");
    let probe = |path: &str, period: i32, failures: i32| {
        json!({
            "httpGet": {"path": path, "port": "health"},
            "periodSeconds": period, "timeoutSeconds": 5, "failureThreshold": failures,
        })
    };
    container["readinessProbe"] = probe("/readyz", 2, 3);
    // Alive means that the process answers at all; a start that waits for etcd is alive.
    container["livenessProbe"] = probe("/livez", 10, 6);
}

fn resources(resources: &Resources) -> Value {
    json!({"requests": resources.requests, "limits": resources.limits})
}

fn container_security() -> Value {
    json!({
        "allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true,
        "capabilities": {"drop": ["ALL"]},
    })
}

fn pod_security() -> Value {
    json!({
        "runAsNonRoot": true, "runAsUser": USER, "runAsGroup": USER, "fsGroup": USER,
        "fsGroupChangePolicy": "OnRootMismatch", "seccompProfile": {"type": "RuntimeDefault"},
    })
}

/// Spread over nodes and zones where that is possible.
fn spread(selector: &Value) -> Value {
    let over = |key: &str| {
        json!({
            "maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": "ScheduleAnyway",
            "labelSelector": {"matchLabels": selector},
        })
    };
    json!([over("kubernetes.io/hostname"), over("topology.kubernetes.io/zone")])
}

/// The template of a pod, marked with its own hash.
fn template(labels: &Value, pod: Value) -> Value {
    let pod = without_nulls(pod);
    let hash = hash(&json!([labels, pod]));
    json!({"metadata": {"labels": labels, "annotations": {TEMPLATE: hash}}, "spec": pod})
}

/// The hash of the template in a manifest of a Deployment or StatefulSet.
#[must_use]
pub fn template_hash(manifest: &Manifest) -> &str {
    let path = "/spec/template/metadata/annotations/geminga.io~1template";
    manifest.object().pointer(path).and_then(Value::as_str).unwrap_or_default()
}

fn pull_secrets(spec: &GemingaClusterSpec) -> Option<Vec<Value>> {
    let secrets = spec.image_pull_secrets.iter().map(|name| json!({"name": name}));
    (!spec.image_pull_secrets.is_empty()).then(|| secrets.collect())
}

/// The brokers: a Deployment. A new pod is ready, and known to the nodes, before an old one hands its topics over and goes.
#[must_use]
pub fn broker_deployment(owner: &Owner, spec: &GemingaClusterSpec, image: &str) -> Manifest {
    let brokers = &spec.brokers;
    let (mut env, mut parts) = common(&owner.namespace, &owner.name, spec);
    env.extend([
        plain("GEMINGA_BROKER_ID", "$(POD_NAME)"),
        // Released images know the gRPC listener only by these names.
        plain("GEMINGA_BROKER_LISTEN", network::listen(spec, CLIENT_PORT)),
        plain("GEMINGA_BROKER_ADVERTISE", network::advertise(spec, CLIENT_PORT)),
        plain("GEMINGA_BROKER_HEALTH_LISTEN", network::listen(spec, HEALTH_PORT)),
        plain("GEMINGA_BROKER_AUTO_CREATE_TOPICS", brokers.auto_create_topics),
        plain("GEMINGA_BROKER_DRAIN_GRACE_MS", brokers.drain_grace_ms),
    ]);
    if !brokers.http_hosts.is_empty() {
        env.push(plain("GEMINGA_BROKER_HTTP_HOSTS", brokers.http_hosts.join(",")));
    }
    if let Some(tls) = &spec.tls {
        env.extend(security::broker_tls(owner, tls, &mut parts));
    }
    if let Some(auth) = &spec.auth {
        env.extend(security::broker_auth(owner, auth, &mut parts));
    }
    let mut ports = vec![
        json!({"name": "grpc", "containerPort": CLIENT_PORT, "protocol": "TCP"}),
        json!({"name": "health", "containerPort": HEALTH_PORT, "protocol": "TCP"}),
    ];
    listeners::add_to_container(owner, spec, &mut env, &mut ports);
    let spills = spec.listeners.amqp.is_some();
    if spills {
        env.push(plain("TMPDIR", SPILL_DIRECTORY));
        parts.volumes.push(json!({"name": "spill", "emptyDir": {}}));
        parts.mounts.push(json!({"name": "spill", "mountPath": SPILL_DIRECTORY}));
    }
    env.extend(spec.feature_level_max.map(|max| plain("GEMINGA_CLUSTER_FEATURE_LEVEL_MAX", max)));
    let mut secrets = Vec::new();
    if let Some(tiering) = &spec.tiering {
        env.push(plain("GEMINGA_TIER_URL", &tiering.url));
        secrets.extend(&tiering.credentials_secret);
    }
    if let Some(backup) = &spec.backup {
        env.extend(backup.url.as_ref().map(|url| plain("GEMINGA_BACKUP_URL", url)));
        env.extend(backup.interval_ms.map(|ms| plain("GEMINGA_BACKUP_INTERVAL_MS", ms)));
        secrets.extend(&backup.credentials_secret);
    }
    env.extend(stores::files(spec, &mut parts));
    secrets.dedup();
    let from = secrets.iter().map(|secret| json!({"secretRef": {"name": secret}}));
    let from = (!secrets.is_empty()).then(|| from.collect::<Vec<_>>());
    let selector = selector(&owner.name, "broker", None);
    let labels = labels(&owner.name, "broker", None);
    let mut container = json!({
        "name": "broker", "image": image, "imagePullPolicy": spec.image_pull_policy,
        "args": ["broker"], "env": env, "envFrom": from, "ports": ports,
        "resources": resources(&brokers.resources),
        "securityContext": container_security(), "volumeMounts": parts.mounts,
    });
    probes(&mut container);
    container["lifecycle"] = json!({"preStop": {"sleep": {"seconds": BROKER_NEWS_S}}});
    let grace_s = brokers.drain_grace_ms.div_euclid(1_000) + BROKER_NEWS_S + BROKER_GRACE_MARGIN_S;
    let mut pod = json!({
        "containers": [container], "volumes": parts.volumes,
        "securityContext": pod_security(), "enableServiceLinks": false,
        "automountServiceAccountToken": false, "imagePullSecrets": pull_secrets(spec),
        "nodeSelector": brokers.node_selector,
        "terminationGracePeriodSeconds": grace_s,
        "topologySpreadConstraints": spread(&selector),
    });
    zones::require_spread(&mut pod, &brokers.zones);
    if spec.auth.is_some() {
        // Brokers get a token for the API server, so their account must have no rights there.
        pod["serviceAccountName"] = CLUSTER_ACCOUNT.into();
    }
    let mut template = template(&labels, pod);
    if spills {
        // Otherwise the cluster autoscaler would never remove the pod's node.
        let key = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes";
        template["metadata"]["annotations"][key] = json!("spill");
    }
    let mut metadata = owner.metadata(&broker_name(&owner.name), &labels);
    metadata["annotations"][IMAGE] = json!(image);
    Manifest::new(json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": metadata,
        "spec": {
            "replicas": brokers.replicas,
            "selector": {"matchLabels": selector},
            "minReadySeconds": BROKER_NEWS_S,
            "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}},
            "template": Overrides::of_brokers(spec).apply(template),
        },
    }))
}

/// The Service that clients connect to.
#[must_use]
pub fn broker_service(owner: &Owner, spec: &GemingaClusterSpec) -> Manifest {
    let labels = labels(&owner.name, "broker", None);
    let metadata = owner.metadata(&broker_name(&owner.name), &labels);
    // A mesh or a gateway that reads `grpc` expects plain text.
    let protocol = if spec.tls.is_some() { "tcp" } else { "grpc" };
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": metadata,
        "spec": {
            "selector": selector(&owner.name, "broker", None),
            "ports": [{"name": "grpc", "port": CLIENT_PORT, "targetPort": "grpc", "protocol": "TCP", "appProtocol": protocol}],
        },
    });
    Manifest::new(network::exposed(service, spec.grpc_service(), spec))
}

/// At most one pod of a component is taken by a node's drain at a time.
#[must_use]
pub fn disruption_budget(owner: &Owner, component: &str) -> Manifest {
    let labels = labels(&owner.name, component, None);
    // A bookie that is not ready may still have the last copy of an entry on its node's disk.
    let unhealthy = if component == "broker" { "AlwaysAllow" } else { "IfHealthyBudget" };
    Manifest::new(json!({
        "apiVersion": "policy/v1", "kind": "PodDisruptionBudget",
        "metadata": owner.metadata(&format!("{}-{component}", owner.name), &labels),
        "spec": {
            "maxUnavailable": 1, "unhealthyPodEvictionPolicy": unhealthy,
            "selector": {"matchLabels": selector(&owner.name, component, None)},
        },
    }))
}

/// The bookies of a pool: a StatefulSet whose pods only the operator replaces.
#[must_use]
pub fn bookie_set(
    owner: &Owner,
    cluster: &str,
    spec: &GemingaClusterSpec,
    pool: &BookiePoolSpec,
    replicas: i32,
) -> Manifest {
    let (mut env, mut parts) = common(&owner.namespace, cluster, spec);
    env.extend([
        plain("GEMINGA_BOOKIE_ID", "$(POD_NAME)"),
        plain("GEMINGA_BOOKIE_DATA_DIR", "/data/bookie"),
        plain("GEMINGA_BOOKIE_LISTEN", network::listen(spec, BOOKIE_PORT)),
        plain("GEMINGA_BOOKIE_ADVERTISE", network::advertise(spec, BOOKIE_PORT)),
        plain("GEMINGA_BOOKIE_HEALTH_LISTEN", network::listen(spec, HEALTH_PORT)),
        plain("GEMINGA_BOOKIE_ZONE", &pool.zone),
    ]);
    if let Some(tls) = &spec.tls {
        env.extend(security::member_tls(tls, &tls.bookie_secret, &mut parts));
    }
    parts.mounts.push(json!({"name": "data", "mountPath": "/data"}));
    let (mut claims, mut extra_dirs) = (vec![claim_template("data", pool)], Vec::<String>::new());
    for disk in 1..pool.storage.disk_count() {
        let (name, path) = (format!("data{disk}"), format!("/data/disk{disk}"));
        claims.push(claim_template(&name, pool));
        extra_dirs.push(format!("{path}/bookie"));
        parts.mounts.push(json!({"name": name, "mountPath": path}));
    }
    let mut args = vec!["bookie".to_owned()];
    if !extra_dirs.is_empty() {
        // An older image refuses the flag. It would ignore a variable, and format the first volume as its only disk.
        args.push(format!("--bookie-extra-data-dirs={}", extra_dirs.join(",")));
    }
    let selector = selector(cluster, "bookie", Some(&owner.name));
    let labels = labels(cluster, "bookie", Some(&owner.name));
    let mut container = json!({
        "name": "bookie", "image": spec.image, "imagePullPolicy": spec.image_pull_policy,
        "args": args, "env": env,
        "ports": [
            {"name": "bookie", "containerPort": BOOKIE_PORT, "protocol": "TCP"},
            {"name": "health", "containerPort": HEALTH_PORT, "protocol": "TCP"},
        ],
        "resources": resources(&pool.resources),
        "securityContext": container_security(), "volumeMounts": parts.mounts,
    });
    probes(&mut container);
    let pod = json!({
        "containers": [container], "volumes": parts.volumes,
        "securityContext": pod_security(), "enableServiceLinks": false,
        "automountServiceAccountToken": false, "imagePullSecrets": pull_secrets(spec),
        "nodeSelector": pool.node_selector,
        "terminationGracePeriodSeconds": BOOKIE_GRACE_S,
        "topologySpreadConstraints": spread(&selector),
    });
    let mut template = Overrides::of_pool(spec, pool).apply(template(&labels, pod));
    // Not part of the hash, so that no bookie is replaced for it. Images before 0.5.0 ignore it, and an upgrade replaces their pods.
    if let Some(env) = template["spec"]["containers"][0]["env"].as_array_mut() {
        env.push(field(NODE_VARIABLE, "spec.nodeName"));
    }
    Manifest::new(json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet",
        "metadata": owner.metadata(&set_name(&owner.name), &labels),
        "spec": {
            "replicas": replicas,
            "serviceName": set_name(&owner.name),
            "selector": {"matchLabels": selector},
            "podManagementPolicy": "Parallel",
            "updateStrategy": {"type": "OnDelete"},
            "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Retain", "whenScaled": "Retain"},
            "template": template,
            "volumeClaimTemplates": claims,
        },
    }))
}

fn claim_template(name: &str, pool: &BookiePoolSpec) -> Value {
    without_nulls(json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": name},
        "spec": {
            "accessModes": ["ReadWriteOnce"], "storageClassName": pool.storage.storage_class,
            "resources": {"requests": {"storage": pool.storage.size}},
        },
    }))
}

/// The headless Service that names a pool's pods.
#[must_use]
pub fn bookie_service(owner: &Owner, cluster: &str) -> Manifest {
    let labels = labels(cluster, "bookie", Some(&owner.name));
    Manifest::new(json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": owner.metadata(&set_name(&owner.name), &labels),
        "spec": {
            "clusterIP": "None", "publishNotReadyAddresses": true,
            "selector": selector(cluster, "bookie", Some(&owner.name)),
            "ports": [
                {"name": "bookie", "port": BOOKIE_PORT, "targetPort": "bookie", "protocol": "TCP"},
                {"name": "health", "port": HEALTH_PORT, "targetPort": "health", "protocol": "TCP"},
            ],
        },
    }))
}
