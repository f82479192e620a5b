//! The health that Helm, Flux and Argo CD see, and numbers of pods that a sync must keep. Helm and Flux both judge by kstatus.

use std::{collections::BTreeMap, fs, process::Command};

use geminga_operator::crd::definitions;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};

use crate::{
    apiserver::Kubernetes,
    harness::{Standalone, free_port, tool},
    helm::{CLUSTER, documents, helm, rendered},
};

const ETCD: &str = "--set=etcd.endpoints={http://127.0.0.1:1}";

/// A JSON value as a Lua expression.
fn lua(value: &Value) -> String {
    let table = |items: Vec<String>| format!("{{{}}}", items.join(","));
    match value {
        Value::Null => "nil".to_owned(),
        Value::Array(items) => table(items.iter().map(lua).collect()),
        Value::Object(fields) => {
            table(fields.iter().map(|(key, value)| format!("[{key:?}]={}", lua(value))).collect())
        }
        plain => plain.to_string(),
    }
}

/// The verdict of the shipped check for the object's kind. Argo CD runs it without Lua's string and math libraries.
fn argo_health(object: &Value) -> String {
    let patch = include_str!("../../charts/geminga-operator/gitops/argocd-cm.yaml");
    let patch: BTreeMap<String, BTreeMap<String, String>> =
        serde_saphyr::from_str(patch).expect("YAML");
    let kind = object["kind"].as_str().expect("a kind");
    let check = &patch["data"][&format!("resource.customizations.health.geminga.io_{kind}")];
    let program = format!(
        "string, math = nil, nil\nobj = {}\nlocal function check()\n{check}\nend\nio.write(check().status)",
        lua(object)
    );
    let output = Command::new(tool("lua")).args(["-e", &program]).output().expect("Lua runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// A valid spec of a kind. Objects on the server belong to the connection `out`.
fn spec_of(kind: &str, server: &str) -> Value {
    let mut spec = match kind {
        "GemingaCluster" => {
            return json!({"image": "geminga:1", "etcd": {"endpoints": ["http://127.0.0.1:1"]}});
        }
        "BookiePool" => return json!({"cluster": "out", "storage": {"size": "1Gi"}}),
        "GemingaConnection" => return json!({"servers": [server]}),
        "GemingaAccess" => {
            let grants = json!([{"role": "view", "scope": "public"}]);
            return json!({"clusterRef": {"name": "out", "namespace": "out"}, "grants": grants});
        }
        "TopicNamespace" => json!({"tenant": "public"}),
        "Subscription" => json!({"topic": "public/default/out"}),
        "Schema" => json!({"text": "\"string\""}),
        "Grant" => json!({"principal": "user:a", "role": "view", "scope": "/"}),
        "Mirror" => json!({"kafka": {"bootstrapServers": ["127.0.0.1:1"]}}),
        "Principal" => json!({"name": "user:a"}),
        "AmqpExchange" => json!({"type": "topic"}),
        "AmqpBinding" => json!({"source": "out", "destination": "out"}),
        "AmqpPolicy" => json!({"pattern": "a", "definition": {"max-length": 1}}),
        _ => json!({}),
    };
    spec["clusterRef"] = json!({"kind": "GemingaConnection", "name": "out"});
    spec
}

/// Installs a chart of one object, and waits as `helm --wait` does.
fn helm_waits(
    kubernetes: &Kubernetes,
    kind: &str,
    spec: &Value,
    timeout: &str,
) -> Result<(), String> {
    let chart = kubernetes.directory().join(kind);
    fs::create_dir_all(chart.join("templates")).expect("made");
    fs::write(chart.join("Chart.yaml"), "apiVersion: v2\nname: one\nversion: 1.0.0\n")
        .expect("written");
    let object = json!({"apiVersion": "geminga.io/v1alpha1", "kind": kind, "metadata": {"name": "out"}, "spec": spec});
    fs::write(chart.join("templates/one.yaml"), format!("{object:#}")).expect("written");
    let (release, chart) = (kind.to_lowercase(), chart.to_str().expect("a path"));
    let args = ["upgrade", "--install", &release, chart, "--wait", "--timeout", timeout];
    helm(Some(&kubernetes.kubeconfig()), &args).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn no_kind_is_healthy_before_the_operator_has_seen_it() {
    let kubernetes = Kubernetes::start().await;
    for crd in definitions() {
        let kind = crd.spec.names.kind;
        let spec = spec_of(&kind, "http://127.0.0.1:1");
        let object = kubernetes.apply(&kind, "new", spec).await.expect(&kind);
        assert_eq!(object["status"]["observedGeneration"], -1, "{kind}");
        assert_eq!(argo_health(&object), "Progressing", "{kind}");
    }
    let install = ["install", "demo", CLUSTER, ETCD, "--wait", "--timeout=3s"];
    let refusal = helm(Some(&kubernetes.kubeconfig()), &install).expect_err("nothing runs");
    assert!(refusal.contains("deadline exceeded"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn helm_and_argo_cd_follow_the_conditions_that_the_operator_writes() {
    let kubernetes = Kubernetes::start().await;
    let standalone = Standalone::start(&[]).await;
    let server = format!("http://{}", standalone.address);
    let mut operator = kubernetes.operator("operator-0", free_port());
    for kind in ["GemingaConnection", "Tenant", "Topic", "Schema"] {
        helm_waits(&kubernetes, kind, &spec_of(kind, &server), "60s").expect(kind);
        let object = kubernetes.get(kind, "out").await.expect("installed");
        assert_eq!(argo_health(&object), "Healthy", "Helm has waited for {object}");
    }
    let topic = spec_of("Topic", &server);
    let with = |field: &str, value: Value| {
        let mut spec = topic.clone();
        spec[field] = value;
        spec
    };
    let mut conflicting = with("name", json!("out"));
    conflicting["partitioner"] = json!("Kafka");
    let (none, paused) = (json!({}), json!({"geminga.io/paused": "true"}));
    let orphan = with("namespace", json!("nobody/nothing"));
    for (name, spec, annotations, ready, reason, health) in [
        ("conflicting", conflicting, &none, "False", "Conflict", "Degraded"),
        ("orphan", orphan, &none, "False", "ParentNotFound", "Progressing"),
        ("paused", topic.clone(), &paused, "Unknown", "Paused", "Suspended"),
    ] {
        kubernetes.apply_with("Topic", name, spec, annotations.clone()).await.expect("sound");
        assert_eq!(argo_health(&kubernetes.settles("Topic", name, ready, reason).await), health);
    }

    // A status about the spec before is no success.
    operator.terminate().await;
    let changed = with("policies", json!({"ttlMs": 1_000}));
    helm_waits(&kubernetes, "Topic", &changed, "3s").expect_err("nobody applies it");
    let stale = kubernetes.get("Topic", "out").await.expect("upgraded");
    assert_eq!(argo_health(&stale), "Progressing");

    // A rolling update serves, and is not finished.
    let mut rolling = kubernetes.get("Tenant", "out").await.expect("installed");
    let conditions = rolling["status"]["conditions"].as_array_mut().expect("conditions");
    let reconciling = conditions.iter_mut().find(|one| one["type"] == "Reconciling");
    reconciling.expect("one of them")["status"] = json!("True");
    assert_eq!(argo_health(&rolling), "Progressing");
}

/// The numbers of brokers and of bookies.
async fn numbers(kubernetes: &Kubernetes) -> Value {
    let cluster = kubernetes.get("GemingaCluster", "demo").await.expect("installed");
    let pool = kubernetes.get("BookiePool", "demo-main").await.expect("installed");
    json!([cluster["spec"]["brokers"]["replicas"], pool["spec"]["replicas"]])
}

async fn scale_both_to_five(kubernetes: &Kubernetes) {
    let params = PatchParams { field_manager: Some("kubectl".into()), ..PatchParams::default() };
    let scale = json!({"spec": {"replicas": 5}});
    for (kind, name) in [("GemingaCluster", "demo"), ("BookiePool", "demo-main")] {
        let objects = kubernetes.ours(kind);
        objects.patch_scale(name, &params, &Patch::Merge(&scale)).await.expect("scaled");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sync_that_cannot_see_the_cluster_keeps_a_scaled_number() {
    let kubernetes = Kubernetes::start().await;
    // As Argo CD does, this renders the chart and overrides other writers.
    let sync = async || {
        for object in documents(&rendered("demo", CLUSTER, &[ETCD]).expect("rendered")) {
            let (kind, name) = (object["kind"].as_str(), object["metadata"]["name"].as_str());
            if let (Some(kind @ ("GemingaCluster" | "BookiePool")), Some(name)) = (kind, name) {
                kubernetes.apply(kind, name, object["spec"].clone()).await.expect(kind);
            }
        }
    };
    sync().await;
    assert_eq!(numbers(&kubernetes).await, json!([1, 3]));
    scale_both_to_five(&kubernetes).await;
    sync().await;
    assert_eq!(numbers(&kubernetes).await, json!([5, 5]));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_keeps_a_scaled_number_unless_the_values_set_one() {
    let kubernetes = Kubernetes::start().await;
    let sync = |more: &[&str]| {
        let args = [&["upgrade", "--install", "demo", CLUSTER, ETCD], more].concat();
        helm(Some(&kubernetes.kubeconfig()), &args).map(drop)
    };
    sync(&["--set=brokers.replicas=2,pools.main.replicas=4"]).expect("installed");
    sync(&["--set=brokers.replicas=external,pools.main.replicas=null"]).expect("upgraded");
    assert_eq!(
        numbers(&kubernetes).await,
        json!([2, 4]),
        "handing a number over does not reset it"
    );
    sync(&[]).expect("upgraded");
    assert_eq!(
        numbers(&kubernetes).await,
        json!([1, 3]),
        "the preset applies until somebody scales"
    );

    scale_both_to_five(&kubernetes).await;
    sync(&["--set=preset=production"]).expect("upgraded");
    assert_eq!(numbers(&kubernetes).await, json!([5, 5]), "the field had no manager");

    // Released charts always set the numbers.
    sync(&["--set=preset=production,brokers.replicas=3,pools.main.replicas=3"]).expect("upgraded");
    scale_both_to_five(&kubernetes).await;
    let production = |more: &[&str]| sync(&[&["--set=preset=production"], more].concat());
    // Flux forces conflicts.
    for more in [&[][..], &["--force-conflicts"]] {
        production(more).expect("upgraded");
        assert_eq!(numbers(&kubernetes).await, json!([5, 5]));
    }
    let refusal = production(&["--set=pools.main.replicas=6"]).expect_err("somebody else's field");
    assert!(refusal.contains(".spec.replicas"), "{refusal}");
    production(&["--set=pools.main.replicas=6", "--force-conflicts"]).expect("upgraded");
    assert_eq!(numbers(&kubernetes).await, json!([5, 6]));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_pinned_by_its_digest_alone_keeps_its_tag_and_its_defaults() {
    let kubernetes = Kubernetes::start().await;
    let run = |args: &[&str]| helm(Some(&kubernetes.kubeconfig()), args).expect("helm succeeds");
    let sync = |tag: &str, digit: &str| {
        let digest = digit.repeat(64);
        let image = format!("--set=image.tag={tag},image.digest=sha256:{digest}");
        run(&[
            "upgrade",
            "--install",
            "demo",
            CLUSTER,
            ETCD,
            "--set=listeners.amqp.enabled=true",
            &image,
        ]);
        let all = documents(&run(&["get", "manifest", "demo"]).stdout);
        all.iter().find(|one| one["kind"] == "GemingaCluster").expect("a cluster")["spec"].clone()
    };
    let installed = sync("0.3.0", "a");
    assert_eq!(sync("", "a"), installed);
    assert_eq!(sync("", "b")["listeners"]["amqp"]["management"], true);
}

#[test]
fn the_autoscaler_scales_the_cluster_and_refuses_a_fixed_number_of_brokers() {
    let scaler = |values: &str| {
        let values = format!("--set=brokerAutoscaler.{values}");
        let all = documents(&rendered("demo", CLUSTER, &[ETCD, values.as_str()])?);
        Ok::<_, String>(all.into_iter().find(|one| one["kind"] == "HorizontalPodAutoscaler"))
    };
    assert_eq!(scaler("maxReplicas=20"), Ok(None));
    let found = scaler("enabled=true,brokerAutoscaler.maxReplicas=20,brokers.replicas=external");
    let found = found.expect("rendered").expect("an autoscaler");
    let spec = &found["spec"];
    let target =
        json!({"apiVersion": "geminga.io/v1alpha1", "kind": "GemingaCluster", "name": "demo"});
    assert_eq!(spec["scaleTargetRef"], target);
    assert_eq!(json!([spec["minReplicas"], spec["maxReplicas"]]), json!([3, 20]));
    let one_in_ten_minutes = json!([{"type": "Pods", "value": 1, "periodSeconds": 600}]);
    assert_eq!(spec["behavior"]["scaleDown"]["policies"], one_in_ten_minutes);
    for (values, step) in [
        ("enabled=true,brokers.replicas=3", "brokers.replicas=external"),
        ("enabled=true,brokerAutoscaler.minReplicas=11", "raise maxReplicas"),
    ] {
        let refusal = scaler(values).expect_err(values);
        assert!(refusal.contains(step), "{refusal}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn helm_and_argo_cd_do_not_wait_for_a_stopped_cluster() {
    let kubernetes = Kubernetes::start().await;
    let _operator = kubernetes.operator("operator-0", free_port());
    let install =
        ["install", "demo", CLUSTER, ETCD, "--set=stopped=true", "--wait", "--timeout=60s"];
    helm(Some(&kubernetes.kubeconfig()), &install).expect("the wait ends");
    for (kind, name) in [("GemingaCluster", "demo"), ("BookiePool", "demo-main")] {
        let object = kubernetes.get(kind, name).await.expect("installed");
        let conditions = object["status"]["conditions"].as_array().expect("conditions");
        let is_stopped = |it: &Value| it["reason"] == "Stopped" && it["status"] == "False";
        assert!(conditions.len() == 2 && conditions.iter().all(is_stopped), "{object}");
        assert_eq!(argo_health(&object), "Healthy", "{kind}");
    }
}
