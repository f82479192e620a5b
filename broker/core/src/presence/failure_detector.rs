//! The failure detector: keeps a connection to every other broker, and revokes the lease of one that has crashed (O5).
//!
//! ```text
//! connection breaks ─► dial: refused ─► 50 ms, plus 200 for each detector before this one ─► dial: refused ─► mark, revoke
//! ```

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use geminga_metadata::{
    Change, Compare, Key, KeyValue, LeaseId, LeaseKeeper, Op, SharedStore, Txn, TxnOutcome, keys,
};
use geminga_proto::{reason::Reason, storage::v1::Broker};
use geminga_runtime::tasks::Tasks;
use parking_lot::Mutex;
use prost::Message;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::DropGuard;

use super::{
    dial::{Dial, Dialed},
    evidence::{Case, Evidence, WARY_LEASES},
    registration::revoke,
};
use crate::{
    catalog::Record,
    errors::Refusal,
    metrics::Metrics,
    store_watch::{self, Seen},
};

/// Pause between the two dials that form the evidence.
const APART: Duration = Duration::from_millis(50);
/// Each failure detector waits this much longer than the one before it.
const TURN: Duration = Duration::from_millis(200);
/// Time for one dial.
const DIAL_MAX: Duration = Duration::from_secs(2);
/// The first pause between dials that prove nothing, and the longest. A process that is being killed may still accept one.
const AGAIN_MIN: Duration = Duration::from_millis(5);
const AGAIN_MAX: Duration = Duration::from_secs(2);

/// The dependencies of a failure detector.
#[derive(Debug)]
pub struct FailureDetectorParts {
    /// This broker's name.
    pub broker: String,
    pub store: SharedStore,
    pub lease: LeaseKeeper,
    pub dial: Arc<dyn Dial>,
    pub metrics: Metrics,
    /// Owner of its tasks.
    pub tasks: Tasks,
}

/// The failure detector. Clones share it.
#[derive(Clone, Debug)]
pub struct FailureDetector {
    parts: Arc<FailureDetectorParts>,
    others: Arc<Mutex<Others>>,
}

#[derive(Debug, Default)]
struct Others {
    registered: BTreeMap<Key, Other>,
    /// When brokers were seen to be revoked.
    revoked: BTreeMap<Key, Instant>,
}

impl Others {
    /// The number of brokers with an open connection.
    fn lines(&self) -> usize {
        self.registered.values().filter(|other| other.line == Line::Stands).count()
    }
}

#[derive(Debug)]
struct Other {
    run: Run,
    line: Line,
    _watched: DropGuard,
}

/// An instance under one lease.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Run {
    key: Key,
    instance: Bytes,
    lease: LeaseId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Line {
    Never,
    Stands,
    Broke(Instant),
}

impl FailureDetector {
    /// Starts to follow the registrations.
    #[must_use]
    pub fn start(parts: FailureDetectorParts) -> Self {
        let this = Self { parts: Arc::new(parts), others: Arc::default() };
        let that = this.clone();
        let follow = store_watch::follow(this.parts.store.clone(), keys::brokers(), move |seen| {
            that.apply(seen)
        });
        this.parts.tasks.spawn("failure detector", follow);
        this
    }

    /// The time at which the connection to this broker broke, unless there was none or there is a new one.
    pub fn broke_at(&self, broker: &str) -> Option<Instant> {
        match self.others.lock().registered.get(&keys::broker(broker))?.line {
            Line::Broke(at) => Some(at),
            Line::Never | Line::Stands => None,
        }
    }

    fn own_key(&self) -> Key {
        keys::broker(&self.parts.broker)
    }

    fn apply(&self, seen: Seen<'_>) {
        let mut others = self.others.lock();
        match seen {
            Seen::All(all, _) => {
                others.registered.retain(|key, _| all.iter().any(|item| item.key == *key));
                all.iter().for_each(|item| self.put(&mut others, item));
            }
            Seen::Changes(changes) => changes.iter().for_each(|change| match change {
                Change::Put(item) => self.put(&mut others, item),
                Change::Deleted { key, .. } => drop(others.registered.remove(key)),
            }),
        }
        others.revoked.retain(|_, at| self.is_recent(*at));
        self.parts.metrics.peers_watched.set(others.lines() as i64);
    }

    fn is_recent(&self, revoked_at: Instant) -> bool {
        revoked_at.elapsed() < self.parts.lease.ttl() * WARY_LEASES
    }

    fn put(&self, others: &mut Others, item: &KeyValue) {
        let (Ok(broker), Some(lease)) = (Broker::decode_value(item), item.lease) else { return };
        if item.key == self.own_key() {
            return;
        }
        if broker.revoked {
            others.revoked.insert(item.key.clone(), Instant::now());
        }
        let run = Run { key: item.key.clone(), instance: broker.instance, lease };
        if others.registered.get(&run.key).is_some_and(|known| known.run == run) {
            return;
        }
        let watched = self.parts.tasks.token().child_token();
        if let Ok(address) = broker.own_address.parse() {
            let watch =
                watched.clone().run_until_cancelled_owned(self.clone().watch(run.clone(), address));
            self.parts.tasks.spawn("line", async { watch.await.unwrap_or_default() });
        }
        let other = Other { run, line: Line::Never, _watched: watched.drop_guard() };
        others.registered.insert(item.key.clone(), other);
    }

    fn set_line(&self, run: &Run, line: Line) {
        let mut others = self.others.lock();
        if let Some(other) = others.registered.get_mut(&run.key).filter(|other| other.run == *run) {
            other.line = line;
        }
        self.parts.metrics.peers_watched.set(others.lines() as i64);
    }

    /// Keeps a connection to one run of a broker, until it is dropped.
    async fn watch(self, run: Run, address: SocketAddr) {
        let (mut broke_at, mut first, mut pause) = (None::<Instant>, None, AGAIN_MIN);
        loop {
            let found = match timeout(DIAL_MAX, self.parts.dial.dial(address)).await {
                Ok(Dialed::Answered { instance, broken }) if instance == run.instance => {
                    self.set_line(&run, Line::Stands);
                    broken.await;
                    self.set_line(&run, Line::Broke(*broke_at.insert(Instant::now())));
                    pause = AGAIN_MIN;
                    None
                }
                Ok(Dialed::Answered { .. }) => Some(Evidence::Replaced),
                Ok(Dialed::Refused) => Some(Evidence::Refused),
                Ok(Dialed::Unknown) | Err(_) => None,
            };
            // An address at which the run never answered may not be reachable from here. And a run that is still registered one
            // lease length after the break has renewed its lease.
            let is_fresh = broke_at.is_some_and(|at| at.elapsed() < self.parts.lease.ttl());
            match (first.take(), found.filter(|_| is_fresh)) {
                (None, Some(evidence)) => {
                    first = Some(evidence);
                    sleep(APART + TURN * self.rank()).await;
                    continue;
                }
                (Some(_), Some(evidence)) => match self.accuse(&run, evidence).await {
                    Ok(()) => broke_at = None,
                    Err(refusal) => {
                        tracing::debug!(%refusal, "failed to revoke the lease of a crashed broker")
                    }
                },
                (_, None) => {}
            }
            sleep(pause).await;
            pause = (pause * 2).min(AGAIN_MAX);
        }
    }

    /// The number of failure detectors that act before this one.
    fn rank(&self) -> u32 {
        let others = self.others.lock();
        let before = others.registered.range(..self.own_key());
        before.map(|(_, other)| u32::from(other.line == Line::Stands)).sum()
    }

    /// Brokers that are registered or were revoked lately, with this one.
    fn brokers(&self) -> usize {
        let Others { registered, revoked } = &*self.others.lock();
        let gone = revoked
            .iter()
            .filter(|(key, at)| !registered.contains_key(key) && self.is_recent(**at));
        1 + registered.len() + gone.count()
    }

    /// Decides from both registrations as they are stored (MD2), and makes the write conditional on both. So if two brokers accuse
    /// each other, only one succeeds. After an error the caller decides again, with new evidence.
    async fn accuse(&self, run: &Run, evidence: Evidence) -> Result<(), Refusal> {
        let FailureDetectorParts { store, lease, .. } = &*self.parts;
        let (_, found) = store.get_many(&[run.key.clone(), self.own_key()]).await?;
        let [Some(theirs), Some(ours)] = &found[..] else { return Ok(()) };
        if theirs.lease != Some(run.lease) {
            return Ok(());
        }
        let (accused, failure_detector) =
            (Broker::decode_value(theirs)?, Broker::decode_value(ours)?);
        let in_touch = 1 + self.others.lock().lines();
        let case = Case {
            evidence,
            accused: &accused,
            failure_detector: &failure_detector,
            punctual: ours.lease == lease.current() && lease.confirmed_within(lease.ttl() / 2),
            in_touch,
            brokers: self.brokers(),
        };
        let (broker, address) = (&run.key, accused.own_address.clone());
        if let Some(why) = case.objection() {
            tracing::warn!(%broker, address, why, "broker seems to have crashed: waiting for its lease to expire");
            return Ok(());
        }
        // Brokers of every version do not reserve a draining broker's ended claims for it (O3).
        let value = Broker { draining: true, revoked: true, ..accused }.encode_to_vec().into();
        let mark = Txn::new()
            .when(Compare::ModRevision(theirs.key.clone(), theirs.mod_revision))
            .when(Compare::ModRevision(ours.key.clone(), ours.mod_revision))
            .then(Op::Put { key: run.key.clone(), value, lease: Some(run.lease) });
        // This broker's own registration changes too, for example when its drain begins or is cancelled.
        let TxnOutcome::Done(_) = store.txn(mark).await? else {
            return Err(Refusal::new(Reason::Busy, "one of the registrations has just changed"));
        };
        // Logged first, because the end of the registration ends this task.
        tracing::warn!(%broker, address, ?evidence, "broker has crashed: its lease is revoked");
        self.parts.metrics.leases_revoked.inc();
        Ok(revoke(store, run.lease).await?)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    use geminga_metadata::{Fault, FaultPlan, FaultyStore, MemoryStore};
    use geminga_runtime::random::Random;

    use super::*;
    use crate::presence::{Addresses, Identity, Registration};

    const TTL: Duration = Duration::from_secs(5);

    /// A broker that answers one dial, and crashes a second later.
    #[derive(Debug, Default)]
    struct Crashing(AtomicBool);

    #[tonic::async_trait]
    impl Dial for Crashing {
        async fn dial(&self, _: SocketAddr) -> Dialed {
            if self.0.swap(true, Relaxed) {
                return Dialed::Refused;
            }
            let broken = Box::pin(sleep(Duration::from_secs(1)));
            Dialed::Answered { instance: "crashing".into(), broken }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_crashed_broker_is_revoked_although_the_detector_s_registration_changes_meanwhile() {
        let (store, tasks) = (Arc::new(MemoryStore::new()) as SharedStore, Tasks::new("test"));
        let registration = |name: &'static str, port: u16| {
            let address = SocketAddr::from(([127, 0, 0, 1], port));
            let me = Identity {
                broker: name.into(),
                instance: name.into(),
                address: address.to_string(),
                own_address: Some(address),
                addresses: Addresses::new(),
                started_at_ms: 1,
                feature_level: 1,
            };
            Registration::new(store.clone(), me, TTL)
        };
        let long_lease = store.grant_lease(100 * TTL).await.expect("granted");
        registration("crashing", 1).register(long_lease, false, true).await.expect("registered");
        let lease = LeaseKeeper::start(store.clone(), TTL, &tasks);
        let held = lease.held().await.expect("granted");
        let own = registration("detector", 2);
        own.register(held, true, true).await.expect("registered");
        let slow =
            FaultyStore::new(store.clone(), Random::from_seed(1), FaultPlan::default(), &tasks);
        slow.inject(Fault::Slow(Duration::from_secs(1)));
        let _runs_by_itself = FailureDetector::start(FailureDetectorParts {
            broker: "detector".into(),
            store: Arc::new(slow),
            lease,
            dial: Arc::new(Crashing::default()),
            metrics: Metrics::default(),
            tasks: tasks.clone(),
        });
        let is_registered =
            async || store.get(&keys::broker("crashing")).await.expect("read").1.is_some();
        sleep(Duration::from_millis(1_500)).await;
        assert!(is_registered().await, "the detector's write is still in flight");
        own.register(held, false, false).await.expect("the drain is cancelled");
        sleep(Duration::from_secs(1)).await;
        assert!(!is_registered().await);
    }
}
