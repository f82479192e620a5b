//! The compacted view of a restored segment (G5). Where the log was trimmed below a view that was written after the backup, that view has
//! the only copy of its keys.
//!
//! Bookies do not record whether a view was finished, and that is not needed. A view is written in offset order, so any prefix of
//! it is a view whose horizon is the end of its last batch. The restore adopts the view that reaches furthest.

use geminga_ledger::{LedgerMetadata, LedgerOwner, LedgerState, entry::Entry};
use geminga_metadata::keys;
use geminga_proto::{
    ids::{EntryId, Epoch, LedgerId, Offset},
    storage::v1::birth::Log,
};
use geminga_records::kept_runs;

use super::{
    SalvageError, Unlisted,
    copies::Copies,
    segment::{Change, TAILS_MAX},
};
use crate::{
    birth, entry_header,
    list::{Counts, LEDGERS_PER_CHANGE, Listed, ListedState, Stage, Tombstones},
};

/// One ledger of a view that bookies hold.
struct Part {
    ledger: Unlisted,
    copies: Copies,
    last: EntryId,
    /// The offset after its last batch.
    end: Offset,
}

impl Part {
    fn base(&self) -> Offset {
        Offset(self.ledger.birth.base_offset)
    }

    fn continues(&self, before: &Self) -> bool {
        let birth = &self.ledger.birth;
        !birth.begins_view && birth.epoch == before.ledger.birth.epoch && before.end <= self.base()
    }
}

impl Change<'_> {
    /// Takes the next step towards a view that has every key which the log has lost.
    pub(super) async fn judge_views(&mut self, unlisted: &[Unlisted]) -> Result<(), SalvageError> {
        let absent = self.list.compacting.iter().filter(|row| self.absence(row.id).is_some());
        let absent: Vec<LedgerId> = absent.map(|row| row.id).take(LEDGERS_PER_CHANGE).collect();
        if !absent.is_empty() {
            self.list.compacting.retain(|row| !absent.contains(&row.id));
            absent.into_iter().for_each(|id| self.forget(id));
            return Ok(());
        }
        let is_gone = self.list.compacted.iter().any(|row| self.absence(row.id).is_some());
        let horizon = if is_gone { Offset(0) } else { self.list.compacted_to };
        let has_gap = |row: &Listed| self.list.has_lost(row) && row.end() > horizon;
        let is_log_whole = self.list.first_offset <= horizon && !self.list.data.iter().any(has_gap);
        // Objects outlast their trim, and nobody has repaired them since: a view on bookies is safer.
        let is_cold =
            |row: &Listed| row.stage() == Some(Stage::LedgerDeleted) && row.end() > horizon;
        if !is_log_whole || self.list.data.iter().any(is_cold) {
            let view = self.furthest_view(unlisted).await?;
            if view.last().is_some_and(|last| last.end > horizon) {
                return self.adopt(view).await;
            }
        }
        if is_gone {
            if !is_log_whole {
                self.done.lost_messages += self.list.view_counts().0;
            }
            // The next compaction builds another view from what the log has.
            self.list.compacting.append(&mut self.list.compacted);
            self.list.compacted_to = Offset(0);
        }
        Ok(())
    }

    /// The ledgers of the view with the highest end, among those that bookies hold and that are not known as deleted.
    async fn furthest_view(&self, unlisted: &[Unlisted]) -> Result<Vec<Part>, SalvageError> {
        let mut views: Vec<Vec<Part>> = Vec::new();
        for ledger in self.view_ledgers(unlisted).await? {
            let mut copies = Copies::ask(self.salvage, ledger.id).await?;
            let (Some(last), _) = copies.end(self.salvage, ledger.quorum()?).await? else {
                continue;
            };
            let part = Part { end: self.end_of(&copies, last).await?, ledger, copies, last };
            match views.last_mut() {
                _ if part.end <= part.base() => {} // it has no batch
                Some(view) if view.last().is_some_and(|last| part.continues(last)) => {
                    view.push(part);
                }
                _ => views.push(vec![part]),
            }
        }
        let is_deleted = |part: &Part| self.salvage.holdings.is_deleted(part.ledger.id);
        views.retain(|view| !view.iter().any(is_deleted));
        let end = |view: &Vec<Part>| view.last().map(|last| last.end);
        Ok(views.into_iter().max_by_key(end).unwrap_or_default())
    }

    /// Ledgers of views other than the listed one, in creation order.
    async fn view_ledgers(&self, unlisted: &[Unlisted]) -> Result<Vec<Unlisted>, SalvageError> {
        let is_view = |ledger: &Unlisted| ledger.birth.log() == Log::Compacted;
        let mut all: Vec<Unlisted> = unlisted.iter().filter(|one| is_view(one)).cloned().collect();
        for row in &self.list.compacting {
            if all.iter().all(|ledger| ledger.id != row.id) {
                let copies = Copies::ask(self.salvage, row.id).await?;
                let first = copies.entry(self.salvage, EntryId(0)).await?;
                let birth = first.and_then(|first| birth::read(&first.payload));
                all.extend(birth.map(|birth| Unlisted { id: row.id, birth }).filter(is_view));
            }
        }
        all.retain(|ledger| self.list.compacted.iter().all(|row| row.id != ledger.id));
        all.sort_by_key(Unlisted::order);
        Ok(all)
    }

    /// Lists the view's ledgers as being written, some with each change. Once all are, it replaces the listed view.
    async fn adopt(&mut self, view: Vec<Part>) -> Result<(), SalvageError> {
        let horizon = view.last().map_or(Offset(0), |last| last.end);
        let (mut rows, mut missing) = (Vec::new(), Vec::new());
        for part in view {
            let listed = self.list.compacting.iter().find(|row| row.id == part.ledger.id);
            match listed.filter(|row| row.state == ListedState::Closed) {
                Some(row) => rows.push(row.clone()),
                None => missing.push(part),
            }
        }
        if missing.is_empty() {
            self.list.compacting.retain(|row| !rows.contains(row));
            let replaced = std::mem::replace(&mut self.list.compacted, rows);
            self.list.compacting.extend(replaced);
            self.list.compacted_to = horizon;
            // There is no record of which deleted keys the view still has, so readers that began with another view must restart.
            self.list.tombstones = Tombstones { from: horizon, next: horizon, next_at_ms: 0 };
        }
        for part in missing.into_iter().take(TAILS_MAX) {
            self.close_part(part).await?;
        }
        Ok(())
    }

    async fn close_part(&mut self, mut part: Part) -> Result<(), SalvageError> {
        let (id, base_offset, last) = (part.ledger.id, part.base(), part.last);
        self.fill(&mut part.copies, base_offset).await?;
        let (mut counts, mut length) = (Counts::default(), 0);
        let each = part.copies.each_entry(self.salvage, EntryId(0), last, |entry| {
            if let Some(entry) = entry {
                length = entry.acc_length;
                count_batch(&mut counts, entry);
            }
        });
        each.await?;
        let quorum = part.ledger.quorum()?;
        let closed = LedgerMetadata {
            id,
            state: LedgerState::Closed { last: Some(last), length },
            quorum,
            fragments: vec![part.copies.complete(self.salvage, quorum, Some(last)).await?],
            owner: LedgerOwner { segment: self.segment, epoch: Epoch(part.ledger.birth.epoch) },
            leaves_at_ms: 0,
        };
        let record = self.salvage.parts.store.get(&keys::ledger(id)).await?.1;
        self.put(&closed, record.as_ref());
        let (state, offload, chapter) = (ListedState::Closed, None, None);
        self.list.compacting.retain(|row| row.id != id);
        self.list.compacting.push(Listed { id, base_offset, state, counts, offload, chapter });
        self.done.ledgers += 1;
        Ok(())
    }
}

/// Counts an entry as the compaction that wrote it did.
fn count_batch(counts: &mut Counts, entry: &Entry) {
    let Ok((header, _)) = entry_header::decode(&entry.payload) else { return };
    if header.count == 0 {
        return;
    }
    let records = |runs: &[u32]| -> u64 {
        let ranges = kept_runs::ranges(runs, header.count);
        ranges.iter().map(|(first, last)| u64::from(last - first + 1)).sum()
    };
    counts.entries += 1;
    counts.bytes += entry.payload.len() as u64;
    counts.records += records(&header.kept_runs).saturating_sub(records(&header.tombstone_runs));
    counts.last_publish_ms = header.publish_time_ms;
    counts.time_bound_ms = header.time_bound_ms;
    if counts.first_publish_ms == 0 {
        counts.first_publish_ms = header.publish_time_ms;
    }
}
