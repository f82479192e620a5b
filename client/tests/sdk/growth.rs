//! Features of this SDK alone, on topics that gain segments. The shared SDK suite covers producers, consumers and readers.

use futures::{FutureExt, StreamExt};
use geminga_client::{Consumer, Message, Reader, Reason};
use geminga_proto::v1::{ConsumeOpened, Home, Roam, WatchReply, consume_reply::Reply};
use geminga_scripted::{Out, PublishCall, Server, delivery, kafka_layout, refusal, soon};
use tokio_util::sync::CancellationToken;

use crate::clock::in_paused_time;
use crate::processor::{start, up_to};

/// Its segment among 7 is 5.
const KEY: &str = "a";

async fn tell(watch: &Out<WatchReply>, layout: WatchReply) {
    watch.send(Ok(layout)).await.expect("it watches");
}

/// The next stream that is opened under this epoch: so the producer has heard of it.
async fn opened_under(server: &Server, epoch: u64) -> PublishCall {
    loop {
        let call = server.publish().await;
        if call.open.layout_epoch == epoch {
            call.opened(0, 1_000, 1 << 30).await;
            return call;
        }
        call.end(refusal(Reason::LayoutChanged, None)).await;
    }
}

#[test]
fn consumers_and_readers_can_be_shared_among_threads() {
    fn is_shared<T: Send + Sync>() {}
    is_shared::<(Consumer, Reader)>();
}

#[tokio::test]
async fn numbers_stay_with_their_layout_and_have_another_name_under_the_next() {
    let server = Server::showing(kafka_layout(1, 1)).await;
    let client = server.client().await;
    let record = || Message::new("v").with_key(KEY).into();
    let load = soon(client.producer("t").name("load").build()).await.expect("it opened");
    let _first = load.send_numbered(record(), 1).await.expect("taken");
    let watch = server.watch().await;
    tell(&watch, kafka_layout(7, 2)).await;
    let mut call = opened_under(&server, 2).await;
    assert_eq!((&*call.open.producer_name, call.open.segment), ("load", 0));
    let _second = load.send_numbered(record(), 2).await.expect("taken");
    for number in [1, 2] {
        let batch = call.batch().await;
        assert_eq!(batch.lo_sequence, number);
        call.receipt(&batch, number - 1).await;
    }

    let grown = Server::showing(kafka_layout(7, 2)).await;
    let client = grown.client().await;
    let again = soon(client.producer("t").name("load").build()).await.expect("it opened");
    let _first = again.send_numbered(record(), 1).await.expect("taken");
    let call = grown.publish().await;
    assert_eq!((&*call.open.producer_name, call.open.segment), ("load~layout2", 5));
}

#[tokio::test]
async fn a_processor_finishes_what_went_by_the_old_layout_before_anything_goes_by_the_new() {
    let server = Server::showing(kafka_layout(1, 1)).await;
    let client = server.client().await;
    let _ended = start(&client, &CancellationToken::new());
    let mut inputs = server.consume_from(0).await;
    inputs.credit().await;
    inputs.deliver(delivery(0, 1, "h")).await;
    let stale = server.publish().await;
    let (_of_input, of_output) = (server.watch().await, server.watch().await);
    tell(&of_output, kafka_layout(7, 2)).await;
    stale.end(refusal(Reason::LayoutChanged, None)).await;
    let mut outputs = opened_under(&server, 2).await;
    let batches = [outputs.batch().await, outputs.batch().await];
    inputs.deliver(delivery(1, 1, "h")).await;
    in_paused_time(outputs.nothing_comes()).await;
    for batch in &batches {
        outputs.receipt(batch, 0).await;
    }
    let settle = inputs.settle().await;
    assert_eq!(up_to(&settle), 0);
    inputs.settled(&settle, 1).await;
    while soon(inputs.next()).await.is_some() {}
    drop(inputs);
    let _begun_again = server.consume_from(1).await;
    assert!(soon(outputs.next()).await.is_none(), "input 1 goes out in the next run");
}

#[tokio::test]
async fn a_consumer_with_segment_affinity_floats_to_a_new_segment() {
    let server = Server::showing(kafka_layout(1, 1)).await;
    let client = server.client().await;
    let stay = async {
        let home = server.consume().await;
        home.opened_as(ConsumeOpened { stays_home: true, ..ConsumeOpened::default() }).await;
        home
    };
    let (consumer, home) = tokio::join!(soon(client.consumer("t", "s").crowd().build()), stay);
    let mut consumer = consumer.expect("it opened");
    let script = async {
        tell(&server.watch().await, kafka_layout(2, 2)).await;
        home.reply(Reply::Roam(Roam {})).await;
        let away = server.consume_from(0).await;
        assert_eq!((away.open.segment, away.open.home()), (1, Home::Unspecified));
        away.deliver(delivery(0, 1, "h")).await;
        away
    };
    let (message, _away) = tokio::join!(soon(consumer.next()), script);
    assert_eq!(message.expect("goes on").expect("a message").id.segment, 1);
}

#[tokio::test]
async fn a_reader_of_named_segments_keeps_to_them() {
    let server = Server::showing(kafka_layout(1, 1)).await;
    let client = server.client().await;
    let build = soon(client.reader("t").segments([0]).build());
    let (reader, mut call) = tokio::join!(build, server.consume_from(0));
    let mut reader = reader.expect("it opened");
    let watch = server.watch().await;
    tell(&watch, kafka_layout(2, 2)).await;
    while call.open.layout_epoch == 1 {
        call.end(refusal(Reason::LayoutChanged, None)).await;
        call = server.consume().await;
    }
    assert!(reader.next().now_or_never().is_none());
    assert_eq!(reader.segments(), [0]);
}

#[tokio::test]
async fn a_topic_that_grew_and_is_made_again_is_followed_to_its_first_epoch() {
    let server = Server::showing(kafka_layout(1, 5)).await;
    let client = server.client().await;
    let producer = soon(client.producer("t").build()).await.expect("it opened");
    let watch = server.watch().await;
    tell(&watch, WatchReply { topic_id: 2, ..kafka_layout(1, 1) }).await;
    let _sent = producer.send(Message::new("v")).await.expect("taken");
    soon(opened_under(&server, 1)).await;
}
