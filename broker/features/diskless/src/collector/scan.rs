//! The pass over all pins, in pages of bounded memory.

use geminga_managed_ledger::list::List;
use geminga_metadata::{
    Key, KeyValue, Op, RangeRequest, Revision, SharedStore, StoreError, TXN_OPS_MAX, Txn,
    keys::{self, ParsedKey},
};
use geminga_proto::{
    ids::{LedgerId, SegmentId, TopicId},
    storage::v1::{LedgerMetadata, LedgerOwner, ledger_metadata::State},
};
use prost::Message;

use crate::pins;

/// The pin that limits the lower bound.
#[derive(Clone, Debug)]
pub(super) struct OldestPin {
    pub(super) generation: u64,
    pub(super) ledger: LedgerId,
    pub(super) owner: LedgerOwner,
}

/// The keys below a prefix. Each page is read linearizably, so together they have every key that exists throughout.
pub(super) struct Pages<'a> {
    store: &'a SharedStore,
    request: Option<RangeRequest>,
}

impl<'a> Pages<'a> {
    pub(super) fn of(store: &'a SharedStore, prefix: Key) -> Self {
        let request = RangeRequest { prefix, after: None, limit: TXN_OPS_MAX, at: None };
        Self { store, request: Some(request) }
    }

    pub(super) async fn next(&mut self) -> Result<Option<Vec<KeyValue>>, StoreError> {
        let Some(request) = self.request.take() else { return Ok(None) };
        let page = self.store.range(request.clone()).await?;
        let Some(last) = page.items.last() else { return Ok(None) };
        self.request = page.more.then(|| RangeRequest { after: Some(last.key.clone()), ..request });
        Ok(Some(page.items))
    }
}

/// Drops the pins of ledgers that are deleted or were closed without a reference, and returns the oldest pin. A dropped pin still
/// counts, so that reads which began before its ledger's deletion have a round to finish.
pub(super) async fn drop_ended_pins(
    store: &SharedStore,
    backed_up: Revision,
) -> Result<Option<OldestPin>, StoreError> {
    let (mut pages, mut oldest) = (Pages::of(store, keys::staging_pins()), None::<OldestPin>);
    while let Some(page) = pages.next().await? {
        let ledgers = page.iter().map(ledger_of).collect::<Result<Vec<_>, _>>()?;
        let ledger_keys: Vec<Key> = ledgers.iter().copied().map(keys::ledger).collect();
        let (_, records) = store.get_many(&ledger_keys).await?;
        let mut drops = Txn::new();
        for (at, (pin, ledger)) in page.iter().zip(ledgers).enumerate() {
            let generation = pins::decode_pin(pin)?;
            let record = records.get(at).and_then(Option::as_ref);
            // Metadata that cannot be read keeps its pin.
            let metadata = record.and_then(|found| LedgerMetadata::decode(&found.value[..]).ok());
            let metadata = metadata.unwrap_or_default();
            let owner = metadata.owner.unwrap_or_default();
            let has_ended = match (record, &metadata.state) {
                (None, _) => true,
                // A restore would undo the change, and bookies still have the ledger's entries (DL4).
                (Some(found), _) if found.mod_revision > backed_up => false,
                (_, Some(State::Deleted(_))) => true,
                (Some(found), Some(State::Closed(_))) => {
                    has_no_references(store, ledger, &owner, found.mod_revision).await?
                }
                _ => false,
            };
            // No condition is needed: the ledger existed when it was pinned, and a close and a deletion are final (MD4).
            if has_ended {
                drops.changes.push(Op::Delete(pin.key.clone()));
            }
            if oldest.as_ref().is_none_or(|oldest| generation < oldest.generation) {
                oldest = Some(OldestPin { generation, ledger, owner });
            }
        }
        if !drops.changes.is_empty() {
            store.txn(drops).await?;
        }
    }
    Ok(oldest)
}

/// Such a ledger is not offloaded for its pin, so it may exist for ever. `changed` is the revision of its closed metadata.
async fn has_no_references(
    store: &SharedStore,
    ledger: LedgerId,
    owner: &LedgerOwner,
    changed: Revision,
) -> Result<bool, StoreError> {
    let segment = SegmentId { topic: TopicId(owner.topic), segment: owner.segment };
    let (_, found) = store.get_many(&[keys::ledger(ledger), keys::segment_list(segment)]).await?;
    let [Some(record), Some(list)] = &found[..] else { return Ok(false) };
    // A trim since then has changed the metadata, and removed the row.
    Ok(record.mod_revision == changed
        && List::decode(&list.value).is_ok_and(|list| pins::has_no_references(ledger, &list)))
}

fn ledger_of(pin: &KeyValue) -> Result<LedgerId, StoreError> {
    match keys::parse(&pin.key) {
        Some(ParsedKey::StagingPin(ledger)) => Ok(ledger),
        _ => Err(StoreError::Refused(format!("{} is not the pin of a ledger", pin.key))),
    }
}
