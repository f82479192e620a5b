//! The parts of the simulation: a world of real parts on virtual time, faults, a history, and its checkers.
//!
//! ```text
//! plan (from the seed) --> runs: actors --> LedgerClient --> network --> ObservedBookie --> bookie --> disk
//!                          faults  -------------------------> network, nodes, stores, clock
//!                                             history <------ everything observed --> checks
//! ```

pub(crate) mod agents;
pub(crate) mod application;
pub(crate) mod checks;
pub(crate) mod claims;
pub(crate) mod coverage;
pub(crate) mod disk_node;
mod dispatch_batch;
pub(crate) mod dispatch_run;
pub(crate) mod failure_detector_run;
pub(crate) mod faults;
pub(crate) mod fleet;
pub(crate) mod history;
pub(crate) mod kafka;
pub(crate) mod ledger_run;
pub(crate) mod maintenance;
pub(crate) mod maintenance_run;
pub(crate) mod many_ledgers_run;
pub(crate) mod memory_node;
pub(crate) mod network;
pub(crate) mod nodes;
pub(crate) mod observe;
pub(crate) mod operator;
pub(crate) mod plan;
pub(crate) mod restore_run;
pub(crate) mod run;
pub(crate) mod seeds;
pub(crate) mod segment_run;
mod slow_syncs;
pub(crate) mod store_view;
pub(crate) mod transactions;
pub(crate) mod world;
