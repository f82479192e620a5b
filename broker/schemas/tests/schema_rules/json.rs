use geminga_schemas::{Format, Schema};
use proptest::{collection, option, prelude::*, sample::select};
use serde_json::{Value, json};

use crate::{
    assert_invalid, assert_says, decoded, parse, parse_with, reference, refusal, violation,
};

fn schema(value: &Value) -> Schema {
    parse(Format::Json, &value.to_string())
}

fn object(properties: Value) -> Value {
    json!({"type": "object", "properties": properties})
}

fn with(mut schema: Value, keyword: &str, value: Value) -> Value {
    schema[keyword] = value;
    schema
}

#[test]
fn the_order_of_keys_does_not_count_and_a_description_does() {
    let plain = parse(Format::Json, r#"{"type":"string","title":"a"}"#).fingerprint();
    assert_eq!(plain, parse(Format::Json, r#"{ "title": "a", "type": "string" }"#).fingerprint());
    assert_ne!(plain, parse(Format::Json, r#"{"type":"string","title":"b"}"#).fingerprint());
    assert_invalid(Format::Json, r#"{"properties":{"a":{"type":"text"}}}"#, "/properties/a/type");
    assert_invalid(Format::Json, "7", "must be an object");
}

#[test]
fn a_refusal_names_the_change_and_lenient_allows_only_new_optional_properties() {
    let (text, number) = (json!({"type": "string"}), json!({"type": "integer"}));
    let (a, ab) = (object(json!({"a": text})), object(json!({"a": text, "b": number})));
    let closed = |schema: &Value| with(schema.clone(), "additionalProperties", json!(false));
    let nested = |inner: &Value| object(json!({"list": {"type": "array", "items": inner}}));
    let both = |first: &Value, c: &Value| json!({"allOf": [first, object(json!({"c": c}))]});
    let retyped = object(json!({"a": number}));
    let requires = "the reader requires `/b`";
    for (reader, writer, strictly, leniently) in [
        (a.clone(), ab.clone(), "", ""),
        (ab.clone(), a.clone(), "turn on the setting `lenient`", ""),
        (closed(&ab), closed(&a), "", ""),
        (closed(&a), closed(&ab), "may send `/b`", "may send `/b`"),
        (with(ab.clone(), "required", json!(["b"])), ab.clone(), requires, requires),
        (nested(&ab), nested(&a), "restricts `/list/*/b`", ""),
        (nested(&retyped), nested(&a), "at `/list/*/a`", "at `/list/*/a`"),
        (both(&ab, &text), both(&a, &text), "at `/`", ""),
        (both(&a, &number), both(&a, &text), "at `/`", "at `/`"),
        (json!({"type": "number"}), number.clone(), "", ""),
        (with(text.clone(), "maxLength", json!(5)), text.clone(), "maxLength", "maxLength"),
    ] {
        let (reader, writer) = (schema(&reader), schema(&writer));
        assert_says(&refusal(&reader, &writer, false), strictly);
        assert_says(&refusal(&reader, &writer, true), leniently);
    }
}

#[test]
fn two_versions_may_mean_different_schemas_by_one_reference() {
    for (id, name) in [("order.json", "item.json"), ("urn:shop:order", "urn:shop:item")] {
        let order =
            with(object(json!({"item": {"$ref": name}, "next": {"$ref": "#"}})), "$id", json!(id));
        let with_item = |kind: &str| {
            let item =
                schema(&json!({"definitions": {"n": {"type": kind}}, "$ref": "#/definitions/n"}));
            parse_with(Format::Json, &order.to_string(), &[reference(name, item)])
        };
        let (integer, number) = (with_item("integer"), with_item("number"));
        assert_says(&refusal(&number, &integer, false), "");
        assert_says(&refusal(&integer, &number, false), "at `/item`");
        assert_says(&violation(&integer, br#"{"next":{"item":1}}"#), "");
        assert_says(&violation(&integer, br#"{"next":{"item":1.5}}"#), "at `/next/item`");
    }
}

#[test]
fn a_wider_definition_is_accepted_wherever_it_only_allows_more() {
    let (leaf, root) = (json!({"$ref": "#/$defs/leaf"}), json!({"$ref": "#"}));
    let tagged = |tag: &str, value: &Value| {
        with(object(json!({"tag": {"const": tag}, "value": value})), "required", json!(["tag"]))
    };
    let (same, never) = (json!({"not": {"required": ["x"]}}), json!({"const": 1.5}));
    for (place, is_accepted) in [
        (json!({"items": leaf}), true),
        (json!({"prefixItems": [leaf, root], "items": false}), true),
        (json!({"additionalProperties": leaf, "patternProperties": {"^a": root}}), true),
        (json!({"anyOf": [leaf, root]}), true),
        (json!({"oneOf": [{"type": "null"}, leaf]}), true),
        (json!({"oneOf": [tagged("a", &leaf), tagged("b", &root)]}), true),
        (json!({"allOf": [object(json!({"a": leaf})), same, root]}), true),
        (json!({"$ref": "#/$defs/leaf", "minimum": 0}), true),
        (json!({"if": {"required": ["a"]}, "then": object(json!({"a": leaf}))}), true),
        (json!({"not": leaf}), false),
        (json!({"oneOf": [leaf, never]}), false),
        (json!({"oneOf": [tagged("a", &leaf), tagged("a", &never)]}), false),
        (json!({"if": leaf, "then": {"minimum": 0}}), false),
        (json!({"contains": leaf, "maxContains": 1}), false),
    ] {
        let [integer, number] = ["integer", "number"].map(|kind| {
            schema(&json!({
                "$schema": "https://json-schema.org/draft/2020-12/schema",
                "$defs": {"leaf": {"type": kind}},
                "type": "object",
                "properties": {"place": place, "next": root},
            }))
        });
        let widened = refusal(&number, &integer, false);
        assert_eq!(widened.is_empty(), is_accepted, "{place}: {widened}");
        assert!(!is_accepted || !refusal(&integer, &number, false).is_empty(), "{place}");
    }
}

#[test]
fn another_spelling_of_the_same_values_is_compatible_in_both_directions() {
    let (text, to_tree) = (json!({"type": "string"}), json!({"$ref": "#/definitions/tree"}));
    let tree = object(json!({"children": {"type": "array", "items": to_tree}}));
    let forest =
        |top: &Value| with(object(json!({"top": top})), "definitions", json!({"tree": tree}));
    let texts = |declared: Value| with(object(declared), "additionalProperties", text.clone());
    for (one, other) in [
        (forest(&tree), forest(&to_tree)),
        (texts(json!({"a": text})), texts(json!({"a": text, "b": text}))),
    ] {
        let (one, other) = (schema(&one), schema(&other));
        assert_says(&refusal(&one, &other, false), "");
        assert_says(&refusal(&other, &one, false), "");
    }
}

#[test]
fn a_reference_keeps_the_meaning_of_its_own_draft() {
    let old = json!({
        "$schema": "http://json-schema.org/draft-04/schema#",
        "items": [{"minimum": 0, "exclusiveMinimum": true}], "additionalItems": false, "const": 1,
    });
    let new = json!({"$schema": "https://json-schema.org/draft/2020-12/schema", "$ref": "old", "minItems": 1});
    let schema = parse_with(Format::Json, &new.to_string(), &[reference("old", schema(&old))]);
    let valid =
        ["[1]", "[0]", "[1,1]", "[]"].map(|value| violation(&schema, value.as_bytes()).is_empty());
    assert_eq!(valid, [true, false, false, false]);
}

#[test]
fn a_payload_is_shown_as_written_even_if_it_breaks_the_schema() {
    let schema = schema(&json!({"type": "array"}));
    let payload = br#"{ "z": 1.10, "a": " \" \\" , "big": 123456789012345678901 }"#;
    assert_eq!(decoded(&schema, payload), r#"{"z":1.10,"a":" \" \\","big":123456789012345678901}"#);
    assert_says(&violation(&schema, payload), "array");
    assert_says(&decoded(&schema, b"{"), "not JSON");
}

fn scalars() -> impl Strategy<Value = Value> {
    select(vec![
        json!({}),
        json!({"type": "integer"}),
        json!({"type": "number", "minimum": 1}),
        json!({"type": ["string", "null"]}),
        json!({"enum": ["a", 1]}),
    ])
}

/// Schemas that may refer to themselves and to the definition `leaf`.
fn schemas(combinators: &'static [&'static str]) -> impl Strategy<Value = Value> {
    let leaves = prop_oneof![
        2 => scalars(),
        2 => Just(json!({"$ref": "#/definitions/leaf"})),
        1 => Just(json!({"type": "array", "items": {"$ref": "#"}})),
    ];
    leaves.prop_recursive(2, 6, 2, move |inner| {
        let properties = collection::btree_map(select(vec!["a", "b"]), inner.clone(), 0..3);
        let objects = (properties, option::of(Just("a")), any::<bool>()).prop_map(|(properties, required, is_open)| {
            let required: Vec<&str> = required.into_iter().collect();
            json!({"type": "object", "properties": properties, "required": required, "additionalProperties": is_open})
        });
        let choices = (select(combinators), collection::vec(inner, 2))
            .prop_map(|(keyword, branches)| with(json!({}), keyword, json!(branches)));
        prop_oneof![objects, choices]
    })
}

fn with_leaf(root: &Value, leaf: Value) -> Schema {
    schema(&with(root.clone(), "definitions", json!({"leaf": leaf})))
}

/// Scalars, the objects of up to two of them, and each of those in an array.
fn values() -> Vec<String> {
    let scalars = ["0", "1", "1.5", "null", "\"a\"", "\"b\"", "{}", "{\"a\":1}"];
    let mut values: Vec<String> = scalars.map(str::to_owned).to_vec();
    for a in scalars {
        values.extend(["a", "b", "c"].map(|name| format!(r#"{{"{name}":{a}}}"#)));
        values.extend(scalars.map(|b| format!(r#"{{"a":{a},"b":{b}}}"#)));
    }
    values.into_iter().flat_map(|value| [format!("[{value}]"), value]).collect()
}

proptest! {
    #[test]
    fn what_a_writers_schema_allows_a_compatible_reader_accepts(
        read in schemas(&["anyOf", "oneOf", "allOf"]),
        written in option::of(schemas(&["anyOf", "oneOf", "allOf"])),
        leaves in (scalars(), scalars()),
    ) {
        let (reader, writer) = (with_leaf(&read, leaves.0), with_leaf(written.as_ref().unwrap_or(&read), leaves.1));
        if refusal(&reader, &writer, false).is_empty() {
            for value in values().iter().filter(|value| violation(&writer, value.as_bytes()).is_empty()) {
                assert_says(&violation(&reader, value.as_bytes()), "");
            }
        }
    }

    #[test]
    fn an_integer_behind_a_reference_may_become_a_number(root in schemas(&["anyOf", "allOf"])) {
        let [reader, writer] = ["number", "integer"].map(|kind| with_leaf(&root, json!({"type": kind})));
        assert_says(&refusal(&reader, &writer, false), "");
    }
}
