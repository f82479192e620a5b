//! Deleted records and a group's lag, as both protocols see them.

use geminga_proto::v1::{
    OpenConsume, PeekRequest, ReadFrom, SubscriptionStart, consume_reply::Reply,
    read_from::From as Place,
};

use super::*;
use crate::harness::{Cluster, Consumer, eventually, open_consume};

const TOPIC: &str = "public/default/t";

/// Two partitions, each with one batch of four records at the times 1,000 to 1,003.
async fn with_history() -> (Cluster, Wire) {
    let cluster = Cluster::start_with(listens).await;
    let mut wire = Wire::to(cluster.broker()).await;
    assert_eq!(wire.create("t", 2, &[]).await, Code::NONE);
    for partition in [0, 1] {
        wire.produce("t", partition, plain(&["a", "b", "c", "d"])).await;
    }
    (cluster, wire)
}

/// The first offset of the next delivery, behind other replies.
async fn next_offset(consumer: &mut Consumer) -> u64 {
    loop {
        if let Reply::Delivery(delivery) = consumer.reply().await.expect("open").expect("more") {
            return delivery.deliver[0].first;
        }
    }
}

#[tokio::test]
async fn deleted_records_are_gone_for_every_protocol_with_the_answer_and_after_a_crash() {
    let (mut cluster, mut wire) = with_history().await;
    let client = cluster.client().await;
    let mut reads_ahead =
        client.open_consumer(open_consume(TOPIC, "before")).await.expect("opened");
    reads_ahead.credit(1, 1 << 30).await;
    assert_eq!(reads_ahead.delivery().await, [0]);
    wire.commit("g", "t", 0, 1).await;
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 3 }];
    let topics = vec![DeleteRecordsTopic { name: "t".into(), partitions }];
    let answer = wire.ask(DeleteRecordsRequest { topics, timeout_ms: 0 }).await;
    assert_eq!(answer.topics[0].partitions[0].low_watermark, 3);
    reads_ahead.credit(9, 1 << 30).await;
    assert_eq!(next_offset(&mut reads_ahead).await, 3);

    for subscription in ["after", "after-the-crash"] {
        let client = cluster.client().await;
        let from = Some(ReadFrom { from: Some(Place::Offset(0)) });
        let peek = PeekRequest { topic: TOPIC.into(), from, ..Default::default() };
        let ask = async || client.subscriber().peek(peek.clone()).await;
        eventually("it is loaded", async || ask().await.is_ok()).await;
        let peeked = ask().await.expect("peeked").into_inner();
        assert_eq!((peeked.first_offset, peeked.deliveries[0].deliver[0].first), (3, 3));
        for compacted in [false, true] {
            let open =
                OpenConsume { topic: TOPIC.into(), reader: from, compacted, ..Default::default() };
            let mut reader = client.open_consumer(open).await.expect("opened");
            reader.credit(9, 1 << 30).await;
            assert_eq!(reader.delivery().await, [3]);
        }
        assert_eq!(client.consumer(TOPIC, subscription).await.delivery().await, [3]);
        let mut wire = Wire::to(cluster.broker()).await;
        assert_eq!(wire.fetch("t", 0, 1).await.error_code, Code::OFFSET_OUT_OF_RANGE);
        assert_eq!(wire.offset_at(0).await, (3, 1_003));
        let cursors = async || cluster.subscription(TOPIC, "g").await.cursors;
        eventually("the cursor follows", async || cursors().await[0].mark_delete_next == 3).await;
        assert_eq!(wire.committed("g", "t", 0).await, (Code::NONE, 1));
        cluster.kill().await;
        cluster.start_broker(|settings| listens(&mut settings.broker)).await;
    }
}

#[tokio::test]
async fn a_backlog_is_the_lag_of_its_group_after_every_reset() {
    let (cluster, mut wire) = with_history().await;
    let backlogs = async || {
        let cursors = cluster.subscription(TOPIC, "g").await.cursors;
        Vec::from_iter(cursors.iter().map(|cursor| cursor.backlog_messages))
    };
    for (offset, lag) in [(1, 3), (3, 1), (0, 4), (4, 0), (2, 2), (7, 0)] {
        assert_eq!(wire.commit("g", "t", 0, offset).await, Code::NONE);
        assert_eq!(backlogs().await, [lag, 0], "at {offset}, and without an offset");
    }
    for lag in [0, 1] {
        wire.produce("t", 0, plain(&["e", "f"])).await;
        assert_eq!(backlogs().await, [lag, 0], "the end reaches the offset");
    }
}

#[tokio::test]
async fn a_native_consumer_skips_nothing_where_a_group_without_members_has_no_offset() {
    let (cluster, mut wire) = with_history().await;
    let client = cluster.client().await;
    for (group, start) in [("default", None), ("new", Some(SubscriptionStart::Latest))] {
        assert_eq!(wire.commit(group, "t", 0, 4).await, Code::NONE);
        wire.produce("t", 1, plain(&["since"])).await;
        let create_at = start.map(Into::into);
        let open = OpenConsume { segment: 1, create_at, ..open_consume(TOPIC, group) };
        let mut consumer = client.open_consumer(open).await.expect("opened");
        consumer.credit(1, 1 << 30).await;
        assert_eq!(next_offset(&mut consumer).await, 0, "{group}");
    }
}
