//! Index ledgers: a run of old ledgers becomes one row of the list, and their own rows are stored in a separate ledger (M6). So the
//! list stays small, however long a segment is kept.
//!
//! ```text
//! ledger ledger |  index   index   index  | ledger ledger ledger
//! on their way out         old                    recent
//! ```
//! The oldest index ledger is expanded when its first ledger is due for deletion. Its rows then stay at the front, so no row is
//! indexed twice. Many index ledgers are combined into one of a higher level.

use std::ops::Range;

use bytes::Bytes;
use geminga_proto::{
    ids::{LedgerId, Offset},
    storage::v1 as wire,
};
use prost::Message;

use super::{Counts, List, ListError, Listed, ListedState, Stage, Staged, stored};
use crate::newer::Newer;

const FORMAT: u32 = 1;

/// The list's summary of the ledgers in an index ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chapter {
    /// 1 if its rows are ledgers; otherwise they are index ledgers of the next lower level.
    pub height: u32,
    pub ledgers: u64,
    /// The number of these ledgers whose objects are the only copy.
    pub object_only: u64,
    pub object_bytes: u64,
    /// Payload bytes of the other ledgers.
    pub bookie_bytes: u64,
    /// The counts of the oldest ledger, without its number of entries and its first time.
    pub oldest: Counts,
}

impl Chapter {
    pub(super) fn to_wire(self) -> wire::Chapter {
        wire::Chapter {
            height: self.height,
            ledgers: self.ledgers,
            object_only: self.object_only,
            object_bytes: self.object_bytes,
            bookie_bytes: self.bookie_bytes,
            first_records: self.oldest.records,
            first_bytes: self.oldest.bytes,
            first_last_publish_ms: self.oldest.last_publish_ms,
        }
    }

    pub(super) fn from_wire(value: &wire::Chapter) -> Self {
        Self {
            height: value.height,
            ledgers: value.ledgers,
            object_only: value.object_only,
            object_bytes: value.object_bytes,
            bookie_bytes: value.bookie_bytes,
            oldest: Counts {
                records: value.first_records,
                bytes: value.first_bytes,
                last_publish_ms: value.first_last_publish_ms,
                ..Counts::default()
            },
        }
    }
}

impl Listed {
    /// The number of nested levels of index ledgers; 0 for a plain ledger.
    #[must_use]
    pub fn height(&self) -> u32 {
        self.chapter.map_or(0, |chapter| chapter.height)
    }

    /// The number of ledgers that the row stands for.
    #[must_use]
    pub fn ledgers(&self) -> u64 {
        self.chapter.map_or(1, |chapter| chapter.ledgers)
    }

    /// Ledgers whose objects are the only copy.
    #[must_use]
    pub fn object_only(&self) -> u64 {
        match self.chapter {
            Some(chapter) => chapter.object_only,
            None => u64::from(self.stage() == Some(Stage::LedgerDeleted)),
        }
    }

    /// Bytes in cold storage.
    #[must_use]
    pub fn object_bytes(&self) -> u64 {
        match self.chapter {
            Some(chapter) => chapter.object_bytes,
            None => self.offload.as_ref().map_or(0, |offload| offload.object_bytes()),
        }
    }

    /// Payload bytes on bookies, without those in staging objects.
    #[must_use]
    pub fn bookie_bytes(&self) -> u64 {
        match self.chapter {
            Some(chapter) => chapter.bookie_bytes,
            None if self.stage() == Some(Stage::LedgerDeleted) => 0,
            None => self.counts.ledger_length(),
        }
    }

    /// The counts of the oldest ledger that the row stands for.
    #[must_use]
    pub fn oldest(&self) -> Counts {
        self.chapter.map_or(self.counts, |chapter| chapter.oldest)
    }

    /// The row for the index ledger `id`, which holds these rows. They must not be empty.
    pub(crate) fn chapter_of(id: LedgerId, rows: &[Self]) -> Self {
        let sum = |of: fn(&Self) -> u64| rows.iter().map(of).sum();
        let chapter = Chapter {
            height: rows.iter().map(Self::height).max().unwrap_or(0) + 1,
            ledgers: sum(Self::ledgers),
            object_only: sum(Self::object_only),
            object_bytes: sum(Self::object_bytes),
            bookie_bytes: sum(Self::bookie_bytes),
            oldest: Counts {
                entries: 0,
                first_publish_ms: 0,
                time_bound_ms: 0,
                staged: Staged::default(),
                ..rows.first().map_or(Counts::default(), Self::oldest)
            },
        };
        let published = rows.iter().map(|row| row.counts.first_publish_ms);
        let bounds = rows.iter().filter(|row| row.counts.entries > 0 && row.counts.records > 0);
        let bounds = bounds.map(|row| row.counts.time_bound_ms);
        let counts = Counts {
            time_bound_ms: match bounds.clone().any(|bound| bound == 0) {
                true => 0,
                false => bounds.max().unwrap_or(0),
            },
            entries: sum(|row| row.counts.entries),
            records: sum(|row| row.counts.records),
            bytes: sum(|row| row.counts.bytes),
            staged: Staged {
                bytes: sum(Self::staged_bytes),
                references: sum(|row| row.staged().references),
            },
            first_publish_ms: published.filter(|at| *at > 0).min().unwrap_or(0),
            last_publish_ms: rows.iter().map(|row| row.counts.last_publish_ms).max().unwrap_or(0),
        };
        let base_offset = rows.first().map_or(Offset(0), |row| row.base_offset);
        let state = ListedState::Closed;
        Self { id, base_offset, state, counts, offload: None, chapter: Some(chapter) }
    }
}

impl List {
    /// The next `size` adjacent rows of one height that go into an index ledger. If no higher row follows them, as many stay in the
    /// list as recent rows. If no higher row precedes them, as many stay as rows that may soon be trimmed.
    pub(crate) fn to_bind(
        &self,
        size: usize,
        may_go_in: impl Fn(&Listed) -> bool,
    ) -> Option<Range<usize>> {
        let mut begin = 0;
        for run in self.data.chunk_by(|a, b| a.height() == b.height()) {
            let (height, end) = (run.first().map_or(0, Listed::height), begin + run.len());
            let stay = |others: &[Listed]| {
                if others.iter().any(|row| row.height() > height) { 0 } else { size }
            };
            let from = begin + stay(&self.data[..begin]);
            let until = end.saturating_sub(stay(&self.data[end..]));
            let mut first = from;
            for (at, row) in self.data.iter().enumerate().take(until).skip(from) {
                if !may_go_in(row) {
                    first = at + 1;
                }
                if at + 1 - first == size {
                    return Some(first..at + 1);
                }
            }
            begin = end;
        }
        None
    }

    /// Lists an index ledger that is being written (M4).
    pub(crate) fn begin_chapter(&mut self, id: LedgerId, base_offset: Offset) {
        self.compacting.push(Listed::new(id, base_offset));
    }

    /// Replaces these rows by the row of the finished index ledger.
    pub(crate) fn bind(&mut self, id: LedgerId, rows: Range<usize>) {
        self.compacting.retain(|listed| listed.id != id);
        let chapter = Listed::chapter_of(id, &self.data[rows.clone()]);
        self.data.splice(rows, [chapter]);
    }

    /// Replaces an index ledger by its rows.
    ///
    /// # Errors
    /// [`ListError`] when these are not its rows, or they do not fit.
    pub(crate) fn unbind(&mut self, id: LedgerId, rows: &[Listed]) -> Result<(), ListError> {
        let at = self.data.iter().position(|listed| listed.id == id);
        let at = at.filter(|at| {
            // A search by time may have found the index ledger's bound later, or an earlier version dropped it.
            let mut chapter = Listed::chapter_of(id, rows);
            chapter.counts.time_bound_ms = self.data[*at].counts.time_bound_ms;
            self.data[*at] == chapter
        });
        let Some(at) = at else {
            return Err(ListError::Wrong(format!("has no index ledger {id} with these rows")));
        };
        self.data.splice(at..=at, rows.iter().cloned());
        self.check_capacity(0)
    }
}

/// The stored form of an index ledger's rows.
pub(crate) fn encode_rows(rows: &[Listed]) -> Bytes {
    let rows = rows.iter().map(stored::to_wire).collect();
    wire::ChapterRows { format: FORMAT, rows }.encode_to_vec().into()
}

/// Decodes the stored form of an index ledger's rows.
pub(crate) fn decode_rows(bytes: &[u8]) -> Result<Vec<Listed>, ListError> {
    let value = wire::ChapterRows::decode(bytes)
        .map_err(|error| ListError::Wrong(format!("has a damaged index ledger: {error}")))?;
    if value.format > FORMAT {
        let number = value.format.into();
        return Err(Newer { what: "the index ledger format", number }.into());
    }
    value.rows.into_iter().map(stored::from_wire).collect()
}

#[cfg(test)]
mod tests;
