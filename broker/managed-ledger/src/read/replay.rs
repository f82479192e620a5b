//! Reads whole ledgers in order when a segment is loaded, and reads parts of the cursor log back before a trim.

use std::sync::Arc;

use geminga_ledger::{LedgerWriter, bookie_rpc::EntryRange, entry::Entry};
use geminga_proto::{
    ids::{EntryId, Offset},
    storage::v1::EntryHeader,
};

use super::{Place, SCAN_BYTES, View, index::Around, undecodable};
use crate::{
    entry_header::{self, Body, HeaderError},
    error::ReadError,
    list::Listed,
};

/// The most lost entries of a ledger that a load tolerates. One flipped bit costs a bookie a whole journal group: up to 1 MiB of
/// entries, which are fewer than this.
const REPLAY_LOST_MAX: u32 = 32_768;

impl View {
    /// Every entry of a closed ledger that may hold offsets from `from` on, including control entries, in order, for the replay of
    /// a load (DD2). Lost or unreadable entries do not prevent the load; if their producers resend them, they are stored again.
    /// The entries before `first` are left out: any number of markers may share the offset `from`. No reference is resolved.
    pub(crate) async fn replay(
        &self,
        listed: &Listed,
        from: Offset,
        first: EntryId,
        mut each: impl FnMut(EntryHeader, Body),
    ) -> Result<(), ReadError> {
        let place = self.place_of(listed).await?;
        let Some(last) = place.last() else { return Ok(()) };
        // Control entries at `from` precede the batch that begins there.
        let before = Offset(from.0.saturating_sub(1));
        let whole = Around::ledger(listed.base_offset..listed.end(), last);
        let mut next = self.locate(&place, whole, before).await?.0.max(first);
        // An entry that is repaired later may be an aborted batch that the index does not know.
        let skip = |entry, why: &str| {
            self.note_unreadable(listed.id, entry, why);
            self.aborts.lock().doubt(from, listed.end());
        };
        let mut lost = 0;
        while next <= last {
            let range = EntryRange { first: next, last };
            let entries = match self.entries(&place, range, SCAN_BYTES).await {
                Err(ReadError::Damaged(why)) if lost < REPLAY_LOST_MAX => {
                    skip(next, &why);
                    (next, lost) = (next.next(), lost + 1);
                    continue;
                }
                entries => entries?,
            };
            for entry in entries {
                next = entry.id.next();
                let (header, body) = match entry_header::decode_stored(&entry.payload) {
                    Ok(decoded) => decoded,
                    Err(HeaderError::Damaged(why)) => {
                        skip(entry.id, &why);
                        continue;
                    }
                    Err(error) => return Err(undecodable(error)),
                };
                self.index(listed.id, entry.id, &header);
                if header.base_offset >= from.0 {
                    each(EntryHeader { staged: None, ..header }, body);
                }
            }
        }
        Ok(())
    }

    /// Every entry of a closed cursor-log ledger; a damaged one comes as `None` (C4).
    pub(crate) async fn log_entries(
        &self,
        listed: &Listed,
        mut each: impl FnMut(Option<&Entry>),
    ) -> Result<(), ReadError> {
        let place = self.place_of(listed).await?;
        let Some(last) = place.last() else { return Ok(()) };
        let mut next = EntryId(0);
        while next <= last {
            match self.entries(&place, EntryRange { first: next, last }, SCAN_BYTES).await {
                Ok(entries) => {
                    for entry in entries {
                        next = entry.id.next();
                        each(Some(&entry));
                    }
                }
                Err(ReadError::Damaged(why)) => {
                    tracing::error!(
                        ledger = listed.id.0,
                        entry = next.0,
                        why,
                        "cursor-log entry skipped"
                    );
                    each(None);
                    next = next.next();
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Hands over entries of the open cursor-log ledger as they can be read back (C4).
    pub(crate) async fn read_back(
        &self,
        writer: &LedgerWriter,
        range: EntryRange,
        each: &mut (dyn FnMut(Entry) + Send),
    ) -> Result<(), ReadError> {
        let place = Place::on_bookies(Arc::new(writer.metadata().value), Some(range.last));
        self.visit_range(&place, range, each).await
    }

    /// The same for a closed cursor-log ledger.
    pub(crate) async fn read_back_closed(
        &self,
        listed: &Listed,
        range: EntryRange,
        each: &mut (dyn FnMut(Entry) + Send),
    ) -> Result<(), ReadError> {
        let place = self.place_of(listed).await?;
        self.visit_range(&place, range, each).await
    }

    pub(super) async fn read_range(
        &self,
        place: &Place,
        range: EntryRange,
    ) -> Result<Vec<Entry>, ReadError> {
        let mut entries = Vec::new();
        self.visit_range(place, range, &mut |entry| entries.push(entry)).await?;
        Ok(entries)
    }

    async fn visit_range(
        &self,
        place: &Place,
        range: EntryRange,
        each: &mut (dyn FnMut(Entry) + Send),
    ) -> Result<(), ReadError> {
        let mut next = range.first;
        while next <= range.last {
            let range = EntryRange { first: next, last: range.last };
            for entry in self.entries(place, range, SCAN_BYTES).await? {
                next = entry.id.next();
                each(entry);
            }
        }
        Ok(())
    }
}
