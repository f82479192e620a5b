//! A Mirror on a standalone. Its source is another one, or that one's Kafka listener.

use geminga_client::{Client, topic_name};
use geminga_proto::admin::v1::{PromoteMirrorRequest, SwitchMirrorRequest};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::{Api, api::DeleteParams};
use serde_json::{Value, json};

use crate::{
    apiserver::{Kubernetes, NAMESPACE, condition},
    harness::{Standalone, eventually, free_address, free_port},
    resources::World,
};

async fn apply(kubernetes: &Kubernetes, kind: &str, name: &str, mut spec: Value) {
    spec["clusterRef"] = json!({"kind": "GemingaConnection", "name": "out"});
    kubernetes.apply(kind, name, spec).await.expect("sound");
}

async fn waits(kubernetes: &Kubernetes, kind: &str, name: &str, words: &str) {
    eventually(words, async || {
        let said = condition(&kubernetes.get(kind, name).await?, "Reconciling");
        (said["status"] == "True" && said["message"].as_str()?.contains(words)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_and_subscriptions_wait_for_a_mirror_and_its_deletion_deletes_nothing() {
    let kafka = free_address();
    let source = Standalone::start(&["--kafka-listen", &kafka]).await;
    let server = format!("http://{}", source.address);
    let client = Client::builder().server(&server).build().await.expect("a client");
    let orders = topic_name("orders").expect("a name");
    client.admin().create_topic(&orders, 2).await.expect("created");

    let world = World::start().await;
    let (kubernetes, admin) = (&world.kubernetes, &world.admin);
    let kafka =
        json!({"bootstrapServers": [kafka], "credentialsSecret": "login", "skipAcls": true});
    apply(kubernetes, "Mirror", "old", json!({"kafka": kafka})).await;
    apply(kubernetes, "Topic", "orders", json!({"policies": {"ttlMs": 60_000}})).await;
    apply(kubernetes, "Subscription", "audit", json!({"topic": "public/default/orders"})).await;
    waits(kubernetes, "Mirror", "old", "Secret login").await;
    waits(kubernetes, "Topic", "orders", "Mirror old").await;
    assert!(admin.topic(&orders).await.is_err(), "the name is kept for the copy");

    let metadata = json!({"name": "login", "namespace": NAMESPACE, "annotations": {"geminga.io/mirror": "old"}});
    kubernetes.make(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata})).await;
    waits(kubernetes, "Topic", "orders", "STANDBY").await;
    waits(kubernetes, "Subscription", "audit", "Mirror old").await;
    let limited = json!({"kafka": kafka, "bytesPerSecond": 4_096});
    apply(kubernetes, "Mirror", "old", limited).await;
    let ready = kubernetes.settles("Mirror", "old", "True", "AsSpecified").await;
    assert!(ready["status"]["lagSeconds"].is_i64(), "{ready}");

    let promote = PromoteMirrorRequest { name: "old".into(), force: true, ..Default::default() };
    admin.promote_mirror(promote).await.expect("promoted");
    kubernetes.settles("Topic", "orders", "True", "AsSpecified").await;
    kubernetes.settles("Subscription", "audit", "True", "AsSpecified").await;

    world.delete("Mirror", "old").await;
    let left = admin.mirrors().await.expect("it answers").pop().expect("it stays");
    assert_eq!(left.promoted_topics, 1);
    assert_eq!(left.spec.expect("a spec").bytes_per_second, 4_096);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_works_before_the_definition_of_mirrors_is_installed() {
    const NAME: &str = "mirrors.geminga.io";
    let kubernetes = Kubernetes::start().await;
    let crds: Api<CustomResourceDefinition> = Api::all(kubernetes.client.clone());
    crds.delete(NAME, &DeleteParams::default()).await.expect("deleted");
    eventually("the kind is gone", async || {
        crds.get_opt(NAME).await.expect("it answers").is_none().then_some(())
    })
    .await;
    let standalone = Standalone::start(&[]).await;
    let _operator = kubernetes.operator("operator-0", free_port());
    let spec = json!({"servers": [format!("http://{}", standalone.address)]});
    kubernetes.apply("GemingaConnection", "out", spec).await.expect("sound");
    apply(&kubernetes, "Topic", "orders", json!({})).await;
    kubernetes.settles("Topic", "orders", "True", "AsSpecified").await;

    kubernetes.define().await;
    let kafka = json!({"bootstrapServers": [standalone.address], "credentialsSecret": "login"});
    apply(&kubernetes, "Mirror", "old", json!({"kafka": kafka})).await;
    waits(&kubernetes, "Mirror", "old", "Secret login").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn resources_of_a_standby_wait_for_a_switch_which_no_sync_undoes() {
    let source = Standalone::start(&[]).await;
    let server = format!("http://{}", source.address);
    let client = Client::builder().server(&server).build().await.expect("a client");
    client.admin().create_topic(&topic_name("orders").expect("a name"), 2).await.expect("created");

    let world = World::start().await;
    let (kubernetes, admin) = (&world.kubernetes, &world.admin);
    let no_source = json!({"clusterRef": {"kind": "GemingaConnection", "name": "out"}});
    let refusal = kubernetes.apply("Mirror", "dr", no_source).await.expect_err("it has no source");
    assert!(format!("{refusal:?}").contains("either spec.kafka or spec.geminga"), "{refusal:?}");
    let geminga = json!({"urls": [server], "namespaces": ["public/default"], "credentialsSecret": "login", "roundMs": 100});
    apply(kubernetes, "Mirror", "dr", json!({"geminga": geminga})).await;
    for topic in ["orders", "offers"] {
        apply(kubernetes, "Topic", topic, json!({})).await;
        waits(kubernetes, "Topic", topic, "Mirror dr").await;
    }

    let metadata = json!({"name": "login", "namespace": NAMESPACE, "annotations": {"geminga.io/mirror": "dr"}});
    kubernetes.make(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata})).await;
    kubernetes.settles("Topic", "orders", "True", "AsSpecified").await;
    waits(kubernetes, "Topic", "offers", "STANDBY").await;
    for (name, digit, role) in [("app", "a", "publish"), ("peer", "b", "mirror")] {
        let user = format!("user:{name}");
        let grant = json!({"principal": user, "role": role, "scope": "public/default"});
        apply(kubernetes, "Grant", name, grant).await;
        let spec = json!({"name": user, "tokenHashes": [digit.repeat(64)]});
        apply(kubernetes, "Principal", name, spec).await;
    }
    waits(kubernetes, "Principal", "app", "Mirror dr").await;
    // This server takes no token from an anonymous operator, so its refusal shows that a Principal does not wait.
    kubernetes.settles("Principal", "peer", "False", "ServerRefused").await;

    let switch = SwitchMirrorRequest { name: "dr".into(), ..Default::default() };
    assert!(admin.switch_mirror(switch).await.expect("switched").done);
    kubernetes.settles("Topic", "offers", "True", "AsSpecified").await;
    apply(kubernetes, "Mirror", "dr", json!({"geminga": geminga, "bytesPerSecond": 4_096})).await;
    let ready = kubernetes.settles("Mirror", "dr", "True", "AsSpecified").await;
    assert_eq!(ready["status"]["state"], "writable");
    kubernetes.settles("Principal", "app", "False", "ServerRefused").await;
}
