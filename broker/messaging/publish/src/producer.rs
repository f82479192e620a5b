//! Publishes batches that a client has encoded and numbered itself. They are stored unchanged.
//!
//! ```text
//! Publishing::publisher ─► TopicPublisher::producers ─► SegmentProducer::send ─► PendingAppend::receipt
//!   authorize                route, load                  rules, slot, admission, span, append
//! ```

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use futures::FutureExt;
use geminga_base::{errors::Refusal, storage_errors};
use geminga_catalog::Topic;
use geminga_connections::limits::ProducerSlot;
use geminga_core::{
    LogView, OwningBroker, RouteToOwner, Session, default_retention, log_view::log_start,
};
use geminga_managed_ledger::{PublishBatch, PublishError};
use geminga_ownership::Segment;
use geminga_proto::{
    Feature,
    ids::{Offset, SegmentId},
    internal::v1::{Holder, TransactionRef, transaction_ref::By},
    names::TopicName,
    txn::TxnId,
    v1::{Batch, Codec, PayloadFormat, PublishRequest, RecordIndex},
};
use geminga_records::{Record, WrappingSequence};
use geminga_runtime::boxed;
use geminga_transactions::{participant, principal_of};
use tokio::time::timeout;

use crate::{
    Appending, OverloadPolicy, PendingAdmission, ProducerKind, Publishing, ReservedBytes, RuleCheck,
};

/// The fact in a PRODUCER_FENCED refusal that says that the producer itself has a later epoch.
pub const STALE_EPOCH: &str = "stale_epoch";

/// A topic to which the caller may publish.
#[derive(Debug)]
pub struct TopicPublisher<'a> {
    publishing: &'a Arc<Publishing>,
    session: &'a Session,
    pub(crate) topic: Arc<Topic>,
    /// The segment of a relayed batch, if it was routed with others.
    routed: Option<Arc<Segment>>,
    /// The id and the name of the first idempotent producer. A request seldom has another.
    first_producer: OnceLock<(u64, Bytes)>,
}

/// A segment of such a topic that this broker owns.
#[derive(Debug)]
pub struct SegmentProducer<'a> {
    publisher: &'a TopicPublisher<'a>,
    segment: Arc<Segment>,
}

/// A batch whose records the protocol has checked.
#[derive(Debug)]
pub struct EncodedBatch {
    pub format: PayloadFormat,
    pub payload: Bytes,
    pub count: u32,
    /// The id, the epoch and the first sequence number of an idempotent producer.
    pub producer: Option<(u64, u16, u32)>,
    /// The batch belongs to the open transaction of this holder.
    pub holder: Option<Holder>,
    /// An earlier batch of that producer has no receipt yet, so its sequence must not begin with this one.
    pub follows: bool,
    /// From [`SegmentProducer::rule_check`], after it has seen every record of the batch.
    pub rules: RuleCheck,
    /// The trace context of a sampled record, or empty.
    pub traceparent: String,
}

/// A batch that has been queued in the segment's order.
pub struct PendingAppend {
    /// The pause that the topic's publish rate asks of the producer.
    pub throttle: Duration,
    shared: Arc<Publishing>,
    segment: Arc<Segment>,
    deleted_below: Offset,
    appending: Appending,
    slot: ProducerSlot,
}

/// A stored batch.
#[derive(Debug)]
pub struct AppendedBatch {
    pub offset: Offset,
    /// None for a duplicate: see [`Self::first_copy`].
    pub publish_time_ms: Option<u64>,
    segment: Arc<Segment>,
    deleted_below: Offset,
}

impl Publishing {
    /// Whether the tenant has more than its fair share in the bookies' queues (S8), or the broker's budget is nearly used. The next
    /// publish request then waits for [`Self::until_idle`].
    #[must_use]
    pub fn exceeds_fair_share(&self, session: &Session) -> bool {
        crate::stops_pipelining(&self.core, &session.connection.tenant())
    }

    /// The topic, for publishing to its segments up to `highest`.
    ///
    /// # Errors
    /// As [`Self::lookup`].
    pub async fn publisher<'a>(
        self: &'a Arc<Self>,
        session: &'a Session,
        name: &TopicName,
        highest: u32,
    ) -> Result<TopicPublisher<'a>, Refusal> {
        let request = PublishRequest { topic: name.full_text(), ..PublishRequest::default() };
        session.counted(self.core.check(&session.connection, &request))?;
        let topic = session.counted(self.core.find_topic(session, name, highest).await)?;
        default_retention::note_use_by(&self.core, &session.connection, &topic).await;
        Ok(self.authorized_publisher(session, topic, None))
    }

    /// `topic` is from [`Self::publisher`].
    pub(crate) fn authorized_publisher<'a>(
        self: &'a Arc<Self>,
        session: &'a Session,
        topic: Arc<Topic>,
        routed: Option<Arc<Segment>>,
    ) -> TopicPublisher<'a> {
        TopicPublisher { publishing: self, session, topic, routed, first_producer: OnceLock::new() }
    }
}

impl TopicPublisher<'_> {
    #[must_use]
    pub fn topic(&self) -> &Topic {
        &self.topic
    }

    /// The check of a batch for this segment against the topic's rules.
    #[must_use]
    pub fn rule_check(&self, segment: u32) -> RuleCheck {
        RuleCheck::of(&self.publishing.core, &self.topic, segment, ProducerKind::Kafka)
    }

    /// Routes the segments of a request at once. Each one without a route needs [`Self::producer`], and so does a remote one after
    /// a change of the brokers or their claims.
    #[must_use]
    pub fn producers(
        &self,
        protocol: &'static str,
        segments: &[u32],
    ) -> Vec<Option<RouteToOwner<SegmentProducer<'_>>>> {
        let (shared, topic) = (&self.publishing.core, self.topic.id);
        let ids: Vec<SegmentId> =
            segments.iter().map(|&segment| SegmentId { topic, segment }).collect();
        let (found, bundles) = (shared.ownership.used_all(&ids), shared.catalog.bundles());
        let absent = found.iter().zip(&ids).filter(|(loaded, _)| loaded.is_none());
        let absent = absent.map(|(_, id)| id.bundle(bundles)).collect();
        let addresses = shared.relay_addresses(self.session, protocol, &self.topic, absent);
        let producers = found.into_iter().zip(ids).map(|(loaded, id)| {
            self.topic.segment(id.segment).ok()?;
            Some(match loaded {
                Some(segment) => RouteToOwner::Local(SegmentProducer { publisher: self, segment }),
                None => {
                    let address = addresses.get(&id.bundle(bundles))?.clone();
                    RouteToOwner::Remote(OwningBroker { segment: id, address })
                }
            })
        });
        producers.collect()
    }

    /// Begins the load that [`Self::producer`] would wait for. The caller bounds the number of such loads.
    pub fn begin_load(&self, segment: u32) {
        if let Ok(id) = self.topic.segment(segment) {
            self.publishing.core.ownership.begin_load(id);
        }
    }

    fn name_of(&self, id: u64) -> Bytes {
        match self.first_producer.get_or_init(|| (id, WrappingSequence::name_of(id))) {
            (first, name) if *first == id => name.clone(),
            _ => WrappingSequence::name_of(id),
        }
    }

    /// # Errors
    /// SEGMENT_NOT_FOUND, NOT_OWNER, SEGMENT_LOADING.
    pub async fn producer(
        &self,
        protocol: &'static str,
        segment: u32,
    ) -> Result<RouteToOwner<SegmentProducer<'_>>, Refusal> {
        let id = self.topic.segment(segment)?;
        if let Some(segment) = &self.routed {
            let producer = SegmentProducer { publisher: self, segment: Arc::clone(segment) };
            if segment.id() == id && producer.is_current() {
                return Ok(RouteToOwner::Local(producer));
            }
        }
        let routed = self.publishing.core.route(self.session, protocol, id).await?;
        Ok(routed.map(|segment| SegmentProducer { publisher: self, segment }))
    }
}

impl SegmentProducer<'_> {
    /// False if the segment has begun to move, or has ended, since it was routed. It must be routed again.
    #[must_use]
    pub fn is_current(&self) -> bool {
        !self.segment.is_moving() && self.segment.serves()
    }

    #[must_use]
    pub fn rule_check(&self) -> RuleCheck {
        self.publisher.rule_check(self.segment.id().segment)
    }

    /// The id in a record's prefix, if a header beside it names a schema too. Its batch needs [`Self::rename_copied_headers`].
    #[must_use]
    pub fn contested_schema_id(record: &Record<'_>) -> Option<u32> {
        geminga_registry::contested_id(record)
    }

    /// Renames the schema headers of a valid Kafka batch that its prefixes overrule. `id` is the highest contested one.
    ///
    /// # Errors
    /// BUSY if the registry cannot be read now.
    pub async fn rename_copied_headers(&self, payload: Bytes, id: u32) -> Result<Bytes, Refusal> {
        let (session, namespace) = (self.publisher.session, self.segment.topic().namespace());
        session.counted(
            geminga_registry::rename_copied_headers(
                &self.publisher.publishing.registry,
                namespace,
                payload,
                id,
            )
            .await,
        )
    }

    /// Joins the holder's open transaction ahead of [`Self::send`], so that the Joins of several segments run at the same time.
    ///
    /// # Errors
    /// TXN_FENCED, TXN_NOT_OPEN, TXN_UNKNOWN, PERMISSION_DENIED; BUSY if the call may be repeated.
    pub async fn join(&self, holder: &Holder) -> Result<(), Refusal> {
        let session = self.publisher.session;
        session.counted(
            join(self.publisher.publishing, session, &self.segment, holder.clone()).await.map(drop),
        )
    }

    /// Returns once the batch is queued in order. The caller holds its [`RequestBytes`] and the result of
    /// [`Session::reserve_storing`] until the receipt.
    ///
    /// # Errors
    /// INVALID_REQUEST, with the fact [`RuleCheck::RULE`] for a batch that breaks a rule of the topic; TOO_MANY_PRODUCERS,
    /// SCHEMA_VIOLATION, RATE_LIMITED, BUSY; those of [`Self::join`]. Nothing was stored.
    pub async fn send(self, batch: EncodedBatch) -> Result<PendingAppend, Refusal> {
        let session = self.publisher.session;
        let needs_no_check = batch.holder.is_none()
            && batch.rules.is_passed()
            && !geminga_registry::validates(&self.segment)
            && self.publisher.publishing.core.feature_level.get() >= Feature::Kafka.level();
        let txn = if needs_no_check {
            None
        } else {
            session.counted(Box::pin(self.check(&batch)).await)?
        };
        let (shared, segment) = (self.publisher.publishing, &self.segment);
        let sequence = WrappingSequence::named_by(
            |id| self.publisher.name_of(id),
            batch.producer,
            batch.count,
            batch.follows,
        );
        let slot = session.counted(segment.producer_slot(Some(sequence.producer.clone())))?;
        segment.unordered_clients().note(geminga_ownership::UnorderedClientKind::Kafka);
        segment.note_producer_call();
        let mut admission = PendingAdmission::of_request(
            batch.count,
            batch.payload.len() as u64,
            &session.connection,
        );
        let reserved = match admission.try_admit_in_request(&shared.core, segment) {
            Some(reserved) => reserved,
            None => session.counted(
                Box::pin(admission.admit(&shared.core, segment, None, OverloadPolicy::Throttle))
                    .await,
            )?,
        };
        Ok(self.append(batch, sequence, txn, reserved, slot))
    }

    /// The checks that may have to wait. Returns the batch's transaction.
    async fn check(&self, batch: &EncodedBatch) -> Result<Option<TxnId>, Refusal> {
        let (session, segment) = (self.publisher.session, &self.segment);
        let shared = self.publisher.publishing;
        shared.core.require(Feature::Kafka).await?;
        if geminga_registry::validates(segment) {
            let batch = Batch {
                format: batch.format.into(),
                payload: batch.payload.clone(),
                count: batch.count,
                ..Batch::default()
            };
            geminga_registry::validate(&shared.registry, segment, batch).await?;
        }
        if let Some(changed) = batch.rules.admit(&shared.core, segment).await? {
            session.until_cached(&changed).await;
        }
        match batch.holder.clone() {
            Some(holder) => {
                join(self.publisher.publishing, session, segment, holder).await.map(Some)
            }
            None => Ok(None),
        }
    }

    fn append(
        self,
        batch: EncodedBatch,
        sequence: WrappingSequence,
        txn: Option<TxnId>,
        reserved: ReservedBytes,
        slot: ProducerSlot,
    ) -> PendingAppend {
        let Self { publisher: TopicPublisher { publishing, session, topic, .. }, segment } = self;
        let EncodedBatch { format, payload, count, traceparent, .. } = batch;
        let WrappingSequence { producer, prev, lo, hi } = sequence;
        let throttle = reserved.throttle;
        let (permit, pending_batch) = reserved.begin(&segment, &traceparent);
        let batch = PublishBatch {
            producer,
            stream_number: 0,
            connection: session.connection.sender_number(),
            prev,
            lo,
            hi,
            count,
            format: format.into(),
            codec: Codec::Unspecified.into(),
            uncompressed_size: payload.len() as u32,
            index: RecordIndex::default(),
            payload,
            expected_offset: None,
            layout_epoch: 0,
            addressee: None,
            divisible_bytes: None,
            checkpoint: Bytes::new(),
            txn,
            traceparent,
            trace: pending_batch.trace(),
            permit,
        };
        let appending = pending_batch.append(&segment, batch);
        let deleted_below = topic.deleted_below(segment.id().segment);
        let shared = Arc::clone(publishing);
        PendingAppend { throttle, shared, segment, deleted_below, appending, slot }
    }
}

impl PendingAppend {
    /// Waits until the batch is stored.
    ///
    /// # Errors
    /// DEADLINE_EXCEEDED or SEGMENT_FENCED if it may be stored; otherwise the reason why it is not.
    pub async fn receipt(self) -> Result<AppendedBatch, Refusal> {
        let Self { shared, segment, deleted_below, appending, slot, .. } = self;
        let Appending { mut stored, pending_batch } = appending;
        // Most batches of a request are stored with its first one, and need no timer.
        let in_time = match (&mut stored).now_or_never() {
            Some(outcome) => Ok(outcome),
            None => timeout(shared.core.config.limits.unary_deadline, stored).await,
        };
        let stored = match in_time {
            Ok(stored) => stored.map_err(|error| refusal(&error)),
            Err(_) => Err(crate::not_stored_in_time()),
        };
        drop(slot);
        pending_batch.finish(&shared.metrics, stored.as_ref().map_err(|refusal| &refusal.message));
        let appended = stored.and_then(|stored| {
            let offset =
                stored.base_offset.ok_or_else(|| refusal(&PublishError::SequenceConflict))?;
            Ok(AppendedBatch {
                offset,
                publish_time_ms: stored.publish_time_ms,
                segment,
                deleted_below,
            })
        });
        appended.inspect_err(|refusal| shared.core.count_refusal(refusal))
    }
}

impl std::fmt::Debug for PendingAppend {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PendingAppend").field("segment", &self.segment).finish_non_exhaustive()
    }
}

impl AppendedBatch {
    /// The first offset that a reader of this view can read.
    #[must_use]
    pub fn log_start(&self, view: LogView) -> u64 {
        log_start(&self.segment, self.deleted_below, view)
    }

    /// The payload that is stored at the batch's offset, as long as it can be read.
    #[boxed]
    pub async fn first_copy(&self) -> Option<Bytes> {
        let read =
            self.segment.ledger().read_uncommitted_as_stored(self.offset, 1, 1).await.ok()?;
        read.into_iter().next().map(|batch| batch.payload)
    }
}

async fn join(
    publishing: &Publishing,
    session: &Session,
    segment: &Arc<Segment>,
    holder: Holder,
) -> Result<TxnId, Refusal> {
    let transaction = TransactionRef { by: Some(By::Holder(holder)) };
    let principal = principal_of(&session.connection);
    participant::join(&publishing.transactions, segment, &transaction, principal, "").await
}

fn refusal(error: &PublishError) -> Refusal {
    match error {
        PublishError::StaleStream => storage_errors::of_publish(error).with(STALE_EPOCH, true),
        _ => storage_errors::of_publish(error),
    }
}
