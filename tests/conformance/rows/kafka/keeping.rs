//! Removal of records by retention, deletion and compaction, and expiry of idle groups.

use std::{sync::Arc, time::Duration};

use geminga_proto::v1::OpenConsume;
use serde_json::json;
use tokio::time::Instant;

use super::{groups::exists, numbered};
use crate::{
    consumer::{at_offset, open},
    harness::eventually,
    kafka::{EARLIEST, Joining, Kafka, LATEST, key},
    message::Message,
    rows::compaction::compact,
    world::World,
};

pub(crate) const EXPIRES_MS: u64 = 3_000;

pub(crate) async fn retention_passes_a_group(world: Arc<World>) {
    const RETENTION: Duration = Duration::from_secs(3);
    let mut kafka = Kafka::with_topic(&world, "kafka-retention", 1, &[]).await;
    let (topic, group) = (kafka.native_topic(), "left-behind");
    let client = world.client().await;
    let published = Instant::now();
    kafka.produce("none", &numbered(10)).await;
    assert_eq!(kafka.try_commit(group, 0, 2, "").await, 0);
    let retain = async |kafka: &mut Kafka, ms: u128| {
        let config = json!({"Name": "retention.ms", "Op": "SET", "Value": ms.to_string()});
        let topic =
            json!({"ResourceType": "TOPIC", "ResourceName": kafka.topic, "Configs": [config]});
        kafka.request(key::INCREMENTAL_ALTER_CONFIGS, json!({"Resources": [topic]})).await;
        let ms = u64::try_from(ms).ok();
        client
            .in_force(&kafka.native_topic(), |it| {
                it.retention_ms == ms && it.retention_expires_groups == Some(1)
            })
            .await;
    };
    retain(&mut kafka, RETENTION.as_millis()).await;
    eventually("the group has lost what it did not read", async || {
        let next = client.explain(&topic, group).await.mark_delete_next;
        assert!(next == 2 || published.elapsed() >= RETENTION, "nothing is lost early");
        (next == 10).then_some(())
    })
    .await;
    let asking = tokio::sync::Mutex::new(&mut kafka);
    eventually("the log starts behind them", async || {
        (asking.lock().await.offset_at(0, EARLIEST).await == 10).then_some(())
    })
    .await;
    assert_eq!(kafka.committed(group, 0).await.0, 2, "only the group moves its offset");
    retain(&mut kafka, crate::rows::HOUR_MS.into()).await;
    kafka.produce("none", &numbered(3)).await;
    kafka.join("late", group, Joining::default()).await;
    assert_eq!(kafka.reads_up_to("late", 13).await, [10, 11, 12]);
}

pub(crate) async fn delete_records(world: Arc<World>) {
    const OFFSET_OUT_OF_RANGE: i64 = 1;
    let mut kafka = Kafka::with_topic(&world, "kafka-deleted", 1, &[]).await;
    let (topic, group) = (kafka.native_topic(), "behind-the-start");
    kafka.produce("lz4", &numbered(10)).await;
    assert_eq!(kafka.try_commit(group, 0, 2, "").await, 0);
    let below = |offset: i64| json!({"Topics": [{"Topic": "kafka-deleted", "Partitions": [{"Partition": 0, "Offset": offset}]}]});
    assert_eq!(kafka.try_request(key::DELETE_RECORDS, below(11)).await.0, OFFSET_OUT_OF_RANGE);
    // In the middle of a batch; and the start never goes back.
    for offset in [6, 4] {
        let answer = kafka.request(key::DELETE_RECORDS, below(offset)).await;
        assert_eq!(answer["Topics"][0]["Partitions"][0]["LowWatermark"], 6, "{answer}");
        assert_eq!((kafka.offset_at(0, EARLIEST).await, kafka.offset_at(0, LATEST).await), (6, 10));
    }
    assert_eq!(
        Vec::from_iter(kafka.read(0, EARLIEST).await.iter().map(|it| it.offset)),
        [6, 7, 8, 9]
    );
    kafka.join("late", group, Joining { commits: true, ..Joining::default() }).await;
    assert_eq!(kafka.reads_up_to("late", 10).await, [6, 7, 8, 9]);
    let client = world.client().await;
    eventually("the subscription has no lag", async || {
        (client.explain(&topic, group).await.mark_delete_next == 10).then_some(())
    })
    .await;
}

pub(crate) async fn compaction(world: Arc<World>) {
    let configs = [("cleanup.policy", "compact"), ("segment.bytes", "1048576")];
    let mut kafka = Kafka::with_topic(&world, "kafka-compacted", 1, &configs).await;
    let topic = kafka.native_topic();
    let client = world.client().await;
    client.in_force(&topic, |policies| policies.compact_after_bytes == Some(1_048_576)).await;
    let long = "old ".repeat(100);
    let mut log = kafka
        .produce(
            "gzip",
            &["changed", "nulled", "emptied", "kept"].map(|key| Message::new(key, &long)),
        )
        .await;
    let changes = [
        Message::new("changed", &long),
        Message { value: None, ..Message::new("nulled", "") },
        Message::new("emptied", ""),
        Message::new("changed", "new").header("hop", "1").header("hop", [0xff]),
    ];
    log.extend(kafka.produce("snappy", &changes).await);
    compact(&client, &topic).await;
    log.extend(kafka.produce("none", &[Message::new("kept", "behind the horizon")]).await);

    let wanted = [3, 6, 7, 8].map(|offset| (offset as i64, log[offset].message.clone()));
    let mut fetched =
        Vec::from_iter(kafka.read(0, EARLIEST).await.into_iter().map(|it| (it.offset, it.message)));
    // Kafka keeps a tombstone for a while, or not.
    fetched.retain(|(offset, message)| (*offset, &message.value) != (5, &None));
    assert_eq!(fetched, wanted, "by Kafka");
    let reader =
        OpenConsume { reader: Some(at_offset(0)), compacted: true, ..open(&topic, "", "") };
    let got = client.consume(reader, 100).await.take(wanted.len()).await;
    let got =
        Vec::from_iter(got.iter().map(|got| (got.offset as i64, Message::of_record(&got.record))));
    assert_eq!(got, wanted, "by a native reader");
}

pub(crate) async fn idle_groups_expire(world: Arc<World>) {
    let mut kafka = Kafka::with_topic(&world, "kafka-expiry", 1, &[]).await;
    let topic = kafka.native_topic();
    let client = world.client().await;
    kafka.produce("none", &numbered(5)).await;
    kafka.join("member", "attended", Joining::default()).await;
    kafka.reads_up_to("member", 5).await;
    kafka.commit("member", 3).await;
    // On a slow machine it may expire before the native consumer has come.
    let native = eventually("a native consumer uses a group's subscription", async || {
        kafka.try_commit("gone-native", 0, 2, "").await;
        client.try_consume(open(&topic, "gone-native", "native")).await.ok()
    })
    .await;
    native.leave().await;
    // The second one begins when the first has gone: by its end the others have been looked at, and found older than the limit.
    for idle in ["idle", "idle-too"] {
        let committed = Instant::now();
        assert_eq!(kafka.try_commit(idle, 0, 4, "").await, 0);
        eventually("an idle group expires", async || {
            (!exists(&client, &topic, idle).await).then_some(())
        })
        .await;
        assert!(committed.elapsed() >= Duration::from_millis(EXPIRES_MS), "and not early");
        eventually("its offset is gone", async || {
            (kafka.committed(idle, 0).await.0 == -1).then_some(())
        })
        .await;
    }
    assert_eq!(kafka.committed("attended", 0).await.0, 3);
    assert_eq!(kafka.committed("gone-native", 0).await.0, 2);
}
