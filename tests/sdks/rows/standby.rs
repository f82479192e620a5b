//! Following a switch or a forced promotion between two standalones.

use std::{cell::Cell, ops::Range};

use serde_json::{Value, json};
use tokio::process::Command;

use super::{
    host::Host,
    pool::{Pool, Queue, TOPIC},
};
use crate::{
    harness::{Standalone, eventually, geminga},
    language::Language,
    sdk::{Sdk, encode},
};

const NAMESPACE: &str = "public/default";

/// A cluster, and the network through which the other one reaches it.
struct Side {
    server: Standalone,
    link: Host,
}

impl Side {
    async fn start() -> Self {
        let server = Standalone::start(&[]).await;
        Self { link: Host::before(&server.address).await, server }
    }

    fn url(&self) -> String {
        format!("http://{}", self.server.address)
    }

    async fn run(&self, words: &[&str]) {
        let mut command = Command::from(geminga());
        let ran = command.args(words).env("GEMINGA_SERVER", self.url()).output().await;
        let ran = ran.expect("it runs");
        assert!(ran.status.success(), "{words:?}: {ran:?}");
    }

    async fn switch(&self) {
        self.run(&["mirror", "switch", "dr", "--wait", "1m", "-y"]).await;
    }

    async fn has_copied(&self, end: u64) {
        let sdk = Sdk::at(Language::Rust, &self.server.address).await;
        eventually("the standby has the messages", async || {
            let peek = json!({"topic": TOPIC, "from": "earliest", "messages_max": 1});
            (sdk.ask("peek", peek).answer().await.ok()?["stable_offset"] == end).then_some(())
        })
        .await;
    }
}

/// The first one is writable.
async fn pair() -> (Side, Side) {
    let (east, west) = tokio::join!(Side::start(), Side::start());
    for (own, other) in [(&west, &east), (&east, &west)] {
        let source = format!("http://{}", other.link.address);
        own.run(&["mirror", "create", "dr", "--source", &source, "--namespace", NAMESPACE]).await;
    }
    (east, west)
}

/// A producer with a consumer, a worker and a reader. The last two have clients of their own, so no other stream moves them.
struct Application {
    queue: Queue,
    consumer: u64,
    pool: Pool,
    reading: Sdk,
    reader: u64,
}

impl Application {
    async fn start(language: Language, servers: String, standby: &Side) -> Self {
        let queue = Queue::at(language, servers.clone(), 1, json!({"type": "key_shared"})).await;
        let consumer = json!({"topic": TOPIC, "subscription": "c", "start": "earliest"});
        let consumer = queue.sdk.open("consumer", consumer).await;
        let pool = queue.pool(json!({"handlers": 1})).await;
        standby.has_copied(0).await;
        let reading = Sdk::connect(language, json!({"servers": servers})).await;
        let reader = reading.open("reader", json!({"topic": TOPIC, "from": "earliest"})).await;
        Self { queue, consumer, pool, reading, reader }
    }

    /// Each gets exactly these numbers next. Only those below `repeats` may come again, and not to the reader.
    async fn gets(&self, numbers: Range<u64>, repeats: u64) {
        let sdk = &self.queue.sdk;
        for expected in numbers {
            assert_eq!(self.reading.receive(self.reader).await.text(), expected.to_string());
            loop {
                let message = sdk.receive(self.consumer).await;
                if let Err(failure) = sdk.accept(&message).answer().await {
                    let is_lost = ["not_held", "indeterminate"].contains(&failure.kind.as_str());
                    assert!(repeats > 0 && is_lost, "{failure:?}");
                }
                let number: u64 = message.text().parse().expect("a number");
                if number >= repeats {
                    assert_eq!(number, expected, "the consumer");
                    break;
                }
            }
            loop {
                let job = self.pool.job().await;
                self.pool.finish(&job).await;
                if job.number >= repeats {
                    assert_eq!(job.number, expected, "the worker");
                    break;
                }
            }
        }
    }

    async fn commit(&self, number: u64) {
        let txn = self.queue.sdk.open("transaction", json!({"transactional_id": "job"})).await;
        self.queue.send(number, json!({"txn": txn, "key": encode("0")})).ok().await;
        self.queue.sdk.commit(txn).ok().await;
    }

    /// Sends, receives and acknowledges throughout a switch, and then commits a transaction. Returns the next number.
    async fn work_through(&self, mut next: u64, switch: impl Future<Output = ()>) -> u64 {
        let is_done = Cell::new(false);
        let switching = async {
            switch.await;
            is_done.set(true);
        };
        let working = async {
            while !is_done.get() {
                self.queue.publish(next..next + 5, 1).await;
                // An ack that the standby refused brings its message again. The reader shows that none is stored twice.
                for number in next..next + 5 {
                    self.gets(number..number + 1, number).await;
                }
                next += 5;
            }
        };
        tokio::join!(switching, working);
        self.commit(next).await;
        self.gets(next..next + 1, next).await;
        next + 1
    }
}

pub(super) async fn switches_behind_a_load_balancer_lose_nothing_and_store_nothing_twice(
    language: Language,
) {
    let (east, west) = pair().await;
    let balancer = Host::before(&east.server.address).await;
    let app = Application::start(language, format!("http://{}", balancer.address), &west).await;
    let mut next = app.work_through(0, async {}).await;
    for to in [&west, &east] {
        let switch = async {
            to.switch().await;
            balancer.lead_to(&to.server.address);
        };
        next = app.work_through(next, switch).await;
    }
}

pub(super) async fn a_switch_is_followed_through_a_list_of_both_clusters(language: Language) {
    let (east, west) = pair().await;
    let app = Application::start(language, format!("{},{}", west.url(), east.url()), &west).await;
    let next = app.work_through(0, async {}).await;
    app.work_through(next, west.switch()).await;
}

pub(super) async fn a_forced_promotion_is_followed_by_clients_that_were_ahead_of_the_copy(
    language: Language,
) {
    let (east, west) = pair().await;
    let balancer = Host::before(&east.server.address).await;
    let app = Application::start(language, format!("http://{}", balancer.address), &west).await;
    app.queue.publish(0..5, 1).await;
    west.has_copied(5).await;
    east.link.set_frozen(true);
    app.queue.publish(5..9, 1).await;
    app.commit(9).await;
    app.gets(0..10, 0).await;
    app.queue.has_backlog(0).await;
    west.run(&["mirror", "promote", "dr", "--force", "-y"]).await;
    balancer.lead_to(&west.server.address);
    // The old source stays up, so only its refusals can move the clients.
    east.link.set_frozen(false);
    eventually("the old source stands by", async || {
        let mut status = Command::from(geminga());
        status.args(["mirror", "status", "dr", "-o", "json"]).env("GEMINGA_SERVER", east.url());
        let ran = status.output().await.ok()?;
        String::from_utf8_lossy(&ran.stdout).contains("needs-fail-back").then_some(())
    })
    .await;
    // Unlike a send, a transaction cannot succeed at an owner that has not heard of it yet.
    app.commit(10).await;
    app.gets(10..11, 5).await;
    let receipts = app.queue.publish(11..15, 1).await;
    assert!(receipts.iter().all(|one| one["offset"].as_u64() > Some(1 << 36)), "{receipts:?}");
    app.gets(11..15, 0).await;
}

pub(super) async fn a_schema_that_a_forced_promotion_lost_is_registered_again_under_its_id(
    language: Language,
) {
    let (east, west) = pair().await;
    let balancer = Host::before(&east.server.address).await;
    let servers = format!("http://{}", balancer.address);
    let queue = Queue::at(language, servers, 1, json!({"type": "key_shared"})).await;
    queue.publish(0..1, 1).await;
    west.has_copied(1).await;
    east.link.set_frozen(true);
    // One client publishes by a stream, and the other by a call.
    let calling = Sdk::at(language, &balancer.address).await;
    let half = calling.open("half_producer", json!({"topic": TOPIC})).await;
    let mut lost = Vec::new();
    for (sdk, op, text) in [(&*queue.sdk, "send", r#""int""#), (&calling, "prepare", r#""long""#)] {
        let registry = sdk.open("schemas", json!({"namespace": NAMESPACE})).await;
        let schema = json!({"registry": registry, "subject": op, "type": "avro", "text": text, "value": encode("2")});
        lost.push((sdk, op, sdk.ask("frame", schema).ok().await));
    }
    west.run(&["mirror", "promote", "dr", "--force", "-y"]).await;
    let reading = Sdk::at(Language::Rust, &west.server.address).await;
    let registry = reading.open("schemas", json!({"namespace": NAMESPACE})).await;
    let latest = |subject: &str| {
        reading.ask("latest_schema", json!({"registry": registry, "subject": subject}))
    };
    // Before the move, since a producer registers its schemas whenever it opens a stream.
    for subject in ["send", "prepare"] {
        assert_eq!(latest(subject).reason().await, "SUBJECT_NOT_FOUND");
    }
    balancer.lead_to(&west.server.address);
    drop(east);

    for (sdk, op, framed) in lost {
        let message = match op {
            "send" => json!({"producer": queue.producer, "value": framed["value"]}),
            _ => json!({"half": half, "value": framed["value"]}),
        };
        sdk.ask(op, message).ok().await;
        assert_eq!(latest(op).ok().await["schema_id"], framed["schema_id"], "{op}");
    }
}

pub(super) async fn a_message_whose_lost_schema_is_refused_is_not_published(language: Language) {
    let (east, west) = pair().await;
    let balancer = Host::before(&east.server.address).await;
    let servers = format!("http://{}", balancer.address);
    let queue = Queue::at(language, servers, 1, json!({"type": "key_shared"})).await;
    queue.publish(0..1, 1).await;
    west.has_copied(1).await;
    east.link.set_frozen(true);
    let sdk = Sdk::at(language, &balancer.address).await;
    let registry = sdk.open("schemas", json!({"namespace": NAMESPACE})).await;
    let frame = |subject: &str, text: &str| {
        let schema = json!({"registry": registry, "subject": subject, "type": "avro", "text": text, "value": encode("2")});
        sdk.ask("frame", schema)
    };
    let lost = frame("locked", r#""int""#).ok().await;
    // One subject will refuse this schema, but the other one brings it to the cluster.
    frame("free", r#""long""#).ok().await;
    let kept = frame("locked", r#""long""#).ok().await;
    west.run(&["mirror", "promote", "dr", "--force", "-y"]).await;
    west.run(&["schema", "config", "locked", "--mode", "readonly"]).await;
    balancer.lead_to(&west.server.address);
    drop(east);

    // The first message is queued before the client knows of the loss.
    let producer = sdk.open("producer", json!({"topic": TOPIC})).await;
    let send =
        |framed: &Value| sdk.ask("send", json!({"producer": producer, "value": framed["value"]}));
    let [first, second, third, fourth] = [&lost, &kept, &lost, &kept].map(send);
    assert_eq!(first.reason().await, "SCHEMA_NOT_FOUND");
    let offset = second.ok().await["offset"].as_u64().expect("an offset");
    assert_eq!(third.reason().await, "SCHEMA_NOT_FOUND");
    assert_eq!(fourth.ok().await["offset"], offset + 1);
    assert_eq!(send(&lost).reason().await, "SCHEMA_NOT_FOUND");
    let half = sdk.open("half_producer", json!({"topic": TOPIC})).await;
    let prepare =
        |framed: &Value| sdk.ask("prepare", json!({"half": half, "value": framed["value"]}));
    prepare(&kept).ok().await;
    assert_eq!(prepare(&lost).reason().await, "SCHEMA_NOT_FOUND");

    west.run(&["schema", "config", "locked", "--mode", "readwrite"]).await;
    prepare(&lost).ok().await;
    send(&lost).ok().await;
    assert_eq!(frame("locked", r#""int""#).ok().await["schema_id"], lost["schema_id"]);
}
