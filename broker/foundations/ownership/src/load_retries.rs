//! Repeats failed loads without a client, and reports the segments that stay unavailable: as a gauge, and in the registration.

use std::{future::ready, time::Duration};

use futures::{StreamExt, future::join, stream};
use geminga_proto::ids::SegmentId;
use tokio::time::{Instant, sleep};

use crate::{Ownership, unavailable::admitted};

const INTERVAL: Duration = Duration::from_secs(1);
/// Retries at the same time.
const RETRIES_MAX: usize = 4;
/// Each try writes to the metadata store, so a round goes on only while loads succeed.
const FAILURES_PER_ROUND: usize = 8;

impl Ownership {
    /// Runs until it is dropped.
    pub(super) async fn run_load_retries(self) {
        join(self.retry_failed_loads(), self.report_unavailable()).await;
    }

    async fn retry_failed_loads(&self) {
        loop {
            sleep(INTERVAL).await;
            if self.inner.parts.lease_status.confirmed() && !*self.inner.stopping.borrow() {
                let due = self.inner.pending_loads.lock().due(Instant::now());
                let due = admitted(due, || self.has_spare_memory());
                let retries = stream::iter(due).map(|id| self.retry(id));
                let failures = retries.buffer_unordered(RETRIES_MAX).filter(|ok| ready(!*ok));
                failures.take(FAILURES_PER_ROUND).count().await;
            }
        }
    }

    fn has_spare_memory(&self) -> bool {
        self.inner.memory.has_spare() && !self.inner.parts.config.limits.parts.alarm.is_raised()
    }

    /// False if it has failed again. The load logs its own error, and forgets a segment that was deleted.
    async fn retry(&self, id: SegmentId) -> bool {
        let is_needed =
            self.is_ours(id) && self.inner.pending_loads.lock().begin_retry(id, Instant::now());
        !is_needed || self.inner.turns.unasked(self.segment(id)).await.is_ok()
    }

    async fn report_unavailable(&self) {
        let inner = &self.inner;
        loop {
            sleep(INTERVAL).await;
            // The next owner finds out for itself.
            let mut moved = inner.pending_loads.lock().ids();
            moved.retain(|id| !self.is_ours(*id) || inner.cut_off.borrow().is_some());
            let (mut loads, now) = (inner.pending_loads.lock(), Instant::now());
            for id in moved {
                loads.forget(id);
            }
            let current = loads.unavailable(now);
            let count = i64::try_from(current.count).unwrap_or(i64::MAX);
            inner.parts.metrics.unavailable_segments.set(count);
            let Some(report) = loads.next_report(current, now) else { continue };
            if report.count == 0 {
                tracing::info!("no segment of this broker is unavailable any more");
            } else {
                tracing::error!(
                    segments = report.count,
                    cause = report.cause,
                    "segments are unavailable"
                );
            }
            inner.registration.set_unavailable(report);
        }
    }
}
