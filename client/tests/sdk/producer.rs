//! The producer: each test is one conversation.

use std::time::Duration;

use futures::future::join_all;
use geminga_client::{
    Access, Batching, Client, Error, Level, Message, Pending, Producer, Reason, Receipt, Record,
};
use geminga_proto::{
    reason::DOMAIN,
    v1::{AccessMode, Batch, BatchRefused, Route, publish_reply::Reply},
};
use geminga_scripted::{PublishCall, Server, jump, refusal, soon};
use tonic::Status;
use tonic_types::{ErrorDetails, StatusExt};

use crate::clock::in_paused_time;

/// A producer of one message a batch.
async fn producer(client: &Client) -> Producer {
    let batching = Batching { messages_max: 1, ..Batching::default() };
    client
        .producer("t")
        .batching(batching)
        .message_timeout(Duration::from_secs(600))
        .build()
        .await
        .expect("a layout")
}

async fn send(producer: &Producer, value: &str) -> Pending {
    producer.send(Message::new(value.to_owned())).await.expect("taken")
}

async fn stored(pending: Pending) -> Receipt {
    soon(pending).await.expect("stored")
}

fn bounds(batch: &Batch) -> (u64, u64, u64) {
    (batch.prev_sequence, batch.lo_sequence, batch.hi_sequence)
}

async fn batches<const N: usize>(call: &mut PublishCall) -> [Batch; N] {
    let mut all = Vec::new();
    for _ in 0..N {
        all.push(call.batch().await);
    }
    all.try_into().expect("as many")
}

#[tokio::test]
async fn a_receipt_tells_where_and_how_safe() {
    let server = Server::start().await;
    let producer = producer(&server.client().await).await;
    let pending = send(&producer, "a").await;
    let mut call = server.publish_from(0).await;
    let batch = call.batch().await;
    assert_eq!(bounds(&batch), (0, 1, 1));
    call.receipt(&batch, 41).await;
    let receipt = stored(pending).await;
    assert_eq!(receipt.id.map(|id| id.to_string()).as_deref(), Some("0:41"));
    assert_eq!((receipt.level, receipt.epoch, receipt.duplicate), (Level::OneCopy, 7, false));
}

#[tokio::test]
async fn nothing_is_sent_before_the_open_is_answered() {
    let server = Server::start().await;
    let producer = producer(&server.client().await).await;
    let _pending = send(&producer, "a").await;
    let mut call = server.publish().await;
    in_paused_time(call.nothing_comes()).await;
    call.opened(0, 10, 1_000).await;
    call.batch().await;
}

#[tokio::test]
async fn a_batch_whose_receipt_was_lost_is_settled_by_the_next_open() {
    let server = Server::start().await;
    let producer = producer(&server.client().await).await;
    let pending = send(&producer, "a").await;
    let mut call = server.publish_from(0).await;
    let (first, token) = (call.open.clone(), format!("session {}", call.open.stream_number));
    call.batch().await;
    drop(call);
    let call = server.publish_from(1).await;
    assert_eq!(call.open.resume_token, token.as_bytes());
    assert!(call.open.stream_number > first.stream_number);
    let receipt = stored(pending).await;
    assert_eq!((receipt.id, receipt.level, receipt.duplicate), (None, Level::Unknown, true));
}

#[tokio::test]
async fn unstored_batches_are_resent_with_the_same_bounds_and_bytes() {
    let server = Server::start().await;
    let producer = producer(&server.client().await).await;
    let pending =
        [send(&producer, "a").await, send(&producer, "b").await, send(&producer, "c").await];
    let mut call = server.publish_from(0).await;
    let sent = batches::<3>(&mut call).await;
    call.end(refusal(Reason::SegmentFenced, None)).await;
    let mut call = server.publish_from(1).await;
    let again = batches::<2>(&mut call).await;
    assert_eq!(again, [sent[1].clone(), sent[2].clone()]);
    for batch in &again {
        call.receipt(batch, batch.lo_sequence - 1).await;
    }
    let receipts = join_all(pending.map(stored)).await;
    assert_eq!(
        receipts.iter().map(|receipt| receipt.duplicate).collect::<Vec<_>>(),
        [true, false, false]
    );
}

#[tokio::test]
async fn everything_behind_a_refused_batch_is_sent_again_in_order() {
    let server = Server::start().await;
    let producer = producer(&server.client().await).await;
    let pending =
        [send(&producer, "a").await, send(&producer, "b").await, send(&producer, "c").await];
    let mut call = server.publish_from(0).await;
    let sent = batches::<3>(&mut call).await;
    call.receipt(&sent[0], 0).await;
    call.refuse(&sent[1], Reason::Busy, 1).await;
    in_paused_time(call.nothing_comes()).await;
    call.refuse(&sent[2], Reason::OutOfSequence, 1).await;
    let again = batches::<2>(&mut call).await;
    assert_eq!(again, [sent[1].clone(), sent[2].clone()]);
    call.receipt(&again[0], 1).await;
    call.receipt(&again[1], 2).await;
    join_all(pending.map(stored)).await;
}

#[tokio::test]
async fn a_batch_refused_for_good_leaves_the_chain_and_its_sequence_is_not_used_again() {
    let server = Server::start().await;
    let producer = producer(&server.client().await).await;
    let [a, b, c] =
        [send(&producer, "a").await, send(&producer, "b").await, send(&producer, "c").await];
    let mut call = server.publish_from(0).await;
    let sent = batches::<3>(&mut call).await;
    call.receipt(&sent[0], 0).await;
    call.refuse(&sent[1], Reason::MessageTooLarge, 1).await;
    call.refuse(&sent[2], Reason::OutOfSequence, 1).await;
    assert_eq!(soon(b).await.expect_err("refused").reason(), Some(Reason::MessageTooLarge));
    let again = call.batch().await;
    assert_eq!((bounds(&again), &again.payload), ((1, 3, 3), &sent[2].payload));
    call.receipt(&again, 1).await;
    stored(a).await;
    stored(c).await;
}

#[tokio::test]
async fn credit_counts_as_totals_so_stale_and_repeated_frames_change_nothing() {
    let server = Server::start().await;
    let producer = producer(&server.client().await).await;
    let first = send(&producer, "a").await;
    let _more = [send(&producer, "b").await, send(&producer, "c").await];
    let mut call = server.publish().await;
    call.opened(0, 1, 1 << 20).await;
    let batch = call.batch().await;
    for _ in 0..3 {
        call.credit(1, 1 << 20).await;
        call.credit(0, 0).await;
    }
    call.receipt(&batch, 0).await;
    stored(first).await;
    in_paused_time(call.nothing_comes()).await;
    call.credit(2, 1 << 20).await;
    call.batch().await;
    in_paused_time(call.nothing_comes()).await;
}

#[tokio::test]
async fn a_batch_larger_than_the_byte_window_goes_while_any_credit_is_left() {
    let server = Server::start().await;
    let producer = producer(&server.client().await).await;
    let large = "x".repeat(1_000);
    let [a, b] = [send(&producer, &large).await, send(&producer, &large).await];
    let mut call = server.publish().await;
    call.opened(0, 100, 10).await;
    let batch = call.batch().await;
    let sent = batch.payload.len() as u64;
    call.receipt(&batch, 0).await;
    stored(a).await;
    in_paused_time(call.nothing_comes()).await;
    call.credit(100, sent + 10).await;
    let batch = call.batch().await;
    call.receipt(&batch, 1).await;
    stored(b).await;
}

#[tokio::test]
async fn a_credit_frame_that_got_lost_costs_a_new_stream_not_the_messages() {
    let server = Server::start().await;
    let producer = producer(&server.client().await).await;
    let pending = send(&producer, "a").await;
    let mut call = server.publish().await;
    call.opened(0, 0, 0).await;
    in_paused_time(call.nothing_comes()).await;
    jump(Duration::from_secs(31)).await;
    let mut call = server.publish_from(0).await;
    let batch = call.batch().await;
    call.receipt(&batch, 0).await;
    stored(pending).await;
}

#[tokio::test]
async fn a_stream_that_rested_is_as_good_as_before() {
    let server = Server::start().await;
    let producer = producer(&server.client().await).await;
    let mut call = None;
    for offset in 0..3 {
        let pending = send(&producer, "a").await;
        if call.is_none() {
            call = Some(server.publish_from(0).await);
        }
        let call = call.as_mut().expect("open");
        let batch = call.batch().await;
        in_paused_time(call.nothing_comes()).await;
        call.receipt(&batch, offset).await;
        assert_eq!(
            stored(pending).await.id.map(|id| id.offset),
            Some(offset),
            "on the first stream"
        );
        jump(Duration::from_secs(100)).await;
    }
}

#[tokio::test]
async fn a_server_that_owes_a_receipt_and_is_silent_is_given_up_for_a_new_stream() {
    let server = Server::start().await;
    let producer = producer(&server.client().await).await;
    let pending = send(&producer, "a").await;
    let mut silent = server.publish_from(0).await;
    let sent = silent.batch().await;
    jump(Duration::from_secs(31)).await;
    let mut call = server.publish_from(0).await;
    let again = call.batch().await;
    assert_eq!(sent, again);
    call.receipt(&again, 0).await;
    stored(pending).await;
}

#[tokio::test]
async fn a_message_has_an_answer_by_its_deadline_that_tells_whether_it_was_sent() {
    let server = Server::start().await;
    let client = server.client().await;
    let producer = client
        .producer("t")
        .message_timeout(Duration::from_secs(5))
        .build()
        .await
        .expect("a layout");
    let unsent = send(&producer, "a").await;
    let never_opened = server.publish().await;
    jump(Duration::from_secs(6)).await;
    let within = Duration::from_secs(5);
    assert_eq!(soon(unsent).await, Err(Error::NotSent { within, trouble: None }));
    drop(never_opened);

    let sent = send(&producer, "b").await;
    let mut call = server.publish_from(0).await;
    let batch = call.batch().await;
    let refused = send(&producer, "c").await;
    let behind = call.batch().await;
    call.refuse(&batch, Reason::Busy, 0).await;
    call.refuse(&behind, Reason::OutOfSequence, 0).await;
    let again = call.batch().await;
    assert_eq!(again, batch);
    let behind = call.batch().await;
    call.refuse(&behind, Reason::OutOfSequence, 0).await;
    in_paused_time(call.nothing_comes()).await;
    jump(Duration::from_secs(6)).await;
    assert!(matches!(soon(sent).await, Err(Error::Indeterminate(_))), "it is in flight");
    let Err(error @ Error::NotSent { .. }) = soon(refused).await else {
        panic!("it was refused each time")
    };
    assert!(
        error.to_string().contains("nothing was stored: "),
        "the error gives the reason: {error}"
    );
}

#[tokio::test]
async fn a_wait_for_buffer_space_ends_at_the_message_timeout() {
    let server = Server::start().await;
    let client = server.client().await;
    let builder = client.producer("t").memory(1).message_timeout(Duration::from_secs(5));
    let producer = builder.build().await.expect("a layout");
    let first = send(&producer, "a").await;
    let mut call = server.publish_from(0).await;
    call.batch().await;
    let (second, ()) =
        tokio::join!(soon(producer.send(Message::new("b"))), jump(Duration::from_secs(6)));
    // Buffer space became free when the first message timed out, just before this one's own timeout.
    if let Ok(second) = second {
        assert!(matches!(soon(second).await, Err(Error::NotSent { .. })));
    }
    assert!(matches!(soon(first).await, Err(Error::Indeterminate(_))));
}

#[tokio::test]
async fn go_away_drains_what_is_in_flight_and_the_rest_goes_to_the_new_owner() {
    let (server, other) = (Server::start().await, Server::start().await);
    let producer = producer(&server.client().await).await;
    let [a, b] = [send(&producer, "a").await, send(&producer, "b").await];
    let mut call = server.publish_from(0).await;
    let sent = batches::<2>(&mut call).await;
    call.go_away(Some(&other.address)).await;
    call.receipt(&sent[0], 0).await;
    stored(a).await; // so it has heard of the end
    let c = send(&producer, "c").await;
    in_paused_time(call.nothing_comes()).await;
    call.receipt(&sent[1], 1).await;
    stored(b).await;
    let mut call = other.publish_from(2).await;
    assert_eq!(call.open.resume_token, "session 1");
    let batch = call.batch().await;
    assert_eq!(bounds(&batch), (2, 3, 3));
    call.receipt(&batch, 2).await;
    stored(c).await;
}

#[tokio::test]
async fn a_redirect_is_followed_with_the_same_session_and_bounds() {
    let (server, other) = (Server::start().await, Server::start().await);
    let producer = producer(&server.client().await).await;
    let pending = send(&producer, "a").await;
    let mut call = server.publish_from(0).await;
    let sent = call.batch().await;
    drop(call);
    server.publish().await.end(refusal(Reason::NotOwner, Some(&other.address))).await;
    let mut call = other.publish_from(0).await;
    let again = call.batch().await;
    assert_eq!((again.clone(), call.open.resume_token.as_ref()), (sent, &b"session 1"[..]));
    call.receipt(&again, 0).await;
    stored(pending).await;
}

#[tokio::test]
async fn an_owner_that_cannot_be_reached_is_asked_through_the_configured_server() {
    let gone = Server::start().await.address.clone();
    let server = Server::with_layout(1, Some(&gone)).await;
    let producer = producer(&server.client().await).await;
    let pending = send(&producer, "a").await;
    let mut call = server.publish_from(0).await;
    assert_eq!(call.open.route, i32::from(Route::Relay));
    let batch = call.batch().await;
    call.receipt(&batch, 0).await;
    stored(pending).await;
}

#[tokio::test]
async fn a_temporarily_refused_open_is_retried() {
    let server = Server::start().await;
    let producer = producer(&server.client().await).await;
    let pending = send(&producer, "a").await;
    for reason in
        [Reason::SegmentLoading, Reason::LayoutChanged, Reason::Busy, Reason::TooManyStreams]
    {
        server.publish().await.end(refusal(reason, None)).await;
    }
    server.publish().await.go_away(None).await;
    let mut call = server.publish_from(0).await;
    let batch = call.batch().await;
    call.receipt(&batch, 0).await;
    stored(pending).await;
}

#[tokio::test]
async fn an_expired_session_makes_what_was_in_flight_indeterminate_and_starts_a_new_one() {
    let server = Server::start().await;
    let producer = producer(&server.client().await).await;
    let lost = send(&producer, "a").await;
    let mut call = server.publish_from(0).await;
    call.batch().await;
    drop(call);
    server.publish().await.end(refusal(Reason::ProducerExpired, None)).await;
    assert!(matches!(soon(lost).await, Err(Error::Indeterminate(_))));
    let next = send(&producer, "b").await;
    let mut call = server.publish_from(0).await;
    assert!(call.open.resume_token.is_empty(), "a session of its own");
    let batch = call.batch().await;
    assert_eq!(batch.prev_sequence, 0);
    call.receipt(&batch, 0).await;
    stored(next).await;
}

#[tokio::test]
async fn a_fenced_producer_sends_nothing_more() {
    let server = Server::start().await;
    let client = server.client().await;
    let producer = client.producer("t").name("p").build().await.expect("a layout");
    let first = send(&producer, "a").await;
    let mut call = server.publish_from(5).await;
    assert_eq!(call.open.producer_name, "p");
    assert_eq!(
        bounds(&call.batch().await),
        (5, 6, 6),
        "it goes on where the last one of its name stopped"
    );
    call.end(refusal(Reason::ProducerFenced, None)).await;
    assert!(matches!(soon(first).await, Err(Error::Indeterminate(_))));
    let refused = soon(send(&producer, "b").await).await.expect_err("fenced");
    assert_eq!(refused.reason(), Some(Reason::ProducerFenced));
}

/// A refusal for the number of the stream.
fn low(last: u64) -> Status {
    let mut details = ErrorDetails::new();
    let number = [("stream_number".to_owned(), last.to_string())];
    details.set_error_info(Reason::ProducerFenced.as_str(), DOMAIN, number);
    Status::with_error_details(Reason::ProducerFenced.code(), "as the test says", details)
}

#[tokio::test]
async fn a_named_producer_whose_clock_is_behind_opens_above_the_last_stream_and_then_gives_way() {
    let server = Server::start().await;
    let client = server.client().await;
    let producer = client.producer("t").name("job").build().await.expect("a layout");
    let sent = producer.send(Message::new("one")).await.expect("capacity");
    let call = server.publish().await;
    let last = call.open.stream_number + 3_600_000_000; // an hour
    call.end(low(last)).await;
    let mut call = server.publish_from(0).await;
    assert!(call.open.stream_number > last && call.open.held_epoch.is_none());
    let batch = call.batch().await;
    call.receipt(&batch, 0).await;
    soon(sent).await.expect("nothing was lost");
    // From here on a higher number is that of a newer producer.
    let newer = call.open.stream_number + 10;
    let sent = producer.send(Message::new("two")).await.expect("capacity");
    call.batch().await;
    call.end(refusal(Reason::NotOwner, None)).await;
    server.publish().await.end(low(newer)).await;
    assert!(matches!(soon(sent).await, Err(Error::Indeterminate(_))), "it was on its way");
    let fenced = soon(send(&producer, "three").await).await.expect_err("another one has the name");
    assert_eq!(fenced.reason(), Some(Reason::ProducerFenced));
}

#[tokio::test]
async fn a_named_producer_that_gave_up_never_uses_a_sequence_that_may_be_on_its_way() {
    let server = Server::start().await;
    let client = server.client().await;
    let producer = client.producer("t").name("p").build().await.expect("a layout");
    let lost = send(&producer, "a").await;
    let mut call = server.publish_from(0).await;
    call.batch().await;
    drop(call);
    server.publish().await.end(refusal(Reason::PermissionDenied, None)).await;
    assert!(matches!(soon(lost).await, Err(Error::Indeterminate(_))));
    let _next = send(&producer, "b").await;
    let mut call = server.publish_from(0).await;
    assert_eq!(bounds(&call.batch().await), (0, 2, 2));
}

#[tokio::test]
async fn a_message_over_the_limit_is_refused_before_it_is_taken() {
    let server = Server::start().await;
    let producer = producer(&server.client().await).await;
    let limit = 5 << 20;
    let framing = 1 + 4 + 1 + 4; // tag and length of the record, and of its value
    let refused =
        producer.send(Message::new(vec![0; limit - framing + 1])).await.expect_err("too large");
    assert_eq!(refused.reason(), Some(Reason::MessageTooLarge));
    let pending = producer.send(Message::new(vec![0; limit - framing])).await.expect("just fits");
    let mut call = server.publish_from(0).await;
    let batch = call.batch().await;
    assert_eq!(
        (batch.uncompressed_size as usize, batch.payload.len()),
        (limit, limit),
        "as the server counts"
    );
    call.receipt(&batch, 0).await;
    stored(pending).await;
}

#[tokio::test]
async fn close_waits_for_every_answer_takes_nothing_more_and_may_be_repeated() {
    let server = Server::start().await;
    let producer = producer(&server.client().await).await;
    let pending = send(&producer, "a").await;
    let mut call = server.publish_from(0).await;
    let batch = call.batch().await;
    let twin = producer.clone();
    let mut closing = Box::pin(async { tokio::join!(producer.close(), twin.close()) });
    assert!(futures::poll!(&mut closing).is_pending());
    assert_eq!(producer.send(Message::new("late")).await.expect_err("closed"), Error::Closed);
    call.receipt(&batch, 0).await;
    assert_eq!(soon(closing).await, (Ok(()), Ok(())));
    stored(pending).await;
    assert!(soon(call.next()).await.is_none(), "the stream has ended");
    soon(producer.close()).await.expect("closed already");
}

#[tokio::test]
async fn a_flush_waits_for_what_was_taken_before_it_and_for_nothing_else() {
    let server = Server::start().await;
    let producer = producer(&server.client().await).await;
    let first = send(&producer, "a").await;
    let mut call = server.publish_from(0).await;
    let batch = call.batch().await;
    let mut flush = Box::pin(producer.flush());
    assert!(futures::poll!(&mut flush).is_pending());
    let _second = send(&producer, "b").await;
    call.batch().await;
    assert!(futures::poll!(&mut flush).is_pending());
    call.receipt(&batch, 0).await;
    soon(flush).await.expect("the first is answered");
    stored(first).await;
}

#[tokio::test]
async fn a_time_to_deliver_travels_beside_the_payload() {
    let server = Server::start().await;
    let client = server.client().await;
    let batching = Batching { linger: Duration::from_secs(60), ..Batching::default() };
    let producer = client.producer("t").batching(batching).build().await.expect("a layout");
    let first = producer.send(Message::new("x")).await.expect("taken");
    let mut call = server.publish_from(0).await;
    let batch = call.batch().await;
    assert!(batch.index.as_ref().expect("an index").deliver_at_ms.is_empty());
    // While one is in flight the others gather.
    let late = producer.send(Message::new("y").with_deliver_at_ms(77)).await.expect("taken");
    let plain = producer.send(Message::new("z")).await.expect("taken");
    call.receipt(&batch, 0).await;
    let batch = call.batch().await;
    assert_eq!(batch.index.as_ref().expect("an index").deliver_at_ms, [77, 0]);
    call.receipt(&batch, 1).await;
    for pending in [first, late, plain] {
        stored(pending).await;
    }
    let delayed = Message::new("d").with_delay(Duration::from_secs(60));
    assert!(delayed.deliver_at_ms.is_some_and(|time| time > 1_700_000_000_000));
}

#[tokio::test]
async fn a_conditional_append_sends_its_expected_offset_and_reports_the_actual_one() {
    let server = Server::start().await;
    let producer = producer(&server.client().await).await;
    let pending = producer.send_expecting(Message::new("x"), 41).await.expect("taken");
    let mut call = server.publish_from(0).await;
    let batch = call.batch().await;
    assert_eq!((batch.expected_offset, batch.count), (Some(41), 1));
    call.refuse(&batch, Reason::InvalidRequest, 0).await;
    assert_eq!(soon(pending).await.expect_err("refused").reason(), Some(Reason::InvalidRequest));
    let next = send(&producer, "y").await;
    let batch = call.batch().await;
    assert_eq!(batch.expected_offset, None);
    call.receipt(&batch, 50).await;
    stored(next).await;
}

#[tokio::test]
async fn the_access_mode_travels_with_the_open_and_fencing_needs_a_name() {
    let server = Server::start().await;
    let client = server.client().await;
    let nameless = client.producer("t").access(Access::ExclusiveWithFencing).build();
    let refused = soon(nameless).await.expect_err("no name");
    assert_eq!(refused.reason(), Some(Reason::InvalidRequest));
    for (access, wire) in [
        (Access::Shared, AccessMode::Shared),
        (Access::Exclusive, AccessMode::Exclusive),
        (Access::ExclusiveWithFencing, AccessMode::ExclusiveWithFencing),
    ] {
        let builder = client.producer("t").name("n").access(access);
        let producer = soon(builder.build()).await.expect("a layout");
        let _pending = send(&producer, "x").await;
        assert_eq!(server.publish().await.open.access(), wire);
    }
}

async fn numbered(producer: &Producer, number: u64) -> Pending {
    producer.send_numbered(Record::new(number.to_string()), number).await.expect("taken")
}

#[tokio::test]
async fn an_input_that_is_read_again_is_stored_once_by_its_numbers() {
    let server = Server::start().await;
    let client = server.client().await;
    let batching = Batching { linger: Duration::from_secs(10), ..Batching::default() };
    let producer = client.producer("t").name("load").batching(batching).build().await;
    let producer = producer.expect("a layout");
    // An earlier run got as far as 3.
    let one = numbered(&producer, 1).await;
    let mut call = server.publish_from(3).await;
    assert!(stored(one).await.duplicate);
    let (two, three, four) =
        (numbered(&producer, 2).await, numbered(&producer, 3).await, numbered(&producer, 4).await);
    let batch = call.batch().await;
    assert_eq!((bounds(&batch), batch.count), ((3, 4, 4), 1));
    assert!(stored(two).await.duplicate && stored(three).await.duplicate);
    // Messages that are all new share a batch.
    let more =
        [numbered(&producer, 6).await, numbered(&producer, 7).await, numbered(&producer, 9).await];
    call.receipt(&batch, 0).await;
    assert!(!stored(four).await.duplicate);
    let batch = call.batch().await;
    assert_eq!((bounds(&batch), batch.count), ((4, 6, 9), 3));
    call.receipt(&batch, 1).await;
    for (offset, pending) in (1..).zip(more) {
        assert_eq!(stored(pending).await.id.map(|id| id.offset), Some(offset));
    }
    let again = soon(numbered(&producer, 9).await).await.expect_err("not above those before it");
    assert_eq!(again.reason(), Some(Reason::SequenceConflict));
    let unnamed = client.producer("t").build().await.expect("a layout");
    let refused = unnamed.send_numbered(Record::new("v"), 1).await.expect_err("no name");
    assert_eq!(refused.reason(), Some(Reason::InvalidRequest));
}

#[tokio::test]
async fn behind_a_number_that_is_not_stored_none_is() {
    let server = Server::start().await;
    let client = server.client().await;
    let batching = Batching { linger: Duration::ZERO, ..Batching::default() };
    let producer = client.producer("t").name("load").batching(batching).build().await;
    let producer = producer.expect("a layout");
    let one = numbered(&producer, 1).await;
    let mut call = server.publish_from(0).await;
    let first = call.batch().await;
    call.refuse(&first, Reason::MessageTooLarge, 0).await;
    assert_eq!(soon(one).await.expect_err("refused").reason(), Some(Reason::MessageTooLarge));
    // Else a repeated load would hear that 1 is stored, since it is below 2.
    let error = soon(numbered(&producer, 2).await).await.expect_err("1 is missing");
    assert!(matches!(error, Error::NotSent { .. }), "{error}");
    let again = client.producer("t").name("load").build().await.expect("a layout");
    let one = numbered(&again, 1).await;
    let mut call = server.publish_from(0).await;
    let batch = call.batch().await;
    assert_eq!(bounds(&batch), (0, 1, 1));
    call.receipt(&batch, 0).await;
    assert!(!stored(one).await.duplicate);
}

#[tokio::test]
async fn a_message_that_an_older_node_would_truncate_is_refused_and_its_neighbours_are_not() {
    let server = Server::start().await;
    let producer = server.client().await.producer("t").build().await.expect("a layout");
    let newer = |n: u8| Record::new(vec![n]).with_header("a", vec![0xff]);
    let mut pending = Vec::new();
    for record in [Record::new("1"), newer(2), Record::new("3")] {
        pending.push(producer.send_record(record).await.expect("taken"));
    }
    let mut call = server.publish().await;
    call.opened_at(0, 0, (10, 1 << 20)).await; // as the first release does
    let mut offset = 0;
    while offset < 2 {
        let batch = call.batch().await;
        call.receipt(&batch, offset).await;
        offset += u64::from(batch.count);
    }
    let mut outcomes = join_all(pending.into_iter().map(soon)).await;
    let refused = outcomes.remove(1).expect_err("no member would drop it");
    assert_eq!(refused.reason(), Some(Reason::InvalidRequest));
    assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
    // The next stream opens when all are upgraded.
    call.end(Status::unavailable("moved")).await;
    let pending = producer.send_record(Record::new("4")).await.expect("taken");
    let mut call = server.publish_from(2).await;
    let batch = call.batch().await;
    call.receipt(&batch, 2).await;
    stored(pending).await;
    let pending = producer.send_record(newer(5)).await.expect("taken");
    let batch = call.batch().await;
    call.receipt(&batch, 3).await;
    stored(pending).await;
}

#[tokio::test]
async fn close_reports_a_failure_whose_receipt_was_dropped_unread() {
    let server = Server::start().await;
    let producer = producer(&server.client().await).await;
    for dropped in ["stored", "refused"] {
        drop(send(&producer, dropped).await);
    }
    let mut call = server.publish_from(0).await;
    let [stored, refused] = batches(&mut call).await;
    call.receipt(&stored, 0).await;
    call.refuse(&refused, Reason::MessageTooLarge, 1).await;
    let error = soon(producer.close()).await.expect_err("a message is lost");
    assert_eq!(error.reason(), Some(Reason::MessageTooLarge));
    soon(producer.close()).await.expect("it is reported once");
}

#[tokio::test]
async fn close_leaves_a_failure_to_a_receipt_that_is_read_or_kept() {
    let server = Server::start().await;
    let producer = producer(&server.client().await).await;
    let read = send(&producer, "read").await;
    let mut call = server.publish_from(0).await;
    let batch = call.batch().await;
    call.refuse(&batch, Reason::MessageTooLarge, 0).await;
    soon(read).await.expect_err("refused");
    let kept = send(&producer, "kept").await;
    let batch = call.batch().await;
    call.refuse(&batch, Reason::MessageTooLarge, 0).await;
    soon(producer.close()).await.expect("the application can learn of both");
    soon(kept).await.expect_err("refused");
}

#[tokio::test]
async fn an_invalid_value_fails_only_its_own_send_and_the_rest_keep_their_order() {
    let server = Server::start().await;
    let producer = server.client().await.producer("t").build().await.expect("a layout");
    let mut pending = Vec::new();
    for value in ["a", "X", "b", "Y", "c"] {
        pending.push(send(&producer, value).await);
    }
    let mut call = server.publish_from(0).await;
    for (count, record) in [(5, 1), (4, 2)] {
        let batch = call.batch().await;
        assert_eq!((bounds(&batch), batch.count), ((0, 1, 5), count));
        let (reason, record) = (Reason::SchemaViolation.as_str().to_owned(), Some(record));
        let refused = BatchRefused { hi_sequence: 5, reason, record, ..BatchRefused::default() };
        call.reply(Reply::Refused(refused)).await;
    }
    let batch = call.batch().await;
    let letters: Vec<u8> = batch.payload.iter().copied().filter(u8::is_ascii_alphabetic).collect();
    assert_eq!(letters, b"abc");
    assert_eq!(batch.index.as_ref().map(|index| index.key_hash.len()), Some(3));
    call.receipt(&batch, 10).await;
    let outcomes = soon(join_all(pending)).await.into_iter().map(|sent| match sent {
        Ok(receipt) => Ok(receipt.id.expect("an id").offset),
        Err(error) => Err(error.reason()),
    });
    let invalid = Err(Some(Reason::SchemaViolation));
    assert_eq!(Vec::from_iter(outcomes), [Ok(10), invalid, Ok(11), invalid, Ok(12)]);
}

#[tokio::test]
async fn the_numbers_before_an_invalid_value_are_stored_and_those_after_it_are_not_sent() {
    let server = Server::start().await;
    let batching =
        Batching { messages_max: 4, linger: Duration::from_secs(10), ..Batching::default() };
    let builder = server.client().await.producer("t").name("load").batching(batching);
    let producer = builder.build().await.expect("a layout");
    let mut pending = vec![numbered(&producer, 1).await];
    let mut call = server.publish_from(0).await;
    let first = call.batch().await;
    for number in [20, 30, 40, 50] {
        pending.push(numbered(&producer, number).await);
    }
    call.receipt(&first, 0).await;
    let invalid = |batch: &Batch, record: u32| {
        Reply::Refused(BatchRefused {
            hi_sequence: batch.hi_sequence,
            pushed_sequence: batch.prev_sequence,
            reason: Reason::SchemaViolation.as_str().to_owned(),
            record: Some(record),
            ..BatchRefused::default()
        })
    };
    let whole = call.batch().await;
    call.reply(invalid(&whole, 2)).await;
    let [before, rest] = batches::<2>(&mut call).await;
    assert_eq!((bounds(&before), before.count, bounds(&rest)), ((1, 20, 30), 2, (30, 40, 50)));
    call.receipt(&before, 1).await;
    call.reply(invalid(&rest, 0)).await;
    let [alone, after] = batches::<2>(&mut call).await;
    assert!(bounds(&alone) == (30, 40, 40) && alone.payload.ends_with(b"40"), "{alone:?}");
    call.reply(invalid(&alone, 0)).await;
    call.refuse(&after, Reason::OutOfSequence, 30).await;
    let mut sent = soon(join_all(pending)).await;
    assert!(matches!(sent.remove(4), Err(Error::NotSent { .. })));
    assert_eq!(sent.remove(3).expect_err("invalid").reason(), Some(Reason::SchemaViolation));
    let offsets = sent.into_iter().map(|one| one.expect("stored").id.expect("an id").offset);
    assert_eq!(Vec::from_iter(offsets), [0, 1, 2]);
}

#[tokio::test]
async fn a_message_fails_after_two_minutes_by_default() {
    let server = Server::start().await;
    let client = server.client().await;
    let producer =
        soon(client.producer("t").memory_bytes(1 << 20).build()).await.expect("a layout");
    let pending = send(&producer, "a").await;
    let _unopened = server.publish().await;
    jump(Duration::from_secs(121)).await;
    let error = soon(pending).await.expect_err("no stream was opened");
    assert!(matches!(error, Error::NotSent { within, .. } if within.as_secs() == 120), "{error}");
}
