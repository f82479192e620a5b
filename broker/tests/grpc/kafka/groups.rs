//! Groups across coordinators, and beside native subscriptions.

use std::time::Duration;

use geminga_metadata::{Fault, KeyValue, MetadataStore, Op, Txn, keys};
use geminga_proto::{
    admin::v1::{CreateSubscriptionRequest, DescribeSubscriptionRequest, ListClientsRequest},
    names::NamespaceName,
    storage::v1::KafkaGroupValue,
    v1::{PullRequest, SubscriptionSettings, SubscriptionType},
};
use geminga_runtime::random::Random;
use prost::Message;

use super::{
    transactions::{Transactional, settled_offset},
    *,
};
use crate::harness::{Cluster, eventually};

const TOPIC: &str = "public/default/t";

/// A classic member of the group `g`.
pub(crate) struct Member {
    id: String,
    generation: i32,
}

/// The join of a static member, which needs no second request to get its id.
pub(crate) fn joining(instance: &str, member_id: &str, user_data: &[u8]) -> JoinGroupRequest {
    let metadata = [&[0, 0, 0, 0, 0, 1, 0, 1, b't'], user_data].concat().into();
    JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 600_000,
        rebalance_timeout_ms: 600_000,
        member_id: member_id.into(),
        group_instance_id: Some(instance.into()),
        protocol_type: "consumer".into(),
        protocols: vec![Protocol { name: "range".into(), metadata }],
        reason: None,
    }
}

impl Wire {
    /// Joins as the only member, and assigns itself partition 0 of `t`.
    pub(crate) async fn lead(&mut self, request: JoinGroupRequest) -> Member {
        let JoinGroupResponse { error_code, member_id, generation_id, .. } =
            self.ask(request).await;
        assert_eq!(error_code, Code::NONE);
        let assignment = vec![0, 0, 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1, 0, 0, 0, 0].into();
        let request = SyncGroupRequest {
            group_id: "g".into(),
            generation_id,
            member_id: member_id.clone(),
            assignments: vec![MemberAssignment { member_id: member_id.clone(), assignment }],
            ..Default::default()
        };
        assert_eq!(self.ask(request).await.error_code, Code::NONE);
        Member { id: member_id, generation: generation_id }
    }

    /// The offset and the timestamp that ListOffsets gives on partition 0 of `t`. The time -1 asks for the end.
    pub(crate) async fn offset_at(&mut self, timestamp: i64) -> (i64, i64) {
        let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name: "t".into(), partitions }];
        let answer = self.ask(ListOffsetsRequest { topics, ..Default::default() }).await;
        let found = &answer.topics[0].partitions[0];
        (found.offset, found.timestamp)
    }

    async fn beat(&mut self, member: &Member) -> Code {
        let request = HeartbeatRequest {
            group_id: "g".into(),
            generation_id: member.generation,
            member_id: member.id.clone(),
            group_instance_id: None,
        };
        self.ask(request).await.error_code
    }

    async fn commit_as(&mut self, member: &Member, committed_offset: i64) -> Code {
        self.commit_on(0, member, committed_offset).await
    }

    async fn commit_on(
        &mut self,
        partition_index: i32,
        member: &Member,
        committed_offset: i64,
    ) -> Code {
        let partitions =
            vec![CommitPartition { partition_index, committed_offset, ..Default::default() }];
        let request = OffsetCommitRequest {
            group_id: "g".into(),
            generation_id_or_member_epoch: member.generation,
            member_id: member.id.clone(),
            topics: vec![CommitTopic { name: "t".into(), partitions }],
            ..Default::default()
        };
        self.ask(request).await.topics[0].partitions[0].error_code
    }

    async fn leave(&mut self, member: &Member) {
        let members = vec![LeavingMember { member_id: member.id.clone(), ..Default::default() }];
        let request = LeaveGroupRequest { group_id: "g".into(), members, ..Default::default() };
        assert_eq!(self.ask(request).await.members[0].error_code, Code::NONE);
    }

    async fn described(&mut self, group: &str) -> DescribedGroup {
        let request = DescribeGroupsRequest { groups: vec![group.into()], ..Default::default() };
        self.ask(request).await.groups.remove(0)
    }

    async fn listed(&mut self) -> Vec<(String, String)> {
        let groups = self.ask(ListGroupsRequest::default()).await.groups;
        groups.into_iter().map(|group| (group.group_id, group.group_state)).collect()
    }

    /// The answers to OffsetDelete and to DeleteGroups.
    async fn delete(&mut self, group: &str) -> [Code; 2] {
        let topics = vec![TopicIndexes { name: "t".into(), partition_indexes: vec![0] }];
        let offsets = self.ask(OffsetDeleteRequest { group_id: group.into(), topics }).await;
        let groups = self.ask(DeleteGroupsRequest { groups_names: vec![group.into()] }).await;
        let of_topic = offsets.topics.first().map(|topic| topic.partitions[0].error_code);
        [of_topic.unwrap_or(offsets.error_code), groups.results[0].error_code]
    }
}

/// A broker with the topic `t` of three records.
async fn started() -> (Cluster, Wire) {
    let cluster = Cluster::start_with(listens).await;
    let mut wire = Wire::to(cluster.broker()).await;
    wire.create("t", 1, &[]).await;
    wire.produce("t", 0, plain(&["a", "b", "c"])).await;
    (cluster, wire)
}

#[tokio::test]
async fn the_subscription_of_a_group_with_members_is_not_deleted() {
    use geminga_proto::{admin::v1::DeleteSubscriptionRequest, reason::Reason};

    let (cluster, mut wire) = started().await;
    let client = cluster.client().await;
    let member = wire.lead(joining("a", "", &[])).await;
    assert_eq!(wire.commit_as(&member, 2).await, Code::NONE);
    let request = DeleteSubscriptionRequest { topic: TOPIC.into(), name: "g".into() };
    let delete = async || client.admin().delete_subscription(request.clone()).await;
    assert_eq!(crate::harness::refused(delete().await), Reason::ConsumerExists);
    assert_eq!(wire.committed("g", "t", 0).await, (Code::NONE, 2));
    wire.leave(&member).await;
    eventually("an empty group is deleted", async || delete().await.is_ok()).await;
}

#[tokio::test]
async fn a_member_s_connection_is_found_by_its_subscription_and_id() {
    let (cluster, mut wire) = started().await;
    let member = wire.lead(joining("a", "", &[])).await;
    assert_eq!(wire.beat(&member).await, Code::NONE);
    let (topic, subscription, consumer) = (TOPIC.into(), "g".into(), member.id);
    let request = ListClientsRequest { topic, subscription, consumer, ..Default::default() };
    assert_eq!(crate::connected::listed(&cluster.client().await, request).await.len(), 1);
}

/// The first offset that a native consumer of partition 0 has not settled, if it asks for the latest message as SDKs do by default.
async fn native_start(cluster: &Cluster) -> u64 {
    use geminga_proto::v1::{OpenConsume, SubscriptionStart};

    let create_at = Some(SubscriptionStart::Latest.into());
    let open = OpenConsume { create_at, ..crate::harness::open_consume(TOPIC, "g") };
    let client = cluster.client().await;
    eventually("the group has left", async || client.open_consumer(open.clone()).await.is_ok())
        .await;
    cluster.subscription(TOPIC, "g").await.cursors[0].mark_delete_next
}

#[tokio::test]
async fn a_native_consumer_begins_where_the_members_began_on_a_partition_without_a_commit() {
    // Whether the member asks for the end first, the offsets that it fetches, and the native consumer's start.
    let cases: [(bool, &[i64], u64); 5] = [
        (false, &[0, 3], 0),
        (true, &[3], 3),
        (true, &[3, 1], 0),
        (false, &[3], 0),
        (true, &[], 0),
    ];
    for (asks_for_end, fetches, expected) in cases {
        let mut cluster = Cluster::start_with(listens).await;
        let mut wire = Wire::to(cluster.broker()).await;
        wire.create("t", 2, &[]).await;
        wire.produce("t", 0, plain(&["a", "b", "c"])).await;
        let member = wire.lead(joining("a", "", &[])).await;
        if asks_for_end {
            wire.offset_at(-1).await;
        }
        for offset in fetches {
            assert_eq!(wire.fetch("t", 0, *offset).await.error_code, Code::NONE);
        }
        wire.produce("t", 0, plain(&["never committed"])).await;
        assert_eq!(wire.commit_on(1, &member, 0).await, Code::NONE);
        wire.leave(&member).await;
        let mut wire = restart(&mut cluster).await;
        assert_eq!(wire.committed("g", "t", 0).await, (Code::NONE, -1));
        assert_eq!(native_start(&cluster).await, expected, "{asks_for_end}, {fetches:?}");
    }
}

#[tokio::test]
async fn a_lag_check_after_a_restart_is_not_where_the_members_began() {
    let mut cluster = Cluster::start_with(listens).await;
    let mut wire = Wire::to(cluster.broker()).await;
    wire.create("t", 2, &[]).await;
    wire.produce("t", 0, plain(&["read", "but not committed"])).await;
    let member = wire.lead(joining("a", "", &[])).await;
    assert_eq!(wire.fetch("t", 0, 0).await.error_code, Code::NONE);
    let mut wire = restart(&mut cluster).await;
    assert_eq!(wire.offset_at(-1).await.0, 2);
    assert_eq!(wire.fetch("t", 0, 2).await.error_code, Code::NONE);
    assert_eq!(wire.commit_on(1, &member, 0).await, Code::NONE);
    wire.leave(&member).await;
    assert_eq!(native_start(&cluster).await, 0);
}

#[tokio::test]
async fn a_commit_of_earliest_or_latest_moves_the_lag_and_the_native_consumer() {
    for (sentinel, backlog) in [(-2, 3), (-1, 0)] {
        let (cluster, mut wire) = started().await;
        for offset in [1, sentinel] {
            assert_eq!(wire.commit("g", "t", 0, offset).await, Code::NONE);
        }
        assert_eq!(wire.committed("g", "t", 0).await, (Code::NONE, sentinel));
        assert_eq!(cluster.subscription(TOPIC, "g").await.cursors[0].backlog_messages, backlog);
        assert_eq!(native_start(&cluster).await, 3 - backlog);
    }
}

#[tokio::test]
async fn the_due_messages_of_a_group_are_those_behind_its_commit_also_without_members() {
    use crate::due::due;

    let (mut cluster, mut wire) = started().await;
    for (offset, expected) in [(3, 0), (1, 2)] {
        assert_eq!(wire.commit("g", "t", 0, offset).await, Code::NONE);
        assert_eq!(due(&cluster, "g").await, Ok(expected));
    }
    restart(&mut cluster).await;
    eventually("the next owner counts them", async || due(&cluster, "g").await == Ok(2)).await;
}

async fn restart(cluster: &mut Cluster) -> Wire {
    if let Some(broker) = cluster.broker.take() {
        broker.shutdown(Duration::from_secs(5)).await;
    }
    cluster.start_broker(|settings| listens(&mut settings.broker)).await;
    Wire::to(cluster.broker()).await
}

fn key() -> geminga_metadata::Key {
    keys::kafka_group(&NamespaceName::parse("public/default").expect("a name"), "g")
}

async fn stored(cluster: &Cluster) -> Option<KeyValue> {
    cluster.own_store().get(&key()).await.expect("read").1
}

async fn put(cluster: &Cluster, value: impl Into<Bytes>) {
    cluster.own_store().txn(Txn::new().then(Op::put(key(), value))).await.expect("written");
}

#[tokio::test]
async fn a_member_continues_after_a_stop_and_after_a_kill_and_its_key_goes_with_it() {
    let (mut cluster, mut wire) = started().await;
    cluster.store.inject_below(keys::kafka_groups(), Fault::UnknownDone);
    let member = wire.lead(joining("one", "", &[])).await;
    let described = wire.described("g").await;
    for (is_killed, offset) in [(false, 1), (true, 2)] {
        if is_killed {
            cluster.kill().await;
        }
        wire = restart(&mut cluster).await;
        eventually("it is listed before a member asks", async || {
            Wire::to(cluster.broker()).await.listed().await == [("g".into(), "Stable".into())]
        })
        .await;
        let written = stored(&cluster).await;
        assert_eq!(wire.beat(&member).await, Code::NONE);
        assert_eq!(wire.commit_as(&member, offset).await, Code::NONE);
        assert_eq!(wire.described("g").await, described);
        assert_eq!(stored(&cluster).await, written, "heartbeats and commits write nothing");
    }
    wire.leave(&member).await;
    eventually("the key is deleted", async || stored(&cluster).await.is_none()).await;
}

#[tokio::test]
async fn members_that_never_return_are_removed_from_the_store() {
    let (mut cluster, mut wire) = started().await;
    wire.lead(JoinGroupRequest { session_timeout_ms: 2_000, ..joining("one", "", &[]) }).await;
    cluster.kill().await;
    restart(&mut cluster).await;
    eventually("the key is deleted", async || stored(&cluster).await.is_none()).await;
}

#[tokio::test]
async fn a_group_commits_and_rebalances_while_the_store_is_away_and_is_stored_afterwards() {
    let (mut cluster, mut wire) = started().await;
    let first = wire.lead(joining("one", "", &[])).await;
    assert_eq!(wire.commit_as(&first, 1).await, Code::NONE);
    let written = stored(&cluster).await;
    cluster.store.set_partitioned(true);
    assert_eq!(
        (wire.beat(&first).await, wire.commit_as(&first, 2).await),
        (Code::NONE, Code::NONE)
    );
    let second = wire.lead(joining("one", &first.id, &[1])).await;
    assert_eq!(wire.commit_as(&second, 3).await, Code::NONE);
    cluster.store.set_partitioned(false);
    eventually("it is written", async || stored(&cluster).await != written).await;
    assert_eq!(restart(&mut cluster).await.beat(&second).await, Code::NONE);
}

#[tokio::test]
async fn a_coordinator_does_not_overwrite_what_another_one_has_stored() {
    let (cluster, mut wire) = started().await;
    let first = wire.lead(joining("one", "", &[])).await;
    let of_first = stored(&cluster).await.expect("stored").value;
    let second = wire.lead(joining("one", &first.id, &[1])).await;
    put(&cluster, of_first).await;

    let members = vec![LeavingMember { member_id: second.id.clone(), ..Default::default() }];
    let leave = LeaveGroupRequest { group_id: "g".into(), members, ..Default::default() };
    assert_eq!(wire.ask(leave).await.error_code, Code::NOT_COORDINATOR);
    eventually("it is loaded again before a member asks", async || {
        Wire::to(cluster.broker()).await.listed().await == [("g".into(), "Stable".into())]
    })
    .await;
    assert_eq!(wire.beat(&first).await, Code::NONE, "it goes on with what is stored");
}

#[tokio::test]
async fn a_commit_through_a_stale_coordinator_does_not_land_after_one_of_its_successor() {
    // Its registration outlasts the test, so the stale broker keeps the segment.
    let mut cluster = Cluster::start_with(listens).await;
    cluster.broker.take().expect("it runs").shutdown(Duration::from_secs(5)).await;
    let (store, long) = (cluster.own_store(), |config: &mut BrokerConfig| {
        listens(config);
        config.lease_ttl = Duration::from_secs(600);
    });
    let (stale, _segments) =
        cluster.broker_behind("stale", &store, |settings| long(&mut settings.broker)).await;
    let mut old = Wire::to(&stale).await;
    old.create("t", 1, &[]).await;
    old.produce("t", 0, plain(&["a", "b", "c"])).await;
    let first = old.lead(joining("one", "", &[])).await;
    assert_eq!(old.commit_as(&first, 1).await, Code::NONE);

    store.set_partitioned(true);
    let drain = Txn::new().then(Op::put(keys::draining_broker("stale"), ""));
    cluster.own_store().txn(drain).await.expect("written");
    let mut new = restart(&mut cluster).await;
    let second = new.lead(joining("one", &first.id, &[1])).await;
    assert_eq!(new.commit_as(&second, 3).await, Code::NONE);

    assert_eq!(old.beat(&first).await, Code::NONE, "it has heard nothing");
    assert_eq!(old.commit_as(&first, 2).await, Code::COORDINATOR_LOAD_IN_PROGRESS);
    assert_eq!(old.beat(&first).await, Code::COORDINATOR_NOT_AVAILABLE);
    assert_eq!(new.committed("g", "t", 0).await, (Code::NONE, 3));
}

#[tokio::test]
async fn members_that_are_too_large_or_from_before_a_restore_join_again() {
    let (mut cluster, mut wire) = started().await;
    let random = Random::from_seed(1);
    let noise: Vec<u8> = (0..70_000).flat_map(|_| random.uuid()).collect();
    let large = wire.lead(joining("one", "", &noise)).await;
    assert!(stored(&cluster).await.expect("stored").value.len() < 100);
    wire = restart(&mut cluster).await;
    assert_eq!(wire.beat(&large).await, Code::UNKNOWN_MEMBER_ID);
    assert_eq!(stored(&cluster).await, None);

    wire = restart(&mut cluster).await;
    let member = wire.lead(joining("one", "", &[])).await;
    let value = KafkaGroupValue::decode(stored(&cluster).await.expect("stored").value);
    let other = KafkaGroupValue { cluster_generation: 9, ..value.expect("a group") };
    put(&cluster, other.encode_to_vec()).await;
    assert_eq!(restart(&mut cluster).await.beat(&member).await, Code::UNKNOWN_MEMBER_ID);
}

#[tokio::test]
async fn a_filter_or_a_ttl_and_a_consumer_group_exclude_each_other() {
    use geminga_proto::{admin::v1::UpdateSubscriptionRequest, v1::QueueSettings};
    let (cluster, mut wire) = started().await;
    let mut admin = cluster.client().await.admin();
    let queue = Some(QueueSettings { filter: "a = 1".into(), ..QueueSettings::default() });
    let (topic, name) = (TOPIC.to_owned(), "filtered".to_owned());
    let request =
        CreateSubscriptionRequest { topic, name, queue: queue.clone(), ..Default::default() };
    admin.create_subscription(request).await.expect("created");
    eventually("the group is refused", async || {
        let mut wire = Wire::to(cluster.broker()).await;
        wire.commit("filtered", "t", 0, 1).await == Code::INVALID_GROUP_ID
    })
    .await;
    assert_eq!(wire.commit("own", "t", 0, 1).await, Code::NONE);
    let expiring = QueueSettings { ttl_ms: Some(1), ..QueueSettings::default() };
    for queue in [queue, Some(expiring)] {
        let (topic, name) = (TOPIC.to_owned(), "own".to_owned());
        let update =
            UpdateSubscriptionRequest { topic, name, settings: None, queue, fields: Vec::new() };
        let refusal = admin.update_subscription(update).await.expect_err("members would ignore it");
        assert!(refusal.message().contains("Kafka group"), "{refusal:?}");
    }
}

#[tokio::test]
async fn kafkas_tools_neither_list_nor_delete_a_native_subscription() {
    let (cluster, mut wire) = started().await;
    let client = cluster.client().await;
    for (name, kind) in [("queue", SubscriptionType::Shared), ("log", SubscriptionType::Failover)] {
        let request = CreateSubscriptionRequest {
            topic: TOPIC.into(),
            name: name.into(),
            settings: Some(SubscriptionSettings { r#type: kind.into(), ..Default::default() }),
            ..Default::default()
        };
        client.admin().create_subscription(request).await.expect("created");
    }
    assert_eq!(wire.commit("own", "t", 0, 1).await, Code::NONE);
    assert_eq!(wire.listed().await, [("own".into(), "Empty".into())]);
    for name in ["queue", "log"] {
        assert_eq!(wire.delete(name).await, [Code::GROUP_ID_NOT_FOUND; 2]);
        assert_eq!(wire.described(name).await.group_state, "Stable", "tools reset no such group");
    }
    assert_eq!(wire.commit("queue", "t", 0, 3).await, Code::INVALID_GROUP_ID);

    // A Kafka consumer may use an ordered one. It is listed from then on, and still cannot be deleted.
    eventually("it is listed", async || {
        let mut wire = Wire::to(cluster.broker()).await;
        assert_eq!(wire.commit("log", "t", 0, 1).await, Code::NONE);
        wire.listed().await.len() == 2
    })
    .await;
    assert_eq!(wire.delete("log").await, [Code::GROUP_SUBSCRIBED_TO_TOPIC, Code::NON_EMPTY_GROUP]);
    assert_eq!(wire.delete("own").await[0], Code::NONE);
    let names = async |name| cluster.subscription(TOPIC, name).await.name;
    assert_eq!([names("queue").await.as_str(), names("log").await.as_str()], ["queue", "log"]);
}

#[tokio::test]
async fn a_groups_subscription_shows_its_members_and_becomes_native_when_it_is_pulled() {
    let (cluster, mut wire) = started().await;
    let member = wire.lead(joining("one", "", &[])).await;
    assert_eq!(wire.commit_as(&member, 1).await, Code::NONE);
    let client = cluster.client().await;
    let shown = async || {
        let (topic, name) = (TOPIC.into(), "g".into());
        let request = DescribeSubscriptionRequest { topic, name };
        client.admin().describe_subscription(request).await.expect("there").into_inner().kafka_group
    };
    eventually("the member is shown", async || {
        shown().await.is_some_and(|it| it.member_count == 1)
    })
    .await;
    let group = shown().await.expect("a group");
    assert_eq!([&*group.state, &*group.protocol, &*group.assignor], ["Stable", "classic", "range"]);
    let one = &group.members[0];
    assert_eq!((&one.id, &*one.host, &one.segments[..]), (&member.id, "127.0.0.1", &[0][..]));

    wire.leave(&member).await;
    eventually("it is empty", async || shown().await.is_some_and(|it| it.state == "Empty")).await;
    let (topic, subscription) = (TOPIC.into(), "g".into());
    let pull = PullRequest { topic, subscription, ..Default::default() };
    client.subscriber().pull(pull).await.expect("pulled");
    eventually("it is native", async || shown().await.is_none()).await;
    wire.delete("g").await;
    assert_eq!(shown().await, None, "it is still there");
}

#[tokio::test]
async fn a_transaction_commits_offsets_only_for_a_member_of_the_current_generation() {
    let (cluster, mut wire) = started().await;
    let first = wire.lead(joining("one", "", &[])).await;
    assert_eq!(wire.stable_offset().await.committed_offset, -1);
    let request = DescribeSubscriptionRequest { topic: TOPIC.into(), name: "g".into() };
    let described = cluster.client().await.admin().describe_subscription(request).await;
    assert!(described.is_err(), "a read of offsets creates no subscription");
    let second = wire.lead(joining("one", &first.id, &[1])).await;
    let mut producer = Transactional::init(cluster.broker(), "a").await;
    assert_eq!(producer.add_offsets().await, Code::NONE);
    for (member, code) in [
        ((&*first.id, first.generation), Code::ILLEGAL_GENERATION),
        (("gone", second.generation), Code::UNKNOWN_MEMBER_ID),
        ((&*second.id, second.generation), Code::NONE),
    ] {
        assert_eq!(producer.commit_offset(member, 2).await, code);
    }
    let replaced = producer.committing(("gone", second.generation), 3);
    let replaced = TxnOffsetCommitRequest { group_instance_id: Some("one".into()), ..replaced };
    assert_eq!(
        wire.ask(replaced).await.topics[0].partitions[0].error_code,
        Code::FENCED_INSTANCE_ID
    );
    assert_eq!(producer.end(true).await, Code::NONE);
    assert_eq!(settled_offset(cluster.broker()).await.committed_offset, 2);
}

/// Without an earlier transaction the successor's read leaves no stamp, so the store has to expose the stale coordinator.
#[tokio::test]
async fn a_first_transaction_commits_no_offset_through_a_coordinator_that_was_replaced() {
    let (cluster, mut wire) = started().await;
    let first = wire.lead(joining("one", "", &[])).await;
    let of_first = stored(&cluster).await.expect("stored").value;
    let second = wire.lead(joining("one", &first.id, &[1])).await;
    let mut producer = Transactional::init(cluster.broker(), "a").await;
    assert_eq!(producer.add_offsets().await, Code::NONE);
    put(&cluster, of_first).await;
    let code = producer.commit_offset((&second.id, second.generation), 2).await;
    assert_eq!(code, Code::NOT_COORDINATOR);
    assert_eq!(wire.stable_offset().await.error_code, Code::NONE, "nothing is pending");
}
