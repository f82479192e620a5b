//! Collects messages into batches. Pure, apart from the metrics of an answer: the caller supplies the time.
//!
//! A batch is cut when it is full (bytes, or count), when its first message has waited for the linger time, or at once
//! when nothing is in flight: then waiting would only add latency.

use std::{collections::VecDeque, time::Duration};

use bytes::{Bytes, BytesMut};
use geminga_proto::{
    Feature,
    index::{NO_TTL, TTL_MS_MAX},
    txn::TxnId,
};
use geminga_runtime::{budget::Permit, telemetry::TraceContext};
use tokio::time::Instant;

use super::answer::{Answer, Ticket, result_at};
use crate::{
    codec::{feature_level, put_record},
    error::Error,
    message::Receipt,
    metrics::{Operation, type_of},
    record::Record,
    transaction::{Sends, Share},
};

/// Senders wait while this many batches are full and [`QUEUED_MESSAGES_MAX`] messages are queued after them.
const FULL_BATCHES_MAX: usize = 16;
const QUEUED_MESSAGES_MAX: usize = 1024;
/// The most messages in a batch with priorities or TTLs, so that its index fits an entry's header.
const SCHEDULED_MESSAGES_MAX: usize = 32_768;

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

/// The callers waiting for a batch's receipts, and the batch's share of the producer's memory budget. The share is released in one
/// step, not per message.
#[derive(Debug)]
pub(crate) struct Waiters {
    messages: usize,
    answer: Answer,
    /// The messages that had an answer of their own before they joined the batch, each with its index.
    early: Vec<(u32, Answer)>,
    permit: Permit,
    /// All messages of a batch belong to one transaction, or to none.
    txn: Option<Share>,
    /// The metrics to record the answer in, and the start of the first message's `send`.
    timed: Option<(Operation, Instant)>,
}

impl Waiters {
    pub(crate) fn transaction(&self) -> Option<&Sends> {
        self.txn.as_ref().map(Share::sends)
    }

    pub(crate) fn txn_id(&self) -> Option<TxnId> {
        self.transaction().map(|sends| sends.id)
    }

    /// Messages of the batch.
    pub(crate) fn len(&self) -> usize {
        self.messages
    }

    /// Splits off one message's share of the budget, and gives it a share of the transaction.
    pub(crate) fn split_off(&mut self, bytes: u64) -> (Permit, Option<Share>) {
        (self.permit.split(bytes), self.txn.as_ref().map(Share::another))
    }

    /// The messages have joined other batches, with these tickets.
    pub(crate) fn forward(self, tickets: Vec<Ticket>) {
        if let Some(share) = self.txn {
            share.release();
        }
        for (index, answer) in self.early {
            answer.forward(vec![tickets[index as usize].copy()]);
        }
        self.answer.forward(tickets);
    }

    /// Gives each message an answer of its own, so that its index can change.
    fn separate(&mut self) {
        if self.answer.has_tickets() {
            let mut tickets = Vec::with_capacity(self.messages);
            for at in 0..self.messages {
                let own = Answer::default();
                tickets.push(own.ticket(0));
                self.early.push((at as u32, own));
            }
            std::mem::take(&mut self.answer).forward(tickets);
        }
    }

    /// Takes the messages from `index` on, for a batch that follows this one and so keeps the budget of both.
    pub(crate) fn divide(&mut self, index: u32) -> Self {
        self.separate();
        let later = self.early.extract_if(.., |(at, _)| *at >= index);
        let early = later.map(|(at, answer)| (at - index, answer)).collect();
        let messages = std::mem::replace(&mut self.messages, index as usize) - index as usize;
        let (permit, txn) = self.split_off(u64::MAX);
        Self { messages, answer: Answer::default(), early, permit, txn, timed: self.timed.clone() }
    }

    /// Fails one message, which leaves the batch.
    pub(crate) fn fail_one(&mut self, index: u32, error: &Error) {
        self.record(1, Some(error));
        self.separate();
        self.messages -= 1;
        self.early.retain_mut(|(at, answer)| {
            if *at == index {
                answer.give(Err(error.clone()));
                return false;
            }
            *at -= u32::from(*at > index);
            true
        });
    }

    fn record(&self, messages: usize, error: Option<&Error>) {
        if let Some((sends, since)) = &self.timed {
            sends.count(messages, error.map(type_of));
            sends.time(*since, error.map(type_of));
        }
    }

    /// Answers every message, given the result of the first. Their bytes are released before any caller is notified.
    pub(crate) fn answer(self, mut first: Result<Receipt, Error>) {
        self.record(self.messages, first.as_ref().err());
        drop(self.permit);
        match (self.txn, &first) {
            (None, _) => {}
            (Some(share), Ok(_)) => share.release(),
            (Some(share), Err(cause)) => first = Err(share.fail(cause)),
        }
        for (index, answer) in self.early {
            answer.give(result_at(&first, index));
        }
        self.answer.give(first);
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
    pub(crate) permit: Permit,
    pub(crate) txn: Option<Share>,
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
    /// Parallel to `hashes`; empty if all are 0.
    pub(crate) priority: Vec<u32>,
    /// Parallel to `hashes`; empty if no record has a TTL.
    pub(crate) ttl_ms: Vec<i64>,
    /// The requirements of its first message.
    pub(crate) asks: Asks,
    /// Parallel to `hashes`; empty unless the messages have explicit sequences.
    pub(crate) sequences: Vec<u64>,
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
    /// Messages that wait for the first open reply, which decides whether they may share a batch. They follow all batches.
    /// The first [`FULL_BATCHES_MAX`] such messages do not wait, and are batches of their own.
    early: VecDeque<(Queued, Answer)>,
    /// The buffer into which records are encoded. A finished batch takes its part, and the next batch continues after it.
    buffer: BytesMut,
    /// The number of messages ever put into a batch.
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
    metrics: Option<SendMetrics>,
}

/// The metrics of a producer's batches.
#[derive(Debug)]
struct SendMetrics {
    sends: Operation,
    /// The time from the start of a `send` to its message's deadline.
    message_timeout: Duration,
}

impl SendMetrics {
    fn timed(&self, deadline: Instant) -> (Operation, Instant) {
        (self.sends.clone(), deadline - self.message_timeout)
    }
}

#[derive(Debug)]
struct Open {
    since: Instant,
    hashes: Vec<u32>,
    /// Empty until a message has a key; then parallel to `hashes`.
    has_key: Vec<bool>,
    /// Empty until a message names a time; then parallel to `hashes`.
    deliver_at_ms: Vec<u64>,
    /// These two end with the last message that has a value, and are filled up when the batch is closed.
    priority: Vec<u32>,
    ttl_ms: Vec<i64>,
    asks: Asks,
    sequences: Vec<u64>,
    number: u64,
    deadline: Instant,
    waiters: Waiters,
    trace: Option<TraceContext>,
    feature_level: u32,
}

/// Appends the last message's value to an array that has one for each message, but stays empty while all its values are zero.
fn put_sparse<T: Copy + Default + PartialEq>(array: &mut Vec<T>, messages: usize, value: T) {
    if value != T::default() || !array.is_empty() {
        array.resize(messages - 1, T::default());
        array.push(value);
    }
}

/// One value for each message, or none at all.
fn filled<T: Copy>(mut array: Vec<T>, messages: usize, unset: T) -> Vec<T> {
    if !array.is_empty() {
        array.resize(messages, unset);
    }
    array
}

impl Open {
    fn is_scheduled(&self) -> bool {
        !(self.priority.is_empty() && self.ttl_ms.is_empty())
    }

    fn put_priority_and_ttl(&mut self, index: usize, record: &Record) {
        if record.priority > 0 {
            self.priority.resize(index, 0);
            self.priority.push(record.priority);
        }
        if let Some(ttl_ms) = record.ttl_ms {
            self.ttl_ms.resize(index, NO_TTL);
            self.ttl_ms.push(ttl_ms.min(TTL_MS_MAX).cast_signed());
        }
    }
}

impl Batcher {
    pub(crate) fn new(settings: Batching) -> Self {
        Self {
            settings: settings.bounded(),
            open: None,
            full: VecDeque::new(),
            early: VecDeque::new(),
            buffer: BytesMut::new(),
            count: 0,
            last_sequence: 0,
            joins_above: None,
            feature_level: 1,
            expected: (0, 0),
            metrics: None,
        }
    }

    /// Lets each batch record its answer.
    pub(crate) fn measured(self, sends: Operation, message_timeout: Duration) -> Self {
        Self { metrics: Some(SendMetrics { sends, message_timeout }), ..self }
    }

    /// Counts a message that fails before it is taken.
    pub(crate) fn count_failure(&self, error: &Error) {
        if let Some(metrics) = &self.metrics {
            metrics.sends.count(1, Some(type_of(error)));
        }
    }

    /// A stream is open: the server has everything up to `persisted`, and this feature level.
    pub(crate) fn on_opened(&mut self, persisted: u64, feature_level: u32, now: Instant) {
        (self.joins_above, self.feature_level) = (Some(persisted), feature_level);
        for (queued, answer) in std::mem::take(&mut self.early) {
            self.put(queued, Some(answer), now);
        }
    }

    /// Whether the message is a batch of its own.
    fn is_alone(&mut self, asks: Asks) -> bool {
        let Some(sequence) = asks.sequence else { return asks.expected_offset.is_some() };
        let rises = sequence > self.last_sequence;
        self.last_sequence = self.last_sequence.max(sequence);
        !(rises && self.joins_above.is_some_and(|stored| sequence > stored))
    }

    /// Takes a message, in order.
    pub(crate) fn push(&mut self, queued: Queued, now: Instant) -> Ticket {
        let undecided = || queued.asks.sequence.is_some() || feature_level(&queued.record) > 1;
        let waits = || self.full.len() >= FULL_BATCHES_MAX && undecided();
        if self.joins_above.is_none() && (!self.early.is_empty() || waits()) {
            let answer = Answer::default();
            let ticket = answer.ticket(0);
            self.early.push_back((queued, answer));
            return ticket;
        }
        self.put(queued, None, now)
    }

    /// Encodes a message into the open batch. `early` is the answer that its sender already waits for.
    fn put(&mut self, queued: Queued, early: Option<Answer>, now: Instant) -> Ticket {
        let Queued { asks, record, size, hash, deadline, permit, txn } = queued;
        let is_scheduled = record.has_priority_or_ttl();
        let certain_from =
            if is_scheduled { Feature::Queues.level() } else { Feature::MoreHeaders.level() };
        let needs = if self.feature_level < certain_from { feature_level(&record) } else { 1 };
        let alone = self.is_alone(asks) || needs > self.feature_level.max(1);
        let txn_id = txn.as_ref().map(|share| share.sends().id);
        let other = |open: &Open| {
            open.asks.sequence.is_some() != asks.sequence.is_some()
                || open.waiters.txn_id() != txn_id
                || (open.waiters.len() >= SCHEDULED_MESSAGES_MAX
                    && (is_scheduled || open.is_scheduled()))
        };
        if self.buffer.len() + size > self.settings.bytes_max
            || alone
            || self.open.as_ref().is_some_and(other)
        {
            self.close();
        }
        let open = match &mut self.open {
            Some(open) => {
                open.waiters.permit.merge(permit);
                if let Some(share) = txn {
                    share.release();
                }
                open
            }
            none => {
                let (bytes, messages) = self.expected;
                self.buffer.reserve(bytes.max(size));
                let (answer, early) = (Answer::default(), Vec::new());
                let timed = self.metrics.as_ref().map(|metrics| metrics.timed(deadline));
                none.insert(Open {
                    since: now,
                    deliver_at_ms: Vec::new(),
                    priority: Vec::new(),
                    ttl_ms: Vec::new(),
                    asks,
                    sequences: Vec::new(),
                    hashes: Vec::with_capacity(messages),
                    has_key: Vec::new(),
                    number: self.count,
                    deadline,
                    waiters: Waiters { messages: 0, answer, early, permit, txn, timed },
                    trace: None,
                    feature_level: needs,
                })
            }
        };
        let index = open.waiters.messages;
        let ticket = open.waiters.answer.ticket(index);
        open.waiters.messages += 1;
        open.waiters.early.extend(early.map(|answer| (index as u32, answer)));
        open.hashes.push(hash);
        put_sparse(&mut open.has_key, index + 1, record.key.is_some());
        put_sparse(&mut open.deliver_at_ms, index + 1, record.deliver_at_ms.unwrap_or(0));
        if is_scheduled {
            open.put_priority_and_ttl(index, &record);
        }
        open.trace = open.trace.or_else(|| recorded_trace(&record));
        open.deadline = open.deadline.min(deadline);
        open.sequences.extend(asks.sequence);
        self.count += 1;
        put_record(&mut self.buffer, &record);
        let full =
            index + 1 >= self.settings.messages_max || self.buffer.len() >= self.settings.bytes_max;
        if full || alone {
            self.close();
        }
        ticket
    }

    /// Lets no more messages join the open batch, so that it is sent without lingering.
    pub(crate) fn close(&mut self) {
        let Some(open) = self.open.take() else { return };
        self.expected = (self.buffer.len(), open.waiters.len());
        self.full.push_back(Cut {
            records: self.buffer.split().freeze(),
            hashes: open.hashes,
            has_key: open.has_key,
            deliver_at_ms: open.deliver_at_ms,
            priority: filled(open.priority, open.waiters.len(), 0),
            ttl_ms: filled(open.ttl_ms, open.waiters.len(), NO_TTL),
            asks: open.asks,
            sequences: open.sequences,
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
        self.stage() == (0, false, false)
    }

    /// Changes with a message only if there may be something new to send, or a new time to wait for.
    pub(crate) fn stage(&self) -> (usize, bool, bool) {
        (self.full.len(), self.open.is_some(), !self.early.is_empty())
    }

    /// The messages that are queued after the first [`FULL_BATCHES_MAX`] batches.
    fn excess(&self) -> usize {
        let batched = self.full.get(FULL_BATCHES_MAX).map_or(0, |cut| self.count - cut.number);
        batched as usize + self.early.len()
    }

    /// Whether senders have to wait.
    pub(crate) fn is_crowded(&self) -> bool {
        self.excess() >= QUEUED_MESSAGES_MAX
    }

    /// Whether waiting senders are woken: not for each batch that leaves, but once they can queue many messages.
    pub(crate) fn has_drained(&self) -> bool {
        self.excess() <= QUEUED_MESSAGES_MAX / 2
    }

    /// The deadline of the first message. Deadlines rise from batch to batch, except for the time that concurrent senders waited.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let open = self.open.as_ref().map(|open| open.deadline);
        let early = self.early.front().map(|(queued, _)| queued.deadline);
        self.full.front().map(|cut| cut.deadline).or(open).or(early)
    }

    /// The number of messages ever queued.
    pub(crate) fn count(&self) -> u64 {
        self.count + self.early.len() as u64
    }

    /// The index of the oldest message that is still queued.
    pub(crate) fn oldest(&self) -> Option<u64> {
        let open = self.open.as_ref().map(|open| open.number);
        let early = (!self.early.is_empty()).then_some(self.count);
        self.full.front().map(|cut| cut.number).or(open).or(early)
    }

    /// Removes the oldest batch, or else the oldest early message.
    fn pop(&mut self) -> Option<Waiters> {
        if self.full.is_empty() {
            self.close();
        }
        self.full.pop_front().map(|cut| cut.waiters).or_else(|| {
            let (queued, answer) = self.early.pop_front()?;
            self.count += 1;
            let Queued { permit, txn, deadline, .. } = queued;
            let timed = self.metrics.as_ref().map(|metrics| metrics.timed(deadline));
            Some(Waiters { messages: 1, answer, early: Vec::new(), permit, txn, timed })
        })
    }

    /// Removes the messages whose deadline has passed at `now`.
    pub(crate) fn expire(&mut self, now: Instant) -> Vec<Waiters> {
        let mut expired = Vec::new();
        while self.deadline().is_some_and(|deadline| deadline <= now) {
            expired.extend(self.pop());
        }
        expired
    }

    /// Removes all messages, to be routed again: the batches, and the messages after them.
    pub(crate) fn take_all(&mut self) -> (VecDeque<Cut>, VecDeque<(Queued, Answer)>) {
        self.close();
        self.count = self.count();
        (std::mem::take(&mut self.full), std::mem::take(&mut self.early))
    }

    /// Removes all messages, when the producer ends with an error.
    pub(crate) fn drain(&mut self) -> Vec<Waiters> {
        std::iter::from_fn(|| self.pop()).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::Arc,
        task::{Context, Poll, Wake, Waker},
    };

    use geminga_proto::v1::RecordBatch;
    use geminga_runtime::budget::ByteBudget;
    use proptest::prelude::*;
    use prost::Message as _;

    use super::*;
    use crate::{
        codec::record_len,
        message::{Level, MessageId},
    };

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
        Queued { asks: Asks::default(), record, size, hash: 7, deadline, permit, txn: None }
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
    fn messages_with_a_priority_or_ttl_share_a_batch_only_if_the_server_takes_them() {
        let (now, budget) = (Instant::now(), ByteBudget::new(1_000));
        let cuts = |server_level: u32| {
            let mut batcher = Batcher::new(settings(1_000, 100));
            batcher.on_opened(0, server_level, now);
            for (priority, ttl_ms) in [(0, None), (9, None), (0, Some(0)), (0, None)] {
                let mut queued = queued_of(&budget, vec![1], false, now);
                (queued.record.priority, queued.record.ttl_ms) = (priority, ttl_ms);
                batcher.push(queued, now);
            }
            std::iter::from_fn(|| batcher.cut(now, true, true)).collect::<Vec<_>>()
        };
        let together = cuts(Feature::Queues.level());
        assert_eq!(together[0].priority, [0, 9, 0, 0]);
        assert_eq!(together[0].ttl_ms, [NO_TTL, NO_TTL, 0, NO_TTL]);
        let needs: Vec<u32> =
            cuts(Feature::Queues.level() - 1).iter().map(|cut| cut.feature_level).collect();
        assert_eq!(needs, [1, Feature::Queues.level(), Feature::Queues.level(), 1]);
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
        struct Check(ByteBudget);
        impl Wake for Check {
            fn wake(self: Arc<Self>) {
                assert_eq!(self.0.in_use(), 0);
            }
        }
        let now = Instant::now();
        let budget = ByteBudget::new(1_000);
        let mut batcher = Batcher::new(settings(1_000, 100));
        let waker = Waker::from(Arc::new(Check(budget.clone())));
        for value in 0..5 {
            let mut ticket = batcher.push(queued_of(&budget, vec![value], false, now), now);
            assert!(ticket.poll(&Context::from_waker(&waker)).is_pending());
        }
        assert_eq!(budget.in_use(), 50);
        batcher.cut(now, true, false).expect("one batch").waiters.answer(Err(Error::Closed));
    }

    #[test]
    fn many_numbered_messages_from_before_the_first_open_share_a_batch_and_get_their_own_offsets() {
        let now = Instant::now();
        let mut batcher = Batcher::new(settings(1_000, 100));
        let budget = ByteBudget::new(1_000);
        let push = |sequence| {
            let mut queued = queued_of(&budget, vec![1], false, now);
            queued.asks.sequence = Some(sequence);
            batcher.push(queued, now)
        };
        let mut tickets: Vec<_> = (1..).take(FULL_BATCHES_MAX + 3).map(push).collect();
        batcher.on_opened(0, 1, now);
        for _ in tickets.drain(..FULL_BATCHES_MAX) {
            batcher.cut(now, true, false);
        }
        let id = Some(MessageId { segment: 0, offset: 40 });
        let first = Receipt { segment: 0, id, level: Level::OneCopy, epoch: 1, duplicate: false };
        batcher.cut(now, true, false).expect("one batch").waiters.answer(Ok(first));
        for (ticket, offset) in tickets.iter_mut().zip(40..) {
            let Poll::Ready(Ok(receipt)) = ticket.poll(&Context::from_waker(Waker::noop())) else {
                panic!("it is stored")
            };
            assert_eq!(receipt.id, Some(MessageId { segment: 0, offset }));
        }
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
