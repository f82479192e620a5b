//! The work behind the administrative calls about the cluster, ledgers, policies and tiers, and the descriptions that they return.

pub(crate) mod bookies;
pub(crate) mod cluster;
pub(crate) mod describe;
pub(crate) mod doctor;
mod drains;
pub(crate) mod ledgers;
pub(crate) mod policies;
pub(crate) mod splits;
pub(crate) mod tier;
