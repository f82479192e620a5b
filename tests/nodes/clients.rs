//! The load on a secure release: a native client and a Kafka client, both with TLS and a token.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    process::{Child, ChildStdout, Command, Stdio},
    time::Duration,
};

use geminga_client::Client;
use geminga_runtime::random::Random;
use serde_json::json;
use tempfile::TempDir;

use crate::{
    harness::{Load, TIMEOUT},
    kubernetes::{Kubernetes, run, until},
    release::NAMESPACE,
};

/// The address that brokers advertise to Kafka clients. The test reaches a Service only by its address, and the brokers'
/// certificate must have that address before the installation, so the test has a Service of its own.
pub(crate) const KAFKA_HOST: &str = "10.96.0.92";
/// Pause between two messages of a native producer. All nodes share this machine's cores, and may run unoptimized code.
const INTERVAL: Duration = Duration::from_millis(25);

pub(crate) struct Clients {
    client: Client,
    native: Load,
    kafka: KafkaLoad,
    _folder: TempDir,
}

/// The process of `kafka_load.py`.
struct KafkaLoad {
    process: Child,
    answers: BufReader<ChildStdout>,
}

impl KafkaLoad {
    /// The numbers of acknowledged, delivered and failed messages.
    fn counts(&mut self) -> [u64; 3] {
        self.ask("counts")
    }

    fn ask<const N: usize>(&mut self, question: &str) -> [u64; N] {
        let input = self.process.stdin.as_mut().expect("a pipe");
        input.write_all(format!("{question}\n").as_bytes()).expect("the Kafka client runs");
        let mut line = String::new();
        self.answers.read_line(&mut line).expect("text");
        let counts: Vec<u64> = line.split_whitespace().filter_map(|n| n.parse().ok()).collect();
        counts.try_into().expect("the Kafka client answers")
    }
}

impl Drop for KafkaLoad {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// A Python that has the Kafka client.
pub(crate) fn kafka_python() -> String {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/kafka/install");
    format!("{}/bin/python", run(Command::new(script).arg("python")).trim())
}

/// A topic name that no earlier run on this cluster has used.
pub(crate) fn new_topic(prefix: &str) -> String {
    format!("{prefix}-{:08x}", Random::from_os().below(1 << 32))
}

/// The CA of a secure release, and an administrator's token.
pub(crate) struct Credentials {
    ca: String,
    token: String,
}

impl Credentials {
    pub(crate) fn of(kubernetes: &Kubernetes) -> Self {
        let ca = kubernetes.object(NAMESPACE, &["configmap", "demo-ca"]);
        let account = "geminga-cluster-admin";
        let token =
            ["-n", NAMESPACE, "create", "token", account, "--audience=geminga", "--duration=6h"];
        Self {
            ca: ca["data"]["ca.crt"].as_str().expect("a CA").to_owned(),
            token: kubernetes.kubectl(&token).trim().to_owned(),
        }
    }

    /// A client of the brokers' Service.
    pub(crate) async fn client(&self, kubernetes: &Kubernetes) -> Client {
        let service = kubernetes.object(NAMESPACE, &["service", "demo-broker"]);
        let address = service["spec"]["clusterIP"].as_str().expect("an address");
        let builder = Client::builder().server(format!("https://{address}:8650"));
        let builder = builder.server_name("demo-broker.messaging.svc").ca_pem(&self.ca);
        let client = builder.token(&self.token).wait_for_server(TIMEOUT).build().await;
        client.expect("a broker answers")
    }
}

impl Clients {
    pub(crate) async fn start(kubernetes: &Kubernetes) -> Self {
        let front = json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": "kafka-front"},
            "spec": {
                "clusterIP": KAFKA_HOST, "ports": [{"port": 9092}],
                "selector": {"geminga.io/cluster": "demo", "app.kubernetes.io/component": "broker"},
            },
        });
        kubernetes.apply(NAMESPACE, &front.to_string());
        let folder = tempfile::tempdir().expect("a folder");
        let (credentials, ca_file) = (Credentials::of(kubernetes), folder.path().join("ca.crt"));
        fs::write(&ca_file, &credentials.ca).expect("written");
        let client = credentials.client(kubernetes).await;
        let native = Load::with_interval(client.clone(), &new_topic("native"), 4, INTERVAL).await;

        let mut process = Command::new(kafka_python())
            .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/nodes/kafka_load.py"))
            .arg(format!("{KAFKA_HOST}:9092"))
            .arg(&ca_file)
            .arg(new_topic("kafka"))
            .env("KAFKA_TOKEN", &credentials.token)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("Python starts");
        let answers = BufReader::new(process.stdout.take().expect("a pipe"));
        let kafka = KafkaLoad { process, answers };
        let mut clients = Self { client, native, kafka, _folder: folder };
        clients.go_on("the load begins").await;
        clients
    }

    /// Waits until both clients have published and consumed more.
    pub(crate) async fn go_on(&mut self, when: &str) {
        let before = self.kafka.counts();
        self.native.goes_on(when).await;
        until(async || {
            let now = self.kafka.counts();
            let enough = now[0] > before[0] + 100 && now[1] > before[1] + 100;
            enough.then_some(()).ok_or_else(|| format!("Kafka: {before:?}, then {now:?}: {when}"))
        })
        .await;
    }

    /// Creates, writes and reads another topic, which needs etcd and new ledgers.
    pub(crate) async fn use_a_new_topic(&self) {
        let load = Load::with_interval(self.client.clone(), &new_topic("new"), 1, INTERVAL).await;
        load.finish_by(self.client.clone()).await;
    }

    /// Each client's longest time without an acknowledgment since the last call.
    ///
    /// # Panics
    /// If a client has seen a message fail.
    pub(crate) fn report(&mut self) -> String {
        let failed = (self.native.failed(), self.kafka.counts()[2]);
        assert_eq!(failed, (0, 0), "messages that the native and the Kafka client had to handle");
        let native = self.native.longest_pause().as_secs_f64();
        let [kafka] =
            self.kafka.ask::<1>("pause").map(|ms| Duration::from_millis(ms).as_secs_f64());
        format!("longest pause {native:.1} s (native), {kafka:.1} s (Kafka)")
    }

    /// Ends the load, and checks both histories.
    pub(crate) async fn finish(mut self) -> String {
        let kafka = self.kafka.counts()[0];
        drop(self.kafka.process.stdin.take());
        let native = self.native.finish_by(self.client).await;
        let status = self.kafka.process.wait().expect("it ends");
        assert!(status.success(), "the Kafka client's check failed: see its output above");
        format!(
            "{native} native and {kafka} Kafka messages acknowledged, none lost, repeated or reordered"
        )
    }
}
