//! A segment's state on its way to another cluster (SB5): a snapshot of the cursor log, without what only its own cluster understands.
//!
//! ```text
//! version = stamp, digest     the same stamp: nothing is encoded     the same digest: nothing is sent
//! ```

use bytes::Bytes;
use geminga_proto::{
    ids::{Offset, SegmentId, generation_base_64},
    internal::v1::SegmentState,
    storage::v1::{Copied, CursorCopy, DedupSnapshot, SegmentRole},
};
use prost::Message;

use crate::{
    cursor::Cursor,
    cursor_log::{self, Fold, LogState},
    error::StateError,
    list::{HandleKey, List},
};

const FORMAT: u32 = 1;
/// Before a forced promotion the source may have had owners that the copy knows nothing of.
const LOST_EPOCHS: u64 = 1 << 16;

/// Changes whenever the state may have changed.
pub(crate) type Stamp = [u8; 8];

pub(crate) fn digest(bytes: &[u8]) -> u64 {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, bytes)
}

pub(crate) fn stamp(numbers: &[u64]) -> Stamp {
    let bytes: Vec<u8> = numbers.iter().flat_map(|number| number.to_be_bytes()).collect();
    digest(&bytes).to_be_bytes()
}

/// The answer for a segment whose state is still that of this version.
pub(crate) fn unchanged(
    segment: SegmentId,
    end: Offset,
    role: Option<SegmentRole>,
    version: Bytes,
) -> SegmentState {
    let (topic, segment) = (segment.topic.0, segment.segment);
    SegmentState { topic, segment, end: end.0, role, version, ..SegmentState::default() }
}

/// Adds the state to the answer of [`unchanged`], unless that version has the same content.
pub(crate) async fn export(
    answer: &mut SegmentState,
    stamp: Stamp,
    mut state: LogState,
    mut list: List,
    generation: u8,
) {
    let shift = generation_shift(&list.role, state.copied.as_ref(), generation);
    // The segment may have been a copy until now.
    if let Some(copied) = &state.copied {
        inherit(&mut list, copied, false);
    }
    // A compacted view keeps what its log has lost.
    let trimmed = if list.compacted_to > Offset(0) { Offset(0) } else { list.first_offset };
    let owed = state.copied.as_ref().and_then(|copied| owed_horizon(&list, copied));
    state.copied = Some(Copied {
        compacted_to: owed.unwrap_or(list.compacted_to).0,
        // With that of its load on standby, so that the last round of a switch stores no idle segment again.
        epoch: list.epoch.0 + u64::from(!list.role.is_standby),
        handle_key: Bytes::copy_from_slice(&list.handle_key.0),
        log_start: list.log_start.max(trimmed).0,
        external_log_start: list.external_log_start.0,
        first_offset: list.first_offset.0,
        generation: shift.wrapping_add(generation.into()),
        ..Copied::default()
    });
    state.cursors.values_mut().for_each(Cursor::forget_cluster);
    // The copy takes due times from its own entries, and has no transactions.
    state.due_blocks.clear();
    let DedupSnapshot { next_offset, producers, fence, .. } = std::mem::take(&mut state.dedup);
    state.dedup = DedupSnapshot { next_offset, producers, fence, ..DedupSnapshot::default() };
    // Protobuf messages that follow each other decode as one.
    let mut bytes = CursorCopy { format: FORMAT, ..CursorCopy::default() }.encode_to_vec();
    for entry in cursor_log::snapshot_entries(0, state) {
        bytes.extend(CursorCopy { entries: vec![entry], ..CursorCopy::default() }.encode_to_vec());
        tokio::task::yield_now().await;
    }
    let content = digest(&bytes).to_be_bytes();
    if !answer.version.ends_with(&content) {
        answer.cursors = bytes.into();
    }
    answer.version = [stamp, content].concat().into();
}

/// Decodes what [`export`] has encoded. A part of a state is an error.
pub(crate) async fn import(bytes: Bytes) -> Result<(LogState, Copied), StateError> {
    let unreadable = |why: &str| StateError::Unreadable(why.to_owned());
    let digest = digest(&bytes);
    let copy = CursorCopy::decode(bytes).ok().filter(|copy| copy.format == FORMAT);
    let entries = copy.ok_or_else(|| unreadable("its format is unknown"))?.entries;
    let mut fold = Fold::default();
    for entry in entries {
        fold.apply(&entry).map_err(|error| unreadable(&error.to_string()))?;
        tokio::task::yield_now().await;
    }
    let mut state = fold.into_state();
    let copied = state.copied.take().ok_or_else(|| unreadable("it is incomplete"))?;
    Ok((state, Copied { digest, ..copied }))
}

/// The first stored offset and the log start in an exported state.
///
/// # Errors
/// [`StateError::Unreadable`].
pub async fn starts_of_state(cursors: Bytes) -> Result<(u64, u64), StateError> {
    let (_, copied) = import(cursors).await?;
    Ok((copied.first_offset, copied.log_start))
}

/// Lets a copy's list continue the source's. Consumers compare owner epochs, so those of the two clusters make one rising sequence.
pub(crate) fn inherit(list: &mut List, copied: &Copied, is_forced: bool) {
    // The highest bits are each cluster's own generation.
    let [own, theirs] = [list.epoch.0, copied.epoch].map(|epoch| epoch % generation_base_64(1));
    list.epoch.0 += theirs.saturating_sub(own) + if is_forced { LOST_EPOCHS } else { 0 };
    list.log_start = list.log_start.max(Offset(copied.log_start));
    list.external_log_start = list.external_log_start.max(Offset(copied.external_log_start));
    let key = <[u8; 32]>::try_from(&copied.handle_key[..]).map(HandleKey).unwrap_or_default();
    if key != HandleKey::default() {
        list.handle_key = key;
    }
}

/// The horizon that this log's view must reach to have the keys of its source's view; none if it has them (SB5).
pub(crate) fn owed_horizon(list: &List, copied: &Copied) -> Option<Offset> {
    let reached = list.compacted_to.max(list.log_start).0.max(copied.log_start);
    (copied.compacted_to > reached).then_some(Offset(copied.compacted_to))
}

/// The distance from this cluster's generation to that in which the cursors have numbered their messages.
pub(crate) fn generation_shift(role: &SegmentRole, copied: Option<&Copied>, generation: u8) -> i32 {
    let current = copied.filter(|copied| copied.phase == role.phase);
    current
        .map_or(role.generation_shift, |copied| copied.generation.wrapping_sub(generation.into()))
}
