//! Finds out which parts of the cluster this broker reaches, and steps aside while it is cut off (O8).

use std::time::Duration;

use futures::future::join;
use geminga_base::errors::Refusal;
use geminga_proto::reason::Reason;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    CutOffFrom, Ownership,
    cut_off::{BookieReach, Decision, Facts},
};

/// The shortest pause between two probes of the bookies.
const PROBE_PAUSE: Duration = Duration::from_secs(1);
/// While all is well, the pause is this long for each bookie, so that a large cluster gets no more probes a second.
const PROBE_PAUSE_PER_BOOKIE: Duration = Duration::from_millis(100);
/// The time that a bookie has to answer anything.
const PROBE_MAX: Duration = Duration::from_secs(2);
/// A change must last one lease length, and longer than brokers differ in their probes.
const SETTLE_MIN: Duration = Duration::from_secs(5);

impl Ownership {
    /// The refusal for every request while this broker has stepped aside.
    pub fn check_present(&self) -> Result<(), Refusal> {
        let Some(cut_off) = *self.inner.cut_off.borrow() else { return Ok(()) };
        let message = format!(
            "broker {} has stepped aside, because it is cut off from {}: connect to another broker",
            self.inner.parts.config.id,
            cut_off.words()
        );
        Err(Refusal::new(Reason::ShuttingDown, message).after(Duration::from_secs(1)))
    }

    pub(super) async fn watch_reach(self) {
        let bookies = Mutex::default();
        join(self.probe_bookies(&bookies), self.decide(&bookies)).await;
    }

    /// A broker whose confirmations are merely slow still renews its lease.
    fn lacks_store(&self) -> bool {
        let parts = &self.inner.parts;
        !parts.lease_status.confirmed() && !parts.lease.confirmed_within(parts.lease.ttl() * 4 / 5)
    }

    async fn probe_bookies(&self, bookies: &Mutex<BookieReach>) {
        let mut due = Instant::now();
        loop {
            sleep(PROBE_PAUSE).await;
            let Some(another_fails) = self.inner.failure_detector.another_fails() else {
                *bookies.lock() = BookieReach::default();
                continue;
            };
            let before = *bookies.lock();
            let is_alert = self.lacks_store() || before.is_lacking(false) || another_fails;
            if is_alert || Instant::now() >= due {
                let (answering, all) = self.managed().probe_bookies(PROBE_MAX).await;
                let failed_loads = self.inner.parts.metrics.segment_load_failures.get();
                *bookies.lock() = before.next(answering, all, failed_loads);
                due = Instant::now() + PROBE_PAUSE_PER_BOOKIE * all as u32;
            }
        }
    }

    async fn decide(&self, bookies: &Mutex<BookieReach>) {
        let (inner, parts) = (&self.inner, &self.inner.parts);
        let (mut decision, mut fenced_before) = (Decision::default(), 0);
        loop {
            let (lacks_store, bookies) = (self.lacks_store(), *bookies.lock());
            let lacks_bookies = bookies.is_lacking(lacks_store);
            let neighbors = inner.failure_detector.neighbors(lacks_bookies, self.drains());
            let fenced = parts.managed.fenced_writers();
            if !lacks_store {
                fenced_before = fenced;
            }
            let facts = Facts {
                lacks_store,
                lacks_bookies,
                is_fenced: fenced > fenced_before,
                another_works: neighbors.one_works,
                has_broken_link: !neighbors.links.unreached.is_empty(),
                must_yield: neighbors.must_yield,
            };
            let cut_off = decision.next(facts, Instant::now(), parts.lease.ttl().max(SETTLE_MIN));
            let cut_off_from = cut_off.map_or("", CutOffFrom::words);
            // Nobody steps aside for a broker to which the store is slow too, or which may miss the same bookies.
            let has_bookies = !lacks_bookies && !bookies.misses_several;
            let works = parts.lease_status.confirmed() && has_bookies && cut_off.is_none();
            inner.failure_detector.report(works, cut_off_from);
            inner.registration.set_reach(neighbors.links, cut_off_from);
            if decision.becomes_alone(facts) {
                tracing::warn!(
                    "the broker reaches neither the metadata store nor another broker: closing its connections"
                );
                parts.absences.close_all();
            }
            let before = *inner.cut_off.borrow();
            if before != cut_off {
                inner.cut_off.send_replace(cut_off);
            }
            if before.is_some() != cut_off.is_some() {
                self.turn(cut_off);
            }
            if cut_off.is_some() {
                // Repeated, for loads that were under way.
                for segment in inner.registry.served() {
                    self.drop_foreign(segment.id(), "the broker has stepped aside");
                }
            }
            sleep(parts.config.heartbeat()).await;
        }
    }

    /// Steps aside, or returns. Connections that were opened meanwhile may hold stale requests too (O9).
    fn turn(&self, cut_off: Option<CutOffFrom>) {
        let (inner, parts) = (&self.inner, &self.inner.parts);
        self.registration_is_old();
        parts.absences.close_all();
        parts.metrics.stepped_aside.set(cut_off.is_some().into());
        let Some(cut_off) = cut_off else {
            return tracing::info!("the broker is no longer cut off, and serves again");
        };
        tracing::warn!(from = cut_off.words(), "the broker is cut off: stepping aside");
        // A planned move would need the bookies, the store and the next owner.
        inner.claims.held().into_keys().for_each(|bundle| inner.claims.forget(bundle));
        let (this, Some(lease)) = (self.clone(), parts.lease.current()) else { return };
        // Otherwise the lease expires, or the next confirmation releases the claims.
        parts.tasks.spawn("resignation", async move {
            this.managed().hand_over_clock().await;
            let resign = this.inner.registration.resign(lease);
            let _or_later = timeout(this.inner.parts.lease.ttl(), resign).await;
        });
    }
}
