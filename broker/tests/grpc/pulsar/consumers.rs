//! Whole batches, acks, redeliveries, seeks, last ids, unsubscribing and transactions.

use geminga_proto::{
    names::NamespaceName,
    v1::{ListTransactionsRequest, Policies},
};
use tokio::io::AsyncWriteExt;

use super::*;
use crate::harness::{STALE_AFTER, notice_pauses};

/// The entries 0 (four messages), 4 (four), 8 and 9. Returns their ledger.
async fn four_entries(wire: &mut Wire) -> i64 {
    wire.open(&producer(0, "t")).await.expect("opened");
    let mut ids = Vec::new();
    for entry in [batch(4), batch(4), single("a"), single("b")] {
        ids.push(wire.publish(&entry).await);
    }
    assert_eq!(ids.iter().map(|id| id.1).collect::<Vec<_>>(), [0, 4, 8, 9]);
    ids[0].0
}

fn ack(is_cumulative: bool, id: pb::MessageId) -> pb::Ack {
    pb::Ack { is_cumulative, ids: vec![id], ..Default::default() }
}

/// The entry and the `ack_set` of the next message.
async fn next(wire: &mut Wire) -> (i64, Vec<u64>) {
    let received = wire.receive().await;
    (received.id.1, received.command.ack_set)
}

async fn reconnect(wire: &mut Wire, consumer: &pb::Subscribe, permits: u32) {
    wire.close_consumer(consumer.consumer_id).await.expect("closed");
    wire.subscribe(consumer, permits).await.expect("subscribed");
}

async fn seek(wire: &mut Wire, id: Option<pb::MessageId>, time_ms: Option<i64>) {
    wire.write(Kind::Seek, &pb::Seek { id, time_ms, ..Default::default() }, &[]).await;
    for expected in [Kind::CloseConsumer, Kind::Success] {
        let frame = wire.next_of(&[Kind::CloseConsumer, Kind::Success, Kind::Error]).await;
        assert_eq!(frame.map(|frame| frame.kind), Some(expected));
    }
    wire.later.clear();
}

/// The last message's entry and index, and the mark-delete entry.
async fn last_ids(wire: &mut Wire) -> (i64, Option<i32>, i64) {
    let response = wire.ask(Kind::LastId, &pb::LastId::default(), Kind::LastIdResponse).await;
    let pb::LastIdResponse { id, mark_delete, .. } = response.expect("a response");
    let (id, mark_delete) = id.zip(mark_delete).expect("both");
    (id.entry, id.batch_index, mark_delete.entry)
}

#[tokio::test]
async fn a_batch_comes_whole_and_every_kind_of_ack_settles_exactly_its_messages() {
    let (cluster, mut wire) = start().await;
    let (ledger, exclusive) = (four_entries(&mut wire).await, consumer(0, "t", Sharing::Exclusive));
    let backlog = async || cluster.subscription(TOPIC, "s").await.cursors[0].backlog_messages;
    wire.subscribe(&exclusive, 5).await.expect("subscribed");
    assert_eq!([next(&mut wire).await, next(&mut wire).await], [(0, vec![]), (4, vec![])]);
    let second = pb::Subscribe { consumer_id: 1, ..exclusive.clone() };
    assert_eq!(code(wire.subscribe(&second, 1).await), ServerError::ConsumerBusy);
    for (ack, left) in [
        (ack(false, id((ledger - 1, 0), &[])), 10), // of an earlier topic
        (ack(true, id((ledger, 0), &[0b1100])), 8),
        (ack(true, id((ledger, 3), &[])), 6), // "the entry before 4"
        (ack(false, id((ledger, 4), &[0b1010])), 4),
        (ack(false, id((ledger, 9), &[])), 3), // never delivered
    ] {
        assert_eq!((wire.ack(ack).await, backlog().await), (None, left));
    }
    reconnect(&mut wire, &exclusive, 100).await;
    assert_eq!([next(&mut wire).await, next(&mut wire).await], [(4, vec![0b1010]), (8, vec![])]);
    // An id of an earlier consumer, in an ack without a response, just before the close.
    reconnect(&mut wire, &exclusive, 0).await;
    wire.write(Kind::Ack, &ack(false, id((ledger, 4), &[])), &[]).await;
    wire.close_consumer(0).await.expect("closed");
    assert_eq!(backlog().await, 1);
}

#[tokio::test]
async fn a_partly_settled_batch_comes_whole_until_the_subscription_has_batch_index_acks() {
    let (cluster, mut wire) = start().await;
    let (ledger, shared) = (four_entries(&mut wire).await, consumer(0, "t", Sharing::Shared));
    let backlog = async || cluster.subscription(TOPIC, "s").await.cursors[0].backlog_messages;
    wire.subscribe(&shared, 0).await.expect("subscribed");
    seek(&mut wire, Some(id((ledger, 0), &[0b1000])), None).await;
    wire.subscribe(&shared, 1).await.expect("subscribed");
    assert_eq!((next(&mut wire).await, backlog().await), ((0, vec![]), 7));
    assert_eq!((wire.ack(ack(false, id((ledger, 0), &[]))).await, backlog().await), (None, 6));
    // Three of these permits are for the settled messages, which used no credit.
    wire.write(Kind::Flow, &pb::Flow { consumer_id: 0, permits: 7 }, &[]).await;
    assert_eq!(next(&mut wire).await, (4, vec![]));
    let stats = wire
        .ask(Kind::ConsumerStats, &pb::ConsumerStats::default(), Kind::ConsumerStatsResponse)
        .await;
    let stats: pb::ConsumerStatsResponse = stats.expect("a response");
    assert_eq!((stats.permits, stats.unacked_messages), (Some(0), Some(4)));

    assert_eq!(wire.ack(ack(false, id((ledger, 4), &[0b0110]))).await, None);
    wire.close_consumer(0).await.expect("closed");
    let mut restarted = Wire::to(cluster.broker()).await;
    restarted.subscribe(&shared, 1).await.expect("subscribed");
    assert_eq!(next(&mut restarted).await, (4, vec![0b0110]));
}

#[tokio::test]
async fn a_library_that_has_used_no_batch_index_acks_gets_the_rest_of_a_batch_singly() {
    let cluster = start().await.0;
    let connect = async |version| Wire::connect(cluster.broker(), version, None).await;
    let mut first = connect("Pulsar-Java-v4.1.0").await.expect("connected");
    let (ledger, ordered) = (four_entries(&mut first).await, consumer(0, "t", Sharing::Exclusive));
    let backlog = async || cluster.subscription(TOPIC, "s").await.cursors[0].backlog_messages;
    first.subscribe(&ordered, 1).await.expect("subscribed");
    assert_eq!(next(&mut first).await, (0, vec![]));
    assert_eq!(first.ack(ack(false, id((ledger, 0), &[0b1101]))).await, None);
    first.close_consumer(0).await.expect("closed");

    for version in ["Pulsar-CPP-v3.7.0", "Pulsar-Java-v4.0.8"] {
        let mut other = connect(version).await.expect("connected");
        other.subscribe(&ordered, 3).await.expect("subscribed");
        for offset in [0, 2, 3] {
            assert_eq!(next(&mut other).await, (offset, vec![]), "{version}");
        }
        other.close_consumer(0).await.expect("closed");
    }
    let mut other = connect("Pulsar-CPP-v3.7.0").await.expect("connected");
    other.subscribe(&ordered, 0).await.expect("subscribed");
    assert_eq!((other.ack(ack(false, id((ledger, 0), &[]))).await, backlog().await), (None, 8));
    other.close_consumer(0).await.expect("closed");

    let mut upgraded = connect("Pulsar-Java-v4.2.1").await.expect("connected");
    upgraded.subscribe(&ordered, 1).await.expect("subscribed");
    assert_eq!(next(&mut upgraded).await, (0, vec![0b1100]));
    upgraded.close_consumer(0).await.expect("closed");

    // A library that has got single messages keeps getting them. A refused ack does not shrink the next one to one message.
    other.subscribe(&ordered, 6).await.expect("subscribed");
    for entry in [2, 3, 4] {
        assert_eq!(next(&mut other).await, (entry, vec![]));
    }
    assert_eq!(other.ack(ack(false, id((ledger, 4), &[0b1110]))).await, None);
    reconnect(&mut other, &ordered, 5).await;
    for entry in [2, 3, 5, 6, 7] {
        assert_eq!(next(&mut other).await, (entry, vec![]));
    }
    let mut producing = Wire::to(cluster.broker()).await;
    producing.open(&producer(0, "t")).await.expect("opened");
    producing.publish(&batch(4)).await;
    reconnect(&mut other, &consumer(0, "t", Sharing::Shared), 100).await;
    while next(&mut other).await.0 != 10 {}
    assert!(other.ack(ack(true, id((ledger, 10), &[]))).await.is_some());
    assert_eq!((other.ack(ack(false, id((ledger, 10), &[]))).await, backlog().await), (None, 7));
}

#[tokio::test]
async fn the_matches_in_a_batch_come_singly_and_no_ack_or_seek_of_one_skips_another() {
    use geminga_proto::{
        admin::v1::CreateSubscriptionRequest,
        v1::{QueueSettings, SubscriptionStart},
    };
    let (cluster, mut wire) = start().await;
    wire.open(&producer(0, "t")).await.expect("opened");
    // The size of its metadata, the property n, the size of its value, and n as its value.
    let message = |n: u8| [0, 0, 0, 10, 0x0a, 6, 0x0a, 1, b'n', 0x12, 1, n, 0x18, 1, n];
    let body: Vec<u8> = (b'0'..b'5').flat_map(message).collect();
    let five = Metadata { batch_size: Some(5), ..Metadata::default() };
    let (ledger, _) = wire.publish(&five.with_body(&body)).await;
    let request = CreateSubscriptionRequest {
        topic: TOPIC.into(),
        name: "s".into(),
        start: SubscriptionStart::Earliest.into(),
        settings: None,
        queue: Some(QueueSettings { filter: "n <> 1".into(), ..QueueSettings::default() }),
    };
    cluster.client().await.admin().create_subscription(request).await.expect("created");
    let backlog = async || cluster.subscription(TOPIC, "s").await.cursors[0].backlog_messages;
    eventually("the backlog counts matches", async || backlog().await == 4).await;

    let exclusive = consumer(0, "t", Sharing::Exclusive);
    wire.subscribe(&exclusive, 100).await.expect("subscribed");
    for n in [0u8, 2, 3, 4] {
        let Received { id, command, body, .. } = wire.receive().await;
        assert_eq!((id.1, command.ack_set), (i64::from(n), vec![]));
        assert_eq!(body[..], message(b'0' + n));
    }
    assert_eq!((wire.ack(ack(false, id((ledger, 3), &[]))).await, backlog().await), (None, 3));
    // The next consumer does not know these ids, and the first is also that of the whole batch.
    reconnect(&mut wire, &exclusive, 0).await;
    assert_eq!((wire.ack(ack(false, id((ledger, 0), &[]))).await, backlog().await), (None, 2));
    assert_eq!((wire.ack(ack(true, id((ledger, 2), &[]))).await, backlog().await), (None, 1));
    seek(&mut wire, Some(id((ledger, 3), &[])), None).await;
    wire.subscribe(&exclusive, 100).await.expect("subscribed");
    assert_eq!([next(&mut wire).await, next(&mut wire).await], [(3, vec![]), (4, vec![])]);
}

#[tokio::test]
async fn a_nack_counts_on_a_shared_subscription_and_rewinds_an_exclusive_one_to_a_new_epoch() {
    let (_cluster, mut wire) = start().await;
    let ledger = four_entries(&mut wire).await;
    let nack = pb::Redeliver { consumer_id: 0, ids: vec![id((ledger, 4), &[])], epoch: Some(1) };
    for (sharing, expected) in [(Sharing::Shared, (4, 1)), (Sharing::Exclusive, (0, 0))] {
        let consumer = pb::Subscribe { epoch: Some(0), ..consumer(0, "t", sharing) };
        reconnect(&mut wire, &consumer, 100).await;
        for _entry in 0..4 {
            assert_eq!(wire.receive().await.command.epoch, Some(0));
        }
        wire.write(Kind::Redeliver, &nack, &[]).await;
        let Received { id, command, .. } = wire.receive().await;
        assert_eq!((id.1, command.redelivery_count()), expected);
        assert_eq!((command.epoch, command.ack_set), (Some(1), vec![]));
    }
}

#[tokio::test]
async fn a_seek_reconnects_its_consumer_and_a_reader_keeps_the_position_that_it_sought() {
    let (_cluster, mut wire) = start().await;
    let ledger = four_entries(&mut wire).await;
    let latest = (i64::MAX, i64::MAX);
    for consumer in [consumer(0, "t", Sharing::Failover), reader(0, "t", latest)] {
        reconnect(&mut wire, &consumer, 0).await;
        let rest = if consumer.durable() { vec![] } else { vec![0b1100] };
        let within = if consumer.durable() { vec![] } else { vec![0b1100] };
        for (to, time_ms, expected) in [
            (Some(id((ledger, 8), &[])), None, (8, vec![])),
            (Some(id((ledger, 3), &[])), None, (4, vec![])),
            (Some(id((ledger, 2), &[])), None, (0, within)),
            (Some(id((ledger, 1), &[])), None, (4, vec![])),
            (Some(id((ledger, 4), &[0b1100])), None, (4, rest)),
            (None, Some(0), (0, vec![])),
        ] {
            seek(&mut wire, to, time_ms).await;
            wire.subscribe(&consumer, 1).await.expect("subscribed");
            assert_eq!(next(&mut wire).await, expected);
        }
        assert_eq!(last_ids(&mut wire).await, (9, None, -1));
        seek(&mut wire, Some(id(latest, &[])), None).await;
        wire.subscribe(&consumer, 0).await.expect("subscribed");
        assert_eq!(last_ids(&mut wire).await, (9, None, 9));
    }
    wire.publish(&batch(3)).await;
    assert_eq!(last_ids(&mut wire).await, (10, Some(2), 9));
}

#[tokio::test]
async fn a_reader_keeps_its_seek_by_time_if_it_reconnects_to_another_broker() {
    let pair = Pair::start(listens).await;
    let mut wire = Wire::to(pair.cluster.broker()).await;
    four_entries(&mut wire).await;
    let at_end = reader(0, "t", (i64::MAX, i64::MAX));
    for reconnects_elsewhere in [false, true] {
        wire.subscribe(&at_end, 0).await.expect("subscribed");
        seek(&mut wire, None, Some(0)).await;
        if reconnects_elsewhere {
            wire = Wire::to(&pair.other).await;
        }
        wire.subscribe(&at_end, 1).await.expect("subscribed");
        assert_eq!(next(&mut wire).await, (0, vec![]));
        wire.close_consumer(0).await.expect("closed");
        let request = geminga_proto::admin::v1::ListSubscriptionsRequest {
            topic: TOPIC.into(),
            ..Default::default()
        };
        let listed = pair.cluster.client().await.admin().list_subscriptions(request).await;
        assert_eq!(listed.expect("listed").into_inner().subscriptions, []);
    }
}

#[tokio::test]
async fn a_reset_behind_a_message_of_a_batch_skips_none_of_the_later_ones() {
    let (cluster, mut wire) = start().await;
    let ledger = four_entries(&mut wire).await;
    wire.subscribe(&consumer(0, "t", Sharing::Exclusive), 0).await.expect("subscribed");
    wire.close_consumer(0).await.expect("closed");
    let path = format!("/admin/v2/persistent/{TOPIC}/subscription/s/resetcursor");
    for (index, expected) in [(1, 6), (3, 8), (-1, 8)] {
        let body = serde_json::json!({"ledgerId": ledger, "entryId": 4, "batchIndex": index, "excluded": true});
        let (headers, body) = ([("content-type", "application/json")], body.to_string());
        let answer = crate::rest::call(&cluster, "POST", &path, &headers, body.as_bytes()).await;
        let next = cluster.subscription(TOPIC, "s").await.cursors[0].mark_delete_next;
        assert_eq!((answer.0, next), (204, expected), "behind message {index}");
    }
}

#[tokio::test]
async fn a_reader_that_starts_at_the_id_of_a_split_off_message_gets_it_and_the_rest_of_its_batch() {
    use geminga_proto::{admin::v1::CreateSubscriptionRequest, v1::QueueSettings};
    let (cluster, mut wire) = start().await;
    wire.open(&producer(0, "t")).await.expect("opened");
    let (ledger, _) = wire.publish(&batch(4)).await;
    // Java's and C++'s readers send the batch index. Go's does not, and drops every message with a lower entry id.
    for batch_index in [Some(0), None] {
        if batch_index.is_none() {
            let request = CreateSubscriptionRequest {
                topic: TOPIC.into(),
                name: "filtered".into(),
                queue: Some(QueueSettings { filter: "n <> 1".into(), ..QueueSettings::default() }),
                ..CreateSubscriptionRequest::default()
            };
            cluster.client().await.admin().create_subscription(request).await.expect("created");
        }
        for entry in 1..4 {
            let start = Some(pb::MessageId { batch_index, ..id((ledger, entry), &[]) });
            let reader = pb::Subscribe { start, ..reader(0, "t", EARLIEST) };
            // The broker's cache gets the subscription a moment after its creation.
            let until_single = async {
                reconnect(&mut wire, &reader, 10).await;
                while !matches!(last_ids(&mut wire).await, (3, Some(0), _)) {
                    reconnect(&mut wire, &reader, 10).await;
                }
            };
            let found = tokio::time::timeout(crate::harness::TIMEOUT, until_single).await;
            found.expect("the last id is that of a single message");
            for expected in entry..4 {
                assert_eq!(next(&mut wire).await, (expected, vec![]));
            }
        }
    }
}

#[tokio::test]
async fn a_reset_to_the_id_of_a_split_off_message_repeats_its_batch() {
    let (cluster, mut wire) = start().await;
    let ledger = four_entries(&mut wire).await;
    wire.subscribe(&consumer(0, "t", Sharing::Exclusive), 0).await.expect("subscribed");
    wire.close_consumer(0).await.expect("closed");
    let path = format!("/admin/v2/persistent/{TOPIC}/subscription/s/resetcursor");
    // Without a batch index it is the "entry + 1" of a connector.
    for (index, expected) in [(0, 4), (-1, 8)] {
        let body = serde_json::json!({"ledgerId": ledger, "entryId": 5, "batchIndex": index});
        let (headers, body) = ([("content-type", "application/json")], body.to_string());
        let answer = crate::rest::call(&cluster, "POST", &path, &headers, body.as_bytes()).await;
        let next = cluster.subscription(TOPIC, "s").await.cursors[0].mark_delete_next;
        assert_eq!((answer.0, next), (204, expected), "index {index}");
    }
}

#[tokio::test]
async fn a_seek_to_a_messages_publish_time_finds_it_although_its_producers_clock_was_ahead() {
    let (_cluster, mut wire) = start().await;
    wire.open(&producer(0, "t")).await.expect("opened");
    for publish_time in [1 << 50, 7] {
        wire.publish(&Metadata { publish_time, ..Metadata::default() }.with_body(b"x")).await;
    }
    let exclusive = consumer(0, "t", Sharing::Exclusive);
    wire.subscribe(&exclusive, 2).await.expect("subscribed");
    let [ahead, behind] = [wire.receive().await, wire.receive().await];
    assert_eq!((&ahead.body[..], behind.publish_time_ms), (&b"x"[..], 7));
    seek(&mut wire, None, Some(ahead.publish_time_ms.cast_signed())).await;
    wire.publish(&single("later")).await;
    wire.subscribe(&exclusive, 1).await.expect("subscribed");
    assert_eq!(wire.receive().await.id, ahead.id);
}

#[tokio::test]
async fn native_messages_come_one_by_one_with_their_partition_and_the_last_consumer_unsubscribes() {
    let (cluster, mut wire) = start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 2).await;
    client.producer(TOPIC).await.publish(2, "native").await;
    for (consumer_id, partition) in [(0, 0), (1, 1), (2, 1)] {
        let consumer = consumer(consumer_id, &format!("t-partition-{partition}"), Sharing::Shared);
        wire.subscribe(&consumer, 10).await.expect("subscribed");
    }
    let (first, second) = (wire.receive().await, wire.receive().await);
    assert_eq!((first.id.1, second.id.1, &first.body[..]), (0, 1, &b"native"[..]));
    assert_eq!(first.command.id.and_then(|id| id.partition), Some(0));

    let leave = |consumer_id: u64| pb::Unsubscribe { consumer_id, ..Default::default() };
    assert_eq!(
        code(wire.succeed(Kind::Unsubscribe, &leave(1)).await),
        ServerError::NotAllowedError
    );
    wire.close_consumer(2).await.expect("closed");
    for (consumer_id, left) in [(0, 1), (1, 0)] {
        wire.succeed(Kind::Unsubscribe, &leave(consumer_id)).await.expect("unsubscribed");
        let request = geminga_proto::admin::v1::ListSubscriptionsRequest {
            topic: TOPIC.into(),
            ..Default::default()
        };
        let listed = client.admin().list_subscriptions(request).await.expect("listed");
        assert_eq!(listed.into_inner().subscriptions.len(), left);
    }
}

#[tokio::test]
async fn a_send_and_an_ack_in_a_transaction_take_effect_with_its_commit_only() {
    let (cluster, mut wire) = start().await;
    wire.open(&producer(0, "t")).await.expect("opened");
    let input = wire.publish(&single("input")).await;
    wire.subscribe(&consumer(0, "t", Sharing::Shared), 100).await.expect("subscribed");
    for (aborts, output) in [(true, "aborted"), (false, "committed")] {
        assert_eq!(wire.receive().await.id, input);
        let begun = wire.ask(Kind::NewTxn, &pb::NewTxn::default(), Kind::NewTxnResponse).await;
        let begun: pb::TxnResponse = begun.expect("begun");
        let (txn_high, txn_low) = (Some(begun.txn_high), Some(begun.txn_low));
        wire.publish_as(pb::Send { txn_high, txn_low, ..Default::default() }, &single(output))
            .await;
        assert_eq!(
            wire.ack(pb::Ack { txn_high, txn_low, ..ack(false, id(input, &[])) }).await,
            None
        );
        // The other outcome is refused afterwards.
        for (aborts, error) in [(aborts, None), (!aborts, Some(ServerError::InvalidTxnStatus))] {
            let end = pb::EndTxn { request_id: 0, txn_high, txn_low, aborts: Some(aborts) };
            let ended = wire.ask(Kind::EndTxn, &end, Kind::EndTxnResponse).await;
            let ended: pb::TxnResponse = ended.expect("a response");
            assert_eq!(ended.error, error.map(i32::from));
        }
    }
    let output = wire.receive().await;
    assert_eq!(output.body, "committed");
    assert_eq!(wire.ack(ack(false, id(output.id, &[]))).await, None);
    let backlog = async || cluster.subscription(TOPIC, "s").await.cursors[0].backlog_messages;
    eventually("the input is settled", async || backlog().await == 0).await;
}

#[tokio::test]
async fn a_transaction_that_is_begun_first_spans_tenants_within_the_limits_of_each() {
    async fn begin(wire: &mut Wire, timeout_ms: u64) -> pb::TxnResponse {
        let request = pb::NewTxn { request_id: 0, timeout_ms: Some(timeout_ms) };
        wire.ask(Kind::NewTxn, &request, Kind::NewTxnResponse).await.expect("a response")
    }
    let (cluster, mut wire) = start().await;
    let (admin, client) = (cluster.admin().await, cluster.client().await);
    for (name, timeout_ms) in [("a/n", 600_000), ("b/n", 900_000)] {
        let namespace = NamespaceName::parse(name).expect("valid");
        admin.create_tenant(namespace.tenant()).await.expect("created");
        admin.create_namespace(&namespace, None).await.expect("created");
        client.topic(&format!("{name}/t"), 1).await;
        let policies =
            Policies { transaction_timeout_ms_max: Some(timeout_ms), ..Policies::default() };
        admin.set_policies(name, policies, Vec::new()).await.expect("set");
    }
    let policies = Policies { transactions_max: Some(2), ..Policies::default() };
    admin.set_policies("", policies, Vec::new()).await.expect("set");
    let (short, long) = (begin(&mut wire, 600_000).await, begin(&mut wire, 900_000).await);
    assert_eq!(begin(&mut wire, 600_000).await.error(), ServerError::NotAllowedError);

    let send = |producer_id: u64, txn: &pb::TxnResponse| {
        let (txn_high, txn_low) = (Some(txn.txn_high), Some(txn.txn_low));
        pb::Send { producer_id, txn_high, txn_low, ..Default::default() }
    };
    for (id, topic) in [(0, "a/n/t"), (1, "b/n/t")] {
        wire.open(&producer(id, topic)).await.expect("opened");
        wire.subscribe(&consumer(id, topic, Sharing::Exclusive), 10).await.expect("subscribed");
        wire.publish_as(send(id, &short), &single("both")).await;
    }
    let request = ListTransactionsRequest { scope: "b".into(), ..Default::default() };
    let listed = client.transactions().list(request).await.expect("listed");
    assert_eq!(listed.into_inner().transactions.len(), 1);
    wire.write(Kind::Send, &send(0, &long), &single("too long")).await;
    let refused: pb::SendError = wire.next(Kind::SendError).await.expect("an error");
    assert!(refused.message.contains("transaction_timeout_ms_max"), "{}", refused.message);

    let (txn_high, txn_low) = (Some(short.txn_high), Some(short.txn_low));
    let end = pb::EndTxn { request_id: 0, txn_high, txn_low, aborts: Some(false) };
    let ended = wire.ask::<pb::TxnResponse>(Kind::EndTxn, &end, Kind::EndTxnResponse).await;
    assert_eq!(ended.expect("a response").error, None);
    assert_eq!([wire.receive().await.body, wire.receive().await.body], ["both", "both"]);
}

#[tokio::test]
async fn an_id_of_an_earlier_consumer_is_acknowledged_behind_an_open_transaction_too() {
    let (_cluster, mut wire) = start().await;
    wire.open(&producer(0, "t")).await.expect("opened");
    let begun = wire.ask(Kind::NewTxn, &pb::NewTxn::default(), Kind::NewTxnResponse).await;
    let begun: pb::TxnResponse = begun.expect("begun");
    let (txn_high, txn_low) = (Some(begun.txn_high), Some(begun.txn_low));
    wire.publish_as(pb::Send { txn_high, txn_low, ..Default::default() }, &single("open")).await;
    let (behind, last) = (wire.publish(&batch(2)).await, wire.publish(&single("last")).await);
    let shared = consumer(0, "t", Sharing::Shared);
    wire.subscribe(&shared, 1).await.expect("subscribed");
    assert_eq!(wire.receive().await.id, behind);
    reconnect(&mut wire, &shared, 0).await;
    assert_eq!(wire.ack(ack(false, id(behind, &[]))).await, None);
    let unknown = pb::Ack { txn_high, txn_low, ..ack(false, id((last.0, 99), &[])) };
    assert_eq!(wire.ack(unknown).await, Some(ServerError::TransactionConflict.into()));
    reconnect(&mut wire, &shared, 100).await;
    assert_eq!(wire.receive().await.id, last);
}

#[tokio::test]
async fn a_go_consumer_that_finds_its_own_earlier_stream_gets_an_error_that_it_retries() {
    let cluster = Cluster::start_with(listens).await;
    let named = |consumer_id: u64, name: &str| pb::Subscribe {
        name: Some(name.into()),
        ..consumer(consumer_id, "t", Sharing::Exclusive)
    };
    let connected = Wire::connect(cluster.broker(), "Pulsar-Go-v0.18.0", None).await;
    let mut wire = connected.expect("connected");
    wire.subscribe(&named(0, "a"), 1).await.expect("subscribed");
    assert_eq!(code(wire.subscribe(&named(1, "a"), 1).await), ServerError::ServiceNotReady);
    assert_eq!(code(wire.subscribe(&named(2, "b"), 1).await), ServerError::ConsumerBusy);
}

#[tokio::test]
async fn a_go_reader_whose_name_is_in_use_gets_an_error_that_it_retries() {
    let cluster = Cluster::start_with(listens).await;
    let connected = Wire::connect(cluster.broker(), "Pulsar-Go-v0.18.0", None).await;
    let mut wire = connected.expect("connected");
    wire.subscribe(&reader(0, "t", EARLIEST), 1).await.expect("subscribed");
    let other = wire.subscribe(&reader(1, "t", EARLIEST), 1).await;
    assert_eq!(code(other), ServerError::ServiceNotReady);
}

#[tokio::test]
async fn a_second_request_with_the_id_of_an_open_consumer_replaces_it() {
    let (_cluster, mut wire) = start().await;
    for _ in 0..3 {
        wire.subscribe(&consumer(0, "t", Sharing::Exclusive), 1).await.expect("subscribed");
    }
    let other = wire.subscribe(&consumer(1, "t", Sharing::Exclusive), 1).await;
    assert_eq!(code(other), ServerError::ConsumerBusy);
}

#[tokio::test]
async fn a_non_durable_consumer_starts_over_after_a_crash_and_gets_its_nacks_after_a_reconnect() {
    let (cluster, mut wire) = start().await;
    let ledger = four_entries(&mut wire).await;
    let fresh = pb::Subscribe { durable: Some(false), ..consumer(0, "t", Sharing::Exclusive) };
    let client = cluster.client().await;
    // A connection that ends while a busy machine pauses the broker leaves the deletion to the sweep (O9), so the crash is repeated.
    let is_deleted = async || {
        let mut lost = Wire::to(cluster.broker()).await;
        lost.subscribe(&fresh, 100).await.expect("subscribed");
        assert_eq!(lost.ack(ack(true, id((ledger, 9), &[]))).await, None);
        drop(lost);
        let has_ended = async || cluster.metric("geminga_broker_pulsar_connections") == 1;
        eventually("the connection's work has ended", has_ended).await;
        let request = geminga_proto::admin::v1::ListSubscriptionsRequest {
            topic: TOPIC.into(),
            ..Default::default()
        };
        let listed = client.admin().list_subscriptions(request).await.expect("listed");
        listed.into_inner().subscriptions.is_empty()
    };
    eventually("the subscription is deleted", is_deleted).await;

    // A consumer that reconnects names its position.
    let again = pb::Subscribe { start: Some(id((ledger, 0), &[])), ..fresh };
    wire.subscribe(&again, 100).await.expect("subscribed");
    for entry in [0, 4, 8, 9] {
        assert_eq!(wire.receive().await.id.1, entry);
    }
    for acked in [ack(true, id((ledger, 3), &[])), ack(false, id((ledger, 8), &[]))] {
        assert_eq!(wire.ack(acked).await, None);
    }
    wire.write(Kind::Redeliver, &pb::Redeliver::default(), &[]).await;
    assert_eq!([next(&mut wire).await, next(&mut wire).await], [(4, vec![]), (9, vec![])]);
}

#[tokio::test]
async fn a_seek_and_a_send_that_were_given_up_in_a_short_pause_change_nothing() {
    notice_pauses();
    let (cluster, mut late) = start().await;
    let ledger = four_entries(&mut late).await;
    let shared = consumer(0, "t", Sharing::Shared);
    late.succeed(Kind::Subscribe, &shared).await.expect("subscribed");
    let to_the_last = pb::Seek { id: Some(id((ledger, 9), &[])), ..Default::default() };
    late.write(Kind::Seek, &to_the_last, &[]).await;
    late.write(Kind::Send, &pb::Send::default(), &single("late")).await;
    late.socket.shutdown().await.expect("closed");
    // The broker shares this thread.
    std::thread::sleep(STALE_AFTER / 3);
    eventually("the connection's work has ended", async || {
        cluster.metric("geminga_broker_pulsar_connections") == 0
    })
    .await;
    let mut wire = Wire::to(cluster.broker()).await;
    wire.subscribe(&shared, 10).await.expect("subscribed");
    wire.open(&producer(0, "t")).await.expect("opened");
    assert_eq!((next(&mut wire).await.0, wire.publish(&single("c")).await.1), (0, 10));
}

#[tokio::test]
async fn a_consumer_that_hangs_up_in_a_short_pause_leaves_without_a_grace_period() {
    notice_pauses();
    let cluster = Cluster::start_with(|config| {
        listens(config);
        config.limits.consumer_grace = Duration::from_secs(3_600);
    })
    .await;
    let mut gone = Wire::to(cluster.broker()).await;
    four_entries(&mut gone).await;
    let shared = consumer(0, "t", Sharing::Shared);
    gone.subscribe(&shared, 10).await.expect("subscribed");
    assert_eq!(next(&mut gone).await.0, 0);
    gone.socket.shutdown().await.expect("closed");
    // The broker shares this thread.
    std::thread::sleep(STALE_AFTER / 3);
    eventually("its streams have ended", async || cluster.broker().held().streams == 0).await;
    let mut wire = Wire::to(cluster.broker()).await;
    wire.subscribe(&shared, 10).await.expect("subscribed");
    assert_eq!(next(&mut wire).await.0, 0);
}

#[tokio::test]
async fn failover_consumers_share_topics_without_partitions() {
    let (cluster, mut wire) = start().await;
    let mut shares = [0; 2];
    for number in 0..8 {
        let topic = format!("t{number}");
        for worker in 0..2 {
            let asked = consumer(2 * number + worker, &topic, Sharing::Failover);
            let named = pb::Subscribe { name: Some(format!("worker-{worker}")), ..asked };
            wire.subscribe(&named, 1).await.expect("subscribed");
        }
        let mut sender = Wire::to(cluster.broker()).await;
        sender.open(&producer(0, &topic)).await.expect("opened");
        sender.publish(&single("a")).await;
        shares[wire.receive().await.command.consumer_id as usize % 2] += 1;
    }
    assert!(!shares.contains(&0), "{shares:?}");
}
