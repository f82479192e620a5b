//! Bank transfers in transactions, while brokers, a bookie and the workers die, freeze and move.
//!
//! ```text
//! commands (a failover and a shared subscription) -> workers -> debit and credit, by account -> a reader and a shared consumer audit
//! ```
//! Each broker has coordinators as well as segments. In `outages` Kafka's transactions carry half of the transfers.
//! `BANK_ROUNDS=20` repeats the faults for a longer run.

mod audit;
mod kafka_worker;
mod outages;
mod worker;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use futures::StreamExt;
use geminga_client::{
    Client, Error, Message, Position, Start, SubscriptionName, SubscriptionSettings,
    SubscriptionType, topic_name,
};
use parking_lot::Mutex;
use rustix::process::Signal;
use tokio::time::sleep;

use self::{
    audit::Audit,
    worker::{Job, Outcomes, Worker},
};
use crate::harness::{Cluster, ClusterSpec, client, eventually, eventually_ok};

const ORDERED: &str = "ordered-commands";
const QUEUED: &str = "queued-commands";
const BOOKS: &str = "books";
/// The inputs of the Kafka workers, each read by a group of its name, and whether its worker gets an epoch for each transaction.
const FOR_KAFKA: [(&str, bool); 2] = [("kafka-3-commands", false), ("kafka-4-commands", true)];
const BOOKS_SEGMENTS: u32 = 4;
const SUBSCRIPTION: &str = "bank";
/// Transfers that are ordered and not complete. A stuck segment uses them up, and so stops the whole load.
const AHEAD_MAX: u64 = 16;
/// The shortest pause between two commands.
const INTERVAL: Duration = Duration::from_millis(20);

/// The load, and what the audits have seen of it.
struct Bank {
    client: Client,
    /// Those of [`FOR_KAFKA`], if the brokers listen for Kafka clients.
    kafka_inputs: Vec<&'static str>,
    ordered: AtomicU64,
    is_closing: AtomicBool,
    read: Mutex<Audit>,
    consumed: Mutex<Audit>,
    outcomes: Outcomes,
}

impl Bank {
    async fn open(cluster: &Cluster) -> Result<Self, Error> {
        use SubscriptionType::{Failover, Shared};
        let client = client(cluster).await;
        let has_kafka = !cluster.listeners.seeds("kafka").is_empty();
        let kafka_inputs: Vec<&str> =
            FOR_KAFKA.iter().filter(|_| has_kafka).map(|(input, _)| *input).collect();
        let mut topics =
            vec![(ORDERED, 2, Failover), (QUEUED, 2, Shared), (BOOKS, BOOKS_SEGMENTS, Shared)];
        topics.extend(kafka_inputs.iter().map(|input| (*input, 2, Failover)));
        for (topic, segments, kind) in topics {
            let (topic, name) = (topic_name(topic)?, SubscriptionName::parse(SUBSCRIPTION)?);
            let settings = SubscriptionSettings { r#type: kind.into(), ..Default::default() };
            eventually_ok(async || {
                let (admin, settings) = (client.admin(), Some(settings.clone()));
                admin.create_topic(&topic, segments).await.map_err(|error| error.to_string())?;
                let created =
                    admin.create_subscription_as(&topic, &name, Start::Earliest, settings);
                created.await.map_err(|error| error.to_string())
            })
            .await;
        }
        Ok(Self {
            client,
            kafka_inputs,
            ordered: AtomicU64::new(0),
            is_closing: AtomicBool::new(false),
            read: Mutex::new(Audit::new(true)),
            consumed: Mutex::new(Audit::new(false)),
            outcomes: Arc::default(),
        })
    }

    fn complete(&self) -> u64 {
        let read = self.read.lock().complete();
        read.min(self.consumed.lock().complete())
    }

    /// Publishes commands until the bank closes.
    async fn order(&self) -> Result<(), Error> {
        let producer =
            |topic| self.client.producer(topic).message_timeout(Duration::from_secs(180));
        let mut inputs = Vec::new();
        for topic in [&[ORDERED, QUEUED][..], &self.kafka_inputs[..]].concat() {
            inputs.push(producer(topic).build().await?);
        }
        while !self.is_closing.load(SeqCst) {
            sleep(INTERVAL).await;
            if self.ordered.load(SeqCst) >= self.complete() + AHEAD_MAX {
                continue;
            }
            let transfer = self.ordered.fetch_add(1, SeqCst);
            let command = Message::new(transfer.to_string()).with_key(transfer.to_string());
            inputs[transfer as usize % inputs.len()].send(command).await?.await?;
        }
        Ok(())
    }

    /// Reads the books from their start, and ends only with an error.
    async fn read(&self) -> Result<(), Error> {
        let mut reader = self.client.reader(BOOKS).from(Position::Earliest).build().await?;
        loop {
            let entry = reader.next().await.ok_or(Error::Closed)??;
            self.read.lock().read(entry.id, &entry.value, self.ordered.load(SeqCst));
        }
    }

    /// The same by a shared subscription, which passes open transactions.
    async fn consume(&self) -> Result<(), Error> {
        let mut consumer = self.client.consumer(BOOKS, SUBSCRIPTION).build().await?;
        loop {
            let entry = consumer.next().await.ok_or(Error::Closed)??;
            self.consumed.lock().read(entry.id, &entry.value, self.ordered.load(SeqCst));
            drop(entry.accept());
        }
    }

    async fn completes(&self, transfers: u64, when: &str) {
        eventually_ok(async || {
            let read = self.read.lock().first_incomplete();
            let first = read.min(self.consumed.lock().first_incomplete());
            let missing = || format!("transfer {first} of {transfers} is not complete {when}");
            (first >= transfers).then_some(()).ok_or_else(missing)
        })
        .await;
    }

    /// Waits for all transfers so far, and for new ones of every input.
    async fn goes_on(&self, when: &str) {
        self.completes(self.ordered.load(SeqCst) + AHEAD_MAX, when).await;
    }

    /// Two workers for each input, one of them with a transactional id.
    fn workers(&self, cluster: &Cluster) -> Vec<Worker> {
        let jobs = [(ORDERED, ORDERED), (ORDERED, ""), (QUEUED, QUEUED), (QUEUED, "")];
        let start = |(input, id): (&'static str, &str)| {
            let (servers, outcomes) = (cluster.servers(), Arc::clone(&self.outcomes));
            Worker::start(Job { servers, input, transactional_id: id.to_owned(), outcomes })
        };
        jobs.into_iter().map(start).collect()
    }

    async fn suffer(&self, cluster: &mut Cluster, workers: &mut Vec<Worker>, round: usize) {
        let brokers = cluster.brokers();
        let (one, other) = (&brokers[round % 2], &brokers[1 - round % 2]);
        let bookie = &cluster.bookies()[round % 3];
        workers.clear();
        *workers = self.workers(cluster);
        self.goes_on("after a kill of all workers").await;

        cluster.process(one).signal(Signal::STOP);
        sleep(Duration::from_secs(8)).await; // the fault itself: longer than its lease
        cluster.process(one).signal(Signal::CONT);
        self.goes_on("after a broker was frozen").await;

        for member in [other, bookie] {
            cluster.kill(member);
        }
        self.goes_on("without a broker and a bookie").await;
        for member in [other, bookie] {
            cluster.start_member(member);
            cluster.ready(member).await;
        }

        cluster.cli(&["broker", "drain", one]).await;
        eventually("the books move", async || (cluster.owner(BOOKS).await != *one).then_some(()))
            .await;
        self.goes_on("after a broker was drained").await;
        cluster.cli(&["broker", "drain", one, "--cancel"]).await;
    }

    /// Waits until every command is acknowledged and no transaction is open.
    async fn settles(&self) -> Result<(), Error> {
        let admin = self.client.admin();
        let mut inputs = vec![(ORDERED, SUBSCRIPTION), (QUEUED, SUBSCRIPTION)];
        inputs.extend(self.kafka_inputs.iter().map(|input| (*input, *input)));
        for (input, name) in inputs {
            let (input, name) = (topic_name(input)?, SubscriptionName::parse(name)?);
            eventually("every command is acknowledged", async || {
                let cursors = admin.subscription(&input, &name).await.ok()?.cursors;
                let acked = cursors.iter().filter(|cursor| cursor.backlog_messages == 0);
                (acked.count() == 2).then_some(())
            })
            .await;
        }
        eventually_ok(async || match admin.transactions("").await {
            Ok(open) if open.is_empty() => Ok(()),
            other => Err(format!("transactions are open: {other:?}")),
        })
        .await;
        Ok(())
    }

    /// Compares the books with the commands, and with the outcomes that the workers heard.
    async fn close(&self) -> Result<(), Error> {
        let ordered = self.ordered.load(SeqCst);
        self.completes(ordered, "at the end").await;
        self.settles().await?;
        // Everything is stable now, so a peek finds what the audits may not have reached.
        let mut stored = Audit::new(true);
        for segment in 0..BOOKS_SEGMENTS {
            let mut from = Position::Earliest;
            while let entries = self.client.peek(BOOKS, segment, from, 100).await?.messages
                && let Some(last) = entries.last()
            {
                entries.iter().for_each(|entry| stored.read(entry.id, &entry.value, ordered));
                from = Position::Offset(last.id.offset + 1);
            }
        }
        stored.close(ordered);
        self.consumed.lock().close(ordered);
        assert_eq!(*self.read.lock(), stored);
        let outcomes = self.outcomes.lock();
        let in_books = std::collections::BTreeSet::from_iter(stored.transactions.values());
        for (txn, has_committed) in &*outcomes {
            assert_eq!(in_books.contains(txn), *has_committed, "transaction {txn}");
        }
        let aborts = outcomes.values().filter(|has_committed| !**has_committed).count();
        assert!(aborts > 0);
        eprintln!("{ordered} transfers, {aborts} aborts");
        Ok(())
    }

    /// Orders and audits transfers until the faults are over, and closes the books.
    async fn run(&self, faults: impl Future<Output = ()>) -> Result<(), Error> {
        let faults = async {
            self.goes_on("before any fault").await;
            faults.await;
            self.is_closing.store(true, SeqCst);
            Ok(())
        };
        let work = async {
            tokio::try_join!(Box::pin(self.order()), Box::pin(faults))?;
            Box::pin(self.close()).await
        };
        tokio::select! {
            failed = Box::pin(self.read()) => failed,
            failed = Box::pin(self.consume()) => failed,
            closed = Box::pin(work) => closed,
        }
    }
}

fn rounds() -> usize {
    std::env::var("BANK_ROUNDS").map_or(1, |text| text.parse().expect("a number"))
}

#[tokio::test(flavor = "multi_thread")]
async fn transfers_take_effect_once_and_whole_through_kills_freezes_and_moves() -> Result<(), Error>
{
    let mut cluster = Cluster::start(ClusterSpec::default()).await;
    let bank = Bank::open(&cluster).await?;
    let mut workers = bank.workers(&cluster);
    let faults = async {
        for round in 0..rounds() {
            bank.suffer(&mut cluster, &mut workers, round).await;
        }
    };
    bank.run(Box::pin(faults)).await
}
