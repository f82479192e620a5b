//! A client of one topic that sends at a steady rate, waits for no receipt before the next message, and notes when each
//! receipt and each delivery came.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, stream::FuturesOrdered};
use geminga_client::{Client, Consumer, Error, Message, Producer, Start};
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval},
};

use crate::harness::eventually_ok;

/// Stops when it is dropped.
pub(crate) struct Probe {
    seen: Arc<Mutex<Seen>>,
    consumes: bool,
    _tasks: JoinSet<()>,
}

#[derive(Default)]
pub(crate) struct Seen {
    pub(crate) receipts: Arrivals,
    pub(crate) deliveries: Arrivals,
    /// Of sends, deliveries and accepts.
    pub(crate) errors: Vec<Error>,
}

/// When each message was sent and when it came, in the order of coming.
#[derive(Default)]
pub(crate) struct Arrivals(Vec<(Instant, Instant)>);

impl Arrivals {
    /// When the first came that was sent after `then`.
    pub(crate) fn first_sent_after(&self, then: Instant) -> Option<Instant> {
        self.0.iter().find(|(sent, _)| *sent > then).map(|(_, came)| *came)
    }

    /// The longest gap that ended in this time.
    pub(crate) fn longest_gap(&self, from: Instant, to: Instant) -> Duration {
        let within = self.0.windows(2).filter(|pair| (from..to).contains(&pair[1].1));
        within.map(|pair| pair[1].1 - pair[0].1).max().unwrap_or(to - from)
    }
}

impl Probe {
    pub(crate) async fn start(client: &Client, topic: &str, rate: u64, consumes: bool) -> Self {
        let (seen, epoch, mut tasks) = (Arc::default(), Instant::now(), JoinSet::new());
        if consumes {
            let consumer = client.consumer(topic, "probe").start(Start::Earliest).build().await;
            tasks.spawn(consume(consumer.expect("opened"), epoch, Arc::clone(&seen)));
        }
        let producer = client.producer(topic).build().await.expect("opened");
        tasks.spawn(produce(producer, rate, epoch, Arc::clone(&seen)));
        Self { seen, consumes, _tasks: tasks }
    }

    pub(crate) fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock()
    }

    /// Waits until a message that was sent after `then` has gone all the way.
    pub(crate) async fn flows_after(&self, then: Instant) {
        eventually_ok(async || {
            let seen = self.seen();
            let stored = seen.receipts.first_sent_after(then).is_some();
            let delivered = !self.consumes || seen.deliveries.first_sent_after(then).is_some();
            (stored && delivered).then_some(()).ok_or_else(|| {
                format!("stored: {stored}, delivered: {delivered}, {:?}", seen.errors.last())
            })
        })
        .await;
    }
}

async fn produce(producer: Producer, rate: u64, epoch: Instant, seen: Arc<Mutex<Seen>>) {
    let mut ticks = interval(Duration::from_secs(1).div_f64(rate as f64));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut owed = FuturesOrdered::new();
    loop {
        tokio::select! {
            _ = ticks.tick() => {
                let sent = Instant::now();
                let stamp = ((sent - epoch).as_nanos() as u64).to_le_bytes();
                let pending = producer.send(Message::new(stamp.to_vec())).await;
                owed.push_back(async move { pending?.await.map(|_| sent) });
            }
            Some(receipt) = owed.next() => match receipt {
                Ok(sent) => seen.lock().receipts.0.push((sent, Instant::now())),
                Err(error) => seen.lock().errors.push(error),
            },
        }
    }
}

async fn consume(mut consumer: Consumer, epoch: Instant, seen: Arc<Mutex<Seen>>) {
    let mut accepts = FuturesOrdered::new();
    loop {
        let outcome = tokio::select! {
            Some(message) = consumer.next() => message.map(|message| {
                let stamp = u64::from_le_bytes(*message.value.first_chunk().expect("a stamp"));
                seen.lock().deliveries.0.push((epoch + Duration::from_nanos(stamp), Instant::now()));
                accepts.push_back(message.accept());
            }),
            Some(accepted) = accepts.next() => accepted,
            else => return,
        };
        seen.lock().errors.extend(outcome.err());
    }
}
