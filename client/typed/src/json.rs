//! JSON, by `serde_json`, with a schema from `schemars`.

use std::marker::PhantomData;

use geminga_client::schemas;
use schemars::{JsonSchema, SchemaGenerator};
use serde::{Serialize, de::DeserializeOwned};

use crate::format::{Cause, Decoder, Definition, Serde, Written};

/// The serde of [`json()`].
#[derive(Debug)]
pub struct Json<T>(PhantomData<fn() -> T>);

/// Values as JSON, with the JSON Schema of their type. It also reads values that name no schema.
#[must_use]
pub fn json<T: Serialize + DeserializeOwned + JsonSchema + Send + 'static>() -> Json<T> {
    Json(PhantomData)
}

impl<T: Serialize + DeserializeOwned + JsonSchema + Send + 'static> Serde for Json<T> {
    type Value = T;

    fn definition(&self) -> Definition {
        let schema = SchemaGenerator::default().into_root_schema_for::<T>();
        Definition::new(schemas::json(schema.as_value().to_string()))
    }

    fn encode(&self, value: &T) -> Result<Option<Vec<u8>>, Cause> {
        Ok(Some(serde_json::to_vec(value)?))
    }

    fn decoder(&self, written: Option<&Written>) -> Result<Decoder<T>, Cause> {
        // Pulsar's JSON and string types are JSON too.
        if let Some(other) = written.filter(|it| it.is("AVRO") || it.is("PROTOBUF")) {
            return Err(format!("it is {}, not JSON", other.schema.type_name).into());
        }
        Ok(Box::new(|bytes: &[u8]| serde_json::from_slice::<T>(bytes).map_err(Cause::from)))
    }
}
