//! The gRPC service `Admin`: tenants, namespaces, topics and subscriptions; the cluster, policies and tiers. And `Access`.

mod access;
mod bookies;
mod cluster;
pub(crate) mod describe;
mod drains;
mod ledgers;
mod policies;
mod rights;
mod service;
mod tier;

pub(crate) use service::AdminService;
