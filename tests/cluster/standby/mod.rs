//! A namespace with a standby in another cluster (SB1 to SB10).

mod applications;
mod book;
mod clients;
mod diskless;
mod regions;

use std::{process::Stdio, time::Duration};

use geminga_client::{Message, MessageId, Position, Stored, topic_name};
use geminga_proto::{admin::v1::MirrorState, tail};
use tokio::{task::LocalSet, time::Instant};

use self::{
    applications::{Applications, Books},
    book::{Era, Places},
    clients::{OUTPUTS, PIPELINE, SUBSCRIPTION, TOPICS, text},
    regions::{Front, MIRROR, MIRROR_TOKEN, NAMESPACE, Region},
};
use crate::harness::{Load, TIMEOUT, eventually_ok, within};

const LOG_LEVEL: &str = "info,geminga_mirror=trace";
const QUICK_ROUNDS: &[&str] = &["--round-ms=500"];
/// The topic of a [`Load`], and the pause between two messages of each of its producers.
const ORDERS: &str = "orders";
const INTERVAL: Duration = Duration::from_millis(40);

/// All messages of a topic, segment by segment.
async fn read(region: &Region, topic: &str) -> Vec<Stored> {
    let attempt = async || {
        let (admin, name) = (region.client.admin(), topic_name(topic).expect("a name"));
        let (layout, mut all) = (admin.topic(&name).await?.layout.expect("a layout"), Vec::new());
        for segment in 0..layout.segments.len() as u32 {
            let mut from = Position::Earliest;
            loop {
                let messages = region.client.peek(topic, segment, from, 1_000).await?.messages;
                let Some(last) = messages.last() else { break };
                from = Position::Offset(last.id.offset + 1);
                all.extend(messages);
            }
        }
        Ok::<_, geminga_client::Error>(all)
    };
    let failed = |error: geminga_client::Error| {
        format!("{topic} cannot be read in {}: {error}", region.name)
    };
    eventually_ok(async || Box::pin(attempt()).await.map_err(failed)).await
}

fn places(messages: &[Stored]) -> Places {
    let mut all = Places::new();
    for message in messages {
        all.entry(text(&message.value)).or_default().push(message.id);
    }
    all
}

/// The places at which a region had the published messages that its fail-back has saved.
async fn saved(region: &Region, topic: &str) -> Places {
    let mut messages = read(region, &format!("{NAMESPACE}-tail/{topic}")).await;
    messages.retain(|message| message.headers[tail::KIND] == tail::MESSAGE);
    for message in &mut messages {
        let (segment, offset) = message.headers[tail::ORIGIN].split_once(':').expect("a place");
        let (segment, offset) =
            (segment.parse().expect("a number"), offset.parse().expect("a number"));
        message.id = MessageId { segment, offset };
    }
    places(&messages)
}

/// Nobody may publish meanwhile.
async fn assert_equal_logs(source: &Region, standby: &Region, topics: &[&str]) {
    standby.catches_up().await;
    for topic in topics {
        let (original, copy) = (read(source, topic).await, read(standby, topic).await);
        for at in 0..original.len().max(copy.len()) {
            assert_eq!(
                original.get(at),
                copy.get(at),
                "{topic} in {} and in {}",
                source.name,
                standby.name
            );
        }
    }
}

async fn split(region: &Region, topic: &str) {
    eventually_ok(async || region.try_cli(&["topic", "update", topic, "--segments=2"]).await).await;
}

struct Story {
    east: Region,
    west: Region,
    /// That of the applications' user, which west gets from its mirror.
    token: String,
    books: Books,
    begun: Instant,
}

impl Story {
    async fn begin() -> Self {
        let begun = Instant::now();
        let (east, west) = Region::start_both(2, LOG_LEVEL).await;
        let token = east.user("user:app", "manage").await;
        east.cli(&["policy", "set", NAMESPACE, "--retention-ms=7d"]).await;
        for topic in TOPICS.into_iter().chain([OUTPUTS]) {
            east.cli(&["topic", "create", topic]).await;
        }
        // The other protocols create their own.
        for topic in ["native", PIPELINE, "rest", "rocketmq"] {
            let settings =
                ["--type=shared", "--lease=5s", "--attempts-max=0", "--backoff=100ms..1s"];
            east.cli(&[["sub", "create", topic, SUBSCRIPTION], settings].concat()).await;
        }
        Self { east, west, token, books: Books::new(), begun }
    }

    fn tell(&self, step: &str) {
        eprintln!("{:5.1} s: {step}", self.begun.elapsed().as_secs_f64());
    }

    fn start(&self, era: Era, regions: &[&Region]) -> Applications {
        Applications::start(&self.books, era, regions, &self.token)
    }

    async fn pair(&self) {
        self.tell("every protocol works in east");
        let applications = self.start(Era::Shared, &[&self.east]);
        self.books.go_on(&self.east).await;
        self.tell("west becomes its standby");
        self.west.stand_by(&self.east, QUICK_ROUNDS).await;
        self.west.catches_up().await;
        applications.stop().await;
    }

    /// The SDK's [`Load`] is never restarted, and must see no error, duplicate or change of order.
    async fn switch_through_kills(&mut self) {
        self.tell("two topics are split");
        let applications = self.start(Era::Shared, &[&self.east, &self.west]);
        let front = Front::start([&self.east, &self.west]).await;
        let load = Load::with_interval(front.client(&self.token).await, ORDERS, 1, INTERVAL).await;
        split(&self.east, ORDERS).await;
        split(&self.east, PIPELINE).await;
        self.books.go_on(&self.east).await;

        self.tell("a switch to west begins");
        let mut command = self.west.command(&["mirror", "switch", MIRROR, "-y"]);
        let switching = command.stdout(Stdio::null()).spawn().expect("it starts");
        within(TIMEOUT, Duration::from_millis(10), async || match self.east.is_writable().await {
            true => Err("east stands by".to_owned()),
            false => Ok(()),
        })
        .await;
        // The last round needs several round trips from here on. One of west's brokers leads it.
        let brokers = self.west.cluster.brokers();
        for broker in &brokers {
            self.west.cluster.kill(broker);
        }
        self.east.cluster.kill(&brokers[0]);
        drop(switching);
        self.tell("the command, west's brokers and one of east's are killed, and start again");
        tokio::join!(self.west.start_again(&brokers), self.east.start_again(&brokers[..1]));
        self.west.switch().await;

        self.tell("every protocol works in west, and east follows");
        self.books.go_on(&self.west).await;
        load.goes_on("the SDK follows the switch").await;
        assert!(!self.east.is_writable().await, "both clusters are writable");
        assert_eq!(load.failed(), 0, "no producer of the SDK sees an error");
        load.finish_by(front.client(&self.token).await).await;
        applications.stop().await;
        self.east.catches_up().await;
    }

    async fn force_and_fail_back(&self) {
        let Self { east, west, books, .. } = self;
        let abandoned = self.start(Era::Abandoned, &[west]);
        books.go_on(west).await;
        self.tell("the link is cut, and west goes on with a split that east never sees");
        east.cut_link(west);
        books.note_cut();
        split(west, "native").await;
        books.go_on(west).await;

        self.tell("east is promoted by force, and both clusters have clients");
        let report = east.cli(&["mirror", "promote", MIRROR, "--force", "-y"]).await;
        assert!(report["lag_ms"].as_u64() > Some(0), "it says what may be lost: {report}");
        east.reaches(MirrorState::Forced).await;
        let promoted = self.start(Era::Promoted, &[east]);
        tokio::join!(books.go_on(east), books.go_on(west));

        self.tell("the link is back, and west stands by");
        east.mend_link(west);
        west.reaches(MirrorState::NeedsFailBack).await;
        east.reaches(MirrorState::Writable).await;
        self.tell("west fails back");
        west.cli(&["mirror", "failback", MIRROR, "--wait=60s", "-y"]).await;
        tokio::join!(abandoned.stop(), west.catches_up());
        promoted.stop().await;
    }

    async fn switch_back_and_audit(&self) {
        let Self { east, west, books, .. } = self;
        let mut applications = self.start(Era::Promoted, &[east, west]);
        books.go_on(east).await;
        self.tell("a switch back to west");
        west.switch().await;
        self.tell("west publishes its tail again, and a second command adds nothing");
        for _ in 0..2 {
            west.cli(&["mirror", "tail", MIRROR, "--republish", "-y"]).await;
        }
        books.go_on(west).await;
        applications.stop_producers().await;

        self.tell("every receipt and every ack is accounted for");
        // Consumers are still finishing. No later event mends a loss or a repeat.
        within(TIMEOUT, Duration::from_secs(1), async || self.audit().await).await;
        applications.stop().await;
        self.tell("both clusters have the same logs");
        assert_equal_logs(west, east, &[&TOPICS[..], &[OUTPUTS, ORDERS]].concat()).await;
        self.audit().await.unwrap_or_else(|report| panic!("{report}"));
    }

    async fn audit(&self) -> Result<(), String> {
        let (outputs, mut report) = (places(&read(&self.west, OUTPUTS).await), Vec::new());
        for (&topic, book) in &self.books.0 {
            let (log, tail) =
                (places(&read(&self.west, topic).await), saved(&self.west, topic).await);
            assert!(
                !tail.is_empty(),
                "{topic} got messages while the link was cut, and has no tail"
            );
            let book = book.borrow();
            let wrong = book.violations(&log, &tail, (topic == PIPELINE).then_some(&outputs));
            if !wrong.is_empty() {
                let (count, cut_at, failures) = (wrong.len(), book.cut_at, &book.failures);
                report.push(format!("{topic}: {count} violations; cut at tick {cut_at:?}; latest failures: {failures:#?}"));
                report.extend(wrong.into_iter().take(5));
            }
        }
        if report.is_empty() { Ok(()) } else { Err(report.join("\n")) }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_protocol_keeps_its_messages_through_a_switch_a_forced_promotion_and_a_fail_back() {
    let story = async {
        let mut story = Box::pin(Story::begin()).await;
        Box::pin(story.pair()).await;
        Box::pin(story.switch_through_kills()).await;
        Box::pin(story.force_and_fail_back()).await;
        Box::pin(story.switch_back_and_audit()).await;
        story.tell("no log or status has a mirror's token");
        tokio::join!(story.east.assert_keeps_secrets(), story.west.assert_keeps_secrets());
    };
    LocalSet::new().run_until(Box::pin(story)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_absent_standby_does_not_block_its_source_and_a_restored_source_stops_the_mirror() {
    let (mut east, mut west) = Region::start_both(1, LOG_LEVEL).await;
    let load = Load::with_interval(east.client.clone(), ORDERS, 1, INTERVAL).await;
    let wrong_token = west.access.path(MIRROR_TOKEN);
    let refused =
        west.try_mirror(&east, &wrong_token, &[]).await.expect_err("east does not know it");
    assert!(refused.contains("token"), "{refused}");
    west.stand_by(&east, QUICK_ROUNDS).await;
    west.catches_up().await;

    east.cut_link(&west);
    load.goes_on("the standby is silent").await;
    let brokers = west.cluster.brokers();
    west.cluster.kill(&brokers[0]);
    east.mend_link(&west);
    east.cluster.terminate(&brokers[0]).await;
    east.start_again(&brokers).await;
    split(&east, ORDERS).await;
    load.goes_on("the source has restarted and split a topic without its standby").await;
    assert_eq!(load.failed(), 0, "no producer sees an error");
    load.finish_by(east.client.clone()).await;
    west.start_again(&brokers).await;
    assert_equal_logs(&east, &west, &[ORDERS]).await;

    let copied = read(&west, ORDERS).await;
    let url = format!("file://{}", east.access.path(""));
    east.cluster.on_store(&url, &["restore", "--in-place", "--yes"]).await.expect("restored");
    east.cluster.process(&brokers[0]).wrote("this process starts again").await;
    east.cluster.ready(&brokers[0]).await;
    east.reaches(MirrorState::NeedsFailBack).await;
    assert!(!east.is_writable().await, "a restored cluster stands by (SB13)");
    let stopped = west.reaches(MirrorState::Diverged).await;
    assert!(stopped.error.contains("restored"), "{stopped:?}");
    for args in
        [&["mirror", "status", MIRROR][..], &["mirror", "switch", MIRROR, "--wait=10s", "-y"]]
    {
        let refused = west.try_cli(args).await.expect_err("the mirror has stopped");
        assert!(refused.contains("restored"), "{args:?}: {refused}");
    }
    east.cli(&["mirror", "promote", MIRROR, "--force", "-y"]).await;
    let producer = east.client.producer(ORDERS).build().await.expect("a producer");
    producer.send(Message::new("after the restore")).await.expect("sent").await.expect("stored");
    east.reaches(MirrorState::Writable).await;
    assert!(read(&west, ORDERS).await == copied, "the copy has changed since the restore");
    assert_eq!((east.is_writable().await, west.is_writable().await), (true, false));
    tokio::join!(east.assert_keeps_secrets(), west.assert_keeps_secrets());
}
