//! `bench topics`, an open-loop load: every message has a scheduled send time, independent of earlier messages. Latency is measured
//! from that time, so a stall is charged to every message that had to wait.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Wake, Waker},
    thread,
    time::Duration,
};

use futures::{
    FutureExt, StreamExt, TryStreamExt,
    future::{MaybeDone, maybe_done},
    stream::FuturesUnordered,
};
use geminga_cli::{Code, Failure, Global, output::note};
use geminga_client::{Client, Consumer, Error, Pending, Producer};
use geminga_runtime::tasks::Tasks;
use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    sync::mpsc,
    time::{Instant, sleep, sleep_until},
};

use super::{
    TopicsArgs,
    load::{IN_FLIGHT_MAX, SILENCE_MAX, consumers, incomplete, producer, settings},
    report::{Latencies, Report},
    server::Meter,
    topics::{all, on_topics},
    values::{Stamp, Values},
};

/// The interval at which receipts are collected. Their times are taken when they come.
const RECEIPTS_EVERY: Duration = Duration::from_millis(10);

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

    fn record(&self, number: u64, at: Instant, latencies: &mut Latencies) {
        if number >= self.counted_from {
            latencies.record(at - self.due(number));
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
        Ok((Meter::start(&common.metrics, client, global).await, delivered.load(Ordering::Relaxed)))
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

/// A waker that only notes the time. A task that waited for each receipt would cost more than the SDK does.
#[derive(Default)]
struct Stopwatch(OnceLock<Instant>);

impl Wake for Stopwatch {
    fn wake(self: Arc<Self>) {
        self.0.get_or_init(Instant::now);
    }
}

/// A receipt to come, and the time at which it came.
struct Timed(MaybeDone<Pending>, Arc<Stopwatch>);

impl Timed {
    fn start(pending: Pending) -> Self {
        let (mut receipt, stopwatch) = (maybe_done(pending), Arc::<Stopwatch>::default());
        let waker = Waker::from(Arc::clone(&stopwatch));
        if receipt.poll_unpin(&mut Context::from_waker(&waker)).is_ready() {
            waker.wake();
        }
        Self(receipt, stopwatch)
    }

    async fn stop(mut self) -> Result<Instant, Error> {
        (&mut self.0).await;
        std::pin::Pin::new(&mut self.0).take_output().transpose()?;
        Ok(*self.1.0.get_or_init(Instant::now))
    }
}

/// The messages that were handed to the SDK, each with its number.
type Sent = mpsc::Receiver<(u64, Result<Timed, Error>)>;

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
            let pending = runtime.block_on(async {
                tokio::select! {
                    biased;
                    pending = producer.send(message) => Some(pending),
                    () = sender.closed() => None,
                }
            });
            let timed = pending.map(|pending| (number, pending.map(Timed::start)));
            if timed.is_none_or(|timed| sender.blocking_send(timed).is_err()) {
                break;
            }
        }
    })?;
    Ok(sent)
}

async fn await_receipts(mut sent: Sent, schedule: Schedule) -> Result<Latencies, Failure> {
    let (mut latencies, mut some) = (Latencies::new(), Vec::new());
    while sent.recv_many(&mut some, IN_FLIGHT_MAX).await > 0 {
        sleep(RECEIPTS_EVERY).await;
        for (number, timed) in some.drain(..) {
            schedule.record(number, timed?.stop().await?, &mut latencies);
        }
    }
    Ok(latencies)
}

/// Accepts every message by itself, and gives the consumers back: closing them waits until the accepts are durable.
async fn receive(
    mut consumers: Vec<Consumer>,
    schedule: Schedule,
    delivered: Arc<AtomicU64>,
) -> Result<(Vec<Consumer>, Latencies), Failure> {
    let (topics, latencies) = (consumers.len() as u64, Mutex::new(Latencies::new()));
    let each = FuturesUnordered::new();
    for (first, consumer) in (0..).zip(&mut consumers) {
        each.push(receive_topic(consumer, (first, topics), schedule, &latencies, &delivered));
    }
    let silence = async {
        loop {
            let before = delivered.load(Ordering::Relaxed);
            sleep(SILENCE_MAX).await;
            if delivered.load(Ordering::Relaxed) == before {
                return incomplete(false, before, schedule.end);
            }
        }
    };
    tokio::select! {
        biased;
        received = each.try_collect::<()>() => received?,
        failure = silence => return Err(failure),
    }
    Ok((consumers, latencies.into_inner()))
}

/// Receives the messages of one topic: the one numbered `next`, and every `topics`-th after it.
async fn receive_topic(
    consumer: &mut Consumer,
    (mut next, topics): (u64, u64),
    schedule: Schedule,
    latencies: &Mutex<Latencies>,
    delivered: &AtomicU64,
) -> Result<(), Failure> {
    while next < schedule.end {
        let ended = || incomplete(true, delivered.load(Ordering::Relaxed), schedule.end);
        let message = consumer.next().await.ok_or_else(ended)??;
        let number = Stamp::of(&message.value).number;
        if number > next {
            let words = format!(
                "message {number} arrived, but message {next} of the same topic is missing"
            );
            return Err(Failure::new(Code::CheckFailed, words, "geminga policy get"));
        }
        // A redelivery after a broken stream is counted only once.
        if number == next {
            schedule.record(number, Instant::now(), &mut latencies.lock());
            next += topics;
            delivered.fetch_add(1, Ordering::Relaxed);
        }
        drop(message.accept());
    }
    Ok(())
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
        schedule.record(9, Instant::now(), &mut latencies);
        assert_eq!(latencies.percentiles(), None);
        schedule.record(10, Instant::now(), &mut latencies);
        assert!((latencies.percentiles().expect("recorded").p50 - 2_000.0).abs() < 2.0);
    }
}
