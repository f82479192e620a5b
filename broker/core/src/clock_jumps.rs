//! Connects the clock that stamps this broker's messages with the key `clock`, through which brokers share its jumps.

use geminga_base::store_watch::{self, RangeUpdate};
use geminga_managed_ledger::ManagedLedgers;
use geminga_metadata::{Change, SharedStore, keys};
use geminga_runtime::tasks::Tasks;
use tokio_util::sync::CancellationToken;

/// Stores this broker's jumps and follows those of all. The token is cancelled once the key has been read.
pub(crate) fn start(
    store: &SharedStore,
    managed: &ManagedLedgers,
    tasks: &Tasks,
) -> CancellationToken {
    let known = CancellationToken::new();
    let (reader, writer, was_read) = (managed.clone(), managed.clone(), known.clone());
    let apply = move |update: RangeUpdate<'_>| match update {
        RangeUpdate::All(all, _) => {
            for item in all {
                reader.time().learn(item);
            }
            was_read.cancel();
        }
        RangeUpdate::Changes(changes) => {
            for change in changes {
                if let Change::Put(item) = change {
                    reader.time().learn(item);
                }
            }
        }
    };
    tasks.spawn("clock watch", store_watch::follow(store.clone(), keys::clock(), apply));
    tasks.spawn("clock jumps", async move { writer.store_clock_jumps().await });
    known
}
