//! Servers that die and come back.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use geminga_metadata::{
    Change, Committed, Compare, EtcdConfig, EtcdStore, LeaseKeeper, MetadataStore, Op, Revision,
    SharedStore, StoreError, Txn, Watch, WatchError, commit, etcd_api::StatusRequest,
};
use geminga_runtime::tasks::Tasks;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::{harness::Etcd, key, next_names, put};

const PREFIX: &str = "/geminga/a/";
const WRITERS: usize = 4;
const TTL: Duration = Duration::from_secs(6);

/// Increments one key until it is stopped, and returns the final count. It is the only writer of its key, so a conflict means that
/// an earlier attempt of the same transaction committed.
async fn count_up(store: SharedStore, name: String, settled: &AtomicU64, stop: &AtomicBool) -> u64 {
    let (mut value, mut condition) = (0_u64, Compare::Absent(key(&name)));
    while !stop.load(Ordering::SeqCst) {
        let next = value + 1;
        let txn = Txn::new().when(condition).then(Op::put(key(&name), next.to_string()));
        let revision = match commit(&store, &txn, &CancellationToken::new()).await {
            Committed::Done(revision) => revision,
            Committed::Conflict { found, .. } => {
                let found = found[0].clone().expect("an earlier try made it");
                assert_eq!(found.value, next.to_string(), "another value than the one tried");
                found.mod_revision
            }
            other => panic!("{other:?}"),
        };
        condition = Compare::ModRevision(key(&name), revision);
        value = next;
        settled.fetch_add(1, Ordering::SeqCst);
    }
    value
}

async fn settles(settled: &AtomicU64, count: u64) {
    let target = settled.load(Ordering::SeqCst) + count;
    while settled.load(Ordering::SeqCst) < target {
        sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn the_death_of_the_leader_loses_and_repeats_no_transaction_and_no_lease() {
    let mut etcd = Etcd::start(3, &[]).await;
    let (settled, stop) = (AtomicU64::new(0), AtomicBool::new(false));
    let mut writers = Vec::new();
    for n in 0..WRITERS {
        let mut config = EtcdConfig::new(etcd.endpoints(), PREFIX);
        config.first = n;
        let store: SharedStore = Arc::new(EtcdStore::connect(config).await.expect("configured"));
        writers.push(count_up(store, format!("count/{n}"), &settled, &stop));
    }
    let tasks = Tasks::new("lease");
    let keeper = LeaseKeeper::start(Arc::new(etcd.store(PREFIX).await), TTL, &tasks);
    let lease = keeper.held().await;
    let faults = async {
        settles(&settled, 100).await;
        let leader = etcd.leader().await;
        etcd.kill(leader);
        settles(&settled, 100).await;
        stop.store(true, Ordering::SeqCst);
    };
    let everything = async { tokio::join!(futures::future::join_all(writers), faults).0 };
    let reached = timeout(Duration::from_secs(60), everything).await.expect("a leader is elected");
    assert!(keeper.current() == lease && keeper.confirmed_within(TTL), "{keeper:?}");
    keeper.end().await;

    // Every value was written exactly once, in order, whatever answer its writer received.
    let store = etcd.store(PREFIX).await;
    let (now, _) = store.get(&key("count/0")).await.expect("read");
    let mut watch = store.watch(&key("count/"), Revision(1)).await.expect("watch");
    let mut counts = [0_u64; WRITERS];
    while counts.iter().sum::<u64>() < reached.iter().sum() {
        for change in watch.next().await.expect("goes on") {
            let Change::Put(found) = change else { panic!("{change:?}") };
            assert!(found.mod_revision <= now);
            let name = found.key.to_string();
            let writer = name.trim_start_matches("count/").parse::<usize>().expect("a number");
            counts[writer] += 1;
            assert_eq!(found.value, counts[writer].to_string(), "of writer {writer}");
        }
    }
    assert_eq!(counts[..], reached[..]);
}

#[tokio::test]
async fn an_election_ends_a_change_that_went_to_the_dead_leader_and_fails_no_read() {
    let mut etcd = Etcd::start(3, &[]).await;
    let leader = etcd.leader().await;
    let mut config = EtcdConfig::new([&etcd.endpoints()[(leader + 1) % 3]], PREFIX);
    config.request_deadline = Duration::from_secs(60);
    let store = EtcdStore::connect(config).await.expect("configured");
    put(&store, "a", "x").await;
    etcd.kill(leader);
    let (read, change) = (key("a"), Txn::new().then(Op::put(key("b"), "x")));
    let (found, changed) = tokio::join!(store.get(&read), store.txn(change));
    assert!(found.expect("the read waits for the new leader").1.is_some());
    match changed {
        Err(StoreError::Unknown(why)) => assert!(why.contains("has lost the leader"), "{why}"),
        // On a slow machine the election can come first.
        changed => drop(changed.expect("the new leader takes it")),
    }
}

#[tokio::test]
async fn a_member_without_a_quorum_is_left_for_one_that_has_a_leader() {
    // The harness cannot part members from each other, so a second cluster plays the majority.
    let (mut minority, majority) = (Etcd::start(2, &[]).await, Etcd::start(1, &[]).await);
    minority.kill(1);
    let mut member = minority.admin(0).maintenance();
    while member.status(StatusRequest {}).await.expect("answered").into_inner().leader != 0 {
        sleep(Duration::from_millis(20)).await;
    }
    let endpoints = [minority.endpoints().remove(0), majority.endpoints().remove(0)];
    let mut config = EtcdConfig::new(endpoints, PREFIX);
    config.request_deadline = Duration::from_secs(60);
    put(&EtcdStore::connect(config).await.expect("configured"), "a", "x").await;
}

#[tokio::test]
async fn a_watch_goes_on_after_the_server_restarted() {
    let mut etcd = Etcd::start(1, &[]).await;
    let store = etcd.store(PREFIX).await;
    let first = put(&store, "w/1", "x").await;
    let mut watch = store.watch(&key("w/"), first).await.expect("watch");
    assert_eq!(next_names(&mut *watch).await, ["w/1"]);
    etcd.kill(0);
    assert_eq!(watch.next().await, Err(WatchError::Lost));
    assert!(store.watch(&key("w/"), first).await.is_err(), "nobody is there");
    etcd.run(0);
    etcd.ready().await;
    let second = put(&*retried(&etcd).await, "w/2", "x").await;
    assert!(second > first);
    let mut watch: Box<dyn Watch> = loop {
        match store.watch(&key("w/"), Revision(first.0 + 1)).await {
            Ok(watch) => break watch,
            Err(_) => sleep(Duration::from_millis(10)).await,
        }
    };
    assert_eq!(next_names(&mut *watch).await, ["w/2"]);
}

/// A store with a new connection.
async fn retried(etcd: &Etcd) -> SharedStore {
    Arc::new(etcd.store(PREFIX).await)
}
