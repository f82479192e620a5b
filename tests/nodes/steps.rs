//! The steps of a test: their selection by `NODES_STEPS`, and their printed times.
//!
//! `NODES_STEPS=up,images,install cargo nodes production` runs only these steps of that test, and leaves the cluster up. A later
//! `NODES_STEPS=lose-zone cargo nodes production` runs one more on it. Every run checks the history of its own load.

use std::{
    env, thread,
    time::{Duration, Instant},
};

/// The steps that `NODES_STEPS` names, separated by commas.
pub(crate) fn selected() -> Option<String> {
    env::var("NODES_STEPS").ok()
}

/// The steps that the calling test runs: the selected ones, or else those of `story`. Those of `optional` run only when selected.
///
/// # Panics
/// If a step is unknown, or if no filter names the test. Two tests would otherwise run their steps on one cluster.
pub(crate) fn to_run(story: &'static str, optional: &[&'static str]) -> Vec<&'static str> {
    let Some(selected) = selected() else { return story.split(',').collect() };
    let test = test_name();
    assert!(
        env::args().skip(1).any(|filter| test.contains(&filter)),
        "NODES_STEPS needs the name of a test: cargo nodes production, or cargo nodes quick_start"
    );
    let known: Vec<&'static str> = story.split(',').chain(optional.iter().copied()).collect();
    let find = |name: &str| {
        let found = known.iter().copied().find(|step| *step == name.trim());
        found.unwrap_or_else(|| panic!("{test} has no step {name}; its steps are {known:?}"))
    };
    selected.split(',').map(find).collect()
}

/// The full name of the calling test.
pub(crate) fn test_name() -> String {
    let thread = thread::current();
    thread.name().filter(|name| *name != "main").expect("a thread for each test").to_owned()
}

/// A step of the test, printed with its time.
pub(crate) struct Step {
    name: &'static str,
    begun: Instant,
}

impl Step {
    pub(crate) fn begin(name: &'static str) -> Self {
        println!("nodes: {name} ...");
        Self { name, begun: Instant::now() }
    }

    pub(crate) fn end(self, more: &str) -> Duration {
        let took = self.begun.elapsed();
        println!("nodes: {:>6.1} s  {}  {more}", took.as_secs_f64(), self.name);
        took
    }
}
