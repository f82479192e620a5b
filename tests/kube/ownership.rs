//! Ownership across Kubernetes namespaces and servers, under one operator that watches all namespaces.

use std::time::UNIX_EPOCH;

use geminga_client::{Client, Message, Start, SubscriptionName, topic_name};
use kube::api::DeleteParams;
use serde_json::{Value, json};

use crate::{
    apiserver::{Kubernetes, condition},
    harness::{Standalone, eventually, free_port},
};

/// Applies an object, and waits until it is ready.
async fn ready(
    kubernetes: &Kubernetes,
    namespace: &str,
    kind: &str,
    name: &str,
    spec: Value,
) -> Value {
    let metadata = json!({"name": name, "namespace": namespace});
    let object = json!({"apiVersion": "geminga.io/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec});
    kubernetes.make(&object).await;
    kubernetes.settles_in(namespace, kind, name, "True", "AsSpecified").await
}

/// Points the namespace's connection `out` to the server.
async fn connect(kubernetes: &Kubernetes, namespace: &str, server: &Standalone) {
    let spec = json!({"servers": [format!("http://{}", server.address)]});
    ready(kubernetes, namespace, "GemingaConnection", "out", spec).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_topic_whose_connection_is_pointed_to_another_server_does_not_displace_the_owner_there()
 {
    let kubernetes = Kubernetes::start_for_all_namespaces().await;
    let production = Standalone::start(&[]).await;
    let staging = Standalone::start(&[]).await;
    let _operator = kubernetes.operator_for_all_namespaces("operator-0", free_port());
    for (namespace, server) in [("production", &production), ("staging", &staging)] {
        let object =
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
        kubernetes.make(&object).await;
        connect(&kubernetes, namespace, server).await;
    }

    let out = json!({"kind": "GemingaConnection", "name": "out"});
    let brief =
        json!({"clusterRef": out, "deletionPolicy": "Delete", "policies": {"ttlMs": 1_000}});
    let older = ready(&kubernetes, "staging", "Topic", "orders", brief).await;
    // Ages are in whole seconds, and at the same age "production" would win by its name.
    let in_staging = kubernetes.ours_in("staging", "Topic");
    let created = in_staging.get("orders").await.expect("it is there").metadata.creation_timestamp;
    let created_s = created.expect("a time").0.as_second();
    eventually("the next second begins", async || {
        (UNIX_EPOCH.elapsed().ok()?.as_secs().cast_signed() > created_s).then_some(())
    })
    .await;
    let lasting = json!({"clusterRef": out, "policies": {"retentionMs": 60_000}});
    let owner = ready(&kubernetes, "production", "Topic", "orders", lasting).await;
    assert_ne!(older["metadata"]["creationTimestamp"], owner["metadata"]["creationTimestamp"]);
    assert_ne!(older["status"]["clusterId"], owner["status"]["clusterId"]);

    let server = format!("http://{}", production.address);
    let client = Client::builder().server(&server).build().await.expect("a client");
    let (admin, orders) = (client.admin(), topic_name("orders").expect("a name"));
    let billing = SubscriptionName::parse("billing").expect("a name");
    admin.create_subscription(&orders, &billing, Start::Earliest).await.expect("created");
    let producer = client.producer("orders").build().await.expect("a producer");
    for body in ["first", "second", "third"] {
        producer.send(Message::new(body)).await.expect("sent").await.expect("stored");
    }
    let (id, scope) = (admin.topic(&orders).await.expect("it exists").id, orders.to_string());
    let production_is_untouched = async || {
        kubernetes.settles_in("production", "Topic", "orders", "True", "AsSpecified").await;
        assert_eq!(admin.topic(&orders).await.expect("it exists").id, id, "the same topic");
        let own = admin.policies(&scope).await.expect("it answers").own.unwrap_or_default();
        assert_eq!((own.retention_ms, own.ttl_ms), (Some(60_000), None));
        eventually("the backlog has all messages", async || {
            let cursors = admin.subscription(&orders, &billing).await.ok()?.cursors;
            (cursors.iter().map(|cursor| cursor.backlog_messages).sum::<u64>() == 3).then_some(())
        })
        .await;
    };
    production_is_untouched().await;

    connect(&kubernetes, "staging", &production).await;
    let loser = kubernetes.settles_in("staging", "Topic", "orders", "False", "Conflict").await;
    let stalled = condition(&loser, "Stalled");
    assert!(stalled["message"].to_string().contains("production/orders owns"), "{loser}");
    production_is_untouched().await;

    in_staging.delete("orders", &DeleteParams::default()).await.expect("it is there");
    eventually("the staging Topic goes", async || {
        in_staging.get_opt("orders").await.expect("it answers").is_none().then_some(())
    })
    .await;
    production_is_untouched().await;
}
