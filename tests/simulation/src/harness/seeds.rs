//! Runs many seeds on two threads, kept ones first. A failure prints all that is needed to repeat it.

use std::{
    path::PathBuf,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

use super::{
    coverage::Coverage,
    run::{Layer, Outcome, run},
};

/// Threads that run seeds. Each seed has a runtime of its own, so their number changes nothing.
const THREADS: usize = 2;

/// Seeds from here on exercise auto-recovery and GC.
pub(crate) const MAINTENANCE: u64 = 1_000_000;

/// Seeds from here on exercise owners that confirm their claims.
pub(crate) const LEASED: u64 = 2_000_000;

/// Seeds from here on exercise a dispatcher over the segment.
pub(crate) const DISPATCH: u64 = 3_000_000;

/// Seeds from here on exercise many writers with little memory.
pub(crate) const MANY_LEDGERS: u64 = 4_000_000;

/// Seeds from here on exercise a metadata store that is lost and restored.
pub(crate) const RESTORES: u64 = 5_000_000;

/// Seeds from here on exercise restores after trims, compactions and GC, and a store that is rolled back.
pub(crate) const DISASTERS: u64 = 5_500_000;

/// Seeds from here on exercise brokers that watch each other.
pub(crate) const FAILURE_DETECTORS: u64 = 6_000_000;

/// Seeds from here on exercise a model application over a whole broker.
pub(crate) const APPLICATIONS: u64 = 7_000_000;

/// Seeds from here on exercise Kafka clients over a whole broker.
pub(crate) const KAFKA: u64 = 8_000_000;

/// Seeds from here on exercise transactions over several whole brokers.
pub(crate) const TRANSACTIONS: u64 = 9_000_000;

/// Seeds from here on exercise AMQP bindings over several whole brokers.
pub(crate) const EXCHANGES: u64 = 10_000_000;

/// A million seeds from here on exercise splits over several whole brokers.
pub(crate) const SPLITS: u64 = 12_000_000;

/// A million seeds from here on exercise half messages over several whole brokers.
pub(crate) const HALF_MESSAGES: u64 = 13_000_000;

/// A million seeds from here on exercise partitions that last, over several whole brokers.
pub(crate) const PARTITIONS: u64 = 14_000_000;

/// A million seeds from here on exercise workers over several whole brokers.
pub(crate) const WORKERS: u64 = 15_000_000;

/// A million seeds from here on exercise a mirror between two clusters of whole brokers.
pub(crate) const MIRRORS: u64 = 16_000_000;

/// A million seeds from here on exercise diskless topics over several whole brokers.
pub(crate) const DISKLESS: u64 = 17_000_000;

/// The layer that a seed exercises.
pub(crate) fn layer_of(seed: u64) -> Layer {
    match seed % 4 {
        _ if (SPLITS..SPLITS + 1_000_000).contains(&seed) => Layer::Splits,
        _ if (HALF_MESSAGES..HALF_MESSAGES + 1_000_000).contains(&seed) => Layer::HalfMessages,
        _ if (PARTITIONS..PARTITIONS + 1_000_000).contains(&seed) => Layer::Partitions,
        _ if (WORKERS..WORKERS + 1_000_000).contains(&seed) => Layer::Workers,
        _ if (MIRRORS..MIRRORS + 1_000_000).contains(&seed) => Layer::Mirrors(None),
        _ if (DISKLESS..DISKLESS + 1_000_000).contains(&seed) => Layer::Diskless(None),
        _ if seed >= EXCHANGES => Layer::Exchanges,
        _ if seed >= TRANSACTIONS && seed % 64 == 1 => Layer::Aborts,
        _ if seed >= TRANSACTIONS && seed % 64 == 2 => Layer::Races,
        _ if seed >= TRANSACTIONS => Layer::Transactions,
        _ if seed >= KAFKA => Layer::Kafka,
        _ if seed >= APPLICATIONS => Layer::Applications,
        _ if seed >= FAILURE_DETECTORS => Layer::FailureDetectors,
        _ if seed >= DISASTERS => Layer::Disasters,
        _ if seed >= RESTORES => Layer::Restores,
        _ if seed >= MANY_LEDGERS => Layer::ManyLedgers,
        _ if seed >= DISPATCH => Layer::Subscriptions,
        0 | 2 if seed >= LEASED => Layer::LeasedCores,
        _ if seed >= LEASED => Layer::Leased,
        _ if seed >= MAINTENANCE => Layer::Maintenance,
        0 => Layer::Cores,
        1 => Layer::Bookies,
        2 => Layer::SegmentCores,
        _ => Layer::Segments,
    }
}

/// Seeds that failed once, from `seeds/`: one file for each, named by the seed, with a line on what it found.
pub(crate) fn kept() -> Vec<u64> {
    let directory = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("seeds");
    let files = std::fs::read_dir(directory).expect("the kept seeds");
    let mut seeds: Vec<u64> =
        files.filter_map(|file| file.ok()?.file_name().to_str()?.parse().ok()).collect();
    seeds.sort_unstable();
    seeds
}

/// After so many failures no further seed is started.
const FAILURES_MAX: usize = 5;

/// Runs all seeds; returns what occurred in them together.
///
/// # Panics
/// With a report, when any breaks an invariant.
pub(crate) fn all_hold(seeds: &[u64]) -> Coverage {
    let next = AtomicU64::new(0);
    let failed: Mutex<Vec<Outcome>> = Mutex::default();
    let coverage: Mutex<Coverage> = Mutex::default();
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                loop {
                    let i = next.fetch_add(1, Ordering::Relaxed) as usize;
                    let Some(seed) = seeds.get(i) else { return };
                    if failed.lock().expect("no panic in here").len() >= FAILURES_MAX {
                        return;
                    }
                    let outcome = run(*seed, layer_of(*seed), false);
                    coverage.lock().expect("no panic in here").add(&outcome.coverage);
                    if outcome.violation.is_some() {
                        failed.lock().expect("no panic in here").push(outcome);
                    }
                }
            });
        }
    });
    let mut failed = failed.into_inner().expect("no panic in here");
    failed.sort_by_key(|outcome| outcome.seed);
    if let Some(first) = failed.first() {
        let others: Vec<_> =
            failed.iter().map(|o| (o.seed, o.violation.as_ref().map(|v| v.invariant))).collect();
        let begun = next.load(Ordering::Relaxed).min(seeds.len() as u64);
        panic!("{}\n{} of {begun} seeds failed: {others:?}", report(first), failed.len());
    }
    coverage.into_inner().expect("no panic in here")
}

/// The report of a failure.
pub(crate) fn report(outcome: &Outcome) -> String {
    let Outcome { seed, layer, violation, tail, .. } = outcome;
    let what = violation.as_ref().map(ToString::to_string).unwrap_or_default();
    let tail = tail.join("\n");
    format!(
        "the last events of seed {seed} ({layer:?}):\n{tail}\n\nseed {seed}: {what}\n\
         see it again: SEED={seed} cargo sim      with every event: TRACE=1 SEED={seed} cargo sim\n\
         keep it: a file tests/simulation/seeds/{seed} that says what it found"
    )
}
