//! A metadata store for auto-recovery tests that counts the ledgers read.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use async_trait::async_trait;
use geminga_metadata::{
    Key, KeyValue, LeaseId, MemoryStore, MetadataStore, Page, RangeRequest, Revision, StoreError,
    Txn, TxnOutcome, Watch, keys,
};

#[derive(Debug)]
pub(super) struct CountedStore {
    store: MemoryStore,
    ledgers_read: AtomicU64,
    /// New ledger watches succeed but report nothing.
    pub(super) is_mute: AtomicBool,
}

impl CountedStore {
    pub(super) fn new(store: MemoryStore) -> Self {
        Self { store, ledgers_read: 0.into(), is_mute: false.into() }
    }

    /// Ledgers read since the last call.
    pub(super) fn take(&self) -> u64 {
        self.ledgers_read.swap(0, Ordering::Relaxed)
    }

    fn count(&self, key: &Key) {
        self.ledgers_read.fetch_add(key.0.starts_with(b"ledgers/").into(), Ordering::Relaxed);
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
        let page = self.store.range(request).await?;
        page.items.iter().for_each(|item| self.count(&item.key));
        Ok(page)
    }

    async fn txn(&self, txn: Txn) -> Result<TxnOutcome, StoreError> {
        self.store.txn(txn).await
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
