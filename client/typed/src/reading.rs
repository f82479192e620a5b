//! Decodes a message's value, and keeps its own faults apart from the registry's.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures::future::BoxFuture;
use geminga_client::{
    Error, Reason, Record, Schemas,
    schemas::{Payload, Schema},
};
use parking_lot::Mutex;

use crate::{
    format::{Cause, Decoder, Serde, Written},
    topic::Typed,
};

/// The cache starts anew when it has this many decoders.
const CACHED_MAX: usize = 1_000;

/// The id of a writer's schema and its message indexes; none for values that name no schema.
type Key = Option<(u32, Vec<u32>)>;
pub(crate) type Decoders<T> = Mutex<BTreeMap<Key, Arc<Decoder<T>>>>;

/// The reason why a message gave no value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The value is at fault, and another attempt would fail too. Reject the message.
    #[error("the value cannot be decoded: {0}")]
    Undecodable(String),
    /// The registry did not answer, or does not serve this client. The value may be good, so try again later.
    #[error("the value's schema cannot be read: {0}")]
    Registry(Error),
}

impl DecodeError {
    fn of_registry(error: Error) -> Self {
        let is_unknown =
            matches!(error.reason(), Some(Reason::SchemaNotFound | Reason::SubjectNotFound));
        match error {
            Error::Damaged(words) => Self::Undecodable(words),
            error if is_unknown => Self::Undecodable(error.to_string()),
            error => Self::Registry(error),
        }
    }

    fn of_value(cause: Cause) -> Self {
        Self::Undecodable(cause.to_string())
    }
}

impl<S: Serde> Typed<S> {
    /// The value of a message: `received.record()` of a consumer, or `stored.record` of a reader. Nothing is settled.
    ///
    /// # Errors
    /// The value is at fault, or the registry has not given its schema within the client's open timeout.
    pub async fn decode(&self, record: &Record) -> Result<S::Value, DecodeError> {
        let Some(value) = &record.value else {
            let null = || DecodeError::Undecodable("it is null (a tombstone)".into());
            return self.0.serde.tombstone().ok_or_else(null);
        };
        let payload = self.0.registry.value_of(record).await.map_err(DecodeError::of_registry)?;
        let key: Key = payload.as_ref().map(|it| (it.schema.id, it.message_indexes.clone()));
        let cached = self.0.decoders.lock().get(&key).cloned();
        let decoder = match cached {
            Some(decoder) => decoder,
            None => self.new_decoder(key, payload.clone()).await?,
        };
        let bytes = payload.as_ref().map_or(&value[..], |it| &it.bytes[..]);
        decoder(bytes).map_err(DecodeError::of_value)
    }

    async fn new_decoder(
        &self,
        key: Key,
        payload: Option<Payload>,
    ) -> Result<Arc<Decoder<S::Value>>, DecodeError> {
        let mut written = None;
        if let Some(Payload { schema, message_indexes, .. }) = payload {
            let mut found = References::default();
            if let Some(root) = &schema.schema
                && self.0.serde.needs_references()
            {
                found.add(&self.0.registry, root).await.map_err(DecodeError::of_registry)?;
            }
            written = Some(Written { schema, references: found.schemas, message_indexes });
        }
        let decoder = self.0.serde.decoder(written.as_ref()).map_err(DecodeError::of_value)?;
        let decoder = Arc::new(decoder);
        let mut decoders = self.0.decoders.lock();
        if decoders.len() >= CACHED_MAX {
            decoders.clear();
        }
        decoders.insert(key, Arc::clone(&decoder));
        Ok(decoder)
    }
}

/// The schemas that one refers to, each once and after its own references.
#[derive(Default)]
struct References {
    schemas: Vec<Schema>,
    ids: BTreeSet<u32>,
}

impl References {
    fn add<'a>(
        &'a mut self,
        registry: &'a Schemas,
        schema: &'a Schema,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            for reference in &schema.references {
                let version = Some(reference.version).filter(|version| *version > 0);
                let found = registry.version(&reference.subject, version).await?;
                let registered = found.registered.unwrap_or_default();
                if self.ids.insert(registered.id) {
                    let schema = registered.schema.unwrap_or_default();
                    self.add(registry, &schema).await?;
                    self.schemas.push(schema);
                }
            }
            Ok(())
        })
    }
}
