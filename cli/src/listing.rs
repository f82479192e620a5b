//! Lists topics, segments and subscriptions for commands that name none.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::{StreamExt, stream};
use geminga_client::{
    Admin, Error, NamespaceName, Reason, SubscriptionName, TopicName, namespace_name,
    permissions::{Action, Role, Scope},
    topic_name,
};
use geminga_proto::admin::v1::{CursorState, SegmentState, Subscription, Topic};

use super::{Failure, Format, output};

/// Subscriptions that are described at a time.
const DESCRIBED_AT_ONCE: usize = 16;
/// A listing leaves a subscription's backlog out rather than wait longer for a segment without an owner.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The topics of the named namespace. Without one, those of public/default; for a caller who may not list that, those of the
/// namespaces that the caller may list. Also returns the namespaces that were searched.
pub(super) async fn topics(
    admin: &Admin,
    namespace: Option<&str>,
) -> Result<(Vec<Topic>, Vec<NamespaceName>), Failure> {
    let first = namespace_name(namespace.unwrap_or("public/default"))?;
    let listed = admin.topics(&first).await;
    let refusal = match listed {
        Err(error) if namespace.is_none() && error.missing_permission().is_some() => error,
        listed => return Ok((listed?, vec![first])),
    };
    let namespaces = granted_namespaces(admin).await?;
    if namespaces.is_empty() {
        return Err(refusal.into());
    }
    let mut found = Vec::new();
    for namespace in &namespaces {
        found.extend(or_empty(admin.topics(namespace).await)?);
    }
    Ok((found, namespaces.into_iter().collect()))
}

/// Says below an empty table which namespaces were searched, if any. `other` is the argument that names another.
pub(super) fn note_searched(format: Format, searched: &[NamespaceName], other: &str) {
    if format == Format::Table && !searched.is_empty() {
        let names: Vec<String> = searched.iter().map(ToString::to_string).collect();
        output::note(&format!("none in {}; to look elsewhere, use {other}", names.join(", ")));
    }
}

/// Says below a table of subscriptions that it has only those of these namespaces, if any.
pub(super) fn note_other_queues(format: Format, searched: &[NamespaceName], is_empty: bool) {
    const OTHER: &str = "--namespace TENANT/NAMESPACE";
    if format != Format::Table || searched.is_empty() {
        return;
    }
    if is_empty {
        note_searched(format, searched, OTHER);
    } else {
        let names: Vec<String> = searched.iter().map(ToString::to_string).collect();
        output::note(&format!("listed only {}; to look elsewhere, use {OTHER}", names.join(", ")));
    }
    output::note("for RabbitMQ's queues: geminga amqp ls queues --vhost NAME");
}

/// The namespaces that the caller's grants on tenants and namespaces allow to list.
async fn granted_namespaces(admin: &Admin) -> Result<BTreeSet<NamespaceName>, Failure> {
    let mut found = BTreeSet::new();
    for grant in admin.who_am_i().await?.grants {
        let lists = Role::parse(&grant.role).is_ok_and(|role| role.has(Action::List));
        match Scope::parse(&grant.scope) {
            Ok(Scope::Tenant(tenant)) if lists => {
                for namespace in or_empty(admin.namespaces(&tenant).await)? {
                    found.insert(namespace_name(&namespace.name)?);
                }
            }
            Ok(Scope::Namespace(namespace)) if lists => drop(found.insert(namespace)),
            _ => {}
        }
    }
    Ok(found)
}

/// A grant may name a tenant or namespace that does not exist, and a listed topic may be deleted meanwhile.
fn or_empty<T>(listed: Result<Vec<T>, Error>) -> Result<Vec<T>, Error> {
    match listed.as_ref().err().and_then(Error::reason) {
        Some(Reason::TenantNotFound | Reason::NamespaceNotFound | Reason::TopicNotFound) => {
            Ok(Vec::new())
        }
        _ => listed,
    }
}

/// The subscriptions of all [`topics`], and the namespaces that were searched.
pub(super) async fn subscriptions(
    admin: &Admin,
    namespace: Option<&str>,
) -> Result<(Vec<Subscription>, Vec<NamespaceName>), Failure> {
    let (listed, searched) = topics(admin, namespace).await?;
    let mut found = Vec::new();
    for topic in listed {
        found.extend(or_empty(admin.subscriptions(&topic_name(&topic.name)?).await)?);
    }
    Ok((found, searched))
}

/// The backlog of each subscription, and the sum of its [`without_offset`]; `None` where the server does not tell it in time.
pub(super) async fn backlogs(
    admin: &Admin,
    subscriptions: &[Subscription],
) -> Vec<Option<(u64, u64)>> {
    let backlog = async |listed: &Subscription| {
        let topic = topic_name(&listed.topic).ok()?;
        let name = SubscriptionName::parse(&listed.name).ok()?;
        let described = tokio::time::timeout(DESCRIBE_TIMEOUT, admin.subscription(&topic, &name));
        let described = described.await.ok()?.ok()?;
        let stored: u64 = without_offset(admin, &described).await.values().sum();
        Some((backlog_of(&described), stored))
    };
    stream::iter(subscriptions).map(backlog).buffered(DESCRIBED_AT_ONCE).collect().await
}

/// The messages stored in each segment where a Kafka group has no committed offset. Its backlog leaves them out, since only its
/// members know whether they begin at the start or at the end. Empty if the server does not describe the topic in time.
pub(super) async fn without_offset(admin: &Admin, described: &Subscription) -> BTreeMap<u32, u64> {
    if described.kafka_group.is_none() {
        return BTreeMap::new();
    }
    let ask = Box::pin(async {
        let topic = topic_name(&described.topic).ok()?;
        let segments = admin.topic(&topic).await.ok()?.segments;
        if beyond_backlog(&described.cursors, &segments).is_empty() {
            return None;
        }
        // Only a cursor that is newer than the ends tells: an older one lacks the messages that came in between.
        let name = SubscriptionName::parse(&described.name).ok()?;
        let newer = admin.subscription(&topic, &name).await.ok()?;
        Some(beyond_backlog(&newer.cursors, &segments))
    });
    tokio::time::timeout(DESCRIBE_TIMEOUT, ask).await.ok().flatten().unwrap_or_default()
}

/// The messages ahead of each cursor that has no backlog, by segment.
fn beyond_backlog(cursors: &[CursorState], segments: &[SegmentState]) -> BTreeMap<u32, u64> {
    let states: BTreeMap<u32, &SegmentState> = segments.iter().map(|it| (it.segment, it)).collect();
    let ahead = |cursor: &CursorState| {
        let state = states.get(&cursor.segment)?;
        let first = cursor.mark_delete_next.max(state.first_offset);
        let stored = state.next_offset.saturating_sub(first);
        let stored = stored.saturating_sub(state.retained_skipped_offsets);
        (cursor.backlog_messages == 0 && stored > 0).then_some((cursor.segment, stored))
    };
    cursors.iter().filter_map(ahead).collect()
}

/// The backlog of a described subscription, in messages.
pub(super) fn backlog_of(described: &Subscription) -> u64 {
    described.cursors.iter().map(|cursor| cursor.backlog_messages).sum()
}

/// The numbers of a topic's segments; with `only`, at most that one.
pub(super) async fn segments(
    admin: &Admin,
    topic: &TopicName,
    only: Option<u32>,
) -> Result<Vec<u32>, Error> {
    let layout = admin.topic(topic).await?.layout.unwrap_or_default();
    let all = layout.segments.iter().map(|info| info.segment);
    Ok(all.filter(|segment| only.is_none_or(|only| only == *segment)).collect())
}
