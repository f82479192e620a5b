//! A topic's delivery rate holds for each Kafka connection that fetches, as for each reader.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use geminga_dispatcher::{Rates, Throttle};
use geminga_proto::ids::SegmentId;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::client::Client;
use geminga_core::ownership::Segment;

/// At a rate of 0 it is looked at again after so long.
const LOOK_AGAIN: Duration = Duration::from_secs(1);
/// A longer pause would hold up the client's other requests. The rate holds without it.
const THROTTLE_MAX: Duration = Duration::from_secs(5);
/// Those that owe nothing are forgotten this often.
const SWEEP_EVERY_MS: u64 = 10_000;

/// What clients owe, where there is a rate. It goes by the client's address, so that it holds behind a front too.
pub(crate) struct Paces {
    began: Instant,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    throttles: BTreeMap<(SegmentId, SocketAddr), Throttle>,
    swept_ms: u64,
}

impl Default for Paces {
    fn default() -> Self {
        Self { began: Instant::now(), state: Mutex::default() }
    }
}

impl Paces {
    fn with<T>(
        &self,
        client: &Client,
        segment: &Segment,
        work: impl FnOnce(&mut Throttle, u64) -> T,
    ) -> Option<T> {
        let rates =
            Some(segment.limits().borrow().deliver).filter(|rates| *rates != Rates::default())?;
        let (now_ms, mut state) = (self.began.elapsed().as_millis() as u64, self.state.lock());
        if now_ms >= state.swept_ms + SWEEP_EVERY_MS {
            state.swept_ms = now_ms;
            state.throttles.retain(|_, throttle| !throttle.is_fresh(now_ms));
        }
        let throttle =
            state.throttles.entry((segment.id(), client.connection.pass().address)).or_default();
        throttle.set(rates, now_ms);
        Some(work(throttle, now_ms))
    }

    /// Until the client may have the next batch.
    pub(super) fn wait(&self, client: &Client, segment: &Segment) -> Duration {
        let wait = |throttle: &mut Throttle, now_ms| {
            throttle.wait_ms(now_ms).map_or(LOOK_AGAIN, Duration::from_millis)
        };
        self.with(client, segment, wait).unwrap_or_default()
    }

    /// The pause to ask of a client after a fetch of these segments; the flag says that one has more to read. The pause holds up all
    /// partitions of the connection, so it ends when the first of them may deliver.
    pub(super) fn throttle<'a>(
        &self,
        client: &Client,
        segments: impl Iterator<Item = (&'a Segment, bool)>,
    ) -> Duration {
        let pauses = segments.filter_map(|(segment, has_more)| {
            let has_rate = segment.limits().borrow().deliver != Rates::default();
            Some(self.wait(client, segment)).filter(|wait| !wait.is_zero() || has_more || !has_rate)
        });
        pauses.min().unwrap_or_default().min(THROTTLE_MAX)
    }

    pub(super) fn took(&self, client: &Client, segment: &Segment, messages: u64, bytes: u64) {
        self.with(client, segment, |throttle, now_ms| throttle.take(messages, bytes, now_ms));
    }
}
