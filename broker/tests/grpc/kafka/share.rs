//! Share groups: the group `s` on the topic `t`.

use std::time::Duration;

use geminga_kafka_protocol::wire::Uuid;
use geminga_managed_ledger::ColdStorage;
use geminga_metadata::{MetadataStore, Op, Txn, keys};
use geminga_proto::{
    admin::v1::{SegmentTier, SetPoliciesRequest, TierStatusRequest},
    names::SubscriptionName,
    storage::{self, v1::subscription_value},
    v1::{DoneRequest, Policies, SubscriptionSettings, SubscriptionType},
};
use prost::Message;
use tokio::time::Instant;

use super::{access::logged_in, across::edited, compaction::compact, front::front, *};
use crate::{
    access::on,
    harness::{Cluster, Pair, Settings, eventually},
    messages::{done, ids, message, receive_all, send, sending, subscribed},
    newer::{kill_and_hold_level, remove_older_broker},
    read_counts::{Backlog, cases},
    replay::{replay, replaying},
    types::TOPIC,
};

const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;
const LEASE: &str = "share.record.lock.duration.ms";
const LIMIT: &str = "share.delivery.count.limit";
const EARLIEST: (&str, &str) = ("share.auto.offset.reset", "earliest");

/// A record as a member gets it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Got {
    partition: i32,
    offset: i64,
    value: String,
    count: i16,
}

fn counts(all: &[Got]) -> Vec<(&str, i16)> {
    all.iter().map(|got| (&*got.value, got.count)).collect()
}

fn beat(member: &str, member_epoch: i32) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest {
        group_id: "s".into(),
        member_id: member.into(),
        member_epoch,
        rack_id: None,
        subscribed_topic_names: Some(vec!["t".into()]),
    }
}

struct Member {
    wire: Wire,
    id: String,
    topic_id: Uuid,
    partitions: Vec<i32>,
    epoch: i32,
}

impl Member {
    async fn join(broker: &Broker, id: &str) -> Self {
        Self::join_by(Wire::to(broker).await, id, 0).await
    }

    async fn join_by(mut wire: Wire, id: &str, epoch: i32) -> Self {
        let answer = wire.ask(beat(id, epoch)).await;
        assert_eq!(answer.error_code, Code::NONE, "{answer:?}");
        let TopicPartitions { topic_id, partitions } =
            answer.assignment.0.expect("assigned").topic_partitions.remove(0);
        Self { wire, id: id.into(), topic_id, partitions, epoch: -1 }
    }

    fn fetching(&mut self, max_records: i32) -> ShareFetchRequest {
        self.epoch += 1;
        let named = |&partition_index| SharePartition { partition_index, ..Default::default() };
        let partitions = self.partitions.iter().filter(|_| self.epoch == 0).map(named).collect();
        ShareFetchRequest {
            group_id: Some("s".into()),
            member_id: Some(self.id.clone()),
            share_session_epoch: self.epoch,
            max_wait_ms: 100,
            max_records,
            topics: vec![ShareTopic { topic_id: self.topic_id, partitions }],
            ..Default::default()
        }
    }

    async fn fetch(&mut self, max_records: i32) -> Vec<ShareFetchedPartition> {
        let request = self.fetching(max_records);
        let answer = self.wire.ask(request).await;
        assert_eq!(answer.error_code, Code::NONE, "{answer:?}");
        answer.responses.into_iter().flat_map(|topic| topic.partitions).collect()
    }

    /// The next answer that has records.
    async fn some(&mut self, max_records: i32) -> Vec<Got> {
        let fetches = async {
            loop {
                let all: Vec<Got> = self.fetch(max_records).await.iter().flat_map(got).collect();
                if !all.is_empty() {
                    return all;
                }
            }
        };
        timeout(TIMEOUT, fetches).await.expect("records come")
    }

    async fn take(&mut self, count: usize) -> Vec<Got> {
        let mut all = Vec::new();
        while all.len() < count {
            all.extend(self.some((count - all.len()) as i32).await);
        }
        all
    }

    fn acknowledging(&mut self, records: &[Got], types: &[i8]) -> ShareAcknowledgeRequest {
        self.epoch += 1;
        let of = |(got, kind): (&Got, &i8)| SharePartition {
            partition_index: got.partition,
            acknowledgement_batches: vec![AcknowledgementBatch {
                first_offset: got.offset,
                last_offset: got.offset,
                acknowledge_types: vec![*kind],
            }],
        };
        let partitions = records.iter().zip(types.iter().cycle()).map(of).collect();
        ShareAcknowledgeRequest {
            group_id: Some("s".into()),
            member_id: Some(self.id.clone()),
            share_session_epoch: self.epoch,
            is_renew_ack: types.contains(&RENEW),
            topics: vec![ShareTopic { topic_id: self.topic_id, partitions }],
        }
    }

    /// The highest code of the answer. The types repeat.
    async fn acknowledge(&mut self, records: &[Got], types: &[i8]) -> Code {
        let request = self.acknowledging(records, types);
        let answer = self.wire.ask(request).await;
        let partitions = answer.responses.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|one| one.error_code).fold(answer.error_code, Code::max)
    }

    async fn leave(mut self) {
        let closing =
            ShareAcknowledgeRequest { share_session_epoch: -1, ..self.acknowledging(&[], &[]) };
        assert_eq!(self.wire.ask(closing).await.error_code, Code::NONE);
        assert_eq!(self.wire.ask(beat(&self.id, -1)).await.member_epoch, -1);
    }
}

/// The records of a partition's answer, which must be exactly the acquired ones.
fn got(fetched: &ShareFetchedPartition) -> Vec<Got> {
    let records =
        values(&FetchedPartition { records: fetched.records.clone(), ..Default::default() });
    let acquired: Vec<(i64, i16)> = fetched
        .acquired_records
        .iter()
        .flat_map(|one| {
            (one.first_offset..=one.last_offset).map(|offset| (offset, one.delivery_count))
        })
        .collect();
    assert!(records.iter().map(|one| one.0).eq(acquired.iter().map(|one| one.0)), "{fetched:?}");
    let partition = fetched.partition_index;
    let all = records.into_iter().zip(acquired);
    all.map(|((offset, value), (_, count))| Got { partition, offset, value, count }).collect()
}

impl Wire {
    async fn configure_share_group(&mut self, configs: &[(&str, &str)]) -> Code {
        let set = |(name, value): &(&str, &str)| ChangedConfig {
            name: (*name).into(),
            config_operation: 0,
            value: Some((*value).into()),
        };
        let configs = configs.iter().map(set).collect();
        let resources =
            vec![ChangedConfigs { resource_type: 32, resource_name: "s".into(), configs }];
        let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
        self.ask(request).await.responses[0].error_code
    }

    /// Start offset and lag of each partition.
    async fn share_offsets(&mut self) -> Vec<(i64, i64)> {
        let groups = vec![ShareOffsetsWanted { group_id: "s".into(), topics: None }];
        let group = self.ask(DescribeShareGroupOffsetsRequest { groups }).await.groups.remove(0);
        let partitions = group.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|one| (one.start_offset, one.lag)).collect()
    }

    async fn share_groups(&mut self) -> Vec<(String, String)> {
        let request =
            ListGroupsRequest { types_filter: vec!["Share".into()], ..Default::default() };
        let groups = self.ask(request).await.groups;
        groups.into_iter().map(|group| (group.group_id, group.group_state)).collect()
    }

    async fn start_share_group_at(&mut self, start_offset: i64) -> Code {
        let partitions = vec![ShareStart { partition_index: 0, start_offset }];
        let topics = vec![ShareStartsOfTopic { topic_name: "t".into(), partitions }];
        let answer = self.ask(AlterShareGroupOffsetsRequest { group_id: "s".into(), topics }).await;
        answer.responses.first().map_or(answer.error_code, |topic| topic.partitions[0].error_code)
    }

    async fn delete_share_offsets(&mut self) -> Code {
        let topics = vec![ShareTopicName { topic_name: "t".into() }];
        let answer =
            self.ask(DeleteShareGroupOffsetsRequest { group_id: "s".into(), topics }).await;
        answer.responses.first().map_or(answer.error_code, |topic| topic.error_code)
    }

    async fn delete_share_group(&mut self) -> Code {
        self.ask(DeleteGroupsRequest { groups_names: vec!["s".into()] }).await.results[0].error_code
    }
}

fn short_grace(config: &mut BrokerConfig) {
    listens(config);
    config.limits.consumer_grace = Duration::from_millis(100);
}

/// One partition with these records, which the group will read from the first.
async fn filled(records: &[&str], configs: &[(&str, &str)]) -> (Cluster, Wire) {
    let cluster = Cluster::start_with(short_grace).await;
    let mut wire = Wire::to(cluster.broker()).await;
    assert_eq!(wire.create("t", 1, &[]).await, Code::NONE);
    assert_eq!(wire.produce("t", 0, plain(records)).await.0, Code::NONE);
    assert_eq!(wire.configure_share_group(&[&[EARLIEST], configs].concat()).await, Code::NONE);
    (cluster, wire)
}

/// The dead letters, once everything is settled.
async fn letters(broker: &Broker) -> Vec<String> {
    let is_done =
        async || Wire::to(broker).await.share_offsets().await.iter().all(|one| one.1 == 0);
    eventually("the group has no lag", is_done).await;
    let fetched = Wire::to(broker).await.fetch("t~s~dlq", 0, 0).await;
    values(&fetched).into_iter().map(|(_, value)| value).collect()
}

#[tokio::test]
async fn a_backlog_is_read_once_for_fetches_and_for_a_share_group() {
    for (shape, window) in cases() {
        let backlog = Backlog::new(shape, listens).await;
        let (mut wire, mut next) = (Wire::to(backlog.cluster.broker()).await, 0);
        while next < backlog.messages as i64 {
            let mut request = fetch("t", &[(0, next)], 0);
            request.topics[0].partitions[0].partition_max_bytes = window as i32 * 300;
            next += values(&wire.ask(request).await.responses[0].partitions[0]).len() as i64;
        }
        backlog.check("Kafka fetch", window);

        let backlog = Backlog::new(shape, listens).await;
        let mut wire = Wire::to(backlog.cluster.broker()).await;
        assert_eq!(wire.configure_share_group(&[EARLIEST]).await, Code::NONE);
        let (mut member, mut got) = (Member::join(backlog.cluster.broker(), "m").await, 0);
        while got < backlog.messages {
            let records = member.some(window as i32).await;
            assert_eq!(member.acknowledge(&records, &[ACCEPT]).await, Code::NONE);
            got += records.len() as u64;
        }
        backlog.check("share group", window);
    }
}

#[tokio::test]
async fn a_group_begins_at_the_end_and_its_members_get_different_records_as_they_were_stored() {
    let cluster = Cluster::start_with(listens).await;
    let mut wire = Wire::to(cluster.broker()).await;
    wire.create("t", 1, &[]).await;
    wire.produce("t", 0, plain(&["old"])).await;
    let mut first = Member::join(cluster.broker(), "first").await;
    let mut second = Member::join(cluster.broker(), "second").await;
    let waiting = ShareFetchRequest { max_wait_ms: 60_000, ..first.fetching(10) };
    first.wire.send(&waiting).await;
    let stored = batch(None, &["a", "b"], Compression::Gzip);
    wire.produce("t", 0, stored.clone()).await;
    let answer = first.wire.receive::<ShareFetchRequest>().await.expect("answered");
    let whole = &answer.responses[0].partitions[0];
    assert_eq!(whole.records.0.concat()[16..], stored[16..]);
    assert_eq!(answer.acquisition_lock_timeout_ms, 30_000);

    wire.produce("t", 0, batch(None, &["c", "d", "e"], Compression::Gzip)).await;
    assert_eq!(counts(&second.take(1).await), [("c", 1)]);
    let with_acknowledgements = first.acknowledging(&got(whole), &[ACCEPT]);
    first.epoch -= 1;
    let request = ShareFetchRequest { topics: with_acknowledgements.topics, ..first.fetching(10) };
    let both = first.wire.ask(request).await.responses.remove(0).partitions.remove(0);
    assert_eq!(both.acknowledge_error_code, Code::NONE);
    assert_eq!(counts(&got(&both)), [("d", 1), ("e", 1)]);
    assert_eq!(wire.share_offsets().await, [(3, 3)]);
}

#[tokio::test]
async fn a_member_passes_open_transactions_and_gets_only_the_committed_one() {
    let (cluster, mut wire) = filled(&["first"], &[]).await;
    let client = cluster.client().await;
    let (aborted, committed) = (client.begin().await, client.begin().await);
    let mut producer = client.producer(TOPIC).await;
    producer.publish_in(&aborted, 1, "aborted").await;
    producer.publish_in(&committed, 1, "committed").await;
    wire.produce("t", 0, plain(&["behind"])).await;
    let mut member = Member::join(cluster.broker(), "one").await;
    assert_eq!(counts(&member.take(2).await), [("first", 1), ("behind", 1)]);
    client.abort(&aborted).await;
    client.commit(&committed).await;
    assert_eq!(counts(&member.take(1).await), [("committed", 1)]);
}

#[tokio::test]
async fn a_rejected_record_and_one_released_too_often_are_dead_letters_that_can_be_replayed() {
    let (cluster, _) = filled(&["good", "again", "bad"], &[(LIMIT, "2")]).await;
    let mut member = Member::join(cluster.broker(), "m").await;
    let all = member.take(3).await;
    assert_eq!(member.acknowledge(&all, &[ACCEPT, RELEASE, REJECT]).await, Code::NONE);
    assert_eq!(member.acknowledge(&all[..1], &[REJECT]).await, Code::INVALID_RECORD_STATE);
    let again = member.take(1).await;
    assert_eq!(counts(&again), [("again", 2)]);
    assert_eq!(member.acknowledge(&again, &[RELEASE]).await, Code::NONE);
    assert_eq!(letters(cluster.broker()).await, ["bad", "again"]);

    assert_eq!(replay(&cluster.client().await, replaying()).await, (2, 0));
    assert_eq!(counts(&member.take(2).await), [("bad", 1), ("again", 1)]);
}

#[tokio::test]
async fn a_member_gets_the_chunks_of_a_message_as_one_record() {
    let (cluster, _client) = chunks::started().await;
    let [first, last] = chunks::chunks("a", ["wh", "ole"]);
    chunks::publish(&cluster, &[&first, &last]).await;
    let mut wire = Wire::to(cluster.broker()).await;
    assert_eq!(wire.configure_share_group(&[EARLIEST]).await, Code::NONE);
    let mut member = Member::join(cluster.broker(), "m").await;
    let all = member.take(1).await;
    assert_eq!((all[0].offset, counts(&all)), (1, vec![("whole", 1)]));
    assert_eq!(member.acknowledge(&all, &[ACCEPT]).await, Code::NONE);
    let offsets = async || Wire::to(cluster.broker()).await.share_offsets().await;
    eventually("both chunks are settled", async || offsets().await == [(2, 0)]).await;
}

#[tokio::test]
async fn a_member_gets_no_converted_message_beyond_the_budget_and_loses_no_attempt_by_that() {
    let sizes = [conversions::HUGE_BYTES, 1 << 20, 1 << 20];
    let (cluster, _client) = conversions::with_messages(&sizes, Duration::from_secs(3_600)).await;
    let mut wire = Wire::to(cluster.broker()).await;
    assert_eq!(wire.configure_share_group(&[EARLIEST]).await, Code::NONE);
    let mut member = Member::join(cluster.broker(), "m").await;
    let stalled = conversions::stalled(&cluster).await;
    assert_eq!(member.fetch(3).await.iter().flat_map(got).count(), 0);
    drop(stalled);
    let mut all = Vec::new();
    while all.len() < sizes.len() {
        let some = member.some(3).await;
        assert_eq!(some.len(), 1, "each needs the whole budget");
        all.extend(some.iter().map(|got| (got.offset, got.value.len(), got.count)));
    }
    all.sort_unstable();
    assert_eq!(all, [(0, sizes[0], 1), (1, sizes[1], 1), (2, sizes[2], 1)]);
}

#[tokio::test]
async fn a_member_gets_no_encrypted_message() {
    let (cluster, _client) = chunks::started().await;
    let frames = [crate::pulsar::client::encrypted(), crate::pulsar::client::single("plain")];
    chunks::publish(&cluster, &[&frames[0], &frames[1]]).await;
    let mut wire = Wire::to(cluster.broker()).await;
    assert_eq!(wire.configure_share_group(&[EARLIEST]).await, Code::NONE);
    let mut member = Member::join(cluster.broker(), "m").await;
    let all = member.take(1).await;
    assert_eq!((all[0].offset, counts(&all)), (1, vec![("plain", 1)]));
    assert_eq!(member.acknowledge(&all, &[ACCEPT]).await, Code::NONE);
    let offsets = async || Wire::to(cluster.broker()).await.share_offsets().await;
    eventually("both are settled", async || offsets().await == [(2, 0)]).await;
    assert_eq!(wire.fetch("t~s~dlq", 0, 0).await.high_watermark, 1);
}

#[tokio::test]
async fn a_lease_ends_unless_it_is_renewed_and_a_late_acknowledgement_settles_nothing() {
    // A run in which the machine stalls for a whole lease proves nothing, and is repeated with a longer one.
    for lease in [1, 4, 16].map(Duration::from_secs) {
        let configs = [(LEASE, &*lease.as_millis().to_string()), (LIMIT, "0")];
        let (cluster, mut wire) = filled(&["slow", "renewed"], &configs).await;
        let mut first = Member::join(cluster.broker(), "first").await;
        let mut second = Member::join(cluster.broker(), "second").await;
        let mut leased = Instant::now();
        let held = first.take(2).await;
        let (mut taken, mut renewals, mut longest) = (Vec::new(), Vec::new(), Duration::ZERO);
        while taken.is_empty() {
            let before = std::mem::replace(&mut leased, Instant::now());
            renewals.push(first.acknowledge(&held[1..], &[RENEW]).await);
            longest = longest.max(before.elapsed());
            taken = second.fetch(10).await.iter().flat_map(got).collect();
        }
        let late = first.acknowledge(&held, &[ACCEPT]).await;
        if longest.max(leased.elapsed()) >= lease {
            continue;
        }
        assert_eq!((counts(&taken), late), (vec![("slow", 2)], Code::INVALID_RECORD_STATE));
        assert!(renewals.iter().all(|code| *code == Code::NONE), "{renewals:?}");
        assert_eq!(wire.share_offsets().await, [(0, 1)], "the renewed one counts");
        return;
    }
    panic!("every run stalled for a whole lease");
}

/// Twelve records with different keys, in several ledgers. The group will read from the first.
async fn in_ledgers(
    configs: &[(&str, &str)],
    change: impl FnOnce(&mut Settings),
) -> (Cluster, Wire) {
    let cluster = Cluster::start_as(|settings| {
        listens(&mut settings.broker);
        (settings.managed.roll_bytes, settings.managed.dedup_snapshot_bytes) = (1_000, 500);
        change(settings);
    })
    .await;
    let mut wire = Wire::to(cluster.broker()).await;
    assert_eq!(wire.create("t", 1, configs).await, Code::NONE);
    let random = geminga_runtime::random::Random::from_seed(1);
    for n in 0..12 {
        let key: Bytes = (0..25).flat_map(|_| random.uuid()).collect();
        let keyed = edited(plain(&[&n.to_string()]), |_, record| record.key = Some(key.clone()));
        assert_eq!(wire.produce("t", 0, keyed).await.0, Code::NONE);
    }
    assert_eq!(wire.configure_share_group(&[EARLIEST]).await, Code::NONE);
    (cluster, wire)
}

/// Sets policies of the topic, and waits for their effect.
async fn until_tier(cluster: &Cluster, policies: Policies, holds: impl Fn(&SegmentTier) -> bool) {
    let client = cluster.client().await;
    let request =
        SetPoliciesRequest { scope: TOPIC.into(), policies: Some(policies), ..Default::default() };
    client.admin().set_policies(request).await.expect("set");
    eventually("the policies take effect", async || {
        let answered = client.admin().tier_status(TierStatusRequest { topic: TOPIC.into() }).await;
        holds(&answered.expect("reported").into_inner().segments[0])
    })
    .await;
}

#[tokio::test]
async fn a_member_gets_records_that_only_object_storage_has() {
    let cold = ColdStorage::in_memory();
    let (mut cluster, _) = in_ledgers(&[], |settings| settings.cold = Some(cold.clone())).await;
    let eager =
        Policies { offload_after_ms: Some(0), delete_lag_ms: Some(0), ..Policies::default() };
    until_tier(&cluster, eager, |tier| tier.ledgers_object_only >= 2).await;
    // The next broker has nothing in its cache.
    cluster.broker.take().expect("it runs").shutdown(Duration::from_secs(5)).await;
    let again = |settings: &mut Settings| {
        listens(&mut settings.broker);
        settings.cold = Some(cold);
    };
    cluster.start_broker(again).await;
    let mut member = Member::join(cluster.broker(), "m").await;
    let all = member.take(12).await;
    assert!(all.iter().map(|got| got.value.clone()).eq((0..12).map(|n| n.to_string())), "{all:?}");
    assert_eq!(member.acknowledge(&all[..1], &[REJECT]).await, Code::NONE);
    assert_eq!(member.acknowledge(&all[1..], &[ACCEPT]).await, Code::NONE);
    assert_eq!(letters(cluster.broker()).await, ["0"]);
}

/// The twelve records of [`in_ledgers`], then batches whose records mostly replace each other. All are compacted, and the log has
/// lost the offsets below 19.
pub(super) async fn only_in_view() -> (Cluster, Wire) {
    let (cluster, mut wire) = in_ledgers(&[("cleanup.policy", "compact")], |_| ()).await;
    let batches = [&["a1", "b1", "c1"][..], &["b2"], &["b3", "d1", "b4"], &["e1"; 300], &["f1"]];
    for batch in batches {
        let keyed = edited(plain(batch), |_, record| {
            record.key = record.value.as_ref().map(|value| value.slice(..1));
        });
        assert_eq!(wire.produce("t", 0, keyed).await.0, Code::NONE);
    }
    compact(&cluster).await;
    let brief = Policies { retention_ms: Some(1), ..Policies::default() };
    until_tier(&cluster, brief, |tier| tier.first_offset >= 19).await;
    (cluster, wire)
}

#[tokio::test]
async fn a_group_gets_each_key_that_only_the_compacted_view_has_also_across_a_restart() {
    let (mut cluster, mut wire) = only_in_view().await;
    let kept = values(&wire.fetch("t", 0, 0).await);
    let latest = ["a1", "c1", "d1", "b4", "e1", "f1"];
    assert!(kept[12..].iter().map(|(_, value)| value).eq(latest), "{kept:?}");
    let pairs = |all: &[Got]| Vec::from_iter(all.iter().map(|got| (got.offset, got.value.clone())));
    let mut member = Member::join(cluster.broker(), "m").await;
    let all = member.take(18).await;
    assert_eq!(pairs(&all), kept);
    assert_eq!(member.acknowledge(&all[..13], &[ACCEPT]).await, Code::NONE);
    assert_eq!(member.acknowledge(&all[13..14], &[REJECT]).await, Code::NONE);
    assert_eq!(member.acknowledge(&all[15..16], &[RELEASE]).await, Code::NONE);
    assert_eq!(counts(&member.take(1).await), [("b4", 2)]);

    cluster.broker.take().expect("it runs").shutdown(Duration::from_secs(5)).await;
    cluster.start_broker(|settings| listens(&mut settings.broker)).await;
    let mut member = Member::join(cluster.broker(), "n").await;
    let mut rest = member.take(4).await;
    rest.sort();
    assert_eq!(pairs(&rest), kept[14..]);
    assert_eq!(member.acknowledge(&rest, &[ACCEPT]).await, Code::NONE);
    assert_eq!(letters(cluster.broker()).await, ["c1"]);
    let mut wire = Wire::to(cluster.broker()).await;
    assert_eq!(
        wire.share_offsets().await,
        [(320, 0)],
        "the offsets between the keys are settled too"
    );
}

#[tokio::test]
async fn a_group_can_begin_at_an_offset_or_a_time_that_only_the_compacted_view_has() {
    let (cluster, mut wire) = only_in_view().await;
    assert_eq!(wire.start_share_group_at(13).await, Code::NONE);
    assert_eq!(wire.share_offsets().await[0].0, 13);
    assert_eq!(wire.delete_share_group().await, Code::NONE);
    let start = [(EARLIEST.0, "by_duration:P3650D")];
    assert_eq!(wire.configure_share_group(&start).await, Code::NONE);
    let all = Member::join(cluster.broker(), "m").await.take(18).await;
    assert_eq!((all[0].offset, &*all[17].value), (0, "f1"));
}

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
async fn a_record_that_ends_its_members_is_the_only_dead_letter() {
    let records = ["0", "1", "poison", "3", "4", "5"];
    let (cluster, _) = filled(&records, &[(LEASE, "3600000"), (LIMIT, "2")]).await;
    let mut accepted = Vec::new();
    for life in 0..3 {
        let mut member = Member::join(cluster.broker(), &life.to_string()).await;
        loop {
            let some = member.some(500).await;
            if some.iter().any(|got| got.value == "poison") {
                break; // its connection ends
            }
            assert_eq!(member.acknowledge(&some, &[ACCEPT]).await, Code::NONE);
            accepted.extend(some);
        }
    }
    let mut last = Member::join(cluster.broker(), "last").await;
    while accepted.len() < 5 {
        let some = last.some(500).await;
        assert_eq!(last.acknowledge(&some, &[ACCEPT]).await, Code::NONE);
        accepted.extend(some);
    }
    accepted.sort_unstable();
    assert_eq!(counts(&accepted), ["0", "1", "3", "4", "5"].map(|value| (value, 1)));
    assert_eq!(letters(cluster.broker()).await, ["poison"]);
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
