//! Tenants, namespaces, topics and subscriptions in the metadata store.
//!
//! Every change is one transaction on the revisions read (MD1), carried to an end by [`geminga_metadata::commit`] (MD3).
//! Every creation also compares and changes a counter that is never deleted, so that it cannot land late, after a
//! deletion; every deletion of a container compares the counter that creations inside it change.
//!
//! The catalog knows no cursors, owners or ledgers. Those steps of a life cycle are in `lifecycle`.

mod compaction;
mod group_configs;
mod hub;
mod kafka_acls;
mod policies;
mod records;
mod settings;
mod subscriptions;
mod tenants;
mod told;
mod topics;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use geminga_metadata::{
    Cluster, Committed, Key, KeyValue, Op, RangeRequest, Revision, SharedStore, Standing,
    StoreError, Txn, commit, keys,
};
use geminga_proto::{ids::SegmentId, reason::Reason};
use geminga_runtime::clock::SharedClock;
use tokio::{
    sync::{Mutex, Semaphore},
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use crate::errors::{Refusal, provisional};

pub(crate) use hub::{Hub, Listed, SubscriptionKey};
pub(crate) use policies::TOPICS_PER_READ;
pub(crate) use policies::{BUILT_IN, Effective, Limit, PolicyChange, Scope, SetPolicies};
pub(crate) use records::Record;
pub(crate) use settings::{lease, settings, start_of, with_defaults};
pub(crate) use subscriptions::{Beginning, Start};
pub use subscriptions::{State, Subscription};
pub(crate) use tenants::{Namespace, Tenant};
pub(crate) use told::Told;
#[cfg(test)]
pub(crate) use topics::SegmentRange;
pub use topics::{NewTopic, Topic};

/// Counter of topic ids; changed by every topic creation.
const TOPICS: &str = "topics";
/// Counter of subscription ids; changed by every subscription creation.
const SUBSCRIPTIONS: &str = "subscriptions";
/// Changed by every creation of a tenant or namespace.
const TENANTS: &str = "tenants";

/// Tries of one change before it is given up as contended; each failed one means that another caller succeeded.
const TRIES_MAX: u32 = 32;
/// Time after which a change without an answer is told to the caller as of unknown outcome.
const COMMIT_DEADLINE: Duration = Duration::from_secs(10);
/// Time that the store has for a read before the mirror answers for it.
const MIRROR_AFTER: Duration = Duration::from_secs(1);
/// Time for a read while claims are provisional: callers soon hear that the store is away.
const PROVISIONAL_READ_MAX: Duration = Duration::from_millis(500);
/// Reads at the same time. When all clients come back at once they queue here, and not in the store in front of leases and claims.
const READS_MAX: usize = 64;
/// Time that a read waits for its turn.
const TURN_WITHIN: Duration = Duration::from_secs(5);

/// Access to the catalog. Clones share everything.
#[derive(Clone, Debug)]
pub(crate) struct Catalog {
    store: SharedStore,
    clock: SharedClock,
    cluster: Cluster,
    initial_list: fn(SegmentId) -> Op,
    cancel: CancellationToken,
    standing: Standing,
    /// Answers while the store is away.
    mirror: Option<Hub>,
    /// Creations of this broker compare one counter: they take turns, since at the same time they would only conflict.
    creating: Arc<Mutex<()>>,
    reading: Arc<Semaphore>,
}

/// One page of a listing.
#[derive(Clone, Debug)]
pub(crate) struct Listing<T> {
    /// In the order of their names.
    pub items: Vec<T>,
    /// Names the last item when more follow; empty at the end.
    pub next_page_token: String,
}

/// Which page of a listing is wanted.
#[derive(Clone, Debug, Default)]
pub(crate) struct PageRequest {
    /// At most so many items; 0 means the broker's limit.
    pub size: usize,
    /// From the page before; empty for the first.
    pub token: String,
}

impl Catalog {
    /// A catalog in this store. `initial_list` makes the list value of a new segment; `cancel` ends waiting changes.
    #[must_use]
    pub(crate) fn new(
        store: SharedStore,
        clock: SharedClock,
        cluster: Cluster,
        initial_list: fn(SegmentId) -> Op,
        cancel: CancellationToken,
    ) -> Self {
        Self {
            store,
            clock,
            cluster,
            initial_list,
            cancel,
            standing: Standing::always(),
            mirror: None,
            creating: Arc::default(),
            reading: Arc::new(Semaphore::new(READS_MAX)),
        }
    }

    /// The catalog changes nothing while these claims are provisional (O3).
    #[must_use]
    pub(crate) fn under(mut self, standing: Standing) -> Self {
        self.standing = standing;
        self
    }

    /// Clients find what this mirror knows while the store is away.
    #[must_use]
    pub(crate) fn beside(mut self, mirror: Hub) -> Self {
        self.mirror = Some(mirror);
        self
    }

    /// Whether changes may be made: the store confirmed this broker's claims a short while ago (O3).
    pub(crate) fn may_change(&self) -> bool {
        self.standing.confirmed()
    }

    /// The cluster as it was when the broker started.
    #[must_use]
    pub(crate) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Now, milliseconds since the Unix epoch.
    #[must_use]
    pub(crate) fn now_ms(&self) -> u64 {
        self.clock.now().0
    }

    /// How many bundles the cluster has.
    #[must_use]
    pub(crate) fn bundles(&self) -> u32 {
        self.cluster.bundles
    }

    /// The store below.
    #[must_use]
    pub(crate) fn store(&self) -> &SharedStore {
        &self.store
    }

    fn id_base(&self) -> u64 {
        self.cluster.generation_base_64()
    }

    async fn get<R: Record>(&self, key: &Key) -> Result<Option<(R, Revision)>, Refusal> {
        let (_, found) = self.read(self.store.get(key)).await?;
        found.map(|found| Ok((R::decode_value(&found)?, found.mod_revision))).transpose()
    }

    async fn read<T>(
        &self,
        read: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, Refusal> {
        let read = async {
            let busy = |_| StoreError::Unavailable("too many reads wait for it".to_owned());
            let _turn = timeout(TURN_WITHIN, self.reading.acquire()).await.map_err(busy)?;
            read.await
        };
        if self.may_change() {
            return Ok(read.await?);
        }
        match timeout(PROVISIONAL_READ_MAX, read).await {
            Ok(read) => Ok(read?),
            Err(_) => Err(provisional()),
        }
    }

    /// Reads for clients: from the store; from the mirror when the store does not answer, and at once while claims are
    /// provisional. So streams open on loaded segments however long the store is away. A hint: it decides no change (MD2).
    async fn found_or_seen<T>(
        &self,
        find: impl Future<Output = Result<T, Refusal>>,
        seen: impl Fn(&Hub) -> Option<T>,
    ) -> Result<T, Refusal> {
        let seen = || self.mirror.as_ref().and_then(&seen);
        if !self.may_change()
            && let Some(seen) = seen()
        {
            return Ok(seen);
        }
        let mut find = std::pin::pin!(find);
        let found = match timeout(MIRROR_AFTER, &mut find).await {
            Ok(found) => found,
            Err(_) => match seen() {
                Some(seen) => return Ok(seen),
                None => find.await,
            },
        };
        match found {
            Err(refusal) if refusal.reason == Reason::MetadataUnavailable => seen().ok_or(refusal),
            found => found,
        }
    }

    /// A number from a counter, with the transaction that takes it.
    async fn next_id(&self, counter: &str) -> Result<(u64, Txn), Refusal> {
        let key = keys::counter(counter);
        let next = self.read(geminga_metadata::next_id(&self.store, &key, self.id_base())).await?;
        Ok((next.id, next.txn))
    }

    /// The condition that a counter has not changed since this read.
    async fn unchanged(&self, counter: &str) -> Result<geminga_metadata::Compare, Refusal> {
        use geminga_metadata::Compare;
        let key = keys::counter(counter);
        let (_, found) = self.read(self.store.get(&key)).await?;
        Ok(match found {
            Some(found) => Compare::ModRevision(key, found.mod_revision),
            None => Compare::Absent(key),
        })
    }

    /// True when the transaction stands, false when a condition did not hold (which may be its own effect: the caller
    /// reads again and judges what it finds).
    pub(crate) async fn commit(&self, txn: &Txn) -> Result<bool, Refusal> {
        if !self.may_change() {
            return Err(provisional());
        }
        match timeout(COMMIT_DEADLINE, commit(&self.store, txn, &self.cancel)).await {
            Ok(Committed::Done(_)) => Ok(true),
            Ok(Committed::Conflict { .. }) => Ok(false),
            Ok(Committed::Refused(error)) => Err(error.into()),
            Ok(Committed::Undecided | Committed::Doubtful(_)) | Err(_) => Err(Refusal::new(
                Reason::DeadlineExceeded,
                "the metadata store did not answer in time; the change may still happen",
            )),
        }
    }

    async fn page<T>(
        &self,
        prefix: Key,
        after: Option<Key>,
        limit: usize,
        read: impl Fn(&KeyValue) -> Result<(T, String), Refusal>,
    ) -> Result<Listing<T>, Refusal> {
        let request = RangeRequest { prefix, after, limit, at: None };
        let page = self.read(self.store.range(request)).await?;
        let mut items = Vec::with_capacity(page.items.len());
        let mut last = String::new();
        for item in &page.items {
            let (value, name) = read(item)?;
            items.push(value);
            last = name;
        }
        let next_page_token = if page.more { last } else { String::new() };
        Ok(Listing { items, next_page_token })
    }

    async fn is_empty(&self, prefix: Key) -> Result<bool, Refusal> {
        let request = RangeRequest { prefix, after: None, limit: 1, at: None };
        let page = self.read(self.store.range(request)).await?;
        Ok(page.items.is_empty())
    }

    /// Keys below a prefix, counted page by page.
    async fn count(&self, prefix: Key) -> Result<usize, Refusal> {
        let mut count = 0;
        let mut after = None;
        loop {
            let request = RangeRequest { prefix: prefix.clone(), after, limit: 1_000, at: None };
            let page = self.read(self.store.range(request)).await?;
            count += page.items.len();
            match page.items.last() {
                Some(last) if page.more => after = Some(last.key.clone()),
                _ => return Ok(count),
            }
        }
    }
}

fn contended(what: &str) -> Refusal {
    Refusal::new(Reason::MetadataUnavailable, format!("{what} is being changed by many; try again"))
}

fn bad_token() -> Refusal {
    Refusal::request("page_token is not one that this listing gave")
}

fn put<R: Record>(key: Key, record: &R) -> Op {
    Op::put(key, Bytes::from(record.encode_value()))
}

#[cfg(test)]
mod tests;
