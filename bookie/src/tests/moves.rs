//! A move is safe whatever its target, its lock and its CAS do (A5).

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use futures::FutureExt;
use geminga_metadata::{Key, MetadataStore, Op, StoreError, Txn, keys};
use geminga_proto::{Feature, ids::LedgerId};
use parking_lot::Mutex;
use prost::Message;

use super::{
    cluster::*,
    nodes::{LEDGERS, add_on, all_are_whole, misplaced, on_two_nodes, total},
};

/// Every ledger is about to move to bookie 4.
async fn before_the_moves() -> Cluster {
    let mut cluster = on_two_nodes().await;
    add_on(&mut cluster, 4, "z").await;
    cluster
}

/// The ledger whose key of this kind the transaction changes.
fn changed(txn: &Txn, key: fn(LedgerId) -> Key) -> Option<LedgerId> {
    LEDGERS.map(LedgerId).find(|id| txn.changes.iter().any(|op| *op.key() == key(*id)))
}

fn unlock(ledger: LedgerId) -> Txn {
    Txn::new().then(Op::Delete(keys::replication_lock(ledger)))
}

#[tokio::test(start_paused = true)]
async fn no_copy_moves_to_a_bookie_whose_version_ignores_locks_until_it_is_upgraded() {
    let cluster = before_the_moves().await;
    let mut old = cluster.registration(4).await.expect("registered");
    old.feature_level = Feature::LockedCopies.level() - 1;
    cluster.counted.replaced.lock().insert(keys::available("b4"), old.encode_to_vec().into());
    pass(900).await;
    assert_eq!(misplaced(&cluster).await, 20);
    assert_eq!(total(&cluster, |metrics| metrics.bytes.get()), 0);
    cluster.counted.replaced.lock().clear();
    eventually!(120, misplaced(&cluster).await == 0);
}

#[tokio::test(start_paused = true)]
async fn copies_that_were_made_under_a_lost_lock_get_no_slot() {
    let cluster = before_the_moves().await;
    let store = cluster.store.clone();
    *cluster.counted.on_txn.lock() = Some(Box::new(move |txn| {
        let store = store.clone();
        async move {
            if let Some(ledger) = changed(&txn, keys::ledger) {
                store.txn(unlock(ledger)).await?;
            }
            store.txn(txn).await
        }
        .boxed()
    }));
    pass(300).await;
    assert!(total(&cluster, |metrics| metrics.bytes.get()) > 0);
    assert!(misplaced(&cluster).await == 20 && all_are_whole(&cluster).await);
    *cluster.counted.on_txn.lock() = None;
    eventually!(900, misplaced(&cluster).await == 0);
}

/// The replicator's view of a CAS that has committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cas {
    Answered,
    /// Unanswered, and the repetition finds the lock gone.
    LockLost,
    /// Unanswered, and the repetition is refused.
    Doubtful,
}

/// The first move commits, and from then on its target shows no copy. Returns its ledger. No listing is stored while `refuses` is
/// set.
async fn lose_the_first_target(cluster: &Cluster, cas: Cas, refuses: Arc<AtomicBool>) -> LedgerId {
    let (store, loopback) = (cluster.store.clone(), cluster.loopback.clone());
    let (target, first) = (cluster.incarnation(4), Arc::new(Mutex::new(None)));
    let noted = Arc::clone(&first);
    *cluster.counted.on_txn.lock() = Some(Box::new(move |txn| {
        let (store, loopback) = (store.clone(), loopback.clone());
        let moved = changed(&txn, keys::ledger);
        let first = moved.filter(|ledger| noted.lock().replace(*ledger).is_none());
        let is_refused = (moved.is_some() && first.is_none() && cas == Cas::Doubtful)
            || (changed(&txn, keys::under_replicated).is_some() && refuses.load(Ordering::Relaxed));
        async move {
            if is_refused {
                return Err(StoreError::Refused("by the test".to_owned()));
            }
            let outcome = store.txn(txn).await;
            let Some(ledger) = first else { return outcome };
            loopback.detach(target);
            match cas {
                Cas::Answered => return outcome,
                Cas::LockLost => drop(store.txn(unlock(ledger)).await?),
                Cas::Doubtful => {}
            }
            Err(StoreError::Unknown("by the test".to_owned()))
        }
        .boxed()
    }));
    eventually!(300, first.lock().is_some());
    let ledger = first.lock().expect("it has moved");
    assert!(cluster.holders(ledger.0).await.contains(&4));
    ledger
}

async fn is_locked(cluster: &Cluster, ledger: LedgerId) -> bool {
    cluster.value(&keys::replication_lock(ledger)).await.is_some()
}

#[tokio::test(start_paused = true)]
async fn a_ledger_whose_new_holder_shows_no_copy_is_listed_however_the_cas_was_answered() {
    for cas in [Cas::Answered, Cas::LockLost, Cas::Doubtful] {
        let cluster = before_the_moves().await;
        let ledger = lose_the_first_target(&cluster, cas, Arc::default()).await;
        pass(30).await;
        assert!(cluster.is_listed(ledger.0).await, "{cas:?}");
        let bookie = cluster.nodes[&4].bookie.clone();
        cluster.loopback.attach(bookie.incarnation(), Arc::new(bookie));
        eventually!(120, cluster.is_whole(ledger.0).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_moved_ledger_that_cannot_be_listed_stays_locked_until_it_is() {
    let cluster = before_the_moves().await;
    let refuses = Arc::new(AtomicBool::new(true));
    let ledger = lose_the_first_target(&cluster, Cas::Answered, Arc::clone(&refuses)).await;
    pass(120).await;
    assert!(is_locked(&cluster, ledger).await && !cluster.is_listed(ledger.0).await);
    refuses.store(false, Ordering::Relaxed);
    eventually!(30, cluster.is_listed(ledger.0).await && !is_locked(&cluster, ledger).await);
}
