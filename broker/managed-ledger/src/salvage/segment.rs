//! Rebuilds a segment's logs from the bookies: the last ledger that the backup knows, and the later ones in the order of their
//! creation. Each ends where no bookie has the next entry, and at the latest where the next ledger begins. An owner resent
//! unacknowledged entries there (M2), and they would otherwise appear twice.

use std::collections::BTreeSet;

use bytes::Bytes;
use geminga_ledger::{LedgerMetadata, LedgerOwner, LedgerState, Quorum, listing_op};
use geminga_metadata::{Committed, Compare, KeyValue, Op, Txn, commit, keys};
use geminga_proto::{
    ids::{EntryId, Epoch, LedgerId, Offset, SegmentId, generation_base_64},
    storage::v1::{EntryHeader, birth},
};
use tokio_util::sync::CancellationToken;

use super::{
    LOSS_NOTE, Salvage, SalvageError, Salvaged, Unlisted, copies::Copies, uploads::Uploads,
};
use crate::{
    entry_header,
    list::{Counts, List, Listed, ListedState, Log, Staged, TERM_OFFSETS, decode_rows},
    takeover::OFFSETS_OF_UNKNOWN_END,
};

/// Ledgers of each log in one change of the list.
pub(super) const TAILS_MAX: usize = 20;
/// The number of list changes after which the restore assumes that another process is changing the list.
const TRIES_MAX: usize = 1_000;

/// See [`Salvage::segment`].
pub(super) async fn salvage(
    salvage: &Salvage,
    segment: SegmentId,
    unlisted: &[Unlisted],
) -> Result<Salvaged, SalvageError> {
    let (store, key) = (&salvage.parts.store, keys::segment_list(segment));
    let mut all = Salvaged::default();
    let uploads = Uploads::of(salvage, segment).await?;
    let mut unlisted = unlisted.to_vec();
    let Some(found) = store.get(&key).await?.1 else { return Ok(all) };
    let list = List::decode(&found.value).map_err(damaged)?;
    unlisted.extend(offloaded_since(salvage, &list, &uploads).await?);
    unlisted.sort_by_key(Unlisted::order);
    unlisted.dedup_by_key(|one| one.id);
    for _ in 0..TRIES_MAX {
        let Some(found) = store.get(&key).await?.1 else { return Ok(all) };
        let list = List::decode(&found.value).map_err(damaged)?;
        let unchanged = Compare::ModRevision(key.clone(), found.mod_revision);
        let mut change = Change {
            salvage,
            segment,
            uploads: &uploads,
            list: list.clone(),
            txn: Txn::new().when(unchanged),
            done: Salvaged::default(),
        };
        change.judge_absent().await?;
        // Each step relies on the list that those before it have left.
        let is_idle = |change: &Change| change.done == Salvaged::default() && change.list == list;
        if is_idle(&change) {
            change.extend(Log::Cursor, &unlisted).await?;
            change.extend(Log::Data, &unlisted).await?;
        }
        if is_idle(&change) {
            change.skip_trimmed_offsets().await?;
        }
        if is_idle(&change) {
            change.judge_views(&unlisted).await?;
        }
        if is_idle(&change) {
            return Ok(all);
        }
        if change.done.lost_messages + change.done.uncounted_losses > 0 {
            change.txn.changes.push(salvage.parts.note(LOSS_NOTE));
        }
        if change.list.first_offset != list.first_offset {
            // The rules of the trims after the backup are unknown, so they expire no key of the view.
            change.list.first_offset_at_upgrade.get_or_insert(list.first_offset);
        }
        let value = change.list.encode().map_err(damaged)?;
        let txn = change.txn.then(Op::put(key.clone(), value.clone()));
        match commit(store, &txn, &CancellationToken::new()).await {
            Committed::Done(_) => all.add(&change.done),
            // An earlier attempt at this transaction may have committed (MD3).
            Committed::Conflict { found, .. } => {
                if found.first().and_then(Option::as_ref).is_some_and(|now| now.value == value) {
                    all.add(&change.done);
                }
            }
            Committed::Refused(error) | Committed::Doubtful(error) => return Err(error.into()),
            Committed::Undecided => {}
        }
    }
    Err(SalvageError::Damaged(format!("the list of segment {segment} keeps changing")))
}

pub(super) fn damaged(error: impl std::fmt::Display) -> SalvageError {
    SalvageError::Damaged(error.to_string())
}

/// Ledgers that were created, offloaded and deleted on bookies after the backup.
async fn offloaded_since(
    salvage: &Salvage,
    list: &List,
    uploads: &Uploads,
) -> Result<Vec<Unlisted>, SalvageError> {
    let mut known: BTreeSet<LedgerId> = list.all_ledgers().map(|listed| listed.id).collect();
    let is_new = |id: &LedgerId| salvage.holdings.holders(*id).is_empty();
    let mut new: Vec<_> =
        uploads.ledgers().filter(|id| is_new(id) && !known.contains(id)).collect();
    if new.is_empty() {
        return Ok(Vec::new());
    }
    known.extend(ids_under(salvage, list.data.clone()).await?);
    new.retain(|id| !known.contains(id));
    let mut found = Vec::new();
    for id in new {
        let birth = uploads.birth(salvage, id).await?;
        found.extend(birth.map(|birth| Unlisted { id, birth }));
    }
    Ok(found)
}

/// The ledgers of these rows, and those that their index ledgers list.
pub(super) async fn ids_under(
    salvage: &Salvage,
    mut rows: Vec<Listed>,
) -> Result<BTreeSet<LedgerId>, SalvageError> {
    let mut ids = BTreeSet::new();
    while let Some(row) = rows.pop() {
        ids.insert(row.id);
        if row.chapter.is_some() {
            rows.extend(rows_of(salvage, row.id).await?);
        }
    }
    Ok(ids)
}

/// The rows in an index ledger; none if it is gone.
pub(super) async fn rows_of(
    salvage: &Salvage,
    chapter: LedgerId,
) -> Result<Vec<Listed>, SalvageError> {
    let (copies, mut rows) = (Copies::ask(salvage, chapter).await?, Vec::new());
    for id in (0..).map(EntryId) {
        let Some(entry) = copies.entry(salvage, id).await? else { break };
        let (_, payload) = entry_header::decode(&entry.payload).map_err(damaged)?;
        if !payload.is_empty() {
            rows.extend(decode_rows(&payload).map_err(damaged)?);
        }
    }
    Ok(rows)
}

/// A ledger that is to be closed and listed.
struct Tail {
    id: LedgerId,
    /// Its current record in the store; none if the store does not know it.
    record: Option<KeyValue>,
    quorum: Quorum,
    epoch: Epoch,
    base: Offset,
}

/// One change of the list.
pub(super) struct Change<'a> {
    pub(super) salvage: &'a Salvage,
    pub(super) segment: SegmentId,
    pub(super) uploads: &'a Uploads,
    pub(super) list: List,
    pub(super) txn: Txn,
    pub(super) done: Salvaged,
}

impl Change<'_> {
    /// The last listed ledger if it is not closed, and the unlisted ones after it: as many as fit into one change, and one more.
    async fn tails(&self, log: Log, unlisted: &[Unlisted]) -> Result<Vec<Tail>, SalvageError> {
        let rows = match log {
            Log::Data => &self.list.data,
            Log::Cursor => &self.list.cursor_log,
        };
        // A placeholder row for lost messages says nothing about what preceded it.
        let newest = rows.iter().rev().find(|listed| !self.is_new(listed.id));
        let record = match newest {
            Some(newest) => self.salvage.parts.store.get(&keys::ledger(newest.id)).await?.1,
            None => None,
        };
        let metadata = record.as_ref().map(LedgerMetadata::from_key_value).transpose();
        let metadata = metadata.map_err(damaged)?.map(|found| found.value);
        let mut tails = Vec::new();
        if let Some(newest) = newest.filter(|newest| newest.state != ListedState::Closed) {
            let metadata = metadata
                .as_ref()
                .ok_or_else(|| damaged(format!("listed ledger {} does not exist", newest.id)))?;
            tails.push(Tail {
                id: newest.id,
                record,
                quorum: metadata.quorum,
                epoch: metadata.owner.epoch,
                base: newest.base_offset,
            });
        }
        let behind = metadata.map(|metadata| (metadata.owner.epoch.0, metadata.id));
        let kind = match log {
            Log::Data => birth::Log::Messages,
            Log::Cursor => birth::Log::Cursors,
        };
        for found in unlisted {
            let is_newer = behind.is_none_or(|behind| behind < found.order())
                && (log == Log::Cursor || found.birth.base_offset >= self.start().0);
            let is_listed = rows.iter().any(|listed| listed.id == found.id);
            if found.birth.log() != kind || !is_newer || is_listed {
                continue;
            }
            let birth = &found.birth;
            tails.push(Tail {
                id: found.id,
                record: None,
                quorum: found.quorum()?,
                epoch: Epoch(birth.epoch),
                base: Offset(birth.base_offset),
            });
            if tails.len() > TAILS_MAX {
                break;
            }
        }
        Ok(tails)
    }

    /// The start of the last listed data ledger that is not closed, or else of the next one.
    fn start(&self) -> Offset {
        let open = self.list.data.last().filter(|last| last.state != ListedState::Closed);
        open.map_or(self.list.closed_end(), |open| open.base_offset)
    }

    async fn extend(&mut self, log: Log, unlisted: &[Unlisted]) -> Result<(), SalvageError> {
        let tails = self.tails(log, unlisted).await?;
        // The ledger after the last closed one may be lost as well.
        if log == Log::Data
            && let Some(first) = tails.first().filter(|first| first.record.is_none())
            && self.list.closed_end() < first.base
            && !self.list.data.is_empty()
        {
            return self.note_lost(first.base).await;
        }
        let enough = self.salvage.parts.away < self.salvage.parts.quorum.ack();
        let mut is_certain = enough;
        for (at, tail) in tails.iter().take(TAILS_MAX).enumerate() {
            let next = tails.get(at + 1).map(|next| next.base).filter(|_| log == Log::Data);
            let is_on_bookies =
                tail.record.is_some() || !self.salvage.holdings.holders(tail.id).is_empty();
            let counts = if is_on_bookies {
                let (counts, certain) = self.close(log, tail, next).await?;
                is_certain = enough && certain;
                counts
            } else {
                let row = self.uploads.row(self.salvage, tail.id).await?;
                let counts = row.as_ref().map_or(Counts::default(), |row| row.counts);
                row.into_iter().for_each(|row| self.push(log, row));
                counts
            };
            self.done.ledgers += 1;
            self.done.messages += counts.records;
            let end = tail.base.advance(counts.records);
            if let Some(next) = next.filter(|next| end < *next) {
                return self.note_lost(next).await;
            }
        }
        if is_certain || tails.len() > TAILS_MAX {
            return Ok(());
        }
        if !self.salvage.parts.accept_loss {
            return Err(SalvageError::Unsure { away: self.salvage.parts.away });
        }
        match log {
            Log::Data => self.go_on_far_behind().await,
            Log::Cursor => self.tear_log().await,
        }
    }

    /// Records the messages up to here as lost; the next change continues after them.
    async fn note_lost(&mut self, next: Offset) -> Result<(), SalvageError> {
        let end = self.list.closed_end();
        let lost = self.lost_between(end, next).await?;
        let (missing, is_paired) = (next.0 - end.0, self.salvage.known_topics.start > 0);
        // The backup lacks the cuts of later forced promotions (SB8).
        match missing % TERM_OFFSETS {
            _ if !is_paired => self.done.lost_messages += missing,
            lost if lost < TERM_OFFSETS / 2 => self.done.lost_messages += lost,
            // A cut began in a tail of unknown length (SB9).
            _ => {
                self.done.open_ends += 1;
                self.done.uncounted_losses += 1;
            }
        }
        lost.into_iter().for_each(|lost| self.push(Log::Data, lost));
        Ok(())
    }

    /// Closes a ledger on bookies. Returns its counts, and whether they are certainly complete.
    async fn close(
        &mut self,
        log: Log,
        tail: &Tail,
        next: Option<Offset>,
    ) -> Result<(Counts, bool), SalvageError> {
        let mut copies = Copies::ask(self.salvage, tail.id).await?;
        let (mut last, is_certain) = copies.end(self.salvage, tail.quorum).await?;
        if log == Log::Data {
            self.fill(&mut copies, tail.base).await?;
        }
        if let Some(next) = next {
            last = self.cut(&copies, last, next).await?;
        }
        let counts = self.count(&copies, log, tail.base, last).await?;
        let fragment = copies.complete(self.salvage, tail.quorum, last).await?;
        let closed = LedgerMetadata {
            id: tail.id,
            state: LedgerState::Closed { last, length: counts.ledger_length() },
            quorum: tail.quorum,
            fragments: vec![fragment],
            owner: LedgerOwner { segment: self.segment, epoch: tail.epoch },
            leaves_at_ms: 0,
        };
        self.put(&closed, tail.record.as_ref());
        if tail.record.is_some() {
            self.list.close(tail.id, counts);
        } else {
            let (state, offload, chapter) = (ListedState::Closed, None, None);
            let base_offset = if log == Log::Data { tail.base } else { Offset(0) };
            self.push(log, Listed { id: tail.id, base_offset, state, counts, offload, chapter });
        }
        Ok((counts, is_certain))
    }

    /// Entries that mark a gap of lost messages before others, so that readers continue after the gap.
    pub(super) async fn fill(
        &mut self,
        copies: &mut Copies,
        base: Offset,
    ) -> Result<(), SalvageError> {
        for (first, last) in copies.lost() {
            let before = match first.0.checked_sub(1) {
                Some(before) => self.header_up_to(copies, EntryId(before)).await?,
                None => EntryHeader::default(),
            };
            let from = offset_after(&before).max(base);
            let next = self.header(copies, last.next()).await?.unwrap_or_default();
            let lost = u32::try_from(next.base_offset.saturating_sub(from.0)).unwrap_or(u32::MAX);
            let mut header = EntryHeader {
                base_offset: from.0,
                count: lost,
                kept_runs: vec![lost],
                publish_time_ms: next.publish_time_ms,
                staged: before.staged,
                ..EntryHeader::default()
            };
            for id in (first.0..=last.0).map(EntryId) {
                copies.put_in_place(id, entry_header::encode(&header, Bytes::new()));
                (header.base_offset, header.count) = (next.base_offset, 0);
                header.kept_runs.clear();
            }
            self.done.lost_messages += u64::from(lost);
        }
        Ok(())
    }

    fn push(&mut self, log: Log, row: Listed) {
        match log {
            Log::Cursor => self.list.cursor_log.push(row),
            Log::Data => {
                if self.list.data.is_empty() {
                    self.list.first_offset = row.base_offset;
                }
                self.list.data.push(row);
            }
        }
    }

    /// Continues the log at a much higher offset. The number of messages after the last surviving one is unknown, and their offsets
    /// must not be reused.
    async fn go_on_far_behind(&mut self) -> Result<(), SalvageError> {
        let end = self.list.closed_end();
        let is_done =
            |last: &Listed| self.is_new(last.id) && last.counts.records == OFFSETS_OF_UNKNOWN_END;
        if !self.list.data.last().is_some_and(is_done) {
            let lost = self.lost_between(end, end.advance(OFFSETS_OF_UNKNOWN_END)).await?;
            lost.into_iter().for_each(|lost| self.push(Log::Data, lost));
            self.done.open_ends += 1;
            self.done.uncounted_losses += 1;
        }
        Ok(())
    }

    /// Marks that an unknown amount was written to the cursor log after its remaining part.
    async fn tear_log(&mut self) -> Result<(), SalvageError> {
        if !self.list.cursor_log.last().is_some_and(|last| self.is_new(last.id)) {
            let torn = self.torn_log(Vec::new()).await?;
            self.list.cursor_log.push(torn);
            self.done.deleted += 1;
        }
        Ok(())
    }

    /// Whether the restore created the ledger.
    pub(super) fn is_new(&self, id: LedgerId) -> bool {
        id.0 >= generation_base_64(self.salvage.parts.generation)
    }

    pub(super) fn put(&mut self, metadata: &LedgerMetadata, record: Option<&KeyValue>) {
        let key = keys::ledger(metadata.id);
        let txn = std::mem::take(&mut self.txn);
        let txn = txn.when(match record {
            Some(record) => Compare::ModRevision(key.clone(), record.mod_revision),
            None => Compare::Absent(key.clone()),
        });
        let txn = txn.then(Op::put(key, metadata.encode()));
        let short = metadata.has_vacancy();
        self.txn = if short { txn.then(listing_op(metadata, "restored short")) } else { txn };
    }

    /// The last entry whose messages all precede `next`.
    async fn cut(
        &self,
        copies: &Copies,
        last: Option<EntryId>,
        next: Offset,
    ) -> Result<Option<EntryId>, SalvageError> {
        let end = last.map_or(0, |last| last.0 + 1);
        // Offsets rise with the entries.
        let (mut fits, mut above) = (0, end);
        while fits < above {
            let middle = if above == end { end - 1 } else { fits.midpoint(above) };
            if self.end_of(copies, EntryId(middle)).await? <= next {
                fits = middle + 1;
            } else {
                above = middle;
            }
        }
        Ok(fits.checked_sub(1).map(EntryId))
    }

    pub(super) async fn header(
        &self,
        copies: &Copies,
        id: EntryId,
    ) -> Result<Option<EntryHeader>, SalvageError> {
        let entry = copies.entry(self.salvage, id).await?;
        Ok(entry.and_then(|entry| entry_header::header_of(&entry.payload).ok()))
    }

    /// The offset after an entry. For an unreadable entry it is the offset after the previous one, which may be too low.
    pub(super) async fn end_of(
        &self,
        copies: &Copies,
        id: EntryId,
    ) -> Result<Offset, SalvageError> {
        Ok(offset_after(&self.header_up_to(copies, id).await?))
    }

    /// The last readable header up to this entry; an empty one if there is none.
    async fn header_up_to(
        &self,
        copies: &Copies,
        id: EntryId,
    ) -> Result<EntryHeader, SalvageError> {
        for id in (0..=id.0).rev() {
            if let Some(header) = self.header(copies, EntryId(id)).await? {
                return Ok(header);
            }
        }
        Ok(EntryHeader::default())
    }

    pub(super) async fn count(
        &self,
        copies: &Copies,
        log: Log,
        base: Offset,
        last: Option<EntryId>,
    ) -> Result<Counts, SalvageError> {
        let Some(last) = last else { return Ok(Counts::default()) };
        let length = copies.entry(self.salvage, last).await?.map_or(0, |last| last.acc_length);
        let counts = Counts { entries: last.0 + 1, bytes: length, ..Counts::default() };
        if log == Log::Cursor {
            return Ok(counts);
        }
        let end = self.header_up_to(copies, last).await?;
        let staged = Staged::of(&end);
        let time = |header: Option<EntryHeader>| header.map_or(0, |header| header.publish_time_ms);
        Ok(Counts {
            records: offset_after(&end).0.saturating_sub(base.0),
            bytes: staged.with_payloads(length),
            staged,
            first_publish_ms: time(self.header(copies, EntryId(0)).await?),
            last_publish_ms: time(self.header(copies, last).await?),
            ..counts
        })
    }
}

fn offset_after(header: &EntryHeader) -> Offset {
    Offset(header.base_offset).advance(header.count.into())
}
