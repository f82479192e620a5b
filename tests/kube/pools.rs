//! Clusters and bookie pools: verified drains, rolling upgrades behind a health check, and volumes. The test plays the
//! StatefulSet's controller.

use std::collections::BTreeSet;

use geminga_operator::crd::{BookiePool, GemingaCluster};
use k8s_openapi::api::{
    apps::v1::{Deployment, StatefulSet},
    core::v1::{PersistentVolumeClaim, Pod},
    events::v1::Event,
    storage::v1::StorageClass,
};
use kube::{
    Api, ResourceExt,
    api::{DeleteParams, ListParams, Patch, PatchParams, PostParams},
};
use serde_json::{Value, json};

use crate::{
    apiserver::{Kubernetes, condition},
    harness::{eventually, eventually_ok},
    scripted::{Running, Scripted},
};

/// The annotation that lets a bookie start on an empty volume.
pub(crate) const PERMISSION: &str = "geminga.io/take-new-incarnation";

/// An API server, a scripted cluster, and an operator. The test acts as the StatefulSet's controller.
pub(crate) struct World {
    pub(crate) kubernetes: Kubernetes,
    pub(crate) server: Scripted,
}

impl World {
    /// A cluster `demo` with a pool `main` of `replicas` bookies, all of them up.
    pub(crate) async fn start(replicas: i32) -> (Self, Running) {
        let world = Self { kubernetes: Kubernetes::start().await, server: Scripted::new() };
        let operator = world.server.operator(&world.kubernetes, "operator");
        world.server.say(|_| {});
        let classes: Api<StorageClass> = Api::all(world.kubernetes.client.clone());
        let class = json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "standard"},
            "provisioner": "example.com/none", "allowVolumeExpansion": true,
        });
        let params = PatchParams::apply("test");
        classes.patch("standard", &params, &Patch::Apply(&class)).await.expect("a class");
        world.image("geminga:1").await;
        world.pool(replicas, "10Gi").await;
        world
            .until("the pool is ready", async || {
                world.ready("BookiePool", "main", "AsSpecified").await
            })
            .await;
        (world, operator)
    }

    pub(crate) async fn image(&self, image: &str) {
        // The API server stores these values as 500m and 1Gi, which must not count as a change.
        let resources = json!({"requests": {"cpu": "0.5", "memory": "1024Mi"}});
        let spec = json!({
            "image": image, "etcd": {"endpoints": ["http://etcd:2379"]},
            "brokers": {"replicas": 2, "resources": resources},
        });
        self.kubernetes.apply("GemingaCluster", "demo", spec).await.expect("sound");
    }

    pub(crate) async fn pool(&self, replicas: i32, size: &str) {
        let storage = json!({"size": size, "storageClass": "standard"});
        let resources = json!({"limits": {"cpu": "1500m", "memory": "0.5Gi"}});
        let spec = json!({
            "cluster": "demo", "replicas": replicas, "storage": storage, "resources": resources,
        });
        self.kubernetes.apply("BookiePool", "main", spec).await.expect("sound");
    }

    pub(crate) async fn ready(&self, kind: &str, name: &str, reason: &str) -> Option<()> {
        let object = self.kubernetes.get(kind, name).await?;
        let ready = condition(&object, "Ready");
        let present = ready["observedGeneration"] == object["metadata"]["generation"];
        (present && ready["status"] == "True" && ready["reason"] == reason).then_some(())
    }

    async fn stopped(&self, kind: &str, name: &str) -> Option<()> {
        let object = self.kubernetes.get(kind, name).await?;
        let idle = condition(&object, "Reconciling");
        let present = idle["observedGeneration"] == object["metadata"]["generation"];
        (present && idle["reason"] == "Stopped").then_some(())
    }

    pub(crate) async fn status(&self) -> Value {
        self.kubernetes.get("BookiePool", "main").await.unwrap_or_default()["status"].clone()
    }

    /// Waits for a condition, and plays the controller meanwhile.
    pub(crate) async fn until<T>(
        &self,
        what: &str,
        mut condition: impl AsyncFnMut() -> Option<T>,
    ) -> T {
        eventually_ok(async || {
            self.play().await;
            match condition().await {
                Some(found) => Ok(found),
                None => Err(format!("{what}; the pool says {}", self.status().await)),
            }
        })
        .await
    }

    /// One turn of a StatefulSet's controller, and of the bookies that start and stop.
    pub(crate) async fn play(&self) {
        let sets: Api<StatefulSet> = self.kubernetes.api();
        let Some(set) = sets.get_opt("main-bookie").await.expect("it answers") else { return };
        let set = json!(set);
        let wanted = set["spec"]["replicas"].as_i64().expect("a number");
        let pods = self.pods().await;
        for ordinal in 0..wanted {
            let name = format!("main-bookie-{ordinal}");
            if self.claim(&name, &set).await && !pods.contains(&name) {
                self.pod(&name, &set["spec"]["template"]).await;
            }
        }
        for pod in self.kubernetes.api::<Pod>().list(&ListParams::default()).await.expect("listed")
        {
            let is_permitted =
                pod.annotations().get(PERMISSION).is_some_and(|value| value == "true");
            if is_permitted && json!(pod)["status"]["phase"] == "Pending" {
                self.start_container(&json!(pod)).await;
            }
        }
        self.release_claims().await;
        for name in pods {
            let ordinal: i64 = name["main-bookie-".len()..].parse().expect("a number");
            if ordinal >= wanted {
                let api: Api<Pod> = self.kubernetes.api();
                api.delete(&name, &DeleteParams::default()).await.expect("deleted");
            }
        }
    }

    /// Lets deleted claims go once their pod is gone, as the protection of claims in use does.
    async fn release_claims(&self) {
        let api: Api<PersistentVolumeClaim> = self.kubernetes.api();
        let pods = self.pods().await;
        for claim in api.list(&ListParams::default()).await.expect("it answers") {
            let name = claim.name_any();
            let used = pods.contains(name.trim_start_matches("data-"));
            if claim.metadata.deletion_timestamp.is_some() && !used {
                let patch = json!({"metadata": {"finalizers": null}});
                let patch = Patch::Merge(&patch);
                api.patch(&name, &PatchParams::default(), &patch).await.expect("let go");
            }
        }
    }

    pub(crate) async fn pods(&self) -> BTreeSet<String> {
        let api: Api<Pod> = self.kubernetes.api();
        let all = api.list(&ListParams::default()).await.expect("it answers");
        all.items.iter().map(ResourceExt::name_any).collect()
    }

    pub(crate) async fn claims(&self) -> BTreeSet<String> {
        let api: Api<PersistentVolumeClaim> = self.kubernetes.api();
        let all = api.list(&ListParams::default()).await.expect("it answers");
        let going = |claim: &&PersistentVolumeClaim| claim.metadata.deletion_timestamp.is_none();
        all.items.iter().filter(going).map(ResourceExt::name_any).collect()
    }

    /// Creates the pod. One that lacks the permission for its empty volume does not start.
    async fn pod(&self, name: &str, template: &Value) {
        let api: Api<Pod> = self.kubernetes.api();
        let mut metadata = template["metadata"].clone();
        metadata["name"] = json!(name);
        let mut spec = template["spec"].clone();
        spec["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": format!("data-{name}")}}]);
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
        let pod = serde_json::from_value(pod).expect("a pod");
        let pod = api.create(&PostParams::default(), &pod).await.expect("the template makes a pod");
        if !pod.annotations().contains_key(PERMISSION) {
            self.start_container(&json!(pod)).await;
        }
    }

    /// The image `geminga:missing` does not exist, and `geminga:old` is below the feature level.
    async fn start_container(&self, pod: &Value) {
        let api: Api<Pod> = self.kubernetes.api();
        let name = pod["metadata"]["name"].as_str().expect("a name");
        let image = &pod["spec"]["containers"][0]["image"];
        let runs = image != "geminga:missing" && image != "geminga:old";
        let container = |state: Value| json!([{"name": "bookie", "image": "i", "imageID": "", "ready": runs, "restartCount": 0, "state": state}]);
        let status = if runs {
            let ready = json!([{"type": "Ready", "status": "True"}]);
            json!({"phase": "Running", "conditions": ready, "containerStatuses": container(json!({"running": {}}))})
        } else if image == "geminga:old" {
            let message = geminga_metadata::ClusterError::Newer { level: 12 }.to_string();
            let ended = json!({"terminated": {"exitCode": 4, "message": message}});
            json!({"phase": "Running", "containerStatuses": container(ended)})
        } else {
            let waiting = json!({"reason": "ImagePullBackOff", "message": "no such image"});
            json!({"phase": "Pending", "containerStatuses": container(json!({"waiting": waiting}))})
        };
        let status = json!({"status": status});
        let patch = Patch::Merge(&status);
        api.patch_status(name, &PatchParams::default(), &patch).await.expect("a status");
        if runs {
            self.server.bookie(name, |bookie| bookie.registered = true);
        }
    }

    /// Creates the claim, or grows it to the size that it asks for. Returns false if it is being deleted: it gets no pod then.
    async fn claim(&self, pod: &str, set: &Value) -> bool {
        let api: Api<PersistentVolumeClaim> = self.kubernetes.api();
        let name = format!("data-{pod}");
        let found = api.get_opt(&name).await.expect("it answers");
        if found.is_none() {
            let claim = json!({
                "apiVersion": "v1", "kind": "PersistentVolumeClaim",
                "metadata": {"name": name, "labels": set["spec"]["selector"]["matchLabels"]},
                "spec": set["spec"]["volumeClaimTemplates"][0]["spec"],
            });
            let claim = serde_json::from_value(claim).expect("a claim");
            api.create(&PostParams::default(), &claim).await.expect("a claim");
        }
        let found = json!(api.get(&name).await.expect("there"));
        let asked = &found["spec"]["resources"]["requests"]["storage"];
        if found["status"]["capacity"]["storage"] != *asked {
            let status = json!({"status": {"phase": "Bound", "capacity": {"storage": asked}}});
            let patch = Patch::Merge(&status);
            api.patch_status(&name, &PatchParams::default(), &patch).await.expect("a status");
        }
        found["metadata"]["deletionTimestamp"].is_null()
    }

    /// Removes the bookie from the server's list, which is the evidence that its drain is done.
    pub(crate) fn prove(&self, bookie: &str) {
        self.server.say(|facts| facts.bookies.retain(|known| known.id != bookie));
    }
}

fn names(prefix: &str, ordinals: std::ops::Range<u32>) -> BTreeSet<String> {
    ordinals.map(|ordinal| format!("{prefix}main-bookie-{ordinal}")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn fewer_bookies_drain_one_by_one_over_a_restart_and_volumes_are_deleted_only_with_evidence()
{
    let (world, operator) = World::start(5).await;
    world.pool(3, "10Gi").await;
    world
        .until("the highest one is drained", async || {
            (world.server.calls() == ["drain main-bookie-4"]).then_some(())
        })
        .await;

    // Another operator continues where the first one was killed.
    operator.kill();
    let _operator = world.server.operator(&world.kubernetes, "next");
    world.server.bookie("main-bookie-4", |bookie| {
        if let Some(drain) = &mut bookie.drain {
            drain.blocked = "2 bookies would stay writable, ledgers need 3".into();
        }
    });
    world
        .until("a condition names what keeps it", async || {
            let status = world.status().await;
            let ready = condition(&json!({"status": status}), "Ready");
            let says = ready["message"].as_str()?.contains("would stay writable");
            (says && ready["reason"] == "DrainBlocked").then_some(())
        })
        .await;
    assert_eq!(world.pods().await, names("", 0..5), "nothing is deleted without the evidence");
    assert_eq!(world.claims().await, names("data-", 0..5));
    assert_eq!(world.server.calls(), ["drain main-bookie-4"], "asked once");

    world.prove("main-bookie-4");
    world
        .until("its pod and its volume go, and the next one is drained", async || {
            let calls = world.server.calls() == ["drain main-bookie-4", "drain main-bookie-3"];
            (calls && world.claims().await == names("data-", 0..4)).then_some(())
        })
        .await;
    assert_eq!(world.pods().await, names("", 0..4));

    // The number is raised again: the drain under way is cancelled, and the bookie that had gone comes back empty.
    world.pool(5, "10Gi").await;
    world
        .until("all five are there again", async || {
            world.ready("BookiePool", "main", "AsSpecified").await?;
            (world.pods().await == names("", 0..5)).then_some(())
        })
        .await;
    assert!(world.server.calls().contains(&"cancel main-bookie-3".to_owned()));
    assert_eq!(world.status().await["drains"], Value::Null);

    // The number is lowered again: the bookie that came back needs new evidence.
    let asked = world.server.calls().len();
    world.pool(3, "10Gi").await;
    for (ordinal, left) in [(4, 4), (3, 3)] {
        let bookie = format!("main-bookie-{ordinal}");
        world
            .until("it is drained", async || {
                (world.server.calls().last() == Some(&format!("drain {bookie}"))).then_some(())
            })
            .await;
        assert_eq!(world.claims().await, names("data-", 0..left + 1), "not before the evidence");
        world.prove(&bookie);
        world
            .until("its volume goes", async || {
                (world.claims().await == names("data-", 0..left)).then_some(())
            })
            .await;
    }
    world
        .until("the pool is ready", async || world.ready("BookiePool", "main", "AsSpecified").await)
        .await;
    assert_eq!(world.server.calls()[asked..], ["drain main-bookie-4", "drain main-bookie-3"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_image_breaks_one_bookie_whose_pod_is_named_and_the_old_image_mends_it() {
    let (world, _operator) = World::start(3).await;
    let before = uids(&world).await;
    world.image("geminga:missing").await;
    world
        .until("a condition names the pod and the reason", async || {
            let status = world.status().await;
            let ready = condition(&json!({"status": status}), "Ready");
            let message = ready["message"].as_str()?;
            let says = message.contains("pod main-bookie-2: ImagePullBackOff: no such image");
            (says && ready["reason"] == "PodFailing").then_some(())
        })
        .await;
    assert_eq!(uids(&world).await.intersection(&before).count(), 2, "the others serve on");
    let events: Api<Event> = world.kubernetes.api();
    eventually("an Event warns", async || {
        let all = events.list(&ListParams::default()).await.ok()?;
        let warns = |event: &&Event| event.type_.as_deref() == Some("Warning");
        all.iter()
            .filter(warns)
            .find(|event| event.reason.as_deref() == Some("PodFailing"))
            .map(drop)
    })
    .await;

    // The bookie's lease still stands, and ledgers lack copies. Neither matters for a process that does not run.
    world.server.say(|facts| facts.under_replicated = 3);
    world.image("geminga:1").await;
    world
        .until("all three run", async || world.ready("BookiePool", "main", "AsSpecified").await)
        .await;
    let after = uids(&world).await;
    assert_eq!((after.len(), after.intersection(&before).count()), (3, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_turn_that_panics_hurts_no_other_object_and_is_tried_again() {
    let kubernetes = Kubernetes::start().await;
    let server = Scripted::new();
    server.say(|_| {});
    let _operator = server.operator(&kubernetes, "operator");
    let spec = json!({"servers": ["http://anywhere:1"]});
    kubernetes.apply("GemingaConnection", "out", spec).await.expect("sound");
    let spec = json!({"clusterRef": {"kind": "GemingaConnection", "name": "out"}});
    for topic in ["poison", "fine", "poison-not"] {
        kubernetes.apply("Topic", topic, spec.clone()).await.expect("sound");
    }
    for topic in ["fine", "poison-not"] {
        kubernetes.settles("Topic", topic, "True", "AsSpecified").await;
    }
    // A paused object does not reach the code that panics, so its next turn succeeds.
    let annotations = json!({"geminga.io/paused": "true"});
    kubernetes.apply_with("Topic", "poison", spec, annotations).await.expect("sound");
    kubernetes.settles("Topic", "poison", "Unknown", "Paused").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_replaces_one_bookie_at_a_time_when_that_is_safe_and_brokers_last() {
    let (world, _operator) = World::start(3).await;
    let deployments: Api<Deployment> = world.kubernetes.api();
    let image = async || {
        let live = json!(deployments.get("demo-broker").await.expect("there"));
        live["spec"]["template"]["spec"]["containers"][0]["image"].clone()
    };
    eventually("the brokers are there", async || {
        deployments.get_opt("demo-broker").await.expect("it answers")
    })
    .await;
    assert_eq!(image().await, "geminga:1");
    let before = uids(&world).await;

    world.server.say(|facts| facts.under_replicated = 2);
    world.image("geminga:2").await;
    eventually_ok(async || {
        let status = world.status().await;
        let ready = condition(&json!({"status": status}), "Ready");
        if ready["reason"] == "RollBlocked" {
            Ok(())
        } else {
            Err(format!("the upgrade is paused: {ready}"))
        }
    })
    .await;
    assert_eq!(uids(&world).await, before, "no pod goes while ledgers lack copies");
    assert_eq!(image().await, "geminga:1");

    world.server.say(|facts| facts.under_replicated = 0);
    let mut replaced = Vec::new();
    for left in (0..3).rev() {
        // While one pod is being replaced, no other one may be missing.
        let gone = eventually("the next one goes", async || {
            let there = world.pods().await;
            let missing: Vec<String> = names("", 0..3).difference(&there).cloned().collect();
            assert!(missing.len() <= 1, "one at a time: {missing:?}");
            missing.into_iter().next()
        })
        .await;
        world.server.bookie(&gone, |bookie| bookie.registered = false);
        replaced.push(gone);
        if left > 0 {
            assert_eq!(image().await, "geminga:1", "brokers wait");
        }
        world.play().await;
    }
    assert_eq!(replaced, ["main-bookie-2", "main-bookie-1", "main-bookie-0"]);
    world.until("brokers follow", async || (image().await == "geminga:2").then_some(())).await;
    world
        .until("the pool is ready", async || world.ready("BookiePool", "main", "AsSpecified").await)
        .await;
    assert_eq!(world.status().await["image"], "geminga:2");

    // A user scales the brokers by hand.
    let patch = json!({"spec": {"replicas": 9}});
    let patch = Patch::Merge(&patch);
    deployments.patch("demo-broker", &PatchParams::default(), &patch).await.expect("patched");
    eventually("drift is corrected", async || {
        let live = json!(deployments.get("demo-broker").await.ok()?);
        (live["spec"]["replicas"] == 2).then_some(())
    })
    .await;
}

pub(crate) async fn uids(world: &World) -> BTreeSet<String> {
    let api: Api<Pod> = world.kubernetes.api();
    let all = api.list(&ListParams::default()).await.expect("it answers");
    all.items.iter().filter_map(ResourceExt::uid).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn volumes_grow_and_the_statefulset_is_made_anew_around_its_pods() {
    let (world, _operator) = World::start(3).await;
    let sets: Api<StatefulSet> = world.kubernetes.api();
    let before = uids(&world).await;
    world.pool(3, "20Gi").await;
    let size = async || {
        let set = json!(sets.get_opt("main-bookie").await.expect("it answers")?);
        set.pointer("/spec/volumeClaimTemplates/0/spec/resources/requests/storage").cloned()
    };
    // No garbage collector runs here: the set stays marked as deleted until the test removes it.
    world
        .until("the claim template has the new size", async || {
            let set = sets.get_opt("main-bookie").await.expect("it answers");
            if let Some(set) = set.filter(|set| set.metadata.deletion_timestamp.is_some()) {
                let patch = json!({"metadata": {"finalizers": null}});
                let patch = Patch::Merge(&patch);
                sets.patch(&set.name_any(), &PatchParams::default(), &patch).await.expect("let go");
            }
            (size().await? == "20Gi").then_some(())
        })
        .await;
    world
        .until("the pool is ready", async || world.ready("BookiePool", "main", "AsSpecified").await)
        .await;
    assert_eq!(uids(&world).await, before, "no pod was touched");
    let claims: Api<PersistentVolumeClaim> = world.kubernetes.api();
    for claim in claims.list(&ListParams::default()).await.expect("it answers") {
        assert_eq!(json!(claim)["spec"]["resources"]["requests"]["storage"], "20Gi");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reinstall_names_the_volumes_without_a_pool_and_then_starts_all_their_bookies() {
    let (world, _operator) = World::start(5).await;
    // As an uninstall and the garbage collector do. The server stays, to say which bookies it knows.
    let now = DeleteParams::default();
    world.kubernetes.api::<BookiePool>().delete("main", &now).await.expect("deleted");
    let sets = world.kubernetes.api::<StatefulSet>();
    eventually("the pool's objects are gone", async || {
        sets.delete("main-bookie", &now).await.ok();
        for pod in world.pods().await {
            world.kubernetes.api::<Pod>().delete(&pod, &now).await.ok();
            world.server.bookie(&pod, |bookie| bookie.registered = false);
        }
        let cluster = world.kubernetes.get("GemingaCluster", "demo").await?;
        let stalled = condition(&cluster, "Stalled");
        let says = stalled["message"].as_str()?.contains("data-main-bookie-4");
        (says && stalled["status"] == "True" && stalled["reason"] == "PoolMissing").then_some(())
    })
    .await;

    world.pool(3, "10Gi").await;
    world
        .until("all five run, and the highest is drained", async || {
            let drains = world.server.calls().contains(&"drain main-bookie-4".to_owned());
            (drains && world.pods().await == names("", 0..5)).then_some(())
        })
        .await;
    assert_eq!(world.claims().await, names("data-", 0..5));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_stops_its_brokers_first_ignores_scaling_and_starts_with_all_its_volumes() {
    let (world, _operator) = World::start(4).await;
    let deployments: Api<Deployment> = world.kubernetes.api();
    let brokers = async || json!(deployments.get("demo-broker").await.ok())["spec"].clone();
    let template = eventually("brokers", async || brokers().await.get("template").cloned()).await;
    let pods: Api<Pod> = world.kubernetes.api();
    let mut broker = template;
    broker["metadata"]["name"] = json!("broker");
    let broker: Pod = serde_json::from_value(broker).expect("a pod");
    pods.create(&PostParams::default(), &broker).await.expect("created");
    let change = async |spec: Value| {
        let (clusters, patch) = (world.kubernetes.api::<GemingaCluster>(), json!({"spec": spec}));
        clusters
            .patch("demo", &PatchParams::default(), &Patch::Merge(&patch))
            .await
            .expect("sound");
    };

    change(json!({"stopped": true})).await;
    eventually("the bookies wait for the broker's pod", async || {
        let ready = condition(&json!({"status": world.status().await}), "Ready");
        let waits = ready["message"].as_str()?.contains("waiting for pod broker");
        (waits && brokers().await["replicas"] == 0).then_some(())
    })
    .await;
    assert_eq!(world.status().await["replicas"], 4);
    pods.delete("broker", &DeleteParams::default()).await.expect("deleted");
    world.until("stopped", async || world.stopped("GemingaCluster", "demo").await).await;

    change(json!({"brokers": {"replicas": 5}})).await;
    world.pool(3, "10Gi").await;
    for (kind, name) in [("GemingaCluster", "demo"), ("BookiePool", "main")] {
        world.until("still stopped", async || world.stopped(kind, name).await).await;
    }
    assert_eq!(brokers().await["replicas"], 0);
    assert_eq!((world.pods().await, world.claims().await), (names("", 0..0), names("data-", 0..4)));
    assert_eq!(world.server.calls(), [""; 0], "nothing is drained");

    change(json!({"stopped": false})).await;
    world
        .until("every volume has its bookie", async || {
            let has_brokers = brokers().await["replicas"] == 5;
            (has_brokers && world.pods().await == names("", 0..4)).then_some(())
        })
        .await;
}
