//! A sealed batch: its wire content, and the callers waiting for its receipt. Pure.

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

    /// Fails one message and takes it out of the batch. Returns false if the whole batch must fail: it has no other message, its
    /// transaction cannot commit any more, or its messages are numbered, so that none may be stored after a gap.
    pub(super) fn remove(&mut self, at: u32, error: &Error, compression: Compression) -> bool {
        let count = self.waiters.len() as u32;
        let is_whole = self.asks.sequence.is_some() || self.waiters.txn_id().is_some();
        if is_whole || count == 1 || at >= count {
            return false;
        }
        let payload = std::mem::take(&mut self.payload);
        let mut records = Records::open(self.codec, self.uncompressed, count, payload).expect(OWN);
        let mut rest = BytesMut::with_capacity(self.uncompressed as usize);
        for index in 0..count {
            let encoded = records.read_bytes().ok().flatten().expect(OWN);
            if index != at {
                put_record(&mut rest, &read_record(encoded).expect(OWN));
            }
        }
        self.uncompressed = rest.len() as u32;
        (self.codec, self.payload) = compress(rest.freeze(), compression);
        self.index.key_hash.remove(at as usize);
        remove_sparse(&mut self.index.has_key, at, false);
        remove_sparse(&mut self.index.deliver_at_ms, at, 0);
        remove_sparse(&mut self.index.priority, at, 0);
        remove_sparse(&mut self.index.ttl_ms, at, NO_TTL);
        self.waiters.fail_one(at, error);
        true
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
        let base = receipt.map(|receipt| receipt.base_offset).filter(|base| *base != u64::MAX);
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

/// Removes a message's value from an array that is empty while no message has one.
fn remove_sparse<T: Copy + PartialEq>(array: &mut Vec<T>, at: u32, unset: T) {
    if !array.is_empty() {
        array.remove(at as usize);
    }
    if array.iter().all(|value| *value == unset) {
        array.clear();
    }
}

/// Seals a batch and appends it to the chain. A batch with explicit sequences may be stored already, or be refused; it is then
/// answered at once.
pub(super) fn push(chain: &mut Chain<Content>, cut: Cut, compression: Compression, segment: u32) {
    let (count, deadline) = (cut.waiters.len() as u64, cut.deadline);
    let sequences = cut.asks.sequence.zip(cut.last_sequence);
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
pub(super) fn fail_link(link: Link<Content>, error: &Error) {
    if link.uncertain {
        link.content.fail(&Error::Indeterminate(error.to_string()));
    } else {
        link.content.fail(error);
    }
}
