//! The server-side resources, independent of Kubernetes: tenant, namespace, topic, subscription, and those of AMQP.

use std::{collections::BTreeMap, fmt};

use geminga_proto::{
    access::{Action, Scope},
    names::{NamespaceName, SubscriptionName, TenantName, TopicName},
};
use kube::{ResourceExt, core::object::HasStatus};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    crd::{
        ClusterRef, DeletionPolicy, Partitioner, PolicySpec, PolicyValues, ResourceStatus, StartAt,
        Subscription, SubscriptionKind, Tenant, Topic, TopicNamespace,
    },
    server_amqp::AmqpResource,
    server_queue::Queue,
};

/// The longest pause between deliveries where a subscription names none.
const BACKOFF_MS_MAX: u64 = 600_000;
/// The lease of a delivered message where a subscription names none.
const LEASE_MS: u64 = 300_000;

/// The names of Kafka's configuration that are another spelling of a policy.
pub const KAFKA_POLICIES: [(&str, &str); 2] =
    [("retention.ms", "retention_ms"), ("retention.bytes", "retention_bytes")];

/// Kafka's configuration of a topic.
pub type KafkaConfig = BTreeMap<String, String>;
/// Input that the schema accepts but the server would refuse.
pub type InvalidSpec = Box<dyn std::error::Error + Send + Sync>;

/// The desired resource on the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerResource {
    /// A tenant.
    Tenant {
        /// Its name.
        name: TenantName,
    },
    /// A namespace.
    Namespace {
        /// Its full name.
        name: NamespaceName,
        /// None: as the server does.
        auto_create_topics: Option<bool>,
        /// None: as it is.
        default_queue_type: Option<String>,
    },
    /// A topic.
    Topic {
        /// Its full name.
        name: TopicName,
        /// None: as many as it has, one for a new topic.
        segments: Option<u32>,
        /// None: the one that it has, ranges for a new topic.
        partitioner: Option<Partitioner>,
        /// Ranges are split although some clients may lose the order of keys.
        unordered: bool,
        /// None: as it is.
        strict_publish: Option<bool>,
    },
    /// A subscription.
    Subscription {
        /// Its topic.
        topic: TopicName,
        /// Its name.
        name: SubscriptionName,
        /// The start position of a new subscription.
        start: StartAt,
        /// Type, retry policy, lease and queue settings.
        settings: Settings,
    },
    /// An exchange, a queue, a binding or a policy.
    Amqp(AmqpResource),
}

/// Attributes of a subscription, zeros where the server's defaults hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Settings {
    /// The subscription type.
    pub kind: SubscriptionKind,
    /// Deliveries before the dead-letter topic.
    pub attempts_max: u32,
    /// Pause before the second delivery.
    pub backoff_ms: u64,
    /// The longest pause.
    pub backoff_ms_max: u64,
    /// Full name; empty: the topic's own.
    pub dead_letter_topic: String,
    /// The time that a consumer holds a delivered message.
    pub lease_ms: u64,
    /// Filter, priorities, expiry and length limits.
    pub queue: Box<Queue>,
}

impl Settings {
    /// With the server's defaults filled in, as it stores and shows them.
    #[must_use]
    pub fn stored(&self) -> Self {
        let or = |value: u64, default: u64| if value == 0 { default } else { value };
        Self {
            backoff_ms_max: or(self.backoff_ms_max, BACKOFF_MS_MAX.max(self.backoff_ms)),
            lease_ms: or(self.lease_ms, LEASE_MS),
            ..self.clone()
        }
    }
}

/// The resource as it exists on the server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Found {
    /// A tenant.
    Tenant,
    /// A namespace.
    #[serde(rename_all = "camelCase")]
    Namespace {
        /// Whether a missing topic is created on first use.
        auto_create_topics: bool,
        /// Read only if the spec has one.
        #[serde(default)]
        default_queue_type: Option<String>,
    },
    /// A topic.
    #[serde(rename_all = "camelCase")]
    Topic {
        /// As many segments.
        segments: u32,
        /// The mapping from keys to segments.
        #[serde(default)]
        partitioner: Partitioner,
        /// Whether its rules bind every protocol.
        #[serde(default)]
        strict_publish: bool,
    },
    /// A subscription.
    Subscription(Settings),
    /// An exchange, a queue, a binding or a policy.
    Amqp {
        /// The server's own comparison.
        compared: Compared,
        /// The keys of a policy that have no effect.
        ignored: Vec<String>,
    },
}

/// The result of comparing the existing resource with the desired one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Compared {
    /// It is as desired.
    Same,
    /// It differs in what can be changed.
    Changed,
    /// It differs in what cannot be changed: how.
    Conflict(String),
    /// It is the topic that is meant, but others have given it more segments: what to do.
    Outgrown(String),
}

impl ServerResource {
    /// In a word.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Tenant { .. } => "tenant",
            Self::Namespace { .. } => "namespace",
            Self::Topic { .. } => "topic",
            Self::Subscription { .. } => "subscription",
            Self::Amqp(resource) => resource.kind(),
        }
    }

    /// Its full name; of a subscription `TOPIC SUBSCRIPTION`, as the command line takes it.
    #[must_use]
    pub fn full_name(&self) -> String {
        match self {
            Self::Tenant { name } => name.to_string(),
            Self::Namespace { name, .. } => name.to_string(),
            Self::Topic { name, .. } => name.to_string(),
            Self::Subscription { topic, name, .. } => format!("{topic} {name}"),
            Self::Amqp(resource) => resource.full_name(),
        }
    }

    /// The scope of its policies, if it has any.
    #[must_use]
    pub fn policy_scope(&self) -> Option<String> {
        match self {
            Self::Subscription { .. } | Self::Amqp(_) => None,
            resource => Some(resource.full_name()),
        }
    }

    /// The rights of which its owner needs one. AMQP's resources have none here, since reading one needs the right to declare it.
    #[must_use]
    pub fn rights(&self) -> Vec<(Action, Scope)> {
        let (own, create) = match self {
            Self::Tenant { name } => {
                (Scope::Tenant(name.clone()), (Action::Create, Scope::Cluster))
            }
            Self::Namespace { name, .. } => {
                let tenant = Scope::Tenant(name.tenant().clone());
                (Scope::Namespace(name.clone()), (Action::Create, tenant))
            }
            Self::Topic { name, .. } => {
                (Scope::Topic(name.clone()), (Action::Create, Scope::Topic(name.clone())))
            }
            Self::Subscription { topic, name, .. } => {
                let own = Scope::Subscription(topic.clone(), name.clone());
                (own.clone(), (Action::Subscribe, own))
            }
            Self::Amqp(_) => return Vec::new(),
        };
        vec![(Action::Configure, own), create]
    }

    /// Compares it with the resource that exists under its name.
    #[must_use]
    pub fn compare(&self, found: &Found) -> Compared {
        match (self, found) {
            (Self::Tenant { .. }, Found::Tenant) => Compared::Same,
            (
                Self::Namespace { auto_create_topics: wanted, default_queue_type, .. },
                Found::Namespace { auto_create_topics: found, default_queue_type: has },
            ) => match wanted {
                Some(wanted) if wanted != found => Compared::Conflict(format!(
                    "it exists with autoCreateTopics {found}, which cannot be changed"
                )),
                _ if default_queue_type != has => Compared::Changed,
                _ => Compared::Same,
            },
            (
                Self::Topic { segments, partitioner, strict_publish, .. },
                Found::Topic { segments: has, partitioner: by, strict_publish: is_strict },
            ) => match compare_topic(*segments, *partitioner, *has, *by) {
                Compared::Same if *strict_publish == Some(!is_strict) => Compared::Changed,
                compared => compared,
            },
            (Self::Subscription { settings: wanted, .. }, Found::Subscription(found)) => {
                // Kubernetes fills in the default type, so nobody may have asked for it.
                if wanted.kind != found.kind && wanted.kind == SubscriptionKind::default() {
                    Compared::Conflict(format!(
                        "it exists with type {:?}: set spec.type to that, or run geminga sub update --type exclusive",
                        found.kind
                    ))
                } else if wanted.stored() == found.stored() {
                    Compared::Same
                } else {
                    Compared::Changed
                }
            }
            (Self::Amqp(_), Found::Amqp { compared, .. }) => compared.clone(),
            (resource, found) => {
                Compared::Conflict(format!("expected a {}, found {found:?}", resource.kind()))
            }
        }
    }
}

/// Growth by a modulo partitioner gives up the order of keys, so only a spec that names that partitioner brings it about.
fn compare_topic(
    segments: Option<u32>,
    partitioner: Option<Partitioner>,
    has: u32,
    by: Partitioner,
) -> Compared {
    if (by, partitioner) == (Partitioner::Ranges, Some(Partitioner::Kafka)) {
        return match compare_topic(segments, partitioner, has, Partitioner::Kafka) {
            Compared::Same => Compared::Changed,
            compared => compared,
        };
    }
    if partitioner.is_some_and(|wanted| wanted != by) {
        return Compared::Conflict(format!(
            "it exists with partitioner {by:?}, and only Ranges can change, to Kafka: leave spec.partitioner out to adopt it"
        ));
    }
    let Some(wanted) = segments.filter(|wanted| *wanted != has) else { return Compared::Same };
    match by {
        Partitioner::Ranges if wanted > has => Compared::Changed,
        Partitioner::Ranges => Compared::Outgrown(format!(
            "it has {has} segments, and never shrinks to {wanted}: set spec.segments to {has}, or leave it out"
        )),
        _ if wanted < has => Compared::Outgrown(format!(
            "it has grown to {has} segments, and never shrinks to {wanted}: set spec.segments to {has} and spec.partitioner to {by:?}, or leave spec.segments out"
        )),
        _ if partitioner.is_some() => Compared::Changed,
        _ => Compared::Conflict(format!(
            "it exists with {has} segments: set spec.partitioner to {by:?} to let it grow, or leave spec.segments out to adopt it"
        )),
    }
}

impl fmt::Display for ServerResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind(), self.full_name())
    }
}

/// The desired state that an object of these kinds describes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wish {
    /// The desired resource.
    pub resource: ServerResource,
    /// Policies of its level.
    pub policies: PolicyValues,
    /// Empty unless it is a topic.
    pub kafka_config: KafkaConfig,
    /// The effect of deleting the object.
    pub deletion: DeletionPolicy,
}

/// An object of these kinds.
pub trait Described:
    HasStatus<Status = ResourceStatus>
    + kube::Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>
    + Clone
    + fmt::Debug
    + serde::de::DeserializeOwned
    + Serialize
    + Send
    + Sync
    + 'static
{
    /// The object's desired state.
    ///
    /// # Errors
    /// [`InvalidSpec`].
    fn wish(&self) -> Result<Wish, InvalidSpec>;
    /// The cluster it names.
    fn cluster_ref(&self) -> &ClusterRef;
}

fn values(policies: Option<&PolicySpec>) -> PolicyValues {
    policies.map(PolicySpec::values).unwrap_or_default()
}

impl Described for Tenant {
    fn wish(&self) -> Result<Wish, InvalidSpec> {
        let name = self.spec.name.clone().unwrap_or_else(|| self.name_any());
        Ok(Wish {
            resource: ServerResource::Tenant { name: TenantName::parse(&name)? },
            policies: values(self.spec.policies.as_ref()),
            kafka_config: KafkaConfig::new(),
            deletion: self.spec.deletion_policy,
        })
    }

    fn cluster_ref(&self) -> &ClusterRef {
        &self.spec.cluster_ref
    }
}

impl Described for TopicNamespace {
    fn wish(&self) -> Result<Wish, InvalidSpec> {
        let name = self.spec.name.clone().unwrap_or_else(|| self.name_any());
        let name = NamespaceName::parse(&format!("{}/{name}", self.spec.tenant))?;
        Ok(Wish {
            resource: ServerResource::Namespace {
                name,
                auto_create_topics: self.spec.auto_create_topics,
                default_queue_type: self.spec.default_queue_type.clone(),
            },
            policies: values(self.spec.policies.as_ref()),
            kafka_config: KafkaConfig::new(),
            deletion: self.spec.deletion_policy,
        })
    }

    fn cluster_ref(&self) -> &ClusterRef {
        &self.spec.cluster_ref
    }
}

fn kafka_config(topic: &Topic, policies: &PolicyValues) -> Result<KafkaConfig, String> {
    let mut config = KafkaConfig::new();
    for (name, value) in topic.spec.kafka_config.iter().flat_map(|fields| &fields.0) {
        let text = match value {
            Value::String(text) => text.clone(),
            Value::Number(_) | Value::Bool(_) => value.to_string(),
            _ => {
                return Err(format!("kafkaConfig: {name} must be a string, a number or a boolean"));
            }
        };
        config.insert(name.clone(), text);
    }
    for (name, policy) in KAFKA_POLICIES {
        if config.contains_key(name) && policies.contains_key(policy) {
            return Err(format!("kafkaConfig and policies both set {name}: remove one"));
        }
    }
    Ok(config)
}

impl Described for Topic {
    fn wish(&self) -> Result<Wish, InvalidSpec> {
        let name = self.spec.name.clone().unwrap_or_else(|| self.name_any());
        let name = TopicName::parse(&format!("{}/{name}", self.spec.namespace))?;
        let policies = values(self.spec.policies.as_ref());
        let segments = self.spec.segments.and_then(|segments| u32::try_from(segments).ok());
        Ok(Wish {
            resource: ServerResource::Topic {
                name,
                segments,
                partitioner: self.spec.partitioner,
                unordered: self.spec.unordered.unwrap_or(false),
                strict_publish: self.spec.strict_publish,
            },
            kafka_config: kafka_config(self, &policies)?,
            policies,
            deletion: self.spec.deletion_policy,
        })
    }

    fn cluster_ref(&self) -> &ClusterRef {
        &self.spec.cluster_ref
    }
}

impl Described for Subscription {
    fn wish(&self) -> Result<Wish, InvalidSpec> {
        let spec = &self.spec;
        let name = spec.name.clone().unwrap_or_else(|| self.name_any());
        // The schema keeps these from being negative.
        let unsigned = |value: i64| u64::try_from(value).unwrap_or_default();
        let settings = Settings {
            kind: spec.type_,
            attempts_max: u32::try_from(spec.attempts_max).unwrap_or_default(),
            backoff_ms: unsigned(spec.backoff_ms),
            backoff_ms_max: unsigned(spec.backoff_max_ms),
            dead_letter_topic: spec.dead_letter_topic.clone().unwrap_or_default(),
            lease_ms: unsigned(spec.lease_ms),
            queue: Box::new(Queue::of_spec(spec)),
        };
        Ok(Wish {
            resource: ServerResource::Subscription {
                topic: TopicName::parse(&spec.topic)?,
                name: SubscriptionName::parse(&name)?,
                start: spec.start,
                settings,
            },
            policies: PolicyValues::new(),
            kafka_config: KafkaConfig::new(),
            deletion: spec.deletion_policy,
        })
    }

    fn cluster_ref(&self) -> &ClusterRef {
        &self.spec.cluster_ref
    }
}
