//! Values of the charts that users expect to work, and the ways into a cluster that they open.

use std::fs;

use serde_json::{Value, json};

use crate::helm::{CLUSTER, OPERATOR, documents, rendered};

pub(crate) const ETCD: &str = "--set=etcd.endpoints={http://etcd:2379}";
pub(crate) const ROUTES: &str = "routes.grpc.parentRefs[0].name=public,routes.grpc.hostnames={mq.example},\
    routes.kafka.parentRefs[0].name=public,listeners.kafka.enabled=true,\
    listeners.kafka.addressing=front,listeners.kafka.advertise=kafka.example:443,\
    routes.pulsar.parentRefs[0].name=public,listeners.pulsar.enabled=true,\
    listeners.pulsar.advertise=pulsar.example:443,\
    routes.amqp.parentRefs[0].name=public,routes.amqp.hostnames={amqp.example},listeners.amqp.enabled=true";
pub(crate) const CONSOLE: &str = "console.hostnames={console.example},console.ingress.enabled=true,\
    console.ingress.tlsSecret=console-tls,console.httpRoute.parentRefs[0].name=public";

fn objects(values: &str) -> Result<Vec<Value>, String> {
    rendered("demo", CLUSTER, &[ETCD, "--set", values]).map(|yaml| documents(&yaml))
}

/// The spec of the rendered object of this kind and name.
fn spec(values: &str, kind: &str, name: &str) -> Value {
    let all = objects(values).expect(values);
    let found = all.iter().find(|one| one["kind"] == kind && one["metadata"]["name"] == name);
    found.unwrap_or_else(|| panic!("{values}: no {kind} {name}"))["spec"].clone()
}

fn cluster(values: &str) -> Value {
    spec(values, "GemingaCluster", "demo")
}

#[test]
fn a_request_or_limit_of_the_preset_yields_only_to_a_value_that_it_contradicts() {
    for (given, requests, limits) in [
        ("requests.memory=8Gi", json!({"cpu": "1", "memory": "8Gi"}), json!({"memory": "8Gi"})),
        ("requests.memory=1500M", json!({"cpu": "1", "memory": "1500M"}), json!({"memory": "2Gi"})),
        ("requests.cpu=2", json!({"cpu": "2", "memory": "1Gi"}), json!({"memory": "2Gi"})),
        (
            "limits.cpu=500m",
            json!({"cpu": "500m", "memory": "1Gi"}),
            json!({"cpu": "500m", "memory": "2Gi"}),
        ),
    ] {
        let brokers = &cluster(&format!("preset=production,brokers.resources.{given}"))["brokers"];
        assert_eq!(
            brokers["resources"],
            json!({"requests": requests, "limits": limits}),
            "{given}"
        );
    }
    let both = "pools.main.resources.requests.memory=8Gi,pools.main.resources.limits.memory=8G";
    assert!(objects(both).expect_err("8G is less").contains("above its limit"));
}

#[test]
fn an_external_number_of_replicas_is_left_out() {
    for word in ["external", "null"] {
        let values = format!("brokers.replicas={word},pools.main.replicas={word}");
        assert_eq!(cluster(&values)["brokers"].get("replicas"), None);
        assert_eq!(spec(&values, "BookiePool", "demo-main").get("replicas"), None);
    }
}

#[test]
fn an_image_is_pinned_by_its_digest_in_both_charts() {
    let digest = format!("sha256:{}", "a".repeat(64));
    for values in [format!("image.tag=v1,image.digest={digest}"), format!("image.tag=v1@{digest}")]
    {
        assert_eq!(cluster(&values)["image"], format!("geminga:v1@{digest}"));
        let operator = rendered("operator", OPERATOR, &["--set", &values]).expect("rendered");
        assert!(operator.contains(&format!("geminga:v1@{digest}")));
    }
}

#[test]
fn a_parent_chart_turns_the_charts_on_and_the_default_pool_off() {
    let parent = tempfile::tempdir().expect("a temporary directory");
    fs::create_dir(parent.path().join("charts")).expect("made");
    let mut dependencies = Vec::new();
    for (name, chart) in [("geminga-cluster", CLUSTER), ("geminga-operator", OPERATOR)] {
        std::os::unix::fs::symlink(chart, parent.path().join("charts").join(name)).expect("linked");
        dependencies
            .push(json!({"name": name, "version": "*", "condition": format!("{name}.enabled")}));
    }
    let chart = json!({"apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": dependencies});
    fs::write(parent.path().join("Chart.yaml"), chart.to_string()).expect("written");
    let pools = |pools: Value| -> Vec<Value> {
        let cluster =
            json!({"enabled": true, "etcd": {"endpoints": ["http://etcd:2379"]}, "pools": pools});
        let values = json!({"geminga-cluster": cluster, "geminga-operator": {"enabled": true}});
        fs::write(parent.path().join("values.yaml"), values.to_string()).expect("written");
        let yaml =
            rendered("demo", parent.path().to_str().expect("a path"), &[]).expect("rendered");
        let pools = documents(&yaml).into_iter().filter(|one| one["kind"] == "BookiePool");
        pools.map(|one| one["metadata"]["name"].clone()).collect()
    };
    assert_eq!(pools(json!({"a": {}})), ["demo-a", "demo-main"], "as in released charts");
    assert_eq!(pools(json!({"a": {}, "main": {"enabled": false}})), ["demo-a"]);
}

#[test]
fn every_way_from_outside_needs_authentication_or_an_explicit_value() {
    const OPEN: [&str; 3] = ["secure=false", "tls.internal=require", "auth.mode=observe"];
    for way in [
        "service.type=LoadBalancer",
        "listeners.grpc.service.type=NodePort",
        "kafka.enabled=true,kafka.service.type=LoadBalancer",
        "listeners.kafka.enabled=true,listeners.kafka.service.type=NodePort",
        "listeners.pulsar.enabled=true,listeners.pulsar.service.type=LoadBalancer",
        "listeners.amqp.enabled=true,listeners.amqp.service.type=LoadBalancer",
    ] {
        // The chart cannot see the cluster here, so the operator decides.
        let allows =
            |more: &str| cluster(&format!("{way},{more}"))["exposeWithoutAuthentication"].clone();
        for open in OPEN {
            assert_eq!(allows(open), false, "{way},{open}");
        }
        assert_eq!(allows("exposeWithoutAuthentication=true"), true);
        assert_eq!(allows("secure=true"), Value::Null);
    }
    for open in OPEN {
        let refusal = objects(&format!("{ROUTES},{open}")).expect_err(open);
        assert!(refusal.contains("--set exposeWithoutAuthentication=true"), "{refusal}");
    }
}

#[test]
fn rocketmq_gets_a_tcp_route_also_with_tls_because_its_clients_send_no_server_name() {
    let values = format!(
        "{ROUTES},secure=true,routes.rocketmq.parentRefs[0].name=public,\
        listeners.rocketmq.enabled=true,listeners.rocketmq.advertise=192.0.2.1:9876"
    );
    let route = spec(&values, "TCPRoute", "demo-rocketmq");
    assert_eq!(route["rules"][0]["backendRefs"][0]["port"], 9876);
    assert!(route["hostnames"].is_null(), "{route}");
    assert_eq!(spec(&values, "TLSRoute", "demo-amqp")["hostnames"], json!(["amqp.example"]));
}

#[test]
fn each_protocol_gets_a_route_and_its_name_in_the_certificate() {
    let secure = format!("{ROUTES},secure=true,tls.issuerRef.name=ca,clusterDomain=corp.test");
    let plain = format!("{ROUTES},exposeWithoutAuthentication=true");
    let names = spec(&secure, "Certificate", "demo-broker-tls")["dnsNames"].to_string();
    for (route, host, service, port) in [
        ("demo-grpc", "mq.example", "demo-broker", 8650),
        ("demo-kafka", "kafka.example", "demo-kafka", 9092),
        ("demo-pulsar", "pulsar.example", "demo-pulsar", 6650),
        ("demo-amqp", "amqp.example", "demo-amqp", 5672),
    ] {
        let backend =
            json!({"group": "", "kind": "Service", "name": service, "port": port, "weight": 1});
        let parent =
            json!({"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "public"});
        let mut expected = json!({"parentRefs": [parent], "rules": [{"backendRefs": [backend]}]});
        assert_eq!(spec(&plain, "TCPRoute", route), expected);
        expected["hostnames"] = json!([host]);
        assert_eq!(spec(&secure, "TLSRoute", route), expected);
        let in_domain = format!("{service}.messaging.svc.corp.test");
        assert!(names.contains(host) && names.contains(&in_domain), "{names}");
    }
    assert!(!names.contains("cluster.local"), "{names}");
    assert_eq!(cluster(&secure)["brokers"]["httpHosts"], json!(["mq.example"]));
    for (values, words) in [
        ("routes.grpc.parentRefs[0].name=a", "routes.grpc.hostnames"),
        ("routes.kafka.parentRefs[0].name=a", "has no listener"),
        ("routes.amqp.parentRefs[0].name=a,listeners.amqp.enabled=true", "routes.amqp.hostnames"),
        ("routes.kafka.parentRefs[0].name=a,listeners.kafka.enabled=true", "advertise=HOST:PORT"),
    ] {
        let refusal = objects(&format!("secure=true,{values}")).expect_err(values);
        assert!(refusal.contains(words), "{refusal}");
    }
}

#[test]
fn an_ipv6_address_is_advertised_and_certified_and_the_operator_listens_on_ipv6() {
    let values = "secure=true,tls.issuerRef.name=ca,ipFamilies={IPv6},\
        listeners.kafka.enabled=true,listeners.kafka.advertise=[2001:db8::1]:9092";
    assert_eq!(cluster(values)["ipFamilies"], json!(["IPv6"]));
    let certificate = spec(values, "Certificate", "demo-broker-tls");
    assert_eq!(certificate["ipAddresses"], json!(["2001:db8::1"]));
    let operator = rendered("operator", OPERATOR, &["--set=ipFamilies={IPv6}"]).expect("rendered");
    assert!(operator.contains("[::]:8651"));
}

#[test]
fn with_tls_a_listener_needs_no_names_of_pods_unless_it_has_the_released_spelling() {
    let addressing = |values: &str, path: &str| cluster(values).pointer(path).cloned();
    let (new, old) = ("/listeners/kafka/addressing", "/kafka/addressing");
    assert_eq!(addressing("secure=true,listeners.kafka.enabled=true", new), Some(json!("front")));
    assert_eq!(addressing("listeners.kafka.enabled=true", new), Some(json!("owners")));
    assert_eq!(addressing("secure=true,kafka.enabled=true", old), Some(json!("owners")));
}

#[test]
fn values_that_would_not_do_what_they_seem_to_are_refused() {
    let sidecar = "podTemplate.spec.containers[0].name=geminga";
    for (values, words) in [
        ("zones={a,b,c},pools.main.storage.size=1Ti", "under zonePool"),
        ("brokers.podTemplate.tolerations[0].key=a", "podTemplate.spec.tolerations"),
        (format!("brokers.{sidecar}").as_str(), "name it broker"),
        (format!("zones={{a,b,c}},zonePool.{sidecar}").as_str(), "name it bookie"),
        ("listeners.kafka.port=9093", "listeners.kafka.enabled=true"),
        ("listeners.pulsar.enabled=true,listeners.pulsar.namespace=a/b", "remove listeners.pulsar"),
        ("listeners.rocketmq.enabled=true,listeners.rocketmq.addressing=owners", "one address"),
        ("listeners.amqp.enabled=true,listeners.amqp.advertise=a:5672", "tls.hosts"),
        (
            "kafka.enabled=true,listeners.pulsar.enabled=true,listeners.pulsar.port=9092",
            "both have",
        ),
    ] {
        let refusal = objects(values).expect_err(values);
        assert!(refusal.contains(words), "{refusal}");
    }
    for values in [
        "zones={a,b,c},pools.main.enabled=true,pools.main.storage.size=1Ti",
        "listeners.kafka.enabled=false,listeners.kafka.port=9093",
        "kafka.addressing=front",
    ] {
        objects(values).expect(values);
    }
}

#[test]
fn the_consoles_routes_need_authentication_and_a_host_name_that_the_brokers_then_know() {
    let secure = format!("{CONSOLE},secure=true");
    assert_eq!(cluster(&secure)["brokers"]["httpHosts"], json!(["console.example"]));
    let policy = spec(&secure, "BackendTLSPolicy", "demo-console");
    assert_eq!(policy["validation"]["hostname"], "demo-broker.messaging.svc");
    for (values, words) in [
        (CONSOLE, "who reaches the console"),
        ("secure=true,console.ingress.enabled=true", "console.hostnames"),
    ] {
        let refusal = objects(values).expect_err(values);
        assert!(refusal.contains(words), "{refusal}");
    }
}

#[test]
fn new_defaults_neither_restart_an_older_image_nor_open_a_port_to_the_outside() {
    for (more, has_key, has_port) in [
        ("image.tag=0.4.0", true, true),
        ("image.tag=0.3.0", false, false),
        ("listeners.amqp.service.type=LoadBalancer", true, false),
        ("listeners.amqp.service.type=LoadBalancer,listeners.amqp.management=true", true, true),
        ("auth.encryptionKeySecret=,listeners.amqp.management=false", false, false),
    ] {
        let values =
            format!("secure=true,listeners.amqp.enabled=true,networkPolicy.enabled=true,{more}");
        let (cluster, policy) = (cluster(&values), spec(&values, "NetworkPolicy", "demo-broker"));
        assert_eq!(cluster["auth"]["encryptionKeySecret"] == "demo-encryption", has_key, "{more}");
        assert_eq!(cluster["listeners"]["amqp"]["management"] == true, has_port, "{more}");
        assert_eq!(policy.to_string().contains("15672"), has_port, "{more}");
    }
}

#[test]
fn the_operator_reads_secrets_only_in_the_namespaces_that_the_values_name() {
    for (values, expected) in [
        ("watchNamespace=*", &["messaging"][..]),
        ("watchNamespace=*,secrets.namespaces={a,b}", &["a", "b"]),
        ("secrets.enabled=false", &[]),
    ] {
        let mut roles = documents(&rendered("op", OPERATOR, &["--set", values]).expect(values));
        let reads = |rule: &Value| {
            rule["resources"].to_string().contains("secrets") && rule["verbs"] != json!(["create"])
        };
        roles.retain(|one| one["rules"].as_array().is_some_and(|rules| rules.iter().any(reads)));
        let found = Vec::from_iter(roles.iter().map(|role| &role["metadata"]["namespace"]));
        assert_eq!(json!(found), json!(expected), "{values}");
    }
}

#[test]
fn a_null_removes_a_client_namespace() {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    let allowance = json!({"scopes": ["acme/shop"], "roles": ["publish"]});
    let values = json!({"clientNamespaces": {"shop": allowance, "bank": allowance}});
    fs::write(&file, values.to_string()).expect("written");
    let path = file.path().to_str().expect("a path");
    let args = [ETCD, "--values", path, "--set=secure=true,clientNamespaces.shop=null"];
    let all = documents(&rendered("demo", CLUSTER, &args).expect("rendered"));
    let cluster = all.iter().find(|one| one["kind"] == "GemingaCluster").expect("a cluster");
    assert_eq!(cluster["spec"]["clientNamespaces"], json!({"bank": allowance}));
    assert!(all.iter().all(|one| one["metadata"]["namespace"] != "shop"));
}

/// Text that YAML or Helm could take for something else.
const TEXT: &str = "a: {{ .b }} # c\n---\nd\n";

/// Checks that `with` is `without` plus the common metadata, on the object and on its pods and nowhere else.
fn differs_by_the_common_metadata(mut with: Value, mut without: Value) {
    let kind = with["kind"].as_str().expect("a kind").to_owned();
    let inner: &[&str] = match kind.as_str() {
        "Deployment" | "StatefulSet" | "Job" => &["/spec/template"],
        "CronJob" => &["/spec/jobTemplate", "/spec/jobTemplate/spec/template"],
        "GemingaCluster" => &["/spec/brokers/podTemplate"],
        "BookiePool" => &["/spec/podTemplate"],
        _ => &[],
    };
    for path in inner.iter().chain(&[""]) {
        let keys = path.split('/').skip(1);
        let metadata = &mut keys.fold(&mut without, |value, key| &mut value[key])["metadata"];
        let mut common = vec![
            ("labels", "team", "true"),
            ("labels", "cost", "1e3"),
            ("annotations", "note", TEXT),
        ];
        // The operator sets this label on the pods of brokers and bookies.
        common.extend((!path.ends_with("podTemplate")).then_some((
            "labels",
            "app.kubernetes.io/name",
            "other",
        )));
        for (field, key, value) in common {
            if metadata[field][key].is_null() {
                metadata[field][key] = json!(value);
            }
        }
    }
    if kind == "Job" {
        let names = [&mut with, &mut without].map(|job| job["metadata"]["name"].take());
        assert_ne!(names[0], names[1], "a Job cannot be changed");
    }
    for object in [&mut with, &mut without] {
        if let Some(hash) = object.pointer_mut("/metadata/annotations/geminga.io~1pod-hash") {
            hash.take();
        }
    }
    assert_eq!(with_floats(with), with_floats(without));
}

/// Helm writes a CRD's `1.0` as `1`, which is the same number.
fn with_floats(value: Value) -> Value {
    match value {
        Value::Number(number) => json!(number.as_f64()),
        Value::Array(items) => items.into_iter().map(with_floats).collect(),
        Value::Object(map) => {
            Value::Object(map.into_iter().map(|(key, value)| (key, with_floats(value))).collect())
        }
        other => other,
    }
}

#[test]
fn common_labels_and_annotations_reach_every_object_and_pod_and_change_nothing_else() {
    let labels = json!({"team": "true", "cost": "1e3", "app.kubernetes.io/name": "other"});
    let labels = format!("--set-json=commonLabels={labels}");
    let annotations = format!("--set-json=commonAnnotations={}", json!({"note": TEXT}));
    let both = "podMonitor.enabled=true,prometheusRule.enabled=true,networkPolicy.enabled=true,\
        podMonitor.labels.team=own";
    let cluster = format!(
        "{both},{ROUTES},{CONSOLE},secure=true,dashboards.enabled=true,brokerAutoscaler.enabled=true,\
        clientNamespaces.shop.scopes={{acme/shop}},clientNamespaces.shop.roles={{publish}},\
        policies.retentionBytes=1099511627776,brokers.podTemplate.metadata.labels.team=own"
    );
    for (chart, values) in [
        (OPERATOR, both.to_owned()),
        (CLUSTER, format!("{cluster},preset=production,zones={{a,b,c}}")),
        (CLUSTER, format!("{cluster},etcd.bundled.enabled=true,tls.issuerRef.name=ca")),
    ] {
        let render = |more: &[&str]| {
            let args = [&["--set", values.as_str()][..], more].concat();
            documents(&rendered("demo", chart, &args).expect("rendered"))
        };
        let (with, without) = (render(&[&labels, &annotations]), render(&[]));
        assert_eq!(with.len(), without.len());
        for (with, without) in with.into_iter().zip(without) {
            differs_by_the_common_metadata(with, without);
        }
    }
}
