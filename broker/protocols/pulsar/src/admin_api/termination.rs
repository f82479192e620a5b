//! `terminate` and `partitioned-terminate`, which answer with the ids of the last entries.

use axum::http::StatusCode;
use geminga_http::HttpError;
use geminga_proto::v1::read_from::From as Place;
use serde_json::{Map, Value, json};

use super::{Answer, Asked, entries::Log, found, refusal, topics::Target};
use crate::names::{is_persistent, ledger_of, partitions_of};

/// Terminates a topic without partitions, or one partition.
pub(super) async fn one(asked: &Asked<'_>, target: &Target) -> Answer {
    let segment = target.segment()?;
    let ids = terminate(asked, target, Some(segment)).await?;
    found(ids.values().next())
}

pub(super) async fn partitions(asked: &Asked<'_>, target: &Target) -> Answer {
    if target.partition.is_some() || partitions_of(&target.topic) == 0 {
        let message = "this is not a partitioned topic: use the command terminate";
        return Err(refusal(StatusCode::METHOD_NOT_ALLOWED, message));
    }
    found(terminate(asked, target, None).await?)
}

/// Returns the last ids by partition.
async fn terminate(
    asked: &Asked<'_>,
    target: &Target,
    only: Option<u32>,
) -> Result<Map<String, Value>, HttpError> {
    let (services, session, topic) = (asked.services, asked.session, &target.topic);
    if !is_persistent(&topic.name) {
        let message = "a non-persistent topic cannot be terminated";
        return Err(refusal(StatusCode::METHOD_NOT_ALLOWED, message));
    }
    if !asked.has_pulsar_settings() {
        let message = "a topic can be terminated once every broker is upgraded";
        return Err(refusal(StatusCode::PRECONDITION_FAILED, message));
    }
    let log = |segment: u32| Log::of_segment(asked, topic, segment, "");
    let first = only.unwrap_or(0);
    // A caller that may not read the answer must not change anything.
    log(first).locate(None).await?;
    let ends = services.admin.terminate_topic(session, topic, only).await?;
    let mut ids = Map::new();
    for (end, segment) in ends.into_iter().zip(first..) {
        let mut entry = end.cast_signed() - 1;
        // The batch of a message that is deleted, or not committed, is unknown. Its offset sorts at or behind the batch's id.
        if let Some(last) = end.checked_sub(1)
            && let Some(batch) = log(segment).locate(Some(Place::Offset(last))).await?
        {
            entry = batch.base_offset.cast_signed();
        }
        let id = json!({"ledgerId": ledger_of(topic), "entryId": entry, "partitionIndex": -1});
        ids.insert(segment.to_string(), id);
    }
    Ok(ids)
}
