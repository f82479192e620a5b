//! This broker's copy of all topologies, and the lease under which it may use that copy.
//!
//! A broker registers as a router, and reads the topology's version at intervals. Once its copy has that version, it may route for
//! a little less than a lease, counted from the moment at which it sent the read. So a router that has missed a change stops by
//! itself within a lease of that change, and `changes` need wait no longer for it. Without the store it asks the other brokers (`outage`).
//!
//! A lease covers a mirrored namespace only in the phase that the broker knew before it asked. A switch commits after its last copy of
//! the topology, so a lease that is asked for in the new phase comes with that copy, even if nobody could tell this broker about it.

use std::{
    collections::BTreeMap,
    sync::{
        LazyLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use geminga_core::{
    Refusal,
    extension::{RangeUpdate, newer},
};
use geminga_metadata::{
    Change, Key, KeyValue, Revision,
    keys::{self, AmqpEntry, ParsedKey},
};
use geminga_proto::{
    inbox::InboxAddress,
    names::{NamespaceName, TopicName},
    reason::Reason,
    storage::v1::{AmqpRouters, amqp_routers::Router},
};
use geminga_runtime::watch;
use parking_lot::{Mutex, RwLock};
use prost::Message;
use tokio::{sync::Notify, time::Instant};

use crate::topology::{Edit, FORMAT, Topology};

/// The topology of a namespace that has no keys.
static EMPTY: LazyLock<Topology> = LazyLock::new(Topology::default);

/// The grantor of the lease under which a broker routes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lease {
    Store,
    /// The other brokers, while the store is unavailable. No message may be dropped under it.
    Brokers,
}

/// A request for a lease, as it was sent.
#[derive(Debug)]
pub(crate) struct LeaseRequest {
    pub sent: Instant,
    /// The phases of the mirrored namespaces that this broker knew then.
    pub phases: BTreeMap<NamespaceName, u64>,
}

#[derive(Debug)]
pub(crate) struct GrantedLease {
    until: Instant,
    phases: BTreeMap<NamespaceName, u64>,
}

#[derive(Debug)]
pub(crate) struct Replica {
    /// This run of the broker.
    pub(crate) instance: Bytes,
    pub(crate) created_at: Instant,
    pub(crate) state: RwLock<State>,
    /// Changes with the state.
    changed: watch::Sender<()>,
    /// Counts the times that this broker was evicted, and lost its exclusive queues.
    evictions: watch::Sender<u64>,
    /// Changes with the policies of any namespace.
    pub(crate) policies_changed: watch::Sender<()>,
    is_started: AtomicBool,
    /// Serializes this broker's writes, since they all compare one key. True while the outcome of the last one is unknown.
    pub(crate) writing: tokio::sync::Mutex<bool>,
    /// Exclusive queues that have ended, and may still have an entry.
    pub(crate) ended: Mutex<Vec<(String, InboxAddress)>>,
    pub(crate) has_work: Notify,
}

#[derive(Debug, Default)]
pub(crate) struct State {
    /// The revision of `amqp/routers`, and when it arrived here. None until the keys have been read.
    pub version: Option<(Revision, Instant)>,
    pub routers: Vec<Router>,
    /// When the eviction of a router arrived here, by its instance.
    pub evicted_at: BTreeMap<Bytes, Instant>,
    pub topologies: BTreeMap<NamespaceName, Topology>,
    pub store_lease: Option<GrantedLease>,
    pub brokers_lease: Option<GrantedLease>,
    /// The latest version that another broker has waited for here.
    pub announced: Revision,
    /// No broker routes by a version below this one.
    pub applied: Revision,
    /// The broker is stopping, and routes no more.
    pub has_left: bool,
    /// The changes that are being applied include a policy.
    pub has_new_policies: bool,
}

impl State {
    pub(crate) fn has_version(&self, wanted: Revision) -> bool {
        self.version.is_some_and(|(version, _)| version >= wanted)
    }

    pub(crate) fn is_router(&self, instance: &[u8]) -> bool {
        self.routers.iter().any(|router| router.instance == instance && !router.evicted)
    }

    /// Whether this is the router that does the work of which one is enough.
    pub(crate) fn is_first_router(&self, instance: &[u8]) -> bool {
        let first = self.routers.iter().find(|router| !router.evicted);
        first.is_some_and(|router| router.instance == instance)
    }

    pub(crate) fn topology(&self, namespace: &NamespaceName) -> Result<&Topology, Refusal> {
        let topology = self.topologies.get(namespace).unwrap_or(&EMPTY);
        match &topology.unreadable {
            None => Ok(topology),
            Some(name) => {
                Err(newer(format!("the AMQP topology of {namespace} has the entry {name:?}")))
            }
        }
    }

    fn put(&mut self, item: &KeyValue) {
        if item.key != keys::amqp_routers() {
            return self.edit(&item.key, Some(item.value.clone()));
        }
        let stored =
            AmqpRouters::decode(item.value.clone()).ok().filter(|stored| stored.format == FORMAT);
        // Without a version this broker neither routes nor writes.
        self.version = stored.as_ref().map(|_| (item.mod_revision, Instant::now()));
        self.routers = stored.map(|stored| stored.routers).unwrap_or_default();
        let before = std::mem::take(&mut self.evicted_at);
        for router in self.routers.iter().filter(|router| router.evicted) {
            let at = before.get(&router.instance).copied().unwrap_or_else(Instant::now);
            self.evicted_at.insert(router.instance.clone(), at);
        }
    }

    fn edit(&mut self, key: &Key, value: Option<Bytes>) {
        let Some(ParsedKey::Amqp(namespace, entry, name)) = keys::parse(key) else { return };
        self.has_new_policies |= entry == AmqpEntry::Policy;
        let topology = self.topologies.entry(namespace.clone()).or_default();
        topology.apply(&namespace, Edit { entry, name, value });
        if topology.size().0 == 0 {
            self.topologies.remove(&namespace);
        }
    }

    fn apply(&mut self, seen: RangeUpdate<'_>) {
        match seen {
            RangeUpdate::All(all, _) => {
                let (version, has_left) = (Some((Revision(0), Instant::now())), self.has_left);
                *self = Self { version, has_left, has_new_policies: true, ..Self::default() };
                let (bindings, ends): (Vec<_>, Vec<_>) = all.iter().partition(|item| {
                    matches!(
                        keys::parse(&item.key),
                        Some(ParsedKey::Amqp(_, AmqpEntry::Binding, _))
                    )
                });
                ends.into_iter().chain(bindings).for_each(|item| self.put(item));
            }
            RangeUpdate::Changes(changes) => {
                for change in changes {
                    match change {
                        Change::Put(item) => self.put(item),
                        Change::Deleted { key, .. } => self.edit(key, None),
                    }
                }
            }
        }
    }
}

impl Replica {
    pub(crate) fn new(instance: Bytes) -> Self {
        Self {
            instance,
            created_at: Instant::now(),
            state: RwLock::default(),
            changed: watch::Sender::new(()),
            evictions: watch::Sender::new(0),
            policies_changed: watch::Sender::new(()),
            is_started: AtomicBool::new(false),
            writing: tokio::sync::Mutex::default(),
            ended: Mutex::default(),
            has_work: Notify::new(),
        }
    }

    /// True for the first call only.
    pub(crate) fn mark_started(&self) -> bool {
        !self.is_started.swap(true, Ordering::Relaxed)
    }

    /// Returns the number of entries in all topologies.
    pub(crate) fn apply(&self, seen: RangeUpdate<'_>) -> usize {
        let mut state = self.state.write();
        let was_router = state.is_router(&self.instance);
        state.apply(seen);
        let is_evicted = was_router && !state.is_router(&self.instance) && !state.has_left;
        let entries = state.topologies.values().map(|topology| topology.size().0).sum();
        let has_new_policies = std::mem::take(&mut state.has_new_policies);
        drop(state);
        if has_new_policies {
            self.policies_changed.send_replace(());
        }
        if is_evicted {
            tracing::warn!(
                "this broker was evicted from the AMQP routers, and has lost its exclusive queues"
            );
            self.evictions.send_modify(|count| *count += 1);
        }
        self.changed.send_replace(());
        entries
    }

    /// Changes when this broker loses its exclusive queues.
    pub(crate) fn evictions(&self) -> watch::Receiver<u64> {
        self.evictions.subscribe()
    }

    /// Has the entry of an exclusive queue removed in the background.
    pub(crate) fn note_ended(&self, queue: String, inbox: InboxAddress) {
        self.ended.lock().push((queue, inbox));
        self.has_work.notify_one();
    }

    /// Cancel-safe.
    pub(crate) async fn until(&self, holds: impl Fn(&State) -> bool) {
        let mut changed = self.changed.subscribe();
        loop {
            let is_reached = holds(&self.state.read());
            if is_reached || changed.changed().await.is_err() {
                return;
            }
        }
    }

    /// Lets it join the routers again after it has left them.
    pub(crate) fn come_back(&self) {
        self.state.write().has_left = false;
        self.changed.send_replace(());
    }

    pub(crate) fn is_started(&self) -> bool {
        self.is_started.load(Ordering::Relaxed)
    }

    /// With a lease, the copy has every change of the namespace that was answered, or copied before this phase.
    pub(crate) fn lease_for(
        &self,
        state: &State,
        namespace: &NamespaceName,
        phase: u64,
    ) -> Option<Lease> {
        self.lease_if(state, |lease| lease.phases.get(namespace).copied().unwrap_or(0) == phase)
    }

    fn lease_if(&self, state: &State, covers: impl Fn(&GrantedLease) -> bool) -> Option<Lease> {
        let now = Instant::now();
        let lasts =
            |lease: Option<&GrantedLease>| lease.is_some_and(|it| now < it.until && covers(it));
        if state.has_left || !state.is_router(&self.instance) {
            None
        } else if lasts(state.store_lease.as_ref()) {
            Some(Lease::Store)
        } else {
            (lasts(state.brokers_lease.as_ref()) && state.has_version(state.announced))
                .then_some(Lease::Brokers)
        }
    }

    /// Whether it has a lease from the store.
    pub(crate) fn is_current(&self, state: &State) -> bool {
        self.lease_if(state, |_| true) == Some(Lease::Store)
    }

    /// Takes a lease that was granted. False if this broker is no router.
    pub(crate) fn extend_lease(
        &self,
        lease: Duration,
        LeaseRequest { sent, phases }: LeaseRequest,
        place: fn(&mut State) -> &mut Option<GrantedLease>,
    ) -> bool {
        let mut state = self.state.write();
        // The copy is at least as new as the answer, so any eviction that it does not show came after `sent`.
        if !state.is_router(&self.instance) {
            return false;
        }
        *place(&mut state) = Some(GrantedLease { until: sent + lease * 4 / 5, phases });
        drop(state);
        self.changed.send_replace(());
        true
    }

    /// Whether the broker of this inbox is a router. Until it is evicted, the inbox's connection may go on.
    pub(crate) fn has_router_of(&self, inbox: &TopicName) -> bool {
        InboxAddress::of(inbox).is_some_and(|inbox| self.state.read().is_router(&inbox.instance()))
    }
}

pub(crate) fn outdated() -> Refusal {
    let message = "this broker cannot confirm its exchanges and bindings with the metadata store; try again, or connect to another broker";
    Refusal::new(Reason::MetadataUnavailable, message)
}
