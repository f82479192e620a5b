//! Searches in publish order: for the first message published at or after a time, and for the start of the last given number of
//! bytes.

use geminga_ledger::{bookie_rpc::EntryRange, entry::Entry};
use geminga_proto::ids::{EntryId, Offset};

use super::View;
use crate::{
    entry_header,
    error::ReadError,
    list::{Counts, List, Listed, Staged},
};

impl View {
    /// See [`crate::ManagedLedger::offset_at_time`]. `open` counts what is confirmed in the open ledger, up to `end`.
    pub(crate) async fn offset_at_time(
        &self,
        time_ms: u64,
        open: Counts,
        end: Offset,
    ) -> Result<Offset, ReadError> {
        loop {
            let (list, first) = (self.list(), self.first_offset());
            let counts = |listed: &Listed| if listed.is_open() { open } else { listed.counts };
            let late = |listed: &&Listed| {
                let counts = counts(listed);
                counts.records > 0
                    && counts.last_publish_ms >= time_ms
                    && listed.base_offset.advance(counts.records) > first
            };
            let Some(row) = list.data.iter().find(late) else { return Ok(end) };
            let found = async {
                let mut listed = row.clone();
                while listed.chapter.is_some() {
                    let rows = self.rows(&listed).await?;
                    let Some(late) = rows.iter().find(late) else { return Ok(listed.end()) };
                    listed = late.clone();
                }
                match counts(&listed).first_publish_ms >= time_ms {
                    true => Ok(listed.base_offset),
                    false => self.halve(&listed, time_ms, end).await,
                }
            };
            match found.await {
                Ok(found) => return Ok(found.clamp(first, end.max(first))),
                // The row was trimmed during the search, so the retained log begins after it.
                Err(_) if self.first_offset() > row.base_offset => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// The last batch from which on the log has at least so many bytes; 0 if it has fewer. `open` belongs to this list.
    pub(crate) async fn offset_of_last_bytes(
        &self,
        list: &List,
        open: Counts,
        mut bytes: u64,
    ) -> Result<Offset, ReadError> {
        let mut rows = list.data.clone();
        while let Some(row) = rows.pop() {
            let counts = if row.is_open() { open } else { row.counts };
            if counts.bytes < bytes {
                bytes -= counts.bytes;
            } else if row.chapter.is_some() {
                rows.extend(self.rows(&row).await?.iter().cloned());
            } else if bytes == 0 {
                return Ok(row.base_offset.advance(counts.records));
            } else {
                return self.offset_at_length(&row, counts.bytes - bytes).await;
            }
        }
        Ok(Offset(0))
    }

    /// The base of the entry that holds the ledger's byte with this number.
    async fn offset_at_length(&self, row: &Listed, length: u64) -> Result<Offset, ReadError> {
        let place = self.place_of(row).await?;
        let (mut low, mut high) = (EntryId(0), place.last().unwrap_or(EntryId(0)));
        while low < high {
            let middle = EntryId(low.0 + (high.0 - low.0) / 2);
            let read = self.entries(&place, EntryRange { first: middle, last: middle }, 1).await?;
            match read.first().is_some_and(|entry| bytes_up_to(entry) <= length) {
                true => low = middle.next(),
                false => high = middle,
            }
        }
        let found = self.header_from(&place, low, low.next()).await?;
        Ok(found.map_or(row.base_offset, |(_, header)| Offset(header.base_offset)))
    }

    /// The base of the first entry published at or after the time. Found by binary search in the ledger, whose first entry is
    /// older.
    async fn halve(&self, listed: &Listed, time_ms: u64, end: Offset) -> Result<Offset, ReadError> {
        let place = self.place_of(listed).await?;
        let Some(last) = place.last() else { return Ok(listed.base_offset) };
        // The entry `older` was published before the time; `found` was not, or there is no such entry.
        let (mut older, mut young, mut found) = (EntryId(0), last.next(), end);
        while older.0 + 1 < young.0 {
            let middle = EntryId(older.0 + (young.0 - older.0) / 2);
            match self.header_from(&place, middle, young).await? {
                Some((at, header)) if header.publish_time_ms < time_ms => older = at,
                Some((_, header)) => (young, found) = (middle, Offset(header.base_offset)),
                None => young = middle,
            }
        }
        Ok(found)
    }
}

/// The ledger's size up to and including this entry, with each reference counted as its payload.
fn bytes_up_to(entry: &Entry) -> u64 {
    let staged = entry_header::header_of(&entry.payload).map(|header| Staged::of(&header));
    staged.unwrap_or_default().with_payloads(entry.acc_length)
}
