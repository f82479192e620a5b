//! A topic's configuration drives its compaction.

use geminga_metadata::{MetadataStore, Op, Txn};
use geminga_proto::{admin::v1::CompactTopicRequest, ids::SegmentId, storage::v1 as storage};
use prost::Message;

use super::{keys::upgrade, share::records::only_in_view, *};
use crate::harness::{Cluster, eventually};

/// A batch that sets one key twice.
pub(super) fn overwriting(compression: Compression) -> Bytes {
    let unkeyed = RecordBatchDecoder::decode(&mut plain(&["old", "new"])).expect("a batch");
    let key = Some(Bytes::from(format!("{compression:?}")));
    let keyed = |record| Record { key: key.clone(), ..record };
    let records = Vec::from_iter(unkeyed.records.into_iter().map(keyed));
    let (mut bytes, options) = (BytesMut::new(), RecordEncodeOptions { version: 2, compression });
    RecordBatchEncoder::encode(&mut bytes, &records, &options).expect("encoded");
    bytes.freeze()
}

async fn set(wire: &mut Wire, name: &str, value: &str) {
    let (name, value) = (name.into(), Some(value.into()));
    let configs = vec![ChangedConfig { name, config_operation: 0, value }];
    let resources = vec![ChangedConfigs { resource_type: 2, resource_name: "t".into(), configs }];
    let altered =
        wire.ask(IncrementalAlterConfigsRequest { resources, validate_only: false }).await;
    assert_eq!(altered.responses[0].error_code, Code::NONE);
}

pub(super) async fn compact(cluster: &Cluster) {
    let request = CompactTopicRequest { topic: "public/default/t".into() };
    let begun = cluster.client().await.admin().compact_topic(request).await;
    let mut steps = begun.expect("begun").into_inner();
    while timeout(TIMEOUT, steps.message()).await.expect("in time").expect("good").is_some() {}
}

#[tokio::test]
async fn a_compaction_on_demand_that_loads_the_segment_obeys_the_minimum_lag() {
    let mut cluster = Cluster::start_with(listens).await;
    let mut wire = Wire::to(cluster.broker()).await;
    let configs = [("cleanup.policy", "compact"), ("min.compaction.lag.ms", "86400000")];
    assert_eq!(wire.create("t", 1, &configs).await, Code::NONE);
    assert_eq!(wire.produce("t", 0, overwriting(Compression::None)).await.0, Code::NONE);
    cluster.kill().await;
    cluster.start_broker(|settings| listens(&mut settings.broker)).await;
    compact(&cluster).await;
    let fetched = Wire::to(cluster.broker()).await.fetch("t", 0, 0).await;
    assert_eq!(values(&fetched), [(0, "old".to_owned()), (1, "new".to_owned())]);
}

#[tokio::test]
async fn another_cleanup_policy_neither_loses_a_key_nor_brings_a_replaced_value_back() {
    let cluster = Cluster::start_with(listens).await;
    let mut wire = Wire::to(cluster.broker()).await;
    let configs = [("cleanup.policy", "compact"), ("retention.ms", "-1")];
    assert_eq!(wire.create("t", 1, &configs).await, Code::NONE);
    wire.produce("t", 0, overwriting(Compression::None)).await;
    compact(&cluster).await;
    for cleanup in ["compact,delete", "compact", "delete", ""] {
        set(&mut wire, "cleanup.policy", cleanup).await;
        assert_eq!(values(&wire.fetch("t", 0, 0).await), [(1, "new".to_owned())], "{cleanup}");
    }
}

#[tokio::test]
async fn the_maximum_lag_compacts_a_small_topic_and_each_batch_keeps_its_codec_and_timestamps() {
    use Compression::{Gzip, Lz4, Snappy, Zstd};
    let cluster = Cluster::start_with(listens).await;
    let mut wire = Wire::to(cluster.broker()).await;
    assert_eq!(wire.create("t", 1, &[("cleanup.policy", "compact")]).await, Code::NONE);
    let codecs = [Compression::None, Gzip, Snappy, Lz4, Zstd];
    for codec in codecs {
        assert_eq!(wire.produce("t", 0, overwriting(codec)).await.0, Code::NONE);
    }
    set(&mut wire, "max.compaction.lag.ms", "1").await;

    let latest = [1, 3, 5, 7, 9].map(|offset| (offset, "new".to_owned()));
    eventually("it is compacted", async || {
        values(&Wire::to(cluster.broker()).await.fetch("t", 0, 0).await) == latest
    })
    .await;
    let mut fetched = Bytes::from(wire.fetch("t", 0, 0).await.records.0.concat());
    let batches = RecordBatchDecoder::decode_all(&mut fetched).expect("batches");
    let found = batches.iter().map(|batch| (batch.compression, batch.records[0].timestamp));
    assert_eq!(Vec::from_iter(found), codecs.map(|codec| (codec, 1_001)));
}

#[tokio::test]
async fn keys_that_an_earlier_version_had_expired_are_hidden_from_the_first_fetch_on() {
    let (mut cluster, _) = only_in_view().await;
    let topic = cluster.topic_id("public/default/t").await;
    let expiring = |topic: &mut storage::TopicValue| {
        let configs = &mut topic.kafka.get_or_insert_default().configs;
        configs.insert("cleanup.policy".into(), "compact,delete".into());
        topic.policies.get_or_insert_default().retention_ms = Some(86_400_000);
    };
    let first_fetch = async |cluster: &Cluster| loop {
        let code = Wire::to(cluster.broker()).await.fetch("t", 0, 0).await.error_code;
        if code != Code::NOT_LEADER_OR_FOLLOWER {
            break code;
        }
    };
    upgrade(&mut cluster, expiring).await;
    assert_eq!(first_fetch(&cluster).await, Code::NONE, "this version has trimmed the log");

    cluster.kill().await;
    let key = geminga_metadata::keys::segment_list(SegmentId { topic, segment: 0 });
    let stored = cluster.own_store().get(&key).await.expect("read").1.expect("there");
    let mut list = storage::ListValue::decode(stored.value).expect("a list");
    assert_eq!(list.first_offset_at_upgrade.take(), Some(0));
    let put = Txn::new().then(Op::put(key, list.encode_to_vec()));
    cluster.own_store().txn(put).await.expect("stored");
    cluster.start_broker(|settings| listens(&mut settings.broker)).await;
    assert_eq!(first_fetch(&cluster).await, Code::OFFSET_OUT_OF_RANGE);
}
