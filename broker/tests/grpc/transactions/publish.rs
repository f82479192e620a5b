//! Publishing in transactions: streams, single calls and Send; refusals; a segment that changes its owner.

use geminga_managed_ledger::{Joiner, ProducerIdentity, ProducerOpen, PublishBatch};
use geminga_proto::{
    Feature,
    ids::Epoch,
    reason::Reason,
    txn::TxnId,
    v1::{
        Batch, OpenPublish, PublishRequest, SendRequest, messages_client::MessagesClient,
        publish_reply::Reply,
    },
};
use tonic::Status;

use crate::{
    access,
    harness::{Client, Cluster, Pair, Producer, batch, eventually, refused},
    messages::message,
    newer::kill_and_hold_level,
};

const TOPIC: &str = "public/default/t";

async fn started() -> (Cluster, Client) {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    (cluster, client)
}

/// Starts a broker in place of a killed one, and waits until it serves the topic.
async fn start_again(cluster: &mut Cluster) -> Client {
    cluster.start_broker(|_| {}).await;
    let client = cluster.client().await;
    let open = OpenPublish { topic: TOPIC.into(), ..OpenPublish::default() };
    eventually("it is served", async || client.open_producer(open.clone()).await.is_ok()).await;
    client
}

/// Publishes one message in a single call.
async fn publish(client: &Client, txn: &str, segment: u32, name: &str) -> Result<(), Status> {
    let request = PublishRequest {
        topic: TOPIC.into(),
        segment: Some(segment),
        producer_name: name.into(),
        batch: Some(Batch { txn: txn.into(), ..batch(0, 1, "single") }),
        ..PublishRequest::default()
    };
    client.publisher().publish(request).await.map(drop)
}

/// Reads the refusal of the next batch, and continues the producer's sequences from the last accepted one.
async fn refusal(producer: &mut Producer) -> Option<Reason> {
    loop {
        match producer.raw.reply().await.expect("the stream stays open") {
            Some(Reply::Refused(refused)) => {
                producer.last = refused.pushed_sequence;
                return Reason::parse(&refused.reason);
            }
            Some(Reply::Credit(_)) => {}
            other => panic!("not refused: {other:?}"),
        }
    }
}

#[tokio::test]
async fn batches_of_many_transactions_keep_their_order_on_one_stream() {
    let (_cluster, client) = started().await;
    let mut txns = vec![String::new()];
    for _ in 0..7 {
        txns.push(client.begin().await);
    }
    let mut producer = client.producer(TOPIC).await;
    for txn in txns.iter().cycle().take(24) {
        producer.send_in(txn, 1, "x").await;
    }
    for offset in 0..24 {
        assert_eq!(producer.receipt().await.base_offset, offset);
    }
    assert_eq!(client.committed(TOPIC, 0).await, (vec![0], 1));
    for (n, txn) in txns.iter().enumerate().skip(1) {
        client.end(txn, n % 2 == 0).await.expect("ended");
    }
    assert_eq!(client.until_stable(TOPIC, 0, 24).await, (0..24).step_by(2).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_producer_goes_on_after_a_batch_of_an_ended_transaction_is_refused() {
    let (_cluster, client) = started().await;
    let (mut producer, ended) = (client.producer(TOPIC).await, client.begin().await);
    producer.publish_in(&ended, 1, "aborted").await;
    client.abort(&ended).await;
    client.until_stable(TOPIC, 0, 1).await;
    producer.send_in(&ended, 1, "late").await;
    producer.send(1, "chained").await;
    assert_eq!(refusal(&mut producer).await, Some(Reason::TxnNotOpen));
    assert_eq!(refusal(&mut producer).await, Some(Reason::OutOfSequence));
    let next = client.begin().await;
    assert_eq!(producer.publish(1, "plain").await.base_offset, 1);
    assert_eq!(producer.publish_in(&next, 1, "next").await.base_offset, 2);
    client.commit(&next).await;
    assert_eq!(client.until_stable(TOPIC, 0, 3).await, [1, 2]);
}

#[tokio::test]
async fn single_calls_and_send_publish_in_a_transaction_on_the_segments_of_two_brokers() {
    let pair = Pair::start(|_| {}).await;
    let client = pair.cluster.client().await;
    client.topic(TOPIC, 16).await;
    let segment = pair.segment_of_other(TOPIC).await;
    for commit in [false, true] {
        let txn = client.begin().await;
        for segment in 0..16 {
            publish(&client, &txn, segment, "").await.expect("stored");
        }
        let request = SendRequest {
            topic: TOPIC.into(),
            messages: vec![message("k", "sent")],
            segment: Some(segment),
            txn: txn.clone(),
            ..SendRequest::default()
        };
        MessagesClient::new(client.channel.clone()).send(request).await.expect("stored");
        assert_eq!(client.committed(TOPIC, segment).await.0, [0u64; 0]);
        client.end(&txn, commit).await.expect("ended");
    }
    assert_eq!(client.until_stable(TOPIC, segment, 4).await, [2, 3]);
    for other in (0..16).filter(|other| *other != segment) {
        assert_eq!(client.until_stable(TOPIC, other, 2).await, [1]);
    }
}

#[tokio::test]
async fn a_named_producer_and_a_malformed_id_are_refused() {
    let (_cluster, client) = started().await;
    let txn = client.begin().await;
    assert_eq!(refused(publish(&client, &txn, 0, "named").await), Reason::InvalidRequest);
    assert_eq!(refused(publish(&client, "3-0-x", 0, "").await), Reason::InvalidRequest);
    let open =
        OpenPublish { topic: TOPIC.into(), producer_name: "named".into(), ..Default::default() };
    let mut named = client.open_producer(open).await.expect("opened");
    named.send_in(&txn, 1, "x").await;
    assert_eq!(refusal(&mut named).await, Some(Reason::InvalidRequest));
    let mut session = client.producer(TOPIC).await;
    session.send_in("3-0-x", 1, "x").await;
    assert_eq!(refusal(&mut session).await, Some(Reason::InvalidRequest));
    assert_eq!(session.publish(1, "first").await.base_offset, 0);
}

#[tokio::test]
async fn another_principal_cannot_publish_in_a_transaction_that_the_segment_has_joined() {
    let cluster = Cluster::start_with(access::on).await;
    cluster.client().await.topic(TOPIC, 1).await;
    let alice = cluster.showing(&cluster.user("alice", &["publish public"]).await).await;
    let bob = cluster.showing(&cluster.user("bob", &["publish public"]).await).await;
    let txn = alice.begin().await;
    publish(&alice, &txn, 0, "").await.expect("stored");
    assert_eq!(refused(publish(&bob, &txn, 0, "").await), Reason::PermissionDenied);
}

#[tokio::test]
async fn a_transaction_goes_on_at_the_next_owner() {
    let (mut cluster, client) = started().await;
    let txn = client.begin().await;
    publish(&client, &txn, 0, "").await.expect("stored");
    cluster.kill().await;
    let client = start_again(&mut cluster).await;
    eventually("it has joined", async || publish(&client, &txn, 0, "").await.is_ok()).await;
    assert_eq!(client.committed(TOPIC, 0).await, (vec![], 0));
    client.commit(&txn).await;
    assert_eq!(client.until_stable(TOPIC, 0, 2).await, [0, 1]);
}

#[tokio::test]
async fn a_load_aborts_an_open_transaction_of_a_coordinator_that_is_lost() {
    let (mut cluster, client) = started().await;
    client.producer(TOPIC).await.publish(1, "plain").await;
    let ledger = cluster.take_over(TOPIC).await;
    let id = TxnId { coordinator: 3, generation: 0, epoch: Epoch(0), counter: 1 };
    let joiner = Joiner { transaction: &Default::default(), principal: "", subscription: "" };
    ledger.begin_join().admit(id, joiner).expect("joined");
    let open = ledger.open_producer(ProducerOpen::shared(ProducerIdentity::Session, 0)).await;
    let sent = batch(0, 1, "unknown");
    let stored = ledger.publish(PublishBatch {
        producer: open.expect("opened").id,
        stream_number: 0,
        connection: 0,
        prev: 0,
        lo: 1,
        hi: 1,
        count: 1,
        format: sent.format,
        codec: 0,
        uncompressed_size: sent.uncompressed_size,
        index: sent.index.unwrap_or_default(),
        payload: sent.payload,
        expected_offset: None,
        layout_epoch: 0,
        addressee: None,
        divisible_bytes: None,
        checkpoint: Default::default(),
        txn: Some(id),
        traceparent: String::new(),
        trace: None,
        permit: geminga_runtime::budget::ByteBudget::new(1).acquire(1).await,
    });
    stored.await.expect("stored");
    cluster.kill().await;
    assert_eq!(start_again(&mut cluster).await.until_stable(TOPIC, 0, 2).await, [0]);
}

#[tokio::test]
async fn a_segment_reports_its_open_transactions_only_while_it_has_some() {
    let (cluster, client) = started().await;
    let txn = client.begin().await;
    publish(&client, &txn, 0, "").await.expect("stored");
    let series = format!(r#"segment_open_transactions{{topic="{TOPIC}",segment="0"}} 1"#);
    eventually("it is reported", async || cluster.registry.encode().contains(&series)).await;
    client.commit(&txn).await;
    let is_gone = async || !cluster.registry.encode().contains("segment_open_transactions{");
    eventually("the series is removed", is_gone).await;
}

#[tokio::test]
async fn no_batch_of_a_transaction_is_stored_while_an_older_broker_runs() {
    let (mut cluster, client) = started().await;
    let txn = client.begin().await;
    kill_and_hold_level(&mut cluster, Feature::Transactions.level() - 1).await;
    let client = start_again(&mut cluster).await;
    assert_eq!(refused(publish(&client, &txn, 0, "").await), Reason::InvalidRequest);
    assert_eq!(client.producer(TOPIC).await.publish(1, "first").await.base_offset, 0);
}
