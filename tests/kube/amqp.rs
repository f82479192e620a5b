//! Exchanges, queues, bindings and policies on a standalone, beginning with the example of the manual.

use geminga_client::topic_name;
use geminga_proto::{admin::v1 as pb, names::NamespaceName};
use serde_json::{Value, json};

use crate::{applications::objects_under, harness::eventually, resources::World};

/// Applies the example's object of this kind with other fields, and returns its name.
async fn apply(world: &World, kind: &str, change: Value) -> Result<String, String> {
    let all = objects_under("Exchanges and queues");
    let object = all.iter().find(|one| one["kind"] == kind).expect(kind);
    let (name, mut spec) =
        (object["metadata"]["name"].as_str().expect(kind), object["spec"].clone());
    spec["clusterRef"] = json!({"kind": "GemingaConnection", "name": "out"});
    for (key, value) in change.as_object().into_iter().flatten() {
        spec[key] = value.clone();
    }
    world.kubernetes.apply(kind, name, spec).await.map(|_| name.to_owned())
}

/// Returns the status as text.
async fn settles(world: &World, kind: &str, change: Value, reason: &str) -> String {
    let name = apply(world, kind, change).await.expect(kind);
    let ready = if reason == "AsSpecified" { "True" } else { "False" };
    world.kubernetes.settles(kind, &name, ready, reason).await["status"].to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topology_is_declared_in_any_order_and_only_a_deletion_policy_deletes_a_queue() {
    let world = World::start().await;
    let (admin, shop) = (&world.admin, NamespaceName::parse("public/shop").expect("a name"));
    for (kind, reason) in [
        ("AmqpBinding", "ParentNotFound"),
        ("AmqpPolicy", "ParentNotFound"),
        ("TopicNamespace", "AsSpecified"),
        ("AmqpQueue", "AsSpecified"),
        ("AmqpBinding", "ParentNotFound"),
        ("AmqpExchange", "AsSpecified"),
        ("AmqpBinding", "AsSpecified"),
        ("AmqpPolicy", "AsSpecified"),
    ] {
        settles(&world, kind, json!({}), reason).await;
    }
    let queue = async || admin.queue(&shop, "billing").await.expect("it exists");
    let default_type =
        async || admin.virtual_host_settings(&shop).await.expect("read").default_queue_type;
    let first = queue().await;
    assert_eq!(
        (first.r#type.as_str(), first.delivery_limit, first.bindings),
        ("quorum", Some(5), 1)
    );
    assert_eq!(default_type().await, "quorum");
    let topic = topic_name(&first.topic).expect("a name");
    let id = admin.topic(&topic).await.expect("it exists").id;

    let gone = pb::DeleteExchangeRequest {
        namespace: shop.to_string(),
        name: "orders".into(),
        if_unused: false,
    };
    assert!(admin.delete_exchange(gone).await.expect("deleted"));
    admin.set_virtual_host_settings(&shop, Default::default()).await.expect("set");
    eventually("drift is corrected", async || {
        (queue().await.bindings == 1 && default_type().await == "quorum").then_some(())
    })
    .await;

    let definition = json!({"definition": {"delivery-limit": 7, "federation-upstream": "a"}});
    let status = settles(&world, "AmqpPolicy", definition, "AsSpecified").await;
    assert!(status.contains("without effect: federation-upstream"), "{status}");
    assert_eq!(queue().await.delivery_limit, Some(7));
    settles(&world, "AmqpPolicy", json!({"pattern": "("}), "ServerRefused").await;
    settles(&world, "AmqpExchange", json!({"type": "fanout"}), "Conflict").await;
    settles(&world, "AmqpQueue", json!({"arguments": {}}), "AsSpecified").await; // the default type
    let shorter = json!({"arguments": {"x-queue-type": "quorum", "x-max-length": 1}});
    assert!(settles(&world, "AmqpQueue", shorter, "Conflict").await.contains("x-max-length"));
    for change in [json!({"routingKey": "other"}), json!({"arguments": {"a": 1}})] {
        let refusal = apply(&world, "AmqpBinding", change).await.expect_err("another binding");
        assert!(refusal.contains("cannot be changed"), "{refusal}");
    }

    world.delete("AmqpQueue", "billing").await;
    settles(&world, "AmqpQueue", json!({}), "AsSpecified").await;
    assert_eq!(admin.topic(&topic).await.expect("it exists").id, id, "kept, and adopted again");
    assert_eq!(queue().await.arguments, first.arguments);

    let delete = async |kind: &str| {
        let name = apply(&world, kind, json!({"deletionPolicy": "Delete"})).await.expect(kind);
        world.kubernetes.settles(kind, &name, "True", "AsSpecified").await;
        world.delete(kind, &name).await;
    };
    delete("AmqpBinding").await;
    delete("AmqpPolicy").await;
    let last = queue().await;
    assert_eq!((last.bindings, last.policy_name.as_str()), (0, ""));
    settles(&world, "AmqpBinding", json!({"arguments": {"a": 1}}), "AsSpecified").await;
    if let Ok(name) = apply(&world, "AmqpBinding", json!({"arguments": {"b": 1}})).await {
        world.kubernetes.settles("AmqpBinding", &name, "False", "InvalidSpec").await;
    }
    assert_eq!(queue().await.bindings, 1, "a renamed argument adds no binding");
    world.delete("AmqpBinding", "paid-orders").await; // the next deletions would wait for it
    delete("AmqpExchange").await;
    delete("AmqpQueue").await;
    assert!(admin.exchanges(&shop).await.expect("listed").iter().all(|one| one.built_in));
    assert!(admin.queues(&shop).await.expect("listed").is_empty());
}
