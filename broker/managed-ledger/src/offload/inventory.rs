//! Lists the segments that have objects in cold storage, including deleted segments, so that the janitor knows where to look (X4).
//! Also compares a sample of the ledger lists with cold storage (X7).

use std::sync::Arc;

use geminga_metadata::{
    RangeRequest,
    keys::{self, ParsedKey},
};
use geminga_proto::ids::{SegmentId, TopicId};

use super::janitor::SweepError;
use crate::{
    cold::{
        format::{ObjectId, topic},
        marker::Contents,
    },
    error::TierError,
    list::{List, Listed},
    read::View,
    resources::Resources,
};

/// The most segments in a sample.
const SAMPLE_MAX: usize = 16;

/// See [`crate::ManagedLedgers::topics_with_objects`].
pub(crate) async fn topics(resources: &Resources) -> Result<Vec<TopicId>, SweepError> {
    let Some(cold) = resources.cold_storage() else { return Ok(Vec::new()) };
    let folders = cold.folders("").await.map_err(|error| SweepError(error.to_string()))?;
    Ok(folders.iter().filter_map(|folder| topic(folder)).collect())
}

/// See [`crate::ManagedLedgers::segments_with_objects`].
pub(crate) async fn segments(
    resources: &Resources,
    topic: TopicId,
) -> Result<Vec<SegmentId>, SweepError> {
    let Some(cold) = resources.cold_storage() else { return Ok(Vec::new()) };
    let folders = cold.folders(&format!("{:016x}", topic.0)).await;
    let folders = folders.map_err(|error| SweepError(error.to_string()))?;
    let segment = |folder: &String| Some(SegmentId { topic, segment: folder.parse().ok()? });
    Ok(folders.iter().filter_map(segment).collect())
}

fn has_objects(row: &Listed) -> bool {
    row.object_bytes() > 0
}

fn has_only_objects(row: &Listed) -> bool {
    has_objects(row) && row.object_only() > 0
}

/// See [`crate::ManagedLedgers::tier_contents`]. Reads ledger lists until some have ledgers that left the bookies.
pub(crate) async fn contents(resources: &Arc<Resources>) -> Result<Contents, TierError> {
    let (mut only, mut copied, mut after) = (Vec::new(), Vec::new(), None);
    loop {
        let request = RangeRequest { prefix: keys::segment_lists(), after, limit: 0, at: None };
        let page = resources.store.range(request).await?;
        for item in &page.items {
            let Some(ParsedKey::SegmentList(segment)) = keys::parse(&item.key) else { continue };
            let Ok(list) = List::decode(&item.value) else { continue };
            let is_only = list.data.iter().any(has_only_objects);
            let sample = if is_only { &mut only } else { &mut copied };
            if sample.len() < SAMPLE_MAX && list.data.iter().any(has_objects) {
                sample.push((segment, list));
            }
        }
        after = page.items.last().map(|last| last.key.clone());
        if !page.more || after.is_none() || !only.is_empty() {
            break;
        }
    }
    if !only.is_empty() {
        let (sought, mut found) = (only.len(), 0);
        for (segment, list) in only {
            found += usize::from(has_newest(resources, segment, list, has_only_objects).await?);
        }
        return Ok(match found {
            0 => Contents::LacksMessages,
            _ if found < sought => Contents::LacksSomeMessages,
            _ => Contents::Found,
        });
    }
    let otherwise = if copied.is_empty() { Contents::Unused } else { Contents::LacksCopies };
    for (segment, list) in copied {
        if has_newest(resources, segment, list, has_objects).await? {
            return Ok(Contents::Found);
        }
    }
    Ok(otherwise)
}

/// Whether cold storage has the first object of a segment's newest ledger of this kind.
async fn has_newest(
    resources: &Arc<Resources>,
    segment: SegmentId,
    list: List,
    is_of_kind: fn(&Listed) -> bool,
) -> Result<bool, TierError> {
    let cold = resources.cold_storage().ok_or(TierError::NoColdStorage)?;
    let mut rows = Arc::new(list.data.clone());
    let view = View::new(Arc::clone(resources), segment, list);
    loop {
        let Some(row) = rows.iter().rfind(|row| is_of_kind(row)).cloned() else { return Ok(true) };
        if let Some(offload) = &row.offload {
            let object = ObjectId { segment, ledger: row.id, uuid: offload.uuid, part: 0 };
            return Ok(cold.has(&object.name()).await?);
        }
        rows = view.rows(&row).await.map_err(|error| TierError::Unavailable(error.to_string()))?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cold::format::segment_prefix;

    #[test]
    fn a_folder_names_its_topic_or_is_somebody_elses() {
        let id = SegmentId { topic: TopicId(0xabc), segment: 7 };
        let prefix = segment_prefix(id);
        assert_eq!(prefix.split('/').next().and_then(topic), Some(id.topic));
        for odd in ["", "abc", "0000000000000ABC", "+000000000000abc", "other"] {
            assert_eq!(topic(odd), None, "{odd:?}");
        }
    }
}
