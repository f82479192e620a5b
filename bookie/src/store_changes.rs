//! The highest value of the metadata store's change counter that a directory has seen (G6). It outlives all processes, so a store that was
//! rolled back while the whole cluster was down is detected too.

use std::{
    io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::{Buf, BufMut};
use geminga_metadata::{Change, ChangeCounter, Revision, StoreError, StoreState};
use geminga_runtime::disk::{Disk, OpenMode};

use crate::{journal::format::crc32c, small_file, state::BookieState};

const NAME: &str = "store-changes";
/// The count, and a checksum that also covers the counter's key: the count of another generation or cluster reads as none.
const BYTES: usize = 8 + 4;
/// Pause before the counter is watched again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

fn encode(counter: &ChangeCounter, count: u64) -> Vec<u8> {
    let mut bytes = count.to_le_bytes().to_vec();
    bytes.put_u32_le(crc32c(&[&bytes[..], &counter.key().0[..]].concat()));
    bytes
}

/// The count that the directory has saved for this counter; 0 if there is none. Blocking.
pub(crate) fn saved(disk: &dyn Disk, counter: &ChangeCounter) -> io::Result<u64> {
    if !disk.list()?.iter().any(|name| name == NAME) {
        return Ok(0);
    }
    let mut bytes = [0u8; BYTES];
    let got = disk.open(NAME, OpenMode::Read)?.read_at(&mut bytes, 0)?;
    let count = (&bytes[..]).get_u64_le();
    Ok(if bytes[..got] == encode(counter, count) { count } else { 0 })
}

/// Follows the counter and saves each new value, until cancelled.
pub(crate) async fn run(shared: Arc<BookieState>) -> io::Result<()> {
    let keep_following = async {
        loop {
            if let Err(error) = follow(&shared).await {
                tracing::debug!(%error, "the change counter is not watched");
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    };
    shared.tasks.token().run_until_cancelled(keep_following).await;
    Ok(())
}

/// Returns when the watch is cut off, or the store is not the cluster's current one.
async fn follow(shared: &Arc<BookieState>) -> Result<(), StoreError> {
    let (counter, seen) = (&shared.counter, shared.changes_seen.load(Ordering::Relaxed));
    let StoreState::Current(count) = counter.verify(&*shared.store, seen).await? else {
        return Ok(());
    };
    save(shared, count.value).await;
    let mut watch = shared.store.watch(counter.key(), Revision(count.read_at.0 + 1)).await?;
    while let Ok(changes) = watch.next().await {
        let counts = changes.iter().filter_map(|change| match change {
            Change::Put(put) => ChangeCounter::value(Some(put)),
            Change::Deleted { .. } => None,
        });
        save(shared, counts.max().unwrap_or(0)).await;
    }
    Ok(())
}

/// True once the directory has this count or a higher one.
pub(crate) async fn save(shared: &Arc<BookieState>, count: u64) -> bool {
    shared.changes_seen.fetch_max(count, Ordering::Relaxed);
    let mut saved = shared.changes_saved.lock().await;
    if count > *saved {
        let bytes = encode(&shared.counter, count);
        let write = move |state: &BookieState| small_file::replace(&*state.disk, NAME, &bytes);
        match shared.run(&shared.read_io, write).await {
            Ok(()) => *saved = count,
            Err(error) => tracing::debug!(%error, "the change count is not saved"),
        }
    }
    count <= *saved
}
