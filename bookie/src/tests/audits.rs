//! The auditor watches the ledgers that concern it, and scans all ledgers only when it has a reason (A1, DC1, MD2).

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use geminga_ledger::{LedgerMetadata, LedgerState, Nonce};
use geminga_metadata::{MetadataStore, RetiredIds, SharedStore, keys};
use geminga_proto::ids::LedgerId;

use super::{cluster::*, counted_store::CountedStore};
use crate::{AutoRecoveryConfig, auto_recovery::is_settled, journal::format::Bound};

const LEDGERS: u64 = 200;
const HOUR: u64 = 3_600;

/// Four bookies whose auditor has begun, and empty, closed ledgers on the first three.
async fn audited(change: impl FnOnce(&mut AutoRecoveryConfig)) -> Cluster {
    let mut cluster = Cluster::new(0).await;
    cluster.config.forget_after = Duration::from_secs(HOUR / 2);
    change(&mut cluster.config);
    for bookie in 1..=4 {
        cluster.add(bookie).await;
    }
    cluster.ledger(1, 0).await;
    for ledger in 1..=LEDGERS {
        put_on(&cluster, ledger, [1, 2, 3]).await;
    }
    pass(120).await;
    assert_eq!((scans(&cluster), cluster.auditor().await), (1, Some(1)));
    cluster.counted.take();
    cluster
}

/// Puts a ledger like the first one on these bookies; 0 is a vacant slot.
async fn put_on(cluster: &Cluster, ledger: u64, bookies: [u32; 3]) {
    let mut metadata = LedgerMetadata { id: LedgerId(ledger), ..cluster.metadata(1).await };
    metadata.fragments[0].slots = bookies.map(|n| (n > 0).then(|| cluster.incarnation(n))).to_vec();
    put(cluster, &metadata).await;
}

async fn put(cluster: &Cluster, metadata: &LedgerMetadata) {
    cluster.put(keys::ledger(metadata.id), metadata.encode().to_vec()).await;
}

async fn delete(cluster: &Cluster, ledger: u64, at_ms: u64) {
    put(cluster, &cluster.metadata(ledger).await.deleted(Nonce([1; 16]), at_ms).expect("closed"))
        .await;
}

fn scans(cluster: &Cluster) -> u64 {
    cluster.nodes.values().map(|node| node.metrics.scans.get()).sum()
}

fn forgotten(cluster: &Cluster) -> u64 {
    cluster.nodes.values().map(|node| node.metrics.forgotten.get()).sum()
}

async fn names(cluster: &Cluster, ledger: u64, bookie: u32) -> bool {
    cluster.holders(ledger).await.contains(&bookie)
}

fn mute(cluster: &Cluster) {
    cluster.counted.is_mute.store(true, Ordering::Relaxed);
    cluster.store.cut_watches();
}

#[tokio::test(start_paused = true)]
async fn only_ledgers_that_need_something_are_read() {
    let cluster = audited(|_| ()).await;
    delete(&cluster, 7, 1_000).await;
    put_on(&cluster, 900, [2, 3, 4]).await;
    pass(HOUR / 3).await;
    assert_eq!((cluster.counted.take(), forgotten(&cluster)), (0, 0));
    pass(HOUR).await;
    assert_eq!((cluster.counted.take(), forgotten(&cluster)), (1, 1));
    put_on(&cluster, 901, [1, 2, 0]).await;
    eventually!(120, cluster.is_whole(901).await);
    assert!(cluster.counted.take() < 10);
}

#[tokio::test(start_paused = true)]
async fn an_absent_bookie_costs_one_scan_to_find_its_ledgers_and_one_to_verify() {
    let cluster = audited(|_| ()).await;
    put_on(&cluster, 900, [2, 3, 4]).await;
    cluster.kill(4);
    pass(HOUR).await;
    assert!(!names(&cluster, 900, 4).await && !cluster.is_lost(cluster.incarnation(4)).await);
    assert_eq!(cluster.counted.take() / LEDGERS, 2);
    // One that was planned long ago.
    put_on(&cluster, 901, [2, 3, 4]).await;
    eventually!(120, !names(&cluster, 901, 4).await);
}

#[tokio::test(start_paused = true)]
async fn a_drain_costs_one_scan_to_find_its_ledgers_and_two_to_verify() {
    let cluster = audited(|_| ()).await;
    put_on(&cluster, 900, [2, 3, 4]).await;
    cluster.drain(4, 1).await;
    eventually!(300, cluster.wish(4).await.proof_revision > 0);
    assert_eq!(cluster.counted.take() / LEDGERS, 3);
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_was_cut_goes_on_and_lost_history_costs_one_scan() {
    let cluster = audited(|_| ()).await;
    cluster.store.cut_watches();
    put_on(&cluster, 900, [1, 2, 0]).await;
    eventually!(120, cluster.is_whole(900).await);
    assert_eq!(scans(&cluster), 1);
    cluster.store.cut_watches();
    put_on(&cluster, 901, [1, 2, 0]).await;
    put_on(&cluster, 902, [1, 2, 3]).await;
    cluster.store.compact(cluster.store.revision());
    eventually!(120, cluster.is_whole(901).await);
    assert_eq!(scans(&cluster), 2);
}

#[tokio::test(start_paused = true)]
async fn the_routine_scan_finds_changes_that_the_watch_missed() {
    let cluster = audited(|config| config.idle_scan_interval = Duration::from_secs(HOUR)).await;
    mute(&cluster);
    put_on(&cluster, 900, [1, 2, 0]).await;
    delete(&cluster, 7, 0).await; // as the first release does
    pass(HOUR / 2).await;
    assert!(!cluster.is_whole(900).await);
    pass(2 * HOUR).await;
    assert!(cluster.is_whole(900).await && forgotten(&cluster) == 1);
}

#[tokio::test(start_paused = true)]
async fn the_silence_of_a_watch_proves_no_drain() {
    let cluster = audited(|_| ()).await;
    mute(&cluster);
    cluster.drain(4, 1).await;
    pass(40).await; // between the two scans
    put_on(&cluster, 900, [2, 3, 4]).await;
    eventually!(600, cluster.wish(4).await.proof_revision > 0);
    assert!(!names(&cluster, 900, 4).await);
}

#[tokio::test(start_paused = true)]
async fn more_than_the_auditor_remembers_is_done_in_parts() {
    let cluster = audited(|config| config.remembered_max = 10).await;
    for ledger in 11..=45 {
        delete(&cluster, ledger, 1_000).await;
        put_on(&cluster, 900 + ledger, [2, 3, 4]).await;
    }
    cluster.drain(4, 1).await;
    eventually!(30, cluster.wish(4).await.ledgers_left == 35);
    eventually!(600, cluster.wish(4).await.proof_revision > 0);
    for ledger in 911..=945 {
        assert!(!names(&cluster, ledger, 4).await);
    }
    pass(HOUR).await;
    assert_eq!(forgotten(&cluster), 35);
    let retired = cluster.store.get(&RetiredIds::key()).await.expect("read").1;
    assert_eq!(RetiredIds::new(retired).highest().0, 45);
    assert!((8..=12).contains(&scans(&cluster)), "{}", scans(&cluster));
}

#[tokio::test(start_paused = true)]
async fn a_bookie_in_limbo_reads_only_the_open_ledger_that_it_waits_for() {
    let cluster = audited(|_| ()).await;
    let closed = cluster.metadata(7).await;
    put(&cluster, &LedgerMetadata { state: LedgerState::Open, ..closed.clone() }).await;
    let counted = Arc::new(CountedStore::new(cluster.store.clone()));
    let (store, mut open): (SharedStore, _) = (counted.clone(), Vec::new());
    let bound = Bound { generation: 0, revision: cluster.store.revision().0 };
    let mut look = async || {
        let settled = is_settled(&store, cluster.incarnation(1), bound, &mut open).await;
        (settled.expect("the store answers"), counted.take())
    };
    assert_eq!(look().await, (false, LEDGERS));
    assert_eq!(look().await, (false, 1));
    put(&cluster, &closed).await;
    assert_eq!(look().await, (true, 1 + LEDGERS));
}
