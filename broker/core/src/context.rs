//! The state that all services share, and the signal that notifies streams that the broker is stopping.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::future::BoxFuture;
use geminga_auth::{AuthContext, Authorizer, RequiresPermissions};
use geminga_base::{
    config::{BrokerAuthMode, BrokerConfig},
    errors::Refusal,
    metrics::BrokerMetrics,
};
use geminga_catalog::{
    Catalog, MetadataCache, PolicyCache,
    feature_level::{FeatureLevel, unavailable},
    totals,
};
use geminga_connections::{
    limits::{ConnectionTotals, LargeReads, RemoteWaits, TenantAccount, TenantShares},
    listener::{
        BrokerAbsences, ClientRegistry, Connection, OutboxStream, StreamCloser, StreamLiveness,
        StreamOutbox, StreamSlot, outbox, respite,
    },
    peers::{PeerConnections, RelayBytes},
};
use geminga_metadata::LeaseStatus;
use geminga_ownership::{Ownership, Segment, dispatchers::TimerBudget};
use geminga_proto::{
    Feature,
    access::{Action, Scope},
    ids::{SegmentId, TopicId},
    internal::v1::{SegmentReply, segment_request::Verb},
    names::TenantName,
    reason::Reason,
    v1::{GoAway, OwnerHint},
};
use geminga_records::filter::Filter;
use geminga_runtime::{budget::ByteBudget, random::Random, tasks::Tasks, waits::PollOnWake};
use parking_lot::Mutex;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::{
    hooks::CoreExtension,
    relay::{
        ends::RemoteEnds,
        references::{DeliverySources, SuspendedTopics},
    },
};

/// A stream is asked to reconnect this much earlier than necessary for it to finish before its token expires.
const TOKEN_MARGIN: Duration = Duration::from_secs(1);

/// On a new standby, the time for a stream to send the answers to its accepted writes.
const STANDBY_GRACE: Duration = Duration::from_millis(500);

/// A shared handle to the [`BrokerContext`].
pub type SharedContext = Arc<BrokerContext>;

/// The owner's end of [`relay::ask`](crate::relay::ask). The code that starts a broker implements it, since it knows all features.
pub trait SegmentOwner: Send + Sync + 'static {
    /// Carries out a request about a segment that this broker should own; NOT_OWNER if it does not.
    fn perform(
        self: Arc<Self>,
        id: SegmentId,
        verb: &Verb,
    ) -> BoxFuture<'_, Result<SegmentReply, Refusal>>;
}

geminga_runtime::thread_safe! {
    /// The state that all services share.
    pub struct BrokerContext {
        pub config: BrokerConfig,
        pub catalog: Catalog,
        pub ownership: Ownership,
        /// Carries out the requests of `relay::ask` that are for this broker. Weak, since it holds this context.
        pub(crate) owner: OnceLock<Weak<dyn SegmentOwner>>,
        /// Whether the store confirmed this broker's claims a short while ago (O3).
        pub lease_status: LeaseStatus,
        pub metadata_cache: MetadataCache,
        pub authorizer: Arc<Authorizer>,
        pub shares: TenantShares,
        /// Serializes changes of rights, since they all compare one key.
        pub changing_rights: tokio::sync::Mutex<()>,
        pub metrics: BrokerMetrics,
        pub random: Random,
        /// Owner of the background tasks.
        pub tasks: Tasks,
        /// Owner of the streams' tasks.
        pub streams: Tasks,
        pub draining: BrokerDrain,
        pub absences: Arc<BrokerAbsences>,
        /// One permit for each allowed stream, across all connections.
        pub stream_slots: Arc<Semaphore>,
        /// Bytes of batches taken from producers, all connections together.
        pub publish_bytes: ByteBudget,
        /// Other brokers.
        pub peers: PeerConnections,
        /// Payload bytes on their way to and from other brokers.
        pub relay_bytes: RelayBytes,
        /// Payload bytes read for consumers and not taken by their connections, all streams together.
        pub dispatch_bytes: ByteBudget,
        pub large_reads: LargeReads,
        /// The timers of delayed messages, all dispatchers together.
        pub timers: TimerBudget,
        pub remote_waits: RemoteWaits,
        /// Counts the batches that go to the segments in turn.
        pub round_robin: AtomicU64,
        /// The cluster's feature level, which says what may be stored.
        pub feature_level: FeatureLevel,
        /// The policies of all scopes, as last seen.
        pub policies: PolicyCache,
        /// The tenants' use of the limits that hold for a whole cluster.
        pub totals: ConnectionTotals,
        /// The connected clients.
        pub connected: ClientRegistry,
        /// The ends of other brokers' segments, for the readers that wait here.
        pub remote_ends: RemoteEnds,
        pub(crate) suspended_topics: SuspendedTopics,
        pub(crate) delivery_sources: DeliverySources,
        /// Weak, since the extension holds this context. `BrokerCore` keeps it alive.
        pub extension: OnceLock<Weak<dyn CoreExtension>>,
        /// Topics whose default retention is being raised, each with the signal that their uses wait for.
        pub retention_raises: Mutex<BTreeMap<TopicId, CancellationToken>>,
    }
}

impl std::fmt::Debug for BrokerContext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BrokerContext").finish_non_exhaustive()
    }
}

impl BrokerContext {
    /// The first step of every handler: checks that the broker is serving and that the caller is authorized (S1).
    pub fn admit(
        &self,
        connection: &Connection,
        request: &dyn RequiresPermissions,
    ) -> Result<(), Refusal> {
        if self.draining.begun() {
            return Err(shutting_down());
        }
        self.ownership.check_present()?;
        // A request that needs no grant does not mark its connection as admitted.
        let Some(about) = self.authorizer.admit(connection.pass(), request)? else { return Ok(()) };
        let pass = connection.pass();
        if let Some(tenant) =
            about.tenant().filter(|_| pass.moves_messages() && request.marks_client())
        {
            self.count_connection(connection, tenant)?;
        }
        // An admin must get in to end a shortage of memory, and another broker's connection serves all tenants.
        connection.count_sparing(self.tenant(pass, Some(&about)), || {
            pass.is_relayed
                || self.authorizer.scopes(&pass.caller, Action::Operate).contains(&Scope::Cluster)
        })?;
        self.check_admitted_writable(connection, request.is_change())
    }

    /// Checks a part of a client's request: its permissions, and that no standby refuses it.
    pub fn check(
        &self,
        connection: &Connection,
        request: &dyn RequiresPermissions,
    ) -> Result<(), Refusal> {
        let needs = self.authorizer.checked(connection.pass(), request)?;
        self.check_standby(connection, &needs, request.is_change())
    }

    fn check_admitted_writable(
        &self,
        connection: &Connection,
        is_change: bool,
    ) -> Result<(), Refusal> {
        if self.catalog.pairings().is_empty() {
            return Ok(());
        }
        self.check_standby(connection, &connection.pass().needs.lock(), is_change)
    }

    /// A standby serves only requests that change nothing, and none of a protocol with a login (SB12). The catalog and the segments
    /// enforce SB1 themselves, so the cache is enough here.
    fn check_standby(
        &self,
        connection: &Connection,
        needs: &[(Action, Scope)],
        is_change: bool,
    ) -> Result<(), Refusal> {
        let (pairings, pass) = (self.catalog.pairings(), connection.pass());
        if pairings.is_empty() || pass.is_mirror || pass.is_internal {
            return Ok(());
        }
        for (action, scope) in needs {
            let writes = match action {
                Action::Publish
                | Action::Subscribe
                | Action::Create
                | Action::Delete
                | Action::Configure => true,
                Action::Consume => is_change || matches!(scope, Scope::Subscription(..)),
                Action::Lookup
                | Action::List
                | Action::Describe
                | Action::Operate
                | Action::Grant
                | Action::Serve => false,
            };
            if let Some(namespace) = scope.namespace().filter(|_| writes || connection.has_login())
            {
                pairings.check_writable(namespace).inspect_err(|_| connection.send_away())?;
            }
        }
        Ok(())
    }

    /// Repeats a check whenever a pairing has changed, until it fails. Cancel-safe.
    pub(crate) async fn until_standby(
        &self,
        check: impl Fn() -> Result<(), Refusal> + Send,
    ) -> Refusal {
        let mut changes = self.catalog.pairings().changes();
        loop {
            if let Err(refusal) = check() {
                return refusal;
            }
            if changes.changed().await.is_err() {
                return shutting_down();
            }
        }
    }

    /// A standby that copies nothing also refuses and ends the streams that only read (SB12). A stream that is admitted in its own
    /// task calls this then, since [`Self::lapsed`] looks again only after a change.
    pub fn check_stream(&self, connection: &Connection) -> Result<(), Refusal> {
        self.check_admitted_writable(connection, false)?;
        let (pairings, pass) = (self.catalog.pairings(), connection.pass());
        if pairings.is_empty() || pass.is_mirror || pass.is_internal {
            return Ok(());
        }
        let needs = pass.needs.lock();
        needs
            .iter()
            .filter_map(|(_, scope)| scope.namespace())
            .filter(|name| pairings.is_left_behind(name))
            .try_for_each(|name| pairings.check_writable(name))
    }

    /// Resolves when a stream would no longer be admitted.
    async fn lapsed(&self, connection: &Connection) -> Refusal {
        let standby = tokio::select! {
            biased;
            why = self.authorizer.lapsed(connection.pass()) => return why,
            why = self.until_standby(|| self.check_stream(connection)) => why,
        };
        sleep(STANDBY_GRACE).await;
        standby
    }

    /// Counts a connection in a tenant's total, until it is closed.
    ///
    /// # Errors
    /// TENANT_LIMIT.
    pub fn count_connection(
        &self,
        connection: &Connection,
        tenant: &TenantName,
    ) -> Result<(), Refusal> {
        connection.count_in_total(tenant, || {
            let Some(set) = self.policies.of_tenant(tenant) else { return Ok(None) };
            self.totals.connect(tenant, set.limit(totals::CONNECTIONS)).map(Some)
        })
    }

    /// Passes a request to this broker's [`SegmentOwner`].
    pub(crate) fn perform_here<'a>(
        &self,
        id: SegmentId,
        verb: &'a Verb,
    ) -> BoxFuture<'a, Result<SegmentReply, Refusal>> {
        match self.owner.get().and_then(Weak::upgrade) {
            Some(owner) => owner.perform(id, verb),
            None => Box::pin(std::future::ready(Err(shutting_down()))),
        }
    }

    /// # Errors
    /// BUSY until the extension has started; SHUTTING_DOWN once it is gone.
    pub fn extension(&self) -> Result<Arc<dyn CoreExtension>, Refusal> {
        let starting = || Refusal::new(Reason::Busy, "the broker is still starting");
        self.extension.get().ok_or_else(starting)?.upgrade().ok_or_else(shutting_down)
    }

    /// Checks that the feature level allows storing the data of this feature (U2).
    ///
    /// # Errors
    /// INVALID_REQUEST; an error of the metadata store.
    pub async fn require(&self, feature: Feature) -> Result<(), Refusal> {
        self.feature_level.check(feature.level(), unavailable(feature), self.catalog.store()).await
    }

    /// As [`Self::require`], for the syntax that a filter uses.
    pub async fn require_filter(&self, filter: Option<&Filter>) -> Result<(), Refusal> {
        let message = "this filter is not available until every node is upgraded";
        let level = filter.map_or(0, Filter::feature_level);
        self.feature_level.check(level, message, self.catalog.store()).await
    }

    /// The tenant whose share a request uses. Without authentication any caller could use any tenant's share, so only objects count.
    pub fn tenant(&self, pass: &AuthContext, about: Option<&Scope>) -> TenantAccount {
        let principal = &pass.caller.principal;
        if principal.is_broker() {
            return TenantAccount::default();
        }
        // A tenant gains no shares by making more users.
        let own = principal.tenant().unwrap_or(principal.as_str());
        let tenant =
            self.shares.of(about.and_then(Scope::tenant).map_or(own, |tenant| tenant.as_str()));
        if self.authorizer.mode() == BrokerAuthMode::Open {
            tenant.only_for_objects()
        } else {
            tenant
        }
    }

    /// Resolves when a segment's producers must be asked to leave: the segment moves to another broker, or this broker stops.
    /// Cancel-safe.
    pub async fn asked_to_leave(&self, segment: &Segment) -> GoAway {
        tokio::select! {
            biased;
            moving = segment.moving() => {
                let left = moving.until.saturating_duration_since(Instant::now()).as_millis();
                let drain_by_ms = u32::try_from(left).unwrap_or(u32::MAX);
                self.keeping_zone(segment.id(), GoAway { drain_by_ms, owner: Some(moving.to) })
            }
            go_away = self.stop_notice(segment) => go_away,
        }
    }

    /// Resolves when this broker stops, with the frame that streams on this segment send to their clients. Cancel-safe.
    pub async fn stop_notice(&self, segment: &Segment) -> GoAway {
        self.draining.started().await;
        let id = segment.id();
        self.keeping_zone(id, self.draining.go_away(self.ownership.next_owner(id)))
    }

    /// The liveness state of a stream that begins now.
    pub fn life(&self, connection: &Connection, heartbeat_ms: u32) -> StreamLiveness {
        let (age, drain) = (self.stream_age(), self.config.move_drain);
        // A client that reconnects with the same token is not asked to leave again.
        let of_token = self
            .authorizer
            .time_left(connection.pass())
            .and_then(|left| left.checked_sub(drain + TOKEN_MARGIN));
        let age = of_token.unwrap_or(age).min(age);
        StreamLiveness::new(Instant::now(), heartbeat_ms, age, drain, self.lease_status.clone())
    }

    /// Resolves when a stream that begins at this call has reached its age; never while claims are provisional.
    pub(crate) async fn grown_old(&self) {
        let age = self.stream_age();
        sleep(age).await;
        while !self.lease_status.confirmed() {
            sleep(respite(age)).await;
        }
    }

    /// The age at which a stream is asked to reconnect. It varies, so that streams that began together do not end together.
    fn stream_age(&self) -> Duration {
        let limit = self.config.limits.stream_age_max;
        let tenth = u64::try_from((limit / 10).as_millis()).unwrap_or(u64::MAX / 4);
        limit - limit / 10 + Duration::from_millis(self.random.below(2 * tenth + 1))
    }

    /// Asks a stream to end by this time although its segment stays here; the client may reconnect at once.
    pub fn rotate(&self, segment: &Segment, by: Instant) -> GoAway {
        let left = by.saturating_duration_since(Instant::now()).as_millis();
        let (id, drain_by_ms) = (segment.id(), u32::try_from(left).unwrap_or(u32::MAX));
        self.keeping_zone(id, GoAway { drain_by_ms, owner: Some(self.hint_for_clients(id, 0)) })
    }

    /// A segment's owner. A broker that does not know its own address names none, so its clients stay at the one that they dialed.
    pub(crate) fn hint_for_clients(&self, id: SegmentId, layout_epoch: u64) -> OwnerHint {
        match self.config.grpc().names_no_host() {
            true => OwnerHint { segment: id.segment, address: String::new(), layout_epoch },
            false => self.ownership.hint(id, layout_epoch),
        }
    }

    /// Opens a stream: a task of its own serves it and sends the last reply. Its end is counted.
    ///
    /// # Errors
    /// TOO_MANY_STREAMS.
    pub fn serve_stream<R: Send + 'static>(
        self: &Arc<Self>,
        kind: &'static str,
        connection: Connection,
        serve: impl FnOnce(Connection, StreamOutbox<R>) -> BoxFuture<'static, Result<(), Refusal>>
        + Send
        + 'static,
    ) -> Result<OutboxStream<R>, Refusal> {
        let shared = Arc::clone(self);
        let slot = shared.stream_slot(&connection)?;
        let (sender, stream) = outbox(shared.config.limits.outbox_bytes_max);
        sender.charge_to(connection.charge_unsent(0));
        let task = async move {
            let _slot = slot;
            let _open = shared.metrics.stream(kind);
            let cutter = sender.cutter();
            let served = serve(connection.clone(), sender);
            if let Err(refusal) = shared.while_allowed(&connection, cutter, served).await {
                shared.metrics.refuse(refusal.reason);
                tracing::debug!(
                    kind,
                    reason = refusal.reason.as_str(),
                    message = refusal.message,
                    "stream ended"
                );
            }
        };
        self.streams.spawn(kind, task);
        Ok(stream)
    }

    /// Runs a stream, and ends it when its caller loses permission, or a standby refuses it.
    pub(crate) async fn while_allowed<R>(
        &self,
        connection: &Connection,
        cutter: StreamCloser<R>,
        mut stream: BoxFuture<'_, Result<(), Refusal>>,
    ) -> Result<(), Refusal> {
        tokio::select! {
            biased;
            why = PollOnWake::new(self.lapsed(connection)) => {
                cutter.cut(why.clone());
                Err(why)
            }
            ended = &mut stream => ended,
        }
    }

    /// Runs a stream, but ends it at the broker's drain deadline or with its connection (O9), whether it has opened or not.
    pub async fn until_over(
        &self,
        connection: &Connection,
        stream: BoxFuture<'_, Result<(), Refusal>>,
    ) -> Result<(), Refusal> {
        tokio::select! {
            biased;
            ended = connection.until_over(stream) => ended?,
            () = PollOnWake::new(self.draining.over()) => Err(shutting_down()),
        }
    }

    /// Takes a stream slot of the connection and of the broker.
    ///
    /// # Errors
    /// TOO_MANY_STREAMS.
    pub fn stream_slot(&self, connection: &Connection) -> Result<BrokerStreamSlot, Refusal> {
        let of_connection = connection.stream_slot()?;
        match Arc::clone(&self.stream_slots).try_acquire_owned() {
            Ok(of_all) => Ok(BrokerStreamSlot { _of_connection: of_connection, _of_all: of_all }),
            Err(_) => {
                let streams_max = self.config.limits.streams_max;
                let message = format!(
                    "the broker is at its limit of {streams_max} streams; close unused ones"
                );
                Err(Refusal::new(Reason::TooManyStreams, message).with("streams_max", streams_max))
            }
        }
    }

    /// Counts a refusal on its way out.
    pub fn refused(&self, refusal: Refusal) -> Status {
        self.count_refusal(&refusal);
        refusal.into()
    }

    /// Counts the refusal of a request, or of a part of one.
    pub fn count_refusal(&self, refusal: &Refusal) {
        self.metrics.refuse(refusal.reason);
        tracing::debug!(
            reason = refusal.reason.as_str(),
            message = refusal.message,
            "request refused"
        );
    }
}

/// A stream's slot, released when dropped.
#[derive(Debug)]
pub struct BrokerStreamSlot {
    _of_connection: StreamSlot,
    _of_all: OwnedSemaphorePermit,
}

pub fn shutting_down() -> Refusal {
    Refusal::new(Reason::ShuttingDown, "the broker is stopping").after(Duration::from_secs(1))
}

/// The broker's drain: streams are asked to leave by a deadline.
#[derive(Debug, Default)]
pub struct BrokerDrain {
    token: CancellationToken,
    /// Every request reads this, because the token would take a lock.
    has_begun: AtomicBool,
    deadline: Mutex<Option<Instant>>,
}

impl BrokerDrain {
    pub fn begin(&self, grace: Duration) {
        self.deadline.lock().get_or_insert(Instant::now() + grace);
        self.has_begun.store(true, Ordering::Release);
        self.token.cancel();
    }

    pub fn begun(&self) -> bool {
        self.has_begun.load(Ordering::Acquire)
    }

    /// Resolves when streams must be asked to leave. Cancel-safe.
    pub async fn started(&self) {
        self.token.cancelled().await;
    }

    /// Resolves when streams must have ended. Cancel-safe.
    pub async fn over(&self) {
        self.token.cancelled().await;
        let deadline = self.deadline.lock().unwrap_or_else(Instant::now);
        sleep_until(deadline).await;
    }

    /// The frame that streams send to their clients when the broker stops.
    pub(crate) fn go_away(&self, owner: Option<OwnerHint>) -> GoAway {
        let deadline = self.deadline.lock().unwrap_or_else(Instant::now);
        let left = deadline.saturating_duration_since(Instant::now()).as_millis();
        GoAway { drain_by_ms: u32::try_from(left).unwrap_or(u32::MAX), owner }
    }
}
