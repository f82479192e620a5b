//! Allocates ids from counters in the store, and never reuses one ("Metadata").
//!
//! A counter's value is the next number, 8 bytes big-endian. A missing counter counts as 1, so 0 is never allocated. The cluster
//! generation goes into the high bits, so that a store restored from a backup cannot repeat an id.

use std::{fmt, ops::Range, sync::Arc, time::Duration};

use geminga_runtime::backoff::Backoff;
use tokio::{sync::Mutex, time::Instant};

use crate::{Compare, Key, KeyValue, Op, SharedStore, StoreError, Txn, TxnOutcome};

/// Numbers of one generation that a counter may give: 56 bits.
const COUNTER_MAX: u64 = (1 << 56) - 1;
/// The size of the range of ids that a cluster has once it is paired with another. Before that, it uses the first range (SB10).
pub const ID_RANGE: u64 = 1 << 32;
/// Tries of one call before it gives up; each lost one means that another process took a block, or an answer was lost.
const TRIES_MAX: u32 = 16;
/// The rest of a block is given up after this time, which is well before any of its ids can be retired (see [`crate::RetiredIds`]).
const BLOCK_LIFETIME: Duration = Duration::from_secs(12 * 3600);
/// The pause between two checks of [`IdBlocks::keep_ahead`].
const CHECK_EVERY: Duration = Duration::from_secs(10);

/// The first number of the id's range, whatever its generation.
#[must_use]
pub fn id_range_start(id: u64) -> u64 {
    (id & COUNTER_MAX) / ID_RANGE * ID_RANGE
}

/// Hands out ids from blocks, one store transaction per block. Clones share the block.
#[derive(Clone)]
pub struct IdBlocks {
    inner: Arc<Inner>,
}

struct Inner {
    store: SharedStore,
    counter: Key,
    block: u64,
    generation_base: u64,
    /// The unused ids of the block, and when it was taken.
    left: Mutex<(Range<u64>, Instant)>,
}

impl fmt::Debug for IdBlocks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IdBlocks").field("counter", &self.inner.counter).finish_non_exhaustive()
    }
}

impl IdBlocks {
    /// Ids of this counter in blocks of `block` (at least 1; 1,000 for ledgers), each with `generation_base` added.
    #[must_use]
    pub fn new(store: SharedStore, counter: Key, block: u64, generation_base: u64) -> Self {
        let block = block.max(1);
        let left = Mutex::new((0..0, Instant::now()));
        Self { inner: Arc::new(Inner { store, counter, block, generation_base, left }) }
    }

    /// The next id. Cancel-safe; a call dropped while it fetches a block may waste the block, but gives no id twice.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`] or `Unknown`: no id was taken, call again after a pause. `Refused`: the counter is
    /// used up or damaged.
    pub async fn next(&self) -> Result<u64, StoreError> {
        self.next_from(0).await
    }

    /// As [`Self::next`], but skips the numbers below `lowest`.
    ///
    /// # Errors
    /// The same.
    pub async fn next_from(&self, lowest: u64) -> Result<u64, StoreError> {
        let (left, taken) = &mut *self.inner.left.lock().await;
        if left.is_empty() || left.start < lowest || taken.elapsed() >= BLOCK_LIFETIME {
            (*left, *taken) = (self.inner.fetch(lowest).await?, Instant::now());
        }
        let id = left.next().expect("a fetched block is not empty");
        Ok(self.inner.generation_base + id)
    }

    /// Takes a new block whenever half of the ids or of the lifetime is used up, so that ids are at hand in an outage of the store.
    /// Runs until it is dropped.
    pub async fn keep_ahead(self) {
        loop {
            let (left, taken) = self.inner.left.lock().await.clone();
            let is_low = left.end - left.start <= self.inner.block / 2;
            if (is_low || taken.elapsed() >= BLOCK_LIFETIME / 2)
                && let Ok(block) = self.inner.fetch(0).await
            {
                *self.inner.left.lock().await = (block, Instant::now());
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }
}

impl Inner {
    async fn fetch(&self, lowest: u64) -> Result<Range<u64>, StoreError> {
        let mut backoff = Backoff::from_millis(10, 1_000);
        for _ in 0..TRIES_MAX {
            let (_, found) = self.store.get(&self.counter).await?;
            let (block, txn) = take(&self.counter, found.as_ref(), lowest, self.block)?;
            match self.store.txn(txn).await {
                Ok(TxnOutcome::Done(_)) => return Ok(block),
                // Another process took the block, or an earlier try without an answer did, which wastes it.
                Ok(TxnOutcome::Conflict { .. }) => {}
                // Only one transaction on this revision can land. If it is this one, late, its block is wasted.
                Err(StoreError::Unknown(_)) => {
                    tokio::time::sleep(backoff.next_pause()).await;
                }
                Err(error) => return Err(error),
            }
        }
        Err(StoreError::Unavailable(format!("counter {} is contended", self.counter)))
    }
}

/// One id, with the conditions and changes to merge into the transaction that uses it: the counter is a key that is never
/// deleted, so such a creation cannot land late a second time (MD3).
#[derive(Clone, Debug)]
pub struct NextId {
    /// The id, generation included. It is taken only if the transaction lands.
    pub id: u64,
    /// Compares and changes the counter.
    pub txn: Txn,
}

/// Reads a counter and prepares to take one id from it.
///
/// # Errors
/// As [`MetadataStore::get`](crate::MetadataStore::get); `Refused` when the counter is used up or damaged.
pub async fn next_id(
    store: &SharedStore,
    counter: &Key,
    generation_base: u64,
) -> Result<NextId, StoreError> {
    next_id_from(store, counter, generation_base, 0).await
}

/// As [`next_id`], but skips the numbers below `lowest`.
///
/// # Errors
/// The same.
pub async fn next_id_from(
    store: &SharedStore,
    counter: &Key,
    generation_base: u64,
    lowest: u64,
) -> Result<NextId, StoreError> {
    let (_, found) = store.get(counter).await?;
    let (block, txn) = take(counter, found.as_ref(), lowest, 1)?;
    Ok(NextId { id: generation_base + block.start, txn })
}

fn take(
    counter: &Key,
    found: Option<&KeyValue>,
    lowest: u64,
    count: u64,
) -> Result<(Range<u64>, Txn), StoreError> {
    let (next, condition) = match found {
        None => (1, Compare::Absent(counter.clone())),
        Some(found) => {
            let value = <[u8; 8]>::try_from(&found.value[..]).map_err(|_| {
                StoreError::Refused(format!("counter {counter} does not hold 8 bytes"))
            })?;
            let at = Compare::ModRevision(counter.clone(), found.mod_revision);
            (u64::from_be_bytes(value), at)
        }
    };
    let next = lowest.max(next);
    let end = next.checked_add(count).filter(|end| *end <= COUNTER_MAX);
    let end = end.ok_or_else(|| StoreError::Refused(format!("counter {counter} is used up")))?;
    let change = Op::put(counter.clone(), end.to_be_bytes().to_vec());
    Ok((next..end, Txn::new().when(condition).then(change)))
}

#[cfg(test)]
mod tests;
