//! The publish rate of a segment: batches pass in the order in which they came, however many producers there are.

use std::time::Duration;

use geminga_runtime::watch;
use parking_lot::Mutex;
use tokio::{
    sync::Mutex as Turn,
    time::{Instant, sleep},
};

use crate::metrics::Metrics;
use geminga_dispatcher::{Rates, Throttle};

/// The longest pause that a producer is asked for. After it, a changed rate is in force for that producer too.
const THROTTLE_MAX: Duration = Duration::from_secs(60);
/// Beyond this debt no batch is stored on credit. Otherwise a client could evade the rate by reconnecting for each batch.
const DEBT_MAX: Duration = Duration::from_secs(120);

/// The publish rate of one segment.
#[derive(Debug)]
pub(crate) struct PublishRate {
    throttle: Mutex<Throttle>,
    /// Messages and bytes that were stored on credit while a batch waited. They are charged behind that batch, so it cannot starve.
    deferred: Mutex<(u64, u64)>,
    /// Held by the batch that is next.
    turn: Turn<()>,
    changed: watch::Sender<()>,
    since: Instant,
}

impl Default for PublishRate {
    fn default() -> Self {
        Self {
            throttle: Mutex::default(),
            deferred: Mutex::default(),
            turn: Turn::default(),
            changed: watch::Sender::new(()),
            since: Instant::now(),
        }
    }
}

impl PublishRate {
    fn now_ms(&self) -> u64 {
        u64::try_from(self.since.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Sets the rates. They also apply to batches that are already waiting.
    pub(crate) fn set(&self, rates: Rates) {
        let now = self.now_ms();
        if self.throttle.lock().set(rates, now) {
            *self.deferred.lock() = (0, 0);
            self.changed.send_replace(());
        }
    }

    /// Takes what a batch needs, if the rate lets it pass and no other batch waits.
    pub(crate) fn try_pass(&self, messages: u64, bytes: u64) -> bool {
        if !self.throttle.lock().limits() {
            return true; // the batches that still wait are about to pass
        }
        let Ok(_turn) = self.turn.try_lock() else { return false };
        self.charge_deferred();
        self.take(messages, bytes).is_ok()
    }

    /// Called with the `turn` lock held, before its holder begins to wait.
    fn charge_deferred(&self) {
        let (messages, bytes) = std::mem::take(&mut *self.deferred.lock());
        self.throttle.lock().take(messages, bytes, self.now_ms());
    }

    /// Charges a batch without waiting, as Kafka's quotas do. Returns how long its producer must pause.
    ///
    /// # Errors
    /// The debt is too high, and nothing was charged. Contains the time to wait; none means until the rate is changed.
    pub(crate) fn charge(
        &self,
        (messages, bytes): (u64, u64),
        metrics: &Metrics,
    ) -> Result<Duration, Option<Duration>> {
        if !self.throttle.lock().limits() {
            return Ok(Duration::ZERO);
        }
        let (now, mut deferred) = (self.now_ms(), self.deferred.lock());
        let mut all = *self.throttle.lock();
        all.take(deferred.0, deferred.1, now);
        let debt = all.wait_ms(now).map(Duration::from_millis);
        if debt.is_none_or(|debt| debt > DEBT_MAX) {
            return Err(debt.map(|_| THROTTLE_MAX));
        }
        all.take(messages, bytes, now);
        *deferred = (deferred.0 + messages, deferred.1 + bytes);
        drop(deferred);
        if let Ok(_turn) = self.turn.try_lock() {
            self.charge_deferred();
        }
        let pause = all.wait_ms(now).map_or(THROTTLE_MAX, Duration::from_millis).min(THROTTLE_MAX);
        if !pause.is_zero() {
            metrics.publish_throttled.inc_by(pause.as_secs_f64());
            metrics.publish_throttled_bytes.inc_by(bytes);
        }
        Ok(pause)
    }

    /// # Errors
    /// The time to wait; none means until the rate is changed.
    fn take(&self, messages: u64, bytes: u64) -> Result<(), Option<Duration>> {
        let mut throttle = self.throttle.lock();
        if !throttle.limits() {
            return Ok(());
        }
        let now = self.now_ms();
        match throttle.wait_ms(now) {
            Some(0) => {
                throttle.take(messages, bytes, now);
                Ok(())
            }
            wait => Err(wait.map(Duration::from_millis)),
        }
    }

    /// Waits until the batch is next and the rate allows it, then charges it. Cancel-safe: a cancelled call charges nothing.
    pub(crate) async fn pass(&self, (messages, bytes): (u64, u64), metrics: &Metrics) {
        if self.try_pass(messages, bytes) {
            return;
        }
        let _count = Waited { began: Instant::now(), bytes, metrics };
        let _turn = self.turn.lock().await;
        self.charge_deferred();
        let mut changed = self.changed.subscribe();
        loop {
            changed.borrow_and_update();
            let wait = match self.take(messages, bytes) {
                Ok(()) => return,
                Err(wait) => wait,
            };
            let over = async {
                match wait {
                    Some(wait) => sleep(wait).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                _ = changed.changed() => {}
                () = over => {}
            }
        }
    }

    /// The time that a batch arriving now would wait if it were the only one; none means until the rate is changed.
    pub(crate) fn wait(&self) -> Option<Duration> {
        let now = self.now_ms();
        self.throttle.lock().wait_ms(now).map(Duration::from_millis)
    }
}

/// A shorter wait is not counted as throttling.
const WAIT_MIN: Duration = Duration::from_millis(1);

/// Counts a wait when it ends or is cancelled.
struct Waited<'a> {
    began: Instant,
    bytes: u64,
    metrics: &'a Metrics,
}

impl Drop for Waited<'_> {
    fn drop(&mut self) {
        let waited = self.began.elapsed();
        if waited >= WAIT_MIN {
            self.metrics.publish_throttled.inc_by(waited.as_secs_f64());
            self.metrics.publish_throttled_bytes.inc_by(self.bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::poll;

    use geminga_dispatcher::Rate;

    use super::*;

    fn messages(per_s: u64) -> Rates {
        Rates { messages: Some(Rate { per_s, parts: 1 }), bytes: None }
    }

    #[tokio::test(start_paused = true)]
    async fn batches_pass_in_the_order_they_came_and_no_faster_than_the_rate() {
        let (rate, metrics) = (PublishRate::default(), Metrics::default());
        rate.set(messages(10));
        let began = Instant::now();
        rate.pass((30, 0), &metrics).await;
        assert_eq!(began.elapsed(), Duration::ZERO, "a large one passes");
        let mut first = Box::pin(rate.pass((10, 0), &metrics));
        let mut second = Box::pin(rate.pass((1, 0), &metrics));
        assert!(poll!(&mut first).is_pending() && poll!(&mut second).is_pending());
        assert!(!rate.try_pass(1, 0), "nobody goes past them");
        first.await;
        assert!(began.elapsed() >= Duration::from_secs(2), "and is paid back");
        assert!(poll!(&mut second).is_pending());
        second.await;
        assert!(began.elapsed() >= Duration::from_secs(3));
        assert!(metrics.publish_throttled.get() >= 5.0);
    }

    #[tokio::test(start_paused = true)]
    async fn batches_on_credit_pay_by_a_pause_and_cannot_starve_a_waiting_batch() {
        let (rate, metrics) = (PublishRate::default(), Metrics::default());
        let pause_s = |count| rate.charge((count, 0), &metrics).map(|pause| pause.as_secs());
        assert_eq!(pause_s(1_000), Ok(0), "there is no rate");
        rate.set(messages(10));
        assert_eq!((pause_s(5), pause_s(25)), (Ok(0), Ok(2)));
        let began = Instant::now();
        let mut waits = Box::pin(rate.pass((1, 0), &metrics));
        assert!(poll!(&mut waits).is_pending());
        assert_eq!(pause_s(100), Ok(12));
        waits.await;
        assert_eq!(began.elapsed().as_secs(), 2, "it waits only for the debt before it");
        assert_eq!(pause_s(0), Ok(10), "the later debt is not forgotten");
        assert_eq!((pause_s(10_000), pause_s(1)), (Ok(60), Err(Some(THROTTLE_MAX))));
        rate.set(messages(0));
        assert_eq!(pause_s(1), Err(None));
    }

    #[tokio::test(start_paused = true)]
    async fn a_changed_rate_is_in_force_for_those_who_wait_and_who_gives_up_takes_nothing() {
        let (rate, metrics) = (Arc::new(PublishRate::default()), Metrics::default());
        rate.set(messages(0));
        assert_eq!(rate.wait(), None);
        let mut gives_up = Box::pin(rate.pass((1_000, 0), &metrics));
        let mut waits = Box::pin(rate.pass((1, 0), &metrics));
        assert!(poll!(&mut gives_up).is_pending() && poll!(&mut waits).is_pending());
        drop(gives_up);
        rate.set(messages(5));
        let began = Instant::now();
        waits.await;
        assert_eq!(began.elapsed(), Duration::ZERO);
        let mut third = Box::pin(rate.pass((10, 0), &metrics));
        rate.set(messages(0));
        assert!(poll!(&mut third).is_pending());
        rate.set(Rates::default());
        third.await;
    }
}
