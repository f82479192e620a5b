//! The script of a run: it starts the clients, causes the faults, and inspects the result.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::future::join_all;
use geminga_metadata::Backup;
use geminga_proto::{
    admin::v1::{
        CompactTopicRequest, CreateSubscriptionRequest, CreateTopicRequest, DrainBrokerRequest,
        OffloadTopicRequest, SetPoliciesRequest, admin_client::AdminClient,
    },
    v1::{
        ListTransactionsRequest, Policies, RetryPolicy, SubscriptionSettings, SubscriptionStart,
        SubscriptionType, transactions_client::TransactionsClient,
    },
};
use geminga_runtime::tasks::Tasks;

use super::{
    AfterChurn, CHURN_MS, LARGE_BYTES, LATE_MS_MAX, LEASE_MS, NAMESPACE, Scene, TIMEOUTS_MS,
    calls::Weather,
    client::{Client, ask},
    events::{Group, INPUT, OUTPUTS, Order, Reader, TOPICS, Topic, TxnEvent},
    full_name,
    kafka::{self, Link},
    one_of, processor, readers, writer,
};
use crate::harness::coverage::Seen;

/// A transaction completes within this time of its deadline or of the last fault (I22).
const COMPLETION_MS: u64 = 60_000;
/// The time that consumers have to finish.
pub(super) const DRAIN_MS: u64 = 240_000;
pub(super) const CALM: Weather =
    Weather { delay_ms_max: 5, lose: 0.0, late: 0.0, repeat: 0.0, cancels: false };

/// Repeats a call until it succeeds.
macro_rules! insist {
    ($client:expr, $service:ident.$method:ident($request:expr)) => {
        loop {
            match ask!($client, $service.$method($request)).await {
                Ok(answer) => break answer,
                Err(_) => $client.pause(2_000).await,
            }
        }
    };
}
pub(super) use insist;

pub(super) async fn operate(scene: &Arc<Scene>, clients: &Tasks) {
    let mut operator = new_operator(scene);
    create_topics(&mut operator).await;
    let backup = churn(&mut operator, clients.child("churn")).await;
    stay_quiet(&mut operator, &backup).await;
    if scene.history.violation().is_none() {
        drain(&mut operator, clients.child("drain")).await;
        inspect(&mut operator).await;
    }
    // Without the store a ledger grows to only a few times its limit (O3), so small ones would stop the commit.
    let has_outage = scene.plan.has_outage && scene.plan.roll_bytes == LARGE_BYTES;
    if has_outage && scene.history.violation().is_none() {
        commit_in_outage(&mut operator).await;
    }
}

pub(super) fn new_operator(scene: &Arc<Scene>) -> Client {
    scene.cluster.calls.set_weather(CALM);
    let mut operator = Client::new(scene, 0);
    operator.call_timeout = Duration::from_secs(120);
    operator
}

async fn create_topics(operator: &mut Client) {
    let scene = Arc::clone(&operator.scene);
    for topic in TOPICS {
        let request = CreateTopicRequest { name: full_name(topic), segments: 1, partitioner: 0 };
        insist!(operator, AdminClient.create_topic(request.clone()));
    }
    for topic in OUTPUTS {
        let [ordered, shared] = [Reader::Ordered, Reader::Shared].map(readers::subscription_of);
        subscribe(operator, topic, ordered, SubscriptionType::Failover).await;
        subscribe(operator, topic, shared, SubscriptionType::Shared).await;
    }
    let kind = scene.plan.processors;
    subscribe(operator, INPUT, processor::SUBSCRIPTION.to_owned(), kind).await;
    let order = match kind {
        SubscriptionType::Shared => Order::Any,
        SubscriptionType::KeyShared => Order::ByKey,
        _ => Order::Total,
    };
    scene.record(TxnEvent::Promised { group: Group::Native, order });
    if scene.plan.has_kafka {
        scene.record(TxnEvent::Promised { group: Group::Kafka, order: Order::Total });
    }
    set_quota(operator, false).await;
}

pub(super) async fn subscribe(
    operator: &mut Client,
    topic: Topic,
    name: String,
    kind: SubscriptionType,
) {
    let retry = Some(RetryPolicy::default());
    let request = CreateSubscriptionRequest {
        topic: full_name(topic),
        name,
        start: SubscriptionStart::Earliest.into(),
        settings: Some(SubscriptionSettings { r#type: kind.into(), retry, lease_ms: LEASE_MS }),
        queue: None,
    };
    insist!(operator, AdminClient.create_subscription(request.clone()));
}

/// Sets or lifts a quota that any backlog exceeds. Topics without a policy are unloaded when they are idle, so most runs have none.
async fn set_quota(operator: &mut Client, is_on: bool) {
    let plan = &operator.scene.plan;
    if !(plan.has_quota || plan.offloads) {
        return;
    }
    let policies = Policies {
        backlog_quota_bytes: Some(if is_on { 1 } else { 1 << 40 }),
        retention_ms: Some(24 * 3_600_000),
        delete_lag_ms: Some(1_000),
        ..Policies::default()
    };
    operator.scene.history.saw_if(is_on, Seen::TxnQuotaFull);
    let (scope, policies) = (NAMESPACE.to_owned(), Some(policies));
    let request = SetPoliciesRequest { scope, policies, unset: Vec::new() };
    insist!(operator, AdminClient.set_policies(request.clone()));
}

/// The consumers, which also run during the drain. Each client has a turn of its own.
fn start_consumers(scene: &Arc<Scene>, clients: &Tasks) {
    let client = |slot| Client::new(scene, slot);
    clients.spawn("ordered reader", readers::consume(client(1), Reader::Ordered));
    clients.spawn("shared reader", readers::consume(client(2), Reader::Shared));
    for slot in [3, 4] {
        let ids = [String::new(), format!("processor-{slot}")];
        clients.spawn("processor", processor::run(with_one_of(client(slot), &ids)));
    }
    for slot in [5, 6].into_iter().filter(|_| scene.plan.has_kafka) {
        let copier = with_one_of(client(slot), &[format!("copier-{slot}")]);
        clients.spawn("copier", kafka::copy(Link::of_either_protocol(copier)));
    }
}

fn start_producers(scene: &Arc<Scene>, clients: &Tasks) {
    let client = |slot| Client::new(scene, slot);
    clients.spawn("feeder", writer::feed(client(7)));
    let mut slow = client(8);
    slow.call_timeout = Duration::from_secs(1);
    clients.spawn("slow writer", writer::linger(slow));
    // Clients with the same transactional id fence each other.
    for slot in [9, 10] {
        let ids = [String::new(), String::new(), format!("writer-{slot}"), "rivals".to_owned()];
        clients.spawn("writer", writer::write(with_one_of(client(slot), &ids)));
    }
    for slot in [11, 12].into_iter().filter(|_| scene.plan.has_kafka) {
        let writer = with_one_of(client(slot), &[format!("writer-{slot}"), "rivals".to_owned()]);
        clients.spawn("Kafka writer", kafka::write(Link::of_either_protocol(writer)));
    }
}

fn with_one_of(mut client: Client, transactional_ids: &[String]) -> Client {
    let chosen = client.random.below(transactional_ids.len() as u64) as usize;
    client.transactional_id.clone_from(&transactional_ids[chosen]);
    client
}

/// Ends with all clients gone in the middle of their work. Returns a backup from before or during the churn.
async fn churn(operator: &mut Client, clients: Tasks) -> Backup {
    let scene = Arc::clone(&operator.scene);
    let mut backup = scene.cluster.back_up().await;
    scene.cluster.calls.set_weather(scene.plan.weather);
    start_consumers(&scene, &clients);
    start_producers(&scene, &clients);
    clients.spawn("peeks", readers::browse(Client::new(&scene, 13)));
    clients.spawn("fetches", kafka::browse(Link::new(Client::new(&scene, 14))));
    clients.spawn("administrator", administer(Client::new(&scene, 15)));
    while scene.now_ms() < CHURN_MS {
        operator.pause(2_000 + operator.random.below(6_000)).await;
        disturb_broker(operator).await;
        if operator.random.chance(0.3) {
            backup = scene.cluster.back_up().await;
        }
    }
    stop(&scene, &clients);
    scene.cluster.calls.set_weather(CALM);
    scene.is_calm.store(true, Ordering::Relaxed);
    backup
}

pub(super) fn stop(scene: &Scene, clients: &Tasks) {
    clients.abort();
    if clients.panicked() > 0 {
        scene.history.fail("panic", "a client panicked");
    }
}

pub(super) async fn disturb_broker(operator: &mut Client) {
    let scene = Arc::clone(&operator.scene);
    let Scene { plan, cluster, history, world, .. } = &*scene;
    let number = operator.random.below(plan.brokers);
    let note = |kind: Seen| {
        history.saw(kind);
        history.note(format!("broker {number}: {}", kind.name()));
    };
    match operator.random.below(7) {
        0 | 1 if plan.restarts => {
            note(Seen::TxnBrokerKilled);
            cluster.kill(number);
            operator.pause_up_to(one_of(&operator.random, &[500, 10_000])).await;
            cluster.start_broker(plan, number).await;
        }
        2 if plan.restarts => {
            note(Seen::TxnBrokerStopped);
            cluster.stop(number).await;
            cluster.start_broker(plan, number).await;
        }
        3 if plan.restarts => {
            note(Seen::TxnBrokerDrained);
            for cancel in [false, true] {
                let request =
                    DrainBrokerRequest { id: format!("broker-{number}"), cancel, balance: false };
                insist!(operator, AdminClient.drain_broker(request.clone()));
                operator.pause_up_to(4_000).await;
            }
        }
        4..=6 if plan.isolates => {
            note(Seen::TxnBrokerIsolated);
            let time = Duration::from_millis(8_000 + operator.random.below(22_000));
            // A broker that does not reach the bookies either cannot learn that it is fenced.
            if operator.random.chance(0.5) {
                world.network.pause(number as u32);
            }
            cluster.isolate(number, time).await;
            world.network.resume(number as u32);
        }
        _ => {}
    }
}

/// Fills disks and quotas, compacts, offloads, and aborts the transactions of others. Runs until it is dropped.
async fn administer(mut client: Client) {
    let scene = Arc::clone(&client.scene);
    loop {
        client.pause_up_to(5_000).await;
        let (topic, is_full) = (one_of(&client.random, &TOPICS), client.random.chance(0.5));
        match client.random.below(5) {
            0 if scene.plan.fills_disks => fill_disks(&scene, is_full).await,
            1 if scene.plan.has_quota => set_quota(&mut client, is_full).await,
            2 if scene.plan.compacts => compact(&mut client, topic).await,
            3 if scene.plan.offloads => offload(&mut client, topic).await,
            4 => {
                let request = ListTransactionsRequest::default();
                let listed = ask!(client, TransactionsClient.list(request)).await;
                if let Some(found) = listed.unwrap_or_default().transactions.pop() {
                    let outcome = client.ask_end(&found.txn, false).await;
                    scene.history.saw_if(outcome == Some(false), Seen::TxnAbortedByOther);
                }
            }
            _ => {}
        }
    }
}

async fn fill_disks(scene: &Scene, is_full: bool) {
    scene.history.saw_if(is_full, Seen::TxnDisksFull);
    scene.history.note(format!("disks are nearly full: {is_full}"));
    scene.cluster.fill_disks(is_full).await;
}

/// The answer comes when the whole work is done, like that of [`offload`].
async fn compact(client: &mut Client, topic: Topic) {
    let request = CompactTopicRequest { topic: full_name(topic) };
    drop(ask!(client, AdminClient.compact_topic(request)).await);
}

async fn offload(client: &mut Client, topic: Topic) {
    let request = OffloadTopicRequest { topic: full_name(topic), roll: true };
    if let Ok(mut steps) = ask!(client, AdminClient.offload_topic(request)).await {
        let has_step = matches!(steps.message().await, Ok(Some(_)));
        client.scene.history.saw_if(has_step, Seen::TxnOffloaded);
    }
}

/// No client runs until every transaction must be complete, while disks and quotas stay full (I22).
async fn stay_quiet(operator: &mut Client, backup: &Backup) {
    let scene = Arc::clone(&operator.scene);
    let Scene { plan, cluster, history, .. } = &*scene;
    if plan.after_churn != AfterChurn::Nothing {
        cluster.kill_all();
        let mut aborted = Vec::new();
        if history.saw_if(plan.after_churn == AfterChurn::Restore, Seen::TxnRestored) {
            history.note("the metadata store is restored");
            let report = match cluster.restore(backup).await {
                Err(what) => return history.fail("G5", what),
                Ok(report) => report,
            };
            // Only the Kafka group's subscription is created after the first backup.
            if !report.subscriptions_lost.is_empty() {
                scene.record(TxnEvent::Lost { group: Group::Kafka });
            }
            let (kept, doomed) = (report.transactions_kept, report.transactions_aborted);
            history.note(format!("the restore keeps {kept} transactions, and aborts {doomed:?}"));
            aborted.extend(doomed.iter().map(|one| one.txn.to_string()));
        }
        cluster.start_all(plan).await;
        // A transaction that the report lists can no longer commit (TX16).
        for txn in aborted {
            scene.record(TxnEvent::Ended { txn: txn.clone(), is_committed: false });
            operator.ask_end(&txn, true).await;
        }
    }
    if plan.has_quota {
        set_quota(operator, true).await;
    }
    if plan.fills_disks {
        fill_disks(&scene, true).await;
    }
    operator.pause(LATE_MS_MAX + TIMEOUTS_MS[2] + COMPLETION_MS).await;
    let mut open = Vec::new();
    for topic in TOPICS {
        open.extend(held_up(operator, topic).await);
    }
    let listed = insist!(operator, TransactionsClient.list(ListTransactionsRequest::default()));
    open.extend(listed.transactions.iter().map(|it| format!("{} is {:?}", it.txn, it.state())));
    scene.record(TxnEvent::Overdue { open });
}

/// A description, if a transaction is open on the topic.
pub(super) async fn held_up(operator: &mut Client, topic: Topic) -> Option<String> {
    loop {
        if let Some((peeked, _)) = readers::peek(operator, Reader::Peek, topic, 0).await {
            let stable = peeked.stable_offset.filter(|stable| *stable < peeked.next_offset);
            return stable.map(|stable| format!("{topic} is held up at offset {stable}"));
        }
        operator.pause(2_000).await;
    }
}

async fn drain(operator: &mut Client, clients: Tasks) {
    let scene = Arc::clone(&operator.scene);
    fill_disks(&scene, false).await;
    set_quota(operator, false).await;
    // These reads show the outcomes that no client has learned.
    for topic in TOPICS {
        readers::peek_all(operator, Reader::Peek, topic).await;
    }
    start_consumers(&scene, &clients);
    let until_ms = scene.now_ms() + DRAIN_MS;
    let is_done = || scene.history.with_checks(|checks| checks.transactions.is_consumed());
    // Also without open work the consumers run for a while, to process what is wrongly delivered again.
    operator.pause(8_000).await;
    while !is_done() && scene.now_ms() < until_ms {
        operator.pause(2_000).await;
    }
    stop(&scene, &clients);
    for topic in TOPICS {
        while held_up(operator, topic).await.is_some() {
            operator.pause(10_000).await;
        }
    }
}

/// Reads everything in every way, from a broker that has only the stored state.
async fn inspect(operator: &mut Client) {
    let scene = Arc::clone(&operator.scene);
    let Scene { plan, cluster, .. } = &*scene;
    for topic in TOPICS {
        if plan.compacts {
            compact(operator, topic).await;
        }
        if plan.offloads {
            offload(operator, topic).await;
        }
    }
    operator.pause(10_000).await;
    let number = operator.random.below(plan.brokers);
    cluster.kill(number);
    cluster.start_broker(plan, number).await;
    let mut link = Link::new(new_operator(&scene));
    for topic in TOPICS {
        readers::peek_all(operator, Reader::LastPeek, topic).await;
        link.fetch_all(topic).await;
        while readers::read_table(operator, topic).await.is_none() {
            operator.pause(2_000).await;
        }
    }
    scene.record(TxnEvent::Drained);
}

/// A transaction stays open for longer than its segments may idle. Then it commits while no ledger can be opened.
async fn commit_in_outage(operator: &mut Client) -> Option<()> {
    let scene = Arc::clone(&operator.scene);
    let txn = operator.begin_for(120_000).await?;
    operator.send(Some(&txn), OUTPUTS[0]).await?;
    operator.pause(25_000).await;
    scene.history.saw(Seen::TxnOutage);
    scene.history.note("no broker reaches the metadata store");
    (0..scene.plan.brokers).for_each(|number| scene.cluster.partition(number, true));
    operator.pause(8_000).await;
    let is_committed = operator.end(&txn, true).await == Some(true);
    operator.pause(5_000).await;
    let peeked = readers::peek(operator, Reader::Peek, OUTPUTS[0], u64::MAX >> 1).await;
    let is_stable = peeked.is_some_and(|(it, _)| it.stable_offset == Some(it.next_offset));
    let open = (!is_committed || !is_stable).then(|| format!("{txn} needs the metadata store"));
    scene.record(TxnEvent::Overdue { open: open.into_iter().collect() });
    Some(())
}

/// Runs the scripted races, and judges them like any other run.
pub(super) async fn race(scene: &Arc<Scene>, clients: &Tasks) {
    scene.is_calm.store(true, Ordering::Relaxed);
    let mut operator = new_operator(scene);
    create_topics(&mut operator).await;
    // The message is sent in the next event.
    let input = scene.record(TxnEvent::Promised { group: Group::Kafka, order: Order::Total }) + 1;
    let script = async {
        operator.send_as(Default::default(), None, INPUT, 1).await?;
        Box::pin(kafka::races::marker_overtakes_join(scene)).await?;
        Box::pin(kafka::races::read_overtakes_commit(scene, input)).await
    };
    if script.await.is_none() {
        return scene.history.fail("script", "a step of a race fails, or no call could be held");
    }
    // A batch that a late Join has admitted stays open until its segment asks for the outcome (TX5).
    operator.pause(COMPLETION_MS / 2).await;
    drain(&mut operator, clients.child("drain")).await;
    inspect(&mut operator).await;
}

/// Aborts the same number of transactions in each round, between messages that stay.
pub(super) async fn abort_many(scene: &Arc<Scene>, _: &Tasks) {
    const ROUNDS: u64 = 4;
    const CLIENTS: u64 = 4;
    const ABORTS: u64 = 20;
    create_topics(&mut new_operator(scene)).await;
    let mut clients: Vec<_> = (1..=CLIENTS).map(|slot| Client::new(scene, slot)).collect();
    for _ in 0..ROUNDS {
        join_all(clients.iter_mut().map(async |client| {
            for _ in 0..ABORTS {
                let Some(txn) = client.begin().await else { continue };
                client.send(Some(&txn), OUTPUTS[0]).await;
                client.end(&txn, false).await;
                client.send(None, OUTPUTS[0]).await;
                client.pause(1_000).await;
            }
        }))
        .await;
        scene.history.saw(Seen::TxnAbortRound);
        scene.record(TxnEvent::LargestEntry { bytes: scene.world.network.take_largest_entry() });
    }
    readers::peek_all(&mut clients[0], Reader::Peek, OUTPUTS[0]).await;
}
