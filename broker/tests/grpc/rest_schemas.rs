//! Messages with a schema, as REST shows and searches them.

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::{Value, json};

use crate::{
    harness::{Cluster, TIMEOUT},
    rest::{call, post},
};

const TOPIC: &str = "/v1/topics/public/default/t";

async fn ok(cluster: &Cluster, path: &str, body: Value) -> Value {
    let (status, answer) = post(cluster, path, body).await;
    assert_eq!(status, 200, "{path}: {answer}");
    answer
}

async fn peek(cluster: &Cluster, offset: u64) -> Value {
    let path = format!("{TOPIC}/messages?segment=0&offset={offset}&messages_max=10");
    call(cluster, "GET", &path, &[], b"").await.2
}

/// A topic with the subscription `s`. Its values have schema 1, and its keys schema 2, a string.
async fn start(values: Value) -> Cluster {
    // A value that takes longer to decode is shown without its JSON.
    let cluster = Cluster::start_with(|config| config.limits.busy_after = TIMEOUT).await;
    ok(&cluster, "/v1/topics", json!({"name": "public/default/t"})).await;
    let settings = json!({"type": "SUBSCRIPTION_TYPE_SHARED"});
    let subscription =
        json!({"name": "s", "start": "SUBSCRIPTION_START_EARLIEST", "settings": settings});
    ok(&cluster, &format!("{TOPIC}/subscriptions"), subscription).await;
    for (subject, schema) in [("t-value", values), ("t-key", json!("string"))] {
        let register = json!({"subject": subject, "schema": {"text": schema.to_string()}});
        ok(&cluster, "/v1/namespaces/public/default/schemas", register).await;
    }
    cluster
}

fn framed(id: u8, payload: &[u8]) -> String {
    BASE64_STANDARD.encode([&[0, 0, 0, 0, id][..], payload].concat())
}

fn offsets(page: &Value) -> Vec<u64> {
    let messages = page["messages"].as_array().expect("a list");
    messages.iter().filter_map(|message| message["offset"].as_u64()).collect()
}

#[tokio::test]
async fn keys_and_values_in_both_forms_are_shown_and_searched_as_json_and_published_again_as_bytes()
{
    let fields = json!([{"name": "n", "type": "int"}]);
    let cluster = start(json!({"type": "record", "name": "Order", "fields": fields})).await;
    let header = json!({"name": "__value_schema_id", "value_base64": framed(1, b"")});
    let messages = json!([
        {"key_base64": framed(2, b"\x04ab"), "value_base64": framed(1, b"\x54")},
        {"value": "\u{e}", "more_headers": [header]},
        {"value_base64": framed(1, b"\xff")},
        {"value_base64": framed(9, b"\x54")},
        {"value": {"n": 42}},
    ]);
    ok(&cluster, &format!("{TOPIC}/messages"), json!({"messages": messages})).await;

    let peeked = peek(&cluster, 0).await["messages"].take();
    let both = json!({"key": "ab", "key_schema_id": 2, "value": {"n": 42}, "value_schema_id": 1});
    assert_eq!(peeked[0]["decoded"], both);
    assert_eq!(peeked[1]["decoded"], json!({"value": {"n": 7}, "value_schema_id": 1}));
    assert!(peeked[2]["decoded"]["value_error"].is_string(), "{peeked}");
    assert_eq!((peeked[3].get("decoded"), peeked[4].get("decoded")), (None, None));

    let search = format!("{TOPIC}/search");
    let from = json!({"offset": 0});
    for (mut conditions, expected) in [
        (json!({"json_path": "$.n", "json_value": "42"}), vec![0, 4]),
        (json!({"text": ":7}"}), vec![1]),
        (json!({"key": "ab"}), vec![0]),
        (json!({"key": "a"}), vec![]),
    ] {
        conditions["from"] = from.clone();
        assert_eq!(
            offsets(&ok(&cluster, &search, conditions.clone()).await),
            expected,
            "{conditions}"
        );
    }
    let found =
        ok(&cluster, &search, json!({"from": from, "shown_bytes_max": 6})).await["messages"][0]
            .take();
    assert_eq!(
        (&found["decoded_value"]["json"], &found["json_bytes"]),
        (&json!("{\"n\":4"), &json!(8))
    );

    ok(&cluster, &format!("{TOPIC}/messages"), peeked[0].clone()).await;
    let again = peek(&cluster, 5).await["messages"][0].take();
    assert_eq!((&again["value"], &again["decoded"]), (&peeked[0]["value"], &both));
}

#[tokio::test]
async fn a_page_ends_inside_a_batch_whose_json_is_large_and_the_next_one_has_the_rest() {
    let fields = json!([{"name": "n".repeat(500), "type": "int"}]);
    let item = json!({"type": "record", "name": "Item", "fields": fields});
    let cluster = start(json!({"type": "array", "items": item})).await;
    // A block of 6,000 items, and the array's end: 3 MB of JSON.
    let value = framed(1, &[&[0xe0_u8, 0x5d][..], &[0; 6_001]].concat());
    let messages = vec![json!({"value_base64": value}); 4];
    ok(&cluster, &format!("{TOPIC}/messages"), json!({"messages": messages})).await;

    let first = peek(&cluster, 0).await;
    assert_eq!((offsets(&first), &first["resume_offset"]), (vec![0, 1, 2], &json!(3)));
    let pull = format!("{TOPIC}/subscriptions/s/pull?messages_max=10&wait_ms=20000");
    assert_eq!(offsets(&ok(&cluster, &pull, json!({})).await), [0, 1, 2]);
    let rest = ok(&cluster, &pull, json!({})).await;
    assert_eq!((offsets(&rest), &rest["messages"][0]["attempt"]), (vec![3], &json!(1)));
}
