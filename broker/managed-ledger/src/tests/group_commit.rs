//! Takeovers that run at the same time share their metadata requests. `--nocapture` prints the counts.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, stream};
use geminga_metadata::{
    FaultPlan, FaultyStore, MetadataMetrics, MetadataStore, MeteredStore, Revision, Txn,
};
use geminga_proto::ids::{Offset, SegmentId};
use prometheus_client::{encoding::text::encode, registry::Registry};

use super::harness::*;
use crate::{Claim, LoadError, ManagedLedger, ManagedLedgers, Origin, Settlement, Start};

const SEGMENTS: u32 = 128;
/// As in a broker.
const LOADS_AT_ONCE: usize = 32;

/// Segments whose owner died with an open data ledger and an open cursor log. Each has as many messages as its number.
async fn orphans() -> World {
    let world = World::new().await;
    let node = world.node();
    let mut logs = Vec::new();
    for segment in 1..=SEGMENTS {
        let id = SegmentId { segment, ..SEGMENT };
        let list = Txn::new().then(ManagedLedgers::initial_list(id));
        world.store.txn(list).await.expect("the store answers");
        let log = node.ledgers.load(id, world.claim.clone(), Origin::default()).await;
        let log = log.expect("loads");
        log.create_cursor(SUB, Start::Earliest).await.expect("made");
        Producer::named(&log, "p", 1).await.send(&log, u64::from(segment)).await.expect("stored");
        log.settle(SUB, Settlement::UpTo(Offset(0))).await.expect("settled");
        logs.push(log);
    }
    node.kill();
    world
}

fn slow() -> FaultPlan {
    FaultPlan { delay: 1.0, delay_max: Duration::from_millis(4), ..FaultPlan::default() }
}

async fn load_all(
    node: &Node,
    at_once: usize,
    claim: impl Fn(u32) -> Claim,
) -> Vec<(u32, Result<ManagedLedger, LoadError>)> {
    let loads = (1..=SEGMENTS).map(|segment| {
        let (id, claim) = (SegmentId { segment, ..SEGMENT }, claim(segment));
        async move { (segment, node.ledgers.load(id, claim, Origin::default()).await) }
    });
    stream::iter(loads).buffer_unordered(at_once).collect().await
}

#[tokio::test(start_paused = true)]
async fn the_takeovers_of_a_failover_share_their_transactions_and_reads() {
    for (at_once, txns_max, reads_max) in [(1, 2.0, 4.0), (LOADS_AT_ONCE, 0.25, 0.5)] {
        let (mut world, mut registry) = (orphans().await, Registry::default());
        let metrics = MetadataMetrics::register(&mut registry);
        let metered = Arc::new(MeteredStore::new(Arc::new(world.store.clone()), metrics));
        world.store = FaultyStore::new(metered, world.random.fork(), slow(), &world.tasks);
        let loaded = load_all(&world.node(), at_once, |_| world.claim.clone()).await;
        assert!(loaded.iter().all(|(_, log)| log.is_ok()));
        let mut text = String::new();
        encode(&mut text, &registry).expect("encoded");
        let [txns, reads] = ["txn", "read"].map(|kind| {
            let name = format!("geminga_metadata_{kind}_duration_seconds_count ");
            let count = text.lines().find_map(|line| line.strip_prefix(name.as_str()));
            count.expect("exported").parse::<f64>().expect("a number") / f64::from(SEGMENTS)
        });
        println!("{at_once} at once: {txns:.2} transactions and {reads:.2} reads for a segment");
        assert!(txns <= txns_max + 0.05 && reads <= reads_max + 0.05);
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_claim_or_a_lost_answer_fails_no_other_takeover_of_its_group() {
    let world = orphans().await;
    let (unknown_done, unknown_late, late_max) = (0.2, 0.2, Duration::from_millis(10));
    world.store.set_plan(FaultPlan { unknown_done, unknown_late, late_max, ..slow() });
    let lost = Claim { create_revision: Revision(i64::MAX), ..world.claim.clone() };
    let claim = |segment: u32| if segment == 7 { lost.clone() } else { world.claim.clone() };
    let node = world.node();
    for (segment, log) in load_all(&node, LOADS_AT_ONCE, claim).await {
        match segment {
            7 => assert!(matches!(log, Err(LoadError::ClaimLost))),
            _ => assert_eq!(log.expect("loads").next_offset(), Offset(u64::from(segment))),
        }
    }
}
