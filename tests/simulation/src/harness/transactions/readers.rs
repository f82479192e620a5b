//! Native readers of committed messages.

use geminga_proto::v1::{
    Accept, Credit, OpenConsume, PeekRequest, PeekResponse, Ping, PullRequest, ReadFrom, Route,
    SeekRequest, Settle, SettleRequest, consume_frame::Frame, consume_reply::Reply,
    read_from::From, settle::Verb, subscriber_client::SubscriberClient,
};

use super::{
    client::{Client, ask},
    events::{OUTPUTS, Reader, TOPICS, Topic, TxnEvent},
    full_name, one_of,
};
use crate::harness::{
    application::stream::{self, Stream},
    coverage::Seen,
};

fn offset(offset: u64) -> Option<ReadFrom> {
    Some(ReadFrom { from: Some(From::Offset(offset)) })
}

pub(super) fn subscription_of(reader: Reader) -> String {
    format!("{reader:?}").to_lowercase()
}

/// Consumes a subscription of each output, and sometimes moves it back to the start. Runs until it is dropped.
pub(super) async fn consume(mut client: Client, reader: Reader) {
    loop {
        client.pause_up_to(1_500).await;
        let topic = one_of(&client.random, &OUTPUTS);
        pull(&mut client, reader, topic).await;
        if client.misbehaves(0.02) {
            let (topic, subscription) = (full_name(topic), subscription_of(reader));
            let request = SeekRequest { topic, segment: None, subscription, to: offset(0) };
            let sought = ask!(client, SubscriberClient.seek(request)).await;
            client.scene.history.saw_if(sought.is_ok(), Seen::TxnSought);
        }
    }
}

async fn pull(client: &mut Client, reader: Reader, topic: Topic) -> Option<()> {
    let request = PullRequest {
        topic: full_name(topic),
        segment: Some(0),
        subscription: subscription_of(reader),
        consumer_name: "reader".to_owned(),
        messages_max: 12,
        lease_ms: 10_000,
        ..PullRequest::default()
    };
    let deliveries = ask!(client, SubscriberClient.pull(request)).await.ok()?.deliveries;
    for delivery in &deliveries {
        client.read(reader, topic, delivery);
    }
    for delivery in deliveries {
        let accept = Accept { ranges: delivery.deliver, handle: delivery.handle };
        let settle = Some(Settle { verb: Some(Verb::Accept(accept)), ..Settle::default() });
        let (topic, subscription) = (full_name(topic), subscription_of(reader));
        let request = SettleRequest { topic, segment: 0, subscription, settle };
        ask!(client, SubscriberClient.settle(request)).await.ok()?;
    }
    Some(())
}

/// Peeks at random offsets, more often near the end. Runs until it is dropped.
pub(super) async fn browse(mut client: Client) {
    let mut ends = [0; TOPICS.len()];
    loop {
        client.pause_up_to(1_000).await;
        let index = client.random.below(TOPICS.len() as u64) as usize;
        let back = client.random.below(one_of(&client.random, &[8, 200])).min(ends[index]);
        let peeked = peek(&mut client, Reader::Peek, TOPICS[index], ends[index] - back).await;
        ends[index] = peeked.map_or(ends[index], |(peeked, _)| peeked.next_offset);
    }
}

pub(super) fn peek_request(topic: Topic, from: u64, messages_max: u32) -> PeekRequest {
    let (topic, from) = (full_name(topic), offset(from));
    PeekRequest { topic, segment: 0, from, messages_max, ..PeekRequest::default() }
}

/// The answer, and the offset of the next peek.
pub(super) async fn peek(
    client: &mut Client,
    reader: Reader,
    topic: Topic,
    from: u64,
) -> Option<(PeekResponse, u64)> {
    let request = peek_request(topic, from, one_of(&client.random, &[1, 10, 100]));
    let question = client.question();
    let peeked = ask!(client, SubscriberClient.peek(request)).await.ok()?;
    let (stable, end) = (peeked.stable_offset, peeked.next_offset);
    client.scene.history.saw_if(stable.is_some_and(|stable| stable < end), Seen::TxnHeldReaders);
    client.record_answer(&question, |asked| TxnEvent::Bounds { topic, asked, stable, end });
    let messages: Vec<_> = peeked.deliveries.iter().flat_map(stream::messages).collect();
    let next = peeked.resume_offset();
    client.scene.record(TxnEvent::Read { reader, topic, messages, covers: from..next });
    Some((peeked, next))
}

/// Peeks up to the last stable offset.
pub(super) async fn peek_all(client: &mut Client, reader: Reader, topic: Topic) {
    let mut from = 0;
    loop {
        match peek(client, reader, topic, from).await {
            Some((_, next)) if next == from => return,
            Some((_, next)) => from = next,
            None => client.pause(1_000).await,
        }
    }
}

/// Reads the topic as a table does, up to its end.
pub(super) async fn read_table(client: &Client, topic: Topic) -> Option<()> {
    let open = OpenConsume {
        topic: full_name(topic),
        reader: offset(0),
        compacted: true,
        route: Route::Relay.into(),
        ..OpenConsume::default()
    };
    let mut reader = Stream::open(client.channel(), open).await.ok()?;
    reader.send(Frame::Credit(Credit { messages: 1 << 40, bytes: 1 << 40 }));
    let mut position = None;
    loop {
        client.pause(5_000).await;
        reader.send(Frame::Ping(Ping::default()));
        client.pause(100).await;
        let before = position;
        while let Some(reply) = reader.take() {
            match reply.ok()? {
                Reply::Opened(opened) if opened.compacted_to > 0 => {
                    client.scene.history.saw(Seen::TxnCompacted);
                }
                Reply::Delivery(delivery) => drop(client.read(Reader::Table, topic, &delivery)),
                Reply::ReaderAt(at) => position = Some(at.next_offset),
                _ => {}
            }
        }
        if position.is_some() && position == before {
            return Some(());
        }
    }
}
