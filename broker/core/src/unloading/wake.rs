//! Loads unloaded segments when their time has come.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::scan::store_pause;
use crate::{context::SharedContext, ownership::Need};

/// Longest sleep before a load, so that a change of the wall clock is noticed.
const SLEEP_MAX: Duration = Duration::from_secs(10);
/// The pause after a failed load for a timer.
const RETRY: Duration = Duration::from_millis(500);

/// Loads one segment at a time, until it is dropped.
pub(super) async fn run(shared: SharedContext, needs: &'static [Need]) {
    let (ownership, unloaded) = (&shared.ownership, shared.ownership.unloaded());
    let (mut scheduled, mut ready) = (unloaded.scheduled(), ownership.ready());
    while ready.wait_for(|is_ready| *is_ready).await.is_ok() {
        shared.lease_status.until_confirmed().await;
        scheduled.mark_unchanged();
        let now_ms = shared.catalog.now_ms();
        let (id, need) = match unloaded.take_due(needs, now_ms) {
            Ok(due) => due,
            Err(Some(at_ms)) => {
                let wait = Duration::from_millis(at_ms - now_ms).min(SLEEP_MAX);
                let _or_due = timeout(wait, scheduled.changed()).await;
                continue;
            }
            Err(None) => {
                let _never_closed = scheduled.changed().await;
                continue;
            }
        };
        // A failed load logs its own error. The scan forgets a segment that has moved or was deleted.
        if !ownership.is_ours(id) || Box::pin(ownership.segment(id)).await.is_err() {
            let pause =
                if need == Need::Maintenance { shared.config.unasked_interval } else { RETRY };
            unloaded.schedule(id, need, shared.catalog.now_ms() + pause.as_millis() as u64);
        }
        if need == Need::Maintenance {
            sleep(store_pause(&shared)).await;
        }
        tokio::task::coop::consume_budget().await;
    }
}
