//! A producer and a consumer of an SDK that work while a row does its harm, and the history that they leave.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    time::Duration,
};

use futures::{StreamExt, stream::FuturesUnordered};
use geminga_client::MessageId;
use serde_json::{Value, json};
use tokio::time::{MissedTickBehavior, interval};

use crate::{
    harness::{
        eventually, eventually_ok,
        history::{Delivered, History, Outcome, Sent, key_of, value_of},
    },
    sdk::{Failure, Request, Sdk},
};

pub(super) const TOPIC: &str = "public/default/t";
/// Pause between two messages.
const INTERVAL: Duration = Duration::from_millis(10);
const KEYS: u64 = 16;
const LENGTH: usize = 1_024;
const IN_FLIGHT: usize = 256;

pub(super) struct Load<'a> {
    sdk: &'a Sdk,
    history: RefCell<History>,
    stopping: Cell<bool>,
}

impl<'a> Load<'a> {
    /// Runs `harm` beside the load, then judges: every message was acknowledged without an error, and came in the order of its key.
    pub(super) async fn beside(sdk: &'a Sdk, harm: impl AsyncFnOnce(&Load<'a>)) {
        eventually_ok(async || {
            let created = sdk.ask("create_topic", json!({"topic": TOPIC, "segments": 4}));
            created.answer().await.map_err(|failure| failure.text)
        })
        .await;
        let subscription = json!({"topic": TOPIC, "subscription": "s", "start": "earliest"});
        let consumer = sdk.open("consumer", subscription.clone()).await;
        let producer =
            sdk.open("producer", json!({"topic": TOPIC, "message_timeout_ms": 180_000})).await;
        let load = Self { sdk, history: RefCell::default(), stopping: Cell::new(false) };
        let harm = async {
            load.goes_on("the load begins").await;
            harm(&load).await;
            load.stopping.set(true);
        };
        let work = async {
            tokio::join!(load.produce(producer), harm);
            eventually("everything is accepted", async || {
                let backlog = sdk.ask("backlog", subscription.clone()).answer().await.ok()?;
                (backlog["messages"] == 0).then_some(())
            })
            .await;
        };
        tokio::select! {
            () = work => {}
            never = load.consume(consumer) => never,
        }
        let history = load.history.into_inner();
        assert_eq!(history.not_acknowledged().first(), None);
        assert_eq!(history.violations(LENGTH).first(), None);
        let places: BTreeSet<_> = history.deliveries.iter().map(|one| one.id).collect();
        assert_eq!(places.len(), history.acknowledged());
    }

    /// Waits for new receipts and deliveries, which show that nothing is stuck.
    pub(super) async fn goes_on(&self, when: &str) {
        let counts = || {
            let history = self.history.borrow();
            (history.outcomes.len(), history.deliveries.len())
        };
        let before = counts();
        eventually_ok(async || {
            let (receipts, deliveries) = (counts().0 - before.0, counts().1 - before.1);
            let words = format!("{receipts} receipts and {deliveries} deliveries only: {when}");
            (receipts.min(deliveries) > 2 * IN_FLIGHT).then_some(()).ok_or(words)
        })
        .await;
    }

    /// It asks for one message at a time, so on a busy machine it would be left behind without bound.
    fn consumer_lags(&self) -> bool {
        let history = self.history.borrow();
        history.outcomes.len() > history.deliveries.len() + IN_FLIGHT
    }

    async fn produce(&self, producer: u64) {
        let (mut ticks, mut number) = (interval(INTERVAL), 0);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut pending = FuturesUnordered::new();
        while !(self.stopping.get() && pending.is_empty()) {
            tokio::select! {
                Some((sent, answer)) = pending.next() => {
                    self.history.borrow_mut().outcomes.insert(sent, outcome(answer));
                }
                _ = ticks.tick(), if pending.len() < IN_FLIGHT => {
                    if self.stopping.get() || self.consumer_lags() {
                        continue;
                    }
                    let sent = Sent { producer: 0, number };
                    let asked = self.sdk.send_keyed(producer, key_of(&sent, KEYS), value_of(&sent, LENGTH));
                    pending.push(async { (sent, asked.answer().await) });
                    number += 1;
                }
            }
        }
    }

    async fn consume(&self, consumer: u64) -> ! {
        loop {
            let message = self.sdk.receive(consumer).await;
            let _unconfirmed_ones_come_again: Request = self.sdk.accept(&message);
            let id = place(&message.fields).expect("a message has its place");
            let (key, value) = (message.bytes("key"), message.bytes("value"));
            self.history.borrow_mut().deliveries.push(Delivered { id, key, value });
        }
    }
}

fn place(fields: &Value) -> Option<MessageId> {
    Some(MessageId {
        segment: fields["segment"].as_u64()? as u32,
        offset: fields["offset"].as_u64()?,
    })
}

fn outcome(answer: Result<Value, Failure>) -> Outcome {
    match answer {
        Ok(receipt) => Outcome::Acknowledged(place(&receipt)),
        Err(failure) if failure.retry == "same_sequence" => Outcome::Unknown(failure.text),
        Err(failure) => Outcome::Refused(failure.text),
    }
}
