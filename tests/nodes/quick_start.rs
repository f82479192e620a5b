//! The story of the quick start's cluster, which has no zones: ordinary changes, none of which may stop it or lose a message.

use std::{
    io::{self, Read, Write},
    net::TcpStream,
    path::Path,
    time::Duration,
};

use geminga_client::Client;
use serde_json::{Value, json};

use crate::{
    clients::{Credentials, new_topic},
    harness::{Load, TIMEOUT},
    kubernetes::{Kubernetes, NODES, until},
    receipts::Receipts,
    release::{
        BOOKIES, BROKERS, CHART, CLUSTER, ETCD, IMAGE, MEMBERS, NAMESPACE, OPERATOR, claims,
        commands, commands_of, condition, load_images, released, settled, shell,
    },
    steps::{self, Step},
};

/// The whole story. The step `install` can replace `install-old,upgrade`.
const STEPS: &str =
    "up,images,install-old,upgrade,add-bookies,lose-node,reinstall,secure,insecure,stop-and-start";

const OLD_COMMIT: &str = "8208ae5";
const OLD_IMAGE: &str = "geminga:0.4.0";
/// The address of the test's own Service for the brokers. Unlike the release's, it stays through a reinstall.
const FRONT: &str = "10.96.0.65";
/// The bundled etcd's client ports, for plain text and for TLS.
const ETCD_PORTS: [u16; 2] = [2379, 2378];
/// Pause between two messages of a producer. All nodes share this machine's cores, and may run unoptimized code.
const INTERVAL: Duration = Duration::from_millis(50);

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_upgraded_scaled_reinstalled_secured_and_stopped_and_loses_nothing() {
    let steps = steps::to_run(STEPS, &["install"]);
    if steps.contains(&"install-old") {
        released(OLD_COMMIT);
    }
    let Some(kubernetes) = Kubernetes::enter() else { return };
    let mut running: Option<Traffic> = None;
    for name in steps {
        if matches!(name, "up" | "images" | "install-old" | "install") {
            let step = Step::begin(name);
            set_up(&kubernetes, name).await;
            step.end("");
            continue;
        }
        let mut traffic = match running.take() {
            Some(traffic) => traffic,
            None => Traffic::start(&kubernetes, None).await,
        };
        if matches!(name, "secure" | "insecure") {
            // A client has TLS and a token or it has not, so none runs through this change.
            let receipts = traffic.finish().await;
            let step = Step::begin(name);
            set_secure(&kubernetes, name == "secure").await;
            traffic = Traffic::start(&kubernetes, Some(receipts)).await;
            step.end("");
        } else {
            Box::pin(under_load(&kubernetes, &mut traffic, name)).await;
        }
        running = Some(traffic);
    }
    if let Some(traffic) = running {
        traffic.finish().await;
    }
}

/// A load for the history checker, and a topic on which every segment is checked.
struct Traffic {
    client: Client,
    load: Load,
    receipts: Receipts,
}

impl Traffic {
    /// Connects as the release requires, and checks the receipts of an earlier client.
    async fn start(kubernetes: &Kubernetes, receipts: Option<Receipts>) -> Self {
        let front = json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": "front"},
            "spec": {
                "clusterIP": FRONT, "ports": [{"port": 8650}],
                "selector": {"geminga.io/cluster": CLUSTER, "app.kubernetes.io/component": "broker"},
            },
        });
        kubernetes.apply(NAMESPACE, &front.to_string());
        let values = kubernetes.helm(&["get", "values", CLUSTER, "-n", NAMESPACE, "-o", "json"]);
        let values: Value = serde_json::from_str(&values).expect("JSON");
        let client = if values["secure"] == true {
            Credentials::of(kubernetes).client(kubernetes).await
        } else {
            let builder = Client::builder().server(format!("http://{FRONT}:8650"));
            builder.wait_for_server(TIMEOUT).build().await.expect("a broker answers")
        };
        let load = Load::with_interval(client.clone(), &new_topic("load"), 2, INTERVAL).await;
        let mut receipts = match receipts {
            Some(receipts) => receipts,
            None => Receipts::create(&client).await,
        };
        receipts.publish_and_read(&client).await;
        Self { client, load, receipts }
    }

    /// Waits until every segment has taken a message and was read, and the load has gone on.
    async fn goes_on(&mut self, when: &str) {
        self.receipts.publish_and_read(&self.client).await;
        self.load.goes_on(when).await;
    }

    /// Ends the load, and checks its history.
    async fn finish(self) -> Receipts {
        let step = Step::begin("the history checker");
        let acknowledged = self.load.finish_by(self.client).await;
        step.end(&format!(
            "{acknowledged} messages acknowledged, none lost, repeated or reordered"
        ));
        self.receipts
    }
}

async fn set_up(kubernetes: &Kubernetes, step: &str) {
    match step {
        "images" => load_images(kubernetes),
        "install" => install(kubernetes, ".").await,
        "install-old" => {
            let old = released(OLD_COMMIT);
            kubernetes.load(OLD_IMAGE, &Path::new(&old).join("geminga"));
            install(kubernetes, &old).await;
            assert_all_run(kubernetes, OLD_IMAGE);
        }
        _ => {} // the nodes are up already
    }
}

async fn under_load(kubernetes: &Kubernetes, traffic: &mut Traffic, name: &'static str) {
    let failed_before = traffic.load.failed();
    traffic.load.longest_pause();
    let step = Step::begin(name);
    match name {
        "upgrade" => upgrade(kubernetes),
        "add-bookies" => add_bookies(kubernetes, &traffic.client).await,
        "lose-node" => lose_node(kubernetes, traffic).await,
        "reinstall" => reinstall(kubernetes, traffic).await,
        "stop-and-start" => stop_and_start(kubernetes).await,
        other => unreachable!("{other} is in STEPS only"),
    }
    settled(kubernetes).await;
    traffic.goes_on(name).await;
    let failed = traffic.load.failed() - failed_before;
    let is_outage = matches!(name, "reinstall" | "stop-and-start");
    assert!(is_outage || failed == 0, "{name}: the client had to handle {failed} messages");
    let pause = traffic.load.longest_pause().as_secs_f64();
    step.end(&format!("longest pause {pause:.1} s, {failed} messages not acknowledged"));
}

/// Runs the manual's two `helm install` with the charts below this folder.
async fn install(kubernetes: &Kubernetes, folder: &str) {
    for command in &commands()[..2] {
        shell(kubernetes, &command.replace(" charts/", &format!(" '{folder}'/charts/")));
    }
    settled(kubernetes).await;
}

/// Follows the manual as printed. Its last command must not end before the upgrade has.
fn upgrade(kubernetes: &Kubernetes) {
    let commands = commands_of(include_str!("../../docs/operate/upgrade.md"), "On Kubernetes");
    assert!(commands.last().is_some_and(|last| last.contains("--wait-ready")), "{commands:#?}");
    for command in &commands {
        shell(kubernetes, command);
    }
    assert_all_run(kubernetes, IMAGE);
}

fn assert_all_run(kubernetes: &Kubernetes, image: &str) {
    for labels in [BOOKIES, BROKERS, OPERATOR] {
        let images = of_pods(kubernetes, labels, "/spec/containers/0/image");
        let is_done = !images.is_empty() && images.iter().all(|one| one == image);
        assert!(is_done, "{labels}: {images:?}");
    }
}

/// One field of each pod that has these labels and is not being deleted, sorted.
fn of_pods(kubernetes: &Kubernetes, labels: &str, pointer: &str) -> Vec<String> {
    let list = kubernetes.object(NAMESPACE, &["pods", "-l", labels]);
    let pods = list["items"].as_array().expect("a list").iter();
    let mut fields: Vec<String> = pods
        .filter(|pod| pod["metadata"]["deletionTimestamp"].is_null())
        .map(|pod| pod.pointer(pointer).and_then(Value::as_str).unwrap_or_default().to_owned())
        .collect();
    fields.sort();
    fields
}

async fn add_bookies(kubernetes: &Kubernetes, client: &Client) {
    kubernetes.kubectl(&["-n", NAMESPACE, "scale", "bookiepool/demo-main", "--replicas=6"]);
    settled(kubernetes).await;
    replicas_are_spread(client).await;
    let bookies = client.admin().bookies().await.expect("a broker answers");
    let mut nodes: Vec<String> = bookies.into_iter().map(|bookie| bookie.node).collect();
    nodes.sort();
    assert_eq!(nodes, of_pods(kubernetes, BOOKIES, "/spec/nodeName"), "bookies know their node");
}

/// Waits until six bookies are writable, and no ledger lacks a replica or has two on one node.
async fn replicas_are_spread(client: &Client) {
    until(async || {
        let cluster = client.admin().cluster().await.map_err(|error| error.to_string())?;
        let is_spread = cluster.bookies_writable == 6
            && cluster.ledgers_under_replicated == 0
            && cluster.ledgers_misplaced == 0;
        is_spread.then_some(()).ok_or_else(|| format!("{cluster:?}"))
    })
    .await;
}

/// Cuts the power of a node with two bookies. Every ledger must then be recovered from the other nodes.
async fn lose_node(kubernetes: &Kubernetes, traffic: &mut Traffic) {
    let [bookies, etcd] = [BOOKIES, ETCD].map(|of| of_pods(kubernetes, of, "/spec/nodeName"));
    // The test reaches Services through the first node.
    let (number, node) = (2..=NODES)
        .map(|number| (number, format!("node{number}")))
        .find(|(_, node)| {
            !etcd.contains(node) && bookies.iter().filter(|one| *one == node).count() >= 2
        })
        .unwrap_or_else(|| panic!("no node fits: bookies on {bookies:?}, etcd on {etcd:?}"));

    // The only broker starts on another node, and opens new ledgers among all six bookies.
    kubernetes.kubectl(&["cordon", &node]);
    kubernetes.kubectl(&["-n", NAMESPACE, "delete", "pod", "-l", BROKERS]);
    traffic.goes_on("the broker has moved").await;
    kubernetes.kubectl(&["uncordon", &node]);
    replicas_are_spread(&traffic.client).await;

    kubernetes.lose(number).await;
    traffic.load.goes_on("a node with two bookies is lost").await;
    // A running owner only replaces the bookies of its ledgers. A new one must fence two of each ledger's three.
    kubernetes.kill_process(NAMESPACE, &kubernetes.pods(NAMESPACE, BROKERS)[0]);
    traffic.goes_on("the broker has restarted without that node").await;
    until(async || {
        let cluster = traffic.client.admin().cluster().await.map_err(|error| error.to_string())?;
        (cluster.segments_unavailable == 0).then_some(()).ok_or(cluster.unavailable_cause)
    })
    .await;

    // The ledgers that were opened meanwhile have two replicas on one node.
    kubernetes.power_on();
    replicas_are_spread(&traffic.client).await;
}

/// The install asks for three bookies, and finds the volumes of more.
async fn reinstall(kubernetes: &Kubernetes, traffic: &mut Traffic) {
    let volumes = claims(kubernetes);
    let uninstall = commands_of(include_str!("../../docs/operate/kubernetes.md"), "Uninstall");
    shell(kubernetes, &uninstall[0]);
    for labels in [MEMBERS, ETCD] {
        pods_are_gone(kubernetes, labels).await;
    }
    assert_eq!(claims(kubernetes), volumes, "volumes with data stay");

    // Helm would wait for the drains, and clients must not have to.
    shell(kubernetes, &commands()[1].replace(" --wait", ""));
    traffic.goes_on("the cluster is installed again").await;
    for left in (3..volumes.len()).rev() {
        until(async || {
            let claims = claims(kubernetes);
            (claims.len() <= left).then_some(()).ok_or_else(|| format!("not drained: {claims:?}"))
        })
        .await;
    }
    settled(kubernetes).await;
    assert_eq!((kubernetes.pods(NAMESPACE, BOOKIES).len(), claims(kubernetes).len()), (3, 3));

    // Only a broker without a cache shows that the remaining bookies have every message.
    kubernetes.kubectl(&["-n", NAMESPACE, "delete", "pod", "-l", BROKERS]);
}

async fn pods_are_gone(kubernetes: &Kubernetes, labels: &str) {
    until(async || {
        let pods =
            kubernetes.kubectl(&["-n", NAMESPACE, "get", "pods", "-l", labels, "-o", "name"]);
        pods.trim().is_empty().then_some(()).ok_or(pods)
    })
    .await;
}

/// One `helm upgrade`, as the manual writes it.
fn set(kubernetes: &Kubernetes, value: &str) {
    let upgrade = ["upgrade", CLUSTER, CHART, "--namespace", NAMESPACE];
    kubernetes.helm(&[&upgrade[..], &["--reset-then-reuse-values", "--set", value][..]].concat());
}

/// The timeout covers several rolling restarts.
fn wait_ready(kubernetes: &Kubernetes) {
    shell(kubernetes, &format!("geminga kube status -n {NAMESPACE} --wait-ready --timeout 20m"));
}

/// Waits until a condition of the cluster has this status and reason.
async fn cluster_reports(kubernetes: &Kubernetes, type_: &str, status: &str, reason: &str) {
    until(async || {
        let cluster = kubernetes.object(NAMESPACE, &["gemingacluster", CLUSTER]);
        condition(&cluster, type_)
            .is_some_and(|found| found["status"] == status && found["reason"] == reason)
            .then_some(())
            .ok_or_else(|| format!("{type_} is not {reason}: {}", cluster["status"]))
    })
    .await;
}

async fn set_secure(kubernetes: &Kubernetes, is_secure: bool) {
    set(kubernetes, &format!("secure={is_secure}"));
    cluster_reports(kubernetes, "Reconciling", "True", "ChangingSecurity").await;
    wait_ready(kubernetes);

    let brokers = of_pods(kubernetes, BROKERS, "/status/podIP");
    assert!(!brokers.is_empty(), "a broker runs");
    for address in brokers {
        let builder = Client::builder().server(format!("http://{address}:8650"));
        let answer = builder.build().await.expect("an address").admin().cluster().await;
        if is_secure {
            let refusal = answer.expect_err("a broker refuses plain text").to_string();
            assert!(refusal.contains("TLS only"), "{refusal}");
        } else {
            answer.expect("a broker takes plain text without a token");
        }
    }

    let etcd = of_pods(kubernetes, ETCD, "/status/podIP").remove(0);
    let plain: Vec<u16> = ETCD_PORTS
        .into_iter()
        .filter(|port| plain_version(&etcd, *port).is_ok_and(|text| text.contains("etcdserver")))
        .collect();
    assert_eq!(plain.is_empty(), is_secure, "etcd answers plain text on {plain:?}");
}

/// The answer of etcd to a request for its version, without TLS.
fn plain_version(address: &str, port: u16) -> io::Result<String> {
    let mut stream = TcpStream::connect((address, port))?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(b"GET /version HTTP/1.0\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

async fn stop_and_start(kubernetes: &Kubernetes) {
    let volumes = claims(kubernetes);
    set(kubernetes, "stopped=true");
    pods_are_gone(kubernetes, MEMBERS).await;
    cluster_reports(kubernetes, "Reconciling", "False", "Stopped").await;
    assert_eq!(claims(kubernetes), volumes, "a stopped cluster keeps its volumes");
    set(kubernetes, "stopped=false");
    wait_ready(kubernetes);
    assert_eq!(claims(kubernetes), volumes, "it starts with the same volumes");
}
