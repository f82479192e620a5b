//! The service for RocketMQ clients, called as they call it. The real clients are in `tests/rocketmq`.

pub(crate) mod adapter;
pub(crate) mod client;
mod consumers;
pub(crate) mod delayed;
mod filters;
mod producers;
mod scheduled;

use geminga_metadata::{MetadataStore, Op, Txn, keys};
use geminga_proto::{
    admin::v1::CreateSubscriptionRequest,
    storage::v1::TopicValue,
    v1::{SubscriptionSettings, SubscriptionStart},
};
use prost::Message;

use self::client::Mq;
use crate::harness::{Client, Cluster, TIMEOUT};

/// RocketMQ's clients call it `t`.
const TOPIC: &str = "public/default/t";

/// A broker with the topic, and a client.
async fn started() -> (Cluster, Mq) {
    let cluster = Cluster::start().await;
    cluster.client().await.topic(TOPIC, 1).await;
    let client = Mq::of(cluster.broker()).await;
    (cluster, client)
}

/// Restarts the broker, and makes the topic so old that further groups begin at the latest message.
pub(crate) async fn restart_with_old_topic(cluster: &mut Cluster) {
    restart_after_hours(cluster, 72).await;
}

/// Restarts the broker, and makes the topic older meanwhile.
async fn restart_after_hours(cluster: &mut Cluster, hours: u64) {
    let (key, store) = (keys::topic(cluster.topic_id(TOPIC).await), cluster.own_store());
    cluster.broker.take().expect("it runs").shutdown(TIMEOUT).await;
    let stored = store.get(&key).await.expect("read").1.expect("there");
    let mut topic = TopicValue::decode(stored.value).expect("a topic");
    topic.created_at_ms -= hours * 3_600_000;
    store.txn(Txn::new().then(Op::put(key, topic.encode_to_vec()))).await.expect("stored");
    cluster.start_broker(|_| {}).await;
}

/// Creates a group beforehand, at the earliest message.
async fn create_group(admin: &Client, topic: &str, name: &str, settings: SubscriptionSettings) {
    let request = CreateSubscriptionRequest {
        topic: topic.into(),
        name: name.into(),
        start: SubscriptionStart::Earliest.into(),
        settings: Some(settings),
        queue: None,
    };
    admin.admin().create_subscription(request).await.expect("created");
}
