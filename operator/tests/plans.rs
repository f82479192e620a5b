//! Table tests: every file of `tests/plans/` is a case, named by the fact it shows. A case says what differs from a world
//! where everything is as specified.

use std::{collections::BTreeMap, fs};

use geminga_operator::{
    access_rule::{Rule, Ruling},
    controllers::{
        access,
        cluster::{
            self,
            members::{Member, MembersSeen},
        },
        marks::Marks,
        pool, resource, schema,
    },
    crd::{
        BookiePoolSpec, BookiePoolStatus, ConditionStatus, GemingaClusterSpec,
        GemingaClusterStatus, Grant, Principal, ResourceStatus, Schema, StatusReport, Subscription,
        Tenant, Topic, TopicNamespace,
    },
    manifest::Manifest,
    server::ServerError,
    server_resource::Described,
    server_schema::SchemaWish,
    workloads::{
        Owner, bookie_service, bookie_set, broker_deployment, broker_service, disruption_budget,
        listener_services, template_hash,
    },
};
use geminga_runtime::clock::Timestamp;
use serde::Deserialize;
use serde_json::{Map, Value, json};

/// A case.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Case {
    fact: String,
    kind: String,
    /// Over the defaults of the kind.
    #[serde(default)]
    spec: Value,
    /// Over the defaults of a cluster; null: there is no cluster.
    #[serde(default = "empty")]
    cluster: Value,
    #[serde(default)]
    marks: Marks,
    /// The status that was last written.
    #[serde(default = "empty")]
    before: Value,
    #[serde(default)]
    world: World,
    #[serde(default)]
    observed: Value,
    #[serde(default)]
    now_ms: u64,
    expect: Expect,
}

/// The current state of a pool or a cluster. Maps list the differences by name, and null marks something absent.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct World {
    /// Bookies that the StatefulSet has; none: there is no StatefulSet.
    running: Option<i32>,
    /// The cluster's spec when the pods were created.
    old_cluster: Option<Value>,
    /// The pool's spec when the StatefulSet was applied.
    old_spec: Option<Value>,
    pods: BTreeMap<String, Value>,
    claims: BTreeMap<String, Value>,
    bookies: BTreeMap<String, Value>,
    server: Option<Value>,
    others: Option<String>,
    /// More of a pool's observed state: the parts that come from its cluster.
    of_cluster: pool::plan::Observed,
    maintenance: cluster::maintenance::MaintenanceSeen,
    /// Changes of the live objects, by kind.
    drift: BTreeMap<String, Value>,
    /// More live objects of a cluster, by `Kind/name`.
    objects: BTreeMap<String, Value>,
    /// More brokers and bookies than those of the live workloads.
    members: MembersSeen,
    unready_etcd: Option<cluster::plan::EtcdPodSeen>,
    brokers: Option<Value>,
    pools: Value,
    own_policies: BTreeMap<String, u64>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Expect {
    actions: Vec<String>,
    /// True, False or Unknown.
    ready: String,
    /// Reconciling, Stalled, or nothing.
    #[serde(default)]
    also: String,
    reason: String,
    /// A part of the message.
    #[serde(default)]
    message: String,
    /// Parts of the applied objects, as JSON text.
    #[serde(default)]
    applied: Vec<String>,
    /// Text that no applied object has.
    #[serde(default)]
    not_applied: Vec<String>,
    /// A part of the status.
    #[serde(default = "empty")]
    status: Value,
}

fn empty() -> Value {
    json!({})
}

/// Lays `over` over `base`: objects field by field, null removes.
fn patched(mut base: Value, over: &Value) -> Value {
    match (&mut base, over) {
        (Value::Object(fields), Value::Object(changes)) => {
            for (key, change) in changes {
                let old = fields.remove(key).unwrap_or(Value::Null);
                if !change.is_null() {
                    fields.insert(key.clone(), patched(old, change));
                }
            }
            base
        }
        (_, Value::Null) => base,
        _ => over.clone(),
    }
}

fn read<T: serde::de::DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value.clone()).unwrap_or_else(|error| panic!("{error}: {value}"))
}

fn owner(kind: &'static str, name: &str) -> Owner {
    Owner { kind, name: name.into(), namespace: "ns".into(), uid: "u-1".into() }
}

fn cluster_spec(over: &Value) -> GemingaClusterSpec {
    let base = json!({"image": "geminga:1", "etcd": {"endpoints": ["http://etcd:2379"]}});
    read(patched(base, over))
}

fn pool_spec(over: &Value) -> BookiePoolSpec {
    read(patched(json!({"cluster": "demo", "replicas": 3, "storage": {"size": "10Gi"}}), over))
}

fn live(manifest: &Manifest, drift: &BTreeMap<String, Value>) -> Value {
    let change = drift.get(manifest.kind()).cloned().unwrap_or_else(empty);
    patched(manifest.object().clone(), &change)
}

/// The names of a map's entries over generated ones; null removes.
fn list(mut all: BTreeMap<String, Value>, changes: &BTreeMap<String, Value>) -> Vec<Value> {
    for (name, change) in changes {
        match change {
            Value::Null => drop(all.remove(name)),
            change => {
                let old = all.remove(name).unwrap_or_else(empty);
                all.insert(name.clone(), patched(old, change));
            }
        }
    }
    all.into_values().collect()
}

impl World {
    fn of_pool(&self, case: &Case) -> pool::plan::Observed {
        let name = |ordinal: i32| format!("pool-bookie-{ordinal}");
        let spec = pool_spec(&case.spec);
        let owner = owner("BookiePool", "pool");
        let exists = !case.cluster.is_null();
        let now = cluster_spec(if exists { &case.cluster } else { &Value::Null });
        let old_cluster = self.old_cluster.as_ref().map_or_else(|| now.clone(), cluster_spec);
        let old_spec = self.old_spec.as_ref().map_or_else(|| spec.clone(), pool_spec);
        let running = self.running.unwrap_or_default();
        let set = |cluster, spec| bookie_set(&owner, "demo", cluster, spec, running);
        let old = template_hash(&set(&old_cluster, &old_spec)).to_owned();
        let new = template_hash(&set(&now, &spec)).to_owned();
        let mut objects = Map::new();
        if self.running.is_some() {
            let service = bookie_service(&owner, "demo");
            objects.insert("StatefulSet".into(), live(&set(&now, &old_spec), &self.drift));
            objects.insert("Service".into(), live(&service, &self.drift));
        }
        let (mut pods, mut claims, mut bookies) =
            (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        for pod in (0..running).map(name) {
            let made = json!({
                "name": pod, "uid": format!("uid-{pod}"), "template": old,
                "image": old_cluster.image, "ready": true, "etcd": old_cluster.etcd.endpoints,
            });
            pods.insert(pod.clone(), made);
            let size = &old_spec.storage.size;
            let claim = format!("data-{pod}");
            claims.insert(
                claim.clone(),
                json!({"name": claim, "uid": "v1", "requested": size, "capacity": size}),
            );
            bookies.insert(pod.clone(), json!({"id": pod, "registered": true}));
        }
        let pods: Vec<Value> = list(pods, &self.pods)
            .into_iter()
            .map(|pod| match pod["template"].as_str() {
                Some("new") => patched(pod, &json!({"template": new, "image": now.image})),
                _ => pod,
            })
            .collect();
        let answers = json!({"answers": {"id": "c1", "bookies": list(bookies, &self.bookies)}});
        let server = match &self.server {
            Some(silent) if silent.get("silent").is_some() => silent.clone(),
            Some(over) => patched(answers, &json!({"answers": over})),
            None => answers,
        };
        let mut members = self.members.clone();
        members
            .all
            .extend(Member::of_workload("StatefulSet", set(&old_cluster, &old_spec).object()));
        pool::plan::Observed {
            members,
            cluster: exists.then_some(now),
            set: self.running.map(|replicas| pool::plan::SetSeen {
                replicas,
                storage: old_spec.storage.size.clone(),
            }),
            objects: objects.into_iter().collect(),
            pods: read(json!(pods)),
            claims: read(json!(list(claims, &self.claims))),
            others: self.others.clone(),
            server: read(server),
            ..self.of_cluster.clone()
        }
    }

    fn of_cluster(&self, spec: &GemingaClusterSpec) -> cluster::plan::Observed {
        let owner = owner("GemingaCluster", "demo");
        let old = self.old_cluster.as_ref().map_or_else(|| spec.clone(), cluster_spec);
        let mut objects = BTreeMap::new();
        if self.brokers.is_some() {
            let always = [
                broker_service(&owner, &old),
                disruption_budget(&owner, "broker"),
                disruption_budget(&owner, "bookie"),
                broker_deployment(&owner, &old, &old.image),
            ];
            for manifest in always.into_iter().chain(listener_services(&owner, &old)) {
                let key = format!("{}/{}", manifest.kind(), manifest.name());
                objects.insert(key, live(&manifest, &self.drift));
            }
        }
        objects.extend(self.objects.clone());
        let brokers = self.brokers.as_ref().map(|over| {
            let n = old.brokers.replicas;
            let base = json!({"image": old.image, "replicas": n, "ready": n, "updated": n, "settled": true});
            read(patched(base, over))
        });
        let mut members = self.members.clone();
        let deployment = objects.get("Deployment/demo-broker");
        members.all.extend(deployment.and_then(|live| Member::of_workload("Deployment", live)));
        let bookies = json!([{"id": "a", "registered": true}, {"id": "b", "registered": true}]);
        let answers = json!({"answers": {"id": "c1", "bookies": bookies}});
        let server = match &self.server {
            Some(silent) if silent.get("silent").is_some() => silent.clone(),
            Some(over) => patched(answers, &json!({"answers": over})),
            None => answers,
        };
        cluster::plan::Observed {
            members,
            unready_etcd: self.unready_etcd.clone(),
            zones: Vec::new(),
            brokers,
            objects,
            pools: if self.pools.is_null() { Vec::new() } else { read(self.pools.clone()) },
            server: read(server),
            own_policies: self.own_policies.clone(),
            maintenance: self.maintenance.clone(),
        }
    }
}

fn words(actions: &[impl ToString]) -> Vec<String> {
    actions.iter().map(ToString::to_string).collect()
}

/// The field of the status under which `decided` returns the applied objects.
const APPLIED: &str = "applied";

/// Actions, report, and status as JSON.
fn decided(case: &Case) -> (Vec<String>, StatusReport, Value) {
    match case.kind.as_str() {
        "BookiePool" => {
            let before: BookiePoolStatus = read(case.before.clone());
            let (owner, spec) = (owner("BookiePool", "pool"), pool_spec(&case.spec));
            let observed = case.world.of_pool(case);
            let plan = pool::plan::plan(&owner, &spec, &case.marks, &before, &observed);
            let mut status = json!(plan.status);
            for action in &plan.actions {
                if let pool::plan::Action::Apply(manifest) = action {
                    status[APPLIED][manifest.kind()] = manifest.object().clone();
                }
            }
            (words(&plan.actions), plan.report, status)
        }
        "GemingaCluster" => {
            let before: GemingaClusterStatus = read(case.before.clone());
            let (owner, spec) = (owner("GemingaCluster", "demo"), cluster_spec(&case.spec));
            let observed = case.world.of_cluster(&spec);
            let now = Timestamp(case.now_ms);
            let plan = cluster::plan::plan(&owner, &spec, &case.marks, &before, &observed, now);
            let mut status = json!(plan.status);
            for action in &plan.actions {
                if let cluster::plan::Action::Apply(manifest) = action {
                    status[APPLIED][manifest.kind()] = manifest.object().clone();
                }
            }
            (words(&plan.actions), plan.report, status)
        }
        "Tenant" => described::<Tenant>(case),
        "TopicNamespace" => described::<TopicNamespace>(case),
        "Topic" => described::<Topic>(case),
        "Subscription" => described::<Subscription>(case),
        "Schema" => {
            let spec = patched(json!({"clusterRef": {"name": "demo"}, "text": "{}"}), &case.spec);
            let wish = SchemaWish::of(&Schema::new("orders-value", read(spec))).expect("a wish");
            let (before, observed) = (read(case.before.clone()), read(case.observed.clone()));
            let plan = schema::plan::plan(&wish, &before, &observed);
            (words(&plan.actions), plan.report, json!(plan.status))
        }
        "Grant" => ruling::<Grant>(case),
        "Principal" => ruling::<Principal>(case),
        other => panic!("{other} is no kind"),
    }
}

fn described<K: Described>(case: &Case) -> (Vec<String>, StatusReport, Value) {
    let spec = patched(json!({"clusterRef": {"name": "demo"}}), &case.spec);
    let object: K = read(json!({
        "apiVersion": "geminga.io/v1alpha1", "kind": case.kind,
        "metadata": {"name": "orders", "namespace": "ns"}, "spec": spec,
    }));
    let before: ResourceStatus = read(case.before.clone());
    let observed = read(patched(json!({"target": "answers"}), &case.observed));
    let wish = object.wish().map_err(|error| error.to_string());
    let now = Timestamp(case.now_ms);
    let plan = resource::plan::plan(&wish, &case.marks, &before, &observed, now);
    let removed = Some(plan.removed_policies).filter(|removed| !removed.is_empty());
    let status = json!({"managedPolicies": plan.managed_policies, "removedPolicies": removed});
    (words(&plan.actions), plan.report, status)
}

fn ruling<K: Ruling>(case: &Case) -> (Vec<String>, StatusReport, Value) {
    let spec = patched(json!({"clusterRef": {"name": "demo"}}), &case.spec);
    let object: K = read(json!({
        "apiVersion": "geminga.io/v1alpha1", "kind": case.kind,
        "metadata": {"name": "orders", "namespace": "ns"}, "spec": spec, "status": case.before,
    }));
    let rules = |key: &str| {
        let texts = case.observed[key].as_array().into_iter().flatten();
        texts.map(|text| text.as_str().and_then(Rule::parse).expect("a rule")).collect()
    };
    let found = match case.observed["silent"].as_str() {
        Some(why) => Err(ServerError::Unreachable(why.into())),
        None => Ok(rules("found")),
    };
    let observed = access::plan::Observed {
        gone: case.observed["gone"] == true,
        found,
        of_others: rules("ofOthers"),
    };
    let plan = access::plan::plan(&object, &case.marks, &observed, Timestamp(case.now_ms));
    (words(&plan.actions), plan.report, json!({"held": words(&Vec::from_iter(plan.held))}))
}

/// Checks that the status contains the expected fields.
fn holds(status: &Value, expected: &Value) -> bool {
    match expected {
        Value::Object(fields) => fields.iter().all(|(key, value)| {
            status.get(key).map_or_else(
                || value.is_null() || *value == json!([]) || *value == false,
                |found| holds(found, value),
            )
        }),
        Value::Array(items) => status.as_array().is_some_and(|found| {
            found.len() == items.len() && found.iter().zip(items).all(|(f, i)| holds(f, i))
        }),
        expected => status == expected,
    }
}

fn check(file: &str, case: &Case) -> Result<(), String> {
    let (actions, report, status) = decided(case);
    let ready = match report.ready {
        ConditionStatus::True => "True",
        ConditionStatus::False => "False",
        ConditionStatus::Unknown => "Unknown",
    };
    let also = match (report.reconciling, report.stalled) {
        (true, false) => "Reconciling",
        (false, true) => "Stalled",
        (false, false) => "",
        (true, true) => "Reconciling and Stalled",
    };
    let expect = &case.expect;
    let reason = format!("{:?}", report.reason);
    let same = actions == expect.actions
        && (ready, also, reason.as_str())
            == (expect.ready.as_str(), expect.also.as_str(), expect.reason.as_str())
        && report.message.contains(&expect.message)
        && expect.applied.iter().all(|part| status[APPLIED].to_string().contains(part))
        && !expect.not_applied.iter().any(|part| status[APPLIED].to_string().contains(part))
        && holds(&status, &expect.status);
    if same {
        return Ok(());
    }
    Err(format!(
        "{file}: {}\n  actions {actions:#?}\n  ready {ready}, also {also:?}, reason {reason}, message {:?}\n  status {status}\n  expected {expect:#?}\n",
        case.fact, report.message
    ))
}

#[test]
fn every_case_of_the_table_holds() {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/plans");
    let mut files: Vec<_> = fs::read_dir(directory)
        .expect("the directory of cases")
        .map(|entry| entry.expect("an entry").path())
        .collect();
    files.sort();
    let mut facts = BTreeMap::new();
    let mut wrong = String::new();
    for path in files {
        let file = path.file_name().expect("a file").to_string_lossy().into_owned();
        let text = fs::read_to_string(&path).expect("readable");
        let text = text.replace("THIS_VERSION", env!("CARGO_PKG_VERSION"));
        let case: Case =
            serde_saphyr::from_str(&text).unwrap_or_else(|error| panic!("{file}: {error}"));
        if let Err(why) = check(&file, &case) {
            wrong.push_str(&why);
        }
        let twin = facts.insert(case.fact, file.clone());
        assert!(twin.is_none(), "{file} says the same as {twin:?}");
    }
    assert!(facts.len() >= 40, "the cases are there: {}", facts.len());
    assert!(wrong.is_empty(), "\n{wrong}");
}

#[test]
fn pods_without_tls_and_auth_keep_their_templates_so_a_new_operator_replaces_none() {
    let (spec, pool) = (cluster_spec(&empty()), pool_spec(&empty()));
    let brokers = broker_deployment(&owner("GemingaCluster", "demo"), &spec, &spec.image);
    let bookies = bookie_set(&owner("BookiePool", "pool"), "demo", &spec, &pool, 3);
    assert_eq!(
        [template_hash(&brokers), template_hash(&bookies)],
        ["2051130f999f1a9a", "e4936bd2235c588a"]
    );
}

#[test]
fn pods_with_a_kafka_listener_keep_the_templates_of_0_2_0_in_either_spelling() {
    let tls = json!({"brokerSecret": "a", "bookieSecret": "b", "caConfigMap": "c"});
    let front = json!({"addressing": "front", "advertise": "kafka.example:443"});
    // Only the released field has owners as its default with TLS.
    let owners = json!({"addressing": "owners"});
    for (old, new, hash) in
        [(&empty(), &owners, "56fe94b5c5ea7b27"), (&front, &front, "99a203371b463492")]
    {
        for over in [json!({"kafka": old}), json!({"listeners": {"kafka": new}})] {
            let rest = json!({"tls": tls, "tiering": {"url": "s3://b/p"}});
            let spec = cluster_spec(&patched(rest, &over));
            let brokers = broker_deployment(&owner("GemingaCluster", "demo"), &spec, &spec.image);
            assert_eq!(template_hash(&brokers), hash, "{over}");
        }
    }
}

#[test]
fn a_listener_has_its_port_in_the_pod_its_addresses_and_both_services() {
    let tls = json!({"brokerSecret": "a", "bookieSecret": "b", "caConfigMap": "c"});
    let spec = cluster_spec(&json!({"listeners": {"kafka": {"port": 9093}}, "tls": tls}));
    let owner = owner("GemingaCluster", "demo");
    let mut all = listener_services(&owner, &spec);
    all.push(broker_deployment(&owner, &spec, &spec.image));
    let counts = |port: &str| -> Vec<usize> {
        all.iter().map(|one| one.object()["spec"].to_string().matches(port).count()).collect()
    };
    assert_eq!((counts("9093"), counts("9092")), (vec![1, 1, 3], vec![0, 0, 0]));
}

#[test]
fn kafka_clients_get_an_address_that_they_can_reach_and_verify() {
    let tls = json!({"brokerSecret": "a", "bookieSecret": "b", "caConfigMap": "c"});
    let balancer = json!({"addressing": "front", "advertise": "kafka.example:443"});
    for (over, reported) in [
        (json!({"kafka": {}}), None),
        (json!({"kafka": {}, "tls": tls}), Some("{ip}.demo-broker-pods.ns.svc:9092")),
        (json!({"kafka": {"addressing": "front"}}), Some("demo-kafka.ns.svc:9092")),
        (json!({"kafka": balancer, "tls": tls}), Some("kafka.example:443")),
    ] {
        let spec = cluster_spec(&over);
        let brokers = broker_deployment(&owner("GemingaCluster", "demo"), &spec, &spec.image);
        let env = brokers.object().pointer("/spec/template/spec/containers/0/env");
        let mut env = env.and_then(Value::as_array).expect("variables").iter();
        let found = env.find(|one| one["name"] == "GEMINGA_KAFKA_ADVERTISE");
        assert_eq!(found.and_then(|one| one["value"].as_str()), reported, "{over}");
    }
}

#[test]
fn brokers_get_the_public_certificate_and_the_scopes_and_parameters_of_an_issuer() {
    let issuer = json!({"name": "a", "url": "https://a", "clientId": "c", "scopes": ["x", "y"], "loginParams": "p=1"});
    let spec = cluster_spec(&json!({
        "tls": {"brokerSecret": "a", "bookieSecret": "b", "caConfigMap": "c", "publicSecret": "mq-tls"},
        "auth": {"issuers": [issuer]},
    }));
    let brokers = broker_deployment(&owner("GemingaCluster", "demo"), &spec, &spec.image);
    let pod = brokers.object()["spec"]["template"].to_string();
    for part in [
        r#""secretName":"mq-tls""#,
        r#""mountPath":"/etc/geminga/public-tls""#,
        "GEMINGA_TLS_PUBLIC_CERT_FILE",
        "GEMINGA_TLS_PUBLIC_KEY_FILE",
        "name=a url=https://a client_id=c scopes=x+y login_params=p=1",
    ] {
        assert!(pod.contains(part), "{part}: {pod}");
    }
}

#[test]
fn neither_a_listener_nor_a_hold_on_the_feature_level_replaces_a_bookie() {
    let set = |over: Value| {
        bookie_set(
            &owner("BookiePool", "pool"),
            "demo",
            &cluster_spec(&over),
            &pool_spec(&empty()),
            3,
        )
    };
    assert_eq!(set(json!({"kafka": {}, "featureLevelMax": 9})), set(empty()));
}

#[test]
fn ordinals_are_numbers() {
    use pool::plan::ordinal;
    let mut names = ["p-bookie-10", "p-bookie-9", "p-bookie-0", "p-bookie-100"];
    names.sort_by_key(|name| ordinal("p-bookie", name));
    assert_eq!(names, ["p-bookie-0", "p-bookie-9", "p-bookie-10", "p-bookie-100"]);
    for other in ["p-bookie", "p-bookie-", "p-bookie-x", "p-bookie-01", "p-bookie-+1", "q-bookie-1"]
    {
        assert_eq!(ordinal("p-bookie", other), None, "{other}");
    }
    assert_eq!(ordinal("p", "p-bookie-1"), None, "of another pool whose name begins alike");
}
