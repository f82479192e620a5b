//! `Messages.Read`: a reader whose state is all in its position.

use std::collections::BTreeMap;

use bytes::Bytes;
use geminga_proto::{
    Feature,
    admin::v1::{CompactTopicRequest, DeleteTopicRequest},
    reason::Reason,
    v1::{
        Message, ReadMessage, ReadRequest, ReadResponse, SendRequest,
        messages_client::MessagesClient,
    },
};
use tonic::Status;

use crate::{
    harness::{Client, Cluster, Pair, fact, refused},
    messages::{message, send, sending},
    newer::kill_and_hold_level,
    splitting::split,
    types::TOPIC,
};

pub(crate) fn reading() -> ReadRequest {
    ReadRequest { topic: TOPIC.into(), ..ReadRequest::default() }
}

fn after(response: &ReadResponse) -> ReadRequest {
    ReadRequest { position: Some(response.position.clone()), ..reading() }
}

/// By a client with gRPC's default limit of 4 MiB.
async fn read(client: &Client, request: ReadRequest) -> Result<ReadResponse, Status> {
    Ok(MessagesClient::new(client.channel.clone()).read(request).await?.into_inner())
}

pub(crate) async fn read_all(client: &Client, mut request: ReadRequest) -> Vec<ReadMessage> {
    let mut all = Vec::new();
    loop {
        let response = read(client, request.clone()).await.expect("read");
        all.extend(response.messages);
        if response.at_end {
            return all;
        }
        request.position = Some(response.position);
    }
}

fn number(bytes: Option<&Bytes>) -> u32 {
    std::str::from_utf8(bytes.expect("present")).expect("text").parse().expect("a number")
}

fn values(messages: &[ReadMessage]) -> Vec<u32> {
    let value = |one: &ReadMessage| number(one.message.as_ref().expect("whole").value.as_ref());
    messages.iter().map(value).collect()
}

/// Sends these values, over twenty keys.
async fn publish(client: &Client, values: std::ops::Range<u32>) {
    let receipts = send(client, sending(values.map(|n| message(n % 20, n)))).await.expect("sent");
    assert!(receipts.iter().all(|sent| sent.reason.is_empty()), "{receipts:?}");
}

async fn with_topic(cluster: &Cluster, segments: u32) -> Client {
    let client = cluster.client().await;
    client.topic(TOPIC, segments).await;
    client
}

#[tokio::test(flavor = "multi_thread")]
async fn a_position_continues_at_any_broker_and_the_segments_take_turns() {
    let pair = Pair::start(|_| {}).await;
    let clients = [with_topic(&pair.cluster, 16).await, Client::of(&pair.other).await];
    for segment in 0..16_u32 {
        let messages = (0..2_u32).map(|n| message(segment, 16 * n + segment));
        let request = SendRequest { segment: Some(segment), ..sending(messages) };
        send(&clients[0], request).await.expect("stored");
    }
    let mut request = reading();
    for n in 0..32_u32 {
        request.messages_max = 1;
        let response = read(&clients[n as usize % 2], request).await.expect("read");
        assert_eq!((values(&response.messages), response.at_end), (vec![n], n == 31));
        request = after(&response);
    }

    // A waiting call gets the news of a segment at another broker.
    let segment = Some(pair.segment_of_other(TOPIC).await);
    let (response, sent) = tokio::join!(
        read(&clients[0], ReadRequest { wait_ms: 30_000, ..request }),
        send(&clients[1], SendRequest { segment, ..sending([message(0, 32)]) }),
    );
    sent.expect("stored");
    assert_eq!(values(&response.expect("read").messages), [32]);
    let some =
        read_all(&clients[0], ReadRequest { segments: Vec::from_iter(segment), ..reading() });
    assert_eq!(some.await.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_key_stays_in_order_across_splits_and_a_new_segment_is_read_from_its_start() {
    let cluster = Cluster::start().await;
    let client = with_topic(&cluster, 1).await;
    publish(&client, 0..20).await;
    let latest = ReadRequest { latest: true, ..reading() };
    let opened = read(&client, latest).await.expect("read");
    assert!(opened.messages.is_empty() && opened.at_end);
    publish(&client, 20..120).await;
    split(&client, 0).await;
    publish(&client, 120..140).await;
    split(&client, 1).await;
    publish(&client, 140..240).await;

    let all = read_all(&client, ReadRequest { messages_max: 7, ..after(&opened) }).await;
    assert!(all.iter().any(|one| one.segment > 0));
    let mut by_key = BTreeMap::<u32, Vec<u32>>::new();
    for value in values(&all) {
        by_key.entry(value % 20).or_default().push(value);
    }
    for key in 0..20_u32 {
        assert_eq!(by_key[&key], (1..12).map(|n| 20 * n + key).collect::<Vec<u32>>());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn open_and_aborted_transactions_are_not_read() {
    let cluster = Cluster::start().await;
    let client = with_topic(&cluster, 1).await;
    let txn = client.begin().await;
    let request = SendRequest { txn: txn.clone(), ..sending([message(0, 0)]) };
    send(&client, request).await.expect("stored");
    publish(&client, 1..2).await;
    let before = read(&client, reading()).await.expect("read");
    assert!(before.messages.is_empty());
    client.abort(&txn).await;
    let response = read(&client, ReadRequest { wait_ms: 30_000, ..after(&before) }).await;
    assert_eq!(values(&response.expect("read").messages), [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_has_the_starts_the_filter_and_the_compacted_view_of_a_reader() {
    let cluster = Cluster::start().await;
    let client = with_topic(&cluster, 1).await;
    publish(&client, 0..40).await;
    for (offset, time_ms, first) in [(Some(38), None, 38), (None, Some(1), 0), (Some(99), None, 40)]
    {
        // One message a call, so that later calls have both the start and a position.
        let request = ReadRequest { offset, time_ms, messages_max: 1, ..reading() };
        let all = read_all(&client, request).await;
        assert_eq!(values(&all), (first..40).collect::<Vec<u32>>());
    }
    let filtered = ReadRequest { filter: "$key = '3'".into(), messages_max: 1, ..reading() };
    assert_eq!(values(&read_all(&client, filtered).await), [3, 23]);

    let request = CompactTopicRequest { topic: TOPIC.into() };
    let mut steps = client.admin().compact_topic(request).await.expect("begun").into_inner();
    while steps.message().await.expect("a step").is_some() {}
    let compacted = ReadRequest { compacted: true, messages_max: 3, ..reading() };
    assert_eq!(values(&read_all(&client, compacted).await), (20..40).collect::<Vec<u32>>());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_stays_below_the_default_limit_of_clients() {
    let cluster = Cluster::start().await;
    let client = with_topic(&cluster, 1).await;
    let large = Message { value: Some(vec![7_u8; 1 << 20].into()), ..Message::default() };
    send(&client, sending(vec![large; 5])).await.expect("stored");
    let all = read_all(&client, reading()).await;
    assert_eq!(all.iter().map(|one| one.offset).collect::<Vec<_>>(), [0, 1, 2, 3, 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_and_the_position_of_a_deleted_topic_are_refused() {
    let cluster = Cluster::start().await;
    let client = with_topic(&cluster, 1).await;
    let junk = Some(Bytes::from_static(b"junk"));
    for (request, reason) in [
        (ReadRequest { position: junk, ..reading() }, Reason::InvalidRequest),
        (ReadRequest { offset: Some(0), latest: true, ..reading() }, Reason::InvalidRequest),
        (ReadRequest { wait_ms: 30_001, ..reading() }, Reason::InvalidRequest),
        (ReadRequest { messages_max: 1_001, ..reading() }, Reason::InvalidRequest),
        (ReadRequest { filter: "a = ".into(), ..reading() }, Reason::InvalidFilter),
        (ReadRequest { segments: vec![0, 1], ..reading() }, Reason::SegmentNotFound),
    ] {
        assert_eq!(refused(read(&client, request).await), reason);
    }
    let old = read(&client, reading()).await.expect("read");
    client.admin().delete_topic(DeleteTopicRequest { name: TOPIC.into() }).await.expect("deleted");
    client.topic(TOPIC, 1).await;
    assert_eq!(refused(read(&client, after(&old)).await), Reason::TopicNotFound);
}

#[tokio::test]
async fn a_read_is_refused_until_every_node_is_upgraded() {
    let mut cluster = Cluster::start().await;
    with_topic(&cluster, 1).await;
    kill_and_hold_level(&mut cluster, Feature::ReadCalls.level() - 1).await;
    cluster.start_broker(|_| {}).await;
    let status = read(&cluster.client().await, reading()).await.expect_err("refused");
    assert_eq!(fact(&status, "feature_level"), "17");
}
