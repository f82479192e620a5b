//! Replayed dead letters beside Kafka clients.

use geminga_proto::{admin::v1::ReplayDeadLettersRequest, reason::Reason, v1::SubscriptionType};

use super::{
    keys::{kafka_keyed, misplaced_key},
    *,
};
use crate::{
    console::{console, lag},
    harness::{Cluster, eventually, refused},
    messages::subscribed,
    replay::{picked, reject, rejected, replay, replaying, subscribe},
};

#[tokio::test]
async fn kafka_clients_pass_a_replayed_letter_and_their_own_group_must_be_replayed_to_all() {
    let cluster = Cluster::start_with(listens).await;
    let client = subscribed(&cluster, 1, SubscriptionType::Failover).await;
    rejected(&client, 2).await;
    let first = ReplayDeadLettersRequest { filter: Some(picked(&["0:0"])), ..replaying() };
    assert_eq!(replay(&client, first).await, (1, 0)); // 2
    // The group takes the subscription over, and has no member at the moment.
    let commits = async || Wire::to(cluster.broker()).await.commit("s", "t", 0, 3).await;
    eventually("the native consumer has left", async || commits().await == Code::NONE).await;
    assert_eq!(
        refused(console(&client).replay_dead_letters(replaying()).await),
        Reason::InvalidRequest
    );
    let for_all = ReplayDeadLettersRequest { all_subscriptions: true, ..replaying() };
    assert_eq!(replay(&client, for_all).await, (1, 0)); // 3
    let fetched = Wire::to(cluster.broker()).await.fetch("t", 0, 2).await;
    assert_eq!(values(&fetched), [(3, "1".to_owned())]);
}

#[tokio::test]
async fn a_replay_for_a_group_is_refused_on_partitions_that_it_has_not_committed() {
    let cluster = Cluster::start_with(listens).await;
    let client = subscribed(&cluster, 2, SubscriptionType::Failover).await;
    rejected(&client, 8).await;
    let commits = async || Wire::to(cluster.broker()).await.commit("s", "t", 0, 0).await;
    eventually("the native consumer has left", async || commits().await == Code::NONE).await;
    assert_eq!(
        refused(console(&client).replay_dead_letters(replaying()).await),
        Reason::InvalidRequest
    );
    let for_all = ReplayDeadLettersRequest { all_subscriptions: true, ..replaying() };
    assert_eq!(replay(&client, for_all).await, (8, 0));
}

#[tokio::test]
async fn a_replayed_key_returns_to_the_partition_that_its_producers_own_partitioner_chose() {
    let cluster = Cluster::start_with(listens).await;
    let (client, mut wire) = (cluster.client().await, Wire::to(cluster.broker()).await);
    wire.create("t", 16, &[]).await;
    subscribe(&client, "s", SubscriptionType::Shared).await;
    let (key, chosen) = misplaced_key();
    assert_eq!(wire.produce("t", chosen, kafka_keyed(key)).await, (Code::NONE, 0));
    reject(&client, 1, "no").await;
    eventually("it is copied", async || lag(&client).await.dead_letters == Some(1)).await;
    let for_all = ReplayDeadLettersRequest { all_subscriptions: true, ..replaying() };
    assert_eq!(replay(&client, for_all).await, (1, 0));
    assert_eq!(values(&wire.fetch("t", chosen, 1).await), [(1, "x".to_owned())]);
}
