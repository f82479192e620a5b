//! Listed ledgers that no bookie holds any more: they were offloaded, trimmed or superseded after the backup, or they are lost.

use std::collections::BTreeSet;

use geminga_ledger::{LedgerMetadata, LedgerState, entry::Payload};
use geminga_metadata::{Op, keys};
use geminga_proto::{
    ids::{EntryId, LedgerId, Offset},
    storage::v1::birth,
};

use super::{
    SalvageError,
    copies::Copies,
    segment::{Change, damaged, ids_under},
};
use crate::{
    birth as births, cursor_copies,
    list::{Counts, LEDGERS_PER_CHANGE, Listed, ListedState, Log, Stage},
};

/// Rows per rewritten index ledger, unless there are too many.
const CHAPTER_ROWS: usize = 128;
/// The maximum number of index ledgers that are written in one change.
const CHAPTERS_MAX: usize = 30;

/// Why no bookie holds a ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Absent {
    Deleted,
    /// Every bookie that had it is permanently gone.
    Lost,
}

impl Change<'_> {
    pub(super) fn absence(&self, id: LedgerId) -> Option<Absent> {
        let (parts, holdings) = (&self.salvage.parts, &self.salvage.holdings);
        if self.is_new(id) || !holdings.holders(id).is_empty() {
            return None;
        }
        match holdings.is_deleted(id) {
            true => Some(Absent::Deleted),
            false => parts.accept_loss.then_some(Absent::Lost),
        }
    }

    /// Removes missing ledgers from the list, and keeps those that are in cold storage.
    pub(super) async fn judge_absent(&mut self) -> Result<(), SalvageError> {
        let mut at = 0;
        while at < self.list.data.len() && self.txn.changes.len() < LEDGERS_PER_CHANGE {
            at += self.judge_row(at).await?;
        }
        self.judge_cursor_log().await
    }

    pub(super) fn forget(&mut self, id: LedgerId) {
        self.txn.changes.push(Op::Delete(keys::ledger(id)));
        self.done.deleted += 1;
    }

    /// Resolves one row with messages. Returns the number of rows that are now in its position.
    async fn judge_row(&mut self, at: usize) -> Result<usize, SalvageError> {
        let row = self.list.data[at].clone();
        let absent = self.absence(row.id).filter(|_| row.stage() != Some(Stage::LedgerDeleted));
        let Some(absent) = absent else { return self.adopt_upload(at).await.map(|()| 1) };
        // A trim takes the oldest ones.
        let is_trimmed = absent == Absent::Deleted && at == 0;
        let mut rows = match row.chapter {
            Some(_) => self.rows_of_chapter(&row).await?,
            None => self.in_cold_storage(&row, absent).await?,
        };
        if rows.iter().all(Listed::is_lost) {
            rows.clear();
        }
        if is_trimmed && rows.first().is_some_and(Listed::is_lost) {
            rows.remove(0);
        }
        if rows.is_empty() {
            if is_trimmed || (row.state == ListedState::Closed && row.counts.records == 0) {
                self.list.drop_ledgers(&[row.id]);
                self.forget(row.id);
                return Ok(0);
            }
            if row.state != ListedState::Closed {
                return Ok(1); // the next row shows where it ended
            }
            rows.push(Listed::lost(row.id, row.base_offset, row.counts.records));
        }
        self.done.lost_messages += rows
            .iter()
            .filter(|row| self.list.has_lost(row))
            .map(|row| row.counts.records)
            .sum::<u64>();
        let rows = if row.chapter.is_some() { self.bound(rows).await? } else { rows };
        let count = rows.len();
        self.list.data.splice(at..=at, rows);
        if at == 0 {
            self.list.first_offset = self.list.data[0].base_offset;
        }
        self.forget(row.id);
        Ok(count)
    }

    /// Records the complete upload of a ledger with references. Bookies may still hold a ledger that was consolidated after the backup,
    /// though its staging objects are deleted (DL4).
    async fn adopt_upload(&mut self, at: usize) -> Result<(), SalvageError> {
        let row = &self.list.data[at];
        if row.staged_bytes() == 0 || row.stage() >= Some(Stage::Uploaded) {
            return Ok(());
        }
        let found = self.uploads.row(self.salvage, row.id).await?;
        let complete = found.filter(|found| found.counts.entries == row.counts.entries);
        if let Some(offload) = complete.and_then(|complete| complete.offload) {
            self.list.data[at].offload =
                Some(crate::list::Offload { stage: Stage::Uploaded, ..offload });
        }
        Ok(())
    }

    /// The ledger as it is in cold storage; entries missing at its end are lost.
    async fn in_cold_storage(
        &self,
        row: &Listed,
        absent: Absent,
    ) -> Result<Vec<Listed>, SalvageError> {
        if let Some(offload) = row.offload.clone().filter(|o| o.stage == Stage::Uploaded) {
            // An upload that was found damaged after the backup has been replaced by a complete one. Any other was abandoned.
            let best = match self.uploads.has_other(row.id, offload.uuid) {
                true => self.uploads.row(self.salvage, row.id).await?,
                false => None,
            };
            let complete = best.filter(|best| best.counts.entries == row.counts.entries);
            let offload = complete.and_then(|complete| complete.offload).unwrap_or(offload);
            let offload = crate::list::Offload { stage: Stage::LedgerDeleted, ..offload };
            return Ok(vec![Listed { offload: Some(offload), ..row.clone() }]);
        }
        let Some(found) = self.uploads.row(self.salvage, row.id).await? else {
            return Ok(Vec::new());
        };
        let records = found.end().0.saturating_sub(row.base_offset.0);
        let found = Listed {
            base_offset: row.base_offset,
            counts: Counts { records, ..found.counts },
            ..found
        };
        let missing = row.counts.records.saturating_sub(records);
        match (missing, absent) {
            (0, _) => Ok(vec![found]),
            // The upload never finished, so it was not the reason for the ledger's deletion.
            (_, Absent::Deleted) => Ok(Vec::new()),
            (_, Absent::Lost) => {
                let id = self.salvage.new_id().await?;
                let lost = Listed::lost(id, found.end(), missing);
                Ok(vec![found, lost])
            }
        }
    }

    /// Rebuilds the rows of a missing index ledger from its ledgers, with rows for lost messages between them.
    async fn rows_of_chapter(&self, chapter: &Listed) -> Result<Vec<Listed>, SalvageError> {
        let listed: BTreeSet<LedgerId> = self.list.all_ledgers().map(|listed| listed.id).collect();
        let mut found = self.uploads.rows(self.salvage, &listed).await?.to_vec();
        let recorded = self.salvage.recorded.get(&self.segment).into_iter().flatten();
        for &id in recorded.filter(|id| !listed.contains(id)) {
            found.extend(self.on_bookies(id).await?);
        }
        self.leave_to_neighbours(chapter, &mut found).await?;
        // Ledgers without messages may hold markers (TX9). They precede the ledger with the same base, in the order of their times.
        found.sort_by_key(|Listed { id, base_offset, counts, .. }| match counts.records {
            0 => (*base_offset, 0, counts.last_publish_ms, Some(*id)),
            records => (*base_offset, u64::MAX - records, 0, None),
        });
        found.dedup_by_key(|row| row.id);
        let (mut rows, mut next) = (Vec::new(), chapter.base_offset);
        for row in found {
            if row.base_offset < next || row.end() > chapter.end() {
                continue;
            }
            rows.extend(self.lost_between(next, row.base_offset).await?);
            next = row.end();
            rows.push(row);
        }
        rows.extend(self.lost_between(next, chapter.end()).await?);
        Ok(rows)
    }

    /// A ledger without messages at either end of an index ledger may belong to the index ledger next to it. One that this restore
    /// has rebuilt has taken all that were not listed.
    async fn leave_to_neighbours(
        &self,
        chapter: &Listed,
        found: &mut Vec<Listed>,
    ) -> Result<(), SalvageError> {
        let touches = |row: &Listed, at: Offset| (row.base_offset..=row.end()).contains(&at);
        let neighbours = self.list.data.iter().filter(|row| {
            let is_near = touches(row, chapter.base_offset) || touches(row, chapter.end());
            is_near && row.chapter.is_some() && row.id != chapter.id
        });
        let (rebuilt, kept): (Vec<_>, Vec<_>) =
            neighbours.cloned().partition(|row| self.is_new(row.id));
        let theirs = ids_under(self.salvage, kept).await?;
        found.retain(|row| {
            let is_taken = || rebuilt.iter().any(|other| touches(other, row.base_offset));
            row.counts.records > 0 || !(theirs.contains(&row.id) || is_taken())
        });
        Ok(())
    }

    /// A row for lost messages, if there are any.
    pub(super) async fn lost_between(
        &self,
        from: Offset,
        to: Offset,
    ) -> Result<Option<Listed>, SalvageError> {
        match to.0.saturating_sub(from.0) {
            0 => Ok(None),
            records => Ok(Some(Listed::lost(self.salvage.new_id().await?, from, records))),
        }
    }

    /// The row of a closed ledger with messages.
    async fn on_bookies(&self, id: LedgerId) -> Result<Option<Listed>, SalvageError> {
        let copies = Copies::ask(self.salvage, id).await?;
        let Some(first) = copies.entry(self.salvage, EntryId(0)).await? else { return Ok(None) };
        let messages = births::read(&first.payload).is_none_or(|b| b.log() == birth::Log::Messages);
        let Some(header) = self.header(&copies, EntryId(0)).await?.filter(|_| messages) else {
            return Ok(None);
        };
        let found = self.salvage.parts.store.get(&keys::ledger(id)).await?.1;
        let metadata = found.as_ref().map(LedgerMetadata::from_key_value).transpose();
        let state = metadata.map_err(damaged)?.map(|found| found.value.state);
        let Some(LedgerState::Closed { last, .. }) = state else { return Ok(None) };
        let base_offset = Offset(header.base_offset);
        let counts = self.count(&copies, Log::Data, base_offset, last).await?;
        let state = ListedState::Closed;
        Ok(Some(Listed { id, base_offset, state, counts, offload: None, chapter: None }))
    }

    /// Combines these rows into one, through index ledgers.
    async fn bound(&mut self, mut rows: Vec<Listed>) -> Result<Vec<Listed>, SalvageError> {
        let lineage = self.salvage.lineage(self.segment, &self.list).await?;
        while rows.len() > 1 {
            let size = CHAPTER_ROWS.max(rows.len().div_ceil(CHAPTERS_MAX));
            let mut higher = Vec::new();
            for rows in rows.chunks(size) {
                let entries = lineage.chapter(rows).to_vec();
                let written = self.salvage.write(self.segment, &self.list, entries, false).await?;
                higher.push(Listed::chapter_of(written.id, rows));
                self.put(&written, None);
            }
            rows = higher;
        }
        Ok(rows)
    }

    /// Removes superseded ledgers. Lost ones are replaced by a ledger that records the loss; if no ledger is left, it holds the
    /// copy from cold storage.
    async fn judge_cursor_log(&mut self) -> Result<(), SalvageError> {
        let (mut deleted, mut lost) = (Vec::new(), Vec::new());
        for row in &self.list.cursor_log {
            match self.absence(row.id) {
                Some(Absent::Deleted) => deleted.push(row.id),
                Some(Absent::Lost) => lost.push(row.id),
                None => {}
            }
        }
        if let Some(first) = lost.first().copied() {
            let none_left = deleted.len() + lost.len() == self.list.cursor_log.len();
            let copy = match &self.salvage.parts.cold {
                Some(cold) if none_left => cursor_copies::newest(cold, self.segment).await?,
                _ => None,
            };
            let mut entries = Vec::new();
            if let Some(copy) = copy {
                let lineage = self.salvage.lineage(self.segment, &self.list).await?;
                entries.push(lineage.first_log_entry(self.list.closed_end()));
                entries.extend(copy.into_iter().map(Into::into));
            }
            let row = self.torn_log(entries).await?;
            if let Some(at) = self.list.cursor_log.iter().position(|row| row.id == first) {
                self.list.cursor_log.insert(at, row);
            }
        }
        for id in deleted.into_iter().chain(lost) {
            self.list.drop_cursor_ledger(id);
            self.forget(id);
        }
        Ok(())
    }

    /// A cursor-log ledger with these entries and one that no bookie has, so that a load knows that something is missing (C4).
    pub(super) async fn torn_log(&mut self, entries: Vec<Payload>) -> Result<Listed, SalvageError> {
        let count = entries.len() as u64 + 1;
        let written = self.salvage.write(self.segment, &self.list, entries, true).await?;
        self.put(&written, None);
        Ok(Listed {
            id: written.id,
            base_offset: Offset(0),
            state: ListedState::Closed,
            counts: Counts { entries: count, ..Counts::default() },
            offload: None,
            chapter: None,
        })
    }
}
