//! The inputs of a start.

use geminga_metadata::SharedStore;
use geminga_runtime::{clock::SharedClock, disk::SharedDisk, io::Io, random::Random};

use crate::{config::BookieConfig, crash_points::CrashPoints, metrics::BookieMetrics};

/// The dependencies and settings of a bookie, or of one of its disks. The disk is one directory, which belongs to this bookie alone.
#[derive(Debug)]
pub struct BookieParts {
    pub disk: SharedDisk,
    /// The dedicated thread that writes the journal.
    pub journal_io: Io,
    /// The threads that read entries.
    pub read_io: Io,
    /// The threads that write checkpoints and move entries.
    pub maintenance_io: Io,
    pub store: SharedStore,
    pub clock: SharedClock,
    pub random: Random,
    pub config: BookieConfig,
    pub metrics: BookieMetrics,
    /// Test hooks; none by default.
    pub crash_points: CrashPoints,
}
