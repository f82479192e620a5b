//! Acks in transactions (TX13, TX14).

use std::time::Duration;

use geminga_proto::v1::{
    Accept, AcceptUpTo, Claim, Delivery, DoneRequest, Extend, HeldBy, OpenConsume, ReadFrom,
    Release, RetryPolicy, SeekRequest, Settle, SubscriptionSettings, SubscriptionType,
    consume_frame::Frame, consume_reply::Reply, read_from::From as Place, settle::Verb,
};

use crate::{
    harness::{Client, Cluster, Consumer, TIMEOUT, batch, eventually},
    messages::{doing, done, ids, receive_all},
    types::{
        Doomed, TOPIC, accept, come_back, consumer, dead_letters, delivery, explain, held, keyed,
        offsets, one, open, publish, publish_batch, reopened, retrying, settings, settle, started,
    },
};

const ORDERED: [SubscriptionType; 3] =
    [SubscriptionType::Exclusive, SubscriptionType::Failover, SubscriptionType::KeyShared];
const ALL: [SubscriptionType; 4] = [ORDERED[0], ORDERED[1], ORDERED[2], SubscriptionType::Shared];

/// Settles in a transaction. Returns the answer, and the offsets that were revoked before it.
async fn settle_in(
    consumer: &mut Consumer,
    txn: &str,
    verb: Verb,
) -> (Result<u64, String>, Vec<u64>) {
    let settle = Settle { token: 5, txn: txn.into(), verb: Some(verb), unawaited: false };
    consumer.send(Frame::Settle(settle)).await;
    let mut revoked = Vec::new();
    loop {
        match consumer.reply().await.expect("no refusal").expect("the stream goes on") {
            Reply::Settled(settled) if settled.token == 5 => {
                return (Ok(settled.mark_delete_next), revoked);
            }
            Reply::SettleRefused(refused) => return (Err(refused.reason), revoked),
            Reply::Revoked(of) => {
                revoked.extend(of.ranges.iter().flat_map(|run| run.first..=run.last))
            }
            Reply::Delivery(delivery) => consumer.later.push_back(delivery),
            _ => {}
        }
    }
}

pub(super) async fn ack(consumer: &mut Consumer, txn: &str, of: &Delivery) -> Result<u64, String> {
    settle_in(consumer, txn, accept(of)).await.0
}

/// Publishes messages of one key, each in a batch of its own.
async fn publish_keyed(client: &Client, messages: usize) {
    for _ in 0..messages {
        publish_batch(client, keyed(&[7])).await;
    }
}

/// The next delivery, which must have this one message under this attempt.
async fn next(consumer: &mut Consumer, offset: u64, attempt: u32) -> Delivery {
    let got = delivery(consumer).await;
    assert_eq!((offsets(&got), got.attempt), (vec![offset], attempt));
    got
}

async fn until_settled(client: &Client, below: u64) {
    eventually("they are settled", async || explain(client).await.mark_delete_next == below).await;
}

#[tokio::test]
async fn a_loop_of_transactions_flows_on_every_type_of_subscription() {
    for kind in ALL {
        let (_cluster, client) = started().await;
        let mut consumer = consumer(&client, "one", &settings(kind)).await;
        let mut open_txns = Vec::new();
        for offset in 0..6 {
            publish_keyed(&client, 1).await;
            let (got, txn) = (next(&mut consumer, offset, 1).await, client.begin().await);
            ack(&mut consumer, &txn, &got).await.expect("pending");
            ack(&mut consumer, &txn, &got).await.expect("a repeat");
            open_txns.push(txn);
            if offset == 2 {
                assert_eq!(held(&explain(&client).await, HeldBy::PendingAck), 3, "{kind:?}");
            }
            if offset >= 2 {
                client.commit(&open_txns.remove(0)).await;
            }
        }
        until_settled(&client, 4).await;
    }
}

#[tokio::test]
async fn cumulative_acks_of_consecutive_transactions_need_no_marker_in_between() {
    let (_cluster, client) = started().await;
    let mut consumer = consumer(&client, "one", &settings(SubscriptionType::Exclusive)).await;
    publish(&client, 1, 40).await;
    let handle = delivery(&mut consumer).await.handle;
    for offset in (1..40).step_by(2) {
        let (txn, up_to) = (client.begin().await, AcceptUpTo { offset, handle: handle.clone() });
        settle_in(&mut consumer, &txn, Verb::AcceptUpTo(up_to)).await.0.expect("pending");
        client.commit(&txn).await;
    }
    until_settled(&client, 40).await;
}

#[tokio::test]
async fn a_plain_cumulative_accept_conflicts_before_a_commit_and_succeeds_right_after_it() {
    let (_cluster, client) = started().await;
    let mut consumer = consumer(&client, "one", &settings(SubscriptionType::Exclusive)).await;
    publish(&client, 1, 20).await;
    let handle = delivery(&mut consumer).await.handle;
    let up_to = |offset| Verb::AcceptUpTo(AcceptUpTo { offset, handle: handle.clone() });
    for offset in (0..20).step_by(2) {
        let txn = client.begin().await;
        settle_in(&mut consumer, &txn, up_to(offset)).await.0.expect("pending");
        assert_eq!(settle(&mut consumer, up_to(offset + 1)).await, Err("TXN_CONFLICT".into()));
        client.commit(&txn).await;
        assert_eq!(settle(&mut consumer, up_to(offset + 1)).await, Ok(offset + 2));
    }
}

#[tokio::test]
async fn a_pending_or_settled_message_refuses_other_acks_and_bad_input_is_named() {
    let (_cluster, client) = started().await;
    let mut consumer = consumer(&client, "one", &settings(SubscriptionType::Shared)).await;
    publish(&client, 2, 1).await;
    let (first, second) = (next(&mut consumer, 0, 1).await, next(&mut consumer, 1, 1).await);
    let (txn, other, conflict) =
        (client.begin().await, client.begin().await, Err("TXN_CONFLICT".to_owned()));
    let extend = Verb::Extend(Extend { ranges: one(0), handle: first.handle.clone(), lease_ms: 0 });
    for (txn, verb) in [("no id", accept(&first)), (txn.as_str(), extend)] {
        assert_eq!(settle_in(&mut consumer, txn, verb).await.0, Err("INVALID_REQUEST".into()));
    }
    ack(&mut consumer, &txn, &first).await.expect("pending");
    assert_eq!(ack(&mut consumer, &other, &first).await, conflict);
    assert_eq!(settle(&mut consumer, accept(&first)).await, conflict);
    // An accept whose record is held back counts as settled.
    let unawaited =
        Settle { token: 1, unawaited: true, verb: Some(accept(&second)), txn: String::new() };
    consumer.send(Frame::Settle(unawaited)).await;
    assert_eq!(ack(&mut consumer, &other, &second).await, conflict);
    client.commit(&txn).await;
    until_settled(&client, 2).await;
    assert_eq!(ack(&mut consumer, &other, &first).await, conflict);
}

#[tokio::test]
async fn once_an_abort_is_answered_the_next_transaction_cannot_overtake_its_messages() {
    for kind in ORDERED {
        let (_cluster, client) = started().await;
        // The backoff keeps the redelivery away.
        let retry =
            RetryPolicy { backoff_ms: 600_000, backoff_ms_max: 600_000, ..RetryPolicy::default() };
        let patient = SubscriptionSettings { retry: Some(retry), ..settings(kind) };
        let mut consumer = consumer(&client, "one", &patient).await;
        publish_keyed(&client, 2).await;
        let (first, second) = (next(&mut consumer, 0, 1).await, next(&mut consumer, 1, 1).await);
        let (aborted, later) = (client.begin().await, client.begin().await);
        ack(&mut consumer, &aborted, &first).await.expect("pending");
        client.abort(&aborted).await;
        let refused = settle_in(&mut consumer, &later, accept(&second)).await;
        assert_eq!(refused, (Err("INVALID_HANDLE".into()), vec![1, 0]), "{kind:?}");
    }
}

#[tokio::test]
async fn aborts_redeliver_in_order_and_the_last_one_makes_a_dead_letter() {
    for kind in ORDERED {
        let (_cluster, client) = started().await;
        let mut consumer = consumer(&client, "one", &retrying(kind, 2)).await;
        publish_keyed(&client, 2).await;
        for attempt in 1..=2 {
            let (got, txn) = (next(&mut consumer, 0, attempt).await, client.begin().await);
            next(&mut consumer, 1, 1).await;
            ack(&mut consumer, &txn, &got).await.expect("pending");
            client.abort(&txn).await;
        }
        next(&mut consumer, 1, 1).await;
        assert!(dead_letters(&client, 1).await[0].headers["geminga-reason"].contains("aborted"));
    }
}

#[tokio::test]
async fn only_a_message_that_aborts_alone_is_a_dead_letter_and_it_has_the_reported_reason() {
    for kind in ALL {
        let (_cluster, client) = started().await;
        let mut consumer = consumer(&client, "one", &retrying(kind, 1)).await;
        publish_keyed(&client, 2).await;
        let (first, second) = (next(&mut consumer, 0, 1).await, next(&mut consumer, 1, 1).await);
        let both = client.begin().await;
        ack(&mut consumer, &both, &first).await.expect("pending");
        ack(&mut consumer, &both, &second).await.expect("pending");
        client.abort(&both).await;

        let (good, txn) = (next(&mut consumer, 0, 1).await, client.begin().await);
        ack(&mut consumer, &txn, &good).await.expect("pending");
        client.commit(&txn).await;

        let (poison, txn) = (next(&mut consumer, 1, 1).await, client.begin().await);
        ack(&mut consumer, &txn, &poison).await.expect("pending");
        let reason = "bad card".to_owned();
        let report = Release { ranges: one(1), counts: true, reason, ..Release::default() };
        settle_in(&mut consumer, &txn, Verb::Release(report)).await.0.expect("reported");
        client.abort(&txn).await;
        until_settled(&client, 2).await;
        assert_eq!(dead_letters(&client, 1).await[0].headers["geminga-reason"], "bad card");
    }
}

#[tokio::test]
async fn an_ack_in_a_transaction_that_has_ended_gives_its_message_back() {
    let (_cluster, client) = started().await;
    let mut consumer = consumer(&client, "one", &settings(SubscriptionType::Exclusive)).await;
    publish(&client, 2, 1).await;
    let (first, txn) = (next(&mut consumer, 0, 1).await, client.begin().await);
    next(&mut consumer, 1, 1).await;
    client.abort(&txn).await;
    let (answer, revoked) = settle_in(&mut consumer, &txn, accept(&first)).await;
    assert!(answer.is_err_and(|reason| reason.starts_with("TXN_")));
    assert_eq!(revoked, [1, 0]);
    next(&mut consumer, 0, 2).await;
}

#[tokio::test]
async fn a_successor_waits_for_the_transaction_of_a_lost_consumer_and_explain_names_it() {
    for kind in ORDERED {
        let grace = Duration::from_millis(100);
        let cluster = Cluster::start_with(|config| config.limits.consumer_grace = grace).await;
        let (client, doomed) = (cluster.client().await, Doomed::of(&cluster).await);
        client.topic(TOPIC, 1).await;
        let mut lost = consumer(&doomed.client, "one", &settings(kind)).await;
        publish_keyed(&client, 1).await;
        let (got, txn) = (next(&mut lost, 0, 1).await, client.begin().await);
        ack(&mut lost, &txn, &got).await.expect("pending");
        drop(doomed);
        eventually("it is gone", async || explain(&client).await.consumers.is_empty()).await;
        let mut successor = reopened(&client, open("two", &settings(kind))).await;
        publish_keyed(&client, 1).await;
        eventually("the next one waits", async || {
            held(&explain(&client).await, HeldBy::PendingAck) == 2
        })
        .await;
        let explained = explain(&client).await;
        assert_eq!(explained.held[0].txn, txn);
        assert!(!explained.held[0].principal.is_empty() && explained.summary.contains(&txn));
        client.abort(&txn).await;
        next(&mut successor, 0, 2).await;
        next(&mut successor, 1, 1).await;
    }
}

#[tokio::test]
async fn a_transaction_goes_on_across_a_takeover() {
    for kind in ALL {
        let mut cluster = Cluster::start().await;
        let client = cluster.client().await;
        client.topic(TOPIC, 1).await;
        let mut before = consumer(&client, "one", &settings(kind)).await;
        publish_keyed(&client, 2).await;
        let (first, second) = (next(&mut before, 0, 1).await, next(&mut before, 1, 1).await);
        let txn = client.begin().await;
        ack(&mut before, &txn, &first).await.expect("pending");
        cluster.kill().await;
        cluster.start_broker(|_| {}).await;
        let client = cluster.client().await;
        let resumes = OpenConsume { resumes: true, ..open("one", &settings(kind)) };
        let claim = Claim { handle: second.handle, ranges: one(1) };
        let (mut after, granted) = come_back(&client, resumes, vec![claim]).await;
        after.credit(1 << 40, 1 << 40).await;
        let repeat = async {
            while let Err(reason) = ack(&mut after, &txn, &first).await {
                assert_eq!(reason, "BUSY", "only the coordinator's load refuses it: {kind:?}");
            }
        };
        tokio::time::timeout(TIMEOUT, repeat).await.expect("the coordinator is loaded");
        let claimed = Accept { ranges: one(1), handle: granted[0].handle.clone() };
        settle_in(&mut after, &txn, Verb::Accept(claimed)).await.0.expect("pending");
        publish_keyed(&client, 1).await;
        next(&mut after, 2, 1).await;
        client.commit(&txn).await;
        until_settled(&client, 2).await;
    }
}

#[tokio::test]
async fn a_pending_ack_outlasts_its_lease_and_passes_a_delayed_message() {
    let (_cluster, client) = started().await;
    let brief = SubscriptionSettings { lease_ms: 3_000, ..settings(SubscriptionType::Shared) };
    let mut consumer = consumer(&client, "one", &brief).await;
    let (mut delayed, txn) = (batch(0, 1, "x"), client.begin().await);
    delayed.index.as_mut().expect("set").deliver_at_ms = vec![4_000_000_000_000];
    publish_batch(&client, delayed).await;
    publish(&client, 1, 1).await;
    let got = next(&mut consumer, 1, 1).await;
    ack(&mut consumer, &txn, &got).await.expect("pending");
    publish(&client, 1, 1).await;
    next(&mut consumer, 2, 1).await;
    // This lease began later, so the first one would have ended by now.
    next(&mut consumer, 2, 2).await;
    assert_eq!(held(&explain(&client).await, HeldBy::PendingAck), 1);
    client.abort(&txn).await;
    while offsets(&delivery(&mut consumer).await) != [1] {}
}

#[tokio::test]
async fn a_seek_drops_a_pending_ack_and_the_commit_still_succeeds() {
    let (_cluster, client) = started().await;
    let mut consumer = consumer(&client, "one", &settings(SubscriptionType::Exclusive)).await;
    publish(&client, 1, 1).await;
    let (got, txn) = (next(&mut consumer, 0, 1).await, client.begin().await);
    ack(&mut consumer, &txn, &got).await.expect("pending");
    let to = Some(ReadFrom { from: Some(Place::Offset(0)) });
    let seek = SeekRequest { topic: TOPIC.into(), subscription: "s".into(), segment: None, to };
    client.subscriber().seek(seek).await.expect("sought");
    let again = next(&mut consumer, 0, 1).await;
    client.commit(&txn).await;
    let later = client.begin().await;
    assert_eq!(ack(&mut consumer, &later, &again).await, Ok(0));
}

#[tokio::test]
async fn done_acknowledges_in_a_transaction_and_answers_for_each_id() {
    let (_cluster, client) = started().await;
    let shared = open("creator", &settings(SubscriptionType::Shared));
    let _without_credit = client.open_consumer(shared).await.expect("opened");
    publish(&client, 1, 3).await;
    let (id, txn) = (ids(&receive_all(&client, 3).await), client.begin().await);
    let accepts = |accept: &[String], txn: &str| DoneRequest {
        accept: accept.to_vec(),
        txn: txn.into(),
        ..doing()
    };
    assert!(done(&client, accepts(&id, "no id")).await.is_err());
    assert_eq!(done(&client, accepts(&id[..1], "")).await.expect("answered"), [""]);
    assert_eq!(
        done(&client, accepts(&id, &txn)).await.expect("answered"),
        ["TXN_CONFLICT", "", ""]
    );
    client.abort(&txn).await;
    let (again, txn) = (receive_all(&client, 2).await, client.begin().await);
    assert!(again.iter().all(|one| one.attempt == 2));
    assert_eq!(done(&client, accepts(&ids(&again), &txn)).await.expect("answered"), ["", ""]);
    client.commit(&txn).await;
    until_settled(&client, 3).await;
}
