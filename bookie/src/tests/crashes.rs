//! Power cuts at every durable step: every answer that was given stays true (I7, I8).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use geminga_ledger::bookie_rpc::{AddAnswer, BookieRpc, EntryAnswer, FenceAnswer, Unknown};
use geminga_runtime::random::Random;

use super::harness::*;
use crate::{
    Bookie,
    crash_points::{CrashPoint, CrashPoints},
};

/// The answers that the callers received.
#[derive(Default)]
struct Acknowledged {
    held: BTreeSet<(u64, u64)>,
    fenced: BTreeSet<u64>,
    sent: BTreeSet<(u64, u64)>,
    next: BTreeMap<u64, u64>,
}

const LEDGERS: u64 = 6;

/// Adds, fences, checkpoints, deletions, kills and restarts, until the power is cut or the script ends.
async fn live(
    world: &World,
    random: &Random,
    acknowledged: &mut Acknowledged,
    rounds: u64,
) -> Option<()> {
    for _ in 0..rounds {
        let bookie = world.start().await.ok()?;
        for _ in 0..6 {
            let mut adds = Vec::new();
            for _ in 0..random.below(12) {
                let ledger = 1 + random.below(LEDGERS);
                let id = acknowledged.next.entry(ledger).or_insert(0);
                acknowledged.sent.insert((ledger, *id));
                let recovery = acknowledged.fenced.contains(&ledger);
                adds.push(((ledger, *id), bookie.add(add_request(&bookie, ledger, *id, recovery))));
                *id += 1;
            }
            if random.chance(0.2) {
                let ledger = 1 + random.below(LEDGERS);
                let answer = fence(&bookie, ledger).await;
                if matches!(answer, FenceAnswer::Fenced { .. }) {
                    acknowledged.fenced.insert(ledger);
                }
            }
            for (id, answer) in adds {
                match answer.await {
                    AddAnswer::Ok => drop(acknowledged.held.insert(id)),
                    AddAnswer::Unknown(Unknown::Disconnected) => return None,
                    AddAnswer::Fenced => {}
                    other => panic!("unexpected {other:?}"),
                }
            }
            if random.chance(0.5) {
                bookie.checkpoint().await.ok()?;
            }
            if random.chance(0.3) {
                bookie.tidy().await.ok()?;
            }
            if random.chance(0.05) {
                world.at_level(3).await;
                tokio::time::sleep(Duration::from_secs(6)).await; // until the bookie hears of it
            }
        }
        if random.chance(0.3) {
            let went_on = run_full(world, &bookie, random, acknowledged).await;
            world.disk.set_capacity(64 << 20);
            went_on?;
        }
        if random.chance(0.3) {
            let ledger = 100 + random.below(1000);
            for id in 0..50 {
                if add(&bookie, ledger, id).await != AddAnswer::Ok {
                    return None;
                }
            }
            world.put_ledger(ledger, true).await;
            bookie.collect_garbage().await.ok()?;
            for _ in 0..3 {
                if add(&bookie, 1, {
                    let n = acknowledged.next.entry(1).or_insert(0);
                    *n += 1;
                    acknowledged.sent.insert((1, *n - 1));
                    *n - 1
                })
                .await
                    == AddAnswer::Ok
                {
                    let id = acknowledged.next[&1] - 1;
                    acknowledged.held.insert((1, id));
                }
                bookie.checkpoint().await.ok()?;
            }
        }
        match random.below(3) {
            0 => bookie.stop().await,
            1 => bookie.kill(),
            _ => {
                bookie.kill();
                world.disk.kill();
            }
        }
    }
    Some(())
}

/// Fills the disk while adds and fences are sent, then frees space again.
async fn run_full(
    world: &World,
    bookie: &Bookie,
    random: &Random,
    acknowledged: &mut Acknowledged,
) -> Option<()> {
    world.disk.set_capacity(world.used() + random.below(9_000));
    for _ in 0..3 {
        let ledger = 1 + random.below(LEDGERS);
        for _ in 0..4 {
            let id = acknowledged.next.entry(ledger).or_insert(0);
            *id += 1;
            let id = (ledger, *id - 1);
            acknowledged.sent.insert(id);
            match add(bookie, id.0, id.1).await {
                AddAnswer::Ok => drop(acknowledged.held.insert(id)),
                AddAnswer::NoSpace | AddAnswer::ReadOnly | AddAnswer::Fenced => {}
                AddAnswer::Unknown(Unknown::Disconnected) => return None,
                other => panic!("unexpected {other:?}"),
            }
        }
        match fence(bookie, ledger).await {
            FenceAnswer::Fenced { .. } => drop(acknowledged.fenced.insert(ledger)),
            FenceAnswer::Unknown(Unknown::Disconnected) => return None,
            FenceAnswer::Unknown(_) => {}
        }
    }
    world.disk.set_capacity(64 << 20);
    tokio::time::sleep(Duration::from_secs(3)).await; // until the disk guard has measured again
    Some(())
}

async fn check(bookie: &Bookie, acknowledged: &Acknowledged, context: &str) {
    for &(ledger, id) in &acknowledged.sent {
        let answer = read(bookie, ledger, id).await;
        match answer {
            EntryAnswer::Held(found) => assert_eq!(found, entry(ledger, id), "{context}"),
            EntryAnswer::Absent => assert!(
                !acknowledged.held.contains(&(ledger, id)),
                "{context}: acknowledged {ledger}/{id} is gone"
            ),
            other => panic!("{context}: {ledger}/{id} is {other:?}"),
        }
    }
    for &ledger in &acknowledged.fenced {
        assert_eq!(add(bookie, ledger, 999_999).await, AddAnswer::Fenced, "{context}");
    }
}

#[tokio::test(start_paused = true)]
async fn whatever_step_the_power_is_cut_at_what_was_answered_holds() {
    let mut seen = BTreeSet::new();
    // Some points are seldom passed: then more seeds run.
    for &point in CrashPoint::ALL {
        let mut cuts = 0;
        for seed in 0..100 {
            if seed >= 12 && cuts > 0 {
                break;
            }
            let context = format!("{point:?} seed {seed}");
            let mut world = World::new(seed * 1000 + point as u64);
            world.config.move_after = Duration::ZERO;
            world.config.move_bytes = 30_000;
            world.config.small_table_rows = 8;
            world.config.free_files_max = [64, 0][seed as usize % 2];
            world.config.write_cache_bytes = [0, 0, 256 << 10][seed as usize % 3];
            if seed % 5 == 1 {
                world.config.prepared_file_bytes_min = 0;
            }
            if seed % 4 == 3 {
                world.at_level(2).await; // rows go to index files until the cluster's level rises
            }
            let random = world.random.fork();
            let hook = CutAt::new(&world.disk, point, random.below(1 + seed % 12 * 2));
            world.crash_points = CrashPoints::new(hook.clone());
            let mut acknowledged = Acknowledged::default();
            live(&world, &random, &mut acknowledged, 5).await;
            cuts += u64::from(hook.cut.load(std::sync::atomic::Ordering::SeqCst));
            seen.extend(hook.seen.lock().iter().copied());
            world.disk.crash(); // a second power cut, at no chosen step
            world.crash_points = CrashPoints::default();
            for _ in 0..2 {
                let bookie =
                    world.start().await.unwrap_or_else(|error| panic!("{context}: {error}"));
                check(&bookie, &acknowledged, &context).await;
                assert!(
                    bookie.shared().core().ledgers.limbo().is_none(),
                    "{context}: a power cut is no damage (T46)"
                );
                bookie.kill();
                world.disk.crash();
            }
        }
        assert!(cuts > 0, "{point:?} was never cut");
    }
    let all: BTreeSet<CrashPoint> = CrashPoint::ALL.iter().copied().collect();
    assert_eq!(seen, all, "every crash point is passed");
}
