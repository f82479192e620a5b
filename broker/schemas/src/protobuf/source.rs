//! One Protobuf file before its names are resolved. `prost-reflect` trusts a descriptor to come from a compiler, so its names and the
//! nesting of its options are checked here.

use prost::Message;
use prost_reflect::{DynamicMessage, ReflectMessage, Value};
use prost_types::{FileDescriptorProto, UninterpretedOption};
use protox::file::File;

use crate::bounds::{NAME_BYTES_MAX, REFERENCES_MAX, check_name_length, clip};

/// The parts of an option's name, such as `(a).b.c`.
const OPTION_PARTS_MAX: usize = 32;
/// The messages in an option's value. Its parser recurses without a limit.
const OPTION_MESSAGES_MAX: usize = 1000;

#[derive(Clone)]
pub(super) struct Source {
    /// As the descriptor had it.
    pub(super) name: String,
    /// The `FileDescriptorProto` without comments. As bytes it keeps custom options.
    encoded: Vec<u8>,
    pub(super) imports: Vec<String>,
    /// Positions in `imports`.
    pub(super) public_imports: Vec<i32>,
    /// The number of its messages, fields, enum values and other declarations.
    pub(super) declarations: usize,
}

impl Source {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        // Only the debug form of the error has the line and column. The parser words a bad import like a bad group.
        let either = "an import must be a relative path without `.`, `..`, `//` or `\\`, \
            and a group's name must begin with a capital letter";
        let file = File::from_source("schema", text)
            .map_err(|error| format!("{error:?}").replace("invalid group name", either))?;
        let file = FileDescriptorProto { source_code_info: None, ..file.into() };
        Self::decode(&file.encode_to_vec())
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, String> {
        let invalid = |error: prost::DecodeError| {
            format!("it is neither a .proto file nor a descriptor: {error}")
        };
        let mut file = DynamicMessage::decode(FileDescriptorProto::default().descriptor(), bytes)
            .map_err(invalid)?;
        file.clear_field_by_name("source_code_info");
        let plain: FileDescriptorProto = file.transcode_to().map_err(invalid)?;
        match plain.syntax() {
            "" => file.clear_field_by_name("syntax"),
            "proto2" | "proto3" => {}
            other => return Err(format!("`{other}` is not supported; use proto2 or proto3")),
        }
        if plain.dependency.len().max(plain.public_dependency.len()) > REFERENCES_MAX {
            return Err(format!("it has more than {REFERENCES_MAX} imports"));
        }
        check_name_length(plain.name())?;
        check_name_length(plain.package())?;
        if !plain.package().is_empty() {
            plain.package().split('.').try_for_each(check_identifier)?;
        }
        file.clear_field_by_name("name");
        Ok(Self {
            name: plain.name().to_owned(),
            declarations: inspect_children(&file, plain.package().len())?,
            encoded: file.encode_to_vec(),
            imports: plain.dependency,
            public_imports: plain.public_dependency,
        })
    }

    pub(super) fn without_custom_options(&self) -> Result<Self, String> {
        let file =
            DynamicMessage::decode(FileDescriptorProto::default().descriptor(), &self.encoded[..]);
        let mut file = file.map_err(|error| error.to_string())?;
        remove_custom_options(&mut file);
        Self::decode(&file.encode_to_vec())
    }

    /// The descriptor under a name. Concatenated messages are merged.
    pub(super) fn named(&self, name: &str) -> Vec<u8> {
        let named = FileDescriptorProto { name: Some(name.to_owned()), ..Default::default() };
        [&named.encode_to_vec()[..], &self.encoded[..]].concat()
    }
}

fn remove_custom_options(part: &mut DynamicMessage) {
    let is_custom = |option: &DynamicMessage| {
        let option = option.transcode_to::<UninterpretedOption>();
        option.is_ok_and(|option| option.name.iter().any(|part| part.is_extension))
    };
    for (field, value) in part.fields_mut() {
        match value {
            Value::List(options) if field.name() == "uninterpreted_option" => {
                options.retain(|option| !option.as_message().is_some_and(is_custom));
            }
            Value::List(all) => {
                all.iter_mut().filter_map(Value::as_message_mut).for_each(remove_custom_options)
            }
            Value::Message(child) => remove_custom_options(child),
            _ => {}
        }
    }
}

/// Checks the declarations in a part of a descriptor, and counts them. `scope` is the length of the part's full name.
fn inspect_children(part: &DynamicMessage, scope: usize) -> Result<usize, String> {
    let mut count = 0;
    for (field, value) in part.fields() {
        if let ("reserved_range", Value::List(ranges)) = (field.name(), value) {
            check_disjoint(ranges)?;
        }
        for value in value.as_list().unwrap_or(std::slice::from_ref(value)) {
            match (field.name(), value) {
                (_, Value::Message(child)) => count += 1 + inspect(child, scope)?,
                ("type_name" | "extendee" | "input_type" | "output_type", Value::String(name)) => {
                    check_name_length(name)?;
                }
                _ => {}
            }
        }
    }
    Ok(count)
}

fn inspect(part: &DynamicMessage, scope: usize) -> Result<usize, String> {
    match part.get_field_by_name("name").as_deref() {
        Some(Value::String(name)) => {
            check_identifier(name)?;
            let scope = scope + 1 + name.len();
            if scope > NAME_BYTES_MAX {
                let name = clip(name, 60);
                return Err(format!("the full name of `{name}` exceeds {NAME_BYTES_MAX} bytes"));
            }
            inspect_children(part, scope)
        }
        // An option as it is written in a text.
        Some(Value::List(parts)) => {
            let value = part.get_field_by_name("aggregate_value");
            let value = value.as_deref().and_then(Value::as_str).unwrap_or_default();
            let messages = value.matches(['{', '<']).count();
            match parts.len() > OPTION_PARTS_MAX || messages > OPTION_MESSAGES_MAX {
                true => Err("an option has too many nested parts".to_owned()),
                false => Ok(0),
            }
        }
        _ => inspect_children(part, scope),
    }
}

/// `prost-reflect` keeps an error for each range that a field's number is in.
fn check_disjoint(ranges: &[Value]) -> Result<(), String> {
    let bound = |range: &Value, name: &str| {
        let bound = range.as_message().and_then(|range| range.get_field_by_name(name));
        bound.and_then(|bound| bound.as_i32()).unwrap_or_default()
    };
    let mut sorted: Vec<(i32, i32)> =
        ranges.iter().map(|range| (bound(range, "start"), bound(range, "end"))).collect();
    sorted.sort_unstable();
    match sorted.windows(2).find(|pair| pair[1].0 == pair[0].0 || pair[1].0 < pair[0].1) {
        Some(pair) => Err(format!("the number {} is reserved twice", pair[1].0)),
        None => Ok(()),
    }
}

fn check_identifier(name: &str) -> Result<(), String> {
    let is_valid = name.starts_with(|first: char| !first.is_ascii_digit())
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
    if is_valid { Ok(()) } else { Err(format!("`{}` is not a name", clip(name, 60))) }
}
