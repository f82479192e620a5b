//! Reads a document that is one of the operator's custom resources. Pure.

use geminga_client::{namespace_name, topic_name};
use geminga_operator::{
    crd::{
        AmqpBinding, AmqpExchange, AmqpPolicy, AmqpQueue, DRY_RUN, PAUSED, Schema, Subscription,
        Tenant, Topic, TopicNamespace,
    },
    server_resource::{Described, Wish},
    server_schema::SchemaWish,
};
use geminga_proto::names::NamespaceName;
use kube::{CustomResourceExt, Resource};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{fields::Fields, rabbitmq::check_policy_keys, spellings::is_alike, yaml::Node};
use crate::amqp::{UNKNOWN, is_queue_argument};

pub(super) const KINDS: &str = "Tenant, TopicNamespace, Topic, Subscription, Schema, AmqpExchange, AmqpQueue, AmqpBinding or AmqpPolicy";
/// The other fields of Kubernetes' metadata. They mean nothing here.
const IGNORED_METADATA: &str = "labels annotations generateName uid resourceVersion generation selfLink creationTimestamp \
    deletionTimestamp deletionGracePeriodSeconds finalizers ownerReferences managedFields";

pub(super) enum Object {
    Resource(Wish),
    Schema(SchemaWish),
}

pub(super) fn read(document: &Node, kind: &Node, fields: &mut Fields) -> Result<Object, String> {
    let given = fields.read(kind, &json!({"type": "string"}), "kind")?;
    let given = given.as_str().unwrap_or_default();
    let read = match KINDS.split([',', ' ']).find(|name| is_alike(name, given)) {
        Some("Tenant") => resource::<Tenant>,
        Some("TopicNamespace") => resource::<TopicNamespace>,
        Some("Topic") => resource::<Topic>,
        Some("Subscription") => resource::<Subscription>,
        Some("Schema") => schema,
        Some("AmqpPolicy") => resource::<AmqpPolicy>,
        Some("AmqpExchange") => resource::<AmqpExchange>,
        Some("AmqpQueue") => resource::<AmqpQueue>,
        Some("AmqpBinding") => resource::<AmqpBinding>,
        _ => return Err(format!("{} is {given}: expected {KINDS}", fields.place("kind"))),
    };
    read(document, fields)
}

fn resource<K: Described + CustomResourceExt>(
    document: &Node,
    fields: &mut Fields,
) -> Result<Object, String> {
    let wish = object::<K>(document, fields)?.wish();
    wish.map(Object::Resource).map_err(|error| invalid(fields, &error.to_string()))
}

fn schema(document: &Node, fields: &mut Fields) -> Result<Object, String> {
    let wish = SchemaWish::of(&object::<Schema>(document, fields)?);
    wish.map(Object::Schema).map_err(|why| invalid(fields, &why))
}

/// A mistake that names no field of the spec is in the object's name.
fn invalid(fields: &Fields, why: &str) -> String {
    let name = if fields.has("spec.name") { "spec.name" } else { "metadata.name" };
    match fields.named_in(why) {
        "" | "spec.topic" | "spec.namespace" => fields.mistake(name, why),
        path => fields.mistake(path, why),
    }
}

fn object<K: Resource<DynamicType = ()> + CustomResourceExt + DeserializeOwned>(
    document: &Node,
    fields: &mut Fields,
) -> Result<K, String> {
    let schema = json!(K::crd())["spec"]["versions"][0]["schema"]["openAPIV3Schema"].take();
    let object = checked(document, schema, &K::kind(&()), &K::api_version(&()), fields)?;
    serde_json::from_value(object).map_err(|error| fields.mistake("spec", error))
}

/// `apiVersion` and `spec.clusterRef` may be left out, because only Kubernetes needs them.
fn checked(
    document: &Node,
    mut schema: Value,
    kind: &str,
    version: &str,
    fields: &mut Fields,
) -> Result<Value, String> {
    let mut metadata =
        json!({"name": {"type": "string"}, "namespace": {"type": "string", "nullable": true}});
    IGNORED_METADATA.split(' ').for_each(|name| metadata[name] = json!({}));
    let properties = &mut schema["properties"];
    properties["metadata"] =
        json!({"type": "object", "properties": metadata, "required": ["name"]});
    for name in ["apiVersion", "kind", "status"] {
        properties[name] = json!({});
    }
    let spec = &mut properties["spec"];
    if let Some(required) = spec["required"].as_array_mut() {
        required.retain(|name| *name != "clusterRef");
    }
    let is_spec_optional = spec["required"] == json!([]);
    spec["nullable"] = json!(true);
    spec["properties"]["clusterRef"] = json!({});
    let has_namespace = spec["properties"].get("namespace").is_some();
    if matches!(kind, "AmqpBinding" | "AmqpExchange") {
        spec["properties"]["arguments"]["x-verbatim"] = json!(true);
    }
    schema["required"] =
        if is_spec_optional { json!(["metadata"]) } else { json!(["metadata", "spec"]) };

    if let Some(given) = document.get("apiVersion")
        && fields.read(given, &json!({}), "apiVersion")? != version
    {
        return Err(fields.mistake("apiVersion", format!("expected {version}")));
    }
    let mut read = fields.read(document, &schema, "")?;
    let annotations = &read["metadata"]["annotations"];
    if let Some(name) = [DRY_RUN, PAUSED]
        .into_iter()
        .find(|name| annotations[*name] == "true" || annotations[*name] == true)
    {
        let why = format!("only the operator obeys the annotation {name}: remove it");
        return Err(fields.mistake("metadata.annotations", why));
    }
    let mut spec = read["spec"].take();
    let arguments = spec["arguments"].as_object().filter(|_| kind == "AmqpQueue");
    for (key, _) in arguments.into_iter().flatten().filter(|(key, _)| !is_queue_argument(key)) {
        let place = fields.place(&format!("spec.arguments.{key}"));
        fields.warnings.push(format!("{place} {UNKNOWN}"));
    }
    if kind == "AmqpPolicy" {
        check_policy_keys(&spec["definition"], "spec.definition", fields)?;
    }
    let of_metadata = read["metadata"]["namespace"].as_str().filter(|name| !name.is_empty());
    resolve_names(&mut spec, of_metadata, has_namespace, fields)?;
    spec["clusterRef"] = json!({"name": "unused"});
    let metadata = json!({"name": read["metadata"]["name"]});
    Ok(json!({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec}))
}

/// Completes short names as the command line does. A `metadata.namespace` with a slash is Geminga's, because Kubernetes allows none.
fn resolve_names(
    spec: &mut Value,
    of_metadata: Option<&str>,
    has_namespace: bool,
    fields: &Fields,
) -> Result<(), String> {
    const METADATA: &str = "metadata.namespace";
    let home = of_metadata.filter(|name| name.contains('/')).map(NamespaceName::parse);
    let home = home.transpose().map_err(|error| fields.mistake(METADATA, error))?;
    let is_placed = fields.has("spec.namespace")
        || spec["topic"].as_str().is_some_and(|name| name.contains('/'));
    let is_in_namespace = has_namespace || fields.has("spec.topic");
    let is_for_kubernetes = fields.has("apiVersion") || fields.has("spec.clusterRef");
    match of_metadata {
        Some(_) if home.is_some() && !is_in_namespace => {
            return Err(
                fields.mistake(METADATA, "this kind is not in a namespace: remove the field")
            );
        }
        Some(name)
            if home.is_none()
                && name != "default"
                && is_in_namespace
                && !is_placed
                && !is_for_kubernetes =>
        {
            let why = format!("write TENANT/NAMESPACE, such as public/{name}, or remove the field");
            return Err(fields.mistake(METADATA, why));
        }
        _ => {}
    }
    let agrees =
        |path: &str, own: &str| match &home {
            Some(home) if home.to_string() != own => Err(fields
                .mistake(path, format!("it names {own}, but {METADATA} is {home}: remove one"))),
            _ => Ok(()),
        };
    if let Some(given) = spec["namespace"].as_str() {
        let full =
            namespace_name(given).map_err(|error| fields.mistake("spec.namespace", error))?;
        agrees("spec.namespace", &full.to_string())?;
        spec["namespace"] = full.to_string().into();
    } else if let Some(home) = home.as_ref().filter(|_| has_namespace) {
        spec["namespace"] = home.to_string().into();
    }
    for name in ["topic", "deadLetterTopic"] {
        let Some(given) = spec[name].as_str().filter(|given| name == "topic" || !given.is_empty())
        else {
            continue;
        };
        let path = format!("spec.{name}");
        let full = match &home {
            Some(home) if !given.contains('/') => topic_name(&format!("{home}/{given}")),
            _ => topic_name(given),
        };
        let full = full.map_err(|error| fields.mistake(&path, error))?;
        if name == "topic" {
            agrees(&path, &full.namespace().to_string())?;
        }
        spec[name] = full.to_string().into();
    }
    Ok(())
}
