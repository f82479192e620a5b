//! A bookie that is not registered says so.

use std::sync::Arc;

use geminga_metadata::{FaultPlan, FaultyStore, MetadataStore, keys};
use geminga_runtime::tasks::Tasks;

use super::{
    cluster::{eventually, pass},
    harness::World,
};

#[tokio::test(start_paused = true)]
async fn a_bookie_reports_a_fault_for_as_long_as_it_is_not_registered() {
    let (mut world, tasks) = (World::new(1), Tasks::new("test"));
    let inner = Arc::new(world.store.clone());
    let store = FaultyStore::new(inner, world.random.fork(), FaultPlan::default(), &tasks);
    world.seen_store = Some(Arc::new(store.clone()));
    let bookie = world.start().await.expect("the bookie starts");
    let is_registered =
        async || world.store.get(&keys::available("b1")).await.expect("it answers").1.is_some();
    for _ in 0..60 {
        assert_eq!(bookie.fault(), None);
        pass(1).await;
    }
    store.set_partitioned(true);
    eventually!(60, !is_registered().await);
    let why = bookie.fault().expect("its lease has expired");
    assert!(why.contains("not registered") && why.contains("metadata.endpoints"), "{why}");
    store.set_partitioned(false);
    eventually!(60, bookie.fault().is_none());
    assert!(is_registered().await);
}
