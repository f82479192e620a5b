//! Subscriptions: creation, deletion, and moving their position.

use std::collections::BTreeSet;

use axum::http::StatusCode;
use geminga_core::{Refusal, Topic};
use geminga_http::{HttpError, all_pages};
use geminga_proto::{
    access::{Action, Scope},
    admin::v1::{
        CreateSubscriptionRequest, DeleteSubscriptionRequest, DescribeSubscriptionRequest,
        ListSubscriptionsRequest, Subscription,
    },
    names::SubscriptionName,
    reason::Reason,
    v1::{OffsetRange, ReadFrom, SeekRequest, SubscriptionStart, read_from::From as Place},
};
use geminga_runtime::boxed;
use serde_json::Value;

use super::{
    Answer, Asked, done,
    entries::{self, Log},
    exists, found, left_out, number, refusal,
    topics::Target,
};
use crate::{
    names,
    names::{PulsarTopic, ledger_of, means_next_batch, position_of},
    spelling::{native, shown},
};

pub(super) const LATEST: Place = Place::At(SubscriptionStart::Latest as i32);
/// The highest place of a backlog that can be peeked at. Each entry before it costs a read.
const POSITION_MAX: u32 = 1_000;

pub(super) async fn serve(asked: &Asked<'_>, target: &Target, path: &[&str]) -> Answer {
    let (name, rest) = match (asked.method, path) {
        ("GET", ["subscriptions"]) => {
            let mut all: BTreeSet<String> =
                list(asked, target).await?.iter().map(|one| shown(&one.name)).collect();
            if asked.session.may(Action::Describe, &Scope::Topic(target.topic.name.clone())) {
                let clients =
                    asked.services.inspector.clients_of(asked.session, &target.topic).await?;
                let is_here = |segment: u32| target.partition.is_none_or(|at| at == segment);
                let readers =
                    clients.iter().filter(|it| !it.reader_name.is_empty() && is_here(it.segment));
                all.extend(readers.map(|reader| shown(&reader.reader_name)));
            }
            return found(all);
        }
        ("POST", ["all_subscription", "expireMessages", seconds]) => {
            for one in list(asked, target).await? {
                expire(asked, target, &one, number(seconds)?).await?;
            }
            return done();
        }
        (_, ["subscription", name, rest @ ..]) => (native(name), rest),
        _ => return Err(left_out::refusal(&[])),
    };
    match (asked.method, rest) {
        ("DELETE", []) => delete(asked, target, name).await?,
        ("POST", ["skip_all"]) => seek(asked, target, &name, LATEST).await?,
        ("POST", ["resetcursor", time]) => {
            reset_to_time(asked, target, &name, number(time)?).await?
        }
        ("POST", ["resetcursor"]) => reset_to_id(asked, target, &name).await?,
        ("POST", ["skip", count]) => skip(&Log::of(asked, target, &name)?, number(count)?).await?,
        ("POST", ["expireMessages", seconds]) => {
            expire(asked, target, &describe(asked, target, &name).await?, number(seconds)?).await?
        }
        ("GET", ["position", position]) => {
            return peek(&Log::of(asked, target, &name)?, number(position)?).await;
        }
        _ => return Err(left_out::refusal(rest)),
    }
    done()
}

pub(super) fn covers(subscription: &Subscription, partition: u32) -> bool {
    let covered = &subscription.covered_segments;
    covered.is_empty() || covered.contains(&partition)
}

/// The partition that a request names, or all.
fn partitions(target: &Target) -> Vec<u32> {
    let all = || target.topic.segment_ids().map(|id| id.segment).collect();
    target.partition.map_or_else(all, |partition| vec![partition])
}

/// The subscription, if it exists on the target.
async fn describe(
    asked: &Asked<'_>,
    target: &Target,
    name: &str,
) -> Result<Subscription, HttpError> {
    let topic = target.topic.name.to_string();
    let request = DescribeSubscriptionRequest { topic, name: name.to_owned() };
    let described = asked.services.admin.describe_subscription(asked.session, request).await?;
    if let Some(partition) = target.partition.filter(|partition| !covers(&described, *partition)) {
        let message = format!("partition {partition} has no subscription {}", shown(name));
        return Err(HttpError::new(Reason::SubscriptionNotFound, message));
    }
    Ok(described)
}

/// The subscriptions of a partition, or those of any partition of a topic.
pub(super) async fn list(
    asked: &Asked<'_>,
    target: &Target,
) -> Result<Vec<Subscription>, HttpError> {
    let request =
        ListSubscriptionsRequest { topic: target.topic.name.to_string(), ..Default::default() };
    let mut all: Vec<Subscription> =
        all_pages!(asked.services.admin, list_subscriptions(asked.session; request).subscriptions);
    all.retain(|one| target.partition.is_none_or(|at| covers(one, at)));
    Ok(all)
}

/// The names of those that Pulsar's clients and tools have created.
#[boxed]
pub(super) async fn of_pulsar(
    asked: &Asked<'_>,
    target: &Target,
) -> Result<Vec<String>, HttpError> {
    let mut names = Vec::new();
    for one in list(asked, target).await? {
        let name = SubscriptionName::parse(&one.name).map_err(Refusal::from)?;
        let stored = asked.session.stored_subscription(&target.topic, &name).await?;
        if stored.is_some_and(|stored| stored.flags.is_untyped) {
            names.push(one.name);
        }
    }
    Ok(names)
}

/// Creates the subscription on the partitions that do not have it. Its first consumer chooses the type. A missing topic is created if a consumer would create it.
pub(super) async fn create(asked: &Asked<'_>, topic: &PulsarTopic, name: &str) -> Answer {
    if !names::is_persistent(&topic.topic) {
        return Err(HttpError::request(
            "on a non-persistent topic, a subscription exists only while it has consumers",
        ));
    }
    let (session, body, escaped) = (asked.session, asked.json()?, native(name));
    let is_missing = session
        .stored_topic(&topic.topic)
        .await
        .is_err_and(|refusal| refusal.reason == Reason::TopicNotFound);
    if is_missing {
        names::create_on_first_use(asked.core, &asked.services.admin, session, topic).await?;
    }
    let target = &Target::find(asked, topic).await?;
    let request =
        DescribeSubscriptionRequest { topic: topic.topic.to_string(), name: escaped.clone() };
    let missing: Vec<Option<u32>> =
        match asked.services.admin.describe_subscription(session, request).await {
            Ok(found) => {
                partitions(target).into_iter().filter(|at| !covers(&found, *at)).map(Some).collect()
            }
            Err(refusal) if refusal.reason == Reason::SubscriptionNotFound => {
                vec![target.partition]
            }
            Err(refusal) => return Err(refusal.into()),
        };
    if missing.is_empty() {
        return Err(exists(format!("subscription {name}")));
    }
    let place = if body.is_null() { LATEST } else { place_of(&target.topic, &body)? };
    let (place, _) = entry_at(asked, target, &escaped, place, &body).await?;
    let start =
        if place == LATEST { SubscriptionStart::Latest } else { SubscriptionStart::Earliest };
    let request = CreateSubscriptionRequest {
        topic: topic.topic.to_string(),
        name: escaped.clone(),
        start: start.into(),
        ..Default::default()
    };
    for partition in missing {
        asked
            .services
            .subscriptions
            .create_untyped_subscription(session, request.clone(), partition)
            .await?;
    }
    if matches!(place, Place::Offset(_)) {
        seek(asked, target, &escaped, place).await?;
    }
    done()
}

#[boxed]
pub(super) async fn delete(
    asked: &Asked<'_>,
    target: &Target,
    name: String,
) -> Result<(), HttpError> {
    let is_forced = asked.is_set("force");
    if !is_forced || target.partition.is_some() {
        let mut cursors = describe(asked, target, &name).await?.cursors;
        cursors.retain(|cursor| target.partition.is_none_or(|at| at == cursor.segment));
        if !is_forced && cursors.iter().any(|cursor| cursor.consumers > 0) {
            let message = "the subscription has connected consumers: close them, or use --force";
            return Err(refusal(StatusCode::PRECONDITION_FAILED, message));
        }
    }
    let request = DeleteSubscriptionRequest { topic: target.topic.name.to_string(), name };
    if let Some(partition) = target.partition
        && asked
            .services
            .subscriptions
            .delete_cursor(asked.session, request.clone(), partition)
            .await?
    {
        return Ok(());
    }
    target.whole()?;
    asked.services.admin.delete_subscription(asked.session, request).await?;
    Ok(())
}

/// The place that a message id in a body names.
fn place_of(topic: &Topic, body: &Value) -> Result<Place, HttpError> {
    let id = body["ledgerId"].as_i64().zip(body["entryId"].as_i64());
    let id = id.ok_or_else(|| HttpError::request("the body must have ledgerId and entryId"))?;
    Ok(position_of(ledger_of(topic), id).from.unwrap_or(LATEST))
}

/// Moves an offset to the start of an entry. If the `body` excludes the entry's messages up to its batch index, the entry is passed
/// only if those are all. Also returns the offset of the message that the body means, if that is inside the entry.
async fn entry_at(
    asked: &Asked<'_>,
    target: &Target,
    name: &str,
    place: Place,
    body: &Value,
) -> Result<(Place, Option<u64>), HttpError> {
    let Place::Offset(offset) = place else { return Ok((place, None)) };
    let Some(entry) = Log::of(asked, target, name)?.locate(Some(place)).await? else {
        return Ok((LATEST, None));
    };
    let index = body["batchIndex"].as_u64();
    let is_excluded = body["excluded"] == true
        && entry.base_offset == offset
        && index.is_none_or(|index| index.saturating_add(1) >= u64::from(entry.count));
    let is_passed = is_excluded
        || means_next_batch(asked.core, target.topic.id, &entry, (offset, index.is_some()));
    let earlier =
        index.map_or(0, |index| index.saturating_add(u64::from(body["excluded"] == true)));
    let is_inside = entry.base_offset == offset && (1..u64::from(entry.count)).contains(&earlier);
    let start = if is_passed { entries::end_of(&entry) } else { entry.base_offset };
    Ok((Place::Offset(start), is_inside.then(|| offset + earlier)))
}

#[boxed]
async fn reset_to_id(asked: &Asked<'_>, target: &Target, name: &str) -> Result<(), HttpError> {
    let body = asked.json()?;
    let place = place_of(&target.topic, &body)?;
    let (start, inside) = entry_at(asked, target, name, place, &body).await?;
    let Some(offset) = inside.filter(|_| target.topic.kafka.exact_seeks) else {
        return seek(asked, target, name, start).await;
    };
    // First, because a consumer may get the batch as soon as the seek is done.
    let subscription = SubscriptionName::parse(name).map_err(Refusal::from)?;
    let position = (target.segment()?, offset);
    asked
        .services
        .subscriptions
        .note_batch_reset(asked.session, &target.topic.name, &subscription, position)
        .await?;
    let sought = seek(asked, target, name, Place::Offset(offset)).await;
    if sought.is_err() {
        let _or_by_the_next_seek = asked
            .services
            .subscriptions
            .take_batch_reset(asked.session, &target.topic.name, &subscription, position)
            .await;
    }
    sought
}

#[boxed]
async fn reset_to_time(
    asked: &Asked<'_>,
    target: &Target,
    name: &str,
    time_ms: u64,
) -> Result<(), HttpError> {
    if !target.topic.kafka.exact_seeks {
        return seek(asked, target, name, Place::TimeMs(time_ms)).await;
    }
    let (subscription, topic) = (describe(asked, target, name).await?, &target.topic);
    let mut rest = target.partition.map_or(0..topic.segments.len() as u32, |at| at..at + 1);
    // The parents of splits come first, and a child that is split off meanwhile is moved too (SP6).
    while let Some(segment) = rest.next() {
        if covers(&subscription, segment) {
            let log = Log::of_segment(asked, topic, segment, name);
            let found = log.published_from(time_ms).await?;
            let end = found.stable_offset.unwrap_or(found.next_offset);
            let place = Place::Offset(found.located.map_or(end, |entry| entry.base_offset));
            seek_on(asked, topic, Some(segment), name, place).await?;
        }
        if rest.is_empty() && target.partition.is_none() {
            rest.end = asked.session.stored_topic(&topic.name).await?.segments.len() as u32;
        }
    }
    Ok(())
}

pub(super) async fn seek(
    asked: &Asked<'_>,
    target: &Target,
    name: &str,
    place: Place,
) -> Result<(), HttpError> {
    seek_on(asked, &target.topic, target.partition, name, place).await
}

async fn seek_on(
    asked: &Asked<'_>,
    topic: &Topic,
    segment: Option<u32>,
    name: &str,
    place: Place,
) -> Result<(), HttpError> {
    let request = SeekRequest {
        topic: topic.name.to_string(),
        segment,
        subscription: name.to_owned(),
        to: Some(ReadFrom { from: Some(place) }),
    };
    asked.services.subscriptions.seek(asked.session, request).await?;
    Ok(())
}

/// Acknowledges the oldest unacknowledged messages, and the rest of the last one's batch.
async fn skip(log: &Log<'_>, mut count: u64) -> Result<(), HttpError> {
    let mut reached = 0;
    while count > 0 {
        let runs = log
            .services
            .inspector
            .unsettled(log.session, log.topic, log.segment, log.subscription)
            .await?;
        let Some(first) = runs.first().map(|run| run.first).filter(|first| *first >= reached)
        else {
            break;
        };
        let mut last = first;
        for run in &runs {
            let taken = count.min(run.last - run.first + 1);
            if taken > 0 {
                (last, count) = (run.first + taken - 1, count - taken);
            }
        }
        let entry = log.locate(Some(Place::Offset(last))).await?;
        reached = entry
            .filter(|entry| entry.base_offset <= last)
            .map_or(last + 1, |entry| entries::end_of(&entry));
        accept(log, first, reached).await?;
    }
    Ok(())
}

/// Acknowledges the messages that are older than this.
async fn expire(
    asked: &Asked<'_>,
    target: &Target,
    subscription: &Subscription,
    seconds: u64,
) -> Result<(), HttpError> {
    let before = Place::TimeMs(asked.core.now_ms().saturating_sub(seconds.saturating_mul(1_000)));
    let name = subscription.name.as_str();
    for segment in partitions(target).into_iter().filter(|at| covers(subscription, *at)) {
        let log = &Log::of_segment(asked, &target.topic, segment, name);
        let runs = log.services.inspector.unsettled(log.session, log.topic, segment, name).await?;
        let Some(first) = runs.first().map(|run| run.first) else { continue };
        // The last entry is found first, so that none that is published meanwhile counts as old.
        let end = log.locate(None).await?.map_or(first, |last| entries::end_of(&last));
        let young = log.locate(Some(before)).await?;
        accept(log, first, young.map_or(end, |entry| entry.base_offset.min(end))).await?;
    }
    Ok(())
}

/// Acknowledges `first..end`, whoever has these messages. A seek would also undo the acknowledgements after them.
async fn accept(log: &Log<'_>, first: u64, end: u64) -> Result<(), HttpError> {
    if first < end {
        let name = SubscriptionName::parse(log.subscription).map_err(Refusal::from)?;
        let ranges = vec![OffsetRange { first, last: end - 1 }];
        log.services
            .subscriptions
            .skip(log.session, &log.topic.name, &name, log.segment, ranges)
            .await?;
    }
    Ok(())
}

/// The entry at this place of the backlog, counted from 1.
async fn peek(log: &Log<'_>, position: u32) -> Answer {
    if !(1..=POSITION_MAX).contains(&position) {
        let message = format!(
            "the position must be 1 to {POSITION_MAX}; to read more, run: geminga topic peek"
        );
        return Err(HttpError::request(message));
    }
    let runs = log
        .services
        .inspector
        .unsettled(log.session, log.topic, log.segment, log.subscription)
        .await?;
    let (mut at, mut left) = (0, position);
    for run in runs {
        at = run.first.max(at);
        while at <= run.last {
            let Some(entry) = log.locate(Some(Place::Offset(at))).await? else {
                return Err(entries::missing());
            };
            // Everything before a message in a later run is aborted or lost.
            if entry.offset > run.last {
                break;
            }
            left -= 1;
            if left == 0 {
                return log.show(entry.base_offset).await;
            }
            at = entries::end_of(&entry);
        }
    }
    Err(entries::missing())
}
