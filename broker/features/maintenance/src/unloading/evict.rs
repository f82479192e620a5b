//! Unloads the segments that have been unused for `broker.unload_ms`, and further idle ones while the memory for segments is full.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{StreamExt, stream};
use geminga_base::store_watch::{pause_after_pass, pause_after_sample};
use geminga_core::context::{BrokerContext, SharedContext};
use geminga_ownership::CHARGE_BYTES;
use tokio::{
    task::coop::consume_budget,
    time::{sleep, timeout},
};

use super::{
    close::unload,
    order::{Candidate, eviction_order},
};
use crate::Maintenance;

/// A segment stays for this long after a request, however full the memory is.
const IDLE_MIN: Duration = Duration::from_secs(1);
const UNLOADS_AT_ONCE: usize = 32;
/// While clients hold every segment, the pause between passes doubles this often.
const DOUBLINGS_MAX: u32 = 3;
const CHARGE_EVERY: Duration = Duration::from_secs(2);

/// Runs until it is dropped.
pub(super) async fn run(maintenance: Arc<Maintenance>) {
    let (context, metrics) = (&*maintenance.core, &maintenance.metrics);
    let (memory, unused_for) = (context.ownership.memory(), context.config.unload_after);
    let mut pauses = Pauses::default();
    loop {
        let is_full = timeout(unused_for / 4, memory.high()).await.is_ok();
        let is_unused = |one: &Candidate| !one.is_active && one.used_at.elapsed() >= unused_for;
        let (unused, mut idle): (Vec<_>, Vec<_>) =
            candidates(context).await.into_iter().partition(is_unused);
        pauses.note_pass(is_full, unused.len() + idle.len());
        let unload_unused = |one: Candidate| async move {
            unload(context, one.id, one.used_at).await;
        };
        stream::iter(unused).for_each_concurrent(UNLOADS_AT_ONCE, unload_unused).await;
        if !is_full {
            continue;
        }
        idle.retain(|one| one.used_at.elapsed() >= IDLE_MIN);
        let evict = |one: Candidate| async move {
            consume_budget().await;
            if !memory.is_relieved() && unload(context, one.id, one.used_at).await {
                metrics.segment_evictions.inc();
            }
        };
        let order = eviction_order(idle, &memory.by_tenant(), memory.kept_bytes());
        stream::iter(order).for_each_concurrent(UNLOADS_AT_ONCE, evict).await;
        sleep(pauses.next(context.ownership.segment_count())).await;
    }
}

/// The pauses between passes while the memory is full. Pure.
#[derive(Default)]
struct Pauses {
    doublings: u32,
}

impl Pauses {
    /// An unheld segment ends the long pauses even if it is too young to unload, since a later pass can free it.
    fn note_pass(&mut self, is_full: bool, unheld: usize) {
        let is_fruitless = is_full && unheld == 0;
        self.doublings = if is_fruitless { DOUBLINGS_MAX.min(self.doublings + 1) } else { 0 };
    }

    fn next(&self, segments: usize) -> Duration {
        pause_after_pass(segments) * (1_u32 << self.doublings)
    }
}

/// Keeps the charge for the memory that grows with each segment's backlog current. Runs until it is dropped.
pub(super) async fn charge_backlogs(shared: SharedContext) {
    loop {
        for segment in shared.ownership.served() {
            consume_budget().await;
            if let Some(memory) = &segment.memory {
                memory.set_backlog_bytes(segment.ledger().backlog_memory_bytes());
            }
        }
        sleep(pause_after_sample(CHARGE_EVERY, shared.ownership.segment_count())).await;
    }
}

/// Also tells the waiting loads whether there are any.
async fn candidates(context: &BrokerContext) -> Vec<Candidate> {
    let ownership = &context.ownership;
    let loaded: Vec<_> = ownership.served().iter().map(|segment| segment.id()).collect();
    let (mut found, mut unheld) = (Vec::new(), BTreeMap::new());
    for id in loaded {
        consume_budget().await;
        let Some((segment, used_at)) = ownership.unheld(id) else { continue };
        let tenant = segment.topic().namespace().tenant().clone();
        let bytes = CHARGE_BYTES * (1 + segment.dispatchers().count() as u64)
            + segment.ledger().backlog_memory_bytes();
        *unheld.entry(tenant.clone()).or_default() += bytes;
        found.push(Candidate {
            id,
            tenant,
            bytes,
            used_at,
            is_active: ownership.is_active(id.topic),
        });
    }
    ownership.memory().note_unheld(&unheld);
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passes_in_a_minute(pauses: &mut Pauses, unheld: usize) -> u32 {
        let (mut passed, mut passes) = (Duration::ZERO, 0_u32);
        while passed < Duration::from_secs(60) {
            pauses.note_pass(true, unheld);
            (passed, passes) = (passed + pauses.next(1_000), passes + 1);
        }
        passes
    }

    #[test]
    fn passes_are_rare_while_clients_hold_every_segment_and_frequent_again_after_that() {
        let mut pauses = Pauses::default();
        assert_eq!(passes_in_a_minute(&mut pauses, 0), 39);
        assert_eq!(passes_in_a_minute(&mut pauses, 1), 300);
        pauses.note_pass(true, 0);
        pauses.note_pass(false, 0);
        assert_eq!(pauses.next(1_000), pause_after_pass(1_000), "the memory is no longer full");
    }
}
