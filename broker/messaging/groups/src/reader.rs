//! Reads a segment without a cursor: from any offset, in the client's format, within the topic's delivery rate.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::FutureExt;
use geminga_base::{errors::Refusal, storage_errors};
use geminga_catalog::{CatalogRecord, Topic};
use geminga_connections::{
    limits::{ResourcePool, is_large},
    listener::ActivityName,
};
use geminga_core::{
    LogView, OwningBroker, RouteToOwner, Session,
    ciphertext::check_not_encrypted,
    default_retention,
    log_view::log_start,
    recent_promotion_ms, relay,
    relay::ends::{LogEnds, ReportedEnds},
    spans,
};
use geminga_managed_ledger::{CompactedReadError, LogRead, ReadError, StoredBatch, list};
pub use geminga_managed_ledger::{PlainRun, TimestampSought};
use geminga_metadata::keys;
use geminga_ownership::Segment;
use geminga_proto::{
    access::{Action, Scope},
    ids::{Offset, SegmentId},
    internal::v1::segment_request::Describe,
    names::TopicName,
    reason::Reason,
    records::Damaged,
    storage::v1::ListValue,
    v1::{PayloadFormat, PeekRequest, Policies},
};
use geminga_records::WrappingSequence;
use geminga_runtime::{boxed, budget::Permit};
pub use geminga_subscriptions::segment_reader::Isolation;
use geminga_subscriptions::{
    conversion::{ConversionCharge, ConversionMemory, ConversionPlanner, measure},
    read_budget,
    segment_reader::{
        BatchFilter, MissingOffsets, ReadMemory, ReadSource, SegmentReadLimits, SegmentReader,
        confirm_owner,
    },
};
use smallvec::SmallVec;
use tokio::{
    task::coop::{consume_budget, unconstrained},
    time::Instant,
};

use crate::{ConsumerGroups, Warning};

/// A read stops passing offsets without messages after this time.
const SKIP_MAX: Duration = Duration::from_secs(1);

/// A producer under the wrapping rule that a segment remembers.
#[derive(Clone, Copy, Debug)]
pub struct KnownProducer {
    /// The id, the epoch and the sequence number of its last stored message.
    pub last: (u64, u16, u32),
    /// The time at which its last batch arrived.
    pub last_seen_ms: u64,
    /// The offset of the first message of its open transaction.
    pub open_from: Option<Offset>,
}

/// The format in which a protocol's clients get batches.
pub trait ClientBatchFormat {
    type Batch;

    /// A result without messages is left out.
    ///
    /// # Errors
    /// The stored batch cannot be decoded.
    fn encode(&self, stored: &StoredBatch) -> Result<Self::Batch, Damaged>;

    /// All batches of the run as one, if the client gets them as they are stored. Otherwise each is [encoded](Self::encode).
    fn encode_run(&self, _run: &PlainRun) -> Option<Self::Batch> {
        None
    }

    /// False if [`Self::encode`] passes the batch on as it is stored.
    fn needs_conversion(&self, stored: &StoredBatch) -> bool;

    /// A batch that takes the last offset of a run of aborted messages, and moves a client past them. None leaves a gap.
    fn aborted(&self) -> Option<Self::Batch>;

    /// The messages and the bytes of a batch.
    fn size(&self, batch: &Self::Batch) -> (u32, usize);
}

/// A batch that was read, with the offsets from `base` up to `end`.
#[derive(Debug)]
pub struct ReadBatch<B> {
    pub base: Offset,
    pub end: Offset,
    pub batch: B,
    /// It is made of whole stored batches alone.
    pub is_stored: bool,
    /// The memory of a converted batch that exceeds the bytes of its read. It must be kept until the batch is written.
    pub charge: Option<ConversionCharge>,
}

#[derive(Debug)]
pub enum ReadOutcome<B> {
    /// With the offset for the next read.
    Batches(SmallVec<ReadBatch<B>, 1>, Offset),
    /// Nothing was converted: the next batch needs a [charge](ReadableSegment::await_charge) of this many bytes.
    NeedsCharge(u64),
}

#[derive(Debug)]
pub enum ReadFailure {
    /// The offset is not in the log; the text names the offsets that are.
    OutOfRange(String),
    Refused(Refusal),
}

impl From<Refusal> for ReadFailure {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

/// A topic whose messages the caller may read.
#[derive(Debug)]
pub struct ReadableTopic<'a> {
    pub(crate) groups: &'a ConsumerGroups,
    pub(crate) session: &'a Session,
    topic: Arc<Topic>,
}

/// Reads one segment of such a topic that this broker owns.
#[derive(Debug)]
pub struct ReadableSegment<'a> {
    groups: &'a ConsumerGroups,
    session: &'a Session,
    pub(crate) segment: Arc<Segment>,
    deleted_below: Offset,
    view: LogView,
    isolation: Isolation,
}

/// The part of a segment's log that a reader sees.
#[derive(Clone, Copy, Debug)]
pub struct ReadVisibility {
    pub view: LogView,
    pub isolation: Isolation,
}

impl ConsumerGroups {
    /// The topic, for reading its segments up to `highest`.
    ///
    /// # Errors
    /// As [`Self::lookup`].
    pub async fn readable<'a>(
        &'a self,
        session: &'a Session,
        name: &TopicName,
        highest: u32,
    ) -> Result<ReadableTopic<'a>, Refusal> {
        session.counted(self.check_read(session, name))?;
        let topic = session.counted(self.core.find_topic(session, name, highest).await)?;
        Ok(ReadableTopic { groups: self, session, topic })
    }

    /// A consumer that reads by offset relies on the retention, so a default of 0 rises. That surprises the owner of a queue.
    /// But one look looks the same as the first run of a consumer that never commits, which would lose messages without the rise.
    pub(crate) async fn note_read_by_offset(&self, topic: &Topic) {
        let is_unset = |own: Policies| own.retention_ms.or(own.retention_bytes).is_none();
        if topic.default_retention_ms == Some(0)
            && is_unset(topic.own_policies())
            && !self.core.catalog.pairings().is_standby(topic.name.namespace())
            && self.is_new_warning(Warning::RetentionRaised(topic.id))
        {
            let topic = &topic.name;
            tracing::warn!(%topic, "a Kafka or RocketMQ consumer reads a topic of AMQP or Pulsar clients, so its default retention rises from 0 to 7 days; to keep no acknowledged messages, run: geminga policy set {topic} --retention-ms 0");
        }
        default_retention::note_use(&self.core, topic).await;
    }

    fn check_read(&self, session: &Session, name: &TopicName) -> Result<(), Refusal> {
        let request = PeekRequest { topic: name.full_text(), ..PeekRequest::default() };
        self.core.check(&session.connection, &request)
    }

    /// The offset at which a new consumer of a segment begins, and its [end](ReadableSegment::end). The right to look the topic up is enough: a producer learns both from its receipts.
    ///
    /// # Errors
    /// PERMISSION_DENIED, SEGMENT_NOT_FOUND, NOT_OWNER, SEGMENT_LOADING.
    #[boxed]
    pub async fn offset_range(
        &self,
        session: &Session,
        protocol: &'static str,
        topic: &Topic,
        segment: u32,
        ReadVisibility { view, isolation }: ReadVisibility,
    ) -> Result<RouteToOwner<(u64, u64)>, Refusal> {
        session.check_lookup(&topic.name)?;
        let routed = self.open_reader(session, protocol, topic, segment, view, isolation).await?;
        Ok(routed.map(|reader| {
            let external_start = reader.segment.ledger().external_log_start().0;
            (reader.start().max(external_start), reader.end())
        }))
    }

    /// The offset and the timestamp of the first message with such a timestamp, if a reader gets that far. It may be an aborted one.
    ///
    /// # Errors
    /// As [`Self::offset_range`], where the caller needs the right to read.
    #[boxed]
    pub async fn find_by_time(
        &self,
        session: &Session,
        protocol: &'static str,
        topic: &Topic,
        segment: u32,
        ReadVisibility { view, isolation }: ReadVisibility,
        sought: TimestampSought,
    ) -> Result<RouteToOwner<Option<(u64, i64)>>, Refusal> {
        self.check_read(session, &topic.name)?;
        let segment = match self.core.route(session, protocol, topic.segment(segment)?).await? {
            RouteToOwner::Local(segment) => segment,
            RouteToOwner::Remote(owner) => return Ok(RouteToOwner::Remote(owner)),
        };
        let ledger = segment.ledger();
        let first = ledger.first_offset();
        let starts_in_view = view == LogView::Compacted || ledger.first_offset_with_view() < first;
        let mut found = ledger.offset_of_timestamp(sought, starts_in_view).await;
        if view == LogView::Full
            && starts_in_view
            && !matches!(found, Ok(Some((at, _))) if at < first)
        {
            found = ledger.offset_of_timestamp(sought, false).await;
        }
        let found = found.map_err(|error| storage_errors::of_read(&error))?;
        let found = found.filter(|(offset, _)| {
            isolation == Isolation::Uncommitted || *offset < segment.ledger().stable_offset()
        });
        Ok(RouteToOwner::Local(found.map(|(offset, time_ms)| (offset.0, time_ms))))
    }

    async fn open_reader<'a>(
        &'a self,
        session: &'a Session,
        protocol: &'static str,
        topic: &Topic,
        segment: u32,
        view: LogView,
        isolation: Isolation,
    ) -> Result<RouteToOwner<ReadableSegment<'a>>, Refusal> {
        let tenant = topic.name.namespace().tenant().as_str();
        session.connection.unsent().count_for_named(tenant, &self.core.shares);
        let deleted_below = topic.deleted_below(segment);
        let routed = self.core.route(session, protocol, topic.segment(segment)?).await?;
        Ok(routed.map(|segment| ReadableSegment {
            groups: self,
            session,
            segment,
            deleted_below,
            view,
            isolation,
        }))
    }

    /// The stored bytes of one copy of a segment; none if the caller may not describe the topic. The segment is not loaded for this.
    ///
    /// # Errors
    /// SEGMENT_NOT_FOUND, METADATA_UNAVAILABLE.
    #[boxed]
    pub async fn segment_bytes(
        &self,
        session: &Session,
        topic: &Topic,
        segment: u32,
    ) -> Result<Option<u64>, Refusal> {
        if !session.may(Action::Describe, &Scope::Topic(topic.name.clone())) {
            return Ok(None);
        }
        let _turn = session.connection.tenant().take(ResourcePool::Calls, 1).await;
        let id = topic.segment(segment)?;
        let described = relay::ask_if_claimed(&self.core, id, Describe {}).await;
        if let Some(state) = described.flatten().filter(|state| state.loaded) {
            return Ok(Some(state.stored_bytes));
        }
        let list = self.ledger_list(id).await?;
        Ok(Some(list.map_or(0, |list| list.data.iter().map(|ledger| ledger.bytes).sum())))
    }

    async fn ledger_list(&self, id: SegmentId) -> Result<Option<ListValue>, Refusal> {
        let (_, list) = self.core.catalog.store().get(&keys::segment_list(id)).await?;
        list.map(|list| ListValue::decode_value(&list)).transpose()
    }

    /// The free bytes of the broker's budget for messages on their way to clients.
    #[must_use]
    pub fn delivery_bytes_free(&self) -> u64 {
        let budget = &self.core.dispatch_bytes;
        budget.total() - budget.in_use()
    }
}

impl<'a> ReadableTopic<'a> {
    #[must_use]
    pub fn topic(&self) -> &Topic {
        &self.topic
    }

    /// # Errors
    /// SEGMENT_NOT_FOUND, NOT_OWNER, SEGMENT_LOADING.
    pub async fn reader(
        &self,
        protocol: &'static str,
        segment: u32,
        ReadVisibility { view, isolation }: ReadVisibility,
    ) -> Result<RouteToOwner<ReadableSegment<'a>>, Refusal> {
        self.groups.open_reader(self.session, protocol, &self.topic, segment, view, isolation).await
    }

    /// The readers of those segments that [`Self::reader`] would find here without a wait.
    #[must_use]
    pub fn loaded_readers(
        &self,
        segments: impl Iterator<Item = u32>,
        ReadVisibility { view, isolation }: ReadVisibility,
    ) -> Vec<Option<ReadableSegment<'a>>> {
        let (groups, session, topic) = (self.groups, self.session, &self.topic);
        let tenant = topic.name.namespace().tenant().as_str();
        session.connection.unsent().count_for_named(tenant, &groups.core.shares);
        let ids: Vec<SegmentId> =
            segments.map(|segment| SegmentId { topic: topic.id, segment }).collect();
        let readers = groups.core.ownership.used_all(&ids).into_iter().map(|loaded| {
            let segment = loaded?;
            let deleted_below =
                topic.deleted_below(topic.segment(segment.id().segment).ok()?.segment);
            Some(ReadableSegment { groups, session, segment, deleted_below, view, isolation })
        });
        readers.collect()
    }

    /// Watches a segment whose reads are relayed to this owner.
    #[must_use]
    pub fn reported_ends(&self, owner: &OwningBroker) -> ReportedEnds {
        relay::ends::watch_owner(&self.groups.core, &owner.address, owner.segment)
    }

    /// Notes that a consumer without a cursor reads the topic. It relies on the retention, so a default of 0 rises.
    pub async fn note_consumer(&self) {
        self.session.note_activity(ActivityName::reader(&self.topic.name), 0, 0);
        self.groups.note_read_by_offset(&self.topic).await;
    }
}

impl ReadableSegment<'_> {
    /// The first offset that can be read.
    #[must_use]
    pub fn start(&self) -> u64 {
        log_start(&self.segment, self.deleted_below, self.view)
    }

    /// The offset of the next message to be stored.
    #[must_use]
    pub fn log_end(&self) -> u64 {
        self.segment.ledger().next_offset().0
    }

    /// The first offset of the oldest open transaction, else the log end.
    #[must_use]
    pub fn stable_offset(&self) -> u64 {
        self.segment.ledger().stable_offset().0
    }

    /// The offset at which this reader stops for now.
    #[must_use]
    pub fn end(&self) -> u64 {
        match self.isolation {
            Isolation::Committed => self.stable_offset(),
            Isolation::Uncommitted => self.log_end(),
        }
    }

    /// The segment's producers that number their own batches.
    ///
    /// # Errors
    /// The segment is no longer served here.
    #[boxed]
    pub async fn known_producers(&self) -> Result<Vec<KnownProducer>, Refusal> {
        let ledger = self.segment.ledger();
        let all = ledger.wrapping_producers().await;
        let all = all.map_err(|error| storage_errors::of_producer(&error))?;
        let mut open = BTreeMap::new();
        for transaction in ledger.open_transactions() {
            for name in transaction.producers {
                let first: &mut Offset = open.entry(name).or_insert(transaction.first_offset);
                *first = transaction.first_offset.min(*first);
            }
        }
        let known = all.into_iter().filter_map(|one| {
            Some(KnownProducer {
                last: WrappingSequence::place_of(&one.name, one.sequence)?,
                last_seen_ms: one.last_seen_ms,
                open_from: open.get(&one.name).copied(),
            })
        });
        Ok(known.collect())
    }

    /// Takes the bytes for a read at `from` from the broker's budget for messages on their way to clients: fewer if it is scarce,
    /// and none if it is used up. A large batch that exceeds them gets its whole size, or nothing if the budget is scarce.
    #[must_use]
    pub fn try_reserve(&self, from: u64, bytes: u64) -> Option<Permit> {
        let budget = &self.groups.core.dispatch_bytes;
        let batch_bytes = self.segment.ledger().uncached_batch_bytes(Offset(from));
        let fits = |share: &Permit| !is_large(batch_bytes) || batch_bytes <= share.bytes();
        if let Some(share) = read_budget::share(budget, bytes).filter(fits) {
            return Some(share);
        }
        if read_budget::is_scarce(budget) { None } else { budget.try_acquire(batch_bytes) }
    }

    /// Waits for the memory of a converted batch; none if that takes too long. The caller must hold no other charge. Cancel-safe.
    pub async fn await_charge(&self, bytes: u64) -> Option<ConversionCharge> {
        self.conversion_memory().charge(bytes).await
    }

    fn conversion_memory(&self) -> ConversionMemory {
        let tenant = read_budget::reader_of(&self.segment, None).tenant;
        ConversionMemory::of(&self.groups.core.shares, tenant)
    }

    /// Checks the caller's right again, after a wait in which it may have lost its grant.
    ///
    /// # Errors
    /// PERMISSION_DENIED, UNAUTHENTICATED.
    pub fn check_access(&self) -> Result<(), Refusal> {
        self.groups.check_read(self.session, self.segment.topic())
    }

    /// Whether the log still has messages from before a recent forced promotion. That puts groups at the log start, where retention
    /// overtakes them, and a reset to the end would skip those messages. So a read from below then begins at the log start (SB8).
    fn has_promoted_messages(&self) -> bool {
        list::cuts(self.segment.ledger().role()).any(|cut| self.start() < cut.offset)
            && recent_promotion_ms(&self.groups.core, self.segment.topic().namespace()).is_some()
    }

    /// Checks an offset from which the client will read, and keeps new batches in the cache for it. Any offset up to the log end is
    /// valid, also for a reader that stops before it.
    ///
    /// # Errors
    /// [`ReadFailure::OutOfRange`] resets a client's position, so ownership is confirmed before an offset is called too high: the
    /// client may have read further at the next owner.
    pub async fn begin_at(&self, offset: i64) -> Result<u64, ReadFailure> {
        let (start, end) = (self.start(), self.log_end());
        if let Some(from) = self.begin_within(offset, start, end) {
            return Ok(from);
        }
        if offset > end.cast_signed() {
            confirm_owner(&self.groups.core, &self.segment).await?;
        }
        Err(ReadFailure::OutOfRange(format!("offset {offset} is not within {start} to {end}")))
    }

    /// As [`Self::begin_at`]; none where that would fail.
    #[must_use]
    pub fn try_begin_at(&self, offset: i64) -> Option<u64> {
        self.begin_within(offset, self.start(), self.log_end())
    }

    fn begin_within(&self, offset: i64, start: u64, end: u64) -> Option<u64> {
        let offset = u64::try_from(offset).ok()?;
        (offset <= end && (offset >= start || self.has_promoted_messages())).then(|| {
            self.segment.ledger().follow();
            offset.max(start)
        })
    }

    /// Reads about `bytes_max` bytes of batches from the one that contains `from`, which must be before the end. Offsets without
    /// messages are passed, so there is no batch only at the end, or within a very long gap. It never waits for a charge: `awaited` is
    /// the one that an earlier read has asked for.
    ///
    /// # Errors
    /// The first batch cannot be read. READ_DAMAGED if it never can.
    pub async fn read<F: ClientBatchFormat>(
        &self,
        format: &F,
        from: u64,
        bytes_max: usize,
        mut awaited: Option<ConversionCharge>,
    ) -> Result<ReadOutcome<F::Batch>, ReadFailure> {
        let source = ReadSource::Stored { view: self.view, isolation: self.isolation };
        let mut reader = SegmentReader::new(&self.groups.core, &self.segment, source, Offset(from));
        // A batch within `bytes_max` has its share of the budget already.
        let _turn = reader.turn_beyond(bytes_max as u64).await;
        let deadline = Instant::now() + SKIP_MAX;
        loop {
            let from = reader.position();
            let read = self.read_once(format, &mut reader, bytes_max, &mut awaited).await?;
            let ReadOutcome::Batches(batches, next) = read else { return Ok(read) };
            let is_in_gap = batches.is_empty() && from < next && next.0 < self.end();
            // Without markers a client makes progress only by answers, which must come within its own deadline.
            if !is_in_gap || format.aborted().is_none() || Instant::now() >= deadline {
                return Ok(ReadOutcome::Batches(batches, next));
            }
            reader.seek(next);
            consume_budget().await; // cached batches never wait
        }
    }

    async fn read_once<F: ClientBatchFormat>(
        &self,
        format: &F,
        reader: &mut SegmentReader<'_>,
        bytes_max: usize,
        awaited: &mut Option<ConversionCharge>,
    ) -> Result<ReadOutcome<F::Batch>, ReadFailure> {
        let from = reader.position();
        let limits = SegmentReadLimits {
            bytes_max: bytes_max as u64,
            messages_max: usize::MAX,
            memory: ReadMemory::Reserved,
            missing: MissingOffsets::SkipLost,
            // The client gets a batch for each run of aborted messages.
            batches: BatchFilter::All,
        };
        let mut batches = match reader.next_run(limits).await {
            Ok(LogRead::Plain(run)) => {
                if let Some(batch) = format.encode_run(&run) {
                    let (base, end) = (run.offsets().start, run.offsets().end);
                    let read = ReadBatch { base, end, batch, is_stored: true, charge: None };
                    return Ok(ReadOutcome::Batches(SmallVec::from([read]), end));
                }
                run.into_batches().map_err(|error| storage_errors::of_read(&error))?
            }
            Ok(LogRead::Batches(batches)) => batches,
            Err(error) => {
                return Ok(ReadOutcome::Batches(SmallVec::new(), self.resume_offset(from, error)?));
            }
        };
        if batches.is_empty() {
            return Ok(ReadOutcome::Batches(SmallVec::new(), reader.position()));
        }
        let mut planner = ConversionPlanner::new(bytes_max);
        while let Some(batch) = planner.next_index().and_then(|at| batches.get(at)) {
            let decoded = match format.needs_conversion(batch) {
                true => Some(measure(&self.groups.core, batch).await),
                false => None,
            };
            planner.add(batch.payload.len(), decoded);
        }
        let plan = planner.plan;
        batches.truncate(plan.count);
        let mut charge = None;
        if let Some(bytes) = plan.excess_bytes {
            charge = self.conversion_memory().try_charge(bytes, awaited.take());
            if charge.is_none() {
                return Ok(ReadOutcome::NeedsCharge(bytes));
            }
        }
        let has_chunks = batches.iter().any(|it| it.chunk_to_join(PayloadFormat::Native).is_some());
        let joined = self.segment.ledger().join_chunks(batches, PayloadFormat::Native, bytes_max);
        let batches = joined.await.map_err(|error| storage_errors::of_read(&error))?;
        let _decoding = self.groups.core.large_reads.turn_to_decode(plan.largest_bytes).await;
        let mut all = SmallVec::<_, 1>::with_capacity(batches.len());
        let (mut bytes, mut next) = (0, from);
        // A batch may be larger in the client's format.
        for (n, stored) in batches.iter().enumerate() {
            if !all.is_empty() && bytes >= bytes_max {
                break;
            }
            if stored.is_aborted() && batches.get(n + 1).is_some_and(StoredBatch::is_aborted) {
                continue;
            }
            match self.encode(format, stored) {
                Ok(Some(read)) => {
                    bytes += format.size(&read.batch).1;
                    all.push(ReadBatch { is_stored: read.is_stored && !has_chunks, ..read });
                }
                Ok(None) => {}
                Err(refusal) if all.is_empty() => return Err(refusal.into()),
                Err(_) => break,
            }
            next = stored.end();
        }
        if let Some(last) = all.last_mut() {
            last.charge = charge;
        }
        Ok(ReadOutcome::Batches(all, next))
    }

    /// The offset at which the client continues after a failed read at `from`, if it may skip trimmed offsets.
    fn resume_offset(
        &self,
        from: Offset,
        error: CompactedReadError,
    ) -> Result<Offset, ReadFailure> {
        match error {
            // A view that has nothing below the log begins at the log start all the same.
            CompactedReadError::Read(ReadError::Trimmed { first })
                if from.0 >= self.start() || self.has_promoted_messages() =>
            {
                Ok(first)
            }
            CompactedReadError::Read(ReadError::Trimmed { first }) => {
                Err(ReadFailure::OutOfRange(format!("the log begins at {first}")))
            }
            CompactedReadError::Read(error) => Err(storage_errors::of_read(&error).into()),
            CompactedReadError::Superseded => {
                Err(Refusal::new(Reason::SegmentLoading, error.to_string()).into())
            }
        }
    }

    /// None if the client gets nothing of the batch.
    fn encode<F: ClientBatchFormat>(
        &self,
        format: &F,
        stored: &StoredBatch,
    ) -> Result<Option<ReadBatch<F::Batch>>, Refusal> {
        let (base, end) = (stored.base_offset, stored.end());
        if stored.is_aborted() {
            let base = Offset(end.0 - 1);
            return Ok(format.aborted().map(|batch| ReadBatch {
                base,
                end,
                batch,
                is_stored: false,
                charge: None,
            }));
        }
        if !stored.is_for(None) {
            return Ok(None);
        }
        let (topic, segment) = (self.segment.topic(), self.segment.id().segment);
        let checked = check_not_encrypted(&self.groups.core, &self.segment, stored);
        let batch = checked.and_then(|()| format.encode(stored)).map_err(|why| {
            if self.groups.is_new_warning(Warning::UnreadableBatch(self.segment.id(), base)) {
                tracing::warn!(%topic, segment, %base, next = %end, %why, "a client cannot read a batch: seek past it, or stop its group and run: geminga sub seek {topic} GROUP --segment {segment} --to {end}");
            }
            let message = format!("the batch from {base} to {end} cannot be read: {why}");
            Refusal::new(Reason::ReadDamaged, message)
        })?;
        // Only Kafka's clients read uncommitted messages, most of them by default, and other producers do not expect that.
        if self.isolation == Isolation::Uncommitted
            && stored.txn().is_some()
            && stored.header.format() != PayloadFormat::KafkaV2
            && self.groups.is_new_warning(Warning::UncommittedRead(self.segment.id().topic))
        {
            tracing::warn!(%topic, "a Kafka consumer gets the messages of native or Pulsar transactions even if they are open or aborted; give it isolation.level=read_committed");
        }
        let (count, _) = format.size(&batch);
        if u64::from(count) < stored.messages() {
            tracing::warn!(%topic, segment, %base, next = %end, "a client skips messages that cannot be decoded");
        }
        drop(spans::deliver(&stored.header.traceparent, &self.segment, count));
        Ok((count > 0).then_some(ReadBatch {
            base,
            end,
            batch,
            is_stored: stored.header.kept_runs.is_empty(),
            charge: None,
        }))
    }

    /// Counts the part of a read that goes to the client, and charges it to the delivery rate.
    pub fn delivered(&self, messages: u64, bytes: u64) {
        let metrics = &self.groups.core.metrics;
        metrics.dispatch_messages.inc_by(messages);
        metrics.dispatch_bytes.inc_by(bytes);
        self.session.note_activity(ActivityName::reader(self.segment.topic()), messages, bytes);
        let client = self.session.connection.pass().address;
        self.segment.rates().with_reader(client, |throttle| throttle.take(messages, bytes));
    }

    /// The time until the delivery rate lets the client have its next batch.
    #[must_use]
    pub fn pause(&self) -> Duration {
        self.segment.rates().reader_wait(self.session.connection.pass().address)
    }

    #[must_use]
    pub fn has_rate(&self) -> bool {
        self.segment.rates().limits_delivery()
    }

    #[must_use]
    pub fn ends(&self) -> LogEnds {
        LogEnds::of(&self.segment)
    }

    /// Resolves when an end is beyond `seen`, or the segment is no longer served here. The segment stays loaded until then.
    pub fn moved(&self, seen: LogEnds) -> impl Future<Output = ()> + Send + use<> {
        let segment = Arc::clone(&self.segment);
        async move {
            relay::ends::moved(&segment, seen).await;
        }
    }

    /// # Errors
    /// The segment is no longer served here.
    pub fn check_served(&self) -> Result<(), Refusal> {
        unconstrained(self.segment.ended()).now_or_never().map_or(Ok(()), Err)
    }
}
