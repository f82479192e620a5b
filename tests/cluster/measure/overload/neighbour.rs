//! The second tenant: it sends one request of each kind at a time, and measures their latency.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::StreamExt;
use geminga_client::{Message, topic_name};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{
    acknowledged::{Acknowledged, body},
    tenant::Tenant,
};
use crate::{harness::TIMEOUT, percentiles};

const KINDS: [&str; 3] = ["AMQP confirm", "gRPC publish to delivery", "admin call"];
const PAUSE: Duration = Duration::from_millis(20);
const KEPT: &str = "kept";
const LIVE: &str = "live";

/// For each of [`KINDS`].
type Latencies = [Vec<Duration>; 3];

#[derive(Clone)]
pub(super) struct Neighbour {
    tenant: Tenant,
    sent: Arc<AtomicUsize>,
    acknowledged: Acknowledged,
    alone: OnceLock<[String; 3]>,
}

impl Neighbour {
    pub(super) async fn new(tenant: &Tenant) -> Self {
        for queue in [KEPT, LIVE] {
            tenant.declare(queue, &[]).await;
        }
        let (sent, acknowledged, alone) = Default::default();
        Self { tenant: tenant.clone(), sent, acknowledged, alone }
    }

    /// Measures on a thread of its own, so that it does not wait for the tasks of the load's clients.
    pub(super) async fn during<T>(&self, work: impl Future<Output = T>) -> (T, Latencies) {
        let (this, stop) = (self.clone(), CancellationToken::new());
        let stops = stop.clone().drop_guard();
        let measured = tokio::task::spawn_blocking(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("a runtime").block_on(Box::pin(this.measure(&stop)))
        });
        let work = async {
            let _stops = stops;
            work.await
        };
        tokio::join!(work, async { measured.await.expect("the second tenant is served") })
    }

    async fn measure(&self, stop: &CancellationToken) -> Latencies {
        let (mut wire, mut tag) = (self.tenant.amqp().await.expect("connected"), 0);
        let (client, topic) = (self.tenant.client().await, self.tenant.topic(LIVE));
        let producer = client.producer(&topic).build().await.expect("opened");
        let mut consumer = client.consumer(&topic, "amqp").build().await.expect("opened");
        let confirms = repeat(stop, async || {
            let number = self.sent.fetch_add(1, Relaxed);
            wire.publish(1, KEPT, &[&body(number, 100)]).await;
            tag += 1;
            assert_eq!(wire.confirmed(1, tag).await, Ok(true));
            self.acknowledged.insert(number);
        });
        let deliveries = repeat(stop, async || {
            producer.send(Message::new("ping")).await.expect("taken").await.expect("stored");
            drop(consumer.next().await.expect("goes on").expect("delivered").accept());
        });
        let calls = repeat(stop, async || {
            client.admin().topic(&topic_name(&topic).expect("a name")).await.expect("described");
        });
        let latencies = tokio::join!(confirms, deliveries, calls).into();
        consumer.close().await.expect("settled");
        latencies
    }

    /// The first latencies are those without a load. Later ones are printed beside them.
    pub(super) fn report(&self, latencies: Latencies) {
        if let Err(now) = self.alone.set(latencies.map(percentiles)) {
            for ((kind, now), alone) in KINDS.iter().zip(now).zip(self.alone.wait()) {
                println!("  second tenant, {kind}: {now} (alone: {alone})");
            }
        }
    }

    pub(super) async fn read_back(&self) {
        self.acknowledged.drain(&self.tenant, KEPT).await;
    }
}

async fn repeat(stop: &CancellationToken, mut request: impl AsyncFnMut()) -> Vec<Duration> {
    let mut samples = Vec::new();
    while samples.is_empty() || !stop.is_cancelled() {
        let begun = Instant::now();
        timeout(TIMEOUT, request()).await.expect("the second tenant gets an answer");
        samples.push(begun.elapsed());
        sleep(PAUSE).await;
    }
    samples
}
