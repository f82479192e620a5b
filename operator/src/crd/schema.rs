//! `Schema`.

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ClusterRef, Condition, topic::public_default};

/// A schema in a namespace's registry.
#[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "geminga.io",
    version = "v1alpha1",
    kind = "Schema",
    plural = "schemas",
    namespaced,
    status = "SchemaStatus",
    shortname = "gschema",
    category = "geminga",
    doc = "A schema in the registry of a Geminga cluster. A change adds a version to its subject; deleting the object deletes nothing.",
    derive = "PartialEq",
    printcolumn(name = "Subject", type_ = "string", json_path = ".status.serverName"),
    printcolumn(name = "Version", type_ = "integer", json_path = ".status.version"),
    printcolumn(name = "Id", type_ = "integer", json_path = ".status.id")
)]
#[x_kube(
    validation = Rule::new("has(self.subject) == has(oldSelf.subject) && (!has(self.subject) || self.subject == oldSelf.subject)")
        .message("the subject cannot be changed")
)]
#[serde(rename_all = "camelCase")]
pub struct SchemaSpec {
    /// The cluster it belongs to. It cannot be changed.
    #[x_kube(validation = Rule::new("self == oldSelf").message("it cannot move to another cluster"))]
    pub cluster_ref: ClusterRef,
    /// The namespace on the server, tenant/namespace, whose registry has the subject. It cannot be changed.
    #[serde(default = "public_default")]
    #[schemars(
        length(min = 3, max = 401),
        regex(pattern = r"^[A-Za-z0-9._~-]+/[A-Za-z0-9._~-]+$")
    )]
    #[x_kube(validation = Rule::new("self == oldSelf").message("it cannot move to another namespace"))]
    pub namespace: String,
    /// The subject, such as orders-value for the values of the topic orders; absent: this object's name. It cannot be changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub subject: Option<String>,
    /// The language of the text.
    #[serde(default, rename = "type")]
    pub type_: SchemaKind,
    /// The schema: Avro's or JSON Schema's JSON, or the text of a .proto file.
    #[schemars(length(min = 1, max = 1_048_576))]
    pub text: String,
    /// Other schemas that this one uses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100))]
    pub references: Vec<SchemaReferenceSpec>,
    /// The versions that a new one must be compatible with; absent: as the namespace's registry says, by default Backward.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compatibility: Option<Compatibility>,
    /// For JSON Schema: assumes that messages have only the properties that their schema names, so that optional ones can be added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lenient: Option<bool>,
}

/// The language of a schema.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum SchemaKind {
    /// Apache Avro.
    #[default]
    Avro,
    /// Protocol Buffers.
    Protobuf,
    /// JSON Schema.
    Json,
}

/// A schema in the same registry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SchemaReferenceSpec {
    /// Avro: the type's full name. Protobuf: the import's path. JSON Schema: the value of $ref.
    #[schemars(length(min = 1, max = 1_024))]
    pub name: String,
    /// The subject that has the schema.
    #[schemars(length(min = 1, max = 512))]
    pub subject: String,
    /// Its version; absent: the latest, so that a new version there adds one here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub version: Option<i32>,
}

/// The versions that a new one must be compatible with: the latest, or in the transitive modes all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Compatibility {
    /// Any schema is accepted.
    None,
    /// The new schema reads the latest version's messages.
    Backward,
    /// The new schema reads every version's messages.
    BackwardTransitive,
    /// The latest version reads the new schema's messages.
    Forward,
    /// Every version reads the new schema's messages.
    ForwardTransitive,
    /// Backward and Forward.
    Full,
    /// BackwardTransitive and ForwardTransitive.
    FullTransitive,
}

/// The observed state of a schema.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SchemaStatus {
    /// The generation of the spec that this status is about.
    #[serde(default)]
    pub observed_generation: i64,
    /// The namespace and the subject that this object owns on the server; empty while it owns none.
    #[serde(default)]
    pub server_name: String,
    /// The id of the cluster that accepted this object. Its ownership holds only there; absent: not known yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// The subject's version that this object was last found as.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<i64>,
    /// The id of that version's schema, which messages carry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<i64>,
    /// The subject's settings that this object has set. One that is removed from the spec is unset on the server.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "set"))]
    pub managed_settings: Vec<String>,
    /// With geminga.io/dry-run: what would be done, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub plan: Vec<String>,
    /// Ready, Reconciling and Stalled.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}
