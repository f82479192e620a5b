//! Parses and checks the documents of a file. Pure.

use geminga_operator::{
    crd::{
        AmqpBinding, AmqpExchange, AmqpPolicy, AmqpQueue, DRY_RUN, PAUSED, Subscription, Tenant,
        Topic, TopicNamespace,
    },
    server_amqp::AmqpResource,
    server_resource::{Described, ServerResource, Wish},
};
use geminga_runtime::reread::text_of;
use kube::CustomResourceExt;
use serde_json::{Value, json};

use super::Declarations;
use crate::amqp::Definitions;

pub(super) const BYTES_MAX: usize = 4 << 20;
const KINDS: &str = "Tenant, TopicNamespace, Topic, Subscription, AmqpExchange, AmqpQueue, AmqpBinding or AmqpPolicy";

impl Declarations {
    pub(super) fn add_file(&mut self, bytes: &[u8]) -> Result<(), String> {
        if bytes.len() > BYTES_MAX {
            return Err(format!("it has more than {} MiB: split it", BYTES_MAX >> 20));
        }
        let text = text_of(bytes);
        if text.contains('\0')
            || (text.contains(char::REPLACEMENT_CHARACTER) && str::from_utf8(bytes).is_err())
        {
            return Err("its encoding is unknown: save it as UTF-8".to_owned());
        }
        let mut documents: Vec<Value> =
            serde_saphyr::from_multiple(&text).map_err(|error| error.to_string())?;
        documents.retain(|document| !document.is_null());
        if documents.is_empty() {
            return Err("it declares nothing".to_owned());
        }
        for (index, document) in documents.into_iter().enumerate() {
            self.add(document).map_err(|why| format!("document {}: {why}", index + 1))?;
        }
        self.resources.sort_by_key(|wish| match wish.resource {
            ServerResource::Tenant { .. } => 0,
            ServerResource::Namespace { .. } => 1,
            ServerResource::Topic { .. } => 2,
            ServerResource::Subscription { .. } => 3,
            ServerResource::Amqp(AmqpResource::Binding(_)) => 5,
            ServerResource::Amqp(_) => 4,
        });
        Ok(())
    }

    fn add(&mut self, document: Value) -> Result<(), String> {
        let wish = match document["kind"].as_str() {
            Some("Tenant") => parse::<Tenant>(document)?,
            Some("TopicNamespace") => parse::<TopicNamespace>(document)?,
            Some("Topic") => parse::<Topic>(document)?,
            Some("Subscription") => parse::<Subscription>(document)?,
            Some("AmqpPolicy") => parse::<AmqpPolicy>(document)?,
            Some("AmqpExchange") => parse::<AmqpExchange>(document)?,
            Some("AmqpQueue") => parse::<AmqpQueue>(document)?,
            Some("AmqpBinding") => parse::<AmqpBinding>(document)?,
            Some(kind) => return Err(format!("its kind is {kind}: expected {KINDS}")),
            None => return definitions(document).map(|found| self.definitions.push(found)),
        };
        if !self.names.insert(wish.resource.to_string()) {
            return Err(format!("{} is declared twice: remove one", wish.resource));
        }
        self.resources.push(wish);
        Ok(())
    }
}

/// Only an export, which names RabbitMQ's version, may have unknown fields: in other documents they are mistakes.
fn definitions(document: Value) -> Result<Definitions, String> {
    let fields =
        document.as_object().ok_or_else(|| format!("expected an object of the kind {KINDS}"))?;
    for (section, items) in fields.iter().filter(|_| !fields.contains_key("rabbit_version")) {
        let known = match section.as_str() {
            "exchanges" => "vhost, name, type, durable, auto_delete, internal, arguments",
            "queues" => "vhost, name, type, durable, auto_delete, arguments",
            "bindings" => "vhost, source, destination, destination_type, routing_key, arguments",
            "policies" => "vhost, name, pattern, apply-to, priority, definition",
            "vhosts" | "parameters" | "global_parameters" | "users" | "permissions"
            | "topic_permissions" => continue,
            _ => {
                return Err(format!(
                    "it has no kind ({KINDS}), and {section} is not a field of RabbitMQ's definitions"
                ));
            }
        };
        let objects = items.as_array().into_iter().flatten().filter_map(Value::as_object);
        for (name, _) in objects.flatten() {
            if !known.split(", ").any(|field| field == name.as_str()) {
                return Err(format!("{section}: {name} is unknown: the fields there are {known}"));
            }
        }
    }
    serde_json::from_value(document).map_err(|error| error.to_string())
}

/// `apiVersion` and `spec.clusterRef` may be left out, because only Kubernetes needs them.
fn parse<K: Described + CustomResourceExt>(mut document: Value) -> Result<Wish, String> {
    let version = <K as kube::Resource>::api_version(&());
    if document.get("apiVersion").is_some_and(|given| given.as_str() != Some(&*version)) {
        return Err(format!("apiVersion: expected {version}"));
    }
    if !document["metadata"]["name"].is_string() {
        return Err("metadata.name: expected a string; quote a name such as \"007\"".to_owned());
    }
    let annotations = &document["metadata"]["annotations"];
    if let Some(name) = [DRY_RUN, PAUSED].into_iter().find(|name| annotations[*name] == "true") {
        return Err(format!("only the operator obeys the annotation {name}: remove it"));
    }
    let mut schema = json!(K::crd())["spec"]["versions"][0]["schema"]["openAPIV3Schema"].take();
    for name in ["apiVersion", "kind", "metadata", "status"] {
        schema["properties"][name] = json!({});
    }
    check(&document, &schema, "")?;
    document["apiVersion"] = json!(version);
    document["spec"]["clusterRef"] = json!({"name": "unused"});
    let object: K = serde_json::from_value(document).map_err(|error| error.to_string())?;
    object.wish().map_err(|error| error.to_string())
}

/// Checks field names, types and ranges, for which the operator relies on Kubernetes. The server checks the rest.
fn check(value: &Value, schema: &Value, path: &str) -> Result<(), String> {
    let expected = |what: &str| Err(format!("{path}: expected {what}"));
    match (schema["type"].as_str(), value) {
        (None, _)
        | (_, Value::Null)
        | (Some("string"), Value::String(_))
        | (Some("boolean"), Value::Bool(_)) => Ok(()),
        (Some("object"), Value::Object(_)) if schema["properties"].is_null() => Ok(()),
        (Some("object"), Value::Object(fields)) => fields.iter().try_for_each(|(name, value)| {
            let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
            let Some(field) = schema["properties"].get(name) else {
                let known = schema["properties"].as_object().into_iter().flatten();
                let known = Vec::from_iter(known.map(|(name, _)| name.as_str())).join(", ");
                return Err(format!("{path} is unknown: the fields there are {known}"));
            };
            check(value, field, &path)
        }),
        (Some("integer"), Value::Number(number)) if number.is_i64() => {
            match (number.as_f64(), schema["minimum"].as_f64(), schema["maximum"].as_f64()) {
                (Some(given), Some(min), _) if given < min => expected(&format!("at least {min}")),
                (Some(given), _, Some(max)) if given > max => expected(&format!("at most {max}")),
                _ => Ok(()),
            }
        }
        (Some(kind), _) => expected(&format!("the type {kind}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_is_refused_with_its_place() {
        let topic = |rest: &str| format!("kind: Topic\nmetadata: {{name: a}}\n{rest}\n");
        for (file, says) in [
            (topic("spec: {partitions: 3}"), "spec.partitions is unknown"),
            (topic("segments: 3"), "segments is unknown"),
            (topic("spec: {segments: -3}"), "spec.segments: expected at least 1"),
            (
                topic("spec: {policies: {retentionMs: 7d}}"),
                "retentionMs: expected the type integer",
            ),
            (topic("spec: [a]"), "spec: expected the type object"),
            (topic("apiVersion: kafka.strimzi.io/v1"), "expected geminga.io/v1alpha1"),
            (topic("---") + &topic(""), "document 2: topic public/default/a is declared twice"),
            ("kind: Topic\nmetadata: {name: 7}".to_owned(), "metadata.name"),
            (topic("spec: {kafkaConfig: {cleanup.policy: [a]}}"), "policy must be a string"),
            ("kind: Grant".to_owned(), "its kind is Grant"),
            ("queues: [{name: a}]\ntopics: [b]".to_owned(), "topics is not a field"),
            ("queues: [{name: a, args: {}}]".to_owned(), "queues: args is unknown"),
            ("- a".to_owned(), "expected an object"),
            ("# empty".to_owned(), "it declares nothing"),
        ] {
            let why = Declarations::default().add_file(file.as_bytes()).unwrap_err();
            assert!(why.contains(says), "{file}: {why}");
        }
    }
}
