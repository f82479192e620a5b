//! Runs the rows of the table against a shape and says which passed.

use std::{pin::Pin, sync::Arc, time::Duration};

use futures::{StreamExt, stream};
use tokio::{runtime::Builder, task::LocalSet};

use crate::{
    diskless::{PADS, Store},
    world::{Setup, Shape, World},
};

/// The scenario of a row; it panics if the promise does not hold.
pub(crate) type Work = Pin<Box<dyn Future<Output = ()>>>;

/// One row of the table.
pub(crate) struct Row {
    /// The promise in docs/reference/guarantees.md that the row belongs to.
    pub(crate) promise: &'static str,
    /// The fact that it proves.
    pub(crate) name: &'static str,
    /// Whether the row harms its processes or has a setup of its own, so that it needs them for itself.
    pub(crate) harm: bool,
    /// The same for all rows of a run that share their processes.
    pub(crate) setup: Setup,
    pub(crate) run: fn(Arc<World>) -> Work,
}

/// Time after which a row counts as stuck. A hundred moves in a cluster take the longest.
const ROW_TIME_MAX: Duration = Duration::from_secs(300);
/// Rows with shared processes that run at a time.
const CALM_AT_A_TIME: usize = 8;
/// Rows with processes of their own that run at a time.
const HARM_AT_A_TIME: usize = 3;

/// Runs these rows, and fails if a row did not pass.
///
/// # Panics
/// With the rows that failed.
pub(crate) async fn all_rows(shape: Shape, rows: Vec<Row>) {
    let wanted = std::env::var("ROWS").unwrap_or_default();
    let rows: Vec<Row> = rows
        .into_iter()
        .filter(|row| row.promise.contains(&wanted) || row.name.contains(&wanted))
        .collect();
    let results = run(shape, &rows).await;
    let failed: Vec<&str> = rows
        .iter()
        .zip(&results)
        .filter(|(_, outcome)| !outcome.passed)
        .map(|(row, _)| row.name)
        .collect();
    eprintln!("{shape:?}: {} rows passed of {}", rows.len() - failed.len(), rows.len());
    assert!(failed.is_empty(), "{} of {} rows failed: {failed:#?}", failed.len(), rows.len());
    // A few rows publish nothing that is large enough.
    let staged = Vec::from_iter(results.iter().filter_map(|outcome| outcome.staged));
    let without = staged.iter().filter(|objects| **objects == 0).count();
    assert!(2 * without <= staged.len(), "staging objects, by row: {staged:?}");
}

struct Outcome {
    passed: bool,
    /// With diskless topics: the number of staging objects that the row's processes have written.
    staged: Option<usize>,
}

async fn run(shape: Shape, rows: &[Row]) -> Vec<Outcome> {
    let calm = async {
        let mut results = Vec::new();
        if let Some(first) = rows.iter().find(|row| !row.harm) {
            let world = Arc::new(World::start(shape, first.setup).await);
            let of_calm = rows.iter().enumerate().filter(|(_, row)| !row.harm);
            let running = of_calm.map(|(at, row)| {
                let world = Arc::clone(&world);
                async move { (at, one(row, world).await) }
            });
            let ended: Vec<_> =
                stream::iter(running).buffer_unordered(CALM_AT_A_TIME).collect().await;
            let staged = world.store.as_ref().map(Store::staged);
            results.extend(ended.into_iter().map(|(at, passed)| (at, Outcome { passed, staged })));
        }
        results
    };
    let harm = async {
        let of_harm = rows.iter().enumerate().filter(|(_, row)| row.harm);
        let running = of_harm.map(|(at, row)| async move {
            let world = Arc::new(World::start(shape, row.setup).await);
            let passed = one(row, Arc::clone(&world)).await;
            (at, Outcome { passed, staged: world.store.as_ref().map(Store::staged) })
        });
        let at_a_time = if shape == Shape::Cluster { 1 } else { HARM_AT_A_TIME };
        stream::iter(running).buffer_unordered(at_a_time).collect::<Vec<_>>().await
    };
    let (calm, harm) =
        if shape == Shape::Cluster { (calm.await, harm.await) } else { futures::join!(calm, harm) };
    let mut results: Vec<(usize, Outcome)> = calm.into_iter().chain(harm).collect();
    results.sort_unstable_by_key(|(at, _)| *at);
    results.into_iter().map(|(_, outcome)| outcome).collect()
}

/// Whether a row passes. It has a thread and a runtime of its own, so everything that it leaves behind ends with it.
async fn one(row: &Row, world: Arc<World>) -> bool {
    let began = tokio::time::Instant::now();
    let (name, work) = (row.name.to_owned(), row.run);
    let thread = std::thread::Builder::new().name(name).spawn(move || {
        PADS.set(world.store.is_some());
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
        let in_time = async { tokio::time::timeout(ROW_TIME_MAX, work(world)).await.is_ok() };
        LocalSet::new().block_on(&runtime, in_time)
    });
    let thread = thread.expect("a thread");
    let result = tokio::task::spawn_blocking(move || thread.join()).await.expect("it is joined");
    let took = began.elapsed().as_millis();
    let why = match result {
        Ok(true) => {
            eprintln!("passed  {} | {} ({took} ms)", row.promise, row.name);
            return true;
        }
        Ok(false) => format!("stuck for {ROW_TIME_MAX:?}"),
        Err(panic) => panic
            .downcast_ref::<String>()
            .cloned()
            .or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()))
            .unwrap_or_default(),
    };
    eprintln!("FAILED  {} | {} ({took} ms): {why}", row.promise, row.name);
    false
}
