//! A JSON Schema and all that it refers to as one document of one draft. Each `$ref` in it is the number of a definition, and it has only
//! keywords that restrict values. So its depth can be measured, and two versions can be compared even if they mean different
//! schemas by one URI.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use jsonschema::{Draft, Registry, Uri, uri};
use serde_json::{Map, Value};

use crate::{
    Reference,
    bounds::{Budget, NAME_BYTES_MAX, REFERENCED_BYTES_MAX, REFERENCES_MAX, check_name_length},
};

/// The URI of a schema that gives itself none.
const ROOT: &str = "json-schema:///";
const REFS: [&str; 3] = ["$ref", "$dynamicRef", "$recursiveRef"];
/// Keywords that name, hold or describe schemas, and restrict nothing.
const DROPPED: [&str; 9] = [
    "$schema",
    "$id",
    "id",
    "$anchor",
    "$dynamicAnchor",
    "$recursiveAnchor",
    "$defs",
    "definitions",
    "contentSchema",
];
const SUBSCHEMAS_MAX: usize = 20_000;
const URIS_MAX: usize = 50_000;
const KEYWORD_BYTES_MAX: usize = 4 << 20;

#[derive(PartialEq)]
pub(super) struct Bundle {
    pub(super) draft: Draft,
    pub(super) root: Value,
    pub(super) definitions: Vec<Value>,
}

impl Bundle {
    pub(super) fn new(schema: Value, references: &[Reference]) -> Result<Self, String> {
        let documents = documents(schema, references)?;
        let resources = documents
            .iter()
            .map(|one| (one.uri.as_str(), one.draft.create_resource_ref(&one.schema)));
        // This registry has no retriever, so an unknown URI is an error.
        let registry = Registry::new().extend(resources).and_then(|builder| builder.prepare());
        let registry = registry.map_err(unresolved)?;
        let mut bundler = Bundler {
            registry: &registry,
            draft: documents.iter().map(|one| one.draft).max().unwrap_or(Draft::Draft7),
            numbers: BTreeMap::new(),
            pending: VecDeque::new(),
            subschemas: Budget::new(SUBSCHEMAS_MAX, "it has more than 20,000 subschemas"),
            bytes: Budget::new(KEYWORD_BYTES_MAX, "with its references it exceeds 4 MiB"),
        };
        let root = bundler.resolve("#", &documents[0].uri)?;
        let root = bundler.copy(root.schema, &root.base, root.draft)?;
        let mut definitions = Vec::new();
        while let Some(next) = bundler.pending.pop_front() {
            definitions.push(bundler.copy(next.schema, &next.base, next.draft)?);
        }
        Ok(Self { draft: bundler.draft, root, definitions })
    }

    pub(super) fn document(&self) -> Value {
        let mut document = self.root.clone();
        if !self.definitions.is_empty() {
            let numbered = self.definitions.iter().enumerate();
            document[container(self.draft)] =
                numbered.map(|(number, schema)| (number.to_string(), schema.clone())).collect();
        }
        document
    }

    /// The definition behind a subschema that is only a `$ref`. `shape.rs` has refused cycles of those.
    pub(super) fn follow<'a>(&'a self, mut schema: &'a Value) -> &'a Value {
        while let Some(number) = alias(schema) {
            schema = &self.definitions[number];
        }
        schema
    }
}

fn container(draft: Draft) -> &'static str {
    if draft <= Draft::Draft7 { "definitions" } else { "$defs" }
}

/// The number of the definition that a bundle's subschema refers to.
pub(super) fn target(schema: &Value) -> Option<usize> {
    schema.get("$ref")?.as_str()?.rsplit('/').next()?.parse().ok()
}

/// The `target` of a subschema that has no other keyword.
pub(super) fn alias(schema: &Value) -> Option<usize> {
    target(schema).filter(|_| schema.as_object().is_some_and(|object| object.len() == 1))
}

pub(super) fn refers(schema: &Value) -> bool {
    target(schema).is_some() || subschemas(schema).into_iter().any(|(_, inner)| refers(inner))
}

/// Whether a keyword's subschemas apply to the value itself, and not to a part of it.
pub(super) fn applies_in_place(keyword: &str) -> bool {
    matches!(
        keyword,
        "allOf"
            | "anyOf"
            | "oneOf"
            | "not"
            | "if"
            | "then"
            | "else"
            | "dependencies"
            | "dependentSchemas"
    )
}

fn has_named_subschemas(keyword: &str) -> bool {
    matches!(keyword, "properties" | "patternProperties" | "dependencies" | "dependentSchemas")
}

pub(super) fn has_subschemas(keyword: &str) -> bool {
    applies_in_place(keyword)
        || has_named_subschemas(keyword)
        || matches!(keyword, "items" | "prefixItems" | "additionalItems" | "unevaluatedItems")
        || matches!(keyword, "additionalProperties" | "unevaluatedProperties")
        || matches!(keyword, "contains" | "propertyNames")
}

/// The subschemas directly in a schema, each with its keyword.
pub(super) fn subschemas(schema: &Value) -> Vec<(&str, &Value)> {
    let mut found = Vec::new();
    for (keyword, value) in schema.as_object().into_iter().flatten() {
        let keyword = keyword.as_str();
        match value {
            _ if !has_subschemas(keyword) => {}
            Value::Array(list) => found.extend(list.iter().map(|one| (keyword, one))),
            Value::Object(named) if has_named_subschemas(keyword) => {
                found.extend(named.values().map(|one| (keyword, one)));
            }
            _ => found.push((keyword, value)),
        }
    }
    found
}

/// A keyword's value with each subschema in it replaced.
pub(super) fn map_subschemas<'a>(
    keyword: &str,
    value: &'a Value,
    mut replace: impl FnMut(&'a Value) -> Result<Value, String>,
) -> Result<Value, String> {
    match value {
        _ if !has_subschemas(keyword) => Ok(value.clone()),
        Value::Array(list) => list.iter().map(replace).collect(),
        Value::Object(named) if has_named_subschemas(keyword) => {
            named.iter().map(|(name, one)| replace(one).map(|one| (name.clone(), one))).collect()
        }
        _ => replace(value),
    }
}

fn unresolved(error: jsonschema::ReferencingError) -> String {
    format!("{error}; a `$ref` must name a part of the schema or one of its references")
}

struct Document {
    uri: Uri<String>,
    draft: Draft,
    schema: Value,
}

/// The schema and those that it refers to. A reference's name is relative to the schema that has it. Of two with one URI, the
/// nearer counts.
fn documents(schema: Value, references: &[Reference]) -> Result<Vec<Document>, String> {
    let root = uri::from_str(ROOT).map_err(unresolved)?;
    let mut pending = VecDeque::from([(root, Draft::Draft7, schema, references)]);
    let (mut documents, mut seen) = (Vec::new(), BTreeSet::from([ROOT.to_owned()]));
    let mut names =
        Names { anchors: BTreeSet::new(), uris: Budget::new(URIS_MAX, "it has too many URIs") };
    let mut bytes = Budget::new(REFERENCED_BYTES_MAX, "its references exceed 4 MiB");
    while let Some((uri, inherited, mut schema, references)) = pending.pop_front() {
        if !schema.is_object() && !schema.is_boolean() {
            return Err("it must be an object, true or false".to_owned());
        }
        names.check(&schema, 0)?;
        let draft = Some(inherited.detect(&schema)).filter(|draft| *draft != Draft::Unknown);
        if let (None, Some(object)) = (draft, schema.as_object_mut()) {
            object.remove("$schema");
        }
        let draft = draft.unwrap_or(inherited);
        let base = base_of(&schema, &uri, draft)?;
        for reference in references {
            let name = reference.name.split('#').next().unwrap_or_default();
            let uri = uri::resolve_against(&base.borrow(), name).map_err(unresolved)?;
            check_name_length(uri.as_str())?;
            if seen.insert(uri.as_str().to_owned()) {
                let text = reference.schema.text();
                bytes.spend(text.len().max(REFERENCED_BYTES_MAX / REFERENCES_MAX / 2))?;
                let schema: Value =
                    serde_json::from_str(text).map_err(|error| error.to_string())?;
                pending.push_back((uri, draft, schema, &reference.schema.references[..]));
            }
        }
        documents.push(Document { uri, draft, schema });
    }
    Ok(documents)
}

/// The URI that a schema's relative URIs are resolved against.
fn base_of(schema: &Value, around: &Uri<String>, draft: Draft) -> Result<Uri<String>, String> {
    match draft.create_resource_ref(schema).id() {
        Some(id) => uri::resolve_against(&around.borrow(), id).map_err(unresolved),
        None => Ok(around.clone()),
    }
}

/// Limits the URIs in documents before the registry resolves and keeps each of them.
struct Names {
    anchors: BTreeSet<String>,
    uris: Budget,
}

impl Names {
    /// `around` is the length of the ids around the value, which a relative URI in it may grow by.
    fn check(&mut self, value: &Value, around: usize) -> Result<(), String> {
        let children: Vec<&Value> = match value {
            Value::Array(list) => list.iter().collect(),
            Value::Object(object) => object.values().collect(),
            _ => return Ok(()),
        };
        let text = |keyword: &str| value.get(keyword).and_then(Value::as_str);
        let around =
            around + ["$id", "id"].into_iter().filter_map(text).map(str::len).sum::<usize>();
        if around > NAME_BYTES_MAX {
            return Err(format!("an `$id` is longer than {NAME_BYTES_MAX} bytes"));
        }
        self.uris
            .spend(["$id", "id", "$anchor"].into_iter().chain(REFS).filter_map(text).count())?;
        // With one anchor of a name, a dynamic reference is a plain one.
        let recursive = (value["$recursiveAnchor"] == true).then_some("#");
        if let Some(anchor) = text("$dynamicAnchor").or(recursive)
            && !self.anchors.insert(anchor.to_owned())
        {
            return Err(format!("two schemas have the dynamic anchor `{anchor}`; use `$ref`"));
        }
        children.into_iter().try_for_each(|child| self.check(child, around))
    }
}

struct Located<'a> {
    schema: &'a Value,
    base: Uri<String>,
    draft: Draft,
}

struct Bundler<'a> {
    registry: &'a Registry<'a>,
    /// The newest draft among the documents.
    draft: Draft,
    /// The number of each schema that is referred to, by its address.
    numbers: BTreeMap<*const Value, usize>,
    pending: VecDeque<Located<'a>>,
    subschemas: Budget,
    bytes: Budget,
}

impl<'a> Bundler<'a> {
    fn resolve(&self, reference: &str, base: &Uri<String>) -> Result<Located<'a>, String> {
        let registry: &'a Registry<'a> = self.registry;
        let found = registry.resolver(base.clone()).lookup(reference).map_err(unresolved)?;
        let (schema, resolver, draft) = found.into_inner();
        Ok(Located { schema, base: (*resolver.base_uri()).clone(), draft })
    }

    fn copy(
        &mut self,
        schema: &'a Value,
        base: &Uri<String>,
        draft: Draft,
    ) -> Result<Value, String> {
        self.subschemas.spend(1)?;
        let Value::Object(object) = schema else {
            self.bytes.spend(schema.to_string().len())?;
            return Ok(schema.clone());
        };
        // Up to draft 7, the keywords beside `$ref` mean nothing.
        let is_only_ref = draft <= Draft::Draft7 && object.contains_key("$ref");
        let mut copy = Map::new();
        for (keyword, value) in object {
            let name = keyword.as_str();
            if !draft.is_known_keyword(name) || DROPPED.contains(&name) {
                continue;
            }
            if REFS.contains(&name) {
                if copy.insert("$ref".into(), self.refer(value, base)?).is_some() {
                    return Err("an object has two references; put them into `allOf`".to_owned());
                }
            } else if !is_only_ref {
                self.bytes.spend(match value.as_object().filter(|_| has_subschemas(name)) {
                    Some(named) => named.keys().map(String::len).sum(),
                    None if has_subschemas(name) => 0,
                    None => value.to_string().len(),
                })?;
                let value = map_subschemas(name, value, |inner| {
                    self.copy(inner, &base_of(inner, base, draft)?, draft)
                })?;
                copy.insert(keyword.clone(), value);
            }
        }
        upgrade(&mut copy, draft, self.draft);
        Ok(copy.into())
    }

    fn refer(&mut self, reference: &Value, base: &Uri<String>) -> Result<Value, String> {
        let found = self.resolve(reference.as_str().ok_or("a `$ref` is not a string")?, base)?;
        let next = self.numbers.len();
        let number = *self.numbers.entry(std::ptr::from_ref(found.schema)).or_insert(next);
        if number == next {
            self.pending.push_back(found);
        }
        Ok(format!("#/{}/{number}", container(self.draft)).into())
    }
}

/// Rewrites the keywords that a later draft spells differently.
fn upgrade(schema: &mut Map<String, Value>, from: Draft, to: Draft) {
    fn rename(schema: &mut Map<String, Value>, old: &str, new: &str) {
        if let Some(value) = schema.remove(old) {
            schema.insert(new.to_owned(), value);
        }
    }
    if from == Draft::Draft4 && to > from {
        for (bound, exclusive) in [("minimum", "exclusiveMinimum"), ("maximum", "exclusiveMaximum")]
        {
            if schema.remove(exclusive) == Some(Value::Bool(true)) {
                rename(schema, bound, exclusive);
            }
        }
    }
    if to == Draft::Draft202012 && to > from && schema.get("items").is_some_and(Value::is_array) {
        rename(schema, "items", "prefixItems");
        rename(schema, "additionalItems", "items");
    }
}
