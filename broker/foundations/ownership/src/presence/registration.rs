//! This broker's key `brokers/<id>`.

use std::{
    collections::BTreeMap,
    net::{SocketAddr, UdpSocket},
    time::Duration,
};

use bytes::Bytes;
use geminga_base::{config::KAFKA, errors::Refusal};
use geminga_catalog::CatalogRecord;
use geminga_metadata::{LeaseId, Op, SharedStore, StoreError, Txn, keys};
use geminga_proto::storage::v1::Broker;
use parking_lot::Mutex;
use prost::Message;
use tokio::{
    net::lookup_host,
    time::{Instant, timeout},
};

use super::{evidence::WARY_LEASES, hearing::Links};
use crate::unavailable::UnavailableSegments;

/// The advertised `host:port` of a broker's listeners other than gRPC, by protocol.
pub(crate) type Addresses = BTreeMap<String, String>;

/// The addresses in a stored registration. Kafka's has a field of its own, which older brokers read.
pub(crate) fn addresses_of(broker: &Broker) -> Addresses {
    let mut addresses = broker.addresses.clone();
    addresses.insert(KAFKA.to_owned(), broker.kafka_address.clone());
    addresses.retain(|_, address| !address.is_empty());
    addresses
}

/// Time for finding the addresses of a name.
const LOOKUP_MAX: Duration = Duration::from_secs(2);

/// This run of the broker, as in its registration and its claims.
#[derive(Clone, Debug)]
pub struct BrokerIdentity {
    pub broker: String,
    pub instance: Bytes,
    /// `host:port` for clients and brokers.
    pub address: String,
    /// An address at which only this process answers, if one is known.
    pub own_address: Option<SocketAddr>,
    pub addresses: Addresses,
    /// Empty if it is unknown.
    pub zone: String,
    pub started_at_ms: u64,
    /// The highest feature level that this broker allows the cluster.
    pub feature_level: u32,
    /// The time between two of its heartbeats.
    pub heartbeat: Duration,
}

/// The listener's own address. For a wildcard listener, the address that the advertised name resolves to, if it belongs to this
/// machine: a proxy that refuses a connection says nothing about the process behind it (O5).
pub async fn own_address(listens: SocketAddr, advertised: &str) -> Option<SocketAddr> {
    if !listens.ip().is_unspecified() {
        return Some(listens);
    }
    let found = timeout(LOOKUP_MAX, lookup_host(advertised)).await.ok()?.ok()?;
    found
        .map(|found| found.ip())
        .filter(|ip| !ip.is_unspecified() && (ip.is_ipv4() || listens.is_ipv6()))
        .find(|ip| UdpSocket::bind((*ip, 0)).is_ok())
        .map(|ip| SocketAddr::new(ip, listens.port()))
}

/// Writes the registration of one run.
#[derive(Debug)]
pub struct BrokerRegistrar {
    store: SharedStore,
    me: BrokerIdentity,
    ttl: Duration,
    past: Mutex<Past>,
    /// Its broken links, and what it is cut off from if it has stepped aside (O8).
    reach: Mutex<(Links, &'static str)>,
    unavailable: Mutex<UnavailableSegments>,
}

#[derive(Debug, Default)]
struct Past {
    lease: Option<LeaseId>,
    /// When this run last found that it had lost a lease.
    lost_at: Option<Instant>,
}

impl BrokerRegistrar {
    /// Creates the registration of a broker whose leases last `ttl`.
    #[must_use]
    pub fn new(store: SharedStore, me: BrokerIdentity, ttl: Duration) -> Self {
        Self {
            store,
            me,
            ttl,
            past: Mutex::default(),
            reach: Mutex::default(),
            unavailable: Mutex::default(),
        }
    }

    /// The next write has this reach.
    pub(crate) fn set_reach(&self, links: Links, cut_off_from: &'static str) {
        *self.reach.lock() = (links, cut_off_from);
    }

    /// The next write has this report.
    pub(crate) fn set_unavailable(&self, report: UnavailableSegments) {
        *self.unavailable.lock() = report;
    }

    /// Ends this lease with all its claims, which other brokers may take at once.
    pub(crate) async fn resign(&self, lease: LeaseId) -> Result<(), Refusal> {
        self.register(lease, true, false).await?;
        Ok(revoke(&self.store, lease).await?)
    }

    /// Writes `brokers/<id>` under this lease. A registration of another instance at this broker's address proves that the earlier
    /// run is over, so its lease is revoked and its claims end at once (O5). A late write of that run is replaced in the next
    /// round. With `anew`, this broker was not registered like this before, and replaces another broker of the same name at another
    /// address; that broker does not replace it in turn.
    ///
    /// # Errors
    /// An error of the metadata store.
    pub async fn register(
        &self,
        lease: LeaseId,
        draining: bool,
        anew: bool,
    ) -> Result<(), Refusal> {
        let key = keys::broker(&self.me.broker);
        let (_, found) = self.store.get(&key).await?;
        if let Some(found) = &found {
            let other = Broker::decode_value(found)?;
            if other.revoked && other.instance == self.me.instance {
                self.past.lock().lost_at = Some(Instant::now());
            }
            if !anew && other.instance != self.me.instance && other.address != self.me.address {
                return Ok(());
            }
            if other.instance != self.me.instance
                && other.address == self.me.address
                && let Some(dead) = found.lease
            {
                tracing::info!("revoked the lease of this broker's previous run");
                revoke(&self.store, dead).await?;
            }
        }
        let (Links { unreached, unheard_by, lacks_bookies, .. }, cut_off_from) =
            self.reach.lock().clone();
        // No client is sent to a broker that has stepped aside.
        let mut addresses = self.me.addresses.clone();
        addresses.retain(|_, _| cut_off_from.is_empty());
        let unavailable = self.unavailable.lock().clone();
        let value = Broker {
            format: 1,
            instance: self.me.instance.clone(),
            address: self.me.address.clone(),
            draining,
            started_at_ms: self.me.started_at_ms,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            feature_level: self.me.feature_level,
            own_address: self.me.own_address.map(|own| own.to_string()).unwrap_or_default(),
            survived: self.has_survived(lease),
            revoked: false,
            kafka_address: addresses.remove(KAFKA).unwrap_or_default(),
            addresses,
            heartbeat_ms: u32::try_from(self.me.heartbeat.as_millis()).unwrap_or(u32::MAX),
            unreached,
            cut_off_from: cut_off_from.to_owned(),
            lacks_bookies,
            unheard_by,
            zone: self.me.zone.clone(),
            segments_unavailable: unavailable.count,
            unavailable_cause: unavailable.cause,
        };
        let lease = Some(lease);
        let stored = found.filter(|found| found.lease == lease);
        let stored = stored.and_then(|found| Broker::decode_value(&found).ok());
        if stored.as_ref() == Some(&value) {
            return Ok(());
        }
        let put = Op::Put { key, value: value.encode_to_vec().into(), lease };
        let Err(error) = self.store.txn(Txn::new().then(put)).await else { return Ok(()) };
        // A full store refuses loads, and then their report. That must not make the claims provisional.
        if stored.map(without_report) == Some(without_report(value)) {
            tracing::debug!(%error, "failed to report unavailable segments; will retry");
            return Ok(());
        }
        Err(error.into())
    }

    fn has_survived(&self, lease: LeaseId) -> bool {
        let mut past = self.past.lock();
        if past.lease.replace(lease).is_some_and(|before| before != lease) {
            past.lost_at = Some(Instant::now());
        }
        past.lost_at.is_some_and(|at| at.elapsed() < self.ttl * WARY_LEASES)
    }
}

fn without_report(broker: Broker) -> Broker {
    Broker { segments_unavailable: 0, unavailable_cause: String::new(), ..broker }
}

/// Ends a lease, unless it has ended.
pub(super) async fn revoke(store: &SharedStore, lease: LeaseId) -> Result<(), StoreError> {
    match store.revoke_lease(lease).await {
        Err(StoreError::LeaseGone(_)) => Ok(()),
        done => done,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use geminga_metadata::{Fault, FaultPlan, FaultyStore, MemoryStore, MetadataStore as _};
    use geminga_runtime::{random::Random, tasks::Tasks};

    use super::*;

    fn registrar(store: SharedStore, instance: &'static str, address: &str) -> BrokerRegistrar {
        let me = BrokerIdentity {
            broker: "b".into(),
            instance: instance.into(),
            address: address.to_owned(),
            own_address: None,
            addresses: Addresses::new(),
            zone: String::new(),
            started_at_ms: 1,
            feature_level: 1,
            heartbeat: Duration::ZERO,
        };
        BrokerRegistrar::new(store, me, Duration::from_secs(5))
    }

    #[tokio::test(start_paused = true)]
    async fn a_store_that_refuses_a_report_of_unavailable_segments_still_confirms_the_broker() {
        let (memory, tasks) = (Arc::new(MemoryStore::new()), Tasks::new("test"));
        let store = FaultyStore::new(memory, Random::from_seed(1), FaultPlan::default(), &tasks);
        let lease = store.grant_lease(Duration::from_secs(60)).await.expect("granted");
        let ours = registrar(Arc::new(store.clone()), "ours", "here:1");
        ours.register(lease, false, true).await.expect("registered");
        ours.set_unavailable(UnavailableSegments { count: 2, cause: "why".into() });
        store.inject(Fault::Refused);
        ours.register(lease, false, false).await.expect("only the report is missing");
        store.inject(Fault::Refused);
        ours.register(lease, true, true).await.expect_err("a drain must be stored");
        ours.register(lease, false, false).await.expect("the next round");
        let found = store.get(&keys::broker("b")).await.expect("read").1.expect("there");
        assert_eq!(Broker::decode_value(&found).expect("sound").segments_unavailable, 2);
    }

    #[tokio::test]
    async fn an_advertised_address_counts_as_one_s_own_only_if_it_is_of_this_machine() {
        let at = |text: &str| text.parse::<SocketAddr>().expect("an address");
        assert_eq!(own_address(at("127.0.0.2:1"), "proxy:2").await, Some(at("127.0.0.2:1")));
        assert_eq!(own_address(at("0.0.0.0:1"), "127.0.0.1:2").await, Some(at("127.0.0.1:1")));
        assert_eq!(own_address(at("0.0.0.0:1"), "198.51.100.7:1").await, None);
        assert_eq!(own_address(at("0.0.0.0:1"), "0.0.0.0:1").await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_registration_that_an_earlier_run_had_on_its_way_is_replaced_and_another_broker_s_is_not()
     {
        let store = MemoryStore::new();
        let run = |instance, address| registrar(Arc::new(store.clone()), instance, address);
        let lease = async || store.grant_lease(Duration::from_secs(60)).await.expect("granted");
        let stands = async || {
            let found = store.get(&keys::broker("b")).await.expect("the store answers").1;
            Broker::decode_value(&found.expect("there")).expect("sound").instance
        };
        let (earlier, ours) = (run("earlier", "here:1"), run("ours", "here:1"));
        let (of_earlier, of_ours) = (lease().await, lease().await);
        ours.register(of_ours, false, true).await.expect("registered");
        earlier.register(of_earlier, false, true).await.expect("it lands late");
        let again = lease().await; // the late registration made this run look like one that is over
        ours.register(again, false, false).await.expect("the next round");
        assert_eq!(stands().await, "ours");
        assert!(store.keep_alive(of_earlier).await.is_err(), "with all that it claims");
        run("other", "there:1").register(lease().await, false, true).await.expect("registered");
        ours.register(again, false, false).await.expect("the next round");
        assert_eq!(stands().await, "other", "two of one name do not take turns");
    }
}
