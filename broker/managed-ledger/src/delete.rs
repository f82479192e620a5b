//! Deletes a segment with all its ledgers. The janitor deletes its objects.

use std::sync::Arc;

use geminga_metadata::{Committed, Compare, Op, Txn, commit, keys};
use geminga_proto::ids::{LedgerId, SegmentId};

use crate::{
    error::{DeleteError, LoadError},
    list::{LEDGERS_PER_CHANGE, Listed},
    read::View,
    removal::{close_views, delete_ledgers},
    resources::Resources,
    takeover::{encode, take_over},
};

/// See [`crate::ManagedLedgers::delete`].
pub(crate) async fn delete(
    resources: &Arc<Resources>,
    segment: SegmentId,
) -> Result<(), DeleteError> {
    try_delete(resources, segment).await.map_err(|error| match error {
        LoadError::Damaged(why) => DeleteError::Damaged(why),
        LoadError::Newer(newer) => DeleteError::Damaged(newer.to_string()),
        LoadError::Stopped => DeleteError::Stopped,
        other => DeleteError::Unavailable(other.to_string()),
    })
}

async fn try_delete(resources: &Arc<Resources>, segment: SegmentId) -> Result<(), LoadError> {
    let mut taken = match take_over(resources, segment, None).await {
        Ok(taken) => taken,
        Err(LoadError::NotFound) => return Ok(()),
        Err(error) => return Err(error),
    };
    let list_key = keys::segment_list(segment);
    close_views(resources, &taken.list).await?;
    loop {
        // Deletes from the front, so that the rest is a valid list. The ledgers in an index ledger are deleted after it.
        let chapter = taken.list.data.iter().position(|listed| listed.chapter.is_some());
        let ledgers = match chapter {
            Some(0) => 1,
            before => before.unwrap_or(usize::MAX).min(LEDGERS_PER_CHANGE),
        };
        let ledgers: Vec<Listed> = taken.list.all_ledgers().take(ledgers).cloned().collect();
        let ids: Vec<LedgerId> = ledgers.iter().map(|listed| listed.id).collect();
        let mut txn = Txn::new().when(Compare::ModRevision(list_key.clone(), taken.revision));
        txn = txn.and(delete_ledgers(resources, &ids).await?);
        match (chapter, &ledgers[..]) {
            (Some(0), [chapter]) => {
                let view = View::new(Arc::clone(resources), segment, taken.list.clone());
                taken.list.unbind(chapter.id, &view.rows(chapter).await?)?;
            }
            _ => taken.list.drop_ledgers(&ids),
        }
        let emptied = taken.list.all_ledgers().next().is_none();
        txn = txn.then(if emptied {
            Op::Delete(list_key.clone())
        } else {
            Op::put(list_key.clone(), encode(&taken.list)?)
        });
        match commit(&resources.store, &txn, &resources.tasks.token()).await {
            Committed::Done(_) if emptied => return Ok(()),
            Committed::Done(revision) => taken.revision = revision,
            // The conflict is this caller's earlier attempt, or a replicator. Another round handles what is left.
            Committed::Conflict { .. } => return Box::pin(try_delete(resources, segment)).await,
            Committed::Undecided => return Err(LoadError::Stopped),
            Committed::Refused(error) | Committed::Doubtful(error) => {
                return Err(LoadError::unavailable(error));
            }
        }
    }
}
