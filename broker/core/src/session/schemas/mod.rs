//! The schema registry. Each method is an RPC of `schemas.proto`, which documents it.
//!
//! Any grant in a namespace reads its schemas by id, and a version by its number: a reader needs them for references. Otherwise
//! TOPIC-key and TOPIC-value go by that topic. Other subjects are read with any grant, and changed with one on the namespace.

mod changes;
pub(crate) mod pulsar;

use geminga_proto::{
    access::{Action, Scope},
    names::{NamespaceName, TopicName},
    reason::Reason,
    v1::{
        CheckSchemaRequest, CheckSchemaResponse, DecodeRequest, DecodeResponse, FindSchemaRequest,
        GetSchemaRequest, GetSchemaSettingsRequest, GetSchemaVersionRequest,
        ListSchemaVersionsRequest, ListSchemaVersionsResponse, RegisteredSchema,
        SchemaSettingsResponse, SchemaVersion,
    },
};
use geminga_schemas::SchemaKey;
use prost::Message;
use tokio::time::timeout;

pub use self::pulsar::PulsarVersion;
use super::{Call, Session, admin::page};
use crate::{
    auth::Needs,
    errors::Refusal,
    schemas::{self, SchemaReader, View, decide::check_subject},
};

const DECODED_RECORDS_MAX: usize = 1_000;
const DECODED_BYTES: usize = 1 << 20;

fn settings_of(view: &View, subject: &str) -> SchemaSettingsResponse {
    let state = view.state();
    SchemaSettingsResponse {
        own: Some(state.own_settings(subject)),
        effective: Some(state.settings(subject)),
    }
}

impl Session {
    pub fn find_schema(&self, request: FindSchemaRequest) -> Call<'_, SchemaVersion> {
        let needs = self.reader_needs("find", &request.namespace, Some(&request.subject));
        self.read_schemas(needs, move |namespace| async move {
            let find = move |view: &View| {
                let FindSchemaRequest { subject, schema, include_deleted, .. } = &request;
                view.state().version(subject, 0, *include_deleted)?;
                let (wanted, parsed) = view.wanted(subject, schema.as_ref(), true)?;
                let found = view.state().version_with(subject, wanted.key(), *include_deleted);
                let found =
                    found.or_else(|| view.version_shown_as(subject, &parsed, *include_deleted));
                let found = found.ok_or_else(|| {
                    Refusal::new(
                        Reason::SchemaNotFound,
                        format!("no version of subject {subject:?} has this schema"),
                    )
                })?;
                view.show_version(found, Some(request.form()))
            };
            let view = schemas::latest(&self.shared, &namespace).await?;
            view.confirmed(view.parsing(find).await)
        })
    }

    pub fn check_schema(&self, request: CheckSchemaRequest) -> Call<'_, CheckSchemaResponse> {
        let needs = self.reader_needs("check", &request.namespace, Some(&request.subject));
        self.read_schemas(needs, move |namespace| async move {
            let check = move |view: &View| {
                let CheckSchemaRequest { subject, schema, version, as_reader, .. } = &request;
                let (wanted, parsed) = view.wanted(subject, schema.as_ref(), false)?;
                let is_registered =
                    view.state().version_with(subject, wanted.key(), false).is_some();
                let problems = match is_registered && *version == 0 && !as_reader {
                    true => Vec::new(),
                    false => view.problems(subject, &parsed, *version, *as_reader)?,
                };
                Ok(CheckSchemaResponse { compatible: problems.is_empty(), problems })
            };
            schemas::latest(&self.shared, &namespace).await?.parsing(check).await
        })
    }

    pub fn get_schema(&self, request: GetSchemaRequest) -> Call<'_, RegisteredSchema> {
        let needs = self.reader_needs("get", &request.namespace, None);
        self.read_schemas(needs, move |namespace| async move {
            let key = match (request.id, request.guid.as_str()) {
                (0, guid) if !guid.is_empty() => SchemaKey::Guid(schemas::parse_guid(guid)?),
                (id, _) => SchemaKey::Id(id),
            };
            let view = schemas::knowing(&self.shared, &namespace, key).await?;
            let get = move |view: &View| match view.state().schema(key) {
                Some(stored) => view.show_schema(stored, Some(request.form())),
                None => Err(schemas::unknown_schema(&namespace, key)),
            };
            view.reading(get).await
        })
    }

    pub fn get_schema_version(&self, request: GetSchemaVersionRequest) -> Call<'_, SchemaVersion> {
        let of_latest = (request.version == 0).then_some(request.subject.as_str());
        let needs = self.reader_needs("get_version", &request.namespace, of_latest);
        self.read_schemas(needs, move |namespace| async move {
            check_subject(&request.subject)?;
            let GetSchemaVersionRequest { version, include_deleted, .. } = request;
            // Deserializers ask for references so, and must go on while the log's owner is away.
            let known = schemas::in_memory(&self.shared, &namespace).filter(|view| {
                version != 0
                    && include_deleted
                    && view.state().version(&request.subject, version, true).is_ok()
            });
            let latest = schemas::latest(&self.shared, &namespace);
            let view = match known {
                Some(known) => match timeout(self.config().limits.busy_after, latest).await {
                    Ok(Ok(view)) => view,
                    _ => known,
                },
                None => latest.await?,
            };
            let get = move |view: &View| {
                let found = view.state().version(&request.subject, version, include_deleted)?;
                view.show_version(found, Some(request.form()))
            };
            let found = view.reading(get).await;
            // Pulsar's consumers ask for the latest version of topics without a schema too, and must open while the store is away.
            if version == 0 { found } else { view.confirmed(found) }
        })
    }

    pub fn list_schema_versions(
        &self,
        request: ListSchemaVersionsRequest,
    ) -> Call<'_, ListSchemaVersionsResponse> {
        let only = Some(request.subject.as_str()).filter(|subject| !subject.is_empty());
        let needs = self.reader_needs("list", &request.namespace, only);
        self.read_schemas(needs, move |namespace| async move {
            let view = schemas::latest(&self.shared, &namespace).await?;
            let (size, caller) =
                (page(&self.shared, request.page_size, String::new()).size, self.clone());
            let may_read = move |subject: &str| {
                schemas::topic_of(&namespace, subject)
                    .is_none_or(|topic| caller.may(Action::Lookup, &Scope::Topic(topic)))
            };
            view.reading(move |view| view.list(&request, size, may_read)).await
        })
    }

    pub fn get_schema_settings(
        &self,
        request: GetSchemaSettingsRequest,
    ) -> Call<'_, SchemaSettingsResponse> {
        let subject = Some(request.subject.as_str()).filter(|subject| !subject.is_empty());
        let needs = self.reader_needs("get_settings", &request.namespace, subject);
        self.read_schemas(needs, move |namespace| async move {
            Ok(settings_of(&schemas::latest(&self.shared, &namespace).await?, &request.subject))
        })
    }

    pub fn decode(&self, request: DecodeRequest) -> Call<'_, DecodeResponse> {
        let namespace = request.topic.rsplit_once('/').map_or("", |(namespace, _)| namespace);
        let needs = self.reader_needs("decode", namespace, None);
        self.read_schemas(needs, move |_| async move {
            if request.records.len() > DECODED_RECORDS_MAX {
                return Err(Refusal::request(format!(
                    "a call decodes at most {DECODED_RECORDS_MAX} records"
                )));
            }
            let mut reader = SchemaReader::new(&self.shared, &TopicName::parse(&request.topic)?);
            let (mut records, mut bytes) = (Vec::new(), 0);
            for record in &request.records {
                let decoded = reader.try_decode_record(record).await?;
                bytes += decoded.encoded_len();
                if bytes > DECODED_BYTES && !records.is_empty() {
                    break;
                }
                records.push(decoded);
            }
            Ok(DecodeResponse { records })
        })
    }

    /// A reader for the schemas of a topic's messages.
    ///
    /// # Errors
    /// PERMISSION_DENIED without any grant in the topic's namespace.
    pub fn schema_reader(&self, topic: &TopicName) -> Result<SchemaReader, Refusal> {
        self.check_reads_schemas(topic)?;
        Ok(SchemaReader::new(&self.shared, topic))
    }

    fn check_reads_schemas(&self, topic: &TopicName) -> Result<(), Refusal> {
        let needs = Needs(vec![self.within(topic.namespace(), &[Action::Lookup])]);
        self.counted(self.shared.authorizer.check(self.connection.pass(), &needs))
    }

    /// Counts a call, and returns its namespace with the permission to read the subject, or schemas by id.
    fn reader_needs(
        &self,
        call: &'static str,
        namespace: &str,
        subject: Option<&str>,
    ) -> Result<(NamespaceName, Needs), Refusal> {
        self.shared.metrics.schemas.count_call(call);
        let namespace = NamespaceName::parse(namespace)?;
        subject.map(check_subject).transpose()?;
        let need = match subject.and_then(|subject| schemas::topic_of(&namespace, subject)) {
            Some(topic) => (Action::Lookup, Scope::Topic(topic)),
            None => self.within(&namespace, &[Action::Lookup]),
        };
        Ok((namespace, Needs(vec![need])))
    }

    fn read_schemas<'a, T: Send + 'a, F>(
        &'a self,
        asked: Result<(NamespaceName, Needs), Refusal>,
        work: impl FnOnce(NamespaceName) -> F,
    ) -> Call<'a, T>
    where
        F: Future<Output = Result<T, Refusal>> + Send + 'a,
    {
        match self.counted(asked) {
            Ok((namespace, needs)) => self.administer(&needs, work(namespace)),
            Err(refusal) => Box::pin(std::future::ready(Err(refusal))),
        }
    }
}
