//! The typed ledger list, which is a segment's only manifest, and its transitions (docs/internals/protocol.md, "The list of a
//! segment").
//!
//! Each step is pure; the caller carries it out as one CAS with the ledgers it concerns (M1, M2, M4).

mod chapters;
mod offload;
mod role;
mod staged;
mod stored;
mod view;

use std::collections::BTreeMap;

use bytes::Bytes;
use geminga_proto::{
    ids::{Epoch, LedgerId, Offset},
    storage::v1 as wire,
};
use prost::Message;

pub use chapters::Chapter;
pub(crate) use chapters::{decode_rows, encode_rows};
pub use offload::{Object, Offload, Stage};
pub use role::{TERM_OFFSETS, cut_at, cut_offsets, cuts, lacks_term};
pub use staged::Staged;
pub use view::Tombstones;

use crate::newer::Newer;

/// The largest encoded list, bytes (docs/internals/protocol.md, "The list of a segment").
pub const LIST_BYTES_MAX: usize = 256 * 1024;
/// Bytes of the list that [`List::open`] keeps free, so that whatever is listed can still be closed and taken over, and a
/// snapshot fits in.
const RESERVED_BYTES: usize = 4 * 1024;
/// The maximum size that one object adds to the list, in bytes.
const OBJECT_BYTES_MAX: usize = 40;
/// The same for a row's time bound.
const TIME_BOUND_BYTES_MAX: usize = 12;
/// The largest inline snapshot, bytes (C6).
pub const INLINE_SNAPSHOT_BYTES_MAX: usize = 1024;

/// Ledgers that one change of the list moves at most (M3).
pub(crate) const LEDGERS_PER_CHANGE: usize = 50;

/// One of a segment's two logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Log {
    /// Messages.
    Data,
    /// Cursors and deduplication state, of all subscriptions (C6).
    Cursor,
}

/// A ledger's state according to the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListedState {
    Open,
    /// A takeover is determining where the ledger ends.
    InRecovery,
    /// Counts are final.
    Closed,
}

/// The contents of a closed ledger, in numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub entries: u64,
    /// The number of messages, which is the number of offsets that it spans.
    pub records: u64,
    /// Payload bytes. A reference counts as its payload.
    pub bytes: u64,
    pub staged: Staged,
    pub first_publish_ms: u64,
    pub last_publish_ms: u64,
    /// Every record has a timestamp below this; 0: not known yet (`time_index.rs`).
    pub time_bound_ms: u64,
}

/// One listed ledger, or an index ledger that stands for several.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    pub id: LedgerId,
    /// The offset of its first message; 0 in the cursor log.
    pub base_offset: Offset,
    pub state: ListedState,
    /// Zero until it is Closed.
    pub counts: Counts,
    /// The state of its offload to cold storage; none if that has not begun.
    pub offload: Option<Offload>,
    /// Set for an index ledger, which holds the rows of many ledgers (M6); `counts` are then their totals.
    pub chapter: Option<Chapter>,
}

impl Listed {
    /// A ledger that was just created.
    fn new(id: LedgerId, base_offset: Offset) -> Self {
        let (state, counts) = (ListedState::Open, Counts::default());
        Self { id, base_offset, state, counts, offload: None, chapter: None }
    }

    /// Whether entries are still added to it.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.state == ListedState::Open
    }

    /// A placeholder row for lost messages, of which a restore found no copy, or for the offsets of a cut.
    pub(crate) fn lost(id: LedgerId, base_offset: Offset, records: u64) -> Self {
        let offload =
            Offload { stage: Stage::LedgerDeleted, uuid: [0; 16], at_ms: 0, objects: [].into() };
        Self {
            state: ListedState::Closed,
            counts: Counts { records, ..Counts::default() },
            offload: Some(offload),
            ..Self::new(id, base_offset)
        }
    }

    /// See [`Self::lost`].
    #[must_use]
    pub fn is_lost(&self) -> bool {
        let nothing = self.counts.entries == 0 && self.chapter.is_none();
        nothing && self.state == ListedState::Closed && self.counts.records > 0
    }

    /// The stage of its offload to cold storage.
    #[must_use]
    pub fn stage(&self) -> Option<Stage> {
        self.offload.as_ref().map(|offload| offload.stage)
    }

    /// The offset after its last message, once it is Closed.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.base_offset.advance(self.counts.records)
    }
}

/// The secret that signs handles (L4). It is never displayed.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct HandleKey(pub [u8; 32]);

impl std::fmt::Debug for HandleKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("HandleKey")
    }
}

/// The decoded and validated ledger list.
#[derive(Clone, Debug, PartialEq)]
pub struct List {
    /// 0 before the first takeover.
    pub epoch: Epoch,
    /// The nonce of the takeover that set the epoch (O2); zeros before the first.
    pub epoch_nonce: [u8; 16],
    /// In offset order, without a hole.
    pub data: Vec<Listed>,
    pub cursor_log: Vec<Listed>,
    /// State of cursors and deduplication, older than any cursor log; empty for none (C6).
    pub inline_snapshot: Bytes,
    /// The first offset kept.
    pub first_offset: Offset,
    /// Messages below this offset have expired, in the log and in the view, though they may still be stored. It never decreases.
    pub log_start: Offset,
    /// The log start for external consumers, which does not wait for other subscriptions. It never decreases.
    pub external_log_start: Offset,
    /// `first_offset` before the first trim that kept the log start apart from it; none until that trim.
    pub first_offset_at_upgrade: Option<Offset>,
    /// The start of the next ledger while `data` is empty.
    pub next_offset: Offset,
    /// The key with which all owners sign the handles of deliveries (L4). It is all zeros until the first takeover generates it.
    pub handle_key: HandleKey,
    /// The compacted view: the latest message of each key below `compacted_to`. The ledgers are in offset order with gaps, and all
    /// Closed; `records` counts the messages that a reader starting now receives.
    pub compacted: Vec<Listed>,
    /// The compaction horizon.
    pub compacted_to: Offset,
    /// Ledgers of a view that is being written or is to be deleted. They have no readers.
    pub compacting: Vec<Listed>,
    /// The deleted keys for which the view still has tombstones.
    pub tombstones: Tombstones,
    /// The layout epoch that the segment's last split began; 0 if it was never split (SP1).
    pub split_epoch: u64,
    /// Its part in a mirror between clusters (SB2); the default if it never had one.
    pub role: wire::SegmentRole,
    /// Ledgers that a later version may write for delayed messages; preserved as they were read.
    timers: Vec<wire::LedgerEntry>,
}

/// The reason why a ledger list cannot be read or changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ListError {
    /// A later version wrote the value, and can read it.
    #[error(transparent)]
    Newer(#[from] Newer),
    /// The list is damaged, or too full for the change. An operator must investigate.
    #[error("the ledger list {0}")]
    Wrong(String),
}

impl List {
    /// The list of a new segment.
    #[must_use]
    pub fn empty() -> Self {
        Self {
            epoch: Epoch(0),
            epoch_nonce: [0; 16],
            data: Vec::new(),
            cursor_log: Vec::new(),
            inline_snapshot: Bytes::new(),
            first_offset: Offset(0),
            log_start: Offset(0),
            external_log_start: Offset(0),
            first_offset_at_upgrade: None,
            next_offset: Offset(0),
            handle_key: HandleKey::default(),
            compacted: Vec::new(),
            compacted_to: Offset(0),
            compacting: Vec::new(),
            tombstones: Tombstones::default(),
            split_epoch: 0,
            role: wire::SegmentRole::default(),
            timers: Vec::new(),
        }
    }

    /// All listed ledgers: data in offset order, then the cursor log.
    pub fn ledgers(&self) -> impl Iterator<Item = (Log, &Listed)> + '_ {
        let data = self.data.iter().map(|listed| (Log::Data, listed));
        data.chain(self.cursor_log.iter().map(|listed| (Log::Cursor, listed)))
    }

    /// All ledgers that the list names: those of [`Self::ledgers`], the compacted view, and the one being written.
    pub fn all_ledgers(&self) -> impl Iterator<Item = &Listed> + '_ {
        self.ledgers().map(|(_, listed)| listed).chain(&self.compacted).chain(&self.compacting)
    }

    /// Whether the key that signs handles has been generated.
    #[must_use]
    pub fn has_handle_key(&self) -> bool {
        self.handle_key != HandleKey::default()
    }

    fn find_mut(&mut self, id: LedgerId) -> Option<&mut Listed> {
        let log = self.data.iter_mut().chain(&mut self.cursor_log);
        log.chain(&mut self.compacting).find(|listed| listed.id == id)
    }

    /// Marks the ledger as in recovery: a takeover determines where it ends (TK1).
    pub fn recover(&mut self, id: LedgerId) {
        if let Some(listed) = self.find_mut(id) {
            listed.state = ListedState::InRecovery;
        }
    }

    /// Closes a ledger with its final counts (TK2, M2; docs/internals/protocol.md, "Closing by the writer").
    pub fn close(&mut self, id: LedgerId, counts: Counts) {
        if let Some(listed) = self.find_mut(id) {
            (listed.state, listed.counts) = (ListedState::Closed, counts);
        }
    }

    /// Lists a new ledger behind the closed ones (M2, M4).
    ///
    /// # Errors
    /// [`ListError`] when the list is full.
    ///
    /// # Panics
    /// If the last ledger of that log is not Closed, because the end of a data ledger is unknown until then.
    pub fn open(&mut self, log: Log, id: LedgerId) -> Result<(), ListError> {
        let bytes = self.to_wire().encoded_len();
        if bytes + RESERVED_BYTES > LIST_BYTES_MAX {
            return Err(ListError::Wrong(format!(
                "has {bytes} bytes, which leaves no space for another ledger"
            )));
        }
        let base_offset = match log {
            Log::Data => self.closed_end(),
            Log::Cursor => Offset(0),
        };
        let row = match log {
            Log::Data => &mut self.data,
            Log::Cursor => &mut self.cursor_log,
        };
        assert!(
            row.iter().all(|listed| listed.state == ListedState::Closed),
            "a log has one open ledger at most"
        );
        row.push(Listed::new(id, base_offset));
        Ok(())
    }

    /// Unlists a cursor-log ledger that a later full snapshot superseded (C4, M3).
    pub fn drop_cursor_ledger(&mut self, id: LedgerId) {
        self.cursor_log.retain(|listed| listed.id != id);
    }

    /// Begins an upload of a closed data ledger under its own uuid. An earlier upload that is unfinished or damaged is abandoned
    /// (X1, X3).
    ///
    /// # Errors
    /// [`ListError`] when the ledger is not available for upload, or the list has no space to describe `objects`.
    pub fn begin_upload(
        &mut self,
        id: LedgerId,
        uuid: [u8; 16],
        at_ms: u64,
        objects: usize,
    ) -> Result<(), ListError> {
        let stage = Stage::Uploading;
        let offload = Offload { stage, uuid, at_ms, objects: [].into() };
        let Some(listed) = self.data.iter_mut().find(|listed| listed.id == id) else {
            return Err(ListError::Wrong(format!("does not name ledger {id}")));
        };
        if listed.state != ListedState::Closed || listed.stage() > Some(Stage::Uploaded) {
            return Err(ListError::Wrong(format!("has ledger {id} in no state to be uploaded")));
        }
        listed.offload = Some(offload);
        self.check_capacity(objects * OBJECT_BYTES_MAX)
    }

    /// The upload ended: its objects were read back whole (X2).
    ///
    /// # Errors
    /// [`ListError`] when the list names another upload, or is full.
    pub fn uploaded(
        &mut self,
        id: LedgerId,
        uuid: [u8; 16],
        at_ms: u64,
        objects: &[Object],
    ) -> Result<(), ListError> {
        let listed = self.data.iter_mut().find(|listed| {
            let offload = listed.offload.as_ref();
            listed.id == id
                && offload.is_some_and(|o| o.uuid == uuid && o.stage == Stage::Uploading)
        });
        let Some(listed) = listed else {
            return Err(ListError::Wrong(format!("has no such upload of ledger {id}")));
        };
        let offload = Offload { stage: Stage::Uploaded, uuid, at_ms, objects: objects.into() };
        // An offload that could not be read back must not get into a list.
        Offload::from_wire(&offload.to_wire(), listed.counts.entries)
            .map_err(|why| ListError::Wrong(format!("would have ledger {id} with {why}")))?;
        listed.offload = Some(offload);
        self.check_capacity(0)
    }

    /// Records that these ledgers are deleted from bookies; their objects are the only copy from now on (X3). Ledgers that are not
    /// uploaded are ignored.
    pub fn ledgers_deleted(&mut self, ids: &[LedgerId], at_ms: u64) {
        for listed in self.data.iter_mut().filter(|listed| ids.contains(&listed.id)) {
            if let Some(offload) = &mut listed.offload
                && offload.stage == Stage::Uploaded
            {
                (offload.stage, offload.at_ms) = (Stage::LedgerDeleted, at_ms);
            }
        }
    }

    /// Sets the time bounds of these rows if the list has space for them, and returns whether it had.
    pub(crate) fn note_time_bounds(&mut self, bounds: &BTreeMap<LedgerId, u64>) -> bool {
        let has_capacity = self.check_capacity(bounds.len() * TIME_BOUND_BYTES_MAX).is_ok();
        for row in self.data.iter_mut().chain(&mut self.compacted).filter(|_| has_capacity) {
            row.counts.time_bound_ms = *bounds.get(&row.id).unwrap_or(&row.counts.time_bound_ms);
        }
        has_capacity
    }

    /// Checks that what is listed can still be closed and taken over once the list has grown by `more` bytes.
    fn check_capacity(&self, more: usize) -> Result<(), ListError> {
        let bytes = self.to_wire().encoded_len();
        if bytes + more + RESERVED_BYTES > LIST_BYTES_MAX {
            return Err(ListError::Wrong(format!(
                "has {bytes} bytes, which leaves no space for objects"
            )));
        }
        Ok(())
    }

    /// Unlists closed data ledgers, the oldest ones (M3), or closed ledgers of a segment that is being deleted.
    pub fn drop_ledgers(&mut self, ids: &[LedgerId]) {
        self.next_offset = self.closed_end();
        self.data.retain(|listed| !ids.contains(&listed.id));
        self.cursor_log.retain(|listed| !ids.contains(&listed.id));
        self.compacted.retain(|listed| !ids.contains(&listed.id));
        self.compacting.retain(|listed| !ids.contains(&listed.id));
        self.first_offset = self.data.first().map_or(self.next_offset, |listed| listed.base_offset);
    }

    /// The offset after the last closed data ledger.
    #[must_use]
    pub fn closed_end(&self) -> Offset {
        let last = self.data.iter().rev().find(|listed| listed.state == ListedState::Closed);
        match (last, self.data.first()) {
            (Some(last), _) => last.base_offset.advance(last.counts.records),
            (None, Some(open)) => open.base_offset,
            (None, None) => self.next_offset,
        }
    }

    /// The data ledger that holds the offset, or will once it is stored; none below the first ledger or without one.
    #[must_use]
    pub fn holding(&self, offset: Offset) -> Option<&Listed> {
        let after = self.data.partition_point(|listed| listed.base_offset <= offset);
        // Ledgers without messages share their base with the next one, which is the one that holds the offset.
        self.data[..after].last()
    }
}

#[cfg(test)]
mod tests;
