//! While the store does not answer, loaded segments serve old and new clients, and requests that need a change are refused soon.

use std::{collections::BTreeSet, time::Duration};

use geminga_metadata::{FaultPlan, MetadataStore, RangeRequest, keys};
use geminga_proto::{
    admin::v1::{CreateTopicRequest, DescribeSubscriptionRequest},
    ids::TopicId,
    reason::Reason,
    storage::v1::{LedgerMetadata, ledger_metadata::State},
    txn::COORDINATORS,
    v1::{
        Accept, ExplainRequest, OpenConsume, OpenPublish, Policies, PublishRequest, PullRequest,
        Settle, SettleRequest, WatchRequest, WatchTopicsRequest, settle::Verb,
    },
};
use prost::Message;
use tokio::time::timeout;
use tonic::Status;

use crate::{
    half,
    harness::{
        Client, Cluster, SHORT_LEASE, Settings, TIMEOUT, batch, eventually, open_consume, reason,
    },
};

const TOPIC: &str = "public/default/t";

/// The reason of a refusal, which must come in time.
async fn refused<T>(call: impl Future<Output = Result<T, Status>>) -> Reason {
    let answer = timeout(TIMEOUT, call).await.expect("an answer in time");
    reason(&answer.map(drop).expect_err("refused"))
}

/// Everything that a client needs from a loaded segment.
async fn everything(client: &Client, round: u64) {
    let named = OpenPublish {
        topic: TOPIC.into(),
        producer_name: "named".into(),
        stream_number: round,
        ..OpenPublish::default()
    };
    let mut producer = client.open_producer(named).await.expect("a named producer");
    let at = producer.publish(1, "x").await.base_offset;
    client.producer(TOPIC).await.publish(1, "y").await;
    let request =
        PublishRequest { topic: TOPIC.into(), batch: Some(batch(0, 1, "z")), ..Default::default() };
    client.publisher().publish(request).await.expect("a call");
    // The consumer may create its subscription, but need not.
    let mut consumer = client.consumer(TOPIC, "s").await;
    let mut got = Vec::new();
    while !got.contains(&(at + 2)) {
        got.extend(consumer.delivery().await);
    }
    let plain = OpenConsume { create_at: None, ..open_consume(TOPIC, "s") };
    client.open_consumer(plain).await.expect("a consumer of the same name");
    let pull = PullRequest {
        topic: TOPIC.into(),
        subscription: "shared".into(),
        wait_ms: 10_000,
        ..PullRequest::default()
    };
    let pulled = client.subscriber().pull(pull).await.expect("pulled").into_inner();
    let accept = Accept {
        ranges: pulled.deliveries[0].deliver.clone(),
        handle: pulled.deliveries[0].handle.clone(),
    };
    let settle = SettleRequest {
        topic: TOPIC.into(),
        subscription: "shared".into(),
        settle: Some(Settle {
            token: 1,
            unawaited: false,
            verb: Some(Verb::Accept(accept)),
            txn: String::new(),
        }),
        ..SettleRequest::default()
    };
    client.subscriber().settle(settle).await.expect("settled");
    let explain = ExplainRequest { topic: TOPIC.into(), subscription: "s".into(), segment: None };
    let explained = client.subscriber().explain(explain).await.expect("explained").into_inner();
    assert_eq!(explained.segments[0].broker, "broker-0", "by its owner");
    let describe = DescribeSubscriptionRequest { topic: TOPIC.into(), name: "s".into() };
    client.admin().describe_subscription(describe).await.expect("described");
    let watch = WatchRequest { topic: TOPIC.into(), create_if_missing: true, ..Default::default() };
    let mut watch = client.discovery().watch(watch).await.expect("watched").into_inner();
    let layout = timeout(TIMEOUT, watch.message()).await.expect("in time").expect("reported");
    assert_eq!(layout.expect("a layout").owners.len(), 1);
    let watch = WatchTopicsRequest { namespace: "public/default".into(), prefix: String::new() };
    let mut watch = client.discovery().watch_topics(watch).await.expect("watched").into_inner();
    let answered = timeout(TIMEOUT, watch.message()).await.expect("in time").expect("reported");
    assert_eq!(answered.expect("topics").come.len(), 1);
}

async fn what_needs_a_change_is_refused(client: &Client) {
    let new = |subscription| client.open_consumer(open_consume(TOPIC, subscription));
    assert_eq!(refused(new("new")).await, Reason::MetadataUnavailable);
    let topic =
        CreateTopicRequest { name: "public/default/new".into(), segments: 1, partitioner: 0 };
    let mut admin = client.admin();
    assert_eq!(refused(admin.create_topic(topic)).await, Reason::MetadataUnavailable);
    let open = OpenPublish { topic: "public/default/new".into(), ..OpenPublish::default() };
    assert_eq!(refused(client.open_producer(open)).await, Reason::MetadataUnavailable);
}

async fn started() -> (Cluster, Client) {
    let cluster = Cluster::start_with(|config| config.lease_ttl = SHORT_LEASE).await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let shared = OpenConsume {
        settings: Some(geminga_proto::v1::SubscriptionSettings { r#type: 3, ..Default::default() }),
        ..open_consume(TOPIC, "shared")
    };
    client.open_consumer(shared).await.expect("made");
    everything(&client, 1).await;
    (cluster, client)
}

pub(crate) async fn provisional(cluster: &Cluster) {
    eventually("claims are provisional", async || cluster.metric("geminga_broker_provisional") > 0)
        .await;
}

#[tokio::test]
async fn new_streams_and_calls_are_served_on_what_is_loaded_while_the_store_is_cut_off() {
    let (cluster, client) = started().await;
    cluster.store.set_partitioned(true);
    everything(&client, 2).await;
    provisional(&cluster).await;
    everything(&client, 3).await;
    what_needs_a_change_is_refused(&client).await;
    cluster.store.set_partitioned(false);
    eventually("changes are made again", async || {
        client.open_consumer(open_consume(TOPIC, "new")).await.is_ok()
    })
    .await;
}

/// A store that hangs, like a stopped process: connections stay open, and no call is answered.
#[tokio::test]
async fn and_while_it_answers_nothing_at_all() {
    let (cluster, client) = started().await;
    let hangs =
        FaultPlan { delay: 1.0, delay_max: Duration::from_secs(1 << 40), ..FaultPlan::default() };
    cluster.store.set_plan(hangs);
    everything(&client, 2).await;
    provisional(&cluster).await;
    everything(&client, 3).await;
    what_needs_a_change_is_refused(&client).await;
}

pub(crate) fn quick(settings: &mut Settings) {
    settings.broker.sample_interval = Duration::from_millis(50);
    settings.managed.tick = Duration::from_millis(50);
}

/// The segment of each open ledger of a topic, or else of each closed one.
async fn ledgers(cluster: &Cluster, topic: TopicId, is_open: bool) -> Vec<u32> {
    let all = RangeRequest { prefix: keys::ledgers(), after: None, limit: 0, at: None };
    let items = cluster.store.range(all).await.expect("read").items;
    let ledgers = items.into_iter().filter_map(|item| LedgerMetadata::decode(item.value).ok());
    let wanted = ledgers.filter(|ledger| matches!(ledger.state, Some(State::Open(_))) == is_open);
    let owners = wanted.filter_map(|ledger| ledger.owner).filter(|owner| owner.topic == topic.0);
    owners.map(|owner| owner.segment).collect()
}

/// The number of segments that have such [`ledgers`].
pub(crate) async fn segments_with(cluster: &Cluster, topic: TopicId, is_open: bool) -> usize {
    BTreeSet::from_iter(ledgers(cluster, topic, is_open).await).len()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_segment_of_a_watched_topic_works_without_the_store_also_after_a_move() {
    let cluster = Cluster::start_as(quick).await;
    let (other, _segments) = cluster.another_broker("other", quick).await;
    let client = cluster.client().await;
    client.topic(TOPIC, 8).await;
    let watch = WatchRequest { topic: TOPIC.into(), ..Default::default() };
    let _watch = client.discovery().watch(watch).await.expect("watched");
    let topic = cluster.topic_id(TOPIC).await;
    let all_are_open = async || segments_with(&cluster, topic, true).await == 8;
    eventually("each segment has a ledger", all_are_open).await;
    other.shutdown(TIMEOUT).await;
    eventually("each segment has a ledger at its new owner", all_are_open).await;

    cluster.store.set_partitioned(true);
    provisional(&cluster).await;
    for segment in 0..8 {
        let batch = Some(batch(0, 1, "x"));
        let request = PublishRequest {
            topic: TOPIC.into(),
            segment: Some(segment),
            batch,
            ..Default::default()
        };
        client.publisher().publish(request).await.expect("stored");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn quiet_topics_with_clients_and_transactions_work_without_the_store() {
    let cluster = Cluster::start_as(|settings| {
        settings.broker.lease_ttl = SHORT_LEASE;
        settings.broker.sample_interval = Duration::from_millis(50);
        settings.managed.tick = Duration::from_millis(50);
        settings.managed.idle_after = Duration::from_millis(200);
    })
    .await;
    let client = cluster.client().await;
    let [streamed, consumed, called] =
        ["streamed", "consumed", "called"].map(|name| format!("public/default/{name}"));
    let call = async |topic: &str| {
        let batch = Some(batch(0, 1, "x"));
        let request = PublishRequest { topic: topic.into(), batch, ..Default::default() };
        client.publisher().publish(request).await.expect("stored");
    };
    for topic in [&streamed, &consumed, &called] {
        client.topic(topic, 1).await;
    }
    let mut producer = client.producer(&streamed).await;
    let mut consumer = client.consumer(&consumed, "s").await;
    call(&called).await;
    client.commit(&client.begin().await).await;
    // The last known limits must outlast a change of policies.
    let policies = Policies { transactions_max: Some(1_000), ..Policies::default() };
    client.limit_txns("public", policies).await.expect("set");
    let mut wanted = vec![(TopicId::TRANSACTIONS, true, usize::from(COORDINATORS))];
    for (topic, is_open) in
        [(&called, false), (&called, true), (&streamed, true), (&consumed, true)]
    {
        wanted.push((cluster.topic_id(topic).await, is_open, 1));
    }
    for (topic, is_open, count) in wanted {
        let holds = async || segments_with(&cluster, topic, is_open).await == count;
        eventually("the ledgers are as an idle segment leaves them", holds).await;
    }

    cluster.store.set_partitioned(true);
    provisional(&cluster).await;
    call(&called).await;
    call(&consumed).await;
    assert_eq!(consumer.delivery().await, [0]);
    let txn = client.begin().await;
    producer.publish_in(&txn, 1, "x").await;
    client.commit(&txn).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_replaced_another_runs_its_first_transaction_without_the_store() {
    let cluster = Cluster::start_as(quick).await;
    let (replaced, _segments) = cluster.another_broker("replaced", quick).await;
    let before = Client::of(&replaced).await;
    before.commit(&before.begin().await).await;
    replaced.shutdown(TIMEOUT).await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let mut producer = client.producer(TOPIC).await;
    producer.publish(1, "x").await;
    eventually("each coordinator has a ledger at its new owner", async || {
        segments_with(&cluster, TopicId::TRANSACTIONS, true).await == usize::from(COORDINATORS)
    })
    .await;

    cluster.store.set_partitioned(true);
    provisional(&cluster).await;
    let txn = client.begin().await;
    producer.publish_in(&txn, 1, "y").await;
    client.commit(&txn).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn half_messages_work_without_the_store_after_their_broker_was_replaced() {
    let mut cluster = Cluster::start_as(quick).await;
    let before = cluster.client().await;
    let undecided = half::prepared(&before, "before").await;
    let topic = cluster.topic_id(TOPIC).await;
    let [messages, outcomes] = topic.half_logs();
    // Both segments with half messages also have a cursor log.
    let wanted =
        [(topic, 1), (messages, 4), (outcomes, 1), (TopicId::TRANSACTIONS, COORDINATORS.into())];
    let until_ready = async |cluster: &Cluster| {
        for (topic, count) in wanted {
            let holds = async || ledgers(cluster, topic, true).await.len() >= count;
            eventually("all ledgers are open", holds).await;
        }
    };
    half::commit(&before, &half::prepared(&before, "first").await).await.expect("committed");
    until_ready(&cluster).await;
    let (next, _segments) = cluster.another_broker("next", quick).await;
    cluster.broker.replace(next).expect("it runs").shutdown(TIMEOUT).await;
    until_ready(&cluster).await;

    cluster.store.set_partitioned(true);
    provisional(&cluster).await;
    let client = cluster.client().await;
    for id in [undecided, half::prepared(&client, "during").await] {
        half::commit(&client, &id).await.expect("committed");
    }
}
