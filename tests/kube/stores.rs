//! A broker, started from its pod's spec, reaches object stores and etcd with the Secrets and CAs of its cluster.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use k8s_openapi::api::apps::v1::Deployment;
use serde_json::{Value, json};
use tokio::net::TcpStream;

use crate::{
    admission::private_ca,
    apiserver::{Kubernetes, NAMESPACE},
    command::ran,
    harness::{Etcd, Process, eventually, eventually_ok, free_address, free_port, http_get, tool},
    kubelet::Container,
    scripted::Scripted,
    secure::Release,
};

/// `field`: stringData of a Secret, or data of a ConfigMap.
async fn make(kubernetes: &Kubernetes, kind: &str, name: &str, field: &str, keys: Value) {
    let metadata = json!({"name": name, "namespace": NAMESPACE});
    kubernetes
        .make(&json!({"apiVersion": "v1", "kind": kind, "metadata": metadata, field: keys}))
        .await;
}

/// An S3 server with an account of its own and the bucket `geminga`. Its credentials are in the Secret of its name.
struct Account {
    _process: Process,
    bucket: PathBuf,
    endpoint: String,
}

impl Account {
    async fn start(kubernetes: &Kubernetes, name: &str, tls: Option<(&Path, &Path)>) -> Self {
        let (root, address) = (kubernetes.directory().join(name), free_address());
        let (bucket, secret) = (root.join("geminga"), format!("secret-of-{name}"));
        fs::create_dir_all(&bucket).expect("a bucket");
        let mut command = Command::new(tool("versitygw"));
        command.env("ROOT_ACCESS_KEY", name).env("ROOT_SECRET_KEY", &secret);
        if let Some((cert, key)) = tls {
            command.arg("--cert").arg(cert).arg("--key").arg(key);
        }
        command.args(["--port", &address, "posix"]).arg(&root);
        let process = Process::start(name, command, kubernetes.directory());
        eventually("the S3 server listens", async || TcpStream::connect(&address).await.ok()).await;
        let endpoint = format!("{}://{address}", if tls.is_some() { "https" } else { "http" });
        let keys = json!({"AWS_ACCESS_KEY_ID": name, "AWS_SECRET_ACCESS_KEY": secret, "AWS_ENDPOINT_URL_S3": endpoint});
        make(kubernetes, "Secret", name, "stringData", keys).await;
        Self { _process: process, bucket, endpoint }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tiering_and_backups_use_their_own_accounts_and_a_private_ca() {
    let mut release = Release::new().await;
    let (ca, cert, key) = private_ca(release.kubernetes.directory());
    make(&release.kubernetes, "ConfigMap", "private", "data", json!({"ca.crt": ca})).await;
    let tier = Account::start(&release.kubernetes, "tiering", Some((&cert, &key))).await;
    let backup = Account::start(&release.kubernetes, "backups", None).await;
    let container = "brokers.podTemplate.spec.containers[0]";
    let mut values = vec![
        "tiering.url=s3://geminga/cold,tiering.credentialFilesSecret=tiering,tiering.caConfigMap=private".to_owned(),
        "backup.url=s3://geminga/saved,backup.credentialFilesSecret=backups,backup.intervalMs=1000".to_owned(),
        format!("{container}.name=broker"),
    ];
    // The files override the endpoint. Even a broker that ignored them would stay on loopback.
    for (at, name) in ["AWS_ENDPOINT_URL_S3", "AWS_METADATA_ENDPOINT"].iter().enumerate() {
        values.push(format!(
            "{container}.env[{at}].name={name},{container}.env[{at}].value={}",
            backup.endpoint
        ));
    }
    release.set(&values.join(",")).await;
    let broker = release.roll().await;
    release.start_bookies().await;

    let exec = |args: &[&str]| {
        let mut command = broker.exec(args);
        command.env("GEMINGA_SERVER", format!("http://127.0.0.1:{}", release.port));
        command
    };
    let lines = release.kubernetes.directory().join("lines");
    fs::write(&lines, "hello\n").expect("written");
    let produced =
        exec(&["produce", "orders"]).stdin(fs::File::open(lines).expect("there")).output();
    assert!(produced.as_ref().is_ok_and(|output| output.status.success()), "{produced:?}");
    ran(exec(&["tier", "offload", "orders", "--roll"])).await.exits(0);
    eventually("a backup is stored", async || {
        let mut clusters = fs::read_dir(backup.bucket.join("saved")).ok()?.flatten();
        clusters.any(|cluster| cluster.path().join("backups").exists()).then_some(())
    })
    .await;
    assert!(tier.bucket.join("cold").exists());
    assert!(!backup.bucket.join("cold").exists() && !tier.bucket.join("saved").exists());
    ran(exec(&["backup", "ls"])).await.exits(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_starts_with_only_the_ca_of_etcd() {
    let kubernetes = Kubernetes::start().await;
    let _operator = Scripted::new().operator(&kubernetes, "operator");
    let (ca, cert, key) = private_ca(kubernetes.directory());
    make(&kubernetes, "Secret", "etcd-ca", "stringData", json!({"ca.crt": ca})).await;
    let url = format!("https://127.0.0.1:{}", free_port());
    let peer = format!("http://127.0.0.1:{}", free_port());
    let mut etcd = Command::new(Etcd::binary());
    etcd.args(["--listen-client-urls", &url, "--advertise-client-urls", &url]);
    etcd.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
    etcd.arg(format!("--initial-cluster=default={peer}"));
    etcd.arg("--data-dir").arg(kubernetes.directory().join("etcd-with-tls"));
    etcd.arg("--cert-file").arg(cert).arg("--key-file").arg(key);
    let _etcd = Process::start("etcd-with-tls", etcd, kubernetes.directory());

    let spec = json!({"image": "geminga:1", "etcd": {"endpoints": [url], "caSecret": "etcd-ca"}});
    kubernetes.apply("GemingaCluster", "demo", spec).await.expect("sound");
    let deployments = kubernetes.api::<Deployment>();
    let brokers =
        json!(eventually("brokers", async || deployments.get("demo-broker").await.ok()).await);
    let health = free_port();
    let ports = [("0.0.0.0:8650", free_port()), ("0.0.0.0:8651", health)];
    let container =
        Container::of(&kubernetes, "broker", &brokers["spec"]["template"]["spec"], &ports).await;
    let broker = Process::start("broker", container.command(), kubernetes.directory());
    eventually_ok(async || {
        let answer = http_get(&format!("127.0.0.1:{health}"), "/readyz").await;
        answer.filter(|answer| matches!(answer.trim(), "ok" | "ready")).ok_or_else(|| broker.log())
    })
    .await;
}
