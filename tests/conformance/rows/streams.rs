//! The ways in which streams end: by silence, by leaving for good, or by breaking.

use std::{sync::Arc, time::Duration};

use geminga_proto::v1::{OpenConsume, OpenPublish};
use tokio::time::{Instant, sleep};

use super::{offsets, shared, topic};
use crate::{
    client::{numbered, passing},
    consumer::{accept, open},
    producer,
    timing::{Missed, stretched},
    world::World,
};

/// The least interval, stretched only so far that a row still waits out the silence that ends a stream.
fn heartbeat_ms(stretch: u64) -> u32 {
    1_000 * stretch.min(4) as u32
}

/// A stream ended before the row meant it to, which it may only after three intervals without a sign of life.
fn fell_silent(last_sign: Instant, heartbeat_ms: u32) -> Missed {
    let silence = last_sign.elapsed();
    let allowed = 3 * Duration::from_millis(heartbeat_ms.into());
    assert!(silence >= allowed, "the stream ended {silence:?} after a sign of life");
    Missed(format!("no sign of life for {silence:?}"))
}

pub(crate) async fn frozen_clients_lose_their_streams(world: Arc<World>) {
    stretched(async |stretch| silence_ends_streams(&world, stretch).await).await;
}

async fn silence_ends_streams(world: &World, stretch: u64) -> Result<(), Missed> {
    let topic = topic(&format!("frozen-{stretch}"));
    let heartbeat_ms = heartbeat_ms(stretch);
    let client = world.client().await;
    client.topic(&topic, 1).await;
    client.subscription(&topic, "work", shared()).await;
    client.publish(&topic, 0, &numbered(3)).await;
    // The consumer promises heartbeats, then falls silent. One that promised none may be silent.
    let promising = |name: &str| OpenConsume { heartbeat_ms, ..open(&topic, "work", name) };
    let began = Instant::now();
    let mut frozen = client.consume(promising("frozen"), 100).await;
    for _ in 0..3 {
        frozen.next_or_end().await.ok_or_else(|| fell_silent(began, heartbeat_ms))?;
    }
    let mut silent = client.consume(open(&topic, "work", "silent"), 0).await;
    let end = frozen.end().await;
    let status = end.expect_err("not a clean end");
    assert!(passing(&status), "a client that thaws may come back: {status:?}");
    let mut next = client.consume(open(&topic, "work", "next"), 100).await;
    let mut again = next.take(3).await;
    again.sort_by_key(|got| got.offset);
    assert_eq!(offsets(&again), [0, 1, 2], "nothing is lost");
    assert!(again.iter().all(|got| got.attempt == 2), "they were with a lost consumer");
    for got in &again {
        next.accept(got).await;
    }
    silent.in_step().await;
    // The same holds for producers.
    let open = OpenPublish { heartbeat_ms, ..producer::open(&topic, "frozen") };
    let began = Instant::now();
    let mut frozen = client.produce(open).await;
    frozen.send(&numbered(1)).await;
    frozen.outcome().await.map_err(|_| fell_silent(began, heartbeat_ms))?.expect("a receipt");
    let status = frozen.outcome().await.expect_err("it ends");
    assert!(passing(&status), "{status:?}");
    Ok(())
}

pub(crate) async fn living_ones_keep_them(world: Arc<World>) {
    stretched(async |stretch| pings_keep_a_stream(&world, stretch).await).await;
}

async fn pings_keep_a_stream(world: &World, stretch: u64) -> Result<(), Missed> {
    let topic = topic(&format!("alive-{stretch}"));
    let heartbeat_ms = heartbeat_ms(stretch);
    let client = world.client().await;
    client.topic(&topic, 1).await;
    client.subscription(&topic, "work", shared()).await;
    let promising = OpenConsume { heartbeat_ms, ..open(&topic, "work", "a") };
    let mut last_sign = Instant::now();
    let mut a = client.consume(promising, 100).await;
    // The server sends heartbeats of its own, besides the answers to the client's.
    for _ in 0..7 {
        let heard = a.frames_heard;
        sleep(Duration::from_millis(heartbeat_ms.into()) * 7 / 10).await;
        let sign = Instant::now();
        if !a.in_step_or_end().await {
            return Err(fell_silent(last_sign, heartbeat_ms));
        }
        last_sign = sign;
        assert!(a.frames_heard > heard);
    }
    client.publish(&topic, 0, &numbered(1)).await;
    let got = a.next_or_end().await.ok_or_else(|| fell_silent(last_sign, heartbeat_ms))?;
    assert_eq!(got.attempt, 1);
    let token = a.ask(accept(&got)).await;
    match a.answer(token).await {
        Ok(_) => Ok(()),
        Err(None) => Err(fell_silent(last_sign, heartbeat_ms)),
        Err(Some(refused)) => panic!("{refused:?}"),
    }
}

pub(crate) async fn leaving_is_not_breaking(world: Arc<World>) {
    let topic = topic("leave-or-break");
    let client = world.client().await;
    client.topic(&topic, 1).await;
    client.subscription(&topic, "work", shared()).await;
    client.publish(&topic, 0, &numbered(4)).await;
    // A consumer leaves without closing its stream: its messages are free at once.
    let mut a = client.consume(open(&topic, "work", "a"), 100).await;
    a.take(4).await;
    a.say_leave().await;
    let mut b = client.consume(open(&topic, "work", "b"), 100).await;
    let again = b.take(4).await;
    assert!(again.iter().all(|got| got.attempt == 1), "nothing failed: {again:?}");
    // A consumer whose connection breaks may come back; if it does not, its attempts have failed.
    drop(b);
    let mut c = client.consume(open(&topic, "work", "c"), 100).await;
    let after = c.take(4).await;
    assert!(after.iter().all(|got| got.attempt == 2), "it may have been at work: {after:?}");
    for got in &after {
        c.accept(got).await;
    }
    assert_eq!(client.describe(&topic, "work").await.cursors[0].mark_delete_next, 4);
}
