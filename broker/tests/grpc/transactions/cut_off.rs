//! A broker without the store cannot reach the coordinators that it has lost. Its refusals are transient, so its clients would repeat
//! their calls there for as long as the cut lasts, unless it steps aside (O8).

use std::time::Duration;

use geminga_broker::Broker;
use geminga_metadata::FaultyStore;
use geminga_proto::{
    admin::v1::DrainBrokerRequest,
    v1::{Settle, SubscriptionType, consume_frame::Frame, consume_reply::Reply},
};
use geminga_runtime::tasks::Tasks;
use tokio::time::{sleep, timeout};
use tonic_types::StatusExt;

use super::acks::ack;
use crate::{
    half::{commit, prepared},
    harness::{Client, Cluster, TIMEOUT, eventually},
    types::{TOPIC, accept, consumer, delivery, publish, settings},
};

/// The broker `cut` owns every segment, while `broker-0` is drained.
struct Two {
    cluster: Cluster,
    store: FaultyStore,
    _cut: (Broker, Tasks),
    at_cut: Client,
    at_other: Client,
}

impl Two {
    async fn start() -> Self {
        let cluster = Cluster::start().await;
        let store = cluster.own_store();
        let cut = cluster.broker_behind("cut", &store, |_| {}).await;
        let (at_cut, at_other) = (Client::of(&cut.0).await, cluster.client().await);
        let two = Self { cluster, store, _cut: cut, at_cut, at_other };
        let watched = || two.cluster.metric("geminga_broker_peers_watched");
        eventually("both are known", async || watched() == 2).await;
        two.drain_other(false).await;
        two.at_cut.topic("public/default/many", 32).await;
        eventually("everything is placed at one", async || {
            two.at_cut.placed("public/default/many").await.iter().all(|broker| broker == "cut")
        })
        .await;
        two.at_cut.topic(TOPIC, 1).await;
        two
    }

    async fn drain_other(&self, cancel: bool) {
        let request = DrainBrokerRequest { id: "broker-0".into(), cancel, balance: false };
        self.at_other.admin().drain_broker(request).await.expect("stored");
    }

    /// Returns once the claims of `cut` have ended.
    async fn cut_off(&self) {
        self.store.set_partitioned(true);
        self.drain_other(true).await;
        let has_ended = async || self.at_other.places(TOPIC).await[0].broker != "cut";
        eventually("its lease has ended", has_ended).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commit_of_a_half_message_is_sent_away_from_a_broker_that_is_cut_off() {
    let two = Two::start().await;
    let (first, second) = (prepared(&two.at_cut, "a").await, prepared(&two.at_cut, "b").await);
    commit(&two.at_cut, &prepared(&two.at_cut, "c").await).await.expect("committed");
    two.cut_off().await;
    eventually("it has taken over", async || commit(&two.at_other, &first).await.is_ok()).await;
    eventually("the caller is sent away", async || {
        let refused = commit(&two.at_cut, &second).await.expect_err("its ledgers are fenced");
        refused.get_details_error_info().is_none_or(|info| info.reason == "SHUTTING_DOWN")
    })
    .await;
    let committed = commit(&two.at_other, &second).await.expect("committed");
    assert!(!committed.duplicate);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ack_in_a_transaction_is_sent_away_from_a_broker_that_is_cut_off() {
    let (two, shared) = (Two::start().await, settings(SubscriptionType::Shared));
    let mut before = consumer(&two.at_cut, "one", &shared).await;
    publish(&two.at_cut, 1, 1).await;
    let held = delivery(&mut before).await;
    two.at_cut.commit(&two.at_cut.begin().await).await;
    two.cut_off().await;
    let txn = two.at_other.begin().await;
    let repeat = async {
        loop {
            let settle =
                Settle { token: 1, txn: txn.clone(), verb: Some(accept(&held)), unawaited: false };
            before.send(Frame::Settle(settle)).await;
            match before.reply().await {
                Ok(Some(Reply::SettleRefused(refused))) => {
                    assert!(refused.retry_safe, "{refused:?}");
                }
                Ok(Some(other)) => panic!("it has lost its coordinators: {other:?}"),
                Ok(None) | Err(_) => return,
            }
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(TIMEOUT, repeat).await.expect("the stream ends");
    let mut after = consumer(&two.at_other, "one", &shared).await;
    let again = delivery(&mut after).await;
    ack(&mut after, &txn, &again).await.expect("pending");
    two.at_other.commit(&txn).await;
}
