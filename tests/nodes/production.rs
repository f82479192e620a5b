//! The story of a secure production release, under load from a native and a Kafka client. Each node is a zone.

use std::{fs, path::Path};

use serde_json::Value;

use crate::{
    clients::{Clients, KAFKA_HOST, kafka_python},
    kubernetes::{Kubernetes, NODES, run, until},
    release::{
        BOOKIES, CHART, CLUSTER, ETCD, IMAGE, MEMBERS, NAMESPACE, commands_of, load_images,
        released, settled, shell, upgrade,
    },
    steps::{self, Step},
};

/// The whole story. The old chart has no etcd for production, so its release uses one that today's chart renders. A new release
/// then shows that today's chart needs nothing else.
const STEPS: &str = "up,images,install-old,upgrade,roll-back,upgrade,finalize,refuse-old-image,replace-disk,\
    drain-node,lose-zone,lose-etcd-member,uninstall,install,lose-etcd-member,lose-zone,uninstall";

const OLD_COMMIT: &str = "7e01a7a";
const OLD_IMAGE: &str = "geminga:0.2.0";
const OLD_TAG: &str = "--set=image.tag=0.2.0";
const OLD_LEVEL: i64 = 9;
const OPERATOR_CHART: &str = "charts/geminga-operator";
const OPERATOR: &str = "geminga-operator";
const ZONES: &str = "--set=zones={zone-1,zone-2,zone-3}";
/// All nodes share this machine's cores.
const SMALL: &str = "resources.requests.cpu=100m";

#[tokio::test(flavor = "multi_thread")]
async fn a_production_release_is_upgraded_and_loses_a_disk_a_zone_and_an_etcd_member_but_no_message()
 {
    let steps = steps::to_run(STEPS, &[]);
    kafka_python();
    if steps.iter().any(|step| matches!(*step, "install-old" | "refuse-old-image")) {
        released(OLD_COMMIT);
    }
    let Some(kubernetes) = Kubernetes::enter() else { return };
    let mut clients: Option<Clients> = None;
    for name in steps {
        if matches!(name, "up" | "images" | "install-old" | "install" | "uninstall") {
            finish(clients.take()).await;
            let step = Step::begin(name);
            set_up(&kubernetes, name).await;
            step.end("");
            continue;
        }
        if clients.is_none() {
            clients = Some(Clients::start(&kubernetes).await);
        }
        let clients = clients.as_mut().expect("started");
        clients.report();
        let step = Step::begin(name);
        under_load(&kubernetes, clients, name).await;
        is_whole(&kubernetes).await;
        clients.go_on(name).await;
        step.end(&clients.report());
    }
    finish(clients).await;
}

async fn finish(clients: Option<Clients>) {
    if let Some(clients) = clients {
        let step = Step::begin("the history checkers");
        step.end(&clients.finish().await);
    }
}

async fn set_up(kubernetes: &Kubernetes, step: &str) {
    match step {
        "images" => load_images(kubernetes),
        "install-old" => install_old(kubernetes).await,
        "install" => {
            release(kubernetes, OPERATOR, OPERATOR_CHART, &[]);
            let mut values = common_values();
            values.extend([ZONES.to_owned(), format!("--set=zonePool.{SMALL}")]);
            release(kubernetes, CLUSTER, CHART, &values);
            is_whole(kubernetes).await;
            kubernetes.helm(&["test", CLUSTER, "--namespace", NAMESPACE]);
            // As in the checklist, with the token of the broker's pod.
            let exec = ["-n", NAMESPACE, "exec", "deploy/demo-broker", "--", "geminga"];
            let bench =
                ["bench", "e2e", "--rate=100", "--segments=6", "--duration=2s", "--metrics", ""];
            kubernetes.kubectl(&[&exec[..], &bench[..]].concat());
            let job =
                ["-n", NAMESPACE, "create", "job", "hourly", "--from=cronjob/demo-etcd-ha-job"];
            kubernetes.kubectl(&job);
            let done =
                ["-n", NAMESPACE, "wait", "--for=condition=Complete", "job/hourly", "--timeout=5m"];
            kubernetes.kubectl(&done);
        }
        "uninstall" => {
            for release in [CLUSTER, OPERATOR] {
                kubernetes.helm(&["uninstall", release, "--namespace", NAMESPACE, "--wait"]);
            }
            kubernetes.kubectl(&["delete", "namespace", NAMESPACE, "--timeout=5m"]);
        }
        _ => {} // the nodes are up already
    }
}

async fn under_load(kubernetes: &Kubernetes, clients: &mut Clients, step: &str) {
    match step {
        "upgrade" => {
            release(kubernetes, OPERATOR, OPERATOR_CHART, &[]);
            release(kubernetes, CLUSTER, CHART, &old_values());
            all_run(kubernetes, IMAGE).await;
            settled(kubernetes).await;
            assert_eq!(status(kubernetes)["upgrade"]["featureLevel"], OLD_LEVEL, "it is held");
        }
        "roll-back" => {
            kubernetes.helm(&["rollback", CLUSTER, "--namespace", NAMESPACE]);
            all_run(kubernetes, OLD_IMAGE).await;
            settled(kubernetes).await;
            kubernetes.helm(&["rollback", OPERATOR, "--namespace", NAMESPACE, "--wait"]);
        }
        "finalize" => {
            let mut values = old_values();
            values.push("--set=maintenance.finalizeUpgradeAfterMs=0".to_owned());
            release(kubernetes, CLUSTER, CHART, &values);
            until(async || {
                let level = status(kubernetes)["upgrade"]["featureLevel"].as_i64();
                (level > Some(OLD_LEVEL)).then_some(()).ok_or(format!("the level is {level:?}"))
            })
            .await;
        }
        "refuse-old-image" => refuse_old_image(kubernetes, clients).await,
        "replace-disk" => replace_disk(kubernetes, clients).await,
        "drain-node" => drain_node(kubernetes, clients).await,
        "lose-zone" => {
            // The test reaches Services through the first node.
            kubernetes.lose(NODES).await;
            clients.go_on("a zone is lost").await;
            clients.use_a_new_topic().await;
            zones_are(kubernetes, false).await;
            kubernetes.power_on();
            zones_are(kubernetes, true).await;
        }
        "lose-etcd-member" => lose_etcd_member(kubernetes, clients).await,
        other => unreachable!("{other} is in STEPS only"),
    }
}

/// Installs or upgrades a release with exactly these values.
fn release(kubernetes: &Kubernetes, name: &str, chart: &str, values: &[String]) {
    let mut args = vec!["upgrade", "--install", name, chart, "--namespace", NAMESPACE];
    args.extend(["--create-namespace", "--reset-values", "--wait", "--timeout=15m"]);
    args.extend(values.iter().map(String::as_str));
    kubernetes.helm(&args);
}

fn common_values() -> Vec<String> {
    vec![
        format!("--set=preset=production,secure=true,brokers.{SMALL}"),
        format!(
            "--set=kafka.enabled=true,kafka.addressing=front,kafka.advertise={KAFKA_HOST}:9092"
        ),
    ]
}

/// Values that both charts take: a pool in each zone, and the etcd named `store`.
fn old_values() -> Vec<String> {
    let mut values = common_values();
    let url = |n: u32| format!("https://store-etcd-ha-{n}.store-etcd-ha.{NAMESPACE}.svc:2379");
    values.push(format!("--set=etcd.endpoints={{{}}}", [0, 1, 2].map(url).join(",")));
    values.push("--set=etcd.tlsSecret=store-etcd-ha-client,pools.main=null".to_owned());
    for node in 1..=NODES {
        let zone = format!("zone-{node}");
        let selector = format!(r"nodeSelector.topology\.kubernetes\.io/zone={zone}");
        let fields = ["replicas=1".to_owned(), format!("zone={zone}"), selector, SMALL.to_owned()];
        values.extend(fields.map(|field| format!("--set=pools.{zone}.{field}")));
    }
    values
}

async fn install_old(kubernetes: &Kubernetes) {
    let old = released(OLD_COMMIT);
    kubernetes.load(OLD_IMAGE, &Path::new(&old).join("geminga"));
    release(kubernetes, OPERATOR, &format!("{old}/{OPERATOR_CHART}"), &[OLD_TAG.to_owned()]);
    let only = "--show-only=templates/etcd-ha/*";
    let store =
        ["template", "store", CHART, "-n", NAMESPACE, "--set=preset=production", ZONES, only];
    kubernetes.apply(NAMESPACE, &kubernetes.helm(&store));
    let mut values = old_values();
    values.push(OLD_TAG.to_owned());
    release(kubernetes, CLUSTER, &format!("{old}/{CHART}"), &values);
    is_whole(kubernetes).await;
}

fn status(kubernetes: &Kubernetes) -> Value {
    kubernetes.object(NAMESPACE, &["gemingacluster", CLUSTER])["status"].clone()
}

/// Waits until the operator has nothing to do, every etcd member is ready, and no ledger lacks a copy.
async fn is_whole(kubernetes: &Kubernetes) {
    settled(kubernetes).await;
    until(async || {
        let sets = kubernetes.object(NAMESPACE, &["statefulsets", "-l", ETCD]);
        let (etcd, status) = (&sets["items"][0]["status"], status(kubernetes));
        let is_whole = etcd["readyReplicas"] == 3
            && status["bookies"] == 3
            && status["underReplicatedLedgers"] == 0;
        is_whole.then_some(()).ok_or_else(|| format!("etcd: {etcd}\ncluster: {status}"))
    })
    .await;
}

/// Waits until every broker and bookie runs this image.
async fn all_run(kubernetes: &Kubernetes, image: &str) {
    until(async || {
        let path = "jsonpath={.items[*].spec.containers[0].image}";
        let get = ["-n", NAMESPACE, "get", "pods", "-l", MEMBERS, "-o", path];
        let images = kubernetes.kubectl(&get);
        let is_done = images.split(' ').all(|one| one == image);
        is_done.then_some(()).ok_or(images)
    })
    .await;
}

/// The operator knows the level of a released tag. With another tag it learns the level from the first bookie that does not start.
async fn refuse_old_image(kubernetes: &Kubernetes, clients: &mut Clients) {
    kubernetes.load("geminga:unknown", &Path::new(&released(OLD_COMMIT)).join("geminga"));
    for tag in ["image.tag=0.2.0", "image.tag=unknown"] {
        upgrade(kubernetes, CLUSTER, CHART, &[tag]);
        until(async || {
            let conditions = status(kubernetes)["conditions"].to_string();
            conditions.contains("InvalidSpec").then_some(()).ok_or(conditions)
        })
        .await;
        all_run(kubernetes, IMAGE).await;
        clients.go_on("an old image is refused").await;
        upgrade(kubernetes, CLUSTER, CHART, &["image.tag="]);
        is_whole(kubernetes).await;
    }
}

async fn zones_are(kubernetes: &Kubernetes, redundant: bool) {
    until(async || {
        let zones = status(kubernetes)["zones"].clone();
        (zones["redundant"] == redundant).then_some(()).ok_or_else(|| zones.to_string())
    })
    .await;
}

async fn replace_disk(kubernetes: &Kubernetes, clients: &mut Clients) {
    let pod = kubernetes.pods(NAMESPACE, BOOKIES).remove(0);
    let claim = kubernetes.object(NAMESPACE, &["pvc", &format!("data-{pod}")]);
    let volume = claim["spec"]["volumeName"].as_str().expect("bound");
    let volume = kubernetes.object(NAMESPACE, &["pv", volume]);
    let folder = Path::new(volume["spec"]["local"]["path"].as_str().expect("a folder"));
    // A running bookie would refill a directory while it is deleted.
    fs::rename(folder.join("bookie"), folder.join("lost")).expect("renamed");
    kubernetes.kill_process_if_any(NAMESPACE, &pod); // it may have stopped by itself
    clients.go_on("a disk is lost").await;
    until(async || {
        let bookies = status(kubernetes)["bookies"].clone();
        (bookies == 2).then_some(()).ok_or_else(|| format!("{bookies} bookies are registered"))
    })
    .await;
    run(&mut kubernetes.command("geminga", &["kube", "replace", &pod, "--namespace", NAMESPACE]));
    let new = kubernetes.object(NAMESPACE, &["pvc", &format!("data-{pod}")]);
    assert_ne!(new["metadata"]["uid"], claim["metadata"]["uid"]);
}

async fn drain_node(kubernetes: &Kubernetes, clients: &mut Clients) {
    let drain = ["drain", "--ignore-daemonsets", "--delete-emptydir-data", "--force"];
    kubernetes.kubectl(&[&drain[..], &["node2", "--timeout=10m"]].concat());
    clients.go_on("a node is drained").await;
    // Their volumes keep the node's bookie and etcd member from moving, so no second one may go.
    for labels in [BOOKIES, ETCD] {
        let second = ["node3", "--dry-run=server", "--timeout=3s", "--pod-selector", labels];
        let output = kubernetes.command("kubectl", &[&drain[..], &second[..]].concat()).output();
        let refusal = String::from_utf8_lossy(&output.expect("it runs").stderr).into_owned();
        assert!(refusal.contains("disruption budget"), "{labels}: {refusal}");
    }
    kubernetes.kubectl(&["uncordon", "node2"]);
}

/// Follows the manual as printed.
async fn lose_etcd_member(kubernetes: &Kubernetes, clients: &mut Clients) {
    let pod = kubernetes.pods(NAMESPACE, ETCD).remove(1);
    let page = include_str!("../../docs/operate/kubernetes-etcd.md");
    for command in commands_of(page, "Replace a member") {
        shell(kubernetes, &command.replace("demo-etcd-ha-1", &pod));
    }
    until(async || {
        let logs = ["-n", NAMESPACE, "logs", &pod, "-c", "prepare"];
        let output = kubernetes.command("kubectl", &logs).output().expect("it runs");
        let log = String::from_utf8_lossy(&output.stdout).into_owned();
        if log.contains("replaces the member") { Ok(()) } else { Err(format!("{pod}: {log}")) }
    })
    .await;
    clients.use_a_new_topic().await;
}
