//! The GETs in flight. Callers share one that covers their bytes. Each is a task, so a caller that leaves ends it for no other.

use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, future::Shared};
use geminga_managed_ledger::staging::{Purpose, ResolveError};
use geminga_runtime::budget::ByteBudget;
use parking_lot::Mutex;
use tokio::{sync::oneshot, time::timeout};

use crate::{
    block::Block,
    cache::BlockCache,
    names,
    plan::Keep,
    store::{SLOW_AFTER, StagingStore},
};

/// The time for a GET, with its wait for memory and its retries.
const GET_DEADLINE: Duration = Duration::from_secs(10);
/// Each GET takes at least this part of the budget.
const GETS_MAX: u64 = 64;

type PendingGet = Shared<oneshot::Receiver<Result<Bytes, ResolveError>>>;

pub(crate) struct SharedGets {
    store: Arc<StagingStore>,
    cache: Arc<BlockCache>,
    buffer: ByteBudget,
    in_flight: Mutex<BTreeMap<Block, PendingGet>>,
}

impl SharedGets {
    pub(crate) fn new(
        buffer_bytes: u64,
        store: Arc<StagingStore>,
        cache: Arc<BlockCache>,
    ) -> Arc<Self> {
        Arc::new(Self {
            store,
            cache,
            buffer: ByteBudget::new(buffer_bytes),
            in_flight: Mutex::default(),
        })
    }

    /// The block's bytes, unchecked. They may hold the memory of a larger block.
    pub(crate) async fn get(
        self: &Arc<Self>,
        block: Block,
        keep: Keep,
        purpose: Purpose<'_>,
    ) -> Result<Bytes, ResolveError> {
        let (covering, pending) = {
            let mut in_flight = self.in_flight.lock();
            // A GET fills the cache before it leaves the table, so one of the two has its block.
            if purpose != Purpose::Offload
                && let Some(bytes) = self.cache.block(block)
            {
                return Ok(bytes);
            }
            let earlier = Block { start: 0, end: 0, ..block }..=Block { end: u64::MAX, ..block };
            let found = in_flight.range(earlier).find(|(other, _)| other.covers(block));
            match found.map(|(other, pending)| (*other, pending.clone())) {
                Some(found) => found,
                None => {
                    let pending = self.start(block, keep, purpose == Purpose::Offload);
                    in_flight.insert(block, pending.clone());
                    (block, pending)
                }
            }
        };
        let bytes = pending.await.map_err(|_| stopping())??;
        let short = || ResolveError::Unavailable("the object store gave a short answer".to_owned());
        covering.slice(&bytes, block).ok_or_else(short)
    }

    fn start(self: &Arc<Self>, block: Block, keep: Keep, is_offload: bool) -> PendingGet {
        let (gets, (answer, pending)) = (Arc::clone(self), oneshot::channel());
        self.store.tasks.spawn("staging get", async move {
            let late = |_| {
                let name = names::name(block.object);
                Err(ResolveError::Unavailable(format!(
                    "object {name} was not read within {GET_DEADLINE:?}"
                )))
            };
            let read =
                timeout(GET_DEADLINE, gets.read(block, is_offload)).await.unwrap_or_else(late);
            if let Ok(bytes) = &read {
                gets.cache.insert(block, bytes.clone(), keep, &[]);
            }
            gets.in_flight.lock().remove(&block);
            let _or_no_caller_is_left = answer.send(read);
        });
        pending.shared()
    }

    async fn read(&self, block: Block, is_offload: bool) -> Result<Bytes, ResolveError> {
        let _permit = self.buffer.acquire(block.bytes().max(self.buffer.total() / GETS_MAX)).await;
        if is_offload {
            // Nobody waits for consolidation, and among its many GETs a slow one means little.
            return self.store.get(block, "consolidate").await;
        }
        let mut get = pin!(self.store.get(block, "get"));
        let Ok(read) = timeout(SLOW_AFTER, &mut get).await else {
            self.store.report_failure(&format!("a GET took more than {SLOW_AFTER:?}"));
            return get.await;
        };
        if let Err(ResolveError::Unavailable(why)) = &read {
            self.store.report_failure(why);
        }
        read
    }
}

pub(crate) fn stopping() -> ResolveError {
    ResolveError::Unavailable("the broker is starting or stopping".to_owned())
}
