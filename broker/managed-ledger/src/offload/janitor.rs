//! Removes objects that no list names (X4): those of failed uploads, trimmed ledgers and deleted segments, and the parts of
//! unfinished objects.
//!
//! An object is deleted only if it is older than a day *and* a linearizable read of its segment's list, made after the listing,
//! does not contain its uuid. A uuid is listed before its first object is written, and never returns once it has left the list, so
//! such an object stays unreferenced forever. Errors, unexpected names and unreadable lists delete nothing.

use std::{collections::BTreeSet, sync::Arc};

use geminga_metadata::keys;
use geminga_proto::ids::SegmentId;

use crate::{
    cold::{
        format::{ObjectId, segment_prefix},
        store::{ColdStorage, Found, Leftover},
    },
    cursor_copies,
    list::List,
    read::View,
    removal,
    resources::Resources,
};

/// No object younger than this is removed (X4).
const AGE_MIN_MS: u64 = 24 * 3_600_000;
/// Objects removed in one pass; the next pass goes on.
pub(crate) const DELETES_MAX: usize = 1_000;

/// The reason why a pass ended early. Nothing is lost, because another pass follows.
#[derive(Debug, thiserror::Error)]
#[error("objects are not swept now: {0}")]
pub struct SweepError(pub String);

fn not_now(error: impl std::fmt::Display) -> SweepError {
    SweepError(error.to_string())
}

/// See [`crate::ManagedLedgers::sweep_objects`].
pub(crate) async fn sweep(
    resources: &Arc<Resources>,
    segment: SegmentId,
    deletes_max: usize,
) -> Result<usize, SweepError> {
    let Some(cold) = resources.cold_storage() else { return Ok(0) };
    removal::confirmed(resources).await.map_err(not_now)?;
    let now = resources.moment();
    let old = |found: &Found| now.has_passed(found.modified_ms, AGE_MIN_MS);
    // A hint only, so that no candidate is wasted on an object that is named; the list read after the listing decides.
    let named = named_uploads(resources, segment).await?;
    let (mut candidates, mut has_others) = (Vec::new(), false);
    let mut keep = |found: Found| {
        let leftover = Leftover::parse(&found.rest);
        let object = leftover.map_or(&found.rest[..], |(_, object)| object);
        let parsed = ObjectId::parse(object);
        has_others |= parsed.is_none() && old(&found);
        if let Some((_, uuid)) = parsed
            && old(&found)
            && !named.contains(&uuid)
            && candidates.len() < deletes_max
        {
            candidates.push((uuid, leftover.map(|(leftover, _)| leftover), found.name));
        }
    };
    let prefix = segment_prefix(segment);
    cold.list(&prefix, &mut keep).await.map_err(not_now)?;
    cold.staged(&prefix).await.map_err(not_now)?.into_iter().for_each(keep);
    if candidates.is_empty() {
        if !has_others || !named.is_empty() {
            return Ok(0); // no copy of cursors can be due
        }
        return remove_cursor_copies(resources, cold, segment, deletes_max, old).await;
    }
    let named = named_uploads(resources, segment).await?;
    candidates.retain(|(uuid, ..)| !named.contains(uuid));
    remove(resources, cold, segment, candidates).await
}

/// Every uuid that the current ledger list names (MD2); none for a segment that does not exist.
async fn named_uploads(
    resources: &Arc<Resources>,
    segment: SegmentId,
) -> Result<BTreeSet<[u8; 16]>, SweepError> {
    let (_, found) = resources.store.get(&keys::segment_list(segment)).await.map_err(not_now)?;
    let Some(found) = found else { return Ok(BTreeSet::new()) };
    let list = List::decode(&found.value).map_err(not_now)?;
    let view = View::new(Arc::clone(resources), segment, list);
    let uploads = view.uploads(&view.list()).await.map_err(not_now)?;
    Ok(uploads.into_iter().collect())
}

/// Removes the cursor copies of a deleted segment. Those of other segments are removed by their owner.
async fn remove_cursor_copies(
    resources: &Resources,
    cold: &ColdStorage,
    segment: SegmentId,
    deletes_max: usize,
    old: impl Fn(&Found) -> bool,
) -> Result<usize, SweepError> {
    let mut copies = cursor_copies::names(cold, segment).await.map_err(not_now)?;
    copies.retain(old);
    copies.truncate(deletes_max);
    let found = resources.store.get(&keys::segment_list(segment)).await;
    if copies.is_empty() || found.map_err(not_now)?.1.is_some() {
        return Ok(0);
    }
    for copy in &copies {
        cold.delete(&copy.name).await.map_err(not_now)?;
    }
    Ok(copies.len())
}

async fn remove(
    resources: &Resources,
    cold: &ColdStorage,
    segment: SegmentId,
    objects: Vec<([u8; 16], Option<Leftover>, String)>,
) -> Result<usize, SweepError> {
    let mut removed = 0;
    for (_, leftover, name) in objects {
        match leftover {
            Some(leftover) => cold.clear(leftover, &name).await.map_err(not_now)?,
            None => cold.delete(&name).await.map_err(not_now)?,
        }
        removed += 1;
        resources.metrics.objects_swept.inc();
        tracing::info!(
            topic = segment.topic.0,
            segment = segment.segment,
            object = name,
            "object without a ledger removed"
        );
    }
    Ok(removed)
}
