//! The work that goes on without clients, also after a restart, a takeover or a move; and that plain subscriptions have none.

use std::time::Duration;

use geminga_metadata::{MetadataStore, Op, Txn, keys};
use geminga_proto::{
    admin::v1::{
        CreateSubscriptionRequest, DescribeSubscriptionRequest, DescribeTopicRequest,
        DrainBrokerRequest,
    },
    ids::TopicId,
    names::SubscriptionName,
    reason::Reason,
    storage::v1::SubscriptionValue,
    v1::{
        ExpiredAction, ExplainRequest, Leave, OpenConsume, PublishRequest, PullRequest,
        QueueSettings, SubscriptionType, consume_frame::Frame,
    },
};
use prost::Message;
use tonic::Status;

use super::{backlog, create, filtered, numbered, refusing, send, started_with};
use crate::{
    harness::{Client, Cluster, Pair, TIMEOUT, batch, eventually, open_consume, reason, refused},
    types::{TOPIC, dead_letters, records, settings, started},
};

async fn stored(cluster: &Cluster, topic: TopicId) -> SubscriptionValue {
    let key = keys::subscription(topic, &SubscriptionName::parse("s").expect("valid"));
    let (_, found) = cluster.store.get(&key).await.expect("the store answers");
    SubscriptionValue::decode(found.expect("there").value).expect("sound")
}

/// Lets the messages of `s` expire, behind the back of the brokers.
async fn expire_in_store(cluster: &Cluster, topic: TopicId) {
    let (ttl_ms, expired) = (Some(1), ExpiredAction::DeadLetter.into());
    let queue = Some(QueueSettings { ttl_ms, expired, ..QueueSettings::default() });
    let value = SubscriptionValue { queue, ..stored(cluster, topic).await };
    let key = keys::subscription(topic, &SubscriptionName::parse("s").expect("valid"));
    cluster.store.txn(Txn::new().then(Op::put(key, value.encode_to_vec()))).await.expect("written");
}

async fn publish_to(client: &Client, segment: u32, values: &[&str]) -> Result<(), Status> {
    let batch = Some(batch(0, values.len() as u32, records(values)));
    let request =
        PublishRequest { topic: TOPIC.into(), segment: Some(segment), batch, ..Default::default() };
    client.publisher().publish(request).await.map(drop)
}

/// Two brokers, `s` on a topic of 16 segments, and a segment of `broker-0`. The client is connected to `broker-1`.
async fn pair_with(queue: QueueSettings) -> (Pair, Client, u32) {
    let pair = Pair::start(|_| {}).await;
    let client = Client::of(&pair.other).await;
    client.topic(TOPIC, 16).await;
    create(&client, queue).await.expect("created");
    let places = client.places(TOPIC).await;
    let segment = places.iter().find(|place| place.broker == "broker-0").expect("it has a share");
    let segment = segment.segment;
    (pair, client, segment)
}

pub(super) async fn is_loaded(client: &Client, topic: &str) -> bool {
    let described =
        client.admin().describe_topic(DescribeTopicRequest { name: topic.into() }).await;
    described.expect("described").into_inner().segments[0].loaded
}

#[tokio::test]
async fn messages_expire_after_a_takeover_although_no_client_asks_for_their_segment() {
    let (mut pair, client, segment) = pair_with(QueueSettings::default()).await;
    publish_to(&client, segment, &["a", "b", "c"]).await.expect("published");
    let topic = pair.cluster.topic_id(TOPIC).await;
    pair.cluster.kill().await;
    expire_in_store(&pair.cluster, topic).await;
    assert_eq!(dead_letters(&client, 3).await.len(), 3);
}

#[tokio::test]
async fn a_full_subscription_still_refuses_after_its_segment_has_moved() {
    let (_pair, client, segment) = pair_with(refusing(2)).await;
    publish_to(&client, segment, &["a", "b"]).await.expect("they fit");
    assert_eq!(refused(publish_to(&client, segment, &["c"]).await), Reason::SubscriptionFull);
    let drain = DrainBrokerRequest { id: "broker-0".into(), cancel: false, balance: false };
    client.admin().drain_broker(drain).await.expect("wished");
    eventually("it has moved", async || {
        client.places(TOPIC).await[segment as usize].broker == "broker-1"
    })
    .await;
    assert_eq!(refused(publish_to(&client, segment, &["c"]).await), Reason::SubscriptionFull);
}

#[tokio::test]
async fn a_subscription_expires_only_when_no_segment_has_a_consumer() {
    let (_pair, client, _) = pair_with(QueueSettings::default()).await;
    let open = OpenConsume {
        segment: 15,
        route: geminga_proto::v1::Route::Relay.into(),
        ..open_consume(TOPIC, "s")
    };
    let consumer = client.open_consumer(open).await.expect("opened");
    let exists = async |name: &str| {
        let request = DescribeSubscriptionRequest { topic: TOPIC.into(), name: name.into() };
        client.admin().describe_subscription(request).await.is_ok()
    };
    let brief = |expires_ms| QueueSettings { expires_ms, ..QueueSettings::default() };
    super::update(&client, brief(1)).await.expect("updated");
    let (topic, name) = (TOPIC.to_owned(), "later".to_owned());
    let later =
        CreateSubscriptionRequest { topic, name, queue: Some(brief(1_500)), ..Default::default() };
    client.admin().create_subscription(later).await.expect("created");
    eventually("the unused one has expired", async || !exists("later").await).await;
    assert!(exists("s").await, "it has a consumer");
    consumer.send(Frame::Leave(Leave {})).await;
    eventually("it has expired too", async || !exists("s").await).await;
}

#[tokio::test]
async fn a_plain_subscription_stores_and_reads_nothing_more_and_has_no_timer_to_be_loaded_for() {
    let mut cluster = Cluster::start_as(|settings| settings.managed.cache_bytes = 0).await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    create(&client, QueueSettings::default()).await.expect("created");
    let value = stored(&cluster, cluster.topic_id(TOPIC).await).await;
    assert_eq!((value.queue, value.attributes.len()), (None, 0));
    send(&client, numbered(0..100)).await.expect("sent");
    assert_eq!(backlog(&cluster).await, 100);
    let read: u64 = cluster.bookies.iter().map(|bookie| bookie.bytes_read()).sum();
    assert_eq!(read, 0, "nothing is read ahead");

    // The topic with a filter is newer, so a broker that loaded both would begin with the plain one.
    const FILTERED: &str = "public/default/filtered";
    client.topic(FILTERED, 1).await;
    let (topic, name, queue) = (FILTERED.to_owned(), "s".to_owned(), Some(filtered("n = 1")));
    let request = CreateSubscriptionRequest { topic, name, queue, ..Default::default() };
    client.admin().create_subscription(request).await.expect("created");
    cluster.broker.take().expect("it runs").shutdown(TIMEOUT).await;
    cluster.start_broker(|it| it.broker.unasked_interval = Duration::from_secs(86_400)).await;
    let client = cluster.client().await;
    eventually("the filtered one is loaded", async || is_loaded(&client, FILTERED).await).await;
    assert!(!is_loaded(&client, TOPIC).await);
}

#[tokio::test]
async fn a_filter_works_after_a_restart_without_a_consumer() {
    let (mut cluster, _) = started_with(filtered("n = 1")).await;
    cluster.broker.take().expect("it runs").shutdown(TIMEOUT).await;
    cluster.start_broker(|_| {}).await;
    send(&cluster.client().await, numbered(0..100)).await.expect("sent");
    eventually("only the match is left", async || backlog(&cluster).await == 1).await;
}

#[tokio::test]
async fn the_idle_time_continues_through_restarts_that_come_sooner_than_the_expiry() {
    const LIFE: Duration = Duration::from_millis(500);
    let brief = QueueSettings { expires_ms: 2_000, ..QueueSettings::default() };
    let (mut cluster, _) = started_with(brief).await;
    for _ in 0..15 {
        let (topic, subscription) = (TOPIC.to_owned(), "s".to_owned());
        let request = ExplainRequest { topic, subscription, segment: Some(0) };
        let explained = cluster.client().await.subscriber().explain(request).await;
        if explained.is_err_and(|status| reason(&status) == Reason::SubscriptionNotFound) {
            return;
        }
        tokio::time::sleep(LIFE).await; // the idle time that this broker adds
        cluster.broker.take().expect("it runs").shutdown(TIMEOUT).await;
        cluster.start_broker(|_| {}).await;
    }
    panic!("it has not expired");
}

#[tokio::test]
async fn a_pull_that_waits_longer_than_the_expiry_keeps_its_subscription() {
    let (cluster, client) = started().await;
    const WIDE: &str = "public/default/wide";
    client.topic(WIDE, 2).await;
    let queue = Some(QueueSettings { expires_ms: 1_500, ..QueueSettings::default() });
    let (topic, name) = (WIDE.to_owned(), "s".to_owned());
    let settings = Some(settings(SubscriptionType::Shared));
    let request = CreateSubscriptionRequest { topic, name, settings, queue, ..Default::default() };
    client.admin().create_subscription(request).await.expect("created");
    let (topic, subscription) = (WIDE.to_owned(), "s".to_owned());
    let pull = PullRequest { topic, subscription, wait_ms: 3_000, ..PullRequest::default() };
    client.subscriber().pull(pull).await.expect("it has waited to the end");
    cluster.subscription(WIDE, "s").await;
}
