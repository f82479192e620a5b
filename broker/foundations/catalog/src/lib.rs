//! Tenants, namespaces, topics and subscriptions in the metadata store.
//!
//! Every change is one transaction, conditional on the revisions that were read (MD1), and driven to a definite outcome by
//! [`geminga_metadata::commit`] (MD3). Every creation also compares and changes a counter that is never deleted, so that it cannot
//! commit late, after a deletion. Every deletion of a container compares the counter that creations inside it change.
//!
//! The catalog knows nothing of cursors, owners or ledgers. Those steps are in the core's `lifecycle`.
//!
//! [`MetadataCache`] and [`PolicyCache`] follow the store, and are only hints (MD2). [`feature_level`] says what may be stored.

mod announced;
mod batch_notes;
mod changed_topics;
mod compaction;
mod coverage;
mod dead_letter_topics;
mod diskless_scopes;
mod earlier_ttls;
pub mod feature_level;
mod group_configs;
pub mod half;
mod kafka_acls;
mod leftovers;
mod memory;
mod metadata_cache;
mod mirrored;
mod policies;
mod policy_cache;
mod pulsar_policies;
pub mod queue_settings;
mod records;
mod retention;
mod schemas;
mod scope_settings;
mod settings;
mod splits;
mod standby;
mod subscriptions;
mod tenants;
mod termination;
mod topics;
pub mod totals;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use geminga_base::errors::{Refusal, provisional};
use geminga_metadata::{
    Cluster, Committed, Compare, Key, KeyValue, LeaseStatus, Op, RangeRequest, Revision,
    SharedStore, StoreError, Txn, commit, keys,
};
use geminga_proto::{ids::SegmentId, reason::Reason};
use geminga_runtime::{boxed, clock::SharedClock};
use tokio::{
    sync::{Mutex, Semaphore},
    time::timeout,
};
use tokio_util::sync::CancellationToken;

pub(crate) use self::memory::MetadataMemory;
pub use self::{
    announced::AnnouncedTopics,
    changed_topics::ChangedTopics,
    compaction::{cleanup_has, compaction_policy},
    coverage::SegmentCoverage,
    earlier_ttls::{EarlierTtls, TtlChange},
    leftovers::LeftoverTopic,
    memory::{MetadataCost, MetadataReservation},
    metadata_cache::{ListedTopic, MetadataCache, SubscriptionKey},
    mirrored::{
        CatalogContents, CatalogImportOutcome, CopyFence, MirrorPairings, PairingEdit, on_standby,
        topics_of_catalog,
    },
    policies::{
        BUILT_IN, ConfiguredPolicies, PolicyChange, PolicyLimit, PolicyScope, ResolvedPolicies,
        TOPICS_PER_READ, TRANSACTION_TIMEOUT_MS_MAX, TRANSACTIONS_MAX, inheriting,
    },
    policy_cache::{PolicyCache, PolicyRevisions},
    pulsar_policies::{AnnotatedPolicies, DelayPolicy, PulsarPolicies},
    records::CatalogRecord,
    retention::{LOG_RETENTION_MS, default_retention_ms, has_storage_policy},
    scope_settings::{AutoCreation, ScopeChange, ScopeSettings},
    settings::{lease, settings, settings_with_any_lease, start_of, with_defaults},
    standby::promoted,
    subscriptions::{
        DelayOwner, NewSubscriptionOptions, Start, State, Subscription, SubscriptionFlags,
    },
    tenants::{Namespace, Tenant},
    topics::{NewTopic, REPLICAS_MAX, SegmentRange, Topic},
};

/// Counter of topic ids; changed by every topic creation.
const TOPICS: &str = "topics";
/// Counter of subscription ids; changed by every subscription creation.
const SUBSCRIPTIONS: &str = "subscriptions";
/// Changed by every creation of a tenant or namespace.
const TENANTS: &str = "tenants";

/// Attempts for one change before it fails as contended; each failure means that another caller succeeded.
const TRIES_MAX: u32 = 32;
/// After this time without an answer, the caller learns that the outcome of its change is unknown.
const COMMIT_DEADLINE: Duration = Duration::from_secs(10);
/// The time that a background task waits for one read of the store.
pub const READ_DEADLINE: Duration = Duration::from_secs(10);
/// The time that the store has for a read before the cache answers instead.
const USE_CACHE_AFTER: Duration = Duration::from_secs(1);
/// The read timeout while claims are provisional, so that callers soon learn that the store is unavailable.
const PROVISIONAL_READ_MAX: Duration = Duration::from_millis(500);
/// Reads at the same time. When all clients come back at once they queue here, and not in the store in front of leases and claims.
const READS_MAX: usize = 64;
/// The longest wait of a read for a permit.
const TURN_WITHIN: Duration = Duration::from_secs(5);

geminga_runtime::thread_safe! {
    /// Access to the catalog. Clones share everything.
    #[derive(Clone, Debug)]
    pub struct Catalog {
        store: SharedStore,
        clock: SharedClock,
        cluster: Cluster,
        initial_list: fn(SegmentId) -> Op,
        cancel: CancellationToken,
        lease_status: LeaseStatus,
        /// Answers reads while the store is unavailable.
        cache: Option<MetadataCache>,
        /// Serializes this broker's creations of topics. They all compare one counter, so concurrent ones would only conflict.
        creating: Arc<Mutex<()>>,
        /// The same for subscriptions, which have a counter of their own.
        subscribing: Arc<Mutex<()>>,
        reading: Arc<Semaphore>,
        pairings: MirrorPairings,
    }
}

/// One page of a listing.
#[derive(Clone, Debug)]
pub struct ListingPage<T> {
    /// In the order of their names.
    pub items: Vec<T>,
    /// Names the last item when more follow; empty at the end.
    pub next_page_token: String,
}

/// Selects a page of a listing.
#[derive(Clone, Debug, Default)]
pub struct PageRequest {
    /// The maximum number of items; 0 means the broker's limit.
    pub size: usize,
    /// From the page before; empty for the first.
    pub token: String,
}

impl PageRequest {
    /// The key after which the page begins. `key_of` is none for a token of another listing.
    fn after(&self, key_of: impl FnOnce(&str) -> Option<Key>) -> Result<Option<Key>, Refusal> {
        match self.token.as_str() {
            "" => Ok(None),
            token => key_of(token).map(Some).ok_or_else(bad_token),
        }
    }
}

impl Catalog {
    /// A catalog in this store. `initial_list` creates the ledger list of a new segment; `cancel` ends pending changes.
    #[must_use]
    pub fn new(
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
            lease_status: LeaseStatus::always(),
            cache: None,
            creating: Arc::default(),
            subscribing: Arc::default(),
            reading: Arc::new(Semaphore::new(READS_MAX)),
            pairings: MirrorPairings::default(),
        }
    }

    /// The catalog changes nothing while these claims are provisional (O3).
    #[must_use]
    pub fn under(mut self, lease_status: LeaseStatus) -> Self {
        self.lease_status = lease_status;
        self
    }

    /// Serves reads for clients from this cache while the store is unavailable.
    #[must_use]
    pub fn beside(mut self, cache: MetadataCache) -> Self {
        self.cache = Some(cache);
        self
    }

    /// Whether changes may be made: the store confirmed this broker's claims a short while ago (O3).
    pub fn may_change(&self) -> bool {
        self.lease_status.confirmed()
    }

    /// The cluster as it was when the broker started.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Now, milliseconds since the Unix epoch.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.clock.now().0
    }

    /// The time since a time in milliseconds since the Unix epoch; zero if that is still ahead.
    #[must_use]
    pub fn time_since(&self, at_ms: u64) -> Duration {
        Duration::from_millis(self.now_ms().saturating_sub(at_ms))
    }

    /// The number of bundles in the cluster.
    #[must_use]
    pub fn bundles(&self) -> u32 {
        self.cluster.bundles
    }

    /// The underlying metadata store.
    #[must_use]
    pub fn store(&self) -> &SharedStore {
        &self.store
    }

    fn id_base(&self) -> u64 {
        self.cluster.generation_base_64()
    }

    async fn get<R: CatalogRecord>(&self, key: &Key) -> Result<Option<(R, Revision)>, Refusal> {
        let (_, found) = self.read(self.store.get(key)).await?;
        found.map(|found| Ok((R::decode_value(&found)?, found.mod_revision))).transpose()
    }

    pub async fn read<T>(
        &self,
        read: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, Refusal> {
        let read = async {
            let busy = |_| StoreError::Unavailable("too many reads are queued".to_owned());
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

    /// Reads for clients. It uses the store, but falls back to the cache if the store does not answer, and at once while claims are
    /// provisional. So streams can open on loaded segments during any outage of the store. The result is a hint, and decides no
    /// change (MD2).
    pub async fn found_or_seen<T>(
        &self,
        find: impl Future<Output = Result<T, Refusal>>,
        seen: impl Fn(&MetadataCache) -> Option<T>,
    ) -> Result<T, Refusal> {
        let seen = || self.cache.as_ref().and_then(&seen);
        if !self.may_change()
            && let Some(seen) = seen()
        {
            return Ok(seen);
        }
        let mut find = std::pin::pin!(find);
        let found = match timeout(USE_CACHE_AFTER, &mut find).await {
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

    /// The next number of a counter, with the transaction that allocates it.
    async fn next_id(&self, counter: &str) -> Result<(u64, Txn), Refusal> {
        let key = keys::counter(counter);
        let (lowest, condition) = (counter != TENANTS).then(|| self.lowest_id()).unzip();
        let next =
            geminga_metadata::next_id_from(&self.store, &key, self.id_base(), lowest.unwrap_or(0));
        let mut next = self.read(next).await?;
        next.txn.compares.extend(condition);
        Ok((next.id, next.txn))
    }

    /// The condition that a counter has not changed since this read.
    async fn unchanged(&self, counter: &str) -> Result<Compare, Refusal> {
        let key = keys::counter(counter);
        let (_, found) = self.read(self.store.get(&key)).await?;
        Ok(as_read(key, found.map(|found| found.mod_revision)))
    }

    /// As [`Self::commit`], also on standby. If a condition failed, it returns the values of all compared keys.
    async fn conflict_of(&self, txn: &Txn) -> Result<Option<Vec<Option<KeyValue>>>, Refusal> {
        Ok(self.outcome_of(txn).await?.err())
    }

    /// The revision of the change, or else what [`Self::conflict_of`] returns.
    async fn outcome_of(
        &self,
        txn: &Txn,
    ) -> Result<Result<Revision, Vec<Option<KeyValue>>>, Refusal> {
        if !self.may_change() {
            return Err(provisional());
        }
        match timeout(COMMIT_DEADLINE, commit(&self.store, txn, &self.cancel)).await {
            Ok(Committed::Done(revision)) => Ok(Ok(revision)),
            Ok(Committed::Conflict { found, .. }) => Ok(Err(found)),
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
    ) -> Result<ListingPage<T>, Refusal> {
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
        Ok(ListingPage { items, next_page_token })
    }

    async fn is_empty(&self, prefix: Key) -> Result<bool, Refusal> {
        let request = RangeRequest { prefix, after: None, limit: 1, at: None };
        let page = self.read(self.store.range(request)).await?;
        Ok(page.items.is_empty())
    }

    /// The number of keys below a prefix.
    async fn count(&self, prefix: Key) -> Result<usize, Refusal> {
        Ok(self.scan(prefix, |_| Ok(())).await?.len())
    }

    /// Reads all keys below a prefix, page by page.
    async fn scan<T>(
        &self,
        prefix: Key,
        read: impl Fn(&KeyValue) -> Result<T, Refusal>,
    ) -> Result<Vec<T>, Refusal> {
        let (mut all, mut after) = (Vec::new(), None);
        loop {
            let request = RangeRequest { prefix: prefix.clone(), after, limit: 1_000, at: None };
            let page = self.read(self.store.range(request)).await?;
            for item in &page.items {
                all.push(read(item)?);
            }
            match page.items.last() {
                Some(last) if page.more => after = Some(last.key.clone()),
                _ => return Ok(all),
            }
        }
    }
}

fn contended(what: &str) -> Refusal {
    Refusal::new(
        Reason::MetadataUnavailable,
        format!("too many concurrent changes to {what}; try again"),
    )
}

pub fn bad_token() -> Refusal {
    Refusal::request("invalid page_token: use one from the previous page of this listing")
}

fn put<R: CatalogRecord>(key: Key, record: &R) -> Op {
    Op::put(key, Bytes::from(record.encode_value()))
}

/// The transaction that writes a record, unless its key has changed since it was read at this revision.
fn put_if_unchanged<R: CatalogRecord>(key: Key, revision: Revision, record: &R) -> Txn {
    Txn::new().when(Compare::ModRevision(key.clone(), revision)).then(put(key, record))
}

/// The condition that a key still has this revision, or is still absent.
fn as_read(key: Key, revision: Option<Revision>) -> Compare {
    match revision {
        Some(revision) => Compare::ModRevision(key, revision),
        None => Compare::Absent(key),
    }
}

#[cfg(test)]
mod tests;

/// Whether an operator has confirmed the last restore (G3). False if the store does not say so in time. A restore restarts the
/// brokers, so one that started in a confirmed cluster need not ask.
#[boxed]
pub async fn is_confirmed(catalog: &Catalog) -> bool {
    let says_so = |cluster: &Cluster| cluster.generation == cluster.confirmed;
    if says_so(catalog.cluster()) {
        return true;
    }
    let read = timeout(READ_DEADLINE, catalog.store().get(&keys::cluster())).await;
    let Ok(Ok((_, Some(found)))) = read else { return false };
    Cluster::decode(&found.value).is_ok_and(|cluster| says_so(&cluster))
}
