//! Keeps a broker routing while the metadata store is unavailable. The other brokers then grant its lease.
//!
//! A broker answers a change at the earliest a lease after it has got it, unless this router has confirmed it. So if no other broker
//! knows of a later version now, none answers one within a lease. Only a broker that this one has never heard of is not asked.

use futures::future::join_all;
use geminga_core::Refusal;
use geminga_metadata::Revision;
use geminga_proto::internal::v1::AwaitTopologyRequest;
use tokio::time::timeout;

use crate::{
    context::{SharedContext, lease},
    replica::{Replica, outdated},
};

/// Renews the lease if every other broker confirms that it knows of no later version.
pub(crate) async fn renew_by_brokers(shared: &SharedContext) {
    let replica = &shared.replica;
    let mut others = shared.core.registered_brokers();
    let request = shared.lease_request();
    let version = {
        let state = replica.state.read();
        let Some((version, _)) = state.version.filter(|_| state.is_router(&replica.instance))
        else {
            return;
        };
        let routers = state.routers.iter().filter(|router| !router.evicted);
        others.extend(routers.map(|router| (router.instance.clone(), router.address.clone())));
        version.0
    };
    others.remove(&replica.instance);
    let mut asked = Vec::new();
    for (instance, address) in &others {
        let check =
            AwaitTopologyRequest { instance: instance.clone(), version, checks_latest: true };
        asked.push(shared.core.await_topology(address, check));
    }
    let answers = timeout(lease(shared) / 5, join_all(asked)).await;
    if answers.is_ok_and(|answers| answers.iter().all(Result::is_ok)) {
        replica.extend_lease(lease(shared), request, |state| &mut state.brokers_lease);
    }
}

/// The other end of [`renew_by_brokers`].
///
/// # Errors
/// METADATA_UNAVAILABLE if this broker knows of a later version, or cannot tell.
pub(crate) fn check_latest(replica: &Replica, version: Revision) -> Result<(), Refusal> {
    let state = replica.state.read();
    let is_latest = match state.version {
        Some((own, _)) => own.max(state.announced) <= version,
        // It has answered no change, and times its first one from the arrival of its copy.
        None => !replica.is_started(),
    };
    if is_latest { Ok(()) } else { Err(outdated()) }
}
