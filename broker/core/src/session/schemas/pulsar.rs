//! Pulsar's view of the registry: a topic's schema is the subject TOPIC-value, and its versions count from 0.

use bytes::Bytes;
use geminga_proto::{
    internal::v1::segment_request::{TierStatus, Verb},
    names::TopicName,
    reason::Reason,
    v1::{
        CheckSchemaRequest, GetSchemaVersionRequest, PulsarSchema, RegisterSchemaRequest, Schema,
        SchemaForm, SchemaVersion,
    },
};
use geminga_runtime::boxed;

use super::changes::incompatible;
use crate::{errors::Refusal, lifecycle, schemas::value_subject, session::Session};

/// A version of a topic's schema.
#[derive(Clone, Debug)]
pub struct PulsarVersion {
    /// Pulsar's `schema_version`.
    pub version: u64,
    pub schema: PulsarSchema,
    /// The header `__value_schema_id` of its messages, for readers of other protocols.
    pub header: Bytes,
    pub created_at_ms: u64,
}

/// For an answer in [`SchemaForm::Pulsar`].
impl From<SchemaVersion> for PulsarVersion {
    fn from(found: SchemaVersion) -> Self {
        let registered = found.registered.unwrap_or_default();
        Self {
            version: found.version.saturating_sub(1).into(),
            schema: registered.schema.and_then(|schema| schema.pulsar).unwrap_or_default(),
            header: registered.header,
            created_at_ms: found.created_at_ms,
        }
    }
}

fn wrapped(schema: PulsarSchema) -> Option<Schema> {
    Some(Schema { pulsar: Some(schema), ..Schema::default() })
}

impl Session {
    /// The version that has a producer's schema, which is added if it is new.
    ///
    /// # Errors
    /// As [`Self::register_schema`].
    #[boxed]
    pub async fn register_pulsar_schema(
        &self,
        topic: &TopicName,
        schema: PulsarSchema,
    ) -> Result<PulsarVersion, Refusal> {
        let (namespace, subject) = (topic.namespace().to_string(), value_subject(topic));
        let request = RegisterSchemaRequest {
            namespace,
            subject,
            schema: wrapped(schema),
            id: 0,
            version: 0,
        };
        self.register_schema(request).await.map(PulsarVersion::from)
    }

    /// Whether the topic never had a message, so that a reader's schema binds no writer that is at work.
    async fn is_unused(&self, name: &TopicName) -> Result<bool, Refusal> {
        let Some(topic) = self.shared.catalog.find_topic(name).await? else { return Ok(true) };
        let replies =
            lifecycle::ask_each(&self.shared, &topic, Verb::TierStatus(TierStatus {})).await?;
        Ok(replies.iter().filter_map(|reply| reply.tier.as_ref()).all(|tier| tier.next_offset == 0))
    }

    /// Checks that a consumer's schema can read the topic's. It becomes the first version of an unused topic without one, if the
    /// caller may add that.
    ///
    /// # Errors
    /// INCOMPATIBLE_SCHEMA, INVALID_SCHEMA.
    #[boxed]
    pub async fn check_pulsar_reader(
        &self,
        topic: &TopicName,
        schema: PulsarSchema,
    ) -> Result<(), Refusal> {
        if self.pulsar_schema(topic, None).await?.is_none() && self.is_unused(topic).await? {
            match self.register_pulsar_schema(topic, schema.clone()).await {
                // Another client was faster, or this one only reads.
                Err(Refusal {
                    reason:
                        Reason::IncompatibleSchema
                        | Reason::PermissionDenied
                        | Reason::Unauthenticated
                        | Reason::SchemaChangeRefused,
                    ..
                }) => {}
                registered => return registered.map(drop),
            }
        }
        let (namespace, subject) = (topic.namespace().to_string(), value_subject(topic));
        let request = CheckSchemaRequest {
            namespace,
            subject,
            schema: wrapped(schema),
            version: 0,
            as_reader: true,
        };
        let problems = self.check_schema(request).await?.problems;
        if problems.is_empty() {
            return Ok(());
        }
        self.counted(Err(incompatible(
            &format!("the consumer's schema cannot read topic {topic}"),
            &problems,
        )))
    }

    /// A version of a topic's schema, also a deleted one; or the latest.
    ///
    /// # Errors
    /// PERMISSION_DENIED; the registry cannot be read now.
    #[boxed]
    pub async fn pulsar_schema(
        &self,
        topic: &TopicName,
        version: Option<u64>,
    ) -> Result<Option<PulsarVersion>, Refusal> {
        let request = GetSchemaVersionRequest {
            namespace: topic.namespace().to_string(),
            subject: value_subject(topic),
            version: version
                .map_or(0, |version| u32::try_from(version).unwrap_or(u32::MAX).saturating_add(1)),
            include_deleted: version.is_some(),
            form: SchemaForm::Pulsar.into(),
        };
        match self.get_schema_version(request).await {
            Err(refusal)
                if matches!(refusal.reason, Reason::SubjectNotFound | Reason::SchemaNotFound) =>
            {
                Ok(None)
            }
            found => found.map(|found| Some(found.into())),
        }
    }
}
