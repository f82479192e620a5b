//! A bookie keeps few files open. At the limit of open files it answers BUSY: that is no failure, damage or absence (D9, D12).

use std::sync::Arc;

use geminga_ledger::bookie_rpc::{AddAnswer, EntryAnswer, FenceAnswer, Unknown};
use geminga_runtime::disk::{Fault, Faults, FaultyDisk};

use super::harness::*;
use crate::StartError;

/// A bookie whose disk has a plan of faults.
fn world(seed: u64) -> (World, Faults) {
    let mut world = World::new(seed);
    let faults = Faults::none(world.random.fork());
    world.seen_disk = Some(Arc::new(FaultyDisk::over_memory(world.disk.clone(), faults.clone())));
    (world, faults)
}

#[tokio::test(start_paused = true)]
async fn few_files_are_open_however_many_the_directory_has() {
    let (world, _) = world(1);
    let mut bookie = world.started().await;
    for id in 0..3_000 {
        assert_eq!(add(&bookie, 1, id).await, AddAnswer::Ok);
    }
    let journals = world.names("journal-").len();
    assert!(journals > 150, "{journals}");
    for _ in 0..2 {
        for id in (0..3_000).step_by(17) {
            assert_eq!(read(&bookie, 1, id).await, EntryAnswer::Held(entry(1, id)));
        }
        let (open, tables) = (world.disk.open_files(), world.names("extents-").len());
        assert!(open <= 50 + tables, "{open} files are open, {tables} of them tables of extents");
        bookie.kill();
        bookie = world.started().await;
    }
}

#[tokio::test(start_paused = true)]
async fn without_descriptors_the_bookie_is_busy_and_then_goes_on() {
    let (world, faults) = world(2);
    let bookie = world.started().await;
    let incarnation = bookie.incarnation();
    for id in 0..400 {
        assert_eq!(add(&bookie, 1, id).await, AddAnswer::Ok);
    }
    assert!(bookie.checkpoint().await.expect("capacity"));
    assert_eq!(add(&bookie, 1, 400).await, AddAnswer::Ok);
    faults.set_probability(Fault::Open, 1.0);
    assert_eq!(read(&bookie, 1, 0).await, EntryAnswer::Unknown(Unknown::Busy));
    assert!(!bookie.checkpoint().await.expect("no failure"));
    let mut next = 401;
    let refused = loop {
        match add(&bookie, 1, next).await {
            AddAnswer::Ok => next += 1,
            other => break other,
        }
    };
    assert_eq!(refused, AddAnswer::Unknown(Unknown::Busy), "the next journal file");
    assert_eq!(fence(&bookie, 2).await, FenceAnswer::Unknown(Unknown::Busy));
    tokio::time::sleep(std::time::Duration::from_secs(300)).await;
    faults.clear();
    assert_eq!(add(&bookie, 1, next).await, AddAnswer::Ok);
    assert!(matches!(fence(&bookie, 2).await, FenceAnswer::Fenced { .. }));
    assert!(bookie.checkpoint().await.expect("capacity"));
    bookie.kill();

    faults.set_probability(Fault::Open, 1.0);
    for _ in 0..3 {
        let refused = world.start().await;
        assert!(matches!(refused, Err(StartError::NoDescriptors(_))), "{refused:?}");
    }
    faults.clear();
    let bookie = world.started().await;
    assert_eq!(bookie.incarnation(), incarnation);
    for id in 0..=next {
        assert_eq!(read(&bookie, 1, id).await, EntryAnswer::Held(entry(1, id)));
    }
    assert_eq!(add(&bookie, 2, 0).await, AddAnswer::Fenced);
    assert!(bookie.shared().core().ledgers.limbo().is_none());
    assert_eq!(world.metrics.damage_found.get(), 0);
}

/// A start that meets the limit at any call says so, and the next one finds everything.
#[tokio::test(start_paused = true)]
async fn a_start_that_meets_the_limit_anywhere_takes_nothing_for_damaged() {
    let (mut world, faults) = world(3);
    world.config.take_new_incarnation = true;
    let bookie = world.started().await;
    let incarnation = bookie.incarnation();
    for id in 0..60 {
        assert_eq!(add(&bookie, 1, id).await, AddAnswer::Ok);
        if id % 20 == 10 {
            assert!(bookie.checkpoint().await.expect("capacity"));
        }
    }
    bookie.kill();
    let mut refused = 0;
    for calls in [1, 2, 5] {
        for calls_before in 0.. {
            let struck = faults.struck();
            faults.plan_row(Fault::Open, calls_before, calls);
            let started = world.start().await;
            let met = faults.struck() > struck;
            faults.clear();
            match started {
                Err(StartError::NoDescriptors(_)) => refused += 1,
                Err(other) => panic!("{calls_before}, {calls}: {other}"),
                Ok(bookie) => {
                    assert_eq!(bookie.incarnation(), incarnation, "{calls_before}, {calls}");
                    bookie.stop().await;
                }
            }
            if !met {
                break;
            }
        }
    }
    assert!(refused > 5, "{refused} starts were refused");
    let bookie = world.started().await;
    assert_eq!(bookie.incarnation(), incarnation);
    for id in 0..60 {
        assert_eq!(read(&bookie, 1, id).await, EntryAnswer::Held(entry(1, id)));
    }
    assert!(bookie.shared().core().ledgers.limbo().is_none());
    assert!(world.names("journal-").len() < 30, "refused starts leave nothing behind");
}
