//! Request/reply.

use serde_json::{Value, json};

use crate::{
    harness::Standalone,
    language::Language,
    sdk::{Message, Sdk, encode, with},
};

const TOPIC: &str = "public/default/t";

fn header(message: &Value, name: &str) -> Value {
    let mut headers = message["headers"].as_array().expect("a list").iter();
    headers.find(|header| header[0] == name).expect(name)[1].clone()
}

pub(super) async fn each_request_gets_its_own_reply_and_each_failure_says_what_happened(
    language: Language,
) {
    let mut server = Standalone::start(&[]).await;
    let sdk = Sdk::at(language, &server.address).await;
    let request = |topic: &str, value: &str, timeout_ms: u64| {
        sdk.ask(
            "request",
            json!({"topic": topic, "value": encode(value), "timeout_ms": timeout_ms}),
        )
    };
    let reply =
        |to: &Message, fields: Value| sdk.ask("reply", with(fields, json!({"message": to.id()})));
    assert_eq!(request(TOPIC, "early", 60_000).reason().await, "TOPIC_NOT_FOUND");
    for topic in [TOPIC, "public/default/unread"] {
        sdk.ask("create_topic", json!({"topic": topic, "segments": 1})).ok().await;
    }
    sdk.ask("create_subscription", json!({"topic": "unread", "subscription": "s"})).ok().await;
    let unanswered = request("public/default/unread", "x", 100).failure().await;
    assert_eq!(unanswered.reason.as_deref(), Some("NO_REPLY"), "{unanswered:?}");
    assert_eq!(unanswered.retry, "same_sequence");

    let worker = json!({"topic": TOPIC, "subscription": "s", "start": "earliest"});
    let worker = sdk.open("consumer", worker).await;
    let producer = sdk.open("producer", json!({"topic": TOPIC})).await;
    let to_a_topic = json!([["reply-to", encode("public/default/unread")]]);
    sdk.ask("send", json!({"producer": producer, "value": "", "headers": to_a_topic})).ok().await;
    let forged = sdk.receive(worker).await;
    assert_eq!(reply(&forged, json!({"value": ""})).reason().await, "INVALID_REQUEST");

    // More requests than an SDK puts on one connection, answered in the reverse order.
    let mut waiting: Vec<_> =
        (0..120).map(|n| Some(request(TOPIC, &n.to_string(), 60_000))).collect();
    let mut received = Vec::new();
    while received.len() < waiting.len() {
        received.push(sdk.receive(worker).await);
    }
    for message in received[1..].iter().rev() {
        let (value, binary) = (encode(format!("re: {}", message.text())), encode([0xff]));
        let fields = json!({"value": value, "key": encode("k"), "headers": [["raw", binary]]});
        assert_eq!(reply(message, fields).ok().await["taken"], true);
        let number: usize = message.text().parse().expect("a number");
        let got = waiting[number].take().expect("delivered once").ok().await;
        assert_eq!((&got["value"], &got["key"]), (&json!(value), &json!(encode("k"))));
        assert_eq!(header(&got, "raw"), binary);
        assert_eq!(header(&got, "correlation-id"), header(&message.fields, "correlation-id"));
    }
    assert_eq!(reply(&received[1], json!({"value": ""})).ok().await["taken"], false);

    server.process.kill();
    let last = waiting.into_iter().flatten().next().expect("one still waits");
    assert_eq!(last.failure().await.kind, "indeterminate");
}
