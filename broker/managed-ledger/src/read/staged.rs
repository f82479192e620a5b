//! Resolves the references of entries that were read from bookies. The result looks like entries of an ordinary ledger.

use std::ops::Range;

use bytes::Bytes;
use geminga_ledger::{Entries, LedgerMetadata, LedgerState, bookie_rpc::EntryRange, entry::Entry};
use geminga_metadata::keys;
use geminga_proto::ids::{EntryId, LedgerId};

use super::{Place, View, place::worse, undecodable};
use crate::{
    cold::ObjectLedger,
    entry_header::{self, Body, HeaderError},
    error::ReadError,
    list::{Stage, Staged},
    resources::Resources,
    staging::{Purpose, Reference, ResolveError},
};

/// An entry of a ledger with references, before it is resolved.
struct Stored {
    entry: Entry,
    reference: Option<Reference>,
    offsets: Range<u64>,
}

impl Stored {
    fn of(entry: Entry) -> Self {
        let Ok((header, body)) = entry_header::decode_stored(&entry.payload) else {
            return Self { entry, reference: None, offsets: 0..0 };
        };
        let reference = match body {
            Body::Reference(reference) => Some(reference),
            Body::Payload(_) => None,
        };
        let offsets = header.base_offset..header.base_offset + u64::from(header.count);
        Self { entry, reference, offsets }
    }

    fn bytes(&self) -> usize {
        self.entry.payload.len() + self.reference.map_or(0, |it| it.length as usize)
    }
}

/// The entry as an ordinary ledger would hold it, with the payload of its reference if it has one. An entry that cannot be decoded
/// stays as it is, so its reader gets the same error.
pub(crate) fn ordinary_entry(entry: &Entry, payload: Option<Bytes>) -> Result<Entry, HeaderError> {
    let totals = match entry_header::header_of(&entry.payload) {
        Ok(header) if header.staged.is_some() || entry_header::has_reference(&entry.payload) => {
            Staged::of(&header)
        }
        Ok(_) | Err(_) => return Ok(entry.clone()),
    };
    let payload = entry_header::resolved(&entry.payload, payload)?;
    let length = totals.with_payloads(entry.acc_length);
    Ok(Entry::seal(entry.ledger, entry.id, entry.lac, length, payload))
}

impl View {
    /// As [`Self::entry_run`], without references. `bytes` counts their payloads, and only the returned entries are resolved.
    pub(crate) async fn payload_run(
        &self,
        place: &Place,
        mut range: EntryRange,
        bytes: usize,
        purpose: Purpose<'_>,
    ) -> Result<Entries, ReadError> {
        // Far more references than payloads fit into the bytes.
        if let Some(average) = place.staged_entry_bytes.filter(|_| place.is_on_bookies()) {
            let count = 2 * bytes as u64 / average.max(1);
            range.last = range.last.min(EntryId(range.first.0.saturating_add(count)));
        }
        let entries = self.entry_run(place, range, bytes).await?;
        let has_references = place.may_have_references
            && place.is_on_bookies()
            && (place.staged_entry_bytes.is_some()
                || entries.each().any(|entry| entry_header::has_reference(&entry.payload)));
        match has_references {
            true => Box::pin(self.resolve_run(place, entries, range, bytes, purpose)).await,
            false => Ok(entries),
        }
    }

    async fn resolve_run(
        &self,
        place: &Place,
        entries: Entries,
        range: EntryRange,
        bytes: usize,
        purpose: Purpose<'_>,
    ) -> Result<Entries, ReadError> {
        let mut run = within(entries.into_vec(), bytes);
        let error = loop {
            let references: Vec<_> = run.iter().filter_map(|stored| stored.reference).collect();
            match resolve(&self.resources, &references, purpose).await {
                Ok(payloads) => {
                    let mut payloads = payloads.into_iter();
                    let resolved = run.iter().map(|stored| {
                        ordinary_entry(
                            &stored.entry,
                            stored.reference.and_then(|_| payloads.next()),
                        )
                    });
                    let resolved: Result<Vec<_>, _> = resolved.collect();
                    return resolved.map(Entries::from).map_err(undecodable);
                }
                // The entries before the damage can be read.
                Err(ResolveError::Damaged(_)) if run.len() > 1 => run.truncate(run.len() / 2),
                Err(error) => {
                    // Batches before the first reference need no object.
                    let inline = run.iter().take_while(|stored| stored.reference.is_none()).count();
                    if run[..inline].iter().all(|stored| stored.offsets.is_empty()) {
                        break error;
                    }
                    run.truncate(inline);
                }
            }
        };
        let error = match error {
            ResolveError::Unavailable(why) => ReadError::Unavailable(format!(
                "the payloads of ledger {} are in the object store: {why}",
                place.id
            )),
            ResolveError::Damaged(why) => {
                let next = run.first().map_or(0, |stored| stored.offsets.end);
                let why = format!("{why}; to skip the damage, seek to offset {next}");
                self.judge_staging_damage(place.id, why).await
            }
        };
        let Some(objects) = place.objects.clone().or_else(|| self.objects_now(place.id)) else {
            return Err(error);
        };
        self.resources.metrics.object_reads.inc();
        let read = self.object_entries(&objects, range, bytes).await;
        read.map(Entries::from).map_err(|second| worse(Some(error), second))
    }

    /// The objects of a ledger whose upload has ended since the read began.
    fn objects_now(&self, ledger: LedgerId) -> Option<ObjectLedger> {
        let list = self.list();
        let offload = list.data.iter().find(|row| row.id == ledger)?.offload.clone()?;
        (offload.stage >= Stage::Uploaded).then_some(ObjectLedger {
            segment: self.segment,
            ledger,
            offload,
        })
    }

    /// The staging objects of a deleted ledger may be gone (DL3). Nor is an object damaged that is missing in another store than
    /// the cluster's.
    async fn judge_staging_damage(&self, ledger: LedgerId, why: String) -> ReadError {
        if let Err(error) = self.check_tier().await {
            return ReadError::Unavailable(error.to_string());
        }
        let found = match self.resources.store.get(&keys::ledger(ledger)).await {
            Ok((_, found)) => found,
            Err(error) => return ReadError::Unavailable(format!("ledger {ledger}: {error}")),
        };
        let is_deleted = found.is_none_or(|found| {
            let metadata = LedgerMetadata::decode(&found.value);
            metadata.is_ok_and(|it| matches!(it.state, LedgerState::Deleted { .. }))
        });
        match is_deleted {
            true => ReadError::Unavailable(format!("ledger {ledger} was deleted")),
            false => ReadError::PayloadDamaged(format!("ledger {ledger}: {why}")),
        }
    }
}

/// The first entries that fit into so many bytes together with their payloads, and at least one.
fn within(entries: Vec<Entry>, bytes: usize) -> Vec<Stored> {
    let (mut run, mut used) = (Vec::new(), 0);
    for stored in entries.into_iter().map(Stored::of) {
        used += stored.bytes();
        if used > bytes && !run.is_empty() {
            break;
        }
        run.push(stored);
    }
    run
}

/// The payloads of these references, in their order.
pub(crate) async fn resolve(
    resources: &Resources,
    references: &[Reference],
    purpose: Purpose<'_>,
) -> Result<Vec<Bytes>, ResolveError> {
    match resources.staging() {
        _ if references.is_empty() => Ok(Vec::new()),
        Some(staging) => staging.resolve(references, purpose).await,
        None => Err(ResolveError::Unavailable("this broker has no object store".to_owned())),
    }
}
