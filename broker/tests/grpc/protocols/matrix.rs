//! Creator × writer × reader: every reader gets the messages that were acknowledged to the writer, and no others.
//!
//! Each test is one scenario. Every protocol creates a topic, all protocols write to it, and all read it twice: with consumers
//! that were running before the first write, and with new ones after a crash. A reader has all messages when it has the marker
//! at the end of each partition. The module `diskless` runs the same scenarios on diskless topics.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::{FutureExt, future::join_all};
use geminga_managed_ledger::staging::PAYLOAD_BYTES_MIN;
use geminga_proto::{
    admin::v1::{
        CompactTopicRequest, DeleteSubscriptionRequest, DescribeTopicRequest,
        ListSubscriptionsRequest, ReplayDeadLettersRequest, SegmentState, UpdateTopicRequest,
        console_client::ConsoleClient,
    },
    v1::{
        DoneRequest, Message, Policies, ReceiveRequest, SendRequest, done_request::Reject,
        messages_client::MessagesClient,
    },
};

use super::{
    Adapter, Connection, Protocol, Refused, TOPIC,
    application::{POLL_MS, SCHEMA, Seen, Sent, Subscription, without_prefix},
    caught, final_answer, retried, set_policies, until,
};
use crate::{
    diskless::{Bucket, set_diskless},
    harness::{Cluster, Settings, TIMEOUT},
    kafka::adapter::Kafka,
    schemas::{NAMESPACE, avro},
};

/// The cells that are known to be wrong, as `SCENARIO CREATOR WRITER READER`, where `*` is any protocol. A test fails if none of
/// a line's cells does.
const KNOWN_FAILURES: &[&str] = &[];

/// Above this size Pulsar's messages travel in chunks.
const CHUNK_BYTES: usize = 2_000;
const MARKER: &str = "end of partition";

/// The policy `diskless` of all topics.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Diskless {
    Off,
    On,
    Flipping,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scenario {
    Plain,
    /// All writers use the same keys, on several partitions.
    Keys,
    /// The log is trimmed, so that only the compacted view has the messages.
    Compaction,
    Chunks,
    /// The schema is a version of `TOPIC-value`.
    Schema,
    /// The schema's subject is named after its record.
    RecordName,
    /// The topic has so many partitions when its consumers start, and four when it is written.
    GrowthFrom(u32),
    Transactions,
    /// Another subscription gets a dead letter again.
    Replay,
}

macro_rules! scenarios {
    ($($test:ident: $scenario:expr,)*) => {
        $(#[tokio::test]
        async fn $test() {
            Box::pin(run($scenario, Diskless::Off)).await;
        })*

        mod diskless {
            mod with_the_policy_on {
                scenarios!(@ Diskless::On, $($test: $scenario,)*);
            }
            mod while_the_policy_flips {
                scenarios!(@ Diskless::Flipping, $($test: $scenario,)*);
            }
        }
    };
    (@ $policy:expr, $($test:ident: $scenario:expr,)*) => {
        use crate::protocols::matrix::{Diskless, Scenario, run};

        $(#[tokio::test]
        #[ignore = "long: cargo diskless"]
        async fn $test() {
            Box::pin(run($scenario, $policy)).await;
        })*
    };
}

scenarios! {
    every_reader_gets_every_writers_messages: Scenario::Plain,
    a_key_stays_in_one_partition_or_is_refused: Scenario::Keys,
    every_reader_gets_the_latest_value_of_each_compacted_key: Scenario::Compaction,
    every_reader_gets_a_large_message_whole: Scenario::Chunks,
    every_reader_decodes_every_writers_schema: Scenario::Schema,
    every_reader_decodes_a_schema_of_another_subject: Scenario::RecordName,
    running_readers_follow_a_growth_from_one_partition: Scenario::GrowthFrom(1),
    running_readers_follow_a_growth_from_two_partitions: Scenario::GrowthFrom(2),
    every_reader_gets_only_committed_messages: Scenario::Transactions,
    a_replay_for_another_subscription_disturbs_no_reader: Scenario::Replay,
}

#[tokio::test]
async fn every_reader_gets_every_writers_staged_messages() {
    Box::pin(run(Scenario::Plain, Diskless::On)).await;
}

#[tokio::test]
async fn every_reader_gets_only_committed_messages_while_the_diskless_policy_flips() {
    Box::pin(run(Scenario::Transactions, Diskless::Flipping)).await;
}

/// The outcome of a message.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Read,
    ReadOrRefused,
    /// It is acknowledged, and then aborted or replaced.
    Hidden,
}

impl Scenario {
    /// Each text or key names its writer. A typed text must be short, so its padding goes into a key.
    fn messages(self, writer: Protocol, schema: Option<u32>, padding: usize) -> Vec<(Sent, Fate)> {
        let says = |what: &str| {
            let text = format!("{writer:?} {what}");
            // Kafka's writer compresses, so the padding must not repeat itself.
            let numbers = (1_u32..).map(|n| format!("{:08x}", n.wrapping_mul(0x9e37_79b9)));
            let padded = text.clone() + &String::from_iter(numbers.take(padding / 8));
            match schema {
                None => Sent::of(padded),
                Some(_) => Sent { schema, key: (padding > 0).then_some(padded), ..Sent::of(text) },
            }
        };
        let keyed = |key: String, sent| Sent { key: Some(key), ..sent };
        let own = |key: &str, sent| keyed(format!("{writer:?} {key}"), sent);
        let ends = |commits, sent| Sent { commits: Some(commits), ..sent };
        match self {
            Self::RecordName if !writer.prefixes_values() => Vec::new(),
            Self::Plain | Self::Schema | Self::RecordName | Self::Replay => {
                vec![(says("first"), Fate::Read), (says("second"), Fate::Read)]
            }
            // Its producer chooses the queue whatever the key, which `rules` tests.
            Self::Keys if writer == Protocol::Remoting => Vec::new(),
            Self::Keys => Vec::from_iter(
                ["a", "b", "c", "d"].map(|key| (keyed(key.into(), says(key)), Fate::ReadOrRefused)),
            ),
            Self::Compaction => vec![
                (own("price", says("old")), Fate::Hidden),
                (own("price", says("new")), Fate::Read),
                (says("without a key"), Fate::ReadOrRefused),
                (own("empty", Sent::of("")), Fate::ReadOrRefused),
            ],
            Self::Chunks => {
                let large = format!("{writer:?} large ").repeat(CHUNK_BYTES / 4);
                vec![(Sent::of(large), Fate::Read), (says("small"), Fate::Read)]
            }
            Self::GrowthFrom(_) => {
                Vec::from_iter(["a", "b", "c", "d"].map(|what| (says(what), Fate::Read)))
            }
            Self::Transactions => vec![
                (ends(false, says("aborted")), Fate::Hidden),
                (ends(true, says("committed")), Fate::Read),
            ],
        }
    }

    fn partitions(self) -> u32 {
        match self {
            Self::Keys => 3,
            Self::GrowthFrom(partitions) => partitions,
            _ => 1,
        }
    }
}

fn small_ledgers(settings: &mut Settings) {
    Protocol::configure_all(settings);
    settings.broker.pulsar.message_bytes = CHUNK_BYTES as u64;
    settings.managed.roll_bytes = 100;
    settings.managed.tick = Duration::from_millis(200);
}

/// Takes one step of all rows.
async fn step_all(rows: &mut [Row], cluster: &Cluster, policy: Diskless, has_crashed: bool) {
    let client = cluster.client().await;
    let flip = async {
        for is_on in [false, true].into_iter().cycle() {
            tokio::time::sleep(Duration::from_millis(50)).await;
            set_diskless(&client, NAMESPACE, is_on).await;
        }
    };
    tokio::select! {
        _ = join_all(rows.iter_mut().map(|row| row.step(cluster, has_crashed))) => {}
        () = flip, if policy == Diskless::Flipping => {}
    }
}

/// The writers with acknowledged messages, by whether a staging object has one of theirs.
async fn staged_writers(rows: &[Row], bucket: &Bucket) -> BTreeMap<Protocol, bool> {
    let writers = BTreeSet::from_iter(rows.iter().flat_map(|row| &row.expected).map(|sent| sent.0));
    let mut staged = BTreeMap::new();
    for writer in writers {
        staged.insert(writer, bucket.has_staged(&format!("{writer:?} ")).await);
    }
    staged
}

async fn run(scenario: Scenario, policy: Diskless) {
    let bucket = Bucket::new();
    let configure = |settings: &mut Settings| {
        small_ledgers(settings);
        if policy != Diskless::Off {
            bucket.configure(settings);
        }
    };
    let mut cluster = Cluster::start_as(configure).await;
    let mut padding = 0;
    if policy != Diskless::Off {
        set_diskless(&cluster.client().await, NAMESPACE, true).await;
        padding = PAYLOAD_BYTES_MIN;
    }
    let rows = Protocol::ALL.iter().map(|creator| Row::new(scenario, *creator, padding));
    let mut rows = Vec::from_iter(rows);
    step_all(&mut rows, &cluster, policy, false).await;
    let staged = staged_writers(&rows, &bucket).await;
    cluster.kill().await;
    cluster.start_broker(configure).await;
    step_all(&mut rows, &cluster, policy, true).await;

    let failures: BTreeMap<_, _> = rows.into_iter().flat_map(|row| row.failures).collect();
    let names = |line: &str, cell: &str| {
        line.split(' ').zip(cell.split(' ')).all(|(wanted, is)| wanted == "*" || wanted == is)
    };
    let is_known = |cell: &str| KNOWN_FAILURES.iter().any(|line| names(line, cell));
    let wrong = failures.iter().filter(|(cell, _)| !is_known(cell));
    let mut report = Vec::from_iter(wrong.map(|(cell, why)| format!("{cell}: {why}")));
    for line in KNOWN_FAILURES.iter().filter(|line| names(line, &format!("{scenario:?}"))) {
        if !failures.keys().any(|cell| names(line, cell)) {
            report.push(format!("{line}: passes; remove it from KNOWN_FAILURES"));
        }
    }
    assert!(report.is_empty(), "scenario, creator, writer, reader:\n{}", report.join("\n"));
    match policy {
        Diskless::Off => {}
        Diskless::On => assert!(staged.values().all(|is_staged| *is_staged), "{staged:?}"),
        Diskless::Flipping => assert!(staged.values().any(|is_staged| *is_staged), "{staged:?}"),
    }
}

/// The cells of one creator's topic.
struct Row {
    scenario: Scenario,
    creator: Protocol,
    topic: &'static str,
    schema: Option<u32>,
    /// The bytes that are added to each message.
    padding: usize,
    /// The messages that every reader must get.
    expected: Vec<(Protocol, Sent)>,
    /// The number of markers; 0 until the topic is written.
    markers: usize,
    /// The first failure of each cell.
    failures: BTreeMap<String, String>,
}

impl Row {
    fn new(scenario: Scenario, creator: Protocol, padding: usize) -> Self {
        let topic = format!("{TOPIC}{}", creator as usize).leak();
        let (expected, failures) = (Vec::new(), BTreeMap::new());
        Self { scenario, creator, topic, schema: None, padding, expected, markers: 0, failures }
    }

    fn fail(&mut self, writer: Option<Protocol>, reader: Option<Protocol>, why: String) {
        let [writer, reader] =
            [writer, reader].map(|one| one.map_or("-".into(), |one| format!("{one:?}")));
        let cell = format!("{:?} {:?} {writer} {reader}", self.scenario, self.creator);
        self.failures.entry(cell).or_insert(why);
    }

    async fn step(&mut self, cluster: &Cluster, has_crashed: bool) {
        let step = match has_crashed {
            false => self.before_crash(cluster).boxed_local(),
            true => self.after_crash(cluster).boxed_local(),
        };
        if let Err(why) = caught(6 * TIMEOUT, step).await {
            self.markers = 0;
            self.fail(None, None, why);
        }
    }

    async fn before_crash(&mut self, cluster: &Cluster) {
        let mut creator = self.creator.connect(cluster).await;
        match creator.create(cluster, self.topic, self.scenario.partitions()).await {
            Err(Refused::Unsupported) => return,
            created => created.expect("the topic is created"),
        }
        // A running consumer would keep the log of a compacted topic.
        let running = match self.scenario {
            Scenario::Compaction => Vec::new(),
            _ => self.subscribe_all(cluster, "running", false).await,
        };
        self.prepare(cluster).await;
        // The first key may decide about the partitioner, so each protocol is the first writer of one topic.
        let writers = Protocol::ALL.iter().cycle().skip(self.creator as usize);
        for writer in writers.take(Protocol::ALL.len()) {
            self.write(cluster, *writer).await;
        }
        match self.scenario {
            Scenario::Compaction => compact(cluster, self.topic).await,
            Scenario::Replay => replay_one(cluster, self.topic).await,
            _ => {}
        }
        self.markers = segments(cluster, self.topic).await.len();
        if self.scenario != Scenario::Compaction {
            self.write_markers(cluster).await;
        }
        self.read_all(running).await;
    }

    async fn after_crash(&mut self, cluster: &Cluster) {
        if self.markers == 0 {
            return;
        }
        if self.scenario == Scenario::Compaction {
            self.write_markers(cluster).await;
            trim(cluster, self.topic).await;
        }
        let new = self.subscribe_all(cluster, "new", self.schema.is_some()).await;
        self.read_all(new).await;
    }

    async fn prepare(&mut self, cluster: &Cluster) {
        let kafka = async || Kafka::connect(cluster.broker(), None).await.expect("connected");
        let subject = match self.scenario {
            Scenario::Schema => format!("{}-value", &self.topic[NAMESPACE.len() + 1..]),
            Scenario::RecordName => "Note".to_owned(),
            Scenario::Compaction => {
                let compacts =
                    kafka().await.alter(self.topic, "cleanup.policy", Some("compact")).await;
                return compacts.expect("the topic is compacted");
            }
            Scenario::GrowthFrom(before) => {
                let mut grown = kafka().await.grow(self.topic, 4).await;
                if grown.is_err() {
                    // Hash ranges grow by splits, which only the native API can request.
                    let (name, unordered) = (self.topic.into(), before > 1);
                    let split =
                        UpdateTopicRequest { name, segments: 4, unordered, ..Default::default() };
                    let updated = cluster.client().await.admin().update_topic(split).await;
                    grown = updated.map(drop).map_err(Refused::from);
                }
                // A consumer of a topic without partitions may be unable to follow, which is a reason to refuse.
                return assert!(grown.is_ok() || before == 1, "{grown:?}");
            }
            _ => return,
        };
        let client = cluster.client().await;
        let register = async || {
            client.register(NAMESPACE, &subject, avro(SCHEMA)).await.map_err(Refused::from)
        };
        self.schema = Some(retried(register).await.0);
    }

    async fn write(&mut self, cluster: &Cluster, writer: Protocol) {
        for (sent, fate) in self.scenario.messages(writer, self.schema, self.padding) {
            let written = caught(2 * TIMEOUT, writer.write(cluster, self.topic, &sent)).await;
            match written {
                Ok(Ok(())) if fate == Fate::Hidden => {}
                Ok(Ok(())) => self.expected.push((writer, sent)),
                Ok(Err(Refused::Other(_))) if fate == Fate::ReadOrRefused => {}
                other => self.fail(Some(writer), None, format!("{:.40}: {other:?}", sent.text)),
            }
        }
    }

    async fn write_markers(&self, cluster: &Cluster) {
        let messages = MessagesClient::new(cluster.client().await.channel);
        let value = Sent { schema: self.schema, ..Sent::of(MARKER) }.value();
        for segment in 0..self.markers as u32 {
            let key = (self.scenario == Scenario::Compaction).then(|| MARKER.into());
            let request = SendRequest {
                topic: self.topic.into(),
                segment: Some(segment),
                messages: vec![Message {
                    key,
                    value: Some(value.clone().into()),
                    ..Default::default()
                }],
                ..SendRequest::default()
            };
            retried(async || {
                let sent = messages.clone().send(request.clone()).await?;
                super::grpc::stored(&sent.into_inner().receipts[0])
            })
            .await;
        }
    }

    async fn subscribe_all(
        &mut self,
        cluster: &Cluster,
        name: &str,
        is_typed: bool,
    ) -> Vec<Reader> {
        let mut readers = Vec::new();
        for &protocol in Protocol::ALL {
            let name = format!("{name}-{}", protocol as usize);
            let subscription = Subscription { topic: self.topic, name, is_typed };
            let subscribed = caught(2 * TIMEOUT, protocol.subscribe(cluster, &subscription)).await;
            match subscribed {
                Ok(connection) => readers.push(Reader { protocol, connection, subscription }),
                Err(why) => {
                    self.fail(None, Some(protocol), format!("{}: {why}", subscription.name))
                }
            }
        }
        readers
    }

    async fn read_all(&mut self, mut readers: Vec<Reader>) {
        let markers = self.markers;
        let read = join_all(readers.iter_mut().map(|reader| reader.read_to_end(markers))).await;
        for (reader, (seen, ended)) in readers.iter().zip(read) {
            if let Err(why) = ended {
                let why =
                    format!("{} after {} messages: {why}", reader.subscription.name, seen.len());
                self.fail(None, Some(reader.protocol), why);
            } else {
                self.compare(reader, &seen);
            }
            self.check_keys(&seen);
        }
    }

    fn compare(&mut self, reader: &Reader, seen: &[Seen]) {
        let Subscription { name, is_typed, .. } = &reader.subscription;
        for writer in Protocol::ALL.iter().copied().map(Some).chain([None]) {
            // An untyped reader gets the writer's bytes, to which the broker may add a prefix.
            let may_add = !is_typed && writer.is_some_and(|writer| !writer.prefixes_values());
            let mut got =
                Vec::from_iter(seen.iter().filter(|one| writer_of(one) == writer).map(|one| {
                    let value =
                        without_prefix(&one.value).filter(|_| may_add).unwrap_or(&one.value);
                    (one.key.clone(), value.to_owned())
                }));
            let own = self.expected.iter().filter(|(by, _)| Some(*by) == writer);
            let mut expected = Vec::from_iter(own.map(|(_, sent)| match (*is_typed, may_add) {
                (true, _) => (sent.key.clone(), sent.text.clone()),
                (false, true) => (sent.key.clone(), sent.encoded()),
                (false, false) => (sent.key.clone(), sent.value()),
            }));
            if self.markers > 1 {
                got.sort();
                expected.sort();
            }
            if got != expected {
                let why = format!("{name} got {}, not {}", shown(&got), shown(&expected));
                self.fail(writer, Some(reader.protocol), why);
            }
        }
    }

    /// Blames the writers that differ from a key's first one.
    fn check_keys(&mut self, seen: &[Seen]) {
        let mut first = BTreeMap::new();
        let mut split = BTreeSet::new();
        for (writer, sent) in self.expected.iter().filter(|(_, sent)| sent.key.is_some()) {
            let found = seen.iter().find(|one| one.key == sent.key && one.value == sent.text);
            if let Some(partition) = found.and_then(|one| one.partition)
                && *first.entry(&sent.key).or_insert(partition) != partition
            {
                split.insert(*writer);
            }
        }
        for writer in split {
            self.fail(Some(writer), None, "a key is in a second partition".into());
        }
    }
}

fn writer_of(seen: &Seen) -> Option<Protocol> {
    let all = format!("{} {:?}", seen.value, seen.key);
    Protocol::ALL.iter().copied().find(|writer| all.contains(&format!("{writer:?} ")))
}

fn shown(messages: &[(Option<String>, String)]) -> String {
    let one = |(key, value): &(Option<String>, String)| {
        let key = key.as_ref().map(|key| format!("{key}=")).unwrap_or_default();
        match value.len() {
            0..100 => format!("{key}{value}"),
            bytes => format!("{key}{bytes} bytes"),
        }
    };
    format!("{:?}", Vec::from_iter(messages.iter().map(one)))
}

struct Reader {
    protocol: Protocol,
    connection: Connection,
    subscription: Subscription,
}

impl Reader {
    /// The messages without the markers, and why the reading has ended before the last marker.
    async fn read_to_end(&mut self, mut markers: usize) -> (Vec<Seen>, Result<(), String>) {
        let mut all = Vec::new();
        let read = until("the last marker", async || {
            let receive = async || self.connection.receive(&self.subscription).await;
            let seen = match final_answer(receive).await {
                Ok(seen) => seen,
                Err(why) => return Some(Err(format!("{why:?}"))),
            };
            for one in seen {
                match one.value.contains(MARKER) {
                    true => markers = markers.saturating_sub(1),
                    false => all.push(one),
                }
            }
            (markers == 0).then_some(Ok(()))
        });
        let ended = caught(TIMEOUT, read).await.and_then(|ended| ended);
        (all, ended)
    }
}

async fn segments(cluster: &Cluster, topic: &str) -> Vec<SegmentState> {
    let request = DescribeTopicRequest { name: topic.into() };
    let described = cluster.client().await.admin().describe_topic(request).await;
    described.expect("described").into_inner().segments
}

pub(super) async fn compact(cluster: &Cluster, topic: &str) {
    let request = CompactTopicRequest { topic: topic.into() };
    let begun = cluster.client().await.admin().compact_topic(request).await;
    let mut steps = begun.expect("begun").into_inner();
    while steps.message().await.expect("compacted").is_some() {}
}

/// Deletes the compacted part of the log, and the subscription of a queue that would keep it.
async fn trim(cluster: &Cluster, topic: &str) {
    let mut admin = cluster.client().await.admin();
    let request = ListSubscriptionsRequest { topic: topic.into(), ..Default::default() };
    for one in admin.list_subscriptions(request).await.expect("listed").into_inner().subscriptions {
        let request = DeleteSubscriptionRequest { topic: topic.into(), name: one.name };
        admin.delete_subscription(request).await.expect("deleted");
    }
    set_policies(cluster, topic, Policies { retention_ms: Some(1), ..Policies::default() }, &[])
        .await;
    until("the log is trimmed", async || {
        let request = DescribeTopicRequest { name: topic.into() };
        let state = admin.describe_topic(request).await.ok()?.into_inner().segments.remove(0);
        (state.compacted_to > 0 && state.first_offset >= state.compacted_to).then_some(())
    })
    .await;
}

/// A further subscription rejects a message, which is then replayed to it alone.
async fn replay_one(cluster: &Cluster, topic: &'static str) {
    let (subscription, channel) = ("replays".to_owned(), cluster.client().await.channel);
    let created = Subscription { topic, name: subscription.clone(), is_typed: false };
    created.create_shared(cluster).await.expect("created");
    let mut messages = MessagesClient::new(channel.clone());
    let receive = ReceiveRequest {
        topic: topic.into(),
        subscription: subscription.clone(),
        messages_max: 1,
        wait_ms: POLL_MS.into(),
        ..ReceiveRequest::default()
    };
    let received = until("a message", async || {
        messages.receive(receive.clone()).await.ok()?.into_inner().messages.pop()
    });
    let reject = vec![Reject { id: received.await.id, reason: "to replay it".into() }];
    let (topic, name) = (topic.to_owned(), subscription.clone());
    let done =
        DoneRequest { topic: topic.clone(), subscription: name, reject, ..Default::default() };
    messages.done(done).await.expect("rejected");
    let replay = ReplayDeadLettersRequest { topic, subscription, ..Default::default() };
    let mut console = ConsoleClient::new(channel);
    until("it is replayed", async || {
        let answer = console.replay_dead_letters(replay.clone()).await.ok()?;
        (answer.into_inner().replayed == 1).then_some(())
    })
    .await;
}
