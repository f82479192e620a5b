//! The limits on a standalone's work that docs/internals/profiles.md states, as far as they need no valgrind.

use std::time::{Duration, UNIX_EPOCH};

use futures::{StreamExt, future::join_all};
use geminga_client::{Batching, Client, Message, Start, topic_name};
use geminga_proto::v1::{SubscriptionSettings, SubscriptionType};
use geminga_rocketmq::{SERVICE_NAME, pb};
use tokio::{
    task::coop::unconstrained,
    time::{Instant, sleep, timeout},
};
use tonic::{Request, client::Grpc, transport::Channel};
use tonic_prost::ProstCodec;

use crate::{
    harness::{Standalone, TIMEOUT},
    work::{ALLOCATIONS, ENTRIES, POLLS, SmallTopics, VALUE_BYTES, metric, peak_megabytes},
};

#[tokio::test]
async fn a_small_message_takes_12_task_polls_30_allocations_and_little_more_than_one_entry() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let server = Standalone::start(data.path(), 1);
    let mut topics = SmallTopics::open(&server).await;
    let (first, before) = (server.metrics(), server.metrics());
    let messages = topics.carry(300).await;
    let after = server.metrics();
    let [polls, allocations, entries] = [POLLS, ALLOCATIONS, ENTRIES].map(|name| {
        let of_a_scrape = metric(&before, name) - metric(&first, name);
        (metric(&after, name) - metric(&before, name) - of_a_scrape) / messages
    });
    let counts = format!("{polls:.1} polls, {allocations:.1} allocations, {entries:.2} entries");
    println!("{counts}");
    assert!(polls > 0.0 && allocations > 0.0 && entries > 0.0, "nothing is counted: {counts}");
    assert!(polls <= 12.0 && allocations <= 30.0 && entries <= 1.2, "{counts}");
}

#[tokio::test]
async fn messages_that_are_sent_to_many_topics_together_take_2_task_polls_each() {
    const TOPICS: u32 = 40;
    let data = tempfile::tempdir().expect("a temporary directory");
    let server = Standalone::start(data.path(), 1);
    let client = Client::builder().server(&server.server).build().await.expect("it connects");
    let mut topics = Vec::new();
    for topic in (0..TOPICS).map(|number| format!("t-{number}")) {
        let name = topic_name(&topic).expect("a name");
        client.admin().create_topic(&name, 1).await.expect("created");
        let producer = client.producer(&topic).build().await.expect("a producer");
        let consumer = client.consumer(&topic, "worker").start(Start::Earliest).build().await;
        topics.push((producer, consumer.expect("a consumer")));
    }
    // The best round counts, because a thread that loses its core ends its turn early.
    let mut least = f64::MAX;
    for _ in 0..20 {
        let before = metric(&server.metrics(), POLLS);
        let round = join_all(topics.iter_mut().map(|(producer, consumer)| async move {
            let receipt = producer.send(Message::new(vec![7; VALUE_BYTES])).await.expect("queued");
            receipt.await.expect("stored");
            drop(consumer.next().await.expect("a message").expect("no error").accept());
        }));
        timeout(TIMEOUT, round).await.expect("in time");
        least = least.min((metric(&server.metrics(), POLLS) - before) / f64::from(TOPICS));
    }
    println!("{least:.2} polls");
    assert!(least > 0.0 && least <= 2.0, "{least:.2} polls");
}

/// A machine that falls behind puts more messages into a delivery, and so counts less.
#[tokio::test]
async fn a_delayed_message_in_random_order_takes_2_allocations() {
    const MESSAGES: u64 = 60_000;
    const SPREAD_MS: u64 = 2_000;
    let data = tempfile::tempdir().expect("a temporary directory");
    let server = Standalone::start(data.path(), 1);
    server.ok(&["topic", "create", "t", "--segments", "1"]);
    let client = Client::builder().server(&server.server).build().await.expect("it connects");
    let batching = Batching { linger: TIMEOUT, ..Batching::default() };
    let producer = client.producer("t").batching(batching).build().await.expect("a producer");
    let first_ms = UNIX_EPOCH.elapsed().expect("after 1970").as_millis() as u64 + 3_000;
    for number in 0..MESSAGES {
        let due_ms = first_ms + number.wrapping_mul(0x9e37_79b9) % SPREAD_MS;
        let message = Message::new(vec![7; 8]).with_deliver_at_ms(due_ms);
        // The producer's task gets no turn meanwhile, so that the batches are full.
        drop(unconstrained(producer.send(message)).await.expect("queued"));
    }
    producer.flush().await.expect("stored");
    let r#type = SubscriptionType::Shared.into();
    let shared = SubscriptionSettings { r#type, ..SubscriptionSettings::default() };
    let consumer = client.consumer("t", "worker").start(Start::Earliest).settings(shared);
    let [first, before] = [(); 2].map(|()| metric(&server.metrics(), ALLOCATIONS));
    let mut consumer = consumer.prefetch().build().await.expect("a consumer");
    for _ in 0..MESSAGES {
        let received = timeout(TIMEOUT, consumer.next()).await.expect("in time");
        drop(received.expect("a message").expect("no error").accept());
    }
    consumer.close().await.expect("settled");
    let after = metric(&server.metrics(), ALLOCATIONS);
    let allocations = (after - before - (before - first)) / MESSAGES as f64;
    println!("{allocations:.2} allocations");
    assert!(allocations > 0.0 && allocations <= 2.0, "{allocations:.2} allocations");
}

#[tokio::test]
async fn a_waiting_worker_takes_half_a_task_poll_a_second() {
    const WORKERS: u32 = 90;
    /// The longest sleep of a dispatcher.
    const PERIOD: Duration = Duration::from_secs(10);
    let data = tempfile::tempdir().expect("a temporary directory");
    let server = Standalone::start(data.path(), 1);
    server.ok(&["topic", "create", "t", "--segments", "1"]);
    let polls_a_second = async || {
        let (before, began) = (metric(&server.metrics(), POLLS), Instant::now());
        sleep(PERIOD).await;
        (metric(&server.metrics(), POLLS) - before) / began.elapsed().as_secs_f64()
    };
    let without_workers = polls_a_second().await;
    let client = Client::builder().server(&server.server).build().await.expect("it connects");
    let mut workers = Vec::new();
    for name in (0..WORKERS).map(|number| format!("s-{number}")) {
        let consumer = client.consumer("t", &name).start(Start::Earliest);
        workers.push(consumer.build().await.expect("a consumer"));
    }
    let waiting = join_all(workers.iter_mut().map(StreamExt::next));
    let measured = async {
        let _while_they_begin_to_wait = polls_a_second().await;
        polls_a_second().await
    };
    let with_workers = tokio::select! {
        _ = waiting => panic!("nothing was published"),
        polls = measured => polls,
    };
    let each = (with_workers - without_workers) / f64::from(WORKERS);
    println!("{each:.2} polls a second");
    assert!(each <= 0.5, "{each:.2} polls a second");
}

#[tokio::test]
async fn a_send_of_a_rocketmq_client_takes_120_allocations() {
    const SENDS: u32 = 300;
    let data = tempfile::tempdir().expect("a temporary directory");
    let server = Standalone::start(data.path(), 1);
    server.ok(&["topic", "create", "t", "--segments", "1"]);
    let channel = Channel::from_shared(server.server.clone()).expect("a URL").connect().await;
    let mut client = Grpc::new(channel.expect("it connects"));
    let message = pb::Message {
        topic: Some(pb::Resource { name: "t".into(), ..Default::default() }),
        properties: (0..5).map(|n| (format!("name-{n}"), "value".to_owned())).collect(),
        body: vec![7; VALUE_BYTES].into(),
        ..Default::default()
    };
    let mut send = async || {
        let request = Request::new(pb::SendRequest { messages: vec![message.clone()] });
        let path = format!("/{SERVICE_NAME}/SendMessage").parse().expect("a path");
        client.ready().await.expect("connected");
        let sent = client.unary(request, path, ProstCodec::<_, pb::SendResponse>::default()).await;
        let status = sent.expect("answered").into_inner().status.expect("a status");
        assert_eq!(status.code(), pb::Code::Ok);
    };
    send().await;
    let [first, before] = [(); 2].map(|()| metric(&server.metrics(), ALLOCATIONS));
    for _ in 0..SENDS {
        send().await;
    }
    let after = metric(&server.metrics(), ALLOCATIONS);
    let allocations = (after - before - (before - first)) / f64::from(SENDS);
    println!("{allocations:.1} allocations");
    assert!(allocations > 0.0 && allocations <= 120.0, "{allocations:.1} allocations");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "it reads /proc")]
fn a_standalone_stays_below_256_megabytes_under_full_publish_and_catch_up_load() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let peak = peak_megabytes(&Standalone::start(data.path(), 1), "384MiB", "1024", "4");
    println!("{peak:.0} MB");
    assert!(peak <= 256.0, "{peak:.0} MB");
}
