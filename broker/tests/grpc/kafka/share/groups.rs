//! Groups and their members: creation, sessions, several brokers, native workers, administration and access.

use geminga_metadata::{MetadataStore, Op, Txn, keys};
use geminga_proto::{
    names::SubscriptionName,
    storage::{self, v1::subscription_value},
    v1::{DoneRequest, SubscriptionSettings, SubscriptionType},
};
use prost::Message;

use super::*;
use crate::{
    access::on,
    harness::Pair,
    kafka::{access::logged_in, front::front},
    messages::{done, ids, message, receive_all, send, sending, subscribed},
    newer::{kill_and_hold_level, remove_older_broker},
    types::TOPIC,
};

/// Stores the group's subscription as a coordinator leaves it that fails before its seek.
async fn half_create(cluster: &Cluster) -> geminga_metadata::Key {
    let name = SubscriptionName::parse("s").expect("a name");
    let key = keys::subscription(cluster.topic_id(TOPIC).await, &name);
    let shared =
        SubscriptionSettings { r#type: SubscriptionType::Shared.into(), ..Default::default() };
    let value = storage::v1::SubscriptionValue {
        format: 1,
        id: 9_999,
        start: subscription_value::Start::Earliest.into(),
        state: subscription_value::State::Creating.into(),
        settings: Some(shared),
        group_seen_at_ms: 1,
        ..Default::default()
    };
    let put = Op::put(key.clone(), value.encode_to_vec());
    cluster.own_store().txn(Txn::new().then(put)).await.expect("stored");
    key
}

#[tokio::test]
async fn a_group_that_begins_at_a_time_does_so_after_a_failed_creation_too() {
    let (cluster, mut wire) = filled(&["old"], &[(EARLIEST.0, "by_duration:PT0S")]).await;
    half_create(&cluster).await;
    let _member = Member::join(cluster.broker(), "m").await;
    assert_eq!(wire.share_offsets().await, [(1, 0)]);

    let cluster = Cluster::start_with(|config| {
        config.limits.subscription_stall = Duration::from_millis(100);
    })
    .await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    client.producer(TOPIC).await.publish(1, "old").await;
    let key = half_create(&cluster).await;
    let is_gone = async || cluster.own_store().get(&key).await.expect("read").1.is_none();
    eventually("it is deleted, and not finished at the earliest record", is_gone).await;
}

#[tokio::test]
async fn a_session_belongs_to_its_connection_and_gives_back_its_records_when_it_is_closed() {
    let (cluster, mut wire) = filled(&["a"], &[(LEASE, "3600000")]).await;
    let mut member = Member::join(cluster.broker(), "m").await;
    assert_eq!(member.acknowledge(&[], &[]).await, Code::SHARE_SESSION_NOT_FOUND);
    member.epoch = -1;
    let held = member.take(1).await;
    let request = member.acknowledging(&held, &[ACCEPT]);
    assert_eq!(wire.ask(request.clone()).await.error_code, Code::SHARE_SESSION_NOT_FOUND);
    assert_eq!(member.acknowledge(&held, &[ACCEPT]).await, Code::INVALID_SHARE_SESSION_EPOCH);
    member.epoch -= 2;
    assert_eq!(member.acknowledge(&held, &[9]).await, Code::INVALID_REQUEST);
    let first =
        ShareFetchRequest { share_session_epoch: 0, topics: request.topics, ..member.fetching(1) };
    assert_ne!(member.wire.ask(first).await.error_code, Code::NONE);
    member.leave().await;
    assert_eq!(counts(&Member::join(cluster.broker(), "next").await.take(1).await), [("a", 1)]);
}

#[tokio::test]
async fn after_a_crash_a_member_goes_on_at_its_epoch_and_gets_all_that_it_had_not_accepted() {
    let (mut cluster, _) = filled(&["done", "failed", "held"], &[(LEASE, "3600000")]).await;
    let mut member = Member::join(cluster.broker(), "m").await;
    let all = member.take(3).await;
    assert_eq!(member.acknowledge(&all[..2], &[ACCEPT, RELEASE]).await, Code::NONE);
    cluster.kill().await;
    cluster.start_broker(|settings| short_grace(&mut settings.broker)).await;
    let mut member = Member::join_by(Wire::to(cluster.broker()).await, "m", 7).await;
    let mut again = member.take(2).await;
    again.sort_unstable();
    assert_eq!(counts(&again), [("failed", 2), ("held", 1)]);
}

#[tokio::test]
async fn behind_a_front_a_member_reads_all_owners_and_its_records_outlive_a_move() {
    let pair = Pair::start(front).await;
    let mut wire = Wire::to(pair.cluster.broker()).await;
    wire.create("t", 16, &[]).await;
    wire.configure_share_group(&[(LEASE, "3600000")]).await;
    let _makes_the_subscription = Member::join(&pair.other, "there").await;
    let mut member = Member::join(pair.cluster.broker(), "here").await;
    for index in 0..16 {
        assert_eq!(wire.produce("t", index, plain(&["x"])).await.0, Code::NONE);
    }
    let mut all = member.take(16).await;
    all.sort_unstable();
    assert!(all.iter().map(|got| got.partition).eq(0..16));
    assert_eq!(wire.share_groups().await, [("s".to_owned(), "Stable".to_owned())]);
    pair.other.shutdown(Duration::from_secs(5)).await;
    assert_eq!(member.acknowledge(&all, &[ACCEPT]).await, Code::NONE);
    assert_eq!(wire.share_offsets().await, [(1, 0); 16]);
}

#[tokio::test]
async fn a_member_is_sent_to_the_coordinator_and_to_the_owner_of_each_partition() {
    let pair = Pair::start(listens).await;
    let (mut here, mut there) =
        (Wire::to(pair.cluster.broker()).await, Wire::to(&pair.other).await);
    here.create("t", 16, &[]).await;
    let index = pair.segment_of_other(TOPIC).await.cast_signed();
    if here.ask(beat("m", 0)).await.error_code == Code::NOT_COORDINATOR {
        std::mem::swap(&mut here, &mut there);
    }
    assert_eq!(there.ask(beat("m", 0)).await.error_code, Code::NOT_COORDINATOR);
    let mut member = Member::join_by(here, "m", 0).await;
    Wire::to(&pair.other).await.produce("t", index, plain(&["x"])).await;
    (member.wire, member.partitions) = (Wire::to(&pair.other).await, vec![index]);
    assert_eq!(counts(&member.take(1).await), [("x", 1)]);
    (member.wire, member.epoch) = (Wire::to(pair.cluster.broker()).await, -1);
    let answered = async {
        // This broker's cache may not have the subscription yet.
        while member.fetch(1).await[0].error_code != Code::NOT_LEADER_OR_FOLLOWER {}
    };
    timeout(TIMEOUT, answered).await.expect("it is sent away");
}

#[tokio::test]
async fn members_and_native_workers_share_a_queue_that_kafkas_tools_cannot_change() {
    let cluster = Cluster::start_with(short_grace).await;
    let client = subscribed(&cluster, 1, SubscriptionType::Shared).await;
    let mut wire = Wire::to(cluster.broker()).await;
    send(&client, sending([message("k", "first"), message("k", "second")])).await.expect("stored");
    let mut member = Member::join(cluster.broker(), "m").await;
    let held = member.take(1).await;
    let native = receive_all(&client, 1).await;
    assert_eq!((counts(&held), native[0].offset), (vec![("first", 1)], 1));
    let accept = DoneRequest {
        topic: TOPIC.into(),
        subscription: "s".into(),
        accept: ids(&native),
        ..Default::default()
    };
    done(&client, accept).await.expect("answered");
    member.leave().await;

    assert_eq!(wire.share_groups().await, []);
    assert_ne!(wire.delete_share_group().await, Code::NONE);
    assert_eq!(wire.delete_share_offsets().await, Code::INVALID_REQUEST);
    assert_eq!(wire.start_share_group_at(2).await, Code::INVALID_REQUEST);
    assert_eq!(wire.configure_share_group(&[(LIMIT, "1")]).await, Code::INVALID_REQUEST);
    assert_eq!(wire.share_offsets().await, [(0, 1)]);
}

#[tokio::test]
async fn a_queue_that_a_native_worker_has_used_is_no_share_group_any_more() {
    let (cluster, mut wire) = filled(&["a"], &[]).await;
    let mut member = Member::join(cluster.broker(), "m").await;
    member.take(1).await;
    member.leave().await;
    assert_eq!(wire.share_groups().await, [("s".to_owned(), "Empty".to_owned())]);
    receive_all(&cluster.client().await, 1).await;
    let is_gone = async || Wire::to(cluster.broker()).await.share_groups().await.is_empty();
    eventually("it is a native queue", is_gone).await;
}

#[tokio::test]
async fn an_id_is_either_a_share_group_or_a_consumer_group() {
    let (cluster, mut wire) = filled(&["a"], &[]).await;
    assert_eq!(wire.commit("g", "t", 0, 1).await, Code::NONE);
    let other = ShareGroupHeartbeatRequest { group_id: "g".into(), ..beat("m", 0) };
    assert_eq!(wire.ask(other).await.error_code, Code::GROUP_ID_NOT_FOUND);
    let _member = Member::join(cluster.broker(), "m").await;
    assert_eq!(wire.commit("s", "t", 0, 1).await, Code::INVALID_GROUP_ID);
}

#[tokio::test]
async fn a_group_is_moved_and_deleted_only_without_members() {
    let (cluster, mut wire) = filled(&["a", "b", "c"], &[]).await;
    assert_eq!(wire.start_share_group_at(2).await, Code::NONE);
    let mut member = Member::join(cluster.broker(), "m").await;
    assert_eq!(counts(&member.take(1).await), [("c", 1)]);
    let describe =
        || ShareGroupDescribeRequest { group_ids: vec!["s".into()], ..Default::default() };
    let group = wire.ask(describe()).await.groups.remove(0);
    assert_eq!((&*group.group_state, &*group.members[0].client_host), ("Stable", "/127.0.0.1"));
    assert_eq!(wire.start_share_group_at(0).await, Code::NON_EMPTY_GROUP);
    assert_eq!(wire.delete_share_offsets().await, Code::NON_EMPTY_GROUP);
    assert_eq!(wire.delete_share_group().await, Code::NON_EMPTY_GROUP);

    // A member that the coordinator does not know, as after its restart, still holds a record.
    member.wire.ask(beat("m", -1)).await;
    assert_eq!(wire.delete_share_group().await, Code::COORDINATOR_LOAD_IN_PROGRESS);
    member.leave().await;
    let moves =
        async || Wire::to(cluster.broker()).await.start_share_group_at(1).await == Code::NONE;
    eventually("the member is gone", moves).await;
    assert_eq!(wire.share_offsets().await, [(1, 2)]);
    assert_eq!(wire.delete_share_group().await, Code::NONE);
    assert_eq!(wire.ask(describe()).await.groups[0].error_code, Code::GROUP_ID_NOT_FOUND);
}

#[tokio::test]
async fn the_configuration_reaches_the_subscription_and_a_wrong_one_changes_nothing() {
    let ago = ("share.auto.offset.reset", "by_duration:PT0S");
    let (cluster, mut wire) = filled(&["old"], &[ago]).await;
    let _member = Member::join(cluster.broker(), "m").await;
    assert_eq!(wire.share_offsets().await, [(1, 0)]);
    assert_eq!(wire.configure_share_group(&[(LEASE, "15000")]).await, Code::NONE);
    for wrong in [(LIMIT, "many"), ("share.unknown", "1")] {
        assert_eq!(wire.configure_share_group(&[(LEASE, "9"), wrong]).await, Code::INVALID_CONFIG);
    }
    let settings = cluster.subscription(TOPIC, "s").await.settings.expect("it has some");
    assert_eq!(
        (settings.lease_ms, settings.retry.map(|retry| retry.attempts_max)),
        (15_000, Some(5))
    );
    let resources = vec![ConfigResource {
        resource_type: 32,
        resource_name: "s".into(),
        configuration_keys: None,
    }];
    let all = wire.ask(DescribeConfigsRequest { resources, ..Default::default() }).await;
    let set = all.results[0].configs.iter().filter(|config| config.config_source == 8);
    let set: Vec<_> =
        set.map(|one| (&*one.name, one.value.as_deref().unwrap_or_default())).collect();
    assert_eq!(set, [ago, (LEASE, "15000")]);
}

#[tokio::test]
async fn a_grant_on_the_subscription_is_needed_and_is_enough_to_be_a_member() {
    let pair = Pair::start(|config| {
        on(config);
        front(config);
    })
    .await;
    let client = pair.cluster.client().await;
    client.topic(TOPIC, 16).await;
    let wire = async |user: &str, grant: &str| {
        let token = pair.cluster.user(user, &[grant]).await;
        logged_in(pair.cluster.broker(), user, &token).await.expect("let in")
    };
    let mut member = Member::join_by(wire("own", "consume public/default/t:s").await, "m", 0).await;
    let mut publisher = wire("publisher", "publish public/default/t").await;
    let index = pair.segment_of_other(TOPIC).await.cast_signed();
    assert_eq!(publisher.produce("t", index, plain(&["a", "b"])).await.0, Code::NONE);
    let held = member.take(1).await;
    assert_eq!(member.acknowledge(&held, &[ACCEPT]).await, Code::NONE);
    assert_ne!(member.wire.configure_share_group(&[EARLIEST]).await, Code::NONE);
    assert_eq!(member.wire.delete_share_offsets().await, Code::GROUP_AUTHORIZATION_FAILED);

    let mut other = wire("other", "consume public/default/t:other").await;
    let leave = ShareGroupHeartbeatRequest { subscribed_topic_names: None, ..beat("m", -1) };
    for request in [beat("x", 0), leave] {
        assert_eq!(other.ask(request).await.error_code, Code::GROUP_AUTHORIZATION_FAILED);
    }
    assert_eq!((other.share_groups().await, other.share_offsets().await), (vec![], vec![]));
    let mut stranger = Member { wire: other, partitions: vec![index], epoch: -1, ..member };
    assert_eq!(stranger.fetch(1).await[0].error_code, Code::TOPIC_AUTHORIZATION_FAILED);
}

#[tokio::test]
async fn members_wait_until_the_last_broker_is_upgraded() {
    let mut cluster = Cluster::start().await;
    cluster.client().await.topic(TOPIC, 1).await;
    kill_and_hold_level(&mut cluster, 10).await;
    cluster.start_broker(|settings| listens(&mut settings.broker)).await;
    let joins = async || Wire::to(cluster.broker()).await.ask(beat("m", 0)).await.error_code;
    eventually("it is asked to wait", async || joins().await == Code::COORDINATOR_LOAD_IN_PROGRESS)
        .await;
    let mut wire = Wire::to(cluster.broker()).await;
    assert_eq!(wire.configure_share_group(&[EARLIEST]).await, Code::REQUEST_TIMED_OUT);
    remove_older_broker(&cluster).await;
    eventually("it joins", async || joins().await == Code::NONE).await;
}
