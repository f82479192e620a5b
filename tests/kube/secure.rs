//! A release whose etcd, bookies and broker really run, as the chart and the operator describe them; and its way to `secure`.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use geminga_client::{Client, ClientBuilder};
use geminga_operator::{controllers::cluster::members::Member, metrics::Metrics, server::Clients};
use k8s_openapi::api::{
    apps::v1::{Deployment, StatefulSet},
    core::v1::Pod,
};
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};

use crate::{
    apiserver::Kubernetes,
    certificates::{job, published},
    charts::{admitted, restrict},
    command::ran,
    harness::{Process, eventually, eventually_ok, free_port, http_get},
    helm::{CLUSTER, documents, helm},
    kubelet::{Container, furnish, pod_spec},
    scripted::Running,
};

/// The release `demo`.
pub(crate) struct Release {
    _operator: Running,
    processes: BTreeMap<String, Process>,
    pub(crate) kubernetes: Kubernetes,
    /// The broker's.
    pub(crate) port: u16,
    /// The broker's for Kafka clients.
    pub(crate) kafka: u16,
    /// The broker's for Pulsar clients.
    pub(crate) pulsar: u16,
    /// The broker's for AMQP clients.
    pub(crate) amqp: u16,
    /// The broker's for RocketMQ's remoting clients.
    pub(crate) rocketmq: u16,
    /// The broker's for RabbitMQ's management API.
    pub(crate) management: u16,
    /// Plain, and with TLS.
    etcd: [u16; 2],
}

impl Release {
    /// Kubernetes and an operator; nothing is installed.
    pub(crate) async fn new() -> Self {
        let (kubernetes, port) = (Kubernetes::start().await, free_port());
        furnish(&kubernetes, &["orders", "other", "team"]).await;
        restrict(&kubernetes).await;
        let clients = Clients::new(Duration::from_secs(10), Metrics::default());
        let servers = Arc::new(clients.with_accounts(kubernetes.operator_client()));
        let address = Arc::new(move |_: &str, _: &str| format!("http://127.0.0.1:{port}"));
        let operator = Running::start(&kubernetes, "operator", servers, address);
        Self {
            _operator: operator,
            processes: BTreeMap::new(),
            kubernetes,
            port,
            kafka: free_port(),
            pulsar: free_port(),
            amqp: free_port(),
            rocketmq: free_port(),
            management: free_port(),
            etcd: [free_port(), free_port()],
        }
    }

    fn helm(&self, args: &[&str]) -> String {
        helm(Some(&self.kubernetes.kubeconfig()), args).expect("helm succeeds").stdout
    }

    /// Installs or upgrades, and waits until the operator has seen it. No process is replaced.
    pub(crate) async fn set(&self, values: &str) {
        let bundled = "--set=etcd.bundled.enabled=true";
        self.helm(&["upgrade", "--install", "demo", CLUSTER, bundled, "--set", values]);
        let cluster = eventually("the operator has seen the spec", async || {
            let cluster = self.kubernetes.get("GemingaCluster", "demo").await?;
            (cluster["status"]["observedGeneration"] == cluster["metadata"]["generation"])
                .then_some(cluster)
        })
        .await;
        if cluster["spec"]["tls"].is_object() {
            ran(job(&self.kubernetes, "demo", values).await.command()).await.exits(0);
        }
    }

    async fn container(&self, name: &str, pod: &Value, health: u16) -> Container {
        let ports = [
            ("0.0.0.0:8650", self.port),
            ("127.0.0.1:8650", self.port),
            ("demo-broker.messaging.svc:8650", self.port),
            ("0.0.0.0:8651", health),
            ("0.0.0.0:9092", self.kafka),
            ("0.0.0.0:6650", self.pulsar),
            ("0.0.0.0:5672", self.amqp),
            ("0.0.0.0:9876", self.rocketmq),
            ("0.0.0.0:15672", self.management),
            ("0.0.0.0:8660", free_port()),
            ("0.0.0.0:2379", self.etcd[0]),
            ("demo-etcd.messaging.svc:2379", self.etcd[0]),
            ("0.0.0.0:2378", self.etcd[1]),
            ("demo-etcd.messaging.svc:2378", self.etcd[1]),
            ("0.0.0.0:2381", health),
        ];
        // First, since a port of the test may begin with the same digits.
        let peer = [("127.0.0.1:2380", free_port())];
        Container::of(&self.kubernetes, name, pod, &[&peer[..], &ports].concat()).await
    }

    /// Starts a pod of a workload, in place of the one of this name, and waits until it is ready.
    async fn run(&mut self, name: &str, workload: &Value) -> Container {
        match self.processes.remove(name) {
            Some(mut old) if name != "etcd" => old.terminate().await,
            _ => {}
        }
        let health = free_port();
        let container =
            self.container(name, &pod_spec(&workload["spec"]["template"]), health).await;
        let mut process = Process::start(name, container.command(), self.kubernetes.directory());
        eventually_ok(async || {
            assert!(!process.has_ended(), "{name}: {}", process.log());
            let answer = http_get(&format!("127.0.0.1:{health}"), "/readyz").await;
            answer
                .filter(|answer| matches!(answer.trim(), "ok" | "ready"))
                .ok_or_else(|| process.log())
        })
        .await;
        self.processes.insert(name.to_owned(), process);
        container
    }

    async fn stateful_set(&self, name: &str) -> Value {
        let sets = self.kubernetes.api::<StatefulSet>();
        json!(eventually(name, async || sets.get(name).await.ok()).await)
    }

    /// Replaces etcd and the broker, and says so as the Deployment's controller would. Returns the broker.
    pub(crate) async fn roll(&mut self) -> Container {
        self.run("etcd", &self.stateful_set("demo-etcd").await).await;
        let deployments = self.kubernetes.api::<Deployment>();
        let brokers = json!(deployments.get("demo-broker").await.expect("there"));
        admitted(&self.kubernetes, brokers["spec"]["template"].clone()).await.expect("restricted");
        let broker = self.run("broker", &brokers).await;
        let status = json!({"status": {
            "observedGeneration": brokers["metadata"]["generation"],
            "replicas": 1, "readyReplicas": 1, "updatedReplicas": 1, "availableReplicas": 1,
        }});
        deployments
            .patch_status("demo-broker", &PatchParams::default(), &Patch::Merge(&status))
            .await
            .expect("patched");
        broker
    }

    pub(crate) async fn start_bookies(&mut self) {
        let set = self.stateful_set("demo-main-bookie").await;
        for ordinal in 0..3 {
            self.run(&format!("demo-main-bookie-{ordinal}"), &set).await;
        }
    }

    /// As `helm test`.
    pub(crate) async fn check(&self) {
        let pod = documents(&self.helm(&["get", "hooks", "demo"])).remove(0);
        admitted(&self.kubernetes, pod.clone()).await.expect("restricted");
        ran(self.container("check", &pod["spec"], 0).await.command()).await.exits(0);
    }

    /// The logs of all processes.
    pub(crate) fn logs(&self) -> String {
        self.processes.values().map(Process::log).collect()
    }

    pub(crate) fn address(&self) -> String {
        format!("https://127.0.0.1:{}", self.port)
    }

    /// A client that knows the CA.
    pub(crate) async fn client(&self) -> ClientBuilder {
        Client::builder().server(self.address()).ca_pem(published(&self.kubernetes, "demo").await)
    }

    /// Waits until the operator has made a new tenant.
    async fn is_reached(&self, tenant: &str) {
        let spec = json!({"clusterRef": {"name": "demo"}});
        self.kubernetes.apply("Tenant", tenant, spec).await.expect("sound");
        self.kubernetes.settles("Tenant", tenant, "True", "AsSpecified").await;
    }

    /// Waits until the templates of the broker and the bookies have this `tls.internal`, and etcd's has these further URLs.
    async fn has_stage(&self, internal: Option<&str>, also: &str) {
        eventually_ok(async || {
            let brokers = self.kubernetes.api::<Deployment>().get("demo-broker").await;
            let workloads = [json!(brokers.ok()), self.stateful_set("demo-main-bookie").await];
            let modes = workloads.map(|workload| {
                let member = Member::of_workload("", &workload).expect("a member");
                json!(member.internal)
            });
            let etcd = pod_spec(&self.stateful_set("demo-etcd").await["spec"]["template"]);
            let urls = etcd["containers"][0]["env"][0]["value"].as_str().unwrap_or_default();
            let has = modes.iter().all(|mode| *mode == json!(internal)) && urls == also;
            has.then_some(()).ok_or_else(|| format!("{modes:?}, {urls:?}"))
        })
        .await;
    }

    /// Stands for a pod of the present template in the API server, in place of the one before.
    async fn show_bookie(&self) {
        let (pods, name) = (self.kubernetes.api::<Pod>(), "old-bookie");
        let mut pod = self.stateful_set("demo-main-bookie").await["spec"]["template"].clone();
        pod["metadata"]["name"] = json!(name);
        pod["metadata"]["labels"]["geminga.io/pool"] = json!("other");
        let volumes = pod["spec"]["volumes"].as_array().cloned().unwrap_or_default();
        pod["spec"]["volumes"] =
            [volumes, vec![json!({"name": "data", "emptyDir": {}})]].concat().into();
        let pod: Pod = serde_json::from_value(pod).expect("a pod");
        if pods.get_opt(name).await.expect("it answers").is_some() {
            pods.delete(name, &DeleteParams::default()).await.expect("deleted");
        }
        pods.create(&PostParams::default(), &pod).await.expect("created");
    }

    async fn serves_plaintext_etcd(&self) -> bool {
        http_get(&format!("127.0.0.1:{}", self.etcd[0]), "/version").await.is_some()
    }

    /// Whether etcd answers one who shows the certificate in this directory, or none.
    async fn etcd_answers(&self, files: Option<&str>) -> bool {
        use geminga_runtime::tls::{ClientFiles, ClientTls, Trust};
        use tokio::io::{AsyncReadExt, AsyncWriteExt};

        let files = files.map(|files| self.kubernetes.directory().join(files));
        let identity = files.map(|files| (files.join("tls.crt"), files.join("tls.key")));
        let trust = Trust::Pem(published(&self.kubernetes, "demo").await);
        let tls = ClientTls::new(ClientFiles { trust, identity }).expect("sound files");
        let asked = async {
            let stream = tokio::net::TcpStream::connect(("127.0.0.1", self.etcd[1])).await?;
            let mut stream = tls.connect(stream, "demo-etcd.messaging.svc", None).await?;
            stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await?;
            stream.flush().await?;
            stream.read_u8().await
        };
        asked.await.is_ok()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_operator_reaches_old_and_new_brokers_in_both_rolls_and_then_etcd_is_closed() {
    let mut release = Release::new().await;
    release.set("secure=false").await;
    release.roll().await;
    release.start_bookies().await;
    for (roll, values) in [(1, "tls.internal=prefer,auth.mode=observe"), (2, "secure=true")] {
        release.set(&format!("{values},tls.hosts={{127.0.0.1}}")).await;
        release.is_reached(&format!("before-{roll}")).await;
        release.roll().await;
        eventually("TLS is throughout", async || {
            let cluster = release.kubernetes.get("GemingaCluster", "demo").await?;
            (cluster["status"]["tlsThroughout"] == true).then_some(())
        })
        .await;
        release.is_reached(&format!("after-{roll}")).await;
        release.start_bookies().await;
        release.check().await;
        assert_eq!(
            release.serves_plaintext_etcd().await,
            roll == 1,
            "members without TLS are served until the second roll"
        );
    }
    let logs = release.logs();
    assert!(
        logs.contains("CreateTenantRequest") && !logs.contains("eyJhbGci"),
        "the operator's changes are in the audit, its token is not"
    );
    let weakened = helm(
        None,
        &["template", CLUSTER, "--set=etcd.bundled.enabled=true,secure=true,auth.mode=observe"],
    );
    assert!(weakened.is_err());
    assert!(release.etcd_answers(Some("broker/etcd-tls")).await);
    assert!(!release.etcd_answers(Some("broker/tls")).await, "another certificate of the CA");
    assert!(!release.etcd_answers(None).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_upgrade_turns_secure_on_and_one_turns_it_off_while_old_bookies_serve_new_brokers() {
    let mut release = Release::new().await;
    release.set("secure=false").await;
    release.roll().await;
    release.start_bookies().await;
    release.show_bookie().await;
    for (name, values, also, last) in [
        ("on", "secure=true,tls.hosts={127.0.0.1}", ",http://0.0.0.0:2379", Some("require")),
        ("off", "secure=false", ",https://0.0.0.0:2378", None),
    ] {
        release.set(values).await;
        release.has_stage(Some("prefer"), also).await;
        release.is_reached(&format!("{name}-before")).await;

        // The new broker and the new etcd work with the old bookies, and the old bookie's pod keeps the stage.
        release.roll().await;
        release.is_reached(&format!("{name}-first")).await;
        release.check().await;
        release.kubernetes.settles("GemingaCluster", "demo", "True", "ChangingSecurity").await;
        release.has_stage(Some("prefer"), also).await;
        assert!(release.serves_plaintext_etcd().await);
        assert!(release.etcd_answers(Some("etcd/tls")).await);

        release.start_bookies().await;
        release.show_bookie().await;
        release.has_stage(last, "").await;
        release.roll().await;
        release.is_reached(&format!("{name}-last")).await;
        release.check().await;
        release.start_bookies().await;
        release.show_bookie().await;
        release.kubernetes.settles("GemingaCluster", "demo", "True", "AsSpecified").await;
        release.check().await;
        assert_eq!(release.serves_plaintext_etcd().await, last.is_none());
    }
}
