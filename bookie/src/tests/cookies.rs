//! Cookies decide which incarnation a directory may serve as (D7).

use std::{sync::Arc, time::Duration};

use geminga_ledger::bookie_rpc::{AddAnswer, EntryAnswer, Unknown};
use geminga_metadata::{Backup, BackupReader, MemoryStore, MetadataStore, Op, Txn, keys};
use geminga_proto::storage::v1 as wire;
use geminga_runtime::disk::MemoryDisk;
use prost::Message;

use super::harness::*;
use crate::{CookieError, StartError};

fn cookie_error(result: Result<crate::Bookie, StartError>) -> CookieError {
    match result {
        Err(StartError::Cookie(error)) => error,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn an_empty_volume_behind_an_old_name_is_refused_and_repair_revokes_the_old_incarnation() {
    let mut world = World::new(1);
    let old = world.started().await;
    let old_number = old.incarnation();
    old.kill();
    world.disk = MemoryDisk::new(64 << 20, world.random.fork());
    let error = cookie_error(world.start().await);
    assert_eq!(
        error,
        CookieError::EmptyVolume { bookie: "b1".to_owned(), incarnation: old_number }
    );
    world.config.take_new_incarnation = true;
    let new = world.started().await;
    assert!(new.incarnation() > old_number);
    assert_eq!(add(&new, 1, 0).await, AddAnswer::Ok);
    let (_, cookie) = world.store.get(&keys::cookie("b1")).await.expect("the store answers");
    let cookie = wire::Cookie::decode(&cookie.expect("there").value[..]).expect("decodes");
    assert_eq!(cookie.revoked, [old_number.0]);
    let (_, lost) = world.store.get(&keys::lost(old_number)).await.expect("the store answers");
    assert!(lost.is_some(), "the auditor is notified");
}

#[tokio::test(start_paused = true)]
async fn a_directory_of_another_bookie_cluster_or_without_cookie_is_refused() {
    let mut world = World::new(2);
    world.started().await.kill();
    world.config.id = "b2".to_owned();
    assert!(matches!(
        cookie_error(world.start().await),
        CookieError::Foreign { field: "bookie", .. }
    ));
    world.config.id = "b1".to_owned();
    let store = std::mem::replace(&mut world.store, MemoryStore::new());
    assert!(matches!(
        cookie_error(world.start().await),
        CookieError::Foreign { field: "cluster", .. }
    ));
    world.store = store;
    world.started().await.kill();
    let delete = Txn::new().then(Op::Delete(keys::cookie("b1")));
    world.store.txn(delete).await.expect("the store answers");
    assert_eq!(
        cookie_error(world.start().await),
        CookieError::NotInStore { bookie: "b1".to_owned() }
    );
    {
        use geminga_runtime::disk::Disk;
        world.disk.remove("cookie").expect("there");
    }
    assert_eq!(cookie_error(world.start().await), CookieError::Missing);
}

#[tokio::test(start_paused = true)]
async fn a_damaged_cookie_is_refused() {
    let world = World::new(3);
    world.started().await.kill();
    world.disk.flip_bit("cookie", 100).expect("within");
    assert_eq!(cookie_error(world.start().await), CookieError::Damaged);
}

#[tokio::test(start_paused = true)]
async fn a_revoked_incarnation_ends_while_it_serves_and_never_starts_again() {
    let world = World::new(4);
    let bookie = world.started().await;
    let (_, found) = world.store.get(&keys::cookie("b1")).await.expect("the store answers");
    let mut cookie = wire::Cookie::decode(&found.expect("there").value[..]).expect("decodes");
    cookie.revoked.push(bookie.incarnation().0);
    let txn = Txn::new().then(Op::put(keys::cookie("b1"), cookie.encode_to_vec()));
    world.store.txn(txn).await.expect("the store answers");
    tokio::time::timeout(Duration::from_secs(20), bookie.failed())
        .await
        .expect("it ends by itself");
    assert_eq!(cookie_error(world.start().await), CookieError::Revoked(bookie.incarnation()));
}

#[tokio::test(start_paused = true)]
async fn incarnations_of_many_bookies_differ() {
    let mut world = World::new(5);
    let mut numbers = std::collections::BTreeSet::new();
    for id in 0..5 {
        world.config.id = format!("b{id}");
        world.disk = MemoryDisk::new(64 << 20, world.random.fork());
        assert!(numbers.insert(world.started().await.incarnation()));
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_copy_of_a_directory_vouches_for_nothing_that_it_lacks() {
    let mut world = World::new(77);
    let bookie = world.started().await;
    for id in 0..5 {
        assert_eq!(add(&bookie, 1, id).await, AddAnswer::Ok);
    }
    bookie.stop().await;
    let old = world.disk.copy(world.random.fork());
    let bookie = world.started().await;
    for id in 5..9 {
        assert_eq!(add(&bookie, 1, id).await, AddAnswer::Ok);
    }
    bookie.stop().await;
    world.disk = old;
    world.put_ledger(1, false).await;
    let bookie = world.started().await;
    assert_eq!(read(&bookie, 1, 3).await, EntryAnswer::Held(entry(1, 3)));
    assert_eq!(
        read(&bookie, 1, 7).await,
        EntryAnswer::Unknown(Unknown::Limbo),
        "it was acknowledged"
    );
    bookie.stop().await;
    let bookie = world.started().await;
    assert_eq!(read(&bookie, 1, 7).await, EntryAnswer::Unknown(Unknown::Limbo), "for good");
}

#[tokio::test(start_paused = true)]
async fn a_new_incarnation_ends_no_bookie_that_runs_and_takes_no_directory_of_another() {
    let mut world = World::new(78);
    let bookie = world.started().await;
    add(&bookie, 1, 0).await;
    let used = std::mem::replace(&mut world.disk, World::new(79).disk);
    world.config.take_new_incarnation = true;
    let refused = world.start().await.map(drop);
    let running = matches!(refused, Err(StartError::Cookie(CookieError::Running { .. })));
    assert!(running, "{refused:?}");
    assert_eq!(read(&bookie, 1, 0).await, EntryAnswer::Held(entry(1, 0)));
    bookie.stop().await;
    world.disk = used;
    world.config.id = "another".to_owned();
    let refused = world.start().await.map(drop);
    let foreign = matches!(refused, Err(StartError::Cookie(CookieError::Foreign { .. })));
    assert!(foreign, "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn a_store_that_came_back_from_an_older_snapshot_is_refused() {
    let mut world = World::new(7);
    let bookie = world.started().await;
    let mut reader = BackupReader::new(Arc::new(world.store.clone()), 0).await.expect("read");
    let mut snapshot = Vec::new();
    while let Some(next) = reader.next().await.expect("read") {
        snapshot.extend(next);
    }
    let snapshot = Backup::decode(&snapshot.into()).expect("whole");
    for n in 0..50 {
        world.put_ledger(n, false).await;
    }
    assert_eq!(add(&bookie, 1, 0).await, AddAnswer::Ok);
    tokio::time::sleep(2 * world.config.gc_interval).await;
    bookie.kill();
    let store = std::mem::replace(&mut world.store, MemoryStore::new());
    world.store.txn(snapshot.cluster.replace(None)).await.expect("put");
    for (key, value) in snapshot.keys {
        world.store.txn(Txn::new().then(Op::put(key, value))).await.expect("put");
    }
    let error = cookie_error(world.start().await);
    assert!(matches!(error, CookieError::OlderStore { .. }), "{error:?}");
    world.store = store;
    world.started().await;
}
