//! Typed values between Pulsar's clients and the others. `kafka/schemas.rs` has the form that Kafka consumers get.

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use geminga_proto::{
    FEATURE_LEVEL,
    admin::v1::DescribeClusterRequest,
    v1::{Schema, SchemaSettings, SchemaType},
};
use geminga_pulsar::codec::{
    Kind,
    pb::{self, ServerError, subscribe::Sharing},
};
use geminga_records::pulsar::Frame;
use prost::Message;
use serde_json::{Value, json};

use super::{NAMESPACE, avro};
use crate::{
    harness::{Client, Cluster, eventually},
    newer::{kill_and_hold_level, remove_older_broker},
    pulsar::{
        client::{Metadata, Wire, code, consumer, producer},
        listens,
    },
    rest::{call, post},
    types::TOPIC,
};

/// Pulsar's schema types.
pub(crate) const STRING: i32 = 1;
pub(crate) const JSON: i32 = 2;
pub(crate) const AVRO: i32 = 4;
const PROTOBUF_NATIVE: i32 = 20;
const AUTO_CONSUME: i32 = 21;

const MESSAGES: &str = "/v1/topics/public/default/t/messages";

/// An Avro record of numbers.
pub(crate) fn record(name: &str, fields: &[&str]) -> String {
    let fields: Vec<Value> =
        fields.iter().map(|name| json!({"name": name, "type": "long", "default": 0})).collect();
    json!({"type": "record", "name": name, "fields": fields}).to_string()
}

fn typed(kind: i32, definition: &str) -> Option<pb::Schema> {
    Some(pb::Schema { kind, data: definition.to_owned().into(), ..Default::default() })
}

fn framed(id: u32, body: &[u8]) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes()[..], body].concat()
}

/// Publishes one value through a new Pulsar producer with this schema.
pub(crate) async fn publish_typed(
    cluster: &Cluster,
    topic: &str,
    (kind, definition): (i32, &str),
    value: &[u8],
) {
    let mut wire = Wire::to(cluster.broker()).await;
    let request = pb::Producer { schema: typed(kind, definition), ..producer(0, topic) };
    let version = wire.open(&request).await.expect("opened").schema_version;
    let metadata = [&Metadata::default().encode_to_vec()[..], &[0x82, 1, 8], &version[..]].concat();
    let size = (metadata.len() as u32).to_be_bytes();
    wire.publish(&[&size[..], &metadata[..], value].concat()).await;
}

async fn start() -> (Cluster, Client) {
    let cluster = Cluster::start_with(listens).await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    (cluster, client)
}

async fn publish_all(cluster: &Cluster, messages: Vec<Value>) {
    let (status, answer) = post(cluster, MESSAGES, json!({"messages": messages})).await;
    assert_eq!(status, 200, "{answer}");
}

async fn publish(cluster: &Cluster, values: &[Vec<u8>]) {
    let message = |value: &Vec<u8>| json!({"value_base64": BASE64_STANDARD.encode(value)});
    publish_all(cluster, values.iter().map(message).collect()).await;
}

async fn get(cluster: &Cluster, path: &str) -> Value {
    call(cluster, "GET", path, &[], b"").await.2
}

async fn peek(cluster: &Cluster, offset: u64) -> Value {
    get(cluster, &format!("{MESSAGES}?segment=0&offset={offset}")).await["messages"][0].take()
}

/// A consumer of the topic, with a subscription of its own.
async fn subscribed(cluster: &Cluster, name: &str, schema: Option<pb::Schema>) -> Wire {
    let (mut wire, subscription) = (Wire::to(cluster.broker()).await, name.to_owned());
    let request = pb::Subscribe { schema, subscription, ..consumer(0, "t", Sharing::Exclusive) };
    wire.subscribe(&request, 100).await.expect("subscribed");
    wire
}

/// An entry as a consumer sees it.
#[derive(Debug)]
struct Seen {
    body: Bytes,
    /// The broker's answer about its schema version, if it has one.
    schema: Option<pb::GetSchemaResponse>,
}

impl Seen {
    async fn by(wire: &mut Wire) -> Self {
        let entry = wire.next_of(&[Kind::Message]).await.expect("a message").entry;
        let frame = Frame::of(&entry).expect("an entry");
        let mut schema = None;
        if let Some(version) = frame.metadata().schema_version {
            let version = Some(Bytes::copy_from_slice(version));
            let request = pb::GetSchema { request_id: 0, topic: "t".into(), version };
            let answer = wire.ask(Kind::GetSchema, &request, Kind::GetSchemaResponse).await;
            schema = Some(answer.expect("an answer"));
        }
        Self { body: frame.body(), schema }
    }

    fn schema(&self) -> &pb::Schema {
        let schema = self.schema.as_ref().and_then(|answer| answer.schema.as_ref());
        schema.unwrap_or_else(|| panic!("it has no schema: {self:?}"))
    }

    fn definition(&self) -> Value {
        serde_json::from_slice(&self.schema().data).expect("JSON")
    }

    /// Clients take any other error for "no schema", and go on with their own.
    fn fails(&self) -> bool {
        let error = self.schema.as_ref().and_then(|answer| answer.error);
        error == Some(ServerError::IncompatibleSchema.into())
    }
}

#[tokio::test]
async fn a_typed_consumer_reads_its_type_from_any_subject_and_fails_at_every_other() {
    let (cluster, client) = start().await;
    for (name, fields) in [("Order", ["id", "total"]), ("Invoice", ["number", "due"])] {
        let schema = avro(&record(name, &fields));
        client.register(NAMESPACE, &format!("t-{name}"), schema).await.expect("registered");
    }
    let (invoice, unknown) = (framed(2, &[2, 4]), framed(99, &[2, 4]));
    // The last has no prefix: its first field is 0.
    publish(&cluster, &[framed(1, &[14, 38]), invoice.clone(), unknown, vec![0]]).await;

    let mut wire = subscribed(&cluster, "typed", typed(AVRO, &record("Order", &["id"]))).await;
    let order = Seen::by(&mut wire).await;
    assert_eq!(order.body, [14_u8, 38][..]);
    assert_eq!(order.definition()["fields"][1]["name"], "total");
    let other = Seen::by(&mut wire).await;
    // A batch of one, which ends with the value as a property, and the size 0.
    let end = [BASE64_STANDARD.encode(invoice).as_bytes(), &[0x18, 0]].concat();
    assert!(other.fails() && other.body.ends_with(&end), "{other:?}");
    assert!(Seen::by(&mut wire).await.fails());
    let bare = Seen::by(&mut wire).await;
    assert!(bare.schema.is_none() && bare.body == [0_u8][..], "{bare:?}");

    let mut wire = subscribed(&cluster, "auto", typed(AUTO_CONSUME, "")).await;
    for name in ["Order", "Invoice"] {
        assert_eq!(Seen::by(&mut wire).await.definition()["name"], name);
    }
    assert_eq!(Seen::by(&mut wire).await.body, framed(99, &[2, 4]));
}

#[tokio::test]
async fn plain_json_fails_for_an_avro_consumer_and_reaches_the_others() {
    let (cluster, _client) = start().await;
    let (order, text) = (record("Order", &["id"]), br#"{"id": 7}"#);
    let mut wire = subscribed(&cluster, "typed", typed(AVRO, &order)).await;
    // The second is the Avro value -62.
    publish(&cluster, &[text.to_vec(), b"{".to_vec()]).await;
    assert!(Seen::by(&mut wire).await.fails());
    let bare = Seen::by(&mut wire).await;
    assert!(bare.schema.is_none() && bare.body == b"{"[..], "{bare:?}");
    let mut wire = subscribed(&cluster, "bytes", None).await;
    assert_eq!(Seen::by(&mut wire).await.body, text[..]);
}

#[tokio::test]
async fn a_value_that_only_looks_like_one_with_a_prefix_is_not_changed() {
    let (cluster, client) = start().await;
    client.register(NAMESPACE, "other", avro(r#""string""#)).await.expect("id 1");
    let (number, six) = (framed(1, &[9, 9, 9]), record("Six", &["a", "b", "c", "d", "e", "f"]));
    publish(&cluster, &[number.clone(), framed(1, &[0])]).await;
    let mut wire = subscribed(&cluster, "auto", typed(AUTO_CONSUME, "")).await;
    assert_eq!(Seen::by(&mut wire).await.body, number);
    let mut wire = subscribed(&cluster, "six", typed(AVRO, &six)).await;
    assert!(Seen::by(&mut wire).await.fails());
    assert_eq!(Seen::by(&mut wire).await.body, framed(1, &[0]));
}

#[tokio::test]
async fn each_message_of_a_protobuf_file_comes_with_its_own_type() {
    let (cluster, client) = start().await;
    let text = r#"syntax = "proto3"; message Address { string city = 1; }
        message Order { string id = 1; message Line { int32 n = 1; } }"#;
    let schema = Schema { r#type: SchemaType::Protobuf.into(), ..avro(text) };
    client.register(NAMESPACE, "t-value", schema).await.expect("id 1");
    let values = [&b"\0\n\x01a"[..], b"\x02\x02\n\x01o", b"\x04\x02\0\x08\x07"];
    publish(&cluster, &values.map(|value| framed(1, value))).await;

    let (mut wire, mut all) = (subscribed(&cluster, "auto", typed(AUTO_CONSUME, "")).await, vec![]);
    for name in ["Address", "Order", "Order.Line"] {
        let seen = Seen::by(&mut wire).await;
        assert_eq!(seen.definition()["rootMessageTypeName"], name);
        all.push(seen.definition().to_string());
    }
    let mut wire = subscribed(&cluster, "orders", typed(PROTOBUF_NATIVE, &all[1])).await;
    let address = Seen::by(&mut wire).await;
    assert!(address.fails() && address.body == framed(1, values[0]), "{address:?}");
    assert_eq!(Seen::by(&mut wire).await.body, b"\n\x01o"[..]);
}

#[tokio::test]
async fn bytes_keep_their_prefix_through_an_untyped_consumer_and_are_read_after_the_second_hop() {
    let (cluster, client) = start().await;
    let order = record("Order", &["id"]);
    client.register(NAMESPACE, "t-value", avro(&order)).await.expect("id 1");
    publish(&cluster, &[framed(1, &[14])]).await;
    let mut untyped = subscribed(&cluster, "bytes", None).await;
    let got = Seen::by(&mut untyped).await;
    assert!(got.schema.is_none() && got.body == framed(1, &[14]), "{got:?}");

    untyped.open(&producer(0, "t")).await.expect("opened");
    untyped.publish(&Metadata::default().with_body(&got.body)).await;
    let message = [&[0, 0, 0, 2, 0x18, 6][..], &got.body[..]].concat();
    let batch = Metadata { batch_size: Some(2), ..Metadata::default() };
    untyped.publish(&batch.with_body(&message.repeat(2))).await;

    let mut wire = subscribed(&cluster, "typed", typed(AVRO, &order)).await;
    for body in [vec![14_u8], vec![14], [0, 0, 0, 2, 0x18, 1, 14].repeat(2)] {
        let seen = Seen::by(&mut wire).await;
        assert_eq!((&seen.body[..], &seen.definition()["name"]), (&body[..], &json!("Order")));
    }
}

#[tokio::test]
async fn a_native_copy_of_a_pulsar_message_has_the_prefix_and_returns_as_it_was_written() {
    let (cluster, _client) = start().await;
    publish_typed(&cluster, "t", (AVRO, &record("Order", &["id"])), &[14]).await;
    let copy = peek(&cluster, 0).await;
    assert_eq!(copy["decoded"], json!({"value": {"id": 7}, "value_schema_id": 1}));
    assert!(!copy.to_string().contains("__value_schema_id"), "{copy}");
    publish_all(&cluster, vec![copy]).await;
    let mut wire = subscribed(&cluster, "bytes", None).await;
    for _original_then_copy in 0..2 {
        assert_eq!(Seen::by(&mut wire).await.body, [14_u8][..]);
    }
}

#[tokio::test]
async fn a_header_that_a_processor_kept_from_its_input_does_not_hide_the_prefix() {
    let (cluster, client) = start().await;
    let invoice = record("Invoice", &["number", "due"]);
    let order = avro(&record("Order", &["id", "total"]));
    client.register(NAMESPACE, "orders-value", order).await.expect("id 1");
    client.register(NAMESPACE, "t-value", avro(&invoice)).await.expect("id 2");
    let encoded = |id: u32, body: &[u8]| BASE64_STANDARD.encode(framed(id, body));
    let header = json!({"name": "__value_schema_id", "value_base64": encoded(1, b"")});
    let message = json!({"value_base64": encoded(2, &[2, 38]), "more_headers": [header]});
    publish_all(&cluster, vec![message]).await;

    let expected = json!({"value": {"number": 1, "due": 19}, "value_schema_id": 2});
    assert_eq!(peek(&cluster, 0).await["decoded"], expected);
    let seen = Seen::by(&mut subscribed(&cluster, "typed", typed(AVRO, &invoice)).await).await;
    assert_eq!((&seen.body[..], &seen.definition()["name"]), (&[2, 38][..], &json!("Invoice")));
}

#[tokio::test]
async fn pulsars_json_and_json_schema_share_a_subject() {
    let (cluster, client) = start().await;
    let text =
        json!({"title": "Order", "type": "object", "properties": {"id": {"type": "integer"}}});
    let schema = Schema { r#type: SchemaType::Json.into(), ..avro(&text.to_string()) };
    client.register(NAMESPACE, "t-value", schema).await.expect("id 1");
    publish(&cluster, &[framed(1, br#"{"id":7}"#)]).await;

    let order = record("Order", &["id"]);
    let seen = Seen::by(&mut subscribed(&cluster, "typed", typed(JSON, &order)).await).await;
    assert_eq!((&seen.body[..], seen.schema().kind), (&br#"{"id":7}"#[..], JSON));
    assert_eq!(seen.definition()["fields"][0]["name"], "id");
    let schema = typed(JSON, &order.replace("long", "boolean"));
    let other = pb::Subscribe { schema, ..consumer(0, "t", Sharing::Shared) };
    let refused = Wire::to(cluster.broker()).await.subscribe(&other, 1).await;
    assert_eq!(code(refused), ServerError::IncompatibleSchema);

    publish_typed(&cluster, "t", (JSON, &order), br#"{"id":8}"#).await;
    let shown = get(&cluster, "/schemas/ids/2").await;
    let text: Value = serde_json::from_str(shown["schema"].as_str().expect("text")).expect("JSON");
    assert_eq!(shown["schemaType"], "JSON");
    assert_eq!(text["properties"]["id"]["type"], "integer");
    let mut wire = subscribed(&cluster, "text", typed(STRING, "")).await;
    for expected in [br#"{"id":7}"#, br#"{"id":8}"#] {
        assert_eq!(Seen::by(&mut wire).await.body, expected[..]);
    }
}

#[tokio::test]
async fn the_first_version_fixes_the_default_mode_and_the_config_shows_it() {
    let (cluster, client) = start().await;
    publish_typed(&cluster, "t", (AVRO, &record("Order", &["id"])), &[14]).await;
    let later = avro(&record("Order", &["id", "total"]));
    client.register(NAMESPACE, "t-value", later).await.expect("registered");
    let full = json!({"compatibilityLevel": "FULL"});
    assert_eq!(get(&cluster, "/config/t-value").await, full);
    let (status, ..) = call(&cluster, "DELETE", "/subjects/t-value/versions/1", &[], b"").await;
    assert_eq!((status, get(&cluster, "/config/t-value").await), (200, full));
}

#[tokio::test]
async fn a_subject_from_before_an_upgrade_keeps_its_framing_until_its_settings_change() {
    let (mut cluster, _client) = start().await;
    kill_and_hold_level(&mut cluster, 16).await;
    cluster.start_broker(|settings| listens(&mut settings.broker)).await;
    let (client, first) = (cluster.client().await, record("Order", &["id"]));
    publish_typed(&cluster, "t", (AVRO, &first), &[14]).await;
    let off = SchemaSettings {
        id_in_header: Some(false),
        strip_prefix: Some(false),
        ..Default::default()
    };
    client.configure("t-value", off).await.expect_err("an older broker would forget it");
    remove_older_broker(&cluster).await;
    let is_raised = async || {
        let status = client.admin().describe_cluster(DescribeClusterRequest {}).await;
        status.expect("the status").into_inner().feature_level == FEATURE_LEVEL
    };
    eventually("the level rises", is_raised).await;

    let second = record("Order", &["id", "total"]);
    publish_typed(&cluster, "t", (AVRO, &second), &[14, 2]).await;
    assert!(peek(&cluster, 1).await.to_string().contains("__value_schema_id"));
    publish(&cluster, &[framed(1, &[16])]).await;
    let third = async |name: &str| {
        let mut wire = subscribed(&cluster, name, None).await;
        wire.receive().await;
        wire.receive().await;
        wire.receive().await.body
    };
    assert_eq!(third("before").await, [16_u8][..]);

    client.configure("t-value", off).await.expect("set");
    publish_typed(&cluster, "t", (AVRO, &second), &[14, 2]).await;
    assert!(!peek(&cluster, 3).await.to_string().contains("__value_schema_id"));
    assert_eq!(third("after").await, framed(1, &[16]));
}

#[tokio::test]
async fn a_message_whose_schema_was_deleted_permanently_fails() {
    let (cluster, client) = start().await;
    publish_typed(&cluster, "t", (AVRO, &record("Order", &["id"])), &[14]).await;
    for permanent in [false, true] {
        client.delete_subject("t-value", permanent).await.expect("deleted");
    }
    let mut wire = subscribed(&cluster, "s", typed(AVRO, &record("Order", &["total"]))).await;
    assert!(Seen::by(&mut wire).await.fails());
}

#[tokio::test]
async fn after_a_writer_has_widened_its_schema_only_the_values_beyond_the_consumers_fail() {
    let (cluster, client) = start().await;
    let order = |id: Value, symbols: &[&str]| {
        let size = json!({"type": "enum", "name": "Size", "symbols": symbols});
        let fields = json!([{"name": "id", "type": id}, {"name": "size", "type": size}]);
        json!({"type": "record", "name": "Order", "fields": fields}).to_string()
    };
    let mut wire = subscribed(&cluster, "typed", typed(AVRO, &order(json!("long"), &["S"]))).await;
    let wider = order(json!(["null", "long"]), &["S", "L"]);
    client.register(NAMESPACE, "t-Order", avro(&wider)).await.expect("id 2");
    publish(&cluster, &[framed(2, &[2, 14, 2]), framed(2, &[0, 0]), framed(2, &[2, 14, 0])]).await;
    for _new_symbol_then_null in 0..2 {
        assert!(Seen::by(&mut wire).await.fails());
    }
    assert_eq!(Seen::by(&mut wire).await.body, [2_u8, 14, 0][..]);
}

#[tokio::test]
async fn a_subject_for_another_namespaces_topic_stays_in_use_if_it_exists() {
    let (cluster, client) = start().await;
    client.register(NAMESPACE, "acme/prod/t-value", avro(r#""int""#)).await.expect("id 1");
    let path = "/subjects/acme%2Fprod%2Ft-value/versions";
    assert_eq!(post(&cluster, path, json!({"schema": r#""long""#})).await, (200, json!({"id": 2})));
}
