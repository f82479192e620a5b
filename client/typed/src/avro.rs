//! Avro, by `apache-avro`.

use std::{collections::BTreeMap, marker::PhantomData, sync::Arc};

use apache_avro::{
    AvroSchema, Schema, from_value, reader::datum::GenericDatumReader,
    writer::datum::GenericDatumWriter,
};
use geminga_client::schemas;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Map, Value};

use crate::format::{Cause, Decoder, Definition, Serde, Written};

/// The serde of [`avro()`] and [`avro_with`].
#[derive(Debug)]
pub struct Avro<T> {
    schema: Arc<Schema>,
    /// The schema as it is registered.
    json: Value,
    of: PhantomData<fn() -> T>,
}

/// Values as Avro, with the schema of their type. The schema that a value was written with is resolved to this one.
///
/// # Panics
/// If the library cannot write the type's schema as JSON.
#[must_use]
pub fn avro<T: AvroSchema + Serialize + DeserializeOwned + Send + 'static>() -> Avro<T> {
    let schema = T::get_schema();
    let json = serde_json::to_value(&schema).expect("a schema is JSON");
    Avro { schema: Arc::new(schema), json, of: PhantomData }
}

/// Like [`avro()`], with the text of a schema, such as that of an `.avsc` file.
///
/// # Errors
/// The text is no complete schema.
pub fn avro_with<T: Serialize + DeserializeOwned + Send + 'static>(
    schema: &str,
) -> Result<Avro<T>, Cause> {
    let (json, schema) = (serde_json::from_str(schema)?, Schema::parse_str(schema)?);
    Ok(Avro { schema: Arc::new(schema), json, of: PhantomData })
}

impl<T: Serialize + DeserializeOwned + Send + 'static> Serde for Avro<T> {
    type Value = T;

    fn definition(&self) -> Definition {
        Definition::new(schemas::avro(self.json.to_string()))
    }

    fn encode(&self, value: &T) -> Result<Option<Vec<u8>>, Cause> {
        let schema: &Schema = &self.schema;
        Ok(Some(GenericDatumWriter::builder(schema).build()?.write_ser_to_vec(value)?))
    }

    fn decoder(&self, written: Option<&Written>) -> Result<Decoder<T>, Cause> {
        let written = written.ok_or("it names no schema, which Avro needs")?;
        let (text, reader) = (written.text_of("AVRO")?, Arc::clone(&self.schema));
        if serde_json::from_str::<Value>(text)? == self.json {
            return Ok(Box::new(move |bytes: &[u8]| read::<T>(&reader, bytes)));
        }
        let aliases = Aliases::of(self.json.clone());
        let references = written.references.iter().map(|schema| aliases.apply(&schema.text));
        let references = references.collect::<Result<Vec<String>, Cause>>()?;
        let (writer, named) = Schema::parse_str_with_list(&aliases.apply(text)?, references)?;
        check_name(&writer, &reader)?;
        Ok(Box::new(move |bytes: &[u8]| resolve::<T>(&writer, &named, &reader, bytes)))
    }

    fn needs_references(&self) -> bool {
        true
    }
}

fn read<T: DeserializeOwned>(schema: &Schema, mut bytes: &[u8]) -> Result<T, Cause> {
    Ok(GenericDatumReader::builder(schema).build()?.read_deser::<T>(&mut bytes)?)
}

/// `named` has the schemas that the writer's refers to.
fn resolve<T: DeserializeOwned>(
    writer: &Schema,
    named: &[Schema],
    reader: &Schema,
    mut bytes: &[u8],
) -> Result<T, Cause> {
    let all: Vec<&Schema> = named.iter().chain([writer]).collect();
    let builder = GenericDatumReader::builder(writer).writer_schemata(all)?;
    let value = builder.reader_schema(reader).build()?.read_value(&mut bytes)?;
    Ok(from_value::<T>(&value)?)
}

/// The library compares only fields, so it would fill a record of another type with the reader's defaults.
fn check_name(writer: &Schema, reader: &Schema) -> Result<(), Cause> {
    let (Some(written), Some(wanted)) = (writer.name(), reader.name()) else { return Ok(()) };
    let (written, wanted) = (written.name(), wanted.name());
    let mut aliases = reader.aliases().into_iter().flatten();
    if written == wanted || aliases.any(|alias| alias.name() == written) {
        return Ok(());
    }
    Err(format!("its type is {written}, not {wanted}").into())
}

/// The reader's name of a field, by the names that a writer may have for its record and for it. The library ignores aliases of
/// fields, and would give a renamed field its default.
struct Aliases(BTreeMap<(String, String), String>);

impl Aliases {
    fn of(mut reader: Value) -> Self {
        let mut all = BTreeMap::new();
        each_record(&mut reader, &mut |record| {
            let names = [short_names(record.get("name")), short_names(record.get("aliases"))];
            for field in record.get("fields").and_then(Value::as_array).into_iter().flatten() {
                let wanted = field["name"].as_str().unwrap_or_default();
                for alias in short_names(field.get("aliases")) {
                    for name in names.iter().flatten() {
                        all.insert((name.clone(), alias.clone()), wanted.to_owned());
                    }
                }
            }
        });
        Self(all)
    }

    /// A writer's schema with the reader's names of its fields.
    fn apply(&self, text: &str) -> Result<String, Cause> {
        let mut writer: Value = serde_json::from_str(text)?;
        each_record(&mut writer, &mut |record| {
            let name = short_names(record.get("name")).concat();
            let Some(Value::Array(fields)) = record.get_mut("fields") else { return };
            for at in 0..fields.len() {
                let written = fields[at]["name"].as_str().unwrap_or_default().to_owned();
                if let Some(wanted) = self.0.get(&(name.clone(), written))
                    && !fields.iter().any(|field| field["name"] == wanted.as_str())
                {
                    fields[at]["name"] = Value::from(wanted.as_str());
                }
            }
        });
        Ok(writer.to_string())
    }
}

/// One name or a list of them, without their namespaces.
fn short_names(names: Option<&Value>) -> Vec<String> {
    match names {
        Some(Value::String(name)) => name.rsplit('.').take(1).map(str::to_owned).collect(),
        Some(Value::Array(all)) => all.iter().flat_map(|name| short_names(Some(name))).collect(),
        _ => Vec::new(),
    }
}

fn each_record(schema: &mut Value, visit: &mut dyn FnMut(&mut Map<String, Value>)) {
    match schema {
        Value::Array(all) => {
            for one in all {
                each_record(one, visit);
            }
        }
        Value::Object(object) => {
            if object.contains_key("fields") {
                visit(object);
            }
            for key in ["type", "fields", "items", "values"] {
                if let Some(inner) = object.get_mut(key) {
                    each_record(inner, visit);
                }
            }
        }
        _ => {}
    }
}
