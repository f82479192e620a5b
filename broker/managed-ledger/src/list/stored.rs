//! The stored form of the ledger list, and its validation.

use bytes::Bytes;
use geminga_proto::{
    ids::{Epoch, LedgerId, Offset},
    storage::v1 as wire,
};
use prost::Message;

use super::{
    Chapter, Counts, HandleKey, INLINE_SNAPSHOT_BYTES_MAX, LIST_BYTES_MAX, List, ListError, Listed,
    ListedState, Offload, Staged, Tombstones,
};
use crate::newer::Newer;

const FORMAT: u32 = 1;

impl List {
    /// The stored bytes.
    ///
    /// # Errors
    /// [`ListError`] when they exceed [`LIST_BYTES_MAX`], or the inline snapshot its own limit.
    pub fn encode(&self) -> Result<Vec<u8>, ListError> {
        let bytes = self.to_wire().encode_to_vec();
        if bytes.len() > LIST_BYTES_MAX {
            return Err(ListError::Wrong(format!(
                "would have {} bytes, at most {LIST_BYTES_MAX} are allowed",
                bytes.len()
            )));
        }
        if self.inline_snapshot.len() > INLINE_SNAPSHOT_BYTES_MAX {
            return Err(ListError::Wrong(format!(
                "would hold a snapshot of {} bytes",
                self.inline_snapshot.len()
            )));
        }
        Ok(bytes)
    }

    /// The stored bytes of an unloaded segment's list; none if the summary does not fit.
    pub(crate) fn encode_with(&self, summary: wire::SegmentSummary) -> Option<Vec<u8>> {
        let bytes = wire::ListValue { summary: Some(summary), ..self.to_wire() }.encode_to_vec();
        (bytes.len() <= LIST_BYTES_MAX).then_some(bytes)
    }

    /// The summary in a stored value, which [`Self::decode`] leaves out.
    #[must_use]
    pub fn summary_in(bytes: &[u8]) -> Option<wire::SegmentSummary> {
        wire::ListValue::decode(bytes).ok()?.summary
    }

    pub(super) fn to_wire(&self) -> wire::ListValue {
        wire::ListValue {
            format: FORMAT,
            epoch: self.epoch.0,
            epoch_nonce: Bytes::copy_from_slice(&self.epoch_nonce),
            data: self.data.iter().map(to_wire).collect(),
            cursor_log: self.cursor_log.iter().map(to_wire).collect(),
            timers: self.timers.clone(),
            inline_snapshot: self.inline_snapshot.clone(),
            first_offset: self.first_offset.0,
            log_start: self.log_start.0,
            external_log_start: self.external_log_start.0,
            first_offset_at_upgrade: self.first_offset_at_upgrade.map(|offset| offset.0),
            next_offset: self.next_offset.0,
            handle_key: match self.has_handle_key() {
                true => Bytes::copy_from_slice(&self.handle_key.0),
                false => Bytes::new(),
            },
            compacted: self.compacted.iter().map(to_wire).collect(),
            compacted_to: self.compacted_to.0,
            compacting: self.compacting.iter().map(to_wire).collect(),
            tombstones_from: self.tombstones.from.0,
            tombstones_next: self.tombstones.next.0,
            tombstones_next_at_ms: self.tombstones.next_at_ms,
            split_epoch: self.split_epoch,
            summary: None,
            role: (self.role != wire::SegmentRole::default()).then(|| self.role.clone()),
        }
    }

    /// Reads and checks a stored value.
    ///
    /// # Errors
    /// [`ListError`].
    pub fn decode(bytes: &[u8]) -> Result<Self, ListError> {
        let value = wire::ListValue::decode(bytes)
            .map_err(|error| ListError::Wrong(format!("cannot be decoded: {error}")))?;
        if value.format > FORMAT {
            let number = value.format.into();
            return Err(Newer { what: "the ledger list format", number }.into());
        }
        if value.format < FORMAT {
            return Err(ListError::Wrong(format!("has the unknown format {}", value.format)));
        }
        let epoch_nonce = match value.epoch_nonce.len() {
            0 => [0; 16],
            16 => value.epoch_nonce[..].try_into().expect("16 bytes"),
            other => return Err(ListError::Wrong(format!("has an epoch nonce of {other} bytes"))),
        };
        let handle_key = match value.handle_key.len() {
            0 => HandleKey::default(),
            32 => HandleKey(value.handle_key[..].try_into().expect("32 bytes")),
            other => return Err(ListError::Wrong(format!("has a handle key of {other} bytes"))),
        };
        let ledgers = |entries: Vec<wire::LedgerEntry>| -> Result<Vec<Listed>, ListError> {
            entries.into_iter().map(from_wire).collect()
        };
        let list = Self {
            epoch: Epoch(value.epoch),
            epoch_nonce,
            data: ledgers(value.data)?,
            cursor_log: ledgers(value.cursor_log)?,
            inline_snapshot: Bytes::copy_from_slice(&value.inline_snapshot),
            first_offset: Offset(value.first_offset),
            log_start: Offset(value.log_start),
            external_log_start: Offset(value.external_log_start),
            first_offset_at_upgrade: value.first_offset_at_upgrade.map(Offset),
            next_offset: Offset(value.next_offset),
            handle_key,
            compacted: ledgers(value.compacted)?,
            compacted_to: Offset(value.compacted_to),
            compacting: ledgers(value.compacting)?,
            tombstones: Tombstones {
                from: Offset(value.tombstones_from),
                next: Offset(value.tombstones_next),
                next_at_ms: value.tombstones_next_at_ms,
            },
            split_epoch: value.split_epoch,
            role: value.role.unwrap_or_default(),
            timers: value.timers,
        };
        list.validate()?;
        Ok(list)
    }

    /// Checks that offsets have no hole and that only the last ledger of each row is not Closed.
    ///
    /// # Errors
    /// [`ListError`].
    fn validate(&self) -> Result<(), ListError> {
        for row in [&self.data, &self.cursor_log] {
            let unfinished =
                row.iter().rev().skip(1).find(|listed| listed.state != ListedState::Closed);
            if let Some(ledger) = unfinished {
                return Err(ListError::Wrong(format!(
                    "has ledgers behind {}, which is open",
                    ledger.id
                )));
            }
        }
        for pair in self.data.windows(2) {
            if pair[0].base_offset.0.checked_add(pair[0].counts.records)
                != Some(pair[1].base_offset.0)
            {
                return Err(ListError::Wrong(format!("has a hole before ledger {}", pair[1].id)));
            }
        }
        self.validate_view()?;
        let mut ids: Vec<_> = self.all_ledgers().map(|listed| listed.id).collect();
        ids.sort_unstable();
        match ids.windows(2).find(|pair| pair[0] == pair[1]) {
            Some(pair) => Err(ListError::Wrong(format!("names ledger {} twice", pair[0]))),
            None => Ok(()),
        }
    }
}

pub(super) fn to_wire(ledger: &Listed) -> wire::LedgerEntry {
    use wire::ledger_entry::State;
    let state = match ledger.state {
        ListedState::Open => State::Open,
        ListedState::InRecovery => State::InRecovery,
        ListedState::Closed => State::Closed,
    };
    wire::LedgerEntry {
        ledger: ledger.id.0,
        base_offset: ledger.base_offset.0,
        entries: ledger.counts.entries,
        records: ledger.counts.records,
        bytes: ledger.counts.bytes,
        staged_bytes: ledger.counts.staged.bytes,
        staged_references: ledger.counts.staged.references,
        first_publish_ms: ledger.counts.first_publish_ms,
        last_publish_ms: ledger.counts.last_publish_ms,
        time_bound_ms: ledger.counts.time_bound_ms,
        state: state as i32,
        offload: ledger.offload.as_ref().map(Offload::to_wire),
        chapter: ledger.chapter.map(Chapter::to_wire),
    }
}

pub(super) fn from_wire(entry: wire::LedgerEntry) -> Result<Listed, ListError> {
    use wire::{ledger_entry::State, offload};
    let newer = |what, number: i32| Newer { what, number: number.unsigned_abs().into() };
    if let Some(offload) = &entry.offload {
        let known = offload::State::try_from(offload.state);
        known.map_err(|_| newer("the offload state", offload.state))?;
    }
    let state = State::try_from(entry.state).map_err(|_| newer("the ledger state", entry.state))?;
    let state = match state {
        State::Open => ListedState::Open,
        State::InRecovery => ListedState::InRecovery,
        State::Closed => ListedState::Closed,
        State::Unspecified => {
            return Err(ListError::Wrong(format!("has ledger {} in no known state", entry.ledger)));
        }
    };
    let counts = Counts {
        entries: entry.entries,
        records: entry.records,
        bytes: entry.bytes,
        staged: Staged { bytes: entry.staged_bytes, references: entry.staged_references },
        first_publish_ms: entry.first_publish_ms,
        last_publish_ms: entry.last_publish_ms,
        time_bound_ms: entry.time_bound_ms,
    };
    let offload = entry.offload.as_ref().map(|value| {
        if state != ListedState::Closed {
            return Err(ListError::Wrong(format!(
                "has an upload of ledger {}, which is open",
                entry.ledger
            )));
        }
        Offload::from_wire(value, entry.entries)
            .map_err(|why| ListError::Wrong(format!("has ledger {} with {why}", entry.ledger)))
    });
    let (base_offset, offload) = (Offset(entry.base_offset), offload.transpose()?);
    let chapter = entry.chapter.as_ref().map(Chapter::from_wire);
    if chapter.is_some_and(|chapter| chapter.height == 0 || chapter.ledgers == 0)
        || (chapter.is_some() && (offload.is_some() || state != ListedState::Closed))
    {
        return Err(ListError::Wrong(format!("has the invalid index ledger {}", entry.ledger)));
    }
    Ok(Listed { id: LedgerId(entry.ledger), base_offset, state, counts, offload, chapter })
}
