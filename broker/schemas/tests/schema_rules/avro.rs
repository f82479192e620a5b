use geminga_schemas::{Format, Schema};

use crate::{
    assert_invalid, assert_says, decoded, parse, parse_with, reference, refusal, violation,
};

fn avro(text: &str) -> Schema {
    parse(Format::Avro, text)
}

fn record(name: &str, fields: &str) -> String {
    format!(r#"{{"type":"record","name":"{name}","fields":[{fields}]}}"#)
}

#[test]
fn spellings_share_an_identity_and_defaults_and_docs_do_not() {
    let plain = record(
        "a.R",
        r#"{"name":"x","type":"double","default":1},{"name":"r","type":["null","a.R"]}"#,
    );
    let spelled = r#"{"fields": [{"default": 1.0, "type": {"type": "double"}, "name": "x", "order": "ascending"},
        {"name": "r", "type": ["null", "R"], "aliases": []}], "namespace": "a", "name": "R", "type": "record"}"#;
    assert_eq!(avro(&plain).fingerprint(), avro(spelled).fingerprint());
    assert_eq!(avro(spelled).text(), spelled);
    for changed in [r#""default":2"#, r#""default":1,"doc":"x""#, r#""default":1,"aliases":["y"]"#]
    {
        let other = avro(&plain.replace(r#""default":1"#, changed));
        assert_ne!(avro(&plain).fingerprint(), other.fingerprint(), "{changed}");
    }
}

#[test]
fn what_java_and_pulsar_accept_parses_and_the_rest_is_refused_by_name() {
    avro(&record("my-company.Outer$Größe", r#"{"name":"x","type":"string","default":null}"#));
    let outside = r#"{"name":"e","type":{"type":"enum","name":"E","namespace":"","symbols":["A"]}},{"name":"f","type":"E"}"#;
    assert_eq!(decoded(&avro(&record("a.R", outside)), &[0, 0]), r#"{"e":"A","f":"A"}"#);
    let twice = format!(r#"{{"name":"x","type":{}}}"#, record("R", ""));
    for (text, expected) in [
        (record("R", r#"{"name":"x","type":"Missing"}"#), "`Missing` is not defined"),
        (record("R", r#"{"name":"x","type":"int"},{"name":"x","type":"int"}"#), "x"),
        (record("R", &twice), "`R` is defined twice"),
        (record("1R", ""), "1R"),
        (r#"["int","int"]"#.to_owned(), "invalid"),
        ("{".to_owned(), "not JSON"),
    ] {
        assert_invalid(Format::Avro, &text, expected);
    }
}

#[test]
fn a_refusal_names_the_change() {
    let field = |kind: &str| record("R", &format!(r#"{{"name":"x","type":{kind}}}"#));
    let enumeration = |rest: &str| field(&format!(r#"{{"type":"enum","name":"E",{rest}}}"#));
    let fixed = |size: u32| field(&format!(r#"{{"type":"fixed","name":"F","size":{size}}}"#));
    let list = |kind: &str| {
        record(
            "L",
            &format!(r#"{{"name":"next","type":["null","L"]}},{{"name":"x","type":"{kind}"}}"#),
        )
    };
    let (none, int) = (record("R", ""), field(r#""int""#));
    for (reader, writer, expected) in [
        (none.clone(), int.clone(), ""),
        (int.clone(), none.clone(), "the writer lacks the field `R.x`"),
        (field(r#""int","default":0"#), none.clone(), ""),
        (field(r#""int","default":null"#), none.clone(), "no valid default"),
        (record("R", r#"{"name":"y","aliases":["x"],"type":"long"}"#), int.clone(), ""),
        (
            int.clone(),
            field(r#"["null","int"]"#),
            "`R.x`, the reader's int cannot read the writer's null",
        ),
        (field(r#"["null","string"]"#), int.clone(), "no branch for the writer's int"),
        (record("other.R", ""), none.clone(), ""),
        (record("S", ""), none.clone(), "add the writer's name as an alias"),
        (record(r#"S","aliases":["R"],"doc":""#, ""), none.clone(), ""),
        (
            enumeration(r#""symbols":["A"]"#),
            enumeration(r#""symbols":["A","B"]"#),
            "lacks the symbol `B`",
        ),
        (
            enumeration(r#""symbols":["A"],"default":"A""#),
            enumeration(r#""symbols":["A","B"]"#),
            "",
        ),
        (fixed(4), fixed(8), "has 4 bytes, and the writer's has 8"),
        (list("long"), list("int"), ""),
        (list("int"), list("long"), "in the field `L.x`"),
    ] {
        assert_says(&refusal(&avro(&reader), &avro(&writer), false), expected);
    }
}

#[test]
fn a_reference_counts_like_a_definition_and_is_inlined_for_pulsar() {
    let item = |kind: &str| record("a.Item", &format!(r#"{{"name":"n","type":"{kind}"}}"#));
    let order = |first: &str| {
        record("a.Order", &format!(r#"{{"name":"x","type":{first}}},{{"name":"y","type":"Item"}}"#))
    };
    let with = |kind: &str| {
        parse_with(Format::Avro, &order(r#""Item""#), &[reference("a.Item", avro(&item(kind)))])
    };
    let (old, new) = (with("int"), with("string"));
    assert_ne!(old.fingerprint(), new.fingerprint());
    assert_says(&refusal(&new, &old, false), "`a.Item.n`");
    assert_eq!(decoded(&old, &[2, 4]), r#"{"x":{"n":1},"y":{"n":2}}"#);
    let inlined = Schema::from_pulsar(&old.to_pulsar()).expect("it needs no reference");
    assert_eq!(inlined.fingerprint(), avro(&order(&item("int"))).fingerprint());
}

#[test]
fn payloads_decode_or_say_where_they_fail() {
    let decimal = avro(r#"{"type":"bytes","logicalType":"decimal","precision":9,"scale":3}"#);
    assert_eq!(decoded(&decimal, &[2, 0xfb]), r#""-0.005""#);
    assert_eq!(decoded(&decimal, &[4, 0x30, 0x39]), r#""12.345""#);
    assert_eq!(decoded(&avro(r#""float""#), &f32::NAN.to_le_bytes()), r#""NaN""#);
    assert_eq!(
        decoded(&avro(r#"{"type":"array","items":"int"}"#), &[3, 4, 2, 4, 2, 6, 0]),
        "[1,2,3]"
    );
    let name = avro(&record("R", r#"{"name":"s","type":["null","string"]}"#));
    assert_says(&violation(&name, &[2, 2, b'a']), "");
    assert_says(&violation(&name, &[2, 8, b'a']), "in the field `R.s`, 4 bytes must follow");
    assert_says(&violation(&name, &[2, 2, 0xff]), "not UTF-8");
    assert_says(&violation(&name, &[4]), "2 is no branch");
    assert_says(&violation(&name, &[0, 0]), "1 bytes are left");
}

#[test]
fn comments_are_removed_except_in_strings() {
    let plain = r#"{"type": "long", "doc": "a \" // b /* c */ \\"}"#;
    let schema = avro(&format!("/*/ \"é */ // one\n{plain} // two"));
    assert_eq!((schema.text().trim(), schema.fingerprint()), (plain, avro(plain).fingerprint()));
    assert_invalid(Format::Avro, "\"long\" /* open", "not JSON");
}
