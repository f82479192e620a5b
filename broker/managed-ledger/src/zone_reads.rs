//! Reads batches of another broker's segment from the bookies of this broker's zone. The owner has decided that the reader gets them,
//! and has named their entries. A confirmed entry never changes, so nothing here can be stale.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use geminga_ledger::{LedgerMetadata, bookie_rpc::EntryRange};
use geminga_metadata::keys;
use geminga_proto::{
    ids::{EntryId, LedgerId, Offset},
    internal::v1::StoredRun,
};
use geminga_runtime::boxed;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::{
    cache::Tail,
    entry_header::{self, Body},
    error::ReadError,
    factory::ManagedLedgers,
    read::resolve,
    resources::Resources,
    staging::Purpose,
    types::StoredBatch,
};

/// A ledger that nobody has read for this long is forgotten.
const KEPT: Duration = Duration::from_secs(20);
const METADATA_MAX: Duration = Duration::from_secs(3);
const READ_BYTES_MAX: usize = 4 << 20;

/// The ledgers that are being read.
#[derive(Debug, Default)]
pub struct ZoneReads(Arc<Mutex<BTreeMap<LedgerId, SharedLedger>>>);

type SharedLedger = Arc<tokio::sync::Mutex<FollowedLedger>>;

#[derive(Debug)]
struct FollowedLedger {
    /// With the owner's hash at the time of its read.
    metadata: Option<(u32, Arc<LedgerMetadata>)>,
    /// The newest batches that were read, and their end.
    tail: Tail,
    end: u64,
    is_used: bool,
}

impl ManagedLedgers {
    /// This broker's zone; empty if it is unknown.
    #[must_use]
    pub fn zone(&self) -> &str {
        self.0.client.zone()
    }
}

impl ZoneReads {
    /// All batches of the run. The readers at a ledger's end share one read. Cancel-safe.
    ///
    /// # Errors
    /// [`ReadError::Unavailable`]: only the owner judges whether something is trimmed or damaged.
    #[boxed]
    pub async fn read(
        &self,
        ledgers: &ManagedLedgers,
        run: &StoredRun,
    ) -> Result<Vec<StoredBatch>, ReadError> {
        let resources = &ledgers.0;
        let shared = self.ledger(resources, LedgerId(run.ledger));
        let mut ledger = shared.lock().await;
        ledger.is_used = true;
        let (mut cached, mut next) = (Vec::new(), Offset(run.from));
        while let Some(batch) = ledger.tail.get(next) {
            next = batch.end();
            cached.push(Arc::unwrap_or_clone(batch));
            if next.0 >= run.until {
                return Ok(cached);
            }
        }
        let metadata = match ledger.metadata.take().filter(|(hash, _)| *hash == run.metadata_hash) {
            Some((_, metadata)) => metadata,
            None => read_metadata(resources, LedgerId(run.ledger)).await?,
        };
        ledger.metadata = Some((run.metadata_hash, Arc::clone(&metadata)));
        // Each cached batch is an entry.
        let rest =
            StoredRun { first_entry: run.first_entry + cached.len() as u64, from: next.0, ..*run };
        // A reader of the backlog neither holds up those at the end nor evicts their batches.
        let mut ledger = (run.until > ledger.end && !metadata.is_closed()).then_some(ledger);
        for batch in read_batches(resources, &metadata, &rest).await? {
            if let Some(ledger) = ledger.as_mut().filter(|ledger| batch.base_offset.0 >= ledger.end)
            {
                ledger.end = batch.end().0;
                ledger.tail.insert(batch.clone());
            }
            cached.push(batch);
        }
        resources.metrics.cache_bytes.set(resources.tails.bytes() as i64);
        Ok(cached)
    }

    fn ledger(&self, resources: &Arc<Resources>, id: LedgerId) -> SharedLedger {
        let mut all = self.0.lock();
        if let Some(known) = all.get(&id) {
            return Arc::clone(known);
        }
        let tail = Tail::new(
            Arc::clone(&resources.tails),
            resources.views.fetch_add(1, Ordering::Relaxed),
        );
        let ledger = FollowedLedger { metadata: None, tail, end: 0, is_used: true };
        let shared = Arc::new(tokio::sync::Mutex::new(ledger));
        all.insert(id, Arc::clone(&shared));
        let (table, kept, own) = (Arc::clone(&self.0), Arc::clone(&shared), Arc::clone(resources));
        resources.tasks.spawn("zone reads", async move {
            own.tasks.token().run_until_cancelled(until_unused(kept)).await;
            table.lock().remove(&id);
            own.metrics.cache_bytes.set(own.tails.bytes() as i64);
        });
        shared
    }
}

async fn until_unused(shared: SharedLedger) {
    loop {
        sleep(KEPT).await;
        let mut ledger = shared.lock().await;
        ledger.tail.expire();
        if !std::mem::take(&mut ledger.is_used) {
            return;
        }
    }
}

async fn read_metadata(
    resources: &Resources,
    id: LedgerId,
) -> Result<Arc<LedgerMetadata>, ReadError> {
    let read = async {
        resources.client.find_near_bookies().await;
        resources.store.get(&keys::ledger(id)).await
    };
    let answer = timeout(METADATA_MAX, read).await;
    let answer = answer.map_err(|_| unavailable("the metadata store does not answer"))?;
    let found =
        answer.map_err(unavailable)?.1.ok_or_else(|| unavailable("the ledger was deleted"))?;
    Ok(Arc::new(LedgerMetadata::from_key_value(&found).map_err(unavailable)?.value))
}

async fn read_batches(
    resources: &Resources,
    metadata: &LedgerMetadata,
    run: &StoredRun,
) -> Result<Vec<StoredBatch>, ReadError> {
    let reader = resources.client.reader(metadata.id);
    let mut range = EntryRange { first: EntryId(run.first_entry), last: EntryId(run.last_entry) };
    let (mut batches, mut next) = (Vec::new(), run.from);
    let (mut references, mut places) = (Vec::new(), Vec::new());
    while next < run.until && range.first <= range.last {
        for entry in reader.read_near(metadata, range, READ_BYTES_MAX).await.map_err(unavailable)? {
            range.first = entry.id.next();
            // Copied, because the cache would keep the whole receive buffer alive.
            let copy = Bytes::copy_from_slice(&entry.payload.to_bytes());
            let (mut header, body) =
                entry_header::decode_stored(&copy.into()).map_err(unavailable)?;
            if header.count > 0 && header.base_offset == next && next < run.until {
                next += u64::from(header.count);
                header.staged = None;
                let payload = match body {
                    Body::Payload(payload) => payload,
                    Body::Reference(reference) => {
                        references.push(reference);
                        places.push(batches.len());
                        Bytes::new()
                    }
                };
                batches.push(StoredBatch {
                    base_offset: Offset(header.base_offset),
                    header,
                    payload,
                });
            }
        }
    }
    if next != run.until {
        return Err(unavailable(format!(
            "offset {next} is not in the entries that the owner named"
        )));
    }
    let payloads = resolve(resources, &references, Purpose::Consumer).await.map_err(unavailable)?;
    let mut payloads = payloads.into_iter();
    for place in places {
        batches[place].payload =
            payloads.next().ok_or_else(|| unavailable("a payload is missing"))?;
    }
    Ok(batches)
}

fn unavailable(why: impl std::fmt::Display) -> ReadError {
    ReadError::Unavailable(why.to_string())
}
