//! A group's offsets, and the offsets of a queue. The answer "no offset" makes a client choose one, by default the end, so only a new
//! group gets it. A cursor always has an offset, also on a segment that was added later.

use geminga_core::Refusal;
use geminga_groups::{CommitKind, GroupLog, NewCommit, SegmentCursorRef};
use geminga_proto::v1::{SubscriptionStart, read_from::From as Place};

use super::{Target, check_type, retries};
use crate::{
    groups,
    remoting::{Code, Failure, Request, Response, members::StartAt},
};

pub(crate) async fn query_offset(request: &Request) -> Result<Response, Failure> {
    Ok(match position(request, &Target::of(request)?).await? {
        Some(offset) => Response::ok().with("offset", offset),
        None => Response::of(Code::QueryNotFound),
    })
}

/// None if the client chooses.
pub(super) async fn position(request: &Request, target: &Target) -> Result<Option<u64>, Refusal> {
    let turn = request.client.pull.beginning.lock().await;
    let log = match target.log(request).await? {
        None => return Ok(Some(0)),
        Some(log) if log.subscription().is_some() => log,
        Some(log) => Box::pin(begin(request, target, &log)).await?,
    };
    drop(turn);
    log.position().await
}

/// Creates a group's subscription. A heartbeat names no start time, and that of a pull consumer says "last offset" whatever its
/// setting. So on an old topic their groups begin without offsets, and with every message, until their first pulls.
async fn begin(request: &Request, target: &Target, log: &GroupLog) -> Result<GroupLog, Refusal> {
    let (session, topic) = (&request.session, log.topic());
    let pushed = target.subscribed(request).filter(|found| found.is_push);
    let from = pushed.as_ref().map(|found| &found.from);
    let client_chooses = !matches!(from, Some(StartAt::First | StartAt::Last))
        && !groups::gets_history(
            request.services(),
            topic,
            &target.on_topic(),
            request.core().now_ms(),
        )
        && session.stored_subscription(topic, &target.group.name).await?.is_none();
    let log = target.subscribe(request, matches!(from, Some(StartAt::Last))).await?;
    if client_chooses && let Some(subscription) = log.subscription() {
        let mut cursors = Vec::new();
        for segment in 0..topic.segments.len() as u32 {
            cursors.push((SegmentCursorRef { topic, subscription, segment }, NewCommit::default()));
        }
        for cleared in
            request.services().groups.commit_offsets(session, &cursors, CommitKind::Clear).await
        {
            cleared.map(drop)?;
        }
    }
    Ok(log)
}

pub(crate) async fn update_offset(request: &Request) -> Result<Response, Failure> {
    let (target, offset) = (Target::of(request)?, request.parse::<u64>("commitOffset")?);
    if target.is_retry() && target.log(request).await?.is_none() {
        return Ok(Response::ok());
    }
    let log = target.subscribe(request, false).await?;
    check_type(&log)?;
    retries::check_commit(request, &target, &log, offset).await?;
    let only_forward = target.is_pushed(target.subscribed(request).as_deref());
    log.commit(offset, only_forward).await?;
    // A member with many unfinished messages commits, and does not pull.
    if let Some(queue) = request.client.pull.known(&target) {
        queue.attend(request, &log).await?;
    }
    Ok(Response::ok())
}

pub(crate) async fn min_offset(request: &Request) -> Result<Response, Failure> {
    offset_at(request, Place::At(SubscriptionStart::Earliest.into())).await
}

pub(crate) async fn max_offset(request: &Request) -> Result<Response, Failure> {
    offset_at(request, Place::At(SubscriptionStart::Latest.into())).await
}

/// The first message at or after a time; for the boundary "upper", the last one at or before it.
pub(crate) async fn search_offset(request: &Request) -> Result<Response, Failure> {
    let is_upper = request.get("boundaryType").is_some_and(|it| it.eq_ignore_ascii_case("upper"));
    let time_ms = request.parse::<i64>("timestamp")?.max(0).cast_unsigned() + u64::from(is_upper);
    let (offset, _) = find(request, Place::TimeMs(time_ms), false).await?;
    Ok(Response::ok().with("offset", offset.saturating_sub(is_upper.into())))
}

pub(crate) async fn earliest_time(request: &Request) -> Result<Response, Failure> {
    let (_, time_ms) = find(request, Place::At(SubscriptionStart::Earliest.into()), true).await?;
    Ok(Response::ok().with("timestamp", time_ms.map_or(-1, u64::cast_signed)))
}

async fn offset_at(request: &Request, place: Place) -> Result<Response, Failure> {
    let (offset, _) = find(request, place, false).await?;
    Ok(Response::ok().with("offset", offset))
}

async fn find(
    request: &Request,
    place: Place,
    with_time: bool,
) -> Result<(u64, Option<u64>), Failure> {
    let (topic, queue) = (request.named_topic()?, request.parse("queueId")?);
    Ok(request
        .services()
        .groups
        .find_offset(&request.session, &topic, queue, place, with_time)
        .await?)
}
