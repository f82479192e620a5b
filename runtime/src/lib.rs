//! What every role runs on: the interfaces to the machine, and nothing that knows a ledger or a topic.
//!
//! - [`clock`] and [`random`]: wall time and chance. Monotonic time is `tokio::time`, which tests pause.
//! - [`disk`]: one directory of files behind a trait; real, in-memory (with power cuts) and faulty forms.
//! - [`io`]: where blocking disk work runs: a thread of its own, or inline in the simulation.
//! - [`limits`]: how many files the process may open.
//! - [`tasks`]: every task has an owner that cancels it, waits for it and learns of its failure.
//! - [`waits`]: timers and rare events that cost a busy loop next to nothing.
//! - [`budget`]: a bounded number of bytes, taken when work is accepted and given back when it is settled.
//! - [`telemetry`]: logs, the metrics registry, the health endpoint, trace context.
//! - [`tls`] and [`secret`]: certificates and tokens, from files that are [`reread`] while the process runs.
//! - [`units`]: sizes and times in configuration.
//!
//! What it deliberately does not know: messages, ledgers, metadata keys.

pub mod budget;
pub mod clock;
pub mod disk;
pub mod io;
pub mod limits;
pub mod random;
pub mod reread;
pub mod secret;
pub mod tasks;
pub mod telemetry;
pub mod tls;
pub mod units;
pub mod waits;
