//! Topic configuration and limits, as both protocols see them.

use geminga_managed_ledger::ColdStorage;
use geminga_metadata::{MetadataStore, Op, RangeRequest, Txn, keys};
use geminga_proto::{
    admin::v1::{GetPoliciesRequest, SetPoliciesRequest, TierStatusRequest},
    policies::TIME_MAX_MS,
    records,
    v1::{self as native, Policies, SubscriptionType, settle::Verb},
};
use geminga_records::kafka::Batch;

use super::*;
use crate::{
    diskless::Bucket,
    harness::{Client, Cluster, Pair, eventually, open_consume},
    newer::{kill_and_hold_level, remove_older_broker},
    tier::{self, TOPIC},
    types,
};

const APPEND_TIME: (&str, &str) = ("message.timestamp.type", "LogAppendTime");

async fn with_topic(configs: &[(&str, &str)]) -> (Cluster, Wire) {
    let cluster = Cluster::start_with(listens).await;
    let mut wire = Wire::to(cluster.broker()).await;
    assert_eq!(wire.create("t", 1, configs).await, Code::NONE);
    (cluster, wire)
}

/// As [`with_topic`], but the topic is from before an upgrade to feature level 17.
async fn with_older_topic(configs: &[(&str, &str)]) -> (Cluster, Wire) {
    let mut cluster = Cluster::start().await;
    kill_and_hold_level(&mut cluster, 16).await;
    cluster.start_broker(|settings| listens(&mut settings.broker)).await;
    let mut wire = Wire::to(cluster.broker()).await;
    assert_eq!(wire.create("t", 1, configs).await, Code::NONE);
    remove_older_broker(&cluster).await;
    // This policy is refused until the broker knows the new level.
    let policies = Some(Policies { delete_acknowledged: Some(0), ..Policies::default() });
    let (request, client) =
        (SetPoliciesRequest { policies, ..Default::default() }, cluster.client().await);
    eventually("the level rises", async || {
        client.admin().set_policies(request.clone()).await.is_ok()
    })
    .await;
    (cluster, wire)
}

pub(crate) async fn retention_ms(wire: &mut Wire, topic: &str) -> String {
    let found = described(wire, topic).await.into_iter().find(|one| one.name == "retention.ms");
    found.and_then(|one| one.value).expect("it is described")
}

/// The retention by age and size, whether groups expire with it, the TTL and the quota.
async fn effective(client: &Client) -> [Option<u64>; 5] {
    let found = client.admin().get_policies(GetPoliciesRequest { scope: TOPIC.into() }).await;
    let all = found.expect("reported").into_inner().effective.unwrap_or_default();
    [
        all.retention_ms,
        all.retention_bytes,
        all.retention_expires_groups,
        all.ttl_ms,
        all.backlog_quota_bytes,
    ]
}

async fn answer_to(wire: &mut Wire, index: i32, batch: Bytes) -> ProducedPartition {
    wire.ask(produce("t", index, batch)).await.responses.remove(0).partition_responses.remove(0)
}

async fn described(wire: &mut Wire, name: &str) -> Vec<DescribedConfig> {
    let topic =
        ConfigResource { resource_type: 2, resource_name: name.into(), ..Default::default() };
    let request = DescribeConfigsRequest { resources: vec![topic], ..Default::default() };
    wire.ask(request).await.results.remove(0).configs
}

/// Sets the names that have a value, and deletes the others.
async fn alter(wire: &mut Wire, changes: &[(&str, Option<&str>)]) -> Code {
    let change = |&(name, value): &(&str, Option<&str>)| ChangedConfig {
        name: name.into(),
        config_operation: value.is_none().into(),
        value: value.map(Into::into),
    };
    let configs = changes.iter().map(change).collect();
    let resources = vec![ChangedConfigs { resource_type: 2, resource_name: "t".into(), configs }];
    let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
    wire.ask(request).await.responses[0].error_code
}

async fn set_policies(client: &Client, scope: &str, policies: Policies, unset: &[&str]) {
    let unset = unset.iter().map(|name| (*name).into()).collect();
    let request = SetPoliciesRequest { scope: scope.into(), policies: Some(policies), unset };
    client.admin().set_policies(request).await.expect("set");
}

fn first_record(delivery: &native::Delivery) -> native::Record {
    let (size, payload) = (delivery.uncompressed_size, delivery.payload.clone());
    let all = records::Records::open(delivery.codec(), size, delivery.count, payload);
    all.expect("sound").read().expect("sound").expect("a record")
}

#[tokio::test]
async fn the_append_time_is_the_publish_time_for_every_reader_and_for_a_retry_at_the_next_owner() {
    let (mut cluster, mut wire) = with_topic(&[APPEND_TIME]).await;
    let sent = batch(Some(0), &["a", "b"], Compression::Gzip);
    let time_ms = answer_to(&mut wire, 0, sent.clone()).await.log_append_time_ms;
    let fetched = wire.fetch("t", 0, 0).await;
    assert_eq!(values(&fetched).len(), 2, "the checksum is right");
    let stored = Bytes::from(fetched.records.0.concat());
    assert_eq!(Batch::of(&stored).expect("a batch").append_time_ms(), Some(time_ms));

    let delivery = types::delivery(&mut cluster.client().await.consumer(TOPIC, "s").await).await;
    assert_eq!(delivery.publish_time_ms, time_ms.cast_unsigned());
    assert_eq!(first_record(&delivery).event_time_ms, Some(delivery.publish_time_ms));

    cluster.kill().await;
    cluster.start_broker(|settings| listens(&mut settings.broker)).await;
    let again = async || answer_to(&mut Wire::to(cluster.broker()).await, 0, sent.clone()).await;
    eventually("it is loaded", async || again().await.error_code == Code::NONE).await;
    let again = again().await;
    assert_eq!((again.base_offset, again.log_append_time_ms), (0, time_ms));
}

#[tokio::test]
async fn timestamps_beyond_a_bound_are_refused_unless_the_broker_gives_the_time() {
    let (_cluster, mut wire) = with_topic(&[("message.timestamp.before.max.ms", "3600000")]).await;
    let of_1970 = batch(None, &["a", "b"], Compression::Zstd);
    let refused = answer_to(&mut wire, 0, of_1970.clone()).await;
    assert_eq!((refused.error_code, refused.record_errors.len()), (Code::INVALID_TIMESTAMP, 2));
    assert_eq!(alter(&mut wire, &[(APPEND_TIME.0, Some(APPEND_TIME.1))]).await, Code::NONE);
    assert_eq!(wire.produce("t", 0, of_1970).await, (Code::NONE, 0));
}

#[tokio::test]
async fn batches_are_stored_with_the_topics_codec_and_must_fit_afterwards() {
    let levels = [("compression.gzip.level", "9"), ("compression.zstd.level", "-5")];
    let (_cluster, mut wire) = with_topic(&levels).await;
    for (name, codec) in ["uncompressed", "gzip", "snappy", "lz4", "zstd"].into_iter().zip(0..) {
        assert_eq!(alter(&mut wire, &[("compression.type", Some(name))]).await, Code::NONE);
        let (sent, offset) = (batch(Some(codec), &[name], Compression::Lz4), i64::from(codec));
        for _ in 0..2 {
            assert_eq!(wire.produce("t", 0, sent.clone()).await, (Code::NONE, offset));
        }
        let fetched = wire.fetch("t", 0, offset).await;
        assert_eq!(values(&fetched), [(offset, name.to_owned())]);
        let stored = Bytes::from(fetched.records.0.concat());
        assert_eq!(i32::from(Batch::of(&stored).expect("a batch").codec()), codec);
    }
    let small = [("compression.type", Some("uncompressed")), ("max.message.bytes", Some("500"))];
    assert_eq!(alter(&mut wire, &small).await, Code::NONE);
    let inflates = batch(None, &[&"x".repeat(600)], Compression::Zstd);
    assert_eq!(wire.produce("t", 0, inflates).await.0, Code::MESSAGE_TOO_LARGE);
}

#[tokio::test]
async fn a_message_of_10_mib_passes_a_front_and_reaches_both_protocols_by_relay() {
    let pair = Pair::start(front::front).await;
    let mut wire = Wire::to(pair.cluster.broker()).await;
    assert_eq!(wire.create("t", 16, &[APPEND_TIME]).await, Code::NONE);
    let (segment, value) = (pair.segment_of_other(TOPIC).await, "x".repeat(10 << 20));
    let index = segment.cast_signed();
    assert_eq!(wire.produce("t", index, plain(&[&value])).await.0, Code::MESSAGE_TOO_LARGE);
    for (bytes, code) in [("52428800", Code::INVALID_CONFIG), ("11010048", Code::NONE)] {
        assert_eq!(alter(&mut wire, &[("max.message.bytes", Some(bytes))]).await, code);
    }
    let beyond_any = plain(&[&"x".repeat(11 << 20)]);
    assert_eq!(wire.produce("t", index, beyond_any).await.0, Code::MESSAGE_TOO_LARGE);
    let stored = answer_to(&mut wire, index, plain(&[&value])).await;
    assert_eq!((stored.error_code, stored.base_offset), (Code::NONE, 0));
    assert!(stored.log_append_time_ms > 0);
    assert!(values(&wire.fetch("t", index, 0).await) == [(0, value.clone())]);

    let route = native::Route::Relay.into();
    let open = native::OpenConsume { segment, route, ..open_consume(TOPIC, "s") };
    let mut consumer = pair.cluster.client().await.open_consumer(open).await.expect("opened");
    consumer.credit(10, 1 << 20).await;
    assert!(first_record(&types::delivery(&mut consumer).await).value == Some(value.into()));
}

#[tokio::test]
async fn a_message_of_10_mib_is_offloaded_and_becomes_a_whole_dead_letter() {
    let cluster = Cluster::start_as(|settings| {
        listens(&mut settings.broker);
        (settings.broker.kafka.message_bytes, settings.cold) =
            (10_485_880, Some(ColdStorage::in_memory()));
    })
    .await;
    let (client, mut wire) = (cluster.client().await, Wire::to(cluster.broker()).await);
    assert_eq!(wire.create("t", 1, &[]).await, Code::NONE);
    let value = "x".repeat(10 << 20);
    assert_eq!(wire.produce("t", 0, plain(&[&value])).await, (Code::NONE, 0));
    let offloaded = tier::offload(&client, TOPIC).await.expect("offloaded");
    let verified = tier::verify(&client, TOPIC).await.expect("verified");
    assert!(!offloaded.is_empty() && !verified.is_empty());
    assert!(offloaded.iter().chain(&verified).all(|step| step.problem.is_empty()));

    let settings = types::settings(SubscriptionType::Shared);
    let mut consumer = types::consumer(&client, "one", &settings).await;
    let native::Delivery { deliver: ranges, handle, .. } = types::delivery(&mut consumer).await;
    let reject = Verb::Reject(native::Reject { ranges, handle, reason: "large".into() });
    types::settle(&mut consumer, reject).await.expect("rejected");
    assert!(types::dead_letters(&client, 1).await.remove(0).value == Some(value.into()));
}

#[tokio::test]
async fn a_topic_grows_to_1000_partitions_shows_its_replication_factor_and_leaves_no_key() {
    let cluster = Cluster::start_with(listens).await;
    let mut wire = Wire::to(cluster.broker()).await;
    assert_eq!(wire.create("t", 1_001, &[]).await, Code::POLICY_VIOLATION);
    assert_eq!(wire.create("t", 450, &[]).await, Code::NONE);
    let topics = vec![MorePartitions { name: "t".into(), count: 1_000, assignments: None }];
    let grown = wire.ask(CreatePartitionsRequest { topics, ..Default::default() }).await;
    assert_eq!(grown.results[0].error_code, Code::NONE);
    for index in [0, 449, 450, 999] {
        assert_eq!(wire.produce("t", index, plain(&["x"])).await, (Code::NONE, 0));
    }
    let all = wire.ask(MetadataRequest { topics: None, ..Default::default() }).await;
    let (partitions, replicas) = (&all.topics[0].partitions, [all.brokers[0].node_id; 3]);
    assert_eq!(partitions.len(), 1_000);
    assert!(
        partitions.iter().all(|one| one.replica_nodes == replicas && one.isr_nodes == replicas)
    );

    // As a change of the layout leaves it that was not committed.
    let topic = cluster.topic_id(TOPIC).await;
    let unused = keys::segment_list(geminga_proto::ids::SegmentId { topic, segment: 1_005 });
    cluster.store.txn(Txn::new().then(Op::put(unused, Vec::new()))).await.expect("stored");
    let topics = vec![NameOrId { name: Some("t".into()), topic_id: 0 }];
    let deleted = wire.ask(DeleteTopicsRequest { topics, ..Default::default() }).await;
    assert_eq!(deleted.responses[0].error_code, Code::NONE);
    let lists = RangeRequest { prefix: keys::segment_lists(), after: None, limit: 1, at: None };
    assert_eq!(cluster.store.range(lists).await.expect("read").items, []);
}

#[tokio::test]
async fn a_topic_that_loses_its_retention_keeps_what_was_read() {
    let (cluster, mut wire) = with_older_topic(&[]).await;
    let client = cluster.client().await;
    assert_eq!(wire.produce("t", 0, plain(&["x"])).await, (Code::NONE, 0));
    let ttl = Policies { ttl_ms: Some(3_600_000), ..Policies::default() };
    set_policies(&client, "public/default", ttl, &[]).await;
    set_policies(&client, TOPIC, Policies::default(), &["retention_ms", "ttl_ms"]).await;
    eventually("the owner keeps everything", async || {
        let status = client.admin().tier_status(TierStatusRequest { topic: TOPIC.into() }).await;
        let policy =
            status.expect("reported").into_inner().segments[0].in_force.unwrap_or_default();
        policy.ttl_ms == ttl.ttl_ms && policy.retention_bytes.is_some()
    })
    .await;
}

#[tokio::test]
async fn the_ttl_and_quota_of_kafkas_retention_grow_with_a_native_retention_and_never_shrink() {
    let (cluster, _wire) =
        with_older_topic(&[("retention.ms", "5000"), ("retention.bytes", "5000")]).await;
    let client = cluster.client().await;
    let after = async |scope: &str, policies: Policies, unset: &[&str]| {
        set_policies(&client, scope, policies, unset).await;
        let found = client.admin().get_policies(GetPoliciesRequest { scope: scope.into() }).await;
        let own = found.expect("reported").into_inner().own.unwrap_or_default();
        [own.ttl_ms, own.backlog_quota_bytes]
    };
    let none = Policies::default();
    let kept = |most| Policies { retention_ms: Some(most), retention_bytes: Some(most), ..none };
    let with_limits = |retention, most| Policies {
        ttl_ms: Some(most),
        backlog_quota_bytes: Some(most),
        ..kept(retention)
    };
    assert_eq!(after(TOPIC, kept(9_000), &[]).await, [Some(9_000); 2]);
    assert_eq!(after(TOPIC, with_limits(20_000, 9_000), &[]).await, [Some(9_000); 2], "named");
    assert_eq!(after(TOPIC, kept(30_000), &[]).await, [Some(9_000); 2], "set on their own");
    assert_eq!(after(TOPIC, kept(9_000), &[]).await, [Some(9_000); 2]);
    assert_eq!(after(TOPIC, kept(0), &[]).await, [Some(9_000); 2]);
    after(TOPIC, kept(9_000), &[]).await;
    assert_eq!(after(TOPIC, none, &["retention_ms", "retention_bytes"]).await, [None; 2]);

    let native = "public/default/native";
    client.topic(native, 1).await;
    after(native, with_limits(5_000, 5_000), &[]).await;
    assert_eq!(after(native, kept(9_000), &[]).await, [Some(5_000); 2]);
}

#[tokio::test]
async fn no_edit_gives_a_native_backlog_a_ttl_or_a_quota() {
    let cluster = Cluster::start_with(listens).await;
    let (client, mut wire) = (cluster.client().await, Wire::to(cluster.broker()).await);
    client.topic(TOPIC, 1).await;
    let _consumer = client.consumer(TOPIC, "s").await;
    let kept = Policies { retention_ms: Some(2_000), ..Policies::default() };
    set_policies(&client, TOPIC, kept, &[]).await;
    let own = async || {
        let found = client.admin().get_policies(GetPoliciesRequest { scope: TOPIC.into() }).await;
        found.expect("reported").into_inner().own
    };
    let all = described(&mut wire, "t").await.into_iter();
    let all = all.map(|one| NamedValue { name: one.name, value: one.value }).collect();
    for configs in [all, Vec::new()] {
        let resources =
            vec![ReplacedConfigs { resource_type: 2, resource_name: "t".into(), configs }];
        let replaced = wire.ask(AlterConfigsRequest { resources, validate_only: false }).await;
        assert_eq!((replaced.responses[0].error_code, own().await), (Code::NONE, Some(kept)));
    }
    assert_eq!(alter(&mut wire, &[("segment.ms", None); 2]).await, Code::INVALID_REQUEST);
    let edits = [("retention.ms", Some("1")), ("retention.bytes", Some("2")), ("unknown", None)];
    assert_eq!(alter(&mut wire, &edits).await, Code::NONE);
    let edited = Policies {
        retention_ms: Some(1),
        retention_bytes: Some(2),
        retention_expires_groups: Some(1),
        ..Policies::default()
    };
    assert_eq!(own().await, Some(edited));
}

#[tokio::test]
async fn append_times_and_large_entries_wait_for_the_last_upgrade() {
    let mut cluster = Cluster::start().await;
    kill_and_hold_level(&mut cluster, 10).await;
    cluster.start_broker(|settings| listens(&mut settings.broker)).await;
    let mut wire = Wire::to(cluster.broker()).await;
    assert_ne!(wire.create("t", 1, &[APPEND_TIME]).await, Code::NONE);
    assert_eq!(wire.create("t", 1, &[("max.message.bytes", "10000000")]).await, Code::NONE);
    let large = plain(&[&"x".repeat(7 << 20)]);
    assert_eq!(wire.produce("t", 0, large).await.0, Code::MESSAGE_TOO_LARGE);
}

#[tokio::test]
async fn kafkas_retention_expires_only_groups_and_its_default_is_below_every_level() {
    let (cluster, mut wire) = with_topic(&[]).await;
    let (client, week) = (cluster.client().await, Some(604_800_000));
    let kept = |ms| Policies { retention_ms: Some(ms), ..Policies::default() };
    assert_eq!(effective(&client).await, [week, None, Some(1), None, None]);
    set_policies(&client, "public/default", kept(999_999_999), &[]).await;
    assert_eq!(retention_ms(&mut wire, "t").await, "999999999");
    set_policies(&client, "public/default", Policies::default(), &["retention_ms"]).await;
    for (change, [ms, bytes, ttl_ms]) in [
        (("cleanup.policy", Some("compact")), [week, None, Some(TIME_MAX_MS)]),
        (("cleanup.policy", None), [week, None, None]),
        (("retention.bytes", Some("9")), [week, Some(9), None]),
        (("retention.ms", Some("5")), [Some(5), Some(9), None]),
        (("retention.ms", None), [week, Some(9), None]),
        (("retention.bytes", None), [week, None, None]),
    ] {
        assert_eq!(alter(&mut wire, &[change]).await, Code::NONE);
        assert_eq!(effective(&client).await, [ms, bytes, Some(1), ttl_ms, None], "{change:?}");
    }
    set_policies(&client, TOPIC, kept(7), &[]).await;
    assert_eq!(effective(&client).await, [Some(7), None, None, None, None]);
}

#[tokio::test]
async fn the_ttl_and_quota_of_an_older_topic_rise_with_kafkas_retention_and_end_when_it_falls() {
    let names = ["retention.ms", "retention.bytes"];
    let (cluster, mut wire) = with_older_topic(&names.map(|name| (name, "50"))).await;
    let client = cluster.client().await;
    assert_eq!(effective(&client).await, [Some(50), Some(50), None, Some(50), Some(50)]);
    for (value, limit) in [("90", Some(90)), ("10", None), ("99", None)] {
        assert_eq!(alter(&mut wire, &names.map(|name| (name, Some(value)))).await, Code::NONE);
        let kept = value.parse().ok();
        assert_eq!(effective(&client).await, [kept, kept, Some(1), limit, limit]);
    }
}

#[tokio::test]
async fn an_endless_retention_that_a_client_set_outlasts_a_shorter_one_of_the_namespace() {
    let cluster = Cluster::start_with(listens).await;
    let (client, mut wire) = (cluster.client().await, Wire::to(cluster.broker()).await);
    client.topic(TOPIC, 1).await;
    assert_eq!(alter(&mut wire, &[("retention.ms", Some("-1"))]).await, Code::NONE);
    let brief = Policies { retention_ms: Some(1), ..Policies::default() };
    set_policies(&client, "public/default", brief, &[]).await;
    assert_eq!(retention_ms(&mut wire, "t").await, "-1");
}

#[tokio::test]
async fn the_default_that_a_long_ttl_gave_a_new_topic_outlasts_that_ttl() {
    let cluster = Cluster::start_with(listens).await;
    let (client, mut wire) = (cluster.client().await, Wire::to(cluster.broker()).await);
    let ttl = Policies { ttl_ms: Some(999_999_999), ..Policies::default() };
    set_policies(&client, "public/default", ttl, &[]).await;
    assert_eq!(wire.create("t", 1, &[]).await, Code::NONE);
    set_policies(&client, "public/default", Policies::default(), &["ttl_ms"]).await;
    assert_eq!(retention_ms(&mut wire, "t").await, "999999999");
}

#[tokio::test]
async fn the_admin_api_changes_what_kafkas_clients_see_and_names_each_change() {
    let (cluster, mut wire) = with_topic(&[("cleanup.policy", "compact")]).await;
    let client = cluster.client().await;
    let configure = async |ms: &str, validate_only: bool| {
        let request = geminga_proto::admin::v1::ConfigureKafkaTopicRequest {
            name: TOPIC.into(),
            set: [("retention.ms".to_owned(), ms.to_owned())].into(),
            unset: vec!["cleanup.policy".into(), "segment.ms".into()],
            validate_only,
        };
        client.admin().configure_kafka_topic(request).await.map(|answer| answer.into_inner())
    };
    let refusal = configure("-2", false).await.expect_err("out of range");
    assert!(refusal.message().contains("retention.ms: expected -1 to"), "{refusal}");
    for (validate_only, shown) in [(true, "604800000"), (false, "5000")] {
        let answer = configure("5000", validate_only).await.expect("valid");
        assert_eq!(answer.changed, ["cleanup.policy", "retention.ms"]);
        assert_eq!(answer.configs["cleanup.policy"], "delete");
        assert_eq!(retention_ms(&mut wire, "t").await, shown);
    }
    assert!(configure(" 5000", true).await.expect("valid").changed.is_empty());
    let native = Policies { retention_ms: Some(7), ..Policies::default() };
    set_policies(&client, TOPIC, native, &[]).await;
    assert_eq!(configure("5000", true).await.expect("valid").changed, ["retention.ms"]);
}

const DISKLESS: &str = "diskless.enable";

#[tokio::test]
async fn diskless_enable_sets_the_policy_at_creation_and_later() {
    let bucket = Bucket::new();
    let cluster = Cluster::start_as(|settings| {
        listens(&mut settings.broker);
        bucket.configure(settings);
    })
    .await;
    let (mut wire, client) = (Wire::to(cluster.broker()).await, cluster.client().await);
    let policy = async || {
        let found = client.admin().get_policies(GetPoliciesRequest { scope: TOPIC.into() }).await;
        found.expect("reported").into_inner().own.unwrap_or_default().diskless
    };
    assert_eq!(wire.create("t", 1, &[(DISKLESS, "true")]).await, Code::NONE);
    assert_eq!(policy().await, Some(1));
    for (value, expected) in [(Some("false"), Some(0)), (Some("true"), Some(1)), (None, None)] {
        assert_eq!(alter(&mut wire, &[(DISKLESS, value)]).await, Code::NONE);
        let shown = described(&mut wire, "t").await.into_iter().find(|one| one.name == DISKLESS);
        assert_eq!(shown.and_then(|one| one.value).as_deref(), value);
        assert_eq!(policy().await, expected);
    }
}

#[tokio::test]
async fn diskless_enable_is_refused_without_an_object_store_and_before_an_upgrade() {
    let (mut cluster, mut wire) = with_topic(&[]).await;
    assert_eq!(wire.create("u", 1, &[(DISKLESS, "true")]).await, Code::INVALID_CONFIG);
    assert_eq!(alter(&mut wire, &[(DISKLESS, Some("true"))]).await, Code::INVALID_CONFIG);

    kill_and_hold_level(&mut cluster, 17).await;
    let bucket = Bucket::new();
    cluster
        .start_broker(|settings| {
            listens(&mut settings.broker);
            bucket.configure(settings);
        })
        .await;
    let mut wire = Wire::to(cluster.broker()).await;
    assert_ne!(wire.create("u", 1, &[(DISKLESS, "true")]).await, Code::NONE);
    assert_ne!(alter(&mut wire, &[(DISKLESS, Some("true"))]).await, Code::NONE);
    assert_eq!(wire.create("u", 1, &[]).await, Code::NONE);
}
