//! Every reason that blocks messages is reported by name.

use std::sync::Arc;

use geminga_proto::v1::{HeldBy, SegmentExplained};
use geminga_runtime::clock::{Clock, SystemClock};

use super::{key_shared, lease, shared, topic};
use crate::{
    client::{Client, Mortal, Outgoing, numbered},
    consumer::open,
    harness::{eventually, eventually_ok},
    timing::{Missed, stretched},
    world::World,
};

/// Waits until `Explain` shows these causes, each with this number of messages. The counts must always add up to the backlog.
async fn shows(client: &Client, topic: &str, wanted: &[(HeldBy, u64)]) -> SegmentExplained {
    let found = eventually_ok(async || {
        let explained = client.explain(topic, "work").await;
        let mut held: Vec<(HeldBy, u64)> =
            explained.held.iter().map(|held| (held.by(), held.messages)).collect();
        held.sort_unstable();
        if held == wanted { Ok(explained) } else { Err(format!("{wanted:?} in {explained:?}")) }
    })
    .await;
    let backlog = client.describe(topic, "work").await.cursors[0].backlog_messages;
    let sum: u64 = found.held.iter().map(|held| held.messages).sum();
    assert_eq!(sum, backlog, "the counts add up: {found:?}");
    if sum > 0 && wanted.iter().all(|(by, _)| *by != HeldBy::Nothing) {
        assert!(!found.summary.is_empty(), "it says in a sentence what to do: {found:?}");
    }
    found
}

pub(crate) async fn names_causes(world: Arc<World>) {
    stretched(async |stretch| causes_are_named(&world, stretch).await).await;
}

async fn causes_are_named(world: &Arc<World>, stretch: u64) -> Result<(), Missed> {
    let topic = topic(&format!("explain-{stretch}"));
    let client = world.client().await;
    client.topic(&topic, 1).await;
    client.subscription(&topic, "work", lease(shared(), 60_000)).await;
    let now = SystemClock.now().0;
    let due = now + 3_600_000;
    let mut messages = numbered(10);
    for message in &mut messages[8..] {
        message.deliver_at_ms = due;
    }
    client.publish(&topic, 0, &messages).await;
    // Messages that the dispatcher has not reached are not read, so all of them count under one cause.
    let nobody = shows(&client, &topic, &[(HeldBy::NoConsumer, 10)]).await;
    assert_eq!((nobody.mark_delete_next, nobody.next_offset), (0, 10));

    let process = Mortal::start(world).await;
    let mut a = process.client.consume(open(&topic, "work", "a"), 0).await;
    let starved = shows(&client, &topic, &[(HeldBy::NoCredit, 10)]).await;
    assert_eq!(starved.consumers.len(), 1);
    assert_eq!((starved.consumers[0].name.as_str(), starved.consumers[0].connected), ("a", true));

    a.grant(3).await;
    let mut got = a.take(3).await;
    // The last two messages were read with the first ones, so their deliver-at is known.
    let leased = [(HeldBy::NoCredit, 5), (HeldBy::Lease, 3), (HeldBy::Delay, 2)];
    let picture = shows(&client, &topic, &leased).await;
    let held = picture.held.iter().find(|held| held.by() == HeldBy::Lease).expect("there");
    assert_eq!((held.consumer.as_str(), held.first_offset), ("a", 0));
    assert!(held.until_ms > now && held.until_ms < now + 120_000, "leased until when: {held:?}");
    assert_eq!(picture.consumers[0].held_messages, 3);

    a.grant(100).await;
    got.extend(a.take(5).await);
    let all = [(HeldBy::Lease, 8), (HeldBy::Delay, 2)];
    let picture = shows(&client, &topic, &all).await;
    let delayed = picture.held.iter().find(|held| held.by() == HeldBy::Delay).expect("there");
    assert_eq!((delayed.first_offset, delayed.until_ms), (8, due));

    a.release(&got[0], Some(3_600_000), true).await;
    a.accept(&got[1]).await;
    let mixed = [(HeldBy::Lease, 6), (HeldBy::Delay, 3)];
    shows(&client, &topic, &mixed).await;
    // The consumer's connection broke, and its messages wait for it for a while.
    drop(process);
    let lost = eventually("its loss is noticed", async || {
        let explained = client.explain(&topic, "work").await;
        explained.consumers.iter().all(|consumer| !consumer.connected).then_some(explained)
    })
    .await;
    assert_eq!(lost.held.iter().map(|held| held.messages).sum::<u64>(), 9, "{lost:?}");
    if lost.consumers.is_empty() {
        return Err(Missed("the grace was over before it was explained".into()));
    }
    let grace = lost.held.iter().find(|held| held.by() == HeldBy::Grace);
    assert_eq!(grace.map(|held| (held.messages, held.first_offset)), Some((6, 2)), "{lost:?}");
    Ok(())
}

pub(crate) async fn names_the_holder_of_a_key(world: Arc<World>) {
    let topic = topic("explain-key");
    let client = world.client().await;
    client.topic(&topic, 1).await;
    client.subscription(&topic, "work", lease(key_shared(), 60_000)).await;
    let mut a = client.consume(open(&topic, "work", "a"), 1).await;
    let same = |number| Outgoing::new(format!("{number}")).key("k");
    client.publish(&topic, 0, &[same(1)]).await;
    let held = a.next().await;
    client.publish(&topic, 0, &[same(2), same(3)]).await;
    // Consumer a has the key but no credit; b has credit, but must not get the key's messages.
    let mut b = client.consume(open(&topic, "work", "b"), 100).await;
    b.gets_nothing("its key is with a").await;
    let explained = eventually("the cause is named", async || {
        let explained = client.explain(&topic, "work").await;
        let by = |held: &geminga_proto::v1::Held| {
            matches!(held.by(), HeldBy::Key | HeldBy::NoCredit) && held.messages == 2
        };
        explained.held.iter().any(by).then_some(explained)
    })
    .await;
    let waiting = explained.held.iter().find(|held| held.messages == 2).expect("there");
    assert_eq!((waiting.first_offset, waiting.consumer.as_str()), (1, "a"), "{explained:?}");
    a.accept(&held).await;
}
