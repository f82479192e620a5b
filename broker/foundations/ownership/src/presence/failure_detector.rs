//! The failure detector: keeps a connection to every other broker, exchanges heartbeats with it, and revokes the lease of one that
//! has crashed or is silent (O5).
//!
//! ```text
//! connection breaks ─► dial: refused ─► 50 ms, plus 200 for each detector before this one ─► dial: refused ─► mark, revoke
//! six heartbeats missed ─► half of the brokers say the same ─► 200 ms for each detector before this one ────► mark, revoke
//! ```

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, future::join, stream, stream::BoxStream};
use geminga_base::{
    errors::Refusal, metrics::BrokerMetrics, store_watch, store_watch::RangeUpdate,
};
use geminga_catalog::CatalogRecord;
use geminga_metadata::{
    Change, Compare, Key, KeyValue, LeaseKeeper, Op, SharedStore, Txn, TxnOutcome, keys,
    keys::ParsedKey,
};
use geminga_proto::{internal::v1::PresenceReply, reason::Reason, storage::v1::Broker};
use geminga_runtime::{backoff::Backoff, counts::GlobalRwLock, tasks::Tasks, watch};
use prost::Message;
use tokio::time::{Instant, sleep, timeout};

use super::{
    dial::{DialOutcome, PeerDialer},
    evidence::{Case, Evidence, WARY_LEASES},
    hearing::Hearing,
    others::{Line, Neighbors, Other, Others, Run},
    registration::revoke,
};

/// Pause between the two dials that form the evidence.
const APART: Duration = Duration::from_millis(50);
/// Each failure detector waits this much longer than the one before it.
const TURN: Duration = Duration::from_millis(200);
/// Time for one dial.
const DIAL_MAX: Duration = Duration::from_secs(2);
/// Pauses between dials that prove nothing. A process that is being killed may still accept one.
const BACKOFF: Backoff = Backoff::from_millis(5, 2_000);

/// The dependencies of a failure detector.
pub struct FailureDetectorParts {
    /// This broker's name.
    pub broker: String,
    pub instance: Bytes,
    /// The time between two of this broker's heartbeats.
    pub heartbeat: Duration,
    /// A link that has failed for this long is broken.
    pub broken_after: Duration,
    /// Called with the other broker's name when a link breaks.
    pub on_broken: Box<dyn Fn(&str) + Send + Sync>,
    pub store: SharedStore,
    pub lease: LeaseKeeper,
    pub dial: Arc<dyn PeerDialer>,
    pub metrics: BrokerMetrics,
    /// Owner of its tasks.
    pub tasks: Tasks,
}

impl std::fmt::Debug for FailureDetectorParts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FailureDetectorParts").field("broker", &self.broker).finish_non_exhaustive()
    }
}

/// The failure detector. Clones share it.
#[derive(Clone, Debug)]
pub struct FailureDetector {
    parts: Arc<FailureDetectorParts>,
    others: Arc<GlobalRwLock<Others>>,
    /// This broker's heartbeat. Each change is sent.
    heartbeat: watch::Sender<PresenceReply>,
    /// Changes when a broker may have been outvoted.
    votes: watch::Sender<()>,
}

impl FailureDetector {
    /// Starts to follow the registrations, and to beat.
    #[must_use]
    pub fn start(parts: FailureDetectorParts) -> Self {
        let greeting = PresenceReply { instance: parts.instance.clone(), ..Default::default() };
        let this = Self {
            parts: Arc::new(parts),
            others: Arc::default(),
            heartbeat: watch::Sender::new(greeting),
            votes: watch::Sender::new(()),
        };
        let that = this.clone();
        let follow = store_watch::follow(this.parts.store.clone(), keys::brokers(), move |seen| {
            that.apply(seen)
        });
        this.parts.tasks.spawn("failure detector", follow);
        this.parts.tasks.spawn("heartbeat", this.clone().beat());
        this
    }

    /// This broker's greeting, and then its heartbeats until it gives up its lease.
    pub fn heartbeats(&self) -> BoxStream<'static, PresenceReply> {
        let (mut heartbeats, mut lease) = (self.heartbeat.subscribe(), self.parts.lease.watch());
        heartbeats.mark_changed();
        let beats = stream::unfold(heartbeats, |mut heartbeats| async {
            heartbeats.changed().await.ok()?;
            let heartbeat = heartbeats.borrow_and_update().clone();
            Some((heartbeat, heartbeats))
        });
        beats.take_until(async move { while lease.changed().await.is_ok() {} }).boxed()
    }

    /// Sets this broker's own state, for its next heartbeats.
    pub fn report(&self, works: bool, cut_off_from: &str) {
        self.heartbeat.send_if_modified(|heartbeat| {
            (heartbeat.works, heartbeat.cut_off_from) = (works, cut_off_from.to_owned());
            false
        });
    }

    pub(crate) fn neighbors(&self, lacks_bookies: bool, draining: bool) -> Neighbors {
        self.others.read().neighbors(
            &self.parts.broker,
            self.parts.broken_after,
            lacks_bookies,
            draining,
        )
    }

    /// Whether another broker says that it misses the store or bookies. None if there is no other.
    pub(crate) fn another_fails(&self) -> Option<bool> {
        let others = self.others.read();
        (!others.known.is_empty()).then(|| others.hears_one(false))
    }

    /// The other brokers that have stepped aside, each with what it is cut off from.
    pub fn stepped_aside(&self) -> Vec<(String, String)> {
        self.others.read().stepped_aside()
    }

    /// The time at which the connection to this broker broke, unless there was none or there is a new one.
    pub fn broke_at(&self, broker: &str) -> Option<Instant> {
        match self.others.read().known.get(broker)?.line {
            Line::Broke(at) => Some(at),
            Line::None | Line::Direct | Line::Indirect => None,
        }
    }

    async fn beat(self) {
        let FailureDetectorParts { broker: me, heartbeat, broken_after, on_broken, .. } =
            &*self.parts;
        loop {
            sleep(*heartbeat).await;
            let mut others = self.others.write();
            others.revoked.retain(|_, at| at.elapsed() < self.parts.lease.ttl() * WARY_LEASES);
            others.known.retain(|broker, other| {
                let was_broken = other.hearing.is_broken_for(*broken_after);
                other.hearing.pass(*heartbeat, me);
                let is_broken = other.hearing.is_broken_for(*broken_after);
                if is_broken && !was_broken {
                    tracing::info!(broker, "no heartbeats pass between this broker and another: closing its connections");
                    on_broken(broker);
                }
                let is_heard = other.hearing.silence_max().is_some() && !is_broken;
                if other.registration.is_some() {
                    other.registered_at = Instant::now();
                }
                // One that steps aside registers again with a new lease, and its link must still count as broken then.
                let may_return = is_broken && other.registered_at.elapsed() < self.parts.lease.ttl();
                other.registration.is_some() || is_heard || may_return
            });
            let silent = others.known.iter().filter(|(_, other)| other.hearing.is_silent());
            let silent: Vec<String> = silent.map(|(broker, _)| broker.clone()).collect();
            drop(others);
            self.votes.send_if_modified(|()| !silent.is_empty());
            self.heartbeat.send_modify(|heartbeat| heartbeat.silent = silent);
        }
    }

    fn apply(&self, seen: RangeUpdate<'_>) {
        let mut others = self.others.write();
        match seen {
            RangeUpdate::All(all, _) => {
                others.known.values_mut().for_each(|other| other.registration = None);
                all.iter().for_each(|item| self.put(&mut others, item));
            }
            RangeUpdate::Changes(changes) => changes.iter().for_each(|change| match change {
                Change::Put(item) => self.put(&mut others, item),
                Change::Deleted { key, .. } => {
                    if let Some(other) = name_in(key).and_then(|name| others.known.get_mut(&name)) {
                        other.registration = None;
                    }
                }
            }),
        }
        self.count_lines(&others);
    }

    fn count_lines(&self, others: &Others) {
        let direct = others.registered().filter(|other| other.line == Line::Direct);
        self.parts.metrics.peers_watched.set(direct.count() as i64);
    }

    fn put(&self, others: &mut Others, item: &KeyValue) {
        let name = name_in(&item.key).filter(|name| *name != self.parts.broker);
        let (Some(name), Ok(broker), Some(lease)) = (name, Broker::decode_value(item), item.lease)
        else {
            return;
        };
        if broker.revoked {
            others.revoked.insert(name.clone(), Instant::now());
        }
        let run = Run { broker: name.clone(), instance: broker.instance.clone(), lease };
        if let Some(other) = others.of(&run) {
            other.registration = Some(broker);
            return;
        }
        // A new lease does not mend a link.
        let hearing = match others.known.remove(&name) {
            Some(before) if before.run.instance == run.instance => before.hearing,
            _ => Hearing::new(Duration::from_millis(broker.heartbeat_ms.into())),
        };
        let (this, watched) = (self.clone(), self.parts.tasks.token().child_token());
        let (of, addresses) = (run.clone(), [broker.own_address.clone(), broker.address.clone()]);
        let watch = async move { join(this.watch(&of, &addresses), this.await_votes(&of)).await };
        let watch = watched.clone().run_until_cancelled_owned(watch);
        self.parts.tasks.spawn("line", async { watch.await.map(drop).unwrap_or_default() });
        let (registration, _watched) = (Some(broker), watched.drop_guard());
        let (line, registered_at) = (Line::None, Instant::now());
        others
            .known
            .insert(name, Other { run, registration, registered_at, line, hearing, _watched });
    }

    fn set_line(&self, run: &Run, line: Line) {
        let mut others = self.others.write();
        if let Some(other) = others.of(run) {
            other.line = line;
        }
        self.count_lines(&others);
    }

    /// Keeps a connection to one run of a broker, until it is dropped: at its own address, or else at its advertised one.
    async fn watch(&self, run: &Run, [own, advertised]: &[String; 2]) {
        let (mut broke_at, mut first, mut backoff) = (None::<Instant>, None, BACKOFF);
        let (mut is_direct, mut has_answered) = (!own.is_empty(), false);
        loop {
            let dial = self.parts.dial.dial(if is_direct { own } else { advertised });
            let found = match timeout(DIAL_MAX, dial).await {
                Ok(DialOutcome::Answered { instance, heartbeats }) if instance == run.instance => {
                    self.set_line(run, if is_direct { Line::Direct } else { Line::Indirect });
                    self.listen(run, heartbeats).await;
                    broke_at = is_direct.then(Instant::now);
                    self.set_line(run, broke_at.map_or(Line::None, Line::Broke));
                    (backoff, has_answered) = (BACKOFF, has_answered || is_direct);
                    None
                }
                Ok(DialOutcome::Answered { .. }) => Some(Evidence::Replaced),
                Ok(DialOutcome::Refused) => Some(Evidence::Refused),
                Ok(DialOutcome::Unknown) | Err(_) => None,
            };
            // An address at which the run never answered may not be reachable from here.
            is_direct = !own.is_empty() && (has_answered || !is_direct || own == advertised);
            // A run that is still registered one lease length after the break has renewed its lease.
            let is_fresh = broke_at.is_some_and(|at| at.elapsed() < self.parts.lease.ttl());
            match (first.take(), found.filter(|_| is_fresh)) {
                (None, Some(evidence)) => {
                    first = Some(evidence);
                    sleep(APART + TURN * self.rank()).await;
                    continue;
                }
                (Some(_), Some(evidence)) if self.accuse(run, evidence).await => broke_at = None,
                _ => {}
            }
            sleep(backoff.next_pause()).await;
        }
    }

    /// Takes heartbeats until the connection ends. A silent one is given up, since TCP retransmits late after a long fault.
    async fn listen(&self, run: &Run, mut heartbeats: BoxStream<'static, PresenceReply>) {
        let silence = self.others.write().of(run).and_then(|other| other.hearing.silence_max());
        let wait = silence.map_or(Duration::MAX, |silence| silence * 3);
        while let Ok(Some(heartbeat)) = timeout(wait, heartbeats.next()).await {
            let is_new = self.others.write().of(run).is_some_and(|it| it.hearing.hear(heartbeat));
            self.votes.send_if_modified(|()| is_new);
        }
    }

    /// Accuses the run whenever it is outvoted.
    async fn await_votes(&self, run: &Run) {
        let mut votes = self.votes.subscribe();
        let is_outvoted = || self.others.read().is_outvoted(run);
        while votes.changed().await.is_ok() {
            if is_outvoted() {
                sleep(TURN * self.rank()).await;
                if is_outvoted() && self.accuse(run, Evidence::Silent).await {
                    sleep(self.parts.lease.ttl()).await;
                }
            }
        }
    }

    /// The number of failure detectors that act before this one.
    fn rank(&self) -> u32 {
        let others = self.others.read();
        others.in_touch().map(|other| u32::from(other.run.broker < self.parts.broker)).sum()
    }

    /// False if nothing was decided: the caller tries again, with new evidence.
    async fn accuse(&self, run: &Run, evidence: Evidence) -> bool {
        let is_registered = self.others.write().of(run).is_some_and(|it| it.registration.is_some());
        if is_registered && let Err(refusal) = self.try_accuse(run, evidence).await {
            tracing::debug!(%refusal, "failed to revoke the lease of a failed broker");
            return false;
        }
        true
    }

    /// Decides from both registrations as they are stored (MD2), and makes the write conditional on both. So if two brokers accuse
    /// each other, only one succeeds.
    async fn try_accuse(&self, run: &Run, evidence: Evidence) -> Result<(), Refusal> {
        let FailureDetectorParts { broker: me, store, lease, .. } = &*self.parts;
        let (_, found) = store.get_many(&[keys::broker(&run.broker), keys::broker(me)]).await?;
        let [Some(theirs), Some(ours)] = &found[..] else { return Ok(()) };
        if theirs.lease != Some(run.lease) {
            return Ok(());
        }
        let (accused, failure_detector) =
            (Broker::decode_value(theirs)?, Broker::decode_value(ours)?);
        let (in_touch, brokers) = {
            let others = self.others.read();
            // The store may have been slow, and the broker may be back.
            if evidence == Evidence::Silent && !others.is_outvoted(run) {
                return Err(Refusal::new(Reason::Busy, "the broker is no longer outvoted"));
            }
            (1 + others.in_touch().count(), others.brokers())
        };
        let case = Case {
            evidence,
            accused: &accused,
            failure_detector: &failure_detector,
            punctual: ours.lease == lease.current() && lease.confirmed_within(lease.ttl() / 2),
            in_touch,
            brokers,
        };
        let (broker, address) = (&run.broker, accused.address.clone());
        if let Some(why) = case.objection() {
            tracing::warn!(
                broker,
                address,
                ?evidence,
                why,
                "broker seems to have failed: waiting for its lease to expire"
            );
            return Ok(());
        }
        // The detector that marked it may be slow or gone. This one revokes too, but only the first mark counts.
        let was_marked = accused.revoked;
        // Brokers of every version do not reserve a draining broker's ended claims for it (O3).
        let value = Broker { draining: true, revoked: true, ..accused }.encode_to_vec().into();
        let mark = Txn::new()
            .when(Compare::ModRevision(theirs.key.clone(), theirs.mod_revision))
            .when(Compare::ModRevision(ours.key.clone(), ours.mod_revision))
            .then(Op::Put { key: theirs.key.clone(), value, lease: Some(run.lease) });
        // This broker's own registration changes too, for example when its drain begins or is cancelled.
        let TxnOutcome::Done(_) = store.txn(mark).await? else {
            return Err(Refusal::new(Reason::Busy, "one of the registrations has just changed"));
        };
        // Logged first, because a new registration ends this task.
        tracing::warn!(
            broker,
            address,
            ?evidence,
            was_marked,
            "broker has failed: its lease is revoked"
        );
        if !was_marked {
            self.parts.metrics.leases_revoked.inc();
        }
        Ok(revoke(store, run.lease).await?)
    }
}

fn name_in(key: &Key) -> Option<String> {
    match keys::parse(key)? {
        ParsedKey::Broker(name) => Some(name),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::{
        net::SocketAddr,
        sync::atomic::{AtomicBool, Ordering::Relaxed},
    };

    use geminga_metadata::{Fault, FaultPlan, FaultyStore, MemoryStore};
    use geminga_runtime::random::Random;

    use super::*;
    use crate::presence::{Addresses, BrokerIdentity, BrokerRegistrar};

    const TTL: Duration = Duration::from_secs(5);
    const BEAT: Duration = Duration::from_millis(200);

    /// A broker that answers one dial, and crashes a second later.
    #[derive(Debug, Default)]
    struct Crashing(AtomicBool);

    #[tonic::async_trait]
    impl PeerDialer for Crashing {
        async fn dial(&self, _: &str) -> DialOutcome {
            if self.0.swap(true, Relaxed) {
                return DialOutcome::Refused;
            }
            let heartbeats = stream::pending().take_until(sleep(Duration::from_secs(1))).boxed();
            DialOutcome::Answered { instance: "crashing".into(), heartbeats }
        }
    }

    /// A broker behind a firewall that drops packets.
    #[derive(Debug)]
    struct Unreachable;

    #[tonic::async_trait]
    impl PeerDialer for Unreachable {
        async fn dial(&self, _: &str) -> DialOutcome {
            DialOutcome::Unknown
        }
    }

    fn registration(
        store: &SharedStore,
        name: &'static str,
        port: u16,
        heartbeat: Duration,
    ) -> BrokerRegistrar {
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        let me = BrokerIdentity {
            zone: String::new(),
            broker: name.into(),
            instance: name.into(),
            address: address.to_string(),
            own_address: Some(address),
            addresses: Addresses::new(),
            started_at_ms: 1,
            feature_level: 1,
            heartbeat,
        };
        BrokerRegistrar::new(store.clone(), me, TTL)
    }

    fn start(
        store: SharedStore,
        lease: LeaseKeeper,
        dial: Arc<dyn PeerDialer>,
        tasks: &Tasks,
    ) -> FailureDetector {
        FailureDetector::start(FailureDetectorParts {
            broker: "detector".into(),
            instance: "detector".into(),
            heartbeat: BEAT,
            broken_after: TTL,
            on_broken: Box::new(|_| {}),
            store,
            lease,
            dial,
            metrics: BrokerMetrics::default(),
            tasks: tasks.clone(),
        })
    }

    #[tokio::test(start_paused = true)]
    async fn a_link_stays_broken_while_the_other_broker_replaces_its_lease() {
        let (store, tasks) = (Arc::new(MemoryStore::new()) as SharedStore, Tasks::new("test"));
        let lease = LeaseKeeper::start(store.clone(), TTL, &tasks);
        let detector = start(store.clone(), lease, Arc::new(Unreachable), &tasks);
        let other = registration(&store, "other", 1, BEAT);
        for registered_for in [2 * TTL, BEAT] {
            let lease = store.grant_lease(100 * TTL).await.expect("granted");
            other.register(lease, false, true).await.expect("registered");
            sleep(registered_for).await;
            assert_eq!(detector.neighbors(false, false).links.unreached, ["other"]);
            store.revoke_lease(lease).await.expect("revoked");
            sleep(TTL / 2).await;
        }
        sleep(TTL).await;
        assert_eq!(detector.another_fails(), None, "one that does not return is forgotten");
    }

    #[tokio::test(start_paused = true)]
    async fn a_revocation_that_another_detector_began_is_finished_but_not_counted_again() {
        for (revoked, counted) in [(false, 1), (true, 0)] {
            let (store, tasks) = (Arc::new(MemoryStore::new()) as SharedStore, Tasks::new("test"));
            let long_lease = store.grant_lease(100 * TTL).await.expect("granted");
            let crashing = registration(&store, "crashing", 1, Duration::ZERO);
            crashing.register(long_lease, false, true).await.expect("registered");
            let key = keys::broker("crashing");
            let stored = store.get(&key).await.expect("read").1.expect("registered");
            let broker = Broker::decode_value(&stored).expect("a registration");
            let value = Broker { revoked, ..broker }.encode_to_vec().into();
            let mark = Op::Put { key: key.clone(), value, lease: Some(long_lease) };
            store.txn(Txn::new().then(mark)).await.expect("stored");
            let lease = LeaseKeeper::start(store.clone(), TTL, &tasks);
            let held = lease.held().await.expect("granted");
            let own = registration(&store, "detector", 2, Duration::ZERO);
            own.register(held, false, true).await.expect("registered");
            let detector = start(store.clone(), lease, Arc::new(Crashing::default()), &tasks);
            sleep(TTL).await;
            assert!(store.get(&key).await.expect("read").1.is_none());
            assert_eq!(detector.parts.metrics.leases_revoked.get(), counted);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_crashed_broker_is_revoked_although_the_detector_s_registration_changes_meanwhile() {
        let (store, tasks) = (Arc::new(MemoryStore::new()) as SharedStore, Tasks::new("test"));
        let long_lease = store.grant_lease(100 * TTL).await.expect("granted");
        registration(&store, "crashing", 1, Duration::ZERO)
            .register(long_lease, false, true)
            .await
            .expect("registered");
        let lease = LeaseKeeper::start(store.clone(), TTL, &tasks);
        let held = lease.held().await.expect("granted");
        let own = registration(&store, "detector", 2, Duration::ZERO);
        own.register(held, true, true).await.expect("registered");
        let slow =
            FaultyStore::new(store.clone(), Random::from_seed(1), FaultPlan::default(), &tasks);
        slow.inject(Fault::Slow(Duration::from_secs(1)));
        let _runs_by_itself = start(Arc::new(slow), lease, Arc::new(Crashing::default()), &tasks);
        let is_registered =
            async || store.get(&keys::broker("crashing")).await.expect("read").1.is_some();
        sleep(Duration::from_millis(1_500)).await;
        assert!(is_registered().await, "the detector's write is still in flight");
        own.register(held, false, false).await.expect("the drain is cancelled");
        sleep(Duration::from_secs(1)).await;
        assert!(!is_registered().await);
    }
}
