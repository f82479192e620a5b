//! Reads what a restored segment has of open transactions, and the log of a transaction coordinator.

use std::{collections::BTreeSet, ops::Range};

use geminga_metadata::keys;
use geminga_proto::{
    ids::{EntryId, LedgerId, Offset, SegmentId, SubscriptionId},
    storage::v1::{DedupSnapshot, entry_header::control::Kind},
    txn::TxnId,
};
use geminga_runtime::boxed;

use super::{
    Salvage, SalvageError,
    copies::Copies,
    cursors,
    segment::{damaged, rows_of},
};
use crate::{
    entry_header,
    list::{List, Listed},
    transactions::Transactions,
};

/// The parts of open transactions that a restored segment has. It is empty if one of its logs has a gap that may have held some.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpenParts {
    /// The transactions with batches.
    pub batches: BTreeSet<TxnId>,
    /// The transactions with pending acks or offset commits, by subscription.
    pub acks: BTreeSet<(SubscriptionId, TxnId)>,
}

impl Salvage {
    /// The parts of open transactions in a segment, after [`Self::segment`].
    ///
    /// # Errors
    /// [`SalvageError`].
    #[boxed]
    pub async fn open_parts(&self, segment: SegmentId) -> Result<OpenParts, SalvageError> {
        let Some(list) = self.list(segment).await? else { return Ok(OpenParts::default()) };
        let state = cursors::state(self, &list).await?;
        let batches = unmarked(self, &list, &state.dedup).await?;
        let mut reached = Offset(state.dedup.next_offset);
        for open in &state.dedup.open {
            if TxnId::from_bytes(&open.txn).is_ok_and(|txn| batches.contains(&txn)) {
                reached = reached.min(Offset(open.first_offset));
            }
        }
        for row in ledgers_from(self, &list, reached).await? {
            if row.base_offset <= reached && !list.has_lost(&row) {
                reached = reached.max(row.end());
            }
        }
        let end = list.closed_end();
        if reached < end || state.offsets_used() > end || state.lost > 0 {
            return Ok(OpenParts::default());
        }
        let mut acks = BTreeSet::new();
        for (id, cursor) in &state.cursors {
            acks.extend(cursor.pending_acks().transactions().map(|txn| (*id, txn)));
        }
        Ok(OpenParts { batches, acks })
    }

    /// The offsets of a segment, after [`Self::segment`]. Empty if it does not exist.
    ///
    /// # Errors
    /// [`SalvageError`].
    #[boxed]
    pub async fn offsets(&self, segment: SegmentId) -> Result<Range<u64>, SalvageError> {
        Ok(self.list(segment).await?.map_or(0..0, |list| list.first_offset.0..list.closed_end().0))
    }

    /// Reads a log that has one message in each batch, from this offset to its end. Skips the batches that no bookie has.
    ///
    /// # Errors
    /// [`SalvageError`].
    pub async fn read_log(
        &self,
        segment: SegmentId,
        from: Offset,
        each: &mut (dyn FnMut(Offset, &[u8]) + Send),
    ) -> Result<(), SalvageError> {
        let Some(list) = self.list(segment).await? else { return Ok(()) };
        for row in ledgers_from(self, &list, from).await? {
            let Some(last) = row.counts.entries.checked_sub(1) else { continue };
            let first = EntryId(from.0.saturating_sub(row.base_offset.0));
            let copies = Copies::ask(self, row.id).await?;
            let read = copies.each_entry(self, first, EntryId(last), |entry| {
                let decoded = entry.and_then(|entry| entry_header::decode(&entry.payload).ok());
                if let Some((header, payload)) = decoded
                    && header.count > 0
                    && header.base_offset >= from.0
                {
                    each(Offset(header.base_offset), &payload);
                }
            });
            read.await?;
        }
        Ok(())
    }

    pub(super) async fn list(&self, segment: SegmentId) -> Result<Option<List>, SalvageError> {
        let found = self.parts.store.get(&keys::segment_list(segment)).await?.1;
        found.map(|found| List::decode(&found.value).map_err(damaged)).transpose()
    }
}

/// The rows that reach this offset, oldest first, with index ledgers expanded. One that cannot be read leaves a gap.
async fn ledgers_from(
    salvage: &Salvage,
    list: &List,
    from: Offset,
) -> Result<Vec<Listed>, SalvageError> {
    let (mut rows, mut ledgers) = (list.data.clone(), Vec::new());
    while let Some(row) = rows.pop().filter(|row| row.end() >= from) {
        if row.chapter.is_none() {
            ledgers.push(row);
            continue;
        }
        match rows_of(salvage, row.id).await {
            Err(SalvageError::Damaged(_)) => {}
            inner => rows.extend(inner?),
        }
    }
    ledgers.reverse();
    Ok(ledgers)
}

/// The transactions with batches and no marker. Replays the ledgers on bookies from the snapshot on, as a load does (TX10).
pub(super) async fn unmarked(
    salvage: &Salvage,
    list: &List,
    snapshot: &DedupSnapshot,
) -> Result<BTreeSet<TxnId>, SalvageError> {
    let known = Transactions::restore(snapshot, list.first_offset);
    let mut open: BTreeSet<TxnId> = known.open().map(|open| open.id).collect();
    let from = Offset(snapshot.next_offset);
    for row in ledgers_from(salvage, list, from).await? {
        let Some(last) = row.counts.entries.checked_sub(1) else { continue };
        let seen = if row.id == LedgerId(snapshot.ledger) { snapshot.entries } else { 0 };
        let copies = Copies::ask(salvage, row.id).await?;
        if copies.are_empty() {
            continue;
        }
        let replay = copies.each_entry(salvage, EntryId(seen), EntryId(last), |entry| {
            let header = entry.and_then(|entry| entry_header::header_of(&entry.payload).ok());
            let Some(header) = header else { return };
            if let Some(Kind::Marker(marker)) = header.control.and_then(|control| control.kind) {
                TxnId::from_bytes(&marker.txn).iter().for_each(|txn| _ = open.remove(txn));
            } else if header.base_offset >= from.0 {
                open.extend(TxnId::from_bytes(&header.txn));
            }
        });
        replay.await?;
    }
    Ok(open)
}
