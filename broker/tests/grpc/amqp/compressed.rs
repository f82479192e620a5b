//! Compressed native messages that are large once a connection has opened them.

use geminga_proto::v1::{self, Codec};
use geminga_pulsar::codec::pb::subscribe::Sharing;
use prost::Message;

use super::*;
use crate::{harness, pulsar};

const TOPIC: &str = "public/default/q";
const BYTES: usize = 2 << 20;

#[tokio::test]
async fn every_consumer_gets_large_compressed_messages_that_exceed_the_budget_of_turns() {
    let cluster = Cluster::start_with(|config| {
        listens(config);
        pulsar::listens(config);
        config.limits.dispatch_bytes_max = 1 << 20;
    })
    .await;
    let mut wire = Wire::to(cluster.broker()).await;
    wire.ok(1, &queue("q")).await;
    let record = v1::Record { value: Some(vec![b'x'; BYTES].into()), ..v1::Record::default() };
    let plain = v1::RecordBatch { records: vec![record; 2] }.encode_to_vec();
    let batch = v1::Batch {
        codec: Codec::Zstd.into(),
        uncompressed_size: plain.len() as u32,
        payload: zstd::bulk::compress(&plain, 1).expect("memory").into(),
        ..harness::batch(0, 2, "")
    };
    let request =
        v1::PublishRequest { topic: TOPIC.into(), batch: Some(batch), ..Default::default() };
    for _ in 0..3 {
        cluster.client().await.publisher().publish(request.clone()).await.expect("stored");
    }

    let mut other = pulsar::client::Wire::to(cluster.broker()).await;
    let subscribe = pulsar::client::consumer(0, TOPIC, Sharing::Exclusive);
    other.subscribe(&subscribe, 10).await.expect("subscribed");
    wire.send(1, &BasicGet { queue: "q".into(), ..BasicGet::default() }).await;
    assert_eq!(wire.next(1, &[BasicGetOk::ID]).await.expect("a message").body.len(), BYTES);
    wire.ok(2, &consumer("q")).await;
    for _ in 0..5 {
        assert_eq!(wire.next(2, &[BasicDeliver::ID]).await.expect("a delivery").body.len(), BYTES);
    }
    for offset in 0..6 {
        let received = other.receive().await;
        assert_eq!((received.id.1, received.body.len()), (offset, BYTES));
    }
}
