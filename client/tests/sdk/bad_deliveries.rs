//! Deliveries that cannot be decoded, or that break the protocol.

use bytes::Bytes;
use futures::StreamExt;
use geminga_client::{Error, Reason};
use geminga_proto::v1::{Delivery, OffsetRange, read_from, settle::Verb};
use geminga_scripted::{ConsumeCall, Server, delivery, soon};

use crate::consumer::{consumer, next, offsets};

/// Batches of the offsets 3 to 5 that are not what they say.
fn undecodable() -> Vec<Delivery> {
    let bomb = zstd::bulk::compress(&vec![0u8; 5_000_000], 1).expect("compressed");
    let good = || delivery(3, 3, "h");
    vec![
        Delivery { codec: 2, uncompressed_size: 100, payload: bomb.clone().into(), ..good() },
        Delivery { codec: 2, uncompressed_size: 6_000_000, payload: bomb.clone().into(), ..good() },
        Delivery { codec: 2, uncompressed_size: u32::MAX, payload: bomb.into(), ..good() },
        Delivery { codec: 1, payload: Bytes::from_static(b"not lz4"), ..good() },
        Delivery { codec: 77, ..good() },
        Delivery { format: 0, ..good() },
        Delivery { count: 4, ..good() },
        Delivery { uncompressed_size: 3, ..good() },
        Delivery { payload: Bytes::from_static(b"\x0a\xff"), uncompressed_size: 2, ..good() },
    ]
}

/// A batch of which the message in the middle cannot be decoded: "a", bytes that are no record, "b".
fn undecodable_within(base_offset: u64) -> Delivery {
    let payload = Bytes::from_static(b"\x0a\x03\x12\x01a\x0a\x01\xff\x0a\x03\x12\x01b");
    let uncompressed_size = payload.len() as u32;
    Delivery { payload, uncompressed_size, ..delivery(base_offset, 3, "h") }
}

/// The ranges of the next reject.
async fn rejected(call: &mut ConsumeCall) -> Vec<(u64, u64)> {
    let settle = call.settle().await;
    let Some(Verb::Reject(reject)) = &settle.verb else { panic!("a reject, not {settle:?}") };
    assert!(reject.reason.starts_with("it cannot be decoded: ") && reject.reason.len() <= 256);
    call.settled(&settle, 0).await;
    reject.ranges.iter().map(|range| (range.first, range.last)).collect()
}

#[tokio::test]
async fn a_batch_that_cannot_be_decoded_is_rejected_and_its_neighbours_are_handed_out() {
    let server = Server::start().await;
    let client = server.client().await;
    for bad in undecodable() {
        let (mut consumer, mut call) = consumer(&server, &client).await;
        for delivery in [delivery(0, 3, "h"), bad, delivery(6, 3, "h")] {
            call.deliver(delivery).await;
        }
        assert_eq!(offsets(&mut consumer, 6).await, [0, 1, 2, 6, 7, 8]);
        assert_eq!(rejected(&mut call).await, [(3, 5)]);
    }
    let (mut consumer, mut call) = consumer(&server, &client).await;
    call.deliver(undecodable_within(0)).await;
    for (offset, value) in [(0, "a"), (2, "b")] {
        let received = next(&mut consumer).await;
        assert_eq!((received.id.offset, &received.value[..]), (offset, value.as_bytes()));
    }
    assert_eq!(rejected(&mut call).await, [(1, 1)]);
}

#[tokio::test]
async fn a_reader_names_what_cannot_be_decoded_and_goes_on_behind_it_over_breaks_too() {
    let server = Server::start().await;
    let client = server.client().await;
    for bad in undecodable() {
        let (reader, call) = tokio::join!(soon(client.reader("t").build()), server.consume_from(0));
        let mut reader = reader.expect("it opened");
        call.deliver(bad).await;
        let error = soon(reader.next()).await.expect("an item").expect_err("not decoded");
        assert!(matches!(error, Error::Damaged(_)), "{error}");
        assert!(
            error.to_string().contains("offsets 3 to 5") && error.to_string().contains("from 6")
        );
        drop(call);
        let call = server.consume_from(0).await;
        let from = call.open.reader.expect("a place").from;
        assert_eq!(from, Some(read_from::From::Offset(6)), "it does not come again");
        call.deliver(delivery(6, 1, "")).await;
        let read = soon(reader.next()).await.expect("a message").expect("a message");
        assert_eq!(read.id.offset, 6);
    }
}

#[tokio::test]
async fn a_delivery_of_offsets_that_it_does_not_have_is_a_typed_error() {
    let range = |first, last| OffsetRange { first, last };
    let good = || delivery(0, 3, "h");
    let bad = [
        Delivery { deliver: vec![], ..good() },
        Delivery { deliver: vec![range(0, 3)], ..good() },
        Delivery { deliver: vec![range(2, 1)], ..good() },
        Delivery { deliver: vec![range(1, 2), range(0, 0)], ..good() },
        Delivery { deliver: vec![range(0, 1), range(1, 2)], ..good() },
        Delivery { base_offset: u64::MAX, ..good() },
    ];
    let server = Server::start().await;
    let client = server.client().await;
    for delivery in bad {
        let (mut consumer, call) = consumer(&server, &client).await;
        let what = format!("{delivery:?}");
        call.deliver(delivery).await;
        let error = soon(consumer.next()).await.expect("an item").expect_err(&what);
        assert!(matches!(error, Error::Damaged(_)), "{error}");
        assert!(soon(consumer.next()).await.is_none(), "it has ended");
    }
}

#[tokio::test]
async fn a_delivery_beyond_the_granted_credit_fails_with_credit_exceeded() {
    let server = Server::start().await;
    let client = server.client().await;
    for over in ["messages", "bytes"] {
        let building = client.consumer("t", "s").window(3, 64 << 10).build();
        let (consumer, mut call) = tokio::join!(soon(building), server.consume_from(0));
        let mut consumer = consumer.expect("it opened");
        let large = || {
            let mut payload = vec![0x0a, 0x85, 0x80, 0x04, 0x12, 0x81, 0x80, 0x04];
            payload.resize(8 + (64 << 10) + 1, b'x');
            Delivery {
                uncompressed_size: payload.len() as u32,
                payload: payload.into(),
                ..delivery(0, 1, "h")
            }
        };
        match over {
            "messages" => call.deliver(delivery(0, 4, "h")).await,
            _ => {
                call.deliver(large()).await;
                let end = OffsetRange { first: 1, last: 1 };
                call.deliver(Delivery { base_offset: 1, deliver: vec![end], ..large() }).await;
            }
        }
        while soon(call.next()).await.is_some() {} // until the client has left
        let error = loop {
            match soon(consumer.next()).await.expect("an error, not the end") {
                Ok(received) => assert_eq!((over, received.id.offset), ("bytes", 0)),
                Err(error) => break error,
            }
        };
        assert_eq!(error.reason(), Some(Reason::CreditExceeded), "{over}");
    }
}

#[tokio::test]
async fn a_frame_over_the_limit_is_a_typed_error() {
    let server = Server::start().await;
    let client = server.client().await;
    let (mut consumer, call) = consumer(&server, &client).await;
    call.deliver(Delivery { payload: vec![0; 19 << 20].into(), ..delivery(0, 1, "h") }).await;
    let error = soon(consumer.next()).await.expect("an item").expect_err("too large");
    assert_eq!(error.reason(), Some(Reason::MessageTooLarge));
}
