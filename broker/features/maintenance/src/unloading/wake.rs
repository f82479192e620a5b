//! Loads unloaded segments when their time has come. A tenant's loads may wait for memory, so each tenant has turns of its own.

use std::time::Duration;

use futures::{StreamExt, future::OptionFuture, stream::FuturesUnordered};
use geminga_core::context::{BrokerContext, SharedContext};
use geminga_ownership::{DueLoad, LoadReason};
use geminga_proto::names::TenantName;
use geminga_runtime::boxed;
use tokio::{task::coop::consume_budget, time::sleep};

use super::{now_ms, scan::store_pause, schedule_by_wall_clock};

/// A tenant's loads for timers at a time. It has one more for maintenance.
const TENANT_LOADS_MAX: usize = 8;
/// The same for all tenants. The loads that clients wait for must not queue behind many.
const LOADS_MAX: usize = 20;
const MAINTENANCE_LOADS_MAX: usize = 4;
/// Longest sleep before a load, so that a change of the wall clock is noticed.
const SLEEP_MAX: Duration = Duration::from_secs(10);
/// The pause after a failed load for a timer.
const RETRY: Duration = Duration::from_millis(500);

/// Runs until it is dropped.
pub(super) async fn run(shared: SharedContext) {
    let unloaded = shared.ownership.unloaded();
    let (mut scheduled, mut loads) = (unloaded.scheduled(), FuturesUnordered::new());
    let mut running = Vec::<(LoadReason, TenantName)>::new();
    let time = shared.ownership.managed().time();
    let mut clock = time.reading();
    loop {
        consume_budget().await;
        scheduled.mark_unchanged();
        let now_ms = now_ms(&shared);
        if time.changes() != clock.changes {
            let before = std::mem::replace(&mut clock, time.reading());
            unloaded.set_back(clock.set_back_since(&before));
            for (id, segment) in unloaded.all() {
                schedule_by_wall_clock(&shared, id, &segment);
                consume_budget().await;
            }
            continue;
        }
        let wait = match unloaded.take_due(now_ms, |need, tenant| has_turn(&running, need, tenant))
        {
            Ok(due) => {
                running.push((due.need, due.tenant.clone()));
                loads.push(load(&shared, due));
                continue;
            }
            Err(next_ms) => {
                next_ms.map(|at_ms| Duration::from_millis(at_ms - now_ms).min(SLEEP_MAX))
            }
        };
        tokio::select! {
            biased;
            Some(done) = loads.next() => {
                running.swap_remove(running.iter().position(|one| *one == done).expect("it was added"));
            }
            _ = scheduled.changed() => {}
            Some(()) = OptionFuture::from(wait.map(sleep)) => {}
        }
    }
}

fn has_turn(running: &[(LoadReason, TenantName)], need: LoadReason, tenant: &TenantName) -> bool {
    let is_maintenance = need == LoadReason::Maintenance;
    let (all_max, own_max) =
        if is_maintenance { (MAINTENANCE_LOADS_MAX, 1) } else { (LOADS_MAX, TENANT_LOADS_MAX) };
    let alike =
        || running.iter().filter(|one| (one.0 == LoadReason::Maintenance) == is_maintenance);
    alike().count() < all_max && alike().filter(|one| one.1 == *tenant).count() < own_max
}

#[boxed]
async fn load(context: &BrokerContext, due: DueLoad) -> (LoadReason, TenantName) {
    let (DueLoad { id, tenant, need }, ownership) = (due, &context.ownership);
    let _is_ready = ownership.ready().wait_for(|is_ready| *is_ready).await.is_ok();
    context.lease_status.until_confirmed().await;
    // A failed load logs its own error. The scan forgets a segment that has moved or was deleted.
    if !ownership.is_ours(id) || ownership.segment(id).await.is_err() {
        let pause =
            if need == LoadReason::Maintenance { context.config.unasked_interval } else { RETRY };
        ownership.unloaded().schedule(id, need, now_ms(context) + pause.as_millis() as u64);
    }
    if need == LoadReason::Maintenance {
        sleep(store_pause(context)).await;
    }
    (need, tenant)
}
