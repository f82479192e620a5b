//! An AMQP message as a stored record, and any record as an AMQP message. Pure.
//!
//! The body is the value and the routing key the subject. Scalar properties and headers are text headers, for filters and for other
//! protocols. AMQP clients get the message back from one binary header, which has it exactly:
//! ```text
//! geminga-amqp = 1 | exchange | routing key | table with CC, BCC, the passed queues and the publisher | property flags and values
//! ```

use std::collections::BTreeSet;

use bytes::{Buf, Bytes};
use geminga_core::Refusal;
use geminga_proto::{
    SUBJECT_HEADER,
    inbox::{CORRELATION_ID, REPLY_TO},
    index::{Schedule, TTL_MS_MAX},
    v1::{Header, Record},
};

use crate::{
    names::with_tildes,
    properties::AmqpProperties,
    table::{
        FieldValue, MalformedAmqp, SHORT_BYTES_MAX, Table, read_long, read_short, write_short,
    },
};

const ENVELOPE_HEADER: &str = "geminga-amqp";
const ENVELOPE_FORMAT: u8 = 1;
/// The header in which AMQP clients give and get a message's key.
const KEY_HEADER: &str = "geminga-key";
const PERSISTENT: u8 = 2;
const CC: &str = "CC";
const BCC: &str = "BCC";
const PASSED: &str = "passed";
const PUBLISHER: &str = "publisher";

/// The properties that are text headers of a record, by the names of those headers.
macro_rules! text_properties {
    ($($borrow:tt)+) => {
        [
            ("content-type", $($borrow)+.content_type),
            ("content-encoding", $($borrow)+.content_encoding),
            (CORRELATION_ID, $($borrow)+.correlation_id),
            (REPLY_TO, $($borrow)+.reply_to),
            ("message-id", $($borrow)+.message_id),
            ("type", $($borrow)+.kind),
            ("app-id", $($borrow)+.app_id),
        ]
    };
}

/// A message as a client publishes it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AmqpMessage {
    pub exchange: String,
    pub routing_key: String,
    pub properties: AmqpProperties,
    pub body: Bytes,
}

/// A message as a client receives it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AmqpDelivery {
    pub exchange: Bytes,
    pub routing_key: Bytes,
    /// The flags and values of the content header.
    pub properties: Bytes,
    pub body: Bytes,
}

/// The queues that get a copy of a message beyond its routing key, and those that do not. They are stored with it, for its dead letter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Copies {
    pub cc: Vec<String>,
    pub bcc: Vec<String>,
    /// The queues in which it has died since a client last published or rejected it. It is not routed to them again.
    pub passed: Vec<String>,
    /// The principal that sent it into a delay topic, and its groups. Their DENY entries apply when it is due.
    pub publisher: Vec<String>,
}

impl Copies {
    /// The keys in the headers `CC` and `BCC`.
    ///
    /// # Errors
    /// INVALID_REQUEST if one of them is no array.
    pub(crate) fn of(headers: Option<&Table>) -> Result<Self, Refusal> {
        Ok(Self { cc: names_in(headers, CC)?, bcc: names_in(headers, BCC)?, ..Self::default() })
    }

    fn of_stored(table: &Table) -> Self {
        let [cc, bcc, passed, publisher] = [CC, BCC, PASSED, PUBLISHER]
            .map(|name| names_in(Some(table), name).unwrap_or_default());
        Self { cc, bcc, passed, publisher }
    }

    fn table(&self) -> Table {
        let lists = [
            (CC, &self.cc),
            (BCC, &self.bcc),
            (PASSED, &self.passed),
            (PUBLISHER, &self.publisher),
        ]
        .into_iter()
        .filter(|list| !list.1.is_empty());
        let array = |keys: &[String]| {
            FieldValue::Array(keys.iter().map(|key| FieldValue::text(key)).collect())
        };
        Table(lists.map(|(name, keys)| (name.to_owned(), array(keys))).collect())
    }
}

fn names_in(table: Option<&Table>, field: &str) -> Result<Vec<String>, Refusal> {
    match table.and_then(|table| table.get(field)) {
        None => Ok(Vec::new()),
        Some(FieldValue::Array(names)) => {
            let names = names.iter().filter_map(FieldValue::as_str);
            Ok(names.filter(|name| name.len() <= SHORT_BYTES_MAX).map(str::to_owned).collect())
        }
        Some(_) => Err(Refusal::request(format!(
            "invalid message: the header {field} must be an array of routing keys"
        ))),
    }
}

impl AmqpMessage {
    /// The TTL that the property `expiration` gives.
    ///
    /// # Errors
    /// INVALID_REQUEST.
    pub(crate) fn ttl_ms(&self) -> Result<Option<u64>, Refusal> {
        let Some(text) = &self.properties.expiration else { return Ok(None) };
        let text = String::from_utf8_lossy(text);
        match text.parse::<u64>() {
            Ok(ttl_ms) if ttl_ms <= TTL_MS_MAX => Ok(Some(ttl_ms)),
            _ => Err(Refusal::request(format!(
                "invalid expiration '{text}': it must be a number of milliseconds from 0 to {TTL_MS_MAX}"
            ))),
        }
    }

    /// The header with all that only AMQP needs. Consumers do not get the header `BCC`.
    fn envelope(&self, copies: &Copies) -> Header {
        let properties = &self.properties;
        let mut envelope = Vec::with_capacity(128);
        envelope.push(ENVELOPE_FORMAT);
        write_short(self.exchange.as_bytes(), &mut envelope);
        write_short(self.routing_key.as_bytes(), &mut envelope);
        copies.table().append(&mut envelope);
        match properties.headers.as_ref().filter(|headers| headers.get(BCC).is_some()) {
            None => properties.append(&mut envelope),
            Some(headers) => {
                let mut headers = headers.clone();
                headers.remove(BCC);
                AmqpProperties { headers: Some(headers), ..properties.clone() }
                    .append(&mut envelope);
            }
        }
        Header { name: ENVELOPE_HEADER.to_owned(), value: envelope.into() }
    }

    /// The record that stores it.
    pub(crate) fn record(&self, copies: &Copies) -> Record {
        let properties = &self.properties;
        let mut record = Record {
            value: Some(self.body.clone()),
            event_time_ms: properties.timestamp.and_then(|seconds| seconds.checked_mul(1_000)),
            ..with_headers(properties, self.routing_key.as_bytes())
        };
        record.more_headers.push(self.envelope(copies));
        record
    }

    /// Takes the publisher out of this message's record, so that the readers of a queue do not see its name.
    pub(crate) fn forget_publisher(&self, copies: &Copies, record: &mut Record) {
        if !copies.publisher.is_empty() {
            let without = self.envelope(&Copies { publisher: Vec::new(), ..copies.clone() });
            record.more_headers.retain(|header| header.name != ENVELOPE_HEADER);
            record.more_headers.push(without);
        }
    }

    /// The message in a record of this queue, whoever published it. A record of another protocol is taken as published to the default
    /// exchange. If such a client has changed the headers of an AMQP message, its changes count.
    pub(crate) fn of_record(mut record: Record, queue: &str) -> (Self, Copies) {
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        let body = record.value.take().unwrap_or_default();
        let (mut message, copies, original) = match Envelope::of(&record) {
            Some(Envelope { exchange, routing_key, copies, decoded: properties, .. }) => {
                let original = fields_of(with_headers(&properties, &routing_key));
                let (exchange, routing_key) = (text(&exchange), text(&routing_key));
                let copies = Copies::of_stored(&Table::of_stored(&copies));
                record.headers.remove(ENVELOPE_HEADER);
                record.more_headers.retain(|header| header.name != ENVELOPE_HEADER);
                (Self { exchange, routing_key, properties, body }, copies, original)
            }
            None => {
                let properties = AmqpProperties {
                    delivery_mode: Some(PERSISTENT),
                    timestamp: record.event_time_ms.map(|ms| ms / 1_000),
                    ..AmqpProperties::default()
                };
                let (exchange, routing_key) = (String::new(), queue.to_owned());
                (Self { exchange, routing_key, properties, body }, Copies::default(), Vec::new())
            }
        };
        let mut fields = fields_of(record);
        let (before, now) = (BTreeSet::from_iter(&original), BTreeSet::from_iter(&fields));
        let removed: BTreeSet<&str> =
            original.iter().filter(|field| !now.contains(field)).map(|field| &*field.0).collect();
        let were_headers = message.remove_fields(removed);
        fields.retain(|field| !before.contains(field));
        message.add_fields(fields, &were_headers);
        (message, copies)
    }

    /// Returns the names that were headers.
    fn remove_fields<'a>(&mut self, mut names: BTreeSet<&'a str>) -> BTreeSet<&'a str> {
        if let Some(headers) = &mut self.properties.headers {
            headers.0.retain(|field| !names.contains(&*field.0));
        }
        if names.remove(SUBJECT_HEADER) {
            self.routing_key.clear();
        }
        for (name, property) in text_properties!(&mut self.properties) {
            property.take_if(|_| names.remove(name));
        }
        names
    }

    /// Takes a record's headers as the routing key, as properties, and else as headers. Those that `were_headers` stay headers.
    fn add_fields(&mut self, mut fields: Vec<(String, Bytes)>, were_headers: &BTreeSet<&str>) {
        let mut take = |name: &str| {
            let fits =
                |field: &(String, Bytes)| field.0 == name && field.1.len() <= SHORT_BYTES_MAX;
            fields
                .iter()
                .position(fits)
                .filter(|_| !were_headers.contains(name))
                .map(|at| fields.remove(at).1)
        };
        for (name, property) in text_properties!(&mut self.properties) {
            *property = take(name).or(property.take());
        }
        if let Some(Ok(subject)) = take(SUBJECT_HEADER).map(|text| String::from_utf8(text.into())) {
            self.routing_key = subject;
        }
        for (name, value) in fields.into_iter().filter(|field| field.0.len() <= SHORT_BYTES_MAX) {
            let value = match std::str::from_utf8(&value) {
                Ok(_) => FieldValue::Text(value),
                Err(_) => FieldValue::Bytes(value),
            };
            self.properties.headers.get_or_insert_default().0.push((name, value));
        }
    }
}

/// A record with only the key and the headers that filters and other protocols see of a message.
fn with_headers(properties: &AmqpProperties, routing_key: &[u8]) -> Record {
    let mut record = Record::default();
    let fields = properties.headers.iter().flat_map(|headers| &headers.0);
    for (name, value) in
        fields.filter(|field| ![ENVELOPE_HEADER, SUBJECT_HEADER, BCC].contains(&&*field.0))
    {
        match value {
            FieldValue::Array(_) | FieldValue::Table(_) | FieldValue::Void => {}
            FieldValue::Text(bytes) | FieldValue::Bytes(bytes) => {
                add_header(&mut record, name, bytes)
            }
            scalar => drop(record.headers.insert(name.clone(), scalar.to_json().to_string())),
        }
    }
    record.key = take_key(&mut record);
    for (name, value) in text_properties!(&properties) {
        value.iter().for_each(|bytes| add_header(&mut record, name, bytes));
    }
    if let Some(address) = record.headers.get(REPLY_TO).map(String::as_str).and_then(with_tildes) {
        record.headers.insert(REPLY_TO.to_owned(), address);
    }
    if !routing_key.is_empty() {
        let subject = String::from_utf8_lossy(routing_key).into_owned();
        record.headers.insert(SUBJECT_HEADER.to_owned(), subject);
    }
    record
}

fn take_key(record: &mut Record) -> Option<Bytes> {
    let binary = record.more_headers.iter().position(|header| header.name == KEY_HEADER);
    let binary = binary.map(|at| record.more_headers.remove(at).value);
    record.headers.remove(KEY_HEADER).map(Bytes::from).or(binary)
}

/// All headers of a record, and its key.
fn fields_of(record: Record) -> Vec<(String, Bytes)> {
    let mut fields: Vec<(String, Bytes)> =
        record.headers.into_iter().map(|(name, value)| (name, value.into())).collect();
    fields.sort();
    fields.extend(record.more_headers.into_iter().map(|header| (header.name, header.value)));
    fields.extend(record.key.map(|key| (KEY_HEADER.to_owned(), key)));
    fields
}

fn add_header(record: &mut Record, name: &str, value: &Bytes) {
    let name = name.to_owned();
    match std::str::from_utf8(value) {
        Ok(text) => drop(record.headers.insert(name, text.to_owned())),
        Err(_) => record.more_headers.push(Header { name, value: value.clone() }),
    }
}

impl AmqpDelivery {
    /// The message in a record of this queue, whoever published it.
    #[must_use]
    pub fn of(record: Record, queue: &str) -> Self {
        let unchanged = Envelope::of(&record).filter(|envelope| envelope.describes(&record));
        if let Some(Envelope { exchange, routing_key, properties, .. }) = unchanged {
            return Self {
                exchange,
                routing_key,
                properties,
                body: record.value.unwrap_or_default(),
            };
        }
        Self::encoded(AmqpMessage::of_record(record, queue).0)
    }

    /// As [`Self::of`]. A message of another protocol gets its priority and its TTL as properties.
    #[must_use]
    pub fn of_scheduled(record: Record, schedule: Schedule, queue: &str) -> Self {
        let Schedule { priority, ttl_ms, .. } = schedule;
        if (priority == 0 && ttl_ms.is_none()) || Envelope::header(&record).is_some() {
            return Self::of(record, queue);
        }
        let mut message = AmqpMessage::of_record(record, queue).0;
        message.properties.priority = u8::try_from(priority).ok().filter(|priority| *priority > 0);
        message.properties.expiration = ttl_ms.map(|ttl_ms| ttl_ms.to_string().into());
        Self::encoded(message)
    }

    fn encoded(AmqpMessage { exchange, routing_key, properties, body }: AmqpMessage) -> Self {
        Self {
            exchange: exchange.into(),
            routing_key: routing_key.into(),
            properties: properties.encode(),
            body,
        }
    }

    /// Adds the number of its earlier deliveries, as RabbitMQ's quorum queues do.
    pub fn set_delivery_count(&mut self, earlier: u32) {
        let Ok(mut properties) = AmqpProperties::decode(self.properties.clone()) else { return };
        properties
            .headers
            .get_or_insert_default()
            .set("x-delivery-count", FieldValue::I64(earlier.into()));
        self.properties = properties.encode();
    }
}

/// The parts of the binary header.
struct Envelope {
    exchange: Bytes,
    routing_key: Bytes,
    copies: Bytes,
    properties: Bytes,
    decoded: AmqpProperties,
}

impl Envelope {
    /// Any producer can write this header, so it is checked: a client that cannot read a message would never get past it.
    fn of(record: &Record) -> Option<Self> {
        Self::read(Self::header(record)?).ok()
    }

    fn header(record: &Record) -> Option<Bytes> {
        let binary = record.more_headers.iter().find(|header| header.name == ENVELOPE_HEADER);
        // A copy through another protocol turns the header into text if it happens to be UTF-8.
        let text = || record.headers.get(ENVELOPE_HEADER).map(|text| Bytes::from(text.clone()));
        binary.map(|header| header.value.clone()).or_else(text)
    }

    /// Whether the record is still as an AMQP client's publish has left it.
    fn describes(&self, record: &Record) -> bool {
        let original = with_headers(&self.decoded, &self.routing_key);
        let binary = record.more_headers.split_last().map(|(_envelope, others)| others);
        record.key == original.key
            && original.headers == record.headers
            && binary == Some(&original.more_headers[..])
    }

    fn read(mut rest: Bytes) -> Result<Self, MalformedAmqp> {
        if rest.try_get_u8()? != ENVELOPE_FORMAT {
            return Err(MalformedAmqp("the header has another format"));
        }
        let (exchange, routing_key) = (read_short(&mut rest)?, read_short(&mut rest)?);
        let copies = rest.clone();
        read_long(&mut rest)?;
        let decoded = AmqpProperties::decode(rest.clone())?;
        Ok(Self { exchange, routing_key, copies, properties: rest, decoded })
    }
}
