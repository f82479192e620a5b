//! Prepares the journal's next file off the journal's thread. Creating or renaming a file, and syncing the directory, wait for the
//! file system's own journal, which other files may keep busy for long.

use std::{io, sync::Arc};

use geminga_runtime::disk::is_refusal;

use crate::{fencing::DiskLevel, state::BookieState};

/// Runs until cancelled.
pub(crate) async fn run(shared: Arc<BookieState>) -> io::Result<()> {
    let cancelled = shared.tasks.token();
    while cancelled.run_until_cancelled(shared.next_file_wake.notified()).await.is_some() {
        prepare(&shared).await?;
    }
    Ok(())
}

/// Prepares a file, unless space is low (D10). After a refusal the journal takes one itself.
pub(crate) async fn prepare(shared: &Arc<BookieState>) -> io::Result<()> {
    let is_writable = shared.core().disk_level == DiskLevel::Writable;
    if !shared.config.prepares_files() || !is_writable {
        return Ok(());
    }
    let prepared = shared.run(&shared.maintenance_io, |shared| shared.files.prepare()).await;
    prepared.or_else(|error| if is_refusal(&error) { Ok(()) } else { Err(error) })
}
