//! The story of a development release.

use std::{
    collections::BTreeMap,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use serde_json::Value;

use crate::{
    harness::{Load, tool},
    kubernetes::{Kubernetes, NODES, executable, run, until},
    release::{
        BOOKIES, BROKERS, CHART, CLUSTER, MEMBERS, NAMESPACE, NEXT_IMAGE, OPERATOR, claims,
        commands, load_images, pool, settled, shell, unsettled, upgrade,
    },
    steps::{self, Step},
};

/// The image of the S3 server.
const S3_IMAGE: &str = "localhost/versitygw:test";

#[tokio::test(flavor = "multi_thread")]
async fn a_release_lives_through_everything_and_loses_nothing() {
    if steps::selected().is_some() {
        return; // it would end the cluster that those steps run on
    }
    let s3 = Path::new(tool("versitygw"));
    let Some(kubernetes) = Kubernetes::enter() else { return };
    let folder = tempfile::tempdir().expect("a folder");
    let step = Step::begin("images are brought to the nodes");
    load_images(&kubernetes);
    kubernetes.load(NEXT_IMAGE, &executable(folder.path()));
    kubernetes.load(S3_IMAGE, s3);
    step.end("");

    the_installation(&kubernetes).await;
    the_command_line(&kubernetes);
    let servers = servers(&kubernetes);
    let loads = [Load::at(&servers, "one", 1).await, Load::at(&servers, "four", 4).await];
    let story = Story { kubernetes, loads };
    story.processes_die().await;
    story.pods_are_deleted().await;
    story.brokers_scale().await;
    story.a_node_loses_its_power().await;
    story.bookies_scale().await;
    story.the_image_changes().await;
    story.cold_data_goes_to_object_storage().await;
    story.the_end(&servers).await;
}

/// Runs the manual's commands as printed, from nothing to the first message.
async fn the_installation(kubernetes: &Kubernetes) {
    let commands = commands();
    assert_eq!(commands.len(), 4, "four commands: {commands:#?}");
    let step = Step::begin("helm install, twice, to Ready");
    for command in &commands[..2] {
        shell(kubernetes, command);
    }
    settled(kubernetes).await;
    step.end("");
    let step = Step::begin("the first message");
    shell(kubernetes, &commands[2]);
    let consumed = shell(kubernetes, &commands[3]);
    assert!(consumed.contains("hello"), "{consumed}");
    step.end("");
    let step = Step::begin("helm test");
    kubernetes.helm(&["test", CLUSTER, "--namespace", NAMESPACE, "--logs"]);
    step.end("");
}

/// The parts of `geminga kube` that need real pods: forwarded ports, logs, and metrics through the API server.
fn the_command_line(kubernetes: &Kubernetes) {
    let step = Step::begin("geminga kube status, plan, report");
    let kube = |args: &[&str]| {
        let args = [&["kube"], args, &["--namespace", NAMESPACE]].concat();
        run(&mut kubernetes.command("geminga", &args))
    };
    assert!(kube(&["status"]).contains("3 registered, 3 wanted"));
    // The plan is empty: a broker, reached through its pod, says that there is nothing to do.
    let planned = kube(&["plan", "-o", "json"]);
    let planned: Vec<Value> = serde_json::from_str(&planned).expect("a list");
    let idle = planned.iter().filter(|object| object["actions"] == serde_json::json!([])).count();
    assert!(planned.len() == 2 && idle == 2, "cluster and pool have nothing to do: {planned:?}");
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("report.tar.gz").to_string_lossy().into_owned();
    kube(&["report", "--out", &file]);
    let read = |member: &str| run(Command::new("tar").args(["xzOf", &file, "--wildcards", member]));
    assert_eq!(read("*/errors.txt"), "", "everything could be read");
    assert!(read("*/bookie.log").contains("bookie"), "logs are in it");
    assert!(read("*/metrics/demo-broker-*").contains("geminga_broker_segments"));
    step.end("");
}

/// The brokers' Service, at an address that the test can reach.
fn servers(kubernetes: &Kubernetes) -> String {
    let service = kubernetes.object(NAMESPACE, &["service", "demo-broker"]);
    format!("http://{}:8650", service["spec"]["clusterIP"].as_str().expect("an address"))
}

struct Story {
    kubernetes: Kubernetes,
    loads: [Load; 2],
}

impl Story {
    async fn goes_on(&self, when: &str) {
        for load in &self.loads {
            load.goes_on(when).await;
        }
    }

    /// Scales with `kubectl scale` and waits for the end.
    async fn scale(&self, what: &str, replicas: u32) {
        self.kubernetes.kubectl(&[
            "-n",
            NAMESPACE,
            "scale",
            what,
            &format!("--replicas={replicas}"),
        ]);
        settled(&self.kubernetes).await;
    }

    /// The longest time without a receipt, and the messages not acknowledged, of both loads since the last call.
    fn reported(&self) -> String {
        let pause = self.loads.iter().map(Load::longest_pause).max().expect("loads");
        let failed: usize = self.loads.iter().map(Load::failed).sum();
        format!("longest pause {:.1} s, {failed} messages not acknowledged", pause.as_secs_f64())
    }

    async fn processes_die(&self) {
        self.reported();
        let step = Step::begin("kill -9 of a bookie's process, then of the broker's");
        let bookie = &self.kubernetes.pods(NAMESPACE, BOOKIES)[0];
        self.kubernetes.kill_process(NAMESPACE, bookie);
        self.goes_on("a bookie's process was killed").await;
        settled(&self.kubernetes).await;
        let broker = &self.kubernetes.pods(NAMESPACE, BROKERS)[0];
        self.kubernetes.kill_process(NAMESPACE, broker);
        self.goes_on("the broker's process was killed").await;
        settled(&self.kubernetes).await;
        step.end(&self.reported());
    }

    async fn pods_are_deleted(&self) {
        let step = Step::begin("pods of a bookie, the broker and the operator are deleted at once");
        let pods = [BOOKIES, BROKERS, OPERATOR]
            .map(|labels| self.kubernetes.pods(NAMESPACE, labels)[0].clone());
        let [bookie, broker, operator] = &pods;
        self.kubernetes.kubectl(&["-n", NAMESPACE, "delete", "pod", bookie, broker, operator]);
        self.goes_on("pods were deleted").await;
        settled(&self.kubernetes).await;
        step.end(&self.reported());
    }

    async fn brokers_scale(&self) {
        let step = Step::begin("brokers 1 -> 3 -> 1");
        self.scale("gemingacluster/demo", 3).await;
        self.goes_on("three brokers").await;
        self.scale("gemingacluster/demo", 1).await;
        self.goes_on("one broker").await;
        step.end(&self.reported());
        assert_eq!(self.kubernetes.pods(NAMESPACE, BROKERS).len(), 1);
    }

    /// Spares the node through which the test reaches services, and that of the only etcd member.
    async fn a_node_loses_its_power(&self) {
        self.scale("gemingacluster/demo", 2).await;
        let etcd = self.kubernetes.object(NAMESPACE, &["pod", "demo-etcd-0"]);
        let victim = (2..=NODES)
            .rev()
            .find(|n| etcd["spec"]["nodeName"] != format!("node{n}"))
            .expect("three nodes");
        let step = Step::begin("a node loses its power");
        self.kubernetes.lose(victim).await;
        self.goes_on("the node is lost").await;
        step.end(&self.reported());
        let step = Step::begin("and comes back with its disks");
        self.kubernetes.power_on();
        self.kubernetes.kubectl(&[
            "wait",
            "--for=condition=Ready",
            "node",
            "--all",
            "--timeout=120s",
        ]);
        settled(&self.kubernetes).await;
        self.goes_on("the node is back").await;
        step.end(&self.reported());
        self.scale("gemingacluster/demo", 1).await;
    }

    /// Scales to five bookies and back to three. The two that leave are verifiably drained, through a restart of the operator.
    async fn bookies_scale(&self) {
        let step = Step::begin("bookies 3 -> 5");
        self.scale("bookiepool/demo-main", 5).await;
        self.goes_on("five bookies").await;
        step.end(&self.reported());
        // New owners make new ledgers, so that the new bookies hold some that must be moved.
        self.kubernetes.kubectl(&["-n", NAMESPACE, "delete", "pod", "-l", BROKERS, "--wait=false"]);
        self.goes_on("ledgers over five bookies").await;
        self.fill();

        let step = Step::begin("bookies 5 -> 3");
        self.kubernetes.kubectl(&[
            "-n",
            NAMESPACE,
            "scale",
            "bookiepool/demo-main",
            "--replicas=3",
        ]);
        until(async || {
            let drains = pool(&self.kubernetes)["status"]["drains"].clone();
            drains[0]["bookie"]
                .is_string()
                .then_some(())
                .ok_or_else(|| format!("no drain is noted: {drains}"))
        })
        .await;
        let volumes = claims(&self.kubernetes);
        assert_eq!(
            volumes.len(),
            5,
            "no volume is deleted before the drain is verified: {volumes:?}"
        );
        self.kubernetes.kubectl(&[
            "-n",
            NAMESPACE,
            "delete",
            "pod",
            "-l",
            OPERATOR,
            "--wait=false",
        ]);
        let drains = self.drains_end().await;
        self.goes_on("three bookies").await;
        step.end(&format!("{}; {drains}", self.reported()));
        assert_eq!(self.kubernetes.pods(NAMESPACE, BOOKIES).len(), 3);
        until(async || {
            let claims = claims(&self.kubernetes);
            (claims.len() == 3)
                .then_some(())
                .ok_or_else(|| format!("volumes of drained bookies: {claims:?}"))
        })
        .await;
    }

    /// Follows the drains to their end; returns the amount that each moved, and the time until it was verified.
    async fn drains_end(&self) -> String {
        let mut seen: BTreeMap<String, (Instant, f64, Option<Duration>)> = BTreeMap::new();
        until(async || {
            let notes =
                pool(&self.kubernetes)["status"]["drains"].as_array().cloned().unwrap_or_default();
            for note in notes {
                let bookie = note["bookie"].as_str().expect("a name").to_owned();
                let (begun, most, proven) =
                    seen.entry(bookie).or_insert((Instant::now(), 0.0, None));
                *most = most.max(note["bytesLeft"].as_f64().unwrap_or_default());
                if note["proven"] == true {
                    proven.get_or_insert(begun.elapsed());
                }
            }
            unsettled(&self.kubernetes).map_or(Ok(()), Err)
        })
        .await;
        let reported = seen.iter().map(|(bookie, (_, most, proven))| {
            let took = proven
                .map_or_else(|| "?".to_owned(), |proven| format!("{:.0}", proven.as_secs_f64()));
            format!("{bookie} moved {:.0} MB, proven after {took} s", most / 1e6)
        });
        reported.collect::<Vec<_>>().join(", ")
    }

    /// Publishes `NODES_FILL_MB` megabytes, when measurements are taken.
    fn fill(&self) {
        let Ok(megabytes) = std::env::var("NODES_FILL_MB") else { return };
        let messages = (megabytes.parse::<u64>().expect("a number") * 1_000).to_string();
        let servers = servers(&self.kubernetes);
        let args = [
            "bench",
            "produce",
            "--server",
            &servers,
            "--segments",
            "8",
            "--size",
            "1000",
            "--count",
            &messages,
        ];
        println!("{}", run(&mut self.kubernetes.command("geminga", &args)));
    }

    /// Replaces the bookies one at a time, then the brokers; clients see no error.
    async fn the_image_changes(&self) {
        self.scale("gemingacluster/demo", 2).await;
        self.reported();
        let before: usize = self.loads.iter().map(Load::failed).sum();
        let step = Step::begin("a rolling upgrade under load");
        let (_, tag) = NEXT_IMAGE.split_once(':').expect("a tag");
        upgrade(
            &self.kubernetes,
            CLUSTER,
            CHART,
            &[&format!("image.tag={tag}"), "brokers.replicas=2"],
        );
        settled(&self.kubernetes).await;
        self.goes_on("every pod has the next image").await;
        step.end(&self.reported());
        let after: usize = self.loads.iter().map(Load::failed).sum();
        assert_eq!(after, before, "messages that clients had to handle");
        let pods = self.kubernetes.object(NAMESPACE, &["pods", "-l", MEMBERS]);
        let items = pods["items"].as_array().expect("a list").iter();
        for pod in items.filter(|pod| pod["metadata"]["deletionTimestamp"].is_null()) {
            assert_eq!(
                pod["spec"]["containers"][0]["image"], NEXT_IMAGE,
                "{}",
                pod["metadata"]["name"]
            );
        }
    }

    async fn cold_data_goes_to_object_storage(&self) {
        let step = Step::begin("cold data goes to an S3 server of the cluster");
        self.kubernetes.apply(NAMESPACE, &s3_objects().to_string());
        self.kubernetes.kubectl(&[
            "-n",
            NAMESPACE,
            "rollout",
            "status",
            "deployment/s3",
            "--timeout=120s",
        ]);
        let values = ["tiering.url=s3://geminga/cold", "tiering.credentialsSecret=s3"];
        upgrade(&self.kubernetes, CLUSTER, CHART, &values);
        settled(&self.kubernetes).await;
        self.goes_on("brokers know the object store").await;
        let servers = servers(&self.kubernetes);
        let bytes = until(async || {
            let geminga = |args: &[&str]| {
                let output = self
                    .kubernetes
                    .command("geminga", args)
                    .env("GEMINGA_SERVER", &servers)
                    .output();
                let output = output.map_err(|error| error.to_string())?;
                let (out, err) = (
                    String::from_utf8_lossy(&output.stdout),
                    String::from_utf8_lossy(&output.stderr),
                );
                if output.status.success() {
                    Ok(out.into_owned())
                } else {
                    Err(format!("{out}{err}"))
                }
            };
            geminga(&["tier", "offload", "four", "--roll"])?;
            let verified = geminga(&["tier", "verify", "four", "-o", "json"])?;
            let verified: Value =
                serde_json::from_str(&verified).map_err(|error| error.to_string())?;
            let bytes = verified["bytes"].as_u64().unwrap_or_default();
            (bytes > 0).then_some(bytes).ok_or(format!("nothing was offloaded: {verified}"))
        })
        .await;
        self.goes_on("ledgers were offloaded").await;
        step.end(&format!("{}; {bytes} bytes verified", self.reported()));
    }

    /// Judges the history, and uninstalls the releases: objects with data stay.
    async fn the_end(self, servers: &str) {
        let step = Step::begin("helm test once more, then the history checker");
        self.kubernetes.helm(&["test", CLUSTER, "--namespace", NAMESPACE]);
        let mut acknowledged = 0;
        let failed: usize = self.loads.iter().map(Load::failed).sum();
        for load in self.loads {
            acknowledged += load.finish_at(servers).await;
        }
        step.end(&format!("{acknowledged} messages acknowledged, none lost, changed, repeated in the log or reordered; {failed} not acknowledged"));
        let kubernetes = self.kubernetes;
        let step = Step::begin("helm uninstall, twice");
        kubernetes.helm(&["uninstall", CLUSTER, "--namespace", NAMESPACE, "--wait"]);
        until(async || {
            let pods = kubernetes.pods(NAMESPACE, MEMBERS);
            pods.is_empty().then_some(()).ok_or_else(|| format!("{pods:?} stay"))
        })
        .await;
        kubernetes.helm(&["uninstall", "geminga-operator", "--namespace", NAMESPACE, "--wait"]);
        assert_eq!(claims(&kubernetes).len(), 3, "volumes with data stay");
        assert!(
            kubernetes.kubectl(&["get", "crd"]).contains("topics.geminga.io"),
            "definitions stay"
        );
        step.end("");
    }
}

/// An S3 server with one bucket, and a Secret with its credentials for the brokers.
fn s3_objects() -> Value {
    let labels = serde_json::json!({"app": "s3"});
    let metadata = |name: &str| serde_json::json!({"name": name, "labels": labels});
    serde_json::json!({"apiVersion": "v1", "kind": "List", "items": [
        {"apiVersion": "v1", "kind": "Secret", "metadata": metadata("s3"), "stringData": {
            "AWS_ACCESS_KEY_ID": "geminga-test", "AWS_SECRET_ACCESS_KEY": "geminga-test-secret",
            "AWS_REGION": "us-east-1", "AWS_ENDPOINT": "http://s3:7070", "AWS_ALLOW_HTTP": "true",
            "ROOT_ACCESS_KEY": "geminga-test", "ROOT_SECRET_KEY": "geminga-test-secret",
        }},
        {"apiVersion": "v1", "kind": "Service", "metadata": metadata("s3"), "spec": {
            "selector": labels, "ports": [{"port": 7070}],
        }},
        {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata("s3"), "spec": {
            "replicas": 1, "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {
                "containers": [{
                    "name": "s3", "image": S3_IMAGE, "args": ["--port", ":7070", "posix", "/objects"],
                    "envFrom": [{"secretRef": {"name": "s3"}}],
                    "volumeMounts": [
                        {"name": "bucket", "mountPath": "/objects"},
                        {"name": "bucket", "mountPath": "/objects/geminga", "subPath": "geminga"},
                    ],
                    "readinessProbe": {"tcpSocket": {"port": 7070}, "periodSeconds": 1},
                }],
                "securityContext": {"fsGroup": 65_532},
                "volumes": [{"name": "bucket", "emptyDir": {}}],
            }},
        }},
    ]})
}
