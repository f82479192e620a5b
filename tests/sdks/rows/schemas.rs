//! The schema registry, and the bytes that tie a message to its schema.

use geminga_client::{Client, namespace_name};
use serde_json::{Value, json};

use crate::{
    harness::{Standalone, eventually, geminga},
    language::Language,
    sdk::{Message, Sdk, decode, encode, with},
};

const NAMESPACE: &str = "public/default";
const PROTO: &str =
    r#"syntax = "proto3"; message A { int32 n = 1; } message B { message C { int32 n = 1; } }"#;

async fn start(language: Language) -> (Standalone, Sdk, u64) {
    let server = Standalone::start(&[]).await;
    let sdk = Sdk::at(language, &server.address).await;
    let registry = sdk.open("schemas", json!({"namespace": NAMESPACE})).await;
    (server, sdk, registry)
}

pub(super) async fn schemas_are_registered_found_and_checked_with_their_references(
    language: Language,
) {
    let (_server, sdk, registry) = start(language).await;
    let ask = |op, subject: &str, fields| {
        sdk.ask(op, with(json!({"registry": registry, "subject": subject, "value": ""}), fields))
    };
    let order = |fields: Value| {
        let text = json!({"type": "record", "name": "Order", "fields": fields}).to_string();
        json!({"type": "avro", "text": text, "references": [["Size", "size", 1]]})
    };
    let size = json!({"type": "enum", "name": "Size", "symbols": ["S", "L"]}).to_string();
    ask("frame", "size", json!({"type": "avro", "text": size})).ok().await;
    assert_eq!(ask("latest_schema", "t-value", json!({})).reason().await, "SUBJECT_NOT_FOUND");

    let field = json!({"name": "size", "type": "Size"});
    let first = order(json!([field]));
    let id = ask("frame", "t-value", first.clone()).ok().await["schema_id"].take();
    assert_eq!(ask("frame", "t-value", first.clone()).ok().await["schema_id"], id);
    let expected = json!({"version": 1, "schema_id": id, "text": first["text"]});
    assert_eq!(ask("find_schema", "t-value", first).ok().await, expected);

    let breaking = order(json!([field, {"name": "n", "type": "int"}]));
    let verdict = ask("check_schema", "t-value", breaking.clone()).ok().await;
    assert!(verdict["compatible"] == false && verdict["problems"] != 0, "{verdict}");
    assert_eq!(ask("find_schema", "t-value", breaking.clone()).reason().await, "SCHEMA_NOT_FOUND");
    assert_eq!(ask("frame", "t-value", breaking).reason().await, "INCOMPATIBLE_SCHEMA");
    let invalid = json!({"type": "json", "text": "{"});
    assert_eq!(ask("frame", "other", invalid).reason().await, "INVALID_SCHEMA");
    assert_eq!(ask("latest_schema", "t-value", json!({})).ok().await, expected);
}

pub(super) async fn the_prefix_is_written_and_both_forms_are_read_and_then_need_no_server(
    language: Language,
) {
    let (server, sdk, registry) = start(language).await;
    let avro = json!({"subject": "t-key", "type": "avro", "text": r#""bytes""#});
    let proto = json!({"subject": "t-value", "type": "protobuf", "text": PROTO});
    for (schema, indexes, expected) in [
        (&avro, json!(null), &b"\0\0\0\0\x01x"[..]),
        (&avro, json!([1]), b"\0\0\0\0\x01x"),
        (&proto, json!(null), b"\0\0\0\0\x02\0x"),
        (&proto, json!([0]), b"\0\0\0\0\x02\0x"),
        (&proto, json!([64, 0]), b"\0\0\0\0\x02\x04\x80\x01\0x"),
    ] {
        let more = json!({"registry": registry, "indexes": indexes, "value": encode("x")});
        let framed = sdk.ask("frame", with(schema.clone(), more)).ok().await;
        assert_eq!(framed["value"], encode(expected), "{schema} {indexes}");
    }

    let client = Client::builder().server(format!("http://{}", server.address));
    let client = client.build().await.expect("connected");
    let schemas = client.schemas(&namespace_name(NAMESPACE).expect("a name"));
    let header = schemas.get(2).await.expect("registered").header.clone();
    let by_guid =
        |indexes: &[u8]| json!([["__value_schema_id", encode([&header[..17], indexes].concat())]]);
    let producer = sdk.open("producer", json!({"topic": "t"})).await;
    let consumer = json!({"topic": "t", "subscription": "s", "start": "earliest"});
    let consumer = sdk.open("consumer", consumer).await;
    let sent = async |fields: Value| {
        sdk.ask("send", with(fields, json!({"producer": producer}))).ok().await;
        sdk.receive(consumer).await
    };
    let unframe = |message: &Message| {
        sdk.ask("unframe", json!({"registry": registry, "message": message.id()}))
    };
    let payload = |id: u32, indexes: &[u32], data: &[u8]| json!({"schema_id": id, "indexes": indexes, "data": encode(data)});
    let key_header = [9_u8, 1].map(|id| ("__key_schema_id", encode([0, 0, 0, 0, id]))); // the last one holds
    let like_a_prefix = b"\0\0\0\0\x09";
    let mut read = Vec::new();
    for (fields, expected) in [
        (
            json!({"key": encode(b"\0\0\0\0\x01k"), "value": encode(b"\0\0\0\0\x02\0v")}),
            json!({"key": payload(1, &[], b"k"), "value": payload(2, &[0], b"v")}),
        ),
        (
            json!({"key": encode("k"), "value": encode(b"\0\0\0\0\x02\x04\x80\x01\0"), "headers": key_header}),
            json!({"key": payload(1, &[], b"k"), "value": payload(2, &[64, 0], b"")}),
        ),
        (
            json!({"value": encode(like_a_prefix), "headers": by_guid(b"\x04\x02\0")}),
            json!({"key": null, "value": payload(2, &[1, 0], like_a_prefix)}),
        ),
        (
            json!({"value": encode("v"), "headers": by_guid(b"")}),
            json!({"key": null, "value": payload(2, &[0], b"v")}),
        ),
        (json!({"headers": by_guid(b"\0")}), json!({"key": null, "value": null})),
        (
            json!({"key": encode(b"\0\0"), "value": encode("plain text")}),
            json!({"key": null, "value": null}),
        ),
    ] {
        let message = sent(fields).await;
        assert_eq!(unframe(&message).ok().await, expected, "{message:?}");
        read.push((message, expected));
    }
    // A processor has kept the headers of a Pulsar message.
    let kept = [("__value_schema_id", encode(&header)), ("pulsar-schema-version", encode("0"))];
    let output = sent(json!({"value": encode(b"\0\0\0\0\x01\x02v"), "headers": kept})).await;
    assert_eq!(unframe(&output).ok().await["value"], payload(1, &[], b"\x02v"));
    let unknown = sent(json!({"value": encode(like_a_prefix)})).await;
    assert_eq!(unframe(&unknown).reason().await, "SCHEMA_NOT_FOUND");
    for indexes in [&b""[..], b"\x01", b"\x04\x02", b"\xfe\xff\xff\xff\x0f"] {
        let value = encode([&b"\0\0\0\0\x02"[..], indexes].concat());
        let malformed = sent(json!({"value": value})).await;
        assert_eq!(unframe(&malformed).failure().await.kind, "damaged", "{indexes:?}");
    }

    drop(server);
    for (message, expected) in read {
        assert_eq!(unframe(&message).ok().await, expected);
    }
}

pub(super) async fn an_invalid_value_fails_only_its_own_send(language: Language) {
    let (server, sdk, registry) = start(language).await;
    let schema = json!({"registry": registry, "subject": "t-value", "type": "json", "text": "{}", "value": ""});
    let prefix = decode(sdk.ask("frame", schema).ok().await["value"].as_str().expect("base64"));
    let mut policy = geminga();
    policy.args(["policy", "set", NAMESPACE, "--schema-validation", "id"]);
    let set = policy.env("GEMINGA_SERVER", format!("http://{}", server.address)).output();
    assert!(set.expect("it runs").status.success());
    sdk.ask("create_topic", json!({"topic": "t", "segments": 1})).ok().await;
    let producer = sdk.open("producer", json!({"topic": "t", "linger_ms": 100})).await;
    eventually("the policy applies", async || sdk.send(producer, "bad").answer().await.err()).await;

    let reader = sdk.open("reader", json!({"topic": "t", "from": "latest"})).await;
    let is_valid = |n: u32| ![0, 17, 18, 99].contains(&n);
    let value = |n: u32| match is_valid(n) {
        true => [&prefix[..], n.to_string().as_bytes()].concat(),
        false => b"bad".to_vec(),
    };
    let sent: Vec<_> = (0..100).map(|n| (n, sdk.send_keyed(producer, "k", value(n)))).collect();
    for (n, sent) in sent {
        if is_valid(n) {
            let (offset, stored) = (sent.offset().await, sdk.receive(reader).await);
            assert_eq!((offset, value(n)), (Some(stored.offset()), stored.bytes("value")));
        } else {
            assert_eq!(sent.reason().await, "SCHEMA_VIOLATION");
        }
    }
}
