//! Records the journal's progress in the metadata store. A directory that ends before that mark is an old copy, which lacks entries
//! and fences whose loss would otherwise go unnoticed (D4).

use std::{io, sync::Arc, time::Duration};

use geminga_metadata::{Op, SharedStore, StoreError, Txn, keys};
use geminga_proto::{ids::Incarnation, storage::v1 as wire};
use prost::Message;

use crate::state::BookieState;

/// Pause between two marks while something is written.
const EVERY: Duration = Duration::from_secs(60);

/// The last group that the store knows to be synced.
///
/// # Errors
/// [`StoreError`].
pub(crate) async fn read(store: &SharedStore, incarnation: Incarnation) -> Result<u64, StoreError> {
    let (_, found) = store.get(&keys::journal_mark(incarnation)).await?;
    let mark = found.and_then(|found| wire::JournalMark::decode(found.value).ok());
    Ok(mark.map_or(0, |mark| mark.group))
}

/// Records the journal's current position in the store. A missed mark only makes an old copy look newer.
pub(crate) async fn write(shared: &BookieState) -> Option<u64> {
    let group = shared.core().last.number;
    let value = wire::JournalMark { format: 1, group, extra_groups: Vec::new() }.encode_to_vec();
    let txn = Txn::new().then(Op::put(keys::journal_mark(shared.identity.incarnation), value));
    shared.store.txn(txn).await.is_ok().then_some(group)
}

/// Records the mark periodically, until cancelled.
pub(crate) async fn run(shared: Arc<BookieState>) -> io::Result<()> {
    let (cancelled, mut reported) = (shared.tasks.token(), None);
    loop {
        if reported != Some(shared.core().last.number) {
            reported = write(&shared).await;
        }
        if cancelled.run_until_cancelled(tokio::time::sleep(EVERY)).await.is_none() {
            return Ok(());
        }
    }
}
