//! A work queue, and a worker pool whose handlers the row controls.

use std::ops::Range;

use futures::future::join_all;
use serde_json::{Value, json};

use crate::{
    harness::{Standalone, eventually, eventually_ok},
    language::Language,
    sdk::{Request, Sdk, decode, encode, with},
};

pub(super) const TOPIC: &str = "public/default/t";

pub(super) fn of_s(fields: Value) -> Value {
    with(json!({"topic": TOPIC, "subscription": "s"}), fields)
}

/// A topic with the subscription `s`, and a producer in the language. The value of a message is its number.
pub(super) struct Queue {
    pub(super) sdk: Sdk,
    pub(super) producer: u64,
    language: Language,
    servers: String,
}

impl Queue {
    pub(super) async fn start(
        language: Language,
        segments: u32,
        settings: Value,
    ) -> (Standalone, Self) {
        let server = Standalone::start(&[]).await;
        let servers = format!("http://{}", server.address);
        (server, Self::at(language, servers, segments, settings).await)
    }

    pub(super) async fn at(
        language: Language,
        servers: String,
        segments: u32,
        settings: Value,
    ) -> Self {
        let sdk = Sdk::connect(language, json!({"servers": servers})).await;
        eventually_ok(async || {
            let created = sdk.ask("create_topic", json!({"topic": TOPIC, "segments": segments}));
            created.answer().await.map_err(|failure| failure.text)
        })
        .await;
        sdk.ask("create_subscription", with(of_s(settings), json!({"start": "earliest"})))
            .ok()
            .await;
        let producer =
            sdk.open("producer", json!({"topic": TOPIC, "message_timeout_ms": 100_000})).await;
        Self { sdk, producer, language, servers }
    }

    pub(super) fn send(&self, number: u64, fields: Value) -> Request {
        let message = json!({"producer": self.producer, "value": encode(number.to_string())});
        self.sdk.ask("send", with(message, fields))
    }

    /// Sends these numbers at once, each with its remainder as the key. The future gives the receipts.
    pub(super) fn publish(
        &self,
        numbers: Range<u64>,
        keys: u64,
    ) -> impl Future<Output = Vec<Value>> {
        let keyed = |n: u64| self.send(n, json!({"key": encode((n % keys).to_string())}));
        let sent: Vec<Request> = numbers.map(keyed).collect();
        join_all(sent.into_iter().map(Request::ok))
    }

    /// Starts a process with a pool.
    pub(super) async fn pool(&self, fields: Value) -> Pool {
        let sdk = Sdk::connect(self.language, json!({"servers": self.servers})).await;
        let worker = sdk.open("worker", of_s(fields)).await;
        Pool { sdk, worker }
    }

    pub(super) async fn has_backlog(&self, messages: u64) {
        eventually(&format!("the backlog is {messages}"), async || {
            let backlog = self.sdk.ask("backlog", of_s(json!({}))).answer().await.ok()?;
            (backlog["messages"] == messages).then_some(())
        })
        .await;
    }

    pub(super) async fn dead_letters(&self) -> Vec<u64> {
        let peek =
            json!({"topic": format!("{TOPIC}~s~dlq"), "from": "earliest", "messages_max": 100});
        numbers_of(&self.sdk.ask("peek", peek).ok().await)
    }
}

/// The numbers of an answer's `messages`.
pub(super) fn numbers_of(answer: &Value) -> Vec<u64> {
    let number = |message: &Value| -> Option<u64> {
        String::from_utf8(decode(message["value"].as_str()?)).ok()?.parse().ok()
    };
    let messages = answer["messages"].as_array().expect("a list");
    messages.iter().map(|message| number(message).expect("a number")).collect()
}

/// Its process is killed when it is dropped.
pub(super) struct Pool {
    pub(super) sdk: Sdk,
    pub(super) worker: u64,
}

impl Pool {
    pub(super) fn ask_job(&self) -> Request {
        self.sdk.ask("job", json!({"worker": self.worker}))
    }

    /// Waits until a handler starts.
    pub(super) async fn job(&self) -> Job {
        let asked = self.ask_job();
        let (id, mut answer) = (asked.id(), asked.ok().await);
        let attempt = answer["messages"][0]["attempt"].as_u64().expect("no batch is empty");
        let numbers = numbers_of(&answer);
        Job { id, number: numbers[0], attempt, numbers, trace: answer["trace"].take() }
    }

    pub(super) async fn finish(&self, job: &Job) {
        self.sdk.ask("finish", json!({"job": job.id})).ok().await;
    }

    pub(super) async fn fail(&self, job: &Job) {
        self.sdk.ask("finish", json!({"job": job.id, "error": "no such customer"})).ok().await;
    }

    /// Finishes so many jobs, each in its first attempt, and returns their numbers.
    pub(super) async fn work(&self, count: usize) -> Vec<u64> {
        let mut numbers = Vec::new();
        while numbers.len() < count {
            let job = self.job().await;
            assert_eq!(job.attempt, 1, "{job:?}");
            self.finish(&job).await;
            numbers.extend(job.numbers);
        }
        numbers
    }
}

/// A call of a handler. `number` and `attempt` are those of its first message.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) id: u64,
    pub(super) number: u64,
    pub(super) attempt: u64,
    pub(super) numbers: Vec<u64>,
    pub(super) trace: Value,
}
