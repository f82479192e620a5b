//! The state that the exchanges of a broker share, and reads of the topology under a lease.

use std::{sync::Arc, time::Duration};

use geminga_admin::{AccessControl, Admin};
use geminga_core::{Refusal, extension::CoreAccess};
use geminga_proto::names::NamespaceName;
use geminga_standby::StandbyService;
use geminga_subscriptions::{QueueAccess, Subscriptions};
use tokio::time::{Instant, timeout};

use crate::{
    metrics::ExchangeMetrics,
    pending::Lanes,
    replica::{Lease, LeaseRequest, Replica, State, outdated},
    topology::Topology,
};

/// The features that the exchanges use.
#[derive(Debug)]
pub struct ExchangeServices {
    pub subscriptions: Arc<Subscriptions>,
    pub queues: Arc<QueueAccess>,
    pub standby: Arc<StandbyService>,
    pub admin: Arc<Admin>,
    pub access: Arc<AccessControl>,
}

pub(crate) type SharedContext = Arc<Context>;

geminga_runtime::thread_safe! {
    #[derive(Debug)]
    pub(crate) struct Context {
        pub core: CoreAccess,
        pub services: ExchangeServices,
        pub metrics: ExchangeMetrics,
        pub replica: Replica,
        pub lanes: Lanes,
        /// Spawns the background tasks. They are in higher layers, but the first read of a topology starts them.
        pub spawn_tasks: fn(&SharedContext),
    }
}

impl Context {
    /// Starts to follow the store, unless that has begun.
    pub(crate) fn start_routing(self: &Arc<Self>) {
        if self.replica.mark_started() {
            (self.spawn_tasks)(self);
        }
    }

    /// Call it before the request is sent.
    pub(crate) fn lease_request(&self) -> LeaseRequest {
        let pairings = self.services.standby.cached_pairings().all();
        let phases = pairings.into_iter().map(|(name, pairing)| (name, pairing.phase)).collect();
        LeaseRequest { sent: Instant::now(), phases }
    }

    fn lease_for(&self, state: &State, namespace: &NamespaceName) -> Option<Lease> {
        let pairing = self.services.standby.cached_pairings().get(namespace);
        self.replica.lease_for(state, namespace, pairing.map_or(0, |pairing| pairing.phase))
    }

    /// Counts the result if it is a refusal.
    pub(crate) fn counted<T>(&self, result: Result<T, Refusal>) -> Result<T, Refusal> {
        result.inspect_err(|refusal| self.core.count_refusal(refusal))
    }
}

/// Calls `look` with a topology that has every change that was answered before this call. `look` must not block. Cancel-safe.
///
/// # Errors
/// METADATA_UNAVAILABLE if the broker gets no lease in time; an error of `look`.
pub(crate) async fn read<T>(
    shared: &SharedContext,
    namespace: &NamespaceName,
    look: impl FnOnce(&Topology) -> Result<T, Refusal>,
) -> Result<T, Refusal> {
    read_under(shared, namespace, look).await.map(|(found, _)| found)
}

/// As [`read`], and also returns the lease.
///
/// # Errors
/// As [`read`].
pub(crate) async fn read_under<T>(
    shared: &SharedContext,
    namespace: &NamespaceName,
    look: impl FnOnce(&Topology) -> Result<T, Refusal>,
) -> Result<(T, Lease), Refusal> {
    let replica = &shared.replica;
    let held = shared.lease_for(&replica.state.read(), namespace);
    let held = match held {
        Some(held) => held,
        None => Box::pin(await_lease(shared, namespace)).await?,
    };
    let state = replica.state.read();
    let found = look(state.topology(namespace)?)?;
    Ok((found, held))
}

async fn await_lease(shared: &SharedContext, namespace: &NamespaceName) -> Result<Lease, Refusal> {
    shared.services.queues.require_queues().await?;
    shared.start_routing();
    let replica = &shared.replica;
    let granted = replica.until(|state| shared.lease_for(state, namespace).is_some());
    timeout(shared.core.config().limits.unary_deadline, granted).await.map_err(|_| outdated())?;
    let held = shared.lease_for(&replica.state.read(), namespace);
    Ok(held.unwrap_or(Lease::Brokers))
}

/// The time that others wait for this broker. It routes for four fifths of it, which allows for clocks of different speed.
pub(crate) fn lease(shared: &SharedContext) -> Duration {
    shared.core.config().lease_ttl.max(Duration::from_secs(1))
}
