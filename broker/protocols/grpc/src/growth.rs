//! Estimates the memory that a Protobuf request takes beyond its bytes once it is decoded, while those bytes arrive (S4). One byte
//! on the wire can become a number of eight, and two bytes a whole struct. Pure.

use std::{collections::BTreeMap, sync::LazyLock};

use geminga_proto::FILE_DESCRIPTOR_SET;
use prost::Message;
use prost_types::{
    DescriptorProto, FileDescriptorSet,
    field_descriptor_proto::{Label, Type},
};

/// The estimated memory of a text, a message or a map entry in a list.
const ITEM_BYTES: usize = 128;
/// The memory of a number in a list.
const NUMBER_BYTES: usize = 8;
/// The decoder refuses deeper messages.
const DEPTH_MAX: usize = 100;

static SCHEMA: LazyLock<Schema> = LazyLock::new(Schema::compiled);

/// The fields that are lists or messages, by the name of their message and their number, and the request of each path.
#[derive(Default)]
struct Schema {
    fields: BTreeMap<String, BTreeMap<u64, Field>>,
    requests: BTreeMap<String, String>,
}

struct Field {
    kind: Type,
    is_list: bool,
    /// The name of its message, if it is one.
    message: String,
}

impl Schema {
    fn compiled() -> Self {
        let set =
            FileDescriptorSet::decode(FILE_DESCRIPTOR_SET).expect("the descriptors are whole");
        let mut schema = Self::default();
        for file in &set.file {
            let package = file.package();
            file.message_type
                .iter()
                .for_each(|message| schema.add(&format!(".{package}"), message));
            for service in &file.service {
                for method in &service.method {
                    let path = format!("/{package}.{}/{}", service.name(), method.name());
                    schema.requests.insert(path, method.input_type().to_owned());
                }
            }
        }
        schema
    }

    fn add(&mut self, parent: &str, message: &DescriptorProto) {
        let name = format!("{parent}.{}", message.name());
        message.nested_type.iter().for_each(|nested| self.add(&name, nested));
        let fields = message.field.iter().filter_map(|field| {
            let (kind, is_list) = (field.r#type(), field.label() == Label::Repeated);
            let growing = Field { kind, is_list, message: field.type_name().to_owned() };
            (is_list || kind == Type::Message)
                .then_some((u64::try_from(field.number()).ok()?, growing))
        });
        self.fields.insert(name, fields.collect());
    }
}

/// The request is no Protobuf message.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Malformed;

/// Follows one request through its bytes. It skips payloads without reading them.
pub(crate) struct Growth {
    /// The messages around the position, each with its end.
    open: Vec<(&'static BTreeMap<u64, Field>, usize)>,
    position: usize,
    /// The end of the bytes that are being skipped.
    skip_to: usize,
    next: Next,
    /// The varint so far, and its number of bits.
    varint: (u64, u32),
    bytes: usize,
}

/// The meaning of the next varint.
#[derive(Clone, Copy)]
enum Next {
    Key,
    Number,
    Length(Option<&'static Field>),
}

impl Growth {
    /// For a request of this length. None if the path is not of Geminga's own API.
    pub(crate) fn of(path: &str, length: usize) -> Option<Self> {
        let open = vec![(SCHEMA.fields.get(SCHEMA.requests.get(path)?)?, length)];
        Some(Self { open, position: 0, skip_to: 0, next: Next::Key, varint: (0, 0), bytes: 0 })
    }

    /// The estimate for the bytes so far.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Takes the request's next bytes.
    pub(crate) fn pass(&mut self, mut bytes: &[u8]) -> Result<(), Malformed> {
        loop {
            let skipped = self.skip_to.saturating_sub(self.position).min(bytes.len());
            self.position += skipped;
            let Some((byte, rest)) = bytes[skipped..].split_first() else { return Ok(()) };
            let (value, bits) = self.varint;
            let value = value | u64::from(byte & 0x7f).checked_shl(bits).ok_or(Malformed)?;
            (bytes, self.position) = (rest, self.position + 1);
            if byte & 0x80 == 0 {
                self.varint = (0, 0);
                self.on_varint(value)?;
            } else {
                self.varint = (value, bits + 7);
            }
        }
    }

    fn on_varint(&mut self, value: u64) -> Result<(), Malformed> {
        match std::mem::replace(&mut self.next, Next::Key) {
            Next::Key => self.on_key(value),
            Next::Number => Ok(()),
            Next::Length(field) => self.on_length(field, value),
        }
    }

    fn on_key(&mut self, key: u64) -> Result<(), Malformed> {
        while self.open.pop_if(|(_, end)| *end < self.position).is_some() {}
        let field = self.open.last().ok_or(Malformed)?.0.get(&(key >> 3));
        match key & 7 {
            0 => self.next = Next::Number,
            1 => self.skip_to = self.position + 8,
            2 => {
                self.next = Next::Length(field);
                return Ok(());
            }
            5 => self.skip_to = self.position + 4,
            _ => return Err(Malformed), // no message of the API has groups
        }
        self.bytes += if field.is_some() { NUMBER_BYTES } else { 0 };
        Ok(())
    }

    fn on_length(&mut self, field: Option<&'static Field>, length: u64) -> Result<(), Malformed> {
        let left = self.open.last().and_then(|(_, end)| end.checked_sub(self.position));
        let length = usize::try_from(length).ok().filter(|length| Some(*length) <= left);
        let length = length.ok_or(Malformed)?;
        let end = self.position + length;
        self.bytes += match field.filter(|field| field.is_list).map(|field| field.kind) {
            Some(Type::Message | Type::String | Type::Bytes) => ITEM_BYTES,
            // These take as much memory as they have bytes.
            None | Some(Type::Bool | Type::Fixed32 | Type::Fixed64 | Type::Double) => 0,
            Some(_) => length * NUMBER_BYTES,
        };
        match field.and_then(|field| SCHEMA.fields.get(&field.message)) {
            Some(_) if self.open.len() > DEPTH_MAX => return Err(Malformed),
            Some(fields) => self.open.push((fields, end)),
            None => self.skip_to = end,
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use geminga_proto::v1::{Header, Message as Sent, SendRequest};

    use super::*;

    const SEND: &str = "/geminga.v1.Messages/Send";

    fn growth(request: &[u8], piece: usize) -> Result<usize, Malformed> {
        let mut growth = Growth::of(SEND, request.len()).expect("a path of the API");
        request.chunks(piece).try_for_each(|piece| growth.pass(piece))?;
        Ok(growth.bytes())
    }

    #[test]
    fn the_items_of_lists_count_at_any_depth_however_the_request_is_cut() {
        let message = Sent { other_headers: vec![Header::default(); 2], ..Sent::default() };
        // As a message, this text would be malformed.
        let topic = "\u{7f}".repeat(300);
        let request = SendRequest { topic, messages: vec![message; 3], ..SendRequest::default() };
        let request = request.encode_to_vec();
        for piece in 1..=request.len() {
            assert_eq!(growth(&request, piece), Ok(9 * ITEM_BYTES));
        }
    }

    #[test]
    fn a_field_that_outlasts_its_message_and_an_endless_number_are_malformed() {
        assert_eq!(growth(&[0x12, 2, 0x32, 9, 0x12, 0], 1), Err(Malformed));
        assert_eq!(growth(&[0xff; 11], 1), Err(Malformed));
    }
}
