//! Limits the large batches that are between storage and a socket. A read gets one batch whatever its share of the budget, so
//! without this limit every segment with a backlog would have several of them in memory.
//!
//! Such a read waits for a turn, which ends when the connection has written the payload. A turn also expires, and a subscription
//! holds at most half of the bytes, so neither a consumer that does not read nor slow storage stops other reads.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use geminga_proto::ids::{SubscriptionId, TopicId};
use geminga_runtime::{budget::ByteBudget, tasks::Tasks};
use parking_lot::Mutex;
use tokio::{sync::oneshot, time::timeout};

const TURN_MAX: Duration = Duration::from_millis(500);
/// A larger batch is likely to exceed the share of its read.
const SMALL_BATCH_BYTES_MAX: u64 = 1 << 20;

pub(crate) fn is_large(batch_bytes: u64) -> bool {
    batch_bytes > SMALL_BATCH_BYTES_MAX
}

/// A subscription, or all readers of a topic that have none.
type Holder = (TopicId, Option<SubscriptionId>);

#[derive(Debug)]
pub(crate) struct LargeReads {
    all: ByteBudget,
    halves: Mutex<BTreeMap<Holder, Arc<ByteBudget>>>,
    tasks: Tasks,
}

/// The turn of a read. It ends when this value and the payloads attached to it are dropped.
pub(crate) struct Turn(Option<Arc<oneshot::Sender<()>>>);

struct Attached {
    payload: Bytes,
    _turn: Turn,
}

impl AsRef<[u8]> for Attached {
    fn as_ref(&self) -> &[u8] {
        &self.payload
    }
}

impl LargeReads {
    pub(crate) fn new(bytes_max: u64, tasks: Tasks) -> Self {
        Self { all: ByteBudget::new(bytes_max), halves: Mutex::default(), tasks }
    }

    /// Waits until a batch of this size may be read; a small one never waits. Cancel-safe.
    pub(crate) async fn turn(&self, holder: Holder, batch_bytes: u64) -> Turn {
        if !is_large(batch_bytes) {
            return Turn(None);
        }
        let (all, half) = (self.all.clone(), self.half_of(holder));
        let (grant, granted) = oneshot::channel();
        // A task holds the bytes, so that they come back even if the caller is not polled.
        self.tasks.spawn("large read", async move {
            let of_half = half.acquire(batch_bytes).await;
            let _of_all = all.acquire(of_half.bytes()).await;
            let (turn, ended) = oneshot::channel();
            drop(grant.send(Arc::new(turn)));
            let _ended_or_expired = timeout(TURN_MAX, ended).await;
        });
        Turn(granted.await.ok())
    }

    fn half_of(&self, holder: Holder) -> Arc<ByteBudget> {
        let mut halves = self.halves.lock();
        halves.retain(|_, half| Arc::strong_count(half) > 1);
        let half = || Arc::new(ByteBudget::new(self.all.total() / 2));
        Arc::clone(halves.entry(holder).or_insert_with(half))
    }
}

impl Turn {
    /// Makes the turn last as long as this payload and its slices, if the payload is large.
    pub(crate) fn attach(&self, payload: &mut Bytes) {
        if self.0.is_some() && is_large(payload.len() as u64) {
            let _turn = Self(self.0.clone());
            *payload = Bytes::from_owner(Attached { payload: std::mem::take(payload), _turn });
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
    use tokio::time::Instant;

    use super::*;

    const BATCH: u64 = 2 << 20;
    const ONE: Holder = (TopicId(1), Some(SubscriptionId(1)));
    const OTHER: Holder = (TopicId(1), Some(SubscriptionId(2)));

    #[tokio::test(start_paused = true)]
    async fn a_batch_beyond_the_whole_budget_is_read_and_the_next_one_waits_until_it_is_written() {
        let (reads, began) = (LargeReads::new(BATCH / 2, Tasks::new("test")), Instant::now());
        let mut payload = Bytes::from(vec![7; BATCH as usize]);
        reads.turn(ONE, BATCH).await.attach(&mut payload);
        let unwritten = payload.slice(1..);
        drop(payload);
        let mut next = Box::pin(reads.turn(ONE, BATCH));
        assert!(timeout(TURN_MAX / 2, &mut next).await.is_err());
        assert!(reads.turn(ONE, 1_000).now_or_never().is_some());
        drop(unwritten);
        next.await;
        assert!(began.elapsed() < TURN_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn a_subscription_that_reads_nothing_delays_no_other_and_its_turns_expire() {
        let (reads, began) = (LargeReads::new(4 * BATCH, Tasks::new("test")), Instant::now());
        let mut segments: FuturesUnordered<_> = (0..32).map(|_| reads.turn(ONE, BATCH)).collect();
        let mut unread = vec![segments.next().await, segments.next().await];
        assert!(timeout(TURN_MAX / 2, segments.next()).await.is_err());
        for _ in 0..100 {
            reads.turn(OTHER, BATCH).await;
        }
        assert!(began.elapsed() < TURN_MAX);
        while let Some(turn) = segments.next().await {
            unread.push(Some(turn));
        }
        assert_eq!(unread.len(), 32);
    }
}
