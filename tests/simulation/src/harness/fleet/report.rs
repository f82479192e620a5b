//! The counts of each scene, and the bounds that they must keep. Pure, besides printing.

use std::time::Duration;

use super::{
    Size,
    brokers::ROLL_AGE_MIN,
    clients::Experience,
    costs::{Costs, Operation, Role},
    history::Growth,
    scenes::{SCENE_MIN, Scene},
};

/// The store's load in any minute, and its size at full size.
const CORES_MAX: f64 = 0.5;
const BYTES_MAX: f64 = (2u64 << 30) as f64;
/// The busiest broker's load over the mean, and the time after a change that it may be higher.
pub(super) const BALANCED_BELOW: f64 = 1.3;
pub(super) const BALANCED_WITHIN: Duration = Duration::from_secs(600);
pub(super) const REPAIRED_WITHIN: Duration = Duration::from_secs(1_800);
/// Transactions on the locks of repairs, for each listed ledger.
const LOCK_TXNS_MAX: u64 = 10;
/// Ledgers that brokers read during repairs, for each one that is listed or new.
const LEDGER_READS_MAX: u64 = 2;
/// The cost for each node in a cluster of twice the size, over that in the smaller one. A cost that grows with the square gives 2.
/// After a change the bound is looser, because the hashes decide the number of moves.
const GROWTH_MAX: f64 = 1.08;
const GROWTH_AFTER_CHANGE_MAX: f64 = 1.3;

const HEADING: &str = "scene           min  cores  µs/node     MiB  provisional  busiest/mean  even after  \
    pinned  moved  ledgers  listed  repaired  repair s  errors  k polls  real s";

/// The busiest broker's load over the mean.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Balance {
    pub(super) highest: f64,
    pub(super) last: f64,
    /// The time until it stayed below the bound.
    pub(super) took: Duration,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Counters {
    pub(super) provisional: u64,
    /// The moves that the balancer decided, and the bundles that were handed over for any reason.
    pub(super) pinned: u64,
    pub(super) moved: u64,
    /// Ledgers that were repaired, and that garbage collection dropped.
    pub(super) repaired: u64,
    pub(super) dropped: u64,
    pub(super) panics: u64,
    /// Polls of tasks, also those of other tests that run meanwhile.
    pub(super) polls: u64,
}

impl Counters {
    pub(super) fn since(self, before: Self) -> Self {
        Self {
            provisional: self.provisional - before.provisional,
            pinned: self.pinned - before.pinned,
            moved: self.moved - before.moved,
            repaired: self.repaired - before.repaired,
            dropped: self.dropped - before.dropped,
            panics: self.panics - before.panics,
            polls: self.polls - before.polls,
        }
    }
}

/// The counts of one scene.
#[derive(Debug)]
pub(super) struct Row {
    pub(super) scene: Scene,
    pub(super) time: Duration,
    pub(super) real_time: Duration,
    pub(super) costs: Costs,
    pub(super) growth: Growth,
    pub(super) balance: Balance,
    pub(super) repair: Duration,
    pub(super) counted: Counters,
    pub(super) experience: Experience,
    pub(super) hot_segments: usize,
    /// The segments that clients use and that are not loaded. Only valid before a broker is lost.
    pub(super) unloaded: usize,
}

impl Row {
    /// The store's microseconds for each node and second, in the part that every scene has.
    fn micros_per_node(&self, size: Size) -> f64 {
        self.costs.cores_in_first(SCENE_MIN) * 1e6 / size.nodes() as f64
    }

    fn is_calm(&self) -> bool {
        matches!(self.scene, Scene::Steady | Scene::Jitter)
    }

    fn line(&self, size: Size) -> String {
        let Balance { highest, last, took } = self.balance;
        let Counters { provisional, pinned, moved, repaired, polls, .. } = self.counted;
        let Growth { bytes_max, ledgers, listings } = self.growth;
        format!(
            "{:<14}{:>5}{:>7.3}{:>9.0}{:>8}{provisional:>13}{highest:>6.2} -> {last:<4.2}{:>10} s\
            {pinned:>8}{moved:>7}{ledgers:>9}{listings:>8}{repaired:>10}{:>10}{:>8}{:>9}{:>8.1}",
            self.scene.name(),
            self.time.as_secs() / 60,
            self.costs.cores_in_busiest_minute(),
            self.micros_per_node(size),
            bytes_max >> 20,
            took.as_secs(),
            self.repair.as_secs(),
            self.experience.errors.values().sum::<u64>(),
            polls / 1_000,
            self.real_time.as_secs_f64(),
        )
    }

    /// The bounds that the scene missed.
    fn misses(&self, size: Size) -> Vec<String> {
        let Self { scene, costs, growth, balance, counted, experience, .. } = self;
        let mut misses = Vec::new();
        let mut check = |holds: bool, miss: &str| {
            if !holds {
                misses.push(format!("{} brokers, {}: {miss}", size.brokers, scene.name()));
            }
        };
        let share = size.share_of_full();
        check(costs.cores_in_busiest_minute() < CORES_MAX, "the store needs half a core or more");
        check(
            (growth.bytes_max as f64) < BYTES_MAX * share,
            "the store exceeds its share of 2 GiB",
        );
        check(counted.provisional == 0, "claims became provisional");
        check(balance.took <= BALANCED_WITHIN, "the load is not balanced within ten minutes");
        check(self.repair <= REPAIRED_WITHIN, "ledgers still lack copies after half an hour");
        check(counted.panics == 0, "a task panicked");
        check(experience.given_up == 0, "a call never succeeded");
        if self.is_calm() || matches!(scene, Scene::Jump | Scene::Load | Scene::MoreBrokers) {
            check(experience.errors.is_empty(), "a client got an error");
        }
        if self.is_calm() {
            let cores = costs.cores_in_first(SCENE_MIN);
            check(cores < CORES_MAX * share, "the store exceeds its share of half a core");
            check(counted.pinned + counted.moved == 0, "bundles moved");
        }
        match scene {
            Scene::Steady => {
                let rolls = self.hot_segments as f64 * self.time.div_duration_f64(ROLL_AGE_MIN);
                let is_true_rate = (0.8..1.1).contains(&(growth.ledgers as f64 / rolls));
                check(is_true_rate, "hot segments do not roll once in two minutes");
                check(counted.dropped > 0, "garbage collection dropped nothing");
            }
            Scene::Jump => {
                check(balance.highest >= BALANCED_BELOW, "the jump overloaded no broker")
            }
            Scene::Load => check(self.unloaded == 0, "some segments were not loaded"),
            Scene::BookieLost | Scene::ZoneLost => {
                check(counted.repaired > 0, "nothing was repaired");
                let locks = costs.total(Role::Bookie, Operation::Txn, "locks").calls;
                let miss = format!("{locks} transactions on the locks of repairs");
                check(locks <= LOCK_TXNS_MAX * growth.listings, &miss);
                let reads = costs.total(Role::Broker, Operation::Get, "ledgers").keys;
                let most = LEDGER_READS_MAX * (growth.listings + growth.ledgers);
                check(reads <= most, &format!("brokers read {reads} ledgers, more than {most}"));
            }
            _ => {}
        }
        misses
    }
}

/// The counts of all scenes at one size.
#[derive(Debug)]
pub(crate) struct Report {
    size: Size,
    rows: Vec<Row>,
}

impl Report {
    pub(super) fn new(size: Size) -> Self {
        Self { size, rows: Vec::new() }
    }

    /// Prints the scene's counts at once, since a run is long.
    pub(super) fn add(&mut self, row: Row) {
        let (brokers, line) = (self.size.brokers, row.line(self.size));
        eprintln!("\n{brokers} brokers\n{HEADING}\n{line}\n{}", row.costs.breakdown());
        row.experience
            .errors
            .iter()
            .for_each(|(error, calls)| eprintln!("  {calls} calls: {error}"));
        row.misses(self.size).iter().for_each(|miss| eprintln!("  MISSED {miss}"));
        self.rows.push(row);
    }

    pub(super) fn table(&self) -> String {
        let lines: Vec<String> = self.rows.iter().map(|row| row.line(self.size)).collect();
        let (brokers, bookies) = (self.size.brokers, self.size.bookies());
        format!("\n{brokers} brokers and {bookies} bookies\n{HEADING}\n{}", lines.join("\n"))
    }

    /// The bounds that were missed.
    pub(crate) fn misses(&self) -> Vec<String> {
        self.rows.iter().flat_map(|row| row.misses(self.size)).collect()
    }

    /// The scenes in which a node costs the store more than in a cluster of half the size.
    pub(crate) fn growth_since(&self, half: &Self) -> Vec<String> {
        let mut grown = Vec::new();
        for (small, large) in half.rows.iter().zip(&self.rows) {
            let (before, now) =
                (small.micros_per_node(half.size), large.micros_per_node(self.size));
            let most = if large.is_calm() { GROWTH_MAX } else { GROWTH_AFTER_CHANGE_MAX };
            if now > before * most {
                let scene = large.scene.name();
                grown.push(format!(
                    "{scene}: a node's cost grew from {before:.0} to {now:.0} µs a second"
                ));
            }
        }
        grown
    }
}
