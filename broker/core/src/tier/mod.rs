//! Retention and offload, as the broker drives them; the managed ledger does the work (docs/internals/protocol.md, "Offload").
//!
//! - `policies`: sends every served segment the policies of its cluster, tenant, namespace and topic. A segment without any such
//!   policy is neither trimmed nor offloaded.
//! - `check`: reports what policies keep, and what a change of them would delete; `notes` has its remarks on single topics.
//! - `usage`: lists the stored bytes by tenant and topic, and the reasons why they are kept.
//! - `abandoned`: deletes the topics of deleted queues, once they are empty and unused.
//! - `sweep`: the janitor's rounds over cold storage (X4), which the brokers of a cluster share.

mod abandoned;
pub(crate) mod check;
mod notes;
mod policies;
mod sweep;
pub(crate) mod usage;

use geminga_runtime::tasks::Tasks;

pub(crate) use self::policies::tell as apply_policies;
use crate::context::SharedContext;

/// Starts all; they end with `tasks`.
pub(crate) fn start(shared: &SharedContext, tasks: &Tasks) {
    let levels = shared.services.policies.clone();
    tasks.spawn("abandoned topics", abandoned::run_checks(shared.clone()));
    tasks.spawn("policy keeper", policies::keep(shared.clone(), levels));
    tasks.spawn("object sweep", sweep::keep_sweeping(shared.clone()));
}
