//! Unusual dead letters: the largest possible, unusable topics, undecodable messages, topics without permission.

use std::time::Duration;

use bytes::Bytes;
use geminga_metadata::{MetadataStore, keys};
use geminga_proto::{
    admin::v1::{CreateSubscriptionRequest, UpdateSubscriptionRequest},
    ids::{EntryId, LedgerId, SegmentId},
    reason::Reason,
    storage::v1::ListValue,
    v1::{
        Codec, Delivery, HeldBy, OpenConsume, PublishRequest, Record, RecordBatch, Reject,
        RetryPolicy, SubscriptionSettings, SubscriptionType, settle::Verb,
    },
};
use prost::Message;

use crate::{
    harness::{Client, Cluster, Consumer, batch, eventually, refused},
    types::{
        TOPIC, consumer, dead_letters, delivery, explain, held, open, publish_batch, settings,
        settle, started,
    },
};

/// Rejects so many messages.
async fn reject(consumer: &mut Consumer, messages: u64) {
    let mut rejected = 0;
    while rejected < messages {
        let got = delivery(consumer).await;
        rejected += got.deliver.iter().map(|range| range.last + 1 - range.first).sum::<u64>();
        reject_one(consumer, got).await;
    }
}

async fn reject_one(consumer: &mut Consumer, got: Delivery) {
    let (ranges, handle) = (got.deliver, got.handle);
    let verb = Verb::Reject(Reject { ranges, handle, reason: "r".repeat(256) });
    settle(consumer, verb).await.expect("rejected");
}

fn header<'a>(record: &'a Record, name: &str) -> Option<&'a str> {
    record.headers.get(name).map(String::as_str)
}

#[tokio::test]
async fn a_message_of_exactly_the_limit_is_copied_whole_and_so_are_those_behind_it() {
    let cluster = Cluster::start_with(|config| {
        config.limits.message_bytes_max = 1_000;
        config.limits.batch_bytes_max = 1_000;
    })
    .await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let record = |bytes: usize| Record { value: Some(vec![7; bytes].into()), ..Record::default() };
    let framing = RecordBatch { records: vec![record(900)] }.encoded_len() - 900;
    let largest = RecordBatch { records: vec![record(1_000 - framing)] }.encode_to_vec();
    assert_eq!(largest.len(), 1_000);
    publish_batch(&client, batch(0, 1, largest)).await;
    publish_batch(&client, batch(0, 1, "behind it")).await;
    let mut consumer = consumer(&client, "one", &settings(SubscriptionType::Shared)).await;
    reject(&mut consumer, 2).await;
    let letters = dead_letters(&client, 2).await;
    assert_eq!(letters[0].value.as_ref().map(Bytes::len), Some(1_000 - framing));
    assert_eq!(letters[1].value.as_deref(), Some(&b"behind it"[..]));
    for (letter, offset) in letters.iter().zip(["0", "1"]) {
        assert_eq!(header(letter, "geminga-origin-offset"), Some(offset));
        assert_eq!(header(letter, "geminga-origin-topic"), Some(TOPIC));
    }
}

#[tokio::test]
async fn the_largest_entry_that_storage_takes_is_copied_with_fewer_headers() {
    const CAPACITY: usize = geminga_proto::records::BATCH_BYTES_MAX - 200;
    let cluster = Cluster::start_with(|config| config.limits.batch_bytes_max = 11 << 20).await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let large = Record { value: Some(vec![7; CAPACITY].into()), ..Record::default() };
    let payload = RecordBatch { records: vec![large, Record::default()] }.encode_to_vec();
    publish_batch(&client, batch(0, 2, payload)).await;
    let mut consumer = consumer(&client, "one", &settings(SubscriptionType::Shared)).await;
    reject(&mut consumer, 2).await;
    eventually("both are settled", async || {
        cluster.subscription(TOPIC, "s").await.cursors[0].mark_delete_next == 2
    })
    .await;
}

/// An earlier owner stored the first three copies, and died before it settled their messages.
#[tokio::test]
async fn copies_go_in_batches_and_those_that_were_stored_before_are_not_stored_again() {
    let (cluster, client) = started().await;
    let mut consumer = consumer(&client, "one", &settings(SubscriptionType::Shared)).await;
    let (topic, id) = (format!("{TOPIC}~s~dlq"), cluster.subscription(TOPIC, "s").await.id);
    client.topic(&topic, 1).await;
    let earlier = PublishRequest {
        topic: topic.clone(),
        producer_name: format!("s~{id}~0~dlq"),
        batch: Some(batch(0, 3, "earlier")),
        ..PublishRequest::default()
    };
    client.publisher().publish(earlier).await.expect("stored");
    publish_batch(&client, batch(0, 12, "x")).await;
    reject(&mut consumer, 12).await;
    let letters = dead_letters(&client, 12).await;
    let origins: Vec<u64> = (letters.iter())
        .filter_map(|letter| header(letter, "geminga-origin-offset")?.parse().ok())
        .collect();
    assert_eq!(origins, (3..12).collect::<Vec<_>>());
    let mut reader = client.consumer(&topic, "look").await;
    assert_eq!((reader.delivery().await.len(), reader.delivery().await.len()), (3, 9));
}

#[tokio::test]
async fn a_batch_that_nobody_can_read_becomes_dead_letters_that_keep_its_bytes_once() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    // A valid zstd frame of one raw block, which holds no batch.
    let junk = b"no record batch";
    let block = (junk.len() as u32) << 3 | 1;
    let frame = [
        &[0x28, 0xb5, 0x2f, 0xfd, 0x20, junk.len() as u8][..],
        &block.to_le_bytes()[..3],
        &junk[..],
    ]
    .concat();
    let mut unreadable = batch(0, 3, "");
    unreadable.codec = Codec::Zstd.into();
    (unreadable.uncompressed_size, unreadable.payload) = (junk.len() as u32, frame.clone().into());
    publish_batch(&client, unreadable).await;
    publish_batch(&client, batch(0, 1, "good")).await;
    let mut consumer = consumer(&client, "one", &settings(SubscriptionType::Shared)).await;
    reject(&mut consumer, 4).await;
    let letters = dead_letters(&client, 4).await;
    assert_eq!(letters[0].value.as_deref(), Some(&frame[..]));
    for letter in &letters[..3] {
        assert_eq!(header(letter, "geminga-undecodable"), Some("true"));
    }
    for letter in &letters[1..3] {
        assert_eq!(letter.value, None);
        assert_eq!(header(letter, "geminga-batch-offset"), Some("0"));
    }
    assert_eq!(letters[3].value.as_deref(), Some(&b"good"[..]));
}

#[tokio::test]
async fn a_message_of_which_no_copy_is_left_does_not_hold_the_others_up_for_ever() {
    let cluster = Cluster::start_as(|settings| {
        settings.broker.limits.letter_timeout = Duration::from_millis(300);
        let managed = &mut settings.managed;
        (managed.cache_bytes, managed.segment_cache_bytes) = (0, 0);
        managed.catch_up_cache_bytes = 0;
    })
    .await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    publish_batch(&client, batch(0, 1, "next")).await;
    publish_batch(&client, batch(0, 1, "lost")).await;
    let mut consumer = consumer(&client, "one", &settings(SubscriptionType::Shared)).await;
    let (next, lost) = (delivery(&mut consumer).await, delivery(&mut consumer).await);
    damage_second_message(&cluster).await;
    for got in [lost, next] {
        reject_one(&mut consumer, got).await;
    }
    let [lost, next] = &dead_letters(&client, 2).await[..] else { panic!("two letters") };
    assert_eq!(lost.value, None);
    assert!(header(lost, "geminga-not-copied").is_some_and(|why| why.contains("READ_DAMAGED")));
    assert_eq!(header(lost, "geminga-origin-offset"), Some("1"));
    assert_eq!(next.value.as_deref(), Some(&b"next"[..]));

    let request = geminga_proto::admin::v1::ReplayDeadLettersRequest {
        topic: TOPIC.into(),
        subscription: "s".into(),
        ..Default::default()
    };
    let mut console = geminga_proto::admin::v1::console_client::ConsoleClient::new(client.channel);
    let done = console.replay_dead_letters(request).await.expect("replayed").into_inner();
    assert_eq!(done.replayed, 1, "no empty message takes the place of the lost one");
}

/// From here on every copy of the second message of the topic's data ledger fails its check.
async fn damage_second_message(cluster: &Cluster) {
    let id = SegmentId { topic: cluster.topic_id(TOPIC).await, segment: 0 };
    let (_, list) = cluster.store.get(&keys::segment_list(id)).await.expect("read");
    let list = ListValue::decode(list.expect("there").value).expect("sound");
    let ledger = LedgerId(list.data.last().expect("one").ledger);
    cluster.bookies.iter().for_each(|bookie| bookie.damage(ledger, EntryId(2)));
}

async fn create(client: &Client, name: &str, to: &str) -> Result<(), tonic::Status> {
    let request = CreateSubscriptionRequest {
        topic: TOPIC.into(),
        name: name.into(),
        settings: Some(buried(to)),
        ..CreateSubscriptionRequest::default()
    };
    client.admin().create_subscription(request).await.map(drop)
}

fn buried(to: &str) -> SubscriptionSettings {
    let retry = Some(RetryPolicy { dead_letter_topic: to.into(), ..RetryPolicy::default() });
    SubscriptionSettings { retry, ..settings(SubscriptionType::Shared) }
}

/// The broker publishes dead letters on behalf of the caller that named their topic, with the caller's permissions (S1).
#[tokio::test]
async fn a_caller_cannot_send_dead_letters_to_a_topic_that_it_may_not_publish_to() {
    let cluster = Cluster::start_with(crate::access::on).await;
    let client = cluster.showing(&cluster.user("a", &["manage public"]).await).await;
    client.topic(TOPIC, 1).await;
    assert_eq!(refused(create(&client, "s", "foreign/a/t").await), Reason::PermissionDenied);
    let open = OpenConsume { settings: Some(buried("foreign/a/t")), ..open("one", &buried("")) };
    assert_eq!(refused(client.open_consumer(open).await), Reason::PermissionDenied);
    create(&client, "s", "public/default/buried").await.expect("at home");
    let update = |to: &str| UpdateSubscriptionRequest {
        topic: TOPIC.into(),
        name: "s".into(),
        settings: Some(buried(to)),
        queue: None,
        fields: Vec::new(),
    };
    let moved = client.admin().update_subscription(update("foreign/a/t")).await;
    assert_eq!(refused(moved), Reason::PermissionDenied);
    client.admin().update_subscription(update("public/default/other")).await.expect("at home");
}

#[tokio::test]
async fn dead_letters_wait_while_who_named_their_topic_may_not_publish_there() {
    const TO: &str = "public/default/buried";
    let cluster = Cluster::start_with(crate::access::on).await;
    let (admin, right) = (cluster.client().await, format!("user:a publish {TO}"));
    admin.topic(TOPIC, 1).await;
    admin.topic(TO, 1).await;
    let client = cluster.showing(&cluster.user("a", &["consume public"]).await).await;
    cluster.grant(&right).await;
    let (mut rejecting, mut buried) =
        (consumer(&client, "one", &buried(TO)).await, admin.consumer(TO, "s").await);
    cluster.revoke(&right).await;
    publish_batch(&admin, batch(0, 1, "x")).await;
    reject(&mut rejecting, 1).await;
    eventually("the copy is refused", async || {
        cluster.registry.encode().contains(r#"principal="user:a",action="publish""#)
    })
    .await;
    let marker = admin.producer(TO).await.publish(1, "marker").await;
    assert_eq!(marker.base_offset, 0, "no dead letter is before it");
    assert_eq!(held(&explain(&admin).await, HeldBy::DeadLetter), 1);
    cluster.grant(&right).await;
    assert_eq!(buried.deliveries(2).await, [0, 1]);
}
