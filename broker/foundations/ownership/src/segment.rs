//! A loaded segment: its log, its topic, its producers and its consumers.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use geminga_base::{errors::Refusal, traffic::TrafficMeter};
use geminga_catalog::{Subscription, queue_settings};
use geminga_connections::limits::{
    ProducerSlot, ProducerSlots, RateLimits, SegmentLimits, SegmentRates,
};
use geminga_managed_ledger::{Backlog, ManagedLedger, Status};
use geminga_metadata::Revision;
use geminga_proto::{
    ids::{Epoch, SegmentId, SubscriptionId},
    names::{SubscriptionName, TopicName},
    reason::Reason,
    v1::{ExpiredAction, GoAway, OwnerHint, SchemaValidation, SubscriptionType},
};
use geminga_runtime::watch;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{
    anonymous::AnonymousProducer, deliveries::Deliveries, dispatchers::Dispatchers,
    fetch_starts::FetchStarts, invalid_sends::InvalidSends, key_state::KeyState,
    memory::MemoryCharge, participation::TransactionParticipation, reader_names::ReaderNames,
    state_parts::StateParts, unloaded::UnloadedSegments, unordered::UnorderedClients,
};

geminga_runtime::thread_safe! {
    /// A loaded segment. It serves until it is fenced or ended; streams on it end then.
    pub struct Segment {
        id: SegmentId,
        topic: TopicName,
        ledger: ManagedLedger,
        pub(super) deliveries: Mutex<Deliveries>,
        /// The time for which each subscription that expires had been unused at the load.
        idle_at_load: Mutex<BTreeMap<SubscriptionId, Duration>>,
        policy_version: Mutex<PolicyVersion>,
        pub memory: Option<MemoryCharge>,
        pub published: TrafficMeter,
        dispatchers: Dispatchers,
        subscriptions: Mutex<BTreeMap<SubscriptionId, KnownSubscription>>,
        /// Those among them that are deleted when they have no consumers.
        temporary: Mutex<BTreeSet<SubscriptionId>>,
        anonymous: AnonymousProducer,
        limits: watch::Sender<SegmentLimits>,
        rates: SegmentRates,
        producers: ProducerSlots,
        exclusive_turn: tokio::sync::Mutex<()>,
        /// Each producer that waits for exclusive access has a receiver. A change fences them all.
        pub waiting_producers: watch::Sender<()>,
        pub reader_names: ReaderNames,
        coverage_turn: tokio::sync::Mutex<()>,
        fetch_starts: FetchStarts,
        invalid_sends: Mutex<InvalidSends>,
        waiting_checks: Mutex<BTreeMap<(String, u64), u32>>,
        keys: KeyState,
        unordered: UnorderedClients,
        /// The highest layout epoch that this broker has begun a split of the segment for, whatever its outcome.
        split_begun: AtomicU64,
        participation: TransactionParticipation,
        pub state_parts: Mutex<StateParts>,
        ended: watch::Sender<Option<Refusal>>,
        /// Number of publish streams on the segment.
        streams: watch::Sender<usize>,
        /// Each stream of a reader holds a clone.
        readers: Arc<()>,
        /// A producer without a stream has called since the last sample.
        pub(super) has_producer_call: AtomicBool,
        moving: watch::Sender<Option<SegmentMove>>,
    }
}

/// The origin of the policies that a segment has.
#[derive(Clone, Copy, Debug, Default)]
pub struct PolicyVersion {
    /// The last change of any level.
    pub revision: Option<Revision>,
    /// They delete nothing until a restore is confirmed.
    pub keeps_all: bool,
}

/// A subscription with a cursor on a segment.
#[derive(Clone, Debug)]
pub struct KnownSubscription {
    pub name: SubscriptionName,
    kind: SubscriptionType,
    pub revision: Revision,
    /// Its dispatcher runs without clients.
    pub is_always_on: bool,
    /// It only holds the dead letters of other subscriptions.
    pub is_placeholder: bool,
    pub is_reserved: bool,
    /// Its dead letters are delayed messages that have come due.
    pub(crate) releases_delayed: bool,
}

/// A segment on its way to another broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentMove {
    pub to: OwnerHint,
    /// When the segment's producers must have left.
    pub until: Instant,
}

/// Counts a publish stream on a segment until dropped.
#[derive(Debug)]
pub struct PublishStreamGuard(Arc<Segment>);

impl Drop for PublishStreamGuard {
    fn drop(&mut self) {
        self.0.streams.send_modify(|streams| *streams -= 1);
    }
}

impl fmt::Debug for Segment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Segment").field("id", &self.id).finish_non_exhaustive()
    }
}

impl Segment {
    pub fn new(
        id: SegmentId,
        topic: TopicName,
        ledger: ManagedLedger,
        unloaded: &UnloadedSegments,
        memory: Option<MemoryCharge>,
    ) -> Self {
        // The summary of this broker's own unload may not be stored.
        let known = unloaded.get(id);
        let remembered = known.as_ref().and_then(|it| it.summary.as_ref());
        let remembered = remembered.filter(|summary| summary.epoch + 1 == ledger.epoch().0);
        let unloaded_for =
            remembered.and(known.as_ref()).map_or(Duration::ZERO, |it| unloaded.unused_for(it));
        let is_own = known.as_ref().is_some_and(|it| it.used_at.is_some());
        let summary = ledger.summary_at_load().or(remembered.filter(|_| is_own));
        let idle = summary.into_iter().flat_map(|summary| &summary.cursors).filter_map(|cursor| {
            Some((
                SubscriptionId(cursor.subscription),
                Duration::from_millis(cursor.idle_ms?) + unloaded_for,
            ))
        });
        Self {
            id,
            topic,
            deliveries: Mutex::new(Deliveries::new(summary, ledger.next_offset().0)),
            idle_at_load: Mutex::new(idle.collect()),
            policy_version: Mutex::default(),
            memory,
            published: TrafficMeter::default(),
            ledger,
            dispatchers: Dispatchers::default(),
            subscriptions: Mutex::new(BTreeMap::new()),
            temporary: Mutex::default(),
            anonymous: AnonymousProducer::default(),
            limits: watch::Sender::default(),
            rates: SegmentRates::default(),
            producers: ProducerSlots::default(),
            exclusive_turn: tokio::sync::Mutex::default(),
            waiting_producers: watch::Sender::new(()),
            reader_names: ReaderNames::default(),
            coverage_turn: tokio::sync::Mutex::default(),
            fetch_starts: FetchStarts::default(),
            invalid_sends: Mutex::default(),
            waiting_checks: Mutex::default(),
            keys: KeyState::default(),
            unordered: known.as_ref().and_then(|it| it.unordered.clone()).unwrap_or_default(),
            split_begun: AtomicU64::new(0),
            participation: TransactionParticipation::default(),
            state_parts: Mutex::default(),
            ended: watch::Sender::new(None),
            streams: watch::Sender::new(0),
            readers: Arc::default(),
            has_producer_call: AtomicBool::new(false),
            moving: watch::Sender::new(None),
        }
    }

    /// Its id.
    #[must_use]
    pub fn id(&self) -> SegmentId {
        self.id
    }

    /// The time for which a subscription was unused before the load; zero at every further call.
    pub fn take_idle_time(&self, id: SubscriptionId) -> Duration {
        let recorded = Duration::from_millis(self.ledger.take_idle_ms(id));
        self.idle_at_load.lock().remove(&id).unwrap_or(recorded)
    }

    pub fn policy_version(&self) -> PolicyVersion {
        *self.policy_version.lock()
    }

    pub fn set_policy_version(&self, version: PolicyVersion) {
        *self.policy_version.lock() = version;
    }

    /// Its topic's name.
    #[must_use]
    pub fn topic(&self) -> &TopicName {
        &self.topic
    }

    /// The ownership epoch it is served under.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.ledger.epoch()
    }

    /// Its log.
    #[must_use]
    pub fn ledger(&self) -> &ManagedLedger {
        &self.ledger
    }

    /// The dispatchers of its subscriptions.
    pub fn dispatchers(&self) -> &Dispatchers {
        &self.dispatchers
    }

    /// The producer behind unary calls that name none.
    pub fn anonymous(&self) -> &AnonymousProducer {
        &self.anonymous
    }

    /// The limits that policies set on the segment, and each change of them.
    pub fn limits(&self) -> watch::Receiver<SegmentLimits> {
        self.limits.subscribe()
    }

    /// Sets what policies limit here. Producers and consumers beyond a lowered count stay.
    pub fn set_limits(&self, all: &RateLimits, limits: SegmentLimits) {
        self.rates.set(all, self.id, self.topic.namespace().tenant(), &limits);
        self.limits.send_if_modified(|now| {
            let changed = *now != limits;
            *now = limits;
            changed
        });
    }

    /// The check that a policy asks of published values.
    pub fn schema_validation(&self) -> SchemaValidation {
        self.limits.borrow().schema_validation
    }

    /// The rates that producers and consumers wait for.
    pub fn rates(&self) -> &SegmentRates {
        &self.rates
    }

    pub fn keys(&self) -> &KeyState {
        &self.keys
    }

    /// The split that created it.
    pub fn split(&self) -> Option<geminga_proto::v1::Split> {
        self.ledger.origin_split()
    }

    /// Called before a split's transaction is sent, because the store may commit it long before its answer arrives.
    pub fn note_split_begun(&self, layout_epoch: u64) {
        self.split_begun.fetch_max(layout_epoch, Ordering::AcqRel);
    }

    /// No stored split of this segment has a later layout epoch.
    pub fn split_epoch_max(&self) -> u64 {
        self.split_begun.load(Ordering::Acquire).max(self.ledger.split_epoch())
    }

    pub fn unordered_clients(&self) -> &UnorderedClients {
        &self.unordered
    }

    pub fn participation(&self) -> &TransactionParticipation {
        &self.participation
    }

    /// Takes a producer slot; see [`ProducerSlots::slot`].
    ///
    /// # Errors
    /// TOO_MANY_PRODUCERS.
    pub fn producer_slot(&self, of: Option<Bytes>) -> Result<ProducerSlot, Refusal> {
        self.producers.slot(of, self.limits.borrow().producers_max)
    }

    /// The queue of the producers that wait for exclusive access.
    pub fn exclusive_turn(&self) -> &tokio::sync::Mutex<()> {
        &self.exclusive_turn
    }

    /// Held while a subscription gains or loses this segment (C9).
    pub fn coverage_turn(&self) -> &tokio::sync::Mutex<()> {
        &self.coverage_turn
    }

    /// The number of each check of a half message that waits for its checkers, by their group and its offset (HM7).
    pub fn waiting_checks(&self) -> &Mutex<BTreeMap<(String, u64), u32>> {
        &self.waiting_checks
    }

    pub fn invalid_sends(&self) -> &Mutex<InvalidSends> {
        &self.invalid_sends
    }

    pub fn fetch_starts(&self) -> &FetchStarts {
        &self.fetch_starts
    }

    /// The temporary subscriptions that have no consumer on this segment. On standby they may have some at the source.
    pub fn unused_temporary(&self) -> Vec<SubscriptionName> {
        if self.is_standby() {
            return Vec::new();
        }
        let temporary = self.temporary.lock().clone();
        let is_unused =
            |id: &SubscriptionId| self.dispatchers.seen(*id).is_none_or(|seen| seen.consumers == 0);
        temporary
            .into_iter()
            .filter(is_unused)
            .filter_map(|id| self.subscription_name(id))
            .collect()
    }

    pub fn is_temporary(&self, id: SubscriptionId) -> bool {
        self.temporary.lock().contains(&id)
    }

    /// Remembers a subscription with a cursor here and applies its length limit, unless a later revision is known.
    pub fn name_subscription(&self, subscription: &Subscription) {
        let Subscription { id, name, queue, revision, .. } = subscription;
        let mut all = self.subscriptions.lock();
        if all.get(id).is_some_and(|known| known.revision >= *revision) {
            return;
        }
        let (kind, is_always_on) =
            (subscription.settings.r#type(), queue_settings::is_always_on(queue));
        let (revision, is_placeholder) = (*revision, subscription.flags.is_placeholder);
        let is_reserved = subscription.is_reserved();
        all.insert(
            *id,
            KnownSubscription {
                name: name.clone(),
                kind,
                revision,
                is_always_on,
                is_placeholder,
                is_reserved,
                releases_delayed: self.id().topic.is_scheduled_log()
                    || subscription.is_of_delay_topic(),
            },
        );
        self.ledger.set_reserved(*id, is_reserved);
        self.ledger.set_share_group(*id, subscription.is_of_share_group());
        self.ledger.set_reads_uncommitted(*id, subscription.reads_uncommitted());
        self.ledger.set_length_limit(*id, queue_settings::refusing_limit(name, queue));
        self.ledger.set_takes_overdue(*id, queue.expired() == ExpiredAction::DeadLetter);
        if subscription.flags.is_temporary {
            self.temporary.lock().insert(*id);
        } else {
            self.temporary.lock().remove(id);
        }
    }

    pub fn known_subscription(&self, id: SubscriptionId) -> Option<KnownSubscription> {
        self.subscriptions.lock().get(&id).cloned()
    }

    /// The subscriptions with a cursor here, as last read.
    pub fn known_subscriptions(&self) -> Vec<(SubscriptionId, KnownSubscription)> {
        self.subscriptions.lock().iter().map(|(id, known)| (*id, known.clone())).collect()
    }

    /// The name of a subscription with a cursor here.
    pub fn subscription_name(&self, id: SubscriptionId) -> Option<SubscriptionName> {
        self.subscriptions.lock().get(&id).map(|known| known.name.clone())
    }

    /// Forgets a subscription and ends its consumers.
    pub fn forget_subscription(&self, id: SubscriptionId) {
        self.subscriptions.lock().remove(&id);
        self.temporary.lock().remove(&id);
        self.ledger.set_length_limit(id, None);
        self.ledger.set_takes_overdue(id, false);
        self.dispatchers.end(id);
        self.deliveries.lock().forget(id);
    }

    /// Ends the segment's streams. Only the first reason counts.
    pub fn end(&self, why: Refusal) {
        self.ended.send_if_modified(|ended| {
            let first = ended.is_none();
            ended.get_or_insert(why);
            first
        });
    }

    /// Counts a publish stream on the segment.
    pub fn attend(self: &Arc<Self>) -> PublishStreamGuard {
        self.streams.send_modify(|streams| *streams += 1);
        PublishStreamGuard(Arc::clone(self))
    }

    /// Counts a reader's stream until the result is dropped.
    pub fn count_reader(&self) -> Arc<()> {
        Arc::clone(&self.readers)
    }

    /// Whether a producer, a consumer or a reader has a stream on it.
    pub(super) fn has_streams(&self) -> bool {
        let is_publishing = *self.streams.borrow() > 0;
        is_publishing
            || Arc::strong_count(&self.readers) > 1
            || self.dispatchers.all_seen().iter().any(|seen| seen.consumers > 0)
    }

    /// Resolves when the segment has no publish streams. Cancel-safe.
    pub(super) async fn deserted(&self) {
        let mut streams = self.streams.subscribe();
        let _here = streams.wait_for(|streams| *streams == 0).await;
    }

    /// Asks the segment's producers to leave for another broker.
    pub(super) fn move_to(&self, to: OwnerHint, until: Instant) {
        self.moving.send_replace(Some(SegmentMove { to, until }));
    }

    /// Whether it has producers or consumers.
    pub(super) fn is_used(&self) -> bool {
        *self.streams.borrow() > 0 || !self.dispatchers.is_empty()
    }

    /// The last frame for consumers and readers, if the segment moves. They have nothing to finish here, because they claim their
    /// held messages at the next owner (L4).
    pub fn moved(&self) -> Option<GoAway> {
        let owner = self.moving.borrow().as_ref()?.to.clone();
        Some(GoAway { drain_by_ms: 0, owner: Some(owner) })
    }

    /// Whether the segment is on its way to another broker.
    pub fn is_moving(&self) -> bool {
        self.moving.borrow().is_some()
    }

    /// Resolves when the segment is on its way to another broker. Cancel-safe.
    pub async fn moving(&self) -> SegmentMove {
        let mut moving = self.moving.subscribe();
        let found = match moving.wait_for(Option::is_some).await {
            Ok(moving) => moving.clone(),
            Err(_) => None,
        };
        match found {
            Some(moving) => moving,
            None => std::future::pending().await,
        }
    }

    /// Resolves when the segment's streams must end, with the reason. Cancel-safe.
    pub async fn ended(&self) -> Refusal {
        let mut ended = self.ended.subscribe();
        match ended.wait_for(Option::is_some).await {
            Ok(why) => why.clone().expect("waited for it"),
            Err(_) => fenced("the segment is no longer served"),
        }
    }

    /// Resolves when the segment's log is fenced, or the segment was ended otherwise. Cancel-safe.
    pub async fn fenced(&self) -> Refusal {
        let mut status = self.ledger.status();
        tokio::select! {
            biased;
            why = self.ended() => why,
            status = status.wait_for(|status| !matches!(status, Status::Serving)) => match status {
                Ok(status) => fenced(&format!("the segment is no longer served here: {:?}", *status)),
                Err(_) => fenced("the segment is no longer served here"),
            },
        }
    }

    /// Whether the segment's log serves, and nobody has ended the segment.
    pub fn serves(&self) -> bool {
        self.ended.borrow().is_none() && matches!(*self.ledger.status().borrow(), Status::Serving)
    }

    /// The subscriptions that have a cursor here.
    pub fn subscriptions(&self) -> Vec<(SubscriptionId, SubscriptionName)> {
        self.subscriptions.lock().iter().map(|(id, known)| (*id, known.name.clone())).collect()
    }

    /// The backlog of a subscription, with the age of its oldest message that is due; and how many of its messages are not due.
    pub fn backlog(&self, id: SubscriptionId) -> Option<(Backlog, u64)> {
        let kind = self.subscriptions.lock().get(&id).map(|known| known.kind);
        match kind {
            Some(SubscriptionType::Shared | SubscriptionType::KeyShared) => {
                self.ledger.due_backlog_of(id)
            }
            _ => Some((self.ledger.backlog_of(id)?, 0)),
        }
    }
}

fn fenced(message: &str) -> Refusal {
    Refusal::new(Reason::SegmentFenced, message)
}
