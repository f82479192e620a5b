//! A consumer with segment affinity on a topic with two segments.

use futures::StreamExt;
use geminga_client::{Client, Consumer, Error, Reason};
use geminga_proto::v1::{ConsumeOpened, Home, Roam, consume_frame::Frame, consume_reply::Reply};
use geminga_scripted::{ConsumeCall, Server, delivery, refusal, soon};

use crate::clock::in_paused_time;

async fn asked_to_stay(server: &Server, says: Home) -> ConsumeCall {
    let home = server.consume().await;
    assert_eq!(home.open.home(), says);
    home.opened_as(ConsumeOpened { stays_home: true, ..ConsumeOpened::default() }).await;
    home
}

async fn at_home(server: &Server, client: &Client) -> (Consumer, ConsumeCall) {
    let build = soon(client.consumer("t", "s").crowd().build());
    let (consumer, home) = tokio::join!(build, asked_to_stay(server, Home::ReadyToRoam));
    (consumer.expect("it opened"), home)
}

#[tokio::test]
async fn the_other_segments_are_opened_only_when_the_server_makes_the_consumer_float() {
    let server = Server::with_layout(2, None).await;
    let client = server.client().await;
    let (mut consumer, home) = at_home(&server, &client).await;
    assert_eq!(consumer.active_segments(), [home.open.segment]);
    drop(home);
    let home = asked_to_stay(&server, Home::Stayed).await;
    home.reply(Reply::Roam(Roam {})).await;
    let away = server.consume_from(0).await;
    assert_eq!((away.open.home(), away.open.resumes), (Home::Unspecified, false));
    away.deliver(delivery(0, 1, "h")).await;
    let message = soon(consumer.next()).await.expect("goes on").expect("a message");
    assert_eq!(message.id.segment, 1 - home.open.segment);
}

#[tokio::test]
async fn a_floating_consumer_that_is_recalled_finishes_its_other_work_and_takes_no_more() {
    let server = Server::with_layout(2, None).await;
    let client = server.client().await;
    let (mut consumer, home) = at_home(&server, &client).await;
    home.reply(Reply::Roam(Roam {})).await;
    let earlier = server.consume_from(0).await;
    earlier.deliver(delivery(0, 1, "old")).await;
    let at_work = soon(consumer.next()).await.expect("goes on").expect("a message");
    drop(home);
    let home = asked_to_stay(&server, Home::ReadyToRoam).await;
    let mut away = server.consume().await;
    away.opened_granting_all(0, "granted").await;
    in_paused_time(away.nothing_comes()).await;
    let accept = at_work.accept();
    let Some(Frame::Settle(settle)) = away.next().await else { panic!("a settle, and no credit") };
    away.settled(&settle, 1).await;
    soon(accept).await.expect("durable");
    assert!(matches!(away.next().await, Some(Frame::Leave(_))));
    drop(away);
    home.reply(Reply::Roam(Roam {})).await;
    assert!(server.consume_from(1).await.credit().await.0 > 0, "it can roam again");
}

#[tokio::test]
async fn all_segments_are_consumed_if_the_server_does_not_support_segment_affinity() {
    let server = Server::with_layout(2, None).await;
    let client = server.client().await;
    let both = async { (server.consume_from(0).await, server.consume_from(0).await) };
    let (consumer, _calls) = tokio::join!(soon(client.consumer("t", "s").crowd().build()), both);
    assert_eq!(consumer.expect("it opened").active_segments(), [0, 1]);
}

#[tokio::test]
async fn one_that_stays_at_home_ends_with_its_stream_there() {
    let server = Server::with_layout(2, None).await;
    let client = server.client().await;
    let (mut consumer, home) = at_home(&server, &client).await;
    home.end(refusal(Reason::SubscriptionNotFound, None)).await;
    let error = soon(consumer.next()).await.expect("says why").expect_err("no message");
    assert_eq!(error.reason(), Some(Reason::SubscriptionNotFound));
    assert!(soon(consumer.next()).await.is_none());
}

#[tokio::test]
async fn an_accept_behind_its_last_word_does_not_bring_a_closed_consumer_back() {
    let server = Server::with_layout(2, None).await;
    let client = server.client().await;
    let (mut consumer, mut home) = at_home(&server, &client).await;
    home.deliver(delivery(0, 1, "h")).await;
    let at_work = soon(consumer.next()).await.expect("goes on").expect("a message");
    let late = async {
        while !matches!(home.next().await, Some(Frame::Leave(_)) | None) {}
        soon(at_work.accept()).await
    };
    let (closed, accepted) = tokio::join!(soon(consumer.close()), late);
    closed.expect("nothing was pending");
    assert!(matches!(accepted, Err(Error::Closed)), "{accepted:?}");
}
