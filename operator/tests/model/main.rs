//! Applies random sequences of edits, scalings, deletions and reinstalls to the operator's plans, in a model of Kubernetes and of
//! the server. `run.rs` lists the invariants.
//!
//! The plans are the real ones. What reads and writes for them (`observe.rs`, `cycle.rs`) is part of the model, so `cargo kube`
//! tests that. `SEED=n` repeats one run, and `MODEL_SEEDS=n` sets the number of runs.

mod cluster;
mod resources;
mod run;

use std::{collections::BTreeSet, env};

use run::{Checked, Invariant, Mutant, Run};

type Model = fn(&mut Run) -> Checked;

/// The most runs that a mutant may survive.
const MUTANT_SEEDS: u64 = 200;

fn number(variable: &str) -> Option<u64> {
    env::var(variable).ok().map(|text| text.parse().expect("a number"))
}

/// Checks the invariants in `seeds` runs and in the `regressions`, and that those runs reached each of `situations`.
fn check(model: Model, seeds: u64, regressions: &[u64], situations: &[&str]) {
    let count = number("MODEL_SEEDS").unwrap_or(seeds);
    let chosen = number("SEED").map_or(0..count, |seed| seed..seed + 1);
    let is_whole = chosen.start == 0 && chosen.end >= seeds;
    let (mut reached, mut failures, mut first) = (BTreeSet::new(), Vec::new(), None);
    let further = regressions.iter().copied().filter(|seed| is_whole && *seed >= count);
    for seed in chosen.chain(further) {
        let mut run = Run::new(seed, None);
        if let Err(violation) = model(&mut run) {
            failures.push(format!("SEED={seed}: {violation}"));
            first.get_or_insert(run.steps.join("\n"));
        }
        reached.extend(run.reached);
    }
    if let Some(steps) = first {
        panic!("the steps of the first failure:\n{steps}\n\n{}", failures.join("\n"));
    }
    let missed = Vec::from_iter(situations.iter().filter(|one| !reached.contains(**one)));
    assert!(!is_whole || missed.is_empty(), "no run reached {missed:?}");
}

/// Checks that a run breaks the invariant with the mutant, and passes without it.
fn assert_caught(model: Model, mutant: Mutant, invariant: Invariant) {
    let is_caught = |seed: &u64| {
        model(&mut Run::new(*seed, Some(mutant))).is_err_and(|found| found.invariant == invariant)
    };
    let seed = (0..MUTANT_SEEDS).find(is_caught).expect("a run that catches the mutant");
    assert_eq!(model(&mut Run::new(seed, None)), Ok(()), "SEED={seed}");
}

#[test]
fn a_cluster_keeps_its_data_and_ends_ready_or_names_the_cause() {
    check(cluster::run, 30, &[65, 88, 108, 183, 227], cluster::SITUATIONS);
}

#[test]
fn declared_resources_are_kept_and_each_object_ends_ready_or_names_the_cause() {
    check(resources::run, 100, &[], resources::SITUATIONS);
}

#[test]
fn a_plan_that_sees_no_claims_abandons_a_volume() {
    assert_caught(cluster::run, Mutant::HideClaims, Invariant::VolumesKept);
}

#[test]
fn a_plan_that_takes_every_drain_as_confirmed_abandons_a_volume() {
    assert_caught(cluster::run, Mutant::ConfirmDrains, Invariant::VolumesKept);
}

#[test]
fn a_plan_that_sees_no_bookie_down_takes_down_a_second() {
    assert_caught(cluster::run, Mutant::HideOutages, Invariant::OneBookieDown);
}

#[test]
fn a_plan_that_sees_no_members_splits_the_cluster() {
    assert_caught(cluster::run, Mutant::HideMembers, Invariant::PodsConnect);
}

#[test]
fn a_plan_that_sees_no_other_declarations_deletes_what_they_declare() {
    assert_caught(resources::run, Mutant::HideDeclarations, Invariant::DeclaredKept);
}

#[test]
fn a_plan_that_sees_no_owner_reports_a_duplicate_as_ready() {
    assert_caught(resources::run, Mutant::HideOwner, Invariant::StatusTrue);
}

#[test]
fn a_status_that_is_always_ready_or_names_no_cause_is_caught() {
    for mutant in [Mutant::ReportReady, Mutant::ReportNoCause] {
        assert_caught(cluster::run, mutant, Invariant::StatusTrue);
        assert_caught(resources::run, mutant, Invariant::StatusTrue);
    }
}
