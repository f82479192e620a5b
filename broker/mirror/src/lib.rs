//! Mirrors copy topics from Kafka at the same offsets, with their configuration, group offsets, ACLs and schemas.
//!
//! ```text
//! every broker   copy: one Fetch for each leader ─► plan: batches and gaps ─► the segments that it owns
//! one broker     rounds: topics, groups, schemas, acls ─► the core
//! any broker     admin ─► check, status, release, promote
//! ```
//! A copy's end is its position, so there is no checkpoint. Every step can be repeated, also by two brokers at once. The mirror only
//! reads from its source, and knows no ledgers or cursors.
//!
//! The modules are listed from the lowest layer up.

mod metrics;
mod plan;
mod spec;
mod store;

mod source;

mod mirror;

mod acls;
mod groups;
mod schemas;
mod topics;

mod check;
mod copy;
mod promote;
mod rounds;
mod status;

mod run;

mod admin;

use futures::{StreamExt, stream};
use geminga_proto::admin::v1::MirrorProblem;

pub use self::{
    admin::{Mirrors, MirrorsAdmin},
    metrics::MirrorMetrics,
};

/// Topics, partitions or brokers that are worked on at the same time.
const AT_ONCE: usize = 16;

/// Runs the futures a few at a time, and returns their outcomes in order.
async fn in_turns<F: Future>(work: Vec<F>) -> Vec<F::Output> {
    stream::iter(work).buffered(AT_ONCE).collect().await
}

fn warning(kind: &str, name: &str, message: &str) -> MirrorProblem {
    let short = |text: &str| text[..text.floor_char_boundary(500)].to_owned();
    MirrorProblem {
        kind: kind.to_owned(),
        name: short(name),
        message: short(message),
        blocking: false,
    }
}

fn blocking(kind: &str, name: &str, message: &str) -> MirrorProblem {
    MirrorProblem { blocking: true, ..warning(kind, name, message) }
}

fn in_words(problem: &MirrorProblem) -> String {
    format!("{} {}: {}", problem.kind, problem.name, problem.message)
}
