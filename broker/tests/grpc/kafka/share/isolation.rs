//! Groups with `share.isolation.level=read_uncommitted`.

use geminga_metadata::{MetadataStore, Op, Txn, keys};
use geminga_proto::{
    names::NamespaceName,
    storage::v1::{GroupConfigs, NamespaceValue},
};
use prost::Message;

use super::*;
use crate::{
    newer::{kill_and_hold_level, remove_older_broker},
    types::TOPIC,
};

const UNCOMMITTED: (&str, &str) = ("share.isolation.level", "read_uncommitted");
const COMMITTED: (&str, &str) = (UNCOMMITTED.0, "read_committed");

async fn shown_level(wire: &mut Wire) -> String {
    let resources = vec![ConfigResource {
        resource_type: 32,
        resource_name: "s".into(),
        configuration_keys: None,
    }];
    let mut all = wire.ask(DescribeConfigsRequest { resources, ..Default::default() }).await;
    let found = all.results.remove(0).configs.into_iter().find(|one| one.name == UNCOMMITTED.0);
    found.and_then(|one| one.value).expect("it is shown")
}

/// Publishes a message in a transaction that aborts, and a plain one behind it.
async fn abort_one(cluster: &Cluster, wire: &mut Wire) {
    let client = cluster.client().await;
    let aborted = client.begin().await;
    client.producer(TOPIC).await.publish_in(&aborted, 1, "aborted").await;
    client.abort(&aborted).await;
    wire.produce("t", 0, plain(&["behind"])).await;
}

#[tokio::test]
async fn a_member_gets_and_settles_the_records_of_open_and_aborted_transactions_also_after_a_crash()
{
    let (mut cluster, mut wire) = filled(&["first"], &[UNCOMMITTED]).await;
    abort_one(&cluster, &mut wire).await;
    let client = cluster.client().await;
    let open = client.begin().await;
    let mut producer = client.producer(TOPIC).await;
    producer.publish_in(&open, 1, "done").await;
    producer.publish_in(&open, 1, "again").await;
    let mut member = Member::join(cluster.broker(), "m").await;
    assert_eq!(wire.share_offsets().await, [(0, 5)]);
    let all = member.take(5).await;
    let expected = [("first", 1), ("aborted", 1), ("behind", 1), ("done", 1), ("again", 1)];
    assert_eq!(counts(&all), expected);
    let verdicts = [ACCEPT, RELEASE, ACCEPT, ACCEPT, RELEASE];
    assert_eq!(member.acknowledge(&all, &verdicts).await, Code::NONE);
    assert_eq!(wire.share_offsets().await, [(1, 2)]);

    cluster.kill().await;
    cluster.start_broker(|settings| short_grace(&mut settings.broker)).await;
    let mut member = Member::join_by(Wire::to(cluster.broker()).await, "m", 7).await;
    let mut again = member.take(2).await;
    again.sort_unstable();
    assert_eq!(counts(&again), [("aborted", 2), ("again", 2)]);
    assert_eq!(member.acknowledge(&again, &[REJECT]).await, Code::NONE);
    assert_eq!(letters(cluster.broker()).await, ["aborted", "again"]);
}

#[tokio::test]
async fn a_change_of_the_level_applies_to_the_records_that_are_not_settled() {
    let (cluster, mut wire) = filled(&["first"], &[]).await;
    let client = cluster.client().await;
    let open = client.begin().await;
    client.producer(TOPIC).await.publish_in(&open, 1, "open").await;
    wire.produce("t", 0, plain(&["last"])).await;
    let mut member = Member::join(cluster.broker(), "m").await;
    let mut all = member.take(2).await;
    assert_eq!(member.acknowledge(&all, &[ACCEPT]).await, Code::NONE);
    assert_eq!(wire.configure_share_group(&[UNCOMMITTED]).await, Code::NONE);
    assert_eq!(shown_level(&mut wire).await, UNCOMMITTED.1);
    all.extend(member.take(1).await);
    assert_eq!(member.acknowledge(&all[2..], &[ACCEPT]).await, Code::NONE);
    assert_eq!(wire.share_offsets().await, [(3, 0)]);

    abort_one(&cluster, &mut wire).await;
    assert_eq!(wire.configure_share_group(&[COMMITTED]).await, Code::NONE);
    all.extend(member.take(1).await);
    assert_eq!(counts(&all), [("first", 1), ("last", 1), ("open", 1), ("behind", 1)]);
}

#[tokio::test]
async fn a_group_that_stored_the_level_when_it_had_no_effect_reads_committed_records_and_says_so() {
    let (cluster, mut wire) = filled(&["first"], &[]).await;
    abort_one(&cluster, &mut wire).await;
    let key = keys::namespace(&NamespaceName::parse("public/default").expect("a name"));
    let stored = cluster.own_store().get(&key).await.expect("read").1.expect("it exists");
    let mut value = NamespaceValue::decode(&stored.value[..]).expect("decoded");
    let configs = [EARLIEST, UNCOMMITTED].map(|(name, value)| (name.to_owned(), value.to_owned()));
    value.group_configs.insert("s".into(), GroupConfigs { configs: configs.into() });
    let put = Op::put(key, value.encode_to_vec());
    cluster.own_store().txn(Txn::new().then(put)).await.expect("stored");

    assert_eq!(wire.configure_share_group(&[(LIMIT, "3")]).await, Code::NONE);
    assert_eq!(shown_level(&mut wire).await, COMMITTED.1);
    let mut member = Member::join(cluster.broker(), "m").await;
    assert_eq!(counts(&member.take(2).await), [("first", 1), ("behind", 1)]);
}

#[tokio::test]
async fn an_older_subscription_follows_the_level_only_after_read_committed_was_set() {
    let (mut cluster, mut wire) = filled(&["first"], &[]).await;
    abort_one(&cluster, &mut wire).await;
    kill_and_hold_level(&mut cluster, 17).await;
    cluster.start_broker(|settings| short_grace(&mut settings.broker)).await;
    let mut wire = Wire::to(cluster.broker()).await;
    assert_eq!(wire.configure_share_group(&[UNCOMMITTED]).await, Code::NONE);
    let mut member = Member::join(cluster.broker(), "m").await;
    let all = member.take(2).await;
    assert_eq!(counts(&all), [("first", 1), ("behind", 1)]);
    assert_eq!(member.acknowledge(&all, &[ACCEPT]).await, Code::NONE);
    assert_eq!(shown_level(&mut wire).await, COMMITTED.1);

    remove_older_broker(&cluster).await;
    eventually("the level rises", async || cluster.broker().access().handle().feature_level() > 17)
        .await;
    assert_eq!(wire.configure_share_group(&[UNCOMMITTED]).await, Code::NONE);
    assert_eq!(shown_level(&mut wire).await, COMMITTED.1);

    assert_eq!(wire.create("newer", 1, &[]).await, Code::NONE);
    let subscribed_topic_names = Some(vec!["newer".into()]);
    let joined = wire.ask(ShareGroupHeartbeatRequest { subscribed_topic_names, ..beat("n", 0) });
    assert_eq!(joined.await.error_code, Code::NONE);
    eventually("the group shows the level of its new subscription", async || {
        shown_level(&mut Wire::to(cluster.broker()).await).await == UNCOMMITTED.1
    })
    .await;
    for set in [COMMITTED, UNCOMMITTED] {
        assert_eq!(wire.configure_share_group(&[set]).await, Code::NONE);
        assert_eq!(shown_level(&mut wire).await, set.1);
    }
}
