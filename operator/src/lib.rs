//! The Kubernetes operator: reconciles clusters with their custom resources, without putting data at risk.
//!
//! Guarantees:
//! - A bookie's volume is deleted only after a drain has confirmed that no ledger references the bookie (DC1), or on a user's
//!   request to replace a lost disk. A bookie is
//!   replaced only while all data is fully replicated (U1). Both checks are pure functions with a table of test cases
//!   (`tests/plans/`).
//! - `spec` is never written. Finalizers exist only where a deletion deletes something on the server, and are removed at the latest
//!   when their cluster is deleted.
//! - The operator lends out none of its privileges: it authenticates to a server as a service account of the object's own namespace,
//!   and uses a Secret only for the Principal or Mirror that the Secret names.
//! - Level-triggered: every reconciliation re-reads the object, observes the current state, plans and acts. A restart between any
//!   two steps loses nothing, because anything that must be remembered is written to the status before it is acted on.
//!
//! The main path: [`operator::run`] holds the lease and starts [`controllers`]; `controllers/cycle.rs` is one reconciliation of any
//! kind; `controllers/<kind>/plan.rs` decides, `observe.rs` reads. [`workloads`] builds manifests from specs.
//!
//! The operator deliberately knows nothing of ledgers, metadata keys or etcd. It talks to a Geminga cluster only through the admin
//! and schema APIs ([`server`]).

pub mod access_rule;
pub mod controllers;
pub mod crd;
mod kubernetes;
pub mod leader;
pub mod manifest;
pub mod metrics;
pub mod operator;
pub mod quantity;
pub mod server;
pub mod server_amqp;
pub mod server_queue;
pub mod server_resource;
pub mod server_schema;
pub mod workloads;

pub use kubernetes::{FIELD_MANAGER, connect, connect_counted};
