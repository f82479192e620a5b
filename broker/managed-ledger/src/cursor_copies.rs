//! Copies of a segment's cursors, stored beside its objects. If all bookies are lost, the offloaded messages remain, and consumers
//! resume near their old positions.
//!
//! ```text
//! TOPIC/SEGMENT/cursors/EPOCH-NUMBER
//! ```
//! Each copy has its own name, so a stale owner never overwrites the copy of a later one.

use bytes::Bytes;
use geminga_proto::{
    ids::{Epoch, SegmentId},
    storage::v1::CursorCopy,
};
use prost::Message;

use crate::{
    cold::{
        ColdStorage,
        format::{crc32c, segment_prefix},
        store::{ColdError, Found},
    },
    cursor_log::{self, LogState},
};

const FORMAT: u32 = 1;

fn folder(segment: SegmentId) -> String {
    format!("{}/cursors", segment_prefix(segment))
}

/// The owner's state for the copies of a segment's cursors.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    /// The number of the last copy, and the checksum of its content.
    last: Option<(u32, u32)>,
}

impl Copies {
    /// Writes the state unless the last copy already has it, and removes older copies. Returns true if it was written.
    pub(crate) async fn write(
        &mut self,
        cold: &ColdStorage,
        segment: SegmentId,
        epoch: Epoch,
        state: &LogState,
    ) -> Result<bool, ColdError> {
        let entries = cursor_log::snapshot(0, state);
        let crc32c = checksum(&entries);
        // A producer that is connected but silent is not a change.
        let mut unseen = state.clone();
        unseen.dedup.producers.iter_mut().for_each(|producer| producer.last_seen_ms = 0);
        let said = checksum(&cursor_log::snapshot(0, &unseen));
        let number = match self.last {
            Some((_, before)) if before == said => return Ok(false),
            last => last.map_or(0, |(number, _)| number + 1),
        };
        let copy = CursorCopy { format: FORMAT, entries, crc32c };
        let name = format!("{:016x}-{number:08x}", epoch.0);
        let object = format!("{}/{name}", folder(segment));
        cold.put(&object, copy.encode_to_vec().into()).await?;
        self.last = Some((number, said));
        for before in names(cold, segment).await?.into_iter().filter(|found| found.rest < name) {
            cold.delete(&before.name).await?;
        }
        Ok(true)
    }
}

fn checksum(entries: &[Bytes]) -> u32 {
    crc32c(&entries.concat())
}

/// The copies of a segment, the newest first.
pub(crate) async fn names(cold: &ColdStorage, segment: SegmentId) -> Result<Vec<Found>, ColdError> {
    let mut all = Vec::new();
    cold.list(&folder(segment), |found| all.push(found)).await?;
    all.sort_by(|a, b| b.rest.cmp(&a.rest));
    Ok(all)
}

/// The entries of the newest copy that is whole; none without one.
pub(crate) async fn newest(
    cold: &ColdStorage,
    segment: SegmentId,
) -> Result<Option<Vec<Bytes>>, ColdError> {
    for found in names(cold, segment).await? {
        let bytes = match cold.size(&found.name).await {
            Ok(size) => cold.read(&found.name, 0..size).await,
            Err(error) => Err(error),
        };
        let bytes = match bytes {
            Err(ColdError::NotFound { .. }) => continue, // a later one took its place
            bytes => bytes?,
        };
        match CursorCopy::decode(bytes) {
            Ok(copy) if copy.format == FORMAT && checksum(&copy.entries) == copy.crc32c => {
                return Ok(Some(copy.entries));
            }
            _ => tracing::warn!(object = found.name, "a copy of cursors is damaged"),
        }
    }
    Ok(None)
}
