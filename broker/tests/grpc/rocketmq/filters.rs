//! Filters mean what they mean in RocketMQ. A widened one is in force for the next receive,
//! although the owner's dispatcher was not notified of it (L11).

use std::time::Duration;

use geminga_metadata::FaultPlan;
use geminga_rocketmq::pb::{self, Code, System};
use tokio::time::timeout;

use super::{
    TOPIC,
    client::{Mq, bodies, simple, without_waiting},
    started,
};
use crate::{
    harness::{Cluster, Pair, eventually},
    newer::kill_and_hold_level,
};

/// A receive of one message.
fn wanting(tags: &str) -> pb::ReceiveRequest {
    let filter = pb::Expression { language: pb::Syntax::Tag.into(), text: tags.into() };
    pb::ReceiveRequest { filter: Some(filter), batch_size: 1, ..simple("t", "g") }
}

async fn send(client: &Mq, tags: &[&str]) {
    for &tag in tags {
        client.send(tag, System { tag: Some(tag.into()), ..System::default() }).await;
    }
}

/// A group with the filter `a`, a client of the segment's owner, and one of a broker that the faults of the owner's store spare.
async fn narrow() -> (Pair, Mq, Mq) {
    // With this lease no bundle moves to the second broker.
    let lease_ttl = Duration::from_secs(600);
    let cluster = Cluster::start_with(|config| config.lease_ttl = lease_ttl).await;
    cluster.client().await.topic(TOPIC, 1).await;
    let at_owner = Mq::of(cluster.broker()).await;
    // This opens both of the segment's ledgers, so that it needs no store from here on.
    send(&at_owner, &["a"]).await;
    let first = at_owner.receive(wanting("a")).await;
    assert_eq!(at_owner.ack("g", &first[0]).await, Code::Ok);
    let store = cluster.own_store();
    let (other, other_segments) =
        cluster.broker_behind("broker-1", &store, |it| it.broker.lease_ttl = lease_ttl).await;
    let at_other = Mq::of(&other).await;
    assert!(at_other.receive(without_waiting(wanting("a"))).await.is_empty());
    (Pair { cluster, other, other_segments }, at_owner, at_other)
}

#[tokio::test]
async fn a_receive_applies_a_wider_filter_that_only_the_owners_cache_has() {
    let (pair, at_owner, at_other) = narrow().await;
    // Open watches go on. So the cache follows the store, but no read can notify the dispatcher.
    pair.cluster.store.set_plan(FaultPlan { unavailable: 1.0, ..FaultPlan::default() });
    let _empty_or_refused = at_other.try_receive(without_waiting(wanting("a || b"))).await;
    // Until then the owner tries to store the filter itself, and waits for its store.
    eventually("the owner's cache has the wider filter", async || {
        let received = at_owner.try_receive(without_waiting(wanting("a || b")));
        matches!(timeout(Duration::from_secs(1), received).await, Ok(Ok(_)))
    })
    .await;
    send(&at_owner, &["b", "a"]).await;
    assert_eq!(bodies(&at_owner.receive(wanting("a || b")).await), ["b"]);
}

#[tokio::test]
async fn a_relayed_receive_skips_nothing_at_an_owner_that_cannot_learn_of_its_wider_filter() {
    let (pair, at_owner, at_other) = narrow().await;
    send(&at_owner, &["b", "a"]).await;
    pair.cluster.store.set_partitioned(true);
    let early = at_other.try_receive(without_waiting(wanting("a || b"))).await;
    pair.cluster.store.set_partitioned(false);
    let first = match early {
        Ok(received) if !received.is_empty() => received,
        _ => at_other.receive(wanting("a || b")).await,
    };
    assert_eq!(bodies(&first), ["b"]);
}

fn selecting(group: &str, sql: &str) -> pb::ReceiveRequest {
    let filter = pb::Expression { language: pb::Syntax::Sql.into(), text: sql.into() };
    pb::ReceiveRequest { filter: Some(filter), ..simple("t", group) }
}

fn many_tags(count: usize) -> String {
    (0..count).map(|number| format!("tag-{number}||")).collect()
}

#[tokio::test]
async fn a_filter_reads_a_system_property_or_is_refused() {
    let (_cluster, client) = started().await;
    send(&client, &["other"]).await;
    let system = System {
        tag: Some("tag-7".into()),
        keys: vec!["k1".into(), "k2".into()],
        born_host: "tag-7".into(),
        message_group: Some("order".into()),
        trace_context: Some("trace".into()),
        ..System::default()
    };
    client.send("keyed", system).await;
    client.send("urgent", System { priority: Some(3), ..System::default() }).await;
    client.send("due", System { deliver_at: Some(pb::Time::of_ms(5)), ..System::default() }).await;
    for (group, sql, body) in [
        ("a", "KEYS = 'k1 k2' AND UNIQ_KEY = 'm' AND TRACE_CONTEXT = 'trace'", "keyed"),
        ("b", "1=1 AND __SHARDINGKEY = 'order' AND TAGS = __BORNHOST", "keyed"),
        ("c", "2 < _SYS_MSG_PRIORITY_", "urgent"),
        ("d", "TIMER_DELIVER_MS = 5L", "due"),
    ] {
        assert_eq!(bodies(&client.receive(selecting(group, sql)).await), [body], "{sql}");
    }
    let refused = client.try_receive(selecting("g", "BORN_TIMESTAMP > 0")).await;
    assert_eq!(refused.expect_err("refused").code(), Code::IllegalFilterExpression);
    assert_eq!(bodies(&client.receive(wanting(&many_tags(900))).await), ["keyed"]);
}

#[tokio::test]
async fn a_filter_that_an_older_broker_could_not_parse_waits_for_the_upgrade() {
    let (mut cluster, _) = started().await;
    kill_and_hold_level(&mut cluster, 16).await;
    cluster.start_broker(|_| {}).await;
    let client = Mq::of(cluster.broker()).await;
    for request in [selecting("g", "a = b"), wanting(&many_tags(99))] {
        let status = client.try_receive(request).await.expect_err("refused");
        assert!(status.message.contains("until every node is upgraded"), "{status:?}");
    }
    client.send("keyed", System { keys: vec!["k".into()], ..System::default() }).await;
    assert_eq!(bodies(&client.receive(selecting("g", "1=1 AND KEYS = 'k'")).await), ["keyed"]);
}
