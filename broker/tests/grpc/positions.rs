//! Positions of a subscription that change from outside: by a seek, by an operator that cancels, by a consumer with many claims.

use std::time::{Duration, UNIX_EPOCH};

use geminga_proto::{
    admin::v1::CancelDelayedRequest,
    reason::Reason,
    v1::{
        Accept, Claim, OffsetRange, OpenConsume, PublishRequest, ReadFrom, SeekRequest,
        SubscriptionType, consume_frame::Frame, consume_reply::Reply, read_from::From as Place,
        settle::Verb,
    },
};

use crate::{
    harness::{Client, Cluster, batch, fact, reason, refused},
    types::{TOPIC, consumer, delivery, open, publish_batch, settings, settle},
};

async fn seek(client: &Client, offset: u64) -> Result<Vec<u64>, tonic::Status> {
    let request = SeekRequest {
        topic: TOPIC.into(),
        subscription: "s".into(),
        to: Some(ReadFrom { from: Some(Place::Offset(offset)) }),
        segment: None,
    };
    let places = client.subscriber().seek(request).await?.into_inner().segments;
    Ok(places.iter().map(|place| place.mark_delete_next).collect())
}

#[tokio::test]
async fn a_seek_to_an_offset_that_no_segment_has_is_refused_and_one_that_some_have_is_done() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 3).await;
    let mut first = client.consumer(TOPIC, "s").await;
    for (segment, messages) in [(0, 2), (1, 5), (2, 3)] {
        let batch = Some(batch(0, messages, "x"));
        let request = PublishRequest {
            topic: TOPIC.into(),
            segment: Some(segment),
            batch,
            ..PublishRequest::default()
        };
        client.publisher().publish(request).await.expect("stored");
    }
    first.deliveries(2).await;
    assert_eq!(seek(&client, 1).await.expect("done"), [1, 1, 1]);
    let now_ms = UNIX_EPOCH.elapsed().expect("after 1970").as_millis() as u64;
    for beyond in [6, now_ms, u64::MAX] {
        let status = seek(&client, beyond).await.expect_err("refused");
        assert_eq!(reason(&status), Reason::InvalidRequest);
        assert!(status.message().contains("time_ms"), "{status:?}");
        let end: u64 = fact(&status, "next_offset").parse().expect("a number");
        assert!([2, 3, 5].contains(&end));
    }
    let cursors = cluster.subscription(TOPIC, "s").await.cursors;
    assert!(cursors.iter().all(|cursor| cursor.mark_delete_next == 1), "{cursors:?}");
    assert_eq!(seek(&client, 4).await.expect("done"), [2, 4, 3], "or to the end");
}

#[tokio::test]
async fn all_delayed_messages_of_a_range_are_cancelled_however_many() {
    const EACH: u64 = 12_000;
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    drop(consumer(&client, "one", &settings(SubscriptionType::Shared)).await);
    let due = UNIX_EPOCH.elapsed().expect("after 1970") + Duration::from_secs(3_600);
    for _ in 0..2 {
        let mut batch = batch(0, EACH as u32, "x");
        let index = batch.index.as_mut().expect("set");
        // Every tenth message is due at once, and must not be cancelled.
        let at = |n: u64| if n.is_multiple_of(10) { 0 } else { due.as_millis() as u64 };
        index.deliver_at_ms = (0..EACH).map(at).collect();
        publish_batch(&client, batch).await;
    }
    let request = CancelDelayedRequest {
        topic: TOPIC.into(),
        subscription: "s".into(),
        segment: 0,
        ranges: vec![OffsetRange { first: 0, last: 2 * EACH - 1 }],
    };
    let cancel = async || {
        client.admin().cancel_delayed(request.clone()).await.expect("done").into_inner().cancelled
    };
    assert_eq!(cancel().await, 2 * EACH / 10 * 9);
    assert_eq!(cancel().await, 0);
    let cursor = cluster.subscription(TOPIC, "s").await.cursors[0].clone();
    assert_eq!(cursor.backlog_messages, 2 * EACH / 10, "those that are due stay");
}

#[tokio::test]
async fn a_consumer_brings_tens_of_thousands_of_scattered_messages_back() {
    const MESSAGES: u32 = 80_000;
    const RANGES: usize = 10_000;
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let shared = settings(SubscriptionType::Shared);
    let mut holder = consumer(&client, "one", &shared).await;
    for _ in 0..2 {
        publish_batch(&client, batch(0, MESSAGES / 2, "x")).await;
    }
    let (mut held, mut handle) = (0, bytes::Bytes::new());
    while held < u64::from(MESSAGES) {
        let got = delivery(&mut holder).await;
        held += got.deliver.iter().map(|range| range.last + 1 - range.first).sum::<u64>();
        handle = got.handle;
    }
    let every_other = |first: u64| {
        let offsets = (first..u64::from(MESSAGES)).step_by(2);
        let ranges: Vec<_> = offsets.map(|at| OffsetRange { first: at, last: at }).collect();
        ranges.chunks(RANGES).map(<[_]>::to_vec).collect::<Vec<_>>()
    };
    for ranges in every_other(0) {
        settle(&mut holder, Verb::Accept(Accept { ranges, handle: handle.clone() }))
            .await
            .expect("accepted");
    }
    let claims = |ranges: Vec<Vec<OffsetRange>>| -> Vec<Claim> {
        ranges.into_iter().map(|ranges| Claim { handle: handle.clone(), ranges }).collect()
    };
    let open = OpenConsume { claims: claims(every_other(1)), ..open("one", &shared) };
    let mut back = client.raw_consume().await.expect("begun");
    back.send(Frame::Open(open.clone())).await;
    let Some(Reply::Opened(opened)) = back.reply().await.expect("opened") else { panic!("opened") };
    let granted = opened.granted.iter().flat_map(|claim| &claim.ranges);
    let granted: u64 = granted.map(|range| range.last + 1 - range.first).sum();
    assert_eq!(granted, u64::from(MESSAGES) / 2);
    // Claims beyond the limit, which counts bytes, are refused with that limit.
    let long = Claim { handle: vec![0; 3 << 20].into(), ranges: Vec::new() };
    let status = client
        .open_consumer(OpenConsume { claims: vec![long], ..open })
        .await
        .map(drop)
        .expect_err("refused");
    assert_eq!(fact(&status, "claims_bytes_max"), (3 << 20).to_string());
    assert_eq!(refused::<()>(Err(status)), Reason::InvalidRequest);
}
