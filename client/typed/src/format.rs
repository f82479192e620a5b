//! The interface between typed values and a library that encodes them.

use std::sync::Arc;

use geminga_client::schemas::{RegisteredSchema, Schema};

/// The reason why a library cannot encode or decode a value.
pub type Cause = Box<dyn std::error::Error + Send + Sync>;

/// Decodes the values of one writer's schema. It gets them without their prefix.
pub type Decoder<T> = Box<dyn Fn(&[u8]) -> Result<T, Cause> + Send + Sync>;

/// Joins a type, its schema and its library.
pub trait Serde: Send + Sync + 'static {
    /// The type of the values.
    type Value: Send + 'static;

    /// The schema to register before the first value is sent.
    fn definition(&self) -> Definition;

    /// The bytes of a value, without a prefix. None sends a null value.
    ///
    /// # Errors
    /// The value does not fit the schema.
    fn encode(&self, value: &Self::Value) -> Result<Option<Vec<u8>>, Cause>;

    /// A decoder for the values of this schema, or for those that name none. It is kept for later values.
    ///
    /// # Errors
    /// No such value can be read.
    fn decoder(&self, written: Option<&Written>) -> Result<Decoder<Self::Value>, Cause>;

    /// The value that a null value stands for. By default none, and such a message cannot be decoded.
    fn tombstone(&self) -> Option<Self::Value> {
        None
    }

    /// Whether [`Self::decoder`] needs [`Written::references`].
    fn needs_references(&self) -> bool {
        false
    }
}

/// A schema to register.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Definition {
    /// The schema of the values.
    pub schema: Schema,
    /// Subjects and their schemas, which are registered first and in this order. A reference to one of them gets its version.
    pub imports: Vec<(String, Schema)>,
    /// For Protobuf the message type, as in [`Writer::with_message`](geminga_client::schemas::Writer::with_message).
    pub message_indexes: Vec<u32>,
}

impl Definition {
    /// A schema without imports; with Protobuf, for the first message of its file.
    #[must_use]
    pub fn new(schema: Schema) -> Self {
        Self { schema, imports: Vec::new(), message_indexes: vec![0] }
    }
}

/// The schema with which a value was written.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Written {
    /// The schema, as the registry has it.
    pub schema: Arc<RegisteredSchema>,
    /// The schemas that it refers to, also indirectly, each after its own references. Empty unless [`Serde::needs_references`].
    pub references: Vec<Schema>,
    /// For Protobuf the message type; otherwise empty.
    pub message_indexes: Vec<u32>,
}

impl Written {
    /// Whether the schema is of this type, such as `AVRO`. Pulsar's `PULSAR_PROTOBUF_NATIVE` is also `PROTOBUF`.
    #[must_use]
    pub fn is(&self, type_name: &str) -> bool {
        let own = self.schema.type_name.as_str();
        own == type_name || (own == "PULSAR_PROTOBUF_NATIVE" && type_name == "PROTOBUF")
    }

    /// The text of the schema, which must [be](Self::is) of this type.
    ///
    /// # Errors
    /// It has another type.
    pub fn text_of(&self, type_name: &str) -> Result<&str, Cause> {
        match &self.schema.schema {
            Some(schema) if self.is(type_name) => Ok(schema.text.as_str()),
            _ => Err(format!("it is {}, not {type_name}", self.schema.type_name).into()),
        }
    }
}

/// Makes a serde's type optional: `None` is a null value (a tombstone).
#[must_use]
pub fn optional<S: Serde>(serde: S) -> Optional<S> {
    Optional(serde)
}

/// The serde of [`optional`].
#[derive(Clone, Debug)]
pub struct Optional<S>(S);

impl<S: Serde> Serde for Optional<S> {
    type Value = Option<S::Value>;

    fn definition(&self) -> Definition {
        self.0.definition()
    }

    fn encode(&self, value: &Self::Value) -> Result<Option<Vec<u8>>, Cause> {
        value.as_ref().map_or(Ok(None), |value| self.0.encode(value))
    }

    fn decoder(&self, written: Option<&Written>) -> Result<Decoder<Self::Value>, Cause> {
        let decoder = self.0.decoder(written)?;
        Ok(Box::new(move |bytes: &[u8]| decoder(bytes).map(Some)))
    }

    fn tombstone(&self) -> Option<Self::Value> {
        Some(None)
    }

    fn needs_references(&self) -> bool {
        self.0.needs_references()
    }
}
