//! A cluster's metadata store, below all faults: it reports the namespace's role and the mirror's steps.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use geminga_metadata::{
    Key, KeyValue, LeaseId, MetadataStore, Op, Page, RangeRequest, Revision, SharedStore,
    StoreError, Txn, TxnOutcome, Watch, keys,
};
use geminga_proto::storage::v1::{ListValue, MirrorValue, NamespaceValue, mirror_value::Part};
use prost::Message;

use super::{super::NAMESPACE, Observer, script::MIRROR};
use crate::harness::checks::mirrors::{Fact, Side};

#[derive(Debug)]
pub(super) struct Watched {
    pub(super) inner: SharedStore,
    pub(super) side: Side,
    pub(super) observer: Arc<Observer>,
}

fn namespace_key() -> Key {
    Key(format!("namespaces/{NAMESPACE}").into())
}

pub(super) async fn read_namespace(store: &SharedStore) -> NamespaceValue {
    let (_, found) = store.get(&namespace_key()).await.expect("the store works");
    NamespaceValue::decode(found.expect("it exists").value).expect("a namespace")
}

/// The time at which the last complete round began. The lag does not tell, since it also begins anew with each change of sides.
pub(super) async fn complete_at_ms(store: &SharedStore) -> Option<u64> {
    let key = keys::mirror_part(MIRROR, keys::MIRROR_ROUND);
    let (_, found) = store.get(&key).await.expect("the store works");
    match MirrorValue::decode(found?.value).expect("a mirror's value").part? {
        Part::Round(round) => Some(round.complete_at_ms),
        _ => None,
    }
}

/// Leaves the store as if no broker had ever written that it is on standby. No broker may run.
pub(super) async fn forget_standby(store: &SharedStore) {
    let mut namespace = read_namespace(store).await;
    namespace.pairing.as_mut().expect("it is paired").is_standby = false;
    let mut txn = Txn::new().then(Op::put(namespace_key(), namespace.encode_to_vec()));
    let lists = RangeRequest { prefix: keys::segment_lists(), after: None, limit: 500, at: None };
    for found in store.range(lists).await.expect("the store works").items {
        let mut list = ListValue::decode(found.value).expect("a ledger list");
        if let Some(role) = &mut list.role {
            role.is_standby = false;
            txn = txn.then(Op::put(found.key, list.encode_to_vec()));
        }
    }
    store.txn(txn).await.expect("the store works");
}

impl Watched {
    fn report(&self, change: &Op) {
        if let Op::Put { key, value, .. } = change
            && *key == namespace_key()
            && let Some(pairing) = NamespaceValue::decode(&value[..]).expect("a namespace").pairing
        {
            let (side, is_writable, terms) = (self.side, !pairing.is_standby, pairing.terms.len());
            self.observer.history.note(format!("{side:?} stores {pairing:?}"));
            self.observer.tell(Fact::Role { side, is_writable, terms });
        }
    }
}

#[async_trait]
impl MetadataStore for Watched {
    async fn get(&self, key: &Key) -> Result<(Revision, Option<KeyValue>), StoreError> {
        self.inner.get(key).await
    }

    async fn get_many(
        &self,
        keys: &[Key],
    ) -> Result<(Revision, Vec<Option<KeyValue>>), StoreError> {
        self.inner.get_many(keys).await
    }

    async fn range(&self, request: RangeRequest) -> Result<Page, StoreError> {
        self.inner.range(request).await
    }

    async fn txn(&self, txn: Txn) -> Result<TxnOutcome, StoreError> {
        let changes = txn.changes.clone();
        let outcome = self.inner.txn(txn).await?;
        if !matches!(outcome, TxnOutcome::Conflict { .. }) {
            changes.iter().for_each(|change| self.report(change));
            let steps =
                [keys::namespaces(), keys::mirrors(), keys::topics(), keys::segment_lists()];
            if changes.iter().any(|op| steps.iter().any(|of| op.key().0.starts_with(&of.0))) {
                self.observer.step().await;
            }
        }
        Ok(outcome)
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
        self.inner.watch(prefix, from).await
    }
}
