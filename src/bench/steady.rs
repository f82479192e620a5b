//! `bench topics`, an open-loop load: every message has a scheduled send time, independent of earlier messages. Latency is measured
//! from that time, so a stall is charged to every message that had to wait.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use futures::{StreamExt, TryStreamExt, stream};
use geminga_client::{Client, Consumer, Error, Pending, Producer};
use geminga_runtime::tasks::Tasks;
use tokio::{
    runtime::Handle,
    sync::mpsc,
    time::{Instant, sleep_until},
};

use super::{
    TopicsArgs,
    load::{IN_FLIGHT_MAX, consumers, next_message, producer, settings},
    report::{Latencies, Report},
    server::Meter,
    topics::{all, on_topics},
    values::{Stamp, Values},
};
use crate::cli::{
    Global,
    exit::{Code, Failure},
    output::note,
};

pub(super) async fn run(args: &TopicsArgs, global: &Global) -> Result<Report, Failure> {
    args.common.check()?;
    let bench =
        async |client: &Client, topics: &[String]| measure(client, topics, args, global).await;
    on_topics(args.topics, 1, &args.common, global, bench).await
}

/// Messages are evenly spaced and go to the topics in turn.
#[derive(Clone, Copy, Debug)]
struct Schedule {
    epoch: Instant,
    per_second: u64,
    /// The number of the first message after the warm-up.
    counted_from: u64,
    end: u64,
}

impl Schedule {
    fn from_now(args: &TopicsArgs) -> Self {
        let per_second = u64::from(args.topics) * u64::from(args.topic_rate);
        let counted_from = per_second * args.warmup;
        let end = counted_from + per_second * args.duration;
        Self { epoch: Instant::now(), per_second, counted_from, end }
    }

    fn due(&self, number: u64) -> Instant {
        self.epoch + Duration::from_secs_f64(number as f64 / self.per_second as f64)
    }

    fn record(&self, number: u64, latencies: &mut Latencies) {
        if number >= self.counted_from {
            latencies.record(self.due(number).elapsed());
        }
    }
}

async fn measure(
    client: &Client,
    topics: &[String],
    args: &TopicsArgs,
    global: &Global,
) -> Result<Report, Failure> {
    let common = &args.common;
    let producers = all(topics.iter().map(|topic| producer(client, topic, common))).await?;
    let consumers = consumers(client, topics).await?;
    let schedule = Schedule::from_now(args);
    let begun = schedule.due(schedule.counted_from);
    let delivered = Arc::new(AtomicU64::new(0));
    let sent = send(producers.clone(), Values::new(common.size), schedule)?;
    let warm = async {
        sleep_until(begun).await;
        note(&format!("measuring for {} s", args.duration));
        Ok((Meter::start(&common.metrics, global).await, delivered.load(Ordering::Relaxed)))
    };
    let (publish, (consumers, end_to_end), (meter, delivered_before)) = tokio::try_join!(
        on_worker(await_receipts(sent, schedule)),
        on_worker(receive(consumers, schedule, Arc::clone(&delivered))),
        warm,
    )?;
    let elapsed = begun.elapsed().max(Duration::from_secs(args.duration));
    let messages = schedule.end - schedule.counted_from;
    let bytes = messages * common.size as u64;
    let mut report = Report::new("topics", messages, bytes, elapsed, settings(args));
    report.publish_ms = publish.percentiles();
    report.end_to_end_ms = end_to_end.percentiles();
    // A server that is behind also spends its CPU on what is left of the warm-up.
    meter.stop(schedule.end - delivered_before, &mut report).await;
    all(consumers.into_iter().map(Consumer::close)).await?;
    all(producers.iter().map(Producer::close)).await?;
    Ok(report)
}

/// Runs `work` among the SDK's tasks until this is dropped: the main thread would have to be woken for every message.
async fn on_worker<T: Send + 'static>(
    work: impl Future<Output = Result<T, Failure>> + Send + 'static,
) -> Result<T, Failure> {
    struct Owner(Tasks);
    impl Drop for Owner {
        fn drop(&mut self) {
            self.0.abort();
        }
    }
    let owner = Owner(Tasks::new("bench"));
    owner
        .0
        .spawn_returning("load", work)
        .await
        .map_err(|error| Failure::failed(error.to_string()))?
}

/// The messages that were handed to the SDK, each with its number.
type Sent = mpsc::Receiver<(u64, Result<Pending, Error>)>;

/// Sends until the schedule ends or the receiver is dropped. On a thread: the runtime's timers count in milliseconds, which is
/// more than the latency that is measured.
fn send(producers: Vec<Producer>, values: Values, schedule: Schedule) -> Result<Sent, Failure> {
    let (sender, sent) = mpsc::channel(IN_FLIGHT_MAX);
    let runtime = Handle::current();
    thread::Builder::new().name("throttle".to_owned()).spawn(move || {
        for (number, producer) in (0..schedule.end).zip(producers.iter().cycle()) {
            let due = schedule.due(number);
            thread::sleep(due.saturating_duration_since(Instant::now()));
            let message = values.message(Stamp { at: due - schedule.epoch, number });
            let handed = runtime.block_on(async {
                tokio::select! {
                    biased;
                    () = sender.closed() => false,
                    pending = producer.send(message) => sender.send((number, pending)).await.is_ok(),
                }
            });
            if !handed {
                break;
            }
        }
    })?;
    Ok(sent)
}

async fn await_receipts(mut sent: Sent, schedule: Schedule) -> Result<Latencies, Failure> {
    // In any order: a slow topic must not add to the latency of the others.
    let mut receipts = stream::poll_fn(move |context| sent.poll_recv(context))
        .map(|(number, pending)| async move { pending?.await.map(|_| number) })
        .buffer_unordered(IN_FLIGHT_MAX);
    let mut latencies = Latencies::new();
    while let Some(number) = receipts.try_next().await? {
        schedule.record(number, &mut latencies);
    }
    Ok(latencies)
}

/// Accepts every message by itself, and gives the consumers back: closing them waits until the accepts are durable.
async fn receive(
    consumers: Vec<Consumer>,
    schedule: Schedule,
    delivered: Arc<AtomicU64>,
) -> Result<(Vec<Consumer>, Latencies), Failure> {
    let topics = consumers.len() as u64;
    let mut next_of_topic: Vec<u64> = (0..topics).collect();
    let mut messages = stream::select_all(consumers);
    let (mut latencies, mut received) = (Latencies::new(), 0);
    while received < schedule.end {
        let message = next_message(&mut messages, received, schedule.end).await?;
        let number = Stamp::of(&message.value).number;
        let next = &mut next_of_topic[(number % topics) as usize];
        if number > *next {
            let words = format!(
                "message {number} arrived, but message {next} of the same topic is missing"
            );
            return Err(Failure::new(Code::CheckFailed, words, "geminga policy get"));
        }
        // A redelivery after a broken stream is counted only once.
        if number == *next {
            schedule.record(number, &mut latencies);
            *next += topics;
            received += 1;
            delivered.store(received, Ordering::Relaxed);
        }
        drop(message.accept());
    }
    Ok((messages.into_iter().collect(), latencies))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn latency_counts_from_when_a_message_was_due_and_not_in_the_warm_up() {
        let schedule =
            Schedule { epoch: Instant::now(), per_second: 10, counted_from: 10, end: 20 };
        tokio::time::advance(Duration::from_secs(3)).await;
        let mut latencies = Latencies::new();
        schedule.record(9, &mut latencies);
        assert_eq!(latencies.percentiles(), None);
        schedule.record(10, &mut latencies);
        assert!((latencies.percentiles().expect("recorded").p50 - 2_000.0).abs() < 2.0);
    }
}
