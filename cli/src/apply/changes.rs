//! The fields in which a declared resource differs from the server's, named as in a file. Pure.

use geminga_operator::{
    crd::{PolicyValues, policy_in_spec},
    server_resource::{Found, ServerResource, Settings},
};
use serde_json::{Map, Value, json};

use super::spellings::Unit;
use crate::amqp::Change;

/// None for a field that is not set.
fn shown(field: &str, value: &Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(text.clone()).filter(|text| !text.is_empty()),
        _ => Some(
            value.as_u64().map_or_else(|| value.to_string(), |number| Unit::of(field).show(number)),
        ),
    }
}

fn change(field: &str, from: &Value, to: &Value) -> Option<Change> {
    Change::of(field, shown(field, from), shown(field, to))
}

/// A subscription's settings by the names of its spec, with the server's defaults filled in.
pub(super) fn spec_of(settings: &Settings) -> Map<String, Value> {
    let Value::Object(mut fields) = json!(settings.stored()) else { return Map::new() };
    if let Some(Value::Object(queue)) = fields.remove("queue") {
        fields.extend(queue);
    }
    for (own, in_spec) in [("kind", "type"), ("backoffMsMax", "backoffMaxMs")] {
        let value = fields.remove(own).unwrap_or_default();
        fields.insert(in_spec.to_owned(), value);
    }
    fields
}

pub(super) fn of_resource(wanted: &ServerResource, found: &Found) -> Vec<Change> {
    let declared =
        |field: &str, from: Value, to: Value| change(field, &from, &to).filter(|_| !to.is_null());
    match (wanted, found) {
        (
            ServerResource::Namespace { default_queue_type: to, .. },
            Found::Namespace { default_queue_type: from, .. },
        ) => Vec::from_iter(declared("defaultQueueType", json!(from), json!(to))),
        (
            ServerResource::Topic { segments, partitioner, strict_publish, .. },
            Found::Topic { segments: has, partitioner: by, strict_publish: is_strict },
        ) => [
            declared("segments", json!(has), json!(segments)),
            declared("partitioner", json!(by), json!(partitioner)),
            declared("strictPublish", json!(is_strict), json!(strict_publish)),
        ]
        .into_iter()
        .flatten()
        .collect(),
        (ServerResource::Subscription { settings, .. }, Found::Subscription(found)) => {
            let from = Value::from(spec_of(found));
            spec_of(settings)
                .iter()
                .filter_map(|(field, to)| change(field, &from[field], to))
                .collect()
        }
        _ => Vec::new(),
    }
}

pub(super) fn of_policies(own: &PolicyValues, wanted: &PolicyValues) -> Vec<Change> {
    let of_policy = |(name, to): (&String, &u64)| {
        let (field, to) = policy_in_spec(name, *to);
        let from = own.get(name).map(|from| policy_in_spec(name, *from).1).unwrap_or_default();
        change(&format!("policies.{field}"), &from, &to)
    };
    wanted.iter().filter_map(of_policy).collect()
}
