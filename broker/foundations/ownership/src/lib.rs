//! Assigns segments to brokers. Claims on bundles under this broker's lease are only a hint (O1). The managed ledger makes
//! ownership safe, through the epoch in the ledger list and the fencing of ledgers (O2, O4).
//!
//! ```text
//! placement   a bundle's preferred owner, and when a dead owner's bundle may be taken (pure)
//! zones       the broker that a zone's clients use for a diskless topic (pure)
//! pins        the bundles that the load balancer has placed (pure)
//! members     a cache of the registered brokers and their claims, used for hints
//! find        locates a segment, here or at another broker
//! claims      this broker's claims: created, confirmed, created again, released
//! lease_status confirms them in time, or marks them as provisional (O3)
//! turns       limits concurrent segment loads; memory: charges loaded segments to tenants
//! unload      removes segments from memory; unloaded: their summaries, and the times of their next loads
//! unavailable the segments whose loads keep failing (pure); load_retries loads them again, and reports them
//! align       gives segments the role of their namespace in a mirror (SB2)
//! clients     tells a segment's log that it has clients, so that its ledgers stay open
//! cut_off     decides when a broker that is cut off steps aside (pure); step_aside carries that out (O8)
//! balance     chooses bundles for other brokers (pure); moves hands them over
//! ```
//! `segment` is a loaded segment, with `cursors` for its subscriptions and the `anonymous` producer of unary calls.
//! [`Ownership::segment`] is the only way to get a segment. It claims the bundle if this broker should, loads the segment on first
//! use, one load at a time, and returns the loaded segment until that is fenced or moved, or its topic is deleted.
//! [`Ownership::find`] instead locates a segment, for callers that can be redirected.
//!
//! [`presence`] registers this broker and detects failed ones. [`dispatchers`] is a segment's table of dispatcher tasks, which it does not
//! run. The crate serves no request, and knows no caller.

mod align;
mod anonymous;
mod balance;
mod claims;
mod clients;
mod cursors;
mod cut_off;
mod deliveries;
pub mod dispatchers;
mod fetch_starts;
mod find;
mod invalid_sends;
mod key_state;
mod lease_status;
mod load_retries;
mod members;
mod memory;
mod moves;
mod participation;
mod pins;
mod placement;
pub mod presence;
mod reader_names;
mod registry;
mod repair;
mod segment;
mod standby;
mod state_parts;
mod step_aside;
mod stuck_gauge;
mod summary;
mod turns;
mod unavailable;
mod unload;
mod unloaded;
mod unordered;
mod zones;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use geminga_base::{
    config::BrokerConfig,
    errors::{Refusal, loading, not_owner, provisional},
    metrics::{BacklogTable, BlockedBy, BrokerMetrics},
    store_watch::pause_after_sample,
};
use geminga_catalog::{Catalog, ConfiguredPolicies, Topic};
use geminga_connections::{limits::RateLimits, listener::BrokerAbsences, peers::PeerConnections};
use geminga_managed_ledger::{Claim as LedgerClaim, LoadError, ManagedLedgers, Status};
use geminga_metadata::{LeaseKeeper, LeaseStatus, LeaseStatusSetter, SharedStore};
use geminga_proto::{
    ids::{Bundle, SegmentId, TopicId},
    names::TopicName,
    reason::Reason,
    storage::v1::SegmentSummary,
    v1::{HeldBy, OwnerHint},
};
use geminga_runtime::{boxed, counts::GlobalRwLock, tasks::Tasks, watch};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    task::coop::consume_budget,
    time::{Instant, sleep, timeout},
};

use self::{
    claims::{Claims, Made},
    lease_status::Confirmed,
    placement::Verdict,
    registry::{Registry, Turn},
    turns::Turns,
    unavailable::PendingLoads,
};
pub use self::{
    clients::PRODUCER_COUNTS_FOR,
    cursors::{make as make_cursor, open as open_cursor},
    fetch_starts::{ExternalRead, FetchStart},
    find::{SegmentLocation, unless_gone},
    key_state::KeySearch,
    memory::{CHARGE_BYTES, MemoryCharge},
    pins::{BundlePin, BundlePins},
    placement::{ClusterMember, PlacementView},
    reader_names::{HeldReaderName, ReaderNames},
    segment::{PolicyVersion, Segment},
    unloaded::{BundleTenure, DueLoad, LoadReason, TIMER_LEAD_MS, UnloadedSegment},
    unordered::{UnorderedClientKind, UnorderedClients, UnorderedStream},
};
pub(crate) use self::{
    cut_off::CutOffFrom,
    members::{CachedClaim, MembershipCache},
    memory::SegmentMemory,
    unloaded::UnloadedSegments,
};
use crate::presence::{
    Addresses, BrokerIdentity, BrokerRegistrar, FailureDetector, FailureDetectorParts, GrpcDial,
};

/// Time for writing the exact lease tables of a segment that ends cleanly (L4); without them messages are delivered again.
const LEASES_MAX: Duration = Duration::from_secs(3);
/// The longest time that a load waits for its backlog to be compared with the quota.
const INSPECTION_MAX: Duration = Duration::from_secs(2);
/// Attempts for one claim; each failure means that another broker wrote the key.
const TRIES_MAX: u32 = 8;
/// A claim that is about to end is checked again after this time, even if the cache reports no change.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

geminga_runtime::thread_safe! {
    /// The segments of this broker. Clones are handles to the same ones.
    #[derive(Clone, Debug)]
    pub struct Ownership {
        inner: Arc<Inner>,
    }
}

/// Gives a segment its policies when it is loaded.
pub type ApplyPolicies = fn(&Segment, &RateLimits, Option<&ConfiguredPolicies>, bool);

/// The dependencies of [`Ownership`].
#[derive(Debug)]
pub struct OwnershipParts {
    pub config: BrokerConfig,
    pub rates: RateLimits,
    /// The instance uuid of this run of the broker.
    pub instance: [u8; 16],
    /// `host:port` for clients.
    pub address: String,
    /// An address at which only this process answers.
    pub own_address: Option<SocketAddr>,
    /// `host:port` of the other listeners.
    pub addresses: Addresses,
    pub started_at_ms: u64,
    pub store: SharedStore,
    pub catalog: Catalog,
    pub managed: ManagedLedgers,
    /// Gives a segment its policies. The flag is [`PolicyVersion::keeps_all`].
    pub apply_policies: ApplyPolicies,
    pub lease: LeaseKeeper,
    /// Tells the ledger client whether the claims are confirmed (O3); none with an embedded store, which never fails alone.
    pub updates: Option<LeaseStatusSetter>,
    /// Gives the same status to the broker's own parts: set here, read by the catalog.
    pub setter: LeaseStatusSetter,
    pub lease_status: LeaseStatus,
    pub peers: PeerConnections,
    pub absences: Arc<BrokerAbsences>,
    pub metrics: BrokerMetrics,
    pub tasks: Tasks,
}

#[derive(Debug)]
struct Inner {
    parts: OwnershipParts,
    instance: Bytes,
    members: MembershipCache,
    claims: Claims,
    registration: BrokerRegistrar,
    failure_detector: FailureDetector,
    turns: Turns,
    registry: Registry,
    memory: SegmentMemory,
    unloaded: UnloadedSegments,
    pending_loads: Mutex<PendingLoads>,
    confirmed: Confirmed,
    /// Bundles on their way to another broker, with that broker.
    leaving: GlobalRwLock<BTreeMap<Bundle, ClusterMember>>,
    /// Bundles that another broker announced to give to this one, and the time until which it has to do so.
    expected: GlobalRwLock<BTreeMap<Bundle, Instant>>,
    /// Topics that a producer has named since the last sample.
    named_topics: Mutex<BTreeSet<TopicId>>,
    /// Topics whose segments stay loaded.
    active_topics: Mutex<BTreeSet<TopicId>>,
    /// Grows with every segment that begins to be served.
    loads: watch::Sender<u64>,
    /// Segments that were loaded with unresolved transactions, until somebody resolves those.
    with_transactions: watch::Sender<Vec<Arc<Segment>>>,
    /// The broker is stopping: it takes no bundle and gives its own away.
    stopping: watch::Sender<bool>,
    /// Set while the broker has stepped aside.
    cut_off: watch::Sender<Option<CutOffFrom>>,
}

impl Ownership {
    /// Starts ownership: segments are loaded when they are first asked for.
    pub fn start(parts: OwnershipParts) -> Self {
        let instance = Bytes::copy_from_slice(&parts.instance);
        let me = BrokerIdentity {
            broker: parts.config.id.clone(),
            instance: instance.clone(),
            address: parts.address.clone(),
            own_address: parts.own_address,
            addresses: parts.addresses.clone(),
            zone: parts.managed.zone().to_owned(),
            started_at_ms: parts.started_at_ms,
            feature_level: parts.config.feature_level_max,
            heartbeat: parts.config.heartbeat(),
        };
        let member = ClusterMember {
            instance: instance.clone(),
            address: me.address.clone(),
            addresses: me.addresses.clone(),
            zone: me.zone.clone(),
            draining: false,
        };
        let members = MembershipCache::start(&parts.store, me.broker.clone(), member, &parts.tasks);
        let registration = BrokerRegistrar::new(parts.store.clone(), me.clone(), parts.lease.ttl());
        let absences = Arc::clone(&parts.absences);
        let failure_detector = FailureDetector::start(FailureDetectorParts {
            broker: me.broker.clone(),
            instance: instance.clone(),
            heartbeat: me.heartbeat,
            broken_after: parts.config.limits.stale_after,
            on_broken: Box::new(move |broker| absences.close_those_of(broker)),
            store: parts.store.clone(),
            lease: parts.lease.clone(),
            dial: Arc::new(GrpcDial(parts.peers.clone())),
            metrics: parts.metrics.clone(),
            tasks: parts.tasks.clone(),
        });
        let claims = Claims::new(&parts, me);
        let tasks = parts.tasks.clone();
        let unloads = !parts.config.unload_after.is_zero();
        let bytes_max = if unloads { parts.config.limits.segments_bytes_max } else { u64::MAX };
        let inner = Inner {
            parts,
            instance,
            members,
            claims,
            registration,
            failure_detector,
            turns: Turns::default(),
            registry: Registry::default(),
            memory: SegmentMemory::new(bytes_max),
            unloaded: UnloadedSegments::default(),
            pending_loads: Mutex::default(),
            confirmed: Confirmed::default(),
            leaving: GlobalRwLock::default(),
            expected: GlobalRwLock::default(),
            named_topics: Mutex::default(),
            active_topics: Mutex::default(),
            loads: watch::Sender::new(0),
            with_transactions: watch::Sender::default(),
            stopping: watch::Sender::new(false),
            cut_off: watch::Sender::new(None),
        };
        let this = Self { inner: Arc::new(inner) };
        tasks.spawn("claims", this.clone().track_lease_status());
        tasks.spawn("reach", this.clone().watch_reach());
        tasks.spawn("segment clients", this.clone().report_streams());
        tasks.spawn("balance", this.clone().keep_balance());
        tasks.spawn("repair asks", this.clone().roll_what_lacks_copies());
        tasks.spawn("load retries", this.clone().run_load_retries());
        tasks.spawn("segment roles", this.clone().follow_pairings());
        tasks.spawn("backlog metric", this.clone().watch_backlog());
        this
    }

    /// When this run of the broker began.
    pub fn started_at_ms(&self) -> u64 {
        self.inner.parts.started_at_ms
    }

    /// The uuid of this run of the broker.
    pub fn instance(&self) -> Bytes {
        self.inner.instance.clone()
    }

    /// The registered brokers and all claims, as last seen.
    pub fn members(&self) -> &MembershipCache {
        &self.inner.members
    }

    pub fn failure_detector(&self) -> &FailureDetector {
        &self.inner.failure_detector
    }

    /// Set while this broker has stepped aside.
    pub fn cut_off(&self) -> watch::Receiver<Option<CutOffFrom>> {
        self.inner.cut_off.subscribe()
    }

    /// Whether this broker is registered under the lease that it holds, and takes bundles.
    #[must_use]
    pub fn ready(&self) -> watch::Receiver<bool> {
        self.inner.confirmed.ready()
    }

    /// Resolves when the broker is registered for the first time. Cancel-safe.
    pub async fn registered(&self) {
        self.inner.confirmed.registered_once().await;
    }

    fn bundle(&self, id: SegmentId) -> Bundle {
        id.bundle(self.inner.parts.catalog.bundles())
    }

    /// The segment, loaded. Waits for a load that is under way, up to the configured deadline.
    ///
    /// # Errors
    /// NOT_OWNER with the owner; SEGMENT_LOADING with a delay; METADATA_UNAVAILABLE; NOT_ENOUGH_BOOKIES.
    pub async fn segment(&self, id: SegmentId) -> Result<Arc<Segment>, Refusal> {
        if let Some(to) = self.leaving(id) {
            return Err(not_owner(id, &to));
        }
        let mut state = match self.inner.registry.ask(id) {
            Turn::Served(segment) => return Ok(segment),
            Turn::Refused(refusal) => return Err(refusal),
            Turn::Wait(state) => state,
            Turn::Load(state) => {
                self.inner.parts.tasks.spawn("segment load", self.clone().load(id));
                state
            }
        };
        let wait = state.wait_for(Option::is_some);
        match timeout(self.inner.parts.config.limits.load_deadline, wait).await {
            Ok(Ok(result)) => result.clone().expect("waited for it"),
            Ok(Err(_)) => Err(loading(id)), // the load was aborted: the broker ends
            Err(_) => Err(loading(id)),
        }
    }

    /// Loads a segment in the background, after those that clients are waiting for.
    pub fn take(&self, id: SegmentId) {
        let this = self.clone();
        self.inner.parts.tasks.spawn("segment taken", async move {
            // A failed load logs its own error.
            drop(this.inner.turns.unasked(this.segment(id)).await);
        });
    }

    /// The segment's next owner when this broker stops; none if there is no other broker.
    pub fn next_owner(&self, id: SegmentId) -> Option<OwnerHint> {
        let (_, member) = self.inner.members.preferred(self.bundle(id), true)?;
        Some(hint(id, member.address))
    }

    /// Changes with every segment that begins to be served.
    pub fn loads(&self) -> watch::Receiver<u64> {
        self.inner.loads.subscribe()
    }

    /// The managed ledgers behind the segments.
    pub fn managed(&self) -> &ManagedLedgers {
        &self.inner.parts.managed
    }

    /// The rate limits that the loaded segments share.
    pub fn rates(&self) -> &RateLimits {
        &self.inner.parts.rates
    }

    /// Whether this broker is the preferred owner of the segment, as far as it knows. A hint.
    pub fn is_placed_here(&self, id: SegmentId) -> bool {
        self.is_bundle_placed_here(self.bundle(id))
    }

    /// As [`Self::is_placed_here`], for all segments of a bundle.
    pub fn is_bundle_placed_here(&self, bundle: Bundle) -> bool {
        let preferred = self.inner.members.preferred(bundle, false);
        preferred.is_some_and(|(broker, _)| broker == self.inner.parts.config.id)
    }

    /// The segments of users' topics that are served now. Those of transaction coordinators and schema registries have no policy, and
    /// are never unloaded.
    #[must_use]
    pub fn served(&self) -> Vec<Arc<Segment>> {
        self.served_since(None)
    }

    /// Calls `visit` with the summary of each unloaded segment that has one. It leaves out `served`, which the caller counts.
    /// Call it right after listing those, or a segment that is loaded in between is in neither.
    pub async fn visit_summaries(
        &self,
        served: &[Arc<Segment>],
        mut visit: impl FnMut(SegmentId, &TopicName, &SegmentSummary),
    ) {
        let counted: BTreeSet<_> = served.iter().map(|segment| segment.id()).collect();
        for (id, segment) in self.inner.unloaded.all() {
            consume_budget().await;
            if let Some(summary) = segment.summary.as_ref().filter(|_| !counted.contains(&id)) {
                visit(id, &segment.topic, summary);
            }
        }
    }

    /// Those of [`Self::served`] whose load ended at this time or later; all without one.
    pub fn served_since(&self, at: Option<Instant>) -> Vec<Arc<Segment>> {
        let mut served = self.inner.registry.served_since(at);
        served.retain(|segment| has_policies(segment.id(), segment.topic()));
        served
    }

    /// Those of [`Self::served`] that belong to this topic.
    pub fn served_of(&self, topic: TopicId) -> Vec<Arc<Segment>> {
        let mut served = self.inner.registry.served_of(topic);
        served.retain(|segment| has_policies(segment.id(), segment.topic()));
        served
    }

    /// The number of segments that are served or being loaded.
    pub fn segment_count(&self) -> usize {
        self.inner.registry.count()
    }

    /// A segment if it is loaded.
    #[must_use]
    pub fn loaded(&self, id: SegmentId) -> Option<Arc<Segment>> {
        self.inner.registry.loaded(id)
    }

    /// As [`Self::loaded`], for a client: the segment stays in memory.
    pub fn used(&self, id: SegmentId) -> Option<Arc<Segment>> {
        self.inner.registry.used(id)
    }

    /// Ends the segment's streams and forgets it, so that it can be deleted or served elsewhere.
    #[boxed]
    pub(crate) async fn drop_segment(&self, id: SegmentId, why: Refusal) {
        if let Some(segment) = self.inner.registry.remove(id) {
            let _late = timeout(LEASES_MAX, segment.stop_deliveries()).await;
            segment.end(why);
            segment.ledger().close().await;
            self.inner.parts.metrics.segments.dec();
        }
    }

    /// Deletes a segment's ledgers and ledger list (MD4). Safe to repeat.
    ///
    /// # Errors
    /// NOT_OWNER with the owner; any error that interrupted the deletion, which the next call resumes.
    #[boxed]
    pub async fn delete_segment(&self, id: SegmentId, why: Refusal) -> Result<(), Refusal> {
        if let Some(to) = self.leaving(id) {
            return Err(not_owner(id, &to));
        }
        self.claim(id).await?;
        self.drop_segment(id, why).await;
        self.inner.unloaded.remove(id);
        self.inner.pending_loads.lock().forget(id);
        self.inner
            .parts
            .managed
            .delete(id)
            .await
            .map_err(|error| geminga_base::storage_errors::of_delete(&error))
    }

    /// Closes every segment cleanly: pending work is finished, ledgers are closed.
    pub async fn close(&self, why: Refusal) {
        let segments = self.inner.registry.served();
        futures::future::join_all(segments.iter().map(|s| self.drop_segment(s.id(), why.clone())))
            .await;
    }

    /// The claim on the segment's bundle: a held one, or a new one if this broker should claim the bundle.
    async fn claim(&self, id: SegmentId) -> Result<LedgerClaim, Refusal> {
        let (inner, bundle) = (&self.inner, self.bundle(id));
        self.check_present()?;
        if !inner.parts.lease_status.confirmed() {
            return Err(provisional());
        }
        let Some(lease) = inner.parts.lease.current() else {
            let message = "the broker holds no ownership lease";
            return Err(Refusal::new(Reason::MetadataUnavailable, message));
        };
        if let Some(claim) = inner.claims.held_under(bundle, lease) {
            return Ok(claim);
        }
        if inner.claims.is_held(bundle) {
            return Err(loading(id)); // the lease changed: the claim is being recreated
        }
        let mut tries = 0;
        let news = Arc::new(Notify::new());
        let _following = inner.members.follow([bundle], &news);
        while tries < TRIES_MAX {
            // If the bundle looks free, the transaction that claims it also serves as the read.
            let looks_free =
                inner.members.claim_of(bundle).is_none() && self.unclaimed(bundle) == Verdict::Take;
            let read = if looks_free { None } else { inner.claims.read(bundle).await? };
            let found = match read {
                Some(found) => found,
                None => match self.unclaimed(bundle) {
                    Verdict::Elsewhere(_, member) => {
                        return Err(not_owner(id, &hint(id, member.address)));
                    }
                    Verdict::Wait(left) => {
                        let _or_no_news = timeout(left, news.notified()).await;
                        continue;
                    }
                    Verdict::Take => match inner.claims.make(bundle, lease).await? {
                        Made::Ours(claim) => {
                            inner.expected.write().remove(&bundle);
                            return Ok(claim);
                        }
                        Made::Theirs(found) => found,
                    },
                },
            };
            if inner.claims.is_mine(&found) && found.lease == Some(lease) {
                return Ok(inner.claims.adopt(bundle, lease, &found));
            }
            if inner.claims.is_mine(&found) || found.claim.broker == inner.parts.config.id {
                return Err(loading(id)); // claimed by an earlier lease or run of this broker; it ends with that lease
            }
            if !self.expects(bundle) {
                return Err(not_owner(id, &hint(id, found.claim.address)));
            }
            // The other broker announced the move, and has a deadline for it.
            let _or_no_news = timeout(LOOK_AGAIN, news.notified()).await;
            tries += u32::from(!self.expects(bundle));
        }
        Err(loading(id))
    }

    fn unclaimed(&self, bundle: Bundle) -> Verdict {
        let members = &self.inner.members;
        if *self.inner.stopping.borrow()
            && let Some((id, member)) = members.preferred(bundle, true)
        {
            return Verdict::Elsewhere(id, member);
        }
        if self.expects(bundle) { Verdict::Take } else { members.unclaimed(bundle) }
    }

    /// The broker that the segment's bundle is on its way to, if any.
    fn leaving(&self, id: SegmentId) -> Option<OwnerHint> {
        let leaving = self.inner.leaving.read();
        leaving.get(&self.bundle(id)).map(|member| hint(id, member.address.clone()))
    }

    async fn load(self, id: SegmentId) {
        let begun = Instant::now();
        let result = self.try_load(id).await;
        let metrics = &self.inner.parts.metrics;
        match &result {
            Ok(segment) => {
                metrics.segment_load_duration.observe(begun.elapsed().as_secs_f64());
                metrics.segments.inc();
                tracing::info!(topic = %id.topic, segment = id.segment, epoch = segment.epoch().0, "segment served");
                let watcher = self.clone().watch_segment(Arc::clone(segment));
                self.inner.parts.tasks.spawn("segment watcher", watcher);
                self.note_transactions(segment);
                self.inner.unloaded.remove(id);
            }
            Err(refusal) if refusal.reason == Reason::NotOwner => {}
            Err(refusal) => {
                self.inner.unloaded.note_failed_load(id);
                metrics
                    .segment_load_failures
                    .inc_by(u64::from(refusal.reason != Reason::TopicNotFound));
                tracing::warn!(topic = %id.topic, segment = id.segment, %refusal, "failed to load a segment");
            }
        }
        let reason = result.as_ref().err().map(|refusal| refusal.reason);
        if matches!(reason, None | Some(Reason::NotOwner | Reason::TopicNotFound)) {
            self.inner.pending_loads.lock().forget(id);
        }
        let served = result.as_ref().ok().cloned();
        self.inner.registry.loaded_with(id, result);
        if let Some(segment) = served {
            // The record may have changed since the load read it.
            self.align_if_behind(&segment);
            self.inner.loads.send_modify(|loads| *loads += 1);
        }
    }

    async fn try_load(&self, id: SegmentId) -> Result<Arc<Segment>, Refusal> {
        let parts = &self.inner.parts;
        let topic = parts.catalog.topic_to_load(id.topic).await?;
        let Some(topic) = topic.filter(|topic| !topic.deleting) else {
            let message = format!("topic {} does not exist", id.topic);
            return Err(Refusal::new(Reason::TopicNotFound, message));
        };
        let claim = self.claim(id).await.map_err(|mut refusal| {
            if let Some(owner) = &mut refusal.owner {
                owner.layout_epoch = topic.layout_epoch;
            }
            refusal
        })?;
        let load = |memory| self.inner.turns.load(self.open_watched(id, &topic, claim, memory));
        // A coordinator or a schema registry serves all of a broker's clients.
        match has_policies(id, &topic.name) {
            true => {
                self.inner
                    .memory
                    .load(topic.name.namespace().tenant(), |charge| load(Some(charge)))
                    .await
            }
            false => load(None).await,
        }
    }

    /// A failure before this point is the broker's, not the segment's.
    async fn open_watched(
        &self,
        id: SegmentId,
        topic: &Topic,
        claim: LedgerClaim,
        memory: Option<MemoryCharge>,
    ) -> Result<Arc<Segment>, Refusal> {
        let loads = &self.inner.pending_loads;
        loads.lock().note_begun(id, &topic.name, Instant::now());
        let opened = self.open(id, topic, claim, memory).await;
        opened.inspect_err(|why| loads.lock().note_failed(id, &why.message, Instant::now()))
    }

    #[boxed]
    async fn open(
        &self,
        id: SegmentId,
        topic: &Topic,
        claim: LedgerClaim,
        memory: Option<MemoryCharge>,
    ) -> Result<Arc<Segment>, Refusal> {
        let parts = &self.inner.parts;
        let align::Aligned { ledger, policies, subscriptions } =
            self.load_aligned(id, topic, claim).await?;
        ledger.delete_below(topic.deleted_below(id.segment));
        if geminga_catalog::compaction_policy(&topic.kafka).expired_with_log {
            ledger.delete_below(ledger.first_offset_at_upgrade());
        }
        let segment =
            Arc::new(Segment::new(id, topic.name.clone(), ledger, &self.inner.unloaded, memory));
        if topic.standby.is_some() {
            // The last owner may have taken publishes since the topic was read (MR5).
            segment.ledger().set_standby(true);
            self.follow_stored_topic(&segment).await?;
        }
        // Missing cursors are created before the segment is served, and before a policy trims it (C6).
        cursors::restore(&parts.catalog, &segment, subscriptions).await?;
        // The policy keeper comes later than the first batch, which the limits and quotas bind too.
        let cluster = parts.catalog.cluster();
        (parts.apply_policies)(
            &segment,
            &parts.rates,
            policies.as_ref(),
            cluster.generation != cluster.confirmed,
        );
        // A quota counts only inspected messages. Without this wait, a rare publisher would find none at each load.
        let has_quota = segment
            .ledger()
            .policy()
            .is_some_and(|it| it.backlog_quota_bytes.or(it.backlog_quota_ms).is_some());
        if has_quota && segment.ledger().summary_at_load().is_some() {
            let _or_later = timeout(INSPECTION_MAX, segment.ledger().do_due_work()).await;
        }
        Ok(segment)
    }

    fn load_refused(&self, id: SegmentId, error: &LoadError) -> Refusal {
        if geminga_base::storage_errors::lost_claim(error) {
            self.inner.claims.forget(self.bundle(id));
        }
        geminga_base::storage_errors::of_load(error)
    }

    /// Waits until a segment is fenced, and takes it out of service; the next request loads it again.
    async fn watch_segment(self, segment: Arc<Segment>) {
        let why = segment.fenced().await;
        if self.inner.registry.fenced(segment.id(), &segment) {
            // A copy closes itself at each cut.
            if *segment.ledger().status().borrow() != Status::Closed {
                tracing::warn!(topic = %segment.id().topic, segment = segment.id().segment, %why, "segment fenced");
            }
            self.inner.parts.metrics.segments.dec();
            segment.end(why);
        }
        // Otherwise the segment was taken out on purpose, and its streams end with that reason.
    }

    /// The pause between two samples of all segments.
    pub fn sample_pause(&self) -> Duration {
        pause_after_sample(self.inner.parts.config.sample_interval, self.segment_count())
    }

    async fn watch_backlog(self) {
        let metrics = &self.inner.parts.metrics;
        let (mut open, mut stuck) = (BTreeSet::new(), BTreeSet::new());
        loop {
            let segments = self.segment_count() + self.inner.unloaded.count();
            sleep(pause_after_sample(self.inner.parts.config.sample_interval, segments)).await;
            let now_ms = self.inner.parts.catalog.now_ms();
            // Causes that block nothing are reported as 0; otherwise the gauge would keep its last value.
            for by in (2..).map_while(|number| HeldBy::try_from(number).ok()) {
                metrics.blocked.get_or_create(&BlockedBy { by: by.as_str_name() }).set(0);
            }
            let (mut delayed, mut consumers) = (0, 0);
            let served = self.inner.registry.served();
            let mut backlogs = BacklogTable::default();
            open = participation::report_transactions(metrics, &served, now_ms, &open);
            stuck = stuck_gauge::report(metrics, &served, &stuck);
            for segment in &served {
                backlogs.add(segment.topic(), segment.id().segment, &segment.backlogs(), now_ms);
                for seen in segment.dispatchers().all_seen() {
                    delayed += seen.delayed;
                    consumers += u64::from(seen.consumers);
                    if let Some(by) = seen.blocked {
                        metrics.blocked.get_or_create(&BlockedBy { by }).inc();
                    }
                }
            }
            metrics
                .unloaded_segments
                .set(i64::try_from(self.inner.unloaded.count()).unwrap_or(i64::MAX));
            self.visit_summaries(&served, |id, topic, summary| {
                backlogs.add(topic, id.segment, &summary.cursors, now_ms);
            })
            .await;
            backlogs.publish(metrics);
            metrics.delayed.set(i64::try_from(delayed).unwrap_or(i64::MAX));
            metrics.consumers.set(i64::try_from(consumers).unwrap_or(i64::MAX));
        }
    }
}

fn has_policies(id: SegmentId, topic: &TopicName) -> bool {
    id.topic != TopicId::TRANSACTIONS && !topic.is_of_schemas()
}

fn hint(id: SegmentId, address: String) -> OwnerHint {
    OwnerHint { segment: id.segment, address, layout_epoch: 0 }
}
