//! Splits delivered or peeked batches into single messages. If a batch cannot be decoded, each of its messages is still listed so
//! that it can be settled, and the first one carries the stored bytes.

use std::ops::Range;

use bytes::Bytes;
use geminga_proto::{
    index::Schedule,
    records::{Damaged, Records},
    v1::{Codec, Delivery, PayloadFormat, Record, done_request::Release},
};
use geminga_subscriptions::conversion::why_unconverted;
use prost::Message;

use crate::{fields, fields::FIELDS_MAX, received_id::ReceivedId};

/// One message of a delivery.
#[derive(Debug)]
pub struct DecodedMessage<'a> {
    pub segment: u32,
    pub offset: u64,
    pub delivery: &'a Delivery,
    pub content: Result<Record, UndecodableMessage>,
}

impl DecodedMessage<'_> {
    /// The id of this delivery in a `Done` request.
    #[must_use]
    pub fn id(&self) -> ReceivedId {
        let handle = self.delivery.handle.clone();
        ReceivedId { segment: self.segment, offset: self.offset, handle }
    }

    /// The delivery time, priority and TTL that the message was published with.
    #[must_use]
    pub fn schedule(&self) -> Schedule {
        self.delivery.schedule(self.offset)
    }

    #[must_use]
    pub fn priority(&self) -> u32 {
        self.schedule().priority
    }
}

/// Stored bytes that cannot be decoded as a message.
#[derive(Debug, PartialEq)]
pub struct UndecodableMessage {
    pub why: String,
    /// None if the first message of the batch has them.
    pub bytes: Option<Bytes>,
}

/// Splits off the first deliveries that fit the limit when decompressed, and at least one. Pulls and peeks count stored bytes, and
/// a few hundred of those may decompress to megabytes.
#[must_use]
pub fn within(deliveries: &[Delivery], bytes_max: usize) -> (&[Delivery], &[Delivery]) {
    let mut bytes = 0;
    let fitting = deliveries.iter().take_while(|delivery| {
        bytes += delivery.uncompressed_size as usize;
        bytes <= bytes_max
    });
    deliveries.split_at(fitting.count().max(1).min(deliveries.len()))
}

/// Releases for all messages of these deliveries. They use up no attempt, and the batches are not decoded.
#[must_use]
pub fn given_back(segment: u32, deliveries: &[Delivery]) -> Vec<Release> {
    let mut releases = Vec::new();
    for delivery in deliveries {
        for offset in delivery.deliver.iter().flat_map(|range| range.first..=range.last) {
            releases
                .push(ReceivedId { segment, offset, handle: delivery.handle.clone() }.given_back());
        }
    }
    releases
}

/// Calls `show` for every delivered message, in order.
pub fn each(segment: u32, deliveries: &[Delivery], show: impl FnMut(DecodedMessage<'_>)) {
    deliveries.iter().flat_map(|delivery| DeliveredMessages::of(segment, delivery)).for_each(show);
}

/// The delivered messages of one batch, in order. Each is decoded when it is asked for.
#[derive(Debug)]
pub struct DeliveredMessages<'a> {
    segment: u32,
    delivery: &'a Delivery,
    offsets: Range<u64>,
    records: Result<Records, UndecodableMessage>,
}

impl<'a> DeliveredMessages<'a> {
    #[must_use]
    pub fn of(segment: u32, delivery: &'a Delivery) -> Self {
        let offsets = delivery.base_offset..delivery.base_offset + u64::from(delivery.count);
        let undecodable =
            |Damaged(why)| UndecodableMessage { why, bytes: Some(delivery.payload.clone()) };
        Self { segment, delivery, offsets, records: open(delivery).map_err(undecodable) }
    }
}

impl<'a> Iterator for DeliveredMessages<'a> {
    type Item = DecodedMessage<'a>;

    fn next(&mut self) -> Option<DecodedMessage<'a>> {
        let delivery = self.delivery;
        loop {
            let offset = self.offsets.next()?;
            let is_wanted =
                delivery.deliver.iter().any(|range| range.first <= offset && offset <= range.last);
            let content = match &mut self.records {
                Ok(records) => {
                    let bytes = records.read_bytes().ok()??; // as many as were counted
                    if !is_wanted {
                        continue;
                    }
                    decode(bytes.clone())
                        .map_err(|why| UndecodableMessage { why, bytes: Some(bytes) })
                }
                Err(_) if !is_wanted => continue,
                Err(batch) => {
                    Err(UndecodableMessage { why: batch.why.clone(), bytes: batch.bytes.take() })
                }
            };
            return Some(DecodedMessage { segment: self.segment, offset, delivery, content });
        }
    }
}

fn decode(record: Bytes) -> Result<Record, String> {
    if fields::count(&record, None) > FIELDS_MAX {
        return Err(format!("it has more than {FIELDS_MAX} headers"));
    }
    Record::decode(record).map_err(|error| error.to_string())
}

fn open(delivery: &Delivery) -> Result<Records, Damaged> {
    let known = PayloadFormat::try_from(delivery.format);
    if !matches!(known, Ok(PayloadFormat::Unspecified | PayloadFormat::Native)) {
        return Err(why_unconverted(delivery));
    }
    let codec = Codec::try_from(delivery.codec)
        .map_err(|_| Damaged(format!("the payload's codec {} is unknown", delivery.codec)))?;
    let (size, count) = (delivery.uncompressed_size, delivery.count);
    Records::open(codec, size, count, delivery.payload.clone())
}

#[cfg(test)]
mod tests {
    use geminga_proto::v1::{OffsetRange, RecordBatch};

    use super::*;

    fn delivery(payload: Bytes, count: u32) -> Delivery {
        Delivery {
            base_offset: 10,
            count,
            uncompressed_size: payload.len() as u32,
            payload,
            deliver: vec![OffsetRange { first: 11, last: 12 }],
            ..Delivery::default()
        }
    }

    fn batch(values: &[&'static str]) -> Bytes {
        let record =
            |value: &&'static str| Record { value: Some((*value).into()), ..Record::default() };
        RecordBatch { records: values.iter().map(record).collect() }.encode_to_vec().into()
    }

    fn all(deliveries: &[Delivery]) -> Vec<(u64, Result<Bytes, UndecodableMessage>)> {
        let mut all = Vec::new();
        each(0, deliveries, |seen| {
            all.push((seen.offset, seen.content.map(|record| record.value.unwrap_or_default())));
        });
        all
    }

    #[test]
    fn deliveries_beyond_the_decompressed_limit_are_released_except_the_first() {
        let large = Delivery { uncompressed_size: 600, ..delivery("junk".into(), 3) };
        let three = [large.clone(), large.clone(), large];
        assert_eq!([0, 1_200, 1_800].map(|limit| within(&three, limit).0.len()), [1, 2, 3]);
        let ids = given_back(0, within(&three, 1_200).1).into_iter();
        let offsets: Vec<_> =
            ids.map(|one| ReceivedId::parse(&one.id).expect("an id").offset).collect();
        assert_eq!((offsets, within(&[], 0).0.len()), (vec![11, 12], 0));
    }

    #[test]
    fn a_record_of_countless_headers_is_not_decoded() {
        let record = Bytes::from([0x2a, 0].repeat(FIELDS_MAX + 1));
        assert!(decode(record.slice(2..)).is_ok() && decode(record).is_err());
    }

    #[test]
    fn only_what_was_delivered_is_seen() {
        let seen = all(&[delivery(batch(&["a", "b", "c"]), 3)]);
        assert_eq!(seen, [(11, Ok("b".into())), (12, Ok("c".into()))]);
    }

    #[test]
    fn a_batch_that_cannot_be_decoded_hides_no_message_and_no_neighbour() {
        let good = delivery(batch(&["a", "b", "c"]), 3);
        let payload = Bytes::from_static(b"no record batch");
        let (format, codec) = (7, 9);
        for bad in [
            delivery(payload.clone(), 3),
            Delivery { format, ..delivery(payload.clone(), 3) },
            Delivery { codec, ..delivery(payload.clone(), 3) },
        ] {
            let seen = all(&[good.clone(), bad, good.clone()]);
            let offsets: Vec<u64> = seen.iter().map(|(offset, _)| *offset).collect();
            assert_eq!(offsets, [11, 12, 11, 12, 11, 12]);
            assert!(seen[..2].iter().chain(&seen[4..]).all(|(_, content)| content.is_ok()));
            let bytes = |n: usize| seen[n].1.as_ref().expect_err("no message").bytes.clone();
            assert_eq!((bytes(2), bytes(3)), (Some(payload.clone()), None));
        }
    }

    #[test]
    fn one_record_that_cannot_be_decoded_leaves_the_others_of_its_batch() {
        let mut payload = batch(&["a", "b"]).to_vec();
        payload.extend_from_slice(&[0x0a, 2, 0x0a, 9]); // a record whose key is longer than the record
        let seen = all(&[delivery(payload.into(), 3)]);
        assert_eq!(seen[0], (11, Ok("b".into())));
        let undecodable = seen[1].1.as_ref().expect_err("no message");
        assert_eq!(undecodable.bytes.as_deref(), Some(&[0x0a, 9][..]));
    }
}
