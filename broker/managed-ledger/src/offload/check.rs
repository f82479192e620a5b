//! Reads an uploaded ledger's objects back while bookies still hold the ledger, so that damage can be repaired (X3).

use geminga_ledger::bookie_rpc::EntryRange;
use geminga_proto::ids::EntryId;

use super::upload::{UploadError, read_back};
use crate::{
    cold::{
        format::ObjectId,
        store::{ColdError, ColdStorage},
    },
    entry_header,
    list::Listed,
    read::{View, resolve},
    resources::{Resources, UPLOAD_READ_BYTES},
    staging::Purpose,
};

/// The payload bytes behind references that are read at a time.
const RESOLVE_BYTES: usize = 1 << 20;

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Every object has the size and checksum that it was written with.
    Intact,
    /// An object is damaged or missing, and bookies can give every entry for another upload.
    Damaged(String),
    /// An object is damaged or missing, and bookies cannot give every entry. Each copy may have what the other lacks, so both stay.
    BothIncomplete(String),
    /// The object store did not answer, or is not the cluster's.
    Unavailable(String),
}

/// Checks a ledger in the stage `Uploaded`.
pub(crate) async fn check(
    view: &View,
    resources: &Resources,
    cold: &ColdStorage,
    listed: Listed,
) -> Verdict {
    let damage = match read_in_own_store(view, cold, &listed).await {
        Ok(()) => return Verdict::Intact,
        Err(
            error @ (UploadError::Store(ColdError::Refused { .. } | ColdError::Unavailable { .. })
            | UploadError::Marker(_)),
        ) => {
            return Verdict::Unavailable(error.to_string());
        }
        Err(damage) => damage,
    };
    match read_bookies(view, resources, listed).await {
        Ok(()) => Verdict::Damaged(damage.to_string()),
        Err(error) => Verdict::BothIncomplete(format!("{damage}; {error}")),
    }
}

/// A mount can come or go during the read, so the marker is checked before and after it (X6).
async fn read_in_own_store(
    view: &View,
    cold: &ColdStorage,
    listed: &Listed,
) -> Result<(), UploadError> {
    view.check_tier().await?;
    let read = read_objects(view, cold, listed).await;
    view.check_tier().await?;
    read
}

async fn read_objects(view: &View, cold: &ColdStorage, listed: &Listed) -> Result<(), UploadError> {
    let offload = listed.offload.as_ref().expect("only uploaded ledgers are checked");
    let (segment, ledger, uuid) = (view.segment(), listed.id, offload.uuid);
    for (part, object) in (0..).zip(offload.objects.iter()) {
        read_back(cold, &ObjectId { segment, ledger, uuid, part }.name(), object).await?;
    }
    Ok(())
}

/// Another upload abandons the objects, so the payloads behind references must be readable too, and not only from those objects.
pub(super) async fn read_bookies(
    view: &View,
    resources: &Resources,
    listed: Listed,
) -> Result<(), UploadError> {
    let place = view.place_of(&Listed { offload: None, ..listed }).await?;
    let mut first = EntryId(0);
    while let Some(last) = place.last().filter(|last| first <= *last) {
        let entries = view.entry_run(&place, EntryRange { first, last }, UPLOAD_READ_BYTES).await?;
        first = entries.last_id().expect("a read gives at least one entry").next();
        let (mut references, mut bytes) = (Vec::new(), 0);
        for entry in entries.each() {
            let reference = entry_header::reference_of(&entry.payload)
                .map_err(|error| UploadError::Entry(entry.ledger, error.to_string()))?;
            references.extend(reference);
            bytes += reference.map_or(0, |reference| reference.length as usize);
            if bytes >= RESOLVE_BYTES || entry.id.next() == first {
                resolve(resources, &references, Purpose::Offload).await?;
                (references, bytes) = (Vec::new(), 0);
            }
        }
    }
    Ok(())
}
