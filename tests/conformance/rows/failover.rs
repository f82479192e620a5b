//! Failover subscriptions: one active consumer for each segment; the consumers share the segments.

use std::{sync::Arc, time::Duration};

use geminga_proto::v1::SubscriptionType;

use super::{offsets, topic};
use crate::{
    client::{Client, numbered, settings},
    consumer::{Consumer, Got, accept, open},
    timing::{Missed, stretched},
    world::World,
};

/// The time for which a formerly active consumer keeps its messages, less the rounding of the server's clock.
const GRACE: Duration = Duration::from_millis(4_999);

fn failover() -> geminga_proto::v1::SubscriptionSettings {
    settings(SubscriptionType::Failover)
}

fn is_active(consumer: &Consumer) -> bool {
    consumer.assigned.is_some_and(|assigned| assigned.active)
}

pub(crate) async fn takes_over(world: Arc<World>) {
    let topic = topic("failover-takes-over");
    let client = world.client().await;
    client.topic(&topic, 1).await;
    client.subscription(&topic, "group", failover()).await;
    let mut a = client.consume(open(&topic, "group", "a"), 100).await;
    a.until("the only one is active", is_active).await;
    let mut b = client.consume(open(&topic, "group", "b"), 100).await;
    // The server chooses the active consumer by the names, so the test finds out which one it is.
    for consumer in [&mut a, &mut b] {
        consumer.in_step().await;
    }
    let a_leads = is_active(&a);
    assert_ne!(a_leads, is_active(&b), "exactly one is active");
    let (mut active, mut standby) = if a_leads { (a, b) } else { (b, a) };
    client.publish(&topic, 0, &numbered(6)).await;
    let got = active.take(6).await;
    standby.gets_nothing("it stands by").await;
    for got in &got[..3] {
        active.accept(got).await;
    }
    let before = standby.assigned.map_or(0, |assigned| assigned.epoch);
    active.leave().await;
    standby.until("it takes over", is_active).await;
    assert!(standby.assigned.expect("reported").epoch > before, "each change has a new epoch");
    assert_eq!(offsets(&standby.take(3).await), [3, 4, 5], "what was not settled, in order");
}

/// A consumer with a stream on each segment.
struct Member {
    streams: Vec<Consumer>,
}

impl Member {
    async fn join(client: &Client, topic: &str, name: &str, segments: u32) -> Self {
        let mut streams = Vec::new();
        for segment in 0..segments {
            let open = geminga_proto::v1::OpenConsume { segment, ..open(topic, "group", name) };
            streams.push(client.consume(open, 100).await);
        }
        Self { streams }
    }

    /// The segments on which the consumer was notified that it is active.
    async fn active(&mut self) -> Vec<usize> {
        let mut active = Vec::new();
        for (segment, stream) in self.streams.iter_mut().enumerate() {
            stream.in_step().await;
            if is_active(stream) {
                active.push(segment);
            }
        }
        active
    }

    async fn leave(self) {
        for stream in self.streams {
            stream.leave().await;
        }
    }
}

/// The member that is active on each segment, once each has exactly one.
async fn assignment(members: &mut [Member], segments: usize) -> Vec<usize> {
    let deadline = tokio::time::Instant::now() + crate::harness::TIMEOUT;
    loop {
        let mut owners = vec![Vec::new(); segments];
        for (number, member) in members.iter_mut().enumerate() {
            for segment in member.active().await {
                owners[segment].push(number);
            }
        }
        assert!(owners.iter().all(|owners| owners.len() <= 1), "two are active: {owners:?}");
        if owners.iter().all(|owners| owners.len() == 1) {
            return owners.into_iter().map(|owners| owners[0]).collect();
        }
        assert!(tokio::time::Instant::now() < deadline, "a segment has nobody: {owners:?}");
    }
}

/// Waits until each member is active on its fair share of the segments.
async fn balanced(members: &mut [Member], segments: usize) -> Vec<usize> {
    let (least, most) = (segments / members.len(), segments.div_ceil(members.len()));
    let deadline = tokio::time::Instant::now() + crate::harness::TIMEOUT;
    loop {
        let owners = assignment(members, segments).await;
        let shares: Vec<usize> = (0..members.len())
            .map(|member| owners.iter().filter(|owner| **owner == member).count())
            .collect();
        if shares.iter().all(|share| (least..=most).contains(share)) {
            return owners;
        }
        assert!(tokio::time::Instant::now() < deadline, "not balanced: {owners:?}");
    }
}

pub(crate) async fn shares_the_segments_out(world: Arc<World>) {
    const SEGMENTS: usize = 6;
    let topic = topic("failover-shares");
    let client = world.client().await;
    client.topic(&topic, SEGMENTS as u32).await;
    client.subscription(&topic, "group", failover()).await;
    let mut members = vec![Member::join(&client, &topic, "m-0", SEGMENTS as u32).await];
    let alone = balanced(&mut members, SEGMENTS).await;
    assert_eq!(alone, vec![0; SEGMENTS]);
    members.push(Member::join(&client, &topic, "m-1", SEGMENTS as u32).await);
    let two = balanced(&mut members, SEGMENTS).await;
    members.push(Member::join(&client, &topic, "m-2", SEGMENTS as u32).await);
    let three = balanced(&mut members, SEGMENTS).await;
    let moved = two.iter().zip(&three).filter(|(before, after)| before != after).count();
    assert_eq!(moved, 2, "the third one's share and nothing else: {two:?}, then {three:?}");
    members.remove(1).leave().await;
    let left = balanced(&mut members, SEGMENTS).await;
    // Of the two members that are left, number 0 is the same as before, and number 2 has become number 1.
    let kept = three.iter().zip(&left).filter(|(before, _)| **before != 1);
    for (before, after) in kept {
        assert_eq!(usize::from(*before == 2), *after, "{three:?}, then {left:?}");
    }
}

pub(crate) async fn waits_for_what_is_held(world: Arc<World>) {
    stretched(async |stretch| takes_over_once_settled(&world, stretch).await).await;
}

async fn takes_over_once_settled(world: &World, stretch: u64) -> Result<(), Missed> {
    let topic = topic(&format!("failover-held-{stretch}"));
    let client = world.client().await;
    client.topic(&topic, 1).await;
    client.subscription(&topic, "group", failover()).await;
    // Whatever order of names a server uses, at some point a joining consumer precedes the active one, which is the case to
    // check. If the former one stays active there is nothing to wait for.
    client.publish(&topic, 0, &numbered(4)).await;
    let mut former = None;
    for name in ["m", "a", "z", "0", "zz"] {
        let joined = tokio::time::Instant::now();
        let mut joining = client.consume(open(&topic, "group", name), 100).await;
        let Some((mut active, held)): Option<(Consumer, Vec<Got>)> = former.take() else {
            let held = joining.take(4).await;
            former = Some((joining, held));
            continue;
        };
        let mut kept = joining.anything().await.is_none() && !is_active(&joining);
        // Answers are read afterwards, so that only one sync has to fit into the grace.
        let mut accepts = Vec::new();
        for got in &held[..held.len() - 1] {
            accepts.push(active.ask(accept(got)).await);
        }
        client.publish(&topic, 0, &numbered(3)).await;
        accepts.push(active.ask(accept(&held[held.len() - 1])).await);
        for token in accepts {
            kept &= active.answer(token).await.is_ok();
        }
        if !kept {
            assert!(
                joined.elapsed() >= GRACE,
                "{name} took over before the former one had settled"
            );
            return Err(Missed("the former one did not settle within the grace".into()));
        }
        active.in_step().await;
        joining.in_step().await;
        if is_active(&active) && !is_active(&joining) {
            let held = active.take(3).await;
            joining.leave().await;
            former = Some((active, held));
        } else {
            joining.until("it is active", is_active).await;
            active.gets_nothing("the former one gets nothing new").await;
            let next = joining.take(3).await;
            assert!(next.is_sorted_by_key(|got| got.offset));
            active.leave().await;
            former = Some((joining, next));
        }
    }
    Ok(())
}
