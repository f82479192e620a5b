//! The staging objects' view of the rest of the broker. Tests replace it.

use bytes::Bytes;
use futures::future::BoxFuture;
use geminga_managed_ledger::{TierError, staging::Reference};

pub(crate) trait Cluster: Send + Sync + 'static {
    /// The wall clock.
    fn now_ms(&self) -> u64;

    /// The generation for a new object; none while it is unknown. It ends in bounded time.
    fn generation(&self) -> BoxFuture<'_, Option<u64>>;

    /// Checks that this broker's object store is the cluster's (X6).
    fn check_store(&self) -> BoxFuture<'_, Result<(), TierError>>;

    /// Asks another broker for payloads. The caller checks the answer.
    fn read_peer<'a>(
        &'a self,
        address: &'a str,
        references: &'a [Reference],
    ) -> BoxFuture<'a, Result<Vec<Bytes>, String>>;

    /// Resolves once the broker drains.
    fn draining(&self) -> BoxFuture<'_, ()>;
}
