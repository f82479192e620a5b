//! The setting `lenient`: a writer is taken to send only the properties that its schema declares.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::bundle::{Bundle, map_subschemas, subschemas, target};
use crate::bounds::Budget;

const EXCLUSIONS_MAX: usize = 100_000;

/// The use of a subschema. A definition with several uses takes the last of them in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Use {
    /// It is the whole description of a value, so it can be closed.
    Alone,
    /// Other subschemas declare properties of the same value. Closing each would allow no value, and so hide every change.
    Combined,
    /// It is a condition, and stays as it is.
    Tested,
}

/// The writer's schema with its objects closed. A combined one only excludes the properties that are new in the reader's.
pub(super) fn close(writer: &Bundle, reader: &Bundle) -> Result<Bundle, String> {
    let mut uses = vec![None; writer.definitions.len()];
    let mut pending = vec![(&writer.root, Use::Alone)];
    while let Some((schema, outer)) = pending.pop() {
        let own = use_of(schema, outer);
        if let Some(number) = target(schema)
            && uses[number] < Some(own)
        {
            uses[number] = Some(own);
            pending.push((&writer.definitions[number], own));
        }
        pending.extend(subschemas(schema).into_iter().map(|(key, one)| (one, below(key, own))));
    }
    let (read, written) = (declared(reader), declared(writer));
    let mut closer = Closer {
        new: read.difference(&written).copied().collect(),
        budget: Budget::new(EXCLUSIONS_MAX, "the schemas are too large for a lenient comparison"),
    };
    let definitions = writer.definitions.iter().zip(uses);
    let definitions = definitions.map(|(one, used)| closer.close(one, used.unwrap_or(Use::Tested)));
    let definitions = definitions.collect::<Result<Vec<Value>, String>>()?;
    Ok(Bundle { draft: writer.draft, root: closer.close(&writer.root, Use::Alone)?, definitions })
}

fn use_of(schema: &Value, outer: Use) -> Use {
    let parts = ["properties", "$ref", "anyOf", "oneOf", "if", "dependencies", "dependentSchemas"];
    let parts = parts.into_iter().filter(|keyword| schema.get(keyword).is_some()).count()
        + schema["allOf"].as_array().map_or(0, Vec::len);
    if parts > 1 { outer.max(Use::Combined) } else { outer }
}

fn below(keyword: &str, outer: Use) -> Use {
    if matches!(keyword, "not" | "if") { Use::Tested } else { outer }
}

pub(super) fn required(schema: &Value) -> impl Iterator<Item = &str> {
    schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str)
}

/// The names of the properties anywhere in a bundle.
fn declared(bundle: &Bundle) -> BTreeSet<&str> {
    let mut names = BTreeSet::new();
    let mut pending: Vec<&Value> = bundle.definitions.iter().chain([&bundle.root]).collect();
    while let Some(schema) = pending.pop() {
        let properties = schema["properties"].as_object().into_iter().flatten();
        names.extend(properties.map(|(name, _)| name.as_str()).chain(required(schema)));
        pending.extend(subschemas(schema).into_iter().map(|(_, inner)| inner));
    }
    names
}

/// Whether an object may have any other property, with any value.
pub(super) fn is_open(schema: &Value) -> bool {
    schema.get("unevaluatedProperties").is_none()
        && schema.get("additionalProperties").is_none_or(allows_everything)
}

pub(super) fn allows_everything(schema: &Value) -> bool {
    *schema == true || schema.as_object().is_some_and(Map::is_empty)
}

struct Closer<'a> {
    new: Vec<&'a str>,
    budget: Budget,
}

impl Closer<'_> {
    fn close(&mut self, schema: &Value, outer: Use) -> Result<Value, String> {
        let own = use_of(schema, outer);
        let Some(object) = schema.as_object().filter(|_| own != Use::Tested) else {
            return Ok(schema.clone());
        };
        let mut closed = json!({});
        for (key, value) in object {
            closed[key] = map_subschemas(key, value, |inner| self.close(inner, below(key, own)))?;
        }
        // An object without `properties` is a map.
        if !is_open(schema) || !schema["properties"].is_object() {
            return Ok(closed);
        }
        if own == Use::Alone {
            for name in required(schema).filter(|name| schema["properties"].get(name).is_none()) {
                closed["properties"][name] = json!({});
            }
            closed["additionalProperties"] = false.into();
        } else {
            for name in &self.new {
                self.budget.spend(1 + name.len() / 256)?;
                closed["properties"][*name] = json!({"not": {}});
            }
        }
        Ok(closed)
    }
}
