//! The per-ledger state that determines the bookie's answers: fences, the LAC, accepted and synced entries, limbo and dropped
//! ledgers.
//!
//! Pure: events in, verdicts out. [`Ledgers::accept_add`] checks the fence and makes the entry visible to look-ups under one
//! lock, so nothing comes between the two (D2).
//!
//! ```text
//! accept_add --ticket--> pending --on_synced--> row in a memory table --checkpoint--> rows on disk
//! ```
//! A pending entry is neither stored nor absent: a read of it waits until its group is synced.

mod file_rows;
mod losses;
mod ordered;
mod pending;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops,
    sync::Arc,
};

use geminga_proto::ids::{EntryId, LedgerId, generation_base_64};

pub use self::file_rows::FileRows;
pub(crate) use self::ordered::{keep_last, row_of};
use self::pending::{Pending, PendingQueue, SpareQueues};
use crate::{
    journal::format::Bound,
    ledger_set::LedgerSet,
    validity::{Place, Validity},
};

/// An entry's location, and the digest that it must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    /// Journal file number.
    pub file: u64,
    /// Position of the entry's encoding in the file, bytes.
    pub position: u64,
    /// Bytes of the encoding.
    pub length: u32,
    /// The entry's own digest.
    pub digest: u32,
}

impl Validity {
    /// Whether the row is valid.
    #[must_use]
    pub fn admits(self, row: &Row) -> bool {
        match self {
            Self::All => true,
            Self::From(place) => (row.file, row.position) >= place,
            Self::Nothing => false,
        }
    }
}

/// Rows of any files.
pub type MemoryTable = BTreeMap<(LedgerId, EntryId), Row>;

/// The known state of all ledgers in one directory.
#[derive(Debug, Default)]
pub struct Ledgers {
    ledgers: BTreeMap<LedgerId, Ledger>,
    spare_queues: SpareQueues,
    tombstones: LedgerSet,
    moved_away: LedgerSet,
    limbo: Option<Bound>,
    /// The results of point reads while there is a limbo bound: true if the ledger was created above it (D8).
    judged: BTreeMap<LedgerId, bool>,
    /// Rows that are in no checkpoint yet, by the file that holds the entries.
    tables: BTreeMap<u64, FileRows>,
    /// Rows that a checkpoint is writing, oldest file first.
    frozen: FrozenRows,
    /// Rows whose stored bytes failed their check, or could not be read. A repeated add replaces them; until then LIST omits the
    /// entry, and it is never absent, also when its file is gone.
    damaged: MemoryTable,
    /// Changes when a look-up on disk has to be repeated.
    version: u64,
    /// Ledgers dropped since the start.
    drops: u64,
    /// The number of times that a ledger became doubtful since the start.
    doubts: u64,
    /// Ledgers that were first created here by a copy or a fence, since GC last asked.
    arrived: BTreeSet<LedgerId>,
    /// Ledgers whose records a rollback of the metadata store could undo without being detected (G6).
    unconfirmed: BTreeSet<LedgerId>,
    /// The cluster's generation that the directory is part of.
    generation: u8,
}

/// Rows by file.
pub type FrozenRows = Vec<(u64, Arc<FileRows>)>;

#[derive(Debug, Default)]
struct Ledger {
    fence: Fence,
    pending: PendingQueue,
    /// The first record since a ledger that had moved away came back.
    valid_from: Option<Place>,
    /// Whether the ledger is about to be dropped because it moved away (G1). Kept in memory only.
    leaving: bool,
    /// The bytes of its rows in a checkpoint, and of those in memory. A copy that replaced a damaged one counts twice.
    bytes: u64,
    fresh_bytes: u64,
    lac: Option<EntryId>,
    /// The highest entry ever stored here. Higher entries need no lookup.
    highest: Option<EntryId>,
    /// Some of its entries were lost, and it is not known which, so absent entries are unknown.
    doubtful: bool,
    /// The time when it is likely to be deleted from the bookies, as GC last read it; in memory only.
    leaves_at_ms: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Fence {
    #[default]
    None,
    /// The fence is accepted but not synced: plain adds are refused, but the fence is not confirmed yet.
    Accepted,
    Synced,
}

/// The parts of an add that its verdict depends on.
#[derive(Clone, Copy, Debug)]
pub struct AddFacts {
    pub ledger: LedgerId,
    pub entry: EntryId,
    pub lac: Option<EntryId>,
    pub digest: u32,
    pub recovery: bool,
    /// The add helps to free disk space.
    pub urgent: bool,
}

/// The writes that the free disk space allows (D10).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskLevel {
    /// All adds are accepted.
    #[default]
    Writable,
    /// Recovery adds, adds that help to free disk space, and fences.
    RecoveryOnly,
    /// Only fences are accepted.
    Full,
}

/// The result of a lookup on disk, for [`Ledgers::accept_add`].
#[derive(Clone, Copy, Debug)]
pub struct Known {
    /// [`Ledgers::version`] when the look-up began.
    pub version: u64,
    /// The row found, in memory or on disk.
    pub row: Option<Row>,
    /// The bytes at that row were read and fail their check, so the add may replace them ("Repeated adds").
    pub damaged: bool,
}

/// The verdict on an add.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddVerdict {
    /// Accepted and pending under the ticket; to be journaled in this order.
    Accept,
    /// The same entry is held and synced (idempotent).
    Held,
    /// The same entry is pending. Answer when everything accepted so far is synced, if the entry is stored by then.
    Wait,
    /// A plain add after a fence.
    Fenced,
    /// A plain add while disk space is low (D10) or the ledger is in limbo (D8).
    ReadOnly,
    /// No space for a recovery add.
    NoSpace,
    /// The same id is stored with another digest, which raises an alarm.
    Refused,
    /// The ledger was dropped (D13), or is about to be (G1).
    Dropped,
    /// Look the entry up on disk, then ask again.
    LookUp,
    /// Held under another digest: read those bytes, then ask again.
    Inspect(Row),
    /// Point-read the ledger's key, then ask again (D8).
    Judge,
}

/// The verdict on a fence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceVerdict {
    /// Journal the flag.
    Journal,
    /// The flag is synced, but adds accepted earlier are pending: wait for them.
    Wait,
    /// Everything is synced.
    Done,
    /// Deleted and dropped (D13).
    Dropped,
}

/// The answer for an entry that was not found (D9).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AbsentVerdict {
    /// The entry is definitely not stored here (the explicit no).
    Absent,
    Limbo,
    Dropped,
    /// Point-read the ledger's key, then ask again (D8).
    Judge,
}

/// A ledger's part of a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LedgerSummary {
    pub ledger: LedgerId,
    pub fenced: bool,
    pub lac: Option<EntryId>,
    /// The highest entry stored.
    pub highest: Option<EntryId>,
    pub valid_from: Option<Place>,
    pub bytes: u64,
    pub doubtful: bool,
}

impl Ledgers {
    /// Restores the state that a checkpoint describes.
    #[must_use]
    pub fn restore(
        summaries: &[LedgerSummary],
        tombstones: LedgerSet,
        moved_away: LedgerSet,
        limbo: Option<Bound>,
    ) -> Self {
        let ledgers = summaries.iter().map(|summary| {
            let fence = if summary.fenced { Fence::Synced } else { Fence::None };
            let ledger = Ledger {
                fence,
                lac: summary.lac,
                highest: summary.highest,
                valid_from: summary.valid_from,
                bytes: summary.bytes,
                doubtful: summary.doubtful,
                ..Ledger::default()
            };
            (summary.ledger, ledger)
        });
        Self { ledgers: ledgers.collect(), tombstones, moved_away, limbo, ..Self::default() }
    }

    /// From now on, plain adds to ledgers of earlier generations are refused, because their writers use a metadata store that was
    /// replaced (G4).
    pub fn join(&mut self, generation: u8) {
        self.generation = generation;
    }

    /// Accepts or refuses an add; on `Accept` it is pending under `ticket` (D2).
    pub fn accept_add(
        &mut self,
        add: AddFacts,
        ticket: u64,
        disk_level: DiskLevel,
        known: Option<Known>,
    ) -> AddVerdict {
        if self.tombstones.contains(add.ledger) {
            return AddVerdict::Dropped;
        }
        if add.recovery && self.is_leaving(add.ledger) {
            return AddVerdict::Dropped; // never add a copy to a leaving ledger (G1, T51)
        }
        if !add.recovery && self.is_fenced(add.ledger) {
            return AddVerdict::Fenced; // even if the entry is stored: a recovery add may have written it (T52)
        }
        if !add.recovery && self.limbo.is_some() {
            match self.judged(add.ledger) {
                Some(true) => {}
                Some(false) => return AddVerdict::ReadOnly,
                None => return AddVerdict::Judge,
            }
        }
        if let Some(verdict) = self.held_already(add, known) {
            return verdict;
        }
        match disk_level {
            DiskLevel::Writable => {}
            DiskLevel::RecoveryOnly if add.recovery || add.urgent => {}
            DiskLevel::Full if add.recovery => return AddVerdict::NoSpace,
            DiskLevel::RecoveryOnly | DiskLevel::Full => return AddVerdict::ReadOnly,
        }
        if add.recovery {
            self.note_arrival(add.ledger);
        }
        let ledger = self.ledgers.entry(add.ledger).or_default();
        if !add.recovery && ledger.highest.is_none() {
            self.unconfirmed.insert(add.ledger);
        }
        ledger.lac = ledger.lac.max(add.lac);
        let pending = Pending { entry: add.entry, digest: add.digest, ticket };
        ledger.pending.insert(pending, &mut self.spare_queues);
        AddVerdict::Accept
    }

    fn held_already(&self, add: AddFacts, known: Option<Known>) -> Option<AddVerdict> {
        let ledger = self.ledgers.get(&add.ledger)?;
        if let Some(pending) = ledger.pending.first_in(add.entry, add.entry) {
            let same = pending.digest == add.digest;
            return Some(if same { AddVerdict::Wait } else { AddVerdict::Refused });
        }
        if ledger.highest < Some(add.entry) {
            return None;
        }
        let known = known.filter(|known| known.version == self.version);
        let row = match self.row(add.ledger, add.entry) {
            Some(row) => row,
            None => match known {
                None => return Some(AddVerdict::LookUp),
                Some(known) => known.row?,
            },
        };
        if row.digest == add.digest && self.is_damaged(add.ledger, add.entry, &row) {
            return None; // other bytes need an inspection, since the record may stem from a read error
        }
        let known = known.filter(|known| known.row == Some(row));
        if known.is_some_and(|known| known.damaged) {
            return None;
        }
        if row.digest == add.digest {
            return Some(AddVerdict::Held);
        }
        match known {
            None => Some(AddVerdict::Inspect(row)),
            Some(_) => Some(AddVerdict::Refused),
        }
    }

    /// Withdraws the add with this ticket, which was not journaled (deadline, no space). It counts as never accepted.
    pub fn withdraw(&mut self, ledger: LedgerId, entry: EntryId, ticket: u64) {
        let Some(state) = self.ledgers.get_mut(&ledger) else { return };
        if state.pending.first_in(entry, entry).is_some_and(|pending| pending.ticket == ticket) {
            state.pending.remove(entry, &mut self.spare_queues);
        }
    }

    /// Marks the entry as stored, after its group was synced.
    pub fn on_synced(&mut self, ledger: LedgerId, entry: EntryId, lac: Option<EntryId>, row: Row) {
        if self.tombstones.contains(ledger) {
            return;
        }
        let moved_away = self.moved_away.contains(ledger);
        let state = self.ledgers.entry(ledger).or_default();
        state.pending.remove(entry, &mut self.spare_queues);
        state.fresh_bytes += u64::from(row.length);
        if moved_away {
            state.valid_from.get_or_insert((row.file, row.position));
        }
        state.lac = state.lac.max(lac);
        state.highest = state.highest.max(Some(entry));
        self.tables.entry(row.file).or_default().insert((ledger, entry), row);
    }

    /// Whether the entry is stored and synced with this digest, according to the state in memory. Used for an add that had to wait.
    #[must_use]
    pub fn is_held(&self, ledger: LedgerId, entry: EntryId, digest: u32) -> bool {
        self.row(ledger, entry).is_some_and(|row| row.digest == digest)
    }

    /// Accepts a fence: from here on no plain add is accepted (D2). An unknown ledger is created by it.
    pub fn accept_fence(&mut self, ledger: LedgerId) -> FenceVerdict {
        if self.tombstones.contains(ledger) {
            return FenceVerdict::Dropped;
        }
        let waits = self.has_any_pending(ledger);
        if self.moved_away.contains(ledger) {
            // The ledger's id in the fenced set is synced, and serves as its fence flag (D13).
            return if waits { FenceVerdict::Wait } else { FenceVerdict::Done };
        }
        self.note_arrival(ledger);
        let state = self.ledgers.entry(ledger).or_default();
        match state.fence {
            Fence::Synced if !waits => FenceVerdict::Done,
            Fence::Synced => FenceVerdict::Wait,
            Fence::None | Fence::Accepted => {
                state.fence = Fence::Accepted;
                FenceVerdict::Journal
            }
        }
    }

    /// Records that the group with the fence flag is synced.
    pub fn on_fence_synced(&mut self, ledger: LedgerId) {
        if !self.tombstones.contains(ledger) && !self.moved_away.contains(ledger) {
            self.ledgers.entry(ledger).or_default().fence = Fence::Synced;
        }
    }

    /// Whether plain adds are refused for ever.
    #[must_use]
    pub fn is_fenced(&self, ledger: LedgerId) -> bool {
        ledger.0 < generation_base_64(self.generation)
            || self.moved_away.contains(ledger)
            || self
                .ledgers
                .get(&ledger)
                .is_some_and(|ledger| ledger.fence != Fence::None || ledger.leaving)
    }

    /// Marks a ledger that moved away as *leaving* (G1): plain adds are FENCED, recovery adds and LIST unknown. False if the
    /// ledger is not here, or if an add to it is pending: that may be a new copy, so the ledger stays.
    pub fn mark_leaving(&mut self, ledger: LedgerId) -> bool {
        let has_pending = self.has_any_pending(ledger);
        match self.ledgers.get_mut(&ledger) {
            Some(state) if !has_pending => {
                state.leaving = true;
                true
            }
            _ => false,
        }
    }

    /// Removes the *leaving* mark: the ledger stays on this bookie.
    pub fn unmark_leaving(&mut self, ledger: LedgerId) {
        if let Some(state) = self.ledgers.get_mut(&ledger) {
            state.leaving = false;
        }
    }

    /// Whether the ledger is about to be dropped (G1).
    #[must_use]
    pub fn is_leaving(&self, ledger: LedgerId) -> bool {
        self.ledgers.get(&ledger).is_some_and(|ledger| ledger.leaving)
    }

    /// Determines which rows of the ledger are valid.
    #[must_use]
    pub fn validity(&self, ledger: LedgerId) -> Validity {
        if self.tombstones.contains(ledger) {
            return Validity::Nothing;
        }
        if !self.moved_away.contains(ledger) {
            return Validity::All;
        }
        let from = self.ledgers.get(&ledger).and_then(|ledger| ledger.valid_from);
        from.map_or(Validity::Nothing, Validity::From)
    }

    /// Records when the ledger is likely to be deleted.
    pub fn note_departure(&mut self, ledger: LedgerId, leaves_at_ms: u64) {
        if let Some(state) = self.ledgers.get_mut(&ledger) {
            state.leaves_at_ms = leaves_at_ms;
        }
    }

    /// The time when the ledger is likely to be deleted, or 0 if unknown.
    #[must_use]
    pub fn leaves_at_ms(&self, ledger: LedgerId) -> u64 {
        self.ledgers.get(&ledger).map_or(0, |ledger| ledger.leaves_at_ms)
    }

    /// The approximate stored size of a ledger, in bytes.
    #[must_use]
    pub fn bytes(&self, ledger: LedgerId) -> u64 {
        self.ledgers.get(&ledger).map_or(0, |ledger| ledger.bytes + ledger.fresh_bytes)
    }

    /// Records that a checkpoint now covers this many of the ledger's bytes.
    pub fn note_stored(&mut self, ledger: LedgerId, bytes: u64) {
        if let Some(state) = self.ledgers.get_mut(&ledger) {
            state.bytes += bytes;
            state.fresh_bytes = state.fresh_bytes.saturating_sub(bytes);
        }
    }

    /// Records a LAC that the writer sent. Refused after a fence ("Messages and answers").
    pub fn write_lac(&mut self, ledger: LedgerId, lac: EntryId) {
        if self.tombstones.contains(ledger) || self.is_fenced(ledger) {
            return;
        }
        if let Some(ledger) = self.ledgers.get_mut(&ledger) {
            ledger.lac = ledger.lac.max(Some(lac));
        }
    }

    /// The highest LAC received, or none for an unknown ledger.
    #[must_use]
    pub fn lac(&self, ledger: LedgerId) -> Option<EntryId> {
        self.ledgers.get(&ledger).and_then(|ledger| ledger.lac)
    }

    /// Whether the ledger was dropped because it was Deleted.
    #[must_use]
    pub fn is_dropped(&self, ledger: LedgerId) -> bool {
        self.tombstones.contains(ledger)
    }

    /// Whether an entry of the range is accepted and not synced.
    #[must_use]
    pub fn has_pending(&self, ledger: LedgerId, first: EntryId, last: EntryId) -> bool {
        self.ledgers.get(&ledger).is_some_and(|state| state.pending.first_in(first, last).is_some())
    }

    fn has_any_pending(&self, ledger: LedgerId) -> bool {
        self.has_pending(ledger, EntryId(0), EntryId(u64::MAX))
    }

    /// The row in memory.
    #[must_use]
    pub fn row(&self, ledger: LedgerId, entry: EntryId) -> Option<Row> {
        let key = (ledger, entry);
        let newer = self.tables.values().rev().find_map(|table| table.get(key));
        let row = newer.or_else(|| self.frozen.iter().rev().find_map(|(_, table)| table.get(key)));
        row.filter(|row| self.validity(ledger).admits(row))
    }

    /// The rows in memory of a range, ascending.
    #[must_use]
    pub fn rows(&self, ledger: LedgerId, first: EntryId, last: EntryId) -> Vec<(EntryId, Row)> {
        let mut rows = Vec::new();
        if first > last {
            return rows;
        }
        for table in self.frozen.iter().map(|(_, table)| &**table).chain(self.tables.values()) {
            let range =
                table.rows_from((ledger, first)).take_while(|(key, _)| *key <= (ledger, last));
            rows.extend(range.map(|(key, row)| (key.1, row)));
        }
        keep_last(&mut rows);
        let validity = self.validity(ledger);
        rows.retain(|(_, row)| validity.admits(row)); // some rows may belong to a deleted copy
        rows
    }

    /// The highest entry that was ever stored here.
    #[must_use]
    pub fn highest(&self, ledger: LedgerId) -> Option<EntryId> {
        self.ledgers.get(&ledger).and_then(|ledger| ledger.highest)
    }

    /// The answer for an entry that is neither in memory nor on disk (D9).
    #[must_use]
    pub fn absent(&self, ledger: LedgerId) -> AbsentVerdict {
        if self.tombstones.contains(ledger) {
            return AbsentVerdict::Dropped;
        }
        if self.moved_away.contains(ledger) || self.is_leaving(ledger) {
            return AbsentVerdict::Dropped;
        }
        if self.ledgers.get(&ledger).is_some_and(|ledger| ledger.doubtful) {
            return AbsentVerdict::Limbo;
        }
        if self.limbo.is_none() {
            return AbsentVerdict::Absent;
        }
        match self.judged(ledger) {
            Some(true) => AbsentVerdict::Absent,
            Some(false) => AbsentVerdict::Limbo,
            None => AbsentVerdict::Judge,
        }
    }

    /// A newly arrived ledger may already be obsolete, and no later change would reveal that.
    fn note_arrival(&mut self, ledger: LedgerId) {
        if !self.ledgers.contains_key(&ledger) {
            self.arrived.insert(ledger);
        }
    }

    /// Ledgers that were first created here by a copy or a fence since the last call.
    pub fn take_arrived(&mut self) -> BTreeSet<LedgerId> {
        std::mem::take(&mut self.arrived)
    }

    /// Marks these ledgers, and all whose entries were replayed, as unconfirmed after a start (G6).
    pub fn unconfirm(&mut self, saved: Vec<LedgerId>) {
        let replayed = self.tables.values().flat_map(|rows| rows.rows().map(|(key, _)| key.0));
        self.unconfirmed.extend(replayed.chain(saved));
    }

    /// The unconfirmed ledgers, each with its LAC. Those that are gone or not `wanted` count as confirmed from now on.
    pub fn unconfirmed(
        &mut self,
        wanted: impl Fn(LedgerId) -> bool,
    ) -> Vec<(LedgerId, Option<EntryId>)> {
        self.unconfirmed.retain(|ledger| wanted(*ledger) && self.ledgers.contains_key(ledger));
        self.unconfirmed.iter().map(|ledger| (*ledger, self.lac(*ledger))).collect()
    }

    /// Marks the ledger as confirmed: the change counter covers its record.
    pub fn confirm(&mut self, ledger: LedgerId) {
        self.unconfirmed.remove(&ledger);
    }

    /// Whether there is state of the ledger here.
    #[must_use]
    pub fn has(&self, ledger: LedgerId) -> bool {
        self.ledgers.contains_key(&ledger)
    }

    /// Every ledger with state here.
    pub fn ids(&self) -> impl Iterator<Item = LedgerId> + '_ {
        self.ledgers.keys().copied()
    }

    /// Removes all state of a Deleted ledger whose tombstone is synced (D13, G1).
    pub fn drop_deleted(&mut self, ledger: LedgerId) {
        self.tombstones.insert(ledger);
        self.forget(ledger);
    }

    /// The ledger moved away, and its id is synced in the fenced set (D13).
    pub fn drop_moved_away(&mut self, ledger: LedgerId) {
        self.moved_away.insert(ledger);
        self.forget(ledger);
        self.version += 1; // an earlier look-up may have found a row of the dropped copy
    }

    fn forget(&mut self, ledger: LedgerId) {
        self.drops += 1;
        self.ledgers.remove(&ledger);
        self.judged.remove(&ledger);
        for table in self.tables.values_mut() {
            table.remove_ledger(ledger);
        }
        for entry in self.damaged(ledger, EntryId(0), EntryId(u64::MAX)).into_keys() {
            self.damaged.remove(&(ledger, entry));
        }
    }

    /// The number of ledgers dropped since the start. A change means that bytes on disk may have become garbage.
    #[must_use]
    pub fn drops(&self) -> u64 {
        self.drops
    }

    /// Dropped ledgers, both kinds.
    #[must_use]
    pub fn dropped(&self) -> (&LedgerSet, &LedgerSet) {
        (&self.tombstones, &self.moved_away)
    }

    /// Rows in memory.
    #[must_use]
    pub fn memory_rows(&self) -> usize {
        let frozen = self.frozen.iter().map(|(_, table)| table.count());
        self.tables.values().map(FileRows::count).chain(frozen).sum()
    }

    /// Rows of this file that are only in memory.
    #[must_use]
    pub fn rows_in(&self, file: u64) -> usize {
        let frozen = self.frozen.iter().filter(|(known, _)| *known == file);
        let frozen: usize = frozen.map(|(_, table)| table.count()).sum();
        self.tables.get(&file).map_or(0, FileRows::count) + frozen
    }

    /// The rows of a file that no checkpoint has taken yet.
    #[must_use]
    pub fn table(&self, file: u64) -> Option<&FileRows> {
        self.tables.get(&file)
    }

    /// Changes when a look-up on disk has to be repeated.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Freezes the rows of all files up to this one, for a checkpoint.
    pub fn freeze(&mut self, up_to: u64) -> FrozenRows {
        debug_assert!(self.frozen.is_empty(), "one checkpoint at a time");
        let newer = match up_to.checked_add(1) {
            Some(next) => self.tables.split_off(&next),
            None => BTreeMap::new(),
        };
        let frozen = std::mem::replace(&mut self.tables, newer).into_iter();
        self.frozen = frozen.map(|(file, table)| (file, Arc::new(table))).collect();
        self.frozen.clone()
    }

    /// Releases the frozen rows, which are now on disk. Returns them, so that the caller drops them outside the lock.
    pub fn thaw_into_index(&mut self) -> FrozenRows {
        self.version += 1;
        std::mem::take(&mut self.frozen)
    }

    /// Puts the frozen rows back after a failed checkpoint. Newer rows take precedence.
    pub fn thaw_back(&mut self) {
        for (file, frozen) in std::mem::take(&mut self.frozen) {
            let mut table = Arc::try_unwrap(frozen).unwrap_or_else(|shared| (*shared).clone());
            let newer = self.tables.entry(file).or_default();
            newer.rows().for_each(|(key, row)| table.insert(key, row));
            *newer = table;
        }
        self.version += 1;
    }

    /// The next ledgers after this one, in checkpoint form. A checkpoint collects them a few at a time. State that is newer than
    /// its mark is harmless, because replay repeats it.
    #[must_use]
    pub fn summaries(&self, after: Option<LedgerId>, most: usize) -> Vec<LedgerSummary> {
        let from = after.map_or(ops::Bound::Unbounded, ops::Bound::Excluded);
        let next = self.ledgers.range((from, ops::Bound::Unbounded)).take(most);
        next.map(|(&ledger, state)| LedgerSummary {
            ledger,
            fenced: state.fence != Fence::None,
            lac: state.lac,
            highest: state.highest,
            valid_from: state.valid_from,
            bytes: state.bytes,
            doubtful: state.doubtful,
        })
        .collect()
    }
}

#[cfg(test)]
mod tests;
