//! Joins the routers, renews this broker's lease, and leaves them.

use std::time::Duration;

use geminga_core::Refusal;
use geminga_metadata::{Revision, Txn, keys};
use geminga_proto::storage::v1::amqp_routers::Router;
use tokio::time::{sleep, timeout};

use crate::{
    changes::write,
    context::{SharedContext, lease},
    outage,
    replica::{State, outdated},
};

/// The time that a stopping broker has to leave the routers.
const LEAVE_WITHIN: Duration = Duration::from_secs(1);

pub(crate) async fn keep_lease(shared: SharedContext) {
    let (replica, lease) = (&shared.replica, lease(&shared));
    replica.until(|state| state.version.is_some()).await;
    let mut pairings = shared.services.standby.cached_pairings().changes();
    loop {
        pairings.mark_unchanged();
        let renewed = timeout(lease / 2, Box::pin(renew(&shared))).await;
        match renewed.unwrap_or_else(|_| Err(outdated())) {
            Ok(()) => {
                let is_lost = replica.until(|state| !state.has_left && !replica.is_current(state));
                tokio::select! {
                    biased;
                    () = is_lost => {}
                    Ok(()) = pairings.changed() => {}
                    () = sleep(lease / 4) => {}
                }
            }
            Err(refusal) => {
                tracing::debug!(%refusal, "failed to renew the AMQP routing lease; will retry");
                Box::pin(outage::renew_by_brokers(&shared)).await;
                sleep(lease / 20).await;
            }
        }
    }
}

async fn renew(shared: &SharedContext) -> Result<(), Refusal> {
    let replica = &shared.replica;
    let is_router = replica.state.read().is_router(&replica.instance);
    if !is_router {
        join(shared).await?;
    }
    let request = shared.lease_request();
    let (_, found) = shared.core.store().get(&keys::amqp_routers()).await?;
    let version = found.map_or(Revision(0), |found| found.mod_revision);
    replica.until(|state| state.has_version(version)).await;
    let is_renewed = replica.extend_lease(lease(shared), request, |state| &mut state.store_lease);
    if is_renewed { Ok(()) } else { Err(outdated()) }
}

async fn join(shared: &SharedContext) -> Result<(), Refusal> {
    let instance = &shared.replica.instance;
    let router = Router {
        instance: instance.clone(),
        broker: shared.core.config().id.clone(),
        address: shared.core.own_address().ok_or_else(outdated)?,
        lease_ms: lease(shared).as_millis() as u64,
        evicted: false,
    };
    let add = |state: &State, routers: &mut Vec<Router>| {
        if !state.has_left && !state.is_router(instance) {
            routers.retain(|other| other.instance != *instance);
            routers.push(router.clone());
        }
        Ok(Txn::new())
    };
    write(shared, add).await.map(drop)
}

/// Stops routing, and leaves the routers, so that nobody waits for this broker's lease.
pub(crate) async fn leave(shared: &SharedContext) {
    let replica = &shared.replica;
    replica.state.write().has_left = true;
    if !replica.is_started() {
        return;
    }
    let remove = |_: &State, routers: &mut Vec<Router>| {
        routers.retain(|router| router.instance != replica.instance);
        Ok(Txn::new())
    };
    if !matches!(timeout(LEAVE_WITHIN, Box::pin(write(shared, remove))).await, Ok(Ok(_))) {
        tracing::info!("failed to leave the AMQP routers; other brokers wait for the lease to end");
    }
}

/// A broker that has stepped aside routes nothing, and the others may not reach it for their changes (O8).
pub(crate) async fn leave_while_aside(shared: SharedContext) {
    loop {
        shared.core.stepped_aside().await;
        leave(&shared).await;
        shared.core.returned().await;
        if !shared.core.handle().is_draining() {
            shared.replica.come_back();
        }
    }
}
