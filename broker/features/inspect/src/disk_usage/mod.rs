//! Lists the stored bytes by tenant and topic. They are counted on request, without loading a segment. Callers share a count for a
//! moment, and then it is dropped.

mod count;
mod keepers;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use geminga_auth::scope_or_cluster;
use geminga_base::errors::Refusal;
use geminga_connections::listener::Connection;
use geminga_core::shared_result::SharedResult;
use geminga_proto::{
    access::Scope,
    admin::v1::{DiskUsage, ListDiskUsageRequest, ListDiskUsageResponse},
    names::TopicName,
};

use self::count::Count;
pub use self::count::of_loaded;
use crate::{Inspector, describable, page, visible, within};

const PAGE_SIZE: u64 = 100;
const PAGE_SIZE_MAX: u64 = 500;
const TENANTS_MAX: usize = 100;
const KEPT_FOR_MAX: Duration = Duration::from_secs(60);

type Row = (TopicName, DiskUsage);

#[derive(Debug, Default)]
pub(crate) struct LastCount(SharedResult<Count>);

pub(crate) async fn list(
    context: &Arc<Inspector>,
    connection: &Connection,
    request: ListDiskUsageRequest,
) -> Result<ListDiskUsageResponse, Refusal> {
    let size = within("page_size", request.page_size.into(), PAGE_SIZE, PAGE_SIZE_MAX)? as usize;
    let (within, scopes) =
        (scope_or_cluster(&request.scope)?, describable(&context.core, connection)?);
    if scopes.is_empty() {
        return Ok(ListDiskUsageResponse::default());
    }
    let shared = Arc::clone(context);
    let counting = Box::pin(async move { count::count(&shared.core).await });
    let count = context.disk_usage.0.get(&context.core, KEPT_FOR_MAX, counting).await?;
    let scope = |row: &Row| Scope::Topic(row.0.clone());
    let matches =
        |row: &Row| within.contains(&scope(row)) && row.0.to_string().contains(&request.contains);
    let mut found = visible(&scopes, &count.topics, matches, scope).await;
    crate::lists::drop_denied(&context.core, connection, &mut found, scope);
    let (mut sum, mut tenants) = (DiskUsage::default(), BTreeMap::new());
    for (topic, usage) in found.iter().copied() {
        let tenant = topic.namespace().tenant();
        let new = || DiskUsage { name: tenant.to_string(), ..DiskUsage::default() };
        for total in [&mut sum, tenants.entry(tenant).or_insert_with(new)] {
            total.bookie_bytes += usage.bookie_bytes;
            total.object_bytes += usage.object_bytes;
            total.staged_bytes += usage.staged_bytes;
        }
    }
    let weight = |one: &DiskUsage| match request.by_object_bytes {
        true => one.object_bytes + one.staged_bytes,
        false => one.bookie_bytes,
    };
    let topics = page(&found, |row| weight(&row.1), request.skip as usize, size);
    let tenants: Vec<&DiskUsage> = tenants.values().collect();
    Ok(ListDiskUsageResponse {
        topics: topics.into_iter().map(|(topic, usage)| advised(topic, usage)).collect(),
        total: found.len() as u64,
        tenants: page(&tenants, weight, 0, TENANTS_MAX).into_iter().cloned().collect(),
        sum: Some(sum),
        silent_brokers: count.silent_brokers.clone(),
        counted_at_ms: count.at_ms,
    })
}

fn advised(topic: &TopicName, usage: &DiskUsage) -> DiskUsage {
    let mut shown = DiskUsage { name: topic.to_string(), ..usage.clone() };
    shown.keepers.iter_mut().for_each(|keeper| keepers::advise(keeper, &shown.name));
    shown
}
