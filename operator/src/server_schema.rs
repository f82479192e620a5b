//! A schema as an object describes it, and what the registry says about it.

use geminga_proto::{
    access::{Action, Scope},
    names::{NamespaceName, TopicName},
    v1 as wire,
};
use kube::ResourceExt;
use serde::Deserialize;

use crate::crd::{Compatibility, PolicyValues, Schema, SchemaKind};

/// A subject's settings, as the wire and the spec name them.
pub(crate) const COMPATIBILITY: &str = "compatibility";
pub(crate) const LENIENT: &str = "lenient";

/// The desired version of a subject.
#[derive(Clone, Debug, PartialEq)]
pub struct SchemaWish {
    /// The registry.
    pub namespace: NamespaceName,
    /// The subject in it.
    pub subject: String,
    /// A reference with version 0 means the latest.
    pub schema: wire::Schema,
    /// The subject's settings, by their names and numbers on the wire.
    pub settings: PolicyValues,
}

impl SchemaWish {
    /// # Errors
    /// A namespace that the server would refuse.
    pub fn of(object: &Schema) -> Result<Self, String> {
        let spec = &object.spec;
        let references = spec.references.iter().map(|reference| wire::SchemaReference {
            name: reference.name.clone(),
            subject: reference.subject.clone(),
            version: reference.version.map_or(0, i32::unsigned_abs),
        });
        let kind = match spec.type_ {
            SchemaKind::Avro => wire::SchemaType::Avro,
            SchemaKind::Protobuf => wire::SchemaType::Protobuf,
            SchemaKind::Json => wire::SchemaType::Json,
        };
        let compatibility = match spec.compatibility {
            None => wire::Compatibility::Unspecified,
            Some(Compatibility::None) => wire::Compatibility::None,
            Some(Compatibility::Backward) => wire::Compatibility::Backward,
            Some(Compatibility::BackwardTransitive) => wire::Compatibility::BackwardTransitive,
            Some(Compatibility::Forward) => wire::Compatibility::Forward,
            Some(Compatibility::ForwardTransitive) => wire::Compatibility::ForwardTransitive,
            Some(Compatibility::Full) => wire::Compatibility::Full,
            Some(Compatibility::FullTransitive) => wire::Compatibility::FullTransitive,
        };
        Ok(Self {
            namespace: NamespaceName::parse(&spec.namespace).map_err(|error| error.to_string())?,
            subject: spec.subject.clone().unwrap_or_else(|| object.name_any()),
            schema: wire::Schema {
                r#type: kind.into(),
                text: spec.text.clone(),
                references: references.collect(),
                ..wire::Schema::default()
            },
            settings: values(&wire::SchemaSettings {
                compatibility: compatibility.into(),
                lenient: spec.lenient,
                ..wire::SchemaSettings::default()
            }),
        })
    }

    /// The rights of which its owner needs one. The subject of a topic's keys or values has that topic's grants.
    pub(crate) fn rights(&self) -> Vec<(Action, Scope)> {
        let Self { namespace, subject, .. } = self;
        let topic = subject.strip_suffix("-value").or_else(|| subject.strip_suffix("-key"));
        let topic = topic.and_then(|topic| TopicName::parse(&format!("{namespace}/{topic}")).ok());
        let scope = topic.map_or_else(|| Scope::Namespace(namespace.clone()), Scope::Topic);
        [Action::Configure, Action::Create, Action::Publish].map(|one| (one, scope.clone())).into()
    }

    /// `tenant/namespace SUBJECT`.
    #[must_use]
    pub fn full_name(&self) -> String {
        format!("{} {}", self.namespace, self.subject)
    }
}

/// The settings that an object can have, as far as they are set.
pub(crate) fn values(settings: &wire::SchemaSettings) -> PolicyValues {
    let compatibility = u64::try_from(settings.compatibility).ok().filter(|number| *number > 0);
    let all = [(COMPATIBILITY, compatibility), (LENIENT, settings.lenient.map(u64::from))];
    all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
}

/// One of [`SchemaWish::settings`] in words.
#[must_use]
pub fn setting_in_spec(name: &str, value: u64) -> String {
    let settings = settings(&PolicyValues::from([(name.to_owned(), value)]));
    settings.lenient.map_or_else(|| format!("{:?}", settings.compatibility()), |is| is.to_string())
}

/// The reverse of [`values`].
pub(crate) fn settings(values: &PolicyValues) -> wire::SchemaSettings {
    let compatibility = values.get(COMPATIBILITY).and_then(|number| i32::try_from(*number).ok());
    wire::SchemaSettings {
        compatibility: compatibility.unwrap_or_default(),
        lenient: values.get(LENIENT).map(|number| *number != 0),
        ..wire::SchemaSettings::default()
    }
}

/// The state of a subject with regard to one schema.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SchemaSeen {
    /// The subject's own settings.
    #[serde(default)]
    pub settings: PolicyValues,
    /// The schema.
    pub state: SchemaState,
}

/// Whether a subject has a schema, or would accept it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SchemaState {
    /// A version has it.
    Registered {
        /// The version's number.
        version: u32,
        /// The schema's id.
        id: u32,
    },
    /// It would become a new version.
    New,
    /// The subject's present settings refuse it: why.
    Incompatible(String),
    /// A schema that it refers to does not exist: which.
    Waits(String),
}
