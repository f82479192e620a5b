//! Starts the auditor and the replicator beside a bookie.

use std::time::Duration;

use geminga_bookie::{AutoRecoveryConfig, AutoRecoveryMetrics, AutoRecoveryParts, Bookie};
use geminga_cli::Failure;
use geminga_ledger::{ClientMetrics, LedgerClient, LedgerClientParts, bookie_rpc::SharedBookies};
use geminga_metadata::{Cluster, LeaseStatus, SharedStore, keys};
use geminga_runtime::tasks::Tasks;
use tokio::time::sleep;

use crate::roles::{Process, quorum};

/// The parts of auto-recovery that outlast a restart of the bookie.
pub(super) struct AutoRecovery {
    client: LedgerClient,
    bookies: SharedBookies,
    metrics: AutoRecoveryMetrics,
}

impl AutoRecovery {
    pub(super) fn new(process: &Process, bookies: SharedBookies) -> Self {
        let client = LedgerClient::new(LedgerClientParts {
            store: process.store.clone(),
            bookies: bookies.clone(),
            clock: process.clock.clone(),
            random: process.random.fork(),
            tasks: process.tasks.child("ledgers"),
            config: process.memory.ledger_client(),
            metrics: process.registry.with(ClientMetrics::register),
            lease_status: LeaseStatus::always(),
        });
        Self { client, bookies, metrics: process.registry.with(AutoRecoveryMetrics::register) }
    }

    /// Runs under the bookie's lease, until `tasks` end.
    pub(super) fn start(
        &self,
        process: &Process,
        cluster: &Cluster,
        bookie: &Bookie,
        id: &str,
        tasks: Tasks,
    ) -> Result<(), Failure> {
        let scan = process.settings.time("bookie.scan_ms")?;
        let config = AutoRecoveryConfig {
            ensemble_size: quorum(&process.settings)?.ensemble(),
            lost_after: process.settings.time("bookie.lost_after_ms")?,
            scan_interval: scan,
            recheck_after: scan,
            bytes_per_second: process.settings.bytes("bookie.copy_bytes_per_second")?,
            ..AutoRecoveryConfig::default()
        };
        let parts = AutoRecoveryParts {
            store: process.store.clone(),
            client: self.client.clone(),
            bookies: self.bookies.clone(),
            clock: process.clock.clone(),
            random: process.random.fork(),
            tasks,
            keeper: bookie.lease().clone(),
            bookie_id: id.to_owned(),
            instance: process.random.uuid(),
            config,
            metrics: self.metrics.clone(),
        };
        let misplaced = bookie.misplaced_count();
        if cluster.restoring {
            // A restored store has stale metadata for open ledgers: a repair would cut off the entries that were written after the
            // backup.
            parts.tasks.clone().spawn("auto-recovery", async move {
                until_restored(&parts.store).await;
                parts.start_counting(misplaced);
            });
        } else {
            parts.start_counting(misplaced);
        }
        Ok(())
    }
}

async fn until_restored(store: &SharedStore) {
    loop {
        let found = store.get(&keys::cluster()).await.ok().and_then(|(_, found)| found);
        let cluster = found.and_then(|found| Cluster::decode(&found.value).ok());
        if cluster.is_some_and(|cluster| !cluster.restoring) {
            return;
        }
        sleep(Duration::from_secs(1)).await;
    }
}
