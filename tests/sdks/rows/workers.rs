//! Work queues: workers that crash, and workers that share a backlog. Against a standalone.

use std::{collections::BTreeSet, time::Duration};

use futures::future::join_all;
use serde_json::{Value, json};

use crate::{
    harness::{Standalone, TIMEOUT, within},
    language::Language,
    sdk::{Sdk, with},
};

const TOPIC: &str = "public/default/t";
/// A worker is started at most this often for one poison message.
const STARTS_MAX: usize = 20;

/// A topic that has the numbers from 0 on, with 20 keys.
struct Backlog {
    admin: Sdk,
    server: Standalone,
}

fn of(subscription: &str, fields: Value) -> Value {
    with(json!({"topic": TOPIC, "subscription": subscription}), fields)
}

impl Backlog {
    /// Each subscription is named after its type.
    async fn start(segments: u32, types: &[&str], count: u64) -> Self {
        let server = Standalone::start(&[]).await;
        let admin = Sdk::at(Language::Rust, &server.address).await;
        admin.ask("create_topic", json!({"topic": TOPIC, "segments": segments})).ok().await;
        for kind in types {
            let settings = json!({"type": kind, "attempts_max": 3, "start": "earliest"});
            admin.ask("create_subscription", of(kind, settings)).ok().await;
        }
        let producer = admin.open("producer", json!({"topic": TOPIC})).await;
        let send = |n: u64| admin.send_keyed(producer, (n % 20).to_string(), n.to_string()).ok();
        join_all((0..count).map(send)).await;
        Self { admin, server }
    }

    async fn is_worked_off(&self, subscription: &str) {
        // The pauses of a poison message grow with the time that a loaded machine takes to kill its worker.
        within(5 * TIMEOUT, Duration::from_millis(100), async || {
            let backlog = self.admin.ask("backlog", of(subscription, json!({}))).ok().await;
            (backlog["messages"] == 0).then_some(()).ok_or_else(|| "nothing is left".to_owned())
        })
        .await;
    }

    /// Starts a worker again and again, which is killed whenever it receives `poison`. Returns the messages that it has handled.
    async fn crash_on(&self, poison: &str, language: Language, kind: &str) -> BTreeSet<String> {
        let mut handled = BTreeSet::new();
        for _ in 0..STARTS_MAX {
            let worker = Sdk::at(language, &self.server.address).await;
            // Under the same name the server does not wait for the killed one to come back.
            let consumer = worker.open("consumer", of(kind, json!({"name": "worker"}))).await;
            let work = async {
                loop {
                    let message = worker.receive(consumer).await;
                    if message.text() == poison {
                        return;
                    }
                    handled.insert(message.text());
                    worker.accept(&message).ok().await;
                }
            };
            tokio::select! {
                () = work => {}
                () = self.is_worked_off(kind) => return handled,
            }
        }
        panic!("{kind}: the message has ended {STARTS_MAX} workers");
    }

    async fn dead_letters(&self, subscription: &str) -> Value {
        let topic = format!("{TOPIC}~{subscription}~dlq");
        let count = json!({"topic": topic, "subscription": "count", "start": "earliest"});
        self.admin.ask("create_subscription", count.clone()).ok().await;
        self.admin.ask("backlog", count).ok().await["messages"].take()
    }
}

async fn one_poison_message(language: Language, segments: u32) {
    let (types, count) = (["exclusive", "failover", "shared", "key_shared"], 100);
    let it = Backlog::start(segments, &types, count).await;
    join_all(types.map(async |kind| {
        let handled = it.crash_on("5", language, kind).await;
        let letters = it.dead_letters(kind).await;
        assert_eq!((handled.len() as u64, letters), (count - 1, json!(1)), "{kind}");
    }))
    .await;
}

pub(super) async fn a_message_that_kills_its_worker_is_the_only_dead_letter(language: Language) {
    one_poison_message(language, 1).await;
}

pub(super) async fn a_message_that_kills_its_worker_harms_no_other_segment(language: Language) {
    one_poison_message(language, 4).await;
}

/// The worker takes one message of each of two subscriptions, and is killed by the first while the second is in work.
pub(super) async fn a_message_that_kills_its_worker_harms_no_other_subscription(
    language: Language,
) {
    let it = Backlog::start(1, &["shared", "key_shared"], 1).await;
    for _ in 0..STARTS_MAX {
        // Two drivers that end together are one process to the broker.
        let connect = || Sdk::at(language, &it.server.address);
        let (first, second) = tokio::join!(connect(), connect());
        let receive = async |worker: &Sdk, kind: &str| {
            let consumer = worker.open("consumer", of(kind, json!({"name": "worker"}))).await;
            worker.receive(consumer).await
        };
        let long_job = async {
            assert_eq!(receive(&second, "key_shared").await.number("attempt"), 1);
            std::future::pending().await
        };
        let crash = async {
            receive(&first, "shared").await;
            tokio::time::sleep(Duration::from_millis(50)).await; // the work before the crash
        };
        tokio::select! {
            () = long_job => {}
            () = crash => {}
            () = it.is_worked_off("shared") => {
                let left = it.admin.ask("backlog", of("key_shared", json!({}))).ok().await;
                assert_eq!(left["messages"], 1, "the good message is no dead letter");
                return assert_eq!(it.dead_letters("shared").await, 1);
            }
        }
    }
    panic!("the message has ended {STARTS_MAX} workers");
}

/// SDKs of 0.1.0 and 0.2.0 always have such a window.
pub(super) async fn a_worker_with_a_large_window_returns_its_prefetch_for_an_idle_one(
    language: Language,
) {
    let count = 100;
    let it = Backlog::start(1, &["shared"], count).await;
    let workers = Sdk::at(language, &it.server.address).await;
    let first = workers.open("consumer", of("shared", json!({"window_messages": 20_000}))).await;
    let in_work = workers.receive(first).await;
    tokio::time::sleep(Duration::from_secs(4)).await; // the job, during which the window doubles
    let second = workers.open("consumer", of("shared", json!({}))).await;
    // The first worker fetches again after each return, and keeps up to 32 messages.
    for _ in 0..count / 4 {
        let message = workers.receive(second).await;
        assert_eq!(message.number("attempt"), 1);
        workers.accept(&message).ok().await;
    }
    workers.accept(&in_work).ok().await;
}

pub(super) async fn a_second_worker_gets_work_behind_a_backlog(language: Language) {
    let types = ["shared", "key_shared"];
    let it = Backlog::start(1, &types, 5_000).await;
    for kind in types {
        let workers = Sdk::at(language, &it.server.address).await;
        let first = workers.open("consumer", of(kind, json!({}))).await;
        workers.accept(&workers.receive(first).await).ok().await;
        let work = async |consumer: u64, count: u32| {
            for _ in 0..count {
                let message = workers.receive(consumer).await;
                tokio::time::sleep(Duration::from_millis(50)).await; // the work
                let _or_revoked = workers.accept(&message).answer().await;
            }
        };
        let second = async { work(workers.open("consumer", of(kind, json!({}))).await, 10).await };
        tokio::select! {
            () = second => {}
            () = work(first, 1_000) => panic!("{kind}: the first worker has kept the backlog"),
        }
    }
}

pub(super) async fn a_worker_with_a_long_job_leaves_the_backlog_to_others(language: Language) {
    // So large that the server's own limit would let the first worker have more.
    let (count, prefetched) = (1_000, 16);
    let it = Backlog::start(1, &["shared"], count).await;
    let workers = Sdk::at(language, &it.server.address).await;
    let first = workers.open("consumer", of("shared", json!({}))).await;
    let _in_work = workers.receive(first).await;
    let second = workers.open("consumer", of("shared", json!({}))).await;
    let mut accepts = Vec::new();
    for _ in prefetched..count {
        accepts.push(workers.accept(&workers.receive(second).await).ok());
    }
    join_all(accepts).await;
}
