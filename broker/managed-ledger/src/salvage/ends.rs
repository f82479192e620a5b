//! Finds the offset at which a segment continues if its last ledgers were trimmed after the backup (G5). Bookies have dropped them,
//! and their offsets must not be reused.

use geminga_proto::ids::Offset;

use super::{SalvageError, cursors, segment::Change};
use crate::{
    list::{Counts, Listed, ListedState, Stage},
    takeover::OFFSETS_OF_UNKNOWN_END,
};

impl Change<'_> {
    /// Moves the segment's end past every offset that it may have had.
    pub(super) async fn skip_trimmed_offsets(&mut self) -> Result<(), SalvageError> {
        let is_settled = self.list.data.last().is_some_and(|last| self.is_new(last.id));
        if !self.salvage.dropped_since_backup || is_settled || self.is_current(&self.list.data) {
            return Ok(());
        }
        let state = cursors::state(self.salvage, &self.list).await?;
        let end = self.list.closed_end();
        let mut next = end.max(state.offsets_used());
        // No trim passes the deduplication snapshot (M3), so the current cursor log knows the end. A snapshot that had moved into
        // the ledger list (C6) was lost with the store.
        if !self.is_current(&self.list.cursor_log) || state.lost > 0 {
            next = next.advance(OFFSETS_OF_UNKNOWN_END);
            self.done.open_ends += 1;
        }
        if next == end {
            return Ok(());
        }
        if self.list.data.iter().all(|row| row.counts.records == 0) {
            return self.begin_at(next).await;
        }
        // Not counted as lost: the messages were trimmed.
        let gap = self.lost_between(end, next).await?;
        self.list.data.extend(gap);
        Ok(())
    }

    /// Whether the last ledger with entries is still in use. Ledgers are deleted oldest first, so no later one can be missing then.
    fn is_current(&self, rows: &[Listed]) -> bool {
        // A ledger in cold storage alone proves nothing: its objects outlast its trim.
        let is_deleted = |row: &Listed| {
            row.stage() == Some(Stage::LedgerDeleted) || self.salvage.holdings.is_deleted(row.id)
        };
        let last = rows.iter().rfind(|row| row.counts.entries > 0 || is_deleted(row));
        last.is_some_and(|last| !is_deleted(last))
    }

    /// Leaves the log as a trim does: one empty ledger, and nothing before it. So the gap is no backlog.
    async fn begin_at(&mut self, next: Offset) -> Result<(), SalvageError> {
        let empty = self.salvage.write(self.segment, &self.list, Vec::new(), false).await?;
        self.put(&empty, None);
        for row in std::mem::take(&mut self.list.data) {
            self.forget(row.id);
        }
        self.list.data.push(Listed {
            id: empty.id,
            base_offset: next,
            state: ListedState::Closed,
            counts: Counts::default(),
            offload: None,
            chapter: None,
        });
        (self.list.first_offset, self.list.next_offset) = (next, next);
        Ok(())
    }
}
