//! Loads for a standalone, and the counts of its work. `counts.rs` holds them to their limits, and `cargo measure counts` prints them.

use std::time::Duration;

use futures::StreamExt;
use geminga_client::{Client, Consumer, Message, Producer, Start};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use super::harness::{Standalone, TIMEOUT};

pub(crate) const POLLS: &str = "geminga_process_task_polls_total";
pub(crate) const ALLOCATIONS: &str = "geminga_process_allocations_total";
pub(crate) const ENTRIES: &str = "geminga_bookie_adds_total";

pub(crate) const VALUE_BYTES: usize = 1_024;
const TOPICS: usize = 10;
/// Time between two small messages. Each topic gets 10 a second.
const PAUSE: Duration = Duration::from_millis(10);

/// The sum of a metric over its labels.
pub(crate) fn metric(page: &str, name: &str) -> f64 {
    let lines = page.lines().filter(|line| line.split(['{', ' ']).next() == Some(name));
    let values = lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
    values.reduce(|sum, value| sum + value).unwrap_or_else(|| panic!("there is no metric {name}"))
}

/// Topics with a producer and a consumer each, on one connection.
pub(crate) struct SmallTopics(Vec<(Producer, Consumer)>);

impl SmallTopics {
    /// Returns once every topic has carried a message.
    pub(crate) async fn open(server: &Standalone) -> Self {
        let client = Client::builder().server(&server.server).build().await.expect("it connects");
        let mut topics = Self(Vec::new());
        for topic in (0..TOPICS).map(|number| format!("small-{number}")) {
            server.ok(&["topic", "create", &topic, "--segments", "1"]);
            let producer = client.producer(&topic).build().await.expect("a producer");
            let consumer = client.consumer(&topic, "worker").start(Start::Earliest).build().await;
            topics.0.push((producer, consumer.expect("a consumer")));
        }
        topics.carry(2 * TOPICS).await;
        topics
    }

    /// Publishes, receives and accepts messages, each by itself. Returns the number that was due in the time that this took: on a
    /// machine that falls behind, the server's timers do the work of that many.
    pub(crate) async fn carry(&mut self, messages: usize) -> f64 {
        let (began, mut ticks) = (Instant::now(), interval(PAUSE));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
        for number in 0..messages {
            ticks.tick().await;
            let (producer, consumer) = &mut self.0[number % TOPICS];
            let receipt = producer.send(Message::new(vec![7; VALUE_BYTES])).await.expect("queued");
            timeout(TIMEOUT, receipt).await.expect("in time").expect("stored");
            let received = timeout(TIMEOUT, consumer.next()).await.expect("in time");
            drop(received.expect("a message").expect("no error").accept());
        }
        began.elapsed().div_duration_f64(PAUSE).max(messages as f64)
    }
}

/// Publishes a backlog at full speed, and then reads it at full speed. Returns the server's peak of resident memory, in MB.
pub(crate) fn peak_megabytes(
    server: &Standalone,
    backlog: &str,
    size: &str,
    segments: &str,
) -> f64 {
    let load = ["--backlog", backlog, "--size", size, "--segments", segments];
    server.ok(&[&["bench", "catch-up", "--rest", "0", "--metrics="], &load[..]].concat());
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).expect("Linux");
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.strip_suffix("kB"));
    peak.expect("a peak").trim().parse::<f64>().expect("a number") * 1_024.0 / 1e6
}
