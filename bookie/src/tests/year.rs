//! Simulates a year of one bookie in a minute, or YEAR_DAYS days: its resource usage follows the live data, not its history.

use std::{collections::BTreeMap, time::Duration};

use geminga_ledger::bookie_rpc::EntryAnswer;

use super::harness::*;
use crate::Bookie;

/// Days after which disk and memory are at their usual level.
const SETTLED: u64 = 20;
const HOUR: Duration = Duration::from_secs(3_600);

/// The bookie's overhead beyond the entries themselves.
#[derive(Clone, Copy, Debug, Default)]
struct Held {
    bytes: u64,
    names: usize,
    files: usize,
    extents: u64,
    ledgers: usize,
    rows: usize,
    dropped: usize,
}

impl Held {
    fn of(world: &World, bookie: &Bookie) -> Self {
        let core = bookie.shared().core();
        let (tombstones, moved_away) = core.ledgers.dropped();
        Self {
            bytes: world.used(),
            names: world.names("").len(),
            files: core.files.len(),
            extents: core.extents.iter().map(|table| table.rows).sum(),
            ledgers: core.ledgers.ids().count(),
            rows: core.ledgers.memory_rows(),
            dropped: tombstones.runs().len() + moved_away.runs().len(),
        }
    }

    fn max(self, other: Self) -> Self {
        Self {
            bytes: self.bytes.max(other.bytes),
            names: self.names.max(other.names),
            files: self.files.max(other.files),
            extents: self.extents.max(other.extents),
            ledgers: self.ledgers.max(other.ledgers),
            rows: self.rows.max(other.rows),
            dropped: self.dropped.max(other.dropped),
        }
    }

    /// Whether nothing of it is a third above what was usual.
    fn is_like(self, usual: Self) -> bool {
        let third = |now: u64, then: u64| now <= then + then / 3 + 8;
        let count = |now: usize, then: usize| third(now as u64, then as u64);
        third(self.bytes, usual.bytes)
            && count(self.names, usual.names)
            && count(self.files, usual.files)
            && third(self.extents, usual.extents)
            && count(self.ledgers, usual.ledgers)
            && count(self.rows, usual.rows)
            && count(self.dropped, usual.dropped)
    }
}

/// Hours that the ledgers live which begin in an hour, with their entries: busy, daily and quiet topics.
fn begun(hour: u64) -> Vec<(u64, u64)> {
    let mut begun = vec![(1, 30)];
    if hour.is_multiple_of(6) {
        begun.push((5 * 24, 10));
    }
    if hour.is_multiple_of(36) {
        begun.push((15 * 24, 2));
    }
    begun
}

#[tokio::test(start_paused = true)]
async fn after_a_year_disk_and_memory_stand_where_they_stood_after_its_first_weeks() {
    let days = std::env::var("YEAR_DAYS").ok().and_then(|days| days.parse().ok()).unwrap_or(50);
    let mut world = World::new(366);
    world.config.free_files_max = 4;
    world.config.gc_interval = Duration::from_secs(600);
    world.config.maintenance_interval = Duration::from_secs(120);
    world.config.checkpoint_interval = Duration::from_secs(300);
    world.config.disk.check_interval = Duration::from_secs(60);
    world.config.lease_ttl = HOUR;
    world.config.check_every = 72 * HOUR; // what lives for two weeks is moved before that
    let mut bookie = world.started().await;
    // Each living ledger: the hour in which it dies, and its entries.
    let mut living: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
    let (mut next, mut usual, mut latest) = (1, Held::default(), Held::default());
    for hour in 0..days * 24 {
        for (life, entries) in begun(hour) {
            world.put_ledger(next, false).await;
            fill(&bookie, next, 0..entries).await;
            living.insert(next, (hour + life, entries));
            next += 1;
        }
        tokio::time::sleep(HOUR).await;
        let dead: Vec<u64> =
            living.iter().filter(|(_, life)| life.0 <= hour + 1).map(|(id, _)| *id).collect();
        for ledger in dead {
            world.put_ledger(ledger, true).await;
            living.remove(&ledger);
        }
        let day = hour / 24;
        if hour % 24 == 23 {
            let held = Held::of(&world, &bookie);
            if (SETTLED..2 * SETTLED).contains(&day) {
                usual = usual.max(held);
            }
            latest = held;
        }
        if hour % (7 * 24) == 100 {
            bookie.kill();
            if day % 2 == 0 {
                world.disk.crash();
            }
            bookie = world.started().await;
            for (&ledger, &(_, entries)) in &living {
                for id in 0..entries {
                    let answer = read(&bookie, ledger, id).await;
                    assert_eq!(answer, EntryAnswer::Held(entry(ledger, id)), "day {day}");
                }
            }
        }
    }
    assert!(latest.is_like(usual), "after {days} days {latest:?}, as a rule {usual:?}");
    let (moved, checked) = (world.metrics.moved_bytes.get(), world.metrics.checked_bytes.get());
    assert!(moved > 0 && checked > 0, "{moved} bytes moved, {checked} checked; {latest:?}");
}
