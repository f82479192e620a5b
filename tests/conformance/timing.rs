//! Scenarios in which a step must fall within a lease, a delay or a grace, on a machine that may stall at any step.

/// The scenario missed its window, and says which. That shows nothing about the promise.
#[derive(Debug)]
pub(crate) struct Missed(pub(crate) String);

/// By how much the times of a scenario are stretched, run after run.
const STRETCHES: [u64; 4] = [1, 2, 4, 16];

/// Runs a scenario, and again with longer times while it misses its window. It gets the factor for its times, which also tells
/// its topics apart. What must hold at any speed it asserts in every run.
///
/// # Panics
/// If no run came to its end.
pub(crate) async fn stretched(mut scenario: impl AsyncFnMut(u64) -> Result<(), Missed>) {
    let mut missed = Vec::new();
    for stretch in STRETCHES {
        let Err(Missed(what)) = scenario(stretch).await else { return };
        eprintln!("missed  with times stretched by {stretch}: {what}");
        missed.push(what);
    }
    panic!("however long the times are: {missed:#?}");
}
