//! A request and its connection: the caller, the tenant whose share it uses, and the connection's limits on streams and bytes in
//! flight (S6).

use std::{
    net::SocketAddr,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use geminga_auth::{AuthContext, AuthenticatedCaller};
use geminga_base::{
    config::{BrokerLimits, GRPC},
    errors::Refusal,
};
use geminga_proto::{access::Principal, names::TenantName, reason::Reason};
use geminga_runtime::{budget::ByteBudget, tls::Handshake};
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use super::{
    ConnectionLifetime, UnsentBytes, absences::poll_unless, clients::ClientRecord,
    unsent::UnsentAccount,
};
use crate::limits::{
    ByteCharge, ClientObject, ObjectCharge, RequestBudget, ResourcePool, SharePermit,
    TenantAccount, TenantConnection,
};

/// The peer address of the broker's own internal requests.
pub const NOWHERE: SocketAddr =
    SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::UNSPECIFIED), 0);

geminga_runtime::thread_safe! {
    /// Clones are handles to the same request on the same connection.
    #[derive(Clone, Debug)]
    pub struct Connection {
        inner: Arc<Inner>,
        request: Arc<OfRequest>,
    }
}

#[derive(Debug)]
struct Inner {
    peer: SocketAddr,
    handshake: Handshake,
    /// None for the broker's own requests.
    lifetime: Option<ConnectionLifetime>,
    /// Whether the lifetime depends on the broker at the other end.
    is_of_broker: AtomicBool,
    /// The connection's share, charged to the tenant of the first admitted request.
    share: OnceLock<(SharePermit, Option<ObjectCharge>)>,
    /// The tenants in whose totals it counts.
    counted: Mutex<Vec<(TenantName, TenantConnection)>>,
    /// Whether a request on it got past the auth layer.
    has_entered: AtomicBool,
    /// Its protocol deletes acknowledged messages by default.
    expects_no_history: AtomicBool,
    /// Its protocol logs in once for all requests.
    has_login: AtomicBool,
    /// A standby has refused it.
    is_sent_away: AtomicBool,
    sent_away: Notify,
    streams: AtomicUsize,
    streams_max: AtomicUsize,
    bytes: ByteBudget,
    requests: OnceLock<RequestBudget>,
    unsent: Arc<UnsentAccount>,
    /// The charge for its HTTP/2 window, which its backed-up streams share.
    window: Mutex<Weak<ByteCharge>>,
    client: ClientRecord,
}

#[derive(Debug)]
struct OfRequest {
    pass: AuthContext,
    /// The principal's tenant, until the request names its resource.
    tenant: Mutex<TenantAccount>,
    stream: Mutex<Option<(SharePermit, ObjectCharge)>>,
    /// The latest publish, if the request has come over HTTP/2.
    received: Mutex<Option<ByteCharge>>,
    /// Whether this represents all requests of a logged-in client, rather than one request.
    is_login: bool,
    /// See [`Connection::sender_number`].
    relayed_number: OnceLock<u64>,
}

impl OfRequest {
    fn new(pass: AuthContext, tenant: TenantAccount, is_login: bool) -> Arc<Self> {
        Arc::new(Self {
            pass,
            tenant: Mutex::new(tenant),
            stream: Mutex::new(None),
            received: Mutex::new(None),
            is_login,
            relayed_number: OnceLock::new(),
        })
    }
}

impl Connection {
    pub fn new(
        peer: SocketAddr,
        handshake: Handshake,
        lifetime: Option<ConnectionLifetime>,
        limits: &BrokerLimits,
    ) -> Self {
        let inner = Inner {
            peer,
            handshake,
            lifetime,
            is_of_broker: AtomicBool::new(false),
            share: OnceLock::new(),
            counted: Mutex::default(),
            has_entered: AtomicBool::new(false),
            expects_no_history: AtomicBool::new(false),
            has_login: AtomicBool::new(false),
            is_sent_away: AtomicBool::new(false),
            sent_away: Notify::new(),
            streams: AtomicUsize::new(0),
            streams_max: AtomicUsize::new(limits.streams_per_connection_max),
            bytes: ByteBudget::new(limits.connection_bytes_max),
            requests: OnceLock::new(),
            unsent: Arc::default(),
            window: Mutex::default(),
            client: ClientRecord::default(),
        };
        Self {
            inner: Arc::new(inner),
            request: OfRequest::new(AuthContext::anonymous(peer), TenantAccount::default(), false),
        }
    }

    /// A connection for the broker's own publishes, which policies do not limit.
    pub fn internal(limits: &BrokerLimits) -> Self {
        let mut pass = AuthContext::new(AuthenticatedCaller::named(Principal::broker()), NOWHERE);
        pass.is_internal = true;
        Self::in_process(limits).with(pass, TenantAccount::default())
    }

    /// Another request on the same connection.
    pub fn with(&self, pass: AuthContext, tenant: TenantAccount) -> Self {
        self.inner.has_entered.store(true, Ordering::Relaxed);
        Self { inner: Arc::clone(&self.inner), request: OfRequest::new(pass, tenant, false) }
    }

    /// The same connection after its client has logged in for all further requests.
    pub fn logged_in(&self, pass: AuthContext, tenant: TenantAccount) -> Self {
        self.inner.has_entered.store(true, Ordering::Relaxed);
        Self { inner: Arc::clone(&self.inner), request: OfRequest::new(pass, tenant, true) }
    }

    /// The handle to admit one request with. Admission records the request's tenant and required grants in it, so each request
    /// of a login gets its own.
    pub fn for_request(&self) -> Self {
        if !self.request.is_login {
            return self.clone();
        }
        self.with(self.pass().fork(), self.tenant())
    }

    /// The same caller, for the streams that the broker opens for its worker. Like any consumer, a worker counts as one stream for each
    /// segment: its own stream includes the watch of the layout and one feed.
    pub fn for_feeds(&self) -> Self {
        let mut pass = self.pass().fork();
        pass.of_worker = Some(Arc::new(Semaphore::new(2)));
        self.logged_in(pass, self.tenant())
    }

    /// The same handle, with [`AuthContext::observing_once`].
    pub fn observing_once(&self) -> Self {
        let (pass, is_login) = (self.pass().observing_once(), self.request.is_login);
        let request = OfRequest::new(pass, self.tenant(), is_login);
        Self { inner: Arc::clone(&self.inner), request }
    }

    /// The connection a request came on.
    pub fn of<T>(request: &tonic::Request<T>, limits: &BrokerLimits) -> Self {
        request.extensions().get::<Self>().cloned().unwrap_or_else(|| Self::in_process(limits))
    }

    /// For an anonymous caller in the same process, without a socket.
    pub fn in_process(limits: &BrokerLimits) -> Self {
        Self::new(NOWHERE, Handshake::default(), None, limits)
    }

    /// Whether both requests are of one principal on one connection.
    pub fn is_same_client(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.inner, &other.inner)
            && self.pass().caller.principal == other.pass().caller.principal
    }

    pub fn peer(&self) -> SocketAddr {
        self.inner.peer
    }

    /// Tells a broker's connections apart. A relayed stream has a number of its own, since it stands for one client's connection.
    /// 0 without a socket.
    pub fn sender_number(&self) -> u64 {
        self.lifetime().map_or(0, |lifetime| match self.is_relayed() {
            true => *self.request.relayed_number.get_or_init(|| lifetime.unused_number()),
            false => lifetime.number,
        })
    }

    pub fn client(&self) -> &ClientRecord {
        &self.inner.client
    }

    pub fn lifetime(&self) -> Option<&ConnectionLifetime> {
        self.inner.lifetime.as_ref()
    }

    /// Whether its requests may be stale, so that none may take effect any more (O9).
    pub fn is_over(&self) -> bool {
        self.lifetime().is_some_and(ConnectionLifetime::is_over)
    }

    pub fn note_hang_up(&self) {
        if let Some(lifetime) = self.lifetime() {
            lifetime.hung_up.cancel();
        }
    }

    /// Runs `work` until [`Self::is_over`] holds.
    ///
    /// # Errors
    /// SHUTTING_DOWN.
    pub async fn until_over<F: Future + Unpin>(&self, work: F) -> Result<F::Output, Refusal> {
        poll_unless(|| self.is_over(), work).await.ok_or_else(stale)
    }

    /// Resolves when [`Self::is_over`] holds. Cancel-safe.
    pub async fn over(&self) {
        match self.lifetime() {
            Some(lifetime) => lifetime.closed.cancelled().await,
            None => std::future::pending().await,
        }
    }

    /// Records that the connection comes from another broker. `name` is called for the first of its requests.
    pub fn depend_on_broker(&self, name: impl FnOnce() -> Option<String>) {
        if let Some(lifetime) = self.lifetime()
            && !self.inner.is_of_broker.load(Ordering::Acquire)
            && let Some(name) = name()
        {
            lifetime.depend_on(&name);
            self.inner.unsent.note_broker();
            self.inner.is_of_broker.store(true, Ordering::Release);
        }
    }

    /// Names a producer, consumer or reader of this caller for an operator.
    pub fn describe(&self, role: &str, name: &str) -> String {
        format!("{role} {name} at {}", self.pass().address)
    }

    pub fn handshake(&self) -> &Handshake {
        &self.inner.handshake
    }

    /// The caller of the request, or the caller that a relaying broker names (S2).
    pub fn pass(&self) -> &AuthContext {
        &self.request.pass
    }

    pub fn note_login(&self) {
        self.inner.has_login.store(true, Ordering::Relaxed);
    }

    pub fn has_login(&self) -> bool {
        self.inner.has_login.load(Ordering::Relaxed)
    }

    /// Asks its protocol to end it (SB12). A native client understands STANDBY, and may have readers here.
    pub fn send_away(&self) {
        if !self.is_relayed() && !["", GRPC].contains(&self.client().protocol()) {
            self.inner.is_sent_away.store(true, Ordering::SeqCst);
            self.inner.sent_away.notify_waiters();
        }
    }

    pub fn is_sent_away(&self) -> bool {
        self.inner.is_sent_away.load(Ordering::SeqCst)
    }

    /// Cancel-safe.
    pub async fn sent_away(&self) {
        let notified = self.inner.sent_away.notified();
        if !self.is_sent_away() {
            notified.await;
        }
    }

    pub fn expect_no_history(&self) {
        self.inner.expects_no_history.store(true, Ordering::Relaxed);
    }

    /// Whether the request comes straight from a client that expects acknowledged messages to be kept.
    pub fn expects_history(&self) -> bool {
        !(self.inner.expects_no_history.load(Ordering::Relaxed)
            || self.is_relayed()
            || self.is_internal())
    }

    pub fn is_relayed(&self) -> bool {
        self.pass().is_relayed
    }

    pub fn is_internal(&self) -> bool {
        self.pass().is_internal
    }

    pub fn tenant(&self) -> TenantAccount {
        self.request.tenant.lock().clone()
    }

    pub(super) fn has_entered(&self) -> bool {
        self.inner.has_entered.load(Ordering::Relaxed)
    }

    pub(super) fn is_admitted(&self) -> bool {
        self.inner.share.get().is_some()
    }

    /// The request was admitted, and counts for this tenant from now on.
    ///
    /// # Errors
    /// BUSY or TOO_MANY_STREAMS beyond the tenant's share.
    pub fn count_for(&self, tenant: TenantAccount) -> Result<(), Refusal> {
        self.count_sparing(tenant, || !self.request.is_login)
    }

    /// As [`Self::count_for`]. A new connection that `is_spared` is not refused for its memory.
    pub fn count_sparing(
        &self,
        tenant: TenantAccount,
        is_spared: impl FnOnce() -> bool,
    ) -> Result<(), Refusal> {
        if !self.is_admitted() {
            let share = tenant.take_now(ResourcePool::Connections, 1)?;
            // A caller in this process has no socket and no buffers.
            let charge =
                self.lifetime().map(|_| tenant.charge_sparing(ClientObject::Connection, is_spared));
            let _or_by_another_request = self.inner.share.set((share, charge.transpose()?));
        }
        let mut stream = self.request.stream.lock();
        if stream.take_if(|(_, charge)| !charge.is_for(&tenant)).is_some() {
            *stream = Some(stream_of(&tenant)?);
        }
        self.inner.unsent.count_for(&tenant);
        if let Some(charge) = self.request.received.lock().as_mut()
            && !charge.is_for(tenant.name())
        {
            *charge = tenant.charge_bytes(ResourcePool::ReceivedBytes, charge.bytes());
        }
        *self.request.tenant.lock() = tenant;
        Ok(())
    }

    pub fn unsent(&self) -> &Arc<UnsentAccount> {
        &self.inner.unsent
    }

    /// A caller in this process is not charged, since it has no connection to close.
    pub fn charge_unsent(&self, bytes: usize) -> UnsentBytes {
        let mut unsent = UnsentBytes::new(self.lifetime().map(|_| Arc::clone(self.unsent())));
        unsent.resize(bytes);
        unsent
    }

    /// # Errors
    /// As [`ByteCharge::check_received`]. Nothing stays charged then.
    pub fn charge_received(&self, bytes: u64) -> Result<(), Refusal> {
        let mut received = self.request.received.lock();
        let charge = received.get_or_insert_default();
        if bytes != charge.bytes() {
            charge.resize(0);
            *charge = self.tenant().charge_bytes(ResourcePool::ReceivedBytes, bytes);
        }
        if bytes == 0 {
            return Ok(());
        }
        let window = self.inner.window.lock().upgrade().map_or(0, |window| window.bytes());
        charge.check_arriving(window).inspect_err(|_| charge.resize(0))
    }

    pub fn received_bytes(&self) -> u64 {
        self.request.received.lock().as_ref().map_or(0, ByteCharge::bytes)
    }

    /// Whether HTTP/2 buffers this request's publishes. Other protocols reserve memory before they read one.
    pub fn has_window(&self) -> bool {
        self.request.received.lock().is_some()
    }

    pub fn charge_window(&self, limits: &BrokerLimits) -> Arc<ByteCharge> {
        let (tenant, mut window) = (self.tenant(), self.inner.window.lock());
        window.upgrade().unwrap_or_else(|| {
            let bytes = limits.receive_window_bytes.into();
            let charge = Arc::new(tenant.charge_bytes(ResourcePool::ReceivedBytes, bytes));
            *window = Arc::downgrade(&charge);
            charge
        })
    }

    /// Calls `count` for a client's own connection, unless it counts in this tenant's total already.
    pub fn count_in_total(
        &self,
        tenant: &TenantName,
        count: impl FnOnce() -> Result<Option<TenantConnection>, Refusal>,
    ) -> Result<(), Refusal> {
        if self.lifetime().is_none()
            || self.is_relayed()
            || self.pass().caller.principal.is_broker()
        {
            return Ok(());
        }
        let mut counted = self.inner.counted.lock();
        if counted.iter().all(|(name, _)| name != tenant) {
            counted.extend(count()?.map(|connection| (tenant.clone(), connection)));
        }
        Ok(())
    }

    /// The connection's budget for bytes of batches in flight.
    #[must_use]
    pub fn bytes(&self) -> &ByteBudget {
        &self.inner.bytes
    }

    /// `create` is called for the connection's first request.
    pub fn request_budget(&self, create: impl FnOnce() -> RequestBudget) -> RequestBudget {
        self.inner.requests.get_or_init(create).for_tenant(self.tenant())
    }

    pub fn allow_streams(&self, streams_max: usize) {
        self.inner.streams_max.store(streams_max, Ordering::Relaxed);
    }

    /// Takes one of its stream slots.
    ///
    /// # Errors
    /// TOO_MANY_STREAMS.
    pub fn stream_slot(&self) -> Result<StreamSlot, Refusal> {
        let of_worker = self.pass().of_worker.clone();
        let slots = usize::from(of_worker.is_none());
        let included = of_worker.and_then(|permits| permits.try_acquire_owned().ok());
        let taken = self.inner.streams.fetch_add(slots, Ordering::Relaxed);
        let slot = StreamSlot { connection: self.clone(), included }; // releases the slot on refusal too
        let streams_max = self.inner.streams_max.load(Ordering::Relaxed);
        if slots > 0 && taken >= streams_max {
            let message = format!(
                "the connection is at its limit of {taken} streams; close unused ones, or open another connection"
            );
            return Err(
                Refusal::new(Reason::TooManyStreams, message).with("streams_max", streams_max)
            );
        }
        if slot.included.is_none() {
            let share = stream_of(&self.tenant())?;
            *self.request.stream.lock() = Some(share);
        }
        Ok(slot)
    }
}

fn stream_of(tenant: &TenantAccount) -> Result<(SharePermit, ObjectCharge), Refusal> {
    Ok((tenant.take_now(ResourcePool::Streams, 1)?, tenant.charge(ClientObject::Stream)?))
}

pub fn stale() -> Refusal {
    let message = "the request may be stale, since its connection has ended or has outlived a pause or a partition: connect again";
    Refusal::new(Reason::ShuttingDown, message)
}

/// A stream counted against its connection until dropped.
#[derive(Debug)]
pub struct StreamSlot {
    connection: Connection,
    included: Option<OwnedSemaphorePermit>,
}

impl Drop for StreamSlot {
    fn drop(&mut self) {
        let slots = usize::from(self.connection.pass().of_worker.is_none());
        self.connection.inner.streams.fetch_sub(slots, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, time::Duration};

    use prometheus_client::metrics::counter::Counter;

    use super::{super::absences::BrokerAbsences, *};

    #[tokio::test]
    async fn each_connection_and_each_relayed_stream_keeps_a_number_of_its_own() {
        let absences = BrokerAbsences::new(None, Duration::from_secs(1), Counter::default());
        let [one, other] = [(); 2].map(|()| {
            let lifetime = absences.lifetime(&absences.period());
            Connection::new(NOWHERE, Handshake::default(), Some(lifetime), &BrokerLimits::default())
        });
        let request = |is_relayed| {
            let mut pass = AuthContext::anonymous(NOWHERE);
            pass.is_relayed = is_relayed;
            one.with(pass, TenantAccount::default())
        };
        assert_eq!(request(false).sender_number(), one.sender_number());
        let all = [&one, &other, &request(true), &request(true)];
        let numbers = all.map(Connection::sender_number);
        assert_eq!(BTreeSet::from(numbers).len(), 4);
        assert_eq!(all.map(Connection::sender_number), numbers);
    }
}
