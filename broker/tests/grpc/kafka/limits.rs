//! Kafka's throttles and request budgets. The limits that all protocols share are tested in `protocols`.

use std::time::Duration;

use geminga_metadata::Fault;
use geminga_proto::{admin::v1::SetPoliciesRequest, ids::SegmentId, v1::Policies};
use tokio::time::Instant;

use super::{front::front, *};
use crate::harness::{Cluster, Pair, eventually};

const TOPIC: &str = "public/default/t";

async fn set(cluster: &Cluster, policies: Policies) {
    let request =
        SetPoliciesRequest { scope: TOPIC.into(), policies: Some(policies), unset: Vec::new() };
    cluster.client().await.admin().set_policies(request).await.expect("set");
}

#[tokio::test]
async fn a_batch_over_the_rate_is_stored_and_its_connection_pauses_also_behind_a_front() {
    let pair = Pair::start(front).await;
    Wire::to(pair.cluster.broker()).await.create("t", 16, &[]).await;
    let index = pair.segment_of_other(TOPIC).await.cast_signed();
    set(&pair.cluster, Policies { publish_messages_per_s: Some(100), ..Policies::default() }).await;
    for broker in [&pair.other, pair.cluster.broker()] {
        let mut wire = Wire::to(broker).await;
        let (sent, pause) = timeout(TIMEOUT, async {
            loop {
                let sent = Instant::now();
                let answer = wire.ask(produce("t", index, plain(&["x"; 150]))).await;
                assert_eq!(answer.responses[0].partition_responses[0].error_code, Code::NONE);
                if answer.throttle_time_ms > 0 {
                    break (sent, Duration::from_millis(answer.throttle_time_ms as u64));
                }
            }
        })
        .await
        .expect("the rate comes into force");
        wire.ask(MetadataRequest::default()).await;
        assert!(sent.elapsed() >= pause, "a client that does not pause is not read");
    }
}

#[tokio::test]
async fn a_fetch_over_the_rate_is_throttled_unless_it_also_reads_a_topic_without_one() {
    let cluster = Cluster::start_with(listens).await;
    let mut wire = Wire::to(cluster.broker()).await;
    for topic in ["t", "free"] {
        wire.create(topic, 1, &[]).await;
        wire.produce(topic, 0, plain(&["x"; 1_000])).await;
    }
    set(&cluster, Policies { deliver_messages_per_s: Some(1), ..Policies::default() }).await;
    eventually("the rate is in force", async || {
        Wire::to(cluster.broker()).await.ask(fetch("t", &[(0, 0)], 0)).await.throttle_time_ms > 0
    })
    .await;
    let mut both = fetch("t", &[(0, 0)], 0);
    both.topics.extend(fetch("free", &[(0, 1_000)], 0).topics);
    assert_eq!(wire.ask(both).await.throttle_time_ms, 0);
}

#[tokio::test]
async fn an_unfinished_oversized_produce_at_the_owner_stops_no_relayed_batch() {
    let pair = Pair::start(|config| {
        front(config);
        config.limits.reading_bytes_max = 1 << 20;
        config.limits.broker_bytes_max = 1 << 20;
    })
    .await;
    let mut wire = Wire::to(pair.cluster.broker()).await;
    wire.create("t", 16, &[]).await;
    let index = pair.segment_of_other(TOPIC).await.cast_signed();
    // A Produce that lacks its last byte is larger than the budgets. The socket's buffers are smaller, so it is being read.
    let mut unfinished = vec![0; 7 << 20];
    unfinished[..4].copy_from_slice(&((7u32 << 20) - 3).to_be_bytes());
    let mut holder = Wire::to(&pair.other).await;
    holder.0.write_all(&unfinished).await.expect("read");
    assert_eq!(wire.produce("t", index, plain(&["x"])).await.0, Code::NONE);
}

/// One message for each of these partitions.
fn partitions_of(name: &str, indexes: &[i32]) -> ProduceTopic {
    let data =
        |index: &i32| ProducePartition { index: *index, records: Records::of(plain(&["x"])) };
    ProduceTopic { name: name.into(), partition_data: indexes.iter().map(data).collect() }
}

#[tokio::test]
async fn the_partitions_of_a_produce_load_while_its_first_one_waits() {
    const LONG: Duration = Duration::from_secs(600);
    let cluster = Cluster::start_with(|config| {
        listens(config);
        config.limits.load_deadline = LONG;
    })
    .await;
    let mut wire = Wire::to(cluster.broker()).await;
    for topic in ["t", "u"] {
        wire.create(topic, 3, &[]).await;
    }
    let first = SegmentId { topic: cluster.topic_id(TOPIC).await, segment: 0 };
    cluster.store.inject_below(geminga_metadata::keys::segment_list(first), Fault::Slow(LONG));
    let before = cluster.managed_metrics.segments.get();
    let topic_data = vec![partitions_of("t", &[0, 1, 2]), partitions_of("u", &[0, 1, 2])];
    wire.send(&ProduceRequest { acks: -1, topic_data, ..Default::default() }).await;
    eventually("the others are loaded", async || {
        cluster.managed_metrics.segments.get() >= before + 5
    })
    .await;
}

#[tokio::test]
async fn each_partition_of_a_large_produce_gets_its_own_outcome_in_order() {
    let cluster = Cluster::start_with(listens).await;
    let mut wire = Wire::to(cluster.broker()).await;
    wire.create("t", 2, &[]).await;
    let pair = [partitions_of("t", &[1, 2, 0, -1, 1]), partitions_of("missing", &[0])];
    let topic_data: Vec<ProduceTopic> = pair.iter().cycle().take(40).cloned().collect();
    let answer = wire.ask(ProduceRequest { acks: -1, topic_data, ..Default::default() }).await;
    let partitions = answer.responses.iter().flat_map(|topic| &topic.partition_responses);
    let offsets: Vec<i64> = partitions.map(|partition| partition.base_offset).collect();
    let expected: Vec<i64> = (0..20_i64).flat_map(|n| [2 * n, -1, n, -1, 2 * n + 1, -1]).collect();
    assert_eq!(offsets, expected);
}

#[tokio::test]
async fn a_partition_that_ends_while_its_produce_waits_is_routed_again() {
    const WAIT: Duration = Duration::from_secs(3);
    let cluster = Cluster::start_with(listens).await;
    let mut wire = Wire::to(cluster.broker()).await;
    wire.create("t", 3, &[]).await;
    let slow = SegmentId { topic: cluster.topic_id(TOPIC).await, segment: 1 };
    cluster.store.inject_below(geminga_metadata::keys::segment_list(slow), Fault::Slow(WAIT));
    let began = Instant::now();
    wire.produce("t", 0, plain(&["x"])).await;
    let before = cluster.managed_metrics.segments.get();
    let topic_data = vec![partitions_of("t", &[1, 2, 0])];
    wire.send(&ProduceRequest { acks: -1, topic_data, ..Default::default() }).await;
    eventually("it is routed", async || cluster.managed_metrics.segments.get() > before).await;
    let _rival = cluster.take_over(TOPIC).await;
    eventually("it is loaded again", async || {
        Wire::to(cluster.broker()).await.produce("t", 0, plain(&["x"])).await.0 == Code::NONE
    })
    .await;
    let still_waits = began.elapsed() < WAIT;
    let answer = wire.receive::<ProduceRequest>().await.expect("answered");
    if still_waits {
        assert_eq!(answer.responses[0].partition_responses[2].error_code, Code::NONE);
    }
}
