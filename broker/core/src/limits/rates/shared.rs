//! A token bucket that many segments share: batches pass in the order in which they came, however many clients there are.

use std::time::Duration;

use geminga_runtime::watch;
use parking_lot::Mutex;
use tokio::{
    sync::Mutex as Turn,
    time::{Instant, sleep},
};

use super::{
    bucket::{Rates, Throttle},
    division,
};
use crate::metrics::Metrics;

/// The longest pause that a producer is asked for. After it, a changed rate is in force for that producer too.
const THROTTLE_MAX: Duration = Duration::from_secs(60);
/// Beyond this debt no batch is stored on credit. Otherwise a client could evade the rate by reconnecting for each batch.
const DEBT_MAX: Duration = Duration::from_secs(120);

/// This broker's share of a rate limit. Amounts are pairs of messages and bytes.
#[derive(Debug)]
pub(crate) struct SharedRate {
    state: Mutex<State>,
    /// Held by the batch that is next.
    turn: Turn<()>,
    changed: watch::Sender<()>,
    since: Instant,
}

#[derive(Debug, Default)]
struct State {
    throttle: Throttle,
    /// The place behind all that was taken so far.
    end: Place,
    /// The end and the time at the last sample.
    sampled: (Place, u64),
    ran_empty: bool,
}

/// A place in a bucket's queue. Its holder waits only for the debt before it, so later batches cannot starve it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Place(u64, u64);

/// The use of a bucket between two samples.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    /// Messages and bytes.
    pub per_s: [f64; 2],
    pub demand: f64,
    pub is_full: bool,
}

impl State {
    fn take(&mut self, amount: (u64, u64), now_ms: u64) {
        self.throttle.take(amount, now_ms);
        self.end = Place(self.end.0.wrapping_add(amount.0), self.end.1.wrapping_add(amount.1));
        self.ran_empty |= self.wait(self.end, now_ms) != Some(Duration::ZERO);
    }

    fn taken_since(&self, place: Place) -> (u64, u64) {
        (self.end.0.wrapping_sub(place.0), self.end.1.wrapping_sub(place.1))
    }

    fn wait(&self, place: Place, now_ms: u64) -> Option<Duration> {
        let mut before = self.throttle;
        before.give_back(self.taken_since(place), now_ms);
        before.wait_ms(now_ms).map(Duration::from_millis)
    }
}

impl Default for SharedRate {
    fn default() -> Self {
        Self {
            state: Mutex::default(),
            turn: Turn::default(),
            changed: watch::Sender::new(()),
            since: Instant::now(),
        }
    }
}

impl SharedRate {
    fn now_ms(&self) -> u64 {
        u64::try_from(self.since.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Sets the rates. They also apply to batches that are already waiting.
    pub(super) fn set(&self, rates: Rates) {
        self.state.lock().throttle.set(rates, self.now_ms());
        self.changed.send_replace(());
    }

    pub(super) fn set_share(&self, share: f64) {
        self.state.lock().throttle.set_share(share, self.now_ms());
        self.changed.send_replace(());
    }

    pub(super) fn sample(&self) -> Sample {
        let (mut state, now) = (self.state.lock(), self.now_ms());
        let (place, then) = state.sampled;
        let ((messages, bytes), throttle) = (state.taken_since(place), state.throttle);
        let per_s = [messages, bytes].map(|used| used as f64 * 1e3 / (now - then).max(1) as f64);
        let demand = division::demand(throttle.fraction(per_s), throttle.share(), state.ran_empty);
        state.sampled = (state.end, now);
        state.ran_empty = throttle.wait_ms(now).is_some_and(|wait| wait > 0);
        Sample { per_s, demand, is_full: throttle.is_full(now) }
    }

    pub(super) fn end(&self) -> Place {
        self.state.lock().end
    }

    /// Charges a batch without waiting, and returns the place behind it.
    pub(super) fn take(&self, amount: (u64, u64)) -> Place {
        let mut state = self.state.lock();
        state.take(amount, self.now_ms());
        state.end
    }

    /// Undoes the charge for a batch that another limit has refused.
    pub(crate) fn give_back(&self, amount: (u64, u64)) {
        self.state.lock().throttle.give_back(amount, self.now_ms());
    }

    /// The time until the debt before this place is paid; none means until the rate is changed.
    pub(super) fn wait_at(&self, place: Place) -> Option<Duration> {
        self.state.lock().wait(place, self.now_ms())
    }

    /// Takes what a batch needs, if the rate lets it pass and no other batch waits.
    pub(crate) fn try_pass(&self, messages: u64, bytes: u64) -> bool {
        let (mut state, now) = (self.state.lock(), self.now_ms());
        let passes = self.turn.try_lock().is_ok() && state.throttle.wait_ms(now) == Some(0);
        if passes {
            state.take((messages, bytes), now);
        }
        passes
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
        let debt = self.wait();
        if debt.is_none_or(|debt| debt > DEBT_MAX) {
            return Err(debt.map(|_| THROTTLE_MAX));
        }
        let pause =
            self.wait_at(self.take((messages, bytes))).unwrap_or(THROTTLE_MAX).min(THROTTLE_MAX);
        if !pause.is_zero() {
            metrics.publish_throttled.inc_by(pause.as_secs_f64());
            metrics.publish_throttled_bytes.inc_by(bytes);
        }
        Ok(pause)
    }

    /// Waits until the batch is next and the rate allows it, then charges it. Cancel-safe: a cancelled call charges nothing.
    pub(crate) async fn pass(&self, (messages, bytes): (u64, u64), metrics: &Metrics) {
        if self.try_pass(messages, bytes) {
            return;
        }
        let _count = Waited { began: Instant::now(), bytes, metrics };
        let _turn = self.turn.lock().await;
        let (place, mut changed) = (self.end(), self.changed.subscribe());
        loop {
            changed.borrow_and_update();
            let wait = self.wait_at(place);
            if wait == Some(Duration::ZERO) {
                self.take((messages, bytes));
                return;
            }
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
        self.wait_at(self.end())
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

    use super::*;

    fn messages(per_s: u64) -> Rates {
        Rates { messages: Some(per_s), bytes: None }
    }

    #[tokio::test(start_paused = true)]
    async fn batches_pass_in_the_order_they_came_and_no_faster_than_the_rate() {
        let (rate, metrics) = (SharedRate::default(), Metrics::default());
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
        let (rate, metrics) = (SharedRate::default(), Metrics::default());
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
        let (rate, metrics) = (Arc::new(SharedRate::default()), Metrics::default());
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
