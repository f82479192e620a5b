//! Reads the schema that a command names: its file, its type and its references.

use std::path::{Path, PathBuf};

use clap::ValueEnum;
use geminga_client::schemas::{self, Schema, SchemaReference};
use geminga_runtime::reread::text_of;
use serde_json::Value;

use crate::{Failure, args::read_file};

/// The registry's limit on a schema's text.
const TEXT_BYTES_MAX: usize = 1 << 20;
/// Each byte of the text takes at most four in the file: a line end as CR LF in UTF-16.
const FILE_BYTES_MAX: usize = 4 * TEXT_BYTES_MAX + 2;

#[derive(Debug, clap::Args)]
pub(super) struct Source {
    /// TOPIC-value for a topic's values and TOPIC-key for its keys, such as orders-value. Any other name suits a schema that others
    /// refer to.
    pub(super) subject: String,
    /// The schema's file, in UTF-8 or UTF-16; - is standard input.
    file: PathBuf,
    /// The schema's type. Default: by the file's ending (.avsc, .proto), or else by its content.
    #[arg(long = "type", value_enum, ignore_case = true)]
    kind: Option<Kind>,
    /// A registered schema that this one uses; may be repeated. NAME is the Avro type's full name, the Protobuf import's path, or
    /// the value of $ref. Without a version: the latest.
    #[arg(long = "ref", value_name = "NAME=SUBJECT[:VERSION]", value_parser = reference)]
    references: Vec<SchemaReference>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Kind {
    Avro,
    Protobuf,
    /// JSON Schema.
    Json,
}

impl Source {
    /// `command` is the subcommand, for the hint in an error.
    pub(super) fn read(&self, command: &str) -> Result<Schema, Failure> {
        let is_input = self.file == Path::new("-");
        let unusable = |why: &str| {
            let name = if is_input {
                "standard input".to_owned()
            } else {
                self.file.display().to_string()
            };
            Failure::usage(format!("{name} cannot be used: {why}"), &format!("schema {command}"))
        };
        let bytes =
            read_file(&self.file, FILE_BYTES_MAX).map_err(|error| unusable(&error.to_string()))?;
        let text = text(&bytes).map_err(&unusable)?;
        let schema = match self.kind.or_else(|| kind_of(&self.file, &text)) {
            Some(Kind::Avro) => schemas::avro(text),
            Some(Kind::Protobuf) => schemas::protobuf(text),
            Some(Kind::Json) => schemas::json(text),
            None => {
                return Err(unusable("its type is not evident: add --type avro, protobuf or json"));
            }
        };
        Ok(Schema { references: self.references.clone(), ..schema })
    }
}

/// The text of a file, with LF as its line end.
fn text(bytes: &[u8]) -> Result<String, &'static str> {
    let text = text_of(bytes).replace("\r\n", "\n").replace('\r', "\n");
    let is_replaced = text.contains(char::REPLACEMENT_CHARACTER) && str::from_utf8(bytes).is_err();
    if bytes.len() > FILE_BYTES_MAX || text.len() > TEXT_BYTES_MAX {
        Err("it has more than 1 MiB: split the schema, and join its parts with --ref")
    } else if is_replaced || text.contains('\0') {
        Err("it is neither UTF-8 nor UTF-16 with a byte order mark: save it as UTF-8")
    } else if text.trim().is_empty() {
        Err("it is empty")
    } else {
        Ok(text)
    }
}

/// None if it could be more than one type, as `{"type":"string"}` could.
fn kind_of(file: &Path, text: &str) -> Option<Kind> {
    let ends = |ending: &str| file.extension().is_some_and(|own| own.eq_ignore_ascii_case(ending));
    if ends("avsc") {
        return Some(Kind::Avro);
    }
    if ends("proto") || text.lines().any(|line| line.trim_start().starts_with("syntax")) {
        return Some(Kind::Protobuf);
    }
    let document: Value = serde_json::from_str(text).ok()?;
    match document["type"].as_str() {
        Some("record" | "enum" | "fixed") => Some(Kind::Avro),
        Some("object") => Some(Kind::Json),
        _ => document.get("$schema").map(|_| Kind::Json),
    }
}

/// `NAME=SUBJECT` or `NAME=SUBJECT:VERSION`.
fn reference(text: &str) -> Result<SchemaReference, String> {
    let (name, to) = text.split_once('=').unwrap_or_default();
    let numbered = to.rsplit_once(':').and_then(|(subject, n)| Some((subject, n.parse().ok()?)));
    let (subject, version) = numbered.unwrap_or((to, 0));
    if name.is_empty() || subject.is_empty() {
        return Err("expected NAME=SUBJECT[:VERSION], such as shop.Address=address:2".to_owned());
    }
    Ok(SchemaReference { name: name.to_owned(), subject: subject.to_owned(), version })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_has_one_text_however_it_was_saved_and_no_character_is_replaced() {
        let windows = "\u{feff}// K\u{f6}ln\r\nmessage A {}\r\n";
        for bytes in [
            windows.as_bytes().to_vec(),
            windows.replace("\r\n", "\r").into_bytes(),
            windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ] {
            assert_eq!(text(&bytes).as_deref(), Ok("// K\u{f6}ln\nmessage A {}\n"));
        }
        let large = vec![b'x'; TEXT_BYTES_MAX + 1];
        for (bytes, words) in [
            (&b"K\xf6ln"[..], "UTF-8"),
            (b"{\0}\0", "UTF-8"),
            (b" \n", "empty"),
            (&large[..], "1 MiB"),
        ] {
            assert!(text(bytes).is_err_and(|why| why.contains(words)), "{words}");
        }
    }

    #[test]
    fn a_type_is_taken_from_the_file_only_if_it_is_evident() {
        for (file, text, kind) in [
            ("A.AVSC", r#"{"type":"string"}"#, Some(Kind::Avro)),
            ("a.json", r#"{"type":"string"}"#, None),
            ("a.json", r#"{"type":"record"}"#, Some(Kind::Avro)),
            ("-", r#"{"type":"object"}"#, Some(Kind::Json)),
            ("-", r#"{"$schema":"x","type":"string"}"#, Some(Kind::Json)),
            ("-", "// orders\nsyntax = \"proto3\";", Some(Kind::Protobuf)),
            ("-", "[1]", None),
        ] {
            assert_eq!(kind_of(Path::new(file), text), kind, "{file} {text}");
        }
    }

    #[test]
    fn a_reference_may_have_colons_in_its_names() {
        let read = |text: &str| reference(text).map(|to| (to.name, to.subject, to.version));
        assert_eq!(read("urn:a=urn:b:2"), Ok(("urn:a".into(), "urn:b".into(), 2)));
        assert_eq!(read("a/b.proto=urn:b"), Ok(("a/b.proto".into(), "urn:b".into(), 0)));
        assert!(["a", "=b", "a=", "a=:1"].into_iter().all(|text| read(text).is_err()));
    }
}
