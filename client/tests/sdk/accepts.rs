//! Accepts that no caller waits for: the server may hold their records until one does.

use futures::StreamExt;
use geminga_client::{Consumer, Received};
use geminga_proto::{
    FEATURE_LEVEL,
    v1::{ConsumeOpened, consume_frame::Frame, consume_reply::Reply},
};
use geminga_scripted::{ConsumeCall, Server, delivery, go_away, soon};

use crate::clock::in_paused_time;

/// A consumer that has received three messages from a server of this feature level.
async fn consumer(server: &Server, feature_level: u32) -> (Consumer, ConsumeCall, Vec<Received>) {
    let client = server.client().await;
    let open = async {
        let mut call = server.consume().await;
        call.opened_as(ConsumeOpened { feature_level, ..ConsumeOpened::default() }).await;
        call.credit().await;
        call.deliver(delivery(0, 3, "h")).await;
        call
    };
    let (consumer, call) = tokio::join!(soon(client.consumer("t", "s").build()), open);
    let mut consumer = consumer.expect("it opened");
    let messages = (&mut consumer).take(3).map(|message| message.expect("a message"));
    let messages = soon(messages.collect()).await;
    (consumer, call, messages)
}

async fn flush_comes(call: &mut ConsumeCall) {
    let frame = soon(call.next()).await;
    assert!(matches!(frame, Some(Frame::Flush(_))), "a flush, not {frame:?}");
}

#[tokio::test]
async fn an_accept_is_unawaited_until_it_is_polled_and_is_confirmed_only_by_the_server() {
    let server = Server::start().await;
    let (_consumer, mut call, messages) = consumer(&server, FEATURE_LEVEL).await;
    let mut accept = messages[0].accept();
    let first = call.settle().await;
    drop(messages[1].accept_up_to());
    let second = call.settle().await; // although the first has no answer
    assert!(first.unawaited && second.unawaited);
    in_paused_time(call.nothing_comes()).await;
    assert!(futures::poll!(&mut accept).is_pending());
    flush_comes(&mut call).await;
    assert!(futures::poll!(&mut accept).is_pending());
    in_paused_time(call.nothing_comes()).await;
    call.settled(&first, 1).await;
    soon(accept).await.expect("durable");
}

#[tokio::test]
async fn an_awaited_accept_has_no_mark_and_needs_no_flush_for_those_before_it() {
    let server = Server::start().await;
    let (_consumer, mut call, messages) = consumer(&server, FEATURE_LEVEL).await;
    drop(messages[0].accept());
    assert!(call.settle().await.unawaited);
    let mut accept = messages[1].accept();
    assert!(futures::poll!(&mut accept).is_pending());
    assert!(!call.settle().await.unawaited);
    in_paused_time(call.nothing_comes()).await;
}

#[tokio::test]
async fn closing_flushes_unawaited_accepts_and_waits_for_them() {
    let server = Server::start().await;
    let (consumer, mut call, messages) = consumer(&server, FEATURE_LEVEL).await;
    drop(messages[0].accept());
    let settle = call.settle().await;
    let serve = async {
        flush_comes(&mut call).await;
        in_paused_time(call.nothing_comes()).await;
        call.settled(&settle, 1).await;
        assert!(matches!(soon(call.next()).await, Some(Frame::Leave(_))));
        drop(call);
    };
    tokio::join!(soon(consumer.close()), serve).0.expect("confirmed");
}

#[tokio::test]
async fn a_request_to_leave_flushes_unawaited_accepts() {
    let server = Server::start().await;
    let (_consumer, mut call, messages) = consumer(&server, FEATURE_LEVEL).await;
    drop(messages[0].accept());
    call.settle().await;
    call.reply(Reply::GoAway(go_away(None))).await;
    flush_comes(&mut call).await;
}

#[tokio::test]
async fn a_released_server_gets_neither_the_mark_nor_a_flush() {
    let server = Server::start().await;
    let (_consumer, mut call, messages) = consumer(&server, 10).await;
    let mut accept = messages[0].accept();
    assert!(!call.settle().await.unawaited);
    assert!(futures::poll!(&mut accept).is_pending());
    in_paused_time(call.nothing_comes()).await;
}
