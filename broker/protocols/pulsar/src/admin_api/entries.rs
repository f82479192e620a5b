//! Message ids, and an entry as an HTTP response: its metadata in headers, its payload in the body.

use axum::{
    http::{HeaderMap, HeaderValue, StatusCode},
    response::IntoResponse,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use geminga_core::{Session, Topic};
use geminga_http::HttpError;
use geminga_proto::{
    reason::Reason,
    v1::{
        Locate, Located, PayloadFormat, PeekRequest, PeekResponse, ReadFrom,
        read_from::From as Place,
    },
};
use geminga_records::pulsar::{self, Frame};
use prost::Message;
use serde_json::json;

use super::{Answer, Asked, date, found, refusal, topics::Target};
use crate::{PulsarServices, names::ledger_of};

/// A longer value, such as a large key, is left out: clients limit the size of headers.
const HEADER_BYTES_MAX: usize = 1_024;
/// Above the size of any message, so that none is cut into chunks.
const FRAME_BYTES_MAX: usize = 1 << 30;

/// One segment, as the caller reads it for a subscription or without one.
pub(super) struct Log<'a> {
    pub(super) services: &'a PulsarServices,
    pub(super) session: &'a Session,
    pub(super) topic: &'a Topic,
    pub(super) segment: u32,
    /// Empty for none.
    pub(super) subscription: &'a str,
}

impl<'a> Log<'a> {
    pub(super) fn of(
        asked: &Asked<'a>,
        target: &'a Target,
        subscription: &'a str,
    ) -> Result<Self, HttpError> {
        Ok(Self::of_segment(asked, &target.topic, target.segment()?, subscription))
    }

    pub(super) fn of_segment(
        asked: &Asked<'a>,
        topic: &'a Topic,
        segment: u32,
        subscription: &'a str,
    ) -> Self {
        Self { services: asked.services, session: asked.session, topic, segment, subscription }
    }

    fn request(&self, from: Option<Place>) -> PeekRequest {
        PeekRequest {
            topic: self.topic.name.to_string(),
            segment: self.segment,
            from: Some(ReadFrom { from }),
            stored_format: PayloadFormat::Pulsar.into(),
            ..Default::default()
        }
    }

    /// The first message at or after a place; without a place the last message. A time is one of the broker's clock.
    pub(super) async fn locate(&self, from: Option<Place>) -> Result<Option<Located>, HttpError> {
        Ok(self.search(from, PayloadFormat::Unspecified).await?.located)
    }

    /// Locates the first message that consumers see with this publish time or a later one.
    pub(super) async fn published_from(&self, time_ms: u64) -> Result<PeekResponse, HttpError> {
        self.search(Some(Place::TimeMs(time_ms)), PayloadFormat::Pulsar).await
    }

    async fn search(
        &self,
        from: Option<Place>,
        seen_as: PayloadFormat,
    ) -> Result<PeekResponse, HttpError> {
        let locate = Locate {
            last: from.is_none(),
            subscription: self.subscription.to_owned(),
            ..Default::default()
        };
        let request = PeekRequest {
            locate: Some(locate),
            stored_format: seen_as.into(),
            ..self.request(from)
        };
        Ok(self.services.subscriptions.peek(self.session, request).await?)
    }

    /// The entry that begins at this offset.
    pub(super) async fn show(&self, offset: u64) -> Answer {
        let peeked = self
            .services
            .subscriptions
            .peek_charged(self.session, self.request(Some(Place::Offset(offset))))
            .await?;
        let delivery = peeked.deliveries.first().ok_or_else(missing)?;
        // Messages of other protocols are shown with their bytes unchanged.
        let entry = pulsar::entries(delivery, FRAME_BYTES_MAX, |_, _| None).into_iter().next();
        let entry = entry.filter(|entry| entry.offset == offset).ok_or_else(missing)?;
        let corrected = Frame::of(&entry.frame)
            .ok()
            .and_then(|frame| frame.published_by(delivery.publish_time_ms));
        let frame = Frame::of(corrected.as_ref().unwrap_or(&entry.frame))
            .map_err(|error| HttpError::new(Reason::ReadDamaged, error.to_string()))?;
        Ok(response(frame, &format!("{}:{offset}", ledger_of(self.topic))).into_response())
    }
}

pub(super) fn end_of(entry: &Located) -> u64 {
    entry.base_offset + u64::from(entry.count)
}

pub(super) fn missing() -> HttpError {
    refusal(StatusCode::NOT_FOUND, "Message not found")
}

pub(super) async fn last_id(asked: &Asked<'_>, target: &Target) -> Answer {
    let last = Log::of(asked, target, "")?.locate(None).await?;
    let index = last.filter(|last| last.is_batch).map(|last| last.offset - last.base_offset);
    id(target, last.map(|last| last.base_offset), index)
}

/// The id of the first entry that was published at or after a time.
pub(super) async fn id_at(asked: &Asked<'_>, target: &Target, time_ms: u64) -> Answer {
    let first = Log::of(asked, target, "")?.published_from(time_ms).await?.located;
    id(target, Some(first.ok_or_else(missing)?.base_offset), None)
}

fn id(target: &Target, entry: Option<u64>, batch_index: Option<u64>) -> Answer {
    let or_none = |number: Option<u64>| number.map_or(-1, u64::cast_signed);
    found(json!({
        "ledgerId": ledger_of(&target.topic),
        "entryId": or_none(entry),
        "partitionIndex": or_none(target.partition.map(u64::from)),
        "batchIndex": or_none(batch_index),
    }))
}

pub(super) async fn by_id(asked: &Asked<'_>, target: &Target, ledger: i64, entry: i64) -> Answer {
    let log = Log::of(asked, target, "")?;
    let is_ours = u64::try_from(ledger) == Ok(ledger_of(&target.topic));
    log.show(u64::try_from(entry).ok().filter(|_| is_ours).ok_or_else(missing)?).await
}

/// The head of a message within a batch, in Pulsar's encoding.
#[derive(Clone, PartialEq, Message)]
struct BatchedMessage {
    #[prost(message, repeated, tag = "1")]
    properties: Vec<Property>,
    #[prost(bytes = "vec", optional, tag = "2")]
    key: Option<Vec<u8>>,
    #[prost(int32, required, tag = "3")]
    payload_size: i32,
}

#[derive(Clone, PartialEq, Message)]
struct Property {
    #[prost(bytes = "vec", required, tag = "1")]
    name: Vec<u8>,
    #[prost(bytes = "vec", required, tag = "2")]
    value: Vec<u8>,
}

fn response(frame: Frame<'_>, id: &str) -> (HeaderMap, Bytes) {
    let head = frame.metadata();
    let (body, batch_size) = match frame.inflated() {
        // Encrypted, or a chunk.
        Err(_) => (frame.body(), None),
        Ok(body) if head.batch_size.is_some() || frame.properties().next().is_none() => {
            (body, head.batch_size)
        }
        // Java's client finds properties only in headers with capitals, which HTTP libraries do not keep. It finds those of a batch.
        Ok(body) => (batch_of_one(frame, &body), Some(1)),
    };
    let text = |text: String| Some(text.into_bytes());
    let time = |ms: u64| date(ms).filter(|_| ms > 0).and_then(text);
    let flag = |is_set: bool| is_set.then(|| b"true".to_vec());
    let encoded = |bytes: Option<&[u8]>| bytes.and_then(|bytes| text(STANDARD.encode(bytes)));
    let values = [
        ("content-type", Some(b"application/octet-stream".to_vec())),
        ("x-content-type-options", Some(b"nosniff".to_vec())),
        ("x-pulsar-message-id", text(id.to_owned())),
        ("x-pulsar-publish-time", time(head.publish_time_ms)),
        ("x-pulsar-event-time", time(head.event_time_ms)),
        ("x-pulsar-deliver-at-time", time(head.deliver_at_ms)),
        ("x-pulsar-producer-name", Some(head.producer_name.to_vec())),
        ("x-pulsar-sequence-id", text(head.sequence_id.cast_signed().to_string())),
        ("x-pulsar-partition-key", head.key.map(<[u8]>::to_vec)),
        ("x-pulsar-partition-key-b64-encoded", flag(head.is_key_base64)),
        ("x-pulsar-base64-ordering-key", encoded(head.ordering_key)),
        ("x-pulsar-base64-schema-version", encoded(head.schema_version)),
        ("x-pulsar-null-value", flag(head.is_null)),
        ("x-pulsar-is-encrypted", flag(head.is_encrypted)),
        ("x-pulsar-num-batch-message", batch_size.and_then(|size| text(size.to_string()))),
    ];
    let mut headers = HeaderMap::new();
    for (name, value) in values {
        let value = value.filter(|value| value.len() <= HEADER_BYTES_MAX);
        if let Some(value) = value.and_then(|value| HeaderValue::from_bytes(&value).ok()) {
            headers.insert(name, value);
        }
    }
    (headers, body)
}

fn batch_of_one(frame: Frame<'_>, payload: &[u8]) -> Bytes {
    let properties = frame
        .properties()
        .map(|(name, value)| Property { name: name.to_vec(), value: value.to_vec() });
    let head = BatchedMessage {
        properties: properties.collect(),
        key: frame.metadata().key.map(<[u8]>::to_vec),
        payload_size: payload.len() as i32,
    };
    let head = head.encode_to_vec();
    [&(head.len() as u32).to_be_bytes()[..], &head[..], payload].concat().into()
}
