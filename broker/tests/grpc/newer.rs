//! Data that a newer version sent or stored is refused by name or ignored, and never misread.

use geminga_metadata::{Cluster as ClusterRecord, MetadataStore, Op, Txn, keys};
use geminga_proto::{
    FEATURE_LEVEL,
    names::SubscriptionName,
    reason::Reason,
    storage::v1::{Broker, SubscriptionValue, subscription_value::State},
    v1::{
        BacklogAction, ConsumeFrame, Header, OpenConsume, OpenPublish, Ping, Policies,
        PublishFrame, PublishRequest, Record, RecordBatch, SubscriptionSettings, consume_frame,
        consume_reply, publish_frame, publish_reply,
    },
};
use prost::Message;

use crate::harness::{Cluster, batch, eventually, open_consume, reason, refused};

const TOPIC: &str = "public/default/t";

#[tokio::test]
async fn a_frame_of_an_unknown_kind_is_passed_by_if_its_sender_is_newer_and_refused_if_not() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    for (feature_level, newer) in [(0, false), (FEATURE_LEVEL, false), (FEATURE_LEVEL + 1, true)] {
        let open = OpenPublish { topic: TOPIC.into(), feature_level, ..OpenPublish::default() };
        let mut producer = client.open_producer(open).await.expect("opened");
        assert_eq!(producer.opened.feature_level, FEATURE_LEVEL);
        producer.raw.frames.send(PublishFrame { frame: None }).await.expect("sent");
        let ping = publish_frame::Frame::Ping(Ping { token: 7 });
        producer.raw.send(ping).await;
        let open = OpenConsume { feature_level, ..open_consume(TOPIC, "s") };
        let mut consumer = client.open_consumer(open).await.expect("opened");
        consumer.frames.send(ConsumeFrame { frame: None }).await.expect("sent");
        consumer.send(consume_frame::Frame::Ping(Ping { token: 7 })).await;
        if newer {
            while producer.raw.reply().await.expect("it goes on")
                != Some(publish_reply::Reply::Pong(Ping { token: 7 }))
            {}
            while consumer.reply().await.expect("it goes on")
                != Some(consume_reply::Reply::Pong(Ping { token: 7 }))
            {}
        } else {
            let ended = producer.raw.reply().await.expect_err("refused");
            assert_eq!(reason(&ended), Reason::UnexpectedFrame);
            let ended = consumer.reply().await.expect_err("refused");
            assert_eq!(reason(&ended), Reason::UnexpectedFrame);
        }
    }
}

#[tokio::test]
async fn a_subscription_of_an_unknown_type_or_state_is_left_alone_and_its_topic_goes_on() {
    let mut cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    client.producer(TOPIC).await.publish(1, "x").await;
    let topic = cluster.topic_id(TOPIC).await;
    let key = |name| keys::subscription(topic, &SubscriptionName::parse(name).expect("valid"));
    let value = |id, state, kind| SubscriptionValue {
        format: 1,
        id,
        state,
        settings: Some(SubscriptionSettings { r#type: kind, ..SubscriptionSettings::default() }),
        ..SubscriptionValue::default()
    };
    let stored = [
        ("type", value(1 << 40, State::Ready.into(), 9)),
        ("state", value(2 << 40, 9, 1)),
        ("format", SubscriptionValue { format: 2, ..value(3 << 40, 1, 1) }),
    ];
    for (name, value) in &stored {
        let put = Op::put(key(name), value.encode_to_vec());
        cluster.store.txn(Txn::new().then(put)).await.expect("written");
    }
    // The next owner reads all of the stored values before it serves.
    cluster.kill().await;
    cluster.start_broker(|_| {}).await;
    let client = cluster.client().await;
    let mut consumer = loop {
        match client.open_consumer(open_consume(TOPIC, "known")).await {
            Ok(consumer) => break consumer,
            Err(status) => assert_eq!(reason(&status), Reason::SegmentLoading),
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    };
    consumer.credit(1, 1 << 20).await;
    assert_eq!(consumer.delivery().await, [0]);
    for (name, value) in &stored {
        for create_at in [None, Some(1)] {
            let open = OpenConsume { create_at, ..open_consume(TOPIC, name) };
            assert_eq!(refused(client.open_consumer(open).await), Reason::NewerVersion, "{name}");
        }
        let (_, found) = cluster.store.get(&key(name)).await.expect("read");
        assert_eq!(found.expect("still there").value, value.encode_to_vec(), "{name}");
    }
}

#[tokio::test]
async fn a_value_that_no_version_gives_a_meaning_is_refused_in_requests() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    for action in [-(BacklogAction::EvictOldest as i32), 9] {
        let policies = Policies { backlog_action: Some(action), ..Policies::default() };
        let request = geminga_proto::admin::v1::SetPoliciesRequest {
            scope: TOPIC.into(),
            policies: Some(policies),
            unset: vec![],
        };
        let set = client.admin().set_policies(request).await;
        assert_eq!(refused(set), Reason::InvalidRequest, "action {action}");
    }
    let open = OpenPublish { topic: TOPIC.into(), route: 9, ..OpenPublish::default() };
    assert_eq!(refused(client.open_producer(open).await), Reason::InvalidRequest);
    let open = OpenConsume { route: 9, ..open_consume(TOPIC, "s") };
    assert_eq!(refused(client.open_consumer(open).await), Reason::InvalidRequest);
}

/// The cluster stores up to this feature level.
pub(crate) async fn set_level(cluster: &Cluster, feature_level: u32) {
    let (_, stored) = cluster.store.get(&keys::cluster()).await.expect("read");
    let now = ClusterRecord::decode(&stored.expect("there").value).expect("sound");
    let then = ClusterRecord { feature_level, ..now }.encode();
    cluster.store.txn(Txn::new().then(Op::put(keys::cluster(), then))).await.expect("stored");
}

/// Kills the broker, and registers an older one that keeps the cluster at this feature level.
pub(crate) async fn kill_and_hold_level(cluster: &mut Cluster, feature_level: u32) {
    cluster.kill().await;
    set_level(cluster, feature_level).await;
    let older = Broker { format: 1, feature_level, draining: true, ..Broker::default() };
    let older = Op::put(keys::broker("older"), older.encode_to_vec());
    cluster.store.txn(Txn::new().then(older)).await.expect("stored");
}

/// Lets the feature level rise after [`kill_and_hold_level`].
pub(crate) async fn remove_older_broker(cluster: &Cluster) {
    cluster.store.txn(Txn::new().then(Op::Delete(keys::broker("older")))).await.expect("deleted");
}

#[tokio::test]
async fn a_held_cluster_keeps_its_feature_level_until_the_hold_is_lifted() {
    let status = async |cluster: &Cluster| {
        let request = geminga_proto::admin::v1::DescribeClusterRequest {};
        cluster.client().await.admin().describe_cluster(request).await.expect("status").into_inner()
    };
    let mut cluster = Cluster::start().await;
    cluster.kill().await;
    set_level(&cluster, 1).await;
    cluster.start_broker(|settings| settings.broker.feature_level_max = 9).await;
    // A raise is one step, so a level that has risen to 9 was not about to rise further.
    eventually("the level rises", || async { status(&cluster).await.feature_level > 1 }).await;
    let held = status(&cluster).await;
    assert_eq!(held.feature_level, 9);
    let advice = "held at 9 by cluster.feature_level_max on broker-0";
    assert!(held.advice.concat().contains(advice), "{held:?}");

    cluster.kill().await;
    cluster.start_broker(|_| {}).await;
    let is_lifted = || async { status(&cluster).await.feature_level == FEATURE_LEVEL };
    eventually("the level rises to this version's", is_lifted).await;
    assert_eq!(status(&cluster).await.advice, [""; 0]);
}

#[tokio::test]
async fn fields_that_an_older_broker_would_drop_are_refused_until_the_last_one_is_upgraded() {
    let mut cluster = Cluster::start().await;
    cluster.client().await.topic(TOPIC, 1).await;
    kill_and_hold_level(&mut cluster, 1).await;
    cluster.start_broker(|_| {}).await;
    let client = cluster.client().await;
    let header = Header { name: "a".into(), value: vec![0xff].into() };
    let newer = Record { more_headers: vec![header], ..Record::default() };
    let newer = RecordBatch { records: vec![newer] }.encode_to_vec();
    let publish = async |payload: &[u8]| {
        let batch = Some(batch(0, 1, payload.to_vec()));
        let request = PublishRequest { topic: TOPIC.into(), batch, ..PublishRequest::default() };
        client.publisher().publish(request).await
    };
    let mut producer = client.producer(TOPIC).await;
    assert_eq!(producer.opened.feature_level, 1);
    producer.publish(1, "as ever").await;
    assert_eq!(refused(publish(&newer).await), Reason::InvalidRequest);
    producer.send(1, newer.clone()).await;
    match producer.raw.reply().await.expect("it goes on") {
        Some(publish_reply::Reply::Refused(refused)) => {
            assert_eq!(refused.reason, Reason::InvalidRequest.as_str());
        }
        other => panic!("not refused: {other:?}"),
    }
    // The broker itself looks some seconds later.
    set_level(&cluster, FEATURE_LEVEL).await;
    publish(&newer).await.expect("every member can read it");
}
