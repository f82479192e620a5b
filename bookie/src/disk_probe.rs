//! Verifies that a disk still completes syncs, and reports its health (D16).
//!
//! A probe waits in the journal's queue like an add. If the journal has synced nothing else, its writer answers the probe by
//! syncing a small file, so that an idle journal does not grow.

use std::{
    io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use geminga_ledger::ensemble::BookieHealth;
use geminga_runtime::disk::{Disk, DiskFile, OpenMode, is_refusal};
use tokio::{
    sync::oneshot,
    time::{sleep, timeout},
};

use crate::{disk_health::DiskHistory, journal::queue::Item, state::BookieState};

/// Nothing reads this file.
const NAME: &str = "probe";
/// The pause between two probes, in intervals of the disk's measurements.
const PAUSE_INTERVALS: u32 = 2;

/// The file that probes overwrite in place.
#[derive(Debug, Default)]
pub(crate) struct ProbeFile {
    file: Option<Arc<dyn DiskFile>>,
    /// The file's content. It changes, because some file systems skip a write of the same bytes.
    writes: u64,
}

impl ProbeFile {
    /// Writes and syncs the file. A disk that refuses the write is read-only (D10), and any other error is fatal (D3). Blocking.
    pub(crate) fn sync(&mut self, shared: &BookieState) -> io::Result<()> {
        let written = shared.run_here(|shared| self.write(&*shared.disk));
        let is_read_only = written.as_ref().is_err_and(is_read_only);
        if !shared.is_read_only.swap(is_read_only, Ordering::Relaxed) && is_read_only {
            tracing::error!(
                bookie_id = shared.config.id,
                disk = shared.disk_number,
                "the disk's file system is read-only; check the kernel's log for its errors"
            );
        }
        match written {
            Err(error) if is_refusal(&error) => {
                shared.core().ran_full |= error.kind() == io::ErrorKind::StorageFull;
                Ok(())
            }
            written => written,
        }
    }

    /// Tries whether a directory that does not serve yet completes a sync. Blocking.
    pub(crate) fn sync_once(disk: &dyn Disk) -> io::Result<()> {
        Self::default().write(disk).or_else(|error| is_refusal(&error).then_some(()).ok_or(error))
    }

    fn write(&mut self, disk: &dyn Disk) -> io::Result<()> {
        let file = match self.file.take() {
            Some(file) => file,
            None => match disk.open(NAME, OpenMode::ReadWrite) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    disk.open(NAME, OpenMode::CreateNew)?
                }
                opened => opened?,
            },
        };
        self.writes += 1;
        file.write_all_at(&self.writes.to_le_bytes(), 0)?;
        file.sync()?;
        self.file = Some(file);
        Ok(())
    }
}

/// A disk reports a read-only file system as a full one, with the system's error inside.
fn is_read_only(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<io::Error>());
    cause.is_some_and(|cause| cause.kind() == io::ErrorKind::ReadOnlyFilesystem)
}

/// Probes until cancelled.
pub(crate) async fn run(shared: Arc<BookieState>) -> io::Result<()> {
    shared.tasks.token().run_until_cancelled(probe_until_closed(&shared)).await;
    Ok(())
}

async fn probe_until_closed(shared: &BookieState) {
    let mut history = DiskHistory::default();
    let last_group = || shared.core().last.number;
    loop {
        let before = last_group();
        sleep(shared.config.disk.check_interval * PAUSE_INTERVALS).await;
        let mut seen = last_group();
        // The groups of a busy journal are evidence enough, until one of them is late.
        let is_proven = seen != before && history.is_clean();
        let (answer, mut answered) = oneshot::channel();
        let item = if is_proven { Item::Barrier { answer } } else { Item::Probe { answer } };
        {
            let mut core = shared.core();
            if core.closed {
                return;
            }
            shared.push(&mut core, item);
        }
        while timeout(Duration::from_secs(1), &mut answered).await.is_err() {
            let last = last_group();
            history.on_second(std::mem::replace(&mut seen, last) != last);
            report(shared, history.health());
        }
        history.on_answer();
        report(shared, history.health());
    }
}

/// Shows a change in the metrics, the log and the registration.
fn report(shared: &BookieState, health: BookieHealth) {
    let before = std::mem::replace(&mut *shared.disk_health.lock(), health);
    if before == health {
        return;
    }
    shared.metrics.disk_slow.set(i64::from(health == BookieHealth::Slow));
    shared.metrics.disk_stalled.set(i64::from(health == BookieHealth::Stalled));
    let (bookie_id, disk) = (shared.config.id.as_str(), shared.disk_number);
    match (before, health) {
        (_, BookieHealth::Stalled) => tracing::error!(
            bookie_id,
            disk,
            "disk is stalled: it completes no sync, so this bookie is not writable; check the volume"
        ),
        (BookieHealth::Stalled, _) => tracing::info!(bookie_id, disk, "disk completes syncs again"),
        (_, BookieHealth::Slow) => {
            tracing::warn!(bookie_id, disk, "disk is slow: new ledgers prefer other bookies");
        }
        (_, BookieHealth::Healthy) => tracing::info!(bookie_id, disk, "disk is healthy again"),
    }
    shared.common.status_wake.notify_one();
}
