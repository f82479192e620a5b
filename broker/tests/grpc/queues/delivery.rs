//! Deliveries to consumers and readers, and refusals to producers.

use geminga_proto::{
    admin::v1::PurgeSubscriptionRequest,
    dead_letter,
    reason::Reason,
    v1::{
        ExpiredAction, OpenConsume, QueueSettings, ReadFrom, Stop, consume_frame::Frame,
        consume_reply::Reply, publish_reply, read_from::From as Place,
    },
};

use super::{backlog, consumer, filtered, next, numbered, refusing, send, started_with, update};
use crate::{
    harness::{eventually, fact, reason},
    types::{TOPIC, accept, dead_letters, delivery, explain, offsets, settle, started},
};

#[tokio::test]
async fn a_filter_settles_the_rest_without_a_consumer_and_a_change_applies_to_the_backlog() {
    let (cluster, client) = started_with(filtered("n IN ('2', '5', '7')")).await;
    send(&client, numbered(0..10)).await.expect("sent");
    eventually("the backlog counts matches", async || backlog(&cluster).await == 3).await;
    assert_eq!(explain(&client).await.filtered, 7);
    update(&client, filtered("n > 4")).await.expect("updated");
    eventually("the new filter applies", async || backlog(&cluster).await == 2).await;
    send(&client, numbered(10..11)).await.expect("sent");
    assert_eq!(next(&mut consumer(&client, 100).await, 3).await, [5, 7, 10]);
}

#[tokio::test]
async fn a_reader_gets_only_matches_and_spends_no_credit_on_the_rest() {
    let (_cluster, client) = started().await;
    for first in [0, 10, 20] {
        send(&client, numbered(first..first + 10)).await.expect("sent");
    }
    let mut reader = client.raw_consume().await.expect("begun");
    let filter = "n = 3 OR n BETWEEN 24 AND 26".to_owned();
    let (topic, from) = (TOPIC.to_owned(), Some(ReadFrom { from: Some(Place::Offset(0)) }));
    let open = OpenConsume { topic, reader: from, filter: filter.clone(), ..Default::default() };
    reader.send(Frame::Open(open)).await;
    let Ok(Some(Reply::Opened(opened))) = reader.reply().await else { panic!("not opened") };
    assert_eq!(opened.queue.map(|queue| queue.filter), Some(filter));
    for (credit, expected) in [(1, vec![3]), (2, vec![24]), (9, vec![25, 26])] {
        reader.credit(credit, 1 << 40).await;
        assert_eq!(reader.delivery().await, expected);
    }
}

#[tokio::test]
async fn higher_priorities_come_first_also_after_a_restart() {
    let queue = QueueSettings { priority_max: 5, ..QueueSettings::default() };
    let (mut cluster, client) = started_with(queue).await;
    let mut messages = numbered(0..5);
    for (message, priority) in messages.iter_mut().zip([0, 5, 1, 31, 0]) {
        message.priority = Some(priority);
    }
    send(&client, messages).await.expect("sent");
    cluster.broker.take().expect("it runs").shutdown(crate::harness::TIMEOUT).await;
    cluster.start_broker(|_| {}).await;
    let mut consumer = consumer(&cluster.client().await, 0).await;
    for (credit, expected) in (1..).zip([1, 3, 2, 0, 4]) {
        consumer.credit(credit, 1 << 40).await;
        assert_eq!(next(&mut consumer, 1).await, [expected], "31 counts as 5");
    }
}

#[tokio::test]
async fn a_length_limit_and_a_ttl_dead_letter_the_oldest_with_their_reasons() {
    let (backlog_max_messages, expired) = (Some(3), ExpiredAction::DeadLetter.into());
    let limited = QueueSettings { backlog_max_messages, expired, ..QueueSettings::default() };
    let (cluster, client) = started_with(limited).await;
    let mut messages = numbered(0..5);
    messages[2].ttl_ms = Some(500);
    send(&client, messages).await.expect("sent");
    eventually("two are left", async || backlog(&cluster).await == 2).await;
    let letters = dead_letters(&client, 3).await;
    let reason_of = |n: &str| {
        let letter = letters.iter().find(|letter| letter.headers["n"] == n).expect("it is dead");
        letter.headers[dead_letter::REASON].clone()
    };
    assert_eq!([reason_of("0"), reason_of("2")], [dead_letter::OVERFLOWED, dead_letter::EXPIRED]);
    assert_eq!(next(&mut consumer(&client, 100).await, 2).await, [3, 4]);
}

#[tokio::test]
async fn a_full_subscription_names_its_capacity_and_held_messages_do_not_count() {
    let (_cluster, client) = started_with(refusing(3)).await;
    send(&client, numbered(0..2)).await.expect("they fit");
    let full = send(&client, numbered(2..4)).await.expect_err("one too many");
    assert_eq!(reason(&full), Reason::SubscriptionFull);
    assert_eq!([fact(&full, "subscription"), fact(&full, "free_messages")], ["s", "1"]);

    let mut consumer = consumer(&client, 2).await;
    assert_eq!(next(&mut consumer, 2).await, [0, 1]);
    explain(&client).await; // the dispatcher has finished the turn that delivered them
    send(&client, numbered(2..4)).await.expect("the held ones left space");

    // A stream cannot divide its batch, so one that is longer than the limit passes once.
    let mut producer = client.producer(TOPIC).await;
    assert_eq!(producer.publish(10, "x").await.base_offset, 4);
    producer.send(1, "x").await;
    loop {
        match producer.raw.reply().await.expect("the stream stays") {
            Some(publish_reply::Reply::Credit(_)) => {}
            Some(publish_reply::Reply::Refused(refused)) => {
                assert_eq!(refused.reason, "SUBSCRIPTION_FULL");
                break;
            }
            other => panic!("not refused: {other:?}"),
        }
    }
    update(&client, QueueSettings::default()).await.expect("updated");
    send(&client, numbered(0..50)).await.expect("the limit is gone at once");
}

#[tokio::test]
async fn a_stopped_consumer_keeps_its_messages_and_a_purge_settles_only_the_others() {
    let (cluster, client) = started_with(QueueSettings::default()).await;
    send(&client, numbered(0..2)).await.expect("sent");
    let mut consumer = consumer(&client, 100).await;
    let mut held = vec![delivery(&mut consumer).await];
    if offsets(&held[0]).len() < 2 {
        held.push(delivery(&mut consumer).await);
    }
    consumer.send(Frame::Stop(Stop {})).await;
    assert!(matches!(consumer.reply().await, Ok(Some(Reply::Stopped(_)))));
    send(&client, numbered(2..7)).await.expect("sent");
    let purge = PurgeSubscriptionRequest { topic: TOPIC.into(), name: "s".into() };
    let purged = client.admin().purge_subscription(purge).await.expect("purged").into_inner();
    assert_eq!((purged.purged, backlog(&cluster).await), (5, 2));
    for one in &held {
        settle(&mut consumer, accept(one)).await.expect("nothing was revoked");
    }
    assert_eq!((backlog(&cluster).await, consumer.later.len()), (0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_is_sent_after_an_update_is_never_tested_against_the_old_filter() {
    let (_cluster, client) = started_with(filtered("n < 0")).await;
    for n in 0..20 {
        update(&client, filtered(&format!("n <= {n}"))).await.expect("updated");
        send(&client, numbered(n..n + 1)).await.expect("sent");
    }
    assert!(next(&mut consumer(&client, 100).await, 20).await.into_iter().eq(0..20));
}
