//! Lists the segments that have objects in cold storage, including deleted segments, so that the janitor knows where to look (X4).

use geminga_proto::ids::{SegmentId, TopicId};

use super::janitor::SweepError;
use crate::{cold::format::topic, resources::Resources};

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
