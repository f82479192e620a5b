//! The schema registry. Its verdicts on compatibility are tested in `geminga-schemas`, and real serializers in `tests/kafka`.

mod access;
mod brokers;
mod confluent;
pub(crate) mod crossing;
mod protocols;
mod validation;

use geminga_proto::{
    admin::v1::SetPoliciesRequest,
    reason::Reason,
    v1::{
        DeleteSchemaVersionsRequest, GetSchemaRequest, GetSchemaVersionRequest,
        ListSchemaVersionsRequest, Policies, PublishRequest, RegisterSchemaRequest, Schema,
        SchemaReference, SchemaSettings, SchemaValidation, SetSchemaSettingsRequest,
        schemas_client::SchemasClient,
    },
};
use tonic::Status;

use crate::{
    harness::{Channel, Client, Cluster, batch},
    types::TOPIC,
};

pub(crate) const NAMESPACE: &str = "public/default";

pub(crate) fn avro(text: &str) -> Schema {
    Schema { text: text.to_owned(), ..Schema::default() }
}

/// Each number gives another schema.
fn fixed(size: u32) -> Schema {
    avro(&format!(r#"{{"type": "fixed", "name": "F", "size": {size}}}"#))
}

impl Client {
    fn schemas(&self) -> SchemasClient<Channel> {
        SchemasClient::new(self.channel.clone())
    }

    /// The id and the version.
    pub(crate) async fn register(
        &self,
        namespace: &str,
        subject: &str,
        schema: Schema,
    ) -> Result<(u32, u32), Status> {
        let (namespace, subject, schema) = (namespace.into(), subject.into(), Some(schema));
        let request = RegisterSchemaRequest { namespace, subject, schema, id: 0, version: 0 };
        let added = self.schemas().register(request).await?.into_inner();
        Ok((added.registered.expect("a schema").id, added.version))
    }

    async fn schema_text(&self, namespace: &str, id: u32) -> Result<String, Status> {
        let request = GetSchemaRequest { namespace: namespace.into(), id, ..Default::default() };
        Ok(self.schemas().get(request).await?.into_inner().schema.expect("a schema").text)
    }

    /// Subject, version and id of all versions, read in small pages.
    async fn versions(&self, namespace: &str) -> Result<Vec<(String, u32, u32)>, Status> {
        let mut request = ListSchemaVersionsRequest {
            namespace: namespace.into(),
            page_size: 7,
            ..Default::default()
        };
        let mut all = Vec::new();
        loop {
            let page = self.schemas().list(request.clone()).await?.into_inner();
            all.extend(
                page.versions
                    .into_iter()
                    .map(|one| (one.subject, one.version, one.registered.expect("an id").id)),
            );
            if page.next_page_token.is_empty() {
                return Ok(all);
            }
            request.page_token = page.next_page_token;
        }
    }

    pub(crate) async fn delete_subject(
        &self,
        subject: &str,
        permanent: bool,
    ) -> Result<(), Status> {
        let (namespace, subject) = (NAMESPACE.into(), subject.into());
        let request = DeleteSchemaVersionsRequest { namespace, subject, version: 0, permanent };
        self.schemas().delete(request).await.map(drop)
    }

    async fn configure(&self, subject: &str, settings: SchemaSettings) -> Result<(), Status> {
        let (namespace, subject, settings) = (NAMESPACE.into(), subject.into(), Some(settings));
        let request =
            SetSchemaSettingsRequest { namespace, subject, settings, ..Default::default() };
        self.schemas().set_settings(request).await.map(drop)
    }

    pub(crate) async fn set_policies(&self, policies: Policies) -> Result<(), Status> {
        let request = SetPoliciesRequest {
            scope: NAMESPACE.into(),
            policies: Some(policies),
            unset: Vec::new(),
        };
        self.admin().set_policies(request).await.map(drop)
    }

    /// For the segments of the namespace that are loaded from now on.
    pub(crate) async fn validate(&self, mode: SchemaValidation) {
        let policies = Policies { schema_validation: Some(mode.into()), ..Policies::default() };
        self.set_policies(policies).await.expect("set");
    }
}

/// A refusal with one of the registry's reasons.
pub(crate) async fn force(wanted: Reason) -> Status {
    let cluster = Cluster::start_with(|config| config.limits.registry_bytes_max = 4_000).await;
    let client = cluster.client().await;
    client.register(NAMESPACE, "a", fixed(1)).await.expect("registered");
    let refused = match wanted {
        Reason::SubjectNotFound => {
            let request = GetSchemaVersionRequest {
                namespace: NAMESPACE.into(),
                subject: "b".into(),
                ..Default::default()
            };
            client.schemas().get_version(request).await.map(drop)
        }
        Reason::SchemaNotFound => client.schema_text(NAMESPACE, 2).await.map(drop),
        Reason::InvalidSchema => client.register(NAMESPACE, "a", avro("{")).await.map(drop),
        Reason::IncompatibleSchema => client.register(NAMESPACE, "a", fixed(2)).await.map(drop),
        Reason::SchemaInUse => {
            let references =
                vec![SchemaReference { name: "F".into(), subject: "a".into(), version: 0 }];
            client
                .register(NAMESPACE, "b", Schema { references, ..avro(r#"["null", "F"]"#) })
                .await
                .expect("registered");
            client.delete_subject("a", false).await
        }
        Reason::SchemaChangeRefused => client.delete_subject("a", true).await,
        Reason::TooManySchemas => {
            let large = avro(&format!(r#""int"{}"#, " ".repeat(4_000)));
            client.register(NAMESPACE, "b", large).await.map(drop)
        }
        _ => {
            client.validate(SchemaValidation::Id).await;
            client.topic(TOPIC, 1).await;
            let request = PublishRequest {
                topic: TOPIC.into(),
                batch: Some(batch(0, 1, "x")),
                ..Default::default()
            };
            client.publisher().publish(request).await.map(drop)
        }
    };
    refused.expect_err("refused")
}
