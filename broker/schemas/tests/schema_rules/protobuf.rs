use geminga_schemas::{Format, Payload, Schema, SchemaKey};
use proptest::prelude::*;

use crate::{
    assert_invalid, assert_says, decoded, parse, parse_with, reference, refusal, violation,
};

const EVERYTHING: &str = r#"// Comments do not count.
    syntax = "proto2"; package a.b;
    import "google/type/money.proto"; import "confluent/meta.proto"; import "google/protobuf/descriptor.proto";
    option java_package = "x\"y";
    extend google.protobuf.FieldOptions { repeated float limit = 50000; }
    message Order {
        message First {}
        map<string, First> by_name = 2;
        message Second { optional sint32 n = 1; }
        required string id = 1 [default = "é\n", json_name = "ID", (limit) = 1.5, (limit) = -2];
        optional group Extra = 3 { optional bytes data = 1 [default = "\001"]; }
        oneof payment { google.type.Money money = 4; Kind kind = 5 [default = B]; }
        repeated int32 counts = 6 [packed = true, (confluent.field_meta) = {
            params: [{key: "z", value: "1"}, {key: "a", value: "2"}], tags: ["t"] }];
        enum Kind { option allow_alias = true; B = 1; A = -1; C = 1; reserved 7 to max; }
        extensions 100 to max; reserved 8, 10 to 12; reserved "old";
    }
    extend Order { optional string note = 100; }
    service Shop { rpc Buy(stream Order) returns (Order.First) { option deprecated = true; } }"#;

fn proto3(body: &str) -> Schema {
    parse(Format::Protobuf, &format!("syntax = \"proto3\"; {body}"))
}

#[test]
fn a_text_its_descriptor_and_the_printed_descriptor_are_one_schema() {
    let of_text = parse(Format::Protobuf, EVERYTHING);
    let of_descriptor = parse(Format::Protobuf, &of_text.serialized().expect("a descriptor"));
    let printed = parse(Format::Protobuf, of_descriptor.text());
    assert_eq!(of_text.fingerprint(), of_descriptor.fingerprint());
    assert_eq!(of_text.fingerprint(), printed.fingerprint(), "{}", of_descriptor.text());
    for (old, new) in [
        ("1.5", "2.5"),
        ("\"z\"", "\"y\""),
        ("\"ID\"", "\"Id\""),
        ("stream ", ""),
        ("to 12", "to 13"),
    ] {
        let changed = parse(Format::Protobuf, &EVERYTHING.replace(old, new));
        assert_ne!(of_text.fingerprint(), changed.fingerprint(), "{old}");
    }
    // The third nested message of the first, after `First` and the map's entry.
    let (key, payload) = Payload::framed(&[0, 0, 0, 1, 0, 4, 0, 4, 8, 3], None).expect("a prefix");
    assert_eq!(key, SchemaKey::Id(256));
    for schema in [of_text, printed] {
        assert_eq!(schema.decode(&payload).as_deref(), Ok(r#"{"n":-2}"#));
        assert_eq!(payload.body(&schema.type_name()), Ok(&[8_u8, 3][..]));
    }
}

#[test]
fn the_printed_form_keeps_its_layout() {
    let schema = proto3("package p; message M { optional int32 a_b = 1; repeated M m = 2; }");
    let printed = parse(Format::Protobuf, &schema.serialized().expect("a descriptor"));
    let expected = "syntax = \"proto3\";\npackage p;\nmessage M {\n  optional int32 a_b = 1;\n  repeated .p.M m = 2;\n}\n";
    assert_eq!(printed.text(), expected);
}

#[test]
fn imports_are_references_or_built_in() {
    let types = "calendar_period color date datetime dayofweek decimal expr fraction interval latlng localized_text money month \
        phone_number postal_address quaternion timeofday";
    let imports: String =
        types.split(' ').map(|name| format!("import \"google/type/{name}.proto\";")).collect();
    proto3(&imports);
    for folder in ["type", "types"] {
        proto3(&format!(
            "import \"confluent/{folder}/decimal.proto\"; message M {{ confluent.type.Decimal d = 1; }}"
        ));
    }
    let order = "syntax = \"proto3\"; import \"item.proto\"; message Order { Item item = 1; }";
    assert_invalid(Format::Protobuf, order, "the import `item.proto` is not built in");
    let with = |kind: &str| {
        let item = proto3(&format!("message Item {{ {kind} n = 1; }}"));
        parse_with(Format::Protobuf, order, &[reference("item.proto", item)])
    };
    assert_eq!(decoded(&with("int32"), &[10, 2, 8, 7]), r#"{"item":{"n":7}}"#);
    assert_says(&refusal(&with("string"), &with("int32"), false), "`Item.n` = 1 is `string`");
    assert_invalid(Format::Protobuf, "message M {\n  oops }", "2:");
}

#[test]
fn a_refusal_names_the_change() {
    let schema = |body: &str| parse(Format::Protobuf, &format!("message M {{ {body} }}"));
    let (one, two) = ("optional int32 a = 1;", "optional int32 a = 1; optional int32 b = 2;");
    for (reader, writer, expected) in [
        (one, two, ""),
        (two, one, ""),
        ("optional uint64 renamed = 1;", one, ""),
        (
            "optional sint32 a = 1;",
            one,
            "`M.a` = 1 is `sint32` for the reader, but `int32` for the writer",
        ),
        ("optional bytes a = 1;", "optional string a = 1;", ""),
        ("optional string a = 1;", "optional bytes a = 1;", "but `bytes` for the writer"),
        ("optional int32 a = 2;", one, "has the number 1 for the writer"),
        ("optional int32 a = 2; reserved 1;", one, ""),
        ("repeated int32 a = 1;", one, ""),
        (one, "repeated int32 a = 1;", "the reader takes one value"),
        ("required int32 a = 1;", one, "the writer may leave it out"),
        ("oneof o { int32 a = 1; int32 b = 2; }", one, ""),
        ("oneof o { int32 a = 1; int32 b = 2; }", two, "may set both `a` and `b`"),
        (two, "oneof o { int32 a = 1; int32 b = 2; }", ""),
        ("map<string, int64> renamed = 1;", "map<string, int32> m = 1;", ""),
        ("map<int32, int32> m = 1;", "map<string, int32> m = 1;", "`M.MEntry.key`"),
        ("", "message Inner {}", "the reader lacks the message `M.Inner`"),
        ("optional M m = 1; optional bool b = 2;", "optional M m = 1;", ""),
        (
            "enum E { A = 1; } required E e = 1;",
            "enum E { A = 1; B = 2; } required E e = 1;",
            "lacks `B`",
        ),
    ] {
        assert_says(&refusal(&schema(reader), &schema(writer), false), expected);
    }
    let packaged = |name: &str| proto3(&format!("package {name}; message M {{ M m = 1; }}"));
    assert_says(&refusal(&packaged("a"), &packaged("b.c"), false), "");
}

#[test]
fn payloads_decode_or_say_where_they_fail() {
    let schema = proto3(
        "import \"google/protobuf/timestamp.proto\";
        message M { int64 big_one = 1; map<int32, string> m = 2; google.protobuf.Timestamp at = 3; repeated E e = 4; string s = 5; }
        enum E { A = 0; }",
    );
    let bytes = [8, 5, 18, 5, 8, 1, 18, 1, b'x', 26, 2, 8, 60, 34, 2, 0, 9, 72, 1, 72, 2];
    let json = r#"{"big_one":"5","m":{"1":"x"},"at":"1970-01-01T00:01:00Z","e":["A",9],"9":[1,2]}"#;
    assert_eq!(decoded(&schema, &bytes), json);
    assert_says(
        &violation(&schema, &[42, 1, 0xff]),
        "in the field 5 of `M`, a string is not UTF-8",
    );
    assert_says(&violation(&schema, &[40, 1]), "not encoded as `string`");
    assert_says(&violation(&schema, &[42, 9, 0]), "9 bytes must follow");
    assert_says(
        &violation(&parse(Format::Protobuf, EVERYTHING), &[]),
        "required field 1 of `a.b.Order`",
    );
}

/// Each type with its wire type and an encoded value. The bytes are no string and no message.
const TYPES: [(&str, u8, &[u8]); 9] = [
    ("int32", 0, &[1]),
    ("uint64", 0, &[0xff, 0xff, 0xff, 0xff, 0x7f]),
    ("sint32", 0, &[3]),
    ("fixed32", 5, &[1, 0, 0, 0]),
    ("sfixed32", 5, &[0xff; 4]),
    ("double", 1, &[0; 8]),
    ("string", 2, &[1, b'a']),
    ("bytes", 2, &[1, 0xff]),
    ("Empty", 2, &[0]),
];
const LABELS: [&str; 3] = ["optional", "required", "repeated"];

/// The label and type of the fields 1 and 2, if they exist.
type Fields = [Option<(usize, usize)>; 2];

fn message(fields: Fields) -> Schema {
    let declared = (1..).zip(fields).filter_map(|(number, field): (u8, _)| {
        field.map(|(label, kind)| {
            format!("{} {} f{number} = {number};", LABELS[label], TYPES[kind].0)
        })
    });
    parse(
        Format::Protobuf,
        &format!("message M {{ {} }} message Empty {{}}", declared.collect::<String>()),
    )
}

fn fields() -> impl Strategy<Value = Fields> {
    proptest::array::uniform2(proptest::option::of((0..LABELS.len(), 0..TYPES.len())))
}

proptest! {
    #[test]
    fn what_a_writers_schema_generates_a_compatible_reader_decodes(
        read in fields(), written in fields(), is_full in any::<bool>(),
    ) {
        let mut bytes: Vec<u8> = Vec::new();
        for (number, field) in (1_u8..).zip(written) {
            let Some((label, kind)) = field else { continue };
            let (_, wire_type, value) = TYPES[kind];
            match LABELS[label] {
                "repeated" if wire_type != 2 => bytes.extend([(number << 3) | 2, value.len() as u8]),
                "optional" if !is_full => continue,
                _ => bytes.push((number << 3) | wire_type),
            }
            bytes.extend_from_slice(value);
        }
        let (reader, writer) = (message(read), message(written));
        assert_says(&violation(&writer, &bytes), "");
        if refusal(&reader, &writer, false).is_empty() {
            let read = reader.decode(&Payload::bare(&bytes));
            assert!(read.is_ok(), "{read:?}: {reader:?} reads {writer:?}");
        }
    }
}

#[test]
fn custom_options_need_no_import() {
    let with = |import: &str, option: &str| {
        proto3(&format!("{import} message M {{ int32 n = 1 [{option}]; }}"))
    };
    let meta = r#"(confluent.field_meta) = { params: [{ key: "connect.type", value: "int16" }] }"#;
    let all = [meta, "(rules).min = 1", "(rules).min = 2"].map(|option| with("", option));
    for schema in &all {
        assert!(schema.has_undefined_options());
        assert_eq!(decoded(schema, &[8, 7]), r#"{"n":7}"#);
        parse(Format::Protobuf, &schema.serialized().expect("Protobuf"));
    }
    assert_eq!(all[0].fingerprint(), with(r#"import "confluent/meta.proto";"#, meta).fingerprint());
    assert_ne!(all[1].fingerprint(), all[2].fingerprint());
    assert_invalid(Format::Protobuf, "message M { optional Lost n = 1 [(rules) = 1]; }", "Lost");
}
