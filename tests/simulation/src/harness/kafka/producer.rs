//! An idempotent producer: several batches are on their way at a time, and each is sent again until it has a receipt.

use std::{collections::VecDeque, ops::Range};

use bytes::{Bytes, BytesMut};
use geminga_kafka_protocol::{Code, messages::*, wire::Records};
use kafka_protocol::records::{
    Compression, Record, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};

use super::{CHURN_MS, TOPIC, events::KafkaEvent, link::Link};
use crate::harness::coverage::Seen;

/// As `max.in.flight.requests.per.connection`.
const IN_FLIGHT_MAX: u64 = 5;

/// Produces until the churn is over.
pub(super) async fn run(mut link: Link) {
    let producer_id = loop {
        let answer = link.ask(InitProducerIdRequest::default()).await;
        match answer.filter(|answer| link.is_ok("InitProducerId", answer.error_code)) {
            Some(answer) => break answer.producer_id,
            None => link.pause(200).await,
        }
    };
    let partitions = link.scene.plan.partitions;
    let (mut sequences, mut next_record) = (vec![0; partitions as usize], link.slot << 32);
    while link.scene.now_ms() < CHURN_MS {
        link.pause(link.random.below(3_000)).await;
        let partition = link.random.below(partitions as u64) as i32;
        let (sequence, mut batches) = (&mut sequences[partition as usize], VecDeque::new());
        for _ in 0..=link.random.below(IN_FLIGHT_MAX) {
            let count = 1 + link.random.below(3);
            let records = next_record..next_record + count;
            let timestamp = link.scene.wall_ms() as i64;
            let batch = encode(producer_id, *sequence, timestamp, records.clone());
            let partition_data =
                vec![ProducePartition { index: partition, records: Records::of(batch) }];
            let topic_data = vec![ProduceTopic { name: TOPIC.into(), partition_data }];
            let request =
                ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() };
            batches.push_back((records, request));
            (next_record, *sequence) = (next_record + count, *sequence + count as i32);
        }
        deliver(&mut link, partition, batches).await;
    }
}

async fn deliver(
    link: &mut Link,
    partition: i32,
    mut batches: VecDeque<(Range<u64>, ProduceRequest)>,
) {
    let (producer, made_ms) = (link.slot, link.scene.now_ms());
    loop {
        let requests: Vec<_> = batches.iter().map(|(_, request)| request.clone()).collect();
        let mut has_failed = false;
        for (answer, (records, request)) in
            link.ask_all(&requests).await.into_iter().zip(batches.clone())
        {
            let ProducedPartition { error_code, base_offset, .. } =
                answer.responses[0].partition_responses[0];
            // The batches behind a failed one are out of order, and are sent again with it.
            let follows_gap = has_failed && error_code == Code::OUT_OF_ORDER_SEQUENCE_NUMBER;
            if follows_gap || !link.is_ok("Produce", error_code) {
                has_failed = true;
                continue;
            }
            batches.retain(|(_, waiting)| *waiting != request);
            for (record, offset) in records.zip(base_offset..) {
                link.scene.record(KafkaEvent::Acked {
                    partition,
                    offset,
                    producer,
                    record,
                    made_ms,
                });
            }
        }
        if batches.is_empty() {
            return;
        }
        link.scene.history.saw(Seen::KafkaRetried);
        link.pause(link.random.below(500)).await;
    }
}

/// A batch, written by another implementation than the broker's.
fn encode(producer_id: i64, sequence: i32, timestamp: i64, numbers: Range<u64>) -> Bytes {
    let records = numbers.zip(0..).map(|(number, at)| Record {
        transactional: false,
        control: false,
        delete_horizon: false,
        partition_leader_epoch: -1,
        producer_id,
        producer_epoch: 0,
        timestamp_type: TimestampType::Creation,
        offset: at.into(),
        sequence: sequence + at,
        timestamp,
        key: None,
        value: Some(Bytes::copy_from_slice(&number.to_be_bytes())),
        headers: Default::default(),
    });
    let options = RecordEncodeOptions { version: 2, compression: Compression::None };
    let mut bytes = BytesMut::new();
    RecordBatchEncoder::encode(&mut bytes, &records.collect::<Vec<_>>(), &options)
        .expect("encoded");
    bytes.freeze()
}
