//! A bookie's data directories in the file system.

use std::{io, path::PathBuf, sync::Arc, time::Duration};

use geminga_bookie::{
    BookieConfig, BookieMetrics, BookieParts, MAINTENANCE_THREADS, Place, VolumeSet, Volumes,
    config::journal_file_bytes, crash_points::CrashPoints, open_directory, read_threads,
};
use geminga_ledger::bookie_rpc::SharedBookies;
use geminga_metadata::SharedStore;
use geminga_runtime::{clock::SharedClock, disk::SharedDisk, io::Io, random::Random};
use tokio::time::timeout;

use crate::roles::Process;

/// Whether no bookie has served from any of these directories. A volume that does not answer may have data.
pub(super) async fn are_new(paths: Vec<PathBuf>) -> bool {
    let thread = Io::thread("volume");
    let are_new = thread.run(move || paths.iter().all(|path| geminga_bookie::is_new(path)));
    timeout(Duration::from_secs(10), are_new).await.unwrap_or(false)
}

/// The starter of a bookie on these directories.
pub(super) fn volume_set(
    process: &Process,
    paths: Vec<PathBuf>,
    config: &BookieConfig,
    peers: SharedBookies,
) -> VolumeSet {
    let threads = paths.iter().map(|_| Io::thread("volume")).collect();
    let directories = Directories {
        metrics: disk_metrics(process, paths.len()),
        paths,
        store: process.store.clone(),
        clock: process.clock.clone(),
        random: process.random.fork(),
        config: config.clone(),
    };
    VolumeSet::new(Arc::new(directories), threads, process.store.clone(), peers, config.clone())
}

#[derive(Debug)]
struct Directories {
    paths: Vec<PathBuf>,
    metrics: Vec<BookieMetrics>,
    store: SharedStore,
    clock: SharedClock,
    random: Random,
    config: BookieConfig,
}

impl Directories {
    fn path(&self, place: Place) -> PathBuf {
        let own = &self.paths[place.volume];
        place.subdirectory().map_or_else(|| own.clone(), |name| own.join(name))
    }
}

impl Volumes for Directories {
    fn count(&self) -> usize {
        self.paths.len()
    }

    fn exists(&self, place: Place) -> bool {
        self.path(place).is_dir()
    }

    fn open(&self, place: Place) -> io::Result<SharedDisk> {
        let path = self.path(place);
        let directory = open_directory(&path).map_err(|error| {
            let why = format!("the data directory {} cannot be used: {error}", path.display());
            io::Error::new(error.kind(), why)
        })?;
        Ok(Arc::new(directory))
    }

    fn parts(&self, disk: usize, directory: SharedDisk) -> io::Result<BookieParts> {
        let mut config = self.config.clone();
        config.journal_file_bytes =
            journal_file_bytes(directory.space()?.total, 1).min(config.journal_file_bytes);
        Ok(BookieParts {
            disk: directory,
            journal_io: Io::thread("journal"),
            read_io: Io::threads("read", read_threads()),
            maintenance_io: Io::threads("maintenance", MAINTENANCE_THREADS),
            store: self.store.clone(),
            clock: self.clock.clone(),
            random: self.random.fork(),
            config,
            metrics: self.metrics[disk].clone(),
            crash_points: CrashPoints::default(),
        })
    }
}

/// The metrics of each disk. They have the label `disk` if there are several.
fn disk_metrics(process: &Process, disks: usize) -> Vec<BookieMetrics> {
    if disks == 1 {
        return vec![process.registry.with(BookieMetrics::register)];
    }
    let labelled = |number: usize| {
        process.registry.with(|registry| {
            let label = ("disk".into(), number.to_string().into());
            BookieMetrics::register(registry.sub_registry_with_label(label))
        })
    };
    (0..disks).map(labelled).collect()
}
