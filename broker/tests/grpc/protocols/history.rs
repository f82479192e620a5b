//! The messages of every protocol are found, and its subscriptions give their state.

use geminga_proto::admin::v1::{FindMessagesRequest, MessageState};

use super::{Protocol, Sent, Subscription, TOPIC, retried, until, until_ok};
use crate::{
    harness::Cluster,
    history::{describe, find},
};

#[tokio::test]
async fn a_message_of_each_protocol_is_found_then_held_then_acknowledged() {
    for &protocol in Protocol::ALL {
        let cluster = Cluster::start_as(Protocol::configure_all).await;
        let client = cluster.client().await;
        client.topic(TOPIC, 1).await;
        let from = Subscription { topic: TOPIC, name: "s".into(), is_typed: false };
        let mut consumer = Box::pin(protocol.subscribe(&cluster, &from)).await;
        protocol.write(&cluster, TOPIC, &Sent::of("order 4711")).await.expect("stored");
        let request = FindMessagesRequest { text: "4711".into(), ..Default::default() };
        assert_eq!(find(&client, request).await.expect("found").0, ["t 0:0"], "{protocol:?}");

        let reaches = async |state: MessageState| {
            until_ok(async || {
                let all = describe(&client, TOPIC, 0).await.subscriptions;
                let is_reached =
                    all.iter().any(|one| one.subscription == "s" && one.state() == state);
                if is_reached { Ok(()) } else { Err(format!("{protocol:?}, {state:?}: {all:?}")) }
            })
            .await;
        };
        let seen = until("the message", async || consumer.receive(&from).await.ok()?.pop()).await;
        let commits = matches!(protocol, Protocol::Kafka | Protocol::Remoting);
        reaches(if commits { MessageState::Uncommitted } else { MessageState::Held }).await;
        retried(async || consumer.acknowledge(&from, &seen).await).await;
        reaches(MessageState::Acknowledged).await;
    }
}
