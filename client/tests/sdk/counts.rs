//! Allocations and allocated bytes per message. The client has a thread to itself, and only that thread is counted.

use std::time::Duration;

use bytes::{BufMut, Bytes};
use futures::StreamExt;
use geminga_client::{Batching, Client, Consumer, Message, Producer};
use geminga_proto::{
    FEATURE_LEVEL,
    v1::{ConsumeOpened, Delivery, consume_frame::Frame, settle::Verb},
};
use geminga_scripted::{Server, delivery, soon};
use tokio::runtime::Builder;

const VALUE: Bytes = Bytes::from_static(&[7; 1_000]);
const BATCH: u32 = 64;
const BATCHES: u32 = 50;

/// The client's cost of one message.
#[derive(Debug)]
struct Cost {
    allocations: f64,
    /// In units of the message's size.
    copies: f64,
}

/// Runs `work` twice against `serve`, and counts the second run.
fn cost<T>(
    serve: impl AsyncFnOnce(&Server) + Send,
    open: impl AsyncFnOnce(Client) -> T,
    work: impl AsyncFn(&mut T),
    messages: u32,
) -> Cost {
    let runtime = || Builder::new_current_thread().enable_all().build().expect("a runtime");
    let (theirs, ours) = (runtime(), runtime());
    let server = theirs.block_on(Server::start());
    std::thread::scope(|scope| {
        scope.spawn(|| theirs.block_on(serve(&server)));
        let ours = ours; // its end, also by a panic, ends the server's stream
        let mut opened = ours.block_on(async { open(server.client().await).await });
        ours.block_on(soon(work(&mut opened)));
        let counted = allocation_counter::measure(|| ours.block_on(soon(work(&mut opened))));
        let messages = f64::from(messages);
        let copies = counted.bytes_total as f64 / messages / VALUE.len() as f64;
        Cost { allocations: counted.count_total as f64 / messages, copies }
    })
}

fn publish(together: u32) -> Cost {
    let serve = async |server: &Server| {
        let mut call = server.publish_from(0).await;
        while let Some(batch) = call.next().await {
            call.receipt(&batch, batch.lo_sequence).await;
        }
    };
    let open = async |client: Client| {
        let batching = Batching { linger: Duration::from_secs(60), ..Batching::default() };
        client.producer("t").batching(batching).build().await.expect("a layout")
    };
    let work = async |producer: &mut Producer| {
        for _ in 0..BATCHES {
            let mut last = None;
            for _ in 0..together {
                last = Some(producer.send(Message::new(VALUE)).await.expect("taken"));
            }
            last.expect("one was sent").await.expect("stored");
        }
    };
    cost(serve, open, work, together * BATCHES)
}

/// The next delivery is sent when the last message of this one is accepted.
fn consume(together: u32, accepts_each: bool) -> Cost {
    let serve = async |server: &Server| {
        let mut payload = Vec::new();
        for _ in 0..together {
            payload.put_slice(&[0x0a, 0xeb, 0x07, 0x12, 0xe8, 0x07]); // a record of 1,003 bytes, with a value of 1,000
            payload.put_slice(&VALUE);
        }
        let (uncompressed_size, payload) = (payload.len() as u32, Bytes::from(payload));
        let at = |offset| Delivery {
            uncompressed_size,
            payload: payload.clone(),
            ..delivery(offset, together, "h")
        };
        let mut call = server.consume().await;
        call.opened_as(ConsumeOpened { feature_level: FEATURE_LEVEL, ..Default::default() }).await;
        call.credit().await;
        call.deliver(at(0)).await;
        while let Some(frame) = call.next().await {
            let Frame::Settle(settle) = frame else { continue };
            let next = match &settle.verb {
                Some(Verb::Accept(accept)) => accept.ranges[0].last + 1,
                Some(Verb::AcceptUpTo(up_to)) => up_to.offset + 1,
                other => panic!("{other:?} was never asked for"),
            };
            call.settled(&settle, next).await;
            if next.is_multiple_of(together.into()) {
                call.deliver(at(next)).await;
            }
        }
    };
    let open = async |client: Client| client.consumer("t", "s").build().await.expect("it opened");
    let work = async |consumer: &mut Consumer| {
        for number in 1..=together * BATCHES {
            let message = consumer.next().await.expect("a message").expect("a message");
            if accepts_each {
                drop(message.accept());
            } else if number.is_multiple_of(together) {
                drop(message.accept_up_to());
            }
        }
    };
    cost(serve, open, work, together * BATCHES)
}

#[test]
fn a_published_message_of_a_batch_has_no_allocation_of_its_own_and_is_copied_once() {
    let cost = publish(BATCH);
    assert!(cost.allocations < 0.25 && cost.copies < 1.2, "{cost:?}");
}

#[test]
fn a_received_message_of_a_batch_has_no_allocation_of_its_own_and_no_copy() {
    let cost = consume(BATCH, false);
    // The one "copy" is the buffer that the socket is read into.
    assert!(cost.allocations < 0.5 && cost.copies < 1.6, "{cost:?}");
}

#[test]
fn accepting_each_message_of_a_batch_takes_less_than_two_allocations() {
    let cost = consume(BATCH, true);
    assert!(cost.allocations < 2.0, "{cost:?}");
}

#[test]
fn a_lone_message_takes_few_allocations() {
    let (published, received) = (publish(1), consume(1, true));
    assert!(
        published.allocations < 7.0 && received.allocations < 16.0,
        "{published:?} {received:?}"
    );
}
