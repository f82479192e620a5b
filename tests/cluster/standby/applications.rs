//! A producer and a consumer for each protocol. After a failure they restart with unchanged settings, at the next of their regions.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};

use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    book::{Book, Era, Event},
    clients::{Failure, TOPICS, Target, connect},
    regions::Region,
};
use crate::harness::eventually_ok;

/// The pause before each send and each poll.
const INTERVAL: Duration = Duration::from_millis(200);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// A consumer restarts after so many polls, which shows whether its acks hold.
const POLLS: usize = 15;
/// Whether the messages of a producer, in turn, are plain, committed or aborted.
const COMMITS: [Option<bool>; 5] = [None, Some(true), None, Some(true), Some(false)];

/// By topic.
pub(super) struct Books(pub(super) BTreeMap<&'static str, Rc<RefCell<Book>>>);

impl Books {
    pub(super) fn new() -> Self {
        Self(TOPICS.map(|topic| (topic, Rc::default())).into())
    }

    /// Waits until new messages of every protocol have gone through this region.
    pub(super) async fn go_on(&self, region: &Region) {
        let ticks = Vec::from_iter(self.0.values().map(|book| book.borrow().now));
        eventually_ok(async || {
            let mut stuck = Vec::new();
            for ((topic, book), since) in self.0.iter().zip(&ticks) {
                let book = book.borrow();
                if !book.has_progress(region.name, *since) {
                    stuck.push(format!(
                        "{topic} is stuck in {} since tick {since}\n{}",
                        region.name,
                        book.latest()
                    ));
                }
            }
            if stuck.is_empty() { Ok(()) } else { Err(stuck.join("\n")) }
        })
        .await;
    }

    pub(super) fn note_cut(&self) {
        for book in self.0.values() {
            let mut book = book.borrow_mut();
            book.cut_at = Some(book.now);
        }
    }
}

#[derive(Default)]
pub(super) struct Applications {
    producers: Group,
    consumers: Group,
}

#[derive(Default)]
struct Group {
    tasks: JoinSet<()>,
    stop: CancellationToken,
}

impl Group {
    async fn stop(&mut self) {
        self.stop.cancel();
        while let Some(ended) = self.tasks.join_next().await {
            ended.expect("an application does not panic");
        }
    }
}

impl Applications {
    /// It needs a `LocalSet`.
    pub(super) fn start(books: &Books, era: Era, regions: &[&Region], token: &str) -> Self {
        let mut all = Self::default();
        for (&topic, book) in &books.0 {
            for (group, produces) in [(&mut all.producers, true), (&mut all.consumers, false)] {
                // A producer and its consumer begin at different brokers.
                let mut targets = Vec::new();
                for broker in [produces, !produces].map(usize::from) {
                    targets.extend(regions.iter().map(|region| Target::of(region, broker, token)));
                }
                let (book, stop) = (Rc::clone(book), group.stop.clone());
                group
                    .tasks
                    .spawn_local(Application { topic, era, book, stop }.run(targets, produces));
            }
        }
        all
    }

    pub(super) async fn stop_producers(&mut self) {
        self.producers.stop().await;
    }

    /// Waits for the calls that are under way.
    pub(super) async fn stop(mut self) {
        tokio::join!(self.producers.stop(), self.consumers.stop());
    }
}

struct Application {
    topic: &'static str,
    era: Era,
    book: Rc<RefCell<Book>>,
    stop: CancellationToken,
}

impl Application {
    async fn run(self, targets: Vec<Target>, produces: bool) {
        let mut failures = 0;
        while self.goes_on().await {
            let target = &targets[failures % targets.len()];
            let (role, ended) = match produces {
                true => ("producer", self.produce(target).await),
                false => ("consumer", self.consume(target).await),
            };
            if let Err(Failure(why)) = ended {
                let mut book = self.book.borrow_mut();
                let why = format!("tick {}: {why:.400}", book.now);
                book.failures.insert(format!("{role} in {}", target.region), why);
                failures += 1;
            }
        }
    }

    async fn goes_on(&self) -> bool {
        sleep(INTERVAL).await;
        !self.stop.is_cancelled()
    }

    fn now(&self) -> u64 {
        self.book.borrow().now
    }

    fn note(&self, target: &Target, value: &str, event: Event) {
        self.book.borrow_mut().note(value, self.era, target.region, event);
    }

    async fn produce(&self, target: &Target) -> Result<(), Failure> {
        let mut connection = timeout(CALL_TIMEOUT, connect(self.topic, target)).await??;
        for commits in COMMITS.into_iter().cycle() {
            let value = format!("{}-{:05}", self.topic, self.now());
            self.note(target, &value, Event::Sent { commits });
            let place = timeout(CALL_TIMEOUT, connection.send(&value, commits)).await??;
            self.note(target, &value, Event::Receipt(place));
            if !self.goes_on().await {
                break;
            }
        }
        Ok(())
    }

    async fn consume(&self, target: &Target) -> Result<(), Failure> {
        let since = self.now();
        let mut connection = timeout(CALL_TIMEOUT, connect(self.topic, target)).await??;
        timeout(CALL_TIMEOUT, connection.subscribe()).await??;
        for _ in 0..POLLS {
            let values = timeout(CALL_TIMEOUT, connection.receive()).await??;
            if !values.is_empty() {
                values
                    .iter()
                    .for_each(|value| self.note(target, value, Event::Delivered { since }));
                timeout(CALL_TIMEOUT, connection.acknowledge()).await??;
                values.iter().for_each(|value| self.note(target, value, Event::Acked));
            }
            if !self.goes_on().await {
                break;
            }
        }
        Ok(())
    }
}
