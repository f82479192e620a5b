//! Lists the stored bytes by tenant and topic. They are counted on request, without loading a segment. Callers share a count for a
//! moment, and then it is dropped.

mod count;
mod keepers;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use geminga_proto::{
    access::Scope,
    admin::v1::{DiskUsage, ListDiskUsageRequest, ListDiskUsageResponse},
    names::TopicName,
};
use tokio::{
    sync::{Mutex, oneshot},
    time::{Instant, sleep},
};

use self::count::Count;
pub(crate) use self::count::of_loaded;
use crate::{
    auth::scope_or_cluster,
    console::{describable, page, visible, within},
    context::{SharedContext, shutting_down},
    errors::Refusal,
    listener::Connection,
};

const PAGE_SIZE: u64 = 100;
const PAGE_SIZE_MAX: u64 = 500;
const TENANTS_MAX: usize = 100;
/// A count is kept for this time plus ten times the time it took, which bounds the load on the metadata store.
const KEPT_FOR: Duration = Duration::from_millis(200);
const KEPT_FOR_MAX: Duration = Duration::from_secs(60);

type Row = (TopicName, DiskUsage);

#[derive(Debug, Default)]
pub(crate) struct LastCount(Arc<Mutex<Option<Arc<Count>>>>);

impl LastCount {
    /// A separate task counts, so a caller that has timed out gets the result with its next call.
    async fn get(&self, context: &SharedContext) -> Result<Arc<Count>, Refusal> {
        let mut last = Arc::clone(&self.0).lock_owned().await;
        if let Some(count) = last.as_ref() {
            return Ok(Arc::clone(count));
        }
        let (slot, shared) = (Arc::clone(&self.0), Arc::clone(context));
        let (sender, receiver) = oneshot::channel();
        context.tasks.spawn("disk usage", async move {
            let began = Instant::now();
            let counted = count::count(&shared).await.map(Arc::new);
            *last = counted.as_ref().ok().cloned();
            drop((last, sender.send(counted)));
            sleep((KEPT_FOR + 10 * began.elapsed()).min(KEPT_FOR_MAX)).await;
            *slot.lock().await = None;
        });
        receiver.await.map_err(|_| shutting_down())?
    }
}

pub(crate) async fn list(
    context: &SharedContext,
    connection: &Connection,
    request: ListDiskUsageRequest,
) -> Result<ListDiskUsageResponse, Refusal> {
    let size = within("page_size", request.page_size.into(), PAGE_SIZE, PAGE_SIZE_MAX)? as usize;
    let (within, scopes) = (scope_or_cluster(&request.scope)?, describable(context, connection)?);
    if scopes.is_empty() {
        return Ok(ListDiskUsageResponse::default());
    }
    let count = context.services.disk_usage.get(context).await?;
    let scope = |row: &Row| Scope::Topic(row.0.clone());
    let matches =
        |row: &Row| within.contains(&scope(row)) && row.0.to_string().contains(&request.contains);
    let found = visible(&scopes, &count.topics, matches, scope).await;
    let (mut sum, mut tenants) = (DiskUsage::default(), BTreeMap::new());
    for (topic, usage) in found.iter().copied() {
        let tenant = topic.namespace().tenant();
        let new = || DiskUsage { name: tenant.to_string(), ..DiskUsage::default() };
        for total in [&mut sum, tenants.entry(tenant).or_insert_with(new)] {
            total.bookie_bytes += usage.bookie_bytes;
            total.object_bytes += usage.object_bytes;
        }
    }
    let weight =
        |one: &DiskUsage| if request.by_object_bytes { one.object_bytes } else { one.bookie_bytes };
    let topics = page(&found, |row| weight(&row.1), request.skip as usize, size);
    let tenants: Vec<&DiskUsage> = tenants.values().collect();
    Ok(ListDiskUsageResponse {
        topics: topics.into_iter().map(advised).collect(),
        total: found.len() as u64,
        tenants: page(&tenants, weight, 0, TENANTS_MAX).into_iter().cloned().collect(),
        sum: Some(sum),
        silent_brokers: count.silent_brokers.clone(),
        counted_at_ms: count.at_ms,
    })
}

fn advised((topic, usage): &Row) -> DiskUsage {
    let mut shown = DiskUsage { name: topic.to_string(), ..usage.clone() };
    shown.keepers.iter_mut().for_each(|keeper| keepers::advise(keeper, &shown.name));
    shown
}
