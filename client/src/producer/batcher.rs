//! Collects messages into batches. Pure: the caller supplies the time.
//!
//! A batch is cut when it is full (bytes, or count), when its first message has waited for the linger time, or at once
//! when nothing is in flight: then waiting would only add latency.

use std::{collections::VecDeque, time::Duration};

use bytes::{Bytes, BytesMut};
use geminga_proto::payload::MORE_HEADERS_SINCE;
use geminga_runtime::{budget::Permit, telemetry::TraceContext};
use tokio::{sync::oneshot, time::Instant};

use crate::{
    codec::{feature_level, put_record},
    error::Error,
    message::Receipt,
    record::Record,
};

/// A producer's batching limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Batching {
    /// A batch is full at this many encoded bytes. A larger message goes alone.
    pub bytes_max: usize,
    /// A batch is full at this many messages.
    pub messages_max: usize,
    /// The time that a message may wait for others while batches are in flight.
    pub linger: Duration,
}

impl Default for Batching {
    fn default() -> Self {
        Self { bytes_max: 64 * 1024, messages_max: 4_096, linger: Duration::from_millis(1) }
    }
}

impl Batching {
    /// Clamps the limits to what the server accepts: 1 byte to 5 MiB, 1 to 65,536 messages.
    pub(crate) fn bounded(self) -> Self {
        Self {
            bytes_max: self.bytes_max.clamp(1, 5 * 1024 * 1024),
            messages_max: self.messages_max.clamp(1, 65_536),
            linger: self.linger.min(Duration::from_secs(60)),
        }
    }
}

/// The channel on which a caller waits for one message's receipt.
pub(crate) type Answer = oneshot::Sender<Result<Receipt, Error>>;

/// The callers waiting for a batch's receipts, and the batch's share of the producer's memory budget. The share is released in one
/// step, not per message.
#[derive(Debug)]
pub(crate) struct Waiters {
    answers: Vec<Answer>,
    permit: Permit,
}

impl Waiters {
    /// Messages of the batch.
    pub(crate) fn len(&self) -> usize {
        self.answers.len()
    }

    /// Answers every message by its index in the batch. Their bytes are released before any caller is notified.
    pub(crate) fn answer(self, mut result: impl FnMut(u64) -> Result<Receipt, Error>) {
        drop(self.permit);
        for (place, answer) in (0..).zip(self.answers) {
            let _ = answer.send(result(place)); // the caller may have stopped waiting
        }
    }
}

/// A message's requirements for its offset and sequence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Asks {
    /// Stored only if it gets this offset; such a message is a batch of its own.
    pub(crate) expected_offset: Option<u64>,
    /// The message's explicit sequence, which is above all earlier ones.
    pub(crate) sequence: Option<u64>,
}

/// One message on its way to a batch.
#[derive(Debug)]
pub(crate) struct Queued {
    pub(crate) asks: Asks,
    pub(crate) record: Record,
    /// The size of the encoded record in bytes.
    pub(crate) size: usize,
    pub(crate) hash: u32,
    pub(crate) deadline: Instant,
    pub(crate) answer: Answer,
    pub(crate) permit: Permit,
}

/// The trace that a message belongs to, if it is recorded.
fn recorded_trace(record: &Record) -> Option<TraceContext> {
    let context = TraceContext::parse(record.text(TraceContext::HEADER)?).ok()?;
    context.is_sampled().then_some(context)
}

/// A batch before it has sequences.
#[derive(Debug)]
pub(crate) struct Cut {
    /// Encoded records, not compressed.
    pub(crate) records: Bytes,
    pub(crate) hashes: Vec<u32>,
    /// Parallel to `hashes`; empty if no record has a key.
    pub(crate) has_key: Vec<bool>,
    /// Parallel to `hashes`; empty if no record waits for a time.
    pub(crate) deliver_at_ms: Vec<u64>,
    /// The requirements of its first message.
    pub(crate) asks: Asks,
    /// The sequence of its last message, if the messages have explicit sequences.
    pub(crate) last_sequence: Option<u64>,
    /// The earliest deadline of its messages.
    pub(crate) deadline: Instant,
    /// The first message's index among all messages ever queued.
    pub(crate) number: u64,
    pub(crate) waiters: Waiters,
    /// The trace context of its first message with a recorded trace.
    pub(crate) trace: Option<TraceContext>,
    /// The feature level that the server needs to accept the batch, if that was not already certain.
    pub(crate) feature_level: u32,
}

/// The batch being gathered, and those already full.
#[derive(Debug)]
pub(crate) struct Batcher {
    settings: Batching,
    open: Option<Open>,
    full: VecDeque<Cut>,
    /// The buffer into which records are encoded. A finished batch takes its part, and the next batch continues after it.
    buffer: BytesMut,
    /// The number of messages ever queued.
    count: u64,
    /// The highest sequence that a message asked for.
    last_sequence: u64,
    /// The server's last stored sequence, once it is known. Messages with explicit sequences share a batch only above it, because a
    /// batch must be entirely new.
    joins_above: Option<u64>,
    /// The server's last reported feature level. A message that needs a higher one gets its own batch, since it may be refused.
    feature_level: u32,
    /// The bytes and messages of the last batch, as an estimate for the next one. Small batches then share memory, instead of each
    /// holding a full batch's capacity while it is in flight.
    expected: (usize, usize),
}

#[derive(Debug)]
struct Open {
    since: Instant,
    hashes: Vec<u32>,
    has_key: Vec<bool>,
    any_key: bool,
    /// Empty until a message names a time; then parallel to `hashes`.
    deliver_at_ms: Vec<u64>,
    asks: Asks,
    last_sequence: Option<u64>,
    number: u64,
    deadline: Instant,
    waiters: Waiters,
    trace: Option<TraceContext>,
    feature_level: u32,
}

impl Open {
    /// Records the earliest delivery time of the last message; 0 on the wire means at once.
    fn put_time(&mut self, time: Option<u64>) {
        if time.is_some_and(|time| time > 0) || !self.deliver_at_ms.is_empty() {
            self.deliver_at_ms.resize(self.hashes.len() - 1, 0);
            self.deliver_at_ms.push(time.unwrap_or_default());
        }
    }
}

impl Batcher {
    pub(crate) fn new(settings: Batching) -> Self {
        Self {
            settings: settings.bounded(),
            open: None,
            full: VecDeque::new(),
            buffer: BytesMut::new(),
            count: 0,
            last_sequence: 0,
            joins_above: None,
            feature_level: 1,
            expected: (0, 0),
        }
    }

    /// A stream is open: the server has everything up to `persisted`, and this feature level.
    pub(crate) fn on_opened(&mut self, persisted: u64, feature_level: u32) {
        (self.joins_above, self.feature_level) = (Some(persisted), feature_level);
    }

    /// Whether the message is a batch of its own.
    fn is_alone(&mut self, asks: Asks) -> bool {
        let Some(sequence) = asks.sequence else { return asks.expected_offset.is_some() };
        let rises = sequence > self.last_sequence;
        self.last_sequence = self.last_sequence.max(sequence);
        !(rises && self.joins_above.is_some_and(|stored| sequence > stored))
    }

    /// Takes a message, in order.
    pub(crate) fn push(&mut self, queued: Queued, now: Instant) {
        let Queued { asks, record, size, hash, deadline, answer, permit } = queued;
        let needs =
            if self.feature_level < MORE_HEADERS_SINCE { feature_level(&record) } else { 1 };
        let alone = self.is_alone(asks) || needs > self.feature_level.max(1);
        let other = |open: &Open| open.asks.sequence.is_some() != asks.sequence.is_some();
        if self.buffer.len() + size > self.settings.bytes_max
            || alone
            || self.open.as_ref().is_some_and(other)
        {
            self.close();
        }
        let has_key = record.key.is_some();
        let trace = recorded_trace(&record);
        match &mut self.open {
            Some(open) => {
                open.hashes.push(hash);
                open.has_key.push(has_key);
                open.any_key |= has_key;
                open.trace = open.trace.or(trace);
                open.deadline = open.deadline.min(deadline);
                open.last_sequence = asks.sequence;
                open.waiters.answers.push(answer);
                open.waiters.permit.merge(permit);
            }
            None => {
                let (bytes, messages) = self.expected;
                self.buffer.reserve(bytes.max(size));
                let mut open = Open {
                    since: now,
                    deliver_at_ms: Vec::new(),
                    asks,
                    last_sequence: asks.sequence,
                    hashes: Vec::with_capacity(messages),
                    has_key: Vec::with_capacity(messages),
                    any_key: has_key,
                    number: self.count,
                    deadline,
                    waiters: Waiters { answers: Vec::with_capacity(messages), permit },
                    trace,
                    feature_level: needs,
                };
                open.hashes.push(hash);
                open.has_key.push(has_key);
                open.waiters.answers.push(answer);
                self.open = Some(open);
            }
        }
        self.count += 1;
        put_record(&mut self.buffer, &record);
        let messages = self.open.as_mut().map_or(0, |open| {
            open.put_time(record.deliver_at_ms);
            open.waiters.len()
        });
        let full =
            messages >= self.settings.messages_max || self.buffer.len() >= self.settings.bytes_max;
        if full || alone {
            self.close();
        }
    }

    fn close(&mut self) {
        let Some(open) = self.open.take() else { return };
        self.expected = (self.buffer.len(), open.waiters.len());
        self.full.push_back(Cut {
            records: self.buffer.split().freeze(),
            hashes: open.hashes,
            has_key: if open.any_key { open.has_key } else { Vec::new() },
            deliver_at_ms: open.deliver_at_ms,
            asks: open.asks,
            last_sequence: open.last_sequence,
            deadline: open.deadline,
            number: open.number,
            waiters: open.waiters,
            trace: open.trace,
            feature_level: open.feature_level,
        });
    }

    /// The next batch to send: a full one; or the one being gathered if nothing is in flight, if its linger time is over,
    /// or if it is flushed.
    pub(crate) fn cut(
        &mut self,
        now: Instant,
        nothing_in_flight: bool,
        flush: bool,
    ) -> Option<Cut> {
        let ripe = self.full.is_empty()
            && self.open.as_ref().is_some_and(|open| {
                nothing_in_flight || flush || now.duration_since(open.since) >= self.settings.linger
            });
        if ripe {
            self.close();
        }
        self.full.pop_front()
    }

    /// The time at which the current batch's linger time ends; none while full batches precede it.
    pub(crate) fn due(&self) -> Option<Instant> {
        let open = self.open.as_ref().filter(|_| self.full.is_empty())?;
        Some(open.since + self.settings.linger)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_none() && self.full.is_empty()
    }

    /// Full batches that were not taken yet.
    pub(crate) fn full(&self) -> usize {
        self.full.len()
    }

    /// The deadline of the first batch. Deadlines rise from batch to batch, except for the time that concurrent senders waited.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.full.front().map(|cut| cut.deadline).or(self.open.as_ref().map(|open| open.deadline))
    }

    /// The number of messages ever queued.
    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    /// The index of the oldest message that is still queued.
    pub(crate) fn oldest(&self) -> Option<u64> {
        self.full.front().map(|cut| cut.number).or(self.open.as_ref().map(|open| open.number))
    }

    /// Removes the batches whose deadline has passed at `now`.
    pub(crate) fn expire(&mut self, now: Instant) -> Vec<Waiters> {
        let mut expired = Vec::new();
        while self.deadline().is_some_and(|deadline| deadline <= now) {
            if self.full.is_empty() {
                self.close();
            }
            expired.extend(self.full.pop_front().map(|cut| cut.waiters));
        }
        expired
    }

    /// Removes all batches, when the producer ends with an error.
    pub(crate) fn drain(&mut self) -> Vec<Waiters> {
        self.close();
        self.full.drain(..).map(|cut| cut.waiters).collect()
    }
}

#[cfg(test)]
mod tests {
    use geminga_proto::v1::RecordBatch;
    use geminga_runtime::budget::ByteBudget;
    use proptest::prelude::*;
    use prost::Message as _;

    use super::*;
    use crate::codec::record_len;

    fn queued(value: Vec<u8>, key: bool, now: Instant) -> Queued {
        queued_of(&ByteBudget::new(1 << 20), value, key, now)
    }

    fn queued_of(budget: &ByteBudget, value: Vec<u8>, key: bool, now: Instant) -> Queued {
        let record = Record {
            key: key.then(|| Bytes::from_static(b"k")),
            value: Some(value.into()),
            ..Record::default()
        };
        let size = record_len(&record);
        let permit = budget.try_acquire(10).expect("free");
        let deadline = now + Duration::from_secs(60);
        let (asks, answer) = (Asks::default(), oneshot::channel().0);
        Queued { asks, record, size, hash: 7, deadline, answer, permit }
    }

    fn settings(bytes_max: usize, messages_max: usize) -> Batching {
        Batching { bytes_max, messages_max, linger: Duration::from_millis(5) }
    }

    proptest! {
        #[test]
        fn every_message_leaves_once_in_order_in_batches_within_the_bounds(
            sizes in prop::collection::vec((0usize..300, any::<bool>(), 0u8..4), 1..200),
            bytes_max in 1usize..1_000,
            messages_max in 1usize..20,
        ) {
            let now = Instant::now();
            let budget = ByteBudget::new(1 << 20);
            let mut batcher = Batcher::new(settings(bytes_max, messages_max));
            let mut cuts = Vec::new();
            for (number, (size, key, act)) in sizes.iter().enumerate() {
                let mut value = (number as u32).to_le_bytes().to_vec();
                value.resize(4 + size, 0);
                batcher.push(queued_of(&budget, value, *key, now), now);
                if *act == 0 {
                    cuts.extend(batcher.cut(now, true, false));
                }
            }
            while let Some(cut) = batcher.cut(now, false, true) {
                cuts.push(cut);
            }
            prop_assert!(batcher.is_empty());
            let mut number = 0;
            for cut in cuts {
                let records = RecordBatch::decode(cut.records.clone()).expect("records").records;
                prop_assert_eq!(records.len(), cut.waiters.len());
                prop_assert_eq!(records.len(), cut.hashes.len());
                prop_assert!(records.len() <= messages_max);
                prop_assert!(records.len() == 1 || cut.records.len() <= bytes_max);
                let keys: Vec<bool> = records.iter().map(|record| record.key.is_some()).collect();
                prop_assert!(cut.has_key == keys || (cut.has_key.is_empty() && !keys.contains(&true)));
                for record in records {
                    let value = record.value.expect("it has one");
                    prop_assert_eq!(&value[..4], &(number as u32).to_le_bytes()[..]);
                    number += 1;
                }
            }
            prop_assert_eq!(number, sizes.len());
        }
    }

    #[test]
    fn a_message_waits_only_while_something_is_in_flight_and_at_most_the_linger_time() {
        let now = Instant::now();
        let mut batcher = Batcher::new(settings(1_000, 100));
        batcher.push(queued(vec![1], false, now), now);
        assert!(batcher.cut(now, false, false).is_none(), "others may join");
        assert_eq!(batcher.due(), Some(now + Duration::from_millis(5)));
        assert!(
            batcher.cut(now + Duration::from_millis(5), false, false).is_some(),
            "its time is over"
        );
        batcher.push(queued(vec![2], false, now), now);
        assert!(batcher.cut(now, true, false).is_some(), "nothing is in flight");
        assert!(batcher.cut(now, true, true).is_none() && batcher.is_empty());
    }

    #[test]
    fn the_times_of_a_batch_run_parallel_to_its_messages_and_are_left_out_where_none_has_one() {
        let now = Instant::now();
        let budget = ByteBudget::new(1_000);
        let mut batcher = Batcher::new(settings(1_000, 100));
        let mut cut = |times: &[Option<u64>]| {
            for time in times {
                let mut queued = queued_of(&budget, vec![1], false, now);
                queued.record.deliver_at_ms = *time;
                batcher.push(queued, now);
            }
            batcher.cut(now, true, false).expect("one batch").deliver_at_ms
        };
        assert!(cut(&[None, None, Some(0)]).is_empty());
        assert_eq!(cut(&[None, None, Some(7), None, Some(9)]), [0, 0, 7, 0, 9]);
        assert_eq!(cut(&[Some(3)]), [3]);
    }

    #[test]
    fn a_message_that_asks_for_its_place_goes_alone() {
        let now = Instant::now();
        let budget = ByteBudget::new(1_000);
        let mut batcher = Batcher::new(settings(1_000, 100));
        for expected_offset in [None, None, Some(5), Some(6), None] {
            let mut queued = queued_of(&budget, vec![1], false, now);
            queued.asks.expected_offset = expected_offset;
            batcher.push(queued, now);
        }
        let mut cuts = Vec::new();
        while let Some(cut) = batcher.cut(now, true, true) {
            cuts.push((cut.waiters.len(), cut.asks.expected_offset));
        }
        assert_eq!(cuts, [(2, None), (1, Some(5)), (1, Some(6)), (1, None)]);
    }

    #[test]
    fn the_bytes_of_a_batch_are_free_before_its_first_answer() {
        let now = Instant::now();
        let budget = ByteBudget::new(1_000);
        let mut batcher = Batcher::new(settings(1_000, 100));
        for value in 0..5 {
            batcher.push(queued_of(&budget, vec![value], false, now), now);
        }
        assert_eq!(budget.in_use(), 50);
        let cut = batcher.cut(now, true, false).expect("one batch");
        cut.waiters.answer(|_| {
            assert_eq!(budget.in_use(), 0);
            Err(Error::Closed)
        });
    }

    #[test]
    fn small_batches_in_flight_do_not_hold_the_memory_of_full_ones() {
        let now = Instant::now();
        let mut batcher = Batcher::new(settings(5 << 20, 100));
        let mut cuts = Vec::new();
        let mut held = std::collections::BTreeSet::new();
        for _ in 0..1_000 {
            batcher.push(queued(vec![0; 100], false, now), now);
            held.insert(batcher.buffer.capacity().next_multiple_of(1 << 10));
            cuts.push(batcher.cut(now, true, false).expect("one batch"));
        }
        assert!(
            held.last().expect("some") <= &(64 << 10),
            "no batch holds memory that it does not need: {held:?}"
        );
    }
}
