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
const COUNT: u64 = 100;
/// A worker is started at most this often for one poison message: six crashes, and one worker that finishes. Four crashes are
/// enough unless a loaded machine takes longer to kill a worker than its message is isolated.
const STARTS_MAX: usize = 7;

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
        within(2 * TIMEOUT, Duration::from_millis(100), async || {
            let backlog = self.admin.ask("backlog", of(subscription, json!({}))).ok().await;
            (backlog["messages"] == 0).then_some(()).ok_or_else(|| "nothing is left".to_owned())
        })
        .await;
    }

    /// Starts a worker, which is killed when it receives `poison`. False: it was killed.
    async fn works_off(
        &self,
        (language, kind): (Language, &str),
        poison: &str,
        handled: &mut BTreeSet<String>,
    ) -> bool {
        let worker = Sdk::at(language, &self.server.address).await;
        // Under the same name the server does not wait for the killed one to come back.
        let consumer = worker.open("consumer", of(kind, json!({"name": "worker"}))).await;
        let work = async {
            loop {
                let message = worker.receive(consumer).await;
                if message.text() == poison {
                    return;
                }
                assert_eq!(message.number("attempt"), 1, "{kind}: {}", message.text());
                handled.insert(message.text());
                worker.accept(&message).ok().await;
            }
        };
        tokio::select! {
            () = work => false,
            () = self.is_worked_off(kind) => true,
        }
    }

    /// Starts workers until the backlog is worked off, and checks that the message "5" is the only dead letter.
    async fn crash_on_one(&self, worker: (Language, &str), mut handled: BTreeSet<String>) {
        for _ in 0..STARTS_MAX {
            if self.works_off(worker, "5", &mut handled).await {
                let letters = self.dead_letters(worker.1).await;
                return assert_eq!(
                    (handled.len() as u64, letters),
                    (COUNT - 1, json!(1)),
                    "{worker:?}"
                );
            }
        }
        panic!("{worker:?}: the message has ended {STARTS_MAX} workers");
    }

    async fn dead_letters(&self, subscription: &str) -> Value {
        let topic = format!("{TOPIC}~{subscription}~dlq");
        let count = json!({"topic": topic, "subscription": "count", "start": "earliest"});
        self.admin.ask("create_subscription", count.clone()).ok().await;
        self.admin.ask("backlog", count).ok().await["messages"].take()
    }
}

async fn one_poison_message(language: Language, segments: u32) {
    let types = ["exclusive", "failover", "shared", "key_shared"];
    let it = Backlog::start(segments, &types, COUNT).await;
    join_all(types.map(|kind| it.crash_on_one((language, kind), BTreeSet::new()))).await;
}

pub(super) async fn a_message_that_kills_its_worker_is_the_only_dead_letter(language: Language) {
    one_poison_message(language, 1).await;
}

pub(super) async fn a_message_that_kills_its_worker_harms_no_other_segment(language: Language) {
    one_poison_message(language, 4).await;
}

pub(super) async fn a_message_that_kills_its_worker_is_found_through_a_kill_of_the_server(
    language: Language,
) {
    let mut it = Backlog::start(4, &["key_shared"], COUNT).await;
    let (worker, mut handled) = ((language, "key_shared"), BTreeSet::new());
    for _ in 0..3 {
        assert!(!it.works_off(worker, "5", &mut handled).await);
    }
    it.server.process.kill();
    it.server.start_again().await;
    it.admin = Sdk::at(Language::Rust, &it.server.address).await;
    it.crash_on_one(worker, handled).await;
}

/// The worker takes one message of each of two subscriptions. The first kills it, and the job of the second can finish only while
/// the worker does not have the first.
pub(super) async fn a_message_that_kills_its_worker_harms_no_other_subscription(
    language: Language,
) {
    let it = Backlog::start(1, &["shared", "key_shared"], 1).await;
    let mut is_handled = false;
    for _ in 0..STARTS_MAX {
        let worker = Sdk::at(language, &it.server.address).await;
        let open = |kind| worker.open("consumer", of(kind, json!({"name": "worker"})));
        let (first, second) = tokio::join!(open("shared"), open("key_shared"));
        let job = async {
            let message = worker.receive(second).await;
            assert_eq!(message.number("attempt"), 1);
            tokio::time::sleep(Duration::from_millis(500)).await; // the work
            is_handled = true;
            worker.accept(&message).ok().await;
            std::future::pending().await
        };
        let crash = async {
            worker.receive(first).await;
            tokio::time::sleep(Duration::from_millis(50)).await; // the work before the crash
        };
        let is_done = tokio::select! {
            () = job => false,
            () = crash => false,
            _ = join_all(["shared", "key_shared"].map(|kind| it.is_worked_off(kind))) => true,
        };
        if is_done {
            assert!(is_handled, "the good message is no dead letter");
            return assert_eq!(it.dead_letters("shared").await, 1);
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
