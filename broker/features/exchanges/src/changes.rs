//! Changes a topology, and waits until every broker routes by the change.
//!
//! Each change is decided against one version, and commits only if the store still has that version (MD1). The key that is compared
//! lists the routers, so the writer knows exactly who may still route by an earlier version.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use geminga_core::Refusal;
use geminga_metadata::{Compare, Key, Op, RangeRequest, Revision, Txn, keys};
use geminga_proto::{
    internal::v1::AwaitTopologyRequest,
    names::NamespaceName,
    reason::Reason,
    storage::v1::{AmqpRouters, amqp_routers::Router},
};
use prost::Message;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::{
    context::{SharedContext, lease, read},
    outage,
    plans::Plan,
    replica::{State, outdated},
    topology::{Edit, FORMAT, Topology},
};

/// The edits of one transaction. As many void bindings are deleted with them.
const EDITS_MAX: usize = 50;
/// Pause before a router is asked again.
const ASK_AGAIN: Duration = Duration::from_millis(50);

/// Commits the transaction that `plan` returns, with the routers as it leaves them. Returns when this broker's copy has the change;
/// false if there was nothing to change. Cancel-safe: the next write makes sure that an abandoned one cannot commit after it.
pub(crate) async fn write(
    shared: &SharedContext,
    plan: impl Fn(&State, &mut Vec<Router>) -> Result<Txn, Refusal>,
) -> Result<bool, Refusal> {
    let (replica, key) = (&shared.replica, keys::amqp_routers());
    let mut is_doubtful = replica.writing.lock().await;
    loop {
        let (version, txn, routers, is_change) = {
            let state = replica.state.read();
            let (version, mut routers) =
                (state.version.ok_or_else(outdated)?.0, state.routers.clone());
            let txn = plan(&state, &mut routers)?;
            let is_change = !txn.changes.is_empty() || routers != state.routers;
            (version, txn, routers, is_change)
        };
        if !is_change && !*is_doubtful {
            return Ok(false);
        }
        let unchanged = match version {
            Revision(0) => Compare::Absent(key.clone()),
            _ => Compare::ModRevision(key.clone(), version),
        };
        let routers = AmqpRouters { format: FORMAT, routers }.encode_to_vec();
        let txn = txn.when(unchanged).then(Op::put(key.clone(), routers));
        *is_doubtful = true;
        let is_done = shared.core.commit(&txn).await?;
        if !is_done
            && shared
                .core
                .store()
                .get(&key)
                .await?
                .1
                .is_none_or(|found| found.mod_revision == version)
        {
            // The only other condition.
            return Err(Refusal::new(
                Reason::NamespaceNotFound,
                "the namespace of this virtual host does not exist",
            ));
        }
        replica.until(|state| state.has_version(Revision(version.0 + 1))).await;
        *is_doubtful = false;
        if is_done {
            return Ok(is_change);
        }
    }
}

/// Commits the first edits of a plan. True if there were any.
async fn edit(
    shared: &SharedContext,
    namespace: &NamespaceName,
    plan: &(impl Fn(&Topology) -> Plan + Sync),
) -> Result<bool, Refusal> {
    let as_txn = |state: &State, _: &mut Vec<Router>| {
        // The exclusive queues of a broker that is no router would be removed again.
        if !state.is_router(&shared.replica.instance) {
            return Err(outdated());
        }
        let topology = state.topology(namespace)?;
        let mut edits = plan(topology)?;
        edits.truncate(EDITS_MAX);
        if let bytes @ 1.. = topology.memory_to_admit(&edits) {
            shared.core.admit_metadata(namespace.tenant(), bytes)?;
        }
        if !edits.is_empty() {
            edits.extend(topology.void_bindings().take(EDITS_MAX));
        }
        let creates = edits.iter().any(|edit| edit.value.is_some());
        let ops = edits.into_iter().map(|Edit { entry, name, value }| {
            let key = keys::amqp_entry(namespace, entry, &name);
            (
                key.clone(),
                value.map_or_else(|| Op::Delete(key.clone()), |value| Op::put(key.clone(), value)),
            )
        });
        let changes = ops.collect::<BTreeMap<Key, Op>>().into_values().collect();
        let compares =
            creates.then(|| Compare::Present(keys::namespace(namespace))).into_iter().collect();
        Ok(Txn { compares, changes })
    };
    let has_changed = write(shared, as_txn).await?;
    shared.metrics.changes.inc_by(u64::from(has_changed));
    Ok(has_changed)
}

/// Carries out a plan, and deletes the auto-delete exchanges that it leaves without bindings. True if the plan had edits; a plan
/// with more than a transaction takes must be repeated. Call [`until_applied`] before a client is answered, also after false: the
/// same change of another client may not have reached all brokers yet.
///
/// # Errors
/// An error of the plan, or of the metadata store. After DEADLINE_EXCEEDED the change may still happen.
pub(crate) async fn change(
    shared: &SharedContext,
    namespace: &NamespaceName,
    plan: impl Fn(&Topology) -> Plan + Sync,
) -> Result<bool, Refusal> {
    read(shared, namespace, |_| Ok(())).await?;
    let unused =
        |topology: &Topology| -> Plan { Ok(topology.unused_exchanges().take(EDITS_MAX).collect()) };
    let work = async {
        let has_changed = edit(shared, namespace, &plan).await?;
        while edit(shared, namespace, &unused).await? {}
        Ok::<bool, Refusal>(has_changed)
    };
    let late = || {
        Refusal::new(
            Reason::DeadlineExceeded,
            "the metadata store did not answer in time; the change may still happen",
        )
    };
    timeout(shared.core.config().limits.unary_deadline, Box::pin(work))
        .await
        .unwrap_or_else(|_| Err(late()))
}

/// Resolves when no broker routes by a version below the one that this broker has now: each other router has confirmed it, or its
/// lease is over. Cancel-safe.
pub(crate) async fn until_applied(shared: &SharedContext) {
    await_routers(shared, false).await;
}

/// As [`until_applied`], for the copy of a namespace on standby. It does not wait for a broker that has lost its registration.
///
/// That broker may still run, with a lease. But it routes nothing while it knows the namespace to be on standby, and once it sees
/// the next phase it needs a new lease (`replica`). Registered brokers are asked, since those of earlier releases keep their lease.
pub(crate) async fn until_copy_applied(shared: &SharedContext) {
    await_routers(shared, true).await;
}

async fn await_routers(shared: &SharedContext, skips_unregistered: bool) {
    let replica = &shared.replica;
    let (version, others) = {
        let state = replica.state.read();
        let Some((version, arrived)) =
            state.version.filter(|(version, _)| *version > state.applied)
        else {
            return;
        };
        let others = state.routers.iter().filter(|router| router.instance != replica.instance);
        // Its last lease without this version began before the version did, or before its eviction.
        let with_deadline = |router: &Router| {
            let since =
                state.evicted_at.get(&router.instance).map_or(arrived, |at| arrived.min(*at));
            (router.clone(), since + Duration::from_millis(router.lease_ms))
        };
        (version, others.map(with_deadline).collect::<Vec<_>>())
    };
    let mut waits = Vec::new();
    for (router, deadline) in others {
        waits.push(Box::pin(async move {
            tokio::select! {
                biased;
                () = until_unregistered(shared, &router), if skips_unregistered => false,
                () = await_router(shared, &router, version, deadline) => true,
            }
        }));
    }
    let is_applied = !join_all(waits).await.contains(&false);
    if is_applied {
        let mut state = replica.state.write();
        state.applied = state.applied.max(version);
    }
}

async fn until_unregistered(shared: &SharedContext, router: &Router) {
    let [_, mut brokers] = shared.core.placement_changes();
    while shared.core.is_registered(&router.broker, &router.instance)
        && brokers.changed().await.is_ok()
    {}
}

async fn await_router(
    shared: &SharedContext,
    router: &Router,
    version: Revision,
    deadline: Instant,
) {
    let request = AwaitTopologyRequest {
        instance: router.instance.clone(),
        version: version.0,
        checks_latest: false,
    };
    let confirmed = async {
        while shared.core.await_topology(&router.address, request.clone()).await.is_err() {
            sleep(ASK_AGAIN).await;
        }
    };
    // A router is removed only when it has no lease.
    let removed = shared.replica.until(|state| {
        state.has_version(version)
            && state.routers.iter().all(|other| other.instance != router.instance)
    });
    let either = async {
        tokio::select! {
            biased;
            () = confirmed => {}
            () = removed => {}
        }
    };
    if timeout_at(deadline, either).await.is_err() {
        shared.metrics.leases_awaited.inc();
        tracing::info!(
            broker = router.broker,
            "a broker did not confirm a change of the AMQP topology; its lease is over"
        );
    }
}

/// The other end of [`until_applied`], and of a lease from the other brokers.
///
/// # Errors
/// NOT_OWNER if another run of a broker was meant; METADATA_UNAVAILABLE.
pub(crate) async fn serve_await(
    shared: &SharedContext,
    request: &AwaitTopologyRequest,
) -> Result<(), Refusal> {
    let replica = &shared.replica;
    if request.instance != replica.instance {
        return Err(Refusal::new(Reason::NotOwner, "another run of a broker has this address"));
    }
    let version = Revision(request.version);
    if request.checks_latest {
        return outage::check_latest(replica, version);
    }
    {
        let mut state = replica.state.write();
        state.announced = state.announced.max(version);
    }
    let seen = replica.until(|state| state.has_version(version));
    timeout(lease(shared), seen).await.map_err(|_| outdated())
}

/// Deletes the topology of a namespace that has no topics.
///
/// # Errors
/// An error of the metadata store.
pub(crate) async fn forget_namespace(
    shared: &SharedContext,
    namespace: &NamespaceName,
) -> Result<(), Refusal> {
    loop {
        let any =
            RangeRequest { prefix: keys::amqp_of(namespace), after: None, limit: 1, at: None };
        if shared.core.store().range(any).await?.items.is_empty()
            || shared.core.topic_count(namespace).await? > 0
        {
            until_applied(shared).await;
            return Ok(());
        }
        let all =
            |topology: &Topology| -> Plan { Ok(topology.deletions().take(EDITS_MAX).collect()) };
        if !Box::pin(change(shared, namespace, all)).await? {
            // The copy has yet to see the key.
            sleep(ASK_AGAIN).await;
        }
    }
}
