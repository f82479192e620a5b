//! A byte budget for backpressure: bytes are taken when work is accepted, and released when it completes.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
};

use tokio::{sync::oneshot, task::coop::consume_budget};

use crate::counts::GlobalMutex;

/// A bounded number of bytes, handed out first come first served. Clones share one budget. It takes no lock while nobody waits.
#[derive(Clone)]
pub struct ByteBudget(Arc<Shared>);

/// A release raises `free` and then reads `has_waiters`; a waiter sets that and then reads `free`. So one of them serves the queue.
#[derive(Default)]
struct Shared {
    total: u64,
    free: AtomicU64,
    /// It changes only under the lock of `queue`.
    has_waiters: AtomicBool,
    tickets: AtomicU64,
    /// The bytes that each waiter needs, by its ticket.
    queue: GlobalMutex<BTreeMap<u64, (u64, oneshot::Sender<Permit>)>>,
}

/// A place in the queue, until it is dropped.
struct Ticket<'a>(&'a ByteBudget, u64);

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let waiter = self.0.0.queue.lock().remove(&self.1);
        if waiter.is_some() {
            self.0.serve();
        }
    }
}

impl fmt::Debug for ByteBudget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ByteBudget({} of {})", self.in_use(), self.total())
    }
}

impl ByteBudget {
    /// A budget of `bytes`, held between 1 byte and 4 GiB - 1: a single request may take all of it.
    #[must_use]
    pub fn new(bytes: u64) -> Self {
        let total = bytes.clamp(1, u64::from(u32::MAX));
        Self(Arc::new(Shared { total, free: AtomicU64::new(total), ..Shared::default() }))
    }

    /// Waits until `bytes` are free and takes them. A request beyond the total takes the whole budget, so that a large request
    /// waits for its turn instead of for ever; one of 0 bytes takes 1, so that empty things are bounded too. Requests are served
    /// in order, so that small ones do not starve a large one.
    ///
    /// Cancel-safe: a dropped wait takes nothing and loses its place.
    pub async fn acquire(&self, bytes: u64) -> Permit {
        consume_budget().await;
        if let Some(permit) = self.try_acquire(bytes) {
            return permit;
        }
        let (grant, mut granted) = oneshot::channel();
        let _ticket = self.enqueue(bytes, grant);
        (&mut granted).await.expect("a waiter leaves the queue only with its permit")
    }

    /// Takes `bytes` (clamped as in [`Self::acquire`]) if they are free now and nobody waits for them.
    #[must_use]
    pub fn try_acquire(&self, bytes: u64) -> Option<Permit> {
        if self.0.has_waiters.load(SeqCst) { None } else { self.take(bytes) }
    }

    /// Bytes taken now, including what is already set aside for the first one that waits.
    #[must_use]
    pub fn in_use(&self) -> u64 {
        let free = if self.0.has_waiters.load(SeqCst) { 0 } else { self.0.free.load(SeqCst) };
        self.0.total - free
    }

    /// All bytes of the budget.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.0.total
    }

    fn take(&self, bytes: u64) -> Option<Permit> {
        let (bytes, mut free) = (bytes.clamp(1, self.0.total), self.0.free.load(SeqCst));
        loop {
            match self.0.free.compare_exchange(free, free.checked_sub(bytes)?, SeqCst, SeqCst) {
                Ok(_) => return Some(Permit { budget: self.clone(), bytes }),
                Err(changed) => free = changed,
            }
        }
    }

    fn enqueue(&self, bytes: u64, grant: oneshot::Sender<Permit>) -> Ticket<'_> {
        let mut queue = self.0.queue.lock();
        let number = self.0.tickets.fetch_add(1, SeqCst);
        queue.insert(number, (bytes, grant));
        self.0.has_waiters.store(true, SeqCst);
        drop(queue);
        self.serve();
        Ticket(self, number)
    }

    /// Gives the free bytes to the waiters, in order.
    fn serve(&self) {
        while self.0.has_waiters.load(SeqCst) {
            let mut queue = self.0.queue.lock();
            let served = queue.first_entry().and_then(|first| {
                let permit = self.take(first.get().0)?;
                Some((first.remove().1, permit))
            });
            self.0.has_waiters.store(!queue.is_empty(), SeqCst);
            drop(queue);
            let Some((grant, permit)) = served else { return };
            drop(grant.send(permit));
        }
    }
}

/// Bytes taken from a [`ByteBudget`]; dropping it gives them back.
#[derive(Debug)]
pub struct Permit {
    budget: ByteBudget,
    bytes: u64,
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.budget.0.free.fetch_add(self.bytes, SeqCst);
        self.budget.serve();
    }
}

impl Permit {
    /// Bytes it holds.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Gives back all but `bytes`; keeps everything if it holds no more than that.
    pub fn shrink_to(&mut self, bytes: u64) {
        drop(self.split(self.bytes().saturating_sub(bytes)));
    }

    /// Splits off a permit of at most `bytes`.
    #[must_use]
    pub fn split(&mut self, bytes: u64) -> Self {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        Self { budget: self.budget.clone(), bytes }
    }

    /// Adds another permit's bytes to this one.
    ///
    /// # Panics
    /// When the permits come from different budgets.
    pub fn merge(&mut self, mut other: Self) {
        assert!(Arc::ptr_eq(&self.budget.0, &other.budget.0), "permits of different budgets");
        self.bytes += std::mem::take(&mut other.bytes);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;
    use tokio::time::timeout;

    use super::*;

    const SHORT: Duration = Duration::from_millis(10);

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_until_bytes_come_back() {
        let budget = ByteBudget::new(100);
        let first = budget.acquire(80).await;
        assert!(timeout(SHORT, budget.acquire(30)).await.is_err());
        assert_eq!(budget.in_use(), 80, "a cancelled wait holds nothing");
        drop(first);
        assert_eq!(budget.acquire(30).await.bytes(), 30);
        assert_eq!(budget.in_use(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_larger_than_the_budget_gets_all_of_it() {
        let budget = ByteBudget::new(100);
        assert_eq!(budget.acquire(1 << 40).await.bytes(), 100);
    }

    #[tokio::test(start_paused = true)]
    async fn small_requests_do_not_overtake_a_large_one() {
        let budget = ByteBudget::new(100);
        let first = budget.acquire(60).await;
        let mut large = Box::pin(budget.acquire(90));
        assert!(timeout(SHORT, &mut large).await.is_err());
        assert!(budget.try_acquire(10).is_none(), "the large one is first");
        assert!(timeout(SHORT, budget.acquire(10)).await.is_err());
        drop(first);
        assert_eq!(large.await.bytes(), 90);
    }

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_wait_serves_the_next_and_returns_what_it_was_granted() {
        let budget = ByteBudget::new(100);
        let _first = budget.acquire(60).await;
        let (mut large, mut small) = (Box::pin(budget.acquire(90)), Box::pin(budget.acquire(10)));
        assert!(timeout(SHORT, &mut large).await.is_err());
        assert!(timeout(SHORT, &mut small).await.is_err());
        drop(large);
        assert_eq!(budget.in_use(), 70);
        drop(small);
        assert_eq!(budget.in_use(), 60);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn no_release_is_missed_between_threads() {
        let (budget, tasks) = (ByteBudget::new(10), crate::tasks::Tasks::new("owner"));
        for bytes in 3..9 {
            let budget = budget.clone();
            tasks.spawn("taker", async move {
                for _ in 0..5_000 {
                    drop(budget.acquire(bytes).await);
                }
            });
        }
        timeout(Duration::from_secs(60), tasks.idle()).await.expect("all are served");
        assert_eq!((budget.in_use(), tasks.panicked()), (0, 0));
    }

    #[test]
    fn empty_requests_are_bounded_too() {
        let budget = ByteBudget::new(1);
        let held = budget.try_acquire(0);
        assert!(held.is_some());
        assert!(budget.try_acquire(0).is_none());
    }

    proptest! {
        #[test]
        fn taken_and_split_permits_always_add_up(takes in prop::collection::vec((0u64..50, 0u64..50), 1..40)) {
            let budget = ByteBudget::new(400);
            let mut held = Vec::new();
            for (bytes, part) in takes {
                let Some(mut permit) = budget.try_acquire(bytes) else { continue };
                held.push(permit.split(part));
                if part % 3 == 0 { permit.shrink_to(part); }
                held.push(permit);
                prop_assert_eq!(budget.in_use(), held.iter().map(Permit::bytes).sum::<u64>());
                if part % 5 == 0 { held.remove(0); }
            }
            held.clear();
            prop_assert_eq!(budget.in_use(), 0);
        }
    }
}
