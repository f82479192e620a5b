//! Requests that reach the broker, or still wait in it, after their client has given them up (O9).

use geminga_metadata::{MetadataStore, keys};

use super::{
    transactions::{
        KAFKA_3_0, LATEST, MARKER, TIMEOUT_MS, Transactional, UNCOMMITTED, records, stable_at,
        started, taking,
    },
    *,
};
use crate::harness::{Cluster, STALE_AFTER, eventually, notice_pauses};

#[tokio::test]
async fn a_late_end_or_init_on_a_connection_that_the_producer_has_left_changes_nothing() {
    let cluster = Cluster::start_with(listens).await;
    let mut late_init = Wire::to(cluster.broker()).await;
    assert_eq!(late_init.create("t", 1, &[]).await, Code::NONE);
    let mut producer = Transactional::init(cluster.broker(), "id").await;
    producer.send(&["no"]).await;
    // The client's timeout.
    tokio::time::sleep(STALE_AFTER + STALE_AFTER / 10).await;
    let mut late_end = std::mem::replace(&mut producer.wire, Wire::to(cluster.broker()).await);
    assert_eq!(producer.end(false).await, Code::NONE);
    producer.send(&["debit"]).await;
    late_end.send_in(KAFKA_3_0.2, &producer.ending(false)).await;
    late_init.send(&taking("id", TIMEOUT_MS)).await;
    assert_eq!((late_end.answer().await, late_init.answer().await), (None, None));
    producer.transact(&["credit"], true).await;
    let read = stable_at(cluster.broker(), 0, 3).await;
    assert_eq!(read, records(&[(0, MARKER), (1, "debit"), (2, "credit")]));
}

#[tokio::test]
async fn a_batch_that_waits_for_its_partition_is_dropped_when_its_client_has_given_up() {
    let (mut cluster, mut wire) = started(&[]).await;
    assert_eq!(wire.produce("t", 0, plain(&["before"])).await, (Code::NONE, 0));
    cluster.kill().await;
    let registration = cluster.store.get(&keys::broker("broker-0")).await.expect("read").1;
    let lease = registration.and_then(|found| found.lease).expect("it has not expired yet");
    cluster.store.revoke_lease(lease).await.expect("revoked");
    cluster.cut_bookies_off(true);
    cluster.start_broker(|settings| listens(&mut settings.broker)).await;
    let mut late = Wire::to(cluster.broker()).await;
    // The second one is larger than any buffer of the broker, and hides the end of the connection.
    for value in ["late", &"later".repeat(4_000)] {
        late.send(&produce("t", 0, plain(&[value]))).await;
    }
    late.0.shutdown().await.expect("closed");
    assert_eq!(late.answer().await, None);
}

#[tokio::test]
async fn batches_without_acks_are_stored_however_long_ago_their_client_has_left() {
    /// More than a connection reads ahead.
    const BATCHES: i64 = 200;
    let (cluster, mut wire) = started(&[]).await;
    assert_eq!(wire.produce("t", 0, plain(&["before"])).await, (Code::NONE, 0));
    cluster.cut_bookies_off(true);
    for _ in 0..BATCHES {
        wire.send(&ProduceRequest { acks: 0, ..produce("t", 0, plain(&["x"])) }).await;
    }
    wire.0.shutdown().await.expect("closed");
    // A later request shows when those are as old as one that is given up.
    let mut later = Wire::to(cluster.broker()).await;
    later.send(&produce("t", 1, plain(&["given up"]))).await;
    later.0.shutdown().await.expect("closed");
    assert_eq!(later.answer().await, None);
    cluster.cut_bookies_off(false);
    eventually("all are stored", async || {
        Wire::to(cluster.broker()).await.offset(UNCOMMITTED, 0, LATEST).await == 1 + BATCHES
    })
    .await;
}

#[tokio::test]
async fn a_request_that_was_given_up_in_a_pause_too_short_for_an_absence_changes_nothing() {
    notice_pauses();
    let (cluster, mut late_batch) = started(&[]).await;
    let mut producer = Transactional::init(cluster.broker(), "id").await;
    producer.send(&["debit"]).await;
    let abort = producer.ending(false);
    producer.wire.send_in(KAFKA_3_0.2, &abort).await;
    late_batch.send(&produce("t", 0, plain(&["late"]))).await;
    for wire in [&mut producer.wire, &mut late_batch] {
        wire.0.shutdown().await.expect("closed");
    }
    // The broker shares this thread.
    std::thread::sleep(STALE_AFTER / 3);
    assert_eq!((producer.wire.answer().await, late_batch.answer().await), (None, None));
    producer.wire = Wire::to(cluster.broker()).await;
    producer.transact(&["credit"], true).await;
    let read = stable_at(cluster.broker(), 0, 2).await;
    assert_eq!(read, records(&[(0, "debit"), (1, "credit")]));
}
