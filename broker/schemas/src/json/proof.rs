//! Proves keyword by keyword that a reader accepts all that a writer does, where `jsonschema` leaves that undecided, as it does for
//! many changes behind a `$ref`. Each rule is sufficient and none is necessary, so `false` only means "not proven".
//!
//! A schema is the conjunction of its keywords: each of the reader's must be proven, and any of the writer's may be ignored.

use std::{
    collections::{BTreeMap, BTreeSet},
    ptr,
};

use jsonschema::{
    Draft,
    canonical::{self, Containment},
};
use serde_json::Value;

use super::{
    PATTERN_BYTES_MAX,
    bundle::{Bundle, has_subschemas, refers, subschemas, target},
    lenient::{allows_everything, required},
    patterns,
};

/// A step is a pair of subschemas, a value in one, or a byte that `jsonschema` is asked about.
const STEPS_MAX: usize = 4_000_000;
const STEPS_PER_PAIR: usize = 20;
const STEPS_PER_QUESTION: usize = 200;
const DEPTH_MAX: usize = 5000;

static ANYTHING: Value = Value::Bool(true);

/// The addresses of the reader's subschema and the writer's.
type Pair = (*const Value, *const Value);

pub(super) struct Proof<'a> {
    reader: &'a Bundle,
    writer: &'a Bundle,
    /// A pair that is being compared counts as proven. It can only recur for a part of the value, since `shape.rs` has refused
    /// other cycles, and values are finite.
    verdicts: BTreeMap<Pair, bool>,
    /// The pairs that count as proven, in the order in which they began. If one fails, the later ones may have relied on it.
    assumed: Vec<Pair>,
    depth: usize,
    steps: usize,
}

impl<'a> Proof<'a> {
    pub(super) fn new(reader: &'a Bundle, writer: &'a Bundle) -> Self {
        Self { reader, writer, verdicts: BTreeMap::new(), assumed: Vec::new(), depth: 0, steps: 0 }
    }

    pub(super) fn covers(&mut self, reader: &'a Value, writer: &'a Value) -> bool {
        // Drafts differ in the meaning of `integer` and `format`.
        if self.reader.draft != self.writer.draft || self.depth == DEPTH_MAX || !self.spend(1) {
            return false;
        }
        let (reader, writer) = (self.reader.follow(reader), self.writer.follow(writer));
        if allows_everything(reader) || allows_nothing(writer) {
            return true;
        }
        let pair = (ptr::from_ref(reader), ptr::from_ref(writer));
        if let Some(verdict) = self.verdicts.get(&pair) {
            return *verdict;
        }
        let assumed_before = self.assumed.len();
        self.assumed.push(pair);
        self.verdicts.insert(pair, true);
        self.depth += 1;
        let is_proven = self.spend(STEPS_PER_PAIR)
            && (self.by_readers_keywords(reader, writer)
                || self.by_writers_parts(reader, writer)
                || self.as_wholes(reader, writer));
        self.depth -= 1;
        if !is_proven {
            for pair in self.assumed.drain(assumed_before..) {
                self.verdicts.remove(&pair);
            }
            self.verdicts.insert(pair, false);
        }
        is_proven
    }

    fn by_readers_keywords(&mut self, reader: &'a Value, writer: &'a Value) -> bool {
        let Some(keywords) = reader.as_object() else { return false };
        let (read, written) = (own_keywords(reader), own_keywords(writer));
        self.spend(size(&read) + size(&written))
            && (allows_everything(&read) || read == written || self.ask(&read, &written))
            && (!may_be(writer, "object") || self.properties(reader, writer))
            && (!may_be(writer, "array") || self.items(reader, writer))
            && keywords.keys().all(|keyword| self.keyword(keyword, reader, writer))
    }

    fn keyword(&mut self, keyword: &str, reader: &'a Value, writer: &'a Value) -> bool {
        let (value, definitions) = (&reader[keyword], &self.reader.definitions);
        match keyword {
            "$ref" => target(reader).is_some_and(|to| self.covers(&definitions[to], writer)),
            "allOf" => list(value).iter().all(|part| self.covers(part, writer)),
            "anyOf" | "oneOf" => {
                self.is_same(value, &writer[keyword])
                    || self.chooses(keyword, list(value), writer)
                    || choices(writer).any(|written| {
                        written.iter().all(|one| self.chooses(keyword, list(value), one))
                    })
            }
            "propertyNames" => self.covers(value, child(writer, keyword)),
            "if" => {
                self.is_same(value, &writer[keyword])
                    && self.covers(child(reader, "then"), child(writer, "then"))
                    && self.covers(child(reader, "else"), child(writer, "else"))
            }
            "contains" => ["contains", "minContains", "maxContains"]
                .into_iter()
                .all(|keyword| self.is_same(&reader[keyword], &writer[keyword])),
            "not" | "dependencies" | "dependentSchemas" => self.is_same(value, &writer[keyword]),
            // These are proven together with others.
            "properties" | "patternProperties" | "additionalProperties" => true,
            "items" | "prefixItems" | "additionalItems" | "then" | "else" => true,
            // The meaning of `unevaluated...` depends on all other keywords.
            _ => !has_subschemas(keyword) || self.is_same(reader, writer),
        }
    }

    fn properties(&mut self, reader: &'a Value, writer: &'a Value) -> bool {
        let others = child(reader, "additionalProperties");
        named(reader, "properties").all(|(name, read)| self.covers(read, property(writer, name)))
            && named(reader, "patternProperties").all(|(pattern, read)| {
                self.covers(read, child(&writer["patternProperties"], pattern))
            })
            && ["properties", "patternProperties"].into_iter().all(|keyword| {
                named(writer, keyword).all(|(name, written)| match reader[keyword].get(name) {
                    Some(_) => self.spend(1),
                    None => self.covers(others, written),
                })
            })
            && self.covers(others, child(writer, "additionalProperties"))
    }

    fn items(&mut self, reader: &'a Value, writer: &'a Value) -> bool {
        let draft = self.reader.draft;
        let [(read, read_rest), (written, written_rest)] =
            [reader, writer].map(|schema| match (draft, &schema["items"]) {
                (Draft::Draft202012, _) => (list(&schema["prefixItems"]), child(schema, "items")),
                (_, Value::Array(first)) => (&first[..], child(schema, "additionalItems")),
                _ => (&[][..], child(schema, "items")),
            });
        (0..=read.len().max(written.len())).all(|at| {
            self.covers(read.get(at).unwrap_or(read_rest), written.get(at).unwrap_or(written_rest))
        })
    }

    /// Whether a branch of the reader accepts all of the writer's values, and in a `oneOf` no other branch accepts any.
    fn chooses(&mut self, keyword: &str, branches: &'a [Value], writer: &'a Value) -> bool {
        let Some(chosen) = branches.iter().find(|one| self.covers(one, writer)) else {
            return false;
        };
        keyword == "anyOf"
            || branches.iter().all(|one| ptr::eq(one, chosen) || self.are_disjoint(one, writer))
    }

    /// Tells two schemas apart as a whole, or by a property that one of them requires.
    fn are_disjoint(&mut self, reader: &'a Value, writer: &'a Value) -> bool {
        let (reader, writer) = (self.reader.follow(reader), self.writer.follow(writer));
        self.differ_in_kind(reader, writer)
            || (reader["type"] == "object" || writer["type"] == "object")
                && required(reader)
                    .chain(required(writer))
                    .any(|name| self.differ_in_kind(property(reader, name), property(writer, name)))
    }

    /// Whether two schemas have no type in common, or list different strings.
    fn differ_in_kind(&mut self, reader: &'a Value, writer: &'a Value) -> bool {
        let (reader, writer) = (self.reader.follow(reader), self.writer.follow(writer));
        let kinds = ["null", "boolean", "number", "string", "array", "object"];
        self.spend(STEPS_PER_PAIR + size(&reader["enum"]) + size(&writer["enum"]))
            && (!kinds.into_iter().any(|kind| may_be(reader, kind) && may_be(writer, kind))
                || strings(reader).zip(strings(writer)).is_some_and(|(a, b)| a.is_disjoint(&b)))
    }

    fn by_writers_parts(&mut self, reader: &'a Value, writer: &'a Value) -> bool {
        let definitions = &self.writer.definitions;
        let referred = target(writer).map(|number| &definitions[number]);
        list(&writer["allOf"]).iter().chain(referred).any(|part| self.covers(reader, part))
            || choices(writer).any(|branches| branches.iter().all(|one| self.covers(reader, one)))
    }

    /// `jsonschema` knows more rules, for parts that need no definitions.
    fn as_wholes(&mut self, reader: &Value, writer: &Value) -> bool {
        let is_composite = |schema| !subschemas(schema).is_empty();
        self.spend(size(reader) + size(writer))
            && (is_composite(reader) || is_composite(writer))
            && !refers(reader)
            && !refers(writer)
            && self.ask(reader, writer)
    }

    fn ask(&mut self, reader: &Value, writer: &Value) -> bool {
        let draft = self.reader.draft;
        let canonical = |schema| {
            let options = canonical::options().offline().with_draft(draft);
            options.with_pattern_options(patterns(PATTERN_BYTES_MAX)).canonicalize(schema).ok()
        };
        self.spend(STEPS_PER_QUESTION)
            && self.spend(reader.to_string().len() + writer.to_string().len())
            && canonical(reader).zip(canonical(writer)).is_some_and(|(read, written)| {
                matches!(read.covers(&written), Ok(Containment::Yes))
            })
    }

    /// Whether two values are equal, and so are all definitions that they lead to.
    fn is_same(&mut self, reader: &'a Value, writer: &'a Value) -> bool {
        let (read, written) = (&self.reader.definitions, &self.writer.definitions);
        let (mut pending, mut seen) = (vec![(reader, writer)], BTreeSet::new());
        while let Some((reader, writer)) = pending.pop() {
            if !self.spend(size(reader)) || reader != writer {
                return false;
            }
            for number in values(reader).filter_map(target).filter(|number| seen.insert(*number)) {
                let Some(definitions) = read.get(number).zip(written.get(number)) else {
                    return false;
                };
                pending.push(definitions);
            }
        }
        true
    }

    fn spend(&mut self, steps: usize) -> bool {
        self.steps += steps;
        self.steps <= STEPS_MAX
    }
}

/// The schema without its subschemas.
fn own_keywords(schema: &Value) -> Value {
    let keywords = schema.as_object().into_iter().flatten();
    let own = keywords.filter(|(keyword, _)| *keyword != "$ref" && !has_subschemas(keyword));
    own.map(|(keyword, value)| (keyword.clone(), value.clone())).collect()
}

fn allows_nothing(schema: &Value) -> bool {
    *schema == false || schema.get("not").is_some_and(allows_everything)
}

/// An integer counts as a `number`.
fn may_be(schema: &Value, kind: &str) -> bool {
    let is_kind = |name: &Value| name == kind || (name == "integer" && kind == "number");
    !allows_nothing(schema)
        && schema.get("type").is_none_or(|names| is_kind(names) || list(names).iter().any(is_kind))
}

/// The values that a schema lists, if all are strings.
fn strings(schema: &Value) -> Option<BTreeSet<&str>> {
    match schema.get("const") {
        Some(value) => Some(BTreeSet::from([value.as_str()?])),
        None => schema["enum"].as_array()?.iter().map(Value::as_str).collect(),
    }
}

/// A subschema that the value of a property must match.
fn property<'a>(schema: &'a Value, name: &str) -> &'a Value {
    match schema["properties"].get(name) {
        Some(declared) => declared,
        None if schema.get("patternProperties").is_some() => &ANYTHING,
        None => child(schema, "additionalProperties"),
    }
}

fn child<'a>(schema: &'a Value, key: &str) -> &'a Value {
    schema.get(key).unwrap_or(&ANYTHING)
}

fn named<'a>(schema: &'a Value, keyword: &'a str) -> impl Iterator<Item = (&'a String, &'a Value)> {
    schema[keyword].as_object().into_iter().flatten()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The branches of a schema's `anyOf`, and those of its `oneOf`.
fn choices(schema: &Value) -> impl Iterator<Item = &Vec<Value>> {
    ["anyOf", "oneOf"].into_iter().filter_map(|keyword| schema[keyword].as_array())
}

/// A value and all values in it.
fn values(value: &Value) -> impl Iterator<Item = &Value> {
    let mut pending = vec![value];
    std::iter::from_fn(move || {
        let value = pending.pop()?;
        pending.extend(list(value));
        pending.extend(value.as_object().into_iter().flat_map(|object| object.values()));
        Some(value)
    })
}

fn size(value: &Value) -> usize {
    values(value).map(|one| 1 + one.as_str().map_or(0, |text| text.len() / 64)).sum()
}
