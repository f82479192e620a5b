//! Input beyond a limit gets an error, and input at a limit works on a thread with the usual stack.

use base64::prelude::{BASE64_STANDARD, Engine};
use geminga_schemas::{Format, Payload, REFERENCE_DEPTH_MAX, Reference, SCHEMA_BYTES_MAX, Schema};
use proptest::prelude::*;
use prost::Message;
use prost_types::{DescriptorProto, FileDescriptorProto, MessageOptions};
use serde_json::{Value, json};

use crate::{
    assert_invalid, assert_says, decoded, parse, parse_with, reference, refusal, violation,
};

const AVRO_LIST: &str =
    r#"{"type":"record","name":"L","fields":[{"name":"next","type":["null","L"]}]}"#;

#[test]
fn a_schema_cannot_read_a_file() {
    let folder = tempfile::tempdir().expect("a folder");
    let (json, proto) = (folder.path().join("a.json"), folder.path().join("a.proto"));
    std::fs::write(&json, "{}").expect("a file");
    std::fs::write(&proto, "message A {}").expect("a file");
    let by_uri = json!({"$ref": format!("file://{}", json.display())}).to_string();
    assert_invalid(Format::Json, &by_uri, "one of its references");
    assert_invalid(Format::Protobuf, &format!("import {proto:?};"), "must be a relative path");
    // Tests run in the crate's directory, where this file exists.
    assert_invalid(Format::Protobuf, r#"import "Cargo.toml";"#, "add a reference");
}

#[test]
fn references_may_be_nested_up_to_the_limit() {
    for format in [Format::Avro, Format::Protobuf, Format::Json] {
        let text = |level: usize| {
            let below = level.wrapping_sub(1);
            match (format, level) {
                (Format::Avro, 0) => r#"{"type":"record","name":"n0","fields":[]}"#.to_owned(),
                (Format::Avro, _) => AVRO_LIST
                    .replacen("\"L\"", &format!("\"n{level}\""), 1)
                    .replace("\"L\"", &format!("\"n{below}\"")),
                (Format::Protobuf, 0) => "message n0 {}".to_owned(),
                (Format::Protobuf, _) => format!(
                    "import \"n{below}\"; message n{level} {{ optional n{below} next = 1; }}"
                ),
                (Format::Json, 0) => "{}".to_owned(),
                (Format::Json, _) => {
                    json!({"properties": {"next": {"$ref": format!("n{below}")}}}).to_string()
                }
            }
        };
        let mut below: Vec<Reference> = Vec::new();
        for level in 0..=REFERENCE_DEPTH_MAX {
            below = vec![reference(&format!("n{level}"), parse_with(format, &text(level), &below))];
        }
        let beyond = Schema::parse(format, &text(REFERENCE_DEPTH_MAX + 1), &below);
        assert_says(&beyond.expect_err("it is too deep").0, "nested more than 100 deep");
    }
}

/// A JSON Schema whose definitions each lead to the next.
fn chain(length: usize, link: impl Fn(Value) -> Value) -> String {
    let to = |number: usize| json!({"$ref": format!("#/definitions/d{number}")});
    let mut definitions: Value =
        (0..length).map(|number| (format!("d{number}"), link(to(number + 1)))).collect();
    definitions[format!("d{length}")] = json!({"items": to(0)});
    json!({"definitions": definitions, "allOf": [to(0)]}).to_string()
}

#[test]
fn schemas_that_would_exhaust_stack_or_memory_are_refused() {
    let descriptor = |file: FileDescriptorProto| BASE64_STANDARD.encode(file.encode_to_vec());
    let message = |name: &str, map_entry: bool| FileDescriptorProto {
        message_type: vec![DescriptorProto {
            name: Some(name.to_owned()),
            options: Some(MessageOptions { map_entry: Some(map_entry), ..Default::default() }),
            ..Default::default()
        }],
        ..Default::default()
    };
    let importing_itself = FileDescriptorProto {
        dependency: vec!["root.schema.proto".to_owned()],
        public_dependency: vec![0],
        ..Default::default()
    };
    let edition = FileDescriptorProto { syntax: Some("editions".to_owned()), ..Default::default() };
    for (format, text, expected) in [
        (Format::Json, " ".repeat(SCHEMA_BYTES_MAX + 1), "the limit is 1048576"),
        (Format::Avro, "[".repeat(100_000), "recursion limit"),
        (Format::Avro, AVRO_LIST.replace('L', &"L".repeat(1000)), "longer than 512"),
        (Format::Protobuf, "message M {".repeat(10_000), "recursion limit"),
        (Format::Protobuf, format!("package {}a;", "a.".repeat(10_000)), "longer than 512"),
        (Format::Protobuf, format!("option (o) = {{ {} }};", "a <".repeat(10_000)), "nested parts"),
        (Format::Protobuf, format!("option (o){} = 1;", ".a".repeat(10_000)), "nested parts"),
        (Format::Protobuf, "message M { reserved 1 to 9, 2 to 9; }".to_owned(), "reserved twice"),
        (Format::Protobuf, descriptor(importing_itself), "imports itself"),
        (Format::Protobuf, descriptor(edition), "use proto2 or proto3"),
        (Format::Protobuf, descriptor(message("M {} message N", false)), "is not a name"),
        (Format::Protobuf, descriptor(message("M", true)), "not a key and a value"),
        (Format::Json, r##"{"allOf":[{"$ref":"#"}]}"##.to_owned(), "refers to itself"),
        (Format::Json, chain(100, |next| next), "in a row"),
        (Format::Json, chain(3000, |next| json!({"items": next})), "more than 5000"),
    ] {
        assert_invalid(format, &text, expected);
    }
}

#[test]
fn the_deepest_schemas_and_payloads_that_are_allowed_fit_the_stack() {
    let nested = |depth: usize| ["[".repeat(depth), "]".repeat(depth)].concat().into_bytes();
    // Each level doubles the paths to the next.
    let doubling = parse(Format::Json, &chain(29, |next| json!({"allOf": [next, next]})));
    assert_says(&violation(&doubling, &nested(100)), "");
    assert_says(&violation(&doubling, &nested(101)), "nested more than 100 deep");
    let long =
        |kind: &str| parse(Format::Json, &chain(2400, |next| json!({"type": kind, "items": next})));
    assert_says(&refusal(&long("array"), &long("string"), false), "at `/`");

    parse(
        Format::Protobuf,
        &format!("// {}\nmessage M {{}}", "é".repeat(SCHEMA_BYTES_MAX / 2 - 20)),
    );
    let (avro, protobuf) = (
        parse(Format::Avro, AVRO_LIST),
        parse(Format::Protobuf, "message L { optional L next = 1; }"),
    );
    for (depth, expected) in [(100, r#"{"next":{"next":"#), (101, "nested more than 100 deep")] {
        assert_says(&decoded(&avro, &[vec![2_u8; depth - 1], vec![0]].concat()), expected);
        let mut bytes: Vec<u8> = Vec::new();
        for _ in 1..depth {
            let inner = std::mem::take(&mut bytes);
            prost::encoding::bytes::encode(1, &inner, &mut bytes);
        }
        assert_says(&decoded(&protobuf, &bytes), expected);
    }
}

#[test]
fn a_deep_schema_is_shown_and_dropped_by_a_thread_with_a_small_stack() {
    let nested = |next: Value| (0..100).fold(next, |inner, _| json!({"items": inner}));
    let option = format!(
        r#"import "google/protobuf/descriptor.proto"; message L {{ optional L l = 1; }}
        extend google.protobuf.FileOptions {{ optional L o = 50000; }} option (o) = {{ {}{} }};"#,
        "l { ".repeat(80),
        "} ".repeat(80),
    );
    let schemas = [parse(Format::Json, &chain(40, nested)), parse(Format::Protobuf, &option)];
    let small = std::thread::Builder::new().stack_size(64 << 10);
    let kinds = small.spawn(move || schemas.map(|schema| schema.to_pulsar().kind));
    assert_eq!(kinds.expect("a thread").join().expect("it ends"), [1, 20]);
}

#[test]
fn a_small_payload_cannot_ask_for_much_work_or_memory() {
    let huge = [0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f, 0];
    let nulls = parse(Format::Avro, r#"{"type":"array","items":"null"}"#);
    assert_says(&violation(&nulls, &huge), "values that take no bytes");
    assert_says(&violation(&parse(Format::Avro, r#""bytes""#), &huge), "bytes must follow");
    let symbols = json!({"type": "array", "items": {"type": "enum", "name": "E", "symbols": ["A".repeat(100_000)]}});
    let many = [vec![0x80_u8, 0x04], vec![0; 257]].concat();
    assert_says(&decoded(&parse(Format::Avro, &symbols.to_string()), &many), "exceeds 16 MiB");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn any_bytes_decode_to_json_or_to_an_error(
        payloads in proptest::collection::vec(proptest::collection::vec(0..40_u8, 0..12), 200),
    ) {
        let proto = "message M { repeated M m = 1; map<bool, string> b = 2; repeated group G = 3 { repeated fixed32 f = 4; } }";
        let avro = r#"{"type":"map","values":["null","double",{"type":"array","items":"string"}]}"#;
        for schema in [parse(Format::Protobuf, proto), parse(Format::Avro, avro)] {
            for bytes in &payloads {
                let payload = Payload::framed(bytes, None).map_or(Payload::bare(bytes), |(_, payload)| payload);
                let decoded = schema.decode(&payload);
                assert_eq!(decoded.is_ok(), schema.validate(&payload).is_ok(), "{decoded:?}");
                assert!(decoded.iter().all(|json| serde_json::from_str::<Value>(json).is_ok()), "{decoded:?}");
            }
        }
    }
}
