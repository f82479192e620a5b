//! The charts, tested with helm: what they render, what they refuse, and what a real API server says to it.
//!
//! A case has three files in `snapshots/`: NAME.values.yaml, what it renders in NAME.yaml, and the notes of an installation in
//! NAME.notes. The first word of NAME is the chart. `UPDATE_DOCS=1 cargo kube -- snapshots` writes the last two.

use std::{
    fs,
    path::{Path, PathBuf},
};

use k8s_openapi::{
    api::{
        apps::v1::{Deployment, StatefulSet},
        authorization::v1::SubjectAccessReview,
        core::v1::{Namespace, Pod},
    },
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
};
use kube::{
    Api,
    api::{ListParams, Patch, PatchParams, PostParams},
};
use serde_json::{Value, json};

use crate::{
    apiserver::{Kubernetes, NAMESPACE},
    harness::{Etcd, Process, eventually, free_port, http_get},
    helm::{CLUSTER, OPERATOR, Said, documents, helm, rendered},
};

/// Values of a chart, and the snapshots of what they render.
struct Case {
    name: String,
    values: PathBuf,
}

impl Case {
    fn all() -> Vec<Self> {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/kube/snapshots");
        let mut all = Vec::new();
        for entry in fs::read_dir(directory).expect("snapshots") {
            let values = entry.expect("an entry").path();
            let file = values.file_name().expect("a name").to_string_lossy().into_owned();
            if let Some(name) = file.strip_suffix(".values.yaml") {
                all.push(Self { name: name.to_owned(), values });
            }
        }
        all.sort_by(|one, two| one.name.cmp(&two.name));
        assert!(all.len() > 5, "the cases are there");
        all
    }

    fn named(name: &str) -> Self {
        Self::all().into_iter().find(|case| case.name == name).expect("a case")
    }

    /// The chart and the name that a release of it has.
    fn chart(&self) -> (&'static str, &'static str) {
        match self.name.split_once('-').expect("CHART-CASE").0 {
            "cluster" => (CLUSTER, "demo"),
            "operator" => (OPERATOR, "geminga-operator"),
            other => panic!("{}: there is no chart {other}", self.name),
        }
    }

    fn values(&self) -> &str {
        self.values.to_str().expect("a path")
    }

    fn rendered(&self) -> String {
        let (chart, release) = self.chart();
        rendered(release, chart, &["--values", self.values()]).expect(&self.name)
    }

    fn notes(&self) -> String {
        let (chart, release) = self.chart();
        let args = ["install", release, chart, "--dry-run=client", "--values", self.values()];
        let said = helm(None, &args).expect(&self.name);
        said.stdout.split_once("\nNOTES:\n").expect("notes").1.to_owned()
    }

    /// Compares a snapshot with what is rendered.
    fn compare(&self, extension: &str, found: &str) {
        let file = self.values.with_file_name(format!("{}.{extension}", self.name));
        if std::env::var_os("UPDATE_DOCS").is_some() {
            fs::write(&file, found).expect("written");
        }
        let expected = fs::read_to_string(&file).unwrap_or_default();
        let (found, expected) = (without_empty_lines(found), without_empty_lines(&expected));
        let differs = |(one, two): &(&str, &str)| one != two;
        let first = found.lines().zip(expected.lines()).find(differs);
        assert!(
            found == expected,
            "{}.{extension} differs, first in {first:?} (now, then): UPDATE_DOCS=1 cargo kube -- snapshots",
            self.name
        );
    }
}

/// Versions of Helm differ in the empty lines that they keep between documents.
fn without_empty_lines(text: &str) -> String {
    text.lines().filter(|line| !line.is_empty()).collect::<Vec<_>>().join("\n")
}

#[test]
fn rendered_charts_match_the_snapshots() {
    for case in Case::all() {
        case.compare("yaml", &case.rendered());
        case.compare("notes", &case.notes());
    }
}

#[test]
fn helm_lint_finds_nothing_in_any_case() {
    for case in Case::all() {
        let (chart, _) = case.chart();
        let args = ["lint", "--strict", "--quiet", chart, "--values", case.values()];
        helm(None, &args).unwrap_or_else(|error| panic!("{}: {error}", case.name));
    }
    let defaults = ["lint", "--strict", CLUSTER, OPERATOR];
    let said = helm(None, &defaults).expect("the defaults are sound");
    assert!(said.stdout.contains("2 chart(s) linted, 0 chart(s) failed"), "{said:?}");
}

const FRONT: &str = "kafka.enabled=true,kafka.addressing=front";
const LISTENER: &str = "listeners.kafka.enabled=true";

/// Values that are refused, and words of the refusal.
const REFUSED: &[(&str, &[&str], &str)] = &[
    // Refusals that a schema cannot express say what to do.
    (CLUSTER, &["etcd.bundled.enabled=false"], "--set etcd.bundled.enabled=true"),
    (CLUSTER, &["etcd.endpoints={http://e:2379}"], "both set: keep one"),
    (CLUSTER, &["preset=production"], "installs an etcd of three members"),
    (CLUSTER, &["etcd.bundled.enabled=false,preset=production,etcd.tlsSecret=a"], "its own certif"),
    (CLUSTER, &["zones={a,b}"], "three or more"),
    (CLUSTER, &["zones={a,b,a}"], "/zones"),
    (CLUSTER, &["zonePool.replicas=2"], "zones is empty"),
    (CLUSTER, &["zones={a,b,c}", "zonePool.replica=2"], "'replica' not allowed"),
    (CLUSTER, &["zones={a,b,c}", "pools.zone-a.replicas=2"], "remove it from pools"),
    (CLUSTER, &["etcd.tlsSecret=tls"], "has no users"),
    (CLUSTER, &["tls.issuerRef.name=ca"], "but TLS is off"),
    (CLUSTER, &["auth.admins={user:a}"], "but no mode"),
    (CLUSTER, &["secure=true", "tls.brokerSecret=a"], "set both, or neither"),
    (CLUSTER, &["secure=true", "tls.hosts={a.example:8650}"], "/tls/hosts/0"),
    (CLUSTER, &["secure=true", "auth.mode=false"], "/auth/mode"),
    (CLUSTER, &["secure=true", "auth.weights.acme=17"], "/auth/weights/acme"),
    (OPERATOR, &["connectionAccounts={demo}"], "own account go to no server"),
    (CLUSTER, &["pools.a-name-of-21-letters-x.replicas=1"], "does not match pattern"),
    (CLUSTER, &["kafka.enabled=true", "kafka.addressing=proxy"], "--set kafka.addressing=owners"),
    (CLUSTER, &["kafka.enabled=true", "kafka.advertise=a:9092"], "--set kafka.addressing=front"),
    (CLUSTER, &[FRONT, "kafka.advertise=kafka.example"], "--set kafka.advertise=HOST:PORT"),
    (CLUSTER, &[FRONT, "kafka.advertise=SSL://a:9092"], "--set kafka.advertise=HOST:PORT"),
    (CLUSTER, &[FRONT, "kafka.advertise=a:65536"], "--set kafka.advertise=HOST:PORT"),
    (CLUSTER, &[FRONT, "kafka.namespace=messaging"], "--set kafka.namespace=TENANT/NAMESPACE"),
    (
        CLUSTER,
        &[LISTENER, "listeners.kafka.advertise=a:1"],
        "--set listeners.kafka.addressing=front",
    ),
    (CLUSTER, &[LISTENER, "listeners.kafka.port=8650"], "--set listeners.kafka.port=9092"),
    (CLUSTER, &[LISTENER, "kafka.enabled=false"], "kafka.enabled and listeners.kafka.enabled"),
    (CLUSTER, &[FRONT, "listeners.kafka.addressing=owners"], "two spellings"),
    (CLUSTER, &["service.type=NodePort,listeners.grpc.service.type=ClusterIP"], "two spellings"),
    // Typing errors at every depth.
    (CLUSTER, &["listeners.kafak.enabled=true"], "'kafak' not allowed"),
    (CLUSTER, &["listeners.grpc.port=9000"], "'port' not allowed"),
    (CLUSTER, &["kafka.enable=true"], "'enable' not allowed"),
    (CLUSTER, &["preset=prod"], "'dev', 'production'"),
    (CLUSTER, &["brokres.replicas=3"], "'brokres' not allowed"),
    (CLUSTER, &["brokers.replica=3"], "'replica' not allowed"),
    (CLUSTER, &["brokers.resources.request.cpu=1"], "'request' not allowed"),
    (CLUSTER, &["pools.main.replica=3"], "'replica' not allowed"),
    (CLUSTER, &["pools.main.cluster=other"], "'cluster' not allowed"),
    (CLUSTER, &["pools.main.storage.class=fast"], "'class' not allowed"),
    (CLUSTER, &["pools.Main.replicas=3"], "Main"),
    (CLUSTER, &["etcd.bundled.size=1Gi"], "'size' not allowed"),
    (CLUSTER, &["policies.retention=1"], "'retention' not allowed"),
    (CLUSTER, &["networkPolicy.clients[0].pods.a=b"], "'pods' not allowed"),
    (CLUSTER, &["podMonitor.on=true"], "'on' not allowed"),
    (OPERATOR, &["replica=3"], "'replica' not allowed"),
    (OPERATOR, &["tolerations[0].effects=NoSchedule"], "'effects' not allowed"),
    (OPERATOR, &["crds.enabled=false"], "'enabled' not allowed"),
    // Values that are impossible.
    (CLUSTER, &["pools=null"], "missing property 'pools'"),
    (CLUSTER, &["pools.main=null"], "at '/pools': minProperties"),
    (CLUSTER, &["etcd.bundled=null"], "missing property 'bundled'"),
    (CLUSTER, &["brokers.replicas=-1"], "/brokers/replicas"),
    (CLUSTER, &["brokers.replicas=three"], "/brokers/replicas"),
    (CLUSTER, &["pools.main.enabled=false"], "every pool is turned off"),
    (CLUSTER, &["pools.main.storage.size=lots"], "/pools/main/storage/size"),
    (CLUSTER, &["ledgers.ackQuorum=1"], "/ledgers/ackQuorum"),
    (CLUSTER, &["service.type=Ingress"], "'LoadBalancer'"),
    (CLUSTER, &["kafka.service.type=Ingress"], "'LoadBalancer'"),
    (CLUSTER, &["tiering.url=http://bucket"], "/tiering/url"),
    (CLUSTER, &["tiering.credentialsSecret=s3"], "'url' required"),
    (CLUSTER, &["policies.ttlMs=-1"], "/policies/ttlMs"),
    (CLUSTER, &["etcd.bundled.enabled=false", "etcd.endpoints={etcd:2379}"], "/etcd/endpoints/0"),
    (CLUSTER, &["image.pullPolicy=Sometimes"], "'IfNotPresent'"),
    (CLUSTER, &["image.repository=geminga:1"], "/image/repository"),
    (OPERATOR, &["replicas=9"], "/replicas"),
    (OPERATOR, &["watchNamespace=Team"], "/watchNamespace"),
];

#[test]
fn invalid_values_are_refused_with_a_helpful_message() {
    for (chart, values, words) in REFUSED {
        let mut args = Vec::new();
        if *chart == CLUSTER {
            args.extend(["--set", "etcd.bundled.enabled=true"]);
        }
        args.extend(values.iter().flat_map(|value| ["--set", *value]));
        let error = rendered("demo", chart, &args).expect_err(&format!("{values:?}"));
        assert!(error.contains(words), "{values:?}: {error}");
    }
    // Names of pods and Services are made from that of the release, so its length is limited.
    let etcd = ["--set", "etcd.bundled.enabled=true"];
    for (release, words) in [
        ("a".repeat(41), "1 to 40 characters"),
        ("1demo".into(), "begins with a letter"),
        ("de.mo".into(), "a-z, 0-9 and -"),
        ("a".repeat(36), "a shorter release name"), // its pool has 41
    ] {
        let error = rendered(&release, CLUSTER, &etcd).expect_err(&release);
        assert!(error.contains(words) && error.contains("fullnameOverride"), "{error}");
        let shorter = [&etcd[..], &["--set", "fullnameOverride=demo"]].concat();
        rendered(&release, CLUSTER, &shorter).expect("that is the way out");
    }
}

/// An argument of the bundled etcd, with ports and a directory of the test.
fn own(argument: &str, directory: &Path, ports: &[(&str, u16)]) -> String {
    let mut own = argument.replace("=/data/", &format!("={}/", directory.display()));
    for (address, port) in ports {
        own = own.replace(address, &format!("127.0.0.1:{port}"));
    }
    own
}

#[tokio::test(flavor = "multi_thread")]
async fn the_bundled_etcd_takes_its_arguments_and_answers_its_probes() {
    let all = documents(&Case::named("cluster-dev").rendered());
    let set = all.iter().find(|object| object["kind"] == "StatefulSet").expect("an etcd");
    let container = &set["spec"]["template"]["spec"]["containers"][0];
    let directory = tempfile::tempdir().expect("a temporary directory");
    let health = free_port();
    let ports =
        [("0.0.0.0:2379", free_port()), ("127.0.0.1:2380", free_port()), ("0.0.0.0:2381", health)];
    let arguments = container["args"].as_array().expect("arguments").iter();
    // The variable is empty unless the operator has set its annotation.
    let arguments = arguments.map(|one| one.as_str().expect("text").replace("$(ALSO_LISTEN)", ""));
    let arguments = arguments.map(|argument| own(&argument, directory.path(), &ports));
    let mut command = std::process::Command::new(Etcd::binary());
    command.args(arguments);
    let _etcd = Process::start("bundled", command, directory.path());
    for probe in ["startupProbe", "readinessProbe", "livenessProbe"] {
        let path = container[probe]["httpGet"]["path"].as_str().expect("a path");
        eventually(&format!("{probe} is answered"), async || {
            let answer = http_get(&format!("127.0.0.1:{health}"), path).await?;
            (answer.trim() == "ok").then_some(())
        })
        .await;
    }
}

/// Helm with the rights of an administrator.
struct Admin<'a>(&'a Kubernetes);

impl Admin<'_> {
    /// Runs helm; the API server must have no warnings, for instance about a template from which no pod can be made.
    fn helm(&self, args: &[&str]) -> Result<Said, String> {
        let said = helm(Some(&self.0.kubeconfig()), args)?;
        assert!(!said.stderr.to_lowercase().contains("warn"), "{args:?}: {}", said.stderr);
        Ok(said)
    }
}

/// Lets the namespace accept only pods of the Pod Security level "restricted", and warn about other templates.
pub(crate) async fn restrict(kubernetes: &Kubernetes) {
    let level = |mode: &str| format!("pod-security.kubernetes.io/{mode}");
    let patch = json!({"metadata": {"labels": {level("enforce"): "restricted", level("warn"): "restricted"}}});
    let namespaces: Api<Namespace> = Api::all(kubernetes.client.clone());
    let patch = Patch::Merge(&patch);
    namespaces.patch(NAMESPACE, &PatchParams::default(), &patch).await.expect("labelled");
}

/// Whether the namespace accepts this pod; a dry run.
pub(crate) async fn admitted(kubernetes: &Kubernetes, mut pod: Value) -> Result<(), String> {
    pod["apiVersion"] = json!("v1");
    pod["kind"] = json!("Pod");
    pod["metadata"]["name"] = json!("a-pod");
    // As the admission plugin does that is off here.
    let spec = pod["spec"].as_object_mut().expect("a spec");
    spec.entry("serviceAccountName").or_insert(json!("default"));
    let pod: Pod = serde_json::from_value(pod).expect("a pod");
    let dry = PostParams { dry_run: true, ..PostParams::default() };
    let api: Api<Pod> = kubernetes.api();
    api.create(&dry, &pod).await.map(drop).map_err(|error| error.to_string())
}

/// Defines a kind of another project, with any fields.
pub(crate) async fn define(kubernetes: &Kubernetes, group: &str, kind: &str) {
    let plural = format!("{}s", kind.to_lowercase());
    let name = format!("{plural}.{group}");
    let crds: Api<CustomResourceDefinition> = Api::all(kubernetes.client.clone());
    let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let crd = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": name},
        "spec": {
            "group": group, "scope": "Namespaced",
            "names": {"kind": kind, "plural": plural},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}],
        },
    });
    let params = PatchParams::apply("test");
    crds.patch(&name, &params, &Patch::Apply(&crd)).await.expect("defined");
    kubernetes.serves(&[&name]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_comes_up_in_a_restricted_namespace_is_upgraded_and_leaves_what_is_not_its_own() {
    let kubernetes = Kubernetes::bare().await;
    let admin = Admin(&kubernetes);
    restrict(&kubernetes).await;
    let kinds: Vec<String> = geminga_operator::crd::definitions()
        .into_iter()
        .map(|crd| crd.metadata.name.expect("a name"))
        .collect();
    let kinds: Vec<&str> = kinds.iter().map(String::as_str).collect();

    // The operator defines the kinds, with the permissions of its chart.
    admin.helm(&["install", "geminga-operator", OPERATOR]).expect("installed");
    kubernetes.serves(&kinds).await;
    kubernetes.log_in_operator().await;
    let mut operator = kubernetes.operator("operator-0", free_port());
    let bundled = "etcd.bundled.enabled=true";
    admin.helm(&["install", "demo", CLUSTER, "--set", bundled]).expect("installed");
    let deployments: Api<Deployment> = kubernetes.api();
    let sets: Api<StatefulSet> = kubernetes.api();
    let brokers = eventually("brokers are made", async || {
        deployments.get_opt("demo-broker").await.expect("it answers")
    })
    .await;
    let bookies = eventually("bookies are made", async || {
        sets.get_opt("demo-main-bookie").await.expect("it answers")
    })
    .await;
    let env = json!(brokers)["spec"]["template"]["spec"]["containers"][0]["env"].to_string();
    assert!(env.contains("http://demo-etcd.messaging.svc:2379"), "{env}");

    // Every pod that will be created is accepted.
    let hooks = documents(&admin.helm(&["get", "hooks", "demo"]).expect("hooks").stdout);
    assert_eq!(hooks.len(), 1);
    let template = |object: Value| {
        let mut pod = object["spec"]["template"].clone();
        if object["spec"]["volumeClaimTemplates"].is_array() {
            let mut volumes = pod["spec"]["volumes"].as_array().cloned().unwrap_or_default();
            volumes.push(json!({"name": "data", "persistentVolumeClaim": {"claimName": "data"}}));
            pod["spec"]["volumes"] = json!(volumes);
        }
        pod
    };
    let pods = [
        ("operator", template(json!(deployments.get("geminga-operator").await.expect("there")))),
        ("etcd", template(json!(sets.get("demo-etcd").await.expect("there")))),
        ("broker", template(json!(brokers))),
        ("bookie", template(json!(bookies))),
        ("check", hooks[0].clone()),
    ];
    for (name, pod) in &pods {
        admitted(&kubernetes, pod.clone()).await.unwrap_or_else(|error| panic!("{name}: {error}"));
        let mut careless = pod.clone();
        careless["spec"].as_object_mut().expect("a spec").remove("securityContext");
        let refusal = admitted(&kubernetes, careless).await.expect_err("not without its rules");
        assert!(refusal.contains("violates PodSecurity"), "{name}: {refusal}");
    }

    // An upgrade changes only what its values change.
    let upgrade = ["upgrade", "demo", CLUSTER, "--set", bundled, "--set", "image.tag=next"];
    admin.helm(&upgrade).expect("upgraded");
    let demo = kubernetes.get("GemingaCluster", "demo").await.expect("there");
    assert_eq!(demo["spec"]["image"], "geminga:next");
    admin.helm(&["upgrade", "geminga-operator", OPERATOR]).expect("upgraded");

    // Definitions and objects stay when the operator is uninstalled; a new operator works on with them.
    let topic = json!({"clusterRef": {"name": "demo"}, "segments": 2});
    kubernetes.apply("Topic", "orders", topic).await.expect("sound");
    operator.terminate().await;
    admin.helm(&["uninstall", "geminga-operator"]).expect("uninstalled");
    assert!(deployments.get_opt("geminga-operator").await.expect("it answers").is_none());
    assert!(kubernetes.get("Topic", "orders").await.is_some());
    assert!(kubernetes.get("GemingaCluster", "demo").await.is_some());
    admin.helm(&["install", "geminga-operator", OPERATOR]).expect("installed again");
    admin.helm(&["uninstall", "geminga-operator"]).expect("uninstalled");
    // A release of another name does not take over the definitions.
    let other = ["install", "other", OPERATOR];
    let refusal = admin.helm(&other).expect_err("the definitions belong to another release");
    assert!(refusal.contains("geminga-operator"), "{refusal}");
    for way in ["--take-ownership", "--set=crds.install=false"] {
        admin.helm(&[&other[..], &[way]].concat()).unwrap_or_else(|error| panic!("{way}: {error}"));
        admin.helm(&["uninstall", "other"]).expect("uninstalled");
    }

    // The release's objects are deleted with it, all others stay.
    admin.helm(&["uninstall", "demo"]).expect("uninstalled");
    assert!(kubernetes.get("GemingaCluster", "demo").await.is_none());
    assert!(kubernetes.get("BookiePool", "demo-main").await.is_none());
    assert!(sets.get_opt("demo-etcd").await.expect("it answers").is_none());
    assert!(kubernetes.get("Topic", "orders").await.is_some());
    admin.helm(&["install", "demo", CLUSTER, "--set", bundled]).expect("installed again");
    admin.helm(&["uninstall", "demo"]).expect("uninstalled");

    every_case_is_accepted(&kubernetes).await;
    the_rights_are_in_the_watched_namespace_only(&kubernetes).await;
}

/// The API server accepts what each case renders, once the kinds are defined.
async fn every_case_is_accepted(kubernetes: &Kubernetes) {
    let admin = Admin(kubernetes);
    define(kubernetes, "monitoring.coreos.com", "PodMonitor").await;
    define(kubernetes, "cert-manager.io", "Certificate").await;
    let namespaces: Api<Namespace> = Api::all(kubernetes.client.clone());
    let team = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "team-a"}});
    namespaces
        .patch("team-a", &PatchParams::apply("test"), &Patch::Apply(&team))
        .await
        .expect("made");
    for (number, case) in Case::all().iter().enumerate() {
        let release = format!("case-{number}");
        let mut args = vec!["install", &release, case.chart().0, "--values", case.values()];
        // Some cases are values of earlier releases, which a new cluster may not have without this one.
        args.extend(
            (case.chart().0 == CLUSTER).then_some("--set=exposeWithoutAuthentication=true"),
        );
        admin.helm(&args).unwrap_or_else(|error| panic!("{}: {error}", case.name));
        if case.name == "operator-elsewhere" {
            continue; // checked below
        }
        admin.helm(&["uninstall", &release]).expect("uninstalled");
    }
    // No case of the snapshots: they would repeat every rule and every panel.
    define(kubernetes, "monitoring.coreos.com", "PrometheusRule").await;
    let watched =
        "--set=etcd.bundled.enabled=true,prometheusRule.enabled=true,dashboards.enabled=true";
    admin.helm(&["install", "watched", CLUSTER, watched]).expect("installed");
    admin.helm(&["uninstall", "watched"]).expect("uninstalled");
    let scaled = "--set=etcd.bundled.enabled=true,brokerAutoscaler.enabled=true";
    admin.helm(&["install", "scaled", CLUSTER, scaled]).expect("installed");
    admin.helm(&["uninstall", "scaled"]).expect("uninstalled");
    let left =
        kubernetes.ours("GemingaCluster").list(&ListParams::default()).await.expect("listed");
    assert_eq!(left.items.len(), 0, "{left:?}");
}

async fn the_rights_are_in_the_watched_namespace_only(kubernetes: &Kubernetes) {
    let number = Case::all().iter().position(|case| case.name == "operator-elsewhere");
    let account = format!("system:serviceaccount:{NAMESPACE}:case-{}", number.expect("a case"));
    let reviews: Api<SubjectAccessReview> = Api::all(kubernetes.client.clone());
    let may = async |namespace: &str, verb: &str, group: &str, resource: &str| {
        let attributes =
            json!({"namespace": namespace, "verb": verb, "group": group, "resource": resource});
        let review = json!({"spec": {"user": account, "resourceAttributes": attributes}});
        let review = serde_json::from_value(review).expect("a review");
        let done = reviews.create(&PostParams::default(), &review).await.expect("reviewed");
        done.status.expect("a status").allowed
    };
    for (verb, group, resource) in [
        ("list", "geminga.io", "topics"),
        ("delete", "", "pods"),
        ("create", "coordination.k8s.io", "leases"),
    ] {
        assert!(may("team-a", verb, group, resource).await, "{verb} {resource}");
        assert!(!may(NAMESPACE, verb, group, resource).await, "{verb} {resource} elsewhere");
    }
    for verb in ["list", "watch", "patch", "delete"] {
        assert!(!may("team-a", verb, "", "secrets").await, "{verb}");
    }
    assert!(may("team-a", "get", "", "secrets").await);
    assert!(!may(NAMESPACE, "get", "", "secrets").await);
    assert!(!may("team-a", "update", "geminga.io", "topics").await, "specs are never written");
}
