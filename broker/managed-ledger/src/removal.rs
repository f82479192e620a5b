//! The preconditions for deleting ledgers on bookies: the cluster's state is confirmed, and every ledger is closed.

use geminga_ledger::{LedgerMetadata, LedgerState, Nonce, RecoveryError};
use geminga_metadata::{Cluster, Compare, Op, Revision, Txn, keys};
use geminga_proto::ids::LedgerId;

use crate::{
    error::LoadError,
    list::{List, ListedState},
    resources::Resources,
};

/// After a restore nothing is removed until an operator has confirmed the restored state (G3), nor while the store has no record
/// of the cluster. Returns the revision of the record that says so.
pub(crate) async fn confirmed(resources: &Resources) -> Result<Revision, String> {
    let found = resources.store.get(&keys::cluster()).await;
    let (_, found) = found.map_err(|error| error.to_string())?;
    let found = found.ok_or("there is no cluster record")?;
    let cluster = Cluster::decode(&found.value).map_err(|error| error.to_string())?;
    match cluster.generation == cluster.confirmed {
        true => Ok(found.mod_revision),
        false => Err("the cluster was restored, and that is not confirmed yet (G3)".to_owned()),
    }
}

/// Closes the ledgers that an interrupted compaction left open, which fences their writers (MD4), so that they can be deleted. A
/// takeover does not need this: such a ledger has no readers, and the owner that wrote it can no longer change the list.
pub(crate) async fn close_views(resources: &Resources, list: &List) -> Result<(), LoadError> {
    for listed in &list.compacting {
        if listed.state == ListedState::Closed {
            continue;
        }
        match resources.client.recover_and_close(listed.id, list.epoch).await {
            // Its key says Deleted, or nothing: there is nothing to delete.
            Ok(_) | Err(RecoveryError::Gone { .. }) => {}
            Err(RecoveryError::Superseded { .. }) => return Err(LoadError::ClaimLost),
            Err(RecoveryError::Stopped { .. }) => return Err(LoadError::Stopped),
            Err(RecoveryError::Metadata(error)) => {
                return Err(LoadError::Damaged(error.to_string()));
            }
            Err(error) => return Err(LoadError::unavailable(error)),
        }
    }
    Ok(())
}

/// The transaction that moves each of these ledgers from Closed to Deleted (MD4, M3).
pub(crate) async fn delete_ledgers(
    resources: &Resources,
    ledgers: &[LedgerId],
) -> Result<Txn, LoadError> {
    let ledger_keys: Vec<_> = ledgers.iter().map(|id| keys::ledger(*id)).collect();
    if ledger_keys.is_empty() {
        return Ok(Txn::new());
    }
    let (_, found) = resources.store.get_many(&ledger_keys).await?;
    let (mut txn, now_ms) = (Txn::new(), resources.moment().now_ms);
    for (key, found) in ledger_keys.into_iter().zip(found) {
        let Some(found) = found else { continue };
        let current = LedgerMetadata::from_key_value(&found)
            .map_err(|e| LoadError::Damaged(e.to_string()))?;
        // The ledger was offloaded, and its objects are left to the janitor, once no list names them (X4).
        if matches!(current.value.state, LedgerState::Deleted { .. }) {
            continue;
        }
        let Some(deleted) = current.value.deleted(Nonce(resources.random.uuid()), now_ms) else {
            return Err(LoadError::unavailable(format!(
                "ledger {} is not closed",
                current.value.id
            )));
        };
        txn = txn
            .when(Compare::ModRevision(key.clone(), current.mod_revision))
            .then(Op::put(key, deleted.encode()));
    }
    Ok(txn)
}
