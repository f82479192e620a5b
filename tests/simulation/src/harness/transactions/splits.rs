//! The layer "splits": a topic grows from one segment under keyed load, while ordered subscriptions lag behind and are moved back.
//!
//! It uses the whole brokers, the network and the faults of the layer "transactions".

mod consumers;
mod producers;

use std::{
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::future::join;
use geminga_metadata::{Backup, FaultPlan};
use geminga_proto::{
    admin::v1::{
        CreateTopicRequest, DescribeTopicRequest, SetPoliciesRequest, SplitSegmentRequest,
        admin_client::AdminClient,
    },
    v1::{
        ExplainRequest, HeldBy, Layout, Policies, ReadFrom, SeekRequest, SubscriptionStart,
        SubscriptionType, read_from, subscriber_client::SubscriberClient,
    },
};
use geminga_runtime::tasks::Tasks;
use tokio::time::Instant;

use super::{
    AfterChurn, CHURN_MS, LATE_MS_MAX, NAMESPACE, Scene,
    client::{Client, ask},
    events::INPUT,
    full_name, judge, one_of,
    operator::{CALM, DRAIN_MS, disturb_broker, insist, new_operator, stop, subscribe},
};
use crate::harness::{
    checks::splits::{SplitChecks, check_layout},
    coverage::Seen,
};

const SUBSCRIPTIONS: [&str; 2] = ["in-order", "by-key"];
const KEYS: u64 = 8;
const SEGMENTS_MAX: u32 = 8;

/// The state that the clients of this layer share.
#[derive(Default)]
struct Run {
    checks: Mutex<SplitChecks>,
    /// The number of segments in the last layout that any client has read.
    segments: AtomicU32,
    /// The round of each subscription. It is odd while a seek is in progress, and the consumers stay away.
    rounds: [AtomicU64; 2],
}

impl Run {
    fn checks(&self) -> MutexGuard<'_, SplitChecks> {
        self.checks.lock().expect("no panic in here")
    }

    fn round(&self, subscription: usize) -> u64 {
        self.rounds[subscription].load(Ordering::Relaxed)
    }

    fn segments(&self) -> u32 {
        self.segments.load(Ordering::Relaxed)
    }

    async fn read_layout(&self, client: &mut Client) -> Layout {
        let request = DescribeTopicRequest { name: full_name(INPUT) };
        let layout = insist!(client, AdminClient.describe_topic(request.clone())).layout;
        let layout = layout.unwrap_or_default();
        judge(&client.scene, check_layout(&layout));
        self.segments.store(layout.segments.len() as u32, Ordering::Relaxed);
        layout
    }
}

pub(super) async fn operate(scene: &Arc<Scene>, clients: &Tasks) {
    let (mut operator, run) = (new_operator(scene), Arc::new(Run::default()));
    create_topic(&mut operator).await;
    run.read_layout(&mut operator).await;
    let backup = Box::pin(churn(&mut operator, &run, clients.child("churn"))).await;
    operator.pause(LATE_MS_MAX).await;
    if scene.plan.after_churn != AfterChurn::Nothing {
        scene.cluster.kill_all();
        if scene.history.saw_if(scene.plan.after_churn == AfterChurn::Restore, Seen::SplitRestored)
            && let Err(what) = scene.cluster.restore(&backup).await
        {
            return scene.history.fail("G5", what);
        }
        scene.cluster.start_all(&scene.plan).await;
    }
    Box::pin(drain(&mut operator, &run, clients.child("drain"))).await;
}

async fn create_topic(operator: &mut Client) {
    let request = CreateTopicRequest { name: full_name(INPUT), segments: 1, partitioner: 0 };
    insist!(operator, AdminClient.create_topic(request.clone()));
    let in_order =
        one_of(&operator.random, &[SubscriptionType::Exclusive, SubscriptionType::Failover]);
    for (name, kind) in SUBSCRIPTIONS.into_iter().zip([in_order, SubscriptionType::KeyShared]) {
        subscribe(operator, INPUT, name.to_owned(), kind).await;
    }
    // Without a retention, parents are trimmed below their cuts, and unloaded when they are idle.
    if operator.random.chance(0.6) {
        let policies = Some(Policies { retention_ms: Some(24 * 3_600_000), ..Policies::default() });
        let request =
            SetPoliciesRequest { scope: NAMESPACE.to_owned(), policies, unset: Vec::new() };
        insist!(operator, AdminClient.set_policies(request.clone()));
    }
}

fn start_consumers(scene: &Arc<Scene>, run: &Arc<Run>, clients: &Tasks) {
    for slot in 1..=4 {
        let (client, subscription) = (Client::new(scene, slot), slot as usize % 2);
        clients.spawn("consumer", consumers::consume(client, Arc::clone(run), subscription));
    }
}

/// Returns a backup from before or during the churn.
async fn churn(operator: &mut Client, run: &Arc<Run>, clients: Tasks) -> Backup {
    let scene = Arc::clone(&operator.scene);
    let mut backup = scene.cluster.back_up().await;
    scene.cluster.calls.set_weather(scene.plan.weather);
    start_consumers(&scene, run, &clients);
    for slot in [5, 6] {
        clients.spawn("producer", producers::stream(Client::new(&scene, slot), Arc::clone(run)));
    }
    clients.spawn("sender", producers::send_often(Client::new(&scene, 7), Arc::clone(run)));
    clients.spawn("splitter", split(Client::new(&scene, 8), Arc::clone(run)));
    let faults = async {
        while scene.now_ms() < CHURN_MS {
            operator.pause(2_000 + operator.random.below(6_000)).await;
            disturb_broker(operator).await;
            if operator.random.chance(0.2) {
                backup = scene.cluster.back_up().await;
            }
        }
        scene.cluster.calls.set_weather(CALM);
    };
    join(Box::pin(faults), Box::pin(seek(Client::new(&scene, 9), run))).await;
    stop(&scene, &clients);
    scene.cluster.set_store_faults(&FaultPlan::default());
    scene.is_calm.store(true, Ordering::Relaxed);
    backup
}

/// Splits random segments, often the newest one, which makes long chains of barriers.
async fn split(mut client: Client, run: Arc<Run>) {
    let scene = Arc::clone(&client.scene);
    let doubt = one_of(&client.random, &[0.0, 0.1]);
    let faults = FaultPlan {
        unknown_done: doubt,
        unknown_lost: doubt,
        unknown_late: doubt,
        late_max: Duration::from_secs(8),
        ..FaultPlan::default()
    };
    while run.segments() < SEGMENTS_MAX {
        client.pause_up_to(one_of(&client.random, &[100, 12_000])).await;
        let count = run.segments();
        let segment =
            one_of(&client.random, &[count - 1, client.random.below(count.into()) as u32]);
        let request = SplitSegmentRequest {
            name: full_name(INPUT),
            segment,
            unordered: true,
            ..Default::default()
        };
        scene.cluster.set_store_faults(&faults);
        let made = ask!(client, AdminClient.split_segment(request)).await;
        scene.cluster.set_store_faults(&FaultPlan::default());
        scene.history.saw_if(made.is_ok(), Seen::SplitMade);
        let layout = run.read_layout(&mut client).await;
        scene.history.note(format!("after a split of segment {segment}: {layout:?}"));
    }
}

/// Moves subscriptions back to their earliest messages until the churn ends.
async fn seek(mut client: Client, run: &Run) {
    let scene = Arc::clone(&client.scene);
    client.call_timeout = Duration::from_secs(60);
    loop {
        client.pause(5_000 + client.random.below(25_000)).await;
        if scene.now_ms() >= CHURN_MS {
            return;
        }
        let subscription = client.random.below(2) as usize;
        let from = Some(read_from::From::At(SubscriptionStart::Earliest.into()));
        let request = SeekRequest {
            topic: full_name(INPUT),
            segment: None,
            subscription: SUBSCRIPTIONS[subscription].to_owned(),
            to: Some(ReadFrom { from }),
        };
        let next_round = run.rounds[subscription].fetch_add(1, Ordering::Relaxed) + 2;
        let sought = match ask!(client, SubscriberClient.seek(request.clone())).await {
            Ok(sought) => sought,
            Err(_) => {
                client.pause(2_000).await;
                let sought = insist!(client, SubscriberClient.seek(request.clone()));
                for place in &sought.segments {
                    let start = (place.segment, place.mark_delete_next);
                    run.checks().sought_twice((subscription, next_round), start);
                }
                sought
            }
        };
        scene.history.saw_if(sought.segments.len() > 1, Seen::SplitSought);
        scene.history.note(format!("subscription {subscription} is moved back: {sought:?}"));
        // A replaced owner would deliver from its old position. The children ask their parents meanwhile, and may reach it.
        while scene.cluster.calls.stale_since(Instant::now()).is_some() {
            client.pause(500).await;
        }
        run.rounds[subscription].fetch_add(1, Ordering::Relaxed);
    }
}

/// Sends one more message of each key, which must pass every barrier, and waits until the subscriptions have everything.
async fn drain(operator: &mut Client, run: &Arc<Run>, clients: Tasks) {
    let scene = Arc::clone(&operator.scene);
    run.read_layout(operator).await;
    for key in 0..KEYS {
        while !producers::send(operator, run, &[key], false).await {
            operator.pause(2_000).await;
        }
    }
    start_consumers(&scene, run, &clients);
    let missing = || (0..SUBSCRIPTIONS.len()).find_map(|of| Some((of, run.checks().missing(of)?)));
    let until_ms = scene.now_ms() + DRAIN_MS;
    while missing().is_some() && scene.now_ms() < until_ms {
        operator.pause(1_000).await;
        run.read_layout(operator).await; // a late call may still split a segment
    }
    let order = run.checks().check_order();
    judge(&scene, order);
    if let Some((of, message)) = missing() {
        let subscription = SUBSCRIPTIONS[of].to_owned();
        let request = ExplainRequest { topic: full_name(INPUT), subscription, segment: None };
        let segments = insist!(operator, SubscriberClient.explain(request.clone())).segments;
        let mut held = segments.iter().flat_map(|segment| &segment.held);
        let code = if held.any(|held| held.by() == HeldBy::WaitsForParent) { "I26" } else { "I12" };
        scene.history.fail(code, format!("subscription {of} never got {message}: {segments:?}"));
    }
    stop(&scene, &clients);
}
