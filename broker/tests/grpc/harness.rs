//! A broker in this process on the real managed ledger, over in-memory bookies and an in-memory store that fail when a test
//! says so; and clients that speak the protocol frame by frame.

use std::{
    cell::Cell,
    collections::VecDeque,
    future::Future,
    net::SocketAddr,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use bytes::Bytes;
use geminga_broker::{Broker, BrokerConfig, BrokerParts, restore, salvage::SalvageParts};
use geminga_ledger::{
    ClientMetrics, LedgerClient, LedgerClientConfig, LedgerClientParts,
    bookie_rpc::{
        Bookies,
        faulty::{FaultPlan as Network, Faults, FaultyBookies},
        loopback::Loopback,
        memory::MemoryBookie,
    },
};
use geminga_managed_ledger::{
    Claim, ColdStorage, ManagedLedger, ManagedLedgerConfig, ManagedLedgerMetrics, ManagedLedgers,
    ManagedLedgersParts, Origin,
};
use geminga_metadata::{
    Backup, BackupReader, FaultPlan, FaultyStore, LeaseStatus, MemoryStore, MetadataStore, Op,
    SharedStore, Txn, keys,
};
use geminga_proto::{
    admin::v1::{
        CreateTopicRequest, DescribeSubscriptionRequest, DescribeTopicRequest, ListLedgersRequest,
        LocateTopicRequest, SegmentPlace, Subscription, admin_client::AdminClient,
    },
    ids::{Incarnation, LedgerId, SegmentId, TopicId},
    key_hash::key_hash,
    payload,
    reason::{Reason, Retry},
    storage::v1::Available,
    v1::{
        Batch, Codec, ConsumeFrame, ConsumeReply, Credit, Delivery, OpenConsume, OpenPublish,
        PayloadFormat, Ping, PublishFrame, PublishOpened, PublishReply, Receipt, Record,
        RecordBatch, RecordIndex, SubscriptionStart, consume_frame, consume_reply,
        discovery_client::DiscoveryClient, publish_frame, publish_reply,
        publisher_client::PublisherClient, subscriber_client::SubscriberClient,
    },
};
use geminga_runtime::{
    clock::{Clock, SharedClock, SystemClock},
    random::Random,
    tasks::Tasks,
    telemetry::MetricsRegistry,
};
use prost::Message;
use tokio::{net::TcpListener, sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming, service::interceptor::InterceptedService, transport};
use tonic_types::StatusExt;

use crate::{
    access::{ADMIN_TOKEN, Headers},
    counted::{Counted, ReadsByKey},
};

pub(crate) type Channel = InterceptedService<transport::Channel, Headers>;

/// Every wait of a test ends within this time, unless something hangs.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);
/// For a deadline whose end a test waits for, after a few steps that must meet it.
pub(crate) const SHORT_DEADLINE: Duration = Duration::from_millis(SHORT_DEADLINE_MS);
pub(crate) const SHORT_DEADLINE_MS: u64 = 2_000;
/// A lease for tests that wait for several of its lengths. Others keep the default, because on a busy machine a pause of half a
/// lease makes claims provisional.
pub(crate) const SHORT_LEASE: Duration = Duration::from_secs(4);
/// The default age of a stale request. With a shorter one, a busy machine's stalls would close every connection.
pub(crate) const STALE_AFTER: Duration = Duration::from_secs(4);
/// Bundles of a new cluster.
const BUNDLES: u32 = 1_024;

/// The broker, and everything below it.
pub(crate) struct Cluster {
    /// The store that every part sees.
    pub(crate) store: FaultyStore,
    pub(crate) bookies: Vec<MemoryBookie>,
    pub(crate) broker: Option<Broker>,
    pub(crate) registry: MetricsRegistry,
    pub(crate) managed_metrics: ManagedLedgerMetrics,
    /// Number of values that were read from the store.
    pub(crate) read: Arc<AtomicU64>,
    pub(crate) reads_by_key: ReadsByKey,
    /// The store in memory below every faulty one.
    memory: SharedStore,
    /// The number of restores so far.
    generation: u8,
    loopback: Loopback,
    random: Random,
    tasks: Tasks,
    /// Owner of the segments' tasks of the running broker.
    segments: Tasks,
}

/// The options that a test may set before a broker starts.
pub(crate) struct Settings {
    pub(crate) broker: BrokerConfig,
    pub(crate) managed: ManagedLedgerConfig,
    pub(crate) ledgers: LedgerClientConfig,
    pub(crate) cold: Option<ColdStorage>,
    /// The clock of the managed ledgers.
    pub(crate) clock: SharedClock,
}

thread_local! {
    /// The `pause_min` of the brokers that this thread's test starts. They share the thread with it, so on a busy machine its
    /// own computing would count as a pause, which closes all connections (O9).
    static PAUSE_MIN: Cell<Duration> = const { Cell::new(TIMEOUT.saturating_mul(10)) };
}

/// For a test that pauses its brokers by blocking the thread: those that it starts from now on notice that.
pub(crate) fn notice_pauses() {
    PAUSE_MIN.set(STALE_AFTER);
}

/// The product's timeouts, except that a writer outlasts every outage of a test, and a close waits for all copies.
fn ledger_config() -> LedgerClientConfig {
    LedgerClientConfig {
        short_quorum_timeout: 3 * TIMEOUT,
        straggler_timeout: TIMEOUT / 4,
        ..LedgerClientConfig::default()
    }
}

impl Cluster {
    /// The sum, over all brokers, of the samples that begin with this prefix.
    pub(crate) fn metric(&self, prefix: &str) -> u64 {
        let page = self.registry.encode();
        let samples = page.lines().filter(|line| line.starts_with(prefix));
        samples.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum()
    }

    pub(crate) async fn start() -> Self {
        Self::start_with(|_| {}).await
    }

    pub(crate) async fn start_with(change: impl FnOnce(&mut BrokerConfig)) -> Self {
        Self::start_as(|settings| change(&mut settings.broker)).await
    }

    pub(crate) async fn start_as(change: impl FnOnce(&mut Settings)) -> Self {
        Self::start_seeded(1, change).await
    }

    /// Clusters with different seeds have different ids.
    pub(crate) async fn start_seeded(seed: u64, change: impl FnOnce(&mut Settings)) -> Self {
        let mut cluster = Self::without_broker(seed).await;
        cluster.start_broker(change).await;
        cluster
    }

    pub(crate) async fn without_broker(seed: u64) -> Self {
        let (random, tasks) = (Random::from_seed(seed), Tasks::new("test"));
        let (read, reads_by_key) = (Arc::default(), ReadsByKey::default());
        let store = Arc::new(MemoryStore::new());
        let memory: SharedStore =
            Arc::new(Counted { store, read: Arc::clone(&read), by_key: Arc::clone(&reads_by_key) });
        let store = FaultyStore::new(memory.clone(), random.fork(), FaultPlan::default(), &tasks);
        let (loopback, bookies) =
            (Loopback::new(), (1..=3).map(Incarnation).map(MemoryBookie::new));
        let cluster = Self {
            store,
            bookies: bookies.collect(),
            broker: None,
            registry: MetricsRegistry::new(),
            managed_metrics: ManagedLedgerMetrics::default(),
            read,
            reads_by_key,
            memory,
            generation: 0,
            loopback,
            random,
            segments: tasks.child("none yet"),
            tasks,
        };
        cluster.cut_bookies_off(false);
        cluster.register_bookies(true).await;
        cluster
    }

    /// Starts a broker in place of the one before.
    pub(crate) async fn start_broker(&mut self, change: impl FnOnce(&mut Settings)) {
        let (broker, segments) = self.another_broker("broker-0", change).await;
        (self.broker, self.segments) = (Some(broker), segments);
    }

    /// Starts another broker of this name; returns it with the owner of its segments' tasks.
    pub(crate) async fn another_broker(
        &self,
        name: &str,
        change: impl FnOnce(&mut Settings),
    ) -> (Broker, Tasks) {
        self.broker_behind(name, &self.store, change).await
    }

    /// A store for one broker, which can be cut off alone.
    pub(crate) fn own_store(&self) -> FaultyStore {
        let (memory, random) = (self.memory.clone(), self.random.fork());
        FaultyStore::new(memory, random, FaultPlan::default(), &self.tasks)
    }

    /// Starts a broker of this name that sees the cluster's state through this store.
    pub(crate) async fn broker_behind(
        &self,
        name: &str,
        store: &FaultyStore,
        change: impl FnOnce(&mut Settings),
    ) -> (Broker, Tasks) {
        let mut broker = BrokerConfig::new(name, SocketAddr::from(([127, 0, 0, 1], 0)));
        broker.limits.pause_min = PAUSE_MIN.get();
        let managed =
            ManagedLedgerConfig { generation: self.generation, ..ManagedLedgerConfig::default() };
        let (ledgers, clock) = (ledger_config(), Arc::new(SystemClock));
        let mut settings = Settings { broker, managed, ledgers, cold: None, clock };
        change(&mut settings);
        let segments = self.tasks.child(name);
        let (setter, lease_status) = LeaseStatus::new();
        let store: SharedStore = Arc::new(store.clone());
        let (config, clock) = ((settings.managed, settings.ledgers), settings.clock);
        let parts = BrokerParts {
            managed: self.managed(&store, config, (settings.cold, clock), lease_status, &segments),
            store,
            lease_status: Some(setter),
            clock: Arc::new(SystemClock),
            random: self.random.fork(),
            config: settings.broker,
            metrics: self.registry.with(geminga_broker::metrics::BrokerMetrics::register),
        };
        let protocols = self.registry.with(geminga_broker::ProtocolMetrics::register);
        let broker = Broker::start(parts, protocols).await;
        (broker.expect("the broker starts"), segments)
    }

    fn managed(
        &self,
        store: &SharedStore,
        (config, ledgers): (ManagedLedgerConfig, LedgerClientConfig),
        (cold, clock): (Option<ColdStorage>, SharedClock),
        lease_status: LeaseStatus,
        tasks: &Tasks,
    ) -> ManagedLedgers {
        let bookies = Arc::new(self.loopback.clone());
        // A network without faults, so that bookies answer later than they are called.
        let (network, random) = (Network::default(), self.random.fork());
        let bookies = FaultyBookies::new(bookies, network, random, tasks.child("network"));
        let client = LedgerClient::new(LedgerClientParts {
            store: store.clone(),
            lease_status,
            bookies: Arc::new(bookies),
            clock: Arc::new(SystemClock),
            random: self.random.fork(),
            tasks: tasks.child("ledgers"),
            config: ledgers,
            metrics: ClientMetrics::default(),
        });
        ManagedLedgers::new(ManagedLedgersParts {
            client,
            store: store.clone(),
            clock,
            random: self.random.fork(),
            tasks: tasks.child("segments"),
            config,
            metrics: self.managed_metrics.clone(),
            cold,
        })
    }

    fn default_managed(&self, name: &str, cold: Option<ColdStorage>) -> ManagedLedgers {
        let (store, tasks) = (self.shared_store(), self.tasks.child(name));
        let config = (ManagedLedgerConfig::default(), ledger_config());
        self.managed(&store, config, (cold, Arc::new(SystemClock)), LeaseStatus::always(), &tasks)
    }

    fn shared_store(&self) -> SharedStore {
        Arc::new(self.store.clone())
    }

    /// Ends the broker and everything it runs, as `kill -9` would; when this returns, its address is free.
    pub(crate) async fn kill(&mut self) {
        let broker = self.broker.take().expect("it runs");
        let address = broker.address();
        broker.kill();
        self.segments.abort();
        eventually("nobody listens", async || TcpListener::bind(address).await.is_ok()).await;
    }

    /// A backup of the store as it is now.
    pub(crate) async fn backup(&self) -> Backup {
        let mut reader = BackupReader::new(self.shared_store(), 0).await.expect("a cluster");
        let mut bytes = Vec::new();
        while let Some(next) = reader.next().await.expect("the store answers") {
            bytes.extend(next);
        }
        Backup::decode(&bytes.into()).expect("whole")
    }

    /// Kills the broker, and replaces the store by an empty one into which a restore of the backup is begun. Returns the parts that
    /// finish it.
    pub(crate) async fn begin_restore(&mut self, backup: &Backup) -> SalvageParts {
        self.kill().await;
        self.memory = Arc::new(MemoryStore::new());
        self.store = self.own_store();
        let (store, random) = (self.shared_store(), self.random.fork());
        let begun = restore::begin(&store, &random, Some(backup)).await.expect("begun");
        self.generation = begun.generation;
        self.bookies.iter().for_each(|bookie| bookie.join(begun.generation));
        self.register_bookies(true).await;
        SalvageParts {
            store,
            bookies: Arc::new(self.loopback.clone()),
            away: 0,
            generation: begun.generation,
            accept_loss: false,
            quorum: ManagedLedgerConfig::default().quorum,
            cold: None,
            random,
            now_ms: SystemClock.now().0,
        }
    }

    /// Registers all bookies for new ledgers, or removes their registrations.
    pub(crate) async fn register_bookies(&self, there: bool) {
        self.register_bookies_as(there, true).await;
    }

    /// Makes the bookies take no new ledger of messages, as with full disks.
    pub(crate) async fn fill_disks(&self) {
        self.register_bookies_as(true, false).await;
    }

    async fn register_bookies_as(&self, there: bool, writable: bool) {
        for bookie in &self.bookies {
            let incarnation = bookie.incarnation().0;
            let key = keys::available(&format!("b{incarnation}"));
            let value = Available {
                format: 1,
                incarnation,
                generation: self.generation.into(),
                writable,
                takes_urgent: true,
                disk_free_bytes: 1_000,
                disk_total_bytes: 1_000,
                ..Available::default()
            };
            let op = if there { Op::put(key, value.encode_to_vec()) } else { Op::Delete(key) };
            self.store.txn(Txn::new().then(op)).await.expect("the store answers");
        }
    }

    /// Loses all requests to bookies, or lets them through again. Each change resets the connections, so a lost request is
    /// repeated without waiting for its timeout.
    pub(crate) fn cut_bookies_off(&self, cut_off: bool) {
        let network = Network::new(Faults { lose_request: 1.0, ..Faults::default() });
        let (nowhere, tasks) = (Arc::new(Loopback::new()), self.tasks.child("outage"));
        let unreachable = FaultyBookies::new(nowhere, network, Random::from_seed(1), tasks);
        for bookie in &self.bookies {
            let incarnation = bookie.incarnation();
            match cut_off {
                true => self.loopback.attach(incarnation, unreachable.bookie(incarnation)),
                false => self.loopback.attach(incarnation, Arc::new(bookie.clone())),
            }
        }
    }

    /// Takes over segment 0 of the topic under the existing claim, so that the broker becomes a stale owner (O1, O4).
    pub(crate) async fn take_over(&self, topic: &str) -> ManagedLedger {
        let segment = SegmentId { topic: self.topic_id(topic).await, segment: 0 };
        let key = keys::owner(segment.bundle(BUNDLES));
        let (_, claim) = self.store.get(&key).await.expect("the store answers");
        let create_revision = claim.expect("the bundle is claimed").create_revision;
        self.default_managed("rival", None)
            .load(segment, Claim { key, create_revision }, Origin::default())
            .await
            .expect("taken over")
    }

    /// Topics with objects, as a janitor finds them.
    pub(crate) async fn topics_with_objects(&self, cold: &ColdStorage) -> Vec<TopicId> {
        let managed = self.default_managed("snapshot", Some(cold.clone()));
        managed.topics_with_objects().await.expect("listed")
    }

    pub(crate) async fn topic_id(&self, topic: &str) -> TopicId {
        let request = DescribeTopicRequest { name: topic.into() };
        let described = self.client().await.admin().describe_topic(request).await;
        TopicId(described.expect("described").into_inner().id)
    }

    pub(crate) async fn subscription(&self, topic: &str, name: &str) -> Subscription {
        let request = DescribeSubscriptionRequest { topic: topic.into(), name: name.into() };
        let described = self.client().await.admin().describe_subscription(request).await;
        described.expect("described").into_inner()
    }

    /// Makes all bookies drop the ledgers of a topic, as if those were deleted.
    pub(crate) async fn drop_ledgers_of(&self, topic: &str) {
        let id = self.topic_id(topic).await;
        let listed = self.client().await.admin().list_ledgers(ListLedgersRequest::default()).await;
        for ledger in listed.expect("listed").into_inner().ledgers {
            if ledger.topic_id == id.0 {
                self.bookies.iter().for_each(|bookie| bookie.drop_deleted(LedgerId(ledger.id)));
            }
        }
    }

    /// Replaces every bookie by an empty one that does not know of its loss, so that no copy of anything is left.
    pub(crate) fn lose_all_copies(&self) {
        for bookie in &self.bookies {
            let incarnation = bookie.incarnation();
            self.loopback.attach(incarnation, Arc::new(MemoryBookie::new(incarnation)));
        }
    }

    pub(crate) fn broker(&self) -> &Broker {
        self.broker.as_ref().expect("it runs")
    }

    pub(crate) async fn client(&self) -> Client {
        Client::of(self.broker()).await
    }
}

/// Waits until a condition holds; for events that a test cannot await.
pub(crate) async fn eventually<F: Future<Output = bool>>(what: &str, holds: impl Fn() -> F) {
    let poll = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(TIMEOUT, poll).await.unwrap_or_else(|_| panic!("never: {what}"));
}

/// One connection.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) channel: Channel,
}

impl Client {
    pub(crate) async fn of(broker: &Broker) -> Self {
        Self::at(&broker.address().to_string()).await
    }

    pub(crate) async fn at(address: &str) -> Self {
        Self::showing(address, Headers::bearer(ADMIN_TOKEN)).await
    }

    pub(crate) async fn showing(address: &str, headers: Headers) -> Self {
        let endpoint = transport::Channel::from_shared(format!("http://{address}"));
        Self {
            channel: Channel::new(
                endpoint.expect("valid").connect().await.expect("connects"),
                headers,
            ),
        }
    }

    pub(crate) fn admin(&self) -> AdminClient<Channel> {
        AdminClient::new(self.channel.clone())
    }

    pub(crate) fn publisher(&self) -> PublisherClient<Channel> {
        let most = 64 * 1024 * 1024;
        PublisherClient::new(self.channel.clone())
            .max_encoding_message_size(most)
            .max_decoding_message_size(most)
    }

    pub(crate) fn subscriber(&self) -> SubscriberClient<Channel> {
        SubscriberClient::new(self.channel.clone()).max_decoding_message_size(64 * 1024 * 1024)
    }

    pub(crate) fn discovery(&self) -> DiscoveryClient<Channel> {
        DiscoveryClient::new(self.channel.clone())
    }

    pub(crate) async fn topic(&self, name: &str, segments: u32) {
        let request = CreateTopicRequest { name: name.into(), segments, partitioner: 0 };
        self.admin().create_topic(request).await.expect("created");
    }

    /// A producer on segment 0.
    pub(crate) async fn producer(&self, topic: &str) -> Producer {
        self.open_producer(OpenPublish {
            topic: topic.into(),
            stream_number: 1,
            ..OpenPublish::default()
        })
        .await
        .expect("opened")
    }

    pub(crate) async fn open_producer(&self, open: OpenPublish) -> Result<Producer, Status> {
        let mut raw = self.raw_publish().await?;
        raw.send(publish_frame::Frame::Open(open)).await;
        match raw.reply().await? {
            Some(publish_reply::Reply::Opened(opened)) => {
                let last = opened.last_persisted_sequence;
                Ok(Producer { raw, opened, last })
            }
            other => panic!("not opened: {other:?}"),
        }
    }

    pub(crate) async fn raw_publish(&self) -> Result<RawPublish, Status> {
        let (frames, outbound) = mpsc::channel(64);
        let replies =
            self.publisher().publish_stream(ReceiverStream::new(outbound)).await?.into_inner();
        Ok(RawPublish { frames, replies })
    }

    /// A consumer on segment 0 with plenty of credit, from the earliest message on.
    pub(crate) async fn consumer(&self, topic: &str, subscription: &str) -> Consumer {
        let consumer = self.open_consumer(open_consume(topic, subscription)).await.expect("opened");
        consumer.credit(1 << 40, 1 << 40).await;
        consumer
    }

    pub(crate) async fn open_consumer(&self, open: OpenConsume) -> Result<Consumer, Status> {
        let mut consumer = self.raw_consume().await?;
        consumer.send(consume_frame::Frame::Open(open)).await;
        match consumer.reply().await? {
            Some(consume_reply::Reply::Opened(_)) => Ok(consumer),
            other => panic!("not opened: {other:?}"),
        }
    }

    pub(crate) async fn raw_consume(&self) -> Result<Consumer, Status> {
        let (frames, outbound) = mpsc::channel(64);
        let replies = self.subscriber().consume(ReceiverStream::new(outbound)).await?.into_inner();
        Ok(Consumer { frames, replies, handle: Bytes::new(), later: VecDeque::new() })
    }
}

pub(crate) fn open_consume(topic: &str, subscription: &str) -> OpenConsume {
    OpenConsume {
        topic: topic.into(),
        subscription: subscription.into(),
        consumer_name: "tester".into(),
        create_at: Some(SubscriptionStart::Earliest.into()),
        ..OpenConsume::default()
    }
}

/// A publish stream, frame by frame.
pub(crate) struct RawPublish {
    pub(crate) frames: mpsc::Sender<PublishFrame>,
    pub(crate) replies: Streaming<PublishReply>,
}

impl RawPublish {
    pub(crate) async fn send(&self, frame: publish_frame::Frame) {
        let _ = self.frames.send(PublishFrame { frame: Some(frame) }).await;
    }

    pub(crate) async fn reply(&mut self) -> Result<Option<publish_reply::Reply>, Status> {
        let reply = timeout(TIMEOUT, self.replies.message()).await.expect("a reply in time")?;
        Ok(reply.map(|reply| reply.reply.expect("a known kind")))
    }
}

/// An open producer, which numbers its batches.
pub(crate) struct Producer {
    pub(crate) raw: RawPublish,
    pub(crate) opened: PublishOpened,
    pub(crate) last: u64,
}

impl Producer {
    pub(crate) fn next_batch(&mut self, messages: u32, payload: impl Into<Bytes>) -> Batch {
        let prev = self.last;
        self.last += u64::from(messages);
        batch(prev, messages, payload)
    }

    pub(crate) async fn send(&mut self, messages: u32, payload: impl Into<Bytes>) {
        let batch = self.next_batch(messages, payload);
        self.raw.send(publish_frame::Frame::Batch(batch)).await;
    }

    pub(crate) async fn receipt(&mut self) -> Receipt {
        loop {
            match self.raw.reply().await.expect("no refusal") {
                Some(publish_reply::Reply::Receipt(receipt)) => return receipt,
                Some(publish_reply::Reply::Credit(_)) => {}
                other => panic!("not a receipt: {other:?}"),
            }
        }
    }

    pub(crate) async fn publish(&mut self, messages: u32, payload: impl Into<Bytes>) -> Receipt {
        self.send(messages, payload).await;
        self.receipt().await
    }
}

/// A batch of this many messages: `payload` is used as it is if it holds them, otherwise it is the first message's value.
pub(crate) fn batch(prev: u64, messages: u32, payload: impl Into<Bytes>) -> Batch {
    let payload = match payload.into() {
        made if payload::check(Codec::Unspecified, 0, messages, &made).is_ok() => made,
        value => {
            let first = Record { value: Some(value), ..Record::default() };
            let rest = vec![Record::default(); messages.saturating_sub(1) as usize];
            RecordBatch { records: [vec![first], rest].concat() }.encode_to_vec().into()
        }
    };
    Batch {
        prev_sequence: prev,
        lo_sequence: prev + 1,
        hi_sequence: prev + u64::from(messages),
        format: PayloadFormat::Native.into(),
        codec: 0,
        uncompressed_size: payload.len() as u32,
        index: Some(RecordIndex {
            key_hash: vec![key_hash(b"k"); messages as usize],
            has_key: vec![],
            ..Default::default()
        }),
        count: messages,
        payload,
        traceparent: String::new(),
        ..Default::default()
    }
}

/// A consume stream, frame by frame.
pub(crate) struct Consumer {
    pub(crate) frames: mpsc::Sender<ConsumeFrame>,
    pub(crate) replies: Streaming<ConsumeReply>,
    pub(crate) handle: Bytes,
    /// Deliveries that came while something else was waited for.
    pub(crate) later: VecDeque<Delivery>,
}

impl Consumer {
    pub(crate) async fn send(&self, frame: consume_frame::Frame) {
        let _ = self.frames.send(ConsumeFrame { frame: Some(frame) }).await;
    }

    pub(crate) async fn credit(&self, messages: u64, bytes: u64) {
        self.send(consume_frame::Frame::Credit(Credit { messages, bytes })).await;
    }

    pub(crate) async fn reply(&mut self) -> Result<Option<consume_reply::Reply>, Status> {
        let reply = timeout(TIMEOUT, self.replies.message()).await.expect("a reply in time")?;
        Ok(reply.map(|reply| reply.reply.expect("a known kind")))
    }

    /// The next delivery's offsets, one by one.
    pub(crate) async fn delivery(&mut self) -> Vec<u64> {
        match self.reply().await.expect("no refusal") {
            Some(consume_reply::Reply::Delivery(delivery)) => {
                self.handle = delivery.handle.clone();
                delivery.deliver.iter().flat_map(|range| range.first..=range.last).collect()
            }
            other => panic!("not a delivery: {other:?}"),
        }
    }

    /// The offsets of the next deliveries, at least this many.
    pub(crate) async fn deliveries(&mut self, messages: usize) -> Vec<u64> {
        let mut offsets = Vec::new();
        while offsets.len() < messages {
            offsets.extend(self.delivery().await);
        }
        offsets
    }

    /// Pings the stream's task, and fails if that has sent anything else before its answer.
    pub(crate) async fn round_trip(&mut self) {
        self.send(consume_frame::Frame::Ping(Ping { token: 1 })).await;
        self.pong().await;
    }

    /// As [`Self::round_trip`] for a reader, and returns its next offset. A reader that may deliver does so before it takes a frame.
    pub(crate) async fn position(&mut self) -> u64 {
        self.send(consume_frame::Frame::Ping(Ping { token: 1 })).await;
        let reply = self.reply().await.expect("no refusal");
        let Some(consume_reply::Reply::ReaderAt(at)) = reply else {
            panic!("not a position: {reply:?}")
        };
        self.pong().await;
        at.next_offset
    }

    async fn pong(&mut self) {
        assert_eq!(self.later, []);
        let reply = self.reply().await.expect("no refusal");
        assert_eq!(reply, Some(consume_reply::Reply::Pong(Ping { token: 1 })));
    }
}

/// The reason of a refusal, whose code and details must fit it.
pub(crate) fn reason(status: &Status) -> Reason {
    let info = status.get_details_error_info().unwrap_or_else(|| panic!("typed: {status:?}"));
    assert_eq!(info.domain, geminga_proto::reason::DOMAIN);
    let reason = Reason::parse(&info.reason).expect("a known reason");
    assert_eq!(status.code(), reason.code(), "{status:?}");
    assert_ne!(status.code(), Code::Ok);
    assert!(!status.message().is_empty(), "{reason:?} says nothing");
    if reason.retry() == Retry::Safe {
        let retry = status.get_details_retry_info().and_then(|info| info.retry_delay);
        assert!(retry.is_some_and(|delay| delay <= Duration::from_secs(5)), "{status:?}");
    }
    reason
}

/// A fact in the details of a refusal.
pub(crate) fn fact(status: &Status, name: &str) -> String {
    let info = status.get_details_error_info().unwrap_or_else(|| panic!("typed: {status:?}"));
    info.metadata.get(name).unwrap_or_else(|| panic!("no {name} in {status:?}")).clone()
}

/// The reason of a result that must be a refusal.
pub(crate) fn refused<T>(result: Result<T, Status>) -> Reason {
    match result {
        Ok(_) => panic!("not refused"),
        Err(status) => reason(&status),
    }
}

/// Two brokers, `broker-0` of the cluster and `broker-1`.
pub(crate) struct Pair {
    pub(crate) cluster: Cluster,
    pub(crate) other: Broker,
    pub(crate) other_segments: Tasks,
}

impl Pair {
    pub(crate) async fn start(change: impl Fn(&mut BrokerConfig)) -> Self {
        let cluster = Cluster::start_with(&change).await;
        let (other, other_segments) =
            cluster.another_broker("broker-1", |settings| change(&mut settings.broker)).await;
        let pair = Self { cluster, other, other_segments };
        pair.both_see_both().await;
        pair
    }

    /// Waits until each broker knows of the other.
    pub(crate) async fn both_see_both(&self) {
        let client = self.cluster.client().await;
        client.topic("public/default/both", 16).await;
        for broker in [self.cluster.broker(), &self.other] {
            let client = Client::of(broker).await;
            eventually("the other is seen", async || {
                let placed = client.placed("public/default/both").await;
                placed.contains(&"broker-0".to_owned()) && placed.contains(&"broker-1".to_owned())
            })
            .await;
        }
    }

    /// A segment of the topic that belongs to `broker-1`.
    pub(crate) async fn segment_of_other(&self, topic: &str) -> u32 {
        let placed = self.cluster.client().await.placed(topic).await;
        let found = placed.iter().position(|id| id == "broker-1").expect("it has a share");
        u32::try_from(found).expect("few segments")
    }
}

impl Client {
    /// By segment: the broker that should own it.
    pub(crate) async fn placed(&self, topic: &str) -> Vec<String> {
        let places = self.places(topic).await;
        places
            .into_iter()
            .map(|place| if place.placed.is_empty() { place.broker } else { place.placed })
            .collect()
    }

    pub(crate) async fn places(&self, topic: &str) -> Vec<SegmentPlace> {
        let request = LocateTopicRequest { name: topic.into() };
        let located = self.admin().locate_topic(request).await.expect("located");
        located.into_inner().segments
    }
}
