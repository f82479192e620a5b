//! Typed values for the Rust SDK.
//!
//! A [`Serde`] joins a type, its schema and its library. `json`, `avro` and `protobuf` make one, each behind the cargo feature of its
//! name. [`Typed`] applies it to a topic: it gives a producer, wraps the handlers of worker pools, and decodes single messages.
//!
//! Values have the prefix that Confluent's serializers write, and their schema is in the subject `TOPIC-value`.

#![warn(missing_docs)]

#[cfg(feature = "avro")]
mod avro;
mod format;
mod handlers;
#[cfg(feature = "json")]
mod json;
mod producer;
#[cfg(feature = "protobuf")]
mod protobuf;
mod reading;
mod topic;

#[cfg(feature = "avro")]
pub use self::avro::{Avro, avro, avro_with};
#[cfg(feature = "json")]
pub use self::json::{Json, json};
#[cfg(feature = "protobuf")]
pub use self::protobuf::{Protobuf, protobuf};
pub use self::{
    format::{Cause, Decoder, Definition, Optional, Serde, Written, optional},
    handlers::Handling,
    producer::TypedProducer,
    reading::DecodeError,
    topic::Typed,
};
