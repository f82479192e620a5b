//! Planned moves: a bundle is handed to another broker without an error at the client.
//!
//! ```text
//! here                                     there
//! the store answers a read of the claim
//! Expect ────────────────────────────────► prepares; waits for the claim instead of sending clients back
//! new opens are sent there
//! GoAway{owner, drain_by} to producers     (they finish, and open there)
//! settles are answered, GoAway to consumers (they claim there what they hold)
//! ledgers are closed, a jump of the clock is stored
//! claim deleted, by its create revision ─► claims, takes over: nothing to recover (TK1)
//! Take ──────────────────────────────────► loads what was loaded here
//! ```

use std::{sync::Arc, time::Duration};

use futures::{
    StreamExt,
    future::{BoxFuture, join, join_all},
    stream,
};
use geminga_base::errors::{Refusal, not_owner, provisional};
use geminga_connections::peers;
use geminga_proto::{
    ids::{Bundle, SegmentId},
    internal::v1::segment_request::{Expect, Take, Verb},
    reason::Reason,
};
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep, timeout},
};

use crate::{
    Ownership, Segment,
    balance::{Move, Situation, Throttle, plan},
    hint,
};

/// Bundles that are handed over at the same time.
const MOVES_AT_ONCE: usize = 4;
/// A move whose producers have not left after this long lets the next one begin, so that the waits for a stuck client overlap.
const STUCK_AFTER: Duration = Duration::from_millis(100);
/// Segments of a bundle that nobody uses and that are closed at the same time.
const IDLE_AT_ONCE: usize = 8;
/// Time to finish accepted work and close the ledgers; after that the next owner recovers them.
pub(super) const CLOSE_MAX: Duration = Duration::from_secs(10);
/// Longest time that a broker waits for a bundle that was announced to it.
const EXPECT_MAX: Duration = Duration::from_secs(60);
/// Timeout of a call to the store, or to the broker that receives a bundle.
const TELL_MAX: Duration = Duration::from_secs(2);

impl Ownership {
    /// Gives away bundles that belong to other brokers, round by round.
    pub(super) async fn keep_balance(self) {
        let ttl = self.inner.parts.config.lease_ttl.max(Duration::from_secs(1));
        let drain = self.inner.parts.config.move_drain;
        let mut throttle = Throttle::default();
        loop {
            sleep(ttl / 4).await;
            // A broker that stops hands over its bundles in `stop`; one whose claims are provisional changes nothing (O3).
            if !*self.inner.stopping.borrow() && self.inner.parts.lease_status.confirmed() {
                let mut moves = self.moves(ttl);
                if !self.drains() {
                    let brokers = self.inner.members.with(|view| view.brokers.len());
                    let loaded = |bundle: Bundle| self.loaded_of(bundle).len();
                    moves = throttle.admit(moves, brokers, loaded, Instant::now());
                }
                self.hand_over_all(moves, drain).await;
            }
        }
    }

    /// Gives all bundles away because the broker stops, until `deadline`. Its registration says so first, and it takes no new
    /// bundle.
    pub async fn stop(&self, deadline: Instant) {
        self.inner.stopping.send_replace(true);
        let hand_over = async {
            self.registration_is_old(); // readiness is withdrawn first
            if let Some(lease) = self.inner.parts.lease.current() {
                let _notified_or_late =
                    timeout(TELL_MAX, self.inner.registration.register(lease, true, true)).await;
            }
            let left = deadline.saturating_duration_since(Instant::now());
            let config = &self.inner.parts.config;
            self.successor(Instant::now() + config.successor_wait.min(left / 3)).await;
            let left = deadline.saturating_duration_since(Instant::now());
            let drain = config.move_drain.min(left / 2);
            self.hand_over_all(self.moves(config.lease_ttl), drain).await;
        };
        if tokio::time::timeout_at(deadline, hand_over).await.is_err() {
            tracing::warn!("timed out handing over bundles");
        }
    }

    /// Waits until another broker can take over, and keeps serving meanwhile: when pods are replaced, the next one is starting.
    /// Does not wait beyond `end`, or if nothing is loaded here.
    async fn successor(&self, end: Instant) {
        let mut version = self.inner.members.version();
        let ttl = self.inner.parts.config.lease_ttl;
        let nobody = || !self.served().is_empty() && self.moves(ttl).is_empty();
        if nobody() && Instant::now() < end {
            tracing::info!(
                "no other broker is there: serving until one joins or the wait times out"
            );
        }
        while nobody() {
            if !matches!(tokio::time::timeout_at(end, version.changed()).await, Ok(Ok(()))) {
                return;
            }
        }
    }

    fn moves(&self, ttl: Duration) -> Vec<Move> {
        let held = self.inner.claims.held();
        let held = held.into_iter().map(|(bundle, held)| (bundle, held.since)).collect();
        plan(&Situation {
            view: &self.inner.members.view(),
            me: &self.inner.parts.config.id,
            drains: self.drains(),
            stable_since: self.inner.members.stable_since(),
            held: &held,
            ttl,
            now: Instant::now(),
        })
    }

    async fn hand_over_all(&self, moves: Vec<Move>, drain: Duration) {
        let slots = &Semaphore::new(MOVES_AT_ONCE);
        let over = moves.into_iter().map(|(bundle, to, member)| async move {
            let _turn = self.inner.turns.move_of(bundle).await;
            if !self.inner.claims.is_held(bundle) {
                return;
            }
            match self.hand_over(bundle, &member, drain, slots).await {
                Ok(()) => {
                    self.inner.parts.metrics.bundles_moved.inc();
                    tracing::info!(bundle = bundle.0, to, "bundle handed over");
                }
                Err(refusal) => {
                    tracing::warn!(bundle = bundle.0, to, %refusal, "failed to hand over a bundle");
                }
            }
            self.inner.leaving.write().remove(&bundle);
        });
        join_all(over).await;
    }

    async fn hand_over(
        &self,
        bundle: Bundle,
        to: &crate::ClusterMember,
        drain: Duration,
        slots: &Semaphore,
    ) -> Result<(), Refusal> {
        let inner = &self.inner;
        let mut slot = slots.acquire().await.ok();
        if let Some(one) = self.loaded_of(bundle).first() {
            // Claims turn provisional only seconds after the store has failed, and without it nobody could load the segments again.
            if !*inner.stopping.borrow() {
                let read = timeout(TELL_MAX, inner.claims.read(bundle)).await;
                read.map_err(|_| provisional())??;
            }
            // The other broker redirects clients back if the claim is not released in time.
            let within = u32::try_from((drain + CLOSE_MAX).as_millis()).unwrap_or(u32::MAX);
            let verb = Verb::Expect(Expect { within_ms: within });
            self.tell(&to.address, one.id(), verb).await?;
        }
        // A stopping broker has no time to move bundles one at a time.
        let takes_turns =
            !*inner.stopping.borrow() && self.loaded_of(bundle).iter().any(|one| one.is_used());
        let mut turn = if takes_turns { inner.turns.pause().await } else { None };
        inner.leaving.write().insert(bundle, to.clone());
        for mut load in inner.registry.loading(|id| self.bundle(id) == bundle) {
            let done = load.wait_for(Option::is_some);
            let _late = timeout(inner.parts.config.limits.load_deadline, done).await;
        }
        let segments = self.loaded_of(bundle);
        // The claim is released after the last segment closes, so those in use keep serving while the idle ones are closed.
        let (used, idle): (Vec<_>, Vec<_>) =
            segments.iter().cloned().partition(|segment| segment.is_used());
        self.close_all_moved(idle, Some(IDLE_AT_ONCE), to, drain).await;
        let yield_if_stuck = async {
            let deserted = async {
                for segment in &segments {
                    segment.deserted().await;
                }
            };
            if timeout(STUCK_AFTER, deserted).await.is_err() {
                drop((slot.take(), turn.take()));
            }
        };
        join(self.close_all_moved(used, None, to, drain), yield_if_stuck).await;
        self.managed().hand_over_clock().await;
        if !inner.claims.release(bundle).await? {
            return Err(Refusal::new(Reason::NotOwner, "the claim was lost during the move"));
        }
        for segment in segments {
            let (this, address) = (self.clone(), to.address.clone());
            let take = async move {
                if let Err(refusal) = this.tell(&address, segment.id(), Verb::Take(Take {})).await {
                    tracing::debug!(%refusal, "failed to notify the next owner; clients will make it load the segments");
                }
            };
            inner.parts.tasks.spawn("move", take);
        }
        Ok(())
    }

    fn close_all_moved<'a>(
        &'a self,
        segments: Vec<Arc<Segment>>,
        at_once: Option<usize>,
        to: &'a crate::ClusterMember,
        drain: Duration,
    ) -> BoxFuture<'a, ()> {
        let close = move |segment| self.close_moved(segment, to, drain);
        Box::pin(stream::iter(segments).for_each_concurrent(at_once, close))
    }

    /// Lets producers leave, finishes what was accepted, closes the ledgers, and sends the remaining streams to the new owner.
    async fn close_moved(&self, segment: Arc<Segment>, to: &crate::ClusterMember, drain: Duration) {
        let (id, until) = (segment.id(), Instant::now() + drain);
        segment.move_to(hint(id, to.address.clone()), until);
        let _late = tokio::time::timeout_at(until, segment.deserted()).await;
        let Some(removed) = self.inner.registry.remove(id) else { return }; // it was fenced or deleted meanwhile
        self.inner.parts.metrics.segments.dec();
        let close = async {
            removed.stop_deliveries().await;
            removed.ledger().close().await;
        };
        if timeout(CLOSE_MAX, close).await.is_err() {
            tracing::warn!(topic = %id.topic, segment = id.segment, "segment moved without a clean close");
        }
        removed.end(not_owner(id, &hint(id, to.address.clone())));
    }

    fn loaded_of(&self, bundle: Bundle) -> Vec<Arc<Segment>> {
        let mut served = self.inner.registry.served();
        served.retain(|segment| self.bundle(segment.id()) == bundle);
        served
    }

    async fn tell(&self, address: &str, id: SegmentId, verb: Verb) -> Result<(), Refusal> {
        let request = peers::request(id, verb);
        match timeout(TELL_MAX, self.inner.parts.peers.ask(address, request)).await {
            Ok(answer) => answer.map(drop),
            Err(_) => Err(Refusal::new(Reason::DeadlineExceeded, "the next owner did not answer")),
        }
    }

    /// Another broker announces that it gives the segment's bundle to this one.
    ///
    /// # Errors
    /// SHUTTING_DOWN when this broker gives bundles away itself.
    pub fn expect(&self, id: SegmentId, within: Duration) -> Result<(), Refusal> {
        if self.drains() {
            let message = "the broker is draining, and accepts no bundles";
            return Err(Refusal::new(Reason::ShuttingDown, message));
        }
        let now = Instant::now();
        let mut expected = self.inner.expected.write();
        expected.retain(|_, until| *until > now);
        expected.insert(self.bundle(id), now + within.min(EXPECT_MAX));
        Ok(())
    }

    /// Whether another broker has announced that it hands this bundle over, and its deadline has not passed.
    pub(super) fn expects(&self, bundle: Bundle) -> bool {
        let expected = self.inner.expected.read();
        expected.get(&bundle).is_some_and(|until| *until > Instant::now())
    }
}
