//! Key-shared subscriptions: order per key.

use std::collections::BTreeSet;

use geminga_proto::v1::{
    Delivery, HeldBy, PullRequest, Settle, SubscriptionType, consume_frame::Frame,
    consume_reply::Reply,
};

use super::{
    TOPIC, accept, consumer, delivery, explain, held, keyed, offsets, publish_batch, release,
    settings, settle, started,
};
use crate::harness::{SHORT_DEADLINE_MS, eventually};

#[tokio::test]
async fn key_shared_keeps_each_key_with_one_consumer_through_joins_and_releases() {
    let (_cluster, client) = started().await;
    let by_key = settings(SubscriptionType::KeyShared);
    let mut one = consumer(&client, "one", &by_key).await;
    let keys: Vec<u32> = (0..8).map(|n| n * 0x2000_0000 + 5).collect();
    publish_batch(&client, keyed(&keys)).await;
    let first = delivery(&mut one).await;
    assert_eq!(offsets(&first), (0..8).collect::<Vec<_>>(), "alone it has every key");
    let mut two = consumer(&client, "two", &by_key).await;
    let leased = async || held(&explain(&client).await, HeldBy::Lease);
    let held_by_two = async || {
        let consumers = explain(&client).await.consumers;
        consumers.iter().find(|consumer| consumer.name == "two").expect("attached").held_messages
    };
    // The key table is in force once the new consumer gets messages of other keys.
    for n in 1.. {
        let others: Vec<u32> = keys.iter().map(|key| key + n).collect();
        let end = publish_batch(&client, keyed(&others)).await + 8;
        eventually("all are delivered", async || leased().await == end).await;
        if held_by_two().await > 0 {
            break; // these messages are not checked: none has a key of `keys`
        }
    }
    two.deliveries(held_by_two().await as usize).await;
    let base = publish_batch(&client, keyed(&keys)).await;
    // The new consumer gets no message of a key while the former one holds an earlier one.
    eventually("those of the keys that moved wait", async || {
        leased().await == base + 4 && held(&explain(&client).await, HeldBy::Key) == 4
    })
    .await;
    two.round_trip().await;
    settle(&mut one, accept(&first)).await.expect("settled");
    let (mut of_one, mut of_two) = (BTreeSet::new(), BTreeSet::new());
    while of_one.len() + of_two.len() < 8 {
        tokio::select! {
            got = delivery(&mut one) => of_one.extend(offsets(&got)),
            got = delivery(&mut two) => of_two.extend(offsets(&got)),
        }
        of_one.retain(|offset| *offset >= base);
        of_two.retain(|offset| *offset >= base);
    }
    assert_eq!((of_one.len(), of_two.len()), (4, 4), "half of the hashes moved");
}

#[tokio::test]
async fn a_released_message_of_a_key_takes_the_later_ones_of_its_key_with_it() {
    let (_cluster, client) = started().await;
    let by_key = settings(SubscriptionType::KeyShared);
    let mut one = consumer(&client, "one", &by_key).await;
    publish_batch(&client, keyed(&[7, 8, 7, 8])).await;
    let first = delivery(&mut one).await;
    assert_eq!(offsets(&first), [0, 1, 2, 3]);
    let of_0 = Delivery { deliver: crate::types::one(0), ..first.clone() };
    one.send(Frame::Settle(Settle {
        token: 1,
        unawaited: false,
        verb: Some(release(&of_0, true, Some(SHORT_DEADLINE_MS))),
        txn: String::new(),
    }))
    .await;
    let (mut revoked, mut settled) = (Vec::new(), false);
    while revoked.is_empty() || !settled {
        match one.reply().await.expect("no refusal") {
            Some(Reply::Revoked(answered)) => revoked.extend(answered.ranges),
            Some(Reply::Settled(_)) => settled = true,
            other => panic!("neither: {other:?}"),
        }
    }
    assert_eq!(revoked, crate::types::one(2));
    let explained = explain(&client).await;
    assert_eq!(
        (held(&explained, HeldBy::Delay), held(&explained, HeldBy::Key)),
        (1, 1),
        "{explained:?}"
    );
    let again = delivery(&mut one).await;
    assert_eq!((offsets(&again), again.attempt), (vec![0], 2));
    let after = delivery(&mut one).await;
    assert_eq!((offsets(&after), after.attempt), (vec![2], 1));
}

/// A caller of `Pull` works on one message for a minute.
#[tokio::test]
async fn a_caller_holds_up_the_key_that_it_works_on_and_no_other() {
    let (_cluster, client) = started().await;
    let by_key = settings(SubscriptionType::KeyShared);
    drop(consumer(&client, "first", &by_key).await); // makes the subscription
    publish_batch(&client, keyed(&[7])).await;
    let pull = PullRequest {
        topic: TOPIC.into(),
        subscription: "s".into(),
        consumer_name: "worker".into(),
        wait_ms: 10_000,
        lease_ms: 60_000,
        ..PullRequest::default()
    };
    let pulled = client.subscriber().pull(pull).await.expect("pulled").into_inner();
    assert_eq!(offsets(&pulled.deliveries[0]), [0]);
    let mut idle = consumer(&client, "idle", &by_key).await;
    let keys: Vec<u32> = (0..64).map(|n| n * 0x0400_0000 + 7).collect();
    publish_batch(&client, keyed(&keys)).await;
    let mut got = idle.deliveries(63).await;
    got.sort_unstable();
    assert_eq!(got, (2..65).collect::<Vec<_>>(), "all but the one of key 7");
}
