//! The reader: where it begins, also after a break.

use futures::StreamExt;
use geminga_client::{Client, Position, Reader};
use geminga_proto::v1::read_from;
use geminga_scripted::{ConsumeCall, Server, delivery, soon};

/// A reader and its stream.
async fn reader(server: &Server, client: &Client, from: Position) -> (Reader, ConsumeCall) {
    let (reader, call) =
        tokio::join!(soon(client.reader("t").from(from).build()), server.consume_from(0));
    (reader.expect("it opened"), call)
}

#[tokio::test]
async fn a_reader_names_no_subscription_and_goes_on_behind_what_it_handed_out() {
    let server = Server::start().await;
    let client = server.client().await;
    let (mut reader, call) = reader(&server, &client, Position::TimeMs(77)).await;
    assert!(call.open.subscription.is_empty() && call.open.create_at.is_none());
    let from = |call: &ConsumeCall| call.open.reader.expect("a place").from.expect("a place");
    assert_eq!(from(&call), read_from::From::TimeMs(77));
    call.deliver(delivery(10, 3, "")).await;
    for offset in [10, 11] {
        assert_eq!(soon(reader.next()).await.expect("one").expect("one").id.offset, offset);
    }
    drop(call);
    let call = server.consume_from(0).await;
    assert_eq!(from(&call), read_from::From::Offset(12), "once each");
    drop(call);
    let call = server.consume_from(0).await;
    assert_eq!(from(&call), read_from::From::Offset(12));
    call.deliver(delivery(12, 1, "")).await;
    assert_eq!(soon(reader.next()).await.expect("one").expect("one").value, "12");
}

#[tokio::test]
async fn a_reader_that_got_nothing_begins_again_where_the_server_had_placed_it() {
    let server = Server::start().await;
    let client = server.client().await;
    let building = client.reader("t").from(Position::Latest).build();
    let (_reader, call) = tokio::join!(soon(building), server.consume_from(40));
    drop(call);
    let call = server.consume().await;
    let from = call.open.reader.expect("a place").from;
    assert_eq!(from, Some(read_from::From::Offset(40)), "nothing published meanwhile is skipped");
}
