//! The load: producers and consumers through the SDK, over real connections.

use std::{
    collections::{BTreeMap, VecDeque},
    future::poll_fn,
    pin::pin,
    task::{Context, Poll},
    time::Duration,
};

use futures::{FutureExt, Stream, StreamExt, future::try_join_all};
use geminga_cli::{Failure, Global};
use geminga_client::{
    Batching, Client, Consumer, Error, Pending, Producer, Received, Routing, Start,
};
use tokio::{
    task::coop,
    time::{Instant, sleep_until, timeout},
};

use super::{
    CatchUpArgs, CommonArgs, LoadArgs,
    report::{Latencies, Report},
    server::Meter,
    topics::{all, on_topics, subscribe},
    values::{Stamp, Values},
};

const SUBSCRIPTION: &str = "bench";
/// A consumer that catches up accepts so many messages of a segment at once.
const ACCEPT_EVERY: u64 = 1_000;
/// Messages of one producer that wait for their receipts at a time; bounds the bench's own memory.
pub(super) const IN_FLIGHT_MAX: usize = 50_000;
/// The timeout for the next message; after it the benchmark fails.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(30);
/// The end-to-end bench's rate when none is given, messages a second.
const END_TO_END_RATE: u64 = 10_000;

/// The producers' measurements.
struct Published {
    messages: u64,
    elapsed: Duration,
    latencies: Latencies,
}

pub(super) async fn producer(
    client: &Client,
    topic: &str,
    args: &CommonArgs,
) -> Result<Producer, Failure> {
    let producer = client
        .producer(topic)
        .create_topic(false) // or it could bring back what was just cleaned up
        .routing(Routing::StickyBatch)
        .message_timeout(Duration::from_secs(60))
        .batching(Batching {
            bytes_max: args.batch_bytes,
            linger: Duration::from_millis(args.linger_ms),
            ..Batching::default()
        })
        .compression(args.compression.into())
        .build()
        .await?;
    Ok(producer)
}

/// One consumer a topic, from its start.
pub(super) async fn consumers(client: &Client, topics: &[String]) -> Result<Vec<Consumer>, Error> {
    let open = |topic| client.consumer(topic, SUBSCRIPTION).start(Start::Earliest).build();
    all(topics.iter().map(open)).await
}

async fn next_message(
    messages: &mut (impl Stream<Item = Result<Received, Error>> + Unpin),
    received: u64,
    expected: u64,
) -> Result<Received, Failure> {
    // A message that is there costs no timer.
    let next = match messages.next().now_or_never() {
        Some(next) => Ok(next),
        None => timeout(SILENCE_MAX, messages.next()).await,
    };
    match next {
        Ok(Some(message)) => Ok(message?),
        ended => Err(incomplete(ended.is_ok(), received, expected)),
    }
}

/// The failure of a benchmark whose consumers have ended, or else have received nothing for too long.
pub(super) fn incomplete(ended: bool, received: u64, expected: u64) -> Failure {
    let why = match ended {
        true => "the consumers ended".to_owned(),
        false => format!("no message arrived for {} s", SILENCE_MAX.as_secs()),
    };
    Failure::failed(format!("{why}; {received} of {expected} received"))
}

/// One producer's messages without a receipt, each with the time of its send.
struct Unanswered {
    queue: VecDeque<(Instant, Pending)>,
    answered: u64,
    latencies: Latencies,
}

impl Unanswered {
    /// Records the receipts that have come. The next one wakes the task.
    fn take_receipts(&mut self, context: &mut Context<'_>) -> Result<(), Error> {
        let mut now = None;
        while let Some((at, pending)) = self.queue.front_mut()
            && let Poll::Ready(receipt) = coop::unconstrained(pending).poll_unpin(context)
        {
            receipt?;
            self.latencies.record(*now.get_or_insert_with(Instant::now) - *at);
            self.answered += 1;
            self.queue.pop_front();
        }
        Ok(())
    }

    /// Takes receipts until `work` is done.
    async fn during<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Error> {
        let mut work = pin!(work);
        poll_fn(|context| {
            self.take_receipts(context)?;
            work.as_mut().poll(context).map(Ok)
        })
        .await
    }

    /// Takes receipts until at most this many are missing.
    async fn down_to(&mut self, messages: usize) -> Result<(), Error> {
        poll_fn(|context| {
            self.take_receipts(context)?;
            if self.queue.len() <= messages { Poll::Ready(Ok(())) } else { Poll::Pending }
        })
        .await
    }
}

/// One producer's share of the load.
async fn publish_share(
    producer: Producer,
    args: &LoadArgs,
    share: u64,
    rate: Option<f64>,
    epoch: Instant,
) -> Result<(u64, Latencies), Failure> {
    let values = Values::new(args.common.size);
    let mut sent = Unanswered { queue: VecDeque::new(), answered: 0, latencies: Latencies::new() };
    let begun = Instant::now();
    for number in 0..share {
        coop::consume_budget().await; // other producers and signals get their turns
        if let Some(rate) = rate {
            sent.during(sleep_until(begun + Duration::from_secs_f64(number as f64 / rate))).await?;
        }
        let at = Instant::now();
        if at - begun >= args.time_limit() {
            break;
        }
        let message = values.message(Stamp { at: at - epoch, number });
        let pending = sent.during(producer.send(message)).await??;
        sent.queue.push_back((at, pending));
        if sent.queue.len() >= IN_FLIGHT_MAX {
            sent.down_to(IN_FLIGHT_MAX - 1).await?;
        }
    }
    sent.down_to(0).await?;
    producer.close().await?;
    Ok((sent.answered, sent.latencies))
}

async fn publish(
    client: &Client,
    topics: &[String],
    args: &LoadArgs,
    rate: Option<u64>,
    epoch: Instant,
) -> Result<Published, Failure> {
    let shares = u64::from(args.topics) * u64::from(args.producers);
    let rate = rate.filter(|rate| *rate > 0).map(|rate| rate as f64 / shares as f64);
    let mut tasks = Vec::new();
    for (n, topic) in
        topics.iter().flat_map(|t| std::iter::repeat_n(t, args.producers as usize)).enumerate()
    {
        let share = args.count / shares + u64::from((n as u64) < args.count % shares);
        let producer = producer(client, topic, &args.common).await?;
        tasks.push(publish_share(producer, args, share, rate, epoch));
    }
    let begun = Instant::now();
    let measured = try_join_all(tasks).await?;
    let elapsed = begun.elapsed();
    let mut latencies = Latencies::new();
    measured.iter().for_each(|(_, one)| latencies.add(one));
    Ok(Published { messages: measured.iter().map(|(n, _)| n).sum(), elapsed, latencies })
}

/// Reads `expected` messages from the start of every topic; returns their latencies since `epoch`.
async fn consume_all(
    client: &Client,
    topics: &[String],
    expected: u64,
    epoch: Instant,
) -> Result<Latencies, Failure> {
    let mut messages = futures::stream::select_all(consumers(client, topics).await?);
    let mut latencies = Latencies::new();
    for received in 0..expected {
        let message = next_message(&mut messages, received, expected).await?;
        latencies.record(epoch.elapsed().saturating_sub(Stamp::of(&message.value).at));
    }
    all(messages.into_iter().map(Consumer::close)).await?;
    Ok(latencies)
}

pub(super) fn settings(args: &impl serde::Serialize) -> serde_json::Value {
    serde_json::to_value(args).unwrap_or_default()
}

pub(super) async fn produce(args: &LoadArgs, global: &Global) -> Result<Report, Failure> {
    args.check()?;
    on_topics(args.topics, args.segments, &args.common, global, async |client, topics| {
        let meter = Meter::start(&args.common.metrics, client, global).await;
        let published = publish(client, topics, args, args.rate, Instant::now()).await?;
        let bytes = published.messages * args.common.size as u64;
        let mut report =
            Report::new("produce", published.messages, bytes, published.elapsed, settings(args));
        report.publish_ms = published.latencies.percentiles();
        meter.stop(report.messages, &mut report).await;
        Ok(report)
    })
    .await
}

pub(super) async fn consume(args: &LoadArgs, global: &Global) -> Result<Report, Failure> {
    args.check()?;
    on_topics(args.topics, args.segments, &args.common, global, async |client, topics| {
        let count = publish(client, topics, args, args.rate, Instant::now()).await?.messages;
        let meter = Meter::start(&args.common.metrics, client, global).await;
        let begun = Instant::now();
        consume_all(client, topics, count, begun).await?;
        let bytes = count * args.common.size as u64;
        let mut report = Report::new("consume", count, bytes, begun.elapsed(), settings(args));
        meter.stop(report.messages, &mut report).await;
        Ok(report)
    })
    .await
}

pub(super) async fn end_to_end(args: &LoadArgs, global: &Global) -> Result<Report, Failure> {
    args.check()?;
    let mut args = args.clone();
    let rate = args.rate.unwrap_or(END_TO_END_RATE);
    args.rate = Some(rate);
    if let Some(seconds) = args.duration {
        args.count = args.count.min(rate.saturating_mul(seconds)).max(1);
    }
    on_topics(args.topics, args.segments, &args.common, global, async |client, topics| {
        let meter = Meter::start(&args.common.metrics, client, global).await;
        let epoch = Instant::now();
        // The consumers wait for the whole count, so it is sent also when that takes longer.
        let whole = LoadArgs { duration: None, ..args.clone() };
        let publishing = publish(client, topics, &whole, Some(rate), epoch);
        let consuming = consume_all(client, topics, args.count, epoch);
        let (published, latencies) = tokio::try_join!(publishing, consuming)?;
        let bytes = args.count * args.common.size as u64;
        let mut report = Report::new("e2e", args.count, bytes, epoch.elapsed(), settings(&args));
        report.publish_ms = published.latencies.percentiles();
        report.end_to_end_ms = latencies.percentiles();
        meter.stop(report.messages, &mut report).await;
        Ok(report)
    })
    .await
}

/// Counts from opening the consumer until its last accept is durable.
pub(super) async fn catch_up(args: &CatchUpArgs, global: &Global) -> Result<Report, Failure> {
    let (common, segments) = (&args.common, args.segments);
    common.check()?;
    if args.backlog == 0 {
        return Err(Failure::usage("--backlog must be at least 1 byte", "bench catch-up"));
    }
    let count = args.backlog.div_ceil(common.size) as u64;
    let fill = LoadArgs {
        rate: None,
        count,
        duration: None,
        topics: 1,
        segments,
        producers: 1,
        common: common.clone(),
    };
    on_topics(1, segments, common, global, async |client, topics| {
        subscribe(client, &topics[0], SUBSCRIPTION).await?; // first: it holds the backlog
        publish(client, topics, &fill, None, Instant::now()).await?;
        tokio::time::sleep(Duration::from_secs(args.rest)).await;
        let meter = Meter::start(&common.metrics, client, global).await;
        let begun = Instant::now();
        let mut consumer = client.consumer(&topics[0], SUBSCRIPTION).build().await?;
        let mut unaccepted = BTreeMap::new();
        for received in 0..count {
            let id = next_message(&mut consumer, received, count).await?.id;
            if id.offset.is_multiple_of(ACCEPT_EVERY) {
                drop(consumer.accept_up_to(id));
                unaccepted.remove(&id.segment);
            } else {
                unaccepted.insert(id.segment, id);
            }
        }
        try_join_all(unaccepted.into_values().map(|id| consumer.accept_up_to(id))).await?;
        consumer.close().await?;
        let bytes = count * common.size as u64;
        let mut report = Report::new("catch-up", count, bytes, begun.elapsed(), settings(args));
        meter.stop(count, &mut report).await;
        Ok(report)
    })
    .await
}
