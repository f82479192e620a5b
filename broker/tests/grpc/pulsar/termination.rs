//! Terminated topics (DD7, DD8).

use geminga_proto::{
    admin::v1::{DeleteTopicRequest, DescribeSubscriptionRequest},
    reason::Reason,
    v1::{DoneRequest, SubscriptionType, done_request::Reject},
};
use serde_json::{Value, json};

use super::*;
use crate::{
    half::{commit, prepare, prepared},
    harness::{fact, refused},
    messages::{doing, done, ids, message, receive_all, send, sending, subscribed},
    pulsar_admin::{get, run},
    replay::rejected,
    rest,
};

/// `path` begins with a topic's full name.
async fn post(cluster: &Cluster, path: &str) -> Value {
    let path = format!("/admin/v2/persistent/{path}");
    let (status, answer) = rest::post(cluster, &path, json!({})).await;
    assert_eq!(status, 200, "{path}: {answer}");
    answer
}

async fn terminate(cluster: &Cluster, topic: &str) -> (i64, i64) {
    let id = post(cluster, &format!("{topic}/terminate")).await;
    (id["ledgerId"].as_i64().expect("a ledger"), id["entryId"].as_i64().expect("an entry"))
}

async fn ack(wire: &mut Wire, consumer_id: u64, entry: (i64, i64)) {
    let ack = pb::Ack { consumer_id, ids: vec![id(entry, &[])], ..Default::default() };
    assert_eq!(wire.ack(ack).await, None);
}

/// The consumer that is notified next.
async fn reached_end(wire: &mut Wire) -> u64 {
    wire.next::<pb::ReachedEndOfTopic>(Kind::ReachedEndOfTopic).await.expect("the end").consumer_id
}

fn has_reached_end(wire: &Wire) -> bool {
    wire.later.iter().any(|frame| frame.kind == Kind::ReachedEndOfTopic)
}

async fn assert_refuses_rest(cluster: &Cluster) {
    let path = format!("/v1/topics/{TOPIC}/messages");
    // After a restart the segment is loading at first.
    eventually("the refusal names the termination", async || {
        let late = json!({"messages": [{"value": "late"}]});
        let (status, answer) = rest::post(cluster, &path, late).await;
        assert_ne!(status, 200, "{answer}");
        answer.to_string().contains("the topic was terminated")
    })
    .await;
}

#[tokio::test]
async fn a_terminated_topic_takes_no_message_even_after_a_restart_and_its_consumers_reach_the_end()
{
    let (mut cluster, mut wire) = start().await;
    wire.subscribe(&consumer(0, "t", Sharing::Shared), 0).await.expect("subscribed");
    wire.open(&producer(0, "t")).await.expect("opened");
    let (first, last) = (wire.publish(&single("a")).await, wire.publish(&batch(3)).await);
    assert_eq!(terminate(&cluster, TOPIC).await, last);

    wire.write(Kind::Send, &pb::Send::default(), &single("late")).await;
    wire.next::<pb::CloseProducer>(Kind::CloseProducer).await.expect("it must reconnect");
    assert_eq!(code(wire.open(&producer(0, "t")).await), ServerError::TopicTerminatedError);
    assert_refuses_rest(&cluster).await;

    cluster.kill().await;
    cluster.start_broker(|settings| listens(&mut settings.broker)).await;
    assert_refuses_rest(&cluster).await;
    let mut wire = Wire::to(cluster.broker()).await;
    assert_eq!(code(wire.open(&producer(0, "t")).await), ServerError::TopicTerminatedError);
    assert_eq!(terminate(&cluster, TOPIC).await, last);
    let stats = get(&cluster, &format!("persistent/{TOPIC}/internalStats")).await;
    assert_eq!(stats["state"], "Terminated");

    // Consumer 0 gets both entries, 1 nothing, and 2 is a reader.
    wire.subscribe(&consumer(0, "t", Sharing::Shared), 10).await.expect("subscribed");
    assert_eq!([wire.receive().await.id, wire.receive().await.id], [first, last]);
    wire.subscribe(&consumer(1, "t", Sharing::Shared), 10).await.expect("subscribed");
    wire.subscribe(&reader(2, "t", EARLIEST), 10).await.expect("subscribed");
    assert_eq!([wire.receive().await.id, wire.receive().await.id], [first, last]);
    ack(&mut wire, 0, last).await;
    ack(&mut wire, 2, first).await;
    assert!(!has_reached_end(&wire));
    ack(&mut wire, 2, last).await;
    assert_eq!(reached_end(&mut wire).await, 2);
    assert!(!has_reached_end(&wire));
    ack(&mut wire, 0, first).await;
    let mut notified = [reached_end(&mut wire).await, reached_end(&mut wire).await];
    notified.sort_unstable();
    assert_eq!(notified, [0, 1]);

    drop(wire);
    run(&cluster, &[(204, "DELETE @?force=true", ""), (204, "PUT @", "")]).await;
    let mut wire = Wire::to(cluster.broker()).await;
    wire.open(&producer(0, "t")).await.expect("the next topic of this name is open");
    wire.publish(&single("again")).await;
}

#[tokio::test]
async fn partitions_are_terminated_one_by_one_or_together_and_the_topic_gains_no_more() {
    let (cluster, mut wire) = start().await;
    let steps = [
        (204, "PUT @/partitions", "2"),
        (405, "POST @/terminate", ""),
        (405, "POST @-partition-0/terminate/partitions", ""),
        (200, "POST @-partition-0/terminate", ""),
        (400, "POST @/partitions", "3"),
    ];
    run(&cluster, &steps).await;
    let opened = wire.open(&producer(0, "t-partition-0")).await;
    assert_eq!(code(opened), ServerError::TopicTerminatedError);
    wire.open(&producer(0, "t-partition-1")).await.expect("opened");
    let (ledger, entry) = wire.publish(&single("a")).await;
    let last = |entry: i64| json!({"ledgerId": ledger, "entryId": entry, "partitionIndex": -1});
    let answer = post(&cluster, &format!("{TOPIC}/terminate/partitions")).await;
    assert_eq!(answer, json!({"0": last(-1), "1": last(entry)}));
    assert_refuses_rest(&cluster).await;
}

#[tokio::test]
async fn a_transaction_that_was_open_at_the_termination_commits() {
    let (cluster, mut wire) = start().await;
    wire.subscribe(&consumer(0, "t", Sharing::Exclusive), 10).await.expect("subscribed");
    wire.open(&producer(0, "t")).await.expect("opened");
    let begun = wire.ask(Kind::NewTxn, &pb::NewTxn::default(), Kind::NewTxnResponse).await;
    let begun: pb::TxnResponse = begun.expect("begun");
    let (txn_high, txn_low) = (Some(begun.txn_high), Some(begun.txn_low));
    let within = pb::Send { txn_high, txn_low, ..Default::default() };
    let last = wire.publish_as(within, &single("a")).await;
    assert_eq!(terminate(&cluster, TOPIC).await, last);

    let end = pb::EndTxn { request_id: 0, txn_high, txn_low, aborts: Some(false) };
    let ended = wire.ask::<pb::TxnResponse>(Kind::EndTxn, &end, Kind::EndTxnResponse).await;
    assert_eq!(ended.expect("a response").error, None);
    assert_eq!(wire.receive().await.id, last);
    assert!(!has_reached_end(&wire));
    ack(&mut wire, 0, last).await;
    assert_eq!(reached_end(&mut wire).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_half_message_for_a_terminated_topic_stays_undecided_and_a_new_one_is_refused() {
    let cluster = Cluster::start().await;
    let client = subscribed(&cluster, 1, SubscriptionType::Shared).await;
    let half = prepared(&client, "kept").await;
    terminate(&cluster, TOPIC).await;
    // A message that was gone would give another reason the second time.
    for _ in 0..2 {
        assert_eq!(refused(commit(&client, &half).await), Reason::InvalidRequest);
    }
    let late = prepare(&client, message("k", "late"), 0).await;
    assert_eq!(fact(&late.expect_err("refused"), "terminated"), "true");
}

#[tokio::test]
async fn a_dead_letter_waits_while_its_topic_is_terminated() {
    let cluster = Cluster::start().await;
    let client = subscribed(&cluster, 1, SubscriptionType::Shared).await;
    rejected(&client, 1).await;
    let name = format!("{TOPIC}~s~dlq");
    terminate(&cluster, &name).await;
    send(&client, sending([message("k", "kept")])).await.expect("stored");
    let reject = ids(&receive_all(&client, 1).await).into_iter();
    let reject = reject.map(|id| Reject { id, reason: "no".into() }).collect();
    done(&client, DoneRequest { reject, ..doing() }).await.expect("answered");
    let refusals = || cluster.metric(r#"geminga_broker_refused_total{reason="INVALID_REQUEST"}"#);
    eventually("it is tried again", async || refusals() >= 2).await;
    let backlog = async || {
        let request = DescribeSubscriptionRequest { topic: TOPIC.into(), name: "s".into() };
        let found = client.admin().describe_subscription(request).await.expect("described");
        found.into_inner().cursors[0].backlog_messages
    };
    assert_eq!(backlog().await, 1);

    client.admin().delete_topic(DeleteTopicRequest { name }).await.expect("deleted");
    eventually("the next topic has it", async || backlog().await == 0).await;
}

#[tokio::test]
async fn no_topic_is_terminated_below_feature_level_18() {
    let mut cluster = Cluster::start().await;
    crate::newer::kill_and_hold_level(&mut cluster, 17).await;
    cluster.start_broker(|settings| settings.broker.feature_level_max = 17).await;
    run(&cluster, &[(204, "PUT @", ""), (412, "POST @/terminate", "")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_half_message_is_refused_if_its_key_belongs_to_a_terminated_partition() {
    let cluster = Cluster::start().await;
    let client = subscribed(&cluster, 2, SubscriptionType::Shared).await;
    terminate(&cluster, &format!("{TOPIC}-partition-0")).await;
    let mut confirmed = 0;
    for key in 0..20_u32 {
        match prepare(&client, message(key, "x"), 0).await {
            Ok(half) => {
                assert_eq!(commit(&client, &half).await.expect("committed").segment, 1);
                confirmed += 1;
            }
            Err(status) => assert_eq!(fact(&status, "terminated"), "true"),
        }
    }
    assert!((1..20).contains(&confirmed), "{confirmed}");
}
