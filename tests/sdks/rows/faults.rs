//! A load on a cluster of real processes, judged by its history.

use std::time::Duration;

use rustix::process::Signal;
use serde_json::json;
use tokio::time::sleep;

use super::load::{Load, TOPIC};
use crate::{
    harness::{Cluster, ClusterSpec, eventually},
    language::Language,
    sdk::Sdk,
};

async fn started(language: Language) -> (Cluster, Sdk) {
    let cluster = Cluster::start(ClusterSpec::default()).await;
    let sdk = Sdk::connect(language, json!({"servers": cluster.servers()})).await;
    (cluster, sdk)
}

pub(super) async fn kills_and_moves_lose_nothing_and_keep_the_order_of_keys(language: Language) {
    let (mut cluster, sdk) = started(language).await;
    Load::beside(&sdk, async |load| {
        for member in ["broker-0", "bookie-1", "broker-1"] {
            cluster.kill(member);
            load.goes_on(&format!("{member} was killed")).await;
            cluster.start_member(member);
            cluster.ready(member).await;
        }
        let owner = cluster.owner(TOPIC).await;
        cluster.cli(&["broker", "drain", &owner]).await;
        eventually("the topic moves", async || (cluster.owner(TOPIC).await != owner).then_some(()))
            .await;
        load.goes_on("the owner was drained").await;
        cluster.cli(&["broker", "drain", &owner, "--cancel"]).await;
        let owner = cluster.owner(TOPIC).await;
        cluster.process(&owner).signal(Signal::STOP);
        sleep(Duration::from_secs(8)).await; // the fault itself: longer than its lease
        cluster.process(&owner).signal(Signal::CONT);
        load.goes_on("the owner was frozen").await;
    })
    .await;
}

pub(super) async fn a_process_that_was_frozen_for_a_minute_goes_on(language: Language) {
    let (_cluster, sdk) = started(language).await;
    Load::beside(&sdk, async |load| {
        sdk.signal(Signal::STOP);
        sleep(Duration::from_secs(60)).await; // the fault itself
        sdk.signal(Signal::CONT);
        load.goes_on("the process was frozen").await;
    })
    .await;
}

/// For 30 s, or for `STEADY_S`.
pub(super) async fn a_steady_load_leaves_memory_threads_and_descriptors_flat(language: Language) {
    let seconds = std::env::var("STEADY_S").map_or(30, |text| text.parse().expect("seconds"));
    let (_cluster, sdk) = started(language).await;
    Load::beside(&sdk, async |_| {
        let sixth = Duration::from_secs(seconds) / 6;
        sleep(sixth).await;
        let early = sdk.usage().await;
        sleep(5 * sixth).await;
        let late = sdk.usage().await;
        println!("{}: after {sixth:?} {early:?}, after {seconds} s {late:?}", language.name());
        // These runtimes fill their heaps before they collect, and Java keeps idle threads. An hour's load is larger than this.
        let (more_mib, more_threads) = match language {
            Language::Java => (128, 16),
            Language::TypeScript => (128, 4),
            Language::Rust | Language::Python | Language::Go => (16, 4),
        };
        assert!(late.memory_kib <= early.memory_kib + more_mib * 1_024, "{early:?}, {late:?}");
        assert!(late.threads <= early.threads + more_threads, "{early:?}, {late:?}");
        assert!(late.descriptors <= early.descriptors + 4, "{early:?}, {late:?}");
        // The driver has a task for each request that is on its way.
        assert!(late.tasks <= early.tasks + 600, "{early:?}, {late:?}");
    })
    .await;
}
