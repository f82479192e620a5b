//! The broker's settings and limits, with their defaults. Limits are part of the contract with clients.

mod amqp;
mod auth;
mod balance;
mod dev_container;
mod diskless;
mod inline_work;
mod kafka;
mod listener;
mod memory;
mod peers;
mod prices;
mod pulsar;

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use geminga_managed_ledger::backups::BackupStorage;
use geminga_runtime::tls::{Links, ServerTls};

pub(crate) use self::inline_work::is_work_inline;
pub use self::{
    amqp::AmqpConfig,
    auth::{AuthConfig, BrokerAuthMode, IssuerConfig, IssuerKind, LoginIssuer, check_keys_url},
    balance::BalanceConfig,
    dev_container::DevContainer,
    diskless::DisklessConfig,
    inline_work::keep_work_inline,
    kafka::KafkaProtocolConfig,
    listener::{
        AMQP, AMQP_MANAGEMENT, GRPC, KAFKA, ListenerAddressing, ListenerConfig, PULSAR, ROCKETMQ,
        host_and_port, without_wildcard,
    },
    memory::{MemoryAlarm, MemoryParts},
    peers::PeerTransport,
    prices::{CpuPrices, TrafficPerSecond},
    pulsar::PulsarConfig,
};

const MIB: u64 = 1024 * 1024;

/// Bytes that a batch's frame may have beyond its payload: open-frame fields, record index, protobuf tags. An index row
/// is 5 bytes, so the largest batch needs 320 KiB of it.
pub const FRAME_OVERHEAD_BYTES: usize = 512 * 1024;

/// Largest gRPC message that holds names and numbers only, bytes (S4).
pub const REQUEST_BYTES_MAX: usize = 64 * 1024;
/// Largest frame of a worker.
pub const WORK_FRAME_BYTES_MAX: usize = 512 * 1024;
/// An encoded range of offsets: two numbers of up to 10 bytes, their tags, and the range's own tag and length.
const RANGE_BYTES_MAX: usize = 24;

/// The highest value of [`BrokerLimits::segments_max`].
pub const SEGMENTS_MAX: u32 = 4_000;

/// A greater weight would leave other tenants almost nothing.
pub const WEIGHT_MAX: u64 = 16;
/// Largest body of an HTTP request, bytes. JSON may take six bytes for one of a message, which has a limit of its own.
pub const HTTP_BODY_BYTES_MAX: usize = 32 << 20;

/// Settings of one broker.
#[derive(Clone, Debug)]
pub struct BrokerConfig {
    /// Name of this broker in the cluster, for instance `broker-0`.
    pub id: String,
    /// One listener for each protocol that is on. gRPC's is always the first.
    pub listeners: Vec<ListenerConfig>,
    /// The cluster's feature level does not rise above this while the broker runs, so that a rollback stays possible (U4).
    pub feature_level_max: u32,
    /// Further host names under which pages in a browser may reach this broker.
    pub http_hosts: Vec<String>,
    /// Set for a standalone in a development container.
    pub dev_container: Option<DevContainer>,
    /// Length of the ownership lease (O1).
    pub lease_ttl: Duration,
    /// The shortest time between two heartbeats to the other brokers (O5).
    pub heartbeat_min: Duration,
    /// The time that producers have to leave a segment that moves to another broker, and that any client has to leave an old
    /// stream.
    pub move_drain: Duration,
    /// The time for which a stopping broker keeps serving while no other broker can take over; at most a third of its grace period.
    /// Zero if no other broker will come.
    pub successor_wait: Duration,
    /// Mean time between two rounds of the janitor over cold storage (X4). No object is deleted within a day of its upload, and
    /// each round lists everything there, so rounds are rare. The brokers share them.
    pub sweep_interval: Duration,
    /// Interval of the check that this broker sees the cluster's object stores (X7).
    pub marker_interval: Duration,
    /// The shortest time for which a segment stays unloaded although its policy has work. Other checks of unloaded segments follow from it.
    pub unasked_interval: Duration,
    /// The interval between samples of each loaded segment's rates and backlog, for the console and the metrics. It grows with
    /// very many segments.
    pub sample_interval: Duration,
    /// A segment that is unused for this long, and has no pending work, is unloaded; zero means never.
    pub unload_after: Duration,
    /// Fewest writable bookies that a drain may leave: the ensemble size (DC1).
    pub bookies_min: usize,
    /// Whether missing topics may be created on first use at all; if so, the namespace's policy decides.
    pub auto_create_topics: bool,
    /// Settings for backups of the metadata store; none turns backups off.
    pub backups: Option<BackupConfig>,
    /// The directory of the spill file of inboxes; none means `TMPDIR`, or `/var/tmp`.
    pub spill_dir: Option<PathBuf>,
    pub auth: AuthConfig,
    pub balance: BalanceConfig,
    pub diskless: DisklessConfig,
    pub kafka: KafkaProtocolConfig,
    pub pulsar: PulsarConfig,
    pub amqp: AmqpConfig,
    pub links: Links,
    /// If `links` has no certificate, the ports for gRPC and RocketMQ take TLS with this one beside plain text.
    pub optional_tls: Option<ServerTls>,
    /// Replaces the network between brokers. Only the simulation sets it.
    pub peer_transport: Option<Arc<dyn PeerTransport>>,
    /// The bounds below.
    pub limits: BrokerLimits,
}

/// Backups of the metadata store.
#[derive(Clone, Debug)]
pub struct BackupConfig {
    pub storage: BackupStorage,
    /// The interval between backups while no topic, subscription or policy changes.
    pub interval: Duration,
}

/// Bounds on what clients may ask for and hold. Past each of them the answer is a typed refusal or back-pressure.
#[derive(Clone, Debug)]
pub struct BrokerLimits {
    /// Largest single message, bytes of key, value and headers.
    pub message_bytes_max: u64,
    /// Bytes of publish requests, from the time that they are read. Other requests and a reserve each take a quarter as much again.
    pub reading_bytes_max: u64,
    /// Bytes of messages that wait in memory for their transaction's commit.
    pub uncommitted_bytes_max: u64,
    /// Bytes of routed messages that wait for their queues. Their batches take a third as much again.
    pub routing_bytes_max: u64,
    /// The schema registries in memory. Parsed schemas take half as much again.
    pub schemas_bytes_max: u64,
    /// The unsettled messages of one inbox, and all inboxes with their messages, bytes.
    pub inbox_bytes_max: u64,
    pub inboxes_bytes_max: u64,
    /// The size of the file for the messages that do not fit into their inboxes.
    pub spill_bytes_max: u64,
    /// The time for which senders wait for a full inbox whose consumers settle nothing.
    pub inbox_wait_max: Duration,
    /// Largest payload of one batch, bytes, compressed and uncompressed alike.
    pub batch_bytes_max: u64,
    /// Most records of one batch.
    pub batch_records_max: u32,
    /// Most undecided half messages of one topic, and most dead-lettered ones.
    pub half_messages_max: u64,
    /// Most bytes of one topic's half messages from the oldest undecided one on, and from the oldest dead letter on.
    pub half_bytes_max: u64,
    /// The memory that these limits are shares of.
    pub memory_bytes: u64,
    pub parts: MemoryParts,
    /// The memory of the consumer groups and members that protocols keep.
    pub groups_bytes_max: u64,
    /// The memory of the connections, channels and streams that clients have open.
    pub objects_bytes_max: u64,
    /// Most connections at a time; more are closed at once.
    pub connections_max: usize,
    /// Most connections from one address; none means no limit but `connections_max`. One address may be that of a balancer, a
    /// relay or a Kubernetes Service, with all clients behind it.
    pub connections_per_address_max: Option<usize>,
    /// Most publish, consume and watch streams of all connections together.
    pub streams_max: usize,
    /// Most publish, consume and watch streams of one connection.
    pub streams_per_connection_max: usize,
    /// Bytes of batches, payload and index, that one connection may have in flight.
    pub connection_bytes_max: u64,
    /// Bytes that an HTTP/2 connection buffers before its streams read them: its flow-control window.
    pub receive_window_bytes: u32,
    /// Bytes that an HTTP/2 stream buffers before its connection writes them.
    pub send_buffer_bytes: usize,
    /// Bytes of batches that all connections together may have in flight.
    pub broker_bytes_max: u64,
    /// Payload bytes read ahead for consumers and not yet taken by their connections, all streams together. A stream may
    /// always hold one batch beyond it.
    pub dispatch_bytes_max: u64,
    /// Memory of the timers of delayed messages, all subscriptions together (L6). The most distant messages get none.
    pub timers_bytes_max: u64,
    /// Memory of loaded segments and their dispatchers. Near it, idle ones are unloaded (O11).
    pub segments_bytes_max: u64,
    /// Memory of all topics, subscriptions and bindings while nothing is loaded. Near it, new ones are refused.
    pub metadata_bytes_max: u64,
    /// Read-ahead of one consume stream, payload bytes.
    pub read_ahead_bytes_max: u64,
    /// Payload bytes of relayed streams and calls on their way through this broker: half of it to owners, half back (O6). A
    /// stream may always hold one reply beyond it.
    pub relay_bytes_max: u64,
    /// Delivered bytes that wait for a slow connection, per stream.
    pub outbox_bytes_max: usize,
    /// Messages delivered to a subscription of one segment and not settled.
    pub unacked_messages_max: u64,
    /// Messages delivered to one consumer and not settled.
    pub unacked_per_consumer_max: u64,
    /// Consumers of a subscription on one segment, unless a policy sets the limit.
    pub consumers_max: usize,
    /// Time that a consumer whose stream broke has to come back, and that consumers have after a crash of the owner (L4).
    pub consumer_grace: Duration,
    /// Messages of a subscription on one segment that wait for a time, a key or a consumer. At this limit the dispatcher reads no
    /// later messages until some have left.
    pub delayed_messages_max: u64,
    /// The time for which the timers of a shared subscription gather, for each one that has just fired (L6).
    pub timer_gathering: Duration,
    /// Dead letters of a subscription on one segment whose copy is not stored yet. At this number rejects are refused.
    pub dead_letters_max: usize,
    /// The time for which a dead letter that itself cannot be copied may block those behind it.
    pub letter_timeout: Duration,
    /// Claims in one open frame. Each has a handle to check.
    pub claims_max: usize,
    /// Encoded bytes of all claims in one open frame, which limits how many scattered messages a consumer can claim. The answer
    /// is about as long, and must fit the 4 MiB that gRPC clients take by default.
    pub claims_bytes_max: usize,
    /// Ranges in one settle frame.
    pub settle_ranges_max: usize,
    /// Settles of one stream that wait for their record to become durable.
    pub settles_in_flight_max: usize,
    /// The time for which the record of an accept that no caller waits for is held back, so that later accepts share it.
    pub accept_hold_max: Duration,
    /// The time for which a segment from before the upgrade is searched for keys beyond its newest messages.
    pub key_search_time: Duration,
    /// Batches, and payload bytes, that one publish stream may have in flight: its credit.
    pub publish_window_batches: u64,
    /// See `publish_window_batches`.
    pub publish_window_bytes: u64,
    /// Segments of one topic.
    pub segments_max: u32,
    /// Subscriptions of one topic, unless a policy sets the limit.
    pub subscriptions_max: usize,
    /// The time for which a subscription's creation or deletion may stay incomplete before the broker finishes it (C6).
    pub subscription_stall: Duration,
    /// The schemas, versions and settings of one namespace.
    pub registry_bytes_max: u64,
    /// Items on one page of a listing.
    pub page_items_max: usize,
    /// Time from a stream's start to its open frame, and from a connection's start to its first bytes.
    pub open_deadline: Duration,
    /// Time that an open or an admin call may wait for a segment to be loaded.
    pub load_deadline: Duration,
    /// Time that a unary publish may wait for its share of the bytes in flight before it is refused as BUSY, and for its topic's
    /// rate before it is refused as RATE_LIMITED.
    pub busy_after: Duration,
    /// Time that a unary publish or settle may wait for its record.
    pub unary_deadline: Duration,
    /// A client may have given up a request that has waited this long, and repeated it elsewhere (O9).
    pub stale_after: Duration,
    /// A broker that did not run for this long resets its connections (O9).
    pub pause_min: Duration,
    /// Time for which a complete transaction's outcome is kept (TX7).
    pub transaction_outcomes_kept: Duration,
    /// A transaction coordinator writes a snapshot after this many bytes of records, plus twice the size of its last one.
    pub coordinator_snapshot_bytes: u64,
    /// Time without any sign of life after which the server pings a connection.
    pub keepalive_interval: Duration,
    /// Time for the answer to such a ping; then the connection ends.
    pub keepalive_timeout: Duration,
    /// The age, give or take a tenth, at which a publish, consume or watch stream is asked to reconnect. This spreads clients over
    /// brokers that joined later, and checks credentials again.
    pub stream_age_max: Duration,
    /// Time that a write to a connection may make no progress before the connection ends.
    pub write_stall_max: Duration,
    /// The same in other brokers' protocols, whose clients do not read while their application works. It is Kafka's
    /// `connections.max.idle.ms`, twice the time that its consumers may take between two polls.
    pub busy_client_max: Duration,
    /// Weights of competing tenants, 1 to [`WEIGHT_MAX`]; the default is 1.
    pub weights: BTreeMap<String, u64>,
    /// While several tenants publish: bytes in flight for each unit of weight, beyond which a tenant's streams send one batch at a
    /// time.
    pub pipelined_bytes: u64,
}

impl BrokerConfig {
    /// The hard limit on the batches in the logs' queues, which may outlive their requests. Where tenants have shares, it has space
    /// for their overdrafts, so that they wait in their own queues and not here.
    pub fn queued_batch_bytes_max(&self) -> u64 {
        let shared = self.limits.broker_bytes_max;
        if self.auth.mode == BrokerAuthMode::Open { shared } else { shared + shared / 2 }
    }

    /// The time between two heartbeats. A longer lease also tolerates a longer silence.
    pub fn heartbeat(&self) -> Duration {
        self.heartbeat_min.max(self.lease_ttl / 25)
    }

    /// The defaults, listening on a port of this machine only.
    #[must_use]
    pub fn new(id: impl Into<String>, listen: SocketAddr) -> Self {
        Self {
            id: id.into(),
            listeners: vec![ListenerConfig::new(GRPC, listen)],
            feature_level_max: geminga_proto::FEATURE_LEVEL,
            http_hosts: Vec::new(),
            dev_container: None,
            lease_ttl: Duration::from_secs(5),
            heartbeat_min: Duration::from_millis(200),
            move_drain: Duration::from_secs(2),
            successor_wait: Duration::ZERO,
            sweep_interval: Duration::from_secs(6 * 3600),
            marker_interval: Duration::from_secs(30),
            unasked_interval: Duration::from_secs(60),
            sample_interval: Duration::from_secs(5),
            unload_after: Duration::from_secs(24 * 3600),
            bookies_min: 3,
            auto_create_topics: true,
            backups: None,
            spill_dir: None,
            auth: AuthConfig::default(),
            balance: BalanceConfig::default(),
            diskless: DisklessConfig::default(),
            kafka: KafkaProtocolConfig::default(),
            pulsar: PulsarConfig::default(),
            amqp: AmqpConfig::default(),
            links: Links::default(),
            optional_tls: None,
            peer_transport: None,
            limits: BrokerLimits::default(),
        }
    }

    /// The gRPC listener.
    #[must_use]
    pub fn grpc(&self) -> &ListenerConfig {
        &self.listeners[0]
    }

    /// The listener of a protocol, if the protocol is on.
    #[must_use]
    pub fn listener(&self, protocol: &str) -> Option<&ListenerConfig> {
        self.listeners.iter().find(|listener| listener.protocol == protocol)
    }

    /// The addressing of a protocol's listener; [`ListenerAddressing::Owners`] without one.
    #[must_use]
    pub fn addressing(&self, protocol: &str) -> ListenerAddressing {
        self.listener(protocol).map_or(ListenerAddressing::Owners, |listener| listener.addressing)
    }

    /// Adds a listener, or replaces that of the same protocol.
    pub fn set_listener(&mut self, listener: ListenerConfig) {
        match self.listeners.iter_mut().find(|other| other.protocol == listener.protocol) {
            Some(other) => *other = listener,
            None => self.listeners.push(listener),
        }
    }
}

impl Default for BrokerLimits {
    fn default() -> Self {
        Self {
            message_bytes_max: 5 * MIB,
            reading_bytes_max: 256 * MIB,
            uncommitted_bytes_max: 256 * MIB,
            routing_bytes_max: 384 * MIB,
            schemas_bytes_max: 256 * MIB,
            inbox_bytes_max: 16 * MIB,
            inbox_wait_max: Duration::from_secs(60),
            inboxes_bytes_max: 256 * MIB,
            spill_bytes_max: 4096 * MIB,
            batch_bytes_max: 6 * MIB,
            batch_records_max: 65_536,
            half_messages_max: 100_000,
            half_bytes_max: 1 << 30,
            receive_window_bytes: 4 * MIB as u32,
            send_buffer_bytes: MIB as usize / 4,
            memory_bytes: 2048 * MIB,
            parts: MemoryParts::default(),
            groups_bytes_max: 256 * MIB,
            objects_bytes_max: 1024 * MIB,
            connections_max: 10_000,
            connections_per_address_max: None,
            streams_max: 50_000,
            streams_per_connection_max: 1_000,
            connection_bytes_max: 64 * MIB,
            broker_bytes_max: 256 * MIB,
            dispatch_bytes_max: 256 * MIB,
            timers_bytes_max: 256 * MIB,
            segments_bytes_max: 512 * MIB,
            metadata_bytes_max: 1024 * MIB,
            relay_bytes_max: 64 * MIB,
            read_ahead_bytes_max: 2 * MIB,
            outbox_bytes_max: MIB as usize,
            unacked_messages_max: 500_000,
            unacked_per_consumer_max: 500_000,
            consumers_max: 1_000,
            consumer_grace: Duration::from_secs(5),
            delayed_messages_max: 2_000_000,
            timer_gathering: Duration::from_micros(100),
            dead_letters_max: 10_000,
            letter_timeout: Duration::from_secs(600),
            claims_max: 1_000,
            claims_bytes_max: 3 * MIB as usize,
            settle_ranges_max: 10_000,
            settles_in_flight_max: 1_024,
            accept_hold_max: Duration::from_secs(1),
            key_search_time: Duration::from_secs(5),
            publish_window_batches: 1_024,
            publish_window_bytes: 32 * MIB,
            segments_max: 1_000,
            subscriptions_max: 10_000,
            subscription_stall: Duration::from_secs(60),
            registry_bytes_max: 64 * MIB,
            page_items_max: 1_000,
            open_deadline: Duration::from_secs(10),
            load_deadline: Duration::from_secs(15),
            busy_after: Duration::from_secs(2),
            unary_deadline: Duration::from_secs(30),
            stale_after: Duration::from_secs(4),
            pause_min: Duration::from_secs(4),
            transaction_outcomes_kept: Duration::from_secs(15 * 60),
            coordinator_snapshot_bytes: MIB,
            keepalive_interval: Duration::from_secs(20),
            keepalive_timeout: Duration::from_secs(10),
            stream_age_max: Duration::from_secs(3_600),
            write_stall_max: Duration::from_secs(60),
            busy_client_max: Duration::from_secs(600),
            weights: BTreeMap::new(),
            pipelined_bytes: MIB / 2,
        }
    }
}

impl BrokerLimits {
    /// Largest gRPC message with a batch in it. Deliveries and dead letters may hold a Kafka record or an AMQP message that exceeds `batch_bytes_max`.
    #[must_use]
    pub fn frame_bytes_max(&self) -> usize {
        (self.batch_bytes_max as usize).max(geminga_proto::records::PAYLOAD_BYTES_MAX)
            + FRAME_OVERHEAD_BYTES
    }

    /// Largest gRPC message with a settle of as many ranges as are allowed.
    #[must_use]
    pub fn settle_frame_bytes_max(&self) -> usize {
        self.settle_ranges_max * RANGE_BYTES_MAX + REQUEST_BYTES_MAX
    }

    /// Largest gRPC message that the broker decodes from a consumer: a settle, or an open frame with its claims.
    #[must_use]
    pub fn consume_frame_bytes_max(&self) -> usize {
        self.settle_frame_bytes_max().max(self.claims_bytes_max + REQUEST_BYTES_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_batch_with_its_index_fits_one_frame_and_the_frame_every_transport() {
        let limits = BrokerLimits::default();
        assert!(limits.batch_records_max as usize * 5 + 4_096 < FRAME_OVERHEAD_BYTES);
        assert!(limits.frame_bytes_max() < 18 * 1024 * 1024);
        assert!(limits.message_bytes_max < limits.batch_bytes_max);
        assert!(limits.publish_window_bytes >= limits.batch_bytes_max);
    }
}
