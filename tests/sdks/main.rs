//! One suite for every SDK: each row runs in each language, through the language's driver (README.md).
//!
//! `cargo test` runs the Rust SDK's rows that need nothing else; `cargo sdks` runs all.

#![allow(
    clippy::disallowed_methods,
    clippy::print_stdout,
    reason = "real tasks on a real runtime, outside the processes under test"
)]

mod guides;
mod language;
mod queues;
mod rows;
mod rust;
mod rust_only;
mod sdk;
mod shutdown;
mod transform;

use std::{process::ExitCode, sync::Arc};

use geminga_harness as harness;
use libtest_mimic::{Arguments, Trial};
use tokio::sync::Semaphore;

use crate::{language::Language, rows::Against};

/// Rows wait far more than they compute.
const ROWS_AT_ONCE: usize = 6;
/// A cluster's six processes under load count as this many rows. Six clusters at once starve their drivers on two cores.
const ROWS_PER_CLUSTER: u32 = 3;

fn main() -> ExitCode {
    if std::env::args().nth(1).as_deref() == Some(rust::FLAG) {
        runtime().block_on(rust::drive());
        return ExitCode::SUCCESS;
    }
    if std::env::args().nth(1).as_deref() == Some(shutdown::FLAG) {
        shutdown::example::run();
        return ExitCode::SUCCESS;
    }
    let mut arguments = Arguments::from_args();
    let threads = *arguments.test_threads.get_or_insert(ROWS_AT_ONCE);
    let slots = Arc::new(Semaphore::new(threads.max(ROWS_AT_ONCE)));
    let mut trials = Vec::new();
    // From the end, where the longest rows stand.
    for row in rows::table().into_iter().rev() {
        let weight = if row.against == Against::Cluster { ROWS_PER_CLUSTER } else { 1 };
        for language in Language::ALL.into_iter().filter(|language| row.runs_in(*language)) {
            let slots = Arc::clone(&slots);
            let trial = Trial::test(format!("{}::{}", language.name(), row.name), move || {
                let _permit = runtime().block_on(slots.acquire_many(weight))?;
                runtime().block_on((row.play)(language));
                Ok(())
            });
            let is_long = language != Language::Rust || row.against == Against::Cluster;
            trials.push(trial.with_ignored_flag(is_long));
        }
    }
    trials.push(Trial::test("rust::the_worker_of_the_page_shuts_down_gracefully", || {
        runtime().block_on(shutdown::the_worker_of_the_page_shuts_down_gracefully());
        Ok(())
    }));
    trials.push(Trial::test(
        "rust::the_transaction_of_the_page_consumes_transforms_and_produces",
        || {
            Ok(runtime().block_on(
                transform::the_transaction_of_the_page_consumes_transforms_and_produces(),
            )?)
        },
    ));
    trials.push(Trial::test(
        "rust::a_dropped_transaction_aborts_and_none_takes_parts_of_another_client",
        || {
            Ok(runtime().block_on(
                transform::a_dropped_transaction_aborts_and_none_takes_parts_of_another_client(),
            )?)
        },
    ));
    trials.push(Trial::test("rust::the_examples_of_the_guides_run", || {
        Ok(runtime().block_on(guides::the_examples_of_the_guides_run())?)
    }));
    trials.push(Trial::test("rust::the_queue_of_the_page_delivers_its_match", || {
        Ok(runtime().block_on(queues::the_queue_of_the_page_delivers_its_match())?)
    }));
    trials.push(Trial::test("rust::a_processor_and_a_table_skip_aborted_messages", || {
        Ok(runtime().block_on(transform::a_processor_and_a_table_skip_aborted_messages())?)
    }));
    trials.extend(rust_only::trials());
    libtest_mimic::run(&arguments, trials).exit_code()
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime")
}
