//! Real processes for tests: standalones, clusters, etcd and S3, with ports, proxies, networks and a checked load.

#![allow(
    clippy::disallowed_methods,
    reason = "real tasks on a real runtime, outside the processes under test"
)]

mod access;
mod balancer;
mod cgroup;
mod cluster;
pub mod diskless;
mod etcd;
pub mod history;
mod listeners;
mod load;
mod memory_cap;
mod network;
mod ports;
mod process;
mod proxy;
mod s3;
mod standalone;
mod tools;

pub use access::Access;
pub use balancer::Balancer;
pub use cgroup::Cgroup;
pub use cluster::{BookieSpec, Cluster, ClusterSpec, geminga, http_get};
pub use etcd::Etcd;
pub use listeners::{Addressing, Listeners};
pub use load::{Load, client};
pub use memory_cap::MemoryCap;
pub use network::{Cut, Network, free_address};
pub use ports::free as free_port;
pub use process::Process;
pub use proxy::Proxy;
pub use s3::S3;
pub use standalone::Standalone;
pub use tools::{executable, program, tool};

use std::time::Duration;

/// The timeout for something that must happen, after which the test fails.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until `condition` returns something.
///
/// # Panics
/// With `what` when it does not within [`TIMEOUT`].
pub async fn eventually<T>(what: &str, mut condition: impl AsyncFnMut() -> Option<T>) -> T {
    eventually_ok(async || condition().await.ok_or_else(|| what.to_owned())).await
}

/// As [`eventually`], but `condition` says what is still missing.
pub async fn eventually_ok<T>(condition: impl AsyncFnMut() -> Result<T, String>) -> T {
    within(TIMEOUT, Duration::from_millis(100), condition).await
}

/// Like [`eventually_ok`], with another timeout and another pause between checks.
pub async fn within<T>(
    timeout: Duration,
    pause: Duration,
    mut condition: impl AsyncFnMut() -> Result<T, String>,
) -> T {
    let deadline = tokio::time::Instant::now() + timeout;
    loop {
        let missing = match condition().await {
            Ok(found) => return found,
            Err(missing) => missing,
        };
        assert!(tokio::time::Instant::now() < deadline, "not within {timeout:?}: {missing}");
        tokio::time::sleep(pause).await;
    }
}
