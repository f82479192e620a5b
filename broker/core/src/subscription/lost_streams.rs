//! Finds out whether a consume stream broke by itself, or together with streams of other subscriptions or segments (L7). Pure.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use geminga_proto::ids::{SegmentId, SubscriptionId};
use parking_lot::Mutex;
use tokio::time::Instant;

/// Streams that break within this time of each other may belong to one process. Missed heartbeats end them seconds apart.
const TOGETHER: Duration = Duration::from_secs(10);

/// The latest series of broken consume streams on this broker.
#[derive(Debug)]
pub(crate) struct LostStreams<K = (SegmentId, SubscriptionId)>(Mutex<Option<(Instant, K, Series)>>);

/// Streams that broke close to each other. Later losses can still join it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Series(Arc<AtomicBool>);

impl Series {
    /// Whether all of its streams belonged to one dispatcher.
    pub(crate) fn is_isolated(&self) -> bool {
        !self.0.load(Relaxed)
    }
}

impl<K> Default for LostStreams<K> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<K: PartialEq> LostStreams<K> {
    /// Records that a stream of this dispatcher broke.
    pub(crate) fn record(&self, dispatcher: K, now: Instant) -> Series {
        let mut latest = self.0.lock();
        let series = match latest.take() {
            Some((at, other, series)) if now < at + TOGETHER => {
                series.0.fetch_or(other != dispatcher, Relaxed);
                series
            }
            _ => Series::default(),
        };
        *latest = Some((now, dispatcher, series.clone()));
        series
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_is_isolated_unless_another_dispatcher_has_one_shortly_before_or_after() {
        let (lost, now) = (LostStreams::default(), Instant::now());
        let first = lost.record("a", now);
        assert!(lost.record("a", now).is_isolated());
        assert!(!lost.record("b", now + TOGETHER / 2).is_isolated());
        assert!(!first.is_isolated());
        assert!(lost.record("a", now + 2 * TOGETHER).is_isolated());
    }
}
