//! `geminga kube certificates`, as the chart's Job runs it and with its permissions.

use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::DeleteParams;
use serde_json::{Value, json};

use crate::{
    apiserver::{Kubernetes, NAMESPACE},
    command::{REFUSED, kube, ran},
    helm::{CLUSTER, documents, rendered},
    kubelet::Container,
};

/// Applies what a release with these values has for its certificates; returns the container of the Job.
pub(crate) async fn job(kubernetes: &Kubernetes, release: &str, values: &str) -> Container {
    let args = [
        "--set=etcd.bundled.enabled=true",
        "--set",
        values,
        "--show-only=templates/certificates.yaml",
    ];
    let objects = documents(&rendered(release, CLUSTER, &args).expect("it renders"));
    // The CronJob is left to helm, which would not change names that another manager has applied too.
    for object in objects.iter().filter(|object| object["kind"] != "CronJob") {
        kubernetes.make(object).await;
    }
    let job = objects.iter().find(|object| object["kind"] == "Job").expect("a Job");
    Container::of(kubernetes, release, &job["spec"]["template"]["spec"], &[]).await
}

/// The CA of a release, as everybody may read it.
pub(crate) async fn published(kubernetes: &Kubernetes, release: &str) -> String {
    let map = kubernetes.api::<ConfigMap>().get(&format!("{release}-ca")).await.expect("there");
    map.data.expect("data").remove("ca.crt").expect("a CA")
}

/// The changes that a run made to the Secrets of bookies, brokers and etcd, and to the ConfigMap.
async fn done(job: &Container, more: &[&str]) -> Vec<Value> {
    let mut command = job.command();
    command.args(["-o", "json"]).args(more);
    let rows = ran(command).await.exits(0).json();
    rows.as_array().expect("rows").iter().map(|row| row["done"].clone()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_ca_is_made_once_and_a_certificate_anew_only_when_it_ends_soon_or_lacks_a_host() {
    let kubernetes = Kubernetes::bare().await;
    let secrets = kubernetes.api::<Secret>();
    let brokers = async || secrets.get("demo-broker-tls").await.expect("there").data;
    let first = job(&kubernetes, "demo", "secure=true").await;
    assert_eq!(done(&first, &["--valid=100d"]).await, ["issued", "issued", "issued", "published"]);
    let ca = published(&kubernetes, "demo").await;
    assert_eq!(done(&first, &[]).await, ["renewed", "renewed", "renewed", "published"]);
    let before = brokers().await;
    assert_eq!(done(&first, &[]).await, ["kept", "kept", "kept", "published"]);
    assert!(brokers().await == before);
    let wider = job(&kubernetes, "demo", "secure=true,tls.hosts={geminga.example}").await;
    assert_eq!(done(&wider, &[]).await, ["kept", "renewed", "kept", "published"]);
    assert!(brokers().await != before);

    // Of certificates that others make it publishes the CA.
    let own = "secure=true,tls.brokerSecret=demo-broker-tls,tls.bookieSecret=demo-bookie-tls";
    assert_eq!(done(&job(&kubernetes, "own", own).await, &[]).await, ["issued", "published"]);
    assert_eq!(published(&kubernetes, "own").await, ca);

    // The Job may not read another Secret, and who may does not overwrite it.
    let metadata = json!({"name": "other", "namespace": NAMESPACE});
    kubernetes.make(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata})).await;
    let other = ["kube", "certificates", "demo-ca", "--issue=other=a.example"];
    assert!(ran(first.exec(&other)).await.exits(REFUSED).err.contains("forbidden"));
    assert!(ran(kube(&kubernetes, &other[1..])).await.exits(REFUSED).err.contains("somebody else"));

    secrets.delete("demo-ca", &DeleteParams::default()).await.expect("there");
    assert!(ran(wider.command()).await.exits(REFUSED).err.contains("demo-ca is gone"));
    assert_eq!(published(&kubernetes, "demo").await, ca);
}
