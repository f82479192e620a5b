//! Reads a document with RabbitMQ's definitions. Pure.

use serde_json::{Value, json};

use super::{
    fields::Fields,
    kinds::KINDS,
    yaml::{Content, Node},
};
use crate::amqp::{Definitions, Document, UnknownFields, is_policy_key};

const UNCHECKED_SECTIONS: [&str; 5] =
    ["vhosts", "parameters", "users", "permissions", "topic_permissions"];

fn table() -> Value {
    json!({"type": "object", "nullable": true, "x-pairs": true})
}

fn schema() -> Value {
    let (text, flag) = (json!({"type": "string"}), json!({"type": "boolean"}));
    let optional = |kind: &str| json!({"type": kind, "nullable": true});
    let mut verbatim = table();
    verbatim["x-verbatim"] = json!(true);
    let list = |mut properties: Value| {
        properties["vhost"] = optional("string");
        json!({"type": "array", "items": {"type": "object", "properties": properties}})
    };
    let mut sections = json!({
        "global_parameters": {},
        "exchanges": list(json!({
            "name": text, "type": text, "durable": optional("boolean"), "auto_delete": flag, "internal": flag, "arguments": verbatim,
        })),
        "queues": list(json!({
            "name": text, "type": optional("string"), "durable": optional("boolean"), "auto_delete": flag, "arguments": table(),
        })),
        "bindings": list(json!({
            "source": text, "destination": text, "destination_type": {"type": "string", "enum": ["queue", "exchange"]},
            "routing_key": text, "arguments": verbatim,
        })),
        "policies": list(json!({
            "name": text, "pattern": text, "apply-to": optional("string"), "priority": {"type": "integer"}, "definition": table(),
        })),
    });
    for name in UNCHECKED_SECTIONS {
        sections[name] = json!({"type": "array", "items": {}});
    }
    json!({"type": "object", "properties": sections})
}

/// Only an export, which names RabbitMQ's version, may have unknown fields, which are warned of: in other documents they are mistakes.
pub(super) fn read(file: &str, document: &Node) -> Result<Document, String> {
    let is_export = document.get("rabbit_version").is_some();
    let (mut fields, schema) = (Fields::new(file, document, is_export), schema());
    let Content::Object(sections) = &document.content else {
        return Err(fields.mistake("", format!("expected an object of the kind {KINDS}")));
    };
    let is_unknown = |name: &str| !is_export && schema["properties"].get(name).is_none();
    if let Some((name, node)) = sections.iter().find(|(name, _)| is_unknown(name)) {
        return Err(format!(
            "{file}, line {}: {name} is not a field of RabbitMQ's definitions, and the document has no kind ({KINDS})",
            node.line
        ));
    }
    let mut read = fields.read(document, &schema, "")?;
    read_operator_policies(document, &mut read, &mut fields)?;
    let mut warnings = unknown_fields(document, &read).warnings(file);
    warnings.append(&mut fields.warnings);
    let mut places = Vec::new();
    for (section, items) in read.as_object().into_iter().flatten() {
        for (index, item) in items.as_array().into_iter().flatten().enumerate() {
            let path = format!("{section}[{index}]");
            if section == "policies" && !is_export {
                check_policy_keys(&item["definition"], &format!("{path}.definition"), &fields)?;
            } else if item["component"] == "operator_policy" && !is_export {
                let path = format!("{path}.value.definition");
                check_policy_keys(&item["value"]["definition"], &path, &fields)?;
            }
            // Each item is read alone first, because serde's errors have no place.
            let alone: Definitions = serde_json::from_value(json!({section: [item]}))
                .map_err(|error| fields.mistake(&path, error))?;
            places.extend(alone.only_object().map(|object| (object, fields.place(&path))));
        }
    }
    let definitions: Definitions =
        serde_json::from_value(read).map_err(|error| fields.mistake("", error))?;
    definitions.hosts(None, Some("/")).map_err(|why| fields.mistake("", why))?;
    Ok(Document { definitions, place: fields.place(""), places, warnings })
}

/// The server stores a policy with any keys, so a misspelt limit would be no limit.
pub(super) fn check_policy_keys(
    definition: &Value,
    path: &str,
    fields: &Fields,
) -> Result<(), String> {
    let mut keys = definition.as_object().into_iter().flat_map(|table| table.keys());
    let Some(key) = keys.find(|key| !is_policy_key(key)) else { return Ok(()) };
    let why = format!("the key {key} would have no effect: correct or remove it");
    Err(fields.mistake(&format!("{path}.{key}"), why))
}

/// An operator policy is a parameter, so the schema cannot describe it.
fn read_operator_policies(
    document: &Node,
    read: &mut Value,
    fields: &mut Fields,
) -> Result<(), String> {
    for (index, parameter) in
        document.get("parameters").iter().flat_map(|all| all.items()).enumerate()
    {
        if read["parameters"][index]["component"] == "operator_policy"
            && let Some(definition) =
                parameter.get("value").and_then(|value| value.get("definition"))
        {
            let path = format!("parameters[{index}].value.definition");
            read["parameters"][index]["value"]["definition"] =
                fields.read(definition, &table(), &path)?;
        }
    }
    Ok(())
}

/// `read` is the document with the names of its fields as RabbitMQ spells them.
fn unknown_fields(document: &Node, read: &Value) -> UnknownFields {
    let mut unknown = UnknownFields::default();
    for (section, objects) in read.as_object().into_iter().flatten() {
        let list = document.get(section).unwrap_or(document);
        unknown.check_section(section, || list.line);
        for (index, object) in objects.as_array().into_iter().flatten().enumerate() {
            let node = list.items().get(index).unwrap_or(list);
            unknown.check_object((section, index), object, |names| {
                names.iter().fold(node, |parent, name| parent.get(name).unwrap_or(parent)).line
            });
        }
    }
    unknown
}
