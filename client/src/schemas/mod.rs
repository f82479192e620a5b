//! The schema registry. The application encodes and decodes with a library of its choice; the SDK adds and removes the schema's id.
//!
//! ```no_run
//! # async fn demo(client: geminga_client::Client) -> Result<(), geminga_client::Error> {
//! use geminga_client::{Record, namespace_name, schemas};
//!
//! let registry = client.schemas(&namespace_name("public/default")?);
//! let writer = registry.writer("orders-value", schemas::json(r#"{"type":"object"}"#)).await?;
//! let record = Record::new(writer.frame(r#"{"total":7}"#));
//! let payload = registry.value_of(&record).await?.expect("it names a schema");
//! assert_eq!((payload.schema.id, &payload.bytes[..]), (writer.id(), &br#"{"total":7}"#[..]));
//! # Ok(()) }
//! ```

mod framing;
pub(crate) mod held;

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
pub use geminga_proto::v1::{
    CheckSchemaResponse, Compatibility, Decoded, DecodedRecord, RegisteredSchema, Schema,
    SchemaMode, SchemaReference, SchemaSettings, SchemaSettingsResponse, SchemaType, SchemaVersion,
};
use geminga_proto::{
    names::{NamespaceName, TopicName},
    v1 as pb,
};
use parking_lot::Mutex;

pub use self::framing::Writer;
use self::framing::{Name, default_indexes, take_indexes, take_name};
use crate::{
    builder::Parts,
    calls::{call_on, timed},
    error::Error,
    record::Record,
};

const KEY_HEADER: &str = "__key_schema_id";
const VALUE_HEADER: &str = "__value_schema_id";
/// Marks a message of a Pulsar producer, and one that a processor made from it.
const PULSAR_HEADER: &str = "pulsar-schema-version";
/// Beside a header, a higher id is taken for the beginning of a value, as many have one.
const RIVAL_ID_MAX: u32 = (1 << 17) - 1;
/// The cache starts anew when it has this many schemas.
const CACHED_MAX: usize = 1_000;
const PAGE_ITEMS: u32 = 500;
/// Ends a listing whose server never does.
const PAGES_MAX: u32 = 2_000;
/// A call to decode takes no further message after this many, or this many bytes.
const DECODE_MESSAGES: usize = 1_000;
const DECODE_BYTES: usize = 256 * 1024;

/// An Avro schema.
#[must_use]
pub fn avro(text: impl Into<String>) -> Schema {
    Schema { r#type: SchemaType::Avro.into(), text: text.into(), ..Schema::default() }
}

/// A Protobuf schema: the text of a .proto file, or its `FileDescriptorProto` in base64.
#[must_use]
pub fn protobuf(text: impl Into<String>) -> Schema {
    Schema { r#type: SchemaType::Protobuf.into(), ..avro(text) }
}

/// A JSON Schema.
#[must_use]
pub fn json(text: impl Into<String>) -> Schema {
    Schema { r#type: SchemaType::Json.into(), ..avro(text) }
}

/// A key or value for the application's decoder.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Payload {
    /// The schema that it was written with.
    pub schema: Arc<RegisteredSchema>,
    /// For Protobuf its message type, as in [`Writer::with_message`]; otherwise empty.
    pub message_indexes: Vec<u32>,
    /// The encoded data, without a prefix.
    pub bytes: Bytes,
}

/// The schema registry of one namespace. Clones share its cache. A topic's subjects are `TOPIC-key` and `TOPIC-value`, where TOPIC
/// is the last part of its name.
#[derive(Clone, Debug)]
pub struct Schemas {
    parts: Parts,
    namespace: String,
    cache: Arc<Mutex<BTreeMap<Name, Arc<RegisteredSchema>>>>,
}

macro_rules! call {
    ($self:ident, $method:ident, $request:expr $(, $then:ident)?) => {{
        let (parts, request) = (&$self.parts, $request);
        call_on(
            parts,
            crate::connection::Connections::schemas,
            parts.open_timeout,
            |_| false,
            |mut client, limit| {
                let request = timed(request.clone(), limit);
                async move { client.$method(request).await $(.inspect(|answer| $self.$then(answer)))? }
            },
        )
        .await
    }};
}

/// # Errors
/// Every call is retried until the client's open timeout, and fails if the server refuses it or cannot be reached.
impl Schemas {
    pub(crate) fn new(parts: Parts, namespace: &NamespaceName) -> Self {
        Self { parts, namespace: namespace.to_string(), cache: Arc::default() }
    }

    fn hold(&self, answer: &tonic::Response<SchemaVersion>) {
        self.parts.connections.held_schemas().note(&self.namespace, answer);
    }

    /// Registers a schema, and returns a writer that keeps its id.
    pub async fn writer(&self, subject: &str, schema: Schema) -> Result<Writer, Error> {
        Ok(Writer::new(&self.register(subject, schema).await?.registered.unwrap_or_default()))
    }

    /// A message's value with its schema, which its header or else its prefix names. None if it is null or names no schema.
    pub async fn value_of(&self, record: &Record) -> Result<Option<Payload>, Error> {
        let header = last_header(record, VALUE_HEADER);
        let is_stale = header.is_some() && self.prefix_holds(record).await?;
        self.payload(record.value.as_ref(), header.filter(|_| !is_stale)).await
    }

    /// A processor may have copied the header of a Pulsar message to an output with a prefix of its own. The server can tell.
    async fn prefix_holds(&self, record: &Record) -> Result<bool, Error> {
        let value = record.value.clone().filter(|_| record.header(PULSAR_HEADER).is_some());
        let prefix = value.and_then(|mut value| take_name(&mut value, false));
        let Some(Name::Id(id @ ..=RIVAL_ID_MAX)) = prefix else { return Ok(false) };
        let (topic, records) =
            (format!("{}/any", self.namespace), Vec::from_iter(framed_parts(record)));
        let decoded = call!(self, decode, pb::DecodeRequest { topic, records })?.records;
        Ok(decoded.into_iter().filter_map(|one| one.value).any(|value| value.schema_id == id))
    }

    /// As [`Self::value_of`], for the key.
    pub async fn key_of(&self, record: &Record) -> Result<Option<Payload>, Error> {
        self.payload(record.key.as_ref(), last_header(record, KEY_HEADER)).await
    }

    async fn payload(
        &self,
        bytes: Option<&Bytes>,
        header: Option<&Bytes>,
    ) -> Result<Option<Payload>, Error> {
        let Some(bytes) = bytes else { return Ok(None) };
        let mut rest = header.unwrap_or(bytes).clone();
        let Some(name) = take_name(&mut rest, header.is_some()) else { return Ok(None) };
        let schema = self.named(name).await?;
        let message_indexes = match default_indexes(&schema) {
            [] => Vec::new(),
            _ if header.is_some() && rest.is_empty() => vec![0],
            _ => take_indexes(&mut rest).ok_or_else(|| {
                Error::Damaged(format!("the message indexes of schema {} are malformed", schema.id))
            })?,
        };
        let bytes = if header.is_some() { bytes.clone() } else { rest };
        Ok(Some(Payload { schema, message_indexes, bytes }))
    }

    /// The schema with this id, from the cache if it is there.
    pub async fn get(&self, id: u32) -> Result<Arc<RegisteredSchema>, Error> {
        self.named(Name::Id(id)).await
    }

    async fn named(&self, name: Name) -> Result<Arc<RegisteredSchema>, Error> {
        let cached = self.cache.lock().get(&name).cloned();
        if let Some(schema) = cached {
            return Ok(schema);
        }
        let request = get_request(&self.namespace, &name);
        let schema = Arc::new(call!(self, get, request)?);
        let mut cache = self.cache.lock();
        if cache.len() >= CACHED_MAX {
            cache.clear();
        }
        cache.insert(name, Arc::clone(&schema));
        Ok(schema)
    }

    /// Adds a version to a subject, or returns the version that has this schema.
    pub async fn register(&self, subject: &str, schema: Schema) -> Result<SchemaVersion, Error> {
        self.import(subject, schema, 0, 0).await
    }

    /// Registers a schema with its id and version from another registry, in the mode `IMPORT`. Version 0 is the next one.
    pub async fn import(
        &self,
        subject: &str,
        schema: Schema,
        id: u32,
        version: u32,
    ) -> Result<SchemaVersion, Error> {
        let (namespace, subject) = self.names(subject);
        let schema = Some(schema);
        call!(
            self,
            register,
            pb::RegisterSchemaRequest { namespace, subject, schema, id, version },
            hold
        )
    }

    /// The version of a subject that has this schema. It registers nothing.
    pub async fn find(&self, subject: &str, schema: Schema) -> Result<SchemaVersion, Error> {
        let ((namespace, subject), schema) = (self.names(subject), Some(schema));
        let request = pb::FindSchemaRequest { namespace, subject, schema, ..Default::default() };
        call!(self, find, request, hold)
    }

    /// Whether a schema could be registered, or whether it is compatible with one version.
    pub async fn check(
        &self,
        subject: &str,
        schema: Schema,
        version: Option<u32>,
    ) -> Result<CheckSchemaResponse, Error> {
        let (namespace, subject) = self.names(subject);
        let (schema, version) = (Some(schema), version.unwrap_or(0));
        let request =
            pb::CheckSchemaRequest { namespace, subject, schema, version, as_reader: false };
        call!(self, check, request)
    }

    /// The latest version of a subject, or the given one, even if that is deleted.
    pub async fn version(
        &self,
        subject: &str,
        version: Option<u32>,
    ) -> Result<SchemaVersion, Error> {
        let (namespace, subject) = self.names(subject);
        let request = pb::GetSchemaVersionRequest {
            namespace,
            subject,
            version: version.unwrap_or(0),
            include_deleted: version.is_some(),
            ..Default::default()
        };
        call!(self, get_version, request, hold)
    }

    /// The latest version of each subject, without its text.
    pub async fn subjects(&self, include_deleted: bool) -> Result<Vec<SchemaVersion>, Error> {
        self.versions("", include_deleted).await
    }

    /// The versions of a subject, without their texts.
    pub async fn versions(
        &self,
        subject: &str,
        include_deleted: bool,
    ) -> Result<Vec<SchemaVersion>, Error> {
        let (mut all, mut page_token) = (Vec::new(), String::new());
        for _ in 0..PAGES_MAX {
            let request = pb::ListSchemaVersionsRequest {
                namespace: self.namespace.clone(),
                subject: subject.to_owned(),
                latest_only: subject.is_empty(),
                include_deleted,
                page_size: PAGE_ITEMS,
                page_token,
                ..Default::default()
            };
            let page = call!(self, list, request)?;
            all.extend(page.versions);
            page_token = page.next_page_token;
            if page_token.is_empty() {
                break;
            }
        }
        Ok(all)
    }

    /// Deletes one version or all, and returns their numbers. Their messages can still be decoded, until a second, `permanent`
    /// deletion.
    pub async fn delete(
        &self,
        subject: &str,
        version: Option<u32>,
        permanent: bool,
    ) -> Result<Vec<u32>, Error> {
        let ((namespace, subject), version) = (self.names(subject), version.unwrap_or(0));
        let request = pb::DeleteSchemaVersionsRequest { namespace, subject, version, permanent };
        Ok(call!(self, delete, request)?.versions)
    }

    /// The settings of a subject, or with an empty one those of the namespace.
    pub async fn settings(&self, subject: &str) -> Result<SchemaSettingsResponse, Error> {
        let (namespace, subject) = self.names(subject);
        call!(self, get_settings, pb::GetSchemaSettingsRequest { namespace, subject })
    }

    /// Sets the fields that are present; those in `unset` are inherited again. `force` allows the mode `IMPORT` although there are
    /// versions already.
    pub async fn set_settings(
        &self,
        subject: &str,
        settings: SchemaSettings,
        unset: Vec<String>,
        force: bool,
    ) -> Result<SchemaSettingsResponse, Error> {
        let ((namespace, subject), settings) = (self.names(subject), Some(settings));
        let request = pb::SetSchemaSettingsRequest { namespace, subject, settings, unset, force };
        call!(self, set_settings, request)
    }

    /// Has the broker turn keys and values of a topic into JSON: one result for each message. Only those that name a schema are
    /// sent.
    pub async fn to_json(
        &self,
        topic: &TopicName,
        records: &[Record],
    ) -> Result<Vec<DecodedRecord>, Error> {
        let mut all = vec![DecodedRecord::default(); records.len()];
        let (mut places, mut framed) = (Vec::new(), Vec::new());
        for (at, record) in records.iter().enumerate() {
            if let Some(record) = framed_parts(record) {
                places.push(at);
                framed.push(record);
            }
        }
        let mut done = 0;
        while done < framed.len() {
            let records = first_call(&framed[done..]).to_vec();
            let request = pb::DecodeRequest { topic: topic.to_string(), records };
            let decoded = call!(self, decode, request)?.records;
            if decoded.is_empty() {
                return Err(Error::Damaged("the server decoded none of the messages".into()));
            }
            for (at, one) in places[done..].iter().zip(decoded) {
                all[*at] = one;
                done += 1;
            }
        }
        Ok(all)
    }

    fn names(&self, subject: &str) -> (String, String) {
        (self.namespace.clone(), subject.to_owned())
    }
}

fn get_request(namespace: &str, name: &Name) -> pb::GetSchemaRequest {
    let mut request =
        pb::GetSchemaRequest { namespace: namespace.to_owned(), ..Default::default() };
    match name {
        Name::Id(id) => request.id = *id,
        Name::Guid(guid) => request.guid.clone_from(guid),
    }
    request
}

/// A message that was serialized twice has two headers of this name, and the last one holds.
fn last_header<'a>(record: &'a Record, name: &str) -> Option<&'a Bytes> {
    record.headers.iter().rfind(|(of, _)| of == name).map(|(_, value)| value)
}

/// The parts of a message that name a schema; none if it has no such part.
fn framed_parts(record: &Record) -> Option<pb::Record> {
    let mut more_headers = Vec::new();
    let mut part = |bytes: &Option<Bytes>, name: &str| {
        let (bytes, header) = (bytes.as_ref()?, last_header(record, name));
        take_name(&mut header.unwrap_or(bytes).clone(), header.is_some())?;
        more_headers
            .extend(header.map(|value| pb::Header { name: name.to_owned(), value: value.clone() }));
        Some(bytes.clone())
    };
    let (key, value) = (part(&record.key, KEY_HEADER), part(&record.value, VALUE_HEADER));
    let is_framed = key.is_some() || value.is_some();
    is_framed.then(|| pb::Record { key, value, more_headers, ..pb::Record::default() })
}

/// The messages that fit into one call, and at least one.
fn first_call(records: &[pb::Record]) -> &[pb::Record] {
    let mut bytes = 0;
    let fitting = records.iter().take(DECODE_MESSAGES).take_while(|record| {
        bytes += prost::Message::encoded_len(*record);
        bytes <= DECODE_BYTES
    });
    &records[..fitting.count().max(1)]
}
