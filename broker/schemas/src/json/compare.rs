//! A reader is compatible if its JSON Schema accepts every value that the writer's does. `jsonschema` decides that, or else `proof.rs`;
//! the rest of this file only finds the place of a difference, for the refusal.

use std::collections::BTreeSet;

use jsonschema::canonical::{self, Containment, PreparedDocument};
use serde_json::Value;

use super::{
    PATTERN_BYTES_MAX,
    bundle::{Bundle, alias, applies_in_place, refers, subschemas},
    lenient::{allows_everything, is_open},
    patterns, place,
    proof::Proof,
};
use crate::bounds::{add_reasons, clip};

/// The parts that are compared to explain one refusal.
const PARTS_MAX: usize = 40;

pub(super) fn compare(
    reader: &Bundle,
    writer: &Bundle,
    suggests_lenient: bool,
) -> Result<Vec<String>, String> {
    if reader == writer {
        return Ok(Vec::new());
    }
    let (read, written) = (reader.document(), writer.document());
    let mut comparison = Comparison {
        reader: Side::new(reader, &read)?,
        writer: Side::new(writer, &written)?,
        proof: Proof::new(reader, writer),
        suggests_lenient,
        seen: BTreeSet::new(),
        reasons: Vec::new(),
    };
    let whole = |schema| Part { schema, pointer: String::new() };
    comparison.parts(whole(&reader.root), whole(&writer.root), "");
    Ok(comparison.reasons)
}

struct Side<'a> {
    bundle: &'a Bundle,
    prepared: PreparedDocument<'a>,
}

struct Part<'a> {
    schema: &'a Value,
    /// Its place in the bundle's document.
    pointer: String,
}

impl<'a> Side<'a> {
    fn new(bundle: &'a Bundle, document: &'a Value) -> Result<Self, String> {
        // Both sides need the same limit. Each has been compiled within its own.
        let options = canonical::options().offline().with_draft(bundle.draft);
        let prepared = options.with_pattern_options(patterns(PATTERN_BYTES_MAX)).prepare(document);
        Ok(Self { bundle, prepared: prepared.map_err(|error| error.to_string())? })
    }

    /// The definition behind a part that is only a `$ref`. `shape.rs` has refused cycles of those.
    fn follow(&self, mut part: Part<'a>) -> Part<'a> {
        let bundle = self.bundle;
        while let Some(number) = alias(part.schema) {
            let pointer = part.schema["$ref"].as_str().unwrap_or_default().replace('#', "");
            part = Part { schema: &bundle.definitions[number], pointer };
        }
        part
    }
}

impl<'a> Part<'a> {
    fn child(&self, key: &str) -> Option<Part<'a>> {
        let schema: &'a Value = self.schema;
        let pointer = format!("{}/{}", self.pointer, key.replace('~', "~0").replace('/', "~1"));
        Some(Part { schema: schema.get(key)?, pointer })
    }

    fn property(&self, name: &str) -> Option<Part<'a>> {
        self.child("properties")?.child(name)
    }

    /// Whether its `properties` and `required` are all that it says about properties of a given name.
    fn is_plain(&self) -> bool {
        let has = |keyword: &str| self.schema.get(keyword).is_some();
        !has("$ref")
            && !has("patternProperties")
            && !subschemas(self.schema).iter().any(|(keyword, _)| applies_in_place(keyword))
    }

    fn names(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let schema: &'a Value = self.schema;
        schema["properties"].as_object().into_iter().flatten().map(|(name, _)| name.as_str())
    }

    fn required(&self) -> BTreeSet<&'a str> {
        let schema: &'a Value = self.schema;
        schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str).collect()
    }
}

struct Comparison<'a> {
    reader: Side<'a>,
    writer: Side<'a>,
    proof: Proof<'a>,
    suggests_lenient: bool,
    seen: BTreeSet<(String, String)>,
    reasons: Vec<String>,
}

impl<'a> Comparison<'a> {
    fn covers(&self, reader: &Part<'_>, writer: &Part<'_>) -> Option<bool> {
        let reader = self.reader.prepared.canonicalize_at(&reader.pointer).ok()?;
        let writer = self.writer.prepared.canonicalize_at(&writer.pointer).ok()?;
        match reader.covers(&writer).ok()? {
            Containment::Yes => Some(true),
            Containment::No => Some(false),
            Containment::Unknown(_) => None,
        }
    }

    /// Adds at least one reason unless the reader's part accepts all that the writer's does. `path` is the place in a payload.
    fn parts(&mut self, reader: Part<'a>, writer: Part<'a>, path: &str) {
        let (reader, writer) = (self.reader.follow(reader), self.writer.follow(writer));
        let verdict = self.covers(&reader, &writer);
        if verdict.unwrap_or_else(|| self.proof.covers(reader.schema, writer.schema)) {
            return;
        }
        let before = self.reasons.len();
        if reader.is_plain() && writer.is_plain() && reader.schema["type"] == writer.schema["type"]
        {
            self.objects(&reader, &writer, path);
            self.inner(reader.child("items"), writer.child("items"), &format!("{path}/*"));
        }
        if self.reasons.len() == before {
            let (read, written) = (reader.schema.to_string(), writer.schema.to_string());
            let (path, read, written) = (place(path), clip(&read, 200), clip(&written, 200));
            self.add(match verdict {
                Some(_) => format!("at `{path}`, the reader's {read} refuses values of the writer's {written}"),
                None => format!(
                    "at `{path}`, it cannot be decided whether the reader's {read} accepts every value of the writer's {written}"
                ),
            });
        }
    }

    fn inner(&mut self, reader: Option<Part<'a>>, writer: Option<Part<'a>>, path: &str) {
        if let Some((reader, writer)) = reader.zip(writer)
            && (reader.schema != writer.schema || refers(reader.schema))
            && self.seen.len() < PARTS_MAX
            && self.seen.insert((reader.pointer.clone(), writer.pointer.clone()))
        {
            self.parts(reader, writer, path);
        }
    }

    fn objects(&mut self, reader: &Part<'a>, writer: &Part<'a>, path: &str) {
        let always_written = writer.required();
        for name in reader.required().difference(&always_written) {
            self.add(format!(
                "the reader requires `{path}/{name}`, but the writer may leave it out"
            ));
        }
        if reader.schema["additionalProperties"] == false {
            for name in writer.names().filter(|name| reader.property(name).is_none()) {
                self.add(format!(
                    "the writer may send `{path}/{name}`, which the reader does not allow"
                ));
            }
        }
        for name in reader.names() {
            let (read, written) = (reader.property(name), writer.property(name));
            let restricts = read.as_ref().is_some_and(|read| !allows_everything(read.schema));
            if written.is_none() && restricts && is_open(writer.schema) {
                let advice = match self.suggests_lenient {
                    true => {
                        "; if writers send only the properties that they declare, turn on the setting `lenient`"
                    }
                    false => "",
                };
                self.add(format!(
                    "the reader restricts `{path}/{name}`, where the writer's open object allows any value{advice}"
                ));
            }
            self.inner(read, written, &format!("{path}/{name}"));
        }
    }

    fn add(&mut self, reason: String) {
        add_reasons(&mut self.reasons, [reason]);
    }
}
