//! Turns references into payloads: from the cache, from the object store, or from the broker that has just sent them (DL6).

use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{
    FutureExt, StreamExt,
    future::{Either, select},
    stream,
};
use geminga_base::config::DisklessConfig;
use geminga_managed_ledger::staging::{Purpose, Reference, ResolveError};
use geminga_runtime::budget::ByteBudget;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::{
    block::{Block, checked_copy},
    cache::BlockCache,
    gets::SharedGets,
    names,
    plan::{GetPlanner, Keep, PlannedGet},
    store::StagingStore,
};

/// The time that the store has before the sender is asked.
pub(crate) const PEER_AFTER: Duration = Duration::from_secs(1);
const PEER_DEADLINE: Duration = Duration::from_secs(5);
/// The time for all GETs of one call.
const STORE_DEADLINE: Duration = Duration::from_secs(20);
/// The GETs in flight for one call.
const GETS_MAX: usize = 16;
/// The references in one request to another broker.
const PEER_REFERENCES_MAX: usize = 1_024;
/// The payload bytes in its answer, unless that has a single payload.
const PEER_BYTES_MAX: u64 = 4 << 20;

type Payloads = BTreeMap<Reference, Bytes>;

/// Whether one broker may ask another for these payloads in one request.
pub(crate) fn fits_one_answer(references: usize, bytes: u64) -> bool {
    references <= 1 || (references <= PEER_REFERENCES_MAX && bytes <= PEER_BYTES_MAX)
}

pub(crate) struct Resolver {
    store: Arc<StagingStore>,
    cache: Arc<BlockCache>,
    gets: Arc<SharedGets>,
    planner: Mutex<GetPlanner>,
    /// Apart from that of the GETs, which a store that hangs fills.
    peer_buffer: ByteBudget,
}

impl Resolver {
    pub(crate) fn new(
        config: &DisklessConfig,
        store: Arc<StagingStore>,
        cache: Arc<BlockCache>,
    ) -> Self {
        Self {
            gets: SharedGets::new(config.buffer_bytes, Arc::clone(&store), Arc::clone(&cache)),
            // A whole object must fit into the cache, also during the memory alarm.
            planner: Mutex::new(GetPlanner::new((config.cache_bytes / 4).min(config.buffer_bytes))),
            peer_buffer: ByteBudget::new(config.buffer_bytes / 2),
            store,
            cache,
        }
    }

    /// See [`Staging::resolve`](geminga_managed_ledger::staging::Staging::resolve).
    pub(crate) async fn resolve(
        &self,
        references: &[Reference],
        purpose: Purpose<'_>,
    ) -> Result<Vec<Bytes>, ResolveError> {
        let cached = Vec::from_iter(references.iter().map(|reference| match purpose {
            Purpose::Offload => None,
            _ => self.accept(reference, &self.cache.payload(reference)?, purpose),
        }));
        let missing = references.iter().zip(&cached).filter(|(_, cached)| cached.is_none());
        let mut missing = Vec::from_iter(missing.map(|(reference, _)| *reference));
        if missing.is_empty() {
            return Ok(cached.into_iter().flatten().collect());
        }
        missing.sort_unstable();
        missing.dedup();
        let fetched = match purpose {
            Purpose::Relay(address) => self.read_relayed(&missing, address).boxed().await,
            _ => self.read_store(&missing, purpose).boxed().await,
        };
        let fetched = fetched.inspect_err(|error| {
            self.store.metrics.failed_reads.inc();
            tracing::debug!(%error, ?purpose, "staged payloads cannot be read");
        })?;
        let payloads = references.iter().zip(cached).map(|(reference, cached)| {
            cached.or_else(|| fetched.get(reference).cloned()).ok_or_else(|| damaged(reference))
        });
        payloads.collect()
    }

    /// The payload, if these bytes pass its checksum. Otherwise the cache forgets them.
    fn accept(&self, reference: &Reference, bytes: &[u8], purpose: Purpose<'_>) -> Option<Bytes> {
        let payload = checked_copy(reference, bytes);
        match payload {
            None => self.cache.forget(reference),
            Some(_) if purpose != Purpose::Offload => self.cache.add_payload(reference),
            Some(_) => {}
        }
        payload
    }

    async fn read_relayed(
        &self,
        references: &[Reference],
        address: &str,
    ) -> Result<Payloads, ResolveError> {
        let mut of_store = pin!(self.read_store(references, Purpose::Relay(address)));
        let mut of_peer = pin!(self.read_peer(references, address));
        let first = match self.store.is_failing() {
            true => Either::Right(of_peer.as_mut().await),
            false => match timeout(PEER_AFTER, &mut of_store).await {
                Ok(read) => Either::Left(read),
                Err(_) => match select(&mut of_store, &mut of_peer).await {
                    Either::Left((read, _)) => Either::Left(read),
                    Either::Right((read, _)) => Either::Right(read),
                },
            },
        };
        let payloads = match first {
            Either::Left(Ok(payloads)) => return Ok(payloads),
            // No ledger may refer to an object that is lost, so its payloads must not be found.
            Either::Left(Err(lost @ ResolveError::Damaged(_))) => return of_peer.await.ok_or(lost),
            Either::Left(Err(error)) => of_peer.await.ok_or(error)?,
            Either::Right(Some(payloads)) => payloads,
            Either::Right(None) => return of_store.await,
        };
        for (reference, payload) in &payloads {
            self.cache.insert(Block::of(reference), payload.clone(), Keep::Recent, &[*reference]);
        }
        Ok(payloads)
    }

    async fn read_store(
        &self,
        references: &[Reference],
        purpose: Purpose<'_>,
    ) -> Result<Payloads, ResolveError> {
        let now_ms = self.store.cluster.now_ms();
        let planned = self.planner.lock().plan(references, purpose, now_ms);
        let reads =
            Vec::from_iter(planned.into_iter().map(|get| self.read_block(get, purpose).boxed()));
        let all = async {
            let (mut reads, mut payloads) =
                (stream::iter(reads).buffer_unordered(GETS_MAX), Payloads::new());
            while let Some(read) = reads.next().await {
                payloads.extend(read?);
            }
            Ok(payloads)
        };
        let late = |_| {
            ResolveError::Unavailable(format!(
                "staging objects were not read within {STORE_DEADLINE:?}"
            ))
        };
        timeout(STORE_DEADLINE, all).await.map_err(late)?
    }

    async fn read_block(
        &self,
        get: PlannedGet,
        purpose: Purpose<'_>,
    ) -> Result<Payloads, ResolveError> {
        let bytes = self.gets.get(get.block, get.keep, purpose).await?;
        let mut payloads = Payloads::new();
        for reference in get.references {
            let place = Block::of(&reference);
            let first = get.block.slice(&bytes, place).ok_or_else(|| damaged(&reference))?;
            let payload = match self.accept(&reference, &first, purpose) {
                Some(payload) => payload,
                // The damage may have happened on the way.
                None => {
                    let second = self.gets.get(place, Keep::Nothing, purpose).await?;
                    checked_copy(&reference, &second).ok_or_else(|| damaged(&reference))?
                }
            };
            payloads.insert(reference, payload);
        }
        Ok(payloads)
    }

    /// None unless that broker gives all of them in time.
    async fn read_peer(&self, mut references: &[Reference], address: &str) -> Option<Payloads> {
        let all = async {
            let mut payloads = Payloads::new();
            while !references.is_empty() {
                let (count, bytes) = first_request(references);
                let (asked, rest) = references.split_at(count);
                references = rest;
                let _permit = self.peer_buffer.acquire(bytes).await;
                self.store.metrics.peer_reads.inc();
                let answer = self.store.cluster.read_peer(address, asked).await;
                let log = |why: &String| {
                    tracing::debug!(address, why, "a broker gave no staged payloads")
                };
                let mut answer = answer.inspect_err(log).ok()?.into_iter();
                for reference in asked {
                    payloads.insert(*reference, checked_copy(reference, &answer.next()?)?);
                }
            }
            Some(payloads)
        };
        timeout(PEER_DEADLINE, all).await.ok()?
    }
}

/// The number and the bytes of the first payloads that fit one answer.
fn first_request(references: &[Reference]) -> (usize, u64) {
    let (mut count, mut bytes) = (0, 0);
    while let Some(next) = references.get(count)
        && fits_one_answer(count + 1, bytes + u64::from(next.length))
    {
        (count, bytes) = (count + 1, bytes + u64::from(next.length));
    }
    (count, bytes)
}

fn damaged(reference: &Reference) -> ResolveError {
    let (name, range) = (names::name(reference.object), reference.range());
    ResolveError::Damaged(format!("bytes {range:?} of object {name} fail their checksum"))
}
