//! The calls and entries that requests for many partitions cost. The two topics have their partitions on two brokers.

use geminga_metadata::{MetadataStore, Op, Txn, keys};
use geminga_proto::v1::{ExplainRequest, OpenConsume, consume_reply::Reply};

use super::{front::front, transactions::Transactional, *};
use crate::{
    harness::{Client, Cluster, Pair, Settings, eventually, open_consume},
    newer::set_level,
};

const TOPICS: [&str; 2] = ["t", "u"];
const PARTITIONS: i32 = 50;
const CALLS: &str = "geminga_broker_owner_calls_total";

/// Commits `base` plus its index for each partition.
fn committing(base: i64) -> OffsetCommitRequest {
    let partition = |partition_index: i32| CommitPartition {
        partition_index,
        committed_offset: base + i64::from(partition_index),
        ..Default::default()
    };
    let topic = |name: &str| CommitTopic {
        name: name.into(),
        partitions: (0..PARTITIONS).map(partition).collect(),
    };
    OffsetCommitRequest {
        group_id: "g".into(),
        generation_id_or_member_epoch: -1,
        topics: TOPICS.map(topic).into(),
        ..Default::default()
    }
}

fn codes(topics: Vec<TopicCodes>) -> Vec<Code> {
    topics.into_iter().flat_map(|topic| topic.partitions).map(|one| one.error_code).collect()
}

fn offsets_from(base: i64) -> Vec<i64> {
    Vec::from_iter(base..base + i64::from(PARTITIONS)).repeat(TOPICS.len())
}

async fn commit_all(wire: &mut Wire, base: i64) {
    assert_eq!(codes(wire.ask(committing(base)).await.topics), [Code::NONE; 100]);
}

/// The first commit loads all partitions. As Kafka's clients do, this repeats it while they are loading.
async fn commit_while_loading(cluster: &Cluster) {
    eventually("the partitions are loaded", async || {
        let mut wire = Wire::to(cluster.broker()).await;
        let mut errors = codes(wire.ask(committing(0)).await.topics);
        errors.retain(|code| *code != Code::NONE);
        assert!(
            errors.iter().all(|code| *code == Code::COORDINATOR_LOAD_IN_PROGRESS),
            "{errors:?}"
        );
        errors.is_empty()
    })
    .await;
}

async fn fetch_all(wire: &mut Wire) -> Vec<i64> {
    let topic = |name: &str| TopicIndexes {
        name: name.into(),
        partition_indexes: (0..PARTITIONS).collect(),
    };
    let topics = Some(TOPICS.map(topic).to_vec());
    let groups = vec![OffsetFetchGroup { group_id: "g".into(), topics, ..Default::default() }];
    let group =
        wire.ask(OffsetFetchRequest { groups, ..Default::default() }).await.groups.remove(0);
    let partitions = group.topics.into_iter().flat_map(|topic| topic.partitions);
    partitions.map(|one| one.committed_offset).collect()
}

async fn first_commit(pair: &Pair) -> Wire {
    let mut wire = Wire::to(pair.cluster.broker()).await;
    for topic in TOPICS {
        assert_eq!(wire.create(topic, PARTITIONS, &[]).await, Code::NONE);
    }
    commit_while_loading(&pair.cluster).await;
    wire
}

/// Returns once the group has offsets from 0 on, and both brokers know each other's claims.
async fn start() -> (Pair, Wire) {
    let pair = Pair::start(front).await;
    let wire = first_commit(&pair).await;
    for broker in [pair.cluster.broker(), &pair.other] {
        eventually("an OffsetFetch is one call", async || {
            let before = pair.cluster.metric(CALLS);
            assert_eq!(fetch_all(&mut Wire::to(broker).await).await, offsets_from(0));
            pair.cluster.metric(CALLS) == before + 1
        })
        .await;
    }
    (pair, wire)
}

#[tokio::test]
async fn a_commit_is_one_call_for_each_owner_and_writes_only_the_offsets_that_change() {
    let (pair, mut wire) = start().await;
    let metrics = &pair.cluster.managed_metrics;
    let counts = || {
        [pair.cluster.metric(CALLS), metrics.settle_entries.get(), metrics.unchanged_commits.get()]
    };
    for (base, expected) in [(1, [1, 100, 0]), (1, [1, 0, 100])] {
        let before = counts();
        commit_all(&mut wire, base).await;
        let after = counts();
        assert_eq!([0, 1, 2].map(|n: usize| after[n] - before[n]), expected);
    }

    // Each partition has its own result, also where a call is too large for one frame.
    let mut request = committing(2);
    for one in request.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        one.committed_metadata = Some("m".repeat(4_096).into());
    }
    request.topics[0].partitions[3].committed_metadata = Some("m".repeat(4_097).into());
    request.topics[1].partitions[4].partition_index = PARTITIONS;
    let (mut results, mut offsets) = ([Code::NONE; 100], offsets_from(2));
    (results[3], offsets[3]) = (Code::OFFSET_METADATA_TOO_LARGE, 4);
    (results[54], offsets[54]) = (Code::UNKNOWN_TOPIC_OR_PARTITION, 5);
    assert_eq!(codes(wire.ask(request).await.topics), results);
    assert_eq!(fetch_all(&mut wire).await, offsets);
}

#[tokio::test]
async fn commits_that_move_back_go_through_a_dispatcher_and_later_ones_are_direct_again() {
    let (pair, mut wire) = start().await;
    for topic in TOPICS {
        wire.produce(topic, 0, plain(&["a", "b", "c"])).await;
    }
    for base in [3, 1, 2] {
        commit_all(&mut wire, base).await;
        assert_eq!(fetch_all(&mut wire).await, offsets_from(base));
    }
    let mut twice = committing(3);
    let back = CommitPartition { partition_index: 0, committed_offset: 0, ..Default::default() };
    twice.topics[0].partitions.insert(0, back);
    assert_eq!(codes(wire.ask(twice).await.topics), [Code::NONE; 101]);
    eventually("a commit is one call", async || {
        let before = pair.cluster.metric(CALLS);
        commit_all(&mut Wire::to(pair.cluster.broker()).await, 4).await;
        pair.cluster.metric(CALLS) == before + 1
    })
    .await;
    assert_eq!(fetch_all(&mut wire).await, offsets_from(4));
}

#[tokio::test]
async fn a_native_consumer_begins_after_a_commit_that_was_on_its_way_when_the_dispatcher_started() {
    const TOPIC: &str = "public/default/t";
    let (pair, mut wire) = start().await;
    let (segment, owner) = (pair.segment_of_other(TOPIC).await, Client::of(&pair.other).await);
    let values = vec!["a"; segment as usize + 3];
    assert_eq!(wire.produce("t", segment as i32, plain(&values)).await.0, Code::NONE);
    eventually("no dispatcher runs, so a commit is one call", async || {
        let before = pair.cluster.metric(CALLS);
        commit_all(&mut Wire::to(pair.cluster.broker()).await, 1).await;
        pair.cluster.metric(CALLS) == before + 1
    })
    .await;

    // One offset changes. The unchanged ones need no bookie, and show that their call has reached the segments.
    let unchanged = || pair.cluster.managed_metrics.unchanged_commits.get();
    let (mut request, before) = (committing(1), unchanged());
    request.topics[0].partitions[segment as usize].committed_offset += 1;
    pair.cluster.cut_bookies_off(true);
    wire.send(&request).await;
    eventually("the commit is on its way", async || unchanged() >= before + 99).await;
    let explain =
        ExplainRequest { topic: TOPIC.into(), subscription: "g".into(), segment: Some(segment) };
    owner.subscriber().explain(explain).await.expect("a dispatcher starts");
    pair.cluster.cut_bookies_off(false);
    let answer = wire.receive::<OffsetCommitRequest>().await.expect("it is answered");
    assert_eq!(codes(answer.topics), [Code::NONE; 100]);

    let open = OpenConsume { segment, ..open_consume(TOPIC, "g") };
    let mut consumer = owner.open_consumer(open).await.expect("opened");
    consumer.credit(100, 1 << 20).await;
    let delivery = loop {
        match consumer.reply().await.expect("no refusal") {
            Some(Reply::Assigned(_)) => {}
            Some(Reply::Delivery(delivery)) => break delivery,
            other => panic!("not a delivery: {other:?}"),
        }
    };
    assert_eq!(delivery.deliver[0].first, u64::from(segment) + 2);
}

#[tokio::test]
async fn the_first_commit_of_a_group_adds_one_call_for_each_topic_and_owner() {
    let (pair, mut wire) = start().await;
    let before = pair.cluster.metric(CALLS);
    let request = OffsetCommitRequest { group_id: "new".into(), ..committing(0) };
    assert_eq!(codes(wire.ask(request).await.topics), [Code::NONE; 100]);
    assert_eq!(pair.cluster.metric(CALLS) - before, 3);
}

#[tokio::test]
async fn an_unchanged_commit_writes_if_the_store_does_not_show_the_lease_of_its_owner() {
    let cluster = Cluster::start_with(|config| {
        listens(config);
        config.lease_ttl = std::time::Duration::from_secs(600);
    })
    .await;
    let mut wire = Wire::to(cluster.broker()).await;
    for topic in TOPICS {
        assert_eq!(wire.create(topic, PARTITIONS, &[]).await, Code::NONE);
    }
    commit_while_loading(&cluster).await;
    // The broker does not notice this, so its claims stay confirmed.
    let key = keys::broker("broker-0");
    let found = cluster.store.get(&key).await.expect("read").1.expect("registered");
    let without_lease = Op::Put { key, value: found.value, lease: None };
    cluster.store.txn(Txn::new().then(without_lease)).await.expect("stored");
    let before = cluster.managed_metrics.settle_entries.get();
    commit_all(&mut wire, 0).await;
    assert_eq!(cluster.managed_metrics.settle_entries.get() - before, 100);
}

async fn commit_all_in(producer: &mut Transactional, base: i64) -> Vec<Code> {
    let partition = |one: CommitPartition| TxnCommitPartition {
        partition_index: one.partition_index,
        committed_offset: one.committed_offset,
        ..Default::default()
    };
    let topics = committing(base).topics.into_iter().map(|topic| TxnCommitTopic {
        name: topic.name,
        partitions: topic.partitions.into_iter().map(partition).collect(),
    });
    let request =
        TxnOffsetCommitRequest { topics: topics.collect(), ..producer.committing(("", -1), 0) };
    codes(producer.wire.ask_in(3, request).await.topics)
}

#[tokio::test]
async fn the_calls_of_a_transaction_do_not_grow_with_its_offsets() {
    let (pair, mut wire) = start().await;
    let mut producer = Transactional::init(pair.cluster.broker(), "a").await;
    assert_eq!(commit_all_in(&mut producer, 1).await, [Code::INVALID_TXN_STATE; 100]);
    assert_eq!(producer.add_offsets().await, Code::NONE);
    let before = pair.cluster.metric(CALLS);
    assert_eq!(commit_all_in(&mut producer, 1).await, [Code::NONE; 100]);
    assert_eq!(producer.end(true).await, Code::NONE);
    // The next transaction begins when all markers are stored.
    assert_eq!(producer.add_offsets().await, Code::NONE);
    // The commit and its confirmation, Joins, markers, and the last two requests if the other broker coordinates.
    let calls = pair.cluster.metric(CALLS) - before;
    assert!(calls <= 8, "{calls} calls");
    assert_eq!(fetch_all(&mut wire).await, offsets_from(1));

    // A commit of the stored offsets still replaces those that are pending.
    assert_eq!(commit_all_in(&mut producer, 2).await, [Code::NONE; 100]);
    commit_all(&mut wire, 1).await;
    assert_eq!(producer.end(true).await, Code::NONE);
    assert_eq!(producer.add_offsets().await, Code::NONE);
    assert_eq!(fetch_all(&mut wire).await, offsets_from(1));
}

#[tokio::test]
async fn below_feature_level_17_each_offset_is_a_call_of_its_own() {
    let held = |settings: &mut Settings| {
        front(&mut settings.broker);
        settings.broker.feature_level_max = 16;
    };
    let mut cluster = Cluster::start_as(held).await;
    cluster.kill().await;
    set_level(&cluster, 16).await;
    cluster.start_broker(held).await;
    let (other, other_segments) = cluster.another_broker("broker-1", held).await;
    let pair = Pair { cluster, other, other_segments };
    pair.both_see_both().await;
    let mut wire = first_commit(&pair).await;
    let before = pair.cluster.metric(CALLS);
    for broker in [pair.cluster.broker(), &pair.other] {
        assert_eq!(fetch_all(&mut Wire::to(broker).await).await, offsets_from(0));
    }
    assert!(pair.cluster.metric(CALLS) >= before + 100);
    commit_all(&mut wire, 1).await;
    assert_eq!(fetch_all(&mut wire).await, offsets_from(1));
}

#[tokio::test]
async fn behind_a_front_list_offsets_is_one_call_for_each_owner() {
    let (pair, mut wire) = start().await;
    let index = pair.segment_of_other("public/default/u").await.cast_signed();
    assert_eq!(wire.produce("u", index, plain(&["x"])).await.0, Code::NONE);
    let latest = |partition_index: i32| ListOffsetsPartition {
        partition_index,
        timestamp: -1,
        ..Default::default()
    };
    let topic = |name: &str| ListOffsetsTopic {
        name: name.into(),
        partitions: (0..PARTITIONS).map(latest).collect(),
    };
    let request = ListOffsetsRequest { topics: TOPICS.map(topic).into(), ..Default::default() };
    let before = pair.cluster.metric("geminga_broker_relayed_total");
    let listed = wire.ask(request).await.topics.into_iter().flat_map(|topic| topic.partitions);
    let ends = (0..2 * PARTITIONS).map(|n| (n % PARTITIONS, i64::from(n == PARTITIONS + index)));
    assert_eq!(
        Vec::from_iter(listed.map(|one| (one.partition_index, one.offset))),
        Vec::from_iter(ends)
    );
    assert_eq!(pair.cluster.metric("geminga_broker_relayed_total"), before + 1);
}
