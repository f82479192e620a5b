//! A sealed batch: its wire content, and the callers waiting for its receipt. Pure.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use geminga_proto::{
    index::NO_TTL,
    reason::Reason,
    records::Records,
    v1::{
        self, Codec, DurabilityLevel, PayloadFormat, PublishFrame, RecordIndex,
        publish_frame::Frame,
    },
};
use geminga_runtime::telemetry::TraceContext;
use tokio::time::Instant;

use super::{
    MESSAGE_OVERHEAD_BYTES,
    answer::Ticket,
    batcher::{Asks, Cut, Queued, Waiters},
    chain::{Chain, Link, Placed},
};
use crate::{
    codec::{Compression, compress, put_record, read_record, record_len},
    error::Error,
    message::{Level, MessageId, Receipt},
    record::Record,
};

const OWN: &str = "this producer encoded the batch";

/// A sealed batch.
pub(super) struct Content {
    codec: Codec,
    payload: Bytes,
    uncompressed: u32,
    index: RecordIndex,
    /// The first message's index among all messages of this stream.
    pub(super) number: u64,
    asks: Asks,
    /// Empty unless the messages are numbered.
    sequences: Vec<u64>,
    /// An invalid message was removed, which a stored copy from an earlier stream would still have.
    has_shrunk: bool,
    waiters: Waiters,
    trace: Option<TraceContext>,
}

impl Content {
    pub(super) fn seal(cut: Cut, compression: Compression) -> Self {
        let uncompressed = cut.records.len() as u32;
        let (codec, payload) = compress(cut.records, compression);
        Self {
            codec,
            payload,
            uncompressed,
            index: RecordIndex {
                key_hash: cut.hashes,
                has_key: cut.has_key,
                deliver_at_ms: cut.deliver_at_ms,
                priority: cut.priority,
                ttl_ms: cut.ttl_ms,
                ..RecordIndex::default()
            },
            asks: cut.asks,
            sequences: cut.sequences,
            has_shrunk: false,
            number: cut.number,
            waiters: cut.waiters,
            trace: cut.trace,
        }
    }

    /// Unpacks a batch that is not stored, and passes its messages to `queue` in order.
    pub(super) fn requeue(self, deadline: Instant, mut queue: impl FnMut(Queued) -> Ticket) {
        let Self { codec, payload, uncompressed, index, asks, mut waiters, .. } = self;
        let count = waiters.len() as u32;
        let mut records = Records::open(codec, uncompressed, count, payload).expect(OWN);
        let mut tickets = Vec::with_capacity(waiters.len());
        for (at, &hash) in index.key_hash.iter().enumerate() {
            let mut record =
                read_record(records.read_bytes().ok().flatten().expect(OWN)).expect(OWN);
            record.deliver_at_ms = index.deliver_at_ms.get(at).copied().filter(|time| *time > 0);
            record.priority = index.priority.get(at).copied().unwrap_or_default();
            let ttl_ms = index.ttl_ms.get(at).copied().filter(|ttl_ms| *ttl_ms != NO_TTL);
            record.ttl_ms = ttl_ms.map(i64::cast_unsigned);
            let size = record_len(&record);
            let (permit, txn) = waiters.split_off((size + MESSAGE_OVERHEAD_BYTES) as u64);
            tickets.push(queue(Queued { asks, record, size, hash, deadline, permit, txn }));
        }
        waiters.forward(tickets);
    }

    /// The encoded records and the index of the messages at these positions.
    fn select(&self, keeps: &dyn Fn(u32) -> bool) -> (Bytes, RecordIndex) {
        let (all, payload) = (&self.index, self.payload.clone());
        let count = all.key_hash.len() as u32;
        let mut records = Records::open(self.codec, self.uncompressed, count, payload).expect(OWN);
        let (mut kept, mut key_hash) = (BytesMut::new(), Vec::new());
        for (at, hash) in (0..).zip(&all.key_hash) {
            let encoded = records.read_bytes().ok().flatten().expect(OWN);
            if keeps(at) {
                put_record(&mut kept, &read_record(encoded).expect(OWN));
                key_hash.push(*hash);
            }
        }
        let index = RecordIndex {
            key_hash,
            has_key: select_sparse(&all.has_key, keeps, false),
            deliver_at_ms: select_sparse(&all.deliver_at_ms, keeps, 0),
            priority: select_sparse(&all.priority, keeps, 0),
            ttl_ms: select_sparse(&all.ttl_ms, keeps, NO_TTL),
            ..RecordIndex::default()
        };
        (kept.freeze(), index)
    }

    fn retain(&mut self, keeps: &dyn Fn(u32) -> bool, compression: Compression) {
        let (records, index) = self.select(keeps);
        (self.uncompressed, self.index) = (records.len() as u32, index);
        (self.codec, self.payload) = compress(records, compression);
    }

    /// Takes the first `count` numbered messages, as a batch of their own.
    fn split_to(&mut self, count: u32, compression: Compression) -> Self {
        let (records, index) = self.select(&|at| at < count);
        self.retain(&|at| at >= count, compression);
        let uncompressed = records.len() as u32;
        let (codec, payload) = compress(records, compression);
        let later = self.waiters.divide(count);
        let waiters = std::mem::replace(&mut self.waiters, later);
        let sequences = self.sequences.drain(..count as usize).collect();
        let (number, asks, trace) = (self.number, self.asks, self.trace);
        self.number += u64::from(count);
        Self {
            codec,
            payload,
            uncompressed,
            index,
            number,
            asks,
            sequences,
            has_shrunk: false,
            waiters,
            trace,
        }
    }

    /// Bytes that are sent.
    pub(super) fn bytes(&self) -> usize {
        self.payload.len()
    }

    /// The failure of its transaction, after which the batch need not be sent.
    pub(super) fn txn_failure(&self) -> Option<Error> {
        self.waiters.transaction()?.failure()
    }

    /// Reports success for every message. `receipt` is none if it was lost.
    pub(super) fn stored(self, segment: u32, receipt: Option<&v1::Receipt>) {
        let exact = receipt.filter(|receipt| !(receipt.duplicate && self.has_shrunk));
        let base = exact.map(|receipt| receipt.base_offset).filter(|base| *base != u64::MAX);
        let first = Receipt {
            segment,
            id: base.map(|offset| MessageId { segment, offset }),
            level: receipt.map_or(Level::Unknown, |receipt| {
                Level::of(DurabilityLevel::try_from(receipt.level).unwrap_or_default())
            }),
            epoch: receipt.map_or(0, |receipt| receipt.epoch),
            duplicate: receipt.is_none_or(|receipt| receipt.duplicate),
        };
        self.waiters.answer(Ok(first));
    }

    /// Reports the error for every message.
    pub(super) fn fail(self, error: &Error) {
        fail([self.waiters], error);
    }
}

/// Selects from an array that is empty while no message has a value.
fn select_sparse<T: Copy + PartialEq>(all: &[T], keeps: &dyn Fn(u32) -> bool, unset: T) -> Vec<T> {
    let kept: Vec<T> = (0..).zip(all).filter(|(at, _)| keeps(*at)).map(|(_, it)| *it).collect();
    if kept.iter().all(|value| *value == unset) { Vec::new() } else { kept }
}

/// Parts an invalid message from the others of the batch that ends at `hi`. Returns false if the batch must fail: it has no other
/// message, or its transaction cannot commit any more.
///
/// No numbered message may be stored after a gap. So such a batch is divided until the invalid message is the first batch of the
/// chain, and all before it are stored.
pub(super) fn isolate(
    chain: &mut Chain<Content>,
    hi: u64,
    invalid: u32,
    error: &Error,
    compression: Compression,
) -> bool {
    let Some((link, is_first)) = chain.in_flight_mut(hi) else { return false };
    let content = &mut link.content;
    let (count, is_numbered) = (content.waiters.len() as u32, !content.sequences.is_empty());
    if is_numbered && !is_first {
        return true;
    }
    if content.waiters.txn_id().is_some() || count == 1 || invalid >= count {
        return false;
    }
    if is_numbered {
        let at = invalid.max(1) as usize;
        let (last, next) = (content.sequences[at - 1], content.sequences[at]);
        let first = content.split_to(at as u32, compression);
        chain.divide_first(first, last, next);
    } else {
        content.retain(&|at| at != invalid, compression);
        content.has_shrunk = true;
        content.waiters.fail_one(invalid, &outcome(link.uncertain, error));
    }
    true
}

/// Fails the messages of the next batch that `refuse` has an error for, and returns the first error. A batch of numbered messages
/// or of a transaction fails as a whole.
pub(super) fn withhold(
    chain: &mut Chain<Content>,
    refuse: impl Fn(&Record) -> Option<Error>,
    compression: Compression,
) -> Option<Error> {
    let link = chain.sendable_mut()?;
    let content = &mut link.content;
    let (count, payload) = (content.waiters.len() as u32, content.payload.clone());
    let mut records =
        Records::open(content.codec, content.uncompressed, count, payload).expect(OWN);
    let mut refused = BTreeMap::<u32, Error>::new();
    for at in 0..count {
        let record = read_record(records.read_bytes().ok().flatten().expect(OWN)).expect(OWN);
        refused.extend(refuse(&record).map(|error| (at, error)));
    }
    let first = refused.values().next()?.clone();
    let is_whole = content.waiters.txn_id().is_some() || !content.sequences.is_empty();
    if is_whole || refused.len() == content.waiters.len() {
        fail_link(chain.skip()?, &first);
    } else {
        content.retain(&|at| !refused.contains_key(&at), compression);
        content.has_shrunk = true;
        for (at, error) in refused.iter().rev() {
            content.waiters.fail_one(*at, &outcome(link.uncertain, error));
        }
    }
    Some(first)
}

/// Seals a batch and appends it to the chain. A batch with explicit sequences may be stored already, or be refused; it is then
/// answered at once.
pub(super) fn push(chain: &mut Chain<Content>, cut: Cut, compression: Compression, segment: u32) {
    let (count, deadline) = (cut.waiters.len() as u64, cut.deadline);
    let sequences = cut.asks.sequence.zip(cut.sequences.last().copied());
    let content = Content::seal(cut, compression);
    match sequences {
        None => chain.push(count, deadline, content),
        Some(sequences) => place(chain, segment, sequences, deadline, content),
    }
}

fn place(
    chain: &mut Chain<Content>,
    segment: u32,
    sequences: (u64, u64),
    deadline: Instant,
    content: Content,
) {
    match chain.push_at(sequences, deadline, content) {
        Placed::Waits => {}
        Placed::Stored(content) => content.stored(segment, None),
        Placed::Behind(content) => {
            let words = format!("sequence {} is not above those before it", sequences.0);
            content.fail(&Error::refused(Reason::SequenceConflict, words));
        }
    }
}

/// A batch as it goes over the wire. `epoch` is that of the layout by which keys are routed to its segment.
pub(super) fn frame(prev: u64, link: &Link<Content>, epoch: Option<u64>) -> PublishFrame {
    let content = &link.content;
    let is_by_key = !content.index.has_key.is_empty() && content.asks.sequence.is_none();
    PublishFrame {
        frame: Some(Frame::Batch(v1::Batch {
            prev_sequence: prev,
            lo_sequence: link.lo,
            hi_sequence: link.hi,
            format: PayloadFormat::Native.into(),
            codec: content.codec.into(),
            uncompressed_size: content.uncompressed,
            index: Some(content.index.clone()),
            count: content.waiters.len() as u32,
            payload: content.payload.clone(),
            traceparent: content.trace.map(|trace| trace.to_string()).unwrap_or_default(),
            expected_offset: content.asks.expected_offset,
            txn: content.waiters.txn_id().map(|id| id.to_string()).unwrap_or_default(),
            checkpoint: Default::default(),
            layout_epoch: epoch.filter(|_| is_by_key).unwrap_or_default(),
        })),
    }
}

/// Reports the error to these waiters.
pub(super) fn fail(waiters: impl IntoIterator<Item = Waiters>, error: &Error) {
    for waiters in waiters {
        waiters.answer(Err(error.clone()));
    }
}

/// A batch that was in flight on a broken stream may have been stored; any other was not.
fn outcome(is_uncertain: bool, error: &Error) -> Error {
    if is_uncertain { Error::Indeterminate(error.to_string()) } else { error.clone() }
}

pub(super) fn fail_link(link: Link<Content>, error: &Error) {
    link.content.fail(&outcome(link.uncertain, error));
}
