//! The collector's requests to the object store.

use futures::{StreamExt, TryStreamExt, stream};
use geminga_managed_ledger::{
    ColdStorage,
    offload::store::{ColdError, Found, Leftover},
};

use crate::{metrics::DisklessMetrics, names};

/// The most names that are in memory.
const NAMES_MAX: usize = 50_000;
const DELETES_AT_ONCE: usize = 16;

/// The generations that have objects.
pub(super) async fn generations(
    cold: &ColdStorage,
    metrics: &DisklessMetrics,
) -> Result<Vec<u64>, ColdError> {
    metrics.requests("list").inc();
    let folders = cold.folders(names::PREFIX).await?;
    Ok(folders.iter().filter_map(|folder| names::generation(folder)).collect())
}

/// Deletes all objects of a generation.
pub(super) async fn delete(
    cold: &ColdStorage,
    generation: u64,
    metrics: &DisklessMetrics,
) -> Result<(), ColdError> {
    let (folder, mut has_more) = (names::folder(generation), true);
    while has_more {
        let mut names = Vec::new();
        metrics.requests("list").inc();
        let note = |found: Found| names.extend((names.len() < NAMES_MAX).then_some(found.name));
        cold.list(&folder, note).await?;
        has_more = names.len() == NAMES_MAX;
        let deletes = stream::iter(names).map(|name: String| async move {
            metrics.requests("delete").inc();
            cold.delete(&name).await?;
            metrics.objects_deleted.inc();
            Ok::<(), ColdError>(())
        });
        deletes.buffer_unordered(DELETES_AT_ONCE).try_collect::<()>().await?;
    }
    cold.remove_empty_folder(&folder).await;
    Ok(())
}

/// Deletes the files that interrupted uploads have left in a directory, below this generation. No listing shows them.
pub(super) async fn delete_leftovers(cold: &ColdStorage, below: u64) -> Result<(), ColdError> {
    for found in cold.staged(names::PREFIX).await? {
        if found.rest.split('/').next().and_then(names::generation).is_some_and(|of| of < below) {
            cold.clear(Leftover::Staged, &found.name).await?;
        }
    }
    Ok(())
}
