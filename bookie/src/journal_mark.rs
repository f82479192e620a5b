//! Records the journal's progress in the metadata store. A directory that ends before that mark is an old copy, which lacks entries
//! and fences whose loss would otherwise go unnoticed (D4).

use std::{io, time::Duration};

use geminga_metadata::{Op, SharedStore, StoreError, Txn, keys};
use geminga_proto::{ids::Incarnation, storage::v1 as wire};
use prost::Message;

use crate::state::Disks;

/// Pause between two marks while something is written.
const EVERY: Duration = Duration::from_secs(60);

/// The last group of a disk that the store knows to be synced.
///
/// # Errors
/// [`StoreError`].
pub(crate) async fn read(
    store: &SharedStore,
    incarnation: Incarnation,
    disk: usize,
) -> Result<u64, StoreError> {
    let (_, found) = store.get(&keys::journal_mark(incarnation)).await?;
    let mark = found.and_then(|found| wire::JournalMark::decode(found.value).ok());
    let group = mark.and_then(|mark| [mark.group].into_iter().chain(mark.extra_groups).nth(disk));
    Ok(group.unwrap_or(0))
}

fn last_groups(disks: &Disks) -> Vec<u64> {
    disks.iter().map(|disk| disk.core().last.number).collect()
}

/// Records each journal's current position in the store. A missed mark only makes an old copy look newer.
pub(crate) async fn write(disks: &Disks) -> Option<Vec<u64>> {
    let (shared, groups) = (&disks[0], last_groups(disks));
    let (group, extra_groups) = (groups[0], groups[1..].to_vec());
    let value = wire::JournalMark { format: 1, group, extra_groups }.encode_to_vec();
    let txn = Txn::new().then(Op::put(keys::journal_mark(shared.identity.incarnation), value));
    shared.store.txn(txn).await.is_ok().then_some(groups)
}

/// Records the mark periodically, until cancelled.
pub(crate) async fn run(disks: Disks) -> io::Result<()> {
    let (cancelled, mut reported) = (disks[0].tasks.token(), None);
    loop {
        if reported != Some(last_groups(&disks)) {
            reported = write(&disks).await;
        }
        if cancelled.run_until_cancelled(tokio::time::sleep(EVERY)).await.is_none() {
            return Ok(());
        }
    }
}
