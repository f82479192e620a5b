//! The steps of an ordinary application with a protocol's client library, in its default settings.

use bytes::Bytes;
use geminga_proto::{
    admin::v1::{CreateSubscriptionRequest, DeleteSubscriptionRequest},
    policies::TIME_MAX_MS,
    reason::Reason,
    v1::{SubscriptionStart, SubscriptionType},
};

use super::{Adapter, Refused};
use crate::{harness::Cluster, types::settings};

/// The Avro schema of every typed message.
pub(crate) const SCHEMA: &str =
    r#"{"type":"record","name":"Note","fields":[{"name":"text","type":"string"}]}"#;
/// The header that may name a schema in place of a prefix.
pub(crate) const SCHEMA_HEADER: &str = "__value_schema_id";
pub(crate) const WEEK_MS: u64 = 604_800_000;
pub(crate) const FOR_EVER: u64 = u64::MAX;
/// The longest wait of one [`Application::receive`].
pub(crate) const POLL_MS: u32 = 100;
/// Outlasts any test.
pub(crate) const LONG_MS: u32 = 600_000;

/// The part of an adapter that the matrix and the model use. It names topics, and chooses partitions itself.
pub(crate) trait Application: Adapter {
    /// The default retention of a topic that this protocol has created.
    const DEFAULT_RETENTION_MS: u64;
    /// Its serializers put the schema's id before the value. Others register the schema for the topic, and name a version.
    const PREFIXES_VALUES: bool = true;
    /// Its subscriptions expire with a default retention, and with one that its own API has set.
    const HAS_GROUPS: bool = false;
    /// The only subscription that its clients can create. It starts at the end, or comes with a new topic.
    const QUEUE: Option<&'static str> = None;
    /// It implements [`Self::retention_ms`] and [`Self::set_retention`].
    const HAS_RETENTION_API: bool = false;

    async fn create_partitioned(
        &mut self,
        _cluster: &Cluster,
        _topic: &str,
        _partitions: u32,
    ) -> Result<(), Refused> {
        Err(Refused::Unsupported)
    }

    /// Returns when the message is acknowledged, and its transaction has ended. It is called once on a connection.
    async fn write(&mut self, topic: &str, sent: &Sent) -> Result<(), Refused>;

    /// Attaches to a durable subscription. A new one starts at the earliest message.
    async fn subscribe(&mut self, cluster: &Cluster, to: &Subscription) -> Result<(), Refused>;

    /// Asks for the first three messages, and reads no answer.
    async fn stall(&mut self, cluster: &Cluster, on: &Subscription) -> Result<(), Refused> {
        self.subscribe(cluster, on).await
    }

    /// The messages that have arrived, if any.
    async fn receive(&mut self, from: &Subscription) -> Result<Vec<Seen>, Refused>;

    async fn acknowledge(&mut self, from: &Subscription, seen: &Seen) -> Result<(), Refused>;

    /// Closes the consumer, so that the next one gets what it has not acknowledged.
    async fn leave(&mut self) -> Result<(), Refused> {
        Ok(())
    }

    async fn unsubscribe(&mut self, cluster: &Cluster, from: &Subscription) -> Result<(), Refused> {
        let request =
            DeleteSubscriptionRequest { topic: from.topic.into(), name: from.name.clone() };
        cluster.client().await.admin().delete_subscription(request).await?;
        Ok(())
    }

    /// The retention in force.
    async fn retention_ms(&mut self, _cluster: &Cluster, _topic: &str) -> Result<u64, Refused> {
        Err(Refused::Unsupported)
    }

    /// Sets or unsets the retention of the cluster, a tenant, a namespace or a topic.
    async fn set_retention(
        &mut self,
        _cluster: &Cluster,
        _scope: &str,
        _ms: Option<u64>,
    ) -> Result<(), Refused> {
        Err(Refused::Unsupported)
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Sent {
    pub(crate) key: Option<String>,
    /// ASCII. With a schema it has less than 64 bytes, so that its encoding is ASCII too.
    pub(crate) text: String,
    /// The id of [`SCHEMA`], for a typed message.
    pub(crate) schema: Option<u32>,
    /// The outcome of the message's own transaction, if it has one.
    pub(crate) commits: Option<bool>,
}

impl Sent {
    pub(crate) fn of(text: impl Into<String>) -> Self {
        Self { text: text.into(), ..Self::default() }
    }

    /// The value without a schema's id.
    pub(crate) fn encoded(&self) -> String {
        match self.schema {
            Some(_) => format!("{}{}", char::from(2 * self.text.len() as u8), self.text),
            None => self.text.clone(),
        }
    }

    /// The value as Confluent's serializers write it.
    pub(crate) fn value(&self) -> String {
        let prefix = self.schema.map(|id| format!("\0{}", text(&id.to_be_bytes())));
        prefix.unwrap_or_default() + &self.encoded()
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Subscription {
    pub(crate) topic: &'static str,
    pub(crate) name: String,
    /// The consumer decodes values with [`SCHEMA`], in its ecosystem's default way.
    pub(crate) is_typed: bool,
}

impl Subscription {
    /// For a protocol whose clients cannot create one at the earliest message.
    pub(crate) async fn create_shared(&self, cluster: &Cluster) -> Result<(), Refused> {
        let request = CreateSubscriptionRequest {
            topic: self.topic.into(),
            name: self.name.clone(),
            start: SubscriptionStart::Earliest.into(),
            settings: Some(settings(SubscriptionType::Shared)),
            queue: None,
        };
        let created = cluster.client().await.admin().create_subscription(request).await;
        unless_it_exists(created.map(drop).map_err(Refused::from))
    }

    /// The value for a consumer whose ecosystem has no registry, and which therefore knows its schema.
    pub(crate) fn value_without_registry(&self, value: &str) -> String {
        if self.is_typed { decoded(without_prefix(value).unwrap_or(value)) } else { value.into() }
    }
}

/// A message as the application gets it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Seen {
    /// None if the protocol shows none.
    pub(crate) partition: Option<u32>,
    pub(crate) key: Option<String>,
    /// For a typed consumer the text, or why it cannot be decoded.
    pub(crate) value: String,
    /// With the handle, what the adapter needs to acknowledge it.
    pub(crate) id: u64,
    pub(crate) handle: Bytes,
}

pub(crate) fn unless_it_exists(created: Result<(), Refused>) -> Result<(), Refused> {
    created
        .or_else(|why| if why == Refused::from(Reason::AlreadyExists) { Ok(()) } else { Err(why) })
}

/// A native policy's time, for which both none and the largest are endless.
pub(crate) fn or_for_ever(ms: Option<u64>) -> u64 {
    ms.filter(|ms| *ms < TIME_MAX_MS).unwrap_or(FOR_EVER)
}

pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

pub(crate) fn without_prefix(value: &str) -> Option<&str> {
    value.strip_prefix('\0')?.get(4..)
}

/// The text of a value of [`SCHEMA`].
pub(crate) fn decoded(encoded: &str) -> String {
    match encoded.split_at_checked(1) {
        Some((length, text)) if usize::from(length.as_bytes()[0]) == 2 * text.len() => text.into(),
        _ => undecodable("no Avro record", encoded),
    }
}

pub(crate) fn undecodable(why: &str, value: &str) -> String {
    format!("({why}) {value}")
}
