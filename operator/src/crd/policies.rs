//! Policies: the fields of the API's policy table, with camel-case names and the same bounds.

use std::collections::BTreeMap;

use geminga_proto::{
    policies::{FIELDS, Field},
    v1::Policies,
};
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The action taken when the slowest subscription's backlog exceeds the backlog quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum BacklogActionSpec {
    /// Batches are refused.
    Reject,
    /// Batches are held until the backlog is within its quota again, and refused after ten seconds.
    Hold,
    /// The slowest subscriptions lose the oldest messages.
    EvictOldest,
}

/// The check of published values against the topic's subject in the schema registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum SchemaValidationSpec {
    /// Any value is accepted. It is not named Off, which YAML reads as a boolean.
    Disabled,
    /// Each value must name a version of the subject.
    Id,
    /// Each value must also match that version.
    Payload,
}

/// Retention, offload, quotas and rate limits. An absent field is inherited from the level above: topic, namespace, tenant,
/// cluster, built-in default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct PolicySpec {
    /// Closed ledgers older than this are offloaded to object storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 316_224_000_000_i64))]
    pub offload_after_ms: Option<i64>,
    /// Closed ledgers are offloaded, oldest first, while bookies hold more than this many bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_152_921_504_606_846_976_i64))]
    pub offload_above_bytes: Option<i64>,
    /// The delay between offloading a ledger and deleting it from the bookies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 316_224_000_000_i64))]
    pub delete_lag_ms: Option<i64>,
    /// Messages that every subscription has settled are kept this long.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 316_224_000_000_i64))]
    pub retention_ms: Option<i64>,
    /// Messages that every subscription has settled are kept up to this many bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_152_921_504_606_846_976_i64))]
    pub retention_bytes: Option<i64>,
    /// Whether acknowledged messages are deleted while no retention applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delete_acknowledged: Option<bool>,
    /// Whether Kafka's groups lose the messages that the retention no longer covers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention_expires_groups: Option<bool>,
    /// Messages older than this count as settled for every subscription.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 316_224_000_000_i64))]
    pub ttl_ms: Option<i64>,
    /// The maximum backlog of a segment's slowest subscription, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_152_921_504_606_846_976_i64))]
    pub backlog_quota_bytes: Option<i64>,
    /// The maximum backlog of a segment's slowest subscription, as the age of its oldest message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 316_224_000_000_i64))]
    pub backlog_quota_ms: Option<i64>,
    /// The action taken when a backlog quota is exceeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backlog_action: Option<BacklogActionSpec>,
    /// A topic's publish rate limit, in messages per second; 0 blocks publishing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_000_000_000_000_i64))]
    pub publish_messages_per_s: Option<i64>,
    /// A topic's publish rate limit, in payload bytes per second; 0 blocks publishing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_152_921_504_606_846_976_i64))]
    pub publish_bytes_per_s: Option<i64>,
    /// Each subscription's delivery rate limit, in messages per second; 0 blocks delivery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_000_000_000_000_i64))]
    pub deliver_messages_per_s: Option<i64>,
    /// Each subscription's delivery rate limit, in payload bytes per second; 0 blocks delivery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_152_921_504_606_846_976_i64))]
    pub deliver_bytes_per_s: Option<i64>,
    /// Maximum concurrent producers per segment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_000_000_000_000_i64))]
    pub producers_max: Option<i64>,
    /// Maximum concurrent consumers of a subscription per segment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_000_000_000_000_i64))]
    pub consumers_max: Option<i64>,
    /// Maximum subscriptions per topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_000_000_000_000_i64))]
    pub subscriptions_max: Option<i64>,
    /// Maximum topics per namespace; cannot be set on a topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_000_000_000_000_i64))]
    pub topics_max: Option<i64>,
    /// A segment is compacted when this many bytes were published after its compaction horizon.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_152_921_504_606_846_976_i64))]
    pub compact_after_bytes: Option<i64>,
    /// The longest timeout that a transaction may ask for; cannot be set on a topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 86_400_000_i64))]
    pub transaction_timeout_ms_max: Option<i64>,
    /// Maximum open transactions per tenant; cannot be set on a namespace or a topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_000_000_000_000_i64))]
    pub transactions_max: Option<i64>,
    /// Maximum bytes that a tenant's topics store together; publishes are refused above it. Cannot be set on a namespace or a topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_152_921_504_606_846_976_i64))]
    pub tenant_stored_bytes_max: Option<i64>,
    /// Maximum segments of a tenant's topics together. Cannot be set on a namespace or a topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_000_000_000_000_i64))]
    pub tenant_segments_max: Option<i64>,
    /// Maximum namespaces of a tenant. Cannot be set on a namespace or a topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_000_000_000_000_i64))]
    pub tenant_namespaces_max: Option<i64>,
    /// Maximum client connections of a tenant. Cannot be set on a namespace or a topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_000_000_000_000_i64))]
    pub tenant_connections_max: Option<i64>,
    /// Publish rate limit of a whole tenant, in messages per second. Cannot be set on a namespace or a topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_000_000_000_000_i64))]
    pub tenant_publish_messages_per_s: Option<i64>,
    /// Publish rate limit of a whole tenant, in payload bytes per second. Cannot be set on a namespace or a topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_152_921_504_606_846_976_i64))]
    pub tenant_publish_bytes_per_s: Option<i64>,
    /// Delivery rate limit of a whole tenant, in messages per second. Cannot be set on a namespace or a topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_000_000_000_000_i64))]
    pub tenant_deliver_messages_per_s: Option<i64>,
    /// Delivery rate limit of a whole tenant, in payload bytes per second. Cannot be set on a namespace or a topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_152_921_504_606_846_976_i64))]
    pub tenant_deliver_bytes_per_s: Option<i64>,
    /// Whether a Pulsar producer's messages are dropped if they repeat a sequence id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deduplication: Option<bool>,
    /// The check of published values against the schemas of the subject TOPIC-value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema_validation: Option<SchemaValidationSpec>,
    /// Whether the publish rates of this level count once for each segment of a topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub publish_rates_per_segment: Option<bool>,
    /// Whether the delivery rates of this level count once for each segment of a topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deliver_rates_per_segment: Option<bool>,
    /// Whether the schema validation of this level spares a topic that has no schema.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub validation_needs_schema: Option<bool>,
    /// Whether payloads go straight to object storage, which the cluster must have. That lowers the cost, and raises the latency.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diskless: Option<bool>,
}

/// Policies by their names on the wire.
pub type PolicyValues = BTreeMap<String, u64>;

impl PolicySpec {
    /// The fields that are set, by their names on the wire.
    #[must_use]
    pub fn values(&self) -> PolicyValues {
        let Ok(Value::Object(fields)) = serde_json::to_value(self) else {
            return PolicyValues::new();
        };
        fields
            .into_iter()
            .filter_map(|(name, value)| Some((snake_case(&name), number(&value)?)))
            .collect()
    }
}

fn number(value: &Value) -> Option<u64> {
    match value.as_str() {
        Some("Disabled") => Some(0),
        Some("Reject" | "Id") => Some(1),
        Some("Hold" | "Payload") => Some(2),
        Some("EvictOldest") => Some(3),
        _ => value.as_u64().or(value.as_bool().map(u64::from)),
    }
}

/// A policy's name and value as a spec has them: the reverse of [`PolicySpec::values`].
#[must_use]
pub fn policy_in_spec(name: &str, value: u64) -> (String, Value) {
    let words = match name {
        "backlog_action" => json!(["Reject", "Hold", "EvictOldest"]),
        "schema_validation" => json!(["Disabled", "Id", "Payload"]),
        _ if FIELDS.iter().any(|field| field.name == name && field.value_max == 1) => {
            json!([false, true])
        }
        _ => Value::Null,
    };
    let word = words.as_array().into_iter().flatten().find(|word| number(word) == Some(value));
    (camel_case(name), word.cloned().unwrap_or(value.into()))
}

/// The validation rule of the levels below a tenant.
pub(super) fn has_no_totals() -> String {
    let totals = geminga_proto::policies::totals();
    Vec::from_iter(totals.map(|field| format!("!has(self.{})", camel_case(field.name))))
        .join(" && ")
}

fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut camel = words.next().unwrap_or_default().to_owned();
    for word in words {
        camel.extend(word.chars().next().map(|c| c.to_ascii_uppercase()));
        camel.push_str(word.get(1..).unwrap_or_default());
    }
    camel
}

fn snake_case(name: &str) -> String {
    let mut snake = String::with_capacity(name.len() + 4);
    for letter in name.chars() {
        if letter.is_ascii_uppercase() {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}

/// The policies that a level sets itself.
pub(crate) fn own_values(policies: &Policies) -> PolicyValues {
    FIELDS
        .iter()
        .filter_map(|field| Some((field.name.to_owned(), (field.get)(policies)?)))
        .collect()
}

/// As a request carries them. A name that the contract does not have is left out.
#[must_use]
pub fn on_the_wire(values: &PolicyValues) -> Policies {
    let mut policies = Policies::default();
    for Field { name, set, .. } in FIELDS {
        if let Some(value) = values.get(*name) {
            set(&mut policies, Some(*value));
        }
    }
    policies
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The highest value of a policy that is no number in a spec.
    fn highest_word(field: &Field) -> Option<Value> {
        match field.name {
            "backlog_action" => Some(json!("EvictOldest")),
            "schema_validation" => Some(json!("Payload")),
            _ if field.value_max == 1 => Some(json!(true)),
            _ => None,
        }
    }

    #[test]
    fn the_spec_has_every_policy_of_the_contract_and_no_other() {
        let mut spec = serde_json::Map::new();
        for (n, field) in (1..).zip(FIELDS) {
            spec.insert(camel_case(field.name), highest_word(field).unwrap_or(json!(n)));
        }
        let spec: PolicySpec = serde_json::from_value(Value::Object(spec)).expect("known fields");
        let values = spec.values();
        assert_eq!(values.len(), FIELDS.len());
        for field in FIELDS.iter().filter(|field| highest_word(field).is_some()) {
            assert_eq!(values.get(field.name), Some(&field.value_max), "{}", field.name);
            assert_eq!(Some(policy_in_spec(field.name, field.value_max).1), highest_word(field));
        }
        assert_eq!(own_values(&on_the_wire(&values)), values, "nothing is lost on the wire");
    }

    #[test]
    fn the_bounds_are_those_of_the_contract() {
        let schema = serde_json::to_value(schemars::schema_for!(PolicySpec)).expect("a schema");
        for field in FIELDS.iter().filter(|field| highest_word(field).is_none()) {
            let property = &schema["properties"][camel_case(field.name)];
            assert_eq!(property["maximum"].as_f64(), Some(field.value_max as f64), "{property}");
            assert_eq!(property["minimum"].as_f64(), Some(0.0), "{}", field.name);
        }
        assert_eq!(schema["properties"].as_object().map(serde_json::Map::len), Some(FIELDS.len()));
    }

    #[test]
    fn an_absent_field_is_not_a_zero() {
        let spec = PolicySpec { retention_ms: Some(0), ..PolicySpec::default() };
        assert_eq!(spec.values(), PolicyValues::from([("retention_ms".to_owned(), 0)]));
        assert!(PolicySpec::default().values().is_empty());
    }
}
