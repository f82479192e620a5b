//! Uploads one closed ledger. Reads from bookies run one step ahead of the writes, and every object is read back before it is
//! accepted (X1, X2). Runs in parallel with the segment's owner, with its own budget.

mod staged;

use std::{ops::Range, sync::Arc};

use geminga_ledger::{Entries, bookie_rpc::EntryRange, entry::Entry};
use geminga_proto::ids::{EntryId, Offset, SegmentId};
use tokio::sync::mpsc;

use crate::{
    cold::{
        format::{Encoder, Finished, ObjectId, crc32c},
        store::{ColdError, ColdStorage, ObjectWrite},
    },
    entry_header::{self, HeaderError, PlainHeader},
    error::{ReadError, TierError},
    list::{Listed, Object},
    read::{Place, View},
    resources::UPLOAD_READ_BYTES,
    staging::ResolveError,
    types::TierProgress,
};

/// A read takes at most this part of the memory for uploads, which also holds a part, a block in three forms and a second read.
const READ_PART: u64 = 16;
/// Encoded bytes move to the part's buffer in pieces of this size, so that the encoder never collects a part of its own.
const PIECE_BYTES: usize = 64 << 10;
/// Bytes read back at a time.
const VERIFY_BYTES: u64 = 4 << 20;

/// Why an upload failed. Its objects belong to no list, and the next upload has another uuid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UploadError {
    #[error(transparent)]
    Ledger(#[from] ReadError),
    #[error("ledger {0} cannot be understood: {1}")]
    Entry(geminga_proto::ids::LedgerId, String),
    #[error("staged payloads cannot be read: {0}")]
    Staged(#[from] ResolveError),
    #[error("the ledger refers to staging objects, which this broker cannot read")]
    NoStaging,
    #[error("the upload's task ended")]
    Ended,
    #[error(transparent)]
    Store(#[from] ColdError),
    #[error(transparent)]
    Marker(#[from] TierError),
    #[error("object {object} was read back with {got} instead of {expected} (X2)")]
    NotWhole { object: String, got: String, expected: String },
}

/// One upload.
pub(crate) struct Upload {
    pub(crate) view: Arc<View>,
    pub(crate) cold: ColdStorage,
    pub(crate) segment: SegmentId,
    pub(crate) listed: Listed,
    pub(crate) uuid: [u8; 16],
    /// The memory of all uploads together, in bytes.
    pub(crate) budget_bytes: u64,
    /// The sizes at which a block and an object end.
    pub(crate) block_bytes: usize,
    pub(crate) object_bytes: u64,
    pub(crate) watchers: Vec<mpsc::Sender<TierProgress>>,
    /// Bytes of the ledgers uploaded before this one, for the watchers.
    pub(crate) bytes_before: u64,
    pub(crate) bytes_total: u64,
}

impl Upload {
    /// Writes and reads back all objects of the ledger.
    pub(crate) async fn run(self) -> Result<Vec<Object>, UploadError> {
        self.view.check_tier().await?;
        let place = self.view.place_of(&self.listed).await?;
        let Some(last) = place.last() else { return Ok(Vec::new()) };
        let (mut objects, mut next, mut done) = (Vec::new(), EntryId(0), 0);
        let mut writing = self.begin(0, next, self.listed.base_offset);
        let mut ahead = self.read(&place, next, last).await?;
        while !ahead.is_empty() {
            let entries = ahead;
            next = entries.last_id().map_or(next, EntryId::next);
            done += entries.payload_bytes() as u64;
            let (read, written) = tokio::join!(
                self.read(&place, next, last),
                self.write(writing, &entries, &mut objects)
            );
            (ahead, writing) = (read?, written?);
            self.tell(done);
        }
        // The last entry may have ended an object exactly.
        if !writing.is_empty() {
            objects.push(self.end(writing).await?);
        }
        Ok(objects)
    }

    async fn read(
        &self,
        place: &Place,
        next: EntryId,
        last: EntryId,
    ) -> Result<Entries, ReadError> {
        if next > last {
            return Ok(Entries::from(Vec::new()));
        }
        let bytes = (self.budget_bytes / READ_PART).clamp(1, UPLOAD_READ_BYTES as u64) as usize;
        self.view.entry_run(place, EntryRange { first: next, last }, bytes).await
    }

    fn begin(&self, part: usize, first: EntryId, next: Offset) -> Writing {
        let (segment, ledger, uuid) = (self.segment, self.listed.id, self.uuid);
        let id = ObjectId { segment, ledger, uuid, part: part as u32 };
        let write = ObjectWrite::new(&self.cold, id.name());
        Writing { id, encoder: Encoder::new(id, first, self.block_bytes), write, entries: 0, next }
    }

    async fn write(
        &self,
        mut writing: Writing,
        entries: &Entries,
        objects: &mut Vec<Object>,
    ) -> Result<Writing, UploadError> {
        let piece_bytes = self.cold.config().part_bytes.min(PIECE_BYTES);
        for entry in entries.each() {
            let offsets = self.offsets_of(&entry)?.unwrap_or(writing.next..writing.next);
            writing.next = offsets.end;
            writing.encoder.push(&entry, offsets.start);
            writing.entries += 1;
            while let Some(piece) = writing.encoder.take(piece_bytes) {
                writing.write.write(piece).await?;
            }
            if writing.encoder.is_full(self.object_bytes) {
                let next = self.begin(objects.len() + 1, entry.id.next(), writing.next);
                let full = std::mem::replace(&mut writing, next);
                objects.push(self.end(full).await?);
            }
        }
        Ok(writing)
    }

    /// None for an entry that cannot be read on bookies either: it is kept as it is, between its neighbours.
    fn offsets_of(&self, entry: &Entry) -> Result<Option<Range<Offset>>, UploadError> {
        let stored = entry.payload.to_bytes();
        if let Some(header) = PlainHeader::of(&stored) {
            return Ok(Some(header.base_offset..header.end));
        }
        match entry_header::decode(&stored.into()) {
            Ok((header, _)) => {
                let base = Offset(header.base_offset);
                Ok(Some(base..base.advance(header.count.into())))
            }
            Err(HeaderError::Damaged(_)) => Ok(None),
            Err(error) => Err(UploadError::Entry(self.listed.id, error.to_string())),
        }
    }

    /// Ends an object and reads it back (X2).
    async fn end(&self, writing: Writing) -> Result<Object, UploadError> {
        let Writing { id, encoder, mut write, .. } = writing;
        let (rest, finished) = encoder.finish();
        write.write(rest).await?;
        write.finish().await?;
        let Finished { bytes, crc32c, first_entry, entries } = finished;
        let object = Object { bytes, crc32c, first_entry, entries };
        read_back(&self.cold, &id.name(), &object).await?;
        Ok(object)
    }

    fn tell(&self, done: u64) {
        for watcher in &self.watchers {
            // A watcher that is behind misses a step of the progress, not the outcome.
            let _ = watcher.try_send(TierProgress {
                ledger: self.listed.id,
                bytes_done: self.bytes_before + done.min(self.listed.counts.bytes),
                bytes_total: self.bytes_total,
                problem: String::new(),
            });
        }
    }
}

/// An object that is being written.
struct Writing {
    id: ObjectId,
    encoder: Encoder,
    write: ObjectWrite,
    entries: u64,
    /// The offset after the last entry.
    next: Offset,
}

impl Writing {
    fn is_empty(&self) -> bool {
        self.entries == 0
    }
}

/// Reads an object back: its size and checksum must be those of what was sent (X2).
pub(crate) async fn read_back(
    cold: &ColdStorage,
    name: &str,
    object: &Object,
) -> Result<(), UploadError> {
    let not_whole = |got: String, expected: String| {
        Err(UploadError::NotWhole { object: name.to_owned(), got, expected })
    };
    let size = cold.size(name).await?;
    if size != object.bytes {
        return not_whole(format!("{size} bytes"), format!("{} bytes", object.bytes));
    }
    let mut crc = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
    let mut at = 0;
    while at < size {
        let end = size.min(at + VERIFY_BYTES);
        crc.update(&cold.read(name, at..end).await?);
        at = end;
    }
    let crc = crc.finalize() as u32;
    debug_assert!(size > 0 || crc == crc32c(b""));
    if crc != object.crc32c {
        return not_whole(format!("checksum {crc:08x}"), format!("checksum {:08x}", object.crc32c));
    }
    Ok(())
}
