//! Seeded simulation of ledgers and segments on virtual time: see `harness/mod.rs` and `docs/internals/simulation.md`.
//! The crate has tests only.
//!
//! - `cargo test` runs 40 seeds (SIM_SEEDS=n for more), `cargo sim` the long set, both after the kept ones.
//! - `SEED=n cargo sim` runs one; with `TRACE=1` every event is printed.
//! - `cargo fleet` runs a cluster of 100 brokers and 200 bookies, and `cargo sim` two small ones.

mod harness;

use std::path::PathBuf;

use harness::{
    coverage::Coverage,
    fleet::{self, Size},
    run::{Layer, run},
    seeds,
    transactions::{
        diskless,
        mirrors::{Mutant, Trial},
    },
};

/// A number from the environment.
fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.trim().parse().ok()
}

/// Runs the kept seeds and `ranges`, or only the one that `SEED` names. With `FIRST`, it runs `SIM_SEEDS` seeds from that one on.
fn simulate(ranges: impl IntoIterator<Item = std::ops::Range<u64>>) -> Option<Coverage> {
    let Some(seed) = setting("SEED") else {
        let mut list = seeds::kept();
        list.extend(ranges.into_iter().flatten());
        if let Some(first) = setting("FIRST") {
            list = (first..first + setting("SIM_SEEDS").unwrap_or(FEW)).collect();
        }
        return Some(seeds::all_hold(&list));
    };
    let outcome = run(seed, seeds::layer_of(seed), setting("TRACE").is_some());
    assert!(outcome.violation.is_none(), "{}", seeds::report(&outcome));
    eprintln!("seed {seed}: {} events, hash {:016x}", outcome.fingerprint.0, outcome.fingerprint.1);
    None
}

/// Number of seeds for every `cargo test`.
const FEW: u64 = 40;
/// The last seed of the long run.
const MANY: u64 = 3_000;

/// The seeds from one number to another, and a smaller share for each layer that has seeds of its own.
fn ranges(from: u64, to: u64) -> [std::ops::Range<u64>; 18] {
    let share = |seeds: u64| seeds / 8;
    let of = |layer| layer + share(from)..layer + share(to);
    let leased = seeds::LEASED + share(from)..seeds::LEASED + to / 2;
    let restores = seeds::RESTORES + share(from)..seeds::RESTORES + to / 4;
    [
        from..to,
        of(seeds::MAINTENANCE),
        leased,
        of(seeds::DISPATCH),
        of(seeds::MANY_LEDGERS),
        restores,
        of(seeds::DISASTERS),
        of(seeds::FAILURE_DETECTORS),
        of(seeds::APPLICATIONS),
        of(seeds::KAFKA),
        seeds::TRANSACTIONS + from / 20..seeds::TRANSACTIONS + to / 20,
        seeds::EXCHANGES + from / 20..seeds::EXCHANGES + to / 20,
        seeds::SPLITS + from / 20..seeds::SPLITS + to / 20,
        seeds::HALF_MESSAGES + from / 40..seeds::HALF_MESSAGES + to / 40,
        seeds::PARTITIONS + from / 20..seeds::PARTITIONS + to / 20,
        seeds::WORKERS + from / 20..seeds::WORKERS + to / 20,
        seeds::MIRRORS + from / 40..seeds::MIRRORS + to / 40,
        seeds::DISKLESS + from / 20..seeds::DISKLESS + to / 20,
    ]
}

#[test]
fn bounded_seeds_keep_every_invariant() {
    simulate(ranges(0, setting("SIM_SEEDS").unwrap_or(FEW)));
}

#[test]
#[ignore = "the long run: cargo sim"]
fn many_seeds_keep_every_invariant_and_every_kind_of_fault_occurs_in_them() {
    if setting("SEED").is_none()
        && let Some(coverage) = simulate(ranges(FEW, setting("SIM_SEEDS").unwrap_or(MANY)))
    {
        eprintln!("{}", coverage.table());
        // A sample need not contain every kind.
        let whole = setting("SIM_SEEDS").or(setting("FIRST")).is_none();
        assert!(!whole || coverage.missing().is_empty(), "never seen: {:?}", coverage.missing());
    }
}

#[test]
fn one_seed_twice_is_one_run() {
    let of_layers = ranges(0, FEW).map(|seeds| seeds.start);
    let more = [seeds::APPLICATIONS + 1, seeds::KAFKA + 1, seeds::SPLITS + 1];
    for seed in (1..8).chain(of_layers).chain(more) {
        let once = run(seed, seeds::layer_of(seed), false);
        let twice = run(seed, seeds::layer_of(seed), false);
        assert!(once.fingerprint.0 > 3, "seed {seed} does something");
        assert_eq!(once.fingerprint, twice.fingerprint, "seed {seed}");
    }
    let hashes: std::collections::BTreeSet<u64> =
        (0..8).map(|seed| run(seed, seeds::layer_of(seed), false).fingerprint.1).collect();
    assert_eq!(hashes.len(), 8, "seeds differ");
}

/// The same script keeps every invariant without the mutant, and breaks this one with it.
fn catches_in(seed: u64, layer: impl Fn(bool) -> Layer, invariant: &str) {
    if setting("SEED").or(setting("FIRST")).is_some() {
        return;
    }
    for is_on in [false, true] {
        let layer = layer(is_on);
        let outcome = run(seed, layer, setting("TRACE").is_some());
        let (violation, events) = (outcome.violation, outcome.tail.join("\n"));
        let broken = violation.as_ref().map(|violation| violation.invariant);
        assert_eq!(broken, is_on.then_some(invariant), "\n{events}\n{layer:?}: {violation:?}");
    }
}

fn catches(mutant: Mutant, invariant: &str) {
    catches_in(seeds::MIRRORS, |is_on| Layer::Mirrors(Some(Trial { mutant, is_on })), invariant);
}

fn catches_diskless(mutant: diskless::Mutant, invariant: &str) {
    let layer = |is_on| Layer::Diskless(Some(diskless::Trial { mutant, is_on }));
    catches_in(seeds::DISKLESS, layer, invariant);
}

#[test]
fn a_diskless_topic_that_sends_a_receipt_before_the_upload_is_caught() {
    catches_diskless(diskless::Mutant::EarlyReceipt, "resolves");
}

#[test]
fn a_diskless_topic_that_pins_without_comparing_the_lower_bound_is_caught() {
    catches_diskless(diskless::Mutant::NoComparison, "DL3");
}

#[test]
fn a_diskless_topic_that_takes_old_references_is_caught() {
    catches_diskless(diskless::Mutant::OldReferences, "resolves");
}

#[test]
fn a_mirror_that_reads_ends_before_cursors_is_caught() {
    catches(Mutant::SwappedRound, "I31");
}

#[test]
fn a_mirror_that_keeps_standby_only_in_memory_is_caught() {
    catches(Mutant::StandbyInMemory, "I29");
}

#[test]
fn a_mirror_that_obeys_a_late_cancel_is_caught() {
    catches(Mutant::LateCancel, "I29");
}

#[test]
fn a_mirror_that_shows_a_child_before_its_parent_is_caught() {
    catches(Mutant::EarlyChild, "I33");
}

/// Without `biased`, tokio tries the branches in an order that no seed controls.
#[test]
fn every_select_in_simulated_code_is_biased() {
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..");
    let simulated =
        ["bookie", "broker", "ledger", "metadata", "runtime", "tests/simulation/src/harness"];
    let mut paths = simulated.map(|name| root.join(name)).to_vec();
    while let Some(path) = paths.pop() {
        let name = path.file_name().expect("it has a name").to_string_lossy();
        if name.ends_with("tests") || name.ends_with("tests.rs") {
            continue;
        }
        if let Ok(entries) = std::fs::read_dir(&path) {
            paths.extend(entries.map(|entry| entry.expect("it is listed").path()));
        } else if name.ends_with(".rs") {
            let source = std::fs::read_to_string(&path).expect("it is text");
            let mut selects = source.split("select! {").skip(1);
            let are_biased = selects.all(|branches| branches.trim_start().starts_with("biased;"));
            assert!(are_biased, "{} has a select! without `biased;`", path.display());
        }
    }
}

#[test]
#[ignore = "two small clusters: cargo sim"]
fn a_fleet_of_twice_the_size_costs_the_store_no_more_for_each_node() {
    if setting("SEED").or(setting("FIRST")).is_none() {
        let [small, large] = [6, 12].map(|brokers| fleet::run_few(Size::brief(brokers)));
        let misses = [small.misses(), large.misses(), large.growth_since(&small)].concat();
        assert!(misses.is_empty(), "{}", misses.join("\n"));
    }
}

#[test]
#[ignore = "a million segments: cargo fleet"]
fn a_fleet_keeps_every_bound_at_full_size() {
    let size = setting("FLEET_BROKERS").map_or(Size::FULL, |brokers| Size::brief(brokers as usize));
    let misses = fleet::run(size).misses();
    assert!(misses.is_empty(), "{}", misses.join("\n"));
}
