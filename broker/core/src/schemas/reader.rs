//! Finds the schemas that a topic's messages name, to show the messages as JSON or to hand them to Pulsar clients.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use geminga_proto::{
    names::TopicName,
    reason::Reason,
    v1::{Decoded, DecodedRecord, Record},
};
use geminga_schemas::{KEY_HEADER, Payload, SchemaKey, VALUE_HEADER};
use tokio::time::{Instant, timeout};

use super::{View, knowing, latest, replicas::in_memory, value_subject};
use crate::{context::SharedContext, errors::Refusal};

/// Any value that begins with a zero byte looks like one with a schema. After such a value, the log is not read for this long.
const QUIET_FOR: Duration = Duration::from_secs(1);
/// After the first failure only the schemas in memory are used. If that fails too, a page of messages must not wait for each.
const FAILURES_MAX: u8 = 2;

/// Keep one for each stream or search.
#[derive(Debug)]
pub struct SchemaReader {
    shared: SharedContext,
    topic: TopicName,
    quiet_until: Instant,
    /// The calls of [`Self::decode`] that failed or timed out.
    failures: u8,
    /// The schemas of the topic's subject that messages have named, each with its version and its type.
    versions: BTreeMap<SchemaKey, (u32, String)>,
    missing: BTreeSet<SchemaKey>,
}

impl SchemaReader {
    pub(crate) fn new(shared: &SharedContext, topic: &TopicName) -> Self {
        Self {
            shared: Arc::clone(shared),
            topic: topic.clone(),
            quiet_until: Instant::now(),
            failures: 0,
            versions: BTreeMap::new(),
            missing: BTreeSet::new(),
        }
    }

    /// A key or a value as JSON. `header` is the value of the message's `__key_schema_id` or `__value_schema_id`. None if the bytes
    /// name no registered schema, or the registry cannot be read now.
    pub async fn decode(&mut self, bytes: &Bytes, header: Option<&[u8]>) -> Option<Decoded> {
        if self.failures == FAILURES_MAX || named(bytes, header).is_none() {
            return None;
        }
        let within = self.shared.config.limits.busy_after;
        let decoded = timeout(within, Box::pin(self.try_decode(bytes, header))).await;
        let Ok(Ok(decoded)) = decoded else {
            self.failures += 1;
            self.quiet_until = Instant::now() + 5 * within;
            return None;
        };
        decoded
    }

    /// As [`Self::decode`], for the key and the value.
    pub async fn decode_record(&mut self, record: &Record) -> DecodedRecord {
        let mut decoded = DecodedRecord::default();
        if let Some(key) = &record.key {
            decoded.key = self.decode(key, header_of(record, KEY_HEADER)).await;
        }
        if let Some(value) = &record.value {
            decoded.value = self.decode(value, header_of(record, VALUE_HEADER)).await;
        }
        decoded
    }

    /// As [`Self::decode_record`].
    ///
    /// # Errors
    /// The registry cannot be read now.
    pub(crate) async fn try_decode_record(
        &mut self,
        record: &Record,
    ) -> Result<DecodedRecord, Refusal> {
        let mut decoded = DecodedRecord::default();
        if let Some(key) = &record.key {
            decoded.key = self.try_decode(key, header_of(record, KEY_HEADER)).await?;
        }
        if let Some(value) = &record.value {
            decoded.value = self.try_decode(value, header_of(record, VALUE_HEADER)).await?;
        }
        Ok(decoded)
    }

    async fn try_decode(
        &mut self,
        bytes: &Bytes,
        header: Option<&[u8]>,
    ) -> Result<Option<Decoded>, Refusal> {
        let Some(key) = named(bytes, header).map(|(key, _)| key) else { return Ok(None) };
        let is_quiet = Instant::now() < self.quiet_until;
        let view = match is_quiet {
            true => in_memory(&self.shared, self.topic.namespace()),
            false => Some(knowing(&self.shared, self.topic.namespace(), key).await?),
        };
        let Some(view) = view.filter(|view| view.state().schema(key).is_some()) else {
            if !is_quiet {
                self.quiet_until = Instant::now() + QUIET_FOR;
            }
            return Ok(None);
        };
        let (bytes, header) = (bytes.clone(), header.map(<[u8]>::to_vec));
        view.reading(move |view| Ok(decoded(view, &bytes, header.as_deref()))).await
    }

    /// For a Pulsar client: the `schema_version` of a value that names a version of the topic's subject, and the value without its
    /// prefix. None for any other value, and for a version that [`Self::load_missing`] has yet to load.
    pub fn unframe<'v>(
        &mut self,
        value: &'v [u8],
        header: Option<&'v [u8]>,
    ) -> Option<(u64, &'v [u8])> {
        let (key, payload) = named(value, header)?;
        let Some((version, type_name)) = self.versions.get(&key) else {
            self.missing.insert(key);
            return None;
        };
        Some((u64::from(*version) - 1, payload.body(type_name).ok()?))
    }

    /// Loads the versions that [`Self::unframe`] has missed. True if it found any.
    ///
    /// # Errors
    /// BUSY: the registry cannot be read now.
    pub async fn load_missing(&mut self) -> Result<bool, Refusal> {
        let missing = std::mem::take(&mut self.missing);
        if missing.is_empty() || Instant::now() < self.quiet_until {
            return Ok(false);
        }
        let (namespace, subject) = (self.topic.namespace(), value_subject(&self.topic));
        let has_all = |view: &View| {
            missing.iter().all(|key| view.state().version_with(&subject, *key, true).is_some())
        };
        let view = match in_memory(&self.shared, namespace).filter(has_all) {
            Some(view) => view,
            None => Box::pin(latest(&self.shared, namespace)).await.map_err(busy)?,
        };
        if view.state().versions(&subject, true).next().is_none() {
            self.quiet_until = Instant::now() + QUIET_FOR;
            return Ok(false);
        }
        let load = |key: SchemaKey| {
            let version = view.state().version_with(&subject, key, true)?.version;
            Some((key, (version, view.state().schema(key)?.type_name.clone())))
        };
        let known = self.versions.len();
        self.versions.extend(missing.into_iter().filter_map(load));
        Ok(self.versions.len() > known)
    }
}

/// For a caller in the message path, which takes most other reasons to be about its own segment.
pub(super) fn busy(refusal: Refusal) -> Refusal {
    Refusal::new(Reason::Busy, refusal.message)
}

/// Small integers begin with five zero bytes, and no schema has the id 0.
fn named<'a>(bytes: &'a [u8], header: Option<&'a [u8]>) -> Option<(SchemaKey, Payload<'a>)> {
    Payload::framed(bytes, header).filter(|(key, _)| *key != SchemaKey::Id(0))
}

/// The last header of this name.
fn header_of<'a>(record: &'a Record, name: &str) -> Option<&'a [u8]> {
    let binary = record.more_headers.iter().rfind(|header| header.name == name);
    binary
        .map(|header| &header.value[..])
        .or_else(|| record.headers.get(name).map(String::as_bytes))
}

fn decoded(view: &View, bytes: &[u8], header: Option<&[u8]>) -> Option<Decoded> {
    let (key, payload) = named(bytes, header)?;
    let stored = view.state().schema(key)?;
    let schema = view.parsed(stored.id).map_err(|refusal| refusal.message);
    let (json, error) = match schema.and_then(|schema| schema.decode(&payload).map_err(|why| why.0))
    {
        Ok(json) => (json, String::new()),
        Err(error) => (String::new(), error),
    };
    Some(Decoded { schema_id: stored.id, type_name: stored.type_name.clone(), json, error })
}
