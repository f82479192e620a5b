//! A metadata store for auto-recovery tests that counts transactions and the keys read, and whose answers a test can change.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use geminga_metadata::{
    Key, KeyValue, LeaseId, MemoryStore, MetadataStore, Page, RangeRequest, Revision, StoreError,
    Txn, TxnOutcome, Watch, keys,
};
use parking_lot::Mutex;

/// Runs a transaction in the place of the store.
pub(super) type OnTxn =
    Box<dyn FnMut(Txn) -> BoxFuture<'static, Result<TxnOutcome, StoreError>> + Send>;

pub(super) struct CountedStore {
    store: MemoryStore,
    /// Keys read, by the part before their first slash.
    read: Mutex<BTreeMap<Vec<u8>, u64>>,
    txns: AtomicU64,
    /// The time that a transaction takes.
    pub(super) txn_ms: AtomicU64,
    /// New ledger watches succeed but report nothing.
    pub(super) is_mute: AtomicBool,
    pub(super) on_txn: Mutex<Option<OnTxn>>,
    /// Values that range reads return instead of the stored ones.
    pub(super) replaced: Mutex<BTreeMap<Key, Bytes>>,
}

impl std::fmt::Debug for CountedStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("CountedStore")
    }
}

impl CountedStore {
    pub(super) fn new(store: MemoryStore) -> Self {
        Self {
            store,
            read: Mutex::default(),
            txns: 0.into(),
            txn_ms: 0.into(),
            is_mute: false.into(),
            on_txn: Mutex::default(),
            replaced: Mutex::default(),
        }
    }

    /// Ledgers read since the last call.
    pub(super) fn take(&self) -> u64 {
        self.take_read("ledgers")
    }

    /// Keys read below this prefix since the last call.
    pub(super) fn take_read(&self, prefix: &str) -> u64 {
        self.read.lock().remove(prefix.as_bytes()).unwrap_or(0)
    }

    /// Transactions since the last call.
    pub(super) fn take_txns(&self) -> u64 {
        self.txns.swap(0, Ordering::Relaxed)
    }

    fn count(&self, key: &Key) {
        let prefix: Vec<u8> = key.0.iter().copied().take_while(|byte| *byte != b'/').collect();
        *self.read.lock().entry(prefix).or_default() += 1;
    }
}

#[async_trait]
impl MetadataStore for CountedStore {
    async fn get(&self, key: &Key) -> Result<(Revision, Option<KeyValue>), StoreError> {
        self.count(key);
        self.store.get(key).await
    }

    async fn get_many(
        &self,
        keys: &[Key],
    ) -> Result<(Revision, Vec<Option<KeyValue>>), StoreError> {
        keys.iter().for_each(|key| self.count(key));
        self.store.get_many(keys).await
    }

    async fn range(&self, request: RangeRequest) -> Result<Page, StoreError> {
        let mut page = self.store.range(request).await?;
        for item in &mut page.items {
            self.count(&item.key);
            if let Some(value) = self.replaced.lock().get(&item.key) {
                item.value = value.clone();
            }
        }
        Ok(page)
    }

    async fn txn(&self, txn: Txn) -> Result<TxnOutcome, StoreError> {
        self.txns.fetch_add(1, Ordering::Relaxed);
        let takes = Duration::from_millis(self.txn_ms.load(Ordering::Relaxed));
        if !takes.is_zero() {
            tokio::time::sleep(takes).await;
        }
        let instead = self.on_txn.lock().as_mut().map(|on_txn| on_txn(txn.clone()));
        match instead {
            Some(outcome) => outcome.await,
            None => self.store.txn(txn).await,
        }
    }

    async fn grant_lease(&self, ttl: Duration) -> Result<LeaseId, StoreError> {
        self.store.grant_lease(ttl).await
    }

    async fn keep_alive(&self, lease: LeaseId) -> Result<(), StoreError> {
        self.store.keep_alive(lease).await
    }

    async fn revoke_lease(&self, lease: LeaseId) -> Result<(), StoreError> {
        self.store.revoke_lease(lease).await
    }

    async fn watch(&self, prefix: &Key, from: Revision) -> Result<Box<dyn Watch>, StoreError> {
        if *prefix == keys::ledgers() && self.is_mute.load(Ordering::Relaxed) {
            return self.store.watch(&keys::counter("never written"), from).await;
        }
        self.store.watch(prefix, from).await
    }
}
