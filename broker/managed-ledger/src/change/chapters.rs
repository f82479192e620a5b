//! Moves rows of the list into an index ledger and back (M6). The index ledger is listed from its creation (M4), and written
//! between two changes of the list. An unfinished one is deleted like an abandoned view.

use std::{ops::Range, time::Duration};

use geminga_ledger::{LedgerWriter, Sealed};
use geminga_proto::ids::LedgerId;
use tokio::time::timeout;

use super::{ChangeError, Changer, Current, not_now};
use crate::{
    birth::Lineage,
    list::{List, Listed, Log},
};

/// The longest time for which other changes of the list wait.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The current list and, if the rows were not moved into an index ledger, the reason.
pub(crate) type Bound = (Current, Option<String>);

impl Changer {
    /// Moves these rows into an index ledger.
    pub(crate) async fn bind(
        &self,
        current: Current,
        rows: Range<usize>,
        lineage: &Lineage,
    ) -> Result<Bound, ChangeError> {
        let bound = current.list.data[rows.clone()].to_vec();
        let Some(first) = bound.first() else { return Ok((current, None)) };
        let begin = |list: &mut List, id| {
            list.begin_chapter(id, first.base_offset);
            Ok(())
        };
        let (current, writer) = self.create(current, Log::Data, begin).await?;
        let sealed = match timeout(TIMEOUT, write(&writer, lineage, &bound)).await {
            Ok(Ok(sealed)) => sealed,
            Ok(Err(why)) => return Ok((current, Some(why))),
            Err(_) => return Ok((current, Some("bookies take too long".to_owned()))),
        };
        let mut list = current.list.clone();
        list.bind(writer.id(), rows);
        let lost = |id| not_now(format!("ledger {id} was closed by another node"));
        match self.commit_close(current.revision, list, sealed, None, lost).await {
            Ok((bound, _)) => Ok((bound, None)),
            Err(ChangeError::NotNow(why)) => Ok((current, Some(why))),
            Err(fenced) => Err(fenced),
        }
    }

    /// Moves the rows of an index ledger back into the list and deletes that ledger, in one transaction.
    pub(crate) async fn unbind(
        &self,
        current: Current,
        chapter: LedgerId,
        rows: &[Listed],
    ) -> Result<Current, ChangeError> {
        let deletes = self.deletes(&[chapter]).await?;
        let mut list = current.list;
        list.unbind(chapter, rows).map_err(not_now)?;
        let revision =
            self.commit_list(current.revision, &list, deletes, |stored| *stored == list).await?;
        Ok(Current { list, revision })
    }
}

/// Writes the ledger's owner, and the rows.
async fn write(
    writer: &LedgerWriter,
    lineage: &Lineage,
    rows: &[Listed],
) -> Result<Sealed, String> {
    for append in lineage.chapter(rows).map(|entry| writer.append(entry)) {
        append.await.map_err(|error| error.to_string())?;
    }
    writer.seal().await.map_err(|error| error.to_string())
}
