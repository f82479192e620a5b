//! Subscriptions, readers and peeks on a segment with open and aborted transactions.

use geminga_proto::{
    admin::v1::{ListDelayedRequest, SearchMessagesRequest},
    v1::{
        Batch, HeldBy, OpenConsume, PeekRequest, PullRequest, ReadFrom, Reject, SeekRequest,
        SubscriptionStart, SubscriptionType, read_from::From as Place, settle::Verb,
    },
};

use crate::{
    console::console,
    harness::{Client, Consumer, eventually, open_consume},
    types::{
        TOPIC, accept, consumer, dead_letters, delivery, explain, held, keyed, offsets, open,
        publish_batch, reopened, settings, settle, started,
    },
};

/// Publishes one message for each id, in that transaction; for an empty id, in none.
async fn publish(client: &Client, txns: &[&str]) {
    let mut producer = client.producer(TOPIC).await;
    for txn in txns {
        producer.publish_in(txn, 1, "x").await;
    }
}

/// Accepts this many messages, and returns their offsets.
async fn take(consumer: &mut Consumer, messages: usize) -> Vec<u64> {
    let mut taken = Vec::new();
    while taken.len() < messages {
        let delivery = delivery(consumer).await;
        settle(consumer, accept(&delivery)).await.expect("accepted");
        taken.extend(offsets(&delivery));
    }
    taken
}

fn from(place: Place) -> Option<ReadFrom> {
    Some(ReadFrom { from: Some(place) })
}

fn latest() -> Option<ReadFrom> {
    from(Place::At(SubscriptionStart::Latest.into()))
}

async fn reader(client: &Client, start: Option<ReadFrom>, compacted: bool) -> Consumer {
    let open = OpenConsume { topic: TOPIC.into(), reader: start, compacted, ..Default::default() };
    let reader = client.open_consumer(open).await.expect("opened");
    reader.credit(100, 1 << 20).await;
    reader
}

/// Asks a reader for its position until that is `end`. Nothing may be delivered meanwhile.
async fn until_at(reader: &mut Consumer, end: u64) {
    for _ in 0..100_000 {
        let position = reader.position().await;
        assert!(position <= end);
        if position == end {
            return;
        }
    }
    panic!("the reader does not reach {end}");
}

#[tokio::test]
async fn an_ordered_subscription_waits_for_an_open_transaction_and_explain_names_it() {
    use SubscriptionType::{Exclusive, Failover, KeyShared};
    for kind in [Exclusive, Failover, KeyShared] {
        let (_cluster, client) = started().await;
        let (first, second) = (client.begin().await, client.begin().await);
        let mut consumer = consumer(&client, "one", &settings(kind)).await;
        publish(&client, &["", &first, "", &second, "", &second]).await;
        assert_eq!(take(&mut consumer, 1).await, [0]);
        let explained = explain(&client).await;
        let [class] = &explained.held[..] else { panic!("{explained:?}") };
        assert_eq!((class.by(), class.messages, &class.txn), (HeldBy::OpenTransaction, 5, &first));
        assert!(!class.principal.is_empty(), "{class:?}");
        assert!(explained.summary.contains(&format!("geminga txn abort {first}")), "{explained:?}");
        assert_eq!((explained.stable_offset, explained.next_offset), (Some(1), 6));

        client.commit(&first).await;
        assert_eq!(take(&mut consumer, 2).await, [1, 2]);
        client.abort(&second).await;
        assert_eq!(take(&mut consumer, 1).await, [4]);
        let is_settled = async || explain(&client).await.mark_delete_next == 6;
        eventually("the aborted tail is settled", is_settled).await;
    }
}

#[tokio::test]
async fn a_shared_subscription_passes_open_transactions_also_at_the_next_owner() {
    let (mut cluster, client) = started().await;
    let (first, second) = (client.begin().await, client.begin().await);
    let shared = settings(SubscriptionType::Shared);
    let mut before = consumer(&client, "one", &shared).await;
    publish(&client, &[&first, "", &second, "", &first]).await;
    assert_eq!(take(&mut before, 2).await, [1, 3]);
    let explained = explain(&client).await;
    assert_eq!((held(&explained, HeldBy::OpenTransaction), &explained.held[0].txn), (3, &first));

    cluster.kill().await;
    cluster.start_broker(|_| {}).await;
    let client = cluster.client().await;
    let mut after = reopened(&client, open("one", &shared)).await;
    publish(&client, &[""]).await;
    assert_eq!(take(&mut after, 1).await, [5]);
    client.commit(&second).await;
    assert_eq!(take(&mut after, 1).await, [2]);
    client.abort(&first).await;
    eventually("all is settled", async || explain(&client).await.mark_delete_next == 6).await;
    publish(&client, &[""]).await;
    assert_eq!(take(&mut after, 1).await, [6], "no aborted message comes before it");
}

#[tokio::test]
async fn a_message_behind_an_open_transaction_can_be_delayed_and_dead_lettered() {
    let (_cluster, client) = started().await;
    let (txn, shared) = (client.begin().await, settings(SubscriptionType::Shared));
    let mut consumer = client.open_consumer(open("one", &shared)).await.expect("opened");
    for txn in [txn.clone(), String::new()] {
        let mut batch = Batch { txn, ..keyed(&[1]) };
        let now = std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_millis() as u64;
        batch.index.as_mut().expect("set").deliver_at_ms = vec![now + 3_600_000];
        publish_batch(&client, batch).await;
    }
    let delayed = async || {
        let (topic, subscription) = (TOPIC.into(), "s".into());
        let list = ListDelayedRequest { topic, subscription, ..Default::default() };
        let page = client.admin().list_delayed(list).await.expect("listed").into_inner();
        page.messages.iter().map(|message| message.offset).collect::<Vec<u64>>()
    };
    assert_eq!(delayed().await, [1]);

    publish(&client, &[""]).await;
    consumer.credit(100, 1 << 20).await;
    let given = delivery(&mut consumer).await;
    let reject = Reject { ranges: given.deliver, handle: given.handle, reason: "no".into() };
    settle(&mut consumer, Verb::Reject(reject)).await.expect("rejected");
    assert_eq!(dead_letters(&client, 1).await[0].value.as_deref(), Some(&b"x"[..]));
    client.commit(&txn).await;
    eventually("both wait for their time", async || delayed().await.len() == 2).await;
}

#[tokio::test]
async fn a_waiting_pull_gets_a_message_at_its_commit() {
    for kind in [SubscriptionType::Shared, SubscriptionType::Failover] {
        let (_cluster, client) = started().await;
        // With two segments a pull waits on both, and is woken.
        let topic = "public/default/two";
        client.topic(topic, 2).await;
        let creating = OpenConsume { topic: topic.into(), ..open("one", &settings(kind)) };
        drop(client.open_consumer(creating).await.expect("opened"));
        let (aborted, committed) = (client.begin().await, client.begin().await);
        let mut producer = client.producer(topic).await;
        producer.publish_in(&aborted, 500, "x").await;
        producer.publish_in(&committed, 1, "x").await;
        let pull = async |wait_ms| {
            let request = PullRequest {
                topic: topic.into(),
                subscription: "s".into(),
                consumer_name: "one".into(),
                messages_max: 1,
                wait_ms,
                ..Default::default()
            };
            let pulled = client.subscriber().pull(request).await.expect("pulled").into_inner();
            pulled.deliveries.iter().flat_map(offsets).collect::<Vec<u64>>()
        };
        assert!(pull(0).await.is_empty());
        let end = async {
            client.abort(&aborted).await;
            client.commit(&committed).await;
        };
        assert_eq!(tokio::join!(pull(20_000), end).0, [500], "{kind:?}");
    }
}

#[tokio::test]
async fn a_reader_stops_at_an_open_transaction_and_passes_an_aborted_tail() {
    for compacted in [false, true] {
        let (_cluster, client) = started().await;
        let (first, second) = (client.begin().await, client.begin().await);
        publish(&client, &["", &first, "", &second, &second]).await;
        let mut reader = reader(&client, from(Place::Offset(0)), compacted).await;
        assert_eq!(reader.deliveries(1).await, [0]);
        until_at(&mut reader, 1).await;
        client.commit(&first).await;
        assert_eq!(reader.deliveries(2).await, [1, 2]);
        client.abort(&second).await;
        until_at(&mut reader, 5).await;
    }
}

#[tokio::test]
async fn latest_is_before_the_messages_that_are_committed_later() {
    let (_cluster, client) = started().await;
    let txn = client.begin().await;
    publish(&client, &["", &txn, ""]).await;
    let mut reader = reader(&client, latest(), false).await;
    let create_at = Some(SubscriptionStart::Latest.into());
    let new = OpenConsume { create_at, ..open_consume(TOPIC, "s") };
    let mut consumer = client.open_consumer(new).await.expect("opened");
    assert_eq!(explain(&client).await.mark_delete_next, 1);
    for to in [latest(), from(Place::TimeMs(1 << 42))] {
        let (topic, subscription) = (TOPIC.into(), "s".into());
        let seek = SeekRequest { topic, subscription, to, segment: None };
        client.subscriber().seek(seek).await.expect("moved");
        assert_eq!(explain(&client).await.mark_delete_next, 1);
    }
    consumer.credit(100, 1 << 20).await;
    client.commit(&txn).await;
    assert_eq!(reader.deliveries(2).await, [1, 2]);
    assert_eq!(take(&mut consumer, 2).await, [1, 2]);
}

#[tokio::test]
async fn peeks_and_searches_skip_aborted_messages_and_end_at_an_open_transaction() {
    let (_cluster, client) = started().await;
    let (aborted, open) = (client.begin().await, client.begin().await);
    publish(&client, &[&aborted, &aborted, "", &aborted, &open, ""]).await;
    client.abort(&aborted).await;
    assert_eq!(client.until_stable(TOPIC, 0, 4).await, [2]);
    for (start, found, resume) in [(0, &[2][..], 3), (3, &[], 4), (5, &[], 5)] {
        let from = from(Place::Offset(start));
        let peek = PeekRequest {
            topic: TOPIC.into(),
            segment: 0,
            from,
            messages_max: 1,
            ..PeekRequest::default()
        };
        let peeked = client.subscriber().peek(peek).await.expect("peeked").into_inner();
        assert_eq!(peeked.deliveries.iter().flat_map(offsets).collect::<Vec<_>>(), found);
        let ends = (peeked.resume_offset, peeked.stable_offset, peeked.next_offset);
        assert_eq!(ends, (Some(resume), Some(4), 6));
    }
    let from = from(Place::Offset(0));
    let search = SearchMessagesRequest { topic: TOPIC.into(), from, ..Default::default() };
    let found = console(&client).search_messages(search).await.expect("searched").into_inner();
    assert_eq!((found.messages.len(), found.go_on_offset, found.next_offset), (1, 4, 4));
}
