//! A message as a line of JSON: `consume -o json` writes it, `produce --ndjson` reads it, and the REST gateway has the same form.
//!
//! ```text
//! {"key":"k","value":"text","headers":{"a":"1"},"event_time_ms":7}     text as text; null is null, and no empty value
//! {"key_base64":"AP8=","value_base64":"AP8="}                          bytes that are no text
//! {"more_headers":[{"name":"a","value":"2"},{"name":"b","value_base64":"/w=="}]}   a name that comes again, a value that is no text
//! {"value":{"price":19.90}}                                            read only: the value is this JSON, byte for byte
//! ```
//! Fields that the server adds (topic, offset, times, decoded) are ignored when a line is read, so that consumed lines can be published.

use std::{borrow::Cow, collections::BTreeSet, fmt, str::FromStr};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use geminga_client::{MessageId, Record, StoredRecord, TopicName, schemas::DecodedRecord};
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{MapAccess, Visitor},
    ser::SerializeMap,
};
use serde_json::{Value, error::Category, value::RawValue};

/// Longest part of a wrong value that an error repeats.
const SHOWN_MAX: usize = 60;

/// Reads a line.
///
/// # Errors
/// A message that says what is wrong with the line, and what to write instead.
pub(crate) fn read(line: &[u8]) -> Result<Record, String> {
    const TIME: &str = "whole milliseconds since 1970";
    let Pairs(fields) = serde_json::from_slice(line).map_err(|error| no_object(line, &error))?;
    let mut record = Record::null();
    let (mut has_value, mut subject) = (false, None);
    for (name, raw) in fields {
        match &*name {
            "key" | "key_base64" => {
                if let Some(key) = bytes(&name, raw)?
                    && record.key.replace(key).is_some()
                {
                    return Err("it has two keys".into());
                }
            }
            "value" | "value_base64" => {
                if std::mem::replace(&mut has_value, true) {
                    return Err("it has two values".into());
                }
                record.value = match raw.get() {
                    "null" => None,
                    text if text.starts_with('"') || name != "value" => bytes(&name, raw)?,
                    json => Some(Bytes::copy_from_slice(json.as_bytes())),
                };
            }
            "headers" => headers(raw, &mut record)?,
            "more_headers" => more_headers(raw, &mut record)?,
            "event_time_ms" => record.event_time_ms = whole(&name, raw, TIME)?,
            "deliver_at_ms" => record.deliver_at_ms = whole(&name, raw, TIME)?,
            "subject" => subject = text(&name, raw)?.map(Cow::into_owned),
            "priority" => record.priority = whole(&name, raw, "a whole number")?.unwrap_or(0),
            "ttl_ms" => record.ttl_ms = whole(&name, raw, "a whole number")?,
            "topic" | "segment" | "offset" | "publish_time_ms" | "producer_name" | "attempt"
            | "handle" | "lease_ms" | "decoded" => {}
            _ => {
                let known = "key, value, headers, more_headers, subject, event_time_ms, deliver_at_ms, priority, ttl_ms";
                return Err(format!("the field {name:?} is unknown; the fields are {known}"));
            }
        }
    }
    if let Some(subject) = subject {
        record = record.with_subject(subject);
    }
    if has_value {
        Ok(record)
    } else {
        Err("there is no \"value\"; to delete the key write \"value\":null".into())
    }
}

fn no_object(line: &[u8], error: &serde_json::Error) -> String {
    if line.contains(&0) {
        return "it has zero bytes: is it UTF-16? Write UTF-8".into();
    }
    if std::str::from_utf8(line).is_err() {
        return "it is not UTF-8 text: save the file as UTF-8".into();
    }
    if line.contains(&b'\r') {
        return "its lines end with CR alone: save them with LF".into();
    }
    match (error.classify(), line.trim_ascii_start().first()) {
        (_, Some(b'[')) => {
            "a list: write each of its objects on a line, as jq -c '.[]' does".into()
        }
        (Category::Data, _) => "not an object such as {\"value\": ...}".into(),
        (Category::Eof, _) => {
            "the object does not end on this line: write each on one, as jq -c does".into()
        }
        _ => format!("not JSON: {error}").replace(" at line 1 column ", " at column "),
    }
}

/// The bytes of a field: text, or base64 if its name ends so; none for null.
fn bytes(name: &str, raw: &RawValue) -> Result<Option<Bytes>, String> {
    let Some(text) = text(name, raw)? else { return Ok(None) };
    if !name.ends_with("_base64") {
        return Ok(Some(text.into_owned().into()));
    }
    match BASE64_STANDARD.decode(text.as_bytes()) {
        Ok(bytes) => Ok(Some(bytes.into())),
        Err(error) => Err(format!("{name} is not base64: {error}")),
    }
}

fn text<'a>(name: &str, raw: &'a RawValue) -> Result<Option<Cow<'a, str>>, String> {
    match raw.get() {
        "null" => Ok(None),
        text if text.starts_with('"') => {
            let Text(text) =
                serde_json::from_str(text).map_err(|error| format!("{name}: {error}"))?;
            Ok(Some(text))
        }
        other => {
            let written = Value::from(cut(other));
            Err(format!("{name} must be text: write \"{name}\":{written}"))
        }
    }
}

fn whole<T: FromStr>(name: &str, raw: &RawValue, expected: &str) -> Result<Option<T>, String> {
    let wrong = |_| format!("{name} is {}: write {expected}, without quotes", cut(raw.get()));
    (raw.get() != "null").then(|| raw.get().parse::<T>()).transpose().map_err(wrong)
}

fn headers(raw: &RawValue, record: &mut Record) -> Result<(), String> {
    if raw.get() == "null" {
        return Ok(());
    }
    let wrong = |_| "headers must be an object of strings, such as {\"kind\":\"order\"}".to_owned();
    let Pairs(headers) = serde_json::from_str(raw.get()).map_err(wrong)?;
    for (name, raw) in headers {
        let value = text(&name, raw).map_err(|error| format!("header {error}"))?;
        let value = value.ok_or_else(|| format!("the header {name:?} is null: leave it out"))?;
        record.headers.push((name.into_owned(), value.into_owned().into()));
    }
    Ok(())
}

fn more_headers(raw: &RawValue, record: &mut Record) -> Result<(), String> {
    let wrong =
        "more_headers must be a list of {\"name\":...,\"value\":...}, or of name and value_base64";
    let headers: Option<Vec<Pairs<'_>>> = serde_json::from_str(raw.get()).map_err(|_| wrong)?;
    for Pairs(fields) in headers.into_iter().flatten() {
        let (mut name, mut value) = (None, None);
        for (field, raw) in fields {
            let (place, read) = match &*field {
                "name" => (&mut name, bytes(&field, raw)?),
                "value" | "value_base64" => (&mut value, bytes(&field, raw)?),
                _ => return Err(wrong.into()),
            };
            if place.replace(read.ok_or(wrong)?).is_some() {
                return Err(wrong.into());
            }
        }
        let (name, value) = name.zip(value).ok_or(wrong)?;
        let name = String::from_utf8_lossy(&name).into_owned(); // it was text
        record.headers.push((name, value));
    }
    Ok(())
}

fn cut(text: &str) -> &str {
    text.char_indices().nth(SHOWN_MAX).map_or(text, |(at, _)| &text[..at])
}

/// The fields of an object in their order, also those whose name comes again.
struct Pairs<'a>(Vec<(Cow<'a, str>, &'a RawValue)>);

#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de> Deserialize<'de> for Pairs<'de> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Fields;
        impl<'de> Visitor<'de> for Fields {
            type Value = Pairs<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut fields = Vec::new();
                while let Some((Text(name), value)) = map.next_entry()? {
                    fields.push((name, value));
                }
                Ok(Pairs(fields))
            }
        }
        from.deserialize_map(Fields)
    }
}

/// A message to be written.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shown<'a> {
    pub(crate) id: MessageId,
    pub(crate) record: &'a Record,
    pub(crate) publish_time_ms: u64,
    /// Set if messages of several topics are printed.
    pub(crate) topic: Option<&'a TopicName>,
    /// Set if the message was delivered, and not only read.
    pub(crate) attempt: Option<u32>,
    /// Set if the broker was asked to decode it.
    pub(crate) decoded: Option<&'a DecodedRecord>,
}

impl<'a> From<&'a StoredRecord> for Shown<'a> {
    fn from(stored: &'a StoredRecord) -> Self {
        let (id, record, publish_time_ms) = (stored.id, &stored.record, stored.publish_time_ms);
        Self { id, record, publish_time_ms, topic: None, attempt: None, decoded: None }
    }
}

impl Serialize for Shown<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let Self { id, record, .. } = self;
        let mut map = to.serialize_map(None)?;
        if let Some(topic) = self.topic {
            map.serialize_entry("topic", &topic.to_string())?;
        }
        map.serialize_entry("segment", &id.segment)?;
        map.serialize_entry("offset", &id.offset)?;
        put(&mut map, "key", record.key.as_ref())?;
        put(&mut map, "value", record.value.as_ref())?;
        if let Some(decoded) = self.decoded.filter(|of| of.key.is_some() || of.value.is_some()) {
            map.serialize_entry("decoded", &Decoded(decoded))?;
        }
        let (texts, more) = split(&record.headers);
        map.serialize_entry("headers", &Headers(&texts))?;
        if !more.is_empty() {
            map.serialize_entry("more_headers", &more)?;
        }
        if let Some(time) = record.event_time_ms {
            map.serialize_entry("event_time_ms", &time)?;
        }
        if let Some(time) = record.deliver_at_ms {
            map.serialize_entry("deliver_at_ms", &time)?;
        }
        if record.priority > 0 {
            map.serialize_entry("priority", &record.priority)?;
        }
        if let Some(ttl_ms) = record.ttl_ms {
            map.serialize_entry("ttl_ms", &ttl_ms)?;
        }
        map.serialize_entry("publish_time_ms", &self.publish_time_ms)?;
        if let Some(attempt) = self.attempt {
            map.serialize_entry("attempt", &attempt)?;
        }
        map.end()
    }
}

/// The JSON of a key and a value, or why there is none, and the ids of their schemas.
struct Decoded<'a>(&'a DecodedRecord);

impl Serialize for Decoded<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(None)?;
        for (name, part) in [("key", &self.0.key), ("value", &self.0.value)] {
            let Some(part) = part else { continue };
            match serde_json::from_str::<&RawValue>(&part.json) {
                Ok(json) => map.serialize_entry(name, json)?,
                Err(_) => map.serialize_entry(&format!("{name}_error"), &part.error)?,
            }
            map.serialize_entry(&format!("{name}_schema_id"), &part.schema_id)?;
        }
        map.end()
    }
}

/// Writes bytes as text if they are UTF-8, else as base64.
fn put<M: SerializeMap>(map: &mut M, name: &str, bytes: Option<&Bytes>) -> Result<(), M::Error> {
    match bytes.map(|bytes| std::str::from_utf8(bytes).map_err(|_| bytes)) {
        None => map.serialize_entry(name, &()),
        Some(Ok(text)) => map.serialize_entry(name, text),
        Some(Err(bytes)) => {
            map.serialize_entry(&format!("{name}_base64"), &BASE64_STANDARD.encode(bytes))
        }
    }
}

/// Splits headers into those that a JSON object of texts can hold, and the rest.
fn split(headers: &[(String, Bytes)]) -> (Vec<(&str, &str)>, Vec<MoreHeader<'_>>) {
    let (mut texts, mut more, mut names) = (Vec::new(), Vec::new(), BTreeSet::new());
    for (name, value) in headers {
        let is_first = names.insert(name);
        match std::str::from_utf8(value) {
            Ok(text) if is_first => texts.push((name.as_str(), text)),
            _ => more.push(MoreHeader { name, value }),
        }
    }
    (texts, more)
}

struct Headers<'a>(&'a [(&'a str, &'a str)]);

impl Serialize for Headers<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(self.0.iter().copied())
    }
}

struct MoreHeader<'a> {
    name: &'a str,
    value: &'a Bytes,
}

impl Serialize for MoreHeader<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(None)?;
        map.serialize_entry("name", self.name)?;
        put(&mut map, "value", Some(self.value))?;
        map.end()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn shown(record: &Record) -> String {
        let id = MessageId { segment: 3, offset: 7 };
        let topic = TopicName::parse("a/b/c").ok();
        let (topic, attempt) = (topic.as_ref(), Some(2));
        let shown = Shown { id, record, publish_time_ms: 1_000, topic, attempt, decoded: None };
        serde_json::to_string(&shown).expect("serializable")
    }

    prop_compose! {
        fn bytes()(text in any::<bool>(), all in ".{0,12}", raw: Vec<u8>) -> Bytes {
            if text { all.into() } else { raw.into() }
        }
    }

    proptest! {
        #[test]
        fn a_consumed_line_can_be_published_unchanged(
            key in prop::option::of(bytes()),
            value in prop::option::of(bytes()),
            headers in prop::collection::vec(("[ab]{0,2}", bytes()), 0..5),
            event_time_ms: Option<u64>,
        ) {
            let mut record = Record::null();
            (record.key, record.value, record.event_time_ms) = (key, value, event_time_ms);
            record.headers = headers;
            let mut back = read(shown(&record).as_bytes()).expect("our own form");
            // Headers that an object can hold are written first, so the order may change.
            back.headers.sort();
            record.headers.sort();
            prop_assert_eq!(back, record);
        }

        #[test]
        fn no_line_panics(line: Vec<u8>, text in r#"[\{\}\[\]":,a-z0-9 ]{0,40}"#) {
            let _ = (read(&line), read(text.as_bytes()));
        }
    }

    #[test]
    fn json_is_kept_byte_for_byte() {
        for json in [
            r#"{"wei":123456789012345678901234567890,"price":19.90,"b":1,"a":2}"#,
            "1E400",
            "-0.0",
            "0.1000000000000000055511151231257827",
            r#"[ 1 , {"a" :"\u00e4"} ]"#,
            "true",
        ] {
            let record = read(format!(r#" {{ "value" : {json} }} "#).as_bytes()).expect("valid");
            assert_eq!(record.value.as_deref(), Some(json.as_bytes()));
        }
    }

    #[test]
    fn null_is_no_empty_value_and_no_text() {
        let value = |line: &str| read(line.as_bytes()).expect("valid").value;
        assert_eq!(value(r#"{"key":"k","value":null}"#), None);
        assert_eq!(value(r#"{"key":"k","value":""}"#), Some(Bytes::new()));
        assert_eq!(value(r#"{"key":"k","value":"null"}"#).as_deref(), Some(&b"null"[..]));
        assert!(shown(&Record::null()).contains(r#""value":null"#));
    }

    #[test]
    fn a_wrong_line_says_what_to_write() {
        for (line, words) in [
            (&b"nonsense"[..], "not JSON"),
            (b"7", "not an object"),
            (br#"[{"value":"v"}]"#, "jq -c '.[]'"),
            (b"{", "jq -c"),
            (b"{\0\"\0", "UTF-16"),
            (b"{\"value\":\"\xfc\"}", "UTF-8"),
            (br#"{"value":1}{"value":2}"#, "column 12"),
            (b"{\"value\":1}\r{\"value\":2}", "CR alone"),
            (b"{}", "no \"value\""),
            (br#"{"value":"v","keey":"k"}"#, "keey"),
            (br#"{"value":"v","key":7}"#, r#"write "key":"7""#),
            (br#"{"value":"v","key":{"a":"b"}}"#, r#"write "key":"{\"a\":\"b\"}""#),
            (br#"{"value":"v","key":"k","key_base64":"AA=="}"#, "two keys"),
            (br#"{"value":"v","value_base64":"AA=="}"#, "two values"),
            (br#"{"value":"v","headers":{"a":1}}"#, r#"write "a":"1""#),
            (br#"{"value":"v","headers":{"a":null}}"#, "null"),
            (br#"{"value":"v","headers":["a"]}"#, "object of strings"),
            (br#"{"value":"v","more_headers":[{"name":"a"}]}"#, "more_headers"),
            (br#"{"value":"v","event_time_ms":"7"}"#, "without quotes"),
            (br#"{"value":"v","deliver_at_ms":1.5}"#, "whole milliseconds"),
            (br#"{"value_base64":"%"}"#, "base64"),
        ] {
            let error = read(line).expect_err("wrong");
            assert!(error.contains(words), "{error}");
        }
    }
}
