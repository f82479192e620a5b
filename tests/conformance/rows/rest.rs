//! The same promises over plain HTTP, and as CloudEvents.

use std::sync::Arc;

use serde_json::{Value, json};

use super::topic;
use crate::{client::settings, consumer::open, http, world::World};

/// The path of a call below a topic.
fn path(topic: &str, rest: &str) -> String {
    format!("/v1/topics/{topic}{rest}")
}

pub(crate) async fn publish_pull_settle(world: Arc<World>) {
    let topic = topic("rest");
    let made = world.post("/v1/topics", "application/json", &json!({"name": topic})).await;
    assert_eq!(made.status, 200, "{}", made.body);
    let work = json!({
        "name": "work",
        "start": "SUBSCRIPTION_START_EARLIEST",
        "settings": {"type": "SUBSCRIPTION_TYPE_SHARED"},
    });
    let made = world.post(&path(&topic, "/subscriptions"), "application/json", &work).await;
    assert_eq!(made.status, 200, "{}", made.body);
    let messages = json!({"messages": [
        {"key": "k", "value": "one", "headers": {"h": "1"}},
        {"key": "k", "value": "two"},
    ]});
    let published = world.post(&path(&topic, "/messages"), "application/json", &messages).await;
    assert_eq!(published.status, 200, "{}", published.body);
    // A call with a sequence is stored once, however often it is repeated.
    let named = path(&topic, "/messages?producer_name=p&sequence=1");
    for duplicate in [false, true] {
        let published = world.post(&named, "text/plain", &json!("three")).await;
        assert_eq!(published.status, 200, "{}", published.body);
        assert_eq!(published.body["messages"][0]["duplicate"], duplicate, "{}", published.body);
    }
    let pull = path(&topic, "/subscriptions/work/pull?wait_ms=30000&messages_max=10");
    let pulled = world.post(&pull, "application/json", &Value::Null).await;
    assert_eq!(pulled.status, 200, "{}", pulled.body);
    let got = pulled.body["messages"].as_array().expect("messages").clone();
    let values: Vec<&str> = got.iter().filter_map(|message| message["value"].as_str()).collect();
    assert_eq!(values, ["one", "two", "\"three\""], "{}", pulled.body);
    assert_eq!((got[0]["key"].as_str(), got[0]["headers"]["h"].as_str()), (Some("k"), Some("1")));
    assert_eq!(got[0]["attempt"], 1);
    let segment = pulled.body["segment"].clone();
    for message in &got {
        let range = json!({"first": message["offset"], "last": message["offset"]});
        let accept = json!({"ranges": [range], "handle": message["handle"]});
        let settle = json!({"segment": segment, "settle": {"accept": accept}});
        let at = path(&topic, "/subscriptions/work/settle");
        let settled = world.post(&at, "application/json", &settle).await;
        assert_eq!(settled.status, 200, "{}", settled.body);
    }
    let cursor = world.client().await.describe(&topic, "work").await.cursors[0].clone();
    assert_eq!((cursor.mark_delete_next, cursor.backlog_messages), (3, 0));
    let none = path(&topic, "/subscriptions/none/pull");
    let refused = world.post(&none, "application/json", &Value::Null).await;
    assert_eq!(refused.status, 404, "{}", refused.body);
    assert_eq!(refused.body["error"]["reason"], "SUBSCRIPTION_NOT_FOUND");
}

pub(crate) async fn queue_settings(world: Arc<World>) {
    const JSON: &str = "application/json";
    let topic = topic("rest-queue");
    world.client().await.topic(&topic, 1).await;
    let create = async |filter: &str| {
        let queue = json!({"filter": filter, "ttl_ms": 3_600_000, "backlog_max_messages": 100});
        let settings = json!({"type": "SUBSCRIPTION_TYPE_SHARED"});
        let work = json!({"name": "work", "settings": settings, "queue": queue});
        world.post(&path(&topic, "/subscriptions"), JSON, &work).await
    };
    let wrong = create("subject = = 'paid'").await;
    let error = &wrong.body["error"];
    assert_eq!((wrong.status, error["reason"].as_str()), (400, Some("INVALID_FILTER")));
    assert_eq!(error["details"]["position"], "11", "{error}");
    assert_eq!(create("subject = 'paid'").await.status, 200);

    let address = world.addresses().await.remove(0);
    let work = path(&topic, "/subscriptions/work");
    let patch = async |changes: Value| {
        let body = changes.to_string();
        let changed = http::call(&address, "PATCH", &work, &[("Content-Type", JSON)], &body).await;
        assert_eq!(changed.status, 200, "{}", changed.body);
        changed.body["queue"].clone()
    };
    let queue = patch(json!({"queue": {"ttl_ms": null}})).await;
    assert_eq!((&queue["ttl_ms"], &queue["backlog_max_messages"]), (&Value::Null, &json!(100)));
    assert_eq!(patch(json!({"settings": {"lease_ms": 60_000}})).await, queue);
    let named = json!({"queue": {"filter": "n = 1"}, "fields": ["queue.ttl_ms"]});
    for unchanged in [json!({}), json!({"queue": {}}), json!({"queue": {"ttlMs": null}}), named] {
        assert_eq!(patch(unchanged).await, queue);
    }

    let messages =
        json!({"messages": [{"value": "a", "subject": "sent", "priority": 3}, {"value": "b"}]});
    assert_eq!(world.post(&path(&topic, "/messages"), JSON, &messages).await.status, 200);
    let by_query = path(&topic, "/messages?subject=paid&priority=7&ttl_ms=3600000");
    assert_eq!(world.post(&by_query, "text/plain", &json!("c")).await.status, 200);
    let peek = path(&topic, "/messages?segment=0&offset=0&messages_max=3");
    let peeked = world.get_as(&peek, JSON).await.body;
    let shown = |at: usize| {
        let message = &peeked["messages"][at];
        json!([message["headers"]["geminga-subject"], message["priority"], message["ttl_ms"]])
    };
    let expected =
        [json!(["sent", 3, null]), json!([null, null, null]), json!(["paid", 7, 3_600_000])];
    assert_eq!([0, 1, 2].map(shown), expected);
    let pulled = world.post(&format!("{work}/pull?wait_ms=30000"), JSON, &Value::Null).await.body;
    assert_eq!(pulled["messages"][0]["offset"], 2, "{pulled}");

    assert_eq!(world.post(&by_query, "text/plain", &json!("d")).await.status, 200);
    let purged = world.post(&format!("{work}/purge"), JSON, &Value::Null).await.body;
    assert_eq!(purged["purged"], 1, "{purged}");
    assert_eq!(patch(json!({"queue": null})).await, Value::Null);
}

pub(crate) async fn cloud_events(world: Arc<World>) {
    let topic = topic("cloud-events");
    let client = world.client().await;
    client.topic(&topic, 1).await;
    client.subscription(&topic, "work", settings(Default::default())).await;
    let event = |id: &str| {
        json!({
            "specversion": "1.0",
            "id": id,
            "source": "/orders",
            "type": "made",
            "partitionkey": "k",
            "datacontenttype": "application/json",
            "data": {"number": id},
        })
    };
    let messages = path(&topic, "/messages");
    let one = world.post(&messages, "application/cloudevents+json", &event("1")).await;
    assert_eq!(one.status, 200, "{}", one.body);
    let two = json!([event("2"), event("3")]);
    let two = world.post(&messages, "application/cloudevents-batch+json", &two).await;
    assert_eq!(two.status, 200, "{}", two.body);
    let bad = json!({"specversion": "1.0", "id": "4"});
    let bad = world.post(&messages, "application/cloudevents+json", &bad).await;
    assert_eq!(bad.status, 400, "an event without source and type: {}", bad.body);
    // A consumer by gRPC sees attributes as headers; a pull that asks for events gets events.
    let mut consumer = client.consume(open(&topic, "work", "a"), 100).await;
    let got = consumer.take(3).await;
    for (got, id) in got.iter().zip(["1", "2", "3"]) {
        assert_eq!(got.key.as_deref(), Some(&b"k"[..]));
        assert_eq!(got.headers["ce_id"], id);
        assert_eq!((&*got.headers["ce_source"], &*got.headers["ce_type"]), ("/orders", "made"));
        let data: Value = serde_json::from_slice(&got.value).expect("its data");
        assert_eq!(data, json!({"number": id}));
    }
    let peek = path(&topic, "/messages?segment=0&offset=0&messages_max=10");
    let events = world.get_as(&peek, "application/cloudevents-batch+json").await;
    assert_eq!(events.status, 200, "{}", events.body);
    let events = events.body.as_array().expect("a batch of events").clone();
    let ids: Vec<&str> = events.iter().filter_map(|event| event["id"].as_str()).collect();
    assert_eq!(ids, ["1", "2", "3"]);
    assert_eq!(events[2]["data"], json!({"number": "3"}));
}
