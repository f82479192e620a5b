//! Staging objects, which hold the payloads of diskless topics in place of the bookies.
//!
//! Guarantee: a payload gets a reference only once its object is durable in the cluster's object store (DL1), and the object stays
//! while a ledger may refer to it (DL2, DL3). A store that fails or is slow stops no publisher (DL5). All memory is bounded, and
//! none is taken before a topic is diskless.
//!
//! ```text
//! stage ───► writer ─► store (PUT) ─► cache ◄─ find
//! resolve ─► cache, else plan ─► gets ─► store (GET), else the broker that sent the reference
//! pin ─────► generations ─► metadata store ◄─ collector ─► deletes old generations
//! ```
//! The crate knows nothing of policies, batches, entries or protocols. The log and the relay call it through the trait
//! [`Staging`](geminga_managed_ledger::staging::Staging).

// The layers, from the bottom up. A module may use only modules of lower layers, which `broker/tests/architecture/layers.rs` checks.

mod block;
mod cluster;
mod metrics;
mod names;
mod pins;

mod generations;
mod plan;
mod store;

mod cache;
mod collector;

mod gets;
mod writer;

mod resolve;

mod objects;

mod service;

#[cfg(test)]
mod tests;

pub use metrics::DisklessMetrics;
pub use service::Diskless;
