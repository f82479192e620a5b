//! The broker's metrics. Names are dotted and end with a unit; the exporter writes `broker.publish.bytes` as
//! `geminga_broker_publish_bytes_total`.

mod amqp;
mod auth;
mod balance;
mod half;
mod inboxes;
mod schemas;
mod transactions;

pub(crate) use auth::AuthMetrics;
use std::sync::atomic::AtomicU64;

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::{Registry, Unit},
};

/// Connections open now.
pub(crate) const CONNECTIONS: &str = "broker.connections";
/// Connections closed at once because there were too many.
pub(crate) const CONNECTIONS_REFUSED: &str = "broker.connections.refused";
/// Streams open now; `kind` = publish | consume | watch | tier.
pub(crate) const STREAMS: &str = "broker.streams";
/// Refused calls, batches and settles; `reason` = one of the reasons.
pub(crate) const REFUSED: &str = "broker.refused";
/// Messages stored, duplicates not counted.
pub(crate) const PUBLISH_MESSAGES: &str = "broker.publish.messages";
/// Payload stored, as sent.
pub(crate) const PUBLISH_BYTES: &str = "broker.publish.bytes";
/// From a batch's arrival to its receipt.
pub(crate) const PUBLISH_DURATION: &str = "broker.publish.duration";
/// Batches answered as duplicates.
pub(crate) const PUBLISH_DUPLICATES: &str = "broker.publish.duplicates";
/// Time that batches waited for their topic's publish rate, all together.
pub(crate) const PUBLISH_THROTTLED: &str = "broker.publish.throttled";
/// Payload of batches that waited for their topic's publish rate.
pub(crate) const PUBLISH_THROTTLED_BYTES: &str = "broker.publish.throttled.bytes";
/// Calls of the service `Messages`, also by REST; `call` = send | receive | done | request.
pub(crate) const MESSAGES_CALLS: &str = "broker.messages.calls";
/// Messages given to consumers.
pub(crate) const DISPATCH_MESSAGES: &str = "broker.dispatch.messages";
/// Payload given to consumers, whole batches.
pub(crate) const DISPATCH_BYTES: &str = "broker.dispatch.bytes";
/// Time that deliverable messages waited for their subscription's or reader's rate, all together.
pub(crate) const DISPATCH_THROTTLED: &str = "broker.dispatch.throttled";
/// Payload of deliveries that waited for that rate.
pub(crate) const DISPATCH_THROTTLED_BYTES: &str = "broker.dispatch.throttled.bytes";
/// From a settle's arrival to its answer.
pub(crate) const SETTLE_DURATION: &str = "broker.settle.duration";
/// Messages given to a consumer again after an attempt ended.
pub(crate) const REDELIVERIES: &str = "broker.dispatch.redeliveries";
/// Messages that were dead-lettered.
pub(crate) const DEAD_LETTERS: &str = "broker.dispatch.dead_letters";
/// Dead letters that were replayed.
pub(crate) const DEAD_LETTERS_REPLAYED: &str = "broker.dead_letters.replayed";
/// Dead letters that were discarded.
pub(crate) const DEAD_LETTERS_DISCARDED: &str = "broker.dead_letters.discarded";
/// Dead letters that a router sent to a queue which was full, or for which they were too large.
pub(crate) const DEAD_LETTERS_DROPPED: &str = "broker.dead_letters.dropped";
/// Messages that a subscription's filter did not match.
pub(crate) const FILTERED: &str = "broker.dispatch.filtered";
/// Messages whose TTL, or that of their subscription, ran out.
pub(crate) const EXPIRED: &str = "broker.dispatch.expired";
/// Messages that a subscription's length limit removed.
pub(crate) const OVERFLOWED: &str = "broker.dispatch.overflowed";
/// Messages that a purge settled.
pub(crate) const PURGED: &str = "broker.dispatch.purged";
/// Subscriptions that were deleted after their idle time.
pub(crate) const SUBSCRIPTIONS_EXPIRED: &str = "broker.subscriptions.expired";
/// Messages whose lease ran out.
pub(crate) const LEASE_EXPIRIES: &str = "broker.dispatch.lease_expiries";
/// Messages to be redelivered in small batches, because their consumer was lost or their lease expired.
pub(crate) const SUSPECTS: &str = "broker.dispatch.suspects";
/// Key ranges that got another consumer.
pub(crate) const KEY_RANGE_MOVES: &str = "broker.dispatch.key_range_moves";
/// Messages that wait for a time, as far as dispatchers know, all together.
pub(crate) const DELAYED: &str = "broker.dispatch.delayed";
/// Messages that exclusive and failover subscriptions got before their delivery time.
pub(crate) const DELAYS_IGNORED: &str = "broker.dispatch.delays_ignored";
/// Subscriptions of served segments whose next message is held up, by the cause; `by` = as in `HeldBy`.
pub(crate) const BLOCKED: &str = "broker.dispatch.blocked";
/// Consumers of dispatchers, all together.
pub(crate) const CONSUMERS: &str = "broker.consumers";
/// Segments served now.
pub(crate) const SEGMENTS: &str = "broker.segments";
/// From the first request for a segment to its being served.
pub(crate) const SEGMENT_LOAD_DURATION: &str = "broker.segment.load.duration";
/// Messages not settled, of the subscriptions on served segments.
pub(crate) const BACKLOG: &str = "broker.subscription.backlog";
/// Payload bytes of the backlog, estimated.
pub(crate) const BACKLOG_BYTES: &str = "broker.subscription.backlog.bytes";
/// The part of the backlog that is not due yet.
pub(crate) const BACKLOG_DELAYED: &str = "broker.subscription.backlog.delayed";
/// Age of the oldest message of the backlog that is due, estimated. A delayed message counts from its due time.
pub(crate) const BACKLOG_AGE: &str = "broker.subscription.backlog.age";
/// Dead letters decided so far, of the subscriptions on served segments.
pub(crate) const SUBSCRIPTION_DEAD_LETTERS: &str = "broker.subscription.dead_letters";
/// Transactions with messages in a served segment and no marker there yet; no series for a segment without any.
pub(crate) const OPEN_TRANSACTIONS: &str = "broker.segment.open_transactions";
/// Time since the first message of the oldest of them, which holds ordered consumers up.
pub(crate) const OPEN_TRANSACTION_AGE: &str = "broker.segment.oldest_transaction.age";
/// Failed loads of a requested segment.
pub(crate) const SEGMENT_LOAD_FAILURES: &str = "broker.segment.load.failures";
/// Splits that this broker committed as the parent's owner.
pub(crate) const SEGMENT_SPLITS: &str = "broker.segment.splits";
/// Streams and calls relayed to a segment's owner.
pub(crate) const RELAYED: &str = "broker.relayed";
/// Payload relayed, in both directions.
pub(crate) const RELAYED_BYTES: &str = "broker.relayed.bytes";
/// Bundles claimed now.
pub(crate) const BUNDLES: &str = "broker.bundles";
/// Bundles handed to another broker.
pub(crate) const BUNDLES_MOVED: &str = "broker.bundles.moved";
/// Bundles whose claim expired and which this broker claimed again before another one did.
pub(crate) const BUNDLES_RECLAIMED: &str = "broker.bundles.reclaimed";
/// Times that the broker closed all connections, because it was paused or cut off (O9).
pub(crate) const ABSENCES: &str = "broker.absences";
/// 1 while the broker has stepped aside (O8).
pub(crate) const STEPPED_ASIDE: &str = "broker.stepped_aside";
/// Leases of crashed or silent brokers that this one revoked (O5).
pub(crate) const LEASES_REVOKED: &str = "broker.leases.revoked";
/// Other brokers whose crash this one would notice at once.
pub(crate) const PEERS_WATCHED: &str = "broker.peers.watched";
/// 1 while the claims are provisional (O3).
pub(crate) const PROVISIONAL: &str = "broker.provisional";
/// Complete rounds of the janitor over cold storage (X4).
pub(crate) const SWEEPS: &str = "broker.tier.sweeps";
/// Topics, or whole rounds, that were not swept; the next round retries.
pub(crate) const SWEEP_FAILURES: &str = "broker.tier.sweep.failures";

/// This broker's object stores, for tiering and for backups, that are not the cluster's (X6).
pub(crate) const WRONG_OBJECT_STORES: &str = "broker.object_stores.wrong";

/// The start time of the newest backup of the metadata store, in Unix seconds.
pub(crate) const BACKUP_TIME: &str = "broker.backup.time";
/// Backups of the metadata store that were not written.
pub(crate) const BACKUP_FAILURES: &str = "broker.backup.failures";

/// The label of [`STREAMS`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct StreamKind {
    pub kind: &'static str,
}

/// The label of [`MESSAGES_CALLS`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct CallOf {
    pub call: &'static str,
}

/// The label of [`REFUSED`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RefusedFor {
    pub reason: &'static str,
}

/// The label of [`BLOCKED`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct BlockedBy {
    pub by: &'static str,
}

/// The labels of [`OPEN_TRANSACTIONS`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, EncodeLabelSet)]
pub struct SegmentOf {
    pub topic: String,
    pub segment: u32,
}

/// The labels of [`BACKLOG`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, EncodeLabelSet)]
pub struct BacklogOf {
    pub topic: String,
    pub segment: u32,
    pub subscription: String,
}

/// The broker's metrics. Clones count together.
#[derive(Clone, Debug)]
pub struct Metrics {
    pub auth: AuthMetrics,
    pub transactions: transactions::TransactionMetrics,
    pub schemas: schemas::SchemaMetrics,
    pub half: half::HalfMetrics,
    pub exchanges: amqp::ExchangeMetrics,
    pub inboxes: inboxes::InboxMetrics,
    pub balance: balance::BalanceMetrics,
    /// The metrics of the protocol crates, by their types.
    pub protocols: std::sync::Arc<tonic::Extensions>,
    pub connections: Gauge,
    pub connections_refused: Counter,
    pub streams: Family<StreamKind, Gauge>,
    pub refused: Family<RefusedFor, Counter>,
    pub messages_calls: Family<CallOf, Counter>,
    pub publish_messages: Counter,
    pub publish_bytes: Counter,
    pub publish_duration: Histogram,
    pub publish_duplicates: Counter,
    pub publish_throttled: Counter<f64, AtomicU64>,
    pub publish_throttled_bytes: Counter,
    pub dispatch_throttled: Counter<f64, AtomicU64>,
    pub dispatch_throttled_bytes: Counter,
    pub dispatch_messages: Counter,
    pub dispatch_bytes: Counter,
    pub settle_duration: Histogram,
    pub redeliveries: Counter,
    pub dead_letters: Counter,
    pub dead_letters_replayed: Counter,
    pub dead_letters_discarded: Counter,
    pub dead_letters_dropped: Counter,
    pub filtered: Counter,
    pub expired: Counter,
    pub overflowed: Counter,
    pub purged: Counter,
    pub subscriptions_expired: Counter,
    pub lease_expiries: Counter,
    pub suspects: Counter,
    pub key_range_moves: Counter,
    pub delayed: Gauge,
    pub delays_ignored: Counter,
    pub blocked: Family<BlockedBy, Gauge>,
    pub consumers: Gauge,
    pub segments: Gauge,
    pub segment_load_duration: Histogram,
    pub backlog: Family<BacklogOf, Gauge>,
    pub backlog_bytes: Family<BacklogOf, Gauge>,
    pub backlog_delayed: Family<BacklogOf, Gauge>,
    pub backlog_age: Family<BacklogOf, Gauge>,
    pub subscription_dead_letters: Family<BacklogOf, Gauge>,
    pub open_transactions: Family<SegmentOf, Gauge>,
    pub open_transaction_age: Family<SegmentOf, Gauge>,
    pub segment_load_failures: Counter,
    pub segment_splits: Counter,
    pub relayed: Counter,
    pub relayed_bytes: Counter,
    pub bundles: Gauge,
    pub bundles_moved: Counter,
    pub bundles_reclaimed: Counter,
    pub absences: Counter,
    pub stepped_aside: Gauge,
    pub leases_revoked: Counter,
    pub peers_watched: Gauge,
    pub provisional: Gauge,
    pub sweeps: Counter,
    pub sweep_failures: Counter,
    pub wrong_object_stores: Gauge,
    pub backup_time: Gauge,
    pub backup_failures: Counter,
}

impl Default for Metrics {
    fn default() -> Self {
        Self {
            auth: AuthMetrics::default(),
            transactions: transactions::TransactionMetrics::default(),
            schemas: schemas::SchemaMetrics::default(),
            half: half::HalfMetrics::default(),
            exchanges: amqp::ExchangeMetrics::default(),
            inboxes: inboxes::InboxMetrics::default(),
            balance: balance::BalanceMetrics::default(),
            protocols: std::sync::Arc::default(),
            connections: Gauge::default(),
            connections_refused: Counter::default(),
            streams: Family::default(),
            refused: Family::default(),
            messages_calls: Family::default(),
            publish_messages: Counter::default(),
            publish_bytes: Counter::default(),
            publish_duration: seconds(),
            publish_duplicates: Counter::default(),
            publish_throttled: Counter::default(),
            publish_throttled_bytes: Counter::default(),
            dispatch_throttled: Counter::default(),
            dispatch_throttled_bytes: Counter::default(),
            dispatch_messages: Counter::default(),
            dispatch_bytes: Counter::default(),
            settle_duration: seconds(),
            redeliveries: Counter::default(),
            dead_letters: Counter::default(),
            dead_letters_replayed: Counter::default(),
            dead_letters_discarded: Counter::default(),
            dead_letters_dropped: Counter::default(),
            filtered: Counter::default(),
            expired: Counter::default(),
            overflowed: Counter::default(),
            purged: Counter::default(),
            subscriptions_expired: Counter::default(),
            lease_expiries: Counter::default(),
            suspects: Counter::default(),
            key_range_moves: Counter::default(),
            delayed: Gauge::default(),
            delays_ignored: Counter::default(),
            blocked: Family::default(),
            consumers: Gauge::default(),
            segments: Gauge::default(),
            segment_load_duration: seconds(),
            backlog: Family::default(),
            backlog_bytes: Family::default(),
            backlog_delayed: Family::default(),
            backlog_age: Family::default(),
            subscription_dead_letters: Family::default(),
            open_transactions: Family::default(),
            open_transaction_age: Family::default(),
            segment_load_failures: Counter::default(),
            segment_splits: Counter::default(),
            relayed: Counter::default(),
            relayed_bytes: Counter::default(),
            bundles: Gauge::default(),
            bundles_moved: Counter::default(),
            bundles_reclaimed: Counter::default(),
            absences: Counter::default(),
            stepped_aside: Gauge::default(),
            leases_revoked: Counter::default(),
            peers_watched: Gauge::default(),
            provisional: Gauge::default(),
            sweeps: Counter::default(),
            sweep_failures: Counter::default(),
            wrong_object_stores: Gauge::default(),
            backup_time: Gauge::default(),
            backup_failures: Counter::default(),
        }
    }
}

impl Metrics {
    /// Registers all of them.
    pub fn register(registry: &mut Registry) -> Self {
        let m = Self::default();
        m.auth.register(registry);
        m.transactions.register(registry);
        m.schemas.register(registry);
        m.half.register(registry);
        m.exchanges.register(registry);
        m.inboxes.register(registry);
        m.balance.register(registry);
        let name = |dotted: &str| format!("geminga_{}", dotted.replace('.', "_"));
        registry.register(name(CONNECTIONS), "Open connections", m.connections.clone());
        let refused = "Connections refused because of a connection limit";
        registry.register(name(CONNECTIONS_REFUSED), refused, m.connections_refused.clone());
        registry.register(name(STREAMS), "Open streams", m.streams.clone());
        registry.register(name(REFUSED), "Refused calls, batches and settles", m.refused.clone());
        let calls = "Calls to the Messages service, over gRPC or REST";
        registry.register(name(MESSAGES_CALLS), calls, m.messages_calls.clone());
        for call in ["send", "receive", "done"] {
            let _at_zero = m.messages_calls.get_or_create(&CallOf { call });
        }
        registry.register(name(PUBLISH_MESSAGES), "Messages stored", m.publish_messages.clone());
        registry.register(name(PUBLISH_BYTES), "Payload bytes stored", m.publish_bytes.clone());
        registry.register_with_unit(
            name(PUBLISH_DURATION),
            "Publish latency, from a batch's arrival to its receipt",
            Unit::Seconds,
            m.publish_duration.clone(),
        );
        registry.register(
            name(PUBLISH_DUPLICATES),
            "Duplicate batches, which were not stored again",
            m.publish_duplicates.clone(),
        );
        registry.register(
            name(DISPATCH_MESSAGES),
            "Messages delivered to consumers",
            m.dispatch_messages.clone(),
        );
        registry.register(
            name(DISPATCH_BYTES),
            "Payload bytes delivered to consumers",
            m.dispatch_bytes.clone(),
        );
        registry.register_with_unit(
            name(SETTLE_DURATION),
            "Settle latency, from a settle's arrival to its answer",
            Unit::Seconds,
            m.settle_duration.clone(),
        );
        registry.register(name(SEGMENTS), "Segments that this broker serves", m.segments.clone());
        registry.register_with_unit(
            name(SEGMENT_LOAD_DURATION),
            "Segment load time, from the first request until the segment is served",
            Unit::Seconds,
            m.segment_load_duration.clone(),
        );
        registry.register(name(BACKLOG), "Messages not settled", m.backlog.clone());
        let not_due = "Messages not settled whose delivery time has not come";
        registry.register(name(BACKLOG_DELAYED), not_due, m.backlog_delayed.clone());
        let bytes = "Payload bytes of messages not settled, estimated";
        registry.register(name(BACKLOG_BYTES), bytes, m.backlog_bytes.clone());
        registry.register_with_unit(
            name(BACKLOG_AGE),
            "Age of the oldest message that is due and not settled, estimated",
            Unit::Seconds,
            m.backlog_age.clone(),
        );
        let dead = "Messages dead-lettered so far";
        registry.register(
            name(SUBSCRIPTION_DEAD_LETTERS),
            dead,
            m.subscription_dead_letters.clone(),
        );
        let failed = "Failed segment loads";
        registry.register(name(SEGMENT_LOAD_FAILURES), failed, m.segment_load_failures.clone());
        registry.register(name(SEGMENT_SPLITS), "Segments split", m.segment_splits.clone());
        // Counters begin at 0, so that the first refusal of a kind is a rise.
        for reason in geminga_proto::reason::Reason::ALL {
            let _at_zero = m.refused.get_or_create(&RefusedFor { reason: reason.as_str() });
        }
        m.register_rates(registry, name);
        m.register_dispatch(registry, name);
        m.register_ownership(registry, name);
        m
    }

    fn register_dispatch(&self, registry: &mut Registry, name: impl Fn(&str) -> String) {
        let redelivered = "Messages redelivered to a consumer";
        registry.register(name(REDELIVERIES), redelivered, self.redeliveries.clone());
        let dead = "Messages dead-lettered";
        registry.register(name(DEAD_LETTERS), dead, self.dead_letters.clone());
        let replayed = "Dead letters that were replayed";
        registry.register(
            name(DEAD_LETTERS_REPLAYED),
            replayed,
            self.dead_letters_replayed.clone(),
        );
        let discarded = "Dead letters that were discarded";
        registry.register(
            name(DEAD_LETTERS_DISCARDED),
            discarded,
            self.dead_letters_discarded.clone(),
        );
        for (metric, help, counter) in [
            (
                DEAD_LETTERS_DROPPED,
                "Routed dead letters that a queue refused as too many or too large",
                &self.dead_letters_dropped,
            ),
            (FILTERED, "Messages that a subscription's filter did not match", &self.filtered),
            (EXPIRED, "Messages whose TTL, or that of their subscription, ran out", &self.expired),
            (OVERFLOWED, "Messages that a subscription's length limit removed", &self.overflowed),
            (PURGED, "Messages that a purge settled", &self.purged),
            (
                SUBSCRIPTIONS_EXPIRED,
                "Subscriptions deleted after their idle time",
                &self.subscriptions_expired,
            ),
        ] {
            registry.register(name(metric), help, counter.clone());
        }
        let expired = "Messages whose lease expired";
        registry.register(name(LEASE_EXPIRIES), expired, self.lease_expiries.clone());
        let suspects = "Messages to be redelivered in small batches, because their consumer was lost or their lease expired";
        registry.register(name(SUSPECTS), suspects, self.suspects.clone());
        let moved = "Key ranges moved to another consumer";
        registry.register(name(KEY_RANGE_MOVES), moved, self.key_range_moves.clone());
        registry.register(
            name(DELAYED),
            "Delayed messages that are not due yet",
            self.delayed.clone(),
        );
        let ignored =
            "Messages that exclusive and failover subscriptions got before their delivery time";
        registry.register(name(DELAYS_IGNORED), ignored, self.delays_ignored.clone());
        let blocked = "Subscriptions whose next message is blocked, by cause";
        registry.register(name(BLOCKED), blocked, self.blocked.clone());
        registry.register(name(CONSUMERS), "Consumers attached", self.consumers.clone());
    }

    fn register_rates(&self, registry: &mut Registry, name: impl Fn(&str) -> String) {
        registry.register_with_unit(
            name(PUBLISH_THROTTLED),
            "Time that batches waited for their topic's publish rate",
            Unit::Seconds,
            self.publish_throttled.clone(),
        );
        let bytes = "Payload bytes of batches that waited for their topic's publish rate";
        registry.register(
            name(PUBLISH_THROTTLED_BYTES),
            bytes,
            self.publish_throttled_bytes.clone(),
        );
        registry.register_with_unit(
            name(DISPATCH_THROTTLED),
            "Time that deliverable messages waited for a delivery rate",
            Unit::Seconds,
            self.dispatch_throttled.clone(),
        );
        let bytes = "Payload bytes of deliveries that waited for a delivery rate";
        registry.register(
            name(DISPATCH_THROTTLED_BYTES),
            bytes,
            self.dispatch_throttled_bytes.clone(),
        );
    }

    fn register_ownership(&self, registry: &mut Registry, name: impl Fn(&str) -> String) {
        let open = "Open transactions with messages in a segment";
        registry.register(name(OPEN_TRANSACTIONS), open, self.open_transactions.clone());
        registry.register_with_unit(
            name(OPEN_TRANSACTION_AGE),
            "Age of the first message of a segment's oldest open transaction",
            Unit::Seconds,
            self.open_transaction_age.clone(),
        );
        let relayed = "Streams and calls relayed to a segment's owner";
        registry.register(name(RELAYED), relayed, self.relayed.clone());
        let bytes = "Payload bytes relayed, in both directions";
        registry.register(name(RELAYED_BYTES), bytes, self.relayed_bytes.clone());
        registry.register(name(BUNDLES), "Bundles that this broker owns", self.bundles.clone());
        let moved = "Bundles handed to another broker";
        registry.register(name(BUNDLES_MOVED), moved, self.bundles_moved.clone());
        let reclaimed = "Bundles that this broker claimed again after its claim expired";
        registry.register(name(BUNDLES_RECLAIMED), reclaimed, self.bundles_reclaimed.clone());
        let absences =
            "Times that this broker closed all its connections, because it was paused or cut off";
        registry.register(name(ABSENCES), absences, self.absences.clone());
        let aside = "1 while this broker has stepped aside, because it is cut off";
        registry.register(name(STEPPED_ASIDE), aside, self.stepped_aside.clone());
        let revoked = "Leases of crashed or silent brokers that this one revoked";
        registry.register(name(LEASES_REVOKED), revoked, self.leases_revoked.clone());
        let watched = "Other brokers whose crash this one would notice at once";
        registry.register(name(PEERS_WATCHED), watched, self.peers_watched.clone());
        let provisional =
            "1 while the metadata store has not confirmed this broker's claims for too long";
        registry.register(name(PROVISIONAL), provisional, self.provisional.clone());
        let sweeps = "Completed sweeps of cold storage";
        registry.register(name(SWEEPS), sweeps, self.sweeps.clone());
        let failures = "Failed sweeps of cold storage, for one topic or for all";
        registry.register(name(SWEEP_FAILURES), failures, self.sweep_failures.clone());
        let wrong =
            "This broker's object stores, for tiering and for backups, that are not the cluster's";
        registry.register(name(WRONG_OBJECT_STORES), wrong, self.wrong_object_stores.clone());
        let newest =
            "Start time of the newest metadata backup, in Unix seconds; 0 if there is none";
        registry.register(name(BACKUP_TIME), newest, self.backup_time.clone());
        let failures = "Failed backups of the metadata store";
        registry.register(name(BACKUP_FAILURES), failures, self.backup_failures.clone());
    }

    /// Counts a stream of this kind as open until the guard is dropped.
    #[must_use]
    pub fn stream(&self, kind: &'static str) -> Counted {
        Counted::new(&self.streams.get_or_create(&StreamKind { kind }))
    }

    /// Counts a refusal.
    pub fn refuse(&self, reason: geminga_proto::reason::Reason) {
        self.refused.get_or_create(&RefusedFor { reason: reason.as_str() }).inc();
    }
}

/// Counts one in a gauge until it is dropped.
#[derive(Debug)]
pub struct Counted(Gauge);

impl Counted {
    #[must_use]
    pub fn new(gauge: &Gauge) -> Self {
        gauge.inc();
        Self(gauge.clone())
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// Buckets from 100 us to 26 s.
fn seconds() -> Histogram {
    Histogram::new(exponential_buckets(0.000_1, 2.0, 19))
}
