//! Locates a ledger's entries: on bookies, in objects, or in both, according to the list. If one copy cannot supply an entry, the
//! reader tries the other (X5, I16).

use std::sync::Arc;

use geminga_ledger::{
    Entries, LedgerMetadata, LedgerState, LedgerWriter, ReadError as LedgerReadError,
    bookie_rpc::EntryRange, entry::Entry,
};
use geminga_metadata::{TXN_OPS_MAX, keys};
use geminga_proto::ids::{EntryId, LedgerId, Offset};
use geminga_runtime::boxed;

use super::{View, damaged};
use crate::{
    cold::{
        ColdReader, ObjectLedger,
        format::Row,
        marker::{self, Purpose},
    },
    error::{ReadError, TierError},
    list::{List, Listed, ListedState, Stage},
};

/// A ledger that can be read up to its last entry (RD1, RD2).
#[derive(Clone, Debug)]
pub(crate) struct Place {
    pub(super) id: LedgerId,
    last: Option<EntryId>,
    /// On bookies.
    pub(super) metadata: Option<Arc<LedgerMetadata>>,
    /// In cold storage.
    pub(super) objects: Option<ObjectLedger>,
    /// The average size of an entry with its payload, in a closed ledger with references.
    pub(super) staged_entry_bytes: Option<u64>,
    /// False if its totals show that it has none, so that no entry is examined for one.
    pub(crate) may_have_references: bool,
}

impl Place {
    /// A ledger whose metadata is known, on bookies alone.
    pub(super) fn on_bookies(metadata: Arc<LedgerMetadata>, last: Option<EntryId>) -> Self {
        Self {
            id: metadata.id,
            last,
            metadata: Some(metadata),
            objects: None,
            staged_entry_bytes: None,
            may_have_references: true,
        }
    }

    pub(super) fn is_on_bookies(&self) -> bool {
        self.metadata.is_some()
    }

    /// The last entry that may be read; none for an empty ledger.
    pub(crate) fn last(&self) -> Option<EntryId> {
        self.last
    }
}

impl View {
    /// The places from which a listed ledger can be read.
    pub(crate) async fn place_of(&self, listed: &Listed) -> Result<Place, ReadError> {
        if listed.state != ListedState::Closed
            && let Some(open) =
                self.open.lock().as_ref().filter(|open| open.writer.id() == listed.id)
        {
            let metadata = Arc::new(open.writer.metadata().value);
            let may_have_references = open.staged.references > 0;
            return Ok(Place { may_have_references, ..Place::on_bookies(metadata, open.last) });
        }
        let average = listed.counts.bytes.checked_div(listed.counts.entries);
        let staged_entry_bytes = average.filter(|_| listed.staged_bytes() > 0);
        let may_have_references = listed.state != ListedState::Closed || listed.staged_bytes() > 0;
        let offloaded = listed.offload.clone().filter(|o| o.stage >= Stage::Uploaded);
        let Some(offload) = offloaded else {
            let (metadata, last) = self.closed_metadata(listed.id).await?;
            return Ok(Place {
                staged_entry_bytes,
                may_have_references,
                ..Place::on_bookies(metadata, last)
            });
        };
        let metadata = match offload.stage {
            // A ledger that cannot be found, or is Deleted since the list was read, is read from its objects (X3).
            Stage::Uploaded => self.closed_metadata(listed.id).await.ok(),
            Stage::Uploading | Stage::LedgerDeleted => None,
        };
        Ok(Place {
            id: listed.id,
            last: listed.counts.entries.checked_sub(1).map(EntryId),
            metadata: metadata.map(|(metadata, _)| metadata),
            objects: Some(ObjectLedger { segment: self.segment, ledger: listed.id, offload }),
            staged_entry_bytes,
            may_have_references,
        })
    }

    /// Fetches the metadata of the listed ledgers, so that they can be read while the store is unavailable (O4).
    /// After a failure, a read tries again.
    #[boxed]
    pub(crate) async fn locate_closed(&self, list: &List) {
        let mut missing = Vec::new();
        for listed in &list.data {
            let is_on_bookies =
                listed.chapter.is_none() && listed.stage() < Some(Stage::LedgerDeleted);
            if is_on_bookies && !self.closed.lock().contains_key(&listed.id) {
                missing.push(keys::ledger(listed.id));
            }
        }
        for some in missing.chunks(TXN_OPS_MAX) {
            let Ok(found) = self.resources.grouped.get_many(some).await else { return };
            for found in found.iter().flatten().flat_map(LedgerMetadata::from_key_value) {
                self.remember(found.value);
            }
        }
    }

    /// The same for a ledger that this owner has closed.
    pub(super) fn locate_written(&self, list: &List, writer: &LedgerWriter) {
        let listed = list.data.iter().rfind(|listed| listed.id == writer.id());
        if let Some(listed) = listed.filter(|listed| listed.state == ListedState::Closed) {
            let last = listed.counts.entries.checked_sub(1).map(EntryId);
            let state = LedgerState::Closed { last, length: listed.counts.ledger_length() };
            self.remember(LedgerMetadata { state, ..writer.metadata().value });
        }
    }

    fn remember(&self, metadata: LedgerMetadata) -> Arc<LedgerMetadata> {
        let metadata = Arc::new(metadata);
        match metadata.is_closed() {
            true => self.closed.lock().insert(metadata.id, Arc::clone(&metadata)),
            false => self.closed.lock().remove(&metadata.id),
        };
        metadata
    }

    async fn closed_metadata(
        &self,
        id: LedgerId,
    ) -> Result<(Arc<LedgerMetadata>, Option<EntryId>), ReadError> {
        let cached = self.closed.lock().get(&id).cloned();
        let metadata = match cached {
            Some(metadata) => metadata,
            None => self.fetch(id).await?,
        };
        match metadata.state {
            LedgerState::Closed { last, .. } => Ok((metadata, last)),
            // A roll has committed in the store, or is about to. The list will be updated next.
            _ => Err(ReadError::Unavailable(format!("ledger {id} is being closed"))),
        }
    }

    #[boxed]
    async fn fetch(&self, id: LedgerId) -> Result<Arc<LedgerMetadata>, ReadError> {
        let unavailable =
            |error: geminga_metadata::StoreError| ReadError::Unavailable(error.to_string());
        let found = self.resources.grouped.get(&keys::ledger(id)).await.map_err(unavailable)?;
        let Some(found) = found else { return Err(self.judge_absence(id).await) };
        let metadata =
            LedgerMetadata::from_key_value(&found).map_err(|error| damaged(id, error))?;
        Ok(self.remember(metadata.value))
    }

    /// A ledger without a record is damaged if the list still names it. Otherwise the segment's current owner deleted it more than
    /// a day ago.
    async fn judge_absence(&self, id: LedgerId) -> ReadError {
        let found = self.resources.store.get(&keys::segment_list(self.segment)).await;
        let list = match found {
            Ok((_, found)) => found.and_then(|found| List::decode(&found.value).ok()),
            Err(error) => return ReadError::Unavailable(error.to_string()),
        };
        let names = |listed: &Listed| listed.id == id || listed.chapter.is_some();
        match list.is_some_and(|list| list.all_ledgers().any(names)) {
            true => damaged(id, "it does not exist"),
            false => ReadError::Unavailable(format!("ledger {id} was deleted")),
        }
    }

    /// As [`Self::entry_run`], in an array.
    pub(crate) async fn entries(
        &self,
        place: &Place,
        range: EntryRange,
        bytes: usize,
    ) -> Result<Vec<Entry>, ReadError> {
        self.entry_run(place, range, bytes).await.map(Entries::into_vec)
    }

    /// Reads at least one entry, from `range.first` on. Tries bookies first, because they are closer, and objects if bookies have
    /// no good copy. References stay as they are stored; [`Self::payload_run`] resolves them.
    #[boxed]
    pub(crate) async fn entry_run(
        &self,
        place: &Place,
        range: EntryRange,
        bytes: usize,
    ) -> Result<Entries, ReadError> {
        let from_bookies = match &place.metadata {
            None => None,
            Some(metadata) => match self.bookie_entries(metadata, range, bytes).await {
                Ok(entries) => return Ok(entries),
                Err(error) => Some(error),
            },
        };
        let Some(objects) = &place.objects else {
            let nowhere = || ReadError::Unavailable(format!("ledger {} is nowhere", place.id));
            return Err(from_bookies.unwrap_or_else(nowhere));
        };
        let metrics = &self.resources.metrics;
        metrics.object_reads.inc();
        if let Some(error) = &from_bookies {
            metrics.object_fallbacks.inc();
            tracing::warn!(ledger = place.id.0, %error, "read from objects instead of bookies");
        }
        match self.object_entries(objects, range, bytes).await {
            Ok(entries) => Ok(entries.into()),
            Err(error) => Err(worse(from_bookies, error)),
        }
    }

    async fn bookie_entries(
        &self,
        metadata: &LedgerMetadata,
        range: EntryRange,
        bytes: usize,
    ) -> Result<Entries, ReadError> {
        let reader = self.resources.client.reader(metadata.id);
        let entries = match reader.read_run(metadata, range, bytes).await {
            // A replicator may have moved copies since the metadata was read.
            Err(LedgerReadError::Damaged { .. } | LedgerReadError::Unavailable { .. })
                if metadata.is_closed() && self.closed.lock().contains_key(&metadata.id) =>
            {
                let again = self.fetch(metadata.id).await?;
                reader.read_run(&again, range, bytes).await
            }
            answer => answer,
        };
        entries.map_err(|error| match error {
            // The segment's present owner has deleted the ledger: that is no damage, and nothing to skip.
            LedgerReadError::Unavailable { .. } | LedgerReadError::Trimmed { .. } => {
                ReadError::Unavailable(error.to_string())
            }
            other => damaged(metadata.id, other.to_string()),
        })
    }

    pub(super) async fn object_entries(
        &self,
        objects: &ObjectLedger,
        range: EntryRange,
        bytes: usize,
    ) -> Result<Vec<Entry>, ReadError> {
        let answer = self.cold(objects)?.entries(objects, range, bytes).await;
        self.judge_damage(objects, answer).await
    }

    /// An entry at or before the one that holds `offset`, by the objects' index; none where there is no object.
    #[boxed]
    pub(super) async fn locate_in_objects(
        &self,
        place: &Place,
        offset: Offset,
    ) -> Option<Result<EntryId, ReadError>> {
        let objects = place.objects.as_ref().filter(|_| place.metadata.is_none())?;
        let cold = match self.cold(objects) {
            Ok(cold) => cold,
            Err(error) => return Some(Err(error)),
        };
        let answer = cold.locate(objects, offset).await;
        Some(self.judge_damage(objects, answer).await)
    }

    /// The blocks of the object that holds the entry; none if the ledger is read from bookies.
    pub(super) async fn blocks_around(
        &self,
        place: &Place,
        entry: EntryId,
    ) -> Result<Option<Arc<Vec<Row>>>, ReadError> {
        let (None, Some(objects)) = (&place.metadata, &place.objects) else { return Ok(None) };
        self.cold(objects)?.index(objects, objects.part_of(entry)).await.map(Some)
    }

    /// Checks that this broker's cold storage is the cluster's (X6).
    pub(crate) async fn check_tier(&self) -> Result<(), TierError> {
        marker::check(&self.resources.store, Purpose::Tier, self.resources.cold_storage()).await
    }

    /// Objects that the list does not name any more are not damaged: the segment's present owner has trimmed them. Nor are those that
    /// are missing in another store than the cluster's.
    async fn judge_damage<T>(
        &self,
        objects: &ObjectLedger,
        answer: Result<T, ReadError>,
    ) -> Result<T, ReadError> {
        let Err(ReadError::Damaged(why)) = answer else { return answer };
        self.check_tier().await.map_err(|error| ReadError::Unavailable(error.to_string()))?;
        let key = keys::segment_list(self.segment);
        let named = match self.resources.store.get(&key).await {
            Ok((_, Some(found))) => match List::decode(&found.value) {
                Ok(list) => self.uploads(&list).await?.contains(&objects.offload.uuid),
                Err(_) => false,
            },
            Ok((_, None)) => false,
            Err(error) => return Err(ReadError::Unavailable(format!("{why}; {error}"))),
        };
        Err(if named { ReadError::Damaged(why) } else { ReadError::Unavailable(why) })
    }

    fn cold(&self, objects: &ObjectLedger) -> Result<&ColdReader, ReadError> {
        self.resources.cold.as_deref().ok_or_else(|| {
            let id = objects.ledger;
            ReadError::Unavailable(format!(
                "ledger {id} is in cold storage, but no cold storage is configured"
            ))
        })
    }
}

/// The error of a read that failed on both copies: damage only if both are damaged.
pub(super) fn worse(first: Option<ReadError>, second: ReadError) -> ReadError {
    let Some(first) = first else { return second };
    let both = format!("{first}; {second}");
    match (first, second) {
        (ReadError::Damaged(_), ReadError::Damaged(_)) => ReadError::Damaged(both),
        (ReadError::PayloadDamaged(_), ReadError::Damaged(_)) => ReadError::PayloadDamaged(both),
        _ => ReadError::Unavailable(both),
    }
}
