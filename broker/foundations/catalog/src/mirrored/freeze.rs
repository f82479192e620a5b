//! No change of a namespace's catalog commits while it is on standby, except its mirror's (SB1).
//!
//! Each change compares the key `paired`, whose value the broker remembers. So only a change in a paired namespace has to read, and
//! compare, the namespace's record.

use geminga_base::errors::Refusal;
use geminga_managed_ledger::ManagedLedgers;
use geminga_metadata::{
    Compare, ID_RANGE, Key, KeyValue, Op, Revision, Txn, id_range_start, keys, keys::ParsedKey,
};
use geminga_proto::{
    ids::TopicId,
    key_hash::key_hash,
    names::NamespaceName,
    storage::v1::{NamespaceValue, PairedNamespaces},
};
use geminga_runtime::boxed;

use super::on_standby;
use crate::{Catalog, CatalogRecord, TRIES_MAX, as_read, contended, put, records::FORMAT};

/// The key `paired` as last read.
#[derive(Clone, Debug, Default)]
pub(super) struct Paired {
    revision: Option<Revision>,
    names: Vec<String>,
}

/// The first id of a paired cluster. Its ids stay below 2^53, so that JSON's numbers hold them.
pub(super) fn range_of(cluster_id: &str) -> u64 {
    const RANGES: u64 = (1 << 53) / ID_RANGE - 1;
    (1 + u64::from(key_hash(cluster_id.as_bytes())) % RANGES) * ID_RANGE
}

/// Whether these conditions, each a revision or an absence, held for the values of a conflict.
pub(super) fn all_hold(compares: &[Compare], found: &[Option<KeyValue>]) -> bool {
    compares.iter().zip(found).all(|(compare, found)| {
        *compare == as_read(compare.key().clone(), found.as_ref().map(|it| it.mod_revision))
    })
}

enum Owner {
    Namespace(NamespaceName),
    Topic(TopicId),
}

/// None for a key that no mirror copies.
fn owner_of(key: &Key) -> Option<Owner> {
    Some(match keys::parse(key)? {
        ParsedKey::Namespace(name) | ParsedKey::Amqp(name, ..) => Owner::Namespace(name),
        ParsedKey::TopicName(name) => Owner::Namespace(name.namespace().clone()),
        ParsedKey::Topic(id) | ParsedKey::Subscription(id, _) => Owner::Topic(id),
        ParsedKey::SegmentList(id) => Owner::Topic(id.topic),
        _ => return None,
    })
}

impl Catalog {
    /// True if the transaction was committed, false if a condition failed. The transaction itself may have caused that, so the
    /// caller reads again and decides. It changes at most one namespace.
    ///
    /// # Errors
    /// STANDBY; an error of the metadata store.
    #[boxed]
    pub async fn commit(&self, txn: &Txn) -> Result<bool, Refusal> {
        Ok(self.committed_at(txn).await?.is_some())
    }

    /// As [`Self::commit`], with the revision of the change.
    #[boxed]
    pub(crate) async fn committed_at(&self, txn: &Txn) -> Result<Option<Revision>, Refusal> {
        if txn.changes.iter().all(|op| owner_of(op.key()).is_none()) {
            return Ok(self.outcome_of(txn).await?.ok());
        }
        let own = txn.compares.len();
        for _ in 0..TRIES_MAX {
            let guarded = self.while_writable(txn.clone()).await?;
            let found = match self.outcome_of(&guarded).await? {
                Ok(revision) => return Ok(Some(revision)),
                Err(found) => found,
            };
            let found = found.get(own..).unwrap_or_default();
            if all_hold(&guarded.compares[own..], found) {
                return Ok(None);
            }
            self.note_paired(found[0].as_ref())?;
        }
        Err(contended("the namespace"))
    }

    /// Adds the conditions, that of `paired` first. In a paired namespace, the transaction also raises the catalog's version, and its
    /// new segments get their role (SB2).
    #[boxed]
    pub(crate) async fn while_writable(&self, txn: Txn) -> Result<Txn, Refusal> {
        let paired = self.paired();
        let mut txn = txn.when(as_read(keys::paired(), paired.revision));
        if paired.names.is_empty() {
            return Ok(txn);
        }
        let owner = txn.compares.iter().find_map(|compare| owner_of(compare.key()));
        let owner = owner.or_else(|| txn.changes.iter().find_map(|op| owner_of(op.key())));
        let name = match owner {
            Some(Owner::Namespace(name)) => Some(name),
            Some(Owner::Topic(id)) => self.namespace_of(id).await?,
            None => None,
        };
        let Some(name) = name.filter(|name| paired.names.contains(&name.to_string())) else {
            return Ok(txn);
        };
        let key = keys::namespace(&name);
        let (value, revision) = self.get::<NamespaceValue>(&key).await?.unzip();
        txn = txn.when(as_read(key, revision));
        let Some(pairing) = value.and_then(|value| value.pairing) else { return Ok(txn) };
        if pairing.is_standby {
            return Err(on_standby(&name));
        }
        let is_name =
            |compare: &Compare| matches!(keys::parse(compare.key()), Some(ParsedKey::TopicName(_)));
        let is_new_topic = txn.compares.iter().any(is_name);
        for op in txn.changes.iter_mut().filter(|op| matches!(op, Op::Put { .. })) {
            if let Some(ParsedKey::SegmentList(id)) = keys::parse(op.key()) {
                *op = ManagedLedgers::initial_list_in(id, Some(&pairing), is_new_topic);
            }
        }
        Ok(txn.then(Op::put(keys::catalog_version(&name), "")))
    }

    /// Of any topic, also a hidden one. None if it does not exist.
    #[boxed]
    pub async fn namespace_of(&self, id: TopicId) -> Result<Option<NamespaceName>, Refusal> {
        if id.visible() == TopicId::TRANSACTIONS {
            return Ok(None);
        }
        if let Some(name) = self.cached_namespace_of(id) {
            return Ok(Some(name));
        }
        Ok(self.topic_to_load(id.visible()).await?.map(|topic| topic.name.namespace().clone()))
    }

    pub(super) fn cached_namespace_of(&self, id: TopicId) -> Option<NamespaceName> {
        self.cache.as_ref()?.with_topic(id.visible(), |topic| topic.name.namespace().clone())
    }

    fn paired(&self) -> Paired {
        self.pairings.0.paired.lock().clone()
    }

    /// Remembers a read of the key `paired`.
    pub(crate) fn note_paired(&self, found: Option<&KeyValue>) -> Result<(), Refusal> {
        let names =
            found.map(PairedNamespaces::decode_value).transpose()?.unwrap_or_default().names;
        *self.pairings.0.paired.lock() =
            Paired { revision: found.map(|it| it.mod_revision), names };
        Ok(())
    }

    /// The transaction that adds namespaces to the key `paired`.
    pub(super) async fn list_as_paired(&self, mut names: Vec<String>) -> Result<Txn, Refusal> {
        let (listed, revision) = self.get::<PairedNamespaces>(&keys::paired()).await?.unzip();
        names.extend(listed.unwrap_or_default().names);
        names.sort();
        names.dedup();
        let value = PairedNamespaces { format: FORMAT, names };
        Ok(Txn::new().when(as_read(keys::paired(), revision)).then(put(keys::paired(), &value)))
    }

    /// The lowest id of a new topic or subscription, and the condition under which it is (SB10).
    pub(crate) fn lowest_id(&self) -> (u64, Compare) {
        let revision = self.paired().revision;
        (revision.map_or(0, |_| range_of(&self.cluster.id)), as_read(keys::paired(), revision))
    }

    /// Whether this cluster has made the id since its first pairing.
    pub fn is_in_own_range(&self, id: u64) -> bool {
        id_range_start(id) == range_of(&self.cluster.id)
    }

    /// The lowest id of a new producer. It needs no condition: a standby takes no producer until long after its pairing.
    pub fn lowest_producer_id(&self) -> u64 {
        if self.pairings.is_empty() { 0 } else { range_of(&self.cluster.id) }
    }
}
