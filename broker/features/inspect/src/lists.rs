//! Builds one page from a snapshot: the rows that match and that the caller may see, in the requested order.

use std::{cmp::Reverse, sync::Arc};

use geminga_base::errors::Refusal;
use geminga_connections::listener::Connection;
use geminga_core::context::BrokerContext;
use geminga_proto::{
    access::{Action, Scope},
    admin::v1::{
        LagOrder, ListLagRequest, ListLagResponse, ListMemoryUsageRequest, ListMemoryUsageResponse,
        ListTopicActivityRequest, ListTopicActivityResponse, SubscriptionLag, TenantMemory,
        TopicActivity, TopicOrder,
    },
    names::TenantName,
};
use geminga_subscriptions::describe_stuck;
use tokio::task::yield_now;

use crate::{
    Inspector,
    search::within,
    snapshot::{LagRow, Snapshot, TOPICS_A_TURN, TopicRow},
    time_series::KEPT_MS,
};

const PAGE_SIZE: u64 = 100;
const PAGE_SIZE_MAX: u64 = 500;
/// The points in a time series: for a single subscription, and for each row of a list.
const POINTS_ALONE: u64 = 240;
const POINTS_IN_LIST: u64 = 48;

pub(crate) async fn topics(
    context: &Arc<Inspector>,
    connection: &Connection,
    request: ListTopicActivityRequest,
) -> Result<ListTopicActivityResponse, Refusal> {
    let order = TopicOrder::try_from(request.order).map_err(|_| unknown_order(request.order))?;
    let size = within("page_size", request.page_size.into(), PAGE_SIZE, PAGE_SIZE_MAX)? as usize;
    let (snapshot, scopes) = snapshot_for(context, connection).await?;
    let matches = |row: &TopicRow| row.shown.name.contains(&request.contains);
    let scope = |row: &TopicRow| Scope::Topic((*row.name).clone());
    let mut found = visible(&scopes, &snapshot.topics, matches, scope).await;
    drop_denied(&context.core, connection, &mut found, scope);
    let mut sum = TopicActivity::default();
    for TopicRow { shown, .. } in &found {
        sum.segments += shown.segments;
        sum.segments_loaded += shown.segments_loaded;
        sum.segments_reported += shown.segments_reported;
        sum.subscriptions += shown.subscriptions;
        sum.published_messages_per_s += shown.published_messages_per_s;
        sum.published_bytes_per_s += shown.published_bytes_per_s;
        sum.settled_messages_per_s += shown.settled_messages_per_s;
        sum.backlog_messages += shown.backlog_messages;
        sum.stored_messages += shown.stored_messages;
        sum.stored_bytes += shown.stored_bytes;
    }
    let weight = |TopicRow { shown, .. }: &TopicRow| match order {
        TopicOrder::Unspecified => 0,
        TopicOrder::Rate => shown.published_messages_per_s.to_bits(), // never negative, so in the same order
        TopicOrder::Backlog => shown.backlog_messages,
        TopicOrder::Size => shown.stored_bytes,
    };
    let page = page(&found, weight, request.skip as usize, size);
    Ok(ListTopicActivityResponse {
        topics: page.into_iter().map(|row| row.shown.clone()).collect(),
        total: found.len() as u64,
        sum: Some(sum),
        silent_brokers: snapshot.silent_brokers.clone(),
    })
}

pub(crate) async fn lag(
    context: &Arc<Inspector>,
    connection: &Connection,
    request: ListLagRequest,
) -> Result<ListLagResponse, Refusal> {
    let order = LagOrder::try_from(request.order).map_err(|_| unknown_order(request.order))?;
    let size_max = if request.course_ms > 0 { PAGE_SIZE } else { PAGE_SIZE_MAX };
    let size = within("page_size", request.page_size.into(), PAGE_SIZE, size_max)? as usize;
    if request.course_ms > KEPT_MS {
        return Err(Refusal::request(format!("`course_ms` must be at most {KEPT_MS}")));
    }
    let (snapshot, scopes) = snapshot_for(context, connection).await?;
    let is = |asked: &str, name: &str| asked.is_empty() || asked == name;
    let matches = |LagRow { shown, is_placeholder, .. }: &LagRow| {
        if (*is_placeholder && request.topic.is_empty())
            || (request.only_stuck && shown.stuck.is_none())
        {
            return false;
        }
        let has_text = match request.contains.split_once(':') {
            Some((topic, name)) => shown.topic.ends_with(topic) && shown.name.starts_with(name),
            None => {
                shown.topic.contains(&request.contains) || shown.name.contains(&request.contains)
            }
        };
        has_text && is(&request.topic, &shown.topic) && is(&request.subscription, &shown.name)
    };
    let scope = |row: &LagRow| Scope::Subscription((*row.topic).clone(), row.name.clone());
    let mut found = visible(&scopes, &snapshot.subscriptions, matches, scope).await;
    drop_denied(&context.core, connection, &mut found, scope);
    let weight = |LagRow { shown, .. }: &LagRow| match (order, shown.lag.unwrap_or_default()) {
        (LagOrder::Unspecified, _) => 0,
        (LagOrder::Messages, lag) => lag.messages.saturating_sub(lag.delayed_messages),
        (LagOrder::Bytes, lag) => lag.bytes,
        (LagOrder::Age, lag) => lag.age_ms,
        (LagOrder::DeadLetters, _) => shown.dead_letters.unwrap_or(1),
    };
    let page = page(&found, weight, request.skip as usize, size);
    let mut response = ListLagResponse {
        total: found.len() as u64,
        silent_brokers: snapshot.silent_brokers.clone(),
        ..ListLagResponse::default()
    };
    let mut courses = Vec::new();
    if request.course_ms > 0 {
        let points = if found.len() == 1 { POINTS_ALONE } else { POINTS_IN_LIST };
        let step = request.course_ms.div_ceil(points);
        let from = context.core.catalog.now_ms().saturating_sub(points * step);
        (response.course_from_ms, response.course_step_ms) = (from, step);
        let times = (0..=points).map(|n| from + n * step).collect();
        let snapshots = &context.snapshots;
        courses = snapshots.courses(context, &page, &snapshot.silent_brokers, times).await;
    }
    let mut courses = courses.into_iter();
    let (authorizer, caller) = (&context.core.authorizer, &connection.pass().caller);
    let readable = authorizer.scopes(caller, Action::Consume);
    let shown = |row: &LagRow| {
        let mut shown =
            SubscriptionLag { course: courses.next().unwrap_or_default(), ..row.shown.clone() };
        if let Some(stuck) = &mut shown.stuck {
            let its = scope(row);
            let may_consume = readable.iter().any(|granted| granted.contains(&its))
                && !authorizer.hides(caller, Action::Consume, &its);
            describe_stuck(stuck, may_consume);
        }
        shown
    };
    response.subscriptions = page.into_iter().map(shown).collect();
    Ok(response)
}

pub(crate) async fn memory_usage(
    context: &Arc<Inspector>,
    connection: &Connection,
    request: ListMemoryUsageRequest,
) -> Result<ListMemoryUsageResponse, Refusal> {
    let size = within("page_size", request.page_size.into(), PAGE_SIZE, PAGE_SIZE_MAX)? as usize;
    let (snapshot, scopes) = snapshot_for(context, connection).await?;
    let matches = |row: &TenantMemory| {
        row.tenant.contains(&request.contains) || row.broker.contains(&request.contains)
    };
    // The memory of a principal or a protocol belongs to no tenant.
    let scope =
        |row: &TenantMemory| TenantName::parse(&row.tenant).map_or(Scope::Cluster, Scope::Tenant);
    let found = visible(&scopes, &snapshot.tenant_memory, matches, scope).await;
    let page = page(&found, |row| row.bytes, request.skip as usize, size);
    let mut brokers =
        if scopes.contains(&Scope::Cluster) { snapshot.broker_memory.clone() } else { Vec::new() };
    brokers.sort_unstable_by(|a, b| a.id.cmp(&b.id));
    Ok(ListMemoryUsageResponse {
        tenants: page.into_iter().cloned().collect(),
        total: found.len() as u64,
        brokers,
        silent_brokers: snapshot.silent_brokers.clone(),
    })
}

fn unknown_order(order: i32) -> Refusal {
    Refusal::request(format!("order {order} is unknown"))
}

/// The scopes that the caller may describe. Without any, its connection is not marked as admitted.
pub(crate) fn describable(
    context: &BrokerContext,
    connection: &Connection,
) -> Result<Vec<Scope>, Refusal> {
    let scopes = context.authorizer.scopes(&connection.pass().caller, Action::Describe);
    if !scopes.is_empty() {
        connection.count_for(context.tenant(connection.pass(), None))?;
    }
    Ok(scopes)
}

/// The snapshot, and the scopes that the caller may describe. A caller with no such scope triggers no snapshot.
async fn snapshot_for(
    context: &Arc<Inspector>,
    connection: &Connection,
) -> Result<(Arc<Snapshot>, Vec<Scope>), Refusal> {
    let scopes = describable(&context.core, connection)?;
    if scopes.is_empty() {
        return Ok((Arc::default(), scopes));
    }
    Ok((context.snapshots.current(context).await?, scopes))
}

/// Removes the rows that a DENY entry takes out of the caller's scopes.
pub(crate) fn drop_denied<R>(
    context: &BrokerContext,
    connection: &Connection,
    rows: &mut Vec<&R>,
    scope: impl Fn(&R) -> Scope,
) {
    let (authorizer, caller) = (&context.authorizer, &connection.pass().caller);
    if authorizer.rights().kafka.has_denials() {
        rows.retain(|row| !authorizer.hides(caller, Action::Describe, &scope(row)));
    }
}

/// The rows that match, within these scopes (S17).
pub(crate) async fn visible<'a, R>(
    scopes: &[Scope],
    rows: &'a [R],
    matches: impl Fn(&R) -> bool,
    scope: impl Fn(&R) -> Scope,
) -> Vec<&'a R> {
    let sees_all = scopes.contains(&Scope::Cluster);
    let sees = |row: &R| {
        let its = scope(row);
        scopes.iter().any(|granted| granted.contains(&its))
    };
    let mut found = Vec::new();
    let a_turn = if sees_all {
        16 * TOPICS_A_TURN
    } else {
        (TOPICS_A_TURN / scopes.len().max(1)).max(1) * 16
    };
    for some in rows.chunks(a_turn) {
        found.extend(some.iter().filter(|row| matches(row) && (sees_all || sees(row))));
        yield_now().await;
    }
    found
}

/// Sorts by descending weight, and keeps the order of equal rows. Only the page itself is sorted.
pub(crate) fn page<'a, R>(
    rows: &[&'a R],
    weight: impl Fn(&R) -> u64,
    skip: usize,
    size: usize,
) -> Vec<&'a R> {
    if skip >= rows.len() {
        return Vec::new();
    }
    let mut keys: Vec<_> =
        rows.iter().enumerate().map(|(n, row)| (Reverse(weight(row)), n)).collect();
    keys.select_nth_unstable(skip);
    let rest = &mut keys[skip..];
    let size = size.min(rest.len());
    rest.select_nth_unstable(size - 1);
    rest[..size].sort_unstable();
    rest[..size].iter().map(|(_, n)| rows[*n]).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_page_is_that_part_of_the_whole_list_sorted(
            weights in prop::collection::vec(0..5u64, 0..80), skip in 0..90usize, size in 1..30usize,
        ) {
            let rows: Vec<(usize, u64)> = weights.into_iter().enumerate().collect();
            let mut all: Vec<_> = rows.iter().collect();
            let page = page(&all, |row| row.1, skip, size);
            all.sort_by_key(|row| Reverse(row.1));
            prop_assert_eq!(page, all.into_iter().skip(skip).take(size).collect::<Vec<_>>());
        }
    }
}
