//! Null values, and headers that repeat or are no text: from every way to send to every way to receive.

use futures::{StreamExt, future::ready};
use geminga_client::{
    Custom, Message, MessageId, Position, Receipt, Received, Record, Routing, Start, Stored,
};
use geminga_proto::v1::{
    Batch, Delivery, OffsetRange, PeekResponse, PullResponse, RecordBatch, consume_frame::Frame,
};
use geminga_scripted::{Answer, Asked, Server, soon};
use prost::Message as _;
use tokio_util::sync::CancellationToken;

/// A batch as it was published, delivered from this offset on.
fn stored(base_offset: u64, batch: &Batch) -> Delivery {
    Delivery {
        base_offset,
        count: batch.count,
        format: batch.format,
        codec: batch.codec,
        uncompressed_size: batch.uncompressed_size,
        deliver: vec![OffsetRange {
            first: base_offset,
            last: base_offset + u64::from(batch.count) - 1,
        }],
        handle: "h".into(),
        payload: batch.payload.clone(),
        ..Delivery::default()
    }
}

/// Records that a [`Message`] cannot represent.
fn records() -> Vec<Record> {
    let headers = Record::new("")
        .with_header("z", "text")
        .with_header("a", vec![0xff, 0])
        .with_header("z", "again")
        .with_header("a", "text behind bytes");
    vec![Record::null().with_key("k"), headers, Record::new("v").with_event_time_ms(7)]
}

/// Publishes the records, each as a batch of its own, and gives back what the server got.
async fn published(server: &Server) -> Vec<Batch> {
    let producer = server.client().await.producer("t").build().await.expect("a layout");
    let sending = async {
        for (offset, record) in (0..).zip(records()) {
            let pending = match offset {
                0 => producer.send_record_expecting(record, offset).await,
                _ => producer.send_record(record).await,
            };
            pending.expect("capacity").await.expect("stored");
        }
    };
    let storing = async {
        let mut call = server.publish_from(0).await;
        let mut batches = Vec::new();
        for offset in 0..3 {
            let batch = call.batch().await;
            call.receipt(&batch, offset).await;
            batches.push(batch);
        }
        batches
    };
    soon(async { tokio::join!(sending, storing) }).await.1
}

#[tokio::test]
async fn complete_records_reach_consumers_readers_peeks_and_pulls_unchanged() {
    let server = Server::start().await;
    let batches = published(&server).await;
    let deliveries: Vec<_> =
        (0..).zip(&batches).map(|(offset, batch)| stored(offset, batch)).collect();
    let client = server.client().await;

    let (consumer, call) =
        tokio::join!(soon(client.consumer("t", "s").build()), server.consume_from(0));
    let mut consumer = consumer.expect("it opened");
    for delivery in &deliveries {
        call.deliver(delivery.clone()).await;
    }
    for expected in records() {
        let received = soon(consumer.next()).await.expect("a message").expect("a message");
        assert_eq!(*received.record(), expected);
        assert_eq!(received.to_stored_record().record, expected);
        assert_eq!(received.value, expected.value.clone().unwrap_or_default());
        assert_eq!(received.to_message(), expected.to_message(), "as far as it goes");
    }

    let (reader, call) = tokio::join!(soon(client.reader("t").build()), server.consume_from(0));
    let mut reader = reader.expect("it opened");
    for delivery in &deliveries {
        call.deliver(delivery.clone()).await;
    }
    for expected in records() {
        let read = soon(reader.next_record()).await.expect("a message").expect("a message");
        assert_eq!(read.record, expected);
    }

    let script = async {
        let (Asked::Peek(_), answer) = server.call().await else { panic!("a peek") };
        let found = PeekResponse { deliveries: deliveries.clone(), ..Default::default() };
        let _ = answer.send(Ok(Answer::Peek(found)));
        let (Asked::Pull(_), answer) = server.call().await else { panic!("a pull") };
        let found = PullResponse { segment: 0, deliveries: deliveries.clone() };
        let _ = answer.send(Ok(Answer::Pull(found)));
    };
    let calls = async {
        let peeked = client.peek_records("t", 0, Position::Earliest, 3).await.expect("three");
        let pulled = client.pull("t", "s").send().await.expect("three");
        let peeked: Vec<_> = peeked.messages.into_iter().map(|stored| stored.record).collect();
        let pulled: Vec<_> = pulled.iter().map(|pulled| pulled.record().clone()).collect();
        (peeked, pulled)
    };
    let ((peeked, pulled), ()) = soon(async { tokio::join!(calls, script) }).await;
    assert_eq!((peeked, pulled), (records(), records()));
}

#[tokio::test]
async fn a_processor_hands_on_what_it_received_whole() {
    let server = Server::start().await;
    let batches = published(&server).await;
    let client = server.client().await;
    let stop = CancellationToken::new();
    let processor = client.processor("in", "job", "out").start(Start::Earliest).stop(stop.clone());
    let running = processor.run_records(|input| ready(Ok(vec![input.record().clone()])));
    let script = async {
        let mut inputs = server.consume_from(0).await;
        for (offset, batch) in (0..).zip(&batches) {
            inputs.deliver(stored(offset, batch)).await;
        }
        let mut outputs = server.publish_from(0).await;
        for (offset, batch) in (0..).zip(&batches) {
            let output = outputs.batch().await;
            assert_eq!(output.payload, batch.payload, "{offset}");
            outputs.receipt(&output, offset).await;
        }
        stop.cancel();
        while let Some(frame) = inputs.next().await {
            if let Frame::Settle(settle) = frame {
                inputs.settled(&settle, 3).await;
            }
        }
    };
    let (processed, ()) = Box::pin(soon(async { tokio::join!(running, script) })).await;
    assert_eq!(processed.expect("no error").outputs, 3);
}

#[tokio::test]
async fn a_custom_way_sees_a_record_as_the_message_that_it_can_be() {
    let server = Server::with_layout(2, None).await;
    let by_tenant = Custom::new(|message: &Message, segments| {
        segments[usize::from(message.headers.get("tenant").is_some_and(|tenant| tenant == "b"))]
    });
    let client = server.client().await;
    let producer = client.producer("t").routing(Routing::Custom(by_tenant)).build().await;
    let producer = producer.expect("a layout");
    let record = Record::null().with_header("tenant", "b").with_header("tenant", "a");
    let sent = producer.send_record(record).await.expect("capacity");
    assert_eq!(server.publish().await.open.segment, 1);
    drop(sent);
}

/// A program as it was written against the first release: every field by name, and values that are converted.
#[tokio::test]
async fn messages_and_stored_ones_keep_their_fields() {
    struct Order(&'static str);
    impl From<Order> for Message {
        fn from(order: Order) -> Self {
            Self {
                key: None,
                value: order.0.into(),
                headers: Default::default(),
                event_time_ms: None,
                deliver_at_ms: None,
            }
        }
    }
    let take = |stored: Stored| {
        let Stored { id, key, value, headers, event_time_ms, publish_time_ms, producer } = stored;
        (id, key, value, headers, event_time_ms, publish_time_ms, producer)
    };
    let server = Server::start().await;
    let client = server.client().await;
    let producer = client.producer("t").build().await.expect("a layout");
    let script = async {
        let mut call = server.publish_from(0).await;
        let batch = call.batch().await;
        call.receipt(&batch, 0).await;
        batch
    };
    let sending = async { producer.send(Order("one").into()).await.expect("capacity").await };
    let (receipt, batch) = soon(async { tokio::join!(sending, script) }).await;
    let Receipt { id, .. } = receipt.expect("stored");
    let records = RecordBatch::decode(batch.payload.clone()).expect("a batch").records;
    assert_eq!(records[0].value.as_deref(), Some(&b"one"[..]));
    let (consumer, call) =
        tokio::join!(soon(client.consumer("t", "s").build()), server.consume_from(0));
    call.deliver(stored(0, &batch)).await;
    let received: Received =
        soon(consumer.expect("it opened").next()).await.expect("a message").expect("a message");
    let (at, _, value, ..) = take(received.to_stored());
    assert_eq!((Some(at), &value[..]), (id, &b"one"[..]));
    assert_eq!(at, MessageId { segment: 0, offset: 0 });
}
