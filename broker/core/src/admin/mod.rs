//! The work behind the administrative calls about the cluster, ledgers, policies, subscriptions and tiers, and the descriptions that they return.

pub(crate) mod bookies;
pub(crate) mod cluster;
pub(crate) mod describe;
pub(crate) mod doctor;
mod drains;
pub(crate) mod ledgers;
pub(crate) mod policies;
pub(crate) mod splits;
pub(crate) mod subscription_update;
pub(crate) mod tier;
