//! Protobuf, by `prost`, with the descriptors of `prost-reflect`.

use std::marker::PhantomData;

use base64::prelude::{BASE64_STANDARD, Engine};
use geminga_client::schemas::{self, Schema, SchemaReference};
use prost_reflect::{
    FileDescriptor, MessageDescriptor, ReflectMessage,
    prost::Message,
    prost_types::{DescriptorProto, FileDescriptorProto},
};
use protox::file::File;

use crate::format::{Cause, Decoder, Definition, Serde, Written};

/// The beginnings of the imports that a registry has built in.
const BUILT_IN: [&str; 4] =
    ["google/protobuf/", "google/type/", "confluent/meta.proto", "confluent/type/"];

/// The serde of [`protobuf()`].
#[derive(Debug)]
pub struct Protobuf<T> {
    descriptor: MessageDescriptor,
    of: PhantomData<fn() -> T>,
}

/// Values as Protobuf. The schema is the file of their type, and each of its imports gets the subject of its path. It also reads
/// values that name no schema, and refuses those of another message type.
#[must_use]
pub fn protobuf<T: ReflectMessage + Default + Send + 'static>() -> Protobuf<T> {
    Protobuf { descriptor: T::default().descriptor(), of: PhantomData }
}

impl<T: ReflectMessage + Default + Send + 'static> Serde for Protobuf<T> {
    type Value = T;

    fn definition(&self) -> Definition {
        let mut imports = Vec::new();
        let schema = schema_of(&self.descriptor.parent_file(), &mut imports);
        // A path has the number of a field of the descriptor before each index.
        let indexes = self.descriptor.path().iter().skip(1).step_by(2);
        let message_indexes = indexes.map(|index| index.cast_unsigned()).collect();
        Definition { schema, imports, message_indexes }
    }

    fn encode(&self, value: &T) -> Result<Option<Vec<u8>>, Cause> {
        Ok(Some(Message::encode_to_vec(value)))
    }

    fn decoder(&self, written: Option<&Written>) -> Result<Decoder<T>, Cause> {
        if let Some(written) = written {
            let file = File::from_source("written.proto", written.text_of("PROTOBUF")?)
                .map_err(|error| format!("its schema cannot be parsed: {error}"))?;
            let indexes = &written.message_indexes;
            let name = name_at(file.file_descriptor_proto(), indexes)
                .ok_or_else(|| format!("its schema has no message at the indexes {indexes:?}"))?;
            let wanted = self.descriptor.full_name();
            if name != wanted {
                return Err(format!("its type is {name}, not {wanted}").into());
            }
        }
        Ok(Box::new(|bytes: &[u8]| <T as Message>::decode(bytes).map_err(Cause::from)))
    }
}

/// Adds the file's imports, each once and after its own.
fn schema_of(file: &FileDescriptor, imports: &mut Vec<(String, Schema)>) -> Schema {
    let mut schema = schemas::protobuf(BASE64_STANDARD.encode(file.encode_to_vec()));
    for import in file.dependencies() {
        let name = import.name().to_owned();
        if BUILT_IN.iter().any(|start| name.starts_with(start)) {
            continue;
        }
        if imports.iter().all(|(subject, _)| *subject != name) {
            let imported = schema_of(&import, imports);
            imports.push((name.clone(), imported));
        }
        schema.references.push(SchemaReference { subject: name.clone(), name, version: 0 });
    }
    schema
}

/// The full name of the message type at these indexes.
fn name_at(file: &FileDescriptorProto, indexes: &[u32]) -> Option<String> {
    let mut names = Vec::from_iter(Some(file.package()).filter(|package| !package.is_empty()));
    let mut messages = &file.message_type;
    for index in indexes.iter().map(|index| *index as usize) {
        // The entry of a map is a nested message in a descriptor, but not for a serializer that counts the messages of a text.
        let counted = messages.get(index).filter(|it| is_declared(it));
        let message =
            counted.or_else(|| messages.iter().filter(|it| is_declared(it)).nth(index))?;
        names.push(message.name());
        messages = &message.nested_type;
    }
    Some(names.join("."))
}

fn is_declared(message: &DescriptorProto) -> bool {
    message.options.as_ref().and_then(|options| options.map_entry) != Some(true)
}
