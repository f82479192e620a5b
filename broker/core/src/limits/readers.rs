//! A segment's delivery rate for readers without a stream. It holds for each client address, so also through a relaying broker.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use geminga_dispatcher::{Rates, Throttle};
use parking_lot::Mutex;
use tokio::time::Instant;

/// The pause at a rate of 0, after which the rate is checked again.
const RECHECK_AFTER: Duration = Duration::from_secs(1);
/// Clients without debt are forgotten this often.
const SWEEP_EVERY_MS: u64 = 10_000;

#[derive(Debug)]
pub(crate) struct ReaderRates {
    began: Instant,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    throttles: BTreeMap<SocketAddr, Throttle>,
    swept_ms: u64,
}

impl Default for ReaderRates {
    fn default() -> Self {
        Self { began: Instant::now(), state: Mutex::default() }
    }
}

impl ReaderRates {
    /// The time until the client may have its next batch.
    pub(crate) fn wait(&self, reader: (SocketAddr, Rates)) -> Duration {
        let wait = |throttle: &mut Throttle, now_ms| {
            throttle.wait_ms(now_ms).map_or(RECHECK_AFTER, Duration::from_millis)
        };
        self.with(reader, wait).unwrap_or_default()
    }

    pub(crate) fn take(&self, reader: (SocketAddr, Rates), messages: u64, bytes: u64) {
        self.with(reader, |throttle, now_ms| throttle.take(messages, bytes, now_ms));
    }

    /// None if there is no rate.
    fn with<T>(
        &self,
        (client, rates): (SocketAddr, Rates),
        work: impl FnOnce(&mut Throttle, u64) -> T,
    ) -> Option<T> {
        if rates == Rates::default() {
            return None;
        }
        let (now_ms, mut state) = (self.began.elapsed().as_millis() as u64, self.state.lock());
        if now_ms >= state.swept_ms + SWEEP_EVERY_MS {
            state.swept_ms = now_ms;
            state.throttles.retain(|_, throttle| !throttle.is_fresh(now_ms));
        }
        let throttle = state.throttles.entry(client).or_default();
        throttle.set(rates, now_ms);
        Some(work(throttle, now_ms))
    }
}
