//! A serde on one topic, and the writing of its values.

use std::{collections::BTreeMap, sync::Arc};

use geminga_client::{
    Client, Error, Reason, Record, Schemas, TopicName,
    schemas::{Schema, Writer},
    topic_name,
};
use parking_lot::Mutex;
use tokio::{sync::OnceCell, time::Instant};

use crate::{
    format::{Definition, Serde},
    reading::Decoders,
};

/// The values of one topic. Clones share the registered schema and the decoders.
pub struct Typed<S: Serde>(pub(crate) Arc<Shared<S>>);

pub(crate) struct Shared<S: Serde> {
    pub(crate) client: Client,
    pub(crate) topic: TopicName,
    pub(crate) serde: S,
    pub(crate) registry: Schemas,
    pub(crate) decoders: Decoders<S::Value>,
    /// The time of the last warning that messages wait for the registry.
    pub(crate) warned_at: Mutex<Option<Instant>>,
    writer: OnceCell<Writer>,
}

impl<S: Serde> Clone for Typed<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S: Serde> std::fmt::Debug for Typed<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Typed").field("topic", &self.0.topic).finish_non_exhaustive()
    }
}

impl<S: Serde> Typed<S> {
    /// Applies a serde to a topic. Nothing is registered until a value is encoded.
    ///
    /// # Errors
    /// The topic's name is invalid.
    pub fn new(client: &Client, topic: &str, serde: S) -> Result<Self, Error> {
        let topic = topic_name(topic)?;
        let registry = client.schemas(topic.namespace());
        let (client, decoders, writer) = (client.clone(), Decoders::default(), OnceCell::new());
        let warned_at = Mutex::new(None);
        Ok(Self(Arc::new(Shared { client, topic, serde, registry, decoders, warned_at, writer })))
    }

    /// A message with this value, for any call that takes a [`Record`]. The first one registers the schema.
    ///
    /// # Errors
    /// `INVALID_REQUEST` if the value does not fit its schema. The registry's error, such as `INCOMPATIBLE_SCHEMA`.
    pub async fn encode(&self, value: &S::Value) -> Result<Record, Error> {
        let encoded = self.0.serde.encode(value).map_err(|cause| {
            Error::refused(Reason::InvalidRequest, format!("the value cannot be encoded: {cause}"))
        })?;
        let Some(encoded) = encoded else { return Ok(Record::null()) };
        let writer = self.0.writer.get_or_try_init(|| Box::pin(self.register())).await?;
        Ok(Record::new(writer.frame(encoded)))
    }

    async fn register(&self) -> Result<Writer, Error> {
        let Definition { schema, imports, message_indexes } = self.0.serde.definition();
        let mut versions = BTreeMap::new();
        for (subject, import) in imports {
            let registered = self.0.registry.register(&subject, pinned(import, &versions)).await?;
            versions.insert(subject, registered.version);
        }
        let subject = format!("{}-value", self.0.topic.topic());
        let writer = self.0.registry.writer(&subject, pinned(schema, &versions)).await?;
        Ok(writer.with_message(&message_indexes))
    }
}

/// Lets its references name these versions of their subjects.
fn pinned(mut schema: Schema, versions: &BTreeMap<String, u32>) -> Schema {
    for reference in &mut schema.references {
        if let Some(version) = versions.get(&reference.subject) {
            reference.version = *version;
        }
    }
    schema
}
