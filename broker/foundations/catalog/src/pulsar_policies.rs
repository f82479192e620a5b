//! Pulsar's policies that have no native counterpart. Its admin API stores them as annotations, in its own JSON. Pure.

use geminga_proto::storage::v1::{NamespaceValue, TopicValue};
use serde_json::{Value, json};

/// The names of a policy's annotation on a namespace and on a topic.
type Names = [&'static str; 2];

const DELAYED_DELIVERY: Names = ["pulsar/policy/delayedDelivery"; 2];
const UNACKED_PER_CONSUMER: Names =
    ["pulsar/policy/maxUnackedMessagesPerConsumer", "pulsar/policy/maxUnackedMessagesOnConsumer"];
const UNACKED_PER_SUBSCRIPTION: Names = [
    "pulsar/policy/maxUnackedMessagesPerSubscription",
    "pulsar/policy/maxUnackedMessagesOnSubscription",
];

/// The rules that a topic's segments apply for Pulsar's clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PulsarPolicies {
    /// A Pulsar client or tool has created the topic.
    pub is_creator: bool,
    pub unacked_per_consumer_max: Option<u64>,
    pub unacked_per_subscription_max: Option<u64>,
}

impl PulsarPolicies {
    pub(crate) fn of(topic: &TopicValue, namespace: &NamespaceValue) -> Self {
        let set = AnnotatedPolicies::of_topic(topic).or(AnnotatedPolicies::of_namespace(namespace));
        let limit = |most: Option<i64>| u64::try_from(most?).ok().filter(|most| *most > 0);
        Self {
            is_creator: topic.trims_settled && !topic.is_of_queue,
            unacked_per_consumer_max: limit(set.unacked_per_consumer),
            unacked_per_subscription_max: limit(set.unacked_per_subscription),
        }
    }
}

/// The policies in a record's annotations. They are parsed when the record is read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AnnotatedPolicies {
    pub delays: Option<DelayPolicy>,
    /// 0 and less mean no limit, here and in the next.
    unacked_per_consumer: Option<i64>,
    unacked_per_subscription: Option<i64>,
}

/// Pulsar's policy on delayed delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DelayPolicy {
    pub is_active: bool,
    /// 0 and less mean no limit.
    pub delay_ms_max: i64,
    /// It only reads back.
    tick_ms: i64,
}

impl AnnotatedPolicies {
    pub(crate) fn of_topic(topic: &TopicValue) -> Self {
        Self::parse(|[_, name]| topic.kafka.as_ref()?.annotations.get(name))
    }

    pub(crate) fn of_namespace(namespace: &NamespaceValue) -> Self {
        Self::parse(|[name, _]| namespace.annotations.get(name))
    }

    fn parse<'a>(text_of: impl Fn(Names) -> Option<&'a String>) -> Self {
        let value = |names: Names| serde_json::from_str::<Value>(text_of(names)?).ok();
        Self {
            delays: value(DELAYED_DELIVERY).map(|policy| DelayPolicy {
                is_active: policy["active"] != false,
                delay_ms_max: policy["maxDeliveryDelayInMillis"].as_i64().unwrap_or(0),
                tick_ms: policy["tickTime"].as_i64().unwrap_or(0),
            }),
            unacked_per_consumer: value(UNACKED_PER_CONSUMER).and_then(|most| most.as_i64()),
            unacked_per_subscription: value(UNACKED_PER_SUBSCRIPTION)
                .and_then(|most| most.as_i64()),
        }
    }

    /// A topic's policies, with those that it inherits from its namespace.
    #[must_use]
    pub fn or(self, above: Self) -> Self {
        Self {
            delays: self.delays.or(above.delays),
            unacked_per_consumer: self.unacked_per_consumer.or(above.unacked_per_consumer),
            unacked_per_subscription: self
                .unacked_per_subscription
                .or(above.unacked_per_subscription),
        }
    }

    /// None if nothing is set, as on most records, which then need no memory for them.
    pub(crate) fn if_set(self) -> Option<Box<Self>> {
        (self != Self::default()).then(|| Box::new(self))
    }

    /// The policy whose annotation has this name on a topic, in Pulsar's JSON.
    #[must_use]
    pub fn shown(self, name: &str) -> Option<Value> {
        let delays = self.delays.map(|DelayPolicy { is_active, delay_ms_max, tick_ms }| {
            json!({"tickTime": tick_ms, "active": is_active, "maxDeliveryDelayInMillis": delay_ms_max})
        });
        let all = [
            (DELAYED_DELIVERY, delays),
            (UNACKED_PER_CONSUMER, self.unacked_per_consumer.map(Value::from)),
            (UNACKED_PER_SUBSCRIPTION, self.unacked_per_subscription.map(Value::from)),
        ];
        all.into_iter().find(|(names, _)| names[1] == name)?.1
    }
}
