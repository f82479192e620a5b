//! Reads the rows of index ledgers, through which old ledgers are found (M6).

use std::sync::Arc;

use futures::{FutureExt, future::BoxFuture};
use geminga_ledger::bookie_rpc::EntryRange;
use geminga_proto::ids::{EntryId, Offset};
use geminga_runtime::boxed;

use super::{View, damaged};
use crate::{
    entry_header::{self, HeaderError},
    error::ReadError,
    list::{List, Listed, decode_rows},
};

/// The approximate memory of one row.
const ROW_BYTES: u64 = 200;

impl View {
    /// The rows of an index ledger, in offset order.
    #[boxed]
    pub(crate) async fn rows(&self, chapter: &Listed) -> Result<Arc<Vec<Listed>>, ReadError> {
        if let Some(rows) = self.resources.chapters.get(&chapter.id) {
            return Ok(rows);
        }
        let place = self.place_of(chapter).await?;
        let last =
            place.last().ok_or_else(|| damaged(chapter.id, "an index ledger without entries"))?;
        let mut rows = Vec::new();
        for entry in self.read_range(&place, EntryRange { first: EntryId(0), last }).await? {
            let (_, payload) =
                entry_header::decode(&entry.payload).map_err(|error| match error {
                    HeaderError::Damaged(why) => damaged(chapter.id, why),
                    other => super::undecodable(other),
                })?;
            // The first entry identifies the ledger's owner, and has no payload.
            if !payload.is_empty() {
                let more = decode_rows(&payload).map_err(|error| damaged(chapter.id, error))?;
                rows.extend(more);
            }
        }
        let bytes = rows.len() as u64 * ROW_BYTES;
        let rows = Arc::new(rows);
        self.resources.chapters.insert(chapter.id, Arc::clone(&rows), bytes);
        Ok(rows)
    }

    /// The ledger that holds the offset, or will once it is stored; see [`List::holding`].
    pub(crate) async fn holding(
        &self,
        list: &List,
        offset: Offset,
    ) -> Result<Option<Listed>, ReadError> {
        let Some(listed) = list.holding(offset) else { return Ok(None) };
        let mut listed = listed.clone();
        while listed.chapter.is_some() {
            let rows = self.rows(&listed).await?;
            let after = rows.partition_point(|row| row.base_offset <= offset);
            let found = rows[..after].last().cloned();
            listed = found
                .ok_or_else(|| damaged(listed.id, "an index ledger that lists other ledgers"))?;
        }
        Ok(Some(listed))
    }

    /// The wanted data ledgers, in offset order. For an index ledger, its own row is tested first.
    pub(crate) fn ledgers<'a>(
        &'a self,
        list: &'a List,
        wanted: impl Fn(&Listed) -> bool + Send + Sync + 'a,
    ) -> BoxFuture<'a, Result<Vec<Listed>, ReadError>> {
        // Boxed because it is recursive: a missing object triggers a lookup of all ledgers, whose index ledgers are read in the
        // same way.
        async move {
            let mut left: Vec<Listed> = list.data.iter().rev().cloned().collect();
            let mut found = Vec::new();
            while let Some(listed) = left.pop() {
                if !wanted(&listed) {
                    continue;
                }
                if listed.chapter.is_some() {
                    left.extend(self.rows(&listed).await?.iter().rev().cloned());
                } else {
                    found.push(listed);
                }
            }
            Ok(found)
        }
        .boxed()
    }

    /// Every upload that the list names.
    pub(crate) async fn uploads(&self, list: &List) -> Result<Vec<[u8; 16]>, ReadError> {
        let offloaded = |listed: &Listed| listed.offload.is_some() || listed.object_only() > 0;
        let ledgers = self.ledgers(list, offloaded).await?;
        Ok(ledgers.iter().filter_map(|listed| Some(listed.offload.as_ref()?.uuid)).collect())
    }
}
