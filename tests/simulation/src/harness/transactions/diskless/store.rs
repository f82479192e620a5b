//! A broker's way to the metadata store, on which pins are late and the generation is outdated. It also imitates two mutants.

use std::{
    sync::{Arc, OnceLock, atomic::Ordering},
    time::Duration,
};

use async_trait::async_trait;
use geminga_metadata::{
    Change, Key, KeyValue, LeaseId, MetadataStore, Op, Page, RangeRequest, Revision, SharedStore,
    StoreError, Txn, TxnOutcome, Watch, WatchError, keys,
};
use tokio::time::sleep;

use super::{Mutant, Stores};
use crate::harness::coverage::Seen;

/// The time after which a held pin reaches the store: several generations.
pub(super) const PIN_DELAY: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Delayed {
    pub(super) inner: SharedStore,
    pub(super) stores: Arc<Stores>,
    /// The state that a mutant saw at its first pin.
    pub(super) first_state: OnceLock<KeyValue>,
}

/// A watch that reports nothing while the brokers' generations are frozen.
struct Frozen {
    inner: Box<dyn Watch>,
    stores: Arc<Stores>,
    held: Option<Vec<Change>>,
}

#[async_trait]
impl Watch for Frozen {
    async fn next(&mut self) -> Result<Vec<Change>, WatchError> {
        if self.held.is_none() {
            self.held = Some(self.inner.next().await?);
        }
        while self.stores.freezes_generations.load(Ordering::Relaxed) {
            sleep(Duration::from_millis(500)).await;
        }
        Ok(self.held.take().unwrap_or_default())
    }
}

fn is_pin(key: &Key) -> bool {
    key.0.starts_with(&keys::staging_pins().0)
}

impl Delayed {
    /// Stores a correct pin, but answers that the ledger may refer to any generation, and that the generation has not risen.
    async fn pin_for_any_generation(
        &self,
        key: &Key,
        state: &KeyValue,
        pin: Option<&KeyValue>,
    ) -> Result<[Option<KeyValue>; 2], StoreError> {
        if pin.is_none() {
            let generation = state.value.first_chunk().copied().map_or(1, u64::from_be_bytes);
            let put = Op::put(key.clone(), (generation - 1).to_be_bytes().to_vec());
            self.inner.txn(Txn::new().then(put)).await?;
        }
        let any = KeyValue { key: key.clone(), value: vec![0; 8].into(), ..state.clone() };
        Ok([Some(self.first_state.get_or_init(|| state.clone()).clone()), Some(any)])
    }
}

#[async_trait]
impl MetadataStore for Delayed {
    async fn get(&self, key: &Key) -> Result<(Revision, Option<KeyValue>), StoreError> {
        self.inner.get(key).await
    }

    async fn get_many(
        &self,
        keys: &[Key],
    ) -> Result<(Revision, Vec<Option<KeyValue>>), StoreError> {
        let (revision, mut found) = self.inner.get_many(keys).await?;
        if self.stores.mutant == Some(Mutant::OldReferences)
            && let ([_, key, ..], [Some(state), pin, ..]) = (keys, &found[..])
            && is_pin(key)
        {
            let answer = self.pin_for_any_generation(key, state, pin.as_ref()).await?;
            found[..2].clone_from_slice(&answer);
        }
        Ok((revision, found))
    }

    async fn range(&self, request: RangeRequest) -> Result<Page, StoreError> {
        self.inner.range(request).await
    }

    async fn txn(&self, mut txn: Txn) -> Result<TxnOutcome, StoreError> {
        let pins = matches!(&txn.changes[..], [Op::Put { key, .. }] if is_pin(key));
        if pins && self.stores.mutant == Some(Mutant::NoComparison) {
            txn.compares.retain(|compare| *compare.key() != keys::staging_state());
        }
        if !pins || !self.stores.delays_pins.load(Ordering::Relaxed) {
            return self.inner.txn(txn).await;
        }
        self.stores.history.saw(Seen::StagingPinLate);
        let inner = self.inner.clone();
        self.stores.ether.spawn("late pin", async move {
            sleep(PIN_DELAY).await;
            let _nobody_waits = inner.txn(txn).await;
        });
        Err(StoreError::Unknown("the pin is on its way".to_owned()))
    }

    async fn grant_lease(&self, ttl: Duration) -> Result<LeaseId, StoreError> {
        self.inner.grant_lease(ttl).await
    }

    async fn keep_alive(&self, lease: LeaseId) -> Result<(), StoreError> {
        self.inner.keep_alive(lease).await
    }

    async fn revoke_lease(&self, lease: LeaseId) -> Result<(), StoreError> {
        self.inner.revoke_lease(lease).await
    }

    async fn watch(&self, prefix: &Key, from: Revision) -> Result<Box<dyn Watch>, StoreError> {
        let inner = self.inner.watch(prefix, from).await?;
        if *prefix != keys::staging_state() {
            return Ok(inner);
        }
        Ok(Box::new(Frozen { inner, stores: Arc::clone(&self.stores), held: None }))
    }
}
