//! The data side of a segment: batches get their offsets in order, are written, and are answered once they are durable.

mod copies;
mod markers;
mod names;
mod outcomes;
mod staged;
mod streams;
mod uploads;

use std::{
    cell::Cell,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use geminga_ledger::{LedgerWriter, entry::Payload};
use geminga_proto::{
    ids::Offset,
    storage::v1::{
        DedupSnapshot, EntryHeader,
        birth::Log,
        entry_header::{Control, Producer, control::Kind},
    },
    txn::{TxnId, TxnOutcome},
};
use geminga_runtime::{budget::Permit, telemetry::TraceContext};
use tokio::{sync::oneshot, time::Instant};

pub(super) use self::outcomes::News;
use self::{
    names::Names,
    staged::SentReferences,
    streams::Opening,
    uploads::{Form, Uploads},
};
use super::{
    Shared,
    lane::{Lane, Turn},
};
use crate::{
    dedup::{Chain, ProducerId, SESSION_PREFIX, Verdict, Window, WrappingProducer, wraps},
    entry_header::{self, TooLarge},
    error::PublishError,
    list::{Counts, List, cuts},
    staging::Reference,
    time_index,
    types::{PublishBatch, Stored},
};

pub(super) type Answer<T, E> = oneshot::Sender<Result<T, E>>;

/// If the clock is behind by no more than this, publish times do not go back.
const CLOCK_STEP_MS_MAX: u64 = 3_600_000;

/// Every batch in the lane was accepted by the window and has its offset: `next_offset` is the confirmed end plus all messages in
/// the lane, without a hole. Publish times do not decrease (see [`crate::ManagedLedger::offset_at_time`]).
pub(super) struct Publishing {
    shared: Arc<Shared>,
    /// The data log. Its ledgers are opened and closed by the owner; what goes into it is decided here.
    pub(super) lane: Lane<Item>,
    window: Window,
    /// The offset of the next accepted batch.
    next_offset: Offset,
    /// The publish time of the last accepted entry.
    last_publish_ms: u64,
    /// Streams that open once the batches of their producers' earlier streams have an outcome.
    openings: Vec<Opening>,
    /// The answers to batches that became durable together, until the end has moved.
    receipts: Vec<(Answer<Stored, PublishError>, Stored)>,
    /// Names of producers that are to leave the window.
    pub(super) names: Names,
    /// The buffer for the headers of entries.
    spare: BytesMut,
    /// When the open ledger was opened.
    opened_at: Option<Instant>,
    /// The size at which the open ledger is rolled at any age.
    bytes_max: u64,
    /// The confirmed counts of the open ledger.
    counts: Counts,
    /// The time bound of the last entry that was sent to it.
    time_bound_ms: u64,
    /// The earliest publish time that the ledger still accepts. Times do not decrease within a ledger; otherwise a search by time
    /// would skip recent messages, and expiry would delete them.
    earliest_ms: u64,
    /// The first offset of the oldest open transaction.
    first_open: Option<Offset>,
    /// The ledger was placed on disks that are too full for messages.
    is_for_markers: bool,
    /// None until the first payload is to be staged.
    uploads: Option<Box<Uploads>>,
    sent_references: SentReferences,
    /// When the open ledger is rolled because it may have a pin.
    staged_until: Option<Instant>,
}

/// An item for the data log.
pub(super) enum Item {
    Batch(Box<Batch>),
    /// An entry without messages, at the offset of the next batch: a probe (O3) or a grant (DD4), with the stream that waits for
    /// it.
    Control(Box<EntryHeader>, Option<Opening>),
    /// The end of a transaction (TX9), which takes no offset either.
    Marker(Box<EntryHeader>, TxnId, TxnOutcome, Answer<(), PublishError>),
}

impl Item {
    fn header(&self) -> &EntryHeader {
        match self {
            Self::Batch(batch) => &batch.header,
            Self::Control(header, _) | Self::Marker(header, ..) => header,
        }
    }
}

/// An accepted batch, which has its offset and waits for its acknowledgement.
pub(super) struct Batch {
    producer: ProducerId,
    hi: u64,
    header: EntryHeader,
    payload: Bytes,
    /// The time bound of this batch alone. The header gets the ledger's bound, once it is known which ledger takes the batch.
    time_bound_ms: u64,
    trace: Option<TraceContext>,
    answer: Answer<Stored, PublishError>,
    /// Repeats of the same batch that came meanwhile (DD1).
    attached: Vec<Answer<Stored, PublishError>>,
    taken_at: Instant,
    _permit: Permit,
}

impl Batch {
    fn offset(&self) -> Offset {
        Offset(self.header.base_offset)
    }

    fn txn(&self) -> Option<TxnId> {
        TxnId::from_bytes(&self.header.txn).ok()
    }
}

impl Publishing {
    pub(super) fn new(shared: Arc<Shared>, list: &List, window: Window) -> Self {
        let mut stamped = list.data.iter().rev().map(|listed| listed.counts.last_publish_ms);
        let first_open = shared.transactions.lock().first_open_offset();
        Self {
            bytes_max: shared.config().roll_bytes,
            shared,
            lane: Lane::new(),
            window,
            next_offset: list.closed_end(),
            last_publish_ms: stamped.find(|at_ms| *at_ms > 0).unwrap_or(0),
            openings: Vec::new(),
            receipts: Vec::new(),
            names: Names::new(),
            spare: BytesMut::new(),
            opened_at: None,
            counts: Counts::default(),
            time_bound_ms: time_index::LOWEST,
            earliest_ms: 0,
            first_open,
            is_for_markers: false,
            uploads: None,
            sent_references: SentReferences::default(),
            staged_until: None,
        }
    }

    // ---- the ledger ----

    /// A new ledger takes what waits.
    pub(super) fn open(&mut self, writer: LedgerWriter) {
        (self.opened_at, self.counts) = (Some(Instant::now()), Counts::default());
        *self.shared.open_counts.lock() = Counts::default();
        (self.time_bound_ms, self.earliest_ms) = (time_index::LOWEST, 0);
        self.is_for_markers = false;
        (self.sent_references, self.staged_until) = (SentReferences::default(), None);
        if let Some(uploads) = &mut self.uploads {
            uploads.forget_pin();
        }
        let free_bytes = || self.shared.resources.client.least_free_bytes(&writer.metadata().value);
        self.bytes_max = self.shared.config().ledger_bytes_max(free_bytes);
        self.lane.open(writer);
    }

    /// The ledger that was just opened takes no batches.
    pub(super) fn reserve_for_markers(&mut self) {
        self.is_for_markers = true;
    }

    pub(super) fn takes_only_markers(&self) -> bool {
        self.is_for_markers && self.lane.is_open()
    }

    /// The confirmed counts of the most recently opened ledger.
    pub(super) fn counts(&self) -> Counts {
        self.counts
    }

    /// Whether the open ledger holds something and has been open for this long.
    pub(super) fn is_open_for(&self, age: Duration) -> bool {
        self.opened_at.is_some_and(|at| at.elapsed() >= age) && self.counts.entries > 0
    }

    /// The size at which the open ledger is rolled at any age.
    pub(super) fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    /// The open ledger's size, with each confirmed reference counted as its payload; 0 without a ledger.
    pub(super) fn length(&self) -> u64 {
        self.lane.writer().map_or(0, |_| self.counts.staged.with_payloads(self.lane.length()))
    }

    /// Whether the open ledger is to be rolled for its size (M2).
    pub(super) fn is_full(&self) -> bool {
        let (config, length) = (self.shared.config(), self.length());
        length >= self.bytes_max
            || (length >= config.roll_bytes && self.is_open_for(config.roll_age_min))
    }

    /// Entries that are not sent yet go into the next ledger.
    pub(super) fn end_ledger(&mut self) {
        self.earliest_ms = u64::MAX;
        self.lane.want_roll();
    }

    /// Sends what waits.
    pub(super) fn send(&mut self) {
        self.ask_for_pin();
        let shared = &self.shared;
        let birth = |item: &Item| Some(shared.lineage()?.first_entry(Log::Messages, item.header()));
        let earliest_ms = Cell::from_mut(&mut self.earliest_ms);
        let (uploads, sent) = (self.uploads.as_deref(), Cell::from_mut(&mut self.sent_references));
        let form_of =
            move |batch: &Batch| uploads.map_or(Form::Payload, |it| it.form(batch.offset()));
        let turn_of = |item: &Item| {
            // No ledger opens while the metadata store does not answer, and publishing goes on then (O3).
            if item.header().publish_time_ms < earliest_ms.get()
                && shared.resources.client.lease_status().confirmed()
            {
                return Turn::NextLedger;
            }
            let Item::Batch(batch) = item else { return Turn::Send };
            match form_of(batch) {
                Form::Unknown => Turn::Wait,
                Form::Payload if !sent.get().fit_into(batch) => Turn::NextLedger,
                Form::Payload | Form::Reference(_) => Turn::Send,
            }
        };
        let (bound, spare) = (&mut self.time_bound_ms, &mut self.spare);
        self.lane.send(birth, turn_of, |item| {
            earliest_ms.set(item.header().publish_time_ms);
            match item {
                Item::Batch(batch) => {
                    *bound = time_index::joined(*bound, batch.time_bound_ms);
                    batch.header.time_bound_ms = *bound;
                    // A wait for the object store says nothing about the bookies (RD8).
                    if let Some(uploads) = uploads {
                        batch.taken_at = batch.taken_at.max(uploads.waited_until());
                    }
                    let entry = if let Form::Reference(reference) = form_of(batch) {
                        sent.set(sent.get().with(batch.offset(), &reference));
                        batch.header.staged = sent.get().totals.to_wire();
                        entry_header::encode_reference(spare, &batch.header, &reference)
                    } else {
                        batch.header.staged = sent.get().totals.to_wire();
                        entry_header::encode_reusing(spare, &batch.header, batch.payload.clone())
                    };
                    Payload { trace: batch.trace, ..entry }
                }
                Item::Control(header, _) | Item::Marker(header, ..) => {
                    header.time_bound_ms = *bound;
                    header.staged = sent.get().totals.to_wire();
                    entry_header::encode(header, Bytes::new())
                }
            }
        });
    }

    /// The state of deduplication as of the confirmed end, and the entry up to which it has seen the log.
    pub(super) fn dedup_state(&self, list: &List) -> DedupSnapshot {
        let mut snapshot = self.window.snapshot(*self.shared.end.borrow());
        snapshot.open = self.shared.transactions.lock().snapshot();
        snapshot.aborts = self.shared.view.aborts_snapshot();
        snapshot.delayed = self.shared.dues.lock().stored_spans.not_due(self.shared.now_ms());
        let (ledger, entries) = match (self.lane.writer(), list.data.last()) {
            (Some(writer), _) => (writer.id(), self.counts.entries),
            (None, Some(last)) => (last.id, last.counts.entries),
            (None, None) => return snapshot,
        };
        DedupSnapshot { ledger: ledger.0, entries, ..snapshot }
    }

    /// The number of remembered producers.
    pub(super) fn producers(&self) -> usize {
        self.window.len()
    }

    /// The last stored sequence of a producer, and its checkpoint.
    pub(super) fn stored(&self, producer: &ProducerId) -> (u64, Bytes) {
        self.window.stored(producer)
    }

    /// The producers under the wrapping rule.
    pub(super) fn wrapping(&self) -> Vec<WrappingProducer> {
        self.window.wrapping_producers()
    }

    /// The producer that has exclusive access.
    pub(super) fn holder(&mut self) -> Option<String> {
        self.note_ended_streams();
        self.window.holder().map(|holder| String::from_utf8_lossy(holder).into_owned())
    }

    // ---- accepting ----

    /// The offset that the next batch gets.
    pub(super) fn next_offset(&self) -> Offset {
        self.next_offset
    }

    /// The payload bytes that are accepted and not confirmed.
    pub(super) fn bytes_in_flight(&self) -> u64 {
        let bytes = self.lane.pending().map(|item| match item {
            Item::Batch(batch) => batch.payload.len() as u64,
            Item::Control(..) | Item::Marker(..) => 0,
        });
        bytes.sum()
    }

    /// Checks a batch against its producer's earlier ones (DD5). If it is in sequence, `answer` is returned, and the caller must
    /// accept the batch or take it back. Any other batch is answered now, or together with the batch that it repeats.
    pub(super) fn judge(
        &mut self,
        batch: &mut PublishBatch,
        answer: Answer<Stored, PublishError>,
        now_ms: u64,
    ) -> Option<Answer<Stored, PublishError>> {
        if let Some(refusal) = batch.txn.and_then(|id| self.refusal_in(id, batch)) {
            let _ = answer.send(Err(refusal));
            return None;
        }
        let mut chain = chain(batch);
        let verdict = if wraps(&batch.producer) {
            let most = self.shared.config().producers_max;
            if let Some(cut) = cuts(self.shared.role()).last() {
                self.window.allow_jump(&batch.producer, chain, Offset(cut.offset));
            }
            self.window.check_wrapping(&batch.producer, &mut chain, most, now_ms)
        } else {
            self.window.check(&batch.producer, batch.stream_number, chain, now_ms)
        };
        (batch.prev, batch.lo, batch.hi) = (chain.prev, chain.lo, chain.hi);
        // Repeats are answered first, since their producer would otherwise store them in the child again (SP2).
        let split_epoch = self.shared.split_epoch.load(Ordering::Acquire);
        let is_stale = (1..split_epoch).contains(&batch.layout_epoch);
        let refusal = match verdict {
            Verdict::Accept if is_stale => {
                self.take_back(batch);
                PublishError::LayoutChanged { split_epoch }
            }
            Verdict::OutOfSequence { .. } if is_stale => {
                PublishError::LayoutChanged { split_epoch }
            }
            Verdict::Accept => return Some(answer),
            Verdict::Stored(at) if !self.may_repeat(batch, at) => PublishError::SequenceConflict,
            Verdict::Stored(base_offset) => {
                let stored = Stored {
                    base_offset,
                    count: batch.count,
                    duplicate: true,
                    publish_time_ms: None,
                };
                let _ = answer.send(Ok(stored));
                return None;
            }
            Verdict::Pending => {
                let mut batches = self.lane.pending_mut().filter_map(|item| match item {
                    Item::Batch(batch) => Some(batch),
                    Item::Control(..) | Item::Marker(..) => None,
                });
                let same = batches.find(|one| one.hi == batch.hi && one.producer == batch.producer);
                match same.filter(|one| one.txn() == batch.txn) {
                    Some(pending) => pending.attached.push(answer),
                    None => drop(answer.send(Err(PublishError::SequenceConflict))),
                }
                return None;
            }
            Verdict::OutOfSequence { pushed } => PublishError::OutOfSequence { pushed },
            Verdict::Conflict => PublishError::SequenceConflict,
            Verdict::Unknown => PublishError::UnknownProducer,
            Verdict::OldStream => PublishError::StaleStream,
            Verdict::Fenced => PublishError::ProducerFenced,
        };
        let _ = answer.send(Err(refusal));
        None
    }

    /// Takes back a batch that is in sequence but is not accepted after all. Its producer may resend it.
    pub(super) fn take_back(&mut self, batch: &PublishBatch) {
        self.window.take_back(&batch.producer, chain(batch));
    }

    /// Gives a batch that is in sequence its offset and appends it. Returns whether it did, since a batch too large for an entry is
    /// refused.
    pub(super) fn take_up(
        &mut self,
        mut batch: PublishBatch,
        reference: Option<Reference>,
        answer: Answer<Stored, PublishError>,
        now_ms: u64,
    ) -> bool {
        self.shared.resources.time.note_stamp(now_ms);
        let publish_time_ms = self.stamp(now_ms);
        batch.payload =
            geminga_records::with_append_time(batch.format, batch.payload, publish_time_ms);
        let chain = chain(&batch);
        let name = match str::from_utf8(&batch.producer) {
            Ok(name) => name.to_owned(),
            Err(_) => String::from_utf8_lossy(&batch.producer).into_owned(),
        };
        let session = name.starts_with(SESSION_PREFIX);
        let epoch = self.window.epoch(&batch.producer);
        let header = EntryHeader {
            base_offset: self.next_offset.0,
            count: batch.count,
            publish_time_ms,
            producer: Some(Producer {
                name,
                epoch,
                prev_sequence: batch.prev,
                lo_sequence: batch.lo,
                hi_sequence: batch.hi,
                session,
            }),
            format: batch.format,
            codec: batch.codec,
            uncompressed_size: batch.uncompressed_size,
            index: Some(batch.index),
            control: None,
            addressee: batch.addressee.map_or(0, |id| id.0),
            checkpoint: batch.checkpoint,
            txn: batch.txn.map_or_else(Bytes::new, TxnId::to_bytes),
            time_bound_ms: u64::MAX, // the longest, for the check of the size
            traceparent: entry_header::traceparent(batch.traceparent),
            ..EntryHeader::default()
        };
        // Every later owner must be able to read an accepted batch, because no broker serves a segment with an entry that it cannot
        // read.
        let level = self.shared.resources.feature_level.load(Ordering::Relaxed);
        if let Err(TooLarge { bytes }) = entry_header::check(&header, batch.payload.len(), level) {
            self.window.take_back(&batch.producer, chain);
            self.shared.metrics().refuse("too_large");
            let _ = answer.send(Err(PublishError::TooLarge { bytes }));
            return false;
        }
        if let Some(reference) = reference {
            self.refer(self.next_offset, reference);
        } else if geminga_records::has_append_time(batch.format, &batch.payload) {
            self.stage(self.next_offset, &batch.payload);
        }
        self.next_offset = self.next_offset.advance(u64::from(batch.count));
        self.lane.push(Item::Batch(Box::new(Batch {
            producer: batch.producer,
            hi: batch.hi,
            time_bound_ms: time_index::without_inflating(&header, &batch.payload),
            header,
            payload: batch.payload,
            trace: batch.trace,
            answer,
            attached: Vec::new(),
            taken_at: self.lane.now(),
            _permit: batch.permit,
        })));
        true
    }

    /// An entry without messages goes into the log; it consumes no offset.
    pub(super) fn push_control(&mut self, kind: Kind, opening: Option<Opening>) {
        let header = self.control_header(kind);
        self.lane.push(Item::Control(header, opening));
    }

    fn control_header(&mut self, kind: Kind) -> Box<EntryHeader> {
        // The copies after it must keep their earlier times.
        let keeps_time = self.shared.is_standby() && self.last_publish_ms > 0;
        let now_ms = if keeps_time { self.last_publish_ms } else { self.shared.now_ms() };
        Box::new(EntryHeader {
            base_offset: self.next_offset.0,
            publish_time_ms: self.stamp(now_ms),
            control: Some(Control { kind: Some(kind) }),
            ..EntryHeader::default()
        })
    }

    /// The publish time of an entry that is accepted now. Times never decrease, unless the clock was set back so far that no
    /// correct clock could have stamped the stored entries.
    fn stamp(&mut self, now_ms: u64) -> u64 {
        let behind_ms = self.last_publish_ms.saturating_sub(now_ms);
        if behind_ms == 0 || behind_ms > CLOCK_STEP_MS_MAX {
            self.last_publish_ms = now_ms;
        }
        self.last_publish_ms
    }
}

/// The batch's place in its producer's sequence.
fn chain(batch: &PublishBatch) -> Chain {
    Chain { prev: batch.prev, lo: batch.lo, hi: batch.hi }
}
