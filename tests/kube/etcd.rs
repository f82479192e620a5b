//! The production preset's etcd as real processes on loopback, with the chart's arguments, certificates and permissions.

use std::{collections::BTreeSet, fs, path::Path, process::Command};

use futures::future::join_all;
use k8s_openapi::api::{
    apps::v1::StatefulSet,
    batch::v1::Job,
    core::v1::{ConfigMap, PersistentVolumeClaim},
    storage::v1::StorageClass,
};
use kube::{
    Api,
    api::{DeleteParams, ListParams, Patch, PatchParams},
};
use serde_json::{Value, json};

use crate::{
    apiserver::Kubernetes,
    charts::{admitted, restrict},
    command::{Ran, ran},
    harness::{Etcd, Process, eventually, eventually_ok, free_port, http_get},
    helm::{CLUSTER, documents, helm, rendered},
    kubelet::{Container, furnish},
};

const PRODUCTION: &str = "--set=preset=production";
const VOLUMES: &str = "demo-etcd-ha-volumes";
const UNAVAILABLE: i32 = 5;
const NOT_READY: i32 = 7;

struct Member {
    client: u16,
    http: u16,
    peer: u16,
    health: u16,
    process: Option<Process>,
}

struct Store {
    members: [Member; 3],
    objects: Vec<Value>,
    kubernetes: Kubernetes,
}

fn name(number: usize) -> String {
    format!("demo-etcd-ha-{number}")
}

impl Store {
    /// Applies the chart's objects, issues the certificates, and founds the cluster with one key.
    async fn founded(values: &[&str]) -> Self {
        let kubernetes = Kubernetes::bare().await;
        furnish(&kubernetes, &[]).await;
        restrict(&kubernetes).await;
        let args = [&[PRODUCTION, "--show-only=templates/etcd-ha/*"], values].concat();
        let objects = documents(&rendered("demo", CLUSTER, &args).expect("it renders"));
        for object in &objects {
            kubernetes.make(object).await;
        }
        let member = |_: usize| Member {
            client: free_port(),
            http: free_port(),
            peer: free_port(),
            health: free_port(),
            process: None,
        };
        let mut store = Self { members: std::array::from_fn(member), objects, kubernetes };
        let job = &store.spec("Job")["template"];
        admitted(&store.kubernetes, job.clone()).await.expect("restricted");
        ran(store.container("job", &job["spec"], 0).await.command()).await.exits(0);
        store.found().await;
        store.etcdctl(0, &["put", "kept", "yes"]).await.exits(0);
        store
    }

    async fn found(&mut self) {
        for ran in join_all((0..3).map(|number| self.prepare(number, "60s"))).await {
            assert!(ran.exits(0).out.contains("founds a new etcd cluster"));
        }
        self.start(&[0, 1, 2]).await;
    }

    fn spec(&self, kind: &str) -> &Value {
        &self.objects.iter().find(|object| object["kind"] == kind).expect(kind)["spec"]
    }

    /// The pod's first container, which listens on the ports of member `number`.
    async fn container(&self, pod_name: &str, pod: &Value, number: usize) -> Container {
        let own = &self.members[number];
        // Loopback addresses come first, since a port of the test may begin with the same digits.
        let mut ports = vec![
            ("127.0.0.1:2379".to_owned(), own.client),
            ("127.0.0.1:2382".to_owned(), own.http),
            ("0.0.0.0:2379".to_owned(), own.client),
            ("0.0.0.0:2380".to_owned(), own.peer),
            ("0.0.0.0:2381".to_owned(), own.health),
        ];
        for (number, member) in self.members.iter().enumerate() {
            let host = format!("{}.demo-etcd-ha.messaging.svc", name(number));
            ports.push((format!("{host}:2379"), member.client));
            ports.push((format!("{host}:2380"), member.peer));
        }
        let ports: Vec<(&str, u16)> = ports.iter().map(|(at, port)| (at.as_str(), *port)).collect();
        Container::of(&self.kubernetes, pod_name, pod, &ports).await
    }

    async fn etcd(&self, number: usize) -> Container {
        self.container(&name(number), &self.spec("StatefulSet")["template"]["spec"], number).await
    }

    /// Runs a member's init container.
    async fn prepare(&self, number: usize, wait: &str) -> Ran {
        let mut pod = self.spec("StatefulSet")["template"]["spec"].clone();
        pod["containers"] = pod["initContainers"].clone();
        let mut command = self.container(&name(number), &pod, number).await.command();
        command.args(["--wait", wait]);
        ran(command).await
    }

    /// Starts etcd in these pods, and waits until they pass their probes.
    async fn start(&mut self, numbers: &[usize]) {
        for &number in numbers {
            let command = self.etcd(number).await.command();
            let process = Process::start(&name(number), command, self.kubernetes.directory());
            self.members[number].process = Some(process);
        }
        let container = &self.spec("StatefulSet")["template"]["spec"]["containers"][0];
        for member in numbers.iter().map(|number| &self.members[*number]) {
            for probe in ["startupProbe", "readinessProbe", "livenessProbe"] {
                let path = container[probe]["httpGet"]["path"].as_str().expect("a path");
                eventually_ok(async || {
                    let answer = http_get(&format!("127.0.0.1:{}", member.health), path).await;
                    let log = || member.process.as_ref().map(Process::log).unwrap_or_default();
                    answer.filter(|answer| answer.trim() == "ok").ok_or_else(log)
                })
                .await;
            }
        }
    }

    fn stop(&mut self, number: usize) {
        self.members[number].process = None;
    }

    fn lose_volume(&mut self, number: usize) {
        self.stop(number);
        fs::remove_dir_all(self.kubernetes.directory().join(name(number)).join("data"))
            .expect("there");
    }

    /// As `kubectl exec POD -- etcdctl`.
    async fn etcdctl(&self, number: usize, args: &[&str]) -> Ran {
        let etcd = self.etcd(number).await.exec(&[]);
        let mut command = Command::new(Path::new(Etcd::binary()).with_file_name("etcdctl"));
        command.args(args).envs(etcd.get_envs().filter_map(|(key, value)| Some((key, value?))));
        ran(command).await
    }

    async fn ids(&self) -> BTreeSet<u64> {
        let list = self.etcdctl(0, &["member", "list", "-w", "json"]).await.exits(0).json();
        let members = list["members"].as_array().expect("members");
        members.iter().map(|member| member["ID"].as_u64().expect("an id")).collect()
    }

    async fn cluster_id(&self) -> Value {
        let get = self.etcdctl(0, &["get", "kept", "-w", "json"]).await.exits(0).json();
        get["header"]["cluster_id"].clone()
    }

    /// The value of the founding key in this member's own database.
    async fn kept(&self, number: usize) -> String {
        let get = ["get", "kept", "--print-value-only"];
        self.etcdctl(number, &get).await.exits(0).out.trim().to_owned()
    }

    /// Runs the CronJob's container.
    async fn defragment(&self) -> Ran {
        let mut pod = self.spec("CronJob")["jobTemplate"]["spec"]["template"]["spec"].clone();
        pod["containers"] = json!([pod["containers"][1]]);
        let mut command = self.container("hourly", &pod, 0).await.command();
        command.args(["--unused-bytes-min=1000000", "-o", "json"]);
        ran(command).await
    }

    async fn forget_volumes(&self) {
        let maps = self.kubernetes.api::<ConfigMap>();
        maps.delete(VOLUMES, &DeleteParams::default()).await.expect("there");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_lost_its_volume_returns_with_a_new_id_and_all_keys() {
    let mut store = Store::founded(&[]).await;
    let mut pod = store.spec("StatefulSet")["template"].clone();
    let claim = json!({"name": "data", "persistentVolumeClaim": {"claimName": "data"}});
    pod["spec"]["volumes"].as_array_mut().expect("volumes").push(claim);
    admitted(&store.kubernetes, pod).await.expect("restricted");

    let founders = store.ids().await;
    store.stop(1);
    assert!(store.prepare(1, "0s").await.exits(0).out.contains("starts from its data"));
    store.start(&[1]).await;
    assert_eq!(store.ids().await, founders, "a restart changes no id");

    // The last replacement completes the ConfigMap again, as the last founder once did.
    for (number, is_recorded) in [(1, true), (0, false), (1, true), (2, true)] {
        let before = store.ids().await;
        if !is_recorded {
            store.forget_volumes().await;
        }
        store.lose_volume(number);
        // Twice, as when the pod is deleted before etcd starts.
        for _ in 0..2 {
            assert!(
                store.prepare(number, "60s").await.exits(0).out.contains("replaces the member")
            );
        }
        store.start(&[number]).await;
        let after = store.ids().await;
        assert_eq!((after.len(), after.difference(&before).count()), (3, 1));
        assert_eq!(store.kept(number).await, "yes");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_volumes_found_no_second_cluster_until_the_record_is_deleted() {
    let mut store = Store::founded(&[]).await;
    let cluster_id = store.cluster_id().await;
    for lost in [&[0_usize, 1][..], &[0, 1, 2][..]] {
        lost.iter().for_each(|number| store.lose_volume(*number));
        for ran in join_all(lost.iter().map(|number| store.prepare(*number, "2s"))).await {
            assert!(ran.exits(NOT_READY).err.contains(VOLUMES));
        }
    }
    let alone = ran(store.etcd(0).await.command()).await;
    assert!(alone.exits(1).err.contains("config.json"), "etcd does not start by itself");

    // The manual's way to an empty etcd for a restore.
    store.forget_volumes().await;
    assert!(store.prepare(0, "0s").await.exits(NOT_READY).err.contains("all its members"));
    store.found().await;
    assert_eq!(store.kept(0).await, "");
    assert_eq!(store.cluster_id().await, cluster_id, "running brokers accept no other");
}

#[tokio::test(flavor = "multi_thread")]
async fn members_are_defragmented_only_while_all_are_healthy() {
    let mut store = Store::founded(&[]).await;
    let (value, mut revision) = ("x".repeat(100_000), Value::Null);
    for _ in 0..30 {
        let put = store.etcdctl(0, &["put", "large", &value, "-w", "json"]).await.exits(0).json();
        revision = put["header"]["revision"].clone();
    }
    store.etcdctl(0, &["compaction", "--physical", &revision.to_string()]).await.exits(0);
    store.stop(2);
    store.defragment().await.exits(UNAVAILABLE);
    store.prepare(2, "0s").await.exits(0);
    store.start(&[2]).await;

    let mut shrunk = BTreeSet::new();
    eventually("every member shrinks", async || {
        // etcd frees pages with later commits.
        store.etcdctl(0, &["put", "small", "x"]).await.exits(0);
        let rows = store.defragment().await.exits(0).json();
        for row in rows.as_array().expect("rows") {
            if row["after_bytes"].as_i64() < row["before_bytes"].as_i64() {
                shrunk.insert(row["member"].to_string());
            }
        }
        (shrunk.len() == 3).then_some(())
    })
    .await;
    assert_eq!(store.kept(2).await, "yes");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_etcd_accepts_writes_again_once_defragmentation_has_made_space() {
    let store =
        Store::founded(&["--set=etcd.production.quotaBytes=2000000", "--skip-schema-validation"])
            .await;
    let value = "x".repeat(100_000);
    let put = async || store.etcdctl(0, &["put", "large", &value]).await;
    eventually("history fills etcd, so that defragmentation frees too little", async || {
        while put().await.out.contains("OK") {}
        store.defragment().await.err.contains("raise its quota").then_some(())
    })
    .await;
    let get = store.etcdctl(0, &["get", "kept", "-w", "json"]).await.exits(0).json();
    let revision = get["header"]["revision"].to_string();
    store.etcdctl(0, &["compaction", "--physical", &revision]).await.exits(0);
    eventually("the alarm ends", async || {
        store.defragment().await;
        put().await.out.contains("OK").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_restarts_no_member_while_another_is_down() {
    let kubernetes = Kubernetes::start().await;
    let upgrade = |tag: &str| {
        let tag = format!("--set=etcd.bundled.image.tag={tag}");
        let args = ["upgrade", "--install", "demo", CLUSTER, PRODUCTION, &tag];
        helm(Some(&kubernetes.kubeconfig()), &args)
    };
    let report = async |ready: u32, revision: &str| {
        let status = json!({"status": {
            "replicas": 3, "readyReplicas": ready, "currentRevision": "a", "updateRevision": revision,
        }});
        let (sets, params) = (kubernetes.api::<StatefulSet>(), PatchParams::default());
        sets.patch_status("demo-etcd-ha", &params, &Patch::Merge(&status)).await.expect("patched");
    };
    upgrade("v1").expect("installed");
    report(2, "a").await;
    assert!(upgrade("v2").expect_err("refused").contains("one etcd member is not ready"));
    upgrade("v1").expect("the pods stay as they are");
    report(3, "a").await;
    upgrade("v2").expect("all are ready");
    report(2, "b").await;
    upgrade("v1").expect("a stuck rollout can be undone");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_never_moves_a_cluster_to_an_empty_etcd() {
    let kubernetes = Kubernetes::start().await;
    let helm = |args: &[&str]| helm(Some(&kubernetes.kubeconfig()), args);
    let (dev, own) = ("--set=etcd.bundled.enabled=true", "--set=etcd.endpoints={http://e:2379}");
    for (release, before, after) in
        [("dev", dev, PRODUCTION), ("own", own, PRODUCTION), ("three", PRODUCTION, dev)]
    {
        helm(&["install", release, CLUSTER, before]).expect("installed");
        let refusal = helm(&["upgrade", release, CLUSTER, after]).expect_err(release);
        assert!(refusal.contains("would move it to an empty etcd"), "{refusal}");
        helm(&["upgrade", release, CLUSTER, before]).expect("the same values are accepted");
    }
}

async fn allow_expansion(kubernetes: &Kubernetes, allowed: bool) {
    let class = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "disk"},
        "provisioner": "example.test/disk", "allowVolumeExpansion": allowed,
    });
    let classes: Api<StorageClass> = Api::all(kubernetes.client.clone());
    classes.patch("disk", &PatchParams::apply("test"), &Patch::Apply(&class)).await.expect("made");
}

/// Plays the StatefulSet's controller.
async fn bind(kubernetes: &Kubernetes, claim: &str, size: &str) {
    let object = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": claim, "namespace": "messaging"},
        "spec": {
            "accessModes": ["ReadWriteOnce"], "storageClassName": "disk",
            "resources": {"requests": {"storage": size}},
        },
    });
    kubernetes.make(&object).await;
    provide(kubernetes, claim, size).await;
}

/// Plays the storage driver.
async fn provide(kubernetes: &Kubernetes, claim: &str, size: &str) {
    let status = json!({"status": {"phase": "Bound", "capacity": {"storage": size}}});
    let (claims, params) = (kubernetes.api::<PersistentVolumeClaim>(), PatchParams::default());
    claims.patch_status(claim, &params, &Patch::Merge(&status)).await.expect("patched");
}

async fn requested(kubernetes: &Kubernetes, claim: &str) -> Value {
    let claim = kubernetes.api::<PersistentVolumeClaim>().get(claim).await.expect("there");
    json!(claim)["spec"]["resources"]["requests"]["storage"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn volumes_grow_in_one_upgrade_that_restarts_nothing_and_can_be_rolled_back() {
    let kubernetes = Kubernetes::start().await;
    furnish(&kubernetes, &[]).await;
    let helm = |args: &[&str]| helm(Some(&kubernetes.kubeconfig()), args);
    for (release, etcd, kind, set, members) in [
        ("three", PRODUCTION, "production", "three-etcd-ha", 3),
        ("one", "--set=etcd.bundled.enabled=true", "bundled", "one-etcd", 1),
    ] {
        let upgrade = |storage: &str| {
            let storage = format!("--set=etcd.{kind}.storage.{storage}");
            helm(&["upgrade", "--install", release, CLUSTER, etcd, &storage])
        };
        let refusal = |storage: &str| upgrade(storage).expect_err(storage);
        let spec = async || kubernetes.api::<StatefulSet>().get(set).await.expect("there").spec;
        let claims = Vec::from_iter((0..members).map(|number| format!("data-{set}-{number}")));
        upgrade("size=16Gi").expect("installed");
        let first = spec().await;
        allow_expansion(&kubernetes, false).await;
        join_all(claims.iter().map(|claim| bind(&kubernetes, claim, "16Gi"))).await;
        assert!(refusal("size=8Gi").contains("cannot shrink"));
        assert!(refusal("storageClass=other").contains("cannot change their storage class"));
        assert!(refusal("size=32Gi").contains("the storage class disk cannot expand"));
        allow_expansion(&kubernetes, true).await;
        upgrade("size=32Gi").expect("upgraded");
        assert_eq!(spec().await, first);

        let jobs = kubernetes.api::<Job>().list(&ListParams::default()).await.expect("listed");
        let mut jobs = jobs.items.iter().map(|job| json!(job)["spec"]["template"]["spec"].clone());
        let pod = jobs.find(|pod| pod["serviceAccountName"] == format!("{set}-grow"));
        let job = Container::of(&kubernetes, set, &pod.expect("a Job"), &[]).await;
        let grow = async |wait: &str| {
            let mut command = job.command();
            command.args(["--wait", wait]);
            ran(command).await
        };
        eventually("the claims request the size", async || {
            grow("0s").await.exits(NOT_READY);
            let sizes = join_all(claims.iter().map(|claim| requested(&kubernetes, claim))).await;
            sizes.iter().all(|size| size == "32Gi").then_some(())
        })
        .await;
        join_all(claims.iter().map(|claim| provide(&kubernetes, claim, "32Gi"))).await;
        grow("60s").await.exits(0);
        assert!(refusal("size=24Gi").contains("32Gi or more"));

        helm(&["rollback", release, "1"]).expect("rolled back");
        upgrade("size=16Gi").expect("the values of that revision are still accepted");
        assert_eq!(spec().await, first);
        assert_eq!(requested(&kubernetes, &claims[0]).await, "32Gi");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_member_gives_its_new_claim_the_grown_size() {
    let mut store = Store::founded(&[]).await;
    store.kubernetes.define().await;
    allow_expansion(&store.kubernetes, true).await;
    for size in ["16Gi", "32Gi"] {
        let size = format!("--set=etcd.production.storage.size={size}");
        let adopt = ["--take-ownership", "--force-conflicts"];
        let args = ["upgrade", "--install", "demo", CLUSTER, PRODUCTION, &size, adopt[0], adopt[1]];
        helm(Some(&store.kubernetes.kubeconfig()), &args).expect("upgraded");
    }
    store.lose_volume(1);
    bind(&store.kubernetes, "data-demo-etcd-ha-1", "16Gi").await;
    assert!(store.prepare(1, "60s").await.exits(0).out.contains("replaces the member"));
    assert_eq!(requested(&store.kubernetes, "data-demo-etcd-ha-1").await, "32Gi");
}
