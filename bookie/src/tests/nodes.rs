//! Ledgers with two copies on one node are counted, and one of the copies is moved (A5).

use std::{collections::BTreeSet, ops::RangeInclusive};

use geminga_ledger::metadata::LedgerState;
use geminga_metadata::keys;
use geminga_proto::{
    ids::{EntryId, LedgerId},
    storage::v1 as wire,
};
use prost::Message;

use super::{cluster::*, harness::World};

pub(super) const LEDGERS: RangeInclusive<u64> = 1..=20;

/// Restarts the bookies from `first` on, each on its node.
async fn name_nodes(cluster: &mut Cluster, first: u32, nodes: &[&str]) {
    for (bookie, node) in (first..).zip(nodes) {
        cluster.nodes[&bookie].bookie.stop().await;
        cluster.kill(bookie);
        (*node).clone_into(&mut cluster.nodes.get_mut(&bookie).expect("known").world.config.node);
        cluster.restart(bookie).await.expect("the bookie starts");
    }
}

pub(super) async fn add_on(cluster: &mut Cluster, bookie: u32, node: &str) {
    let mut world = World::new(u64::from(bookie) + 100);
    node.clone_into(&mut world.config.node);
    cluster.add_in(bookie, world).await;
}

/// Closed ledgers on bookies that name no node.
async fn with_ledgers(bookies: u32) -> Cluster {
    let cluster = Cluster::new(bookies).await;
    for ledger in LEDGERS {
        cluster.ledger(ledger, 10).await;
    }
    eventually!(60, all_are_whole(&cluster).await);
    cluster
}

pub(super) async fn all_are_whole(cluster: &Cluster) -> bool {
    for ledger in LEDGERS {
        if !cluster.is_whole(ledger).await {
            return false;
        }
    }
    true
}

/// The number of ledgers on fewer than three nodes, by their metadata.
pub(super) async fn misplaced(cluster: &Cluster) -> u64 {
    let mut count = 0;
    for ledger in LEDGERS {
        let holders = cluster.holders(ledger).await;
        let nodes: BTreeSet<_> =
            holders.iter().map(|bookie| &cluster.nodes[bookie].world.config.node).collect();
        count += u64::from(nodes.len() < 3);
    }
    count
}

/// The sum over all registrations.
async fn published(cluster: &Cluster) -> u64 {
    let mut sum = 0;
    for bookie in cluster.nodes.keys() {
        sum += cluster.registration(*bookie).await.map_or(0, |found| found.ledgers_misplaced);
    }
    sum
}

pub(super) fn total(cluster: &Cluster, of: impl Fn(&crate::AutoRecoveryMetrics) -> u64) -> u64 {
    cluster.nodes.values().map(|node| of(&node.metrics)).sum()
}

#[tokio::test(start_paused = true)]
async fn ledgers_from_before_nodes_were_named_come_into_line_and_never_lack_a_copy() {
    let mut cluster = with_ledgers(6).await;
    name_nodes(&mut cluster, 1, &["x", "x", "y", "y", "z", "z"]).await;
    let before = misplaced(&cluster).await;
    assert!(before > 5, "{before}");
    eventually!(60, published(&cluster).await == before);
    eventually!(300, {
        assert!(all_are_whole(&cluster).await);
        misplaced(&cluster).await == 0
    });
    eventually!(30, published(&cluster).await == 0);
    let scans = total(&cluster, |metrics| metrics.scans.get());
    cluster.counted.take();
    cluster.counted.take_txns();
    pass(1_800).await;
    assert_eq!((cluster.counted.take(), cluster.counted.take_txns()), (0, 0));
    assert_eq!(total(&cluster, |metrics| metrics.scans.get()), scans);
    assert_eq!(total(&cluster, |metrics| metrics.moved.get()), before, "one move each");
    assert_eq!(total(&cluster, |metrics| metrics.listed_by_audit.get()), 0);
    cluster.kill(1);
    cluster.kill(2);
    for ledger in LEDGERS {
        assert_eq!(cluster.read_all(ledger).await, texts(10));
    }
}

#[tokio::test(start_paused = true)]
async fn ledgers_that_cannot_be_improved_are_counted_and_cost_nothing_until_a_node_is_added() {
    let mut cluster = with_ledgers(4).await;
    name_nodes(&mut cluster, 1, &["x", "x", "y", "y"]).await;
    eventually!(120, published(&cluster).await == 20);
    pass(120).await;
    cluster.counted.take();
    cluster.counted.take_txns();
    pass(1_800).await;
    assert_eq!((cluster.counted.take(), cluster.counted.take_txns()), (0, 0));
    let auditor = cluster.auditor().await.expect("elected");
    assert_eq!(cluster.registration(auditor).await.expect("registered").ledgers_misplaced, 20);
    assert_eq!(cluster.nodes[&auditor].metrics.misplaced.get(), 20);
    let other = auditor % 4 + 1;
    cluster.kill(other);
    pass(60).await;
    assert_eq!(published(&cluster).await, 20, "a bookie that is away keeps its node");
    cluster.restart(other).await.expect("the bookie starts");
    let scans = total(&cluster, |metrics| metrics.scans.get());
    add_on(&mut cluster, 5, "z").await;
    eventually!(300, published(&cluster).await == 0);
    assert!(misplaced(&cluster).await == 0 && all_are_whole(&cluster).await);
    assert_eq!(total(&cluster, |metrics| metrics.scans.get()), scans);
}

#[tokio::test(start_paused = true)]
async fn a_bookie_that_moves_beside_another_costs_one_scan_and_its_ledgers_come_into_line() {
    let mut cluster = with_ledgers(4).await;
    name_nodes(&mut cluster, 1, &["n1", "n2", "n3", "n4"]).await;
    pass(120).await;
    let auditor = cluster.auditor().await.expect("elected");
    let scans = cluster.nodes[&auditor].metrics.scans.get();
    name_nodes(&mut cluster, auditor % 4 + 1, &[&format!("n{auditor}")]).await;
    assert!(misplaced(&cluster).await > 0);
    eventually!(300, misplaced(&cluster).await == 0);
    pass(1_800).await;
    assert_eq!(cluster.nodes[&auditor].metrics.scans.get(), scans + 1);
    assert!(all_are_whole(&cluster).await);
}

/// Three bookies on two nodes, and every ledger on all of them.
pub(super) async fn on_two_nodes() -> Cluster {
    let mut cluster = with_ledgers(3).await;
    name_nodes(&mut cluster, 1, &["x", "x", "y"]).await;
    eventually!(120, published(&cluster).await == 20);
    cluster
}

#[tokio::test(start_paused = true)]
async fn no_copy_moves_while_a_ledger_is_under_replicated_or_auto_recovery_is_paused() {
    let mut cluster = on_two_nodes().await;
    // An open ledger stays listed while its bundle is claimed (A3).
    cluster.create_only(99).await;
    cluster.put(keys::owner(SEGMENT.bundle(bundles(&cluster).await)), Vec::new()).await;
    let listing = wire::UnderReplicated { format: 1, ..Default::default() };
    cluster.put(keys::under_replicated(LedgerId(99)), listing.encode_to_vec()).await;
    add_on(&mut cluster, 4, "z").await;
    pass(300).await;
    assert!(cluster.is_listed(99).await && misplaced(&cluster).await == 20);
    cluster.put(keys::auto_recovery_pause(), Vec::new()).await;
    pass(30).await;
    cluster.delete(keys::under_replicated(LedgerId(99))).await;
    pass(300).await;
    assert_eq!(misplaced(&cluster).await, 20);
    cluster.delete(keys::auto_recovery_pause()).await;
    eventually!(60, published(&cluster).await == 1); // the open ledger is left to its owner
    assert_eq!(misplaced(&cluster).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_ledger_that_stays_listed_holds_up_moves_only_until_repairs_have_come_to_rest() {
    let mut cluster = on_two_nodes().await;
    cluster.put(keys::owner(SEGMENT.bundle(bundles(&cluster).await)), Vec::new()).await;
    let listing = wire::UnderReplicated { format: 1, ..Default::default() };
    for ledger in [98, 99] {
        cluster.create_only(ledger).await;
        cluster.put(keys::under_replicated(LedgerId(ledger)), listing.encode_to_vec()).await;
    }
    add_on(&mut cluster, 4, "z").await;
    pass(400).await;
    cluster.delete(keys::under_replicated(LedgerId(98))).await;
    pass(400).await;
    assert_eq!(misplaced(&cluster).await, 20, "repairs make progress");
    eventually!(300, misplaced(&cluster).await == 0);
    assert!(cluster.is_listed(99).await && all_are_whole(&cluster).await);
}

async fn bundles(cluster: &Cluster) -> u32 {
    let value = cluster.value(&keys::cluster()).await.expect("it is there");
    geminga_metadata::Cluster::decode(&value).expect("valid").bundles
}

#[tokio::test(start_paused = true)]
async fn no_slot_goes_to_a_bookie_that_takes_no_copy_and_it_is_tried_again_later() {
    let mut cluster = on_two_nodes().await;
    add_on(&mut cluster, 4, "z").await;
    cluster.loopback.detach(cluster.incarnation(4));
    pass(700).await; // the fourth attempt is over, and the fifth comes 8 minutes after it
    assert!(misplaced(&cluster).await == 20 && all_are_whole(&cluster).await);
    cluster.counted.take();
    pass(120).await;
    assert_eq!(cluster.counted.take(), 0, "a failed move is not repeated at once");
    let bookie = cluster.nodes[&4].bookie.clone();
    cluster.loopback.attach(bookie.incarnation(), std::sync::Arc::new(bookie));
    eventually!(900, misplaced(&cluster).await == 0);
    assert!(all_are_whole(&cluster).await);
}

#[tokio::test(start_paused = true)]
async fn a_move_that_has_failed_only_briefly_is_soon_repeated() {
    let mut cluster = on_two_nodes().await;
    add_on(&mut cluster, 4, "z").await;
    cluster.loopback.detach(cluster.incarnation(4));
    pass(120).await;
    assert_eq!(misplaced(&cluster).await, 20);
    let bookie = cluster.nodes[&4].bookie.clone();
    cluster.loopback.attach(bookie.incarnation(), std::sync::Arc::new(bookie));
    eventually!(300, misplaced(&cluster).await == 0);
    assert!(all_are_whole(&cluster).await);
}

/// Moves a good part of bookie 1's ledgers away, and returns those. It may drop them after ten minutes, two in each pass.
async fn move_off_the_first(cluster: &mut Cluster) -> Vec<LedgerId> {
    let config = &mut cluster.nodes.get_mut(&1).expect("known").world.config;
    config.gc_unnamed_after = std::time::Duration::from_secs(600);
    config.gc_surveys_max = 2;
    name_nodes(cluster, 1, &["x"]).await;
    pass(120).await;
    add_on(cluster, 4, "z").await;
    eventually!(300, misplaced(cluster).await == 0);
    let mut left = Vec::new();
    for ledger in LEDGERS {
        if !cluster.holders(ledger).await.contains(&1) {
            left.push(LedgerId(ledger));
        }
    }
    assert!(left.len() > 4, "more than a fifth: {left:?}");
    left
}

fn first_has(cluster: &Cluster, ledger: LedgerId) -> bool {
    cluster.nodes[&1].bookie.shared().core().ledgers.has(ledger)
}

#[tokio::test(start_paused = true)]
async fn the_old_copies_are_dropped_without_an_alarm_except_while_their_ledger_is_locked() {
    let mut cluster = on_two_nodes().await;
    let left = move_off_the_first(&mut cluster).await;
    cluster.put(keys::replication_lock(left[0]), b"b2".to_vec()).await;
    eventually!(1_200, left[1..].iter().all(|ledger| !first_has(&cluster, *ledger)));
    pass(300).await;
    assert!(first_has(&cluster, left[0]));
    cluster.delete(keys::replication_lock(left[0])).await;
    eventually!(300, !first_has(&cluster, left[0]));
    assert_eq!(cluster.nodes[&1].world.metrics.gc_refused.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn after_a_restart_the_old_copies_are_dropped_a_few_at_a_time_without_an_alarm() {
    let mut cluster = on_two_nodes().await;
    let left = move_off_the_first(&mut cluster).await;
    name_nodes(&mut cluster, 1, &["x"]).await;
    let kept = || left.iter().filter(|ledger| first_has(&cluster, **ledger)).count();
    eventually!(900, kept() < left.len());
    assert_eq!(kept(), left.len() - 2, "{left:?}");
    eventually!(900, kept() == 0);
    assert_eq!(cluster.nodes[&1].world.metrics.gc_refused.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn that_many_old_copies_are_kept_with_an_alarm_until_the_new_holder_shows_its_own() {
    let mut cluster = on_two_nodes().await;
    let left = move_off_the_first(&mut cluster).await;
    cluster.loopback.detach(cluster.incarnation(4));
    pass(1_800).await;
    assert!(cluster.nodes[&1].world.metrics.gc_refused.get() > 0);
    assert!(left.iter().all(|ledger| first_has(&cluster, *ledger)));
    let bookie = cluster.nodes[&4].bookie.clone();
    cluster.loopback.attach(bookie.incarnation(), std::sync::Arc::new(bookie));
    eventually!(900, left.iter().all(|ledger| !first_has(&cluster, *ledger)));
}

#[tokio::test(start_paused = true)]
async fn records_that_name_a_bookie_without_the_entries_do_not_drop_that_many_copies() {
    let mut cluster = with_ledgers(3).await;
    cluster.put(keys::auto_recovery_pause(), Vec::new()).await;
    let config = &mut cluster.nodes.get_mut(&1).expect("known").world.config;
    config.gc_unnamed_after = std::time::Duration::from_secs(600);
    name_nodes(&mut cluster, 1, &[""]).await;
    cluster.add(4).await;
    pass(120).await;
    for ledger in LEDGERS {
        let mut metadata = cluster.metadata(ledger).await;
        let mut slots = metadata.fragments[0].slots.iter_mut();
        let own = slots.find(|slot| **slot == Some(cluster.incarnation(1))).expect("it is named");
        *own = Some(cluster.incarnation(4));
        cluster.put(keys::ledger(LedgerId(ledger)), metadata.encode().to_vec()).await;
    }
    pass(1_800).await;
    assert!(cluster.nodes[&1].world.metrics.gc_refused.get() > 0);
    assert!(LEDGERS.map(LedgerId).all(|ledger| first_has(&cluster, ledger)));
}

#[tokio::test(start_paused = true)]
async fn copies_that_are_longer_than_their_records_are_kept_and_do_not_hold_up_the_others() {
    let mut cluster = on_two_nodes().await;
    let left = move_off_the_first(&mut cluster).await;
    let (intact, shortened) = left.split_last().expect("there are some");
    for ledger in shortened {
        let mut metadata = cluster.metadata(ledger.0).await;
        metadata.state = LedgerState::Closed { last: Some(EntryId(8)), length: 63 };
        cluster.put(keys::ledger(*ledger), metadata.encode().to_vec()).await;
    }
    name_nodes(&mut cluster, 1, &["x"]).await;
    pass(1_800).await;
    assert!(cluster.nodes[&1].world.metrics.gc_refused.get() > 0);
    assert!(shortened.iter().all(|ledger| first_has(&cluster, *ledger)));
    assert!(!first_has(&cluster, *intact));
}
