//! Members and queue locks. The rules that depend on time are tested beside the roster.

use geminga_metadata::{Key, MetadataStore, RangeRequest, keys};
use geminga_rocketmq::remoting::{Code, Command, code};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{Remote, TOPIC, listening, started};
use crate::{
    access,
    harness::{Cluster, Pair, TIMEOUT, eventually},
};

fn heartbeat_of(id: &str, group: &str, tags: &str) -> Command {
    let consumer = json!({
        "groupName": group,
        "consumeType": "CONSUME_PASSIVELY",
        "messageModel": "CLUSTERING",
        "subscriptionDataSet": [
            { "topic": "t", "subString": tags },
            { "topic": format!("%RETRY%{group}"), "subString": "*" },
        ],
    });
    let body = json!({ "clientID": id, "consumerDataSet": [consumer] });
    Command::new(code::HEART_BEAT).with_json(&body)
}

fn heartbeat(id: &str) -> Command {
    heartbeat_of(id, "g", "*")
}

fn unregister(id: &str) -> Command {
    Command::new(code::UNREGISTER_CLIENT).with("clientID", id).with("consumerGroup", "g")
}

fn list() -> Command {
    Command::new(code::GET_CONSUMER_LIST_BY_GROUP).with("consumerGroup", "g")
}

fn queues(topic: &str) -> Value {
    json!([{ "brokerName": "geminga", "queueId": 0, "topic": topic }])
}

fn about_queue(code: i32, id: &str, topic: &str) -> Command {
    let body = json!({ "clientId": id, "consumerGroup": "g", "mqSet": queues(topic) });
    Command::new(code).with_json(&body)
}

/// A field of the first answer that is no error. Clients ask again after errors too.
async fn field(remote: &mut Remote, request: Command, name: &str) -> Value {
    let answered = async {
        loop {
            let answer = remote.call(request.clone()).await;
            if answer.code == 0 {
                break answer.json::<Value>().expect("JSON")[name].clone();
            }
        }
    };
    timeout(TIMEOUT, answered).await.expect("an answer")
}

async fn ids(remote: &mut Remote) -> Value {
    field(remote, list(), "consumerIdList").await
}

async fn locks(remote: &mut Remote, id: &str, topic: &str) -> bool {
    field(remote, about_queue(code::LOCK_BATCH_MQ, id, topic), "lockOKMQSet").await == queues(topic)
}

async fn notified(remote: &mut Remote) {
    let request = remote.pushed().await;
    assert_eq!(request.code, code::NOTIFY_CONSUMER_IDS_CHANGED);
    assert!(request.is_one_way() && request.get("consumerGroup") == Some("g"));
}

async fn notified_of(remote: &mut Remote, expected: &[&str]) {
    notified(remote).await;
    while ids(remote).await != json!(expected) {
        notified(remote).await;
    }
}

async fn count(cluster: &Cluster, prefix: Key) -> usize {
    let all = RangeRequest { prefix, after: None, limit: 0, at: None };
    cluster.store.range(all).await.expect("read").items.len()
}

/// The members `a` and `b`, each at its own broker.
async fn two_members() -> (Pair, Remote, Remote) {
    let pair = Pair::start(listening).await;
    let (mut a, mut b) = (Remote::to(pair.cluster.broker()).await, Remote::to(&pair.other).await);
    a.ok(heartbeat("a")).await;
    b.ok(heartbeat("b")).await;
    notified_of(&mut a, &["a", "b"]).await;
    notified_of(&mut b, &["a", "b"]).await;
    (pair, a, b)
}

#[tokio::test]
async fn members_at_two_brokers_are_notified_of_each_other_and_leave_nothing_behind() {
    let (pair, a, mut b) = two_members().await;
    assert_eq!(count(&pair.cluster, keys::rosters()).await, 1);
    assert_eq!(count(&pair.cluster, keys::kafka_groups()).await, 0);
    drop(a);
    notified_of(&mut b, &["b"]).await;
    b.ok(unregister("b")).await;
    eventually("it is deleted", async || count(&pair.cluster, keys::rosters()).await == 0).await;
}

#[tokio::test]
async fn a_queue_has_one_holder_across_brokers_and_renewals_write_nothing() {
    let (pair, mut a, mut b) = two_members().await;
    assert!(locks(&mut a, "a", "t").await && !locks(&mut b, "b", "t").await);
    let writes = || pair.cluster.metric("geminga_broker_rocketmq_roster_writes_total");
    let before = writes();
    a.ok(heartbeat("a")).await;
    b.ok(about_queue(code::UNLOCK_BATCH_MQ, "b", "t")).await;
    assert!(!locks(&mut b, "b", "t").await && locks(&mut a, "a", "t").await);
    assert!(before > 0 && writes() == before);
    a.one_way(about_queue(code::UNLOCK_BATCH_MQ, "a", "t")).await;
    notified(&mut b).await;
    while !locks(&mut b, "b", "t").await {
        notified(&mut b).await;
    }
    assert!(!locks(&mut a, "a", "t").await);
}

#[tokio::test]
async fn a_restart_keeps_all_members_their_filter_and_their_locks() {
    for is_killed in [false, true] {
        let (mut cluster, mut a) = started().await;
        let mut b = Remote::to(cluster.broker()).await;
        a.ok(heartbeat_of("a", "g", "x")).await;
        b.ok(heartbeat_of("b", "g", "x")).await;
        assert!(locks(&mut a, "a", "t").await);
        if is_killed {
            cluster.kill().await;
        } else {
            cluster.broker.take().expect("it runs").shutdown(TIMEOUT).await;
        }
        cluster.start_broker(|settings| listening(&mut settings.broker)).await;
        let (mut a, mut b) =
            (Remote::to(cluster.broker()).await, Remote::to(cluster.broker()).await);
        assert_eq!(ids(&mut a).await, json!(["a", "b"]));
        let pull = Command::new(code::PULL_MESSAGE).with("consumerGroup", "g").with("topic", "t");
        let zeros = ["queueId", "queueOffset", "sysFlag", "commitOffset", "suspendTimeoutMillis"];
        let pull = zeros.into_iter().fold(pull, |pull, name| pull.with(name, 0));
        assert_eq!(a.call(pull.with("maxMsgNums", 32)).await.code, Code::PullNotFound as i32);
        assert!(!locks(&mut b, "b", "t").await && locks(&mut a, "a", "t").await);
    }
}

#[tokio::test]
async fn a_group_goes_on_without_the_metadata_store_and_a_new_member_joins_afterwards() {
    let (cluster, mut a) = started().await;
    let mut b = Remote::to(cluster.broker()).await;
    a.ok(heartbeat("a")).await;
    assert!(locks(&mut a, "a", "t").await);
    cluster.store.set_partitioned(true);
    b.ok(heartbeat("b")).await;
    let new = b.call(about_queue(code::LOCK_BATCH_MQ, "b", "%RETRY%g")).await;
    assert_eq!(new.code, Code::ServiceNotAvailable as i32);
    assert!(locks(&mut a, "a", "t").await);
    assert_eq!(ids(&mut a).await, json!(["a"]));
    cluster.store.set_partitioned(false);
    notified_of(&mut b, &["a", "b"]).await;
}

#[tokio::test]
async fn only_a_consumer_of_the_group_joins_lists_locks_and_unregisters() {
    let cluster = Cluster::start_with(|config| {
        listening(config);
        access::on(config);
    })
    .await;
    cluster.showing(access::ADMIN_TOKEN).await.topic(TOPIC, 1).await;
    let (mut a, mut b) = (Remote::to(cluster.broker()).await, Remote::to(cluster.broker()).await);
    a.token = Some(cluster.user("a", &["consume public/default/t:g"]).await);
    b.token = Some(cluster.user("b", &["consume public/default/t:h"]).await);
    a.ok(heartbeat("a")).await;
    assert!(locks(&mut a, "a", "%RETRY%g").await);
    for request in [
        heartbeat("b"),
        heartbeat_of("b", "other%h", "*"),
        list(),
        unregister("a"),
        about_queue(code::LOCK_BATCH_MQ, "b", "t"),
        about_queue(code::UNLOCK_BATCH_MQ, "a", "%RETRY%g"),
    ] {
        assert_eq!(b.call(request.clone()).await.code, Code::NoPermission as i32, "{request:?}");
    }
    assert_eq!(ids(&mut a).await, json!(["a"]));
}

#[tokio::test]
async fn a_heartbeat_beyond_a_limit_is_refused_and_stores_nothing() {
    let (cluster, mut remote) = started().await;
    for (request, cause) in [
        (heartbeat(&"a".repeat(256)), "a client id"),
        (heartbeat_of("a", "g", &"x".repeat(600 << 10)), "several groups"),
        (heartbeat_of("a", "g", &"x".repeat(1 << 20)), "a heartbeat"),
        (list(), "no members"),
    ] {
        let answer = remote.call(request).await;
        assert!(answer.code != 0 && answer.remark.contains(cause), "{answer:?}");
    }
    assert_eq!(count(&cluster, keys::rosters()).await, 0);
}
