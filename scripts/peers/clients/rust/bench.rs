//! Publishes N messages to one fresh partition and waits for all acks, then consumes and acknowledges them. Prints one JSON line
//! for each phase, with the CPU time of this process in it. `scripts/sdks/rust bench` builds it outside the workspace.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, Instant, UNIX_EPOCH},
};

use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::Bytes;
use futures::StreamExt;
use geminga_client::{
    CancellationToken, Client, Message, Received, Start, SubscriptionName, SubscriptionSettings,
    SubscriptionType, topic_name,
};
use rdkafka::{
    ClientConfig, Message as _, Offset, TopicPartitionList,
    admin::{AdminClient, AdminOptions, NewTopic, TopicReplication},
    client::DefaultClientContext,
    consumer::{BaseConsumer, CommitMode, Consumer as _},
    error::RDKafkaErrorCode,
    producer::{BaseRecord, DefaultProducerContext, Producer as _, ThreadedProducer},
};
use rustix::time::{ClockId, clock_gettime};

const USAGE: &str = "usage: bench geminga|worker|kafka ADDRESS --count N --size BYTES";
const TIMEOUT: Duration = Duration::from_secs(60);
const HANDLERS: usize = 16;

struct Run {
    system: String,
    address: String,
    topic: String,
    count: usize,
    value: Bytes,
}

fn cpu_seconds() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

impl Run {
    async fn phase(&self, name: &str, work: impl Future<Output = Result<()>>) -> Result<()> {
        let (began, before) = (Instant::now(), cpu_seconds());
        work.await?;
        let (seconds, cpu) = (began.elapsed().as_secs_f64(), cpu_seconds() - before);
        let Self { system, count, .. } = self;
        println!(
            r#"{{"system":"{system}","phase":"{name}","messages":{count},"seconds":{seconds},"cpu_s":{cpu}}}"#
        );
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let [system, address, "--count", count, "--size", size] = args[..] else { bail!(USAGE) };
    let run = Run {
        system: system.to_owned(),
        address: address.to_owned(),
        topic: format!("bench-{:x}", UNIX_EPOCH.elapsed()?.as_nanos()),
        count: count.parse::<std::num::NonZeroUsize>().context(USAGE)?.get(),
        value: vec![7u8; size.parse::<usize>().context(USAGE)?].into(),
    };
    match system {
        "geminga" => with_geminga(&run, SubscriptionType::Exclusive).await,
        "worker" => with_geminga(&run, SubscriptionType::Shared).await,
        "kafka" => with_kafka(&run).await,
        _ => bail!(USAGE),
    }
}

/// Its defaults: a receive loop on an exclusive subscription, or a pool on a shared one.
async fn with_geminga(run: &Run, kind: SubscriptionType) -> Result<()> {
    let client = Client::builder().server(&run.address).build().await?;
    let (admin, topic, name) =
        (client.admin(), topic_name(&run.topic)?, SubscriptionName::parse("bench")?);
    admin.create_topic(&topic, 1).await?;
    let settings = SubscriptionSettings { r#type: kind.into(), ..Default::default() };
    admin.create_subscription_as(&topic, &name, Start::Earliest, Some(settings)).await?;
    let producer = client.producer(&run.topic).build().await?;
    run.phase("publish", async {
        for _ in 0..run.count {
            drop(producer.send(Message::new(run.value.clone())).await?); // `close` reports a failure
        }
        producer.close().await?;
        anyhow::Ok(())
    })
    .await?;
    run.phase("consume", async {
        let mut consumer = client.consumer(&run.topic, "bench").build().await?;
        let size = run.value.len();
        if kind == SubscriptionType::Shared {
            let (stop, left) = (CancellationToken::new(), AtomicUsize::new(run.count));
            let pool = consumer.run(HANDLERS, stop.clone(), move |message: Received| {
                if left.fetch_sub(1, Ordering::Relaxed) == 1 {
                    stop.cancel();
                }
                std::future::ready((message.value.len() == size).then_some(()).ok_or("wrong size"))
            });
            pool.await?;
        } else {
            for _ in 0..run.count {
                let message = consumer.next().await.context("messages are missing")??;
                ensure!(message.value.len() == size);
                drop(message.accept());
            }
            consumer.close().await?;
        }
        anyhow::Ok(())
    })
    .await?;
    Ok(admin.delete_topic(&topic).await?)
}

/// The types without futures. Offsets are committed in the background and at the end.
async fn with_kafka(run: &Run) -> Result<()> {
    let (topic, mut servers, options) =
        (run.topic.as_str(), ClientConfig::new(), AdminOptions::new());
    servers.set("bootstrap.servers", &run.address);
    let admin: AdminClient<DefaultClientContext> = servers.create()?;
    let new = [NewTopic::new(topic, 1, TopicReplication::Fixed(1))];
    for created in admin.create_topics(&new, &options).await? {
        created.map_err(|(name, code)| anyhow!("{name}: {code}"))?;
    }
    let producer: ThreadedProducer<DefaultProducerContext> =
        servers.clone().set("enable.idempotence", "true").create()?;
    let pause = || std::thread::sleep(Duration::from_millis(1));
    let publish = |count: usize| -> Result<()> {
        for _ in 0..count {
            while let Err((error, _)) =
                producer.send(BaseRecord::<(), [u8]>::to(topic).payload(&run.value[..]))
            {
                ensure!(error.rdkafka_error_code() == Some(RDKafkaErrorCode::QueueFull), "{error}");
                pause();
            }
        }
        // `flush` waits in coarser steps. A failed send shows as a missing message.
        while producer.in_flight_count() > 0 {
            pause();
        }
        Ok(())
    };
    // Its first message waits for a producer id, and a group's first call for a coordinator: neither is throughput.
    publish(1)?;
    run.phase("publish", async { publish(run.count) }).await?;
    // By default it rests a second whenever its queue of fetched messages is full.
    let consumer: BaseConsumer =
        servers.set("group.id", topic).set("fetch.queue.backoff.ms", "10").create()?;
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition_offset(topic, 0, Offset::Offset(1))?;
    consumer.committed_offsets(partitions.clone(), TIMEOUT)?;
    run.phase("consume", async {
        consumer.assign(&partitions)?;
        let (began, mut left) = (Instant::now(), run.count);
        while left > 0 {
            // A poll also returns nothing when it has handled the answer to a commit.
            let Some(message) = consumer.poll(TIMEOUT).transpose()? else {
                ensure!(began.elapsed() < TIMEOUT, "messages are missing");
                continue;
            };
            ensure!(message.payload().unwrap_or_default().len() == run.value.len());
            left -= 1;
        }
        consumer.commit(&consumer.position()?, CommitMode::Sync)?;
        anyhow::Ok(())
    })
    .await?;
    admin.delete_topics(&[topic], &options).await?;
    Ok(())
}
