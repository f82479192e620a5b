//! Compression in `Send`: inflates the messages of a call, and compresses each segment's batch.

use bytes::Bytes;
use geminga_base::{config::FRAME_OVERHEAD_BYTES, errors::Refusal};
use geminga_core::{Session, context::SharedContext};
use geminga_proto::{
    Feature,
    reason::Reason,
    records::{self, Records},
    v1::{self, Batch, Codec, SendRequest},
};
use geminga_publish::{INFLATE_INLINE_BYTES_MAX, inflate_elsewhere};
use prost::Message;

use crate::{FIELDS_MAX, OutgoingMessage, at_most, count_fields};

/// The feature level from which every broker takes compressed messages. A caller's next call may reach any of them.
pub(crate) const LEVEL: u32 = Feature::ReadCalls.level();
/// The estimated memory of a decoded field.
const FIELD_BYTES: usize = 128;

/// Moves the messages out of a request that passed the permission check. A compressed one keeps its codec.
pub(crate) async fn take_messages(
    core: &SharedContext,
    session: &Session,
    request: &mut SendRequest,
) -> Result<Vec<OutgoingMessage>, Refusal> {
    let Some(compressed) = &mut request.compressed else {
        return Ok(request.messages.drain(..).map(OutgoingMessage::from).collect());
    };
    let words = "Send does not accept compressed messages until every node is upgraded";
    core.feature_level.check(LEVEL, words, core.catalog.store()).await?;
    if !request.messages.is_empty() {
        return Err(Refusal::request("a call has either messages or compressed, not both"));
    }
    let Ok(codec) = Codec::try_from(compressed.codec) else {
        return Err(Refusal::request(format!("codec {} is unknown", compressed.codec)));
    };
    let (size, count) = (compressed.uncompressed_size, compressed.count);
    if count == 0 {
        return Err(Refusal::request("compressed.count is 0: there is no message to send"));
    }
    at_most("the number of messages", count as usize)?;
    let (bytes, limit) = (size as usize, session.config().limits.batch_bytes_max);
    if bytes > limit as usize + FRAME_OVERHEAD_BYTES {
        let words = format!("the messages have {bytes} bytes, at most {limit} are allowed");
        return Err(Refusal::new(Reason::MessageTooLarge, words).with("batch_bytes_max", limit));
    }
    let payload = std::mem::take(&mut compressed.payload);
    session.charge_received((payload.len() + bytes) as u64)?;
    // A `MessageList` is framed as a `RecordBatch` is.
    let inflate = move || Records::open(codec, size, count, payload);
    let opened = match bytes > INFLATE_INLINE_BYTES_MAX {
        true => Box::pin(inflate_elsewhere(inflate)).await,
        false => inflate(),
    };
    let mut list = opened.map_err(unreadable)?;
    let (mut encoded, mut fields) = (Vec::<Bytes>::new(), 0);
    while let Some(message) = list.read_bytes().map_err(unreadable)? {
        fields += 1 + count_fields(&message, None);
        encoded.push(message);
    }
    if fields > FIELDS_MAX {
        let words = format!("the call has more than {FIELDS_MAX} messages and headers");
        return Err(Refusal::request(words));
    }
    session.charge_received((bytes + fields * FIELD_BYTES) as u64)?;
    let decoded = encoded.into_iter().map(v1::Message::decode);
    decoded.map(|message| message.map(OutgoingMessage::from).map_err(unreadable)).collect()
}

fn unreadable(why: impl std::fmt::Display) -> Refusal {
    Refusal::request(format!("the compressed messages cannot be read: {why}"))
}

/// The batch with this codec, unless that would not make it smaller.
pub(crate) async fn compress(batch: Batch, codec: Codec) -> Batch {
    let plain = batch.payload.clone();
    let pack = move || records::compress(codec, &plain);
    let packed = match batch.payload.len() > INFLATE_INLINE_BYTES_MAX {
        true => inflate_elsewhere(pack).await,
        false => pack(),
    };
    match packed {
        Some(payload) => Batch { codec: codec.into(), payload, ..batch },
        None => batch,
    }
}
