//! The gRPC service `Admin`: tenants, namespaces, topics and subscriptions; the cluster, policies and tiers. And `Access` and `Console`.

mod access;
mod bookies;
mod cluster;
mod console;
pub mod describe;
mod drains;
mod ledgers;
mod policies;
mod service;
mod tier;

pub use service::AdminService;
