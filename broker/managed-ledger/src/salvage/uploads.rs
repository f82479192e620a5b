//! Ledgers in cold storage that the restored list does not name: they were offloaded after the backup, or were listed in an index
//! ledger that is gone. Their objects are read whole (X2), and identify their ledger.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use geminga_proto::{
    ids::{EntryId, LedgerId, Offset, SegmentId},
    storage::v1::Birth,
};
use tokio::sync::OnceCell;

use super::{Salvage, SalvageError};
use crate::{
    birth,
    cold::{
        ColdStorage,
        format::{self, FOOTER_BYTES, HEADER_BYTES, ObjectId, Row},
        store::ColdError,
    },
    entry_header,
    list::{Counts, Listed, ListedState, Object, Offload, Stage},
};

/// A segment's objects in cold storage, by ledger.
#[derive(Debug, Default)]
pub(super) struct Uploads {
    segment: Option<SegmentId>,
    /// Uploads of each ledger: one may have been given up.
    found: BTreeMap<LedgerId, Vec<[u8; 16]>>,
    rows: OnceCell<Vec<Listed>>,
}

impl From<ColdError> for SalvageError {
    fn from(error: ColdError) -> Self {
        Self::ColdStorage(error.to_string())
    }
}

/// An object's bytes, piece by piece.
struct Reading<'a> {
    cold: &'a ColdStorage,
    id: ObjectId,
    crc: crc_fast::Digest,
}

impl Reading<'_> {
    async fn next(&mut self, from: u64, until: u64) -> Result<Bytes, ColdError> {
        let bytes = self.cold.read(&self.id.name(), from..until).await?;
        self.crc.update(&bytes);
        Ok(bytes)
    }
}

impl Uploads {
    /// Lists what there is; nothing without cold storage.
    pub(super) async fn of(salvage: &Salvage, segment: SegmentId) -> Result<Self, SalvageError> {
        let mut found: BTreeMap<LedgerId, Vec<_>> = BTreeMap::new();
        let Some(cold) = salvage.parts.cold.as_ref() else { return Ok(Self::default()) };
        if salvage.offloaded.contains(&segment.topic) {
            let each = |object: crate::cold::store::Found| {
                let Some((ledger, uuid)) = ObjectId::parse(&object.rest) else { return };
                let uploads = found.entry(ledger).or_default();
                if !uploads.contains(&uuid) {
                    uploads.push(uuid);
                }
            };
            cold.list(&format::segment_prefix(segment), each).await?;
        }
        Ok(Self { segment: Some(segment), found, rows: OnceCell::new() })
    }

    pub(super) fn ledgers(&self) -> impl Iterator<Item = LedgerId> {
        self.found.keys().copied()
    }

    /// Whether the ledger has another upload than this one.
    pub(super) fn has_other(&self, ledger: LedgerId, uuid: [u8; 16]) -> bool {
        self.ids(ledger).any(|id| id.uuid != uuid)
    }

    /// The ledger's row, derived from the objects of its most complete upload; none without an intact object.
    pub(super) async fn row(
        &self,
        salvage: &Salvage,
        ledger: LedgerId,
    ) -> Result<Option<Listed>, SalvageError> {
        let mut best: Option<Listed> = None;
        for id in self.ids(ledger) {
            let Some(cold) = &salvage.parts.cold else { break };
            if let Some(row) = read(cold, id).await?
                && best.as_ref().is_none_or(|best| best.counts.entries < row.counts.entries)
            {
                best = Some(row);
            }
        }
        Ok(best)
    }

    /// The rows of all but these.
    pub(super) async fn rows(
        &self,
        salvage: &Salvage,
        except: &BTreeSet<LedgerId>,
    ) -> Result<&[Listed], SalvageError> {
        let read = async || {
            let mut rows = Vec::new();
            for ledger in self.ledgers().filter(|ledger| !except.contains(ledger)) {
                rows.extend(self.row(salvage, ledger).await?);
            }
            Ok(rows)
        };
        self.rows.get_or_try_init(read).await.map(|rows| &rows[..])
    }

    /// The content of the ledger's header entry.
    pub(super) async fn birth(
        &self,
        salvage: &Salvage,
        ledger: LedgerId,
    ) -> Result<Option<Birth>, SalvageError> {
        for id in self.ids(ledger) {
            let Some(cold) = &salvage.parts.cold else { break };
            let Some((_, rows)) = index(cold, &id, &mut None).await? else { continue };
            let Some(row) = rows.first() else { continue };
            let range = row.position..row.position + u64::from(row.length);
            let block = cold.read(&id.name(), range).await?;
            let entries = format::decode_block(&id, row, block).unwrap_or_default();
            if let Some(birth) = entries.first().and_then(|first| birth::read(&first.payload)) {
                return Ok(Some(birth));
            }
        }
        Ok(None)
    }

    fn ids(&self, ledger: LedgerId) -> impl Iterator<Item = ObjectId> {
        let uploads = self.found.get(&ledger).into_iter().flatten();
        uploads.zip(self.segment.into_iter().cycle()).map(move |(&uuid, segment)| ObjectId {
            segment,
            ledger,
            uuid,
            part: 0,
        })
    }
}

/// The positions of an object's blocks, and its size; none if the object is missing or damaged.
async fn index(
    cold: &ColdStorage,
    id: &ObjectId,
    tail: &mut Option<Bytes>,
) -> Result<Option<(u64, Vec<Row>)>, ColdError> {
    let size = match cold.size(&id.name()).await {
        Err(ColdError::NotFound { .. }) => return Ok(None),
        size => size?,
    };
    let Some(at) = size.checked_sub(FOOTER_BYTES as u64) else { return Ok(None) };
    let footer = cold.read(&id.name(), at..size).await?;
    let footer = match format::decode_footer(id, size, &footer) {
        Ok(footer) => footer,
        Err(damage) => return Ok(unusable(&damage)),
    };
    let rest = cold.read(&id.name(), footer.index_position..size).await?;
    match format::decode_index(id, &footer, &rest[..rest.len() - FOOTER_BYTES]) {
        Ok(rows) => {
            *tail = Some(rest);
            Ok(Some((size, rows)))
        }
        Err(damage) => Ok(unusable(&damage)),
    }
}

fn unusable<T>(damage: &format::ObjectDamage) -> Option<T> {
    tracing::warn!(%damage, "an object is left out of the restore");
    None
}

/// Reads every object of an upload, up to the first that is missing or damaged.
async fn read(cold: &ColdStorage, first: ObjectId) -> Result<Option<Listed>, SalvageError> {
    let (mut objects, mut counts) = (Vec::new(), Counts::default());
    let (mut base, mut end) = (None, 0);
    'parts: for part in 0.. {
        let id = ObjectId { part, ..first };
        let mut tail = None;
        let Some((bytes, rows)) = index(cold, &id, &mut tail).await? else { break };
        let (Some(row), Some(tail)) = (rows.first(), tail) else { break };
        let first_entry = row.first_entry;
        if first_entry != EntryId(counts.entries) {
            break;
        }
        let crc = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
        let mut reading = Reading { cold, id, crc };
        reading.next(0, HEADER_BYTES as u64).await?;
        let mut seen = counts;
        for row in &rows {
            let until = row.position + u64::from(row.length);
            let block = reading.next(row.position, until).await?;
            let entries = match format::decode_block(&id, row, block) {
                Ok(entries) => entries,
                Err(damage) => {
                    unusable::<()>(&damage);
                    break 'parts;
                }
            };
            for entry in entries {
                seen.entries += 1;
                seen.bytes = entry.acc_length;
                let Ok((header, _)) = entry_header::decode(&entry.payload) else { continue };
                base.get_or_insert(header.base_offset);
                end = header.base_offset + u64::from(header.count);
                seen.last_publish_ms = header.publish_time_ms;
                if seen.first_publish_ms == 0 {
                    seen.first_publish_ms = header.publish_time_ms;
                }
            }
        }
        reading.crc.update(&tail);
        let crc32c = reading.crc.finalize() as u32;
        let entries = seen.entries - counts.entries;
        objects.push(Object { bytes, crc32c, first_entry, entries });
        counts = seen;
    }
    let Some(base) = base.filter(|_| !objects.is_empty()) else { return Ok(None) };
    counts.records = end - base;
    let (stage, uuid) = (Stage::LedgerDeleted, first.uuid);
    let offload = Some(Offload { stage, uuid, at_ms: 0, objects: objects.into() });
    let state = ListedState::Closed;
    let (id, base_offset) = (first.ledger, Offset(base));
    Ok(Some(Listed { id, base_offset, state, counts, offload, chapter: None }))
}
