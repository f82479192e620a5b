//! Tables, properties and messages come back as they went in; declarations and deaths read as RabbitMQ's.

use bytes::Bytes;
use geminga_proto::v1::{ExpiredAction, Header, Overflow, Record};
use proptest::{collection::vec, option, prelude::*};
use prost::Message as _;

use crate::{
    AmqpDelivery, AmqpMessage, AmqpProperties, FieldValue, QueueDeclaration, Table,
    arguments::Definition,
    deaths::{self, Death},
    names::topic_of,
    record::Copies,
    reply,
    tests::{namespace, table},
};

fn bytes() -> impl Strategy<Value = Bytes> {
    prop_oneof![vec(any::<u8>(), 0..8).prop_map(Bytes::from), "[a-z]{0,4}".prop_map(Bytes::from)]
}

fn name() -> impl Strategy<Value = String> {
    prop_oneof!["[a-cä]{0,2}", "geminga-amqp|geminga-subject|type"]
}

fn value() -> impl Strategy<Value = FieldValue> {
    let scalar = (0..16u8, any::<u64>(), bytes()).prop_map(|(kind, n, bytes)| match kind {
        0 => FieldValue::Bool(n > u64::MAX / 2),
        1 => FieldValue::I8(n as i8),
        2 => FieldValue::U8(n as u8),
        3 => FieldValue::I16(n as i16),
        4 => FieldValue::U16(n as u16),
        5 => FieldValue::I32(n as i32),
        6 => FieldValue::U32(n as u32),
        7 => FieldValue::I64(n as i64),
        8 => FieldValue::SpecI64(n as i64),
        9 => FieldValue::F32(n as u32),
        10 => FieldValue::F64(n),
        11 => FieldValue::Decimal(n as u8, (n >> 8) as u32),
        12 => FieldValue::Text(bytes),
        13 => FieldValue::Bytes(bytes),
        14 => FieldValue::Timestamp(n),
        _ => FieldValue::Void,
    });
    scalar.prop_recursive(3, 16, 4, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..4).prop_map(FieldValue::Array),
            vec((name(), inner), 0..4).prop_map(|fields| FieldValue::Table(Table(fields))),
        ]
    })
}

fn properties() -> impl Strategy<Value = AmqpProperties> {
    let numbers = any::<(Option<u8>, Option<u8>, Option<u64>)>();
    let parts = (vec(option::of(bytes()), 10), option::of(vec((name(), value()), 0..5)), numbers);
    parts.prop_map(|(texts, headers, (delivery_mode, priority, timestamp))| AmqpProperties {
        content_type: texts[0].clone(),
        content_encoding: texts[1].clone(),
        headers: headers.map(Table),
        delivery_mode,
        priority,
        correlation_id: texts[2].clone(),
        reply_to: texts[3].clone(),
        expiration: texts[4].clone(),
        message_id: texts[5].clone(),
        timestamp,
        kind: texts[6].clone(),
        user_id: texts[7].clone(),
        app_id: texts[8].clone(),
        cluster_id: texts[9].clone(),
    })
}

proptest! {
    #[test]
    fn a_stored_message_is_delivered_as_it_was_published(
        properties in properties(),
        (exchange, routing_key, body) in (name(), name(), bytes()),
        (cc, bcc, passed) in (vec(name(), 0..3), vec(name(), 0..3), vec(name(), 0..3)),
    ) {
        let (message, copies) = (AmqpMessage { exchange, routing_key, properties, body }, Copies { cc, bcc, passed, publisher: Vec::new() });
        let record = Record::decode(&message.record(&copies).encode_to_vec()[..]).expect("a record");
        let delivered = AmqpDelivery::of(record.clone(), "q");
        prop_assert_eq!(AmqpProperties::decode(delivered.properties), Ok(message.properties.clone()));
        prop_assert_eq!(&delivered.exchange[..], message.exchange.as_bytes());
        prop_assert_eq!(&delivered.routing_key[..], message.routing_key.as_bytes());
        prop_assert_eq!(&delivered.body, &message.body);
        prop_assert_eq!(AmqpMessage::of_record(record, "q"), (message, copies));
    }

    #[test]
    fn damaged_properties_are_an_error_and_never_reach_a_client(
        properties in properties(),
        (at, byte) in any::<(prop::sample::Index, u8)>(),
    ) {
        let encoded = properties.encode();
        prop_assert!(AmqpProperties::decode(encoded.slice(..at.index(encoded.len()))).is_err());
        let mut record = AmqpMessage { properties, ..AmqpMessage::default() }.record(&Copies::default());
        let envelope = record.more_headers.last_mut().expect("the binary header");
        let mut damaged = envelope.value.to_vec();
        damaged[at.index(envelope.value.len())] = byte;
        envelope.value = damaged.into();
        prop_assert!(AmqpProperties::decode(AmqpDelivery::of(record, "q").properties).is_ok());
    }

    #[test]
    fn different_names_have_different_topics(one in ".{0,255}", other in ".{1,3}") {
        prop_assert_ne!(topic_of(&namespace(), &one), topic_of(&namespace(), &format!("{one}{other}")));
    }
}

#[test]
fn nesting_and_lengths_are_bounded() {
    let nested = |depth| {
        (1..depth).fold(Table::default(), |inner, _: usize| {
            Table(vec![(String::new(), FieldValue::Table(inner))])
        })
    };
    let read = |table: Table| Table::read(&mut table.to_stored());
    assert_eq!(read(nested(64)), Ok(nested(64)));
    assert!(read(nested(65)).is_err());
    assert!(Table::read(&mut Bytes::from_static(b"\xff\xff\xff\xff\x01aV")).is_err());
    let golden = Bytes::from_static(b"\0\0\0\x0d\x01aS\0\0\0\x01b\x01ns\xff\xfe");
    let fields =
        vec![("a".to_owned(), FieldValue::text("b")), ("n".to_owned(), FieldValue::I16(-2))];
    assert_eq!(Table(fields).to_stored(), golden);
}

#[test]
fn other_protocols_read_scalars_as_headers_and_their_records_become_messages() {
    let headers = table(r#"{"amount": 12, "eu": true, "list": [1], "BCC": ["hidden"]}"#);
    let properties = AmqpProperties {
        headers: Some(headers),
        reply_to: Some("r".into()),
        ..AmqpProperties::default()
    };
    let message = AmqpMessage {
        routing_key: "a.b".into(),
        properties,
        body: "v".into(),
        ..AmqpMessage::default()
    };
    let mut record = message.record(&Copies::default());
    let mut texts: Vec<_> =
        record.headers.iter().map(|(name, value)| format!("{name}={value}")).collect();
    texts.sort();
    assert_eq!(texts, ["amount=12", "eu=true", "geminga-subject=a.b", "reply-to=r"]);
    let (stored, _) = AmqpMessage::of_record(record.clone(), "q");
    assert_eq!(stored.properties.headers.expect("kept").get("BCC"), None);

    record.more_headers = vec![Header { name: "raw".into(), value: Bytes::from_static(&[0xff]) }];
    record.key = Some("k".into());
    let (foreign, _) = AmqpMessage::of_record(record, "q");
    assert_eq!(
        (foreign.routing_key.as_str(), foreign.properties.reply_to),
        ("a.b", Some("r".into()))
    );
    let names: Vec<_> =
        foreign.properties.headers.expect("some").0.into_iter().map(|field| field.0).collect();
    assert_eq!(names, ["amount", "eu", "raw", "geminga-key"]);
    assert_eq!(AmqpDelivery::of(Record::default(), "q").routing_key, "q");
}

#[test]
fn only_other_protocols_read_a_name_of_the_server_with_tildes() {
    let hex = "0a".repeat(16);
    for (name, text) in [
        (format!("amq.gen-inbox.{hex}.{hex}"), Some(format!("amq.gen-inbox~{hex}~{hex}"))),
        (format!("amq.gen-inbox~{hex}~{hex}"), None),
        (format!("amq.gen-inbox.{hex}.0"), None),
        (format!("mail-inbox.{hex}.{hex}"), None),
    ] {
        let properties =
            AmqpProperties { reply_to: Some(name.clone().into()), ..AmqpProperties::default() };
        let message = AmqpMessage { properties, ..AmqpMessage::default() };
        let record = message.record(&Copies::default());
        assert_eq!(record.headers["reply-to"], text.unwrap_or(name));
        assert_eq!(AmqpMessage::of_record(record, "q").0, message);
    }
}

#[test]
fn the_changes_of_another_protocols_client_reach_amqp_consumers() {
    let properties = AmqpProperties {
        headers: Some(table(
            r#"{"retry": 1, "kept": 2, "gone": 3, "list": [1], "app-id": "x", "reply-to": "h"}"#,
        )),
        reply_to: Some("r".into()),
        priority: Some(2),
        ..AmqpProperties::default()
    };
    let message = AmqpMessage { routing_key: "a".into(), properties, ..AmqpMessage::default() };
    let mut record = message.record(&Copies::default());
    record.headers.retain(|name, _| name != "gone" && name != "reply-to");
    for (name, value) in [("retry", "2"), ("geminga-subject", "b"), ("type", "t"), ("app-id", "y")]
    {
        record.headers.insert(name.into(), value.into());
    }
    let delivered = AmqpDelivery::of(record, "q");
    let mut changed = table(r#"{"kept": 2, "list": [1]}"#);
    changed.0.extend(table(r#"{"app-id": "y", "retry": "2"}"#).0);
    let expected = AmqpProperties {
        headers: Some(changed),
        kind: Some("t".into()),
        priority: Some(2),
        ..AmqpProperties::default()
    };
    assert_eq!(delivered.routing_key, "b");
    assert_eq!(AmqpProperties::decode(delivered.properties), Ok(expected));
}

#[test]
fn deaths_are_counted_by_queue_and_reason_and_only_a_reject_breaks_a_cycle() {
    let properties = AmqpProperties { expiration: Some("100".into()), ..AmqpProperties::default() };
    let mut message = AmqpMessage {
        exchange: "x".into(),
        routing_key: "k".into(),
        properties,
        body: Bytes::new(),
    };
    let mut copies = Copies { cc: vec!["c".into()], bcc: vec!["b".into()], ..Copies::default() };
    for (queue, reason, passed) in
        [("wait", "expired", 1), ("work", "rejected", 0), ("wait", "expired", 1)]
    {
        deaths::record(&mut message, &mut copies, Death { queue, reason, time_s: 7 });
        assert_eq!(copies.passed, vec!["wait"; passed]);
    }
    let dead = message;
    let published_again = Copies::of(dead.properties.headers.as_ref());
    assert_eq!(published_again, Ok(Copies::default()));
    assert_eq!(dead.properties.expiration, None);
    let headers = dead.properties.headers.expect("added");
    let expected = serde_json::json!([
        {"count": 2, "queue": "wait", "reason": "expired", "time": 7, "exchange": "x", "routing-keys": ["k", "c"], "original-expiration": "100"},
        {"count": 1, "queue": "work", "reason": "rejected", "time": 7, "exchange": "x", "routing-keys": ["k", "c"]},
    ]);
    assert_eq!(headers.get("x-death").map(FieldValue::to_json), Some(expected));
    assert_eq!(headers.get("x-first-death-reason"), Some(&FieldValue::text("expired")));
}

fn defined(arguments: &str, policy: &str) -> Definition {
    let declared = QueueDeclaration {
        name: "q".into(),
        durable: true,
        arguments: table(arguments),
        ..QueueDeclaration::default()
    };
    Definition { declared, policy: table(policy), ..Definition::default() }
}

#[test]
fn a_declaration_is_checked_and_compared_by_the_arguments_that_have_an_effect() {
    for wrong in [
        r#"{"x-message-ttl": -1}"#,
        r#"{"x-message-ttl": 10.0}"#,
        r#"{"x-expires": 0}"#,
        r#"{"x-dead-letter-exchange": 133}"#,
        r#"{"x-dead-letter-routing-key": "k"}"#,
        r#"{"x-queue-type": "stream"}"#,
    ] {
        assert_eq!(reply(&defined(wrong, "").check("/").expect_err(wrong)).0, 406);
    }
    let current =
        defined(r#"{"x-message-ttl": 10, "x-queue-type": "classic"}"#, r#"{"x-max-length": 5}"#);
    let mut asked = defined(r#"{"x-unknown": 1}"#, "").declared;
    asked.arguments.set("x-message-ttl", FieldValue::U8(10));
    assert_eq!(current.agrees(&asked, "/"), Ok(()));
    asked.arguments.set("x-message-ttl", FieldValue::I32(20));
    let text = "PRECONDITION_FAILED - inequivalent arg 'x-message-ttl' for queue 'q' in vhost '/': received '20' but current is '10'";
    assert_eq!(reply(&current.agrees(&asked, "/").expect_err("differs")), (406, text.to_owned()));
    let quorum = r#"{"x-queue-type": "quorum"}"#;
    assert!(defined(quorum, quorum).agrees(&defined("", "").declared, "/").is_ok());
    assert!(defined(quorum, "").agrees(&defined("", "").declared, "/").is_err());
}

#[test]
fn the_smaller_number_of_arguments_and_policy_applies_and_otherwise_the_argument() {
    let arguments = r#"{"x-message-ttl": 10, "x-max-length": 9, "x-dead-letter-exchange": "a", "x-max-priority": 200}"#;
    let policy = r#"{"x-message-ttl": 20, "x-max-length": 5, "x-dead-letter-exchange": "b", "x-overflow": "reject-publish"}"#;
    let definition = defined(arguments, policy);
    let (_, queue) = definition.settings();
    assert_eq!(
        (queue.ttl_ms, queue.backlog_max_messages, queue.priority_max),
        (Some(10), Some(5), 31)
    );
    assert_eq!((queue.expired(), queue.overflow()), (ExpiredAction::DeadLetter, Overflow::Reject));
    assert_eq!(definition.dead_letter_exchange(), Some("a"));
    let attempts = |policy: &str| defined("", policy).settings().0.retry.expect("set").attempts_max;
    assert_eq!(attempts(r#"{"x-delivery-limit": 3}"#), 0);
    assert_eq!(attempts(r#"{"x-queue-type": "quorum"}"#), 21);
    assert_eq!(attempts(r#"{"x-queue-type": "quorum", "x-delivery-limit": -1}"#), 0);
}
