//! One task that confirms this broker's claims or marks them as provisional (O3), keeps its registration current, and recovers from
//! a lost lease.

use std::{
    collections::BTreeSet,
    pin::Pin,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    time::Duration,
};

use futures::FutureExt;
use geminga_base::errors::Refusal;
use geminga_metadata::{LeaseId, TXN_OPS_MAX, keys};
use geminga_proto::{
    ids::{Bundle, SegmentId},
    reason::Reason,
    storage::v1::ListValue,
};
use geminga_runtime::watch;
use parking_lot::Mutex;
use prost::Message;
use tokio::time::{Instant, sleep_until, timeout};

use crate::Ownership;

/// Time for closing a segment that another broker has claimed.
const DROP_MAX: Duration = Duration::from_secs(10);
/// Time for a read of the registration that a request waits for.
const LEASE_READ_MAX: Duration = Duration::from_secs(1);

/// The known state of the broker's registration and claims.
#[derive(Debug)]
pub(super) struct Confirmed {
    /// The content of `brokers/<id>`: its lease, and whether the broker is draining.
    registered: watch::Sender<Option<(LeaseId, bool)>>,
    /// Bundles claimed again whose segments were not compared with the store yet.
    unverified: Mutex<BTreeSet<Bundle>>,
    ready: watch::Sender<bool>,
    /// The latest round found expired claims, so a segment that is still served may have had another owner.
    is_reclaiming: AtomicBool,
    lease_reads: AtomicU64,
    /// The number of the last read that has ended, and the registration's lease if it found one.
    last_lease_read: tokio::sync::Mutex<(u64, Option<LeaseId>)>,
}

impl Default for Confirmed {
    fn default() -> Self {
        Self {
            registered: watch::Sender::new(None),
            unverified: Mutex::default(),
            ready: watch::Sender::new(false),
            is_reclaiming: AtomicBool::new(false),
            lease_reads: AtomicU64::new(0),
            last_lease_read: tokio::sync::Mutex::new((0, None)),
        }
    }
}

impl Confirmed {
    pub(super) fn ready(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }

    pub(super) async fn registered_once(&self) {
        let mut registered = self.registered.subscribe();
        let _ended = registered.wait_for(Option::is_some).await;
    }
}

type Confirming = Pin<Box<dyn Future<Output = Option<Instant>> + Send>>;

enum Event {
    Lease,
    Due,
    Overdue,
    Members,
    /// When the read that confirmed all claims was sent; none if it confirmed nothing.
    Confirmed(Option<Instant>),
}

impl Ownership {
    /// Confirms all claims every third of the lease by linearizable reads, timed from when the first was sent. After 0.8 of the
    /// lease without a confirmation they are provisional (O3).
    pub(super) async fn track_lease_status(self) {
        let parts = &self.inner.parts;
        let ttl = parts.config.lease_ttl.max(Duration::from_secs(1));
        let mut lease = parts.lease.watch();
        let mut members = self.inner.members.version();
        let (mut confirmed_at, mut due) = (Instant::now(), Instant::now());
        let mut confirming: Option<Confirming> = None;
        loop {
            let overdue = confirmed_at + ttl * 4 / 5;
            let event = tokio::select! {
                biased;
                at = pending(&mut confirming) => Event::Confirmed(at),
                changed = lease.changed() => match changed {
                    Ok(()) => Event::Lease,
                    Err(_) => return,
                },
                () = sleep_until(overdue), if parts.lease_status.confirmed() && parts.updates.is_some() => {
                    Event::Overdue
                }
                () = sleep_until(due), if confirming.is_none() => Event::Due,
                changed = members.changed() => match changed {
                    Ok(()) => Event::Members,
                    Err(_) => return,
                },
            };
            match event {
                Event::Confirmed(at) => {
                    confirming = None;
                    due = Instant::now() + if at.is_some() { ttl / 3 } else { ttl / 12 };
                    if let Some(at) = at {
                        confirmed_at = at;
                        self.publish_lease_status(true);
                    }
                    // A round that has failed waits all the same, since the store may refuse at once.
                    if self.registration_is_old() && at.is_some() {
                        due = Instant::now();
                    }
                }
                // A new lease: register and claim again at once, since other brokers leave expired claims alone only briefly.
                Event::Lease => {
                    self.registration_is_old();
                    (confirming, due) = (None, Instant::now());
                }
                Event::Due => {
                    let confirm = timeout(ttl / 3, self.clone().confirm());
                    confirming = Some(confirm.map(|at| at.unwrap_or(None)).boxed());
                }
                Event::Overdue => {
                    tracing::warn!(
                        "claims are provisional: the metadata store has not confirmed them in time"
                    );
                    self.publish_lease_status(false);
                }
                Event::Members => {
                    let held = self.inner.claims.held();
                    let held = held.iter().map(|(bundle, held)| (*bundle, held.create_revision));
                    if self.registration_is_old() || self.inner.members.any_foreign(held) {
                        due = due.min(Instant::now() + ttl / 12);
                    }
                }
            }
        }
    }

    /// The number of reads that [`Self::owns_after`] has begun.
    pub fn lease_reads(&self) -> u64 {
        self.inner.confirmed.lease_reads.load(SeqCst)
    }

    /// Whether a read of the store, later than the first `reads`, shows that the lease of the segment's claim stands. A confirmed
    /// claim does not: other brokers may have revoked the lease (O5). All callers share one read at a time.
    pub async fn owns_after(&self, id: SegmentId, reads: u64) -> bool {
        let (inner, confirmed) = (&self.inner, &self.inner.confirmed);
        let mut last = confirmed.last_lease_read.lock().await;
        if last.0 <= reads {
            let number = confirmed.lease_reads.fetch_add(1, SeqCst) + 1;
            let key = keys::broker(&inner.parts.config.id);
            let lease = match timeout(LEASE_READ_MAX, inner.parts.store.get(&key)).await {
                Ok(Ok((_, Some(registration)))) => registration.lease,
                _ => None,
            };
            *last = (number, lease);
        }
        last.1.is_some_and(|lease| inner.claims.held_under(self.bundle(id), lease).is_some())
            && !confirmed.is_reclaiming.load(SeqCst)
    }

    fn publish_lease_status(&self, confirmed: bool) {
        let parts = &self.inner.parts;
        parts.setter.set(confirmed);
        if let Some(updates) = &parts.updates {
            updates.set(confirmed);
        }
        parts.metrics.provisional.set(i64::from(!confirmed));
    }

    /// Whether this broker takes no bundle and gives its own away.
    pub(super) fn drains(&self) -> bool {
        *self.inner.stopping.borrow()
            || self.inner.cut_off.borrow().is_some()
            || self.inner.members.wished_away()
    }

    /// Whether this broker is only drained, and serves because all others that were not have stepped aside (O8).
    fn stands_in(&self) -> bool {
        let inner = &self.inner;
        !*inner.stopping.borrow()
            && inner.cut_off.borrow().is_none()
            && inner.members.with(|view| view.brokers.keys().all(|broker| view.drains(broker)))
            && !inner.failure_detector.stepped_aside().is_empty()
    }

    /// Whether `brokers/<id>` must be written again; also updates the readiness.
    pub(super) fn registration_is_old(&self) -> bool {
        let (lease, drains) = (self.inner.parts.lease.current(), self.drains());
        let registered = *self.inner.confirmed.registered.borrow();
        let old = registered != lease.map(|lease| (lease, drains));
        let is = lease.is_some() && !old && (!drains || self.stands_in());
        self.inner.confirmed.ready.send_if_modified(|ready| std::mem::replace(ready, is) != is);
        old
    }

    /// One round: registers, confirms this broker's claims, and recreates the expired ones. Returns its start time if
    /// everything is confirmed.
    async fn confirm(self) -> Option<Instant> {
        let sent = Instant::now();
        match self.try_confirm().await {
            Ok(()) => Some(sent),
            Err(refusal) => {
                tracing::debug!(%refusal, "failed to confirm claims");
                None
            }
        }
    }

    async fn try_confirm(&self) -> Result<(), Refusal> {
        let inner = &self.inner;
        let Some(lease) = inner.parts.lease.current() else {
            return Err(Refusal::new(Reason::MetadataUnavailable, "no lease is held"));
        };
        let drains = self.drains();
        let registered = Some((lease, drains));
        let anew = *inner.confirmed.registered.borrow() != registered;
        // This reads the store, so that a broker without claims is not confirmed during an outage either.
        inner.registration.register(lease, drains, anew).await?;
        if anew {
            inner.confirmed.registered.send_replace(registered);
        }
        let review = inner.claims.review(lease, inner.members.claimed_here()).await?;
        let is_verified = review.missing.is_empty() && inner.confirmed.unverified.lock().is_empty();
        inner.confirmed.is_reclaiming.store(!is_verified, SeqCst);
        if !review.foreign.is_empty() || !review.missing.is_empty() {
            let this = self.clone();
            let store = async move { this.managed().hand_over_clock().await };
            inner.parts.tasks.spawn("clock hand-over", store);
        }
        for bundle in review.foreign {
            inner.claims.forget(bundle);
            self.drop_bundle(bundle, "another broker claims its bundle");
        }
        if !review.missing.is_empty() {
            let (again, lost) = inner.claims.make_again(&review.missing, lease).await?;
            tracing::warn!(again = again.len(), lost = lost.len(), "claims had expired");
            inner.parts.metrics.bundles_reclaimed.inc_by(again.len() as u64);
            inner.confirmed.unverified.lock().extend(again);
            for bundle in lost {
                self.drop_bundle(bundle, "another broker claimed its bundle");
            }
        }
        self.verify().await?;
        let held = inner.claims.held().len();
        inner.parts.metrics.bundles.set(i64::try_from(held).unwrap_or(i64::MAX));
        Ok(())
    }

    /// After bundles were claimed again, their segments continue if the epoch in the ledger list is still their own (O3). The
    /// others are dropped, and taken over on demand (O4). Equal epochs mean the same ownership, since a compare-and-swap assigns
    /// them (O2).
    async fn verify(&self) -> Result<(), Refusal> {
        let inner = &self.inner;
        let unverified = inner.confirmed.unverified.lock().clone();
        if unverified.is_empty() {
            return Ok(());
        }
        let segments = inner.registry.served();
        let segments: Vec<_> =
            segments.into_iter().filter(|s| unverified.contains(&self.bundle(s.id()))).collect();
        for batch in segments.chunks(TXN_OPS_MAX) {
            let lists: Vec<_> = batch.iter().map(|s| keys::segment_list(s.id())).collect();
            let (_, found) = inner.parts.store.get_many(&lists).await?;
            for (segment, found) in batch.iter().zip(found) {
                let list = found.and_then(|found| ListValue::decode(found.value).ok());
                if list.is_none_or(|list| list.epoch != segment.epoch().0) {
                    self.drop_foreign(segment.id(), "another owner took it meanwhile");
                }
            }
        }
        inner.confirmed.unverified.lock().retain(|bundle| !unverified.contains(bundle));
        Ok(())
    }

    /// Another broker has claimed the bundle: ends the segments of it that are served here (O3).
    fn drop_bundle(&self, bundle: Bundle, why: &'static str) {
        for segment in self.inner.registry.served() {
            if self.bundle(segment.id()) == bundle {
                self.drop_foreign(segment.id(), why);
            }
        }
    }

    pub(super) fn drop_foreign(&self, id: SegmentId, why: &'static str) {
        tracing::warn!(topic = %id.topic, segment = id.segment, why, "segment dropped");
        let (this, refusal) = (self.clone(), Refusal::new(Reason::SegmentFenced, why));
        let drop = async move {
            let _late = timeout(DROP_MAX, this.drop_segment(id, refusal)).await;
        };
        self.inner.parts.tasks.spawn("segment drop", drop);
    }
}

async fn pending(confirming: &mut Option<Confirming>) -> Option<Instant> {
    match confirming {
        Some(confirming) => confirming.as_mut().await,
        None => std::future::pending().await,
    }
}
