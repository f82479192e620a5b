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
        state: LogState,
    ) -> Result<bool, ColdError> {
        // A producer that is connected but silent is not a change.
        let mut unseen = state.clone();
        unseen.dedup.producers.iter_mut().for_each(|producer| producer.last_seen_ms = 0);
        let said = encode(unseen, drop).await;
        let number = match self.last {
            Some((_, before)) if before == said => return Ok(false),
            last => last.map_or(0, |(number, _)| number + 1),
        };
        // Protobuf messages that follow each other decode as one.
        let mut copy = CursorCopy { format: FORMAT, ..CursorCopy::default() }.encode_to_vec();
        let append = |entry: Bytes| {
            copy.extend(
                CursorCopy { entries: vec![entry], ..CursorCopy::default() }.encode_to_vec(),
            );
        };
        let crc32c = encode(state, append).await;
        copy.extend(CursorCopy { crc32c, ..CursorCopy::default() }.encode_to_vec());
        let name = format!("{:016x}-{number:08x}", epoch.0);
        let object = format!("{}/{name}", folder(segment));
        cold.put(&object, copy.into()).await?;
        self.last = Some((number, said));
        for before in names(cold, segment).await?.into_iter().filter(|found| found.rest < name) {
            cold.delete(&before.name).await?;
        }
        Ok(true)
    }
}

/// Hands over the entries of a snapshot, and lets other tasks run between them. Returns their [`checksum`].
async fn encode(state: LogState, mut each: impl FnMut(Bytes)) -> u32 {
    let mut crc = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
    for entry in cursor_log::snapshot_entries(0, state) {
        crc.update(&entry);
        each(entry);
        tokio::task::yield_now().await;
    }
    crc.finalize() as u32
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
